//! A node's view of its cluster: its own identity and its peers. Also validates the headers of
//! the peers' messages.

use std::collections::BTreeMap;
use std::sync::Arc;

use huntlog_machine::release_of;
use huntlog_proto::peer;
use huntlog_raft::{NodeId, PROTOCOL_VERSION, PartitionId, PeerRaft, Peers};
use huntlog_storage::Storage;
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::Status;

use super::identity::{NodeIdentity, UuidMismatch};
use super::liveness::Liveness;
use super::peer_memory::PeerMemory;
use crate::partition::{Absent, LogClock, Partition, Partitions, Room};
use crate::telemetry::{Health, Metrics};

/// The facts about this node that it reports to the others, besides its identity.
pub(crate) struct OwnNode {
    /// This node's peer address in `cluster.initial_members`, if that lists no other node.
    pub sole_address: Option<String>,
    pub zone: String,
    pub pools: Vec<String>,
    pub retention: peer::Retention,
    pub storage: Storage,
    pub room: Arc<Room>,
    pub disk: Mutex<Option<peer::DiskReport>>,
    pub clock: Arc<LogClock>,
    pub health: Health,
    pub metrics: Arc<Metrics>,
    /// Writes a decision and its reason to the audit log.
    pub audit: Box<dyn Fn(String, String) + Send + Sync>,
}

/// A node's knowledge of itself and its cluster.
pub(crate) struct ClusterState {
    identity: Arc<NodeIdentity>,
    peers: Arc<Peers>,
    partitions: Arc<Partitions>,
    adopted: watch::Sender<u64>,
    otherwise: watch::Sender<Option<UuidMismatch>>,
    forming: tokio::sync::Mutex<()>,
    memory: Arc<PeerMemory>,
    liveness: Liveness,
    /// The nodes that are known to have listed only themselves as initial members, by id.
    first_nodes: Mutex<BTreeMap<u64, peer::MemberNode>>,
    own: OwnNode,
}

impl ClusterState {
    /// Creates the state of a node that runs `partitions`. The node responds to hello and adoption
    /// requests even before the partitions have started.
    pub(crate) fn new(
        identity: Arc<NodeIdentity>,
        peers: Arc<Peers>,
        partitions: Arc<Partitions>,
        own: OwnNode,
    ) -> Self {
        let itself = own
            .sole_address
            .clone()
            .map(|peer_address| peer::MemberNode {
                node_id: identity.local().node_id.0,
                node_uuid: identity.local().node_uuid,
                peer_address,
                ..peer::MemberNode::default()
            });
        let first_nodes = identity.first_nodes().into_iter().chain(itself);
        Self {
            first_nodes: Mutex::new(first_nodes.map(|it| (it.node_id, it)).collect()),
            own,
            identity,
            peers,
            partitions,
            adopted: watch::Sender::new(0),
            otherwise: watch::Sender::new(None),
            forming: tokio::sync::Mutex::new(()),
            memory: Arc::default(),
            liveness: Liveness::default(),
        }
    }

    /// Returns this node's record of the other nodes' progress.
    pub(crate) fn memory(&self) -> &Arc<PeerMemory> {
        &self.memory
    }

    /// Returns what the other nodes have reported in their hellos.
    pub(crate) fn liveness(&self) -> &Liveness {
        &self.liveness
    }

    pub(crate) fn first_nodes(&self) -> Vec<peer::MemberNode> {
        self.first_nodes.lock().values().cloned().collect()
    }

    /// Adds the first nodes that a member has named.
    pub(super) fn note_first_nodes(&self, named: &[peer::MemberNode]) {
        let mut known = self.first_nodes.lock();
        for node in named {
            known.entry(node.node_id).or_insert_with(|| node.clone());
        }
    }

    /// Returns a watch that changes whenever the node has become a member of a cluster.
    pub(crate) fn adopted(&self) -> watch::Receiver<u64> {
        self.adopted.subscribe()
    }

    /// Announces that the node belongs to a cluster.
    pub(crate) fn announce_adoption(&self) {
        self.adopted.send_modify(|times| *times += 1);
    }

    /// Returns a watch that is set when a cluster has recorded a different data directory for
    /// this node's id. The watch is set only while this node belongs to no cluster, or is alone in
    /// one that it has formed.
    pub(crate) fn uuid_mismatch(&self) -> watch::Receiver<Option<UuidMismatch>> {
        self.otherwise.subscribe()
    }

    /// Returns the lock that is held while a cluster is formed.
    pub(super) fn forming(&self) -> &tokio::sync::Mutex<()> {
        &self.forming
    }

    pub(crate) fn own(&self) -> &OwnNode {
        &self.own
    }

    pub(crate) fn identity(&self) -> &Arc<NodeIdentity> {
        &self.identity
    }

    pub(crate) fn peers(&self) -> &Arc<Peers> {
        &self.peers
    }

