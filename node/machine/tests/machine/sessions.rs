//! Sessions: the results that they keep, and when they are forgotten.

use huntlog_ids::PartitionId;

use crate::support::{Replica, attempt, batch, create, custom, event, register, small_definition};
use crate::text;
use huntlog_machine::{
    BatchOutcome, BatchResult, CommandResult, Event, EventKind, EventOutcome, LATEST_LEVEL, Limits,
    Machine, Refusal, SessionRefusal, encode_batch, encode_open_session, encode_raise_level,
    encode_reopen_session,
};
use proptest::prelude::*;

fn replica_with_hunt(limits: Limits) -> (Replica, u64) {
    let mut replica = Replica::with_limits(limits);
    let epoch = replica.epoch("s", "nonce");
    let events = vec![
        create("h", small_definition()),
        event("h", "", EventKind::HuntOpened),
        register("h", "p"),
        event("h", "", EventKind::HuntStarted),
    ];
    replica.append(0, &batch("s", epoch, 1, events));
    (replica, epoch)
}

fn duplicate(result: BatchResult) -> Option<BatchOutcome> {
    match result {
        BatchResult::Duplicate(outcome) => Some(outcome),
        BatchResult::DuplicateDropped { .. } => None,
        result => panic!("not a duplicate: {result:?}"),
    }
}

/// Returns events whose outcomes take more than a few bytes.
fn varied(hunt: &str) -> Vec<Event> {
    (0..200)
        .map(|number| match number % 3 {
            0 => custom(hunt, b"x"),
            1 => attempt(hunt, "p", "a", "wrong"),
            _ => attempt(hunt, "p", "c", "locked"),
        })
        .collect()
}

/// I3: a retry of any batch in flight returns the first outcome again.
#[test]
fn a_retry_of_any_batch_in_flight_returns_its_first_outcome() {
    let (mut replica, epoch) = replica_with_hunt(Limits::default());
    let batches: Vec<_> = (2..34)
        .map(|sequence| batch("s", epoch, sequence, varied("h")))
        .collect();
    let first: Vec<_> = batches
        .iter()
        .map(|batch| match replica.append(0, batch) {
            BatchResult::Applied(outcome) => (outcome.log_index, text::outcomes(&outcome)),
            result => panic!("{result:?}"),
        })
        .collect();
    let end = replica.machine.view().end_offset();
    for (batch, (log_index, outcomes)) in batches.iter().zip(&first) {
        let again = duplicate(replica.append(0, batch)).expect("kept");
        assert_eq!(again.log_index, *log_index);
        assert_eq!(&text::outcomes(&again), outcomes);
    }
    assert_eq!(replica.machine.view().end_offset(), end, "I3");
}

/// I11: the results of all sessions share one budget; the oldest are dropped first. If a
/// session's last result is small, it stays in memory as long as the session. If it is large,
/// its outcomes are dropped, and can be read from the log.
#[test]
fn stored_results_stay_within_their_budget() {
    let limits = Limits {
        result_budget_bytes: 2_000,
        ..Limits::default()
    };
    let (mut replica, epoch) = replica_with_hunt(limits);
    let small = batch("s", epoch, 2, vec![custom("h", b"small")]);
    replica.append(0, &small);
    let other = replica.epoch("t", "nonce");
    let large = batch("t", other, 1, varied("h"));
    let BatchResult::Applied(first) = replica.append(0, &large) else {
        panic!("it is new");
    };
    assert!(duplicate(replica.append(0, &large)).is_some());

    let busy = replica.epoch("u", "nonce");
    for sequence in 1..40 {
        replica.append(0, &batch("u", busy, sequence, vec![custom("h", &[7])]));
    }
    // 2,000 bytes have room for 27 results of 72 bytes.
    let retry = |sequence| batch("u", busy, sequence, vec![custom("h", &[7])]);
    assert!(duplicate(replica.append(0, &retry(39))).is_some());
    assert!(duplicate(replica.append(0, &retry(13))).is_some());
    assert!(duplicate(replica.append(0, &retry(12))).is_none());

    assert!(duplicate(replica.append(0, &small)).is_some());
    let BatchResult::DuplicateDropped {
        log_index: Some(log_index),
    } = replica.append(0, &large)
    else {
        panic!("its place in the log is kept");
    };
    assert_eq!(log_index, first.log_index);
    let again = replica
        .recorded(log_index, &encode_batch(&large))
        .expect("it was applied there");
    assert_eq!(text::outcomes(&again), text::outcomes(&first));
    assert_eq!(again.time_ms, first.time_ms);
    assert!(
        replica
            .recorded(log_index + 1, &encode_batch(&large))
            .is_none()
    );
    // The large batch's hash is kept, so a different payload with the same sequence is still
    // detected.
    let other_payload = batch("t", other, 1, vec![custom("h", b"other")]);
    assert!(matches!(
        replica.append(0, &other_payload),
        BatchResult::Refused(Refusal::PayloadMismatch { sequence: 1 })
    ));
    check_snapshot(&replica);
}

