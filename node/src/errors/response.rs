//! The one place that maps a failure to the caller's response: a [`tonic::Status`] with
//! `google.rpc` details, or a `Failure` within a stream.
//!
//! A message says what happened, whether a write was applied, and what to do next. Programs
//! read the stable reason and the metadata instead.

use std::collections::HashMap;

use huntlog_machine::past::PastError;
use huntlog_proto::disposition::{self, ADVICE, CAUSE, KEY as DISPOSITION, sentence};
use huntlog_proto::v1::{Disposition, ErrorReason};
use huntlog_proto::{ERROR_DOMAIN, v1};
use tonic::Status;
use tonic_types::{ErrorDetails, ErrorInfo, FieldViolation, StatusExt as _};

use super::error::ApiError;
use super::mapping::{ErrorMapping, precise_time};
use super::table::Row;
use crate::limits;
use crate::partition::AdminError;
use crate::wire::FieldFault;

/// The kind of a request. Only the response to a write says whether it was applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    Read,
    Write,
}

/// Converts the error of a write to a status, which says if the write may have been applied.
pub(crate) fn refused(error: impl Into<ApiError>) -> Status {
    error.into().into_status(Operation::Write)
}

pub(crate) fn is_not_applied(status: &Status) -> bool {
    let info = status.get_details_error_info();
    let disposition = info.and_then(|mut info| info.metadata.remove(DISPOSITION));
    disposition.as_deref() == Some("NOT_APPLIED")
}

/// Returns the status that replaces the refusal of a write, if an earlier attempt at the write has
/// an unknown outcome (I10). Returns `None` if the status is right as it is.
pub(crate) fn after_unknown_attempt(status: &Status) -> Option<Status> {
    let mut info = status.get_details_error_info()?;
    let reason = ErrorReason::named(&info.reason)?;
    if !is_not_applied(status) || disposition::covers_earlier_attempts(reason) {
        return None;
    }
    let cause = info.metadata.remove(CAUSE);
    let cause = cause.unwrap_or_else(|| disposition::quoted_attempt(status.message()));
    let advice = info.metadata.remove(ADVICE).unwrap_or_default();
    let message = describe(&mut info.metadata, cause, Disposition::Unknown, &advice);
    Some(restated(status, message, info))
}

/// Stores the parts of a write's error in its metadata, and returns them as a message.
fn describe(
    metadata: &mut HashMap<String, String>,
    cause: String,
    outcome: Disposition,
    advice: &str,
) -> String {
    let message = sentence(&cause, outcome, advice);
    let outcome = disposition::name(outcome);
    let parts = [
        (CAUSE, cause),
        (DISPOSITION, outcome.into()),
        (ADVICE, advice.into()),
    ];
    metadata.extend(parts.map(|(key, value)| (key.to_owned(), value)));
    message
}

/// Returns `status` with one more value in its metadata.
pub(crate) fn with_metadata(status: Status, key: &str, value: String) -> Status {
    let Some(mut info) = status.get_details_error_info() else {
        return status;
    };
    info.metadata.insert(key.to_owned(), value);
    restated(&status, status.message().to_owned(), info)
}

/// Returns the number under `key` in the metadata of `status`.
pub(crate) fn number_in(status: &Status, key: &str) -> Option<u64> {
    status
        .get_details_error_info()?
        .metadata
        .get(key)?
        .parse()
        .ok()
}

/// Returns `status` with another message and other metadata.
fn restated(status: &Status, message: String, info: ErrorInfo) -> Status {
    let mut details = status.get_error_details();
    details.set_error_info(info.reason, info.domain, info.metadata);
    Status::with_error_details(status.code(), message, details)
}

/// Returns the status that a unary call would have for a `failure` that no retry can mend.
pub(crate) fn status_of_failure(failure: v1::Failure) -> Status {
    let outcome = disposition::name(failure.disposition()).to_owned();
    let mut metadata = failure.metadata;
    metadata.insert(DISPOSITION.to_owned(), outcome);
    let details = ErrorDetails::with_error_info(failure.reason, ERROR_DOMAIN, metadata);
    Status::with_error_details(failure.code.into(), failure.message, details)
}

/// The header with the retry delay that gRPC's built-in retries obey (gRFC A6).
pub(crate) const PUSHBACK: &str = "grpc-retry-pushback-ms";

fn with_pushback(mut status: Status) -> Status {
    let retry = status.get_details_retry_info();
    if let Some(delay) = retry.and_then(|retry| retry.retry_delay) {
        let ms = i32::try_from(delay.as_micros().div_ceil(1_000)).unwrap_or(i32::MAX);
        status.metadata_mut().insert(PUSHBACK, ms.into());
    }
    status
}

impl ApiError {
    pub(crate) fn into_status(self, operation: Operation) -> Status {
        if let Self::Relayed(status) = self {
            return with_pushback(status);
        }
        let ErrorMapping { row, mut metadata } = ErrorMapping::of(&self);
        let message = self.message(&row, operation, &mut metadata);
        let mut details = ErrorDetails::new();
        details.set_error_info(row.reason.name(), ERROR_DOMAIN, metadata);
        if row.retry_after.is_some() {
            details.set_retry_info(row.retry_after);
        }
        let faults = self.faults();
        if !faults.is_empty() {
            details.set_bad_request(violations(faults));
        }
        with_pushback(Status::with_error_details(row.code, message, details))
    }

