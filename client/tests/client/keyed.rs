//! Tests of appends with idempotency keys.

use std::time::Duration;

use futures::future::join_all;
use huntlog_client::proto::ErrorReason;
use huntlog_client::{
    AppendError, Cause, Client, ClientOptions, Disposition, InvalidBatch, Reason, event, limits,
    proto,
};
use tonic::Code;

use crate::peer::Peers;
use crate::peer::state::{Fault, State, failure, refuse};

const LOST: Fault = Fault::LoseAnswer { breaks: true };

fn client_with(peers: &Peers, timeout_ms: u64, answer_timeout_ms: u64) -> Client {
    let options = ClientOptions {
        timeout: Duration::from_millis(timeout_ms),
        answer_timeout: Duration::from_millis(answer_timeout_ms),
        ..ClientOptions::default()
    };
    Client::connect(peers.addresses(), options).expect("valid")
}

/// Creates a client that does not give up on a node that is slow because the host is busy.
fn long_timeout_client(peers: &Peers) -> Client {
    client_with(peers, 30_000, 20_000)
}

fn message(text: &str) -> Vec<proto::Event> {
    vec![event::custom("h", "", "m", text.as_bytes().to_vec())]
}

fn inject(peers: &Peers, faults: impl IntoIterator<Item = Fault>) {
    peers.state().faults = faults.into_iter().map(Some).collect();
}

fn keys_full() -> Fault {
    Fault::Refuse {
        failure: failure(Code::ResourceExhausted, "KEYS_FULL", true),
        applied: false,
    }
}

#[track_caller]
fn assert_refused(error: &AppendError, reason: ErrorReason, disposition: Disposition) {
    let Cause::Refused(refusal) = error.cause() else {
        panic!("{error:?}");
    };
    assert_eq!(refusal.reason, Reason::Known(reason), "{error}");
    assert_eq!(error.disposition(), disposition, "{error}");
}

#[tokio::test]
async fn a_repeat_by_another_client_gets_the_first_outcome() {
    let peers = Peers::start(3);
    let (one, other) = (long_timeout_client(&peers), long_timeout_client(&peers));
    let first = one.append_keyed("k", message("a")).await.expect("applied");
    assert_eq!((first.duplicate, first.attempts), (false, 1));
    let again = other.append_keyed("k", message("a")).await.expect("known");
    assert!(again.duplicate && again.outcomes.is_some());
    assert_eq!(again.outcomes, first.outcomes);
    let reused = other.append_keyed("k", message("b")).await.unwrap_err();
    assert_refused(&reused, ErrorReason::KeyReused, Disposition::NotApplied);
    assert_eq!(peers.state().log.len(), 1);
    assert!(peers.state().sessions.is_empty());
}

#[tokio::test]
async fn concurrent_callers_share_a_stream_and_get_their_own_outcomes() {
    let peers = Peers::start(1);
    let client = long_timeout_client(&peers);
    let keys = Vec::from_iter((0..64).map(|number| number.to_string()));
    let calls = keys
        .iter()
        .map(|key| client.append_keyed(key, message(key)));
    let results = join_all(calls).await;
    let state = peers.state();
    for (key, result) in keys.iter().zip(results) {
        let log_index = result.expect("applied").log_index;
        let logged = state.log.iter().find(|it| it.log_index == log_index);
        assert_eq!(logged.expect("logged").event, message(key).pop());
    }
    assert_eq!((state.unary_appends, state.connections), (0, 2));
}

#[tokio::test]
async fn a_key_in_flight_twice_is_applied_once() {
    let peers = Peers::start(1);
    let client = long_timeout_client(&peers);
    let results = join_all(["a", "b"].map(|text| client.append_keyed("k", message(text)))).await;
    let winner = results.iter().position(Result::is_ok).expect("one wins");
    let loser = results[1 - winner].as_ref().unwrap_err();
    assert_refused(loser, ErrorReason::KeyReused, Disposition::NotApplied);
    let logged = Vec::from_iter(peers.state().log.iter().filter_map(|it| it.event.clone()));
    assert_eq!(logged, message(["a", "b"][winner]));
}

#[tokio::test]
async fn batches_that_do_not_fit_the_stream_are_sent_as_calls() {
    let peers = Peers::start(1);
    let client = long_timeout_client(&peers);
    let large = client.append_keyed("large", message(&"x".repeat(100_000)));
    assert_eq!(large.await.expect("applied").attempts, 1);
    assert_eq!(peers.state().unary_appends, 1);
    let keys = Vec::from_iter((0..limits::STREAM_QUEUE_REQUESTS + 9).map(|it| it.to_string()));
    let calls = keys
        .iter()
        .map(|key| client.append_keyed(key, message(key)));
    assert!(join_all(calls).await.iter().all(Result::is_ok));
    assert_eq!(peers.state().log.len(), 1 + keys.len());
}

