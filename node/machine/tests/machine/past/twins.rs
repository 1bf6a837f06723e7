//! An amended hunt and its twin, which had the changes from the start, are in the same state, and
//! decide all further play alike (I36). The twin is never amended, and follows from the script alone.

use std::collections::BTreeSet;

use huntlog_machine::past::Caveat;
use huntlog_machine::{
    Clue, Effect, Event, EventKind, EventOutcome, EventType, Hunt, HuntDefinition, HuntState,
    LATEST_LEVEL, RulingKind, Setting, encode_raise_level,
};
use proptest::prelude::*;
use proptest::sample::select;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;

use super::by_hand::redefinition;
use super::consumer::Consumer;
use super::entries::amend_in_entries;
use super::keys::KEYS;
use super::knobs::{KNOBS, Timelines};
use super::plays::{
    CLUES, Entries, Game, HUNT, PLAYERS, any_play, any_status, definition, ruling, seconds,
};
use super::what_if::{amend, board, is_nothing, what_if};
use crate::support::{attempt, claim, event};

/// The only player who is ever erased.
const ERASED: &str = "t";

/// An index into [`KEYS`], and the arguments of that change.
pub(super) type Change = (usize, usize, u32);

pub(super) fn any_change() -> impl Strategy<Value = Change> {
    let position = |key| KEYS.iter().position(|it| it.0 == key).unwrap();
    // These have events of their own.
    let settings = [
        "Clue.answers",
        "Clue.answer_hashes",
        "Clue.points",
        "Clue.max_attempts",
    ];
    let key = prop_oneof![1 => select(settings.map(position).to_vec()), 2 => 0..KEYS.len()];
    (key, 0..CLUES.len(), 0..4_u32)
}

/// Makes the `changes` that leave the definition valid at `level`, and returns their keys.
pub(super) fn apply(
    definition: &mut HuntDefinition,
    changes: &[Change],
    level: u32,
) -> Vec<&'static str> {
    let make = |&(key, clue, number): &Change| {
        let mut changed = definition.clone();
        KEYS[key].1(&mut changed, clue, number);
        let is_valid = changed.faults().is_empty() && changed.level() <= level;
        (is_valid && std::mem::replace(definition, changed) != *definition).then_some(KEYS[key].0)
    };
    changes.iter().filter_map(make).collect()
}

/// Generates play at what a change may add, and answers that only some ways of matching accept.
fn any_other_play() -> impl Strategy<Value = Event> {
    (select(&PLAYERS[..]), 0..4).prop_map(|(player, which)| match which {
        0 => attempt(HUNT, player, "f", "f"),
        1 => attempt(HUNT, player, "a", "A!"),
        2 => claim(HUNT, player, "silver"),
        _ => {
            let (clue, hint) = ("e".into(), "peek".into());
            event(HUNT, player, EventKind::HintTaken { clue, hint })
        }
    })
}

/// Generates a race for the treasure, which needs the first clue.
fn any_close_play() -> impl Strategy<Value = Event> {
    let guesses = [("a", "a"), ("a", "x"), ("a", "y"), ("b", "b"), ("b", "x")];
    let player = || select(&PLAYERS[..]);
    prop_oneof![
        2 => (player(), select(guesses.to_vec())).prop_map(|(player, it)| attempt(HUNT, player, it.0, it.1)),
        1 => player().prop_map(|player| claim(HUNT, player, "gold")),
    ]
}

/// Generates the organisers' events that name no offset, and leave the definition as it is.
fn any_ruling_by_hand() -> impl Strategy<Value = Event> {
    use RulingKind::*;
    let of_player = prop_oneof![
        2 => any::<bool>().prop_map(credit),
        4 => Just(ClueRevoked),
        2 => (-20..20_i64).prop_map(|delta| PointsAdjusted { delta }),
        1 => (0..3_u32).prop_map(|extra| AttemptsGranted { extra }),
        3 => any::<bool>().prop_map(|hidden| PlayerVisibilityChanged { hidden }),
    ];
    prop_oneof![
        12 => (select(&PLAYERS[..]), select(&CLUES[..]), of_player).prop_map(|it| ruling(it.0, it.1, it.2)),
        4 => any_status(),
        2 => select(&CLUES[..]).prop_map(|clue| ruling("", clue, ClueReleased)),
        2 => select(vec![ScoreboardFrozen, ScoreboardThawed]).prop_map(|kind| ruling("", "", kind)),
        1 => Just(ruling(ERASED, "", PlayerErased)),
    ]
}

