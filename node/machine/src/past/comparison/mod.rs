//! The recorded events of a hunt, rejected ones included, under another definition.
//!
//! The history is folded twice in step: under the hunt's own timeline of definitions, and under the
//! changed one. The first fold repeats the real hunt. In both, the corrections of earlier amendments are
//! left out, and their changes count from the start. So amendments build on each other, and one can take
//! back another. Of the rejected events, only attempts and claims can come to count: nobody pays for a
//! hint that was refused. Play before a replacement of the definition never counts, and neither does play
//! that was rejected between an end and a reopening.
//!
//! The second fold is the target. A player is corrected only if the two folds differ in that player, so
//! an amendment changes only what its change explains (I36). A repair instead corrects the players who
//! differ from the first fold.
//!
//! Nothing can tell how players would have gone on after another answer. A clue that would have
//! been unlocked earlier gets only the attempts that were made. Those count towards its limits, but
//! they cost no solve: the player could not know of them.

mod replay;

use std::collections::BTreeSet;
use std::sync::Arc;

use super::difference::{Difference, Differences, set_membership};
use super::fold::Folded;
use super::inferred::Evidence;
use super::outcomes::Outcomes;
use super::redefinition::Redefinition;
use super::refusal::admits_all;
use super::survey::Survey;
use super::timeline::Recorded;
use super::world::World;
use super::{Archive, Bounds, Form, Past, PastError, Point, Question, damaged, replay_bytes};
use crate::erasure::ErasedPlayers;
use crate::hunt::Position;
use crate::{DecodeError, DefinitionFault, Hunt, HuntState, Limits};
use replay::Replayed;

/// The share of the progress that stands for comparing the players, after the replay.
const PLAYERS_PPM: u64 = 100_000;

/// A what-if that can go on to later points, at the cost of the new events only.
#[derive(Debug)]
pub struct Comparison {
    /// The caller's question.
    pub(super) asked: Question,
    /// The question that is answered. During an unfinished amendment, it is that amendment's.
    pub(super) question: Question,
    pub(super) limits: Limits,
    pub(super) survey: Survey,
    needs_replay: bool,
    /// The numbers of changes of the timeline, and of erasures, that the replay supposes.
    timeline_changes: usize,
    erasures: usize,
    /// The players who gain a solve by the change. Their erasure can take the answer away.
    with_new_solves: BTreeSet<Arc<str>>,
    evidence: Evidence,

