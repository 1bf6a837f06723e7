//! Latencies and their statistics.

use std::time::Duration;

use anyhow::Result;
use tokio::time::Instant;

use crate::schedule::in_time;

/// One request. Its latency counts from the time when it was due, not from when it was sent.
#[derive(Clone)]
pub(crate) struct Sample {
    pub due: Instant,
    pub ended: Instant,
    pub error: Option<String>,
}

impl Sample {
    pub(crate) fn between(due: Instant, ended: Instant) -> Self {
        Self {
            due,
            ended,
            error: None,
        }
    }

    pub(crate) fn ending_now<T>(due: Instant, result: &Result<T>) -> Self {
        let error = result.as_ref().err().map(|error| format!("{error:#}"));
        Self {
            due,
            ended: Instant::now(),
            error,
        }
    }

    pub(crate) async fn of<T>(due: Instant, request: impl Future<Output = Result<T>>) -> Self {
        Self::ending_now(due, &in_time(request).await)
    }
}

/// The latencies include those of failed requests, so that a time-out does not improve them.
pub(crate) struct Summary {
    pub count: usize,
    pub failures: usize,
    pub first_error: Option<String>,
    pub mean_ms: f64,
    pub p50_ms: f64,
    pub p99_ms: f64,
    pub max_ms: f64,
}

impl Summary {
    pub(crate) fn of<'a>(samples: impl IntoIterator<Item = &'a Sample>) -> Self {
        let (mut latencies, mut errors) = (Vec::new(), Vec::new());
        for sample in samples {
            latencies.push(ms(sample.ended - sample.due));
            errors.extend(&sample.error);
        }
        latencies.sort_by(f64::total_cmp);
        let count = latencies.len();
        let percentile = |percent: usize| match count {
            0 => 0.0,
            _ => latencies[(count * percent).div_ceil(100) - 1],
        };
        Self {
            count,
            failures: errors.len(),
            first_error: errors.first().copied().cloned(),
            mean_ms: latencies.iter().sum::<f64>().abs() / count.max(1) as f64,
            p50_ms: percentile(50),
            p99_ms: percentile(99),
            max_ms: percentile(100),
        }
    }

    pub(crate) fn print_header(title: &str) {
        println!("\n{title:<32}   count  failed   mean ms    p50 ms    p99 ms    max ms");
    }

    pub(crate) fn print(&self, label: &str) {
        println!(
            "{label:<32}{:>8}{:>8}{:>10.1}{:>10.1}{:>10.1}{:>10.1}",
            self.count, self.failures, self.mean_ms, self.p50_ms, self.p99_ms, self.max_ms
        );
        if let Some(error) = &self.first_error {
            println!("    first failure: {error:.200}");
        }
    }
}

pub(crate) fn ms(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}
