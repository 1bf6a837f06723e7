//! Handling of a failed partition: either it is quarantined, or the node exits.

use std::io;
use std::sync::Arc;

use huntlog_raft::PartitionId;

use super::error::NodeError;
use super::tasks::Tasks;
use crate::partition::{Partition, PartitionStartError};
use crate::routing::NodeContext;
use crate::telemetry::Condition;

/// Runs the `tasks` of `partition` until one fails.
///
/// If the partition's state has diverged or cannot be loaded, only that partition is quarantined
/// (I15). A leader's wrong digest stops all replicas of the partition, so if their nodes exited, the
/// whole cluster would go down. A load fails during healing, just when other quorums need this node.
///
/// # Errors
/// Any other failure, and any failure of the last running partition.
pub(super) async fn supervise_partition(
    partition: Arc<Partition>,
    mut tasks: Tasks,
    context: Arc<NodeContext>,
) -> Result<(), NodeError> {
    let (id, partitions) = (partition.id(), context.partitions());
    let error = tokio::select! {
        // A failed load also stops Raft, whose error does not tell the cause apart.
        biased;
        cause = partition.raft().loader().failed() => {
            let source = io::Error::other(cause);
            PartitionStartError::Load { partition: id, source }.into()
        }
        error = tasks.failed() => error,
    };
    if error.is_of_one_replica() && partitions.quarantine(id, error.to_string()) {
        partition.stop_at_once().await;
        tasks.shutdown().await;
        report_quarantine(&context, id, &error.to_string());
        return Ok(());
    }
    // Hand over leadership of the other partitions. If that fails, they hold an election.
    let all = partitions.all();
    let others = all.values().filter(|other| other.id() != id);
    futures::future::join_all(others.map(|other| other.lead().give_up())).await;
    Err(error)
}

/// Reports the quarantine of partition `id` in the logs, the health probes and the metrics.
pub(super) fn report_quarantine(context: &NodeContext, id: PartitionId, error: &str) {
    tracing::error!(
        partition = id.0,
        error,
        "a partition is quarantined; the node serves the others"
    );
    let (health, partitions) = (context.health(), context.partitions());
    health.forget_partition(id);
    health.set_partitions(partitions.all().len());
    context.metrics().quarantine(id);
    let all: Vec<_> = partitions.quarantined().keys().map(|id| id.0).collect();
    let message = format!(
        "this node has stopped partitions {all:?}, and deletes no more segments; partition {id}: {error}"
    );
    health.warn(Condition::PartitionQuarantined, message);
}
