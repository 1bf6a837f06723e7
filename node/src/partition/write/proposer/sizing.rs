//! The size of the next entry, and how many entries a partition may have in flight.

use std::collections::VecDeque;
use std::time::Duration;

use super::{ALL_PLACES, Proposer, Submission};
use crate::limits;
use crate::partition::activity::Neighbours;
use crate::partition::replica::Replica;

/// The permits that an entry takes while another partition is active, or while entries are small.
#[expect(clippy::cast_possible_truncation, reason = "a small number")]
pub(super) const PLACES_BESIDE_OTHERS: u32 =
    ALL_PLACES / limits::ENTRIES_IN_FLIGHT_BESIDE_OTHERS as u32;

/// Returns the number of waiting commands, from the front, that make up the next entry. An
/// over-large command gets an entry of its own.
pub(super) fn entry_fill(waiting: &VecDeque<Submission>, target_bytes: usize) -> usize {
    let mut bytes = 0;
    let mut events = 0;
    let mut count = 0;
    for submission in waiting {
        bytes += submission.command.bytes().len();
        events += u64::from(submission.command.events());
        if count > 0 && (bytes > target_bytes || events > limits::ENTRY_EVENTS_TARGET as u64) {
            break;
        }
        count += 1;
    }
    count
}

fn is_small(waiting: &VecDeque<Submission>) -> bool {
    let mut bytes = 0;
    waiting.iter().all(|submission| {
        bytes += submission.command.bytes().len();
        bytes < limits::SMALL_ENTRY_BYTES
    })
}

/// Returns an entry's target size beside a cold partition, in bytes.
pub(super) fn target_beside_cold(fastest_commit: Duration) -> usize {
    let commit_ms = usize::try_from(fastest_commit.as_millis()).unwrap_or(usize::MAX);
    commit_ms
        .saturating_mul(limits::ENTRY_BYTES_TARGET_PER_COMMIT_MS)
        .clamp(
            limits::ENTRY_BYTES_TARGET_BESIDE_COLD,
            limits::ENTRY_BYTES_TARGET,
        )
}

impl Proposer {
    /// Returns the number of in-flight permits that the next entry takes, and its target size in
    /// bytes. Beside a cold partition, entries are few and small, so that a hot partition's backlog
    /// waits in its own queue, and not in those that all partitions share (I15).
    pub(super) fn entry_limits(&self, replica: &Replica) -> (u32, usize) {
        match replica.budgets.activity.neighbours_of(replica.log().id()) {
            Neighbours::Idle if self.gains_by_waiting() => {
                (PLACES_BESIDE_OTHERS, limits::ENTRY_BYTES_TARGET)
            }
            Neighbours::Idle => (1, limits::ENTRY_BYTES_TARGET),
            Neighbours::Active => (PLACES_BESIDE_OTHERS, limits::ENTRY_BYTES_TARGET),
            Neighbours::Cold => {
                let commit = self.shared.fastest_commit.lock().unwrap_or_default();
                (PLACES_BESIDE_OTHERS, target_beside_cold(commit))
            }
        }
    }

    /// Whether the next entry would be so small that its fixed cost dominates, and commits are so
    /// fast that waiting for one hardly delays it.
    fn gains_by_waiting(&self) -> bool {
        let commit = *self.shared.fastest_commit.lock();
        let queue = self.shared.queue.lock();
        commit.is_some_and(|commit| commit < limits::FAST_COMMIT) && is_small(&queue.waiting)
    }

    /// Takes as many queued commands as fit into one entry. The result is empty if the queued
    /// commands have been refused in the meantime.
    pub(super) fn next_batch(&self, target_bytes: usize) -> Vec<Submission> {
        let mut queue = self.shared.queue.lock();
        let count = entry_fill(&queue.waiting, target_bytes);
        let batch = queue.waiting.drain(..count).collect();
        self.shared
            .metrics
            .proposer
            .queue_batches
            .set(queue.waiting.len() as u64);
        batch
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_beside_a_cold_partition_grow_with_the_time_of_a_commit() {
        let target_kib = |ms| target_beside_cold(Duration::from_millis(ms)) >> 10;
        assert_eq!([0, 4, 10, 500].map(target_kib), [128, 128, 320, 1024]);
    }
}
