//! Tests of sessions, appends and retries. I2, I3, I4, I5, I10 and I11 are the invariants
//! of `docs/internals/invariants.md` that the tests cover.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::FutureExt;
use huntlog_client::proto::{CommittedEvent, ErrorReason};
use huntlog_client::{
    AppendError, Appended, CallError, Cause, Client, ClientOptions, Disposition, InvalidBatch,
    Producer, SessionOptions, event, limits, proto,
};
use tonic::Code;

use crate::peer::Peers;
use crate::peer::state::{Fault, State, failure, refuse};

fn options() -> ClientOptions {
    ClientOptions {
        timeout: Duration::from_secs(30),
        answer_timeout: Duration::from_millis(300),
        ..ClientOptions::default()
    }
}

/// The time that [`long_timeout_client`] waits for a response. It outlasts every test.
const TIMEOUT: Duration = Duration::from_mins(10);

/// Creates a client for tests that count attempts. It waits long for answers, so that it
/// does not give up on a node that is only slow because the host is busy.
fn long_timeout_client(peers: &Peers) -> Client {
    let options = ClientOptions {
        answer_timeout: TIMEOUT,
        ..options()
    };
    Client::connect(peers.addresses(), options).expect("valid")
}

fn client(peers: &Peers) -> Client {
    Client::connect(peers.addresses(), options()).expect("valid")
}

fn message(number: u64) -> proto::Event {
    event::custom("h", "", "m", number.to_le_bytes().to_vec())
}

fn number(event: &CommittedEvent) -> u64 {
    match &event.event.as_ref().expect("set").kind {
        Some(proto::event::Kind::Custom(custom)) => {
            u64::from_le_bytes(custom.payload[..].try_into().expect("eight bytes"))
        }
        other => panic!("{other:?}"),
    }
}

/// Returns the options of a session whose batches soon time out.
fn short() -> SessionOptions {
    SessionOptions {
        timeout: Some(Duration::from_secs(3)),
        ..SessionOptions::default()
    }
}

/// Makes the cluster apply the next batch without answering it, and refuse it when it is
/// sent again.
fn lose_an_answer_then_refuse(peers: &Peers) {
    let no_leader = std::iter::repeat_n(Some(refuse("NO_LEADER", true)), 1_000);
    let faults = std::iter::once(Some(Fault::LoseAnswer { breaks: true })).chain(no_leader);
    peers.state().faults = faults.collect();
}

async fn append(producer: &Producer, number: u64) -> Result<Appended, AppendError> {
    let ticket = producer.append_batch(vec![message(number)]).await?;
    ticket.await
}

/// Asserts that each of these numbers is in the log once, in order, at the offset that was
/// acknowledged.
fn assert_exactly_once(peers: &Peers, acknowledged: &[(u64, Appended)]) {
    let state = peers.state();
    let numbers: Vec<u64> = state.log.iter().map(number).collect();
    let expected: Vec<u64> = acknowledged.iter().map(|(number, _)| *number).collect();
    assert_eq!(numbers, expected);
    for (offset, (number, appended)) in acknowledged.iter().enumerate() {
        let Some(outcomes) = &appended.outcomes else {
            continue;
        };
        let Some(proto::event_outcome::Outcome::Accepted(accepted)) = &outcomes[0].outcome else {
            panic!("{number}: {outcomes:?}");
        };
        assert_eq!(accepted.offset, offset as u64, "{number}");
    }
}

async fn append_all(producer: &Producer, numbers: std::ops::Range<u64>) -> Vec<(u64, Appended)> {
    let mut tickets = Vec::new();
    for number in numbers {
        let ticket = producer.append_batch(vec![message(number)]).await;
        tickets.push((number, ticket.expect("valid")));
    }
    let mut acknowledged = Vec::new();
    for (number, ticket) in tickets {
        acknowledged.push((number, ticket.await.expect("resolved in time")));
    }
    acknowledged
}

