//! Streams of messages from a node, reopened at another node when they break.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use huntlog_ids::pool_named_by;
use huntlog_proto::keepalive::Activity;
use huntlog_proto::{FILTERED_HEADER, v1};
use tokio::time::Instant;
use tonic::{Code, Response, Status, Streaming};

use crate::backoff::Backoff;
use crate::cluster::{Attempt, Cluster, Needs};
use crate::error::{CallError, Refusal};
use crate::limits;
use crate::status::{is_transient, own_refusal, transport_refusal};

#[derive(Debug)]
pub(crate) enum Page<M> {
    Message(M),
    /// The regular end of the stream.
    End,
}

async fn in_time<T>(
    cluster: &Cluster,
    address: &str,
    activity: &Activity,
    wait: Duration,
    future: impl Future<Output = Result<T, Status>>,
) -> Result<T, Refusal> {
    match activity.unless_silent(wait, future).await {
        Some(result) => result.map_err(|status| cluster.refusal_of(address, &status)),
        None => {
            let wait = wait.as_millis();
            Err(transport_refusal(format!(
                "{address} sent nothing for {wait} ms"
            )))
        }
    }
}

#[derive(Debug)]
pub(crate) struct Pages<M> {
    cluster: Arc<Cluster>,
    partition: u32,
    /// Whether `partition` is final, so that no filter changes it.
    pinned: bool,
    /// The number of partitions that were known when a filter's hunts were last located; 0 if they
    /// never were.
    located_among: u32,
    stream: Option<(Streaming<M>, Arc<Activity>)>,
    address: Arc<str>,
    backoff: Backoff,
    attempts: u32,
    /// Whether the node leaves out events that this client has no right to see.
    pub(crate) filtered: bool,
    /// Whether a refusal that names a readable offset is returned at once.
    pub(super) may_skip: bool,
    /// The time between two messages that is no sign of a failure.
    pub(super) message_interval: Duration,
    /// The time since which every message has lacked a partition. The time-out counts from then.
    delayed_since: Option<Duration>,
}

impl<M> Pages<M> {
    pub(crate) fn new(cluster: Arc<Cluster>, partition: u32, pinned: bool) -> Self {
        Self {
            address: cluster.target(partition),
            partition,
            pinned,
            located_among: 0,
            backoff: cluster.backoff(),
            cluster,
            stream: None,
            attempts: 0,
            filtered: false,
            may_skip: false,
            message_interval: Duration::ZERO,
            delayed_since: None,
        }
    }

    /// Returns the partition to read: that of the filter's hunts, unless one is pinned. It changes
    /// if a new pool turns out to be theirs.
    pub(crate) async fn choose_partition(
        &mut self,
        filter: Option<&v1::Filter>,
    ) -> Result<u32, CallError> {
        let (cluster, hunts) = (
            &self.cluster,
            filter.map_or(&[][..], |filter| &filter.hunts),
        );
        if hunts.is_empty() || self.located_among == cluster.total() {
            return Ok(self.partition);
        }
        if hunts.iter().any(|hunt| cluster.is_undecided(hunt)) {
            cluster.poll_status();
            cluster.refresh_layout(cluster.options.timeout).await?;
        }
        if hunts.iter().any(|hunt| pool_named_by(hunt).is_some()) {
            // If the partition is pinned and a hunt has left it, the next stream is refused.
            self.stream = None;
        }
        if !self.pinned {
            cluster.partitions(cluster.options.timeout).await?;
        }
        let total = cluster.total();
        if !self.pinned && total > 1 && hunts.iter().any(|hunt| hunt.ends_with('*')) {
            let message =
                "the hunts of a prefix can be in any partition: use `read_all` or `subscribe_all`";
            let refusal = own_refusal(
                Code::InvalidArgument,
                v1::ErrorReason::SpansPartitions,
                message,
            );
            return Err(CallError::Refused(refusal.into()));
        }
        if !self.pinned {
            let advice = "offsets belong to one partition: read each partition separately, or subscribe to all";
            let common = cluster
                .common_partition(hunts.iter().collect(), advice)
                .await;
            self.partition = common.map_err(CallError::Refused)?;
        }
        self.located_among = total;
        Ok(self.partition)
    }

    /// Makes a reader of all partitions try the nodes of the filter's first hunt, which need not relay it.
    pub(crate) async fn prefer_home_of(
        &mut self,
        filter: Option<&v1::Filter>,
    ) -> Result<(), CallError> {
        if let Some(hunt) = filter
            .and_then(|it| it.hunts.first())
            .filter(|_| self.stream.is_none())
        {
            self.cluster
                .partitions(self.cluster.options.timeout)
                .await?;
            self.partition = self.cluster.layout().partition_of(hunt).0;
        }
        Ok(())
    }

    /// Notes whether the last message has lacked a partition.
    pub(crate) fn note_delay(&mut self, is_delayed: bool) {
        self.delayed_since = is_delayed.then(|| self.delayed_since.unwrap_or(self.cluster.now()));
    }

    /// Refuses to open a stream with a request of which a node would drop a part.
    pub(crate) async fn check(&mut self, request: &impl Needs) -> Result<(), CallError> {
        match self.stream.is_some() {
            true => Ok(()),
            false => self.cluster.check_nodes_understand(request).await,
        }
    }

