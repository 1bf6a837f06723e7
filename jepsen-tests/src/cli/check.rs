//! `huntlog-jepsen check HISTORY`.

use std::fs::File;
use std::io::{self, BufReader, Write};
use std::path::{Path, PathBuf};

use clap::Args;

use super::ending::{Ending, Failure};
use crate::check::{Judgement, Minimum, Verdict, Violation, judge};
use crate::history::History;

/// The number of violations shown. The first ones are enough to find the cause.
const SHOWN: usize = 20;

#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// The history: JSON lines, as docs/internals/testing.md describes them.
    history: PathBuf,
    /// The minimum number of answered operations needed for a verdict.
    #[arg(long, default_value_t = 1)]
    min_ok: u64,
    /// The minimum number of injected faults needed for a verdict.
    #[arg(long, default_value_t = 0)]
    min_faults: u64,
}

pub(super) fn run(arguments: &Arguments) -> Result<Ending, Failure> {
    let history = read(&arguments.history)?;
    let minimum = Minimum {
        ok_ops: arguments.min_ok,
        faults: arguments.min_faults,
    };
    let judgement = judge(&history, minimum);
    refuse_recorded_retries(&history, &judgement.violations)?;
    // An error here means that the reader of the output is gone.
    let _ = print(&judgement, &mut io::stdout().lock());
    Ok(ending(judgement.verdict()))
}

/// Refuses a history if recorded retries can explain each of its violations.
fn refuse_recorded_retries(history: &History, violations: &[Violation]) -> Result<(), Failure> {
    let retries = history.recorded_retries();
    let is_retry = |index: &u64| retries.contains(index);
    let is_explained = |violation: &Violation| violation.events.iter().any(is_retry);
    match violations.first() {
        Some(first) if violations.iter().all(is_explained) => Err(Failure::usage(format!(
            "the history seems to record each retry, but one operation must cover all retries of \
             a batch or a claim. Record `fail` only if none of them was applied; see \
             docs/internals/testing.md#histories. As recorded, it would break {first}"
        ))),
        _ => Ok(()),
    }
}

pub(super) fn read(path: &Path) -> Result<History, Failure> {
    let shown = path.display();
    let file = File::open(path).map_err(|error| Failure::usage(format!("{shown}: {error}")))?;
    History::read(BufReader::new(file))
        .map_err(|error| Failure::usage(format!("{shown} is no history: {error}")))
}

/// Maps a verdict to the command's exit status.
pub(super) fn ending(verdict: Verdict) -> Ending {
    match verdict {
        Verdict::Valid => Ending::Valid,
        Verdict::Invalid => Ending::Invalid,
        Verdict::NoVerdict => Ending::NoVerdict,
    }
}

pub(super) fn print(judgement: &Judgement, to: &mut impl Write) -> io::Result<()> {
    for (f, outcomes) in &judgement.counts.ops {
        writeln!(
            to,
            "{f:8} {:>9} ok {:>7} fail {:>7} info",
            outcomes.ok, outcomes.fail, outcomes.info
        )?;
    }
    for (name, landed) in &judgement.counts.faults {
        writeln!(to, "fault {name}: {landed}")?;
    }
    for violation in judgement.violations.iter().take(SHOWN) {
        writeln!(to, "{violation}")?;
    }
    let more = judgement.violations.len().saturating_sub(SHOWN);
    if more > 0 {
        writeln!(to, "and {more} more")?;
    }
    for why in judgement.insufficient.iter().take(SHOWN) {
        writeln!(to, "not enough: {why}")?;
    }
    writeln!(to, "{}", judgement.verdict())
}
