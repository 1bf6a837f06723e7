//! Retention on nodes whose segments are shared by busy and idle partitions.

use huntlog_storage::{OpenReport, Options, Storage};

use super::*;
use crate::config::NodeConfig;
use crate::platform::PlatformStorageError;

const PARTITIONS: u32 = 4;
pub(super) const SEGMENT_BYTES: u64 = 4096;

pub(super) struct SmallSegments;

impl Platform for SmallSegments {
    fn open_storage(
        &self,
        node: &NodeConfig,
        mut options: Options,
    ) -> Result<(Storage, OpenReport), PlatformStorageError> {
        options.segment_bytes = SEGMENT_BYTES;
        OsPlatform::default().open_storage(node, options)
    }
}

/// Waits until `id` has caught up in all partitions.
async fn all_ready(nodes: &Nodes, id: NodeId) {
    let mut health = nodes.running[&id].health.watch();
    let ready = tokio::time::timeout(TIMEOUT, health.wait_for(|state| state.is_ready()));
    ready.await.expect("in time").expect("it runs");
}

/// Writes to partition 0 until no node has a segment with entries of the other partitions.
async fn write_until_idle_entries_are_gone(nodes: &Nodes) {
    let is_gone = |node: &Node| {
        (1..PARTITIONS).all(|id| {
            let log = node.storage.partition(PartitionId(id));
            let (closed, _) = log.segments();
            log.last().is_some()
                && log.history().is_empty()
                && closed.iter().all(|segment| segment.last_index.is_none())
        })
    };
    let mut pace = tokio::time::interval(Duration::from_millis(20));
    let writing = async {
        while !nodes.running.values().all(is_gone) {
            pace.tick().await;
            for id in nodes.running.keys() {
                // Only the leader takes the command, and leadership may move.
                if let Ok(answer) = nodes.partition(*id).submit(opening("s")) {
                    let _ = answer.await;
                }
            }
        }
    };
    let gone = tokio::time::timeout(3 * TIMEOUT, writing).await;
    gone.expect("idle partitions let go of their segments");
}

async fn start(count: u64, adjust: fn(&mut Config)) -> Nodes {
    let platform = |id| (NodeId(id), Arc::new(SmallSegments) as Arc<dyn Platform>);
    let nodes = Nodes::start_all(count, adjust, (1..=count).map(platform).collect()).await;
    for id in nodes.running.keys() {
        all_ready(&nodes, *id).await;
    }
    nodes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_partitions_hold_no_segment_on_leaders_or_followers() {
    let nodes = start(3, |config| {
        config.cluster.partitions = PARTITIONS.into();
        config.retention.max_bytes = 2 * SEGMENT_BYTES;
    })
    .await;
    write_until_idle_entries_are_gone(&nodes).await;
    nodes.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_partition_without_history_survives_a_damaged_snapshot() {
    const NODE: NodeId = NodeId(1);
    const IDLE: PartitionId = PartitionId(1);
    let mut nodes = start(1, |config| {
        config.cluster.partitions = PARTITIONS.into();
        config.retention.max_age_seconds = 1;
    })
    .await;
    let replica = |nodes: &Nodes| {
        let partition = nodes.running[&NODE].cluster.partitions().get(IDLE);
        partition.expect("it runs").replica().clone()
    };
    write_until_idle_entries_are_gone(&nodes).await;
    let before = replica(&nodes)
        .digest_check()
        .expect("something is applied");
    let newest = nodes.running[&NODE].storage.snapshots().newest(IDLE);
    nodes.stop(NODE).await;
    std::fs::write(newest.expect("the base").path, "damaged").expect("written");

    nodes.start_node(NODE, 1).await;
    all_ready(&nodes, NODE).await;
    let after = replica(&nodes).machine().view().digest_at(before.index);
    assert_eq!(after, Some(before.digest), "I7");
    // Now the idle logs end with a new leader's blank entry, which has no stamp.
    write_until_idle_entries_are_gone(&nodes).await;
    nodes.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_keeps_its_limit_though_no_snapshot_is_near_it() {
    const NODE: NodeId = NodeId(1);
    const MAX_BYTES: u64 = 10 * SEGMENT_BYTES;
    let mut nodes = start(1, |config| config.retention.max_bytes = MAX_BYTES).await;
    let storage = nodes.running[&NODE].storage.clone();
    let log = storage.partition(PartitionId(0));
    let log_bytes = || {
        let (closed, open_bytes) = log.segments();
        open_bytes + closed.iter().map(|segment| segment.bytes).sum::<u64>()
    };
    for number in 0..800 {
        let partition = nodes.partition(NODE);
        let response = partition
            .submit(opening(&format!("{number:0100}")))
            .expect("room");
        response.await.expect("a response").expect("applied");
        if number == 1 {
            partition.take_snapshot(TIMEOUT).await.expect("taken");
        }
    }
    let oldest = || storage.snapshots().list(log.id())[0].log_id.index;
    let at_rest = async {
        while log_bytes() > MAX_BYTES * 11 / 10 + 2 * SEGMENT_BYTES
            || oldest() + 1 != log.history_start()
        {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(3 * TIMEOUT, at_rest)
        .await
        .expect("the log is at its limit");
    assert!(
        log_bytes() > MAX_BYTES - 2 * SEGMENT_BYTES,
        "no more was deleted"
    );

    // The derived base alone leads to the same state.
    let before = nodes
        .partition(NODE)
        .replica()
        .digest_check()
        .expect("applied");
    nodes.stop(NODE).await;
    for newer in &storage.snapshots().list(log.id())[1..] {
        std::fs::remove_file(&newer.path).expect("removed");
    }
    nodes.start_node(NODE, 1).await;
    all_ready(&nodes, NODE).await;
    let view = nodes.partition(NODE).replica().machine().view().clone();
    assert_eq!(
        (view.digest_at(before.index), view.session_count()),
        (Some(before.digest), 800)
    );
    nodes.stop_all().await;
}
