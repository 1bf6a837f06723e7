//! Measurements of a run: counts, latencies, the longest time without an acknowledgement,
//! and the recovery from a fault that a script injected.

use std::path::{Path, PathBuf};
use std::time::Instant;

use huntlog_client::Appended;
use huntlog_util::input;
use huntlog_util::path::absolute;
use huntlog_util::time::wall_ns;
use indicatif::ProgressBar;
use serde_json::{Value, json};

use crate::failure::Failure;
use crate::output::{self, Format};
use crate::run::args::RunArguments;
use crate::run::latency::Latencies;
use crate::run::ledger::offset;

#[derive(Debug, Default, serde::Serialize)]
struct Counts {
    sent: u64,
    acknowledged: u64,
    rejected: u64,
    retried: u64,
    duplicates: u64,
    recovered: u64,
}

#[derive(Debug)]
pub(super) struct Monitor {
    started: Instant,
    started_ns: u64,
    counts: Counts,
    latency_us: Latencies,
    /// The send time and the acknowledgement time of each acknowledged attempt, in ns since
    /// 1970.
    acks: Vec<(u64, u64)>,
    /// The number of events after which the signal file is due.
    signal_after: u64,
    signal_file: Option<PathBuf>,
    mark_file: Option<PathBuf>,
    bar: ProgressBar,
}

impl Monitor {
    /// Creates the monitor of a run of `total_events` events.
    pub(super) fn new(total_events: u64, arguments: &RunArguments, bar: ProgressBar) -> Self {
        let share = arguments.signal_at.unwrap_or(1.0);
        #[expect(clippy::cast_possible_truncation, reason = "a share of a count")]
        let signal_after = (total_events as f64 * share) as u64;
        Self {
            started: Instant::now(),
            started_ns: wall_ns(),
            counts: Counts::default(),
            latency_us: Latencies::default(),
            acks: Vec::new(),
            signal_after,
            signal_file: arguments.signal_file.clone(),
            mark_file: arguments.mark_file.clone(),
            bar,
        }
    }

    /// Converts a reading of the monotonic clock to wall time.
    pub(super) fn wall_ns(&self, at: Instant) -> u64 {
        let since = at.saturating_duration_since(self.started).as_nanos();
        self.started_ns + u64::try_from(since).unwrap_or(u64::MAX / 2)
    }

    /// Counts events that are being sent.
    pub(super) fn sent(&mut self, events: u64) {
        self.counts.sent += events;
    }

    /// Counts events that were applied in an earlier run. Returns true if this call created
    /// the signal file.
    pub(super) fn recovered(&mut self, events: u64) -> Result<bool, Failure> {
        self.counts.recovered += events;
        self.bar.inc(events);
        self.signal_if_due()
    }

    /// Counts an acknowledged batch. Returns true if this call created the signal file.
    pub(super) fn acknowledged(
        &mut self,
        appended: &Appended,
        events: u64,
        submitted: Instant,
        acked: Instant,
    ) -> Result<bool, Failure> {
        let counts = &mut self.counts;
        counts.acknowledged += events;
        let outcomes = appended.outcomes.iter().flatten();
        counts.rejected += outcomes.filter(|it| offset(it).is_none()).count() as u64;
        if appended.attempts > 1 {
            counts.retried += events;
        }
        if appended.duplicate {
            counts.duplicates += events;
        }
        self.latency_us
            .record(acked.saturating_duration_since(submitted));
        self.acks
            .push((self.wall_ns(appended.sent_at), self.wall_ns(acked)));
        self.bar.inc(events);
        self.signal_if_due()
    }

    fn signal_if_due(&mut self) -> Result<bool, Failure> {
        let done = self.counts.acknowledged + self.counts.recovered;
        let Some(file) = self.signal_file.take_if(|_| done >= self.signal_after) else {
            return Ok(false);
        };
        let text = json!({"acknowledged": done, "wall_ns": wall_ns()}).to_string();
        let name = file.display();
        // Write a draft and rename it, so that a waiting script never sees a partial file.
        let draft = file.with_extension("draft");
        std::fs::write(&draft, text)
            .and_then(|()| std::fs::rename(&draft, &file))
            .map_err(Failure::io(format!("writing {name}")))?;
        Ok(true)
    }

