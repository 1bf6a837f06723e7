//! Amendments that take several entries. The hunt waits for their end, and any node can finish them.

use huntlog_machine::{
    CommandRef, Demand, Event, EventKind, EventOutcome, EventType, Hunt, HuntDefinition,
    LATEST_LEVEL, Limits, RejectReason, RulingKind, Setting, encode_batch,
    limits::AMENDMENT_ENTRY_EVENTS_MAX,
};

use super::live::{advance, begin};
use super::plays::{Game, HUNT, definition, ruling, seconds};
use super::what_if::{board, is_nothing, points_of, question, what_if};
use super::{Shelf, describe};
use crate::support::{attempt, batch, event, register};

pub(super) fn append_accepted(game: &mut Game, events: Vec<Event>) {
    let outcomes = game.append(0, events.clone());
    for (event, outcome) in events.iter().zip(&outcomes) {
        let is_accepted = matches!(outcome, EventOutcome::Accepted { .. });
        assert!(is_accepted, "{event:?}: {outcome:?}");
    }
}

fn seen_by_public(game: &Game) -> impl PartialEq + std::fmt::Debug + use<> {
    let hunt = game.hunt().frozen().map_or(game.hunt(), |it| &it.hunt);
    (board(hunt), hunt.definition())
}

/// Appends the first entry of an amendment.
pub(super) fn begin_amending(
    game: &mut Game,
    wanted: &HuntDefinition,
    named: &[(&str, Setting)],
    size: usize,
) {
    let mut past = Shelf::of(&game.replica).past(HUNT);
    let asked = question(game.hunt(), wanted, named);
    let mut comparison = (past.begin_comparison(past.present(), game.hunt(), &asked)).unwrap();
    advance(game, &mut comparison).unwrap();
    append_accepted(game, comparison.next_entry(size).events);
}

/// Amends in entries of `size` events. After every second entry, a new leader that knows only the log
/// goes on. Until the end, the hunt accepts no play, and the public sees no change.
pub(super) fn amend_in_entries(
    game: &mut Game,
    wanted: &HuntDefinition,
    named: &[(&str, Setting)],
    size: usize,
) {
    let public = seen_by_public(game);
    // The events that restate settings are few, and so always in the first entry.
    begin_amending(game, wanted, named, size + named.len());
    let mut comparison = None;
    for number in 0..1_000 {
        if game.hunt().amending().is_none() {
            return;
        }
        assert_eq!(seen_by_public(game), public, "I36: the public sees a half");
        let restored = Hunt::restore(&game.snapshot()[..], &Limits::default(), HUNT);
        let restored = restored.unwrap().unwrap();
        assert!(restored.amending().is_some());
        assert_eq!(describe(&restored, 0), describe(game.hunt(), 0));
        let disturbances = vec![
            event(HUNT, "", EventKind::HuntResumed),
            event(HUNT, "", EventKind::HuntStarted),
            event(
                HUNT,
                "",
                EventKind::HuntCancelled {
                    reason: String::new(),
                },
            ),
            ruling("", "", RulingKind::ScoreboardThawed),
            attempt(HUNT, "s", "a", "a"),
            ruling("p", "a", RulingKind::ClueRevoked),
        ];
        let outcomes = game.append(0, disturbances);
        assert!((outcomes.iter()).all(|it| matches!(it, EventOutcome::Rejected(_))));

        if number % 2 == 0 {
            comparison = Some(begin(game, &game.hunt().definition()));
        }
        let comparison = comparison.as_mut().unwrap();
        advance(game, comparison).expect("its own entry causes no replay");
        append_accepted(game, comparison.next_entry(size).events);
    }
    panic!("the amendment does not end");
}

/// Returns a hunt in which `p` and `q` have solved `a`, and a definition with other points for that.
fn solved() -> (Game, HuntDefinition) {
    let mut game = Game::new(LATEST_LEVEL, definition());
    game.append(
        5_000,
        ["p", "q"].map(|it| attempt(HUNT, it, "a", "a")).into(),
    );
    let mut changed = definition();
    changed.clues[0].points = 7;
    (game, changed)
}

fn half_amended() -> (Game, HuntDefinition) {
    let (mut game, changed) = solved();
    game.append(0, vec![event(HUNT, "", EventKind::HuntPaused)]);
    begin_amending(&mut game, &changed, &[], 3);
    assert_eq!(["p", "q"].map(|it| points_of(&game, it)), [7, 10]);
    (game, changed)
}

fn finish(game: &mut Game) {
    let rest = what_if(&game.replica, HUNT, &game.hunt().definition(), &[]);
    append_accepted(game, rest.amendment.events);
}

#[test]
fn a_full_node_lets_an_amendment_end_but_not_begin() {
    let demand_of_rest = |game: &Game, wanted: &HuntDefinition| {
        let events = what_if(&game.replica, HUNT, wanted, &[]).amendment.events;
        let command = encode_batch(&batch("amender", 1, 1, events));
        let command = CommandRef::decode(command.bytes()).unwrap();
        game.replica.machine.demand_of(&command)
    };
    let (game, changed) = solved();
    assert_eq!(demand_of_rest(&game, &changed), Demand::State);
    let (game, _) = half_amended();
    let wanted = game.hunt().definition();
    assert_eq!(demand_of_rest(&game, &wanted), Demand::Progress);
}

