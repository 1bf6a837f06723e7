//! Evidence that a peer's large message is arriving, long before the message is complete.
//!
//! HTTP/2 hands over only whole frames, and one frame can take seconds on a slow link. So the evidence
//! comes from the frames of a message, and from the bytes that the connection has read of the next frame.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use http_body_util::BodyExt as _;
use huntlog_ids::NodeId;
use huntlog_proto::keepalive::{Activity, PROGRESS_BYTES};
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::body::Body;

use crate::limits;

/// The header that names the sender of entries or of a snapshot.
const SENDER_HEADER: &str = "huntlog-sender";
/// The time from which one frame counts towards a slow transfer. If frames are quicker, all partitions
/// can send one each before a stream counts as stalled.
const SLOW_FRAME_MIN: Duration = Duration::from_millis(30);

/// Returns a request whose `messages` the receiver's [`SlowTransfers`] watches.
pub(crate) fn from_sender<T>(sender: NodeId, messages: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(messages);
    let sender = sender.0.into();
    request.metadata_mut().insert(SENDER_HEADER, sender);
    request
}

/// The last time that part of a slow message arrived from each peer. The Raft groups share it,
/// because their messages queue behind each other. Messages that arrive quickly do not count, so on
/// a fast link one group's traffic says nothing about another's.
#[derive(Debug, Clone, Default)]
pub struct SlowTransfers(Arc<Mutex<BTreeMap<NodeId, Sender>>>);

#[derive(Debug, Default)]
struct Sender {
    /// The connections that carry its entries and snapshots.
    connections: Vec<Weak<Activity>>,
    /// The time that its slow frames have taken, since the last large frame that was quick.
    slow_frames: Duration,
    /// The last time that a whole frame of a slow transfer arrived.
    last_frame: Option<Instant>,
}

impl Sender {
    fn last_progress(&self) -> Option<Instant> {
        let unfinished_frames = self
            .connections
            .iter()
            .filter_map(|connection| connection.upgrade()?.arrival())
            .filter(|arrival| {
                let follows_slow_frame = self
                    .last_frame
                    .is_some_and(|at| arrival.start < at + limits::PEER_RESPONSE_TIMEOUT);
                follows_slow_frame || arrival.end - arrival.start >= limits::SLOW_TRANSFER_MIN
            });
        let last = unfinished_frames
            .map(|arrival| arrival.end)
            .chain(self.last_frame)
            .max();
        last.filter(|at| at.elapsed() < limits::PEER_RESPONSE_TIMEOUT)
    }
}

impl SlowTransfers {
    /// Watches the body of a request to the peer port, if it carries entries or a snapshot.
    pub fn watch(
        &self,
        connection: Arc<Activity>,
        request: http::Request<Body>,
    ) -> http::Request<Body> {
        let header = request.headers().get(SENDER_HEADER);
        let Some(sender) = header
            .and_then(|value| value.to_str().ok()?.parse().ok())
            .map(NodeId)
        else {
            return request;
        };
        self.add_connection(sender, Arc::downgrade(&connection));
        let (this, mut message_began) = (self.clone(), None);
        request.map(|body| {
            Body::new(body.map_frame(move |frame| {
                let bytes = frame.data_ref().map_or(0, |data| data.len());
                let (arrival, earlier) = (connection.take_arrival(), message_began.take());
                if bytes >= PROGRESS_BYTES {
                    let frame_took =
                        arrival.map_or(Duration::ZERO, |arrival| arrival.end - arrival.start);
                    let began = earlier.unwrap_or_else(|| Instant::now() - frame_took);
                    this.note_frame(sender, frame_took, began.elapsed());
                    // A full frame has a round size, and the last frame of a message nearly never has.
                    message_began = bytes.is_multiple_of(PROGRESS_BYTES).then_some(began);
                }
                frame
            }))
        })
    }

    fn add_connection(&self, sender: NodeId, connection: Weak<Activity>) {
        let mut senders = self.0.lock();
        senders.retain(|_, known| {
            known
                .connections
                .retain(|other| other.strong_count() > 0 && !other.ptr_eq(&connection));
            !known.connections.is_empty() || known.last_progress().is_some()
        });
        senders
            .entry(sender)
            .or_default()
            .connections
            .push(connection);
    }

    fn note_frame(&self, sender: NodeId, frame_took: Duration, message_took: Duration) {
        let mut senders = self.0.lock();
        let sender = senders.entry(sender).or_default();
        if frame_took >= SLOW_FRAME_MIN {
            sender.slow_frames += frame_took;
        } else {
            sender.slow_frames = Duration::ZERO;
        }
        if message_took.max(sender.slow_frames) >= limits::SLOW_TRANSFER_MIN {
            sender.last_frame = Some(Instant::now());
        }
    }

    /// Returns the last time, if it is recent, that part of a slow message arrived from `sender`.
    pub(crate) fn last_from(&self, sender: NodeId) -> Option<Instant> {
        self.0.lock().get(&sender)?.last_progress()
    }

    /// Whether a slow message is arriving from `sender`.
    pub fn is_arriving(&self, sender: NodeId) -> bool {
        self.last_from(sender).is_some()
    }
}

#[cfg(test)]
#[path = "slow_transfers_tests.rs"]
mod tests;
