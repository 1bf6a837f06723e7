//! The reasons why a cluster cannot be formed or joined.

use huntlog_raft::NodeId;

use crate::cluster::identity::IdentityFault;

/// The end of the advice to a node that can only join under a new id.
pub(super) const WITHOUT_QUORUM: &str = "Joining needs a quorum; without one, stop all nodes, keep every directory as it is, and name them in `huntlog-node restore --from`";

/// Error that keeps a node out of the configured cluster.
#[derive(Debug, thiserror::Error)]
pub enum FormationError {
    #[error(
        "the node at {address} belongs to cluster `{found}`, not `{expected}`; correct cluster.name or cluster.initial_members"
    )]
    OtherCluster {
        address: String,
        found: String,
        expected: String,
    },
    #[error(
        "the node at {address} says it is node {found}, the configuration says {expected}; correct cluster.initial_members"
    )]
    OtherNode {
        address: String,
        found: NodeId,
        expected: NodeId,
    },
    #[error(
        "the node at {address} has cluster.partitions = {found}, this node has {expected}; give all nodes the same number"
    )]
    Partitions {
        address: String,
        /// The peer's number.
        found: u32,
        /// The configured number.
        expected: u32,
    },
    #[error(
        "the node at {address} speaks peer protocol {found}, this release speaks {supported}; run the same release on all nodes before the cluster is formed"
    )]
    Protocol {
        address: String,
        found: u32,
        supported: u32,
    },
    #[error(
        "cluster {cluster_id} exists and knows node {node_id} with data directory {known_uuid}; this one is {own_uuid}: it was emptied or belongs to another node, or it is from the other side of a restore. Reusing the id could lose acknowledged events: start the node on its own directory, never on an older copy, or join under an id never used before. After a restore, keep all nodes of the old cluster stopped; with --plan, restore every node by the same plan before it starts. {WITHOUT_QUORUM}"
    )]
    Replaced {
        cluster_id: String,
        node_id: NodeId,
        known_uuid: String,
        own_uuid: String,
    },
    #[error(
        "cluster {cluster_id} exists and has no member {node_id}; an existing cluster is extended by adding a member: leave cluster.initial_members out, and use `huntctl member add`"
    )]
    NotAMember { cluster_id: String, node_id: NodeId },
    #[error(
        "the release of the node at {address} lacks feature level {need}, which this release needs; run the same release on all nodes before the cluster is formed"
    )]
    Outdated { address: String, need: u32 },
    #[error(
        "the initial members belong to two clusters, {0} and {1}; correct cluster.initial_members"
    )]
    Split(String, String),
    #[error(
        "this node has a restored data directory, so it must form the new cluster: give it the lowest id of the members, and start all others with empty data directories"
    )]
    Restored,
    #[error(transparent)]
    Storage(#[from] huntlog_storage::WriteError),
    #[error(transparent)]
    Identity(#[from] IdentityFault),
}
