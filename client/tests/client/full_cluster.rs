//! Tests of writes that a full cluster refuses as NO_ROOM.

use std::time::Duration;

use huntlog_client::proto::{ErrorReason, SettlementOutcome};
use huntlog_client::{
    AppendError, Appended, CallError, Cause, Client, ClientOptions, Disposition, Done, Producer,
    WorkerOptions, event, proto,
};

use crate::peer::Peers;
use crate::peer::state::{Fault, State, refuse_for_room};

const LOST: Fault = Fault::LoseAnswer { breaks: true };

/// Creates a client whose time limits outlast the test, so that only a refusal ends a write.
fn client(peers: &Peers) -> Client {
    let options = ClientOptions {
        timeout: Duration::from_mins(10),
        answer_timeout: Duration::from_mins(10),
        ..ClientOptions::default()
    };
    Client::connect(peers.addresses(), options).expect("valid")
}

fn message(text: &str) -> Vec<proto::Event> {
    vec![event::custom("h", "", "m", text.as_bytes().to_vec())]
}

async fn append(producer: &Producer, text: &str) -> Result<Appended, AppendError> {
    producer.append_batch(message(text)).await?.await
}

async fn append_at(producer: &Producer, sequence: u64) -> Result<Appended, AppendError> {
    let events = message(&sequence.to_string());
    producer.append_at(sequence, events, vec![]).await?.await
}

#[track_caller]
fn assert_no_room(result: Result<Appended, AppendError>, disposition: Disposition) {
    let error = result.expect_err("there is no room");
    let Cause::Refused(refusal) = error.cause() else {
        panic!("{error:?}");
    };
    assert_eq!(refusal.reason, ErrorReason::NoRoom, "{error}");
    assert_eq!(error.disposition(), disposition, "{error}");
}

#[tokio::test]
async fn a_key_fails_at_once_and_can_be_used_later_at_the_same_node() {
    let peers = Peers::start(3);
    let client = client(&peers);
    peers.state().faults = [Some(refuse_for_room())].into();
    let refused = client.append_keyed("k", message("a")).await;
    assert_no_room(refused, Disposition::NotApplied);

    let appended = client.append_keyed("k", message("a")).await;
    assert!(!appended.expect("applied").duplicate);
    assert_eq!(peers.state().received.len(), 1);
}

#[tokio::test]
async fn a_batch_fails_at_once_and_its_session_goes_on_at_the_same_node() {
    let peers = Peers::start(3);
    let producer = client(&peers).session("s").await.expect("opened");
    peers.state().faults = [Some(refuse_for_room())].into();
    assert_no_room(append(&producer, "a").await, Disposition::NotApplied);

    assert_eq!(append(&producer, "b").await.expect("applied").sequence, 1);
    assert_eq!(peers.state().received.len(), 1);
}

/// I10.
#[tokio::test]
async fn an_unknown_outcome_outweighs_the_refusal() {
    let peers = Peers::start(1);
    let client = client(&peers);
    peers.state().faults = [Some(LOST), Some(refuse_for_room())].into();
    let keyed = client.append_keyed("k", message("a")).await;
    assert_no_room(keyed, Disposition::Unknown);

    let producer = client.session("s").await.expect("opened");
    peers.state().faults = [Some(LOST), Some(refuse_for_room())].into();
    assert_no_room(append(&producer, "a").await, Disposition::Unknown);
    assert_eq!(append(&producer, "b").await.expect("applied").sequence, 2);
}

#[tokio::test]
async fn a_session_that_was_refused_can_be_opened_later() {
    let peers = Peers::start(1);
    let client = client(&peers);
    peers.state().refuses_openings = true;
    let error = client.session("s").await.expect_err("there is no room");
    assert!(matches!(&error, CallError::Refused(it) if it.reason == ErrorReason::NoRoom));

    peers.state().refuses_openings = false;
    client.session("s").await.expect("opened");
}

