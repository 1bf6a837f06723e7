//! Errors of operations on a partition.

use std::time::Duration;

use super::time::{TimeJump, time_in_words};
use super::write::WriteError;
use huntlog_raft::{NodeId, PartitionId, Stopped};

/// Error of an operation on a partition. Its message says what happened. The table in
/// `crate::errors` also tells the caller whether anything has changed, and what to do.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum AdminError {
    #[error("this node is not the leader of partition {0}")]
    NotLeader(PartitionId),
    #[error("node {0} is not a voter")]
    NoVoter(NodeId),
    #[error("node {0} is drained")]
    Drained(NodeId),
    /// The requested node does not respond.
    #[error("node {0} is not reachable")]
    Silent(NodeId),
    #[error("no other voter can lead: {}", .0.join(", "))]
    NoSuccessor(Vec<String>),
    /// Too few voters respond to elect anybody.
    #[error("of {voters} voters only {answering} can be reached, too few to elect a leader")]
    NoQuorum {
        /// The number of voters that respond, this node included.
        answering: usize,
        voters: usize,
    },
    #[error("no other voter is in service{}{}", if .0.is_empty() { "" } else { ": " }, .0.join(", "))]
    LastInService(Vec<String>),
    #[error(
        "leadership moved to node {leader}, because node {wanted} did not take over in time; check the status, then retry if that node should still lead"
    )]
    OtherLeads { wanted: NodeId, leader: NodeId },
    #[error("this node is the only voter: there is nobody to hand leadership to")]
    NoOtherVoter,
    /// The operation took too long. It may still happen.
    #[error("timed out after {} ms", .0.as_millis())]
    Timeout(Duration),
    /// The nodes' clocks are already past the latest time that the operator has approved for
    /// the log.
    #[error("{0}")]
    ClocksPast(TimeJump),
    /// The running voters' clocks differ, so there is no one time to accept.
    #[error("the voters' clocks differ: one says {}, and another {}", time_in_words(.0.log_ms), time_in_words(.0.clock_ms))]
    ClocksDiffer(TimeJump),
    #[error("{}", WriteError::ClocksUnknown)]
    ClocksUnknown,
    #[error("there is nothing in the log yet")]
    Empty,
    #[error("the snapshot could not be written: {0}; the previous one is kept")]
    Snapshot(String),
    #[error(transparent)]
    Stopped(#[from] Stopped),
}