/// Invariants I2, I3, I5.
#[tokio::test]
async fn every_fault_leaves_each_batch_applied_once_and_in_order() {
    for seed in 0..6 {
        let peers = Peers::start(3);
        peers.state().begin_chaos(seed, 0.15);
        let client = client(&peers);
        let producer = client.session("s").await.expect("opens");
        let acknowledged = append_all(&producer, 0..300).await;
        assert_exactly_once(&peers, &acknowledged);
        assert!(
            acknowledged.iter().any(|(_, a)| a.duplicate),
            "seed {seed}: the faults did not provoke a single duplicate"
        );
    }
}

/// Invariant I3.
#[tokio::test]
async fn a_lost_response_causes_a_resend_that_returns_a_duplicate() {
    let peers = Peers::start(1);
    peers.state().faults = [Some(Fault::LoseAnswer { breaks: true })].into();
    let client = long_timeout_client(&peers);
    let producer = client.session("s").await.expect("opens");
    let appended = append(&producer, 7).await.expect("acknowledged");
    assert!(appended.duplicate);
    assert_eq!((appended.sequence, appended.attempts), (1, 2));
    assert_exactly_once(&peers, &[(7, appended)]);
}

#[tokio::test]
async fn a_silent_stream_is_abandoned() {
    let peers = Peers::start(1);
    peers.state().faults = [None, Some(Fault::LoseAnswer { breaks: false })].into();
    let client = client(&peers);
    let producer = client.session("s").await.expect("opens");
    let acknowledged = append_all(&producer, 0..3).await;
    assert!(acknowledged[1].1.duplicate);
    assert_exactly_once(&peers, &acknowledged);
}

#[tokio::test]
async fn killing_the_leader_under_load_loses_and_duplicates_nothing() {
    let mut peers = Peers::start(3);
    let client = client(&peers);
    let producer = client.session("s").await.expect("opens");
    let mut acknowledged = append_all(&producer, 0..50).await;
    let load = tokio::spawn(async move { append_all(&producer, 50..2_000).await });
    peers.until(|state| state.log.len() > 200).await;
    peers.kill(0);
    peers.change(|state| state.leader = None);
    // Wait until a node has told the client that there is no leader.
    let refused =
        |state: &State| state.received.contains_key(&1) || state.received.contains_key(&2);
    peers.until(refused).await;
    peers.change(|state| state.leader = Some(2));
    acknowledged.extend(load.await.expect("no panic"));
    assert_exactly_once(&peers, &acknowledged);
}

#[tokio::test]
async fn a_producer_survives_a_restart_of_all_nodes() {
    let mut peers = Peers::start(3);
    let client = client(&peers);
    let producer = client.session("s").await.expect("opens");
    let load = tokio::spawn(async move { append_all(&producer, 0..2_000).await });
    peers.until(|state| state.log.len() > 200).await;
    for node in 0..3 {
        peers.kill(node);
    }
    for node in 0..3 {
        peers.restart(node);
    }
    let acknowledged = load.await.expect("no panic");
    assert_exactly_once(&peers, &acknowledged);
}

#[tokio::test]
async fn the_client_follows_a_leader_hint() {
    let peers = Peers::start(3);
    peers.change(|state| state.leader = Some(2));
    let client = long_timeout_client(&peers);
    let producer = client.session("s").await.expect("opens");
    append_all(&producer, 0..20).await;
    let received = peers.state().received.clone();
    assert_eq!(received.get(&2), Some(&20), "{received:?}");
}

#[tokio::test]
async fn the_client_leaves_a_hung_leader_for_the_one_that_others_name() {
    let peers = Peers::start(3);
    // No attempt times out, so the client can only find the new leader by asking the other nodes.
    let client = long_timeout_client(&peers);
    let producer = client.session("s").await.expect("opens");
    append(&producer, 0).await.expect("the first leads");
    // The leader applies the batch and never answers.
    peers.state().faults = [Some(Fault::LoseAnswer { breaks: false })].into();
    let elected = async {
        peers.until(|state| state.log.len() == 2).await;
        peers.change(|state| state.leader = Some(2));
    };
    let (appended, ()) = tokio::join!(append(&producer, 1), elected);
    assert!(appended.expect("answered by the new one").duplicate);
    let received = peers.state().received.clone();
    assert_eq!(received, [(0, 2), (2, 1)].into());
}