#[test]
fn an_amendment_has_its_target_first_and_its_end_last() {
    let (game, changed) = solved();
    let events = what_if(&game.replica, HUNT, &changed, &[]).amendment.events;
    assert_eq!(events[0].kind, {
        let mut begun = ruling(
            "",
            "",
            RulingKind::AmendmentBegun {
                target: changed.into(),
                is_of_file: false,
            },
        )
        .kind;
        if let EventKind::Ruling(ruling) = &mut begun {
            ruling.of_amendment = true;
        }
        begun
    });
    let last = events.last().unwrap().kind.event_type();
    assert_eq!(last, EventType::AmendmentEnded);
}

#[test]
fn a_running_hunt_takes_only_an_amendment_that_fits_into_one_entry() {
    let (mut game, changed) = solved();
    let mut comparison = begin(&game, &changed);
    advance(&game, &mut comparison).unwrap();
    let count = comparison.what_if().amendment.events.len();
    assert_eq!(comparison.next_entry(count).events.len(), count);
    let refused = comparison.next_entry(count - 1);
    assert_eq!(refused.events, []);
    assert!(refused.refusals[0].ends_with("pause the hunt first"));

    game.append(0, vec![event(HUNT, "", EventKind::HuntPaused)]);
    advance(&game, &mut comparison).unwrap();
    assert_eq!(comparison.next_entry(count - 1).events.len(), count - 1);
}

#[test]
fn the_verdict_on_memory_is_the_same_before_and_after_a_pause() {
    let (mut game, changed) = solved();
    for is_paused in [false, true] {
        if is_paused {
            game.append(0, vec![event(HUNT, "", EventKind::HuntPaused)]);
        }
        let mut comparison = begin(&game, &changed);
        advance(&game, &mut comparison).unwrap();
        let count = comparison.what_if().amendment.events.len();
        let fits = |events_max, bytes_max| {
            let verdict = comparison.check_memory_to_amend::<()>(events_max, bytes_max);
            verdict.is_ok()
        };
        let of_one_entry = comparison.size_bytes();
        let of_several = of_one_entry + 2 * game.hunt().size_bytes();
        assert!(fits(count, of_one_entry));
        assert!(!fits(count - 1, of_several - 1));
        assert!(fits(count - 1, of_several));
    }
}

#[test]
#[ignore = "slow: scripts/test --ci"]
fn one_entry_holds_25_000_corrections() {
    let (mut game, changed) = solved();
    // Each player takes two, and the amendment three events of its own.
    let players = (AMENDMENT_ENTRY_EVENTS_MAX - 3) / 2;
    assert!(players >= 12_500);
    let solve = |id: String| [register(HUNT, &id), attempt(HUNT, &id, "a", "a")];
    game.append(
        0,
        (2..players).flat_map(|it| solve(it.to_string())).collect(),
    );
    let amendment = what_if(&game.replica, HUNT, &changed, &[]).amendment;
    assert_eq!(amendment.event_count, 2 * players as u64 + 3);

    game.append(0, solve("last".to_owned()).into());
    let refusals = what_if(&game.replica, HUNT, &changed, &[])
        .amendment
        .refusals;
    let size = format!("takes {} events", 2 * players + 5);
    assert!(refusals[0].contains(&size), "{refusals:?}");
}

#[test]
fn the_clock_waits_for_the_end_of_an_amendment() {
    let (mut game, changed) = half_amended();
    game.append(40_000, Vec::new());
    assert_eq!(changed.freeze_at, seconds(40));
    finish(&mut game);
    assert!(game.hunt().frozen().is_none());
    game.append(0, Vec::new());
    let frozen = board(&game.hunt().frozen().unwrap().hunt);
    assert_eq!([frozen[0].1, frozen[1].1], [7, 7]);
    assert!(is_nothing(&what_if(&game.replica, HUNT, &changed, &[])));
}

#[test]
fn another_change_waits_for_the_end_of_an_amendment() {
    let (mut game, mut other) = half_amended();
    other.clues[1].points = 1;
    let refusals = what_if(&game.replica, HUNT, &other, &[]).amendment.refusals;
    assert_eq!(refusals, ["hunt: another amendment has not ended yet"]);

    let by_hand = super::by_hand::redefinition(other);
    let outcomes = game.append(0, vec![by_hand]);
    let reason = RejectReason::AmendmentUnfinished;
    assert!(matches!(outcomes.iter().next(), Some(EventOutcome::Rejected(it)) if it == reason));
}

#[test]
fn an_erasure_does_not_wait() {
    let (mut game, _) = half_amended();
    append_accepted(&mut game, vec![ruling("q", "", RulingKind::PlayerErased)]);
    finish(&mut game);
    assert_eq!(points_of(&game, "q"), 7);
}

#[test]
fn an_amendment_that_is_ended_by_hand_needs_a_repair() {
    let (mut game, _) = half_amended();
    let mut ended = ruling("", "", RulingKind::AmendmentEnded);
    if let EventKind::Ruling(ruling) = &mut ended.kind {
        ruling.of_amendment = true;
    }
    append_accepted(&mut game, vec![ended]);
    finish(&mut game);
    assert_eq!(["p", "q"].map(|it| points_of(&game, it)), [10, 10]);
}
