//! Keeps the election timer from interrupting an election that waits for disks.
//!
//! An election takes four syncs in a row, and openraft starts its timer before the first. If they
//! outlast the timer, every election is interrupted by the next one. So a replica starts none while it
//! saves a vote, or for a while afterwards. The first commit of the new term ends that pause.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::limits;
use crate::options::RaftTimings;

/// The syncs to allow for a peer's next step: the one in progress, its own, and one to spare.
const SYNCS_PER_STEP: u32 = 3;

/// One replica's record of its votes, commits and syncs.
#[derive(Default)]
pub(crate) struct ElectionBackoff(Mutex<State>);

#[derive(Default)]
struct State {
    term: u64,
    /// The terms that have begun since the last commit, the current one included.
    terms_without_commit: u32,
    is_saving_vote: bool,
    /// The time of the last vote or leadership transfer, until a new term has a commit.
    last_step: Option<Instant>,
    /// The time that the last write took to reach the disk.
    sync_time: Duration,
}

impl ElectionBackoff {
    /// Awaits `save`, which writes a vote of `term`.
    pub(crate) async fn while_saving_vote<T>(&self, term: u64, save: impl Future<Output = T>) -> T {
        self.0.lock().is_saving_vote = true;
        let started = Instant::now();
        let saved = save.await;
        let mut state = self.0.lock();
        let begun = state
            .terms_without_commit
            .saturating_add((term > state.term).into());
        *state = State {
            term,
            terms_without_commit: begun.max(1),
            is_saving_vote: false,
            last_step: Some(Instant::now()),
            sync_time: started.elapsed(),
        };
        saved
    }

    pub(crate) fn note_sync(&self, took: Duration) {
        self.0.lock().sync_time = took;
    }

    /// Notes a leadership transfer, whose target has to save its vote before it asks for others.
    pub(crate) fn note_transfer(&self) {
        self.0.lock().last_step = Some(Instant::now());
    }

    pub(crate) fn note_commit(&self, term: u64) {
        let mut state = self.0.lock();
        if term >= state.term && state.terms_without_commit > 0 {
            (state.terms_without_commit, state.last_step) = (0, None);
        }
    }

    /// Returns the time that a peer needs for one step of an election, if its disk is like this one.
    pub(crate) fn step_time(&self) -> Duration {
        (SYNCS_PER_STEP * self.0.lock().sync_time).min(limits::VOTE_TIMEOUT)
    }

    /// Whether this replica must not start an election now. The pause also doubles with each term
    /// that has failed, because other disks can be slower than this one.
    pub(crate) fn is_paused(&self, timings: RaftTimings) -> bool {
        let step_time = self.step_time();
        let state = self.0.lock();
        let doubled = match state.terms_without_commit {
            0 | 1 => Duration::ZERO,
            terms => timings
                .lease()
                .saturating_mul(2_u32.saturating_pow(terms - 1)),
        };
        // One stalled sync must not cause a long pause. That takes failed terms as well.
        let long = timings.stall_timeout();
        let pause = doubled.clamp(step_time.min(long), step_time.max(long));
        let is_recent = state.last_step.is_some_and(|step| step.elapsed() < pause);
        (state.is_saving_vote || is_recent) && !planted!(ElectionsNeverBackOff)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const TIMINGS: RaftTimings = RaftTimings {
        heartbeat_ms: 30,
        election_min_ms: 100,
        election_max_ms: 200,
    };

    async fn vote(backoff: &ElectionBackoff, term: u64, sync_ms: u64) {
        let save = async {
            advance(Duration::from_millis(sync_ms)).await;
            assert!(backoff.is_paused(TIMINGS));
        };
        backoff.while_saving_vote(term, save).await;
    }

    async fn pause_ms(backoff: &ElectionBackoff) -> u128 {
        let start = Instant::now();
        while backoff.is_paused(TIMINGS) {
            advance(Duration::from_millis(1)).await;
        }
        start.elapsed().as_millis()
    }

    #[tokio::test(start_paused = true)]
    async fn the_pause_doubles_with_each_term_until_one_commits() {
        let backoff = ElectionBackoff::default();
        for (term, expected_ms) in (1..).zip([3, 400, 800, 1_600, 3_000, 3_000]) {
            vote(&backoff, term, 1).await;
            backoff.note_commit(term - 1);
            assert_eq!(pause_ms(&backoff).await, expected_ms);
        }
        vote(&backoff, 7, 1).await;
        backoff.note_commit(7);
        assert_eq!(pause_ms(&backoff).await, 0);
        vote(&backoff, 8, 1).await;
        assert_eq!(pause_ms(&backoff).await, 3);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_disk_gets_time_in_the_first_term_and_in_a_transfer() {
        let backoff = ElectionBackoff::default();
        vote(&backoff, 1, 400).await;
        assert_eq!(pause_ms(&backoff).await, 1_200);
        backoff.note_commit(1);
        backoff.note_transfer();
        backoff.note_commit(1);
        assert_eq!(pause_ms(&backoff).await, 1_200);
    }
}
