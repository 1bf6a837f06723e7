//! A layer around the services of the client port. It counts the bytes of large answers that
//! clients have not received, adds details to the transport's refusals, and refuses requests
//! for another cluster.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body::{Frame, SizeHint};
use huntlog_proto::CLUSTER_ID_HEADER;
use pin_project_lite::pin_project;
use tonic::body::Body;
use tonic::{Code, Status};
use tower::{Layer, Service};

use super::context::NodeContext;
use super::delivery::InHand;
use super::untaken::Untaken;
use super::{ConnectionInfo, Usage};
use crate::answers::{ApiError, Operation, Resource};
use crate::limits;
use crate::telemetry::Method;
use crate::wire::{FieldFault, InvalidRequest};
use huntlog_raft::{LocalIdentity, Peers};

const GRPC_STATUS: &str = "grpc-status";
const GRPC_MESSAGE: &str = "grpc-message";
const GRPC_DETAILS: &str = "grpc-status-details-bin";

/// The layer that guards the requests and answers of clients.
#[derive(Clone)]
pub(crate) struct RpcLayer {
    peers: Arc<Peers>,
    untaken: Untaken,
}

impl RpcLayer {
    /// Creates the layer for the node of `context`.
    pub(crate) fn new(context: Arc<NodeContext>) -> Self {
        Self {
            peers: context.peers().clone(),
            untaken: context.untaken().clone(),
        }
    }
}

impl<S> Layer<S> for RpcLayer {
    type Service = GuardedService<S>;

    fn layer(&self, inner: S) -> GuardedService<S> {
        GuardedService {
            inner,
            peers: self.peers.clone(),
            untaken: self.untaken.clone(),
        }
    }
}

/// A service behind an [`RpcLayer`].
#[derive(Clone)]
pub(crate) struct GuardedService<S> {
    inner: S,
    peers: Arc<Peers>,
    untaken: Untaken,
}

impl<S> Service<Request<Body>> for GuardedService<S>
where
    S: Service<Request<Body>, Response = Response<Body>>,
{
    type Response = Response<CountedBody>;
    type Error = S::Error;
    type Future = GuardedCall<S::Future>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let way = ConnectionInfo::usage_in(request.extensions()).map(|connection| AnswerPath {
            connection,
            untaken: self.untaken.clone(),
            appends: Method::from_path(request.uri().path()).appends(),
            pages: None,
        });
        let own = self.peers.identity();
        let refused = wrong_cluster(&own, request.headers());
        GuardedCall {
            // A refused request goes no further.
            inner: match refused {
                Some(_) => None,
                None => Some(self.inner.call(request)),
            },
            refused,
            cluster: HeaderValue::try_from(own.cluster_id).ok(),
            way,
        }
    }
}

/// Returns the error for a request that names a cluster other than this node's. A node that
/// is not in a cluster yet accepts every request.
fn wrong_cluster(own: &LocalIdentity, headers: &HeaderMap) -> Option<ApiError> {
    let wanted = headers.get(CLUSTER_ID_HEADER)?.as_bytes();
    let elsewhere = !own.cluster_id.is_empty() && wanted != own.cluster_id.as_bytes();
    elsewhere.then(|| ApiError::WrongCluster {
        wanted: String::from_utf8_lossy(wanted).into_owned(),
        node: own.node_id,
        own: own.cluster_id.clone(),
    })
}

pin_project! {
    /// A request being answered.
    pub(crate) struct GuardedCall<F> {
        #[pin]
        inner: Option<F>,
        refused: Option<ApiError>,
        cluster: Option<HeaderValue>,
        way: Option<AnswerPath>,
    }
}

impl<F, E> Future for GuardedCall<F>
where
    F: Future<Output = Result<Response<Body>, E>>,
{
    type Output = Result<Response<CountedBody>, E>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        let mut response = match this.inner.as_pin_mut() {
            Some(inner) => named_faults(ready!(inner.poll(cx))?),
            None => {
                let refused = this.refused.take().unwrap_or(ApiError::Dropped);
                refused.into_status(Operation::Write).into_http()
            }
        };
        if let Some(cluster) = this.cluster.take().filter(|id| !id.is_empty()) {
            response.headers_mut().insert(CLUSTER_ID_HEADER, cluster);
        }
        shorten_message(response.headers_mut());
        let mut way = this.way.take();
        if let Some(way) = &mut way {
            way.pages = response.extensions_mut().remove();
        }
        Poll::Ready(Ok(response.map(|inner| CountedBody { inner, way })))
    }
}

