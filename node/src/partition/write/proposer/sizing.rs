//! The size of the next entry, and how many entries a partition may have in flight.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use super::{ALL_PERMITS, Proposer, Submission};
use crate::limits;
use crate::partition::activity::Neighbours;
use crate::partition::replica::Replica;

/// The permits that an entry takes while another partition is active, or while entries are small.
#[expect(clippy::cast_possible_truncation, reason = "a small number")]
pub(super) const PERMITS_WHEN_REDUCED: u32 = ALL_PERMITS / limits::ENTRIES_IN_FLIGHT_REDUCED as u32;

/// Returns the number of waiting commands, from the front, that make up the next entry. An
/// over-large command gets an entry of its own.
pub(super) fn entry_fill(waiting: &VecDeque<Submission>, target_bytes: usize) -> usize {
    let mut bytes = 0;
    let mut events = 0;
    let mut count = 0;
    for submission in waiting {
        bytes += submission.command.bytes().len();
        events += u64::from(submission.command.events());
        if count > 0 && (bytes > target_bytes || events > threshold!(ENTRY_EVENTS_TARGET) as u64) {
            crossed!(ENTRY_EVENTS_TARGET if bytes <= target_bytes);
            break;
        }
        count += 1;
    }
    count
}

/// Whether one command is waiting, and any entry can hold another of its size.
pub(super) fn has_room_for_second(waiting: &VecDeque<Submission>) -> bool {
    waiting.len() == 1
        && 2 * waiting[0].command.bytes().len() <= limits::ENTRY_BYTES_TARGET_BESIDE_COLD
}

/// The record of the times from a proposal to its commit.
#[derive(Clone, Copy, Default)]
pub(super) struct CommitTimes {
    fastest: Option<Duration>,
    last_fast: Option<Instant>,
}

impl CommitTimes {
    pub(super) fn note(&mut self, took: Duration) {
        self.fastest = Some(self.fastest.unwrap_or(Duration::MAX).min(took));
        if took < limits::FAST_COMMIT {
            self.last_fast = Some(Instant::now());
        }
    }

    fn are_fast(&self) -> bool {
        self.last_fast
            .is_some_and(|at| at.elapsed() < limits::FAST_COMMIT_MEMORY)
    }
}

/// Whether the next entry would be so small that its fixed cost dominates.
fn is_small(waiting: &VecDeque<Submission>) -> bool {
    let mut bytes = 0;
    waiting.iter().all(|submission| {
        bytes += submission.command.bytes().len();
        bytes < limits::SMALL_ENTRY_BYTES
    })
}

/// Returns an entry's target size in bytes, beside a cold partition: one that writes far less.
pub(super) fn target_beside_cold(fastest_commit: Duration) -> usize {
    let commit_ms = usize::try_from(fastest_commit.as_millis()).unwrap_or(usize::MAX);
    commit_ms
        .saturating_mul(limits::ENTRY_BYTES_TARGET_PER_COMMIT_MS)
        .clamp(
            limits::ENTRY_BYTES_TARGET_BESIDE_COLD,
            limits::ENTRY_BYTES_TARGET,
        )
}

/// See [`Proposer::entry_limits`].
fn limits_beside(
    neighbours: Neighbours,
    commits: CommitTimes,
    is_small: impl Fn() -> bool,
) -> (u32, usize) {
    match neighbours {
        // Waiting for a fast commit hardly delays the entry.
        Neighbours::Idle if commits.are_fast() && is_small() => {
            (PERMITS_WHEN_REDUCED, limits::ENTRY_BYTES_TARGET)
        }
        Neighbours::Idle => (1, limits::ENTRY_BYTES_TARGET),
        // The bytes in flight stay the same, so a cold partition waits no longer.
        _ if commits.fastest >= Some(limits::SLOW_COMMIT) && is_small() => (
            ALL_PERMITS / limits::ENTRIES_IN_FLIGHT_SLOW,
            limits::ENTRY_BYTES_TARGET_BESIDE_COLD / 4,
        ),
        Neighbours::Active => (PERMITS_WHEN_REDUCED, limits::ENTRY_BYTES_TARGET),
        Neighbours::Cold => {
            let commit = commits.fastest.unwrap_or_default();
            (PERMITS_WHEN_REDUCED, target_beside_cold(commit))
        }
    }
}

impl Proposer {
    /// Returns the number of in-flight permits that the next entry takes, and its target size in
    /// bytes. Beside a cold partition, entries are few and small, so that a hot partition's backlog
    /// waits in its own queue, and not in those that all partitions share (I15).
    pub(super) fn entry_limits(&self, replica: &Replica) -> (u32, usize) {
        #[cfg(feature = "planted-bugs")]
        if huntlog_planted::wants_single_entries() {
            return (1, 0);
        }
        let commits = *self.shared.commits.lock();
        let is_small = || is_small(&self.shared.queue.lock().waiting);
        let neighbours = replica.budgets.activity.neighbours_of(replica.log().id());
        limits_beside(neighbours, commits, is_small)
    }

    /// Takes as many queued commands as fit into one entry. The result is empty if the queued
    /// commands have been refused in the meantime.
    pub(super) fn next_submissions(&self, target_bytes: usize) -> Vec<Submission> {
        let mut queue = self.shared.queue.lock();
        let count = entry_fill(&queue.waiting, target_bytes);
        let submissions = queue.waiting.drain(..count).collect();
        let metrics = &self.shared.metrics.proposer;
        metrics.queue_batches.set(queue.waiting.len() as u64);
        submissions
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn commits_stop_counting_as_fast_once_the_links_get_longer() {
        let (mut commits, slow) = (CommitTimes::default(), 15 * limits::FAST_COMMIT);
        commits.note(slow);
        assert!(!commits.are_fast());
        commits.note(limits::FAST_COMMIT / 2);
        commits.note(slow);
        assert!(commits.are_fast());
        tokio::time::advance(limits::FAST_COMMIT_MEMORY).await;
        commits.note(slow);
        assert!(!commits.are_fast());
    }

    #[test]
    fn slow_commits_allow_more_small_entries_in_flight_but_no_more_bytes() {
        let in_flight = |commit, is_small| {
            let mut commits = CommitTimes::default();
            commits.note(commit);
            let (permits, bytes) = limits_beside(Neighbours::Cold, commits, || is_small);
            let entries = (ALL_PERMITS / permits) as usize;
            (entries, entries * bytes)
        };
        let (_, least_bytes) = in_flight(Duration::ZERO, true);
        assert_eq!(in_flight(limits::SLOW_COMMIT, true), (8, least_bytes));
        assert_eq!(in_flight(limits::SLOW_COMMIT, false).0, 2);
        assert_eq!(
            in_flight(limits::SLOW_COMMIT - Duration::from_micros(1), true).0,
            2
        );
    }

    #[test]
    fn entries_beside_a_cold_partition_grow_with_the_time_of_a_commit() {
        let target_kib = |ms| target_beside_cold(Duration::from_millis(ms)) >> 10;
        assert_eq!([0, 4, 10, 500].map(target_kib), [128, 128, 320, 1024]);
    }
}
