//! The past of one hunt: its state at any moment, and what other rules would have made of it.
//!
//! A past state is a fold of the hunt's changes through the rules that apply uses. So it equals
//! the state after applying the log through that moment, whichever checkpoint the fold begins
//! from (I21). The work depends on the hunt's changes and players, not on the length of the log.
//!
//! | module | content |
//! |---|---|
//! | `moment` | from an offset, a revision or a time to a point in the log |
//! | `fold` | the state at a point |
//! | `question` | the change that a what-if asks about |
//! | `timeline` | the definition at each moment, with the keys that amendments make hold from the start |
//! | `survey` | the organisers' events that affect how earlier play is judged |
//! | `inferred` | guesses about amendments from below feature level 13; frozen |
//! | `world` | the recorded events under one timeline |
//! | `comparison` | two worlds in step, which can go on to later events |
//! | `outcomes` | the events that the two worlds judge differently |
//! | `difference` | the corrections that each player needs |
//! | `what_if` | the result of a comparison |
//! | `amendment` | the rulings that bring a what-if about |
//! | `redefinition` | the players whose open clues or wins a new definition changes |
//! | `refusal` | the changes that no rulings bring about |

mod amendment;
mod comparison;
mod difference;
mod fold;
mod inferred;
mod moment;
mod outcomes;
mod question;
mod redefinition;
mod refusal;
mod survey;
mod timeline;
mod what_if;
mod world;

pub use amendment::{Amendment, Caveat};
pub use comparison::Comparison;
pub use fold::{Checkpoint, Fold, Origin};
pub use moment::{Moment, Point};
pub use outcomes::{ChangedOutcome, Verdict};
pub use question::{Form, Question};
pub use what_if::{Place, WhatIf};

pub use crate::record::changes::Change;

use std::ops::ControlFlow;

use bytes::Bytes;
use thiserror::Error;

use crate::codec::Reader;
use crate::erasure::blank_entry;
use crate::limits::{FOLD_CHANGES_MAX, FOLD_CHANGES_PER_POLL};
use crate::record::changes::{self, Changes};
use crate::topics::Topics;
use crate::{DecodeError, DefinitionFault, Hunt, Limits, RecordHeader, View};

/// The stored log of a partition, and the checkpoints of one of its hunts.
pub trait Archive {
    type Error;

    /// Returns the index from which all applied entries and their records are kept.
    fn first_index(&self) -> u64;

    /// Reads the record at `index`. Those below `wanted_end` are likely to be read next.
    fn record(&mut self, index: u64, wanted_end: u64) -> Result<Bytes, Self::Error>;

    /// Reads the entry at `index`, as [`Self::record`] does. Raft's own entries are empty.
    fn entry(&mut self, index: u64, wanted_end: u64) -> Result<Bytes, Self::Error>;

    /// Returns the latest checkpoint in memory that reflects only entries below `end_index`.
    fn cached(&mut self, end_index: u64) -> Option<Checkpoint>;

    /// Offers a checkpoint for later folds. It may be dropped at any time.
    fn cache(&mut self, checkpoint: Checkpoint);

    /// Returns the log index after each snapshot, ascending.
    fn snapshots(&self) -> Vec<u64>;

    /// Reads the hunt from one of [`Self::snapshots`]; `None` if that snapshot is unusable.
    fn restore(&mut self, next_index: u64) -> Option<Hunt>;

    /// Asks for `bytes` of memory in all, before they are used. Returns `false` if others hold them now.
    fn hold(&mut self, bytes: u64) -> bool;

    /// Returns whether the caller has gone away.
    fn is_abandoned(&self) -> bool;

    /// Reports how much of a replay is done, in parts per million.
    fn note_progress(&mut self, _ppm: u64) {}

    /// Returns true once, shortly before the caller's deadline. A large hunt has few checkpoints, so
    /// without one at that time a repeat of the request might get no further.
    fn take_checkpoint_request(&mut self) -> bool {
        false
    }
}

