//! Tests of reads, subscriptions and queries. I5 refers to an invariant in
//! `docs/internals/invariants.md`: events have one order, without gaps.

use std::time::Duration;

use huntlog_client::proto::ErrorReason;
use huntlog_client::{CallError, Client, ClientOptions, Start, StartAll, event, proto};

use crate::peer::Peers;

fn client(peers: &Peers) -> Client {
    let options = ClientOptions {
        timeout: Duration::from_secs(20),
        answer_timeout: Duration::from_secs(5),
        ..ClientOptions::default()
    };
    Client::connect(peers.addresses(), options).expect("valid")
}

async fn fill(client: &Client, hunt: &str, count: u64) {
    let producer = client
        .session(&format!("fill-{hunt}"))
        .await
        .expect("opens");
    let events = (0..count).map(|n| event::custom(hunt, "", "m", n.to_le_bytes().to_vec()));
    let ticket = producer
        .append_batch(events.collect())
        .await
        .expect("valid");
    ticket.await.expect("acknowledged");
}

async fn read(client: &Client, request: proto::ReadRequest) -> Result<Vec<u64>, CallError> {
    let mut reader = client.read(request);
    let mut offsets = Vec::new();
    while let Some(event) = reader.next().await? {
        offsets.push(event.offset);
    }
    Ok(offsets)
}

/// Invariant I5.
#[tokio::test]
async fn an_interrupted_read_resumes_where_it_stopped() {
    let peers = Peers::start(3);
    let client = client(&peers);
    fill(&client, "h", 100).await;
    peers.state().break_reads_after = Some(10);
    let all = read(&client, proto::ReadRequest::default()).await;
    assert_eq!(all, Ok((0..100).collect()));
    let some = proto::ReadRequest {
        from_offset: 40,
        max_events: 25,
        ..Default::default()
    };
    assert_eq!(read(&client, some).await, Ok((40..65).collect()));
}

/// Invariant I5.
#[tokio::test]
async fn an_interrupted_read_of_all_partitions_resumes_from_the_nodes_cursor() {
    let peers = Peers::start(3);
    let client = client(&peers);
    fill(&client, "h", 100).await;
    peers.state().break_reads_after = Some(10);
    for (max_events, count) in [(0, 100), (25, 25)] {
        let mut reader = client.read_all(proto::ReadAllRequest {
            max_events,
            ..Default::default()
        });
        let mut offsets = Vec::new();
        while let Some(page) = reader.next_page().await.expect("read") {
            offsets.extend(page.events.iter().map(|event| event.offset));
        }
        assert_eq!(offsets, Vec::from_iter(0..count));
    }
}

/// Invariant I5.
#[tokio::test]
async fn a_cursor_resumes_after_every_event_and_after_a_broken_stream() {
    let peers = Peers::start(3);
    let client = client(&peers);
    fill(&client, "h", 60).await;
    peers.state().break_reads_after = Some(10);
    let mut from = StartAll::Beginning;
    for offset in 0..20 {
        let mut all = client.subscribe_all(from, None).await.expect("starts");
        assert_eq!(all.next().await.expect("an event").offset, offset);
        from = StartAll::Cursor(all.cursor());
    }
    let mut all = client.subscribe_all(from, None).await.expect("starts");
    for offset in 20..60 {
        assert_eq!(all.next().await.expect("an event").offset, offset);
    }
}

#[tokio::test]
async fn a_request_is_refused_only_if_a_node_would_ignore_a_part_of_it() {
    let peers = Peers::start(3);
    let client = client(&peers);
    fill(&client, "h", 3).await;
    let selecting = |hunt: &str| proto::ReadRequest {
        filter: Some(proto::Filter {
            hunts: vec![hunt.to_owned()],
            ..Default::default()
        }),
        ..Default::default()
    };
    assert!(read(&client, selecting("h*")).await.is_ok());

    peers.state().version = "0.15.0";
    assert_eq!(read(&client, selecting("h")).await, Ok(vec![0, 1, 2]));
    let error = read(&client, selecting("h*")).await.expect_err("a prefix");
    assert!(error.to_string().contains("runs 0.15.0"), "{error}");
}

