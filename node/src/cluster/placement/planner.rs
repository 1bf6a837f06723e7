//! The planner, which edits the placement table. This module is pure.
//!
//! In order, it gives up moves that cannot finish, restores the number of replicas, empties leaving
//! nodes, respects `node.pools`, spreads zones, and evens out the nodes' counts. A partition has one
//! move at a time, and a node receives one copy at a time. Every decision of the last three kinds
//! lowers a sum that cannot be negative, so moves cease (I28).

use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use huntlog_ids::{Layout, PARTITIONS_MAX, Pool};
use huntlog_raft::{Assignment, NodeId, PartitionId};

use super::fit::Verdict;
use super::survey::{Node, Rank, Standing, Survey};
use crate::cluster::roster::table::Table;
use crate::limits;

/// The reason for a decision, in the order in which they are considered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::cluster) enum Reason {
    /// A move cannot finish.
    Retarget,
    /// The partition has another number of replicas than wanted.
    Replicas,
    /// A replica has made no progress for the healing delay.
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
                "a node that the move needs is silent, stalled, full or leaving, or lacks history",
            ),
            Self::Replicas => (
                "replicas",
                "the partition has another number of replicas than wanted",
            ),
            Self::Heal => (
                "heal",
                "the old node has been silent or stalled for the healing delay",
            ),
            Self::Leave => ("leave", "the old node is being removed"),
            Self::Pool => ("pool", "the old node is not meant for this pool"),
            Self::Zones => ("zones", "the old node shares its zone with another replica"),
            Self::Balance => ("balance", "the old node has more replicas than the new one"),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::cluster) struct Decision {
    partition: PartitionId,
    from: Option<NodeId>,
    to: Option<NodeId>,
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

/// The result of planning for one reason, from best to worst.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Outcome {
    /// Take a replica from the first node, and give the second one.
    Change(Option<NodeId>, Option<NodeId>),
    /// The best target is not ready yet.
    Wait,
    /// No target is able, for this cause.
    Blocked(String),
}

/// Returns the first of the best `outcomes`.
fn best(outcomes: impl Iterator<Item = Outcome>) -> Option<Outcome> {
    outcomes.min_by_key(|it| (!matches!(it, Outcome::Change(..)), *it != Outcome::Wait))
}

/// Fills the empty `rows` of a cluster that does not run yet. The planner leaves the result as it is.
pub(crate) fn first_assignments(
    mut rows: BTreeMap<NodeId, Assignment>,
    replicas: u32,
    layout: Layout,
) -> BTreeMap<NodeId, Assignment> {
    // Every node can restore every partition whole, as if it had them all.
    for row in rows.values_mut() {
        row.retention.get_or_insert_default();
    }
    let all = BTreeSet::from_iter(rows.keys().copied());
    let node = Node {
        responds: true,
        ..Node::default()
    };
    let mut survey = Survey {
        nodes: all.iter().map(|id| (*id, node.clone())).collect(),
        voters: (0..layout.total())
            .map(|id| (PartitionId(id), all.clone()))
            .collect(),
        layout,
        table: Table {
            replicas,
            heal_after: Duration::ZERO,
            rows,
        },
    };
    while !survey.plan().is_empty() {}
    survey.table.rows
}

impl Survey {
    /// Makes every decision that is possible now, and returns them.
    pub(in crate::cluster) fn plan(&mut self) -> Vec<Decision> {
        let next = || {
            let decision = |partition| match self.consider(partition)? {
                (reason, Outcome::Change(from, to)) => Some(Decision {
                    partition,
                    from,
                    to,
                    reason,
                }),
                _ => None,
            };
            let decisions = self.partitions().filter_map(decision);
            let decision = decisions.min_by_key(|it| it.reason)?;
            if let Some(from) = decision.from {
                (self.table.row_mut(from).partitions).remove(&decision.partition);
            }
            if let Some(to) = decision.to {
                self.table.row_mut(to).partitions.insert(decision.partition);
            }
            Some(decision)
        };
        // The table is valid after every decision, so the next round can make the rest.
        let most = PARTITIONS_MAX as usize * limits::MEMBERS_MAX;
        std::iter::from_fn(next).take(most).collect()
    }

    /// Chooses the nodes of a new `pool`. Its partitions are empty, so each node has all of them.
    pub(in crate::cluster) fn plan_pool(&mut self, pool: &Pool) -> Vec<Decision> {
        let new = BTreeSet::from_iter(pool.partitions().map(PartitionId));
        for row in self.table.rows.values_mut() {
            // An interrupted attempt may have left some.
            row.partitions.retain(|id| !new.contains(id));
        }
        self.layout.pools.push(pool.clone());
        let responding = self.nodes.iter().filter(|(_, node)| node.responds);
        let responding = BTreeSet::from_iter(responding.map(|(id, _)| *id));
        self.voters = new.iter().map(|id| (*id, responding.clone())).collect();
        self.plan()
    }

