//! Hellos: requests outside Raft by which nodes exchange their identities, their clocks, and
//! what they remember of each other's progress.

use huntlog_machine::LevelRange;
use huntlog_proto::peer;
use huntlog_raft::{
    LocalIdentity, MemberNode, NodeId, PROTOCOL_VERSION, PartitionId, Peers, Purpose,
    describe_failure,
};

use crate::limits;

/// The intended recipient of a hello. If a hello names the recipient's id but a different uuid,
/// the recipient learns that its data directory was emptied or replaced.
#[derive(Debug, Clone, Copy)]
pub(super) enum Recipient<'a> {
    /// A node whose uuid is not known yet.
    Node(NodeId),
    Member(NodeId, &'a str),
}

impl<'a> Recipient<'a> {
    /// Addresses the hello to the member `id`.
    pub(super) fn member(id: NodeId, node: &'a MemberNode) -> Self {
        Self::Member(id, &node.uuid)
    }
}

/// Asks the node at `address` for its identity.
///
/// # Errors
/// When the node does not respond in time.
pub(super) async fn probe_peer(
    own: &LocalIdentity,
    peers: &Peers,
    address: &str,
    recipient: Recipient<'_>,
) -> Result<peer::HelloResponse, tonic::Status> {
    greet(own, peers, address, recipient, None).await
}

async fn greet(
    own: &LocalIdentity,
    peers: &Peers,
    address: &str,
    recipient: Recipient<'_>,
    accept_until_ms: Option<u64>,
) -> Result<peer::HelloResponse, tonic::Status> {
    let (Recipient::Node(id) | Recipient::Member(id, _)) = recipient;
    let mut client = peers
        .client(id, address, Purpose::Control)
        .map_err(|error| tonic::Status::unavailable(error.to_string()))?;
    let (to_node_id, to_node_uuid) = match recipient {
        Recipient::Node(_) => (0, ""),
        Recipient::Member(id, uuid) => (id.0, uuid),
    };
    let request = peer::HelloRequest {
        to_node_id,
        to_node_uuid: to_node_uuid.to_owned(),
        accept_until_ms,
        ..hello_from(own)
    };
    let response = response_in_time(client.hello(request)).await;
    let is_wrong_node = match &response {
        Ok(found) => {
            found.node_id != id.0
                || !["", &found.node_uuid].contains(&to_node_uuid)
                || !["", &own.cluster_id].contains(&found.cluster_id.as_str())
        }
        Err(status) => status.code() == tonic::Code::Unimplemented,
    };
    if is_wrong_node {
        peers.reconnect(address);
    }
    response.map_err(|status| tonic::Status::new(status.code(), describe_failure(address, &status)))
}

/// Returns a hello that names no recipient.
pub(super) fn hello_from(own: &LocalIdentity) -> peer::HelloRequest {
    peer::HelloRequest {
        protocol_version: PROTOCOL_VERSION,
        cluster_name: own.cluster_name.clone(),
        cluster_id: own.cluster_id.clone(),
        node_id: own.node_id.0,
        node_uuid: own.node_uuid.clone(),
        ..peer::HelloRequest::default()
    }
}

/// Waits up to [`limits::HELLO_TIMEOUT`] for the response to `call`.
pub(super) async fn response_in_time<T>(
    call: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
) -> Result<T, tonic::Status> {
    let response = tokio::time::timeout(limits::HELLO_TIMEOUT, call)
        .await
        .map_err(|_| tonic::Status::deadline_exceeded("no response"))??;
    Ok(response.into_inner())
}

/// Returns the feature levels that the responding node's release reads.
pub(super) fn reported_levels(response: &peer::HelloResponse) -> LevelRange {
    LevelRange {
        min: response.feature_level_min,
        max: response.feature_level_max,
    }
}

/// Whether the responding node serves `partition`. A node whose replica is quarantined or dormant
/// still responds to hellos.
pub(super) fn runs_partition(response: &peer::HelloResponse, partition: PartitionId) -> bool {
    response.partition_count <= 1 && response.pools.is_empty()
        || response.levels.iter().any(|it| it.partition == partition.0)
}

/// Asks the member `id` for its identity, and accepts no other node's response.
///
/// # Errors
/// The cause, in words: another node's identity, or why there is no response.
pub(super) async fn probe_member(
    own: &LocalIdentity,
    peers: &Peers,
    id: NodeId,
    node: &MemberNode,
) -> Result<peer::HelloResponse, String> {
    greet_member(own, peers, id, node, None).await
}

/// Does the same as [`probe_member`], and can have the member accept its clock up to a time.
pub(super) async fn greet_member(
    own: &LocalIdentity,
    peers: &Peers,
    id: NodeId,
    node: &MemberNode,
    accept_until_ms: Option<u64>,
) -> Result<peer::HelloResponse, String> {
    let recipient = Recipient::member(id, node);
    match greet(own, peers, &node.peer_address, recipient, accept_until_ms).await {
        Ok(response)
            if response.cluster_id == own.cluster_id
                && response.node_id == id.0
                && response.node_uuid == node.uuid =>
        {
            Ok(response)
        }
        Ok(response) => Err(format!(
            "node {} ({}) of cluster `{}` responds at that address",
            response.node_id, response.node_uuid, response.cluster_id
        )),
        Err(status) => Err(status.message().to_owned()),
    }
}
