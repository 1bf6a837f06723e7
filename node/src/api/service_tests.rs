//! Tests of the services of a cluster of one: a real partition on a real disk, called over
//! a real connection.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use huntlog_proto::v1;
use huntlog_proto::v1::admin_service_client::AdminServiceClient;
use huntlog_proto::v1::admin_service_server::AdminServiceServer;
use huntlog_proto::v1::append_stream_response::Result as StreamResult;
use huntlog_proto::v1::event_service_client::EventServiceClient;
use huntlog_proto::v1::hunt_service_client::HuntServiceClient;
use huntlog_raft::NodeId;
use tokio::net::TcpListener;
use tonic::transport::{Channel, Endpoint, Server};
use tonic::{Code, Status};
use tonic_types::{ErrorInfo, StatusExt as _};

use super::*;
use crate::auth::Security;
use crate::cluster::MemberChanger;
use crate::limits;
use crate::partition::Partition;
use crate::routing::NodeContext;
use crate::server::tests::Nodes;
use crate::telemetry::RpcPort;
use crate::transport::{Acceptor, AccessLayer, RequestsLayer, connections};

#[path = "hunts/amendment/tests.rs"]
mod amendments;
#[path = "read/budget_tests.rs"]
mod read_budget;
#[path = "read/pool_tests.rs"]
mod read_pool;
#[path = "sight_tests.rs"]
mod sight;
#[path = "size_tests.rs"]
mod sizes;

struct Cluster {
    context: Arc<NodeContext>,
    partition: Arc<Partition>,
    endpoint: Endpoint,
    channel: Channel,
    nodes: Nodes,
}

impl Cluster {
    async fn start() -> Self {
        Self::of(Nodes::start(1).await)
    }

    fn of(nodes: Nodes) -> Self {
        let endpoint = nodes.client_endpoint(NodeId(1));
        Self {
            context: nodes.context(NodeId(1)),
            partition: nodes.partition(NodeId(1)),
            channel: endpoint.connect_lazy(),
            endpoint,
            nodes,
        }
    }

    fn events(&self) -> EventServiceClient<Channel> {
        EventServiceClient::new(self.channel.clone())
            .max_encoding_message_size(limits::CLIENT_MESSAGE_BYTES_MAX)
    }

    fn hunts(&self) -> HuntServiceClient<Channel> {
        HuntServiceClient::new(self.channel.clone())
    }

    fn admin(&self) -> AdminServiceClient<Channel> {
        AdminServiceClient::new(self.channel.clone())
    }

    async fn open(&self, session: &str, nonce: u8) -> v1::OpenSessionResponse {
        let opened = self.events().open_session(opening(session, nonce)).await;
        opened.expect("it opens").into_inner()
    }

    async fn append(&self, batch: v1::Batch) -> Result<v1::AppendResponse, Status> {
        let request = v1::AppendRequest {
            partition: 0,
            batch: Some(batch),
        };
        self.events()
            .append(request)
            .await
            .map(tonic::Response::into_inner)
    }

    /// Opens a session and creates a hunt `h`, which takes custom events. The next sequence
    /// is 2, the next offset 1.
    async fn with_hunt(&self) -> u64 {
        let opened = self.open("s", 1).await;
        assert!(opened.fresh && opened.last_sequence == 0);
        let epoch = opened.epoch;
        let answer = self
            .append(batch(epoch, 1, vec![created("h")]))
            .await
            .expect("applied");
        assert!(is_accepted(&answer.outcomes[0]));
        epoch
    }

    async fn read(&self, request: v1::ReadRequest) -> Result<Vec<v1::ReadResponse>, Status> {
        let stream = self.events().read(request).await?.into_inner();
        futures::TryStreamExt::try_collect(stream).await
    }
}

/// Serves `AdminService` on a port that takes only two connections.
async fn serve_on_small_port(cluster: &Cluster) -> Endpoint {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound");
    let (context, security) = (&cluster.context, Security::of_sample());
    let changer = Arc::new(MemberChanger::new(cluster.nodes.cluster_state(NodeId(1))));
    let admin = AdminApi::new(context.clone(), changer);
    let server = Server::builder()
        .layer(RequestsLayer::new(
            RpcPort::Client,
            context.metrics().clone(),
        ))
        .layer(AccessLayer {
            port: RpcPort::Client,
            security: security.clone(),
            context: context.clone(),
        })
        .add_service(AdminServiceServer::new(admin));
    let acceptor = Acceptor::new(Box::new(listener), 2).for_clients(context.metrics().clone());
    let connections = connections(acceptor, crate::platform::Port::Client, security);
    tokio::spawn(server.serve_with_incoming(connections));
    Endpoint::from_shared(format!("http://{address}")).expect("an address")
}

