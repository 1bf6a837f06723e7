//! Clusters that have lost two of three nodes: reading from the survivor, and starting the others on
//! older copies of their directories.

use std::fs;

use huntlog_jepsen::Cluster;

use crate::support::{ask, assert_contains, copy_dir, ended, start_nodes, until};

const FORKED: &str = "holds committed entries of partition 0 that node";

async fn play(endpoints: &[String], hunt: &str) {
    let line = format!("play --hunt {hunt} --teams 3 --events 120");
    ask(endpoints, &line).await.done();
}

/// Returns a stopped cluster in which only node 1 has the hunt `later`.
async fn set_two_nodes_back() -> Cluster {
    let mut cluster = Cluster::start(3).await.expect("a cluster");
    for is_copied in [false, true] {
        if is_copied {
            start_nodes(&mut cluster).await;
            play(&cluster.endpoints(), "later").await;
            cluster.settled_digests().await.expect("all have it");
        }
        for id in 1..=3 {
            cluster.node(id).stop().await.expect("stopped");
        }
        for spec in cluster.nodes()[1..].iter().map(|node| node.spec()) {
            let (data, copy) = (spec.data_dir(), spec.dir.join("copy"));
            if is_copied {
                fs::remove_dir_all(&data).expect("removed");
                copy_dir(&copy, &data);
            } else {
                copy_dir(&data, &copy);
            }
        }
    }
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_rolled_back_peers_reports_a_fork_and_keeps_its_events() {
    let mut cluster = set_two_nodes_back().await;
    let before = cluster.node(1).inspect().await.expect("inspected");
    for id in [2, 3] {
        cluster.node(id).start().expect("started");
    }
    play(&cluster.endpoints()[1..], "other").await;
    cluster.node(1).start().expect("started");
    assert_eq!(ended(cluster.node(1)).await, 4);
    let log = cluster.node(1).log();
    assert_contains!(log, FORKED, "keep it unchanged");
    assert!(
        !log.contains("new node id") && !log.contains("is lost"),
        "{log}"
    );
    assert!(
        cluster.node(2).log().contains(FORKED),
        "its peers say so too"
    );
    let after = cluster.node(1).inspect().await.expect("inspected");
    assert!(
        before["partitions"].is_array() && before["partitions"] == after["partitions"],
        "{before:#}\n{after:#}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_node_detects_a_fork() {
    let mut cluster = set_two_nodes_back().await;
    // Paused, the survivor has made its checks at the start, and cannot win the election.
    cluster.node(1).start().expect("started");
    let runs = async || cluster.replica(1, 0).await;
    until(&cluster, "its Raft", runs).await;
    cluster.node(1).pause().expect("paused");
    for id in [2, 3] {
        cluster.node(id).start().expect("started");
    }
    play(&cluster.endpoints()[1..], "other").await;
    cluster.node(1).resume().expect("goes on");
    let is_told = async || cluster.nodes()[0].log().contains(FORKED).then_some(());
    until(&cluster, "the fork", is_told).await;
    let log = cluster.node(1).log();
    assert!(
        !log.contains("new node id") && !log.contains("is lost"),
        "{log}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_read_command_works_without_a_quorum_and_says_when_it_stops_early() {
    let mut cluster = Cluster::start(3).await.expect("a cluster");
    play(&cluster.endpoints(), "h").await;
    let survivor = [cluster.endpoints().remove(0)];
    let run = async |line: &str| ask(&survivor, line).await;
    run("group create g").await.done();
    run("event read")
        .await
        .done_saying("continue with --from 0:100@");
    run("event read --limit 0").await.done_quietly();
    run("event tail --from 5 --limit 2")
        .await
        .done_saying("continue with --from 0:7@");
    run("hunt scoreboard h --limit 2")
        .await
        .done_saying("2 of 3 rows");
    run("audit tail -n 1").await.done_saying("the last 1 lines");
    run("node undrain").await.done_saying("nothing changed");

    cluster.settled_digests().await.expect("all have it");
    for id in [2, 3] {
        cluster.node(id).kill().await.expect("killed");
    }
    let is_alone = async || (!cluster.is_ready(1).await).then_some(());
    until(&cluster, "the lost quorum", is_alone).await;
    run("hunt scoreboard h --timeout 1s")
        .await
        .unavailable("--stale");
    for line in [
        "event read",
        "event tail --limit 0",
        "hunt get h",
        "hunt get h --at +0s",
        "hunt list",
        "hunt locate h",
        "hunt scoreboard h",
        "hunt history h",
        "hunt whatif h --ends-at 2099-01-01T00:00:00Z",
        "player get h team-001",
        "session list",
        "member list",
        "group get g",
        "group list",
        "group watch g --until-done",
        "group keys g",
        "group parked list g",
        "audit tail",
    ] {
        run(&format!("{line} --stale")).await.done();
    }
}
