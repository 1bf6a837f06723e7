//! `huntlog-jepsen matrix`: each workload under each of the main nemeses.

use std::fs;
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use serde::Serialize;

use super::ending::{Ending, Failure};
use super::run::{ending, failure, partition_count};
use crate::check::Outcomes;
use crate::interrupt::Interrupts;
use crate::names::name_of;
use crate::run::{
    Fault, Mix, Nemesis, Outcome, Plan, RunError, Spread, Summary, Workload, execute,
};

/// The nemeses, one for each row of the table. A mix of faults takes a single row.
const NEMESES: [Nemesis; 20] = [
    Nemesis::Mix(Mix::None),
    Nemesis::Mix(Mix::Kill),
    Nemesis::Mix(Mix::Pause),
    Nemesis::Mix(Mix::Partition),
    Nemesis::One(Fault::PartitionGraph),
    Nemesis::One(Fault::LimitedBandwidth),
    Nemesis::One(Fault::PacketLoss),
    Nemesis::One(Fault::Delay),
    Nemesis::One(Fault::HeldLinks),
    Nemesis::One(Fault::ClockJump),
    Nemesis::One(Fault::PowerCut),
    Nemesis::One(Fault::DiskFull),
    Nemesis::One(Fault::DiskSlow),
    Nemesis::One(Fault::DiskFailing),
    Nemesis::One(Fault::Damage),
    Nemesis::One(Fault::Emptied),
    Nemesis::One(Fault::RollingRestart),
    Nemesis::One(Fault::Transfer),
    Nemesis::One(Fault::OnePartitionQuorum),
    Nemesis::Mix(Mix::All),
];
const SHORT: [Nemesis; 6] = [
    Nemesis::One(Fault::KillLeader),
    Nemesis::One(Fault::PauseLeader),
    Nemesis::Mix(Mix::Partition),
    Nemesis::One(Fault::PartitionGraph),
    Nemesis::One(Fault::LimitedBandwidth),
    Nemesis::One(Fault::PowerCut),
];
/// The cells of the short matrix that have other workloads, with their partitions.
const SHORT_OTHERS: [(Workload, u32, Nemesis); 2] = [
    (Workload::Placement, 3, Nemesis::One(Fault::KillLeader)),
    (Workload::Bank, 1, Nemesis::One(Fault::KillLeader)),
];
const TIME_S: u64 = 60;
const SHORT_TIME_S: u64 = 18;

#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// Runs only the log workload under six faults, and the workloads placement and bank under one.
    #[arg(long)]
    short: bool,
    /// The length of each run in seconds.
    #[arg(long, value_parser = clap::value_parser!(u64).range(5..=86_400))]
    time: Option<u64>,
    /// Operations a second.
    #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u32).range(10..=100_000))]
    rate: u32,
    /// Runs only these workloads.
    #[arg(long, value_enum, value_delimiter = ',')]
    workload: Vec<Workload>,
    /// Runs only these nemeses.
    #[arg(long, value_enum, value_delimiter = ',')]
    nemesis: Vec<Nemesis>,
    /// The numbers of partitions to run with: by default 3, and with --short 1 and 3.
    #[arg(long, value_delimiter = ',', value_parser = partition_count())]
    partitions: Vec<u32>,
    /// The number of runs for each pair of workload and nemesis.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    times: u32,
    /// The seed of the faults and their times; random when it is not given.
    #[arg(long)]
    seed: Option<u64>,
    /// The directory for the results, with one directory for each run. It must be
    /// empty, or must not exist yet.
    #[arg(long)]
    out: PathBuf,
    /// Makes the nodes require TLS, and gives each node and client a certificate.
    #[arg(long)]
    tls: bool,
}

