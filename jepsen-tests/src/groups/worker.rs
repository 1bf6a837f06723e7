//! The workers: their handlers, and how they come and go.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use huntlog_client::proto::{ErrorReason, Receipt, SettlementOutcome};
use huntlog_client::{
    AppendError, CallError, Client, Delivery, Done, NotDone, Notice, WorkerOptions, event,
};
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::{sleep, timeout};

use super::journal::{Life, Note};
use super::{GROUP, Job, Scenario, has_output};

const HANDLER_TIMEOUT: Duration = Duration::from_millis(800);

/// A note that is written when this is dropped, so also when its task is cancelled.
struct LastNote(Arc<Scenario>, Note);

impl Drop for LastNote {
    fn drop(&mut self) {
        self.0.note(self.1.clone());
    }
}

impl Scenario {
    /// Keeps a worker in `slot` until the run is finished. Under faults, each lives for a few seconds:
    /// then it leaves, or dies, or a twin takes its name.
    pub(crate) async fn work(
        self: Arc<Self>,
        slot: u64,
        seed: u64,
        mut connect: impl FnMut() -> Client,
    ) {
        let mut random = SmallRng::seed_from_u64(seed);
        self.created().await;
        let mut name = format!("worker-{slot}");
        let mut overtaken = None;
        while !self.is_finished() {
            let life = self.note(Note::Start {
                slot,
                twin_of: overtaken.as_ref().map(|(life, _)| *life),
            });
            let lifetime = Duration::from_millis(random.random_range(1_000..9_000));
            let ending = random.random_range(0..4);
            let scenario = self.clone();
            let end = async move {
                tokio::select! {
                    () = async { sleep(lifetime).await; if scenario.is_healed() { std::future::pending().await } } => {}
                    () = scenario.finished() => {}
                }
            };
            let end = end.boxed().shared();
            let leaves = end.clone().then(move |()| async move {
                if ending != 0 {
                    std::future::pending().await
                }
            });
            let mut worker = self
                .clone()
                .live(life, connect(), name.clone(), random.random(), leaves)
                .boxed();
            // The process whose name was taken runs on until it is told.
            let earlier = overtaken.take().map(|(_, earlier)| earlier);
            let earlier = async {
                futures::future::OptionFuture::from(earlier).await;
                std::future::pending::<()>().await
            };
            tokio::select! {
                () = &mut worker => {}
                () = earlier => {}
                () = end, if ending != 0 => if ending == 1 {
                    overtaken = Some((life, worker));
                    continue;
                },
            }
            drop(worker);
            if ending == 2 {
                name = format!("worker-{slot}-{life}");
            }
            sleep(Duration::from_millis(random.random_range(1..1_000))).await;
        }
    }

    async fn live(
        self: Arc<Self>,
        life: Life,
        client: Client,
        name: String,
        seed: u64,
        leaves: impl Future<Output = ()> + Send + 'static,
    ) {
        let mut last = LastNote(
            self.clone(),
            Note::Stop {
                life,
                is_fenced: false,
            },
        );
        let mut random = SmallRng::seed_from_u64(seed);
        let options = WorkerOptions {
            name: Some(name.clone()),
            concurrency: random.random_range(2..12),
            credit: None,
            handler_timeout: HANDLER_TIMEOUT,
        };
        let (scenario, told) = (self.clone(), self.clone());
        let leaves = leaves.map(move |()| _ = told.note(Note::Leave { life }));
        let worker =
            client
                .worker(GROUP, options)
                .until(leaves)
                .observe(move |partition, notice| {
                    scenario.note(match notice {
                        Notice::Attached(epoch) => Note::Attached {
                            life,
                            partition,
                            epoch,
                        },
                        Notice::Confirmed(settlement) => {
                            let receipt = settlement.receipt.clone().unwrap_or_default();
                            Note::Confirmed {
                                life,
                                partition,
                                receipt,
                                outcome: settlement.outcome(),
                            }
                        }
                        Notice::Refused(..) | Notice::Rejected(..) | Notice::Hindered(..) => return,
                        Notice::LeaseLost => Note::LeaseLost { life, partition },
                    });
                });
        let random = Mutex::new(random);
        let ended = worker
            .run(move |delivery| {
                self.clone().handle(
                    life,
                    name.clone(),
                    client.clone(),
                    delivery,
                    random.lock().random(),
                )
            })
            .await;
        let is_fenced = matches!(ended, Err(CallError::Refused(refusal)) if refusal.reason == ErrorReason::WorkerFenced);
        last.1 = Note::Stop { life, is_fenced };
    }

