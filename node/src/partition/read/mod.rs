//! Reading from the log: applied events, read indexes, and older history.

mod archive;
mod arena;
mod counts;
mod disk;
mod fan_out;
#[cfg(test)]
mod filter_tests;
mod folds;
mod index_chunk;
mod kept;
mod log_copy;
mod matches;
mod memory;
mod mentions;
mod peer_history;
mod player_index;
mod pool;
mod positions;
mod read_index;
mod reader;
mod recorded;
mod runs;
mod tail;

pub(crate) use archive::LogArchive;
pub(crate) use arena::{in_fold_arena, purge_fold_arena};
pub(crate) use counts::{CountedRange, LagCounts};
pub(crate) use disk::ReadEventsError;
pub(super) use disk::earliest_offset;
pub(super) use fan_out::FanOut;
pub(crate) use folds::{Folds, Work, on_fold_thread};
pub(crate) use log_copy::{LogCopy, LogPart};
pub(crate) use memory::{PastMemory, Reservation, Spare};
pub(crate) use mentions::Person;
pub(crate) use peer_history::HistoryElsewhere;
pub(super) use peer_history::PeerHistory;
pub(super) use player_index::PlayerIndexes;
pub(crate) use pool::ReadPool;
pub(crate) use positions::{TimeLookup, has_whole_history, offset_of_revision, offset_of_time};
pub(crate) use read_index::ReadIndexError;
pub(super) use read_index::{Asker, ReadIndex};
pub(crate) use reader::{EventReader, Flow, Step};
pub(super) use recorded::fill_outcomes_from_log;
pub(super) use tail::Tails;
pub(crate) use tail::{AppliedMark, Tail};
