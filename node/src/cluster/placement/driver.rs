//! The part of placement that the leader of partition 0 plays: it changes the table, for an operator
//! and for the planner, and moves the voters of its own partition.

use std::sync::Arc;
use std::time::Duration;

use huntlog_machine::RELEASE_0_10;
use huntlog_raft::{Members, MembersChange, NodeId, PartitionId, ProposeError, RaftStatus};

use super::moves::take_move_step;
use super::planner::{Decision, Reason, plan};
use super::reports::LeaderReport;
use super::table::update;
use crate::cluster::membership::changer::{Change, MemberChanger};
use crate::cluster::membership::committed::removal;
use crate::cluster::membership::error::MemberError;
use crate::cluster::state::ClusterState;
use crate::limits;
use crate::partition::Partition;
use crate::telemetry::Condition;

/// Outcome of setting the placement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Placed {
    /// The number of replicas now.
    pub replicas: u32,
    /// The healing delay now.
    pub heal_after: Duration,
    /// Whether the settings have changed.
    pub change: Change,
    /// Warnings for the operator.
    pub warnings: Vec<String>,
}

impl ClusterState {
    /// Logs, audits and counts `decisions`. That happens before they are proposed, so that a crash
    /// can repeat a line, but not lose it.
    pub(in crate::cluster) fn record_decisions(&self, decisions: &[Decision]) {
        for decision in decisions {
            let (label, reason) = decision.reason.texts();
            tracing::info!(%decision, reason, "placement decision");
            (self.own().audit)(decision.to_string(), format!("{label}: {reason}"));
            let counters = &self.own().metrics.node.placement_decisions;
            counters.get_or_create(&[("reason", label)]).inc();
        }
    }
}

impl MemberChanger {
    /// Turns placement on, or changes its settings. `None` keeps a setting.
    ///
    /// # Errors
    /// When the cluster has too few nodes, or the change is not finished in time.
    pub async fn set_placement(
        &self,
        first: &Arc<Partition>,
        replicas: Option<u32>,
        heal_after: Option<Duration>,
    ) -> Result<Placed, MemberError> {
        let (permit, members) = self.begin(first).await?;
        self.require_level(first, RELEASE_0_10).await?;
        let mut survey = self.state().survey(&members);
        let mut after = members.clone();
        if !members.is_placed() {
            // The other partitions stop following the members once there is a table.
            if !self.state().partitions_behind().is_empty() || !self.forget_founders(&mut after) {
                return Err(MemberError::InProgress);
            }
            survey.table.heal_after = limits::HEAL_AFTER_DEFAULT;
        }
        let before = (survey.table.replicas, survey.table.heal_after);
        let (replicas, heal_after) = (replicas.unwrap_or(before.0), heal_after.unwrap_or(before.1));
        let nodes = survey.staying().len();
        match replicas {
            0 => {
                return Err(MemberError::Unfit(
                    "placement is off, so the number of replicas is needed",
                ));
            }
            same if same == before.0 => {}
            1 if nodes > 1 => {
                return Err(MemberError::Unfit(
                    "one replica survives no failure, and is only for a cluster of one node",
                ));
            }
            _ if nodes < replicas as usize => {
                return Err(MemberError::TooFewNodes { nodes, replicas });
            }
            _ => {}
        }
        (survey.table.replicas, survey.table.heal_after) = (replicas, heal_after);
        let change = match before == (replicas, heal_after) {
            true => Change::AlreadyMade,
            false => {
                // While all nodes still have everything, the choice among them costs no copy.
                self.state()
                    .record_decisions(&plan(&mut survey.table, &survey.facts));
                survey.table.store(&mut after);
                self.propose(permit, first, MembersChange::Update(after.nodes), &members)
                    .await?;
                tracing::info!(replicas, ?heal_after, "the placement was set");
                Change::Made
            }
        };
        Ok(Placed {
            replicas,
            heal_after,
            change,
            warnings: survey.warnings(),
        })
    }

    /// Marks the member `id` as leaving, and waits briefly for the driver to remove it.
    pub(in crate::cluster) async fn leave(
        &self,
        permit: tokio::sync::OwnedMutexGuard<()>,
        first: &Arc<Partition>,
        members: &Members,
        id: NodeId,
    ) -> Result<Change, MemberError> {
        let mut survey = self.state().survey(members);
        if survey.table.rows[&id].leaving {
            drop(permit);
        } else {
            survey.table.row_mut(id).leaving = true;
            let (nodes, replicas) = (survey.staying().len(), survey.table.replicas);
            if nodes < replicas as usize {
                return Err(MemberError::TooFewNodes { nodes, replicas });
            }
            let mut after = members.clone();
            survey.table.store(&mut after);
            self.propose(permit, first, MembersChange::Update(after.nodes), members)
                .await?;
            tracing::info!(
                node = id.0,
                "a member is leaving, and its replicas move away"
            );
        }
        let mut group = first.raft().watch();
        let removed =
            group.wait_for(|state| state.committed_members().has_removed(id).then_some(()));
        if let Ok(Ok(())) = tokio::time::timeout(limits::HELLO_TIMEOUT, removed).await {
            return Ok(Change::Made);
        }
        // Without a row, the removal itself is about to be committed.
        Err(self.leaving(first, id).unwrap_or(MemberError::Leaving {
            id,
            replicas: 0,
            obstacle: None,
        }))
    }

