//! Backups and restores on real clusters, through the programs.

mod bad_input;
mod stored;

use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use futures::future::join_all;
use huntlog_client::{Client, ClientOptions};
use huntlog_jepsen::recovery::{Recovery, RestoredPartition};
use huntlog_jepsen::{Cluster, binary};
use huntlog_machine::Limits;
use serde_json::Value;
use tokio::process::Command;

use crate::members::{Answer, ask};
use crate::support::{ended, get, no_node_panicked, patient_client};

pub(crate) fn text(path: &Path) -> &str {
    path.to_str().expect("UTF-8")
}

pub(crate) async fn back_up(cluster: &Cluster, dir: &Path, flags: &[&str]) -> Answer {
    ask(
        &cluster.endpoints(),
        &[&["backup", text(dir)], flags].concat(),
    )
    .await
}

pub(crate) async fn node_command(arguments: &[&str]) -> Answer {
    let mut command = Command::new(binary("huntlog-node").expect("built"));
    let output = command.args(arguments).stdin(Stdio::null()).output();
    output.await.expect("it starts").into()
}

pub(crate) async fn verify(source: &Path) -> Answer {
    node_command(&["restore", "-o", "json", "--dry-run", "--from", text(source)]).await
}

/// Restores into the directory of the node `id`.
pub(crate) async fn restore(
    cluster: &mut Cluster,
    id: u64,
    source: &Path,
    flags: &[&str],
) -> Answer {
    let config = cluster.node(id).spec().config_file();
    let arguments = [
        "restore",
        "-o",
        "json",
        "--from",
        text(source),
        "--config",
        text(&config),
    ];
    node_command(&[&arguments, flags].concat()).await
}

pub(crate) async fn start(cluster: &mut Cluster) {
    cluster.start_all().expect("started");
    cluster.wait_ready().await.expect("ready");
}

async fn destroy(cluster: &mut Cluster, id: u64) {
    cluster.node(id).kill().await.expect("killed");
    fs::remove_dir_all(cluster.node(id).spec().data_dir()).expect("removed");
}

/// Waits until the load has had some more batches acknowledged.
async fn more_batches(cluster: &Cluster, recovery: &Recovery) {
    let enough = recovery.counts().0 + 60;
    let reached = async || (recovery.counts().0 >= enough).then_some(());
    cluster
        .wait_for("more batches", reached)
        .await
        .expect("load");
}

/// `scripts/test --all bugs` also runs this with planted bugs, and expects their invariants' names.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_of_three_disks_are_destroyed_under_load() {
    #[cfg(feature = "planted-bugs")]
    if let Ok(name) = std::env::var("JEPSEN_BUG") {
        huntlog_planted::plant(name.parse().expect("a bug")).expect("the first");
    }
    let mut cluster = Cluster::start_partitioned(3, 3).await.expect("a cluster");
    let (backup, aside) = (cluster.dir().join("backup"), cluster.dir().join("aside"));
    let options = ClientOptions {
        timeout: Duration::from_secs(5),
        ..ClientOptions::default()
    };
    let client = Client::connect(cluster.endpoints(), options.clone()).expect("addresses");
    let recovery = Recovery::new(3);
    let mut old = recovery.start_clients(&client).await.expect("clients");

    let is_destroyed = AtomicBool::new(false);
    let load = join_all(
        (0..)
            .zip(&old.producers)
            .map(async |(partition, producer)| {
                while recovery.append(producer, partition).await.is_ok()
                    || !is_destroyed.load(Ordering::Relaxed)
                {}
            }),
    );
    let faults = async {
        back_up(&cluster, &backup, &[]).await.done_quietly();
        for is_stale in [false, true, false] {
            more_batches(&cluster, &recovery).await;
            recovery
                .back_up(&client, &options, is_stale)
                .await
                .expect("I22: a backup");
        }
        // The survivor misses acknowledged batches, and has entries that it cannot know to be committed.
        let killed_at = SystemTime::now();
        cluster.node(3).kill().await.expect("killed");
        more_batches(&cluster, &recovery).await;
        recovery
            .judge_backups(&client, &options, &Limits::default())
            .await
            .expect("I22: judged");
        let before = recovery.read(&client).await.expect("read");
        destroy(&mut cluster, 1).await;
        destroy(&mut cluster, 2).await;
        is_destroyed.store(true, Ordering::Relaxed);
        cluster.node(3).start().expect("started");
        (before, killed_at)
    };
    let (_, (before, killed_at)) = tokio::join!(load, faults);

    let refused = back_up(&cluster, &backup, &["--timeout", "2s"]).await;
    assert!(
        refused.json().is_null(),
        "I22: a backup has succeeded without a quorum"
    );
    refused.unavailable("--stale");
    let stale = back_up(&cluster, &backup, &["--stale"])
        .await
        .done_saying("did not respond");
    assert!(stale["added_bytes"].as_u64() > Some(0), "{stale}");
    assert!(
        verify(&backup).await.json().is_object(),
        "I22: the backup does not verify"
    );
    cluster.node(3).stop().await.expect("stopped");
    let survivor = cluster.node(3).spec().data_dir();
    fs::rename(&survivor, &aside).expect("moved");

    // The second restore is from the survivor's directory, and to a time that it covers.
    let survived = before[0].partition_point(|event| {
        SystemTime::try_from(event.committed_at.expect("a time")).expect("valid") < killed_at
    });
    let time = before[0][survived / 2].committed_at.expect("a time");
    let time_ms =
        time.seconds.unsigned_abs() * 1_000 + u64::from(time.nanos.unsigned_abs()) / 1_000_000;
    let to_time = ["--to-time", &time.to_string()];
    for (source, flags, to_time_ms) in [(&backup, &[][..], None), (&aside, &to_time, Some(time_ms))]
    {
        let plan = restore(&mut cluster, 1, source, flags).await.done();
        let mut cuts = plan["partitions"]
            .as_array()
            .expect("a list")
            .iter()
            .zip(&before);
        assert!(
            cuts.any(|(it, events)| it["cut_offset"].as_u64() < Some(events.len() as u64)),
            "nothing was lost"
        );
        let plan: Vec<RestoredPartition> =
            serde_json::from_value(plan["partitions"].clone()).expect("cuts");
        cluster.start_all().expect("started");
        cluster
            .wait_ready()
            .await
            .expect("I23: the restored cluster forms");
        let channel = cluster
            .channel(&cluster.endpoints()[2])
            .await
            .expect("it listens");
        let client = patient_client(&cluster);
        let judged =
            recovery.judge_restored(&mut old, (&plan, to_time_ms), &before, &client, channel);
        let judged = judged.await;
        assert_eq!(recovery.violations(), [""; 0]);
        judged.expect("the restored cluster serves");
        let (_, digests) = cluster.settled_digests().await.expect("settled");
        assert!(digests.iter().all(|it| *it == digests[0]), "I7");
        if to_time_ms.is_none() {
            for id in 1..=3 {
                destroy(&mut cluster, id).await;
            }
        }
    }

    // The survivor comes back on its old directory.
    destroy(&mut cluster, 3).await;
    fs::rename(&aside, &survivor).expect("moved");
    cluster.node(3).start().expect("started");
    assert_eq!(ended(cluster.node(3)).await, 4);
    assert!(cluster.node(3).log().contains("other side of a restore"));
    ask(&cluster.endpoints()[..2], &["group", "pause", "recovery"])
        .await
        .done();
    no_node_panicked(&cluster);
}

