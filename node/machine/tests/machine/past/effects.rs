//! The effects of amendments (I44). All clues have the same points here, so the scoreboard has the
//! finishers in their order.

use huntlog_machine::past::Caveat;
use huntlog_machine::{
    Clue, Event, EventKind, EventOutcome, Hint, HuntDefinition, LATEST_LEVEL, Limits, RulingKind,
    answer_hash,
};
use proptest::prelude::*;
use proptest::sample::{select, subsequence};

use super::consumer::Consumer;
use super::plays::{Game, HUNT, definition, ruling, seconds};
use super::what_if::{is_nothing, points_of, what_if};
use crate::support::{attempt, clue, event, register};
use crate::text;

fn hunt_of(clues: impl Into<Vec<Clue>>) -> HuntDefinition {
    HuntDefinition {
        clues: clues.into(),
        ..HuntDefinition::default()
    }
}

fn accepting(answer: &str, mut clue: Clue) -> Clue {
    clue.answer_hashes.push(answer_hash(b"salt", answer));
    clue
}

fn accepting_only(answer: &str, mut clue: Clue) -> Clue {
    clue.answer_hashes.clear();
    accepting(answer, clue)
}

pub(super) fn started(limits: Limits, definition: HuntDefinition) -> Game {
    let mut game = Game::with_limits(limits, LATEST_LEVEL, definition);
    game.append(
        0,
        vec![event(HUNT, "", EventKind::HuntStarted), register(HUNT, "t")],
    );
    game
}

fn played(definition: HuntDefinition, attempts: &[(&str, &str, &str)]) -> Game {
    let mut game = started(Limits::default(), definition);
    for (player, clue, answer) in attempts {
        game.append(1, vec![attempt(HUNT, player, clue, answer)]);
    }
    game
}

/// Appends events, and returns their effects, each with its player.
fn effects_of(game: &mut Game, events: Vec<Event>) -> Vec<String> {
    let mut all = Vec::new();
    for (event, outcome) in events.iter().zip(&game.append(0, events.clone())) {
        let EventOutcome::Accepted { effects, .. } = outcome else {
            panic!("{event:?}: {outcome:?}")
        };
        all.extend(effects.map(|effect| format!("{}: {}", event.player, text::effect(&effect))));
    }
    all
}

fn effects_of_amending(game: &mut Game, clues: impl Into<Vec<Clue>>) -> Vec<String> {
    let amendment = what_if(&game.replica, HUNT, &hunt_of(clues), &[]).amendment;
    effects_of(game, amendment.events)
}

/// Reassesses more clues than the effects of one event can name.
pub(crate) fn reassess_many_clues(limits: Limits) -> (Game, Vec<String>) {
    let mut game = started(limits, hunt_of([clue("a", &[])]));
    let unknown = (0..300).map(|number| format!("{number:050}"));
    let clues = unknown.chain(["a".to_owned()]).collect();
    let kind = RulingKind::PlayerReassessed { clues, win: false };
    let effects = effects_of(&mut game, vec![ruling("t", "", kind)]);
    (game, effects)
}

#[test]
fn too_many_locked_clues_are_counted_instead_of_named() {
    let (_, effects) = reassess_many_clues(Limits::default());
    assert_eq!(effects[0], "t: 300 further locked");
    assert!(effects[1].starts_with("t: 1 further"), "{effects:?}");
    assert_eq!(effects.len(), 2);
}

/// Generates hunts of up to three clues, which are won often. Nobody solves `broken`.
fn any_definition() -> impl Strategy<Value = HuntDefinition> {
    let choices = prop::collection::vec((any::<bool>(), 0..3, 0..8_u64), 3);
    (subsequence(vec!["b", "broken"], 0..=2), choices).prop_map(|(others, choices)| {
        let ids = ["a"].into_iter().chain(others);
        let clues = ids.zip(choices).map(|(id, (needs_first, answers, steps))| {
            let plain = clue(
                id,
                if needs_first && id != "a" {
                    &["a"]
                } else {
                    &[]
                },
            );
            Clue {
                unlock_after_ms: (steps < 2).then_some(30_000 * (steps + 1)),
                ..match answers {
                    0 => plain,
                    1 => accepting("x", plain),
                    _ => accepting_only("x", plain),
                }
            }
        });
        hunt_of(clues.collect::<Vec<_>>())
    })
}

/// Play, an amendment that is interrupted after some events, and the play before it is repeated.
type Round = (Vec<Event>, HuntDefinition, Option<usize>, Vec<Event>);

