//! A client that creates hunts in the wrong partition on purpose. The refusal has to use up the
//! sequence, a retry has to get the same refusal, and the right partition has to accept the hunt as
//! new.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use huntlog_client::proto::event_outcome::Outcome;
use huntlog_client::proto::{ErrorReason, Event};
use huntlog_client::{Disposition, Producer, event, partition_of};
use parking_lot::Mutex;

use super::{Phase, Program, Shared, is_refused};
use crate::sim::random::Random;
use crate::values::definition;

const SESSION: &str = "stray";

pub(in crate::sim) struct Stray {
    groups: Vec<Shared>,
    random: Mutex<Random>,
    /// Whether the process has ended its work.
    finished: Mutex<bool>,
}

impl Stray {
    pub(in crate::sim) fn new(groups: Vec<Shared>, random: Random) -> Self {
        Self {
            groups,
            random: Mutex::new(random),
            finished: Mutex::new(false),
        }
    }

    async fn open_session(&self, group: &Shared, ip: IpAddr) -> Option<Producer> {
        let client = group.connect(ip, None, &mut self.random.lock());
        let opened = client.session(SESSION).await;
        opened.inspect_err(|error| group.judge_call(error)).ok()
    }

    /// Creates one hunt, first in a wrong partition and then in the right one. Returns `None` if a
    /// fault gets in the way.
    async fn create_hunt(&self, ip: IpAddr, random: &mut Random) -> Option<()> {
        let mut open = Vec::from_iter(self.groups.iter().filter(|group| group.is_open()));
        let home = *random.pick(&open);
        open.retain(|other| other.partition != home.partition);
        open.first()?;
        let mut wrong = *random.pick(&open);
        let hunt = home.hunt_here(&format!("stray-{:x}", random.next()));
        if home.is_in_pool() {
            // A client that does not know the pool sends the hunt to the partition of its slot.
            wrong = &self.groups[partition_of(&hunt, home.layout.original) as usize];
        }
        let created = event::hunt_created(&hunt, definition());

        // Send it to the wrong partition.
        let producer = self.open_session(wrong, ip).await?;
        let sequence = producer.last_sequence() + 1;
        expect_refusal(wrong, producer, sequence, &created).await?;
        wrong.coverage.lock().not_here += 1;
        wrong.coverage.lock().not_here_by_pool += u64::from(home.is_in_pool());

        // Send it there again, as a program does after a crash.
        let producer = self.open_session(wrong, ip).await?;
        if producer.last_sequence() < sequence {
            wrong.violation(format!(
                "I3: sequence {sequence} got NOT_HERE, and is not used up"
            ));
        }
        if expect_refusal(wrong, producer, sequence, &created)
            .await
            .is_some()
        {
            wrong.coverage.lock().not_here_again += 1;
        }

        // Send it home.
        let producer = self.open_session(home, ip).await?;
        let answer = producer.append(created).await.ok()?.await;
        let appended = answer.inspect_err(|error| home.judge_append(error)).ok()?;
        match appended.outcome?.outcome? {
            Outcome::Accepted(accepted) if accepted.revision == 1 => {
                home.coverage.lock().sent_home += 1
            }
            other => home.violation(format!("I13: {hunt} is not new to its home: {other:?}")),
        }
        Some(())
    }
}

/// Sends `event` to a partition that is not its home. Returns `Some` if the answer is NOT_HERE.
async fn expect_refusal(
    wrong: &Shared,
    producer: Producer,
    sequence: u64,
    event: &Event,
) -> Option<()> {
    let ticket = producer.append_at(sequence, vec![event.clone()], Vec::new());
    match ticket.await.ok()?.await {
        Ok(appended) => {
            // An answer without outcomes only says that the sequence is used up.
            if appended.outcomes.is_some() {
                wrong.violation(format!(
                    "I13: {} is applied outside its partition",
                    event.hunt
                ));
            }
            None
        }
        Err(error) => {
            wrong.judge_append(&error);
            let refused = is_refused(&error, ErrorReason::NotHere);
            if refused && error.disposition() != Disposition::NotApplied {
                wrong.violation("I10: a batch that got NOT_HERE may be applied after all");
            }
            refused.then_some(())
        }
    }
}

impl Program for Stray {
    fn run(self: Arc<Self>, shared: Shared, ip: IpAddr) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut random = Random::new(self.random.lock().next(), 0);
            while shared.phase() == Phase::Chaos || !self.done(Phase::Healed) {
                self.create_hunt(ip, &mut random).await;
                if shared.phase() == Phase::Chaos {
                    shared
                        .pause(Duration::from_millis(random.below(3_000)))
                        .await;
                } else if !self.done(Phase::Healed) {
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            }
            *self.finished.lock() = true;
        })
    }

    /// Faults can delay a pool until they end, so the client stays until it has tried the pool.
    fn done(&self, _: Phase) -> bool {
        let shared = &self.groups[0];
        shared.layout.pools.is_empty() || shared.coverage.lock().not_here_by_pool > 0
    }

    fn quiet(&self) -> bool {
        *self.finished.lock()
    }

    fn name(&self) -> String {
        SESSION.to_owned()
    }
}