#[tokio::test]
async fn lost_responses_are_retried_and_counted() {
    let peers = Peers::start(3);
    inject(&peers, [LOST, refuse("NO_LEADER", true)]);
    let appended = long_timeout_client(&peers)
        .append_keyed("k", message("a"))
        .await;
    let appended = appended.expect("applied");
    assert_eq!((appended.duplicate, appended.attempts), (true, 3));
    assert_eq!(peers.state().log.len(), 1);
}

#[tokio::test]
async fn a_silent_stream_is_left() {
    let peers = Peers::start(1);
    let client = client_with(&peers, 30_000, 300);
    inject(&peers, [Fault::LoseAnswer { breaks: false }]);
    let appended = client.append_keyed("k", message("a")).await;
    assert!(appended.expect("applied").duplicate);
    assert_eq!(peers.state().log.len(), 1);
}

#[tokio::test]
async fn random_faults_and_a_killed_leader_leave_each_event_once() {
    let mut peers = Peers::start(3);
    peers.state().begin_chaos(7, 0.2);
    let client = long_timeout_client(&peers);
    for round in 0..8 {
        if round == 4 {
            peers.kill(0);
            peers.change(|state| state.leader = Some(1));
        }
        let keys = Vec::from_iter((0..16).map(|number| format!("{round}-{number}")));
        let calls = keys
            .iter()
            .map(|key| client.append_keyed(key, message(key)));
        for result in join_all(calls).await {
            result.expect("applied");
        }
    }
    assert_eq!(peers.state().log.len(), 8 * 16);
}

#[tokio::test]
async fn a_batch_goes_to_the_leader_of_its_partition() {
    let peers = Peers::start(3);
    peers.state().others = vec![State::new()];
    peers.change(|state| state.at(1).leader = Some(2));
    let client = long_timeout_client(&peers);
    let mut hunts = (0..).map(|number| format!("h{number}"));
    let hunt = hunts.find(|hunt| huntlog_client::partition_of(hunt, 2) == 1);
    let events = vec![event::custom(&hunt.expect("one"), "", "m", Vec::new())];
    // The first batch can be sent before the leader is known.
    for key in ["first", "second"] {
        let appended = client.append_keyed(key, events.clone()).await;
        appended.expect("applied");
    }
    assert_eq!(peers.state().at(1).log.len(), 2);
    assert!(peers.state().at(1).received.contains_key(&2));
}

#[tokio::test]
async fn a_full_table_fails_at_once() {
    let peers = Peers::start(1);
    inject(&peers, [keys_full()]);
    let error = long_timeout_client(&peers)
        .append_keyed("k", message("a"))
        .await;
    let error = error.unwrap_err();
    assert_refused(&error, ErrorReason::KeysFull, Disposition::NotApplied);
}

/// I10.
#[tokio::test]
async fn a_refusal_after_an_unknown_outcome_is_unknown_unless_it_decides_the_key() {
    let peers = Peers::start(1);
    let client = long_timeout_client(&peers);
    inject(&peers, [LOST, keys_full()]);
    let error = client.append_keyed("k", message("a")).await.unwrap_err();
    assert_refused(&error, ErrorReason::KeysFull, Disposition::Unknown);

    inject(&peers, [refuse("NO_LEADER", true), LOST, keys_full()]);
    let error = client.append_keyed("l", message("a")).await.unwrap_err();
    assert_refused(&error, ErrorReason::KeysFull, Disposition::Unknown);

    inject(&peers, [LOST]);
    let expected = vec![proto::ExpectedRevision {
        hunt: "h".to_owned(),
        expected: Some(proto::expected_revision::Expected::Exactly(99)),
    }];
    let error = client.append_keyed_expecting("m", message("a"), expected);
    let (error, reason) = (error.await.unwrap_err(), ErrorReason::RevisionMismatch);
    assert_refused(&error, reason, Disposition::NotApplied);
}

#[tokio::test]
async fn a_timeout_after_a_lost_response_is_unknown() {
    let peers = Peers::start(1);
    let refusals = std::iter::repeat_n(refuse("NO_LEADER", true), 1_000);
    inject(&peers, std::iter::once(LOST).chain(refusals));
    let client = client_with(&peers, 3_000, 20_000);
    let error = client.append_keyed("k", message("a")).await.unwrap_err();
    assert!(matches!(error.cause(), Cause::DeadlineExceeded { .. }));
    assert_eq!(error.disposition(), Disposition::Unknown);
}

#[tokio::test]
async fn invalid_keys_and_batches_are_not_sent() {
    let peers = Peers::start(1);
    let client = long_timeout_client(&peers);
    let longest = "k".repeat(limits::KEY_BYTES);
    for key in ["", "a\nb", &format!("{longest}k")] {
        let error = client.append_keyed(key, message("a")).await.unwrap_err();
        assert_refused(&error, ErrorReason::Invalid, Disposition::NotApplied);
    }
    let error = client.append_keyed("k", Vec::new()).await.unwrap_err();
    assert_eq!(error.cause(), &Cause::Invalid(InvalidBatch::Empty));
    assert!(peers.state().received.is_empty());
    let appended = client.append_keyed(&longest, message("a")).await;
    appended.expect("applied");
}
