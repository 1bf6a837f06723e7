//! Data directories across releases. This release opens a directory that an older one
//! wrote, with all its data. The previous release opens a directory that this release wrote,
//! until the upgrade is finalized.
//!
//! `tests/data` has a directory for each data version, which is the same as the feature
//! level. A release that introduces a data version adds a directory for it, and keeps the
//! old directories. The newest directory is rewritten by `cargo test -p huntlog-jepsen
//! --test cluster -- --ignored write_the_fixture`.

use std::fs;
use std::time::{Duration, SystemTime};

use futures::{StreamExt as _, stream};
use huntlog_jepsen::Cluster;
use huntlog_machine::{FIRST_LEVEL, LATEST_LEVEL, LOWEST_SERVED_LEVEL};
use serde_json::{Value, json};

use crate::erasure::restart_compacted;
use crate::support::{
    Answer, Load, assert_contains, assert_fixture_content, bring_up, check_all_nodes, content,
    ends_saying, fixture, huntctl_on, old_release, on_fixture, prepare_release, previous_level,
    previous_release, released_level, run, run_text, start_nodes, take_snapshot, tar, try_get,
    until, upgrade_node,
};

/// Creates a hunt that stays in the draft state.
async fn create_hunt(cluster: &Cluster) {
    let created = r#"{"hunt":"told","hunt_created":{"definition":{"title":"Told","clues":[{"id":"well","answers":["water"]}]}}}"#;
    let line = format!("event append {created}");
    run(cluster, &line).await.done();
}

async fn announce(cluster: &Cluster) -> Answer {
    let event = r#"{"hunt":"told","announced":{"clue":"well","text":"It is not the well"}}"#;
    Answer::of(huntctl_on(cluster, "event append").arg(event)).await
}

/// Stores each ruling of levels 11 and 12, in hunts whose ids begin with `prefix`.
/// Idempotency keys are in `placed_fixtures` instead: a leader with keys logs the present
/// time, which changes the digest.
async fn amend_and_erase(cluster: &Cluster, prefix: &str) {
    let hunt = format!("{prefix}-2");
    for line in [
        r#"event append {"hunt":"HUNT","hunt_created":{"definition":{"clues":[{"id":"well","answers":["water"]}]}}}"#,
        r#"event append {"hunt":"HUNT-x","hunt_created":{"definition":{"clues":[{"id":"well","answers":["water"]}]}}}"#,
        "hunt open HUNT",
        "player register HUNT ada --name Ada",
        "player register HUNT bo --name Bo",
        "hunt start HUNT",
        "hunt amend HUNT --accept well=rain --yes",
        r#"event append {"hunt":"HUNT","player":"ada","clue_attempted":{"clue":"well","answer":"rain"}}"#,
        r#"event append {"hunt":"HUNT","player":"ada","clue_revoked":{"clue":"well"}}"#,
        r#"event append {"hunt":"HUNT","player":"ada","player_reassessed":{"clues":["well","gone"],"win":true}}"#,
        "player rename HUNT ada Lovelace",
        // The commands for these would use keys.
        r#"event append {"hunt":"HUNT","player":"bo","player_erased":{}}"#,
        r#"event append {"hunt":"HUNT-x","hunt_deleted":{}}"#,
    ] {
        run_text(cluster, &line.replace("HUNT", &hunt)).await;
    }
    // Only a hunt that has reached its end can be reopened.
    let end = prost_types::Timestamp::from(SystemTime::now() + Duration::from_secs(2));
    let rescheduled = json!({"hunt": hunt, "hunt_rescheduled": {"ends_at": end.to_string()}});
    run_text(cluster, &format!("event append {rescheduled}")).await;
    let reopened = json!({"hunt": hunt, "hunt_reopened": {"ends_at": "2100-01-01T00:00:00Z"}});
    let line = format!("event append {reopened}");
    let is_accepted = async || (run(cluster, &line).await.status == 0).then_some(());
    until(cluster, "the hunt's end", is_accepted).await;
}

