//! The indexer and its queue of index changes. Log writes are acknowledged without waiting for
//! them to be indexed.

use crate::index::keys::{claims, committed, record};
use crate::index::{Index, IndexError, IndexOperation, IndexUpdates, IndexWriter};
use crate::limits::{INDEX_STEP_MAX, UNINDEXED_BYTES_MAX, UNINDEXED_ENTRIES_MAX};
use crate::live::Partitions;
use crate::ranges::RangeSet;
use bytes::Bytes;
use huntlog_ids::PartitionId;
use parking_lot::{Condvar, Mutex, MutexGuard, RwLock};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::time::{Duration, Instant};

/// Time for which the indexer waits for more changes before it does a step. Fewer, larger
/// steps cost less, and queued changes are readable anyway.
const GATHER: Duration = Duration::from_millis(100);
/// Queued bytes that end this wait. Entries stay in memory until they are indexed.
const GATHER_BYTES: usize = 2 << 20;
/// Largest number of pending records that one read returns.
const PENDING_RECORDS_READ: usize = 1024;

#[derive(Default)]
pub(crate) struct IndexQueue {
    state: Mutex<QueueState>,
    work: Condvar,
    room: Condvar,
}

#[derive(Default)]
struct QueueState {
    batches: VecDeque<UnindexedBatch>,
    records: VecDeque<PendingRecord>,
    /// The latest pending record of each entry, with the sequence number under which it is
    /// queued in `records`.
    pending: BTreeMap<(PartitionId, u64), (u64, Bytes)>,
    committed: BTreeSet<PartitionId>,
    /// Number of entry changes that are queued or in the current step. `bytes` is the size
    /// of these changes and of the records.
    entries: usize,
    bytes: usize,
    numbers: u64,
    /// Whether a caller is waiting, so the indexer must not delay its step to gather more
    /// changes.
    urgent: bool,
    busy: bool,
    /// Whether a thread drains the queue. Only then do writers wait for room
    /// (backpressure).
    attended: bool,
}

/// The index changes that follow from one batch of the log.
pub(crate) struct UnindexedBatch {
    pub updates: IndexUpdates,
    /// A stamp (sequence number): all operations up to and including it are in this batch or an
    /// earlier one.
    pub stamp: u64,
    pub bytes: usize,
}

struct PendingRecord {
    number: u64,
    partition: PartitionId,
    index: u64,
    bytes: usize,
}

#[derive(Default)]
struct Work {
    batches: Vec<UnindexedBatch>,
    records: Vec<(PendingRecord, Bytes)>,
    committed: BTreeSet<PartitionId>,
    entries: usize,
    bytes: usize,
}

