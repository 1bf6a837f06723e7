//! An amended hunt and its twin, which had the changes from the start, are in the same state, and
//! decide all further play alike.

use std::collections::BTreeSet;

use huntlog_machine::past::Setting;
use huntlog_machine::{
    Event, EventOutcome, EventType, Hunt, HuntDefinition, LATEST_LEVEL, RulingKind, answer_hash,
    encode_raise_level,
};
use proptest::prelude::*;
use proptest::sample::select;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;

use super::plays::{
    CLUES, Entries, Game, HUNT, PLAYERS, any_play, any_status, definition, ruling, seconds,
};
use super::what_if::{amend, answer, board, is_nothing, keeps_solves, what_if};

/// A setting of a clue, and its new value.
type Change = (usize, Setting, u32);

fn any_change() -> impl Strategy<Value = Change> {
    (0..CLUES.len(), 0..5, 0..4_u32).prop_map(|(clue, kind, number)| match kind {
        0 | 1 => (clue, answer("x"), 1),
        2 => (clue, answer(CLUES[clue]), number % 2),
        3 => (clue, Setting::Points, 7 * number),
        _ => (clue, Setting::Attempts, number),
    })
}

fn apply(definition: &mut HuntDefinition, (clue, setting, value): Change) {
    let clue = &mut definition.clues[clue];
    match setting {
        Setting::Answer(hash) => {
            clue.answer_hashes.retain(|it| *it != hash);
            clue.answer_hashes.extend((value == 1).then_some(hash));
        }
        Setting::Points => clue.points = value,
        Setting::Attempts => clue.max_attempts = value,
    }
}

/// Generates the organisers' events that name no offset, and no setting that an amendment fixes.
fn any_ruling_by_hand() -> impl Strategy<Value = Event> {
    use RulingKind::*;
    let of_player = prop_oneof![
        2 => any::<bool>().prop_map(|without_points| ClueCredited {
            attempt_offset: None,
            rejected_position: 0,
            solved_ms: None,
            without_points,
        }),
        4 => Just(ClueRevoked),
        2 => (-20..20_i64).prop_map(|delta| PointsAdjusted { delta }),
        1 => (0..3_u32).prop_map(|extra| AttemptsGranted { extra }),
        3 => any::<bool>().prop_map(|hidden| PlayerVisibilityChanged { hidden }),
    ];
    let of_answers = any::<bool>().prop_map(|is_right| {
        let [add, remove] =
            [is_right, !is_right].map(|it| Vec::from_iter(it.then(|| answer_hash(b"salt", "y"))));
        AnswersChanged { add, remove }
    });
    prop_oneof![
        6 => (select(&PLAYERS[..]), select(&CLUES[..]), of_player).prop_map(|it| ruling(it.0, it.1, it.2)),
        2 => any_status(),
        2 => (select(&CLUES[..]), of_answers).prop_map(|it| ruling("", it.0, it.1)),
        1 => select(&CLUES[..]).prop_map(|clue| ruling("", clue, ClueReleased)),
    ]
}

fn entries_with(rulings: impl Strategy<Value = Event> + 'static) -> impl Strategy<Value = Entries> {
    let events = prop::collection::vec(prop_oneof![5 => any_play(), 1 => rulings], 0..12);
    prop::collection::vec((0..3_000_u64, events), 1..15)
}

#[derive(Debug, Clone)]
struct Case {
    /// The feature level of the hunt's creation, which decides its rules.
    level: u32,
    allow_negative_points: bool,
    /// Play, and the changes of the amendment after it.
    rounds: Vec<(Entries, Vec<Change>)>,
    further: Entries,
}

fn any_case() -> impl Strategy<Value = Case> {
    let round = (
        entries_with(any_ruling_by_hand()),
        prop::collection::vec(any_change(), 1..3),
    );
    let of_clue = (select(&CLUES[..]), 0..20_u32).prop_map(|(clue, points)| {
        ruling(
            "",
            clue,
            RulingKind::ClueChanged {
                points: Some(points),
                max_attempts: None,
            },
        )
    });
    let further = entries_with(prop_oneof![8 => any_ruling_by_hand(), 1 => of_clue]);
    (0..3, prop::collection::vec(round, 1..3), further).prop_map(|(rules, rounds, further)| Case {
        level: if rules == 0 { 7 } else { LATEST_LEVEL },
        allow_negative_points: rules == 1,
        rounds,
        further,
    })
}

