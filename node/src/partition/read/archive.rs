//! The stored log, as the fold of a hunt's past reads it. Every read blocks.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use bytes::Bytes;
use huntlog_machine::past::{Archive, Bounds, Checkpoint, Past};
use huntlog_machine::{Hunt, View};
use huntlog_raft::entry_data;
use huntlog_storage::SnapshotStore;
use tokio_util::sync::CancellationToken;

use super::disk::{ReadEventsError, cut_record, earliest_index, missing_record};
use super::kept::HuntKey;
use super::memory::{PastMemory, Reservation};
use crate::limits;
use crate::partition::replica::Replica;

/// The log, the snapshots and the checkpoints of one hunt, for one request.
pub(crate) struct LogArchive {
    replica: Arc<Replica>,
    snapshots: SnapshotStore,
    hunt: HuntKey,
    uses_cache: bool,
    /// Records and entries that were read ahead, by log index.
    records: VecDeque<(u64, Bytes)>,
    entries: VecDeque<(u64, Bytes)>,
    /// The time at which the fold last offered its core to other threads.
    yielded: Instant,
    pub(crate) reservation: Arc<Reservation>,
    /// Whether the kept results have to make room before the next step.
    needs_room: bool,
    /// Cancelled when the caller has gone away.
    pub(crate) abandoned: CancellationToken,
    /// The part of the replay that a repeat of the request can skip, in parts per million.
    pub(crate) progress_ppm: Arc<AtomicU64>,
    /// Set when the caller's deadline is near.
    pub(crate) wants_checkpoint: Arc<AtomicBool>,
    has_checkpoint: bool,
    /// Whether the fold keeps its core, because appends wait for it.
    pub(crate) is_urgent: bool,
}

impl LogArchive {
    pub(in crate::partition) fn new(
        replica: Arc<Replica>,
        snapshots: SnapshotStore,
        hunt: &str,
        uses_cache: bool,
    ) -> Self {
        Self {
            hunt: (replica.log().id(), hunt.into()),
            reservation: Arc::new(Reservation::new(replica.budgets.folds.memory.clone())),
            needs_room: true,
            replica,
            snapshots,
            uses_cache,
            records: VecDeque::new(),
            entries: VecDeque::new(),
            yielded: Instant::now(),
            abandoned: CancellationToken::new(),
            progress_ppm: Arc::default(),
            wants_checkpoint: Arc::default(),
            has_checkpoint: false,
            is_urgent: false,
        }
    }

    /// Takes the past of `hunt`, which is a hunt of `view`, within this node's budget.
    pub(crate) fn into_past(self, view: &View, hunt: &Hunt) -> Past<Self> {
        let bounds = Bounds {
            state_bytes_max: self.reservation.bytes_max(),
            ..Bounds::default()
        };
        Past::new(view, hunt, self, bounds)
    }

    fn memory(&self) -> &PastMemory {
        &self.replica.budgets.folds.memory
    }

    /// Offers the core to other threads now and then. A low priority alone is not enough: a thread
    /// that wakes up still waits for the end of the fold's time slice, at every step of an append.
    fn give_way(&mut self) {
        if !self.is_urgent && self.yielded.elapsed() >= limits::FOLD_SLICE {
            std::thread::yield_now();
            self.yielded = Instant::now();
        }
    }
}

/// A reader that fails once the caller has gone away.
struct WhileWanted<'a, R> {
    reader: R,
    abandoned: &'a CancellationToken,
}

impl<R: io::Read> io::Read for WhileWanted<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.abandoned.is_cancelled() {
            true => Err(io::Error::other("the caller has gone away")),
            false => self.reader.read(buffer),
        }
    }
}

/// Returns the item at `index` of a consecutive run. If it is not there, `read` replaces the run.
fn read_ahead(
    replica: &Replica,
    run: &mut VecDeque<(u64, Bytes)>,
    index: u64,
    read: impl FnOnce() -> Result<VecDeque<(u64, Bytes)>, ReadEventsError>,
) -> Result<Bytes, ReadEventsError> {
    while run.pop_front_if(|(first, _)| *first < index).is_some() {}
    if run.front().is_none_or(|(first, _)| *first != index) {
        *run = read()?;
    }
    let found = run.front().filter(|(first, _)| *first == index);
    found
        .map(|(_, bytes)| bytes.clone())
        .ok_or_else(|| missing_record(replica, index))
}

