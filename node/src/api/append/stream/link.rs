//! The forwarding half of an append stream: one stream, called a link, for each partition and
//! leader that batches were forwarded to. Each link's responses come in order.

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::StreamExt as _;
use futures::future::BoxFuture;
use huntlog_proto::encoded::EncodedAppend;
use huntlog_proto::v1;
use huntlog_proto::v1::append_stream_response::Result as WireResult;
use huntlog_raft::{PartitionId, Purpose};
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status, Streaming};

use crate::api::read::relay::client;
use crate::auth::Caller;
use crate::errors::{ApiError, Operation, Resource};
use crate::limits;
use crate::partition::AppendRoom;
use crate::routing::{DEPOSED, NodeContext, RemoteNode, forward_result};
use crate::telemetry::{ForwardResult, PartitionMetrics};

type Opening = Pin<
    Box<dyn Future<Output = Result<Response<Streaming<v1::AppendStreamResponse>>, Status>> + Send>,
>;

/// The streams to leaders, the newest last.
pub(super) struct LeaderStreams {
    caller: Caller,
    links: Vec<LeaderStream>,
    opened: u64,
}

struct LeaderStream {
    number: u64,
    partition: PartitionId,
    leader: RemoteNode,
    metrics: PartitionMetrics,
    /// The channel for batches; `None` once no more are sent on the link.
    requests: Option<mpsc::Sender<EncodedAppend>>,
    responses: StreamState,
    /// A future that completes once another node leads and `leader` has had time to send its
    /// last responses.
    deposed: BoxFuture<'static, ()>,
    /// The memory reservation and the send time of each batch that has no response from the leader
    /// yet.
    owed: VecDeque<(AppendRoom, Instant)>,
    /// Whether a batch has made the buffers at both ends large.
    has_large_buffers: bool,
}

enum StreamState {
    Opening(Opening),
    Open(Box<Streaming<v1::AppendStreamResponse>>),
    Broken {
        /// Whether something may have been sent before the link broke.
        sent: bool,
        cause: String,
    },
}

impl LeaderStreams {
    pub(super) fn new(caller: Caller) -> Self {
        Self {
            caller,
            links: Vec::new(),
            opened: 0,
        }
    }

    /// Sends a batch to the leader. Returns the number of the link that it was sent on.
    pub(super) fn send(
        &mut self,
        context: &NodeContext,
        metrics: &PartitionMetrics,
        leader: RemoteNode,
        deposed: impl FnOnce() -> BoxFuture<'static, ()>,
        (partition, request): (PartitionId, EncodedAppend),
        room: AppendRoom,
    ) -> Result<u64, ApiError> {
        let position = self.links.iter().position(|link| {
            link.partition == partition && link.leader.id == leader.id && link.takes_more()
        });
        let position = match position {
            Some(position) => position,
            None => self.open(context, metrics, leader, deposed(), partition)?,
        };
        let link = &mut self.links[position];
        let Some(requests) = &link.requests else {
            unreachable!("a link that takes more has a sender");
        };
        match requests.try_send(request) {
            Ok(()) => {
                link.owed.push_back((room, Instant::now()));
                Ok(link.number)
            }
            // Not expected: the channel has room for all batches that can be in flight.
            Err(TrySendError::Full(_)) => Err(ApiError::TooMuch {
                resource: Resource::AppendBytes,
            }),
            // The link broke just now, before this batch was handed over.
            Err(TrySendError::Closed(_)) => {
                link.requests = None;
                Err(link
                    .leader
                    .unreachable(false, "its stream has just ended".to_owned()))
            }
        }
    }

    /// Opens a stream to `leader`. No more batches of the partition are sent on earlier
    /// links.
    fn open(
        &mut self,
        context: &NodeContext,
        metrics: &PartitionMetrics,
        leader: RemoteNode,
        deposed: BoxFuture<'static, ()>,
        partition: PartitionId,
    ) -> Result<usize, ApiError> {
        for link in &mut self.links {
            if link.partition == partition {
                link.requests = None;
            }
        }
        self.links
            .retain(|link| link.requests.is_some() || !link.owed.is_empty());
        let mut client = client(leader.channel(context.peers(), Purpose::Forward)?);
        let (requests, outgoing) = mpsc::channel(limits::APPEND_STREAM_IN_FLIGHT_BATCHES_MAX);
        let name = &self.caller.identity.name;
        let request = leader.request(context.peers(), name, ReceiverStream::new(outgoing));
        let (peers, node) = (context.peers().clone(), leader.clone());
        let opening = Box::pin(async move {
            let opened = client.append_stream(request).await;
            opened.inspect_err(|status| node.note_failure(&peers, status))
        });
        self.opened += 1;
        self.links.push(LeaderStream {
            number: self.opened,
            partition,
            leader,
            metrics: metrics.clone(),
            requests: Some(requests),
            responses: StreamState::Opening(opening),
            deposed,
            owed: VecDeque::new(),
            has_large_buffers: false,
        });
        Ok(self.links.len() - 1)
    }