#[tokio::test]
async fn a_slow_leader_is_not_suspected_again_immediately() {
    let peers = Peers::start(3);
    let client = long_timeout_client(&peers);
    let producer = client.session("s").await.expect("opens");
    peers.state().hold = true;
    let began = tokio::time::Instant::now();
    let ticket = producer.append_batch(vec![message(0)]).await;
    // Status requests to a follower show that the client suspects the leader.
    let is_queried = |state: &State| state.asked.get(&2).is_some_and(|times| *times >= 4);
    peers.until(is_queried).await;
    let least = limits::STREAM_DOUBT + 3 * limits::FALLBACK_QUERY_INTERVAL;
    assert!(began.elapsed() >= least, "{:?}", began.elapsed());
    peers.change(|state| state.hold = false);
    let appended = ticket.expect("valid").await.expect("acknowledged");
    assert_eq!(appended.attempts, 1);
}

/// The client is draining a stream with one batch in flight, and the answer comes with a wrong
/// sequence. The batch's session must then be told that the stream is lost, or it waits for
/// ever.
#[tokio::test]
async fn a_misnumbered_response_on_a_draining_stream_loses_nothing() {
    let peers = Peers::start(3);
    let client = long_timeout_client(&peers);
    let leaver = client.session("leaver").await.expect("opens");
    let other = client.session("other").await.expect("opens");
    peers.change(|state| {
        state.hold = true;
        state.faults = [Some(refuse("DRAINING", true)), Some(Fault::Misnumber)].into();
    });
    let first = leaver.append_batch(vec![message(0)]).await.expect("valid");
    peers
        .until(|state| state.received.get(&0) == Some(&1))
        .await;
    let second = other.append_batch(vec![message(1)]).await.expect("valid");
    peers
        .until(|state| state.received.get(&0) == Some(&2))
        .await;
    peers.change(|state| {
        state.leader = Some(1);
        state.hold = false;
    });
    let first = first.await.expect("sent again");
    let second = second.await.expect("sent again");
    assert!(!first.duplicate);
    assert!(second.duplicate, "it was applied, and not answered");
}

/// The leader refuses appends because the clocks are too far ahead of the log's time. Any
/// other leader would refuse them too, so the client stays with this one.
#[tokio::test]
async fn a_time_jump_refusal_does_not_make_the_client_change_nodes() {
    let peers = Peers::start(3);
    let client = long_timeout_client(&peers);
    let producer = client.session("s").await.expect("opens");
    let refused = std::iter::repeat_n(Some(refuse("TIME_JUMP", true)), 5);
    peers.state().faults = refused.collect();
    let appended = append(&producer, 0).await.expect("the clocks are right");
    assert_eq!(appended.attempts, 6);
    let received = peers.state().received.clone();
    assert_eq!(received, [(0, 6)].into());
}

/// Invariant I4.
#[tokio::test]
async fn a_session_opened_elsewhere_fences_this_producer() {
    let peers = Peers::start(1);
    let (old, new) = (long_timeout_client(&peers), long_timeout_client(&peers));
    let fenced = old.session("s").await.expect("opens");
    append(&fenced, 0).await.expect("not fenced yet");
    let producer = new
        .session_with("s", SessionOptions::default())
        .await
        .expect("opens");
    assert_eq!(producer.last_sequence(), 1);
    let error = append(&fenced, 1).await.expect_err("fenced");
    assert_eq!(error.disposition(), Disposition::NotApplied);
    assert_eq!(*error.cause(), Cause::Fenced);
    let again = append(&fenced, 2).await.expect_err("for good");
    assert_eq!(*again.cause(), Cause::Fenced);
    append(&producer, 3).await.expect("the new one goes on");
}

