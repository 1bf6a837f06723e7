//! Play of a generated hunt, in many sessions at once, with a check of every outcome that
//! can be predicted.
//!
//! A team's events go through one session, in order, so that the outcome of each guess
//! follows from the team's own past, whatever the other sessions do. Only treasures are
//! contested across sessions: for them the number of winners is checked. The scoreboard's
//! solves are compared at the end.

pub(crate) mod args;
mod generator;

use std::cell::RefCell;
use std::collections::BTreeMap;

use futures::future::try_join_all;
use huntlog_client::proto::event_outcome::Outcome;
use huntlog_client::{Appended, Client, Producer, event, proto};
use serde_json::json;
use sha2::{Digest, Sha256};

use crate::failure::Failure;
use crate::output::Format;
use crate::play::args::PlayArguments;
use crate::progress;
use crate::run::{PlannedBatch, Run, session_names};
use crate::scoreboard;
use generator::{Expected, World};

const REGISTRATIONS: usize = 512;

/// The maximum number of unexpected outcomes to list individually.
const TOLD: usize = 20;

/// Generates a hunt and plays it.
pub(crate) async fn run(
    client: &Client,
    format: Format,
    arguments: PlayArguments,
) -> Result<(), Failure> {
    let mut world = World::new(&arguments);
    let setup = setup(&world);
    let setup_batches = setup.len() as u64;
    let client = &client.at(client.locate(&world.hunt).await?);
    let bar = progress::bar(arguments.events, "play");
    let run = Run::new(client, &world.hunt, arguments.events, &arguments.run, bar)?;
    let producers = open_sessions(client, &arguments).await?;
    let control = &producers[0];

    let surprises = RefCell::new(Surprises::default());
    let done = |moves: &Vec<Expected>, appended: &Appended| {
        surprises.borrow_mut().compare_outcomes(moves, appended)
    };
    for batch in setup {
        run.drive(control, [batch], done).await?;
        if let Some(first) = surprises.borrow().told.first() {
            return Err(Failure::Refused(format!(
                "the hunt could not be set up: {first}"
            )));
        }
    }
    let shares = split(&mut world, &arguments, setup_batches);
    let last_of_control = setup_batches + shares[0].len() as u64;
    let shares = producers.iter().zip(shares);
    try_join_all(shares.map(|(producer, share)| run.drive(producer, share, done))).await?;
    let finish = PlannedBatch {
        sequence: last_of_control + 1,
        events: vec![event::hunt_finished(&world.hunt)],
        expected: Vec::new(),
        tag: vec![Expected::Accepted],
    };
    run.drive(control, [finish], done).await?;
    for producer in producers {
        producer.close().await?;
    }
    let mut surprises = surprises.into_inner();
    check_treasures(&world, &mut surprises);
    check_scoreboard(client, &world, &mut surprises).await?;

    let (hunt, Surprises { count, told, .. }) = (&world.hunt, surprises);
    let PlayArguments { teams, clues, .. } = arguments;
    let mut lines = vec![format!(
        "hunt {hunt}: {teams} teams, {clues} clues; {count} unexpected outcomes"
    )];
    lines.extend(told.iter().map(|it| format!("  {it}")));
    let report = json!({"hunt": hunt, "surprises": count, "first_surprises": told});
    run.finish(format, report, &lines)?;
    match count {
        0 => Ok(()),
        _ => Err(Failure::Refused(format!(
            "{count} outcomes differ from the predicted ones"
        ))),
    }
}

/// Opens the sessions, which must be new: a generated hunt is played once.
async fn open_sessions(
    client: &Client,
    arguments: &PlayArguments,
) -> Result<Vec<Producer>, Failure> {
    let mut hash = Sha256::new();
    for number in [
        arguments.seed,
        arguments.events,
        arguments.teams.into(),
        arguments.clues.into(),
        arguments.treasures.into(),
        arguments.run.batch.into(),
        arguments.run.sessions.into(),
    ] {
        hash.update(number.to_le_bytes());
    }
    let mut producers = Vec::new();
    for name in session_names("play", &arguments.hunt, hash, arguments.run.sessions) {
        let producer = client.session(&name).await?;
        if producer.last_sequence() > 0 {
            return Err(Failure::Refused(format!(
                "hunt {} was played with these flags before; choose another --hunt",
                arguments.hunt
            )));
        }
        producers.push(producer);
    }
    Ok(producers)
}

