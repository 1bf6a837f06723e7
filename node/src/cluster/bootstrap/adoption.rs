//! Adoption: a node without a cluster stores the ID that a member sends it. Forming a cluster and
//! adding a member both use it.

use std::collections::BTreeMap;

use huntlog_proto::peer;
use huntlog_raft::{MemberNode, NodeId, PROTOCOL_VERSION, Peers, Purpose, member_from_proto};

use super::error::FormationError;
use crate::cluster::identity::{IdentityFault, NodeIdentity};
use crate::cluster::probe::response_in_time;

/// Makes `node` write the cluster of `request` to its data directory.
///
/// # Errors
/// FAILED_PRECONDITION, with the reason, when the node refuses the cluster.
pub(in crate::cluster) async fn give_cluster(
    peers: &Peers,
    id: NodeId,
    node: &MemberNode,
    request: &peer::AdoptRequest,
) -> Result<(), tonic::Status> {
    let mut client = peers
        .client(id, &node.peer_address, Purpose::Control)
        .map_err(|error| tonic::Status::unavailable(error.to_string()))?;
    response_in_time(client.adopt(request.clone())).await?;
    Ok(())
}

/// Joins the cluster of `request`, which comes from the cluster's coordinator or leader.
///
/// # Errors
/// FAILED_PRECONDITION, with the reason, when the request does not fit this node.
pub(crate) fn take_adoption(
    identity: &NodeIdentity,
    peers: &Peers,
    request: peer::AdoptRequest,
) -> Result<(), tonic::Status> {
    let own = identity.local();
    let refuse = |reason: String| Err(tonic::Status::failed_precondition(reason));
    if request.protocol_version != PROTOCOL_VERSION {
        return refuse(format!(
            "peer protocol {} is not {PROTOCOL_VERSION}",
            request.protocol_version
        ));
    }
    if identity.is_restored() {
        return refuse(FormationError::Restored.to_string());
    }
    if request.cluster_name != own.cluster_name {
        return refuse(format!(
            "this node is configured for cluster `{}`",
            own.cluster_name
        ));
    }
    if request.partition_count != own.partitions {
        return refuse(format!(
            "this node has cluster.partitions = {}, the cluster has {}",
            own.partitions, request.partition_count
        ));
    }
    let members: BTreeMap<NodeId, MemberNode> = request
        .members
        .iter()
        .cloned()
        .map(member_from_proto)
        .collect();
    if members.get(&own.node_id).map(|node| &node.uuid) != Some(&own.node_uuid) {
        return refuse(format!(
            "this is node {} with data directory {}, which is not among the members",
            own.node_id, own.node_uuid
        ));
    }
    let refused = |fault: IdentityFault| tonic::Status::failed_precondition(fault.to_string());
    let level = request.feature_level;
    if level > own.levels.max {
        return refuse(format!(
            "this node's release reads feature levels up to {}, the cluster has {level}",
            own.levels.max
        ));
    }
    // Do nothing if both the cluster and its initial feature level are already stored. A node
    // that joined by polling its peers has the cluster's id, but learns the level only from
    // this request.
    if own.cluster_id == request.cluster_id
        && level <= identity.founding_level().map_err(refused)?
    {
        return Ok(());
    }
    identity
        .join(&request.cluster_id, request.members, request.exists, level)
        .map_err(refused)?;
    peers.set_cluster_id(&request.cluster_id);
    Ok(())
}
