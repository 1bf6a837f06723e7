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
    /// The machine lacks a requirement.
    #[error("this machine lacks something: {0}")]
    Requirement(String),
    /// The nemesis needs network namespaces, but the nodes run on loopback addresses.
    #[error("the nemesis {0} comes between nodes, which needs each in a network namespace")]
    Loopback(String),
    /// The nemesis drops one partition's messages, which needs several partitions and no TLS.
    #[error("the nemesis one-partition-quorum needs --partitions 2 or more, and no --tls")]
    Middlebox,
    /// The nemesis keeps every disk too full for the copies that the workload needs.
    #[error("the nemesis disk-full leaves no room for the moves of the workload placement")]
    NoRoom,
    /// The directory for the results is not empty.
    #[error("{0} is not empty; name a directory that is, or that does not exist")]
    NotEmpty(PathBuf),
    /// The network could not be made.
    #[error(transparent)]
    Network(#[from] NetworkError),
    /// The nodes could not be run.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// The connections between nodes could not be relayed.
    #[error("making the links between the nodes: {0}")]
    Links(String),
    /// The clients could not be made.
    #[error(transparent)]
    Client(#[from] ConfigError),
    /// The hunts could not be set up.
    #[error(transparent)]
    Setup(#[from] SetupError),
    /// A file could not be written.
    #[error("{what}: {source}")]
    Io {
        /// The action that failed.
        what: String,
        /// The cause.
        source: io::Error,
    },
    /// The plot could not be drawn.
    #[error("drawing the plot: {0}")]
    Plot(String),
    /// A signal stopped the run.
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
    /// A session could not be opened.
    #[error("opening a session to set the hunts up: {0}")]
    Session(#[from] CallError),
    /// The hunts were not created.
    #[error("setting the hunts up: {0}")]
    Append(#[from] AppendError),
}
