//! The rules for the organisers' rulings: corrections, grants, changes of clues and the freeze.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::player::Deduction;
use super::rules::{ClueIndex, clear_bit, has_bit, set_bit};
use super::{EntryIndex, Hunt, LastSolve, Position, Solve, UnlockedNames, registered};
use crate::codec::event::EventRef;
use crate::effect::{Effect, put_effect};
use crate::erasure::ErasedPlayers;
use crate::level::LEVEL_AMENDED_FILES;
use crate::{Limits, Progress, RejectReason, Ruling, RulingKind};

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
#[derive(Debug, Clone, Copy)]
enum CluePart {
    Answers,
    Points,
    Attempts,
}

pub(super) const CLUE_PARTS: usize = 3;

impl CluePart {
    fn bit(self, clue: ClueIndex) -> usize {
        clue * CLUE_PARTS + self as usize
    }
}

impl Hunt {
    /// Accepts or rejects a ruling that the hunt's state allows.
    pub(super) fn rule(
        &mut self,
        event: &EventRef<'_>,
        ruling: &Ruling,
        at: Position,
        limits: &Limits,
        names: &mut UnlockedNames,
        effects: &mut Vec<u8>,
    ) -> Result<(), RejectReason> {
        let clue = self
            .rules
            .clue(&ruling.clue)
            .ok_or(RejectReason::ClueUnknown);
        let mut deduction = Deduction::default();
        let reranks_wins = ruling.of_amendment && names.has_correction_effects();
        let frees_ranks = ruling.of_amendment && names.level >= LEVEL_AMENDED_FILES;
        let finishers_before = self.game.finishers;
        match ruling.kind {
            RulingKind::AnswersChanged {
                ref add,
                ref remove,
            } => {
                let clue = clue?;
                Arc::make_mut(&mut self.rules).change_answers(clue, add, remove)?;
                if at.is_amendable {
                    let definition = &self.rules.definition;
                    Arc::make_mut(&mut self.game).erased.note_answers(
                        definition,
                        &definition.clues[clue],
                        remove,
                        at.offset,
                    );
                }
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
                // The clue's points no longer tell what its earlier solves are worth. After a recorded
                // amendment, every solve knows that itself.
                let solves_differ = !ruling.of_amendment || at.records_amendments;
                if points.is_some() && solves_differ && at.has_ranks {
                    clear_bit(&mut self.game_mut().amended, CluePart::Points.bit(clue));
                }
            }
            RulingKind::ClueCredited {
                attempt_offset,
                rejected_position,
                solved_ms,
                without_points,
            } => {
                let players = &mut Arc::make_mut(&mut self.game).players;
                let player = registered(players, event.player)?;
                let (clue, mut offset) =
                    (clue?, attempt_offset.unwrap_or(at.offset).min(at.offset));
                planted!(credit_at_own_offset(&mut offset, at.offset));
                let mut solve = Solve {
                    at: LastSolve {
                        offset,
                        time_ms: solved_ms.unwrap_or(at.time_ms).min(at.time_ms),
                        occurred_at: event.occurred_at,
                    },
                    rejected_position: match attempt_offset {
                        Some(_) => rejected_position,
                        None => rejected_position.max(at.rejected_position),
                    },
                    points: self.rules.definition.clues[clue].points,
                };
                let is_postponed = player
                    .position(clue)
                    .is_some_and(|old| old.order() < solve.order());
                let mut known_rank = None;
                let mut won = match (player.has_solved(clue), attempt_offset) {
                    (true, None) => return Err(RejectReason::ClueSolved),
                    (true, Some(_)) => {
                        known_rank =
                            (reranks_wins && is_postponed).then(|| self.finish_rank(event.player));
                        self.move_solve(event.player, clue, solve)?;
                        None
                    }
                    (false, _) => {
                        solve.points *= u32::from(!without_points);
                        self.solve(event.player, clue, solve, at, names, effects)
                    }
                };
                if reranks_wins {
                    // The what-ifs of release 0.12.0 look for unreported wins only after this mark.
                    self.mark_amended();
                    won = self
                        .win_by(event.player, clue)
                        .filter(|rank| Some(*rank) != known_rank);
                }
                if let Some(rank) = won {
                    put_effect(effects, &Effect::HuntWon { rank });
                }
            }
            RulingKind::ClueRevoked => {
                let before = self.game.players.get(event.player).cloned();
                deduction = self.revoke(event.player, clue)?;
                if frees_ranks {
                    self.recount_solves(clue?);
                }
                if let Some(before) = before.filter(|_| names.has_correction_effects()) {
                    self.put_revocation(&before, clue?, at, names, effects);
                }
            }
            RulingKind::PointsAdjusted { delta } => {
                let game = Arc::make_mut(&mut self.game);
                registered(&mut game.players, event.player)?.rerank(&mut game.rankings, |player| {
                    match delta {
                        ..=0 => deduction = player.deduct(delta.unsigned_abs(), &self.rules),
                        _ => player.add_points(delta, &self.rules),
                    }
                    // An amendment pays for solves and claims, which have their own positions.
                    if let (Some(gains), false) = (&mut player.gains, ruling.of_amendment) {
                        gains.adjusted = gains.adjusted.saturating_add(delta);
                        gains.raise = (delta > 0).then(|| at.order()).or(gains.raise);
                    }
                });
            }
            RulingKind::AttemptsGranted { extra } => {
                let player = registered(&mut self.game_mut().players, event.player)?;
                let allowance = player.allowance_mut(clue?);
                allowance.extra = allowance.extra.saturating_add(extra);
                allowance.locked_until_ms = 0;
            }
            RulingKind::PlayerVisibilityChanged { hidden } => {
                deduction = self.set_hidden(event.player, hidden)?;
            }
            RulingKind::ScoreboardFrozen => self.freeze(at)?,
            RulingKind::ScoreboardThawed => {
                self.frozen().ok_or(RejectReason::IllegalTransition)?;
                // A trial of the freeze does not cancel the scheduled one.
                let freeze_at = self.rules.definition.freeze_at;
                self.game_mut().freeze = match freeze_at.is_some_and(|it| it.due_ms() > at.time_ms)
                {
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
            RulingKind::PlayerReinstated => deduction = self.reinstate(event.player)?,
            RulingKind::ProgressCorrected(ref progress) => {
                self.correct_progress(event.player, clue?, progress)?;
            }
            RulingKind::TreasureCorrected(mut claim) => {
                if let Some(claim) = &mut claim {
                    claim.offset = claim.offset.min(at.offset);
                }
                let (player, treasure) = (event.player, &ruling.clue);
                let index = self.rules.treasure(treasure).filter(|_| claim.is_none());
                let holder = self.game.players.get(player).zip(index);
                let is_revoked = holder.is_some_and(|(it, index)| it.treasures.contains(&index));
                deduction = self.correct_treasure(player, treasure, claim, effects)?;
                if let Some(index) = index.filter(|_| is_revoked && frees_ranks) {
                    self.recount_winners(index);
                }
                if is_revoked && at.records_amendments {
                    put_effect(effects, &Effect::TreasureRevoked { treasure });
                }
            }
            RulingKind::HuntRescheduled { ends_at } => self.reschedule(ends_at, at)?,
            RulingKind::DefinitionReplaced(ref definition) => self.replace(definition, at)?,
            RulingKind::DefinitionAmended {
                ref definition,
                started_ms,
            } => self.amend(definition, started_ms, at)?,
            RulingKind::PlayerRenamed { ref display_name } => {
                let player = registered(&mut self.game_mut().players, event.player)?;
                player.display_name = (**display_name).into();
            }
            RulingKind::HuntReopened { ends_at } => self.reopen(ends_at, at)?,
            RulingKind::PlayerErased => self.erase(event.player, at, limits)?,
            RulingKind::HuntDeleted => self.is_deleted = true,
            RulingKind::PlayerReassessed { ref clues, win } => {
                if names.has_correction_effects() {
                    self.reassess(event.player, clues, win, at, names, effects)?;
                }
            }
            RulingKind::AmendmentBegun { ref target, .. } => self.begin_amendment(target, at)?,
            RulingKind::AmendmentEnded => self.end_amendment()?,
        }
        if reranks_wins && self.game.finishers != finishers_before {
            self.recount_wins();
        }
        // An amendment ends with the right points, whatever its single steps take.
        if !ruling.of_amendment {
            deduction.report(at, effects);
        }
        Ok(())
    }

    /// Gives an existing solve another place in the log. It keeps its points.
    fn move_solve(&mut self, id: &str, clue: ClueIndex, solve: Solve) -> Result<(), RejectReason> {
        let game = Arc::make_mut(&mut self.game);
        registered(&mut game.players, id)?.rerank(&mut game.rankings, |player| {
            let points = player.remove_solve(clue).unwrap_or(solve).points;
            player.add_solve(clue, Solve { points, ..solve });
        });
        Ok(())
    }

    /// Empties a player's name. Points and treasures stay, or other players' ranks would change.
    fn erase(&mut self, id: &str, at: Position, limits: &Limits) -> Result<(), RejectReason> {
        let is_full = self.game.erased.offsets.len() >= limits.players_per_hunt_max as usize;
        match self.game.players.contains_key(id) {
            _ if self.game.erased.contains(id) => return Ok(()),
            _ if id.is_empty() => return Err(RejectReason::PlayerUnknown),
            false if is_full => return Err(RejectReason::HuntFull),
            _ => {}
        }
        let game = Arc::make_mut(&mut self.game);
        (game.erased).note_definition(&self.rules.definition, at.offset);
        game.erased.offsets.insert(id.into(), at.offset);
        let frozen = match &mut game.freeze {
            Freeze::Frozen(frozen) => Some(&mut Arc::make_mut(frozen).hunt.game_mut().players),
            Freeze::Ahead | Freeze::Thawed => None,
        };
        for players in frozen.into_iter().chain([&mut game.players]) {
            if let Ok(player) = registered(players, id) {
                player.display_name = "".into();
            }
        }
        Ok(())
    }

    fn correct_progress(
        &mut self,
        player: &str,
        clue: ClueIndex,
        progress: &Progress,
    ) -> Result<(), RejectReason> {
        let game = Arc::make_mut(&mut self.game);
        let player = registered(&mut game.players, player)?;
        let known = &self.rules.definition.clues[clue].hints;
        let wanted = BTreeSet::from_iter(&progress.hints);
        let hints = (0..known.len()).filter(|&hint| wanted.contains(&known[hint].id));
        let hints = Vec::from_iter(hints.map(|hint| (clue, hint)));
        if hints.len() < wanted.len() {
            return Err(RejectReason::HintUnknown);
        }
        if !player.hidden {
            let count = &mut game.clues[clue].0;
            *count = count.saturating_sub(player.attempts(clue).into());
            *count += u64::from(progress.attempts);
        }
        player.rerank(&mut game.rankings, |player| {
            player.set_attempts(clue, progress.attempts);
            player.hints.splice(player.hints_at(clue), hints);
            if player.allowance(clue).locked_until_ms != progress.locked_until_ms {
                player.allowance_mut(clue).locked_until_ms = progress.locked_until_ms;
            }
            if let Some(place) = player.place_of(clue) {
                Arc::make_mut(&mut player.positions)[place].points = progress.solve_points;
            }
        });
        Ok(())
    }

    fn note_amended(&mut self, clue: ClueIndex, part: CluePart, ruling: &Ruling) {
        if ruling.of_amendment {
            set_bit(&mut self.game_mut().amended, part.bit(clue));
        }
    }

    fn revoke(
        &mut self,
        player: &str,
        clue: Result<ClueIndex, RejectReason>,
    ) -> Result<Deduction, RejectReason> {
        let game = Arc::make_mut(&mut self.game);
        let are_points_amended =
            clue.is_ok_and(|clue| has_bit(&game.amended, CluePart::Points.bit(clue)));
        let (player, clue) = (registered(&mut game.players, player)?, clue?);
        if !player.has_solved(clue) {
            return Err(RejectReason::ClueNotSolved);
        }
        if !player.hidden {
            game.clues[clue].1 -= 1;
            game.finishers -= u32::from(player.has_finished(&self.rules));
        }
        Ok(player.rerank(&mut game.rankings, |player| {
            let clues = &self.rules.definition.clues;
            let solve = player.remove_solve(clue);
            // An amendment by the events of level 6 has paid the difference without noting it.
            let points = match solve {
                Some(solve) if solve.points == 0 || !are_points_amended => solve.points,
                _ => clues[clue].points,
            };
            // Solves from before feature level 6 have no position. This one is the best bound.
            if let (Some(solve), None, Some(&last)) =
                (solve, player.last_solve(), player.solved.last())
            {
                Arc::make_mut(&mut player.positions).push(Solve {
                    points: clues[last].points,
                    ..solve
                });
            }
            player.deduct(points, &self.rules)
        }))
    }

    pub(super) fn freeze(&mut self, at: Position) -> Result<(), RejectReason> {
        if self.frozen().is_some() {
            return Err(RejectReason::IllegalTransition);
        }
        let mut hunt = self.without_indexes();
        hunt.revision = at.revision;
        hunt.game_mut().freeze = Freeze::Thawed;
        let (end_offset, time_ms) = (at.offset + 1, at.time_ms);
        self.game_mut().freeze = Freeze::Frozen(Arc::new(Frozen {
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

    /// Returns a copy without the lists of log entries and of erasures, which only the present hunt needs.
    pub(crate) fn without_indexes(&self) -> Self {
        let mut hunt = Self {
            entries: EntryIndex::default(),
            changes: EntryIndex::default(),
            ..self.clone()
        };
        hunt.game_mut().erased = ErasedPlayers::default();
        hunt
    }

    /// Empties the frozen copy. The public view has no past, so in a fold it would only double the memory.
    pub(crate) fn drop_frozen_players(&mut self) {
        if self.frozen().is_some_and(|it| it.hunt.player_count() > 0)
            && let Freeze::Frozen(frozen) = &mut self.game_mut().freeze
        {
            let copy = Arc::make_mut(frozen).hunt.game_mut();
            (copy.players, copy.rankings) = Default::default();
        }
    }
}
