//! Replacements of an open hunt's definition, refused amendments, new names, and reopenings.

use huntlog_machine::RejectReason::{DefinitionInvalid, HuntFull, HuntOver, IllegalTransition};
use huntlog_machine::{
    AnswerRule, Event, EventKind, EventOutcome, HuntDefinition, HuntState, LATEST_LEVEL, Limits,
    Machine, RejectReason, RulingKind, encode_raise_level,
};

use super::plays::{Game, HUNT, definition, ruling, seconds};
use super::what_if::{amend, board, is_nothing, points_of, what_if};
use crate::support::{attempt, claim, clue, create, event, register};

/// Appends one event, and returns the reason if it is rejected.
fn rejection(game: &mut Game, step_ms: u64, event: Event) -> Option<RejectReason> {
    let outcomes = game.append(step_ms, vec![event]);
    match outcomes.iter().next().unwrap() {
        EventOutcome::Accepted { .. } => None,
        EventOutcome::Rejected(reason) => Some(reason),
        locked_out => panic!("{locked_out:?}"),
    }
}

fn replaced(definition: &HuntDefinition) -> Event {
    let definition = Box::new(definition.clone());
    ruling("", "", RulingKind::DefinitionReplaced(definition))
}

fn reopened(until: i64) -> Event {
    let ends_at = seconds(until).unwrap();
    ruling("", "", RulingKind::HuntReopened { ends_at })
}

fn with(change: impl FnOnce(&mut HuntDefinition)) -> HuntDefinition {
    let mut definition = definition();
    change(&mut definition);
    definition
}

#[test]
fn a_postponed_hunt_keeps_its_players_and_starts_on_the_new_day() {
    let later = with(|it| {
        (it.starts_at, it.max_players) = (seconds(30), 2);
        it.clues.insert(0, clue("f", &[]));
    });
    for by_amendment in [false, true] {
        let mut game = Game::new(LATEST_LEVEL, definition());
        match by_amendment {
            true => assert_eq!(amend(&mut game, &later, &[]).amendment.caveats, []),
            false => assert_eq!(rejection(&mut game, 0, replaced(&later)), None),
        }
        let late = rejection(&mut game, 10_000, register(HUNT, "t"));
        assert_eq!(
            (late, game.hunt().state()),
            (Some(HuntFull), HuntState::Open)
        );
        assert_eq!(
            (game.hunt().definition(), game.hunt().player_count()),
            (later.clone(), 4)
        );

        // A later amendment still knows the players beyond the new limit.
        game.append(20_000, vec![attempt(HUNT, "s", "f", "f")]);
        let mut richer = later.clone();
        richer.clues[0].points = 70;
        assert_eq!(amend(&mut game, &richer, &[]).amendment.caveats, []);
        assert_eq!(points_of(&game, "s"), 70);
    }
}

#[test]
fn a_replacement_is_rejected_below_level_11_and_after_play() {
    let mut game = Game::new(10, definition());
    assert_eq!(
        rejection(&mut game, 0, replaced(&definition())),
        Some(IllegalTransition)
    );
    game.replica.apply(0, &[encode_raise_level(LATEST_LEVEL)]);
    assert_eq!(rejection(&mut game, 0, replaced(&definition())), None);
    game.append(2_000, vec![attempt(HUNT, "s", "a", "a")]);
    assert_eq!(
        rejection(&mut game, 0, replaced(&definition())),
        Some(IllegalTransition)
    );
}

#[test]
fn attempts_before_a_replacement_never_count() {
    let mut game = Game::new(LATEST_LEVEL, definition());
    game.append(2_000, vec![attempt(HUNT, "p", "a", "a")]);
    let earlier = with(|it| it.starts_at = seconds(2));
    game.append(500, vec![replaced(&earlier)]);
    game.append(500, vec![attempt(HUNT, "q", "a", "a")]);
    let mut richer = earlier;
    richer.clues[0].points = 70;
    amend(&mut game, &richer, &[]);
    assert_eq!([points_of(&game, "p"), points_of(&game, "q")], [0, 70]);
}

