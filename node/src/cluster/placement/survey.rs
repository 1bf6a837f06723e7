//! The placement as one node sees it: the table, the leaders' reports, and the nodes' state.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use huntlog_proto::v1;
use huntlog_raft::{Members, NodeId, PartitionId};

use super::planner::{Facts, Standing};
use super::table::Table;
use crate::cluster::liveness::NodeReport;
use crate::cluster::membership::quorum::list;
use crate::cluster::state::ClusterState;
use crate::limits;
use crate::wire::{DEFAULT_POOL, pools_to_proto};

/// One look at the cluster.
pub(in crate::cluster) struct Survey {
    /// The table, with the zones and pools that the nodes report now.
    pub table: Table,
    pub facts: Facts,
    /// The voters of each partition, as far as they are known.
    voters: BTreeMap<PartitionId, BTreeSet<NodeId>>,
}

/// Judges a node by its last answer, or else by the length of its `silence`.
fn standing(report: Option<&NodeReport>, silence: Duration, heal_after: Duration) -> Standing {
    let is_over = silence >= heal_after || planted!(HealsAtOnce);
    match report {
        Some(report) if report.has_storage_fault => Standing::Full,
        Some(report) if report.is_fit => Standing::Ready,
        Some(_) => Standing::Unready,
        None if is_over && !heal_after.is_zero() => Standing::Dead,
        None if silence >= limits::PLACEMENT_SILENCE_MAX => Standing::Missing,
        None => Standing::Silent,
    }
}

impl ClusterState {
    /// Surveys the cluster whose partition 0 has these `members`.
    pub(in crate::cluster) fn survey(&self, members: &Members) -> Survey {
        let (own, layout) = (
            self.identity().local().node_id,
            self.partitions().refresh_layout(),
        );
        let is_placed = members.is_placed();
        let mut table =
            Table::of(members).unwrap_or_else(|| Table::of_unplaced(members, layout.total()));
        let mut standings = BTreeMap::new();
        for (id, row) in &mut table.rows {
            let report = match *id == own {
                true => Some(self.own().report()),
                false => self.liveness().node_report(*id),
            };
            let silence = self.liveness().silence_of(*id).unwrap_or_default();
            standings.insert(*id, standing(report.as_ref(), silence, table.heal_after));
            if let Some(report) = report {
                (row.zone, row.pools) = (report.zone, report.pools);
            }
        }
        let voters_of = |id| match is_placed {
            true => Some(self.liveness().report_of(id)?.voters),
            false => Some(self.partitions().get(id).ok()?.raft().state().voters()),
        };
        let all = (0..layout.total()).map(PartitionId);
        let voters = BTreeMap::from_iter(all.filter_map(|id| Some((id, voters_of(id)?))));
        let mut holders = voters.clone();
        holders
            .retain(|_, voters| 2 * count_up_to(Standing::Full, voters, &standings) > voters.len());
        let facts = Facts {
            layout: (*layout).clone(),
            standings,
            holders,
        };
        Survey {
            table,
            facts,
            voters,
        }
    }

    /// Describes the placement for an operator.
    pub fn describe_placement(&self) -> v1::GetPlacementResponse {
        let Some(committed) = self.liveness().committed() else {
            return v1::GetPlacementResponse::default();
        };
        let survey = self.survey(&committed.members);
        let (table, layout) = (&survey.table, &survey.facts.layout);
        let nodes = table.rows.iter().map(|(id, row)| v1::NodePlacement {
            node_id: id.0,
            zone: row.zone.clone(),
            pools: row.pools.clone(),
            leaving: row.leaving,
            silent_for: self
                .liveness()
                .silence_of(*id)
                .and_then(|it| it.try_into().ok()),
        });
        let partitions = (0..layout.total()).map(PartitionId).map(|id| {
            let (hosts, voters) = (table.hosts(id), survey.voters_of(id));
            let leader = self.partitions().get(id).ok().and_then(|it| it.leader_id());
            let leader = leader.filter(|leader| survey.responds(*leader));
            let copied = hosts
                .difference(&voters)
                .map(|node| self.applied_index(*node, id));
            v1::PartitionPlacement {
                partition: id.0,
                leader_id: leader.map_or(0, |id| id.0),
                last_log_index: leader.map_or(0, |leader| self.applied_index(leader, id)),
                copied_log_index: copied.min(),
                blocked: survey.obstacle(id).unwrap_or_default(),
                target_ids: hosts.iter().map(|id| id.0).collect(),
                voter_ids: voters.iter().map(|id| id.0).collect(),
            }
        });
        let stuck = (!survey.facts.holders.contains_key(&PartitionId(0)))
            .then(|| "partition 0 has no quorum, so moves, healing and new pools wait".to_owned());
        v1::GetPlacementResponse {
            replicas: table.replicas,
            heal_after: table.heal_after.try_into().ok(),
            nodes: nodes.collect(),
            partitions: partitions.collect(),
            pools: pools_to_proto(layout),
            warnings: stuck.into_iter().chain(survey.warnings()).collect(),
        }
    }

    fn applied_index(&self, node: NodeId, partition: PartitionId) -> u64 {
        let check = match node == self.identity().local().node_id {
            true => self
                .partitions()
                .get(partition)
                .ok()
                .and_then(|it| it.replica().digest_check()),
            false => self.liveness().digest_of(node, partition),
        };
        check.map_or(0, |check| check.index)
    }
}

fn count_up_to(
    worst: Standing,
    nodes: &BTreeSet<NodeId>,
    all: &BTreeMap<NodeId, Standing>,
) -> usize {
    nodes
        .iter()
        .filter(|id| all.get(id).is_some_and(|it| *it <= worst))
        .count()
}

