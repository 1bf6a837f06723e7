//! The search for markers in everything that a cluster returns.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;

use bytes::{Buf as _, BufMut as _, Bytes};
use huntlog_access::{METHODS, Permission, Rule};
use huntlog_client::{Delivery, Done, WorkerOptions};
use huntlog_jepsen::Cluster;
use huntlog_proto::v1;
use parking_lot::Mutex;
use prost::Message;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use super::matches_in_files;
use crate::http::Curl;
use crate::support::{channel_to, long_timeout_client, run, run_text, until};

/// A marker is this, a word, and a digit. It has no punctuation, which a stored answer would lose.
const PREFIX: &str = "xmark";
/// The word of each partition's last marker, at which the search leaves an endless stream.
const LAST: &str = "keptlast";

/// The words of some markers.
pub(super) type Markers = BTreeSet<String>;

/// Turns each `<word>` of `text` into a marker.
pub(super) fn marked(text: &str) -> String {
    text.replace('<', PREFIX).replace('>', "0")
}

pub(super) fn markers_in(text: &str) -> Markers {
    let word = |rest: &str| String::from_iter(rest.chars().take_while(char::is_ascii_alphabetic));
    let text = text.to_lowercase();
    text.split(PREFIX).skip(1).map(word).collect()
}

pub(super) async fn markers_in_files(dir: &Path) -> Markers {
    markers_in(&matches_in_files(dir, &format!("{PREFIX}[a-z]*")).await)
}

/// Returns all that the node `id` says through each RPC, each HTTP route and each export.
pub(super) async fn responses(cluster: &Cluster, id: u64) -> BTreeMap<String, String> {
    let mut all = BTreeMap::<String, String>::new();
    let channel = channel_to(cluster, id).await;
    for (method, Rule(permission, _)) in METHODS {
        if *permission == Permission::Peer || method.starts_with("grpc.") {
            continue;
        }
        let (_, name) = method.split_once('/').expect("a service and a method");
        for request in requests_of(name) {
            let respond = async || match call(&channel, method, request.clone()).await {
                Ok(text) => Some(text),
                Err(status) if status.code() == Code::NotFound => Some(status.to_string()),
                Err(status) if status.code() == Code::Unavailable => None,
                Err(status) => panic!("{method}: {status}"),
            };
            let text = until(cluster, method, respond).await;
            all.entry(name.to_owned()).or_default().push_str(&text);
        }
    }

    let curl = Curl::of(cluster, id).with(&["--no-buffer", "--max-time", "60"]);
    let document = curl.get("/v1/openapi.json").await.ok();
    for route in document["paths"].as_object().expect("paths").keys() {
        for target in targets_of(route) {
            let text = fetch(&curl, &target).await;
            all.entry(route.clone()).or_default().push_str(&text);
        }
    }

    for line in ["event export", "hunt export cove"] {
        let (printed, messages) = run_text(cluster, line).await;
        all.insert(line.to_owned(), printed + &messages);
    }
    all
}

pub(super) fn at_revision(revision: u64) -> Option<v1::Moment> {
    Some(v1::Moment {
        moment: Some(v1::moment::Moment::Revision(revision)),
        ..Default::default()
    })
}

/// Returns a what-if with other points, and a limit that turns second attempts away.
pub(super) fn what_if(hunt: &str) -> v1::WhatIfRequest {
    let clue = v1::ClueChange {
        clue: "c".to_owned(),
        points: Some(9),
        max_attempts: Some(1),
        ..Default::default()
    };
    v1::WhatIfRequest {
        hunt: hunt.to_owned(),
        change: Some(v1::what_if_request::Change::Changes(v1::Changes {
            clues: vec![clue],
            ..Default::default()
        })),
        outcomes_max: 100,
        ..Default::default()
    }
}

fn of_partitions<M: Message>(request: impl Fn(u32) -> M) -> Vec<Vec<u8>> {
    Vec::from([0, 1].map(|partition| request(partition).encode_to_vec()))
}

