//! One Raft group of a simulated cluster, with its own clients and checks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::judge::{JUDGE, JUDGE_SLOW};
use super::machine::NodeMachine;
use crate::sim::clients::{Operator, Shared};
use crate::sim::disk::SEGMENT_BYTES;
use crate::sim::invariants::{Held, Kept, durable, retained};
use crate::sim::node::Setup;

pub(in crate::sim) struct Group {
    pub(in crate::sim) shared: Shared,
    pub(in crate::sim) operator: Arc<Operator>,
    /// The highest acknowledged log index seen so far, and the time of the last check of
    /// the disks.
    judged: (u64, Duration),
    /// The state of acknowledged entries on the disks, by log index and node.
    disks_seen: Vec<(u64, BTreeMap<u64, Held>)>,
}

type Nodes = BTreeMap<u64, NodeMachine>;

impl Group {
    pub(super) fn new(shared: Shared, operator: Arc<Operator>) -> Self {
        Self {
            shared,
            operator,
            judged: (0, Duration::ZERO),
            disks_seen: Vec::new(),
        }
    }

    /// Returns the node that last reported itself as leader.
    pub(in crate::sim) fn leader(&self) -> Option<u64> {
        self.shared.seen.lock().leader
    }

    /// Returns the highest log index acknowledged to a client.
    pub(in crate::sim) fn acknowledged(&self) -> u64 {
        self.shared.acknowledged.load(Ordering::Relaxed)
    }

    /// Checks newly acknowledged entries against the disks, from time to time. The checks
    /// are more frequent while a disk is slow, because that is when a missing sync shows.
    pub(super) fn judge_acknowledged(
        &mut self,
        now: Duration,
        nodes: &Nodes,
        setup: &Setup,
    ) -> Vec<String> {
        let acknowledged = self.acknowledged();
        if acknowledged <= self.judged.0 {
            return Vec::new();
        }
        let slow = nodes.values().any(|node| node.disk.is_slow());
        let pause = if slow { JUDGE_SLOW } else { JUDGE };
        self.judged.0 = acknowledged;
        if now < self.judged.1 + pause {
            return Vec::new();
        }
        self.judged.1 = now;
        self.hold_against_disks(acknowledged, nodes, setup)
    }

    /// Examines what a power cut now would leave on each disk. Records whether the newest
    /// acknowledged entry would survive, and checks that enough log is retained.
    fn hold_against_disks(
        &mut self,
        acknowledged: u64,
        nodes: &Nodes,
        setup: &Setup,
    ) -> Vec<String> {
        let mut violations = Vec::new();
        let mut disks = BTreeMap::new();
        let mut most: Option<(u64, Kept)> = None;
        for (id, node) in nodes {
            let left = node.disk.would_hold(self.shared.partition, acknowledged);
            match left {
                Ok((held, kept)) => {
                    disks.insert(*id, held);
                    most = most
                        .into_iter()
                        .chain([(*id, kept)])
                        .min_by_key(|(_, kept)| kept.from);
                }
                Err(error) => violations.push(format!(
                    "I12: what a power cut would leave of node {id} is refused: {error}"
                )),
            }
        }
        let mut coverage = self.shared.coverage.lock();
        coverage.disks_judged += 1;
        if let Some((id, kept)) = most {
            coverage.retention_judged += u64::from(kept.from > 1);
            violations.extend(retained(id, kept, SEGMENT_BYTES, setup.retention_bytes).err());
        }
        drop(coverage);
        // I1 (a quorum has synced every acknowledged entry) is judged at the end of the run,
        // because the newest set of voters may not have been reported yet.
        self.disks_seen.push((acknowledged, disks));
        violations
    }

    /// Checks I1 at the end of a run, against the disks as they are now and as they were at
    /// each earlier check.
    pub(super) fn judge_disks(&mut self, nodes: &Nodes, setup: &Setup) -> Vec<String> {
        let mut violations = match self.acknowledged() {
            0 => Vec::new(),
            acknowledged => self.hold_against_disks(acknowledged, nodes, setup),
        };
        let voters = &self.shared.seen.lock().voters;
        for (index, disks) in self.disks_seen.drain(..) {
            violations.extend(durable(index, &disks, voters).err());
        }
        violations
    }
}
