//! The conditions of a batch, and the error for an atomic batch that the rules reject.

use std::sync::Arc;

use huntlog_proto::v1;

use crate::error::{AppendError, Cause};
use crate::status::refusal_of_failure;

/// The conditions on which a batch is applied. A list of expected revisions converts to them.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Conditions {
    /// The revisions that hunts must have. Otherwise the batch fails as REVISION_MISMATCH.
    pub expected: Vec<v1::ExpectedRevision>,
    /// Whether the batch fails as BATCH_REJECTED if the rules reject any of its events. By default it
    /// does if it has several events and expected revisions.
    pub atomic: Option<bool>,
}

impl Conditions {
    /// The rules must accept every event, and no revision is expected.
    pub const ATOMIC: Self = Self {
        expected: Vec::new(),
        atomic: Some(true),
    };

    /// Returns a batch of `events` with these conditions, which has no name yet.
    pub(super) fn into_batch(self, events: Vec<v1::Event>) -> v1::Batch {
        v1::Batch {
            events,
            expected_revisions: self.expected,
            atomic: self.atomic,
            ..v1::Batch::default()
        }
    }
}

impl From<Vec<v1::ExpectedRevision>> for Conditions {
    fn from(expected: Vec<v1::ExpectedRevision>) -> Self {
        Self {
            expected,
            atomic: None,
        }
    }
}

/// Turns the response to a rejected atomic batch into an error, so that no caller overlooks it.
pub(super) fn unless_rejected(
    mut response: v1::AppendResponse,
) -> Result<v1::AppendResponse, AppendError> {
    match response.rejection.take() {
        Some(rejection) => Err(AppendError::NotApplied {
            cause: Cause::Refused(Arc::new(refusal_of_failure(*rejection))),
        }),
        None => Ok(response),
    }
}
