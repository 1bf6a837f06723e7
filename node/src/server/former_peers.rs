//! Keeps the emptied first node of a grown cluster from running a second cluster (I48).
//!
//! Such a node lists only itself as an initial member, so it has nobody to ask whether it is new.
//! Only the hellos of its former peers can tell it.

use std::sync::Arc;

use huntlog_raft::RaftStatus;
use huntlog_raft::blocking::spawn_blocking;

use crate::cluster::{ClusterState, FormationError, NodeIdentity, UuidMismatch};
use crate::limits;
use crate::partition::Partition;
use crate::routing::NodeContext;

/// Gives any former peers the time to call, and fails if one does.
pub(super) async fn await_former_peers(cluster: &ClusterState) -> Result<(), FormationError> {
    match tokio::time::timeout(limits::FORMER_PEERS_WAIT, first_call(cluster)).await {
        Ok(mismatch) => Err(refuse_for_good(cluster.identity(), mismatch).await),
        Err(_) => Ok(()),
    }
}

/// Stops the node when a former peer calls that was down or cut off during the formation.
pub(super) async fn watch_former_peers(
    cluster: Arc<ClusterState>,
    context: Arc<NodeContext>,
) -> Result<(), FormationError> {
    let mismatch = first_call(&cluster).await;
    // No write may be accepted while the refusal is being synced.
    context.stop();
    Err(refuse_for_good(cluster.identity(), mismatch).await)
}

async fn first_call(cluster: &ClusterState) -> UuidMismatch {
    let mut mismatches = cluster.uuid_mismatch();
    let first = mismatches.wait_for(Option::is_some).await;
    let first = first.expect("the cluster's state has the sender");
    first.clone().expect("it was awaited")
}

/// Stores the refusal, since the former peers may be silent when a supervisor restarts the node.
async fn refuse_for_good(identity: &Arc<NodeIdentity>, mismatch: UuidMismatch) -> FormationError {
    let (error, identity) = (refusal(identity, mismatch.clone()), identity.clone());
    if let Ok(Err(fault)) = spawn_blocking(move || identity.keep_mismatch(mismatch)).await {
        tracing::error!(%fault, "the refusal could not be saved; do not restart this node");
    }
    error
}

/// Logs the ways out, and returns the error that ends the node.
pub(super) fn refusal(identity: &NodeIdentity, mismatch: UuidMismatch) -> FormationError {
    tracing::error!(
        "a former peer has called this node, so its data directory stays refused; move the directory away, and replace the node by one with a new id and without cluster.initial_members. If this node has acknowledged events on it, `huntlog-node restore --from` recovers them as a separate cluster. To start an unrelated cluster at this address, choose another cluster.name"
    );
    let own = identity.local();
    FormationError::Replaced {
        cluster_id: mismatch.cluster_id,
        node_id: own.node_id,
        known_uuid: mismatch.known_uuid,
        own_uuid: own.node_uuid,
    }
}

/// Warns a node that lists only itself, once its cluster has another member.
pub(super) async fn warn_when_grown(first: Arc<Partition>) {
    let has_grown = |state: &RaftStatus| (state.members().nodes.len() > 1).then_some(());
    if first.raft().watch().wait_for(has_grown).await.is_ok() {
        tracing::warn!(
            "cluster.initial_members lists only this node, which could form a second cluster if it loses its disk; list all members there"
        );
    }
}
