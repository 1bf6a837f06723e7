//! A node's simulated disk. Its contents outlive the process, and its syncs take time.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use huntlog_ids::{LogId, NodeId};
use huntlog_machine::{CommandRef, EntryRef, LATEST_LEVEL};
use huntlog_proto::peer::Membership;
use huntlog_raft::entry_data;
use huntlog_storage::{
    Crash, LogEntry, OpenReport, Options, PartitionId, PartitionLog, SimFiles, SimIndex, Storage,
};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use prost::Message as _;
use tokio::sync::Notify;

use super::interpose::true_time_ms;
use super::invariants::{Deletions, Held, Kept, NewEntry, times_of};
use super::random::Random;

/// The size at which segments are sealed: small, so that a short run has several.
pub(super) const SEGMENT_BYTES: u64 = 64 << 10;
/// The polling interval for storage work that sends no notification, such as pending records or
/// a released segment.
const IDLE: Duration = Duration::from_millis(20);
/// The first byte of a stored entry that holds a membership.
const MEMBERSHIP_TAG: u8 = 0xF1;
const USUAL_SYNC: Range<Duration> = Duration::from_micros(200)..Duration::from_millis(2);

/// A disk; clones are handles to the same one.
#[derive(Clone)]
pub(super) struct Disk {
    files: SimFiles,
    index: SimIndex,
    state: Arc<Mutex<State>>,
}

struct State {
    random: Random,
    /// The active slowdowns, keyed by fault: the time that a write and its sync take.
    slow: BTreeMap<u64, Range<Duration>>,
    /// The free space that the disk always reports, if it is small.
    free_bytes: Option<u64>,
    /// The free space that it reports instead during a shortage.
    scarce_bytes: Option<u64>,
    /// Whether no write completes any more.
    is_hung: bool,
    /// Whether a write of the latest process waits for the hung disk.
    is_awaited: bool,
    /// Counts of openings and repairs so far.
    counts: Counts,
    /// The size of the largest segment that was ever closed on this disk.
    segment_bytes_max: u64,
    /// The numbers of the oldest closed segment and of the open one, when there last was a closed one.
    segments: Range<u64>,
    /// The newest entry that was searched for a membership, by partition; `None` if none are searched.
    searched: Option<BTreeMap<PartitionId, LogId>>,
    /// The memberships that were found since they were last taken.
    memberships: Vec<Logged>,
    deletions: Deletions,
    /// The true time since which the disk has been working without a break; `None` while it is idle.
    busy_since_ms: Option<u64>,
    /// The entries that this node has appended as a leader, since they were last taken.
    new_entries: Vec<NewEntry>,
}

/// A membership entry in a partition's log.
pub(super) struct Logged {
    pub(super) partition: u32,
    pub(super) id: LogId,
    pub(super) membership: Membership,
}

fn membership_in(entry: &LogEntry) -> Option<Membership> {
    Membership::decode(entry.payload.strip_prefix(&[MEMBERSHIP_TAG])?).ok()
}

/// Returns the entries of `log` after the one in `searched`, newest first, and moves that on.
fn appended_since(
    log: &PartitionLog,
    searched: &mut BTreeMap<PartitionId, LogId>,
) -> impl Iterator<Item = LogEntry> {
    let last = log.last();
    let before = last.and_then(|last| searched.insert(log.id(), last));
    let indexes = 0..last.map_or(0, |last| last.index + 1);
    // A snapshot writes all that is queued, so a small cache can have dropped even the newest entry.
    indexes
        .rev()
        .take_while(move |index| log.id_at(*index) > before)
        .map_while(|index| log.read(index..index + 1, usize::MAX).ok()?.pop())
}

impl State {
    /// Records the memberships among the entries that are about to be written.
    fn note_memberships(&mut self, storage: &Storage) {
        let Some(searched) = &mut self.searched else {
            return;
        };
        for partition in storage.partitions() {
            let log = storage.partition(partition);
            let found = appended_since(&log, searched).filter_map(|entry| {
                Some(Logged {
                    partition: partition.0,
                    id: entry.id,
                    membership: membership_in(&entry)?,
                })
            });
            self.memberships.extend(found);
        }
    }

