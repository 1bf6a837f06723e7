//! Benchmark of failovers: leaders are killed or frozen while a writer appends in each partition.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use huntlog_client::Producer;
use rand::RngExt;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use super::args::FailoverArguments;
use super::check::{Acknowledged, Findings};
use super::figures::spread;
use super::load::AFTER_FAILURE;
use super::payload::Payloads;
use super::recorder::{Recorder, Window};
use super::report::{Report, RunReport};
use super::target::Target;
use crate::failure::Failure;
use crate::nodes::only;
use crate::progress;
use crate::run::lock::lock;

/// The longest wait for the next acknowledgement.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The pause between the recovery of all nodes and the next kill: long enough to write
/// some events. Its length is random, so that kills come at any point between heartbeats.
const BETWEEN_MS: std::ops::Range<u64> = 200..700;

/// The writer's measurement window: a day, so that it covers the whole benchmark.
const WINDOW: Duration = Duration::from_hours(24);

/// A watch for the first acknowledgement of a request sent after a kill. Earlier requests do
/// not count, because the old leader may have answered them.
#[derive(Default)]
struct Watch(Mutex<Option<(Instant, oneshot::Sender<Instant>)>>);

impl Watch {
    fn arm(&self, killed: Instant) -> oneshot::Receiver<Instant> {
        let (sender, receiver) = oneshot::channel();
        *lock(&self.0) = Some((killed, sender));
        receiver
    }

    fn acknowledged(&self, sent: Instant) {
        let mut armed = lock(&self.0);
        if let Some((_, done)) = armed.take_if(|(killed, _)| sent > *killed) {
            let _ = done.send(Instant::now());
        }
    }
}

struct Writer {
    producer: Producer,
    payloads: Payloads,
    watch: Watch,
    /// The longest append that has ended since the last kill.
    longest_us: AtomicU64,
    stop: AtomicBool,
}

impl Writer {
    /// Appends one request after the other, until told to stop.
    async fn write(self: Arc<Self>, session: usize, recorder: Arc<Recorder>) {
        let mut request = 0;
        while !self.stop.load(Ordering::Relaxed) {
            let began = Instant::now();
            let events = self.payloads.batch(request, 0, Duration::ZERO);
            request += 1;
            let result = async { self.producer.append_batch(events).await?.await }.await;
            recorder.answered(session, began, &result);
            let took_us = u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX);
            self.longest_us.fetch_max(took_us, Ordering::Relaxed);
            match result {
                Ok(appended) => self.watch.acknowledged(appended.sent_at),
                Err(_) => tokio::time::sleep(AFTER_FAILURE).await,
            }
        }
    }
}

