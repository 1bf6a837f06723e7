//! Benchmarks of existing history: reading it, and restarting a node with it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use huntlog_client::{Client, proto};
use indicatif::ProgressBar;

use super::args::{HistoryArguments, ReadArguments, RestartArguments, most_in_a_batch};
use super::figures::{Figures, spread};
use super::payload::Payloads;
use super::report::{Report, RunReport};
use super::target::Target;
use crate::failure::Failure;
use crate::progress;
use crate::run::verify::{log_end, own_copy};

/// The number of events per batch when filling a cluster. Batches are large, and many are in
/// flight.
const FILL_BATCH: u16 = 512;
const FILL_SESSIONS: usize = 2;
const FILL_IN_FLIGHT: usize = 8;

/// A partition, and the request for the events that each reader reads in it.
type PartitionRead = (u32, proto::ReadRequest);

/// Measures reads of a cluster's history. A spawned cluster is filled first.
pub(super) async fn read(target: &Target, bench: &ReadArguments) -> Result<Report, Failure> {
    if target.spawned.is_some() {
        append_history(target, &bench.history).await?;
    }
    let clients = (0..bench.readers).map(|_| target.client());
    let clients: Vec<Client> = clients.collect::<Result<_, _>>()?;
    let ranges = plan_ranges(&clients[0], bench).await?;
    let mut report = Report::default();
    for _ in 0..bench.common.runs {
        let before = target.observer.observe().await;
        let events = bench.history.events * u64::from(bench.readers);
        let bar = progress::bar(events, "read");
        let began = Instant::now();
        try_join_all(clients.iter().map(|it| read_ranges(it, &ranges, &bar))).await?;
        let took = began.elapsed();
        bar.finish_and_clear();
        let usages = target.observer.since(before).await;
        let mut figures = Figures::from([("read", events as f64 / took.as_secs_f64())]);
        usages.add_to(&mut figures, events);
        report.runs.push(RunReport {
            figures,
            nodes: usages.nodes(&target.observer, events),
            ..RunReport::default()
        });
    }
    Ok(report)
}

/// Plans the ranges to read, taking events from one partition after another. Fails if the cluster
/// has too few events.
async fn plan_ranges(
    client: &Client,
    bench: &ReadArguments,
) -> Result<Vec<PartitionRead>, Failure> {
    let (mut ranges, mut left) = (Vec::new(), bench.history.events);
    for partition in 0..client.layout().await?.total() {
        let events = left.min(log_end(&client.at(partition), bench.from).await? - bench.from);
        if events > 0 {
            let request = proto::ReadRequest {
                from_offset: bench.from,
                max_events: events,
                consistency: bench.stale.then(|| own_copy(bench.from + events)),
                ..Default::default()
            };
            ranges.push((partition, request));
        }
        left -= events;
    }
    if left > 0 {
        return Err(Failure::Usage(format!(
            "the log ends {left} events too early; read fewer --events, or append some first"
        )));
    }
    Ok(ranges)
}

/// Reads the ranges in turn. Fails if one is incomplete.
async fn read_ranges(
    client: &Client,
    ranges: &[PartitionRead],
    bar: &ProgressBar,
) -> Result<(), Failure> {
    for (partition, request) in ranges {
        let mut reader = client.at(*partition).read(request.clone());
        let mut events = 0;
        while let Some(page) = reader.next_page().await? {
            events += page.len() as u64;
            bar.inc(page.len() as u64);
        }
        if events != request.max_events {
            let words = format!("{events} events were read of {}", request.max_events);
            return Err(Failure::Refused(words));
        }
    }
    Ok(())
}

/// Fills the cluster, then kills and restarts one node per run, and measures the time until it
/// is ready again.
pub(super) async fn restart(
    target: &mut Target,
    bench: &RestartArguments,
) -> Result<Report, Failure> {
    let began = Instant::now();
    let filled = append_history(target, &bench.history).await?;
    let rate = filled as f64 / began.elapsed().as_secs_f64();
    let before = target.observer.observe().await;
    let cluster = target.spawned.as_mut().expect("restart needs --spawn");
    let nodes = cluster.nodes.len();
    let bar = progress::bar(bench.common.runs.into(), "restart");
    let mut times_ms = Vec::new();
    for number in 0..usize::from(bench.common.runs) {
        let position = number % nodes;
        cluster.kill(position)?;
        cluster.restart(position)?;
        times_ms.push(cluster.wait_ready().await?.as_secs_f64() * 1e3);
        bar.inc(1);
    }
    bar.finish_and_clear();
    let [median, _, max] = spread(times_ms);
    let mut figures = Figures::from([
        ("filled", rate),
        ("ready_median", median),
        ("ready_max", max),
    ]);
    figures.extend(before.largest_log().map(|bytes| ("log", bytes)));
    figures.extend(before.largest_memory().map(|bytes| ("memory", bytes)));
    let mut report = Report::default();
    report.add(figures);
    Ok(report)
}

/// Appends at least the requested number of events, as fast as possible. Returns the actual
/// number.
async fn append_history(target: &Target, history: &HistoryArguments) -> Result<u64, Failure> {
    let (hunts, _) = target.create_hunts(1, 0).await?;
    let client = target.client()?;
    let batch = most_in_a_batch(history.event_bytes).min(FILL_BATCH);
    let payloads = |hunts| Payloads::new(hunts, 0, batch, history.event_bytes, None);
    let payloads = Vec::from_iter(hunts.into_iter().map(payloads));
    let requests = history.events.div_ceil(batch.into());
    let next = AtomicU64::new(0);
    let bar = progress::bar(requests * u64::from(batch), "fill");
    let mut producers = Vec::new();
    for session in 0..FILL_SESSIONS {
        let name = format!("{}-fill-{session}", target.name);
        producers.push(client.session(&name).await?);
    }
    let callers = (0..FILL_SESSIONS * FILL_IN_FLIGHT).map(async |caller| {
        let session = caller % FILL_SESSIONS;
        loop {
            let request = next.fetch_add(1, Ordering::Relaxed);
            if request >= requests {
                return Ok::<_, Failure>(());
            }
            let turn = usize::try_from(request % payloads.len() as u64).expect("below a length");
            let events = payloads[turn].batch(request, session, Duration::ZERO);
            producers[session].append_batch(events).await?.await?;
            bar.inc(batch.into());
        }
    });
    try_join_all(callers).await?;
    bar.finish_and_clear();
    Ok(requests * u64::from(batch))
}
