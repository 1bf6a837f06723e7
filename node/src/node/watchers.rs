//! Tasks that watch a running node. Some return an error once the node cannot go on. Others
//! only update its health and metrics.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use huntlog_storage::{PartitionLog, Storage};

use super::error::NodeError;
use crate::cluster::{
    ClusterState, Disagreement, NodeIdentity, compare_digests, compare_with_leader,
};
use crate::host::Host;
use crate::limits;
use crate::partition::{AppendBudget, LogClock, Partition};
use crate::partitions::Partitions;
use crate::telemetry::{Condition, Health, Job, Metrics};
use huntlog_raft::Peers;
use huntlog_raft::blocking::spawn_blocking;

/// Interval at which gauges without change notifications are updated.
const METRICS_INTERVAL: Duration = Duration::from_secs(1);

/// Interval at which the free disk space is checked.
const DISK_INTERVAL: Duration = Duration::from_secs(1);

/// Interval at which the segments are counted. Counting briefly blocks the log writer.
const LOG_SIZE_INTERVAL: Duration = Duration::from_secs(15);

/// Waits until the node is ready: the leader has confirmed a read index after the start, and
/// this node has applied up to it. In a new cluster, also waits a limited time for the initial
/// feature level to take effect.
pub(super) async fn become_ready(
    partition: Arc<Partition>,
    identity: Arc<NodeIdentity>,
    health: Health,
) -> Result<(), NodeError> {
    loop {
        let deadline = Instant::now() + limits::READ_INDEX_TIMEOUT;
        match partition.linearizable(deadline).await {
            Ok(_) if !partition.is_founded() => {
                tokio::time::sleep(limits::RETRY_DELAY_NO_LEADER).await
            }
            Ok(mark) => {
                let founding = identity.founding_level()?;
                let deadline = Instant::now() + limits::MEMBER_CHANGE_TIMEOUT;
                if !partition.replica().wait_level(founding, deadline).await {
                    tracing::warn!(
                        founding,
                        "the feature level at which the cluster was formed is not in force yet"
                    );
                }
                tracing::info!(
                    partition = partition.id().0,
                    end_offset = mark.end_offset,
                    "ready"
                );
                health.resolve(Condition::CatchingUp, Some(partition.id()));
                return Ok(());
            }
            Err(error) => {
                health.report(
                    Condition::CatchingUp,
                    Some(partition.id()),
                    error.to_string(),
                );
                tokio::time::sleep(limits::RETRY_DELAY_NO_LEADER).await;
            }
        }
    }
}

/// Keeps a starting node unready until all its partitions serve. After
/// [`limits::PARTITIONS_READY_WAIT_MAX`], the node goes into service even if a partition has no
/// leader.
pub(super) async fn await_partitions(health: Health) {
    let mut states = health.watch();
    let all_serve = states.wait_for(|state| state.troubles.keys().all(|it| it.partition.is_none()));
    drop(tokio::time::timeout(limits::PARTITIONS_READY_WAIT_MAX, all_serve).await);
    health.resolve(Condition::CatchingUp, None);
}

/// Reports whether a leader is known, and returns an error once Raft fails.
pub(super) async fn watch_raft(
    partition: Arc<Partition>,
    peers: Arc<Peers>,
    health: Health,
) -> Result<(), NodeError> {
    let id = partition.id();
    let mut group = partition.group().watch();
    loop {
        match group.state().leader {
            Some(_) => health.resolve(Condition::NoLeader, Some(id)),
            None => health.report(Condition::NoLeader, Some(id), "no leader is known"),
        }
        if group.changed().await.is_err() {
            break;
        }
    }
    let Some(reason) = partition.group().why_ended() else {
        return Ok(());
    };
    // This node may have stopped because its digest differs from the leader's. Report the
    // digest to the leader: if the leader's state is the wrong one, it learns that only
    // from its followers.
    match compare_with_leader(&peers, &partition, true).await {
        Ok(Some(forked @ Disagreement::Log(_))) => return Err(forked.into()),
        Ok(Some(differs)) => tracing::error!("{differs}"),
        _ => {}
    }
    Err(match partition.replica().failure() {
        Some(source) => NodeError::Apply {
            partition: id,
            source: source.clone(),
        },
        None => NodeError::Raft {
            partition: id,
            reason,
        },
    })
}

