//! Transfers, snapshots, restarts and changes of the members reach every partition under load.

use std::collections::BTreeMap;

use huntlog_jepsen::Cluster;

use super::{ROUNDS, SESSIONS, check_load, start_three, with_4_and_12};
use crate::support::{
    Answer, LONG_TIMERS, Load, ask, check_all_nodes, ends_removed, start_nodes, start_waiting_with,
    until, with_node,
};

with_4_and_12!(transfers_snapshots_and_a_restart_of_all_lose_nothing);
async fn transfers_snapshots_and_a_restart_of_all_lose_nothing(partitions: u32) {
    let mut cluster = start_three(partitions, 0).await;
    let endpoints = cluster.endpoints();
    let load = Load::start(&cluster, SESSIONS).await;
    load.progress(&cluster, ROUNDS).await;
    for partition in 0..partitions {
        let to = cluster.leader_of(partition).await.expect("a leader") % 3 + 1;
        let transfer = format!("leader transfer --partition={partition} --to={to}");
        ask(&endpoints, &transfer).await.done();
        assert_eq!(cluster.leader_of(partition).await.expect("a leader"), to);
    }

    // Node 1 starts again from snapshots, node 2 from one snapshot, node 3 from its log alone.
    ask(&endpoints[..1], "snapshot").await.done();
    ask(&endpoints[1..2], "snapshot --partition=1").await.done();
    load.progress(&cluster, ROUNDS).await;
    for node in cluster.nodes_mut() {
        node.kill().await.expect("killed");
    }
    for (node, snapshots) in cluster.nodes().iter().zip([partitions, 1, 0]) {
        let found = node.inspect().await.expect("readable");
        let list = |key: &str| found[key].as_array().expect("a list");
        assert_eq!(list("partitions").len(), partitions as usize, "{found:#}");
        assert_eq!(list("snapshots").len(), snapshots as usize, "{found:#}");
        assert!(
            list("findings")
                .iter()
                .all(|it| it["severity"] != "refused"),
            "{found:#}"
        );
    }
    start_nodes(&mut cluster).await;
    check_load(&cluster, load).await;
}

/// Repeats a change while it is unfinished. Then expects node 3 to learn of these `members` in
/// every partition, each with whether it votes.
async fn change_members(
    cluster: &Cluster,
    members: &BTreeMap<u64, bool>,
    change: impl AsyncFn() -> Answer,
) {
    let finished = async || Some(change().await).filter(|it| !it.is_unfinished());
    until(cluster, "a finished change", finished).await.done();
    let followed = async || {
        let replicas = cluster.status(3).await?.partitions;
        let mut known = replicas.iter().map(|replica| {
            BTreeMap::from_iter(replica.members.iter().map(|it| (it.node_id, it.voter)))
        });
        known.all(|it| it == *members).then_some(())
    };
    until(cluster, "the members in all partitions", followed).await;
}

with_4_and_12!(a_cluster_grows_to_four_voters_and_shrinks_to_one);
async fn a_cluster_grows_to_four_voters_and_shrinks_to_one(partitions: u32) {
    let mut cluster = start_three(partitions, 1).await;
    let staying = cluster.endpoints().split_off(2);
    let load = Load::start(&cluster, SESSIONS).await;
    load.progress(&cluster, ROUNDS).await;
    let new = start_waiting_with(&mut cluster, 4, LONG_TIMERS).await;
    let mut members = BTreeMap::from([(1, true), (2, true), (3, true), (4, false)]);
    change_members(&cluster, &members, async || {
        with_node(&staying, "member add", &new).await
    })
    .await;
    members.insert(4, true);
    change_members(&cluster, &members, async || {
        ask(&staying, "member promote 4").await
    })
    .await;
    load.progress(&cluster, ROUNDS).await;
    let mut acknowledged = load.finish().await;
    check_all_nodes(&cluster, &acknowledged).await;

    // In the last step, every partition needs the vote of the node that leaves.
    let load = Load::start(&cluster, SESSIONS).await;
    for id in [1, 2, 4] {
        members.remove(&id);
        let remove = async || ask(&staying, &format!("member remove {id}")).await;
        change_members(&cluster, &members, remove).await;
        ends_removed(&mut cluster, id).await;
        load.progress(&cluster, ROUNDS).await;
    }
    acknowledged.extend(load.finish().await);
    check_all_nodes(&cluster, &acknowledged).await;
}
