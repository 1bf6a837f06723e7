//! The recorded events of a hunt, rejected ones included, under another definition.
//!
//! The history is folded twice in step: under the hunt's own definition, and under the changed one.
//! For a hunt that was never amended, the first fold repeats the record. An amended setting counts
//! from the start, and the amendment's corrections are left out. So amendments build on each other,
//! and one can take back another. Of the rejected events, only attempts and claims can come to count:
//! nobody pays for a hint that was refused. Play before a replacement of the definition never counts,
//! and neither does play that was rejected between an end and a reopening.
//!
//! Nothing can tell how players would have gone on after another answer. A clue that would have
//! been unlocked earlier gets only the attempts that were made. Those count towards its limits, but
//! they cost no solve: the player could not know of them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use super::amendment::{self, Amendment, Caveat, Unreported};
use super::fold::Folded;
use super::settings::{Amended, Question, Setting, Settings};
use super::world::World;
use super::{Archive, Change, Past, PastError, Point, Visitor};
use crate::hunt::{Player, Position};
use crate::limits::WHAT_IF_ANSWER_BYTES_MAX;
use crate::{
    DecodeError, EventType, Hunt, HuntDefinition, HuntState, KindRef, LEVEL_AMENDMENTS,
    LEVEL_RANKS, Limits, RejectReason, Ruling,
};

/// The outcome of an event, as far as a what-if compares it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    Solved,
    Wrong,
    /// An accepted event that is no attempt.
    Accepted,
    Rejected(RejectReason),
}

/// An event whose outcome would have been another.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangedOutcome {
    pub log_index: u64,
    /// The event's offset; `None` if it was rejected.
    pub offset: Option<u64>,
    /// The log's time, milliseconds since 1970.
    pub time_ms: u64,
    pub kind: EventType,
    pub player: String,
    /// The clue or treasure that the event names.
    pub subject: String,
    /// The beginning of an attempt's answer.
    pub answer: String,
    /// The outcome under the hunt's own definition.
    pub before: Verdict,
    /// The outcome under the changed one.
    pub after: Verdict,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Place {
    pub rank: u64,
    /// The points; 0 if they are negative.
    pub points: u64,
    /// The points with their sign.
    pub signed_points: i64,
    pub solved: usize,
}

/// A player whose place would be another. `None` stands for no place on the scoreboard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RankChange {
    pub player: Arc<str>,
    /// The real place.
    pub before: Option<Place>,
    /// The place under the changed definition.
    pub after: Option<Place>,
}

#[derive(Debug, Clone)]
pub struct WhatIf {
    /// The number of events by kind, outcome before and outcome after. It has all attempts, and
    /// the other events whose outcome changes.
    pub matrix: BTreeMap<(EventType, Verdict, Verdict), u64>,
    /// The requested part of the changed outcomes, in the order of the log.
    pub outcomes: Vec<ChangedOutcome>,
    pub outcome_count: u64,
    /// The changed places, by the rank after.
    pub ranks: Vec<RankChange>,
    /// The events that bring the difference about.
    pub amendment: Amendment,
}

