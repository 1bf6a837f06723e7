//! Bringing a partition into service: its feature level, the number of partitions, and its pool.
//!
//! Every log begins at the first level, and an old data directory can be at any. Until the leader has
//! raised such a log to a level that this release serves, the partition accepts nothing else (I51).

use std::collections::BTreeSet;
use std::sync::Arc;

use huntlog_machine::{EncodedCommand, FIRST_LEVEL, encode_partitions, encode_raise_level};
use huntlog_raft::{Members, NodeId, PartitionId};

use super::pools::commands_to_found_pool;
use super::state::ClusterState;
use super::upgrade::follow_first_partition;
use crate::limits;
use crate::partition::Partition;

/// Founds `partition` whenever this node leads it, and then keeps it at the cluster's level.
pub(crate) async fn found_partition(cluster: Arc<ClusterState>, partition: Arc<Partition>) {
    let mut raft = partition.raft().watch();
    while raft.wait_to_lead().await.is_ok() && !partition.serves() {
        let is_applied = match next_commands(&cluster, &partition).await {
            Some(commands) => partition.found(commands).await,
            None => false,
        };
        if !is_applied {
            tokio::time::sleep(limits::RETRY_DELAY_UNAVAILABLE).await;
        }
    }
    follow_first_partition(&cluster, &partition).await;
}

/// Returns the next step, if it can be taken now. A step may be repeated, since a new leader may not
/// have applied its predecessor's.
async fn next_commands(
    cluster: &ClusterState,
    partition: &Partition,
) -> Option<Vec<EncodedCommand>> {
    if partition.level() < partition.lowest_served_level() {
        let level = level_to_raise_to(cluster, partition).await?;
        return Some(vec![encode_raise_level(level)]);
    }
    if partition.replica().machine().view().partition_count() != partition.count() {
        return Some(vec![encode_partitions(partition.count())]);
    }
    commands_to_found_pool(cluster, partition).await
}

/// Returns the first level at which `partition` is to serve, unless it has to wait for other nodes.
async fn level_to_raise_to(cluster: &ClusterState, partition: &Partition) -> Option<u32> {
    // Every member has accepted these two levels, so a silent one delays nothing.
    let founding = cluster.identity().founding_level().ok()?;
    let first = cluster.partitions().get(PartitionId(0));
    let agreed = founding.max(first.map_or(FIRST_LEVEL, |first| first.level()));
    let lowest = partition.lowest_served_level();
    if agreed >= lowest {
        return Some(agreed);
    }

    // The directory is old. A node of its release would stop at the raise, which cannot be undone.
    let members = Members {
        nodes: cluster.partitions().members(),
        ..partition.raft().state().members()
    };
    let responses = cluster.greet_all(&members).await.into_iter();
    let responding = responses.filter_map(|(id, response)| response.is_ok().then_some(id));
    let responding = BTreeSet::from_iter(responding.chain([partition.raft().node_id()]));
    let outdated = cluster.outdated_members(lowest);
    let voters = partition.raft().state().voters();
    let is_quorum = |nodes: &BTreeSet<NodeId>| 2 * (nodes & &voters).len() > voters.len();
    if is_quorum(&outdated) {
        // They can serve without this node. If the transfer fails, the next round repeats it.
        drop(partition.lead().transfer(&(&outdated & &voters)).await);
    }
    (outdated.is_empty() && is_quorum(&responding)).then_some(lowest)
}

impl ClusterState {
    /// Returns the members whose release lacks `level`, unless they have stopped. One lost hello does
    /// not show that.
    fn outdated_members(&self, level: u32) -> BTreeSet<NodeId> {
        let liveness = self.liveness();
        let is_outdated = |id: &NodeId| {
            let report = liveness.last_report(*id);
            report.is_some_and(|it| it.feature_level_max < level)
                && liveness.silence_of(*id) < Some(limits::OUTDATED_SILENCE_MIN)
                && !planted!(RaiseIgnoresOldNodes)
        };
        let members = self.partitions().members().into_keys();
        members.filter(is_outdated).collect()
    }

    /// Says which members keep `partition` at a level that this release does not serve, if any do.
    pub(crate) fn describe_outdated_members(&self, partition: &Partition) -> Option<String> {
        let (have, need) = (partition.level(), partition.lowest_served_level());
        let outdated = self.outdated_members(need).into_iter();
        let outdated = Vec::from_iter(outdated.map(|id| format!("node {id}"))).join(", ");
        (have < need && !outdated.is_empty()).then(|| {
            format!(
                "feature level {have} is active, and this release needs level {need}, which these members do not support: {outdated}. Stop them all and start them with this release, or start this node with its former release"
            )
        })
    }
}
