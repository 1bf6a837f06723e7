//! Conditions of the members and of the network between them.

use std::time::Duration;

use huntlog_conditions::Condition::*;
use huntlog_jepsen::Cluster;
use huntlog_machine::LOWEST_SERVED_LEVEL;
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::monitored_cluster::MonitoredCluster;
use crate::partitions::start_three;
use crate::placement::{POOLS, Settings, ZONE, add_node, start_placed};
use crate::support::{
    LONG_TIMERS, Load, ask, ask_text, assert_contains, edit_file, events_at, from_end, get,
    make_node_3_differ, old_release, on_fixture, previous_release, relay, run, start_waiting_with,
    started_by, until, with_node,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all conditions"]
async fn a_killed_and_a_paused_node_are_detected() {
    let mut monitored = MonitoredCluster::start(3, LONG_TIMERS).await;
    let leader = monitored.leader().await;
    let (killed, paused) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    monitored.cluster.node(killed).kill().await.expect("killed");
    monitored.finds(NodeDown, &format!("node {killed} (")).await;
    monitored.finds(FailureToleranceZero, "2 of 3 voters").await;
    let words = "doctor --fast --severity=critical --ignore=failure_tolerance_zero";
    assert_eq!(
        ask_text(&monitored.cluster.endpoints(), words).await,
        (0, "healthy\n".to_owned())
    );

    monitored.cluster.node(paused).pause().expect("paused");
    monitored.finds(NoQuorum, "1 of 3 voters").await;
    monitored.finds(NoLeader, "0 of 1 responding").await;
    monitored
        .finds(LeaderSilent, &format!("node {leader} ("))
        .await;
    monitored.cluster.node(leader).kill().await.expect("killed");
    monitored.cluster.node(killed).start().expect("started");
    monitored
        .finds(CatchingUp, &format!("node {killed} ("))
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all conditions"]
async fn unfinished_operator_actions_are_detected() {
    let mut cluster = Cluster::start(3).await.expect("a cluster");
    let endpoints = cluster.endpoints();
    let new = start_waiting_with(
        &mut cluster,
        4,
        &(LONG_TIMERS.replace("heartbeat_ms = 100", "heartbeat_ms = 50")
            + "ignore_digests_through = 9999\n"),
    )
    .await;
    let monitored = MonitoredCluster::watch(cluster).await;
    monitored.finds(Forming, "member add").await;
    with_node(&endpoints, "member add", &new).await.done();
    monitored
        .finds(LearnerWaiting, "huntctl member promote 4")
        .await;
    monitored
        .finds(
            SettingsDiffer,
            "heartbeat_ms is 100 on node 1, 2, 3; 50 on node 4",
        )
        .await;
    monitored
        .finds(DigestsIgnored, "through log index 9999")
        .await;
    monitored.order("member promote 4").await;
    monitored.finds(EvenVoters, "4 voters").await;
    monitored
        .order(&format!("node drain --node {}", new.client_address()))
        .await;
    monitored
        .finds(
            Draining,
            &format!("undrain --node {}", new.client_address()),
        )
        .await;
    for _ in 0..6 {
        // Ignore the result: the leader changes even if a node other than the target wins.
        ask(&endpoints, "leader transfer").await;
    }
    monitored.finds(LeaderChanges, "changes in the last").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all conditions"]
async fn a_node_of_another_cluster_is_detected() {
    let mut cluster = Cluster::start(1).await.expect("a cluster");
    let spec = cluster.prepare_node(2, "").expect("files").clone();
    let (peer, client) = (spec.peer_address(), spec.client_address());
    let alone = format!("[{{id=2, peer_address='{peer}', client_address='{client}'}}]");
    cluster
        .node(2)
        .set_env("HUNTLOG_CLUSTER__INITIAL_MEMBERS", &alone);
    let monitored = MonitoredCluster::admit(cluster).await;
    monitored.finds(OtherCluster, "node 2 (").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all conditions"]
async fn an_unfinished_upgrade_is_detected() {
    let monitored = MonitoredCluster::admit(on_fixture(LOWEST_SERVED_LEVEL)).await;
    monitored
        .finds(
            UpgradeNotFinalized,
            &format!("level {LOWEST_SERVED_LEVEL} is active"),
        )
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all upgrade"]
async fn version_skew_is_detected() {
    let mut cluster = Cluster::prepare(3, "").expect("files");
    cluster
        .node(3)
        .set_program(&old_release(previous_release()));
    let monitored = MonitoredCluster::admit(cluster).await;
    let skew = format!("{} on node 3", previous_release().trim_start_matches('v'));
    monitored.finds(VersionSkew, &skew).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all conditions"]
async fn a_restart_loop_is_detected() {
    let mut cluster = Cluster::prepare(1, "").expect("files");
    // `--pdeathsig` kills the node when its supervisor exits, so that even a failed test leaves
    // no process behind.
    let supervisor = "while :; do\n\
        setpriv --pdeathsig KILL \"$node\" \"$@\" & sleep 3; kill -9 $!; wait\ndone";
    let program = started_by(cluster.dir(), supervisor);
    cluster.node(1).set_program(&program);
    let monitored = MonitoredCluster::admit(cluster).await;
    monitored
        .finds(NodeRestarts, "between the two samples")
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all conditions"]
async fn replicas_with_different_retained_history_are_detected() {
    let mut monitored = MonitoredCluster::start(3, "").await;
    // A stopping leader's segment would end with its successor's first entry, which has no age.
    monitored.order("leader transfer --to 2").await;
    let load = Load::start(&monitored.cluster, 1).await;
    load.progress(&monitored.cluster, 20).await;
    monitored.order("snapshot").await;
    load.progress(&monitored.cluster, 20).await;
    // A restart seals the segment, so that retention can delete it.
    let node = monitored.cluster.node(1);
    node.stop().await.expect("stopped");
    node.start_with(&[("HUNTLOG_RETENTION__MAX_AGE_SECONDS", "1")])
        .expect("started");
    let cluster = &monitored.cluster;
    let deleted =
        async || (cluster.status(1).await?.partitions.first()?.first_log_index > 0).then_some(());
    until(cluster, "deleted history", deleted).await;
    monitored.cluster.node(1).stop().await.expect("stopped");
    monitored.cluster.start_all().expect("started");
    monitored.finds(HistoryDiffers, "0 on node 2, 3").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all conditions"]
async fn successive_replica_failures_in_one_partition_are_detected() {
    let mut monitored = MonitoredCluster::watch(start_three(4, 0).await).await;
    for partition in 0..4 {
        monitored
            .order(&format!("leader transfer --partition {partition} --to 1"))
            .await;
    }
    monitored
        .finds(LeadersUneven, "0 led on node 2, 3; 4 led on node 1")
        .await;
    assert_eq!(
        monitored.order("top").await["nodes"][0]["partitions_led"],
        4
    );

    make_node_3_differ(&mut monitored.cluster, 2).await;
    monitored.finds(PartitionQuarantined, "partition 2: ").await;
    monitored
        .finds(FailureToleranceZero, "partition 2: 2 of 3 voters")
        .await;

    // After this restart, node 2 no longer ignores the wrong digest.
    monitored.cluster.node(2).stop().await.expect("stopped");
    monitored.cluster.start_all().expect("started");
    monitored
        .finds(NoLeader, "partition 2: 0 of 1 responding")
        .await;
    monitored.finds(LeaderSilent, "partition 2: ").await;
    let probe = get(&monitored.cluster.node(1).spec().admin_address(), "/readyz").await;
    assert_contains!(probe, r#""ready":true,"reasons":[]"#, r#""partition":2"#);

    monitored
        .order("leader transfer --partition 0 --to 1")
        .await;
    let endpoints = monitored.cluster.endpoints();
    let new = start_waiting_with(&mut monitored.cluster, 4, LONG_TIMERS).await;
    with_node(&endpoints, "member add", &new)
        .await
        .unavailable("CHANGE_UNFINISHED");
    monitored.finds(PartitionsBehind, "node 1 (").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all conditions"]
async fn a_placed_node_dies_without_a_spare_and_is_healed_once_there_is_one() {
    let mut monitored = MonitoredCluster::watch(start_three(2, 10).await).await;
    monitored
        .order("placement set --replicas 3 --heal-after 5s")
        .await;

    // A subscription through generated stubs does not announce that it knows pools.
    let old = events_at(&monitored.cluster, 1)
        .await
        .subscribe(from_end())
        .await;
    monitored.order("pool add gps --partitions 1 --force").await;
    monitored.finds(OldConsumers, "node 1 (").await;
    drop(old.expect("subscribed"));

    monitored.cluster.node(3).kill().await.expect("killed");
    monitored.finds(UnderReplicated, "placement show").await;
    monitored.finds(MoveBlocked, "placement show").await;

    add_node(&mut monitored.cluster, 4, &[]).await;
    // An old consumer is reported for a minute after it has left.
    let words = "doctor --fast --timeout=1s --severity=warning \
        --ignore=unsafe_file_system,sync_slow,leader_changes,old_consumers";
    let only_down = async || {
        let answer = run(&monitored.cluster, words).await;
        let findings = answer.json()["findings"].as_array()?;
        (findings.len() == 1 && findings[0]["id"] == "node_down").then_some(())
    };
    until(&monitored.cluster, "the healing", only_down).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all conditions"]
async fn a_zone_majority_and_dormant_replicas_are_detected() {
    let settings: [Settings<'_>; 4] = [
        &[(ZONE, "a")],
        &[(ZONE, "a")],
        &[(ZONE, "b")],
        &[(ZONE, "c"), (POOLS, "gps")],
    ];
    let mut monitored = MonitoredCluster::watch(start_placed(4, 2, &settings).await).await;
    monitored.finds(ZoneMajority, "zone").await;
    // The alert needs a quarter of the disk, so only promtool tests it.
    monitored.prometheus = None;
    monitored.finds(DormantReplicas, "node 4 (").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all conditions"]
async fn slow_and_cut_links_to_a_node_are_detected() {
    // A link counts as slow above half of `election_max_ms`.
    let timers = "[raft]\nheartbeat_ms = 50\nelection_min_ms = 150\nelection_max_ms = 300\n";
    let mut cluster = Cluster::prepare(3, timers).expect("files");
    let real = cluster.node(3).spec().peer_address();
    let relayed = real.replace(":7651", ":7654");
    let (delay, delayed) = watch::channel(Duration::ZERO);
    let listener = TcpListener::bind(&relayed).await.expect("a port");
    tokio::spawn(relay(listener, real.clone(), delayed));
    for file in cluster.nodes().iter().map(|node| node.spec().config_file()) {
        let [from, to] = [&real, &relayed].map(|it| format!("peer_address = \"{it}\""));
        edit_file(file, |text| text.replace(&from, &to));
    }
    let monitored = MonitoredCluster::admit(cluster).await;
    monitored.order("leader transfer --to 1").await;
    delay.send_replace(Duration::from_millis(220));
    monitored.finds(PeerSlow, "ms to node 3").await;
    let load = Load::start(&monitored.cluster, 1).await;
    delay.send_replace(Duration::from_hours(1));
    monitored
        .finds(PeerUnreachable, "node 3 has not responded")
        .await;
    monitored.finds(FailureToleranceZero, "2 of 3 voters").await;
    // Build up a lag of 1,000 entries: with a single session, each batch is one entry. Wait in
    // steps, because a busy host takes minutes for all of them.
    for _ in 0..20 {
        load.progress(&monitored.cluster, 50).await;
    }
    monitored.finds(ReplicaLagging, "node 3 (").await;
}
