use std::collections::BTreeSet;

use huntlog_proto::peer;
use huntlog_raft::{LocalIdentity, MemberNode, Members, MembersChange, NodeId, PROTOCOL_VERSION};

use super::{check_new, check_newcomer};
use crate::cluster::MemberError;
use crate::cluster::roster::committed::{is_retired, removal};
use crate::limits;

fn node(NodeId(n): NodeId) -> MemberNode {
    MemberNode {
        uuid: format!("{n:032x}"),
        peer_address: format!("host{n}:7651"),
        client_address: format!("host{n}:7650"),
        ..MemberNode::default()
    }
}

fn members(voters: &[u64], learners: &[u64]) -> Members {
    let voters: BTreeSet<NodeId> = voters.iter().copied().map(NodeId).collect();
    Members {
        log_id: None,
        nodes: voters
            .iter()
            .copied()
            .chain(learners.iter().copied().map(NodeId))
            .map(|id| (id, node(id)))
            .collect(),
        voters_to_be: voters.clone(),
        voters,
        retired: BTreeSet::new(),
        joint: false,
    }
}

/// Returns the members after `id` has been removed.
fn without(before: &Members, id: NodeId) -> Members {
    let mut after = before.clone();
    let MembersChange::Remove { id, keeper } = removal(before, id) else {
        panic!("a removal removes");
    };
    after.nodes.extend(keeper);
    after.nodes.remove(&id);
    after.voters.remove(&id);
    after.retired = huntlog_raft::retired_ids(after.nodes.values());
    after
}

#[test]
fn removed_ids_survive_the_removal_of_the_member_storing_them() {
    let mut now = members(&[1, 2, 3, 4, 5], &[6]);
    let mut gone = BTreeSet::new();
    // Always remove the member that stores the removed ids, until one member is left.
    for _ in 0..5 {
        let next = now
            .nodes
            .iter()
            .max_by_key(|(_, node)| node.retired_ids.len())
            .map(|(id, _)| *id)
            .expect("somebody is left");
        now = without(&now, next);
        gone.insert(next);
        assert_eq!(now.retired, gone);
        assert!(now.has_removed(next) && is_retired(&now, next));
        let keepers = now.nodes.values().filter(|n| !n.retired_ids.is_empty());
        assert_eq!(keepers.count(), 1, "one keeps them for all");
    }
    assert_eq!(now.nodes.len(), 1);
    assert!(!is_retired(&now, NodeId(7)));
}

#[test]
fn after_retired_ids_overflow_all_lower_ids_count_as_used() {
    let mut now = members(&[1, 2], &[]);
    for id in 10..10 + limits::RETIRED_IDS_MAX as u64 + 3 {
        now.nodes.insert(NodeId(id), node(NodeId(id)));
        now = without(&now, NodeId(id));
    }
    assert_eq!(now.retired.len(), limits::RETIRED_IDS_MAX);
    assert!(!now.retired.contains(&NodeId(10)));
    assert!(is_retired(&now, NodeId(10)) && is_retired(&now, NodeId(12)));
    assert!(!is_retired(
        &now,
        NodeId(10 + limits::RETIRED_IDS_MAX as u64 + 3)
    ));
}

#[test]
fn a_new_member_needs_an_unused_id_and_addresses() {
    let mut now = members(&[1, 2, 3], &[4]);
    assert!(check_new(&now, NodeId(5), &node(NodeId(5)), None).is_ok());
    let at_client_port = MemberNode {
        peer_address: node(NodeId(4)).client_address,
        ..node(NodeId(5))
    };
    let taken = check_new(&now, NodeId(5), &at_client_port, None);
    assert!(matches!(
        taken,
        Err(MemberError::AddressTaken { by: NodeId(4), .. })
    ));
    now = without(&now, NodeId(4));
    assert!(check_new(&now, NodeId(5), &node(NodeId(1)), Some(NodeId(1))).is_ok());
    assert!(check_new(&now, NodeId(5), &node(NodeId(1)), Some(NodeId(2))).is_err());
    let retired = check_new(&now, NodeId(4), &node(NodeId(4)), None);
    assert!(matches!(retired, Err(MemberError::IdRetired(NodeId(4)))));
    // The address of a removed member can be used again.
    let moved_in = MemberNode {
        uuid: String::new(),
        ..node(NodeId(4))
    };
    assert!(check_new(&now, NodeId(5), &moved_in, None).is_ok());
    let learners: Vec<u64> = (4..4 + limits::MEMBERS_MAX as u64 - 3).collect();
    let full = members(&[1, 2, 3], &learners);
    let refused = check_new(&full, NodeId(99), &node(NodeId(99)), None);
    assert!(matches!(refused, Err(MemberError::TooMany { .. })));
}

#[test]
fn only_a_fresh_node_of_this_cluster_is_accepted() {
    let own = LocalIdentity {
        partitions: 1,
        cluster_name: "harbour".to_owned(),
        cluster_id: "c".repeat(32),
        node_id: NodeId(1),
        node_uuid: node(NodeId(1)).uuid,
        levels: huntlog_machine::LevelRange::SUPPORTED,
    };
    let now = members(&[1, 2, 3], &[]);
    let fresh = || peer::HelloResponse {
        protocol_version: PROTOCOL_VERSION,
        cluster_name: "harbour".to_owned(),
        node_id: 4,
        partition_count: own.partitions,
        node_uuid: node(NodeId(4)).uuid,
        ..peer::HelloResponse::default()
    };
    let check = |response: &peer::HelloResponse| {
        check_newcomer(&own, &now, NodeId(4), "host4:7651", response)
    };
    assert!(check(&fresh()).is_ok());
    // A node that already has the cluster's id can still be added: an earlier leader may have
    // sent the id, and died before adding the node.
    let given = peer::HelloResponse {
        cluster_id: own.cluster_id.clone(),
        ..fresh()
    };
    assert!(check(&given).is_ok());
    let wrong: [(peer::HelloResponse, &str); 4] = [
        (
            peer::HelloResponse {
                protocol_version: PROTOCOL_VERSION + 1,
                ..fresh()
            },
            "speaks peer protocol 2",
        ),
        (
            peer::HelloResponse {
                cluster_name: "quay".to_owned(),
                ..fresh()
            },
            "configured for cluster `quay`",
        ),
        (
            peer::HelloResponse {
                node_id: 5,
                ..fresh()
            },
            "is node 5, not node 4",
        ),
        (
            peer::HelloResponse {
                cluster_id: "d".repeat(32),
                ..fresh()
            },
            "belongs to cluster dddd",
        ),
    ];
    for (response, words) in wrong {
        let error = check(&response).expect_err(words);
        assert!(matches!(error, MemberError::WrongNode { .. }));
        assert!(error.to_string().contains(words), "{error}");
    }
    let copied = peer::HelloResponse {
        node_uuid: node(NodeId(2)).uuid,
        ..fresh()
    };
    let error = check(&copied).expect_err("a copy");
    assert!(matches!(
        error,
        MemberError::DirectoryTaken { by: NodeId(2), .. }
    ));
}