fn solves(hunt: &Hunt) -> BTreeSet<(String, String)> {
    let mut solves = BTreeSet::new();
    for player in hunt.players() {
        solves.extend(
            player
                .solved_clues()
                .map(|clue| (player.id().to_owned(), clue.to_owned())),
        );
    }
    solves
}

/// Returns all that players and organisers see of a hunt, without offsets.
fn state(game: &Game) -> Vec<String> {
    let (hunt, time_ms) = (game.hunt(), game.time_ms);
    let players = hunt.players().map(|it| {
        let (progress, lockouts) = (
            Vec::from_iter(it.progress()),
            Vec::from_iter(it.lockouts(time_ms)),
        );
        let (id, points, treasures) = (
            it.id(),
            it.signed_points(),
            BTreeSet::from_iter(it.treasures()),
        );
        format!(
            "{id} {:?} {points} {progress:?} {lockouts:?} {treasures:?}",
            it.status()
        )
    });
    let whole = [
        format!("{:?}", board(hunt)),
        format!("{:?} {}", solves(hunt), hunt.finishers()),
        format!("{:?}", Vec::from_iter(hunt.clue_stats())),
        format!("{:?}", Vec::from_iter(hunt.treasure_stats(usize::MAX))),
    ];
    players.chain(whole).collect()
}

/// Plays a case, and returns the kinds of the amendments' events.
fn run(case: Case) -> BTreeSet<EventType> {
    let mut first = HuntDefinition {
        allow_negative_points: case.allow_negative_points,
        max_players: 4,
        ends_at: seconds(120),
        ..definition()
    };
    // No change leaves a clue without an answer.
    first
        .clues
        .iter_mut()
        .for_each(|it| it.answer_hashes.push([1; 32]));
    let mut last = first.clone();
    case.rounds
        .iter()
        .flat_map(|it| &it.1)
        .for_each(|change| apply(&mut last, *change));
    let [mut game, mut twin] = [first, last].map(|definition| {
        let mut game = Game::new(case.level, definition);
        game.replica.apply(0, &[encode_raise_level(LATEST_LEVEL)]);
        game
    });

    let mut kinds = BTreeSet::new();
    for (entries, changes) in &case.rounds {
        (game, twin) = (game.play(entries), twin.play(entries));
        let (mut changed, solved) = (game.hunt().definition(), solves(game.hunt()));
        changes
            .iter()
            .for_each(|change| apply(&mut changed, *change));
        let named = Vec::from_iter(changes.iter().map(|it| (CLUES[it.0], it.1)));
        let amended = amend(&mut game, &changed, &named);
        assert!(is_nothing(&what_if(&game.replica, HUNT, &changed, &named)));
        if changes
            .iter()
            .all(|it| matches!(it, (_, Setting::Answer(_), 1)))
        {
            assert!(
                solved.is_subset(&solves(game.hunt())),
                "an added answer has taken a solve"
            );
        }
        if keeps_solves(&amended) {
            return kinds;
        }
        assert_eq!(amended.amendment.caveats, []);
        kinds.extend(
            amended
                .amendment
                .events
                .iter()
                .map(|it| it.kind.event_type()),
        );
    }
    assert_eq!(state(&game), state(&twin));

    for (step_ms, events) in case.further {
        let [outcomes, of_twin] = [&mut game, &mut twin].map(|game| {
            let outcomes = game.append(step_ms, events.clone());
            let reason = |outcome| match outcome {
                EventOutcome::Accepted { .. } => String::new(),
                rejected => format!("{rejected:?}"),
            };
            Vec::from_iter(outcomes.iter().map(reason))
        });
        assert_eq!(
            (outcomes, state(&game)),
            (of_twin, state(&twin)),
            "{events:?}"
        );
    }
    kinds
}

proptest! {
    #[test]
    fn an_amended_hunt_continues_like_its_twin(case in any_case()) {
        run(case);
    }
}

#[test]
fn the_random_amendments_have_every_kind_of_correction() {
    let mut runner = TestRunner::deterministic();
    let kinds = (0..100).flat_map(|_| run(any_case().new_tree(&mut runner).unwrap().current()));
    assert_eq!(BTreeSet::from_iter(kinds).len(), 7);
}
