//! Conditions of a node's disk, clock and process.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt as _;
use std::process::Command;

use huntlog_client::event;
use huntlog_conditions::Condition::*;
use huntlog_jepsen::{Cluster, LoopDisk};

use super::monitored_cluster::{MonitoredCluster, start_bench};
use crate::support::{
    HUNT, LONG_TIMERS, Load, MemoryGroup, ask_text, assert_contains, client_of, create_hunt,
    events_at, forget_clocks, get, libfaketime, limit_descriptors, log_into_unread_pipe, open,
    open_hunt, open_writer, require, start_nodes, start_waiting, until, with_name_servers,
    with_node, write,
};

fn run_program(program: &str, words: &[&str]) {
    let status = Command::new(program).args(words).status();
    assert!(status.expect(program).success(), "{program} {words:?}");
}

/// Gives a node the clock that `faketime` describes, from its next start on.
fn fake_clock(cluster: &mut Cluster, id: u64, faketime: &str) {
    let library = libfaketime();
    cluster.node(id).set_env("LD_PRELOAD", &library);
    cluster.node(id).set_env("FAKETIME", faketime);
    if !faketime.contains('x') {
        cluster
            .node(id)
            .set_env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all conditions"]
async fn a_nearly_full_and_then_hung_leader_disk_is_detected() {
    require(LoopDisk::unavailable());
    let mut cluster = Cluster::prepare(3, LONG_TIMERS).expect("files");
    cluster.add_disk(1, 2 << 30).expect("a disk");
    let monitored = MonitoredCluster::admit(cluster).await;
    monitored.cluster.disk(1).fill(400 << 20).expect("filled");
    monitored.finds(DiskNearlyFull, "node 1 (").await;
    monitored.order("leader transfer --to 1").await;
    let _load = Load::start(&monitored.cluster, 1).await;
    monitored.cluster.disk(1).freeze().expect("frozen");
    let _thaw = Thaw(monitored.cluster.disk(1));
    monitored.finds(DiskHangs, "a write has waited").await;
    monitored.finds(LeadersDisagree, "leader 1 on node 1").await;
    monitored.finds(FailureToleranceZero, "2 of 3 voters").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all conditions"]
async fn stalls_caused_by_hung_follower_disks_are_detected() {
    require(LoopDisk::unavailable());
    let mut cluster = Cluster::prepare(3, LONG_TIMERS).expect("files");
    for id in [2, 3] {
        cluster.add_disk(id, 4 << 30).expect("a disk");
    }
    let monitored = MonitoredCluster::admit(cluster).await;
    monitored.order("leader transfer --to 1").await;
    let _load = start_bench(
        &monitored.cluster,
        "--batch=1 --event-bytes=500000 --rate=10",
    );
    monitored.cluster.disk(2).freeze().expect("frozen");
    let _thaw = Thaw(monitored.cluster.disk(2));
    monitored.finds(ReplicaStalled, "the disk of node 2").await;
    monitored.cluster.disk(3).freeze().expect("frozen");
    let _thaw = Thaw(monitored.cluster.disk(3));
    monitored.finds(CommitStalled, "the disk of node 3").await;
    let (status, output) = ask_text(&monitored.cluster.endpoints(), "cluster health").await;
    assert!(
        status != 0 && output.contains("the disk of node 3"),
        "{output}"
    );
}

/// Thaws a disk when dropped. A process that waits for a frozen disk cannot be killed.
struct Thaw<'a>(&'a LoopDisk);

impl Drop for Thaw<'_> {
    fn drop(&mut self) {
        self.0.thaw().expect("thawed");
    }
}

/// The doctor's check needs ten minutes on the node's clock, so that clock runs 15 times as
/// fast. The alert would need half an hour of real time, so only promtool tests it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all conditions"]
async fn a_steadily_filling_disk_is_detected() {
    let timers = "[raft]\nheartbeat_ms = 2000\nelection_min_ms = 5000\nelection_max_ms = 9000\n";
    let mut cluster = Cluster::prepare(1, timers).expect("files");
    require(LoopDisk::unavailable());
    fake_clock(&mut cluster, 1, "+0 x15");
    cluster.add_disk(1, 2 << 30).expect("a disk");
    start_nodes(&mut cluster).await;
    let _load = start_bench(&cluster, "--batch=1 --event-bytes=500000 --rate=10");
    let monitored = MonitoredCluster {
        prometheus: None,
        cluster,
    };
    monitored.finds(DiskFilling, "MiB used in").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all conditions"]
async fn clock_skew_and_a_time_jump_are_detected() {
    let mut cluster = Cluster::prepare(3, "").expect("files");
    fake_clock(&mut cluster, 2, "-30");
    let mut monitored = MonitoredCluster::admit(cluster).await;
    monitored.finds(ClockSkew, "30.0 s behind").await;
    create_hunt(&mut events_at(&monitored.cluster, 1).await).await;
    for id in 1..=3 {
        monitored.cluster.node(id).kill().await.expect("killed");
        fake_clock(&mut monitored.cluster, id, "+800d");
    }
    monitored.cluster.start_all().expect("started");
    monitored.finds(ClockStep, "ahead of").await;
    for node in monitored.cluster.nodes_mut() {
        node.kill().await.expect("killed");
    }
    forget_clocks(&monitored.cluster);
    fake_clock(&mut monitored.cluster, 1, "+801d");
    for id in [1, 2] {
        monitored.cluster.node(id).start().expect("started");
    }
    monitored.finds(TimeUnknown, "in doubt").await;
    monitored.cluster.node(3).start().expect("started");
    monitored.finds(TimeJump, "accept-time").await;
    let (_, output) = ask_text(&monitored.cluster.endpoints(), "doctor --fast").await;
    assert_contains!(output, "ahead of the machine that runs huntctl");
    for id in 1..=3 {
        monitored.cluster.node(id).kill().await.expect("killed");
        fake_clock(&mut monitored.cluster, id, "-150m");
    }
    forget_clocks(&monitored.cluster);
    monitored.cluster.start_all().expect("started");
    monitored
        .finds(LogTimeAhead, "the log's time is 2h 2")
        .await;
}

#[test]
#[ignore = "scripts/test --all conditions"]
fn a_name_server_that_falls_silent_under_a_healthy_cluster_is_detected() {
    with_name_servers(async |servers| {
        let cluster = Cluster::prepare(3, "").expect("files");
        servers.name_members(&cluster);
        let monitored = MonitoredCluster::admit(cluster).await;
        servers.silence(1);
        monitored
            .finds(DnsFailing, "the DNS look-up of peer-")
            .await;
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all conditions"]
async fn damage_in_the_data_directory_is_detected() {
    let mut monitored = MonitoredCluster::start(1, "[snapshot]\nevery_seconds = 1\n").await;
    let data = monitored.cluster.node(1).spec().data_dir();
    let mut events = events_at(&monitored.cluster, 1).await;
    let epoch = open_writer(&mut events).await;
    write(&mut events, epoch, 1, 100_000).await;
    // A restart seals the segment, and the scrub reads it ten seconds later.
    monitored.cluster.node(1).stop().await.expect("stopped");
    start_nodes(&mut monitored.cluster).await;
    let segment = OpenOptions::new()
        .write(true)
        .open(data.join("segments/00000000000000000001.segment"));
    segment
        .expect("there")
        .write_all_at(b"rot", 50_000)
        .expect("written");

    fs::rename(data.join("snapshots"), data.join("away")).expect("moved");
    fs::write(data.join("snapshots"), "").expect("written");
    open(&mut events_at(&monitored.cluster, 1).await, "another").await;
    monitored.finds(SnapshotFailed, "partition 0").await;
    monitored.finds(SnapshotStale, "bytes of new log").await;
    monitored.finds(SegmentDamaged, "is damaged at byte").await;
    monitored.finds(ErrorsLogged, "logged in the last").await;
    fs::rename(&data, data.with_extension("moved")).expect("moved");
    monitored.finds(DataDirUnusable, "No such file").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all conditions"]
async fn retention_that_waits_after_a_start_is_detected() {
    let mut monitored = MonitoredCluster::start(1, "[retention]\nmax_age_seconds = 20\n").await;
    create_hunt(&mut events_at(&monitored.cluster, 1).await).await;
    monitored.cluster.node(1).stop().await.expect("stopped");
    tokio::time::sleep(std::time::Duration::from_secs(21)).await;
    monitored.cluster.start_all().expect("started");
    monitored.finds(RetentionWaits, "partition 0").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all conditions"]
async fn a_failure_to_persist_the_members_is_detected() {
    let mut monitored = MonitoredCluster::start(1, "").await;
    let obstacle = monitored
        .cluster
        .node(1)
        .spec()
        .data_dir()
        .join("identity.tmp");
    fs::create_dir(&obstacle).expect("made");
    let endpoints = monitored.cluster.endpoints();
    let new = start_waiting(&mut monitored.cluster, 2).await;
    with_node(&endpoints, "member add", &new).await.done();
    monitored.finds(JobFailed, "`members`").await;

    fs::remove_dir(&obstacle).expect("removed");
    let admin = monitored.cluster.node(1).spec().admin_address();
    let over = async || (!get(&admin, "/readyz").await.contains("job_failed")).then_some(());
    until(&monitored.cluster, "the next attempt", over).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all conditions"]
async fn few_descriptors_and_a_data_directory_in_memory_are_detected() {
    let memory = tempfile::tempdir_in("/dev/shm").expect("a directory");
    let mut cluster = Cluster::prepare(1, "").expect("files");
    limit_descriptors(&mut cluster, 256);
    cluster.node(1).set_env(
        "HUNTLOG_NODE__DATA_DIR",
        &memory.path().display().to_string(),
    );
    let mut monitored = MonitoredCluster::admit(cluster).await;
    monitored.finds(UnsafeFileSystem, "tmpfs").await;
    monitored.finds(DescriptorLimitLow, "256 descriptors").await;
    let mut clients = Vec::new();
    for _ in 0..100 {
        clients.push(events_at(&monitored.cluster, 1).await);
    }
    monitored.finds(NearLimit, "client_connections").await;
    let pid = monitored
        .cluster
        .node(1)
        .pid()
        .expect("it runs")
        .to_string();
    let open = fs::read_dir(format!("/proc/{pid}/fd"))
        .expect("ours")
        .count();
    run_program(
        "prlimit",
        &["--pid", &pid, &format!("--nofile={}", open + 12)],
    );
    monitored
        .finds(
            DescriptorsNearLimit,
            &format!("of {} descriptors", open + 12),
        )
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all conditions"]
async fn dropped_log_lines_are_detected() {
    let mut cluster = Cluster::prepare(1, "").expect("files");
    let _reader = log_into_unread_pipe(&mut cluster);
    let monitored = MonitoredCluster::admit(cluster).await;
    let _load = Load::start(&monitored.cluster, 1).await;
    monitored
        .finds(LogLinesDropped, "dropped in the last")
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all conditions"]
async fn memory_near_the_cgroup_limit_is_detected() {
    // The group outlives the node.
    let group;
    let mut monitored = MonitoredCluster::start(1, "").await;
    let pid = monitored.cluster.node(1).pid().expect("it runs");
    group = MemoryGroup::new("near", 192 << 20);
    fs::write(group.processes(), pid.to_string()).expect("moved");
    let client = client_of(&monitored.cluster);
    open_hunt(&client).await;
    let producer = client.session("players").await.expect("a session");
    let admin = monitored.cluster.node(1).spec().admin_address();
    let mut players = 0..;
    let mut register_until = async |condition: &str| {
        while !get(&admin, "/readyz").await.contains(condition) {
            let names = players.by_ref().take(500).map(|it: u32| it.to_string());
            let events = names.map(|it| event::player_registered(HUNT, &it, ""));
            let ticket = producer.append_batch(events.collect()).await.expect("room");
            // The last batches are refused.
            let _ = ticket.await;
        }
    };
    register_until("memory_near_limit").await;
    monitored.finds(MemoryNearLimit, "MiB of memory").await;
    register_until("node_full").await;
    monitored.finds(NodeFull, "short of memory").await;
}

/// A starting node waits a second for a silent peer. Its slow clock stretches that second.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all conditions"]
async fn a_slow_start_is_detected() {
    let mut monitored = MonitoredCluster::start(3, LONG_TIMERS).await;
    let cluster = &mut monitored.cluster;
    cluster.node(1).kill().await.expect("killed");
    cluster.node(2).pause().expect("paused");
    fake_clock(cluster, 1, "+0 x0.01");
    cluster.node(1).start().expect("started");
    monitored.finds(Starting, "node 1 (").await;
}
