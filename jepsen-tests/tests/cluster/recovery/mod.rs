//! Backups and restores on real clusters, through the programs.

mod bad_input;
mod damage;
mod destinations;
mod erasures;
mod first_node;
mod generations;
mod life_cycle;
mod placed;
mod sources;
pub(crate) mod stored;
mod survivors;
mod writers;

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use futures::future::join_all;
use huntlog_client::proto::CommittedEvent;
use huntlog_client::{Client, ClientOptions};
use huntlog_jepsen::recovery::{Recovery, RestoredPartition};
use huntlog_jepsen::{Cluster, binary};
use huntlog_machine::Limits;
use serde_json::Value;
use tokio::process::Command;

use crate::support::{
    Answer, ask, end_offset, ended, hunt_in, huntctl_on, long_timeout_client, metric_of,
    no_node_panicked, prepare, run, spec_of, start_nodes, until,
};

pub(crate) fn text(path: &Path) -> &str {
    path.to_str().expect("UTF-8")
}

pub(crate) async fn back_up(cluster: &Cluster, dir: &Path, flags: &[&str]) -> Answer {
    let mut backup = huntctl_on(cluster, "-o json backup");
    Answer::of(backup.arg(dir).args(flags)).await
}

async fn node_command(arguments: &[&str]) -> Answer {
    let mut command = Command::new(binary("huntlog-node").expect("built"));
    Answer::of(command.args(arguments).stdin(Stdio::null())).await
}

async fn restore_from(sources: &[impl AsRef<Path>], flags: &[&str]) -> Answer {
    let mut arguments = vec!["restore", "-o", "json"];
    for source in sources {
        arguments.extend(["--from", text(source.as_ref())]);
    }
    node_command(&[&arguments, flags].concat()).await
}

pub(crate) async fn dry_run(sources: &[impl AsRef<Path>], flags: &[&str]) -> Answer {
    restore_from(sources, &[&["--dry-run"], flags].concat()).await
}

pub(crate) async fn verify(source: &Path) -> Answer {
    dry_run(&[source], &[]).await
}

/// Restores into the directory of the node `id`.
pub(crate) async fn restore(
    cluster: &mut Cluster,
    id: u64,
    source: &Path,
    flags: &[&str],
) -> Answer {
    let config = cluster.node(id).spec().config_file();
    restore_from(&[source], &[&["--config", text(&config)], flags].concat()).await
}

/// Restores into a new cluster of one node, and starts it. Returns the plan too.
pub(crate) async fn restored(
    partitions: u32,
    sources: &[impl AsRef<Path>],
    flags: &[&str],
) -> (Cluster, Value) {
    let mut cluster = prepare(1, partitions, "");
    let config = cluster.node(1).spec().config_file();
    let flags = [&["--config", text(&config)], flags].concat();
    let plan = restore_from(sources, &flags).await.done();
    start_nodes(&mut cluster).await;
    (cluster, plan)
}

async fn destroy(cluster: &mut Cluster, id: u64) {
    cluster.node(id).kill().await.expect("killed");
    fs::remove_dir_all(cluster.node(id).spec().data_dir()).expect("removed");
}

/// Waits until the load has had some more batches acknowledged.
async fn more_batches(cluster: &Cluster, recovery: &Recovery) {
    let enough = recovery.counts().0 + 60;
    let reached = async || (recovery.counts().0 >= enough).then_some(());
    until(cluster, "more batches", reached).await;
}