/// I4: an owner whose epoch was fenced does not get the session back, and a retry of a
/// successful opening returns the same epoch.
#[test]
fn a_fenced_owner_does_not_reopen_the_session() {
    let mut replica = Replica::new();
    let first = replica.epoch("s", "first");
    let reopen = |replica: &mut Replica, nonce: &str, epoch| {
        let command = encode_reopen_session("s", nonce.as_bytes(), epoch);
        replica.apply(0, &[command]).results.remove(0)
    };
    let CommandResult::SessionOpened { epoch: second, .. } = reopen(&mut replica, "again", first)
    else {
        panic!("the first owner goes on");
    };
    assert!(second > first);
    let repeated = reopen(&mut replica, "again", first);
    assert!(matches!(repeated, CommandResult::SessionOpened { epoch, .. } if epoch == second));
    let third = replica.epoch("s", "another owner");
    assert!(third > second);
    let late = reopen(&mut replica, "and again", second);
    let CommandResult::SessionRefused(SessionRefusal::Fenced { epoch, current }) = late else {
        panic!("{late:?}");
    };
    assert_eq!((epoch, current), (second, third));
    // The refusal has changed nothing: the owner can append.
    let next = batch("s", third, 1, vec![custom("h", b"x")]);
    assert!(matches!(replica.append(0, &next), BatchResult::Applied(_)));
    // An epoch higher than the session's is accepted. A client can have one if the cluster
    // was restored from a backup that is older than the epoch.
    let opened = reopen(&mut replica, "before the backup", third + 1_000);
    assert!(matches!(
        opened,
        CommandResult::SessionOpened {
            last_sequence: 1,
            ..
        }
    ));
    // An unknown session has no owner, so any epoch opens it.
    let command = encode_reopen_session("other", b"nonce", third);
    let opened = replica.apply(0, &[command]).results.remove(0);
    assert!(matches!(
        opened,
        CommandResult::SessionOpened { fresh: true, .. }
    ));
    check_snapshot(&replica);
}

/// I3, I11: a full table evicts sessions that have been idle for `evictable_idle_ms`, oldest
/// first. The old batches of an evicted session are refused for ever.
#[test]
fn batches_of_an_evicted_session_are_always_refused() {
    let limits = Limits {
        max_sessions: 100,
        evictable_idle_ms: 5_000,
        ..Limits::default()
    };
    let mut replica = Replica::with_limits(limits);
    let mut epochs = Vec::new();
    let mut now_ms = 1_000_000;
    for session in 0..100 {
        let name = format!("session-{session}");
        epochs.push(replica.epoch(&name, "first"));
        let first = batch(&name, epochs[session], 1, vec![custom("h", b"x")]);
        assert!(matches!(
            replica.append(now_ms, &first),
            BatchResult::Applied(_)
        ));
    }
    assert!(matches!(
        replica.open(now_ms, "one-more", "first"),
        CommandResult::SessionRefused(SessionRefusal::TableFull { max_sessions: 100 })
    ));
    now_ms += 6_000;
    // Sessions in use are not evicted.
    for (session, epoch) in epochs.iter().enumerate().take(10) {
        let name = format!("session-{session}");
        let next = batch(&name, *epoch, 2, vec![custom("h", b"x")]);
        replica.append(now_ms, &next);
    }
    for more in 0..90 {
        let opened = replica.open(now_ms, &format!("more-{more}"), "first");
        assert!(matches!(
            opened,
            CommandResult::SessionOpened { fresh: true, .. }
        ));
        let gone = format!("session-{}", more + 10);
        assert!(
            replica.machine.view().session(&gone).is_none(),
            "oldest first"
        );
        let retry = batch(&gone, epochs[more + 10], 1, vec![custom("h", b"x")]);
        let end = replica.machine.view().end_offset();
        assert!(matches!(
            replica.append(now_ms, &retry),
            BatchResult::Refused(Refusal::SessionUnknown)
        ));
        assert_eq!(replica.machine.view().end_offset(), end, "I3");
    }
    assert!(matches!(
        replica.open(now_ms, "one-more", "first"),
        CommandResult::SessionRefused(SessionRefusal::TableFull { .. })
    ));
    check_snapshot(&replica);
}

