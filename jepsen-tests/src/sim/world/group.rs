//! One Raft group of a simulated cluster, with its own clients and checks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::sim::clients::{Operator, Shared};
use crate::sim::disk::{Remains, SEGMENT_BYTES};
use crate::sim::invariants::{Held, NodeHistory, durable, longest_retained, retained};
use crate::sim::node::Setup;

pub(in crate::sim) struct Group {
    pub(in crate::sim) shared: Shared,
    pub(in crate::sim) operator: Arc<Operator>,
    /// The state of acknowledged entries on the disks, by log index and node.
    disks_seen: Vec<(u64, BTreeMap<u64, Held>)>,
}

impl Group {
    pub(super) fn new(shared: Shared, operator: Arc<Operator>) -> Self {
        Self {
            shared,
            operator,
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

    /// Examines what a power cut now would leave on each disk. Records whether the newest
    /// acknowledged entry would survive, and checks that enough log is retained.
    pub(super) fn hold_against_disks(
        &mut self,
        remains: &BTreeMap<u64, Remains>,
        setup: &Setup,
    ) -> Result<(), String> {
        let acknowledged = self.acknowledged();
        if acknowledged == 0 {
            return Ok(());
        }
        let mut disks = BTreeMap::new();
        let mut histories = Vec::new();
        for (id, remains) in remains {
            let (held, kept) = remains.holds(self.shared.partition, acknowledged);
            disks.insert(*id, held);
            if setup.kind.is_placed() {
                let last = remains.last_index(self.shared.partition);
                let vote = remains.vote(self.shared.partition);
                let judged = self
                    .shared
                    .seen
                    .lock()
                    .replicas
                    .see(*id, vote, last.unwrap_or(0));
                self.shared.judged(judged);
                // A node without the partition would seem to retain all of it.
                if remains.last_entry(self.shared.partition).is_none() {
                    continue;
                }
            }
            // A node with a longer retention may have got its copy from one with the shortest.
            let retention = if remains.is_compacted() {
                // A compaction leaves the same entries in fewer bytes.
                setup.retention_bytes.map(|_| 0)
            } else {
                setup.retention_bytes
            };
            histories.push(NodeHistory {
                from: kept.from,
                is_behind: held == Held::Nothing,
                verdict: retained(*id, kept, SEGMENT_BYTES, retention),
            });
        }
        let mut coverage = self.shared.coverage.lock();
        coverage.disks_judged += 1;
        // I1 (a quorum has synced every acknowledged entry) is judged at the end of the run,
        // because the newest set of voters may not have been reported yet.
        self.disks_seen.push((acknowledged, disks));
        let earliest = histories.iter().map(|history| history.from).min();
        coverage.retention_judged += u64::from(earliest > Some(1));
        longest_retained(histories)
    }

    /// Checks I1 against the states of the disks that were captured during the run.
    pub(super) fn judge_disks(&mut self) -> Vec<String> {
        let mut violations = Vec::new();
        let voters = &self.shared.seen.lock().voters;
        for (index, disks) in self.disks_seen.drain(..) {
            violations.extend(durable(index, &disks, voters).err());
        }
        violations
    }
}
