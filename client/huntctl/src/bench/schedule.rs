//! The schedule of an open loop: requests are due at fixed times, however late the answers
//! are.
//!
//! The latencies of an open loop count from the time a request was due, not from its
//! submission. A stall that delays the next requests therefore shows in each of them; a
//! closed loop would only send fewer requests (coordinated omission).

use std::time::{Duration, Instant};

/// Requests that are due at equal intervals.
#[derive(Debug, Clone, Copy)]
pub(super) struct Schedule {
    start: Instant,
    events_per_second: f64,
    batch: u16,
}

/// The shortest sleep: the operating system does not wake a thread more precisely than
/// this.
const GRANULARITY: Duration = Duration::from_micros(50);

impl Schedule {
    pub(super) fn new(start: Instant, events_per_second: f64, batch: u16) -> Self {
        Self {
            start,
            events_per_second,
            batch,
        }
    }

    /// Returns the time at which request number `request`, from 0, is due. It is computed
    /// from the start, so that rounding errors do not add up.
    pub(super) fn due(&self, request: u64) -> Instant {
        let nanos = request as f64 * f64::from(self.batch) * 1e9 / self.events_per_second;
        #[expect(clippy::cast_possible_truncation, reason = "the cast saturates")]
        let after = Duration::from_nanos(nanos.round() as u64);
        self.start + after
    }

    /// Blocks the thread until `due`. The runtime's timers are too coarse: they have a
    /// resolution of a millisecond.
    pub(super) fn wait(due: Instant) {
        let left = due.saturating_duration_since(Instant::now());
        if !left.is_zero() {
            std::thread::sleep(left.max(GRANULARITY));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_is_kept_exactly_over_hours() {
        let start = Instant::now();
        let schedule = Schedule::new(start, 99_999.0, 128);
        assert_eq!(schedule.due(0), start);
        let hour = Duration::from_hours(1);
        // An hour at 99,999 events/s is 2,812,471.875 requests of 128 events.
        assert!(schedule.due(2_812_471) < start + hour);
        assert!(schedule.due(2_812_472) >= start + hour);
    }

    #[test]
    fn a_request_is_never_early() {
        let due = Instant::now() + Duration::from_millis(2);
        Schedule::wait(due);
        assert!(Instant::now() >= due);
        Schedule::wait(due);
    }
}
