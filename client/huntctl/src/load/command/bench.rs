//! `huntctl bench`.

use crate::load::bench::args::BenchCommand;
use crate::load::bench::{self, Cluster, Kind, Report, Unit};
use huntlog_client::ClientOptions;

use crate::destination::Destination;
use crate::failure::Failure;
use crate::output::{self, Format};
use crate::progress::FEEDBACK;

pub(crate) async fn run(
    destination: impl FnOnce() -> Result<Destination, Failure>,
    endpoints_given: bool,
    options: &ClientOptions,
    format: Format,
    command: BenchCommand,
) -> Result<(), Failure> {
    let assertions = command.check(endpoints_given)?;
    let cluster = match command.needs_cluster() {
        true => destination()?.into_cluster()?,
        false => Cluster {
            options: options.clone(),
            ..Cluster::default()
        },
    };
    let report = bench::run(&command, cluster, FEEDBACK).await?;
    match format {
        Format::Json => output::json(&report.json(&command.kinds()))?,
        Format::Table => print_tables(&report, &command.kinds())?,
    }
    Ok(report.judge(&assertions)?)
}

fn print_tables(report: &Report, kinds: &[&Kind]) -> Result<(), Failure> {
    let summary = report.summary();
    let several = report.runs.len() > 1;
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
    if let Some(last) = report.runs.last()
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
    for (number, run) in (1..).zip(&report.runs) {
        for (kind, count) in &run.errors {
            output::line(&format!("run {number}: {count} appends failed, {kind}"))?;
        }
    }
    for (number, run) in (1..).zip(&report.runs) {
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
    if let Some(found) = &report.verified {
        output::line(&format!(
            "read back {} events: lost = {}, duplicated = {}",
            found.events, found.lost, found.duplicated
        ))?;
    }
    Ok(())
}
