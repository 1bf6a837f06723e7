//! A connection's pool of append streams. It chooses the node for each partition's appends,
//! changes to another node when necessary, and limits the batches in flight.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::select_all;
use huntlog_proto::keepalive::PROGRESS_BYTES;
use tokio::sync::watch;

use super::congestion::Windows;
use super::encoding::EncodedAppendRequest;
use super::pace::Pace;
use super::route::{InFlight, Link, LinkId, Route};
use super::sequencer::Moment;
use super::session::{Sent, SessionId};
use super::stream::{AppendStream, Broken, Responses, StreamEvent};
use crate::cluster::Cluster;
use crate::error::Refusal;
use crate::status::{Handling, handling};

/// An event of the streams, as far as it concerns the sessions.
pub(super) enum PoolEvent {
    Responses(LinkId, Responses),
    /// The batches in flight in these partitions will get no responses. Includes the refusal if the
    /// node does not admit this client.
    Lost(Vec<u32>, Option<Arc<Refusal>>),
    /// Any other event. There may now be room to send more.
    Other,
}

pub(super) struct StreamPool {
    cluster: Arc<Cluster>,
    routes: BTreeMap<u32, Route>,
    links: BTreeMap<LinkId, Link>,
    last_link: LinkId,
    /// The link that produced the last event. The other links are polled first, for fairness.
    last_heard: LinkId,
    batches_sent: u64,
    windows: Arc<Windows>,
    /// The paces, by [`pace_key`].
    paces: BTreeMap<String, Pace>,
    leader_reports: watch::Receiver<()>,
}

/// The maximum number of leader hints to follow in a row. After that, the client stays with
/// a node that forwards to the leader.
const HOPS: u32 = 3;

const DEPOSED: &str = "the node does not respond, and another node is the leader";

impl StreamPool {
    pub(super) fn new(cluster: Arc<Cluster>, windows: Arc<Windows>) -> Self {
        Self {
            leader_reports: cluster.leader_reports(),
            cluster,
            routes: BTreeMap::new(),
            links: BTreeMap::new(),
            last_link: 0,
            last_heard: 0,
            batches_sent: 0,
            windows,
            paces: BTreeMap::new(),
        }
    }

    /// Queues a session that may have something to send.
    pub(super) fn enqueue(&mut self, id: SessionId) {
        let route = self.routes.entry(id.partition);
        let route = route.or_insert_with(|| Route::new(self.cluster.backoff()));
        route.ready.push_back(id);
    }

    pub(super) fn queued_sessions(&self) -> usize {
        self.routes.values().map(|route| route.ready.len()).sum()
    }

    /// Returns the partitions with queued sessions, the one that has waited longest first.
    pub(super) fn waiting_partitions(&self) -> Vec<u32> {
        let waiting = self
            .routes
            .iter()
            .filter(|(_, route)| !route.ready.is_empty());
        let mut waiting: Vec<u32> = waiting.map(|(partition, _)| *partition).collect();
        waiting.sort_by_key(|partition| self.routes[partition].last_turn);
        waiting
    }

    /// Takes a partition's next session from the queue, if a batch may be sent now.
    pub(super) fn dequeue(&mut self, partition: u32) -> Option<SessionId> {
        let at = self.sends_at(self.routes.get(&partition)?)?;
        let is_due = at.is_zero() || at <= self.cluster.now();
        self.routes
            .get_mut(&partition)
            .filter(|_| is_due)?
            .ready
            .pop_front()
    }

    /// Puts a dequeued session back, and returns true, if a batch of `bytes` does not fit into its
    /// partition's share of the link.
    pub(super) fn defer_batch(&mut self, id: SessionId, bytes: usize) -> bool {
        let (route, link) = self.route_and_link(id.partition).expect("it was dequeued");
        route.deferred_bytes = bytes;
        let fits = route.has_window(link, true);
        match fits {
            true => route.deferred_bytes = 0,
            false => route.ready.push_front(id),
        }
        !fits
    }

