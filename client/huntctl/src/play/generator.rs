//! A hunt generated from a seed: its clues, treasures and teams, and the teams' events
//! with their expected outcomes.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use huntlog_client::proto::RejectReason;
use huntlog_client::proto::effect::Effect;
use huntlog_client::proto::event_outcome::Outcome;
use huntlog_client::{event, proto};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use crate::play::args::PlayArguments;

/// The start of the generated hunt, in seconds since 1970: a Saturday morning in May.
const BEGINS_AT: u64 = 1_778_918_400;

const WINNERS_MAX: u32 = 3;

const SYLLABLES: [&str; 16] = [
    "an", "bor", "cal", "dun", "el", "fir", "gol", "hai", "ist", "jor", "kel", "lum", "mar", "nos",
    "oth", "per",
];

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Expected {
    Accepted,
    Wrong,
    Solved,
    Hint,
    Rejected(RejectReason),
    /// A claim of this treasure, which only some of its claimants win.
    Contest(usize),
}

impl Expected {
    pub(super) fn is_met_by(self, outcome: &proto::EventOutcome) -> bool {
        let has = |wanted: fn(&Effect) -> bool| match &outcome.outcome {
            Some(Outcome::Accepted(accepted)) => accepted
                .effects
                .iter()
                .any(|effect| effect.effect.as_ref().is_some_and(wanted)),
            _ => false,
        };
        let rejected_for = |reason| match &outcome.outcome {
            Some(Outcome::Rejected(rejected)) => rejected.reason() == reason,
            _ => false,
        };
        match self {
            Self::Accepted => matches!(outcome.outcome, Some(Outcome::Accepted(_))),
            Self::Wrong => has(|effect| matches!(effect, Effect::AnswerWrong(_))),
            Self::Solved => has(|effect| matches!(effect, Effect::ClueSolved(_))),
            Self::Hint => has(|effect| matches!(effect, Effect::HintRevealed(_))),
            Self::Rejected(reason) => rejected_for(reason),
            Self::Contest(_) => {
                has(|effect| matches!(effect, Effect::TreasureWon(_)))
                    || rejected_for(RejectReason::TreasureExhausted)
            }
        }
    }
}

#[derive(Debug)]
struct Treasure {
    limit: u32,
    requires: usize,
    claimants: u32,
}

#[derive(Debug, Default, Clone)]
struct Team {
    solved: BTreeSet<usize>,
    hinted: BTreeSet<usize>,
    claimed: BTreeSet<usize>,
}

/// The hunt and its teams.
#[derive(Debug)]
pub(super) struct World {
    pub hunt: String,
    rng: StdRng,
    clues: Vec<proto::Clue>,
    /// For each clue, the clues to be solved before it.
    requires: Vec<Vec<usize>>,
    treasures: Vec<Treasure>,
    teams: Vec<Team>,
    clock: SystemTime,
}

impl World {
    pub(super) fn new(arguments: &PlayArguments) -> Self {
        let mut rng = StdRng::seed_from_u64(arguments.seed);
        let count = arguments.clues as usize;
        let requires: Vec<Vec<usize>> = (0..count)
            .map(|clue| {
                // Clues require earlier clues only, so that there is no cycle; the first
                // few require none.
                let wanted = if clue < 3 { 0 } else { rng.random_range(0..=2) };
                let chosen: BTreeSet<usize> =
                    (0..wanted).map(|_| rng.random_range(0..clue)).collect();
                chosen.into_iter().collect()
            })
            .collect();
        let clues = requires
            .iter()
            .enumerate()
            .map(|(index, requires)| generate_clue(&mut rng, index, requires))
            .collect();
        let treasures = (0..arguments.treasures)
            .map(|_| Treasure {
                limit: rng.random_range(1..=WINNERS_MAX),
                requires: rng.random_range(0..count),
                claimants: 0,
            })
            .collect();
        Self {
            hunt: arguments.hunt.clone(),
            rng,
            clues,
            requires,
            treasures,
            teams: vec![Team::default(); arguments.teams as usize],
            clock: SystemTime::UNIX_EPOCH + Duration::from_secs(BEGINS_AT),
        }
    }

