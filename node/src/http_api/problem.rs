//! Failures as `application/problem+json` (RFC 9457).

use http::header::{RETRY_AFTER, WWW_AUTHENTICATE};
use http::{HeaderValue, Response, StatusCode};
use huntlog_proto::disposition;
use huntlog_proto::v1::ErrorReason;
use huntlog_validation::faults::Faults;
use serde_json::{Value, json};
use tonic::body::Body;
use tonic::{Code, Status};
use tonic_types::StatusExt as _;

use super::json::line;
use super::response;
use crate::errors::{ApiError, Operation, after_unknown_attempt};

pub(super) struct Problem {
    error: Box<ApiError>,
    /// The HTTP status, if it does not follow from the gRPC code.
    status: Option<StatusCode>,
}

impl From<ApiError> for Problem {
    fn from(error: ApiError) -> Self {
        Self {
            error: error.into(),
            status: None,
        }
    }
}

impl From<Status> for Problem {
    fn from(status: Status) -> Self {
        ApiError::Relayed(status).into()
    }
}

impl Problem {
    /// Refuses a parameter, a header or a field. Long texts are shortened.
    pub(super) fn invalid(field: &str, message: impl Into<String>) -> Self {
        let mut faults = Faults::default();
        faults.add(field, message);
        ApiError::from(faults.finish(()).expect_err("it has a fault")).into()
    }

    pub(super) fn with_status(self, status: StatusCode) -> Self {
        Self {
            status: Some(status),
            ..self
        }
    }

    pub(super) fn into_json(self, operation: Operation) -> (StatusCode, Value) {
        let is_no_route = matches!(*self.error, ApiError::NoRoute);
        let mut error = self.error.into_status(operation);
        // Go's client and some proxies repeat a request without marking the repeat, so an earlier
        // attempt may have been applied (I10), unless the request itself is at fault.
        let is_faulty = is_no_route || error.code() == Code::InvalidArgument;
        if !is_faulty || self.status == Some(StatusCode::REQUEST_TIMEOUT) {
            error = after_unknown_attempt(&error).unwrap_or(error);
        }
        let details = error.get_error_details();
        let info = details.error_info();
        let reason = info.map_or(ErrorReason::NodeFailed.name(), |it| &it.reason);
        let mut metadata = info.map(|it| it.metadata.clone()).unwrap_or_default();
        let disposition = metadata.remove(disposition::KEY);
        // `detail` has these words.
        metadata.retain(|key, _| key != disposition::CAUSE && key != disposition::ADVICE);
        let delay = details.retry_info().and_then(|it| it.retry_delay);
        let status = self.status.unwrap_or(match error.code() {
            _ if reason == ErrorReason::KeyReused.name() => StatusCode::UNPROCESSABLE_ENTITY,
            _ if reason == ErrorReason::RevisionMismatch.name() => StatusCode::PRECONDITION_FAILED,
            Code::InvalidArgument => StatusCode::BAD_REQUEST,
            Code::Unauthenticated => StatusCode::UNAUTHORIZED,
            Code::PermissionDenied => StatusCode::FORBIDDEN,
            Code::NotFound => StatusCode::NOT_FOUND,
            Code::ResourceExhausted if delay.is_some() => StatusCode::TOO_MANY_REQUESTS,
            Code::ResourceExhausted | Code::FailedPrecondition | Code::OutOfRange => {
                StatusCode::CONFLICT
            }
            Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
            Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        });
        let violations = details
            .bad_request()
            .into_iter()
            .flat_map(|it| &it.field_violations);
        let violations = violations
            .map(|it| json!({"field": name_of(&it.field), "description": it.description}));
        let mut document = json!({
            "title": status.canonical_reason(),
            "status": status.as_u16(),
            "detail": error.message(),
            "reason": reason,
            "retry_after_ms": delay.map(|it| it.as_millis()),
            "metadata": metadata,
            "field_violations": Vec::from_iter(violations),
        });
        if operation == Operation::Write {
            document["disposition"] = disposition.as_deref().unwrap_or("UNKNOWN").into();
        }
        (status, document)
    }

    pub(super) fn into_response(self, operation: Operation) -> Response<Body> {
        let (status, document) = self.into_json(operation);
        response_of(status, &document)
    }
}

/// Returns the name that a field of a gRPC request has over HTTP: `filter.hunts` is `hunt`.
fn name_of(field: &str) -> &str {
    match field.strip_prefix("filter.") {
        Some(list) => list.strip_suffix('s').unwrap_or(list),
        None if field == "start" => "from",
        None => field,
    }
}

pub(super) fn response_of(status: StatusCode, document: &Value) -> Response<Body> {
    let mut response = response("application/problem+json", line(document));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    if let Some(delay_ms) = document["retry_after_ms"].as_u64() {
        headers.insert(RETRY_AFTER, delay_ms.div_ceil(1_000).into());
    }
    if status == StatusCode::UNAUTHORIZED {
        headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
    response
}
