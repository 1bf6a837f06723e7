//! `GET /v1/events/stream`: server-sent events.

use std::convert::Infallible;

use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt as _};
use http::{HeaderValue, Request, Response};
use http_body_util::{BodyStream, Full};
use huntlog_ids::VectorCursor;
use huntlog_json::event_response;
use huntlog_proto::v1::{self, subscribe_request::Start};
use prost::Message as _;
use serde_json::Value;
use tonic::body::Body;
use tonic::{Code, Status};
use tower::ServiceExt as _;

use super::exchange::Exchange;
use super::problem::{self, Problem};
use super::selection::{EARLIEST, LATEST, Selection, open, read_request};
use super::{Responded, response};
use crate::errors::{ApiError, Operation};
use crate::limits;
use crate::transport::{MESSAGE_PREFIX_BYTES, PortService, with_prefix};

pub(super) const PATH: &str = "/v1/events/stream";
pub(super) const LAST_ID_HEADER: &str = "Last-Event-ID";
const POSITION_FIELDS: &str = "event: position\ndata: {}\n";

/// The encoded pages of a subscription. They count against its budget until they are dropped.
type Pages = BoxStream<'static, Result<Bytes, Status>>;

/// Calls `Subscribe`, whose response has a frame for each page. A tonic client would copy the pages
/// into a buffer that never shrinks.
async fn subscribe(
    grpc: PortService,
    request: tonic::Request<v1::SubscribeRequest>,
) -> Result<tonic::Response<Pages>, Status> {
    let (metadata, extensions, message) = request.into_parts();
    let request = Request::post("/huntlog.v1.EventService/Subscribe")
        .body(Body::new(Full::new(with_prefix(&message))));
    let mut request = request.expect("the path is valid");
    (*request.headers_mut(), *request.extensions_mut()) = (metadata.into_headers(), extensions);
    let Ok(response) = grpc.oneshot(request).await;
    if let Some(refusal) = Status::from_header_map(response.headers()) {
        return Err(refusal);
    }
    let pages = BodyStream::new(response.into_body()).map(|frame| {
        frame?.into_data().map_err(|last| {
            // Any end is an error, because going on without one partition would hide its events.
            let status = last.trailers_ref().and_then(Status::from_header_map);
            status
                .filter(|status| status.code() != Code::Ok)
                .unwrap_or_else(|| ApiError::Dropped.into_status(Operation::Read))
        })
    });
    Ok(tonic::Response::new(pages.boxed()))
}

fn decode(page: &Bytes) -> Result<v1::SubscribeResponse, Status> {
    v1::SubscribeResponse::decode(page.slice(MESSAGE_PREFIX_BYTES..))
        .map_err(|error| Status::internal(error.to_string()))
}

