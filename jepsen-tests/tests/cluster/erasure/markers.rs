//! A marker in every text that an erasure covers is found before it, and nowhere after it.

use std::collections::BTreeMap;

use huntlog_client::{Delivery, NotDone, WorkerOptions, event};
use huntlog_jepsen::Cluster;
use huntlog_proto::v1::{self, hunt_service_client::HuntServiceClient};
use serde_json::Value;

use super::search::{
    Markers, at_revision, create_group, deliveries, marked, markers_in, markers_in_files,
    responses, what_if,
};
use super::{PENDING, doctor_names, restart_compacted};
use crate::http::Curl;
use crate::recovery::{back_up, restored, verify};
use crate::support::{
    LONG_TIMERS, Load, assert_contains, channel_to, end_offset, events_at, long_timeout_client,
    open, request, run, run_text, scoreboard_request, spec_of, start_cluster, take_snapshot,
    transcript, until,
};

// Each `<word>` becomes a marker. Those that begin with `kept` are of `bo`, who is not erased.
// `guest` never registers, and the hunt `trial` is deleted.
const BEFORE_SNAPSHOT: &str = r#"
{"hunt":"cove","hunt_created":{"definition":{"clues":[{"id":"c","answers":["a"],"points":5},{"id":"d","answers":["b"],"points":3}],"treasures":[{"id":"t","limit":1,"points":2}]}}}
{"hunt":"cove","hunt_started":{}}
{"hunt":"cove","player":"ada","player_registered":{"display_name":"<name>"}}
{"hunt":"cove","player":"bo","player_registered":{"display_name":"<keptname>"}}
{"hunt":"cove","player":"eve","player_registered":{"display_name":"<hidden>","hidden":true}}
{"hunt":"cove","player":"ada","clue_attempted":{"clue":"c","answer":"<wrong>"}}
{"hunt":"cove","player":"ada","clue_attempted":{"clue":"c","answer":"<wrongagain>"}}
{"hunt":"cove","player":"ada","clue_attempted":{"clue":"c","answer":"a"}}
{"hunt":"cove","player":"bo","clue_attempted":{"clue":"c","answer":"<keptwrong>"}}
{"hunt":"cove","player":"bo","clue_attempted":{"clue":"c","answer":"<keptwrongagain>"}}
{"hunt":"cove","player":"bo","clue_attempted":{"clue":"d","answer":"b"}}
{"hunt":"cove","player":"ada","player_renamed":{"display_name":"<frozen>"}}
{"hunt":"cove","scoreboard_frozen":{}}
{"hunt":"cove","player":"ada","custom":{"type":"note","text":"<parked>"}}
{"hunt":"cove","player":"ada","custom":{"type":"note","text":"<held>"}}
{"hunt":"cove","player":"guest","custom":{"type":"note","text":"<unregistered>"}}
{"hunt":"trial","hunt_created":{"definition":{"clues":[{"id":"c","answers":["a"],"points":5}]}}}
{"hunt":"trial","hunt_started":{}}
{"hunt":"trial","player":"ada","player_registered":{"display_name":"<trialname>"}}
{"hunt":"trial","player":"ada","clue_attempted":{"clue":"c","answer":"<trialwrong>"}}
{"hunt":"trial","custom":{"type":"note","text":"<trialpayload>"}}
"#;
const AFTER_SNAPSHOT: &str = r#"
{"hunt":"cove","player":"ada","player_renamed":{"display_name":"<renamed>"}}
{"hunt":"cove","player":"ada","clue_credited":{"clue":"d","reason":"<credited>"}}
{"hunt":"cove","player":"ada","clue_revoked":{"clue":"d","reason":"<revoked>"}}
{"hunt":"cove","player":"ada","points_adjusted":{"delta":2,"reason":"<adjusted>"}}
{"hunt":"cove","player":"ada","progress_corrected":{"clue":"d","attempts":1,"reason":"<progress>"}}
{"hunt":"cove","player":"ada","treasure_corrected":{"treasure":"t","won":true,"reason":"<treasure>"}}
{"hunt":"cove","player":"ada","player_disqualified":{"reason":"<disqualified>"}}
{"hunt":"cove","player":"ada","player_reinstated":{"reason":"<reinstated>"}}
{"hunt":"trial","announced":{"text":"<announced>"}}
{"hunt":"trial","definition_amended":{"definition":{"clues":[{"id":"c","answers":["a"],"points":6}]},"reason":"<amended>"}}
{"hunt":"trial","hunt_rescheduled":{"ends_at":"2100-01-01T00:00:00Z","reason":"<rescheduled>"}}
{"hunt":"trial","hunt_cancelled":{"reason":"<cancelled>"}}
{"hunt":"cove","player":"bo","custom":{"type":"note","text":"<keptlast>"}}
"#;
const IN_TRACK: &str = r#"
{"hunt":"@gps/cove#0","player":"ada","custom":{"type":"fix","text":"<position>"}}
{"hunt":"@gps/cove#0","player":"bo","custom":{"type":"fix","text":"<keptlast>"}}
"#;
const REJECTED: &str = r#"
{"hunt":"cove","player":"ada","clue_attempted":{"clue":"c","answer":"<rejected>"}}
{"hunt":"cove","player":"ada","player_registered":{"display_name":"<twice>"}}
{"hunt":"trial","hunt_reopened":{"ends_at":"2100-01-01T00:00:00Z","reason":"<reopened>"}}
"#;
const AFTER_ERASURE: &str = r#"
{"hunt":"cove","player":"ada","clue_attempted":{"clue":"d","answer":"<late>"}}
{"hunt":"cove","player":"guest","custom":{"type":"note","text":"<latepayload>"}}
{"hunt":"trial","announced":{"text":"<lateannounced>"}}
"#;