/// Makes a request about each hunt, in the present and in the past.
fn of_hunts<M: Message>(request: impl Fn(String, Option<v1::Moment>) -> M) -> Vec<Vec<u8>> {
    let moments = |hunt: &str| [None, at_revision(4)].map(|at| request(hunt.to_owned(), at));
    let requests = ["cove", "trial"].into_iter().flat_map(moments);
    requests.map(|it| it.encode_to_vec()).collect()
}

/// Returns the encoded requests that make the method `name` return all its texts.
fn requests_of(name: &str) -> Vec<Vec<u8>> {
    let group = || "failing".to_owned();
    let both_views = |requests: &dyn Fn(bool) -> Vec<Vec<u8>>| [false, true].map(requests).concat();
    match name {
        "ReadAll" => vec![v1::ReadAllRequest::default().encode_to_vec()],
        "SubscribeAll" => vec![v1::SubscribeAllRequest::default().encode_to_vec()],
        "Read" => of_partitions(|partition| v1::ReadRequest {
            partition,
            ..Default::default()
        }),
        "Subscribe" => of_partitions(|partition| v1::SubscribeRequest {
            partition,
            start: Some(v1::subscribe_request::Start::FromOffset(0)),
            ..Default::default()
        }),
        "ReadLog" => of_partitions(|partition| v1::ReadLogRequest {
            partition,
            ..Default::default()
        }),
        "GetHunt" => of_hunts(|hunt, at| v1::GetHuntRequest {
            hunt,
            at,
            ..Default::default()
        }),
        "GetPlayer" => of_hunts(|hunt, at| v1::GetPlayerRequest {
            hunt,
            player: "ada".to_owned(),
            at,
            ..Default::default()
        }),
        "ListPlayers" => of_hunts(|hunt, at| v1::ListPlayersRequest {
            hunt,
            at,
            ..Default::default()
        }),
        "GetScoreboard" => both_views(&|public_view| {
            of_hunts(|hunt, at| v1::GetScoreboardRequest {
                hunt,
                at: at.filter(|_| !public_view),
                public_view,
                ..Default::default()
            })
        }),
        "GetScoreboardHistory" => both_views(&|public_view| {
            of_hunts(|hunt, last| v1::GetScoreboardHistoryRequest {
                hunt,
                last: last.filter(|_| !public_view),
                frames: Some(match public_view {
                    true => v1::get_scoreboard_history_request::Frames::Count(5),
                    false => v1::get_scoreboard_history_request::Frames::Changes(()),
                }),
                top: 10,
                public_view,
                ..Default::default()
            })
        }),
        "WhatIf" => Vec::from(["cove", "trial"].map(|hunt| what_if(hunt).encode_to_vec())),
        "Amend" => Vec::from(["cove", "trial"].map(|hunt| {
            v1::AmendRequest {
                what_if: Some(what_if(hunt)),
                session: "search".to_owned(),
                ..Default::default()
            }
            .encode_to_vec()
        })),
        "GetGroup" => vec![
            v1::GetGroupRequest {
                group: group(),
                ..Default::default()
            }
            .encode_to_vec(),
        ],
        "ListKeys" => of_partitions(|partition| v1::ListKeysRequest {
            group: group(),
            partition,
            ..Default::default()
        }),
        "ListParked" => of_partitions(|partition| v1::ListParkedRequest {
            group: group(),
            partition,
            ..Default::default()
        }),
        "ListAuditLines" => vec![v1::ListAuditLinesRequest { page_size: 1_000 }.encode_to_vec()],
        "ListHunts" | "ListGroups" | "ListSessions" | "ListLogLines" | "ListMembers"
        | "GetDiagnostics" | "DescribeHost" | "GetStatus" | "GetPlacement" => vec![Vec::new()],
        // `deliveries` searches this one.
        "Work" => Vec::new(),
        // These respond with numbers, ids and addresses.
        "Append" | "AppendStream" | "OpenSession" | "LocateHunt" | "CreateGroup"
        | "UpdateGroup" | "DeleteGroup" | "ControlGroup" | "WatchCluster" | "AcceptTime"
        | "AddMember" | "AddPool" | "CancelRemoval" | "DrainNode" | "FinalizeUpgrade"
        | "InitCluster" | "PromoteMember" | "RecordBackup" | "ReloadNode" | "RemoveMember"
        | "SetPlacement" | "TakeSnapshot" | "TransferLeader" => Vec::new(),
        _ => panic!("say here how to search {name} for erased texts"),
    }
}