/// Responds with a stream of server-sent events. The id of each is the cursor after it.
pub(super) async fn stream_events(exchange: Exchange) -> Responded {
    let position_fields = if exchange.query.flag("positions")? {
        POSITION_FIELDS
    } else {
        ""
    };
    let last_id = exchange.header(LAST_ID_HEADER)?;
    let (field, from) = match last_id.as_deref() {
        Some(id) => (LAST_ID_HEADER, Some(id)),
        None => (
            "from",
            exchange.query.text("from").filter(|from| *from != LATEST),
        ),
    };
    let from_time = exchange.query.time("from_time")?;
    let Selection {
        mut cursor,
        filters,
        is_public,
    } = Selection::of(&exchange, field, from).await?;
    let mut subscriptions = Vec::<Pages>::new();
    // Some libraries drop a message without data, and its id with it.
    let mut first_fields = POSITION_FIELDS;
    for (partition, filter) in &filters {
        let passed_freezes = cursor.passed_freezes(*partition);
        let subscribe = |offset| {
            let start = match from.is_some() || from_time.is_some() {
                true => Start::FromOffset(offset),
                false => Start::FromEnd(()),
            };
            let request = read_request(
                &exchange,
                is_public,
                v1::SubscribeRequest {
                    partition: *partition,
                    start: Some(start),
                    from_time,
                    filter: Some(filter.clone()),
                    passed_freezes: passed_freezes.clone(),
                },
            );
            subscribe(exchange.api.grpc.clone(), request)
        };
        let offset = &mut cursor.offsets_mut()[*partition as usize];
        let may_skip = from.map_or(from_time.is_some(), |from| from == EARLIEST);
        let (mut pages, has_skipped) = open(offset, may_skip, subscribe).await?;
        if has_skipped {
            first_fields = "event: position\ndata: {\"older_elsewhere\":true}\n";
        }
        let mut first = None;
        if from.is_none() {
            // Only the first page tells where the end or the time was.
            let encoded = pages.next().await.ok_or(ApiError::Dropped)??;
            let page = decode(&encoded)?;
            *offset = page.events.first().map_or(page.next_offset, |it| it.offset);
            first = Some(Ok(encoded));
        }
        subscriptions.push(stream::iter(first).chain(pages).boxed());
    }

    // The client reconnects when a pool is added, and so covers its partitions.
    let (mut layouts, total) = (
        exchange.context().partitions().watch_layout(),
        cursor.offsets().len(),
    );
    let grown = async move { drop(layouts.wait_for(|it| it.total() as usize > total).await) };
    let retry_ms = limits::RETRY_DELAY_UNAVAILABLE.as_millis();
    let head = Bytes::from(format!(
        "retry: {retry_ms}\nid: {}\n{first_fields}\n",
        cursor
    ));
    let live = Live {
        pages: stream::select_all(subscriptions).take_until(grown).boxed(),
        unfinished: None,
        reporter: filters[0].0,
        position_fields,
        exchange,
        cursor,
    };
    let chunks = stream::unfold(Some(live), async |live| {
        let mut live = live?;
        match live.next_chunk().await.transpose()? {
            Ok(chunk) => Some((chunk, Some(live))),
            Err(problem) => {
                let (_, problem) = problem.after(&live.cursor).into_json(Operation::Read);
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
    /// A page of which only the events before the cursor have been sent.
    unfinished: Option<Bytes>,
    cursor: VectorCursor,
    /// The partition whose empty pages are reported, so that an idle stream has one id a second.
    reporter: u32,
    /// The lines after the id in a message that has no event.
    position_fields: &'static str,
}

impl Live {
    async fn next_page(&mut self) -> Result<Option<Bytes>, Status> {
        match self.unfinished.take() {
            None => self.pages.next().await.transpose(),
            page => Ok(page),
        }
    }

    async fn next_chunk(&mut self) -> Result<Option<Bytes>, Problem> {
        while let Some(encoded) = self.next_page().await? {
            let _turn = self.exchange.turn_to_convert(encoded.len()).await?;
            let page = decode(&encoded)?;
            let partition = page.partition as usize;
            let first_offset = self.cursor.offsets()[partition];
            (self.cursor).set_passed_freezes(page.partition, &page.passed_freezes);
            let mut chunk = Vec::new();
            for event in page.events.iter().skip_while(|it| it.offset < first_offset) {
                // Each event repeats the cursor, which grows with the partitions and the passed freezes.
                if chunk.len() > limits::STREAM_CHUNK_BYTES_TARGET {
                    self.unfinished = Some(encoded);
                    return self.exchange.count(chunk, false).map(Some);
                }
                self.cursor.offsets_mut()[partition] = event.offset + 1;
                chunk.extend(format!("id: {}\ndata: ", self.cursor).bytes());
                serde_json::to_writer(&mut chunk, &event_response(event))
                    .expect("an event is JSON");
                chunk.extend(b"\n\n");
            }
            self.cursor.offsets_mut()[partition] = page.next_offset.max(first_offset);
            if chunk.is_empty() {
                if page.partition != self.reporter {
                    continue;
                }
                chunk = format!("id: {}\n{}\n", self.cursor, self.position_fields).into();
            }
            return self.exchange.count(chunk, false).map(Some);
        }
        Ok(None)
    }
}
