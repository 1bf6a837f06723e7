//! A connection's uplink to the cluster. It chooses the node for the append stream, changes
//! to another node when necessary, and limits the batches in flight.

use std::sync::Arc;

use futures::future::{BoxFuture, OptionFuture};

use super::congestion::CongestionWindow;
use super::encoding::EncodedAppendRequest;
use super::pace::Pace;
use super::sequencer::Moment;
use super::session::Sent;
use super::stream::{Answers, AppendStream, Broken, StreamEvent};
use crate::backoff::Backoff;
use crate::cluster::Cluster;
use crate::error::Refusal;
use crate::limits;
use crate::status::{Handling, handling};

/// The connection's view of whether the cluster takes appends at the moment.
#[derive(Debug)]
enum Gate {
    Open,
    /// Recovery from an outage: nothing is sent before this moment. Afterwards, batches are
    /// sent one at a time until the first acknowledgement. This keeps thousands of sessions
    /// from hammering nodes that are electing a leader.
    Probing(Moment),
}

/// An event of the stream, as far as it concerns the sessions.
pub(super) enum News {
    Answers(Answers),
    /// The stream is lost, so the batches in flight get no answers.
    Lost,
    /// The node does not admit this client. The stream has to be dropped.
    Refused(Arc<Refusal>),
    /// Any other event. There may now be room to send more.
    Other,
}

pub(super) struct Uplink {
    cluster: Arc<Cluster>,
    stream: Option<AppendStream>,
    /// Whether any answer has arrived on the stream.
    useful: bool,
    /// Whether the stream is draining: nothing more is sent over it, and once everything is
    /// answered, another node is tried.
    leaving: bool,
    reconnect_at: Moment,
    gate: Gate,
    backoff: Backoff,
    /// The congestion window, shared by all connections of this client.
    window: Arc<CongestionWindow>,
    pace: Pace,
    in_flight: usize,
    in_flight_bytes: usize,
    /// The number of leader hints followed since the last acknowledged batch.
    hops: u32,
    /// The deadline for the node's next answer. After it, the client suspects that the node has
    /// failed.
    trusted_until: Moment,
    /// The number of queries in a row that found no leader.
    asked_in_vain: u32,
    /// The pending query for the leader, made when the node is suspected.
    question: Option<BoxFuture<'static, Option<Arc<str>>>>,
}

/// The maximum number of leader hints to follow in a row. After that, the client stays with
/// a node that forwards to the leader.
const HOPS: u32 = 3;

impl Uplink {
    pub(super) fn new(cluster: Arc<Cluster>, window: Arc<CongestionWindow>) -> Self {
        Self {
            backoff: cluster.backoff(),
            cluster,
            stream: None,
            useful: false,
            leaving: false,
            reconnect_at: Moment::ZERO,
            gate: Gate::Open,
            window,
            pace: Pace::default(),
            in_flight: 0,
            in_flight_bytes: 0,
            hops: 0,
            trusted_until: Moment::ZERO,
            asked_in_vain: 0,
            question: None,
        }
    }

    /// Connects if there is something to send. Asks the cluster who leads if the node has been
    /// silent for too long with batches in flight.
    pub(super) fn attend(&mut self, has_work: bool) {
        let now = self.cluster.now();
        match &self.stream {
            None if has_work && self.reconnect_at <= now => {
                let address = self.cluster.target();
                self.stream = Some(AppendStream::open(&self.cluster, address));
                (self.useful, self.leaving) = (false, false);
                if self.awaits_handshake() {
                    self.trusted_until = now + self.cluster.options.connect_timeout;
                }
            }
            Some(stream) if self.doubts_at().is_some_and(|at| at <= now) => {
                let (cluster, doubted) = (Arc::clone(&self.cluster), Arc::clone(&stream.address));
                let question = async move { cluster.ask_who_leads(&doubted).await };
                self.question = Some(Box::pin(question));
            }
            _ => {}
        }
    }

