//! The report of a benchmark, and the check of its conditions.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::assertion::Assertions;
use super::check::Findings;
use super::figures::{Figures, Kind, summarise};
use super::observe::NodeUsage;
use super::recorder::Interval;
use crate::load::error::LoadError;

/// The results of one run.
#[derive(Debug, Default)]
pub(crate) struct RunReport {
    /// The figures, by name.
    pub figures: Figures,
    /// Appends that failed, by kind.
    pub errors: BTreeMap<String, u64>,
    /// The resources that each node used.
    pub nodes: Vec<NodeUsage>,
    /// The results of every second, if requested.
    pub timeline: Vec<Interval>,
}

/// The results of all runs.
#[derive(Debug, Default)]
pub(crate) struct Report {
    /// The results of each run.
    pub runs: Vec<RunReport>,
    /// The result of reading the events back, if requested.
    pub verified: Option<Findings>,
}

impl Report {
    /// Returns the median, the minimum and the maximum of each figure, over all runs.
    pub(crate) fn summary(&self) -> BTreeMap<&'static str, [f64; 3]> {
        let figures: Vec<_> = self.runs.iter().map(|run| run.figures.clone()).collect();
        summarise(&figures)
    }

    /// Converts the report to JSON. `kinds` are the figures of its benchmark.
    pub(crate) fn json(&self, kinds: &[&Kind]) -> Value {
        let named = |values: &BTreeMap<&'static str, f64>| -> Map<String, Value> {
            let known = kinds.iter().filter_map(|kind| {
                let value = values.get(kind.name)?;
                Some((format!("{}{}", kind.name, kind.unit.suffix()), json!(value)))
            });
            known.collect()
        };
        let summary = self.summary().into_iter();
        let medians = summary.map(|(name, [median, ..])| (name, median)).collect();
        let runs = self.runs.iter().map(|run| {
            json!({
                "figures": named(&run.figures),
                "errors": run.errors,
                "nodes": run.nodes,
                "timeline": run.timeline,
            })
        });
        json!({
            "figures": named(&medians),
            "runs": runs.collect::<Vec<_>>(),
            "verified": self.verified,
        })
    }

    /// Fails when something was lost or duplicated, or a condition is broken.
    pub(crate) fn judge(&self, assertions: &Assertions) -> Result<(), LoadError> {
        let summary = self.summary().into_iter();
        let medians: Figures = summary.map(|(name, [median, ..])| (name, median)).collect();
        let counted = |name| medians.get(name).copied().unwrap_or_default() > 0.0;
        let unsound = self
            .verified
            .as_ref()
            .is_some_and(|found| found.lost + found.duplicated > 0);
        if unsound || counted("lost") || counted("duplicated") {
            let words = "the log does not hold exactly what was acknowledged";
            return Err(LoadError::Failed(words.to_owned()));
        }
        let violated = assertions.violated(&medians);
        if violated.is_empty() {
            Ok(())
        } else {
            Err(LoadError::Failed(format!(
                "--assert: {}",
                violated.join("; ")
            )))
        }
    }
}