/// One cell of the table: a workload under a nemesis.
#[derive(Debug, Serialize)]
struct Cell {
    workload: String,
    nemesis: String,
    partitions: u32,
    seed: u64,
    #[serde(flatten)]
    result: CellResult,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
enum CellResult {
    Ran {
        outcome: Outcome,
        ops: Outcomes,
        faults: u64,
        p99_ms: f64,
        /// The time without an acknowledged write during a fault: median and maximum.
        silence_ms: Option<(u64, u64)>,
        /// The time until a write is acknowledged: from a fault's beginning
        /// (`recovery`) and from its end (`healing`).
        recovery: Option<Spread>,
        healing: Option<Spread>,
    },
    Skipped(String),
    Failed(String),
}

pub(super) fn run(arguments: &Arguments, interrupts: &Interrupts) -> Result<Ending, Failure> {
    // Choose the cells.
    let (default_workloads, default_nemeses, default_counts, default_time) = match arguments.short {
        true => (
            vec![Workload::Log],
            SHORT.to_vec(),
            vec![1, 3],
            SHORT_TIME_S,
        ),
        false => (
            Workload::value_variants().to_vec(),
            NEMESES.to_vec(),
            vec![3],
            TIME_S,
        ),
    };
    let workloads = or(&arguments.workload, default_workloads);
    let nemeses = or(&arguments.nemesis, default_nemeses);
    let counts = or(&arguments.partitions, default_counts);
    let time = Duration::from_secs(arguments.time.unwrap_or(default_time));
    let mut chosen = Vec::new();
    for workload in workloads {
        for count in &counts {
            chosen.extend(nemeses.iter().map(|nemesis| (workload, *count, *nemesis)));
        }
    }
    let is_whole = arguments.workload.is_empty()
        && arguments.nemesis.is_empty()
        && arguments.partitions.is_empty();
    if arguments.short && is_whole {
        chosen.extend(SHORT_OTHERS);
    }

    // Run them, and print and save each as soon as it ends.
    let mut cells = Vec::new();
    let mut stdout = io::stdout().lock();
    let header = [
        "workload",
        "nemesis",
        "partitions",
        "verdict",
        "ok",
        "fail",
        "unknown",
        "faults",
        "p99 ms",
        "silence ms",
        "recovery ms",
        "healing ms",
    ];
    row(&mut stdout, &header);
    for (workload, partitions, nemesis) in chosen {
        for time_number in 1..=arguments.times {
            let (workload_name, nemesis_name) = (name_of(&workload), name_of(&nemesis));
            let seed = arguments.seed.map_or_else(
                || u64::from(rand::random::<u32>()),
                |seed| seed + u64::from(time_number) - 1,
            );
            let directory = format!("{workload_name}-{nemesis_name}-p{partitions}-{time_number}");
            let plan = Plan {
                workload,
                nemesis,
                time,
                rate: arguments.rate,
                // Most graphs of three nodes are no harder than the other partitions.
                nodes: workload.nodes(match nemesis {
                    Nemesis::One(Fault::PartitionGraph) => 5,
                    _ => 3,
                }),
                partitions,
                seed,
                out: arguments.out.join(directory),
                namespaces: Plan::namespaces_missing().is_none(),
                tls: arguments.tls,
            };
            let cell = Cell {
                workload: workload_name,
                nemesis: nemesis_name,
                partitions,
                seed,
                result: cell(plan, interrupts)?,
            };
            print(&mut stdout, &cell);
            cells.push(cell);
            save(arguments, &cells)?;
        }
    }
    Ok(worst(&cells))
}

fn or<T: Clone>(given: &[T], default: Vec<T>) -> Vec<T> {
    match given {
        [] => default,
        given => given.to_vec(),
    }
}

fn cell(plan: Plan, interrupts: &Interrupts) -> Result<CellResult, Failure> {
    interrupts.check().map_err(Failure::failed)?;
    if let Some(missing) = plan.missing() {
        return Ok(CellResult::Skipped(missing.to_string()));
    }
    match execute(plan, interrupts) {
        Ok(summary) => Ok(ran(&summary)),
        Err(error @ (RunError::Interrupted(_) | RunError::NotEmpty(_))) => Err(failure(error)),
        Err(error) => Ok(CellResult::Failed(error.to_string())),
    }
}

fn ran(summary: &Summary) -> CellResult {
    CellResult::Ran {
        outcome: summary.outcome,
        ops: summary.judgement.counts.total(),
        faults: summary.judgement.counts.faults_landed(),
        p99_ms: summary.latency.p99_ms,
        silence_ms: summary.silence_ms(),
        recovery: summary.recovery,
        healing: summary.healing,
    }
}

/// Saves the table. It is saved after each run, so that the results so far can be read
/// while a long matrix runs.
fn save(arguments: &Arguments, cells: &[Cell]) -> Result<(), Failure> {
    let path = arguments.out.join("matrix.json");
    let text = serde_json::to_string_pretty(cells).expect("plain structures are JSON");
    fs::create_dir_all(&arguments.out)
        .and_then(|()| fs::write(&path, text))
        .map_err(|error| Failure::failed(format!("writing {}: {error}", path.display())))
}

/// The worst ending of the runs that took place. If all were skipped there is no
/// verdict.
fn worst(cells: &[Cell]) -> Ending {
    let skipped = |cell: &Cell| matches!(cell.result, CellResult::Skipped(_));
    if cells.iter().all(skipped) {
        return Ending::NoVerdict;
    }
    let endings = cells.iter().map(|cell| match &cell.result {
        CellResult::Ran { outcome, .. } => ending(*outcome),
        CellResult::Skipped(_) => Ending::Valid,
        CellResult::Failed(_) => Ending::Failed,
    });
    endings.fold(Ending::Valid, Ending::or_worse)
}

fn row(to: &mut impl Write, cells: &[&str]) {
    let widths = [11, 20, 10, 11, 8, 6, 8, 7, 8, 14, 14, 14];
    for (cell, width) in cells.iter().zip(widths) {
        // An error here means that the reader of the output is gone.
        let _ = write!(to, "{cell:<width$} ");
    }
    let _ = writeln!(to);
}

fn print(to: &mut impl Write, cell: &Cell) {
    let partitions = cell.partitions.to_string();
    match &cell.result {
        CellResult::Skipped(why) => row(
            to,
            &[&cell.workload, &cell.nemesis, &partitions, "skipped:", why],
        ),
        CellResult::Failed(why) => row(
            to,
            &[&cell.workload, &cell.nemesis, &partitions, "failed:", why],
        ),
        CellResult::Ran {
            outcome,
            ops,
            faults,
            p99_ms,
            silence_ms,
            recovery,
            healing,
        } => {
            let verdict = match outcome {
                Outcome::Valid => "valid",
                Outcome::Invalid => "INVALID",
                Outcome::NoVerdict => "no verdict",
                Outcome::HarnessFailed => "harness",
            };
            let silence = silence_ms.map(|(median, most)| format!("{median} / {most}"));
            let spread = |spread: &Option<Spread>| {
                let shown =
                    spread.map(|spread| format!("{} / {}", spread.median_ms, spread.max_ms));
                shown.unwrap_or_default()
            };
            row(
                to,
                &[
                    &cell.workload,
                    &cell.nemesis,
                    &partitions,
                    verdict,
                    &ops.ok.to_string(),
                    &ops.fail.to_string(),
                    &ops.info.to_string(),
                    &faults.to_string(),
                    &format!("{p99_ms:.1}"),
                    &silence.unwrap_or_default(),
                    &spread(recovery),
                    &spread(healing),
                ],
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cell(result: CellResult) -> Cell {
        Cell {
            workload: "log".to_owned(),
            nemesis: "none".to_owned(),
            partitions: 1,
            seed: 1,
            result,
        }
    }

    #[test]
    fn a_table_of_skipped_cells_has_no_verdict() {
        let skipped = || cell(CellResult::Skipped("no root".to_owned()));
        let ran = |outcome| {
            cell(CellResult::Ran {
                outcome,
                ops: Outcomes::default(),
                faults: 0,
                p99_ms: 0.0,
                silence_ms: None,
                recovery: None,
                healing: None,
            })
        };
        assert_eq!(worst(&[skipped(), skipped()]), Ending::NoVerdict);
        assert_eq!(worst(&[skipped(), ran(Outcome::Valid)]), Ending::Valid);
        let cells = [ran(Outcome::Invalid), skipped(), ran(Outcome::Valid)];
        assert_eq!(worst(&cells), Ending::Invalid);
    }
}
