//! The clients on both sides of a restore.

use std::collections::BTreeSet;
use std::time::Duration;

use huntlog_client::proto::control_group_request::Action;
use huntlog_client::proto::event_service_client::EventServiceClient;
use huntlog_client::proto::{self, CommittedEvent, ErrorReason};
use huntlog_client::{
    AppendError, CallError, Cause, Client, Cut, Delivery, Producer, Refusal, Start, StartAll,
    Subscription, VectorCursor, WorkerOptions,
};
use serde::Deserialize;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic_types::StatusExt as _;

use super::{Recovery, SESSION, StepError, check, refusal};

const GROUP: &str = "recovery";
const WORKER: &str = "worker";
/// The time limit of a client that would otherwise wait forever.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A partition in the plan that `huntlog-node restore` prints.
#[derive(Debug, Clone, Deserialize)]
pub struct RestoredPartition {
    pub(super) partition: u32,
    cut_log_index: Option<u64>,
    cut_offset: u64,
    pub(super) cut_time_ms: u64,
    groups: Vec<String>,
}

impl RestoredPartition {
    pub(super) fn cut(&self) -> Cut {
        Cut {
            log_index: self.cut_log_index.unwrap_or(0),
            offset: self.cut_offset,
        }
    }
}

/// The clients that keep running while their cluster is replaced.
#[derive(Debug)]
pub struct OldClients {
    pub producers: Vec<Producer>,
    cluster_id: String,
    /// `None` once these clients have been told of a restore.
    subscription: Option<Subscription>,
    /// The worker, and its delivery.
    worker: (Worker, Delivery),
}

type Worker = JoinSet<Result<(), CallError>>;

/// Returns the cut that a refusal reports, or else its text.
fn cut_in(
    refusal: Option<&Refusal>,
    partition: u32,
    error: &dyn ToString,
) -> Result<Option<Cut>, String> {
    let forked = refusal.filter(|it| it.reason == ErrorReason::HistoryForked);
    let cut = forked.and_then(|it| it.cut(partition));
    cut.map(Some).ok_or_else(|| error.to_string())
}

fn of_call<T>(result: &Result<T, CallError>, partition: u32) -> Result<Option<Cut>, String> {
    let Err(error) = result else { return Ok(None) };
    cut_in(refusal(error), partition, error)
}

fn refusal_of_append(error: &AppendError) -> Option<&Refusal> {
    match error.cause() {
        Cause::Refused(refusal) => Some(refusal),
        _ => None,
    }
}

/// Reads the cut of a refusal that concerns one partition, as a generated stub would.
fn of_status<T>(result: Result<T, tonic::Status>) -> Result<Option<Cut>, String> {
    let Err(status) = result else { return Ok(None) };
    let info = status.get_details_error_info();
    let cut = info
        .filter(|it| it.reason == "HISTORY_FORKED")
        .and_then(|info| {
            let number = |key| info.metadata.get(key)?.split_once(':')?.1.parse().ok();
            Some(Cut {
                log_index: number("cut_log_index")?,
                offset: number("cut_offset")?,
            })
        });
    cut.map(Some).ok_or_else(|| status.to_string())
}

impl Recovery {
    /// Starts the clients that will outlive the cluster.
    ///
    /// # Errors
    /// When the cluster does not serve them.
    pub async fn start_clients(&self, client: &Client) -> Result<OldClients, StepError> {
        self.create_group(client).await?;
        let mut producers = Vec::new();
        for partition in 0..self.partitions {
            let producer = self.open(client, partition).await?;
            // The first batch can be one that was applied before the group existed.
            self.append(&producer, partition).await?;
            self.append(&producer, partition).await?;
            self.note_token(producer.epoch());
            producers.push(producer);
        }
        let worker = self.take_delivery(client).await?;
        Ok(OldClients {
            producers,
            cluster_id: client.cluster_id().await?,
            subscription: Some(client.at(0).subscribe(Start::End, None)),
            worker,
        })
    }

    fn note_token(&self, token: u64) {
        let mut journal = self.journal.lock();
        journal.token_max = journal.token_max.max(token);
    }

