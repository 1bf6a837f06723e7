//! The recorded events of a hunt, rejected ones included, under another definition.
//!
//! The history is folded twice in step: under the hunt's own definition, and under the changed one.
//! For a hunt that was never amended, the first fold repeats the record. An amended setting counts
//! from the start, and the amendment's corrections are left out. So amendments build on each other,
//! and one can take back another. Of the rejected events, only attempts and claims can come to count:
//! nobody pays for a hint that was refused. Play before a replacement of the definition never counts,
//! and neither does play that was rejected between an end and a reopening.
//!
//! The second fold is the target. Every player who differs from it is corrected. The cause can be
//! the change itself, an amendment that has stopped halfway, or play between two batches (I36).
//!
//! Nothing can tell how players would have gone on after another answer. A clue that would have
//! been unlocked earlier gets only the attempts that were made. Those count towards its limits, but
//! they cost no solve: the player could not know of them.

mod record;
mod replay;

use std::collections::BTreeSet;
use std::sync::Arc;

use super::difference::{Differences, is_altered, set_membership};
use super::fold::Folded;
use super::outcomes::Outcomes;
use super::redefinition::Redefinition;
use super::refusal::admits_all;
use super::settings::{Question, Setting, Settings};
use super::survey::Survey;
use super::world::{World, changes_definition, credit, has_solved};
use super::{Archive, Past, PastError, Point, damaged};
use crate::erasure::ErasedPlayers;
use crate::hunt::Position;
use crate::{
    DecodeError, DefinitionFault, Event, EventKind, Hunt, HuntDefinition, HuntState, Limits,
    Ruling, Timestamp,
};
use record::Evidence;
use replay::Replayed;

/// The share of the progress that stands for comparing the players, after the replay.
const PLAYERS_PPM: u64 = 100_000;

/// A what-if that can go on to later points, at the cost of the new events only.
#[derive(Debug)]
pub struct Comparison {
    pub(super) question: Question,
    pub(super) changed: Settings,
    pub(super) limits: Limits,
    pub(super) survey: Survey,
    /// The clues at which the changed limits may cost a solve.
    tightened: BTreeSet<String>,
    needs_replay: bool,
    /// The numbers of changes of the definition, and of erasures, that the replay supposes.
    definition_changes: usize,
    erasures: usize,
    /// The players who gain a solve by the change. Their erasure can take the answer away.
    with_new_solves: BTreeSet<Arc<str>>,
    /// `None` once the first replay has ended.
    evidence: Option<Evidence>,
    /// Whether the hunt [may rightly differ](record) from a replay. Only the players whom the change
    /// alters are then corrected.
    trusts_record: bool,

    worlds: Worlds,
    /// The hunt as it was recorded, until the replay reaches the last redefinition.
    recorded: Option<Folded>,
    pub(super) redefinition: Option<Redefinition>,
    pub(super) outcomes: Outcomes,
    /// The number of solves that the changed definition alone would have rejected.
    pub(super) solves_kept: u64,
    replayed: Replayed,
    /// The changes since the size of the state was measured.
    unmeasured: u64,

    /// The latest point, with the real hunt and copies of both worlds at that point.
    point: Point,
    pub(super) real: Hunt,
    pub(super) own: Folded,
    pub(super) target: Folded,
    pub(super) differences: Differences,
    /// The players who have won by an amendment's credits, without an effect that says so.
    pub(super) unreported_wins: BTreeSet<Arc<str>>,
    /// The players who still lack the effects of `redefinition`.
    pub(super) unassessed: BTreeSet<Arc<str>>,
    /// The players who have to be compared again; `None` stands for all.
    stale: Option<BTreeSet<Arc<str>>>,
    /// The players whom [`Self::keep_later_solves`] has to credit in every new copy of the worlds.
    with_later_solves: BTreeSet<Arc<str>>,
}

#[derive(Debug)]
struct Worlds {
    /// The hunt under its own definition.
    own: World,
    /// The hunt under the changed definition.
    target: World,
}

