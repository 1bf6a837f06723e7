//! The step of a comparison's replay: one recorded change, judged in both worlds.

use std::ops::ControlFlow;

use super::{Comparison, PLAYERS_PPM, Worlds};
use crate::hunt::Position;
use crate::past::outcomes::Verdict;
use crate::past::redefinition::Redefinition;
use crate::past::world::has_solved;
use crate::past::{Archive, Change, Past, Visitor};
use crate::{DecodeError, EventType, Hunt, KindRef, RejectReason};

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
    /// Finds the hunt on both sides of the last redefinition, without a replay of its own.
    fn follow_record(&mut self, change: &Change<'_>, at: Position) -> Result<(), DecodeError> {
        let (Some(recorded), None) = (&mut self.recorded, change.rejected) else {
            return Ok(());
        };
        let is_reached = self.survey.redefined_offset == Some(change.offset);
        let before = is_reached.then(|| recorded.hunt().clone());
        recorded.repeat(change, at, &self.limits)?;
        if let Some(before) = before {
            self.redefinition = Some(Redefinition::new(
                before,
                recorded.hunt().clone(),
                at.time_ms,
            ));
            self.recorded = None;
        }
        Ok(())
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
        if let (Some(evidence), None) = (&mut self.evidence, change.rejected) {
            evidence.see(&change.event, recorded)?;
        }
        if let Some(stale) = &mut self.stale
            && !stale.contains(change.event.player)
        {
            stale.insert(change.event.player.into());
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
        if !is_replaced && last.is_none_or(|(index, _)| index != change.log_index) {
            let Worlds { own, target } = &mut self.worlds;
            let recorded = Vec::from_iter(own.folded.hunt.as_ref().and_then(Hunt::due));
            own.run_clock(at, Some(&recorded), &past.limits);
            target.run_clock(at, Some(&recorded), &past.limits);
        }
        if change.is_of_clock || planted!(RejectedLeftOutOfWhatIf) && change.rejected.is_some() {
            return Ok(ControlFlow::Continue(()));
        }
        let kind = change.event.kind.event_type();
        let is_final = |reason: &RejectReason| match reason {
            _ if is_replaced => true,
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
        if is_replaced && kind.is_play() {
            return Ok(ControlFlow::Continue(()));
        }

        let Worlds { own, target } = &mut self.worlds;
        let (event, limits) = (&change.event, &past.limits);
        let gave_solve = !self.survey.moves.contains(&change.offset);
        let mut before = own.judge(change, gave_solve, at, limits)?;
        let mut after = target.judge(change, gave_solve, at, limits)?;
        let is_real_solve = |clue: &str| {
            let solve = (self.real.players.get(event.player))
                .and_then(|player| player.position(self.real.rules.clue(clue)?));
            solve.is_some_and(|solve| solve.order() == at.order())
        };
        let was_kept = own.keep_solve(event, &mut before, at, limits, |clue| {
            is_real_solve(clue) && !self.survey.unconfirmed_credits.contains(&at.order())
        });
        let is_kept = target.keep_solve(event, &mut after, at, limits, |clue| {
            before == Some(Verdict::Solved) && !self.tightened.contains(clue)
        });
        self.solves_kept += u64::from(is_kept && !was_kept);
        if let (Some(evidence), KindRef::ClueAttempted { clue, .. }) =
            (&mut self.evidence, event.kind)
            && change.rejected.is_none()
            && is_real_solve(clue)
            && [&own, &target]
                .iter()
                .all(|world| has_solved(world.folded.hunt(), event.player, clue) == Some(false))
        {
            evidence.see_missing_solve(event.player, clue);
        }
        let is_new_solve = after == Some(Verdict::Solved) && before != after;
        if is_new_solve && !past.hunt.erased.contains(event.player) {
            self.with_new_solves.insert(event.player.into());
        }
        self.unmeasured += 1;
        if let (true, Some(hunt)) = (
            self.unmeasured >= target.folded.changes_per_checkpoint(),
            &target.folded.hunt,
        ) {
            (target.folded.size_bytes, self.unmeasured) = (hunt.size_bytes(), 0);
        }
        if let (Some(before), Some(after)) = (before, after) {
            self.outcomes
                .add(change, &self.question.listed, before, after);
        }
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
        self.worlds
            .own
            .folded
            .size_bytes
            .max(self.worlds.target.folded.size_bytes)
    }
}
