//! A directory of generations starts new backups by itself, and deletes old ones.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use huntlog_backup::{Directory, FileKind, Manifest, entry_id};
use huntlog_jepsen::Cluster;
use huntlog_machine::{EncodedCommand, EntryBuilder};
use huntlog_proto::v1::LogEntries;
use prost::Message as _;

use super::stored::{RETENTION, delete_history, files};
use super::{
    back_up, backup_time, cut_offset, dry_run, flip, now, play, restored, source_of, text, verify,
};
use crate::support::{end_offset, start_cluster, until};

const KEEP: &[&str] = &["--keep", "2"];
const ROTATE: &[&str] = &["--keep", "2", "--generation-age", "0s"];

/// Backs up, and returns the directory that was written and the generations that were deleted.
async fn run(cluster: &Cluster, dir: &Path, flags: &[&str]) -> (PathBuf, Vec<PathBuf>) {
    let mut done = back_up(cluster, dir, flags).await.done();
    let deleted = serde_json::from_value(done["deleted_generations"].take());
    let mut deleted: Vec<PathBuf> = deleted.expect("paths");
    deleted.sort();
    assert!(deleted.iter().all(|it| !it.exists()));
    (done["directory"].as_str().expect("a path").into(), deleted)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn generations_rotate_by_age_and_the_last_verified_one_is_kept() {
    let cluster = Cluster::start(1).await.expect("a cluster");
    let dir = cluster.dir().join("backups");
    let (first, _) = run(&cluster, &dir, KEEP).await;
    assert!(text(&first).starts_with(text(&dir.join("000001-"))));
    for flags in [KEEP, &[]] {
        assert_eq!(run(&cluster, &dir, flags).await.0, first);
    }
    tokio::time::sleep(Duration::from_millis(1_100)).await;
    let (second, deleted) = run(&cluster, &dir, &["--keep=2", "--generation-age=1s"]).await;
    assert!(second > first && deleted.is_empty());

    dry_run(&[&dir], &["--record"]).await.done();
    let (third, deleted) = run(&cluster, &dir, ROTATE).await;
    assert_eq!(deleted, [first]);
    let (fourth, deleted) = run(&cluster, &dir, ROTATE).await;
    assert!(deleted.is_empty());
    let (fifth, deleted) = run(&cluster, &dir, ROTATE).await;
    assert_eq!(deleted, [third]);

    let plan = verify(&dir).await.done();
    assert_eq!(source_of(&plan, 0), fifth);
    let listed = plan["generations"].as_array().expect("a list");
    assert_eq!(listed.len(), 3);
    for path in [&second, &fourth, &fifth] {
        let found = listed.iter().find(|it| it["path"] == text(path));
        let found = found.expect("listed");
        assert_eq!(found["cluster_id"], plan["parent_cluster_id"]);
        assert_eq!(found["verification"] == "passed", *path == second);
        assert!(found["started_ms"].is_u64() && found["complete_until_ms"].is_u64());
    }

    dry_run(&[&dir], &["--record"]).await.done();
    assert_eq!(run(&cluster, &dir, ROTATE).await.1, [second, fourth]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_generation_is_followed_by_a_new_one() {
    let cluster = Cluster::start(1).await.expect("a cluster");
    let dir = cluster.dir().join("backups");
    let (first, _) = run(&cluster, &dir, KEEP).await;
    flip(&first.join("p0-000001.segment"), 10);
    let failed = dry_run(&[&dir], &["--record"]).await;
    failed.failed(5, "p0-000001.segment");
    let (second, _) = run(&cluster, &dir, KEEP).await;
    assert!(second > first);

    fs::remove_file(second.join("p0-000001.segment")).expect("removed");
    let (third, _) = run(&cluster, &dir, KEEP).await;
    assert!(third > second);
    assert_eq!(source_of(&verify(&dir).await.done(), 0), third);
}

/// Adds the entry with which release 9.9.9 would raise the feature level to 99.
fn append_later_level(generation: &Path) {
    let store = Directory::find(generation).expect("a backup");
    let mut manifest = Manifest::load_either(&store).expect("intact");
    let partition = &mut manifest.partitions[0];
    let last = partition.last.as_mut().expect("entries");
    last.index += 1;
    let command = EncodedCommand::decode("\x03\x63\x059.9.9".into()).expect("a command");
    let mut builder = EntryBuilder::new(0, None);
    builder.push(&command);
    let mut segment = LogEntries::default();
    segment.entries.push(Default::default());
    segment.entries[0].id = Some(entry_id(*last));
    segment.entries[0].payload = builder.finish();
    FileKind::Segment
        .append(&store, 0, &mut partition.segments, &segment.encode_to_vec())
        .expect("written");
    manifest.save_both(&store).expect("saved");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_of_a_later_release_is_not_recorded_as_damaged() {
    let cluster = Cluster::start(1).await.expect("a cluster");
    let dir = cluster.dir().join("backups");
    let (generation, _) = run(&cluster, &dir, KEEP).await;
    dry_run(&[&dir], &["--record"]).await.done();
    append_later_level(&generation);
    let before = files(&dir);
    let refused = dry_run(&[&dir], &["--record"]).await;
    refused.failed(5, "release 9.9.9");
    assert!(files(&dir) == before, "the earlier pass is still recorded");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plain_backup_is_extended_and_never_deleted() {
    let cluster = Cluster::start(1).await.expect("a cluster");
    let dir = cluster.dir().join("backup");
    run(&cluster, &dir, &[]).await;
    play(&cluster, "first").await;
    let (written, deleted) = run(&cluster, &dir, &["--keep=1", "--generation-age=0s"]).await;
    assert!(written == dir && deleted.is_empty());
    let plan = verify(&dir).await.done();
    assert_eq!(cut_offset(&plan), end_offset(&cluster).await);

    let segment = dir.join("p0-000001.segment");
    flip(&segment, 10);
    let failed = dry_run(&[&dir], &["--record"]).await;
    failed.failed(5, text(&segment));
    play(&cluster, "second").await;
    back_up(&cluster, &dir, KEEP).await.refused("verification");
    // With the bit put right, the backup shows what the failed run has added.
    flip(&segment, 10);
    let plan = dry_run(&[&dir], &["--record"]).await.done();
    assert_eq!(cut_offset(&plan), end_offset(&cluster).await);
    run(&cluster, &dir, KEEP).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all recovery"]
async fn a_restored_cluster_starts_a_generation_and_an_unrelated_one_is_refused() {
    let old = Cluster::start(1).await.expect("a cluster");
    let dir = old.dir().join("backups");
    let (first, _) = run(&old, &dir, KEEP).await;
    let before = files(&dir);
    let unrelated = Cluster::start(1).await.expect("another cluster");
    for flags in [KEEP, ROTATE] {
        let refused = back_up(&unrelated, &dir, flags).await;
        refused.refused("has a backup of cluster");
    }
    assert!(files(&dir) == before);

    // The log in a cluster's first backup has no backup time yet.
    let (new, _) = restored(1, &[&dir], &[]).await;
    let is_set = async || (backup_time(&new).await > 1e9).then_some(());
    until(&new, "the backup time", is_set).await;
    let (second, deleted) = run(&new, &dir, KEEP).await;
    assert!(second > first && deleted.is_empty());
    assert_eq!(source_of(&verify(&dir).await.done(), 0), second);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all recovery"]
async fn a_generation_overtaken_by_retention_is_replaced_but_still_restores() {
    let cluster = start_cluster(1, RETENTION).await;
    let dir = cluster.dir().join("backups");
    play(&cluster, "first").await;
    let (end, time) = (end_offset(&cluster).await, now());
    let (first, _) = run(&cluster, &dir, KEEP).await;
    delete_history(&cluster).await;
    let (second, _) = run(&cluster, &dir, KEEP).await;
    assert!(second > first);

    let plan = verify(&dir).await.done();
    assert_eq!(source_of(&plan, 0), second);
    assert_eq!(cut_offset(&plan), end_offset(&cluster).await);
    let plan = dry_run(&[&dir], &["--to-time", &time]).await.done();
    assert_eq!(source_of(&plan, 0), first);
    assert_eq!(cut_offset(&plan), end);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_manifest_of_the_newest_generation_is_always_reported() {
    let cluster = Cluster::start(1).await.expect("a cluster");
    let dir = cluster.dir().join("backups");
    let (first, _) = run(&cluster, &dir, KEEP).await;
    let (second, _) = run(&cluster, &dir, ROTATE).await;
    let manifests = ["backup.json", "backup.spare.json"].map(|it| second.join(it));
    manifests.iter().for_each(|it| flip(it, 50));
    verify(&dir).await.failed(5, "--accept-loss");
    for path in manifests {
        fs::remove_file(path).expect("removed");
    }
    let plan = verify(&dir).await.done_saying("passed over");
    assert_eq!(source_of(&plan, 0), first);
    dry_run(&[&dir], &["--record"])
        .await
        .failed(5, "no manifest");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all recovery"]
async fn a_discarded_time_restores_from_the_older_generation_or_fails() {
    let cluster = Cluster::start(1).await.expect("a cluster");
    let dir = cluster.dir().join("backups");
    play(&cluster, "kept").await;
    let cut = now();
    play(&cluster, "discarded").await;
    let (time, end) = (now(), end_offset(&cluster).await);
    let (first, _) = run(&cluster, &dir, KEEP).await;
    let (new, _) = restored(1, &[&dir], &["--to-time", &cut]).await;
    run(&new, &dir, KEEP).await;

    let to_time = ["--to-time", &time];
    assert_eq!(cut_offset(&dry_run(&[&dir], &to_time).await.done()), end);
    fs::remove_file(first.join("p0-000001.segment")).expect("removed");
    dry_run(&[&dir], &to_time).await.failed(5, "it is missing");
}
