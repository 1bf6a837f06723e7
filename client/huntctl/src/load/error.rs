//! The errors of the load tools.

use std::io;

use huntlog_client::{AppendError, CallError, ConfigError};

/// The reason why a tool stopped, or why its report is not a success.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LoadError {
    /// The options or the input are invalid.
    #[error("{0}")]
    Usage(String),
    /// A check failed, or the cluster's state does not allow the run.
    #[error("{0}")]
    Failed(String),
    /// Nodes did not respond, or did not reach the expected state in time.
    #[error("{0}")]
    Unavailable(String),
    /// The named operation on a local file or process failed.
    #[error("{0}: {1}")]
    Io(String, io::Error),
    /// The named task panicked.
    #[error("{0} failed: {1}")]
    Task(&'static str, tokio::task::JoinError),
    /// The client's endpoints or credentials are invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A request failed.
    #[error(transparent)]
    Call(#[from] CallError),
    /// An append failed.
    #[error(transparent)]
    Append(#[from] AppendError),
    /// An error, with the node or batch that it concerns.
    #[error("{0}: {1}")]
    During(String, Box<LoadError>),
}

impl LoadError {
    pub(crate) fn io(context: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io(context.into(), source)
    }

    pub(crate) fn during(self, context: &str) -> Self {
        Self::During(context.to_owned(), Box::new(self))
    }
}
