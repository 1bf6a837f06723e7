//! Recovery of a placed cluster from the directories of its surviving nodes.

use std::fs;
use std::path::PathBuf;

use huntlog_jepsen::Cluster;

use super::writers::Writers;
use super::{
    assert_reaches, back_up, cut_offsets, dry_run, ends_of, events, lost, play_in_each, replicated,
    restored, source_of, verify,
};
use crate::placement::{place, settled, start_placed, start_unplaced};
use crate::support::until;

const ALL: &[usize] = &[0, 1, 2, 3];
/// The partitions that keep their quorum without nodes 4 and 5.
const HEALTHY: &[usize] = &[0, 2, 3];

/// Starts five nodes under load, and returns the path of an early backup too.
async fn start_loaded() -> (Cluster, Writers, PathBuf) {
    let cluster = start_placed(5, 4, &[]).await;
    for it in settled(&cluster).await.partitions {
        let doomed = it.voter_ids.iter().filter(|id| **id > 3).count();
        assert_eq!(doomed == 2, it.partition == 1, "{it:?}");
    }
    let writers = Writers::start(&cluster).await;
    let backup = cluster.dir().join("backup");
    back_up(&cluster, &backup, &[]).await.done();
    (cluster, writers, backup)
}

/// Returns ends that every replica proves to be committed, since it has later entries.
async fn proven_ends(cluster: &Cluster, writers: &Writers) -> Vec<u64> {
    let proven = writers.progress(cluster, ALL).await;
    replicated(cluster, &writers.progress(cluster, ALL).await).await;
    proven
}

fn data_dirs(cluster: &Cluster) -> Vec<PathBuf> {
    Vec::from_iter(cluster.nodes().iter().map(|it| it.spec().data_dir()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all recovery"]
async fn killed_survivors_without_an_index_restore_their_committed_entries() {
    let (mut cluster, writers, backup) = start_loaded().await;
    let before = events(&cluster).await;
    let proven = proven_ends(&cluster, &writers).await;
    let placement = settled(&cluster).await.partitions;
    for node in cluster.nodes_mut() {
        node.kill().await.expect("killed");
    }
    let acknowledged = writers.ends();
    drop(writers);
    let dirs = data_dirs(&cluster);
    for dir in &dirs {
        fs::remove_dir_all(dir.join("index")).expect("removed");
    }
    assert_reaches(&dry_run(&dirs, &[]).await.done(), &acknowledged);

    let (new, plan) = restored(4, &[&backup, &dirs[0], &dirs[1], &dirs[2]], &[]).await;
    assert_reaches(&plan, &proven);
    let after = events(&new).await;
    assert_eq!(ends_of(&after), cut_offsets(&plan));
    for (partition, placed) in placement.iter().enumerate() {
        assert!(after[partition].starts_with(&before[partition]));
        let source = source_of(&plan, partition);
        let mut hosts = (1..)
            .zip(&dirs)
            .filter(|it| placed.voter_ids.contains(&it.0));
        assert!(hosts.any(|(_, dir)| dir == source), "{plan:#}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all recovery"]
async fn an_unreadable_partition_does_not_keep_the_others_out_of_a_backup() {
    let (mut cluster, writers, _) = start_loaded().await;
    let mut proven = proven_ends(&cluster, &writers).await;
    drop(writers);
    for id in [4, 5, 1] {
        cluster.node(id).kill().await.expect("killed");
    }
    // Without its index or a leader, the last replica of partition 1 cannot finish starting.
    fs::remove_dir_all(data_dirs(&cluster)[0].join("index")).expect("removed");
    cluster.node(1).start().expect("started");
    let rejoined = async || cluster.replica(1, 0).await.filter(|it| it.ready);
    until(&cluster, "node 1", rejoined).await;

    let stale = cluster.dir().join("stale");
    let failed = back_up(&cluster, &stale, &["--stale", "--timeout", "5s"]).await;
    failed.unavailable("partition 1");
    let plan = dry_run(&[&stale], &["--accept-loss"]).await.done();
    assert_eq!(lost(&plan), [1]);
    proven[1] = 0;
    assert_reaches(&plan, &proven);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all recovery"]
async fn the_documented_recovery_keeps_writes_acknowledged_until_the_nodes_stop() {
    let (mut cluster, writers, backup) = start_loaded().await;
    let proven = proven_ends(&cluster, &writers).await;
    for id in [4, 5] {
        cluster.node(id).kill().await.expect("killed");
    }
    writers.progress(&cluster, HEALTHY).await;
    let stale = back_up(&cluster, &cluster.dir().join("stale"), &["--stale"]).await;
    stale.done_saying("0, 2, 3 still have a quorum");
    writers.progress(&cluster, HEALTHY).await;
    for id in 1..=3 {
        cluster.node(id).stop().await.expect("stopped");
    }

    let dirs = data_dirs(&cluster);
    let (new, plan) = restored(4, &[&dirs[0], &dirs[1], &dirs[2], &backup], &[]).await;
    let mut acknowledged = writers.ends();
    // The last batches of partition 1 may have been only on the lost nodes.
    acknowledged[1] = proven[1];
    assert_reaches(&plan, &acknowledged);
    assert_eq!(ends_of(&events(&new).await), cut_offsets(&plan));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all recovery"]
async fn a_dormant_replica_wins_over_an_older_backup_and_alone_needs_accept_loss() {
    let mut cluster = start_unplaced(4, 2, &[]).await;
    let backup = cluster.dir().join("backup");
    back_up(&cluster, &backup, &[]).await.done();
    play_in_each(&cluster, "first").await;
    let at_move = ends_of(&events(&cluster).await);
    replicated(&cluster, &at_move).await;
    place(&cluster, None).await;
    let hosts = settled(&cluster).await.partitions.remove(1).voter_ids;
    play_in_each(&cluster, "second").await;
    let at_end = ends_of(&events(&cluster).await);
    replicated(&cluster, &at_end).await;
    for node in cluster.nodes_mut() {
        node.stop().await.expect("stopped");
    }
    let former = (1..=4).find(|id| !hosts.contains(id));
    let dormant = cluster
        .node(former.expect("three of four"))
        .spec()
        .data_dir();
    let current = cluster.node(hosts[0]).spec().data_dir();

    let plan = dry_run(&[&backup, &dormant], &[]).await.done();
    assert_eq!(source_of(&plan, 1), dormant);
    assert_eq!(cut_offsets(&plan), [at_end[0], at_move[1]]);
    let plan = dry_run(&[&dormant, &current, &backup], &[]).await.done();
    assert_eq!(source_of(&plan, 1), current);
    assert_eq!(cut_offsets(&plan), at_end);

    verify(&dormant).await.failed(5, "--accept-loss");
    let plan = dry_run(&[&dormant], &["--accept-loss"]).await.done();
    assert_eq!(lost(&plan), [1]);
    assert_eq!(cut_offsets(&plan), [at_end[0], at_move[1]]);
}
