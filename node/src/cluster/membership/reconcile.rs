//! The reconciler, by which the Raft groups follow the members of partition 0, or its placement
//! table.
//!
//! It keeps no state: each group's leader compares its members with the committed membership, and
//! takes one step. So the next leader finishes what a crash has interrupted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use huntlog_raft::{Members, MembersChange, NodeId, PartitionId, ProposeError, RaftStatus};
use tokio::time::Instant;

use super::error::MemberError;
use super::steps::{Goal, Peers};
use crate::cluster::roster::committed::{CommittedMembership, Stage};
use crate::cluster::state::ClusterState;
use crate::limits;
use crate::partition::Partition;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Taken,
    /// None is due.
    Waiting,
    /// One is due, but would lose history.
    Refused,
    /// One is due, but the leader of partition 0 does not confirm the table.
    Unconfirmed,
}

/// Keeps the members of `partition` in line with the cluster's, or with the placement table, while
/// this node leads it.
pub(crate) async fn reconcile_members(cluster: Arc<ClusterState>, partition: Arc<Partition>) {
    let mut raft = partition.raft().watch();
    let mut rosters = cluster.liveness().watch_roster();
    let can_change = |state: &RaftStatus| {
        let [newest, committed] = state.membership_log_ids();
        (state.leads() && newest == committed).then(|| state.members())
    };
    let mut unconfirmed_since = None;
    while let Ok(members) = raft.wait_for(can_change).await {
        let known = rosters.borrow_and_update().clone().map(|it| it.members);
        let known = known.filter(|it| !Goal::of(partition.id(), &members, it).is_reached());
        let stepped = match &known {
            _ if members.joint => {
                (partition.lead().finish_members_change().await).map(|()| Step::Taken)
            }
            Some(_) if partition.check_served_level().is_err() => {
                tokio::time::sleep(limits::RETRY_DELAY_UNAVAILABLE).await;
                continue;
            }
            Some(known) => cluster.take_step(&partition, &members, known).await,
            None => tokio::select! {
                _ = rosters.changed() => continue,
                changed = raft.changed() => if changed.is_ok() { continue } else { return },
            },
        };
        unconfirmed_since = matches!(stepped, Ok(Step::Unconfirmed))
            .then(|| unconfirmed_since.unwrap_or_else(Instant::now));
        // Another voter may reach the leader of partition 0.
        let is_lasting = |since: &mut Instant| since.elapsed() > limits::MEMBER_CHANGE_TIMEOUT;
        if unconfirmed_since.take_if(is_lasting).is_some()
            && known.is_some_and(|it| cluster.survey(&it).has_quorum(PartitionId(0)))
        {
            drop(partition.lead().give_up().await);
        }
        if matches!(stepped, Ok(Step::Refused)) {
            // Each attempt greets all nodes.
            tokio::time::sleep(limits::CLOCK_EXCHANGE_INTERVAL).await;
        }
        if let Err(error) = stepped {
            tracing::debug!(partition = partition.id().0, %error, "the membership change is not applied to this partition yet");
        }
        // Poll, since a step depends on other nodes' progress, and no watch channel reports that.
        tokio::time::sleep(limits::RETRY_DELAY_NO_LEADER).await;
    }
}

fn peers_of(partition: &Partition, raft_group: &Members) -> Peers {
    let own = partition.raft().node_id();
    let mut members = partition.raft().progress().members.unwrap_or_default();
    members.retain(|id, it| {
        *id == own || (it.since_contact).is_some_and(|ago| ago < limits::LEADER_SILENCE_MAX)
    });
    let responding = members.keys().copied().collect();
    members.retain(|id, it| *id == own || it.matched >= raft_group.log_id);
    let present = BTreeSet::from_iter(members.into_keys());
    let caught_up = present
        .iter()
        .filter(|id| partition.lead().has_caught_up(**id));
    Peers {
        own,
        responding,
        caught_up: caught_up.copied().collect(),
        present,
        irreplaceable: BTreeSet::new(),
    }
}

