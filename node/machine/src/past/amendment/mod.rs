//! The rulings that turn a hunt into its what-if.
//!
//! The rulings lead from the real state to a target, so computing them again after a part of them
//! was applied gives the rest. A change of the whole definition comes between the rulings that take and
//! those that give, since each needs the clue or treasure that it names. Changes of single settings come
//! last. The first and the last ruling record the beginning and the end.
//!
//! The rulings correct the facts behind the points: attempts, hints, treasures and the worth of each
//! solve. So later play goes on as in the target, and nothing is paid twice.

mod caveats;
mod settings;
mod solves;

use std::collections::BTreeMap;

use super::comparison::Comparison;
use super::difference::Difference;
use super::fold::Folded;
use super::redefinition::Redefinition;
use super::refusal::named;
use super::{Form, PastError};
use crate::hunt::{Player, Position};
use crate::level::LEVEL_AMENDED_FILES;
use crate::limits::AMENDMENT_ENTRY_BYTES_MAX;
use crate::{Claim, Event, EventKind, Hunt, HuntState, Ruling, RulingKind, Timestamp};
pub use caveats::Caveat;

/// The events that bring a what-if about.
#[derive(Debug, Clone, Default)]
pub struct Amendment {
    /// The first events, in order.
    pub events: Vec<Event>,
    /// The number of all events.
    pub event_count: u64,
    /// Whether the events exceed one entry, also if they are refused for that.
    pub exceeds_entry: bool,
    /// The hunt's state revision that the events suppose.
    pub state_revision: u64,
    /// The warnings for the organiser.
    pub caveats: Vec<Caveat>,
    /// The keys in which the definitions differ.
    pub changed_keys: Vec<String>,
    /// Each key that cannot change, with the reason. If there is any, there are no events.
    pub refusals: Vec<String>,
}

/// The most bytes that the encoding of an event adds to its ids and its ruling.
const EVENT_FRAMING_BYTES: usize = 32;

impl Comparison {
    /// Returns the first [`AMENDMENT_EVENTS_MAX`](crate::limits::AMENDMENT_EVENTS_MAX) events that give the
    /// affected players their results under the changed definition, and the hunt that definition.
    pub(super) fn amendment(&self) -> Amendment {
        let mut trial = Trial::new(self, threshold!(AMENDMENT_ENTRY_EVENTS_MAX), true);
        trial.run();
        if trial.amendment.refusals.is_empty() {
            trial.check_result();
            trial.amendment.caveats = trial.caveats();
        }
        let events = &mut trial.amendment.events;
        crossed!(AMENDMENT_EVENTS_MAX if events.len() > threshold!(AMENDMENT_EVENTS_MAX));
        events.truncate(threshold!(AMENDMENT_EVENTS_MAX));
        trial.amendment
    }

    /// Returns the events of the amendment's next entry, which holds `events_max`. It has no caveats, and
    /// does not compute the later events. If any are left, `event_count` exceeds the number of events.
    #[must_use]
    pub fn next_entry(&self, events_max: usize) -> Amendment {
        let mut trial = Trial::new(self, events_max, false);
        trial.run();
        trial.amendment
    }

    /// Checks that the amendment has enough memory in `bytes_max`, if an entry holds `events_max`.
    /// The verdict is the same before and after a pause of the hunt.
    ///
    /// # Errors
    /// As [`Self::check_memory_to_finish`].
    pub fn check_memory_to_amend<E>(
        &self,
        events_max: usize,
        bytes_max: u64,
    ) -> Result<(), PastError<E>> {
        // Computing an entry takes long, so it is done only if memory is short.
        match self.check_memory_to_finish(bytes_max) {
            Err(too_large) if self.next_entry(events_max).exceeds_entry => Err(too_large),
            _ => Ok(()),
        }
    }
}

/// A copy of the hunt on which each ruling is tried, so that only those that hold are listed.
struct Trial<'a> {
    comparison: &'a Comparison,
    target: &'a Hunt,
    folded: Folded,
    at: Position,
    /// The events of one entry, which are listed.
    events_max: usize,
    bytes: usize,
    /// Whether the trial goes on beyond those.
    counts_all: bool,
    /// Whether the events change the whole definition.
    is_redefined: bool,
    wins: solves::Wins,
    amendment: Amendment,
}

impl<'a> Trial<'a> {
    fn new(comparison: &'a Comparison, events_max: usize, counts_all: bool) -> Self {
        let real = &comparison.real;
        Self {
            comparison,
            target: comparison.target.hunt(),
            folded: Folded::unmeasured(real.clone()),
            at: comparison.end(),
            events_max,
            bytes: 0,
            counts_all,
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
            asked,
            question,
            ..
        } = self.comparison;
        if real.game.amending.is_none() {
            return self.run_from_beginning();
        }
        // Nothing refuses the rest of an amendment, since the hunt waits for its end.
        let is_other = !asked
            .definition
            .changed_keys(&question.definition)
            .is_empty();
        if is_other && asked.form != Form::Repair {
            return self.refuse("hunt: another amendment has not ended yet".to_owned());
        }
        self.correct();
        self.rule("", "", None, RulingKind::AmendmentEnded);
    }

