//! Benchmarks of a cluster's throughput, latency and use of resources.
//!
//! A benchmark runs against an existing cluster, or against one that it spawns for itself;
//! only the disk is measured without a cluster. The load goes through the client library,
//! as the requests of a real program do. The nodes' own metrics show what resources they
//! use and where their time goes: each figure is the difference between the end and the
//! beginning of the measurement.

pub(crate) mod args;
mod assertion;
mod check;
mod clean_up;
mod connect;
mod disk;
mod failover;
mod figures;
mod group;
mod guarded;
mod history;
mod http;
mod load;
mod mixed;
mod observe;
mod past;
mod payload;
mod profile;
mod recorder;
mod report;
mod schedule;
mod spawn;
mod subscribers;
mod target;
mod trial;
mod under_load;
mod workers;

use crate::failure::Failure;
use crate::output::{self, Format};

use args::{BenchCommand, ClusterCommand};
pub(crate) use clean_up::CleanUp;
pub(crate) use profile::profile;
use report::Report;
pub(crate) use spawn::Cluster;
use target::Target;
pub(crate) use trial::{Compared, Trial, trial};

/// Runs a benchmark, prints its figures, and checks their conditions.
pub(crate) async fn run(
    cluster: impl FnOnce(Option<u16>) -> Result<Cluster, Failure>,
    endpoints_given: bool,
    format: Format,
    command: BenchCommand,
) -> Result<(), Failure> {
    let assertions = command.check(endpoints_given)?;
    let report = match &command {
        BenchCommand::Cluster(bench) => of_cluster(bench, cluster(bench.common().spawn)?).await?,
        BenchCommand::Disk(bench) => disk::run(bench).await?,
    };
    match format {
        Format::Json => output::json(&report.json(&command.kinds()))?,
        Format::Table => report.print_tables(&command.kinds())?,
    }
    report.judge(&assertions)
}

async fn of_cluster(command: &ClusterCommand, cluster: Cluster) -> Result<Report, Failure> {
    if let ClusterCommand::Connect(bench) = command {
        connect::reserve_descriptors(bench.connections)?;
    }
    let runs = command.common().runs;
    let target = &mut Target::prepare(cluster, command.common()).await?;
    match command {
        ClusterCommand::Append(bench) => under_load::run(target, runs, &bench.load, 0, 0).await,
        ClusterCommand::E2e(bench) => {
            under_load::run(target, runs, &bench.load, bench.subscribers, 0).await
        }
        ClusterCommand::Mix(mix) => {
            let bench = &mix.delivery;
            under_load::run(target, runs, &bench.load, bench.subscribers, mix.readers).await
        }
        ClusterCommand::Connect(bench) => connect::run(target, bench).await,
        ClusterCommand::Group(bench) => group::run(target, bench).await,
        ClusterCommand::Past(bench) => past::run(target, bench).await,
        ClusterCommand::Read(bench) => history::read(target, bench).await,
        ClusterCommand::Failover(bench) => failover::run(target, bench).await,
        ClusterCommand::Restart(bench) => history::restart(target, bench).await,
    }
}
