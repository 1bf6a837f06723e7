//! Replicas that make no progress are healed, although their nodes respond.

use huntlog_jepsen::LoopDisk;

use super::observe::{blocked_by, reports_under_replication, share, shown_so, voters};
use super::{BALANCE_OFF, HEAL_AFTER, add_node, place, settled, settled_so, start_placed};
use crate::support::{
    Acknowledged, LONG_TIMERS, ask, check_all_nodes, each_event, hunt_of_each, long_timeout_client,
    make_node_3_differ, no_node_panicked, open_hunts, prepare, require, start_nodes,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all placement"]
async fn a_node_whose_disk_hangs_is_reported_and_healed_once_there_is_a_spare() {
    require(LoopDisk::unavailable());
    let mut cluster = prepare(3, 3, LONG_TIMERS);
    cluster.add_disk(3, 2 << 30).expect("a disk");
    start_nodes(&mut cluster).await;
    place(&cluster, Some(HEAL_AFTER)).await;
    settled(&cluster).await;
    let working = &cluster.endpoints()[..2];

    // Only partition 1 is written to, so partition 2 shows no lag.
    cluster.disk(3).freeze().expect("frozen");
    open_hunts(&long_timeout_client(&cluster), &hunt_of_each(3)[1..2]).await;
    for partition in 0..3 {
        let shown = blocked_by(&cluster, partition, "disk").await;
        assert!(
            shown.partitions[partition].blocked.contains("node 3"),
            "{shown:#?}"
        );
    }
    reports_under_replication(&cluster).await;
    ask(working, "placement show --wait --timeout 1m")
        .await
        .failed(3, "node 3");

    add_node(&mut cluster, 4, &[]).await;
    shown_so(&cluster, 1, "the healing", |it| {
        voters(it) == [[1, 2, 4]; 3]
    })
    .await;

    cluster.disk(3).thaw().expect("thawed");
    settled_so(&cluster, |it| share(it, 3) == 2).await;
    check_all_nodes(&cluster, &Acknowledged::new()).await;
    no_node_panicked(&cluster);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all placement"]
async fn a_quarantined_replica_is_reported_and_healed_once_there_is_a_spare() {
    let mut cluster = start_placed(3, 2, &[&[BALANCE_OFF][..]; 3]).await;
    open_hunts(&long_timeout_client(&cluster), &hunt_of_each(2)).await;
    make_node_3_differ(&mut cluster, 1).await;
    place(&cluster, Some(HEAL_AFTER)).await;
    let shown = blocked_by(&cluster, 1, "quarantine").await;
    assert!(shown.partitions[1].blocked.contains("node 3"), "{shown:#?}");
    reports_under_replication(&cluster).await;

    // The new node gets the wrong digest with the log, and has to ignore it as nodes 1 and 2 do.
    let trusting = [
        ("HUNTLOG_RAFT__IGNORE_DIGESTS_THROUGH", "999999"),
        ("HUNTLOG_RAFT__IGNORE_DIGESTS_PARTITION", "1"),
    ];
    add_node(&mut cluster, 4, &trusting).await;
    shown_so(&cluster, 1, "the healing", |it| voters(it)[1] == [1, 2, 4]).await;
    let mut offsets = Vec::new();
    let read = each_event(&cluster, 4, 1, 0..2, |event| offsets.push(event.offset));
    read.await.expect("read");
    assert_eq!(offsets, [0, 1]);
}
