//! The stamp of an entry: the earliest time that the present can be, given the log's time.
//!
//! The log's time never goes back. So clocks that are very far ahead of it only give the latest time,
//! until an operator accepts them. A log that is ahead of the clocks advances at half speed until they
//! reach it, so that lockouts still end (I42).

use std::time::Duration;

use super::interval::{HostTime, Interval, time_in_words, whole_ms};
use crate::limits;

/// The log's time, and the later one that the nodes' clocks show.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the nodes' clocks say {}, and the log's time is {}", time_in_words(*.clock_ms), time_in_words(*.log_ms))]
pub(crate) struct TimeJump {
    /// The log's time, in milliseconds since 1970; 0 when it has none.
    pub log_ms: u64,
    /// The nodes' wall-clock time, in milliseconds since 1970.
    pub clock_ms: u64,
}

/// A stamp for an entry. The times are in milliseconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Stamp {
    pub(crate) time_ms: u64,
    /// The latest time that the present can be. Set only if the time is in doubt.
    pub(crate) latest_ms: Option<u64>,
    /// The log's time before this stamp. Set only if the jump is large enough for a warning.
    pub(crate) from_ms: Option<u64>,
}

impl Stamp {
    /// Returns the two ends of the present, if the time is in doubt.
    pub(crate) fn doubt(self) -> Option<TimeJump> {
        Some(TimeJump {
            log_ms: self.time_ms,
            clock_ms: self.latest_ms?,
        })
    }
}

/// The time of one log, as this node has seen it advance.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct LogTime {
    /// The last stamp that was ahead of the half speed; 0 while the log has no time.
    stamp_ms: i64,
    /// The uptime at which that stamp was applied.
    uptime_ms: i64,
}

pub(super) fn unsigned(time_ms: i64) -> u64 {
    time_ms.max(0).unsigned_abs()
}

impl LogTime {
    /// Notes that the log has reached `time_ms`.
    pub(super) fn advance(&mut self, time_ms: u64, uptime_ms: i64) {
        let stamp_ms = i64::try_from(time_ms).unwrap_or(i64::MAX);
        if stamp_ms > self.least_ms(uptime_ms) {
            *self = Self {
                stamp_ms,
                uptime_ms,
            };
        }
    }

    /// Returns the last stamp plus the time since.
    pub(super) fn extrapolated_ms(self, uptime_ms: i64) -> i64 {
        self.stamp_ms.saturating_add(self.elapsed_ms(uptime_ms))
    }

    /// Returns the last stamp plus half of the time since.
    fn least_ms(self, uptime_ms: i64) -> i64 {
        self.stamp_ms.saturating_add(self.elapsed_ms(uptime_ms) / 2)
    }

    fn elapsed_ms(self, uptime_ms: i64) -> i64 {
        match self.stamp_ms {
            0 => 0,
            _ => (uptime_ms - self.uptime_ms).max(0),
        }
    }

    /// Returns the stamp of an entry that is proposed `now`.
    pub(super) fn stamp(self, present: Interval, now: HostTime) -> Stamp {
        let earliest_ms = match self.excessive_jump(present, now) {
            Some(_) => self.extrapolated_ms(now.uptime_ms),
            None => present.earliest_ms,
        };
        let present = Interval {
            earliest_ms,
            ..present
        };
        self.accepted_stamp(present, now)
    }

    /// Returns a stamp like [`Self::stamp`], however far ahead the clocks are.
    pub(super) fn accepted_stamp(self, present: Interval, now: HostTime) -> Stamp {
        let least_ms = match planted!(LogTimeStandsStill) {
            true => 0,
            false => self.least_ms(now.uptime_ms),
        };
        let times = Interval {
            earliest_ms: present.earliest_ms.max(least_ms),
            ..present
        };
        let log_ms = self.extrapolated_ms(now.uptime_ms);
        let is_told = log_ms > 0 && times.earliest_ms - log_ms > whole_ms(limits::TIME_STEP_TOLD);
        Stamp {
            time_ms: unsigned(times.earliest_ms),
            latest_ms: (!times.is_point()).then(|| unsigned(times.latest_ms)),
            from_ms: is_told.then(|| unsigned(log_ms)),
        }
    }

