//! The cost of corrections in a hunt of 10,000 players who have each solved all its 100 clues.

use std::cell::{LazyCell, RefCell};
use std::time::{Duration, Instant};

use criterion::{Criterion, SamplingMode, Throughput};
use huntlog_machine::{
    Claim, Clue, Event, EventKind, HuntDefinition, LATEST_LEVEL, Progress, Ruling, RulingKind,
    Treasure, answer_hash, encode_batch, encode_raise_level,
};

use crate::fed::{Fed, batch, event};

const PLAYERS: u32 = 10_000;
const CLUES: u32 = 100;

fn definition(clues: impl Iterator<Item = u32>) -> Box<HuntDefinition> {
    let clue = |number| Clue {
        id: format!("c{number}"),
        points: 10,
        answer_hashes: vec![answer_hash(b"", "1")],
        ..Clue::default()
    };
    let treasure = Treasure {
        id: "t".into(),
        limit: PLAYERS,
        points: 5,
        ..Treasure::default()
    };
    Box::new(HuntDefinition {
        clues: clues.map(clue).collect(),
        treasures: vec![treasure],
        ..HuntDefinition::default()
    })
}

fn ruling(clue: &str, kind: RulingKind) -> EventKind {
    let ruling = Ruling {
        of_amendment: true,
        ..Ruling::new(clue, kind)
    };
    EventKind::Ruling(ruling.into())
}

fn solve(clue: u32) -> EventKind {
    EventKind::ClueAttempted {
        clue: format!("c{clue}"),
        answer: "1".into(),
    }
}

/// Returns an event for each of `count` players, spread over the hunt.
fn of_players(count: u32, kind: &EventKind) -> Vec<Event> {
    let players = (0..count).map(|number| format!("p{}", number * (PLAYERS / count)));
    players
        .map(|player| event(0, &player, kind.clone()))
        .collect()
}

struct Played {
    fed: Fed,
    epoch: u64,
    sequence: u64,
}

impl Played {
    fn new() -> Self {
        let mut fed = Fed::new();
        fed.apply(&fed.entry(&[encode_raise_level(LATEST_LEVEL)]));
        let epoch = fed.open(&["organiser".into()])[0];
        let mut played = Self {
            fed,
            epoch,
            sequence: 0,
        };
        let created = EventKind::HuntCreated(definition(0..CLUES));
        played.append(&[created, EventKind::HuntStarted].map(|kind| event(0, "", kind)));
        let registered = EventKind::PlayerRegistered {
            display_name: String::new(),
            hidden: false,
            early_by_ms: 0,
        };
        let claimed = EventKind::TreasureClaimed {
            treasure: "t".into(),
        };
        for kind in [registered, claimed]
            .into_iter()
            .chain((0..CLUES).map(solve))
        {
            played.append(&of_players(PLAYERS, &kind));
        }
        played.append(&[event(
            0,
            "p1",
            EventKind::PlayerDisqualified {
                reason: String::new(),
            },
        )]);
        played
    }

    /// Returns the time to apply `events` while a reader holds the previous state, as on a node.
    fn append(&mut self, events: &[Event]) -> Duration {
        let mut took = Duration::ZERO;
        for events in events.chunks(crate::EVENTS_PER_ENTRY) {
            self.sequence += 1;
            let batch = batch("organiser", self.epoch, self.sequence, events.to_vec());
            let entry = self.fed.entry(&[encode_batch(&batch)]);
            let published = self.fed.machine.view().clone();
            let end_offset = published.end_offset() + events.len() as u64;
            let start = Instant::now();
            self.fed.apply(&entry);
            drop(published);
            took += start.elapsed();
            assert_eq!(self.fed.machine.view().end_offset(), end_offset);
        }
        took
    }
}

pub(crate) fn corrections(criterion: &mut Criterion) {
    let many = |clue, kind| of_players(1_000, &ruling(clue, kind));
    let amend = |definition| {
        vec![event(
            0,
            "",
            ruling(
                "",
                RulingKind::DefinitionAmended {
                    definition,
                    started_ms: None,
                },
            ),
        )]
    };
    let credited = RulingKind::ClueCredited {
        attempt_offset: None,
        rejected_position: 0,
        solved_ms: None,
        without_points: false,
    };
    let (credit, revoke) = (many("c0", credited), many("c0", RulingKind::ClueRevoked));
    let reassessed = RulingKind::PlayerReassessed {
        clues: Vec::new(),
        win: true,
    };
    let claim = Claim {
        place: PLAYERS / 2,
        ..Claim::default()
    };
    let original = amend(definition(0..CLUES));
    let longer = amend(definition(0..=CLUES));

    let played = LazyCell::new(|| RefCell::new(Played::new()));
    let mut group = criterion.benchmark_group("corrections");
    group.sample_size(10).sampling_mode(SamplingMode::Flat);
    group
        .warm_up_time(Duration::from_millis(100))
        .measurement_time(Duration::from_secs(1));
    // Only `events` are timed. The others prepare the hunt and bring it back.
    let mut measure = |name: &str, before: &[Event], events: &[Event], after: &[Event]| {
        group.throughput(Throughput::Elements(events.len() as u64));
        group.bench_function(name, |bencher| {
            let mut played = played.borrow_mut();
            let mut round = || [before, events, after].map(|events| played.append(events))[1];
            bencher.iter_custom(|rounds| (0..rounds).map(|_| round()).sum());
        });
    };
    measure(
        "1,000 winning solves",
        &revoke,
        &of_players(1_000, &solve(0)),
        &[],
    );
    measure("1,000 winning credits", &revoke, &credit, &[]);
    measure("1,000 revoked wins", &[], &revoke, &credit);
    for (name, clue, kind) in [
        ("1,000 reassessed wins", "", reassessed),
        (
            "1,000 adjustments",
            "",
            RulingKind::PointsAdjusted { delta: 1 },
        ),
        (
            "1,000 progress records",
            "c1",
            RulingKind::ProgressCorrected(Progress::default()),
        ),
        (
            "1,000 moved claims",
            "t",
            RulingKind::TreasureCorrected(Some(claim)),
        ),
    ] {
        measure(name, &[], &many(clue, kind), &[]);
    }
    measure("definition with the same clues", &[], &original, &[]);
    measure("definition with a new last clue", &[], &longer, &original);
    measure("definition without its last clue", &longer, &original, &[]);
    let shifted = amend(definition(std::iter::once(CLUES).chain(0..CLUES)));
    measure("definition with a new first clue", &[], &shifted, &original);
    group.finish();
}
