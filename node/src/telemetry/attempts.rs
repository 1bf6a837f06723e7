//! The attempts of a background job: work whose failure does not stop the node.

use std::sync::atomic::AtomicU64;
use std::time::Duration;

use prometheus_client::metrics::{counter::Counter, gauge::Gauge};

use crate::limits;

/// Tracks a job's failures for metrics and readiness, and keeps its exponential backoff.
#[derive(Debug)]
pub(crate) struct Attempts {
    failures: Counter,
    /// The number of jobs of this kind whose last attempt failed. There can be one job per
    /// partition.
    failing: Gauge<u64, AtomicU64>,
    /// The last backoff delay. Set only if the last attempt failed.
    pause: Option<Duration>,
}

impl Attempts {
    pub(super) fn new(failures: Counter, failing: Gauge<u64, AtomicU64>) -> Self {
        Self {
            failures,
            failing,
            pause: None,
        }
    }

    /// Counts a failure, and waits until the next attempt is due.
    pub(crate) async fn back_off(&mut self) {
        self.failures.inc();
        let pause = match self.pause {
            Some(last) => (2 * last).min(limits::JOB_RETRY_PAUSE_MAX),
            None => {
                self.failing.inc();
                limits::JOB_RETRY_PAUSE_MIN
            }
        };
        self.pause = Some(pause);
        tokio::time::sleep(pause).await;
    }

    /// Records a success, and resets the backoff.
    pub(crate) fn note_success(&mut self) {
        if self.pause.take().is_some() {
            self.failing.dec();
        }
    }
}

impl Drop for Attempts {
    /// Stops counting the job as failing, since its partition can end before the node does.
    fn drop(&mut self) {
        self.note_success();
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use crate::telemetry::{Job, Metrics};

    #[tokio::test(start_paused = true)]
    async fn retry_delays_double_up_to_a_limit_and_reset_on_success() {
        let metrics = Metrics::new("0", 1, "test");
        let mut attempts = metrics.attempts(Job::Scrub);
        for expected in [&[10, 20, 40, 80, 160, 320, 600, 600][..], &[10]] {
            for seconds in expected {
                let began = Instant::now();
                attempts.back_off().await;
                assert_eq!(began.elapsed().as_secs(), *seconds);
            }
            assert!(metrics.is_failing(Job::Scrub) && !metrics.is_failing(Job::Retention));
            attempts.note_success();
            assert!(!metrics.is_failing(Job::Scrub));
        }
        let counted = "huntlog_job_failures_total{task=\"scrub\"} 9";
        assert!(metrics.encode().contains(counted));
    }
}
