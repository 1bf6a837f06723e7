//! The types that openraft runs with, and their plain forms for the rest of the node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use huntlog_ids::{NodeId, PartitionId};
use openraft::vote::RaftLeaderId;

/// A node as every member knows it: its identity and its addresses.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MemberNode {
    /// The node's uuid, minted with its data directory: 32 hex digits.
    pub uuid: String,
    pub peer_address: String,
    pub client_address: String,
    /// Ids of removed members; see [`retired_ids`].
    pub retired_ids: BTreeSet<NodeId>,
    /// The member's row of the placement table; only in partition 0, once placement is on.
    pub assignment: Option<Box<Assignment>>,
    /// The new partitions whose first membership includes this member, until they have one; only
    /// in partition 0.
    pub founded_partitions: BTreeSet<PartitionId>,
}

impl MemberNode {
    /// Returns the node as a partition adds it: without what its entry in another one carries.
    #[must_use]
    pub fn bare(&self) -> Self {
        Self {
            uuid: self.uuid.clone(),
            peer_address: self.peer_address.clone(),
            client_address: self.client_address.clone(),
            ..Self::default()
        }
    }
}

/// A member as openraft stores it. openraft restarts a member's replication, and cancels its
/// snapshot transfer, whenever the node compares as changed. So only what a connection depends on
/// is compared, and not the placement table or the other data that the entry carries.
#[derive(Debug, Clone, Default, Eq)]
pub(crate) struct RaftNode(pub MemberNode);

impl PartialEq for RaftNode {
    fn eq(&self, Self(other): &Self) -> bool {
        self.0.uuid == other.uuid && self.0.peer_address == other.peer_address
    }
}

pub(super) fn raft_nodes(
    members: impl IntoIterator<Item = (NodeId, MemberNode)>,
) -> BTreeMap<NodeId, RaftNode> {
    let members = members.into_iter();
    members.map(|(id, node)| (id, RaftNode(node))).collect()
}

/// A member's row of the placement table. Every row repeats the cluster's settings, so that any
/// member can be removed.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Assignment {
    pub replicas: u32,
    /// The silence after which a node's replicas are rebuilt elsewhere; zero for never.
    pub heal_after: Duration,
    /// The partitions in which the member should vote.
    pub partitions: BTreeSet<PartitionId>,
    /// The member's `node.zone`, as it last reported it.
    pub zone: String,
    /// The member's `node.pools`, as it last reported them.
    pub pools: Vec<String>,
    /// Whether the member is removed once it has no replicas.
    pub leaving: bool,
    /// The member's retention, as it last reported it. Stored from feature level 11 on.
    pub retention: Option<huntlog_proto::peer::Retention>,
    /// The node that takes this leaving member's replicas. Stored from feature level 11 on.
    pub successor: Option<NodeId>,
}

/// Returns the ids of removed members, which are never reused. The list is a field in one
/// member's [`MemberNode`], so that the log and the snapshots carry it to every node. The log
/// entry that removes that member also moves the list to another member.
pub fn retired_ids<'a>(nodes: impl IntoIterator<Item = &'a MemberNode>) -> BTreeSet<NodeId> {
    nodes
        .into_iter()
        .flat_map(|node| &node.retired_ids)
        .copied()
        .collect()
}

/// A normal entry's payload, in the machine's encoding.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::Display)]
#[display("{} bytes", _0.len())]
pub(crate) struct EntryData(pub Bytes);

/// The machine's response to an applied entry; `None` for Raft's own entries.
#[derive(Debug, Clone)]
pub(crate) struct Response(pub Option<huntlog_machine::Applied>);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TypeConfig;