    worlds: Worlds,
    recorded: Recorded,
    /// The hunt as it was recorded, until the replay reaches a redefinition that may owe effects.
    until_redefinition: Option<Folded>,
    pub(super) redefinition: Option<Redefinition>,
    pub(super) outcomes: Outcomes,
    /// The number of solves that the changed definition alone would have rejected.
    pub(super) solves_kept: u64,
    replayed: Replayed,
    /// The changes since the size of the state was measured.
    unmeasured: u64,
    /// The estimated memory of the real hunt at the first point.
    real_bytes: u64,
    /// The hunts of that size: both worlds, and the real one unless it is the present.
    states: u64,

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
        asked: &Question,
    ) -> Result<Comparison, PastError<A::Error>> {
        let faults = asked.definition.faults();
        if !faults.is_empty() {
            return Err(PastError::Definition(faults));
        }
        let mut survey = Survey::new(real, asked, end_of(point));
        let needs_replay = asked.needs_replay(real, point.time_ms);
        if needs_replay && !self.is_whole() {
            return Err(self.too_early()?);
        }
        let (mut real_bytes, states) = (0, 2 + u64::from(point.revision < self.present.revision));
        if needs_replay {
            real_bytes = real.size_bytes();
            self.check_bounds(replay_bytes(states, real_bytes))?;
        }
        // Even a new title or end in a file can revert a correction.
        if needs_replay || asked.form == Form::File && self.is_whole() {
            self.survey(&mut survey, 0, point)?;
        }
        // This is likely a typing error.
        if let Some((clue, _)) = survey.unseen.first() {
            return Err(PastError::Definition(vec![DefinitionFault {
                path: "remove_answers".to_owned(),
                message: format!("one of them has never been a correct answer of `{clue}`"),
            }]));
        }

        let (before, question) = match &survey.unfinished {
            Some(unfinished) => (Arc::clone(&unfinished.before), unfinished.question(asked)),
            None => (Arc::new(real.definition()), asked.clone()),
        };
        let definition = &question.definition;
        // Such a change is refused, but its what-if still shows who would have been admitted.
        let judges_limit = definition.max_players != before.max_players
            && real.state > HuntState::Open
            && !admits_all(real, definition);
        let (mut amended, restated) = (survey.timeline.clone(), question.restated(&before));
        amended.note_amendment([before, definition.clone().into()], &restated, u64::MAX);
        Ok(Comparison {
            asked: asked.clone(),
            limits: self.limits.clone(),
            needs_replay,
            timeline_changes: survey.timeline_changes,
            erasures: self.hunt.game.erased.offsets.len(),
            with_new_solves: BTreeSet::new(),
            evidence: Evidence::default(),
            worlds: Worlds {
                own: World::new(survey.timeline.clone(), judges_limit),
                target: World::new(amended, judges_limit),
            },
            recorded: Recorded::default(),
            until_redefinition: survey.owed.redefined_offset.map(|_| Folded::default()),
            redefinition: None,
            outcomes: Outcomes::default(),
            solves_kept: 0,
            replayed: Replayed::default(),
            unmeasured: 0,
            real_bytes,
            states,
            point,
            real: real.clone(),
            own: Folded::unmeasured(real.clone()),
            target: Folded::unmeasured(real.clone()),
            differences: Differences::default(),
            unreported_wins: BTreeSet::new(),
            unassessed: BTreeSet::new(),
            stale: None,
            question,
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
        let redefined_offset = comparison.survey.owed.redefined_offset;
        if point.end_offset > reached.end_offset {
            self.survey(&mut comparison.survey, reached.next_index, point)?;
        }
        if comparison.survey.timeline_changes != comparison.timeline_changes
            || !comparison.follow_erasures(&self.hunt.game.erased)
        {
            return Ok(false);
        }
        if comparison.survey.owed.redefined_offset != redefined_offset {
            comparison.until_redefinition = Some(Folded::unmeasured(comparison.real.clone()));
            comparison.stale = None;
        }
        (comparison.point, comparison.real) = (point, real.clone());
        // With the worlds' earlier copies, the replay would have to copy each player that it changes.
        comparison.own = Folded::unmeasured(real.clone());
        comparison.target = Folded::unmeasured(real.clone());
        if !comparison.needs_replay {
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
        comparison.evidence.conclude();
        let end = comparison.end();
        let Worlds { own, target } = &mut comparison.worlds;
        let stale = comparison.stale.get_or_insert_with(|| {
            let hunts = [&own, &target].map(|world| world.folded.hunt.as_ref());
            let ids = hunts
                .into_iter()
                .flatten()
                .flat_map(|it| it.game.players.keys());
            ids.cloned().collect()
        });
        // The first world repeats the real hunt. Its memory is needed to try the corrections out.
        for id in &*stale {
            own.share_player(id, &comparison.real);
        }
        let [Some(own), Some(target)] = [own, target].map(|world| world.at_end(end, &self.limits))
        else {
            let what = "list of changes";
            return Err(damaged(self.created_index())(DecodeError::Contradiction {
                what,
            }));
        };
        stale.append(&mut comparison.evidence.with_kept_solves);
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
            self.check_bounds(comparison.size_bytes())?;
        }
        Ok(())
    }
}

/// Returns the position of an event after `point`.
fn end_of(point: Point) -> Position {
    Position {
        offset: point.end_offset,
        revision: point.revision + 1,
        time_ms: point.time_ms,
        rejected_position: 0,
        tracks_changes: true,
        has_ranks: true,
        is_amendable: true,
        records_amendments: true,
    }
}

impl Comparison {
    #[must_use]
    pub fn asked(&self) -> &Question {
        &self.asked
    }

    /// Returns the real hunt, at the point that the comparison has reached.
    #[must_use]
    pub fn hunt(&self) -> &Hunt {
        &self.real
    }

    #[must_use]
    pub fn needs_replay(&self) -> bool {
        self.needs_replay
    }

    /// Returns whether the comparison has reached its point, and was not interrupted.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.stale.as_ref().is_some_and(BTreeSet::is_empty)
    }

    /// Returns the estimated memory that the comparison needs.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        let has_recorded = self.until_redefinition.is_some() || self.redefinition.is_some();
        let hunt_bytes = self.real_bytes.max(self.worlds.target.folded.size_bytes);
        replay_bytes(self.states + u64::from(has_recorded), hunt_bytes)
            + self.differences.size_bytes
    }

    /// Checks that an amendment of several entries can be finished within `bytes_max`, unless it has begun.
    /// The rest needs two more states: the hunt's frozen copy, and the hunt before a redefinition.
    ///
    /// # Errors
    /// [`PastError::TooLarge`].
    pub fn check_memory_to_finish<E>(&self, bytes_max: u64) -> Result<(), PastError<E>> {
        let state_bytes = self.size_bytes() + 2 * self.real_bytes;
        if self.real.game.amending.is_some() || state_bytes <= bytes_max {
            return Ok(());
        }
        let bounds = Bounds {
            state_bytes_max: bytes_max,
            ..Bounds::default()
        };
        Err(PastError::TooLarge {
            changes: self.real.state_revision,
            state_bytes,
            bounds,
        })
    }

    /// Returns the number of real solves that the target lacks.
    #[must_use]
    pub fn lost_solve_count(&self) -> u64 {
        let pending = self.differences.pending.values();
        pending
            .map(|difference| difference.lost_solves.len() as u64)
            .sum()
    }

    /// Returns whether a world could not follow a `DefinitionAmended` by hand.
    pub(super) fn has_clash(&self) -> bool {
        self.worlds.own.has_clash || self.worlds.target.has_clash
    }

    /// Returns whether a player differs in two hunts. In [old hunts](Evidence), details may rightly differ.
    pub(super) fn differs(&self, id: &str, hunts: [&Hunt; 2]) -> bool {
        Difference::between(id, hunts, self.point.time_ms)
            .is_some_and(|it| !self.evidence.is_found || it.is_of_standing(hunts[0]))
    }

    /// Finds the corrections and the effects that a player lacks.
    fn compare_player(&mut self, id: &Arc<str>) {
        let (end, worlds) = (self.end(), [&mut self.own, &mut self.target]);
        (self.evidence).keep_solves(id, &self.real, worlds, (end, &self.limits));

        let (real, own, target) = (&self.real, self.own.hunt(), self.target.hunt());
        let between = |hunts| Difference::between(id, hunts, end.time_ms);
        let mut difference = between([real, target]);
        let mut is_unexplained = false;
        if self.question.form == Form::Repair {
            difference.take_if(|_| !self.differs(id, [real, target]));
        } else if difference.is_some() && between([real, own]).is_some() {
            is_unexplained = self.differs(id, [real, own]) && self.differs(id, [real, target]);
            difference.take_if(|_| between([own, target]).is_none());
        }
        let is_ranked = |hunt: &Hunt| hunt.game.players.get(id).map(|player| player.is_ranked());
        let differences = &mut self.differences;
        if difference.is_some() || is_ranked(real) != is_ranked(target) {
            differences.affected.insert(Arc::clone(id));
        }
        if let Some(difference) = &mut difference
            && (own.game.players.get(id))
                .is_some_and(|own| !Arc::ptr_eq(own, &real.game.players[id]))
        {
            difference.trial_bytes = difference.wanted.size_bytes();
        }
        differences.set_pending(id, difference);
        set_membership(&mut differences.unexplained, id, is_unexplained);

        let is_credited_early = self.survey.owed.is_credited_early(id, &self.real);
        set_membership(&mut self.unreported_wins, id, is_credited_early);
        if let Some(redefinition) = &self.redefinition {
            let is_due = !self.survey.owed.reassessed.contains(&**id)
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
        end_of(self.point)
    }
}
