//! `GET /v1/events/stream`: server-sent events.

use std::convert::Infallible;

use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt as _};
use http::{HeaderValue, Request, Response};
use http_body_util::{BodyStream, Full};
use huntlog_json::event_response;
use huntlog_proto::{BEGINNING, LATEST, v1};
use prost::Message as _;
use serde_json::{Value, json};
use tonic::body::Body;
use tonic::{Code, Status};
use tower::ServiceExt as _;

use super::events::Gaps;
use super::exchange::Exchange;
use super::filter::filter;
use super::problem::{self, Problem};
use super::{Responded, response};
use crate::errors::{ApiError, Operation};
use crate::limits;
use crate::transport::{MESSAGE_PREFIX_BYTES, PortService, with_prefix};

pub(super) const PATH: &str = "/v1/events/stream";
pub(super) const LAST_ID_HEADER: &str = "Last-Event-ID";
const POSITION_FIELDS: &str = "event: position\ndata: {}\n";

/// The encoded pages of a subscription. They count against its budget until they are dropped.
type Pages = BoxStream<'static, Result<Bytes, Status>>;

/// Calls `SubscribeAll`, whose response has a frame for each page. A tonic client would copy the pages
/// into a buffer that never shrinks.
async fn subscribe(
    grpc: PortService,
    request: tonic::Request<v1::SubscribeAllRequest>,
) -> Result<Pages, Status> {
    let (metadata, extensions, message) = request.into_parts();
    let request = Request::post("/huntlog.v1.EventService/SubscribeAll")
        .body(Body::new(Full::new(with_prefix(&message))));
    let mut request = request.expect("the path is valid");
    (*request.headers_mut(), *request.extensions_mut()) = (metadata.into_headers(), extensions);
    let Ok(response) = grpc.oneshot(request).await;
    if let Some(refusal) = Status::from_header_map(response.headers()) {
        return Err(refusal);
    }
    let pages = BodyStream::new(response.into_body()).map(|frame| {
        frame?.into_data().map_err(|last| {
            // A subscription has no regular end.
            let status = last.trailers_ref().and_then(Status::from_header_map);
            status
                .filter(|status| status.code() != Code::Ok)
                .unwrap_or_else(|| ApiError::Dropped.into_status(Operation::Read))
        })
    });
    Ok(pages.boxed())
}

fn decode(page: &Bytes) -> Result<v1::SubscribeAllResponse, Status> {
    v1::SubscribeAllResponse::decode(page.slice(MESSAGE_PREFIX_BYTES..))
        .map_err(|error| Status::internal(error.to_string()))
}

/// Responds with a stream of server-sent events. The id of each is the cursor after it.
pub(super) async fn stream_events(exchange: Exchange) -> Responded {
    let query = &exchange.query;
    let position_fields = if query.flag("positions")? {
        POSITION_FIELDS
    } else {
        ""
    };
    let from_time = query.time("from_time")?;
    let from = match query.text("from").filter(|from| !from.is_empty()) {
        None | Some(LATEST) if from_time.is_some() => BEGINNING,
        from => from.unwrap_or(LATEST),
    };
    let request = exchange.request(v1::SubscribeAllRequest {
        start: exchange
            .header(LAST_ID_HEADER)?
            .unwrap_or_else(|| from.to_owned()),
        filter: Some(filter(query)?),
        from_time,
        public_view: query.flag("public_view")?,
        ..v1::SubscribeAllRequest::default()
    });
    let mut pages = subscribe(exchange.api.grpc.clone(), request).await?;

    // Some libraries drop a message without data, and its id with it.
    let first = decode(&pages.next().await.ok_or(ApiError::Dropped)??)?;
    let gaps = json!(Gaps::of(&first.skipped));
    let retry_ms = limits::RETRY_DELAY_UNAVAILABLE.as_millis();
    let head = Bytes::from(format!(
        "retry: {retry_ms}\nid: {}\nevent: position\ndata: {gaps}\n\n",
        first.cursor
    ));

    let live = Live {
        exchange,
        pages,
        unfinished: None,
        position_fields,
    };
    let chunks = stream::unfold(Some(live), async |live| {
        let mut live = live?;
        match live.next_chunk().await.transpose()? {
            Ok(chunk) => Some((chunk, Some(live))),
            Err(problem) => {
                let (_, problem) = problem.into_json(Operation::Read);
                Some((problem_message(&problem).into(), None))
            }
        }
    });
    let chunks = stream::iter([head]).chain(chunks).map(Ok::<_, Infallible>);
    Ok(stream_response(axum::body::Body::from_stream(chunks)))
}

/// Responds to a reconnection that has failed. An `EventSource` gives up for good on any status but
/// 200, so a failure that a retry can overcome is sent as a stream that ends at once.
pub(super) fn refuse_reconnection(problem: Problem, last_id: &str) -> Response<Body> {
    let (status, document) = problem.into_json(Operation::Read);
    let Some(retry_ms) = document["retry_after_ms"].as_u64() else {
        return problem::response_of(status, &document);
    };
    // By the standard, a message in a stream without any id would make the client forget its own.
    let message = problem_message(&document);
    stream_response(format!("retry: {retry_ms}\nid: {last_id}\n\n{message}"))
}

/// After a thaw, the message sets the id back, since an `EventSource` reconnects without looking at it.
fn problem_message(document: &Value) -> String {
    let cursor = document["metadata"]["cursor"].as_str();
    let id = cursor.map(|it| format!("id: {it}\n")).unwrap_or_default();
    format!("{id}event: problem\ndata: {document}\n\n")
}

fn stream_response(body: impl Into<axum::body::Body>) -> Response<Body> {
    // Without the charset, some clients assume Latin-1.
    let mut response = response("text/event-stream; charset=utf-8", body);
    // nginx would otherwise hold events back until its buffer is full.
    response
        .headers_mut()
        .insert("x-accel-buffering", HeaderValue::from_static("no"));
    response
}

/// An open stream of server-sent events.
struct Live {
    exchange: Exchange,
    pages: Pages,
    /// A page that has been sent in part, with the number of its events that have.
    unfinished: Option<(Bytes, usize)>,
    /// The lines after the id in a message that has no event.
    position_fields: &'static str,
}

impl Live {
    async fn next_page(&mut self) -> Result<Option<(Bytes, usize)>, Status> {
        match self.unfinished.take() {
            None => Ok(self.pages.next().await.transpose()?.map(|page| (page, 0))),
            page => Ok(page),
        }
    }

    async fn next_chunk(&mut self) -> Result<Option<Bytes>, Problem> {
        let Some((encoded, sent)) = self.next_page().await? else {
            return Ok(None);
        };
        let _turn = self.exchange.turn_to_convert(encoded.len()).await?;
        let page = decode(&encoded)?;
        let pattern = page.event_cursor.unwrap_or_default();
        let mut chunk = Vec::new();
        for (number, event) in page.events.iter().enumerate().skip(sent) {
            // Each event repeats the cursor, which grows with the partitions.
            if chunk.len() > limits::STREAM_CHUNK_BYTES_TARGET {
                self.unfinished = Some((encoded, number));
                break;
            }
            let id = match number + 1 == page.events.len() {
                true => page.cursor.clone(),
                false => pattern.after(event.offset),
            };
            chunk.extend(format!("id: {id}\ndata: ").bytes());
            serde_json::to_writer(&mut chunk, &event_response(event)).expect("an event is JSON");
            chunk.extend(b"\n\n");
        }
        if chunk.is_empty() {
            chunk = format!("id: {}\n{}\n", page.cursor, self.position_fields).into();
        }
        self.exchange.count(chunk, false).map(Some)
    }
}
