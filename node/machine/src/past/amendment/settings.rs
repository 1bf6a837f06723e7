//! The rulings that change single settings of clues, and the hunt's end.

use std::collections::BTreeMap;

use super::Trial;
use crate::definition::{Key, Part};
use crate::{Clue, RulingKind};

impl Trial<'_> {
    /// Repeats the settings that the question names and the hunt has already. They change nothing, but
    /// tell later replays to apply them to earlier play.
    pub(super) fn restate_settings(&mut self) {
        let comparison = self.comparison;
        let restated = comparison.question.restated(&comparison.real.definition());
        self.set(restated);
    }

    /// Gives the hunt the wanted settings and end, as far as it lacks them.
    pub(super) fn correct_settings(&mut self) {
        let wanted = &self.comparison.question.definition;
        let mut keys = self.comparison.real.definition().changed_keys(wanted);
        // Only `ClueChanged` tells the machine that a clue's solves can differ in worth.
        keys.retain(|key| !self.is_redefined || matches!(key, Key::Clue(_, Part::Field("points"))));
        self.set(keys);
        let present_end = self.folded.hunt().rules.definition.ends_at;
        if let Some(ends_at) = wanted.ends_at.filter(|it| Some(*it) != present_end) {
            self.rule("", "", None, RulingKind::HuntRescheduled { ends_at });
        }
    }

    /// Sets those of `keys` that are settings to their wanted values.
    fn set(&mut self, keys: impl IntoIterator<Item = Key>) {
        let mut parts = BTreeMap::<String, Vec<Part>>::new();
        for key in keys {
            if let Key::Clue(clue, part) = key {
                parts.entry(clue).or_default().push(part);
            }
        }
        for clue in &self.comparison.question.definition.clues {
            if let Some(parts) = parts.get(&clue.id) {
                self.set_parts(clue, parts);
            }
        }
    }

    fn set_parts(&mut self, clue: &Clue, parts: &[Part]) {
        let hashes = parts.iter().filter_map(|part| match part {
            Part::Answer(hash) => Some(*hash),
            _ => None,
        });
        let (add, remove): (Vec<_>, Vec<_>) =
            hashes.partition(|it| clue.answer_hashes.contains(it));
        if add.len() + remove.len() > 0 {
            self.rule(
                "",
                &clue.id,
                None,
                RulingKind::AnswersChanged { add, remove },
            );
        }

        let number = |name, value| parts.contains(&Part::Field(name)).then_some(value);
        let (points, max_attempts) = (
            number("points", clue.points),
            number("max_attempts", clue.max_attempts),
        );
        let changed = RulingKind::ClueChanged {
            points,
            max_attempts,
        };
        if points.or(max_attempts).is_some() {
            self.rule("", &clue.id, None, changed);
        }
    }
}