    /// Ends the run, and prints its measurements after the tool's own `report` or `lines`.
    pub(super) fn finish(
        &mut self,
        format: Format,
        mut report: Value,
        lines: &[String],
    ) -> Result<(), Failure> {
        self.bar.finish_and_clear();
        let (elapsed, counts) = (self.started.elapsed(), &self.counts);
        let (batches, elapsed_ms) = (self.acks.len(), elapsed.as_millis());
        let rate = u128::from(counts.acknowledged) * 1_000_000 / elapsed.as_micros().max(1);
        let [p50, p99] = [0.5, 0.99].map(|it| self.latency_us.value_at_quantile(it));
        let max = self.latency_us.max();
        self.acks.sort_unstable_by_key(|(_, acked)| *acked);
        let marks = self.mark_file.as_deref().map(read_marks).transpose()?;
        let mark = marks.flatten().map(|marks| recovery(&self.acks, marks));
        let gap = longest_gap(&self.acks);
        if format == Format::Json {
            report["events"] = json!(counts);
            report["batches"] = json!(batches);
            report["elapsed_ms"] = json!(elapsed_ms);
            report["events_per_second"] = json!(rate);
            report["ack_latency_us"] = json!({"p50": p50, "p99": p99, "max": max});
            report["longest_gap"] = gap;
            report["mark"] = json!(mark);
            return output::json(&report);
        }
        lines.iter().try_for_each(|line| output::line(line))?;
        output::line(&format!(
            "events: {} sent, {} acknowledged, {} retried, {} acknowledged as duplicates, {} rejected by the rules",
            counts.sent, counts.acknowledged, counts.retried, counts.duplicates, counts.rejected,
        ))?;
        output::line(&format!(
            "{batches} batches in {elapsed_ms} ms, {rate} events/s; acknowledged after p50 {p50} us, p99 {p99} us, max {max} us"
        ))?;
        if let count @ 1.. = counts.recovered {
            output::line(&format!(
                "{count} events were applied by an earlier run already"
            ))?;
        }
        if let Some(ms) = gap["ms"].as_u64() {
            output::line(&format!("longest time without an acknowledgement: {ms} ms"))?;
        }
        match mark.map(|mark| mark["to_next_ack_ms"].as_u64()) {
            Some(Some(ms)) => output::line(&format!(
                "from the mark to the next acknowledged append: {ms} ms"
            )),
            Some(None) => output::line("no append sent after the mark was acknowledged"),
            None => Ok(()),
        }
    }
}

/// Finds the longest time between two acknowledgements.
fn longest_gap(acks: &[(u64, u64)]) -> Value {
    acks.windows(2)
        .map(|pair| (pair[1].1 - pair[0].1, pair[0].1))
        .max()
        .map_or(Value::Null, |(gap_ns, began_ns)| {
            json!({"ms": gap_ns / 1_000_000, "began_ns": began_ns, "ended_ns": began_ns + gap_ns})
        })
}

/// Reads the wall times just before and just after a fault. None while the file does not
/// exist.
fn read_marks(path: &Path) -> Result<Option<(u64, u64)>, Failure> {
    let name = absolute(path).display().to_string();
    let text = match input::read_text(path, input::DOCUMENT_BYTES_MAX) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(Failure::io(format!("reading {name}"))(source)),
    };
    let numbers: Result<Vec<u64>, _> = text.split_whitespace().map(str::parse).collect();
    match numbers.as_deref() {
        Ok([at]) => Ok(Some((*at, *at))),
        Ok([before, after]) if before <= after => Ok(Some((*before, *after))),
        _ => Err(Failure::Usage(format!(
            "{name} must hold one time, or two ascending times, in ns since 1970"
        ))),
    }
}

/// Measures the recovery time: from just `before` the fault to the first acknowledgement of an
/// attempt sent `after` it. Earlier attempts do not count, because they may have been answered
/// before the fault.
fn recovery(acks: &[(u64, u64)], (before, after): (u64, u64)) -> Value {
    let next = acks.iter().find(|(sent, _)| *sent > after);
    json!({
        "before_ns": before,
        "after_ns": after,
        "next_ack_ns": next.map(|(_, acked)| acked),
        "to_next_ack_ms": next.map(|(_, acked)| (acked - before) / 1_000_000),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recovery_ends_at_the_first_ack_of_a_request_sent_after_the_kill() {
        const MS: u64 = 1_000_000;
        // The kill begins at 10 ms. The second acknowledgement arrives later, but does not
        // count, because its request was sent before the kill.
        let acks = [(5 * MS, 9 * MS), (8 * MS, 11 * MS), (300 * MS, 350 * MS)];
        let marks = (10 * MS, 12 * MS);
        assert_eq!(recovery(&acks, marks)["to_next_ack_ms"], 340);
        assert_eq!(longest_gap(&acks)["ms"], 339);
        assert_eq!(recovery(&acks[..2], marks)["to_next_ack_ms"], Value::Null);
    }
}
