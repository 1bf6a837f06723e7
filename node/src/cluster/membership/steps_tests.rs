use huntlog_raft::{Assignment, MemberNode};

use super::*;

const ID: PartitionId = PartitionId(1);
const ALL: &[u64] = &[1, 2, 3, 4];

fn set(ids: &[u64]) -> BTreeSet<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

fn members(voters: &[u64], learners: &[u64], retired: &[u64]) -> Members {
    let nodes = &set(voters) | &set(learners);
    Members {
        log_id: None,
        nodes: nodes
            .into_iter()
            .map(|id| (id, MemberNode::default()))
            .collect(),
        voters: set(voters),
        voters_to_be: set(voters),
        retired: set(retired),
        joint: false,
    }
}

/// Returns the members of partition 0, with a table that puts [`ID`] on `hosts`.
fn placed(hosts: &[u64]) -> Members {
    let mut cluster = members(&[1, 2, 3], &[4], &[]);
    for id in set(hosts) {
        let row = Assignment {
            partitions: [ID].into(),
            ..Assignment::default()
        };
        cluster.nodes.get_mut(&id).expect("a member").assignment = Some(Box::new(row));
    }
    cluster
}

/// Returns the view of node 2. Of the nodes that respond, the `lagging` ones have not caught up.
fn peers(responding: &[u64], lagging: &[u64]) -> Peers {
    let present = &set(responding) - &set(lagging);
    Peers {
        own: NodeId(2),
        responding: set(responding),
        caught_up: present.clone(),
        present,
        irreplaceable: BTreeSet::new(),
    }
}

fn step(cluster: &Members, raft_group: &Members, responding: &[u64], lagging: &[u64]) -> String {
    describe(Goal::of(ID, raft_group, cluster).next_change(&peers(responding, lagging)))
}

fn describe(change: Option<MembersChange>) -> String {
    match change {
        Some(MembersChange::Add(id, _)) => format!("add {id}"),
        Some(MembersChange::Promote(id)) => format!("promote {id}"),
        Some(MembersChange::Demote(id)) => format!("demote {id}"),
        Some(MembersChange::Remove { id, keeper: None }) => format!("drop {id}"),
        Some(MembersChange::Remove { id, .. }) => format!("retire {id}"),
        Some(other) => panic!("no step makes {other:?}"),
        None => "wait".to_owned(),
    }
}

#[test]
fn an_old_voter_is_removed_only_after_the_new_one_is_promoted() {
    let unplaced = members(&[2, 3, 4], &[], &[1]);
    for (cluster, exit) in [(unplaced, "retire 1"), (placed(&[2, 3, 4]), "demote 1")] {
        let step = |voters, learners, lagging| {
            step(&cluster, &members(voters, learners, &[]), ALL, lagging)
        };
        assert_eq!(step(&[1, 2, 3], &[], &[4]), "add 4");
        assert_eq!(step(&[1, 2, 3], &[4], &[4]), "wait");
        assert_eq!(step(&[1, 2, 3], &[4], &[]), "promote 4");
        assert_eq!(step(ALL, &[], &[]), exit);
    }
}

#[test]
fn a_move_keeps_a_responding_voter_while_a_staying_one_is_silent() {
    let (cluster, raft_group) = (placed(&[2, 3, 4]), members(ALL, &[], &[]));
    assert_eq!(step(&cluster, &raft_group, &[1, 2, 4], &[]), "wait");
    assert_eq!(step(&cluster, &raft_group, &[2, 3, 4], &[]), "demote 1");
}

#[test]
fn a_voter_that_must_keep_its_history_holds_up_no_other_step() {
    let cluster = placed(&[3, 4]);
    let step = |voters, learners, irreplaceable| {
        let peers = Peers {
            irreplaceable: set(irreplaceable),
            ..peers(ALL, &[])
        };
        describe(Goal::of(ID, &members(voters, learners, &[]), &cluster).next_change(&peers))
    };
    assert_eq!(step(&[1, 2, 3], &[4], &[]), "demote 1");
    assert_eq!(step(&[1, 2, 3], &[4], &[1]), "demote 2");
    assert_eq!(step(&[1, 2, 3], &[4], &[1, 2]), "promote 4");
    assert_eq!(step(&[1, 3, 4], &[], &[1]), "wait");
}

#[test]
fn a_move_ends_with_the_demoted_voter_dropped() {
    let cluster = placed(&[2, 3, 4]);
    assert_eq!(
        step(&cluster, &members(&[2, 3, 4], &[1], &[]), ALL, &[]),
        "drop 1"
    );
    assert!(Goal::of(ID, &members(&[2, 3, 4], &[], &[]), &cluster).is_reached());
}

#[test]
fn no_step_loses_the_quorum() {
    let (cluster, raft_group) = (members(&[2, 3], &[], &[1]), members(&[1, 2, 3], &[], &[]));
    assert_eq!(step(&cluster, &raft_group, &[1, 2], &[]), "wait");
    assert_eq!(step(&cluster, &raft_group, &[2, 3], &[]), "retire 1");
}

#[test]
fn an_outdated_roster_reverts_no_member_change() {
    let (old, new) = (
        members(&[1, 2, 3], &[4], &[]),
        members(&[2, 3, 4], &[5], &[1]),
    );
    assert_eq!(step(&old, &new, &[1, 2, 3, 4, 5], &[]), "wait");
}

#[test]
fn an_id_that_the_group_never_had_is_retired() {
    let (cluster, raft_group) = (members(&[2], &[], &[1]), members(&[2], &[], &[]));
    assert_eq!(step(&cluster, &raft_group, &[2], &[]), "retire 1");
}
