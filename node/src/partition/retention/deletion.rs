//! Deletion of old history, if the operator asks for it. By default history is kept for ever.
//!
//! History is deleted up to a snapshot, called the base. The limits decide which entries can be
//! deleted, and the base is the newest snapshot that covers only such entries. At least one
//! snapshot must be newer than the base. If that newer snapshot turns out damaged, nothing is
//! lost: every later state can be derived from the base.
//!
//! The base and the newest snapshot are verified before anything is deleted. First openraft's
//! log is purged through the base: a follower that needs earlier entries then receives the
//! base. Then readers lose access to the same entries. Last, storage deletes the segments
//! that hold nothing else.
//!
//! Partitions share the segments, and a quiet partition must not pin segments that the others have
//! filled. So it takes snapshots as the node's log grows, even if it wrote little of that log. An
//! idle partition cannot take a newer snapshot, so a duplicate of the base stands in for the newer
//! one. Nothing is proposed, so this works on followers too, and without a quorum.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use huntlog_machine::{EntryRef, RecordHeader};
use huntlog_raft::{RaftGroup, entry_data};
use huntlog_storage::{ClosedSegment, PartitionLog, SnapshotInfo, SnapshotStore, Storage};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::dormant_tail::copy_dormant_tail;
use super::rebuild_records;
use super::snapshots::snapshot_through;
use crate::limits;
use crate::partition::PartitionTotal;
use crate::partition::error::AdminError;
use crate::partition::replica::Replica;
use crate::telemetry::Attempts;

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

    /// Returns the last log index to be deleted, if any. `time_of` gives the log's time of
    /// an entry, if it is known.
    fn last_to_go(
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

pub(in crate::partition) struct RetentionTask {
    pub(in crate::partition) raft: RaftGroup,
    pub(in crate::partition) replica: Arc<Replica>,
    pub(in crate::partition) snapshots: SnapshotStore,
    pub(in crate::partition) retention: Retention,
    /// The number of partitions, which all write to the same segments.
    pub(in crate::partition) total: PartitionTotal,
    pub(in crate::partition) storage: Storage,
    /// The number of bytes by which shared segments may grow before a snapshot must cover this
    /// partition's new entries.
    pub(in crate::partition) snapshot_every_bytes: u64,
}

impl RetentionTask {
    /// Applies the retention periodically.
    pub(in crate::partition) async fn run(self, mut attempts: Attempts) {
        if self.retention.is_for_ever() {
            return;
        }
        let partition = self.replica.log().id().0;
        let mut rounds = self.replica.rounds(limits::RETENTION_CHECK_INTERVAL);
        let mut delay = TransferDelay::new();
        loop {
            rounds.tick().await;
            match self.round(&mut delay).await {
                Ok(()) => attempts.note_success(),
                Err(RoundError::Unreadable(error)) => {
                    tracing::warn!(partition, %error, "the snapshots that the retained history needs cannot be read or copied; retention deletes nothing for now");
                    attempts.back_off().await;
                }
                Err(RoundError::Ending) => {
                    // If storage or Raft has failed, it reports the cause itself.
                    tracing::debug!(
                        partition,
                        "retention stops because its partition has stopped"
                    );
                    return;
                }
            }
        }
    }

    async fn round(&self, delay: &mut TransferDelay) -> Result<(), RoundError> {
        if delay.applies(self.has_transfer()) {
            return Ok(());
        }
        let log = self.replica.log();
        let Some(kept_start) = log.history().first().map(|range| range.start) else {
            return Ok(());
        };
        let (segments, last) = self.survey_segments(kept_start).await?;
        if self.replica.is_dormant() && !planted!(DormantTailPins) {
            copy_dormant_tail(&self.storage, &self.replica, &segments).await;
        }
        if self.total.is_several() && self.lacks_snapshot(&segments) {
            self.take_snapshot().await?;
        }
        // A segment's last index may belong to an entry that has since been truncated.
        let Some(last) = last.min(log.last().map(|id| id.index)) else {
            return Ok(());
        };
        if self.total.is_several() && (kept_start..log.history_start()).contains(&last) {
            // These entries precede the gap that a peer's snapshot has left. No state can be
            // derived from them, so they need no base.
            return self.give_up(last).await;
        }
        let snapshots = self.snapshots.list(log.id());
        let indexes: Vec<u64> = snapshots.iter().map(|info| info.log_id.index).collect();
        match next_base(&indexes, last, log.history_start(), self.applied_index()) {
            Base::At(base) => {
                let resting_on: Vec<_> = snapshots
                    .into_iter()
                    .filter(|info| {
                        info.log_id.index == base || Some(&info.log_id.index) == indexes.last()
                    })
                    .collect();
                // A transfer may begin while the snapshots are verified.
                if self.all_whole(resting_on).await? && !delay.applies(self.has_transfer()) {
                    self.give_up(base).await?;
                }
                Ok(())
            }
            Base::Alone if self.total.is_several() => self.duplicate_newest().await,
            // No snapshot is usable yet; one of the next rounds may find one.
            Base::Alone | Base::Later => Ok(()),
            Base::Missing => self.take_snapshot().await,
        }
    }

    /// Returns whether the segments have grown by [`Self::snapshot_every_bytes`] since the first
    /// applied entry that no snapshot covers.
    fn lacks_snapshot(&self, segments: &[ClosedSegment]) -> bool {
        let newest = self.snapshots.newest(self.replica.log().id());
        let covered = newest.map(|info| info.log_id.index);
        let since = segments
            .iter()
            .skip_while(|segment| segment.last_index <= covered);
        covered < self.applied_index()
            && since.map(|segment| segment.bytes).sum::<u64>() >= self.snapshot_every_bytes
    }

    /// Returns whether a follower or a backup is reading the history that would be deleted next.
    fn has_transfer(&self) -> bool {
        self.raft.sends_snapshot() || Arc::strong_count(&self.replica.backups) > 1
    }

    fn applied_index(&self) -> Option<u64> {
        self.replica.tail().mark().next_index.checked_sub(1)
    }

    /// Takes a snapshot, unless the last one has failed: the snapshot task retries that.
    async fn take_snapshot(&self) -> Result<(), RoundError> {
        let failed = self.replica.snapshot_failure().borrow().is_some();
        let Some(index) = self.applied_index().filter(|_| !failed) else {
            return Ok(());
        };
        match snapshot_through(&self.raft, &self.replica, index).await {
            Ok(()) | Err(AdminError::Snapshot(_)) => Ok(()),
            Err(_) => Err(RoundError::Ending),
        }
    }

    /// Duplicates the newest snapshot, so that the next round can choose it as the base.
    async fn duplicate_newest(&self) -> Result<(), RoundError> {
        let _turn = self.replica.budgets.snapshots.building.lock().await;
        let (store, id) = (self.snapshots.clone(), self.replica.log().id());
        let copied = huntlog_raft::blocking::spawn_blocking(move || {
            store
                .newest(id)
                .map_or(Ok(()), |info| store.duplicate(&info).map(drop))
        });
        let copied = copied.await.map_err(|_| RoundError::Ending)?;
        copied.map_err(|error| RoundError::Unreadable(error.into()))
    }

    /// Returns whether every byte of the snapshots is as it was written. A damaged one is
    /// set aside, and the next round chooses again.
    async fn all_whole(&self, snapshots: Vec<SnapshotInfo>) -> Result<bool, RoundError> {
        let store = self.snapshots.clone();
        let read = huntlog_raft::blocking::spawn_blocking(move || {
            for info in snapshots {
                if !rebuild_records::verify(&store, &info)? {
                    return Ok(false);
                }
            }
            Ok::<_, rebuild_records::RebuildRecordsError>(true)
        });
        let whole = read.await.map_err(|_| RoundError::Ending)?;
        whole.map_err(RoundError::Unreadable)
    }

    /// Returns the closed segments, starting at the first that holds a kept entry. Also returns the
    /// last log index to be deleted.
    async fn survey_segments(
        &self,
        kept_start: u64,
    ) -> Result<(Vec<ClosedSegment>, Option<u64>), RoundError> {
        let replica = self.replica.clone();
        let (retention, shared) = (self.retention, self.total.is_several());
        let found = huntlog_raft::blocking::spawn_blocking(move || {
            let log = replica.log();
            let (segments, open_bytes) = log.segments();
            let start = if shared {
                kept_start
            } else {
                log.history_start()
            };
            let kept: Vec<_> = segments
                .into_iter()
                .skip_while(|segment| segment.last_index < Some(start))
                .collect();
            let time_of = |index| match shared {
                true => log_time_at(&replica, index),
                false => stamp_of(log, index),
            };
            // Nothing expires by age while the nodes' clocks are too far ahead of the log's time.
            // If the log is ahead instead, the clocks count, so that its lead deletes nothing early.
            let lead = replica.clock().lead(log.id()).unwrap_or_default();
            let lead_ms = u64::try_from(lead.as_millis()).unwrap_or(u64::MAX);
            let now_ms = replica
                .now_ms()
                .ok()
                .map(|now_ms| now_ms.saturating_sub(lead_ms));
            let last =
                now_ms.and_then(|now_ms| retention.last_to_go(&kept, open_bytes, now_ms, time_of));
            (kept, last)
        });
        found.await.map_err(|_| RoundError::Ending)
    }

    /// Purges the log and deletes the history through `base`, which a snapshot covers.
    async fn give_up(&self, base: u64) -> Result<(), RoundError> {
        let log = self.replica.log();
        if log.last_purged().map(|id| id.index) < Some(base) {
            self.raft
                .purge(base)
                .await
                .map_err(|_| RoundError::Ending)?;
        }
        let first_kept = base + 1;
        (self.replica.trimmed_to).fetch_max(first_kept, Ordering::Relaxed);
        let (done, released) = oneshot::channel();
        log.release_history(
            first_kept,
            Box::new(move |result| {
                // The receiver is gone only when the partition is ending.
                let _ = done.send(result);
            }),
        );
        match released.await {
            Ok(Ok(())) => {}
            _ => return Err(RoundError::Ending),
        }
        tracing::info!(
            partition = log.id().0,
            first_kept,
            "retention is deleting the history before this log index"
        );
        Ok(())
    }
}

/// The wait for followers and backups that are being sent the base. They need the entries after it
/// next.
struct TransferDelay {
    last_without_transfer: Instant,
}

impl TransferDelay {
    fn new() -> Self {
        Self {
            last_without_transfer: Instant::now(),
        }
    }

    /// Returns whether to delete nothing now. The wait is limited, or a stalled follower could fill
    /// this node's disk.
    fn applies(&mut self, has_transfer: bool) -> bool {
        if !has_transfer {
            *self = Self::new();
        }
        has_transfer && self.last_without_transfer.elapsed() < limits::RETENTION_DELAY_MAX
    }
}

/// The reason why a round of the retention did not finish.
#[derive(Debug)]
enum RoundError {
    /// A snapshot cannot be read or copied at present.
    Unreadable(rebuild_records::RebuildRecordsError),
    /// The partition is stopping, so the retention task ends too.
    Ending,
}

/// Choice of the snapshot that the remaining history is based on.
#[derive(Debug, PartialEq, Eq)]
enum Base {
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
fn next_base(indexes: &[u64], last: u64, history_start: u64, applied: Option<u64>) -> Base {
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

/// Returns the time with which the entry at `index` was stamped. `None` if the entry is
/// Raft's own or cannot be read.
fn stamp_of(log: &PartitionLog, index: u64) -> Option<u64> {
    let entries = log.read_history(index..index + 1, usize::MAX).ok()?;
    let data = entry_data(&entries.first()?.payload).ok()??.clone();
    Some(EntryRef::decode(&data).ok()?.stamp_ms())
}

/// Returns the log's time after the entry at `index`. Unlike a stamp, this time is also known for
/// Raft's own entries. An idle partition's log usually ends with such an entry.
fn log_time_at(replica: &Replica, index: u64) -> Option<u64> {
    let log = replica.log();
    let index = index.min(log.last()?.index);
    match log.record(index).ok()? {
        Some(record) => Some(RecordHeader::decode(&record).ok()?.time_ms),
        // The entry was never applied here, so use the time of the snapshot that replaced it, which
        // is no earlier than the entry's.
        None if index < log.history_start() && log.last() == log.last_purged() => {
            Some(replica.tail().mark().time_ms)
        }
        // A dormant replica never applies the end of its log. Only applied entries are deleted.
        None if replica.is_dormant() => Some(replica.tail().mark().time_ms),
        None => None,
    }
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

    #[tokio::test(start_paused = true)]
    async fn a_transfer_delays_the_retention_for_a_limited_time() {
        let mut delay = TransferDelay::new();
        assert!(delay.applies(true));
        tokio::time::advance(limits::RETENTION_DELAY_MAX).await;
        assert!(!delay.applies(true));
        assert!(!delay.applies(false));
        assert!(delay.applies(true), "the next transfer has its own time");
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
