//! Readings of clocks, and intervals of time.
//!
//! Nobody can set a machine's boot-time clock, and it goes on through a suspension. So what any other
//! clock says is kept as its *offset*: its time less the machine's uptime. An offset stays the same as
//! time passes, and changes when that clock steps.

use std::time::{Duration, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use crate::limits;

/// The largest difference between two clocks that agree.
pub(super) const SKEW_MAX_MS: i64 = whole_ms(limits::CLOCK_SKEW_MAX);

/// Converts to milliseconds, rounded down.
#[expect(clippy::cast_possible_truncation, reason = "292 million years")]
pub(super) const fn whole_ms(time: Duration) -> i64 {
    time.as_millis() as i64
}

pub(super) fn agree(one_ms: i64, other_ms: i64) -> bool {
    one_ms.abs_diff(other_ms) <= SKEW_MAX_MS.unsigned_abs()
}

/// Formats a time of the log as in RFC 3339.
pub(crate) fn time_in_words(time_ms: u64) -> String {
    let time = UNIX_EPOCH.checked_add(Duration::from_millis(time_ms));
    time.map_or_else(
        || format!("{time_ms} ms after 1970"),
        |time| prost_types::Timestamp::from(time).to_string(),
    )
}

/// A reading of the host's boot-time clock and of its wall clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HostTime {
    pub(super) uptime_ms: i64,
    pub(super) wall_ms: i64,
}

impl HostTime {
    pub(super) fn offset_ms(self) -> i64 {
        self.wall_ms.saturating_sub(self.uptime_ms)
    }

    /// Whether the wall clock has not stepped between the two readings.
    pub(super) fn continues(self, earlier: Self) -> bool {
        agree(self.offset_ms(), earlier.offset_ms())
    }
}

/// Two times since 1970, or two offsets, between which the true one lies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Interval {
    pub(super) earliest_ms: i64,
    pub(super) latest_ms: i64,
}

impl Interval {
    pub(super) fn point(time_ms: i64) -> Self {
        Self {
            earliest_ms: time_ms,
            latest_ms: time_ms,
        }
    }

    pub(super) fn width_ms(self) -> i64 {
        self.latest_ms.saturating_sub(self.earliest_ms)
    }

    /// Whether the ends are no further apart than two clocks that agree with the true time.
    pub(super) fn is_point(self) -> bool {
        self.width_ms() <= 2 * SKEW_MAX_MS
    }

    pub(super) fn shifted(self, by_ms: i64) -> Self {
        Self {
            earliest_ms: self.earliest_ms.saturating_add(by_ms),
            latest_ms: self.latest_ms.saturating_add(by_ms),
        }
    }
}