    /// Records the sizes of the closed segments, which all partitions share.
    fn note_segments(&mut self, storage: &Storage) {
        if let Some(partition) = storage.partitions().first() {
            let (closed, _) = storage.partition(*partition).segments();
            let sizes = closed.iter().map(|segment| segment.bytes);
            self.segment_bytes_max = sizes.fold(self.segment_bytes_max, u64::max);
            if let Some((oldest, newest)) = closed.first().zip(closed.last()) {
                self.segments = oldest.number..newest.number + 1;
            }
            self.deletions
                .observe(storage, self.segment_bytes_max, true_time_ms());
        }
    }

    /// Returns the duration of a write and its sync. If several faults slow the disk down,
    /// the slowest one counts.
    fn sync(&self) -> Range<Duration> {
        let slowest = self.slow.values().max_by_key(|sync| sync.end);
        slowest.cloned().unwrap_or(USUAL_SYNC)
    }
}

/// Counts how often a disk was opened, and the repairs made while opening it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Counts {
    pub(super) opened: u64,
    pub(super) torn_tails: u64,
    pub(super) frames_rewritten: u64,
}

/// The data that a power cut would leave on a disk.
pub(super) struct Remains {
    storage: Storage,
    segment_bytes_max: u64,
}

impl Remains {
    /// Returns the state of the partition's entry at `index`, and how much of its log is retained.
    pub(super) fn holds(&self, partition: u32, index: u64) -> (Held, Kept) {
        let log = self.storage.partition(PartitionId(partition));
        let from = log.history_start();
        let (closed, open_bytes) = log.segments();
        let of_history = |last: Option<u64>| last.is_none_or(|last| last >= from);
        let kept = Kept {
            from,
            bytes: closed
                .iter()
                .filter(|segment| of_history(segment.last_index))
                .map(|segment| segment.bytes)
                .sum::<u64>()
                + open_bytes,
            segment_bytes_max: self.segment_bytes_max,
        };
        let held = match log.id_at(index) {
            _ if log
                .last_purged()
                .is_some_and(|purged| purged.index >= index) =>
            {
                Held::Covered
            }
            Some(id) => Held::Entry(id.term, id.node_id.0),
            None => Held::Nothing,
        };
        (held, kept)
    }

    /// Returns the term, leader and index of the partition's last entry.
    pub(super) fn last_entry(&self, partition: u32) -> Option<(u64, u64, u64)> {
        let log = self.storage.partition(PartitionId(partition));
        let last = log.last().or(log.last_purged())?;
        Some((last.term, last.node_id.0, last.index))
    }

    /// Returns the last log index with which the replica would start, or that of a dropped replica
    /// if that is higher.
    pub(super) fn last_index(&self, partition: u32) -> Option<u64> {
        let dropped = self.storage.compacted(PartitionId(partition)).dropped;
        let last = self.last_entry(partition).map(|(.., index)| index);
        // A received snapshot is synced before the purge that follows it, and a start repeats the purge.
        let snapshot = self.storage.snapshots().newest(PartitionId(partition));
        last.max(snapshot.map(|info| info.log_id.index))
            .max(dropped.map(|id| id.index))
    }

    pub(super) fn is_compacted(&self) -> bool {
        self.storage.compacted(PartitionId(0)).clean_through > 0
    }

    /// Returns the payload size of the partition's entries in `range`, up to the first gap.
    pub(super) fn payload_bytes(&self, partition: u32, range: Range<u64>) -> u64 {
        if range.is_empty() {
            return 0;
        }
        let log = self.storage.partition(PartitionId(partition));
        let entries = log.read_history(range, usize::MAX).unwrap_or_default();
        entries.iter().map(|entry| entry.payload.len() as u64).sum()
    }

    /// Returns whether the partition's log has all entries from its start on.
    pub(super) fn is_whole(&self, partition: u32) -> bool {
        let log = self.storage.partition(PartitionId(partition));
        log.history_start() <= 1
    }

    /// Returns the term and the candidate of the partition's vote.
    pub(super) fn vote(&self, partition: u32) -> Option<(u64, u64)> {
        let vote = self.storage.partition(PartitionId(partition)).vote()?;
        Some((vote.term, vote.node_id.0))
    }

