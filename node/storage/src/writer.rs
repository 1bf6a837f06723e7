//! The one queue of all partitions' writes, and the writer's step.
//!
//! Each partition's writes become durable in the order in which they were queued. Those of
//! different partitions can overtake each other when more is queued than one batch holds.

use crate::engine::Engine;
use crate::error::{FatalError, WriteError};
use crate::indexer::UnindexedBatch;
use crate::live::Partitions;
use crate::options::BatchStats;
use crate::segment::{Frame, FrameKind};
use crate::segment_files::SegmentFiles;
use huntlog_ids::PartitionId;
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// The callback of a write, called once: when the write is durable, or when it has failed. It
/// must return quickly and not block, since it runs on the writer thread. For a refused write,
/// it runs on the caller's thread.
pub type Done = Box<dyn FnOnce(Result<(), WriteError>) + Send>;

/// A callback that is called once, when the queue has room again or is closed.
pub(crate) type Room = Box<dyn FnOnce() + Send>;

/// A queued write: frames of one partition that are written in one batch.
pub(crate) struct Operation {
    /// Sequence number of the operation since the start, from 1; entries in the tail carry
    /// it.
    pub stamp: u64,
    partition: PartitionId,
    pub frames: Vec<Frame>,
    pub bytes: usize,
    pub done: Option<Done>,
}

impl Operation {
    pub(crate) fn finish(mut self, result: Result<(), WriteError>) {
        if let Some(done) = self.done.take() {
            done(result);
        }
    }
}

#[derive(Default)]
pub(crate) struct WriteQueue {
    state: Mutex<QueueState>,
    work: Condvar,
    /// Start of the write under way.
    writing_since: Mutex<Option<Instant>>,
}

#[derive(Default)]
struct QueueState {
    operations: VecDeque<Operation>,
    /// Callbacks that wait for room.
    waiting: Vec<Room>,
    /// Bytes queued or being written.
    bytes: usize,
    bytes_max: usize,
    stamps: u64,
    refusing: bool,
    /// Whether the last batch left the oldest operation in the queue.
    oldest_overtaken: bool,
    /// The time since which operations have been queued without a batch being taken.
    queued_since: Option<Instant>,
}

/// The operations of one batch, in the order in which they were queued.
struct Taken {
    operations: Vec<Operation>,
    /// All operations up to and including this stamp are in this batch or an earlier one.
    stamp: u64,
    /// The number of operations left in the queue.
    queued: usize,
}

impl WriteQueue {
    fn new(bytes_max: usize) -> Self {
        let state = QueueState {
            bytes_max,
            ..QueueState::default()
        };
        Self {
            state: Mutex::new(state),
            ..Self::default()
        }
    }

    /// Calls `room` once no more than the limit is queued: at once if there is
    /// room now, otherwise as soon as the writer has made room.
    pub(crate) fn when_room(&self, room: Room) {
        let mut state = self.state.lock();
        if state.has_room() {
            drop(state);
            room();
        } else {
            state.waiting.push(room);
        }
    }

    /// Queues consecutive operations, all or none, and returns the first one's stamp.
    /// `done` is called when the last one is durable. If the queue is closed, returns
    /// `done` as the error.
    pub(crate) fn push(
        &self,
        partition: PartitionId,
        operations: Vec<Vec<Frame>>,
        done: Done,
    ) -> Result<u64, Done> {
        let mut state = self.state.lock();
        if state.refusing {
            return Err(done);
        }
        let first_stamp = state.stamps + 1;
        for frames in operations {
            state.stamps += 1;
            let bytes = frames.iter().map(Frame::encoded_bytes).sum();
            state.bytes += bytes;
            let stamp = state.stamps;
            state.operations.push_back(Operation {
                stamp,
                partition,
                frames,
                bytes,
                done: None,
            });
        }
        if let Some(last) = state.operations.back_mut() {
            last.done = Some(done);
            state.queued_since.get_or_insert_with(Instant::now);
        }
        self.work.notify_one();
        Ok(first_stamp)
    }

