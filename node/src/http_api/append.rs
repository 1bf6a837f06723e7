//! `POST /v1/events`: one batch under an idempotency key.

use http::StatusCode;
use http_body::Body as _;
use http_body_util::BodyExt as _;
use huntlog_json::{PARSED_BYTES_PER_VALUE_MAX, ParseError, parse_batch};
use huntlog_machine::LEVEL_CONDITIONS;
use huntlog_proto::v1;
use huntlog_util::time::format_time_if;
use prost::Message as _;
use serde_json::json;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout_at};
use tonic::body::Body;
use xxhash_rust::xxh3::xxh3_64;

use super::exchange::Exchange;
use super::json::line;
use super::preconditions::Precondition;
use super::problem::Problem;
use super::{Responded, reserve, response};
use crate::errors::{ApiError, status_of_failure};
use crate::limits::{
    CLIENT_MESSAGE_BYTES_MAX, DECODED_SMALL_BYTES_MAX, HTTP_BODY_TIMEOUT, HTTP_BODY_VALUES_MAX,
};

pub(super) const KEY_HEADER: &str = "Idempotency-Key";
pub(super) const WINDOW_HEADER: &str = "Idempotency-Window";
pub(super) const ATTEMPT_HEADER: &str = "Idempotency-Attempt";

pub(super) async fn append(exchange: Exchange, body: &mut Body) -> Responded {
    // An HTML form can send any other type to another origin without a preflight request.
    let content_type = exchange.header("Content-Type")?.unwrap_or_default();
    let media_type = content_type.split(';').next().unwrap_or_default().trim();
    if !media_type.eq_ignore_ascii_case("application/json") {
        let problem = Problem::invalid("Content-Type", "it must be application/json");
        return Err(problem.with_status(StatusCode::UNSUPPORTED_MEDIA_TYPE));
    }
    if exchange
        .header("Content-Encoding")?
        .is_some_and(|name| is_compression(&name))
    {
        let problem = Problem::invalid("Content-Encoding", "send the body uncompressed");
        return Err(problem.with_status(StatusCode::UNSUPPORTED_MEDIA_TYPE));
    }
    let key = exchange.header(KEY_HEADER)?.ok_or_else(|| {
        let advice =
            "this header is needed: a unique text, such as a UUID, that every retry repeats";
        Problem::invalid(KEY_HEADER, advice)
    })?;
    let window = match exchange.header(WINDOW_HEADER)? {
        None => v1::IdempotencyWindow::Unspecified,
        Some(name) if name.eq_ignore_ascii_case("short") => v1::IdempotencyWindow::Short,
        Some(_) => {
            let advice = "give `short` for ten minutes, or leave the header out for 24 hours";
            return Err(Problem::invalid(WINDOW_HEADER, advice));
        }
    };
    let attempt = exchange.header(ATTEMPT_HEADER)?;
    let precondition = Precondition::of(&exchange)?;
    let (body, room) = read(body, &exchange.api.waiting_bytes).await?;
    let mut batch = v1::Batch {
        idempotency_key: key,
        idempotency_window: window.into(),
        attempt: attempt.map_or(0, |text| xxh3_64(text.as_bytes())),
        ..parse_in_turn(&exchange, body).await?
    };
    if let Some(precondition) = precondition {
        precondition.add_to(&mut batch)?;
    }
    check_level(&exchange, &batch)?;
    drop(room);
    let request = exchange.request(v1::AppendRequest {
        partition: 0,
        batch: Some(batch),
    });
    let appended = exchange.events().append(request).await?.into_inner();
    if let Some(rejection) = appended.rejection {
        return Err(status_of_failure(*rejection).into());
    }
    let text = exchange.convert(appended.encoded_len(), move || {
        let outcomes = appended
            .outcomes
            .iter()
            .map(Some)
            .map(huntlog_json::outcome);
        line(&json!({
            "partition": appended.partition,
            "log_index": appended.log_index,
            "committed_at": format_time_if(appended.committed_at.as_ref()),
            "session": appended.session,
            "sequence": appended.sequence,
            "duplicate": appended.duplicate,
            "outcomes": Vec::from_iter(outcomes),
            "outcomes_dropped": appended.outcomes_dropped,
        }))
    });
    Ok(response(
        "application/json",
        exchange.count(text.await?, true)?,
    ))
}

/// Refuses expected revisions below the level at which a refusal leaves the key unused, and at which
/// several guarded events are atomic.
fn check_level(exchange: &Exchange, batch: &v1::Batch) -> Result<(), ApiError> {
    let Some(expected) = batch.expected_revisions.first() else {
        return Ok(());
    };
    let context = exchange.context();
    let partition = context.partitions().layout().partition_of(&expected.hunt);
    Ok(context.running(partition)?.check_level(LEVEL_CONDITIONS)?)
}

/// Some clients name a charset as the encoding, and their bodies can be read.
fn is_compression(encodings: &str) -> bool {
    let known = ["gzip", "x-gzip", "deflate", "br", "zstd", "compress"];
    encodings
        .to_ascii_lowercase()
        .split(',')
        .any(|name| known.contains(&name.trim()))
}

