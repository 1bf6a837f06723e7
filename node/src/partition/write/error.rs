//! The failures of a write, and whether each may have been applied.

use huntlog_raft::{MemberNode, NodeId, ProposalError};

use crate::partition::{Lack, TimeJump};

/// The reason why a command has no result.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum WriteError {
    #[error("node {leader} leads, not this node")]
    NotLeader {
        leader: NodeId,
        /// The leader's addresses, when known.
        node: Option<MemberNode>,
    },
    #[error("no leader is known")]
    NoLeader,
    #[error("this node has {in_flight_bytes} bytes of appends in flight, its limit")]
    Overloaded { in_flight_bytes: usize },
    #[error("this partition's appends in flight have used up its share of the node's limit")]
    PartitionOverloaded,
    #[error("node {} is short of {}", .0.node, .0.resource)]
    NoRoom(Lack),
    #[error("node {} is short of {}, and hands its leadership to another node", .0.node, .0.resource)]
    HandingOver(Lack),
    #[error("the appends in flight could fill a node's memory or disk")]
    RoomUncertain,
    #[error("this node is stopping")]
    Stopping,
    #[error("the request needs feature level {need}, and level {have} is active")]
    FeatureLevel { have: u32, need: u32 },
    #[error(
        "the partition serves only from feature level {need} on, and this node knows it at level {have}"
    )]
    LevelNotServed { have: u32, need: u32 },
    /// The time is in doubt, and the feature level has no way to record that.
    #[error("the time is in doubt: {0}")]
    TimeJump(TimeJump),
    #[error("the outcome in hunt {hunt:?} depends on the time, which is in doubt: {doubt}")]
    TimeMatters { hunt: String, doubt: TimeJump },
    #[error(
        "the node cannot tell the time, because it has not heard the clocks of a majority of the voters"
    )]
    ClocksUnknown,
    /// The entry was appended, and its outcome is unknown to this node.
    #[error("this node lost its leadership while the request was in flight")]
    LeadershipLost,
    /// This node's Raft has stopped.
    #[error("this node failed while the request was in flight")]
    NodeFailed,
}

impl WriteError {
    /// Returns whether it is certain that the command has not been applied and never will
    /// be.
    pub(crate) fn not_applied(&self) -> bool {
        !matches!(self, Self::LeadershipLost | Self::NodeFailed)
    }
}

impl From<ProposalError> for WriteError {
    fn from(error: ProposalError) -> Self {
        match error {
            ProposalError::NotLeader(Some((leader, node))) => Self::NotLeader { leader, node },
            ProposalError::NotLeader(None) => Self::NoLeader,
            ProposalError::LeadershipLost => Self::LeadershipLost,
            ProposalError::Stopped(_) => Self::NodeFailed,
        }
    }
}