/// Invariant I4.
#[tokio::test]
async fn a_fenced_producer_cannot_reclaim_the_session_by_reopening() {
    let peers = Peers::start(1);
    let client = client(&peers);
    let fenced = client.session_with("s", short()).await.expect("opens");
    // The batch fails as UNKNOWN. To learn its outcome, the client has to open the session
    // again.
    lose_an_answer_then_refuse(&peers);
    let given_up = async {
        let error = append(&fenced, 0).await.expect_err("refused");
        assert_eq!(error.disposition(), Disposition::Unknown, "{error}");
    };
    let leaderless = async {
        peers.until(|state| !state.log.is_empty()).await;
        peers.change(|state| state.leader = None);
    };
    tokio::join!(given_up, leaderless);
    // Another program is the first to open the session once there is a leader.
    {
        let mut state = peers.state();
        state.faults.clear();
        state.leader = Some(0);
        let other = proto::OpenSessionRequest {
            partition: 0,
            session: "s".to_owned(),
            nonce: vec![7; 16].into(),
            epoch: 0,
            fingerprint: 0,
        };
        state.open(&other).expect("opens");
    }
    let error = append(&fenced, 1).await.expect_err("fenced");
    assert_eq!(error.disposition(), Disposition::NotApplied);
    assert_eq!(*error.cause(), Cause::Fenced);
    assert_eq!(peers.state().log.len(), 1);
}

#[tokio::test]
async fn a_client_cannot_open_the_same_session_twice() {
    let peers = Peers::start(1);
    let client = client(&peers);
    let first = client.session("s").await.expect("opens");
    let error = client.session("s").await.expect_err("open already");
    assert_eq!(error, CallError::AlreadyOpen("s".to_owned()));
    append(&first, 0).await.expect("unharmed");
    first.close().await.expect("flushes");
    let again = loop {
        // The session is released in the background.
        match client.session("s").await {
            Ok(producer) => break producer,
            Err(CallError::AlreadyOpen(_)) => tokio::task::yield_now().await,
            Err(error) => panic!("{error}"),
        }
    };
    assert_eq!(again.last_sequence(), 1);
}

/// Invariant I10.
#[tokio::test]
async fn a_batch_that_was_only_ever_refused_is_not_applied() {
    let peers = Peers::start(1);
    let client = long_timeout_client(&peers);
    let options = SessionOptions {
        timeout: Some(Duration::from_secs(3)),
        ..SessionOptions::default()
    };
    let producer = client.session_with("s", options).await.expect("opens");

    // The node asks the client to wait until a second after the deadline. Otherwise another
    // attempt could be in flight at the deadline, and the batch would be unknown.
    let mut no_leader = refuse("NO_LEADER", true);
    if let Fault::Refuse { failure, .. } = &mut no_leader {
        failure.retry_after = Some(Duration::from_secs(4));
    }
    peers.state().faults = [Some(no_leader)].into();
    let error = append(&producer, 0).await.expect_err("no leader");
    assert_eq!(error.disposition(), Disposition::NotApplied, "{error}");
    assert!(error.to_string().contains("NO_LEADER"), "{error}");

    append(&producer, 1).await.expect("goes on");
    let numbers: Vec<u64> = peers.state().log.iter().map(number).collect();
    assert_eq!(numbers, [1]);
}

/// Invariant I10.
#[tokio::test]
async fn errors_report_an_unknown_outcome() {
    let peers = Peers::start(1);
    let client = client(&peers);
    let producer = client.session_with("s", short()).await.expect("opens");

    peers.state().hold = true;
    let error = append(&producer, 1).await.expect_err("never answered");
    assert_eq!(error.disposition(), Disposition::Unknown, "{error}");
    peers.change(|state| state.hold = false);

    // A batch whose answer was lost stays unknown, even if every retry is refused as
    // NOT_APPLIED.
    lose_an_answer_then_refuse(&peers);
    let error = append(&producer, 2).await.expect_err("refused");
    assert_eq!(error.disposition(), Disposition::Unknown, "{error}");
    peers.state().faults.clear();

    // The failed batches are settled before anything else is applied.
    append(&producer, 3).await.expect("goes on");
    let numbers: Vec<u64> = peers.state().log.iter().map(number).collect();
    assert_eq!(numbers, [1, 2, 3]);
}

