//! Runs the load of a whole hunt: several kinds of events, with their subscribers and groups.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use huntlog_client::{Done, WorkerOptions, proto};
use tokio::time::sleep_until;

use super::args::LoadArguments;
use super::figures::Figures;
use super::load::Load;
use super::payload::Payloads;
use super::recorder::{Offsets, Recorder, Window, raise_offsets};
use super::subscribers::Subscribers;
use super::target::Target;
use super::workers::{Workers, with_groups};
use crate::capacity::{EventKind, Group, HuntLoad};
use crate::exposition::Exposition;
use crate::failure::Failure;
use crate::run::latency::Latencies;

/// The most hunts of a run. A group's filter has to name them all.
pub(super) const HUNTS_MAX: usize = 128;
/// The most names of players in a hunt.
const PLAYERS_MAX: usize = 100_000;
/// The requests per second for which a session is opened. It can have 32 in flight.
const REQUESTS_PER_SESSION: f64 = 250.0;
/// The share of a load that has to be done for a cluster to count as carrying it.
const CARRIED: f64 = 0.96;

/// The hunts of a run: for each kind of event, those in each partition. Filters cannot tell custom
/// events apart, so each kind has hunts of its own.
pub(super) struct Hunts(Vec<Vec<Vec<String>>>);

impl Hunts {
    pub(super) async fn create(
        target: &Target,
        kinds: usize,
        per_partition: usize,
    ) -> Result<Self, Failure> {
        let count = kinds * per_partition * target.partitions.len();
        let (created, _) = target
            .create_hunts(u32::try_from(count).expect("a few thousand at most"), 0)
            .await?;
        let of_kind = |kind: usize| {
            Vec::from_iter(
                created
                    .iter()
                    .map(|it| it[kind * per_partition..][..per_partition].to_vec()),
            )
        };
        Ok(Self((0..kinds).map(of_kind).collect()))
    }

    fn filter(&self, kinds: &[usize]) -> Option<proto::Filter> {
        let hunts = kinds
            .iter()
            .flat_map(|kind| self.0[*kind].concat())
            .collect();
        Some(proto::Filter {
            hunts,
            ..Default::default()
        })
    }
}

/// How a load is run.
#[derive(Debug, Clone, Copy)]
pub(super) struct Step {
    /// The multiple of the peak; `None` for as much as the cluster takes.
    pub multiple: Option<f64>,
    pub duration: Duration,
    /// Whether to kill the leader of partition 0 half way. Resources are then measured until that.
    pub kills_leader: bool,
}

/// The counts of a group's handlers.
#[derive(Debug, Default)]
struct Handled {
    events: AtomicU64,
    busy_us: AtomicU64,
}

/// The counts of a step at one moment.
struct Counts {
    at: Instant,
    /// The acknowledged events of each kind.
    events: Vec<u64>,
    /// The fields of each group's [`Handled`].
    handled: Vec<[u64; 2]>,
}

pub(super) struct Measured {
    /// The acknowledged events per second of each kind, while resources were measured.
    pub rates: Vec<f64>,
    /// The same of all kinds, in the whole step.
    pub rate: f64,
    /// For each group: the events that it handled per second, and the busy share of its handlers.
    pub groups: Vec<(f64, f64)>,
    /// Whether the appends and the subscribers kept up with the load.
    pub is_carried: bool,
    /// The position of a group that fell behind the appends.
    pub lagging_group: Option<usize>,
    pub latencies_us: Latencies,
    pub errors: u64,
    /// The time for which resources were measured.
    pub seconds: f64,
    /// The increase of each node's metrics in that time.
    pub nodes: Vec<Exposition>,
    pub generator_cpu_seconds: f64,
    pub memory_bytes: f64,
}

impl Measured {
    /// Returns the increase of a metric per second, in all nodes together.
    pub(super) fn total(&self, metric: &str) -> f64 {
        self.nodes
            .iter()
            .map(|node| node.value(metric))
            .sum::<f64>()
            / self.seconds
    }
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "rates are bounded, and casts saturate"
)]
fn arguments_of(kind: &EventKind, rate: Option<f64>, partitions: usize) -> LoadArguments {
    let sessions = match rate {
        Some(rate) => {
            (rate / f64::from(kind.batch) / REQUESTS_PER_SESSION).clamp(1.0, 1_024.0) as usize
        }
        // At least 2,000 events are in flight, and enough requests for a queue at the leader.
        None => (64 / usize::from(kind.batch)).max(4),
    };
    LoadArguments {
        batch: kind.batch,
        sessions: sessions.next_multiple_of(partitions) as u32,
        in_flight: Some(32),
        ..LoadArguments::default()
    }
}

