//! The placement, for operators: its description, its warnings and its metrics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use huntlog_proto::v1::{self, PlacementState};
use huntlog_raft::{NodeId, PartitionId};
use tokio::time::Instant;

use super::planner::{Outcome, Reason};
use super::survey::{Node, Rank, Standing, Survey};
use crate::cluster::state::ClusterState;
use crate::limits;
use crate::telemetry::Condition;
use crate::wire::{DEFAULT_POOL, pools_to_proto};

impl ClusterState {
    /// Describes the placement for an operator. It is done only if its nodes respond by `deadline`.
    pub(crate) async fn describe_placement(&self, deadline: Instant) -> v1::GetPlacementResponse {
        let Some(committed) = self.liveness().committed() else {
            return v1::GetPlacementResponse::default();
        };
        let survey = self.survey(&committed.members);
        let mut state = survey.progress();
        if state == PlacementState::Done && committed.members.is_placed() {
            // A node may have died since the last round of hellos.
            let asked = tokio::time::timeout_at(deadline, self.refresh_reports(&committed.members));
            let responding = asked.await.unwrap_or_default();
            let is_gone = |(id, node): (_, &Node)| node.responds && !responding.contains(id);
            if survey.nodes.iter().any(is_gone) {
                state = PlacementState::Working;
            }
        }
        let table = &survey.table;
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
        let partitions = survey.partitions().map(|id| {
            let (hosts, voters) = (table.hosts(id), survey.copies(id));
            let leader = self.partitions().get(id).ok().and_then(|it| it.leader_id());
            let leader = leader.filter(|leader| self.liveness().is_responding(*leader));
            let applied = |node| self.liveness().digest_of(node, id).map_or(0, |it| it.index);
            v1::PartitionPlacement {
                partition: id.0,
                leader_id: leader.map_or(0, |id| id.0),
                last_log_index: leader.map_or(0, applied),
                copied_log_index: hosts.difference(&voters).copied().map(applied).min(),
                blocked: survey.outlook(id).1.unwrap_or_default(),
                target_ids: hosts.iter().map(|id| id.0).collect(),
                voter_ids: voters.iter().map(|id| id.0).collect(),
            }
        });
        let stuck = (!survey.has_quorum(PartitionId(0)))
            .then(|| "partition 0 has no quorum, so moves, healing and new pools wait".to_owned());
        v1::GetPlacementResponse {
            replicas: table.replicas,
            heal_after: table.heal_after.try_into().ok(),
            nodes: nodes.collect(),
            partitions: partitions.collect(),
            pools: pools_to_proto(&survey.layout),
            warnings: stuck.into_iter().chain(survey.warnings()).collect(),
            state: state.into(),
        }
    }
}

impl Survey {
    /// Returns the voters of `partition`. Until a leader has reported them, these are the nodes that
    /// serve it, and the silent ones that are meant to.
    fn copies(&self, partition: PartitionId) -> BTreeSet<NodeId> {
        let has = |id: &NodeId| match self.nodes[id].responds {
            true => (self.history(partition, *id)).is_some_and(|it| it.earliest_offset != u64::MAX),
            false => self.table.rows[id].partitions.contains(&partition),
        };
        let known = self.voters.get(&partition).cloned();
        known.unwrap_or_else(|| self.nodes.keys().copied().filter(has).collect())
    }

    /// Returns whether the planner is done with all partitions.
    pub(super) fn progress(&self) -> PlacementState {
        let states = BTreeSet::from_iter(self.partitions().map(|id| self.outlook(id).0));
        // A node that has just come or gone may yet cause moves.
        let is_unsettled = |id| {
            let standing = self.standing(PartitionId(0), id);
            matches!(standing, Standing::Starting | Standing::Silent)
        };
        let is_emptied = |id: &NodeId| self.table.rows[id].leaving && self.replicas_of(*id) == 0;
        // A node is not ready while a partition of its own lacks a quorum, and is removed only once
        // every leader has confirmed that it has left.
        let is_changing = self.table.replicas > 0
            && self.partitions().all(|id| self.has_quorum(id))
            && (self.staying().any(is_unsettled) || self.nodes.keys().any(is_emptied));
        if is_changing || states.contains(&PlacementState::Working) {
            PlacementState::Working
        } else if states.contains(&PlacementState::Blocked) {
            PlacementState::Blocked
        } else {
            PlacementState::Done
        }
    }