impl IndexQueue {
    /// Locks the state. If a thread drains the queue, waits first while the queue is full.
    fn lock_with_room(&self, is_full: fn(&QueueState) -> bool) -> MutexGuard<'_, QueueState> {
        let mut state = self.state.lock();
        while state.attended && is_full(&state) {
            state.urgent = true;
            self.work.notify_one();
            self.room.wait(&mut state);
        }
        state
    }

    /// Accounts for `bytes` of work that is about to be queued. An indexer that is gathering is
    /// woken only once it has enough, since a wake-up costs more than indexing an entry.
    fn announce(&self, state: &mut QueueState, bytes: usize) {
        state.bytes += bytes;
        if state.is_idle() || state.bytes >= GATHER_BYTES {
            self.work.notify_one();
        }
    }

    /// Queues the changes from a batch, once there is room.
    pub(crate) fn push_batch(&self, batch: UnindexedBatch) {
        let mut state = self.lock_with_room(|state| {
            state.entries > UNINDEXED_ENTRIES_MAX || state.bytes > UNINDEXED_BYTES_MAX
        });
        self.announce(&mut state, batch.bytes);
        state.entries += batch.updates.operations.len();
        state.batches.push_back(batch);
    }

    /// Whether [`Self::push_records`] would wait for room.
    pub(crate) fn is_full(&self) -> bool {
        self.state.lock().bytes > UNINDEXED_BYTES_MAX
    }

    /// Queues records, once there is room.
    pub(crate) fn push_records(&self, partition: PartitionId, records: &[(u64, Bytes)]) {
        let mut state = self.lock_with_room(|state| state.bytes > UNINDEXED_BYTES_MAX);
        for (index, record) in records {
            state.numbers += 1;
            let number = state.numbers;
            self.announce(&mut state, record.len());
            state.records.push_back(PendingRecord {
                number,
                partition,
                index: *index,
                bytes: record.len(),
            });
            state
                .pending
                .insert((partition, *index), (number, record.clone()));
        }
    }

    /// Queues the partition's committed id, which has changed.
    pub(crate) fn committed(&self, partition: PartitionId) {
        let mut state = self.state.lock();
        self.announce(&mut state, 0);
        state.committed.insert(partition);
    }

    /// Returns the first records of the range that are not in the index yet, up to a limit.
    pub(crate) fn pending_records(
        &self,
        partition: PartitionId,
        range: Range<u64>,
    ) -> Vec<(u64, Bytes)> {
        let state = self.state.lock();
        let found = state
            .pending
            .range((partition, range.start)..(partition, range.end));
        found
            .take(PENDING_RECORDS_READ)
            .map(|((_, index), (_, record))| (*index, record.clone()))
            .collect()
    }

    /// Closes the queue: writers no longer wait for room, and the thread ends once the
    /// queue is empty.
    pub(crate) fn close(&self) {
        let mut state = self.state.lock();
        state.attended = false;
        self.work.notify_all();
        self.room.notify_all();
    }

    /// Returns `true` if nothing is queued or in progress; otherwise asks for a step now.
    pub(crate) fn hurry(&self) -> bool {
        let mut state = self.state.lock();
        if state.is_idle() && !state.busy {
            return true;
        }
        state.urgent = true;
        self.work.notify_all();
        false
    }

    /// Waits for work, then briefly for more work to gather. Returns `false` when the queue is
    /// closed and empty.
    pub(crate) fn wait(&self) -> bool {
        let mut state = self.state.lock();
        while state.is_idle() {
            if !state.attended {
                return false;
            }
            self.work.wait(&mut state);
        }
        let until = Instant::now() + GATHER;
        while !state.urgent && state.attended && state.bytes < GATHER_BYTES {
            if self.work.wait_until(&mut state, until).timed_out() {
                break;
            }
        }
        true
    }

    /// Takes a limited part of the queue, oldest first, so that every step makes room.
    fn take_work(&self) -> Option<Work> {
        let mut state = self.state.lock();
        if state.is_idle() {
            state.urgent = false;
            return None;
        }
        state.busy = true;
        let mut work = Work {
            committed: std::mem::take(&mut state.committed),
            ..Work::default()
        };
        while work.entries < INDEX_STEP_MAX
            && let Some(next) = state.batches.pop_front()
        {
            work.entries += next.updates.operations.len();
            work.bytes += next.bytes;
            work.batches.push(next);
        }
        let count = state.records.len().min(INDEX_STEP_MAX);
        let taken: Vec<PendingRecord> = state.records.drain(..count).collect();
        for pending in taken {
            work.bytes += pending.bytes;
            // An overwritten record is skipped: only the latest version is written.
            if let Some((number, record)) = state.pending.get(&(pending.partition, pending.index))
                && *number == pending.number
            {
                let record = record.clone();
                work.records.push((pending, record));
            }
        }
        state.urgent &= !state.is_idle();
        Some(work)
    }

    /// Removes indexed work from the queue.
    fn finish(&self, work: &Work) {
        let mut state = self.state.lock();
        for (record, _) in &work.records {
            let place = (record.partition, record.index);
            if state
                .pending
                .get(&place)
                .is_some_and(|(number, _)| *number == record.number)
            {
                state.pending.remove(&place);
            }
        }
        state.busy = false;
        state.entries -= work.entries;
        state.bytes -= work.bytes;
        self.room.notify_all();
    }
}

