//! The planner, which edits the placement table. This module is pure.
//!
//! In order, it gives up moves to nodes that have failed, restores the number of replicas, respects
//! `node.pools`, spreads zones, and evens out the nodes' counts. A partition has one move at a time,
//! and a node receives one copy at a time. Every decision of the last three kinds lowers a sum that
//! cannot be negative, so moves cease (I28).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use huntlog_ids::Layout;
use huntlog_raft::{NodeId, PartitionId};

use super::table::Table;
use crate::wire::DEFAULT_POOL;

/// The state of a node, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::cluster) enum Standing {
    /// It can take replicas.
    Ready,
    /// It responds, but is starting or drained.
    Unready,
    /// It responds, and its disk is nearly full, hangs, or has a quarantined replica.
    Full,
    /// It has just stopped responding.
    Silent,
    /// It has been silent for too long for a move to wait for it.
    Missing,
    /// It has been silent for the healing delay.
    Dead,
}

/// The planner's input besides the table.
#[derive(Debug, Clone)]
pub(in crate::cluster) struct Facts {
    pub layout: Layout,
    pub standings: BTreeMap<NodeId, Standing>,
    /// The nodes that have each partition's log. A partition that cannot change its members now is
    /// left out.
    pub holders: BTreeMap<PartitionId, BTreeSet<NodeId>>,
}

/// The reason for a decision, in the order in which they are considered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::cluster) enum Reason {
    /// The target of a move has failed.
    Retarget,
    /// The partition has another number of replicas than wanted.
    Replicas,
    /// A node has been silent for the healing delay.
    Heal,
    /// A node is being removed.
    Leave,
    /// A node's `node.pools` does not fit.
    Pool,
    /// Two replicas share a zone.
    Zones,
    /// A node has more replicas than another.
    Balance,
}

impl Reason {
    /// Every reason, the most urgent first.
    pub(in crate::cluster) const ALL: [Self; 7] = [
        Self::Retarget,
        Self::Replicas,
        Self::Heal,
        Self::Leave,
        Self::Pool,
        Self::Zones,
        Self::Balance,
    ];

    /// Returns the label in the metrics, and the reason in words.
    pub(in crate::cluster) fn texts(self) -> (&'static str, &'static str) {
        match self {
            Self::Retarget => (
                "retarget",
                "a node that the move needs is silent, full or leaving",
            ),
            Self::Replicas => (
                "replicas",
                "the partition has another number of replicas than wanted",
            ),
            Self::Heal => ("heal", "the old node has been silent for the healing delay"),
            Self::Leave => ("leave", "the old node is being removed"),
            Self::Pool => ("pool", "the old node is not meant for this pool"),
            Self::Zones => ("zones", "the old node shares its zone with another replica"),
            Self::Balance => ("balance", "the old node has more replicas than the new one"),
        }
    }
}

/// One change of the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::cluster) struct Decision {
    partition: PartitionId,
    from: Option<NodeId>,
    to: Option<NodeId>,
    /// The reason.
    pub reason: Reason,
}

impl fmt::Display for Decision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "partition {}:", self.partition)?;
        match (self.from, self.to) {
            (Some(from), Some(to)) => write!(f, " move a replica from node {from} to node {to}"),
            (Some(from), None) => write!(f, " remove the replica on node {from}"),
            (None, Some(to)) => write!(f, " add a replica on node {to}"),
            (None, None) => Ok(()),
        }
    }
}

/// Makes every decision that is possible now, and returns them.
pub(in crate::cluster) fn plan(table: &mut Table, facts: &Facts) -> Vec<Decision> {
    let mut decisions = Vec::new();
    while let Some(decision) = next_decision(table, facts) {
        if let Some(from) = decision.from {
            table.row_mut(from).partitions.remove(&decision.partition);
        }
        if let Some(to) = decision.to {
            table.row_mut(to).partitions.insert(decision.partition);
        }
        decisions.push(decision);
    }
    decisions
}