fn opening(session: &str, nonce: u8) -> v1::OpenSessionRequest {
    v1::OpenSessionRequest {
        partition: 0,
        session: session.to_owned(),
        nonce: vec![nonce; 8].into(),
        epoch: 0,
        fingerprint: 0,
    }
}

fn batch(epoch: u64, sequence: u64, events: Vec<v1::Event>) -> v1::Batch {
    v1::Batch {
        session: "s".to_owned(),
        epoch,
        sequence,
        events,
        ..Default::default()
    }
}

fn event(hunt: &str, player: &str, kind: v1::event::Kind) -> v1::Event {
    v1::Event {
        hunt: hunt.to_owned(),
        player: player.to_owned(),
        occurred_at: None,
        kind: Some(kind),
        metadata: Default::default(),
    }
}

fn created(hunt: &str) -> v1::Event {
    let clue = v1::Clue {
        id: "c".to_owned(),
        answers: vec!["x".to_owned()],
        ..v1::Clue::default()
    };
    let definition = v1::HuntDefinition {
        title: format!("The {hunt}"),
        clues: vec![clue],
        ..v1::HuntDefinition::default()
    };
    event(
        hunt,
        "",
        v1::event::Kind::HuntCreated(v1::HuntCreated {
            definition: Some(definition),
        }),
    )
}

fn custom(hunt: &str, player: &str, payload_bytes: usize) -> v1::Event {
    let custom = v1::Custom {
        r#type: "position".to_owned(),
        payload: vec![7; payload_bytes].into(),
    };
    event(hunt, player, v1::event::Kind::Custom(custom))
}

fn is_accepted(outcome: &v1::EventOutcome) -> bool {
    matches!(
        outcome.outcome,
        Some(v1::event_outcome::Outcome::Accepted(_))
    )
}

fn offset_of(outcome: &v1::EventOutcome) -> u64 {
    match &outcome.outcome {
        Some(v1::event_outcome::Outcome::Accepted(accepted)) => accepted.offset,
        other => panic!("accepted, not {other:?}"),
    }
}

fn info(status: &Status) -> ErrorInfo {
    status.get_details_error_info().expect("details")
}

/// Expects a write that was refused for `reason` and not applied. Returns the details.
#[track_caller]
fn conflict<T>(result: Result<T, Status>, reason: &str) -> ErrorInfo {
    let status = result.map(drop).expect_err(reason);
    assert_eq!(status.code(), Code::FailedPrecondition, "{status:?}");
    let info = info(&status);
    assert_eq!(info.reason, reason);
    assert_eq!(info.metadata["disposition"], "NOT_APPLIED");
    info
}

/// Expects a write that was refused as invalid and not applied. Returns the fields at fault.
#[track_caller]
fn faulty_fields<T>(result: Result<T, Status>) -> Vec<String> {
    let status = result.map(drop).expect_err("invalid");
    assert_eq!(status.code(), Code::InvalidArgument, "{status:?}");
    assert_eq!(info(&status).reason, "INVALID");
    assert_eq!(info(&status).metadata["disposition"], "NOT_APPLIED");
    let bad = status.get_details_bad_request().expect("the fields");
    let fields = bad.field_violations.into_iter().map(|it| it.field);
    fields.collect()
}

fn from_offset(offset: u64) -> v1::ReadRequest {
    v1::ReadRequest {
        from_offset: offset,
        ..v1::ReadRequest::default()
    }
}

fn subscription(start: v1::subscribe_request::Start) -> v1::SubscribeRequest {
    v1::SubscribeRequest {
        partition: 0,
        start: Some(start),
        ..Default::default()
    }
}