    /// Sets [`Self::uuid_mismatch`] if the hello names this node's id together with another data
    /// directory's uuid.
    ///
    /// A hello does not prove which cluster is the right one: its sender may be left over from an
    /// abandoned cluster. So a node ignores it if it was restored, or has ever had a peer.
    pub(crate) fn note_greeting(&self, asker: &peer::HelloRequest) {
        let own = self.identity.local();
        let may_be_emptied = || match own.cluster_id.is_empty() {
            true => !self.identity.is_restored(),
            false => self.identity.is_alone() && !planted!(FormerPeersIgnored),
        };
        // The address of a removed node may be another cluster's by now.
        let address = asker.to_first_node_address.as_str();
        let meant = (address.is_empty() || self.own.sole_address.as_deref() == Some(address))
            && asker.cluster_id != own.cluster_id
            && asker.cluster_name == own.cluster_name
            && !asker.cluster_id.is_empty()
            && asker.to_node_id == own.node_id.0
            && !asker.to_node_uuid.is_empty();
        if meant && asker.to_node_uuid != own.node_uuid && may_be_emptied() {
            self.otherwise.send_replace(Some(UuidMismatch {
                cluster_id: asker.cluster_id.clone(),
                known_uuid: asker.to_node_uuid.clone(),
            }));
        }
    }

    pub(crate) fn partitions(&self) -> &Arc<Partitions> {
        &self.partitions
    }

    pub(crate) fn partition(&self, id: PartitionId) -> Result<Arc<Partition>, Status> {
        self.partitions.get(id).map_err(|absent| match absent {
            Absent::Starting => Status::unavailable("this node is starting; retry"),
            Absent::Quarantined => Status::aborted(format!("this node has stopped partition {id}")),
            // The peer may have learnt of a pool sooner than this node.
            Absent::Joining | Absent::Unknown if id.0 < huntlog_ids::PARTITIONS_MAX => {
                Status::aborted(format!("this node does not run partition {id} yet"))
            }
            Absent::Joining | Absent::Unknown => {
                Status::failed_precondition(format!("this node has no partition {id}"))
            }
        })
    }

    /// Returns the partition's Raft, for a request that is meant for this node.
    pub(crate) fn raft(
        &self,
        header: Option<&peer::Header>,
        partition: PartitionId,
    ) -> Result<PeerRaft, Status> {
        let partition = self.partition(partition)?;
        self.check(header, &partition)?;
        if planted!(DormantReplicaDeaf) && partition.is_dormant() && partition.is_founded() {
            return Err(Status::aborted("the replica is dormant"));
        }
        Ok(partition.raft().peer_raft().clone())
    }

    /// Returns the header, if the request is from a peer and meant for this node. The error is
    /// ABORTED if the refusal concerns only this partition.
    pub(crate) fn check<'h>(
        &self,
        header: Option<&'h peer::Header>,
        partition: &Partition,
    ) -> Result<&'h peer::Header, Status> {
        let refuse = |reason: String| Err(Status::failed_precondition(reason));
        let header = header.ok_or_else(|| Status::invalid_argument("the request has no header"))?;
        let own = self.peers.identity();
        if header.protocol_version != PROTOCOL_VERSION {
            return refuse(format!(
                "peer protocol {} is not {PROTOCOL_VERSION}, this node's",
                header.protocol_version
            ));
        }
        if header.cluster_id != own.cluster_id {
            return refuse(format!(
                "the sender is of cluster {}, this node of {}",
                header.cluster_id, own.cluster_id
            ));
        }
        if header.to_node_id != own.node_id.0 || header.to_node_uuid != own.node_uuid {
            return refuse(format!(
                "the request is for node {} ({}), this is node {} ({})",
                header.to_node_id, header.to_node_uuid, own.node_id, own.node_uuid
            ));
        }
        let need = partition.level().max(partition.lowest_served_level());
        if header.feature_level_max < need {
            return refuse(format!(
                "the sender's release lacks feature level {need}, which this node needs; run release {} or a newer one on node {}",
                release_of(need).unwrap_or_default(),
                header.from_node_id
            ));
        }
        match partition
            .raft()
            .state()
            .node(NodeId(header.from_node_id))
            .cloned()
        {
            None if partition
                .raft()
                .state()
                .committed_members()
                .has_removed(NodeId(header.from_node_id)) =>
            {
                let sender = NodeId(header.from_node_id);
                match self.partitions.have_removed(sender) {
                    true => refuse(format!("node {sender} was removed from the cluster")),
                    false => Err(Status::aborted(format!(
                        "node {sender} has left partition {}",
                        partition.id()
                    ))),
                }
            }
            Some(known) if known.uuid != header.from_node_uuid => refuse(format!(
                "node {} is known with data directory {}, the sender has {}",
                header.from_node_id, known.uuid, header.from_node_uuid
            )),
            // An unknown sender may be the leader that adds this node.
            _ => Ok(header),
        }
    }
}
