//! The survey of a cluster, from what its nodes have last reported.

use std::collections::BTreeMap;
use std::time::Duration;

use huntlog_proto::peer;
use huntlog_raft::{Members, NodeId, PartitionId};
use huntlog_validation::room::Shortage;

use super::survey::{Node, Standing, State, Survey};
use crate::cluster::roster::table::Table;
use crate::cluster::state::ClusterState;
use crate::limits;
use crate::partition::Report;

/// Returns whether a trouble has `lasted` for the healing delay. A delay of zero never ends.
fn is_over(lasted: Duration, heal_after: Duration) -> bool {
    !heal_after.is_zero() && lasted >= heal_after
}

/// Judges a node or a replica that has made no progress for `lasted_ms`.
fn judge_stall(lasted_ms: u64, heal_after: Duration) -> Option<Standing> {
    let lasted = Duration::from_millis(lasted_ms);
    match is_over(lasted, heal_after) && !planted!(StallIgnored) {
        true => Some(Standing::Dead),
        false => (lasted >= limits::PLACEMENT_SILENCE_MAX).then_some(Standing::Stalled),
    }
}

/// Judges a node by its `response` to the last hello, or else by the length of its `silence`.
fn judge(
    id: NodeId,
    response: Option<&peer::HelloResponse>,
    silence: Duration,
    heal_after: Duration,
) -> State {
    let Some(report) = response else {
        let standing = if is_over(silence, heal_after) || planted!(HealsAtOnce) {
            Standing::Dead
        } else if silence >= limits::PLACEMENT_SILENCE_MAX {
            Standing::Missing
        } else {
            Standing::Silent
        };
        let cause = format!("node {id} does not respond");
        return State { standing, cause };
    };
    let (standing, cause) = match judge_stall(report.write_age_ms, heal_after) {
        Some(standing) => (standing, format!("the disk of node {id} hangs")),
        None if report.has_storage_fault && !planted!(CopyIgnoresRoom) => (
            Standing::Full,
            format!("the disk of node {id} is nearly full, hangs, or has a quarantined replica"),
        ),
        None if Report::from_proto(report.room.as_ref()).shortages.worst()
            >= Some(Shortage::Full) =>
        {
            (Standing::Full, format!("node {id} is full"))
        }
        None if report.draining => (Standing::Drained, format!("node {id} is drained")),
        None if !report.fit_to_lead => (Standing::Starting, format!("node {id} is not ready")),
        None => (Standing::Ready, String::new()),
    };
    State { standing, cause }
}

impl ClusterState {
    /// Surveys the cluster whose partition 0 has these `members`.
    pub(in crate::cluster) fn survey(&self, members: &Members) -> Survey {
        let (liveness, layout) = (self.liveness(), self.partitions().refresh_layout());
        let mut table =
            Table::of(members).unwrap_or_else(|| Table::of_unplaced(members, layout.total()));
        let mut nodes = BTreeMap::new();
        for (id, row) in &mut table.rows {
            let (last, responds) = (liveness.last_report(*id), liveness.is_responding(*id));
            let last = last.as_deref();
            if let Some(report) = last {
                (row.zone, row.pools) = (report.zone.clone(), report.dedicated_pools.clone());
                row.retention = report.retention;
            }
            let silence = liveness.silence_of(*id).unwrap_or_default();
            let node = Node {
                state: judge(*id, last.filter(|_| responds), silence, table.heal_after),
                responds,
                disk: last.and_then(|it| it.disk.clone()),
                histories: last.map(|it| it.histories.clone()),
                stalls: BTreeMap::new(),
            };
            nodes.insert(*id, node);
        }
        let voters_of = |id| {
            let mut voters = match members.is_placed() {
                true => liveness.report_of(id)?.voters,
                false => self.partitions().get(id).ok()?.raft().state().voters(),
            };
            voters.retain(|id| members.nodes.contains_key(id));
            Some((id, voters))
        };
        let all = (0..layout.total()).map(PartitionId);
        let mut survey = Survey {
            table,
            layout: (*layout).clone(),
            nodes,
            voters: all.filter_map(voters_of).collect(),
        };
        self.add_stalls(&mut survey);
        survey
    }

    fn add_stalls(&self, survey: &mut Survey) {
        let responding = survey.table.rows.keys();
        let responding = responding.filter(|id| self.liveness().is_responding(**id));
        let reports = Vec::from_iter(responding.filter_map(|id| self.liveness().last_report(*id)));
        for stall in reports.iter().flat_map(|it| &it.stalls) {
            let (id, partition) = (NodeId(stall.node_id), PartitionId(stall.partition));
            let Some(standing) = judge_stall(stall.duration_ms, survey.table.heal_after) else {
                continue;
            };
            let is_stopped = survey.history(partition, id).is_none();
            if let Some(node) = survey.nodes.get_mut(&id) {
                let cause = match is_stopped && node.state.standing == Standing::Full {
                    true => format!("node {id} has quarantined its replica"),
                    false => stall.cause.clone(),
                };
                node.stalls.insert(partition, State { standing, cause });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_node_gets_no_replica_and_one_that_only_warns_does() {
        for (memory, standing) in [
            (peer::Shortage::Low, Standing::Ready),
            (peer::Shortage::Full, Standing::Full),
        ] {
            let room = peer::RoomReport {
                memory: memory.into(),
                ..Default::default()
            };
            let hello = peer::HelloResponse {
                room: Some(room),
                fit_to_lead: true,
                ..Default::default()
            };
            let state = judge(NodeId(1), Some(&hello), Duration::ZERO, Duration::ZERO);
            assert_eq!(state.standing, standing);
        }
    }
}
