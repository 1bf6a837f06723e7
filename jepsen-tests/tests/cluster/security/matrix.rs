//! Every RPC and HTTP route, on both ports, by every kind of caller. The expectations are written
//! by hand, so that a mistake in the node's own table is not repeated here.

use std::collections::BTreeSet;
use std::error::Error as _;
use std::time::{Duration, SystemTime};

use huntlog_jepsen::{Secrets, channel, tls_channel};
use huntlog_proto::peer::peer_service_client::PeerServiceClient;
use huntlog_proto::peer::{self, install_snapshot_request::Part};
use huntlog_proto::v1::event_service_client::EventServiceClient;
use huntlog_tls::Connector;
use huntlog_tls::issue::valid_for;
use prost::Message as _;
use prost_types::FileDescriptorSet;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use super::callers::{Callers, Headers, TIMEOUT, access_tables, call_method, running_hunt};
use super::connections::wait_for_end;
use super::routes::{ROUTES, assert_every_route_has_a_row, call_route};
use crate::support::{ask_text, assert_refusal, from_end, until};
use PeerPort::{Members, Nodes, Nothing};

/// The callers to whom the peer port serves a method.
#[derive(Clone, Copy)]
pub(super) enum PeerPort {
    Nothing,
    /// Only members. The method is a forwarded client request, or an adoption.
    Members,
    /// Any node that uses its own id, because a lagging receiver may not know the newest members.
    Nodes,
}

const EVERYONE: &[&str] = &[
    "roleless",
    "producer",
    "reader",
    "public",
    "operator",
    "admin",
    "worker",
    "judge",
    "backup",
    "organiser",
];
const PRODUCERS: &[&str] = &["producer", "worker", "organiser"];
const READERS: &[&str] = &["reader", "worker", "judge", "organiser"];
const WATCHERS: &[&str] = &["reader", "worker", "judge", "public", "organiser"];

