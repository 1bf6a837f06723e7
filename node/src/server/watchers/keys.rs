//! The warnings about the tables of idempotency keys.

use std::sync::Arc;
use std::time::{Duration, Instant};

use huntlog_machine::KeyWindow;

use super::METRICS_INTERVAL;
use crate::partition::Partitions;
use crate::telemetry::{Condition, Health};

/// The time between two log lines about a full table.
const LOG_INTERVAL: Duration = Duration::from_secs(600);

/// Warns while a table is full, and while the present rate would fill one.
pub(in crate::server) async fn watch_keys(partitions: Arc<Partitions>, health: Health) {
    let mut logged: Option<Instant> = None;
    loop {
        tokio::time::sleep(METRICS_INTERVAL).await;
        let (mut full, mut filling) = (None, None);
        let all = partitions.all();
        for (id, partition) in all.iter().filter(|(_, partition)| !partition.is_dormant()) {
            for (window, time) in [(KeyWindow::Day, "a day"), (KeyWindow::Short, "ten minutes")] {
                let usage = partition.replica().machine().key_usage(window);
                let table = || {
                    format!(
                        "partition {id} keeps {} idempotency keys for {time}",
                        usage.keys
                    )
                };
                if usage.is_full {
                    full = Some(format!("{}, and has reached a limit", table()));
                } else if usage.forecast_percent > 100 {
                    let percent = usage.forecast_percent;
                    filling = Some(format!(
                        "{}; the last minute's rate needs {percent} % of its limit",
                        table()
                    ));
                }
            }
        }
        if let Some(cause) = &full
            && logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL)
        {
            tracing::warn!(
                cause,
                "new idempotency keys are refused, first those of custom events"
            );
            logged = Some(Instant::now());
        }
        health.set_warning(Condition::KeysFull, full);
        health.set_warning(Condition::KeysFilling, filling);
    }
}
