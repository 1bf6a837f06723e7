//! Runs the load of a whole hunt: several kinds of events, with their subscribers and groups.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use huntlog_client::proto::log_position::Position;
use huntlog_client::{CallError, Done, WorkerOptions, proto};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::args::LoadArguments;
use super::figures::Figures;
use super::load::{Load, LoadRun};
use super::observe::Usages;
use super::payload::Payloads;
use super::recorder::{Offsets, Recorder, Window, raise_offsets};
use super::subscribers::Subscribers;
use super::target::{NEIGHBOURS, Target};
use crate::exposition::Exposition;
use crate::load::error::LoadError;
use crate::load::latency::Latencies;
use crate::load::plan::{EventKind, Group, HuntLoad};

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
    ) -> Result<Self, LoadError> {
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

/// The result of a step.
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
) -> Result<Measured, LoadError> {
    let client = target.client()?;
    let names =
        Vec::from_iter((0..load.groups.len()).map(|number| format!("{}-{number}", target.name)));
    let measuring = async {
        for (group, name) in load.groups.iter().zip(&names) {
            let ordering = if group.is_by_hunt {
                proto::KeyOrdering::Hunt
            } else {
                proto::KeyOrdering::Player
            };
            let policy = proto::GroupPolicy {
                filter: hunts.filter(&group.kinds),
                ordering: ordering.into(),
                max_in_flight: 2 * group.concurrency,
                ..Default::default()
            };
            let start = Some(proto::LogPosition {
                position: Some(Position::End(())),
            });
            let request = proto::CreateGroupRequest {
                group: name.clone(),
                policy: Some(policy),
                start,
                partitions: Vec::new(),
            };
            client.create_group(request).await?;
        }
        let (stop, stopped) = watch::channel(());
        let (mut workers, mut handled) = (JoinSet::new(), Vec::new());
        for (group, name) in load.groups.iter().zip(&names) {
            handled.push(start_workers(target, group, name, &stopped, &mut workers)?);
        }
        let measured = tokio::select! {
            measured = measure(target, hunts, load, step, &handled) => measured,
            Some(Ok(Err(error))) = workers.join_next() => Err(error.into()),
        };
        drop(stop);
        workers.join_all().await;
        measured
    };
    let mut measured = measuring.await;
    for group in names.iter().cloned() {
        let deleted = client
            .delete_group(proto::DeleteGroupRequest {
                group,
                partitions: Vec::new(),
            })
            .await;
        measured = measured.and_then(|measured| Ok(deleted.map(|_| measured)?));
    }
    measured
}

