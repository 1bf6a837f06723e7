//! The present by this machine's clocks alone (I52).
//!
//! A step of the wall clock may be a mistake or a correction. So the node remembers the offsets that the
//! clock has had in the last three minutes. The offset that it believes moves only as far as all of them
//! have moved, which gives each step a wait of its own. The present lies between the believed offset and
//! the highest one.
//!
//! A step back opens no interval. The log has already reached the believed time, and cannot go back.

use serde::{Deserialize, Serialize};

use super::interval::{HostTime, Interval, SKEW_MAX_MS, agree, whole_ms};
use crate::limits::{BOOT_CLOCK_DELAY, CLOCK_STEP_DELAY, TIME_STEP_MAX};

const STEP_DELAY_MS: i64 = whole_ms(CLOCK_STEP_DELAY);

/// A believed reading, which the data directory keeps for the node's next start.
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
        age_ms >= STEP_DELAY_MS / 3 || !self.time.continues(stored.time)
    }
}

/// An offset that the wall clock does not show, and that may be the true one.
#[derive(Debug, Clone, Copy)]
struct Alternative {
    offset_ms: i64,
    until_uptime_ms: i64,
}

/// The time between the node's last run and a boot, which no clock but the wall clock has measured.
#[derive(Debug, Clone, Copy)]
struct Outage {
    last_run_ms: i64,
    /// The offset if no time at all had passed since then.
    lowest_offset_ms: i64,
}

impl Outage {
    fn is_short_by(self, offset_ms: i64) -> bool {
        (self.lowest_offset_ms..self.last_run_ms.saturating_add(STEP_DELAY_MS)).contains(&offset_ms)
    }
}

#[derive(Debug, Clone)]
pub(super) struct OwnClock {
    believed_ms: i64,
    /// The offset of the last reading.
    shown_ms: i64,
    /// The alternatives, oldest first.
    alternatives: Vec<Alternative>,
    /// Set from a boot until the node first believes its wall clock.
    outage: Option<Outage>,
}

impl OwnClock {
    /// Creates the clock of a node that starts `now`, with the `record` of its last run.
    pub(super) fn new(record: Option<ClockRecord>, boot_id: Option<&str>, now: HostTime) -> Self {
        let mut clock = match record {
            None => Self::believing(now.offset_ms()),
            // Nobody has watched the clock meanwhile, so a step counts as new.
            Some(record) if boot_id.is_some() && record.boot_id.as_deref() == boot_id => {
                Self::believing(record.time.offset_ms())
            }
            Some(record) => Self::after_boot(record.time.wall_ms, now),
        };
        clock.observe(now);
        clock
    }

    pub(super) fn believing(offset_ms: i64) -> Self {
        Self {
            believed_ms: offset_ms,
            shown_ms: offset_ms,
            alternatives: Vec::new(),
            outage: None,
        }
    }

    /// A long outage looks like a wrong clock, so NTP first gets its chance to correct that.
    fn after_boot(last_run_ms: i64, now: HostTime) -> Self {
        let lowest_offset_ms = last_run_ms.saturating_sub(now.uptime_ms);
        let mut offsets_ms = vec![lowest_offset_ms];
        if now.wall_ms < last_run_ms {
            // A clock that has been reset says nothing about the length of the outage.
            offsets_ms.push(lowest_offset_ms.saturating_add(whole_ms(TIME_STEP_MAX)));
        }
        let alternatives = offsets_ms.into_iter().map(|offset_ms| Alternative {
            offset_ms,
            until_uptime_ms: whole_ms(BOOT_CLOCK_DELAY),
        });
        Self {
            believed_ms: lowest_offset_ms,
            shown_ms: now.offset_ms(),
            alternatives: alternatives.collect(),
            outage: Some(Outage {
                last_run_ms,
                lowest_offset_ms,
            }),
        }
    }

    pub(super) fn observe(&mut self, now: HostTime) {
        let offset_ms = now.offset_ms();
        if !agree(offset_ms, self.shown_ms) {
            self.note_step(now);
        }
        self.shown_ms = offset_ms;
        self.alternatives
            .retain(|it| now.uptime_ms < it.until_uptime_ms);

        let was_short_outage = self.outage.is_some_and(|it| it.is_short_by(offset_ms));
        if self.alternatives.is_empty() || was_short_outage || planted!(ClockStepTrusted) {
            *self = Self::believing(offset_ms);
            return;
        }
        let lowest_ms = self.alternative_offsets().fold(offset_ms, i64::min);
        let highest_ms = self.alternative_offsets().fold(offset_ms, i64::max);
        self.believed_ms = self.believed_ms.clamp(lowest_ms, highest_ms);
    }

