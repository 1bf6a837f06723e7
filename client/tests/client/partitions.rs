//! Tests of routing, and of the independence of partitions.

use std::time::Duration;

use huntlog_client::proto::{ErrorReason, Filter, ReadRequest};
use huntlog_client::{
    AppendError, Appended, CallError, Cause, Client, ClientOptions, InvalidBatch, Producer,
    SessionOptions, Ticket, event, limits, partition_of, proto,
};
use tonic::Code;

use crate::peer::Peers;
use crate::peer::state::{Fault, State, failure, refuse};

/// Starts three nodes with three partitions, all led by the first node.
fn cluster() -> (Peers, Client) {
    let peers = Peers::start(3);
    peers.state().others = vec![State::new(), State::new()];
    let client = client(&peers);
    (peers, client)
}

/// Creates a client whose batch time-out is shorter than its answer time-out, so that a batch
/// cannot get past a silent node merely by waiting.
fn client(peers: &Peers) -> Client {
    let options = ClientOptions {
        timeout: Duration::from_secs(30),
        answer_timeout: Duration::from_secs(90),
        ..ClientOptions::default()
    };
    Client::connect(peers.addresses(), options).expect("valid")
}

fn hunt(partition: u32) -> String {
    let mut hunts = (0..1_000).map(|number| format!("h{number}"));
    hunts
        .find(|hunt| partition_of(hunt, 3) == partition)
        .expect("hunts are spread")
}

fn message(partition: u32) -> proto::Event {
    event::custom(&hunt(partition), "", "m", Vec::new())
}

async fn submit(producer: &Producer, partition: u32) -> Ticket<Appended> {
    producer
        .append_batch(vec![message(partition)])
        .await
        .expect("valid")
}

async fn append(producer: &Producer, partition: u32) -> Appended {
    submit(producer, partition)
        .await
        .await
        .expect("acknowledged")
}

fn elect(peers: &Peers, partition: u32, node: usize) {
    peers.change(|state| {
        state.at(partition).leader = Some(node);
        state.at(partition).term += 1;
    });
}

/// Asserts that `error` is a NOT_APPLIED refusal for `reason`, and returns its text.
fn refused_as(reason: ErrorReason, error: AppendError) -> String {
    match error {
        AppendError::NotApplied {
            cause: Cause::Refused(it),
        } if it.reason == reason => it.to_string(),
        other => panic!("{other}"),
    }
}

/// The sessions have the same name, epoch and sequences, so only the partition tells their answers
/// apart.
#[tokio::test]
async fn every_fault_leaves_each_batch_once_in_its_partition() {
    let (peers, client) = cluster();
    elect(&peers, 2, 1);
    for partition in 0..3 {
        peers
            .state()
            .at(partition)
            .begin_chaos(partition.into(), 0.05);
    }
    let producer = client.session("s").await.expect("opens");
    let mut tickets = Vec::new();
    for number in 0..180 {
        tickets.push((number, submit(&producer, number % 3).await));
    }
    producer.close().await.expect("flushed");
    for (state, partition) in peers.state().partitions().zip(0..) {
        let events: Vec<_> = state.log.iter().map(|it| it.event.clone()).collect();
        assert_eq!(events, vec![Some(message(partition)); 60]);
    }
    for (number, ticket) in tickets {
        let appended = ticket.await.expect("acknowledged");
        assert_eq!(
            (appended.partition, appended.sequence),
            (number % 3, u64::from(number / 3 + 1))
        );
    }
    client.session("s").await.expect("the name is free again");
}

#[tokio::test]
async fn stuck_partitions_block_no_other_and_recover_via_the_watch() {
    let (mut peers, client) = cluster();
    // Partition 1 applies a whole window of batches without answering, and partition 2 has no
    // leader.
    let window = limits::INITIAL_WINDOW_BATCHES;
    peers.state().at(1).faults = vec![Some(Fault::LoseAnswer { breaks: false }); window].into();
    peers.state().at(2).leader = None;
    let mut stuck = Vec::new();
    for session in 0..window / 16 {
        let producer = client.session(&format!("s{session}")).await.expect("opens");
        for _ in 0..16 {
            stuck.push(submit(&producer, 1).await);
        }
    }
    peers
        .until(|state| state.others[0].log.len() == window)
        .await;
    let producer = client.session("s").await.expect("opens");
    let unopened = submit(&producer, 2).await;
    assert_eq!(append(&producer, 0).await.attempts, 1);

    elect(&peers, 1, 1);
    elect(&peers, 2, 2);
    unopened.await.expect("opened in the end");
    for ticket in stuck {
        assert!(ticket.await.expect("sent again").duplicate);
    }
    append(&producer, 0).await;
    assert_eq!(peers.state().received, [(0, 2)].into(), "partition 0 stays");

    let watched = *peers.state().watches.last().expect("watched");
    peers.kill(watched);
    peers
        .until(|state| state.watches.last() != Some(&watched))
        .await;
}

