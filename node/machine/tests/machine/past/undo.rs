//! Taking back an amendment, or a credit.

use huntlog_machine::past::Setting;
use huntlog_machine::{
    Event, EventKind, HuntDefinition, LATEST_LEVEL, Lockout, Ruling, RulingKind, answer_hash,
};
use proptest::prelude::*;
use proptest::sample::select;

use super::live::amend_live;
use super::plays::{CLUES, Entries, Game, HUNT, PLAYERS, definition, ruling, seconds};
use super::twins::{any_change, any_ruling_by_hand, append, apply, entries_with, play, state};
use super::what_if::{amend, answer, is_nothing, keeps_solves, points_of, what_if};
use crate::support::{attempt, clue, event};

fn replaced(clue: &str, old: &str, new: &str) -> Event {
    let [remove, add] = [old, new].map(|text| vec![answer_hash(b"salt", text)]);
    ruling("", clue, RulingKind::AnswersChanged { add, remove })
}

fn any_change_by_hand() -> impl Strategy<Value = Event> {
    let numbers = (
        select(&CLUES[..]),
        prop::option::of(0..20_u32),
        prop::option::of(0..4_u32),
    );
    prop_oneof![
        any_ruling_by_hand(),
        select(&CLUES[..]).prop_map(|clue| replaced(clue, clue, "x")),
        numbers.prop_map(|(clue, points, max_attempts)| ruling(
            "",
            clue,
            RulingKind::ClueChanged {
                points,
                max_attempts
            }
        )),
    ]
}

