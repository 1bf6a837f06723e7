//! The change that a what-if asks about.

use std::collections::BTreeSet;
use std::ops::Range;

use super::refusal::admits_all;
use crate::definition::{Key, Part};
use crate::{Hunt, HuntDefinition, HuntState, Setting, Timestamp};

/// The question that a what-if answers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Question {
    pub definition: HuntDefinition,
    pub form: Form,
    /// Settings of clues that count as changed although they equal the hunt's, so that a change by
    /// hand can be extended to the past.
    pub named: BTreeSet<(String, Setting)>,
    /// Whether the change is meant to overrule earlier corrections.
    pub overrules: bool,
    /// The numbers of the changed outcomes to keep.
    pub listed: Range<u64>,
    /// The feature level that the amendment's events may need.
    pub level: u32,
}

/// The way in which the organiser has given the change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// No change: the standings are to agree with the hunt's definition.
    Repair,
    Options,
    /// A whole definition, which may be out of date.
    File,
}

impl Question {
    /// Returns whether the change can alter an outcome up to `time_ms`.
    #[must_use]
    pub fn needs_replay(&self, real: &Hunt, time_ms: u64) -> bool {
        let (old, new) = (real.definition(), &self.definition);
        let is_ahead = |end: Option<Timestamp>| end.is_none_or(|end| end.due_ms() > time_ms);
        let is_harmless = |key: &Key| match key {
            Key::Hunt("ends_at") => {
                real.state < HuntState::Finished && is_ahead(old.ends_at) && is_ahead(new.ends_at)
            }
            Key::Hunt("max_players") => admits_all(real, new),
            Key::Hunt(name)
            | Key::Clue(_, Part::Field(name))
            | Key::Treasure(_, Part::Field(name)) => *name == "title",
            _ => false,
        };
        let keys = old.changed_keys(new);
        // An older release may have stored the definition of a file, but not all of its corrections.
        let is_check = keys.is_empty() && self.form != Form::Options;
        is_check
            || real.game.amending.is_some()
            || !self.named.is_empty()
            || !keys.iter().all(is_harmless)
    }

    /// Returns the named keys that have their value in `present` already.
    pub(super) fn restated(&self, present: &HuntDefinition) -> BTreeSet<Key> {
        let named = self.named.iter();
        let mut keys: BTreeSet<_> = named.map(|it| Key::of_setting(&it.0, it.1)).collect();
        for key in present.changed_keys(&self.definition) {
            keys.remove(&key);
        }
        keys
    }
}
