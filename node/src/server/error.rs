//! Errors that end a node.

use huntlog_machine::ApplyError;
use huntlog_raft::PartitionId;
use huntlog_storage::{FatalError, OpenError};

use crate::admission::TooFewDescriptors;
use crate::auth::PolicyError;
use crate::cluster::{
    Disagreement, FollowMembersError, FormationError, IdentityFault, RemovedFromCluster,
    StaleDirectory,
};
use crate::partition::{PartitionStartError, QuorumDisagrees};
use crate::platform::{BindError, DataDirError, PlatformStorageError, UnfinishedRestore};

/// Error that keeps a node from starting, or has stopped it.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// A certificate or the access file cannot be used.
    #[error(transparent)]
    Policy(#[from] PolicyError),
    /// The process can open too few files.
    #[error(transparent)]
    Descriptors(#[from] TooFewDescriptors),
    /// The node cannot listen on a port.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// The protobuf descriptors built into the binary do not decode.
    #[error("reflection cannot be served: {0}")]
    Reflection(#[from] tonic_reflection::server::Error),
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The stored data cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The directory belongs to another node.
    #[error(transparent)]
    Identity(#[from] IdentityFault),
    /// The cluster cannot be formed.
    #[error(transparent)]
    Formation(#[from] FormationError),
    /// The data directory is an outdated copy: the peers remember newer data of this node.
    #[error(transparent)]
    Stale(#[from] StaleDirectory),
    /// A partition does not start.
    #[error(transparent)]
    Partition(#[from] PartitionStartError),
    /// Storage failed while running.
    #[error("storage failed, the node stops: {0}")]
    Storage(#[from] FatalError),
    /// Raft stopped while running.
    #[error("partition {partition} stopped, and the node with it: {reason}; restart the node")]
    Raft {
        /// The partition.
        partition: PartitionId,
        /// Raft's reason.
        reason: String,
    },
    /// An entry of the log cannot be applied to this node's state.
    #[error("partition {partition} cannot go on: {source}")]
    Apply {
        /// The partition.
        partition: PartitionId,
        /// The cause.
        source: ApplyError,
    },
    /// This node's log or state differs from its leader's.
    #[error(transparent)]
    Differs(#[from] Disagreement),
    /// This node's state differs from the state that a quorum of voters reports.
    #[error(transparent)]
    Contradicted(#[from] QuorumDisagrees),
    /// The cluster has removed this node.
    #[error(transparent)]
    Removed(#[from] RemovedFromCluster),
    /// A restore into the data directory did not finish.
    #[error(transparent)]
    Restoring(#[from] UnfinishedRestore),
    /// A part of the node panicked.
    #[error("a part of the node panicked: {0}; restart the node")]
    Panicked(String),
}

impl NodeError {
    /// Whether one partition has diverged: applying its log does not lead to the state that other
    /// nodes have (I7).
    pub(super) fn is_divergence(&self) -> bool {
        match self {
            Self::Differs(_) | Self::Contradicted(_) => true,
            Self::Apply { source, .. } => source.is_of_entry(),
            _ => false,
        }
    }
}

impl From<PlatformStorageError> for NodeError {
    fn from(error: PlatformStorageError) -> Self {
        match error {
            PlatformStorageError::DataDir(error) => error.into(),
            PlatformStorageError::Open(error) => error.into(),
            PlatformStorageError::Restoring(error) => error.into(),
        }
    }
}

impl From<FollowMembersError> for NodeError {
    fn from(error: FollowMembersError) -> Self {
        match error {
            FollowMembersError::Removed(removed) => removed.into(),
            FollowMembersError::Identity(fault) => fault.into(),
        }
    }
}