    /// Returns the partition's newest membership; `None` if only a snapshot has it.
    pub(super) fn membership(&self, partition: u32) -> Option<Membership> {
        let log = self.storage.partition(PartitionId(partition));
        for index in (log.history_start()..=log.last()?.index).rev() {
            let entry = log.read_history(index..index + 1, usize::MAX).ok()?.pop()?;
            if let Some(membership) = membership_in(&entry) {
                return Some(membership);
            }
        }
        None
    }
}

impl Disk {
    pub(super) fn new(seed: u64, random: Random) -> Self {
        let files = SimFiles::new(seed);
        files.take_direct_writes(!seed.is_multiple_of(4));
        Self {
            files,
            index: SimIndex::new(),
            state: Arc::new(Mutex::new(State {
                random,
                slow: BTreeMap::new(),
                free_bytes: None,
                scarce_bytes: None,
                is_hung: false,
                is_awaited: false,
                counts: Counts::default(),
                segment_bytes_max: 0,
                segments: 0..1,
                searched: None,
                memberships: Vec::new(),
                deletions: Deletions::default(),
                busy_since_ms: None,
                new_entries: Vec::new(),
            })),
        }
    }

    /// Returns an empty disk that belongs to no machine.
    pub(super) fn scratch() -> Self {
        Self::new(0, Random::new(0, 0))
    }

    /// Returns a disk with the same contents, and none of this one's faults.
    pub(super) fn copy(&self) -> Self {
        Self {
            files: self.files.fork(0),
            index: self.index.fork(),
            ..Self::scratch()
        }
    }

    /// Returns the bytes of each file, and of each value in the index.
    pub(super) fn contents(&self) -> Vec<Vec<u8>> {
        let names = self.files.names();
        let mut all = Vec::from_iter(names.iter().filter_map(|name| self.files.bytes(name)));
        let index = self.index.fork();
        index.tamper(|map| all.extend(map.values().cloned()));
        all
    }

    /// Durably replaces the files and the index with those of `other`. No storage may be open.
    pub(super) fn replace_contents(&self, other: &Self) {
        // This settles the removals that were not synced.
        self.crash(Crash::Power);
        for name in self.files.names() {
            self.files.tamper_remove(&name);
        }
        for name in other.files.names() {
            let bytes = other.files.bytes(&name).unwrap_or_default();
            self.files.tamper(&name, |file| *file = bytes);
        }
        let index = other.index.fork();
        index.tamper(|new| self.index.tamper(|old| std::mem::swap(old, new)));
        self.state.lock().segments = 0..1;
    }

    /// Returns the memberships that were appended since the last call. The first call starts the
    /// search, which other worlds need not pay for.
    pub(super) fn take_memberships(&self) -> Vec<Logged> {
        let mut state = self.state.lock();
        state.searched.get_or_insert_default();
        std::mem::take(&mut state.memberships)
    }

    pub(super) fn take_new_entries(&self) -> Vec<NewEntry> {
        std::mem::take(&mut self.state.lock().new_entries)
    }

