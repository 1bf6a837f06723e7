//! A new node catches up from the whole log or a snapshot while load goes on. No node
//! ever has the whole log or snapshot in memory.

use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use huntlog_client::event;
use huntlog_jepsen::{Cluster, Injection, binary, memory};
use tokio::process::Command;
use tokio::task::JoinSet;

use crate::support::{
    Acknowledged, Filler, HUNT, Load, ask, bar, bring_up, check_all_nodes, check_all_nodes_from,
    end_offset, endpoints_of, fill, long_timeout_client, mebibyte, positions, require, run,
    setting, start_cluster, start_nodes, start_waiting, start_waiting_with, until_within,
    with_node,
};

const MIB: u64 = 1 << 20;

// None of the limits below depends on the length of the log.

/// The memory limit of a node while its state is small.
const RESIDENT_BYTES_MAX: u64 = 300_000_000;
/// The additional memory that a leader may use while it sends a log or a snapshot.
const SENDING_BYTES_MAX: u64 = 64 * MIB;
/// The memory that the receiver may use beyond the leader's: 32 MiB for entries not yet synced,
/// and another 32 MiB for entries that a busy machine has not yet indexed.
const RECEIVING_BYTES_MAX: u64 = 64 * MIB;
const INSPECT_BYTES_MAX: u64 = 300_000_000;

/// The environment variable for the size of the log in MiB.
const LOG_MIB: &str = "HUNTLOG_CATCH_UP_MIB";
/// The default size, which is enough to expose a sender or a receiver whose memory is
/// not bounded.
const LOG_MIB_DEFAULT: u64 = 192;
/// The number of players in the snapshot's state for each MiB of log. With 4 GiB of log
/// there are almost as many players as a hunt can have.
const PLAYERS_PER_MIB: u64 = 240;
const SESSIONS_PER_MIB: u64 = 25;
/// The retention of the nodes when a snapshot has to be sent: the minimum that the
/// configuration allows.
const RETENTION_BYTES: u64 = 128 * MIB;

/// The time limit of each step, which allows for a busy host.
const TIMEOUT: Duration = Duration::from_secs(600);

#[expect(clippy::print_stdout, reason = "the figures are what it is run for")]
fn say(line: &str) {
    println!("{line}");
}

/// Formats the duration and the rate of a transfer of `bytes`.
fn rate(bytes: u64, took: Duration) -> String {
    let seconds = took.as_secs_f64();
    #[expect(clippy::cast_precision_loss, reason = "a rate for reading")]
    let per_second = bytes as f64 / 1e6 / seconds;
    format!(
        "{} in {seconds:.1} s, {per_second:.0} MB/s",
        megabytes(bytes)
    )
}

fn megabytes(bytes: u64) -> String {
    format!("{} MB", bytes / 1_000_000)
}

fn log_bytes(data_dir: &Path) -> u64 {
    fs::read_dir(data_dir.join("segments"))
        .expect("readable")
        .map(|entry| entry.and_then(|entry| entry.metadata()).expect("readable"))
        .map(|segment| segment.len())
        .sum()
}

/// Prints and checks the peak memory of the nodes `ids`.
fn check_peaks(cluster: &mut Cluster, ids: &[u64], when: &str) {
    for id in ids {
        let peak = cluster.node(*id).peak_bytes().expect("it runs");
        say(&format!("  node {id} {when}: {} at most", megabytes(peak)));
        assert!(peak <= RESIDENT_BYTES_MAX, "node {id} had {peak} bytes");
    }
}

/// Makes the state large, with players and sessions.
async fn populate(cluster: &Cluster, players: u64, sessions: u64) {
    const BATCH: usize = 4096;
    let client = long_timeout_client(cluster);
    let progress = bar(players + sessions, "players and sessions");
    let mut filler = Filler::open(&client, "registrar").await;
    for first in (0..players).step_by(BATCH) {
        let count = (players - first).min(BATCH as u64);
        let register = |number| {
            let (id, name) = (format!("player-{number:08}"), format!("Player {number}"));
            event::player_registered(HUNT, &id, &name)
        };
        filler
            .append((first..first + count).map(register).collect())
            .await;
        progress.inc(count);
    }
    let mut opening = JoinSet::new();
    for number in 0..sessions {
        if opening.len() == 64 {
            opening.join_next().await;
        }
        let (client, progress) = (client.clone(), progress.clone());
        opening.spawn(async move {
            let name = format!("game-server-{number:08}");
            client.session(&name).await.expect("a session");
            progress.inc(1);
        });
    }
    opening.join_all().await;
    filler.finish().await;
    progress.finish_and_clear();
}