/// The last revision of `cove` before the erasure.
const PLAYED: u64 = 26;
/// A handler's reason, which leaves the API but stays in the log.
const FAILURE: &str = "the handler quotes an event";

/// The sources that have to show a marker before the erasure, besides those that show every event.
const SHOWN: &[(&str, &[&str])] = &[
    ("GetPlayer", &["renamed", "trialname"]),
    ("ListPlayers", &["renamed", "hidden", "keptname"]),
    ("GetScoreboard", &["renamed", "trialname", "keptname"]),
    ("GetScoreboardHistory", &["trialname", "keptname"]),
    ("Amend", &["wrongagain", "rejected", "keptwrongagain"]),
    ("WhatIf", &["wrongagain", "rejected", "keptwrongagain"]),
    ("/v1/hunts/{hunt}/players", &["renamed", "hidden"]),
    ("/v1/hunts/{hunt}/players/{player}", &["renamed"]),
    ("/v1/hunts/{hunt}/scoreboard", &["renamed", "keptname"]),
    ("hunt export cove", &["wrong", "renamed", "keptwrong"]),
];

/// Appends the events of `script` over HTTP, under `key`. Each must have this `outcome`.
async fn post(cluster: &Cluster, key: &str, script: &str, outcome: &str) -> Value {
    let parse = |line: &str| serde_json::from_str::<Value>(line).expect("JSON");
    let events = Value::from_iter(marked(script).trim().lines().map(parse));
    let curl = Curl::of(cluster, 1);
    let respond = async || Some(curl.post(key, &events).await).filter(|it| it.status < 503);
    let appended = until(cluster, "a response", respond).await.ok();
    let outcomes = appended["outcomes"].as_array().expect("a list");
    let is_expected = outcomes.iter().all(|it| !it[outcome].is_null());
    assert!(is_expected, "{appended}");
    appended
}

/// Sends the first batch of the session `writer`, and returns whether it was a duplicate.
async fn write(cluster: &Cluster, epoch: u64) -> bool {
    let mut append = request("writer", epoch, 1, 0);
    let note = event::custom("cove", "ada", "note", marked("<session>"));
    append.batch.as_mut().expect("it has one").events = vec![note];
    let send = async || {
        let mut events = events_at(cluster, 1).await;
        events.append(append.clone()).await.ok()
    };
    let appended = until(cluster, "an append", send).await;
    appended.into_inner().duplicate
}

