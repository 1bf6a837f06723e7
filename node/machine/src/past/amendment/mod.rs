//! The rulings that turn a hunt into its what-if.
//!
//! The rulings lead from the real state to a target, so computing them again after a part of them
//! was applied gives the rest. Those that change single settings come last: until they are applied,
//! the same what-if still finds its players. A change of the whole definition comes between the
//! rulings that take and those that give, since each needs the clue or treasure that it names.
//!
//! From feature level 8 on they correct the facts behind the points: attempts, hints, treasures and
//! the worth of each solve. So later play goes on as in the target, and nothing is paid twice.

mod solves;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Question;
use super::fold::Folded;
use super::redefinition::Redefinition;
use super::refusal::refusals;
use super::settings::Settings;
use crate::hunt::{LogOrder, Player, Position, Solve};
use crate::limits::AMENDMENT_EVENTS_MAX;
use crate::{
    Claim, Event, EventKind, Hunt, HuntDefinition, HuntState, Limits, Progress, Ruling, RulingKind,
    Timestamp,
};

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

/// A part of a what-if that no event brings about, or a side effect of the events.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Caveat {
    /// The definition differs in more than the rulings below feature level 11 can change.
    #[error(
        "below feature level 11, or with a client before 0.11.0, events can change only a clue's answers, points and attempts, and an end time that is still in the future: the rest of the hunt's definition is unchanged, and applies to later play"
    )]
    DefinitionStays,
    #[error(
        "{0} players get the points of other treasures, but the lists of winners stay as they are, so ties follow the recorded claims, and a claim that succeeds later is paid again"
    )]
    WinnersStay(u64),
    /// Some players have points that an amendment with one of these caveats gave them, or lack the
    /// corrections of an interrupted one.
    #[error(
        "{0} players have points from an unfinished amendment, or from one of treasures or times below feature level 11; these are recomputed, so include such a change here to keep it"
    )]
    PointsComputedAnew(u64),
    /// Some rows cannot be reached, such as those of players who were never admitted.
    #[error("no event can give {0} players the scoreboard row that is shown for them")]
    RowsDiffer(u64),
    /// The events that would correct attempts and hints are not available.
    #[error(
        "{0} players keep their attempts and hints as recorded, so later play may differ; correcting those needs feature level 8, in the cluster and in the request"
    )]
    ProgressStays(u64),
    /// Solves stay although the changed definition rejects their attempts.
    #[error(
        "{0} solves are kept, although attempts that count only now would have used up the clue's limit or caused a lockout"
    )]
    SolvesKept(u64),
    /// The new `starts_at` has passed.
    #[error(
        "this starts the hunt, since its new start has passed; a hunt can be paused, but a start cannot be undone"
    )]
    StartsHunt,
    /// The new `ends_at` has passed.
    #[error("this finishes the hunt, since its new end has passed; `hunt reopen` undoes that")]
    FinishesHunt,
}

/// The effects that an interrupted amendment, or its earlier batches, may still owe.
pub(super) struct Unreported {
    pub(super) redefinition: Option<Redefinition>,
    pub(super) wins: BTreeSet<Arc<str>>,
}