fn credit(without_points: bool) -> RulingKind {
    RulingKind::ClueCredited {
        attempt_offset: None,
        rejected_position: 0,
        solved_ms: None,
        without_points,
    }
}

fn any_entries() -> impl Strategy<Value = Entries> {
    let event = prop_oneof![
        4 => any_play(),
        3 => any_close_play(),
        1 => any_other_play(),
        1 => any_ruling_by_hand(),
    ];
    // An erased player's wrong answers cannot become right, so this one sends none that could.
    let event = event.prop_filter("an answer that an erasure loses", |event| {
        match &event.kind {
            EventKind::ClueAttempted { clue, answer } if event.player == ERASED => {
                clue == answer && clue != "f"
            }
            _ => true,
        }
    });
    prop::collection::vec((0..3_000_u64, prop::collection::vec(event, 0..12)), 1..7)
}

#[derive(Debug, Clone)]
enum Wanted {
    Changed(Vec<Change>),
    /// A value for one of the [`KNOBS`], by an option. It may be the present value.
    Named(usize, u32),
    /// The definition from before the last amendment.
    Undone,
}

#[derive(Debug, Clone)]
enum Step {
    Play(Entries),
    /// An event by hand that gives one of the [`KNOBS`] a value. It may be the present value.
    ByHand(usize, u32),
    /// An amendment. With a number, the hunt is paused, an entry has so many events, and the node
    /// restarts after each entry.
    Amend(Wanted, Option<usize>),
}

#[derive(Debug, Clone)]
struct Case {
    /// The feature level of the hunt's creation, which decides its rules.
    level: u32,
    allow_negative_points: bool,
    steps: Vec<Step>,
    further: Entries,
}

fn any_case() -> impl Strategy<Value = Case> {
    // Most steps of a case turn the same knob, so that they concern each other.
    let knob = || (prop_oneof![2 => Just(0), 1 => 0..KNOBS.len()], 0..4_u32);
    let wanted = prop_oneof![
        3 => prop::collection::vec(any_change(), 1..4).prop_map(Wanted::Changed),
        3 => knob().prop_map(|(knob, value)| Wanted::Named(knob, value)),
        2 => Just(Wanted::Undone),
    ];
    let step = prop_oneof![
        3 => any_entries().prop_map(Step::Play),
        2 => knob().prop_map(|(knob, value)| Step::ByHand(knob, value)),
        3 => (wanted, prop::option::weighted(0.3, 1..6_usize)).prop_map(|it| Step::Amend(it.0, it.1)),
    ];
    let steps = (any_entries(), prop::collection::vec(step, 1..12));
    (steps, any_entries(), 0..KNOBS.len(), 0..3).prop_map(
        |((first, mut steps), further, shift, rules)| {
            for step in &mut steps {
                if let Step::ByHand(knob, _) | Step::Amend(Wanted::Named(knob, _), _) = step {
                    *knob = (*knob + shift) % KNOBS.len();
                }
            }
            steps.insert(0, Step::Play(first));
            Case {
                level: if rules == 0 { 7 } else { LATEST_LEVEL },
                allow_negative_points: rules == 1,
                steps,
                further,
            }
        },
    )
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
pub(super) fn state(game: &Game) -> Vec<String> {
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
            "{id} {:?} {points} {progress:?} {lockouts:?} {treasures:?} {:?}",
            it.status(),
            Vec::from_iter(it.open_clues(time_ms))
        )
    });
    let mut definition = hunt.definition();
    (definition.clues.iter_mut()).for_each(|it| it.answer_hashes.sort_unstable());
    let whole = [
        format!(
            "{:?} {} {definition:?}",
            hunt.state(),
            hunt.frozen().is_some()
        ),
        format!("{:?}", board(hunt)),
        format!("{:?} {}", solves(hunt), hunt.finishers()),
        format!("{:?}", Vec::from_iter(hunt.clue_stats())),
        format!("{:?}", Vec::from_iter(hunt.treasure_stats(usize::MAX))),
    ];
    players.chain(whole).collect()
}

