//! The ways in which a command ends: its exit status, the reason of a failure, and the
//! signals that end it early.

use std::process::ExitCode;

use crate::interrupt::Interrupts;

/// The result of a command, for the shell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    /// Everything is as it should be.
    Valid,
    Invalid,
    /// The arguments or the input are wrong.
    Usage,
    /// Too little happened for a verdict.
    NoVerdict,
    /// The host or the harness failed.
    Failed,
}

impl Ending {
    pub(super) fn code(self) -> u8 {
        match self {
            Self::Valid => 0,
            Self::Invalid => 1,
            Self::Usage => 2,
            Self::NoVerdict => 3,
            Self::Failed => 4,
        }
    }

    /// The worse of two endings. A violation is worse than a failure, and a failure is
    /// worse than no verdict.
    pub(super) fn or_worse(self, other: Self) -> Self {
        let rank = |ending| match ending {
            Self::Valid => 0,
            Self::NoVerdict => 1,
            Self::Usage | Self::Failed => 2,
            Self::Invalid => 3,
        };
        match rank(other) > rank(self) {
            true => other,
            false => self,
        }
    }
}

impl From<Ending> for ExitCode {
    fn from(ending: Ending) -> Self {
        ExitCode::from(ending.code())
    }
}

#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    pub ending: Ending,
    message: String,
}

impl Failure {
    /// A failure because of the arguments or the input.
    pub fn usage(message: impl ToString) -> Self {
        Self {
            ending: Ending::Usage,
            message: message.to_string(),
        }
    }

    /// A failure of the host or the harness.
    pub fn failed(message: impl ToString) -> Self {
        Self {
            ending: Ending::Failed,
            message: message.to_string(),
        }
    }
}

/// Catches the signals that end a command early: SIGINT, SIGTERM, SIGHUP.
pub(super) fn interrupts() -> Result<Interrupts, Failure> {
    Interrupts::catch().map_err(|error| Failure::failed(format!("listening for signals: {error}")))
}
