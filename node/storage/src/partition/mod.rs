//! The handle to a partition's log, for the code that uses this crate.

mod read;
mod records;

use crate::entry::{LogEntry, Vote};
use crate::error::{FatalError, WriteError};
use crate::limits::ENTRY_BYTES_MAX;
use crate::live::{Live, Partition};
use crate::owner::Owner;
use crate::pipeline::Pipeline;
use crate::segment::{FRAME_HEADER_BYTES, Frame, FrameKind};
use crate::state::PartitionState;
use crate::tail::{Arrival, TailEntry, bytes_of};
use crate::writer::{Done, Room};
use bytes::Bytes;
use huntlog_ids::{LogId, PartitionId};
use parking_lot::RwLockWriteGuard;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

/// One partition's view of a segment that is no longer written to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClosedSegment {
    /// The segment's number. Later segments have higher numbers.
    pub number: u64,
    pub bytes: u64,
    /// The highest log index among the partition's entries in the segment; `None` if there
    /// are none.
    pub last_index: Option<u64>,
}

/// A cheap handle to one partition's log.
#[derive(Clone)]
pub struct PartitionLog {
    owner: Arc<Owner>,
    partition: Arc<Partition>,
}

impl fmt::Debug for PartitionLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PartitionLog")
            .field("id", &self.partition.id)
            .finish_non_exhaustive()
    }
}

impl PartitionLog {
    pub(crate) fn new(owner: Arc<Owner>, id: PartitionId) -> Self {
        let partition = owner.pipeline.partitions.get(id);
        Self { owner, partition }
    }

    pub(crate) fn pipeline(&self) -> &Pipeline {
        &self.owner.pipeline
    }

    pub fn id(&self) -> PartitionId {
        self.partition.id
    }

    /// Appends consecutive entries. They are readable at once; `done` is called after the
    /// fdatasync.
    ///
    /// If any entry is too large or does not follow the last one, all are refused. This
    /// never waits for the disk: for backpressure, callers wait for [`Self::when_room`]
    /// first.
    pub fn append(&self, entries: Vec<LogEntry>, mut done: Done) {
        let live = self.partition.live.write();
        if let Err(reason) = check_entries(&live.state, &entries) {
            drop(live);
            return done(Err(WriteError::Refused { reason }));
        }
        if planted!(AcknowledgeBeforeSync) {
            std::mem::replace(&mut done, Box::new(drop))(Ok(()));
        }
        self.queue_entries(live, entries, done);
    }

    fn queue_entries(
        &self,
        mut live: RwLockWriteGuard<'_, Live>,
        entries: Vec<LogEntry>,
        done: Done,
    ) {
        let groups = split(entries);
        let frames = groups
            .iter()
            .map(|group| group.iter().map(|entry| self.frame_of(entry)).collect())
            .collect();
        match self.pipeline().writer.queue.push(self.id(), frames, done) {
            Ok(first_stamp) => {
                for (group, stamp) in groups.into_iter().zip(first_stamp..) {
                    self.keep_in_tail(&mut live, group, stamp);
                }
                drop(live);
                self.pipeline().wake();
            }
            Err(done) => {
                drop(live);
                done(Err(self.refusal()));
            }
        }
    }

    /// Writes `entries`, which end the live log and are durable, once more, so that they no longer
    /// keep their segments. Refused if the log has changed since they were read. Releases before
    /// 0.10.0 take the copies for damage, so the caller raises the data version first.
    pub fn copy_forward(&self, mut entries: Vec<LogEntry>, done: Done) {
        let mut live = self.partition.live.write();
        let last = entries.last().map(|entry| entry.id);
        let fits = last == live.state.last
            && live.durable == last.map(|id| id.index)
            && entries.iter().all(|entry| live.state.is_copy(entry.id));
        if !fits {
            drop(live);
            let reason = "the entries to copy are not the durable end of the log".to_owned();
            return done(Err(WriteError::Refused { reason }));
        }
        // A segment's first index supersedes all higher ones in earlier segments. So the highest
        // goes first, or a crash half way would release entries that have no copy.
        entries.reverse();
        // A reader may be about to use an old location.
        live.generation += 1;
        self.queue_entries(live, entries, Box::new(drop));
        // This drops no entry, but makes the writer look for segments to delete.
        self.release_history(0, done);
    }

