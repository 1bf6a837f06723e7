//! An amended hunt and its twin, which had the changes from the start, are in the same state, and
//! decide all further play alike.

use std::collections::BTreeSet;

use huntlog_machine::past::Caveat;
use huntlog_machine::{
    Event, EventKind, EventOutcome, EventType, Hunt, HuntDefinition, LATEST_LEVEL, RulingKind,
    answer_hash, encode_raise_level,
};
use proptest::prelude::*;
use proptest::sample::select;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;

use super::consumer::Consumer;
use super::keys::KEYS;
use super::plays::{
    CLUES, Entries, Game, HUNT, PLAYERS, any_play, any_status, definition, ruling, seconds,
};
use super::what_if::{amend, board, is_nothing, what_if};
use crate::support::{attempt, claim, event};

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

/// Generates the organisers' events that name no offset, and no setting that an amendment fixes.
pub(super) fn any_ruling_by_hand() -> impl Strategy<Value = Event> {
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

pub(super) fn entries_with(
    rulings: impl Strategy<Value = Event> + 'static,
) -> impl Strategy<Value = Entries> {
    let events = prop::collection::vec(
        prop_oneof![5 => any_play(), 1 => any_other_play(), 1 => rulings],
        0..12,
    );
    prop::collection::vec((0..3_000_u64, events), 1..15)
}

#[derive(Debug, Clone)]
struct Case {
    /// The feature level of the hunt's creation, which decides its rules.
    level: u32,
    allow_negative_points: bool,
    /// Play, the changes of the amendment after it, and the number of events after which a first
    /// attempt at that amendment is interrupted.
    rounds: Vec<(Entries, Vec<Change>, usize)>,
    further: Entries,
}

fn any_case() -> impl Strategy<Value = Case> {
    let round = (
        entries_with(any_ruling_by_hand()),
        prop::collection::vec(any_change(), 1..4),
        prop_oneof![2 => Just(0), 1 => 1..8_usize],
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

/// Appends events `step_ms` later. As on a node, the clock gets an entry whenever something is due.
pub(super) fn append(game: &mut Game, step_ms: u64, events: Vec<Event>) -> Vec<String> {
    let time_ms = game.time_ms + step_ms;
    while let Some(due_ms) = game.replica.machine.view().next_due_ms()
        && due_ms <= time_ms
    {
        game.append(due_ms.saturating_sub(game.time_ms), Vec::new());
    }
    let reason = |outcome| match outcome {
        EventOutcome::Accepted { .. } => String::new(),
        rejected => format!("{rejected:?}"),
    };
    let outcomes = game.append(time_ms - game.time_ms, events);
    outcomes.iter().map(reason).collect()
}

/// Returns the entries without the rejected events that no amendment judges again.
pub(super) fn play(game: &mut Game, entries: &Entries) -> Entries {
    let mut judged = entries.clone();
    for (step_ms, events) in &mut judged {
        let mut rejections = append(game, *step_ms, events.clone()).into_iter();
        events.retain(|event| {
            let kind = event.kind.event_type();
            rejections.next().unwrap().is_empty()
                || matches!(kind, EventType::ClueAttempted | EventType::TreasureClaimed)
        });
    }
    judged
}

/// Returns whether `game` has a solve whose right answer the twin rejects by the clue's limits. I36
/// excepts that if the player had the solve then, and the limits have stayed. `hunts` has the real hunt
/// after each entry.
pub(super) fn has_solve_beyond_limits(game: &Game, hunts: &[Hunt], judged: &Entries) -> bool {
    let definition = game.hunt().definition();
    let mut twin = Game::new(LATEST_LEVEL, definition.clone());
    let mut rejected = BTreeSet::new();
    for (index, (step_ms, events)) in judged.iter().enumerate() {
        let rejections = append(&mut twin, *step_ms, events.clone());
        for (event, rejection) in events.iter().zip(rejections) {
            let is_limited =
                rejection.contains("LockedOut") || rejection.contains("AttemptsExhausted");
            let (EventKind::ClueAttempted { clue: id, answer }, true) = (&event.kind, is_limited)
            else {
                continue;
            };
            let clue = definition.clues.iter().find(|clue| clue.id == *id).unwrap();
            let hash = clue
                .answer_rule(definition.answer_rule)
                .hash(&clue.answer_salt, answer);
            let had_same_limits = hunts[index..]
                .iter()
                .flat_map(|hunt| hunt.definition().clues)
                .filter(|old| old.id == *id)
                .all(|old| old.lockout == clue.lockout && old.max_attempts == clue.max_attempts);
            let solve = (event.player.clone(), id.clone());
            if had_same_limits
                && clue.answer_hashes.contains(&hash)
                && solves(&hunts[index]).contains(&solve)
            {
                rejected.insert(solve);
            }
        }
    }
    let (real, of_twin) = (solves(game.hunt()), solves(twin.hunt()));
    real.difference(&of_twin)
        .any(|solve| rejected.contains(solve))
}

/// Counts the credits by hand that a revocation of the same solve follows.
pub(super) fn revoked_credits(entries: &Entries) -> usize {
    let (mut credited, mut count) = (BTreeSet::new(), 0);
    for event in entries.iter().flat_map(|(_, events)| events) {
        if let EventKind::Ruling(ruling) = &event.kind {
            let solve = (&event.player, &ruling.clue);
            match ruling.kind {
                RulingKind::ClueCredited { .. } => _ = credited.insert(solve),
                RulingKind::ClueRevoked => count += usize::from(credited.remove(&solve)),
                _ => {}
            }
        }
    }
    count
}

/// The kinds of events and the keys that the amendments of some cases have had.
#[derive(Default)]
struct Covered {
    kinds: BTreeSet<EventType>,
    applied: BTreeSet<&'static str>,
    refused: BTreeSet<String>,
}

fn run(case: Case, covered: &mut Covered) {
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
    let created = |definition| {
        let mut game = Game::new(case.level, definition);
        game.replica.apply(0, &[encode_raise_level(LATEST_LEVEL)]);
        game
    };
    let (mut game, mut last, mut applied) = (created(first.clone()), first, Vec::new());
    let mut judged = Entries::new();
    for (entries, changes, interrupted_after) in &case.rounds {
        judged.extend(play(&mut game, entries));
        let (mut changed, solved) = (game.hunt().definition(), solves(game.hunt()));
        let keys = apply(&mut changed, changes, case.level);
        let mut asked = what_if(&game.replica, HUNT, &changed, &[]).amendment;
        if !asked.refusals.is_empty() {
            assert_eq!((asked.events, asked.event_count), (Vec::new(), 0));
            let key = |it: &String| it.split_once(':').unwrap().0.to_owned();
            covered.refused.extend(asked.refusals.iter().map(key));
            continue;
        }
        (covered.kinds).extend(asked.events.iter().map(|it| it.kind.event_type()));
        asked.events.truncate(*interrupted_after);
        let mut consumer = Consumer::of_queries(&game);
        game.append(0, asked.events);
        amend(&mut game, &changed, &[]);
        append(&mut game, 0, Vec::new());
        consumer.follow(&game);
        let queried = Consumer::of_queries(&game);
        assert_eq!(
            (consumer.open, consumer.solved),
            (queried.open, queried.solved),
            "I44"
        );
        asked.caveats.retain(|caveat| *caveat != Caveat::StartsHunt);
        assert!(is_nothing(&what_if(&game.replica, HUNT, &changed, &[])));
        if keys == ["Clue.answers"] {
            let now = solves(game.hunt());
            assert!(solved.is_subset(&now), "an added answer has taken a solve");
        }
        // Before the start, a limit of players changes without undoing a registration.
        if matches!(asked.caveats[..], [.., Caveat::SolvesKept(_)]) || changed.max_players != 4 {
            return;
        }
        assert_eq!(asked.caveats, []);
        apply(&mut last, changes, case.level);
        applied.extend(keys);
    }
    let mut twin = created(last);
    let accepted = play(&mut twin, &judged);
    // The twin's organisers would not have taken back a credit that it has rejected. `undo` tests that.
    if revoked_credits(&accepted) != revoked_credits(&judged) {
        return;
    }
    assert_eq!(state(&game), state(&twin));

    for (step_ms, events) in case.further {
        let [outcomes, of_twin] =
            [&mut game, &mut twin].map(|game| append(game, step_ms, events.clone()));
        assert_eq!(
            (outcomes, state(&game)),
            (of_twin, state(&twin)),
            "{events:?}"
        );
    }
    covered.applied.extend(applied);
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
    for _ in 0..300 {
        run(
            any_case().new_tree(&mut runner).unwrap().current(),
            &mut covered,
        );
    }
    assert_eq!(covered.kinds.len(), 10, "{:?}", covered.kinds);
    let never_applied = KEYS.iter().filter(|it| !covered.applied.contains(it.0));
    assert_eq!(
        Vec::from_iter(never_applied.map(|it| it.0)),
        ["HuntDefinition.max_players"]
    );
    assert_eq!(
        Vec::from_iter(covered.refused),
        [
            "clues[e] (removed)",
            "freeze_at",
            "max_players",
            "starts_at"
        ]
    );
}
