//! Tasks that raise and clear the node's health conditions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use huntlog_proto::resolver;
use huntlog_raft::blocking::spawn_blocking;
use huntlog_raft::{MemberNode, NodeId};
use huntlog_storage::Storage;

use super::METRICS_INTERVAL;
use crate::cluster::ClusterState;
use crate::config::NodeConfig;
use crate::limits;
use crate::partition::{Partitions, Room};
use crate::platform::Platform;
use crate::telemetry::{Condition, Health, Job, Metrics};

/// Interval at which the memory limit and the data directory are checked.
const PLATFORM_INTERVAL: Duration = Duration::from_secs(1);

/// Warns while partitions are slow to adopt a membership change.
pub(in crate::server) async fn watch_members(cluster: Arc<ClusterState>, health: Health) {
    let mut followed = Instant::now();
    loop {
        tokio::time::sleep(METRICS_INTERVAL).await;
        let behind = cluster.partitions_behind();
        if behind.is_empty() {
            followed = Instant::now();
        }
        let late = behind
            .first_key_value()
            .filter(|_| followed.elapsed() > limits::PARTITIONS_BEHIND_WARNING);
        let message = late.map(|(node, partitions)| {
            let partitions: Vec<_> = partitions.iter().map(|id| id.0).collect();
            format!("partitions {partitions:?} have not applied the last membership change of node {node}; see `huntctl member list`")
        });
        health.set_warning(Condition::PartitionsBehind, message);
    }
}

/// Keeps the other members' names resolved, and warns while their look-ups fail or are slow. Until
/// the partitions have started, the members are the `initial` ones.
pub(in crate::server) async fn watch_names(
    cluster: Arc<ClusterState>,
    initial: BTreeMap<NodeId, MemberNode>,
) {
    loop {
        tokio::time::sleep(METRICS_INTERVAL).await;
        let mut members = cluster.partitions().members();
        if members.is_empty() {
            members.clone_from(&initial);
        }
        members.remove(&cluster.identity().local().node_id);
        let addresses = || members.values().map(|node| node.peer_address.as_str());
        addresses().for_each(resolver::prefetch);
        let trouble = addresses().find_map(resolver::trouble);
        let message = trouble.map(|trouble| trouble.to_string());
        (cluster.own().health).set_warning(Condition::DnsFailing, message);
    }
}

/// Warns while the last attempt of a background job has failed, or retention waits.
pub(in crate::server) async fn watch_jobs(
    partitions: Arc<Partitions>,
    health: Health,
    metrics: Arc<Metrics>,
) {
    let mut rounds = tokio::time::interval(METRICS_INTERVAL);
    rounds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        rounds.tick().await;
        let all = partitions.all();
        let mut failures = all.values().map(|partition| {
            let failure = partition.replica().snapshot_failure();
            let reason = failure.borrow().clone();
            reason.map(|reason| (partition.id(), reason))
        });
        match failures.find_map(|failure| failure) {
            Some((partition, reason)) => health.warn(
                Condition::SnapshotFailed,
                format!(
                    "no snapshot of partition {partition} could be written: {reason}; the previous one is kept, and the node will retry"
                ),
            ),
            None => health.calm(Condition::SnapshotFailed),
        }
        let mut waiting = all
            .values()
            .filter(|it| it.replica().retention_waits.load(Relaxed));
        let message = waiting
            .next()
            .map(|it| format!("retention by age waits in partition {}", it.id()));
        health.set_warning(Condition::RetentionWaits, message);
        let mut others = Job::ALL.iter().filter(|job| **job != Job::Snapshot);
        match others.find(|job| metrics.is_failing(**job)) {
            Some(job) => health.warn(
                Condition::JobFailed,
                format!(
                    "the background job `{}` has failed, and will be retried; the log has the cause",
                    job.name()
                ),
            ),
            None => health.calm(Condition::JobFailed),
        }
    }
}

/// Warns while the disk hangs, and hands leadership over. No election would replace a leader
/// whose disk hangs, because the other voters can commit without that disk.
pub(in crate::server) async fn watch_writes(
    storage: Storage,
    partitions: Arc<Partitions>,
    health: Health,
    metrics: Arc<Metrics>,
) {
    let mut rounds = tokio::time::interval(limits::WRITE_CHECK_INTERVAL);
    rounds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut hung = false;
    loop {
        rounds.tick().await;
        let age = storage.write_age();
        metrics
            .storage
            .oldest_unsynced_seconds
            .set(age.as_secs_f64());
        let hangs = age > limits::WRITE_AGE_MAX;
        match (std::mem::replace(&mut hung, hangs), hangs) {
            (false, true) => {
                let message = "the data directory's disk is not completing log writes; nothing is lost, but this node falls behind: check the disk";
                tracing::warn!("{message}");
                health.warn(Condition::DiskHangs, message);
            }
            (true, false) => {
                tracing::info!("the data directory's disk completes writes again");
                health.calm(Condition::DiskHangs);
            }
            _ => {}
        }
        let all = partitions.all();
        let handed = all.values().filter(|_| hangs).map(async |partition| {
            if partition.lead().others_are_ahead() {
                let id = partition.id();
                tracing::warn!(
                    partition = id.0,
                    "handing leadership to a node whose disk works"
                );
                // This node may not see the next leader yet: Raft's core waits for the disk
                // to store its next vote.
                if let Err(error) = partition.lead().give_up().await {
                    tracing::debug!(partition = id.0, %error, "no other leader is seen yet");
                }
            }
        });
        futures::future::join_all(handed).await;
    }
}

/// Follows the memory limit, exposes the disk's size, and warns while the data directory cannot be used.
pub(in crate::server) async fn watch_platform(
    platform: Arc<dyn Platform>,
    node: NodeConfig,
    room: Arc<Room>,
    health: Health,
    metrics: Arc<Metrics>,
) {
    let (asked, dir) = (platform.clone(), node.data_dir.clone());
    let file_system = spawn_blocking(move || asked.file_system(&dir)).await;
    let file_system = file_system.ok().flatten().unwrap_or_default();
    let look = move || {
        let memory_bytes = node.memory_within(platform.memory_bytes());
        (memory_bytes, platform.data_dir_fault(&node.data_dir))
    };
    let mut rounds = tokio::time::interval(PLATFORM_INTERVAL);
    rounds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        rounds.tick().await;
        let Ok((memory_bytes, fault)) = spawn_blocking(look.clone()).await else {
            continue;
        };
        if let Some(bytes) = memory_bytes {
            room.set_memory_bytes(bytes);
            metrics.set_limit("memory_bytes", bytes);
        }
        match fault {
            Some(fault) => health.warn(Condition::DataDirUnusable, fault),
            None => health.calm(Condition::DataDirUnusable),
        }
        if let Some(space) = room.reading().disk() {
            let gauges = metrics.disk(&file_system);
            gauges.free_bytes.set(space.free_bytes);
            gauges.size_bytes.set(space.total_bytes);
        }
    }
}
