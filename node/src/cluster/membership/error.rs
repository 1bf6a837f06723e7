//! Errors of changes to the members or the feature level.

use std::time::Duration;

use huntlog_ids::{PARTITIONS_MAX, Pool};
use huntlog_machine::LevelRange;
use huntlog_raft::{MemberNode, NodeId, PartitionId};

use crate::cluster::roster::quorum::QuorumLoss;
use crate::partition::ReadIndexError;

/// Error of a change to the members or the feature level. Nothing was changed, unless the
/// variant says otherwise.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MemberError {
    #[error("this node is not the leader of partition {0}")]
    NotLeader(PartitionId),
    /// The member to remove was the leader, so it has handed leadership over. The new leader
    /// must carry out the removal.
    #[error("node {leader} is now the leader")]
    HandedOver { leader: NodeId, node: MemberNode },
    #[error("leadership was not handed over before the removal: {0}")]
    NotHandedOver(String),
    #[error("another membership change is in progress")]
    InProgress,
    #[error(
        "node {id} is a member already, at {} for nodes and {} for clients, but the request gives {} and {}",
        known.0, known.1, wanted.0, wanted.1
    )]
    IdTaken {
        id: NodeId,
        /// The member's addresses, for nodes and for clients.
        known: (String, String),
        /// The addresses asked for.
        wanted: (String, String),
    },
    #[error("node id {0} belonged to a removed member")]
    IdRetired(NodeId),
    #[error("{address} is the address of node {by}")]
    AddressTaken { address: String, by: NodeId },
    #[error("the node at {address} has a copy of the data directory of node {by}")]
    DirectoryTaken { address: String, by: NodeId },
    #[error(
        "node {id} is known with data directory {known}, the one at {address} has {found}: it was emptied or replaced"
    )]
    Emptied {
        id: NodeId,
        address: String,
        known: String,
        found: String,
    },
    #[error("node {0} is not a member")]
    NotAMember(NodeId),
    #[error("node {0} is the only voter")]
    LastVoter(NodeId),
    #[error("the cluster has {limit} {what}, its limit")]
    TooMany {
        /// Voters or members.
        what: &'static str,
        limit: usize,
    },
    /// The node to be added does not respond.
    #[error("no node responds at {address}: {cause}")]
    Unreachable { address: String, cause: String },
    /// No node responds at the client address of the node to be added.
    #[error("no node responds at {address}, the client address of node {id}: {cause}")]
    ClientsFindNobody {
        id: NodeId,
        address: String,
        cause: String,
    },
    /// The node that responds is not the one expected.
    #[error("the node at {address} {what}")]
    WrongNode {
        address: String,
        /// The difference, in words.
        what: String,
    },
    #[error(
        "the disk of the node at {address} has {} MiB free, and partition 0, which every member keeps, needs {} MiB",
        free_bytes >> 20, needed_bytes.div_ceil(1 << 20)
    )]
    NoRoom {
        address: String,
        free_bytes: u64,
        /// The space that the copy takes.
        needed_bytes: u64,
    },
    /// The member does not respond.
    #[error("node {0} is not reachable")]
    Silent(NodeId),
    #[error(
        "the node at {address} reads feature level {levels}, and level {level} is active in this cluster"
    )]
    NewcomerLevel {
        address: String,
        levels: LevelRange,
        /// The level that is in force, or is about to be put in force.
        level: u32,
    },
    #[error(
        "feature level {need} cannot replace level {have}: {}",
        in_words(unable)
    )]
    LevelsDiffer {
        have: u32,
        /// The level to be put in force.
        need: u32,
        /// The members that do not support `need`: id, release, supported levels.
        unable: Vec<(NodeId, String, LevelRange)>,
    },
    /// The feature level cannot be raised while a membership change or another level change is
    /// in progress.
    #[error(
        "feature level {need} cannot replace level {have} while another membership or level change is in progress"
    )]
    LevelInProgress {
        /// The level in force, as far as this node knows.
        have: u32,
        /// The level to be put in force.
        need: u32,
    },
    /// The level in force is unknown: an earlier leader may have raised it.
    #[error(
        "this node has applied feature level {have}, and whether level {need} is active is not known: {cause}"
    )]
    LevelUnconfirmed {
        /// The level in force, as far as this node knows.
        have: u32,
        need: u32,
        cause: ReadIndexError,
    },
    /// The feature level cannot be raised, because a member does not respond.
    #[error(
        "feature level {need} cannot replace level {have} while members are unreachable: {}",
        silent.iter().map(|(id, why)| format!("node {id}, {why}")).collect::<Vec<_>>().join("; ")
    )]
    LevelSilent {
        have: u32,
        /// The level to be put in force.
        need: u32,
        silent: Vec<(NodeId, String)>,
    },
    #[error("node {id} has replicated the log up to index {matched} of {last}")]
    CatchingUp {
        /// The learner.
        id: NodeId,
        /// The last log index it is known to have; 0 for none.
        matched: u64,
        /// The leader's last index.
        last: u64,
    },
    #[error("{0}")]
    Unfit(&'static str),
    #[error(
        "{replicas} replicas need as many nodes, and the cluster would have {nodes} that are neither leaving nor down"
    )]
    TooFewNodes {
        /// The nodes that can have replicas.
        nodes: usize,
        replicas: u32,
    },
    /// The member is marked as leaving, and is removed once its replicas have moved.
    #[error("node {id} is leaving, and still has {replicas} replicas{}", .obstacle.as_ref().map(|it| format!(" ({it})")).unwrap_or_default())]
    Leaving {
        id: NodeId,
        /// The replicas that have yet to move.
        replicas: usize,
        obstacle: Option<String>,
    },
    #[error("the pool `{}` exists, with {} partitions, and cannot be resized", .0.name, .0.count)]
    PoolExists(Pool),
    #[error("a hunt's id already starts with `@{0}/`, and no hunt can move into a pool")]
    PrefixTaken(String),
    #[error(
        "the cluster has {total} partitions, and {count} more would exceed the limit of {PARTITIONS_MAX}"
    )]
    TooManyPartitions { total: u32, count: u32 },
    #[error("clients that do not know pools would miss the pool's events: {}", .0.join("; "))]
    OldConsumers(Vec<String>),
    #[error("the pool `{pool}` is not ready: {cause}")]
    PoolPending { pool: String, cause: String },
    #[error("{change} would lose quorum: {loss}")]
    QuorumLoss { change: String, loss: QuorumLoss },
    /// The change is in the log, and not known to be committed.
    #[error("the change was not finished within {} ms{}", .after.as_millis(), if .cause.is_empty() { String::new() } else { format!(": {cause}") })]
    Unfinished { after: Duration, cause: String },
}

fn in_words(unable: &[(NodeId, String, LevelRange)]) -> String {
    let words = unable.iter().map(|(id, release, levels)| {
        format!("node {id}, of release {release}, reads level {levels}")
    });
    words.collect::<Vec<_>>().join("; ")
}
