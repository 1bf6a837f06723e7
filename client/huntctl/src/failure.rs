//! The failures of a command, and their exit codes.

use std::io;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use huntlog_client::{
    AppendError, CallError, Cause, ConfigError, Disposition, ErasureError, Reason, Refusal,
    TimelineError,
    proto::{self, ErrorReason},
};
use huntlog_json::ParseError;
use huntlog_proto::disposition;
use huntlog_tls::{FileError, issue::IssueError};
use huntlog_util::path::absolute;

/// The exit codes, as `--help` documents them.
pub(crate) const EXIT_CODES: &str = "\
Set HUNTLOG_LOG, such as huntlog_client=debug, to see on standard error what is
retried and why.

Exit codes:
  0  done
  1  another error
  2  wrong usage or input; nothing was sent
  3  refused by the cluster, or a check failed
  4  the cluster is unavailable, or it is unknown whether a write was applied
  5  doctor: there are findings";

pub(crate) const EXIT_UNKNOWN: u8 = 4;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// Wrong arguments or input; nothing was sent.
    #[error("{0}")]
    Usage(String),
    /// A check found a fault, or the command cannot be carried out.
    #[error("{0}")]
    Refused(String),
    /// A node refused a request for this reason.
    #[error("{1}")]
    NodeRefused(Reason, String),
    /// A write that failed, and changed nothing. That need not hold for the whole command.
    #[error("{}", disposition::sentence(&.cause.to_string(), proto::Disposition::NotApplied, .advice))]
    NotApplied { cause: Box<Self>, advice: String },
    /// The rules of the hunt rejected an event.
    #[error("{0}")]
    Rejected(String),
    /// A hunt's revision was not the one expected.
    #[error("{0}")]
    Conflict(String),
    /// No node answered, or it is unknown whether a write was applied.
    #[error("{0}")]
    Unavailable(String),
    /// The doctor has found something.
    #[error("{0}")]
    Findings(String),
    #[error("{context}: {source}")]
    Io { context: String, source: io::Error },
    #[error("{0}")]
    Other(String),
}

impl Failure {
    pub(crate) fn exit_code(&self) -> ExitCode {
        ExitCode::from(match self {
            Self::NotApplied { cause, .. } => return cause.exit_code(),
            Self::Usage(_) => 2,
            Self::Refused(_) | Self::NodeRefused(..) | Self::Rejected(_) | Self::Conflict(_) => 3,
            Self::Unavailable(_) => EXIT_UNKNOWN,
            Self::Findings(_) => 5,
            // The reader of the output, such as `head`, has seen enough and closed the
            // pipe.
            Self::Io { source, .. } if source.kind() == io::ErrorKind::BrokenPipe => 0,
            Self::Io { .. } | Self::Other(_) => 1,
        })
    }

    /// Returns the failure without the statement that nothing was applied.
    pub(crate) fn cause(&self) -> &Self {
        match self {
            Self::NotApplied { cause, .. } => cause,
            other => other,
        }
    }

    /// Whether to print no message, because the reader of the output is gone.
    pub(crate) fn is_silent(&self) -> bool {
        matches!(self, Self::Io { source, .. } if source.kind() == io::ErrorKind::BrokenPipe)
    }

    /// Converts the error of a file operation; `context` names the operation.
    pub(crate) fn io(context: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        let context = context.into();
        move |source| Self::Io { context, source }
    }

    /// Converts an error in reading input. Nothing has been sent at that point.
    pub(crate) fn input(path: &Path) -> impl FnOnce(io::Error) -> Self + use<> {
        let context = match path == Path::new("-") {
            true => "reading standard input".to_owned(),
            false => format!("reading {}", absolute(path).display()),
        };
        move |source| Self::Usage(format!("{context}: {source}; nothing was sent"))
    }

    /// Converts the panic of a task.
    pub(crate) fn task(name: &str) -> impl FnOnce(tokio::task::JoinError) -> Self {
        move |error| Self::Other(format!("{name} failed: {error}"))
    }

    /// Puts the operation that failed in front of the message.
    pub(crate) fn during(self, context: &str) -> Self {
        self.reworded(|why| format!("{context}: {why}"))
    }

    /// Says that an earlier step of the command is `done`, although this one has failed.
    pub(crate) fn after(self, done: &str) -> Self {
        let (failure, advice) = match self {
            Self::NotApplied { cause, advice } => (*cause, advice),
            other => (other, String::new()),
        };
        let (prefix, outcome) = (format!("{done}, but"), proto::Disposition::Unspecified);
        let failure = failure.reworded(|why| disposition::sentence(why, outcome, &advice));
        failure.during(&prefix)
    }

    pub(crate) fn reworded(mut self, reword: impl FnOnce(&str) -> String) -> Self {
        let why = self.words_mut();
        *why = reword(why);
        self
    }

