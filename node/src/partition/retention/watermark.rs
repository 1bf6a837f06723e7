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

use super::policy::tolerated_bytes;
use super::stamps::Stamps;
use crate::limits;
use crate::partition::{Budgets, LogClock};
use crate::telemetry::{Job, Metrics};

/// The entries of one partition that the size limit no longer covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::partition) enum Expired {
    /// Those in the first segments, because there are no stamps to compare.
    BySegments,
    /// Those below the log index `end`.
    Below {
        end: u64,
        /// Whether the oldest of them precedes the watermark by more than the tolerance.
        is_overdue: bool,
    },
}

/// The result of the last round in which the log exceeded its limit.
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
        let round = spawn_blocking(move || (search.run(lead), search));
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
                budgets.expired.lock().extend(expired);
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

/// The youngest segments that fit into the limit.
struct Kept {
    watermark_ms: u64,
    /// A tenth of the time that the segments span.
    tolerance_ms: u64,
    /// The position of the first of them among all segments.
    first: usize,
}

pub(super) struct Search {
    storage: Storage,
    max_bytes: u64,
    stamps: BTreeMap<PartitionId, Stamps>,
}

impl Search {
    pub(super) fn new(storage: Storage, max_bytes: u64) -> Self {
        let stamps = BTreeMap::new();
        Self {
            storage,
            max_bytes,
            stamps,
        }
    }

    /// Finds the expired entries. `lead` is the most by which a log is ahead of the clocks. Blocks.
    pub(super) fn run(&mut self, lead: Option<Duration>) -> Result<Found, ReadError> {
        let segments = self.storage.segment_contents();
        if total_bytes(&segments) <= self.max_bytes {
            return Ok(Found::default());
        }
        self.stamps.values_mut().for_each(Stamps::forget_deleted);
        let partitions = self.storage.partitions();
        let largest = segments
            .iter()
            .map(|segment| segment.bytes)
            .fold(0, u64::max);
        let kept = self.youngest(&segments, self.max_bytes.saturating_sub(largest))?;

        // One partition is always in order. Stamps far in the future would make new entries look old.
        let is_ahead = lead > Some(Duration::from_millis(kept.tolerance_ms));
        if partitions.len() == 1 || is_ahead || planted!(SegmentOrderTakenForAge) {
            let expired = partitions.into_iter().map(|id| (id, Expired::BySegments));
            return Ok(Found {
                expired: expired.collect(),
                excess_bytes: 0,
            });
        }

        let mut found = Found::default();
        let mut removable = kept.first;
        for id in partitions {
            let stamps = self.stamps_of(id);
            let committed = stamps.committed();
            let older_end = stamps.end_before(kept.watermark_ms)?;
            let younger = stamps.first_in(older_end..u64::MAX)?;
            let younger_start = younger.map_or(u64::MAX, |(index, _)| index);

            // The entries between those two are Raft's own, and expire with their segment.
            let end_in =
                |segment: &SegmentContents| segment.entries.get(&id).map_or(0, |range| range.end);
            let segments_end = segments[..kept.first].iter().map(end_in).fold(0, u64::max);
            let end = segments_end.clamp(older_end, younger_start);

            let oldest = stamps.first_in(committed)?;
            let is_overdue = oldest
                .is_some_and(|(_, stamp_ms)| stamp_ms + kept.tolerance_ms < kept.watermark_ms);
            found.expired.insert(id, Expired::Below { end, is_overdue });
            removable = segments[..removable]
                .iter()
                .take_while(|segment| end_in(segment) <= end)
                .count();
        }
        let remaining_bytes = total_bytes(&segments[removable..]);
        if remaining_bytes > tolerated_bytes(self.max_bytes, largest) {
            found.excess_bytes = remaining_bytes - self.max_bytes;
        }
        Ok(found)
    }

    /// Takes segments, the youngest first, until their size exceeds `bytes_min`.
    fn youngest(
        &mut self,
        segments: &[SegmentContents],
        bytes_min: u64,
    ) -> Result<Kept, ReadError> {
        // A segment without stamps is as old as the next one.
        let (mut ranked, mut oldest_ms) = (Vec::new(), None);
        for (position, segment) in segments.iter().enumerate().rev() {
            oldest_ms = self.oldest_stamp(segment)?.or(oldest_ms);
            ranked.extend(oldest_ms.map(|stamp_ms| (stamp_ms, position)));
        }
        ranked.sort_unstable();

        let (mut watermark_ms, mut first, mut bytes) = (0, ranked.len(), 0);
        for (stamp_ms, position) in ranked.iter().rev() {
            watermark_ms = *stamp_ms;
            first = first.min(*position);
            bytes += segments[*position].bytes;
            if bytes > bytes_min {
                break;
            }
        }
        let newest_ms = ranked.last().map_or(0, |(stamp_ms, _)| *stamp_ms);
        let tolerance_ms = (newest_ms - watermark_ms) / 10;
        Ok(Kept {
            watermark_ms,
            tolerance_ms,
            first,
        })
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
        let open = || Stamps::new(self.storage.partition(id));
        self.stamps.entry(id).or_insert_with(open)
    }
}

fn total_bytes(segments: &[SegmentContents]) -> u64 {
    segments.iter().map(|segment| segment.bytes).sum()
}
