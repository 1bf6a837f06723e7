//! I49: while a quorum's clocks are right, every new stamp is near the true time. If an entry says that
//! the time was in doubt, the true time lies between its stamp and its latest time.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use huntlog_storage::PartitionId;
use parking_lot::Mutex;

/// The largest error of a clock that counts as right. The nodes' alert has the same threshold.
pub(super) const RIGHT_CLOCK_MS: u64 = 500;
/// The skew that I49 states, plus the error of a right clock, plus half of the longest round trip.
pub(super) const STAMP_SKEW_MS: u64 = 2_000 + RIGHT_CLOCK_MS + 500;
/// The time for which a reading of a clock can outlast its correction.
const READING_LASTS: Duration = Duration::from_secs(11);
/// An upper bound on what drift adds to the error of a clock's step.
const DRIFT_MAX_MS: u64 = 60_000;

/// An entry that its leader has just appended.
#[derive(Debug, Clone)]
pub(in crate::sim) struct NewEntry {
    pub(in crate::sim) partition: PartitionId,
    pub(in crate::sim) index: u64,
    pub(in crate::sim) stamp_ms: u64,
    /// The latest time that the entry names; its stamp, unless the time was in doubt.
    pub(in crate::sim) latest_ms: u64,
    /// The true times at which it can have been stamped.
    pub(in crate::sim) stamped_ms: RangeInclusive<u64>,
    /// The feature level that its first command raises the log to.
    pub(in crate::sim) raises_to: Option<u32>,
}

/// The true time of each entry, by its partition, log index and stamp. A restore or a compaction
/// changes none of those.
pub(in crate::sim) type TrueTimes = Arc<Mutex<BTreeMap<(PartitionId, u64, u64), u64>>>;

#[derive(Default)]
pub(in crate::sim) struct TrueStamps {
    pub(in crate::sim) times: TrueTimes,
    /// The nodes whose clocks were wrong within [`READING_LASTS`], with the last such moment.
    wrong_at: BTreeMap<u64, Duration>,
    /// Set from the moment when too many clocks are wrong, until all are right. Nobody can tell which
    /// of two clocks was corrected first.
    is_in_doubt: bool,
    /// The furthest ahead that a node may have believed its clock since all were last right.
    believed_ahead_ms: u64,
    /// The stamp of each partition that is furthest ahead, less half of its true time.
    leads_ms: BTreeMap<PartitionId, u64>,
}

impl TrueStamps {
    /// Records the nodes that may believe a `wrong` clock at `now`, each with its error. A quorum is right
    /// while at most `tolerated` are wrong.
    pub(in crate::sim) fn see_clocks(
        &mut self,
        wrong: impl Iterator<Item = (u64, i64)>,
        tolerated: usize,
        now: Duration,
    ) {
        for (node, error_ms) in wrong {
            self.wrong_at.insert(node, now);
            self.believed_ahead_ms = self.believed_ahead_ms.max(error_ms.max(0).unsigned_abs());
        }
        self.wrong_at.retain(|_, at| now < *at + READING_LASTS);
        if self.wrong_at.is_empty() {
            self.believed_ahead_ms = 0;
        }
        self.is_in_doubt =
            self.wrong_at.len() > tolerated || (self.is_in_doubt && !self.wrong_at.is_empty());
    }

    /// Judges the stamp of a leader whose process began at `started`. Returns whether I49 applied to it.
    pub(in crate::sim) fn see(
        &mut self,
        entry: &NewEntry,
        started: Duration,
    ) -> Result<bool, String> {
        let (stamp_ms, partition) = (entry.stamp_ms, entry.partition);
        let (earliest_ms, latest_ms) = entry.stamped_ms.clone().into_inner();
        let true_ms = stamp_ms.clamp(earliest_ms, latest_ms);
        let key = (partition, entry.index, stamp_ms);
        // A leader can lose its entry in a power cut, and get it back from its successor.
        if self.times.lock().contains_key(&key) {
            return Ok(false);
        }
        self.times.lock().insert(key, true_ms);

        let lead_ms = self.leads_ms.entry(partition).or_default();
        let is_misled = self.is_in_doubt && self.wrong_at.values().any(|at| *at >= started);
        if is_misled && stamp_ms <= true_ms + self.believed_ahead_ms + DRIFT_MAX_MS {
            *lead_ms = stamp_ms.saturating_sub(true_ms / 2).max(*lead_ms);
            return Ok(false);
        }
        // A log that is ahead goes on at half speed (I42).
        let highest_ms = latest_ms.max(*lead_ms + latest_ms / 2);
        if stamp_ms <= highest_ms + STAMP_SKEW_MS && entry.latest_ms + STAMP_SKEW_MS >= earliest_ms
        {
            return Ok(true);
        }
        Err(format!(
            "entry {} of partition {partition} is stamped {} ms {} the true time",
            entry.index,
            stamp_ms.abs_diff(true_ms),
            if stamp_ms < true_ms {
                "before"
            } else {
                "after"
            },
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START_MS: u64 = 1_000_000_000;

    /// Shows the checker an entry with this error, `seconds` after the start of all three nodes.
    fn see(
        checker: &mut TrueStamps,
        seconds: u64,
        wrong_nodes: u64,
        error_ms: i64,
    ) -> Result<bool, String> {
        let wrong = (1..=wrong_nodes).map(|node| (node, 60_000));
        checker.see_clocks(wrong, 1, Duration::from_secs(seconds));
        let true_ms = START_MS + 1_000 * seconds;
        let entry = NewEntry {
            partition: PartitionId(0),
            index: seconds,
            stamp_ms: true_ms.saturating_add_signed(error_ms),
            latest_ms: true_ms.saturating_add_signed(error_ms),
            stamped_ms: true_ms..=true_ms,
            raises_to: None,
        };
        checker.see(&entry, Duration::ZERO)
    }

    #[test]
    fn one_wrong_clock_excuses_no_stamp() {
        let mut checker = TrueStamps::default();
        assert_eq!(see(&mut checker, 1, 1, -3_000), Ok(true));
        assert!(see(&mut checker, 2, 1, -3_001).is_err());
        assert!(see(&mut checker, 3, 1, 3_001).is_err());
    }

    #[test]
    fn wrong_clocks_excuse_only_the_time_that_their_nodes_may_believe() {
        let mut checker = TrueStamps::default();
        assert_eq!(see(&mut checker, 1, 2, 60_000), Ok(false));
        assert!(see(&mut checker, 2, 2, 3_600_000).is_err());
    }

    #[test]
    fn a_log_may_stay_ahead_only_by_what_is_left_of_a_jump() {
        let mut checker = TrueStamps::default();
        assert_eq!(see(&mut checker, 0, 2, 60_000), Ok(false));
        assert_eq!(see(&mut checker, 40, 0, 40_000), Ok(true));
        assert!(see(&mut checker, 42, 0, 60_000).is_err());
        assert!(see(&mut checker, 120, 0, 4_000).is_err());
    }
}