/// Adds the waiting node `id` as a learner, and waits until it has applied everything
/// that the leader had at that moment.
async fn add_and_catch_up(cluster: &Cluster, leader: u64, id: u64) -> Duration {
    let last_log_index = async |id| {
        let status = cluster.status(id).await?;
        Some(status.partitions.first()?.last_log_index)
    };
    let wanted = last_log_index(leader).await.expect("it leads");
    let node = cluster.nodes().last().expect("the new node").spec().clone();
    assert_eq!(node.id, id);
    let endpoints = endpoints_of(cluster, &[leader]);
    let started = Instant::now();
    with_node(&endpoints, "member add", &node).await.done();
    let progress = bar(wanted, "entries caught up");
    until_within(cluster, TIMEOUT, "catching up", async || {
        let status = cluster.status(id).await?;
        let applied = status.partitions.first()?.applied_log_index;
        progress.set_position(applied);
        (applied >= wanted).then_some(())
    })
    .await;
    progress.finish_and_clear();
    started.elapsed()
}

/// Lets `leader` add the waiting node `id` under light load, and prints the time and the
/// memory that this takes. Returns the load's acknowledged events.
async fn add_under_load(
    cluster: &mut Cluster,
    leader: u64,
    id: u64,
    sent_bytes: u64,
) -> Acknowledged {
    let load = Load::start(cluster, 2).await;
    load.progress(cluster, 100).await;
    cluster.node(leader).forget_peak().expect("it runs");
    let before = cluster.node(leader).peak_bytes().expect("it runs");
    let took = add_and_catch_up(cluster, leader, id).await;
    load.progress(cluster, 100).await;
    assert_eq!(cluster.leader().await.expect("a leader"), leader);
    let peak = cluster.node(leader).peak_bytes().expect("it runs");
    let learner = cluster.node(id).peak_bytes().expect("it runs");
    say(&format!(
        "node {id} caught up: {}\n  the leader had {} before, {} at most meanwhile; the learner {} at most",
        rate(sent_bytes, took),
        megabytes(before),
        megabytes(peak),
        megabytes(learner),
    ));
    assert!(
        peak <= before + SENDING_BYTES_MAX,
        "the leader had {before} bytes and then {peak}"
    );
    // The leader's peak is the baseline, because the learner ends up with the same state and
    // the same number of recent entries in memory.
    assert!(
        learner <= peak + RECEIVING_BYTES_MAX,
        "the learner had {learner} bytes, the leader {peak}"
    );
    load.finish().await
}

/// Runs `huntlog-node inspect --verify` on a stopped node.
async fn inspect(cluster: &mut Cluster, id: u64) {
    let data_dir = cluster.node(id).spec().data_dir();
    let bytes = log_bytes(&data_dir);
    let started = Instant::now();
    let mut process = Command::new(binary("huntlog-node").expect("built"))
        .args(["inspect", "--verify"])
        .arg(data_dir)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .expect("it starts");
    let pid = process.id().expect("it was not waited for");
    let mut peak = 0;
    let status = loop {
        // The peak can be read only while the process runs.
        peak = memory::peak_bytes(pid).unwrap_or(peak);
        match tokio::time::timeout(Duration::from_millis(5), process.wait()).await {
            Ok(ended) => break ended.expect("a child of ours"),
            Err(_) => continue,
        }
    };
    assert!(status.success(), "the directory of node {id}: {status}");
    say(&format!(
        "inspect --verify: {}, {} of memory at most",
        rate(bytes, started.elapsed()),
        megabytes(peak)
    ));
    assert!(peak <= INSPECT_BYTES_MAX, "inspect had {peak} bytes");
}

/// Restarts the nodes with a retention, and waits until each has deleted the start of
/// its log.
async fn purge(cluster: &mut Cluster, ids: &[u64]) {
    for id in ids {
        cluster.node(*id).stop().await.expect("stopped");
        let bytes = RETENTION_BYTES.to_string();
        cluster
            .node(*id)
            .set_env("HUNTLOG_RETENTION__MAX_BYTES", &bytes);
    }
    start_nodes(cluster).await;
    for id in ids {
        until_within(cluster, TIMEOUT, "a purged log", async || {
            let status = cluster.status(*id).await?;
            (status.partitions.first()?.first_log_index > 1).then_some(())
        })
        .await;
    }
}

