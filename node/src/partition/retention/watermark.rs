//! The watermark of retention by size: one time for all partitions, which protects all later entries (I47).
//!
//! The order of the segments is not always the order of time. For example, a restore writes one
//! partition after another, so the first segment can have the newest events. The segments are
//! therefore ranked by their oldest entries. The youngest that fit into the limit are kept, and the
//! oldest entry among them is the watermark.
//!
//! Stamps can be wrong, so the watermark only protects entries. It never deletes one whose segment is
//! within the limit.
//!
//! Storage can only remove the first segment. So a young entry there keeps later, expired segments on
//! the disk, until a whole limit of younger entries has been written.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use huntlog_raft::blocking::spawn_blocking;
use huntlog_storage::{ClosedSegment, PartitionId, ReadError, SegmentContents, Storage};
use parking_lot::Mutex;

use super::policy::tolerated_bytes;
use super::stamps::Stamps;
use crate::limits;
use crate::partition::{Budgets, LogClock};
use crate::telemetry::{Job, Metrics};

/// The number of parts in which a large limit is ranked. Each costs a read for every partition.
const RANKED_SEGMENTS: u64 = 100;

/// The result of the last round: the log index below which each partition's entries are older than the
/// watermark. Nothing has expired in a partition that is missing.
pub(in crate::partition) type ExpiredEntries = Arc<Mutex<BTreeMap<PartitionId, u64>>>;

/// Returns the log index below which the entries of `id` have expired, given the result of the last round.
pub(super) fn expired_end(
    storage: &Storage,
    expired: &BTreeMap<PartitionId, u64>,
    id: PartitionId,
) -> Option<u64> {
    // One partition is always in order. No round may record that, since another can arrive at any time.
    if storage.partitions() == [id] || planted!(SegmentOrderTakenForAge) {
        return Some(u64::MAX);
    }
    expired.get(&id).copied()
}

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
        let clocks_ms = clock.present().map(|present| present.latest_ms());
        let mut ahead = search.storage.partitions();
        ahead.retain(|id| clock.lead(*id).is_some());
        let round = spawn_blocking(move || (search.run(clocks_ms, &ahead, Instant::now()), search));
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
                        "the log exceeds retention.max_bytes, because a restore, a catch-up or a wrong clock has put new stamps before old ones; keep room for it to grow by that limit once more"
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
    pub(super) expired: BTreeMap<PartitionId, u64>,
    /// The size by which the log will still exceed the limit after the deletion; 0 within the tolerance.
    pub(super) excess_bytes: u64,
}

pub(super) struct Search {
    storage: Storage,
    max_bytes: u64,
    stamps: BTreeMap<PartitionId, Stamps>,
    /// The partitions with stamps in the future: since when that is so, and the number of the segment
    /// that was open then.
    ahead_since: BTreeMap<PartitionId, (Instant, u64)>,
}

impl Search {
    pub(super) fn new(storage: Storage, max_bytes: u64) -> Self {
        Self {
            storage,
            max_bytes,
            stamps: BTreeMap::new(),
            ahead_since: BTreeMap::new(),
        }
    }

    /// Finds the expired entries. `clocks_ms` is the time of the voters' clocks, if it is known, and
    /// the logs of `ahead` end in the future. Blocks.
    pub(super) fn run(
        &mut self,
        clocks_ms: Option<u64>,
        ahead: &[PartitionId],
        now: Instant,
    ) -> Result<Found, ReadError> {
        self.stamps.values_mut().for_each(Stamps::forget_deleted);
        let partitions = self.storage.partitions();
        let mut found = Found::default();
        if partitions.len() == 1 {
            return Ok(found);
        }

        let (closed, open_bytes) = self.storage.partition(PartitionId(0)).segments();
        let sizes = closed
            .iter()
            .map(|segment| segment.bytes)
            .chain([open_bytes]);
        let (log_bytes, largest) = (sizes.clone().sum::<u64>(), sizes.fold(1, u64::max));
        let mut segments = Vec::new();
        if log_bytes > self.max_bytes {
            segments = self.merged_segments(self.max_bytes / largest / RANKED_SEGMENTS + 1);
        }
        let watermark_ms = self.watermark_ms(&segments, largest)?;

        let mut removable = segments.as_slice();
        for id in partitions {
            let stamps = self.stamps_of(id);
            let committed_end = stamps.committed().end;
            let older_end = stamps.end_before(watermark_ms)?;
            let protected = stamps.first_in(older_end..committed_end)?;
            let is_future = protected
                .zip(clocks_ms)
                .is_some_and(|((_, stamp_ms), now_ms)| stamp_ms > now_ms);
            let stays_ahead = self.stays_ahead(id, is_future || ahead.contains(&id), &closed, now);
            let end = protected
                .filter(|_| !(is_future && stays_ahead))
                .map_or(committed_end, |(index, _)| index);
            found.expired.insert(id, end);

            let has_expired = |segment: &&SegmentContents| {
                segment
                    .entries
                    .get(&id)
                    .is_none_or(|range| range.end <= end)
            };
            removable = &removable[..removable.iter().take_while(has_expired).count()];
        }
        let removed = removable.iter().map(|segment| segment.bytes);
        let remaining_bytes = log_bytes.saturating_sub(removed.sum());
        if remaining_bytes > tolerated_bytes(self.max_bytes, largest) {
            found.excess_bytes = remaining_bytes - self.max_bytes;
        }
        Ok(found)
    }

    /// Returns whether a partition's stamps have been in the future for so long that they protect nothing.
    ///
    /// Such a stamp would keep all later segments on the disk until the clocks reach it. But the clocks
    /// can be the wrong ones, so they must say so for an hour, or while a whole limit is written.
    fn stays_ahead(
        &mut self,
        id: PartitionId,
        is_ahead: bool,
        closed: &[ClosedSegment],
        now: Instant,
    ) -> bool {
        if !is_ahead || planted!(FutureStampsPin) {
            self.ahead_since.remove(&id);
            return false;
        }
        let open = closed.last().map_or(0, |segment| segment.number + 1);
        let (since, open_then) = *self.ahead_since.entry(id).or_insert((now, open));
        let later = closed.iter().filter(|segment| segment.number > open_then);
        now >= since + limits::CLOCK_TRUST_DELAY
            || later.map(|segment| segment.bytes).sum::<u64>() >= self.max_bytes
    }

    /// Returns the oldest stamp in the youngest `segments` that fit into the limit; 0 without segments.
    fn watermark_ms(
        &mut self,
        segments: &[SegmentContents],
        segment_bytes: u64,
    ) -> Result<u64, ReadError> {
        // A segment without stamps is as old as the next one.
        let (mut ranked, mut oldest_ms) = (Vec::new(), None);
        for segment in segments.iter().rev() {
            oldest_ms = self.oldest_stamp(segment)?.or(oldest_ms);
            ranked.extend(oldest_ms.map(|stamp_ms| (stamp_ms, segment.bytes)));
        }
        ranked.sort_unstable();

        let (mut watermark_ms, mut kept_bytes) = (0, 0);
        for (stamp_ms, bytes) in ranked.into_iter().rev() {
            watermark_ms = stamp_ms;
            kept_bytes += bytes;
            if kept_bytes + segment_bytes > self.max_bytes {
                break;
            }
        }
        Ok(watermark_ms)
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
