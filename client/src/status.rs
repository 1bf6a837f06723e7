//! Conversion of failures to a [`Refusal`], and the client's reaction to each. Nodes report
//! failures as gRPC statuses, or in band: as messages of a stream.

use std::collections::BTreeMap;
use std::error::Error as _;
use std::time::Duration;

use huntlog_proto::disposition::{ADVICE, CAUSE};
use huntlog_proto::resolver::LookupError;
use huntlog_proto::v1::{self, ErrorReason};
use huntlog_tls::TlsRefused;
use tonic::{Code, ConnectError, Status};
use tonic_types::StatusExt;

use crate::error::{Disposition, Reason, Refusal};

/// The client's reaction to a refusal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Handling {
    /// The node cannot reach a leader at the moment: try elsewhere, or later.
    Unavailable,
    /// The cluster is overloaded: retry the same request later.
    Overloaded,
    /// The client has used up its quota: continue at a lower rate once the quota allows it.
    Quota,
    /// The cluster has no room for the write, which has not used up its sequence. Room can take
    /// hours to appear, so the caller gets the error, and can try again later.
    Full,
    /// The request's sequence does not follow the last one that the node has applied.
    Gap,
    /// A higher epoch has fenced the request.
    Fenced,
    /// The cluster was restored, so this client can do nothing more.
    Forked,
    /// The cluster no longer knows the session.
    SessionForgotten,
    /// The state machine refused the batch, and that used up its sequence.
    Decided,
    /// The sequence or the idempotency key has already been used for other events.
    Taken,
    /// The request cannot succeed, and has not used up its sequence.
    Invalid,
    /// The request failed in a way that this release does not know. Whether its sequence
    /// was used up has to be found out.
    Unsure,
}

/// Returns the reaction to `refusal`, based on its reason if that is known, and otherwise on
/// its gRPC code.
#[must_use]
pub(crate) fn handling(refusal: &Refusal) -> Handling {
    use ErrorReason as Known;
    let Reason::Known(reason) = &refusal.reason else {
        return handling_by_code(refusal);
    };
    match reason {
        // The node is the right one, and the request has a cursor of another cluster.
        Known::WrongCluster if refusal.metadata.contains_key("field") => Handling::Invalid,
        Known::NoLeader
        | Known::Draining
        | Known::Starting
        | Known::Quarantined
        | Known::Deadline
        | Known::LeadershipLost
        // Other endpoints may belong to the right cluster.
        | Known::WrongCluster
        | Known::NodeFailed => Handling::Unavailable,
        Known::Overloaded | Known::SessionsFull => Handling::Overloaded,
        Known::Quota => Handling::Quota,
        Known::KeysFull | Known::NoRoom => Handling::Full,
        Known::SequenceGap => Handling::Gap,
        Known::Fenced => Handling::Fenced,
        Known::HistoryForked => Handling::Forked,
        Known::SessionUnknown => Handling::SessionForgotten,
        Known::RevisionMismatch | Known::NotHere | Known::AckStale => Handling::Decided,
        Known::PayloadMismatch | Known::KeyReused => Handling::Taken,
        Known::Invalid
        | Known::Unauthenticated
        | Known::Forbidden
        | Known::OutOfRange
        | Known::NotFound
        | Known::UnknownPartition
        | Known::HuntTooLarge
        | Known::LoadsFull
        | Known::FeatureLevel => Handling::Invalid,
        // The change of members or of the feature level may still be in progress, and a retry
        // would then be refused. So the call is not repeated.
        Known::ChangeUnfinished => Handling::Unsure,
        _ => handling_by_code(refusal),
    }
}

fn handling_by_code(refusal: &Refusal) -> Handling {
    match refusal.code {
        Code::ResourceExhausted => Handling::Overloaded,
        // A node sets `retry_after` only if a retry can help.
        _ if refusal.retry_after.is_some() => Handling::Unavailable,
        Code::Unavailable
        | Code::DeadlineExceeded
        | Code::Aborted
        | Code::Cancelled
        | Code::Internal
        | Code::Unknown => Handling::Unavailable,
        Code::InvalidArgument => Handling::Invalid,
        _ => Handling::Unsure,
    }
}

/// Returns whether the same call may succeed later or elsewhere.
#[must_use]
pub(crate) fn is_transient(refusal: &Refusal) -> bool {
    matches!(
        handling(refusal),
        Handling::Unavailable | Handling::Overloaded | Handling::Quota
    )
}

