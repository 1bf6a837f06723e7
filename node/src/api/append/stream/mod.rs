//! Pipelined appends: the batches of each partition are taken, proposed and resolved in the
//! order in which they were sent. So a batch is not repeated after a failover: later ones would pass it.
//!
//! The stream has no task of its own. It takes requests only when the transport polls it,
//! and only while it has room. If the client stops reading responses, the transport stops
//! polling, so the stream takes no more requests. That is the backpressure on the client.
//!
//! Backpressure stops all partitions of a stream, so a single partition must not be able to cause
//! it. A partition may therefore use no more of the stream's capacity than remains free, and its
//! further batches are refused. A refusal is queued behind the partition's earlier responses, but
//! uses no capacity. If too many refusals are queued, the stream stops taking requests, and the
//! batches ahead of the refusals time out early.

mod link;

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures::{Stream, StreamExt as _};
use huntlog_proto::encoded::EncodedAppend;
use huntlog_proto::keepalive::PROGRESS_BYTES;
use huntlog_proto::v1::{self, append_stream_response::Result as Wire};
use huntlog_raft::PartitionId;
use tokio::sync::oneshot;
use tokio::time::{Instant, Sleep, sleep_until};
use tokio_stream::wrappers::WatchStream;
use tonic::Status;

use super::definitions::DefinitionOrder;
use super::{
    Routed, admit_append, batch_response, batch_to_propose, count_overload, received_result,
};
use crate::admission::CountedAppend;
use crate::auth::Caller;
use crate::errors::{ApiError, Operation};
use crate::limits;
use crate::partition::WriteResult;
use crate::routing::{NodeContext, Route, Service};
use crate::telemetry::{AppendTrace, Method};
use crate::transport::{ConnectionInfo, RequestStream, named_fault};
use crate::wire::session_id;
use link::LeaderStreams;

/// The maximum number of requests read in a row before the stream polls for responses.
const REQUESTS_IN_A_ROW_MAX: usize = 128;
/// The maximum number of responses returned in a row before the stream polls for requests.
const RESPONSES_IN_A_ROW_MAX: usize = 64;

/// The responses of one `AppendStream` call.
///
/// When the client goes away, only its responses are lost: the batches already taken are
/// proposed all the same.
pub(crate) struct AppendStream<S = RequestStream<EncodedAppend>> {
    context: Arc<NodeContext>,
    caller: Caller,
    /// The client's requests; `None` once there are no more.
    requests: Option<S>,
    /// The error that ended the requests; `None` if the client ended them normally.
    requests_failed: Option<Status>,
    forwarded: bool,
    /// The client's connection, which limits its appends in flight.
    connection: Option<ConnectionInfo>,
    /// The batches in flight: a queue for each partition, and a last one for partitions that
    /// do not exist. A stream that serves only one partition has a single queue.
    queues: Vec<VecDeque<InFlight>>,
    /// The queue that is polled first.
    turn: usize,
    /// The number of queued batches that count against the stream's capacity.
    in_flight: usize,
    in_flight_bytes: usize,
    /// The number of queued refusals, which do not count against the stream's capacity.
    refusals: usize,
    links: LeaderStreams,
    responses_in_a_row: usize,
    /// A timer that fires at or before the oldest batch's deadline.
    overdue: Pin<Box<Sleep>>,
    service: WatchStream<Service>,
    draining: bool,
}

/// A batch that has been received, but has no response yet.
struct InFlight {
    partition: PartitionId,
    session: String,
    epoch: u64,
    sequence: u64,
    key: String,
    charge: Charge,
    received: Instant,
    due: Instant,
    pending: Pending,
    /// A guard that counts the batch against the connection's in-flight limit; `None` for a
    /// refused batch.
    _counted: Option<CountedAppend>,
}

/// The limit of the stream that a batch counts against.
enum Charge {
    Capacity { bytes: usize },
    Refusal,
}

/// The source of a batch's response.
enum Pending {
    /// The batch was not proposed.
    Failed(Box<v1::Failure>),
    /// The proposer of this node.
    Local {
        session: String,
        receiver: oneshot::Receiver<WriteResult>,
    },
    /// The leader, over the link with this number.
    Forwarded { link: u64, trace: Box<AppendTrace> },
}

enum Taking {
    /// No request can be taken now: none has arrived, the client has sent its last one, or
    /// there is no room.
    Done,
    /// There may be more requests.
    Interrupted,
}

