//! Tasks that return an error once the node cannot go on.

use std::sync::Arc;

use huntlog_raft::Peers;

use crate::cluster::{ClusterState, Disagreement, compare_digests, compare_with_leader};
use crate::partition::Partition;
use crate::server::error::NodeError;
use crate::telemetry::{Condition, Health};

/// Reports whether a leader is known, and returns an error once Raft fails.
pub(in crate::server) async fn watch_raft(
    partition: Arc<Partition>,
    peers: Arc<Peers>,
    health: Health,
) -> Result<(), NodeError> {
    let id = partition.id();
    let mut group = partition.raft().watch();
    loop {
        match group.state().leader {
            Some(_) => health.resolve(Condition::NoLeader, Some(id)),
            None => health.report(Condition::NoLeader, Some(id), "no leader is known"),
        }
        if group.changed().await.is_err() {
            break;
        }
    }
    let Some(reason) = partition.raft().why_ended() else {
        return Ok(());
    };
    // This node may have stopped because its digest differs from the leader's. Report the
    // digest to the leader: if the leader's state is the wrong one, it learns that only
    // from its followers.
    match compare_with_leader(&peers, &partition, true).await {
        Ok(Some(forked @ Disagreement::Log(_))) => return Err(forked.into()),
        Ok(Some(differs)) => tracing::error!("{differs}"),
        _ => {}
    }
    Err(match partition.replica().failure() {
        Some(source) => NodeError::Apply {
            partition: id,
            source: source.clone(),
        },
        None => NodeError::Raft {
            partition: id,
            reason,
        },
    })
}

/// Returns an error once this node's state differs from its leader's, or from a quorum's.
pub(in crate::server) async fn watch_digests(
    partition: Arc<Partition>,
    cluster: Arc<ClusterState>,
) -> Result<(), NodeError> {
    tokio::select! {
        differs = compare_digests(cluster, partition.clone()) => Err(differs.into()),
        quorum_disagrees = partition.quorum_disagrees() => Err(quorum_disagrees.into()),
    }
}

/// Returns an error once one of the partition's own tasks panics.
pub(in crate::server) async fn watch_tasks(partition: Arc<Partition>) -> Result<(), NodeError> {
    let reason = partition.failed().await;
    Err(NodeError::Raft {
        partition: partition.id(),
        reason,
    })
}
