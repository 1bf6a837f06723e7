//! Mistakes and accidents: each gets a clear error, and damages neither backup nor cluster.

use std::fs;
use std::process::Output;

use huntlog_jepsen::{Cluster, binary};
use tokio::process::Command;

use super::stored::{RETENTION, delete_history, files, with_fixture};
use super::{back_up, cut_offset, node_command, play, restore, text, verify};
use crate::support::{Answer, end_offset, ended, start_cluster, start_nodes};

/// Runs a program that is killed once it writes a large file. If `before` ignores that signal, the
/// write fails instead, as on a full disk.
async fn with_small_files(before: &str, program: &str, arguments: &[&str]) -> Output {
    let script = format!("{before} ulimit -c 0; ulimit -f 4; exec \"$@\"");
    let mut command = Command::new("sh");
    command
        .args(["-c", &script, "sh"])
        .arg(binary(program).expect("built"));
    command.args(arguments).output().await.expect("it runs")
}

#[tokio::test]
async fn a_changed_or_missing_byte_is_reported_with_its_file() {
    let (_cluster, backup) = with_fixture();
    let all = files(&backup);
    assert!(all.keys().any(|path| text(path).ends_with(".snapshot")));
    for (path, (_, bytes)) in &all {
        let mut changed = bytes.clone();
        changed[bytes.len() / 2] ^= 1;
        for damaged in [&changed, &bytes[..bytes.len() - 1], &[]] {
            fs::write(path, damaged).expect("written");
            verify(&backup).await.failed(5, text(path));
        }
        fs::remove_file(path).expect("removed");
        match path.ends_with("backup.json") {
            true => verify(&backup).await.failed(2, "no backup.json"),
            false => verify(&backup).await.failed(5, text(path)),
        }
        fs::write(path, bytes).expect("written");
    }
    verify(&backup).await.done();
    node_command(&["inspect", text(&backup)])
        .await
        .failed(3, "restore --dry-run");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_refuses_invalid_input_and_writes_nothing() {
    let (mut cluster, backup) = with_fixture();
    let target = cluster.node(1).spec().data_dir();
    for time in ["2020-01-01T00:00:00Z", "2090-01-01T00:00:00Z"] {
        let refused = restore(&mut cluster, 1, &backup, &["--to-time", time]).await;
        refused.failed(2, "--to-time is outside the source, which covers 20");
    }
    let mut three = Cluster::prepare(3, "").expect("files");
    restore(&mut three, 1, &backup, &[])
        .await
        .failed(2, "set it to 2");
    restore(&mut three, 2, &backup, &[])
        .await
        .failed(2, "node 1 forms the cluster");
    restore(&mut three, 2, &backup, &[])
        .await
        .failed(2, "cluster.initial_members run: node 1 at 127.");
    // A dry run takes the configuration of any node.
    restore(&mut three, 2, &backup, &["--dry-run"])
        .await
        .failed(2, "set it to 2");
    assert!(!target.exists() && !three.node(1).spec().data_dir().exists());

    start_nodes(&mut cluster).await;
    verify(&target).await.failed(3, "in use");
    cluster.node(1).stop().await.expect("stopped");
    let before = files(&target);
    restore(&mut cluster, 1, &backup, &[])
        .await
        .failed(4, "is not empty");
    assert!(files(&target) == before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_needs_no_configuration_file() {
    let (mut cluster, backup) = with_fixture();
    let mut command = Command::new(binary("huntlog-node").expect("built"));
    command.args(["restore", "-o", "json", "--from", text(&backup)]);
    Answer::of(&mut command).await.misused("node.id");
    command
        .env("HUNTLOG_NODE__ID", "1")
        .env("HUNTLOG_NODE__DATA_DIR", cluster.node(1).spec().data_dir())
        .args(["--cluster-name", "test", "--cluster-partitions", "2"]);
    Answer::of(&mut command)
        .await
        .done_saying("huntctl cluster init");
    start_nodes(&mut cluster).await;
    assert!(end_offset(&cluster).await > 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_refuses_the_directory_of_an_interrupted_restore() {
    let (mut cluster, backup) = with_fixture();
    let spec = cluster.node(1).spec().clone();
    let config = spec.config_file();
    let arguments = [
        "restore",
        "--from",
        text(&backup),
        "--config",
        text(&config),
    ];
    let killed = with_small_files("", "huntlog-node", &arguments).await;
    assert!(
        !killed.status.success() && spec.data_dir().exists(),
        "{killed:?}"
    );

    cluster.node(1).start().expect("started");
    assert_eq!(ended(cluster.node(1)).await, 4);
    assert!(cluster.node(1).log().contains("did not finish"));
    fs::remove_dir_all(spec.data_dir()).expect("removed");
    restore(&mut cluster, 1, &backup, &[]).await.done();
    start_nodes(&mut cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_stays_usable_after_a_failed_extension() {
    let cluster = start_cluster(1, RETENTION).await;
    let dir = cluster.dir().join("backup");
    back_up(&cluster, &dir, &[]).await.done();
    play(&cluster, "first").await;

    let arguments = ["--endpoints", &cluster.endpoints()[0], "backup", text(&dir)];
    let failed = with_small_files("trap '' XFSZ;", "huntctl", &arguments).await;
    Answer::from(failed).failed(1, "the same command resumes");
    assert_eq!(cut_offset(&verify(&dir).await.done()), 0);
    back_up(&cluster, &dir, &[]).await.done();
    let (before, end) = (files(&dir), end_offset(&cluster).await);

    let other = Cluster::start(1).await.expect("another cluster");
    back_up(&other, &dir, &[])
        .await
        .refused("has a backup of cluster");
    back_up(&other, other.dir(), &[])
        .await
        .misused("is not empty");
    assert!(files(&dir) == before);
    delete_history(&cluster).await;
    back_up(&cluster, &dir, &[])
        .await
        .refused("retention has overtaken");
    // The spare manifest may have been written again.
    let contents = files(&dir).into_values().map(|(_, bytes)| bytes);
    assert!(contents.eq(before.into_values().map(|(_, bytes)| bytes)));
    assert_eq!(cut_offset(&verify(&dir).await.done()), end);
}
