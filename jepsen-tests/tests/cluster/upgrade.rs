//! Data directories across releases. This release opens a directory that an older one
//! wrote, with all its data. Each earlier release opens a directory that this release wrote,
//! until the upgrade is finalized.
//!
//! `tests/data` has a directory for each data version, which is the same as the feature
//! level. A release that introduces a data version adds a directory for it, and keeps the
//! old directories. The newest directory is rewritten by `cargo test -p huntlog-jepsen
//! --test cluster -- --ignored write_the_fixture`.

use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};

use futures::{StreamExt as _, stream};
use huntlog_jepsen::Cluster;
use huntlog_machine::{FIRST_LEVEL, LATEST_LEVEL};
use serde_json::{Value, json};

use crate::erasure::restart_compacted;
use crate::support::{
    Answer, LONG_TIMERS, Load, ask, assert_contains, assert_fixture_content, bring_up,
    check_all_nodes, content, ends_saying, fixture, huntctl_on, old_release, on_fixture,
    prepare_release, previous_release, released_level, run, run_text, start_nodes, take_snapshot,
    tar, until, upgrade_node,
};

/// Creates a hunt that stays in the draft state.
async fn create_hunt(cluster: &Cluster) {
    let created = r#"{"hunt":"told","hunt_created":{"definition":{"title":"Told","clues":[{"id":"well","answers":["water"]}]}}}"#;
    let line = format!("event append {created}");
    run(cluster, &line).await.done();
}

/// Appends an event that a log of feature level 1 must not contain.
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
        start_nodes(&mut cluster).await;
        assert_fixture_content(&cluster, version).await;
        let log = cluster.node(1).log();
        assert!(log.contains(r#""index":"Replayed"#), "not rebuilt: {log}");
        run(&cluster, "cluster finalize").await.done();
        assert_fixture_content(&cluster, version).await;
    };
    let versions = stream::iter(FIRST_LEVEL..=released_level());
    versions.for_each_concurrent(3, opens).await;
}

/// An event that needs a new level is refused before that level is in force, and accepted
/// afterwards. The directory moves to the new data version and keeps its data.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn finalize_raises_the_data_version_of_a_directory() {
    let mut cluster = on_fixture(1);
    assert_eq!(start(&mut cluster).await, 1);
    create_hunt(&cluster).await;
    let told = announce(&cluster).await.refused("FEATURE_LEVEL");
    assert_contains!(told, "nothing was applied", "level 2", "level 1");
    let before = content(&cluster).await;
    cluster.node(1).stop().await.expect("stopped");
    assert_eq!(data_version(&mut cluster).await, 1, "nothing new is in it");

    start(&mut cluster).await;
    run(&cluster, "cluster finalize").await.done();
    run(&cluster, "cluster finalize").await.done();
    announce(&cluster).await.done();
    take_snapshot(&cluster, 1).await;
    cluster.node(1).kill().await.expect("killed");
    assert_eq!(data_version(&mut cluster).await, LATEST_LEVEL);
    assert_eq!(start(&mut cluster).await, LATEST_LEVEL);
    let after = content(&cluster).await;
    assert_eq!(
        after["events"].as_u64(),
        before["events"].as_u64().map(|n| n + 1)
    );
}

/// An earlier release can read a directory written by this release until the upgrade is
/// finalized. After that, the earlier release refuses the directory and says why.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all upgrade"]
async fn the_release_before_reads_a_directory_until_it_is_finalized() {
    give_directory_back(&old_release("v0.1.0"), 1).await;
    give_directory_back(&old_release(&previous_release()), LATEST_LEVEL - 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all older-upgrades"]
async fn older_releases_read_a_directory_until_it_is_finalized() {
    for (name, level) in [("v0.2.0", 2), ("v0.3.0", 3), ("v0.4.0", 4)] {
        give_directory_back(&old_release(name), level).await;
    }
}

async fn give_directory_back(old: &Path, level: u32) {
    let mut cluster = on_fixture(level);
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
    let (previous, name) = (LATEST_LEVEL - 1, previous_release());
    let mut cluster = prepare_release(&name, 3, 4);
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

/// 0.10.0 runs another version of openraft. With the third voter down, a transfer needs the old
/// leader's own vote, and an election needs a vote across the releases.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all upgrade"]
async fn leadership_moves_to_and_from_the_release_before() {
    let old = old_release("v0.10.0");
    let mut cluster = Cluster::prepare(3, LONG_TIMERS).expect("files");
    cluster.node(1).set_program(&old);
    start(&mut cluster).await;
    let (load, endpoints) = (Load::start(&cluster, 2).await, cluster.endpoints());
    cluster.node(3).stop().await.expect("stopped");
    for to in [1, 2, 1, 2] {
        let transfer = format!("leader transfer --to {to}");
        assert_eq!(ask(&endpoints, &transfer).await.done()["leader_id"], to);
        load.progress(&cluster, 50).await;
    }
    // A node that has missed entries cannot win, so it has to vote for the other one.
    let mut down = 3;
    for (killed, winner) in [(2, 1), (1, 3)] {
        cluster.node(killed).kill().await.expect("killed");
        cluster.node(down).start().expect("started");
        load.progress(&cluster, 50).await;
        assert_eq!(cluster.leader().await.expect("a leader"), winner);
        down = killed;
    }
    // The old node in turn has to vote for a new one.
    cluster.node(2).kill().await.expect("killed");
    cluster.node(1).start().expect("started");
    cluster.node(3).kill().await.expect("killed");
    cluster.node(3).start().expect("started");
    load.progress(&cluster, 50).await;
    bring_up(&mut cluster, 2).await;
    check_all_nodes(&cluster, &load.finish().await).await;
}