    /// Takes the operations of the next batch: up to the batch limit, and at least one if
    /// any is queued.
    fn take_operations(&self) -> Taken {
        let mut state = self.state.lock();
        let operations = match state.bytes <= threshold!(BATCH_BYTES_MAX) {
            true => state.operations.drain(..).collect(),
            false => state.take_fair_shares(),
        };
        let oldest = state.operations.front().map(|oldest| oldest.stamp);
        state.queued_since = oldest.map(|_| Instant::now());
        let stamp = oldest.map_or(state.stamps, |oldest| oldest - 1);
        state.oldest_overtaken = operations.first().is_some_and(|first| first.stamp > stamp);
        Taken {
            operations,
            stamp,
            queued: state.operations.len(),
        }
    }

    /// Puts the operations of a failed batch back at the front, for [`Self::abandon`].
    fn put_back(&self, batch: Vec<Operation>) {
        let mut state = self.state.lock();
        for operation in batch.into_iter().rev() {
            state.operations.push_front(operation);
        }
    }

    fn release(&self, bytes: usize) {
        let mut state = self.state.lock();
        state.bytes -= bytes.min(state.bytes);
        tell_of_room(state);
    }

    /// Waits for work; `false` when the queue is closed and empty.
    pub(crate) fn wait(&self) -> bool {
        let mut state = self.state.lock();
        while state.operations.is_empty() {
            if state.refusing {
                return false;
            }
            self.work.wait(&mut state);
        }
        true
    }

    /// Closes the queue; operations in it are still written.
    pub(crate) fn close(&self) {
        let mut state = self.state.lock();
        state.refusing = true;
        self.work.notify_all();
        tell_of_room(state);
    }

    /// Closes the queue and takes out its operations.
    pub(crate) fn abandon(&self) -> Vec<Operation> {
        let mut state = self.state.lock();
        state.refusing = true;
        state.bytes = 0;
        state.queued_since = None;
        self.work.notify_all();
        let abandoned = state.operations.drain(..).collect();
        tell_of_room(state);
        abandoned
    }

    /// Age of the write under way, or else of the wait for the next; see
    /// [`crate::Storage::write_age`]. A simulated disk spends its time before the write.
    pub(crate) fn write_age(&self) -> Duration {
        let writing_since = *self.writing_since.lock();
        let since = writing_since.or_else(|| self.state.lock().queued_since);
        since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    pub(crate) fn queued(&self) -> usize {
        self.state.lock().operations.len()
    }
}

impl QueueState {
    /// Takes a batch by fair queueing: a round robin between the partitions, byte by byte.
    /// Votes and other small writes thus go first, though never before their own partition's
    /// earlier writes.
    fn take_fair_shares(&mut self) -> Vec<Operation> {
        // Operations are ordered by their turn: the bytes queued in their partition, up to and
        // including the operation itself.
        let mut queued_bytes = BTreeMap::<PartitionId, usize>::new();
        let mut turns = Vec::with_capacity(self.operations.len());
        for (position, operation) in self.operations.iter().enumerate() {
            let bytes = queued_bytes.entry(operation.partition).or_default();
            *bytes += operation.bytes;
            // The oldest operation goes first once it has been overtaken. Otherwise, an
            // operation that needs a whole batch would starve.
            let goes_first = position == 0 && self.oldest_overtaken;
            turns.push((if goes_first { 0 } else { *bytes }, position));
        }
        turns.sort_unstable();

        // Stop at the first operation that does not fit, so that none overtakes an earlier
        // operation of its own partition.
        let mut bytes = 0;
        let mut chosen = vec![false; turns.len()];
        for (count, (_, position)) in turns.into_iter().enumerate() {
            bytes += self.operations[position].bytes;
            if count > 0 && bytes > threshold!(BATCH_BYTES_MAX) {
                crossed!(BATCH_BYTES_MAX);
                break;
            }
            chosen[position] = true;
        }
        let mut batch = Vec::new();
        for (operation, chosen) in std::mem::take(&mut self.operations).into_iter().zip(chosen) {
            match chosen {
                true => batch.push(operation),
                false => self.operations.push_back(operation),
            }
        }
        batch
    }

