//! Tasks that decide whether the node is ready.

use std::sync::Arc;
use std::time::Instant;

use crate::cluster::ClusterState;
use crate::limits;
use crate::partition::Partition;
use crate::server::error::NodeError;
use crate::telemetry::{Condition, Health};

/// Waits until the node is ready: the leader has confirmed a read index after the start, this node
/// has applied up to it, and the partition serves.
pub(in crate::server) async fn become_ready(
    partition: Arc<Partition>,
    cluster: Arc<ClusterState>,
    health: Health,
) -> Result<(), NodeError> {
    tokio::select! {
        ready = catch_up(&partition, &cluster, &health) => ready?,
        // It serves again only after it has caught up as a learner.
        () = partition.until_dormant() => {}
    }
    health.resolve(Condition::CatchingUp, Some(partition.id()));
    Ok(())
}

async fn catch_up(
    partition: &Partition,
    cluster: &ClusterState,
    health: &Health,
) -> Result<(), NodeError> {
    let mut warned = None;
    loop {
        let deadline = Instant::now() + limits::READ_INDEX_TIMEOUT;
        let confirmed = partition.linearizable(deadline).await;
        let has_members = !partition.raft().state().members().nodes.is_empty();
        let (have, need) = (partition.level(), partition.lowest_served_level());
        let message = match confirmed {
            Ok(mark) if partition.serves() => {
                tracing::info!(
                    partition = partition.id().0,
                    end_offset = mark.end_offset,
                    "ready"
                );
                return Ok(());
            }
            Ok(_) if have < need => format!(
                "feature level {have} is active, and this release needs level {need}. A leader of this release raises the level. If the leader runs an earlier one, upgrade it too, or start this node with its former release and run `huntctl cluster finalize` first"
            ),
            Ok(_) => "the leader has yet to found the partition".to_owned(),
            Err(_) if !has_members && cluster.identity().was_added()? => {
                "no leader has sent this new node the members; if `huntctl member list` does not show it, repeat `huntctl member add`".to_owned()
            }
            Err(_) if !has_members => {
                "the initial member with the lowest id has not finished forming the cluster; all initial members must run for that".to_owned()
            }
            Err(error) => error.to_string(),
        };
        let outdated = cluster.describe_outdated_members(partition);
        if let Some(advice) = outdated.as_ref().filter(|_| outdated != warned) {
            tracing::warn!(partition = partition.id().0, "{advice}");
        }
        warned.clone_from(&outdated);
        let message = outdated.unwrap_or(message);
        health.report(Condition::CatchingUp, Some(partition.id()), message);
        tokio::time::sleep(limits::RETRY_DELAY_NO_LEADER).await;
    }
}

/// Keeps a starting node unready until all its partitions serve. After
/// [`limits::PARTITIONS_READY_WAIT_MAX`], the node goes into service even if a partition has no
/// leader.
pub(in crate::server) async fn await_partitions(health: Health) {
    let mut states = health.watch();
    let all_serve = states.wait_for(|state| state.unready.keys().all(|it| it.partition.is_none()));
    drop(tokio::time::timeout(limits::PARTITIONS_READY_WAIT_MAX, all_serve).await);
    health.resolve(Condition::CatchingUp, None);
}

/// Reports the partition as not ready while this node lacks evidence that it is current, or leads
/// and cannot commit.
pub(in crate::server) async fn watch_leader(partition: Arc<Partition>, health: Health) {
    let mut rounds = partition.replica().rounds(limits::LEADER_CHECK_INTERVAL);
    let mut reported: Option<(Condition, String)> = None;
    let id = partition.id();
    loop {
        rounds.tick().await;
        let found = partition.lead().review();
        if found == reported {
            continue;
        }
        // The new report comes first, so that the node is never ready in between.
        if let Some((condition, message)) = &found {
            health.report(*condition, Some(id), message);
            if *condition != Condition::LeaderSilent && !partition.is_dormant() {
                tracing::warn!(partition = id.0, code = condition.row().id, "{message}");
            }
        }
        let over = std::mem::replace(&mut reported, found).map(|it| it.0);
        if let Some(over) = over.filter(|it| reported.as_ref().is_none_or(|now| now.0 != *it)) {
            health.resolve(over, Some(id));
        }
    }
}
