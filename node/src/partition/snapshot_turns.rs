//! The order in which a node's partitions write their snapshots.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use huntlog_raft::PartitionId;
use parking_lot::Mutex;

/// The state through which a node's partitions take turns at writing snapshots.
#[derive(Default)]
pub(super) struct SnapshotTurns {
    /// The bytes that each partition has applied since its newest snapshot. A restart replays
    /// their sum.
    pending_bytes: Mutex<BTreeMap<PartitionId, Arc<AtomicU64>>>,
    /// The number of calls of [`Self::request_all`].
    requests: AtomicU64,
    /// Held while a snapshot is written.
    pub(super) building: tokio::sync::Mutex<()>,
    /// Held while retention replays a log for a snapshot, which takes memory for a second state.
    pub(super) deriving: tokio::sync::Mutex<()>,
}

impl SnapshotTurns {
    /// Returns the cell in which a partition counts its bytes since its newest snapshot.
    pub(super) fn track_partition(&self, id: PartitionId) -> Arc<AtomicU64> {
        self.pending_bytes.lock().entry(id).or_default().clone()
    }

    /// Asks each partition with new entries for a snapshot.
    pub(super) fn request_all(&self) {
        self.requests.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn requests(&self) -> u64 {
        self.requests.load(Ordering::Relaxed)
    }

    pub(super) fn forget_partition(&self, id: PartitionId) {
        self.pending_bytes.lock().remove(&id);
    }

    /// Returns whether the node needs a snapshot of `id` to get below `bytes_max`. Partitions with
    /// the most pending bytes go first: a partition is due only if snapshots of all those before it
    /// would not be enough.
    pub(super) fn is_due(&self, id: PartitionId, bytes_max: u64) -> bool {
        let pending = self.pending_bytes.lock();
        let ranks = pending
            .iter()
            .map(|(id, bytes)| (bytes.load(Ordering::Relaxed), *id));
        let mut ranks: Vec<_> = ranks.collect();
        ranks.sort_unstable();
        let rest = ranks.iter().rev().skip_while(|(_, other)| *other != id);
        rest.map(|(bytes, _)| bytes).sum::<u64>() >= bytes_max
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_partitions_are_due_until_the_node_is_below_its_limit() {
        let turns = SnapshotTurns::default();
        for (id, bytes) in (0..).zip([30, 50, 0, 20]) {
            turns
                .track_partition(PartitionId(id))
                .store(bytes, Ordering::Relaxed);
        }
        let due = |max| -> Vec<u32> {
            (0..4)
                .filter(|id| turns.is_due(PartitionId(*id), max))
                .collect()
        };
        assert!(due(101).is_empty());
        assert_eq!(due(100), [1]);
        assert_eq!(due(50), [0, 1]);
        turns.forget_partition(PartitionId(3));
        assert!(due(100).is_empty());
    }
}
