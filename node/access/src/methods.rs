//! The one table of methods, with the permission that each needs and the scopes that limit it.

use serde::Deserialize;

use Permission::{
    Administer, Backup, Connect, Operate, Peer, Produce, Read, ReadAnswers, Watch, Work,
};
use Scopes::{Both, Hunts, Neither, OnlyUnlimited, Sessions};

/// The one method that needs more than its rule: see [`crate::Identity::decide_call`].
pub(crate) const AMEND: &str = "huntlog.v1.AmendmentService/Amend";

/// Every gRPC method that a node serves, sorted. A method that is missing here is refused.
#[rustfmt::skip]
pub const METHODS: &[(&str, Rule)] = &[
    ("grpc.health.v1.Health/Check", Rule(Connect, Neither)),
    ("grpc.health.v1.Health/List", Rule(Connect, Neither)),
    ("grpc.health.v1.Health/Watch", Rule(Connect, Neither)),
    ("grpc.reflection.v1.ServerReflection/ServerReflectionInfo", Rule(Connect, Neither)),
    ("grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo", Rule(Connect, Neither)),
    ("huntlog.peer.v1.PeerService/Adopt", Rule(Peer, Neither)),
    ("huntlog.peer.v1.PeerService/Announce", Rule(Peer, Neither)),
    ("huntlog.peer.v1.PeerService/AppendEntries", Rule(Peer, Neither)),
    ("huntlog.peer.v1.PeerService/AppendStream", Rule(Peer, Neither)),
    ("huntlog.peer.v1.PeerService/Beats", Rule(Peer, Neither)),
    ("huntlog.peer.v1.PeerService/CompareAccess", Rule(Peer, Neither)),
    ("huntlog.peer.v1.PeerService/CompareDigest", Rule(Peer, Neither)),
    ("huntlog.peer.v1.PeerService/CompareLog", Rule(Peer, Neither)),
    ("huntlog.peer.v1.PeerService/ConfirmDrop", Rule(Peer, Neither)),
    ("huntlog.peer.v1.PeerService/Hello", Rule(Peer, Neither)),
    ("huntlog.peer.v1.PeerService/InstallSnapshot", Rule(Peer, Neither)),
    ("huntlog.peer.v1.PeerService/PreVote", Rule(Peer, Neither)),
    ("huntlog.peer.v1.PeerService/ReadIndex", Rule(Peer, Neither)),
    ("huntlog.peer.v1.PeerService/ReservePool", Rule(Peer, Neither)),
    ("huntlog.peer.v1.PeerService/TransferLeader", Rule(Peer, Neither)),
    ("huntlog.peer.v1.PeerService/Vote", Rule(Peer, Neither)),
    ("huntlog.v1.AdminService/AcceptTime", Rule(Administer, Neither)),
    ("huntlog.v1.AdminService/AddMember", Rule(Administer, Neither)),
    ("huntlog.v1.AdminService/AddPool", Rule(Administer, Neither)),
    ("huntlog.v1.AdminService/CancelRemoval", Rule(Administer, Neither)),
    ("huntlog.v1.AdminService/DrainNode", Rule(Operate, Neither)),
    ("huntlog.v1.AdminService/FinalizeUpgrade", Rule(Administer, Neither)),
    ("huntlog.v1.AdminService/GetPlacement", Rule(Connect, Neither)),
    ("huntlog.v1.AdminService/GetStatus", Rule(Connect, Neither)),
    ("huntlog.v1.AdminService/InitCluster", Rule(Administer, Neither)),
    ("huntlog.v1.AdminService/ListMembers", Rule(Connect, Neither)),
    ("huntlog.v1.AdminService/ListSessions", Rule(Operate, Sessions)),
    ("huntlog.v1.AdminService/PromoteMember", Rule(Administer, Neither)),
    ("huntlog.v1.AdminService/ReadLog", Rule(Backup, OnlyUnlimited)),
    ("huntlog.v1.AdminService/RecordBackup", Rule(Backup, OnlyUnlimited)),
    ("huntlog.v1.AdminService/ReloadNode", Rule(Operate, Neither)),
    ("huntlog.v1.AdminService/RemoveMember", Rule(Administer, Neither)),
    ("huntlog.v1.AdminService/SetPlacement", Rule(Administer, Neither)),
    ("huntlog.v1.AdminService/TakeSnapshot", Rule(Operate, Neither)),
    ("huntlog.v1.AdminService/TransferLeader", Rule(Operate, Neither)),
    ("huntlog.v1.AdminService/WatchCluster", Rule(Connect, Neither)),
    (AMEND, Rule(Produce, Both)),
    ("huntlog.v1.DebugService/DescribeHost", Rule(Operate, Neither)),
    ("huntlog.v1.DebugService/GetDiagnostics", Rule(Operate, Neither)),
    ("huntlog.v1.DebugService/ListAuditLines", Rule(Operate, OnlyUnlimited)),
    ("huntlog.v1.DebugService/ListLogLines", Rule(Operate, OnlyUnlimited)),
    ("huntlog.v1.EventService/Append", Rule(Produce, Both)),
    ("huntlog.v1.EventService/AppendStream", Rule(Produce, Both)),
    ("huntlog.v1.EventService/OpenSession", Rule(Produce, Sessions)),
    ("huntlog.v1.EventService/Read", Rule(Read, Hunts)),
    ("huntlog.v1.EventService/ReadAll", Rule(Read, Hunts)),
    ("huntlog.v1.EventService/Subscribe", Rule(Watch, Hunts)),
    ("huntlog.v1.EventService/SubscribeAll", Rule(Watch, Hunts)),
    ("huntlog.v1.GroupService/ControlGroup", Rule(Operate, Hunts)),
    ("huntlog.v1.GroupService/CreateGroup", Rule(Operate, Hunts)),
    ("huntlog.v1.GroupService/DeleteGroup", Rule(Operate, Hunts)),
    ("huntlog.v1.GroupService/GetGroup", Rule(Operate, Hunts)),
    ("huntlog.v1.GroupService/ListGroups", Rule(Operate, Hunts)),
    ("huntlog.v1.GroupService/ListKeys", Rule(Operate, Hunts)),
    ("huntlog.v1.GroupService/ListParked", Rule(Operate, Hunts)),
    ("huntlog.v1.GroupService/UpdateGroup", Rule(Operate, Hunts)),
    ("huntlog.v1.GroupService/Work", Rule(Work, Both)),
    ("huntlog.v1.HuntService/GetHunt", Rule(Watch, Hunts)),
    ("huntlog.v1.HuntService/GetPlayer", Rule(Read, Hunts)),
    ("huntlog.v1.HuntService/GetScoreboard", Rule(Watch, Hunts)),
    ("huntlog.v1.HuntService/GetScoreboardHistory", Rule(Watch, Hunts)),
    ("huntlog.v1.HuntService/ListHunts", Rule(Read, Hunts)),
    ("huntlog.v1.HuntService/ListPlayers", Rule(Read, Hunts)),
    ("huntlog.v1.HuntService/LocateHunt", Rule(Connect, Hunts)),
    ("huntlog.v1.HuntService/WhatIf", Rule(ReadAnswers, Hunts)),
];

