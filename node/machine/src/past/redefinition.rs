//! The players whose open clues or wins a new definition changes.
//!
//! An effect concerns the player of its event, and `DefinitionAmended` has no player. So an amendment
//! follows that event with a `PlayerReassessed` for each such player (D105). These can take several
//! batches, so each what-if first looks for the ones that the last amendment still lacks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::{Clue, Hunt, HuntDefinition, RulingKind};

/// A hunt just before and just after its definition changed.
#[derive(Debug)]
pub(super) struct Redefinition {
    before: Hunt,
    after: Hunt,
    time_ms: u64,
    /// The clues that the change can have opened or closed.
    clues: BTreeSet<String>,
}

impl Redefinition {
    pub(super) fn new(before: Hunt, after: Hunt, time_ms: u64) -> Self {
        let moves_start = before.started_ms() != after.started_ms();
        Self {
            clues: clues_opened_otherwise(&before.definition(), &after.definition(), moves_start),
            before,
            after,
            time_ms,
        }
    }

    /// Returns the players whom the change can concern.
    pub(super) fn players(&self) -> impl Iterator<Item = &Arc<str>> {
        let players = self.after.players.keys();
        players.take_while(|_| !self.clues.is_empty())
    }

    /// Returns the ruling that reports what has changed for a player, if anything has. Clues that the
    /// player has solved in the `present` hunt are left out.
    pub(super) fn reassessment(&self, id: &str, present: &Hunt) -> Option<RulingKind> {
        let (before, after) = (self.before.players.get(id)?, &self.after.players[id]);
        let is_open = |hunt: &Hunt, player, clue: &str| {
            let index = hunt.rules.clue(clue);
            index.is_some_and(|index| hunt.is_open(player, index, self.time_ms))
        };
        let player = || &present.players[id];
        let clues: Vec<String> = self
            .clues
            .iter()
            .filter(|clue| is_open(&self.before, before, clue) != is_open(&self.after, after, clue))
            .filter(|clue| {
                present
                    .rules
                    .clue(clue)
                    .is_none_or(|index| !player().has_solved(index))
            })
            .cloned()
            .collect();

        let has_won = after.has_finished(&self.after.rules);
        let win = has_won != before.has_finished(&self.before.rules)
            && has_won == player().has_finished(&present.rules);
        (win || !clues.is_empty()).then_some(RulingKind::PlayerReassessed { clues, win })
    }
}

/// Returns the clues that are added or removed, or that open under other conditions.
pub(super) fn clues_opened_otherwise(
    old: &HuntDefinition,
    new: &HuntDefinition,
    moves_start: bool,
) -> BTreeSet<String> {
    fn conditions(clue: &Clue) -> (&String, impl PartialEq) {
        (
            &clue.id,
            (&clue.requires, &clue.requires_count, clue.unlock_after_ms),
        )
    }
    let concerns_all = moves_start
        || (old.starts_at, old.time_per_solve_ms) != (new.starts_at, new.time_per_solve_ms);
    let [old, new]: [BTreeMap<_, _>; 2] =
        [old, new].map(|definition| definition.clues.iter().map(conditions).collect());
    let ids = old.keys().chain(new.keys()).copied();
    ids.filter(|id| concerns_all || old.get(id) != new.get(id))
        .cloned()
        .collect()
}
