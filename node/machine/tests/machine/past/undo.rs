//! Taking back an amendment, or a credit. The half amendments are those of feature level 12.

use huntlog_machine::past::Caveat;
use huntlog_machine::{
    Event, EventOutcome, HuntDefinition, LATEST_LEVEL, RulingKind, Setting, answer_hash,
    encode_raise_level,
};

use super::by_hand::redefinition;
use super::plays::{Game, HUNT, definition, ruling};
use super::what_if::{amend, answer, points_of, what_if};
use crate::support::{attempt, clue};

/// The last level whose amendments could stop halfway without a record.
const UNRECORDED: u32 = 12;

/// Returns the events of an amendment at that level, which has none for its beginning and its end.
fn unrecorded_events(game: &Game, wanted: &HuntDefinition) -> Vec<Event> {
    let events = what_if(&game.replica, HUNT, wanted, &[]).amendment.events;
    events[1..events.len() - 1].to_vec()
}

fn amend_unrecorded(game: &mut Game, wanted: &HuntDefinition) {
    let events = unrecorded_events(game, wanted);
    let outcomes = game.append(0, events);
    let is_accepted = |outcome| matches!(outcome, EventOutcome::Accepted { .. });
    assert!(outcomes.iter().all(is_accepted));
}

/// Appends the first `count` events of an amendment, and then raises the level.
fn amend_half(game: &mut Game, wanted: &HuntDefinition, count: usize) {
    let events = unrecorded_events(game, wanted);
    game.append(0, events[..count].to_vec());
    game.replica.apply(0, &[encode_raise_level(LATEST_LEVEL)]);
}

fn replaced(clue: &str, old: &str, new: &str) -> Event {
    let [remove, add] = [old, new].map(|text| vec![answer_hash(b"salt", text)]);
    ruling("", clue, RulingKind::AnswersChanged { add, remove })
}

#[test]
fn a_replaced_answer_survives_a_stale_file_and_a_repeated_repair() {
    let mut game = Game::new(LATEST_LEVEL, definition());
    let events = [
        attempt(HUNT, "p", "a", "a"),
        replaced("a", "a", "x"),
        attempt(HUNT, "q", "a", "a"),
        attempt(HUNT, "s", "a", "x"),
    ];
    game.append(5_000, events.into());
    let points = |game: &Game| ["p", "q", "s"].map(|player| points_of(game, player));
    let previous = game.hunt().definition();
    amend(&mut game, &definition(), &[]);
    assert_eq!(points(&game), [10, 10, 0]);
    for _ in 0..2 {
        amend(
            &mut game,
            &previous,
            &[("a", answer("a")), ("a", answer("x"))],
        );
        assert_eq!(points(&game), [10, 0, 10]);
    }
}