impl<S> AppendStream<S>
where
    S: Stream<Item = Result<EncodedAppend, Status>> + Unpin,
{
    /// Creates the stream of responses to `requests`. Batches for another leader are
    /// forwarded, unless the stream itself was `forwarded`.
    pub(in crate::api) fn new(
        context: Arc<NodeContext>,
        caller: Caller,
        requests: S,
        forwarded: bool,
        connection: Option<ConnectionInfo>,
    ) -> Self {
        let service = WatchStream::new(context.watch_service());
        // A node forwards each partition on a stream of its own.
        let queues = match context.partitions().total() {
            count if count > 1 && !forwarded => count + 1,
            _ => 1,
        };
        Self {
            context,
            links: LeaderStreams::new(caller.clone()),
            caller,
            requests: Some(requests),
            requests_failed: None,
            forwarded,
            connection,
            queues: (0..queues).map(|_| VecDeque::new()).collect(),
            turn: 0,
            in_flight: 0,
            in_flight_bytes: 0,
            refusals: 0,
            responses_in_a_row: 0,
            overdue: Box::pin(sleep_until(
                Instant::now() + limits::REQUEST_DEADLINE_DEFAULT,
            )),
            service,
            draining: false,
        }
    }

    /// Whether several partitions share this stream's capacity.
    fn is_shared(&self) -> bool {
        self.queues.len() > 1
    }

    /// Returns the last queue for a partition that has none of its own.
    fn queue_of(&self, partition: PartitionId) -> usize {
        (partition.0 as usize).min(self.queues.len() - 1)
    }

    /// Gives the partitions of new pools their own queues. That waits until the last queue is empty,
    /// since their earlier batches are there.
    fn add_queues(&mut self) {
        let total = self.context.partitions().total() as usize;
        let is_last_empty = self.queues.last().is_some_and(VecDeque::is_empty);
        if total > 1 && total >= self.queues.len() && !self.forwarded && is_last_empty {
            self.queues.resize_with(total + 1, VecDeque::new);
        }
    }

    fn take_requests(&mut self, cx: &mut Context<'_>) -> Taking {
        for _ in 0..REQUESTS_IN_A_ROW_MAX {
            let has_room = self.in_flight < limits::APPEND_STREAM_IN_FLIGHT_BATCHES_MAX
                && self.refusals < limits::APPEND_STREAM_REFUSALS_MAX
                && self.in_flight_bytes < limits::IN_FLIGHT_BYTES_PER_CONNECTION_MAX;
            let Some(requests) = self.requests.as_mut().filter(|_| has_room) else {
                return Taking::Done;
            };
            match requests.poll_next_unpin(cx) {
                Poll::Pending => return Taking::Done,
                Poll::Ready(Some(request)) => {
                    if let Err(status) = request.and_then(|it| self.take_request(it)) {
                        self.requests = None;
                        self.requests_failed = Some(named_fault(status));
                    }
                }
                Poll::Ready(None) => self.requests = None,
            }
        }
        Taking::Interrupted
    }

    /// Fails only if the request is not decoded, so that no response can name its batch.
    fn take_request(&mut self, request: EncodedAppend) -> Result<(), Status> {
        let routed = Routed::new(&self.context, &request, self.forwarded)?;
        let trace = routed.begin_trace(&self.context, Method::APPEND_STREAM, self.forwarded);
        self.add_queues();
        let batch = &routed.batch;
        let key = batch.as_ref().map_or("", |batch| &batch.idempotency_key);
        let key = key[..key.floor_char_boundary(limits::IDEMPOTENCY_KEY_BYTES_MAX)].to_owned();
        let epoch = batch.as_ref().map_or(0, |batch| batch.epoch);
        let (partition, (session, sequence)) = (routed.partition, routed.identity());
        let (session, received) = (session.to_owned(), Instant::now());
        let proposed = self.propose(routed, request, trace);
        let (pending, bytes, counted) = proposed.unwrap_or_else(|error| {
            count_overload(&self.context, partition, &error);
            (Pending::Failed(Box::new(error.into_failure())), 0, None)
        });
        let mut due = match self.in_flight_bytes + bytes >= PROGRESS_BYTES {
            // On a slow network, the client would resend such batches faster than they commit.
            true => received + limits::REQUEST_DEADLINE_MAX,
            false => received + limits::REQUEST_DEADLINE_DEFAULT,
        };
        if matches!(pending, Pending::Forwarded { .. }) {
            due += limits::FORWARD_RESPONSE_GRACE;
        }
        let bytes = bytes.max(limits::IN_FLIGHT_BYTES_PER_APPEND_MIN);
        let charge = match pending {
            Pending::Failed(_) if self.is_shared() => Charge::Refusal,
            _ => Charge::Capacity { bytes },
        };
        self.enqueue_batch(InFlight {
            partition,
            session,
            epoch,
            sequence,
            key,
            charge,
            received,
            due,
            pending,
            _counted: counted,
        });
        Ok(())
    }

    fn enqueue_batch(&mut self, taken: InFlight) {
        match taken.charge {
            Charge::Refusal => self.refusals += 1,
            Charge::Capacity { bytes } => {
                self.in_flight += 1;
                self.in_flight_bytes += bytes;
            }
        }
        let queue = self.queue_of(taken.partition);
        self.queues[queue].push_back(taken);
    }

    /// Hands a batch to this node's proposer, or forwards it to the leader. Also returns its size.
    fn propose(
        &mut self,
        routed: Routed,
        request: EncodedAppend,
        mut trace: Box<AppendTrace>,
    ) -> Result<(Pending, usize, Option<CountedAppend>), ApiError> {
        let (partition, bytes) = (routed.partition, routed.bytes);
        let queued = self.queues[self.queue_of(partition)].len();
        let has_share = !self.is_shared()
            || queued + self.in_flight < limits::APPEND_STREAM_IN_FLIGHT_BATCHES_MAX;
        let (context, connection) = (&self.context, self.connection.as_ref());
        let admitted = admit_append(context, &self.caller, connection, routed, has_share)?;
        let (served, decoded) = (admitted.partition, admitted.decoded);
        match Route::of(&served, self.forwarded)? {
            Route::Local => {
                let order = DefinitionOrder::of(&served, &decoded.batch)?;
                let named = batch_to_propose(context, &served, &self.caller, decoded)?;
                let bytes = match self.is_shared() {
                    // Use the request's size, as the connection's per-partition limit does.
                    true => bytes,
                    false => named.command.bytes().len(),
                };
                let receiver = order.submitted(served.submit_traced(named.command, Some(trace))?);
                let pending = Pending::Local {
                    session: named.session,
                    receiver,
                };
                Ok((pending, bytes, admitted.counted))
            }
            Route::Forward(leader) => {
                let room = served.reserve_append(request.size_bytes())?;
                session_id(&decoded.batch)?;
                let id = leader.id;
                let link = self.links.send(
                    &self.context,
                    served.metrics(),
                    leader,
                    || served.deposed(id),
                    (partition, request),
                    room,
                )?;
                trace.forward_to(id);
                Ok((Pending::Forwarded { link, trace }, bytes, admitted.counted))
            }
        }
    }

    /// Polls for a response of any partition. A queue keeps its turn while it has responses.
    fn poll_response(&mut self, cx: &mut Context<'_>) -> Poll<v1::AppendStreamResponse> {
        for queue in (self.turn..self.queues.len()).chain(0..self.turn) {
            if let Poll::Ready(response) = self.poll_oldest(queue, cx) {
                self.turn = queue;
                return Poll::Ready(response);
            }
        }
        Poll::Pending
    }

    /// Polls for the response to the oldest batch of `queue`.
    fn poll_oldest(
        &mut self,
        queue: usize,
        cx: &mut Context<'_>,
    ) -> Poll<v1::AppendStreamResponse> {
        let Some(oldest) = self.queues[queue].front_mut() else {
            return Poll::Pending;
        };
        let result = match &mut oldest.pending {
            Pending::Failed(failure) => Wire::Failure(std::mem::take(failure)),
            Pending::Local { session, receiver } => {
                let received = ready!(Pin::new(receiver).poll(cx));
                let session = std::mem::take(session);
                received_result(received)
                    .and_then(|committed| {
                        batch_response(
                            &self.context,
                            oldest.partition,
                            session,
                            oldest.sequence,
                            committed,
                        )
                    })
                    .map_or_else(|error| Wire::Failure(error.into_failure()), Wire::Appended)
            }
            Pending::Forwarded { link, trace } => {
                let name = if oldest.key.is_empty() {
                    &oldest.session
                } else {
                    &oldest.key
                };
                let response = ready!(self.links.poll_response(*link, name, oldest.sequence, cx));
                if let Charge::Capacity { bytes } = oldest.charge {
                    self.links.close_after(*link, bytes);
                }
                trace.note_answer(matches!(response, Ok(Wire::Appended(_))));
                response.unwrap_or_else(|error| Wire::Failure(error.into_failure()))
            }
        };
        Poll::Ready(self.respond_to_oldest(queue, result))
    }

    fn respond_to_oldest(&mut self, queue: usize, result: Wire) -> v1::AppendStreamResponse {
        let oldest = self.queues[queue]
            .pop_front()
            .expect("it has just been looked at");
        match oldest.charge {
            Charge::Refusal => self.refusals -= 1,
            Charge::Capacity { bytes } => {
                self.in_flight -= 1;
                self.in_flight_bytes -= bytes;
            }
        }
        v1::AppendStreamResponse {
            partition: oldest.partition.0,
            session: oldest.session,
            epoch: oldest.epoch,
            sequence: oldest.sequence,
            idempotency_key: oldest.key,
            result: Some(result),
        }
    }

    /// Polls for a queue whose oldest batch is past its deadline, or has too many refusals waiting
    /// behind it.
    fn poll_overdue(&mut self, cx: &mut Context<'_>) -> Poll<usize> {
        let queues = || self.queues.iter().enumerate();
        if self.refusals >= limits::APPEND_STREAM_REFUSALS_MAX
            && let Some((longest, queue)) = queues().max_by_key(|(_, queue)| queue.len())
            && let Some(oldest) = queue.front()
        {
            let due = oldest.received + limits::APPEND_STREAM_STALL_MAX;
            if due <= Instant::now() {
                return Poll::Ready(longest);
            }
            self.overdue.as_mut().reset(due);
            return self.overdue.as_mut().poll(cx).map(|()| longest);
        }
        loop {
            ready!(self.overdue.as_mut().poll(cx));
            let now = Instant::now();
            let deadlines = queues().filter_map(|(at, queue)| Some((queue.front()?.due, at)));
            // No batch that arrives later is due sooner.
            let soonest = now + limits::REQUEST_DEADLINE_DEFAULT;
            let due = match deadlines.min() {
                Some((due, queue)) if due <= now => return Poll::Ready(queue),
                Some((due, _)) => due.min(soonest),
                None => soonest,
            };
            self.overdue.as_mut().reset(due);
        }
    }

    /// Stops waiting for the oldest batch of `queue`. Its outcome is then unknown.
    fn give_up_oldest(&mut self, queue: usize) -> v1::AppendStreamResponse {
        let oldest = self.queues[queue].front();
        if let Some(Pending::Forwarded { link, .. }) = oldest.map(|oldest| &oldest.pending) {
            self.links.give_up(*link);
        }
        self.respond_to_oldest(queue, Wire::Failure(ApiError::Deadline.into_failure()))
    }

    fn watch_drain(&mut self, cx: &mut Context<'_>) {
        loop {
            match self.service.poll_next_unpin(cx) {
                Poll::Ready(Some(service)) => self.draining = service.is_draining(),
                // The node has stopped.
                Poll::Ready(None) => {
                    self.draining = true;
                    return;
                }
                Poll::Pending => return,
            }
        }
    }
}

