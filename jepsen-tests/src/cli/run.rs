//! `huntlog-jepsen run`.

use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use clap::builder::RangedI64ValueParser;
use huntlog_ids::PARTITIONS_MAX;

use super::check;
use super::ending::{Ending, Failure};
use crate::interrupt::Interrupts;
use crate::run::{External, Mix, Nemesis, Outcome, Plan, RunError, Summary, Workload, execute};

#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// The workload of the clients.
    #[arg(long, value_enum)]
    workload: Workload,
    /// The faults to inject.
    #[arg(long, value_enum, required_unless_present = "endpoints")]
    nemesis: Option<Nemesis>,
    /// The length of the run in seconds.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(5..=86_400))]
    time: u64,
    /// Operations a second, all clients together.
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(10..=100_000))]
    rate: u32,
    /// The number of nodes: 3 or 5. The workload `placement` has at least 4.
    #[arg(long, default_value_t = 3, value_parser = nodes)]
    nodes: u64,
    /// The number of partitions.
    #[arg(long, default_value_t = 1, value_parser = partition_count())]
    partitions: u32,
    /// The seed of the faults and their times; random when it is not given. With real
    /// processes, a seed reproduces a run only approximately.
    #[arg(long)]
    seed: Option<u64>,
    /// The directory for the results. It must be empty, or must not exist yet.
    #[arg(long)]
    out: PathBuf,
    /// Puts all nodes on the loopback interface, without network namespaces and without
    /// the faults that need them. This is also the default where network namespaces are
    /// not available.
    #[arg(long)]
    loopback: bool,
    /// Makes the nodes require TLS, and gives each node and client a certificate.
    #[arg(long)]
    tls: bool,
    #[command(flatten, next_help_heading = "Your own cluster")]
    external: Option<External>,
}

pub(super) fn partition_count() -> RangedI64ValueParser<u32> {
    RangedI64ValueParser::new().range(1..=i64::from(PARTITIONS_MAX))
}

fn nodes(text: &str) -> Result<u64, String> {
    match text.parse() {
        Ok(nodes @ (3 | 5)) => Ok(nodes),
        _ => Err("a cluster of 3 or 5".to_owned()),
    }
}

pub(super) fn run(arguments: Arguments, interrupts: &Interrupts) -> Result<Ending, Failure> {
    let wants_namespaces = !arguments.loopback && arguments.external.is_none();
    let why_loopback = wants_namespaces.then(Plan::namespaces_missing).flatten();
    if let Some(why) = &why_loopback {
        // An error here means that nobody reads standard error.
        let _ = writeln!(
            io::stderr(),
            "huntlog-jepsen: all nodes are on loopback addresses: {why}"
        );
    }
    let plan = Plan {
        workload: arguments.workload,
        nemesis: arguments.nemesis.unwrap_or(Nemesis::Mix(Mix::None)),
        time: Duration::from_secs(arguments.time),
        rate: arguments.rate,
        nodes: arguments.workload.nodes(arguments.nodes),
        partitions: arguments.partitions,
        seed: arguments
            .seed
            .unwrap_or_else(|| u64::from(rand::random::<u32>())),
        out: arguments.out,
        namespaces: wants_namespaces && why_loopback.is_none(),
        tls: arguments.tls,
    };
    let out = plan.out.clone();
    let summary = match arguments.external {
        Some(external) => external.execute(plan, interrupts),
        None => execute(plan, interrupts),
    }
    .map_err(failure)?;
    let mut stdout = io::stdout().lock();
    // An error here means that the reader of the output is gone.
    let _ = print(&summary, &mut stdout);
    let _ = writeln!(stdout, "{}", out.join("summary.html").display());
    Ok(ending(summary.outcome))
}

pub(super) fn failure(error: RunError) -> Failure {
    match error {
        RunError::Loopback(_)
        | RunError::Middlebox
        | RunError::NoRoom
        | RunError::NotEmpty(_)
        | RunError::External(_) => Failure::usage(error),
        _ => Failure::failed(error),
    }
}

pub(super) fn ending(outcome: Outcome) -> Ending {
    match outcome {
        Outcome::Valid => Ending::Valid,
        Outcome::Invalid => Ending::Invalid,
        Outcome::NoVerdict => Ending::NoVerdict,
        Outcome::HarnessFailed => Ending::Failed,
    }
}

fn print(summary: &Summary, to: &mut impl Write) -> io::Result<()> {
    for finding in &summary.findings {
        writeln!(to, "{finding}")?;
    }
    for check in &summary.not_run {
        writeln!(to, "not run: {check}")?;
    }
    let latency = summary.latency;
    writeln!(
        to,
        "writes: p50 {:.1} ms, p99 {:.1} ms, at most {:.0} ms; seed {}",
        latency.p50_ms, latency.p99_ms, latency.max_ms, summary.seed
    )?;
    if let Some(gap) = summary.gap {
        writeln!(
            to,
            "without an acknowledged write, known quorum losses aside: {} ms at most, from second {:.1} on",
            gap.ms, gap.start_s
        )?;
    }
    if let Some((median, most)) = summary.silence_ms() {
        writeln!(
            to,
            "without an acknowledged write in a fault: {median} ms (median), {most} ms (most)"
        )?;
    }
    check::print(&summary.judgement, to)?;
    if summary.outcome == Outcome::Invalid && summary.judgement.violations.is_empty() {
        writeln!(to, "the run is INVALID for what stands above")?;
    }
    Ok(())
}