/// Stores what level 13 adds to a log: a hunt without clues, metadata, and a session's fingerprint.
async fn load_stream(cluster: &Cluster, prefix: &str) {
    let hunt = format!("{prefix}-stream");
    let events = [
        json!({"hunt": hunt, "hunt_created": {"definition": {"no_clues": true}}}),
        json!({"hunt": hunt, "custom": {"type": "deposit", "text": "5"}, "metadata": {"teller": "7"}}),
    ];
    let file = cluster.dir().join("stream.jsonl");
    fs::write(&file, format!("{}\n{}\n", events[0], events[1])).expect("written");
    let line = format!("event append --file {} --resume {hunt}", file.display());
    run_text(cluster, &line).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "writes the fixture"]
async fn write_the_fixture() {
    let mut cluster = Cluster::start(1).await.expect("a cluster");
    for (hunt, seed) in [("before", "1"), ("after", "2")] {
        let size = "--sessions 3 --teams 6 --clues 8 --treasures 2 --events 400";
        run_text(
            &cluster,
            &format!("play --hunt {hunt} --seed {seed} {size}"),
        )
        .await;
        amend_and_erase(&cluster, hunt).await;
        load_stream(&cluster, hunt).await;
        if hunt == "before" {
            take_snapshot(&cluster, 1).await;
            restart_compacted(&mut cluster, 1, &[]).await;
        }
    }
    create_hunt(&cluster).await;
    announce(&cluster).await.done();
    for words in [
        "create g --beginning --on-rejected park",
        "hold g told",
        "release g --all",
        // A new leader would record the group's progress, with a time that changes the digest.
        "delete g",
    ] {
        run_text(&cluster, &format!("group {words}")).await;
    }
    run(&cluster, "backup backup").await.done();
    cluster.node(1).stop().await.expect("stopped");
    let dir = cluster.node(1).spec().dir.clone();
    fs::create_dir_all(fixture(LATEST_LEVEL, "")).expect("made");
    let left_out = ["--exclude=lock", "--exclude=reserve"];
    let mode = ["--sparse", "--gzip", "-cf"];
    tar(
        &[&left_out[..], &mode[..]].concat(),
        &fixture(LATEST_LEVEL, "data.tar.gz"),
        &dir,
    );
    bring_up(&mut cluster, 1).await;
    let content = content(&cluster).await;
    fs::write(
        fixture(LATEST_LEVEL, "content.json"),
        format!("{content:#}\n"),
    )
    .expect("written");
}

async fn data_version(cluster: &mut Cluster) -> Value {
    let found = cluster.node(1).inspect().await.expect("readable");
    assert_eq!(found["findings"], json!([]), "it is sound");
    found["data_version"].clone()
}