/// Converts a failed call's status to a refusal. If the status lacks huntlog's error details,
/// as transport errors do, the disposition is UNKNOWN, unless no connection was made.
#[must_use]
pub(crate) fn refusal_of_status(status: &Status) -> Refusal {
    if let Some(refusal) = tls_refusal(status) {
        return refusal;
    }
    let details = status.get_error_details();
    let (reason, mut metadata) = details.error_info().map_or_else(
        || (Reason::Other(String::new()), BTreeMap::new()),
        |info| {
            let metadata: BTreeMap<_, _> = info
                .metadata
                .iter()
                .map(|(key, value)| (key.clone(), value.clone()))
                .collect();
            (Reason::parse(&info.reason), metadata)
        },
    );
    let mut causes = std::iter::successors(status.source(), |&cause| cause.source());
    let disposition = match metadata.get("disposition").map(String::as_str) {
        Some("NOT_APPLIED") => Disposition::NotApplied,
        _ if causes.any(|cause| cause.is::<LookupError>() || cause.is::<ConnectError>()) => {
            Disposition::NotApplied
        }
        _ => Disposition::Unknown,
    };
    let cause = metadata.remove(CAUSE);
    Refusal {
        code: status.code(),
        reason,
        shows_disposition: cause.is_some(),
        message: cause.unwrap_or_else(|| with_causes(status.message().to_owned(), status)),
        advice: metadata.remove(ADVICE).unwrap_or_default(),
        disposition,
        retry_after: details.retry_info().and_then(|info| info.retry_delay),
        metadata,
        violations: details.bad_request().map_or_else(Vec::new, |bad| {
            bad.field_violations
                .iter()
                .map(|fault| (fault.field.clone(), fault.description.clone()))
                .collect()
        }),
    }
}

/// Converts a failure that a node reported in band. A missing or unrecognised disposition
/// counts as UNKNOWN.
#[must_use]
pub(crate) fn refusal_of_failure(mut failure: v1::Failure) -> Refusal {
    let disposition = match failure.disposition() {
        v1::Disposition::NotApplied => Disposition::NotApplied,
        v1::Disposition::Unknown | v1::Disposition::Unspecified => Disposition::Unknown,
    };
    let cause = failure.metadata.remove(CAUSE);
    Refusal {
        code: Code::from_i32(failure.code),
        reason: Reason::parse(&failure.reason),
        shows_disposition: cause.is_some(),
        message: cause.unwrap_or(failure.message),
        advice: failure.metadata.remove(ADVICE).unwrap_or_default(),
        disposition,
        retry_after: failure
            .retry_after
            .and_then(|delay| Duration::try_from(delay).ok()),
        metadata: failure.metadata.into_iter().collect(),
        violations: failure
            .field_violations
            .into_iter()
            .map(|fault| (fault.field, fault.description))
            .collect(),
    }
}

