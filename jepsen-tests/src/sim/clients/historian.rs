//! A client that plays small hunts, asks for their past and amends them (I21, I36).

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use huntlog_client::proto::ErrorReason;
use huntlog_client::{CallError, Reason};
use parking_lot::Mutex;

use super::{Phase, Program, Shared};
use crate::past::{Checked, Round, Stop};
use crate::sim::random::Random;

pub(in crate::sim) struct Historian {
    disk: Mutex<Disk>,
}

struct Disk {
    random: Random,
    hunts: u64,
    /// Whether a round is under way.
    busy: bool,
}

impl Historian {
    pub(in crate::sim) fn new(random: Random) -> Self {
        Self {
            disk: Mutex::new(Disk {
                random,
                hunts: 0,
                busy: false,
            }),
        }
    }

    fn below(&self, n: u64) -> u64 {
        self.disk.lock().random.below(n)
    }

    /// Marks the client busy, and returns the stem of a new hunt's id.
    fn begin_round(&self) -> String {
        let mut disk = self.disk.lock();
        disk.busy = true;
        disk.hunts += 1;
        format!("past-{}", disk.hunts)
    }
}

impl Program for Historian {
    fn run(self: Arc<Self>, shared: Shared, ip: IpAddr) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let client = shared.connect(ip, None, &mut self.disk.lock().random);
            loop {
                self.disk.lock().busy = false;
                shared.pause(Duration::from_millis(self.below(6_000))).await;
                if shared.phase() != Phase::Chaos {
                    return;
                }
                let hunt = shared.hunt_here(&self.begin_round());
                let Ok(producer) = client.session("historian").await else {
                    continue;
                };
                let mut checked = Checked::default();
                let round = Round::new(&client, &producer, &hunt, |n| self.below(n));
                if let Err(stop) = round.run(&mut checked).await {
                    judge(&shared, &stop);
                }
                let mut coverage = shared.coverage.lock();
                coverage.moments += checked.moments;
                coverage.amendments += checked.amendments;
            }
        })
    }

    fn done(&self, _: Phase) -> bool {
        true
    }

    fn quiet(&self) -> bool {
        !self.disk.lock().busy
    }

    fn name(&self) -> String {
        "historian".to_owned()
    }
}

pub(super) fn judge(shared: &Shared, stop: &Stop) {
    match stop {
        Stop::Violation(_) => shared.violation(stop.to_string()),
        Stop::Call(error @ CallError::Refused(refusal)) => match refusal.reason {
            _ if refusal
                .metadata
                .get("why")
                .is_some_and(|why| why == "not_kept") =>
            {
                shared.note_given_up(error)
            }
            // Every moment that a round names has been acknowledged.
            Reason::Known(ErrorReason::OutOfRange | ErrorReason::NotFound) => {
                shared.violation(format!("I21: an acknowledged moment is refused: {error}"));
            }
            _ => shared.judge_call(error),
        },
        Stop::Call(error) => shared.judge_call(error),
        Stop::Append(error) => shared.judge_append(error),
        Stop::OutcomesDropped => {}
    }
}
