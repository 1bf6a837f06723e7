//! The results of a run: the history, a summary for programs, and a page with a plot
//! for people.

mod page;
mod plot;
mod timeline;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::BufWriter;
use std::path::Path;

use serde::Serialize;

use super::error::RunError;
use super::faults::{Fault, Nemesis};
use super::finding::Finding;
use super::plan::{Plan, Workload};
use crate::check::{Judgement, Minimum, Verdict};
use crate::history::{self, History};
use crate::names::name_of;
pub use timeline::Spread;
use timeline::{Gap, Latency, Window};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    /// The history breaks no invariant, and there are no findings.
    Valid,
    /// The history breaks an invariant, or a finding shows that the cluster misbehaved.
    Invalid,
    NoVerdict,
    HarnessFailed,
}

/// The summary of a run for programs: summary.json.
#[derive(Debug, Clone, Serialize)]
pub struct Summary {
    pub workload: Workload,
    pub nemesis: Nemesis,
    pub nodes: u64,
    pub partitions: u32,
    /// The operations offered per second.
    pub rate: u32,
    pub time_s: u64,
    pub seed: u64,
    /// Whether each node had a network namespace of its own.
    pub namespaces: bool,
    pub tls: bool,
    pub outcome: Outcome,
    pub minimum: Minimum,
    /// The minimum of ok operations for each kind.
    pub minimum_of_kinds: BTreeMap<&'static str, u64>,
    pub judgement: Judgement,
    /// The findings that the history does not show.
    pub findings: Vec<Finding>,
    /// The checks that were left out, because the harness did not start the nodes.
    pub not_run: Vec<&'static str>,
    pub latency: Latency,
    /// The longest time without an acknowledged write while a quorum of nodes ran.
    pub gap: Option<Gap>,
    /// The time from the beginning of a fault until writes are acknowledged.
    pub recovery: Option<Spread>,
    /// The time from the end of a fault until writes are acknowledged.
    pub healing: Option<Spread>,
    /// Each fault, with the time for which writes were not acknowledged.
    pub windows: Vec<Window>,
}

impl Summary {
    pub(super) fn new(
        plan: &Plan,
        history: &History,
        judgement: Judgement,
        findings: Vec<Finding>,
        not_run: &[&'static str],
    ) -> Self {
        let harness = |finding: &Finding| matches!(finding, Finding::Harness(_));
        let outcome = match judgement.verdict() {
            _ if findings.iter().any(|finding| !harness(finding)) => Outcome::Invalid,
            Verdict::Invalid => Outcome::Invalid,
            _ if !findings.is_empty() => Outcome::HarnessFailed,
            Verdict::NoVerdict => Outcome::NoVerdict,
            Verdict::Valid => Outcome::Valid,
        };
        let windows = timeline::windows(history, plan.partitions);
        let ends_quorum = |fault: &history::Fault| {
            fault.nodes.len() as u64 > plan.nodes / 2
                && Fault::ENDING_QUORUM
                    .iter()
                    .any(|ending| name_of(ending) == fault.name)
        };
        Self {
            workload: plan.workload,
            nemesis: plan.nemesis,
            nodes: plan.nodes,
            partitions: plan.partitions,
            rate: plan.rate,
            time_s: plan.time.as_secs(),
            seed: plan.seed,
            namespaces: plan.namespaces,
            tls: plan.tls,
            outcome,
            minimum: plan.minimum(),
            minimum_of_kinds: plan.minimum_of_kinds(),
            judgement,
            findings,
            not_run: not_run.to_vec(),
            latency: timeline::latency(history),
            gap: timeline::gap(history, plan.partitions, ends_quorum),
            recovery: Spread::of(windows.iter().map(|window| window.recovery_ms)),
            healing: Spread::of(windows.iter().map(|window| window.healing_ms)),
            windows,
        }
    }

    /// The median and maximum write outage over all faults. A fault's outage is its longest
    /// time without an acknowledged write.
    #[must_use]
    pub fn silence_ms(&self) -> Option<(u64, u64)> {
        let mut silences: Vec<u64> = self
            .windows
            .iter()
            .map(|window| window.silence_ms)
            .collect();
        silences.sort_unstable();
        Some((*silences.get(silences.len() / 2)?, *silences.last()?))
    }
}

pub(super) fn write(out: &Path, summary: &Summary, history: &History) -> Result<(), RunError> {
    let file = |name: &str| {
        let path = out.join(name);
        File::create(&path).map_err(RunError::io(format!("creating {}", path.display())))
    };
    history
        .write(BufWriter::new(file("history.jsonl")?))
        .map_err(RunError::io("writing history.jsonl"))?;
    serde_json::to_writer_pretty(file("summary.json")?, summary)
        .map_err(|error| RunError::io("writing summary.json")(error.into()))?;
    let svg = plot::draw(&timeline::seconds(history), &summary.windows).map_err(RunError::Plot)?;
    fs::write(out.join("plot.svg"), &svg).map_err(RunError::io("writing plot.svg"))?;
    fs::write(out.join("summary.html"), page::html(summary, &svg))
        .map_err(RunError::io("writing summary.html"))
}