#[tokio::test]
async fn a_filtered_read_returns_only_matching_events() {
    let peers = Peers::start(1);
    let client = client(&peers);
    fill(&client, "a", 10).await;
    fill(&client, "b", 10).await;
    fill(&client, "a2", 10).await;
    let request = proto::ReadRequest {
        filter: Some(proto::Filter {
            hunts: vec!["b".to_owned()],
            ..Default::default()
        }),
        ..Default::default()
    };
    assert_eq!(read(&client, request).await, Ok((10..20).collect()));
}

#[tokio::test]
async fn a_bad_offset_or_unknown_hunt_is_refused_immediately() {
    let peers = Peers::start(1);
    let client = client(&peers);
    let beyond = proto::ReadRequest {
        from_offset: 1,
        ..Default::default()
    };
    let Err(CallError::Refused(refusal)) = read(&client, beyond).await else {
        panic!("there is nothing");
    };
    assert_eq!(refusal.reason, ErrorReason::OutOfRange);
    let request = proto::GetHuntRequest {
        partition: 0,
        hunt: "none".to_owned(),
        consistency: None,
        ..Default::default()
    };
    let error = client.hunt(request).await.expect_err("unknown");
    assert!(matches!(error, CallError::Refused(r) if r.reason == ErrorReason::NotFound));
}

/// Invariant I5.
#[tokio::test]
async fn a_subscription_survives_node_failures_without_gap_or_duplicate() {
    let mut peers = Peers::start(3);
    let client = client(&peers);
    fill(&client, "h", 50).await;
    peers.state().break_reads_after = Some(8);
    let mut subscription = client.subscribe(Start::Offset(0), None);
    let mut seen = Vec::new();
    while seen.len() < 50 {
        seen.push(subscription.next().await.expect("delivered").offset);
    }
    peers.state().break_reads_after = None;
    // Kill two nodes in turn, and append new events after each kill.
    for (node, hunt) in [(0, "x"), (1, "y")] {
        peers.change(|state| state.leader = Some(node + 1));
        peers.kill(node);
        fill(&client, hunt, 50).await;
        for _ in 0..50 {
            seen.push(subscription.next().await.expect("delivered").offset);
        }
    }
    assert_eq!(seen, (0..150).collect::<Vec<_>>());
    assert_eq!(subscription.next_offset(), Some(150));
}

#[tokio::test]
async fn a_subscription_from_the_end_gets_all_events_after_its_first_page() {
    let peers = Peers::start(1);
    let client = client(&peers);
    fill(&client, "h", 20).await;
    let mut subscription = client.subscribe(Start::End, None);
    assert_eq!(subscription.next_page().await, Ok(Vec::new()));
    assert_eq!(subscription.next_offset(), Some(20));
    fill(&client, "x", 30).await;
    let mut seen = Vec::new();
    while seen.len() < 30 {
        seen.push(subscription.next().await.expect("delivered").offset);
    }
    assert_eq!(seen, (20..50).collect::<Vec<_>>());
}

#[tokio::test]
async fn admin_calls_reach_the_cluster() {
    let peers = Peers::start(3);
    let client = client(&peers);
    let status = client.status().await.expect("answers");
    assert_eq!(status.partitions[0].members.len(), 3);
    let transferred = client.transfer_leader(2).await.expect("answers");
    assert_eq!(transferred.leader_id, 2);
    client.take_snapshot().await.expect("answers");
    client.session("s").await.expect("opens");
    let sessions = client.sessions(proto::ListSessionsRequest::default()).await;
    assert_eq!(sessions.expect("answers").sessions[0].session, "s");
}

/// An idle client discovers all members as long as one of its bootstrap nodes answers.
#[tokio::test]
async fn members_are_learned_despite_a_dead_node() {
    let mut peers = Peers::start(3);
    let given = peers.addresses();
    peers.kill(0);
    let client = Client::connect(given.iter().take(2), ClientOptions::default()).expect("valid");
    let deadline = tokio::time::Instant::now() + Duration::from_secs(30);
    while client.known_nodes().len() < 3 {
        assert!(
            tokio::time::Instant::now() < deadline,
            "{:?}",
            client.known_nodes()
        );
        // Poll, because the client does not signal that it has discovered the members.
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
