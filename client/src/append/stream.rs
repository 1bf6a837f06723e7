//! One `AppendStream` call, from connecting to its end.

use std::sync::Arc;

use futures::future::{self, TryFutureExt};
use futures::stream::{self, BoxStream, Stream, StreamExt, TryStreamExt};
use huntlog_proto::{PARTITION_HEADER, v1};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic::{Request, Status};

use super::encoding::{AppendCodec, EncodedAppendRequest};
use crate::cluster::{Cluster, LEADER_HEADER};
use crate::error::Refusal;
use crate::limits;
use crate::status::{tls_refusal, with_causes};

const METHOD: &str = "/huntlog.v1.EventService/AppendStream";

#[derive(Debug)]
pub(super) enum StreamEvent {
    /// The stream is connected, or has room again: requests may be sent.
    Ready,
    /// The leader to which the node forwards the partition that the stream was opened for.
    Leader(u32, String),
    /// The responses that have arrived. If the last item is an error, it says why the stream has
    /// ended.
    Responses(Responses),
}

/// The reason why a stream has no more events.
#[derive(Debug)]
pub(super) enum Broken {
    /// The node has refused the connection or the call.
    Refused(Arc<Refusal>),
    Lost(String),
}

pub(super) type Responses = Vec<Result<v1::AppendStreamResponse, String>>;

/// The maximum number of responses read at once. Responses are delivered in groups because callers
/// that are resolved together submit their next events together, and those events then share a
/// log entry.
const RESPONSES_AT_ONCE: usize = 256;

pub(super) struct AppendStream {
    pub(super) address: Arc<str>,
    /// The generation of the address when the stream was opened.
    pub(super) generation: u64,
    pub(super) connected: bool,
    requests: mpsc::Sender<EncodedAppendRequest>,
    events: BoxStream<'static, Result<StreamEvent, Broken>>,
}

impl AppendStream {
    pub(super) fn open(cluster: &Arc<Cluster>, address: Arc<str>, partition: u32) -> Self {
        let (requests, outgoing) = mpsc::channel(threshold!(STREAM_QUEUE_REQUESTS));
        let generation = cluster.generation(&address);
        let (cluster, node) = (Arc::clone(cluster), Arc::clone(&address));
        // Each stream has a connection of its own, so that it never waits behind another's
        // traffic.
        let connected = cluster.way(&node).connect().map_err(broken);
        let events = connected.map_ok(move |channel| {
            let ready = stream::once(future::ok(StreamEvent::Ready));
            ready.chain(call(cluster, node, partition, channel, outgoing).try_flatten_stream())
        });
        Self {
            address,
            generation,
            connected: false,
            requests,
            events: events.try_flatten_stream().boxed(),
        }
    }

    /// Returns whether the queue to the transport is full.
    fn is_full(&self) -> bool {
        self.requests.capacity() == 0 && !self.requests.is_closed()
    }

    pub(super) fn has_room(&self) -> bool {
        crossed!(STREAM_QUEUE_REQUESTS if self.is_full());
        self.connected && !self.is_full()
    }

    /// Hands a request to the transport, which must have room. If the transport is gone, the
    /// request is dropped, and [`Self::next`] later reports the end of the stream.
    pub(super) fn send(&self, request: EncodedAppendRequest) {
        let _ = self.requests.try_send(request);
    }

    /// Returns the next event, or the reason why no more will come. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<StreamEvent, Broken> {
        let is_full = self.is_full();
        let event = tokio::select! {
            event = self.events.next() => {
                event.unwrap_or_else(|| Err(Broken::Lost("the node closed the stream".to_owned())))?
            }
            _ = self.requests.reserve(), if is_full => StreamEvent::Ready,
        };
        self.connected = true;
        Ok(event)
    }
}

/// Makes the call, and returns the stream of the node's events.
async fn call(
    cluster: Arc<Cluster>,
    address: Arc<str>,
    partition: u32,
    channel: Channel,
    outgoing: mpsc::Receiver<EncodedAppendRequest>,
) -> Result<impl Stream<Item = Result<StreamEvent, Broken>>, Broken> {
    let mut grpc =
        tonic::client::Grpc::new(channel).max_decoding_message_size(limits::MESSAGE_BYTES);
    grpc.ready().await.map_err(broken)?;
    let mut request = Request::new(ReceiverStream::new(outgoing));
    *request.metadata_mut() = cluster.request_headers();
    request
        .metadata_mut()
        .insert(PARTITION_HEADER, partition.into());
    let response = grpc
        .streaming(request, PathAndQuery::from_static(METHOD), AppendCodec)
        .await
        .map_err(|status: Status| {
            let refusal = cluster.refusal_of(&address, &status);
            match refusal.has_reason() {
                true => Broken::Refused(refusal.into()),
                false => broken(status),
            }
        })?;
    let checked = cluster.check_headers(&address, response.metadata());
    checked.map_err(|foreign| Broken::Lost(foreign.message))?;
    let leader = response.metadata().get(LEADER_HEADER);
    let leader = leader.and_then(|leader| leader.to_str().ok());
    let leader = leader.map(|leader| Ok(StreamEvent::Leader(partition, leader.to_owned())));
    let responses = response.into_inner().map_err(chain);
    let responses = responses.ready_chunks(RESPONSES_AT_ONCE);
    Ok(
        stream::iter(leader)
            .chain(responses.map(|responses| Ok(StreamEvent::Responses(responses)))),
    )
}

fn broken(error: impl std::error::Error + 'static) -> Broken {
    tls_refusal(&error).map_or_else(
        || Broken::Lost(chain(error)),
        |it| Broken::Refused(it.into()),
    )
}

fn chain(error: impl std::error::Error) -> String {
    with_causes(error.to_string(), &error)
}
