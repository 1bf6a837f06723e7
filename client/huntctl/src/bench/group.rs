//! Benchmark of a group: its workers consume a backlog, or follow a steady load.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use huntlog_client::limits::IN_FLIGHT_BATCHES_PER_SESSION;
use huntlog_client::{Delivery, Done, NotDone, Notice, WorkerOptions, event, proto};
use tokio::sync::Notify;
use tokio::task::JoinSet;

use super::args::GroupArguments;
use super::figures::{Figures, GROUPS, add_latencies, spread};
use super::payload::{Payloads, due_of};
use super::report::Report;
use super::target::Target;
use super::workers::{Workers, with_groups};
use crate::failure::Failure;
use crate::run::latency::Latencies;
use crate::run::lock::lock;

/// The events in a request of the load.
const BATCH: u16 = 128;
/// The longest time without progress.
const TIMEOUT: Duration = Duration::from_secs(30);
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
    fn handle(&self, bench: &GroupArguments, delivery: &Delivery) -> Result<Done, NotDone> {
        let Some(first) = delivery
            .events
            .first()
            .filter(|_| !is_failing(bench, &delivery.receipt.player))
        else {
            return Err(NotDone::retry("this key fails forever"));
        };
        if bench.kills > 0 || bench.rate.is_some() {
            let (mut seen, now) = (lock(&self.seen), Instant::now());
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
    async fn wait_for(&self, count: u64) -> Result<(), Failure> {
        while self.confirmed.load(Relaxed) < count {
            let stuck =
                |_| Failure::Unavailable("the workers have settled nothing for 30 s".to_owned());
            tokio::time::timeout(TIMEOUT, self.progress.notified())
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
    ) -> Result<huntlog_client::Ticket<huntlog_client::Appended>, Failure> {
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
    ) -> Result<Latencies, Failure> {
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

pub(super) async fn run(target: &mut Target, bench: &GroupArguments) -> Result<Report, Failure> {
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
        // Group 0 is measured, and the others are idle.
        let numbers = u16::from(bench.workers == 0)..=bench.idle_groups;
        let groups = Vec::from_iter(numbers.map(|number| {
            let name = format!("{}-{run}-{number}", target.name);
            (name, policy(bench, number > 0))
        }));
        let measuring = measure(target, bench, &mut load, &groups);
        report.add(with_groups(&client, &groups, measuring).await?);
    }
    Ok(report)
}

/// Returns the policy of the group that is measured, or of one on a kind of event that does not occur.
fn policy(bench: &GroupArguments, is_idle: bool) -> proto::GroupPolicy {
    let mut filter = proto::Filter::default();
    match is_idle {
        true => filter.effects.push(proto::EffectType::HuntWon.into()),
        false => filter.players.extend(super::payload::players(PLAYERS)),
    }
    let ordering = match bench.failing {
        Some(_) => proto::KeyOrdering::Player,
        None => proto::KeyOrdering::Hunt,
    };
    proto::GroupPolicy {
        filter: Some(filter),
        ordering: ordering.into(),
        max_deliveries: Some(0),
        max_in_flight: bench.credit,
        key_batch: bench.key_batch,
        ..Default::default()
    }
}

async fn measure(
    target: &mut Target,
    bench: &GroupArguments,
    load: &mut Load,
    groups: &[(String, proto::GroupPolicy)],
) -> Result<Figures, Failure> {
    load.healthy = 0;
    if bench.rate.is_none() {
        let mut tickets = VecDeque::new();
        for _ in 0..bench.events.div_ceil(BATCH.into()) {
            tickets.push_back(load.append(bench, Duration::ZERO).await?);
            // The deadlines of further batches would run while they wait in the client.
            if tickets.len() >= IN_FLIGHT_BATCHES_PER_SESSION {
                tickets.pop_front().expect("it is not empty").await?;
            }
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
    let workers = start_workers(target, bench, groups, &tally)?;
    let mut figures = Figures::new();
    let consume = async {
        match bench.rate {
            Some(rate) => {
                let (times_us, ()) = tokio::try_join!(
                    load.keep_up(bench, rate, &tally),
                    kill_leaders(target, bench, &tally, &mut figures)
                )?;
                add_latencies(&mut figures, GROUPS, "", &times_us);
            }
            None => kill_leaders(target, bench, &tally, &mut figures).await?,
        }
        let expected = if bench.workers == 0 { 0 } else { load.healthy };
        tally.wait_for(expected).await?;
        Ok((origin.elapsed(), target.observer.since(before).await))
    };
    let (took, usages) = workers.beside(consume).await?;

    let settled = tally.confirmed.load(Relaxed) as f64 / took.as_secs_f64();
    figures.insert("settled", settled);
    add_latencies(
        &mut figures,
        GROUPS,
        "delivery_",
        &lock(&tally.seen).delivery_us,
    );
    if bench.kills == 0 {
        usages.add_to(&mut figures, load.healthy);
    }
    Ok(figures)
}

/// Starts the workers of the first group, each with connections of its own, and one worker for each
/// of the other groups.
fn start_workers(
    target: &Target,
    bench: &GroupArguments,
    groups: &[(String, proto::GroupPolicy)],
    tally: &Arc<Tally>,
) -> Result<Workers, Failure> {
    let (mut workers, idle_client) = (Workers::default(), target.neighbour()?);
    let mut clients = Vec::new();
    for _ in 0..bench.workers {
        clients.push((target.neighbour()?, &groups[0].0));
    }
    let idle = &groups[usize::from(bench.workers > 0)..];
    clients.extend(idle.iter().map(|(name, _)| (idle_client.clone(), name)));
    for (client, group) in clients {
        let options = WorkerOptions {
            concurrency: bench.credit as usize,
            credit: Some(bench.credit),
            ..WorkerOptions::default()
        };
        // The number of events of each delivery that is done and not confirmed yet.
        let sizes = Arc::new(Mutex::new(HashMap::new()));
        let (counted, known) = (tally.clone(), sizes.clone());
        let worker = workers.worker(&client, group, options);
        let worker = worker.observe(move |partition, notice| {
            if let Notice::Confirmed(settlement) = notice
                && let (proto::SettlementOutcome::Done, Some(receipt)) =
                    (settlement.outcome(), &settlement.receipt)
            {
                let events = match receipt.first_offset == receipt.last_offset {
                    true => Some(1),
                    false => lock(&known).remove(&(partition, receipt.last_offset)),
                };
                counted.confirmed.fetch_add(events.unwrap_or(0), Relaxed);
                counted.progress.notify_one();
            }
        });
        let (tally, bench) = (tally.clone(), bench.clone());
        workers.spawn(worker.run(move |delivery: Delivery| {
            if let [_, .., last] = &delivery.events[..] {
                lock(&sizes).insert((last.partition, last.offset), delivery.events.len() as u64);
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
) -> Result<(), Failure> {
    if bench.kills == 0 {
        return Ok(());
    }
    let (mut pauses_ms, mut beyond_ms) = (Vec::new(), Vec::new());
    let name = format!("{}-probe", target.name);
    let probe = target.client()?.at(0).session(&name).await?;
    let count = target.layout.original;
    let hunt = (0..)
        .map(|number| format!("probe-{number}"))
        .find(|id| huntlog_client::partition_of(id, count) == 0);
    let nothing = event::custom(&hunt.expect("every partition has slots"), "", "probe", "");
    let cluster = target.spawned.as_mut().expect("--kills needs --spawn");
    for _ in 0..bench.kills {
        cluster.wait_ready().await?;
        let victim = cluster.even_leaders(&target.options).await?[0];
        tally
            .wait_for(tally.confirmed.load(Relaxed) + 2_000)
            .await?;
        probe.append(nothing.clone()).await?.await?;
        lock(&tally.seen).begun[0].1 = Duration::ZERO;
        let killed = Instant::now();
        cluster.kill(victim)?;
        probe.append(nothing.clone()).await?.await?;
        let failover = killed.elapsed();
        while lock(&tally.seen).begun[0].0 < killed + PAUSE_MIN {
            tally.wait_for(tally.confirmed.load(Relaxed) + 1).await?;
        }
        let pause_ms = lock(&tally.seen).begun[0].1.as_secs_f64() * 1e3;
        pauses_ms.push(pause_ms);
        beyond_ms.push(pause_ms - failover.as_secs_f64() * 1e3);
        cluster.restart(victim)?;
    }
    cluster.wait_ready().await?;
    let [median, _, max] = spread(pauses_ms);
    figures.extend([("pause_median", median), ("pause_max", max)]);
    let [median, _, max] = spread(beyond_ms);
    figures.insert("beyond_failover_median", median);
    figures.insert("beyond_failover_max", max);
    figures.insert("redelivered", lock(&tally.seen).redelivered as f64);
    Ok(())
}
