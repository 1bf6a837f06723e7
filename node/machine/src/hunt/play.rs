//! The rules of play: attempts, claims and hints.

use std::sync::Arc;

use imbl::OrdMap;

use super::places::next_rank;
use super::rules::ClueIndex;
use super::{Hunt, LastSolve, Player, PlayerStatus, Position, Solve, UnlockedNames};
use crate::RejectReason;
use crate::codec::event::EventRef;
use crate::effect::{Effect, put_effect};
use crate::reject::Rejection;

impl Hunt {
    pub(super) fn attempt(
        &mut self,
        event: &EventRef<'_>,
        clue: &str,
        [answer, normalised]: [&str; 2],
        at: Position,
        names: &mut UnlockedNames,
        effects: &mut Vec<u8>,
    ) -> Result<(), Rejection> {
        let game = Arc::make_mut(&mut self.game);
        // The player must be allowed to try.
        let player = active(&mut game.players, event.player)?;
        let index = self.rules.clue(clue).ok_or(RejectReason::ClueUnknown)?;
        let definition = &self.rules.definition.clues[index];
        if player.has_solved(index) {
            return Err(RejectReason::ClueSolved.into());
        }
        if !self
            .schedule
            .is_unlocked(&self.rules, player, index, at.time_ms)
        {
            return Err(RejectReason::ClueLocked.into());
        }
        let allowance = player.allowance(index);
        let used = player.attempts(index).saturating_sub(allowance.extra);
        if definition.max_attempts > 0 && used >= definition.max_attempts {
            return Err(RejectReason::AttemptsExhausted.into());
        }
        if at.time_ms < allowance.locked_until_ms {
            return Err(Rejection::locked_out(allowance.locked_until_ms));
        }

        // Count the attempt, whether or not it is correct.
        let player = Arc::make_mut(player);
        player.set_attempts(index, player.attempts(index).saturating_add(1));
        game.clues[index].0 += u64::from(!player.hidden);
        if event.is_erased || !self.rules.is_right(index, answer, normalised) {
            let wrong = || player.attempts(index).saturating_sub(allowance.extra);
            if let Some(duration_ms) = definition.lockout.and_then(|it| it.duration_ms(wrong())) {
                player.allowance_mut(index).locked_until_ms =
                    at.time_ms.saturating_add(duration_ms);
            }
            put_effect(effects, &Effect::AnswerWrong { clue });
            return Ok(());
        }

        let solve = Solve {
            at: LastSolve {
                offset: at.offset,
                time_ms: at.time_ms,
                occurred_at: event.occurred_at,
            },
            rejected_position: at.rejected_position,
            points: definition.points,
        };
        if let Some(rank) = self.solve(event.player, index, solve, at, names, effects) {
            put_effect(effects, &Effect::HuntWon { rank });
        }
        Ok(())
    }

