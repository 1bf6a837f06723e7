//! Idempotency keys: within its window, a key is applied at most once (I3).

use huntlog_machine::{
    ApplyError, Batch, BatchOutcome, BatchResult, CommandResult, EarlierBatch, EncodedCommand,
    Event, EventKind, ExpectedRevision, KeyWindow, LEVEL_KEY_WINDOWS, LEVEL_KEYS, Limits, Machine,
    Refusal, committed, encode_batch, encode_raise_level, key_session,
};

use crate::forks::{fork, through_a_snapshot};
use crate::support::{Replica, attempt, batch, create, custom, event, register, small_definition};

const DAY_MS: u64 = 24 * 3_600_000;

fn keyed_batch(key: &str, identity: &str, events: Vec<Event>) -> Batch {
    batch(&key_session(identity, key), 0, 0, events)
}

fn keyed(identity: &str, key: &str, events: Vec<Event>) -> EncodedCommand {
    encode_batch(&keyed_batch(key, identity, events)).with_key(identity, KeyWindow::Day)
}

pub(crate) fn short(identity: &str, key: &str, events: Vec<Event>) -> EncodedCommand {
    encode_batch(&keyed_batch(key, identity, events)).with_key(identity, KeyWindow::Short)
}

pub(crate) fn send(replica: &mut Replica, stamp_ms: u64, command: &EncodedCommand) -> BatchResult {
    let mut applied = replica.apply(stamp_ms, std::slice::from_ref(command));
    match applied.results.remove(0) {
        CommandResult::Batch(result) => result,
        result => panic!("{result:?}"),
    }
}

fn note(replica: &mut Replica, stamp_ms: u64, identity: &str, key: &str) -> BatchResult {
    send(
        replica,
        stamp_ms,
        &keyed(identity, key, vec![custom("h", b"x")]),
    )
}

#[track_caller]
pub(crate) fn applied(result: BatchResult) -> BatchOutcome {
    match result {
        BatchResult::Applied(outcome) => outcome,
        other => panic!("{other:?}"),
    }
}

#[track_caller]
pub(crate) fn refusal(result: BatchResult) -> Refusal {
    match result {
        BatchResult::Refused(refusal) => refusal,
        other => panic!("{other:?}"),
    }
}

#[track_caller]
pub(crate) fn assert_repeats(result: BatchResult, first: &BatchOutcome) {
    let BatchResult::Duplicate(again) = result else {
        panic!("{result:?}");
    };
    assert_eq!(
        (again.log_index, again.time_ms),
        (first.log_index, first.time_ms)
    );
    assert!(again.iter().eq(first.iter()));
}

/// Returns a replica with the running hunt `h`, which the session `s` has made.
fn running(limits: Limits) -> (Replica, u64) {
    let mut replica = Replica::with_limits(limits);
    replica.apply(0, &[encode_raise_level(LEVEL_KEYS)]);
    let epoch = replica.epoch("s", "nonce");
    let started = event("h", "", EventKind::HuntStarted);
    let events = vec![
        create("h", small_definition()),
        started,
        register("h", "ada"),
    ];
    assert_eq!(
        applied(replica.append(0, &batch("s", epoch, 1, events))).accepted(),
        3
    );
    (replica, epoch)
}

/// Gives the fixture every result of a keyed batch but a full table.
pub(crate) fn use_keys(replica: &mut Replica, hunt: &str) {
    let many = vec![attempt(hunt, "nobody", "a", "a"), custom(hunt, b"x")];
    let commands = [
        keyed(OWNER, "first", vec![create(hunt, small_definition())]),
        keyed(OWNER, "first", vec![create(hunt, small_definition())]),
        keyed(OWNER, "first", many.clone()),
        keyed(OWNER, "second", many),
    ];
    replica.apply(0, &commands);
    assert_eq!(replica.machine.view().key_count(), 2);
}

/// The identity of the fixture's keys.
pub(crate) const OWNER: &str = "game";

