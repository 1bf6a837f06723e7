//! Requests through the generated gRPC clients, without the client library.

use std::collections::HashMap;

use huntlog_client::event;
use huntlog_client::proto::admin_service_client::AdminServiceClient;
use huntlog_client::proto::event_service_client::EventServiceClient;
use huntlog_client::proto::subscribe_request::Start;
use huntlog_client::proto::{
    AppendRequest, Batch, GetHuntRequest, GetPlayerRequest, GetScoreboardRequest,
    OpenSessionRequest, OpenSessionResponse, SubscribeRequest, TakeSnapshotRequest,
};
use huntlog_jepsen::Cluster;
use tonic::transport::Channel;
use tonic::{Code, Status};
use tonic_types::StatusExt as _;

use super::{created, spec_of};

/// The hunt of [`create_hunt`] and [`request`].
const HUNT: &str = "cove";

/// Opens a new connection to the node `id`.
pub(crate) async fn channel_to(cluster: &Cluster, id: u64) -> Channel {
    let address = spec_of(cluster, id).client_address();
    cluster.channel(&address).await.expect("it listens")
}

/// Opens a new connection to the node `id`, with gRPC's default limits.
pub(crate) async fn events_at(cluster: &Cluster, id: u64) -> EventServiceClient<Channel> {
    EventServiceClient::new(channel_to(cluster, id).await)
}

pub(crate) async fn open(
    client: &mut EventServiceClient<Channel>,
    session: &str,
) -> OpenSessionResponse {
    let nonce = format!("a nonce {}", std::process::id())
        .into_bytes()
        .into();
    let request = OpenSessionRequest {
        partition: 0,
        session: session.to_owned(),
        nonce,
        epoch: 0,
        fingerprint: 0,
    };
    client
        .open_session(request)
        .await
        .expect("opened")
        .into_inner()
}

/// Creates the hunt that [`request`] appends to, as the event at offset 0.
pub(crate) async fn create_hunt(client: &mut EventServiceClient<Channel>) {
    let epoch = open(client, "organiser").await.epoch;
    let mut append = request("organiser", epoch, 1, 0);
    append.batch.as_mut().expect("it has one").events = vec![created(HUNT)];
    client.append(append).await.expect("created");
}

/// Calls [`create_hunt`], opens the session `writer`, and returns its epoch.
pub(crate) async fn open_writer(client: &mut EventServiceClient<Channel>) -> u64 {
    create_hunt(client).await;
    open(client, "writer").await.epoch
}

/// Appends one event of `bytes` in the session `writer`.
pub(crate) async fn write(
    client: &mut EventServiceClient<Channel>,
    epoch: u64,
    sequence: u64,
    bytes: usize,
) {
    let append = request("writer", epoch, sequence, bytes);
    client.append(append).await.expect("appended");
}

pub(crate) fn request(
    session: &str,
    epoch: u64,
    sequence: u64,
    payload_bytes: usize,
) -> AppendRequest {
    AppendRequest {
        partition: 0,
        batch: Some(Batch {
            session: session.to_owned(),
            epoch,
            sequence,
            events: vec![event::custom(HUNT, "", "chat", vec![7; payload_bytes])],
            ..Batch::default()
        }),
    }
}

pub(crate) fn hunt_request(hunt: &str) -> GetHuntRequest {
    GetHuntRequest {
        hunt: hunt.to_owned(),
        ..GetHuntRequest::default()
    }
}

pub(crate) fn scoreboard_request(hunt: &str) -> GetScoreboardRequest {
    GetScoreboardRequest {
        hunt: hunt.to_owned(),
        ..GetScoreboardRequest::default()
    }
}

pub(crate) fn player_request(hunt: &str, player: &str) -> GetPlayerRequest {
    GetPlayerRequest {
        hunt: hunt.to_owned(),
        player: player.to_owned(),
        ..GetPlayerRequest::default()
    }
}

pub(crate) fn from_offset(offset: u64) -> SubscribeRequest {
    SubscribeRequest {
        start: Some(Start::FromOffset(offset)),
        ..SubscribeRequest::default()
    }
}

pub(crate) fn from_end() -> SubscribeRequest {
    SubscribeRequest {
        start: Some(Start::FromEnd(())),
        ..SubscribeRequest::default()
    }
}

/// Makes the node `id` take a snapshot of partition 0.
pub(crate) async fn take_snapshot(cluster: &Cluster, id: u64) {
    let mut admin = AdminServiceClient::new(channel_to(cluster, id).await);
    let taken = admin.take_snapshot(TakeSnapshotRequest::default()).await;
    taken.expect("a snapshot");
}

/// The metadata of a write that was certainly not applied.
pub(crate) const NOT_APPLIED: (&str, &str) = ("disposition", "NOT_APPLIED");

/// Checks the code, the reason and these items of the metadata. Returns all of the metadata.
#[track_caller]
pub(crate) fn assert_refusal(
    status: &Status,
    code: Code,
    reason: &str,
    details: &[(&str, &str)],
) -> HashMap<String, String> {
    assert_eq!(status.code(), code, "{status}");
    let info = status.get_details_error_info().expect("details");
    assert_eq!((&*info.domain, &*info.reason), ("huntlog", reason));
    for (key, value) in details {
        let found = info.metadata.get(*key).map(String::as_str);
        assert_eq!(found, Some(*value), "{key}: {status}");
    }
    info.metadata
}