/// Each method, with its callers on the client port and on the peer port.
#[rustfmt::skip]
pub(super) const TABLE: &[(&str, &[&str], PeerPort)] = &[
    ("grpc.health.v1.Health/Check", EVERYONE, Nothing),
    ("grpc.health.v1.Health/Watch", EVERYONE, Nothing),
    ("grpc.reflection.v1.ServerReflection/ServerReflectionInfo", EVERYONE, Nothing),
    ("grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo", EVERYONE, Nothing),
    ("huntlog.v1.EventService/OpenSession", PRODUCERS, Members),
    ("huntlog.v1.EventService/Append", PRODUCERS, Members),
    ("huntlog.v1.EventService/AppendStream", PRODUCERS, Members),
    ("huntlog.v1.EventService/ReadAll", READERS, Members),
    ("huntlog.v1.EventService/SubscribeAll", WATCHERS, Members),
    ("huntlog.v1.EventService/Read", READERS, Members),
    ("huntlog.v1.EventService/Subscribe", WATCHERS, Members),
    ("huntlog.v1.HuntService/GetHunt", WATCHERS, Members),
    ("huntlog.v1.HuntService/GetScoreboard", WATCHERS, Members),
    ("huntlog.v1.HuntService/ListHunts", READERS, Members),
    ("huntlog.v1.HuntService/GetPlayer", READERS, Members),
    ("huntlog.v1.HuntService/ListPlayers", READERS, Members),
    ("huntlog.v1.HuntService/GetScoreboardHistory", WATCHERS, Members),
    ("huntlog.v1.HuntService/WhatIf", &["judge", "organiser"], Members),
    ("huntlog.v1.AmendmentService/Amend", &["organiser"], Members),
    ("huntlog.v1.HuntService/LocateHunt", EVERYONE, Members),
    ("huntlog.v1.GroupService/CreateGroup", &["operator"], Members),
    ("huntlog.v1.GroupService/UpdateGroup", &["operator"], Members),
    ("huntlog.v1.GroupService/DeleteGroup", &["operator"], Members),
    ("huntlog.v1.GroupService/ControlGroup", &["operator"], Members),
    ("huntlog.v1.GroupService/GetGroup", &["operator"], Members),
    ("huntlog.v1.GroupService/ListGroups", &["operator"], Members),
    ("huntlog.v1.GroupService/ListKeys", &["operator"], Members),
    ("huntlog.v1.GroupService/ListParked", &["operator"], Members),
    ("huntlog.v1.GroupService/Work", &["worker", "organiser"], Members),
    ("huntlog.v1.AdminService/WatchCluster", EVERYONE, Members),
    ("huntlog.v1.AdminService/GetStatus", EVERYONE, Members),
    ("huntlog.v1.AdminService/ListMembers", EVERYONE, Members),
    ("huntlog.v1.AdminService/ListSessions", &["operator"], Members),
    ("huntlog.v1.AdminService/TransferLeader", &["operator"], Members),
    ("huntlog.v1.AdminService/TakeSnapshot", &["operator"], Members),
    ("huntlog.v1.AdminService/DrainNode", &["operator"], Members),
    ("huntlog.v1.AdminService/ReloadNode", &["operator"], Members),
    ("huntlog.v1.AdminService/InitCluster", &["admin"], Members),
    ("huntlog.v1.AdminService/AddMember", &["admin"], Members),
    ("huntlog.v1.AdminService/PromoteMember", &["admin"], Members),
    ("huntlog.v1.AdminService/RemoveMember", &["admin"], Members),
    ("huntlog.v1.AdminService/CancelRemoval", &["admin"], Members),
    ("huntlog.v1.AdminService/FinalizeUpgrade", &["admin"], Members),
    ("huntlog.v1.AdminService/AcceptTime", &["admin"], Members),
    ("huntlog.v1.AdminService/SetPlacement", &["admin"], Members),
    ("huntlog.v1.AdminService/GetPlacement", EVERYONE, Members),
    ("huntlog.v1.AdminService/AddPool", &["admin"], Members),
    ("huntlog.v1.AdminService/ReadLog", &["backup"], Members),
    ("huntlog.v1.AdminService/RecordBackup", &["backup"], Members),
    ("huntlog.v1.DebugService/GetDiagnostics", &["operator"], Nothing),
    ("huntlog.v1.DebugService/ListLogLines", &["operator"], Nothing),
    ("huntlog.v1.DebugService/ListAuditLines", &["operator"], Nothing),
    ("huntlog.v1.DebugService/DescribeHost", &["operator"], Nothing),
    ("huntlog.peer.v1.PeerService/AppendStream", &[], Nodes),
    ("huntlog.peer.v1.PeerService/AppendEntries", &[], Nodes),
    ("huntlog.peer.v1.PeerService/Beats", &[], Nodes),
    ("huntlog.peer.v1.PeerService/Vote", &[], Nodes),
    ("huntlog.peer.v1.PeerService/PreVote", &[], Nodes),
    ("huntlog.peer.v1.PeerService/InstallSnapshot", &[], Nodes),
    ("huntlog.peer.v1.PeerService/TransferLeader", &[], Nodes),
    ("huntlog.peer.v1.PeerService/ReadIndex", &[], Nodes),
    ("huntlog.peer.v1.PeerService/CompareDigest", &[], Nodes),
    ("huntlog.peer.v1.PeerService/CompareAccess", &[], Nodes),
    ("huntlog.peer.v1.PeerService/CompareLog", &[], Nodes),
    ("huntlog.peer.v1.PeerService/ConfirmDrop", &[], Nodes),
    ("huntlog.peer.v1.PeerService/Hello", &[], Nodes),
    ("huntlog.peer.v1.PeerService/Announce", &[], Nodes),
    ("huntlog.peer.v1.PeerService/ReservePool", &[], Nodes),
    ("huntlog.peer.v1.PeerService/Adopt", &[], Members),
];

