//! The watermark of retention by size: one time for all partitions, before which entries expire (I47).
//!
//! The order of the segments is not always the order of time. For example, a restore writes one
//! partition after another, so the first segment can have the newest events. The segments are
//! therefore ranked by their oldest entries. The youngest that fit into the limit are kept, and the
//! oldest entry among them is the watermark.
//!
//! Storage can only remove the first segment. So a young entry there keeps later, expired segments on
//! the disk, until a whole limit of younger entries has been written.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use huntlog_raft::blocking::spawn_blocking;
use huntlog_storage::{PartitionId, ReadError, SegmentContents, Storage};
use parking_lot::Mutex;

use super::policy::{Expired, tolerated_bytes};
use super::stamps::Stamps;
use crate::limits;
use crate::partition::{Budgets, LogClock, wall_clock_ms};
use crate::telemetry::{Job, Metrics};

/// The number of parts in which a large limit is ranked. Each costs a read for every partition.
const RANKED_SEGMENTS: u64 = 100;

/// The result of the last round. Nothing has expired in a partition that is missing.
pub(in crate::partition) type ExpiredEntries = Arc<Mutex<BTreeMap<PartitionId, Expired>>>;

/// Tells the partitions periodically which of their entries have expired.
pub(crate) async fn advance_watermark(
    storage: Storage,
    max_bytes: u64,
    clock: Arc<LogClock>,
    budgets: Budgets,
    metrics: Arc<Metrics>,
) {
    let mut search = Search::new(storage, max_bytes);
    let mut rounds = budgets.rounds(limits::RETENTION_CHECK_INTERVAL);
    let mut attempts = metrics.attempts(Job::Retention);
    loop {
        rounds.tick().await;
        let partitions = search.storage.partitions().into_iter();
        let lead = partitions.filter_map(|id| clock.lead(id)).max();
        let now_ms = u64::try_from(wall_clock_ms() - clock.skew().ahead_ms).unwrap_or(0);
        let round = spawn_blocking(move || (search.run(now_ms, lead), search));
        let Ok((found, returned)) = round.await else {
            return;
        };
        search = returned;
        match found {
            Ok(Found {
                expired,
                excess_bytes,
            }) => {
                attempts.note_success();
                *budgets.expired.lock() = expired;
                let before = metrics.retention.excess_bytes.set(excess_bytes);
                if before == 0 && excess_bytes > 0 {
                    tracing::warn!(
                        excess_bytes,
                        "the log exceeds retention.max_bytes, because a restore or a catch-up has stored new events before old ones; keep room for it to grow by that limit once more"
                    );
                }
            }
            // A partition has deleted entries meanwhile.
            Err(ReadError::NotKept { .. }) => {}
            Err(error) => {
                tracing::warn!(%error, "the log cannot be read; retention by size deletes nothing for now");
                attempts.back_off().await;
            }
        }
    }
}

#[derive(Default)]
pub(super) struct Found {
    pub(super) expired: BTreeMap<PartitionId, Expired>,
    /// The size by which the log will still exceed the limit after the deletion; 0 within the tolerance.
    pub(super) excess_bytes: u64,
}

pub(super) struct Search {
    storage: Storage,
    max_bytes: u64,
    stamps: BTreeMap<PartitionId, Stamps>,
    /// It does not go back when old entries arrive, so those expire at once.
    watermark_ms: u64,
    /// A tenth of the time that the kept segments span.
    tolerance_ms: u64,
}

impl Search {
    pub(super) fn new(storage: Storage, max_bytes: u64) -> Self {
        Self {
            storage,
            max_bytes,
            stamps: BTreeMap::new(),
            watermark_ms: 0,
            tolerance_ms: 0,
        }
    }

    /// Finds the expired entries. `lead` is the most by which a log is ahead of the clocks. Blocks.
    pub(super) fn run(&mut self, now_ms: u64, lead: Option<Duration>) -> Result<Found, ReadError> {
        self.stamps.values_mut().for_each(Stamps::forget_deleted);
        let partitions = self.storage.partitions();
        let (closed, open_bytes) = self.storage.partition(PartitionId(0)).segments();
        let sizes = closed
            .iter()
            .map(|segment| segment.bytes)
            .chain([open_bytes]);
        let (log_bytes, largest) = (sizes.clone().sum::<u64>(), sizes.fold(1, u64::max));

        // After a correction of the clocks, a watermark in the future would expire new entries.
        if self.watermark_ms > now_ms {
            self.watermark_ms = 0;
        }
        let mut beyond_limit = Vec::new();
        if log_bytes > self.max_bytes {
            beyond_limit = self.advance(largest, now_ms)?;
            // One partition is always in order. Stamps far in the future make new entries look old.
            let is_ahead = lead > Some(Duration::from_millis(self.tolerance_ms));
            if partitions.len() == 1 || is_ahead || planted!(SegmentOrderTakenForAge) {
                let expired = partitions.into_iter().map(|id| (id, Expired::BySegments));
                return Ok(Found {
                    expired: expired.collect(),
                    excess_bytes: 0,
                });
            }
        }

        let mut found = Found::default();
        let mut removable = beyond_limit.len();
        for id in partitions {
            let end_in =
                |segment: &SegmentContents| segment.entries.get(&id).map_or(0, |range| range.end);
            let segments_end = beyond_limit.iter().map(end_in).fold(0, u64::max);
            let (end, is_overdue) = self.expired_in(id, segments_end)?;
            found.expired.insert(id, Expired::Below { end, is_overdue });
            removable = beyond_limit[..removable]
                .iter()
                .take_while(|segment| end_in(segment) <= end)
                .count();
        }
        let removed = beyond_limit[..removable]
            .iter()
            .map(|segment| segment.bytes);
        let remaining_bytes = log_bytes.saturating_sub(removed.sum());
        if remaining_bytes > tolerated_bytes(self.max_bytes, largest) {
            found.excess_bytes = remaining_bytes - self.max_bytes;
        }
        Ok(found)
    }

