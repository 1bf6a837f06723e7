//! The steps by which a Raft group's leader brings its members in line with the cluster's, or with
//! the placement table. This module is pure.
//!
//! A new voter is added as a learner, and promoted once it has caught up. Only then does an old one
//! go, so the number of voters never falls below the wanted one (I27). The steps keep no state, and
//! the next leader continues from the members that it finds.

use std::collections::BTreeSet;

use huntlog_raft::{Members, MembersChange, NodeId, PartitionId};

use crate::cluster::roster::committed::{Stage, removal};
use crate::cluster::roster::quorum::keeps_quorum;
use crate::cluster::roster::table::Table;

/// The members of a Raft group, as its leader sees them.
pub(super) struct Peers {
    pub own: NodeId,
    pub responding: BTreeSet<NodeId>,
    /// Those of them that have the log up to the newest membership.
    pub present: BTreeSet<NodeId>,
    /// Those of them that lack few entries.
    pub caught_up: BTreeSet<NodeId>,
    /// The voters whose history none of the staying voters has.
    pub irreplaceable: BTreeSet<NodeId>,
}

/// A Raft group, and the members that it should have.
pub(super) struct Goal<'a> {
    raft_group: &'a Members,
    /// The members of partition 0.
    cluster: &'a Members,
    pub voters: BTreeSet<NodeId>,
    /// The nodes to add.
    missing: BTreeSet<NodeId>,
    surplus: BTreeSet<NodeId>,
}

impl<'a> Goal<'a> {
    pub(super) fn of(id: PartitionId, raft_group: &'a Members, cluster: &'a Members) -> Self {
        let members = BTreeSet::from_iter(raft_group.nodes.keys().copied());
        let (voters, missing, surplus) = match Table::of(cluster).map(|it| it.hosts(id)) {
            // Every node stays a member of partition 0.
            Some(hosts) if id == PartitionId(0) => (hosts, BTreeSet::new(), BTreeSet::new()),
            Some(hosts) => (hosts.clone(), &hosts - &members, &members - &hosts),
            // No node returns to an earlier stage, so an outdated `cluster` undoes nothing.
            None => {
                let select = |chosen: fn(Stage, Stage) -> bool| {
                    let all = cluster.nodes.keys().chain(&cluster.retired).chain(&members);
                    all.copied()
                        .filter(|id| chosen(Stage::of(raft_group, *id), Stage::of(cluster, *id)))
                        .collect()
                };
                (
                    select(|is, due| is.max(due) == Stage::Voter),
                    select(|is, due| is == Stage::Unknown && is < due && due < Stage::Removed),
                    // Retire even an id that the Raft group never had, or an outdated leader would
                    // add it.
                    select(|is, due| is < due && due == Stage::Removed),
                )
            }
        };
        Self {
            raft_group,
            cluster,
            voters,
            missing,
            surplus,
        }
    }

    pub(super) fn is_reached(&self) -> bool {
        self.raft_group.voters == self.voters && self.missing.is_empty() && self.surplus.is_empty()
    }

    /// Returns the next change that is safe now. A change of the voters keeps a quorum present.
    pub(super) fn next_change(&self, peers: &Peers) -> Option<MembersChange> {
        let (voters, is_placed) = (&self.raft_group.voters, self.cluster.is_placed());
        // With placement a node can return, so its id is not retired.
        let take_out = |id| match is_placed {
            true if voters.contains(&id) => MembersChange::Demote(id),
            true => MembersChange::Remove { id, keeper: None },
            false => removal(self.raft_group, id),
        };
        if let Some(id) = self.surplus.difference(voters).next() {
            return Some(take_out(*id));
        }
        if let Some(id) = self.missing.first() {
            return Some(MembersChange::Add(*id, self.cluster.nodes[id].bare()));
        }
        let can_toggle =
            |id: &NodeId| keeps_quorum(voters, &(voters ^ &[*id].into()), &peers.present).is_ok();
        let mut learners = self.voters.difference(voters).copied();
        let promoted = learners.find(|id| peers.caught_up.contains(id) && can_toggle(id));

        // Without placement the operator has removed the voter, and it waits for no silent node.
        let counts =
            |id: &&NodeId| is_placed || voters.contains(id) || peers.responding.contains(id);
        let is_early = is_placed && planted!(RemovedBeforePromoted);
        let has_spare =
            voters.len() + usize::from(is_early) > self.voters.iter().filter(counts).count();
        let all_stay = !is_placed || (voters & &self.voters).is_subset(&peers.present);
        let leaving = voters.difference(&self.voters).copied();
        let leaving = leaving
            .filter(|id| !peers.irreplaceable.contains(id))
            .filter(|id| has_spare && (all_stay || !peers.present.contains(id)) && can_toggle(id))
            .min_by_key(|id| (peers.present.contains(id), *id == peers.own));
        leaving
            .map(take_out)
            .or(promoted.map(MembersChange::Promote))
    }
}

#[cfg(test)]
#[path = "steps_tests.rs"]
mod tests;
