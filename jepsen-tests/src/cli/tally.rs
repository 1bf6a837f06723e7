//! The results of the seeds, for people.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::time::Duration;

use super::ending::Ending;
use super::seeds::{NoOutcome, SeedRun, ending};
use crate::check::Outcomes;
use crate::sim::{CROSSED, Outcome};

#[derive(Default)]
pub(super) struct Tally {
    seeds: u64,
    simulated_ms: u64,
    faults: u64,
    ops: BTreeMap<String, Outcomes>,
    coverage: BTreeMap<String, u64>,
    /// For each situation of a group, the number of seeds in which it occurred.
    group_seeds: BTreeMap<String, u64>,
    /// The seeds that are not valid, each with its ending.
    not_valid: Vec<(Ending, u64)>,
}

/// How the endings other than `Valid` are printed.
const NOT_VALID: [(Ending, &str); 3] = [
    (Ending::Invalid, "FAILED"),
    (Ending::NoVerdict, "without a verdict"),
    (Ending::Failed, "came to no end"),
];

impl Tally {
    /// Counts the result of a seed. If the seed is not valid, the result is also
    /// printed.
    pub(super) fn count_run(
        &mut self,
        run: SeedRun,
        outcome: Result<Outcome, NoOutcome>,
        to: &mut impl Write,
    ) {
        self.seeds += 1;
        let (ending, faults) = match outcome {
            Err(reason) => (Ending::Failed, vec![reason.to_string()]),
            Ok(outcome) => {
                self.simulated_ms += outcome.simulated_ms;
                self.faults += outcome.faults;
                for (f, outcomes) in outcome.ops {
                    self.ops.entry(f).or_default().add(outcomes);
                }
                for (name, count) in outcome.coverage {
                    if let Some(situation) = name.strip_prefix("group_") {
                        *self.group_seeds.entry(situation.to_owned()).or_default() +=
                            u64::from(count > 0);
                    }
                    *self.coverage.entry(name).or_default() += count;
                }
                (ending(&outcome.violations), outcome.violations)
            }
        };
        let Some((_, output)) = NOT_VALID.iter().find(|(of, _)| *of == ending) else {
            return;
        };
        self.not_valid.push((ending, run.seed));
        // An error here means that the reader of the output is gone.
        let _ = writeln!(to, "seed {} {output}", run.seed);
        for fault in faults.iter().take(8) {
            let _ = writeln!(to, "  {fault}");
        }
        let _ = writeln!(to, "  repeat it: {}", run.repetition());
    }

    pub(super) fn ending(&self) -> Ending {
        let endings = self.not_valid.iter().map(|(ending, _)| *ending);
        endings.fold(Ending::Valid, Ending::or_worse)
    }

    pub(super) fn print(&self, took: Duration, to: &mut impl Write) -> io::Result<()> {
        if self.seeds == 0 {
            // The command was interrupted before the first seed had ended.
            return Ok(());
        }
        let seconds = took.as_secs_f64();
        #[expect(clippy::cast_precision_loss, reason = "for people")]
        let rate = self.seeds as f64 / seconds;
        writeln!(
            to,
            "{} seeds in {seconds:.1} s ({rate:.2} a second), {} s simulated, {} faults, {} ok operations",
            self.seeds,
            self.simulated_ms / 1000,
            self.faults,
            ok_ops(&self.ops)
        )?;
        let rows = self.coverage.iter();
        print_counts(
            &self.ops,
            rows.map(|(name, count)| (name.as_str(), *count)),
            to,
        )?;
        let shares = self
            .group_seeds
            .iter()
            .map(|(name, seeds)| format!("{name} {}", 100 * seeds / self.seeds));
        if !self.group_seeds.is_empty() {
            writeln!(
                to,
                "groups, in % of the seeds: {}",
                Vec::from_iter(shares).join(", ")
            )?;
        }
        if self.not_valid.is_empty() {
            return writeln!(to, "all valid");
        }
        for (ending, output) in NOT_VALID {
            let of_it = self.not_valid.iter().filter(|(found, _)| *found == ending);
            let seeds: Vec<u64> = of_it.map(|(_, seed)| *seed).collect();
            if !seeds.is_empty() {
                writeln!(to, "{} {output}: {seeds:?}", seeds.len())?;
            }
        }
        Ok(())
    }
}

