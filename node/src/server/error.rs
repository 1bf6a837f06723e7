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
    #[error(transparent)]
    Policy(#[from] PolicyError),
    #[error(transparent)]
    Descriptors(#[from] TooFewDescriptors),
    #[error(transparent)]
    Bind(#[from] BindError),
    #[error("reflection cannot be served: {0}")]
    Reflection(#[from] tonic_reflection::server::Error),
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The directory belongs to another node.
    #[error(transparent)]
    Identity(#[from] IdentityFault),
    #[error(transparent)]
    Formation(#[from] FormationError),
    /// The data directory is an outdated copy: the peers remember newer data of this node.
    #[error(transparent)]
    Stale(#[from] StaleDirectory),
    #[error(transparent)]
    Partition(#[from] PartitionStartError),
    #[error("storage failed, the node stops: {0}")]
    Storage(#[from] FatalError),
    #[error("partition {partition} stopped, and the node with it: {reason}; restart the node")]
    Raft {
        partition: PartitionId,
        reason: String,
    },
    #[error("partition {partition} cannot go on: {source}")]
    Apply {
        partition: PartitionId,
        source: ApplyError,
    },
    /// This node's log or state differs from its leader's.
    #[error(transparent)]
    Differs(#[from] Disagreement),
    /// This node's state differs from the state that a quorum of voters reports.
    #[error(transparent)]
    Contradicted(#[from] QuorumDisagrees),
    #[error(transparent)]
    Removed(#[from] RemovedFromCluster),
    #[error(transparent)]
    Restoring(#[from] UnfinishedRestore),
    #[error("a part of the node panicked: {0}; restart the node")]
    Panicked(String),
}

impl NodeError {
    /// Whether only one replica is at fault: its snapshot cannot be loaded, or applying its log does not
    /// lead to the state that other nodes have (I7).
    pub(super) fn is_of_one_replica(&self) -> bool {
        match self {
            Self::Partition(error) => error.is_of_one_replica(),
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
