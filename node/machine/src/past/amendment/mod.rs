//! The rulings that turn a hunt into its what-if.
//!
//! The rulings lead from the real state to a target, so computing them again after a part of them
//! was applied gives the rest. Those that change single settings come last: until they are applied,
//! the hunt has its old definition, and an amendment without a change undoes the others. A change of
//! the whole definition comes between the rulings that take and those that give, since each needs the
//! clue or treasure that it names.
//!
//! The rulings correct the facts behind the points: attempts, hints, treasures and the worth of each
//! solve. So later play goes on as in the target, and nothing is paid twice.

mod caveats;
mod solves;

use std::collections::BTreeMap;

use super::comparison::Comparison;
use super::difference::Difference;
use super::fold::Folded;
use super::redefinition::Redefinition;
use super::refusal::refusals;
use super::settings::Setting;
use crate::hunt::{Player, Position};
use crate::{Claim, Event, EventKind, Hunt, Ruling, RulingKind, Timestamp};
pub use caveats::Caveat;

/// The events that bring a what-if about.
#[derive(Debug, Clone, Default)]
pub struct Amendment {
    /// The first [`AMENDMENT_EVENTS_MAX`] events, in order.
    pub events: Vec<Event>,
    /// The number of all events.
    pub event_count: u64,
    /// The hunt's state revision that the events suppose.
    pub state_revision: u64,
    /// The differences that remain after the events.
    pub caveats: Vec<Caveat>,
    /// The keys in which the definitions differ.
    pub changed_keys: Vec<String>,
    /// Each key that cannot change, with the reason. If there is any, there are no events.
    pub refusals: Vec<String>,
}

impl Comparison {
    /// Returns the events that give the affected players their results under the changed definition,
    /// and the hunt that definition.
    pub(super) fn amendment(&self) -> Amendment {
        let mut trial = Trial::new(self, u64::MAX);
        trial.run();
        if trial.amendment.refusals.is_empty() {
            trial.amendment.caveats = trial.caveats();
        }
        trial.amendment
    }

    /// Returns the amendment's next `count` events, without caveats, and without computing the others.
    /// If any are left, `event_count` exceeds the number of events. The final changes of settings stay
    /// together, and so may exceed `count`.
    #[must_use]
    pub fn next_events(&self, count: usize) -> Amendment {
        let mut trial = Trial::new(self, count as u64);
        trial.run();
        trial.amendment
    }
}

/// A copy of the hunt on which each ruling is tried, so that only those that hold are listed.
struct Trial<'a> {
    comparison: &'a Comparison,
    target: &'a Hunt,
    folded: Folded,
    at: Position,
    /// The trial stops at the first event beyond this number.
    events_max: u64,
    /// Whether the events change the whole definition.
    is_redefined: bool,
    wins: solves::Wins,
    amendment: Amendment,
}

impl<'a> Trial<'a> {
    fn new(comparison: &'a Comparison, events_max: u64) -> Self {
        let real = &comparison.real;
        Self {
            comparison,
            target: comparison.target.hunt(),
            folded: Folded::unmeasured(real.clone()),
            at: comparison.end(),
            events_max,
            is_redefined: false,
            wins: solves::Wins::default(),
            amendment: Amendment {
                state_revision: real.state_revision,
                changed_keys: real
                    .definition()
                    .differences(&comparison.question.definition),
                ..Amendment::default()
            },
        }
    }

    fn run(&mut self) {
        let Comparison {
            real,
            question,
            survey,
            redefinition,
            differences,
            unreported_wins,
            unassessed,
            ..
        } = self.comparison;
        let (keys, time_ms) = (&self.amendment.changed_keys, self.at.time_ms);
        self.amendment.refusals = refusals(real, self.target, &question.definition, keys, time_ms);
        if !self.amendment.refusals.is_empty() && !planted!(AmendmentInPart) {
            return;
        }
        self.is_redefined = self.needs_whole_definition();

        // An interrupted amendment, or an earlier batch, may still owe effects.
        self.wins = solves::Wins::new(real, unreported_wins.clone());
        if let Some(redefinition) = redefinition {
            self.reassess(redefinition, unassessed.iter());
        }

        self.each(differences.with_lost_solves(), Self::revoke_solves);
        if let Some(redefinition) = redefinition {
            // A player who had solved a newly opened clue needed no reassessment until now.
            let revoked = differences
                .with_lost_solves()
                .map(|difference| &difference.wanted.id);
            let skipped = revoked
                .filter(|id| !unassessed.contains(*id) && !survey.reassessed.contains(&***id));
            self.reassess(redefinition, skipped);
        }
        self.postpone_solves();
        // Treasures are taken last and given first, so that a place is seldom free between two batches.
        self.each(differences.with_other_claims(), Self::take_treasures);
        if self.is_redefined && !self.redefine() && !self.is_full() {
            let refusal = "clues, treasures: an earlier amendment has given solves or treasures that this definition lacks; take them back first";
            (self.amendment.events, self.amendment.event_count) = (Vec::new(), 0);
            self.amendment.refusals.push(refusal.to_owned());
            return;
        }

        if !self.is_full() {
            self.give_treasures();
        }
        self.give_solves();
        self.each(differences.pending.values(), |trial, difference| {
            trial.correct_progress(difference);
            trial.correct_points(&difference.wanted);
        });
        if !self.is_full() {
            self.events_max = u64::MAX;
            self.correct_settings();
        }
    }

