//! This node's wall clock, without its unconfirmed steps (I52).
//!
//! The wall clock and the boot-time clock advance together, also through a suspension, unless
//! somebody sets the wall clock. Such a step may be a mistake, and a stamp cannot be undone. So the
//! node goes on by the boot-time clock until the step has lasted, or something else confirms it.

use serde::{Deserialize, Serialize};

use super::voter_clocks::{CLOCK_SKEW_MAX_MS, wall_clock_ms, whole_ms};
use crate::limits::{BOOT_CLOCK_DELAY, CLOCK_STEP_DELAY};
use crate::platform::Platform;

/// A reading of the host's boot-time clock and of its wall clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct HostTime {
    pub(super) uptime_ms: i64,
    pub(super) wall_ms: i64,
}

impl HostTime {
    pub(super) fn now(platform: &dyn Platform) -> Self {
        // In this order, a pause between the two readings cannot pass for a step that has lasted.
        Self {
            uptime_ms: whole_ms(platform.uptime()),
            wall_ms: wall_clock_ms(),
        }
    }

    /// Returns the time of the machine's boot, by this reading. Only a step changes it.
    fn boot_ms(self) -> i64 {
        self.wall_ms.saturating_sub(self.uptime_ms)
    }

    fn agrees_with(self, other: Self) -> bool {
        self.boot_ms().abs_diff(other.boot_ms()) <= CLOCK_SKEW_MAX_MS
    }
}

/// A confirmed reading, which the data directory keeps for the node's next start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClockRecord {
    pub(super) boot_id: Option<String>,
    #[serde(flatten)]
    pub(super) time: HostTime,
}

impl ClockRecord {
    /// Whether this record is worth writing over `stored`.
    pub(crate) fn outdates(&self, stored: &Self) -> bool {
        let age_ms = self.time.uptime_ms - stored.time.uptime_ms;
        age_ms >= whole_ms(CLOCK_STEP_DELAY / 3) || !self.time.agrees_with(stored.time)
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) enum OwnClock {
    /// The last reading at which the wall clock was believed.
    Confirmed(HostTime),
    /// The machine has booted since the node last ran, at `last_run_ms`. No clock but the wall clock
    /// has measured that outage.
    Booted { last_run_ms: i64 },
}

impl OwnClock {
    pub(super) fn new(record: Option<ClockRecord>, boot_id: Option<&str>, now: HostTime) -> Self {
        match record {
            None => Self::Confirmed(now),
            Some(record) if boot_id.is_some() && record.boot_id.as_deref() == boot_id => {
                // Nobody has watched the clock meanwhile, so a step counts as new.
                let wall_ms = record.time.boot_ms().saturating_add(now.uptime_ms);
                Self::Confirmed(HostTime { wall_ms, ..now })
            }
            Some(record) => Self::Booted {
                last_run_ms: record.time.wall_ms,
            },
        }
    }

    /// Returns the time in milliseconds since 1970, or `None` if the clock is not credible yet.
    pub(super) fn read(&mut self, now: HostTime) -> Option<i64> {
        let delay_ms = whole_ms(CLOCK_STEP_DELAY);
        let is_confirmed = match *self {
            Self::Confirmed(last) => {
                now.agrees_with(last) || now.uptime_ms.saturating_sub(last.uptime_ms) >= delay_ms
            }
            // A long outage looks like a wrong clock, so NTP first gets its chance to correct that.
            Self::Booted { last_run_ms } => {
                (0..delay_ms).contains(&now.boot_ms().saturating_sub(last_run_ms))
                    || now.uptime_ms >= whole_ms(BOOT_CLOCK_DELAY)
            }
        };
        if is_confirmed || planted!(ClockStepTrusted) {
            *self = Self::Confirmed(now);
        }
        Some(self.confirmed()?.boot_ms().saturating_add(now.uptime_ms))
    }

    pub(super) fn confirmed(self) -> Option<HostTime> {
        match self {
            Self::Confirmed(time) => Some(time),
            Self::Booted { .. } => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BOOT_MS: i64 = 1_800_000_000_000;
    const DAY_MS: i64 = 86_400_000;

    /// Returns the reading of a wall clock with this error, `seconds` after the boot.
    fn at(seconds: i64, error_ms: i64) -> HostTime {
        HostTime {
            uptime_ms: 1_000 * seconds,
            wall_ms: BOOT_MS + 1_000 * seconds + error_ms,
        }
    }

    fn error_ms(clock: &mut OwnClock, seconds: i64, wall_error_ms: i64) -> Option<i64> {
        Some(clock.read(at(seconds, wall_error_ms))? - at(seconds, 0).wall_ms)
    }

    fn record(boot_id: &str, time: HostTime) -> ClockRecord {
        let boot_id = Some(boot_id.to_owned());
        ClockRecord { boot_id, time }
    }

    #[test]
    fn a_step_counts_once_it_has_lasted() {
        for step_ms in [1_001, -1_001, DAY_MS, -DAY_MS] {
            let mut clock = OwnClock::new(None, None, at(10, 0));
            assert_eq!(error_ms(&mut clock, 189, step_ms), Some(0));
            assert_eq!(error_ms(&mut clock, 190, 0), Some(0));
            assert_eq!(error_ms(&mut clock, 369, step_ms), Some(0));
            assert_eq!(error_ms(&mut clock, 370, step_ms), Some(step_ms));
        }
    }

    #[test]
    fn a_small_correction_and_a_suspension_count_at_once() {
        let mut clock = OwnClock::new(None, None, at(10, 0));
        assert_eq!(error_ms(&mut clock, 11, 1_000), Some(1_000));
        assert_eq!(error_ms(&mut clock, 111, 1_000), Some(1_000));
    }

    #[test]
    fn a_restart_confirms_no_step_however_long_the_node_was_down() {
        let stored = serde_json::to_vec(&record("a", at(1_000, 0))).unwrap();
        let stored = serde_json::from_slice(&stored).unwrap();
        let mut clock = OwnClock::new(Some(stored), Some("a"), at(9_000, DAY_MS));
        assert_eq!(error_ms(&mut clock, 9_179, DAY_MS), Some(0));
        assert_eq!(error_ms(&mut clock, 9_180, DAY_MS), Some(DAY_MS));
    }

    #[test]
    fn after_a_boot_only_a_short_outage_is_believed_at_once() {
        for (outage_ms, at_once) in [
            (-1, None),
            (0, Some(0)),
            (179_999, Some(0)),
            (180_000, None),
        ] {
            let last_run = HostTime {
                uptime_ms: DAY_MS,
                wall_ms: BOOT_MS - outage_ms,
            };
            let mut clock = OwnClock::new(Some(record("a", last_run)), Some("b"), at(20, 0));
            assert_eq!(error_ms(&mut clock, 59, 0), at_once);
            assert_eq!(error_ms(&mut clock, 60, 0), Some(0));
        }
    }

    #[test]
    fn a_clock_that_is_corrected_after_a_boot_counts_at_once() {
        let mut clock = OwnClock::new(Some(record("a", at(-30, 0))), Some("b"), at(20, DAY_MS));
        assert_eq!(error_ms(&mut clock, 20, DAY_MS), None);
        assert_eq!(error_ms(&mut clock, 23, 0), Some(0));
    }

    #[test]
    fn a_record_is_renewed_every_minute_and_after_a_step() {
        let outdates = |time| record("a", time).outdates(&record("a", at(100, 0)));
        assert!(!outdates(at(159, 1_000)));
        assert!(outdates(at(160, 0)) && outdates(at(101, -1_001)));
    }
}