impl<A: Archive> Past<A> {
    /// Returns a comparison that has judged no event yet. `real` is the hunt at `point`.
    ///
    /// # Errors
    /// As [`Self::what_if`].
    pub fn begin_comparison(
        &mut self,
        point: Point,
        real: &Hunt,
        question: &Question,
    ) -> Result<Comparison, PastError<A::Error>> {
        let definition = &question.definition;
        let faults = definition.faults();
        if !faults.is_empty() {
            return Err(PastError::Definition(faults));
        }
        let changed = Settings::changed(real, definition, &question.named);
        let mut survey = Survey::new(real, &changed);
        let needs_replay = question.needs_replay(real, point.time_ms);
        if needs_replay {
            if !self.is_whole() {
                return Err(self.too_early()?);
            }
            self.survey(&mut survey, 0, point)?;
        }
        // This is likely a typing error.
        if let Some((clue, _)) = survey.unseen.first() {
            return Err(PastError::Definition(vec![DefinitionFault {
                path: "remove_answers".to_owned(),
                message: format!("one of them has never been a correct answer of `{clue}`"),
            }]));
        }

        // Such a change is refused, but its what-if still shows who would have been admitted.
        let judges_limit = definition.max_players != real.rules.definition.max_players
            && real.state > HuntState::Open
            && !admits_all(real, definition);
        let world = |definition, fixed| World::new(definition, fixed, real, judges_limit);
        let fixed_after = survey.settings_after(real, definition, &changed);
        let worlds = Worlds {
            own: world(real.definition(), survey.settings.clone()),
            target: world(definition.clone(), fixed_after),
        };
        Ok(Comparison {
            question: question.clone(),
            limits: self.limits.clone(),
            tightened: tightened_clues(real, definition, &changed),
            needs_replay,
            definition_changes: survey.definition_changes,
            erasures: self.hunt.erased.offsets.len(),
            with_new_solves: BTreeSet::new(),
            evidence: Some(Evidence::default()),
            trusts_record: planted!(PlayBetweenBatchesKept),
            worlds,
            recorded: survey.redefined_offset.map(|_| Folded::default()),
            redefinition: None,
            outcomes: Outcomes::default(),
            solves_kept: 0,
            replayed: Replayed::default(),
            unmeasured: 0,
            point,
            real: real.clone(),
            own: Folded::unmeasured(real.clone()),
            target: Folded::unmeasured(real.clone()),
            differences: Differences::default(),
            unreported_wins: BTreeSet::new(),
            unassessed: BTreeSet::new(),
            stale: None,
            with_later_solves: BTreeSet::new(),
            changed,
            survey,
        })
    }

    /// Takes `comparison` on to `point`, where the hunt is `real`. Returns `false` if it has to begin
    /// again, as after somebody else has changed the definition.
    ///
    /// # Errors
    /// As [`Self::fold_to`]. After [`PastError::Abandoned`], a later call goes on.
    pub fn advance_comparison(
        &mut self,
        comparison: &mut Comparison,
        point: Point,
        real: &Hunt,
    ) -> Result<bool, PastError<A::Error>> {
        let reached = comparison.point;
        if (point.next_index, point.end_offset) < (reached.next_index, reached.end_offset) {
            return Ok(false);
        }
        let redefined_offset = comparison.survey.redefined_offset;
        if point.end_offset > reached.end_offset {
            self.survey(&mut comparison.survey, reached.next_index, point)?;
        }
        if comparison.survey.definition_changes != comparison.definition_changes
            || !comparison.follow_erasures(&self.hunt.erased)
            || real.started_ms() != comparison.real.started_ms()
        {
            return Ok(false);
        }
        if comparison.survey.redefined_offset != redefined_offset {
            comparison.recorded = Some(Folded::unmeasured(comparison.real.clone()));
            comparison.compare_all_again();
        }
        (comparison.point, comparison.real) = (point, real.clone());
        if !comparison.needs_replay {
            comparison.own = Folded::unmeasured(real.clone());
            comparison.target = Folded::unmeasured(real.clone());
            return Ok(!comparison.question.needs_replay(real, point.time_ms));
        }

        comparison.replayed.read_in_entry = 0;
        let _ = self.walk(
            (comparison.replayed.next_index, point.last_index()),
            true,
            comparison,
        )?;
        self.compare_players(comparison)?;
        Ok(true)
    }