/// Reports the node as not ready while its leader is silent. If this node leads, watches for a
/// silent quorum instead.
pub(super) async fn watch_leader(partition: Arc<Partition>, health: Health) {
    let mut rounds = tokio::time::interval(limits::LEADER_CHECK_INTERVAL);
    rounds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        rounds.tick().await;
        match partition.lead().silence_changed().await {
            Some(true) => {
                let message = match partition.lead().quorum().is_lost() {
                    true => "this node leads, and no quorum answers it",
                    false => {
                        "the leader has not been heard of for a while, and no other is elected"
                    }
                };
                health.report(Condition::LeaderSilent, Some(partition.id()), message);
            }
            Some(false) => health.resolve(Condition::LeaderSilent, Some(partition.id())),
            None => {}
        }
    }
}

/// Returns an error once this node's state differs from its leader's, or from a quorum's.
pub(super) async fn watch_digests(
    partition: Arc<Partition>,
    cluster: Arc<ClusterState>,
) -> Result<(), NodeError> {
    tokio::select! {
        differs = compare_digests(cluster, partition.clone()) => Err(differs.into()),
        contradicted = partition.contradicted() => Err(contradicted.into()),
    }
}

/// Returns an error once one of the partition's own tasks panics.
pub(super) async fn watch_tasks(partition: Arc<Partition>) -> Result<(), NodeError> {
    let reason = partition.failed().await;
    Err(NodeError::Raft {
        partition: partition.id(),
        reason,
    })
}

/// Warns while partitions are slow to adopt a membership change.
pub(super) async fn watch_members(cluster: Arc<ClusterState>, health: Health) {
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
            format!("partitions {partitions:?} have not followed the last change of node {node}; see `huntctl member list`")
        });
        health.set_warning(Condition::PartitionsBehind, message);
    }
}

/// Warns while this node's clock is far from the others', or all clocks are far from the
/// log's time.
pub(super) async fn watch_clock(clock: Arc<LogClock>, health: Health) {
    let mut rounds = tokio::time::interval(limits::CLOCK_EXCHANGE_INTERVAL);
    rounds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        rounds.tick().await;
        let skew = clock.skew();
        if u128::from(skew.ahead_ms.unsigned_abs()) > limits::CLOCK_SKEW_MAX.as_millis() {
            health.warn(
                Condition::ClockSkew,
                format!(
                    "this node's clock is {} ms ahead of the voters' median; set it right",
                    skew.ahead_ms
                ),
            );
        } else {
            health.calm(Condition::ClockSkew);
        }
        match clock.too_far_ahead() {
            None => health.calm(Condition::TimeJump),
            Some((partition, jump)) => health.warn(
                Condition::TimeJump,
                format!(
                    "{jump}, so that nothing is written to partition {partition}: set the clocks right, or accept the time with `huntctl cluster accept-time`"
                ),
            ),
        }
    }
}

/// Warns while the last attempt of a background job has failed.
pub(super) async fn watch_jobs(partitions: Arc<Partitions>, health: Health, metrics: Arc<Metrics>) {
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
                    "no snapshot of partition {partition} could be written: {reason}; the last one stays, and it is tried again"
                ),
            ),
            None => health.calm(Condition::SnapshotFailed),
        }
        let mut others = Job::ALL.iter().filter(|job| **job != Job::Snapshot);
        match others.find(|job| metrics.is_failing(**job)) {
            Some(job) => health.warn(
                Condition::JobFailed,
                format!(
                    "the background job `{}` has failed, and is tried again; the log has the cause",
                    job.name()
                ),
            ),
            None => health.calm(Condition::JobFailed),
        }
    }
}

