//! The client's errors, which tell a program what to do next.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use huntlog_proto::disposition;
use huntlog_proto::v1::{self, ErrorReason};
use tonic::Code;

/// The stable reason of a refusal, as in `google.rpc.ErrorInfo`. Can be compared with an
/// [`ErrorReason`] directly.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reason {
    /// A reason defined in `error.proto`, which documents each one.
    Known(ErrorReason),
    /// The node rejects this client's TLS setup, or the client rejects the node's. The client
    /// generates this reason itself, and tries the other nodes.
    TlsRefused,
    /// A reason that this release does not know, or none at all (empty).
    Other(String),
}

impl Reason {
    /// Returns the reason of this name.
    #[must_use]
    pub fn parse(name: &str) -> Self {
        let known = ErrorReason::named(name).map(Self::Known);
        known.unwrap_or_else(|| Self::Other(name.to_owned()))
    }

    /// Returns the reason's name on the wire.
    #[must_use]
    pub fn as_str(&self) -> &str {
        match self {
            Self::Known(reason) => reason.name(),
            Self::TlsRefused => "TLS_REFUSED",
            Self::Other(name) => name,
        }
    }
}

impl From<ErrorReason> for Reason {
    fn from(reason: ErrorReason) -> Self {
        Self::Known(reason)
    }
}

impl PartialEq<ErrorReason> for Reason {
    fn eq(&self, other: &ErrorReason) -> bool {
        *self == Self::Known(*other)
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Whether a failed write has been applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Disposition {
    /// The write was not applied, and will not be.
    NotApplied,
    /// The write may have been applied, or may yet be.
    Unknown,
}

/// A node's refusal to do what it was asked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// The gRPC status code.
    pub code: Code,
    /// The stable reason.
    pub reason: Reason,
    /// The node's message. For a write it is only the cause, and `Display` adds the rest.
    pub message: String,
    /// What to do about a failed write; empty if there is no advice.
    pub advice: String,
    /// Whether `Display` says if the write was applied. It does not for reads.
    pub shows_disposition: bool,
    /// Whether the write was applied, by any of the call's attempts. Means nothing for reads.
    pub disposition: Disposition,
    /// The time to wait before a retry, if retrying can help.
    pub retry_after: Option<Duration>,
    /// Details for programs, such as "expected", "actual" and "leader_address".
    pub metadata: BTreeMap<String, String>,
    /// The invalid fields, each with a description of its fault.
    pub violations: Vec<(String, String)>,
}

/// The point at which a restore has cut a partition's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cut {
    /// An acknowledged batch has survived if its log index is at most this one.
    pub log_index: u64,
    /// The offset of the first event that was lost. The restored cluster reuses it.
    pub offset: u64,
}

impl Refusal {
    /// Returns the metadata under this key, if it is a number.
    #[must_use]
    pub fn number(&self, key: &str) -> Option<u64> {
        self.metadata.get(key)?.parse().ok()
    }

    /// Returns how much of `partition` has survived a restore, if the reason is HISTORY_FORKED.
    #[must_use]
    pub fn cut(&self, partition: u32) -> Option<Cut> {
        let prefix = format!("{partition}:");
        let number = |key: &str| {
            let mut parts = self.metadata.get(key)?.split(',');
            parts.find_map(|part| part.strip_prefix(&prefix)?.parse().ok())
        };
        Some(Cut {
            log_index: number("cut_log_index")?,
            offset: number("cut_offset")?,
        })
    }

    /// Returns the disposition that `Display` states.
    fn shown_disposition(&self) -> v1::Disposition {
        match (self.shows_disposition, self.disposition) {
            (false, _) => v1::Disposition::Unspecified,
            (true, Disposition::NotApplied) => v1::Disposition::NotApplied,
            (true, Disposition::Unknown) => v1::Disposition::Unknown,
        }
    }

    /// Returns the refusal for a text that states the outcome in its own words.
    #[must_use]
    pub fn without_disposition(&self) -> Self {
        Self {
            shows_disposition: false,
            ..self.clone()
        }
    }

    /// Makes one attempt's refusal that of the whole write.
    fn set_disposition(&mut self, whole: Disposition) {
        let is_whole_message = !self.shows_disposition && self.has_reason();
        if is_whole_message && self.disposition != whole {
            self.message = disposition::quoted_attempt(&self.message);
        }
        (self.disposition, self.shows_disposition) = (whole, true);
        let name = disposition::name(self.shown_disposition()).to_owned();
        self.metadata.insert(disposition::KEY.to_owned(), name);
    }

    /// Returns whether the refusal has a reason. The transport's own errors have none.
    pub(crate) fn has_reason(&self) -> bool {
        !self.reason.as_str().is_empty()
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sentence = disposition::sentence(&self.message, self.shown_disposition(), &self.advice);
        if self.has_reason() {
            write!(f, "{}: {sentence}", self.reason)?;
        } else {
            write!(f, "{:?}: {sentence}", self.code)?;
        }
        // The message already contains the first few violations.
        let told = |fault: &str| self.message.contains(fault);
        for (field, fault) in self.violations.iter().filter(|(_, fault)| !told(fault)) {
            write!(f, "; {field}: {fault}")?;
        }
        Ok(())
    }
}