/// The rule of one method.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Rule(pub Permission, pub Scopes);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Scopes {
    /// The method concerns nodes, and no hunt or session.
    Neither,
    /// `hunts`. A group stands for all hunts of its filter.
    Hunts,
    /// `sessions`.
    Sessions,
    Both,
    /// The response can name any hunt or session, so an identity with a scope is refused.
    OnlyUnlimited,
}

/// A role of an identity. An identity can have several, and `admin` implies no other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Opens sessions and appends.
    Producer,
    /// Reads events and the state of hunts.
    Reader,
    /// Sees hunts as a spectator does.
    Public,
    /// Examines nodes, and makes changes that can be undone.
    Operator,
    /// Makes changes that cannot be undone: members, the feature level, the log's time.
    Admin,
    /// Copies the whole log, typed answers included.
    Backup,
}

impl Role {
    pub(crate) const ALL: [Self; 6] = [
        Self::Producer,
        Self::Reader,
        Self::Public,
        Self::Operator,
        Self::Admin,
        Self::Backup,
    ];

    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Producer => "producer",
            Self::Reader => "reader",
            Self::Public => "public",
            Self::Operator => "operator",
            Self::Admin => "admin",
            Self::Backup => "backup",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Permission {
    /// Finding the cluster's nodes, partitions and services. Every identity has it.
    Connect,
    Produce,
    /// Following a hunt, at least in its public view.
    Watch,
    /// Reading any part of a hunt.
    Read,
    /// Reading, with the answers that players typed. It also needs `answers = true`.
    ReadAnswers,
    /// Working for a group, which is writing and reading. It also needs the role `reader`.
    Work,
    /// Routine administration of nodes.
    Operate,
    /// Changing the cluster for good.
    Administer,
    Backup,
    /// Speaking the peer protocol. No identity has it: it takes a node's certificate.
    Peer,
}

impl Permission {
    /// Returns the roles that grant this permission. Any one of them suffices.
    #[must_use]
    pub(crate) fn roles(self) -> &'static [Role] {
        match self {
            Connect => &Role::ALL,
            Produce | Work => &[Role::Producer],
            Watch => &[Role::Reader, Role::Public],
            Read | ReadAnswers => &[Role::Reader],
            Operate => &[Role::Operator],
            Administer => &[Role::Admin],
            Backup => &[Role::Backup],
            Peer => &[],
        }
    }
}
