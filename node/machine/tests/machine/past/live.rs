//! Comparisons that go on to later events, as a leader's does while play goes on.

use huntlog_machine::past::{Comparison, PastError};
use huntlog_machine::{HuntDefinition, LATEST_LEVEL, Limits, RulingKind, answer_hash};
use proptest::prelude::*;

use super::Shelf;
use super::effects::{any_rounds, started};
use super::plays::{Game, HUNT, definition, ruling, seconds};
use super::what_if::{amend, is_nothing, keeps_solves, points_of, question, what_if};
use crate::support::{attempt, clue, create};

pub(super) fn begin(game: &Game, definition: &HuntDefinition) -> Comparison {
    let mut past = Shelf::of(&game.replica).past(HUNT);
    let asked = question(game.hunt(), definition, &[]);
    (past.begin_comparison(past.present(), game.hunt(), &asked)).unwrap()
}

/// Returns the number of changes read; `None` if the comparison is outdated.
pub(super) fn advance(game: &Game, comparison: &mut Comparison) -> Option<u64> {
    let mut past = Shelf::of(&game.replica).past(HUNT);
    let is_current = past.advance_comparison(comparison, past.present(), game.hunt());
    is_current.unwrap().then_some(past.changes_read())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn a_comparison_that_has_followed_play_equals_a_new_one((first, rounds) in any_rounds()) {
        let mut game = started(Limits::default(), first);
        for (play, changed, _, during) in rounds {
            game.append(20_000, play);
            let mut comparison = begin(&game, &changed);
            for event in during {
                advance(&game, &mut comparison).unwrap();
                game.append(0, vec![event]);
            }
            advance(&game, &mut comparison).unwrap();
            let events = comparison.next_entry(usize::MAX).events;
            prop_assert_eq!(events, amend(&mut game, &changed, &[]).amendment.events);
        }
    }
}

#[test]
fn an_earlier_start_costs_no_solve_by_the_lockout_of_early_guesses() {
    let mut game = Game::new(LATEST_LEVEL, definition());
    game.append(3_500, vec![attempt(HUNT, "p", "a", "x")]);
    game.append(
        1_500,
        ["x", "a"].map(|it| attempt(HUNT, "p", "a", it)).into(),
    );
    let changed = HuntDefinition {
        starts_at: seconds(2),
        ..definition()
    };
    assert!(keeps_solves(&amend(&mut game, &changed, &[])));
    assert_eq!(points_of(&game, "p"), 10);
}

fn guessed(count: usize) -> Game {
    let mut game = Game::new(
        LATEST_LEVEL,
        HuntDefinition {
            max_players: 9,
            ..definition()
        },
    );
    game.append(5_000, vec![attempt(HUNT, "p", "a", "a")]);
    game.append(0, vec![attempt(HUNT, "p", "b", "x"); count]);
    game
}

#[test]
fn a_comparison_reads_each_change_once_also_after_a_redefinition() {
    let mut game = guessed(500);
    let mut changed = game.hunt().definition();
    changed.clues.push(clue("f", &[]));
    amend(&mut game, &changed, &[]);
    changed.clues[0].points = 70;
    let mut comparison = begin(&game, &changed);
    assert!((500..520).contains(&advance(&game, &mut comparison).unwrap()));
    game.append(0, vec![attempt(HUNT, "q", "a", "a"); 3]);
    assert_eq!(advance(&game, &mut comparison), Some(3));
    let fresh = what_if(&game.replica, HUNT, &changed, &[]);
    assert_eq!(format!("{:?}", comparison.what_if()), format!("{fresh:?}"));
}