impl<A: Archive> Past<A> {
    /// Judges the history up to `point` by another definition. `real` is the hunt at that point.
    ///
    /// # Errors
    /// When the definition has faults, or the hunt's creation is no longer kept. Otherwise as
    /// [`Self::fold_to`].
    pub fn what_if(
        &mut self,
        point: Point,
        real: &Hunt,
        question: &Question,
    ) -> Result<WhatIf, PastError<A::Error>> {
        let definition = &question.definition;
        let faults = definition.faults();
        if !faults.is_empty() {
            return Err(PastError::Definition(faults));
        }
        if !self.is_whole() {
            return Err(self.too_early()?);
        }

        let own = real.definition();
        let changed = Settings::changed(real, definition, &question.named);
        let amended = self.survey(point, real, &changed)?;
        let last_redefinition = amended
            .redefined_offset
            .map(|offset| self.redefinition_at(offset, amended.reassessed.clone()))
            .transpose()?;
        let fixed = amended.with_added(real, definition).then(&changed);
        let is_level_11 = question.level >= LEVEL_AMENDMENTS;
        // Such a change is refused, but its what-if still shows who would have been admitted.
        let judges_limit = definition.max_players != own.max_players
            && (real.state > HuntState::Open || !is_level_11);
        let mut comparison = Comparison {
            worlds: [(&own, amended.settings.clone()), (definition, fixed)]
                .map(|(definition, fixed)| World::new(definition, fixed, real, judges_limit)),
            real,
            amended: &amended,
            tightened: tightened_clues(real, definition, &changed),
            solves_kept: 0,
            point,
            listed: question.listed.clone(),
            matrix: BTreeMap::new(),
            outcomes: Vec::new(),
            outcome_count: 0,
            last: None,
            unmeasured: 0,
        };
        let _ = self.walk((0, point.last_index()), true, &mut comparison)?;

        let Comparison {
            worlds: [mut own, mut other],
            matrix,
            outcomes,
            outcome_count,
            solves_kept,
            ..
        } = comparison;
        let end = Position {
            offset: point.end_offset,
            revision: point.revision + 1,
            time_ms: point.time_ms,
            rejected_position: 0,
            is_counted: true,
            is_level_8: question.level >= LEVEL_RANKS,
            is_level_11,
        };
        for world in [&mut own, &mut other] {
            world.run_clock(end, None, &self.limits);
        }
        keep_later_solves(
            real,
            [&mut own.folded, &mut other.folded],
            end,
            &self.limits,
        );
        let (Some(own), Some(other)) = (&own.folded.hunt, &other.folded.hunt) else {
            let source = DecodeError::Contradiction {
                what: "list of changes",
            };
            return Err(PastError::Damaged {
                index: self.created_index(),
                source,
            });
        };
        let affected = affected_players([real, own, other], &amended, &changed, end.time_ms);
        let mut amendment = amendment::bring_about(
            [real, own, other],
            &affected,
            Unreported {
                redefinition: last_redefinition,
                wins: amended.credited_early(real),
            },
            question,
            &changed,
            end,
            &self.limits,
        );
        (amendment.caveats).extend((solves_kept > 0).then_some(Caveat::SolvesKept(solves_kept)));
        Ok(WhatIf {
            matrix,
            outcomes,
            outcome_count,
            ranks: rank_changes(real, other, &affected),
            amendment,
        })
    }
}

/// Returns the clues whose limits on attempts the change may make stricter.
fn tightened_clues<'d>(
    real: &Hunt,
    definition: &'d HuntDefinition,
    changed: &Settings,
) -> BTreeSet<&'d str> {
    let clues = definition.clues.iter().filter(|clue| {
        let Some(index) = real.rules.clue(&clue.id) else {
            return false;
        };
        let old = &real.rules.definition.clues[index];
        let is_looser = |max: u32| max == 0 || (1..max).contains(&old.max_attempts);
        let max = changed.value(&clue.id, Setting::Attempts);
        clue.lockout != old.lockout || !max.is_none_or(is_looser)
    });
    clues.map(|clue| clue.id.as_str()).collect()
}

/// Credits both worlds with the real solves that neither has, so that no amendment revokes them.
/// An earlier amendment of something that rulings cannot change has credited such a solve, or has
/// let the player make it.
fn keep_later_solves(real: &Hunt, mut worlds: [&mut Folded; 2], at: Position, limits: &Limits) {
    for player in real.players.values() {
        for (clue, solve) in player.solves(&real.rules) {
            let has_it = |world: &&mut Folded| {
                let hunt = world.hunt.as_ref()?;
                Some(
                    hunt.players
                        .get(&player.id)?
                        .has_solved(hunt.rules.clue(clue)?),
                )
            };
            let Some(solve) = solve.filter(|_| worlds.iter().all(|it| has_it(it) == Some(false)))
            else {
                continue;
            };
            let credit = Ruling::new(clue, amendment::credit(solve));
            for world in &mut worlds {
                // A world in which the hunt has not opened has no solves.
                let _ = world.rule(&player.id, &credit, solve.at.occurred_at, at, limits);
            }
        }
    }
}

