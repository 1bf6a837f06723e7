//! The two halves of a stream pool: a route for each partition, and a link for each node in use.
//!
//! | a route is | when | until | and then is |
//! |---|---|---|---|
//! | detached | it has no `link` | a session is ready, from `reconnect_at` on | sending; probing after a loss |
//! | sending | it has a `link` | the node cannot reach a leader | probing |
//! | probing | `probe_at` is set | a batch is acknowledged | sending |
//! | leaving | a better node is known, or its link is `retired` | nothing is in flight | detached |
//! | suspecting | `trusted_until` has passed; it holds a `leader_query` | the node responds | as before |
//! | deposed | another leader is reported; it is also leaving | `trusted_until` passes | detached, with a loss |
//!
//! A link that breaks detaches its routes with a loss: their sessions resend the batches in flight.

use std::collections::VecDeque;
use std::sync::Arc;

use super::congestion::CongestionWindow;
use super::sequencer::Moment;
use super::session::SessionId;
use super::stream::AppendStream;
use crate::backoff::Backoff;
use crate::cluster::LeaderQuery;
use crate::limits;

/// The number of a link within its connection. It is never used again.
pub(super) type LinkId = u64;

/// The batches in flight.
#[derive(Debug, Default)]
pub(super) struct InFlight {
    pub(super) batches: usize,
    pub(super) bytes: usize,
}

/// An append stream to one node, shared by the partitions that the node leads.
pub(super) struct Link {
    pub(super) stream: AppendStream,
    /// The node's congestion window, shared by all connections of this client.
    pub(super) window: Arc<CongestionWindow>,
    pub(super) in_flight: InFlight,
    pub(super) has_responded: bool,
    /// Whether no route may join: the connection is to be replaced, or a route has abandoned batches
    /// on it, whose late responses could be mistaken for those to their retries.
    pub(super) retired: bool,
}

/// The state of one partition's appends.
pub(super) struct Route {
    /// Sessions that may have something to send.
    pub(super) ready: VecDeque<SessionId>,
    /// The size of the batch that waits for room at the head of `ready`; 0 if none does.
    pub(super) deferred_bytes: usize,
    /// The position of the route's last batch in the order in which the connection sent its
    /// batches.
    pub(super) last_turn: u64,
    pub(super) link: Option<LinkId>,
    pub(super) in_flight: InFlight,
    /// Whether the route is draining: nothing more is sent over its link, and once everything is
    /// resolved, a node is chosen anew.
    pub(super) leaving: bool,
    /// Whether a leader other than the link's node has been reported.
    pub(super) deposed: bool,
    pub(super) reconnect_at: Moment,
    /// Recovery from an outage: nothing is sent before this moment. Afterwards, batches are
    /// sent one at a time until the first acknowledgement. This keeps thousands of sessions
    /// from hammering nodes that are electing a leader.
    pub(super) probe_at: Option<Moment>,
    pub(super) backoff: Backoff,
    /// The number of leader hints followed since the last acknowledged batch.
    pub(super) hops: u32,
    /// The deadline for the partition's next response. After it, the client suspects that the node
    /// has failed.
    pub(super) trusted_until: Moment,
    pub(super) leader_query: Option<LeaderQuery>,
}

impl Route {
    pub(super) fn new(backoff: Backoff) -> Self {
        Self {
            ready: VecDeque::new(),
            deferred_bytes: 0,
            last_turn: 0,
            link: None,
            in_flight: InFlight::default(),
            leaving: false,
            deposed: false,
            reconnect_at: Moment::ZERO,
            probe_at: None,
            backoff,
            hops: 0,
            trusted_until: Moment::ZERO,
            leader_query: None,
        }
    }

    /// Returns whether another batch may be in flight on `link`, which other partitions use too
    /// if `is_shared`.
    pub(super) fn has_window(&self, link: &Link, is_shared: bool) -> bool {
        let (own, all) = (&self.in_flight, &link.in_flight);
        let fits = if own.batches == 0 {
            true
        } else if self.probe_at.is_some() {
            false
        } else if is_shared {
            // A partition may use no more of the link's capacity than remains free, so a stuck
            // partition cannot starve the others (dynamic thresholds, Choudhury and Hahne, 1998). A
            // partition that is alone on its link gets one congestion window.
            let batches =
                (2 * link.window.limit()).min(limits::IN_FLIGHT_BATCHES_PER_SHARED_STREAM);
            own.batches + all.batches < batches
                && own.bytes + all.bytes + 2 * self.deferred_bytes
                    < limits::IN_FLIGHT_BYTES_PER_CONNECTION
        } else {
            own.batches < link.window.limit()
        };
        fits && all.bytes < limits::IN_FLIGHT_BYTES_PER_CONNECTION
            && !self.leaving
            && link.stream.has_room()
    }

    pub(super) fn trust_node(&mut self, now: Moment) {
        self.trusted_until = now + limits::STREAM_DOUBT;
        self.leader_query = None;
    }

    /// Returns the time at which to suspect the node, while it owes a response or a handshake.
    pub(super) fn suspects_at(&self, link: &Link) -> Option<Moment> {
        (self.in_flight.batches > 0 || !link.stream.connected).then_some(self.trusted_until)
    }

    /// Detaches the route from `link`, abandoning the batches in flight.
    pub(super) fn lose_link(&mut self, link: &Link, now: Moment) {
        if !link.has_responded {
            self.reconnect_at = now + self.backoff.next(None);
        }
        (self.link, self.leader_query) = (None, None);
        self.probe_at = Some(now);
        self.in_flight = InFlight::default();
    }
}