impl openraft::RaftTypeConfig for TypeConfig {
    type D = EntryData;
    type R = Response;
    type NodeId = NodeId;
    type Node = RaftNode;
    type Term = u64;
    type LeaderId = LeaderId;
    type Vote = openraft::impls::Vote<Self::LeaderId>;
    type Membership = Membership;
    type MembershipEdit = openraft::ChangeMembers<NodeId, RaftNode>;
    type Payload = openraft::EntryPayload<EntryData, Membership>;
    type Entry = openraft::impls::Entry<<Self::LeaderId as RaftLeaderId>::Committed, Self::Payload>;
    type Responder<T: Send + 'static> = Responder<T>;
    type Batch<T: Send + 'static> = openraft::impls::InlineBatch<T>;
    type AsyncRuntime = openraft::TokioRuntime;
    type ErrorSource = openraft::impls::BoxedErrorSource;
}

/// The receiver of openraft's response to an entry.
pub(crate) trait Waiting<T>: Send {
    /// Called once the entry is committed.
    fn committed(&mut self);
    /// Called with the response; `None` if openraft stops without responding.
    fn completed(self: Box<Self>, result: Option<T>);
}

/// A responder that calls its receiver on the task that produces the response, so that no
/// other task has to be woken.
pub(crate) struct Responder<T>(Option<Box<dyn Waiting<T>>>);

impl<T> Responder<T> {
    pub(super) fn new(waiting: impl Waiting<T> + 'static) -> Self {
        Self(Some(Box::new(waiting)))
    }
}

impl<C: openraft::RaftTypeConfig, T: 'static> openraft::raft::responder::Responder<C, T>
    for Responder<T>
{
    fn on_commit(&mut self, _: openraft::type_config::alias::LogIdOf<C>) {
        if let Some(waiting) = &mut self.0 {
            waiting.committed();
        }
    }

    fn on_complete(mut self, result: T) {
        if let Some(waiting) = self.0.take() {
            waiting.completed(Some(result));
        }
    }
}

impl<T> Drop for Responder<T> {
    fn drop(&mut self) {
        if let Some(waiting) = self.0.take() {
            waiting.completed(None);
        }
    }
}

/// One leadership: a term, and the node that leads in it.
pub(super) type LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, NodeId>;
/// The leader that proposed an entry, and the entry's index.
pub(super) type LogId = openraft::type_config::alias::LogIdOf<TypeConfig>;
/// A vote; see [`Ballot`].
pub(super) type Vote = openraft::type_config::alias::VoteOf<TypeConfig>;
pub(super) type Entry = openraft::type_config::alias::EntryOf<TypeConfig>;
pub(super) type Payload = openraft::type_config::alias::PayloadOf<TypeConfig>;
/// A membership, joint while it has two voter sets.
pub(super) type Membership = openraft::Membership<NodeId, RaftNode>;
/// A membership and the log id it was written at.
pub(super) type StoredMembership = openraft::type_config::alias::StoredMembershipOf<TypeConfig>;
/// The description of the state that a snapshot covers.
pub(super) type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<TypeConfig>;

/// Returns the size of `entries`. Raft's own entries are small and rare, so they are not counted.
pub(super) fn data_bytes(entries: &[Entry]) -> usize {
    let bytes = |entry: &Entry| match &entry.payload {
        Payload::Normal(data) => data.0.len(),
        Payload::Blank | Payload::Membership(_) => 0,
    };
    entries.iter().map(bytes).sum()
}

pub(super) fn raft_log_id(id: huntlog_ids::LogId) -> LogId {
    LogId {
        leader_id: LeaderId {
            term: id.term,
            node_id: id.node_id,
        },
        index: id.index,
    }
}

pub(super) fn plain_log_id(id: &LogId) -> huntlog_ids::LogId {
    huntlog_ids::LogId {
        term: id.leader_id.term,
        node_id: id.leader_id.node_id,
        index: id.index,
    }
}

/// A vote for a candidate in a term. Once a quorum has granted it, it identifies the leader
/// of that term. Later votes compare greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ballot {
    pub term: u64,
    pub node_id: NodeId,
    /// Whether a quorum has voted for the candidate.
    pub committed: bool,
}

/// Converts openraft's vote to its plain form.
pub(super) fn ballot(vote: &Vote) -> Ballot {
    Ballot {
        term: vote.leader_id.term,
        node_id: vote.leader_id.node_id,
        committed: vote.committed,
    }
}