    /// Calls `room` when the write queue holds at most [`crate::Options::queue_bytes`]
    /// bytes, or the storage has failed or is closed. If that is already the case, `room` runs
    /// at once on this thread. Otherwise it runs later, on the thread that makes room.
    pub fn when_room(&self, room: Room) {
        self.pipeline().writer.queue.when_room(room);
    }

    /// Whether [`Self::put_records`] would block on the indexer, and thus on the disk.
    pub fn records_wait(&self) -> bool {
        self.pipeline().indexer.queue.is_full()
    }

    fn frame_of(&self, entry: &LogEntry) -> Frame {
        let kind = FrameKind::Entry {
            id: entry.id,
            payload: entry.payload.clone(),
        };
        Frame {
            partition: self.partition.id,
            kind,
        }
    }

    fn keep_in_tail(&self, live: &mut Live, entries: Vec<LogEntry>, stamp: u64) {
        let mut budget = self.pipeline().partitions.tail.lock();
        for entry in entries {
            let index = entry.id.index;
            live.state.apply(&FrameKind::Entry {
                id: entry.id,
                payload: Bytes::new(),
            });
            budget.arrived(
                Arrival {
                    partition: self.partition.id,
                    index,
                    stamp,
                },
                bytes_of(&entry),
            );
            if let Some(copied) = live.tail.insert(index, TailEntry { entry, stamp }) {
                budget.left(bytes_of(&copied.entry));
            }
        }
    }

    /// Saves the vote; `done` is called after the fdatasync.
    pub fn save_vote(&self, vote: Vote, done: Done) {
        self.change(FrameKind::Vote(vote), done);
    }

    /// Removes every entry after `last` (`None`: every live entry). Refused if that would
    /// remove purged entries.
    pub fn truncate_after(&self, last: Option<LogId>, done: Done) {
        self.change(FrameKind::Truncate { after: last }, done);
    }

    /// Moves the start of the live log past `upto`; the entries stay readable as history.
    ///
    /// If the log does not contain `upto`, a snapshot from another node has replaced the
    /// log. The live log then becomes empty, and only committed entries stay as history.
    pub fn purge(&self, upto: LogId, done: Done) {
        let committed_end = self
            .partition
            .live
            .read()
            .committed
            .map_or(0, |committed| committed.index + 1);
        self.change(
            FrameKind::Purge {
                upto,
                committed_end,
            },
            done,
        );
    }

    /// Drops the purged entries below `first_kept`. Segments that hold nothing else are
    /// deleted.
    pub fn release_history(&self, first_kept: u64, done: Done) {
        self.change(FrameKind::Release { first_kept }, done);
    }

    fn change(&self, kind: FrameKind, done: Done) {
        let mut live = self.partition.live.write();
        if let Err(reason) = live.state.check(&kind) {
            drop(live);
            return done(Err(WriteError::Refused { reason }));
        }
        let mut frames = vec![Frame {
            partition: self.partition.id,
            kind: kind.clone(),
        }];
        if planted_is_left_out(&kind) {
            frames.clear();
        }
        if let Err(done) = self
            .pipeline()
            .writer
            .queue
            .push(self.id(), vec![frames], done)
        {
            drop(live);
            return done(Err(self.refusal()));
        }
        let tail_bytes_left = live.change(&kind);
        self.pipeline().partitions.tail.lock().left(tail_bytes_left);
        drop(live);
        self.pipeline().wake();
    }

    fn refusal(&self) -> WriteError {
        self.pipeline()
            .fatal()
            .map_or(WriteError::Closed, |error| WriteError::Fatal(error.clone()))
    }

    pub(crate) fn with_state<T>(&self, look: impl FnOnce(&PartitionState) -> T) -> T {
        look(&self.partition.live.read().state)
    }

    /// The last durable vote.
    pub fn vote(&self) -> Option<Vote> {
        self.partition.live.read().durable_vote
    }

    pub fn last_purged(&self) -> Option<LogId> {
        self.partition.live.read().state.purged
    }

