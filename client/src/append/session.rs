//! One session of a connection: the events that gather into its next batch, its
//! sequencer, and the callers to be resolved.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use futures::future::AbortHandle;
use huntlog_proto::v1::{self, ErrorReason};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::{oneshot, watch};
use tonic::Code;

use super::appended::{Appended, Caller, Callers, EventAppended};
use super::buffer::BufferPermit;
use super::conditions::unless_rejected;
use super::encoding::{EncodedAppendRequest, encode_request};
use super::sequencer::{Advice, Moment, Numbering, Resolution, Sequencer, SequencerConfig};
use crate::cluster::{Cluster, Repeat};
use crate::error::{AppendError, CallError, Cause, Refusal};
use crate::limits;
use crate::options::SessionOptions;
use crate::status::own_refusal;

/// The number of a producer within its client. Pinned producers derived from it share the number.
pub(crate) type ProducerId = u64;

/// A producer's session in one partition. A batch never leaves its session, so every retry goes to
/// the partition that may have applied it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SessionId {
    pub(super) producer: ProducerId,
    pub(super) partition: u32,
}

/// The result of opening a session.
pub(crate) type Opened = Result<v1::OpenSessionResponse, CallError>;

/// The state that a producer's sessions have in common.
#[derive(Debug)]
pub(crate) struct Owner {
    pub(super) name: Arc<str>,
    pub(super) options: SessionOptions,
    /// Whether any of the sessions has been fenced.
    pub(super) fenced: watch::Sender<bool>,
}

/// A producer's request to its session.
#[derive(Debug)]
pub(crate) enum Work {
    /// A request for the result of the first opening.
    Open(oneshot::Sender<Opened>),
    /// An event that shares a batch with others.
    Event(EncodedEvent),
    Batch {
        payload: Payload,
        numbering: Numbering,
    },
    /// A flush, which is resolved once everything before it is resolved.
    Flush(oneshot::Sender<()>),
    /// The news that the producer is fenced in some partition.
    Fence,
    /// The end of the producer's requests.
    Close,
}

#[derive(Debug)]
pub(crate) struct EncodedEvent {
    /// The event, encoded as a batch of one event. The session, epoch and sequence are
    /// added when the batch is sent.
    pub(super) body: Bytes,
    pub(super) caller: Caller<EventAppended>,
    pub(super) permit: BufferPermit,
}

/// The content of a batch on its way through the sequencer.
#[derive(Debug)]
pub(crate) struct Payload {
    pub(super) body: Bytes,
    pub(super) events: usize,
    pub(super) callers: Callers,
    /// The batch's share of the client's buffer, released when the batch is resolved.
    pub(super) permit: BufferPermit,
}

/// Single events that gather into one batch.
#[derive(Debug)]
struct Gathering {
    body: BytesMut,
    callers: Vec<Caller<EventAppended>>,
    permit: BufferPermit,
    due: Moment,
}

/// A batch in flight.
#[derive(Debug)]
pub(super) struct Sent {
    pub(super) bytes: usize,
    pub(super) at: Moment,
}

pub(super) struct OpenSession {
    pub(super) owner: Arc<Owner>,
    partition: u32,
    cluster: Arc<Cluster>,
    sequencer: Sequencer<Payload, v1::AppendResponse>,
    timeout: Duration,
    /// The opening in progress.
    pub(super) opening: Option<AbortHandle>,
    /// The nonce of the current opening. Each opening draws a new nonce and reuses it for
    /// retries, so that the cluster can deduplicate them.
    nonce: Option<Bytes>,
    /// The final result of the first opening, and the callers that wait for it.
    first_opening: Option<Opened>,
    replies: Vec<oneshot::Sender<Opened>>,
    gathering: Option<Gathering>,
    /// The batches in flight, in the order sent.
    sent: VecDeque<Sent>,
    /// Whether the producer is gone.
    closing: bool,
    flushes: Vec<oneshot::Sender<()>>,
    /// Whether the session is in the connection's queue of sessions with work.
    pub(super) queued: bool,
    /// The time at which the connection next looks at the session.
    pub(super) timer: Option<Moment>,
}

impl OpenSession {
    pub(super) fn new(cluster: &Arc<Cluster>, owner: Arc<Owner>, partition: u32) -> Self {
        Self {
            partition,
            cluster: Arc::clone(cluster),
            sequencer: Sequencer::new(SequencerConfig {
                window: limits::IN_FLIGHT_BATCHES_PER_SESSION,
                answer_timeout: cluster.options.answer_timeout,
                seed: cluster.next_seed(),
            }),
            timeout: owner
                .options
                .timeout
                .unwrap_or(cluster.options.timeout)
                .min(limits::TIMEOUT),
            owner,
            opening: None,
            nonce: None,
            first_opening: None,
            replies: Vec::new(),
            gathering: None,
            sent: VecDeque::new(),
            closing: false,
            flushes: Vec::new(),
            queued: false,
            timer: None,
        }
    }