const IDENTITIES: &[(&str, &str)] = &[
    ("roleless", "roles = []"),
    ("producer", "roles = ['producer']"),
    ("reader", "roles = ['reader']"),
    ("public", "roles = ['public']"),
    ("operator", "roles = ['operator']"),
    ("admin", "roles = ['admin']"),
    ("backup", "roles = ['backup']"),
    ("worker", "roles = ['producer', 'reader']"),
    ("judge", "roles = ['reader']\nanswers = true"),
    (
        "organiser",
        "roles = ['producer', 'reader']\nanswers = true\nlifecycle = true",
    ),
    (
        "former",
        "roles = ['admin']\nexpires = 2020-01-01T00:00:00Z",
    ),
];

#[derive(Debug, Clone, Copy, PartialEq)]
enum Verdict {
    /// The connection is refused.
    Closed,
    Unauthenticated,
    Forbidden,
    NotAMember,
    NoSuchMethod,
    /// The request reached the handler, which may have rejected it as invalid.
    Served,
}

impl Verdict {
    fn of(answer: &Result<(), Status>) -> Self {
        let Err(status) = answer else {
            return Self::Served;
        };
        match status.code() {
            // A status has a source only if the local transport generated it.
            _ if status.source().is_some() => Self::Closed,
            Code::Unauthenticated => Self::Unauthenticated,
            Code::PermissionDenied => Self::Forbidden,
            Code::Unimplemented => Self::NoSuchMethod,
            Code::Unavailable if status.message().contains("not a member here") => Self::NotAMember,
            _ => Self::Served,
        }
    }
}

/// The standing that a caller's credentials must give it.
#[derive(Clone, Copy, PartialEq)]
enum Standing {
    Untrusted,
    Unknown,
    Role(&'static str),
    Member,
    /// A member that claims to be another member.
    Impostor,
    /// A node that is not a member.
    Outsider,
}

impl Standing {
    fn on_client_port(self, roles: &[&str]) -> Verdict {
        match self {
            Self::Untrusted => Verdict::Closed,
            Self::Unknown => Verdict::Unauthenticated,
            Self::Role(_) if roles.is_empty() => Verdict::NoSuchMethod,
            Self::Role(role) if roles.contains(&role) => Verdict::Served,
            Self::Role(_) => Verdict::Forbidden,
            Self::Member | Self::Impostor | Self::Outsider => {
                Self::Role("roleless").on_client_port(roles)
            }
        }
    }

    /// The client port's status for a valid request to a route that needs the rights of `rpc`.
    fn http_status(self, rpc: &str) -> Option<u16> {
        let (_, roles, _) = TABLE.iter().find(|row| row.0 == rpc).expect("a row");
        match self.on_client_port(roles) {
            Verdict::Served => Some(200),
            Verdict::Unauthenticated => Some(401),
            Verdict::Forbidden => Some(403),
            Verdict::Closed | Verdict::NotAMember | Verdict::NoSuchMethod => None,
        }
    }

