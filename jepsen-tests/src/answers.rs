//! Checks the nodes' answers for contract violations that a history does not record. A refusal
//! has to give its reason, and a retry delay if a retry can help. The refusal of a write also
//! has to say whether the write was applied (I10). Without this information a client cannot
//! know what to do next.

use huntlog_client::{AppendError, CallError, Cause, Refusal};
use huntlog_proto::{CLUSTER_ID_HEADER, ERROR_DOMAIN};
use tonic::{Code, Status};
use tonic_types::StatusExt as _;

/// Finds a contract violation in the status of a write sent without the client library.
/// Only a status that comes from a node is judged.
pub(crate) fn fault_of_status(status: &Status) -> Option<String> {
    // Every answer of a node carries the cluster id. A failed connection does not.
    status.metadata().get(CLUSTER_ID_HEADER)?;
    let details = status.get_error_details();
    let info = details.error_info();
    let info = info.filter(|info| info.domain == ERROR_DOMAIN && !info.reason.is_empty());
    let disposition = info.and_then(|info| info.metadata.get("disposition"));
    // A retryable code needs a retry delay.
    let transient = matches!(
        status.code(),
        Code::Unavailable | Code::ResourceExhausted | Code::Aborted | Code::DeadlineExceeded
    );
    let delay = details.retry_info().and_then(|retry| retry.retry_delay);
    let lacks = if info.is_none() {
        "does not say why"
    } else if !matches!(
        disposition.map(String::as_str),
        Some("NOT_APPLIED" | "UNKNOWN")
    ) {
        "does not say whether it was applied"
    } else if transient && delay.is_none() {
        "does not say when to try again"
    } else {
        return None;
    };
    Some(format!(
        "I10 honest errors: a refusal {lacks}: {:?}: {}",
        status.code(),
        status.message()
    ))
}

/// Finds a contract violation in an error that the client library returned for an append.
pub(crate) fn fault_of_append(error: &AppendError) -> Option<String> {
    match error.cause() {
        Cause::Refused(refusal) => fault_of_refusal(refusal),
        Cause::SequenceRegressed { .. } => Some(error.to_string()),
        _ => None,
    }
}

/// Finds a contract violation in an error that the client library returned for a call other
/// than an append.
pub(crate) fn fault_of_call(error: &CallError) -> Option<String> {
    match error {
        CallError::Refused(refusal) => fault_of_refusal(refusal),
        CallError::Protocol { .. } => Some(error.to_string()),
        _ => None,
    }
}

/// Finds a refusal that gives no reason. The library retries failed connections, so every
/// refusal that it returns comes from a node.
fn fault_of_refusal(refusal: &Refusal) -> Option<String> {
    let silent = refusal.reason.as_str().is_empty();
    silent.then(|| format!("I10 honest errors: a refusal does not say why: {refusal}"))
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, HashMap};
    use std::sync::Arc;
    use std::time::Duration;

    use huntlog_client::proto::ErrorReason;
    use huntlog_client::{Disposition, Reason};
    use tonic_types::ErrorDetails;

    use super::*;

    fn of_node(code: Code, details: ErrorDetails) -> Status {
        let mut status = Status::with_error_details(code, "no", details);
        let id = "abc".parse().expect("a value");
        status.metadata_mut().insert(CLUSTER_ID_HEADER, id);
        status
    }

    fn details(disposition: &[(&str, &str)], retry: Option<Duration>) -> ErrorDetails {
        let metadata: HashMap<String, String> = disposition
            .iter()
            .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
            .collect();
        let mut details = ErrorDetails::with_error_info("NO_LEADER", ERROR_DOMAIN, metadata);
        if retry.is_some() {
            details.set_retry_info(retry);
        }
        details
    }

    #[test]
    fn a_node_status_needs_a_reason_a_disposition_and_a_retry_delay() {
        let applied = [("disposition", "NOT_APPLIED")];
        let delay = Some(Duration::from_millis(20));
        for (code, details, lacks) in [
            (Code::Internal, ErrorDetails::new(), "why"),
            (Code::Unavailable, details(&[], delay), "whether"),
            (
                Code::Unavailable,
                details(&[("disposition", "PERHAPS")], delay),
                "whether",
            ),
            (Code::Unavailable, details(&applied, None), "when"),
        ] {
            let fault = fault_of_status(&of_node(code, details)).expect("a fault");
            assert!(fault.contains(lacks), "{fault}");
        }
        for (code, details) in [
            (Code::Unavailable, details(&applied, delay)),
            (Code::FailedPrecondition, details(&applied, None)),
        ] {
            assert_eq!(fault_of_status(&of_node(code, details)), None);
        }
    }

    #[test]
    fn a_transport_error_needs_no_details() {
        assert_eq!(fault_of_status(&Status::unavailable("reset")), None);
    }

    #[test]
    fn a_library_error_without_a_reason_is_a_fault() {
        let refused = |reason| {
            Arc::new(Refusal {
                code: Code::FailedPrecondition,
                reason,
                message: "no".to_owned(),
                advice: String::new(),
                shows_disposition: false,
                disposition: Disposition::Unknown,
                retry_after: None,
                metadata: BTreeMap::new(),
                violations: Vec::new(),
            })
        };
        let silent = refused(Reason::Other(String::new()));
        assert!(fault_of_call(&CallError::Refused(Arc::clone(&silent))).is_some());
        let append = |refusal| AppendError::Unknown {
            cause: Cause::Refused(refusal),
        };
        assert!(fault_of_append(&append(silent)).is_some());
        assert_eq!(
            fault_of_append(&append(refused(ErrorReason::Fenced.into()))),
            None
        );
    }
}
