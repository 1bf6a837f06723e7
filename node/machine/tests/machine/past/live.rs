//! Amendments in several batches, with play between them, from one replay.

use huntlog_machine::past::{Comparison, PastError, Question};
use huntlog_machine::{
    Event, EventOutcome, EventType, HuntDefinition, LATEST_LEVEL, Limits, RulingKind, answer_hash,
};
use proptest::prelude::*;

use super::Shelf;
use super::consumer::Consumer;
use super::effects::{any_rounds, started};
use super::plays::{Game, HUNT, any_play, definition, ruling, seconds};
use super::twins::{any_change, append, apply, entries_with, has_solve_beyond_limits, play, state};
use super::what_if::{amend, is_nothing, keeps_solves, points_of, what_if};
use crate::support::{attempt, claim, clue, create};

fn question(definition: &HuntDefinition) -> Question {
    Question {
        definition: definition.clone(),
        named: Default::default(),
        listed: 0..1_000,
    }
}

fn begin(game: &Game, definition: &HuntDefinition) -> Comparison {
    let mut past = Shelf::of(&game.replica).past(HUNT);
    past.begin_comparison(past.present(), game.hunt(), &question(definition))
        .unwrap()
}

/// Returns the number of changes read; `None` if the comparison is outdated.
fn advance(game: &Game, comparison: &mut Comparison) -> Option<u64> {
    let mut past = Shelf::of(&game.replica).past(HUNT);
    let is_current = past.advance_comparison(comparison, past.present(), game.hunt());
    is_current.unwrap().then_some(past.changes_read())
}

pub(super) enum Ended {
    Complete(Box<Comparison>),
    Refused,
    Stopped,
}

/// Amends as a leader does, and calls `between` before each batch.
pub(super) fn amend_live(
    game: &mut Game,
    definition: &HuntDefinition,
    size: usize,
    batches_max: usize,
    mut between: impl FnMut(&mut Game),
) -> Ended {
    let mut comparison = begin(game, definition);
    advance(game, &mut comparison).unwrap();
    for batches in 0..1_000 {
        if batches == batches_max {
            return Ended::Stopped;
        }
        let started_ms = game.hunt().started_ms();
        between(game);
        if advance(game, &mut comparison).is_none() {
            comparison = begin(game, definition);
            advance(game, &mut comparison).unwrap();
        }
        let next = comparison.next_events(size);
        if !next.refusals.is_empty() {
            return Ended::Refused;
        }
        let outcomes = game.append(0, next.events.clone());
        assert!(
            outcomes
                .iter()
                .all(|outcome| matches!(outcome, EventOutcome::Accepted { .. }))
        );
        comparison.note_appended(&next.events);
        if next.event_count == next.events.len() as u64 {
            // The leader would correct a difference that it finds now, but there must be none.
            comparison.compare_all_again();
            if comparison.needs_replay() && advance(game, &mut comparison).is_some() {
                assert_eq!(comparison.differing_players(), []);
                assert_eq!(comparison.next_events(size).events, []);
            }
            return Ended::Complete(Box::new(comparison));
        }
        assert!(
            advance(game, &mut comparison).is_some() || started_ms != game.hunt().started_ms(),
            "its own batch has caused a replay"
        );
    }
    panic!("the amendment does not end");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn a_hunt_amended_during_play_equals_its_twin(
        before in entries_with(any_play()),
        mut during in entries_with(any_play()),
        changes in prop::collection::vec(any_change(), 1..4),
        size in 1..5_usize,
    ) {
        let mut changed = HuntDefinition { ends_at: seconds(120), ..definition() };
        let mut game = Game::new(LATEST_LEVEL, changed.clone());
        apply(&mut changed, &changes, LATEST_LEVEL);
        let mut judged = play(&mut game, &before);
        let mut hunts = vec![game.hunt().clone(); judged.len()];
        // A comparison that begins again after a new start no longer warns of kept solves.
        prop_assume!(!keeps_solves(&what_if(&game.replica, HUNT, &changed, &[])));
        let ended = amend_live(&mut game, &changed, size, usize::MAX, |game| {
            judged.extend(play(game, &Vec::from_iter(during.pop())));
            hunts.resize(judged.len(), game.hunt().clone());
            append(game, 0, Vec::new());
        });
        prop_assume!(matches!(ended, Ended::Complete(last) if !keeps_solves(&last.what_if())) && changed.max_players == 0);
        append(&mut game, 0, Vec::new());
        prop_assume!(!has_solve_beyond_limits(&game, &hunts, &judged));
        let mut twin = Game::new(LATEST_LEVEL, changed.clone());
        play(&mut twin, &judged);
        prop_assert_eq!(state(&game), state(&twin));
        prop_assert!(is_nothing(&what_if(&game.replica, HUNT, &changed, &[])));
    }

    #[test]
    fn a_consumer_agrees_with_the_queries_after_an_amendment_during_play((first, rounds) in any_rounds()) {
        let mut game = started(Limits::default(), first);
        let mut consumer = Consumer::of_queries(&game);
        for (play, changed, size, mut during) in rounds {
            game.append(20_000, play);
            let between = |game: &mut Game| drop(game.append(0, Vec::from_iter(during.pop())));
            if let Ended::Refused = amend_live(&mut game, &changed, size.unwrap_or(0) + 1, usize::MAX, between) {
                break;
            }
            consumer.follow(&game);
            prop_assert_eq!(&consumer, &Consumer::of_queries(&game));
        }
    }
}