async fn hand_to(
    partition: &Partition,
    successors: &BTreeSet<NodeId>,
) -> Result<Step, ProposeError> {
    match partition.lead().transfer(successors).await {
        Ok(_) => Ok(Step::Taken),
        Err(error) => Err(ProposeError::Unfinished(error.to_string())),
    }
}

impl ClusterState {
    /// Takes the next step in a `raft_group` that this node leads, if one is safe. `known` are the
    /// members of partition 0.
    pub(super) async fn take_step(
        &self,
        partition: &Partition,
        raft_group: &Members,
        known: &Members,
    ) -> Result<Step, ProposeError> {
        let (id, mut cluster) = (partition.id(), known.clone());
        let due = Goal::of(id, raft_group, known).next_change(&peers_of(partition, raft_group));
        let mut reporting = BTreeSet::new();
        if due.is_some() && known.is_placed() {
            reporting = self.refresh_reports(known).await;
            // Nodes can return to a partition, so an outdated table could undo a later move.
            if id != PartitionId(0) {
                let Some(confirmed) = self.confirmed_members().await else {
                    return Ok(Step::Unconfirmed);
                };
                cluster = confirmed;
            }
        }
        let (goal, mut peers) = (
            Goal::of(id, raft_group, &cluster),
            peers_of(partition, raft_group),
        );
        let Some(mut change) = goal
            .next_change(&peers)
            .filter(|it| Some(it) == due.as_ref())
        else {
            return Ok(Step::Waiting);
        };
        // The planner has checked the history by older reports, and before the copy (I34).
        if cluster.is_placed() {
            let survey = self.survey(&cluster).for_leader(id, &raft_group.voters);
            let outgoing = raft_group.voters.difference(&goal.voters).copied();
            peers.irreplaceable = outgoing
                .filter(|voter| survey.demotion_obstacle(id, *voter).is_some())
                .collect();
            let Some(possible) = goal.next_change(&peers) else {
                return Ok(Step::Refused);
            };
            change = possible;
            let source = survey.source(id, peers.own);
            let is_safe = match change {
                MembersChange::Add(..) if source != peers.own => {
                    return hand_to(partition, &(&[source].into() & &peers.caught_up)).await;
                }
                MembersChange::Promote(node) => {
                    reporting.contains(&node) && survey.promotion_obstacle(id, node).is_none()
                }
                _ => true,
            };
            if !is_safe {
                return Ok(Step::Refused);
            }
        }
        let (step, node) = match change {
            MembersChange::Add(node, _) => ("add a learner", node),
            MembersChange::Promote(node) => ("promote", node),
            MembersChange::Demote(node) => ("demote", node),
            MembersChange::Remove { id, .. } => ("drop", id),
            MembersChange::Update(_) => unreachable!("no step updates entries"),
        };
        // The next leader takes this node out.
        if node == peers.own {
            return hand_to(partition, &(&goal.voters & &peers.present)).await;
        }
        let changed = partition.raft().change_members(change, raft_group.log_id);
        changed.await?;
        tracing::info!(
            partition = id.0,
            step,
            node = node.0,
            "a step of a move is done"
        );
        Ok(Step::Taken)
    }

    /// Returns members of partition 0 that are at least as new as any committed before the call;
    /// `None` if that cannot be confirmed now.
    pub(crate) async fn confirmed_members(&self) -> Option<Members> {
        let first = self.partitions().get(PartitionId(0)).ok()?;
        let deadline = std::time::Instant::now() + limits::HELLO_TIMEOUT;
        let mark = first.linearizable(deadline).await.ok()?;
        // Raft publishes its progress after its members, and both can lag behind apply.
        let published = first.raft().progress().committed?;
        let members = first.raft().state().committed_members();
        self.liveness()
            .note_membership(CommittedMembership::of(members.clone()));
        (published.index + 1 >= mark.next_index).then_some(members)
    }

    /// Returns the partitions that have yet to add, promote or remove a node, by node.
    pub(crate) fn partitions_behind(&self) -> BTreeMap<NodeId, Vec<PartitionId>> {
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
            let mut raft = partition.raft().watch();
            if !matches!(
                tokio::time::timeout_at(deadline, raft.wait_for(reached)).await,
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
