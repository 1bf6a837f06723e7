//! The identity kept in a data directory.

use std::collections::BTreeMap;

use huntlog_machine::{FIRST_LEVEL, LevelRange};
use huntlog_proto::peer;
use huntlog_raft::{
    LocalIdentity, MemberNode, NodeId, member_from_proto, member_to_proto, restored,
};
use huntlog_storage::{Identity, IdentityError, Storage};
use parking_lot::Mutex;
use prost::Message as _;

/// Error of a data directory that the configured node cannot use.
#[derive(Debug, thiserror::Error)]
pub enum IdentityFault {
    #[error(
        "the data directory belongs to {field} {found}, the configuration says {configured}; point node.data_dir at this node's own directory, or correct the configuration"
    )]
    Foreign {
        field: &'static str,
        found: String,
        configured: String,
    },
    #[error(
        "this node's cluster was formed with cluster.partitions = {found}, the configuration says {configured}; the number cannot be changed: set it to {found}, and add partitions for new hunts with `huntctl pool add`"
    )]
    Partitions { found: u32, configured: u32 },
    #[error("the members in the data directory do not decode: {0}; restore the identity file")]
    Members(#[from] prost::DecodeError),
    #[error(transparent)]
    Save(#[from] IdentityError),
}

/// This node's identity, kept on disk.
pub struct NodeIdentity {
    storage: Storage,
    levels: LevelRange,
    partitions: u32,
    /// The current identity. This lock is never held during a disk write, because some tasks
    /// that take it must not wait for the disk.
    current: Mutex<Identity>,
    /// Locked while a new identity is written.
    writing: Mutex<()>,
}

impl IdentityFault {
    /// Returns whether the fault is permanent, so that this node cannot use the directory as it
    /// is. A failed write does not count as permanent.
    pub(crate) fn is_lasting(&self) -> bool {
        !self.is_unwritten() && !matches!(self, Self::Save(IdentityError::Fatal(_)))
    }

    /// Returns whether the only fault is a failed write, which may succeed later.
    pub(super) fn is_unwritten(&self) -> bool {
        matches!(self, Self::Save(IdentityError::Io { .. }))
    }
}

/// Reads the directory's identity, or mints one for a fresh directory.
///
/// # Errors
/// When the directory belongs to another node or cluster, or when its cluster has a different
/// number of `partitions`.
pub fn load_or_mint(
    storage: &Storage,
    cluster_name: &str,
    node_id: NodeId,
    levels: LevelRange,
    partitions: u32,
) -> Result<NodeIdentity, IdentityFault> {
    let identity = match storage.identity() {
        Some(identity) => identity,
        None => mint(storage, cluster_name, node_id, 0)?,
    };
    let foreign = |field, found: &dyn ToString, configured: &dyn ToString| IdentityFault::Foreign {
        field,
        found: found.to_string(),
        configured: configured.to_string(),
    };
    if identity.node_id != node_id {
        return Err(foreign("node id", &identity.node_id, &node_id));
    }
    if identity.cluster_name != cluster_name {
        return Err(foreign("cluster", &identity.cluster_name, &cluster_name));
    }
    let adoption = peer::AdoptRequest::decode(identity.members.clone())?;
    // An old directory with one partition does not store the number.
    let found = adoption.partition_count.max(1);
    let has_log = !identity.cluster_id.is_empty() || is_restored(storage);
    if has_log && found != partitions {
        return Err(IdentityFault::Partitions {
            found,
            configured: partitions,
        });
    }
    Ok(NodeIdentity {
        partitions,
        storage: storage.clone(),
        levels,
        current: Mutex::new(identity),
        writing: Mutex::new(()),
    })
}

/// Gives a new directory an identity that belongs to no cluster yet. `partition_count` is 0 unless
/// the directory gets a log before it gets a cluster.
pub(crate) fn mint(
    storage: &Storage,
    cluster_name: &str,
    node_id: NodeId,
    partition_count: u32,
) -> Result<Identity, IdentityError> {
    let adoption = peer::AdoptRequest {
        partition_count,
        ..peer::AdoptRequest::default()
    };
    let identity = Identity {
        cluster_id: String::new(),
        cluster_name: cluster_name.to_owned(),
        node_id,
        node_uuid: new_uuid(),
        members: adoption.encode_to_vec().into(),
    };
    storage.save_identity(&identity)?;
    Ok(identity)
}

/// Gives a new directory the identity that a restore has planned for it among `members`.
pub(crate) fn mint_member(
    storage: &Storage,
    (cluster_name, cluster_id): (&str, &str),
    node_id: NodeId,
    partition_count: u32,
    members: &BTreeMap<NodeId, MemberNode>,
) -> Result<(), IdentityError> {
    let bare = |(id, node): (&NodeId, &MemberNode)| member_to_proto(*id, &node.bare());
    let adoption = peer::AdoptRequest {
        partition_count,
        members: members.iter().map(bare).collect(),
        // The node must not found the partitions that are placed elsewhere.
        exists: true,
        ..peer::AdoptRequest::default()
    };
    storage.save_identity(&Identity {
        cluster_id: cluster_id.to_owned(),
        cluster_name: cluster_name.to_owned(),
        node_id,
        node_uuid: members[&node_id].uuid.clone(),
        members: adoption.encode_to_vec().into(),
    })
}

fn is_restored(storage: &Storage) -> bool {
    let mut partitions = storage.partitions().into_iter();
    partitions.any(|id| restored::awaits_members(&storage.partition(id)))
}

pub(crate) fn new_uuid() -> String {
    uuid::Uuid::new_v4().simple().to_string()
}

impl NodeIdentity {
    /// Returns the identity that peers check.
    pub fn local(&self) -> LocalIdentity {
        let identity = self.current.lock();
        LocalIdentity {
            cluster_name: identity.cluster_name.clone(),
            cluster_id: identity.cluster_id.clone(),
            node_id: identity.node_id,
            node_uuid: identity.node_uuid.clone(),
            levels: self.levels,
            partitions: self.partitions,
        }
    }

    pub(crate) fn formed(&self) -> bool {
        !self.current.lock().cluster_id.is_empty()
    }

    /// Returns whether a restore has written this directory, and its cluster has yet to be formed.
    /// The node must then be the one that forms it, or other entries would get its log's ids.
    pub(crate) fn is_restored(&self) -> bool {
        is_restored(&self.storage)
    }

    /// Returns the members last written to the directory: those that formed the cluster, or
    /// those that the log named later.
    pub fn members(&self) -> Result<BTreeMap<NodeId, MemberNode>, IdentityFault> {
        let message = self.adoption()?;
        Ok(message.members.into_iter().map(member_from_proto).collect())
    }

    /// Returns whether this node was added to a cluster that already existed. Such a node
    /// never forms the cluster.
    pub(crate) fn was_added(&self) -> Result<bool, IdentityFault> {
        Ok(self.adoption()?.exists)
    }

    /// Returns the feature level at which the cluster was formed, or the first level if
    /// this node does not know it. The cluster's first leader puts that level in force.
    pub(crate) fn founding_level(&self) -> Result<u32, IdentityFault> {
        Ok(self.adoption()?.feature_level.max(FIRST_LEVEL))
    }

    fn adoption(&self) -> Result<peer::AdoptRequest, IdentityFault> {
        let bytes = self.current.lock().members.clone();
        Ok(peer::AdoptRequest::decode(bytes)?)
    }

    /// Records on disk that the node belongs to a cluster. If `exists` is set, the node is
    /// being added to an existing cluster. Otherwise the cluster is being formed from `members`
    /// at `founding_level`. Idempotent. A recorded founding level is never lowered, since not
    /// every caller knows it.
    ///
    /// # Errors
    /// When the directory already belongs to another cluster.
    pub(crate) fn join(
        &self,
        cluster_id: &str,
        members: Vec<peer::MemberNode>,
        exists: bool,
        founding_level: u32,
    ) -> Result<(), IdentityFault> {
        let _writing = self.writing.lock();
        let founding_level = founding_level.max(self.founding_level()?);
        let current = self.current.lock().clone();
        if !current.cluster_id.is_empty() && current.cluster_id != cluster_id {
            return Err(IdentityFault::Foreign {
                field: "cluster id",
                found: current.cluster_id,
                configured: cluster_id.to_owned(),
            });
        }
        let stored = self.adoption()?;
        let is_new = current.cluster_id.is_empty() && !self.is_restored();
        let message = peer::AdoptRequest {
            alone: members.len() == 1 && (is_new || stored.alone),
            partition_count: self.partitions,
            members,
            exists,
            feature_level: founding_level,
            ..stored
        };
        let joined = Identity {
            cluster_id: cluster_id.to_owned(),
            members: message.encode_to_vec().into(),
            ..current.clone()
        };
        if joined != current {
            self.storage.save_identity(&joined)?;
            *self.current.lock() = joined;
        }
        Ok(())
    }

    /// Returns whether this node has formed an empty cluster by itself, which has never grown.
    pub(crate) fn is_alone(&self) -> bool {
        self.adoption().is_ok_and(|adoption| adoption.alone)
    }

    /// Records on disk that a cluster knows this node with another directory. Blocks.
    pub(crate) fn keep_mismatch(&self, mismatch: UuidMismatch) -> Result<(), IdentityFault> {
        self.update(|adoption| {
            adoption.former_cluster_id = mismatch.cluster_id;
            adoption.former_node_uuid = mismatch.known_uuid;
        })
    }

    pub(crate) fn kept_mismatch(&self) -> Result<Option<UuidMismatch>, IdentityFault> {
        let adoption = self.adoption()?;
        Ok(
            (!adoption.former_cluster_id.is_empty()).then_some(UuidMismatch {
                cluster_id: adoption.former_cluster_id,
                known_uuid: adoption.former_node_uuid,
            }),
        )
    }

    pub(super) fn first_nodes(&self) -> Vec<peer::MemberNode> {
        self.adoption().unwrap_or_default().first_nodes
    }

    /// Stores the other nodes that have listed only themselves as initial members. Blocks.
    pub(crate) fn keep_first_nodes(
        &self,
        nodes: Vec<peer::MemberNode>,
    ) -> Result<(), IdentityFault> {
        self.update(|adoption| adoption.first_nodes = nodes)
    }

    fn update(&self, change: impl FnOnce(&mut peer::AdoptRequest)) -> Result<(), IdentityFault> {
        let _writing = self.writing.lock();
        let mut adoption = self.adoption()?;
        change(&mut adoption);
        let mut identity = self.current.lock().clone();
        identity.members = adoption.encode_to_vec().into();
        self.storage.save_identity(&identity)?;
        *self.current.lock() = identity;
        Ok(())
    }

    /// Stores the log's current members on disk. At its next start, this node asks them what
    /// they remember of it. Blocks.
    pub(crate) fn keep_members(
        &self,
        members: &BTreeMap<NodeId, MemberNode>,
    ) -> Result<(), IdentityFault> {
        let cluster_id = self.current.lock().cluster_id.clone();
        let exists = self.was_added()?;
        let members = members
            .iter()
            .map(|(id, node)| member_to_proto(*id, node))
            .collect();
        self.join(&cluster_id, members, exists, FIRST_LEVEL)
    }
}

/// A cluster that has a different data directory on record for this node's id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct UuidMismatch {
    pub cluster_id: String,
    pub known_uuid: String,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "node {node_id} was removed from cluster {cluster_id}; its id and its data directory cannot be reused: to bring this machine back, give it an empty data directory and a node id never used before, and add it"
)]
pub struct RemovedFromCluster {
    pub node_id: NodeId,
    pub cluster_id: String,
}

impl RemovedFromCluster {
    pub(in crate::cluster) fn of(identity: &NodeIdentity) -> Self {
        let own = identity.local();
        Self {
            node_id: own.node_id,
            cluster_id: own.cluster_id,
        }
    }
}