/// Returns the events that give the `affected` players of `real` their results in `target`, and
/// the `changed` settings their values. `own` is the hunt by its own definition.
pub(super) fn bring_about(
    [real, own, target]: [&Hunt; 3],
    affected: &BTreeSet<Arc<str>>,
    unreported: Unreported,
    question: &Question,
    changed: &Settings,
    at: Position,
    limits: &Limits,
) -> Amendment {
    let changed_keys = real.definition().differences(&question.definition);
    let mut trial = Trial {
        target,
        folded: Folded::of(real.clone()),
        at,
        level: question.level,
        limits,
        wins: solves::Wins::new(real, unreported.wins),
        amendment: Amendment {
            state_revision: real.state_revision,
            refusals: refusals(real, target, &changed_keys, at),
            changed_keys,
            ..Amendment::default()
        },
    };
    if !trial.amendment.refusals.is_empty() && !planted!(AmendmentInPart) {
        return trial.amendment;
    }
    let is_redefined = at.is_level_11 && trial.needs_whole_definition(real, question, changed);

    if let Some(redefinition) = &unreported.redefinition {
        trial.reassess(redefinition);
    }
    let both = |id| Some((&**real.players.get(id)?, &**target.players.get(id)?));
    let players = Vec::from_iter(affected.iter().filter_map(both));
    // Later claims follow the real limits, so the winners of other treasures cannot be brought about.
    let has_treasures =
        is_redefined || real.definition().treasures == question.definition.treasures;
    for (player, wanted) in &players {
        trial.take_away(real, player, wanted, has_treasures);
    }
    trial.postpone_solves(&players);
    if is_redefined && !trial.redefine(question) {
        let refusal = "clues, treasures: an earlier amendment has given solves or treasures that this definition lacks; take them back first";
        let mut refused = trial.amendment;
        (refused.events, refused.event_count) = (Vec::new(), 0);
        refused.refusals.push(refusal.to_owned());
        return refused;
    }
    if has_treasures {
        trial.give_treasures(&players);
    }
    trial.give_solves(&players);
    for (_, wanted) in &players {
        trial.correct_progress(wanted);
        trial.correct_points(wanted);
    }
    trial.correct_settings(real, &question.definition, changed);

    let reached = trial.folded.hunt();
    let count = |differs: &dyn Fn(&Player, &Player) -> bool| {
        let wanted = players.iter().map(|(_, wanted)| wanted);
        (wanted.filter(|it| differs(&reached.players[&it.id], it))).count() as u64
    };
    let row = |it: &Player| (it.is_ranked(), it.points, it.solved.len(), it.last_solve());
    let other_rows = count(&|a, b| row(a) != row(b)) + (affected.len() - players.len()) as u64;
    let other_treasures =
        count(&|a, b| claims_of(reached, a).keys().ne(claims_of(target, b).keys()));
    let record = |hunt, player: &Player| {
        let progress = progress_of(hunt, player, at.time_ms).into_iter();
        let record = progress.map(|(clue, it)| (clue, it.attempts, it.hints));
        Vec::from_iter(record.filter(|it| it.1 > 0 || !it.2.is_empty()))
    };
    let other_progress = count(&|a, b| !at.is_level_8 && record(reached, a) != record(target, b));
    let other_points = count(&|_, wanted| {
        let is_explained = |it: &Player| it.points == real.players[&wanted.id].points;
        !is_explained(wanted)
            && !own
                .players
                .get(&wanted.id)
                .is_none_or(|it| is_explained(it))
    });
    let reaches =
        |state| is_redefined && real.state < state && own.state < state && target.state >= state;
    let caveats = [
        reaches(HuntState::Running).then_some(Caveat::StartsHunt),
        reaches(HuntState::Finished).then_some(Caveat::FinishesHunt),
        (!trial.has_definition(question)).then_some(Caveat::DefinitionStays),
        (other_treasures > 0).then_some(Caveat::WinnersStay(other_treasures)),
        (other_points > 0).then_some(Caveat::PointsComputedAnew(other_points)),
        (other_rows > 0).then_some(Caveat::RowsDiffer(other_rows)),
        (other_progress > 0).then_some(Caveat::ProgressStays(other_progress)),
    ];
    Amendment {
        caveats: caveats.into_iter().flatten().collect(),
        ..trial.amendment
    }
}

/// Returns a player's progress at log time `time_ms`, by the id of each clue that has any.
pub(super) fn progress_of(
    hunt: &Hunt,
    player: &Player,
    time_ms: u64,
) -> BTreeMap<String, Progress> {
    let clues = BTreeSet::from_iter(player.touched_clues()).into_iter();
    let progress = clues.map(|clue| {
        let id = hunt.rules.definition.clues[clue].id.clone();
        (id, player.progress(clue, &hunt.rules, time_ms))
    });
    progress.filter(|it| it.1 != Progress::default()).collect()
}

/// Returns the ids of a player's treasures, each with its claim if that matters for ties.
pub(super) fn claims_of(hunt: &Hunt, player: &Player) -> BTreeMap<String, Option<LogOrder>> {
    let treasures = &hunt.rules.definition.treasures;
    let claim = |&index: &usize| (treasures[index].id.clone(), player.claim(index));
    player.treasures.iter().map(claim).collect()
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

/// A copy of the hunt on which each ruling is tried, so that only those that hold are listed.
struct Trial<'a> {
    target: &'a Hunt,
    folded: Folded,
    at: Position,
    /// The highest feature level of the rulings that may be listed.
    level: u32,
    limits: &'a Limits,
    wins: solves::Wins,
    amendment: Amendment,
}

