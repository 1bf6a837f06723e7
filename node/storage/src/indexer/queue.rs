//! The queue of index changes.
//!
//! Changes wait here until they fill some blocks, or until the index is synced. Otherwise a quiet log
//! would rewrite its last block for every entry. Queued changes are readable, and after a crash they
//! are replayed from the log. Committed ids cannot be replayed, so they never wait for a block.

use crate::index::{IndexOperation, IndexUpdates};
use crate::limits::{BLOCK_ENTRIES, UNINDEXED_ENTRIES_MAX};
use bytes::Bytes;
use huntlog_ids::PartitionId;
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::time::{Duration, Instant};

/// Time for which the indexer waits for more changes before it does a step. Fewer, larger
/// steps cost less, and queued changes are readable anyway.
const GATHER: Duration = Duration::from_millis(100);
/// Queued bytes that end this wait. Entries stay in memory until they are indexed.
const GATHER_BYTES: usize = 2 << 20;
/// The entries and records that are held back for each active partition: two blocks of both.
const HELD_ITEMS: u64 = 4 * BLOCK_ENTRIES;
/// Pause between two steps of the index's maintenance, which leaves the CPU and the index to others.
const MAINTENANCE_PAUSE: Duration = Duration::from_millis(10);
/// Time after which an idle indexer does a step, in case failed maintenance is due again.
const IDLE_PAUSE: Duration = Duration::from_secs(10);
/// Largest number of pending records that one read returns.
const PENDING_RECORDS_READ: usize = 1024;

pub(crate) struct IndexQueue {
    state: Mutex<QueueState>,
    work: Condvar,
    room: Condvar,
    bytes_max: usize,
}

#[derive(Default)]
struct QueueState {
    /// The batches, each with its sequence number.
    batches: VecDeque<(u64, UnindexedBatch)>,
    records: VecDeque<PendingRecord>,
    /// The latest pending record of each entry, with the sequence number under which it is
    /// queued in `records`.
    pending: BTreeMap<(PartitionId, u64), (u64, Bytes)>,
    committed: BTreeSet<PartitionId>,
    /// Number of entry changes that are queued or in the current step. `bytes` is the size
    /// of these changes and of the records.
    entries: usize,
    bytes: usize,
    /// The sequence number of the last change that was queued.
    numbers: u64,
    /// The sequence number through which changes are no longer held back.
    due_through: u64,
    /// The sequence number through which all changes are in the index.
    indexed_through: u64,
    /// Whether changes are held back at all, which pays only if the index has blocks.
    holds_back: bool,
    held_items: u64,
    held_partitions: BTreeSet<PartitionId>,
    needs_maintenance: bool,
    /// Whether a caller is waiting, so the indexer must not delay its step to gather more
    /// changes.
    urgent: bool,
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

pub(super) struct PendingRecord {
    number: u64,
    pub partition: PartitionId,
    pub index: u64,
    bytes: usize,
}

#[derive(Default)]
pub(super) struct Work {
    pub batches: Vec<UnindexedBatch>,
    pub records: Vec<(PendingRecord, Bytes)>,
    pub committed: BTreeSet<PartitionId>,
    /// The sequence number through which this work completes the index.
    through: u64,
    entries: usize,
    bytes: usize,
}

impl IndexQueue {
    /// Creates the queue; `attended` says whether a thread drains it.
    pub(crate) fn new(attended: bool, bytes_max: usize) -> Self {
        let state = QueueState {
            attended,
            ..QueueState::default()
        };
        Self {
            state: Mutex::new(state),
            work: Condvar::new(),
            room: Condvar::new(),
            bytes_max,
        }
    }

    /// Sets whether changes are held back until they fill some blocks.
    pub(crate) fn hold_back(&self, holds_back: bool) {
        self.change(&mut self.state.lock(), |state| {
            state.holds_back = holds_back
        });
    }

    pub(super) fn request_maintenance(&self) {
        self.state.lock().needs_maintenance = true;
        self.work.notify_one();
    }

    pub(super) fn take_maintenance_request(&self) -> bool {
        std::mem::take(&mut self.state.lock().needs_maintenance)
    }

    /// Locks the state. If a thread drains the queue, waits first while the queue is full.
    fn lock_with_room(&self, is_full: impl Fn(&QueueState) -> bool) -> MutexGuard<'_, QueueState> {
        let mut state = self.state.lock();
        while state.attended && is_full(&state) {
            state.make_all_due();
            state.urgent = true;
            self.work.notify_one();
            self.room.wait(&mut state);
        }
        state
    }

    /// Changes the state, and wakes the indexer if it has work now. An indexer that is gathering is
    /// woken only once it has enough, since a wake-up costs more than indexing an entry.
    fn change(&self, state: &mut QueueState, change: impl FnOnce(&mut QueueState)) {
        let was_idle = state.is_idle();
        change(state);
        let is_large = state.bytes >= GATHER_BYTES;
        let fills_blocks = state.held_items > HELD_ITEMS * state.held_partitions.len() as u64;
        if is_large || fills_blocks || !state.holds_back {
            state.make_all_due();
        }
        if is_large || (was_idle && !state.is_idle()) {
            self.work.notify_one();
        }
    }