#[tokio::test]
async fn a_misplaced_batch_is_refused_clearly_and_the_session_continues() {
    let (peers, client) = cluster();
    let producer = client.session("s").await.expect("opens");
    let expected = vec![event::expect_no_event(&hunt(2))];
    for spanning in [
        producer.append_batch(vec![message(1), message(2)]).await,
        producer
            .append_batch_expecting(vec![message(1)], expected)
            .await,
    ] {
        let words = refused_as(ErrorReason::SpansPartitions, spanning.expect_err("spans"));
        for at in [1, 2] {
            assert!(
                words.contains(&format!("{:?} is in partition {at}", hunt(at))),
                "{words}"
            );
        }
    }
    let fixed = producer.append_at(1, vec![message(1)], Vec::new()).await;
    assert_eq!(
        *fixed.expect_err("routes").cause(),
        Cause::Invalid(InvalidBatch::NotPinned)
    );
    let twice = client.at(1).session("s").await;
    assert!(matches!(twice, Err(CallError::AlreadyOpen(_))), "{twice:?}");

    let not_here = Fault::Refuse {
        failure: failure(Code::FailedPrecondition, "NOT_HERE", true),
        applied: true,
    };
    let lost = Fault::LoseAnswer { breaks: true };
    peers.state().at(1).faults = [refuse("QUARANTINED", true), lost, not_here]
        .map(Some)
        .into();
    let pinned = producer.at(1).await.expect("opens");
    // The refusal is the recorded result, so it settles the lost attempt too.
    refused_as(
        ErrorReason::NotHere,
        submit(&pinned, 2).await.await.expect_err("misplaced"),
    );
    assert_eq!(append(&producer, 1).await.sequence, 2);
    assert!(peers.state().at(2).sessions.is_empty());
}

#[tokio::test]
async fn a_fenced_producer_stops_in_every_partition() {
    let (peers, first) = cluster();
    let old = first.session("s").await.expect("opens");
    append(&old, 0).await;
    append(&old, 2).await;
    let new = client(&peers).session("s").await.expect("opens");
    for partition in [0, 1] {
        append(&new, partition).await;
        let error = submit(&old, partition).await.await.expect_err("fenced");
        assert_eq!(
            error,
            AppendError::NotApplied {
                cause: Cause::Fenced
            }
        );
    }
    old.at(1).await.expect_err("fenced");
    let error = submit(&old, 2).await.await.expect_err("fenced elsewhere");
    assert_eq!(*error.cause(), Cause::Fenced);
    append(&new, 1).await;
}

#[tokio::test]
async fn a_producer_that_opens_all_partitions_cannot_fence_its_successor() {
    let (peers, first) = cluster();
    let options = SessionOptions {
        open_all_partitions: true,
        ..SessionOptions::default()
    };
    let old = first
        .session_with("s", options.clone())
        .await
        .expect("opens");
    let new = client(&peers)
        .session_with("s", options)
        .await
        .expect("opens");
    append(&new, 1).await;
    let error = submit(&old, 1).await.await.expect_err("fenced");
    assert_eq!(*error.cause(), Cause::Fenced);
    append(&new, 1).await;
}

#[tokio::test]
async fn reads_find_their_partitions() {
    let (_peers, client) = cluster();
    let producer = client.session("s").await.expect("opens");
    for partition in [0, 1, 1, 1, 2, 2] {
        append(&producer, partition).await;
    }
    let read = |hunts| {
        client.read(ReadRequest {
            filter: Some(Filter {
                hunts,
                ..Filter::default()
            }),
            ..ReadRequest::default()
        })
    };
    let page = read(vec![hunt(1)]).next_page().await.expect("read");
    assert_eq!(page.expect("a page").len(), 3);
    let error = read(vec![hunt(1), hunt(2)])
        .next()
        .await
        .expect_err("spans");
    assert!(error.to_string().starts_with("SPANS_PARTITIONS"), "{error}");
}

/// The scripted node disagrees with the library, as one with other Unicode tables can.
#[tokio::test]
async fn a_node_locates_ids_that_are_not_ascii() {
    let (peers, client) = cluster();
    let home = (partition_of("café", 3) + 1) % 3;
    let other = |hunt: &str| (hunt.to_owned(), (partition_of(hunt, 3) + 1) % 3);
    peers.state().homes = [other("café"), other("cafe")].into();
    let producer = client.session("s").await.expect("opens");
    let note = || event::custom("café", "", "m", Vec::new());
    let single = producer.append(note()).await.expect("valid");
    single.await.expect("acknowledged");
    let batch = producer.append_batch(vec![note()]).await.expect("valid");
    batch.await.expect("acknowledged");
    assert_eq!(peers.state().at(home).log.len(), 2);

    let filter = Some(Filter {
        hunts: vec!["café".to_owned()],
        ..Filter::default()
    });
    let mut reader = client.read(ReadRequest {
        filter,
        ..ReadRequest::default()
    });
    let page = reader.next_page().await.expect("read");
    assert_eq!(page.expect("a page").len(), 2);

    // ASCII needs no lookup, and a refused lookup falls back on the library's own tables.
    for hunt in ["cafe", "thé"] {
        let located = client.locate(hunt).await.expect("located");
        assert_eq!(located, partition_of(hunt, 3));
    }
}