impl Survey {
    fn voters_of(&self, partition: PartitionId) -> BTreeSet<NodeId> {
        self.voters.get(&partition).cloned().unwrap_or_default()
    }

    fn responds(&self, node: NodeId) -> bool {
        self.facts
            .standings
            .get(&node)
            .is_some_and(|it| *it <= Standing::Full)
    }

    fn partitions(&self) -> impl Iterator<Item = PartitionId> {
        (0..self.facts.layout.total()).map(PartitionId)
    }

    /// Returns the nodes that are neither leaving nor dead.
    pub(in crate::cluster) fn staying(&self) -> BTreeSet<NodeId> {
        let rows = self.table.rows.iter();
        let staying =
            rows.filter(|(id, row)| !row.leaving && self.facts.standings[id] != Standing::Dead);
        staying.map(|(id, _)| *id).collect()
    }

    /// Returns the number of partitions whose voters differ from the table's.
    pub(in crate::cluster) fn moves(&self) -> usize {
        self.partitions()
            .filter(|id| self.voters_of(*id) != self.table.hosts(*id))
            .count()
    }

    /// Returns the partitions that have `node` as a voter, or are to have it.
    pub(in crate::cluster) fn replicas_of(&self, node: NodeId) -> usize {
        let has =
            |id: &PartitionId| (&self.voters_of(*id) | &self.table.hosts(*id)).contains(&node);
        self.partitions().filter(has).count()
    }

    /// Describes the partitions with missing replicas, if there are any.
    pub(in crate::cluster) fn under_replication(&self) -> Option<String> {
        let lacking = self.voters.iter().filter(|(_, voters)| {
            let present = count_up_to(Standing::Silent, voters, &self.facts.standings);
            present < voters.len().min(self.table.replicas as usize)
        });
        let lacking = Vec::from_iter(lacking.map(|(id, _)| id.0));
        let mut missing = self.facts.standings.clone();
        missing.retain(|_, standing| *standing >= Standing::Missing);
        let missing = list(&missing.into_keys().collect());
        (!lacking.is_empty()).then(|| {
            format!("partitions {lacking:?} lack replicas, since nodes {missing} do not respond")
        })
    }

    /// Describes the first obstacle to a move or a repair, if there is one.
    pub(in crate::cluster) fn first_obstacle(&self) -> Option<String> {
        self.partitions()
            .find_map(|id| Some(format!("partition {id}: {}", self.obstacle(id)?)))
    }

    /// Returns what keeps `partition` from the replicas that it should have.
    fn obstacle(&self, partition: PartitionId) -> Option<String> {
        let (hosts, voters, staying) = (
            self.table.hosts(partition),
            self.voters_of(partition),
            self.staying(),
        );
        let is_short = (&hosts & &staying).len() < self.table.replicas as usize;
        if self.table.replicas == 0 || !is_short && hosts == voters {
            return None;
        }
        let standing = |id: &NodeId| self.facts.standings[id];
        let is_full = |id: &&NodeId| standing(id) == Standing::Full;
        let has_quorum = |id| self.facts.holders.contains_key(&id);
        if !has_quorum(partition) {
            // The founders of a new partition have yet to report.
            let is_new = voters.is_empty() && hosts.iter().all(|id| self.responds(*id));
            return (!is_new).then(|| "it has no quorum".to_owned());
        }
        if !has_quorum(PartitionId(0)) {
            return Some("partition 0 has no quorum".to_owned());
        }
        if let Some(id) = hosts.difference(&voters).find(is_full) {
            return Some(format!(
                "the disk of node {id} is nearly full, hangs, or has a quarantined replica"
            ));
        }
        let has_target = staying
            .difference(&hosts)
            .any(|id| standing(id) == Standing::Ready);
        if is_short && !has_target {
            return Some(
                "no other node is ready, with free disk space, to take a replica".to_owned(),
            );
        }
        // Only a move that demotes a silent voter can finish without one of its nodes.
        let all_respond = voters.difference(&hosts).all(|id| self.responds(*id));
        let awaited = hosts
            .iter()
            .find(|id| !self.responds(**id) && (all_respond || !voters.contains(id)));
        awaited
            .filter(|_| hosts != voters)
            .map(|id| format!("node {id} does not respond"))
    }

    /// Returns what an operator should know of the zones and of `node.pools`.
    pub(in crate::cluster) fn warnings(&self) -> Vec<String> {
        let staying = self.staying();
        let rows = staying.iter().map(|id| (*id, &self.table.rows[id]));
        let zones = BTreeSet::from_iter(
            rows.clone()
                .map(|(id, row)| (&row.zone, row.zone.is_empty().then_some(id))),
        );
        let (zones, replicas) = (zones.len(), self.table.replicas);
        let has_zones = rows.clone().any(|(_, row)| !row.zone.is_empty());
        let few = (has_zones && zones < replicas as usize).then(|| {
            format!("the nodes are in {zones} zones, so some of a partition's {replicas} replicas share one, and the loss of that zone can stop the partition")
        });
        let unknown = rows.flat_map(|(id, row)| row.pools.iter().map(move |pool| (id, pool)));
        let unknown = unknown
            .filter(|(_, pool)| *pool != DEFAULT_POOL && self.facts.layout.pool(pool).is_none())
            .map(|(id, pool)| {
                format!("node {id} is dedicated to the pool `{pool}`, which does not exist")
            });
        few.into_iter().chain(unknown).collect()
    }
}
