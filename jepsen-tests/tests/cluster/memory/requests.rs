//! The most costly valid form of every request.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures::future::LocalBoxFuture;
use futures::{FutureExt as _, StreamExt as _};
use huntlog_client::event;
use huntlog_client::proto::get_scoreboard_history_request::Frames;
use huntlog_client::proto::{self as v1, moment::Moment, what_if_request::Change};
use huntlog_proto::codec::EventCodec;
use prost::Message;
use prost_types::FileDescriptorSet;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic_types::StatusExt as _;

use super::{CLUES, HUNT, Limited, player};
use crate::support::{channel_to, events_at, get, open, spec_of};

/// Sends the request with this number, and returns `ok` or the reason of its refusal.
type Request = Box<dyn for<'a> Fn(&'a Limited, usize) -> LocalBoxFuture<'a, String>>;

const DEADLINE: Duration = Duration::from_secs(10);
/// The time for which a stream without an end is read.
const FOLLOWED: Duration = Duration::from_secs(3);

/// These change the cluster's members, leaders or settings, by requests of a few fixed fields.
const OPERATIONS: [&str; 14] = [
    "TransferLeader",
    "InitCluster",
    "AddMember",
    "PromoteMember",
    "RemoveMember",
    "CancelRemoval",
    "DrainNode",
    "ReloadNode",
    "FinalizeUpgrade",
    "AcceptTime",
    "RecordBackup",
    "SetPlacement",
    "AddPool",
    "DeleteGroup",
];

/// Returns the path of each method of the API, by its name.
fn methods() -> BTreeMap<String, String> {
    let files = FileDescriptorSet::decode(huntlog_proto::FILE_DESCRIPTOR_SET).expect("descriptors");
    let files = files
        .file
        .iter()
        .filter(|file| file.package() == "huntlog.v1");
    let paths = files.flat_map(|file| &file.service).flat_map(|service| {
        let path = |name: &str| {
            (
                name.to_owned(),
                format!("/huntlog.v1.{}/{name}", service.name()),
            )
        };
        service.method.iter().map(move |method| path(method.name()))
    });
    paths.collect()
}

/// Most requests go to the leader, and every fourth to a follower.
fn node_for(limited: &Limited, number: usize) -> u64 {
    if number % 4 == 3 {
        limited.leader % 3 + 1
    } else {
        limited.leader
    }
}

async fn call<M: Message + Default + 'static>(
    limited: &Limited,
    number: usize,
    method: &str,
    message: M,
) -> String {
    let channel = channel_to(&limited.cluster, node_for(limited, number)).await;
    let mut client = tonic::client::Grpc::new(channel);
    let is_endless = ["Subscribe", "SubscribeAll", "WatchCluster", "Work"].contains(&method);
    let stays_open = futures::stream::pending().take(usize::from(method == "Work"));
    let mut request = tonic::Request::new(futures::stream::iter([message]).chain(stays_open));
    // The first request is also sent alone, and then has to succeed.
    let deadline = if number == 0 { 6 * DEADLINE } else { DEADLINE };
    request.set_timeout(deadline);
    let calling = async {
        client.ready().await.expect("connected");
        let (path, codec) = (
            methods()[method].parse().expect("a path"),
            EventCodec::<M, ()>::default(),
        );
        let mut responses = client.streaming(request, path, codec).await?.into_inner();
        while responses.message().await?.is_some() {}
        Ok::<_, tonic::Status>(())
    };
    match timeout(if is_endless { FOLLOWED } else { 2 * deadline }, calling).await {
        Ok(Ok(())) => "ok".to_owned(),
        Err(_) if is_endless => "ok".to_owned(),
        Err(_) => "DEADLINE".to_owned(),
        Ok(Err(status)) if status.code() == tonic::Code::Cancelled => "DEADLINE".to_owned(),
        Ok(Err(status)) => match status.get_details_error_info() {
            Some(info) if info.reason != "INVALID" => info.reason,
            _ => status.to_string(),
        },
    }
}

