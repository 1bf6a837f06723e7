//! Disks that are full, fail, hang or are slow, under one node of a cluster with load.
//! Acknowledged events stay, and the other nodes go on.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use huntlog_client::proto::TakeSnapshotRequest;
use huntlog_client::proto::admin_service_client::AdminServiceClient;
use huntlog_client::proto::event_service_client::EventServiceClient;
use huntlog_jepsen::{Cluster, Injection, LoopDisk, NodeProcess, Throttle, binary, channel};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Code, Request};

use crate::support::{
    Load, assert_contains, bring_up, check_all_nodes, ended, events_at, fill, get, mebibyte,
    metric, no_node_panicked, open, prepare, request, require, spec_of, start_nodes,
    start_on_disks, started_by, until,
};

/// The exit status of a node that failed while running. A supervisor starts it again.
const FAILED: i32 = 1;
/// The exit status of a node that lacks a resource of its host, such as room on the
/// disk.
const LACKING: i32 = 3;

/// The newest segment in a data directory, which is the one being written.
fn open_segment(data_dir: &Path) -> String {
    fs::read_dir(data_dir.join("segments"))
        .expect("there are segments")
        .map(|entry| entry.expect("readable").path())
        .max()
        .expect("there is one")
        .display()
        .to_string()
}

/// Fills the leader's disk from outside. If a whole segment is preallocated, it is the index that
/// lacks space.
async fn a_full_disk(disk_bytes: u64, free_bytes: u64) {
    require(LoopDisk::unavailable());
    let mut cluster = start_on_disks(disk_bytes).await;
    let load = Load::start(&cluster, 8).await;
    load.progress(&cluster, 50).await;
    let victim = cluster.leader().await.expect("a leader");
    let ballast = cluster.disk(victim).fill(free_bytes).expect("filled");

    // The node usually notices in time, and hands over. It stops only if a write fails before that.
    led_by_another(&cluster, victim).await;
    load.progress(&cluster, 50).await;
    let log = cluster.node(victim).log();
    let mut lines = log.lines();
    if let Some(stops) = lines.find(|line| line.contains(r#""message":"the node stops""#)) {
        assert_contains!(
            stops,
            "No space left on device",
            "make room on the disk, then restart the node"
        );
    }
    cluster.node(victim).kill().await.expect("killed");

    // Reserved space lets the node start one more time on a completely full disk.
    cluster.disk(victim).fill(0).expect("filled");
    let known = cluster.node(victim).log().len();
    cluster.node(victim).start().expect("started");
    // It takes no entries without room, so it may never get ready.
    let log_file = cluster.node(victim).spec().log_file();
    until(&cluster, "the opening of the data directory", async || {
        let log = fs::read_to_string(&log_file).ok()?.split_off(known);
        log.contains("the data directory is open").then_some(())
    })
    .await;
    cluster.node(victim).kill().await.expect("killed");

    // The reserved space is used up now. The node names the missing resource and leaves
    // no new files behind.
    cluster.disk(victim).fill(0).expect("filled");
    let segments = cluster.node(victim).spec().data_dir().join("segments");
    let count = || fs::read_dir(&segments).expect("readable").count();
    let before = count();
    for _ in 0..2 {
        cluster.node(victim).start().expect("started");
        assert_eq!(ended(cluster.node(victim)).await, LACKING);
        assert_eq!(count(), before);
    }
    fs::remove_file(ballast).expect("room");
    cluster.node(victim).start().expect("started");
    load.progress(&cluster, 50).await;
    cluster.wait_ready().await.expect("it is back");
    load.check(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all slow"]
async fn a_node_reports_a_disk_full_of_segments_and_recovers_with_space() {
    a_full_disk(100 << 20, 128 << 10).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all slow"]
async fn a_node_reports_no_space_for_the_index_and_recovers_with_space() {
    a_full_disk(400 << 20, 64 << 10).await;
}

/// ext4 keeps some blocks from root too, and reports them like those that root may use.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn root_starts_on_a_full_disk_and_leaves_the_freed_reserve_alone() {
    require(LoopDisk::unavailable());
    let mut cluster = prepare(1, 1, "");
    cluster.add_disk(1, 1 << 30).expect("a disk");
    start_nodes(&mut cluster).await;
    let reserve = cluster.node(1).spec().data_dir().join("reserve");
    // The second start has room for the reserve, but not for anything else.
    for free_bytes in [64 << 10, (8 << 20) + (64 << 10)] {
        cluster.node(1).kill().await.expect("killed");
        // Recovery would free the rest of a preallocated segment, so leave none.
        let segment = open_segment(&cluster.node(1).spec().data_dir());
        let size = fs::metadata(&segment).expect("it is there").len();
        let segment = fs::File::options()
            .write(true)
            .open(segment)
            .expect("opened");
        segment.set_len(size.min(64 << 10)).expect("shortened");
        segment.sync_all().expect("synced");
        cluster.disk(1).fill(free_bytes).expect("filled");
        bring_up(&mut cluster, 1).await;
        assert!(!reserve.exists());
    }
    cluster.node(1).kill().await.expect("killed");
    cluster.disk(1).fill(200 << 20).expect("room");
    bring_up(&mut cluster, 1).await;
    assert_eq!(fs::metadata(reserve).expect("set aside").len(), 8 << 20);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_starts_although_it_cannot_list_its_directorys_parent() {
    let mut cluster = prepare(1, 1, "");
    let spec = cluster.node(1).spec().clone();
    fs::create_dir_all(spec.data_dir()).expect("made");
    fs::set_permissions(&spec.dir, fs::Permissions::from_mode(0o311)).expect("set");
    let obeying = "exec setpriv --bounding-set -dac_override,-dac_read_search \"$node\" \"$@\"";
    let program = started_by(cluster.dir(), obeying);
    cluster.node(1).set_program(&program);
    start_nodes(&mut cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all slow"]
async fn a_failing_disk_stops_the_node_and_a_failed_sync_is_not_retried() {
    require(Injection::unavailable());
    let mut cluster = Cluster::start(3).await.expect("a cluster");
    let load = Load::start(&cluster, 8).await;
    for (fault, of, output) in [
        ("fdatasync:error=EIO:when=3", "log", "fdatasync failed on"),
        (
            "fdatasync:error=ENOSPC:when=3",
            "log",
            "fdatasync failed on",
        ),
        (
            "pwrite64,pwritev:error=EIO:when=7",
            "log",
            "write failed on",
        ),
        (
            "pwrite64,pwritev:error=ENOSPC:when=7",
            "log",
            "write failed on",
        ),
        ("pwrite64:error=EIO:when=1+", "index", "update failed on"),
        ("pwrite64:error=ENOSPC:when=1+", "index", "update failed on"),
        ("fsync,fdatasync:error=EIO:when=1+", "index", " failed on"),
    ] {
        load.progress(&cluster, 50).await;
        let victim = cluster.leader().await.expect("a leader");
        let node = cluster.node(victim);
        let data_dir = node.spec().data_dir();
        let (file, named) = match of {
            "log" => (open_segment(&data_dir), open_segment(&data_dir)),
            _ => {
                let index = data_dir.join("index");
                (
                    index.join("db").display().to_string(),
                    index.display().to_string(),
                )
            }
        };
        let known = node.log().len();
        let injection = Injection::attach(node, fault, &[&file]).await;
        injection.as_ref().expect("attached");
        if fault.starts_with("fsync") {
            // A snapshot makes the node sync its index. The sync fails, and so does the
            // snapshot.
            let channel = channel(&node.spec().client_address()).await;
            let mut admin = AdminServiceClient::new(channel.expect("it listens"));
            let snapshot = admin.take_snapshot(TakeSnapshotRequest::default()).await;
            snapshot.expect_err("its index cannot be synced");
        }
        let status = match fault.contains("ENOSPC") {
            true => LACKING,
            false => FAILED,
        };
        assert_eq!(ended(node).await, status, "{fault}");
        let log = node.log().split_off(known);
        assert_contains!(log, output, &named);
        load.progress(&cluster, 50).await;
        bring_up(&mut cluster, victim).await;
    }
    load.check(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all slow"]
async fn a_disk_that_fails_while_the_index_opens_causes_no_panic() {
    require(Injection::unavailable());
    let mut cluster = Cluster::start(1).await.expect("a cluster");
    cluster.node(1).stop().await.expect("stopped");
    let spec = cluster.node(1).spec().clone();
    let index = spec.data_dir().join("index");
    // Each start gets one step further, until the disk fails after sled has opened its file.
    for first_failure in 1.. {
        let output = tokio::process::Command::new("timeout")
            .args(["60", "strace", "-f", "-o", "/dev/null"])
            .arg(format!("--inject=openat:error=EIO:when={first_failure}+"))
            .arg("--inject=fsync:error=EIO:when=2+")
            .arg(format!("--trace-path={}", index.display()))
            .arg(format!("--trace-path={}", index.join("db").display()))
            .arg(binary("huntlog-node").expect("built"))
            .args(["run", "--config"])
            .arg(spec.config_file())
            .env_remove("HUNTLOG_NODE__DATA_DIR")
            .output()
            .await
            .expect("it runs");
        let log = String::from_utf8_lossy(&output.stderr);
        assert!(!log.contains("panicked at"), "{log}");
        assert_eq!(output.status.code(), Some(LACKING), "{log}");
        assert_contains!(log, "check the disk");
        if log.contains("the index did not close cleanly") {
            break;
        }
    }
    bring_up(&mut cluster, 1).await;
}

/// Waits until another node follows a leader other than `victim`.
async fn led_by_another(cluster: &Cluster, victim: u64) {
    let other = victim % 3 + 1;
    until(cluster, "a leader whose disk works", async || {
        let status = cluster.status(other).await?;
        let leader = status.partitions.first()?.leader_id;
        (leader != 0 && leader != victim).then_some(())
    })
    .await;
}

/// Appends at one node only, like a client that knows no other, until told to `stop`.
/// Panics if an append gets no response.
async fn append_at_one_node(
    mut client: EventServiceClient<Channel>,
    session: String,
    epoch: u64,
    stop: Arc<AtomicBool>,
) {
    let mut sequence = 1;
    while !stop.load(Ordering::Relaxed) {
        let mut append = Request::new(request(&session, epoch, sequence, 64));
        append.set_timeout(Duration::from_secs(60));
        match client.append(append).await {
            Ok(_) => sequence += 1,
            // The refusal asks for a retry.
            Err(status) if status.code() == Code::Unavailable => {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            Err(status) => panic!("{status}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all slow"]
async fn a_disk_that_hangs_stops_neither_the_cluster_nor_its_node() {
    require(LoopDisk::unavailable());
    let cluster = start_on_disks(1 << 30).await;
    let load = Load::start(&cluster, 8).await;
    load.progress(&cluster, 50).await;
    let leader = cluster.leader().await.expect("a leader");
    for victim in [leader % 3 + 1, leader] {
        cluster.disk(victim).freeze().expect("frozen");
        let thaw = Instant::now() + Duration::from_secs(10);
        load.progress(&cluster, 300).await;
        let admin_address = spec_of(&cluster, victim).admin_address();
        until(&cluster, "a warning of the disk", async || {
            let ready = get(&admin_address, "/readyz").await;
            ready.contains("disk_hangs").then_some(())
        })
        .await;
        led_by_another(&cluster, victim).await;
        // The disk has to hang for a fixed time, so there is no event to wait for.
        tokio::time::sleep_until(thaw).await;
        cluster.disk(victim).thaw().expect("thawed");
        load.progress(&cluster, 50).await;
        cluster.wait_ready().await.expect("it catches up");
    }
    load.check(&cluster).await;
    for node in cluster.nodes() {
        let starts = node.log().matches(r#""message":"starting""#).count();
        assert_eq!(starts, 1, "{}", node.log());
    }
}

/// The leader's disk hangs, and its queue of entries to write fills up, while the other
/// nodes still commit entries. A client that knows only this leader still gets its
/// answers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all faults"]
async fn a_leader_whose_disk_hangs_under_load_gives_way() {
    /// More callers than a leader can have entries in flight.
    const CALLERS: usize = 20;
    require(LoopDisk::unavailable());
    let cluster = start_on_disks(1 << 30).await;
    let load = Load::start(&cluster, 2).await;
    load.progress(&cluster, 50).await;
    let victim = cluster.leader().await.expect("a leader");
    let stop = Arc::<AtomicBool>::default();
    let mut callers = JoinSet::new();
    for number in 0..CALLERS {
        let mut client = events_at(&cluster, victim).await;
        let session = format!("caller-{number}");
        let epoch = open(&mut client, &session).await.epoch;
        callers.spawn(append_at_one_node(client, session, epoch, stop.clone()));
    }
    load.progress(&cluster, 50).await;
    cluster.disk(victim).freeze().expect("frozen");
    let filled = fill(&cluster, 192, mebibyte).await;
    led_by_another(&cluster, victim).await;
    load.progress(&cluster, 50).await;
    stop.store(true, Ordering::Relaxed);
    // The disk is still frozen, so no caller has waited for it.
    callers.join_all().await;
    assert!(
        !cluster
            .status(victim)
            .await
            .expect("it answers")
            .partitions
            .is_empty(),
        "no thread of it hangs"
    );
    cluster.disk(victim).thaw().expect("thawed");
    let mut acknowledged = load.finish().await;
    acknowledged.extend(filled);
    cluster.settled_digests().await.expect("it catches up");
    check_all_nodes(&cluster, &acknowledged).await;
    no_node_panicked(&cluster);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all slow"]
async fn a_slow_disk_on_one_node_does_not_stop_writes() {
    require(Injection::unavailable());
    let mut cluster = Cluster::start(3).await.expect("a cluster");
    let load = Load::start(&cluster, 8).await;
    load.progress(&cluster, 50).await;
    let leader = cluster.leader().await.expect("a leader");
    for victim in [leader % 3 + 1, leader] {
        let slow = "fdatasync:delay_enter=200000";
        let injection = Injection::attach(cluster.node(victim), slow, &[]).await;
        injection.as_ref().expect("attached");
        load.progress(&cluster, 300).await;
        drop(injection);
        load.progress(&cluster, 50).await;
        cluster.wait_ready().await.expect("it catches up");
    }
    load.check(&cluster).await;
}

/// Reads the number of syncs of the node's log, and their total duration in seconds.
async fn syncs(node: &NodeProcess) -> (f64, f64) {
    let text = get(&node.spec().admin_address(), "/metrics").await;
    (
        metric(&text, "huntlog_storage_sync_seconds_count"),
        metric(&text, "huntlog_storage_sync_seconds_sum"),
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all slow"]
async fn a_low_iops_disk_on_one_node_does_not_stop_writes() {
    require(Throttle::unavailable());
    let mut cluster = start_on_disks(1 << 30).await;
    let load = Load::start(&cluster, 8).await;
    load.progress(&cluster, 50).await;
    let leader = cluster.leader().await.expect("a leader");
    for victim in [leader % 3 + 1, leader] {
        let pid = cluster.node(victim).pid().expect("it runs");
        let throttle = Throttle::apply(cluster.disk(victim), pid, 20);
        throttle.as_ref().expect("throttled");
        load.progress(&cluster, 300).await;
        // The other nodes can acknowledge all these appends before the victim's first
        // slow sync has ended, so its metrics are read repeatedly.
        let deadline = Instant::now() + Duration::from_secs(20);
        let (mut count, mut seconds) = syncs(cluster.node(victim)).await;
        loop {
            load.progress(&cluster, 50).await;
            let (more, longer) = syncs(cluster.node(victim)).await;
            if longer - seconds > 0.02 * (more - count) {
                break;
            }
            (count, seconds) = (more, longer);
            assert!(Instant::now() < deadline, "its disk is not slow");
        }
        drop(throttle);
        load.progress(&cluster, 50).await;
        cluster.wait_ready().await.expect("it catches up");
    }
    load.check(&cluster).await;
}