impl std::error::Error for Refusal {}

/// The cause of a batch's failure.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Cause {
    /// A node or this client refused the batch, and trying again at once cannot help.
    #[error("{}", .0.without_disposition())]
    Refused(Arc<Refusal>),
    /// The batch's deadline passed.
    #[error("the deadline passed{}", last_refusal(.last))]
    DeadlineExceeded {
        /// The latest refusal that the session received, if any.
        last: Option<Arc<Refusal>>,
    },
    /// Another producer opened the session; this one can no longer append.
    #[error("the session was opened by another producer, which fences this one")]
    Fenced,
    /// The session was idle so long that the cluster has forgotten it.
    #[error(
        "the session has expired, so the cluster no longer knows whether this batch was applied"
    )]
    SessionForgotten,
    /// An earlier batch failed, so this batch's fixed sequence would leave a gap.
    #[error(
        "an earlier batch of the session failed, so this batch's fixed sequence would leave a gap"
    )]
    EarlierBatchFailed,
    /// The sequence given to [`append_at`](crate::Producer::append_at) is not the next one.
    #[error("sequence {actual} is out of order: the session's next is {expected}")]
    SequenceNotNext {
        /// The session's next sequence.
        expected: u64,
        /// The sequence asked for.
        actual: u64,
    },
    /// The cluster has lost batches of this session that it had acknowledged. This must never
    /// happen: check the cluster's data.
    #[error(
        "the cluster reports sequence {reported} as the session's last, but had acknowledged {acknowledged}: \
         acknowledged data may be lost; check the nodes' logs before going on"
    )]
    SequenceRegressed {
        /// The highest sequence acknowledged to this producer.
        acknowledged: u64,
        /// The last sequence that the cluster reports now.
        reported: u64,
    },
    /// The batch is invalid, and was not sent.
    #[error(transparent)]
    Invalid(#[from] InvalidBatch),
    /// The producer, or its client, is closed.
    #[error("the producer is closed")]
    Closed,
}

fn last_refusal(last: &Option<Arc<Refusal>>) -> String {
    last.as_ref().map_or_else(
        || " without a response".to_owned(),
        |refusal| format!("; last refusal: {}", refusal.without_disposition()),
    )
}

/// The reason why the client refuses a batch without sending it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidBatch {
    /// The batch has no event.
    #[error("a batch needs at least one event")]
    Empty,
    /// The batch has a fixed sequence, but its producer has no fixed partition.
    #[error("a fixed sequence belongs to one partition: pin the producer with `at`")]
    NotPinned,
    /// The batch has too many events.
    #[error("{events} events in one batch; at most {max} are allowed")]
    TooManyEvents {
        /// The number of events in the batch.
        events: usize,
        /// The maximum number of events.
        max: usize,
    },
    /// An event of the batch is too large.
    #[error("event {index} has {bytes} bytes; at most {max} are allowed")]
    EventTooLarge {
        /// The event's index in the batch, from 0.
        index: usize,
        /// The event's encoded size.
        bytes: usize,
        /// The largest size allowed.
        max: usize,
    },
    /// The batch is too large as a whole.
    #[error("the batch has {bytes} bytes; at most {max} are allowed")]
    TooLarge {
        /// The batch's encoded size.
        bytes: usize,
        /// The largest size allowed.
        max: usize,
    },
}

/// The error of a batch that was not acknowledged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AppendError {
    /// This call has applied no event, and never will. The batch can be submitted again. If it has an
    /// idempotency key, an earlier call may have applied it, so keep the key.
    #[error("not applied: {cause}")]
    NotApplied {
        /// The cause of the failure.
        cause: Cause,
    },
    /// The batch may have been applied, or may yet be. Submitting its events again could
    /// apply them twice. A batch with an idempotency key can be repeated with that key, but only
    /// within the key's window: 24 hours by default, or ten minutes.
    ///
    /// If a pinned producer sent it with [`append_at`](crate::Producer::append_at), reopen the pinned
    /// session, and check its [`last_sequence`](crate::Producer::last_sequence). Otherwise that
    /// number proves nothing: read the log back, and mind that a missing batch may still arrive.
    #[error("unknown whether applied: {cause}; read the log back before you submit it again")]
    Unknown {
        /// The cause of the missing response.
        cause: Cause,
    },
}

impl AppendError {
    pub(crate) fn new(disposition: Disposition, mut cause: Cause) -> Self {
        if let Cause::Refused(refusal)
        | Cause::DeadlineExceeded {
            last: Some(refusal),
        } = &mut cause
            && refusal.disposition != disposition
        {
            Arc::make_mut(refusal).set_disposition(disposition);
        }
        match disposition {
            Disposition::NotApplied => Self::NotApplied { cause },
            Disposition::Unknown => Self::Unknown { cause },
        }
    }

    /// Returns whether the batch was applied, as far as can be known.
    #[must_use]
    pub fn disposition(&self) -> Disposition {
        match self {
            Self::NotApplied { .. } => Disposition::NotApplied,
            Self::Unknown { .. } => Disposition::Unknown,
        }
    }

