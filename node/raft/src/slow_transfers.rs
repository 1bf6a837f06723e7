//! Evidence that a peer's large message is arriving, long before the message is complete.

use std::collections::BTreeMap;
use std::sync::Arc;

use http_body_util::BodyExt as _;
use huntlog_ids::NodeId;
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::body::Body;

use crate::limits;

/// The header that names the sender of entries or of a snapshot.
const SENDER_HEADER: &str = "huntlog-sender";
/// The size of an HTTP/2 frame that a longer message fills. The last frame is nearly always smaller.
const FULL_FRAME_BYTES: usize = 16 * 1024;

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
pub struct SlowTransfers(Arc<Mutex<BTreeMap<NodeId, Instant>>>);

impl SlowTransfers {
    /// Watches the body of a request to the peer port, if it carries entries or a snapshot.
    pub fn watch(&self, request: http::Request<Body>) -> http::Request<Body> {
        let sender = request.headers().get(SENDER_HEADER);
        let Some(sender) = sender.and_then(|it| it.to_str().ok()?.parse().ok()) else {
            return request;
        };
        let (this, mut began) = (self.clone(), None);
        request.map(|body| {
            Body::new(body.map_frame(move |frame| {
                let is_full = frame.data_ref().map_or(0, |it| it.len()) >= FULL_FRAME_BYTES;
                began = is_full.then(|| began.unwrap_or_else(Instant::now));
                if began.is_some_and(|at| at.elapsed() >= limits::SLOW_TRANSFER_MIN) {
                    this.note(NodeId(sender));
                }
                frame
            }))
        })
    }

    fn note(&self, sender: NodeId) {
        let mut all = self.0.lock();
        all.retain(|_, at| at.elapsed() < limits::STALL_TIMEOUT_MIN);
        all.insert(sender, Instant::now());
    }

    /// Returns the last time, if it is recent, that part of a slow message arrived from `sender`.
    pub(crate) fn last_from(&self, sender: NodeId) -> Option<Instant> {
        let last = self.0.lock().get(&sender).copied();
        last.filter(|at| at.elapsed() < limits::PEER_RESPONSE_TIMEOUT)
    }

    /// Whether a slow message is arriving from `sender`.
    pub fn is_arriving(&self, sender: NodeId) -> bool {
        self.last_from(sender).is_some()
    }
}
