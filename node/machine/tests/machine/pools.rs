//! Pools: a hunt whose id names one exists only there (I13), and no other id is affected.

use huntlog_machine::{
    BatchResult, CommandResult, EncodedCommand, LATEST_LEVEL, Limits, Machine, PartitionId, Pool,
    PoolCommand, PoolRefusal, Refusal, encode_pool_command, encode_raise_level,
};

use crate::forks::through_a_snapshot;
use crate::support::{Replica, batch, create, small_definition};

fn partition(id: u32) -> Replica {
    let mut replica = Replica::new();
    replica.machine = Machine::new(PartitionId(id), Limits::default());
    replica.apply(1, &[encode_raise_level(LATEST_LEVEL)]);
    replica
}

fn add(name: &str, first: u32, count: u32) -> PoolCommand {
    let name = name.to_owned();
    PoolCommand::Add(Pool { name, first, count })
}

fn change(replica: &mut Replica, command: PoolCommand) -> Result<(), PoolRefusal> {
    match replica.apply(1, &[encode_pool_command(&command)]).results[..] {
        [CommandResult::Pool(result)] => result,
        ref other => panic!("{other:?}"),
    }
}

/// Returns whether `hunt` is accepted, or else refused as another partition's.
fn creates(replica: &mut Replica, hunt: &str) -> bool {
    let session = format!("s{}", replica.log.len());
    let epoch = replica.epoch(&session, "nonce");
    match replica.append(
        1,
        &batch(&session, epoch, 1, vec![create(hunt, small_definition())]),
    ) {
        BatchResult::Applied(_) => true,
        BatchResult::Refused(Refusal::NotHere { .. }) => false,
        other => panic!("{other:?}"),
    }
}

/// Leaves a pool and a reservation in partition 0, for the fixture.
pub(crate) fn use_every_command(replica: &mut Replica) {
    let first = replica.machine.view().layout().total();
    let reserve = |name: &str| PoolCommand::Reserve(name.to_owned());
    for command in [
        reserve("a"),
        reserve("b"),
        PoolCommand::Release("a".to_owned()),
        add("c", first, 2),
    ] {
        assert_eq!(change(replica, command), Ok(()));
    }
    assert_eq!(
        change(replica, add("d", first, 2)),
        Err(PoolRefusal::Conflict)
    );
}

#[test]
fn pool_names_and_existing_hunt_prefixes_exclude_each_other() {
    let mut replica = partition(0);
    assert!(creates(&mut replica, "@old/pier"));
    for command in [PoolCommand::Reserve("old".to_owned()), add("old", 1, 1)] {
        assert_eq!(change(&mut replica, command), Err(PoolRefusal::HasHunts));
    }
    assert_eq!(
        change(&mut replica, PoolCommand::Reserve("ol".to_owned())),
        Ok(())
    );
    through_a_snapshot(&mut replica);
    assert!(!creates(&mut replica, "@ol/pier"));
    assert!(creates(&mut replica, "@old/park"));
    assert_eq!(
        change(&mut replica, PoolCommand::Release("ol".to_owned())),
        Ok(())
    );
    assert!(creates(&mut replica, "@ol/pier"));
}

#[test]
fn partition_0_lists_each_pool_once_and_without_gaps() {
    let mut replica = partition(0);
    for _ in 0..2 {
        assert_eq!(change(&mut replica, add("gps", 1, 2)), Ok(()));
    }
    for command in [add("gps", 3, 1), add("next", 2, 1), add("next", 4, 1)] {
        assert_eq!(change(&mut replica, command), Err(PoolRefusal::Conflict));
    }
    through_a_snapshot(&mut replica);
    let view = replica.machine.view();
    assert_eq!((view.partition_count(), view.layout().total()), (1, 3));
    assert!(!creates(&mut replica, "@gps/pier"));
    assert!(creates(&mut replica, "pier"));
}

#[test]
fn a_pool_partition_accepts_only_its_own_hunts() {
    let mut replica = partition(2);
    assert_eq!(
        change(&mut replica, add("gps", 3, 2)),
        Err(PoolRefusal::Conflict)
    );
    assert_eq!(change(&mut replica, add("gps", 1, 2)), Ok(()));
    through_a_snapshot(&mut replica);
    assert!(!creates(&mut replica, "pier"));
    assert!(!creates(&mut replica, "@other/pier"));
    assert_ne!(
        creates(&mut replica, "@gps/pier#0"),
        creates(&mut replica, "@gps/pier#1")
    );
}

#[test]
fn a_pool_out_of_range_is_damage() {
    let decodes = |command| {
        EncodedCommand::decode(encode_pool_command(&command).bytes().to_vec().into()).is_ok()
    };
    let commands = [
        add("a", 1, 63),
        add("a", 1, 64),
        add("a", 0, 1),
        add("a", 1, 0),
        add("A", 1, 1),
    ];
    assert_eq!(commands.map(decodes), [true, false, false, false, false]);
}
