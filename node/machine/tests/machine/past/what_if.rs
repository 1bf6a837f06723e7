//! The oracles of what-if: no change makes no difference; a change gives the scoreboard of a hunt
//! that had it from the start; and so does the amendment.

use std::collections::BTreeSet;

use huntlog_machine::past::{Caveat, Form, Question, Verdict, WhatIf};
use huntlog_machine::{
    EventOutcome, EventType, Hunt, HuntDefinition, HuntState, LATEST_LEVEL, RulingKind, Setting,
    answer_hash, encode_raise_level,
};
use proptest::prelude::*;

use super::Shelf;
use super::plays::{
    CLUES, Entries, Game, HUNT, any_entries, any_play, definition, entries_of, plain_definition,
    ruling, seconds,
};
use crate::support::{Replica, attempt};

/// Returns a question that overrules corrections. Without a change, it asks for a repair.
pub(super) fn question(
    real: &Hunt,
    definition: &HuntDefinition,
    named: &[(&str, Setting)],
) -> Question {
    let sorted = |mut definition: HuntDefinition| {
        (definition.clues.iter_mut()).for_each(|it| it.answer_hashes.sort_unstable());
        definition
    };
    let is_repair = named.is_empty() && sorted(real.definition()) == sorted(definition.clone());
    Question {
        definition: definition.clone(),
        form: if is_repair {
            Form::Repair
        } else {
            Form::Options
        },
        named: BTreeSet::from_iter(named.iter().map(|it| (it.0.to_owned(), it.1))),
        overrules: true,
        listed: 0..1_000,
        level: LATEST_LEVEL,
    }
}

pub(crate) fn what_if(
    replica: &Replica,
    hunt: &str,
    definition: &HuntDefinition,
    named: &[(&str, Setting)],
) -> WhatIf {
    let mut past = Shelf::of(replica).past(hunt);
    let real = past.hunt().clone();
    let question = question(&real, definition, named);
    past.what_if(past.present(), &real, &question).unwrap()
}

pub(super) fn answer(text: &str) -> Setting {
    Setting::Answer(answer_hash(b"salt", text))
}

pub(super) fn keeps_solves(what_if: &WhatIf) -> bool {
    let mut caveats = what_if.amendment.caveats.iter();
    caveats.any(|it| matches!(it, Caveat::SolvesKept(_)))
}

/// Returns the scoreboard without offsets, which differ between two logs.
pub(super) fn board(hunt: &Hunt) -> Vec<(String, i64, u32, Option<u64>)> {
    let rows = hunt.scoreboard(0, usize::MAX).rows.into_iter();
    rows.map(|row| {
        (
            row.player.to_owned(),
            row.signed_points,
            row.solved,
            row.last_solve.map(|it| it.time_ms),
        )
    })
    .collect()
}

pub(super) fn amend(
    game: &mut Game,
    definition: &HuntDefinition,
    named: &[(&str, Setting)],
) -> WhatIf {
    let what_if = what_if(&game.replica, HUNT, definition, named);
    assert_eq!(
        what_if.amendment.state_revision,
        game.hunt().state_revision()
    );
    let outcome = game.append(0, what_if.amendment.events.clone());
    assert!(
        outcome
            .iter()
            .all(|outcome| matches!(outcome, EventOutcome::Accepted { .. }))
    );
    what_if
}

pub(super) fn is_nothing(what_if: &WhatIf) -> bool {
    (
        what_if.outcome_count,
        what_if.ranks.len(),
        what_if.amendment.event_count,
    ) == (0, 0, 0)
}

/// Drops the hints that a hunt of `definition` rejects, since they count under no other either.
fn without_refused_hints(level: u32, definition: &HuntDefinition, mut entries: Entries) -> Entries {
    let mut game = Game::new(level, definition.clone());
    for (step_ms, events) in &mut entries {
        let outcomes = game.append(*step_ms, events.clone());
        let mut outcomes = outcomes.iter();
        events.retain(|event| {
            matches!(outcomes.next(), Some(EventOutcome::Accepted { .. }))
                || event.kind.event_type() != EventType::HintTaken
        });
    }
    entries
}

/// Changes one thing. The first four kinds are those that have rulings of their own.
fn change(definition: &mut HuntDefinition, (kind, clue, number): (u8, usize, u32)) {
    let clue = &mut definition.clues[clue];
    match kind {
        0 => clue.answer_hashes.push(answer_hash(b"salt", "x")),
        1 => clue.answer_hashes = vec![answer_hash(b"salt", "y")],
        2 => clue.points = 7 * number,
        3 => clue.max_attempts = number,
        4 => definition.treasures[0].limit = 1 + number,
        5 => definition.ends_at = seconds(41 + 10 * i64::from(number)),
        _ => clue.lockout = None,
    }
}

