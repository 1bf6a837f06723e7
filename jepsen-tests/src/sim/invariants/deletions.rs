//! Watches what retention deletes from the log of one process. Entries are judged by the true time at
//! which they were appended, because their stamps can be wrong.

use std::collections::BTreeMap;

use huntlog_machine::EntryRef;
use huntlog_node::config::RetentionConfig;
use huntlog_raft::entry_data;
use huntlog_storage::{ClosedSegment, LogEntry, PartitionId, Storage};

use super::stamped_entry::Entry;
use super::true_stamps::TrueTimes;
use super::{old_enough, oldest_first};

#[derive(Default)]
pub(in crate::sim) struct Deletions {
    /// The limits; 0 for none.
    max_bytes: u64,
    max_age_ms: u64,
    times: TrueTimes,
    /// The closed segments, and each partition's first kept index, when `entries` was read.
    segments: Vec<ClosedSegment>,
    starts: BTreeMap<PartitionId, u64>,
    /// In the order of their segments.
    entries: Vec<Entry>,
    /// The entries that are deleted, but whose segments are still on the disk.
    deleted: Vec<Entry>,
    /// The size of the largest segment so far.
    segment_bytes: u64,
    /// The true time of the newest entry that was deleted for the size limit.
    newest_deleted_ms: u64,
    /// The number of deletions from a log whose segments were not in the order of time.
    pub(in crate::sim) judged_out_of_order: u64,
    /// The number of deletions for the size limit from a log with wrong stamps.
    pub(in crate::sim) judged_misdated: u64,
    pub(in crate::sim) judged_by_age: u64,
    pub(in crate::sim) violations: Vec<String>,
}

impl Deletions {
    pub(in crate::sim) fn new(limits: &RetentionConfig, times: TrueTimes) -> Self {
        Self {
            max_bytes: limits.max_bytes,
            max_age_ms: 1_000 * limits.max_age_seconds,
            times,
            ..Self::default()
        }
    }

    /// Judges the deletions since the last call. `segment_bytes` is the size of the largest segment.
    pub(in crate::sim) fn observe(&mut self, storage: &Storage, segment_bytes: u64, now_ms: u64) {
        if self.max_bytes == 0 && self.max_age_ms == 0 {
            return;
        }
        let start_of = |id| {
            let log = storage.partition(id);
            let first = log.history().first().map(|range| range.start);
            (id, first.unwrap_or(log.history_start()))
        };
        let starts = storage.partitions().into_iter().map(start_of).collect();
        let (closed, open_bytes) = storage.partition(PartitionId(0)).segments();
        if self.starts == starts && self.segments.len() == closed.len() {
            return;
        }
        // The deletion may already have freed segments.
        let first = closed.first().map_or(u64::MAX, |segment| segment.number);
        let freed = self
            .segments
            .iter()
            .filter(|segment| segment.number < first);
        let closed_bytes: u64 = freed.chain(&closed).map(|segment| segment.bytes).sum();

        (self.starts, self.segments) = (starts, closed);
        self.segment_bytes = segment_bytes.max(open_bytes);
        self.judge(closed_bytes + open_bytes, now_ms);
        let before = std::mem::replace(&mut self.entries, read_entries(storage, &self.times));
        let is_deleted = |entry: &Entry| Some(&entry.index) < self.starts.get(&entry.partition);
        self.deleted.extend(before.into_iter().filter(is_deleted));
        self.deleted.retain(|entry| entry.segment >= first);
    }