    /// Returns the fields of [`Expired::Below`]. The partition's entries below `segments_end` precede
    /// all kept segments.
    fn expired_in(&mut self, id: PartitionId, segments_end: u64) -> Result<(u64, bool), ReadError> {
        let (watermark_ms, tolerance_ms) = (self.watermark_ms, self.tolerance_ms);
        let stamps = self.stamps_of(id);
        let committed = stamps.committed();
        let older_end = stamps.end_before(watermark_ms)?;
        let younger = stamps.first_in(older_end..committed.end)?;
        let younger_start = younger.map_or(committed.end, |(index, _)| index);
        // The entries between those two are Raft's own, and expire with their segment.
        let end = segments_end.min(younger_start).max(older_end);
        let oldest = stamps.first_in(committed)?;
        let is_overdue = oldest.is_some_and(|(_, stamp_ms)| stamp_ms + tolerance_ms < watermark_ms);
        Ok((end, is_overdue))
    }

    /// Moves the watermark to the youngest segments that fit into the limit, and returns the segments
    /// before the first of those.
    fn advance(
        &mut self,
        segment_bytes: u64,
        now_ms: u64,
    ) -> Result<Vec<SegmentContents>, ReadError> {
        let mut segments =
            self.merged_segments(self.max_bytes / segment_bytes / RANKED_SEGMENTS + 1);
        // A segment without stamps is as old as the next one.
        let (mut ranked, mut oldest_ms) = (Vec::new(), None);
        for (position, segment) in segments.iter().enumerate().rev() {
            oldest_ms = self.oldest_stamp(segment)?.or(oldest_ms);
            ranked.extend(oldest_ms.map(|stamp_ms| (stamp_ms, position)));
        }
        ranked.sort_unstable();

        let (mut oldest_kept_ms, mut first_kept, mut kept_bytes) = (0, ranked.len(), 0);
        for (stamp_ms, position) in ranked.iter().rev() {
            oldest_kept_ms = *stamp_ms;
            first_kept = first_kept.min(*position);
            kept_bytes += segments[*position].bytes;
            if kept_bytes + segment_bytes > self.max_bytes {
                break;
            }
        }
        if oldest_kept_ms <= now_ms {
            self.watermark_ms = self.watermark_ms.max(oldest_kept_ms);
        }
        let newest_ms = ranked.last().map_or(0, |(stamp_ms, _)| *stamp_ms);
        self.tolerance_ms = newest_ms.saturating_sub(self.watermark_ms.max(oldest_kept_ms)) / 10;
        segments.truncate(first_kept);
        Ok(segments)
    }

    /// Returns the segments, oldest first, with each `count` of them merged into one.
    fn merged_segments(&self, count: u64) -> Vec<SegmentContents> {
        let mut merged: Vec<SegmentContents> = Vec::new();
        for segment in self.storage.segments_newest_first() {
            match merged.last_mut() {
                Some(later) if later.number / count == segment.number / count => {
                    later.bytes += segment.bytes;
                    for (id, range) in segment.entries {
                        later.entries.entry(id).or_insert(range.clone()).start = range.start;
                    }
                }
                _ => merged.push(segment),
            }
        }
        merged.reverse();
        merged
    }

    /// Returns the oldest stamp in `segment`. An entry that is already deleted counts as the oldest of
    /// all, so that its bytes do not displace kept entries.
    fn oldest_stamp(&mut self, segment: &SegmentContents) -> Result<Option<u64>, ReadError> {
        let mut firsts = Vec::new();
        for (id, range) in &segment.entries {
            let stamps = self.stamps_of(*id);
            firsts.extend(stamps.first_in(range.clone())?);
            // This comes second, because the partition can delete entries at any time.
            if range.start < stamps.committed().start {
                return Ok(Some(0));
            }
        }
        Ok(firsts.into_iter().map(|(_, stamp_ms)| stamp_ms).min())
    }

    fn stamps_of(&mut self, id: PartitionId) -> &mut Stamps {
        let open = || Stamps::new(&self.storage, id);
        self.stamps.entry(id).or_insert_with(open)
    }
}
