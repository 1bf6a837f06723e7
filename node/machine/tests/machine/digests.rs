//! I7: a replica that diverges is detected, and the error names the log index.

use huntlog_ids::{NodeId, PartitionId};

use crate::support::{Replica, batch, create, custom, small_definition};
use huntlog_machine::{
    ApplyError, Digest, DigestCheck, EntryBuilder, Limits, LogId, Machine, encode_batch,
    encode_open_session, record,
};

fn entry_with_check(check: DigestCheck) -> bytes::Bytes {
    EntryBuilder::new(0, Some(check)).finish()
}

fn some_log() -> Replica {
    let mut replica = Replica::new();
    replica.blank();
    let epoch = replica.epoch("s", "nonce");
    replica.append(
        5,
        &batch("s", epoch, 1, vec![create("h", small_definition())]),
    );
    for sequence in 2..10 {
        replica.append(
            sequence,
            &batch("s", epoch, sequence, vec![custom("h", b"x")]),
        );
    }
    replica
}

#[test]
fn a_digest_mismatch_stops_apply_and_reports_the_index() {
    let mut replica = some_log();
    let theirs = Digest([7; 16]);
    let state = replica.machine.view().state_hash();
    for index in [0, 4, 10] {
        let ours = replica.machine.view().digest_at(index).expect("kept");
        let error = replica
            .apply_entry(entry_with_check(DigestCheck {
                index,
                digest: theirs,
            }))
            .expect_err("I7");
        let log_id = replica.next_log_id();
        assert_eq!(
            error,
            ApplyError::DigestMismatch {
                log_id,
                index,
                ours,
                theirs
            }
        );
        assert_eq!(
            replica.machine.view().state_hash(),
            state,
            "nothing was applied"
        );
    }
}

#[test]
fn checks_of_expired_or_future_digests_count_as_incomparable() {
    let limits = Limits {
        digests_kept: 4,
        ..Limits::default()
    };
    let mut replica = Replica::with_limits(limits.clone());
    (0..10).for_each(|_| replica.blank());
    assert_eq!(replica.machine.view().digest_at(5), None);
    assert!(replica.machine.view().digest_at(6).is_some());
    let digest = Digest([7; 16]);
    let entry = entry_with_check(DigestCheck { index: 5, digest });
    replica.apply_entry(entry).expect("too old to compare");
    let ahead = entry_with_check(DigestCheck {
        index: 1_000,
        digest,
    });
    replica.apply_entry(ahead).expect("not there yet");
    assert_eq!(replica.machine.counters().digests_uncomparable, 2);

    // A replica restored from a snapshot remembers the same digests as the original.
    let mut snapshot = Vec::new();
    replica
        .machine
        .view()
        .write_to(&mut snapshot)
        .expect("a Vec takes all");
    let restored = Machine::restore(snapshot.as_slice(), limits).expect("sound");
    for index in 0..14 {
        assert_eq!(
            restored.view().digest_at(index),
            replica.machine.view().digest_at(index)
        );
    }
}

/// Any difference between applied entries shows in the digest, and records carry the
/// digest.
#[test]
fn different_logs_have_different_digests() {
    let first = |session: &str, payload: &[u8], log_id: LogId, stamp_ms: u64| {
        let mut machine = Machine::new(PartitionId(0), Limits::default());
        let mut open = EntryBuilder::new(stamp_ms, None);
        open.push(&encode_open_session(session, b"nonce"));
        machine
            .apply(LogId { index: 0, ..log_id }, &open.finish())
            .expect("sound");
        let mut entry = EntryBuilder::new(stamp_ms, None);
        entry.push(&encode_batch(&batch(
            session,
            0,
            1,
            vec![custom("h", payload)],
        )));
        let applied = machine.apply(log_id, &entry.finish()).expect("sound");
        let check = machine.view().digest().expect("applied");
        assert_eq!(record::digest_after(&applied.record), Ok(check.digest));
        check.digest
    };
    let log_id = LogId {
        term: 1,
        node_id: NodeId(1),
        index: 1,
    };
    let base = first("s", b"x", log_id, 5);
    assert_eq!(first("s", b"x", log_id, 5), base);
    assert_ne!(first("s", b"y", log_id, 5), base, "another payload");
    assert_ne!(first("s", b"x", log_id, 6), base, "another time");
    assert_ne!(
        first("s", b"x", LogId { term: 2, ..log_id }, 5),
        base,
        "another leader"
    );
    assert_ne!(
        first(
            "s",
            b"x",
            LogId {
                node_id: NodeId(2),
                ..log_id
            },
            5
        ),
        base
    );
}

#[test]
fn apply_accepts_only_the_next_index() {
    let mut replica = some_log();
    let entry = replica.entry(9, &[]);
    let state = replica.machine.view().state_hash();
    let next = replica.next_log_id();
    for index in [0, next.index - 1, next.index + 1, u64::MAX] {
        let log_id = LogId { index, ..next };
        let expected_index = next.index;
        let error = Err(ApplyError::NotNext {
            log_id,
            expected_index,
        });
        assert_eq!(replica.machine.apply(log_id, &entry).map(|_| ()), error);
        assert_eq!(replica.machine.apply_blank(log_id).map(|_| ()), error);
    }
    assert_eq!(
        replica.machine.view().state_hash(),
        state,
        "nothing was applied"
    );
    assert!(replica.machine.apply(next, &entry).is_ok());
}