    /// Returns whether the session has to be opened, and is still needed.
    pub(super) fn wants_opening(&self) -> bool {
        // An opening can fence other producers, and a full cluster refuses it at once. So it is
        // tried only while a caller or a batch is waiting.
        let is_needed = !self.replies.is_empty() || !self.is_empty();
        self.sequencer.wants_opening() && self.opening.is_none() && is_needed && !self.is_done()
    }

    /// Opens the session, or opens it again. The response has to be passed to
    /// [`Self::opened`].
    pub(super) fn open(&mut self) -> impl Future<Output = Opened> + use<> {
        let nonce = self.nonce.get_or_insert_with(|| {
            let mut rng = StdRng::seed_from_u64(self.cluster.next_seed());
            Bytes::copy_from_slice(&rng.random::<[u8; 16]>())
        });
        let request = v1::OpenSessionRequest {
            partition: self.partition,
            session: self.owner.name.to_string(),
            nonce: nonce.clone(),
            // The epoch keeps a fenced producer from taking the session back.
            epoch: self.sequencer.epoch(),
            fingerprint: self.owner.options.fingerprint,
        };
        let (cluster, timeout) = (Arc::clone(&self.cluster), self.timeout);
        let mut fenced = self.owner.fenced.subscribe();
        async move {
            let call = cluster.call(request.partition, timeout, Repeat::Idempotent, |attempt| {
                let request = attempt.request(request.clone());
                async move { attempt.events().open_session(request).await }
            });
            let fenced = async { fenced.wait_for(|fenced| *fenced).await.is_ok() };
            tokio::select! {
                biased;
                // Abort a first opening if the producer is fenced in another partition: the opening
                // would fence the producer's successor.
                true = fenced, if request.epoch == 0 => {
                    let message = Cause::Fenced.to_string();
                    let refusal = own_refusal(Code::FailedPrecondition, ErrorReason::Fenced, message);
                    Err(CallError::Refused(refusal.into()))
                }
                opened = call => opened,
            }
        }
    }

    /// Handles the response to `OpenSession`. After a failure that does not end the session,
    /// [`Self::wants_opening`] decides on another attempt.
    pub(super) fn opened(&mut self, result: Opened) {
        self.opening = None;
        match &result {
            Ok(opened) => {
                self.nonce = None;
                self.sequencer
                    .opened(opened.epoch, opened.last_sequence, opened.fresh);
            }
            Err(CallError::Refused(refusal)) => self.sequencer.open_refused(Arc::clone(refusal)),
            Err(CallError::Unavailable { last, .. }) if self.first_opening.is_none() => {
                self.sequencer.note_refusal(Arc::clone(last));
            }
            Err(_) => {}
        }
        for reply in self.replies.drain(..) {
            let _ = reply.send(result.clone());
        }
        if !self.sequencer.wants_opening() {
            self.first_opening.get_or_insert(result);
        }
        self.deliver();
    }

    pub(super) fn take_work(&mut self, work: Work) {
        let now = self.cluster.now();
        match work {
            Work::Open(reply) => match &self.first_opening {
                Some(opened) => drop(reply.send(opened.clone())),
                None => self.replies.push(reply),
            },
            Work::Event(event) => self.gather(event, now),
            Work::Batch { payload, numbering } => {
                self.seal(now);
                self.submit(payload, numbering, now);
            }
            Work::Flush(done) => {
                self.seal(now);
                self.flushes.push(done);
            }
            // A first opening notices the fence by itself, and resolves the waiting callers.
            Work::Fence if self.first_opening.is_none() => {}
            Work::Fence => self.sequencer.die(Cause::Fenced),
            Work::Close => self.closing = true,
        }
        self.deliver();
    }

    fn gather(&mut self, event: EncodedEvent, now: Moment) {
        let max_bytes = self.owner.options.max_batch_bytes.min(limits::BATCH_BYTES);
        let is_too_full =
            |gathering: &Gathering| gathering.body.len() + event.body.len() > max_bytes;
        if self.gathering.as_ref().is_some_and(is_too_full) {
            self.seal(now);
        }
        let gathered = match &mut self.gathering {
            Some(gathering) => {
                gathering.body.put(event.body);
                gathering.callers.push(event.caller);
                gathering.permit.merge(event.permit);
                gathering.callers.len()
            }
            None => {
                self.gathering = Some(Gathering {
                    body: BytesMut::from(event.body),
                    callers: vec![event.caller],
                    permit: event.permit,
                    due: now + self.owner.options.linger,
                });
                1
            }
        };
        if gathered
            >= self
                .owner
                .options
                .max_batch_events
                .clamp(1, limits::BATCH_EVENTS)
        {
            self.seal(now);
        }
    }

    /// Submits the gathered events as a batch.
    fn seal(&mut self, now: Moment) {
        if let Some(gathering) = self.gathering.take() {
            let payload = Payload {
                events: gathering.callers.len(),
                body: gathering.body.freeze(),
                callers: Callers::Events(gathering.callers),
                permit: gathering.permit,
            };
            self.submit(payload, Numbering::Next, now);
        }
    }

    fn submit(&mut self, payload: Payload, numbering: Numbering, now: Moment) {
        let deadline = now + self.timeout;
        if let Err((payload, error)) = self.sequencer.submit(payload, numbering, deadline) {
            payload.callers.respond(Err(error));
        }
    }

