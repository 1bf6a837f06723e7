//! Look-ups of the stamps in one partition's log. Raft's own entries have no stamp.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};

use huntlog_machine::{EntryRef, RecordHeader};
use huntlog_raft::entry_data;
use huntlog_storage::{PartitionId, PartitionLog, ReadError, SnapshotStore, Storage};

/// Returns the time with which the entry at `index` was stamped. Blocks.
pub(super) fn read_stamp(log: &PartitionLog, index: u64) -> Result<Option<u64>, ReadError> {
    match log.read_history(index..index + 1, usize::MAX) {
        Ok(entries) => Ok(entries.first().and_then(|entry| {
            let data = entry_data(&entry.payload).ok()??;
            Some(EntryRef::decode(data).ok()?.stamp_ms())
        })),
        // Damage must not stop retention, and the entry's record has the time too.
        Err(error @ (ReadError::Damaged { .. } | ReadError::Io { .. })) => {
            let record = log.record(index)?.ok_or(error)?;
            Ok(RecordHeader::decode(&record)
                .ok()
                .map(|header| header.time_ms))
        }
        Err(error) => Err(error),
    }
}

/// Returns the latest time of the last stamped one of `entries`, if its time was in doubt. An entry
/// that cannot be read counts as certain, since damage must not stop retention. Blocks.
pub(super) fn read_latest_time(log: &PartitionLog, entries: RangeInclusive<u64>) -> Option<u64> {
    if planted!(DoubtExpiresEarly) {
        return None;
    }
    let end = (*entries.end()).min(log.last()?.index);
    for index in (*entries.start()..=end).rev() {
        let read = log.read_history(index..index + 1, usize::MAX).ok()?;
        if let Some(data) = entry_data(&read.first()?.payload).ok()? {
            return EntryRef::decode(data).ok()?.latest_ms();
        }
    }
    None
}

/// A log with a cache of its stamps, because each round of retention asks for the same entries.
pub(super) struct Stamps {
    log: PartitionLog,
    snapshots: SnapshotStore,
    /// The stamps by log index. Only committed entries are cached, since others can be replaced.
    cache: BTreeMap<u64, Option<u64>>,
}

impl Stamps {
    pub(super) fn new(storage: &Storage, id: PartitionId) -> Self {
        Self {
            log: storage.partition(id),
            snapshots: storage.snapshots(),
            cache: BTreeMap::new(),
        }
    }

    /// Returns the log indexes from the first kept entry to the last committed one.
    pub(super) fn committed(&self) -> Range<u64> {
        let start = self.log.history().first().map(|range| range.start);
        // A rebuilt index lacks the committed id, and a dormant replica never learns it again.
        let snapshot = self.snapshots.newest(self.log.id()).map(|info| info.log_id);
        let known = self.log.committed().into_iter().chain(snapshot);
        let end = known.map(|id| id.index + 1).fold(0, u64::max);
        start.unwrap_or(self.log.history_start())..end
    }

    pub(super) fn forget_deleted(&mut self) {
        self.cache = self.cache.split_off(&self.committed().start);
    }

    /// Returns the log index and the stamp of the first stamped entry in `range`.
    pub(super) fn first_in(&mut self, range: Range<u64>) -> Result<Option<(u64, u64)>, ReadError> {
        let committed = self.committed();
        let history = self.log.history().into_iter();
        for index in history.flat_map(|kept| kept.start.max(range.start)..kept.end.min(range.end)) {
            let stamp = match self.cache.get(&index) {
                Some(stamp) => *stamp,
                None => read_stamp(&self.log, index)?,
            };
            if committed.contains(&index) {
                self.cache.insert(index, stamp);
            }
            if let Some(stamp_ms) = stamp {
                return Ok(Some((index, stamp_ms)));
            }
        }
        Ok(None)
    }

    /// Returns the log index after the last committed entry that was stamped before `time_ms`.
    pub(super) fn end_before(&mut self, time_ms: u64) -> Result<u64, ReadError> {
        let committed = self.committed();
        // This binary search decides one bit at a time, so a growing log does not move its probes.
        let mut end = 0;
        for bit in (0..u64::BITS - committed.end.leading_zeros()).rev() {
            let probe = end + ((1 << bit) - 1);
            let is_older = |(_, stamp_ms)| stamp_ms < time_ms;
            if probe < committed.start || self.first_in(probe..committed.end)?.is_some_and(is_older)
            {
                end = probe + 1;
            }
        }
        Ok(end)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;
    use huntlog_machine::EntryBuilder;
    use huntlog_storage::{ClosedSegment, LogEntry, LogId, NodeId, Options, SimFiles, SimIndex};

    use super::super::policy::Retention;
    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    /// Returns whether a segment expires by `now_ms`, if it was stamped at 0 and ends with a blank entry.
    fn expires(latest_ms: Option<u64>, now_ms: u64) -> bool {
        let options = Options {
            reserve_bytes: 0,
            ..Options::default()
        };
        let opened = Storage::open_simulated(&SimFiles::new(1), &SimIndex::new(), options);
        let (storage, _) = opened.expect("opened");
        let log = storage.partition(PartitionId(0));
        let stamped = EntryBuilder::with_latest_time(0, latest_ms, None).finish();
        for (index, payload) in [(0, stamped), (1, Bytes::new())] {
            let id = LogId {
                term: 1,
                node_id: NodeId(1),
                index,
            };
            log.append(vec![LogEntry { id, payload }], Box::new(drop));
            log.save_committed(Some(id));
            while storage.step() {}
        }

        let segment = ClosedSegment {
            number: 0,
            bytes: 100,
            last_index: Some(1),
        };
        let retention = Retention {
            max_age: Some(Duration::from_hours(2)),
            max_bytes: None,
        };
        let latest_of = |index| read_latest_time(&log, 0..=index);
        let due = retention.due_by_age(&[segment], now_ms, |_| Some(0), latest_of);
        due.last.is_some()
    }

    #[test]
    fn an_entry_in_doubt_ages_from_its_latest_time() {
        crate::server::tests::plant_named_bug();
        let latest_ms = Some(24 * HOUR_MS);
        assert!(!expires(latest_ms, 26 * HOUR_MS), "I50: it expires early");
        assert!(expires(latest_ms, 26 * HOUR_MS + 1));
        assert!(expires(None, 2 * HOUR_MS + 1));
    }
}