/// I3, I4: a batch that is sent twice is applied once, and reopening a session fences its
/// earlier producer.
#[tokio::test]
async fn appends_are_applied_once_and_fenced() {
    let cluster = Cluster::start().await;
    let epoch = cluster.with_hunt().await;
    let second = batch(
        epoch,
        2,
        vec![custom("h", "p", 10), custom("unknown", "", 1)],
    );
    let first = cluster.append(second.clone()).await.expect("applied");
    assert!(!first.duplicate);
    assert_eq!(first.sequence, 2);
    assert_eq!(offset_of(&first.outcomes[0]), 1);
    assert!(!is_accepted(&first.outcomes[1]));
    let again = cluster.append(second).await.expect("applied before");
    assert!(again.duplicate);
    assert_eq!(again.outcomes, first.outcomes);
    assert_eq!(again.log_index, first.log_index);
    assert_eq!(again.committed_at, first.committed_at);

    let other = |sequence| batch(epoch, sequence, vec![custom("h", "", 1)]);
    conflict(cluster.append(other(2)).await, "PAYLOAD_MISMATCH");
    let gap = conflict(cluster.append(other(4)).await, "SEQUENCE_GAP");
    assert_eq!(gap.metadata["expected"], "3");
    assert_eq!(gap.metadata["sequence"], "4");
    let mut unknown = other(1);
    unknown.session = "nobody".to_owned();
    conflict(cluster.append(unknown).await, "SESSION_UNKNOWN");

    let same = cluster.open("s", 1).await;
    assert_eq!((same.epoch, same.last_sequence), (epoch, 2));
    let reopened = cluster.open("s", 2).await;
    assert!(reopened.epoch > epoch && !reopened.fresh);
    assert_eq!(reopened.last_sequence, 2);
    let fenced = conflict(cluster.append(other(3)).await, "FENCED");
    assert_eq!(fenced.metadata["actual"], reopened.epoch.to_string());
    // A fenced producer cannot take the session back by opening it again.
    let back = v1::OpenSessionRequest {
        epoch,
        ..opening("s", 3)
    };
    conflict(cluster.events().open_session(back).await, "FENCED");
}

#[tokio::test]
async fn a_batch_with_a_wrong_revision_uses_up_its_sequence() {
    let cluster = Cluster::start().await;
    let epoch = cluster.with_hunt().await;
    let expecting = |sequence, revision| v1::Batch {
        expected_revisions: vec![v1::ExpectedRevision {
            hunt: "h".to_owned(),
            expected: Some(v1::expected_revision::Expected::Exactly(revision)),
        }],
        ..batch(epoch, sequence, vec![custom("h", "", 1)])
    };
    let wrong = conflict(cluster.append(expecting(2, 7)).await, "REVISION_MISMATCH");
    assert_eq!(wrong.metadata["expected"], "7");
    assert_eq!(wrong.metadata["actual"], "1");
    let right = cluster.append(expecting(3, 1)).await.expect("applied");
    assert!(is_accepted(&right.outcomes[0]));
}

#[tokio::test]
async fn invalid_requests_are_refused_entirely() {
    let cluster = Cluster::start().await;
    let epoch = cluster.with_hunt().await;
    let fields = faulty_fields(cluster.append(batch(1, 0, vec![custom("", "", 1)])).await);
    assert_eq!(fields, ["batch.sequence", "batch.events[0].hunt"]);
    let odd_player = batch(epoch, 2, vec![custom("h", "a\u{7}b", 1)]);
    let fields = faulty_fields(cluster.append(odd_player).await);
    assert_eq!(fields, ["batch.events[0].player"]);
    let nameless = v1::OpenSessionRequest {
        nonce: vec![1; 3].into(),
        ..opening("", 1)
    };
    let fields = faulty_fields(cluster.events().open_session(nameless).await);
    assert_eq!(fields, ["session", "nonce"]);

    // A batch above the transport's limit reaches no handler, and is refused in the same way.
    let mut unlimited = EventServiceClient::new(cluster.channel.clone());
    let huge = batch(epoch, 2, vec![custom("h", "", 1_000_000); 7]);
    let request = |partition, batch| v1::AppendRequest { partition, batch };
    for batch in [None, Some(huge)] {
        let fields = faulty_fields(unlimited.append(request(0, batch)).await);
        assert_eq!(fields, ["batch"]);
    }
    let status = unlimited
        .append(request(9, None))
        .await
        .expect_err("no such partition");
    assert_eq!(status.code(), Code::NotFound);
    assert_eq!(info(&status).reason, "UNKNOWN_PARTITION");

    // No refusal has used up a sequence.
    let next = batch(epoch, 2, vec![custom("h", "", 1)]);
    let next = cluster.append(next).await.expect("applied");
    assert_eq!(offset_of(&next.outcomes[0]), 1);
}

