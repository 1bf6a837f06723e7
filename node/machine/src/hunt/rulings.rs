//! The rules for the organisers' rulings: corrections, grants, hidden players and the freeze.

use std::sync::Arc;

use huntlog_planted::machine as planted;
use imbl::OrdMap;

use super::rules::{ClueIndex, has_bit, set_bit};
use super::{EntryIndex, Hunt, LastSolve, Player, Position, Solve, UnlockedNames};
use crate::codec::event::EventRef;
use crate::{RejectReason, Ruling, RulingKind};

/// Whether the public sees a hunt's present.
#[derive(Debug, Clone, Default)]
pub(crate) enum Freeze {
    /// The hunt is not frozen, and its `freeze_at` still applies.
    #[default]
    Ahead,
    Frozen(Arc<Frozen>),
    Thawed,
}

/// A hunt as it was at its freeze. The public is answered from this copy, so nothing later can
/// leak. The copy is part of the state, and so outlives the history of the freeze.
#[derive(Debug, Clone)]
pub struct Frozen {
    /// The hunt, without the players who have been hidden since.
    pub hunt: Hunt,
    /// The offset after the event that froze the hunt.
    pub end_offset: u64,
    /// The log's time of that event, milliseconds since 1970.
    pub time_ms: u64,
}

/// A part of a clue that rulings can change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CluePart {
    /// The right answers.
    Answers,
    /// The points for a solve.
    Points,
    /// The most attempts.
    Attempts,
}

impl CluePart {
    pub(crate) const ALL: [Self; 3] = [Self::Answers, Self::Points, Self::Attempts];

    fn bit(self, clue: ClueIndex) -> usize {
        clue * Self::ALL.len() + self as usize
    }
}

impl Hunt {
    /// Accepts or rejects a ruling that the hunt's state allows.
    pub(super) fn rule(
        &mut self,
        event: &EventRef<'_>,
        ruling: &Ruling,
        at: Position,
        names: &mut UnlockedNames,
        effects: &mut Vec<u8>,
    ) -> Result<(), RejectReason> {
        let clue = self
            .rules
            .clue(&ruling.clue)
            .ok_or(RejectReason::ClueUnknown);
        match ruling.kind {
            RulingKind::AnswersChanged {
                ref add,
                ref remove,
            } => {
                let clue = clue?;
                Arc::make_mut(&mut self.rules).change_answers(clue, add, remove)?;
                self.note_amended(clue, CluePart::Answers, ruling);
            }
            RulingKind::ClueChanged {
                points,
                max_attempts,
            } => {
                let clue = clue?;
                let definition = &mut Arc::make_mut(&mut self.rules).definition.clues[clue];
                definition.points = points.unwrap_or(definition.points);
                definition.max_attempts = max_attempts.unwrap_or(definition.max_attempts);
                for (part, value) in [
                    (CluePart::Points, points),
                    (CluePart::Attempts, max_attempts),
                ] {
                    if value.is_some() {
                        self.note_amended(clue, part, ruling);
                    }
                }
            }
            RulingKind::ClueCredited {
                attempt_offset,
                rejected_position,
                solved_ms,
                without_points,
            } => {
                let player = registered(&mut self.players, event.player)?;
                let (clue, mut offset) =
                    (clue?, attempt_offset.unwrap_or(at.offset).min(at.offset));
                planted::credit_at_own_offset(&mut offset, at.offset);
                let mut solve = Solve {
                    at: LastSolve {
                        offset,
                        time_ms: solved_ms.unwrap_or(at.time_ms).min(at.time_ms),
                        occurred_at: event.occurred_at,
                    },
                    rejected_position,
                    points: self.rules.definition.clues[clue].points,
                };
                match (player.has_solved(clue), attempt_offset) {
                    (true, None) => return Err(RejectReason::ClueSolved),
                    (true, Some(_)) => player.rerank(&mut self.ranking, |player| {
                        solve.points = player
                            .remove_solve(clue)
                            .map_or(solve.points, |it| it.points);
                        player.add_solve(clue, solve);
                    }),
                    (false, _) => {
                        solve.points *= u32::from(!without_points);
                        self.solve(event.player, clue, solve, at, names, effects);
                    }
                }
            }
            RulingKind::ClueRevoked => self.revoke(event.player, clue)?,
            RulingKind::PointsAdjusted { delta } => {
                registered(&mut self.players, event.player)?.rerank(&mut self.ranking, |player| {
                    player.points = player.points.saturating_add_signed(delta);
                });
            }
            RulingKind::AttemptsGranted { extra } => {
                let allowance = registered(&mut self.players, event.player)?.allowance_mut(clue?);
                allowance.extra = allowance.extra.saturating_add(extra);
                allowance.locked_until_ms = 0;
            }
            RulingKind::PlayerVisibilityChanged { hidden } => {
                self.set_hidden(event.player, hidden)?
            }
            RulingKind::ScoreboardFrozen => self.freeze(at)?,
            RulingKind::ScoreboardThawed => {
                self.frozen().ok_or(RejectReason::IllegalTransition)?;
                // A trial of the freeze does not cancel the scheduled one.
                let freeze_at = self.rules.definition.freeze_at;
                self.freeze = match freeze_at.is_some_and(|it| it.due_ms() > at.time_ms) {
                    true => Freeze::Ahead,
                    false => Freeze::Thawed,
                };
            }
            RulingKind::ClueReleased => {
                let released = match ruling.clue.is_empty() {
                    true => self.release_due(at.time_ms),
                    false => {
                        Vec::from_iter(set_bit(&mut self.schedule.released, clue?).then_some(clue?))
                    }
                };
                names.put(released.into_iter(), &self.rules, effects);
            }
        }
        Ok(())
    }

