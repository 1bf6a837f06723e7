//! The contents of a log: entries, their ids, and votes.

use bytes::Bytes;
use huntlog_ids::{LogId, NodeId};
use serde::Serialize;

/// A node's vote for a leader, and whether a quorum confirmed that leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize)]
pub struct Vote {
    pub term: u64,
    pub node_id: NodeId,
    /// Whether a quorum granted the vote, that is, whether the candidate became leader.
    pub committed: bool,
}

/// One log entry; the payload is opaque to storage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogEntry {
    pub id: LogId,
    /// The entry's bytes, at most [`crate::limits::ENTRY_BYTES_MAX`].
    pub payload: Bytes,
}
