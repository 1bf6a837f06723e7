//! The report of a benchmark, and the check of its conditions.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::assertion::Assertion;
use super::check::Findings;
use super::figures::{Figures, Kind, Unit, spread};
use super::observe::NodeUsage;
use super::recorder::Interval;
use crate::failure::Failure;
use crate::output;

#[derive(Debug, Default)]
pub(super) struct RunReport {
    pub figures: Figures,
    /// Appends that failed, by kind.
    pub errors: BTreeMap<String, u64>,
    pub nodes: Vec<NodeUsage>,
    /// The results of every second, if requested.
    pub timeline: Vec<Interval>,
}

#[derive(Debug, Default)]
pub(super) struct Report {
    pub runs: Vec<RunReport>,
    /// The result of reading the events back, if requested.
    pub verified: Option<Findings>,
}

impl Report {
    /// Adds a run that has only figures.
    pub(super) fn add(&mut self, figures: Figures) {
        self.runs.push(RunReport {
            figures,
            ..RunReport::default()
        });
    }

    fn medians(&self) -> Figures {
        let summary = self.summary().into_iter();
        summary.map(|(name, [median, ..])| (name, median)).collect()
    }

    /// Returns the median, the minimum and the maximum of each figure, over all runs.
    fn summary(&self) -> BTreeMap<&'static str, [f64; 3]> {
        let mut values: BTreeMap<&'static str, Vec<f64>> = BTreeMap::new();
        for (name, value) in self.runs.iter().flat_map(|run| &run.figures) {
            values.entry(name).or_default().push(*value);
        }
        let spreads = values.into_iter().map(|(name, it)| (name, spread(it)));
        spreads.collect()
    }

    /// Converts the report to JSON. `kinds` are the figures of its benchmark.
    pub(super) fn json(&self, kinds: &[&Kind]) -> Value {
        let named = |values: &Figures| -> Map<String, Value> {
            let known = kinds.iter().filter_map(|kind| {
                let value = values.get(kind.name)?;
                Some((format!("{}{}", kind.name, kind.unit.suffix()), json!(value)))
            });
            known.collect()
        };
        let runs = self.runs.iter().map(|run| {
            json!({
                "figures": named(&run.figures),
                "errors": run.errors,
                "nodes": run.nodes,
                "timeline": run.timeline,
            })
        });
        json!({
            "figures": named(&self.medians()),
            "runs": runs.collect::<Vec<_>>(),
            "verified": self.verified,
        })
    }

    pub(super) fn print_tables(&self, kinds: &[&Kind]) -> Result<(), Failure> {
        let summary = self.summary();
        let several = self.runs.len() > 1;
        let rows = kinds.iter().filter_map(|kind| {
            let [median, least, most] = *summary.get(kind.name)?;
            let mut row = vec![kind.name.to_owned(), kind.unit.show(median)];
            if several {
                row.extend([kind.unit.show(least), kind.unit.show(most)]);
            }
            row.push(kind.what.to_owned());
            Some(row)
        });
        if several {
            output::table(&["FIGURE", "MEDIAN#", "LEAST#", "MOST#", ""], rows)?;
        } else {
            output::table(&["FIGURE", "VALUE#", ""], rows)?;
        }
        if let Some(last) = self.runs.last()
            && !last.nodes.is_empty()
        {
            let rows = last.nodes.iter().map(|node| {
                let cpu = node.cpu_seconds_per_million;
                vec![
                    node.metrics.clone(),
                    if node.leads { "leader" } else { "" }.to_owned(),
                    cpu.map_or_else(String::new, |seconds| Unit::Seconds.show(seconds)),
                    Unit::Bytes.show(node.memory_bytes),
                    Unit::Bytes.show(node.memory_peak_bytes),
                ]
            });
            output::line("node by node, in the last run:")?;
            output::table(
                &["NODE", "", "CPU PER MILLION#", "MEMORY#", "MEMORY PEAK#"],
                rows,
            )?;
        }
        for (number, run) in (1..).zip(&self.runs) {
            for (kind, count) in &run.errors {
                output::line(&format!("run {number}: {count} appends failed, {kind}"))?;
            }
        }
        for (number, run) in (1..).zip(&self.runs) {
            if run.timeline.is_empty() {
                continue;
            }
            output::line(&format!("run {number}, second by second:"))?;
            let rows = run.timeline.iter().map(|interval| {
                let times = [interval.p50_ms, interval.p99_ms, interval.max_ms];
                let mut row = vec![
                    Unit::Seconds.show(interval.end_seconds),
                    Unit::PerSecond.show(interval.rate),
                ];
                row.extend(times.map(|millis| Unit::Millis.show(millis)));
                row.push(interval.errors.to_string());
                row
            });
            output::table(&["AT#", "RATE#", "P50#", "P99#", "MAX#", "ERRORS#"], rows)?;
        }
        if let Some(found) = &self.verified {
            output::line(&format!(
                "read back {} events: lost = {}, duplicated = {}",
                found.events, found.lost, found.duplicated
            ))?;
        }
        Ok(())
    }

    /// Fails when something was lost or duplicated, or a condition is broken.
    pub(super) fn judge(&self, assertions: &[Assertion]) -> Result<(), Failure> {
        let medians = self.medians();
        let counted = |name| medians.get(name).copied().unwrap_or_default() > 0.0;
        let unsound = self
            .verified
            .as_ref()
            .is_some_and(|found| found.lost + found.duplicated > 0);
        if unsound || counted("lost") || counted("duplicated") {
            let words = "the log does not hold exactly what was acknowledged";
            return Err(Failure::Refused(words.to_owned()));
        }
        let violated = Vec::from_iter(assertions.iter().filter_map(|it| it.violation(&medians)));
        match violated.is_empty() {
            true => Ok(()),
            false => Err(Failure::Refused(format!(
                "--assert: {}",
                violated.join("; ")
            ))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_figure_has_the_median_of_its_own_values() {
        let mut report = Report::default();
        for (rate, p99) in [(3.0, 10.0), (1.0, 30.0), (2.0, 20.0)] {
            report.add(Figures::from([("rate", rate), ("p99", p99)]));
        }
        let summary = report.summary();
        assert_eq!(summary["rate"], [2.0, 1.0, 3.0]);
        assert_eq!(summary["p99"], [20.0, 10.0, 30.0]);
        assert_eq!(spread(vec![1.0, 2.0, 3.0, 5.0])[0], 2.5);
    }
}