    /// Queues the changes from a batch, once there is room.
    pub(crate) fn push_batch(&self, batch: UnindexedBatch) {
        let mut state = self.lock_with_room(|state| {
            state.entries > UNINDEXED_ENTRIES_MAX || state.bytes > self.bytes_max
        });
        self.change(&mut state, |state| {
            state.numbers += 1;
            state.bytes += batch.bytes;
            state.entries += batch.updates.operations.len();
            for operation in &batch.updates.operations {
                match operation {
                    IndexOperation::Put { partition, .. } => state.hold(*partition),
                    IndexOperation::Remove { .. } | IndexOperation::Release { .. } => {
                        state.make_all_due()
                    }
                }
            }
            state.batches.push_back((state.numbers, batch));
        });
    }

    /// Whether [`Self::push_records`] would wait for room.
    pub(crate) fn is_full(&self) -> bool {
        self.state.lock().bytes > self.bytes_max
    }

    /// Queues records, once there is room.
    pub(crate) fn push_records(&self, partition: PartitionId, records: &[(u64, Bytes)]) {
        let mut state = self.lock_with_room(|state| state.bytes > self.bytes_max);
        self.change(&mut state, |state| {
            for (index, record) in records {
                state.numbers += 1;
                let number = state.numbers;
                state.bytes += record.len();
                state.hold(partition);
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
        });
    }

    /// Queues the partition's committed id, which has changed.
    pub(crate) fn committed(&self, partition: PartitionId) {
        self.change(&mut self.state.lock(), |state| {
            state.committed.insert(partition);
        });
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

    /// Asks that everything queued so far be indexed now. Returns a number for [`Self::has_indexed`].
    pub(crate) fn hurry(&self) -> u64 {
        let mut state = self.state.lock();
        // A number of its own forces a step, which also writes the committed ids.
        state.numbers += 1;
        state.make_all_due();
        state.urgent = true;
        self.work.notify_all();
        state.numbers
    }

    pub(crate) fn has_indexed(&self, number: u64) -> bool {
        self.state.lock().indexed_through >= number
    }

    /// Waits for work, then briefly for more work to gather. Returns `false` when the queue is
    /// closed and empty.
    pub(crate) fn wait(&self) -> bool {
        let mut state = self.state.lock();
        while state.is_idle() {
            if !state.attended {
                return false;
            }
            if state.needs_maintenance || self.work.wait_for(&mut state, IDLE_PAUSE).timed_out() {
                break;
            }
        }
        let pause = if state.needs_maintenance {
            MAINTENANCE_PAUSE
        } else {
            GATHER
        };
        let until = Instant::now() + pause;
        while !state.urgent && state.attended && state.bytes < GATHER_BYTES {
            if self.work.wait_until(&mut state, until).timed_out() {
                break;
            }
        }
        true
    }

    /// Takes a limited part of the queue, oldest first, so that every step makes room.
    pub(super) fn take_work(&self) -> Option<Work> {
        let mut state = self.state.lock();
        if state.is_idle() {
            state.urgent = false;
            return None;
        }
        // A step that writes blocks anyway also takes the changes that have come since.
        let limit = if state.has_due_changes() {
            state.make_all_due();
            threshold!(INDEX_STEP_MAX)
        } else {
            0
        };
        let mut work = Work {
            committed: std::mem::take(&mut state.committed),
            ..Work::default()
        };
        while work.entries < limit
            && let Some((_, next)) = state.batches.pop_front()
        {
            work.entries += next.updates.operations.len();
            work.bytes += next.bytes;
            work.batches.push(next);
        }
        // No record may overtake a batch, because a truncation in that batch would remove it.
        let first_batch = state.batches.front().map(|(number, _)| *number);
        let count = (state.records.iter().take(limit))
            .take_while(|record| first_batch.is_none_or(|batch| record.number < batch))
            .count();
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
        let first_record = state.records.front().map(|record| record.number);
        let first_left = first_batch.into_iter().chain(first_record).min();
        crossed!(INDEX_STEP_MAX if limit > 0 && first_left.is_some());
        work.through = first_left.map_or(state.numbers, |number| number - 1);
        state.urgent &= work.through < state.due_through;
        Some(work)
    }

    /// Removes indexed work from the queue.
    pub(super) fn finish(&self, work: &Work) {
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
        state.indexed_through = work.through;
        state.entries -= work.entries;
        state.bytes -= work.bytes;
        self.room.notify_all();
    }
}

impl QueueState {
    fn is_idle(&self) -> bool {
        !self.has_due_changes() && self.committed.is_empty()
    }

    fn has_due_changes(&self) -> bool {
        self.indexed_through < self.due_through
    }

    fn hold(&mut self, partition: PartitionId) {
        self.held_items += 1;
        self.held_partitions.insert(partition);
    }

    fn make_all_due(&mut self) {
        self.due_through = self.numbers;
        self.held_items = 0;
        self.held_partitions.clear();
    }
}
