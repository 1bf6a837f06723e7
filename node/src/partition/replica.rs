//! One partition's state on this node, as readers see it.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use huntlog_machine::committed::Filter;
use huntlog_machine::{ApplyError, DigestCheck, EntryBuilder, EntryRef, LEVEL_DOUBT, Machine};
use huntlog_proto::peer;
use huntlog_storage::PartitionLog;
use parking_lot::{MappedMutexGuard, Mutex, RwLock, RwLockReadGuard};
use tokio::sync::{OwnedSemaphorePermit, oneshot, watch};

use super::budgets::Budgets;
use super::hosting::Elsewhere;
use super::read::{AppliedMark, FanOut, Tail};
use super::room::{ReplicaRoom, Unapplied};
use super::time::{LogClock, Stamp, time_in_words};
use super::write::WriteError;
use crate::limits;
use crate::telemetry::{PartitionMetrics, SnapshotKind};
use huntlog_raft::{AppliedEntry, ApplyObserver, LogId, NodeId, RaftGroup, blocking};

/// The applied state, the tail of the log, and the log itself.
pub(crate) struct Replica {
    own_id: NodeId,
    machine: Arc<RwLock<Machine>>,
    tail: Tail,
    log: PartitionLog,
    clock: Arc<LogClock>,
    metrics: PartitionMetrics,
    /// The end of the log when this replica was created. Counting earlier events would show a replay as play.
    replay_end_index: u64,
    bytes_since_snapshot: Arc<AtomicU64>,
    /// Payload bytes that the snapshot being built covers.
    bytes_in_snapshot: AtomicU64,
    /// The memory of the node's state when the snapshot that is being built was begun.
    state_in_snapshot: AtomicU64,
    pub(super) unapplied: Unapplied,
    level: AtomicU32,
    failure: OnceLock<ApplyError>,
    /// The error of the last attempt to write a snapshot; cleared by a success.
    snapshot_failure: watch::Sender<Option<String>>,
    pub(super) budgets: Budgets,
    /// The cached start of the history, as last read from disk: its log index and its offset.
    pub(super) earliest_read: Mutex<Option<(u64, u64)>>,
    /// Whether expired entries stay, because retention does not trust the clocks yet.
    pub(crate) retention_waits: AtomicBool,
    /// The log index at which retention has last cut the history since the start; 0 for none.
    pub(super) trimmed_to: AtomicU64,
    /// The next offset of each subscriber.
    subscribers: Mutex<Vec<Weak<AtomicU64>>>,
    pub(super) fan_out: FanOut,
    /// The end offset after the last entry with an indexed topic.
    topics_end: watch::Sender<u64>,
    /// The earliest time that a reader waits for the log to reach, or one that it has reached.
    pub(super) awaited_time_ms: watch::Sender<u64>,
    /// Notified when an operator has changed a group or the pools.
    group_versions: watch::Sender<()>,
    /// Cloned by each backup that reads this log, so that retention can wait for it.
    pub(super) backups: Arc<()>,
    /// The newest marks of erasures that a member has reported. A dormant replica applies none.
    reported_erasures: Mutex<Vec<peer::Erasure>>,
    /// The nodes that serve the partition while this replica is dormant.
    pub(super) elsewhere: watch::Sender<Option<Elsewhere>>,
}

impl Replica {
    /// Creates a replica of `log`, with nothing applied.
    pub(crate) fn new(
        own_id: NodeId,
        machine: Arc<RwLock<Machine>>,
        log: PartitionLog,
        clock: Arc<LogClock>,
        budgets: Budgets,
        metrics: PartitionMetrics,
    ) -> Self {
        let (mark, level) = {
            let machine = machine.read();
            (mark_of(&machine), machine.view().level())
        };
        let tail = Tail::new(budgets.tails.clone(), log.id(), mark);
        let bytes_since_snapshot = budgets.snapshots.track_partition(log.id());
        Self {
            own_id,
            machine,
            tail,
            replay_end_index: log.last().map_or(0, |id| id.index + 1),
            log,
            clock,
            metrics,
            bytes_since_snapshot,
            bytes_in_snapshot: AtomicU64::new(0),
            state_in_snapshot: AtomicU64::new(0),
            unapplied: Unapplied::new(budgets.room.clone()),
            level: AtomicU32::new(level),
            failure: OnceLock::new(),
            snapshot_failure: watch::Sender::new(None),
            budgets,
            earliest_read: Mutex::default(),
            retention_waits: AtomicBool::new(false),
            trimmed_to: AtomicU64::new(0),
            subscribers: Mutex::default(),
            fan_out: FanOut::default(),
            topics_end: watch::Sender::new(0),
            awaited_time_ms: watch::Sender::new(0),
            group_versions: watch::Sender::new(()),
            backups: Arc::default(),
            reported_erasures: Mutex::default(),
            elsewhere: watch::Sender::default(),
        }
    }