/// Runs `load` on `hunts`, and measures it after a warm-up.
pub(super) async fn run(
    target: &mut Target,
    hunts: &Hunts,
    load: &HuntLoad,
    step: Step,
) -> Result<Measured, Failure> {
    let client = target.client()?;
    let groups = Vec::from_iter(load.groups.iter().enumerate().map(|(number, group)| {
        let ordering = match group.is_by_hunt {
            true => proto::KeyOrdering::Hunt,
            false => proto::KeyOrdering::Player,
        };
        let policy = proto::GroupPolicy {
            filter: hunts.filter(&group.kinds),
            ordering: ordering.into(),
            max_in_flight: 2 * group.concurrency,
            ..Default::default()
        };
        (format!("{}-{number}", target.name), policy)
    }));
    let measuring = async {
        let (mut workers, mut handled) = (Workers::default(), Vec::new());
        for (group, (name, _)) in load.groups.iter().zip(&groups) {
            handled.push(start_workers(target, group, name, &mut workers)?);
        }
        let measuring = measure(target, hunts, load, step, &handled);
        workers.beside(measuring).await
    };
    with_groups(&client, &groups, measuring).await
}

/// Starts workers whose handlers only wait.
fn start_workers(
    target: &Target,
    group: &Group,
    name: &str,
    workers: &mut Workers,
) -> Result<Arc<Handled>, Failure> {
    let (handled, time) = (Arc::<Handled>::default(), group.handler);
    for _ in 0..group.workers.unwrap_or(1) {
        let options = WorkerOptions {
            concurrency: group.concurrency as usize,
            handler_timeout: WorkerOptions::default()
                .handler_timeout
                .saturating_add(time),
            ..WorkerOptions::default()
        };
        let (stopping, handled) = (workers.stop.subscribe(), handled.clone());
        let worker = workers.worker(&target.neighbour()?, name, options);
        workers.spawn(worker.run(move |_| {
            let (handled, mut stopping, began) =
                (handled.clone(), stopping.clone(), Instant::now());
            async move {
                if !time.is_zero() {
                    _ = tokio::time::timeout(time, stopping.changed()).await;
                }
                let took_us = u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX);
                handled.busy_us.fetch_add(took_us, Relaxed);
                handled.events.fetch_add(1, Relaxed);
                Ok(Done::appending([]))
            }
        }));
    }
    Ok(handled)
}

