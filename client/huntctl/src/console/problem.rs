//! The reasons why a page or a panel has no content.

use axum::http::StatusCode;
use huntlog_client::proto::ErrorReason;
use huntlog_client::{CallError, Reason, TimelineError};

use crate::failure::Failure;

#[derive(Debug, Clone)]
pub(super) struct Problem {
    pub kind: Kind,
    pub message: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Usage,
    NotFound,
    Forbidden,
    TooLarge,
    Refused,
    Unavailable,
}

impl Problem {
    pub(super) fn new(kind: Kind, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { kind, message }
    }

    pub(super) fn usage(message: impl Into<String>) -> Self {
        Self::new(Kind::Usage, message)
    }

    pub(super) fn summary(&self) -> (StatusCode, &'static str) {
        match self.kind {
            Kind::Usage => (StatusCode::BAD_REQUEST, "This input is not valid"),
            Kind::NotFound => (StatusCode::NOT_FOUND, "Not found"),
            Kind::Forbidden => (StatusCode::FORBIDDEN, "You lack a right for this"),
            Kind::TooLarge => (
                StatusCode::UNPROCESSABLE_ENTITY,
                "This hunt is too large for a node to compute its past",
            ),
            Kind::Refused => (StatusCode::UNPROCESSABLE_ENTITY, "This cannot be shown"),
            Kind::Unavailable => (
                StatusCode::SERVICE_UNAVAILABLE,
                "The cluster does not answer",
            ),
        }
    }
}

impl From<CallError> for Problem {
    fn from(error: CallError) -> Self {
        let kind = match &error {
            CallError::Refused(refusal) => match refusal.reason {
                Reason::Known(ErrorReason::Invalid) => Kind::Usage,
                Reason::Known(ErrorReason::NotFound | ErrorReason::GroupUnknown) => Kind::NotFound,
                Reason::Known(ErrorReason::Forbidden | ErrorReason::Unauthenticated) => {
                    Kind::Forbidden
                }
                Reason::Known(ErrorReason::HuntTooLarge) => Kind::TooLarge,
                _ => Kind::Refused,
            },
            _ => Kind::Unavailable,
        };
        Self::new(kind, error.to_string())
    }
}

impl From<TimelineError> for Problem {
    fn from(error: TimelineError) -> Self {
        match error {
            TimelineError::Call(error) => error.into(),
            error => Self::new(Kind::Refused, format!("recorded times: {error}")),
        }
    }
}

impl From<Failure> for Problem {
    fn from(failure: Failure) -> Self {
        let kind = match failure.cause() {
            Failure::Usage(_) => Kind::Usage,
            Failure::Unavailable(_) => Kind::Unavailable,
            _ => Kind::Refused,
        };
        Self::new(kind, failure.to_string())
    }
}
