//! `huntctl bench`: a cluster's throughput, latency and use of resources.
//!
//! A benchmark runs against an existing cluster, or against one that it spawns for itself;
//! only the disk is measured without a cluster. The load goes through the client library,
//! as the requests of a real program do. The nodes' own metrics show what resources they
//! use and where their time goes: each figure is the difference between the end and the
//! beginning of the measurement.

pub(crate) mod args;
mod assertion;
mod check;
mod connect;
mod disk;
mod failover;
mod figures;
mod group;
mod history;
mod load;
mod observe;
mod past;
mod payload;
mod readers;
mod recorder;
mod report;
mod schedule;
mod spawn;
mod subscribers;
mod target;
mod under_load;

use huntlog_client::ClientOptions;

use crate::command::partitions;
use crate::failure::Failure;
use crate::output::Format;
use crate::security::Destination;
use args::{BenchCommand, ClusterCommand};
use report::Report;
use target::Target;

pub(crate) async fn run(
    destination: impl FnOnce() -> Result<Destination, Failure>,
    endpoints_given: bool,
    options: &ClientOptions,
    format: Format,
    command: BenchCommand,
) -> Result<(), Failure> {
    let assertions = command.check(endpoints_given)?;
    let report = match &command {
        BenchCommand::Cluster(command) => of_cluster(destination, options, command).await?,
        BenchCommand::Disk(bench) => disk::run(bench).await?,
    };
    report.print(format, &command.kinds())?;
    report.judge(&assertions)
}

async fn of_cluster(
    destination: impl FnOnce() -> Result<Destination, Failure>,
    options: &ClientOptions,
    command: &ClusterCommand,
) -> Result<Report, Failure> {
    if let ClusterCommand::Connect(bench) = command {
        connect::reserve_descriptors(bench.connections)?;
    }
    let mut target = Target::prepare(destination, options, command.common()).await?;
    if let Some(load) = command.load() {
        target.partitions = partitions::choose(target.partition_count, load.only_partition)?;
        target.options.connections = usize::from(load.connections);
        target.options.max_buffered_bytes = load.buffer_bytes();
    }
    match command {
        ClusterCommand::Append(bench) => {
            under_load::run(&target, bench.common.runs, &bench.load, 0, 0).await
        }
        ClusterCommand::E2e(bench) => {
            let (runs, subscribers) = (bench.common.runs, bench.subscribers);
            under_load::run(&target, runs, &bench.load, subscribers, 0).await
        }
        ClusterCommand::Mix(bench) => {
            let (runs, subscribers) = (bench.common.runs, bench.subscribers);
            under_load::run(&target, runs, &bench.load, subscribers, bench.readers).await
        }
        ClusterCommand::Connect(bench) => connect::run(&target, bench).await,
        ClusterCommand::Group(bench) => group::run(&mut target, bench).await,
        ClusterCommand::Past(bench) => past::run(&mut target, bench).await,
        ClusterCommand::Read(bench) => history::read(&target, bench).await,
        ClusterCommand::Failover(bench) => failover::run(&mut target, bench).await,
        ClusterCommand::Restart(bench) => history::restart(&mut target, bench).await,
    }
}
