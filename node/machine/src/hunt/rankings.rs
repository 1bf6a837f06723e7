//! The two orders of a hunt's players. Both derive from the players, and are in no snapshot.

use super::player::Standing;
use super::ranking::Ranking;
use super::{LogOrder, Player, Rules, Solve};

/// A player's sort key among those who have solved every clue: the last solve, then the registration.
pub(crate) type Finish = (Option<LogOrder>, u64);

/// A player's key in each order that has the player.
type Keys = (Option<Standing>, Option<Finish>);

#[derive(Debug, Clone, Default)]
pub(crate) struct Rankings {
    pub(super) scoreboard: Ranking<Standing>,
    /// The players who have solved every clue, and hold places.
    pub(super) finishes: Ranking<Finish>,
    clue_count: usize,
}

impl Rankings {
    pub(super) fn new(rules: &Rules) -> Self {
        Self {
            clue_count: rules.definition.clues.len(),
            ..Self::default()
        }
    }

    pub(super) fn finish_of(&self, player: &Player) -> Option<Finish> {
        let has_solved_all = self.clue_count > 0 && player.solved.len() == self.clue_count;
        let is_finisher = player.holds_places() && has_solved_all;
        let last_solve = || player.positions.last().map(Solve::order);
        is_finisher.then(|| (last_solve(), player.registration))
    }

    pub(super) fn keys(&self, player: &Player) -> Keys {
        let standing = player.is_ranked().then(|| player.standing());
        (standing, self.finish_of(player))
    }

    /// Moves a player from the keys that the player had to the present ones.
    pub(super) fn update(&mut self, player: &Player, (old_standing, old_finish): Keys) {
        let (standing, finish) = self.keys(player);
        self.scoreboard.replace(old_standing, standing);
        self.finishes.replace(old_finish, finish);
    }

    /// Finds the finishers anew if the number of clues changes.
    pub(super) fn set_clue_count<'p>(
        &mut self,
        count: usize,
        players: impl Iterator<Item = &'p Player>,
    ) {
        if count != self.clue_count {
            (self.clue_count, self.finishes) = (count, Ranking::default());
            for player in players {
                self.finishes.replace(None, self.finish_of(player));
            }
        }
    }
}