/// Lets `step_ms` pass. As on a node, the clock gets an entry whenever something is due.
fn wait(game: &mut Game, step_ms: u64) {
    let time_ms = game.time_ms + step_ms;
    while let Some(due_ms) = game.replica.machine.view().next_due_ms()
        && due_ms <= time_ms
    {
        game.append(due_ms.saturating_sub(game.time_ms), Vec::new());
    }
    game.time_ms = time_ms;
}

/// Appends events `step_ms` later. Returns each rejection, or else `solved` or nothing.
pub(super) fn append(game: &mut Game, step_ms: u64, events: Vec<Event>) -> Vec<String> {
    wait(game, step_ms);
    let reason = |outcome| match outcome {
        EventOutcome::Accepted { mut effects, .. } => match effects.next() {
            Some(Effect::ClueSolved { .. }) => "solved".to_owned(),
            _ => String::new(),
        },
        rejected => format!("{rejected:?}"),
    };
    game.append(0, events).iter().map(reason).collect()
}

/// What has happened in the real hunt, apart from amendments.
enum Happened {
    Time(u64),
    /// An event, and the clue as it was then if the response has reported a solve.
    Event(Event, Option<Box<Clue>>),
    /// The [`Timelines`] go on with their next values.
    ChangeByHand,
}

/// Plays, and notes all but the rejected events that no amendment judges again.
fn play(game: &mut Game, entries: &Entries, timelines: &Timelines, history: &mut Vec<Happened>) {
    for (step_ms, events) in entries {
        history.push(Happened::Time(*step_ms));
        for (event, outcome) in events.iter().zip(append(game, *step_ms, events.clone())) {
            let solved = match (&event.kind, &*outcome) {
                (EventKind::ClueAttempted { clue, .. }, "solved") => {
                    let mut clues = timelines.present().clues.into_iter();
                    clues.find(|it| it.id == *clue).map(Box::new)
                }
                (EventKind::ClueAttempted { .. } | EventKind::TreasureClaimed { .. }, _)
                | (_, "" | "solved") => None,
                _ => continue,
            };
            history.push(Happened::Event(event.clone(), solved));
        }
    }
}

fn created(level: u32, definition: HuntDefinition) -> Game {
    let mut game = Game::new(level, definition);
    game.replica.apply(0, &[encode_raise_level(LATEST_LEVEL)]);
    game
}

/// Plays the twin. Returns `None` if its organisers would not have done the same: they would not freeze
/// it before its start, or take back a credit that it has rejected. `undo` tests the second case.
fn twin_of(level: u32, timelines: &Timelines, history: &[Happened]) -> Option<Game> {
    // A limit of players undoes no registration, and the history has only accepted ones.
    let mut definitions = timelines.all().map(|definition| HuntDefinition {
        max_players: 0,
        ..definition
    });
    let mut twin = created(level, definitions.next().unwrap());
    let mut needless_credits = BTreeSet::new();
    for happened in history {
        let (event, solved) = match happened {
            Happened::Time(step_ms) => {
                wait(&mut twin, *step_ms);
                continue;
            }
            Happened::ChangeByHand => (&redefinition(definitions.next().unwrap()), &None),
            Happened::Event(event, solved) => (event, solved),
        };
        let outcome = append(&mut twin, 0, vec![event.clone()]).remove(0);
        match (&event.kind, solved) {
            (EventKind::Ruling(ruling), _) => {
                let solve = (event.player.clone(), ruling.clue.clone());
                match ruling.kind {
                    RulingKind::ClueCredited { .. } if outcome.contains("ClueSolved") => {
                        needless_credits.insert(solve);
                    }
                    RulingKind::ClueRevoked if needless_credits.contains(&solve) => return None,
                    RulingKind::ScoreboardFrozen if !outcome.is_empty() => return None,
                    _ => {}
                }
            }
            // Guesses that count only now take no solve away, unless the clue's limits are stricter.
            (EventKind::ClueAttempted { answer, .. }, Some(then))
                if outcome.contains("LockedOut") || outcome.contains("AttemptsExhausted") =>
            {
                let definition = twin.hunt().definition();
                let now = definition.clues.iter().find(|it| it.id == then.id).unwrap();
                let hash = (now.answer_rule(definition.answer_rule)).hash(&now.answer_salt, answer);
                let attempts = |clue: &Clue| clue.max_attempts.wrapping_sub(1);
                if now.answer_hashes.contains(&hash)
                    && attempts(now) >= attempts(then)
                    && (now.lockout.is_none() || now.lockout == then.lockout)
                {
                    twin.append(0, vec![ruling(&event.player, &then.id, credit(false))]);
                }
            }
            _ => {}
        }
    }
    append(&mut twin, 0, vec![redefinition(timelines.present())]);
    Some(twin)
}

