//! What `replay` and `play` share: submission of planned batches under fixed sequences, with their
//! measurements and their ledger. [`verify`] compares all nodes with that ledger.

pub(crate) mod args;
pub(crate) mod latency;
pub(crate) mod ledger;
pub(crate) mod lock;
mod monitor;
mod pace;
pub(crate) mod verify;

use std::sync::Mutex;
use std::time::Instant;

use futures::StreamExt;
use futures::stream::FuturesOrdered;
use huntlog_client::{AppendError, Appended, Client, Disposition, Producer, proto};
use indicatif::ProgressBar;
use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::failure::Failure;
use crate::output::Format;
use args::RunArguments;
use ledger::{AcknowledgedBatch, LedgerWriter, Record, fingerprint, offset};
use lock::lock;
use monitor::Monitor;
use pace::Pace;

/// The maximum number of unanswered batches in each session. It exceeds the client library's
/// in-flight limit, so that the library always has another batch to send.
const OUTSTANDING: usize = 64;

#[derive(Debug)]
pub(crate) struct PlannedBatch<T> {
    /// The batch's fixed sequence.
    pub sequence: u64,
    pub events: Vec<proto::Event>,
    pub expected: Vec<proto::ExpectedRevision>,
    /// The planner's own data.
    pub tag: T,
}

/// A submitted batch that is not answered yet.
struct Submitted<T> {
    sequence: u64,
    events: usize,
    fingerprints: Vec<String>,
    submitted: Instant,
    tag: T,
}

/// One run of `replay` or `play`.
pub(crate) struct Run {
    hunt: String,
    monitor: Mutex<Monitor>,
    ledger: Option<Mutex<LedgerWriter>>,
    pace: Pace,
}

impl Run {
    /// Starts a run of `total_events` events.
    pub(crate) fn new(
        client: &Client,
        hunt: &str,
        total_events: u64,
        arguments: &RunArguments,
        bar: ProgressBar,
    ) -> Result<Self, Failure> {
        let ledger = arguments
            .ledger
            .as_deref()
            .map(|path| LedgerWriter::create(path, hunt, client.partition()))
            .transpose()?;
        Ok(Self {
            hunt: hunt.to_owned(),
            monitor: Mutex::new(Monitor::new(total_events, arguments, bar)),
            ledger: ledger.map(Mutex::new),
            pace: Pace::new(arguments),
        })
    }

    /// Submits `batches` in order and calls `done` with each acknowledgement. Stops submitting
    /// at the first failure, and waits for the batches in flight.
    pub(crate) async fn drive<T>(
        &self,
        producer: &Producer,
        batches: impl IntoIterator<Item = PlannedBatch<T>>,
        mut done: impl FnMut(&T, &Appended) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let mut batches = batches.into_iter().peekable();
        let mut next = batches.next();
        let mut outstanding = FuturesOrdered::new();
        let mut failure = None;
        loop {
            let may_submit = failure.is_none() && outstanding.len() < OUTSTANDING;
            let next_events = match &next {
                Some(batch) if may_submit => batch.events.len(),
                _ => 0,
            };
            if next_events == 0 && outstanding.is_empty() {
                return failure.map_or(Ok(()), Err);
            }
            let is_last = batches.peek().is_none();
            tokio::select! {
                Some((batch, result)) = outstanding.next(), if !outstanding.is_empty() => {
                    let judged = self.settle(producer, &batch, result, &mut done);
                    if let Err(error) = judged {
                        failure.get_or_insert(error);
                    }
                }
                () = self.pace.turn(next_events, is_last), if next_events > 0 => {
                    let batch = next.take().expect("it has events");
                    next = batches.next();
                    let (batch, ticket) = self.submit(producer, batch).await?;
                    outstanding.push_back(async move { (batch, ticket.await) });
                }
            }
        }
    }

    async fn submit<T>(
        &self,
        producer: &Producer,
        batch: PlannedBatch<T>,
    ) -> Result<(Submitted<T>, huntlog_client::Ticket<Appended>), Failure> {
        let recorded = batch.events.iter().filter(|_| self.ledger.is_some());
        let submitted = Submitted {
            sequence: batch.sequence,
            events: batch.events.len(),
            fingerprints: recorded.map(fingerprint).collect(),
            submitted: Instant::now(),
            tag: batch.tag,
        };
        lock(&self.monitor).sent(submitted.events as u64);
        let ticket = producer
            .append_at(batch.sequence, batch.events, batch.expected)
            .await?;
        Ok((submitted, ticket))
    }

    fn settle<T>(
        &self,
        producer: &Producer,
        batch: &Submitted<T>,
        result: Result<Appended, AppendError>,
        done: &mut impl FnMut(&T, &Appended) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let (session, sequence) = (producer.session(), batch.sequence);
        let appended = match result {
            Ok(appended) => appended,
            Err(error) => {
                self.record(|| Record::Failed {
                    session: session.to_owned(),
                    sequence,
                    not_applied: error.disposition() == Disposition::NotApplied,
                })?;
                let context = format!("hunt {}, session {session}, batch {sequence}", self.hunt);
                return Err(Failure::from(error).during(&context));
            }
        };
        let acked = Instant::now();
        let outcomes = appended.outcomes.as_deref().unwrap_or_default();
        let mut monitor = lock(&self.monitor);
        let signalled =
            monitor.acknowledged(&appended, batch.events as u64, batch.submitted, acked)?;
        let (sent_ns, acked_ns) = (monitor.wall_ns(appended.sent_at), monitor.wall_ns(acked));
        drop(monitor);
        if signalled {
            self.pace.signalled();
        }
        self.record(|| {
            let prints = batch.fingerprints.iter();
            Record::Batch(AcknowledgedBatch {
                session: session.to_owned(),
                sequence,
                log_index: appended.log_index,
                events: batch.events,
                accepted: outcomes
                    .iter()
                    .zip(prints)
                    .filter_map(|(outcome, print)| Some((offset(outcome)?, print.clone())))
                    .collect(),
                outcomes_known: appended.outcomes.is_some(),
                duplicate: appended.duplicate,
                attempts: appended.attempts,
                sent_ns,
                acked_ns,
            })
        })?;
        done(&batch.tag, &appended)
    }

    /// Records a batch that was applied in an earlier run, and adds `counted` events to the
    /// run's progress.
    pub(crate) fn recovered(&self, counted: u64, batch: AcknowledgedBatch) -> Result<(), Failure> {
        if lock(&self.monitor).recovered(counted)? {
            self.pace.signalled();
        }
        self.record(|| Record::Batch(batch))
    }

    fn record(&self, record: impl FnOnce() -> Record) -> Result<(), Failure> {
        match &self.ledger {
            Some(ledger) => lock(ledger).write(&record()),
            None => Ok(()),
        }
    }

    /// Ends the run, and prints its measurements after the tool's own `report` or `lines`.
    pub(crate) fn finish(
        self,
        format: Format,
        report: Value,
        lines: &[String],
    ) -> Result<(), Failure> {
        lock(&self.monitor).finish(format, report, lines)
    }
}

/// Derives the names of `count` sessions from the hunt and a `hash` of the content to submit. The
/// same command thus finds its sessions again after a crash, and a different command gets others.
pub(crate) fn session_names(what: &str, hunt: &str, hash: Sha256, count: u16) -> Vec<String> {
    let fingerprint = hex::encode(&hash.chain_update(hunt).finalize()[..8]);
    let hunt = &hunt[..hunt.floor_char_boundary(64)];
    Vec::from_iter((0..count).map(|index| format!("{what}:{hunt}:{fingerprint}:{index}")))
}