impl QueueState {
    fn is_idle(&self) -> bool {
        self.batches.is_empty() && self.records.is_empty() && self.committed.is_empty()
    }
}

/// The index, and the queue of changes that are written to it step by step.
pub(crate) struct Indexer {
    pub queue: IndexQueue,
    /// `None` once closed, so that the database is released while handles still exist.
    index: RwLock<Option<Index>>,
    /// For each partition, the ranges of log indexes whose records are in the index. Queued
    /// records do not count.
    claimed: Mutex<BTreeMap<PartitionId, RangeSet>>,
}

impl Indexer {
    /// Creates the indexer; `attended` says whether a thread drains its queue.
    pub(crate) fn new(
        index: Index,
        claimed: BTreeMap<PartitionId, RangeSet>,
        attended: bool,
    ) -> Self {
        let state = Mutex::new(QueueState {
            attended,
            ..QueueState::default()
        });
        Self {
            queue: IndexQueue {
                state,
                ..IndexQueue::default()
            },
            index: RwLock::new(Some(index)),
            claimed: Mutex::new(claimed),
        }
    }

    /// The index, unless it is closed.
    pub(crate) fn index(&self) -> Option<Index> {
        self.index.read().clone()
    }

    pub(crate) fn sync(&self) -> Result<(), IndexError> {
        self.index().map_or(Ok(()), |index| index.sync())
    }

    pub(crate) fn close(&self) {
        *self.index.write() = None;
    }

    /// Moves a limited part of the queue into the index; `false` if the queue was empty.
    pub(crate) fn step(&self, partitions: &Partitions) -> Result<bool, IndexError> {
        let Some(index) = self.index() else {
            return Ok(false);
        };
        let Some(work) = self.queue.take_work() else {
            return Ok(false);
        };
        let mut writer = IndexWriter::new(&index);
        self.write(&mut writer, &work, partitions)?;
        self.queue.finish(&work);
        if let Some(last) = work.batches.last() {
            partitions.evict(last.stamp);
        }
        Ok(true)
    }

    fn write(
        &self,
        writer: &mut IndexWriter,
        work: &Work,
        partitions: &Partitions,
    ) -> Result<(), IndexError> {
        let mut claimed = self.claimed.lock();
        for UnindexedBatch { updates, .. } in &work.batches {
            writer.updates(updates)?;
            for operation in &updates.operations {
                let (partition, range) = match operation {
                    IndexOperation::Put { .. } => continue,
                    IndexOperation::Remove { partition, range } => (partition, range.clone()),
                    IndexOperation::Release { partition, before } => (partition, 0..*before),
                };
                if let Some(kept) = claimed.get_mut(partition) {
                    kept.remove(range);
                }
            }
        }
        writer.at_boundary();
        for (pending, bytes) in &work.records {
            for (chunk, value) in record::values(bytes).into_iter().enumerate() {
                let chunk = u16::try_from(chunk).expect("records are limited to RECORD_BYTES_MAX");
                writer.changes.put(
                    &record::key(pending.partition, pending.index, chunk),
                    &value,
                );
            }
            let kept = claimed.entry(pending.partition).or_default();
            kept.insert(pending.index..pending.index + 1);
            writer.claim(pending.partition, claims::value(kept));
            writer.flush_if_full()?;
        }
        for partition in &work.committed {
            let durable = partitions.get(*partition).live.read().durable_committed();
            match durable {
                Some(id) => writer
                    .changes
                    .put(&committed::key(*partition), &committed::value(id)),
                None => writer.changes.remove(&committed::key(*partition)),
            }
        }
        writer.flush()
    }
}