/// The kinds of events and the keys that the amendments of some cases have had.
#[derive(Default)]
struct Covered {
    kinds: BTreeSet<EventType>,
    applied: BTreeSet<&'static str>,
    refused: BTreeSet<String>,
}

/// Amends the real hunt. Returns `false` if that is refused.
fn try_amending(
    game: &mut Game,
    wanted: &HuntDefinition,
    named: &[(&str, Setting)],
    entry_events: Option<usize>,
    covered: &mut Covered,
) -> bool {
    let asked = what_if(&game.replica, HUNT, wanted, named).amendment;
    if !asked.refusals.is_empty() {
        assert_eq!((asked.events, asked.event_count), (Vec::new(), 0));
        let key = |it: &String| it.split_once(':').unwrap().0.to_owned();
        covered.refused.extend(asked.refusals.iter().map(key));
        return false;
    }
    let is_expected = |it: &Caveat| matches!(it, Caveat::StartsHunt | Caveat::SolvesKept(_));
    assert!(asked.caveats.iter().all(is_expected), "{:?}", asked.caveats);
    (covered.kinds).extend(asked.events.iter().map(|it| it.kind.event_type()));

    let mut consumer = Consumer::of_queries(game);
    match entry_events.filter(|_| game.hunt().state() != HuntState::Running) {
        Some(size) => amend_in_entries(game, wanted, named, size),
        None => _ = amend(game, wanted, named),
    }
    append(game, 0, Vec::new());
    consumer.follow(game);
    let queried = Consumer::of_queries(game);
    assert_eq!(
        (consumer.open, consumer.solved, consumer.treasures),
        (queried.open, queried.solved, queried.treasures),
        "I44"
    );
    assert!(is_nothing(&what_if(&game.replica, HUNT, wanted, named)));
    true
}