fn grpc<M: Message + Default + 'static>(
    method: &'static str,
    make: impl Fn(usize) -> M + 'static,
) -> (String, Request) {
    let request: Request =
        Box::new(move |limited, number| call(limited, number, method, make(number)).boxed_local());
    (method.to_owned(), request)
}

/// `make` returns the path with its query, and the body of a POST.
fn http(
    route: &'static str,
    make: impl Fn(usize) -> (String, String) + 'static,
) -> (String, Request) {
    let request: Request = Box::new(move |limited, number| {
        let (path, body) = make(number);
        let address = spec_of(&limited.cluster, node_for(limited, number)).client_address();
        let (method, length) = (if body.is_empty() { "GET" } else { "POST" }, body.len());
        let key = unique_key();
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\nIdempotency-Key: {key}\r\nContent-Type: application/json\r\nContent-Length: {length}\r\n\r\n{body}"
        );
        async move {
            let mut stream = TcpStream::connect(address).await.expect("it listens");
            // A refusal can close the connection before the body is sent.
            let _ = stream.write_all(request.as_bytes()).await;
            let mut head = [0; 12];
            stream.read_exact(&mut head).await.expect("a response");
            let _ = timeout(
                FOLLOWED,
                tokio::io::copy(&mut stream, &mut tokio::io::sink()),
            )
            .await;
            match &head[9..] {
                b"200" => "ok".to_owned(),
                b"429" | b"503" => "OVERLOADED".to_owned(),
                b"504" => "DEADLINE".to_owned(),
                _ => String::from_utf8_lossy(&head).into_owned(),
            }
        }
        .boxed_local()
    });
    (route.to_owned(), request)
}

fn unique_key() -> String {
    std::time::UNIX_EPOCH
        .elapsed()
        .expect("after 1970")
        .as_nanos()
        .to_string()
}

fn history(public_view: bool) -> v1::GetScoreboardHistoryRequest {
    v1::GetScoreboardHistoryRequest {
        hunt: HUNT.to_owned(),
        frames: Some(Frames::Count(if public_view { 100 } else { 1_000 })),
        top: 100,
        public_view,
        ..Default::default()
    }
}

pub(super) async fn public_chart(limited: &Limited) -> String {
    call(limited, 0, "GetScoreboardHistory", history(true)).await
}

/// Appends an event of this kind to the hunt, by `method`.
pub(super) async fn append_one(limited: &Limited, method: &str, kind: v1::event::Kind) -> String {
    let event = v1::Event {
        hunt: HUNT.to_owned(),
        kind: Some(kind),
        ..Default::default()
    };
    let batch = v1::Batch {
        idempotency_key: unique_key(),
        events: vec![event],
        ..Default::default()
    };
    let request = v1::AppendRequest {
        partition: 0,
        batch: Some(batch),
    };
    call(limited, 0, method, request).await
}

/// Every solve of every player changes.
fn what_if(number: usize) -> v1::WhatIfRequest {
    let change = |clue| v1::ClueChange {
        clue: format!("c{clue}"),
        points: u32::try_from(number + 2).ok(),
        ..Default::default()
    };
    let clues = (0..CLUES).map(change).collect();
    v1::WhatIfRequest {
        hunt: HUNT.to_owned(),
        change: Some(Change::Changes(v1::Changes {
            clues,
            ..Default::default()
        })),
        outcomes_max: 1_000,
        ..Default::default()
    }
}