#[test]
fn a_repeat_gets_the_first_outcome_also_after_a_snapshot_and_a_restore() {
    let (mut replica, _) = running(Limits::default());
    let guess = keyed("game", "k", vec![attempt("h", "ada", "a", "a")]);
    let first = applied(send(&mut replica, 5, &guess));
    let logged = replica.log.last().unwrap().clone();
    let mut events = committed::events(logged.entry.as_ref().unwrap(), &logged.record).unwrap();
    let session = &key_session("game", "k");
    let origin = committed::Origin::Client {
        session,
        sequence: 0,
    };
    assert_eq!(events.next().unwrap().unwrap().origin, origin);

    assert_repeats(send(&mut replica, 6, &guess), &first);
    through_a_snapshot(&mut replica);
    assert_repeats(send(&mut replica, 7, &guess), &first);
    fork(&mut replica, "parent", 1 << 40);
    assert_repeats(send(&mut replica, 8, &guess), &first);
    assert_eq!(replica.machine.view().end_offset(), 4);
    applied(note(&mut replica, 9, "game", "after the restore"));
    replica.replay_into(&mut Machine::new(Default::default(), Limits::default()));
}

#[test]
fn a_used_key_refuses_other_events_but_only_of_its_own_identity() {
    let (mut replica, _) = running(Limits::default());
    let first = applied(note(&mut replica, 0, "game", "k"));
    let other = |identity| keyed(identity, "k", vec![custom("h", b"other")]);
    let earlier = EarlierBatch {
        log_index: first.log_index,
        time_ms: first.time_ms,
        first_offset: Some(3),
    };
    assert_eq!(
        refusal(send(&mut replica, 0, &other("game"))),
        Refusal::KeyReused(earlier)
    );
    applied(send(&mut replica, 0, &other("rival")));
    assert_ne!(key_session("game", "k"), key_session("gam", "ek"));

    // A session cannot touch the key by taking its name.
    let name = key_session("game", "k");
    let epoch = replica.epoch(&name, "nonce");
    applied(replica.append(0, &batch(&name, epoch, 1, vec![custom("h", b"x")])));
    assert_repeats(note(&mut replica, 0, "game", "k"), &first);
}

#[test]
fn a_large_outcome_is_read_from_the_log() {
    let (mut replica, _) = running(Limits::default());
    let pair = [custom("h", b"x"), attempt("h", "nobody", "a", "a")];
    let large = keyed(
        "game",
        "k",
        pair.iter().cycle().take(200).cloned().collect(),
    );
    let first = applied(send(&mut replica, 0, &large));
    let BatchResult::DuplicateDropped {
        log_index: Some(index),
    } = send(&mut replica, 0, &large)
    else {
        panic!("it is in memory");
    };
    assert_repeats(
        BatchResult::Duplicate(replica.recorded(index, &large).unwrap()),
        &first,
    );
}

#[test]
fn a_revision_mismatch_is_repeated_although_the_revision_holds_by_then() {
    let (mut replica, _) = running(Limits::default());
    let mut early = keyed_batch("k", "game", vec![custom("h", b"x")]);
    early.expected = vec![("h".into(), ExpectedRevision::Exactly(4))];
    let early = encode_batch(&early).with_key("game", KeyWindow::Day);
    let first = refusal(send(&mut replica, 0, &early));
    assert!(matches!(first, Refusal::RevisionMismatch { actual: 3, .. }));
    applied(note(&mut replica, 0, "game", "other"));
    assert_eq!(refusal(send(&mut replica, 0, &early)), first);
}

