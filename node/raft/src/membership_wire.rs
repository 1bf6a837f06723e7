//! The protobuf form of members and memberships, for the wire and the log.

use std::collections::BTreeSet;
use std::time::Duration;

use huntlog_proto::peer;

use super::types::{Assignment, MemberNode, Membership, raft_nodes};
use huntlog_ids::{NodeId, PartitionId};

/// The error of a membership that has an empty set of voters, or a voter that is not a
/// member.
#[derive(Debug, thiserror::Error)]
#[error("the peer's membership is not valid: {0}")]
pub struct InvalidMembership(String);

pub fn member_to_proto(node_id: NodeId, node: &MemberNode) -> peer::MemberNode {
    peer::MemberNode {
        node_id: node_id.0,
        node_uuid: node.uuid.clone(),
        peer_address: node.peer_address.clone(),
        client_address: node.client_address.clone(),
        retired_node_ids: node.retired_ids.iter().map(|id| id.0).collect(),
        assignment: node.assignment.as_ref().map(|row| peer::Assignment {
            replicas: row.replicas,
            heal_after_ms: u64::try_from(row.heal_after.as_millis()).unwrap_or(u64::MAX),
            partitions: row.partitions.iter().map(|id| id.0).collect(),
            zone: row.zone.clone(),
            pools: row.pools.clone(),
            leaving: row.leaving,
            retention: row.retention,
            successor_id: row.successor.map_or(0, |id| id.0),
        }),
        founded_partitions: node.founded_partitions.iter().map(|id| id.0).collect(),
    }
}

pub fn member_from_proto(member: peer::MemberNode) -> (NodeId, MemberNode) {
    (
        NodeId(member.node_id),
        MemberNode {
            uuid: member.node_uuid,
            peer_address: member.peer_address,
            client_address: member.client_address,
            retired_ids: member.retired_node_ids.into_iter().map(NodeId).collect(),
            assignment: member.assignment.map(|row| {
                Box::new(Assignment {
                    replicas: row.replicas,
                    heal_after: Duration::from_millis(row.heal_after_ms),
                    partitions: row.partitions.into_iter().map(PartitionId).collect(),
                    zone: row.zone,
                    pools: row.pools,
                    leaving: row.leaving,
                    retention: row.retention,
                    successor: (row.successor_id != 0).then_some(NodeId(row.successor_id)),
                })
            }),
            founded_partitions: member
                .founded_partitions
                .into_iter()
                .map(PartitionId)
                .collect(),
        },
    )
}

pub(super) fn membership_to_proto(membership: &Membership) -> peer::Membership {
    peer::Membership {
        configs: membership
            .get_joint_config()
            .iter()
            .map(|voters| peer::MemberSet {
                node_ids: voters.iter().map(|id| id.0).collect(),
            })
            .collect(),
        nodes: membership
            .nodes()
            .map(|(id, node)| member_to_proto(*id, &node.0))
            .collect(),
    }
}

pub(super) fn membership_from_proto(
    message: peer::Membership,
) -> Result<Membership, InvalidMembership> {
    let configs: Vec<BTreeSet<NodeId>> = message
        .configs
        .into_iter()
        .map(|set| set.node_ids.into_iter().map(NodeId).collect())
        .collect();
    let nodes = raft_nodes(message.nodes.into_iter().map(member_from_proto));
    Membership::new(configs, nodes).map_err(|error| InvalidMembership(error.to_string()))
}