/// I5: answers come in the order of the requests, and so do the events.
#[tokio::test]
async fn a_stream_carries_many_sessions_and_their_failures_in_order() {
    let cluster = Cluster::start().await;
    let epoch = cluster.with_hunt().await;
    let other = cluster.open("other", 1).await.epoch;
    let mut requests = Vec::new();
    for sequence in 2..=300 {
        requests.push(batch(epoch, sequence, vec![custom("h", "", 20); 3]));
        let mut others = batch(other, sequence - 1, vec![custom("h", "", 20)]);
        others.session = "other".to_owned();
        requests.push(others);
        if sequence == 150 {
            requests.push(batch(epoch, 0, Vec::new()));
        }
    }
    let sent: Vec<_> = requests
        .iter()
        .map(|batch| (batch.session.clone(), batch.sequence))
        .collect();
    let stream = futures::stream::iter(requests.into_iter().map(|batch| v1::AppendRequest {
        partition: 0,
        batch: Some(batch),
    }));
    let answers: Vec<_> = cluster
        .events()
        .append_stream(stream)
        .await
        .expect("it opens")
        .into_inner()
        .map(|answer| answer.expect("in band"))
        .collect()
        .await;
    let answered: Vec<_> = answers
        .iter()
        .map(|answer| (answer.session.clone(), answer.sequence))
        .collect();
    assert_eq!(answered, sent);
    let mut next_offset = 1;
    for answer in answers {
        match answer.result.expect("answered") {
            StreamResult::Appended(appended) => {
                assert!(!appended.duplicate);
                for outcome in &appended.outcomes {
                    assert_eq!(offset_of(outcome), next_offset);
                    next_offset += 1;
                }
            }
            StreamResult::Failure(failure) => {
                assert_eq!((answer.sequence, failure.reason.as_str()), (0, "INVALID"));
                assert_eq!(failure.disposition(), v1::Disposition::NotApplied);
            }
        }
    }
    assert_eq!(next_offset, 1 + 299 * 4);
}

/// I2, I5: acknowledged events are read, in order, whatever the message size.
#[tokio::test]
async fn history_is_read_in_bounded_messages() {
    let cluster = Cluster::start().await;
    let epoch = cluster.with_hunt().await;
    let players = ["a", "b"];
    for sequence in 2..=5 {
        let events = (0..100)
            .map(|number| custom("h", players[number % 2], 4_000))
            .collect();
        cluster
            .append(batch(epoch, sequence, events))
            .await
            .expect("applied");
    }
    let messages = cluster.read(from_offset(0)).await.expect("read");
    assert!(messages.len() > 4, "1.6 MB in messages of 256 KiB");
    let mut next = 0;
    for message in &messages {
        let bytes = prost::Message::encoded_len(message);
        assert!(
            bytes <= limits::READ_MESSAGE_BYTES_TARGET + 5_000,
            "{bytes}"
        );
        for event in &message.events {
            assert_eq!(event.offset, next);
            next += 1;
        }
        assert_eq!((message.next_offset, message.end_offset), (next, 401));
        assert_eq!(message.staleness, None);
    }
    assert_eq!(next, 401);

    let limited = v1::ReadRequest {
        max_events: 7,
        ..from_offset(390)
    };
    let messages = cluster.read(limited).await.expect("read");
    let offsets: Vec<_> = messages[0]
        .events
        .iter()
        .map(|event| event.offset)
        .collect();
    assert_eq!(offsets, (390..397).collect::<Vec<_>>());
    assert_eq!((messages.len(), messages[0].next_offset), (1, 397));

    let filtered = v1::ReadRequest {
        filter: Some(v1::Filter {
            players: vec!["b".to_owned()],
            types: vec![v1::EventType::Custom.into()],
            ..v1::Filter::default()
        }),
        ..from_offset(0)
    };
    let messages = cluster.read(filtered.clone()).await.expect("read");
    let matched: Vec<_> = messages
        .iter()
        .flat_map(|message| &message.events)
        .collect();
    assert_eq!(matched.len(), 200);
    assert!(matched.iter().all(|event| event.offset % 2 == 0));
    assert_eq!(messages.last().expect("one").next_offset, 401);

    // The limit counts the events that match.
    let mut request = filtered;
    request.max_events = 2;
    let messages = cluster.read(request.clone()).await.expect("read");
    let events = messages.iter().flat_map(|message| &message.events);
    assert_eq!(Vec::from_iter(events.map(|event| event.offset)), [2, 4]);
    request.filter.get_or_insert_default().types = vec![99];
    let status = cluster.read(request).await.expect_err("no such type");
    assert_eq!(status.code(), Code::InvalidArgument);
    assert_eq!(info(&status).reason, "INVALID");
    assert_eq!(info(&status).metadata.get("disposition"), None);
}

