//! Bringing a partition into service: its feature level, the number of partitions, and its pool.
//!
//! Every log begins at the first level, and an old data directory can be at any. Until the leader has
//! raised such a log to a level that this release serves, the partition accepts no request (I51).

use std::collections::BTreeSet;
use std::sync::Arc;

use huntlog_machine::{EncodedCommand, FIRST_LEVEL, encode_partitions, encode_raise_level};
use huntlog_raft::{NodeId, PartitionId};

use super::pools::commands_to_found_pool;
use super::state::ClusterState;
use super::upgrade::follow_first_partition;
use crate::limits;
use crate::partition::Partition;

/// Founds `partition` whenever this node leads it, and then keeps it at the cluster's level.
pub(crate) async fn found_partition(cluster: Arc<ClusterState>, partition: Arc<Partition>) {
    let mut raft = partition.raft().watch();
    // Only this replica's own state counts here, also while it is dormant.
    let is_done = || partition.level() >= partition.lowest_served_level() && partition.is_founded();
    while raft.wait_to_lead().await.is_ok() && !is_done() {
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
    let voters = partition.raft().state().voters();
    let outdated = &cluster.outdated_members(lowest) & &voters;
    if 2 * outdated.len() > voters.len() {
        // They can serve without this node. If the transfer fails, the next round repeats it.
        drop(partition.lead().transfer(&outdated).await);
    }
    let may_raise = cluster.doubtful_members(lowest).is_empty() || planted!(RaiseIgnoresOldNodes);
    may_raise.then_some(lowest)
}

impl ClusterState {
    /// Returns the members that are not known to support `level`, unless they have stopped. Only a
    /// lasting silence shows that, and only while a quorum responds.
    fn doubtful_members(&self, level: u32) -> BTreeSet<NodeId> {
        let liveness = self.liveness();
        let is_doubtful = |id: &NodeId| {
            let report = liveness.last_report(*id);
            report.is_none_or(|it| it.feature_level_max < level)
                && liveness.silence_of(*id) < Some(limits::OUTDATED_SILENCE_MIN)
        };
        let members = self.partitions().members().into_keys();
        members.filter(is_doubtful).collect()
    }

    /// Returns those of [`Self::doubtful_members`] that have reported their release.
    fn outdated_members(&self, level: u32) -> BTreeSet<NodeId> {
        let mut members = self.doubtful_members(level);
        members.retain(|id| self.liveness().last_report(*id).is_some());
        members
    }

    /// Says which members keep `partition` at a level that this release does not serve, if any do.
    pub(crate) fn describe_outdated_members(&self, partition: &Partition) -> Option<String> {
        let (have, need) = (partition.level(), partition.lowest_served_level());
        let outdated = self.outdated_members(need).into_iter();
        let outdated = Vec::from_iter(outdated.map(|id| format!("node {id}"))).join(", ");
        (have < need && !outdated.is_empty()).then(|| {
            format!(
                "feature level {have} is active, and this release needs level {need}, which these members do not support: {outdated}. Stop those members and start them with this release, which cannot be undone. Or start this node with its former release"
            )
        })
    }
}
