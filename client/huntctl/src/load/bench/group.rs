//! Benchmark of a group: its workers consume a backlog, or follow a steady load.

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use huntlog_client::proto::log_position::Position;
use huntlog_client::{Client, Delivery, Done, NotDone, Notice, WorkerOptions, event, proto};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

use super::args::GroupArguments;
use super::figures::{Figures, median};
use super::observe::Usages;
use super::payload::{Payloads, due_of};
use super::report::{Report, RunReport};
use super::target::{NEIGHBOURS, Target};
use crate::load::error::LoadError;
use crate::load::latency::Latencies;

/// The events in a request of the load.
const BATCH: u16 = 128;
/// The longest time without progress.
const PATIENCE: Duration = Duration::from_secs(30);
/// A shorter wait for the next handler is not taken for a pause.
const PAUSE_MIN: Duration = Duration::from_millis(50);

/// The counts and times that the handlers of one run take.
struct Tally {
    origin: Instant,
    /// The number of events of healthy keys that are confirmed as done.
    confirmed: AtomicU64,
    progress: Notify,
    is_measuring: AtomicBool,
    seen: Mutex<Seen>,
}

struct Seen {
    /// The events that have been handled, by partition and offset; kept only if leaders are killed.
    handled: HashSet<(u32, u64)>,
    redelivered: u64,
    delivery_us: Latencies,
    /// For each partition: when its last handler began, and the longest pause since the last kill.
    begun: Vec<(Instant, Duration)>,
}

impl Tally {
    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn handle(&self, bench: &GroupArguments, delivery: &Delivery) -> Result<Done, NotDone> {
        let Some(first) = delivery
            .events
            .first()
            .filter(|_| !is_failing(bench, &delivery.receipt.player))
        else {
            return Err(NotDone::retry("this key fails forever"));
        };
        if bench.kills > 0 || bench.rate.is_some() {
            let (mut seen, now) = (self.seen(), Instant::now());
            let (last, longest) = &mut seen.begun[first.partition as usize];
            *longest = (now - std::mem::replace(last, now)).max(*longest);
            for event in &delivery.events {
                if bench.kills > 0 && !seen.handled.insert((event.partition, event.offset)) {
                    seen.redelivered += 1;
                }
                if let Some(due) = due_of(0, event).filter(|_| self.is_measuring.load(Relaxed)) {
                    seen.delivery_us
                        .record((now - self.origin).saturating_sub(due));
                }
            }
        }
        let effect = |_| {
            event::custom(
                &delivery.receipt.hunt,
                EFFECT_PLAYER,
                "effect",
                "x".repeat(bench.event_bytes as usize),
            )
        };
        Ok(Done::appending(
            delivery.events.iter().filter(|_| bench.append).map(effect),
        ))
    }

    /// Waits until `count` events are confirmed.
    async fn wait_for(&self, count: u64) -> Result<(), LoadError> {
        while self.confirmed.load(Relaxed) < count {
            let stuck =
                |_| LoadError::Unavailable("the workers have settled nothing for 30 s".to_owned());
            tokio::time::timeout(PATIENCE, self.progress.notified())
                .await
                .map_err(stuck)?;
        }
        Ok(())
    }
}

/// The player of the handlers' own events, which the group's filter leaves out.
const EFFECT_PLAYER: &str = "handler";
/// The players of each hunt. With `--failing`, each is a key.
const PLAYERS: u32 = 20;

fn is_failing(bench: &GroupArguments, player: &str) -> bool {
    let number = player
        .rsplit('-')
        .next()
        .and_then(|number| number.parse::<u32>().ok());
    number.is_some_and(|number| number * 100 < u32::from(bench.failing.unwrap_or(0)) * PLAYERS)
}

/// The writer of the events that the group consumes.
struct Load {
    producers: Vec<(huntlog_client::Producer, Payloads)>,
    requests: u64,
    /// The number of events of healthy keys that were appended.
    healthy: u64,
}

