//! The decisions of retention: which entries may be deleted, and up to which snapshot.

use std::time::Duration;

use huntlog_storage::ClosedSegment;

use super::snapshots::SnapshotEvery;
use crate::limits;

/// Limits of the history; `None` means no limit. The oldest entries are deleted once either
/// limit is exceeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Retention {
    /// The age at which events may be deleted.
    pub max_age: Option<Duration>,
    /// The total size of all segments above which the oldest are deleted.
    pub max_bytes: Option<u64>,
}

impl Retention {
    pub(crate) fn is_for_ever(&self) -> bool {
        *self == Self::default()
    }

    /// Shortens the interval of snapshots to a tenth of the size limit, or to one segment. A snapshot
    /// that is taken in time costs less than one that has to be derived later.
    pub(in crate::partition) fn adjust(&self, every: SnapshotEvery) -> SnapshotEvery {
        let tenth = self.max_bytes.map_or(u64::MAX, |bytes| bytes / 10);
        let bytes = every.bytes.min(tenth.max(limits::RETENTION_BYTES_MIN / 2));
        SnapshotEvery { bytes, ..every }
    }

    /// Returns the entries that are too old. `time_of` gives the log's time of an entry, if it is known.
    /// `latest_of` gives the latest time at which it can have been written, if that was in doubt.
    pub(super) fn due_by_age(
        &self,
        segments: &[ClosedSegment],
        now_ms: u64,
        time_of: impl Fn(u64) -> Option<u64>,
        latest_of: impl Fn(u64) -> Option<u64>,
    ) -> Due {
        // A segment of unknown or doubtful age is deleted once a later segment is too old.
        let last_older_than = |age: Duration| {
            let is_old = |time_ms: u64| Duration::from_millis(now_ms.saturating_sub(time_ms)) > age;
            let ends = segments.iter().filter_map(|segment| segment.last_index);
            let timed = ends.filter_map(|index| Some((index, time_of(index)?)));
            let old = timed.take_while(|(_, time_ms)| is_old(*time_ms));
            let old = Vec::from_iter(old.map(|(index, _)| index));
            old.into_iter()
                .rfind(|index| latest_of(*index).is_none_or(is_old))
        };
        self.max_age.map_or_else(Due::default, |age| Due {
            last: last_older_than(age),
            is_overdue: last_older_than(age.saturating_add(age / 10)).is_some(),
        })
    }

    /// Returns the entries whose segments exceed the size limit, and whose stamps do not protect them (I47).
    /// `protected_from` is the log index of the first that is protected; `None` if that is not known yet.
    pub(super) fn due_by_size(
        &self,
        segments: &[ClosedSegment],
        open_bytes: u64,
        protected_from: Option<u64>,
    ) -> Due {
        let Some((max_bytes, protected_from)) = self.max_bytes.zip(protected_from) else {
            return Due::default();
        };
        let last_beyond = |limit: u64| {
            let mut bytes = open_bytes;
            segments.iter().rev().find_map(|segment| {
                bytes += segment.bytes;
                segment.last_index.filter(|_| bytes > limit)
            })
        };
        let largest = segments
            .iter()
            .map(|segment| segment.bytes)
            .fold(0, u64::max);
        let beyond_limit = last_beyond(max_bytes);
        let tolerated_bytes = tolerated_bytes(max_bytes, largest);
        let beyond_tolerance = last_beyond(tolerated_bytes);
        let before_protected = protected_from.checked_sub(1);
        let last = match planted!(WatermarkOverrulesSegments) && protected_from < u64::MAX {
            true => before_protected,
            false => beyond_limit.min(before_protected),
        };
        // A young entry can keep the log above its limit. Then only the segments before it count.
        let freed = segments
            .iter()
            .take_while(|segment| segment.last_index <= last);
        let freed_bytes: u64 = freed.map(|segment| segment.bytes).sum();
        let is_overdue = beyond_tolerance.is_some()
            && (beyond_tolerance <= last || freed_bytes > tolerated_bytes - max_bytes);
        Due { last, is_overdue }
    }
}