fn any_change(kinds: u8) -> impl Strategy<Value = (u8, usize, u32)> {
    (0..kinds, 0..CLUES.len(), 0..4_u32)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    /// The numbers of verdicts are compared with the record, so that both folds cannot err alike.
    #[test]
    fn an_empty_change_yields_no_differences(entries in any_entries()) {
        let game = Game::new(LATEST_LEVEL, definition()).play(&entries);
        let what_if = what_if(&game.replica, HUNT, &game.hunt().definition(), &[]);
        prop_assert!(is_nothing(&what_if) && what_if.amendment.caveats.is_empty(), "{what_if:?}");

        let count = |verdict| what_if.matrix.get(&(EventType::ClueAttempted, verdict, verdict)).copied().unwrap_or(0);
        let accepted: u32 = game.hunt().players().map(|it| it.attempts().map(|(_, count)| count).sum::<u32>()).sum();
        let sent = entries.iter().flat_map(|(_, events)| events).filter(|it| it.kind.event_type() == EventType::ClueAttempted);
        prop_assert_eq!(count(Verdict::Solved) + count(Verdict::Wrong), u64::from(accepted));
        prop_assert_eq!(what_if.matrix.values().sum::<u64>(), sent.count() as u64 + 1);
    }

    #[test]
    fn a_change_gives_the_scoreboard_of_a_hunt_that_had_it_from_the_start(
        entries in entries_of(any_play()),
        changes in prop::collection::vec(any_change(7), 1..4),
        level in prop_oneof![3 => Just(LATEST_LEVEL), 1 => 1..LATEST_LEVEL],
    ) {
        let first = if level == LATEST_LEVEL { definition() } else { plain_definition() };
        let mut changed = first.clone();
        changes.into_iter().for_each(|it| change(&mut changed, it));
        let judged = without_refused_hints(level, &first, entries.clone());
        let wanted = board(Game::new(level, changed.clone()).play(&judged).hunt());

        let mut game = Game::new(level, first).play(&entries);
        game.replica.apply(0, &[encode_raise_level(LATEST_LEVEL)]);
        let before = board(game.hunt());
        let what_if = amend(&mut game, &changed, &[]);
        prop_assume!(!keeps_solves(&what_if) && what_if.amendment.refusals.is_empty());
        // Registrations keep their recorded outcomes.
        prop_assume!(before.len() == wanted.len());
        for ((player, points, ..), rank) in wanted.iter().zip(1..) {
            let told = what_if.ranks.iter().find(|it| *it.player == **player).and_then(|it| it.after);
            let kept = || before.iter().zip(1..).find(|(row, _)| row.0 == *player).map(|(row, rank)| (rank, row.1));
            prop_assert_eq!(told.map(|it| (it.rank, it.signed_points)).or_else(kept), Some((rank, *points)));
        }
        let state = game.hunt().state();
        game.append(0, Vec::new());
        let caveats = Vec::from_iter((game.hunt().state() != state).then_some(Caveat::FinishesHunt));
        prop_assert_eq!((board(game.hunt()), what_if.amendment.caveats), (wanted, caveats));
    }

    #[test]
    fn amendments_accumulate_and_can_be_reverted(
        entries in entries_of(any_play()),
        changes in prop::collection::vec(any_change(4), 1..4),
    ) {
        let mut game = Game::new(LATEST_LEVEL, definition()).play(&entries);
        let (original, mut changed) = (board(game.hunt()), definition());
        let judged = without_refused_hints(LATEST_LEVEL, &definition(), entries);
        for one in changes {
            change(&mut changed, one);
            prop_assume!(!keeps_solves(&amend(&mut game, &changed, &[])));
            prop_assert_eq!(board(game.hunt()), board(Game::new(LATEST_LEVEL, changed.clone()).play(&judged).hunt()));
            prop_assert!(is_nothing(&what_if(&game.replica, HUNT, &changed, &[(CLUES[one.1], Setting::Points)])));
        }
        prop_assume!(!keeps_solves(&amend(&mut game, &definition(), &[])));
        prop_assert_eq!(board(game.hunt()), original);
    }
}

#[test]
fn naming_a_clue_applies_its_added_answer_retroactively() {
    let mut game = Game::new(LATEST_LEVEL, definition());
    game.append(
        5_000,
        vec![attempt(HUNT, "p", "a", "x"), attempt(HUNT, "p", "b", "b")],
    );
    let add = vec![answer_hash(b"salt", "x")];
    game.append(
        0,
        vec![
            ruling(
                "",
                "a",
                RulingKind::AnswersChanged {
                    add,
                    remove: Vec::new(),
                },
            ),
            attempt(HUNT, "q", "a", "x"),
        ],
    );
    let present = game.hunt().definition();
    assert!(is_nothing(&what_if(&game.replica, HUNT, &present, &[])));

    let amended = amend(&mut game, &present, &[("a", answer("x"))]);
    let outcomes = amended
        .outcomes
        .iter()
        .map(|it| (it.subject.as_str(), it.offset.is_some(), it.after));
    assert!(outcomes.eq([("a", true, Verdict::Solved), ("b", false, Verdict::Solved)]));
    assert_eq!(board(game.hunt())[0], ("p".to_owned(), 20, 2, Some(6_001)));
    assert!(is_nothing(&what_if(
        &game.replica,
        HUNT,
        &present,
        &[("a", answer("x"))]
    )));
}

