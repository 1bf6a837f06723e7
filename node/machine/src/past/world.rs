//! The recorded events of a hunt, judged under one timeline of definitions.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::fold::Folded;
use super::timeline::Timeline;
use super::{Change, Verdict};
use crate::hunt::{Position, Rules, Solve};
use crate::{
    Clue, DecodeError, Effect, EventRef, EventType, Hunt, HuntDefinition, HuntState, KindRef,
    LastSolve, Limits, RejectReason, Ruling, RulingKind,
};

/// The hunt under one timeline.
#[derive(Debug)]
pub(super) struct World {
    timeline: Timeline,
    /// Whether `max_players` decides who is admitted. Otherwise the record does.
    pub(super) judges_limit: bool,
    /// Whether an amended key does not fit a definition that the hunt once had. The world is then wrong.
    pub(super) has_clash: bool,
    pub(super) folded: Folded,
    /// The log's time of the last entry.
    time_ms: u64,
    /// The players and clues of credits by hand that came when this world had the solve already,
    /// and whether each has named an attempt.
    needless_credits: BTreeMap<(String, String), bool>,
}

impl World {
    pub(super) fn new(timeline: Timeline, judges_limit: bool) -> Self {
        Self {
            timeline,
            judges_limit,
            has_clash: false,
            folded: Folded::default(),
            time_ms: 0,
            needless_credits: BTreeMap::new(),
        }
    }

    /// Returns this world's definition from `at` on, where the hunt had that of `recorded`.
    fn definition(&mut self, recorded: &Hunt, at: Position) -> HuntDefinition {
        let mut definition = (self.timeline).definition_at(at.offset, recorded.definition());
        if !definition.faults().is_empty() {
            (self.has_clash, definition) = (true, recorded.definition());
        }
        if !self.judges_limit {
            definition.max_players = 0;
        }
        definition
    }

    pub(super) fn create(&mut self, recorded: &Hunt, at: Position) -> Result<(), DecodeError> {
        let definition = self.definition(recorded, at);
        self.folded = Folded::created(recorded.id(), definition, at)?;
        self.time_ms = at.time_ms;
        Ok(())
    }

    /// Follows a change by hand, after which the hunt had the definition of `recorded`.
    pub(super) fn redefine(&mut self, ruling: &Ruling, recorded: &Hunt, at: Position) {
        let definition = self.definition(recorded, at);
        let hunt = self.folded.hunt.as_mut().expect("it was accepted");
        let changed = match ruling.kind {
            RulingKind::DefinitionReplaced(_) => hunt.replace(&definition, at),
            RulingKind::DefinitionAmended { started_ms, .. } => {
                // Another start, by an amendment, has moved the timed clues too.
                let starts_alike = definition.starts_at == recorded.rules.definition.starts_at;
                hunt.amend(&definition, started_ms.filter(|_| starts_alike), at)
            }
            // No index changes, so the players need no visit.
            _ => (Rules::new(definition).map(|rules| hunt.set_rules(rules)))
                .map_err(|_| RejectReason::DefinitionInvalid),
        };
        self.has_clash |= changed.is_err();
        // This world has had the later end all along, so it may still be paused.
        if matches!(ruling.kind, RulingKind::HuntReopened { .. }) && hunt.state > HuntState::Running
        {
            hunt.state = HuntState::Running;
        }
    }

    /// Applies the events that are due before an entry. They happen at their due time, except for a start
    /// that the `recorded` hunt had at the same time: that happens with the entry, as it did.
    pub(super) fn run_clock(&mut self, at: Position, recorded: Option<&Hunt>, limits: &Limits) {
        while let Some((due_ms, kind)) = self.folded.hunt.as_ref().and_then(Hunt::due)
            && due_ms <= at.time_ms
        {
            let time_ms = match recorded.and_then(Hunt::due) == Some((due_ms, kind)) {
                true => at.time_ms,
                false => due_ms.max(self.time_ms),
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

    /// Frees this world's copy of a player who is the same in `other`.
    pub(super) fn share_player(&mut self, id: &Arc<str>, other: &Hunt) {
        if let Some((hunt, shared)) = self.folded.hunt.as_mut().zip(other.game.players.get(id))
            && let Some(player) = hunt
                .game_mut()
                .players
                .get_mut(id)
                .filter(|it| *it == shared)
        {
            *player = Arc::clone(shared);
        }
    }

    /// Notes an event of an amendment. After it, a revocation can mean the solve by the attempt.
    pub(super) fn see_amendment(&mut self, player: &str, ruling: &Ruling) {
        let credits = &mut self.needless_credits;
        match ruling.kind {
            RulingKind::ClueCredited { .. } => {
                credits.remove(&(player.to_owned(), ruling.clue.clone()));
            }
            // A credit that has named the attempt needs no correction.
            RulingKind::AnswersChanged { .. } => {
                credits.retain(|(_, clue), names_attempt| *clue != ruling.clue || !*names_attempt);
            }
            RulingKind::AmendmentEnded => credits.retain(|_, names_attempt| !*names_attempt),
            _ => {}
        }
    }

    /// Returns whether `ruling` only takes back a credit that has given nothing in this world.
    fn revokes_needless_credit(&mut self, player: &str, ruling: &Ruling, gave_solve: bool) -> bool {
        let key = (player.to_owned(), ruling.clue.clone());
        let has_solve = || has_solved(self.folded.hunt(), player, &ruling.clue) == Some(true);
        match ruling.kind {
            RulingKind::ClueRevoked => return self.needless_credits.remove(&key).is_some(),
            RulingKind::ClueCredited { attempt_offset, .. } if gave_solve && has_solve() => {
                self.needless_credits.insert(key, attempt_offset.is_some());
            }
            _ => {}
        }
        false
    }

    /// Returns the verdict on an event that leaves the definition as it is. `gave_solve` says of a credit
    /// that it has not merely moved a real solve.
    pub(super) fn judge(
        &mut self,
        change: &Change<'_>,
        gave_solve: bool,
        at: Position,
        limits: &Limits,
    ) -> Result<Verdict, DecodeError> {
        let event = &change.event;
        if let KindRef::Ruling(ruling) = event.kind
            && self.revokes_needless_credit(event.player, &ruling.decode()?, gave_solve)
        {
            return Ok(Verdict::Accepted);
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
        Ok(verdict)
    }

    /// Keeps a solve that this world has rejected for its limit on attempts or its lockout. The
    /// answer must be right in this world. `has_solved` gets this world's clue, and says whether
    /// the attempt counts as the player's real solve. Returns whether the solve was credited.
    pub(super) fn keep_solve(
        &mut self,
        event: &EventRef<'_>,
        verdict: &mut Verdict,
        at: Position,
        limits: &Limits,
        has_solved: impl FnOnce(&Clue) -> bool,
    ) -> bool {
        let (
            Verdict::Rejected(RejectReason::AttemptsExhausted | RejectReason::LockedOut),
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
        if event.is_erased
            || !has_solved(&rules.definition.clues[index])
            || !rules.is_right(index, answer, normalised)
        {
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
        *verdict = Verdict::Solved;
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
    Some(
        hunt.game
            .players
            .get(player)?
            .has_solved(hunt.rules.clue(clue)?),
    )
}