    /// Returns the checker of the latest process's deletions.
    pub(super) fn deletions(&self) -> MappedMutexGuard<'_, Deletions> {
        MutexGuard::map(self.state.lock(), |state| &mut state.deletions)
    }

    /// Returns the numbers of the oldest segment and of the open one.
    pub(super) fn segments(&self) -> Range<u64> {
        self.state.lock().segments.clone()
    }

    /// Makes each write and its sync take a time in the range `sync`, until `fault` is over.
    pub(super) fn slow_down(&self, fault: u64, sync: Range<Duration>) {
        self.state.lock().slow.insert(fault, sync);
    }

    pub(super) fn speed_up(&self, fault: u64) {
        self.state.lock().slow.remove(&fault);
    }

    /// Keeps the free space at `bytes`, whatever is written. `None` makes the disk large.
    pub(super) fn set_free_bytes(&self, bytes: Option<u64>) {
        self.state.lock().free_bytes = bytes;
        self.reset_capacity();
    }

    /// Keeps the free space at `bytes` during a shortage. `None` ends the shortage.
    pub(super) fn set_scarce_bytes(&self, bytes: Option<u64>) {
        self.state.lock().scarce_bytes = bytes;
        self.reset_capacity();
    }

    fn reported_free_bytes(&self) -> Option<u64> {
        let state = self.state.lock();
        state.scarce_bytes.or(state.free_bytes)
    }

    /// Does the same as [`Self::resize`], whether or not a storage is open.
    fn reset_capacity(&self) {
        let capacity = self.reported_free_bytes().map(|free_bytes| {
            let names = self.files.names();
            let files = names.iter().filter_map(|name| self.files.bytes(name));
            free_bytes + files.map(|file| file.len() as u64).sum::<u64>()
        });
        self.files.set_capacity(capacity);
    }

    pub(super) fn free_bytes(&self) -> Option<u64> {
        self.state.lock().free_bytes
    }

    /// Makes the capacity of a small disk follow its contents.
    fn resize(&self, storage: &Storage) {
        if let Some(free_bytes) = self.reported_free_bytes()
            && let Ok(space) = storage.disk_space()
        {
            let used_bytes = space.total_bytes - space.free_bytes;
            self.files.set_capacity(Some(used_bytes + free_bytes));
        }
    }

    /// Lets no write to the log complete from now on, also after a restart.
    pub(super) fn hang(&self) {
        self.state.lock().is_hung = true;
    }

    pub(super) fn is_hung(&self) -> bool {
        self.state.lock().is_hung
    }

    /// Returns whether a write waits for the hung disk. Without one, the node cannot notice.
    pub(super) fn is_awaited(&self) -> bool {
        self.state.lock().is_awaited
    }

    /// Lets the next `after` syncs succeed, and makes the following sync fail.
    pub(super) fn fail_a_sync(&self, after: u64) {
        self.files.fail_sync_after(after);
    }

    pub(super) fn syncs_failed(&self) -> u64 {
        self.files.syncs_failed()
    }

    /// Cuts the power in the middle of the nth mutating disk operation from now, where n is
    /// `operations`.
    pub(super) fn stop_after(&self, operations: u64) {
        self.files.crash_after(operations);
    }

    /// Cancels a planned failed sync or power cut that has not happened yet.
    pub(super) fn disarm(&self) {
        self.files.disarm();
    }

    /// Returns whether a planned power cut has happened.
    pub(super) fn is_down(&self) -> bool {
        self.files.crashed()
    }

    pub(super) fn counts(&self) -> Counts {
        self.state.lock().counts
    }

    /// Returns what would survive if the power were cut now.
    pub(super) fn remains(&self) -> Result<Remains, huntlog_storage::OpenError> {
        let files = self.files.fork_durable(0);
        let (storage, _) = Storage::open_simulated(&files, &SimIndex::new(), offline_options())?;
        let segment_bytes_max = self.state.lock().segment_bytes_max;
        Ok(Remains {
            storage,
            segment_bytes_max,
        })
    }

    /// Opens the storage for a caller that drives it, as a restore does.
    pub(super) fn open_offline(&self) -> Result<Storage, huntlog_storage::OpenError> {
        Ok(Storage::open_simulated(&self.files, &self.index, offline_options())?.0)
    }

    /// Returns whether syncs take longer than usual.
    pub(super) fn is_slow(&self) -> bool {
        !self.state.lock().slow.is_empty()
    }

    /// Applies a crash of the process or of the machine to the disk's contents. A power cut
    /// can lose unsynced writes.
    pub(super) fn crash(&self, crash: Crash) {
        self.files.restart(crash);
        let unsynced = self.index.unsynced_batches() as u64;
        let kept = match crash {
            Crash::Process => unsynced,
            Crash::Power => self.state.lock().random.below(unsynced + 1),
        };
        self.index
            .crash(usize::try_from(kept).expect("not more than there are"));
    }

    /// Opens the storage on the disk, and drives it from a task of this runtime.
    pub(super) fn open(
        &self,
        node: NodeId,
        options: Options,
    ) -> Result<(Storage, OpenReport), huntlog_storage::OpenError> {
        let (work, appended) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
        let waiters = [work.clone(), appended.clone()];
        let options = Options {
            segment_bytes: SEGMENT_BYTES,
            reserve_bytes: 0,
            on_queued: Some(Arc::new(move || {
                waiters.iter().for_each(|waiter| waiter.notify_one())
            })),
            ..options
        };
        let (storage, report) = Storage::open_simulated(&self.files, &self.index, options)?;
        {
            let counts = &mut self.state.lock().counts;
            counts.opened += 1;
            counts.torn_tails += u64::from(report.cut.is_some());
            counts.frames_rewritten += report.frames_rewritten as u64;
        }
        self.state.lock().is_awaited = false;
        self.resize(&storage);
        tokio::spawn(drive(storage.clone(), self.clone(), work));
        tokio::spawn(watch_stamps(storage.clone(), self.clone(), node, appended));
        Ok((storage, report))
    }
}