pub(super) async fn run(target: &mut Target, bench: &FailoverArguments) -> Result<Report, Failure> {
    let (hunts, from_offsets) = target.create_hunts(1, 0).await?;
    let client = target.client()?;
    let window = Window::new(Instant::now(), Duration::ZERO, WINDOW);
    let recorder = Arc::new(Recorder::new(window, true));
    let (mut writers, mut tasks) = (Vec::new(), JoinSet::new());
    for (partition, hunts) in target.partitions.iter().copied().zip(hunts) {
        let name = format!("{}-{partition}", target.name);
        let writer = Arc::new(Writer {
            producer: client.at(partition).session(&name).await?,
            payloads: Payloads::new(hunts, 0, bench.batch, bench.event_bytes, None),
            watch: Watch::default(),
            longest_us: AtomicU64::new(0),
            stop: AtomicBool::new(false),
        });
        for _ in 0..bench.in_flight {
            tasks.spawn(Arc::clone(&writer).write(writers.len(), Arc::clone(&recorder)));
        }
        writers.push(writer);
    }
    let bar = progress::bar(bench.kills.into(), "failover");
    let (mut times_ms, mut others_us) = (Vec::new(), None);
    for _ in 0..bench.kills {
        let (recovery, longest_us) = fail_over(target, &writers, bench.freeze).await?;
        times_ms.push(recovery.as_secs_f64() * 1e3);
        others_us = others_us.max(longest_us);
        bar.inc(1);
    }
    bar.finish_and_clear();
    for writer in &writers {
        writer.stop.store(true, Ordering::Relaxed);
    }
    while let Some(ended) = tasks.join_next().await {
        ended.map_err(Failure::task("a writer"))?;
    }
    let mut tally = recorder.finish();
    let sessions = writers.iter().map(|it| it.producer.session().to_owned());
    let mut acknowledged = Acknowledged::new(sessions, bench.batch, from_offsets);
    acknowledged.add(&mut tally);

    // Compare each node's own copy of the log with the acknowledged events.
    let cluster = target.spawned.as_mut().expect("failover needs --spawn");
    cluster.wait_ready().await?;
    let mut found = Findings::default();
    for endpoint in &target.endpoints {
        let node = only(endpoint, &target.options)?;
        acknowledged.compare(&node, &mut found).await?;
    }

    let (mut figures, [median, _, max]) = (tally.figures(&window), spread(times_ms));
    figures.extend([
        ("kills", f64::from(bench.kills)),
        ("acknowledged", tally.events as f64),
        ("recovery_median", median),
        ("recovery_max", max),
        ("lost", found.lost as f64),
        ("duplicated", found.duplicated as f64),
    ]);
    figures.extend(others_us.map(|us| ("others_max", us as f64 / 1e3)));
    Ok(Report {
        runs: vec![RunReport {
            figures,
            errors: tally.errors,
            ..RunReport::default()
        }],
        verified: None,
    })
}

/// Kills or freezes the leader of partition 0, and restarts it once all partitions take appends.
/// Returns the time from the kill until all partitions that the node led had recovered, and the
/// longest append latency in the other partitions, in microseconds.
async fn fail_over(
    target: &mut Target,
    writers: &[Arc<Writer>],
    freezes: bool,
) -> Result<(Duration, Option<u64>), Failure> {
    let cluster = target.spawned.as_mut().expect("failover needs --spawn");
    cluster.wait_ready().await?;
    let leaders = cluster.even_leaders(&target.options).await?;
    let victim = leaders[0];
    let (mut hit, mut others) = (Vec::new(), Vec::new());
    for (writer, leader) in writers.iter().zip(leaders) {
        match leader == victim {
            true => hit.push(&**writer),
            false => others.push(&**writer),
        }
    }
    let pause = rand::rng().random_range(BETWEEN_MS);
    tokio::time::sleep(Duration::from_millis(pause)).await;
    for writer in &others {
        writer.longest_us.store(0, Ordering::Relaxed);
    }
    let before = Instant::now();
    match freezes {
        true => cluster.freeze(victim)?,
        false => cluster.kill(victim)?,
    }
    let recovered = await_acknowledgements(&hit).await?;
    // An append that is still stalled counts as well.
    await_acknowledgements(&others).await?;
    let longest_us = others
        .iter()
        .map(|it| it.longest_us.load(Ordering::Relaxed))
        .max();
    cluster.kill(victim)?;
    cluster.restart(victim)?;
    Ok((recovered - before, longest_us))
}

/// Waits until each writer has an acknowledgement of a request sent from now on. Returns the
/// time of the last.
async fn await_acknowledgements(writers: &[&Writer]) -> Result<Instant, Failure> {
    let now = Instant::now();
    let next = try_join_all(writers.iter().map(|writer| writer.watch.arm(now)));
    let Ok(Ok(times)) = tokio::time::timeout(TIMEOUT, next).await else {
        let words = "nothing was acknowledged within 30 s after the leader failed";
        return Err(Failure::Unavailable(words.to_owned()));
    };
    Ok(times.into_iter().fold(now, Instant::max))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_request_sent_after_the_kill_ends_the_outage() {
        let watch = Watch::default();
        let killed = Instant::now();
        let mut next = watch.arm(killed);
        watch.acknowledged(killed - Duration::from_millis(1));
        assert!(
            next.try_recv().is_err(),
            "it was on its way before the kill"
        );
        watch.acknowledged(killed + Duration::from_millis(1));
        assert!(next.try_recv().expect("answered") >= killed);
    }
}