async fn measure(
    target: &mut Target,
    hunts: &Hunts,
    load: &HuntLoad,
    step: Step,
    handled: &[Arc<Handled>],
) -> Result<Measured, Failure> {
    let mut loads = Vec::new();
    for (number, kind) in load.kinds.iter().enumerate() {
        let rate = step.multiple.map(|multiple| kind.peak * multiple);
        let arguments = arguments_of(kind, rate, target.partitions.len());
        let mut appender =
            Load::open(target, &format!("{}-{number}", target.name), &arguments).await?;
        appender.rate = rate;
        loads.push(appender);
    }
    let victim = match target.spawned.as_mut().filter(|_| step.kills_leader) {
        Some(cluster) => Some(cluster.even_leaders(&target.options).await?[0]),
        None => None,
    };
    // Subscriptions have begun after a second at most, and the first handlers have to finish.
    let has_subscribers = load.kinds.iter().any(|kind| kind.subscribers > 0);
    let origin = Instant::now() + Duration::from_secs(has_subscribers.into());
    let slowest = load.groups.iter().map(|it| it.handler).max();
    let warm_up = (step.duration / 4).min(Duration::from_secs(2)) + slowest.unwrap_or_default();
    let window = Window::new(origin, warm_up, step.duration);
    let subscribing = load.kinds.iter().enumerate().map(|(number, kind)| {
        Subscribers::start(kind.subscribers, target, hunts.filter(&[number]), 0, window)
    });
    let subscribers = try_join_all(subscribing).await?;

    let recorders = Vec::from_iter(loads.iter().map(|_| Arc::new(Recorder::new(window, false))));
    let appending = loads.iter().enumerate().map(|(number, appender)| {
        let (kind, hunts) = (&load.kinds[number], &hunts.0[number]);
        let players = (load.players as usize)
            .div_ceil(hunts.concat().len())
            .min(PLAYERS_MAX);
        let players = u32::try_from(players).expect("bounded");
        let payloads =
            |hunts| Payloads::new(hunts, players, kind.batch, kind.bytes, None).by_players();
        let payloads = hunts.iter().cloned().map(payloads).collect();
        appender.run(payloads, recorders[number].clone())
    });
    let counts = || Counts {
        at: Instant::now(),
        events: recorders.iter().map(|it| it.events()).collect(),
        handled: handled
            .iter()
            .map(|it| [&it.events, &it.busy_us].map(|it| it.load(Relaxed)))
            .collect(),
    };
    let observing = async {
        sleep_until(window.start.into()).await;
        let (before, first) = (target.observer.observe().await, counts());
        let observed_for = step.duration / if victim.is_some() { 2 } else { 1 };
        sleep_until((window.start + observed_for).into()).await;
        let (usages, observed) = (target.observer.since(before).await, counts());
        if let Some((cluster, victim)) = target.spawned.as_mut().zip(victim) {
            cluster.kill(victim)?;
        }
        sleep_until(window.end.into()).await;
        Ok::<_, Failure>((usages, [first, observed, counts()]))
    };
    let (_, (usages, [first, observed, last])) =
        futures::try_join!(try_join_all(appending), observing)?;

    // Events count until the window's end, and the metrics arrive a little later.
    let rates_until = |until: &Counts| {
        let counted = window.end.min(until.at).saturating_duration_since(first.at);
        let seconds = counted.as_secs_f64().max(1e-3);
        let counts = until.events.iter().zip(&first.events);
        Vec::from_iter(counts.map(|(after, before)| (after - before) as f64 / seconds))
    };
    let (rates, seconds) = (rates_until(&last), (last.at - first.at).as_secs_f64());
    let (mut groups, mut lagging_group) = (Vec::new(), None);
    // A request or two may fall just outside the window.
    let slack = |kind: &EventKind| 2.0 * f64::from(kind.batch);
    for (number, group) in load.groups.iter().enumerate() {
        let (before, after) = (first.handled[number], last.handled[number]);
        let [rate, busy_us] = [0, 1].map(|it| (after[it] - before[it]) as f64 / seconds);
        let handlers = f64::from(group.workers.unwrap_or(1) * group.concurrency);
        groups.push((rate, busy_us / 1e6 / handlers));
        let slack: f64 = group.kinds.iter().map(|it| slack(&load.kinds[*it])).sum();
        if rate + slack / seconds < CARRIED * group.rate(&rates) {
            lagging_group.get_or_insert(number);
        }
    }
    let (mut is_carried, mut latencies_us, mut errors, mut ends) =
        (true, Latencies::default(), 0, Offsets::new());
    for ((kind, recorder), subscribers) in load.kinds.iter().zip(&recorders).zip(subscribers) {
        let tally = recorder.finish();
        raise_offsets(&mut ends, tally.end_offsets.clone());
        let received = subscribers
            .finish(ends.clone(), &mut Figures::new())
            .await? as f64;
        let due = kind.peak * step.multiple.unwrap_or(0.0) * step.duration.as_secs_f64();
        let least = CARRIED * due - slack(kind);
        is_carried &=
            tally.events as f64 >= least && received >= least * f64::from(kind.subscribers);
        latencies_us.merge(&tally.times_us);
        errors += tally.errors.values().sum::<u64>();
    }
    Ok(Measured {
        rates: rates_until(&observed),
        rate: rates.iter().sum(),
        groups,
        is_carried,
        lagging_group,
        latencies_us,
        errors,
        seconds: (observed.at - first.at).as_secs_f64(),
        nodes: usages.increases(),
        generator_cpu_seconds: usages.generator_cpu_seconds(),
        memory_bytes: usages.after.largest_memory().unwrap_or_default(),
    })
}
