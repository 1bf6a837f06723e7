//! Random crashes at every point of writing and opening, on a disk that loses, tears and
//! reorders unsynced writes.
//!
//! After each crash, the log must match a plain model after some prefix of the operations,
//! and that prefix contains every acknowledged operation. A failure prints its seed;
//! `CRASH_SEED=n` runs that one alone. `CRASH_SEEDS=n` runs n seeds in each part, for a
//! longer search.

mod world;

use huntlog_storage::Crash;
use world::{Faults, World};

/// Number of rounds for each seed; each round ends in a crash.
const ROUNDS: u64 = 25;

fn run(seeds: std::ops::Range<u64>, faults: Faults) -> u64 {
    let mut points = 0;
    let only: Option<u64> = std::env::var("CRASH_SEED")
        .ok()
        .and_then(|seed| seed.parse().ok());
    for seed in seeds.filter(|seed| only.is_none_or(|only| only == *seed)) {
        let mut world = World::new(seed, faults);
        for round in 0..ROUNDS {
            if let Err(violation) = world.round() {
                panic!("{violation}\nround {round}; reproduce with CRASH_SEED={seed}");
            }
        }
        points += world.crash_points;
    }
    points
}

/// Runs one of the suite's four parallel parts. Together they cover more than
/// 10,000 crash points.
fn part(number: u64) {
    let seeds = std::env::var("CRASH_SEEDS")
        .ok()
        .and_then(|seeds| seeds.parse().ok())
        .unwrap_or(90);
    let points = run(
        number * 1_000_000..number * 1_000_000 + seeds,
        Faults::default(),
    );
    assert!(
        points >= seeds * ROUNDS || std::env::var("CRASH_SEED").is_ok(),
        "only {points} crash points"
    );
    assert!(
        points >= 2_500 || seeds < 90 || std::env::var("CRASH_SEED").is_ok(),
        "only {points} crash points"
    );
}

#[test]
fn nothing_acknowledged_is_lost_part_1() {
    part(1);
}

#[test]
fn nothing_acknowledged_is_lost_part_2() {
    part(2);
}

#[test]
fn nothing_acknowledged_is_lost_part_3() {
    part(3);
}

#[test]
fn nothing_acknowledged_is_lost_part_4() {
    part(4);
}

/// Proves that the suite can fail. On a disk that ignores syncs, the suite quickly detects data
/// loss for most seeds.
#[test]
fn data_loss_from_a_lying_disk_is_detected() {
    let mut caught = 0;
    for seed in 0..20 {
        let mut world = World::new(
            seed,
            Faults {
                ignore_syncs: true,
                ..Faults::default()
            },
        );
        if (0..ROUNDS).any(|_| world.round().is_err()) {
            caught += 1;
        }
    }
    assert!(
        caught >= 18,
        "only {caught} of 20 seeds noticed that nothing was ever synced"
    );
}

/// The process crashes here, and never the machine, so the page cache stays.
#[test]
fn a_process_crash_loses_nothing_that_was_written() {
    let points = run(
        9000..9010,
        Faults {
            only: Some(Crash::Process),
            ..Faults::default()
        },
    );
    assert!(points > 0);
}

/// The same seed gives the same operations, the same crashes and the same bytes.
#[test]
fn the_same_seed_gives_the_same_trace() {
    let trace = |seed| {
        let mut world = World::new(seed, Faults::default());
        for _ in 0..ROUNDS {
            world.round().unwrap();
        }
        world.trace()
    };
    assert_eq!(trace(77), trace(77));
    assert_ne!(trace(77), trace(78));
}
