//! The figures of one replica that a node's measurements need, or produce.

use super::Reading;
use crate::partition::replica::Replica;

#[derive(Debug, Clone, Copy, Default)]
pub(in crate::partition) struct ReplicaRoom {
    /// The memory of the node's state when the replica's newest snapshot was taken or loaded.
    pub(in crate::partition) state_at_snapshot: u64,
    /// The log index of an entry that it has refused for its size, and the most memory that it can add.
    pub(super) refused: Option<(u64, u64)>,
    /// The offset after its last deletion or erasure.
    erased_end: u64,
    /// The most memory that the node's state had at one of its deletions since that snapshot.
    pub(in crate::partition) state_at_deletion: u64,
    /// Whether the node's state has shrunk much after such a deletion.
    pub(in crate::partition) has_freed: bool,
}

impl ReplicaRoom {
    /// Returns the figures of a replica that has loaded a snapshot.
    pub(in crate::partition) fn loaded(erased_end: u64) -> Self {
        Self {
            erased_end,
            ..Self::default()
        }
    }

    /// Notes the entry at `index`, and returns whether it has deleted or erased anything.
    pub(in crate::partition) fn note_applied(&mut self, index: u64, erased_end: u64) -> bool {
        self.refused.take_if(|(refused, _)| *refused <= index);
        std::mem::replace(&mut self.erased_end, erased_end) != erased_end
    }

    pub(in crate::partition) fn note_deletion(&mut self, state_bytes: u64) {
        self.state_at_deletion = self.state_at_deletion.max(state_bytes);
    }

    /// Notes a measurement of the node's state. Other partitions may soon use what a deletion has
    /// freed, so the result lasts until the next snapshot.
    pub(super) fn note_state(&mut self, state_bytes: u64, much_bytes: u64) {
        self.has_freed |= self.state_at_deletion.saturating_sub(state_bytes) > much_bytes;
    }

    /// Forgets the deletions that a new snapshot covers.
    pub(in crate::partition) fn note_snapshot_begun(&mut self) {
        self.state_at_deletion = 0;
        self.has_freed = false;
    }
}

impl Replica {
    pub(in crate::partition) fn state_at_snapshot(&self) -> u64 {
        self.room().state_at_snapshot
    }

    /// Notes that nothing was applied since the newest snapshot. So the growth in `reading` is that of
    /// other partitions.
    pub(in crate::partition) fn note_idle(&self, reading: &Reading) {
        let mut room = self.room();
        room.state_at_snapshot = room.state_at_snapshot.max(reading.state_bytes());
    }

    /// Returns whether a new snapshot would have much less state than a start has to load and replay now.
    pub(crate) fn has_shrunk(&self) -> bool {
        let reading = self.budgets.room.reading();
        let room = *self.room();
        let freed_bytes = room.state_at_snapshot.saturating_sub(reading.state_bytes());
        room.has_freed || freed_bytes > reading.much_bytes()
    }

    /// Returns whether a new snapshot may be smaller than the newest one. What is little for this node
    /// can be much for a smaller one.
    pub(crate) fn may_have_shrunk(&self) -> bool {
        let state_bytes = self.budgets.room.reading().state_bytes();
        let room = *self.room();
        state_bytes < room.state_at_snapshot.max(room.state_at_deletion) / 8 * 7
    }
}
