//! I21: the answer for a moment equals the state after applying the log through that moment,
//! whichever state the fold begins from.

use std::ops::ControlFlow;

use huntlog_machine::limits::{CHECKPOINT_CHANGES_MIN, FOLD_CHANGES_PER_POLL};
use huntlog_machine::past::{Bounds, Moment, Origin, PastError};
use huntlog_machine::{LATEST_LEVEL, Limits, Machine, encode_raise_level};
use proptest::prelude::*;

use super::plays::{
    Entries, Game, HUNT, any_latest_entries, any_play, definition, entries_of, plain_definition,
};
use super::{Shelf, describe};
use crate::support::{attempt, create, custom};

/// The state after an entry, or after a part of one.
struct Truth {
    end_offset: u64,
    revision: u64,
    time_ms: u64,
    text: String,
}

fn truth(game: &Game) -> Truth {
    let (view, hunt) = (game.replica.machine.view(), game.hunt());
    Truth {
        end_offset: view.end_offset(),
        revision: hunt.revision(),
        time_ms: view.time_ms(),
        text: describe(hunt, view.time_ms()),
    }
}

/// Plays `entries`, and returns the state after each. The level is raised before entry `raise_at`.
fn play(game: &mut Game, entries: &Entries, raise_at: usize) -> Vec<Truth> {
    let mut truths = vec![truth(game)];
    for (number, (step_ms, events)) in entries.iter().enumerate() {
        if number == raise_at {
            game.replica.apply(0, &[encode_raise_level(LATEST_LEVEL)]);
            game.replica.blank();
        }
        game.append(*step_ms, events.clone());
        truths.push(truth(game));
    }
    truths
}

fn answer(
    shelf: &Shelf<'_>,
    moment: Moment,
) -> Result<(String, Origin), PastError<std::convert::Infallible>> {
    let mut past = shelf.past(HUNT);
    let point = past.locate(moment)?;
    let fold = past.fold_to(point)?;
    Ok((describe(fold.hunt(), point.time_ms), fold.origin))
}