/// The manual says that these do not return with a removed clue.
fn removes_release_or_grant(changed: &HuntDefinition, entries: &Entries) -> bool {
    entries.iter().flat_map(|(_, events)| events).any(|event| {
        let EventKind::Ruling(ruling) = &event.kind else {
            return false;
        };
        matches!(
            ruling.kind,
            RulingKind::ClueReleased | RulingKind::AttemptsGranted { .. }
        ) && changed.clues.iter().all(|clue| clue.id != ruling.clue)
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn amending_back_restores_the_hunt(
        entries in entries_with(any_change_by_hand()),
        is_from_stale_file: bool,
        changes in prop::collection::vec(any_change(), 0..3),
    ) {
        let first = HuntDefinition { ends_at: seconds(120), ..definition() };
        let [mut game, mut untouched] = [(); 2].map(|()| Game::new(LATEST_LEVEL, first.clone()));
        for game in [&mut game, &mut untouched] {
            append(game, 5_000, Vec::new());
            play(game, &entries);
        }
        let previous = game.hunt().definition();
        let mut mistaken = if is_from_stale_file { first } else { previous.clone() };
        apply(&mut mistaken, &changes, LATEST_LEVEL);
        prop_assume!(!removes_release_or_grant(&mistaken, &entries));
        amend(&mut game, &mistaken, &[]);
        append(&mut game, 0, Vec::new());
        let undo = amend(&mut game, &previous, &[]);
        prop_assume!(undo.amendment.refusals.is_empty() && !keeps_solves(&undo));
        prop_assert_eq!(state(&game), state(&untouched));
        prop_assert!(is_nothing(&what_if(&game.replica, HUNT, &previous, &[])));

        // A revocation shows what each solve is worth.
        for clue in CLUES {
            let revocations = PLAYERS.map(|player| ruling(player, clue, RulingKind::ClueRevoked));
            game.append(0, revocations.to_vec());
            untouched.append(0, revocations.to_vec());
            prop_assert_eq!(state(&game), state(&untouched));
        }
    }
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
fn a_higher_limit_of_players_and_an_unfinished_change_of_points_can_be_undone() {
    let first = HuntDefinition {
        max_players: 5,
        ..definition()
    };
    let mut game = Game::new(LATEST_LEVEL, first.clone());
    game.append(5_000, vec![attempt(HUNT, "p", "a", "a")]);
    let mut changed = first.clone();
    changed.clues[0].points = 7;
    let events = what_if(&game.replica, HUNT, &changed, &[]).amendment.events;
    game.append(0, events[..2].to_vec());
    assert_eq!(points_of(&game, "p"), 7);
    amend(&mut game, &first, &[("a", Setting::Points)]);
    assert_eq!(points_of(&game, "p"), 10);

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
fn an_unrelated_amendment_keeps_the_solves_before_a_definition_by_hand() {
    let mut game = Game::new(LATEST_LEVEL, definition());
    let mut changed = definition();
    // This reassesses every player, which is no sign of an unfinished amendment.
    game.append(5_000, Vec::new());
    changed.clues.push(clue("f", &[]));
    amend(&mut game, &changed, &[]);
    changed.clues[0].answer_hashes = vec![answer_hash(b"salt", "new")];
    let by_hand = Ruling {
        of_amendment: true,
        ..Ruling::new(
            "",
            RulingKind::DefinitionAmended {
                definition: Box::new(changed.clone()),
                started_ms: None,
            },
        )
    };
    let events = [
        attempt(HUNT, "p", "a", "a"),
        event(HUNT, "", EventKind::Ruling(Box::new(by_hand))),
        attempt(HUNT, "p", "b", "b"),
    ];
    game.append(5_000, events.into());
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
    let mut game = Game::new(LATEST_LEVEL, first.clone());
    game.append(
        5_000,
        ["no", "a"]
            .map(|answer| attempt(HUNT, "p", "a", answer))
            .into(),
    );
    let mut raised = first.clone();
    raised.clues[0].max_attempts = 2;
    amend_live(&mut game, &raised, 1, 1, |_| {});
    assert_eq!(points_of(&game, "p"), 10);
    amend(&mut game, &first, &[]);
    assert_eq!(points_of(&game, "p"), 0);
}

#[test]
fn half_an_undo_of_a_return_to_a_limit_by_hand_is_undone() {
    let mut game = Game::new(LATEST_LEVEL, definition());
    let by_hand = RulingKind::ClueChanged {
        points: None,
        max_attempts: Some(1),
    };
    game.append(5_000, vec![ruling("", "a", by_hand)]);
    let strict = game.hunt().definition();
    let mut loose = strict.clone();
    loose.clues[0].max_attempts = 5;
    amend(&mut game, &loose, &[]);
    game.append(
        0,
        ["no", "a"]
            .map(|answer| attempt(HUNT, "p", "a", answer))
            .into(),
    );
    amend(&mut game, &strict, &[]);
    assert_eq!(points_of(&game, "p"), 0);
    amend_live(&mut game, &loose, 1, 1, |_| {});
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
    let mut game = Game::new(LATEST_LEVEL, definition());
    guess(&mut game, 5_000, &[("a", "no"), ("a", "x")]);
    let [mut limited, mut strict] = [definition(), accepting_x()];
    (limited.clues[0].max_attempts, strict.clues[0].max_attempts) = (1, 1);
    amend(&mut game, &limited, &[]);
    amend(&mut game, &strict, &[]);
    amend_live(&mut game, &accepting_x(), 1, 1, |_| {});
    assert_eq!(points_of(&game, "p"), 10);
    amend(&mut game, &strict, &[]);
    assert_eq!(points_of(&game, "p"), 0);
}

#[test]
fn a_repair_leaves_a_kept_solve_that_an_undo_has_credited() {
    let locking_for = |duration_ms: Option<u64>| {
        let mut changed = definition();
        changed.clues[0].lockout = duration_ms.map(|duration_ms| Lockout {
            after: 1,
            initial_ms: duration_ms,
            factor: 1,
            max_ms: duration_ms,
        });
        changed.clues[1].max_attempts = 2;
        changed
    };
    for first_limit in [2, 3] {
        let mut first = locking_for(Some(1_000));
        first.clues[1].max_attempts = first_limit;
        let mut game = Game::new(LATEST_LEVEL, first);
        let early = [("a", "no"), ("a", "a"), ("b", "no"), ("b", "no")];
        guess(&mut game, 5_000, &early);
        guess(&mut game, 2_000, &[("a", "a"), ("b", "b")]);
        amend(&mut game, &locking_for(Some(10_000)), &[]);
        assert_eq!(points_of(&game, "p"), 0);
        amend(&mut game, &locking_for(Some(1_000)), &[]);
        assert!(keeps_solves(&amend(&mut game, &locking_for(None), &[])));
        amend(&mut game, &locking_for(None), &[]);
        assert_eq!(points_of(&game, "p"), 20, "{first_limit}");
    }
}

#[test]
fn a_repair_leaves_a_solve_that_an_amendment_has_both_kept_and_credited() {
    let mut first = definition();
    first.clues[1].max_attempts = 2;
    let mut game = Game::new(LATEST_LEVEL, first.clone());
    let guesses = [("b", "no"), ("b", "no"), ("a", "a"), ("b", "b")];
    guess(&mut game, 5_000, &guesses);
    let [mut mistaken, mut opened] = [first.clone(), first];
    mistaken.clues[1].answer_hashes = vec![answer_hash(b"salt", "x")];
    let events = what_if(&game.replica, HUNT, &mistaken, &[])
        .amendment
        .events;
    game.append(0, events[..1].to_vec());
    assert_eq!(points_of(&game, "p"), 10);
    opened.clues[1].requires.clear();
    assert!(keeps_solves(&amend(&mut game, &opened, &[])));
    amend(&mut game, &opened, &[]);
    assert_eq!(points_of(&game, "p"), 20);
}