    /// Returns the time from which a route may send; `None` while it has no room.
    fn sends_at(&self, route: &Route) -> Option<Moment> {
        let link = &self.links[&route.link?];
        let paced = self
            .paces
            .get(pace_key(&self.cluster, link))
            .and_then(|pace| pace.next);
        let has_window = route.has_window(link, self.cluster.is_partitioned());
        has_window.then(|| route.probe_at.max(paced).unwrap_or_default())
    }

    fn route_and_link(&mut self, partition: u32) -> Option<(&mut Route, &mut Link)> {
        let route = self.routes.get_mut(&partition)?;
        let link = self.links.get_mut(&route.link?)?;
        Some((route, link))
    }

    /// Returns whether `partition` waits for the responses of `link`.
    pub(super) fn is_routed_over(&self, partition: u32, link: LinkId) -> bool {
        self.routes
            .get(&partition)
            .is_some_and(|route| route.link == Some(link))
    }

    /// Returns whether so much is in flight on a partition's link that a late response may mean
    /// only a slow network. Resending would then add to the load. The keepalive still finds a hung
    /// node.
    pub(super) fn is_loaded(&self, partition: u32) -> bool {
        let link = self.routes.get(&partition).and_then(|route| route.link);
        link.is_some_and(|id| self.links[&id].in_flight.bytes >= PROGRESS_BYTES)
    }

    /// Moves drained routes off their links, connects those that have something to send, and
    /// closes unused links.
    pub(super) fn connect_routes(&mut self) {
        let now = self.cluster.now();
        for (&partition, route) in &mut self.routes {
            if route.leaving && route.in_flight.batches == 0 {
                (route.link, route.leader_query) = (None, None);
            }
            if route.link.is_some() || route.ready.is_empty() || now < route.reconnect_at {
                continue;
            }
            let address = self.cluster.target(partition);
            let mut links = self.links.iter();
            let open = links.find(|(_, link)| !link.retired && link.stream.address == address);
            let id = open.map_or(self.last_link + 1, |(id, _)| *id);
            self.last_link = self.last_link.max(id);
            self.links.entry(id).or_insert_with(|| Link {
                window: self.windows.of_node(&self.cluster, &address),
                stream: AppendStream::open(&self.cluster, address, partition),
                in_flight: InFlight::default(),
                has_responded: false,
                retired: false,
            });
            (route.link, route.leaving, route.deposed) = (Some(id), false, false);
            route.trust_node(now);
        }
        self.links
            .retain(|id, _| self.routes.values().any(|route| route.link == Some(*id)));
    }

    /// Acts on the routes whose nodes have been silent for too long: leaves the node if another is
    /// known to lead, and otherwise asks who leads.
    pub(super) fn suspect_silent_nodes(&mut self) -> PoolEvent {
        let now = self.cluster.now();
        for (&partition, route) in &mut self.routes {
            let link = route.link.map(|id| &self.links[&id]);
            match link.filter(|link| route.suspects_at(link).is_some_and(|at| at <= now)) {
                None => route.leader_query = None,
                Some(_) if route.deposed => return self.lose_route(partition, DEPOSED),
                Some(link) => {
                    let suspect = || self.cluster.suspect(partition, &link.stream.address);
                    route.leader_query.get_or_insert_with(suspect);
                }
            }
        }
        PoolEvent::Other
    }

    /// Returns the time at which there is something to do, even if no [`PoolEvent`] arrives.
    pub(super) fn next_timer(&self) -> Option<Moment> {
        let timers = self.routes.values().flat_map(|route| {
            let resumes_at = match route.link {
                _ if route.ready.is_empty() => None,
                None => Some(route.reconnect_at),
                Some(_) => self.sends_at(route),
            };
            let suspects_at = route
                .link
                .and_then(|id| route.suspects_at(&self.links[&id]));
            let awaits_query = route.leader_query.is_some() && !route.deposed;
            [resumes_at, suspects_at.filter(|_| !awaits_query)]
        });
        timers.flatten().min()
    }

