//! Every release restores the backups and data directories of earlier ones.
//!
//! `tests/data/backup-N` has a backup of each format. A release that introduces a format adds one,
//! with `cargo test -p huntlog-jepsen --test cluster -- --ignored write_the_backup_fixture`.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use futures::{StreamExt as _, stream};
use huntlog_client::event;
use huntlog_client::proto::ReadRequest;
use huntlog_jepsen::Cluster;
use huntlog_machine::FIRST_LEVEL;
use serde_json::{Value, json};

use super::{back_up, cut_offset, play, restore, verify};
use crate::support::{
    append_batch, ask, content, fixture, init_line, long_timeout_client, on_fixture, prepare,
    read_json, released_level, run, start_nodes, tar, waits,
};

pub(crate) const RETENTION: &str = "[retention]\nmax_age_seconds = 1\n";

/// The hunts in the fixture of each format, from 1 on.
const HUNTS: [&[&str]; 2] = [
    &["first", "second", "third"],
    &["first", "second", "@extra/third"],
];

fn backup_fixture(format: usize, name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join(format!("tests/data/backup-{format}"))
        .join(name)
}

/// Returns a cluster of two partitions that has not started, and the fixture's backup.
pub(super) fn with_fixture() -> (Cluster, PathBuf) {
    with_fixture_of(1)
}

pub(super) fn with_fixture_of(format: usize) -> (Cluster, PathBuf) {
    let cluster = prepare(1, 2, "");
    tar(
        &["-xf"],
        &backup_fixture(format, "data.tar.gz"),
        cluster.dir(),
    );
    let backup = cluster.dir().join("data");
    (cluster, backup)
}

/// Returns every file under `dir`, with its time and contents.
pub(super) fn files(dir: &Path) -> BTreeMap<PathBuf, (std::time::SystemTime, Vec<u8>)> {
    let mut all = BTreeMap::new();
    for path in fs::read_dir(dir)
        .expect("there")
        .map(|it| it.expect("readable").path())
    {
        match fs::read(&path) {
            Err(_) => all.extend(files(&path)),
            Ok(bytes) => {
                let time = path
                    .metadata()
                    .and_then(|it| it.modified())
                    .expect("a time");
                all.insert(path, (time, bytes));
            }
        }
    }
    all
}

/// Fills a segment, and waits until retention has deleted it. The cluster has the hunt `first`.
pub(crate) async fn delete_history(cluster: &Cluster) {
    delete_history_with(cluster, async || ()).await;
}

/// Does the same as [`delete_history`], and calls `before_snapshot` whenever retention is about to
/// be allowed to delete more.
pub(super) async fn delete_history_with(cluster: &Cluster, before_snapshot: impl AsyncFn()) {
    let client = long_timeout_client(cluster);
    let producer = client.session("filler").await.expect("a session");
    let home = client.at(client.locate("first").await.expect("a partition"));
    for round in 0.. {
        let bytes = if round < 68 { 1_000_000 } else { 1 };
        let filler = event::custom("first", "", "filler", vec![0; bytes]);
        append_batch(&producer, vec![filler]).await;
        // Retention deletes up to a snapshot within the full segment.
        if round > 64 {
            before_snapshot().await;
            for partition in 0..cluster.partitions() {
                let taken = client.at(partition).take_snapshot().await;
                taken.expect("a snapshot");
            }
            if home.read(ReadRequest::default()).next().await.is_err() {
                break;
            }
            tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        }
    }
}

/// Returns what users see of the hunts and the group.
async fn seen(cluster: &Cluster, format: usize) -> Value {
    let endpoints = cluster.endpoints();
    let mut seen = json!({ "groups": ask(&endpoints, "group list").await.done().to_string().contains("mailer") });
    for &hunt in HUNTS[format - 1] {
        seen[hunt] = ask(&endpoints, &format!("hunt scoreboard {hunt}"))
            .await
            .done()["rows"]
            .take();
        assert!(seen[hunt][0].is_object(), "{hunt}");
    }
    seen
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "writes the fixture"]
async fn write_the_backup_fixture() {
    let format = HUNTS.len();
    let mut cluster = prepare(1, 2, RETENTION);
    start_nodes(&mut cluster).await;
    let dir = cluster.dir().join("data");
    play(&cluster, "first").await;
    run(&cluster, "group create mailer").await.done();
    delete_history(&cluster).await;
    run(&cluster, "pool add extra --partitions 2").await.done();
    for hunt in &HUNTS[format - 1][1..] {
        play(&cluster, hunt).await;
        back_up(&cluster, &dir, &[]).await.done();
    }
    fs::create_dir_all(backup_fixture(format, "")).expect("made");
    tar(
        &["--gzip", "-cf"],
        &backup_fixture(format, "data.tar.gz"),
        cluster.dir(),
    );
    let content = json!({"plan": verify(&dir).await.done(), "seen": seen(&cluster, format).await});
    fs::write(
        backup_fixture(format, "content.json"),
        format!("{content}\n"),
    )
    .expect("written");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_of_each_format_restores() {
    tokio::join!(restores(1), restores(2));
}

/// The restored node has no initial members here, so an operator forms the cluster.
async fn restores(format: usize) {
    let (_files, backup) = with_fixture_of(format);
    let expected = read_json(&backup_fixture(format, "content.json"));
    let cluster = Cluster::prepare_waiting(2).and_then(|it| it.with_partitions(2));
    let mut cluster = cluster.expect("files");
    let plan = restore(&mut cluster, 1, &backup, &[]).await.done();
    for partition in 0..expected["plan"]["partitions"]
        .as_array()
        .expect("a list")
        .len()
    {
        for key in ["first_offset", "cut_offset", "digest", "groups"] {
            let expected = &expected["plan"]["partitions"][partition][key];
            assert_eq!(&plan["partitions"][partition][key], expected, "{key}");
        }
    }
    cluster.start_all().expect("started");
    waits(&cluster, 1).await;
    waits(&cluster, 2).await;
    run(&cluster, &init_line(&cluster)).await.done();
    cluster.wait_ready().await.expect("ready");
    assert_eq!(seen(&cluster, format).await, expected["seen"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_directory_of_each_data_version_restores_and_stays_unchanged() {
    let check = async |version: u32| {
        let old = on_fixture(version);
        let source = old.nodes()[0].spec().data_dir();
        let before = files(&source);
        let mut cluster = Cluster::prepare(1, "").expect("files");
        let plan = restore(&mut cluster, 1, &source, &[]).await.done();
        assert!(files(&source) == before, "version {version}");
        start_nodes(&mut cluster).await;
        let expected = read_json(&fixture(version, "content.json"));
        let found = content(&cluster).await;
        assert_eq!(cut_offset(&plan), expected["end_offset"]);
        for key in ["events", "events_sha256", "hunts", "sessions"] {
            assert_eq!(found[key], expected[key], "{key} of version {version}");
        }
        assert_eq!(plan["parent_cluster_id"], expected["cluster_id"]);
        assert_ne!(found["cluster_id"], expected["cluster_id"]);
    };
    let versions = stream::iter(FIRST_LEVEL..=released_level());
    versions.for_each_concurrent(3, check).await;
}
