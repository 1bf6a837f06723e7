//! Tests of pools that are added while a client runs, of tracks, and of placement.

use std::time::Duration;

use huntlog_client::proto::{self, ErrorReason, Filter};
use huntlog_client::{
    AppendError, CallError, Cause, Client, ClientOptions, InvalidBatch, Producer, SessionOptions,
    Start, event,
};
use tonic::Code;

use crate::peer::Peers;
use crate::peer::state::{Fault, State, failure};

/// Starts three nodes with one partition, and a client that knows of no pool.
async fn cluster(follow_leader: bool) -> (Peers, Client) {
    let peers = Peers::start(3);
    let options = ClientOptions {
        timeout: Duration::from_secs(30),
        follow_leader,
        ..ClientOptions::default()
    };
    let client = Client::connect(peers.addresses(), options).expect("valid");
    client.partitions().await.expect("known");
    (peers, client)
}

async fn other_producer(peers: &Peers) -> Producer {
    let client = Client::connect(peers.addresses(), ClientOptions::default()).expect("valid");
    client.session("other").await.expect("opens")
}

fn message(hunt: &str, number: u32) -> proto::Event {
    event::custom(hunt, "", &number.to_string(), Vec::new())
}

async fn append(producer: &Producer, event: proto::Event) {
    producer
        .append(event)
        .await
        .expect("valid")
        .await
        .expect("acknowledged");
}

fn only(hunts: &[&str]) -> Option<Filter> {
    let hunts = hunts.iter().map(|hunt| (*hunt).to_owned()).collect();
    Some(Filter {
        hunts,
        ..Filter::default()
    })
}

fn events_in(peers: &Peers, partition: u32) -> Vec<proto::Event> {
    peers
        .state()
        .at(partition)
        .log
        .iter()
        .filter_map(|it| it.event.clone())
        .collect()
}

#[tokio::test]
async fn a_stale_producer_finds_the_pool_and_keeps_the_order() {
    let (peers, client) = cluster(false).await;
    let producer = client.session("s").await.expect("opens");
    // The first nodes that are asked lack the pool, and so does the first that gets its batch.
    peers.state().add_pool("gps", 1);
    peers.state().lagging_statuses = 3;
    let mut failure = failure(Code::NotFound, "UNKNOWN_PARTITION", true);
    failure.metadata.push(("partition", "1".to_owned()));
    let fault = Fault::Refuse {
        failure,
        applied: false,
    };
    peers.state().at(1).faults.push_back(Some(fault));

    let mut tickets = Vec::new();
    for number in 0..20 {
        for (partition, hunt) in [(1, "@gps/a"), (0, "pier")] {
            let ticket = producer.append(message(hunt, number)).await;
            tickets.push((partition, ticket.expect("valid")));
        }
    }
    for (partition, ticket) in tickets {
        assert_eq!(ticket.await.expect("acknowledged").partition, partition);
    }
    for (partition, hunt) in [(1, "@gps/a"), (0, "pier")] {
        let expected = Vec::from_iter((0..20).map(|number| message(hunt, number)));
        assert_eq!(events_in(&peers, partition), expected);
    }
    assert_eq!(client.partitions().await, Ok(1));
    assert_eq!(client.layout().await.expect("known").total(), 2);
}

#[tokio::test]
async fn closing_waits_for_a_batch_that_is_sent_again() {
    let (peers, client) = cluster(false).await;
    let producer = client.session("s").await.expect("opens");
    peers.state().add_pool("gps", 1);
    drop(
        producer
            .append_batch(vec![message("@gps/a", 0)])
            .await
            .expect("valid"),
    );
    producer.close().await.expect("flushed");
    assert_eq!(events_in(&peers, 1), [message("@gps/a", 0)]);
    client.session("s").await.expect("the name is free again");
}

#[tokio::test]
async fn appends_to_an_ordinary_hunt_with_a_pool_s_prefix_are_pipelined() {
    let (peers, client) = cluster(false).await;
    let producer = client.session("s").await.expect("opens");
    append(&producer, message("@x/a", 0)).await;
    peers.change(|state| state.hold = true);
    let submit = async {
        for number in 1..=3 {
            drop(producer.append_batch(vec![message("@x/a", number)]).await);
        }
    };
    tokio::join!(submit, peers.until(|state| state.unanswered_total() == 3));
    assert_eq!(peers.state().asked.values().sum::<u64>(), 1);
}