    async fn create_group(&self, client: &Client) -> Result<(), CallError> {
        let filter = proto::Filter {
            hunts: vec![self.hunt(0)],
            ..Default::default()
        };
        let request = proto::CreateGroupRequest {
            group: GROUP.to_owned(),
            policy: Some(proto::GroupPolicy {
                filter: Some(filter),
                ..Default::default()
            }),
            ..Default::default()
        };
        client.create_group(request).await.map(drop)
    }

    /// Starts a worker whose handler never finishes, and waits for its first delivery.
    async fn take_delivery(&self, client: &Client) -> Result<(Worker, Delivery), StepError> {
        let options = WorkerOptions {
            name: Some(WORKER.to_owned()),
            handler_timeout: Duration::from_hours(1),
            ..WorkerOptions::default()
        };
        let (sender, mut deliveries) = mpsc::unbounded_channel();
        let mut worker = JoinSet::new();
        worker.spawn(client.at(0).worker(GROUP, options).run(move |delivery| {
            drop(sender.send(delivery));
            std::future::pending()
        }));
        let Some(delivery) = timeout(TIMEOUT, deliveries.recv()).await? else {
            return Err(format!("the worker has ended: {:?}", worker.join_next().await).into());
        };
        self.note_token(delivery.fence);
        Ok((worker, delivery))
    }

    /// Judges a cluster that was restored by `plan` (I23 to I25). `before` has the events of the old
    /// cluster. `client` and `channel` lead to the new one. This can be repeated for another restore.
    ///
    /// # Errors
    /// When the cluster does not serve the new clients.
    pub async fn judge_restored(
        &self,
        old: &mut OldClients,
        (plan, to_time_ms): (&[RestoredPartition], Option<u64>),
        before: &[Vec<CommittedEvent>],
        client: &Client,
        channel: Channel,
    ) -> Result<(), StepError> {
        let old_max = self.journal.lock().token_max;
        let restored = self.read(client).await?;
        for (it, (before, after)) in plan.iter().zip(before.iter().zip(&restored)) {
            self.judged(check::prefix(it, to_time_ms, before, after));
        }
        self.judge_cursors(old, plan, client).await;
        self.judge_old_epochs(old, plan, channel).await;
        self.judge_running(old, plan).await?;
        self.resume_groups(plan, client).await?;

        let mut ends = Vec::new();
        for it in plan {
            let acknowledged = self.journal.lock().acknowledged[it.partition as usize].clone();
            let producer = self.open(client, it.partition).await?;
            self.judged(check::above(producer.epoch(), old_max));
            self.judged(check::accounted(
                it,
                &acknowledged,
                producer.last_sequence(),
            ));
            self.note_token(producer.epoch());
            // This includes the batch that may have been in flight, and a new one.
            let end = acknowledged.len() as u64 + 2;
            for sequence in producer.last_sequence() + 1..=end {
                let batch = self.batch(it.partition, sequence);
                producer
                    .append_at(sequence, batch, Vec::new())
                    .await?
                    .await?;
            }
            ends.push(end);
        }
        for (events, end) in self.read(client).await?.iter().zip(ends) {
            self.judged(check::once(events, end));
        }

        let (_worker, delivery) = self.take_delivery(client).await?;
        self.judged(check::above(delivery.fence, old_max));
        let (_, delivery) = &old.worker;
        let session = format!("group/{GROUP}/{WORKER}-before");
        let producer = client.at(0).session(&session).await?;
        let acks = vec![delivery.receipt.clone()];
        let acked = producer.append_acknowledging(self.batch(0, 2), Vec::new(), acks);
        let acked = acked.await?.await;
        let refused = acked.as_ref().err().and_then(refusal_of_append);
        if refused.is_none_or(|it| it.reason != ErrorReason::AckStale) {
            self.judged(Err(format!("I24: an old fence got {acked:?}")));
        }
        Ok(())
    }

    async fn judge_cursors(&self, old: &OldClients, plan: &[RestoredPartition], client: &Client) {
        let last = plan.last().expect("a cluster has a partition");
        for (beyond, expected) in [(0, None), (1, Some(last.cut()))] {
            let offsets = plan
                .iter()
                .map(|it| it.cut_offset + u64::from(it.partition == last.partition) * beyond);
            let cursor =
                VectorCursor::from(Vec::from_iter(offsets)).with_cluster_id(&old.cluster_id);
            let who = format!("the cursor {cursor}");
            let subscribed = client.subscribe_all(StartAll::Cursor(cursor), None).await;
            let response = of_call(&subscribed, last.partition);
            self.judged(check::told("I25", &who, response, expected));
        }
    }

