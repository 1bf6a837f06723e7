//! The failures of a command, and their exit codes.

use std::io;
use std::process::ExitCode;

use huntlog_client::{CallError, ConfigError};

/// The exit codes, as `--help` documents them.
pub(crate) const EXIT_CODES: &str = "\
Exit codes:
  0  done, or stopped by a signal
  1  another error
  2  wrong usage, or an invalid file
  3  refused by the cluster, the example was not accepted, or a port is taken
  4  the cluster is unavailable";

#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    #[error("{0}: {1}")]
    Io(&'static str, io::Error),
    #[error("{0}")]
    Usage(String),
    #[error("{0}")]
    Refused(String),
    #[error("{0}")]
    Unavailable(String),
}

impl Failure {
    pub(crate) fn io(context: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |error| Self::Io(context, error)
    }

    pub(crate) fn exit_code(&self) -> ExitCode {
        ExitCode::from(match self {
            Self::Io(..) => 1,
            Self::Usage(_) => 2,
            Self::Refused(_) => 3,
            Self::Unavailable(_) => 4,
        })
    }
}

impl From<CallError> for Failure {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Refused(_) => Self::Refused(error.to_string()),
            _ => Self::Unavailable(error.to_string()),
        }
    }
}

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Self {
        Self::Usage(error.to_string())
    }
}
