//! The latency of single reads and writes, on nodes that can be apart.

use std::num::NonZeroUsize;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use futures::{Stream, StreamExt as _, stream};
use huntlog_client::event;
use tokio::time::{Instant, sleep_until};

use crate::cluster::Cluster;
use crate::distance::Distance;
use crate::hunt;
use crate::samples::{Sample, Summary};
use crate::schedule::open_loop;

#[derive(Args)]
pub(crate) struct Options {
    #[command(flatten)]
    distance: Distance,
    /// The length of each measurement.
    #[arg(long, default_value = "5")]
    seconds: NonZeroUsize,
}

impl Options {
    /// Yields ticks at random times, so that they are out of step with the heartbeats.
    fn ticks(&self, per_second: usize) -> impl Stream<Item = (usize, Instant)> + use<> {
        let (start, span) = (
            Instant::now(),
            Duration::from_secs(self.seconds.get() as u64),
        );
        let count = per_second * self.seconds.get();
        let mut times: Vec<_> = (0..count)
            .map(|_| start + span.mul_f64(rand::random()))
            .collect();
        times.sort();
        // Latency counts from the actual start, since a timer can be a millisecond late.
        stream::iter(times)
            .then(sleep_until)
            .map(|()| Instant::now())
            .enumerate()
    }
}

pub(crate) async fn run(huntctl: &Path, options: &Options) -> Result<()> {
    options.distance.print_round_trip().await?;
    Summary::print_header("request, and rate per second");
    for partitions in [1, 12] {
        let cluster = Cluster::start_apart(huntctl, partitions, options.distance)?;
        if partitions == 1 {
            read(&cluster, options).await?;
        }
        write(&cluster, partitions, options).await?;
    }
    Ok(())
}

async fn read(cluster: &Cluster, options: &Options) -> Result<()> {
    hunt::create(&cluster.endpoints().client()?, 1).await?;
    let leader = cluster.leader().await?.index;
    for (role, node) in [("leader", leader), ("follower", (leader + 1) % 3)] {
        for rate in [20, 500] {
            let samples = open_loop(options.ticks(rate), |_, due| {
                let client = cluster.probes[node].clone();
                Sample::of(due, async move {
                    Ok(client.scoreboard(hunt::scoreboard_request(0, 1)).await?)
                })
            });
            Summary::of(&samples.await).print(&format!("read at the {role}, {rate}"));
        }
    }
    Ok(())
}

/// Writes to twelve hunts with a session each, which are spread evenly over the partitions.
async fn write(cluster: &Cluster, partitions: u32, options: &Options) -> Result<()> {
    let (client, mut hunts) = (cluster.endpoints().client()?, Vec::new());
    for number in 0..12 {
        let (partition, mut id) = (number % partitions, String::new());
        while id.is_empty() || client.locate(&id).await? != partition {
            id = format!("h{}", rand::random::<u32>());
        }
        let producer = client.at(partition).session(&id).await?;
        hunt::append(&producer, event::hunt_created(&id, hunt::definition(1))).await?;
        hunts.push((id, Arc::new(producer)));
    }
    for rate in [500, 3_000] {
        let samples = open_loop(options.ticks(rate), |_, due| {
            let (id, producer) = &hunts[rand::random_range(0..hunts.len())];
            let (event, producer) = (event::custom(id, "", "ping", "1"), Arc::clone(producer));
            Sample::of(due, async move {
                hunt::append_batch(&producer, vec![event]).await
            })
        });
        Summary::of(&samples.await).print(&format!("write, {partitions} partitions, {rate}"));
    }
    Ok(())
}