impl Trial<'_> {
    fn has_definition(&self, question: &Question) -> bool {
        let reached = self.folded.hunt().definition();
        reached.differences(&question.definition).is_empty()
    }

    /// Returns whether changes of single settings do not suffice. A new end alone can pass before it
    /// is appended, and the other changes would then apply without it.
    fn needs_whole_definition(&self, real: &Hunt, question: &Question, changed: &Settings) -> bool {
        let mut trial = Trial {
            folded: Folded::of(real.clone()),
            amendment: Amendment::default(),
            wins: solves::Wins::default(),
            ..*self
        };
        trial.correct_settings(real, &question.definition, changed);
        let keys = &self.amendment.changed_keys;
        !trial.has_definition(question) || keys.len() > 1 && keys.iter().any(|it| it == "ends_at")
    }

    fn redefine(&mut self, question: &Question) -> bool {
        self.announce_all_wins();
        let started_ms = self.target.started_ms();
        let amended = RulingKind::DefinitionAmended {
            definition: Box::new(question.definition.clone()),
            started_ms: started_ms.filter(|_| started_ms != self.folded.hunt().started_ms()),
        };
        let before = self.folded.hunt().clone();
        self.rule("", "", None, amended);
        self.reassess(&Redefinition {
            before,
            after: self.folded.hunt().clone(),
            time_ms: self.at.time_ms,
            reassessed: BTreeSet::new(),
        });
        self.has_definition(question)
    }

    /// Takes the solves and treasures that `wanted` lacks from a `player` of `real`.
    fn take_away(&mut self, real: &Hunt, player: &Player, wanted: &Player, has_treasures: bool) {
        let target = self.target;
        let kept = claims_of(target, wanted);
        for treasure in claims_of(real, player).keys() {
            if has_treasures && !kept.contains_key(treasure) {
                let taken = RulingKind::TreasureCorrected(None);
                self.rule(&player.id, treasure, None, taken);
            }
        }
        for (clue, _) in player.solves(&real.rules) {
            if !(target.rules.clue(clue)).is_some_and(|clue| wanted.has_solved(clue)) {
                self.rule(&player.id, clue, None, RulingKind::ClueRevoked);
            }
        }
    }

    /// Gives the `players`, each as it is and as it should be, their treasures. Both hunts have the
    /// same ones. The places are filled from the front.
    fn give_treasures(&mut self, players: &[(&Player, &Player)]) {
        let target = self.target;
        let treasures = &target.rules.definition.treasures;
        let mut wins = BTreeMap::<usize, BTreeMap<_, _>>::new();
        for (_, wanted) in players {
            for &index in &wanted.treasures {
                wins.entry(index).or_default().insert(&wanted.id, wanted);
            }
        }
        for (index, mut winners) in wins {
            let placed = (0..).zip(&target.winners[index]);
            let placed =
                Vec::from_iter(placed.filter_map(|it| Some((it.0, winners.remove(it.1)?))));
            let placeless = winners.into_values().map(|wanted| (0, wanted));
            for (place, wanted) in placed.into_iter().chain(placeless) {
                let hunt = self.folded.hunt();
                let (player, claim) = (&hunt.players[&wanted.id], wanted.claim(index));
                let is_in_place = match wanted.holds_places() {
                    true => hunt.winners[index].get(place as usize) == Some(&wanted.id),
                    false => player.treasures.contains(&index),
                };
                if !is_in_place || player.claim(index) != claim {
                    let claim = claim.unwrap_or(self.at.order());
                    let given = RulingKind::TreasureCorrected(Some(Claim {
                        place,
                        offset: claim.offset,
                        rejected_position: claim.rejected_position(),
                    }));
                    self.rule(&wanted.id, &treasures[index].id, None, given);
                }
            }
        }
    }

    fn correct_progress(&mut self, wanted: &Player) {
        let (hunt, time_ms) = (self.folded.hunt(), self.at.time_ms);
        let player = Arc::clone(&hunt.players[&wanted.id]);
        let present = progress_of(hunt, &player, time_ms);
        let mut wanted = progress_of(self.target, wanted, time_ms);
        for clue in present.keys() {
            wanted.entry(clue.clone()).or_default();
        }
        for (clue, mut progress) in wanted {
            let index = self.folded.hunt().rules.clue(&clue);
            // A solve without a position is always worth its clue's points.
            if index.is_none_or(|it| player.position(it).is_none()) {
                progress.solve_points = 0;
            }
            if present.get(&clue).unwrap_or(&Progress::default()) != &progress {
                let corrected = RulingKind::ProgressCorrected(progress);
                self.rule(&player.id, &clue, None, corrected);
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

    fn correct_settings(&mut self, real: &Hunt, wanted: &HuntDefinition, changed: &Settings) {
        let rules = &real.rules;
        // A setting that was changed by hand has its value already, but still has to be fixed.
        let has_events = self.amendment.event_count > 0;
        for wanted in &wanted.clues {
            let Some(clue) = rules.clue(&wanted.id).map(|it| &rules.definition.clues[it]) else {
                continue;
            };
            let [answers, numbers] = changed.rulings(clue, has_events);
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
        }
        if let Some(ends_at) = wanted
            .ends_at
            .filter(|it| Some(*it) != rules.definition.ends_at)
        {
            self.rule("", "", None, RulingKind::HuntRescheduled { ends_at });
        }
    }

    fn rule(&mut self, player: &str, clue: &str, occurred_at: Option<Timestamp>, kind: RulingKind) {
        if kind.event_type().level() > self.level {
            return;
        }
        let ruling = Ruling {
            of_amendment: true,
            ..Ruling::new(clue, kind)
        };
        if self
            .folded
            .rule(player, &ruling, occurred_at, self.at, self.limits)
            .is_err()
        {
            return;
        }
        self.amendment.event_count += 1;
        if self.amendment.events.len() < AMENDMENT_EVENTS_MAX {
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
