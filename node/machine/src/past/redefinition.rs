//! The players whose open clues or wins a new definition changes.
//!
//! An effect concerns the player of its event, and `DefinitionAmended` has no player. So an amendment
//! follows that event with a `PlayerReassessed` for each such player (D105). These can take several
//! entries, so a what-if first looks for the ones that an unfinished amendment still lacks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::{Clue, Hunt, HuntDefinition, Ruling, RulingKind};

/// The events that tell which effects an amendment without a recorded end may still owe.
#[derive(Debug, Default)]
pub(super) struct OwedEffects {
    /// The offset of the last change of the whole definition that can have opened or closed a clue.
    pub(super) redefined_offset: Option<u64>,
    /// The players who have been reassessed since.
    pub(super) reassessed: BTreeSet<String>,
    /// The clue and the offset of each player's last credit, until the win is reassessed.
    credited: BTreeMap<String, (String, u64)>,
}

impl OwedEffects {
    /// Notes an event of an amendment, which `recorded` has not followed yet.
    pub(super) fn see(&mut self, ruling: &Ruling, player: &str, recorded: &Hunt, offset: u64) {
        match &ruling.kind {
            RulingKind::DefinitionAmended {
                definition,
                started_ms,
            } => {
                let old = recorded.definition();
                if !clues_opened_otherwise(&old, definition, started_ms.is_some()).is_empty() {
                    self.redefined_offset = Some(offset);
                    self.reassessed.clear();
                }
            }
            RulingKind::PlayerReassessed { win, .. } => {
                self.reassessed.insert(player.to_owned());
                if *win {
                    self.credited.remove(player);
                }
            }
            RulingKind::ClueCredited { .. } => {
                (self.credited).insert(player.to_owned(), (ruling.clue.clone(), offset));
            }
            RulingKind::AmendmentEnded => *self = Self::default(),
            _ => {}
        }
    }

    /// Returns whether a finisher's last credit was not of the last solve, and so had no effect of a win.
    pub(super) fn is_credited_early(&self, id: &str, real: &Hunt) -> bool {
        let (Some((credited, offset)), Some(player)) =
            (self.credited.get(id), real.game.players.get(id))
        else {
            return false;
        };
        let Some((clue, Some(solve))) = player.solves(&real.rules).last() else {
            return false;
        };
        player.has_finished(&real.rules) && clue != credited && solve.at.offset <= *offset
    }
}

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
        let players = self.after.game.players.keys();
        players.take_while(|_| !self.clues.is_empty())
    }

    /// Returns the ruling that reports what has changed for a player, if anything has. Clues that the
    /// player has solved in the `present` hunt are left out.
    pub(super) fn reassessment(&self, id: &str, present: &Hunt) -> Option<RulingKind> {
        let (before, after) = (
            self.before.game.players.get(id)?,
            &self.after.game.players[id],
        );
        let is_open = |hunt: &Hunt, player, clue: &str| {
            let index = hunt.rules.clue(clue);
            index.is_some_and(|index| hunt.is_open(player, index, self.time_ms))
        };
        let player = || &present.game.players[id];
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