    fn has_room(&self) -> bool {
        self.refusing || self.bytes <= self.bytes_max
    }
}

/// Calls the waiting callbacks if there is room, after releasing the lock.
fn tell_of_room(mut state: MutexGuard<'_, QueueState>) {
    if !state.waiting.is_empty() && state.has_room() {
        let waiting = std::mem::take(&mut state.waiting);
        drop(state);
        waiting.into_iter().for_each(|room| room());
    }
}

/// The writer of the log, one batch at a time.
pub(crate) struct Writer {
    pub queue: WriteQueue,
    pub engine: Mutex<Engine>,
    pub segments: SegmentFiles,
    /// Whether there may be segments to remove.
    has_released: AtomicBool,
}

impl Writer {
    pub(crate) fn new(engine: Engine, segments: SegmentFiles, queue_bytes: usize) -> Self {
        Self {
            queue: WriteQueue::new(queue_bytes),
            engine: Mutex::new(engine),
            segments,
            has_released: AtomicBool::new(false),
        }
    }

    /// Writes and syncs one batch from the queue, passes the resulting index changes to
    /// `synced`, and completes its operations; `false` if nothing was queued. After an error
    /// the batch is at the front of the queue again.
    pub(crate) fn step(
        &self,
        partitions: &Partitions,
        measured: impl FnOnce(&BatchStats),
        synced: impl FnOnce(UnindexedBatch),
    ) -> Result<bool, FatalError> {
        let Taken {
            operations,
            stamp,
            queued,
        } = self.queue.take_operations();
        if operations.is_empty() {
            return Ok(false);
        }
        let frames: Vec<&Frame> = operations
            .iter()
            .flat_map(|operation| &operation.frames)
            .collect();
        if frames.is_empty() {
            // These operations can complete at once: they write nothing, and everything queued
            // before them in their partitions is durable.
            operations
                .into_iter()
                .for_each(|operation| operation.finish(Ok(())));
            self.remove_released();
            return Ok(true);
        }

        *self.queue.writing_since.lock() = Some(Instant::now());
        let written = self.engine.lock().write(&frames);
        let (updates, stats) = match written {
            Ok(written) => written,
            Err(error) => {
                *self.queue.writing_since.lock() = None;
                self.queue.put_back(operations);
                return Err(error);
            }
        };

        // Report the sync first, so that the metrics include it by the time an append completes.
        measured(&BatchStats { queued, ..stats });

        // The log in memory is updated before any callback runs.
        let mut bytes = 0;
        let mut released = false;
        for operation in &operations {
            bytes += operation.bytes;
            if let Some(Frame { partition, kind }) = operation.frames.last() {
                let partition = partitions.get(*partition);
                partition.live.write().became_durable(kind, operation.stamp);
                released |= matches!(kind, FrameKind::Release { .. });
            }
        }
        // A truncation removes records too, so it must be queued for the index before its caller
        // can save the records of new entries.
        synced(UnindexedBatch {
            updates,
            stamp,
            bytes,
        });
        // A wait for room in the index's queue counts as part of the write.
        *self.queue.writing_since.lock() = None;
        for operation in operations {
            operation.finish(Ok(()));
        }
        self.queue.release(bytes);

        self.has_released.fetch_or(released, Ordering::Relaxed);
        self.remove_released();
        Ok(true)
    }

    /// Removes the segments that are no longer needed. A segment that cannot be removed
    /// stays in the log; the next release or the next start tries again.
    ///
    /// A waiting write goes first, and the step that takes it continues the removal.
    fn remove_released(&self) {
        let mut removed = false;
        while self.has_released.swap(false, Ordering::Relaxed) {
            let Some(segment) = self.engine.lock().take_released() else {
                break;
            };
            if let Err(error) = self.segments.remove(segment.number) {
                let number = segment.number;
                tracing::warn!(segment = number, %error, "an obsolete segment could not be removed, and stays for now");
                self.engine.lock().put_back(segment);
                break;
            }
            removed = true;
            self.has_released.store(true, Ordering::Relaxed);
            if self.queue.queued() > 0 {
                break;
            }
        }
        if removed && let Err(error) = self.segments.sync_removed() {
            tracing::warn!(%error, "deleted segments may reappear after a power cut, and are then removed again");
        }
    }
}