    /// Advances the links that are being opened.
    pub(super) fn poll_opening(&mut self, cx: &mut Context<'_>) {
        for link in &mut self.links {
            link.poll_open(cx);
        }
    }

    /// Polls for the response to the oldest in-flight batch on link `number`. The response must
    /// have its `name`, which is a session or a key, and its `sequence`.
    pub(super) fn poll_response(
        &mut self,
        number: u64,
        name: &str,
        sequence: u64,
        cx: &mut Context<'_>,
    ) -> Poll<Result<WireResult, ApiError>> {
        let link = self.link(number);
        let response = ready!(link.poll_response(name, sequence, cx));
        link.settle_oldest(forward_result(&response));
        Poll::Ready(response)
    }

    /// Notes the `bytes` of a batch that has its response. A link with large buffers is closed once
    /// it owes nothing, since only that frees them.
    pub(super) fn close_after(&mut self, number: u64, bytes: usize) {
        self.link(number).has_large_buffers |= bytes > threshold!(STREAM_BUFFER_BYTES_MAX);
        (self.links).retain(|link| !link.has_large_buffers || !link.owed.is_empty());
    }

    /// Stops waiting for the response to the oldest batch of link `number`. This breaks the
    /// link, so its other in-flight batches fail as well.
    pub(super) fn give_up(&mut self, number: u64) {
        let link = self.link(number);
        link.settle_oldest(ForwardResult::Lost);
        link.break_off(true, "the leader did not respond in time".to_owned());
    }

    fn link(&mut self, number: u64) -> &mut LeaderStream {
        self.links
            .iter_mut()
            .find(|link| link.number == number)
            .expect("a link is kept as long as it owes an answer")
    }
}

impl LeaderStream {
    /// Removes the oldest in-flight batch, releases its memory reservation, and records
    /// `result` in the metrics.
    fn settle_oldest(&mut self, result: ForwardResult) {
        if let Some((_, sent)) = self.owed.pop_front() {
            self.metrics.count_forward(result, sent.elapsed());
        }
    }

    fn takes_more(&self) -> bool {
        self.requests
            .as_ref()
            .is_some_and(|requests| !requests.is_closed())
    }

    fn break_off(&mut self, sent: bool, cause: String) {
        self.requests = None;
        self.responses = StreamState::Broken { sent, cause };
    }

    fn poll_open(&mut self, cx: &mut Context<'_>) {
        let StreamState::Opening(opening) = &mut self.responses else {
            return;
        };
        match opening.as_mut().poll(cx) {
            Poll::Pending => {}
            Poll::Ready(Ok(response)) => {
                self.responses = StreamState::Open(Box::new(response.into_inner()));
            }
            Poll::Ready(Err(status)) => self.fail(&status),
        }
    }

    fn fail(&mut self, status: &Status) {
        match self.leader.failure(status, Operation::Write) {
            // A node that refuses the whole stream has not read any batch.
            ApiError::Relayed(status) => {
                let sent = !matches!(self.responses, StreamState::Opening(_));
                self.break_off(sent, status.message().to_owned());
            }
            ApiError::Unreachable { sent, cause, .. } => self.break_off(sent, cause),
            error => self.break_off(true, error.to_string()),
        }
    }

    fn poll_response(
        &mut self,
        name: &str,
        sequence: u64,
        cx: &mut Context<'_>,
    ) -> Poll<Result<WireResult, ApiError>> {
        self.poll_open(cx);
        if let StreamState::Open(responses) = &mut self.responses {
            match responses.poll_next_unpin(cx) {
                Poll::Pending => {}
                Poll::Ready(Some(Ok(v1::AppendStreamResponse {
                    session,
                    idempotency_key: key,
                    sequence: number,
                    result: Some(result),
                    ..
                }))) if name == if key.is_empty() { &session } else { &key }
                    && number == sequence =>
                {
                    return Poll::Ready(Ok(result));
                }
                Poll::Ready(Some(Ok(_))) => self.break_off(
                    true,
                    "its response is not for the oldest batch in flight".to_owned(),
                ),
                Poll::Ready(Some(Err(status))) => self.fail(&status),
                Poll::Ready(None) => self.break_off(true, "it closed the stream".to_owned()),
            }
        }
        if !matches!(self.responses, StreamState::Broken { .. })
            && self.deposed.as_mut().poll(cx).is_ready()
        {
            self.break_off(true, DEPOSED.to_owned());
        }
        match &self.responses {
            StreamState::Broken { sent, cause } => {
                Poll::Ready(Err(self.leader.unreachable(*sent, cause.clone())))
            }
            _ => Poll::Pending,
        }
    }
}
