//! The public services of nodes with two partitions, called by generated stubs.

use std::collections::BTreeSet;

use futures::stream;
use huntlog_ids::partition_of;
use huntlog_proto::v1;
use huntlog_proto::v1::admin_service_client::AdminServiceClient;
use huntlog_proto::v1::append_stream_response::Result as Answer;
use huntlog_proto::v1::event_service_client::EventServiceClient;
use huntlog_proto::v1::hunt_service_client::HuntServiceClient;
use tonic::transport::{Channel, Endpoint};
use tonic::{Status, Streaming};
use tonic_types::StatusExt as _;

use super::placement::eventually;
use super::*;
use crate::limits;

/// Starts `count` nodes, and connects to node 1.
async fn start_nodes(count: u64) -> (Nodes, Channel) {
    let nodes = Nodes::start_with(count, |config| {
        config.cluster.partitions = 2;
        config.cluster.balance_after_seconds = 0;
    })
    .await;
    let endpoint = Endpoint::from_shared(format!("http://{}:7650", address(NodeId(1), &nodes.dir)));
    (nodes, endpoint.expect("an address").connect_lazy())
}

fn hunt_in(partition: u32) -> String {
    let mut ids = (0..100).map(|number| format!("h{number}"));
    ids.find(|id| partition_of(id, 2).0 == partition)
        .expect("ids spread")
}

/// Opens the session `s`, and returns a function that builds its batches. Each batch creates a
/// hunt.
pub(super) async fn open_session(
    channel: Channel,
    partition: u32,
) -> impl Fn(u64, &str) -> v1::AppendRequest {
    let request = v1::OpenSessionRequest {
        partition,
        session: "s".to_owned(),
        nonce: vec![1; 8].into(),
        epoch: 0,
        fingerprint: 0,
    };
    let mut events = EventServiceClient::new(channel);
    let opened = eventually(async || events.open_session(request.clone()).await).await;
    let epoch = opened.into_inner().epoch;
    move |sequence: u64, hunt: &str| {
        let clue = v1::Clue {
            id: "c".to_owned(),
            answers: vec!["x".to_owned()],
            ..Default::default()
        };
        let definition = Some(v1::HuntDefinition {
            title: "t".to_owned(),
            clues: vec![clue],
            ..Default::default()
        });
        let kind = Some(v1::event::Kind::HuntCreated(v1::HuntCreated { definition }));
        let events = vec![v1::Event {
            hunt: hunt.to_owned(),
            kind,
            ..Default::default()
        }];
        let batch = Some(v1::Batch {
            session: "s".to_owned(),
            epoch,
            sequence,
            events,
            ..Default::default()
        });
        v1::AppendRequest { partition, batch }
    }
}

pub(super) fn subscription(partition: u32, hunts: Vec<String>) -> v1::SubscribeRequest {
    v1::SubscribeRequest {
        partition,
        start: Some(v1::subscribe_request::Start::FromOffset(0)),
        filter: Some(v1::Filter {
            hunts,
            ..Default::default()
        }),
        ..Default::default()
    }
}

#[track_caller]
pub(super) fn reason_of<T: std::fmt::Debug>(answer: Result<T, Status>) -> String {
    let info = answer.expect_err("refused").get_details_error_info();
    info.expect("details").reason
}

/// Waits for the first `wanted` message, or for the stream's error.
pub(super) async fn find_message<T>(
    stream: &mut Streaming<T>,
    wanted: impl Fn(&T) -> bool,
) -> Result<T, Status> {
    let found = async {
        loop {
            let message = stream.message().await?.expect("the stream goes on");
            if wanted(&message) {
                return Ok(message);
            }
        }
    };
    tokio::time::timeout(TIMEOUT, found).await.expect("in time")
}

