//! Logs with amendments that only older releases write.
//!
//! Up to 0.14.0, a what-if below feature level 12 listed only the rulings of its level. So it could correct
//! players and leave the definition as it was. `tests/data/partial-amendments.logs` has such logs, each with
//! its records and its last snapshot. The first four are scripted. The others are random plays at levels 7,
//! 10 and 12, before and after an amendment of level 7 or 10.
//!
//! Up to 0.14.0, play went on between an amendment's batches, and it could stop after any of them.
//! `tests/data/unrecorded-amendments.logs` has such logs of level 12. Each is followed by the result that a
//! repair had by the rules of 0.14.0. The first three are scripted, and have kept solves.

use bytes::Bytes;
use huntlog_machine::{HuntDefinition, LATEST_LEVEL, encode_raise_level};

use super::plays::{Game, HUNT, seconds};
use super::what_if::{amend, board, is_nothing, points_of, what_if};
use crate::levels::{take, take_number};
use crate::support::Replica;

/// At level 7, `x` became an answer of `a`. That would have used up the attempts of `p` at `b`, which
/// no ruling could record. So `p` went on to solve `b`.
const ATTEMPTS_KEPT: usize = 0;
/// At level 10, `p` got 40 more points for `gold`, whose definition stayed.
const RICHER_TREASURE: usize = 1;
/// At level 10, the end moved from 60 s to 90 s, and `p` solved `a` in between.
const LATER_END: usize = 2;

fn stored(name: &str) -> Vec<u8> {
    let dir = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data");
    std::fs::read(std::path::Path::new(dir).join(name)).expect("stored")
}

/// Replays a stored log, and checks each record and the snapshot.
fn take_game(rest: &mut &[u8], number: usize) -> Game {
    let mut replica = Replica::new();
    for index in 0..take_number(rest) {
        let applied = replica.apply_entry(Bytes::copy_from_slice(take(rest)));
        let record = applied.expect("sound").record;
        assert_eq!(record, take(rest), "log {number}, entry {index}");
    }
    let game = Game::resume(replica);
    assert!(game.snapshot() == take(rest), "log {number}");
    game
}

fn stored_games() -> Vec<Game> {
    let bytes = stored("partial-amendments.logs");
    let (mut rest, mut games) = (bytes.as_slice(), Vec::new());
    while !rest.is_empty() {
        games.push(take_game(&mut rest, games.len()));
    }
    games
}

/// Repairs the hunt, and returns whether that was needless.
fn repair(game: &mut Game) -> bool {
    let present = game.hunt().definition();
    amend(game, &present, &[]).amendment.event_count == 0
}

fn upgraded(mut game: Game) -> Game {
    game.replica.apply(0, &[encode_raise_level(LATEST_LEVEL)]);
    game
}

fn stored_game(number: usize) -> Game {
    upgraded(stored_games().swap_remove(number))
}

#[test]
fn partial_amendments_replay_with_their_original_results() {
    assert_eq!(stored_games().len(), 16);
}

#[test]
fn a_partly_amended_hunt_can_be_amended_whole() {
    for (number, mut game) in stored_games().into_iter().map(upgraded).enumerate() {
        repair(&mut game);
        let mut changed = game.hunt().definition();
        changed.title = "amended".to_owned();
        changed.clues[0].points += 1;
        let amendment = amend(&mut game, &changed, &[]).amendment;
        assert_eq!(amendment.refusals, [""; 0], "log {number}");
        assert_eq!(game.hunt().definition(), changed, "log {number}");
        let again = what_if(&game.replica, HUNT, &changed, &[]);
        assert!(is_nothing(&again), "log {number}: {again:?}");
    }
}

#[test]
fn a_solve_enabled_by_a_partial_amendment_survives_the_next_one() {
    let mut game = stored_game(ATTEMPTS_KEPT);
    repair(&mut game);
    assert_eq!(points_of(&game, "p"), 20);
    let mut changed = game.hunt().definition();
    changed.clues[1].points = 30;
    assert_eq!(amend(&mut game, &changed, &[]).amendment.caveats, []);
    assert_eq!(points_of(&game, "p"), 40);
}

#[test]
fn an_amendment_that_would_revert_points_is_refused() {
    let mut game = stored_game(RICHER_TREASURE);
    assert_eq!(points_of(&game, "p"), 55);
    let mut changed = game.hunt().definition();
    changed.clues[0].points += 1;
    let refusals = amend(&mut game, &changed, &[]).amendment.refusals;
    assert!(
        refusals[0].contains(r#"the results of ["p"]"#),
        "{refusals:?}"
    );

    // Repeating the earlier change explains the points.
    let mut repeated = game.hunt().definition();
    repeated.treasures[0].points += 40;
    amend(&mut game, &repeated, &[]);
    changed.treasures[0].points += 40;
    amend(&mut game, &changed, &[]);
    assert_eq!(points_of(&game, "p"), 56);
}

#[test]
fn an_end_that_a_partial_amendment_has_moved_counts_from_the_start() {
    let mut game = stored_game(LATER_END);
    let present = game.hunt().definition();
    assert_eq!((present.ends_at, points_of(&game, "p")), (seconds(90), 10));
    assert!(is_nothing(&what_if(&game.replica, HUNT, &present, &[])));
    let original = HuntDefinition {
        ends_at: seconds(60),
        ..present
    };
    amend(&mut game, &original, &[]);
    assert_eq!(points_of(&game, "p"), 0);
}

#[test]
fn a_repair_of_unrecorded_amendments_has_its_released_result() {
    let bytes = stored("unrecorded-amendments.logs");
    let (mut rest, mut number) = (bytes.as_slice(), 0);
    while !rest.is_empty() {
        let mut game = upgraded(take_game(&mut rest, number));
        let is_needless = repair(&mut game);
        let result = format!("{is_needless} {:?}", board(game.hunt()));
        let released = String::from_utf8_lossy(take(&mut rest));
        assert_eq!(result, released, "log {number}");
        assert!(repair(&mut game), "log {number}");
        number += 1;
    }
    assert_eq!(number, 16);
}