/// Returns the size that the log may reach while deletion waits for a snapshot to become old enough.
pub(super) fn tolerated_bytes(max_bytes: u64, segment_bytes: u64) -> u64 {
    max_bytes.saturating_add(max_bytes / 10 + 2 * segment_bytes)
}

/// The entries of one partition that are to be deleted.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Due {
    /// The log index of the last of them.
    pub(super) last: Option<u64>,
    /// Whether a limit is exceeded by more than its tolerance.
    pub(super) is_overdue: bool,
}

impl Due {
    pub(super) fn union(&self, other: &Self) -> Self {
        Self {
            last: self.last.max(other.last),
            is_overdue: self.is_overdue || other.is_overdue,
        }
    }
}

/// Choice of the snapshot that the remaining history is based on.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Base {
    /// The snapshot at this index. There is a newer one, so the entries that this one
    /// covers can be deleted.
    At(u64),
    /// The newest snapshot could be the base, but no newer one can be taken, because no entries
    /// were applied after it.
    Alone,
    /// No usable snapshot yet; a later round may find one.
    Later,
    /// No usable snapshot, but there are new entries, so a snapshot can be taken.
    Missing,
}

/// Chooses the base, given that all entries through `last` may be deleted. `indexes` are the
/// snapshots' log indexes, in ascending order. `history_start` is the first index of the
/// history, and `applied` is the last applied index.
pub(super) fn next_base(
    indexes: &[u64],
    last: u64,
    history_start: u64,
    applied: Option<u64>,
) -> Base {
    let Some((newest, older)) = indexes.split_last() else {
        // A node that has just started may not know yet what is committed.
        return applied.map_or(Base::Later, |_| Base::Missing);
    };
    let mut usable = older.iter().filter(|index| **index >= history_start);
    if let Some(base) = usable.clone().rfind(|index| **index <= last) {
        return Base::At(*base);
    }
    if applied == Some(*newest) && (history_start..=last).contains(newest) {
        return Base::Alone;
    }
    if usable.next().is_some() || *newest > last || applied <= Some(*newest) {
        return Base::Later;
    }
    Base::Missing
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns segments of 100 bytes each, which end with the log indexes 10, 20 and so on.
    /// The third has nothing of the partition.
    fn segments() -> Vec<ClosedSegment> {
        [Some(10), Some(20), None, Some(40), Some(50)]
            .into_iter()
            .zip(1..)
            .map(|(last_index, number)| ClosedSegment {
                number,
                bytes: 100,
                last_index,
            })
            .collect()
    }

    fn last_to_go(max_age_seconds: Option<u64>, max_bytes: Option<u64>) -> Option<u64> {
        let retention = Retention {
            max_age: max_age_seconds.map(Duration::from_secs),
            max_bytes,
        };
        let by_age =
            retention.due_by_age(&segments(), 60_000, |index| Some(index * 1_000), |_| None);
        let by_size = retention.due_by_size(&segments(), 50, Some(u64::MAX));
        by_age.union(&by_size).last
    }

    #[test]
    fn an_entry_goes_only_if_both_its_segment_and_its_stamp_are_old() {
        let due = |max_bytes, end| {
            let retention = Retention {
                max_age: None,
                max_bytes: Some(max_bytes),
            };
            let due = retention.due_by_size(&segments(), 50, Some(end));
            (due.last, due.is_overdue)
        };
        // In order, the size decides when a snapshot is derived.
        assert_eq!(due(350, 21), (Some(20), false));
        assert_eq!(due(150, 41), (Some(40), true));
        // The last segments have old stamps.
        assert_eq!(due(350, 51), (Some(20), false));
        // Young stamps keep some of the segments beyond the limit.
        assert_eq!(due(10, 15), (Some(14), false));
        assert_eq!(due(10, 25), (Some(24), true));
    }

    #[test]
    fn without_limits_no_segment_is_deleted() {
        assert!(Retention::default().is_for_ever());
        assert_eq!(last_to_go(None, None), None);
    }

    #[test]
    fn the_oldest_segments_are_deleted_while_over_the_size_limit() {
        assert_eq!(last_to_go(None, Some(550)), None);
        assert_eq!(last_to_go(None, Some(549)), Some(10));
        assert_eq!(last_to_go(None, Some(350)), Some(20));
        // The segment without entries is deleted with those before it, so its bytes no
        // longer count.
        assert_eq!(last_to_go(None, Some(249)), Some(40));
        // The open segment is never deleted.
        assert_eq!(last_to_go(None, Some(0)), Some(50));
    }

    #[test]
    fn a_segment_is_deleted_once_its_last_entry_is_too_old() {
        assert_eq!(last_to_go(Some(50), None), None);
        assert_eq!(last_to_go(Some(49), None), Some(10));
        assert_eq!(last_to_go(Some(15), None), Some(40));
    }

    #[test]
    fn a_segment_whose_time_was_in_doubt_waits_for_its_latest_time_or_a_later_segment() {
        let last_to_go = |in_doubt: &[u64], latest_ms| {
            let retention = Retention {
                max_age: Some(Duration::from_secs(15)),
                max_bytes: None,
            };
            let time_of = |index| Some(index * 1_000);
            let latest_of = |index| in_doubt.contains(&index).then_some(latest_ms);
            let due = retention.due_by_age(&segments(), 60_000, time_of, latest_of);
            due.last
        };
        assert_eq!(last_to_go(&[20, 40], 45_000), Some(10));
        assert_eq!(last_to_go(&[20, 40], 44_999), Some(40));
        assert_eq!(last_to_go(&[20], u64::MAX), Some(40));
    }

    #[test]
    fn either_the_age_or_the_size_limit_triggers_deletion() {
        assert_eq!(last_to_go(Some(49), Some(350)), Some(20));
        assert_eq!(last_to_go(Some(15), Some(549)), Some(40));
    }

    #[test]
    fn the_base_snapshot_is_never_the_only_snapshot() {
        let applied = Some(200);
        assert_eq!(next_base(&[], 100, 0, applied), Base::Missing);
        // Nothing is applied, so there is nothing to take a snapshot of.
        assert_eq!(next_base(&[], 100, 0, None), Base::Later);
        assert_eq!(next_base(&[40, 90, 130], 100, 0, applied), Base::At(90));
        assert_eq!(next_base(&[40, 90], 100, 0, applied), Base::At(40));
        assert_eq!(next_base(&[130], 100, 0, applied), Base::Later);
        assert_eq!(next_base(&[120, 130], 100, 0, applied), Base::Later);
        // A snapshot can be the base only if a newer snapshot exists.
        assert_eq!(next_base(&[90], 100, 0, applied), Base::Missing);
        // Nothing was applied after the snapshot, so another one would be the same.
        assert_eq!(next_base(&[90], 100, 0, Some(90)), Base::Alone);
        assert_eq!(next_base(&[90, 90], 100, 0, Some(90)), Base::At(90));
        assert_eq!(next_base(&[90, 90], 100, 91, Some(90)), Base::Later);
        // The snapshot at 40 is already the base, so it is not chosen again.
        assert_eq!(next_base(&[40], 100, 41, applied), Base::Missing);
        assert_eq!(next_base(&[40, 90], 100, 41, applied), Base::Missing);
        assert_eq!(next_base(&[40, 90, 95], 100, 41, applied), Base::At(90));
        assert_eq!(next_base(&[40, 130], 100, 41, applied), Base::Later);
    }

    #[test]
    fn a_segment_of_unknown_age_is_kept_unless_a_later_one_expired() {
        let retention = Retention {
            max_age: Some(Duration::from_secs(1)),
            max_bytes: None,
        };
        let found = retention
            .due_by_age(&segments(), 60_000, |_| None, |_| None)
            .last;
        assert_eq!(found, None);
        // A segment of unknown age is at least as old as any later segment.
        for (known, expected) in [(20, Some(20)), (50, Some(50))] {
            let time_of = |index| (index == known).then_some(index * 1_000);
            let found = retention.due_by_age(&segments(), 60_000, time_of, |_| None);
            assert_eq!(found.last, expected);
        }
    }
}