    /// Presents the old epochs without the old cluster's id, as a generated stub would.
    async fn judge_old_epochs(
        &self,
        old: &OldClients,
        plan: &[RestoredPartition],
        channel: Channel,
    ) {
        let mut events = EventServiceClient::new(channel);
        for (it, producer) in plan.iter().zip(&old.producers) {
            let (partition, epoch) = (it.partition, producer.epoch());
            let batch = Some(proto::Batch {
                session: SESSION.to_owned(),
                epoch,
                sequence: 1,
                events: self.batch(partition, 1),
                ..Default::default()
            });
            let append = proto::AppendRequest { partition, batch };
            let open = proto::OpenSessionRequest {
                partition,
                session: SESSION.to_owned(),
                nonce: "12345678".into(),
                epoch,
                fingerprint: 0,
            };
            for is_append in [true, false] {
                let deadline = tokio::time::Instant::now() + TIMEOUT;
                let response = loop {
                    let response = match is_append {
                        true => events.append(append.clone()).await.map(drop),
                        false => events.open_session(open.clone()).await.map(drop),
                    };
                    let is_final =
                        |it: &tonic::Status| it.code() == tonic::Code::FailedPrecondition;
                    if response.as_ref().err().is_none_or(is_final)
                        || tokio::time::Instant::now() > deadline
                    {
                        break of_status(response);
                    }
                    tokio::time::sleep(Duration::from_millis(50)).await;
                };
                self.judged(check::told("I24", "an old epoch", response, Some(it.cut())));
            }
        }
    }

    /// Lets the running clients go on. Each is told once, and is then of no further use.
    async fn judge_running(
        &self,
        old: &mut OldClients,
        plan: &[RestoredPartition],
    ) -> Result<(), StepError> {
        let Some(mut subscription) = old.subscription.take() else {
            return Ok(());
        };
        let cut = Some(plan[0].cut());
        let (worker, _) = &mut old.worker;
        let ended = timeout(TIMEOUT, worker.join_next())
            .await?
            .expect("it has a task")?;
        self.judged(check::told("I25", "a worker", of_call(&ended, 0), cut));
        let read = timeout(TIMEOUT, subscription.next()).await?;
        self.judged(check::told("I25", "a subscription", of_call(&read, 0), cut));
        for (it, producer) in plan.iter().zip(&old.producers) {
            let appended = match producer.append_batch(self.batch(it.partition, 2)).await {
                Ok(ticket) => ticket.await,
                Err(error) => Err(error),
            };
            let response = match appended {
                Ok(_) => Ok(None),
                Err(error) => cut_in(refusal_of_append(&error), it.partition, &error),
            };
            self.judged(check::told("I25", "a producer", response, Some(it.cut())));
        }
        Ok(())
    }

    /// Checks that every restored group is paused, and lets the scenario's own one deliver.
    async fn resume_groups(
        &self,
        plan: &[RestoredPartition],
        client: &Client,
    ) -> Result<(), CallError> {
        for group in BTreeSet::from_iter(plan.iter().flat_map(|it| &it.groups)) {
            let request = proto::GetGroupRequest {
                group: group.clone(),
                ..Default::default()
            };
            let found = loop {
                let response = client.get_group(request.clone()).await?;
                if response.unread_partitions.is_empty() {
                    break response.partitions;
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            };
            let is_paused =
                |it: &proto::GroupPartition| it.paused.is_some() && it.workers.is_empty();
            if found.is_empty() || !found.iter().all(is_paused) {
                self.judged(Err(format!(
                    "I24: the restored group {group} is not paused: {found:?}"
                )));
            }
        }
        self.create_group(client).await?;
        let request = proto::ControlGroupRequest {
            group: GROUP.to_owned(),
            action: Some(Action::Resume(())),
            ..Default::default()
        };
        client.control_group(request).await.map(drop)
    }
}