fn about_the_past(limited: &Limited) -> Vec<(String, Request)> {
    // Each request has its own late moment, so that none finds another's checkpoint at its place.
    let (end, step) = (limited.revision, limited.players as u64 / 3);
    let revision = move |number: usize| end - step * (number as u64 * 7 % 32);
    let at = move |number: usize| {
        Some(v1::Moment {
            moment: Some(Moment::Revision(revision(number))),
            without_cache: number == 0,
            ..Default::default()
        })
    };
    let hunt = || HUNT.to_owned();
    let page = move |route, path: &'static str| {
        http(route, move |number| {
            (
                format!("/v1/hunts/{HUNT}{path}at=rev:{}", revision(number)),
                String::new(),
            )
        })
    };
    vec![
        grpc("GetHunt", move |number| v1::GetHuntRequest {
            hunt: hunt(),
            at: at(number),
            ..Default::default()
        }),
        grpc("GetPlayer", move |number| v1::GetPlayerRequest {
            hunt: hunt(),
            player: player(0),
            at: at(number),
            ..Default::default()
        }),
        // Every other list keeps a view of the present.
        grpc("ListPlayers", move |number| v1::ListPlayersRequest {
            hunt: hunt(),
            page_size: 1_000,
            at: at(number).filter(|_| number % 2 == 0),
            view_revision: Some(0),
            ..Default::default()
        }),
        grpc("GetScoreboard", move |number| v1::GetScoreboardRequest {
            hunt: hunt(),
            page_size: 10_000,
            at: at(number),
            ..Default::default()
        }),
        grpc("GetScoreboardHistory", |number| history(number % 4 == 1)),
        grpc("WhatIf", what_if),
        grpc("Amend", |number| v1::AmendRequest {
            what_if: Some(what_if(number)),
            session: "organiser".to_owned(),
            reason: "r".to_owned(),
            ..Default::default()
        }),
        page("getHunt", "?"),
        page("getPlayer", "/players/player-00000?"),
        page("listPlayers", "/players?page_size=1000&"),
        page("getScoreboard", "/scoreboard?page_size=10000&"),
    ]
}

/// Returns a full batch of answers that grow when they are normalised.
fn full_batch(session: String, epoch: u64) -> v1::AppendRequest {
    let answer = "Ёж".repeat(150);
    let attempt =
        |number: usize| event::clue_attempted(HUNT, &player(number % 1_000), "c100", &answer);
    let events = (0..4_096).map(attempt).collect();
    let batch = v1::Batch {
        session,
        epoch,
        sequence: 1,
        events,
        ..Default::default()
    };
    v1::AppendRequest {
        partition: 0,
        batch: Some(batch),
    }
}

async fn about_the_log(limited: &Limited) -> Vec<(String, Request)> {
    let (mut client, mut epochs) = (
        events_at(&limited.cluster, limited.leader).await,
        Vec::new(),
    );
    for number in 0..32 {
        epochs.push(open(&mut client, &format!("s{number}")).await.epoch);
    }
    let append = Rc::new(move |number: usize| full_batch(format!("s{number}"), epochs[number]));
    let append_again = append.clone();
    // Every other reader builds the index of players' events.
    let filter = |number: usize| {
        let players = (number..number + 500).map(player).collect();
        (number % 2 == 1).then(|| v1::Filter {
            hunts: vec![HUNT.to_owned()],
            players,
            ..Default::default()
        })
    };
    let start = Some(v1::subscribe_request::Start::FromOffset(0));
    let events = |path: &'static str| move |_| (format!("/v1/events{path}"), String::new());
    let note =
        serde_json::json!({"hunt": HUNT, "custom": {"type": "note", "text": "x".repeat(900)}});
    let notes = serde_json::Value::from(vec![note; 4_096]).to_string();
    vec![
        grpc("ReadAll", move |number| v1::ReadAllRequest {
            filter: filter(number),
            last: if number % 3 == 2 { 10_000 } else { 0 },
            ..Default::default()
        }),
        grpc("SubscribeAll", move |number| v1::SubscribeAllRequest {
            filter: filter(number),
            ..Default::default()
        }),
        grpc("Read", move |number| v1::ReadRequest {
            filter: filter(number),
            ..Default::default()
        }),
        grpc("Subscribe", move |number| v1::SubscribeRequest {
            start,
            filter: filter(number),
            ..Default::default()
        }),
        grpc("ReadLog", |_| v1::ReadLogRequest::default()),
        http("readEvents", events("?page_size=1000&player=player-00007")),
        http("streamEvents", events("/stream?from=earliest")),
        grpc("OpenSession", |number| v1::OpenSessionRequest {
            session: format!("{number:0>128}"),
            nonce: vec![7; 64].into(),
            ..Default::default()
        }),
        grpc("Append", move |number| append(number)),
        grpc("AppendStream", move |number| append_again(number)),
        http("appendEvents", move |_| {
            ("/v1/events".to_owned(), notes.clone())
        }),
    ]
}

