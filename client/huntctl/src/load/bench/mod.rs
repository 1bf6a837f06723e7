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
mod connect;
mod disk;
mod failover;
mod figures;
mod group;
mod history;
mod load;
mod mixed;
mod observe;
mod past;
mod payload;
mod profile;
mod readers;
mod recorder;
mod report;
mod schedule;
mod spawn;
mod subscribers;
mod target;
mod trial;
mod under_load;

pub(crate) use crate::launch::{FIRST_ACCESS, tls_configuration};
use crate::load::error::LoadError;
use crate::load::feedback::Feedback;

use args::{BenchCommand, ClusterCommand, MixArguments};
pub(crate) use assertion::Assertions;
pub(crate) use check::Findings;
pub(crate) use figures::{Kind, Unit};
pub(crate) use observe::NodeUsage;
pub(crate) use profile::profile;
pub(crate) use recorder::Interval;
pub(crate) use report::{Report, RunReport};
pub(crate) use spawn::Cluster;
use target::Target;
pub(crate) use trial::{Compared, Trial, TrialOptions, trial};

/// Runs a benchmark. Unless it [needs a cluster](BenchCommand::needs_cluster), only the time limits
/// in `cluster` are used.
pub(crate) async fn run(
    command: &BenchCommand,
    cluster: Cluster,
    feedback: Feedback,
) -> Result<Report, LoadError> {
    command.check(false)?;
    match command {
        BenchCommand::Cluster(command) => of_cluster(command, cluster, feedback).await,
        BenchCommand::Disk(bench) => disk::run(bench).await,
    }
}

async fn of_cluster(
    command: &ClusterCommand,
    cluster: Cluster,
    feedback: Feedback,
) -> Result<Report, LoadError> {
    if let ClusterCommand::Connect(bench) = command {
        connect::reserve_descriptors(bench.connections)?;
    }
    let mut target = Target::prepare(cluster, command.common(), feedback).await?;
    if let Some(load) = command.load() {
        target.aim(load).await?;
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
        ClusterCommand::Mix(MixArguments {
            delivery: bench,
            readers,
        }) => {
            let (runs, subscribers) = (bench.common.runs, bench.subscribers);
            under_load::run(&target, runs, &bench.load, subscribers, *readers).await
        }
        ClusterCommand::Connect(bench) => connect::run(&target, bench).await,
        ClusterCommand::Group(bench) => group::run(&mut target, bench).await,
        ClusterCommand::Past(bench) => past::run(&mut target, bench).await,
        ClusterCommand::Read(bench) => history::read(&target, bench).await,
        ClusterCommand::Failover(bench) => failover::run(&mut target, bench).await,
        ClusterCommand::Restart(bench) => history::restart(&mut target, bench).await,
    }
}