#[tokio::test]
async fn a_hunt_filter_distinguishes_unicode_forms() {
    let cluster = Cluster::start().await;
    let epoch = cluster.open("s", 1).await.epoch;
    let hunts = ["Fa\u{308}hre", "F\u{e4}hre"];
    let events = hunts.map(created).to_vec();
    // Only an old log can have both, since a leader now normalises new ids.
    let unchecked = crate::wire::batch_command(batch(epoch, 1, events)).expect("valid");
    let result = cluster
        .partition
        .submit(unchecked.command)
        .expect("it leads");
    result.await.expect("it runs").expect("applied");
    for (hunt, offset) in hunts.into_iter().zip(0_u64..) {
        let filtered = v1::ReadRequest {
            filter: Some(v1::Filter {
                hunts: vec![hunt.to_owned()],
                ..v1::Filter::default()
            }),
            ..from_offset(0)
        };
        let messages = cluster.read(filtered).await.expect("read");
        let events = messages.iter().flat_map(|message| &message.events);
        let offsets: Vec<u64> = events.map(|event| event.offset).collect();
        assert_eq!(offsets, [offset], "{hunt}");
    }
}

#[tokio::test]
async fn a_read_reports_its_end_offset_and_staleness() {
    let cluster = Cluster::start().await;
    cluster.with_hunt().await;
    let at_end = cluster.read(from_offset(1)).await.expect("read");
    assert_eq!(at_end.len(), 1);
    assert!(at_end[0].events.is_empty());
    assert_eq!((at_end[0].next_offset, at_end[0].end_offset), (1, 1));
    let beyond = cluster.read(from_offset(2)).await.expect_err("beyond");
    assert_eq!(beyond.code(), Code::OutOfRange);
    assert_eq!(info(&beyond).metadata["end"], "1");

    let stale = |min_offset| v1::ReadRequest {
        consistency: Some(v1::Consistency {
            level: Some(v1::consistency::Level::Stale(v1::Stale { min_offset })),
        }),
        ..from_offset(0)
    };
    let read = cluster.read(stale(1)).await.expect("read");
    let staleness = read[0].staleness.expect("a stale read says so");
    assert_eq!(
        staleness.since_leader_contact,
        Some(prost_types::Duration::default())
    );
    let mut late = tonic::Request::new(stale(99));
    late.set_timeout(Duration::from_secs(1));
    let status = cluster.events().read(late).await.expect_err("never there");
    assert_eq!(status.code(), Code::DeadlineExceeded);
    assert_eq!(info(&status).metadata["actual"], "1");
}

/// I5: a subscription gets history, then new events, without a gap and without a
/// repetition.
#[tokio::test]
async fn a_subscription_continues_from_history_to_live_events() {
    use v1::subscribe_request::Start;
    let cluster = Cluster::start().await;
    let epoch = cluster.with_hunt().await;
    let mut stream = cluster
        .events()
        .subscribe(subscription(Start::FromOffset(0)))
        .await
        .expect("subscribed")
        .into_inner();
    let mut offsets = Vec::new();
    for sequence in 2..=20 {
        cluster
            .append(batch(epoch, sequence, vec![custom("h", "", 9); 5]))
            .await
            .expect("applied");
    }
    while offsets.len() < 96 {
        let message = stream.next().await.expect("more").expect("no failure");
        offsets.extend(message.events.iter().map(|event| event.offset));
        assert_eq!(message.next_offset, offsets.len() as u64);
    }
    assert_eq!(offsets, (0..96).collect::<Vec<_>>());

    let mut tail = cluster
        .events()
        .subscribe(subscription(Start::FromEnd(())))
        .await
        .expect("subscribed")
        .into_inner();
    let first = tail.next().await.expect("progress").expect("no failure");
    assert!(first.events.is_empty());
    assert_eq!(first.next_offset, 96);
    let progress = tail.next().await.expect("progress").expect("no failure");
    assert!(progress.events.is_empty());
    cluster
        .append(batch(epoch, 21, vec![custom("h", "", 9)]))
        .await
        .expect("applied");
    let message = loop {
        let message = tail.next().await.expect("more").expect("no failure");
        if !message.events.is_empty() {
            break message;
        }
    };
    assert_eq!(message.events[0].offset, 96);

    let status = cluster
        .events()
        .subscribe(subscription(Start::FromOffset(98)))
        .await
        .expect_err("beyond the end");
    assert_eq!(status.code(), Code::OutOfRange);
    let status = cluster
        .events()
        .subscribe(v1::SubscribeRequest::default())
        .await
        .expect_err("no start");
    assert_eq!(status.code(), Code::InvalidArgument);
}