    /// Returns the cause of the failure.
    #[must_use]
    pub fn cause(&self) -> &Cause {
        match self {
            Self::NotApplied { cause } | Self::Unknown { cause } => cause,
        }
    }
}

/// The error of a failed call that is not an append. If the call changes something, the refusal's
/// [`disposition`](Refusal::disposition) says whether it may have done so.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// A node or this client refused the call, and trying again at once cannot help.
    #[error("{0}")]
    Refused(Arc<Refusal>),
    /// No node responded in time.
    #[error("no response within {} ms over {attempts} attempts: {last}", .timeout.as_millis())]
    Unavailable {
        /// The time limit of the call.
        timeout: Duration,
        /// The number of attempts.
        attempts: u32,
        /// The refusal of the last attempt. If that attempt got no response, the message also
        /// quotes the latest reason that a node gave. If no node gave a reason, the message quotes
        /// the first four distinct transport failures.
        last: Arc<Refusal>,
    },
    /// A node's response breaks the contract.
    #[error("{node} broke the protocol: {fault}")]
    Protocol {
        /// The node's address.
        node: String,
        /// The fault of the response.
        fault: String,
    },
    /// This client already has a producer for that session. A closed producer still counts
    /// until its last batches are resolved.
    #[error("session {0} is open already in this client")]
    AlreadyOpen(String),
    /// The client is closed.
    #[error("the client is closed")]
    Closed,
}

impl CallError {
    /// Applies I10 to the error of a write: if any attempt has an unknown outcome, that outweighs
    /// the last attempt's refusal.
    pub(crate) fn with_doubt(mut self, is_in_doubt: bool) -> Self {
        if is_in_doubt
            && let Self::Refused(refusal) | Self::Unavailable { last: refusal, .. } = &mut self
            && !matches!(refusal.reason, Reason::Known(reason) if disposition::covers_earlier_attempts(reason))
        {
            Arc::make_mut(refusal).set_disposition(Disposition::Unknown);
        }
        self
    }
}

/// The error for unusable settings or endpoints.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// No endpoint was given.
    #[error("no endpoint given; name at least one node as host:port")]
    NoEndpoint,
    /// An endpoint is not an address.
    #[error("endpoint {endpoint:?} is not of the form host:port")]
    InvalidEndpoint {
        /// The endpoint as it was given.
        endpoint: String,
    },
    /// A certificate, a key or a CA cannot be used.
    #[error(transparent)]
    Tls(#[from] huntlog_tls::FileError),
    /// A text is not a token.
    #[error("a token is one word, as `huntctl token new` prints it")]
    InvalidToken,
    /// A token would travel without TLS to another machine.
    #[error(
        "the token was not sent, since others could read it in transit to {endpoint}; use TLS (--tls-ca)"
    )]
    TokenInTheClear {
        /// The address of that machine.
        endpoint: String,
    },
    /// An option is out of range.
    #[error("{option} is {actual}; {needed}")]
    InvalidOption {
        /// The option's name.
        option: &'static str,
        /// The value as it was given.
        actual: u128,
        /// The requirement on the value.
        needed: &'static str,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deadline_without_a_refusal_does_not_blame_the_connection() {
        let cause = Cause::DeadlineExceeded { last: None };
        assert_eq!(cause.to_string(), "the deadline passed without a response");
    }

    #[test]
    fn an_error_states_the_outcome_of_the_whole_write_once() {
        let refusal = Arc::new(Refusal {
            advice: "use another identity".to_owned(),
            shows_disposition: true,
            ..crate::status::own_refusal(Code::PermissionDenied, ErrorReason::Forbidden, "no right")
        });
        let call = |is_in_doubt| CallError::Refused(refusal.clone()).with_doubt(is_in_doubt);
        let words = |outcome| format!("FORBIDDEN: no right; {outcome}; use another identity");
        assert_eq!(
            call(false).to_string(),
            words("this request was not applied")
        );
        assert_eq!(
            call(true).to_string(),
            words("it may or may not be applied")
        );
        let append = AppendError::new(Disposition::NotApplied, Cause::Refused(refusal));
        let wanted = "not applied: FORBIDDEN: no right; use another identity";
        assert_eq!(append.to_string(), wanted);
    }

    #[test]
    fn an_error_mentions_each_fault_once() {
        let refusal = Refusal {
            code: Code::InvalidArgument,
            reason: ErrorReason::Invalid.into(),
            message: "the request is not valid: a: an id is needed; and 1 more".to_owned(),
            advice: "correct the request".to_owned(),
            shows_disposition: true,
            disposition: Disposition::NotApplied,
            retry_after: None,
            metadata: BTreeMap::new(),
            violations: vec![
                ("a".to_owned(), "an id is needed".to_owned()),
                ("b".to_owned(), "7 bytes are too many".to_owned()),
            ],
        };
        let words = refusal.to_string();
        assert_eq!(words.matches("an id is needed").count(), 1, "{words}");
        assert!(words.ends_with("; b: 7 bytes are too many"), "{words}");
    }
}