/// Returns a refusal if `error` means that the node or this client rejected the TLS handshake, or
/// that the node rejected a plaintext connection.
pub(crate) fn tls_refusal(error: &(dyn std::error::Error + 'static)) -> Option<Refusal> {
    let mut causes = std::iter::successors(Some(error), |&error| error.source());
    let goodbye = causes.find_map(|cause| cause.downcast_ref::<h2::Error>()?.reason());
    let message = match goodbye {
        Some(h2::Reason::INADEQUATE_SECURITY) => "this node requires TLS: give --tls-ca".to_owned(),
        _ => TlsRefused::within(error)?.to_string(),
    };
    Some(Refusal {
        reason: Reason::TlsRefused,
        disposition: Disposition::NotApplied,
        ..transport_refusal(message)
    })
}

/// Creates a refusal for a failure that no node reported.
pub(crate) fn transport_refusal(message: impl Into<String>) -> Refusal {
    Refusal {
        code: Code::Unavailable,
        reason: Reason::Other(String::new()),
        message: message.into(),
        advice: String::new(),
        shows_disposition: false,
        disposition: Disposition::Unknown,
        retry_after: None,
        metadata: BTreeMap::new(),
        violations: Vec::new(),
    }
}

/// Creates the refusal of a request that the client does not send.
pub(crate) fn own_refusal(code: Code, reason: ErrorReason, message: impl Into<String>) -> Refusal {
    Refusal {
        code,
        reason: reason.into(),
        disposition: Disposition::NotApplied,
        ..transport_refusal(message)
    }
}

/// Appends an error's causes to `words`, in one line. tonic's transport errors only say
/// "transport error"; the cause is in their sources.
pub(crate) fn with_causes(mut words: String, error: &dyn std::error::Error) -> String {
    let mut source = error.source();
    while let Some(error) = source {
        let text = error.to_string();
        if !words.contains(&text) {
            words = format!("{words}: {text}");
        }
        source = error.source();
    }
    words
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;
    use std::io;
    use std::sync::Arc;

    use huntlog_proto::v1::event_service_client::EventServiceClient;
    use tonic::transport::Endpoint;
    use tonic_types::ErrorDetails;

    use super::*;
    use crate::dialer::{ByteStream, Dialer, NodeEndpoint};

    /// Returns the refusal of an append over a real channel.
    async fn refusal_over(dialer: Dialer) -> Refusal {
        let endpoint =
            Endpoint::from_static("http://node:1").connect_timeout(Duration::from_secs(1));
        let channel = NodeEndpoint { endpoint, dialer }.connect_lazy(Arc::default());
        let mut events = EventServiceClient::new(channel);
        let result = events.append(v1::AppendRequest::default()).await;
        refusal_of_status(&result.expect_err("no node responds"))
    }

    /// I10: without a connection, nothing was sent.
    #[tokio::test(start_paused = true)]
    async fn a_failed_dial_is_not_applied_and_names_its_cause() {
        let dialer = Dialer::new(|_| Box::pin(async { Err(io::Error::other("no route")) }));
        let refusal = refusal_over(dialer).await;
        assert_eq!(refusal.code, Code::Unavailable);
        assert_eq!(refusal.disposition, Disposition::NotApplied);
        assert!(refusal.message.contains("no route"), "{refusal:?}");
    }

    /// I10: the node has the request. The code makes the client count the node as failed.
    #[tokio::test(start_paused = true)]
    async fn a_connection_that_breaks_or_falls_silent_is_unknown() {
        for is_silent in [false, true] {
            let dialer = Dialer::new(move |_| {
                let (near, far) = tokio::io::duplex(64 << 10);
                tokio::spawn(async move {
                    let mut node = h2::server::handshake(far).await.expect("HTTP/2");
                    let _request = node.accept().await;
                    if is_silent {
                        std::future::pending::<()>().await;
                    }
                });
                Box::pin(async { Ok(Box::new(near) as Box<dyn ByteStream>) })
            });
            let refusal = refusal_over(dialer).await;
            assert_eq!(refusal.code, Code::Unknown, "{refusal:?}");
            assert_eq!(refusal.disposition, Disposition::Unknown);
            assert_eq!(refusal.message.contains("silent"), is_silent, "{refusal:?}");
        }
    }

    #[test]
    fn details_of_a_status_are_read() {
        let mut details = ErrorDetails::new();
        details
            .set_error_info(
                "SEQUENCE_GAP",
                "huntlog",
                HashMap::from([
                    ("disposition".to_owned(), "NOT_APPLIED".to_owned()),
                    ("expected".to_owned(), "7".to_owned()),
                ]),
            )
            .set_retry_info(Some(Duration::from_millis(20)));
        let status = Status::with_error_details(Code::FailedPrecondition, "gap", details);
        let refusal = refusal_of_status(&status);
        assert_eq!(refusal.reason, ErrorReason::SequenceGap);
        assert_eq!(refusal.disposition, Disposition::NotApplied);
        assert_eq!(refusal.number("expected"), Some(7));
        assert_eq!(refusal.retry_after, Some(Duration::from_millis(20)));
        assert_eq!(handling(&refusal), Handling::Gap);
    }

    /// I10: a failed write counts as UNKNOWN unless a node says that it was not applied.
    #[test]
    fn a_bare_status_is_unknown_and_transient() {
        let refusal = refusal_of_status(&Status::unavailable("connection reset"));
        assert_eq!(refusal.disposition, Disposition::Unknown);
        assert_eq!(handling(&refusal), Handling::Unavailable);
        assert!(is_transient(&refusal));
    }

    #[test]
    fn an_unspecified_disposition_is_unknown() {
        let refusal = refusal_of_failure(v1::Failure {
            code: Code::Unavailable as i32,
            reason: "NO_LEADER".to_owned(),
            ..Default::default()
        });
        assert_eq!(refusal.disposition, Disposition::Unknown);
    }

    #[test]
    fn every_reason_has_one_name() {
        for (reason, name) in [
            (ErrorReason::NoLeader.into(), "NO_LEADER"),
            (ErrorReason::UnknownPartition.into(), "UNKNOWN_PARTITION"),
            (Reason::Other("LATER".to_owned()), "LATER"),
        ] {
            assert_eq!(Reason::parse(name), reason);
            assert_eq!(reason.as_str(), name);
        }
    }
}