/// The two folds, and their differences so far.
struct Comparison<'d> {
    /// The hunt under its own definition, and under the changed one.
    worlds: [World<'d>; 2],
    real: &'d Hunt,
    amended: &'d Amended,
    /// The clues at which the changed limits may cost a solve.
    tightened: BTreeSet<&'d str>,
    /// The number of solves that the changed definition alone would have rejected.
    solves_kept: u64,
    point: Point,
    listed: std::ops::Range<u64>,
    matrix: BTreeMap<(EventType, Verdict, Verdict), u64>,
    outcomes: Vec<ChangedOutcome>,
    outcome_count: u64,
    /// The log index and the position of the last change.
    last: Option<(u64, Position)>,
    /// The changes since the size of the state was measured.
    unmeasured: u64,
}

impl<A: Archive> Visitor<A> for Comparison<'_> {
    fn visit(
        &mut self,
        past: &Past<A>,
        change: &Change<'_>,
    ) -> Result<ControlFlow<()>, DecodeError> {
        if self.point.is_before(change.offset) {
            return Ok(ControlFlow::Break(()));
        }
        // Rejected events share the offset of the next accepted one, so they are also numbered.
        let mut at = past.position(change);
        at.is_counted = true;
        if change.rejected.is_some() {
            let earlier = self.last.filter(|(_, last)| last.offset == at.offset);
            at.rejected_position = earlier.map_or(0, |(_, last)| last.rejected_position) + 1;
        }
        let is_replaced = Some(change.offset) <= self.amended.replaced_offset;
        let last = self.last.replace((change.log_index, at));
        if !is_replaced && last.is_none_or(|(index, _)| index != change.log_index) {
            let [own, other] = &mut self.worlds;
            let recorded = Vec::from_iter(own.folded.hunt.as_ref().and_then(Hunt::due));
            own.run_clock(at, Some(&recorded), &past.limits);
            other.run_clock(at, Some(&recorded), &past.limits);
        }
        if change.is_of_clock || planted!(RejectedLeftOutOfWhatIf) && change.rejected.is_some() {
            return Ok(ControlFlow::Continue(()));
        }
        let kind = change.event.kind.event_type();
        let is_final = |reason: &RejectReason| match reason {
            _ if is_replaced => true,
            RejectReason::HuntOver if self.amended.is_before_reopening(change) => true,
            RejectReason::HuntFull => !self.worlds[0].judges_limit,
            _ => !matches!(kind, EventType::ClueAttempted | EventType::TreasureClaimed),
        };
        if let Some(reason) = change.rejected.filter(is_final) {
            self.compare(change, Verdict::Rejected(reason), Verdict::Rejected(reason));
            return Ok(ControlFlow::Continue(()));
        }
        if is_replaced && kind.is_play() {
            return Ok(ControlFlow::Continue(()));
        }

        let [own, other] = &mut self.worlds;
        let (event, limits) = (&change.event, &past.limits);
        let mut before = own.judge(change, at, limits)?;
        let mut after = other.judge(change, at, limits)?;
        let was_kept = own.keep_solve(event, &mut before, at, limits, |clue| {
            let solve = (self.real.players.get(event.player))
                .and_then(|player| player.position(self.real.rules.clue(clue)?));
            solve.is_some_and(|solve| solve.order() == at.order())
        });
        let is_kept = other.keep_solve(event, &mut after, at, limits, |clue| {
            before == Some(Verdict::Solved) && !self.tightened.contains(clue)
        });
        self.solves_kept += u64::from(is_kept && !was_kept);
        self.unmeasured += 1;
        if let (true, Some(hunt)) = (
            self.unmeasured >= other.folded.changes_per_checkpoint(),
            &other.folded.hunt,
        ) {
            (other.folded.size_bytes, self.unmeasured) = (hunt.size_bytes(), 0);
        }
        if let (Some(before), Some(after)) = (before, after) {
            self.compare(change, before, after);
        }
        Ok(ControlFlow::Continue(()))
    }

    fn state_bytes(&self) -> u64 {
        self.worlds[0]
            .folded
            .size_bytes
            .max(self.worlds[1].folded.size_bytes)
    }
}