/// Updates the node's own gauges periodically.
pub(super) async fn sample(budget: AppendBudget, health: Health, metrics: Arc<Metrics>) {
    let mut rounds = tokio::time::interval(METRICS_INTERVAL);
    rounds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        rounds.tick().await;
        metrics.node.in_flight_bytes.set(budget.used_bytes() as u64);
        metrics.node.ready.set(u64::from(health.state().is_ready()));
    }
}

/// Saves a copy of the metrics every few minutes, as a baseline for `huntctl doctor`.
pub(super) async fn keep_earlier_metrics(metrics: Arc<Metrics>) {
    loop {
        tokio::time::sleep(limits::EARLIER_METRICS_INTERVAL).await;
        metrics.recent.keep_metrics(metrics.encode());
    }
}

/// Measures the log on disk periodically. The log writer only adds to the gauges, so this task
/// corrects them for deleted segments.
pub(super) async fn measure_log(log: PartitionLog, metrics: Arc<Metrics>) {
    loop {
        tokio::time::sleep(LOG_SIZE_INTERVAL).await;
        let (log, gauges) = (log.clone(), metrics.storage.clone());
        // The list of segments is locked while the writer syncs.
        let measured = spawn_blocking(move || {
            let (closed, open_bytes) = log.segments();
            let closed_bytes: u64 = closed.iter().map(|segment| segment.bytes).sum();
            gauges.segments.set(closed.len() as u64 + 1);
            gauges.segment_bytes.set(closed_bytes + open_bytes);
        });
        if measured.await.is_err() {
            return;
        }
    }
}

/// Warns while the disk hangs, and hands leadership over. No election would replace a leader
/// whose disk hangs, because the other voters can commit without that disk.
pub(super) async fn watch_writes(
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
                let message = "the data directory's disk does not take what the log writes; nothing is lost, but this node falls behind: check the disk";
                tracing::warn!("{message}");
                health.warn(Condition::DiskHangs, message);
            }
            (true, false) => {
                tracing::info!("the data directory's disk takes writes again");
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
                    "leadership goes to a node whose disk works"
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

/// Measures the disk and the memory limit. Warns while the data directory cannot be used or the
/// disk is nearly full. A full disk stops the node.
pub(super) async fn watch_host(
    host: Arc<dyn Host>,
    data_dir: PathBuf,
    storage: Storage,
    health: Health,
    metrics: Arc<Metrics>,
) {
    let (asked, dir) = (host.clone(), data_dir.clone());
    let file_system = spawn_blocking(move || asked.file_system(&dir)).await;
    let file_system = file_system.ok().flatten().unwrap_or_default();
    let look = move || {
        (
            host.memory_bytes(),
            host.data_dir_fault(&data_dir),
            storage.disk_space(),
        )
    };
    let mut rounds = tokio::time::interval(DISK_INTERVAL);
    rounds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut low = false;
    loop {
        rounds.tick().await;
        let Ok((memory_bytes, fault, space)) = spawn_blocking(look.clone()).await else {
            continue;
        };
        if let Some(bytes) = memory_bytes {
            metrics.set_limit("memory_bytes", bytes);
        }
        match fault {
            Some(fault) => health.warn(Condition::DataDirUnusable, fault),
            None => health.calm(Condition::DataDirUnusable),
        }
        let Ok(space) = space else { continue };
        let gauges = metrics.disk(&file_system);
        gauges.free_bytes.set(space.free_bytes);
        gauges.size_bytes.set(space.total_bytes);
        let was_low = low;
        low = space.free_bytes < limits::DISK_FREE_BYTES_WARNING;
        if low {
            let message = format!(
                "{} MiB are free on the data directory's disk; when it is full the node stops: free space or add some",
                space.free_bytes >> 20
            );
            if !was_low {
                tracing::warn!("{message}");
            }
            health.warn(Condition::DiskNearlyFull, message);
        } else {
            health.calm(Condition::DiskNearlyFull);
        }
    }
}
