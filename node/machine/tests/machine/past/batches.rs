//! Amendments in small batches, with play between any two, and stopped after any.
//! Whenever one completes, the hunt equals a twin that has always had its definition (I36).

use huntlog_machine::past::Caveat;
use huntlog_machine::{
    Event, EventKind, EventType, HuntDefinition, LATEST_LEVEL, RulingKind, answer_hash,
};
use proptest::prelude::*;
use proptest::sample::select;

use super::keys::KEYS;
use super::live::{Ended, amend_live};
use super::plays::{CLUES, Entries, Game, HUNT, PLAYERS, any_play, definition, ruling, seconds};
use super::twins::{
    Change, any_change, any_ruling_by_hand, append, apply, has_solve_beyond_limits, play,
    revoked_credits, state,
};
use super::what_if::{is_nothing, what_if};
use crate::support::{attempt, claim, register};

/// The only player who is ever erased.
const ERASED: &str = "t";

#[derive(Debug, Clone)]
enum Wanted {
    /// A change of the hunt's present definition. Without changes, it repairs the standings.
    Changed(Vec<Change>),
    /// The present definition, with `x` added to the first clue's answers, or removed from them.
    Toggled,
    /// The definition that the last round wanted.
    Repeated,
    /// The definition from before the last round.
    Undone,
}

#[derive(Debug, Clone)]
struct Round {
    wanted: Wanted,
    batch_events: usize,
    /// The events before each batch.
    between: Vec<Vec<Event>>,
    /// The number of batches after which the amendment is stopped.
    batches_max: usize,
}

impl Round {
    fn whole(wanted: Wanted) -> Self {
        Self {
            wanted,
            batch_events: 1_000,
            between: Vec::new(),
            batches_max: usize::MAX,
        }
    }
}

/// Generates play that is mostly about the first two clues, and the treasure that needs the first.
fn any_close_play() -> impl Strategy<Value = Event> {
    let player = || select(&PLAYERS[..]);
    let guess = prop_oneof![3 => Just(("a", "a")), 3 => Just(("a", "x")), 1 => Just(("b", "b")), 1 => Just(("b", "x"))];
    prop_oneof![
        8 => (player(), guess).prop_map(|(player, (clue, answer))| attempt(HUNT, player, clue, answer)),
        8 => player().prop_map(|player| claim(HUNT, player, "gold")),
        2 => any_play(),
    ]
    // An erased player's wrong answers cannot become right, so this one sends none that could.
    .prop_filter("an answer that an erasure loses", |event| {
        let is_x = matches!(&event.kind, EventKind::ClueAttempted { answer, .. } if answer == "x");
        event.player != ERASED || !is_x
    })
}

fn any_event() -> impl Strategy<Value = Event> {
    let keeps_definition = |event: &Event| event.kind.event_type() != EventType::AnswersChanged;
    prop_oneof![
        30 => any_close_play(),
        3 => any_ruling_by_hand().prop_filter("a change of the definition", keeps_definition),
        1 => Just(ruling(ERASED, "", RulingKind::PlayerErased)),
    ]
}

fn any_close_change() -> impl Strategy<Value = Change> {
    let position = |key| KEYS.iter().position(|it| it.0 == key).unwrap();
    let close = [
        "Clue.answers",
        "Clue.answer_hashes",
        "Clue.max_attempts",
        "Treasure.limit",
    ]
    .map(position);
    // A removed clue loses its releases and grants, and a lower limit removes no player.
    let excepted = ["Clue.id", "HuntDefinition.max_players"].map(position);
    prop_oneof![
        3 => (select(close.to_vec()), 0..2_usize, 0..4_u32),
        1 => any_change().prop_filter("an exception", move |change| !excepted.contains(&change.0)),
    ]
}

fn any_rounds(has_play: bool, has_stops: bool) -> impl Strategy<Value = Vec<Round>> {
    let wanted = prop_oneof![
        4 => Just(Wanted::Toggled),
        3 => prop::collection::vec(any_close_change(), 0..3).prop_map(Wanted::Changed),
        1 => Just(Wanted::Repeated),
        2 => Just(Wanted::Undone),
    ];
    let events = prop::collection::vec(any_event(), 0..4);
    let between = prop::collection::vec(events, if has_play { 0..8 } else { 0..1 });
    let stop = prop::option::weighted(0.6, 1..6_usize);
    let batch_events = prop_oneof![3 => 1..4_usize, 1 => Just(1_000)];
    let round = (wanted, batch_events, between, stop).prop_map(
        move |(wanted, batch_events, between, stop)| Round {
            wanted,
            batch_events,
            between,
            batches_max: stop.filter(|_| has_stops).unwrap_or(usize::MAX),
        },
    );
    prop::collection::vec(round, 1..5)
}

/// Generates a race for the treasure. Players claim it after `x`, and again after the right answer.
fn any_race() -> impl Strategy<Value = Entries> {
    let turns = prop::collection::vec(0..PLAYERS.len(), 8..24);
    (any::<[bool; PLAYERS.len()]>(), turns).prop_map(|(skips_x, turns)| {
        let mut steps = skips_x.map(|skips| 2 * usize::from(skips));
        let turn = |number: usize| {
            let player = PLAYERS[number];
            steps[number] += 1;
            match steps[number] {
                1 if player != ERASED => attempt(HUNT, player, "a", "x"),
                3 => attempt(HUNT, player, "a", "a"),
                _ => claim(HUNT, player, "gold"),
            }
        };
        vec![(0, turns.into_iter().map(turn).collect())]
    })
}