#[tokio::test]
async fn an_invalid_batch_does_not_block_later_batches() {
    let peers = Peers::start(1);
    let client = client(&peers);
    let producer = client.session("s").await.expect("opens");
    let mut invalid = refuse("INVALID", true);
    if let Fault::Refuse { failure, .. } = &mut invalid {
        failure.code = Code::InvalidArgument;
        failure.retry_after = None;
    }
    peers.state().faults = [None, Some(invalid)].into();
    let mut tickets = Vec::new();
    for n in 0..10 {
        tickets.push(
            producer
                .append_batch(vec![message(n)])
                .await
                .expect("valid"),
        );
    }
    for (n, ticket) in tickets.into_iter().enumerate() {
        match ticket.await {
            Ok(_) => assert_ne!(n, 1),
            Err(AppendError::NotApplied {
                cause: Cause::Refused(refusal),
            }) => {
                assert_eq!(n, 1);
                assert_eq!(refusal.reason, ErrorReason::Invalid);
            }
            Err(other) => panic!("{n}: {other}"),
        }
    }
    let numbers: Vec<u64> = peers.state().log.iter().map(number).collect();
    assert_eq!(numbers, [0, 2, 3, 4, 5, 6, 7, 8, 9]);
}

#[tokio::test]
async fn invalid_batches_are_refused_before_they_are_sent() {
    let peers = Peers::start(1);
    let client = client(&peers);
    let producer = client.session("s").await.expect("opens");
    let large = event::custom("h", "", "m", vec![0; (1 << 20) + 1]);
    let heavy = event::custom("h", "", "m", vec![0; 1 << 19]);
    for (events, fault) in [
        (vec![], "at least one event"),
        (vec![message(0); 4_097], "4097 events"),
        (vec![message(0), large.clone()], "event 1 has"),
        (vec![heavy; 9], "the batch has"),
    ] {
        let error = producer.append_batch(events).await.expect_err(fault);
        assert_eq!(error.disposition(), Disposition::NotApplied);
        assert!(error.to_string().contains(fault), "{error}");
    }
    let error = producer.append(large).await.expect_err("too large");
    assert!(matches!(
        error.cause(),
        Cause::Invalid(InvalidBatch::EventTooLarge { index: 0, .. })
    ));
    assert!(peers.state().log.is_empty());
    let error = client
        .session(&"x".repeat(200))
        .await
        .expect_err("too long");
    assert!(matches!(error, CallError::Refused(_)), "{error}");
}

#[tokio::test]
async fn fixed_sequences_detect_duplicates_and_resume_after_a_crash() {
    let peers = Peers::start(1);
    let before = long_timeout_client(&peers);
    let producer = before.session("s").await.expect("opens");
    for number in 1..=5 {
        append(&producer, number).await.expect("acknowledged");
    }
    // The process ends. Its successor acts as if the answers to 4 and 5 had not been seen.
    drop((producer, before));
    let after = long_timeout_client(&peers);
    let producer = after.session("s").await.expect("opens");
    assert_eq!((producer.last_sequence(), producer.is_fresh()), (5, false));
    let mut tickets = Vec::new();
    for number in 4..=8 {
        let batch = vec![message(number)];
        tickets.push(
            producer
                .append_at(number, batch, vec![])
                .await
                .expect("valid"),
        );
    }
    let mut duplicates = Vec::new();
    for ticket in tickets {
        let appended = ticket.await.expect("acknowledged");
        duplicates.push((appended.sequence, appended.duplicate));
    }
    assert_eq!(
        duplicates,
        [(4, true), (5, true), (6, false), (7, false), (8, false)]
    );
    // A sequence that this producer has already used cannot be used again.
    let ticket = producer.append_at(8, vec![message(99)], vec![]).await;
    let error = ticket.expect("valid").await.expect_err("out of turn");
    assert!(matches!(
        error.cause(),
        Cause::SequenceNotNext {
            expected: 9,
            actual: 8
        }
    ));
    let numbers: Vec<u64> = peers.state().log.iter().map(number).collect();
    assert_eq!(numbers, [1, 2, 3, 4, 5, 6, 7, 8]);
}

#[tokio::test]
async fn a_different_payload_under_a_used_sequence_is_refused() {
    let peers = Peers::start(1);
    let before = client(&peers);
    let producer = before.session("s").await.expect("opens");
    append(&producer, 1).await.expect("acknowledged");
    drop((producer, before));
    let after = client(&peers);
    let producer = after.session("s").await.expect("opens");
    let ticket = producer.append_at(1, vec![message(2)], vec![]).await;
    let error = ticket.expect("valid").await.expect_err("mismatch");
    assert_eq!(error.disposition(), Disposition::NotApplied);
    assert!(error.to_string().contains("PAYLOAD_MISMATCH"), "{error}");
    append(&producer, 3).await.expect("goes on");
}

