//! Maps the answer to an append to an outcome in the history.

use huntlog_client::proto::event_outcome::Outcome;
use huntlog_client::proto::{Accepted, EventOutcome};
use huntlog_client::{AppendError, Cause, Disposition};

use crate::history::OpenOp;

/// Returns the outcome of a batch's only event; `None` unless the event was accepted.
pub(crate) fn accepted(outcomes: Option<&Vec<EventOutcome>>) -> Option<&Accepted> {
    match outcomes?.first()?.outcome.as_ref()? {
        Outcome::Accepted(accepted) => Some(accepted),
        Outcome::Rejected(_) => None,
    }
}

/// Records an unacknowledged append as failed or as unknown, depending on the error.
pub(super) fn unacknowledged(open: OpenOp<'_>, error: &AppendError) {
    if is_not_applied(error) {
        open.fail(error);
    } else {
        open.info(error);
    }
}

/// Whether a history may record the append as failed, which requires that the library reports
/// it as not applied. An append that timed out never counts as failed, because it could still
/// arrive. This holds even if the library reports nothing in flight: the library is under test
/// and is not trusted.
pub(super) fn is_not_applied(error: &AppendError) -> bool {
    let timed_out = matches!(error.cause(), Cause::DeadlineExceeded { .. });
    error.disposition() == Disposition::NotApplied && !timed_out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_has_an_unknown_outcome_and_a_refusal_does_not() {
        let vouched = |cause| is_not_applied(&AppendError::NotApplied { cause });
        assert!(!vouched(Cause::DeadlineExceeded { last: None }));
        assert!(vouched(Cause::Fenced));
    }
}
