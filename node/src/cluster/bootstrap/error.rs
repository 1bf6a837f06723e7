//! The reasons why a cluster cannot be formed or joined.

use huntlog_raft::NodeId;

use crate::cluster::identity::IdentityFault;

/// The end of the advice to a node that can only join under a new id.
pub(super) const WITHOUT_QUORUM: &str = "Joining needs a quorum; without one, stop all nodes, keep every directory as it is, and name them in `huntlog-node restore --from`";

/// Error that keeps a node out of the configured cluster.
#[derive(Debug, thiserror::Error)]
pub enum FormationError {
    /// A peer belongs to a cluster of another name.
    #[error(
        "the node at {address} belongs to cluster `{found}`, not `{expected}`; correct cluster.name or cluster.initial_members"
    )]
    OtherCluster {
        /// The peer's address.
        address: String,
        /// The name of the peer's cluster.
        found: String,
        /// The configured name.
        expected: String,
    },
    /// A peer has another id than configured.
    #[error(
        "the node at {address} says it is node {found}, the configuration says {expected}; correct cluster.initial_members"
    )]
    OtherNode {
        /// The peer's address.
        address: String,
        /// The peer's id.
        found: NodeId,
        /// The configured id.
        expected: NodeId,
    },
    /// A peer is configured for another number of partitions.
    #[error(
        "the node at {address} has cluster.partitions = {found}, this node has {expected}; give all nodes the same number (releases before 0.4.0 always have 1)"
    )]
    Partitions {
        /// The peer's address.
        address: String,
        /// The peer's number.
        found: u32,
        /// The configured number.
        expected: u32,
    },
    /// A peer speaks another version of the peer protocol.
    #[error(
        "the node at {address} speaks peer protocol {found}, this release speaks {supported}; run the same release on all nodes before the cluster is formed"
    )]
    Protocol {
        /// The peer's address.
        address: String,
        /// The peer's version.
        found: u32,
        /// This node's version.
        supported: u32,
    },
    /// An existing cluster has a different data directory on record for this node's id.
    #[error(
        "cluster {cluster_id} exists and knows node {node_id} with data directory {known_uuid}; this one is {own_uuid}: it was emptied or belongs to another node, or it is from the other side of a restore. Reusing the id could lose acknowledged events: start the node on its own directory, never on an older copy, or join under an id never used before. After a restore, keep all nodes of the old cluster stopped; with --plan, restore every node by the same plan before it starts. {WITHOUT_QUORUM}"
    )]
    Replaced {
        /// The cluster.
        cluster_id: String,
        /// This node's id.
        node_id: NodeId,
        /// The uuid the cluster knows.
        known_uuid: String,
        /// This directory's uuid.
        own_uuid: String,
    },
    /// An existing cluster has no member with this node's id.
    #[error(
        "cluster {cluster_id} exists and has no member {node_id}; an existing cluster is extended by adding a member: leave cluster.initial_members out, and use `huntctl member add`"
    )]
    NotAMember {
        /// The cluster.
        cluster_id: String,
        /// This node's id.
        node_id: NodeId,
    },
    /// The initial members support no feature level in common.
    #[error(
        "the initial members have no feature level in common: {0}; run releases with a common level on all nodes"
    )]
    Levels(String),
    /// Two initial members belong to different clusters.
    #[error(
        "the initial members belong to two clusters, {0} and {1}; correct cluster.initial_members"
    )]
    Split(String, String),
    /// A restored directory would join a cluster that another node forms.
    #[error(
        "this node has a restored data directory, so it must form the new cluster: give it the lowest id of the members, and start all others with empty data directories"
    )]
    Restored,
    /// The restored log could not be written.
    #[error(transparent)]
    Storage(#[from] huntlog_storage::WriteError),
    /// The identity could not be written.
    #[error(transparent)]
    Identity(#[from] IdentityFault),
}
