//! The reasons why a run has no result.

use std::io;
use std::path::PathBuf;

use huntlog_client::{AppendError, CallError, ConfigError};

use super::links::LinkError;
use crate::cluster::ClusterError;
use crate::interrupt::Interrupted;
use crate::network::NetworkError;

/// The reason why a run has no result.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    #[error("this machine lacks something: {0}")]
    Requirement(String),
    #[error("the nemesis {0} comes between nodes, which needs each in a network namespace")]
    Loopback(String),
    /// The nemesis drops one partition's messages, which needs several partitions and no TLS.
    #[error("the nemesis one-partition-quorum needs --partitions 2 or more, and no --tls")]
    Middlebox,
    /// The nemesis keeps every disk too full for the copies that the workload needs.
    #[error("the nemesis disk-full leaves no room for the moves of the workload placement")]
    NoRoom,
    #[error("{0} is not empty; name a directory that is, or that does not exist")]
    NotEmpty(PathBuf),
    /// The user's cluster, or the credentials for it, do not allow the run.
    #[error("the run cannot start: {0}")]
    External(String),
    #[error(transparent)]
    Network(#[from] NetworkError),
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error("making the links between the nodes: {0}")]
    Links(String),
    #[error(transparent)]
    Client(#[from] ConfigError),
    #[error(transparent)]
    Setup(#[from] SetupError),
    #[error("{what}: {source}")]
    Io { what: String, source: io::Error },
    #[error("drawing the plot: {0}")]
    Plot(String),
    #[error(transparent)]
    Interrupted(#[from] Interrupted),
}

impl RunError {
    pub(crate) fn io(what: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        let what = what.into();
        move |source| Self::Io { what, source }
    }
}

impl From<LinkError> for RunError {
    fn from(error: LinkError) -> Self {
        Self::Links(error.to_string())
    }
}

/// The reason why the hunts could not be set up.
#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    #[error("opening a session to set the hunts up: {0}")]
    Session(#[from] CallError),
    #[error("setting the hunts up: {0}")]
    Append(#[from] AppendError),
}
