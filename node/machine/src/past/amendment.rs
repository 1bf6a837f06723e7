//! The rulings that turn a hunt into its what-if.
//!
//! The rulings lead from the real state to a target, so computing them again after a part of them
//! was applied gives the rest. Those that change the definition come last: until they are applied,
//! the same what-if still finds its players.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::fold::Folded;
use super::what_if::Parts;
use crate::hunt::{CluePart, Player, Position, Solve};
use crate::limits::AMENDMENT_EVENTS_MAX;
use crate::{Clue, Event, EventKind, Hunt, HuntDefinition, Limits, Ruling, RulingKind, Timestamp};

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
}

/// A part of a what-if that no event brings about.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Caveat {
    /// The definition differs in more than rulings can change.
    #[error(
        "events change only the answers, points and attempts of a clue: the rest of the hunt's definition stays as it is, and later play follows that"
    )]
    DefinitionStays,
    /// Treasures would have other winners.
    #[error(
        "{0} players get the points of other treasures, but the lists of winners stay as they are, so a claim that succeeds later is paid again"
    )]
    WinnersStay(u64),
    /// Some players have points that an amendment with one of these caveats gave them.
    #[error(
        "{0} players have points from an earlier amendment of treasures or times; these are computed anew, so repeat that change here if it is to stay"
    )]
    PointsComputedAnew(u64),
    /// Some rows cannot be reached, such as those of players who were never admitted.
    #[error("no event gives {0} players the row that is shown for them")]
    RowsDiffer(u64),
}

/// Returns the events that give the `affected` players of `real` their results in `target`, and
/// the `changed` parts their form in `definition`. `own` is the hunt by its own definition.
pub(super) fn bring_about(
    [real, own, target]: [&Hunt; 3],
    affected: &BTreeSet<Arc<str>>,
    definition: &HuntDefinition,
    changed: &Parts<'_>,
    at: Position,
    limits: &Limits,
) -> Amendment {
    let amendment = Amendment {
        state_revision: real.state_revision,
        ..Amendment::default()
    };
    let mut trial = Trial {
        real,
        folded: Folded::of(real.clone()),
        at,
        limits,
        amendment,
    };
    let (mut other_treasures, mut other_rows, mut other_points) = (0, 0, 0);
    for id in affected {
        let (Some(player), Some(wanted)) = (real.players.get(id), target.players.get(id)) else {
            other_rows += 1;
            continue;
        };
        trial.correct_player(player, wanted, target);
        let is_explained = |it: &Arc<Player>| it.points == player.points;
        other_points +=
            u64::from(!is_explained(wanted) && !own.players.get(id).is_none_or(is_explained));

        let treasures = |hunt: &Hunt| {
            hunt.player(id)
                .map(|it| it.treasures().map(str::to_owned).collect::<BTreeSet<_>>())
        };
        let row = |it: &Player| (it.is_ranked(), it.points, it.solved.len(), it.last_solve());
        other_treasures += u64::from(treasures(real) != treasures(target));
        other_rows += u64::from(row(&trial.folded.hunt().players[id]) != row(wanted));
    }
    for clue in &definition.clues {
        trial.correct_clue(clue, changed);
    }

    let caveats = [
        (comparable(trial.folded.hunt().definition()) != comparable(definition.clone()))
            .then_some(Caveat::DefinitionStays),
        (other_treasures > 0).then_some(Caveat::WinnersStay(other_treasures)),
        (other_points > 0).then_some(Caveat::PointsComputedAnew(other_points)),
        (other_rows > 0).then_some(Caveat::RowsDiffer(other_rows)),
    ];
    Amendment {
        caveats: caveats.into_iter().flatten().collect(),
        ..trial.amendment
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

/// Returns the definition with its answers in one order.
fn comparable(mut definition: HuntDefinition) -> HuntDefinition {
    for clue in &mut definition.clues {
        clue.answer_hashes.sort_unstable();
        clue.answer_hashes.dedup();
    }
    definition
}

/// A copy of the hunt on which each ruling is tried, so that only those that hold are listed.
struct Trial<'a> {
    real: &'a Hunt,
    folded: Folded,
    at: Position,
    limits: &'a Limits,
    amendment: Amendment,
}

impl Trial<'_> {
    fn correct_player(&mut self, player: &Player, wanted: &Player, target: &Hunt) {
        let real = self.real;
        for (clue, _) in player.solves(&real.rules) {
            if !target
                .rules
                .clue(clue)
                .is_some_and(|clue| wanted.has_solved(clue))
            {
                self.rule(&player.id, clue, None, RulingKind::ClueRevoked);
            }
        }
        for (clue, solve) in wanted.solves(&target.rules) {
            let (Some(index), Some(solve)) = (real.rules.clue(clue), solve) else {
                continue;
            };
            // A solve from before feature level 6 may have no position. It needs one only if it
            // breaks the tie, or if a revocation has lent it another's.
            let player = Arc::clone(&self.folded.hunt().players[&player.id]);
            let is_last = Some(solve.at) == wanted.last_solve();
            let is_in_place = match player.position(index) {
                Some(known) => known.order() == solve.order(),
                None => player.has_solved(index) && !is_last,
            };
            if !is_in_place {
                self.rule(&player.id, clue, solve.at.occurred_at, credit(solve));
            }
        }

        // Hints cost at most what a player has, so points do not follow from the solves alone.
        let delta = wanted
            .points
            .wrapping_sub(self.folded.hunt().players[&player.id].points)
            .cast_signed();
        if delta != 0 {
            self.rule(&player.id, "", None, RulingKind::PointsAdjusted { delta });
        }
    }

    fn correct_clue(&mut self, wanted: &Clue, changed: &Parts<'_>) {
        let real = self.real;
        let rules = &real.rules;
        let Some(index) = rules.clue(&wanted.id) else {
            return;
        };
        let clue = &rules.definition.clues[index];
        let missing = |from: &Clue, of: &Clue| {
            let (from, of): (BTreeSet<_>, BTreeSet<_>) = (
                from.answer_hashes.iter().collect(),
                of.answer_hashes.iter().collect(),
            );
            of.difference(&from).map(|hash| **hash).collect::<Vec<_>>()
        };
        // A part that was changed by hand has its value already, but still has to be marked.
        let has_events = self.amendment.event_count > 0;
        let is_due = |part, differs: bool| {
            changed.contains(&(&wanted.id, part))
                && (differs || (has_events && !real.is_amended(index, part)))
        };
        let (mut add, remove) = (missing(clue, wanted), missing(wanted, clue));
        let differs = add.len() + remove.len() > 0;
        // Under another salt, the hashes would match no attempt.
        if is_due(CluePart::Answers, differs) && wanted.answer_salt == clue.answer_salt {
            add.extend(wanted.answer_hashes.first().filter(|_| !differs));
            self.rule(
                "",
                &wanted.id,
                None,
                RulingKind::AnswersChanged { add, remove },
            );
        }
        let points = Some(wanted.points).filter(|it| is_due(CluePart::Points, *it != clue.points));
        let max_attempts = Some(wanted.max_attempts)
            .filter(|it| is_due(CluePart::Attempts, *it != clue.max_attempts));
        if points.or(max_attempts).is_some() {
            self.rule(
                "",
                &wanted.id,
                None,
                RulingKind::ClueChanged {
                    points,
                    max_attempts,
                },
            );
        }
    }

    fn rule(&mut self, player: &str, clue: &str, occurred_at: Option<Timestamp>, kind: RulingKind) {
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
                hunt: self.real.id().to_owned(),
                player: player.to_owned(),
                occurred_at,
                kind,
            });
        }
    }
}