    fn on_peer_port(self, served: PeerPort) -> Verdict {
        match (self, served) {
            (Self::Untrusted | Self::Unknown | Self::Role(_), _) => Verdict::Closed,
            (Self::Impostor, _) => Verdict::Unauthenticated,
            (Self::Outsider, Members | Nothing) => Verdict::NotAMember,
            (Self::Member, Nothing) => Verdict::NoSuchMethod,
            (Self::Member, Members) | (_, Nodes) => Verdict::Served,
        }
    }
}

/// A description, a connector (`None` without TLS), the owner of the token if any, and a standing.
type Visitor = (String, Option<Connector>, Option<&'static str>, Standing);

fn visitors(secrets: &Secrets) -> Vec<Visitor> {
    use Standing::{Impostor, Member, Outsider, Role, Unknown, Untrusted};
    // The other CA's clients trust the node, so any refusal is the node's.
    let foreign = Secrets::generate(&secrets.file("foreign"));
    std::fs::copy(secrets.file("ca.pem"), foreign.file("ca.pem")).expect("copied");
    let issued = |kind: &str, by: &Secrets, holder: &str, validity, standing| {
        let name = format!("{kind}-{}", holder.replace('/', "-"));
        by.issue(&name, holder, validity);
        let connector = by.connector(Some(&name));
        (name, Some(connector), None, standing)
    };
    let valid = |holder: &str, standing| issued("valid", secrets, holder, valid_for(90), standing);
    let bearer = |certificate: Option<&str>, token, standing| {
        let name = format!("certificate {certificate:?} with token {token:?}");
        (name, Some(secrets.connector(certificate)), token, standing)
    };
    let mut all = vec![
        ("plain".to_owned(), None, None, Untrusted),
        (
            "plain with a token".to_owned(),
            None,
            Some("admin"),
            Untrusted,
        ),
        bearer(None, None, Unknown),
        bearer(None, Some("nobody"), Unknown),
        bearer(None, Some("former"), Unknown),
        // A token takes the place of the certificate's identity, even a bad token.
        bearer(Some("root"), Some("nobody"), Unknown),
        bearer(Some("root"), Some("public"), Role("public")),
        valid("client/nobody", Unknown),
        valid("client/former", Unknown),
        // These names resemble an identity, a member, and the caller of a plain node.
        valid("client/Root", Unknown),
        valid("client/2", Unknown),
        valid("client/local", Unknown),
        valid("node/2", Member),
        valid("node/3", Impostor),
        valid("node/9", Outsider),
    ];
    let (now, day) = (SystemTime::now(), Duration::from_hours(24));
    for holder in ["client/root", "node/2"] {
        all.push(issued(
            "foreign",
            &foreign,
            holder,
            valid_for(90),
            Untrusted,
        ));
        all.push(issued(
            "expired",
            secrets,
            holder,
            now - 2 * day..now - day,
            Untrusted,
        ));
        all.push(issued(
            "early",
            secrets,
            holder,
            now + day..now + 2 * day,
            Untrusted,
        ));
    }
    for &role in EVERYONE {
        all.push(bearer(Some(role), None, Role(role)));
        all.push(bearer(None, Some(role), Role(role)));
    }
    all
}

fn vote_of(node_id: u64, term: u64) -> Option<peer::BallotVote> {
    let leader_id = Some(peer::LeaderId { term, node_id });
    Some(peer::BallotVote {
        leader_id,
        committed: true,
    })
}

/// Calls `method` with a request that changes nothing. A peer's request names `node_id` as its
/// sender, and carries `vote` if there is one.
pub(super) async fn probe_method(
    channel: &Channel,
    method: &str,
    headers: Headers<'_>,
    node_id: u64,
    vote: Option<peer::BallotVote>,
) -> Result<(), Status> {
    let header = Some(peer::Header {
        from_node_id: node_id,
        ..Default::default()
    });
    match method.split_once('/').expect("a service and a method") {
        (_, "Hello") => {
            let hello = peer::HelloRequest {
                node_id,
                ..Default::default()
            };
            call_method(channel, method, headers, hello).await
        }
        (_, "Adopt") => {
            let members = vec![peer::MemberNode {
                node_id,
                ..Default::default()
            }];
            let adoption = peer::AdoptRequest {
                members,
                ..Default::default()
            };
            call_method(channel, method, headers, adoption).await
        }
        (_, "InstallSnapshot") => {
            let part = Some(Part::Start(peer::SnapshotStart {
                header,
                vote,
                ..Default::default()
            }));
            call_method(
                channel,
                method,
                headers,
                peer::InstallSnapshotRequest { part },
            )
            .await
        }
        (_, "Beats") => {
            let request = Some(peer::AppendEntriesRequest {
                vote,
                ..Default::default()
            });
            let beats = vec![peer::Beat {
                sequence: 1,
                request,
            }];
            call_method(
                channel,
                method,
                headers,
                peer::BeatsRequest { header, beats },
            )
            .await
        }
        // The other peer requests use the same field numbers for `header` and `vote`.
        ("huntlog.peer.v1.PeerService", _) => {
            let request = peer::VoteRequest {
                header,
                vote,
                ..Default::default()
            };
            call_method(channel, method, headers, request).await
        }
        // A number is encoded as field 1: `undo`, or a partition that does not exist.
        (_, "DrainNode" | "TransferLeader" | "TakeSnapshot") => {
            call_method(channel, method, headers, 7u32).await
        }
        _ => call_method(channel, method, headers, ()).await,
    }
}

#[test]
fn every_rpc_has_a_row() {
    let sets = [
        huntlog_proto::FILE_DESCRIPTOR_SET,
        tonic_health::pb::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1alpha::FILE_DESCRIPTOR_SET,
    ];
    let mut described = BTreeSet::new();
    for file in FileDescriptorSet::decode(&*sets.concat())
        .expect("descriptors")
        .file
    {
        for service in &file.service {
            for method in &service.method {
                described.insert(format!(
                    "{}.{}/{}",
                    file.package(),
                    service.name(),
                    method.name()
                ));
            }
        }
    }
    let rows = TABLE.iter().map(|row| row.0.to_owned()).collect();
    let unmatched = Vec::from_iter(described.symmetric_difference(&rows));
    assert!(unmatched.is_empty(), "{unmatched:?}");
}

#[tokio::test]
async fn every_caller_gets_the_access_that_the_matrix_specifies() {
    let callers = Callers::start(3, IDENTITIES).await;
    callers.append_events(running_hunt("h")).await;
    assert_every_route_has_a_row(&callers).await;
    let (spec, status) = (
        callers.spec(1),
        callers.client(1, "root").status().await.expect("a status"),
    );
    let mut faults = Vec::new();
    for (name, connector, token, standing) in visitors(&callers.secrets) {
        // Every caller knows the cluster's ids, and claims to forward for `root`.
        let node = if standing == Standing::Outsider { 9 } else { 2 };
        let (by, token) = (
            node.to_string(),
            token.map(|name| format!("Bearer hlt_{name}")),
        );
        let mut headers = vec![
            ("huntlog-identity", "root"),
            ("huntlog-forwarded-by", &by),
            ("huntlog-cluster-id", &status.cluster_id),
            ("huntlog-to-node-uuid", &status.node_uuid),
        ];
        headers.extend(token.as_deref().map(|token| ("authorization", token)));
        for (address, of_peers) in [(spec.client_address(), false), (spec.peer_address(), true)] {
            let connected = match connector.clone() {
                Some(connector) => tls_channel(&address, connector).await.ok(),
                None => channel(&address).await,
            };
            for (method, roles, served) in TABLE {
                let expected = match of_peers {
                    true => standing.on_peer_port(*served),
                    false => standing.on_client_port(roles),
                };
                let answer = match &connected {
                    Some(channel) => {
                        Some(probe_method(channel, method, &headers, node, None).await)
                    }
                    None => None,
                };
                if answer.as_ref().map_or(Verdict::Closed, Verdict::of) != expected {
                    faults.push(format!(
                        "{name}, {address}/{method}: not {expected:?}, but {answer:?}"
                    ));
                }
            }
            for (route, rpc) in ROUTES {
                let expected = standing.http_status(rpc).filter(|_| !of_peers);
                let status = match &connected {
                    Some(channel) => call_route(channel, route, "h", &headers).await,
                    None => None,
                };
                if status != expected {
                    faults.push(format!(
                        "{name}, {address}, {route}: not {expected:?}, but {status:?}"
                    ));
                }
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

/// The test above shows that nodes decide as the table says.
#[tokio::test]
#[ignore = "scripts/test --all security"]
async fn access_check_decides_as_the_matrix_specifies() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("access.toml");
    std::fs::write(&file, access_tables(IDENTITIES)).expect("written");
    let public = TABLE.iter().filter(|row| row.0.starts_with("huntlog.v1."));
    for (method, roles, _) in public {
        for name in EVERYONE {
            let line = format!(
                "access check {} --as {name} --method {method}",
                file.display()
            );
            let (status, text) = ask_text(&["127.0.0.1:1".to_owned()], &line).await;
            assert_eq!(
                status,
                if roles.contains(name) { 0 } else { 3 },
                "{line}: {text}"
            );
        }
    }
}

/// The matrix covers forged headers. Here the header is genuine, but the body names another node.
#[tokio::test]
async fn a_peer_cannot_send_messages_as_another_node() {
    let callers = Callers::start(3, &[]).await;
    let (own, to) = (callers.leader, callers.follower);
    let other = to % 3 + 1;
    let channel = peer_channel(&callers, own, to).await;

    // Another node's vote is refused.
    for method in [
        "Vote",
        "PreVote",
        "AppendEntries",
        "AppendStream",
        "Beats",
        "InstallSnapshot",
    ] {
        let method = format!("huntlog.peer.v1.PeerService/{method}");
        for (node, expected) in [(own, Verdict::Served), (other, Verdict::Unauthenticated)] {
            let answer = probe_method(&channel, &method, &[], own, vote_of(node, 1)).await;
            assert_eq!(Verdict::of(&answer), expected, "{method}: {answer:?}");
        }
    }

    // A forwarded request must name its sender.
    let unnamed = call_method(&channel, "huntlog.v1.AdminService/GetStatus", &[], ()).await;
    assert_refusal(
        &unnamed.expect_err("refused"),
        Code::Unauthenticated,
        "UNAUTHENTICATED",
        &[],
    );

    // A stream that begins with genuine heartbeats ends at the first forged one.
    let sender = callers
        .client(own, "root")
        .status()
        .await
        .expect("a status");
    let receiver = callers.client(to, "root").status().await.expect("a status");
    let term = sender.partitions[0].term;
    let header = peer::Header {
        protocol_version: 1,
        cluster_id: sender.cluster_id,
        from_node_id: own,
        from_node_uuid: sender.node_uuid,
        to_node_id: to,
        to_node_uuid: receiver.node_uuid,
        feature_level_max: sender.feature_level_max,
    };
    let (requests, outgoing) = futures::channel::mpsc::unbounded();
    let opened = PeerServiceClient::new(channel)
        .append_stream(outgoing)
        .await;
    let mut answers = opened.expect("opened").into_inner();
    for (node, term) in [(own, term), (own, term), (other, term + 100)] {
        let heartbeat = peer::AppendEntriesRequest {
            header: Some(header.clone()),
            vote: vote_of(node, term),
            ..Default::default()
        };
        requests.unbounded_send(heartbeat).expect("open");
        let answer = tokio::time::timeout(TIMEOUT, answers.message())
            .await
            .expect("in time");
        assert_eq!(matches!(answer, Ok(Some(_))), node == own, "{answer:?}");
    }
    let lines = callers.audit_lines(to).await;
    let refusals = lines
        .iter()
        .filter(|line| line["outcome"] == "UNAUTHENTICATED");
    assert_eq!(refusals.count(), 8, "{lines:#?}");
}

/// Connects to the peer port of node `to`, with a certificate of node `from`.
async fn peer_channel(callers: &Callers, from: u64, to: u64) -> Channel {
    callers
        .secrets
        .issue("peer", &format!("node/{from}"), valid_for(90));
    let connector = callers.secrets.connector(Some("peer"));
    let channel = tls_channel(&callers.spec(to).peer_address(), connector).await;
    channel.expect("connected")
}

#[tokio::test]
async fn a_non_member_cannot_lead_even_if_the_leader_is_dead() {
    let mut callers = Callers::start_partitioned(2, &[]).await;
    let (leader, to) = (callers.leader, callers.follower);
    let root = callers.client(to, "root");
    root.at(1).transfer_leader(to).await.expect("transferred");
    let receiver = root.status().await.expect("a status");
    let takeover = heartbeat_of_foreign_node(receiver, to);
    let mut peer = PeerServiceClient::new(peer_channel(&callers, 9, to).await);
    for _ in ["under a leader", "after its death"] {
        let refusal = peer
            .append_entries(takeover.clone())
            .await
            .expect_err("refused");
        assert_refusal(&refusal, Code::Unavailable, "WRONG_NODE", &[]);
        callers.cluster.node(leader).kill().await.expect("killed");
    }
}

#[tokio::test]
async fn a_node_without_a_leader_audits_the_non_member_that_it_follows() {
    let mut callers = Callers::start(2, &[]).await;
    let (leader, to) = (callers.leader, callers.follower);
    let receiver = callers.client(to, "root").status().await.expect("a status");
    callers.cluster.node(leader).kill().await.expect("killed");
    let heartbeat = heartbeat_of_foreign_node(receiver, to);
    let channel = peer_channel(&callers, 9, to).await;
    let is_taken = async || {
        PeerServiceClient::new(channel.clone())
            .append_entries(heartbeat.clone())
            .await
            .ok()
    };
    until(&callers.cluster, "the lost leader", is_taken).await;
    let hello = probe_method(&channel, "huntlog.peer.v1.PeerService/Hello", &[], 9, None);
    hello.await.expect("answered");

    let mut lines = callers.audit_lines(to).await;
    lines.retain(|line| line["event"] == "outsider" && line["identity"] == "node/9");
    let methods = lines
        .iter()
        .filter_map(|line| line["method"].as_str()?.rsplit('/').next());
    assert_eq!(Vec::from_iter(methods), ["AppendEntries", "Hello"]);
    assert!(
        callers
            .cluster
            .node(to)
            .log()
            .contains("not a known member leads")
    );
}

#[tokio::test]
async fn streams_forwarded_by_a_node_end_when_it_is_removed() {
    let mut callers = Callers::start(3, &[]).await;
    let (leader, removed) = (callers.leader, callers.follower);
    let root = callers.client(leader, "root");
    let status = root.status().await.expect("a status");
    let mut request = Request::new(from_end());
    for (name, value) in [
        ("huntlog-forwarded-by", removed.to_string()),
        ("huntlog-cluster-id", status.cluster_id),
        ("huntlog-to-node-uuid", status.node_uuid),
    ] {
        request
            .metadata_mut()
            .insert(name, value.parse().expect("ASCII"));
    }
    let mut events = EventServiceClient::new(peer_channel(&callers, removed, leader).await);
    let subscription = events.subscribe(request).await.expect("a member");
    callers.cluster.node(removed).kill().await.expect("killed");
    root.remove_member(removed, true).await.expect("removed");
    wait_for_end(subscription.into_inner(), "its node is removed").await;
}

/// Returns a heartbeat to node `to` from node 9, which was never a member.
fn heartbeat_of_foreign_node(
    receiver: huntlog_proto::v1::GetStatusResponse,
    to: u64,
) -> peer::AppendEntriesRequest {
    peer::AppendEntriesRequest {
        header: Some(peer::Header {
            protocol_version: 1,
            cluster_id: receiver.cluster_id,
            from_node_id: 9,
            from_node_uuid: "spare".to_owned(),
            to_node_id: to,
            to_node_uuid: receiver.node_uuid,
            feature_level_max: receiver.feature_level_max,
        }),
        vote: vote_of(9, 100),
        ..Default::default()
    }
}
