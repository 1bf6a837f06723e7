//! Loads, which are never forgotten (I58), and late copies of openings (I4).

use huntlog_machine::limits::SUPERSEDED_NONCES_MAX;
use huntlog_machine::{
    BatchResult, CommandResult, LATEST_LEVEL, Limits, SessionRefusal, encode_evict_sessions,
    encode_open_session, encode_raise_level,
};

use crate::forks::through_a_snapshot;
use crate::support::{Replica, batch, create, custom, small_definition};

/// Returns a replica whose sessions expire within two ticks, and of which two can be loads.
fn replica_at(level: u32) -> Replica {
    let mut replica = Replica::with_limits(Limits {
        max_sessions: 8,
        session_idle_ms: 20_000,
        evictable_idle_ms: 10_000,
        ..Limits::default()
    });
    replica.apply(0, &[encode_raise_level(level)]);
    replica
}

/// Returns the epoch, the last sequence, and the count of rejected events.
fn open(
    replica: &mut Replica,
    name: &str,
    fingerprint: u64,
) -> Result<(u64, u64, Option<u32>), SessionRefusal> {
    let nonce = replica.log.len().to_le_bytes();
    let command = encode_open_session(name, &nonce).with_fingerprint(fingerprint);
    match replica.apply(0, &[command]).results.remove(0) {
        CommandResult::SessionOpened {
            epoch,
            last_sequence,
            rejected,
            ..
        } => Ok((epoch, last_sequence, rejected)),
        CommandResult::SessionRefused(refusal) => Err(refusal),
        other => panic!("{other:?}"),
    }
}

/// Loads a batch of which two events are rejected, and sends it twice.
fn load(replica: &mut Replica, name: &str) {
    let (epoch, ..) = open(replica, name, 7).unwrap();
    let events = vec![
        custom(name, b""),
        create(name, small_definition()),
        custom("none", b""),
    ];
    let batch = batch(name, epoch, 1, events);
    assert!(matches!(replica.append(0, &batch), BatchResult::Applied(_)));
    assert!(matches!(
        replica.append(0, &batch),
        BatchResult::Duplicate(_)
    ));
}

fn let_sessions_expire(replica: &mut Replica) {
    while let Some(due_ms) = replica.machine.view().sessions_due_ms() {
        replica.apply(due_ms, &[encode_evict_sessions()]);
    }
}

#[test]
fn a_load_outlasts_other_sessions_and_counts_its_rejected_events() {
    let mut replica = replica_at(LATEST_LEVEL);
    load(&mut replica, "file");
    for is_restored in [false, true] {
        if is_restored {
            through_a_snapshot(&mut replica);
        }
        assert!(matches!(open(&mut replica, "other", 0), Ok((_, 0, None))));
        let_sessions_expire(&mut replica);
        assert_eq!(replica.machine.view().session_count(), 1);
        for other_content in [0, 8] {
            assert_eq!(
                open(&mut replica, "file", other_content),
                Err(SessionRefusal::OtherFingerprint)
            );
        }
        assert!(matches!(open(&mut replica, "file", 7), Ok((_, 1, Some(2)))));
    }
}

#[test]
fn a_full_table_of_loads_refuses_only_new_loads() {
    let mut replica = replica_at(LATEST_LEVEL);
    load(&mut replica, "first");
    load(&mut replica, "second");
    through_a_snapshot(&mut replica);
    assert_eq!(
        open(&mut replica, "third", 7),
        Err(SessionRefusal::LoadsFull { limit: 2 })
    );
    assert!(open(&mut replica, "third", 0).is_ok());
    assert!(open(&mut replica, "first", 7).is_ok());
}

#[test]
fn a_load_from_before_level_14_goes_on_in_a_full_table() {
    let mut replica = replica_at(LATEST_LEVEL - 1);
    load(&mut replica, "old");
    replica.apply(0, &[encode_raise_level(LATEST_LEVEL)]);
    load(&mut replica, "first");
    load(&mut replica, "second");
    assert!(matches!(open(&mut replica, "old", 7), Ok((_, 1, None))));
    through_a_snapshot(&mut replica);
}

#[test]
fn a_load_from_before_level_14_is_kept_once_it_is_repeated_but_has_no_count() {
    let mut replica = replica_at(LATEST_LEVEL - 1);
    load(&mut replica, "file");
    replica.apply(0, &[encode_raise_level(LATEST_LEVEL)]);
    for _ in 0..2 {
        assert!(matches!(open(&mut replica, "file", 7), Ok((_, 1, None))));
        let_sessions_expire(&mut replica);
        through_a_snapshot(&mut replica);
    }
}

#[test]
fn a_late_copy_of_an_opening_fences_nobody() {
    let mut replica = replica_at(LATEST_LEVEL);
    let epochs = ["a", "b", "c"].map(|nonce| replica.epoch("s", nonce));
    through_a_snapshot(&mut replica);
    for late in ["a", "b"] {
        let opened = replica.open(0, "s", late);
        let superseded = SessionRefusal::Superseded { current: epochs[2] };
        assert!(matches!(opened, CommandResult::SessionRefused(it) if it == superseded));
    }
    assert_eq!(replica.epoch("s", "c"), epochs[2]);

    // Neither a new producer nor another session is affected.
    assert!(replica.epoch("s", "d") > epochs[2]);
    assert!(replica.epoch("t", "b") < replica.epoch("t", "a"));
}

#[test]
fn only_the_oldest_superseded_openings_are_forgotten() {
    let mut replica = replica_at(LATEST_LEVEL);
    for nonce in 0..=SUPERSEDED_NONCES_MAX + 1 {
        replica.epoch("s", &nonce.to_string());
    }
    assert!(matches!(
        replica.open(0, "s", "1"),
        CommandResult::SessionRefused(_)
    ));
    assert!(matches!(
        replica.open(0, "s", "0"),
        CommandResult::SessionOpened { .. }
    ));
}