    /// Releases this replica's share of the resources that the node's partitions have in common.
    /// Called once the replica applies no more entries.
    pub(super) fn release_budgets(&self) {
        self.tail.reset(self.tail.mark());
        self.unapplied.remove_through(u64::MAX);
        self.budgets.room.forget_replica(self.log.id());
        self.budgets.snapshots.forget_partition(self.log.id());
        self.clock.forget_partition(self.log.id());
    }

    /// Returns the state machine under a lock that blocks apply. For short queries only;
    /// use a [`huntlog_machine::View`] for long ones.
    pub(crate) fn machine(&self) -> RwLockReadGuard<'_, Machine> {
        blocking::read(&self.machine)
    }

    pub(super) fn is_dormant(&self) -> bool {
        self.elsewhere.borrow().is_some()
    }

    /// Returns whether the history is known to begin where this node's own retention has cut it.
    pub(crate) fn is_trimmed(&self) -> bool {
        let start = self.log.history_start();
        start > 0 && self.trimmed_to.load(Ordering::Relaxed) == start
    }

    pub(crate) fn note_erasures(&self, marks: &[peer::Erasure]) {
        let last = |marks: &[peer::Erasure]| marks.last().map(|it| it.log_index);
        let mut known = self.reported_erasures.lock();
        if last(marks) > last(&known) {
            *known = marks.to_vec();
        }
    }

    /// Returns the log time of the oldest erasure after `clean_through`, if this node stores any log.
    pub(super) fn pending_erasure_ms(&self, clean_through: u64) -> Option<u64> {
        self.log.last()?;
        let (machine, reported) = (self.machine(), self.reported_erasures.lock());
        let own = machine
            .view()
            .erasure_marks()
            .iter()
            .map(|it| (it.log_index, it.time_ms));
        let all = own.chain(reported.iter().map(|it| (it.log_index, it.time_ms)));
        all.filter_map(|(index, time_ms)| (index > clean_through).then_some(time_ms))
            .min()
    }

    /// Replaces the state, to simulate memory corruption.
    #[cfg(test)]
    pub(crate) fn replace_machine(&self, other: impl FnOnce(&Machine) -> Machine) {
        let mut machine = self.machine.write();
        let replacement = other(&machine);
        *machine = replacement;
    }

    /// See [`Budgets::rounds`].
    pub(crate) fn rounds(&self, period: Duration) -> tokio::time::Interval {
        self.budgets.rounds(period)
    }

    /// Returns the newest applied entries.
    pub(crate) fn tail(&self) -> &Tail {
        &self.tail
    }

    pub(crate) fn log(&self) -> &PartitionLog {
        &self.log
    }

    /// Waits for a permit to read the log from the disk. The caller holds it as long as it
    /// has the entries in memory.
    pub(super) async fn place_to_read(&self) -> OwnedSemaphorePermit {
        let place = self.budgets.disk_reads.clone().acquire_owned().await;
        place.expect("it is never closed")
    }

    /// Like [`Self::place_to_read`], but does not wait behind readers.
    pub(super) async fn urgent_place_to_read(&self) -> OwnedSemaphorePermit {
        let place = self.budgets.urgent_disk_reads.clone().acquire_owned().await;
        place.expect("it is never closed")
    }

    /// Returns the time of the progress message that follows a message sent at `last_sent`.
    pub(crate) fn progress_due(&self, last_sent: tokio::time::Instant) -> tokio::time::Instant {
        let latest = last_sent + limits::SUBSCRIBE_PROGRESS_INTERVAL;
        self.budgets
            .round_down(latest, limits::SUBSCRIBE_PROGRESS_GRID)
    }

    /// Reserves room for a reader to keep an entry of `bytes` bytes in memory. Returns
    /// `None` if there is too little.
    pub(super) fn room_to_keep(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let bytes = u32::try_from(bytes).ok()?;
        self.budgets
            .entries_kept
            .clone()
            .try_acquire_many_owned(bytes)
            .ok()
    }

    /// Returns the cell in which a subscriber keeps its next offset. The subscriber counts
    /// towards [`Self::subscriber_lag`] until it drops the cell.
    pub(crate) fn track_subscriber(&self, next_offset: u64) -> Arc<AtomicU64> {
        let cell = Arc::new(AtomicU64::new(next_offset));
        let mut all = self.subscribers.lock();
        if all.len() >= 2 * limits::SUBSCRIBERS_MAX {
            all.retain(|cell| cell.strong_count() > 0);
        }
        all.push(Arc::downgrade(&cell));
        cell
    }

    /// Returns the number of applied events by which the slowest subscriber lags.
    pub(super) fn subscriber_lag(&self) -> u64 {
        let end = self.tail.mark().end_offset;
        let all = self.subscribers.lock();
        let offsets = all
            .iter()
            .filter_map(Weak::upgrade)
            .map(|cell| cell.load(Ordering::Relaxed));
        offsets.min().map_or(0, |next| end.saturating_sub(next))
    }

    /// Returns the digest of the applied state. The next entry carries it, so that other
    /// replicas can compare theirs (I7).
    pub(crate) fn digest_check(&self) -> Option<DigestCheck> {
        self.machine().view().digest()
    }

    pub(crate) fn level(&self) -> u32 {
        self.level.load(Ordering::Relaxed)
    }

    /// Returns the error that stopped this replica from applying entries, if any.
    pub(crate) fn failure(&self) -> Option<&ApplyError> {
        self.failure.get()
    }

    /// Returns a watch of the last snapshot's error, which changes with each failure.
    /// `None` once a snapshot is written.
    pub(crate) fn snapshot_failure(&self) -> watch::Receiver<Option<String>> {
        self.snapshot_failure.subscribe()
    }

    pub(crate) fn bytes_since_snapshot(&self) -> u64 {
        self.bytes_since_snapshot.load(Ordering::Relaxed)
    }

    pub(super) fn room(&self) -> MappedMutexGuard<'_, ReplicaRoom> {
        self.budgets.room.of_replica(self.log.id())
    }

    /// Waits until the log is applied through `index`.
    ///
    /// # Errors
    /// Returns the next index to be applied, if the deadline passes first.
    pub(crate) async fn wait_applied(
        &self,
        index: u64,
        deadline: Instant,
    ) -> Result<AppliedMark, u64> {
        self.wait_mark(deadline, |mark| mark.next_index > index)
            .await
            .map_err(|mark| mark.next_index)
    }

    /// Waits until the feature level is at least `level`. Returns `false` if `deadline`
    /// passes first.
    pub(crate) async fn wait_level(&self, level: u32, deadline: Instant) -> bool {
        self.wait_mark(deadline, |_| self.level() >= level)
            .await
            .is_ok()
    }

    /// Waits until every event below `end_offset` is applied, and everything applied by then is
    /// durable on this node. Otherwise a power cut could roll back what a stale read has
    /// returned.
    ///
    /// # Errors
    /// Returns the end offset reached, if the deadline passes first.
    pub(crate) async fn wait_offset(
        &self,
        end_offset: u64,
        deadline: Instant,
    ) -> Result<AppliedMark, u64> {
        let mark = self
            .wait_mark(deadline, |mark| {
                mark.end_offset >= end_offset || planted!(MinOffsetIgnored)
            })
            .await
            .map_err(|mark| mark.end_offset)?;
        let applied = mark.next_index.checked_sub(1);
        // After a snapshot is installed, the log can end before the last applied entry.
        let needed = applied.min(self.log.last().map(|last| last.index));
        if self.log.durable_index() < needed {
            let (done, synced) = oneshot::channel();
            // An empty append completes once everything before it is durable.
            self.log.append(
                Vec::new(),
                Box::new(move |result| {
                    // The receiver is gone when the sync took too long.
                    let _ = done.send(result);
                }),
            );
            match tokio::time::timeout_at(deadline.into(), synced).await {
                Ok(Ok(Ok(()))) => {}
                _ => return Err(end_offset.saturating_sub(1)),
            }
        }
        Ok(mark)
    }

    /// Waits until the log may have an event from `offset` on that matches `filter`. A reader of
    /// rare kinds is not woken by `Custom` events.
    pub(crate) async fn wait_for_events(&self, filter: &Filter, offset: u64) {
        // The senders are part of this replica, so the waits cannot fail.
        if filter.excludes_custom() {
            let _ = self
                .topics_end
                .subscribe()
                .wait_for(|end| *end > offset)
                .await;
        } else {
            let _ = self
                .tail
                .watch()
                .wait_for(|mark| mark.end_offset > offset)
                .await;
        }
    }

    /// Returns a watch that changes whenever an operator's change of a group or of the pools is
    /// applied.
    pub(crate) fn watch_group_versions(&self) -> watch::Receiver<()> {
        self.group_versions.subscribe()
    }

    /// Asks for a tick at `time_ms`, if this node leads. Only the earliest time is kept, so a reader
    /// has to repeat its request.
    pub(crate) fn note_awaited_time(&self, time_ms: u64) {
        let reached_ms = self.tail.mark().time_ms;
        self.awaited_time_ms.send_if_modified(|awaited_ms| {
            let is_next = time_ms > reached_ms && !(reached_ms + 1..=time_ms).contains(awaited_ms);
            if is_next {
                *awaited_ms = time_ms;
            }
            is_next
        });
    }

    /// Returns the log's time as it is now, which goes on between entries.
    pub(crate) fn log_time_ms(&self) -> u64 {
        self.clock.now_ms(self.log.id())
    }

    pub(crate) fn clock(&self) -> &LogClock {
        &self.clock
    }

    /// Returns the stamp of an entry that `raft` is given now.
    pub(super) async fn await_stamp(&self, raft: &RaftGroup) -> Result<Stamp, WriteError> {
        let present = self.clock.await_present(|| raft.state().voters()).await;
        let present = present.ok_or(WriteError::ClocksUnknown)?;
        Ok(self.clock.stamp(self.log.id(), present))
    }

    /// Checks that the log can hold an entry with `stamp`. Below [`LEVEL_DOUBT`] it cannot record a
    /// doubt, so it only goes on from a time that the clocks have agreed on.
    pub(super) fn check_stamp(&self, stamp: Stamp) -> Result<(), WriteError> {
        let unrecorded = stamp.doubt().filter(|_| self.level() < LEVEL_DOUBT);
        match unrecorded {
            Some(doubt) if !self.clock.has_kept_up(stamp) => Err(WriteError::TimeJump(doubt)),
            _ => Ok(()),
        }
    }

    /// Returns whether an entry of `term` is the last applied one.
    pub(super) fn has_applied_term(&self, term: u64) -> bool {
        let applied = self.tail.mark().next_index.saturating_sub(1);
        self.log.id_at(applied).is_some_and(|id| id.term == term)
    }

    /// Begins an entry with `stamp`. If that moves the log's time far ahead, logs a warning that
    /// names the hunts that start or end as a result.
    pub(super) fn begin_entry(&self, stamp: Stamp) -> EntryBuilder {
        if let Some(from_ms) = stamp.from_ms {
            let view = self.machine().view().clone();
            let due: Vec<_> = view.due_by(stamp.time_ms).collect();
            tracing::warn!(
                partition = view.partition().0,
                from = time_in_words(from_ms),
                to = time_in_words(stamp.time_ms),
                hunts_due = due.len(),
                hunts = ?due.iter().take(limits::HUNTS_DUE_NAMED_MAX).collect::<Vec<_>>(),
                "log time jumps forward; these hunts start or end as a result"
            );
        }
        let latest_ms = stamp.latest_ms.filter(|_| self.level() >= LEVEL_DOUBT);
        EntryBuilder::with_latest_time(stamp.time_ms, latest_ms, self.digest_check())
    }

    pub(super) async fn wait_mark(
        &self,
        deadline: Instant,
        reached: impl FnMut(&AppliedMark) -> bool,
    ) -> Result<AppliedMark, AppliedMark> {
        let mut marks = self.tail.watch();
        match tokio::time::timeout_at(deadline.into(), marks.wait_for(reached)).await {
            Ok(Ok(mark)) => Ok(*mark),
            _ => Err(self.tail.mark()),
        }
    }
}

