//! The results of a run's requests.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use huntlog_client::{AppendError, Appended, Cause, Disposition};
use serde::Serialize;

use super::figures::{APPENDS, Figures, add_latencies};
use crate::run::latency::Latencies;
use crate::run::ledger::offset;
use crate::run::lock::lock;

/// The number of locks that the callers are spread over, to reduce contention.
const SHARDS: usize = 16;

/// Offsets by partition.
pub(super) type Offsets = BTreeMap<u32, u64>;

/// Raises each offset to the one that its partition has `reached`.
pub(super) fn raise_offsets(offsets: &mut Offsets, reached: impl IntoIterator<Item = (u32, u64)>) {
    for (partition, reached) in reached {
        let offset = offsets.entry(partition).or_default();
        *offset = reached.max(*offset);
    }
}

/// The part of a run that is measured.
#[derive(Debug, Clone, Copy)]
pub(super) struct Window {
    /// The beginning of the load, and of its warm-up.
    pub origin: Instant,
    pub start: Instant,
    pub end: Instant,
}

impl Window {
    pub(super) fn new(origin: Instant, warm_up: Duration, duration: Duration) -> Self {
        let (start, end) = (origin + warm_up, origin + warm_up + duration);
        Self { origin, start, end }
    }

    pub(super) fn contains(&self, at: Instant) -> bool {
        self.start <= at && at < self.end
    }

    /// Returns `events` per second of the window.
    pub(super) fn rate(&self, events: u64) -> f64 {
        events as f64 / (self.end - self.start).as_secs_f64()
    }
}

/// A part of a run, about a second long.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Interval {
    /// The end of the interval, in seconds from the beginning of the window.
    pub end_seconds: f64,
    #[serde(rename = "rate_per_second")]
    pub rate: f64,
    /// The median latency of the requests that completed in the interval.
    pub p50_ms: f64,
    /// Their 99th percentile.
    pub p99_ms: f64,
    /// Their maximum.
    pub max_ms: f64,
    /// The number of appends that failed in the interval.
    pub errors: u64,
}

/// Totals over requests.
#[derive(Debug, Default)]
pub(super) struct Tally {
    /// The latencies of the requests that began within the window.
    pub times_us: Latencies,
    pub events: u64,
    rejected: u64,
    retries: u64,
    duplicates: u64,
    unsent: u64,
    /// Appends that failed, by kind.
    pub errors: BTreeMap<String, u64>,
    /// The acknowledged sequences, by session, when they are to be verified.
    pub acknowledged: Vec<(usize, u64)>,
    /// The offsets after the last acknowledged events.
    pub end_offsets: Offsets,
    latest: Latest,
}

/// Totals since the last interval ended.
#[derive(Debug, Default)]
struct Latest {
    times_us: Latencies,
    events: u64,
    errors: u64,
}

impl Tally {
    fn merge(&mut self, other: Self) {
        self.times_us.merge(&other.times_us);
        self.events += other.events;
        self.rejected += other.rejected;
        self.retries += other.retries;
        self.duplicates += other.duplicates;
        self.unsent += other.unsent;
        for (kind, count) in other.errors {
            *self.errors.entry(kind).or_default() += count;
        }
        self.acknowledged.extend(other.acknowledged);
        raise_offsets(&mut self.end_offsets, other.end_offsets);
    }

    /// Returns the figures of appending.
    pub(super) fn figures(&self, window: &Window) -> Figures {
        let mut figures = Figures::from([
            ("rate", window.rate(self.events)),
            ("errors", self.errors.values().sum::<u64>() as f64),
            ("unsent", self.unsent as f64),
            ("rejected", self.rejected as f64),
            ("retries", self.retries as f64),
            ("duplicates", self.duplicates as f64),
        ]);
        add_latencies(&mut figures, APPENDS, "", &self.times_us);
        figures
    }
}

/// The collector of the callers' results, usable from any thread.
#[derive(Debug)]
pub(super) struct Recorder {
    pub window: Window,
    keep: bool,
    shards: [Mutex<Tally>; SHARDS],
}

impl Recorder {
    /// Creates a recorder for a run measured within `window`. With `keep`, it stores the
    /// acknowledged sequences.
    pub(super) fn new(window: Window, keep: bool) -> Self {
        Self {
            window,
            keep,
            shards: Default::default(),
        }
    }

    /// Records the answer that just came to a session's request, which began at `began`.
    pub(super) fn answered(
        &self,
        session: usize,
        began: Instant,
        result: &Result<Appended, AppendError>,
    ) {
        let now = Instant::now();
        let mut tally = lock(&self.shards[session % SHARDS]);
        let appended = match result {
            Ok(appended) => appended,
            Err(error) => {
                *tally.errors.entry(error_kind(error)).or_default() += 1;
                tally.latest.errors += 1;
                return;
            }
        };
        let outcomes = appended.outcomes.as_deref().unwrap_or_default();
        let accepted = outcomes.iter().filter_map(offset).count() as u64;
        let waited = now.saturating_duration_since(began);
        tally.latest.times_us.record(waited);
        tally.latest.events += accepted;
        if self.window.contains(began) {
            tally.times_us.record(waited);
        }
        if self.window.contains(now) {
            tally.events += accepted;
        }
        tally.rejected += outcomes.len() as u64 - accepted;
        tally.retries += u64::from(appended.attempts.saturating_sub(1));
        tally.duplicates += u64::from(appended.duplicate);
        if let Some(last) = outcomes.last().and_then(offset) {
            raise_offsets(&mut tally.end_offsets, [(appended.partition, last + 1)]);
        }
        if self.keep {
            tally.acknowledged.push((session, appended.sequence));
        }
    }