/// Parks the first note of `ada`, and holds her key at the second.
async fn fail_deliveries(cluster: &Cluster) {
    let filter = "--hunt cove --player ada --type custom";
    let line =
        format!("group create failing --beginning {filter} --ordering player --max-deliveries 1");
    run(cluster, &line).await.done();
    let worker = long_timeout_client(cluster).worker("failing", WorkerOptions::default());
    let work = worker.run(|delivery: Delivery| async move {
        match markers_in(&format!("{:?}", delivery.events)).contains("parked") {
            true => Err(NotDone::Park(FAILURE.to_owned())),
            false => Err(NotDone::retry(FAILURE)),
        }
    });
    let has_both = async || {
        let keys = run(cluster, "group keys failing").await.text();
        let parked = run(cluster, "group parked list failing").await.text();
        (keys.contains(FAILURE) && parked.contains(FAILURE)).then_some(())
    };
    tokio::select! {
        ended = work => panic!("the worker has ended: {ended:?}"),
        () = until(cluster, "two failures", has_both) => {}
    }
}

/// Returns each past scoreboard without its names, and a what-if's result, from the node's own files.
async fn scores_on(cluster: &Cluster, id: u64) -> Vec<String> {
    let min_offset = end_offset(cluster).await;
    let level = Some(v1::consistency::Level::Stale(v1::Stale { min_offset }));
    let mut hunts = HuntServiceClient::new(channel_to(cluster, id).await);
    let mut scores = Vec::new();
    for revision in 1..=PLAYED {
        let request = v1::GetScoreboardRequest {
            at: at_revision(revision).map(|at| v1::Moment {
                without_cache: true,
                ..at
            }),
            consistency: Some(v1::Consistency { level }),
            ..scoreboard_request("cove")
        };
        let board = hunts.get_scoreboard(request).await.expect("a scoreboard");
        let mut board = board.into_inner();
        for row in &mut board.rows {
            row.display_name.clear();
        }
        scores.push(format!("{revision}: {:?} {:?}", board.rows, board.clues));
    }
    let request = v1::WhatIfRequest {
        at: at_revision(PLAYED),
        consistency: Some(v1::Consistency { level }),
        ..what_if("cove")
    };
    let result = hunts.what_if(request).await.expect("a result").into_inner();
    assert!(!result.ranks.is_empty(), "{result:?}");
    scores.push(format!("{:?} {:?}", result.ranks, result.matrix));
    scores
}

fn kept(markers: &Markers) -> Markers {
    let kept = markers.iter().filter(|it| it.starts_with("kept"));
    kept.cloned().collect()
}

/// Checks that every source still has the kept markers that it had `before`, and no others.
async fn assert_unreadable(cluster: &Cluster, id: u64, before: &BTreeMap<String, String>) {
    let after = responses(cluster, id).await;
    for (source, text) in before {
        let expected = kept(&markers_in(text));
        assert_eq!(markers_in(&after[source]), expected, "{source}");
    }
    for source in ["ListKeys", "ListParked"] {
        assert_contains!(before[source], FAILURE);
        assert!(!after[source].contains(FAILURE), "{source}");
    }
}

async fn markers_on(cluster: &Cluster, id: u64) -> Markers {
    // The node's own directory also has its output.
    markers_in_files(&spec_of(cluster, id).dir).await
}

