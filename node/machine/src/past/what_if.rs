//! The recorded events of a hunt, rejected ones included, under another definition.
//!
//! The history is folded twice in step: under the hunt's own definition, and under the changed one.
//! For a hunt that was never amended, the first fold repeats the record. An amended clue counts in
//! its amended form from the start, and the amendment's corrections are left out. So amendments
//! build on each other, and one can take back another.
//!
//! Nothing can tell how players would have gone on after another answer. A clue that would have
//! been unlocked earlier gets only the attempts that were made.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use huntlog_planted::machine as planted;

use super::amendment::{self, Amendment};
use super::fold::Folded;
use super::{Archive, Change, Past, PastError, Point, Visitor};
use crate::hunt::{CluePart, Player, Position};
use crate::limits::WHAT_IF_ANSWER_BYTES_MAX;
use crate::{
    Clue, DecodeError, Effect, EventRef, EventType, Hunt, HuntDefinition, KindRef, Limits,
    RejectReason, Ruling, RulingKind,
};

/// The outcome of an event, as far as a what-if compares it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// A right answer.
    Solved,
    /// A wrong answer.
    Wrong,
    /// An accepted event that is no attempt.
    Accepted,
    /// A rejected event.
    Rejected(RejectReason),
}

/// An event whose outcome would have been another.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangedOutcome {
    /// The index of the event's log entry.
    pub log_index: u64,
    /// The event's offset; `None` if it was rejected.
    pub offset: Option<u64>,
    /// The log's time, milliseconds since 1970.
    pub time_ms: u64,
    /// The kind of event.
    pub kind: EventType,
    /// The player's id.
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

/// A player's place on a scoreboard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Place {
    /// The rank, from 1.
    pub rank: u64,
    /// The points.
    pub points: u64,
    /// The number of clues solved.
    pub solved: usize,
}

/// A player whose place would be another. `None` stands for no place on the scoreboard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RankChange {
    /// The player's id.
    pub player: Arc<str>,
    /// The real place.
    pub before: Option<Place>,
    /// The place under the changed definition.
    pub after: Option<Place>,
}

/// The differences that a changed definition makes.
#[derive(Debug, Clone)]
pub struct WhatIf {
    /// The number of events by kind, outcome before and outcome after. It has all attempts, and
    /// the other events whose outcome changes.
    pub matrix: BTreeMap<(EventType, Verdict, Verdict), u64>,
    /// The requested part of the changed outcomes, in the order of the log.
    pub outcomes: Vec<ChangedOutcome>,
    /// The number of all changed outcomes.
    pub outcome_count: u64,
    /// The changed places, by the rank after.
    pub ranks: Vec<RankChange>,
    /// The events that bring the difference about.
    pub amendment: Amendment,
}

impl<A: Archive> Past<A> {
    /// Judges the history up to `point` by `definition`. `real` is the hunt at that point.
    /// `named` has parts of clues that count as changed although they equal the hunt's, so that a
    /// change by hand can be extended to the past. The changed outcomes numbered `listed` are kept.
    ///
    /// # Errors
    /// When the definition has faults, or the hunt's creation is no longer kept. Otherwise as
    /// [`Self::fold_to`].
    pub fn what_if(
        &mut self,
        point: Point,
        real: &Hunt,
        definition: &HuntDefinition,
        named: &BTreeSet<(String, CluePart)>,
        listed: std::ops::Range<u64>,
    ) -> Result<WhatIf, PastError<A::Error>> {
        let faults = definition.faults();
        if !faults.is_empty() {
            return Err(PastError::Definition(faults));
        }
        if !self.is_whole() {
            return Err(self.too_early()?);
        }

        let own = real.definition();
        let is_changed = |clue: &Clue, part| {
            let known = real.rules.clue(&clue.id).map(|index| &own.clues[index]);
            named.contains(&(clue.id.clone(), part))
                || known.is_none_or(|known| differ(known, clue, part))
        };
        let changed = parts_where(definition, |_, clue, part| is_changed(clue, part));
        let amended = parts_where(&own, |index, _, part| real.is_amended(index, part));
        let mut comparison = Comparison {
            worlds: [
                World::new(&own, amended.clone()),
                World::new(definition, &amended | &changed),
            ],
            point,
            listed,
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
            ..
        } = comparison;
        let end = Position {
            offset: point.end_offset,
            revision: point.revision + 1,
            time_ms: point.time_ms,
            rejected_position: 0,
            is_counted: true,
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
        let affected = affected_players(real, own, other, &changed);
        Ok(WhatIf {
            matrix,
            outcomes,
            outcome_count,
            ranks: rank_changes(real, other, &affected),
            amendment: amendment::bring_about(
                [real, own, other],
                &affected,
                definition,
                &changed,
                end,
                &self.limits,
            ),
        })
    }
}

/// Parts of clues, each with its clue's id.
pub(super) type Parts<'d> = BTreeSet<(&'d str, CluePart)>;