    /// Describes how far the removal of `id` is; `None` if it is not marked as leaving.
    pub(in crate::cluster) fn leaving(&self, first: &Partition, id: NodeId) -> Option<MemberError> {
        let members = first.raft().state().committed_members();
        let survey = members.is_placed().then(|| self.state().survey(&members))?;
        let is_leaving = survey.table.rows.get(&id)?.leaving;
        is_leaving.then(|| MemberError::Leaving {
            id,
            replicas: survey.replicas_of(id),
            obstacle: survey.first_obstacle(),
        })
    }

    /// Drives the placement whenever this node leads partition 0. Returns when Raft stops.
    pub async fn drive_placement(self: Arc<Self>, first: Arc<Partition>) {
        self.state().liveness().until_placed().await;
        let mut group = first.raft().watch();
        while group
            .wait_for(|state: &RaftStatus| state.leads().then_some(()))
            .await
            .is_ok()
        {
            tokio::time::sleep(limits::PLACEMENT_INTERVAL).await;
            if first.lead().quorum().holds()
                && let Ok((_permit, members)) = self.begin(&first).await
                && let Err(error) = self.take_placement_step(&first, &members).await
            {
                tracing::debug!(%error, "a change of the placement is not made yet");
            }
        }
    }

    async fn take_placement_step(
        &self,
        first: &Partition,
        members: &Members,
    ) -> Result<(), ProposeError> {
        if !members.is_placed() {
            return Ok(());
        }
        let mut survey = self.state().survey(members);
        self.state()
            .record_decisions(&plan(&mut survey.table, &survey.facts));
        let mut after = members.clone();
        survey.table.store(&mut after);
        self.forget_founders(&mut after);
        if let Some(change) = update(members, after) {
            return first.raft().change_members(change, members.log_id).await;
        }
        if take_move_step(first, members, members).await? {
            return Ok(());
        }
        for (id, _) in survey.table.rows.iter().filter(|(_, row)| row.leaving) {
            if survey.replicas_of(*id) == 0 && self.has_left_all(members, *id).await {
                first
                    .raft()
                    .change_members(removal(members, *id), members.log_id)
                    .await?;
                tracing::info!(node = id.0, "a member was removed");
                break;
            }
        }
        Ok(())
    }

    /// Asks the leaders whether `node` is out of all their groups. An old report would not do: a
    /// removed node exits, and a group might still need its vote.
    async fn has_left_all(&self, members: &Members, node: NodeId) -> bool {
        let (liveness, own) = (
            self.state().liveness(),
            self.state().identity().local().node_id,
        );
        let mut others = members.clone();
        others.nodes.retain(|id, _| liveness.is_answering(*id));
        let mut asked = vec![own];
        for (id, answer) in self.greet_all(&others).await {
            if let Ok(answer) = answer {
                liveness.note_reports(&answer.leaders);
                asked.push(id);
            }
        }
        let has_left = |report: LeaderReport| {
            let is_member = report.voters.contains(&node) || report.learners.contains(&node);
            report.settled && !is_member && asked.contains(&report.leader())
        };
        let mut all = (1..self.state().partitions().total()).map(PartitionId);
        !members.voters.contains(&node)
            && all.all(|id| liveness.report_of(id).is_some_and(has_left))
    }
}

/// Keeps the metrics and the warnings of placement and pools up to date.
pub async fn watch_placement(cluster: Arc<ClusterState>) {
    let (health, gauges) = (&cluster.own().health, &cluster.own().metrics.node);
    for reason in Reason::ALL {
        drop(
            gauges
                .placement_decisions
                .get_or_create(&[("reason", reason.texts().0)]),
        );
    }
    let mut rounds = tokio::time::interval(limits::CLOCK_EXCHANGE_INTERVAL);
    rounds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut unblocked = tokio::time::Instant::now();
    loop {
        rounds.tick().await;
        let partitions = cluster.partitions();
        gauges.partitions.set(partitions.total().into());
        gauges.replicas.set(partitions.serving().len() as u64);
        let old = health
            .old_consumers()
            .list(limits::OLD_CONSUMERS_REMEMBERED);
        let are_missing = !old.is_empty() && partitions.total() > partitions.count();
        health.set_warning(Condition::OldConsumers, are_missing.then(|| old.join("; ")));

        let members = cluster.liveness().placed_members();
        gauges
            .placement_replicas
            .set(cluster.liveness().placement_replicas().into());
        let leads = partitions
            .get(PartitionId(0))
            .is_ok_and(|it| it.raft().state().leads());
        let survey = members.filter(|_| leads).map(|it| cluster.survey(&it));
        let survey = survey.as_ref();
        gauges
            .placement_moves
            .set(survey.map_or(0, |it| it.moves() as u64));
        health.set_warning(
            Condition::UnderReplicated,
            survey.and_then(|it| it.under_replication()),
        );
        // The planner removes many obstacles by itself.
        let obstacle = survey.and_then(|it| it.first_obstacle());
        if obstacle.is_none() {
            unblocked = tokio::time::Instant::now();
        }
        let is_lasting = unblocked.elapsed() > limits::PLACEMENT_SILENCE_MAX;
        health.set_warning(Condition::MoveBlocked, obstacle.filter(|_| is_lasting));
    }
}