    /// Counts requests that were due and could not be submitted.
    pub(super) fn unsent(&self, requests: u64) {
        lock(&self.shards[0]).unsent += requests;
    }

    /// Returns the number of events acknowledged within the window so far.
    pub(super) fn events(&self) -> u64 {
        self.shards.iter().map(|shard| lock(shard).events).sum()
    }

    /// Ends the interval that began at `since`, and begins the next.
    pub(super) fn end_interval(&self, since: Instant) -> Interval {
        let mut latest = Latest::default();
        for shard in &self.shards {
            let part = std::mem::take(&mut lock(shard).latest);
            latest.times_us.merge(&part.times_us);
            latest.events += part.events;
            latest.errors += part.errors;
        }
        let now = Instant::now();
        Interval {
            end_seconds: now
                .saturating_duration_since(self.window.start)
                .as_secs_f64(),
            rate: latest.events as f64 / (now - since).as_secs_f64(),
            p50_ms: latest.times_us.millis_at(0.5),
            p99_ms: latest.times_us.millis_at(0.99),
            max_ms: latest.times_us.millis_at(1.0),
            errors: latest.errors,
        }
    }

    /// Returns the totals over all callers.
    pub(super) fn finish(&self) -> Tally {
        let mut all = Tally::default();
        for shard in &self.shards {
            all.merge(std::mem::take(&mut *lock(shard)));
        }
        all
    }
}

/// Describes the kind of a failure in few words.
fn error_kind(error: &AppendError) -> String {
    let disposition = match error.disposition() {
        Disposition::NotApplied => "not applied",
        Disposition::Unknown => "unknown",
    };
    let cause = match error.cause() {
        Cause::Refused(refusal) if refusal.reason.as_str().is_empty() => refusal.code.to_string(),
        Cause::Refused(refusal) => refusal.reason.as_str().to_owned(),
        Cause::DeadlineExceeded { .. } => "time-out".to_owned(),
        other => other.to_string(),
    };
    format!("{disposition}: {cause}")
}

#[cfg(test)]
mod tests {
    use huntlog_client::proto;

    use super::*;

    fn appended(sequence: u64, attempts: u32) -> Result<Appended, AppendError> {
        let accepted = proto::Accepted {
            offset: sequence * 10,
            ..Default::default()
        };
        let outcome = proto::EventOutcome {
            outcome: Some(proto::event_outcome::Outcome::Accepted(accepted)),
        };
        Ok(Appended {
            partition: 2,
            sequence,
            duplicate: attempts > 1,
            log_index: 1,
            committed_at: None,
            outcomes: Some(vec![outcome]),
            attempts,
            sent_at: Instant::now(),
        })
    }

    #[test]
    fn requests_from_before_the_window_count_for_rate_but_not_latency() {
        let now = Instant::now();
        let second = Duration::from_secs(1);
        let window = Window::new(now - second, Duration::ZERO, 10 * second);
        let recorder = Recorder::new(window, true);
        recorder.answered(3, now - 5 * second, &appended(1, 1));
        recorder.answered(3, now - second / 2, &appended(2, 3));
        let failed = AppendError::Unknown {
            cause: Cause::DeadlineExceeded { last: None },
        };
        recorder.answered(4, now, &Err(failed));
        recorder.unsent(2);
        assert_eq!(recorder.events(), 2);
        let interval = recorder.end_interval(now - 2 * second);
        assert_eq!(interval.errors, 1);
        assert!((0.5..=1.0).contains(&interval.rate), "{interval:?}");
        assert!(
            (500.0..=interval.max_ms).contains(&interval.p50_ms),
            "{interval:?}"
        );
        assert_eq!(recorder.end_interval(now).rate, 0.0);
        let tally = recorder.finish();
        assert_eq!(tally.end_offsets, Offsets::from([(2, 21)]));
        assert_eq!(tally.acknowledged, [(3, 1), (3, 2)]);
        assert_eq!(
            tally.errors,
            BTreeMap::from([("unknown: time-out".to_owned(), 1)])
        );
        let figures = tally.figures(&window);
        let expected = [
            ("rate", 0.2),
            ("errors", 1.0),
            ("unsent", 2.0),
            ("retries", 2.0),
            ("duplicates", 1.0),
            ("rejected", 0.0),
        ];
        for (name, value) in expected {
            assert_eq!(figures[name], value, "{name}");
        }
        assert!((500.0..5_000.0).contains(&figures["max"]), "{figures:?}");
    }
}