fn any_entries() -> impl Strategy<Value = Entries> {
    let events = prop::collection::vec(any_event(), 1..10);
    prop_oneof![
        any_race(),
        prop::collection::vec((0..2_000_u64, events), 1..10)
    ]
}

fn first_definition(limit: u32) -> HuntDefinition {
    let mut first = HuntDefinition {
        ends_at: seconds(120),
        ..definition()
    };
    first.treasures[0].limit = limit;
    // No change leaves a clue without an answer.
    for clue in &mut first.clues[..CLUES.len()] {
        clue.answer_hashes.push([1; 32]);
    }
    first
}

fn run(limit: u32, entries: &Entries, mut rounds: Vec<Round>) {
    #[cfg(feature = "planted-bugs")]
    if let Ok(name) = std::env::var("JEPSEN_BUG") {
        let bug: huntlog_planted::KnownBug = name.parse().unwrap();
        // Only the first case plants it.
        let _ = bug.plant();
    }
    let mut game = Game::new(LATEST_LEVEL, first_definition(limit));
    let mut judged = play(&mut game, &vec![(5_000, vec![register(HUNT, ERASED)])]);
    judged.extend(play(&mut game, entries));
    // Whatever has stopped, an amendment without a change repairs it.
    rounds.push(Round::whole(Wanted::Changed(Vec::new())));
    let (mut previous, mut wanted) = (first_definition(limit), first_definition(limit));
    let mut hunts = vec![game.hunt().clone(); judged.len()];
    for round in rounds {
        let present = game.hunt().definition();
        match &round.wanted {
            Wanted::Changed(changes) => {
                wanted = present.clone();
                apply(&mut wanted, changes, LATEST_LEVEL);
                previous = present;
            }
            Wanted::Toggled => {
                wanted = present.clone();
                let (hashes, x) = (
                    &mut wanted.clues[0].answer_hashes,
                    answer_hash(b"salt", "x"),
                );
                match hashes.iter().position(|hash| *hash == x) {
                    Some(position) => _ = hashes.remove(position),
                    None => hashes.push(x),
                }
                previous = present;
            }
            Wanted::Repeated => {}
            Wanted::Undone => std::mem::swap(&mut previous, &mut wanted),
        }
        let (mut between, mut keeps_solves) = (round.between.into_iter(), false);
        let play_on = |game: &mut Game| {
            judged.extend(play(game, &vec![(0, between.next().unwrap_or_default())]));
            hunts.push(game.hunt().clone());
            append(game, 0, Vec::new());
            let caveats = what_if(&game.replica, HUNT, &wanted, &[]).amendment.caveats;
            keeps_solves |= matches!(caveats[..], [.., Caveat::SolvesKept(_)]);
        };
        let ended = amend_live(
            &mut game,
            &wanted,
            round.batch_events,
            round.batches_max,
            play_on,
        );
        append(&mut game, 0, Vec::new());
        // A change that needs no replay, such as of a title, repairs nothing.
        let is_repaired = matches!(ended, Ended::Complete(comparison) if comparison.needs_replay());
        if keeps_solves {
            // The twin lacks those solves, but a repair must still leave them.
            let repair = what_if(&game.replica, HUNT, &wanted, &[]);
            assert!(!is_repaired || is_nothing(&repair));
            return;
        }
        if !is_repaired {
            continue;
        }
        let mut twin = Game::new(LATEST_LEVEL, wanted.clone());
        if revoked_credits(&play(&mut twin, &judged)) != revoked_credits(&judged)
            || has_solve_beyond_limits(&game, &hunts, &judged)
        {
            return;
        }
        assert_eq!(state(&game), state(&twin), "I36: it differs from its twin");
        assert!(is_nothing(&what_if(&game.replica, HUNT, &wanted, &[])));
    }
}

#[test]
fn a_repair_takes_back_the_credit_of_an_unfinished_undo_of_a_lower_limit() {
    let attempts = KEYS
        .iter()
        .position(|key| key.0 == "Clue.max_attempts")
        .unwrap();
    let guesses = ["x", "a"].map(|answer| attempt(HUNT, "p", "a", answer));
    for batch_events in [1, 1_000] {
        for batches_max in 1..5 {
            let lowered = Round {
                batch_events,
                ..Round::whole(Wanted::Changed(vec![(attempts, 0, 1)]))
            };
            let stopped = Round {
                batch_events: 1,
                batches_max,
                ..Round::whole(Wanted::Undone)
            };
            run(1, &vec![(0, guesses.to_vec())], vec![lowered, stopped]);
        }
    }
}

proptest! {
    #[test]
    fn amendments_in_batches_equal_their_twin(limit in 1..5_u32, entries in any_entries(), rounds in any_rounds(false, false)) {
        run(limit, &entries, rounds);
    }

    #[test]
    fn an_undo_restores_the_order_of_the_winners(limit in 3..5_u32, entries in any_race()) {
        run(limit, &entries, vec![Round::whole(Wanted::Toggled), Round::whole(Wanted::Undone)]);
    }

    #[test]
    fn play_between_batches_counts_as_in_the_twin(limit in 1..5_u32, entries in any_entries(), rounds in any_rounds(true, false)) {
        run(limit, &entries, rounds);
    }

    #[test]
    fn a_stopped_amendment_can_be_finished_or_undone(limit in 1..5_u32, entries in any_entries(), rounds in any_rounds(true, true)) {
        run(limit, &entries, rounds);
    }
}
