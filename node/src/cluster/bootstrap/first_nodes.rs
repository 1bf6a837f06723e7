//! A cluster's greetings to its first nodes, which go on after their removal (I48).
//!
//! A first node is a present or former member that has listed only itself in
//! `cluster.initial_members`. If its machine returns with an empty disk and that configuration, only
//! a hello keeps it from forming a second cluster, at an address that clients may still use.
//!
//! Such a member names itself in its responses to hellos. The others store that and pass it on in the
//! same way, so the list outlives all members that have met the node.

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::sync::Arc;

use huntlog_proto::peer;
use huntlog_proto::peer::peer_service_client::PeerServiceClient;
use huntlog_raft::blocking::spawn_blocking;
use huntlog_raft::{NodeId, Purpose};
use tokio::time::Instant;
use tonic::{Code, Status};

use crate::cluster::probe::{hello_from, probe_member, response_in_time};
use crate::cluster::state::ClusterState;
use crate::limits;

/// Stores the first nodes that the members have named, and greets their addresses.
pub(crate) async fn greet_first_nodes(cluster: Arc<ClusterState>) {
    let mut rounds = tokio::time::interval(limits::CLOCK_EXCHANGE_INTERVAL);
    rounds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut refused_at: BTreeMap<u64, Instant> = BTreeMap::new();
    loop {
        rounds.tick().await;
        let (identity, mut nodes) = (cluster.identity().clone(), cluster.first_nodes());
        nodes.retain(|node| node.node_id != identity.local().node_id.0);

        refused_at.retain(|_, at| at.elapsed() < limits::REFUSED_GREETING_PAUSE);
        let due = nodes
            .iter()
            .filter(|it| !refused_at.contains_key(&it.node_id));
        let greetings = due.map(async |node| {
            let status = greet(&cluster, node).await.err()?;
            is_refusal(&status).then(|| (node.node_id, Instant::now()))
        });
        let refusals = futures::future::join_all(greetings).await;
        refused_at.extend(refusals.into_iter().flatten());

        // The next round repeats a write that has failed.
        if nodes != identity.first_nodes() {
            drop(spawn_blocking(move || identity.keep_first_nodes(nodes)).await);
        }
    }
}

/// Sends a hello to the address of `node`, unless a member responds there.
async fn greet(cluster: &ClusterState, node: &peer::MemberNode) -> Result<(), Status> {
    let (own, peers) = (cluster.identity().local(), cluster.peers());
    for (id, member) in cluster.identity().members().unwrap_or_default() {
        let has_address = member.peer_address == node.peer_address;
        if has_address && probe_member(&own, peers, id, &member).await.is_ok() {
            return Ok(());
        }
    }
    let hello = peer::HelloRequest {
        to_node_id: node.node_id,
        to_node_uuid: node.node_uuid.clone(),
        to_first_node_address: node.peer_address.clone(),
        ..hello_from(&own)
    };
    let channel = peers.new_channel(
        Some(NodeId(node.node_id)),
        &node.peer_address,
        Purpose::Control,
    );
    let channel = channel.map_err(|error| Status::unavailable(error.to_string()))?;
    response_in_time(PeerServiceClient::new(channel).hello(hello))
        .await
        .map(drop)
}

/// Whether the address belongs to a server that does not share this cluster's credentials.
fn is_refusal(status: &Status) -> bool {
    let causes = std::iter::successors(status.source(), |&cause| cause.source());
    let mut errors = causes.filter_map(|cause| cause.downcast_ref::<io::Error>());
    matches!(
        status.code(),
        Code::Unauthenticated | Code::PermissionDenied
    ) || errors.any(|it| it.kind() == io::ErrorKind::InvalidData)
}
