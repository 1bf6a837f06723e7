//! The log of slow requests: one line for each, which says where its time went.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use huntlog_raft::{NodeId, PartitionId};
use prometheus_client::metrics::{counter::Counter, family::Family};
use prometheus_client::registry::Registry;
use tokio::time::Instant;

use super::line_rate::LineRate;
use super::rpc::Method;
use crate::limits;

/// The `tracing` target of the lines about slow requests.
pub(super) const TARGET: &str = module_path!();

/// The threshold, the counter and the rate limit of slow requests.
#[derive(Debug, Default)]
pub struct SlowLog {
    /// `log.slow_request_ms`; 0 turns the log off.
    threshold_ms: AtomicU64,
    counted: Family<[(&'static str, &'static str); 1], Counter>,
    rate: LineRate<1>,
    /// The total duration of all completed syncs of the log.
    synced_us: AtomicU64,
}

impl SlowLog {
    pub(super) fn register(registry: &mut Registry) -> Self {
        let log = Self::default();
        let help = "Requests and batches that took longer than log.slow_request_ms";
        registry.register("slow_requests", help, log.counted.clone());
        // Create the series at 0, or Prometheus's `rate` would miss the first increase.
        for method in [Method::APPEND, Method::APPEND_STREAM] {
            log.counter_of(method);
        }
        log
    }

    fn counter_of(&self, method: Method) -> Counter {
        self.counted
            .get_or_create_owned(&[("method", method.name())])
    }

    /// Sets the duration at which a request counts as slow; 0 turns the log off.
    pub(crate) fn set_threshold_ms(&self, threshold_ms: u64) {
        self.threshold_ms.store(threshold_ms, Relaxed);
    }

    /// Records a sync of the log, so that traces can show how much of a commit's time went to
    /// this node's own disk.
    pub(crate) fn note_sync(&self, took: Duration) {
        let took_us = u64::try_from(took.as_micros()).unwrap_or_default();
        self.synced_us.fetch_add(took_us, Relaxed);
    }

    /// Logs a unary request other than an append, if it was slow.
    pub(crate) fn note_request(&self, method: Method, code: tonic::Code, took: Duration) {
        if self.count_if_slow(method, took) {
            let (method, total_ms) = (method.name(), in_ms(took));
            tracing::warn!(method, outcome = ?code, total_ms, "a slow request");
        }
    }

    /// Counts the request if it was slow. Returns whether to log it too, given the rate limit.
    fn count_if_slow(&self, method: Method, took: Duration) -> bool {
        let threshold = Duration::from_millis(self.threshold_ms.load(Relaxed));
        if threshold.is_zero() || took < threshold {
            return false;
        }
        self.counter_of(method).inc();
        self.rate.admit_line(limits::SLOW_LINES_PER_SECOND_MAX)
    }

    /// Begins the trace of a batch that has just been decoded.
    pub(crate) fn trace_append(self: &Arc<Self>, method: Method) -> Box<AppendTrace> {
        Box::new(AppendTrace {
            log: self.clone(),
            method,
            stage: Stage::Admit,
            since: Instant::now(),
            spent: Default::default(),
            synced_before_us: 0,
            own_sync: Duration::ZERO,
            partition: PartitionId(0),
            session: String::new(),
            sequence: 0,
            bytes: 0,
            forwarded: false,
            leader: None,
            log_index: None,
            outcome: "unanswered",
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Validation and encoding.
    Admit,
    /// The wait until the batch is put into a log entry.
    Queue,
    /// From the proposal until a quorum has the entry on disk.
    Commit,
    /// The wait for earlier entries, and the entry's own apply.
    Apply,
    /// The wait for earlier answers on the stream, and for the client to take them.
    Answer,
    /// On a follower: the wait for the leader's answer.
    Forward,
}

/// The timings of one batch. The trace travels with the batch, and is logged on drop if the
/// batch was slow. So a slow batch is logged even if it fails or its caller has gone.
#[derive(Debug)]
pub(crate) struct AppendTrace {
    log: Arc<SlowLog>,
    method: Method,
    stage: Stage,
    since: Instant,
    /// The time in each stage that has ended.
    spent: [Option<Duration>; Stage::Forward as usize + 1],
    synced_before_us: u64,
    /// The total duration of this node's syncs that ended during the commit stage, capped at
    /// the duration of that stage.
    own_sync: Duration,
    pub(crate) partition: PartitionId,
    pub(crate) session: String,
    pub(crate) sequence: u64,
    pub(crate) bytes: usize,
    pub(crate) forwarded: bool,
    /// The node to which this one has forwarded the batch.
    leader: Option<NodeId>,
    pub(crate) log_index: Option<u64>,
    /// The result of the proposal; on a follower, `appended` or `failed`.
    pub(crate) outcome: &'static str,
}

impl AppendTrace {
    /// Ends the present stage at `now`, and begins `next`.
    pub(crate) fn enter_stage(&mut self, next: Stage, now: Instant) {
        let spent = now.saturating_duration_since(self.since);
        *self.spent[self.stage as usize].get_or_insert_default() += spent;
        let synced_us = self.log.synced_us.load(Relaxed);
        if self.stage == Stage::Commit {
            self.own_sync = Duration::from_micros(synced_us - self.synced_before_us).min(spent);
        }
        (self.stage, self.since, self.synced_before_us) = (next, now, synced_us);
    }

    pub(crate) fn forward_to(&mut self, leader: NodeId) {
        self.leader = Some(leader);
        self.enter_stage(Stage::Forward, Instant::now());
    }

    /// Records the leader's answer to a forwarded batch.
    pub(crate) fn note_answer(&mut self, appended: bool) {
        self.outcome = if appended { "appended" } else { "failed" };
    }
}

impl Drop for AppendTrace {
    fn drop(&mut self) {
        self.enter_stage(self.stage, Instant::now());
        let total = self.spent.iter().flatten().sum();
        if !self.log.count_if_slow(self.method, total) {
            return;
        }
        let spent_ms = |stage: Stage| self.spent[stage as usize].map(in_ms);
        tracing::warn!(
            method = self.method.name(),
            partition = self.partition.0,
            session = self.session,
            sequence = self.sequence,
            bytes = self.bytes,
            forwarded = self.forwarded,
            leader = self.leader.map(|leader| leader.0),
            log_index = self.log_index,
            outcome = self.outcome,
            total_ms = in_ms(total),
            admit_ms = spent_ms(Stage::Admit),
            queue_ms = spent_ms(Stage::Queue),
            commit_ms = spent_ms(Stage::Commit),
            own_sync_ms = spent_ms(Stage::Commit).and(Some(in_ms(self.own_sync))),
            apply_ms = spent_ms(Stage::Apply),
            answer_ms = spent_ms(Stage::Answer),
            forward_ms = spent_ms(Stage::Forward),
            "a slow append"
        );
    }
}

fn in_ms(duration: Duration) -> f64 {
    duration.as_micros() as f64 / 1_000.0
}