fn about_groups() -> Vec<(String, Request)> {
    let group = |number: usize| format!("g{number}");
    let policy = || {
        let filter = Some(v1::Filter {
            types: vec![v1::EventType::ClueAttempted.into()],
            ..Default::default()
        });
        Some(v1::GroupPolicy {
            filter,
            ..Default::default()
        })
    };
    let earliest = || v1::LogPosition {
        position: Some(v1::log_position::Position::Offset(0)),
    };
    let attach = move |number| v1::Attach {
        group: group(number),
        worker: "w".to_owned(),
        nonce: unique_key().into(),
        credit: 4_096,
        ..Default::default()
    };
    vec![
        grpc("CreateGroup", move |number| v1::CreateGroupRequest {
            group: group(number),
            policy: policy(),
            start: Some(earliest()),
            ..Default::default()
        }),
        grpc("UpdateGroup", move |number| v1::UpdateGroupRequest {
            group: group(number),
            policy: policy(),
            ..Default::default()
        }),
        grpc("ControlGroup", move |number| v1::ControlGroupRequest {
            group: group(number),
            request_id: 1,
            dry_run: true,
            action: Some(v1::control_group_request::Action::Reset(earliest())),
            ..Default::default()
        }),
        grpc("GetGroup", move |number| v1::GetGroupRequest {
            group: group(number),
            ..Default::default()
        }),
        grpc("ListGroups", |_| v1::ListGroupsRequest::default()),
        grpc("ListKeys", move |number| v1::ListKeysRequest {
            group: group(number),
            page_size: 1_000,
            all: true,
            ..Default::default()
        }),
        grpc("ListParked", move |number| v1::ListParkedRequest {
            group: group(number),
            page_size: 1_000,
            ..Default::default()
        }),
        grpc("Work", move |number| v1::WorkRequest {
            attach: Some(attach(number)),
            alive: 1,
            ..Default::default()
        }),
    ]
}

fn about_the_node() -> Vec<(String, Request)> {
    let plain = [
        "GetStatus",
        "WatchCluster",
        "TakeSnapshot",
        "ListMembers",
        "GetPlacement",
        "GetDiagnostics",
        "ListLogLines",
        "DescribeHost",
    ];
    let mut requests = Vec::from_iter(plain.map(|method| grpc(method, |_| ())));
    requests.extend([
        grpc("ListSessions", |_| v1::ListSessionsRequest {
            page_size: 1_000,
            ..Default::default()
        }),
        grpc("ListAuditLines", |_| v1::ListAuditLinesRequest {
            page_size: 1_000,
        }),
        grpc("ListHunts", |_| v1::ListHuntsRequest {
            page_size: 1_000,
            ..Default::default()
        }),
        grpc("LocateHunt", |_| v1::LocateHuntRequest {
            hunt: HUNT.to_owned(),
        }),
        http("listHunts", |_| {
            ("/v1/hunts?page_size=1000".to_owned(), String::new())
        }),
        http("getOpenApi", |_| {
            ("/v1/openapi.json".to_owned(), String::new())
        }),
    ]);
    requests
}

/// Returns a request for each method of the API, and for each HTTP route that the node describes.
pub(super) async fn most_costly(limited: &Limited) -> Vec<(String, Request)> {
    let (log, groups) = (about_the_log(limited).await, about_groups());
    let requests = Vec::from_iter(
        [about_the_past(limited), about_the_node(), log, groups]
            .into_iter()
            .flatten(),
    );

    let openapi = get(
        &spec_of(&limited.cluster, 1).client_address(),
        "/v1/openapi.json",
    )
    .await;
    let routes = openapi
        .split("\"operationId\":")
        .skip(1)
        .filter_map(|it| it.split('"').nth(1));
    let mut wanted = Vec::from_iter(methods().into_keys().chain(routes.map(str::to_owned)));
    let mut covered = Vec::from_iter(requests.iter().map(|(name, _)| &**name).chain(OPERATIONS));
    wanted.sort();
    covered.sort_unstable();
    assert_eq!(covered, wanted);
    requests
}