fn next_decision(table: &Table, facts: &Facts) -> Option<Decision> {
    let receives = |(id, row): (&NodeId, &huntlog_raft::Assignment)| {
        let lacks = |it| {
            facts
                .holders
                .get(it)
                .is_some_and(|holders| !holders.contains(id))
        };
        row.partitions.iter().any(lacks).then_some(*id)
    };
    let receiving = table.rows.iter().filter_map(receives).collect();
    let choices = facts
        .holders
        .keys()
        .map(|id| Choice::new(table, facts, &receiving, *id));
    let choices = Vec::from_iter(choices);
    Reason::ALL.into_iter().find_map(|reason| {
        choices.iter().find_map(|choice| {
            let (from, to) = choice.decide(reason)?;
            Some(Decision {
                partition: choice.partition,
                from,
                to,
                reason,
            })
        })
    })
}

/// The options for one partition.
struct Choice<'a> {
    table: &'a Table,
    facts: &'a Facts,
    /// The nodes that are being sent a copy.
    receiving: &'a BTreeSet<NodeId>,
    partition: PartitionId,
    hosts: BTreeSet<NodeId>,
    /// The nodes that `node.pools` allows.
    meant: BTreeSet<NodeId>,
}

impl<'a> Choice<'a> {
    fn new(
        table: &'a Table,
        facts: &'a Facts,
        receiving: &'a BTreeSet<NodeId>,
        partition: PartitionId,
    ) -> Self {
        let pool = facts
            .layout
            .pool_of(partition)
            .map_or(DEFAULT_POOL, |it| &it.name);
        let staying = table.rows.iter();
        let staying =
            staying.filter(|(id, row)| !row.leaving && facts.standings[id] != Standing::Dead);
        let dedicated = staying
            .clone()
            .filter(|(_, row)| row.pools.iter().any(|it| it == pool));
        let mut meant = BTreeSet::from_iter(dedicated.map(|(id, _)| *id));
        if meant.len() < table.replicas as usize {
            meant.extend(
                staying
                    .filter(|(_, row)| row.pools.is_empty())
                    .map(|(id, _)| *id),
            );
        }
        Self {
            table,
            facts,
            receiving,
            partition,
            hosts: table.hosts(partition),
            meant,
        }
    }

    /// Returns the node to take a replica from, and the one to give one.
    fn decide(&self, reason: Reason) -> Option<(Option<NodeId>, Option<NodeId>)> {
        let mut hosts = self.hosts.iter().copied();
        let replace = |from| Some((Some(from), Some(self.best_target(Some(from))?)));
        let is_moving = self.hosts.iter().any(|id| !self.holds(*id));
        match reason {
            Reason::Retarget if planted!(NeverRetargeted) => None,
            Reason::Retarget => {
                // The old voter stays until all others respond, so a move can also fail after the copy.
                let is_unfinished = !self.facts.holders[&self.partition].is_subset(&self.hosts);
                let has_failed = |id: &NodeId| match self.standing(*id) {
                    _ if !self.holds(*id) => self.has_failed(*id),
                    Standing::Missing => is_unfinished,
                    // Healing waits for the move, and the move can be waiting for this node.
                    Standing::Dead => is_moving,
                    _ => false,
                };
                hosts.filter(has_failed).find_map(replace)
            }
            Reason::Replicas if self.hosts.len() > self.table.replicas as usize => {
                let need = |id: &NodeId| {
                    let is_gone = self.standing(*id) >= Standing::Missing || self.is_leaving(*id);
                    (
                        is_gone,
                        !self.holds(*id),
                        self.misfit(*id, Some(*id)),
                        self.load(*id),
                    )
                };
                Some((hosts.max_by_key(need), None))
            }
            _ if is_moving => None,
            Reason::Replicas if self.hosts.len() < self.table.replicas as usize => {
                Some((None, Some(self.best_target(None)?)))
            }
            Reason::Replicas => None,
            Reason::Heal => hosts
                .find(|id| self.standing(*id) == Standing::Dead)
                .and_then(replace),
            Reason::Leave => hosts.find(|id| self.is_leaving(*id)).and_then(replace),
            // A short outage moves nothing (I30).
            _ if self
                .hosts
                .iter()
                .any(|id| self.standing(*id) >= Standing::Silent) =>
            {
                None
            }
            _ => {
                let moves = hosts.filter_map(|from| Some((from, self.best_target(Some(from))?)));
                let moves = moves.filter(|(from, to)| self.gain(*from, *to) == Some(reason));
                let (from, to) = moves.max_by_key(|(from, _)| self.load(*from))?;
                Some((Some(from), Some(to)))
            }
        }
    }

