//! Errors of operations on a partition.

use std::time::Duration;

use super::write::TimeJump;
use huntlog_raft::{NodeId, PartitionId, Stopped};

/// Error of an operation on a partition. Its message says what happened. The table in
/// `crate::status` also tells the caller whether anything has changed, and what to do.
#[derive(Debug, Clone, thiserror::Error)]
pub enum AdminError {
    /// This node is not the leader.
    #[error("this node is not the leader of partition {0}")]
    NotLeader(PartitionId),
    /// The requested node is not a voter.
    #[error("node {0} is not a voter")]
    NoVoter(NodeId),
    /// The requested node is drained.
    #[error("node {0} is drained")]
    Drained(NodeId),
    /// The requested node does not respond.
    #[error("node {0} is not reachable")]
    Silent(NodeId),
    /// No other voter can take over.
    #[error("no other voter can lead: {}", .0.join(", "))]
    NoSuccessor(Vec<String>),
    /// Too few voters respond to elect anybody.
    #[error("of {voters} voters only {answering} can be reached, too few to elect a leader")]
    NoQuorum {
        /// The number of voters that respond, this node included.
        answering: usize,
        /// The number of all voters.
        voters: usize,
    },
    /// The node is the last one that can lead.
    #[error("no other voter is in service{}{}", if .0.is_empty() { "" } else { ": " }, .0.join(", "))]
    LastInService(Vec<String>),
    /// Leadership has moved, but not to the requested node.
    #[error(
        "leadership moved to node {leader}, because node {wanted} did not take over in time; check the status, then retry if that node should still lead"
    )]
    OtherLeads {
        /// The node that was requested as leader.
        wanted: NodeId,
        /// The current leader.
        leader: NodeId,
    },
    /// There is no other voter to hand leadership to.
    #[error("this node is the only voter: there is nobody to hand leadership to")]
    NoOtherVoter,
    /// The operation took too long. It may still happen.
    #[error("it was not done within {} ms", .0.as_millis())]
    Timeout(Duration),
    /// The nodes' clocks are already past the latest time that the operator has approved for
    /// the log.
    #[error("{0}")]
    ClocksPast(TimeJump),
    /// Nothing is applied yet.
    #[error("there is nothing in the log yet")]
    Empty,
    /// The snapshot could not be written.
    #[error("the snapshot could not be written: {0}; the previous one is kept")]
    Snapshot(String),
    /// Raft has stopped.
    #[error(transparent)]
    Stopped(#[from] Stopped),
}