#[test]
fn the_eviction_command_takes_only_the_oldest_evictable_sessions() {
    let limits = Limits {
        evictable_idle_ms: 5_000,
        forgotten_per_entry_max: 2,
        ..Limits::default()
    };
    let mut replica = Replica::with_limits(limits);
    let evict = [huntlog_machine::encode_evict_sessions()];
    replica.apply(0, &[encode_raise_level(LATEST_LEVEL)]);
    for (stamp_ms, name) in [(0, "a"), (0, "b"), (0, "c"), (1, "young")] {
        replica.open(stamp_ms, name, "nonce");
    }
    for (stamp_ms, left, has_more) in [(4_999, 4, false), (5_000, 2, true), (5_000, 1, false)] {
        replica.apply(stamp_ms, &evict);
        assert_eq!(replica.machine.view().session_count(), left);
        assert_eq!(replica.machine.has_evictable_session(), has_more);
        check_snapshot(&replica);
    }
    assert!(replica.machine.view().session("young").is_some());
}

/// Idle sessions are forgotten a few per entry. After each entry, a replica restored from a
/// snapshot has the same state.
#[test]
fn idle_sessions_are_evicted_a_few_at_a_time() {
    let limits = Limits {
        session_idle_ms: 20_000,
        forgotten_per_entry_max: 10,
        ..Limits::default()
    };
    let mut replica = Replica::with_limits(limits);
    let opens: Vec<_> = (0..25)
        .map(|session| encode_open_session(&format!("session-{session:02}"), b"nonce"))
        .collect();
    replica.apply(0, &opens);
    for (stamp_ms, left) in [(10_000, 25), (20_000, 15), (20_000, 5), (20_000, 0)] {
        replica.apply(stamp_ms, &[]);
        assert_eq!(replica.machine.view().session_count(), left);
        check_snapshot(&replica);
    }
}

fn check_snapshot(replica: &Replica) {
    let mut snapshot = Vec::new();
    let hash = replica
        .machine
        .view()
        .write_to(&mut snapshot)
        .expect("a Vec takes all");
    let limits = replica.machine.view().limits().clone();
    let restored = Machine::restore(snapshot.as_slice(), limits.clone()).expect("sound");
    assert_eq!(restored.view().state_hash(), hash);
    let mut again = Machine::new(PartitionId(0), limits);
    replica.replay_into(&mut again);
    assert_eq!(again.view().state_hash(), hash, "I7");
}

/// A step of a client with 32 batches in flight: any of them may be lost, repeated or
/// overtaken by later ones.
#[derive(Debug, Clone)]
enum Delivery {
    Send(u64),
    Reopen,
}

