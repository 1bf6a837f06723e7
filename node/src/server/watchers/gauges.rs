//! Tasks that sample gauges.

use std::sync::Arc;
use std::time::Duration;

use huntlog_raft::blocking::spawn_blocking;
use huntlog_storage::{PartitionLog, Storage};

use super::METRICS_INTERVAL;
use crate::limits;
use crate::partition::Budgets;
use crate::routing::NodeContext;
use crate::telemetry::Metrics;

/// Interval at which the segments are counted. Counting briefly blocks the log writer.
const LOG_SIZE_INTERVAL: Duration = Duration::from_secs(15);

/// Updates the node's own gauges periodically.
pub(in crate::server) async fn sample(context: Arc<NodeContext>) {
    let (budgets, health, metrics) = (context.budgets(), context.health(), context.metrics());
    let mut rounds = tokio::time::interval(METRICS_INTERVAL);
    rounds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        rounds.tick().await;
        let in_flight_bytes = budgets.append_budget().used_bytes();
        metrics.node.in_flight_bytes.set(in_flight_bytes as u64);
        metrics
            .readers
            .queued_reads
            .set(budgets.queued_reads() as u64);
        metrics.node.ready.set(u64::from(health.state().is_ready()));
        expose_hunt_limits(&context);
    }
}

/// Exposes the limits on hunts, which rise with the feature level. The highest level counts, because
/// a partition that is new or catching up passes through lower ones.
fn expose_hunt_limits(context: &NodeContext) {
    let partitions = context.partitions().all();
    let replicas = partitions.values().map(|it| it.replica());
    let Some(replica) = replicas.max_by_key(|it| it.level()) else {
        return;
    };
    let level = replica.level();
    let limits = replica.machine().view().limits().clone();
    let metrics = context.metrics();
    metrics.set_limit("hunts", limits.hunts_max_at(level).into());
    metrics.set_limit("loads", limits.loads_max().into());
    metrics.set_limit("hunt_ids", limits.hunt_ids_max_at(level));
}

/// Drops the indexes of players' events that are no longer needed, and measures the rest.
pub(in crate::server) async fn evict_player_indexes(budgets: Budgets, context: Arc<NodeContext>) {
    loop {
        tokio::time::sleep(LOG_SIZE_INTERVAL).await;
        let size_bytes = budgets.player_indexes.evict(|id| {
            let partition = context.partitions().get(id);
            partition.map_or(u64::MAX, |running| running.replica().log().history_start())
        });
        let metrics = &context.metrics().readers;
        metrics.player_index_bytes.set(size_bytes as u64);
    }
}

/// Saves a copy of the metrics every few minutes, as a baseline for `huntctl doctor`.
pub(in crate::server) async fn keep_earlier_metrics(metrics: Arc<Metrics>) {
    loop {
        tokio::time::sleep(limits::EARLIER_METRICS_INTERVAL).await;
        metrics.recent.keep_metrics(metrics.encode());
    }
}

/// Measures the log on disk periodically. The log writer only adds to the gauges, so this task
/// corrects them for deleted segments.
pub(in crate::server) async fn measure_log(log: PartitionLog, metrics: Arc<Metrics>) {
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

/// Measures the whole data directory periodically.
pub(in crate::server) async fn measure_directory(storage: Storage, metrics: Arc<Metrics>) {
    loop {
        let storage = storage.clone();
        if let Ok(bytes) = spawn_blocking(move || storage.directory_bytes()).await {
            metrics.storage.directory_bytes.set(bytes);
        }
        tokio::time::sleep(LOG_SIZE_INTERVAL).await;
    }
}