async fn markers_vanish(count: u64) {
    let mut cluster = start_cluster(count, LONG_TIMERS).await;
    let nodes = Vec::from_iter(1..=count);

    // Write the markers.
    post(&cluster, "first", BEFORE_SNAPSHOT, "accepted").await;
    let steps = "pool add gps --partitions 1\ntrack create gps cove --shards 1";
    transcript(&cluster, steps).await;
    post(&cluster, "track", IN_TRACK, "accepted").await;
    create_group(&cluster, "backlog").await;
    fail_deliveries(&cluster).await;
    for id in &nodes {
        take_snapshot(&cluster, *id).await;
    }
    let writer = open(&mut events_at(&cluster, 1).await, "writer").await;
    assert!(!write(&cluster, writer.epoch).await);
    let second = post(&cluster, "second", AFTER_SNAPSHOT, "accepted").await;
    post(&cluster, "rejected", REJECTED, "rejected").await;
    let client = long_timeout_client(&cluster);
    let events = vec![event::custom("cove", "ada", "note", marked("<refused>"))];
    let outdated = vec![event::expect_revision("cove", 1)];
    let refused = client.append_keyed_expecting("refused", events, outdated);
    refused.await.expect_err("the revision is outdated");

    // The search finds them.
    let words = |texts: &[&str]| markers_in(&marked(&texts.concat()));
    let of_hunts = words(&[BEFORE_SNAPSHOT, AFTER_SNAPSHOT, "<session>"]);
    let accepted = &of_hunts | &words(&[IN_TRACK]);
    let logged = &accepted | &words(&[REJECTED, "<refused>"]);
    let before = responses(&cluster, count).await;
    let of_events = [
        "Read",
        "ReadAll",
        "Subscribe",
        "SubscribeAll",
        "/v1/events",
        "/v1/events/stream",
    ];
    for source in of_events.into_iter().chain(["event export"]) {
        assert_eq!(markers_in(&before[source]), accepted, "{source}");
    }
    assert_eq!(markers_in(&before["ReadLog"]), logged);
    for (source, expected) in SHOWN {
        let found = markers_in(&before[*source]);
        let has_all = expected.iter().all(|it| found.contains(*it));
        assert!(has_all, "{source} has only {found:?}");
    }
    assert_eq!(deliveries(&cluster, "early").await, of_hunts);
    let scores = scores_on(&cluster, 1).await;
    for id in &nodes {
        assert_eq!(scores_on(&cluster, *id).await, scores, "node {id}");
        assert_eq!(markers_on(&cluster, *id).await, logged, "node {id}");
    }
    let audit = std::fs::read_to_string(spec_of(&cluster, 1).data_dir().join("audit.log"));
    assert_contains!(audit.expect("there"), "PointsAdjusted", "Announced");
    doctor_names(&cluster, PENDING, &[]).await;

    // They leave the API at once.
    let load = Load::start(&cluster, 2).await;
    load.progress(&cluster, 5).await;
    for player in ["ada", "eve", "guest"] {
        client.erase_player("cove", player).await.expect("erased");
    }
    client.delete_hunt("trial").await.expect("deleted");
    post(&cluster, "late", AFTER_ERASURE, "rejected").await;
    assert_unreadable(&cluster, count, &before).await;
    let spared = kept(&logged);
    assert_eq!(deliveries(&cluster, "backlog").await, spared);
    let backup = cluster.dir().join("backup");
    back_up(&cluster, &backup, &[]).await.done();
    assert_eq!(markers_in_files(&backup).await, spared);
    verify(&backup).await.done();
    let (copy, _) = restored(1, &[&backup], &[]).await;
    assert_eq!(markers_in(&run_text(&copy, "event export").await.0), spared);
    assert_eq!(scores_on(&copy, 1).await, scores);
    drop(copy);

    // They leave each node's files at its compaction.
    for (done, id) in nodes.iter().enumerate() {
        doctor_names(&cluster, PENDING, &nodes[done..]).await;
        assert!(markers_on(&cluster, *id).await.is_superset(&logged));
        restart_compacted(&mut cluster, *id, &[]).await;
        load.progress(&cluster, 5).await;
        assert_eq!(markers_on(&cluster, *id).await, spared, "node {id}");
        for other in &nodes {
            assert_eq!(scores_on(&cluster, *other).await, scores, "node {other}");
        }
    }
    doctor_names(&cluster, PENDING, &[]).await;
    assert_unreadable(&cluster, 1, &before).await;
    assert_eq!(deliveries(&cluster, "new").await, spared);
    load.check(&cluster).await;
    for id in &nodes {
        assert_eq!(markers_on(&cluster, *id).await, spared, "node {id}");
    }

    // A retry is a duplicate. If it brings its texts back into the log, the doctor has to say so.
    assert!(write(&cluster, writer.epoch).await);
    let again = post(&cluster, "second", AFTER_SNAPSHOT, "accepted").await;
    assert_eq!(again["duplicate"], true);
    assert_eq!(again["outcomes"], second["outcomes"]);
    let leader = cluster.leader().await.expect("a leader");
    if markers_on(&cluster, leader).await != spared {
        doctor_names(&cluster, PENDING, &nodes).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn erased_texts_leave_the_api_and_the_files_of_one_node() {
    markers_vanish(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all erasure"]
async fn erased_texts_leave_three_nodes_that_are_compacted_under_load() {
    markers_vanish(3).await;
}
