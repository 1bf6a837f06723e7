//! Logs with partial amendments. Up to 0.14.0, a what-if below feature level 12 listed only the
//! rulings of its level. So it could correct players and leave the definition as it was.
//!
//! No code writes such amendments any more. `tests/data/partial-amendments.logs` has logs that the
//! state machine of 0.14.0 wrote, each with its records and its last snapshot. The first four are
//! scripted. The others are random plays at levels 7, 10 and 12, before and after an amendment of
//! level 7 or 10.

use bytes::Bytes;
use huntlog_machine::past::Caveat;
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

/// Replays the stored logs, and checks each record and snapshot.
fn stored_games() -> Vec<Game> {
    let file = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/data/partial-amendments.logs"
    );
    let bytes = std::fs::read(file).expect("stored");
    let (mut rest, mut games) = (bytes.as_slice(), Vec::new());
    while !rest.is_empty() {
        let (mut replica, number) = (Replica::new(), games.len());
        for index in 0..take_number(&mut rest) {
            let applied = replica.apply_entry(Bytes::copy_from_slice(take(&mut rest)));
            let record = applied.expect("sound").record;
            assert_eq!(record, take(&mut rest), "log {number}, entry {index}");
        }
        let game = Game::resume(replica);
        assert!(game.snapshot() == take(&mut rest), "log {number}");
        games.push(game);
    }
    games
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
        let mut changed = game.hunt().definition();
        changed.title = "amended".to_owned();
        changed.clues[0].points += 1;
        let amendment = amend(&mut game, &changed, &[]).amendment;
        assert_eq!(amendment.refusals, [""; 0], "log {number}");
        assert_eq!(game.hunt().definition(), changed, "log {number}");
        // A repetition can still correct attempts that the partial amendment has left.
        let standings = board(game.hunt());
        amend(&mut game, &changed, &[]);
        assert_eq!(board(game.hunt()), standings, "log {number}");
        let again = what_if(&game.replica, HUNT, &changed, &[]);
        assert!(is_nothing(&again), "log {number}: {again:?}");
    }
}

#[test]
fn a_solve_enabled_by_a_partial_amendment_survives_the_next_one() {
    let mut game = stored_game(ATTEMPTS_KEPT);
    assert_eq!(points_of(&game, "p"), 20);
    let mut changed = game.hunt().definition();
    changed.clues[1].points = 30;
    assert_eq!(amend(&mut game, &changed, &[]).amendment.caveats, []);
    assert_eq!(points_of(&game, "p"), 40);
}

#[test]
fn an_amendment_that_would_revert_points_has_a_caveat() {
    let mut game = stored_game(RICHER_TREASURE);
    assert_eq!(points_of(&game, "p"), 55);
    let mut changed = game.hunt().definition();
    changed.clues[0].points += 1;
    let caveats = what_if(&game.replica, HUNT, &changed, &[])
        .amendment
        .caveats;
    assert_eq!(caveats, [Caveat::PointsComputedAnew(1)]);

    // The caveat advises repeating the earlier change.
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
