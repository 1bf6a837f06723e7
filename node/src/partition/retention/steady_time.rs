//! The time by which entries age. Deletion cannot be undone, so a reading of the clocks counts only once
//! it has lasted (I50).

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use crate::limits;

/// The lowest of the recent readings, each advanced by the monotonic clock. So a step back counts at
/// once, and a step forward or the first reading only after the delay.
pub(super) struct SteadyTime {
    delay: Duration,
    started: Instant,
    /// The present reading, less the time since the start; 0 before the first.
    origin_ms: u64,
    /// The earlier origins that can still be the lowest, ascending, each with the end of its validity.
    earlier: VecDeque<(u64, Instant)>,
}

impl SteadyTime {
    pub(super) fn new(max_age: Option<Duration>) -> Self {
        Self {
            delay: max_age.unwrap_or_default().min(limits::CLOCK_TRUST_DELAY),
            started: Instant::now(),
            origin_ms: 0,
            earlier: VecDeque::new(),
        }
    }

    /// Takes a reading, and returns the steady time. Both are in milliseconds since 1970.
    pub(super) fn observe(&mut self, clock_ms: u64) -> u64 {
        let now = Instant::now();
        let elapsed_ms = u64::try_from((now - self.started).as_millis()).unwrap_or(u64::MAX);
        // The previous reading counts until now, because the clocks may have stepped just now.
        let previous_ms = self.origin_ms;
        self.origin_ms = clock_ms.saturating_sub(elapsed_ms);
        while self
            .earlier
            .pop_back_if(|(origin_ms, _)| *origin_ms >= previous_ms)
            .is_some()
        {}
        self.earlier.push_back((previous_ms, now));
        while self
            .earlier
            .pop_front_if(|(_, until)| *until + self.delay <= now)
            .is_some()
        {}
        match self.earlier.front() {
            Some((lowest_ms, _)) if !planted!(RetentionTrustsClock) => {
                clock_ms.min(lowest_ms + elapsed_ms)
            }
            _ => clock_ms,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;
    const DAY_MS: u64 = 86_400_000;

    /// Reads a clock with this error once a second. Returns the error of each steady time.
    async fn errors(time: &mut SteadyTime, error_ms: i64, seconds: usize) -> Vec<i64> {
        let mut errors = Vec::new();
        for _ in 0..seconds {
            let true_ms = NOW_MS + 1_000 * time.started.elapsed().as_secs();
            let steady_ms = time.observe(true_ms.saturating_add_signed(error_ms));
            errors.push(steady_ms.cast_signed() - true_ms.cast_signed());
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        errors
    }

    #[tokio::test(start_paused = true)]
    async fn a_start_and_a_step_count_after_an_hour_or_the_age_limit() {
        for (max_age_seconds, delay) in [(10, 10), (3_599, 3_599), (30 * 86_400, 3_600)] {
            let mut time = SteadyTime::new(Some(Duration::from_secs(max_age_seconds)));
            let at_start = errors(&mut time, 0, delay + 1).await;
            assert_eq!(at_start[delay - 1..], [-NOW_MS.cast_signed(), 0]);

            let step_ms = 60 * DAY_MS.cast_signed();
            assert_eq!(errors(&mut time, step_ms, delay).await, vec![0; delay]);
            assert_eq!(
                errors(&mut time, 0, 1).await,
                [0],
                "the step has not lasted"
            );
            let lasting = errors(&mut time, step_ms, delay + 1).await;
            assert_eq!(lasting[delay - 1..], [0, step_ms]);
            assert_eq!(errors(&mut time, -5_000, 1).await, [-5_000]);
            assert!(time.earlier.len() <= 2);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_step_does_not_count_as_lasting_because_nobody_looked() {
        let mut time = SteadyTime::new(Some(Duration::from_secs(10)));
        errors(&mut time, 0, 11).await;
        tokio::time::advance(Duration::from_secs(600)).await;
        assert_eq!(errors(&mut time, DAY_MS.cast_signed(), 2).await, [0, 0]);
    }
}