/// The reason why the past cannot be told.
#[derive(Debug, Error)]
pub enum PastError<E> {
    #[error("the moment is in the future: the hunt is at {present}")]
    Future {
        /// The latest moment.
        present: Point,
    },
    #[error("the moment is before the hunt's creation, which is at {earliest}")]
    BeforeCreation { earliest: Point },
    #[error(
        "that part of the hunt's history is no longer kept: its earliest moment is at {earliest}"
    )]
    NotKept { earliest: Point },
    #[error(
        "the hunt is too large to replay: it needs about {state_bytes} bytes of memory and has read {changes} changes, and this node allows {} and {}",
        bounds.state_bytes_max, bounds.changes_max
    )]
    TooLarge {
        changes: u64,
        /// The estimated memory that the request needs.
        state_bytes: u64,
        bounds: Bounds,
    },
    #[error(
        "this request needs about {bytes} bytes of memory, and other requests about the past hold them"
    )]
    MemoryInUse { bytes: u64 },
    #[error("the change is not valid: {}", .0[0])]
    Definition(Vec<DefinitionFault>),
    #[error("the caller has gone away")]
    Abandoned,
    /// An entry or its record does not decode, or the rules decide otherwise than it says.
    #[error("log index {index} is damaged: {source}")]
    Damaged { index: u64, source: DecodeError },
    #[error(transparent)]
    Archive(E),
}