pub(crate) fn any_rounds() -> impl Strategy<Value = (HuntDefinition, Vec<Round>)> {
    let play = |count| {
        let one = (
            select(vec!["p", "q", "r", "s", "t"]),
            select(vec!["a", "b"]),
            0..15,
        );
        let one = one.prop_map(|(player, clue, choice)| match choice {
            0 => ruling(player, clue, RulingKind::ClueRevoked),
            1..8 => attempt(HUNT, player, clue, "x"),
            _ => attempt(HUNT, player, clue, clue),
        });
        prop::collection::vec(one, 0..count)
    };
    let round = (
        play(25_usize),
        any_definition(),
        prop::option::of(0..8_usize),
        play(4),
    );
    (any_definition(), prop::collection::vec(round, 1..5))
}

pub(crate) fn check_rounds(limits: Limits, (first, rounds): (HuntDefinition, Vec<Round>)) -> Game {
    let mut game = started(limits, first);
    let mut consumer = Consumer::of_queries(&game);
    for (play, mut changed, interrupted_after, more_play) in rounds {
        // The steps are longer than the tester's head start, which unlocks clues without effects.
        game.append(20_000, play);
        consumer.follow(&game);
        let winner = consumer.finishers.first().cloned();
        if let Some(count) = interrupted_after {
            let mut events = what_if(&game.replica, HUNT, &changed, &[]).amendment.events;
            events.truncate(count);
            game.append(0, [events, more_play].concat());
        }
        if !what_if(&game.replica, HUNT, &changed, &[])
            .amendment
            .refusals
            .is_empty()
        {
            changed = game.hunt().definition();
        }
        let events = what_if(&game.replica, HUNT, &changed, &[]).amendment.events;
        let outcomes = game.append(0, events.clone());
        let new_solves = events
            .iter()
            .zip(&outcomes)
            .filter(|(_, outcome)| text::outcome(outcome).contains(" solved #"));
        assert!(
            new_solves
                .map(|(event, _)| credited_attempt(event).unwrap())
                .is_sorted(),
            "{events:?}"
        );
        let announced = consumer.follow(&game);
        assert_eq!(consumer, Consumer::of_queries(&game), "{events:?}");
        if let (None, Some(first)) = (interrupted_after, consumer.finishers.first()) {
            let stays = announced.is_empty() && winner.as_ref() == Some(first);
            assert!(
                stays || announced.iter().eq([first]),
                "{announced:?} {events:?}"
            );
        }
        assert!(is_nothing(&what_if(&game.replica, HUNT, &changed, &[])));
    }
    game
}

/// Returns the place in the log of the attempt that `event` credits.
fn credited_attempt(event: &Event) -> Option<(u64, bool, u32)> {
    let EventKind::Ruling(ruling) = &event.kind else {
        return None;
    };
    let RulingKind::ClueCredited {
        attempt_offset,
        rejected_position,
        ..
    } = ruling.kind
    else {
        return None;
    };
    Some((attempt_offset?, rejected_position == 0, rejected_position))
}

proptest! {
    #[test]
    fn a_consumer_of_effects_agrees_with_the_queries_after_any_amendment(rounds in any_rounds()) {
        check_rounds(Limits::default(), rounds);
    }
}

#[test]
fn no_clue_is_open_before_the_players_own_start() {
    let mut game = Game::new(LATEST_LEVEL, definition());
    for (step_ms, expected) in [(0, [0, 0]), (1_000, [0, 1]), (3_000, [1, 1])] {
        game.append(step_ms, Vec::new());
        let open = Consumer::of_queries(&game).open;
        assert_eq!([open["p"].len(), open["s"].len()], expected);
    }
    let mut cancelled = Game::new(LATEST_LEVEL, definition());
    cancelled.append(
        0,
        vec![event(
            HUNT,
            "",
            EventKind::HuntCancelled {
                reason: String::new(),
            },
        )],
    );
    assert!(Consumer::of_queries(&cancelled).open["p"].is_empty());
}

#[test]
fn a_corrected_answer_ranks_its_solvers_by_their_attempts() {
    let attempts = [("t", "a", "x"), ("s", "a", "a"), ("p", "a", "x")];
    let mut game = played(hunt_of([clue("a", &[])]), &attempts);
    assert_eq!(
        effects_of_amending(&mut game, [accepting("x", clue("a", &[]))]),
        [
            "t: a solved #2 +10",
            "t: hunt won #1",
            "p: a solved #3 +10",
            "p: hunt won #3"
        ]
    );
    let undone = effects_of_amending(&mut game, [clue("a", &[])]);
    assert_eq!(
        undone[3..],
        [
            "t: a revoked",
            "t: win revoked",
            "t: a unlocked",
            "s: hunt won #1"
        ]
    );
}

