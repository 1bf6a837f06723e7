//! The connections of a node to its peers.

use std::collections::BTreeMap;
use std::error::Error as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::FutureExt as _;
use futures::future::{BoxFuture, WeakShared};
use huntlog_ids::NodeId;
use huntlog_machine::LevelRange;
use huntlog_proto::peer::peer_service_client::PeerServiceClient;
use huntlog_proto::{keepalive, peer, resolver};
use parking_lot::{Mutex, RwLock};
use tokio::time::Instant;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

use crate::dial::{Dial, connect_lazy, is_refused};
use crate::heartbeats::BeatStream;
use crate::in_flight::InboundBudget;
use crate::limits;
use crate::slow_transfers::SlowTransfers;
use crate::types::MemberNode;

/// The version of the peer protocol. It is raised by a release whose messages the previous
/// release cannot understand.
pub const PROTOCOL_VERSION: u32 = 1;

/// This node's identity, as its peers check it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LocalIdentity {
    pub cluster_name: String,
    /// The cluster's id, minted when the cluster is formed; empty before.
    pub cluster_id: String,
    pub node_id: NodeId,
    pub node_uuid: String,
    /// The feature levels that this node's release reads.
    pub levels: LevelRange,
    pub partitions: u32,
}

/// The purpose of a connection to a peer. Each purpose has a connection of its own, so that
/// a full replication window or a snapshot never delays a heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Purpose {
    /// Streams of entries.
    Replication,
    /// Heartbeats, votes, read indexes, hellos.
    Control,
    Snapshot,
    /// Clients' requests on their way to the leader.
    Forward,
    /// Forwarded reads of data that only the peer stores. They flow only as fast as the clients
    /// read.
    Read,
    /// Workers' streams on their way to the leader.
    Work,
}

/// The connections of this node to its peers, shared by all partitions.
pub struct Peers {
    identity: RwLock<LocalIdentity>,
    dialer: Arc<dyn Dial>,
    /// The channels, each with the time of its creation.
    channels: Mutex<BTreeMap<Destination, (Channel, Instant)>>,
    beats: Mutex<BTreeMap<NodeId, BeatStream>>,
    /// The calls of [`Self::refuses`] that are in flight.
    probes: Mutex<BTreeMap<NodeId, WeakShared<BoxFuture<'static, bool>>>>,
    has_several: AtomicBool,
    /// The peers for which this node's latest request failed.
    lost: Mutex<BTreeMap<NodeId, Lost>>,
    pub(crate) inbound: InboundBudget,
    /// The slow transfers that are arriving from peers.
    pub slow_transfers: SlowTransfers,
}

/// The address, the expected peer and the purpose of a connection.
type Destination = (String, Option<NodeId>, Purpose);

/// The reason why a peer does not respond.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Lost {
    /// The peer is unreachable, busy or starting.
    Away,
    /// The peer rejects this node's requests because the cluster, the data directory or the
    /// protocol version does not match.
    Refusing,
}

/// Describes a failed call to `address`. A transport's status says little without its root cause.
pub fn describe_failure(address: &str, status: &Status) -> String {
    let mut text = status.message().to_owned();
    let causes = std::iter::successors(status.source(), |&cause| cause.source());
    if let Some(root) = causes.last().map(ToString::to_string)
        && !text.contains(&root)
    {
        text = format!("{text}: {root}");
    }
    resolver::explain(address, &text)
}

impl Peers {
    /// Creates the connections over `dialer`. Each connects on first use.
    pub fn new(identity: LocalIdentity, dialer: Arc<dyn Dial>) -> Self {
        Self {
            has_several: AtomicBool::new(identity.partitions > 1),
            identity: RwLock::new(identity),
            dialer,
            beats: Mutex::default(),
            probes: Mutex::default(),
            channels: Mutex::new(BTreeMap::new()),
            lost: Mutex::default(),
            inbound: InboundBudget::default(),
            slow_transfers: SlowTransfers::default(),
        }
    }

    /// Limits the entries that this node has received from its leaders and not yet synced.
    #[must_use]
    pub fn with_inbound_bytes(self, bytes: usize) -> Self {
        Self {
            inbound: InboundBudget::new(bytes),
            ..self
        }
    }

    pub fn identity(&self) -> LocalIdentity {
        self.identity.read().clone()
    }

    /// Sets the cluster's id, once the cluster has been formed.
    pub fn set_cluster_id(&self, cluster_id: &str) {
        cluster_id.clone_into(&mut self.identity.write().cluster_id);
    }

    /// Returns the header of a request to `target`, which is reached at `node`.
    pub fn header(&self, target: NodeId, node: &MemberNode) -> peer::Header {
        let identity = self.identity.read();
        peer::Header {
            protocol_version: PROTOCOL_VERSION,
            cluster_id: identity.cluster_id.clone(),
            from_node_id: identity.node_id.0,
            from_node_uuid: identity.node_uuid.clone(),
            to_node_id: target.0,
            to_node_uuid: node.uuid.clone(),
            feature_level_max: identity.levels.max,
        }
    }

    /// Returns the connection to `address` for `purpose`; it connects, and reconnects, by
    /// itself. `peer` is as in [`Dial::dial`].
    ///
    /// # Errors
    /// When `address` is not a `host:port`.
    pub fn channel(
        &self,
        peer: Option<NodeId>,
        address: &str,
        purpose: Purpose,
    ) -> Result<Channel, tonic::transport::Error> {
        let mut channels = self.channels.lock();
        let destination = (address.to_owned(), peer, purpose);
        if let Some((channel, _)) = channels.get(&destination) {
            return Ok(channel.clone());
        }
        let channel = self.new_channel(peer, address, purpose)?;
        channels.insert(destination, (channel.clone(), Instant::now()));
        Ok(channel)
    }

