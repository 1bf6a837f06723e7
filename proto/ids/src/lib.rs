//! The ids of nodes, partitions, log entries and hunts, which nodes and clients share.

#![warn(missing_docs)]

mod harness;
mod hunt;
mod pool;

use std::fmt;

use serde::{Deserialize, Serialize};

pub use hunt::{ID_BYTES_MAX, PARTITIONS_MAX, SLOTS, composed, partition_of};
pub use pool::{Layout, POOL_NAME_RULE, Pool, is_pool_name, pool_named_by, shard_id};

/// The id of a node within its cluster, from 1. The id of a removed node is never used
/// again.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NodeId(pub u64);

impl From<u64> for NodeId {
    fn from(id: u64) -> Self {
        Self(id)
    }
}

/// Formats the bare number, since log lines and messages contain lists of nodes.
impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The number of a partition within its cluster, from 0. A partition is one Raft group,
/// with a log and a state machine of its own.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct PartitionId(pub u32);

impl fmt::Display for PartitionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The permanent id of one entry of a partition's log: its leader and its index.
///
/// Two entries with the same id are the same entry (Raft, section 5.3, "Log
/// Matching"). Ordered by leader, then index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LogId {
    /// The term of the leader that proposed the entry.
    pub term: u64,
    /// The leader's node.
    pub node_id: NodeId,
    /// The entry's position in the partition's log.
    pub index: u64,
}

impl fmt::Display for LogId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "T{}-N{}.{}", self.term, self.node_id, self.index)
    }
}