    pub(super) fn definition(&self) -> proto::HuntDefinition {
        let treasures = self.treasures.iter().enumerate();
        let treasures = treasures.map(|(index, treasure)| proto::Treasure {
            id: treasure_id(index),
            title: format!("Chest {}", index + 1),
            limit: treasure.limit,
            points: 25,
            requires: vec![clue_id(treasure.requires)],
        });
        proto::HuntDefinition {
            title: "A hunt through the old town".to_owned(),
            clues: self.clues.clone(),
            treasures: treasures.collect(),
            ..Default::default()
        }
    }

    pub(super) fn registrations(&self) -> Vec<proto::Event> {
        Vec::from_iter((0..self.teams.len()).map(|team| {
            event::player_registered(&self.hunt, &team_id(team), &format!("Team {}", team + 1))
        }))
    }

    /// Generates the next event, of a random team.
    pub(super) fn next_move(&mut self) -> (usize, proto::Event, Expected) {
        let team = self.rng.random_range(0..self.teams.len());
        self.clock += Duration::from_millis(self.rng.random_range(1..500));
        let (mut event, expected) = match self.rng.random_range(0..100) {
            0..8 => self.right_guess(team),
            8..30 => self.wrong_guess(team),
            30..34 => self.early_guess(team),
            34..38 => self.hint(team),
            38..46 => self.claim(team),
            _ => None,
        }
        .unwrap_or_else(|| self.position(team));
        event.occurred_at = Some(self.clock.into());
        (team, event, expected)
    }

    fn choose_clue(&mut self, team: usize, open: bool) -> Option<usize> {
        let solved = &self.teams[team].solved;
        let clues: Vec<usize> = (0..self.clues.len())
            .filter(|clue| !solved.contains(clue))
            .filter(|clue| self.requires[*clue].iter().all(|r| solved.contains(r)) == open)
            .collect();
        clues.choose(&mut self.rng).copied()
    }

    fn guess(&self, team: usize, clue: usize, answer: &str) -> proto::Event {
        event::clue_attempted(&self.hunt, &team_id(team), &clue_id(clue), answer)
    }

    fn right_guess(&mut self, team: usize) -> Option<(proto::Event, Expected)> {
        let clue = self.choose_clue(team, true)?;
        self.teams[team].solved.insert(clue);
        // Vary the answer as people would: case, spaces and punctuation do not matter.
        let answer = match self.rng.random_range(0..3) {
            0 => answer_of(&self.clues[clue]).to_owned(),
            1 => answer_of(&self.clues[clue]).to_lowercase(),
            _ => format!(" {}! ", answer_of(&self.clues[clue]).replace('R', "R ")),
        };
        Some((self.guess(team, clue, &answer), Expected::Solved))
    }

    fn wrong_guess(&mut self, team: usize) -> Option<(proto::Event, Expected)> {
        let clue = self.choose_clue(team, true)?;
        let answer = format!("{}X", word(&mut self.rng));
        Some((self.guess(team, clue, &answer), Expected::Wrong))
    }

    fn early_guess(&mut self, team: usize) -> Option<(proto::Event, Expected)> {
        let clue = self.choose_clue(team, false)?;
        let answer = answer_of(&self.clues[clue]).to_owned();
        let expected = Expected::Rejected(RejectReason::ClueLocked);
        Some((self.guess(team, clue, &answer), expected))
    }

    fn hint(&mut self, team: usize) -> Option<(proto::Event, Expected)> {
        let clue = self.choose_clue(team, true)?;
        let hint = &self.clues[clue].hints.first()?.id;
        let event = event::hint_taken(&self.hunt, &team_id(team), &clue_id(clue), hint);
        let expected = if self.teams[team].hinted.insert(clue) {
            Expected::Hint
        } else {
            Expected::Rejected(RejectReason::HintAlreadyTaken)
        };
        Some((event, expected))
    }

