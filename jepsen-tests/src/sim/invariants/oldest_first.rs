//! I47: retention by size deletes the oldest entries first, in whatever order they were written.

use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

use huntlog_machine::EntryRef;
use huntlog_raft::entry_data;
use huntlog_storage::{PartitionId, Storage};

/// The most by which the stamps of two leaders differ at one moment.
const SKEW_MS: u64 = 2_000;

#[derive(Clone, Copy)]
struct Entry {
    partition: PartitionId,
    index: u64,
    stamp_ms: u64,
    bytes: u64,
    /// The size of the log from the start of the entry's segment on.
    bytes_to_end: u64,
}

/// Watches the log of one process.
#[derive(Default)]
pub(in crate::sim) struct OldestFirst {
    max_bytes: u64,
    /// The number of segments, and each partition's first kept index, when `entries` was read.
    seen: (usize, BTreeMap<PartitionId, u64>),
    /// The committed entries that have a stamp.
    entries: Vec<Entry>,
    newest_deleted_ms: u64,
    /// The number of deletions from a log whose segments were not in the order of time.
    pub(in crate::sim) judged_out_of_order: u64,
    pub(in crate::sim) violations: Vec<String>,
}

impl OldestFirst {
    pub(in crate::sim) fn new(max_bytes: u64) -> Self {
        Self {
            max_bytes,
            ..Self::default()
        }
    }

    /// Judges the deletions since the last call. `segment_bytes` is the size of the largest segment.
    pub(in crate::sim) fn observe(&mut self, storage: &Storage, segment_bytes: u64) {
        if self.max_bytes == 0 || storage.partitions().len() < 2 {
            return;
        }
        let start_of = |id| {
            let log = storage.partition(id);
            (
                id,
                log.history()
                    .first()
                    .map_or(log.history_start(), |range| range.start),
            )
        };
        let (closed, open_bytes) = storage.partition(PartitionId(0)).segments();
        let now = (
            closed.len(),
            storage.partitions().into_iter().map(start_of).collect(),
        );
        if self.seen == now {
            return;
        }
        self.seen = now;
        let before = std::mem::replace(&mut self.entries, read_entries(storage));
        let is_deleted = |entry: &&Entry| Some(&entry.index) < self.seen.1.get(&entry.partition);
        let deleted_ms = before
            .iter()
            .filter(is_deleted)
            .map(|entry| entry.stamp_ms)
            .max();
        if let Some(deleted_ms) = deleted_ms.filter(|_| !is_ahead_of_clock(&before)) {
            self.judged_out_of_order += u64::from(is_out_of_order(&before));
            let log_bytes = open_bytes + closed.iter().map(|segment| segment.bytes).sum::<u64>();
            self.judge_deletion(deleted_ms, log_bytes + segment_bytes.max(open_bytes));
        }
    }

    /// An entry may go only if the log would reach its limit without any older entries.
    fn judge_deletion(&mut self, deleted_ms: u64, log_bytes: u64) {
        self.newest_deleted_ms = self.newest_deleted_ms.max(deleted_ms);
        let older = self
            .entries
            .iter()
            .filter(|entry| entry.stamp_ms + SKEW_MS < deleted_ms);
        let older_bytes: u64 = older.map(|entry| entry.bytes).sum();
        if older_bytes > 0 && log_bytes < self.max_bytes + older_bytes {
            self.violations.push(format!(
                "I47: an entry of the time {deleted_ms} is deleted in place of {older_bytes} bytes of older ones"
            ));
        }
    }

    /// Checks that the older entries have followed the deleted ones. That takes a healthy node a few
    /// rounds. Entries in the segments beyond the limit are next in any case.
    pub(in crate::sim) fn caught_up(&self) -> Result<(), String> {
        let deleted_ms = self.newest_deleted_ms;
        let newest_ms = self
            .entries
            .iter()
            .map(|entry| entry.stamp_ms)
            .fold(deleted_ms, u64::max);
        let tolerance_ms = SKEW_MS + (newest_ms - deleted_ms) / 10;
        let stays = |entry: &&Entry| {
            entry.bytes_to_end <= self.max_bytes && entry.stamp_ms + tolerance_ms < deleted_ms
        };
        self.entries.iter().find(stays).map_or(Ok(()), |entry| {
            Err(format!(
                "I47: entry {} of partition {} stays, and is {} ms older than a deleted one",
                entry.index,
                entry.partition,
                deleted_ms - entry.stamp_ms
            ))
        })
    }
}

/// Returns the committed entries in the order of their segments.
fn read_entries(storage: &Storage) -> Vec<Entry> {
    let mut segments: Vec<_> = storage.segments_newest_first().collect();
    segments.reverse();
    // The open segment counts as full, because this list is not renewed while it fills.
    let closed = &segments[..segments.len() - 1];
    let largest = segments
        .iter()
        .map(|segment| segment.bytes)
        .fold(0, u64::max);
    let mut bytes_to_end = largest + closed.iter().map(|segment| segment.bytes).sum::<u64>();
    let mut entries = Vec::new();
    for segment in &segments {
        for (partition, range) in &segment.entries {
            let log = storage.partition(*partition);
            let end = range.end.min(log.committed().map_or(0, |id| id.index + 1));
            let stored = log.read_history(range.start.max(log.history_start())..end, usize::MAX);
            entries.extend(stored.unwrap_or_default().iter().filter_map(|entry| {
                let data = entry_data(&entry.payload).ok()??;
                Some(Entry {
                    partition: *partition,
                    index: entry.id.index,
                    stamp_ms: EntryRef::decode(data).ok()?.stamp_ms(),
                    bytes: data.len() as u64,
                    bytes_to_end,
                })
            }));
        }
        bytes_to_end -= segment.bytes;
    }
    entries
}

fn is_out_of_order(entries: &[Entry]) -> bool {
    let mut newest_ms = 0;
    entries
        .chunk_by(|left, right| left.bytes_to_end == right.bytes_to_end)
        .any(|segment| {
            let has_older = segment
                .iter()
                .any(|entry| entry.stamp_ms + SKEW_MS < newest_ms);
            newest_ms = segment
                .iter()
                .map(|entry| entry.stamp_ms)
                .fold(newest_ms, u64::max);
            has_older
        })
}

/// The invariant excepts a log with stamps in the future.
fn is_ahead_of_clock(entries: &[Entry]) -> bool {
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    entries
        .iter()
        .any(|entry| u128::from(entry.stamp_ms) > now.as_millis())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keeping_an_entry_of(stamp_ms: u64) -> OldestFirst {
        let entry = Entry {
            partition: PartitionId(1),
            index: 7,
            stamp_ms,
            bytes: 400,
            bytes_to_end: 500,
        };
        OldestFirst {
            entries: vec![entry],
            ..OldestFirst::new(1_000)
        }
    }

    #[test]
    fn an_older_entry_must_neither_displace_a_younger_one_nor_outlast_it() {
        for (kept_ms, log_bytes, violations, has_caught_up) in [
            (10_000, 1_399, 1, false),
            (10_000, 1_400, 0, false),
            (49_000, 1_399, 0, true),
        ] {
            let mut checker = keeping_an_entry_of(kept_ms);
            checker.judge_deletion(50_000, log_bytes);
            assert_eq!(checker.violations.len(), violations);
            assert_eq!(checker.caught_up().is_ok(), has_caught_up);
        }
    }
}