/// Invariants I3, I10.
#[tokio::test]
async fn a_forgotten_session_is_reopened_for_unapplied_batches() {
    let peers = Peers::start(1);
    let client = client(&peers);
    let producer = client.session("s").await.expect("opens");
    append_all(&producer, 0..3).await;
    peers.state().sessions.remove("s");
    let appended = append(&producer, 3).await.expect("under a new session");
    assert_eq!(appended.sequence, 1);

    // The batch is applied, its answer lost, and the session forgotten: its outcome can no
    // longer be known.
    peers.state().faults = [Some(Fault::LoseAnswer { breaks: false })].into();
    let ticket = producer
        .append_batch(vec![message(4)])
        .await
        .expect("valid");
    peers.until(|state| state.log.len() == 5).await;
    peers.state().sessions.remove("s");
    let error = ticket.await.expect_err("unknown");
    assert_eq!(error.disposition(), Disposition::Unknown);
    assert_eq!(*error.cause(), Cause::SessionForgotten);
    append(&producer, 5).await.expect("goes on");
    let numbers: Vec<u64> = peers.state().log.iter().map(number).collect();
    assert_eq!(numbers, [0, 1, 2, 3, 4, 5]);
}

#[tokio::test]
async fn a_failed_expectation_is_not_applied_and_the_session_continues() {
    let peers = Peers::start(1);
    let client = client(&peers);
    let producer = client.session("s").await.expect("opens");
    append(&producer, 0).await.expect("acknowledged");
    let expected = vec![event::expect_no_event("h")];
    let ticket = producer
        .append_batch_expecting(vec![message(1)], expected)
        .await;
    let error = ticket.expect("valid").await.expect_err("there is one");
    assert_eq!(error.disposition(), Disposition::NotApplied);
    let Cause::Refused(refusal) = error.cause() else {
        panic!("{error}");
    };
    assert_eq!(refusal.reason, ErrorReason::RevisionMismatch);
    assert_eq!(refusal.number("actual"), Some(1));
    let expected = vec![event::expect_revision("h", 1)];
    let ticket = producer
        .append_batch_expecting(vec![message(2)], expected)
        .await;
    let appended = ticket.expect("valid").await.expect("as expected");
    assert_eq!(appended.sequence, 3);
}

/// Invariant I11.
#[tokio::test]
async fn batches_in_flight_never_exceed_the_window() {
    let peers = Peers::start(1);
    let client = long_timeout_client(&peers);
    let slow = SessionOptions::default();
    let producer = client.session_with("s", slow).await.expect("opens");
    peers.state().hold = true;
    let mut tickets = Vec::new();
    for number in 0..100 {
        tickets.push(
            producer
                .append_batch(vec![message(number)])
                .await
                .expect("valid"),
        );
    }
    peers
        .until(|state| state.unanswered.get("s") == Some(&32))
        .await;
    peers.change(|state| state.hold = false);
    for ticket in tickets {
        ticket.await.expect("acknowledged");
    }
    assert_eq!(peers.state().unanswered_max, 32);
}

/// Invariant I11.
#[tokio::test]
async fn an_overload_refusal_halves_the_clients_window() {
    for (refused, window) in [(false, 256), (true, 128)] {
        let peers = Peers::start(1);
        let options = ClientOptions {
            connections: 1,
            answer_timeout: TIMEOUT,
            ..options()
        };
        let client = Client::connect(peers.addresses(), options).expect("valid");
        let producer = client.session("first").await.expect("opens");
        if refused {
            let full = Fault::Refuse {
                failure: failure(Code::ResourceExhausted, "OVERLOADED", true),
                applied: false,
            };
            peers.state().faults = [Some(full)].into();
        }
        let first = append(&producer, 0).await.expect("acknowledged");
        assert_eq!(first.attempts, 1 + u32::from(refused));

        peers.state().hold = true;
        let mut tickets = Vec::new();
        for session in 0..50 {
            let name = format!("s-{session}");
            let producer = client.session(&name).await.expect("opens");
            for number in 0..20 {
                let ticket = producer.append_batch(vec![message(number)]).await;
                tickets.push(ticket.expect("valid"));
            }
        }
        peers
            .until(|state| state.unanswered_total() == window)
            .await;
        client.session("last").await.expect("opens");
        assert_eq!(peers.state().unanswered_total_max, window);
        peers.change(|state| state.hold = false);
        for ticket in tickets {
            ticket.await.expect("acknowledged");
        }
        if refused {
            // The window grows by one batch per round trip.
            let most = peers.state().unanswered_total_max;
            assert!(most <= window + 1_000 / window + 1, "{most}");
        }
    }
}