#[tokio::test]
async fn a_filtered_subscription_receives_progress_messages() {
    use v1::subscribe_request::Start;
    let cluster = Cluster::start().await;
    let epoch = cluster.with_hunt().await;
    let mut request = subscription(Start::FromOffset(0));
    request.filter = Some(v1::Filter {
        hunts: vec!["another".to_owned()],
        ..v1::Filter::default()
    });
    let mut stream = cluster
        .events()
        .subscribe(request)
        .await
        .expect("subscribed")
        .into_inner();
    cluster
        .append(batch(epoch, 2, vec![custom("h", "", 9); 5]))
        .await
        .expect("applied");
    loop {
        let message = stream.next().await.expect("more").expect("no failure");
        assert!(message.events.is_empty());
        if message.next_offset == 6 {
            break;
        }
    }
}

#[tokio::test]
async fn hunt_queries_return_data_or_name_the_missing_item() {
    let cluster = Cluster::start().await;
    let epoch = cluster.with_hunt().await;
    let registered = event(
        "h",
        "p",
        v1::event::Kind::PlayerRegistered(v1::PlayerRegistered {
            display_name: "Foxes".to_owned(),
            ..Default::default()
        }),
    );
    let opened = event("h", "", v1::event::Kind::HuntOpened(v1::HuntOpened {}));
    cluster
        .append(batch(
            epoch,
            2,
            vec![opened, registered, created("i"), created("j")],
        ))
        .await
        .expect("applied");
    let mut hunts = cluster.hunts();
    let answer = hunts
        .get_hunt(v1::GetHuntRequest {
            partition: 0,
            hunt: "h".to_owned(),
            ..Default::default()
        })
        .await
        .expect("found")
        .into_inner();
    let hunt = answer.hunt.expect("it");
    assert_eq!((hunt.id.as_str(), hunt.revision), ("h", 3));
    assert_eq!((hunt.state(), hunt.players), (v1::HuntState::Open, 1));
    let clue = &hunt.definition.expect("its definition").clues[0];
    assert!(clue.answers.is_empty() && clue.answer_hashes.len() == 1);
    let as_of = answer.as_of.expect("a moment");
    assert_eq!((as_of.offset, as_of.staleness), (5, None));

    let mut listed = Vec::new();
    let mut page_token = String::new();
    loop {
        let page = hunts
            .list_hunts(v1::ListHuntsRequest {
                partition: 0,
                page_size: 2,
                page_token,
                consistency: None,
                every_partition: false,
            })
            .await
            .expect("listed")
            .into_inner();
        assert!(page.hunts.len() <= 2);
        listed.extend(page.hunts.into_iter().map(|hunt| hunt.id));
        page_token = page.next_page_token;
        if page_token.is_empty() {
            break;
        }
    }
    assert_eq!(listed, ["h", "i", "j"]);

    let mut player = async |hunt: &str, player: &str| {
        hunts
            .get_player(v1::GetPlayerRequest {
                partition: 0,
                hunt: hunt.to_owned(),
                player: player.to_owned(),
                ..Default::default()
            })
            .await
            .map(|answer| answer.into_inner().player.expect("it"))
    };
    assert_eq!(player("h", "p").await.expect("found").display_name, "Foxes");
    for (hunt, id, missing) in [("h", "q", "player"), ("x", "p", "hunt")] {
        let status = player(hunt, id).await.expect_err("missing");
        assert_eq!(status.code(), Code::NotFound);
        assert_eq!(info(&status).reason, "NOT_FOUND");
        assert_eq!(info(&status).metadata["missing"], missing);
        assert_eq!(info(&status).metadata.get("disposition"), None);
    }
    let scoreboard = cluster
        .hunts()
        .get_scoreboard(v1::GetScoreboardRequest {
            hunt: "h".to_owned(),
            ..v1::GetScoreboardRequest::default()
        })
        .await
        .expect("found")
        .into_inner();
    assert_eq!(
        (scoreboard.total, scoreboard.rows[0].player.as_str()),
        (1, "p")
    );
}

