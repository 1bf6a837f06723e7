//! Quotas: their bounds, their refusals, and the library's pace under them.

use std::cell::Cell;
use std::time::{Duration, Instant};

use futures::future::{join_all, try_join_all};
use huntlog_client::event;
use tonic::Code;
use tonic_types::StatusExt as _;

use super::callers::{Callers, append_request, call_method, positions, read_events, running_hunt};
use crate::support::{NOT_APPLIED, assert_refusal, from_offset, until};

/// The time for which an idle identity can save up its quota.
const BURST: Duration = Duration::from_secs(2);

/// Sends `batches` of 50 events through each of three nodes, under one quota of an event per
/// millisecond, while a neighbour appends too. Returns the time taken.
async fn share_quota(batches: u64) -> Duration {
    let identities = [
        (
            "greedy",
            "roles = ['producer']\nquota.events_per_second = 1000",
        ),
        (
            "neighbour",
            "roles = ['producer']\nquota.events_per_second = 100000",
        ),
    ];
    let callers = Callers::start(3, &identities).await;
    callers.append_events(running_hunt("h")).await;
    let mut batch = callers.first_batch("neighbour", positions("h", 1)).await;
    let mut neighbour = callers.events(callers.follower, "neighbour").await;

    let (began, acknowledged) = (Instant::now(), Cell::new(0));
    let produce = async |node: u64| {
        let client = callers.client(node, "greedy");
        let producer = client
            .session(&format!("greedy-{node}"))
            .await
            .expect("opened");
        let mut tickets = Vec::new();
        for _ in 0..batches {
            tickets.push(
                producer
                    .append_batch(positions("h", 50))
                    .await
                    .expect("room"),
            );
        }
        for ticket in tickets {
            ticket.await.expect("appended");
            // A batch is charged to the quota after its admission, so the newest is not counted.
            let earlier = acknowledged.replace(acknowledged.get() + 1);
            let (cost, took) = (Duration::from_millis(earlier * 50), began.elapsed());
            assert!(cost <= took + BURST, "{earlier} batches in {took:?}");
        }
    };
    let beside = async {
        while acknowledged.get() < 3 * batches {
            neighbour
                .append(append_request(&batch))
                .await
                .expect("never refused");
            batch.sequence += 1;
        }
    };
    tokio::join!(join_all([produce(1), produce(2), produce(3)]), beside);
    let took = began.elapsed();

    let log = read_events(&callers.client(1, "root"), 0).await;
    for session in ["greedy-1", "greedy-2", "greedy-3"] {
        let sequences = log
            .iter()
            .filter(|it| it.session == session)
            .map(|it| it.sequence);
        assert!(
            sequences.eq((1..=batches).flat_map(|it| [it; 50])),
            "{session}"
        );
    }
    took
}

#[tokio::test]
async fn one_quota_holds_across_three_nodes() {
    share_quota(30).await;
}

#[tokio::test]
#[ignore = "scripts/test --all security"]
async fn an_identity_gets_its_rate_within_ten_percent() {
    let took = share_quota(150).await;
    let rate = (3.0 * 150.0 * 50.0 - 1_000.0 * BURST.as_secs_f64()) / took.as_secs_f64();
    assert!((900.0..1_100.0).contains(&rate), "{rate} events/s");
}

#[tokio::test]
async fn the_library_paces_itself_to_a_quota_of_bytes() {
    let callers = Callers::start(
        1,
        &[(
            "game",
            "roles = ['producer']\nquota.bytes_per_second = 100000",
        )],
    )
    .await;
    callers.append_events(running_hunt("h")).await;
    let game = callers.client(1, "game");
    let producer = game.session("s").await.expect("opened");
    let (began, mut tickets) = (Instant::now(), Vec::new());
    // The first batch costs three seconds of quota, and all the others together cost two.
    for bytes in [300_000].into_iter().chain([2_000; 101]) {
        let events = vec![event::custom("h", "", "photo", vec![7; bytes])];
        tickets.push(producer.append_batch(events).await.expect("room"));
    }
    let appended = try_join_all(tickets).await.expect("appended");
    assert!(began.elapsed() + BURST >= Duration::from_secs(5));
    // One window of 32 batches is refused. Without pacing, about a dozen more windows would be
    // mostly refused too.
    let repeats: u32 = appended.iter().map(|it| it.attempts - 1).sum();
    assert!((1..150).contains(&repeats), "{repeats} repeats");
}

#[tokio::test]
async fn a_quota_refusal_has_a_retry_delay_and_no_header_bypasses_it() {
    let callers = Callers::start(
        2,
        &[("game", "roles = ['producer']\nquota.events_per_second = 1")],
    )
    .await;
    callers.append_events(running_hunt("h")).await;
    let mut batch = callers.first_batch("s", positions("h", 102)).await;
    let began = Instant::now();
    let mut game = callers.events(callers.follower, "game").await;
    game.append(append_request(&batch))
        .await
        .expect("on credit");
    batch.sequence += 1;
    for node in [callers.leader, callers.follower] {
        let channel = callers.channel(node, "game").await;
        // If the follower trusted `huntlog-forwarded-by`, it would not forward the request.
        let forged = [("huntlog-identity", "root"), ("huntlog-forwarded-by", "1")];
        let answer = call_method(
            &channel,
            "huntlog.v1.EventService/Append",
            &forged,
            append_request(&batch),
        );
        let status = answer.await.expect_err("used up");
        let details = [
            ("identity", "game"),
            ("limit", "events_per_second"),
            ("events_per_second", "1"),
            NOT_APPLIED,
        ];
        assert_refusal(&status, Code::ResourceExhausted, "QUOTA", &details);
        let delay = status
            .get_details_retry_info()
            .and_then(|it| it.retry_delay)
            .expect("a delay");
        assert!(
            delay.as_secs() <= 100 && (delay + began.elapsed()).as_secs() >= 100,
            "{delay:?}"
        );

        // gRPC's own retries would wait beyond the deadline, and report only that.
        for (timeout, may_retry) in [("30S", false), ("300S", true)] {
            let (method, headers) = (
                "huntlog.v1.EventService/Append",
                [("grpc-timeout", timeout)],
            );
            let answer = call_method(&channel, method, &headers, append_request(&batch));
            let status = answer.await.expect_err("used up");
            let pushback = status.metadata().get("grpc-retry-pushback-ms");
            assert_eq!(pushback.expect("it is set") != "-1", may_retry, "{timeout}");
            assert!(status.get_details_retry_info().is_some());
        }
    }
    assert_eq!(
        read_events(&callers.client(1, "root"), 0).await.len(),
        4 + 102
    );
}

#[tokio::test]
async fn subscriptions_are_counted_across_connections_until_they_end() {
    let rights = "roles = ['public']\nquota.subscriptions = 2";
    let callers = Callers::start(1, &[("screen", rights), ("neighbour", rights)]).await;
    let subscribe = async |name| {
        let mut events = callers.events(1, name).await;
        events
            .subscribe(from_offset(0))
            .await
            .map(|stream| (stream, events))
    };
    let (first, _connection) = subscribe("screen").await.expect("the first");
    let _second = subscribe("screen").await.expect("the second");
    let status = subscribe("screen").await.expect_err("one too many");
    let details = [("limit", "subscriptions"), ("subscriptions", "2")];
    assert_refusal(&status, Code::ResourceExhausted, "QUOTA", &details);
    subscribe("neighbour").await.expect("its own quota");
    drop(first);
    until(&callers.cluster, "room", async || {
        subscribe("screen").await.ok()
    })
    .await;
}
