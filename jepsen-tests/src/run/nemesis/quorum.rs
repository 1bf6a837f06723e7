//! The loss of one partition's quorum, during which the other partitions have to go on (I15).

use std::time::Duration;

use futures::future::try_join_all;
use tokio::time::{Instant, sleep};

use super::super::final_checks::append_before;
use super::super::finding::Finding;
use super::injector::{FaultError, Hold, Injected, Injector};
use crate::middlebox::{Cut, Middlebox};

/// The time limit for an append to a partition that has its quorum. The fault is not healed while
/// such an append is pending, so healing cannot hide a blocked append. The simulation, whose time
/// does not depend on the machine's load, has a much tighter limit.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);
/// The pause between two rounds of appends.
const PAUSE: Duration = Duration::from_millis(250);

impl Injector {
    pub(super) fn middlebox(&self) -> Result<&Middlebox, FaultError> {
        let middlebox = self.links.as_ref().and_then(|links| links.middlebox());
        middlebox.ok_or(FaultError::Unprepared)
    }

    /// Drops all peer messages of one partition.
    pub(super) async fn cut_partition(&mut self) -> Result<Injected, FaultError> {
        let nodes = self.running().await;
        let cut = Cut {
            partition: self.partition,
            node: None,
        };
        let middlebox = self.middlebox()?;
        let dropped_before = middlebox.dropped();
        middlebox.cut(cut);
        Ok(Injected {
            nodes,
            detail: Some(format!("partition {}", cut.partition)),
            hold: Hold::Cut {
                cut,
                dropped_before,
            },
        })
    }

    /// Checks until `until` that all partitions but `stuck` acknowledge appends. The appends
    /// share their connections with those of the workload, some of which wait for `stuck`.
    pub(super) async fn check_isolation(&mut self, stuck: u32, until: Instant) {
        let stage = &self.stage;
        let append = |partition, deadline| append_before(stage, &stage.client, partition, deadline);
        let others = async {
            while Instant::now() < until {
                let deadline = Instant::now() + ANSWER_LIMIT;
                let others = (0..stage.plan.partitions).filter(|other| *other != stuck);
                try_join_all(others.map(|other| append(other, deadline))).await?;
                sleep(PAUSE).await;
            }
            Ok::<(), String>(())
        };
        let (of_others, of_stuck) = tokio::join!(others, append(stuck, until));
        if let Err(why) = of_others {
            let what = format!("I15: while only partition {stuck} has no quorum, {why}");
            self.find(Finding::NotLive(what));
        }
        if of_stuck.is_ok() {
            let what = format!("partition {stuck} acknowledges although its nodes are cut off");
            self.find(Finding::Answer(what));
        }
    }
}
