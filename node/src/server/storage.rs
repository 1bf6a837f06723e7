//! Opens the storage, and records its reports in the logs and metrics.

use std::sync::Arc;

use huntlog_storage::{BatchStats, FatalError, OpenReport, OpenStep, Options, Storage};
use tokio::sync::watch;

use super::error::NodeError;
use crate::config::Config;
use crate::partition::Shares;
use crate::platform::Platform;
use crate::telemetry::Metrics;

/// Opens the data directory. `fatal_seen` gets the error once the storage fails for good.
pub(super) async fn open_storage(
    platform: Arc<dyn Platform>,
    config: &Config,
    shares: &Shares,
    metrics: &Arc<Metrics>,
    fatal_seen: watch::Sender<Option<FatalError>>,
) -> Result<Storage, NodeError> {
    let options = Options {
        metrics: Arc::new(StorageObserver {
            metrics: metrics.clone(),
        }),
        on_fatal: Some(Arc::new(move |error: &FatalError| {
            fatal_seen.send_replace(Some(error.clone()));
        })),
        on_progress: Some(Arc::new(log_progress)),
        tail_bytes: shares.tail,
        queue_bytes: shares.write_queue,
        unindexed_bytes: shares.unindexed,
        index_cache_bytes: shares.index_cache as u64,
        data_version_max: platform.feature_levels().max,
        ..Options::default()
    };
    let node = config.node.clone();
    let opening = move || platform.open_storage(&node, options);
    let (storage, report) = huntlog_raft::blocking::spawn_blocking(opening)
        .await
        .map_err(|panic| NodeError::Panicked(panic.to_string()))??;
    log_report(&report);
    metrics.storage.segments.set(report.segments as u64);
    metrics.storage.segment_bytes.set(report.log_bytes);
    Ok(storage)
}

fn log_progress(step: OpenStep, done_bytes: u64, all_bytes: u64) {
    tracing::info!(?step, done_bytes, all_bytes, "opening the data directory");
}

fn log_report(report: &OpenReport) {
    tracing::info!(
        fresh = report.fresh,
        segments = report.segments,
        log_bytes = report.log_bytes,
        frames_rewritten = report.frames_rewritten,
        index = ?report.index,
        seconds = report.took.as_secs_f64(),
        "the data directory is open"
    );
}

/// Observer that feeds the metrics from the log writer's thread.
struct StorageObserver {
    metrics: Arc<Metrics>,
}

impl huntlog_storage::Metrics for StorageObserver {
    fn batch_synced(&self, stats: &BatchStats) {
        let storage = &self.metrics.storage;
        self.metrics.slow.note_sync(stats.sync);
        storage.sync_seconds.observe(stats.sync);
        storage
            .sync_bytes
            .observe(usize::try_from(stats.bytes).unwrap_or(usize::MAX));
        storage.sync_writes.observe(stats.frames);
        storage.queue_writes.set(stats.queued as u64);
        storage.segment_bytes.inc_by(stats.bytes);
    }

    fn segment_begun(&self) {
        self.metrics.storage.segments.inc();
    }
}