    fn claim(&mut self, team: usize) -> Option<(proto::Event, Expected)> {
        let may_claim = |index: &usize| {
            let team = &self.teams[team];
            team.solved.contains(&self.treasures[*index].requires) && !team.claimed.contains(index)
        };
        let claimable: Vec<usize> = (0..self.treasures.len()).filter(may_claim).collect();
        let index = *claimable.choose(&mut self.rng)?;
        self.teams[team].claimed.insert(index);
        self.treasures[index].claimants += 1;
        let event = event::treasure_claimed(&self.hunt, &team_id(team), &treasure_id(index));
        Some((event, Expected::Contest(index)))
    }

    fn position(&mut self, team: usize) -> (proto::Event, Expected) {
        // Millionths of a degree, around a harbour.
        let (lat, lon) = (
            self.rng.random_range(53_540_000..53_560_000),
            self.rng.random_range(9_960_000..10_010_000),
        );
        let payload = format!(
            r#"{{"lat_e6":{lat},"lon_e6":{lon},"accuracy_m":{}}}"#,
            lat % 40
        );
        let event = event::custom(&self.hunt, &team_id(team), "position", payload.into_bytes());
        (event, Expected::Accepted)
    }

    /// Returns the expected number of winners of each treasure.
    pub(super) fn foreseen_winners(&self) -> impl Iterator<Item = (usize, u32)> {
        (0..).zip(self.treasures.iter().map(|t| t.limit.min(t.claimants)))
    }

    /// Returns the expected number of clues that each team has solved.
    pub(super) fn foreseen_solves(&self) -> impl Iterator<Item = (String, u32)> {
        self.teams.iter().enumerate().map(|(index, team)| {
            let solves = u32::try_from(team.solved.len()).expect("at most 1,000 clues");
            (team_id(index), solves)
        })
    }
}

fn generate_clue(rng: &mut StdRng, index: usize, requires: &[usize]) -> proto::Clue {
    let hints = rng.random_range(0..=1);
    let hints = (0..hints).map(|hint| proto::Hint {
        id: format!("hint-{}", hint + 1),
        cost: rng.random_range(1..=3),
    });
    let hints = hints.collect();
    proto::Clue {
        id: clue_id(index),
        title: format!("Stop {}", index + 1),
        requires: requires.iter().copied().map(clue_id).collect(),
        points: 5 * rng.random_range(1..=4),
        answers: vec![word(rng)],
        hints,
        ..Default::default()
    }
}

/// Generates a word of four syllables. No wrong guess is such a word: wrong guesses end
/// in X.
fn word(rng: &mut StdRng) -> String {
    let syllables = (0..4).map(|_| SYLLABLES[rng.random_range(0..SYLLABLES.len())]);
    syllables.collect::<String>().to_uppercase()
}

fn answer_of(clue: &proto::Clue) -> &str {
    clue.answers.first().map_or("", String::as_str)
}

fn clue_id(index: usize) -> String {
    format!("clue-{:03}", index + 1)
}

fn treasure_id(index: usize) -> String {
    format!("treasure-{:02}", index + 1)
}

fn team_id(index: usize) -> String {
    format!("team-{:03}", index + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn world(seed: &str) -> World {
        World::new(&crate::play::args::play_arguments(&["--seed", seed]))
    }

    #[test]
    fn the_same_seed_generates_the_same_hunt() {
        let play = |seed| {
            let mut world = world(seed);
            let moves: Vec<_> = (0..2_000).map(|_| world.next_move().1).collect();
            (world.definition(), moves)
        };
        assert_eq!(play("7"), play("7"));
        assert_ne!(play("7"), play("8"));
    }

    #[test]
    fn a_generated_hunt_covers_every_kind_of_outcome() {
        let mut world = world("1");
        let mut seen = BTreeSet::new();
        for _ in 0..5_000 {
            let (_, _, expected) = world.next_move();
            seen.insert(match expected {
                Expected::Contest(_) => "contest".to_owned(),
                other => format!("{other:?}"),
            });
        }
        let all = [
            "Accepted",
            "Hint",
            "Rejected(ClueLocked)",
            "Rejected(HintAlreadyTaken)",
            "Solved",
            "Wrong",
            "contest",
        ];
        assert_eq!(seen, all.map(str::to_owned).into());
        assert!(world.foreseen_winners().any(|(_, winners)| winners > 0));
    }
}
