//! The positions and pauses that huntctl shows after a restore.

use std::fs;
use std::process::Stdio;

use huntlog_client::partition_of;
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, BufReader};

use super::{HUNTS, Stage};
use crate::recovery::{back_up, restore};
use crate::support::{Answer, ask, assert_contains, huntctl, start_nodes, until};

/// Replaces the only node's data with the backup in the cluster's directory.
async fn restore_backup(stage: &mut Stage) {
    let cluster = &mut stage.cluster;
    cluster.node(1).kill().await.expect("killed");
    fs::remove_dir_all(cluster.node(1).spec().data_dir()).expect("removed");
    let backup = cluster.dir().join("backup");
    restore(cluster, 1, &backup, &[]).await.done();
    start_nodes(cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tail_across_a_restore_offers_no_position_that_skips_events() {
    let mut stage = Stage::start(1, 2, "").await;
    let (endpoints, backup) = (
        stage.cluster.endpoints(),
        stage.cluster.dir().join("backup"),
    );
    back_up(&stage.cluster, &backup, &[]).await.done();
    stage.append(&HUNTS, "lost").await;
    let mut tail = huntctl(&endpoints);
    tail.args("event tail --from 0 --type custom --timeout 1m".split(' '));
    let tail = tail.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut tail = tail.kill_on_drop(true).spawn().expect("it starts");
    let mut lines = BufReader::new(tail.stdout.take().expect("piped")).lines();
    for _ in HUNTS {
        lines.next_line().await.expect("read").expect("an event");
    }

    restore_backup(&mut stage).await;
    let ended = Answer::from(tail.wait_with_output().await.expect("it ends"));
    let output = ended.refused("HISTORY_FORKED");
    let offered = output.lines().find_map(|it| it.split_once("--from "));
    let (_, position) = offered.expect("a position");
    let read = ask(&endpoints, &format!("event read --from {position}")).await;
    read.refused("HISTORY_FORKED");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_position_that_was_printed_before_a_restore_is_refused_after_it() {
    let mut stage = Stage::start(1, 1, "").await;
    let endpoints = stage.cluster.endpoints();
    let backup = stage.cluster.dir().join("backup");
    back_up(&stage.cluster, &backup, &[]).await.done();
    stage.append(&HUNTS, "lost").await;
    let mut positions = Vec::new();
    for verb in ["read", "tail", "tail --hunt h0"] {
        let line = format!("event {verb} --from 0 --type custom --limit 1");
        let printed = ask(&endpoints, &line).await.error;
        positions.push(
            printed
                .split_whitespace()
                .last()
                .expect("a position")
                .to_owned(),
        );
    }

    restore_backup(&mut stage).await;
    // With this event, the positions' offset exists again.
    let event = json!({"hunt": "h0", "custom": {"type": "new"}});
    let appended = ask(&endpoints, &format!("event append {event}")).await;
    appended.done();
    for position in positions {
        let read = ask(&endpoints, &format!("event read --from {position}")).await;
        read.refused("HISTORY_FORKED");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_groups_show_every_cut_until_all_are_resumed() {
    let mut stage = Stage::start(1, 2, "").await;
    stage.order("create other").await;
    let (endpoints, backup) = (
        stage.cluster.endpoints(),
        stage.cluster.dir().join("backup"),
    );
    // With an odd number of events, the two cuts differ.
    stage.append(&["h0"], "kept").await;
    let mut cuts = [0; 2];
    for hunt in HUNTS.into_iter().chain(["h0"]) {
        cuts[partition_of(hunt, 2) as usize] += 1;
    }
    back_up(&stage.cluster, &backup, &[]).await.done();
    restore_backup(&mut stage).await;

    let state = stage.order("list").await[0]["state"].to_string();
    let words = format!("offsets from 0:{},1:{} on are new", cuts[0], cuts[1]);
    assert_contains!(state, &words);
    let both = json!(["g", "other"]);
    let is_reported = async || {
        let report = ask(&endpoints, "doctor --fast").await;
        (report.json()["paused_groups"] == both).then_some(())
    };
    until(&stage.cluster, "paused groups", is_reported).await;

    stage.order("resume g").await;
    stage.order("create third").await;
    stage.order("pause third").await;
    let resumed = stage.order("resume --all").await;
    assert_eq!(resumed["resumed"], json!(["other", "third"]));
    let again = stage.ask("resume --all").await;
    again.done_saying("no group is paused");
}