    /// Keeps the chosen partition for good.
    pub(crate) fn pin(&mut self) {
        self.pinned |= self.located_among > 0;
    }

    /// Returns whether `error` has revealed a pool, so that the partition has to be chosen again.
    pub(crate) async fn reveals_pool(&mut self, error: &CallError) -> bool {
        let (cluster, total) = (&self.cluster, self.located_among);
        match error {
            CallError::Refused(refusal) if !self.pinned => {
                cluster.reveals_pool(refusal, total).await
            }
            _ => false,
        }
    }

    /// Returns the next message, and opens a stream with `make` if none is open. Fails when
    /// no node has responded within the client's time-out.
    pub(crate) async fn next<F>(
        &mut self,
        make: impl Fn(Attempt) -> F,
    ) -> Result<Page<M>, CallError>
    where
        F: Future<Output = Result<Response<Streaming<M>>, Status>>,
    {
        let since = self.delayed_since.unwrap_or(self.cluster.now());
        let deadline = since + self.cluster.options.timeout;
        let mut wait = self.cluster.options.answer_timeout;
        let mut unreadable = None;
        loop {
            let began = self.cluster.now();
            match self.step(&make, wait).await {
                Ok(page) => {
                    self.attempts = 0;
                    self.backoff.reset();
                    return Ok(page);
                }
                Err(refusal) => {
                    if refusal.number("readable").is_some() {
                        if self.may_skip {
                            self.stream = None;
                            return Err(CallError::Refused(refusal.into()));
                        }
                        unreadable = Some(refusal.clone());
                    }
                    self.recover(refusal, unreadable.as_ref(), deadline).await?;
                }
            }
            wait = self.cluster.next_attempt_timeout(wait, began);
        }
    }

    async fn step<F>(
        &mut self,
        make: &impl Fn(Attempt) -> F,
        wait: Duration,
    ) -> Result<Page<M>, Refusal>
    where
        F: Future<Output = Result<Response<Streaming<M>>, Status>>,
    {
        if self.stream.is_none() {
            self.cluster.find_replicas(self.partition).await;
            self.address = self.cluster.target(self.partition);
            self.attempts += 1;
            let covers_pools = self.located_among > 0
                || (self.pinned && self.cluster.covers_pools(self.partition));
            let (cluster, address) = (&self.cluster, &self.address);
            let new_attempt = || cluster.attempt(address, wait);
            let activity = new_attempt().activity;
            let made = async {
                cluster.introduce(address, wait).await?;
                let mut attempt = new_attempt();
                if covers_pools {
                    attempt.cover_pools();
                }
                make(attempt).await
            };
            let made = in_time(cluster, address, &activity, wait, Box::pin(made));
            let made = cluster.unless_replaced(self.partition, address, Instant::now(), made);
            let response = made.await?;
            let checked = cluster.check_headers(address, response.metadata());
            checked.map_err(|foreign| *foreign)?;
            self.filtered = response.metadata().contains_key(FILTERED_HEADER);
            // The header that names the leader is ignored: any node serves reads.
            self.stream = Some((response.into_inner(), activity));
        }
        let (stream, activity) = self.stream.as_mut().expect("made above");
        // A node with nothing to send still reports its progress every second.
        let wait = wait.max(limits::STREAM_SILENCE_MIN);
        let (cluster, address) = (&self.cluster, &self.address);
        let due = Instant::now() + self.message_interval;
        let message = in_time(cluster, address, activity, wait, stream.message());
        let message = cluster.unless_replaced(self.partition, address, due, message);
        let message = message.await?;
        self.cluster.succeeded(&self.address);
        Ok(message.map_or_else(
            || {
                self.stream = None;
                Page::End
            },
            Page::Message,
        ))
    }

    /// A time-out reports `unreadable`, since the last attempt may have gone to the node that is down.
    async fn recover(
        &mut self,
        refusal: Refusal,
        unreadable: Option<&Refusal>,
        deadline: Duration,
    ) -> Result<(), CallError> {
        self.stream = None;
        self.cluster
            .judge_failure(self.partition, &self.address, &refusal);
        if !is_transient(&refusal) || self.cluster.is_final(&refusal, self.attempts) {
            return Err(CallError::Refused(Arc::new(refusal)));
        }
        let delay = self.backoff.next(refusal.retry_after);
        if self.cluster.now() + delay >= deadline {
            self.delayed_since = None;
            return Err(CallError::Unavailable {
                timeout: self.cluster.options.timeout,
                attempts: self.attempts,
                last: self
                    .cluster
                    .last_word(unreadable.cloned().unwrap_or(refusal)),
            });
        }
        tracing::debug!(node = %self.address, %refusal, ?delay, "the event stream was interrupted");
        tokio::time::sleep(delay).await;
        Ok(())
    }

    /// Drops the stream, and returns the error for a message that breaks the contract.
    pub(crate) fn broken(&mut self, fault: String) -> CallError {
        self.stream = None;
        CallError::Protocol {
            node: self.address.to_string(),
            fault,
        }
    }
}

impl<M> Pages<M> {
    /// Waits a little before an ended stream is opened again. Otherwise a node that ends
    /// each stream at once would be called in a loop.
    pub(crate) async fn pause(&mut self) {
        self.cluster.pass_over(self.partition, &self.address);
        let delay = self.backoff.next(None);
        tokio::time::sleep(delay).await;
    }
}