    async fn handle(
        self: Arc<Self>,
        life: Life,
        name: String,
        client: Client,
        delivery: Delivery,
        luck: u64,
    ) -> Result<Done, NotDone> {
        let (receipt, partition) = (&delivery.receipt, delivery.events[0].partition);
        let offsets: Vec<u64> = delivery.events.iter().map(|event| event.offset).collect();
        let begin = self.note(Note::Begin {
            life,
            partition,
            receipt: receipt.clone(),
            offsets: offsets.clone(),
        });
        let mut last = LastNote(
            self.clone(),
            Note::End {
                begin,
                outcome: None,
            },
        );

        let mut result = Ok(());
        for job in delivery
            .events
            .iter()
            .map(Job::of)
            .filter(|_| !self.is_healed())
        {
            match job {
                Job::Slow => {
                    sleep(
                        Duration::from_millis(luck % 500)
                            / u32::try_from(offsets.len()).unwrap_or(1),
                    )
                    .await
                }
                Job::Flaky if delivery.attempt <= 2 => result = Err(NotDone::retry("flaky")),
                Job::Poison => result = Err(NotDone::retry("poison")),
                Job::Park => result = Err(NotDone::Park("unreadable".to_owned())),
                Job::Unavailable if luck.is_multiple_of(2) => {
                    result = Err(NotDone::Unavailable(Some(Duration::from_millis(
                        luck % 300,
                    ))))
                }
                Job::Hang if delivery.attempt == 1 => std::future::pending().await,
                Job::Refused => {
                    let (client, session) = (
                        client.at(partition),
                        format!("group/{GROUP}/{name}/{begin}"),
                    );
                    let sent = send_refused_ack(
                        &client,
                        &session,
                        receipt.clone(),
                        luck.is_multiple_of(2),
                    );
                    if let Ok(Some(AppendError::NotApplied { .. })) =
                        timeout(HANDLER_TIMEOUT / 2, sent).await
                    {
                        self.note(Note::Refused);
                    }
                }
                _ => {}
            }
        }
        let outcome = match &result {
            Ok(()) => SettlementOutcome::Done,
            Err(NotDone::Retry { .. }) => SettlementOutcome::Retry,
            Err(NotDone::Unavailable(_)) => SettlementOutcome::Unavailable,
            Err(NotDone::Park(_)) => SettlementOutcome::Park,
        };
        last.1 = Note::End {
            begin,
            outcome: Some(outcome),
        };
        let output =
            |offset| event::announced(&receipt.hunt, "", &format!("{offset} {}", delivery.fence));
        result.map(|()| {
            Done::appending(
                offsets
                    .into_iter()
                    .filter(|offset| has_output(*offset))
                    .map(output),
            )
        })
    }
}

/// Sends an acknowledgement that must be refused, and so must not settle anything: under an old
/// fence, or with an expected revision that does not hold.
async fn send_refused_ack(
    client: &Client,
    session: &str,
    mut receipt: Receipt,
    is_fenced: bool,
) -> Option<AppendError> {
    let producer = client.session(session).await.ok()?;
    let events = vec![event::announced(&receipt.hunt, "", "refused")];
    let expected = Vec::from_iter((!is_fenced).then(|| event::expect_no_event(&receipt.hunt)));
    receipt.fence -= u64::from(is_fenced);
    let ticket = producer
        .append_acknowledging(events, expected, vec![receipt])
        .await;
    ticket.ok()?.await.err()
}