    /// Requires that one of the limits explains each deleted entry.
    fn judge(&mut self, log_bytes: u64, now_ms: u64) {
        let is_deleted = |entry: &&Entry| Some(&entry.index) < self.starts.get(&entry.partition);
        let is_old = |entry: &&Entry| old_enough::is_old_enough(entry, self.max_age_ms, now_ms);
        let (old, young): (Vec<&Entry>, Vec<&Entry>) =
            self.entries.iter().filter(is_deleted).partition(is_old);
        self.judged_by_age += u64::from(!old.is_empty());
        let Some(newest) = young.into_iter().max_by_key(|entry| entry.true_ms) else {
            return;
        };
        if self.max_bytes == 0 {
            return self.violations.push(old_enough::too_early(newest, now_ms));
        }
        self.judged_out_of_order += u64::from(oldest_first::is_out_of_order(&self.entries));
        if oldest_first::has_wrong_stamps(&self.entries) {
            self.judged_misdated += 1;
        } else {
            self.newest_deleted_ms = self.newest_deleted_ms.max(newest.true_ms);
        }
        // A segment is deleted whole, although the limit falls inside it.
        let least_bytes = self.max_bytes.saturating_sub(self.segment_bytes);
        let on_disk = [&self.deleted[..], &self.entries].concat();
        let judged = oldest_first::is_displaced(newest, &on_disk, log_bytes, least_bytes);
        self.violations.extend(judged.err());
    }

    /// Checks that the older segments have followed the deleted entries. That takes a healthy node a
    /// few rounds.
    pub(in crate::sim) fn caught_up(&self) -> Result<(), String> {
        let limits = (self.max_bytes, self.segment_bytes);
        oldest_first::caught_up(&self.entries, self.newest_deleted_ms, limits)
    }

    /// Checks that the log has at most twice its limit, plus the usual tolerance and the segments
    /// at both ends of the excess.
    pub(in crate::sim) fn is_bounded(&self) -> Result<(), String> {
        let bytes: u64 = self.segments.iter().map(|segment| segment.bytes).sum();
        if bytes <= 2 * self.max_bytes + self.max_bytes / 10 + 4 * self.segment_bytes {
            return Ok(());
        }
        Err(format!(
            "I47: the log stays at {bytes} bytes, with a limit of {}",
            self.max_bytes
        ))
    }

    /// Checks that the closed segments have expired, in a log that has been idle since `idle_from_ms`.
    pub(in crate::sim) fn expired(&self, idle_from_ms: u64) -> Result<(), String> {
        old_enough::expired(&self.entries, idle_from_ms)
    }
}

/// Returns the stamp of `entry` and its latest time, unless it is one of Raft's own.
pub(in crate::sim) fn times_of(entry: &LogEntry) -> Option<(u64, u64)> {
    let data = entry_data(&entry.payload).ok()??;
    let decoded = EntryRef::decode(data).ok()?;
    let stamp_ms = decoded.stamp_ms();
    Some((stamp_ms, decoded.latest_ms().unwrap_or(stamp_ms)))
}

fn read_entries(storage: &Storage, times: &TrueTimes) -> Vec<Entry> {
    let mut segments: Vec<_> = storage.segments_newest_first().collect();
    segments.reverse();
    // The open segment counts as full, because this list is not renewed while it fills.
    let (open, closed) = segments.split_last().expect("one segment is open");
    let sizes = segments.iter().map(|segment| segment.bytes);
    let largest = sizes.fold(0, u64::max);
    let mut bytes_to_end = largest + closed.iter().map(|segment| segment.bytes).sum::<u64>();
    let (mut entries, times) = (Vec::new(), times.lock());
    for segment in &segments {
        for (partition, range) in &segment.entries {
            let log = storage.partition(*partition);
            let end = range.end.min(log.committed().map_or(0, |id| id.index + 1));
            let stored = log.read_history(range.start.max(log.history_start())..end, usize::MAX);
            entries.extend(stored.unwrap_or_default().iter().filter_map(|entry| {
                let index = entry.id.index;
                let (stamp_ms, latest_ms) = times_of(entry)?;
                // No leader has appended the entries that a restore adds.
                let true_ms = times.get(&(*partition, index, stamp_ms));
                Some(Entry {
                    partition: *partition,
                    index,
                    stamp_ms,
                    latest_ms,
                    true_ms: true_ms.copied().unwrap_or(stamp_ms),
                    bytes: entry.payload.len() as u64,
                    segment: segment.number,
                    bytes_to_end,
                    is_in_open_segment: segment.number == open.number,
                })
            }));
        }
        bytes_to_end -= segment.bytes;
    }
    entries
}