#[test]
fn a_key_lasts_a_day_of_ticks_and_outlasts_a_jump_of_the_clock() {
    let (mut replica, _) = running(Limits::default());
    assert_eq!(replica.machine.view().keys_due_ms(), None);
    let first = applied(note(&mut replica, 0, "game", "k"));
    assert_repeats(note(&mut replica, 30 * DAY_MS, "game", "k"), &first);
    while let Some(due_ms) = replica.machine.view().keys_due_ms() {
        replica.apply(due_ms, &[]);
        let is_held = replica.machine.holds_key(&key_session("game", "k"));
        assert!(is_held || due_ms >= 31 * DAY_MS);
        assert!(!is_held || replica.machine.view().key_count() == 1);
    }
    let kept_ms = replica.machine.view().time_ms() - 30 * DAY_MS;
    assert!((DAY_MS..DAY_MS + 3_600_000).contains(&kept_ms), "{kept_ms}");
    applied(note(&mut replica, 0, "game", "k"));
}

#[test]
fn a_full_table_refuses_new_keys_and_nothing_else() {
    let limits = Limits {
        keys_per_identity_max: 4,
        key_kept_ms: 100,
        ..Limits::default()
    };
    let (mut replica, epoch) = running(limits.clone());
    let first = applied(note(&mut replica, 0, "game", "a"));
    for key in ["b", "c", "d"] {
        applied(note(&mut replica, 50, "game", key));
    }
    let mut snapshot = Vec::new();
    replica.machine.view().write_to(&mut snapshot).unwrap();
    replica.machine = Machine::restore(snapshot.as_slice(), limits).unwrap();
    assert_eq!(
        refusal(note(&mut replica, 50, "game", "e")),
        Refusal::KeysFull { limit: 4 }
    );
    applied(note(&mut replica, 50, "other", "e"));
    assert_eq!(
        refusal(note(&mut replica, 50, "third", "e")),
        Refusal::KeysFull { limit: 5 }
    );
    assert_repeats(note(&mut replica, 99, "game", "a"), &first);
    applied(replica.append(99, &batch("s", epoch, 2, vec![custom("h", b"x")])));

    // Only the oldest key has expired, and the refused one was not used up.
    applied(note(&mut replica, 100, "game", "e"));
    assert_eq!(
        refusal(note(&mut replica, 100, "game", "f")),
        Refusal::KeysFull { limit: 4 }
    );
}

#[test]
fn a_batch_for_another_partition_leaves_its_key_unused() {
    let (mut replica, _) = running(Limits::default());
    replica.apply(0, &[huntlog_machine::encode_partitions(2)]);
    let mut hunts = (0..).map(|it| format!("h{it}"));
    let foreign = hunts
        .find(|it| huntlog_ids::Layout::new(2).partition_of(it).0 == 1)
        .unwrap();
    let misrouted = keyed("game", "k", vec![custom(&foreign, b"x")]);
    assert!(matches!(
        refusal(send(&mut replica, 0, &misrouted)),
        Refusal::NotHere { .. }
    ));
    applied(note(&mut replica, 0, "game", "k"));
}

#[test]
fn a_key_below_its_level_is_not_applied() {
    let mut replica = Replica::new();
    replica.apply(0, &[encode_raise_level(LEVEL_KEYS - 1)]);
    let entry = replica.entry(0, &[keyed("game", "k", vec![custom("h", b"x")])]);
    let refused = replica.apply_entry(entry).unwrap_err();
    assert!(matches!(
        refused,
        ApplyError::AboveLevel {
            need: LEVEL_KEYS,
            ..
        }
    ));
}

fn with_windows(keys_per_identity_max: u32) -> Replica {
    let (mut replica, _) = running(Limits {
        keys_per_identity_max,
        ..Limits::default()
    });
    replica.apply(0, &[encode_raise_level(LEVEL_KEY_WINDOWS)]);
    replica
}

/// Sends the events under new keys, one a second, and returns how many keys were taken.
fn fill(replica: &mut Replica, identity: &str, events: &[Event]) -> usize {
    let results = std::iter::repeat_with(|| {
        let second = replica.log.len() as u64;
        send(
            replica,
            second * 1_000,
            &keyed(identity, &second.to_string(), events.to_vec()),
        )
    });
    results
        .take_while(|result| matches!(result, BatchResult::Applied(_)))
        .count()
}

