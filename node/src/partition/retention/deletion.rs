//! Deletion of old history, if the operator asks for it. By default history is kept for ever.
//!
//! History is deleted up to a snapshot, called the base. The limits decide which entries can be
//! deleted, and the base is the newest snapshot that covers only such entries. At least one
//! snapshot must be newer than the base. If that newer snapshot turns out damaged, nothing is
//! lost: every later state can be derived from the base.
//!
//! Usually one of the kept snapshots is near the limit. If none is, and the log exceeds the limit by
//! more than a tenth, a snapshot is derived there by a replay.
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

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use huntlog_machine::RecordHeader;
use huntlog_raft::{MachineRules, RaftGroup};
use huntlog_storage::{ClosedSegment, SnapshotInfo, SnapshotStore, Storage};
use huntlog_validation::room::Shortage;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::dormant_tail::copy_dormant_tail;
use super::policy::{Base, Due, Retention, next_base};
use super::rebuild_records::{self, RebuildRecordsError};
use super::rebuild_snapshot::derive_snapshot;
use super::snapshots::{purge_through, try_snapshot};
use super::stamps::{read_latest_time, read_stamp};
use super::steady_time::SteadyTime;
use super::watermark::expired_end;
use crate::limits;
use crate::partition::replica::Replica;
use crate::partition::{PartitionTotal, Reservation, time_in_words, wall_clock_ms};
use crate::telemetry::Attempts;