    /// Returns the jump to the present, if it needs an operator's consent.
    pub(super) fn excessive_jump(self, present: Interval, now: HostTime) -> Option<TimeJump> {
        let jump = TimeJump {
            log_ms: unsigned(self.extrapolated_ms(now.uptime_ms)),
            clock_ms: unsigned(present.earliest_ms),
        };
        let length = Duration::from_millis(jump.clock_ms.saturating_sub(jump.log_ms));
        let is_too_long = jump.log_ms > 0 && length > limits::TIME_STEP_MAX;
        let is_too_late = (jump.log_ms..jump.clock_ms).contains(&limits::LOG_TIME_MAX_MS);
        (is_too_long || is_too_late).then_some(jump)
    }

    /// Returns by how much the log is ahead of the present, if that is more than the clocks' usual
    /// differences explain.
    pub(super) fn lead(self, present: Interval, now: HostTime) -> Option<Duration> {
        let least_ms = self.least_ms(now.uptime_ms);
        let lead = Duration::from_millis(unsigned(least_ms.saturating_sub(present.latest_ms)));
        (lead > limits::LOG_TIME_LEAD_WARNING).then_some(lead)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: i64 = 86_400_000;
    const LOG_MS: i64 = 10 * DAY_MS;

    fn log_at(stamp_ms: i64) -> LogTime {
        let mut log = LogTime::default();
        log.advance(unsigned(stamp_ms), 0);
        log
    }

    fn after(uptime_ms: i64) -> HostTime {
        HostTime {
            uptime_ms,
            wall_ms: 0,
        }
    }

    #[test]
    fn a_large_jump_is_reported_and_an_excessive_one_only_gives_the_latest_time() {
        let in_days = |days: i64| unsigned(LOG_MS + days * DAY_MS);
        for (days, time_ms, latest_ms, from_ms) in [
            (1, in_days(1), None, None),
            (400, in_days(400), None, Some(in_days(0))),
            (401, in_days(0), Some(in_days(401)), None),
        ] {
            let present = Interval::point(LOG_MS + days * DAY_MS);
            let expected = Stamp {
                time_ms,
                latest_ms,
                from_ms,
            };
            assert_eq!(log_at(LOG_MS).stamp(present, after(0)), expected);
            let accepted = log_at(LOG_MS).accepted_stamp(present, after(0));
            assert_eq!(
                (accepted.time_ms, accepted.latest_ms),
                (in_days(days), None)
            );
        }
    }

    #[test]
    fn a_new_log_takes_any_time_before_the_year_2100() {
        let last_ms = limits::LOG_TIME_MAX_MS.cast_signed();
        let is_excessive = |log: LogTime, time_ms| {
            let jump = log.excessive_jump(Interval::point(time_ms), after(0));
            jump.is_some()
        };
        assert!(!is_excessive(LogTime::default(), last_ms));
        assert!(is_excessive(LogTime::default(), last_ms + 1));
        assert!(is_excessive(log_at(last_ms), last_ms + 1));
        assert!(!is_excessive(log_at(last_ms + 1), last_ms + 2));
    }

    #[test]
    fn a_long_idle_period_is_not_a_jump() {
        let now_ms = LOG_MS + 800 * DAY_MS;
        let stamp = log_at(LOG_MS).stamp(Interval::point(now_ms), after(800 * DAY_MS));
        assert_eq!((stamp.time_ms, stamp.latest_ms), (unsigned(now_ms), None));
    }

    #[test]
    fn only_the_part_of_an_interval_after_the_logs_time_is_in_doubt() {
        let stamp = |latest_ms| {
            let present = Interval {
                earliest_ms: LOG_MS - DAY_MS,
                latest_ms,
            };
            let stamp = log_at(LOG_MS).stamp(present, after(0));
            assert_eq!(stamp.time_ms, unsigned(LOG_MS));
            stamp.latest_ms
        };
        assert_eq!(stamp(LOG_MS + 2_000), None);
        assert_eq!(stamp(LOG_MS + 2_001), Some(unsigned(LOG_MS + 2_001)));
    }

    #[test]
    fn a_log_that_is_ahead_goes_on_at_half_speed_until_the_clocks_reach_it() {
        let mut log = log_at(LOG_MS + 10_000);
        for elapsed_ms in 0..30_000 {
            let stamp = log.stamp(Interval::point(LOG_MS + elapsed_ms), after(elapsed_ms));
            let expected_ms = LOG_MS + elapsed_ms.max(10_000 + elapsed_ms / 2);
            assert_eq!(stamp.time_ms, unsigned(expected_ms));
            log.advance(stamp.time_ms, elapsed_ms);
        }
    }
}