fn damaged<E>(index: u64) -> impl Fn(DecodeError) -> PastError<E> {
    move |source| PastError::Damaged { index, source }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bounds {
    /// The most changes read. An entry without a change counts as one.
    pub changes_max: u64,
    /// The most memory of a request, by [`replay_bytes`].
    pub state_bytes_max: u64,
}

impl Default for Bounds {
    fn default() -> Self {
        Self {
            changes_max: FOLD_CHANGES_MAX,
            state_bytes_max: u64::MAX,
        }
    }
}

/// Returns the memory of a request that holds `states` folded hunts of `hunt_bytes` each. It also holds
/// the present as it was at the request's start, of which play soon copies a part.
#[must_use]
pub fn replay_bytes(states: u64, hunt_bytes: u64) -> u64 {
    states * hunt_bytes + hunt_bytes / 2
}

/// The past of one hunt, up to the view that it was taken from.
#[derive(Debug)]
pub struct Past<A> {
    archive: A,
    hunt: Hunt,
    present: Point,
    limits: Limits,
    /// The first entry that the hunt's list of changes covers.
    indexed_from: u64,
    /// The first entry of feature level 6.
    tracked_from: u64,
    ranks_from: u64,
    amendable_from: u64,
    recorded_from: u64,
    topics: Topics,
    bounds: Bounds,
    changes: u64,
}

/// The widest gap between wanted entries that is read through, and the most entries in a run.
const GAP_MAX: u64 = 4;
const RUN_MAX: usize = 256;

impl<A: Archive> Past<A> {
    /// Takes the past of `hunt`, which is a hunt of `view`.
    pub fn new(view: &View, hunt: &Hunt, archive: A, bounds: Bounds) -> Self {
        Self {
            archive,
            hunt: hunt.clone(),
            present: Point::present(view, hunt),
            limits: view.limits.clone(),
            indexed_from: view.topics.first_index.unwrap_or(u64::MAX),
            tracked_from: view.tracked_from.unwrap_or(u64::MAX),
            ranks_from: view.ranks_from.unwrap_or(u64::MAX),
            amendable_from: view.amendable_from.unwrap_or(u64::MAX),
            recorded_from: view.recorded_from.unwrap_or(u64::MAX),
            topics: view.topics.clone(),
            bounds,
            changes: 0,
        }
    }

    /// Returns the latest point.
    pub fn present(&self) -> Point {
        self.present
    }

    /// Returns the hunt at the latest point.
    pub fn hunt(&self) -> &Hunt {
        &self.hunt
    }

    pub fn changes_read(&self) -> u64 {
        self.changes
    }

    fn created_index(&self) -> u64 {
        self.hunt
            .entries
            .iter_from(0)
            .next()
            .expect("a hunt has its creation")
    }

    /// Returns how far `log_index` is from the hunt's creation to `point`, in parts per million.
    fn progress_ppm(&self, log_index: u64, point: Point) -> u64 {
        let first = self.created_index();
        (log_index - first) * 1_000_000 / (point.last_index() + 1 - first)
    }

    /// Returns the entries from `first` on that may hold changes. Below feature level 5 there is
    /// no list of them. The entries with accepted events stand in for it, or all entries if
    /// rejected events matter.
    fn concerned(&self, first: u64, with_rejected: bool) -> impl Iterator<Item = u64> {
        let unindexed_end = self.indexed_from.min(self.present.next_index);
        let all = first.max(self.created_index())..if with_rejected { unindexed_end } else { 0 };
        let accepted = self.hunt.entries.iter_from(first);
        let accepted = accepted.take_while(move |index| !with_rejected && *index < unindexed_end);
        all.chain(accepted)
            .chain(self.hunt.changes.iter_from(first))
    }

    /// Passes the changes in the entries `first..=last` to `visit`, until it breaks.
    fn walk(
        &mut self,
        (first, last): (u64, u64),
        with_rejected: bool,
        visitor: &mut impl Visitor<A>,
    ) -> Result<ControlFlow<()>, PastError<A::Error>> {
        let id = self.hunt.id.clone();
        let mut next = first;
        loop {
            // Entries that lie close together are read in one go.
            let mut previous = None;
            let is_close = |index: &u64| {
                previous
                    .replace(*index)
                    .is_none_or(|it| *index - it <= GAP_MAX)
            };
            let wanted = self
                .concerned(next, with_rejected)
                .take_while(|index| *index <= last);
            let mut run: Vec<u64> = wanted.take_while(is_close).take(RUN_MAX).collect();
            let Some(&run_last) = run.last() else {
                return Ok(ControlFlow::Continue(()));
            };
            next = run_last + 1;
            planted!(changes_one_short(&mut run));

            for log_index in run {
                let damaged = damaged(log_index);
                let record = self
                    .archive
                    .record(log_index, next)
                    .map_err(PastError::Archive)?;
                let time_ms = RecordHeader::decode(&record).map_err(&damaged)?.time_ms;
                let changes_in = |encoded| Changes {
                    reader: Reader::new(encoded),
                    hunt: &id,
                    log_index,
                    time_ms,
                };
                let (extracted, erased) = (&mut Vec::new(), &self.hunt.game.erased);
                let repeated = changes::of_record(&record).map_err(&damaged)?;
                // Only the entry can be blanked.
                let repeated = repeated.filter(|it| !changes_in(it).concern(erased));
                if repeated.is_none() {
                    let entry = self.archive.entry(log_index, next);
                    let mut entry = entry.map_err(PastError::Archive)?;
                    if let Some(scope) = erased.scope().filter(|_| !entry.is_empty()) {
                        let own = |hunt: &str| (*hunt == *id).then_some(scope);
                        entry =
                            (blank_entry(&entry, &record, own).map_err(&damaged)?).unwrap_or(entry);
                    }
                    *extracted = changes::of_entry(&entry, &record, &id).map_err(&damaged)?;
                }

                let before = self.changes;
                let mut changes = changes_in(repeated.unwrap_or(extracted));
                while let Some(change) = changes.next().map_err(&damaged)? {
                    if visitor.has_passed(&change) {
                        continue;
                    }
                    self.count_change(visitor.state_bytes())?;
                    if visitor.visit(self, &change).map_err(&damaged)?.is_break() {
                        return Ok(ControlFlow::Break(()));
                    }
                }
                if self.changes == before {
                    self.count_change(visitor.state_bytes())?;
                }
                visitor.leave_entry(self, log_index);
            }
        }
    }

    /// Counts one change against the bounds, and looks whether the caller is still there.
    fn count_change(&mut self, state_bytes: u64) -> Result<(), PastError<A::Error>> {
        if self.changes.is_multiple_of(FOLD_CHANGES_PER_POLL) && self.archive.is_abandoned() {
            return Err(PastError::Abandoned);
        }
        self.changes += 1;
        self.check_bounds(state_bytes)
    }

    /// Checks beforehand that there is memory for `states` folded hunts as large as the present one.
    ///
    /// # Errors
    /// When that exceeds the bounds, or others hold the memory.
    pub fn hold_states(&mut self, states: u64) -> Result<(), PastError<A::Error>> {
        self.check_bounds(replay_bytes(states, self.hunt.size_bytes()))
    }

    fn check_bounds(&mut self, bytes: u64) -> Result<(), PastError<A::Error>> {
        let (changes, bounds) = (self.changes, self.bounds);
        if changes > bounds.changes_max || bytes > bounds.state_bytes_max {
            return Err(PastError::TooLarge {
                changes,
                // A fold stops at the bound, and the hunt may have grown much more.
                state_bytes: bytes.max(replay_bytes(1, self.hunt.size_bytes())),
                bounds,
            });
        }
        match self.archive.hold(bytes) {
            true => Ok(()),
            false => Err(PastError::MemoryInUse { bytes }),
        }
    }
}

/// A consumer of a hunt's changes.
trait Visitor<A> {
    /// Returns whether an earlier walk has visited `change`.
    fn has_passed(&self, _change: &Change<'_>) -> bool {
        false
    }

    fn visit(
        &mut self,
        past: &Past<A>,
        change: &Change<'_>,
    ) -> Result<ControlFlow<()>, DecodeError>;

    /// Called after all changes of an entry.
    fn leave_entry(&mut self, _past: &mut Past<A>, _log_index: u64) {}

    /// Returns the estimated memory that the visitor needs by now.
    fn state_bytes(&self) -> u64;
}