impl Comparison<'_> {
    fn compare(&mut self, change: &Change<'_>, before: Verdict, after: Verdict) {
        let kind = change.event.kind.event_type();
        if before != after || kind == EventType::ClueAttempted {
            *self.matrix.entry((kind, before, after)).or_default() += 1;
        }
        if before == after {
            return;
        }
        if self.listed.contains(&self.outcome_count) {
            let (subject, answer) = match change.event.kind {
                KindRef::ClueAttempted { clue, answer, .. } => (clue, answer),
                KindRef::HintTaken { clue, .. } | KindRef::Announced { clue, .. } => (clue, ""),
                KindRef::TreasureClaimed { treasure } => (treasure, ""),
                KindRef::Ruling(ruling) => (ruling.clue, ""),
                _ => ("", ""),
            };
            self.outcomes.push(ChangedOutcome {
                log_index: change.log_index,
                offset: change.rejected.is_none().then_some(change.offset),
                time_ms: change.time_ms,
                kind,
                player: change.event.player.to_owned(),
                subject: subject.to_owned(),
                answer: answer[..answer.floor_char_boundary(WHAT_IF_ANSWER_BYTES_MAX)].to_owned(),
                before,
                after,
            });
        }
        self.outcome_count += 1;
    }
}

/// Returns the players whose results the change of the definition alters. Everybody else stays
/// as in the `real` hunt, so that a what-if never takes back an unrelated amendment.
///
/// Corrections follow the event that changes the whole definition, and can take several batches. So
/// after such an event every deviation counts, and an interrupted amendment can be completed.
fn affected_players(
    [real, own, other]: [&Hunt; 3],
    amended: &Amended,
    changed: &Settings,
    time_ms: u64,
) -> BTreeSet<Arc<str>> {
    let result = |hunt: &Hunt, id: &str| {
        let player = hunt.players.get(id)?;
        let solves: Vec<_> = player
            .solves(&hunt.rules)
            .map(|(clue, solve)| (clue.to_owned(), solve.map(|it| it.order())))
            .collect();
        let progress = amendment::progress_of(hunt, player, time_ms);
        let claims = amendment::claims_of(hunt, player);
        Some((player.is_ranked(), player.points, solves, progress, claims))
    };
    let changed_solves = |hunt: &Hunt, id: &str| -> BTreeSet<String> {
        let solves = hunt
            .players
            .get(id)
            .into_iter()
            .flat_map(|player| player.solves(&hunt.rules));
        solves
            .filter(|(clue, _)| changed.has_clue(clue))
            .map(|(clue, _)| clue.to_owned())
            .collect()
    };
    let is_affected = |id: &&Arc<str>| {
        let wanted = result(other, id);
        result(own, id) != wanted
            || amended.redefined_offset.is_some() && result(real, id) != wanted
            || changed_solves(real, id) != changed_solves(other, id)
    };
    own.players
        .keys()
        .chain((other.players.keys()).filter(|id| !own.players.contains_key(*id)))
        .filter(is_affected)
        .cloned()
        .collect()
}

fn rank_changes(real: &Hunt, other: &Hunt, affected: &BTreeSet<Arc<str>>) -> Vec<RankChange> {
    let places = |players: &mut dyn Iterator<Item = &Arc<Player>>| {
        let mut ranked: Vec<_> = players.filter(|player| player.is_ranked()).collect();
        ranked.sort_by_cached_key(|player| player.standing());
        let place = |(player, rank): (&Arc<Player>, u64)| {
            (
                Arc::clone(&player.id),
                Place {
                    rank,
                    points: player.unsigned_points(),
                    signed_points: player.signed_points(),
                    solved: player.solved.len(),
                },
            )
        };
        ranked
            .into_iter()
            .zip(1..)
            .map(place)
            .collect::<BTreeMap<_, _>>()
    };
    let before = places(&mut real.players.values());
    let unaffected = real
        .players
        .values()
        .filter(|player| !affected.contains(&player.id));
    let after =
        places(&mut unaffected.chain(affected.iter().filter_map(|id| other.players.get(id))));

    let everybody: BTreeSet<_> = before.keys().chain(after.keys()).collect();
    let change = |id: &Arc<str>| RankChange {
        player: Arc::clone(id),
        before: before.get(id).copied(),
        after: after.get(id).copied(),
    };
    let mut changes: Vec<_> = everybody
        .into_iter()
        .map(change)
        .filter(|it| it.before != it.after)
        .collect();
    changes.sort_by_key(|change| change.after.map_or(u64::MAX, |place| place.rank));
    changes
}