proptest! {
    /// I3, I5: in whatever order batches arrive, and however often, each is applied at
    /// most once and in sequence order. Once all were sent in order, each has been
    /// applied exactly once.
    #[test]
    fn reordered_and_repeated_batches_apply_once_and_in_order(
        deliveries in prop::collection::vec(
            prop_oneof![20 => (1_u64..33).prop_map(Delivery::Send), 1 => Just(Delivery::Reopen)],
            0..200,
        ),
        budget in prop_oneof![Just(300_u64), Just(64 << 20)],
    ) {
        let limits = Limits { result_budget_bytes: budget, ..Limits::default() };
        let mut replica = Replica::with_limits(limits);
        let mut epoch = replica.epoch("s", "first nonce");
        let mut setup = vec![create("h", small_definition())];
        setup.push(custom("h", b"0"));
        replica.append(0, &batch("s", epoch, 1, setup));
        let make = |epoch, number: u64| batch("s", epoch, number + 1, vec![custom("h", &number.to_le_bytes())]);
        let mut applied = 0;
        let all = (1..33).map(Delivery::Send);
        for (step, delivery) in deliveries.into_iter().chain(all).enumerate() {
            let number = match delivery {
                Delivery::Send(number) => number,
                Delivery::Reopen => {
                    let old = epoch;
                    epoch = replica.epoch("s", &format!("nonce {step}"));
                    let fenced = replica.append(0, &make(old, applied + 1));
                    prop_assert!(matches!(fenced, BatchResult::Refused(Refusal::Fenced { .. })), "I4");
                    continue;
                }
            };
            match replica.append(0, &make(epoch, number)) {
                BatchResult::Applied(outcome) => {
                    prop_assert_eq!(number, applied + 1, "I5");
                    applied = number;
                    let expected = EventOutcome::Accepted {
                        offset: number + 1,
                        revision: number + 2,
                        effects: Default::default(),
                    };
                    prop_assert!(outcome.iter().eq([expected]));
                }
                BatchResult::Duplicate(outcome) => {
                    prop_assert!(number <= applied, "I3");
                    let Some(EventOutcome::Accepted { offset, .. }) = outcome.iter().next() else {
                        panic!("it was accepted");
                    };
                    prop_assert_eq!(offset, number + 1);
                }
                BatchResult::DuplicateDropped { log_index } => {
                    prop_assert!(budget == 300 && number < applied, "the last is always kept");
                    prop_assert_eq!(log_index, None);
                }
                BatchResult::Refused(Refusal::SequenceGap { expected, actual }) => {
                    prop_assert_eq!((expected, actual), (applied + 2, number + 1));
                }
                BatchResult::Refused(refusal) => panic!("{refusal}"),
            }
        }
        prop_assert_eq!(applied, 32);
        prop_assert_eq!(replica.machine.view().end_offset(), 34, "I3, I5");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]

    /// I3, I7: the log alone decides which sessions are forgotten and when, even on a replica
    /// restored from a snapshot. A forgotten session is unknown until it is opened again.
    #[test]
    fn a_restored_machine_evicts_the_same_sessions(
        steps in prop::collection::vec((0..8_usize, 0..4_u8, 0..12_000_u64), 1..40),
    ) {
        let limits = Limits {
            max_sessions: 5,
            evictable_idle_ms: 8_000,
            session_idle_ms: 25_000,
            result_budget_bytes: 600,
            ..Limits::default()
        };
        let mut replica = Replica::with_limits(limits.clone());
        let mut now_ms = 0;
        let mut snapshots = Vec::new();
        for (name, what, step_ms) in steps {
            let name = format!("session-{name}");
            now_ms += step_ms;
            let known = replica.machine.view().session(&name).map(|s| (s.epoch, s.last_sequence));
            if what == 0 || (known.is_none() && what == 1) {
                replica.open(now_ms, &name, &format!("nonce {now_ms}"));
            } else {
                let (epoch, last) = known.unwrap_or((0, 0));
                let sequence = if what == 3 { last.max(1) } else { last + 1 };
                let events = vec![custom("h", &sequence.to_le_bytes())];
                let result = replica.append(now_ms, &batch(&name, epoch, sequence, events));
                if known.is_none() {
                    let unknown = matches!(result, BatchResult::Refused(Refusal::SessionUnknown));
                    prop_assert!(unknown, "I3");
                }
            }
            prop_assert!(replica.machine.view().session_count() <= 5, "I11");
            let mut snapshot = Vec::new();
            replica.machine.view().write_to(&mut snapshot).expect("a Vec takes all");
            snapshots.push(snapshot);
        }
        for snapshot in snapshots {
            let mut restored = Machine::restore(snapshot.as_slice(), limits.clone()).expect("sound");
            replica.replay_into(&mut restored);
            prop_assert_eq!(restored.view().state_hash(), replica.machine.view().state_hash(), "I7");
        }
    }
}