    /// Waits for the next news. Cancel safe.
    pub(super) async fn next(&mut self) -> PoolEvent {
        tokio::select! {
            (id, event) = next_event(&mut self.links, self.last_heard) => {
                self.last_heard = id;
                match event {
                    Ok(StreamEvent::Responses(responses)) => PoolEvent::Responses(id, responses),
                    Ok(StreamEvent::Leader(partition, leader)) => self.follow_hint(partition, &leader),
                    Ok(StreamEvent::Ready) => PoolEvent::Other,
                    Err(Broken::Refused(it)) => PoolEvent::Lost(self.lose_link(id, &it.message), Some(it)),
                    Err(Broken::Lost(why)) => PoolEvent::Lost(self.lose_link(id, &why), None),
                }
            }
            Ok(()) = self.leader_reports.changed() => self.follow_reports(),
        }
    }

    /// Sends a batch of `events`, for which there must be room.
    pub(super) fn send(&mut self, request: EncodedAppendRequest, events: usize) {
        let route = self
            .routes
            .get_mut(&request.partition)
            .expect("there is room");
        let link = route
            .link
            .and_then(|id| self.links.get_mut(&id))
            .expect("there is room");
        if route.in_flight.batches == 0 {
            route.trust_node(self.cluster.now());
        }
        if let Some(pace) = self.paces.get_mut(pace_key(&self.cluster, link)) {
            pace.note_batch(events, request.batch_bytes(), self.cluster.now());
        }
        self.batches_sent += 1;
        route.last_turn = self.batches_sent;
        for in_flight in [&mut route.in_flight, &mut link.in_flight] {
            in_flight.batches += 1;
            in_flight.bytes += request.batch_bytes();
        }
        link.stream.send(request);
    }

    /// Records a response, which shows that the partition is alive on its node. `sent` is the batch
    /// that it belongs to; its result adjusts the congestion window.
    pub(super) fn answered(
        &mut self,
        partition: u32,
        sent: Option<Sent>,
        refused_as: Option<Handling>,
    ) {
        let now = self.cluster.now();
        let Some((route, link)) = self.route_and_link(partition) else {
            return;
        };
        link.has_responded = true;
        route.trust_node(now);
        if refused_as.is_none() {
            route.probe_at = None;
            route.backoff.reset();
            route.hops = 0;
        }
        if let Some(sent) = sent {
            for in_flight in [&mut route.in_flight, &mut link.in_flight] {
                in_flight.batches -= 1;
                in_flight.bytes -= sent.bytes;
            }
            match refused_as {
                None => link
                    .window
                    .acknowledged(link.in_flight.batches, now - sent.at),
                Some(Handling::Overloaded) => link.window.refused(sent.at, now),
                Some(_) => {}
            }
        }
    }

    /// Slows the appends to a partition's node down if a quota has caused `refusal`.
    pub(super) fn heed_quota(&mut self, partition: u32, refusal: &Refusal) {
        if handling(refusal) == Handling::Quota
            && let Some(link) = self.routes.get(&partition).and_then(|route| route.link)
        {
            // Without jitter, the identity's connection with the lowest latency would take the
            // whole quota.
            let jitter = Moment::from_micros(self.cluster.next_seed() >> 48);
            let (node, now) = (
                pace_key(&self.cluster, &self.links[&link]),
                self.cluster.now(),
            );
            self.paces.retain(|_, pace| now < pace.end);
            self.paces
                .entry(node.to_owned())
                .or_default()
                .note_refusal(refusal, now + jitter);
        }
    }

    /// Backs a partition off after a refusal by a node that cannot reach its leader, and switches
    /// to a better node if there is one.
    pub(super) fn pause(&mut self, partition: u32, refusal: &Refusal) {
        let (cluster, now) = (Arc::clone(&self.cluster), self.cluster.now());
        if let Some((route, link)) = self.route_and_link(partition)
            && !route.leaving
            && route.probe_at.is_none_or(|at| at <= now)
        {
            let address = &link.stream.address;
            let delay = route.backoff.next(refusal.retry_after);
            route.probe_at = Some(now + delay);
            tracing::debug!(node = %address, partition, %refusal, ?delay, "appends pause");
            cluster.note_refusal(partition, address, refusal);
            link.retired |= link.stream.generation != cluster.generation(address);
            route.leaving = link.retired || cluster.target(partition) != *address;
        }
    }