/// Starts the node on its existing directory, and returns the level in force.
async fn start(cluster: &mut Cluster) -> u32 {
    start_nodes(cluster).await;
    let status = cluster.status(1).await.expect("it answers");
    status.partitions[0].feature_level
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_directory_of_each_data_version_opens_with_all_its_data() {
    let opens = async |version: u32| {
        let mut cluster = on_fixture(version);
        assert_eq!(data_version(&mut cluster).await, version);
        assert_eq!(start(&mut cluster).await, version.max(LOWEST_SERVED_LEVEL));
        assert_fixture_content(&cluster, version).await;
        let log = cluster.node(1).log();
        assert!(log.contains(r#""index":"Replayed"#), "not rebuilt: {log}");
        run(&cluster, "cluster finalize").await.done();
        assert_fixture_content(&cluster, version).await;
        cluster.node(1).stop().await.expect("stopped");
        assert_eq!(data_version(&mut cluster).await, LATEST_LEVEL);
    };
    let versions = stream::iter(FIRST_LEVEL..=released_level());
    versions.for_each_concurrent(3, opens).await;
}

/// The previous release can read a directory written by this release until the upgrade is
/// finalized. After that, it refuses the directory and says why.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all upgrade"]
async fn the_release_before_reads_a_directory_until_it_is_finalized() {
    let old = &old_release(previous_release());
    let mut cluster = on_fixture(previous_level());
    start(&mut cluster).await;
    // The directory gets every kind of file that a node writes: entries, records,
    // snapshots, the identity.
    run_text(&cluster, "play --hunt mixed --seed 3 --events 400").await;
    take_snapshot(&cluster, 1).await;
    let written = content(&cluster).await;
    cluster.node(1).stop().await.expect("stopped");

    cluster.node(1).set_program(old);
    bring_up(&mut cluster, 1).await;
    let read = content(&cluster).await;
    for key in ["events", "events_sha256", "hunts", "sessions", "end_offset"] {
        assert_eq!(read[key], written[key], "{key}");
    }
    cluster.node(1).stop().await.expect("stopped");

    let new = huntlog_jepsen::binary("huntlog-node").expect("built");
    cluster.node(1).set_program(&new);
    start(&mut cluster).await;
    run(&cluster, "cluster finalize").await.done();
    cluster.node(1).stop().await.expect("stopped");
    cluster.node(1).set_program(old);
    cluster.node(1).start().expect("started");
    let refusal = format!("has data version {LATEST_LEVEL}, this release reads");
    ends_saying(cluster.node(1), 4, &[&refusal]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all upgrade"]
async fn finalize_raises_every_partition_of_the_release_before() {
    let (previous, name) = (previous_level(), previous_release());
    let mut cluster = prepare_release(name, 3, 4);
    assert_eq!(start(&mut cluster).await, previous);
    for id in 1..=3 {
        cluster.node(id).stop().await.expect("stopped");
        upgrade_node(&mut cluster, id).await;
    }
    let all_at = async |level| {
        let partitions = cluster.status(1).await?.partitions;
        (partitions
            .iter()
            .filter(|it| it.feature_level == level)
            .count()
            == 4)
            .then_some(())
    };
    assert!(all_at(previous).await.is_some());
    run(&cluster, "cluster finalize").await.done();
    let raised = cluster.wait_for("the new level", async || all_at(LATEST_LEVEL).await);
    raised.await.expect("in every partition");
}

/// Restarts the node `id` with this release, and waits until its readiness and its log name the
/// `outdated` members.
async fn upgrade_too_early(cluster: &mut Cluster, id: u64, outdated: &str) {
    let node = cluster.node(id);
    node.stop().await.expect("stopped");
    node.set_program(&huntlog_jepsen::binary("huntlog-node").expect("built"));
    node.start().expect("started");
    let address = node.spec().admin_address();
    let advice = format!("do not support: {outdated}. Stop those members");
    let says = async || {
        let readiness = try_get(&address, "/readyz").await?;
        readiness.contains(&advice).then_some(())
    };
    until(cluster, &advice, says).await;
    assert_contains!(cluster.node(id).log(), &advice);
}

/// I51: an operator restarts one node at a time, although the release is too old for that.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all upgrade"]
async fn nodes_that_are_upgraded_too_early_wait_and_can_go_back() {
    for partitions in [1, 2] {
        let mut cluster = prepare_release("v0.10.0", 3, partitions);
        assert_eq!(start(&mut cluster).await, 10);
        let load = Load::start(&cluster, 2).await;
        load.progress(&cluster, 50).await;
        upgrade_too_early(&mut cluster, 3, "node 1, node 2").await;
        load.progress(&cluster, 50).await;
        upgrade_too_early(&mut cluster, 2, "node 1").await;

        for id in [2, 3] {
            cluster.node(id).stop().await.expect("stopped");
            cluster.node(id).set_program(&old_release("v0.10.0"));
        }
        assert_eq!(start(&mut cluster).await, 10);
        load.progress(&cluster, 50).await;

        upgrade_too_early(&mut cluster, 3, "node 1, node 2").await;
        upgrade_too_early(&mut cluster, 2, "node 1").await;
        cluster.node(1).stop().await.expect("stopped");
        load.progress(&cluster, 50).await;
        upgrade_node(&mut cluster, 1).await;
        assert_eq!(start(&mut cluster).await, LOWEST_SERVED_LEVEL);
        check_all_nodes(&cluster, &load.finish().await).await;
    }
}
