//! Conditional writes through HTTP, huntctl and the Rust library: expected revisions, atomic batches, and
//! the revisions of reads (I55 to I57).

use std::fs;

use huntlog_client::proto::{ErrorReason, Filter, ReadRequest};
use huntlog_client::{Cause, Conditions, event};
use huntlog_jepsen::Cluster;
use serde_json::{Value, json};

use crate::http::{self, Curl, note};
use crate::support::{
    self, assert_contains, long_timeout_client, positions, run, start_cluster, until,
};

fn stream(hunt: &str) -> Value {
    json!({"hunt": hunt, "hunt_created": {"definition": {"no_clues": true}}})
}

/// Returns a cluster with the streams `a` and `b` at revision 1, and the id of a follower if it has one.
async fn two_streams(nodes: u64) -> (Cluster, u64) {
    let cluster = start_cluster(nodes, support::LONG_TIMERS).await;
    let leader = cluster.leader().await.expect("a leader");
    http::append(&cluster, leader, "open", &json!([stream("a"), stream("b")])).await;
    (cluster, leader % nodes + 1)
}

async fn revision_of(curl: &Curl, hunt: &str) -> Value {
    let mut page = curl.get(&format!("/v1/events?hunt={hunt}")).await.ok();
    page["revision"].take()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn over_http_a_request_outlasts_its_refusals_and_is_applied_once() {
    let (cluster, follower) = two_streams(3).await;
    let curl = Curl::of(&cluster, follower);
    let at = |revision: u64| curl.with_header(&format!("If-Match: \"{revision}\""));

    // A lost race leaves the key free, and a repeat is a duplicate at any revision.
    let deposit = note("a", "deposit");
    let lost = at(0)
        .post("k", &deposit)
        .await
        .problem(412, "REVISION_MISMATCH");
    assert_eq!(lost["metadata"]["actual"], "1");
    assert_eq!(lost["disposition"], "NOT_APPLIED");
    let mut first = at(1).post("k", &deposit).await.ok();
    first["duplicate"] = true.into();
    assert_eq!(at(2).post("k", &deposit).await.ok(), first);
    assert_eq!(curl.post("\"k\"", &deposit).await.ok(), first);
    let reused = at(2)
        .post("k", &note("a", "other"))
        .await
        .problem(422, "KEY_REUSED");
    assert_contains!(reused["detail"].to_string(), "was applied, at log index");
    assert_eq!(reused["metadata"]["offset"], "2");
    assert_eq!(revision_of(&curl, "a").await, 2);

    // A transfer to a missing account changes nothing, and only a new attempt can follow.
    let transfer = json!({
        "events": [note("a", "-5"), note("c", "5")],
        "expected_revisions": [{"hunt": "a", "exactly": 2}, {"hunt": "b", "exactly": 1}],
    });
    let rejected = curl
        .post("t", &transfer)
        .await
        .problem(409, "BATCH_REJECTED");
    assert_eq!(
        rejected["metadata"],
        json!({"event": "1", "hunt": "c", "reject_reason": "HUNT_UNKNOWN"})
    );
    assert_eq!(rejected["disposition"], "NOT_APPLIED");
    let if_new = curl.with_header("If-None-Match: *");
    if_new
        .post("c", &json!([stream("c"), note("c", "0")]))
        .await
        .ok();
    if_new
        .post("c2", &stream("c"))
        .await
        .problem(412, "REVISION_MISMATCH");
    assert_eq!(
        curl.post("t", &transfer)
            .await
            .problem(409, "BATCH_REJECTED"),
        rejected
    );
    assert_eq!(revision_of(&curl, "a").await, 2);
    curl.with_header("Idempotency-Attempt: 2")
        .post("t", &transfer)
        .await
        .ok();
    assert_eq!(revision_of(&curl, "c").await, 3);

    // Without a guard, or with the opt-out, the rules judge each event by itself.
    let events = json!([note("b", ""), note("d", "")]);
    let guard = json!([{"hunt": "b", "exactly": 2}]);
    let opted_out = json!({"events": events, "expected_revisions": guard, "atomic": false});
    for (key, body) in [("plain", &events), ("opted-out", &opted_out)] {
        let outcomes = curl.post(key, body).await.ok()["outcomes"].take();
        assert!(outcomes[0]["accepted"].is_object() && outcomes[1]["rejected"].is_object());
    }
    let asked = json!({"events": events, "atomic": true});
    curl.post("asked", &asked)
        .await
        .problem(409, "BATCH_REJECTED");
    assert_eq!(revision_of(&curl, "b").await, 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_conditional_header_is_ignored() {
    let (cluster, _) = two_streams(1).await;
    let curl = Curl::of(&cluster, 1);
    let date = "Sat, 09 Jan 2027 10:00:00 GMT";
    let dated =
        ["If-Modified-Since", "If-Unmodified-Since", "If-Range"].map(|it| format!("{it}: {date}"));
    let malformed = [
        "If-Match;",
        "If-Match: *",
        "If-Match: W/\"1\"",
        "If-Match: \"1\", \"2\"",
        "If-None-Match: \"7\"",
    ];
    for header in dated.iter().map(String::as_str).chain(malformed) {
        let curl = curl.with_header(header);
        curl.post("k", &note("a", "")).await.problem(400, "INVALID");
        curl.get("/v1/hunts/a").await.problem(400, "INVALID");
    }
    let guarded = curl.with_header("If-Match: 1");
    guarded.get("/v1/hunts/a").await.problem(400, "INVALID");
    guarded
        .post("k", &json!([note("a", ""), note("b", "")]))
        .await
        .problem(400, "INVALID");
    guarded
        .post("k", &json!([note("a", ""), note("a", "")]))
        .await
        .ok();
    assert_eq!(revision_of(&curl, "a").await, 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_of_one_hunt_starts_at_any_revision_and_gives_the_last_only_at_its_end() {
    let (cluster, _) = two_streams(1).await;
    for round in 0..4 {
        let events = json!([note("a", ""), note("b", ""), note("a", "")]);
        http::append(&cluster, 1, &round.to_string(), &events).await;
    }
    let curl = Curl::of(&cluster, 1);
    let read = async |query: &str| curl.get(&format!("/v1/events?{query}")).await;
    for first in 1..=10 {
        let page = read(&format!("hunt=a&from_revision={first}")).await.ok();
        let events = page["events"].as_array().expect("a list");
        let revisions = events.iter().map(|it| it["revision"].as_u64());
        assert!(revisions.eq((first..=9).map(Some)), "{page}");
        assert_eq!(page["revision"], 9);
    }
    for (query, revision) in [
        ("hunt=a&type=hunt_created", json!(9)),
        ("hunt=a&last=2", json!(9)),
        ("hunt=b&last=1", json!(5)),
        ("hunt=none&from_revision=1", json!(0)),
        ("hunt=a&page_size=8", Value::Null),
        ("hunt=a&until_time=2020-01-01T00:00Z", Value::Null),
        ("hunt=a&public_view=true", Value::Null),
        ("hunt=a&hunt=b", Value::Null),
    ] {
        assert_eq!(read(query).await.ok()["revision"], revision, "{query}");
    }
    read("hunt=a&from_revision=11")
        .await
        .problem(409, "OUT_OF_RANGE");
    for query in ["", "&hunt=a&hunt=b", "&hunt=a&public_view=true"] {
        read(&format!("from_revision=2{query}"))
            .await
            .problem(400, "INVALID");
    }
    let printed = run(&cluster, "event read --hunt a --from-revision 8").await;
    assert_eq!(printed.documents().len(), 2);
    assert_contains!(printed.error, "the hunt is at revision 9");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_from_a_deleted_revision_fails_and_a_younger_stream_is_whole() {
    let cluster = start_cluster(1, "[retention]\nmax_age_seconds = 1\n").await;
    let client = long_timeout_client(&cluster);
    let curl = Curl::of(&cluster, 1);
    http::append(&cluster, 1, "old", &json!([stream("old"), note("old", "")])).await;
    support::open_hunt(&client).await;
    until(&cluster, "a deletion", async || {
        support::append(&client, positions(4, 1_000_000)).await;
        let response = curl.get("/v1/events?hunt=old&from_revision=1").await;
        (response.status != 200).then(|| response.problem(409, "OUT_OF_RANGE"))
    })
    .await;
    curl.get("/v1/events?hunt=old&from_revision=2")
        .await
        .problem(409, "OUT_OF_RANGE");
    assert_eq!(revision_of(&curl, "old&from=earliest").await, Value::Null);
    run(&cluster, "event read --hunt old --from-revision 1")
        .await
        .refused("OUT_OF_RANGE");
    for (query, revision) in [("old&from_revision=3", 2), ("none&from_revision=1", 0)] {
        assert_eq!(revision_of(&curl, query).await, revision);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_producer_gets_an_error_for_a_rejected_batch_and_keeps_its_sequence() {
    let (cluster, _) = two_streams(1).await;
    let client = long_timeout_client(&cluster);
    let producer = client.session("teller").await.expect("opened");
    let transfer =
        |target| Vec::from(["a", target].map(|hunt| event::custom(hunt, "", "booking", "")));
    let mut tickets = Vec::new();
    for target in ["b", "c", "b"] {
        let submitted = producer.append_batch_expecting(transfer(target), Conditions::ATOMIC);
        tickets.push(submitted.await.expect("room"));
    }
    let results = futures::future::join_all(tickets).await;
    let Cause::Refused(refusal) = results[1].as_ref().expect_err("c is missing").cause() else {
        panic!("{results:?}");
    };
    assert_eq!(refusal.reason, ErrorReason::BatchRejected);
    assert_eq!(results[2].as_ref().expect("applied").sequence, 3);

    let mut reader = client.read(ReadRequest {
        filter: Some(Filter {
            hunts: vec!["a".into()],
            ..Filter::default()
        }),
        ..ReadRequest::default()
    });
    let mut revisions = Vec::new();
    while reader.next().await.expect("readable").is_some() {
        revisions.push(reader.revision());
    }
    assert_eq!(revisions[..2], [None, None]);
    assert_eq!(reader.revision(), Some(3));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn huntctl_appends_all_or_nothing() {
    let (cluster, _) = two_streams(1).await;
    let transfer = json!([note("a", ""), note("c", "")]);
    fs::write(cluster.dir().join("transfer"), transfer.to_string()).expect("written");
    let append =
        async |flags: &str| run(&cluster, &format!("event append --file transfer {flags}")).await;
    for flags in [
        "--atomic",
        "--atomic --key k",
        "--expect a=1",
        "--expect a=1 --key k",
    ] {
        append(flags).await.refused("hunt `c` rejects its event 1");
    }
    append("--expect a=1 --expect b=2")
        .await
        .refused("hunt b is at revision 1");
    append("--expect a").await.misused("account-ada=5");
    append("--expect a=1 --atomic=false")
        .await
        .refused("1 of 2 events rejected");
    http::append(&cluster, 1, "c", &stream("c")).await;
    assert_eq!(append("--atomic --key k").await.done()["duplicate"], false);
    assert_eq!(revision_of(&Curl::of(&cluster, 1), "a").await, 3);
}