    fn is_full(&self) -> bool {
        self.amendment.event_count > self.events_max
    }

    /// Calls `step` for each item, until the trial is full.
    fn each<T>(&mut self, items: impl IntoIterator<Item = T>, mut step: impl FnMut(&mut Self, T)) {
        for item in items {
            if self.is_full() {
                return;
            }
            step(self, item);
        }
    }

    /// Returns the affected players of the real hunt as they should be.
    fn wanted_players(&self) -> impl Iterator<Item = &'a Player> + use<'a> {
        let (real, target) = (&self.comparison.real, self.target);
        let affected = self.comparison.differences.affected.iter();
        affected
            .filter(|id| real.players.contains_key(*id))
            .filter_map(|id| Some(&**target.players.get(id)?))
    }

    fn has_definition(&self) -> bool {
        let reached = self.folded.hunt().definition();
        reached
            .differences(&self.comparison.question.definition)
            .is_empty()
    }

    /// Returns whether changes of single settings do not suffice. A new end alone can pass before it
    /// is appended, and the other changes would then apply without it.
    fn needs_whole_definition(&self) -> bool {
        let mut trial = Trial::new(self.comparison, u64::MAX);
        trial.correct_settings();
        let keys = &self.amendment.changed_keys;
        !trial.has_definition() || keys.len() > 1 && keys.iter().any(|it| it == "ends_at")
    }

    fn redefine(&mut self) -> bool {
        self.announce_all_wins();
        let started_ms = self.target.started_ms();
        let amended = RulingKind::DefinitionAmended {
            definition: Box::new(self.comparison.question.definition.clone()),
            started_ms: started_ms.filter(|_| started_ms != self.folded.hunt().started_ms()),
        };
        let before = self.folded.hunt().clone();
        self.rule("", "", None, amended);
        let redefinition = Redefinition::new(before, self.folded.hunt().clone(), self.at.time_ms);
        self.reassess(&redefinition, redefinition.players());
        self.has_definition()
    }

    fn revoke_solves(&mut self, difference: &Difference) {
        for clue in &difference.lost_solves {
            self.rule(&difference.wanted.id, clue, None, RulingKind::ClueRevoked);
        }
    }

    fn take_treasures(&mut self, difference: &Difference) {
        for treasure in &difference.lost_treasures {
            let taken = RulingKind::TreasureCorrected(None);
            self.rule(&difference.wanted.id, treasure, None, taken);
        }
    }

    /// Gives players their treasures, and their places among the winners. Both hunts have the same
    /// treasures.
    fn give_treasures(&mut self) {
        let (comparison, target) = (self.comparison, self.target);
        let mut claimants = BTreeMap::<usize, Vec<&Player>>::new();
        for difference in comparison.differences.with_other_claims() {
            for &index in &difference.wanted.treasures {
                claimants.entry(index).or_default().push(&difference.wanted);
            }
        }
        for (index, winners) in target.winners.iter().enumerate() {
            let claimants = claimants.remove(&index).unwrap_or_default();
            if claimants.is_empty() && self.folded.hunt().winners[index] == *winners {
                continue;
            }
            let placed: Vec<(u32, &Player)> = (0..)
                .zip(winners)
                .filter(|(_, id)| comparison.real.players.contains_key(*id))
                .map(|(place, id)| (place, &*target.players[id]))
                .collect();
            // Filling the places from the front always gives the right order. But a winner who goes
            // back would be passed by one rival at a time, so such winners move first.
            let goes_back = |(_, wanted): &&(u32, &Player)| {
                let known = self.folded.hunt().players[&wanted.id].claim(index);
                known.is_some() && known < wanted.claim(index)
            };
            let postponed: Vec<_> = placed.iter().rev().filter(goes_back).copied().collect();
            let placeless = claimants.into_iter().filter(|it| !it.holds_places());
            let all = postponed.into_iter().chain(placed);
            self.each(
                all.chain(placeless.map(|wanted| (0, wanted))),
                |trial, (place, wanted)| trial.give_treasure(wanted, index, place),
            );
        }
    }