    /// Returns whether the planner is done with `partition`, and what holds it up.
    pub(super) fn outlook(&self, partition: PartitionId) -> (PlacementState, Option<String>) {
        let blocked = |cause: &str| (PlacementState::Blocked, Some(cause.to_owned()));
        let (hosts, voters) = (self.table.hosts(partition), self.voters_of(partition));
        let worst = hosts.iter().map(|id| self.state(partition, *id)).max();
        let worst = worst.cloned().unwrap_or_default();
        if !self.has_quorum(partition) {
            // The leader of a new partition, or after a restart, has yet to report.
            let responding = hosts.iter().filter(|id| self.nodes[id].responds);
            return match voters.is_empty() && 2 * responding.count() > hosts.len() {
                true => (PlacementState::Working, None),
                false => blocked("it has no quorum"),
            };
        }
        let is_moving = hosts != voters;
        let due = self.consider(partition).filter(|_| self.table.replicas > 0);
        let is_troubled = worst.standing >= Standing::Stalled;
        let works = |id: &NodeId| self.standing(partition, *id) < Standing::Silent;
        let mut outgoing = voters.difference(&hosts);
        let stays = outgoing.find_map(|id| self.demotion_obstacle(partition, *id));
        match (due, stays) {
            _ if self.table.replicas == 0 => (PlacementState::Done, None),
            (Some((Reason::Balance, Outcome::Blocked(_))) | None, _)
                if !is_moving && !is_troubled =>
            {
                (PlacementState::Done, None)
            }
            _ if !self.has_quorum(PartitionId(0)) => blocked("partition 0 has no quorum"),
            _ if hosts.difference(&voters).any(works) => (PlacementState::Working, None),
            (Some((_, Outcome::Blocked(cause))), _) if !is_moving || is_troubled => blocked(&cause),
            (_, Some(cause)) if hosts.is_subset(&voters) => blocked(&cause),
            (None, _) if is_troubled && self.table.heal_after.is_zero() => {
                blocked(&format!("{}, and healing is off", worst.cause))
            }
            _ => {
                let states = hosts.iter().map(|id| self.state(partition, *id));
                let mut states = states.filter(|it| is_moving && it.standing >= Standing::Silent);
                (
                    PlacementState::Working,
                    states.next().map(|it| it.cause.clone()),
                )
            }
        }
    }

    /// Describes the first obstacle to a move or a repair, if there is one.
    pub(in crate::cluster) fn first_obstacle(&self) -> Option<String> {
        self.partitions()
            .find_map(|id| Some(format!("partition {id}: {}", self.outlook(id).1?)))
    }

    /// Returns the number of partitions whose voters differ from the table's.
    fn moves(&self) -> usize {
        self.partitions()
            .filter(|id| self.copies(*id) != self.table.hosts(*id))
            .count()
    }

    /// Describes the partitions with missing replicas, if there are any.
    fn under_replication(&self) -> Option<String> {
        let (mut lacking, mut causes) = (Vec::new(), BTreeSet::new());
        for id in self.partitions() {
            let voters = self.copies(id);
            let failed = voters.iter().map(|node| self.state(id, *node));
            let failed = Vec::from_iter(failed.filter(|it| it.standing >= Standing::Stalled));
            if voters.len() - failed.len() < voters.len().min(self.table.replicas as usize) {
                lacking.push(id.0);
                causes.extend(failed.iter().map(|it| it.cause.as_str()));
            }
        }
        let causes = Vec::from_iter(causes).join(", and ");
        let lacking = (!lacking.is_empty())
            .then(|| format!("partitions {lacking:?} lack replicas, since {causes}"));
        lacking.or_else(|| self.single_replica())
    }