    fn note_step(&mut self, now: HostTime) {
        let offset_ms = now.offset_ms();
        let until_uptime_ms = match self.alternatives.first() {
            Some(first) if planted!(StepInheritsWait) => first.until_uptime_ms,
            // After a boot a step is expected, and the clock before it was not believed either.
            _ if self.outage.is_some() => now.uptime_ms + whole_ms(BOOT_CLOCK_DELAY),
            _ => now.uptime_ms + STEP_DELAY_MS,
        };
        self.alternatives.push(Alternative {
            offset_ms: self.shown_ms,
            until_uptime_ms,
        });
        // A clock that returns to an earlier offset shows that its steps forward since were mistakes.
        let returned = self
            .alternative_offsets()
            .position(|earlier_ms| agree(earlier_ms, offset_ms));
        if let Some(position) = returned {
            let highest_ms = offset_ms.max(self.believed_ms) + SKEW_MAX_MS;
            let since = self.alternatives.split_off(position).into_iter().skip(1);
            let remaining = since.filter(|it| it.offset_ms <= highest_ms);
            self.alternatives.extend(remaining);
        }
    }

    fn alternative_offsets(&self) -> impl Iterator<Item = i64> {
        self.alternatives.iter().map(|it| it.offset_ms)
    }

    /// Returns the offsets that can be true `now`.
    pub(super) fn offsets(&self, now: HostTime) -> Interval {
        let offset_ms = now.offset_ms();
        // The wall clock may have been adjusted a little since the last reading.
        let earliest_ms = match agree(offset_ms, self.believed_ms) {
            true => offset_ms,
            false => self.believed_ms,
        };
        // It may also have been stepped back, so that the last reading is not yet an alternative.
        let shown_ms = offset_ms.max(self.shown_ms);
        let highest_ms = self.alternative_offsets().fold(shown_ms, i64::max);
        let latest_ms = match planted!(StepIgnored) {
            true => earliest_ms,
            false => highest_ms.max(earliest_ms),
        };
        Interval {
            earliest_ms,
            latest_ms,
        }
    }