#[tokio::test]
async fn a_subscription_follows_its_hunt_into_a_new_pool_unless_it_is_pinned() {
    let (peers, client) = cluster(false).await;
    let producer = other_producer(&peers).await;
    append(&producer, message("pier", 0)).await;
    let mut routed = client.subscribe(Start::End, only(&["@gps/a"]));
    let mut pinned = client.at(0).subscribe(Start::End, only(&["@gps/a"]));
    for subscription in [&mut routed, &mut pinned] {
        assert_eq!(subscription.next_page().await, Ok(Vec::new()));
    }
    peers.state().add_pool("gps", 1);
    append(&producer, message("@gps/a", 0)).await;
    // A real node reports progress every second, and this one only when its log grows.
    let progress = async {
        loop {
            append(&producer, message("pier", 0)).await;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let (event, refused) = tokio::select! {
        both = async { tokio::join!(routed.next(), pinned.next()) } => both,
        never = progress => never,
    };
    assert_eq!(event.expect("an event").event, Some(message("@gps/a", 0)));
    assert!(matches!(refused, Err(CallError::Refused(it)) if it.reason == ErrorReason::NotHere));
}

#[tokio::test]
async fn a_pinned_subscription_claims_pool_support_only_with_the_layout() {
    let (peers, client) = cluster(true).await;
    for (client, asks_layout) in [
        (client.at(0), false),
        (client.clone(), true),
        (client.at(0), false),
    ] {
        if asks_layout {
            client.layout().await.expect("a layout");
        }
        client
            .subscribe(Start::End, None)
            .next_page()
            .await
            .expect("a page");
    }
    assert_eq!(
        peers.state().subscriptions,
        [(0, false), (0, false), (0, true)]
    );
}

#[tokio::test]
async fn a_subscription_prefers_a_replica_even_without_a_leader() {
    let peers = Peers::start(3);
    peers.state().replica_ids = vec![1];
    peers.state().others = vec![State::new()];
    peers.state().at(1).replica_ids = vec![3];
    peers.state().at(1).leader = None;
    let client = Client::connect(peers.addresses(), ClientOptions::default()).expect("valid");
    // On a slow host the first subscriptions can begin before the watch has reported.
    let at_replica = async {
        while peers.state().subscriptions.last() != Some(&(2, false)) {
            client
                .at(1)
                .subscribe(Start::End, None)
                .next_page()
                .await
                .expect("a page");
        }
    };
    tokio::time::timeout(Duration::from_secs(30), at_replica)
        .await
        .expect("the replica is chosen");
}

#[tokio::test]
async fn a_track_is_created_once_and_bad_requests_create_nothing() {
    let (peers, client) = cluster(true).await;
    let producer = other_producer(&peers).await;
    peers.state().add_pool("gps", 2);
    append(&producer, message("pier", 0)).await;
    let long = "h".repeat(122);
    for (pool, hunt, shards, expected) in [
        ("gsp", "pier", 3, "no pool \"gsp\""),
        ("gps", "reef", 3, "NOT_FOUND"),
        ("gps", "pier", 0, "1 to 64 shards, not 0"),
        ("gps", "pier", 65, "1 to 64 shards, not 65"),
        ("gps", &long, 3, "an id of 129 bytes"),
    ] {
        let error = client
            .create_track(pool, hunt, shards)
            .await
            .expect_err(expected);
        assert!(error.to_string().contains(expected), "{error}");
    }
    let error = client.track("gps", "pier").await.expect_err("none yet");
    assert!(error.to_string().contains("has no track"), "{error}");

    // An interrupted attempt has left a shard.
    let definition = proto::HuntDefinition {
        title: "Track of 3 shards".to_owned(),
        ..Default::default()
    };
    append(&producer, event::hunt_created("@gps/pier#2", definition)).await;
    let track = client
        .create_track("gps", "pier", 3)
        .await
        .expect("created");
    assert_eq!(track.hunts(), ["@gps/pier#0", "@gps/pier#1", "@gps/pier#2"]);
    assert_eq!(
        client.create_track("gps", "pier", 3).await,
        Ok(track.clone())
    );
    assert_eq!(client.track("gps", "pier").await, Ok(track));
    let error = client
        .create_track("gps", "pier", 4)
        .await
        .expect_err("it has 3");
    assert!(error.to_string().contains("3 shards, not 4"), "{error}");
    assert_eq!(events_in(&peers, 1).len() + events_in(&peers, 2).len(), 3);

    append(&producer, message("@gps/reef#0", 0)).await;
    let error = client.track("gps", "reef").await.expect_err("another hunt");
    assert!(error.to_string().contains("not a shard"), "{error}");
}

#[tokio::test]
async fn create_track_adopts_no_unrelated_hunt_and_creates_nothing() {
    let (peers, client) = cluster(true).await;
    let producer = other_producer(&peers).await;
    peers.state().add_pool("gps", 1);
    append(&producer, message("pier", 0)).await;
    append(&producer, message("@gps/pier#1", 0)).await;
    let created = client.create_track("gps", "pier", 3).await;
    let error = created.expect_err("another hunt").to_string();
    assert!(error.contains("\"@gps/pier#1\" is not a shard"), "{error}");
    assert_eq!(events_in(&peers, 1), [message("@gps/pier#1", 0)]);
}

#[tokio::test]
async fn session_without_a_leader_in_partition_0_appends_to_a_pool() {
    let peers = Peers::start(3);
    peers.state().add_pool("gps", 1);
    let client = Client::connect(peers.addresses(), ClientOptions::default()).expect("valid");
    let healthy = client.session("healthy").await.expect("opens");
    assert_ne!(healthy.epoch(), 0);

    peers.change(|state| state.leader = None);
    let producer = client.session("s").await.expect("the pool serves");
    append(&producer, message("@gps/a", 0)).await;
    assert_eq!(events_in(&peers, 1), [message("@gps/a", 0)]);
    let numbered = producer.append_at(1, vec![message("pier", 0)], Vec::new());
    assert!(matches!(
        numbered.await,
        Err(AppendError::NotApplied {
            cause: Cause::Invalid(InvalidBatch::NotPinned)
        })
    ));

    // Callers that ask for partition 0 wait for it.
    for (client, open_all_partitions) in [(client.at(0), false), (client.clone(), true)] {
        let options = SessionOptions {
            timeout: Some(Duration::from_millis(500)),
            open_all_partitions,
            ..SessionOptions::default()
        };
        let name = format!("waits-{open_all_partitions}");
        let opened = client.session_with(&name, options).await;
        assert!(matches!(opened, Err(CallError::Unavailable { .. })));
    }

    peers.change(|state| state.leader = Some(0));
    append(&producer, message("pier", 1)).await;
    assert_eq!(events_in(&peers, 0), [message("pier", 1)]);
}
