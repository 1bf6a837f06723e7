//! The effects by which corrections keep consumers in agreement with queries (I44).

use super::rankings::Finish;
use super::rules::ClueIndex;
use super::{Hunt, Player, Position, UnlockedNames};
use crate::RejectReason;
use crate::effect::{Effect, put_effect};

impl Hunt {
    /// Returns the key that sorts a player among those who have solved every clue. It is `None` for
    /// other players, and for one who holds no places.
    pub(crate) fn finish_of(&self, player: &Player) -> Option<Finish> {
        self.game.rankings.finish_of(player)
    }

    /// Returns a player's place by [`Self::finish_of`], from 1; 0 for a player who has none.
    pub(crate) fn finish_rank(&self, id: &str) -> u32 {
        let finish = self.finish_of(&self.game.players[id]);
        let rank = finish.map_or(0, |finish| self.game.rankings.finishes.rank(&finish) + 1);
        u32::try_from(rank).unwrap_or(u32::MAX)
    }

    /// Returns the registration of the player who was the first to solve every clue.
    pub(crate) fn first_finisher(&self) -> Option<u64> {
        let (_, registration) = self.game.rankings.finishes.iter_from(0).next()?;
        Some(*registration)
    }

    /// Returns the rank of a player's win, if `clue` is the last solve of it. An amendment credits solves
    /// in the order of the log, so at any earlier solve a rival may still come to finish first.
    pub(super) fn win_by(&self, id: &str, clue: ClueIndex) -> Option<u32> {
        let player = &self.game.players[id];
        let is_last = player.has_finished(&self.rules) && player.solved.last() == Some(&clue);
        is_last.then(|| self.finish_rank(id))
    }

    /// Lets later wins rank directly behind those that an amendment has left.
    pub(super) fn recount_wins(&mut self) {
        let game = self.game_mut();
        if let Some(ranks) = &mut game.ranks {
            ranks.finishers = u32::try_from(game.rankings.finishes.len()).unwrap_or(u32::MAX);
        }
    }

    /// Lets later solves of `clue` rank directly behind those that an amendment has left.
    pub(super) fn recount_solves(&mut self, clue: ClueIndex) {
        let game = self.game_mut();
        if let Some(ranks) = &mut game.ranks {
            let (_, solves) = game.clues[clue];
            ranks.clues[clue] = u32::try_from(solves).unwrap_or(u32::MAX);
        }
    }

    /// Does the same for the winners of a treasure.
    pub(super) fn recount_winners(&mut self, treasure: usize) {
        let game = self.game_mut();
        if let Some(ranks) = &mut game.ranks {
            let winners = game.winners[treasure].len();
            ranks.treasures[treasure] = u32::try_from(winners).unwrap_or(u32::MAX);
        }
    }

    /// Appends the effects of taking the solve of `clue` from the player who was `before`.
    pub(super) fn put_revocation(
        &self,
        before: &Player,
        clue: ClueIndex,
        at: Position,
        names: &mut UnlockedNames,
        effects: &mut Vec<u8>,
    ) {
        let (clues, after) = (&self.rules.definition.clues, &self.game.players[&before.id]);
        put_effect(
            effects,
            &Effect::SolveRevoked {
                clue: &clues[clue].id,
            },
        );
        if before.has_finished(&self.rules) {
            put_effect(effects, &Effect::WinRevoked);
        }
        let is_open = |player, clue| self.is_open(player, clue, at.time_ms);
        let affected = self
            .schedule
            .affected_by(&self.rules, after, clue, at.time_ms);
        let locked: Vec<&str> = affected
            .into_iter()
            .filter(|&other| is_open(before, other) && !is_open(after, other))
            .map(|other| clues[other].id.as_str())
            .collect();
        let unlocked = is_open(after, clue).then_some(clues[clue].id.as_str());
        names.put_changed(&locked, unlocked.as_slice(), effects);
    }

    /// Appends effects with the present state of a player's `clues` and, with `win`, of the win.
    pub(super) fn reassess(
        &self,
        id: &str,
        clues: &[String],
        win: bool,
        at: Position,
        names: &mut UnlockedNames,
        effects: &mut Vec<u8>,
    ) -> Result<(), RejectReason> {
        let player = self
            .game
            .players
            .get(id)
            .ok_or(RejectReason::PlayerUnknown)?;
        if win && player.has_finished(&self.rules) {
            let rank = self.finish_rank(id);
            put_effect(effects, &Effect::HuntWon { rank });
        } else if win {
            put_effect(effects, &Effect::WinRevoked);
        }
        let (mut locked, mut unlocked) = (Vec::new(), Vec::new());
        for clue in clues {
            match self.rules.clue(clue) {
                Some(index) if player.has_solved(index) => {}
                Some(index) if self.is_open(player, index, at.time_ms) => {
                    unlocked.push(clue.as_str())
                }
                _ => locked.push(clue.as_str()),
            }
        }
        names.put_changed(&locked, &unlocked, effects);
        Ok(())
    }
}
