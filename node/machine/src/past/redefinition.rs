//! The players whose open clues or wins a new definition changes.
//!
//! An effect concerns the player of its event, and `DefinitionAmended` has no player. So an amendment
//! follows that event with a `PlayerReassessed` for each such player (D105). These can take several
//! batches, so each what-if first looks for the ones that the last amendment still lacks.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Archive, Moment, Past, PastError};
use crate::{Hunt, RulingKind};

/// A hunt just before and just after its definition changed.
pub(super) struct Redefinition {
    pub(super) before: Hunt,
    pub(super) after: Hunt,
    pub(super) time_ms: u64,
    /// The players who have been reassessed since.
    pub(super) reassessed: BTreeSet<String>,
}

impl Redefinition {
    /// Returns the players who have not been reassessed.
    pub(super) fn remaining_players(&self) -> impl Iterator<Item = &Arc<str>> {
        self.after
            .players
            .keys()
            .filter(|id| !self.reassessed.contains(&***id))
    }

    /// Returns the ruling that reports what has changed for a player, if anything has. Clues that the
    /// player has solved in the `present` hunt are left out.
    pub(super) fn reassessment(&self, id: &str, present: &Hunt) -> Option<RulingKind> {
        let (before, after) = (self.before.player(id)?, self.after.player(id)?);
        let open_before: BTreeSet<_> = before.open_clues(self.time_ms).collect();
        let open_after: BTreeSet<_> = after.open_clues(self.time_ms).collect();
        let player = present.players.get(id)?;
        let is_solved = |clue| {
            present
                .rules
                .clue(clue)
                .is_some_and(|index| player.has_solved(index))
        };
        let clues: Vec<String> = open_before
            .symmetric_difference(&open_after)
            .filter(|clue| !is_solved(**clue))
            .map(|clue| (*clue).to_owned())
            .collect();

        let has_won = |hunt: &Hunt| hunt.players[id].has_finished(&hunt.rules);
        let win = has_won(&self.before) != has_won(&self.after)
            && has_won(&self.after) == has_won(present);
        (win || !clues.is_empty()).then_some(RulingKind::PlayerReassessed { clues, win })
    }
}

impl<A: Archive> Past<A> {
    /// Folds to both sides of the `DefinitionAmended` at `offset`.
    pub(super) fn redefinition_at(
        &mut self,
        offset: u64,
        reassessed: BTreeSet<String>,
    ) -> Result<Redefinition, PastError<A::Error>> {
        let mut fold_to = |end_offset| {
            // The bound is on the hunt's changes, not on how often they are read.
            let changes = self.changes;
            let point = self.locate(Moment::Offset(end_offset))?;
            let hunt = self.fold_to(point)?.hunt().clone();
            self.changes = changes;
            Ok::<_, PastError<A::Error>>((hunt, point.time_ms))
        };
        let (before, _) = fold_to(offset)?;
        let (after, time_ms) = fold_to(offset + 1)?;
        Ok(Redefinition {
            before,
            after,
            time_ms,
            reassessed,
        })
    }
}
