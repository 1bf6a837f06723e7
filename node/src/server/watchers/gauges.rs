//! Tasks that sample gauges.

use std::sync::Arc;
use std::time::Duration;

use huntlog_raft::blocking::spawn_blocking;
use huntlog_storage::{PartitionLog, Storage};

use super::METRICS_INTERVAL;
use crate::limits;
use crate::partition::AppendBudget;
use crate::telemetry::{Health, Metrics};

/// Interval at which the segments are counted. Counting briefly blocks the log writer.
const LOG_SIZE_INTERVAL: Duration = Duration::from_secs(15);

/// Updates the node's own gauges periodically.
pub(in crate::server) async fn sample(budget: AppendBudget, health: Health, metrics: Arc<Metrics>) {
    let mut rounds = tokio::time::interval(METRICS_INTERVAL);
    rounds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        rounds.tick().await;
        metrics.node.in_flight_bytes.set(budget.used_bytes() as u64);
        metrics.node.ready.set(u64::from(health.state().is_ready()));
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
