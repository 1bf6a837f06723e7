//! A restore in which each node writes only partition 0 and its share of the others.
//!
//! The plan fixes all that the nodes' logs depend on: the cuts, the time of the fork, and the members.
//! So the directories are those of a placed cluster that has been formed, and was then stopped.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use huntlog_machine::{LATEST_LEVEL, Layout};
use huntlog_raft::{Assignment, MemberNode, NodeId, PartitionId};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use super::candidate::{Candidate, Search};
use super::plan::check_cluster;
use super::{Plan, Replay, RestoreError, Source, now_us};
use crate::cluster::{first_assignments, new_uuid};
use crate::config::Config;
use crate::limits;

/// The age at which a plan is refused. An old plan may be that of a cluster which has run since.
const PLAN_AGE_MAX: Duration = Duration::from_hours(7 * 24);

/// The cluster that a plan forms.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Placement {
    /// Its id, which is the plan's checksum. Nodes whose plans differ therefore never cooperate.
    pub cluster_id: String,
    pub cluster_name: String,
    /// The time from which its epochs and fences count.
    pub planned_at_us: u64,
    pub replicas: u32,
    pub members: Vec<PlannedMember>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PlannedMember {
    pub id: u64,
    uuid: String,
    peer_address: String,
    client_address: String,
    zone: String,
    pools: Vec<String>,
    /// The partitions in which it votes.
    pub partitions: BTreeSet<u32>,
}

impl PlannedMember {
    /// Describes the node of `config`, at the addresses that one of `all` lists, or else at its own.
    fn new(config: &Config, all: &[Config]) -> Result<Self, String> {
        let id = config.node.id;
        let mut listed = all.iter().flat_map(|it| &it.cluster.initial_members);
        let own = |address: SocketAddr| match address.ip().is_unspecified() {
            true => Err(format!(
                "node {id} listens on {address}, and no file has its address in cluster.initial_members; list it there in its own file"
            )),
            false => Ok(address.to_string()),
        };
        let (peer_address, client_address) = match listed.find(|it| it.id == id) {
            Some(it) => (it.peer_address.to_string(), it.client_address.to_string()),
            None => (own(config.listen.peer)?, own(config.listen.client)?),
        };
        Ok(Self {
            id,
            uuid: new_uuid(),
            peer_address,
            client_address,
            zone: config.node.zone.clone(),
            pools: config.node.pools.clone(),
            partitions: BTreeSet::new(),
        })
    }

    /// Returns whether the node stores `partition`. Every member follows partition 0.
    pub(crate) fn keeps(&self, partition: u32) -> bool {
        partition == 0 || self.partitions.contains(&partition)
    }
}

impl Placement {
    /// Describes the cluster of the nodes with these `configs`, before any replica is placed.
    ///
    /// # Errors
    /// When they cannot form one with that many `replicas`.
    pub(crate) fn new(configs: &[Config], replicas: u32) -> Result<Self, String> {
        let members = configs.iter().map(|it| PlannedMember::new(it, configs));
        let mut members = members.collect::<Result<Vec<_>, _>>()?;
        members.sort_by_key(|it| it.id);
        let (count, most, name) = (members.len(), limits::MEMBERS_MAX, &configs[0].cluster.name);
        if !matches!((replicas, count), (1, 1) | (3, 3..) | (5, 5..)) || count > most {
            return Err(format!(
                "{count} nodes cannot have {replicas} replicas; use 3 or 5 replicas on at least as many nodes, and at most {most} nodes"
            ));
        }
        if configs.iter().any(|it| it.cluster.name != *name) {
            return Err("the members differ in cluster.name; use one name".to_owned());
        }
        let listed = configs.iter().flat_map(|it| &it.cluster.initial_members);
        if let Some(id) = listed
            .map(|it| it.id)
            .find(|id| members.iter().all(|it| it.id != *id))
        {
            return Err(format!(
                "node {id} is in cluster.initial_members; add its file to --members, or take it off the lists"
            ));
        }
        let mut seen = BTreeSet::new();
        let unique = |it: &PlannedMember| {
            [
                format!("the id {}", it.id),
                it.peer_address.clone(),
                it.client_address.clone(),
            ]
        };
        if let Some(repeated) = members
            .iter()
            .flat_map(unique)
            .find(|it| !seen.insert(it.clone()))
        {
            return Err(format!(
                "two members have {repeated}; name each node's file once"
            ));
        }
        Ok(Self {
            cluster_id: String::new(),
            cluster_name: name.clone(),
            planned_at_us: 0,
            replicas,
            members,
        })
    }

    /// Returns the members with their rows of the placement table.
    pub(super) fn nodes(&self) -> BTreeMap<NodeId, MemberNode> {
        let node = |it: &PlannedMember| MemberNode {
            uuid: it.uuid.clone(),
            peer_address: it.peer_address.clone(),
            client_address: it.client_address.clone(),
            assignment: Some(Box::new(self.row(it))),
            ..MemberNode::default()
        };
        self.members
            .iter()
            .map(|it| (NodeId(it.id), node(it)))
            .collect()
    }