/// Converts the transport's rejection of a request message to INVALID_ARGUMENT with details.
/// The transport rejects a message before any handler sees it: with OUT_OF_RANGE if it is too
/// large, and with INTERNAL if it does not decode.
fn named_faults(response: Response<Body>) -> Response<Body> {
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
const GARBAGE: [&str; 4] = ["decode", "compress", "Missing", "EOF"];

/// Finds the fault of a request from the transport's status code and message. The wording
/// is that of tonic and prost.
fn fault_of(code: Code, message: &str) -> Option<FieldFault> {
    let (path, message) = match code {
        Code::OutOfRange if message.contains("length") => {
            // The last number in the message is this method's limit.
            let words = message.replace("%20", " ");
            let max = words.split(' ').rev().find_map(|word| word.parse().ok());
            let max = max.unwrap_or(limits::CLIENT_MESSAGE_BYTES_MAX);
            (
                "batch",
                format!("the message is larger than {max} bytes; split it"),
            )
        }
        Code::OutOfRange if message.contains("items") => (
            "batch",
            format!(
                "its lists have so many items that they would take more than {} bytes here; send smaller batches",
                huntlog_proto::codec::DECODED_BYTES_MAX
            ),
        ),
        Code::Internal if GARBAGE.iter().any(|word| message.contains(word)) => (
            "message",
            "it does not decode as the message that this method takes".to_owned(),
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
fn shorten_message(headers: &mut HeaderMap) {
    let max = limits::MESSAGE_BYTES_MAX;
    if let Some(message) = headers.get_mut(GRPC_MESSAGE).filter(|it| it.len() > max) {
        // The text is percent-encoded, so a cut at an encoded space does not split a
        // character.
        let beginning = &message.as_bytes()[..max];
        let end = beginning.windows(3).rposition(|bytes| bytes == b"%20");
        let beginning = HeaderValue::from_bytes(&beginning[..end.unwrap_or(0)]);
        *message = beginning.expect("a part of a header's value is one");
    }
}

/// The connection and the budgets that an answer's bytes count against.
struct AnswerPath {
    connection: Arc<Usage>,
    untaken: Untaken,
    /// Whether this is the answer to an append. Such an answer is never refused, because the
    /// append is already applied.
    appends: bool,
    /// The budget of the message being sent, if the answer consists of pages of events.
    pages: Option<InHand>,
}

impl AnswerPath {
    /// Counts `bytes` until the client has received them. Returns `None` when there is no
    /// room for them.
    fn take_bytes(&self, bytes: Bytes) -> Option<Bytes> {
        if bytes.len() < limits::UNTAKEN_BYTES_COUNTED_MIN {
            return Some(bytes);
        }
        let budget = match &self.pages {
            Some(pages) => pages.take_budget(),
            None if self.appends => {
                self.untaken.make_room(&self.connection, bytes.len());
                None
            }
            None if self.untaken.has_room(&self.connection, bytes.len()) => None,
            None => return None,
        };
        Some(self.untaken.count(&self.connection, bytes, budget))
    }
}

/// An answer whose bytes are counted until the client has them.
#[derive(Default)]
pub(crate) struct CountedBody {
    inner: Body,
    /// The accounting for this answer; `None` in tests without connections.
    way: Option<AnswerPath>,
}

impl CountedBody {
    /// Returns the frame to send for `frame`.
    fn sent(&mut self, frame: Frame<Bytes>) -> Frame<Bytes> {
        match frame.into_data() {
            Ok(bytes) => {
                let taken = match &self.way {
                    Some(way) => way.take_bytes(bytes),
                    None => Some(bytes),
                };
                taken.map_or_else(|| self.refusal(), Frame::data)
            }
            Err(mut frame) => {
                if let Some(trailers) = frame.trailers_mut() {
                    shorten_message(trailers);
                }
                frame
            }
        }
    }

    /// Ends an answer for which there is no room. Returns the trailers with the error.
    fn refusal(&mut self) -> Frame<Bytes> {
        self.inner = Body::empty();
        let resource = Resource::Answers;
        let status = ApiError::TooMuch { resource }.into_status(Operation::Read);
        let mut trailers = HeaderMap::new();
        let added = status.add_header(&mut trailers);
        added.expect("a status of ours fits into headers");
        Frame::trailers(trailers)
    }
}

impl http_body::Body for CountedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        let frame = ready!(Pin::new(&mut this.inner).poll_frame(cx));
        let frame = frame.map(|frame| frame.map(|frame| this.sent(frame)));
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

#[cfg(test)]
#[path = "rpc_layer_tests.rs"]
mod tests;