/// Prints the result of one seed without its duration, so that the output is the same
/// in every run.
pub(super) fn print_one(run: SeedRun, outcome: &Outcome, to: &mut impl Write) -> io::Result<()> {
    print_head(outcome, to)?;
    let rows = outcome.coverage.iter();
    print_counts(
        &outcome.ops,
        rows.map(|(name, count)| (name.as_str(), *count)),
        to,
    )?;
    for violation in &outcome.violations {
        writeln!(to, "  VIOLATION {violation}")?;
    }
    if !outcome.violations.is_empty() {
        writeln!(to, "  repeat it: {}", run.repetition())?;
    }
    Ok(())
}

/// Prints the first line of a seed's result.
pub(super) fn print_head(outcome: &Outcome, to: &mut impl Write) -> io::Result<()> {
    writeln!(
        to,
        "seed {}: {} nodes, {} partitions, {} ms simulated, {} faults, {} ok operations, trace {:016x} of {} lines",
        outcome.seed,
        outcome.nodes,
        outcome.partitions,
        outcome.simulated_ms,
        outcome.faults,
        ok_ops(&outcome.ops),
        outcome.trace.0,
        outcome.trace.1,
    )
}

fn ok_ops(ops: &BTreeMap<String, Outcomes>) -> u64 {
    ops.values().map(|outcomes| outcomes.ok).sum()
}

/// Prints the operations by outcome, then the counters. Finally lists the operations that never
/// succeeded and the counters that stayed at zero.
fn print_counts<'a>(
    ops: &'a BTreeMap<String, Outcomes>,
    counts: impl Iterator<Item = (&'a str, u64)>,
    to: &mut impl Write,
) -> io::Result<()> {
    let mut never: Vec<&str> = Vec::new();
    writeln!(
        to,
        "  {:28} {:>9} {:>9} {:>9}",
        "operation", "ok", "fail", "info"
    )?;
    for (f, Outcomes { ok, fail, info }) in ops {
        writeln!(to, "  {f:28} {ok:>9} {fail:>9} {info:>9}")?;
        if *ok == 0 {
            never.push(f);
        }
    }
    let (thresholds, counts): (Vec<_>, Vec<_>) =
        counts.partition(|(name, _)| name.starts_with(CROSSED));
    for (name, count) in counts {
        writeln!(to, "  {name:28} {count:>9}")?;
        if count == 0 {
            never.push(name);
        }
    }
    print_crossings(&thresholds, to)?;
    if never.is_empty() {
        return writeln!(to, "everything that is counted has happened");
    }
    writeln!(to, "never happened: {}", never.join(", "))
}