impl Load {
    async fn append(
        &mut self,
        bench: &GroupArguments,
        due: Duration,
    ) -> Result<huntlog_client::Ticket<huntlog_client::Appended>, LoadError> {
        let count = self.producers.len() as u64;
        let (producer, payloads) =
            &self.producers[usize::try_from(self.requests % count).expect("below a length")];
        let request = self.requests / count;
        // Each request begins with the hunt after the last one's, and is of the next player.
        let events = payloads.batch(
            request * u64::from(bench.batch()),
            usize::try_from(request).unwrap_or(0),
            due,
        );
        self.requests += 1;
        self.healthy += events
            .iter()
            .filter(|event| !is_failing(bench, &event.player))
            .count() as u64;
        Ok(producer.append_batch(events).await?)
    }

    /// Appends at a steady rate, and returns the times of the acknowledgements.
    async fn keep_up(
        &mut self,
        bench: &GroupArguments,
        rate: u64,
        tally: &Tally,
    ) -> Result<Latencies, LoadError> {
        let mut times_us = Latencies::default();
        let step = Duration::from_secs_f64(f64::from(bench.batch()) / rate as f64);
        let (began, mut tickets) = (Instant::now(), JoinSet::new());
        let mut due = began;
        while due < began + WARM_UP + bench.duration {
            tokio::time::sleep_until(due.into()).await;
            let is_measured = due >= began + WARM_UP;
            tally.is_measuring.store(is_measured, Relaxed);
            let ticket = self.append(bench, due - tally.origin).await?;
            tickets.spawn(async move { ticket.await.map(|_| is_measured.then(|| due.elapsed())) });
            due += step;
            while let Some(Ok(answered)) = tickets.try_join_next() {
                answered?.inspect(|took| times_us.record(*took));
            }
        }
        tickets
            .join_all()
            .await
            .into_iter()
            .try_for_each(|answered| answered.map(drop))?;
        Ok(times_us)
    }
}

const WARM_UP: Duration = Duration::from_secs(2);

impl GroupArguments {
    /// Returns the number of events in a request: one for a slow load, as players send them.
    fn batch(&self) -> u16 {
        if self.rate.is_some_and(|rate| rate <= 10_000) {
            1
        } else {
            BATCH
        }
    }
}

pub(super) async fn run(target: &mut Target, bench: &GroupArguments) -> Result<Report, LoadError> {
    let (hunts, _) = target.create_hunts(bench.hunts, 0).await?;
    let client = target.client()?;
    let mut load = Load {
        producers: Vec::new(),
        requests: 0,
        healthy: 0,
    };
    for (partition, hunts) in target.partitions.iter().copied().zip(hunts) {
        let producer = client.at(partition).session(&target.name).await?;
        load.producers.push((
            producer,
            Payloads::new(hunts, PLAYERS, bench.batch(), bench.event_bytes, Some(0)),
        ));
    }
    let mut report = Report::default();
    for run in 0..bench.common.runs {
        let names = Vec::from_iter(
            (0..=bench.idle_groups).map(|number| format!("{}-{run}-{number}", target.name)),
        );
        let measured = measure(target, bench, &client, &mut load, &names).await;
        for group in names {
            client
                .delete_group(proto::DeleteGroupRequest {
                    group,
                    partitions: Vec::new(),
                })
                .await?;
        }
        report.runs.push(RunReport {
            figures: measured?,
            ..RunReport::default()
        });
    }
    Ok(report)
}

/// Creates the group that is measured, or one on a kind of event that does not occur.
async fn create_group(
    client: &Client,
    bench: &GroupArguments,
    name: &str,
    is_idle: bool,
) -> Result<(), LoadError> {
    let filter = match is_idle {
        true => proto::Filter {
            effects: vec![proto::EffectType::HuntWon.into()],
            ..Default::default()
        },
        false => proto::Filter {
            players: super::payload::players(PLAYERS).collect(),
            ..Default::default()
        },
    };
    let policy = proto::GroupPolicy {
        filter: Some(filter),
        ordering: if bench.failing.is_some() {
            proto::KeyOrdering::Player
        } else {
            proto::KeyOrdering::Hunt
        }
        .into(),
        max_deliveries: Some(0),
        max_in_flight: bench.credit,
        key_batch: bench.key_batch,
        ..Default::default()
    };
    let start = Some(proto::LogPosition {
        position: Some(Position::End(())),
    });
    client
        .create_group(proto::CreateGroupRequest {
            group: name.to_owned(),
            policy: Some(policy),
            start,
            partitions: Vec::new(),
        })
        .await?;
    Ok(())
}

