//! Rewriting of the errors that tonic returns before a handler sees the request.

use http::{HeaderMap, HeaderValue, Response};
use huntlog_proto::codec::{DECODED_BYTES_MAX, TOO_MANY_ITEMS};
use tonic::body::Body;
use tonic::{Code, Status};

use crate::errors::{ApiError, Operation};
use crate::limits;
use crate::wire::{FieldFault, InvalidRequest};

pub(super) const GRPC_STATUS: &str = "grpc-status";

const GRPC_MESSAGE: &str = "grpc-message";

const GRPC_DETAILS: &str = "grpc-status-details-bin";

/// Converts the transport's rejection of a request message to INVALID_ARGUMENT with details.
/// The transport rejects a message before any handler sees it: with OUT_OF_RANGE if it is too
/// large, and with INTERNAL if it does not decode.
pub(super) fn named_faults(response: Response<Body>) -> Response<Body> {
    let header = |name| {
        response
            .headers()
            .get(name)
            .and_then(|value| value.to_str().ok())
    };
    let Some(message) = header(GRPC_MESSAGE).filter(|_| header(GRPC_DETAILS).is_none()) else {
        return response;
    };
    let code = header(GRPC_STATUS).map_or(Code::Ok, |status| Code::from_bytes(status.as_bytes()));
    // The message is percent-encoded, but that does not affect the words that `fault_of` looks
    // for.
    match fault_of(code, message) {
        Some(fault) => invalid(fault).into_http(),
        None => response,
    }
}

/// Converts the transport's rejection of a streamed message, like [`named_faults`].
pub(crate) fn named_fault(status: Status) -> Status {
    match fault_of(status.code(), status.message()) {
        Some(fault) if status.details().is_empty() => invalid(fault),
        _ => status,
    }
}

fn invalid(fault: FieldFault) -> Status {
    ApiError::from(InvalidRequest(vec![fault])).into_status(Operation::Write)
}

/// Words that identify the transport's errors about undecodable bytes.
const GARBAGE: [&str; 5] = ["decode", "compress", "Missing", "More", "EOF"];

/// Finds the fault of a request from the transport's status code and message. The wording
/// is that of tonic and prost.
pub(super) fn fault_of(code: Code, message: &str) -> Option<FieldFault> {
    let words = message.replace("%20", " ");
    let (path, message) = match code {
        Code::OutOfRange if let Some(list) = words.strip_prefix(TOO_MANY_ITEMS) => (
            "batch",
            format!(
                "its lists have so many items that they would need more than {DECODED_BYTES_MAX} bytes of memory, and the longest is `{list}`; split it, with at most {} events in a batch",
                limits::BATCH_EVENTS_MAX
            ),
        ),
        Code::OutOfRange if message.contains("length") => {
            // The last number in the message is this method's limit.
            let max = words.split(' ').rev().find_map(|word| word.parse().ok());
            let max = max.unwrap_or(limits::CLIENT_MESSAGE_BYTES_MAX);
            (
                "batch",
                format!("the message is larger than {max} bytes; split it"),
            )
        }
        Code::Internal if GARBAGE.iter().any(|word| message.contains(word)) => (
            "message",
            "it does not decode as the message that this method expects".to_owned(),
        ),
        _ => return None,
    };
    Some(FieldFault {
        path: path.to_owned(),
        message,
    })
}

/// Shortens a status message. It can quote the request at any length, but clients accept
/// only 8 KiB of headers.
pub(super) fn shorten_message(headers: &mut HeaderMap) {
    let details_bytes = headers.get(GRPC_DETAILS).map_or(0, HeaderValue::len);
    let room = limits::STATUS_BYTES_MAX.saturating_sub(details_bytes);
    let max = limits::MESSAGE_BYTES_MAX.min(room);
    if let Some(message) = headers.get_mut(GRPC_MESSAGE).filter(|it| it.len() > max) {
        // The text is percent-encoded, so a cut at an encoded space does not split a
        // character.
        let beginning = &message.as_bytes()[..max];
        let end = beginning.windows(3).rposition(|bytes| bytes == b"%20");
        let beginning = HeaderValue::from_bytes(&beginning[..end.unwrap_or(0)]);
        *message = beginning.expect("a part of a header's value is one");
    }
}
