//! Replacing, removing and adding the members of a placed cluster.

use huntlog_jepsen::{Cluster, NodeSpec};
use serde_json::json;
use tokio::sync::watch;

use super::observe::{
    decided_since, decisions, direct_moves, reports_under_replication, share, shown_so, silence,
    voters,
};
use super::{
    HEAL_AFTER, SETTLES_WITHIN, SLOW_LINK, Settings, ZONE, add_node, add_node_behind_relay,
    fill_hunts, place, settled, settled_so, start_node, start_placed, start_remove_command,
    start_unplaced,
};
use crate::support::{
    LONG_TIMERS, Load, ask, ends_removed, hunt_of_each, long_timeout_client, no_node_panicked,
    until, with_node,
};

/// Replaces node 3 with node 6, and checks that each replica has moved once, and to that node.
async fn replace_directly(cluster: &mut Cluster, settings: Settings<'_>) {
    // The new node is not ready until it has copied partition 0.
    fill_hunts(cluster, &hunt_of_each(cluster.partitions())[..1], 10).await;
    let (before, earlier) = (settled(cluster).await, decisions(cluster));
    let all = cluster.endpoints();
    let new = start_node(cluster, 6, settings).await;
    with_node(&all, "--timeout 120s member replace 3", &new)
        .await
        .done();
    ends_removed(cluster, 3).await;

    let after = settled(cluster).await;
    for (old, new) in voters(&before).into_iter().zip(voters(&after)) {
        assert_eq!(old.contains(&3), new.contains(&6), "{before:#?} {after:#?}");
    }
    assert_eq!(
        decided_since(cluster, &earlier),
        direct_moves(&before, &after)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all placement"]
async fn member_replace_moves_each_replica_once_without_zones() {
    replace_directly(&mut start_placed(4, 4, &[]).await, &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all placement"]
async fn member_replace_moves_each_replica_once_and_keeps_the_zones_spread() {
    let zones = ["a", "b", "c", "a", "b"].map(|zone| [(ZONE, zone)]);
    let mut cluster = start_placed(5, 3, &zones.each_ref().map(|it| &it[..])).await;
    replace_directly(&mut cluster, &[(ZONE, "c")]).await;

    // No zone has a majority of five replicas that are spread as two, two and one.
    let all = cluster.endpoints();
    ask(&all, "placement set --replicas 5").await.done();
    let shown = ask(&all, "placement show --wait --timeout 2m").await.done();
    assert_eq!(shown["warnings"], json!([]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all placement"]
async fn a_removal_needs_live_nodes_yields_to_healing_and_can_be_cancelled() {
    let mut cluster = start_placed(4, 4, &[]).await;
    let (client, all) = (long_timeout_client(&cluster), cluster.endpoints());

    // The healing delay is far from over.
    cluster.node(4).kill().await.expect("killed");
    let shown = ask(&all[..1], "placement show").await.done();
    assert_ne!(shown["state"], "done", "before any hello has been missed");
    for id in 1..=3 {
        shown_so(&cluster, id, "a silent node", |it| silence(it, 4).is_some()).await;
    }
    ask(&all, "member remove 3 --timeout 30s")
        .await
        .refused("TOO_FEW_NODES");
    cluster.node(4).start().expect("started again");
    settled_so(&cluster, |it| silence(it, 4).is_none()).await;

    // A drained node takes no replica, so node 3 keeps the one that node 1 lacks.
    ask(&all, &format!("node drain --node {}", all[0]))
        .await
        .done();
    let drained = async || {
        client.members().await.ok()?.members[0]
            .draining
            .then_some(())
    };
    until(&cluster, "a drained node", drained).await;
    let removal = start_remove_command(&cluster, 3).await;
    shown_so(&cluster, 2, "the other moves", |it| share(it, 3) == 1).await;

    // Only the leaving node can take the place of node 4 in the other three partitions.
    cluster.node(4).kill().await.expect("killed");
    place(&cluster, Some(HEAL_AFTER)).await;
    shown_so(&cluster, 2, "healing onto node 3", |it| share(it, 3) == 4).await;
    ask(&all, &format!("node undrain --node {}", all[0]))
        .await
        .done();
    shown_so(&cluster, 2, "the healing", |it| {
        voters(it) == [[1, 2, 3]; 4]
    })
    .await;

    assert!(!removal.is_finished());
    let cancel = "member remove 3 --cancel";
    assert_eq!(ask(&all, cancel).await.done()["already_done"], false);
    let ended = tokio::time::timeout(SETTLES_WITHIN, removal).await;
    ended
        .expect("in time")
        .expect("no panic")
        .failed(3, "cancel");
    assert_eq!(ask(&all, cancel).await.done()["already_done"], true);
    settled_so(&cluster, |it| it.nodes.iter().all(|node| !node.leaving)).await;

    // The dead member is no reason for `--force`.
    ask(&all, "pool add late --partitions 1 --timeout 1m")
        .await
        .done_saying("node 4");
    settled_so(&cluster, |it| voters(it) == [[1, 2, 3]; 5]).await;
    no_node_panicked(&cluster);
}

/// Replaces node 3 with a node 4 that has its addresses and an empty data directory.
async fn replace_lost_disk(mut cluster: Cluster) {
    let load = Load::start(&cluster, 1).await;
    load.progress(&cluster, 20).await;
    let lost = cluster.remove(3).await.expect("killed").expect("a node");
    let spec = NodeSpec {
        id: 4,
        dir: cluster.dir().join("node4"),
        ..lost.spec().clone()
    };
    cluster.prepare_spec(spec, LONG_TIMERS).expect("files");
    let new = start_node(&mut cluster, 4, &[]).await;
    with_node(
        &cluster.endpoints(),
        "--timeout 120s member replace 3",
        &new,
    )
    .await
    .done();
    let members = long_timeout_client(&cluster)
        .members()
        .await
        .expect("listed")
        .members;
    assert_eq!(
        Vec::from_iter(members.iter().map(|it| it.node_id)),
        [1, 2, 4]
    );

    // The new node has to vote in every partition for the load to go on.
    cluster.node(1).kill().await.expect("killed");
    load.progress(&cluster, 20).await;
    load.check(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all placement"]
async fn a_lost_disk_is_replaced_at_the_same_address_among_three_placed_nodes() {
    replace_lost_disk(start_placed(3, 2, &[]).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all placement"]
async fn a_lost_disk_is_replaced_at_the_same_address_without_placement() {
    replace_lost_disk(start_unplaced(3, 2, &[]).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all placement"]
async fn a_cluster_that_grows_with_one_replica_warns_and_moves_nothing() {
    let mut cluster = start_unplaced(1, 3, &[]).await;
    let first = cluster.endpoints();
    ask(&first, "placement set --replicas 1").await.done();
    let new = start_node(&mut cluster, 2, &[]).await;
    with_node(&first, "member add", &new)
        .await
        .done_saying("replica");
    add_node(&mut cluster, 3, &[]).await;
    reports_under_replication(&cluster).await;
    assert_eq!(voters(&settled(&cluster).await), [[1]; 3]);

    place(&cluster, None).await;
    settled_so(&cluster, |it| voters(it) == [[1, 2, 3]; 3]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all placement"]
async fn placement_show_waits_for_a_new_node_and_its_replicas() {
    let mut cluster = start_placed(3, 4, &[]).await;
    let old = cluster.endpoints();
    // No move can begin during the five seconds that the new node needs for partition 0.
    fill_hunts(&cluster, &hunt_of_each(4)[..1], 16).await;
    add_node_behind_relay(&mut cluster, 4, &[], watch::channel(SLOW_LINK).1).await;
    let shown = ask(&old, "placement show --wait --timeout 2m").await.done();
    assert_eq!(shown["nodes"][3]["replicas"], 3, "{shown:#}");
}