/// I43.
#[test]
fn positions_leave_keys_for_guesses_and_guesses_for_organisers() {
    let position = [custom("h", b"x")];
    let guess = [custom("h", b"x"), attempt("h", "ada", "a", "wrong")];
    let pause = [event("h", "", EventKind::HuntPaused)];
    let fill_all = |replica: &mut Replica, identity| {
        [&position[..], &guess, &pause].map(|events| fill(replica, identity, events))
    };
    assert_eq!(fill_all(&mut with_windows(100), "game"), [100, 20, 5]);

    let mut replica = with_windows(100);
    fill(&mut replica, "game", &position);
    assert_eq!(fill_all(&mut replica, "other"), [25, 20, 5]);
    applied(send(
        &mut replica,
        0,
        &short("game", "k", position.to_vec()),
    ));

    let (mut older, _) = running(replica.machine.view().limits().clone());
    assert_eq!(fill_all(&mut older, "game"), [100, 0, 0]);
}

#[test]
fn a_refused_batch_finds_room_exactly_after_the_reported_wait() {
    // The first identity is at its own limit, and the second at that of all.
    for identity in ["game", "third"] {
        let mut replica = with_windows(20);
        for key in 0..3 {
            applied(note(&mut replica, key * 100, "other", &key.to_string()));
        }
        fill(&mut replica, "game", &[attempt("h", "ada", "a", "wrong")]);
        assert!(replica.machine.key_usage(KeyWindow::Day).is_full);
        let command = keyed(identity, "k", vec![custom("h", b"x")]);
        let wait_ms = replica.machine.key_shortage(&command).unwrap().wait_ms;
        let free_ms = replica.machine.view().time_ms() + wait_ms;
        while let Some(due_ms) = replica
            .machine
            .view()
            .keys_due_ms()
            .filter(|due_ms| *due_ms < free_ms)
        {
            replica.apply(due_ms, &[]);
        }
        refusal(send(&mut replica, free_ms - 1, &command));
        applied(send(&mut replica, free_ms, &command));
    }
}

#[test]
fn the_first_use_decides_the_window_and_a_repeat_may_name_either() {
    let mut replica = with_windows(Limits::DEFAULT.keys_per_identity_max);
    let short_note = |key| short("game", key, vec![custom("h", b"x")]);
    let long = applied(note(&mut replica, 0, "game", "long"));
    let brief = applied(send(&mut replica, 0, &short_note("brief")));
    through_a_snapshot(&mut replica);
    for now_ms in (0..660_000).step_by(10_000) {
        assert_repeats(note(&mut replica, now_ms, "game", "brief"), &brief);
        assert_repeats(send(&mut replica, now_ms, &short_note("long")), &long);
    }
    let other = short("game", "long", vec![custom("h", b"y")]);
    assert!(matches!(
        refusal(send(&mut replica, 0, &other)),
        Refusal::KeyReused(_)
    ));
    applied(send(&mut replica, 660_000, &short_note("brief")));
    assert_repeats(send(&mut replica, 660_000, &short_note("long")), &long);
}

/// The limit and the rate are a five-hundredth of the real ones.
#[test]
fn the_short_window_carries_its_rate_for_ever_and_forecasts_a_higher_one() {
    let mut replica = with_windows(2_000);
    let mut run = |seconds: std::ops::Range<u64>, rate: u64| {
        for number in seconds.start * rate..seconds.end * rate {
            let command = short("game", &number.to_string(), vec![custom("h", b"x")]);
            applied(send(&mut replica, number * 1_000 / rate, &command));
        }
        replica.machine.key_usage(KeyWindow::Short)
    };
    let usage = run(0..2_000, 3);
    assert_eq!((usage.keys, usage.forecast_percent), (1_980, 99));
    let usage = run(2_000..2_010, 4);
    assert!(usage.forecast_percent > 100 && !usage.is_full, "{usage:?}");
}
