//! The members of the cluster, and the steps that bring a group's membership in line with them.
//!
//! The cluster's members are those of partition 0. Ids are never reused, so a node passes through
//! the stages of membership in one direction only. A group only ever moves a node to a later stage,
//! which makes an outdated committed membership harmless. This module is pure.

use std::collections::{BTreeMap, BTreeSet};

use huntlog_proto::peer;
use huntlog_raft::{
    MemberNode, Members, MembersChange, NodeId, member_from_proto, member_to_proto, retired_ids,
};

use super::quorum::keeps_quorum;
use crate::limits;

/// The stage of a node in a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::cluster) enum Stage {
    Unknown,
    Learner,
    Voter,
    Removed,
}

impl Stage {
    pub(in crate::cluster) fn of(members: &Members, id: NodeId) -> Self {
        match members.nodes.contains_key(&id) {
            true if members.voters.contains(&id) => Self::Voter,
            true => Self::Learner,
            false if is_retired(members, id) => Self::Removed,
            false => Self::Unknown,
        }
    }
}

/// A committed membership of partition 0 that is not joint.
#[derive(Debug, Clone)]
pub(in crate::cluster) struct CommittedMembership {
    /// The membership's log index, which orders committed memberships.
    pub(in crate::cluster) log_index: u64,
    pub(in crate::cluster) members: Members,
}

impl CommittedMembership {
    /// Returns the committed membership of the `committed` members of partition 0; `None` if there
    /// is no committed membership yet, or it is joint.
    pub(in crate::cluster) fn of(committed: Members) -> Option<Self> {
        let log_index = committed.log_id.filter(|_| !committed.joint)?.index;
        Some(Self {
            log_index,
            members: committed,
        })
    }

    pub(in crate::cluster) fn from_proto(committed: peer::Roster) -> Self {
        let nodes: BTreeMap<_, _> = committed.nodes.into_iter().map(member_from_proto).collect();
        let voters: BTreeSet<_> = committed.voter_ids.into_iter().map(NodeId).collect();
        let members = Members {
            log_id: None,
            retired: retired_ids(nodes.values()),
            nodes,
            voters_to_be: voters.clone(),
            voters,
            joint: false,
        };
        Self {
            log_index: committed.log_index,
            members,
        }
    }

    pub(in crate::cluster) fn to_proto(&self) -> peer::Roster {
        let nodes = self.members.nodes.iter();
        peer::Roster {
            log_index: self.log_index,
            nodes: nodes.map(|(id, node)| member_to_proto(*id, node)).collect(),
            voter_ids: self.members.voters.iter().map(|id| id.0).collect(),
        }
    }

    /// Returns the nodes that are at an earlier stage in `group` than in the cluster.
    pub(in crate::cluster) fn nodes_behind(&self, group: &Members) -> BTreeSet<NodeId> {
        let ids = self
            .members
            .nodes
            .keys()
            .chain(&self.members.retired)
            .chain(group.nodes.keys());
        ids.copied()
            .filter(|id| Stage::of(group, *id) < Stage::of(&self.members, *id))
            .collect()
    }

    /// Returns the next change of `group` that is safe now. A change of the voters keeps a quorum
    /// of the `answering` nodes, and a voter stays while its replacement catches up.
    pub(in crate::cluster) fn next_change(
        &self,
        group: &Members,
        answering: &BTreeSet<NodeId>,
        has_caught_up: impl Fn(NodeId) -> bool,
    ) -> Option<MembersChange> {
        let can_toggle_vote =
            |id| keeps_quorum(&group.voters, &(&group.voters ^ &[id].into()), answering).is_ok();
        let (staying, leaving): (Vec<_>, Vec<_>) = self
            .nodes_behind(group)
            .into_iter()
            .partition(|id| self.members.nodes.contains_key(id));
        let mut awaits_voter = false;
        for id in staying {
            if !group.nodes.contains_key(&id) {
                // Each group keeps its own list of removed ids.
                return Some(MembersChange::Add(id, self.members.nodes[&id].bare()));
            }
            if answering.contains(&id) && has_caught_up(id) && can_toggle_vote(id) {
                return Some(MembersChange::Promote(id));
            }
            awaits_voter |= answering.contains(&id);
        }
        // Retire even an id that the group never had. Otherwise a leader with an older committed
        // membership would add that node.
        let can_leave =
            |id: &NodeId| !group.voters.contains(id) || !awaits_voter && can_toggle_vote(*id);
        leaving
            .into_iter()
            .find(can_leave)
            .map(|id| removal(group, id))
    }
}

