//! The members of a Raft group, and the changes from one membership to the next.

use std::collections::{BTreeMap, BTreeSet};

use huntlog_machine::LogId;

use super::types::{MemberNode, StoredMembership, plain_log_id, retired_ids};
use huntlog_ids::NodeId;

/// The members of a Raft group at one log id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Members {
    /// The log id of the membership; `None` before the first one.
    pub log_id: Option<LogId>,
    /// All members, voters and learners.
    pub nodes: BTreeMap<NodeId, MemberNode>,
    /// The voters. During a change, the voters of both the old and the new configuration.
    pub voters: BTreeSet<NodeId>,
    /// The voters once the current change is done.
    pub voters_to_be: BTreeSet<NodeId>,
    pub retired: BTreeSet<NodeId>,
    /// Whether a change is between its two steps (joint consensus): the old and the new
    /// voters both have to agree.
    pub joint: bool,
}

impl Members {
    pub(super) fn new(stored: &StoredMembership) -> Self {
        let configs = stored.membership().get_joint_config();
        Self {
            log_id: stored.log_id().as_ref().map(plain_log_id),
            nodes: stored
                .nodes()
                .map(|(id, node)| (*id, node.0.clone()))
                .collect(),
            voters: stored.voter_ids().collect(),
            voters_to_be: configs.last().cloned().unwrap_or_default(),
            retired: retired_ids(stored.nodes().map(|(_, node)| &node.0)),
            joint: configs.len() > 1,
        }
    }

    /// Returns whether these are the members of partition 0 in a cluster with placement.
    pub fn is_placed(&self) -> bool {
        self.nodes.values().any(|node| node.assignment.is_some())
    }

    /// Returns whether `node` should have the state of `partition`, if these are the members of
    /// partition 0. Every member has that one, and without placement all others too.
    pub fn keeps(&self, node: NodeId, partition: crate::PartitionId) -> bool {
        let row = self.nodes.get(&node).and_then(|it| it.assignment.as_ref());
        partition.0 == 0
            || !self.is_placed()
            || row.is_some_and(|row| row.partitions.contains(&partition))
    }

    /// Returns whether `id` was a member and no longer is.
    pub fn has_removed(&self, id: NodeId) -> bool {
        self.retired.contains(&id) && !self.nodes.contains_key(&id)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MembersChange {
    Add(NodeId, MemberNode),
    Promote(NodeId),
    Demote(NodeId),
    /// Replaces what the entries of these members carry.
    Update(BTreeMap<NodeId, MemberNode>),
    Remove {
        id: NodeId,
        /// The member whose [`MemberNode`] carries the list of retired ids from now on. The
        /// list includes `id`. `None` if the member may be added again.
        keeper: Option<(NodeId, MemberNode)>,
    },
}

/// The reason why a membership change failed, or is not known to have succeeded.
#[derive(Debug, thiserror::Error)]
pub enum ProposeError {
    /// This node is not the leader; nothing was written.
    #[error("this node is not the leader")]
    NotLeader,
    /// The membership has changed since this change was prepared, or is not committed yet;
    /// nothing was written.
    #[error("another membership change is in progress")]
    Superseded,
    /// The change may have been written.
    #[error("{0}")]
    Unfinished(String),
}