    /// Returns the time at which to call [`Self::attend`] and [`Self::has_room`] again,
    /// even if no [`News`] arrives.
    pub(super) fn next_timer(&self, has_work: bool) -> Option<Moment> {
        let resumes_at = match (&self.stream, &self.gate) {
            _ if !has_work => None,
            (None, _) => Some(self.reconnect_at),
            (Some(stream), Gate::Probing(until)) if stream.has_room() && self.in_flight == 0 => {
                Some(*until).max(self.pace.next)
            }
            _ if self.has_window() => self.pace.next,
            _ => None,
        };
        [resumes_at, self.doubts_at()].into_iter().flatten().min()
    }

    /// Returns the time at which to ask who leads if the node stays silent. A client with
    /// `follow_leader` off never asks.
    fn doubts_at(&self) -> Option<Moment> {
        let asks = self.question.is_none() && self.cluster.options.follow_leader;
        ((self.in_flight > 0 || self.awaits_handshake()) && asks).then_some(self.trusted_until)
    }

    /// Whether a TLS handshake is under way, which a paused node would never finish.
    fn awaits_handshake(&self) -> bool {
        self.cluster.options.tls.is_some() && self.stream.as_ref().is_some_and(|it| !it.connected)
    }

    /// Waits for the next news. Cancel safe.
    pub(super) async fn next(&mut self) -> News {
        let stream = self.stream.as_mut().map(AppendStream::next);
        tokio::select! {
            Some(event) = OptionFuture::from(stream) => match event {
                Ok(StreamEvent::Answers(answers)) => News::Answers(answers),
                Ok(StreamEvent::Leader(leader)) => {
                    self.cluster.note_leader(&leader);
                    self.leave_if_better();
                    News::Other
                }
                Ok(StreamEvent::Ready) => News::Other,
                Err(Broken::Refused(refusal)) => News::Refused(refusal),
                Err(Broken::Lost(why)) => self.lose(&why),
            },
            Some(leader) = OptionFuture::from(self.question.as_mut()) => self.leader_named(leader),
            else => std::future::pending().await,
        }
    }

    /// Returns whether answers may still come.
    pub(super) fn has_stream(&self) -> bool {
        self.stream.is_some()
    }

    /// Returns whether another batch may be sent.
    pub(super) fn has_room(&self) -> bool {
        self.has_window() && self.pace.next.is_none_or(|next| next <= self.cluster.now())
    }

    /// Returns whether another batch may be in flight.
    fn has_window(&self) -> bool {
        let batches = match self.gate {
            Gate::Open => self.window.limit(),
            Gate::Probing(until) if until <= self.cluster.now() => 1,
            Gate::Probing(_) => 0,
        };
        self.in_flight < batches
            && self.in_flight_bytes < limits::IN_FLIGHT_BYTES_PER_CONNECTION
            && !self.leaving
            && self.stream.as_ref().is_some_and(AppendStream::has_room)
    }

    /// Sends a batch of `events`, for which there must be room.
    pub(super) fn send(&mut self, request: EncodedAppendRequest, events: usize) {
        if self.pace.next.is_some() {
            self.pace
                .note_batch(events, request.batch.len(), self.cluster.now());
        }
        if self.in_flight == 0 {
            self.trust(self.cluster.now());
        }
        self.in_flight += 1;
        self.in_flight_bytes += request.batch.len();
        let stream = self.stream.as_ref().expect("there is room");
        stream.send(request);
    }

    fn trust(&mut self, now: Moment) {
        self.trusted_until = now + limits::STREAM_DOUBT;
        self.asked_in_vain = 0;
    }

