//! The recorded events of a hunt, judged under one definition.

use std::collections::BTreeMap;

use super::fold::Folded;
use super::settings::Settings;
use super::{Change, Verdict};
use crate::hunt::{Position, Solve};
use crate::{
    DecodeError, Effect, EventRef, EventType, Hunt, HuntDefinition, HuntState, KindRef, LastSolve,
    Limits, RejectReason, Ruling, RulingKind,
};

/// The hunt under one definition.
#[derive(Debug)]
pub(super) struct World {
    definition: HuntDefinition,
    /// The settings that hold from the start. Others change when a ruling says so.
    fixed: Settings,
    /// Whether `max_players` decides who is admitted. Otherwise the record does.
    pub(super) judges_limit: bool,
    /// The time of the real start, if this world has the same `starts_at`.
    started_ms: Option<u64>,
    pub(super) folded: Folded,
    /// The log's time of the last entry.
    time_ms: u64,
    /// The players and clues of credits by hand that came when this world had the solve already,
    /// and whether each has named an attempt.
    needless_credits: BTreeMap<(String, String), bool>,
}

impl World {
    pub(super) fn new(
        definition: HuntDefinition,
        fixed: Settings,
        real: &Hunt,
        judges_limit: bool,
    ) -> Self {
        let starts_alike = definition.starts_at == real.rules.definition.starts_at;
        Self {
            definition,
            fixed,
            judges_limit,
            started_ms: real.started_ms().filter(|_| starts_alike),
            folded: Folded::default(),
            time_ms: 0,
            needless_credits: BTreeMap::new(),
        }
    }

    /// Returns the world's definition, with the first settings of the clues that were `created`.
    fn first_definition(&self, created: &HuntDefinition) -> HuntDefinition {
        let clues: BTreeMap<_, _> = created.clues.iter().map(|clue| (&clue.id, clue)).collect();
        let mut definition = self.definition.clone();
        for clue in &mut definition.clues {
            let created = clues.get(&clue.id).copied();
            self.fixed.initialise(clue, created);
        }
        if !self.judges_limit {
            definition.max_players = 0;
        }
        definition
    }

    /// Applies the events that are due before an entry. They happen at their due time, unless the
    /// `real` hunt's clock had the same schedule: then they happen with the entry, as they did.
    pub(super) fn run_clock(
        &mut self,
        at: Position,
        real: Option<&[(u64, EventType)]>,
        limits: &Limits,
    ) {
        while let Some(due @ (due_ms, kind)) = self.folded.hunt.as_ref().and_then(Hunt::due)
            && due_ms <= at.time_ms
        {
            let is_recorded = real.is_some_and(|real| real.contains(&due));
            let time_ms = match self.started_ms {
                Some(started_ms) if kind == EventType::HuntStarted => started_ms.min(at.time_ms),
                _ if is_recorded => at.time_ms,
                _ => due_ms.max(self.time_ms),
            };
            let event = EventRef::of_clock("", kind).expect("the clock has this kind");
            let applied = self
                .folded
                .apply(&event, Position { time_ms, ..at }, limits);
            applied.expect("the clock makes only legal transitions");
        }
        self.time_ms = at.time_ms;
    }

    /// Returns a copy of the hunt with the events that are due until `end`; `None` before its creation.
    pub(super) fn at_end(&mut self, end: Position, limits: &Limits) -> Option<Hunt> {
        let (hunt, time_ms) = (self.folded.hunt.clone()?, self.time_ms);
        self.run_clock(end, None, limits);
        self.time_ms = time_ms;
        self.folded.hunt.replace(hunt)
    }

    /// Returns whether `ruling` only takes back a credit that has given nothing in this world.
    fn revokes_needless_credit(&mut self, player: &str, ruling: &Ruling, gave_solve: bool) -> bool {
        let key = || (player.to_owned(), ruling.clue.clone());
        let has_solve = || has_solved(self.folded.hunt(), player, &ruling.clue) == Some(true);
        let credits = &mut self.needless_credits;
        match (&ruling.kind, ruling.of_amendment) {
            (RulingKind::ClueRevoked, false) => return credits.remove(&key()).is_some(),
            (RulingKind::ClueCredited { attempt_offset, .. }, false)
                if gave_solve && has_solve() =>
            {
                credits.insert(key(), attempt_offset.is_some());
            }
            // From here on the real solve is the one by the attempt, and a revocation means that one.
            (RulingKind::ClueCredited { .. }, true) => _ = credits.remove(&key()),
            // The same holds for a credit that has named the attempt, and so needs no correction.
            (RulingKind::AnswersChanged { .. }, true) => {
                credits.retain(|(_, clue), names_attempt| *clue != ruling.clue || !*names_attempt);
            }
            _ => {}
        }
        false
    }