fn too_large(message: String) -> Problem {
    Problem::invalid("body", message + "; send smaller batches")
        .with_status(StatusCode::PAYLOAD_TOO_LARGE)
}

/// Reads a body, and takes its size from `budget` as it arrives.
async fn read<'b>(
    body: &mut Body,
    budget: &'b Semaphore,
) -> Result<(Vec<u8>, SemaphorePermit<'b>), Problem> {
    let deadline = Instant::now() + HTTP_BODY_TIMEOUT;
    let mut text = Vec::new();
    loop {
        let room = reserve(budget, text.len())?;
        if text.len() as u64 + body.size_hint().lower().min(u32::MAX.into())
            > CLIENT_MESSAGE_BYTES_MAX as u64
        {
            return Err(too_large(format!(
                "it has more than {CLIENT_MESSAGE_BYTES_MAX} bytes"
            )));
        }
        match timeout_at(deadline, body.frame()).await {
            Ok(None) => return Ok((text, room)),
            Ok(Some(Ok(frame))) => text.extend_from_slice(&frame.into_data().unwrap_or_default()),
            Ok(Some(Err(_))) => return Err(Problem::invalid("body", "it is incomplete")),
            Err(_) => {
                let late = format!("it did not arrive within {HTTP_BODY_TIMEOUT:?}");
                return Err(Problem::invalid("body", late).with_status(StatusCode::REQUEST_TIMEOUT));
            }
        }
    }
}

/// Parses a body. One with many values first waits for the memory that they take.
async fn parse_in_turn(exchange: &Exchange, body: Vec<u8>) -> Result<v1::Batch, Problem> {
    let parsed_bytes = parsed_bytes(&body)?;
    let room = exchange.context().budgets().room();
    let expansion = match parsed_bytes > DECODED_SMALL_BYTES_MAX {
        true => Some(room.reserve_expansion(parsed_bytes).await),
        false => None,
    };
    let body_bytes = body.len();
    let parse = move || {
        let _expansion = expansion;
        parse(&body)
    };
    exchange.convert(body_bytes, parse).await?
}

/// Returns the most memory that parsing `body` takes. Refuses a body with too many values.
fn parsed_bytes(body: &[u8]) -> Result<usize, Problem> {
    let values = count_values(body);
    if values > HTTP_BODY_VALUES_MAX {
        return Err(too_large(format!(
            "it has more than {HTTP_BODY_VALUES_MAX} JSON values"
        )));
    }
    Ok(values * PARSED_BYTES_PER_VALUE_MAX)
}

fn parse(body: &[u8]) -> Result<v1::Batch, Problem> {
    parse_batch(body).map_err(|error| match error {
        ParseError::Field(line, error) if !error.path.is_empty() => {
            Problem::invalid(&error.path, format!("{} (line {line})", error.message))
        }
        error => Problem::invalid("body", error.to_string()),
    })
}

/// Returns an upper bound on the number of values in JSON text, without parsing it. A value of a
/// few bytes can take several hundred once it is parsed.
fn count_values(text: &[u8]) -> usize {
    let (mut bytes, mut is_in_string, mut count) = (text.iter(), false, 0);
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' => drop(bytes.next()),
            b'{' | b'[' | b',' if !is_in_string => count += 1,
            _ => {}
        }
    }
    count
}

#[cfg(test)]
mod tests {
    use futures::{StreamExt as _, stream};

    use super::*;
    use crate::errors::Operation;

    fn status_of(problem: Problem) -> StatusCode {
        problem.into_response(Operation::Write).status()
    }

    #[test]
    fn a_body_of_too_many_values_is_refused_unless_they_are_text() {
        let many = r#"{\"\":0},"#.repeat(HTTP_BODY_VALUES_MAX);
        let quoted = format!(r#"{{"hunt":"h","custom":{{"type":"t","text":"{many}"}}}}"#);
        assert_eq!(
            parse(quoted.as_bytes()).ok().map(|it| it.events.len()),
            Some(1)
        );
        assert!(parsed_bytes(quoted.as_bytes()).is_ok_and(|it| it < DECODED_SMALL_BYTES_MAX));
        let values = format!("[{}0]", many.replace('\\', ""));
        let refused = parsed_bytes(values.as_bytes()).err().map(status_of);
        assert_eq!(refused, Some(StatusCode::PAYLOAD_TOO_LARGE));
    }

    #[tokio::test(start_paused = true)]
    async fn a_body_that_stalls_never_ends_or_finds_no_room_is_refused() {
        for (chunks, budget, status) in [
            (1, 8 << 20, StatusCode::REQUEST_TIMEOUT),
            (usize::MAX, 8 << 20, StatusCode::PAYLOAD_TOO_LARGE),
            (3, 2 << 20, StatusCode::TOO_MANY_REQUESTS),
        ] {
            let chunk = Ok::<_, std::convert::Infallible>(bytes::Bytes::from(vec![b' '; 1 << 20]));
            let chunks = stream::repeat(chunk).take(chunks).chain(stream::pending());
            let mut body = Body::new(axum::body::Body::from_stream(chunks));
            let budget = Semaphore::new(budget);
            assert_eq!(
                read(&mut body, &budget).await.err().map(status_of),
                Some(status)
            );
        }
    }
}