#[tokio::test]
async fn admin_calls_report_the_node_and_its_sessions() {
    let cluster = Cluster::start().await;
    cluster.with_hunt().await;
    for number in 0..3 {
        cluster.open(&format!("t{number}"), 1).await;
    }
    // A watcher sets the readiness, and can lag behind the first writes.
    let status = loop {
        let status = cluster.admin().get_status(v1::GetStatusRequest {}).await;
        let status = status.expect("answered").into_inner();
        if status.partitions[0].ready {
            break status;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    };
    assert_eq!(
        (status.node_id, status.version.as_str()),
        (1, env!("CARGO_PKG_VERSION"))
    );
    assert_eq!(status.cluster_name, "test");
    assert!(!status.cluster_id.is_empty());
    let partition = &status.partitions[0];
    assert_eq!(partition.role(), v1::Role::Leader);
    assert_eq!((partition.leader_id, partition.end_offset), (1, 1));
    assert_eq!((partition.sessions, partition.hunts), (4, 1));
    assert_eq!(partition.members.len(), 1);
    assert!(partition.members[0].voter);
    assert_eq!(partition.digest.len(), 16);
    assert_eq!(partition.digest_log_index, partition.applied_log_index);
    assert_eq!(partition.since_leader_contact, None);
    assert!(partition.durable_log_index >= partition.applied_log_index);

    let mut names = Vec::new();
    let mut page_token = String::new();
    loop {
        let page = cluster
            .admin()
            .list_sessions(v1::ListSessionsRequest {
                consistency: None,
                partition: 0,
                page_size: 3,
                page_token,
            })
            .await
            .expect("listed")
            .into_inner();
        names.extend(page.sessions.into_iter().map(|session| session.session));
        page_token = page.next_page_token;
        if page_token.is_empty() {
            break;
        }
    }
    assert_eq!(names, ["s", "t0", "t1", "t2"]);

    let snapshot = cluster
        .admin()
        .take_snapshot(v1::TakeSnapshotRequest { partition: 0 })
        .await
        .expect("taken")
        .into_inner();
    assert!(snapshot.log_index >= partition.applied_log_index);
    assert!(snapshot.size_bytes > 0);
    let refused = cluster
        .admin()
        .transfer_leader(v1::TransferLeaderRequest {
            partition: 0,
            to_node_id: 9,
        })
        .await
        .expect_err("no voter");
    assert_eq!(refused.code(), Code::InvalidArgument);
}

#[tokio::test]
async fn a_draining_node_refuses_writes_and_ends_subscriptions() {
    use v1::subscribe_request::Start;
    let cluster = Cluster::start().await;
    let epoch = cluster.with_hunt().await;
    let mut stream = cluster
        .events()
        .subscribe(subscription(Start::FromEnd(())))
        .await
        .expect("subscribed")
        .into_inner();
    cluster.context.stop();
    let status = loop {
        match stream.next().await.expect("a status") {
            Ok(message) => assert!(message.events.is_empty()),
            Err(status) => break status,
        }
    };
    assert_eq!(info(&status).reason, "DRAINING");
    let status = cluster
        .append(batch(epoch, 2, vec![custom("h", "", 1)]))
        .await
        .expect_err("draining");
    assert_eq!(status.code(), Code::Unavailable);
    assert_eq!(info(&status).reason, "DRAINING");
    assert_eq!(info(&status).metadata["disposition"], "NOT_APPLIED");
    assert!(status.get_details_retry_info().is_some());
    cluster.nodes.stop_all().await;
}

#[tokio::test]
async fn requests_are_counted_by_method_and_code() {
    let cluster = Cluster::start().await;
    cluster.with_hunt().await;
    cluster
        .append(v1::Batch::default())
        .await
        .expect_err("invalid");
    let text = cluster.context.metrics().encode();
    let counted = |method: &str, code: &str| {
        text.lines().any(|line| {
            line.starts_with("huntlog_rpc_total") && line.contains(method) && line.contains(code)
        })
    };
    assert!(counted("EventService/Append", "OK"));
    assert!(counted("EventService/Append", "INVALID_ARGUMENT"));
    assert!(counted("EventService/OpenSession", "OK"));
}

/// A codec that sends bytes as they are, and accepts any answer unread.
#[derive(Clone, Copy, Default)]
struct Raw;

impl tonic::codec::Codec for Raw {
    type Encode = Vec<u8>;
    type Decode = ();
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl tonic::codec::Encoder for Raw {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(
        &mut self,
        item: Vec<u8>,
        to: &mut tonic::codec::EncodeBuf<'_>,
    ) -> Result<(), Status> {
        bytes::BufMut::put_slice(to, &item);
        Ok(())
    }
}

impl tonic::codec::Decoder for Raw {
    type Item = ();
    type Error = Status;

    fn decode(&mut self, from: &mut tonic::codec::DecodeBuf<'_>) -> Result<Option<()>, Status> {
        let bytes = bytes::Buf::remaining(from);
        bytes::Buf::advance(from, bytes);
        Ok(Some(()))
    }
}

/// Every method reports bytes that do not decode as the caller's fault.
#[tokio::test]
async fn garbage_is_refused_by_every_method() {
    use prost::Message as _;
    let cluster = Cluster::start().await;
    let set = prost_types::FileDescriptorSet::decode(huntlog_proto::FILE_DESCRIPTOR_SET);
    let files = set.expect("it was compiled").file;
    let mut asked = 0;
    for file in files.iter().filter(|file| file.package() == "huntlog.v1") {
        for service in &file.service {
            for method in &service.method {
                let path = format!("/huntlog.v1.{}/{}", service.name(), method.name());
                let mut grpc = tonic::client::Grpc::new(cluster.channel.clone());
                grpc.ready().await.expect("connected");
                let garbage = futures::stream::iter([vec![0xff; 7]]);
                let to = path.parse().expect("a path");
                let answer = grpc.streaming(tonic::Request::new(garbage), to, Raw).await;
                let status = match answer {
                    Err(status) => status,
                    Ok(answers) => answers.into_inner().message().await.expect_err(&path),
                };
                assert_eq!(status.code(), Code::InvalidArgument, "{path}: {status:?}");
                assert_eq!(info(&status).reason, "INVALID", "{path}");
                assert_eq!(info(&status).metadata["disposition"], "NOT_APPLIED");
                asked += 1;
            }
        }
    }
    assert!(asked >= 19, "of {asked} methods");
    cluster.nodes.stop_all().await;
}

/// The node recognises these refusals by their words, which an upgrade of tonic or prost can change.
#[tokio::test]
async fn each_refusal_of_the_decoder_names_its_fault() {
    use tower::ServiceExt as _;
    let cluster = Cluster::start().await;
    let fault_of = async |method: &str, bytes: &[u8]| {
        let body = http_body_util::Full::new(bytes::Bytes::copy_from_slice(bytes));
        let request = http::Request::post(format!("/huntlog.v1.{method}"))
            .header("content-type", "application/grpc")
            .body(tonic::body::Body::new(body));
        let response = cluster.channel.clone().oneshot(request.expect("a request"));
        let response = response.await.expect("a response");
        let status = Status::from_header_map(response.headers()).expect("a refusal");
        assert_eq!(status.code(), Code::InvalidArgument, "{status:?}");
        let mut bad = status.get_details_bad_request().expect("the fields");
        bad.field_violations.remove(0).description
    };
    for (case, bytes) in [
        ("no message", &[][..]),
        ("half a message", &[0, 0, 0, 0, 2, 8]),
        ("compressed", &[1, 0, 0, 0, 0]),
        ("an unknown flag", &[2, 0, 0, 0, 0]),
        ("not protobuf", &[0, 0, 0, 0, 1, 0xff]),
        ("two messages", &[0; 10]),
    ] {
        let fault = fault_of("EventService/Append", bytes).await;
        assert!(fault.contains("does not decode"), "{case}: {fault}");
    }

    // The prefix alone is refused, with this method's limit.
    let fault = fault_of("HuntService/GetHunt", &[0, 1, 0, 0, 0]).await;
    let words = format!("larger than {} bytes", limits::QUESTION_BYTES_MAX);
    assert!(fault.contains(&words), "{fault}");

    // These empty events arrive in many frames, and the codec has to count them all.
    let events = huntlog_proto::codec::DECODED_BYTES_MAX / size_of::<v1::Event>() + 1;
    let mut append = Vec::new();
    huntlog_proto::encoded::put_message(2, &mut append, |batch| {
        batch.extend([0x22_u8, 0].repeat(events));
    });
    let length = u32::try_from(append.len()).expect("it has a few MiB");
    let bytes = [&[0][..], &length.to_be_bytes(), &append].concat();
    let fault = fault_of("EventService/Append", &bytes).await;
    assert!(fault.contains("the longest is `Batch.events`"), "{fault}");
}

/// D29: a connection that only watches the cluster is idle, and makes room on a full port.
#[tokio::test]
async fn cluster_watchers_do_not_block_other_clients() {
    let cluster = Cluster::start().await;
    let port = serve_on_small_port(&cluster).await;
    let mut watchers = Vec::new();
    for _ in 0..3 {
        let mut admin = AdminServiceClient::new(port.connect_lazy());
        let opened = admin.watch_cluster(v1::WatchClusterRequest {});
        let opened = tokio::time::timeout(limits::CONNECTION_SILENT_MIN / 2, opened).await;
        watchers.push((admin, opened.expect("there is room").expect("open")));
    }
}

#[tokio::test]
async fn cluster_watchers_are_limited() {
    let cluster = Cluster::start().await;
    let watch = admin::ClusterWatch::default();
    let open = || {
        watch.open_stream(
            cluster.context.clone(),
            &cluster.nodes.cluster_state(NodeId(1)),
            None,
        )
    };
    let mut watchers =
        Vec::from_iter((0..limits::CLUSTER_WATCHERS_MAX).map(|_| open().expect("room")));
    assert_eq!(open().err().map(|error| error.reason()), Some("OVERLOADED"));
    watchers.pop();
    assert!(open().is_ok());
}