#[tokio::test]
async fn a_producer_outlives_the_refusal_of_a_lazy_opening() {
    let peers = Peers::start(1);
    peers.state().others.push(State::new());
    let client = client(&peers);
    let partition = client.locate("h").await.expect("located");
    let producer = client.session("s").await.expect("not opened yet");
    peers.state().at(partition).refuses_openings = true;
    assert_no_room(append(&producer, "a").await, Disposition::NotApplied);
    producer.at(partition).await.expect_err("there is no room");

    peers.state().at(partition).refuses_openings = false;
    assert_eq!(append(&producer, "b").await.expect("applied").sequence, 1);
    producer.at(partition).await.expect("opened");
    assert_eq!(peers.state().at(partition).refused_openings, 2);
}

/// I3.
#[tokio::test]
async fn a_producer_outlives_the_refusal_of_a_reopening() {
    let peers = Peers::start(1);
    let producer = client(&peers).session("s").await.expect("opened");
    peers.state().refuses_openings = true;
    peers.state().faults = [Some(LOST), Some(refuse_for_room())].into();
    assert_no_room(append(&producer, "a").await, Disposition::Unknown);
    producer.flush().await.expect("nothing waits for room");
    assert_no_room(append(&producer, "b").await, Disposition::NotApplied);

    peers.state().refuses_openings = false;
    let appended = append(&producer, "c").await.expect("applied");
    assert_eq!(appended.sequence, 2);
    assert!(!appended.duplicate);
    assert_eq!(peers.state().refused_openings, 2);
}

#[tokio::test]
async fn a_fixed_sequence_can_be_repeated_after_the_refusal_of_a_reopening() {
    let peers = Peers::start(1);
    let producer = client(&peers).session("s").await.expect("opened");
    peers.state().refuses_openings = true;
    peers.state().faults = [Some(LOST), Some(refuse_for_room())].into();
    assert_no_room(append_at(&producer, 1).await, Disposition::Unknown);
    producer.flush().await.expect("nothing waits for room");

    peers.state().refuses_openings = false;
    assert!(append_at(&producer, 1).await.expect("applied").duplicate);
    append_at(&producer, 2).await.expect("applied");
    assert_eq!(peers.state().log.len(), 2);
}

#[tokio::test]
async fn no_fixed_sequence_overtakes_a_refused_one() {
    let peers = Peers::start(1);
    let producer = client(&peers).session("s").await.expect("opened");
    peers.state().faults = [Some(refuse_for_room())].into();
    let (first, second) = tokio::join!(biased; append_at(&producer, 1), append_at(&producer, 2));
    assert_no_room(first, Disposition::NotApplied);
    second.expect_err("it would leave a gap");
    assert!(peers.state().log.is_empty());

    append_at(&producer, 1).await.expect("applied");
}

/// Runs a worker whose handler has `output`, and returns the outcome of its first settlement.
async fn settle(peers: &Peers, output: Vec<proto::Event>) -> SettlementOutcome {
    let worker = client(peers).worker("g", WorkerOptions::default());
    let handler = move |_| std::future::ready(Ok(Done::appending(output.clone())));
    tokio::select! {
        ended = worker.run(handler) => panic!("the worker has ended: {ended:?}"),
        () = peers.until(|state| !state.settlements.is_empty()) => {}
    }
    peers.state().settlements[0].outcome()
}

#[tokio::test]
async fn refused_output_costs_no_attempt() {
    let peers = Peers::start(1);
    peers.state().faults = [Some(refuse_for_room())].into();
    let outcome = settle(&peers, message("a")).await;
    assert_eq!(outcome, SettlementOutcome::Unavailable);
}

#[tokio::test]
async fn a_refused_session_for_output_costs_no_attempt() {
    let peers = Peers::start(1);
    peers.state().refuses_openings = true;
    let outcome = settle(&peers, message("a")).await;
    assert_eq!(outcome, SettlementOutcome::Unavailable);
}

#[tokio::test]
async fn a_worker_repeats_a_refused_settlement() {
    let peers = Peers::start(1);
    peers.state().settlements_to_refuse = 3;
    assert_eq!(settle(&peers, Vec::new()).await, SettlementOutcome::Done);
}