#[test]
fn an_amendment_with_impossible_keys_names_them_and_has_no_events() {
    let mut game = Game::new(LATEST_LEVEL, definition());
    game.append(9_000, vec![attempt(HUNT, "p", "a", "a")]);
    let changed = with(|it| {
        (it.starts_at, it.max_players, it.title) = (seconds(30), 2, "new".to_owned());
        it.clues[0].points = 70;
        it.clues[1].is_exact = true;
        it.clues.push(clue("f", &[]));
    });
    let amendment = what_if(&game.replica, HUNT, &changed, &[]).amendment;
    let refusals = amendment.refusals.iter();
    let named = refusals.map(|it| it.split_once(':').unwrap().0);
    assert_eq!(
        (Vec::from_iter(named), amendment.events),
        (vec!["starts_at", "max_players"], Vec::new())
    );
}

#[test]
fn an_exact_match_gives_one_verdict_before_and_after_its_amendment() {
    let hashed = |rule: AnswerRule| vec![rule.hash(b"salt", "-3.5")];
    let first = with(|it| it.clues[0].answer_hashes = hashed(AnswerRule::UpperCase));
    let mut game = Game::new(LATEST_LEVEL, first);
    game.append(
        9_000,
        vec![
            attempt(HUNT, "p", "a", "35"),
            attempt(HUNT, "s", "a", "-3.5"),
        ],
    );
    let exact = with(|it| {
        (it.clues[0].is_exact, it.clues[0].answer_hashes) = (true, hashed(AnswerRule::Exact));
    });
    amend(&mut game, &exact, &[]);
    game.append(0, vec![attempt(HUNT, "q", "a", "35")]);
    assert_eq!(["p", "q", "s"].map(|it| points_of(&game, it)), [0, 0, 10]);
}

#[test]
fn a_definition_alone_cannot_drop_a_solve_or_a_treasure() {
    let mut game = Game::new(LATEST_LEVEL, definition());
    let won = ["p", "q"].map(|it| [attempt(HUNT, it, "a", "a"), claim(HUNT, it, "gold")]);
    game.append(9_000, won.concat());
    let before = (board(game.hunt()), game.hunt().definition());
    let without_a = HuntDefinition {
        clues: vec![clue("f", &[])],
        treasures: vec![crate::support::treasure("gold", 2, &[])],
        ..definition()
    };
    let others = [
        with(|it| it.treasures.clear()),
        with(|it| it.treasures[0].limit = 1),
    ];
    for definition in others.into_iter().chain([without_a]) {
        let amended = RulingKind::DefinitionAmended {
            definition: Box::new(definition),
            started_ms: None,
        };
        assert_eq!(
            rejection(&mut game, 0, ruling("", "", amended)),
            Some(DefinitionInvalid)
        );
        assert_eq!((board(game.hunt()), game.hunt().definition()), before);
    }
}

#[test]
fn a_reopened_hunt_runs_again_and_its_rejected_events_stay_rejected() {
    let mut game = Game::new(LATEST_LEVEL, definition());
    assert_eq!(
        rejection(&mut game, 9_000, reopened(90)),
        Some(IllegalTransition)
    );
    game.append(0, vec![event(HUNT, "", EventKind::HuntPaused)]);
    assert_eq!(
        rejection(&mut game, 60_000, attempt(HUNT, "p", "a", "a")),
        Some(HuntOver)
    );
    assert_eq!(
        rejection(&mut game, 0, reopened(65)),
        Some(DefinitionInvalid)
    );
    assert_eq!(game.hunt().state(), HuntState::Finished);
    let started_ms = game.hunt().started_ms();
    assert_eq!(rejection(&mut game, 0, reopened(90)), None);
    assert_eq!(rejection(&mut game, 0, attempt(HUNT, "q", "a", "a")), None);
    assert_eq!(game.hunt().started_ms(), started_ms);

    let mut richer = game.hunt().definition();
    (richer.clues[0].points, richer.title) = (70, "new".to_owned());
    amend(&mut game, &richer, &[]);
    assert_eq!([points_of(&game, "p"), points_of(&game, "q")], [0, 70]);
    assert!(is_nothing(&what_if(&game.replica, HUNT, &richer, &[])));
    game.append(30_000, Vec::new());
    assert_eq!(game.hunt().state(), HuntState::Finished);
}