/// I9: each batch of an entry succeeds or fails by itself.
#[test]
fn batches_of_one_entry_are_independent() {
    let (mut replica, epoch) = replica_with_hunt(Limits::default());
    let other = replica.epoch("t", "nonce");
    let mut failing = batch("t", other, 1, vec![custom("h", b"1"), custom("h", b"2")]);
    failing.expected = vec![("h".into(), huntlog_machine::ExpectedRevision::Exactly(99))];
    let applied = replica.apply(
        0,
        &[
            encode_batch(&batch("s", epoch, 3, vec![custom("h", b"gap")])),
            encode_batch(&failing),
            encode_batch(&batch("s", epoch, 2, vec![custom("h", b"good")])),
            encode_batch(&batch("nobody", 0, 1, vec![custom("h", b"unknown")])),
        ],
    );
    assert_eq!(applied.accepted, 1);
    let results: Vec<_> = applied
        .results
        .iter()
        .map(|result| text::result(result).remove(0))
        .collect();
    assert_eq!(
        results,
        [
            "refused SequenceGap { expected: 2, actual: 3 }",
            "refused RevisionMismatch { hunt: \"h\", expected: Exactly(99), actual: 4 }",
            "applied",
            "refused SessionUnknown",
        ]
    );
}

fn snapshot_of(replica: &Replica) -> Vec<u8> {
    let mut snapshot = Vec::new();
    replica.machine.view().write_to(&mut snapshot).unwrap();
    snapshot
}

#[test]
fn from_level_12_on_only_the_results_that_a_retry_can_reach_are_kept() {
    let limits = Limits {
        digests_kept: 1,
        session_idle_ms: 1_000,
        ..Limits::default()
    };
    let (mut replica, epoch) = replica_with_hunt(limits);
    let note = |sequence| batch("s", epoch, sequence, vec![custom("h", b"x")]);
    for sequence in 2..=2_000 {
        replica.append(0, &note(sequence));
        if sequence == 1_000 {
            assert!(snapshot_of(&replica).len() > 15_000);
            replica.apply(0, &[encode_raise_level(LATEST_LEVEL)]);
        }
        if sequence % 1_000 == 0 {
            assert!(snapshot_of(&replica).len() < 2_500);
            assert!(duplicate(replica.append(0, &note(sequence - 63))).is_some());
            assert!(duplicate(replica.append(0, &note(sequence - 64))).is_none());
        }
    }
    replica.apply(1_000, &[]);
    assert!(
        snapshot_of(&replica).len() < 700,
        "the session is forgotten"
    );
}

proptest! {
    /// I7: the index of reachable results is rebuilt at a restore, so it must not drift before.
    #[test]
    fn a_restored_replica_drops_the_same_results(
        steps in prop::collection::vec((0..4_u8, 0..4_u64), 1..120),
        raised_at in 0..40_usize,
        result_budget_bytes in 50..1_200_u64,
    ) {
        let limits = Limits { result_budget_bytes, results_per_session: 3, session_idle_ms: 15, digests_kept: 1, ..Limits::default() };
        let (mut replica, _) = replica_with_hunt(limits.clone());
        for (number, (name, elapsed_ms)) in steps.into_iter().enumerate() {
            let name = name.to_string();
            let view = replica.machine.view();
            let command = match view.session(&name) {
                _ if number == raised_at => encode_raise_level(LATEST_LEVEL),
                Some(known) => encode_batch(&batch(&name, known.epoch, known.last_sequence + 1, vec![custom("h", b"x")])),
                None => encode_open_session(&name, b"nonce"),
            };
            let entry = replica.entry(view.time_ms() + elapsed_ms, &[command]);
            let mut restored = Machine::restore(&snapshot_of(&replica)[..], limits.clone()).unwrap();
            restored.apply(replica.next_log_id(), &entry).unwrap();
            replica.apply_entry(entry).unwrap();
            prop_assert_eq!(restored.view().state_hash(), replica.machine.view().state_hash());
        }
    }
}