    /// Describes a cluster that has outgrown a single replica.
    pub(in crate::cluster) fn single_replica(&self) -> Option<String> {
        (self.table.replicas == 1 && self.nodes.len() > 1).then(|| {
            "each partition has one replica, which survives no failure; with three nodes, run `huntctl placement set --replicas 3`".to_owned()
        })
    }

    /// Counts `nodes` by zone. Those without one are left out.
    fn by_zone(&self, nodes: impl IntoIterator<Item = NodeId>) -> BTreeMap<&str, usize> {
        let mut counts = BTreeMap::new();
        for id in nodes {
            *counts
                .entry(self.table.rows[&id].zone.as_str())
                .or_default() += 1;
        }
        counts.remove("");
        counts
    }

    /// Describes each zone that has a majority of a partition's `replicas`.
    fn zone_majorities(&self, replicas: impl Fn(PartitionId) -> BTreeSet<NodeId>) -> Vec<String> {
        let mut majorities = BTreeMap::<_, Vec<_>>::new();
        for id in self.partitions() {
            let nodes = replicas(id);
            for (zone, count) in self.by_zone(nodes.iter().copied()) {
                if count > 1 && 2 * count > nodes.len() {
                    majorities.entry(zone).or_default().push(id.0);
                }
            }
        }
        let describe = |(zone, partitions)| {
            format!(
                "zone `{zone}` has a majority of the replicas of partitions {partitions:?}, which stop if it is lost"
            )
        };
        majorities.into_iter().map(describe).collect()
    }

    /// Describes the zones with a majority of a partition's voters, if the nodes allow to avoid that.
    fn avoidable_zone_majority(&self) -> Option<String> {
        let replicas = self.table.replicas as usize;
        let zones = self.by_zone(self.staying()).into_values();
        let unusable: usize = zones.map(|count| count.saturating_sub(replicas / 2)).sum();
        let majorities = self.zone_majorities(|id| self.voters_of(id));
        (!majorities.is_empty() && self.staying().count() - unusable >= replicas)
            .then(|| majorities.join("; "))
    }

    /// Returns what an operator should know of the zones, the pools and the balance.
    pub(in crate::cluster) fn warnings(&self) -> Vec<String> {
        let mut warnings = self.zone_majorities(|id| self.table.hosts(id));
        for id in self.staying() {
            let row = &self.table.rows[&id];
            let unknown =
                |pool: &&String| *pool != DEFAULT_POOL && self.layout.pool(pool).is_none();
            warnings.extend(row.pools.iter().filter(unknown).map(|pool| {
                format!("node {id} is dedicated to the pool `{pool}`, which does not exist")
            }));
            let foreign = row.partitions.iter();
            let foreign = foreign.filter(|it| self.rank(**it, id) == Rank::Foreign);
            let foreign = Vec::from_iter(foreign.map(|it| it.0));
            if self.table.replicas > 0 && !foreign.is_empty() {
                warnings.push(format!(
                    "node {id} is dedicated to other pools, and keeps partitions {foreign:?} until another node can take them"
                ));
            }
        }
        let uneven = self.partitions().find_map(|id| match self.consider(id)? {
            (Reason::Balance, Outcome::Blocked(cause)) => {
                Some(format!("the replicas stay unevenly spread, since {cause}"))
            }
            _ => None,
        });
        warnings.extend(uneven.into_iter().chain(self.single_replica()));
        warnings
    }
}

/// Keeps the metrics and the warnings of placement and pools up to date.
pub(crate) async fn watch_placement(cluster: Arc<ClusterState>) {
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
    let mut unblocked = Instant::now();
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
            Condition::ZoneMajority,
            survey.and_then(Survey::avoidable_zone_majority),
        );
        health.set_warning(
            Condition::UnderReplicated,
            survey.and_then(Survey::under_replication),
        );
        // The planner removes many obstacles by itself.
        let obstacle = survey.and_then(Survey::first_obstacle);
        if obstacle.is_none() {
            unblocked = Instant::now();
        }
        let is_lasting = unblocked.elapsed() > limits::PLACEMENT_SILENCE_MAX;
        health.set_warning(Condition::MoveBlocked, obstacle.filter(|_| is_lasting));
    }
}