/// One node catches up from HUNTLOG_CATCH_UP_MIB MiB of log (192 when not set), and the
/// next one from a snapshot of a large state. `scripts/test.d/catch-up` runs this test with 4
/// GiB.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test.d/catch-up"]
async fn new_nodes_catch_up_in_bounded_memory() {
    let mib = setting(LOG_MIB, LOG_MIB_DEFAULT);
    // Scale the snapshot interval to the log's size, because only entries that a snapshot
    // covers can be purged.
    let snapshots = format!(
        "[snapshot]\nevery_bytes = {}\n",
        (mib * MIB / 8).min(256 * MIB)
    );
    let mut cluster = start_cluster(3, &snapshots).await;

    let started = Instant::now();
    let mut acknowledged = fill(&cluster, mib, mebibyte).await;
    say(&format!("written: {}", rate(mib * MIB, started.elapsed())));
    check_peaks(&mut cluster, &[1, 2, 3], "while it was written");

    let leader = cluster.leader().await.expect("a leader");
    start_waiting_with(&mut cluster, 4, &snapshots).await;
    acknowledged.extend(add_under_load(&mut cluster, leader, 4, mib * MIB).await);
    check_peaks(&mut cluster, &[4], "while it caught up");
    run(&cluster, "member promote 4").await.done();
    let started = Instant::now();
    check_all_nodes(&cluster, &acknowledged).await;
    say(&format!(
        "read from four nodes and compared: {:.1} s",
        started.elapsed().as_secs_f64()
    ));
    check_peaks(&mut cluster, &[1, 2, 3, 4], "after all of it was read");

    let leader = cluster.leader().await.expect("a leader");
    let stopped = leader % 4 + 1;
    cluster.node(stopped).stop().await.expect("stopped");
    inspect(&mut cluster, stopped).await;
    let started = Instant::now();
    bring_up(&mut cluster, stopped).await;
    let took = started.elapsed();
    say(&format!("restarted and ready: {:.1} s", took.as_secs_f64()));
    check_peaks(&mut cluster, &[stopped], "since its restart");

    purge(&mut cluster, &[1, 2, 3, 4]).await;
    let (players, sessions) = (mib * PLAYERS_PER_MIB, mib * SESSIONS_PER_MIB);
    let started = Instant::now();
    populate(&cluster, players, sessions).await;
    say(&format!(
        "{players} players and {sessions} sessions: {:.1} s",
        started.elapsed().as_secs_f64()
    ));
    let leader = cluster.leader().await.expect("a leader");
    let endpoints = endpoints_of(&cluster, &[leader]);
    let snapshot = ask(&endpoints, "snapshot").await.done();
    let size_bytes = snapshot["size_bytes"].as_u64().expect("a size");
    let before_snapshot = end_offset(&cluster).await;
    start_waiting(&mut cluster, 5).await;
    let acknowledged = add_under_load(&mut cluster, leader, 5, size_bytes).await;
    let added = cluster.status(5).await.expect("it answers");
    let first_log_index = added.partitions[0].first_log_index;
    assert!(first_log_index > 1, "it was sent the log, not a snapshot");
    check_all_nodes_from(&cluster, before_snapshot, &acknowledged).await;
}

/// The learner's disk is slower than the network. Entries that the learner cannot write
/// yet wait on the leader's disk, not in the learner's memory (backpressure).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all faults"]
async fn a_learner_with_a_slow_disk_is_not_flooded() {
    // Each batch is almost as large as a batch can be, so that a limit on the number of
    // entries alone would not bound memory.
    const BATCHES: u64 = 64;
    const EVENT_BYTES: usize = 1000 << 10;
    require(Injection::unavailable());
    let mut cluster = Cluster::start(1).await.expect("a cluster");
    let mut acknowledged = fill(&cluster, BATCHES, |_| positions(4, EVENT_BYTES)).await;
    start_waiting(&mut cluster, 2).await;
    let slow = "fdatasync:delay_enter=300000";
    let slow_disk = Injection::attach(cluster.node(2), slow, &[])
        .await
        .expect("attached");
    let bytes = BATCHES * 4 * EVENT_BYTES as u64;
    acknowledged.extend(add_under_load(&mut cluster, 1, 2, bytes).await);
    drop(slow_disk);
    check_all_nodes(&cluster, &acknowledged).await;
}