/// Returns the next answer's partition and sequence, and its reason if it is a failure.
async fn next_answer(
    answers: &mut Streaming<v1::AppendStreamResponse>,
) -> (u32, u64, Option<String>) {
    let answer = find_message(answers, |_| true).await.expect("in band");
    let reason = match answer.result.expect("a result") {
        Answer::Appended(_) => None,
        Answer::Failure(failure) => Some(failure.reason),
    };
    (answer.partition, answer.sequence, reason)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hunts_are_located_queried_and_listed_over_partitions() {
    let (nodes, channel) = start_nodes(1).await;
    let mut events = EventServiceClient::new(channel.clone());
    let mut hunts = HuntServiceClient::new(channel.clone());
    let sessions = [
        open_session(channel.clone(), 0).await,
        open_session(channel.clone(), 1).await,
    ];
    let mut created = Vec::new();
    for (sequence, hunt) in (1..).zip(('a'..='j').map(String::from)) {
        let located = hunts
            .locate_hunt(v1::LocateHuntRequest { hunt: hunt.clone() })
            .await;
        let home = located.expect("located").into_inner().partition;
        let astray = events
            .append(sessions[1 - home as usize](sequence, &hunt))
            .await;
        assert_eq!(reason_of(astray), "NOT_HERE");
        events
            .append(sessions[home as usize](sequence, &hunt))
            .await
            .expect("applied");
        let query = v1::GetHuntRequest {
            hunt: hunt.clone(),
            ..Default::default()
        };
        let found = hunts.get_hunt(query).await.expect("found").into_inner();
        assert_eq!(found.as_of.expect("a point").partition, home);
        created.push((hunt, home));
    }

    let mut request = v1::ListHuntsRequest {
        every_partition: true,
        page_size: 3,
        ..Default::default()
    };
    for expected in created.chunks(3) {
        let page = hunts
            .list_hunts(request.clone())
            .await
            .expect("listed")
            .into_inner();
        assert_eq!(
            Vec::from_iter(page.hunts.into_iter().map(|it| (it.id, it.partition))),
            expected
        );
        assert_eq!(page.as_of_partitions.len(), 2);
        request.page_token = page.next_page_token;
    }
    assert_eq!(request.page_token, "");

    // A filter may name only hunts of the request's partition.
    let astray = subscription(0, vec![hunt_in(0), hunt_in(1)]);
    let read = v1::ReadRequest {
        filter: astray.filter.clone(),
        ..Default::default()
    };
    assert_eq!(reason_of(events.read(read).await), "NOT_HERE");
    assert_eq!(reason_of(events.subscribe(astray).await), "NOT_HERE");
    events
        .subscribe(subscription(0, vec![hunt_in(0)]))
        .await
        .expect("it is here");

    let mut admin = AdminServiceClient::new(channel);
    for (partition, reason) in [(1, "INVALID"), (2, "UNKNOWN_PARTITION")] {
        assert_eq!(
            reason_of(
                admin
                    .finalize_upgrade(v1::FinalizeUpgradeRequest { partition })
                    .await
            ),
            reason
        );
    }
    nodes.stop_all().await;
}

/// I15: a stuck partition is sent more batches than the whole stream has room for.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stuck_partition_blocks_no_other_on_a_stream() {
    let (nodes, channel) = start_nodes(1).await;
    let (stuck, hunt) = (open_session(channel.clone(), 0).await, hunt_in(0));
    let sequences = 1..=limits::APPEND_STREAM_IN_FLIGHT_BATCHES_MAX as u64 + 1;
    let mut requests = Vec::from_iter(sequences.clone().map(|sequence| stuck(sequence, &hunt)));
    requests.push(open_session(channel.clone(), 1).await(1, &hunt_in(1)));
    let held = nodes
        .partition(NodeId(1))
        .lead()
        .hold_appends()
        .await
        .expect("idle");
    let answers = EventServiceClient::new(channel)
        .append_stream(stream::iter(requests))
        .await;
    let mut answers = answers.expect("open").into_inner();
    assert_eq!(next_answer(&mut answers).await, (1, 1, None));
    drop(held);
    for sequence in sequences {
        let (partition, answered, reason) = next_answer(&mut answers).await;
        assert_eq!((partition, answered), (0, sequence));
        let beyond = sequence > limits::APPEND_STREAM_IN_FLIGHT_BATCHES_MAX as u64 / 2;
        assert_eq!(reason.as_deref() == Some("OVERLOADED"), beyond);
    }
    nodes.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quarantine_ends_subscribers_and_is_reported() {
    let (nodes, channel) = start_nodes(1).await;
    let mut events = EventServiceClient::new(channel.clone());
    let mut admin = AdminServiceClient::new(channel.clone());
    let mut pages = events
        .subscribe(subscription(0, Vec::new()))
        .await
        .expect("open")
        .into_inner();
    let mut reports = admin
        .watch_cluster(v1::WatchClusterRequest {})
        .await
        .expect("open")
        .into_inner();
    find_message(&mut reports, |it| it.partitions[0].leader_id == 1)
        .await
        .expect("reported");

    let stopped = nodes.partition(NodeId(1));
    nodes.running[&NodeId(1)]
        .cluster
        .partitions()
        .quarantine(stopped.id(), "it differs".to_owned());
    assert_eq!(
        reason_of(find_message(&mut pages, |_| false).await),
        "QUARANTINED"
    );
    find_message(&mut reports, |it| it.partitions[0].leader_id == 0)
        .await
        .expect("reported");
    let status = admin
        .get_status(v1::GetStatusRequest {})
        .await
        .expect("a status")
        .into_inner();
    assert_eq!((status.partition_count, status.partitions.len()), (2, 1));
    assert_eq!(status.quarantined[0].reason, "it differs");

    // A query that names the stopped partition is still answered, by the partition that holds the
    // hunt.
    events
        .append(open_session(channel.clone(), 1).await(1, &hunt_in(1)))
        .await
        .expect("applied");
    let query = v1::GetHuntRequest {
        hunt: hunt_in(1),
        ..Default::default()
    };
    HuntServiceClient::new(channel)
        .get_hunt(query)
        .await
        .expect("found");
    stopped.stop_at_once().await;
    nodes.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watchers_follow_leaders_and_a_drained_node_serves_what_it_leads() {
    let (nodes, channel) = start_nodes(2).await;
    let reports = AdminServiceClient::new(channel.clone())
        .watch_cluster(v1::WatchClusterRequest {})
        .await;
    let mut reports = reports.expect("open").into_inner();
    for leaders in [[2, 1], [1, 2]] {
        nodes.have_lead(0, NodeId(leaders[0])).await;
        nodes.have_lead(1, NodeId(leaders[1])).await;
        let report = find_message(&mut reports, |it| {
            it.partitions.iter().map(|it| it.leader_id).eq(leaders)
        });
        assert_eq!(report.await.expect("reported").nodes.len(), 2);
    }

    let led = open_session(channel.clone(), 0).await(1, &hunt_in(0));
    let followed = open_session(channel.clone(), 1).await(1, &hunt_in(1));
    nodes.running[&NodeId(1)]
        .context
        .leave_service()
        .expect("it serves");
    assert_eq!(
        reason_of(find_message(&mut reports, |_| false).await),
        "DRAINING"
    );
    let answers = EventServiceClient::new(channel)
        .append_stream(stream::iter([followed, led]))
        .await;
    let mut answers = answers.expect("open").into_inner();
    let both = BTreeSet::from([
        next_answer(&mut answers).await,
        next_answer(&mut answers).await,
    ]);
    assert_eq!(
        both,
        BTreeSet::from([(0, 1, None), (1, 1, Some("DRAINING".to_owned()))])
    );
    nodes.stop_all().await;
}