impl<S> Stream for AppendStream<S>
where
    S: Stream<Item = Result<EncodedAppend, Status>> + Unpin,
{
    type Item = Result<v1::AppendStreamResponse, Status>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        // Applying one log entry makes the responses to many batches ready at once. Return
        // several of these responses before polling the connection for requests again.
        if this.responses_in_a_row < RESPONSES_IN_A_ROW_MAX
            && let Poll::Ready(response) = this.poll_response(cx)
        {
            this.responses_in_a_row += 1;
            return Poll::Ready(Some(Ok(response)));
        }
        this.responses_in_a_row = 0;
        this.turn = (this.turn + 1) % this.queues.len();
        this.watch_drain(cx);
        let taking = this.take_requests(cx);
        this.links.poll_opening(cx);
        if let Poll::Ready(response) = this.poll_response(cx) {
            return Poll::Ready(Some(Ok(response)));
        }
        if let Poll::Ready(queue) = this.poll_overdue(cx) {
            return Poll::Ready(Some(Ok(this.give_up_oldest(queue))));
        }
        if matches!(taking, Taking::Interrupted) {
            cx.waker().wake_by_ref();
        } else if this.in_flight + this.refusals == 0 {
            if this.requests.is_none() {
                return Poll::Ready(this.requests_failed.take().map(Err));
            }
            if this.draining && !this.context.takes_appends() {
                this.requests = None;
                let status = this.context.why_draining().into_status(Operation::Write);
                return Poll::Ready(Some(Err(status)));
            }
        }
        Poll::Pending
    }
}

#[cfg(test)]
mod tests;