#[test]
fn an_earlier_start_costs_no_solve_by_the_lockout_of_early_guesses() {
    let mut game = Game::new(LATEST_LEVEL, definition());
    let entries = vec![
        (3_500, vec![attempt(HUNT, "p", "a", "x")]),
        (
            1_500,
            vec![attempt(HUNT, "p", "a", "x"), attempt(HUNT, "p", "a", "a")],
        ),
    ];
    let judged = play(&mut game, &entries);
    let hunts = vec![game.hunt().clone(); 2];
    let changed = HuntDefinition {
        starts_at: seconds(2),
        ..definition()
    };
    assert!(keeps_solves(&what_if(&game.replica, HUNT, &changed, &[])));
    amend_live(&mut game, &changed, 1, usize::MAX, |_| {});
    assert_eq!(points_of(&game, "p"), 10);
    assert!(has_solve_beyond_limits(&game, &hunts, &judged));

    // A lockout that the amendment itself has brought would be no exception.
    let mut without_lockout = definition();
    without_lockout.clues[0].lockout = None;
    let mut unlimited = Game::new(LATEST_LEVEL, without_lockout);
    play(&mut unlimited, &entries);
    assert_eq!(points_of(&unlimited, "p"), 10);
    let hunts = vec![unlimited.hunt().clone(); 2];
    assert!(!has_solve_beyond_limits(&game, &hunts, &judged));

    // A solve that only an amendment has given would be no exception.
    let unplayed = Game::new(LATEST_LEVEL, definition()).hunt().clone();
    assert!(!has_solve_beyond_limits(&game, &vec![unplayed; 2], &judged));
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
fn a_comparison_names_the_players_who_differ_and_counts_their_lost_solves() {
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
    assert_eq!(comparison.differing_players(), ["p".into(), "q".into()]);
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
            .what_if(past.present(), &real, &question(&definition()))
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
        .what_if(past.present(), game.hunt(), &question(&changed))
        .unwrap();
    assert_eq!(past.changes_read(), 0);
    game.append(0, what_if.amendment.events);
    assert_eq!(game.hunt().definition(), changed);
}

#[test]
fn a_treasure_is_given_right_after_it_is_taken() {
    let mut first = definition();
    first.treasures[0].limit = 1;
    first.clues[0].answer_hashes.push(answer_hash(b"salt", "x"));
    let mut game = Game::new(LATEST_LEVEL, first.clone());
    for (player, answer) in [("p", "x"), ("q", "x"), ("s", "a")] {
        let events = vec![
            attempt(HUNT, player, "a", answer),
            claim(HUNT, player, "gold"),
        ];
        game.append(5_000, events);
    }
    first.clues[0].answer_hashes.pop();
    let events = what_if(&game.replica, HUNT, &first, &[]).amendment.events;
    let is_of_treasure = |event: &Event| event.kind.event_type() == EventType::TreasureCorrected;
    assert!(
        events
            .windows(2)
            .any(|pair| pair.iter().all(is_of_treasure)),
        "{events:?}"
    );
}