    fn compare_players(&mut self, comparison: &mut Comparison) -> Result<(), PastError<A::Error>> {
        let evidence = comparison.evidence.take();
        comparison.trusts_record |= evidence.is_some_and(|evidence| evidence.is_found());
        let end = comparison.end();
        let Worlds { own, target } = &mut comparison.worlds;
        let [Some(own), Some(target)] = [own, target].map(|world| world.at_end(end, &self.limits))
        else {
            let what = "list of changes";
            return Err(damaged(self.created_index())(DecodeError::Contradiction {
                what,
            }));
        };
        let everybody = || {
            own.players
                .keys()
                .chain(target.players.keys())
                .cloned()
                .collect()
        };
        let stale = comparison.stale.get_or_insert_with(everybody);
        stale.append(&mut comparison.with_later_solves);
        let mut left = stale.len() as u64;
        let total = left.max(target.player_count());
        (comparison.own, comparison.target) = (Folded::unmeasured(own), Folded::unmeasured(target));

        while let Some(id) = comparison.stale.as_mut().and_then(BTreeSet::pop_first) {
            comparison.compare_player(&id);
            left -= 1;
            self.archive
                .note_progress(1_000_000 - PLAYERS_PPM * left / total);
            if self.archive.is_abandoned() {
                return Err(PastError::Abandoned);
            }
        }
        Ok(())
    }
}

impl Question {
    /// Returns whether the change can alter an outcome up to `time_ms`. A question without a change asks
    /// for what an interrupted amendment has left.
    #[must_use]
    pub fn needs_replay(&self, real: &Hunt, time_ms: u64) -> bool {
        let (old, new) = (real.definition(), &self.definition);
        let is_ahead = |end: Option<Timestamp>| end.is_none_or(|end| end.due_ms() > time_ms);
        let is_harmless = |key: &String| match key.as_str() {
            "ends_at" => {
                real.state < HuntState::Finished && is_ahead(old.ends_at) && is_ahead(new.ends_at)
            }
            "max_players" => admits_all(real, new),
            key => key == "title" || key.ends_with("].title"),
        };
        let keys = old.differences(new);
        keys.is_empty() || !self.named.is_empty() || !keys.iter().all(is_harmless)
    }
}

/// Returns the clues whose limits on attempts the change may make stricter.
fn tightened_clues(
    real: &Hunt,
    definition: &HuntDefinition,
    changed: &Settings,
) -> BTreeSet<String> {
    let clues = definition.clues.iter().filter(|clue| {
        let Some(index) = real.rules.clue(&clue.id) else {
            return false;
        };
        let old = &real.rules.definition.clues[index];
        let is_looser = |max: u32| max == 0 || (1..max).contains(&old.max_attempts);
        let max = changed.value(&clue.id, Setting::Attempts);
        clue.lockout != old.lockout || !max.is_none_or(is_looser)
    });
    clues.map(|clue| clue.id.clone()).collect()
}

impl Comparison {
    #[must_use]
    pub fn question(&self) -> &Question {
        &self.question
    }

    #[must_use]
    pub fn needs_replay(&self) -> bool {
        self.needs_replay
    }

    /// Whether a replay has shown that the hunt may rightly differ from its definition. Then
    /// [`Self::differing_players`] proves nothing.
    #[must_use]
    pub fn is_unchecked(&self) -> bool {
        self.trusts_record
    }

    /// Notes that these events of the comparison's own amendment are in the log. Afterwards the
    /// comparison serves only to finish that amendment.
    pub fn note_appended(&mut self, events: &[Event]) {
        let is_change = |event: &&Event| matches!(&event.kind, EventKind::Ruling(ruling) if changes_definition(&ruling.kind));
        self.definition_changes += events.iter().filter(is_change).count();
    }

