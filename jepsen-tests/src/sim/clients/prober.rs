//! The prober takes one partition's quorum away in a cluster without other faults, and meanwhile
//! appends to all partitions through one producer, to judge their isolation (I15).

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use huntlog_client::{Producer, event};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout_at};

use super::{Phase, Program, Shared, TIMEOUT};
use crate::middlebox::{Cut, Middlebox};
use crate::sim::invariants::{CUT_LASTS, in_time, unheard};
use crate::sim::random::Random;
use crate::values::definition;

const PACE: Duration = Duration::from_millis(50);

pub(in crate::sim) struct Prober {
    pub(in crate::sim) groups: Vec<Shared>,
    pub(in crate::sim) middlebox: Middlebox,
    pub(in crate::sim) random: Random,
    pub(in crate::sim) finished: Mutex<bool>,
}

/// Tries to create a hunt that already exists, and returns whether the batch was acknowledged. The
/// event is logged and rejected, so the history need not record it.
async fn probe_once(producer: &Producer, group: &Shared) -> bool {
    let again = event::hunt_created(&group.log_key(0), definition());
    async { producer.append(again).await?.await }.await.is_ok()
}

async fn probe_during(producer: &Producer, group: &Shared, cut: Cut) {
    let end = Instant::now() + CUT_LASTS;
    while Instant::now() < end {
        let (began, probe) = (Instant::now(), probe_once(producer, group));
        if group.partition != cut.partition {
            group.judged(in_time(probe.await, began.elapsed()));
            group.coverage.lock().isolation_judged += 1;
        } else if timeout_at(end, probe).await == Ok(true) {
            group.violation("I15: an append is acknowledged without a quorum");
        }
        sleep(PACE).await;
    }
}

impl Program for Prober {
    fn run(self: Arc<Self>, shared: Shared, ip: IpAddr) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut random = self.random.clone();
            // Through a single node, the batches of all partitions share a stream.
            let node = random
                .one_in(2)
                .then(|| *random.pick(&shared.members.lock()));
            let client = shared.connect_routing(TIMEOUT, ip, node, &mut random);
            let producer = client
                .session("prober")
                .await
                .expect("there are no faults yet");
            // Open the sessions first, so that the cut partition has a batch in flight.
            join_all(self.groups.iter().map(|group| probe_once(&producer, group))).await;

            let victim = random.pick(&self.groups);
            let cut = Cut {
                partition: victim.partition,
                node: None,
            };
            tracing::info!(?cut, "isolation is probed");
            self.middlebox.cut(cut);
            join_all(
                self.groups
                    .iter()
                    .map(|group| probe_during(&producer, group, cut)),
            )
            .await;
            let statuses = victim.seen.lock().nodes.clone();
            for (node, status) in &statuses {
                victim.judged(unheard(*node, status));
            }
            self.middlebox.lift(cut);
            *self.finished.lock() = true;
        })
    }

    fn done(&self, _: Phase) -> bool {
        *self.finished.lock()
    }

    fn name(&self) -> String {
        "prober".to_owned()
    }
}
