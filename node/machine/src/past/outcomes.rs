//! The outcomes of events that a change of the definition alters.

use std::collections::BTreeMap;
use std::ops::Range;

use super::Change;
use crate::limits::WHAT_IF_ANSWER_BYTES_MAX;
use crate::{EventType, KindRef, RejectReason};

/// The outcome of an event, as far as a what-if compares it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    Solved,
    Wrong,
    /// An accepted event that is no attempt.
    Accepted,
    Rejected(RejectReason),
}

/// An event whose outcome would have been another.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangedOutcome {
    pub log_index: u64,
    /// The event's offset; `None` if it was rejected.
    pub offset: Option<u64>,
    /// The log's time, milliseconds since 1970.
    pub time_ms: u64,
    pub kind: EventType,
    pub player: String,
    /// The clue or treasure that the event names.
    pub subject: String,
    /// The beginning of an attempt's answer.
    pub answer: String,
    /// The outcome under the hunt's own definition.
    pub before: Verdict,
    /// The outcome under the changed one.
    pub after: Verdict,
}

#[derive(Debug, Default)]
pub(super) struct Outcomes {
    pub(super) matrix: BTreeMap<(EventType, Verdict, Verdict), u64>,
    pub(super) listed: Vec<ChangedOutcome>,
    pub(super) count: u64,
}

impl Outcomes {
    pub(super) fn add(
        &mut self,
        change: &Change<'_>,
        listed: &Range<u64>,
        before: Verdict,
        after: Verdict,
    ) {
        let kind = change.event.kind.event_type();
        if before != after || kind == EventType::ClueAttempted {
            *self.matrix.entry((kind, before, after)).or_default() += 1;
        }
        if before == after {
            return;
        }
        if listed.contains(&self.count) {
            let (subject, answer) = match change.event.kind {
                KindRef::ClueAttempted { clue, answer, .. } => (clue, answer),
                KindRef::HintTaken { clue, .. } | KindRef::Announced { clue, .. } => (clue, ""),
                KindRef::TreasureClaimed { treasure } => (treasure, ""),
                KindRef::Ruling(ruling) => (ruling.clue, ""),
                _ => ("", ""),
            };
            self.listed.push(ChangedOutcome {
                log_index: change.log_index,
                offset: change.rejected.is_none().then_some(change.offset),
                time_ms: change.time_ms,
                kind,
                player: change.event.player.to_owned(),
                subject: subject.to_owned(),
                answer: answer[..answer.floor_char_boundary(WHAT_IF_ANSWER_BYTES_MAX)].to_owned(),
                before,
                after,
            });
        }
        self.count += 1;
    }
}
