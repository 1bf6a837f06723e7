//! The members of the cluster, and each node's stage of membership.
//!
//! The cluster's members are those of partition 0. Ids are never reused, so a node passes through
//! the stages of membership in one direction only. A Raft group only ever moves a node to a later
//! stage, which makes an outdated committed membership harmless.

use std::collections::{BTreeMap, BTreeSet};

use huntlog_proto::peer;
use huntlog_raft::{
    MemberNode, Members, MembersChange, NodeId, member_from_proto, member_to_proto, retired_ids,
};

use crate::limits;

/// The stage of a node in a Raft group.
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

    /// Returns the nodes that are at an earlier stage in `raft_group` than in the cluster.
    pub(in crate::cluster) fn nodes_behind(&self, raft_group: &Members) -> BTreeSet<NodeId> {
        let ids = self
            .members
            .nodes
            .keys()
            .chain(&self.members.retired)
            .chain(raft_group.nodes.keys());
        ids.copied()
            .filter(|id| Stage::of(raft_group, *id) < Stage::of(&self.members, *id))
            .collect()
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