#[test]
fn a_win_that_moves_behind_a_rival_is_never_announced_as_the_first() {
    let attempts = [
        ("t", "a", "a"),
        ("p", "a", "a"),
        ("q", "a", "x"),
        ("p", "a", "x"),
    ];
    let mut game = played(hunt_of([clue("a", &[])]), &attempts);
    let mut effects = effects_of_amending(&mut game, [accepting_only("x", clue("a", &[]))]);
    effects.retain(|effect| effect.contains("hunt won"));
    assert_eq!(effects, ["q: hunt won #1", "p: hunt won #2"]);
}

#[test]
fn an_added_clue_reaches_the_leader_and_a_removed_one_lets_the_leader_win() {
    let mut game = played(hunt_of([clue("a", &[])]), &[("q", "a", "a")]);
    assert_eq!(
        effects_of_amending(&mut game, [clue("a", &[]), clue("b", &["a"])]),
        ["q: win revoked", "q: b unlocked"]
    );
    assert_eq!(
        effects_of_amending(&mut game, [clue("a", &[])]),
        ["q: hunt won #1", "q: b locked"]
    );
    assert_eq!(
        effects_of(&mut game, vec![attempt(HUNT, "p", "a", "a")]),
        ["p: a solved #2 +10", "p: hunt won #2"]
    );
}

#[test]
fn a_long_list_of_locked_clues_becomes_a_count() {
    let mut clues = vec![clue("a", &[])];
    clues.extend((0..200).map(|number| clue(&format!("{number:0100}"), &["a"])));
    let mut game = played(hunt_of(clues), &[("p", "a", "a")]);
    let effects = effects_of(&mut game, vec![ruling("p", "a", RulingKind::ClueRevoked)]);
    assert_eq!(effects[..2], ["p: a revoked", "p: 200 further locked"]);
}

#[test]
fn a_refused_hint_and_a_refused_revocation_stay_refused() {
    let mut second = clue("b", &["a"]);
    second.hints.push(Hint {
        id: "look".into(),
        cost: 3,
    });
    let mut game = played(
        hunt_of([clue("a", &[]), second.clone()]),
        &[("p", "a", "x")],
    );
    let hint = event(
        HUNT,
        "p",
        EventKind::HintTaken {
            clue: "b".into(),
            hint: "look".into(),
        },
    );
    game.append(
        0,
        vec![hint.clone(), ruling("p", "a", RulingKind::ClueRevoked)],
    );
    effects_of_amending(&mut game, [accepting("x", clue("a", &[])), second]);
    assert_eq!(points_of(&game, "p"), 10);
    assert_eq!(effects_of(&mut game, vec![hint]), ["p: b/look revealed -3"]);
}

#[test]
fn only_a_start_that_has_passed_has_a_caveat() {
    let game = Game::new(LATEST_LEVEL, definition());
    for (start, expected) in [(1, &[Caveat::StartsHunt][..]), (2, &[])] {
        let changed = HuntDefinition {
            starts_at: seconds(start),
            ..definition()
        };
        assert_eq!(
            what_if(&game.replica, HUNT, &changed, &[])
                .amendment
                .caveats,
            expected
        );
    }
}

#[test]
fn the_first_to_be_credited_is_not_the_winner_if_another_has_finished_sooner() {
    let attempts = [
        ("p", "a", "x"),
        ("q", "b", "b"),
        ("q", "a", "x"),
        ("p", "b", "b"),
    ];
    let changed = hunt_of([accepting("x", clue("a", &[])), clue("b", &[])]);
    let mut game = played(hunt_of([clue("a", &[]), clue("b", &[])]), &attempts);
    let asked = what_if(&game.replica, HUNT, &changed, &[]);
    assert_eq!(
        effects_of(&mut game, asked.amendment.events),
        [
            "p: a solved #1 +10",
            "q: a solved #2 +10",
            "q: hunt won #1",
            "p: hunt won #2"
        ]
    );
}

#[test]
fn a_revocation_brings_the_reassessment_that_a_solve_had_made_needless() {
    let open = hunt_of(vec![clue("a", &[])]);
    let (mut timed, mut with_x) = (open.clone(), open.clone());
    timed.clues[0].unlock_after_ms = Some(30_000);
    with_x.clues[0]
        .answer_hashes
        .push(answer_hash(b"salt", "x"));
    let solve = vec![attempt(HUNT, "p", "a", "x")];
    let rounds = vec![
        (Vec::new(), with_x, Some(1), solve),
        (Vec::new(), open, None, Vec::new()),
    ];
    check_rounds(Limits::default(), (timed, rounds));
}
