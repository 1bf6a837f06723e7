//! The step of a comparison's replay: one recorded change, judged in both worlds.

use std::ops::ControlFlow;

use super::{Comparison, PLAYERS_PPM, Worlds};
use crate::hunt::Position;
use crate::past::outcomes::Verdict;
use crate::past::redefinition::Redefinition;
use crate::past::timeline::{Recorded, changes_definition};
use crate::past::world::has_solved;
use crate::past::{Archive, Change, Past, Visitor};
use crate::{Clue, DecodeError, EventType, KindRef, RejectReason};

/// How far a replay has come.
#[derive(Debug, Default)]
pub(super) struct Replayed {
    /// The replay has judged the entries below this index, and `judged_in_entry` changes of this one.
    pub(super) next_index: u64,
    judged_in_entry: u64,
    /// The changes of that entry that the current walk has read.
    pub(super) read_in_entry: u64,
    /// The log index and the position of the last change.
    last: Option<(u64, Position)>,
}

impl Comparison {
    /// Finds the hunt on both sides of an unfinished redefinition, without a replay of its own.
    fn follow_record(&mut self, change: &Change<'_>, at: Position) -> Result<(), DecodeError> {
        let (Some(recorded), None) = (&mut self.until_redefinition, change.rejected) else {
            return Ok(());
        };
        let is_reached = self.survey.owed.redefined_offset == Some(change.offset);
        let before = is_reached.then(|| recorded.hunt().clone());
        recorded.repeat(change, at, &self.limits)?;
        if let Some(before) = before {
            self.redefinition = Some(Redefinition::new(
                before,
                recorded.hunt().clone(),
                at.time_ms,
            ));
            self.until_redefinition = None;
        }
        Ok(())
    }