    fn note_amended(&mut self, clue: ClueIndex, part: CluePart, ruling: &Ruling) {
        if ruling.of_amendment {
            set_bit(&mut self.amended, part.bit(clue));
        }
    }

    /// Returns whether an amendment has made this part of a clue hold from the start.
    pub(crate) fn is_amended(&self, clue: ClueIndex, part: CluePart) -> bool {
        has_bit(&self.amended, part.bit(clue))
    }

    fn revoke(
        &mut self,
        player: &str,
        clue: Result<ClueIndex, RejectReason>,
    ) -> Result<(), RejectReason> {
        let are_points_amended = clue.is_ok_and(|clue| self.is_amended(clue, CluePart::Points));
        let (player, clue) = (registered(&mut self.players, player)?, clue?);
        if !player.has_solved(clue) {
            return Err(RejectReason::ClueNotSolved);
        }
        if !player.hidden {
            self.clues[clue].1 -= 1;
            self.finishers -= u32::from(player.has_finished(&self.rules));
        }
        player.rerank(&mut self.ranking, |player| {
            let clues = &self.rules.definition.clues;
            let solve = player.remove_solve(clue);
            // An amendment has paid the difference to the points that the solve was given.
            let points = match solve {
                Some(solve) if solve.points == 0 || !are_points_amended => solve.points,
                _ => clues[clue].points,
            };
            // Solves from before feature level 6 have no position. This one is the best bound.
            if let (Some(solve), None, Some(&last)) =
                (solve, player.last_solve(), player.solved.last())
            {
                player.positions.push(Solve {
                    points: clues[last].points,
                    ..solve
                });
            }
            player.points = player.points.saturating_sub(points.into());
        });
        Ok(())
    }

    /// Takes a player out of the scoreboard and all statistics, or puts the player back. A player
    /// who comes back keeps a treasure only if one of its places is free.
    fn set_hidden(&mut self, id: &str, hidden: bool) -> Result<(), RejectReason> {
        // The frozen copy is public too. Nobody reappears in it, since that would be news.
        if let (Freeze::Frozen(frozen), true) = (&mut self.freeze, hidden)
            && frozen.hunt.players.contains_key(id)
        {
            Arc::make_mut(frozen).hunt.set_hidden(id, true)?;
        }
        let player = registered(&mut self.players, id)?;
        if player.hidden == hidden {
            return Ok(());
        }

        let sign = if hidden { -1 } else { 1 };
        for &(clue, attempts) in &player.attempts {
            let count = &mut self.clues[clue].0;
            *count = count.saturating_add_signed(i64::from(sign) * i64::from(attempts));
        }
        for &clue in &player.solved {
            let count = &mut self.clues[clue].1;
            *count = count.saturating_add_signed(sign.into());
        }
        if player.has_finished(&self.rules) {
            self.finishers = self.finishers.saturating_add_signed(sign);
        }
        self.hidden_players = self.hidden_players.saturating_add_signed(-sign);

        player.rerank(&mut self.ranking, |player| {
            player.hidden = hidden;
            player.treasures.retain(|&treasure| {
                let definition = &self.rules.definition.treasures[treasure];
                let winners = &mut self.winners[treasure];
                if hidden {
                    *winners = winners
                        .iter()
                        .filter(|it| **it != player.id)
                        .cloned()
                        .collect();
                } else if winners.len() < definition.limit as usize {
                    winners.push_back(Arc::clone(&player.id));
                } else {
                    player.points = player.points.saturating_sub(definition.points.into());
                    return false;
                }
                true
            });
        });
        Ok(())
    }

    fn freeze(&mut self, at: Position) -> Result<(), RejectReason> {
        if self.frozen().is_some() {
            return Err(RejectReason::IllegalTransition);
        }
        let hunt = Self {
            revision: at.revision,
            freeze: Freeze::Thawed,
            ..self.without_indexes()
        };
        let (end_offset, time_ms) = (at.offset + 1, at.time_ms);
        self.freeze = Freeze::Frozen(Arc::new(Frozen {
            hunt,
            end_offset,
            time_ms,
        }));
        Ok(())
    }

    /// Passes the timed clues that are due, and returns those not released by hand before.
    fn release_due(&mut self, time_ms: u64) -> Vec<ClueIndex> {
        let mut released = Vec::new();
        while let Some((due_ms, clue)) = self.schedule.next_release(&self.rules)
            && due_ms <= time_ms
        {
            self.schedule.timed_released += 1;
            if !has_bit(&self.schedule.released, clue) {
                released.push(clue);
            }
        }
        released.sort_unstable();
        released
    }

    /// Returns a copy without the lists of log entries, which only the present hunt needs.
    pub(crate) fn without_indexes(&self) -> Self {
        Self {
            entries: EntryIndex::default(),
            changes: EntryIndex::default(),
            ..self.clone()
        }
    }
}

/// Finds a player of any status: a correction also holds for a player who has left.
fn registered<'p>(
    players: &'p mut OrdMap<Arc<str>, Arc<Player>>,
    id: &str,
) -> Result<&'p mut Player, RejectReason> {
    players
        .get_mut(id)
        .map(Arc::make_mut)
        .ok_or(RejectReason::PlayerUnknown)
}