pub(crate) async fn play(cluster: &Cluster, hunt: &str) {
    let arguments = ["play", "--hunt", hunt, "--seed", "1", "--events", "200"];
    ask(&cluster.endpoints(), &arguments).await.done();
}

async fn backup_time(cluster: &Cluster) -> f64 {
    let metrics = get(&cluster.nodes()[0].spec().admin_address(), "/metrics").await;
    let line = metrics
        .lines()
        .find(|it| it.starts_with("huntlog_backup_timestamp_seconds"));
    let value = line.and_then(|it| it.rsplit(' ').next()).expect("exported");
    value.parse().expect("a number")
}

fn cut_offset(plan: &Value) -> u64 {
    plan["partitions"][0]["cut_offset"]
        .as_u64()
        .expect("a number")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_is_incremental_and_its_time_is_a_metric() {
    let cluster = Cluster::start(1).await.expect("a cluster");
    let dir = cluster.dir().join("new/backup");
    play(&cluster, "first").await;
    assert!(backup_time(&cluster).await < 1.0);
    let first = back_up(&cluster, &dir, &[]).await.done_quietly();
    let segment = fs::read(dir.join("p0-000001.segment")).expect("there");
    let is_recorded = async || (backup_time(&cluster).await > 1e9).then_some(());
    cluster
        .wait_for("the metric", is_recorded)
        .await
        .expect("set");

    play(&cluster, "second").await;
    let second = back_up(&cluster, &dir, &["--rate", "1MB/s"])
        .await
        .done_quietly();
    let bytes = |it: &Value, key: &str| it[key].as_u64().expect("a size");
    assert_eq!(
        bytes(&second, "total_bytes"),
        bytes(&first, "total_bytes") + bytes(&second, "added_bytes")
    );
    assert_eq!(
        fs::read(dir.join("p0-000001.segment")).expect("there"),
        segment
    );
    let plan = verify(&dir).await.done();
    assert_eq!(
        cut_offset(&plan),
        crate::support::end_offset(&cluster).await
    );
    assert_eq!(
        plan["partitions"][0]["digest"],
        second["partitions"][0]["digest"]
    );

    ask(&cluster.endpoints(), &["backup", "--forget"])
        .await
        .done();
    let is_forgotten = async || (backup_time(&cluster).await < 1.0).then_some(());
    cluster
        .wait_for("the metric", is_forgotten)
        .await
        .expect("cleared");
}