async fn measure(
    target: &mut Target,
    bench: &GroupArguments,
    client: &Client,
    load: &mut Load,
    names: &[String],
) -> Result<Figures, LoadError> {
    for (number, name) in names
        .iter()
        .enumerate()
        .skip(usize::from(bench.workers == 0))
    {
        create_group(client, bench, name, number > 0).await?;
    }
    load.healthy = 0;
    if bench.rate.is_none() {
        let mut tickets = Vec::new();
        for _ in 0..bench.events.div_ceil(BATCH.into()) {
            tickets.push(load.append(bench, Duration::ZERO).await?);
        }
        futures::future::try_join_all(tickets).await?;
    }

    let origin = Instant::now();
    let tally = Arc::new(Tally {
        origin,
        confirmed: AtomicU64::new(0),
        progress: Notify::new(),
        is_measuring: AtomicBool::new(false),
        seen: Mutex::new(Seen {
            handled: HashSet::new(),
            redelivered: 0,
            delivery_us: Latencies::default(),
            begun: vec![(origin, Duration::ZERO); huntlog_client::limits::PARTITIONS as usize],
        }),
    });
    let before = target.observer.observe().await;
    let (stop, stopped) = watch::channel(());
    let mut workers = start_workers(target, bench, names, &tally, &stopped)?;
    let mut figures = Figures::new();
    let consume = async {
        match bench.rate {
            Some(rate) => {
                let (times_us, ()) = tokio::try_join!(
                    load.keep_up(bench, rate, &tally),
                    kill_leaders(target, bench, &tally, &mut figures)
                )?;
                add_percentiles(&mut figures, ["p50", "p99"], &times_us);
            }
            None => kill_leaders(target, bench, &tally, &mut figures).await?,
        }
        tally
            .wait_for(if bench.workers == 0 { 0 } else { load.healthy })
            .await
    };
    tokio::select! {
        consumed = consume => consumed?,
        Some(Ok(Err(error))) = workers.join_next() => return Err(error.into()),
    }
    let (took, after) = (origin.elapsed(), target.observer.observe().await);
    drop(stop);
    workers.join_all().await;

    figures.insert(
        "settled",
        tally.confirmed.load(Relaxed) as f64 / took.as_secs_f64(),
    );
    add_percentiles(
        &mut figures,
        ["delivery_p50", "delivery_p99"],
        &tally.seen().delivery_us,
    );
    if bench.kills == 0 {
        Usages {
            before: &before,
            after: &after,
            events: load.healthy,
        }
        .add_to(&mut figures);
    }
    Ok(figures)
}