/// `scripts/test --all bugs` also runs this with planted bugs, and expects their invariants' names.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all recovery"]
async fn two_of_three_disks_are_destroyed_under_load() {
    #[cfg(feature = "planted-bugs")]
    if let Ok(name) = std::env::var("JEPSEN_BUG") {
        let bug: huntlog_planted::KnownBug = name.parse().expect("a bug");
        bug.plant().expect("the first");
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
        let client = long_timeout_client(&cluster);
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
    ask(&cluster.endpoints()[..2], "group pause recovery")
        .await
        .done();
    no_node_panicked(&cluster);
}

pub(crate) async fn play(cluster: &Cluster, hunt: &str) {
    let line = format!("play --hunt {hunt} --seed 1 --events 200");
    run(cluster, &line).await.done();
}

/// Plays a hunt in each partition outside pools.
pub(crate) async fn play_in_each(cluster: &Cluster, name: &str) {
    for partition in 0..cluster.partitions() {
        play(cluster, &hunt_in(name, partition, cluster.partitions())).await;
    }
}

/// Adds the pool `late`.
pub(crate) async fn add_pool(cluster: &Cluster, partitions: &str) {
    let line = format!("pool add late --partitions {partitions}");
    run(cluster, &line).await.done();
}

/// Reads the events of all partitions, those of pools included.
pub(crate) async fn events(cluster: &Cluster) -> Vec<Vec<CommittedEvent>> {
    let client = long_timeout_client(cluster);
    let partitions = client.placement().await.expect("known").partitions.len();
    let recovery = Recovery::new(partitions.try_into().expect("a few"));
    recovery.read(&client).await.expect("read")
}

pub(crate) fn ends_of(events: &[Vec<CommittedEvent>]) -> Vec<u64> {
    Vec::from_iter(events.iter().map(|it| it.len() as u64))
}

/// Waits until every replica has applied the events before `ends`, so that any may be the survivor.
pub(crate) async fn replicated(cluster: &Cluster, ends: &[u64]) {
    let has_all = async || {
        for node in cluster.nodes() {
            for replica in cluster.status(node.spec().id).await?.partitions {
                (replica.end_offset >= ends[replica.partition as usize]).then_some(())?;
            }
        }
        Some(())
    };
    until(cluster, "all replicas", has_all).await;
}

/// Returns the present time, as `--to-time` takes it.
fn now() -> String {
    prost_types::Timestamp::from(SystemTime::now()).to_string()
}

fn flip(path: &Path, position: u64) {
    let file = fs::File::options().read(true).write(true).open(path);
    let (file, mut byte) = (file.expect("there"), [0]);
    file.read_exact_at(&mut byte, position).expect("read");
    file.write_all_at(&[byte[0] ^ 1], position)
        .expect("written");
}

async fn backup_time(cluster: &Cluster) -> f64 {
    metric_of(spec_of(cluster, 1), "huntlog_backup_timestamp_seconds").await
}

fn cut_offsets(plan: &Value) -> Vec<u64> {
    let partitions = plan["partitions"].as_array().expect("a list").iter();
    Vec::from_iter(partitions.map(|it| it["cut_offset"].as_u64().expect("a number")))
}

fn cut_offset(plan: &Value) -> u64 {
    cut_offsets(plan)[0]
}

/// Checks that the plan has each partition's events before `ends`.
#[track_caller]
fn assert_reaches(plan: &Value, ends: &[u64]) {
    let cuts = cut_offsets(plan);
    assert_eq!(cuts.len(), ends.len());
    let has_all = cuts.iter().zip(ends).all(|(cut, end)| cut >= end);
    assert!(has_all, "{ends:?} are not all in {plan:#}");
}

fn source_of(plan: &Value, partition: usize) -> &Path {
    let source = plan["partitions"][partition]["source"].as_str();
    Path::new(source.expect("a path"))
}

/// Returns the partitions for which the plan reports a loss.
pub(crate) fn lost(plan: &Value) -> Vec<usize> {
    let partitions = plan["partitions"].as_array().expect("a list");
    let is_lost = |it: &usize| partitions[*it]["left_out"].to_string().contains("LOST");
    Vec::from_iter((0..partitions.len()).filter(is_lost))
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
    until(&cluster, "the metric", is_recorded).await;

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
    assert_eq!(cut_offset(&plan), end_offset(&cluster).await);
    assert_eq!(
        plan["partitions"][0]["digest"],
        second["partitions"][0]["digest"]
    );

    run(&cluster, "backup --forget").await.done();
    let is_forgotten = async || (backup_time(&cluster).await < 1.0).then_some(());
    until(&cluster, "the metric", is_forgotten).await;
}