    /// Gives a registered player a clue that the player has not solved yet. If that was the last
    /// clue, returns the next rank among the wins, whose effect is left to the caller.
    pub(super) fn solve(
        &mut self,
        player: &str,
        index: ClueIndex,
        solve: Solve,
        at: Position,
        names: &mut UnlockedNames,
        effects: &mut Vec<u8>,
    ) -> Option<u32> {
        let game = Arc::make_mut(&mut self.game);
        let player = Arc::make_mut(
            game.players
                .get_mut(player)
                .expect("the caller has found it"),
        );
        let (rules, schedule) = (&self.rules, &self.schedule);
        let is_unlocked =
            |player: &Player, clue| schedule.is_unlocked(rules, player, clue, at.time_ms);
        let mut locked = schedule.affected_by(rules, player, index, at.time_ms);
        locked.retain(|&clue| {
            clue != index && !player.has_solved(clue) && !is_unlocked(player, clue)
        });

        // The points and the scoreboard.
        player.rerank(&mut game.rankings, |player| {
            // Snapshots below feature level 6 hold the position of the last solve only.
            if !at.tracks_changes {
                Arc::make_mut(&mut player.positions).clear();
            }
            player.add_solve(index, solve);
            player.add_points(solve.points, rules);
        });

        // The effects. Without `ranks`, the statistics serve as ranks.
        let (is_seen, is_placed) = (!player.hidden, player.holds_places());
        let solves = &mut game.clues[index].1;
        *solves += u64::from(is_seen);
        let rank = match &mut game.ranks {
            _ if !is_placed => 0,
            Some(ranks) => next_rank(&mut ranks.clues[index]),
            None => u32::try_from(*solves).unwrap_or(u32::MAX),
        };
        let solved = Effect::ClueSolved {
            clue: &rules.definition.clues[index].id,
            rank,
            points: solve.points,
        };
        put_effect(effects, &solved);
        names.put(
            locked.into_iter().filter(|&clue| is_unlocked(player, clue)),
            rules,
            effects,
        );
        if !player.has_finished(rules) {
            return None;
        }
        game.finishers = game.finishers.saturating_add(is_seen.into());
        Some(match &mut game.ranks {
            _ if !is_placed => 0,
            Some(ranks) => next_rank(&mut ranks.finishers),
            None => game.finishers,
        })
    }

    pub(super) fn claim(
        &mut self,
        id: &str,
        treasure: &str,
        at: Position,
        effects: &mut Vec<u8>,
    ) -> Result<(), RejectReason> {
        let player = active(&mut Arc::make_mut(&mut self.game).players, id)?;
        let index = self
            .rules
            .treasure(treasure)
            .ok_or(RejectReason::TreasureUnknown)?;
        if player.treasures.contains(&index) {
            return Err(RejectReason::TreasureAlreadyWon);
        }
        if !player.has_solved_all(self.rules.treasure_requires(index)) {
            return Err(RejectReason::TreasureLocked);
        }
        self.win(id, index, usize::MAX, at.order(), effects)
    }

    pub(super) fn take_hint(
        &mut self,
        player: &str,
        clue: &str,
        hint: &str,
        at: Position,
        effects: &mut Vec<u8>,
    ) -> Result<(), RejectReason> {
        let game = Arc::make_mut(&mut self.game);
        let player = active(&mut game.players, player)?;
        let clue_index = self.rules.clue(clue).ok_or(RejectReason::ClueUnknown)?;
        let hints = &self.rules.definition.clues[clue_index].hints;
        let hint_index = hints
            .iter()
            .position(|known| known.id == hint)
            .ok_or(RejectReason::HintUnknown)?;
        // A hint for a solved clue would cost points and help nobody.
        if player.has_solved(clue_index) {
            return Err(RejectReason::ClueSolved);
        }
        if !self
            .schedule
            .is_unlocked(&self.rules, player, clue_index, at.time_ms)
        {
            return Err(RejectReason::ClueLocked);
        }
        let Err(position) = player.hints.binary_search(&(clue_index, hint_index)) else {
            return Err(RejectReason::HintAlreadyTaken);
        };

        let paid = Arc::make_mut(player).rerank(&mut game.rankings, |player| {
            player.hints.insert(position, (clue_index, hint_index));
            player.deduct(hints[hint_index].cost, &self.rules)
        });
        let cost = u32::try_from(paid.applied).expect("at most the hint's cost");
        put_effect(effects, &Effect::HintRevealed { clue, hint, cost });
        paid.report(at, effects);
        Ok(())
    }
}

/// Finds an active player, or returns the reason to reject the event.
fn active<'p>(
    players: &'p mut OrdMap<Arc<str>, Arc<Player>>,
    id: &str,
) -> Result<&'p mut Arc<Player>, RejectReason> {
    let player = players.get_mut(id).ok_or(RejectReason::PlayerUnknown)?;
    match player.status {
        PlayerStatus::Active => Ok(player),
        PlayerStatus::Withdrawn => Err(RejectReason::PlayerWithdrawn),
        PlayerStatus::Disqualified => Err(RejectReason::PlayerDisqualified),
    }
}
