//! One `AppendStream` call, from connecting to its end.

use std::sync::Arc;

use futures::future::{self, TryFutureExt};
use futures::stream::{self, BoxStream, Stream, StreamExt, TryStreamExt};
use huntlog_proto::{CLUSTER_ID_HEADER, PARTITION_HEADER, v1};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic::{Request, Status};
use tonic_prost::ProstCodec;

use super::encoding::EncodedAppendRequest;
use crate::cluster::{Cluster, LEADER_HEADER};
use crate::limits;
use crate::status::with_causes;

const METHOD: &str = "/huntlog.v1.EventService/AppendStream";

#[derive(Debug)]
pub(super) enum StreamEvent {
    /// The stream is connected, or has room again: requests may be sent.
    Ready,
    /// The leader to which the node forwards.
    Leader(String),
    /// The answers that have arrived. If the last item is an error, it says why the stream has
    /// ended.
    Answers(Answers),
}

pub(super) type Answers = Vec<Result<v1::AppendStreamResponse, String>>;

/// The maximum number of answers read at once. Answers are delivered in groups because callers
/// that are answered together submit their next events together, and those events then share a
/// log entry.
const ANSWERS_AT_ONCE: usize = 256;

pub(super) struct AppendStream {
    pub(super) address: Arc<str>,
    connected: bool,
    requests: mpsc::Sender<EncodedAppendRequest>,
    events: BoxStream<'static, Result<StreamEvent, String>>,
}

impl AppendStream {
    pub(super) fn open(cluster: &Arc<Cluster>, address: Arc<str>) -> Self {
        let (requests, outgoing) = mpsc::channel(limits::STREAM_QUEUE_REQUESTS);
        let (cluster, node) = (Arc::clone(cluster), Arc::clone(&address));
        // Each stream has a connection of its own, so that it never waits behind another's
        // traffic.
        let connected = cluster.way(&node).connect().map_err(chain);
        let events = connected.map_ok(move |channel| {
            let ready = stream::once(future::ok(StreamEvent::Ready));
            ready.chain(call(cluster, node, channel, outgoing).try_flatten_stream())
        });
        Self {
            address,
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
        self.connected && !self.is_full()
    }

    /// Hands a request to the transport, which must have room. If the transport is gone, the
    /// request is dropped, and [`Self::next`] later reports the end of the stream.
    pub(super) fn send(&self, request: EncodedAppendRequest) {
        let _ = self.requests.try_send(request);
    }

    /// Returns the next event, or the reason why no more will come. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<StreamEvent, String> {
        let is_full = self.is_full();
        let event = tokio::select! {
            event = self.events.next() => {
                event.unwrap_or_else(|| Err("the node ended it".to_owned()))?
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
    channel: Channel,
    outgoing: mpsc::Receiver<EncodedAppendRequest>,
) -> Result<impl Stream<Item = Result<StreamEvent, String>>, String> {
    let mut grpc =
        tonic::client::Grpc::new(channel).max_decoding_message_size(limits::MESSAGE_BYTES);
    grpc.ready().await.map_err(chain)?;
    let codec: ProstCodec<EncodedAppendRequest, v1::AppendStreamResponse> = ProstCodec::default();
    let mut request = Request::new(ReceiverStream::new(outgoing));
    if let Some(id) = cluster.id_header() {
        request.metadata_mut().insert(CLUSTER_ID_HEADER, id);
    }
    let partition = cluster.options.partition.into();
    request.metadata_mut().insert(PARTITION_HEADER, partition);
    let response = grpc
        .streaming(request, PathAndQuery::from_static(METHOD), codec)
        .await
        .map_err(|status: Status| {
            let checked = cluster.check_headers(&address, status.metadata());
            checked.map_or_else(|foreign| foreign.message, |()| chain(status))
        })?;
    let checked = cluster.check_headers(&address, response.metadata());
    checked.map_err(|foreign| foreign.message)?;
    let leader = response.metadata().get(LEADER_HEADER);
    let leader = leader.and_then(|leader| leader.to_str().ok());
    let leader = leader.map(|leader| Ok(StreamEvent::Leader(leader.to_owned())));
    let answers = response.into_inner().map_err(chain);
    let answers = answers.ready_chunks(ANSWERS_AT_ONCE);
    Ok(stream::iter(leader).chain(answers.map(|answers| Ok(StreamEvent::Answers(answers)))))
}

fn chain(error: impl std::error::Error) -> String {
    with_causes(error.to_string(), &error)
}