fn parts_where(
    definition: &HuntDefinition,
    holds: impl Fn(usize, &Clue, CluePart) -> bool,
) -> Parts<'_> {
    let clues = definition.clues.iter().enumerate();
    clues
        .flat_map(|(index, clue)| CluePart::ALL.map(|part| (index, clue, part)))
        .filter(|&(index, clue, part)| holds(index, clue, part))
        .map(|(_, clue, part)| (clue.id.as_str(), part))
        .collect()
}

fn differ(a: &Clue, b: &Clue, part: CluePart) -> bool {
    match part {
        CluePart::Answers => {
            BTreeSet::from_iter(&a.answer_hashes) != BTreeSet::from_iter(&b.answer_hashes)
        }
        CluePart::Points => a.points != b.points,
        CluePart::Attempts => a.max_attempts != b.max_attempts,
    }
}

/// Credits both worlds with the real solves that neither has, so that no amendment revokes them.
/// An earlier amendment has credited such a solve, or has let the player make it: in the worlds,
/// attempts that were rejected at the time count towards the clue's limit.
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

/// The hunt under one definition.
struct World<'d> {
    definition: &'d HuntDefinition,
    /// The parts that have their final form from the start. Others change when a ruling says so.
    settled: Parts<'d>,
    folded: Folded,
    /// The log's time of the last entry.
    time_ms: u64,
}

impl<'d> World<'d> {
    fn new(definition: &'d HuntDefinition, settled: Parts<'d>) -> Self {
        Self {
            definition,
            settled,
            folded: Folded::default(),
            time_ms: 0,
        }
    }

    fn create(
        &mut self,
        id: &str,
        created: &HuntDefinition,
        at: Position,
    ) -> Result<(), DecodeError> {
        let created: BTreeMap<_, _> = created.clues.iter().map(|clue| (&clue.id, clue)).collect();
        let mut definition = self.definition.clone();
        for clue in &mut definition.clues {
            let Some(created) = created.get(&clue.id) else {
                continue;
            };
            for part in CluePart::ALL {
                match part {
                    _ if self.settled.contains(&(&clue.id, part)) => {}
                    CluePart::Answers => clue.answer_hashes.clone_from(&created.answer_hashes),
                    CluePart::Points => clue.points = created.points,
                    CluePart::Attempts => clue.max_attempts = created.max_attempts,
                }
            }
        }
        self.folded = Folded::created(id, definition, at)?;
        self.time_ms = at.time_ms;
        Ok(())
    }

    /// Applies the events that are due before an entry. They happen at their due time, unless the
    /// `real` hunt's clock had the same schedule: then they happen with the entry, as they did.
    fn run_clock(&mut self, at: Position, real: Option<&[(u64, EventType)]>, limits: &Limits) {
        while let Some(due @ (due_ms, kind)) = self.folded.hunt.as_ref().and_then(Hunt::due)
            && due_ms <= at.time_ms
        {
            let is_recorded = real.is_some_and(|real| real.contains(&due));
            let time_ms = if is_recorded {
                at.time_ms
            } else {
                due_ms.max(self.time_ms)
            };
            let event = EventRef::of_clock("", kind).expect("the clock has this kind");
            let applied = self
                .folded
                .apply(&event, Position { time_ms, ..at }, limits);
            applied.expect("the clock makes only legal transitions");
        }
        self.time_ms = at.time_ms;
    }

