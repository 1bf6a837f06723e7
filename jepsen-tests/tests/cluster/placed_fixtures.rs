//! Stored data directories with a placement table, a pool and idempotency keys.
//!
//! Each released level from 11 on has one, written by its own release. `write_the_fixture` writes
//! that of the programs in JEPSEN_BINARIES, by default this tree's.

use std::fs;
use std::time::UNIX_EPOCH;

use huntlog_jepsen::Cluster;
use huntlog_machine::{LATEST_LEVEL, LOWEST_SERVED_LEVEL};
use serde_json::{Value, json};

use crate::support::{
    fixture, includes, libfaketime, read_json, released_level, run, run_text, start_nodes, tar,
};

const HUNTS: [&str; 2] = ["pier", "@side/pier"];

fn now_seconds() -> i64 {
    UNIX_EPOCH
        .elapsed()
        .expect("after 1970")
        .as_secs()
        .cast_signed()
}

async fn level(cluster: &Cluster) -> u32 {
    cluster.status(1).await.expect("it responds").partitions[0].feature_level
}

/// Appends an event to each hunt, under a key of each window that the level has.
async fn append_keyed(cluster: &Cluster, key: &str, level: u32) {
    for hunt in HUNTS {
        let event = json!({"hunt": hunt, "announced": {"text": key}});
        run_text(cluster, &format!("event append {event} --key {key}")).await;
        if level >= 12 {
            run_text(
                cluster,
                &format!("event append {event} --key short-{key} --short-window"),
            )
            .await;
        }
    }
}

async fn content(cluster: &Cluster) -> Value {
    let mut revisions = Vec::new();
    for hunt in HUNTS {
        let hunt = run(cluster, &format!("hunt get {hunt}")).await.done();
        revisions.push(hunt["revision"].as_u64().expect("a number"));
    }
    let mut placement = run(cluster, "placement show").await.done();
    for partition in placement["partitions"].as_array_mut().expect("a list") {
        // Every start adds an entry.
        partition["last_log_index"].take();
    }
    json!({"revisions": revisions, "placement": placement})
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "writes the fixture"]
async fn write_the_fixture() {
    let mut cluster = Cluster::start(1).await.expect("a cluster");
    let level = level(&cluster).await;
    run_text(&cluster, "placement set --replicas 1 --heal-after 7m").await;
    run_text(&cluster, "pool add side --partitions 2").await;
    for hunt in HUNTS {
        let definition = json!({"clues": [{"id": "well", "answers": ["water"]}]});
        let event = json!({"hunt": hunt, "hunt_created": {"definition": definition}});
        run_text(&cluster, &format!("event append {event}")).await;
    }
    append_keyed(&cluster, "in-snapshot", level).await;
    run_text(&cluster, "snapshot").await;
    append_keyed(&cluster, "in-log", level).await;
    run_text(&cluster, "placement show --wait").await;
    let content = content(&cluster).await;
    cluster.node(1).stop().await.expect("stopped");

    fs::create_dir_all(fixture(level, "")).expect("made");
    let options = [
        "--exclude=lock",
        "--exclude=reserve",
        "--sparse",
        "--gzip",
        "-cf",
    ];
    tar(
        &options,
        &fixture(level, "placed.tar.gz"),
        &cluster.node(1).spec().dir,
    );
    let stored = json!({"written_at": now_seconds(), "content": content});
    fs::write(fixture(level, "placed.json"), format!("{stored:#}\n")).expect("written");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stored_placement_and_keys_survive_an_upgrade() {
    for written_level in 11..=released_level() {
        let stored = read_json(&fixture(written_level, "placed.json"));
        let mut cluster = Cluster::prepare(1, "").expect("files");
        let node = cluster.node(1);
        tar(
            &["-xf"],
            &fixture(written_level, "placed.tar.gz"),
            &node.spec().dir,
        );
        // At today's time, the keys would have expired.
        let shift = stored["written_at"].as_i64().expect("a number") + 1 - now_seconds();
        node.set_env("LD_PRELOAD", &libfaketime());
        node.set_env("FAKETIME", &format!("{shift:+}"));
        node.set_env("FAKETIME_DONT_FAKE_MONOTONIC", "1");

        for is_finalized in [false, true] {
            start_nodes(&mut cluster).await;
            let expected = match is_finalized {
                true => LATEST_LEVEL,
                false => written_level.max(LOWEST_SERVED_LEVEL),
            };
            assert_eq!(level(&cluster).await, expected);
            // A forgotten key would raise its hunt's revision.
            for key in ["in-snapshot", "in-log"] {
                append_keyed(&cluster, key, written_level).await;
            }
            run_text(&cluster, "placement show --wait").await;
            let found = content(&cluster).await;
            assert!(
                includes(&found, &stored["content"]),
                "{found:#}\n{stored:#}"
            );
            run_text(&cluster, "cluster finalize").await;
            run_text(&cluster, "snapshot").await;
            cluster.node(1).kill().await.expect("killed");
        }
    }
}
