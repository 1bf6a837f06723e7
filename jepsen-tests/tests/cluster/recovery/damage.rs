//! A damaged source yields everything in it that is intact.

use std::fs;
use std::path::{Path, PathBuf};

use huntlog_jepsen::Cluster;

use super::stored::files;
use super::{
    add_pool, back_up, cut_offsets, dry_run, ends_of, events, flip, lost, now, play, play_in_each,
    restored, source_of, verify,
};
use crate::support::{copy_dir, long_timeout_client, start_nodes};

/// Starts a node with two partitions and a pool of one, and returns a path for its backup.
async fn start_with_pool() -> (Cluster, PathBuf) {
    let cluster = Cluster::start_partitioned(1, 2).await.expect("a cluster");
    add_pool(&cluster, "1").await;
    play_everywhere(&cluster, "first").await;
    let backup = cluster.dir().join("backup");
    (cluster, backup)
}

async fn play_everywhere(cluster: &Cluster, name: &str) {
    play_in_each(cluster, name).await;
    play(cluster, &format!("@late/{name}")).await;
}

/// Copies the files of `from` whose names end in `suffix`.
fn copy_files(from: &Path, to: &Path, suffix: &str) {
    for (path, (_, bytes)) in files(from) {
        let name = path.file_name().expect("a file");
        if name.to_string_lossy().ends_with(suffix) {
            fs::write(to.join(name), bytes).expect("written");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_copy_restores_to_its_previous_state() {
    let (cluster, backup) = start_with_pool().await;
    let (previous, time) = (ends_of(&events(&cluster).await), now());
    back_up(&cluster, &backup, &[]).await.done();
    let [manifest_first, manifest_last] = ["first", "last"].map(|it| cluster.dir().join(it));
    copy_dir(&backup, &manifest_first);
    copy_dir(&backup, &manifest_last);
    play_everywhere(&cluster, "second").await;
    back_up(&cluster, &backup, &[]).await.done();

    copy_files(&backup, &manifest_last, ".segment");
    assert_eq!(cut_offsets(&verify(&manifest_last).await.done()), previous);

    copy_files(&backup, &manifest_first, "backup.json");
    verify(&manifest_first).await.failed(5, "--accept-loss");
    let plan = dry_run(&[&manifest_first], &["--to-time", &time]).await;
    assert_eq!(cut_offsets(&plan.done()), previous);
    // The spare manifest is the next file by name.
    for suffix in ["backup.json", "backup.spare.json"] {
        copy_files(&backup, &manifest_first, suffix);
        let plan = dry_run(&[&manifest_first], &["--accept-loss"]).await.done();
        assert_eq!(cut_offsets(&plan), previous);
        assert_eq!(lost(&plan), [0, 1, 2]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flipped_bit_in_partition_0_affects_no_other_partition() {
    let (cluster, backup) = start_with_pool().await;
    back_up(&cluster, &backup, &[]).await.done();
    let mut expected = events(&cluster).await;
    let other = cluster.dir().join("other");
    copy_dir(&backup, &other);
    flip(&backup.join("p0-000001.segment"), 100);
    flip(&other.join("p1-000001.segment"), 100);

    // Each copy makes up for the other's damage.
    let plan = dry_run(&[&backup, &other], &[]).await.done();
    assert_eq!(cut_offsets(&plan), ends_of(&expected));
    assert_eq!(source_of(&plan, 0), other);
    assert_eq!(source_of(&plan, 1), backup);

    verify(&backup).await.failed(5, "--accept-loss");
    let (new, plan) = restored(2, &[&backup], &["--accept-loss"]).await;
    assert_eq!(lost(&plan), [0]);
    expected[0].clear();
    assert!(events(&new).await == expected);
    play_everywhere(&new, "second").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_file_affects_no_other_partition() {
    let (cluster, backup) = start_with_pool().await;
    back_up(&cluster, &backup, &[]).await.done();
    let (manifest, aside) = (backup.join("backup.json"), cluster.dir().join("aside"));
    fs::rename(&manifest, &aside).expect("moved");
    verify(&backup).await.failed(5, "--accept-loss");
    let plan = dry_run(&[&backup], &["--accept-loss"]).await.done();
    assert_eq!(cut_offsets(&plan), ends_of(&events(&cluster).await));
    fs::rename(&aside, &manifest).expect("moved");

    // The next run still extends the partitions after the damaged one.
    fs::remove_file(backup.join("p1-000001.segment")).expect("removed");
    play_everywhere(&cluster, "second").await;
    back_up(&cluster, &backup, &[]).await.refused("partition 1");
    let ends = ends_of(&events(&cluster).await);
    let plan = dry_run(&[&backup], &["--accept-loss"]).await.done();
    assert_eq!(cut_offsets(&plan), [ends[0], 0, ends[2]]);
    assert_eq!(lost(&plan), [1]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all recovery"]
async fn a_directory_with_a_damaged_segment_is_kept_up_to_the_damage() {
    let mut cluster = Cluster::prepare(1, "").expect("files");
    let mut logs = Vec::new();
    for hunt in ["first", "second"] {
        start_nodes(&mut cluster).await;
        play(&cluster, hunt).await;
        logs.push(events(&cluster).await.remove(0));
        // The second snapshot is from after the damage, and must not take the events' place.
        let taken = long_timeout_client(&cluster).take_snapshot().await;
        taken.expect("a snapshot");
        cluster.node(1).stop().await.expect("stopped");
    }
    // Each start begins a segment.
    let found = cluster.node(1).inspect().await.expect("inspected");
    let used_bytes = found["segments"][1]["used_bytes"].as_u64().expect("a size");
    let data_dir = cluster.node(1).spec().data_dir();
    let segment = data_dir.join("segments/00000000000000000002.segment");
    flip(&segment, used_bytes / 2);
    let before = files(&data_dir);

    verify(&data_dir).await.failed(5, "--accept-loss");
    let (new, plan) = restored(1, &[&data_dir], &["--accept-loss"]).await;
    assert_eq!(lost(&plan), [0]);
    let kept = events(&new).await.remove(0);
    assert!(kept.starts_with(&logs[0]) && logs[1].starts_with(&kept));
    assert!(kept.len() < logs[1].len());
    assert!(files(&data_dir) == before);
}