    /// Returns the verdict on a client's event; `None` if the event is left out.
    fn judge(
        &mut self,
        event: &EventRef<'_>,
        at: Position,
        limits: &Limits,
    ) -> Result<Option<Verdict>, DecodeError> {
        if let KindRef::Ruling(encoded) = event.kind {
            let mut ruling = encoded.decode()?;
            let is_open = |part| !self.settled.contains(&(encoded.clue, part));
            match &mut ruling.kind {
                _ if ruling.of_amendment => return Ok(None),
                RulingKind::AnswersChanged { .. } if !is_open(CluePart::Answers) => {
                    return Ok(None);
                }
                RulingKind::ClueChanged {
                    points,
                    max_attempts,
                } => {
                    *points = points.filter(|_| is_open(CluePart::Points));
                    *max_attempts = max_attempts.filter(|_| is_open(CluePart::Attempts));
                    let ruled = self.folded.rule(event.player, &ruling, None, at, limits);
                    return Ok(Some(ruled.map_or_else(
                        |it| Verdict::Rejected(it.reason),
                        |()| Verdict::Accepted,
                    )));
                }
                _ => {}
            }
        }
        Ok(Some(
            match self
                .folded
                .apply(event, at, limits)
                .map(|mut effects| effects.next())
            {
                Err(rejection) => Verdict::Rejected(rejection.reason),
                Ok(_) if event.kind.event_type() != EventType::ClueAttempted => Verdict::Accepted,
                Ok(Some(Effect::ClueSolved { .. })) => Verdict::Solved,
                Ok(_) => Verdict::Wrong,
            },
        ))
    }
}

/// The two folds, and their differences so far.
struct Comparison<'d> {
    /// The hunt under its own definition, and under the changed one.
    worlds: [World<'d>; 2],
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
        if self.point.is_within_entry && change.offset >= self.point.end_offset {
            return Ok(ControlFlow::Break(()));
        }
        // Rejected events share the offset of the next accepted one, so they are also numbered.
        let mut at = Position::of(change, true);
        if change.rejected.is_some() {
            let earlier = self.last.filter(|(_, last)| last.offset == at.offset);
            at.rejected_position = earlier.map_or(0, |(_, last)| last.rejected_position) + 1;
        }
        if self
            .last
            .replace((change.log_index, at))
            .is_none_or(|(index, _)| index != change.log_index)
        {
            let [own, other] = &mut self.worlds;
            let recorded = Vec::from_iter(own.folded.hunt.as_ref().and_then(Hunt::due));
            own.run_clock(at, Some(&recorded), &past.limits);
            other.run_clock(at, Some(&recorded), &past.limits);
        }
        if change.is_of_clock || planted::rejected_left_out_of_what_if(change.rejected.is_some()) {
            return Ok(ControlFlow::Continue(()));
        }

        let [own, other] = &mut self.worlds;
        if let (KindRef::HuntCreated(created), None) = (change.event.kind, change.rejected) {
            let created = created.decode()?;
            own.create(change.event.hunt, &created, at)?;
            other.create(change.event.hunt, &created, at)?;
            return Ok(ControlFlow::Continue(()));
        }
        let before = own.judge(&change.event, at, &past.limits)?;
        let after = other.judge(&change.event, at, &past.limits)?;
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
fn affected_players(
    real: &Hunt,
    own: &Hunt,
    other: &Hunt,
    changed: &Parts<'_>,
) -> BTreeSet<Arc<str>> {
    let result = |hunt: &Hunt, id: &str| {
        let player = hunt.players.get(id)?;
        let solves: Vec<_> = player
            .solves(&hunt.rules)
            .map(|(clue, solve)| (clue.to_owned(), solve.map(|it| it.order())))
            .collect();
        Some((player.is_ranked(), player.points, solves))
    };
    let changed_solves = |hunt: &Hunt, id: &str| -> BTreeSet<String> {
        let solves = hunt
            .players
            .get(id)
            .into_iter()
            .flat_map(|player| player.solves(&hunt.rules));
        solves
            .filter(|(clue, _)| {
                CluePart::ALL
                    .iter()
                    .any(|part| changed.contains(&(clue, *part)))
            })
            .map(|(clue, _)| clue.to_owned())
            .collect()
    };
    let is_affected = |id: &&Arc<str>| {
        result(own, id) != result(other, id)
            || changed_solves(real, id) != changed_solves(other, id)
    };
    own.players
        .keys()
        .chain(other.players.keys())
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
                    points: player.points,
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