    /// Returns what is due for `partition`; `None` if nothing is, or it cannot change its members.
    pub(super) fn consider(&self, partition: PartitionId) -> Option<(Reason, Outcome)> {
        let choice = Choice {
            survey: Some(self).filter(|it| it.has_quorum(partition))?,
            partition,
            hosts: self.table.hosts(partition),
            holders: self.voters_of(partition),
        };
        let mut blocked = None;
        for reason in Reason::ALL {
            match choice.decide(reason) {
                Some(outcome @ Outcome::Blocked(_)) => {
                    blocked = blocked.or(Some((reason, outcome)))
                }
                Some(outcome) => return Some((reason, outcome)),
                None => {}
            }
        }
        blocked
    }
}

/// The options for one partition.
struct Choice<'a> {
    survey: &'a Survey,
    partition: PartitionId,
    /// The nodes that should vote.
    hosts: BTreeSet<NodeId>,
    /// The nodes that do.
    holders: BTreeSet<NodeId>,
}

impl Choice<'_> {
    fn decide(&self, reason: Reason) -> Option<Outcome> {
        let (hosts, replicas) = (self.hosts.iter(), self.survey.table.replicas as usize);
        let hosts = hosts.copied();
        let replace = |from| self.replace(Some(from));
        match reason {
            Reason::Retarget if planted!(NeverRetargeted) => None,
            Reason::Retarget => self.retarget(),
            Reason::Replicas if self.hosts.len() > replicas => Some(self.shrink()),
            _ if !self.hosts.is_subset(&self.holders) => None,
            Reason::Replicas => (self.hosts.len() < replicas).then(|| self.replace(None)),
            Reason::Heal => {
                let dead = hosts.filter(|id| self.standing(*id) == Standing::Dead);
                best(dead.map(replace))
            }
            Reason::Leave => best(hosts.filter(|id| self.is_leaving(*id)).map(replace)),
            Reason::Pool | Reason::Zones | Reason::Balance => self.improve(reason),
        }
    }

    /// Ends a move that cannot finish, or replaces a node that it waits for in vain.
    fn retarget(&self) -> Option<Outcome> {
        let (targets, back) = (&self.hosts - &self.holders, self.best_outgoing());
        let mut outgoing = self.holders.difference(&self.hosts);
        let can_go_back = back.is_some() && outgoing.all(|id| self.can_stay(*id));
        let must_stop = |id: &&NodeId| {
            let standing = self.survey.nodes[id].state.standing;
            standing == Standing::Full
                || standing >= Standing::Stalled
                || self.is_leaving(**id) && can_go_back
                || matches!(self.survey.room(self.partition, **id), Verdict::Unable(_))
                || (self.survey.promotion_obstacle(self.partition, **id)).is_some()
        };
        // The reason for the move then applies again, and finds another target if there is one.
        if let Some(target) = targets.iter().find(must_stop) {
            return Some(Outcome::Change(Some(*target), back));
        }
        if let Some(voter) = self.irreplaceable_outgoing() {
            return Some(Outcome::Change(None, Some(voter)));
        }
        let has_failed = |id: &&NodeId| match self.standing(**id) {
            // The old voter stays until all others respond, so a move can also fail after the copy.
            Standing::Missing => back.is_some() && targets.is_empty(),
            // Healing waits for the move, and the move can be waiting for this node.
            Standing::Dead => !targets.is_empty(),
            _ => false,
        };
        let failed = self.hosts.iter().filter(has_failed);
        best(failed.map(|id| self.replace(Some(*id))))
    }

    /// Takes a replica from the host that is needed least, among those whose history another has.
    fn shrink(&self) -> Outcome {
        let (survey, partition) = (self.survey, self.partition);
        let mut hosts = Vec::from_iter(self.hosts.iter().copied());
        hosts.sort_by_cached_key(|id| {
            let keeps_more = |other: &&NodeId| !survey.retains(partition, *id, **other);
            Reverse((
                self.standing(*id) >= Standing::Stalled || self.is_leaving(*id),
                !self.holders.contains(id),
                self.hosts.iter().filter(keeps_more).count(),
                survey.first_offset(partition, *id),
                self.misfit(*id, Some(*id)),
                self.load(*id),
                *id,
            ))
        });
        let obstacle = |voter: &NodeId| survey.demotion_obstacle(partition, *voter);
        let outcome = |id| {
            let cause = if self.holders.contains(&id) {
                obstacle(&id)
            } else {
                // The target of a move is to keep the history of the voter that it replaces.
                self.holders.difference(&self.hosts).find_map(obstacle)
            };
            cause.map_or(Outcome::Change(Some(id), None), Outcome::Blocked)
        };
        best(hosts.into_iter().map(outcome)).unwrap_or(Outcome::Wait)
    }

    /// Chooses a node that takes the place of `from`, or without it one more.
    fn replace(&self, from: Option<NodeId>) -> Outcome {
        // For the target of a stalled move, the voter that it was to replace decides.
        let is_stalled = from.is_some_and(|id| !self.holders.contains(&id));
        let old = if is_stalled {
            self.best_outgoing()
        } else {
            from
        };
        let is_repair = old.is_none_or(|id| self.standing(id) >= Standing::Missing);
        let allows = |id| match old.filter(|old| self.can_stay(*old)) {
            // Undone or sent elsewhere for nothing, it would begin again once the evidence is gone.
            _ if is_stalled && self.holders.contains(&id) => false,
            Some(old) => self.gain(old, id, from).is_some(),
            None => is_repair || self.survey.rank(self.partition, id) < Rank::Leaving,
        };
        // A node that is being replaced waits for the new one, even if its stored row names no successor.
        let is_urgent = is_repair && !old.is_some_and(|id| self.is_leaving(id));
        let mut others = self.survey.staying().filter(|id| !self.hosts.contains(id));
        let mut none =
            || match others.find(|id| self.survey.rank(self.partition, *id) == Rank::Foreign) {
                Some(id) => format!(
                    "no other node can take a replica: node {id} is dedicated to other pools"
                ),
                None => "no other node can take a replica".to_owned(),
            };
        let outcome = self.choose(from, is_urgent, allows);
        let outcome = outcome.unwrap_or_else(|| Outcome::Blocked(none()));
        match (outcome, from) {
            (Outcome::Blocked(cause), Some(from)) if is_repair || is_stalled => {
                let trouble = &self.survey.state(self.partition, from).cause;
                Outcome::Blocked(format!("{trouble}, and {cause}"))
            }
            (Outcome::Blocked(cause), Some(from)) => {
                Outcome::Blocked(format!("node {from} is leaving, and {cause}"))
            }
            (outcome, _) => outcome,
        }
    }

    /// Looks for a move that the partition could do without.
    fn improve(&self, reason: Reason) -> Option<Outcome> {
        // A short outage moves nothing (I30), and neither does a partition's only replica move.
        let is_busy = |id: &NodeId| self.standing(*id) >= Standing::Silent || self.is_leaving(*id);
        if self.hosts.len() == 1 || self.hosts.iter().any(is_busy) {
            return None;
        }
        let mut hosts = Vec::from_iter(self.hosts.iter().copied());
        hosts.sort_by_key(|id| Reverse((self.load(*id), *id)));
        best(hosts.into_iter().filter_map(|from| {
            self.choose(Some(from), false, |to| {
                let standing = self.standing(to);
                standing < Standing::Stalled
                    && standing != Standing::Drained
                    && self.gain(from, to, Some(from)) == Some(reason)
            })
        }))
    }

    /// Returns what improves if `to` rather than `from` has the place of the host `replaced`.
    fn gain(&self, from: NodeId, to: NodeId, replaced: Option<NodeId>) -> Option<Reason> {
        let (before, after) = (self.misfit(from, replaced), self.misfit(to, replaced));
        let (in_pool, in_all) = self.load(to);
        match after.cmp(&before) {
            _ if after.0 >= Rank::Leaving => None,
            Ordering::Less if after.0 == before.0 => Some(Reason::Zones),
            Ordering::Less => Some(Reason::Pool),
            Ordering::Equal if (in_pool + 1, in_all + 1) < self.load(from) => Some(Reason::Balance),
            _ => None,
        }
    }

    /// Chooses among the other nodes that `allows` accepts; `None` if there is none. Only an urgent
    /// move passes over a better node that is not ready yet.
    fn choose(
        &self,
        from: Option<NodeId>,
        is_urgent: bool,
        allows: impl Fn(NodeId) -> bool,
    ) -> Option<Outcome> {
        let successor = from.and_then(|id| self.survey.table.rows[&id].successor);
        let others = self.survey.nodes.keys().copied();
        let others = others.filter(|id| !self.hosts.contains(id) && allows(*id));
        let judged = others.map(|id| (id, self.judge(id, from)));
        let (to, verdict) = judged.min_by_key(|(id, verdict)| {
            let (misfit, must_wait) = (self.misfit(*id, from), *verdict == Verdict::Later);
            let is_ready = self.standing(*id) == Standing::Ready;
            (
                matches!(verdict, Verdict::Unable(_)),
                Some(*id) != successor,
                misfit.0 >= Rank::Leaving,
                is_urgent && must_wait && !is_ready,
                misfit,
                is_urgent && must_wait,
                self.load(*id),
                must_wait,
                !self.holders.contains(id),
            )
        })?;
        Some(match verdict {
            Verdict::Now => Outcome::Change(from, Some(to)),
            Verdict::Later => Outcome::Wait,
            Verdict::Unable(cause) => Outcome::Blocked(cause),
        })
    }

    /// Judges whether `to` can take the place of `from`, or be one more host.
    fn judge(&self, to: NodeId, from: Option<NodeId>) -> Verdict {
        let (survey, partition) = (self.survey, self.partition);
        let holds = self.holders.contains(&to);
        // A node that makes no progress in partition 0 would make none here.
        let state = match holds {
            true => survey.state(partition, to),
            false => survey
                .state(partition, to)
                .max(survey.state(PartitionId(0), to)),
        };
        let by_state = match state.standing {
            Standing::Ready => Verdict::Now,
            Standing::Starting | Standing::Drained | Standing::Full if holds => Verdict::Now,
            // Nothing else is known of a new node yet.
            Standing::Silent if survey.nodes[&to].histories.is_none() => return Verdict::Later,
            Standing::Starting | Standing::Silent => Verdict::Later,
            _ => return Verdict::Unable(state.cause.clone()),
        };
        let obstacle = |from: &NodeId| survey.history_obstacle(partition, to, *from);
        let by_history = match from {
            // If a voter stays after all, the target of its move takes the place of `from` instead.
            Some(from) if self.holders.contains(&from) && holds => obstacle(&from).or_else(|| {
                let mut targets = self.hosts.difference(&self.holders);
                targets.find_map(|target| survey.history_obstacle(partition, *target, from))
            }),
            Some(from) if self.holders.contains(&from) => obstacle(&from),
            Some(_) => (&self.holders - &self.hosts).iter().find_map(obstacle),
            None if holds => None,
            None => self.holders.iter().map(obstacle).min().flatten(),
        };
        let lacks = |id: &PartitionId| {
            !survey.voters_of(*id).contains(&to)
                && survey.has_quorum(*id)
                && survey.standing(*id, to) < Standing::Stalled
        };
        let is_receiving = survey.table.rows[&to].partitions.iter().any(lacks);
        match by_history {
            Some(cause) => Verdict::Unable(cause),
            None if holds => by_state,
            None if is_receiving => survey.room(partition, to).max(Verdict::Later),
            None => survey.room(partition, to).max(by_state),
        }
    }

    /// Returns the rank of `node`, and how many hosts other than `replaced` share its zone.
    fn misfit(&self, node: NodeId, replaced: Option<NodeId>) -> (Rank, usize) {
        let rows = &self.survey.table.rows;
        let zone = &rows[&node].zone;
        let others = self.hosts.iter().filter(|id| Some(**id) != replaced);
        let neighbours = others.filter(|id| !zone.is_empty() && rows[id].zone == *zone);
        (self.survey.rank(self.partition, node), neighbours.count())
    }

    /// Returns the replicas of `node` in this partition's pool, and in all.
    fn load(&self, node: NodeId) -> (usize, usize) {
        let (layout, row) = (&self.survey.layout, &self.survey.table.rows[&node]);
        let pool = layout
            .pool_of(self.partition)
            .map_or(0..layout.original, |it| it.partitions());
        let count =
            |first, end| (row.partitions.range(PartitionId(first)..PartitionId(end))).count();
        (count(pool.start, pool.end), count(0, layout.total()))
    }

    /// Returns the voter in the best state among those that are to go.
    fn best_outgoing(&self) -> Option<NodeId> {
        let outgoing = self.holders.difference(&self.hosts).copied();
        outgoing.min_by_key(|id| self.standing(*id))
    }

    /// Returns a voter that is to go, although no host has its history. That happens if the host that
    /// had the history is replaced first. The voter has to become a host again, or nothing would move it.
    fn irreplaceable_outgoing(&self) -> Option<NodeId> {
        let is_known = |id: &NodeId| self.holders.contains(id) && self.survey.nodes[id].responds;
        if !self.hosts.iter().all(is_known) {
            return None;
        }
        let outgoing = self.holders.difference(&self.hosts).copied();
        let mut responding = outgoing.filter(|id| self.survey.nodes[id].responds);
        responding.find(|id| (self.survey.demotion_obstacle(self.partition, *id)).is_some())
    }

    fn can_stay(&self, node: NodeId) -> bool {
        self.standing(node) < Standing::Silent && !self.is_leaving(node)
    }

    fn standing(&self, node: NodeId) -> Standing {
        self.survey.standing(self.partition, node)
    }

    fn is_leaving(&self, node: NodeId) -> bool {
        self.survey.table.rows[&node].leaving
    }
}

#[cfg(test)]
#[path = "planner_tests.rs"]
mod tests;