    /// Returns the size of the events that [`Self::next_request`] would send.
    pub(super) fn next_bytes(&self) -> usize {
        match &self.gathering {
            Some(gathering) if self.sequencer.is_idle() => gathering.body.len(),
            _ => self.sequencer.next_payload().map_or(0, |it| it.body.len()),
        }
    }

    /// Returns the next request to send with its number of events, and records it as sent.
    pub(super) fn next_request(&mut self) -> Option<(EncodedAppendRequest, usize)> {
        let now = self.cluster.now();
        if self.sequencer.is_idle() {
            // The session is idle, so waiting for more events would only add latency.
            self.seal(now);
        }
        let out = self.sequencer.next_send(now)?;
        let request = encode_request(
            self.partition,
            &self.owner.name,
            out.epoch,
            out.sequence,
            &out.payload.body,
        );
        self.sent.push_back(Sent {
            bytes: request.batch_bytes(),
            at: now,
        });
        Some((request, out.payload.events))
    }

    /// Handles the response to a batch. Also returns the matching in-flight batch, if any.
    pub(super) fn answered(
        &mut self,
        epoch: u64,
        sequence: u64,
        result: Result<v1::AppendResponse, Refusal>,
    ) -> (Option<Sent>, Advice) {
        let is_current = epoch == self.sequencer.epoch();
        let sent = is_current.then(|| self.sent.pop_front()).flatten();
        tracing::trace!(session = %self.owner.name, sequence, refusal = ?result.as_ref().err(), "batch answered");
        let now = self.cluster.now();
        let advice = self.sequencer.answered(epoch, sequence, result, now);
        match self.deliver() {
            true => (sent, advice),
            false => (sent, Advice::BreakStream),
        }
    }

    pub(super) fn awaited(&self) -> Option<(u64, u64)> {
        self.sequencer.awaited()
    }

    pub(super) fn stream_refused(&mut self, refusal: Arc<Refusal>) {
        self.sequencer.stream_refused(refusal);
    }

    /// Records that the stream is lost, and with it the responses to the batches in flight.
    pub(super) fn stream_lost(&mut self) {
        if self.sequencer.pending() > 0 {
            self.sent.clear();
            self.sequencer.stream_lost();
            self.deliver();
        }
    }

    /// Does the work that is due. Returns true when a response is so late that the stream
    /// has to be abandoned. While the stream `is_loaded`, only a batch's deadline makes it late.
    pub(super) fn tick(&mut self, is_loaded: bool) -> bool {
        let now = self.cluster.now();
        if self.gathering.as_ref().is_some_and(|g| g.due <= now) {
            self.seal(now);
        }
        let is_stuck = self.sequencer.tick(now) && !(is_loaded && self.sequencer.keep_waiting(now));
        self.deliver();
        is_stuck
    }

    /// Resolves the callers of resolved batches. Returns false when the cluster's response
    /// breaks the contract: it lacks the outcome of an event.
    fn deliver(&mut self) -> bool {
        let mut is_whole = true;
        for done in self.sequencer.take_resolved() {
            is_whole &= self.deliver_one(done);
        }
        if let Some(cause) = self.sequencer.dead().cloned()
            && let Some(gathering) = self.gathering.take()
        {
            let error = AppendError::NotApplied { cause };
            Callers::Events(gathering.callers).respond(Err(error));
        }
        if self.is_empty() {
            for flush in self.flushes.drain(..) {
                let _ = flush.send(());
            }
        }
        is_whole
    }

    fn deliver_one(&self, done: Resolution<Payload, v1::AppendResponse>) -> bool {
        let mut is_whole = true;
        let result = done.result.and_then(unless_rejected).map(|response| {
            is_whole = response.outcomes_dropped || response.outcomes.len() == done.payload.events;
            let are_kept = is_whole && !response.outcomes_dropped;
            Appended {
                partition: self.partition,
                sequence: response.sequence,
                duplicate: response.duplicate,
                log_index: response.log_index,
                committed_at: response.committed_at,
                outcomes: are_kept.then_some(response.outcomes),
                attempts: done.attempts,
                sent_at: self
                    .cluster
                    .at(done.last_sent.unwrap_or_default())
                    .into_std(),
            }
        });
        done.payload.callers.respond(result);
        drop(done.payload.permit);
        is_whole
    }

    pub(super) fn is_fenced(&self) -> bool {
        matches!(self.sequencer.dead(), Some(Cause::Fenced))
    }

    fn is_empty(&self) -> bool {
        self.sequencer.pending() == 0 && self.gathering.is_none()
    }

    pub(super) fn has_work(&self) -> bool {
        self.gathering.is_some() || self.sequencer.pending() > self.sequencer.in_flight()
    }

    pub(super) fn next_timer(&self) -> Option<Moment> {
        let linger = self.gathering.as_ref().map(|gathering| gathering.due);
        self.sequencer.next_timer().into_iter().chain(linger).min()
    }

    /// Returns whether the session is no longer needed.
    pub(super) fn is_done(&self) -> bool {
        self.closing && self.is_empty()
    }
}