    fn run_from_beginning(&mut self) {
        let comparison = self.comparison;
        self.amendment.refusals = comparison.refusals(&self.amendment.changed_keys);
        if !self.amendment.refusals.is_empty() && !planted!(AmendmentInPart) {
            return;
        }
        let question = &comparison.question;
        let begun = RulingKind::AmendmentBegun {
            target: Box::new(question.definition.clone()),
            is_of_file: question.form == Form::File && question.level >= LEVEL_AMENDED_FILES,
        };
        self.rule("", "", None, begun);
        self.restate_settings();
        let head = self.amendment.event_count;
        self.correct();
        let changes_nothing = self.amendment.event_count == head && comparison.outcomes.count == 0;
        if changes_nothing && !self.is_full() {
            (self.amendment.events, self.amendment.event_count) = (Vec::new(), 0);
        } else {
            self.rule("", "", None, RulingKind::AmendmentEnded);
        }

        if !self.is_full() && !self.has_definition() {
            let why = "clues, treasures: players have solves or treasures that this definition lacks; take them back first";
            self.refuse(why.to_owned());
        } else if self.is_beyond_entry() {
            crossed!(AMENDMENT_ENTRY_EVENTS_MAX);
            self.amendment.exceeds_entry = true;
            if comparison.real.state != HuntState::Running || planted!(AmendmentInSteps) {
                return;
            }
            let (count, max) = (self.amendment.event_count, self.events_max);
            self.refuse(format!(
                "hunt: the change takes {count} events, and one step holds at most {max} and 4 MiB; pause the hunt first"
            ));
        }
    }

    fn refuse(&mut self, why: String) {
        (self.amendment.events, self.amendment.event_count) = (Vec::new(), 0);
        self.amendment.refusals.push(why);
    }

    /// Refuses an amendment that has not begun, if its events leave players different from the target.
    fn check_result(&mut self) {
        let (comparison, hunts) = (self.comparison, [self.folded.hunt(), self.target]);
        let pending = comparison.differences.pending.keys();
        let differing = named(pending.filter(|id| comparison.differs(id, hunts)));
        if let Some(players) = differing.filter(|_| comparison.real.game.amending.is_none()) {
            self.refuse(format!(
                "players: no events can give {players} their results"
            ));
        }
    }

    /// Corrects the players, and changes the definition.
    fn correct(&mut self) {
        let Comparison {
            real,
            survey,
            redefinition,
            differences,
            unreported_wins,
            unassessed,
            ..
        } = self.comparison;
        self.is_redefined = self.needs_whole_definition();

        // An earlier entry may still owe effects.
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
                .filter(|id| !unassessed.contains(*id) && !survey.owed.reassessed.contains(&***id));
            self.reassess(redefinition, skipped);
        }
        self.postpone_solves();
        self.each(differences.with_other_claims(), Self::take_treasures);
        if self.is_redefined && !self.redefine() {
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
        self.correct_settings();
    }

    fn is_beyond_entry(&self) -> bool {
        self.amendment.event_count > self.amendment.events.len() as u64
    }

    fn is_full(&self) -> bool {
        !self.counts_all && self.is_beyond_entry()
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

    fn has_definition(&self) -> bool {
        let reached = self.folded.hunt().definition();
        reached
            .differences(&self.comparison.question.definition)
            .is_empty()
    }

    /// Returns whether changes of single settings do not suffice. A new end alone can pass before it
    /// is appended, and the other changes would then apply without it.
    fn needs_whole_definition(&self) -> bool {
        let mut trial = Trial::new(self.comparison, 0, true);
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
        for (index, winners) in target.game.winners.iter().enumerate() {
            let claimants = claimants.remove(&index).unwrap_or_default();
            if claimants.is_empty() && self.folded.hunt().game.winners[index] == *winners {
                continue;
            }
            let placed: Vec<(u32, &Player)> = (0..)
                .zip(winners)
                .filter(|(_, id)| comparison.real.game.players.contains_key(*id))
                .map(|(place, id)| (place, &*target.game.players[id]))
                .collect();
            // Filling the places from the front always gives the right order. But a winner who goes
            // back would be passed by one rival at a time, so such winners move first.
            let goes_back = |(_, wanted): &&(u32, &Player)| {
                let known = self.folded.hunt().game.players[&wanted.id].claim(index);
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
        let (player, claim) = (&hunt.game.players[&wanted.id], wanted.claim(index));
        let is_in_place = match wanted.holds_places() {
            true => hunt.game.winners[index].get(place as usize) == Some(&wanted.id),
            false => player.treasures.contains(&index),
        };
        let differences = &self.comparison.differences;
        let is_left = differences.unexplained.contains(&wanted.id)
            && !differences.pending.contains_key(&wanted.id);
        if is_in_place && player.claim(index) == claim || is_left {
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
            let (player, Some(index)) = (&hunt.game.players[&wanted.id], hunt.rules.clue(clue))
            else {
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
        let delta = wanted.points - self.folded.hunt().game.players[&wanted.id].points;
        if let Some(delta) = i64::try_from(delta).ok().filter(|it| *it != 0) {
            self.rule(&wanted.id, "", None, RulingKind::PointsAdjusted { delta });
        }
    }

    fn rule(&mut self, player: &str, clue: &str, occurred_at: Option<Timestamp>, kind: RulingKind) {
        let ruling = Ruling {
            of_amendment: true,
            ..Ruling::new(clue, kind)
        };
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
        self.bytes +=
            EVENT_FRAMING_BYTES + player.len() + ruling.clue.len() + ruling.content().len();
        let has_room = self.amendment.events.len() < self.events_max;
        self.amendment.event_count += 1;
        if has_room && (self.bytes <= AMENDMENT_ENTRY_BYTES_MAX || self.amendment.event_count == 1)
        {
            let kind = EventKind::Ruling(Box::new(ruling));
            self.amendment.events.push(Event {
                hunt: self.target.id().to_owned(),
                player: player.to_owned(),
                occurred_at,
                kind,
                metadata: Default::default(),
            });
        }
    }
}