fn offline_options() -> Options {
    Options {
        segment_bytes: SEGMENT_BYTES,
        reserve_bytes: 0,
        data_version_max: LATEST_LEVEL,
        ..Options::default()
    }
}

/// Runs the storage's work step by step. If work is queued, it sleeps before the step to
/// simulate disk latency.
async fn drive(storage: Storage, disk: Disk, work: Arc<Notify>) {
    let state = &disk.state;
    loop {
        let idle_from_ms = true_time_ms();
        // A notification and a time-out both mean: look for work.
        let _ = tokio::time::timeout(IDLE, work.notified()).await;
        if true_time_ms() > idle_from_ms {
            state.lock().busy_since_ms = None;
        }
        loop {
            if storage.queued() > 0 {
                let takes = {
                    let mut state = state.lock();
                    state.busy_since_ms.get_or_insert_with(true_time_ms);
                    let range = state.sync();
                    state.random.within(&range)
                };
                tokio::time::sleep(takes).await;
                if disk.is_hung() {
                    state.lock().is_awaited = true;
                    // The task keeps its handle of the storage, as a blocked thread would.
                    std::future::pending::<()>().await;
                }
            }
            state.lock().note_segments(&storage);
            state.lock().note_memberships(&storage);
            let has_worked = storage.step();
            disk.resize(&storage);
            if !has_worked {
                break;
            }
        }
    }
}

fn raised_level(entry: &LogEntry) -> Option<u32> {
    let entry = EntryRef::decode(entry_data(&entry.payload).ok()??).ok()?;
    match entry.commands().next()?.decode().ok()? {
        CommandRef::RaiseLevel { level, .. } => Some(level),
        _ => None,
    }
}

/// Records the entries that `node` appends as a leader, at once even if its disk is slow.
async fn watch_stamps(storage: Storage, disk: Disk, node: NodeId, appended: Arc<Notify>) {
    let last_of = |id| Some((id, storage.partition(id).last()?));
    let mut searched = storage
        .partitions()
        .into_iter()
        .filter_map(last_of)
        .collect();
    disk.state.lock().busy_since_ms = None;
    loop {
        appended.notified().await;
        let (mut state, now_ms) = (disk.state.lock(), true_time_ms());
        // A stamped entry can have waited for Raft, while Raft waited for the disk.
        let earliest_ms = state.busy_since_ms.unwrap_or(now_ms);
        for partition in storage.partitions() {
            let log = storage.partition(partition);
            let own = appended_since(&log, &mut searched).filter(|entry| entry.id.node_id == node);
            state.new_entries.extend(own.filter_map(|entry| {
                let (stamp_ms, latest_ms) = times_of(&entry)?;
                Some(NewEntry {
                    partition,
                    index: entry.id.index,
                    stamp_ms,
                    latest_ms,
                    stamped_ms: earliest_ms..=now_ms,
                    raises_to: raised_level(&entry),
                })
            }));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_stays_slow_until_all_its_slowdowns_end() {
        let disk = Disk::new(1, Random::new(1, 1));
        let (slow, slower) = (
            Duration::from_millis(10)..Duration::from_millis(20),
            Duration::from_secs(1)..Duration::from_secs(2),
        );
        disk.slow_down(1, slower.clone());
        disk.slow_down(2, slow.clone());
        assert_eq!(disk.state.lock().sync(), slower);
        disk.speed_up(1);
        assert_eq!(disk.state.lock().sync(), slow);
        assert!(disk.is_slow());
        disk.speed_up(2);
        assert_eq!(disk.state.lock().sync(), USUAL_SYNC);
        assert!(!disk.is_slow());
    }
}