/// Starts workers whose handlers only wait.
fn start_workers(
    target: &Target,
    group: &Group,
    name: &str,
    stopped: &watch::Receiver<()>,
    workers: &mut JoinSet<Result<(), CallError>>,
) -> Result<Arc<Handled>, LoadError> {
    let (_entered, handled, time) = (NEIGHBOURS.enter(), Arc::<Handled>::default(), group.handler);
    for _ in 0..group.workers.unwrap_or(1) {
        let options = WorkerOptions {
            concurrency: group.concurrency as usize,
            handler_timeout: WorkerOptions::default()
                .handler_timeout
                .saturating_add(time),
            ..WorkerOptions::default()
        };
        let (mut stopped, stopping, handled) = (stopped.clone(), stopped.clone(), handled.clone());
        let worker = target.client()?.worker(name, options);
        let worker = worker.until(async move { _ = stopped.changed().await });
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
) -> Result<Measured, LoadError> {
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
    let slowest = load
        .groups
        .iter()
        .map(|it| it.handler)
        .max()
        .unwrap_or_default();
    let start = origin + (step.duration / 4).min(Duration::from_secs(2)) + slowest;
    let window = Window {
        start,
        end: start + step.duration,
    };
    let subscribing = load.kinds.iter().enumerate().map(|(number, kind)| {
        Subscribers::start(
            kind.subscribers,
            target,
            hunts.filter(&[number]),
            0,
            origin,
            window,
        )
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
        appender.run(LoadRun {
            origin,
            window,
            payloads,
            recorder: recorders[number].clone(),
        })
    });
    let observing = async {
        let counts = || {
            let groups = handled
                .iter()
                .map(|it| [&it.events, &it.busy_us].map(|it| it.load(Relaxed) as f64));
            (
                Instant::now(),
                Vec::from_iter(recorders.iter().map(|it| it.events() as f64)),
                Vec::from_iter(groups),
            )
        };
        tokio::time::sleep_until(start.into()).await;
        let before = (target.observer.observe().await, counts());
        tokio::time::sleep_until(
            (start + step.duration / if victim.is_some() { 2 } else { 1 }).into(),
        )
        .await;
        let after = (target.observer.observe().await, counts());
        if let Some((cluster, victim)) = target.spawned.as_mut().zip(victim) {
            cluster.kill(victim)?;
        }
        tokio::time::sleep_until(window.end.into()).await;
        Ok((before, after, counts()))
    };
    let (_, ((before, (began, events_before, groups_before)), (after, observed), last)) =
        futures::try_join!(try_join_all(appending), observing)?;

    // Events count until the window's end, and the metrics arrive a little later.
    let rates_until = |(at, events, _): &(Instant, Vec<f64>, _)| {
        let counted = window
            .end
            .min(*at)
            .saturating_duration_since(began)
            .as_secs_f64();
        let counts = events.iter().zip(&events_before);
        Vec::from_iter(counts.map(|(after, before)| (after - before) / counted.max(1e-3)))
    };
    let (rates, seconds, groups) = (rates_until(&last), (last.0 - began).as_secs_f64(), &last.2);
    let groups = Vec::from_iter(groups.iter().zip(groups_before).zip(&load.groups).map(
        |((after, before), group)| {
            let handlers = f64::from(group.workers.unwrap_or(1) * group.concurrency);
            (
                (after[0] - before[0]) / seconds,
                (after[1] - before[1]) / 1e6 / seconds / handlers,
            )
        },
    ));
    // A request or two may fall just outside the window.
    let slack = |kind: &EventKind| 2.0 * f64::from(kind.batch);
    let lagging_group = load
        .groups
        .iter()
        .zip(&groups)
        .position(|(group, (rate, _))| {
            let slack: f64 = group
                .kinds
                .iter()
                .map(|kind| slack(&load.kinds[*kind]))
                .sum();
            rate + slack / seconds < CARRIED * group.rate(&rates)
        });
    let (mut is_carried, mut latencies_us, mut errors, mut ends) =
        (true, Latencies::default(), 0, Offsets::new());
    for ((kind, recorder), subscribers) in load.kinds.iter().zip(recorders).zip(subscribers) {
        let tally = Arc::into_inner(recorder)
            .expect("all callers have ended")
            .finish();
        raise_offsets(&mut ends, tally.end_offsets.clone());
        let received = subscribers
            .finish(ends.clone(), &window, &mut Figures::new())
            .await? as f64;
        let due = kind.peak * step.multiple.unwrap_or(0.0) * step.duration.as_secs_f64();
        let least = CARRIED * due - slack(kind);
        is_carried &=
            tally.events as f64 >= least && received >= least * f64::from(kind.subscribers);
        latencies_us.merge(&tally.times_us);
        errors += tally.errors.values().sum::<u64>();
    }
    let usages = Usages {
        before: &before,
        after: &after,
        events: 0,
    };
    Ok(Measured {
        rates: rates_until(&observed),
        rate: rates.iter().sum(),
        groups,
        is_carried,
        lagging_group,
        latencies_us,
        errors,
        seconds: (observed.0 - began).as_secs_f64(),
        nodes: usages.increases(),
        generator_cpu_seconds: usages.generator_cpu_seconds(),
        memory_bytes: after.largest_memory().unwrap_or_default(),
    })
}