    /// Makes the next advance compare every player, and not only those with new events.
    pub fn compare_all_again(&mut self) {
        self.stale = None;
    }

    /// Returns the players whose results or places among the winners differ from the target. After
    /// a complete amendment there are none.
    #[must_use]
    pub fn differing_players(&self) -> Vec<Arc<str>> {
        if self.trusts_record {
            return Vec::new();
        }
        let lists = self.real.winners.iter().zip(&self.target.hunt().winners);
        let places = lists.flat_map(|(real, wanted)| real.iter().zip(wanted));
        let misplaced = places.filter(|(real, wanted)| real != wanted);
        let mut players: BTreeSet<_> = self.differences.pending.keys().collect();
        players.extend(misplaced.map(|(_, wanted)| wanted));
        players.into_iter().cloned().collect()
    }

    /// Returns the number of real solves that the target lacks.
    #[must_use]
    pub fn lost_solve_count(&self) -> u64 {
        let pending = self.differences.pending.values();
        pending
            .map(|difference| difference.lost_solves.len() as u64)
            .sum()
    }

    pub(super) fn may_correct(&self, id: &str) -> bool {
        let hunts = [&self.real, self.own.hunt(), self.target.hunt()];
        !self.trusts_record
            || self.survey.is_redefined
            || self.differences.affected.contains(id)
            || is_altered(id, hunts, &self.changed, self.point.time_ms)
    }

    /// Finds the corrections and the effects that a player lacks.
    fn compare_player(&mut self, id: &Arc<str>) {
        if self.trusts_record {
            self.keep_later_solves(id);
        }
        if self.may_correct(id) {
            let hunts = [&self.real, self.target.hunt()];
            self.differences.update(id, hunts, self.point.time_ms);
        }
        let is_credited_early = self.survey.is_credited_early(id, &self.real);
        set_membership(&mut self.unreported_wins, id, is_credited_early);
        if let Some(redefinition) = &self.redefinition {
            let is_due = !self.survey.reassessed.contains(&**id)
                && redefinition.reassessment(id, &self.real).is_some();
            set_membership(&mut self.unassessed, id, is_due);
        }
    }

    /// Forgets the answers of newly erased players. Returns `false` if the target rests on one.
    fn follow_erasures(&mut self, erased: &ErasedPlayers) -> bool {
        if erased.offsets.len() == self.erasures {
            return true;
        }
        self.erasures = erased.offsets.len();
        for outcome in &mut self.outcomes.listed {
            if erased.contains(&outcome.player) {
                outcome.answer.clear();
            }
        }
        !self.with_new_solves.iter().any(|id| erased.contains(id))
    }

    /// Returns the position of an event after the latest point.
    pub(super) fn end(&self) -> Position {
        Position {
            offset: self.point.end_offset,
            revision: self.point.revision + 1,
            time_ms: self.point.time_ms,
            rejected_position: 0,
            tracks_changes: true,
            has_ranks: true,
            is_amendable: true,
        }
    }

    /// Credits both worlds with a player's real solves that neither has, so that no amendment revokes
    /// them. An earlier amendment of something that rulings cannot change has credited such a solve, or
    /// has let the player make it.
    fn keep_later_solves(&mut self, id: &Arc<str>) {
        let (end, mut worlds) = (self.end(), [&mut self.own, &mut self.target]);
        let player = self.real.players.get(id);
        for (clue, solve) in player
            .iter()
            .flat_map(|player| player.solves(&self.real.rules))
        {
            let is_missing = worlds
                .iter()
                .all(|world| has_solved(world.hunt(), id, clue) == Some(false));
            let Some(solve) = solve.filter(|_| is_missing) else {
                continue;
            };
            self.with_later_solves.insert(Arc::clone(id));
            let credit = Ruling::new(clue, credit(solve));
            for world in &mut worlds {
                // A world in which the hunt has not opened has no solves.
                let _ = world.rule(id, &credit, solve.at.occurred_at, end, &self.limits);
            }
        }
    }
}