    /// Returns the verdict on a client's event; `None` if the event is left out. `gave_solve` says of
    /// a credit that it has not merely moved a real solve.
    pub(super) fn judge(
        &mut self,
        change: &Change<'_>,
        gave_solve: bool,
        at: Position,
        limits: &Limits,
    ) -> Result<Option<Verdict>, DecodeError> {
        let (event, is_accepted) = (&change.event, change.rejected.is_none());
        if let (KindRef::HuntCreated(created), true) = (event.kind, is_accepted) {
            let definition = self.first_definition(&created.decode()?);
            (self.folded, self.time_ms) =
                (Folded::created(event.hunt, definition, at)?, at.time_ms);
            return Ok(None);
        }
        if let KindRef::Ruling(encoded) = event.kind {
            let ruling = encoded.decode()?;
            if self.revokes_needless_credit(event.player, &ruling, gave_solve) {
                return Ok(Some(Verdict::Accepted));
            }
            if ruling.of_amendment || changes_definition(&ruling.kind) {
                if is_accepted && let Some(kind) = self.own_form(&ruling, at) {
                    let _ = self
                        .folded
                        .rule("", &Ruling { kind, ..ruling }, None, at, limits);
                }
                return Ok(None);
            }
        }
        // A player who has joined or left has done so in every world, whatever its times.
        let kind = event.kind.event_type();
        let is_of_roster = matches!(
            kind,
            EventType::PlayerRegistered | EventType::PlayerWithdrawn
        );
        let hunt = self.folded.hunt.as_mut().filter(|_| is_of_roster);
        let state = hunt.map(|hunt| std::mem::replace(&mut hunt.state, HuntState::Running));
        let applied = self.folded.apply(event, at, limits);
        let verdict = match applied.map(|mut effects| effects.next()) {
            Err(rejection) => Verdict::Rejected(rejection.reason),
            Ok(_) if kind != EventType::ClueAttempted => Verdict::Accepted,
            Ok(Some(Effect::ClueSolved { .. })) => Verdict::Solved,
            Ok(_) => Verdict::Wrong,
        };
        if let (Some(hunt), Some(state)) = (&mut self.folded.hunt, state) {
            hunt.state = state;
        }
        Ok(Some(verdict))
    }

    /// Returns the change of the definition that `ruling` is in this world, if it is any.
    fn own_form(&mut self, ruling: &Ruling, at: Position) -> Option<RulingKind> {
        let hunt = self.folded.hunt.as_mut()?;
        match &ruling.kind {
            RulingKind::DefinitionReplaced(created) => {
                // This world's clock may have started what was still a draft in the record.
                if hunt.state != HuntState::Open {
                    hunt.state = HuntState::Draft;
                }
                let definition = Box::new(self.first_definition(created));
                Some(RulingKind::DefinitionReplaced(definition))
            }
            // This world has had the later end all along, so it may still be paused.
            RulingKind::HuntReopened { .. } if hunt.state > HuntState::Running => {
                hunt.state = HuntState::Running;
                None
            }
            _ if ruling.of_amendment => None,
            // A new end has no settings: the world has had its end from the start.
            _ => self.fixed.unfixed(ruling, at.offset),
        }
    }

    /// Counts a right answer as a solve although the clue's limits have rejected it, if the player
    /// `has_solved` the clue by it. Returns whether it has done so.
    pub(super) fn keep_solve(
        &mut self,
        event: &EventRef<'_>,
        verdict: &mut Option<Verdict>,
        at: Position,
        limits: &Limits,
        has_solved: impl FnOnce(&str) -> bool,
    ) -> bool {
        let (
            Some(Verdict::Rejected(RejectReason::AttemptsExhausted | RejectReason::LockedOut)),
            KindRef::ClueAttempted {
                clue,
                answer,
                normalised,
            },
        ) = (*verdict, event.kind)
        else {
            return false;
        };
        let rules = &self.folded.hunt().rules;
        let index = rules.clue(clue).expect("its limits have applied");
        if event.is_erased || !has_solved(clue) || !rules.is_right(index, answer, normalised) {
            return false;
        }
        let solve = Solve {
            at: LastSolve {
                offset: at.offset,
                time_ms: at.time_ms,
                occurred_at: event.occurred_at,
            },
            rejected_position: at.rejected_position,
            points: rules.definition.clues[index].points,
        };
        let ruling = Ruling::new(clue, credit(&solve));
        let credited = (self.folded).rule(event.player, &ruling, event.occurred_at, at, limits);
        *verdict = Some(Verdict::Solved);
        credited.is_ok()
    }
}

/// Returns the ruling that gives a player `solve`, at its place in the order of the log.
pub(super) fn credit(solve: &Solve) -> RulingKind {
    RulingKind::ClueCredited {
        attempt_offset: Some(solve.at.offset),
        rejected_position: solve.rejected_position,
        solved_ms: Some(solve.at.time_ms),
        without_points: solve.points == 0,
    }
}

/// Returns `None` if the hunt lacks the player or the clue.
pub(super) fn has_solved(hunt: &Hunt, player: &str, clue: &str) -> Option<bool> {
    Some(hunt.players.get(player)?.has_solved(hunt.rules.clue(clue)?))
}

pub(super) fn changes_definition(kind: &RulingKind) -> bool {
    matches!(
        kind,
        RulingKind::AnswersChanged { .. }
            | RulingKind::ClueChanged { .. }
            | RulingKind::HuntRescheduled { .. }
            | RulingKind::DefinitionReplaced(_)
            | RulingKind::DefinitionAmended { .. }
            | RulingKind::HuntReopened { .. }
    )
}