    fn row(&self, member: &PlannedMember) -> Assignment {
        Assignment {
            replicas: self.replicas,
            heal_after: limits::HEAL_AFTER_DEFAULT,
            partitions: member.partitions.iter().copied().map(PartitionId).collect(),
            zone: member.zone.clone(),
            pools: member.pools.clone(),
            ..Assignment::default()
        }
    }

    /// Returns the voters of `partition`, and the members of its Raft group.
    pub(super) fn members_of(
        &self,
        partition: u32,
    ) -> (BTreeSet<NodeId>, BTreeMap<NodeId, MemberNode>) {
        let voters = self
            .members
            .iter()
            .filter(|it| it.partitions.contains(&partition));
        let voters = BTreeSet::from_iter(voters.map(|it| NodeId(it.id)));
        let nodes = match (partition, self.nodes()) {
            (0, all) => all,
            (_, all) => voters.iter().map(|id| (*id, all[id].bare())).collect(),
        };
        (voters, nodes)
    }
}

impl Plan {
    /// Places the partitions on the members of `placement`. The cluster was formed with `original`.
    pub(crate) fn place(&mut self, mut placement: Placement, original: u32) {
        let pools = [&self.partitions[0].pools[..], &self.added_pools].concat();
        let rows = placement
            .members
            .iter()
            .map(|it| (NodeId(it.id), placement.row(it)));
        let rows = first_assignments(
            rows.collect(),
            placement.replicas,
            Layout { original, pools },
        );
        for (member, row) in placement.members.iter_mut().zip(rows.values()) {
            member.partitions = row.partitions.iter().map(|id| id.0).collect();
        }
        placement.planned_at_us = now_us();
        self.placement = Some(placement.clone());
        placement.cluster_id = self.checksum();
        self.placement = Some(placement);
    }

    /// Returns a checksum of the plan, and of the feature level that this release restores to.
    fn checksum(&self) -> String {
        let mut fields = serde_json::json!(self);
        fields["cluster_id"] = LATEST_LEVEL.into();
        hex::encode(xxh3_128(fields.to_string().as_bytes()).to_be_bytes())
    }

    /// Reduces a plan that was read from a file to the share of the node with `config`.
    ///
    /// # Errors
    /// When the plan was changed, is too old, or is not for that node.
    pub(crate) fn keep_share(&mut self, config: &Config) -> Result<(), String> {
        let placement = self
            .placement
            .as_ref()
            .filter(|it| it.cluster_id == self.checksum());
        let placement =
            placement.ok_or("is not as `restore --write-plan` of this release wrote it")?;
        if u128::from(now_us().saturating_sub(placement.planned_at_us)) > PLAN_AGE_MAX.as_micros() {
            return Err("is more than 7 days old; write a new plan, or add this node to the running cluster with `huntctl member replace`".to_owned());
        }
        let (node, name) = (&config.node, &config.cluster.name);
        let member = placement.members.iter().find(|it| {
            (it.id, &it.zone, &it.pools, &placement.cluster_name)
                == (node.id, &node.zone, &node.pools, name)
        });
        let member = member.ok_or_else(|| {
            format!(
                "has no node {} with this cluster.name, node.zone and node.pools; use the configuration that it was written for",
                node.id
            )
        })?;
        self.partitions.retain(|it| member.keeps(it.partition));
        Ok(())
    }

    /// Finds among `sources` the longest history that leads to each cut. Blocks.
    ///
    /// # Errors
    /// When none has a partition intact through its cut.
    pub(crate) fn choose_sources(
        &mut self,
        sources: &[Source<'_>],
        replay: Replay<'_>,
    ) -> Result<(), RestoreError> {
        check_cluster(sources, "the plan", &self.parent_cluster_id)?;
        for planned in &mut self.partitions {
            let Some(cut) = planned.cut_log_index else {
                continue;
            };
            let search = Search {
                partition: planned.partition,
                proven: planned.cut_log_id,
                to_time_ms: None,
                to_index: Some(cut),
                probes: &[cut].into(),
            };
            let copies = sources
                .iter()
                .map(|it| Candidate::replay(it, &search, replay));
            let mut copies = Vec::from_iter(copies);
            let fault = copies
                .iter()
                .find_map(|it| Some(format!("; {}", it.fault.as_ref()?)));
            // A shorter history than the plan's would lose events without a word, and a blanked one texts.
            copies.retain(|it| {
                let digest = it.digests.get(&cut).map(ToString::to_string);
                digest.as_ref() == Some(&planned.digest)
                    && it.base.is_none_or(|(index, _)| index <= cut)
                    && it.cut.first_offset <= planned.first_offset
                    && it.cut.blanked_events <= planned.blanked_events
                    && it.cut.nameless_players <= planned.nameless_players
            });
            let best = copies.into_iter().min_by_key(|it| it.base).ok_or_else(|| {
                RestoreError::Incomplete(format!(
                    "no source has partition {} intact from offset {} through the plan's cut at log index {cut}, with all of the plan's texts; add {}, or a copy of it, with --from{}",
                    planned.partition,
                    planned.first_offset,
                    planned.source.as_deref().unwrap_or("its source"),
                    fault.unwrap_or_default()
                ))
            })?;
            (planned.source, planned.first_offset) = (best.cut.source, best.cut.first_offset);
        }
        Ok(())
    }
}
