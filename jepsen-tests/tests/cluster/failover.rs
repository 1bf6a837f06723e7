//! Appends continue while leaders die.

use std::time::Duration;

use huntlog_jepsen::{Cluster, Injection};

use crate::networks::probe;
use crate::support::{
    Load, Random, assert_contains, bring_up, require, setting, start_cluster, start_nodes,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_kills_lose_and_duplicate_nothing() {
    let mut cluster = Cluster::start(3).await.expect("a cluster");
    let load = Load::start(&cluster, 8).await;
    for _ in 0..3 {
        load.progress(&cluster, 200).await;
        let leader = cluster.leader().await.expect("a leader");
        cluster.node(leader).kill().await.expect("killed");
        load.progress(&cluster, 200).await;
        let next = cluster.leader().await.expect("another leader");
        assert_ne!(leader, next);
        bring_up(&mut cluster, leader).await;
    }
    load.check(&cluster).await;
}

/// When the connection to a killed leader breaks, a follower asks for votes early. By its
/// timer alone, it would wait until the lease and the minimum election timeout had passed
/// without a heartbeat.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broken_connection_ends_the_wait_for_a_killed_leader() {
    let timers = "[raft]\nheartbeat_ms = 100\nelection_min_ms = 3000\nelection_max_ms = 10000\n";
    let mut cluster = start_cluster(3, timers).await;
    let load = Load::start(&cluster, 2).await;
    load.progress(&cluster, 10).await;
    let leader = cluster.leader().await.expect("a leader");
    cluster.node(leader).kill().await.expect("killed");
    load.progress(&cluster, 10).await;
    let next = cluster.leader().await.expect("another leader");
    let log = cluster.node(next).log();
    assert_contains!(log, "port closed: asking for votes");
    load.finish().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_recovers_all_events_after_all_nodes_are_killed() {
    let mut cluster = Cluster::start(3).await.expect("a cluster");
    let load = Load::start(&cluster, 8).await;
    for _ in 0..2 {
        load.progress(&cluster, 200).await;
        for id in 1..=3 {
            cluster.node(id).kill().await.expect("killed");
        }
        start_nodes(&mut cluster).await;
    }
    load.progress(&cluster, 200).await;
    load.check(&cluster).await;
}

/// Kills one or two random nodes and starts them again, repeatedly for
/// HUNTLOG_KILL_SECONDS (10 when not set). HUNTLOG_KILL_SEED repeats the random choices.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all slow"]
async fn random_kills_lose_and_duplicate_nothing() {
    let seconds = setting("HUNTLOG_KILL_SECONDS", 10);
    let mut random = Random::seeded_by("HUNTLOG_KILL_SEED");
    let mut cluster = Cluster::start(3).await.expect("a cluster");
    let load = Load::start(&cluster, 8).await;
    let end = tokio::time::Instant::now() + Duration::from_secs(seconds);
    let mut rounds = 0;
    while tokio::time::Instant::now() < end || rounds == 0 {
        let first = random.below(3) + 1;
        cluster.node(first).kill().await.expect("killed");
        if random.below(2) == 0 {
            cluster.node(first % 3 + 1).kill().await.expect("killed");
        } else {
            load.progress(&cluster, random.below(200)).await;
        }
        cluster.start_all().expect("started again");
        load.progress(&cluster, random.below(100) + 1).await;
        rounds += 1;
    }
    cluster.wait_ready().await.expect("all come back");
    load.check(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopping_leader_transfers_leadership_first() {
    let mut cluster = Cluster::start(3).await.expect("a cluster");
    let load = Load::start(&cluster, 4).await;
    load.progress(&cluster, 100).await;
    let leader = cluster.leader().await.expect("a leader");
    let status = cluster.node(leader).stop().await.expect("stopped");
    assert!(status.is_some_and(|status| status.success()), "{status:?}");
    let log = cluster.node(leader).log();
    assert_contains!(log, "leadership handed over");
    load.progress(&cluster, 100).await;
    bring_up(&mut cluster, leader).await;
    load.check(&cluster).await;
}

/// I41, with the default timers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transfer_and_a_kill_take_few_terms_while_all_syncs_are_slow() {
    require(Injection::unavailable());
    let mut cluster = start_cluster(3, "[raft]\n").await;
    let mut probe = probe(&cluster).await;
    let mut injections = Vec::new();
    for node in cluster.nodes() {
        let slow = Injection::attach(node, "fdatasync:delay_enter=400000", &[]);
        injections.push(slow.await.expect("attached"));
    }
    let client = probe.client().clone();
    let transfer = async { drop(client.transfer_leader(0).await) };
    probe.require_election(transfer).await.expect("a transfer");
    let kill = async {
        let leader = cluster.leader().await.expect("a leader");
        cluster.node(leader).kill().await.expect("killed");
    };
    probe.require_election(kill).await.expect("a failover");
    assert!(injections.iter().all(|injection| injection.count() > 0));
}
