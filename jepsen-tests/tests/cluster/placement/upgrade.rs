//! A rolling upgrade of a cluster that the previous release has placed.

use huntlog_machine::LATEST_LEVEL;

use super::observe::{share, voters};
use super::{HEAL_AFTER, check_load, place, settled, settled_so};
use crate::support::{
    Load, ask, prepare_release, previous_release, start_nodes, until, upgrade_node,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all upgrade"]
async fn a_placed_cluster_keeps_its_replicas_through_an_upgrade_and_then_heals() {
    let mut cluster = prepare_release(previous_release(), 4, 4);
    start_nodes(&mut cluster).await;
    let load = Load::start(&cluster, 2).await;
    load.progress(&cluster, 50).await;
    place(&cluster, None).await;
    let placed = settled(&cluster).await;

    for id in 1..=4 {
        match id % 2 {
            0 => drop(cluster.node(id).stop().await.expect("stopped")),
            _ => cluster.node(id).kill().await.expect("killed"),
        }
        load.progress(&cluster, 20).await;
        upgrade_node(&mut cluster, id).await;
        // The leader of partition 0 is the planner, so this hands that role to either release.
        let planner = cluster.leader_of(0).await.expect("a leader");
        cluster.node(planner).kill().await.expect("killed");
        load.progress(&cluster, 20).await;
        start_nodes(&mut cluster).await;
        assert_eq!(voters(&settled(&cluster).await), voters(&placed), "{id}");
    }

    let finalized = async || {
        let answer = ask(&cluster.endpoints(), "cluster finalize").await;
        (answer.status == 0).then_some(())
    };
    until(&cluster, "finalize", finalized).await;
    for id in 1..=4 {
        let raised = async || {
            let mut partitions = cluster.status(id).await?.partitions.into_iter();
            (partitions.all(|it| it.feature_level == LATEST_LEVEL)).then_some(())
        };
        until(&cluster, "the new level", raised).await;
    }

    // Healing brings back partitions whose dormant replicas the previous release has left.
    place(&cluster, Some(HEAL_AFTER)).await;
    cluster.node(4).kill().await.expect("killed");
    settled_so(&cluster, |it| share(it, 4) == 0).await;
    start_nodes(&mut cluster).await;
    settled_so(&cluster, |it| share(it, 4) == 3).await;
    check_load(&cluster, load).await;
}