fn mark_of(machine: &Machine) -> AppliedMark {
    let view = machine.view();
    AppliedMark {
        next_index: view.last_applied().map_or(0, |id| id.index + 1),
        end_offset: view.end_offset(),
        time_ms: view.time_ms(),
    }
}

impl ApplyObserver for Replica {
    fn applied(&self, entry: AppliedEntry, machine: &Machine, took: Duration) {
        self.clock.note_applied(self.log.id(), entry.time_ms);
        self.budgets
            .activity
            .note_entry(self.log.id(), entry.data.len());
        self.level.store(machine.view().level(), Ordering::Relaxed);
        // Ticks age the idempotency keys of an idle partition for a day. Replaying them costs far less
        // than a snapshot of those keys every few minutes.
        let is_idle_tick = entry.accepted == 0
            && EntryRef::decode(&entry.data)
                .is_ok_and(|decoded| decoded.commands().next().is_none());
        if !is_idle_tick {
            self.bytes_since_snapshot
                .fetch_add(entry.data.len() as u64, Ordering::Relaxed);
        }
        let metrics = &self.metrics.replica;
        metrics.apply_seconds.observe(took);
        if entry.index() >= self.replay_end_index {
            metrics.events_accepted.inc_by(entry.accepted);
            // Only the entry's leader counts outcomes, since a follower may be catching up.
            let LogId { term, node_id, .. } = entry.log_id;
            if node_id == self.own_id && self.log.vote().is_some_and(|vote| vote.term == term) {
                metrics.events_committed.inc_by(entry.accepted);
                for reason in machine.last_rejected() {
                    self.metrics.rejected(*reason).inc();
                }
            }
        }
        let erased_end = machine.view().erasure_end_offset();
        let has_deleted = self.room().note_applied(entry.index(), erased_end);
        if has_deleted {
            // The last reading is from before this entry.
            let state_bytes = self.budgets.room.reading().state_bytes();
            self.room().note_deletion(state_bytes);
        }
        self.budgets.room.note_applied(entry.data.len());
        self.unapplied.remove_through(entry.index());
        self.tail.push(entry, mark_of(machine));
        if machine.last_had_topics() {
            self.topics_end.send_replace(machine.view().end_offset());
        }
        if machine.last_controlled_group() {
            self.group_versions.send_replace(());
        }
    }

