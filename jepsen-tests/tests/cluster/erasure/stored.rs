//! Compaction of earlier releases' data and of logs without a beginning, and its refusals.

use std::fs;

use futures::{StreamExt as _, stream};
use huntlog_jepsen::Cluster;
use huntlog_machine::{FIRST_LEVEL, LEVEL_ERASURE};
use serde_json::{Value, json};

use super::{PENDING, TEAM, compact, doctor_names, restart_compacted, stores_name};
use crate::recovery::stored::{RETENTION, delete_history};
use crate::recovery::{play, text};
use crate::support::{
    ask, assert_contains, assert_fixture_content, content, each_event, end_offset, endpoints_of,
    long_timeout_client, no_node_logged_an_error, on_fixture, released_level, run, spec_of,
    start_cluster, start_nodes, start_waiting, with_node,
};

/// Returns the node's own rows of a scoreboard, without their names. `words` select it.
async fn scores(cluster: &Cluster, id: u64, words: &str) -> Value {
    let line = format!("hunt scoreboard {words} --stale");
    let mut rows = ask(&endpoints_of(cluster, &[id]), &line).await.done()["rows"].take();
    assert!(rows[0].is_object(), "{words}: {rows}");
    for row in rows.as_array_mut().expect("a list") {
        row["display_name"].take();
    }
    rows
}

/// Returns the scores of a fixture's hunts, of which a snapshot has the first.
async fn fixture_scores(cluster: &Cluster) -> Vec<Value> {
    let mut all = Vec::new();
    for words in ["before", "after", "before --at rev:200"] {
        all.push(scores(cluster, 1, words).await);
    }
    all
}

/// Returns the end of the only node's log, and a hash of its events.
pub(super) async fn events_of(cluster: &Cluster) -> Value {
    let content = content(cluster).await;
    json!([content["end_offset"], content["events_sha256"]])
}

async fn erase_and_compact(version: u32) {
    let mut cluster = on_fixture(version);
    start_nodes(&mut cluster).await;
    run(&cluster, "cluster finalize").await.done();
    let (scores, end) = (fixture_scores(&cluster).await, end_offset(&cluster).await);
    for hunt in ["before", "after"] {
        let erased = long_timeout_client(&cluster).erase_player(hunt, TEAM).await;
        erased.expect("erased");
    }
    let events = events_of(&cluster).await;
    assert_eq!(events[0], end + 2, "version {version}");
    assert!(stores_name(&cluster, 1).await);

    // The second compaction reads the output of the first.
    for _ in 0..2 {
        restart_compacted(&mut cluster, 1, &[]).await;
        assert!(!stores_name(&cluster, 1).await, "version {version}");
        assert_eq!(events_of(&cluster).await, events, "version {version}");
        assert_eq!(fixture_scores(&cluster).await, scores, "version {version}");
    }
    no_node_logged_an_error(&cluster);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all erasure"]
async fn data_of_each_release_keeps_its_offsets_and_scores_when_compacted() {
    let versions = stream::iter(FIRST_LEVEL..=released_level());
    versions.for_each_concurrent(2, erase_and_compact).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all erasure"]
async fn logs_that_begin_after_retention_or_with_a_received_snapshot_are_compacted() {
    let mut cluster = start_cluster(1, RETENTION).await;
    play(&cluster, "first").await;
    let expected = scores(&cluster, 1, "first").await;
    delete_history(&cluster).await;
    let leader = cluster.endpoints();
    let learner = start_waiting(&mut cluster, 2).await;
    with_node(&leader, "member add", &learner).await.done();
    cluster.settled_digests().await.expect("caught up");

    let erasure = end_offset(&cluster).await;
    let erased = long_timeout_client(&cluster)
        .erase_player("first", TEAM)
        .await;
    erased.expect("erased");
    doctor_names(&cluster, PENDING, &[1, 2]).await;
    for id in [2, 1] {
        let start = each_event(&cluster, id, 0, 0..1, drop).await;
        start.expect_err("the first event is gone");
        assert!(stores_name(&cluster, id).await);
        restart_compacted(&mut cluster, id, &[]).await;
        assert!(!stores_name(&cluster, id).await, "node {id}");
        assert_eq!(scores(&cluster, id, "first").await, expected, "node {id}");
        let mut offsets = Vec::new();
        let rest = erasure..erasure + 1;
        let read = each_event(&cluster, id, 0, rest, |it| offsets.push(it.offset));
        read.await.expect("retained");
        assert_eq!(offsets, [erasure]);
    }
    doctor_names(&cluster, PENDING, &[]).await;
    play(&cluster, "second").await;
    let (_, digests) = cluster.settled_digests().await.expect("settled");
    assert_eq!(digests[0], digests[1]);
}

/// Starts the only node, and checks that it has its fixture's data and was not compacted since.
async fn assert_unchanged(cluster: &mut Cluster, version: u32) {
    let original = on_fixture(version);
    for name in ["compacting", "compacted", "compaction"] {
        let read = |cluster: &Cluster| {
            let path = spec_of(cluster, 1).data_dir().join(name);
            fs::read(path).map_err(|error| error.kind())
        };
        assert_eq!(read(cluster), read(&original), "{name}");
    }
    let inspected = cluster.node(1).inspect().await.expect("readable");
    assert_eq!(inspected["data_version"], version);
    start_nodes(cluster).await;
    assert_fixture_content(cluster, version).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_compaction_below_its_level_is_refused() {
    let mut cluster = on_fixture(LEVEL_ERASURE - 1);
    let refused = compact(&cluster, 1, &[]).await;
    assert_contains!(refused.error, "start the cluster with this release");
    refused.failed(4, "needs feature level 11");
    assert_unchanged(&mut cluster, LEVEL_ERASURE - 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dry_run_and_a_refused_compaction_change_nothing() {
    let mut cluster = on_fixture(released_level());
    let dry_run = compact(&cluster, 1, &["--dry-run"]).await;
    assert_contains!(dry_run.text(), "needs up to", "Nothing was rewritten");
    dry_run.done_quietly();

    let [empty, missing, moved] = ["empty", "missing", "moved"].map(|it| cluster.dir().join(it));
    fs::create_dir(&empty).expect("made");
    for dir in [&empty, &missing] {
        let refused = compact(&cluster, 1, &["--node-data-dir", text(dir)]).await;
        refused.failed(2, "is not the data directory of a node");
    }
    assert_eq!(fs::read_dir(&empty).expect("there").count(), 0);
    assert!(!missing.exists());
    let foreign = compact(&cluster, 1, &["--cluster-name", "other"]).await;
    foreign.failed(4, "belongs to cluster test");

    // Only root can give a file away.
    let identity = spec_of(&cluster, 1).data_dir().join("identity");
    if std::os::unix::fs::chown(&identity, Some(4_242), None).is_ok() {
        let as_root = compact(&cluster, 1, &[]).await;
        as_root.failed(2, "sudo -u '#4242'");
        std::os::unix::fs::chown(&identity, Some(0), None).expect("given back");
    }

    let segments = spec_of(&cluster, 1).data_dir().join("segments");
    fs::rename(&segments, &moved).expect("moved");
    std::os::unix::fs::symlink(&moved, &segments).expect("linked");
    let linked = compact(&cluster, 1, &[]).await;
    linked.failed(3, "segments is a symbolic link");

    assert_unchanged(&mut cluster, released_level()).await;
    let running = compact(&cluster, 1, &[]).await;
    running.failed(3, "in use by another process");
    play(&cluster, "later").await;
}
