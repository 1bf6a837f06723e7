//! A copy needs room on its target's disk (I35).

use std::fs;
use std::time::Duration;

use huntlog_jepsen::LoopDisk;
use tokio::sync::watch;

use super::observe::{blocked_by, decided_since, decisions, shown_so, voters};
use super::{
    HEAL_AFTER, POOLS, SETTLES_WITHIN, SLOW_LINK, add_node_behind_relay, fill_hunts, place,
    settled, settled_so, start_placed,
};
use crate::support::{
    Acknowledged, LONG_TIMERS, ask, check_all_nodes, hunt_of_each, metric_of, no_node_panicked,
    require, until, until_within,
};

/// The free space that a copy has to leave.
const RESERVE_BYTES: u64 = 1 << 30;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all placement"]
async fn a_copy_starts_only_if_it_fits_and_stops_when_space_runs_out() {
    require(LoopDisk::unavailable());
    let mut cluster = start_placed(3, 2, &[]).await;
    let all = cluster.endpoints();
    fill_hunts(&cluster, &hunt_of_each(2)[1..], 32).await;

    // Node 4 is dedicated, so only healing gives it replicas.
    let spare = cluster.prepare_node(4, LONG_TIMERS).expect("files").clone();
    cluster.add_disk(4, 2 << 30).expect("a disk");
    let (delay, delayed) = watch::channel(Duration::ZERO);
    add_node_behind_relay(&mut cluster, 4, &[(POOLS, "pos")], delayed).await;
    place(&cluster, Some(HEAL_AFTER)).await;
    settled(&cluster).await;
    let stored_megabytes = async || metric_of(&spare, "huntlog_storage_segments_bytes").await / 1e6;

    // Partition 0 fits, and partition 1 does not.
    let earlier = decisions(&cluster);
    let ballast = cluster
        .disk(4)
        .fill(RESERVE_BYTES + (16 << 20))
        .expect("filled");
    cluster.node(3).kill().await.expect("killed");
    shown_so(&cluster, 1, "the healing of partition 0", |it| {
        voters(it)[0] == [1, 2, 4]
    })
    .await;
    blocked_by(&cluster, 1, "disk").await;
    ask(&all, "placement show --wait --timeout 1m")
        .await
        .failed(3, "disk");
    assert_eq!(
        Vec::from_iter(decided_since(&cluster, &earlier)),
        ["partition 0: move a replica from node 3 to node 4"]
    );
    assert!(stored_megabytes().await < 1.0);

    // The copy needs ten seconds on the slow link, so the disk is filled long before it can end.
    delay.send_replace(SLOW_LINK);
    fs::remove_file(&ballast).expect("removed");
    let copying = async || (stored_megabytes().await > 2.0).then_some(());
    until_within(&cluster, SETTLES_WITHIN, "a copy", copying).await;
    cluster.disk(4).fill(RESERVE_BYTES / 2).expect("filled");
    blocked_by(&cluster, 1, "disk").await;
    let given_up = async || {
        let leader = cluster.leader_of(1).await.ok()?;
        let members = cluster.replica(leader, 1).await?.members;
        members.iter().all(|it| it.node_id != 4).then_some(())
    };
    until(&cluster, "the end of the copy", given_up).await;
    assert!(stored_megabytes().await < 30.0);

    delay.send_replace(Duration::ZERO);
    fs::remove_file(&ballast).expect("removed");
    settled_so(&cluster, |it| voters(it) == [[1, 2, 4]; 2]).await;
    check_all_nodes(&cluster, &Acknowledged::new()).await;
    no_node_panicked(&cluster);
}