pub(in crate::partition) struct RetentionTask {
    pub(in crate::partition) raft: RaftGroup,
    pub(in crate::partition) replica: Arc<Replica>,
    pub(in crate::partition) snapshots: SnapshotStore,
    pub(in crate::partition) retention: Retention,
    /// The number of partitions, which all write to the same segments.
    pub(in crate::partition) total: PartitionTotal,
    pub(in crate::partition) storage: Storage,
    pub(in crate::partition) rules: MachineRules,
    /// The start of the history whose lost base was last logged.
    pub(in crate::partition) lost_base_reported: AtomicU64,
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
        let mut time = SteadyTime::new(self.retention.max_age);
        let mut has_warned = false;
        loop {
            rounds.tick().await;
            let clock_ms = self.clock_ms();
            let steady_ms = time.observe(clock_ms);
            let is_waiting =
                Duration::from_millis(clock_ms - steady_ms) > limits::LOG_TIME_LEAD_WARNING;
            has_warned =
                is_waiting && (has_warned || self.warn_of_waiting(clock_ms, steady_ms).await);
            self.replica
                .retention_waits
                .store(has_warned, Ordering::Relaxed);
            match self.round(&mut delay, steady_ms).await {
                Ok(()) => attempts.note_success(),
                Err(RoundError::Unreadable(error)) => {
                    tracing::warn!(partition, %error, "a snapshot that the retained history needs cannot be read, copied or derived; retention deletes nothing for now");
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

    /// Returns the present time by the clocks, but at most by the log, so that neither deletes early.
    fn clock_ms(&self) -> u64 {
        let own_ms = u64::try_from(wall_clock_ms()).unwrap_or(0);
        let clock = self.replica.clock();
        // A step back may be a correction, so it counts here before it is confirmed.
        let less_step = |time_ms: u64| time_ms.saturating_add_signed(clock.step_ms().min(0));
        let earliest_ms = clock.present().map(|present| present.earliest_ms());
        let clocks_ms = earliest_ms.map_or(own_ms, less_step);
        self.replica.log_time_ms().min(clocks_ms)
    }

    /// Warns if more entries are too old by `clock_ms` than by `steady_ms`. Returns whether it has warned.
    async fn warn_of_waiting(&self, clock_ms: u64, steady_ms: u64) -> bool {
        let Some(kept) = self.replica.log().history().first().cloned() else {
            return false;
        };
        let last_due = async |now_ms| self.survey_segments(kept.start, now_ms).await.ok()?.1.last;
        let holds_back = last_due(clock_ms).await > last_due(steady_ms).await;
        if holds_back {
            tracing::warn!(
                partition = self.replica.log().id().0,
                clocks = time_in_words(clock_ms),
                "retention by age waits for up to an hour, because the node has started or the clocks have jumped; correct them now if they are wrong"
            );
        }
        holds_back
    }

    async fn round(&self, delay: &mut TransferDelay, now_ms: u64) -> Result<(), RoundError> {
        if delay.applies(self.has_transfer()) {
            return Ok(());
        }
        let log = self.replica.log();
        let kept_start = log.history().first().map(|range| range.start);
        self.remove_unreachable_snapshots(kept_start.unwrap_or(log.history_start()))
            .await?;
        let Some(kept_start) = kept_start else {
            return Ok(());
        };
        let (segments, Due { last, is_overdue }) = self.survey_segments(kept_start, now_ms).await?;
        if self.replica.is_dormant() && !planted!(DormantTailPins) {
            copy_dormant_tail(&self.storage, &self.replica, &segments).await;
        }
        if self.total.is_several() && self.lacks_snapshot(&segments) {
            self.take_snapshot().await?;
        }
        // A segment's last index may belong to an entry that has since been truncated.
        let last = last.min(log.last().map(|id| id.index));
        let Some(last) = last.filter(|last| *last >= kept_start) else {
            return Ok(());
        };
        if (kept_start..log.history_start()).contains(&last) {
            // These entries precede the gap that a peer's snapshot has left. No state can be
            // derived from them, so they need no base.
            return self.give_up(last).await;
        }
        let snapshots = self.snapshots.list(log.id());
        let indexes: Vec<u64> = snapshots.iter().map(|info| info.log_id.index).collect();
        // A full disk takes no further events, so the log would never exceed its tolerance.
        let is_disk_full = self.replica.budgets.room.shortages().disk >= Some(Shortage::Full);
        let is_overdue = is_overdue || is_disk_full;
        match next_base(&indexes, last, log.history_start(), self.applied_index()) {
            Base::At(base) => {
                self.snapshots.keep_as_next_base(log.id(), base);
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
            Base::Alone if self.total.is_several() || is_disk_full => self.duplicate_newest().await,
            Base::Alone | Base::Later if is_overdue => {
                // Replay only a few segments at a time, so that space is freed early and a restart loses
                // little work.
                let ends = segments.iter().filter_map(|segment| segment.last_index);
                let step_end = ends
                    .filter(|end| *end >= log.history_start())
                    .nth(threshold!(RETENTION_REPLAY_SEGMENTS));
                crossed!(RETENTION_REPLAY_SEGMENTS if step_end.is_some_and(|end| end < last));
                self.derive_base(&snapshots, last.min(step_end.unwrap_or(last)))
                    .await
            }
            // No snapshot is usable yet; one of the next rounds may find one.
            Base::Alone | Base::Later => Ok(()),
            Base::Missing => self.take_snapshot().await,
        }
    }

    async fn remove_unreachable_snapshots(&self, kept_start: u64) -> Result<(), RoundError> {
        let (store, id) = (self.snapshots.clone(), self.replica.log().id());
        if store
            .list(id)
            .first()
            .is_none_or(|oldest| oldest.log_id.index + 1 >= kept_start)
        {
            return Ok(());
        }
        let removed = huntlog_raft::blocking::spawn_blocking(move || {
            store.remove_unreachable(id, kept_start)
        });
        removed.await.map_err(|_| RoundError::Ending)
    }

    /// Writes a snapshot at `last`, which the next round chooses as the base.
    async fn derive_base(&self, snapshots: &[SnapshotInfo], last: u64) -> Result<(), RoundError> {
        let log = self.replica.log();
        // The base must be older than the newest snapshot.
        let before_newest = snapshots
            .last()
            .and_then(|info| info.log_id.index.checked_sub(1));
        let start = log.history_start();
        let Some(index) = before_newest
            .min(Some(last))
            .filter(|index| *index >= start)
        else {
            return Ok(());
        };
        let present_base = snapshots
            .iter()
            .filter(|info| info.log_id.index + 1 == start);
        let present_base: Vec<_> = present_base.cloned().collect();
        if start > 0 && present_base.is_empty() {
            if self.lost_base_reported.swap(start, Ordering::Relaxed) != start {
                tracing::warn!(
                    partition = log.id().0,
                    "the oldest snapshot is lost; the log exceeds its retention limit until the next one is old enough"
                );
            }
            return Ok(());
        }
        if !self.all_whole(present_base).await? {
            return Ok(());
        }
        let _turn = self.replica.budgets.snapshots.deriving.lock().await;
        tracing::info!(
            partition = log.id().0,
            index,
            "retention replays the log for a snapshot at its limit"
        );
        self.snapshots.keep_as_next_base(log.id(), index);

        // The second state counts as a replay of the past, so that it gives way to writes.
        let room = self.replica.budgets.room.clone();
        let reservation = Reservation::new(room.past.clone());
        let newest_bytes = snapshots.last().map_or(0, |info| info.size_bytes);
        reservation
            .wait_for(self.replica.estimate_memory(newest_bytes))
            .await;
        let start = snapshots.iter().rfind(|info| info.log_id.index < index);
        let start_bytes = start.map_or(0, |info| self.replica.estimate_memory(info.size_bytes));
        if start_bytes > room.past.budget_bytes() {
            return Err(RoundError::Unreadable(RebuildRecordsError::NoMemory));
        }
        let derived = derive_snapshot(
            log.clone(),
            self.snapshots.clone(),
            index,
            self.rules.clone(),
            move || !room.measure().heap_reaches(Shortage::Exhausted),
        );
        derived.await.map_err(RoundError::Unreadable)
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

    async fn take_snapshot(&self) -> Result<(), RoundError> {
        let taken = try_snapshot(&self.raft, &self.replica).await;
        taken.map_err(|_| RoundError::Ending)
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
            Ok::<_, RebuildRecordsError>(true)
        });
        let whole = read.await.map_err(|_| RoundError::Ending)?;
        whole.map_err(RoundError::Unreadable)
    }

    /// Returns the closed segments from the first with a kept entry on, and the entries to be deleted.
    async fn survey_segments(
        &self,
        kept_start: u64,
        now_ms: u64,
    ) -> Result<(Vec<ClosedSegment>, Due), RoundError> {
        let (replica, storage) = (self.replica.clone(), self.storage.clone());
        let (retention, shared) = (self.retention, self.total.is_several());
        let found = huntlog_raft::blocking::spawn_blocking(move || {
            let log = replica.log();
            let (segments, open_bytes) = log.segments();
            let first_segment_end = segments.first().and_then(|segment| segment.last_index);
            let kept: Vec<_> = segments
                .into_iter()
                .skip_while(|segment| segment.last_index < Some(kept_start))
                .collect();
            // This comes after the segments, so that it knows of every partition that has written to them.
            let expired = expired_end(&storage, &replica.budgets.expired.lock(), log.id());
            let time_of = |index| log_time_at(&replica, index);
            let latest_of = |index| latest_time_at(&replica, kept_start..=index);
            let mut by_age = retention.due_by_age(&kept, now_ms, time_of, latest_of);
            if shared && retention.max_bytes.is_some() {
                // A blank entry of an idle partition looks old even in a new segment. Without it,
                // that segment would no longer count towards the size limit. Damage ends the search:
                // it must not stop retention, and the entry is due by its age.
                let is_stamped = |index| !matches!(read_stamp(log, index), Ok(None));
                let may_go = |index: &u64| Some(*index) <= first_segment_end || is_stamped(*index);
                by_age.last = by_age
                    .last
                    .and_then(|last| (kept_start..=last).rfind(may_go));
            }
            let by_size = retention.due_by_size(&kept, open_bytes, expired);
            (kept, by_age.union(&by_size))
        });
        found.await.map_err(|_| RoundError::Ending)
    }

    /// Purges the log and deletes the history through `base`, which a snapshot covers.
    async fn give_up(&self, base: u64) -> Result<(), RoundError> {
        let log = self.replica.log();
        if log.last_purged().map(|id| id.index) < Some(base) {
            purge_through(&self.raft, &self.replica, base)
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
    Unreadable(RebuildRecordsError),
    /// The partition is stopping, so the retention task ends too.
    Ending,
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

/// Returns the latest time at which the last of `entries` can have been written, if that was in doubt.
fn latest_time_at(replica: &Replica, entries: RangeInclusive<u64>) -> Option<u64> {
    let latest_ms = read_latest_time(replica.log(), entries)?;
    // A later stamp that is certain bounds it too. Otherwise a clock that was briefly far ahead
    // would keep the end of an idle log until that time.
    let machine = replica.machine();
    match machine.view().is_time_in_doubt() {
        true => Some(latest_ms),
        false => Some(latest_ms.min(machine.view().time_ms())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_transfer_delays_the_retention_for_a_limited_time() {
        let mut delay = TransferDelay::new();
        assert!(delay.applies(true));
        tokio::time::advance(limits::RETENTION_DELAY_MAX).await;
        assert!(!delay.applies(true));
        assert!(!delay.applies(false));
        assert!(delay.applies(true), "the next transfer has its own time");
    }
}