    /// Returns the believed time as a reading, unless it is only the lower bound after a boot.
    pub(super) fn believed(&self, now: HostTime) -> Option<HostTime> {
        let wall_ms = self.offsets(now).shifted(now.uptime_ms).earliest_ms;
        self.outage.is_none().then_some(HostTime { wall_ms, ..now })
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

    /// Shows the clock a reading, and returns the errors of the earliest and the latest time.
    fn read(clock: &mut OwnClock, seconds: i64, error_ms: i64) -> [i64; 2] {
        let now = at(seconds, error_ms);
        clock.observe(now);
        let errors = clock.offsets(now).shifted(-BOOT_MS);
        [errors.earliest_ms, errors.latest_ms]
    }

    fn record(boot_id: &str, time: HostTime) -> Option<ClockRecord> {
        let boot_id = Some(boot_id.to_owned());
        Some(ClockRecord { boot_id, time })
    }

    fn running() -> OwnClock {
        OwnClock::believing(BOOT_MS)
    }

    #[test]
    fn a_step_counts_once_it_has_lasted() {
        for step_ms in [1_001, -1_001, DAY_MS, -DAY_MS] {
            let mut clock = running();
            let in_doubt = [0, step_ms.max(0)];
            assert_eq!(read(&mut clock, 10, step_ms), in_doubt);
            assert_eq!(read(&mut clock, 189, step_ms), in_doubt);
            assert_eq!(read(&mut clock, 190, 0), [0, 0]);
            assert_eq!(read(&mut clock, 191, step_ms), in_doubt);
            assert_eq!(read(&mut clock, 370, step_ms), in_doubt);
            assert_eq!(read(&mut clock, 371, step_ms), [step_ms; 2]);
        }
    }

    #[test]
    fn a_step_counts_for_the_latest_time_before_it_is_observed() {
        let offsets = running().offsets(at(10, DAY_MS));
        assert_eq!(offsets.earliest_ms, BOOT_MS);
        assert_eq!(offsets.latest_ms, BOOT_MS + DAY_MS);
    }

    #[test]
    fn a_second_step_does_not_inherit_the_wait_of_the_first() {
        let mut clock = running();
        assert_eq!(read(&mut clock, 0, 3_000), [0, 3_000]);
        assert_eq!(read(&mut clock, 176, DAY_MS), [0, DAY_MS]);
        assert_eq!(read(&mut clock, 183, DAY_MS), [3_000, DAY_MS]);
        assert_eq!(read(&mut clock, 184, 3_000), [3_000, 3_000]);
    }

    #[test]
    fn a_return_to_a_brief_wrong_time_waits_again() {
        let mut clock = running();
        read(&mut clock, 0, DAY_MS);
        read(&mut clock, 2, 3_000);
        read(&mut clock, 175, DAY_MS);
        assert_eq!(read(&mut clock, 354, DAY_MS), [3_000, DAY_MS]);
        assert_eq!(read(&mut clock, 355, DAY_MS), [DAY_MS; 2]);
    }

    #[test]
    fn a_wrong_step_back_does_not_hide_a_step_forward() {
        let mut clock = running();
        read(&mut clock, 0, DAY_MS);
        let before_it_is_observed = clock.offsets(at(5, -DAY_MS));
        assert_eq!(before_it_is_observed.latest_ms, BOOT_MS + DAY_MS);
        assert_eq!(read(&mut clock, 5, -DAY_MS), [0, DAY_MS]);
    }

    #[test]
    fn a_clock_that_is_stepped_every_minute_is_followed_three_minutes_later() {
        let mut clock = running();
        for minute in 1..100 {
            let [earliest_ms, _] = read(&mut clock, 60 * minute, 5_000 * minute);
            assert_eq!(earliest_ms, 5_000 * (minute - 3).max(0));
        }
        assert_eq!(clock.alternatives.len(), 3);
    }

    #[test]
    fn a_small_correction_and_a_suspension_count_at_once() {
        let mut clock = running();
        assert_eq!(read(&mut clock, 11, 1_000), [1_000; 2]);
        assert_eq!(read(&mut clock, 9_000, 1_000), [1_000; 2]);
    }

    #[test]
    fn a_restart_confirms_no_step_however_long_the_node_was_down() {
        let stored = serde_json::to_vec(&record("a", at(1_000, 0))).unwrap();
        let stored = serde_json::from_slice(&stored).unwrap();
        let mut clock = OwnClock::new(stored, Some("a"), at(9_000, DAY_MS));
        assert_eq!(read(&mut clock, 9_179, DAY_MS), [0, DAY_MS]);
        assert_eq!(read(&mut clock, 9_180, DAY_MS), [DAY_MS; 2]);
    }

    /// Returns the clock of a node that starts 20 s after a boot, which followed an outage.
    fn booted(outage_ms: i64, error_ms: i64) -> OwnClock {
        let last_run = HostTime {
            uptime_ms: DAY_MS,
            wall_ms: BOOT_MS - outage_ms,
        };
        OwnClock::new(record("a", last_run), Some("b"), at(20, error_ms))
    }

    #[test]
    fn after_a_boot_only_a_short_outage_is_believed_at_once() {
        for (outage_ms, earliest_ms) in [(0, 0), (179_999, 0), (180_000, -200_000)] {
            let mut clock = booted(outage_ms, 0);
            assert_eq!(read(&mut clock, 59, 0), [earliest_ms, 0]);
            assert_eq!(clock.believed(at(59, 0)).is_some(), earliest_ms == 0);
            assert_eq!(read(&mut clock, 60, 0), [0, 0]);
        }
    }

    #[test]
    fn a_clock_that_a_boot_has_reset_leaves_the_latest_time_open() {
        let mut clock = booted(600_000, -9_000 * DAY_MS);
        let [earliest_ms, latest_ms] = read(&mut clock, 21, -9_000 * DAY_MS);
        assert_eq!(earliest_ms, -620_000);
        assert!(latest_ms > 399 * DAY_MS);
        read(&mut clock, 30, 0);
        assert_eq!(read(&mut clock, 60, 0), [-620_000, 0]);
        assert_eq!(read(&mut clock, 90, 0), [0, 0]);
    }

    #[test]
    fn a_clock_that_is_corrected_after_a_short_outage_counts_at_once() {
        let mut clock = booted(30_000, DAY_MS);
        assert_eq!(read(&mut clock, 21, DAY_MS), [-50_000, DAY_MS]);
        assert_eq!(read(&mut clock, 23, 0), [0, 0]);
    }

    #[test]
    fn a_record_is_renewed_every_minute_and_after_a_step() {
        let stored = record("a", at(100, 0)).unwrap();
        let outdates = |time| record("a", time).unwrap().outdates(&stored);
        assert!(!outdates(at(159, 1_000)));
        assert!(outdates(at(160, 0)) && outdates(at(101, -1_001)));
    }
}