/// Asks for each state by time, by offset and by revision, where that names it.
fn check(shelf: &Shelf<'_>, truths: &[Truth], order: impl Iterator<Item = usize>) {
    for number in order {
        let (truth, before) = (&truths[number], number.checked_sub(1).map(|it| &truths[it]));
        let moments = [
            truths
                .get(number + 1)
                .is_none_or(|next| next.time_ms > truth.time_ms)
                .then_some(Moment::TimeMs(truth.time_ms)),
            before
                .is_none_or(|it| it.end_offset < truth.end_offset)
                .then_some(Moment::Offset(truth.end_offset)),
            before
                .is_none_or(|it| it.revision < truth.revision)
                .then_some(Moment::Revision(truth.revision)),
        ];
        for moment in moments.into_iter().flatten() {
            assert_eq!(answer(shelf, moment).unwrap().0, truth.text, "{moment:?}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn every_moment_equals_straight_apply_from_any_checkpoint(entries in any_latest_entries()) {
        let mut game = Game::new(LATEST_LEVEL, definition());
        let truths = play(&mut game, &entries, usize::MAX);
        // Backwards no checkpoint is of use; forwards, each entry has left one.
        let shelf = Shelf::of(&game.replica);
        check(&shelf, &truths, (0..truths.len()).rev());
        check(&shelf, &truths, 0..truths.len());
        check(&Shelf::of(&game.replica), &truths, (0..truths.len()).step_by(7));
    }

    #[test]
    fn every_moment_equals_straight_apply_across_a_level_change(
        entries in entries_of(any_play()),
        level in 1..LATEST_LEVEL,
        raise_at in 0..30_usize,
    ) {
        let mut game = Game::new(level, plain_definition());
        let truths = play(&mut game, &entries, raise_at);
        check(&Shelf::of(&game.replica), &truths, (0..truths.len()).rev());
    }

    #[test]
    fn a_moment_within_an_entry_equals_a_log_that_ends_there(mut entries in any_latest_entries(), kept in 1..5_usize) {
        let whole = Game::new(LATEST_LEVEL, definition()).play(&entries);
        let last = entries.pop().unwrap();
        let mut cut = Game::new(LATEST_LEVEL, definition()).play(&entries);
        let outcome = cut.append(last.0, last.1.into_iter().take(kept).collect());
        if outcome.accepted() > 0 {
            let truth = truth(&cut);
            prop_assert_eq!(answer(&Shelf::of(&whole.replica), Moment::Offset(truth.end_offset)).unwrap().0, truth.text);
        }
    }

    /// The snapshot is also restored whole, which has to lead to the same end (I7).
    #[test]
    fn a_snapshot_replaces_deleted_history_in_a_fold(before in any_latest_entries(), after in any_latest_entries()) {
        let mut game = Game::new(LATEST_LEVEL, definition()).play(&before);
        let (first_index, snapshot) = (game.replica.log.len() as u64, game.snapshot());
        let mut truths = vec![truth(&game)];
        game.append(1, vec![create("third", plain_definition()), custom(HUNT, b"")]);
        truths.extend(play(&mut game, &after, usize::MAX));

        let mut restored = Machine::restore(&snapshot[..], Limits::default()).unwrap();
        game.replica.replay_into(&mut restored);
        prop_assert_eq!(restored.view().state_hash(), game.replica.machine.view().state_hash());

        let shelf = Shelf { first_index, snapshots: [(first_index, snapshot)].into(), ..Shelf::of(&game.replica) };
        check(&shelf, &truths, (1..truths.len()).rev());
        // A finished hunt rejects the custom event, so the time of its revision is deleted. The
        // revision then names the present if it still holds, and otherwise the earliest kept state.
        let (deleted, kept, present) = (&truths[0], &truths[1], truths.last().unwrap());
        if deleted.revision == kept.revision {
            let named = if present.revision == kept.revision { present } else { kept };
            prop_assert_eq!(&answer(&shelf, Moment::Revision(kept.revision)).unwrap().0, &named.text);
        }
        let Err(PastError::NotKept { earliest }) = answer(&shelf, Moment::TimeMs(1_001)) else { panic!("it is given up") };
        prop_assert!(answer(&shelf, Moment::Offset(earliest.end_offset)).is_ok());
    }
}

/// Returns a hunt with one wrong attempt in each of `entries` entries, among position reports.
fn long_game(entries: usize) -> Game {
    let events = vec![custom(HUNT, &[0; 500]), attempt(HUNT, "p", "e", "wrong")];
    let definition = huntlog_machine::HuntDefinition {
        ends_at: None,
        ..plain_definition()
    };
    Game::new(LATEST_LEVEL, definition).play(&vec![(5_000, events); entries])
}

#[test]
fn a_fold_reads_records_and_resumes_from_a_checkpoint() {
    let game = long_game(3_500);
    let shelf = Shelf::of(&game.replica);
    let folded = |revision| {
        let mut past = shelf.past(HUNT);
        let point = past.locate(Moment::Revision(revision)).unwrap();
        shelf.entries_read.set(0);
        (
            past.fold_to(point).unwrap().origin,
            past.changes_read(),
            shelf.entries_read.get(),
        )
    };
    // Only the entry with the creation is read.
    assert_eq!(folded(6_999), (Origin::Creation, 3_504, 1));
    for revision in (2_100..6_999).step_by(97) {
        let (origin, changes, entries) = folded(revision);
        assert!(
            origin == Origin::Checkpoint && changes <= CHECKPOINT_CHANGES_MIN && entries == 0,
            "{revision}"
        );
    }
    assert_eq!(folded(game.hunt().revision()), (Origin::Present, 0, 0));
}

#[test]
fn a_cancelled_fold_stops_within_64_changes() {
    let game = long_game(500);
    let shelf = Shelf::of(&game.replica);
    let mut past = shelf.past(HUNT);
    let (start, end) = (past.earliest().unwrap(), past.present());
    let mut fold = past.fold_to(start).unwrap();
    let (mut seen, mut after) = (0, 0);
    let stopped = past.advance(&mut fold, end, |_, _, _| {
        (seen, after) = (seen + 1, after + u64::from(shelf.is_abandoned.get()));
        shelf.is_abandoned.set(seen >= 130);
        ControlFlow::Continue(())
    });
    assert!(matches!(stopped, Err(PastError::Abandoned)));
    assert!(seen >= 130 && after < FOLD_CHANGES_PER_POLL && FOLD_CHANGES_PER_POLL == 64);
}

#[test]
fn attempts_that_are_too_short_for_a_regular_checkpoint_add_up() {
    let game = long_game(100);
    let moment = Moment::Revision(game.hunt().revision() - 2);
    let shelf = Shelf::of(&game.replica);
    let point = shelf.past(HUNT).locate(moment).unwrap();
    let (attempt, fold) = (0..100)
        .find_map(|attempt| {
            shelf.wants_checkpoint.set(true);
            shelf.polls_left.set(1);
            Some((attempt, shelf.past(HUNT).fold_to(point).ok()?))
        })
        .expect("an attempt reaches the point");
    assert!(attempt > 0);
    let (uninterrupted, _) = answer(&Shelf::of(&game.replica), moment).unwrap();
    assert_eq!(describe(fold.hunt(), point.time_ms), uninterrupted);
}

#[test]
fn moments_out_of_range_and_large_hunts_are_refused_with_figures() {
    let game = long_game(100);
    let (shelf, end) = (
        Shelf::of(&game.replica),
        game.replica.machine.view().end_offset(),
    );
    for moment in [
        Moment::Offset(end + 1),
        Moment::Revision(game.hunt().revision() + 1),
    ] {
        assert!(
            matches!(answer(&shelf, moment), Err(PastError::Future { present }) if present.end_offset == end)
        );
    }
    for moment in [
        Moment::Offset(0),
        Moment::Offset(1),
        Moment::Revision(0),
        Moment::TimeMs(1_000),
        Moment::TimeMs(0),
    ] {
        let Err(PastError::BeforeCreation { earliest }) = answer(&shelf, moment) else {
            panic!("{moment:?}")
        };
        assert_eq!(
            (earliest.end_offset, earliest.revision, earliest.time_ms),
            (2, 1, 1_001)
        );
    }
    for bounds in [
        Bounds {
            changes_max: 50,
            ..Bounds::default()
        },
        Bounds {
            state_bytes_max: 3_000,
            ..Bounds::default()
        },
    ] {
        let mut past = shelf.past_within(HUNT, bounds);
        let point = past.locate(Moment::Offset(end - 1)).unwrap();
        let Err(PastError::TooLarge {
            changes,
            state_bytes,
            ..
        }) = past.fold_to(point)
        else {
            panic!("{bounds:?}")
        };
        assert!(changes == bounds.changes_max + 1 || state_bytes > bounds.state_bytes_max);
    }
}

#[test]
fn damage_gives_an_error_or_a_longer_fold_but_never_a_wrong_state() {
    let mut game = long_game(10);
    let (early, early_index) = (game.snapshot(), game.replica.log.len() as u64);
    game.append(1, vec![attempt(HUNT, "p", "a", "a")]);
    let (late, late_index) = (game.snapshot(), game.replica.log.len() as u64);
    game.append(
        1,
        vec![custom(HUNT, &[0; 500]), attempt(HUNT, "q", "a", "a")],
    );
    let truth = truth(&game);
    game.append(1, vec![attempt(HUNT, "s", "a", "a")]);
    let moment = Moment::Offset(truth.end_offset);

    let snapshots = [(early_index, early), (late_index, late[..60].to_vec())].into();
    let shelf = Shelf {
        first_index: early_index,
        snapshots,
        ..Shelf::of(&game.replica)
    };
    assert_eq!(
        answer(&shelf, moment).unwrap(),
        (truth.text, Origin::Snapshot)
    );

    // Every byte of the changes that a record repeats is covered.
    let whole = game.replica.log[late_index as usize].record.clone();
    assert_eq!(whole[0], 2, "version");
    for place in 0..2 + usize::from(whole[1]) + 8 {
        let mut record = whole.to_vec();
        record[place] ^= 4;
        game.replica.log[late_index as usize].record = record.into();
        let answer = answer(&Shelf::of(&game.replica), moment);
        assert!(
            matches!(answer, Err(PastError::Damaged { index, .. }) if index == late_index),
            "{place}"
        );
    }
}
