//! Erased players and deleted hunts, and the removal of their texts from everything that is read.
//!
//! An erasure changes the state once, like any event. The log keeps the texts until it is rewritten,
//! so every reader *blanks* the events first. Blanking changes no decision (I37), so each node can
//! rewrite its own log at its own time.
//!
//! | module | content |
//! |---|---|
//! | `players` | a hunt's erased players, and the answers that stay |
//! | `deleted` | what is kept of deleted hunts |
//! | `blank` | blanking events and entries |

mod blank;
mod deleted;
mod players;

use std::sync::Arc;

pub use blank::Blanker;
pub(crate) use blank::blank_entry;
pub(crate) use deleted::{DeletedHunt, DeletedHunts};
pub(crate) use players::ErasedPlayers;

use crate::View;
use crate::codec::{DecodeError, Put, Reader};
use crate::limits::ERASURE_MARKS_MAX;

const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

/// The erasures of one day. Only a rewrite of the log through `log_index` removes their texts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ErasureMark {
    /// The last entry with an erasure, or with an event that came after its erasure.
    pub log_index: u64,
    /// The log time of the first such entry.
    pub time_ms: u64,
}

/// The part of a partition's state that tells whether anything is erased.
#[derive(Debug, Clone, Default)]
pub(crate) struct Erasures {
    /// The offset after the last erasure or deletion; 0 if there is none.
    pub(crate) end_offset: u64,
    marks: Arc<[ErasureMark]>,
}

impl Erasures {
    pub(crate) fn mark(&mut self, log_index: u64, time_ms: u64) {
        let mut marks = self.marks.to_vec();
        let same_day = marks.pop_if(|last| time_ms - last.time_ms < DAY_MS);
        let time_ms = same_day.map_or(time_ms, |it| it.time_ms);
        marks.push(ErasureMark { log_index, time_ms });
        self.marks = marks[marks.len().saturating_sub(ERASURE_MARKS_MAX)..].into();
    }

    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        out.put_varint(self.end_offset);
        out.put_list(self.marks.iter(), |out, mark| {
            out.put_varint(mark.log_index);
            out.put_varint(mark.time_ms);
        });
    }

    pub(crate) fn read(reader: &mut Reader<'_>, now_ms: u64) -> Result<Self, DecodeError> {
        let what = "erasures";
        let end_offset = reader.varint(what)?;
        let marks = reader.list(what, |reader| {
            let (log_index, time_ms) = (reader.varint(what)?, reader.varint(what)?.min(now_ms));
            Ok(ErasureMark { log_index, time_ms })
        })?;
        let marks = marks.into();
        Ok(Self { end_offset, marks })
    }
}

impl View {
    /// Returns the offset after the last erasure or deletion; 0 if there is none.
    #[must_use]
    pub fn erasure_end_offset(&self) -> u64 {
        self.erasures.end_offset
    }

    /// Returns the marks of the last days with erasures, oldest first.
    #[must_use]
    pub fn erasure_marks(&self) -> &[ErasureMark] {
        &self.erasures.marks
    }

    #[must_use]
    pub fn is_deleted(&self, hunt: &str) -> bool {
        self.hunts.deleted.get(hunt).is_some()
    }

    /// Returns the hunt and the player of each erasure from `offset` on. A deletion has no player.
    pub fn erasures_from(&self, offset: u64) -> impl Iterator<Item = (&str, &str)> {
        let deleted = self.hunts.deleted.iter_from("");
        let deleted = deleted.map(|(id, it)| (it.offset, (id, "")));
        let erased = self.hunts.iter().flat_map(|hunt| {
            let players = hunt.game.erased.offsets.iter();
            players.map(|(player, offset)| (*offset, (hunt.id(), &**player)))
        });
        (deleted.chain(erased)).filter_map(move |(at, ids)| (at >= offset).then_some(ids))
    }
}