/// Returns the targets that make an HTTP route return all its texts.
fn targets_of(route: &str) -> Vec<String> {
    if route.starts_with("/v1/events") {
        let filters = ["hunt=cove&hunt=trial", "hunt=%40gps%2Fcove%230"];
        return Vec::from(filters.map(|filter| format!("{route}?from=earliest&{filter}")));
    }
    if !route.contains("{hunt}") {
        return vec![route.to_owned()];
    }
    let moments = |hunt: &str| {
        let path = route.replace("{hunt}", hunt).replace("{player}", "ada");
        [format!("{path}?at=rev:4"), path]
    };
    ["cove", "trial"].into_iter().flat_map(moments).collect()
}

async fn fetch(curl: &Curl, target: &str) -> String {
    let mut command = curl.command(target);
    let mut child = command.stdout(Stdio::piped()).spawn().expect("curl starts");
    let mut lines = BufReader::new(child.stdout.take().expect("piped")).lines();
    let mut text = String::new();
    while let Some(line) = lines.next_line().await.expect("text") {
        text.push_str(&line);
        if line.contains(LAST) {
            break;
        }
    }
    text
}

/// Returns the bytes of the responses to one request, so that no field can be overlooked.
async fn call(channel: &Channel, method: &str, request: Vec<u8>) -> Result<String, Status> {
    let mut grpc = tonic::client::Grpc::new(channel.clone()).max_decoding_message_size(16 << 20);
    grpc.ready().await.expect("a channel");
    let path = format!("/{method}").parse().expect("a path");
    let mut request = Request::new(request);
    let knows = "1".parse().expect("a header value");
    (request.metadata_mut()).insert(huntlog_proto::POOLS_HEADER, knows);
    let responses = grpc.server_streaming(request, path, Verbatim);
    let (mut responses, mut text) = (responses.await?.into_inner(), String::new());
    while let Some(response) = responses.message().await? {
        text.push_str(&String::from_utf8_lossy(&response));
        let partitions = if method.ends_with("/SubscribeAll") {
            2
        } else {
            1
        };
        if method.contains("/Subscribe") && text.matches(LAST).count() >= partitions {
            break;
        }
    }
    Ok(text)
}

/// A codec that leaves messages encoded.
struct Verbatim;

impl Codec for Verbatim {
    type Encode = Vec<u8>;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Verbatim {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, item: Vec<u8>, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        out.put_slice(&item);
        Ok(())
    }
}

impl Decoder for Verbatim {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, message: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        let length = message.remaining();
        Ok(Some(message.copy_to_bytes(length)))
    }
}

/// Creates a group of the marked hunts, unless it exists.
pub(super) async fn create_group(cluster: &Cluster, group: &str) {
    let line = format!("group create {group} --beginning --hunt cove --hunt trial");
    run(cluster, &line).await.done();
}

/// Returns the markers that a worker of a group that has not been worked gets.
pub(super) async fn deliveries(cluster: &Cluster, group: &str) -> Markers {
    create_group(cluster, group).await;
    let delivered = Arc::new(Mutex::new(String::new()));
    let text = delivered.clone();
    let worker = long_timeout_client(cluster).worker(group, WorkerOptions::default());
    let work = worker.run(move |delivery: Delivery| {
        text.lock().push_str(&format!("{:?}", delivery.events));
        async { Ok(Done::default()) }
    });
    let has_both_ends = async || {
        let text = delivered.lock();
        (text.contains(LAST) && text.contains("HuntCancelled")).then(|| markers_in(&text))
    };
    tokio::select! {
        ended = work => panic!("the worker has ended: {ended:?}"),
        markers = until(cluster, "the last deliveries", has_both_ends) => markers,
    }
}
