//! Three disks of 400 MB.

use std::fs;
use std::os::unix::fs::symlink;

use huntlog_client::proto::ErrorReason;
use huntlog_jepsen::LoopDisk;
use tokio::time::Instant;

use super::growth::{Growth, refusal_of};
use super::{PATIENCE, Small, position};
use crate::support::{end_offset, ended, prepare, require, until_within};

/// The exit status of a node that lacks room on its disk.
const LACKING: i32 = 3;

impl Small {
    /// Starts a cluster whose snapshots take about 10 MB.
    async fn on_disks() -> Self {
        require(LoopDisk::unavailable());
        let mut cluster = prepare(3, 1, "");
        for id in 1..=3 {
            cluster.add_disk(id, 400_000_000).expect("a disk");
        }
        let mut small = Self::start(cluster, Vec::new()).await;
        small.create_crowds().await;
        assert_eq!(small.grow(Growth::Players, 125, &[]).await, None);
        small
    }

    pub(super) fn set_retention(&mut self) {
        for node in self.cluster.nodes_mut() {
            node.set_env("HUNTLOG_RETENTION__MAX_BYTES", "134217728");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all memory"]
async fn events_fill_the_disks_until_retention_is_set() {
    let mut small = Small::on_disks().await;
    let refusal = small.fill(Growth::Events).await;
    small
        .check_full(&refusal, "disk", "retention.max_bytes")
        .await;
    let ticket = small.old_session.append_batch(position()).await;
    let error = ticket.expect("room").await.expect_err("it needs the disk");
    assert_eq!(refusal_of(&error).reason, ErrorReason::NoRoom);

    // A supervisor restarts nodes while producers still send.
    for _ in 0..5 {
        small.restart_all().await;
        small.grow(Growth::Events, u64::MAX, &[]).await;
    }
    small.set_retention();
    small.restart_all().await;
    small.check_recovery().await;

    // With retention, the disks take several times their size.
    let goal = end_offset(&small.cluster).await + 400_000;
    let began = Instant::now();
    while end_offset(&small.cluster).await < goal {
        assert!(began.elapsed() < PATIENCE, "retention frees too little");
        if let Some(refusal) = small.grow(Growth::Events, 200, &[]).await {
            tokio::time::sleep(refusal.retry_after.expect("a delay")).await;
        }
    }
    small.check_recovery().await;
}

/// Follows the manual's step for a node that has neither free space nor a reserve.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all memory"]
async fn nodes_with_spent_reserves_start_once_a_segment_is_moved_away() {
    let mut small = Small::on_disks().await;
    small.grow(Growth::Events, u64::MAX, &[]).await;
    let elsewhere = tempfile::tempdir().expect("a directory");
    let mut links = Vec::new();
    let mut ballasts = Vec::new();
    for id in 1..=3 {
        small.cluster.node(id).kill().await.expect("killed");
        let data_dir = small.cluster.node(id).spec().data_dir();
        fs::remove_file(data_dir.join("reserve")).expect("removed");
        ballasts.push(small.cluster.disk(id).fill(64 << 10).expect("filled"));
        small.cluster.node(id).start().expect("started");
        assert_eq!(ended(small.cluster.node(id)).await, LACKING);

        let oldest = data_dir.join("segments/00000000000000000001.segment");
        let moved = elsewhere.path().join(id.to_string());
        fs::copy(&oldest, &moved).expect("copied");
        fs::remove_file(&oldest).expect("removed");
        symlink(&moved, &oldest).expect("linked");
        links.push(oldest);
    }
    small.set_retention();
    small.restart_all().await;
    let are_gone = async || (!links.iter().any(|it| it.is_symlink())).then_some(());
    until_within(
        &small.cluster,
        PATIENCE,
        "the deletion of the links",
        are_gone,
    )
    .await;
    // The ballast stands for further segments, which retention would have deleted too.
    for ballast in ballasts {
        fs::remove_file(ballast).expect("removed");
    }
    small.check_recovery().await;
}