impl Archive for LogArchive {
    type Error = ReadEventsError;

    fn first_index(&self) -> u64 {
        earliest_index(&self.replica, self.replica.tail().mark())
    }

    fn record(&mut self, index: u64, wanted_end: u64) -> Result<Bytes, ReadEventsError> {
        self.give_way();
        let log = self.replica.log();
        let read = || {
            Ok(log
                .records(index..wanted_end, threshold!(FOLD_READ_BYTES_MAX))?
                .into())
        };
        cut_record(
            &self.replica,
            index,
            read_ahead(&self.replica, &mut self.records, index, read)?,
        )
    }

    fn entry(&mut self, index: u64, wanted_end: u64) -> Result<Bytes, ReadEventsError> {
        read_ahead(&self.replica, &mut self.entries, index, || {
            let entries = self
                .replica
                .log()
                .read_history(index..wanted_end, threshold!(FOLD_READ_BYTES_MAX))?;
            crossed!(FOLD_READ_BYTES_MAX if index + (entries.len() as u64) < wanted_end);
            let data = |entry: huntlog_storage::LogEntry| {
                Ok((
                    entry.id.index,
                    entry_data(&entry.payload)?.cloned().unwrap_or_default(),
                ))
            };
            entries.into_iter().map(data).collect()
        })
    }

    fn cached(&mut self, end_index: u64) -> Option<Checkpoint> {
        let kept = &self.memory().kept;
        (self.uses_cache).then(|| kept.lock().find_checkpoint(&self.hunt, end_index))?
    }

    fn cache(&mut self, checkpoint: Checkpoint) {
        if self.uses_cache {
            self.memory()
                .kept
                .lock()
                .add_checkpoint(&self.hunt, checkpoint);
            // The reservation covers the checkpoint until the fold goes on.
            self.needs_room = true;
        }
    }

    fn hold(&mut self, bytes: u64) -> bool {
        if self.memory().is_overdrawn() {
            return false;
        }
        let lacks_memory = bytes > self.reservation.bytes();
        if lacks_memory && !self.reservation.grow_to(bytes) {
            return false;
        }
        if (lacks_memory || self.needs_room) && !self.is_abandoned() {
            self.memory().trim();
            self.needs_room = false;
        }
        true
    }

    fn snapshots(&self) -> Vec<u64> {
        let snapshots = self.snapshots.list(self.hunt.0);
        snapshots.iter().map(|info| info.log_id.index + 1).collect()
    }

    fn restore(&mut self, next_index: u64) -> Option<Hunt> {
        let (partition, id) = &self.hunt;
        let limits = self.replica.machine().view().limits().clone();
        let snapshots = self.snapshots.list(*partition);
        snapshots
            .iter()
            .filter(|info| info.log_id.index + 1 == next_index)
            .find_map(|info| {
                let reader = self.snapshots.open(info).map_err(|error| error.to_string());
                // The reader checks each block before it hands out any of it.
                let hunt = reader.and_then(|reader| {
                    let reader = WhileWanted {
                        reader,
                        abandoned: &self.abandoned,
                    };
                    Hunt::restore(reader, &limits, id).map_err(|error| error.to_string())
                });
                hunt.unwrap_or_else(|error| {
                    tracing::info!(
                        partition = partition.0,
                        next_index,
                        error,
                        "a hunt cannot be read from a snapshot; an earlier one is tried"
                    );
                    None
                })
            })
    }

    fn note_progress(&mut self, ppm: u64) {
        if self.uses_cache {
            self.progress_ppm.store(ppm, Ordering::Relaxed);
        }
    }

    fn take_checkpoint_request(&mut self) -> bool {
        self.wants_checkpoint.load(Ordering::Relaxed)
            && !std::mem::replace(&mut self.has_checkpoint, true)
    }

    fn is_abandoned(&self) -> bool {
        // To go on after the requested checkpoint would take the memory of a second state.
        let is_paused = self.has_checkpoint && self.wants_checkpoint.load(Ordering::Relaxed);
        is_paused && self.uses_cache || self.abandoned.is_cancelled()
    }
}