/// Prints how often each threshold was crossed, and lists those that never were.
fn print_crossings(thresholds: &[(&str, u64)], to: &mut impl Write) -> io::Result<()> {
    if thresholds.is_empty() {
        return writeln!(
            to,
            "no threshold is shrunk without the feature planted-bugs"
        );
    }
    let mut never = Vec::new();
    writeln!(to, "  {:28} {:>9}", "threshold", "crossed")?;
    for (row, count) in thresholds {
        let name = row.trim_start_matches(CROSSED);
        writeln!(to, "  {name:28} {count:>9}")?;
        if *count == 0 {
            never.push(name);
        }
    }
    if never.is_empty() {
        return writeln!(to, "every threshold was crossed");
    }
    writeln!(to, "thresholds never crossed: {}", never.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(coverage: &[(&str, u64)]) -> Outcome {
        let rows = coverage.iter();
        let ops = [
            (
                "append",
                Outcomes {
                    ok: 5,
                    fail: 2,
                    info: 1,
                },
            ),
            (
                "who",
                Outcomes {
                    ok: 0,
                    fail: 0,
                    info: 3,
                },
            ),
        ];
        Outcome {
            seed: 7,
            violations: Vec::new(),
            trace: (1, 2),
            simulated_ms: 3,
            nodes: 3,
            partitions: 1,
            faults: 4,
            ops: ops.map(|(f, outcomes)| (f.to_owned(), outcomes)).into(),
            coverage: rows
                .map(|(name, count)| ((*name).to_owned(), *count))
                .collect(),
        }
    }

    fn output(print: impl FnOnce(&mut Vec<u8>) -> io::Result<()>) -> String {
        let mut text = Vec::new();
        print(&mut text).expect("memory takes it");
        String::from_utf8(text).expect("text")
    }

    #[test]
    fn zero_coverage_is_reported_for_one_seed_and_for_many() {
        let one = outcome(&[("fenced", 0), ("duplicates", 9)]);
        let run = SeedRun {
            seed: 7,
            ticks: 1,
            ..SeedRun::default()
        };
        let text = output(|to| print_one(run, &one, to));
        assert!(text.contains("never happened: who, fenced\n"), "{text}");
        let columns = |line: &str| {
            line.split_whitespace()
                .map(str::to_owned)
                .collect::<Vec<_>>()
        };
        let lines: Vec<_> = text.lines().map(columns).collect();
        assert!(lines.contains(&columns("append 5 2 1")), "{text}");
        assert!(lines.contains(&columns("fenced 0")), "{text}");

        let mut tally = Tally::default();
        tally.count_run(run, Ok(one), &mut io::sink());
        tally.count_run(
            run,
            Ok(outcome(&[("fenced", 3), ("duplicates", 9)])),
            &mut io::sink(),
        );
        let text = output(|to| tally.print(Duration::from_secs(1), to));
        assert!(text.contains("never happened: who\n"), "{text}");
        assert!(
            text.lines()
                .map(columns)
                .any(|line| line == columns("append 10 4 2")),
            "{text}"
        );
    }

    #[test]
    fn a_threshold_is_listed_until_a_seed_crosses_it() {
        let mut tally = Tally::default();
        for (counts, line) in [
            ([0, 2], "thresholds never crossed: A\n"),
            ([1, 0], "every threshold was crossed\n"),
        ] {
            let one = outcome(&[("crossed_A", counts[0]), ("crossed_B", counts[1])]);
            tally.count_run(SeedRun::default(), Ok(one), &mut io::sink());
            let text = output(|to| tally.print(Duration::from_secs(1), to));
            assert!(text.contains(line), "{text}");
        }
    }

    #[test]
    fn the_worst_seed_sets_the_result_and_non_valid_seeds_are_listed() {
        let run = |seed| SeedRun {
            seed,
            ticks: 1,
            ..SeedRun::default()
        };
        let with = |violation: &str| {
            let mut outcome = outcome(&[]);
            outcome.violations.push(violation.to_owned());
            outcome
        };
        let mut tally = Tally::default();
        tally.count_run(run(1), Ok(outcome(&[])), &mut io::sink());
        assert_eq!(tally.ending(), Ending::Valid);
        tally.count_run(
            run(2),
            Ok(with("no verdict: 3 ok operations")),
            &mut io::sink(),
        );
        assert_eq!(tally.ending(), Ending::NoVerdict);
        tally.count_run(
            run(3),
            Err(NoOutcome::Hangs(Duration::from_secs(120))),
            &mut io::sink(),
        );
        assert_eq!(tally.ending(), Ending::Failed);
        let mut report = Vec::new();
        tally.count_run(run(4), Ok(with("I3: it was applied twice")), &mut report);
        assert!(report.starts_with(b"seed 4 FAILED\n  I3: it was applied twice\n"));
        assert_eq!(tally.ending(), Ending::Invalid);
        let text = output(|to| tally.print(Duration::from_secs(1), to));
        for line in [
            "1 FAILED: [4]",
            "1 without a verdict: [2]",
            "1 came to no end: [3]",
        ] {
            assert!(text.contains(line), "{line} is not in {text}");
        }
    }

    #[test]
    fn an_invalid_traced_seed_prints_its_reproduction_command() {
        let run = SeedRun {
            seed: 7,
            ticks: 20,
            ..SeedRun::default()
        };
        let mut one = outcome(&[]);
        let text = output(|to| print_one(run, &one, to));
        assert!(!text.contains("repeat it"), "{text}");
        one.violations.push("I3: it was applied twice".to_owned());
        let text = output(|to| print_one(run, &one, to));
        let repeated = "repeat it: huntlog-jepsen sim --ticks 20 --seeds 7 --trace\n";
        assert!(text.contains(repeated), "{text}");
    }
}
