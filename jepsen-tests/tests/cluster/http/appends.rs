//! `POST /v1/events`: repeats, failovers and bad input.

use std::fs;

use serde_json::json;

use super::{Curl, append, items, note, read_pages, running_hunt, text};
use crate::support::{LONG_TIMERS, end_offset, no_node_logged_an_error, start_cluster, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeat_gets_the_first_outcome_from_every_node_and_after_a_failover() {
    let mut cluster = start_cluster(3, LONG_TIMERS).await;
    let leader = cluster.leader().await.expect("a leader");
    let (follower, last) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let batch = running_hunt("h", &["ann"]);
    let mut first = append(&cluster, follower, "k", &batch).await;
    assert_eq!(first["duplicate"], false);
    assert_eq!(items(&first["outcomes"]).len(), 3);
    first["duplicate"] = true.into();
    for id in 1..=3 {
        assert_eq!(append(&cluster, id, "k", &batch).await, first);
    }

    cluster.node(leader).kill().await.expect("killed");
    for id in [follower, last] {
        assert_eq!(append(&cluster, id, "k", &batch).await, first);
        let reused = Curl::of(&cluster, id).post("k", &note("h", "other")).await;
        let problem = reused.problem(422, "KEY_REUSED");
        assert_eq!(problem["disposition"], "NOT_APPLIED");
    }
    assert_eq!(read_pages(&cluster, last, "").await.concat().len(), 3);

    // Without a quorum, a node cannot rule out that it gets a repeat, which Go's client does not mark.
    let second = cluster.leader().await.expect("a leader");
    cluster.node(second).kill().await.expect("killed");
    let survivor = if second == last { follower } else { last };
    let is_alone = async || (!cluster.is_ready(survivor).await).then_some(());
    until(&cluster, "the lost quorum", is_alone).await;
    let curl = Curl::of(&cluster, survivor);
    let refused = curl.post("k", &batch).await;
    assert_eq!(refused.header("retry-after"), Some("1"), "{refused:?}");
    let problem = refused.problem(503, "NO_LEADER");
    assert_eq!(problem["disposition"], "UNKNOWN");
    assert!(
        !text(&problem["detail"]).contains("not applied"),
        "{problem}"
    );
    // The same holds for a refusal that no retry changes.
    let foreign = curl.with_header(&format!("huntlog-cluster-id: {}", "f".repeat(32)));
    let problem = foreign
        .post("k", &batch)
        .await
        .problem(409, "WRONG_CLUSTER");
    assert_eq!(problem["disposition"], "UNKNOWN");
    let stale = curl.get("/v1/hunts/h?stale=true").await.ok();
    assert_eq!(stale["players"], 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bad_append_is_refused_by_name_and_leaves_its_key_unused() {
    const JSON: &str = "Content-Type: application/json";
    const KEY: &str = "Idempotency-Key: k";
    let cluster = start_cluster(1, LONG_TIMERS).await;
    append(&cluster, 1, "setup", &running_hunt("h", &[])).await;
    let sound = note("h", "a").to_string();
    let file = cluster.dir().join("large.json");
    fs::write(&file, format!("{sound}{}", " ".repeat(5 << 20))).expect("written");
    let large = format!("@{}", file.display());

    #[rustfmt::skip]
    let cases: [(&[&str], &str, u16, &str); 11] = [
        (&[JSON], &sound, 400, "Idempotency-Key"),
        (&[JSON, KEY, "Idempotency-Key: l"], &sound, 400, "Idempotency-Key"),
        (&[JSON, KEY, "Idempotency-Window: 600"], &sound, 400, "Idempotency-Window"),
        // An HTML form can send curl's default type, and the next one.
        (&[KEY], &sound, 415, "Content-Type"),
        (&[KEY, "Content-Type: text/plain; application/json"], &sound, 415, "Content-Type"),
        (&[KEY, "Content-Type:"], &sound, 415, "Content-Type"),
        (&[JSON, KEY, "Expect: 100-continue"], &large, 413, "body"),
        (&[JSON, KEY], "{", 400, "body"),
        (&[JSON, KEY], "[]", 400, "events"),
        (&[JSON, KEY], r#"{"hunt":"h","colour":1,"hunt_paused":{}}"#, 400, "colour"),
        (&[JSON, KEY], r#"[{"hunt":"h","custom":{"type":"t","txet":""}}]"#, 400, "custom.txet"),
    ];
    for (headers, body, status, field) in cases {
        let flags = ["--expect100-timeout", "60", "--data-binary", body];
        let curl = Curl::of(&cluster, 1).with(&flags);
        let curl = headers.iter().fold(curl, |curl, it| curl.with_header(it));
        let problem = curl.get("/v1/events").await.problem(status, "INVALID");
        let named = text(&problem["field_violations"][0]["field"]);
        assert!(named.ends_with(field), "{field}: {problem}");
        assert_eq!(problem["disposition"], "NOT_APPLIED");
        assert!(problem["retry_after_ms"].is_null(), "{problem}");
    }
    assert_eq!(end_offset(&cluster).await, 2);

    // An event that a hunt's rules reject is an outcome, and not a problem.
    let batch = json!([note("h", "a"), note("nowhere", "a")]);
    let appended = Curl::of(&cluster, 1).post("k", &batch).await.ok();
    assert_eq!(appended["duplicate"], false);
    let outcomes = &appended["outcomes"];
    assert_eq!(outcomes[0]["accepted"]["offset"], 2);
    assert_eq!(outcomes[1]["rejected"]["reason"], "hunt_unknown");
    no_node_logged_an_error(&cluster);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn followers_serve_reads_and_appends_through_a_freeze_and_a_kill_of_the_leader() {
    let mut cluster = start_cluster(3, LONG_TIMERS).await;
    append(&cluster, 1, "k", &running_hunt("h", &[])).await;
    for is_killed in [false, true] {
        let leader = cluster.leader().await.expect("a leader");
        match is_killed {
            true => cluster.node(leader).kill().await.expect("killed"),
            false => cluster.node(leader).pause().expect("paused"),
        }
        let calls = [leader % 3 + 1, (leader + 1) % 3 + 1].map(async |id| {
            let (curl, key) = (Curl::of(&cluster, id), format!("{id}-{is_killed}"));
            let event = note("h", &key);
            let (written, read) = tokio::join!(curl.post(&key, &event), curl.get("/v1/hunts/h"));
            (written.ok(), read.ok())
        });
        futures::future::join_all(calls).await;
        match is_killed {
            true => cluster.node(leader).start().expect("started"),
            false => cluster.node(leader).resume().expect("resumed"),
        }
        cluster.wait_ready().await.expect("ready");
        read_pages(&cluster, leader, "").await;
    }
    assert_eq!(read_pages(&cluster, 1, "").await.concat().len(), 2 + 4);
}
