//! The decisions of retention: which entries may be deleted, and up to which snapshot.

use std::time::Duration;

use huntlog_storage::ClosedSegment;

use super::snapshots::SnapshotEvery;
use crate::limits;

/// Limits of the history; `None` means no limit. The oldest segment is deleted once either
/// limit is exceeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Retention {
    /// The age at which events may be deleted, measured in the log's time.
    pub max_age: Option<Duration>,
    /// The total size of all segments above which the oldest are deleted.
    pub max_bytes: Option<u64>,
}

impl Retention {
    pub fn is_for_ever(&self) -> bool {
        *self == Self::default()
    }

    /// Shortens the interval of snapshots to a tenth of the size limit, or to one segment. A snapshot
    /// that is taken in time costs less than one that has to be derived later.
    pub(in crate::partition) fn adjust(&self, every: SnapshotEvery) -> SnapshotEvery {
        let tenth = self.max_bytes.map_or(u64::MAX, |bytes| bytes / 10);
        let bytes = every.bytes.min(tenth.max(limits::RETENTION_BYTES_MIN / 2));
        SnapshotEvery { bytes, ..every }
    }

    /// Returns the limits beyond which deletion no longer waits for a snapshot to become old enough.
    pub(super) fn with_tolerance(&self, segments: &[ClosedSegment]) -> Self {
        let segment_bytes = segments
            .iter()
            .map(|segment| segment.bytes)
            .max()
            .unwrap_or(0);
        Self {
            max_age: self.max_age.map(|age| age.saturating_add(age / 10)),
            max_bytes: self
                .max_bytes
                .map(|bytes| bytes.saturating_add(bytes / 10 + 2 * segment_bytes)),
        }
    }

    /// Returns the last log index to be deleted, if any. `time_of` gives the log's time of
    /// an entry, if it is known.
    pub(super) fn last_to_go(
        &self,
        segments: &[ClosedSegment],
        open_bytes: u64,
        now_ms: u64,
        time_of: impl Fn(u64) -> Option<u64>,
    ) -> Option<u64> {
        let closed: u64 = segments.iter().map(|segment| segment.bytes).sum();
        let mut bytes = closed + open_bytes;
        let mut last_to_go = None;
        for segment in segments {
            let too_large = self.max_bytes.is_some_and(|max| bytes > max);
            let Some(last) = segment.last_index else {
                // The segment has no entries of this partition. It is deleted with those
                // around it.
                bytes -= segment.bytes;
                continue;
            };
            let too_old = || {
                let max_age_ms = u64::try_from(self.max_age?.as_millis()).ok()?;
                Some(time_of(last)?.saturating_add(max_age_ms) < now_ms)
            };
            let goes = if too_large { Some(true) } else { too_old() };
            match goes {
                Some(true) => last_to_go = Some(last),
                Some(false) => break,
                // Raft's internal entries have no time stamp, so a segment that ends with one
                // has no known age. It is deleted once a later segment is too old.
                None => {}
            }
            bytes -= segment.bytes;
        }
        last_to_go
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
        retention.last_to_go(&segments(), 50, 60_000, |index| Some(index * 1_000))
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
        let found = retention.last_to_go(&segments(), 0, 60_000, |_| None);
        assert_eq!(found, None);
        // A segment of unknown age is at least as old as any later segment.
        for (known, expected) in [(20, Some(20)), (50, Some(50))] {
            let found = retention.last_to_go(&segments(), 0, 60_000, |index| {
                (index == known).then_some(index * 1_000)
            });
            assert_eq!(found, expected);
        }
    }
}
