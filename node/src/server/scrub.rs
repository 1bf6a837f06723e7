//! Background reads of the sealed segments. They find damage before the lost data is
//! needed, and while another node still has it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use huntlog_storage::Storage;

use crate::limits;
use crate::telemetry::{Condition, Health, Job, Metrics};

/// Interval at which damaged segments are reported to the node's [`Health`].
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// Reads all sealed segments repeatedly and slowly, until the storage stops. Does nothing on a
/// single-threaded runtime, because the reads would block its only thread. Only the simulation
/// uses such a runtime, and its disks have no bit rot.
pub(super) async fn scrub(storage: Storage, metrics: Arc<Metrics>) {
    if huntlog_raft::blocking::is_single_threaded() {
        return;
    }
    tokio::time::sleep(limits::SCRUB_START_DELAY).await;
    while scrub_once(&storage, &metrics).await {
        tokio::time::sleep(limits::SCRUB_PAUSE).await;
    }
}

/// Reads all sealed segments once. Returns false if the storage failed or stopped before
/// the end.
async fn scrub_once(storage: &Storage, metrics: &Metrics) -> bool {
    let mut scrub = storage.scrub();
    let mut attempts = metrics.attempts(Job::Scrub);
    loop {
        let step = huntlog_raft::blocking::spawn_blocking(move || (scrub.step(), scrub)).await;
        let Ok((Ok(step), rest)) = step else {
            // A storage that has failed reports the cause itself.
            return false;
        };
        scrub = rest;
        if step.postponed {
            tracing::warn!("the scrub has no free file descriptor, and will continue later");
            attempts.back_off().await;
            continue;
        }
        attempts.note_success();
        metrics.storage.scrubbed_bytes.inc_by(step.bytes);
        if step.ended {
            metrics.storage.scrub_passes.inc();
            tracing::info!("the scrub has read every sealed segment");
            return true;
        }
        tokio::time::sleep(pace(step.bytes)).await;
    }
}

/// Returns the pause after reading `bytes`, which limits the scrub's speed.
fn pace(bytes: u64) -> Duration {
    Duration::from_nanos(bytes.saturating_mul(1_000_000_000) / limits::SCRUB_BYTES_PER_SECOND)
}

/// Keeps a health warning active while any segment is known to be damaged, whether a scrub or a
/// reader found the damage. Also measures how long the scrub has been idle.
pub(super) async fn watch_segments(storage: Storage, health: Health, metrics: Arc<Metrics>) {
    let mut rounds = tokio::time::interval(REPORT_INTERVAL);
    rounds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut last_progress = (0, Instant::now());
    loop {
        rounds.tick().await;
        let progress = metrics.storage.scrubbed_bytes.get() + metrics.storage.scrub_passes.get();
        if progress != last_progress.0 {
            last_progress = (progress, Instant::now());
        }
        let idle_seconds = last_progress.1.elapsed().as_secs_f64();
        metrics.storage.scrub_idle_seconds.set(idle_seconds);
        let damaged = storage.damaged_segments();
        metrics.storage.damaged_segments.set(damaged.len() as u64);
        match damaged.first_key_value() {
            None => health.calm(Condition::SegmentDamaged),
            Some((_, first)) if damaged.len() == 1 => {
                health.warn(Condition::SegmentDamaged, first.as_str());
            }
            Some((_, first)) => {
                let others = damaged.len() - 1;
                let message = format!("{first}; and {others} more segments are damaged");
                health.warn(Condition::SegmentDamaged, message);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scrub_pace_matches_the_rate_limit() {
        assert_eq!(pace(limits::SCRUB_BYTES_PER_SECOND), Duration::from_secs(1));
        assert_eq!(pace(0), Duration::ZERO);
    }
}