/// Invariant I11.
#[tokio::test]
async fn a_full_buffer_makes_appending_wait() {
    let peers = Peers::start(1);
    let options = ClientOptions {
        max_buffered_bytes: 8 << 20,
        answer_timeout: Duration::from_secs(20),
        ..options()
    };
    let client = Client::connect(peers.addresses(), options).expect("valid");
    let producer = client.session("s").await.expect("opens");
    peers.state().hold = true;
    let half = || vec![event::custom("h", "", "m", vec![0; 1_000_000]); 4];
    let first = producer.append_batch(half()).await.expect("room");
    let second = producer.append_batch(half()).await.expect("room");
    let mut third = Box::pin(producer.append_batch(half()));
    assert!(third.as_mut().now_or_never().is_none(), "there is no room");
    peers.change(|state| state.hold = false);
    let third = third.await.expect("room again");
    for ticket in [first, second, third] {
        ticket.await.expect("acknowledged");
    }
}

#[tokio::test]
async fn single_events_are_coalesced_into_batches() {
    let peers = Peers::start(1);
    let client = long_timeout_client(&peers);
    let producer = client.session("s").await.expect("opens");
    let mut tickets = Vec::new();
    for number in 0..2_000 {
        tickets.push(producer.append(message(number)).await.expect("valid"));
    }
    producer.flush().await.expect("open");
    for (number, ticket) in tickets.into_iter().enumerate() {
        let ready = tokio::task::unconstrained(ticket).now_or_never();
        let appended = ready.expect("flushed").expect("acknowledged");
        assert_eq!(appended.offset(), Some(number as u64));
    }
    let received = peers.state().received[&0];
    assert!(received <= 200, "{received} batches");
}

#[tokio::test]
async fn thousands_of_sessions_share_a_connection() {
    let peers = Peers::start(1);
    let client = long_timeout_client(&peers);
    let tasks = (0..2_000_u64).map(|session| {
        let client = client.clone();
        tokio::spawn(async move {
            let name = format!("player-{session}");
            let producer = client.session(&name).await.expect("opens");
            for number in 0..5 {
                let ticket = producer.append(message(session * 10 + number)).await;
                ticket.expect("valid").await.expect("acknowledged");
            }
        })
    });
    for task in tasks.collect::<Vec<_>>() {
        task.await.expect("no panic");
    }
    let state = peers.state();
    let mut last: BTreeMap<&str, u64> = BTreeMap::new();
    for event in &state.log {
        let before = last.insert(&event.session, event.sequence);
        assert!(before.is_none_or(|before| before < event.sequence));
    }
    assert_eq!((state.log.len(), last.len()), (10_000, 2_000));
    assert!(state.connections <= 3, "{} connections", state.connections);
}

#[tokio::test]
async fn a_submitted_event_completes_after_its_producer_is_dropped() {
    let peers = Peers::start(1);
    let client = client(&peers);
    let producer = client.session("s").await.expect("opens");
    let ticket = producer.append(message(1)).await.expect("valid");
    drop((producer, client));
    ticket.await.expect("acknowledged");
}

#[tokio::test]
async fn an_unreachable_cluster_is_reported_with_the_cause() {
    let mut peers = Peers::start(1);
    peers.kill(0);
    // The first attempt can reach the node while it dies, and get no response. Leave time for more.
    let options = ClientOptions {
        timeout: Duration::from_secs(3),
        ..options()
    };
    let client = Client::connect(peers.addresses(), options).expect("valid");
    let error = client.session("s").await.expect_err("nobody there");
    assert!(matches!(error, CallError::Unavailable { .. }), "{error}");
    assert!(error.to_string().contains("refused"), "{error}");
}