    /// Leaves a node that forwards a partition's appends to `leader`.
    fn follow_hint(&mut self, partition: u32, leader: &str) -> PoolEvent {
        self.cluster.note_leader(partition, leader);
        let target = self.cluster.target(partition);
        if let Some((route, link)) = self.route_and_link(partition)
            && route.hops < HOPS
            && link.stream.address != target
        {
            route.hops += 1;
            route.leaving = true;
        }
        PoolEvent::Other
    }

    /// Ends the backoff of each partition whose leader is known, and redirects its route to that
    /// leader.
    fn follow_reports(&mut self) -> PoolEvent {
        for (partition, route) in &mut self.routes {
            if let Some(leader) = self.cluster.leader(*partition) {
                route.reconnect_at = Moment::ZERO;
                route.probe_at = route.probe_at.and(Some(Moment::ZERO));
                route.deposed = route
                    .link
                    .is_some_and(|id| self.links[&id].stream.address != leader);
                route.leaving |= route.deposed;
            }
        }
        PoolEvent::Other
    }

    /// Drops a link, records that its node has failed, and returns the partitions that used it.
    pub(super) fn lose_link(&mut self, id: LinkId, why: &str) -> Vec<u32> {
        let Some(link) = self.links.remove(&id) else {
            return Vec::new();
        };
        let (node, in_flight) = (&link.stream.address, link.in_flight.batches);
        tracing::info!(%node, why, in_flight, "append stream lost");
        self.cluster.failed(node);
        let routes = self
            .routes
            .iter_mut()
            .filter(|(_, route)| route.link == Some(id));
        let lost = routes.map(|(partition, route)| {
            route.lose_link(&link, self.cluster.now());
            *partition
        });
        lost.collect()
    }

    /// Abandons one partition's batches in flight. The node may still serve other partitions well,
    /// so they wait for their responses, and then continue on a new stream.
    pub(super) fn lose_route(&mut self, partition: u32, why: &str) -> PoolEvent {
        let Some(id) = self.routes.get(&partition).and_then(|route| route.link) else {
            return PoolEvent::Other;
        };
        if !self.cluster.is_partitioned() {
            return PoolEvent::Lost(self.lose_link(id, why), None);
        }
        let link = self.links.get_mut(&id).expect("a route's link is open");
        tracing::info!(node = %link.stream.address, partition, why, "moving the partition off this append stream");
        self.cluster.pass_over(partition, &link.stream.address);
        link.retired = true;
        for (other, route) in &mut self.routes {
            route.leaving |= route.link == Some(id);
            if *other == partition {
                route.lose_link(link, self.cluster.now());
            }
        }
        PoolEvent::Lost(vec![partition], None)
    }
}

/// Returns the key under which a link's pace is stored. Each leading node grants its own rate, so
/// the key is the node's address. With one partition the key is constant, so that the pace carries
/// over to the next leader.
fn pace_key<'a>(cluster: &Cluster, link: &'a Link) -> &'a str {
    if cluster.is_partitioned() {
        &link.stream.address
    } else {
        ""
    }
}

/// Waits for an event of any link, and prefers the links after `last`. Cancel safe.
async fn next_event(
    links: &mut BTreeMap<LinkId, Link>,
    last: LinkId,
) -> (LinkId, Result<StreamEvent, Broken>) {
    if links.is_empty() {
        return std::future::pending().await;
    }
    let heard = links.range(..=last).count();
    let mut events = Vec::with_capacity(links.len());
    for (&id, link) in links {
        events.push(Box::pin(async move { (id, link.stream.next().await) }));
    }
    events.rotate_left(heard);
    select_all(events).await.0
}
