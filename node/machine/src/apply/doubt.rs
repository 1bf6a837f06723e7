//! Whether a command can be applied while the time is only known to lie in an interval (I59).
//!
//! Nothing in the log depends on this. A leader asks before it proposes a command, and stamps the entry
//! with the interval's earliest time.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::batch::rules_of_new_hunt;
use crate::codec::batch::CommandRef;
use crate::codec::event::{EventRef, KindRef};
use crate::hunt::{Hunt, Position, UnlockedNames};
use crate::{EventType, Machine, View};

/// What a leader can do with a command while the time is in doubt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum InDoubt {
    /// It can propose the command.
    Proceed,
    /// It can propose the command, which may move a hunt's times. Further commands can be judged only
    /// once this one is applied.
    ProceedLast,
    /// The outcome in this hunt depends on which time it is.
    Wait { hunt: String },
}

/// Copies of the hunts that a batch concerns, as they are at the earliest time.
struct Copies<'a> {
    view: &'a View,
    at: Position,
    hunts: BTreeMap<&'a str, Hunt>,
    names: UnlockedNames,
    effects: Vec<u8>,
}

impl Machine {
    /// Judges `command`, if it were applied next, at an unknown time within `times_ms`.
    #[must_use]
    pub fn judge_in_doubt(
        &self,
        command: &CommandRef<'_>,
        times_ms: &RangeInclusive<u64>,
    ) -> InDoubt {
        let CommandRef::Batch(batch) = command else {
            return InDoubt::Proceed;
        };
        // A repeat gets its first outcome, whatever the time is.
        if self.has_applied(batch) {
            return InDoubt::Proceed;
        }

        let mut copies = Copies::new(self.view(), *times_ms.start());
        let mut verdict = InDoubt::Proceed;
        for event in batch.events().into_iter().flatten().flatten() {
            let kind = event.kind.event_type();
            if kind == EventType::Custom {
                continue;
            }
            let hunt = copies.hunt(event.hunt);
            if hunt.is_some_and(|hunt| hunt.depends_on_time(&event, times_ms)) {
                let hunt = event.hunt.to_owned();
                return InDoubt::Wait { hunt };
            }
            copies.apply(&event);
            if !kind.is_play() && kind != EventType::PlayerRegistered {
                verdict = InDoubt::ProceedLast;
            }
        }
        verdict
    }
}

impl<'a> Copies<'a> {
    fn new(view: &'a View, time_ms: u64) -> Self {
        let mut names = UnlockedNames::default();
        names.level = view.level;
        let at = Position {
            offset: view.end_offset,
            time_ms,
            revision: 0,
            rejected_position: 0,
            tracks_changes: true,
            has_ranks: true,
            is_amendable: true,
            records_amendments: true,
        };
        Self {
            view,
            at,
            hunts: BTreeMap::new(),
            names,
            effects: Vec::new(),
        }
    }

    /// Returns a hunt after the events that the clock brings before the entry's commands.
    fn hunt(&mut self, id: &'a str) -> Option<&Hunt> {
        if !self.hunts.contains_key(id) {
            self.hunts.insert(id, self.view.hunt(id)?.clone());
            while let Some((due_ms, kind)) = self.hunts[id].due()
                && due_ms <= self.at.time_ms
            {
                let event = EventRef::of_clock(id, kind).expect("the clock has this kind");
                assert!(self.apply(&event), "the clock makes only legal transitions");
            }
        }
        self.hunts.get(id)
    }

    /// Applies `event` to the copy of its hunt, and returns whether the rules accept it.
    fn apply(&mut self, event: &EventRef<'a>) -> bool {
        self.effects.clear();
        if let Some(hunt) = self.hunts.get_mut(event.hunt) {
            let limits = &self.view.limits;
            let applied = hunt.apply(event, self.at, limits, &mut self.names, &mut self.effects);
            return applied.is_ok();
        }
        let KindRef::HuntCreated(definition) = event.kind else {
            return false;
        };
        let Ok(rules) = rules_of_new_hunt(definition, true) else {
            return false;
        };
        let hunt = Hunt::created(event.hunt.into(), rules, self.at);
        self.hunts.insert(event.hunt, hunt);
        true
    }
}