fn run(case: Case, covered: &mut Covered) {
    let mut first = HuntDefinition {
        allow_negative_points: case.allow_negative_points,
        max_players: 5,
        ends_at: seconds(900),
        ..definition()
    };
    // No change leaves a clue without an answer.
    for clue in &mut first.clues {
        clue.answer_hashes.push([1; 32]);
    }
    let mut game = created(case.level, first.clone());
    let (mut timelines, mut history) = (Timelines::new(first.clone()), Vec::new());
    let (mut previous, mut right_once) = (first, BTreeSet::new());
    for step in case.steps {
        let present = timelines.present();
        for clue in &present.clues {
            let hashes = clue.answer_hashes.iter();
            right_once.extend(hashes.map(|hash| (clue.id.clone(), *hash)));
        }
        let (wanted, entry_events) = match step {
            Step::Play(entries) => {
                play(&mut game, &entries, &timelines, &mut history);
                let repair = what_if(&game.replica, HUNT, &present, &[]);
                assert!(is_nothing(&repair), "I36: {repair:?}");
                continue;
            }
            Step::ByHand(knob, value) => {
                if let Some(event) = timelines.change_by_hand(knob, value) {
                    assert_eq!(append(&mut game, 0, vec![event]), [""]);
                    history.push(Happened::ChangeByHand);
                }
                continue;
            }
            Step::Amend(wanted, entry_events) => (wanted, entry_events),
        };

        let (mut changed, mut keys, mut named) = (present.clone(), Vec::new(), None);
        match wanted {
            Wanted::Changed(changes) => keys = apply(&mut changed, &changes, case.level),
            Wanted::Named(knob, value) => {
                (KNOBS[knob].set)(&mut changed, value);
                named = (KNOBS[knob].setting)(&changed).map(|setting| (knob, setting));
                // To reject an answer that was never right is taken for a typing error.
                if let Some((_, (clue, Setting::Answer(hash)))) = named
                    && value % 2 == 0
                    && !right_once.contains(&(clue.to_owned(), hash))
                {
                    continue;
                }
            }
            Wanted::Undone => changed = previous.clone(),
        }
        let Some(mut amended) = timelines.amended(&changed, named.map(|it| it.0)) else {
            continue;
        };
        let named = Vec::from_iter(named.map(|it| it.1));
        let mut steer = |game: &mut Game, kind| {
            let events = Vec::from_iter(entry_events.map(|_| event(HUNT, "", kind)));
            play(game, &vec![(0, events)], &timelines, &mut history);
        };
        steer(&mut game, EventKind::HuntPaused);
        let revision = game.hunt().state_revision();
        let is_amended = try_amending(&mut game, &changed, &named, entry_events, covered);
        // An amendment that finds nothing to do is not recorded.
        if is_amended && game.hunt().state_revision() == revision {
            amended = timelines.clone();
        }
        steer(&mut game, EventKind::HuntResumed);
        if is_amended {
            (timelines, previous) = (amended, present);
            covered.applied.extend(keys);
        }
        if let Some(twin) = twin_of(case.level, &timelines, &history) {
            assert_eq!(state(&game), state(&twin), "I36: it differs from its twin");
        }
    }

    let Some(mut twin) = twin_of(case.level, &timelines, &history) else {
        return;
    };
    for (step_ms, events) in case.further {
        let [outcomes, of_twin] =
            [&mut game, &mut twin].map(|game| append(game, step_ms, events.clone()));
        assert_eq!(
            (outcomes, state(&game)),
            (of_twin, state(&twin)),
            "{events:?}"
        );
    }
    let repair = what_if(&game.replica, HUNT, &timelines.present(), &[]);
    assert!(is_nothing(&repair), "I36: {repair:?}");
}

proptest! {
    #[test]
    fn an_amended_hunt_continues_like_its_twin(case in any_case()) {
        run(case, &mut Covered::default());
    }
}

#[test]
#[ignore = "slow: scripts/test --ci"]
fn the_random_amendments_have_every_key_and_every_kind_of_correction() {
    let (mut runner, mut covered) = (TestRunner::deterministic(), Covered::default());
    // Every play needs clues. `an_amendment_adds_the_first_clue_and_removes_the_last` changes that key.
    let keys = KEYS.iter().filter(|it| it.0 != "HuntDefinition.no_clues");
    for case in 0..2_000 {
        // A few keys need a rare definition.
        if case >= 300 && keys.clone().all(|it| covered.applied.contains(it.0)) {
            break;
        }
        run(
            any_case().new_tree(&mut runner).unwrap().current(),
            &mut covered,
        );
    }
    assert_eq!(covered.kinds.len(), 12, "{:?}", covered.kinds);
    let never_applied = keys.filter(|it| !covered.applied.contains(it.0));
    assert_eq!(Vec::from_iter(never_applied.map(|it| it.0)), [""; 0]);
    assert_eq!(
        Vec::from_iter(covered.refused),
        [
            "clues[e] (removed)",
            "clues[f] (removed)",
            "freeze_at",
            "max_players",
            "starts_at",
            "treasures[gold] (removed)",
            "treasures[silver] (removed)"
        ]
    );
}