#[test]
fn an_abandoned_comparison_goes_on_within_its_entry() {
    let game = guessed(500);
    let mut changed = game.hunt().definition();
    changed.clues[0].points = 70;
    let mut comparison = begin(&game, &changed);
    let shelf = Shelf::of(&game.replica);
    shelf.polls_left.set(3);
    let mut past = shelf.past(HUNT);
    let stopped = past.advance_comparison(&mut comparison, past.present(), game.hunt());
    assert!(matches!(stopped, Err(PastError::Abandoned)) && past.changes_read() > 100);
    advance(&game, &mut comparison).unwrap();
    let fresh = what_if(&game.replica, HUNT, &changed, &[]);
    assert_eq!(format!("{:?}", comparison.what_if()), format!("{fresh:?}"));
}

#[test]
fn another_organisers_change_outdates_a_comparison() {
    let mut game = guessed(1);
    let mut comparison = begin(&game, &game.hunt().definition());
    advance(&game, &mut comparison).unwrap();
    let (points, max_attempts) = (Some(1), None);
    let changed = RulingKind::ClueChanged {
        points,
        max_attempts,
    };
    game.append(0, vec![ruling("", "b", changed)]);
    assert_eq!(advance(&game, &mut comparison), None);
}

#[test]
fn an_erasure_outdates_a_comparison_only_if_the_player_gains_a_solve() {
    for (answer, is_outdated) in [("x", true), ("unsent", false)] {
        let mut game = guessed(1);
        let mut changed = game.hunt().definition();
        changed.clues[1].answer_hashes = vec![answer_hash(b"salt", answer)];
        // This takes the solve of `p` away, and so lists an answer.
        game.append(0, vec![attempt(HUNT, "p", "b", "b")]);
        let mut comparison = begin(&game, &changed);
        advance(&game, &mut comparison).unwrap();
        assert_ne!(comparison.what_if().outcomes[0].answer, "");
        game.append(0, vec![ruling("p", "", RulingKind::PlayerErased)]);
        assert_eq!(advance(&game, &mut comparison).is_none(), is_outdated);
        assert_eq!(comparison.what_if().outcomes[0].answer, "");
    }
}

#[test]
fn a_comparison_counts_the_lost_solves() {
    let mut game = guessed(0);
    game.append(
        0,
        vec![attempt(HUNT, "q", "a", "a"), attempt(HUNT, "q", "b", "b")],
    );
    game.append(0, vec![attempt(HUNT, "p", "a", "x")]);
    let mut changed = game.hunt().definition();
    changed.clues[0].answer_hashes = vec![answer_hash(b"salt", "x")];
    let mut comparison = begin(&game, &changed);
    advance(&game, &mut comparison).unwrap();
    // The solve of `p` only moves.
    assert_eq!(comparison.lost_solve_count(), 2);
}

#[test]
fn the_deleted_rulings_of_another_hunt_are_not_read() {
    let mut game = guessed(1);
    let (points, max_attempts) = (Some(1), None);
    game.append(
        0,
        vec![ruling(
            "",
            "b",
            RulingKind::ClueChanged {
                points,
                max_attempts,
            },
        )],
    );
    let first_index = game.replica.log.len() as u64;
    game.append(0, vec![create("next", definition())]);
    let mut past = Shelf {
        first_index,
        ..Shelf::of(&game.replica)
    }
    .past("next");
    let real = past.hunt().clone();
    assert!(is_nothing(
        &past
            .what_if(past.present(), &real, &question(&real, &definition(), &[]))
            .unwrap()
    ));
}

#[test]
fn titles_a_later_end_and_more_players_need_no_history() {
    let mut game = guessed(500);
    let mut changed = HuntDefinition {
        title: "new".to_owned(),
        ends_at: seconds(900),
        max_players: 10,
        ..game.hunt().definition()
    };
    changed.clues[1].title = "new".to_owned();
    let shelf = Shelf {
        first_index: u64::MAX,
        ..Shelf::of(&game.replica)
    };
    let mut past = shelf.past(HUNT);
    let what_if = past
        .what_if(
            past.present(),
            game.hunt(),
            &question(game.hunt(), &changed, &[]),
        )
        .unwrap();
    assert_eq!(past.changes_read(), 0);
    game.append(0, what_if.amendment.events);
    assert_eq!(game.hunt().definition(), changed);
}