    /// Returns what improves if a replica moves, if anything does.
    fn gain(&self, from: NodeId, to: NodeId) -> Option<Reason> {
        let (before, after) = (self.misfit(from, Some(from)), self.misfit(to, Some(from)));
        let (in_pool, in_all) = self.load(to);
        match after.cmp(&before) {
            std::cmp::Ordering::Less if after.0 == before.0 => Some(Reason::Zones),
            std::cmp::Ordering::Less => Some(Reason::Pool),
            std::cmp::Ordering::Equal if (in_pool + 1, in_all + 1) < self.load(from) => {
                Some(Reason::Balance)
            }
            _ => None,
        }
    }

    /// Chooses the node that should take the place of `from`. `None` also while all of the best ones
    /// are receiving other copies.
    fn best_target(&self, from: Option<NodeId>) -> Option<NodeId> {
        let others = self
            .table
            .rows
            .keys()
            .copied()
            .filter(|id| !self.hosts.contains(id));
        let able = others.filter(|id| {
            let worst = if self.holds(*id) {
                Standing::Full
            } else {
                Standing::Ready
            };
            self.standing(*id) <= worst && !self.is_leaving(*id)
        });
        let least = able.clone().map(|id| self.misfit(id, from)).min()?;
        able.filter(|id| self.misfit(*id, from) == least)
            .filter(|id| self.holds(*id) || !self.receiving.contains(id))
            .min_by_key(|id| (self.load(*id), !self.holds(*id)))
    }

    /// Returns whether `node.pools` speaks against `node`, and how many hosts other than `replaced`
    /// share its zone.
    fn misfit(&self, node: NodeId, replaced: Option<NodeId>) -> (bool, usize) {
        let zone = &self.table.rows[&node].zone;
        let others = self.hosts.iter().filter(|id| Some(**id) != replaced);
        let neighbours = others.filter(|id| !zone.is_empty() && self.table.rows[id].zone == *zone);
        (!self.meant.contains(&node), neighbours.count())
    }

    /// Returns the replicas of `node` in this partition's pool, and in all.
    fn load(&self, node: NodeId) -> (usize, usize) {
        let (layout, all) = (&self.facts.layout, &self.table.rows[&node].partitions);
        let pool = layout
            .pool_of(self.partition)
            .map_or(0..layout.original, |it| it.partitions());
        let in_pool = all.range(PartitionId(pool.start)..PartitionId(pool.end));
        (
            in_pool.count(),
            all.range(..PartitionId(layout.total())).count(),
        )
    }

    fn holds(&self, node: NodeId) -> bool {
        self.facts.holders[&self.partition].contains(&node)
    }

    fn standing(&self, node: NodeId) -> Standing {
        self.facts.standings[&node]
    }

    fn is_leaving(&self, node: NodeId) -> bool {
        self.table.rows[&node].leaving
    }

    fn has_failed(&self, node: NodeId) -> bool {
        let standing = self.standing(node);
        standing == Standing::Full || standing >= Standing::Missing || self.is_leaving(node)
    }
}

#[cfg(test)]
#[path = "planner_tests.rs"]
mod tests;