    fn give_treasure(&mut self, wanted: &Player, index: usize, place: u32) {
        let hunt = self.folded.hunt();
        let (player, claim) = (&hunt.players[&wanted.id], wanted.claim(index));
        let is_in_place = match wanted.holds_places() {
            true => hunt.winners[index].get(place as usize) == Some(&wanted.id),
            false => player.treasures.contains(&index),
        };
        if is_in_place && player.claim(index) == claim || !self.comparison.may_correct(&wanted.id) {
            return;
        }
        let claim = claim.unwrap_or(self.at.order());
        let given = RulingKind::TreasureCorrected(Some(Claim {
            place,
            offset: claim.offset,
            rejected_position: claim.rejected_position(),
        }));
        let treasure = &self.target.rules.definition.treasures[index].id;
        self.rule(&wanted.id, treasure, None, given);
    }

    fn correct_progress(&mut self, Difference { wanted, clues, .. }: &Difference) {
        let (rules, time_ms) = (&self.target.rules, self.at.time_ms);
        let named = |&index: &usize| (&rules.definition.clues[index].id, index);
        for (clue, wanted_index) in clues.iter().map(named).collect::<BTreeMap<_, _>>() {
            let hunt = self.folded.hunt();
            let (player, Some(index)) = (&hunt.players[&wanted.id], hunt.rules.clue(clue)) else {
                continue;
            };
            let mut progress = wanted.progress(wanted_index, rules, time_ms);
            // A solve without a position is always worth its clue's points.
            if player.position(index).is_none() {
                progress.solve_points = 0;
            }
            if player.progress(index, &hunt.rules, time_ms) != progress {
                self.rule(
                    &wanted.id,
                    clue,
                    None,
                    RulingKind::ProgressCorrected(progress),
                );
            }
        }
    }

    /// Deductions may have been cut short, so the points do not follow from the facts alone.
    fn correct_points(&mut self, wanted: &Player) {
        let delta = wanted.points - self.folded.hunt().players[&wanted.id].points;
        if let Some(delta) = i64::try_from(delta).ok().filter(|it| *it != 0) {
            self.rule(&wanted.id, "", None, RulingKind::PointsAdjusted { delta });
        }
    }

    fn correct_settings(&mut self) {
        let Comparison {
            real,
            changed,
            survey,
            ..
        } = self.comparison;
        let (rules, wanted) = (&real.rules, &self.comparison.question.definition);
        // A setting that was changed by hand has its value already, but still has to be fixed.
        let has_events = self.amendment.event_count > 0;
        for wanted in &wanted.clues {
            let Some(clue) = rules.clue(&wanted.id).map(|it| &rules.definition.clues[it]) else {
                continue;
            };
            let [answers, numbers] = changed.rulings(clue, has_events);
            let restores_points =
                matches!(
                    numbers,
                    Some(RulingKind::ClueChanged {
                        points: Some(_),
                        ..
                    })
                ) && survey
                    .settings
                    .restores(&clue.id, Setting::Points, wanted.points);
            // Hashes that were made in another way would match no attempt.
            let is_hashed_alike =
                (&wanted.answer_salt, wanted.is_exact) == (&clue.answer_salt, clue.is_exact);
            for kind in answers
                .filter(|_| is_hashed_alike)
                .into_iter()
                .chain(numbers)
            {
                self.rule("", &clue.id, None, kind);
            }
            // Only a change by hand tells the machine that the clue's solves differ in worth again.
            if restores_points {
                let (points, max_attempts) = (Some(wanted.points), None);
                self.try_ruling(
                    "",
                    None,
                    Ruling::new(
                        &clue.id,
                        RulingKind::ClueChanged {
                            points,
                            max_attempts,
                        },
                    ),
                );
            }
        }
        if let Some(ends_at) = wanted
            .ends_at
            .filter(|it| Some(*it) != rules.definition.ends_at)
        {
            self.rule("", "", None, RulingKind::HuntRescheduled { ends_at });
        }
    }

    fn rule(&mut self, player: &str, clue: &str, occurred_at: Option<Timestamp>, kind: RulingKind) {
        let ruling = Ruling {
            of_amendment: true,
            ..Ruling::new(clue, kind)
        };
        self.try_ruling(player, occurred_at, ruling);
    }

    fn try_ruling(&mut self, player: &str, occurred_at: Option<Timestamp>, ruling: Ruling) {
        if self.is_full()
            || self
                .folded
                .rule(
                    player,
                    &ruling,
                    occurred_at,
                    self.at,
                    &self.comparison.limits,
                )
                .is_err()
        {
            return;
        }
        self.amendment.event_count += 1;
        let has_room = self.amendment.events.len() < threshold!(AMENDMENT_EVENTS_MAX);
        crossed!(AMENDMENT_EVENTS_MAX if !has_room);
        if has_room && !self.is_full() {
            let kind = EventKind::Ruling(Box::new(ruling));
            self.amendment.events.push(Event {
                hunt: self.target.id().to_owned(),
                player: player.to_owned(),
                occurred_at,
                kind,
            });
        }
    }
}