    fn failed(&self, error: &ApplyError) {
        // Keep the first error only: nothing is applied after it.
        let _ = self.failure.set(error.clone());
    }

    fn installed(&self, machine: &Machine) {
        self.clock
            .note_applied(self.log.id(), machine.view().time_ms());
        self.level.store(machine.view().level(), Ordering::Relaxed);
        self.bytes_since_snapshot.store(0, Ordering::Relaxed);
        self.bytes_in_snapshot.store(0, Ordering::Relaxed);
        self.metrics.snapshot(SnapshotKind::Installed).inc();
        self.unapplied.remove_through(u64::MAX);
        *self.room() = ReplicaRoom::loaded(machine.view().erasure_end_offset());
        self.tail.reset(mark_of(machine));
        let state_bytes = self.budgets.room.measure().state_bytes();
        self.room().state_at_snapshot = state_bytes;
        self.group_versions.send_replace(());
    }

    fn snapshot_begun(&self) {
        self.bytes_in_snapshot
            .store(self.bytes_since_snapshot(), Ordering::Relaxed);
        let state_bytes = self.budgets.room.measure().state_bytes();
        self.state_in_snapshot.store(state_bytes, Ordering::Relaxed);
        self.room().note_snapshot_begun();
    }

    fn snapshot_built(&self, log_id: &LogId, size_bytes: u64, took: Duration) {
        // Entries applied during the build count towards the next snapshot.
        let covered = self.bytes_in_snapshot.swap(0, Ordering::Relaxed);
        self.bytes_since_snapshot
            .fetch_sub(covered, Ordering::Relaxed);
        let state_bytes = self.state_in_snapshot.load(Ordering::Relaxed);
        self.room().state_at_snapshot = state_bytes;
        self.metrics.snapshot(SnapshotKind::Built).inc();
        self.metrics.replica.snapshot_bytes.set(size_bytes);
        self.metrics.replica.snapshot_build_seconds.observe(took);
        self.snapshot_failure
            .send_if_modified(|failure| failure.take().is_some());
        tracing::info!(partition = self.log.id().0, %log_id, size_bytes, seconds = took.as_secs_f64(), "snapshot written");
    }

    fn snapshot_failed(&self, error: &io::Error) {
        self.metrics.snapshot(SnapshotKind::Failed).inc();
        tracing::warn!(partition = self.log.id().0, %error, "a snapshot could not be written; the previous one is kept, and the node will retry");
        self.snapshot_failure.send_replace(Some(error.to_string()));
    }

    fn memory_of_snapshot(&self, size_bytes: u64) -> u64 {
        self.estimate_memory(size_bytes)
    }

    fn fits_beside(&self, size_bytes: u64) -> bool {
        self.budgets.room.fits_beside(size_bytes)
    }

    fn state_dropped(&self) {
        self.budgets.room.release_memory();
    }
}