    /// Converts the error to the failure of a write within a stream.
    pub(crate) fn into_failure(self) -> v1::Failure {
        let ErrorMapping { row, mut metadata } = ErrorMapping::of(&self);
        let message = self.message(&row, Operation::Write, &mut metadata);
        // It has a field of its own.
        metadata.remove(DISPOSITION);
        v1::Failure {
            code: row.code.into(),
            message,
            reason: row.reason.name().to_owned(),
            disposition: row.disposition.into(),
            retry_after: row.retry_after.map(|delay| {
                prost_types::Duration::try_from(delay).expect("retry delays are short")
            }),
            metadata,
            field_violations: violations(self.faults())
                .into_iter()
                .map(|violation| v1::FieldViolation {
                    field: violation.field,
                    description: violation.description,
                })
                .collect(),
        }
    }

    pub(crate) fn reason(&self) -> &'static str {
        ErrorMapping::of(self).row.reason.name()
    }

    /// Returns the message. For a write, it also stores the message's parts in `metadata`.
    fn message(
        &self,
        row: &Row,
        operation: Operation,
        metadata: &mut HashMap<String, String>,
    ) -> String {
        let mut cause = self.to_string();
        // The machine has no calendar.
        if let Self::Past(
            PastError::Future { present: point }
            | PastError::BeforeCreation { earliest: point }
            | PastError::NotKept { earliest: point },
        ) = self
        {
            cause = format!("{cause} ({})", precise_time(point.time_ms));
        }
        // The outcome of this transfer is known, but is neither of the two dispositions.
        if let Self::Admin(AdminError::OtherLeads { .. }) = self {
            let outcome = disposition::name(row.disposition);
            metadata.insert(DISPOSITION.to_owned(), outcome.to_owned());
            return cause;
        }
        let message = match operation {
            Operation::Read => sentence(&cause, Disposition::Unspecified, row.advice),
            Operation::Write => describe(metadata, cause, row.disposition, row.advice),
        };
        match (operation, row.disposition) {
            _ if row.retry_after.is_none() || !row.advice.is_empty() => message,
            (Operation::Write, Disposition::Unknown) => {
                message + "; resend the same sequence or key to find out, which is safe"
            }
            _ => message + "; retry, here or on another node",
        }
    }

    fn faults(self) -> Vec<FieldFault> {
        match self {
            Self::Invalid(request) => request.0,
            Self::Admin(error @ AdminError::NoVoter(_)) => vec![FieldFault {
                path: "to_node_id".to_owned(),
                message: error.to_string(),
            }],
            _ => Vec::new(),
        }
    }
}

/// Joins the results of a change in several partitions. If any has failed, the error is the first
/// one's, and names the partitions that are done and those that are not.
pub(crate) fn partly_done<T>(
    results: impl Iterator<Item = (u32, Result<T, Status>)>,
) -> Result<Vec<T>, Status> {
    let (mut values, mut done, mut not_done, mut failures) =
        (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for (partition, result) in results {
        if result.is_ok() {
            &mut done
        } else {
            &mut not_done
        }
        .push(partition.to_string());
        match result {
            Ok(value) => values.push(value),
            Err(status) => failures.push(status),
        }
    }
    let Some(first) = failures.first() else {
        return Ok(values);
    };
    let info = first.get_details_error_info();
    let Some(mut info) = info.filter(|_| done.len() + not_done.len() > 1) else {
        return Err(first.clone());
    };
    if !done.is_empty() || !failures.iter().all(is_not_applied) {
        info.metadata
            .insert(DISPOSITION.to_owned(), "UNKNOWN".to_owned());
    }
    let can_finish = |status: &Status| status.get_details_retry_info().is_some();
    let advice = match failures.iter().all(can_finish) {
        true => "; repeat the request to finish the rest",
        false => "",
    };
    let message = format!(
        "done in partitions [{}], not in [{}]{advice}. In partition {}: {}",
        done.join(","),
        not_done.join(","),
        not_done[0],
        first.message()
    );
    // The message says more about the outcome than one disposition can.
    info.metadata.retain(|key, _| key != CAUSE && key != ADVICE);
    info.metadata
        .insert("partitions_done".to_owned(), done.join(","));
    info.metadata
        .insert("partitions_not_done".to_owned(), not_done.join(","));
    Err(with_pushback(restated(first, message, info)))
}

/// Returns the faults that fit into a response's headers. If some do not fit, the last item
/// says how many.
fn violations(faults: Vec<FieldFault>) -> Vec<FieldViolation> {
    let mut bytes = 0;
    let mut violations = Vec::new();
    let count = faults.len();
    for fault in faults {
        bytes += fault.path.len() + fault.message.len();
        if bytes > limits::FAULT_DETAILS_BYTES_MAX && !violations.is_empty() {
            let more = count - violations.len();
            violations.push(FieldViolation::new(
                "...",
                format!("{more} further violations are left out; correct these first"),
            ));
            break;
        }
        violations.push(FieldViolation::new(fault.path, fault.message));
    }
    violations
}

#[cfg(test)]
#[path = "response_tests.rs"]
mod tests;
