//! The reconciler, by which the other groups follow the members of partition 0.
//!
//! It keeps no state: each group's leader compares its members with the committed membership, and
//! takes one step. So the next leader finishes what a crash has interrupted.

use std::collections::BTreeMap;
use std::sync::Arc;

use huntlog_raft::{Members, MembersChange, NodeId, PartitionId, ProposeError, RaftStatus};
use tokio::time::Instant;

use super::checks::check_caught_up;
use super::committed::{CommittedMembership, Stage};
use super::error::MemberError;
use crate::cluster::placement::moves::is_in_place;
use crate::cluster::placement::table::Table;
use crate::cluster::state::ClusterState;
use crate::limits;
use crate::partition::Partition;

/// Keeps the members of `partition` in line with the cluster's, or with the placement table, while
/// this node leads it.
pub async fn reconcile_members(cluster: Arc<ClusterState>, partition: Arc<Partition>) {
    let mut group = partition.raft().watch();
    let mut rosters = cluster.liveness().watch_roster();
    let can_change = |state: &RaftStatus| {
        let [newest, committed] = state.membership_log_ids();
        (state.leads() && newest == committed).then(|| state.members())
    };
    while let Ok(members) = group.wait_for(can_change).await {
        let committed = rosters.borrow_and_update().clone();
        let is_behind = |committed: &CommittedMembership| match Table::of(&committed.members) {
            Some(table) => !is_in_place(partition.id(), &members, &table),
            None => !committed.nodes_behind(&members).is_empty(),
        };
        let stepped = match committed.filter(is_behind) {
            _ if members.joint => partition.lead().finish_members_change().await,
            Some(committed) if committed.members.is_placed() => {
                cluster
                    .follow_table(&partition, &members, &committed.members)
                    .await
            }
            Some(committed) => take_step(&partition, &committed, &members).await,
            None => tokio::select! {
                _ = rosters.changed() => continue,
                changed = group.changed() => if changed.is_ok() { continue } else { return },
            },
        };
        if let Err(error) = stepped {
            tracing::debug!(partition = partition.id().0, %error, "the membership change is not applied to this partition yet");
        }
        // Poll, since a step depends on other nodes' progress, and no watch channel reports that.
        tokio::time::sleep(limits::RETRY_DELAY_NO_LEADER).await;
    }
}

async fn take_step(
    partition: &Partition,
    committed: &CommittedMembership,
    members: &Members,
) -> Result<(), ProposeError> {
    let own = partition.raft().node_id();
    let progress = partition.raft().progress().members.unwrap_or_default();
    let answering = progress
        .iter()
        .filter(|(_, it)| {
            it.since_contact
                .is_some_and(|ago| ago < limits::LEADER_SILENCE_MAX)
        })
        .map(|(id, _)| *id)
        .chain([own])
        .collect();
    match committed.next_change(members, &answering, |id| {
        check_caught_up(partition, id).is_ok()
    }) {
        None => Ok(()),
        // The next leader removes this node.
        Some(MembersChange::Remove { id, .. }) if id == own => {
            let handed = partition
                .lead()
                .transfer(&(&committed.members.voters & &answering))
                .await;
            handed
                .map(drop)
                .map_err(|error| ProposeError::Unfinished(error.to_string()))
        }
        Some(change) => {
            partition
                .raft()
                .change_members(change, members.log_id)
                .await?;
            tracing::info!(
                partition = partition.id().0,
                "a partition has applied a membership change"
            );
            Ok(())
        }
    }
}

impl ClusterState {
    /// Returns the partitions that have yet to add, promote or remove a node, by node.
    pub fn partitions_behind(&self) -> BTreeMap<NodeId, Vec<PartitionId>> {
        let mut behind = BTreeMap::<_, Vec<_>>::new();
        let Some(committed) = self
            .liveness()
            .committed()
            .filter(|it| !it.members.is_placed())
        else {
            return behind;
        };
        for (id, partition) in self.partitions().all().range(PartitionId(1)..) {
            for node in committed.nodes_behind(&partition.raft().state().committed_members()) {
                behind.entry(node).or_default().push(*id);
            }
        }
        behind
    }

    /// Waits until the other partitions have brought `node` to `stage`, as partition 0 has.
    pub(in crate::cluster) async fn wait_for_stage(
        &self,
        node: NodeId,
        stage: Stage,
    ) -> Result<(), MemberError> {
        let first = self.partitions().get(PartitionId(0));
        if first.is_ok_and(|first| first.raft().state().members().is_placed()) {
            return Ok(());
        }
        let started = Instant::now();
        let deadline = started + limits::PARTITIONS_FOLLOW_TIMEOUT;
        let reached = |state: &RaftStatus| {
            (Stage::of(&state.committed_members(), node) >= stage).then_some(())
        };
        let mut behind = Vec::new();
        for (id, partition) in self.partitions().all().range(PartitionId(1)..) {
            let mut group = partition.raft().watch();
            if !matches!(
                tokio::time::timeout_at(deadline, group.wait_for(reached)).await,
                Ok(Ok(()))
            ) {
                behind.push(id.0);
            }
        }
        let cause = if !behind.is_empty() {
            format!(
                "partitions {behind:?} have not applied the change yet, and will do so automatically; keep node {node} running until `huntctl member list` shows none behind"
            )
        } else if stage == Stage::Removed && !self.partitions().quarantined().is_empty() {
            "this node cannot check the partitions that it has quarantined; repair them, or transfer the leadership of partition 0 to a node that runs them all".to_owned()
        } else {
            return Ok(());
        };
        Err(MemberError::Unfinished {
            after: started.elapsed(),
            cause,
        })
    }
}
