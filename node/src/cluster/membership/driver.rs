//! The part of placement that the leader of partition 0 plays: it changes the table, for an operator
//! and for the planner, and moves the voters of its own partition.

use std::sync::Arc;
use std::time::Duration;

use huntlog_raft::{Members, MembersChange, NodeId, PartitionId, ProposeError};

use super::changer::{Change, MemberChanger};
use super::checks::active_level;
use super::checks::count_staying;
use super::error::MemberError;
use super::reconcile::Step;
use crate::cluster::liveness::LeaderReport;
use crate::cluster::placement::planner::Decision;
use crate::cluster::roster::committed::removal;
use crate::cluster::roster::table::update;
use crate::cluster::state::ClusterState;
use crate::limits;
use crate::partition::Partition;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Placed {
    pub replicas: u32,
    pub heal_after: Duration,
    pub change: Change,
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
    pub(crate) async fn set_placement(
        &self,
        first: &Arc<Partition>,
        replicas: Option<u32>,
        heal_after: Option<Duration>,
    ) -> Result<Placed, MemberError> {
        let (permit, members) = self.begin(first).await?;
        // The table must cover the pools that earlier leaders have added.
        active_level(first, first.level()).await?;
        let responding = self.state().refresh_reports(&members).await;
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
        let nodes = count_staying(&survey.table, &responding);
        match replicas {
            0 => {
                return Err(MemberError::Unfit(
                    "placement is off, so the number of replicas is needed",
                ));
            }
            same if same == before.0 => {}
            1 if members.nodes.len() > 1 => {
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
                self.state().record_decisions(&survey.plan());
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

    /// Drives the placement whenever this node leads partition 0. Returns when Raft stops.
    pub(crate) async fn drive_placement(self: Arc<Self>, first: Arc<Partition>) {
        self.state().liveness().until_placed().await;
        let mut raft = first.raft().watch();
        while raft.wait_to_lead().await.is_ok() {
            tokio::time::sleep(limits::PLACEMENT_INTERVAL).await;
            if first.serves()
                && first.lead().quorum().holds()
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
        self.state().record_decisions(&survey.plan());
        let mut after = members.clone();
        survey.table.store(&mut after);
        self.forget_founders(&mut after);
        if let Some(change) = update(members, after) {
            return first.raft().change_members(change, members.log_id).await;
        }
        if self.state().take_step(first, members, members).await? == Step::Taken {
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

    /// Asks the leaders whether `node` is out of all their Raft groups. An old report would not do:
    /// a removed node exits, and a group might still need its vote.
    async fn has_left_all(&self, members: &Members, node: NodeId) -> bool {
        let (state, liveness) = (self.state(), self.state().liveness());
        let asked = state.refresh_reports(members).await;
        let has_left = |report: LeaderReport| {
            let is_member = report.voters.contains(&node) || report.learners.contains(&node);
            report.settled && !is_member && asked.contains(&report.leader())
        };
        let mut all = (1..self.state().partitions().total()).map(PartitionId);
        !members.voters.contains(&node)
            && all.all(|id| liveness.report_of(id).is_some_and(has_left))
    }
}