    /// Records an answer, which shows that the node is alive. `sent` is the batch that was
    /// answered; its result adjusts the congestion window.
    pub(super) fn answered(&mut self, sent: Option<Sent>, refused_as: Option<Handling>) {
        let now = self.cluster.now();
        self.useful = true;
        self.trust(now);
        if refused_as.is_none() {
            self.gate = Gate::Open;
            self.backoff.reset();
            self.hops = 0;
        }
        if let Some(sent) = sent {
            self.in_flight -= 1;
            self.in_flight_bytes -= sent.bytes;
            match refused_as {
                None => self.window.acknowledged(self.in_flight, now - sent.at),
                Some(Handling::Overloaded) => self.window.refused(sent.at, now),
                Some(_) => {}
            }
        }
    }

    /// Slows down if a quota has caused `refusal`.
    pub(super) fn heed_quota(&mut self, refusal: &Refusal) {
        if handling(refusal) == Handling::Quota {
            // Without jitter, the nearest of an identity's connections would take all the room.
            let jitter = Moment::from_micros(self.cluster.next_seed() >> 48);
            self.pace.note_refusal(refusal, self.cluster.now() + jitter);
        }
    }

    /// Backs off after a refusal by a node that cannot reach a leader, and switches to a better
    /// node if there is one.
    pub(super) fn pause(&mut self, refusal: &Refusal) {
        let now = self.cluster.now();
        let pauses = matches!(self.gate, Gate::Probing(until) if until > now);
        let Some(stream) = self.stream.as_ref().filter(|_| !self.leaving && !pauses) else {
            return;
        };
        let delay = self.backoff.next(refusal.retry_after);
        self.gate = Gate::Probing(now + delay);
        tracing::debug!(node = %stream.address, %refusal, ?delay, "appends pause");
        self.cluster.note_refusal(&stream.address, refusal);
        self.leaving = self.cluster.target() != stream.address;
        self.leave_when_quiet();
    }

    fn leave_if_better(&mut self) {
        let target = self.cluster.target();
        let is_better = |stream: &AppendStream| stream.address != target;
        if self.hops < HOPS && self.stream.as_ref().is_some_and(is_better) {
            self.hops += 1;
            self.leaving = true;
        }
        self.leave_when_quiet();
    }

    /// Closes a draining stream once all its batches are answered.
    pub(super) fn leave_when_quiet(&mut self) {
        if self.in_flight == 0 && self.leaving {
            self.stream = None;
        }
    }

    /// Drops the stream, if there is one, and records that its node has failed.
    pub(super) fn lose(&mut self, why: &str) -> News {
        let Some(stream) = self.stream.take() else {
            return News::Other;
        };
        tracing::info!(node = %stream.address, why, in_flight = self.in_flight, "append stream lost");
        self.cluster.failed(&stream.address);
        let now = self.cluster.now();
        if !self.useful {
            self.reconnect_at = now + self.backoff.next(None);
        }
        self.gate = Gate::Probing(now);
        self.in_flight = 0;
        self.in_flight_bytes = 0;
        News::Lost
    }

    /// Handles the result of the query for the leader. If another node leads, drops the stream
    /// to the silent node, so that its unanswered batches are sent again to the leader.
    fn leader_named(&mut self, leader: Option<Arc<str>>) -> News {
        self.question = None;
        let now = self.cluster.now();
        let has_answered = now < self.trusted_until;
        let Some(stream) = self.stream.as_ref().filter(|_| !has_answered) else {
            return News::Other;
        };
        match leader {
            // The silent node still leads, so it is only slow.
            Some(leader) if leader == stream.address => {
                self.trusted_until = now + limits::STREAM_DOUBT;
                News::Other
            }
            Some(leader) => {
                let news = self.lose("it does not answer, and another node leads");
                self.cluster.note_leader(&leader);
                news
            }
            None => {
                let (pause, times) = limits::STREAM_DOUBT_AGAIN;
                let soon = self.asked_in_vain < times;
                let pause = if soon { pause } else { limits::STREAM_DOUBT };
                // The pause counts from when the last query was due, not from when it ended.
                self.trusted_until = now.max(self.trusted_until + pause);
                self.asked_in_vain += 1;
                News::Other
            }
        }
    }
}
