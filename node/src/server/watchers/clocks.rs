//! Tasks that report the state of the clocks, and keep a reading for the next start.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use huntlog_raft::blocking::spawn_blocking;
use huntlog_util::time::describe_lead;

use crate::limits;
use crate::partition::{ClockRecord, LogClock, Partitions};
use crate::platform::Platform;
use crate::telemetry::{Condition, Health, Metrics};

/// Reports while the time is in doubt, this node's clock has jumped or is far from the others', or
/// all clocks are far from the log's time.
pub(in crate::server) async fn watch_clock(
    clock: Arc<LogClock>,
    partitions: Arc<Partitions>,
    health: Health,
    metrics: Arc<Metrics>,
) {
    loop {
        let present = clock.settled_present(BTreeSet::new);
        let doubt = present.filter(|it| it.is_in_doubt()).map(|present| {
            format!(
                "after a jump of the clocks or a boot, or because the clocks differ, the time is in doubt by {} s, so play that depends on it waits: fix the clocks, or accept the time with `huntctl cluster accept-time`",
                (present.latest_ms() - present.earliest_ms() + 500) / 1_000
            )
        });
        health.set_warning(Condition::TimeUnknown, doubt);

        let step = describe_offset(clock.step_ms()).map(|offset| {
            format!(
                "this node's clock is {offset} its last steady reading, which the node follows for up to {} s; correct the clock now if it is wrong",
                limits::CLOCK_STEP_DELAY.as_secs()
            )
        });
        // The median leaves out the steps of all clocks, so it says nothing about this one.
        let has_stepped = step.is_some();
        health.set_warning(Condition::ClockStep, step);
        let ahead_ms = present.map_or(0, |present| present.own_lead_ms());
        match describe_offset(ahead_ms).filter(|_| !has_stepped) {
            Some(offset) => health.warn(
                Condition::ClockSkew,
                format!("this node's clock is {offset} the voters' median; fix the clock"),
            ),
            None => health.calm(Condition::ClockSkew),
        }

        let all = partitions.all();
        let largest = all
            .keys()
            .filter_map(|id| Some((clock.lead(*id)?, *id)))
            .max();
        let seconds = largest.map_or(0.0, |(lead, _)| lead.as_secs_f64());
        metrics.node.log_time_lead_seconds.set(seconds);
        let message = largest.map(|(lead, id)| format!("partition {id}: {}", describe_lead(lead)));
        health.set_warning(Condition::LogTimeAhead, message);
        match clock.too_far_ahead() {
            None => health.calm(Condition::TimeJump),
            Some((partition, jump)) => health.warn(
                Condition::TimeJump,
                format!(
                    "{jump}, so partition {partition} goes on by the log's time, and play that depends on the time waits: fix the clocks, or accept the time with `huntctl cluster accept-time`"
                ),
            ),
        }
        // The warnings follow new readings at once.
        let _ = tokio::time::timeout(limits::CLOCK_EXCHANGE_INTERVAL, clock.until_probed()).await;
    }
}

/// Describes the difference between two clocks, if it is large enough for a warning.
fn describe_offset(ahead_ms: i64) -> Option<String> {
    let side = if ahead_ms > 0 { "ahead of" } else { "behind" };
    let size = Duration::from_millis(ahead_ms.unsigned_abs());
    (size > limits::CLOCK_SKEW_MAX).then(|| format!("{} ms {side}", size.as_millis()))
}

/// Keeps a recent reading of the clock in the data directory, so that a restart confirms no step.
pub(in crate::server) async fn store_clock(
    clock: Arc<LogClock>,
    platform: Arc<dyn Platform>,
    dir: PathBuf,
) {
    let mut stored: Option<ClockRecord> = None;
    loop {
        let is_news = |new: &ClockRecord| stored.as_ref().is_none_or(|old| new.outdates(old));
        if let Some(record) = clock.record().filter(is_news) {
            let bytes = serde_json::to_vec(&record).expect("it has only texts and numbers");
            let (platform, dir) = (platform.clone(), dir.clone());
            // Other tasks report a full or failing disk.
            if let Ok(Err(error)) = spawn_blocking(move || platform.store_clock(&dir, &bytes)).await
            {
                tracing::debug!(%error, "the clock's reading was not stored");
            }
            stored = Some(record);
        }
        tokio::time::sleep(limits::CLOCK_EXCHANGE_INTERVAL).await;
    }
}
