//! The recent writes to each of a node's partitions.

use std::collections::BTreeMap;

use huntlog_raft::PartitionId;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::limits;

/// The entries that each partition has lately applied on this node.
#[derive(Default)]
pub(super) struct Activity(Mutex<BTreeMap<PartitionId, Recent>>);

/// A moving sum of the sizes of entries, as of the last one.
struct Recent {
    at: Instant,
    bytes: u128,
}

/// The other partitions' activity, compared with that of one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Neighbours {
    Idle,
    Active,
    /// Some partition is active, and gets a small fraction of this one's bytes.
    Cold,
}

impl Recent {
    /// Returns the sum, which fades out over [`limits::PARTITION_IDLE`]; `None` after that.
    fn bytes_at(&self, now: Instant) -> Option<u128> {
        let left = limits::PARTITION_IDLE.checked_sub(now - self.at)?;
        Some(self.bytes * left.as_micros() / limits::PARTITION_IDLE.as_micros())
    }
}

impl Activity {
    pub(super) fn note_entry(&self, partition: PartitionId, bytes: usize) {
        let (mut all, at) = (self.0.lock(), Instant::now());
        let before = all.get(&partition).and_then(|recent| recent.bytes_at(at));
        let bytes = before.unwrap_or(0) + bytes as u128;
        all.insert(partition, Recent { at, bytes });
    }

    pub(super) fn is_idle(&self, partition: PartitionId) -> bool {
        let (all, now) = (self.0.lock(), Instant::now());
        all.get(&partition)
            .and_then(|it| it.bytes_at(now))
            .is_none()
    }

    pub(super) fn neighbours_of(&self, partition: PartitionId) -> Neighbours {
        let (all, now) = (self.0.lock(), Instant::now());
        let own = all.get(&partition).and_then(|it| it.bytes_at(now));
        let others = all.iter().filter(|(id, _)| **id != partition);
        match others.filter_map(|(_, it)| it.bytes_at(now)).min() {
            None => Neighbours::Idle,
            Some(least) if least * limits::HOT_TO_COLD_RATIO < own.unwrap_or(0) => Neighbours::Cold,
            Some(_) => Neighbours::Active,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_neighbour_is_cold_until_it_is_as_busy_or_idle() {
        let (activity, both) = (Activity::default(), [0, 1].map(PartitionId));
        let neighbours = || both.map(|id| activity.neighbours_of(id));
        activity.note_entry(both[0], 1_000);
        assert_eq!(neighbours(), [Neighbours::Idle, Neighbours::Active]);
        activity.note_entry(both[1], 10);
        assert_eq!(neighbours(), [Neighbours::Cold, Neighbours::Active]);
        activity.note_entry(both[1], 500);
        assert_eq!(neighbours(), [Neighbours::Active; 2]);

        assert!(!activity.is_idle(both[0]));
        tokio::time::advance(2 * limits::PARTITION_IDLE).await;
        assert!(activity.is_idle(both[0]));
        assert_eq!(neighbours(), [Neighbours::Idle; 2]);
    }
}
