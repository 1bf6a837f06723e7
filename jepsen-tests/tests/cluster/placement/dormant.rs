//! Replicas that have left a node.

use huntlog_jepsen::{Cluster, NodeSpec};

use super::observe::voters;
use super::{
    HEAL_AFTER, SETTLES_WITHIN, add_node, check_load, forget_removed, place, settled, settled_so,
    start_placed, start_removal, start_unplaced,
};
use crate::erasure::{
    PENDING, TEAM, compact, doctor_names, named_by_doctor, restart_compacted, stores_name,
};
use crate::recovery::{play, play_in_each};
use crate::support::{
    LONG_TIMERS, Load, assert_contains, check_all_nodes, hunt_in, long_timeout_client, metric_of,
    prepare, run, start_nodes, until, until_within,
};

const DORMANT: &str = "dormant_replicas";
const DROP: &[&str] = &["--drop-dormant"];
const UNLOADED: &str = "a dormant replica is unloaded";
const LOADED: &str = "a replica is loaded again";

/// Returns a cluster under load, the hosts of partition 1, and the node that has unloaded it.
async fn start_with_unloaded_replica() -> (Cluster, Load, Vec<u64>, NodeSpec) {
    let mut cluster = start_unplaced(4, 2, &[]).await;
    let load = Load::start(&cluster, 1).await;
    load.progress(&cluster, 20).await;
    place(&cluster, None).await;
    let hosts = voters(&settled(&cluster).await)[1].to_vec();
    let former = (1..=4)
        .find(|id| !hosts.contains(id))
        .expect("three of four");
    let spec = cluster.node(former).spec().clone();
    let unloaded = async || {
        let log = std::fs::read_to_string(spec.log_file()).ok()?;
        log.contains(UNLOADED).then_some(())
    };
    until_within(&cluster, SETTLES_WITHIN, UNLOADED, unloaded).await;
    (cluster, load, hosts, spec)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all placement"]
async fn a_damaged_snapshot_that_healing_loads_stops_only_its_replica() {
    let (mut cluster, load, hosts, spec) = start_with_unloaded_replica().await;
    for file in std::fs::read_dir(spec.data_dir().join("snapshots")).expect("listed") {
        let path = file.expect("listed").path();
        let mut bytes = std::fs::read(&path).expect("read");
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        std::fs::write(path, bytes).expect("written");
    }
    place(&cluster, Some(HEAL_AFTER)).await;
    cluster.node(hosts[0]).kill().await.expect("killed");
    let quarantined = async || cluster.status(spec.id).await?.quarantined.pop();
    let stopped = until_within(&cluster, SETTLES_WITHIN, "a quarantine", quarantined).await;
    assert_contains!(
        stopped.reason,
        "partition 1 cannot be loaded",
        "restart the node"
    );
    load.progress(&cluster, 20).await;
    assert!(cluster.replica(spec.id, 0).await.is_some());

    cluster.node(spec.id).stop().await.expect("stopped");
    cluster.node(spec.id).start().expect("started again");
    settled_so(&cluster, |placement| {
        voters(placement)[1].contains(&spec.id)
    })
    .await;
    check_all_nodes(&cluster, &load.finish().await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all placement"]
async fn a_dormant_replica_stays_unloaded_until_it_moves_back() {
    let (mut cluster, load, hosts, spec) = start_with_unloaded_replica().await;
    let former = spec.id;

    // Neither a restart, nor further appends, nor the doctor's questions load it.
    cluster.node(former).stop().await.expect("stopped");
    cluster.node(former).start().expect("started again");
    settled(&cluster).await;
    load.progress(&cluster, 20).await;
    doctor_names(&cluster, DORMANT, &[former]).await;
    assert!(metric_of(&spec, "huntlog_dormant_bytes").await > 0.0);
    assert!(!cluster.node(former).log().contains(LOADED));

    start_removal(&cluster, hosts[0]).await.expect("removed");
    forget_removed(&mut cluster, hosts[0]).await;
    settled_so(&cluster, |it| voters(it)[1].contains(&former)).await;
    assert!(cluster.node(former).log().contains(LOADED));
    check_load(&cluster, load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all placement"]
async fn replicas_that_are_dropped_after_growth_catch_up_when_they_move_back() {
    let mut cluster = start_placed(3, 6, &[]).await;
    play_in_each(&cluster, "cove").await;
    let load = Load::start(&cluster, 1).await;
    for id in 4..=6 {
        add_node(&mut cluster, id, &[]).await;
    }
    settled(&cluster).await;
    let client = long_timeout_client(&cluster);
    for partition in 0..6 {
        let hunt = hunt_in("cove", partition, 6);
        client.erase_player(&hunt, TEAM).await.expect("erased");
    }
    doctor_names(&cluster, PENDING, &[1, 2, 3, 4, 5, 6]).await;

    for id in 1..=6 {
        let output = restart_compacted(&mut cluster, id, DROP).await;
        assert!(id > 3 || output.contains("can be dropped"), "{output}");
        assert!(!stores_name(&cluster, id).await, "node {id}: {output}");
        settled(&cluster).await;
        load.progress(&cluster, 5).await;
    }
    doctor_names(&cluster, DORMANT, &[]).await;
    doctor_names(&cluster, PENDING, &[]).await;

    // The mark of a dropped replica outlasts a further compaction.
    restart_compacted(&mut cluster, 1, &[]).await;
    for id in 4..=6 {
        start_removal(&cluster, id).await.expect("removed");
        forget_removed(&mut cluster, id).await;
    }
    settled_so(&cluster, |it| voters(it) == [[1, 2, 3]; 6]).await;
    for id in 1..=3 {
        assert!(!stores_name(&cluster, id).await, "node {id}");
    }
    check_load(&cluster, load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all placement"]
async fn a_dormant_replica_keeps_an_erasure_pending_until_it_is_dropped_over_tls() {
    let mut cluster = prepare(4, 2, LONG_TIMERS);
    cluster.secure("");
    start_nodes(&mut cluster).await;
    // Partition 0 stays on every node, and gets the other team's name that the search expects.
    let hunts = [0, 1].map(|partition| hunt_in("cove", partition, 2));
    for hunt in &hunts {
        play(&cluster, hunt).await;
    }
    place(&cluster, None).await;
    run(&cluster, "placement show --wait --timeout 3m")
        .await
        .done();
    let named = async || named_by_doctor(&cluster, DORMANT).await?.pop();
    let former = until(&cluster, DORMANT, named).await;
    for hunt in &hunts {
        let line = format!("player erase {hunt} {TEAM} --yes");
        run(&cluster, &line).await.done();
    }
    doctor_names(&cluster, PENDING, &[1, 2, 3, 4]).await;
    for id in 1..=4 {
        let delay = if id == 1 { "1h" } else { "off" };
        run(&cluster, &format!("placement set --heal-after {delay}"))
            .await
            .done();
        settled(&cluster).await;
        let output = restart_compacted(&mut cluster, id, &[]).await;
        assert_eq!(output.contains("--heal-after off"), id == 1, "{output}");
        assert_eq!(stores_name(&cluster, id).await, id == former, "node {id}");
    }
    doctor_names(&cluster, PENDING, &[former]).await;

    // Only a running cluster can confirm the drop.
    for node in cluster.nodes_mut() {
        node.stop().await.expect("stopped");
    }
    let refused = compact(&cluster, former, DROP).await;
    refused.failed(3, "the other nodes have to be running");
    start_nodes(&mut cluster).await;
    cluster.node(former).stop().await.expect("stopped");
    let dry_run = compact(&cluster, former, &["--drop-dormant", "--dry-run"]).await;
    assert_contains!(dry_run.text(), "can be dropped", "Nothing was rewritten");
    start_nodes(&mut cluster).await;
    assert!(stores_name(&cluster, former).await);
    doctor_names(&cluster, DORMANT, &[former]).await;

    let output = restart_compacted(&mut cluster, former, DROP).await;
    assert_contains!(output, "Partition 1 is dormant here", "can be dropped");
    assert!(!stores_name(&cluster, former).await);
    doctor_names(&cluster, DORMANT, &[]).await;
    doctor_names(&cluster, PENDING, &[]).await;
}
