//! The one table of methods, with the permission that each needs.

use serde::Deserialize;

use Permission::{Administer, Connect, Operate, Peer, Produce, Read, Watch};

/// Every gRPC method that a node serves, sorted. A method that is missing here is refused.
#[rustfmt::skip]
pub const METHODS: &[(&str, Permission)] = &[
    ("grpc.health.v1.Health/Check", Connect),
    ("grpc.health.v1.Health/List", Connect),
    ("grpc.health.v1.Health/Watch", Connect),
    ("grpc.reflection.v1.ServerReflection/ServerReflectionInfo", Connect),
    ("grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo", Connect),
    ("huntlog.peer.v1.PeerService/Adopt", Peer),
    ("huntlog.peer.v1.PeerService/AppendEntries", Peer),
    ("huntlog.peer.v1.PeerService/AppendStream", Peer),
    ("huntlog.peer.v1.PeerService/Beats", Peer),
    ("huntlog.peer.v1.PeerService/CompareAccess", Peer),
    ("huntlog.peer.v1.PeerService/CompareDigest", Peer),
    ("huntlog.peer.v1.PeerService/Hello", Peer),
    ("huntlog.peer.v1.PeerService/InstallSnapshot", Peer),
    ("huntlog.peer.v1.PeerService/PreVote", Peer),
    ("huntlog.peer.v1.PeerService/ReadIndex", Peer),
    ("huntlog.peer.v1.PeerService/TransferLeader", Peer),
    ("huntlog.peer.v1.PeerService/Vote", Peer),
    ("huntlog.v1.AdminService/AcceptTime", Administer),
    ("huntlog.v1.AdminService/AddMember", Administer),
    ("huntlog.v1.AdminService/DrainNode", Operate),
    ("huntlog.v1.AdminService/FinalizeUpgrade", Administer),
    ("huntlog.v1.AdminService/GetStatus", Connect),
    ("huntlog.v1.AdminService/InitCluster", Administer),
    ("huntlog.v1.AdminService/ListMembers", Connect),
    ("huntlog.v1.AdminService/ListSessions", Operate),
    ("huntlog.v1.AdminService/PromoteMember", Administer),
    ("huntlog.v1.AdminService/ReloadNode", Operate),
    ("huntlog.v1.AdminService/RemoveMember", Administer),
    ("huntlog.v1.AdminService/TakeSnapshot", Operate),
    ("huntlog.v1.AdminService/TransferLeader", Operate),
    ("huntlog.v1.AdminService/WatchCluster", Connect),
    ("huntlog.v1.DebugService/DescribeHost", Operate),
    ("huntlog.v1.DebugService/GetDiagnostics", Operate),
    ("huntlog.v1.DebugService/ListAuditLines", Operate),
    ("huntlog.v1.DebugService/ListLogLines", Operate),
    ("huntlog.v1.EventService/Append", Produce),
    ("huntlog.v1.EventService/AppendStream", Produce),
    ("huntlog.v1.EventService/OpenSession", Produce),
    ("huntlog.v1.EventService/Read", Read),
    ("huntlog.v1.EventService/Subscribe", Watch),
    ("huntlog.v1.GroupService/ControlGroup", Operate),
    ("huntlog.v1.GroupService/CreateGroup", Operate),
    ("huntlog.v1.GroupService/DeleteGroup", Operate),
    ("huntlog.v1.GroupService/GetGroup", Operate),
    ("huntlog.v1.GroupService/ListGroups", Operate),
    ("huntlog.v1.GroupService/ListKeys", Operate),
    ("huntlog.v1.GroupService/ListParked", Operate),
    ("huntlog.v1.GroupService/UpdateGroup", Operate),
    ("huntlog.v1.GroupService/Work", Produce),
    ("huntlog.v1.HuntService/GetHunt", Watch),
    ("huntlog.v1.HuntService/GetPlayer", Read),
    ("huntlog.v1.HuntService/GetScoreboard", Watch),
    ("huntlog.v1.HuntService/GetScoreboardHistory", Read),
    ("huntlog.v1.HuntService/ListHunts", Read),
    ("huntlog.v1.HuntService/LocateHunt", Connect),
    ("huntlog.v1.HuntService/WhatIf", Read),
];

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
}

impl Role {
    /// Every role.
    pub const ALL: [Self; 5] = [
        Self::Producer,
        Self::Reader,
        Self::Public,
        Self::Operator,
        Self::Admin,
    ];

    /// Returns the name in the access file.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Producer => "producer",
            Self::Reader => "reader",
            Self::Public => "public",
            Self::Operator => "operator",
            Self::Admin => "admin",
        }
    }
}

/// The permission that a method needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Permission {
    /// Finding the cluster's nodes, partitions and services. Every identity has it.
    Connect,
    /// Writing events.
    Produce,
    /// Following a hunt, at least in its public view.
    Watch,
    /// Reading any part of a hunt.
    Read,
    /// Routine administration of nodes.
    Operate,
    /// Changing the cluster for good.
    Administer,
    /// Speaking the peer protocol. No identity has it: it takes a node's certificate.
    Peer,
}

impl Permission {
    /// Returns the roles that grant this permission. Any one of them suffices.
    #[must_use]
    pub fn roles(self) -> &'static [Role] {
        match self {
            Connect => &Role::ALL,
            Produce => &[Role::Producer],
            Watch => &[Role::Reader, Role::Public],
            Read => &[Role::Reader],
            Operate => &[Role::Operator],
            Administer => &[Role::Admin],
            Peer => &[],
        }
    }
}