#[test]
fn a_hunt_finished_by_hand_stays_finished_also_after_a_snapshot() {
    let mut game = Game::new(LATEST_LEVEL, definition());
    game.append(9_000, vec![event(HUNT, "", EventKind::HuntFinished)]);
    game.replica.machine = Machine::restore(&game.snapshot()[..], Limits::default()).unwrap();
    assert_eq!(
        rejection(&mut game, 60_000, reopened(90)),
        Some(IllegalTransition)
    );
}

#[test]
fn a_disqualification_reaches_the_frozen_standings_from_level_11_on() {
    for (level, expected) in [(10, "p"), (LATEST_LEVEL, "q")] {
        let mut game = Game::new(level, definition());
        game.append(9_000, vec![attempt(HUNT, "p", "a", "a")]);
        let first = |game: &Game| board(&game.hunt().frozen().unwrap().hunt)[0].0.clone();
        let reason = String::new();
        game.append(
            35_000,
            vec![event(HUNT, "p", EventKind::PlayerDisqualified { reason })],
        );
        assert_eq!(first(&game), expected);
        game.append(0, vec![ruling("p", "", RulingKind::PlayerReinstated)]);
        assert_eq!(first(&game), "p");
    }
}

#[test]
fn a_later_start_keeps_a_player_who_registered_before_it() {
    let mut game = Game::new(LATEST_LEVEL, definition());
    // Without an opening, only the start admits players.
    game.append(0, vec![create("unopened", definition())]);
    game.append(5_000, vec![register("unopened", "p")]);
    game.append(20_000, vec![attempt("unopened", "p", "a", "a")]);
    let later = with(|it| it.starts_at = seconds(9));
    let amendment = what_if(&game.replica, "unopened", &later, &[]).amendment;
    let kinds = amendment
        .events
        .iter()
        .map(|it| it.kind.event_type().name());
    assert_eq!(
        Vec::from_iter(kinds),
        ["AmendmentBegun", "DefinitionAmended", "AmendmentEnded"]
    );
}

#[test]
fn commands_by_hand_do_not_make_impossible_times_possible() {
    let mut game = Game::new(LATEST_LEVEL, definition());
    let refused = |game: &Game, changed| {
        what_if(&game.replica, HUNT, &changed, &[])
            .amendment
            .refusals
    };
    game.append(0, vec![event(HUNT, "", EventKind::HuntStarted)]);
    assert_eq!(
        refused(&game, with(|it| it.starts_at = seconds(30))),
        ["starts_at: the hunt has started already"]
    );
    assert_eq!(
        rejection(&mut game, 70_000, event(HUNT, "", EventKind::HuntFinished)),
        Some(HuntOver)
    );
    assert_eq!(refused(&game, with(|it| it.ends_at = seconds(90))).len(), 1);
}

#[test]
fn after_a_reopening_accepted_play_counts_again_and_credited_play_stays() {
    for (end, points) in [(45, 10), (70, 15)] {
        let mut game = Game::new(LATEST_LEVEL, definition());
        game.append(50_000, vec![attempt(HUNT, "p", "a", "a")]);
        game.append(12_000, vec![claim(HUNT, "p", "gold")]);
        game.append(20_000, Vec::new());
        amend(&mut game, &with(|it| it.ends_at = seconds(end)), &[]);
        assert_eq!(rejection(&mut game, 0, reopened(200)), None);
        let unchanged = game.hunt().definition();
        amend(&mut game, &unchanged, &[]);
        assert_eq!(points_of(&game, "p"), points);
    }
}

#[test]
fn play_after_reopening_a_hunt_finished_by_hand_below_level_11_can_be_amended() {
    let mut game = Game::new(10, definition());
    game.append(9_000, vec![event(HUNT, "", EventKind::HuntFinished)]);
    game.replica.apply(0, &[encode_raise_level(LATEST_LEVEL)]);
    assert_eq!(rejection(&mut game, 60_000, reopened(200)), None);
    game.append(1_000, vec![attempt(HUNT, "p", "a", "x")]);
    let mut changed = game.hunt().definition();
    changed.clues[0]
        .answer_hashes
        .push(AnswerRule::UpperCase.hash(b"salt", "x"));
    amend(&mut game, &changed, &[]);
    assert_eq!(points_of(&game, "p"), 10);
}