#[test]
fn only_a_repair_undoes_half_an_amendment() {
    let mut game = Game::new(UNRECORDED, definition());
    game.append(
        5_000,
        ["p", "q"].map(|it| attempt(HUNT, it, "a", "a")).into(),
    );
    game.append(0, vec![attempt(HUNT, "q", "b", "b")]);
    let mut changed = definition();
    changed.clues[0].points = 7;
    amend_half(&mut game, &changed, 2);
    let points = |game: &Game| ["p", "q"].map(|player| points_of(game, player));
    assert_eq!(points(&game), [7, 20]);

    let mut other = definition();
    other.clues[1].points = 1;
    let caveats = amend(&mut game, &other, &[]).amendment.caveats;
    assert_eq!(
        (caveats, points(&game)),
        (vec![Caveat::Unexplained(1)], [7, 11])
    );
    amend(&mut game, &other, &[("a", Setting::Points)]);
    assert_eq!(points(&game), [7, 11]);

    // This change concerns the player too.
    let mut concerning = other.clone();
    concerning.clues[0].points = 3;
    let refusals = amend(&mut game, &concerning, &[]).amendment.refusals;
    assert!(
        refusals[0].contains(r#"the results of ["p"]; repair"#),
        "{refusals:?}"
    );
    amend(&mut game, &other, &[]);
    assert_eq!(points(&game), [10, 11]);
    amend(&mut game, &concerning, &[]);
    assert_eq!(points(&game), [3, 4]);
}

#[test]
fn a_higher_limit_of_players_can_be_undone() {
    let first = HuntDefinition {
        max_players: 5,
        ..definition()
    };
    let mut game = Game::new(LATEST_LEVEL, first.clone());
    game.append(5_000, vec![attempt(HUNT, "p", "a", "a")]);
    for max_players in [200, 5] {
        amend(
            &mut game,
            &HuntDefinition {
                max_players,
                ..first.clone()
            },
            &[],
        );
        assert_eq!(game.hunt().definition().max_players, max_players);
    }
}

fn credit(attempt_offset: Option<u64>) -> Event {
    ruling(
        "p",
        "a",
        RulingKind::ClueCredited {
            attempt_offset,
            rejected_position: 0,
            solved_ms: None,
            without_points: false,
        },
    )
}

fn accepting_x() -> HuntDefinition {
    let mut changed = definition();
    changed.clues[0]
        .answer_hashes
        .push(answer_hash(b"salt", "x"));
    changed
}

#[test]
fn a_credit_that_was_taken_back_does_not_block_an_amendment() {
    // With the right answer, the credit only moves a real solve, and the revocation takes that one.
    for (guess, attempt_offset, points) in [("x", None, 10), ("x", Some(8), 10), ("a", Some(8), 0)]
    {
        let mut game = Game::new(LATEST_LEVEL, definition());
        let revocation = ruling("p", "a", RulingKind::ClueRevoked);
        game.append(
            5_000,
            vec![
                attempt(HUNT, "p", "a", guess),
                credit(attempt_offset),
                revocation,
            ],
        );
        amend(&mut game, &accepting_x(), &[]);
        assert_eq!(points_of(&game, "p"), points, "{guess} {attempt_offset:?}");
    }
}

#[test]
fn a_revocation_after_the_amendment_stays() {
    for attempt_offset in [None, Some(8)] {
        let mut game = Game::new(LATEST_LEVEL, definition());
        game.append(
            5_000,
            vec![attempt(HUNT, "p", "a", "x"), credit(attempt_offset)],
        );
        let mut changed = accepting_x();
        amend(&mut game, &changed, &[]);
        game.append(0, vec![ruling("p", "a", RulingKind::ClueRevoked)]);
        changed.clues[0].points = 70;
        amend(&mut game, &changed, &[]);
        assert_eq!(points_of(&game, "p"), 0, "{attempt_offset:?}");
    }
}

#[test]
fn an_unrelated_amendment_keeps_the_solves_before_an_old_definition_by_hand() {
    let mut game = Game::new(UNRECORDED, definition());
    let mut changed = definition();
    // This reassesses every player, which is no sign of an unfinished amendment.
    game.append(5_000, Vec::new());
    changed.clues.push(clue("f", &[]));
    amend_unrecorded(&mut game, &changed);
    changed.clues[0].answer_hashes = vec![answer_hash(b"salt", "new")];
    let events = [
        attempt(HUNT, "p", "a", "a"),
        redefinition(changed.clone()),
        attempt(HUNT, "p", "b", "b"),
    ];
    game.append(5_000, events.into());
    game.replica.apply(0, &[encode_raise_level(LATEST_LEVEL)]);
    changed.clues[2].points += 1;
    amend(&mut game, &changed, &[]);
    assert_eq!(points_of(&game, "p"), 20);
}

#[test]
fn an_unrelated_amendment_keeps_what_a_kept_and_revoked_solve_has_unlocked() {
    let mut first = definition();
    first.clues[1].max_attempts = 1;
    let mut game = Game::new(LATEST_LEVEL, first.clone());
    let attempts = [("a", "x"), ("b", "no"), ("a", "a"), ("b", "b")];
    let attempts = attempts.map(|(clue, answer)| attempt(HUNT, "p", clue, answer));
    game.append(5_000, attempts.into());
    first.clues[0].answer_hashes.push(answer_hash(b"salt", "x"));
    amend(&mut game, &first, &[]);
    let revoked = ruling("p", "b", RulingKind::ClueRevoked);
    game.append(0, vec![attempt(HUNT, "p", "e", "e"), revoked]);
    first.clues[2].points += 1;
    amend(&mut game, &first, &[]);
    assert_eq!(points_of(&game, "p"), 20);
}

#[test]
fn half_a_raise_of_the_attempts_is_undone() {
    let mut first = definition();
    first.clues[0].max_attempts = 1;
    let mut game = Game::new(UNRECORDED, first.clone());
    game.append(
        5_000,
        ["no", "a"]
            .map(|answer| attempt(HUNT, "p", "a", answer))
            .into(),
    );
    let mut raised = first.clone();
    raised.clues[0].max_attempts = 2;
    amend_half(&mut game, &raised, 1);
    assert_eq!(points_of(&game, "p"), 10);
    amend(&mut game, &first, &[]);
    assert_eq!(points_of(&game, "p"), 0);
}

#[test]
fn half_an_undo_of_a_return_to_a_limit_by_hand_is_undone() {
    let mut game = Game::new(UNRECORDED, definition());
    let by_hand = RulingKind::ClueChanged {
        points: None,
        max_attempts: Some(1),
    };
    game.append(5_000, vec![ruling("", "a", by_hand)]);
    let strict = game.hunt().definition();
    let mut loose = strict.clone();
    loose.clues[0].max_attempts = 5;
    amend_unrecorded(&mut game, &loose);
    game.append(
        0,
        ["no", "a"]
            .map(|answer| attempt(HUNT, "p", "a", answer))
            .into(),
    );
    amend_unrecorded(&mut game, &strict);
    assert_eq!(points_of(&game, "p"), 0);
    amend_half(&mut game, &loose, 1);
    assert_eq!(points_of(&game, "p"), 10);
    amend(&mut game, &strict, &[]);
    assert_eq!(points_of(&game, "p"), 0);
}

fn guess(game: &mut Game, after_ms: u64, guesses: &[(&str, &str)]) {
    let attempts = guesses
        .iter()
        .map(|(clue, answer)| attempt(HUNT, "p", clue, answer));
    game.append(after_ms, attempts.collect());
}

#[test]
fn half_an_undo_of_a_limit_that_revoked_nothing_is_undone() {
    let mut game = Game::new(UNRECORDED, definition());
    guess(&mut game, 5_000, &[("a", "no"), ("a", "x")]);
    let [mut limited, mut strict] = [definition(), accepting_x()];
    (limited.clues[0].max_attempts, strict.clues[0].max_attempts) = (1, 1);
    amend_unrecorded(&mut game, &limited);
    amend_unrecorded(&mut game, &strict);
    amend_half(&mut game, &accepting_x(), 1);
    assert_eq!(points_of(&game, "p"), 10);
    amend(&mut game, &strict, &[]);
    assert_eq!(points_of(&game, "p"), 0);
}