pub(super) fn add_percentiles(
    figures: &mut Figures,
    names: [&'static str; 2],
    times_us: &Latencies,
) {
    let values = [0.5, 0.99].map(|quantile| times_us.value_at_quantile(quantile) as f64 / 1e3);
    figures.extend(
        names
            .into_iter()
            .zip(values)
            .filter(|_| !times_us.is_empty()),
    );
}

/// Starts the workers of the first group, each with connections of its own, and one worker for each
/// of the other groups.
fn start_workers(
    target: &Target,
    bench: &GroupArguments,
    names: &[String],
    tally: &Arc<Tally>,
    stopped: &watch::Receiver<()>,
) -> Result<JoinSet<Result<(), huntlog_client::CallError>>, LoadError> {
    let _entered = NEIGHBOURS.enter();
    let (mut workers, idle_client) = (JoinSet::new(), target.client()?);
    let groups = std::iter::repeat_n(&names[0], bench.workers.into()).chain(&names[1..]);
    for group in groups {
        let client = if *group == names[0] {
            target.client()?
        } else {
            idle_client.clone()
        };
        let options = WorkerOptions {
            concurrency: bench.credit as usize,
            credit: Some(bench.credit),
            ..WorkerOptions::default()
        };
        // The number of events of each delivery that is done and not confirmed yet.
        let sizes = Arc::new(Mutex::new(std::collections::HashMap::new()));
        let (mut stopped, counted, known) = (stopped.clone(), tally.clone(), sizes.clone());
        let worker = client
            .worker(group, options)
            .until(async move { _ = stopped.changed().await });
        let worker = worker.observe(move |partition, notice| {
            if let Notice::Confirmed(settlement) = notice
                && let (proto::SettlementOutcome::Done, Some(receipt)) =
                    (settlement.outcome(), &settlement.receipt)
            {
                let size = || {
                    known
                        .lock()
                        .unwrap_or_else(PoisonError::into_inner)
                        .remove(&(partition, receipt.last_offset))
                };
                let events = if receipt.first_offset == receipt.last_offset {
                    Some(1)
                } else {
                    size()
                };
                counted.confirmed.fetch_add(events.unwrap_or(0), Relaxed);
                counted.progress.notify_one();
            }
        });
        let (tally, bench) = (tally.clone(), bench.clone());
        workers.spawn(worker.run(move |delivery: Delivery| {
            if let [_, .., last] = &delivery.events[..] {
                let mut sizes = sizes.lock().unwrap_or_else(PoisonError::into_inner);
                sizes.insert((last.partition, last.offset), delivery.events.len() as u64);
            }
            std::future::ready(tally.handle(&bench, &delivery))
        }));
    }
    Ok(workers)
}

/// Kills the leader of partition 0 again and again. Compares the longest time without a handler
/// with the time until an append is acknowledged, in the same failover.
async fn kill_leaders(
    target: &mut Target,
    bench: &GroupArguments,
    tally: &Tally,
    figures: &mut Figures,
) -> Result<(), LoadError> {
    let (mut pauses_ms, mut beyond_ms, options) = (Vec::new(), Vec::new(), target.options.clone());
    let probe = match bench.kills {
        0 => return Ok(()),
        _ => {
            target
                .client()?
                .at(0)
                .session(&format!("{}-probe", target.name))
                .await?
        }
    };
    let count = target.layout.original;
    let hunt = (0..)
        .map(|number| format!("probe-{number}"))
        .find(|id| huntlog_client::partition_of(id, count) == 0);
    let nothing = event::custom(&hunt.expect("every partition has slots"), "", "probe", "");
    let cluster = target.spawned.as_mut().expect("--kills needs --spawn");
    for _ in 0..bench.kills {
        cluster.wait_ready().await?;
        let victim = cluster.even_leaders(&options).await?[0];
        tally
            .wait_for(tally.confirmed.load(Relaxed) + 2_000)
            .await?;
        probe.append(nothing.clone()).await?.await?;
        tally.seen().begun[0].1 = Duration::ZERO;
        let killed = Instant::now();
        cluster.kill(victim)?;
        probe.append(nothing.clone()).await?.await?;
        let failover = killed.elapsed();
        while tally.seen().begun[0].0 < killed + PAUSE_MIN {
            tally.wait_for(tally.confirmed.load(Relaxed) + 1).await?;
        }
        let pause_ms = tally.seen().begun[0].1.as_secs_f64() * 1e3;
        pauses_ms.push(pause_ms);
        beyond_ms.push(pause_ms - failover.as_secs_f64() * 1e3);
        cluster.restart(victim)?;
    }
    cluster.wait_ready().await?;
    for (names, mut times_ms) in [
        (["pause_median", "pause_max"], pauses_ms),
        (["beyond_failover_median", "beyond_failover_max"], beyond_ms),
    ] {
        times_ms.sort_by(f64::total_cmp);
        figures.extend(
            names
                .into_iter()
                .zip([median(&times_ms), times_ms[times_ms.len() - 1]]),
        );
    }
    figures.insert("redelivered", tally.seen().redelivered as f64);
    Ok(())
}
