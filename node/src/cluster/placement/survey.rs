//! The placement as one node sees it: the table, the leaders' reports, and the nodes' state. This
//! module is pure.

use std::collections::{BTreeMap, BTreeSet};

use huntlog_ids::Layout;
use huntlog_proto::peer;
use huntlog_raft::{NodeId, PartitionId};

use crate::cluster::roster::table::Table;
use crate::wire::DEFAULT_POOL;

/// The state of a node or a replica, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) enum Standing {
    /// It can take replicas.
    #[default]
    Ready,
    /// It responds, and is not ready yet.
    Starting,
    /// It responds, and is out of service.
    Drained,
    /// It responds, and it is full, or its disk is nearly full, hangs, or has a quarantined replica.
    Full,
    /// It has just stopped responding.
    Silent,
    /// It has made no progress for too long to count as a replica.
    Stalled,
    /// It has been silent for too long for a move to wait for it.
    Missing,
    /// It has been silent, or has made no progress, for the healing delay.
    Dead,
}

/// A [`Standing`], with its cause in words.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) struct State {
    pub standing: Standing,
    pub cause: String,
}

/// A node, by its last report.
#[derive(Debug, Clone, Default)]
pub(super) struct Node {
    pub state: State,
    pub responds: bool,
    /// `None` until it is measured.
    pub disk: Option<peer::DiskReport>,
    /// The history of each replica that it runs; `None` if it has never reported.
    pub histories: Option<Vec<peer::History>>,
    /// The replicas that make no progress, by their leaders' evidence.
    pub stalls: BTreeMap<PartitionId, State>,
}

/// One look at the cluster.
#[derive(Debug, Clone)]
pub(in crate::cluster) struct Survey {
    /// The table, with the settings that the nodes report now.
    pub table: Table,
    pub(super) layout: Layout,
    pub(super) nodes: BTreeMap<NodeId, Node>,
    /// The voters of each partition whose leader has reported them.
    pub(super) voters: BTreeMap<PartitionId, BTreeSet<NodeId>>,
}

/// How well a node suits a partition by `node.pools`, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    Dedicated,
    General,
    /// Only to restore the number of replicas, like the next.
    Leaving,
    /// It is dedicated to other pools.
    Foreign,
}

impl Survey {
    pub(super) fn rank(&self, partition: PartitionId, node: NodeId) -> Rank {
        let (row, pool) = (&self.table.rows[&node], self.layout.pool_of(partition));
        let pool = pool.map_or(DEFAULT_POOL, |it| &it.name);
        match row.pools.iter().any(|it| it == pool) {
            false if !row.pools.is_empty() => Rank::Foreign,
            _ if row.leaving => Rank::Leaving,
            true => Rank::Dedicated,
            false => Rank::General,
        }
    }

    pub(super) fn partitions(&self) -> impl Iterator<Item = PartitionId> + use<> {
        (0..self.layout.total()).map(PartitionId)
    }

    pub(super) fn voters_of(&self, partition: PartitionId) -> BTreeSet<NodeId> {
        self.voters.get(&partition).cloned().unwrap_or_default()
    }

    /// Adapts the survey for the leader of `partition`, which checks a step of the planner's move.
    pub(in crate::cluster) fn for_leader(
        mut self,
        partition: PartitionId,
        voters: &BTreeSet<NodeId>,
    ) -> Self {
        let members = voters.iter().filter(|id| self.nodes.contains_key(id));
        self.voters.insert(partition, members.copied().collect());
        for node in self.nodes.values_mut() {
            if !node.responds && !node.stalls.contains_key(&PartitionId(0)) {
                // Only this node's link may be cut, so the other's history is not lost.
                node.state.standing = Standing::Silent;
            }
        }
        self
    }

    /// Returns the worse of the states of `node` and of its replica.
    pub(super) fn state(&self, partition: PartitionId, node: NodeId) -> &State {
        let node = &self.nodes[&node];
        let stall = node.stalls.get(&partition);
        stall
            .filter(|it| it.standing > node.state.standing)
            .unwrap_or(&node.state)
    }

    pub(super) fn standing(&self, partition: PartitionId, node: NodeId) -> Standing {
        self.state(partition, node).standing
    }

    /// Returns whether enough voters of `partition` work for it to change its members.
    pub(in crate::cluster) fn has_quorum(&self, partition: PartitionId) -> bool {
        let voters = self.voters_of(partition);
        let works = |id: &&NodeId| self.standing(partition, **id) <= Standing::Full;
        2 * voters.iter().filter(works).count() > voters.len()
    }

    /// Returns the number of partitions that have `node` as a voter, or are to have it.
    pub(in crate::cluster) fn replicas_of(&self, node: NodeId) -> usize {
        let has =
            |id: &PartitionId| (&self.voters_of(*id) | &self.table.hosts(*id)).contains(&node);
        self.partitions().filter(has).count()
    }

    /// Returns the nodes that are neither leaving nor dead.
    pub(super) fn staying(&self) -> impl Iterator<Item = NodeId> {
        let stays = |id: &NodeId| {
            !self.table.rows[id].leaving && self.nodes[id].state.standing != Standing::Dead
        };
        self.nodes.keys().copied().filter(stays)
    }
}