    /// Follows the hunt's creation, a change of its definition, or an event of an amendment. Returns
    /// `false` for any other event.
    fn follow_definition(
        &mut self,
        change: &Change<'_>,
        at: Position,
    ) -> Result<bool, DecodeError> {
        let (event, is_accepted) = (&change.event, change.rejected.is_none());
        let worlds = [&mut self.worlds.own, &mut self.worlds.target];
        match event.kind {
            KindRef::HuntCreated(definition) if is_accepted => {
                self.recorded = Recorded::new(event.hunt, definition.decode()?, at)?;
                for world in worlds {
                    world.create(self.recorded.hunt(), at)?;
                }
            }
            KindRef::Ruling(ruling) if is_accepted => {
                let ruling = ruling.decode()?;
                let is_of_amendment = self.recorded.is_of_amendment(&ruling, at);
                if !is_of_amendment && !changes_definition(&ruling.kind) {
                    return Ok(false);
                }
                self.recorded.follow(&ruling, at, &self.limits);
                for world in worlds {
                    match is_of_amendment {
                        true => world.see_amendment(event.player, &ruling),
                        false => world.redefine(&ruling, self.recorded.hunt(), at),
                    }
                }
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Judges any other event in both worlds.
    fn judge(&mut self, change: &Change<'_>, at: Position) -> Result<[Verdict; 2], DecodeError> {
        let Worlds { own, target } = &mut self.worlds;
        let (event, limits, old) = (&change.event, &self.limits, &self.survey.old);
        let gave_solve = !self.survey.moves.contains(&change.offset);
        let mut before = own.judge(change, gave_solve, at, limits)?;
        let mut after = target.judge(change, gave_solve, at, limits)?;

        // The player could not know of the guesses that count only now.
        let is_accepted = change.rejected.is_none();
        let has_solved_it =
            |clue: &Clue| is_accepted && self.recorded.has_solved_within(clue, event);
        let is_left = |clue: &str| old.has_left_solve(&self.real, event.player, clue, at);
        let mut is_inferred = false;
        let was_kept = own.keep_solve(event, &mut before, at, limits, |clue| {
            is_inferred = !has_solved_it(clue) && is_left(&clue.id) && old.may_have_kept(at);
            is_inferred || has_solved_it(clue)
        });
        let is_kept = target.keep_solve(event, &mut after, at, limits, |clue| {
            is_inferred || has_solved_it(clue)
        });
        self.solves_kept += u64::from(is_kept && !was_kept);

        if let KindRef::ClueAttempted { clue, .. } = event.kind
            && is_accepted
            && is_left(clue)
            && [&own, &target]
                .iter()
                .all(|world| has_solved(world.folded.hunt(), event.player, clue) == Some(false))
        {
            self.evidence.see_missing_solve(event.player, clue);
        }
        Ok([before, after])
    }
}

impl<A: Archive> Visitor<A> for Comparison {
    fn visit(
        &mut self,
        past: &Past<A>,
        change: &Change<'_>,
    ) -> Result<ControlFlow<()>, DecodeError> {
        if self.point.is_before(change.offset) {
            return Ok(ControlFlow::Break(()));
        }
        self.replayed.read_in_entry += 1;
        if self.replayed.read_in_entry <= self.replayed.judged_in_entry {
            return Ok(ControlFlow::Continue(()));
        }
        self.replayed.judged_in_entry += 1;
        let recorded = past.position(change);
        self.follow_record(change, recorded)?;
        if change.rejected.is_none() {
            self.evidence.see(&change.event, recorded)?;
        }
        if let Some(stale) = &mut self.stale
            && !stale.contains(change.event.player)
        {
            let player = change.event.player.into();
            // The difference shares the target's player, who would otherwise be copied.
            self.differences.set_pending(&player, None);
            stale.insert(player);
        }

        // Rejected events share the offset of the next accepted one, so they are also numbered.
        let mut at = recorded;
        at.tracks_changes = true;
        if change.rejected.is_some() {
            let earlier = self
                .replayed
                .last
                .filter(|(_, last)| last.offset == at.offset);
            at.rejected_position = earlier.map_or(0, |(_, last)| last.rejected_position) + 1;
        }
        let is_replaced = Some(change.offset) <= self.survey.replaced_offset;
        let last = self.replayed.last.replace((change.log_index, at));
        // The clock stands still during an amendment, and what is rejected then stays rejected.
        let is_amending = self.recorded.is_amending;
        if !is_replaced && !is_amending && last.is_some_and(|(index, _)| index != change.log_index)
        {
            let recorded = self.recorded.draft.hunt.as_ref();
            self.worlds.own.run_clock(at, recorded, &past.limits);
            self.worlds.target.run_clock(at, recorded, &past.limits);
        }
        if change.is_of_clock || planted!(RejectedLeftOutOfWhatIf) && change.rejected.is_some() {
            return Ok(ControlFlow::Continue(()));
        }
        let kind = change.event.kind.event_type();
        let is_final = |reason: &RejectReason| match reason {
            _ if is_replaced || is_amending => true,
            RejectReason::HuntOver if self.survey.is_before_reopening(change) => true,
            RejectReason::HuntFull => !self.worlds.own.judges_limit,
            _ => !matches!(kind, EventType::ClueAttempted | EventType::TreasureClaimed),
        };
        if let Some(reason) = change.rejected.filter(is_final) {
            self.outcomes.add(
                change,
                &self.question.listed,
                Verdict::Rejected(reason),
                Verdict::Rejected(reason),
            );
            return Ok(ControlFlow::Continue(()));
        }
        if is_replaced && kind.is_play() || self.follow_definition(change, at)? {
            return Ok(ControlFlow::Continue(()));
        }

        let [before, after] = self.judge(change, at)?;
        let (player, target) = (change.event.player, &mut self.worlds.target);
        if after == Verdict::Solved && before != after && !past.hunt.game.erased.contains(player) {
            self.with_new_solves.insert(player.into());
        }
        self.unmeasured += 1;
        if self.unmeasured >= target.folded.changes_per_checkpoint() {
            target.folded.measure();
            self.unmeasured = 0;
        }
        (self.outcomes).add(change, &self.question.listed, before, after);
        Ok(ControlFlow::Continue(()))
    }

    fn leave_entry(&mut self, past: &mut Past<A>, log_index: u64) {
        self.replayed = Replayed {
            next_index: log_index + 1,
            last: self.replayed.last,
            ..Replayed::default()
        };
        let ppm = past.progress_ppm(log_index, self.point);
        past.archive
            .note_progress(ppm * (1_000_000 - PLAYERS_PPM) / 1_000_000);
    }

    fn state_bytes(&self) -> u64 {
        self.size_bytes()
    }
}