    fn words_mut(&mut self) -> &mut String {
        match self {
            Self::Usage(why)
            | Self::Refused(why)
            | Self::NodeRefused(_, why)
            | Self::Rejected(why)
            | Self::Conflict(why)
            | Self::Unavailable(why)
            | Self::Findings(why)
            | Self::Other(why)
            | Self::Io { context: why, .. } => why,
            Self::NotApplied { cause, .. } => cause.words_mut(),
        }
    }
}

/// Fails for wrong arguments or input.
pub(crate) fn usage<T>(words: &str) -> Result<T, Failure> {
    Err(Failure::Usage(words.to_owned()))
}

/// Returns whether nobody knows if the refused request was applied. Only the refusal of a write has
/// a disposition in its metadata. The outcome is known if a change is done in some partitions, or if
/// another node than the wanted one has become the leader.
fn is_unknown_write(refusal: &Refusal) -> bool {
    let value = |key| refusal.metadata.get(key).map_or("", String::as_str);
    value(disposition::KEY) == "UNKNOWN"
        && value("partitions_done").is_empty()
        && refusal.reason != ErrorReason::OtherLeads
}

impl From<CallError> for Failure {
    fn from(mut error: CallError) -> Self {
        if let CallError::Refused(refusal) | CallError::Unavailable { last: refusal, .. } =
            &mut error
            && refusal.shows_disposition
            && refusal.disposition == Disposition::NotApplied
        {
            let refusal = Arc::make_mut(refusal);
            refusal.shows_disposition = false;
            let advice = std::mem::take(&mut refusal.advice);
            let cause = Box::new(error.into());
            return Self::NotApplied { cause, advice };
        }
        let words = error.to_string();
        match error {
            CallError::Refused(refusal) if is_unknown_write(&refusal) => Self::Unavailable(words),
            CallError::Refused(refusal) => Self::NodeRefused(refusal.reason.clone(), words),
            CallError::Unavailable { .. } => Self::Unavailable(words),
            CallError::Protocol { .. } | CallError::AlreadyOpen(_) | CallError::Closed => {
                Self::Other(words)
            }
        }
    }
}

impl From<AppendError> for Failure {
    fn from(error: AppendError) -> Self {
        let words = error.to_string();
        match (error.disposition(), error.cause()) {
            (Disposition::Unknown, _) | (_, Cause::DeadlineExceeded { .. }) => {
                Self::Unavailable(words)
            }
            (_, Cause::Refused(refusal)) if refusal.reason == ErrorReason::RevisionMismatch => {
                Self::Conflict(words)
            }
            (_, Cause::Refused(refusal)) => Self::NodeRefused(refusal.reason.clone(), words),
            (_, Cause::Invalid(_)) => Self::Usage(words),
            (_, Cause::Closed) => Self::Other(words),
            _ => Self::Refused(words),
        }
    }
}

impl From<ErasureError> for Failure {
    fn from(error: ErasureError) -> Self {
        match error {
            ErasureError::NotBegun(error) => error.into(),
            error => Self::Unavailable(error.to_string()),
        }
    }
}

impl From<TimelineError> for Failure {
    fn from(error: TimelineError) -> Self {
        match error {
            TimelineError::Call(error) => error.into(),
            error => Self::Refused(format!("--clock occurred: {error}")),
        }
    }
}

/// Converts errors that are always the fault of the arguments or the input.
macro_rules! usage_errors {
    ($($error:ty),*) => {$(
        impl From<$error> for Failure {
            fn from(error: $error) -> Self {
                Self::Usage(error.to_string())
            }
        }
    )*};
}

usage_errors!(ParseError, FileError, IssueError, ConfigError);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_step_does_not_say_that_the_command_applied_nothing() {
        let last = Arc::new(Refusal {
            code: tonic::Code::Unavailable,
            reason: ErrorReason::CatchingUp.into(),
            message: "it lags".to_owned(),
            advice: "wait".to_owned(),
            shows_disposition: true,
            disposition: Disposition::NotApplied,
            retry_after: None,
            metadata: Default::default(),
            violations: Vec::new(),
        });
        let (timeout, attempts, refused) = (Default::default(), 1, last.clone());
        let late = CallError::Unavailable {
            timeout,
            attempts,
            last,
        };
        for (error, status) in [(CallError::Refused(refused), 3), (late, 4)] {
            let failure = Failure::from(error);
            assert!(
                failure
                    .to_string()
                    .ends_with("it lags; this request was not applied; wait")
            );
            assert_eq!(failure.exit_code(), status.into());
            assert!(!matches!(failure.cause(), Failure::NotApplied { .. }));
            let failure = failure.after("node 4 is added");
            assert!(failure.to_string().starts_with("node 4 is added, but: "));
            assert!(failure.to_string().ends_with("it lags; wait"));
            assert_eq!(failure.exit_code(), status.into());
        }
    }
}