/// Plans the batches that create the hunt and its teams. Each batch has to succeed before
/// the next is sent.
fn setup(world: &World) -> Vec<PlannedBatch<Vec<Expected>>> {
    let (hunt, registrations) = (&world.hunt, world.registrations());
    let created = event::hunt_created(hunt, world.definition());
    let mut batches = vec![vec![created, event::hunt_opened(hunt)]];
    batches.extend(registrations.chunks(REGISTRATIONS).map(<[_]>::to_vec));
    batches.push(vec![event::hunt_started(hunt)]);
    let numbered = (1..).zip(batches);
    numbered
        .map(|(sequence, events)| PlannedBatch {
            sequence,
            tag: vec![Expected::Accepted; events.len()],
            events,
            // Only the first batch, which creates the hunt, has a precondition.
            expected: Vec::from_iter((sequence == 1).then(|| event::expect_no_event(hunt))),
        })
        .collect()
}

/// Generates the moves of all teams and splits them into batches. All moves of one team go to
/// the same session.
fn split(
    world: &mut World,
    arguments: &PlayArguments,
    setup_batches: u64,
) -> Vec<Vec<PlannedBatch<Vec<Expected>>>> {
    let sessions = usize::from(arguments.run.sessions);
    let size = usize::from(arguments.run.batch);
    let mut moves: Vec<Vec<(proto::Event, Expected)>> = vec![Vec::new(); sessions];
    for _ in 0..arguments.events {
        let (team, event, expected) = world.next_move();
        moves[team % sessions].push((event, expected));
    }
    let shares = moves.into_iter().enumerate();
    shares
        .map(|(session, moves)| {
            let first = if session == 0 { setup_batches + 1 } else { 1 };
            let mut moves = moves.into_iter().peekable();
            let mut share = Vec::new();
            while moves.peek().is_some() {
                let (events, tag) = moves.by_ref().take(size).unzip();
                share.push(PlannedBatch {
                    sequence: first + share.len() as u64,
                    events,
                    expected: Vec::new(),
                    tag,
                });
            }
            share
        })
        .collect()
}

/// Outcomes that differ from the expected ones.
#[derive(Debug, Default)]
struct Surprises {
    count: u64,
    told: Vec<String>,
    /// The number of winners of each treasure.
    winners: BTreeMap<usize, u32>,
}

impl Surprises {
    fn compare_outcomes(&mut self, moves: &[Expected], appended: &Appended) -> Result<(), Failure> {
        let outcomes = appended.outcomes.as_deref().ok_or_else(|| {
            Failure::Refused("the cluster no longer keeps a batch's outcomes".to_owned())
        })?;
        for (expected, outcome) in moves.iter().zip(outcomes) {
            if !expected.is_met_by(outcome) {
                let got = huntlog_json::outcome(Some(outcome));
                let sequence = appended.sequence;
                self.add(format!("batch {sequence}: {expected:?} became {got}"));
            } else if let (Expected::Contest(treasure), Some(Outcome::Accepted(_))) =
                (expected, &outcome.outcome)
            {
                *self.winners.entry(*treasure).or_default() += 1;
            }
        }
        Ok(())
    }

    fn add(&mut self, words: String) {
        self.count += 1;
        if self.told.len() < TOLD {
            self.told.push(words);
        }
    }
}

/// Checks that a treasure limited to n has exactly min(n, claimants) winners.
fn check_treasures(world: &World, surprises: &mut Surprises) {
    for (treasure, winners) in world.foreseen_winners() {
        let got = surprises.winners.get(&treasure).copied().unwrap_or(0);
        if got != winners {
            surprises.add(format!(
                "treasure {treasure} has {got} winners instead of {winners}"
            ));
        }
    }
}

/// Checks that the scoreboard has the expected solves of each team.
async fn check_scoreboard(
    client: &Client,
    world: &World,
    surprises: &mut Surprises,
) -> Result<(), Failure> {
    let rows = scoreboard::fetch(client, &world.hunt, 0, None).await?.rows;
    let mut solved: BTreeMap<String, u32> = rows
        .into_iter()
        .map(|row| (row.player, row.solved))
        .collect();
    for (team, foreseen) in world.foreseen_solves() {
        let got = solved.remove(&team);
        if got != Some(foreseen) {
            surprises.add(format!(
                "the scoreboard has {got:?} solves of {team}, expected {foreseen}"
            ));
        }
    }
    Ok(())
}