/// Builds the change that removes `id`. One member's entry in the membership holds the list of
/// all removed ids. The change adds `id` to that list, and assigns the list to a remaining
/// member.
pub(in crate::cluster) fn removal(members: &Members, id: NodeId) -> MembersChange {
    let mut retired = members.retired.clone();
    retired.insert(id);
    while retired.len() > limits::RETIRED_IDS_MAX {
        retired.pop_first();
    }
    let stays = |other: &&NodeId| **other != id;
    let keeper = members
        .nodes
        .iter()
        .filter(|(other, _)| stays(other))
        .max_by_key(|(_, node)| node.retired_ids.len());
    let keeper = keeper.map(|(keeper, node)| {
        let node = MemberNode {
            retired_ids: retired,
            ..node.clone()
        };
        (*keeper, node)
    });
    MembersChange::Remove { id, keeper }
}

/// Returns whether `id` belonged to a removed member. The list of removed ids is bounded. Once
/// full, it keeps only the highest ids, and every id below the lowest listed one counts as
/// retired too.
pub(in crate::cluster) fn is_retired(members: &Members, id: NodeId) -> bool {
    let full = members.retired.len() >= limits::RETIRED_IDS_MAX;
    members.retired.contains(&id) || full && members.retired.first().is_some_and(|low| id < *low)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn committed(voters: &[u64], learners: &[u64], retired: &[u64]) -> CommittedMembership {
        let nodes = voters.iter().chain(learners).map(|id| peer::MemberNode {
            node_id: *id,
            retired_node_ids: retired.to_vec(),
            ..peer::MemberNode::default()
        });
        CommittedMembership::from_proto(peer::Roster {
            log_index: 1,
            nodes: nodes.collect(),
            voter_ids: voters.to_vec(),
        })
    }

    fn step(
        cluster: &CommittedMembership,
        group: &CommittedMembership,
        answering: &[u64],
        caught_up: bool,
    ) -> String {
        let answering = answering.iter().copied().map(NodeId).collect();
        match cluster.next_change(&group.members, &answering, |_| caught_up) {
            Some(MembersChange::Add(id, _)) => format!("add {id}"),
            Some(MembersChange::Promote(id)) => format!("promote {id}"),
            Some(MembersChange::Remove { id, .. }) => format!("remove {id}"),
            Some(other) => panic!("only placement makes {other:?}"),
            None => "wait".to_owned(),
        }
    }

    #[test]
    fn a_voter_leaves_after_its_replacement_has_come() {
        let (cluster, all) = (committed(&[2, 3, 4], &[], &[1]), [1, 2, 3, 4]);
        assert_eq!(
            step(&cluster, &committed(&[1, 2, 3], &[], &[]), &all, false),
            "add 4"
        );
        let learning = committed(&[1, 2, 3], &[4], &[]);
        assert_eq!(step(&cluster, &learning, &all, false), "wait");
        assert_eq!(step(&cluster, &learning, &all, true), "promote 4");
        assert_eq!(
            step(&cluster, &committed(&all, &[], &[]), &all, true),
            "remove 1"
        );
    }

    #[test]
    fn no_step_loses_the_quorum() {
        let (cluster, group) = (
            committed(&[2, 3], &[], &[1]),
            committed(&[1, 2, 3], &[], &[]),
        );
        assert_eq!(step(&cluster, &group, &[1, 2], true), "wait");
        assert_eq!(step(&cluster, &group, &[2, 3], true), "remove 1");
    }

    #[test]
    fn an_outdated_roster_takes_nothing_back() {
        let (old, new) = (
            committed(&[1, 2, 3], &[4], &[]),
            committed(&[2, 3, 4], &[5], &[1]),
        );
        assert_eq!(step(&old, &new, &[1, 2, 3, 4, 5], true), "wait");
    }

    #[test]
    fn an_id_that_the_group_never_had_is_retired() {
        assert_eq!(
            step(
                &committed(&[1], &[], &[2]),
                &committed(&[1], &[], &[]),
                &[1],
                true
            ),
            "remove 2"
        );
    }
}
