//! Reading from the log: applied events, read indexes, and older history.

mod archive;
mod folds;
mod log_copy;
mod peer_history;
mod read_index;
mod reader;
mod recorded;
mod runs;
mod tail;

pub(crate) use archive::LogArchive;
pub(crate) use folds::{Folds, Work};
pub(crate) use log_copy::{LogCopy, LogPart};
pub(crate) use peer_history::HistoryElsewhere;
pub(super) use peer_history::PeerHistory;
pub(crate) use read_index::ReadIndexError;
pub(super) use read_index::{Asker, ReadIndex};
pub(super) use reader::earliest_offset;
pub(crate) use reader::{EventReader, Flow, ReadEventsError};
pub(super) use recorded::fill_outcomes_from_log;
pub(super) use tail::Tails;
pub(crate) use tail::{AppliedMark, Tail};
