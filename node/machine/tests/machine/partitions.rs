//! A machine that serves one of several partitions. The random logs of `model` cover its retries,
//! records and snapshots.

use huntlog_machine::{
    ApplyError, BatchResult, EncodedCommand, ExpectedRevision, LEVEL_PARTITIONS,
    LEVEL_RESULT_LIMITS, Limits, Machine, PartitionId, Refusal, encode_partitions,
    encode_raise_level,
};

use crate::support::{Replica, batch, create, custom, small_definition};

/// Returns partition 1 of `count`. It keeps only the last result of each session.
fn second_of(count: u32) -> Replica {
    let limits = Limits {
        result_budget_bytes: 0,
        ..Limits::default()
    };
    let mut replica = Replica::new();
    replica.machine = Machine::new(PartitionId(1), limits);
    replica.apply(1, &[encode_raise_level(LEVEL_PARTITIONS)]);
    replica.apply(1, &[encode_partitions(count)]);
    replica
}

#[test]
fn the_partition_count_needs_its_level_and_is_covered_by_the_digest() {
    let mut replica = Replica::new();
    replica.apply(1, &[encode_raise_level(LEVEL_RESULT_LIMITS)]);
    let command = encode_partitions(2);
    assert_eq!(command.level(), LEVEL_PARTITIONS);
    let early = replica.apply_entry(replica.entry(1, &[command]));
    assert!(matches!(early, Err(ApplyError::AboveLevel { need: 4, .. })));

    let digest = |count| second_of(count).machine.view().digest();
    assert_ne!(digest(2), digest(3));
}

#[test]
fn an_out_of_range_partition_count_is_damage() {
    let decodes = |count| EncodedCommand::decode(vec![5, count].into()).is_ok();
    assert_eq!([0, 2, 64, 65].map(decodes), [false, true, true, false]);
}

#[test]
fn a_batch_with_a_hunt_of_another_partition_is_refused_permanently() {
    // Of three partitions, number 1 has hunt `h`, and number 2 has hunt `c`.
    let mut replica = second_of(3);
    let epoch = replica.epoch("s", "nonce");
    let created = |sequence| batch("s", epoch, sequence, vec![create("h", small_definition())]);
    let (mut by_event, mut by_expectation) = (created(1), created(2));
    by_event.events.push(custom("c", b"x"));
    by_expectation.expected = vec![("c".into(), ExpectedRevision::Exactly(7))];
    let not_here = Refusal::NotHere {
        hunt: "c".into(),
        partition: PartitionId(2),
        partitions: 3,
    };

    // The first retry finds its result stored, and the second finds it dropped.
    for sent in [&by_event, &by_event, &by_expectation, &by_event] {
        match replica.append(2, sent) {
            BatchResult::Refused(refusal) => assert_eq!(refusal, not_here),
            result => panic!("{result:?}"),
        }
    }
    assert_eq!(replica.machine.view().hunt_count(), 0);

    // Both sequences are used up.
    replica.append(3, &created(3));
    assert_eq!(replica.machine.view().hunt_count(), 1);
}