    /// The last entry of the log, durable or not; the last purged one if the log is empty.
    pub fn last(&self) -> Option<LogId> {
        self.partition.live.read().state.last
    }

    /// The id of the entry at `index`, from memory; `None` if the entry is not kept. Also
    /// `None` for a purged entry whose term and leader are no longer remembered; see
    /// [`crate::limits::RUNS_MAX`].
    pub fn id_at(&self, index: u64) -> Option<LogId> {
        self.partition.live.read().state.id_at(index)
    }

    /// Splits the live entries `first` to `last` by term and leader, and returns the last id of
    /// each part, ascending. Does not read the disk.
    pub fn leadership_ends(&self, first: u64, last: u64) -> Vec<LogId> {
        self.partition
            .live
            .read()
            .state
            .leadership_ends(first, last)
    }

    pub fn durable_index(&self) -> Option<u64> {
        self.partition.live.read().durable
    }

    /// Saves the committed id, lazily and without a sync. The live log must contain it.
    pub fn save_committed(&self, committed: Option<LogId>) {
        self.partition.live.write().committed = committed;
        self.pipeline().indexer.queue.committed(self.partition.id);
    }

    /// The lower of the saved committed id and the last durable entry.
    pub fn committed(&self) -> Option<LogId> {
        self.partition.live.read().durable_committed()
    }

    /// First log index from which entries are readable without a gap up to the live log.
    pub fn history_start(&self) -> u64 {
        self.partition.live.read().state.history_start()
    }

    /// All readable ranges of log indexes, ascending; the last one ends with the live log,
    /// if that is not empty.
    pub fn history(&self) -> Vec<Range<u64>> {
        self.partition.live.read().state.history.clone()
    }

    /// The closed segments, oldest first, and the size of the open segment in bytes. Blocks
    /// until any write in progress is done.
    pub fn segments(&self) -> (Vec<ClosedSegment>, u64) {
        let engine = self.pipeline().writer.engine.lock();
        let closed = engine
            .closed()
            .iter()
            .zip(engine.last_indexes(self.partition.id))
            .map(|(segment, last_index)| ClosedSegment {
                number: segment.number,
                bytes: segment.end,
                last_index,
            })
            .collect();
        (closed, engine.position().offset)
    }

    /// Blocks until the log is durable through `index`. Also returns if the log ends before
    /// `index`.
    pub fn wait_durable(&self, index: u64) -> Result<(), FatalError> {
        self.pipeline().wait_until(|| {
            let live = self.partition.live.read();
            live.durable >= Some(index) || live.state.last.is_none_or(|last| last.index < index)
        })
    }
}

/// Whether to skip writing this change to disk.
fn planted_is_left_out(kind: &FrameKind) -> bool {
    match kind {
        FrameKind::Vote(_) => planted!(VoteNotPersisted),
        FrameKind::Truncate { .. } => planted!(TruncationNotPersisted),
        _ => false,
    }
}

/// Splits entries into groups that fit one batch each; one empty group if there are none.
fn split(entries: Vec<LogEntry>) -> Vec<Vec<LogEntry>> {
    let mut groups = vec![Vec::new()];
    let mut bytes = 0;
    for entry in entries {
        bytes += entry.payload.len() + FRAME_HEADER_BYTES;
        match groups.last_mut() {
            Some(group) if bytes <= threshold!(BATCH_BYTES_MAX) || group.is_empty() => {
                group.push(entry)
            }
            _ => {
                bytes = entry.payload.len() + FRAME_HEADER_BYTES;
                groups.push(vec![entry]);
            }
        }
    }
    groups
}

fn check_entries(state: &PartitionState, entries: &[LogEntry]) -> Result<(), String> {
    let mut last = state.last;
    for entry in entries {
        if let Some(last) = last
            && entry.id.index != last.index + 1
        {
            return Err(format!(
                "entry {} does not follow the last one, {last}",
                entry.id
            ));
        }
        if entry.payload.len() > ENTRY_BYTES_MAX {
            let size = entry.payload.len();
            return Err(format!(
                "entry {} has {size} bytes, more than {ENTRY_BYTES_MAX}",
                entry.id
            ));
        }
        last = Some(entry.id);
    }
    Ok(())
}