    /// Does the same as [`Self::channel`], but the connection is not shared.
    pub fn new_channel(
        &self,
        peer: Option<NodeId>,
        address: &str,
        purpose: Purpose,
    ) -> Result<Channel, tonic::transport::Error> {
        let (stream_window_bytes, connection_window_bytes) = match purpose {
            Purpose::Read => (
                limits::FORWARDED_READ_WINDOW_BYTES,
                limits::FORWARDED_READS_WINDOW_BYTES,
            ),
            Purpose::Work => (
                limits::FORWARDED_READ_WINDOW_BYTES,
                limits::FORWARDED_WORK_WINDOW_BYTES,
            ),
            _ => (
                limits::PEER_STREAM_WINDOW_BYTES,
                limits::PEER_CONNECTION_WINDOW_BYTES,
            ),
        };
        let endpoint = Endpoint::from_shared(format!("http://{address}"))?
            .connect_timeout(limits::PEER_CONNECT_TIMEOUT)
            .tcp_nodelay(true)
            .http2_keep_alive_interval(limits::PEER_KEEPALIVE_INTERVAL)
            .keep_alive_timeout(keepalive::PING_TIMEOUT)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(stream_window_bytes)
            .initial_connection_window_size(connection_window_bytes);
        let is_corked = matches!(purpose, Purpose::Replication | Purpose::Control) && self.corks();
        Ok(connect_lazy(
            &endpoint,
            self.dialer.clone(),
            peer,
            is_corked,
        ))
    }

    /// Drops the connections to `address`, where the wrong node has responded. The next request
    /// resolves the name and connects again. Requests in flight continue.
    pub fn reconnect(&self, address: &str) {
        self.channels.lock().retain(|(known, ..), (_, created)| {
            known != address || created.elapsed() < limits::PEER_RECONNECT_PAUSE
        });
    }

    /// Whether Raft's connections are [`crate::Corked`]. A single partition has nothing to combine.
    pub fn corks(&self) -> bool {
        self.has_several.load(Ordering::Relaxed)
    }

    /// Notes that the node has pools, so that new connections are corked.
    pub fn note_pools(&self) {
        self.has_several.store(true, Ordering::Relaxed);
    }

    /// Returns the stream of heartbeats to `peer`. Opens a new one if the last has ended.
    pub(crate) fn beat_stream(
        &self,
        peer: NodeId,
        node: &MemberNode,
    ) -> Result<BeatStream, tonic::transport::Error> {
        let mut streams = self.beats.lock();
        if let Some(stream) = streams.get(&peer).filter(|stream| stream.is_open()) {
            return Ok(stream.clone());
        }
        let client = self.client(peer, &node.peer_address, Purpose::Control)?;
        let stream = BeatStream::open(client, self.header(peer, node));
        streams.insert(peer, stream.clone());
        Ok(stream)
    }

    /// Returns whether the port of `peer` refuses a new connection. Partitions that ask at the same
    /// time share one attempt, since a peer that is alive pays for a handshake.
    pub(crate) async fn refuses(&self, peer: NodeId, address: &str) -> bool {
        let probe = {
            let mut probes = self.probes.lock();
            let running = probes.get(&peer).and_then(WeakShared::upgrade);
            let probe = running.unwrap_or_else(|| {
                let probe = is_refused(self.dialer.clone(), peer, address.to_owned());
                probe.boxed().shared()
            });
            probes.extend(probe.downgrade().map(|probe| (peer, probe)));
            probe
        };
        probe.await
    }

    /// Logs a change in a peer's state: it becomes unreachable, refuses this node, or responds
    /// again. Repeated failures of the same kind are not logged.
    pub(crate) fn note_response(&self, peer: NodeId, node: &MemberNode, failed: Option<&Status>) {
        let address = &node.peer_address;
        let mut lost = self.lost.lock();
        let Some(status) = failed else {
            if lost.remove(&peer).is_some() {
                tracing::info!(peer = peer.0, address, "a peer is reachable again");
            }
            return;
        };
        let how = match status.code() {
            // The refusal comes from one partition, not from the peer as a whole.
            Code::Aborted => return,
            Code::FailedPrecondition => Lost::Refusing,
            _ => Lost::Away,
        };
        if matches!(
            status.code(),
            Code::FailedPrecondition | Code::Unimplemented
        ) {
            self.reconnect(address);
        }
        if lost.insert(peer, how) == Some(how) {
            return;
        }
        let reason = describe_failure(address, status);
        match how {
            Lost::Refusing => {
                tracing::error!(peer = peer.0, address, reason, "a peer refuses this node")
            }
            Lost::Away => {
                tracing::warn!(peer = peer.0, address, reason, "a peer cannot be reached")
            }
        }
    }

    /// Drops the connections and the state of `peer`, which is no longer a member. Its
    /// replacement may have the same address.
    pub fn forget(&self, peer: NodeId) {
        self.lost.lock().remove(&peer);
        self.beats.lock().remove(&peer);
        self.probes.lock().remove(&peer);
        self.channels
            .lock()
            .retain(|(_, known, _), _| *known != Some(peer));
    }

    /// Returns a client of the peer service of `peer`, at `address`.
    ///
    /// # Errors
    /// When `address` is not a `host:port`.
    pub fn client(
        &self,
        peer: NodeId,
        address: &str,
        purpose: Purpose,
    ) -> Result<PeerServiceClient<Channel>, tonic::transport::Error> {
        Ok(
            PeerServiceClient::new(self.channel(Some(peer), address, purpose)?)
                .max_decoding_message_size(limits::PEER_MESSAGE_BYTES_MAX)
                .max_encoding_message_size(limits::PEER_MESSAGE_BYTES_MAX),
        )
    }
}