#[test]
fn an_earlier_start_counts_early_attempts() {
    let mut game = Game::new(LATEST_LEVEL, definition());
    game.append(
        2_000,
        vec![attempt(HUNT, "q", "a", "a"), attempt(HUNT, "p", "a", "a")],
    );
    game.append(9_000, Vec::new());
    let what_if = amend(
        &mut game,
        &HuntDefinition {
            starts_at: seconds(2),
            ..definition()
        },
        &[],
    );
    assert_eq!(what_if.amendment.caveats, []);
    assert_eq!(game.hunt().started_ms(), Some(2_000));
    // Both attempts lie before the same offset, and their order still breaks the tie.
    assert!(board(game.hunt()).iter().map(|row| (&*row.0, row.1)).eq([
        ("q", 10),
        ("p", 10),
        ("s", 0)
    ]));
}

pub(super) fn points_of(game: &Game, player: &str) -> i64 {
    board(game.hunt())
        .iter()
        .find(|row| row.0 == player)
        .unwrap()
        .1
}

#[test]
fn amended_points_keep_a_replaced_answer_and_apply_to_a_revoke() {
    let mut game = Game::new(LATEST_LEVEL, definition());
    game.append(5_000, vec![attempt(HUNT, "p", "a", "a")]);
    let [add, remove] = ["x", "a"].map(|answer| vec![answer_hash(b"salt", answer)]);
    game.append(
        0,
        vec![ruling("", "a", RulingKind::AnswersChanged { add, remove })],
    );
    let mut changed = game.hunt().definition();
    changed.clues[0].points = 50;
    amend(&mut game, &changed, &[]);
    assert_eq!(points_of(&game, "p"), 50);
    game.append(0, vec![ruling("p", "a", RulingKind::ClueRevoked)]);
    assert_eq!(points_of(&game, "p"), 0);
}

#[test]
fn adding_an_answer_revokes_no_solve() {
    let mut game = Game::new(LATEST_LEVEL, definition());
    game.append(5_000, vec![attempt(HUNT, "p", "a", "a")]);
    let [add, remove] = ["new", "a"].map(|answer| vec![answer_hash(b"salt", answer)]);
    game.append(
        0,
        vec![ruling("", "a", RulingKind::AnswersChanged { add, remove })],
    );
    let mut changed = game.hunt().definition();
    changed.clues[0]
        .answer_hashes
        .push(answer_hash(b"salt", "neu"));
    amend(&mut game, &changed, &[("a", answer("neu"))]);
    assert_eq!(
        points_of(&game, "p"),
        10,
        "the replaced answer was right at the time"
    );

    // With x as an answer, the attempts at the locked clue would use up its limit.
    let mut first = definition();
    first.clues[1].max_attempts = 1;
    let mut game = Game::new(LATEST_LEVEL, first.clone());
    let attempts = [("a", "x"), ("b", "no"), ("a", "a"), ("b", "b")];
    game.append(
        5_000,
        attempts.map(|it| attempt(HUNT, "p", it.0, it.1)).into(),
    );
    first.clues[0].answer_hashes.push(answer_hash(b"salt", "x"));
    assert_eq!(
        amend(&mut game, &first, &[]).amendment.caveats,
        [Caveat::SolvesKept(1)]
    );
    first.clues[0].points += 1;
    assert_eq!(amend(&mut game, &first, &[]).amendment.caveats, []);
    assert_eq!(points_of(&game, "p"), 21);
}

#[test]
fn an_end_that_has_passed_finishes_the_hunt_and_a_later_one_is_then_refused() {
    let mut game = Game::new(LATEST_LEVEL, definition());
    game.append(50_000, vec![attempt(HUNT, "p", "a", "a")]);
    let ending = |at| HuntDefinition {
        ends_at: seconds(at),
        ..definition()
    };
    assert_eq!(
        amend(&mut game, &ending(45), &[]).amendment.caveats,
        [Caveat::FinishesHunt]
    );
    game.append(0, Vec::new());
    assert_eq!(
        (points_of(&game, "p"), game.hunt().state()),
        (0, HuntState::Finished)
    );
    let refusals = amend(&mut game, &ending(90), &[]).amendment.refusals;
    assert!(
        refusals[0].starts_with("ends_at: the hunt is finished"),
        "{refusals:?}"
    );
}

#[test]
fn amending_pre_level_6_solves_matches_a_fresh_replay() {
    let attempts = [("a", "a"), ("c", "c"), ("b", "b"), ("e", "x"), ("d", "d")];
    let entries = attempts
        .map(|(clue, answer)| (4_000, vec![attempt(HUNT, "q", clue, answer)]))
        .to_vec();
    let mut changed = plain_definition();
    change(&mut changed, (0, 4, 0));
    change(&mut changed, (1, 0, 0));

    let mut game = Game::new(1, plain_definition()).play(&entries);
    game.replica.apply(0, &[encode_raise_level(LATEST_LEVEL)]);
    assert_eq!(amend(&mut game, &changed, &[]).amendment.caveats, []);
    assert_eq!(
        board(game.hunt()),
        board(Game::new(1, changed).play(&entries).hunt())
    );
}
