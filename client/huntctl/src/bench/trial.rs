//! `plan --verify`: runs a planned load, and sets the measurements beside the predictions.

use std::time::Duration;

use serde::Serialize;

use super::args::{TargetArguments, TrialArguments};
use super::mixed::{self, HUNTS_MAX, Hunts, Measured, Step};
use super::spawn::Cluster;
use super::target::Target;
use crate::capacity::{Deployment, HuntLoad, Model, Plan, Resource, TRACK_POOL};
use crate::failure::Failure;
use crate::output;

/// The steps of the search for the highest rate. Each halves the range, on a logarithmic scale.
const SEARCH_STEPS: u32 = 6;
/// The factor around the predicted limit within which the search looks.
const SEARCH_FACTOR: f64 = 4.0;
/// The busy share of the cores, of a group's handlers or of the log's writer that counts as exhausted.
const EXHAUSTED: f64 = 0.85;
/// The slowest handler that a trial runs.
const HANDLER_MAX: Duration = Duration::from_mins(1);

/// The figures that are both predicted and measured.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Compared {
    /// The events per second at the peak.
    pub rate_per_second: f64,
    /// The CPU time of all nodes for an event.
    pub cpu_per_event_us: f64,
    /// The growth of all logs for an event.
    pub log_per_event_bytes: f64,
    /// The writes to all disks for an event.
    pub written_per_event_bytes: f64,
    /// The traffic of all connections for an event.
    pub network_per_event_bytes: f64,
    /// The most events per second, with all kinds in proportion.
    pub limit_per_second: Option<f64>,
    /// The resource that is exhausted then.
    pub bottleneck: Option<Resource>,
}

#[derive(Debug, Serialize)]
pub(crate) struct Trial {
    /// The cluster that was tried, which the predictions are for.
    pub cluster: Deployment,
    /// Whether its nodes and the load shared this machine.
    pub is_shared: bool,
    pub predicted: Compared,
    pub measured: Compared,
    /// The median latency of appends, from the time at which they were due.
    pub p50_ms: f64,
    /// Its 99th percentile.
    pub p99_ms: f64,
    /// Its maximum.
    pub max_ms: f64,
    /// The targets that were missed.
    pub misses: Vec<String>,
}

/// Names the resource that an overloaded step has exhausted, from the measurements alone.
fn exhausted(model: &Model<'_>, measured: &Measured) -> Option<Resource> {
    let (load, seconds) = (model.load, measured.seconds);
    let most = |metric| {
        measured
            .nodes
            .iter()
            .map(|it| it.value(metric) / seconds)
            .fold(0.0, f64::max)
    };
    let cores = match model.deployment.is_shared {
        true => {
            measured.total("process_cpu_seconds_total") + measured.generator_cpu_seconds / seconds
        }
        false => most("process_cpu_seconds_total"),
    };
    let is_cpu = cores >= EXHAUSTED * model.at_peak(1.0)[0].capacity;
    match measured.lagging_group {
        // Handlers that wait for their keys are not busy, and neither are the cores then.
        Some(group)
            if measured.groups[group].1 >= EXHAUSTED || (measured.is_carried && !is_cpu) =>
        {
            Some(Resource::Handlers(load.groups[group].name.clone()))
        }
        _ if is_cpu => Some(Resource::Cpu),
        _ => {
            (most("huntlog_storage_sync_seconds_sum") >= EXHAUSTED).then_some(Resource::DiskWrites)
        }
    }
}

/// Bisects for the highest multiple of the peak that is carried, and returns it with the resource
/// that the next higher step has exhausted. There is no multiple if it is outside the range.
async fn find_limit(
    target: &mut Target,
    hunts: &Hunts,
    model: &Model<'_>,
    mut step: Step,
) -> Result<(Option<f64>, Option<Resource>), Failure> {
    let predicted = model.bottleneck().multiple;
    let (mut low, mut high, mut resource) = (None, None, None);
    for number in 1..=SEARCH_STEPS {
        let multiple = f64::sqrt(
            low.unwrap_or(predicted / SEARCH_FACTOR) * high.unwrap_or(predicted * SEARCH_FACTOR),
        );
        output::print_message(&format!(
            "step {number} of {SEARCH_STEPS}: {multiple:.2} times the peak"
        ));
        step.multiple = Some(multiple);
        let measured = mixed::run(target, hunts, model.load, step).await?;
        if measured.is_carried && measured.lagging_group.is_none() {
            low = Some(multiple);
        } else {
            (high, resource) = (Some(multiple), exhausted(model, &measured).or(resource));
        }
    }
    Ok((high.and(low), resource))
}

/// Returns a plan's load with as many hunts as a trial on these `partitions` has for each kind.
fn fitted(plan: &Plan, partitions: u32) -> Result<HuntLoad, Failure> {
    let mut load = plan.load.clone();
    let room = u32::try_from(HUNTS_MAX / load.kinds.len()).expect("a few") / partitions;
    load.hunts = room.max(1).min(load.hunts.div_ceil(partitions)) * partitions;
    let model = Model {
        load: &load,
        ..plan.model(0)
    };
    let lacks_keys = |group| model.lacks_keys(group) && !plan.model(0).lacks_keys(group);
    let fault = if !load.groups.is_empty() && room == 0 {
        format!(
            "with groups, the kinds of events times the {partitions} partitions must be at most {HUNTS_MAX}"
        )
    } else if load.groups.iter().any(|it| it.handler > HANDLER_MAX) {
        "a handler may take at most a minute".to_owned()
    } else if let Some(group) = plan.load.groups.iter().find(|it| lacks_keys(it)) {
        format!(
            "a trial has at most {} hunts, and the group {} needs more",
            load.hunts, group.name
        )
    } else {
        return Ok(load);
    };
    Err(Failure::Usage(format!(
        "--verify cannot run this load: {fault}"
    )))
}

/// Runs the peak of a plan's load against a cluster.
///
/// # Errors
/// When the load cannot be run, or the nodes' metrics cannot be read. A missed target is no error.
pub(crate) async fn trial(
    plan: &Plan,
    arguments: &TargetArguments,
    cluster: Cluster,
    options: TrialArguments,
) -> Result<Trial, Failure> {
    // Before a cluster is spawned for it.
    fitted(plan, plan.deployment.partitions)?;
    let common = arguments.common(Some(plan.deployment.partitions));
    let mut target = Target::prepare(cluster, &common).await?;
    if plan.has_track()
        && let Some(pool) = target.layout.pool(TRACK_POOL)
    {
        target.partitions = pool.partitions().collect();
    }
    let partitions = u32::try_from(target.partitions.len()).expect("a few");
    let (load, status) = (fitted(plan, partitions)?, target.client()?.status().await?);
    let nodes = status.partitions.first().map_or(0, |it| it.members.len());
    let unobserved = || {
        Failure::Refused(
            "the metrics of all nodes are needed; name their admin ports with --metrics".to_owned(),
        )
    };
    if nodes == 0 || target.observer.addresses.len() != nodes {
        return Err(unobserved());
    }
    let nodes = u32::try_from(nodes).expect("a few");
    let replicas = if status.placement_replicas > 0 {
        status.placement_replicas.min(nodes)
    } else {
        nodes
    };
    let deployment = Deployment {
        nodes,
        partitions,
        replicas,
        down: 0,
        is_shared: target.is_local(),
    };

    if load.hunts != plan.load.hunts {
        output::print_message(&format!(
            "the trial has {} hunts for each kind of event, and is predicted for those",
            load.hunts
        ));
    }
    for group in load.groups.iter().filter(|it| it.kinds.len() > 1) {
        output::print_message(&format!(
            "each kind has hunts of its own, so the group {} has more keys than in a real hunt",
            group.name
        ));
    }
    let hunts = Hunts::create(
        &target,
        load.kinds.len(),
        (load.hunts / partitions) as usize,
    )
    .await?;
    let model = Model {
        load: &load,
        profile: &plan.profile,
        deployment,
    };
    let (cost, limit, peak) = (model.cost_at(1.0), model.bottleneck(), load.peak());
    let predicted = Compared {
        rate_per_second: peak,
        cpu_per_event_us: cost.nodes_cpu(replicas) / peak * 1e6,
        log_per_event_bytes: f64::from(replicas) * cost.log_bytes / peak,
        written_per_event_bytes: f64::from(replicas) * cost.written_bytes / peak,
        network_per_event_bytes: (cost.client_bytes + f64::from(replicas - 1) * cost.peer_bytes)
            / peak,
        limit_per_second: Some(limit.multiple * peak),
        bottleneck: Some(limit.resource),
    };

    output::print_message(&format!(
        "running {peak:.0} events/s for {:?}",
        options.duration
    ));
    let mut step = Step {
        multiple: Some(1.0),
        duration: options.duration,
        kills_leader: options.kill_leader,
    };
    let run = mixed::run(&mut target, &hunts, &load, step).await?;
    if run.nodes.is_empty() {
        return Err(unobserved());
    }
    let rate: f64 = run.rates.iter().sum();
    let mut measured = Compared {
        rate_per_second: run.rate,
        cpu_per_event_us: run.total("process_cpu_seconds_total") / rate * 1e6,
        log_per_event_bytes: run.total("huntlog_storage_sync_written_bytes_sum") / rate,
        written_per_event_bytes: run.total("process_disk_written_bytes_total") / rate,
        network_per_event_bytes: run.total("huntlog_port_bytes_total") / rate,
        ..Compared::default()
    };
    if options.find_limit && limit.multiple.is_finite() {
        step.duration /= 4;
        let (multiple, resource) = find_limit(&mut target, &hunts, &model, step).await?;
        (measured.limit_per_second, measured.bottleneck) = (multiple.map(|it| it * peak), resource);
    }

    let [p50_ms, p99_ms, max_ms] = [0.5, 0.99, 1.0].map(|it| run.latencies_us.millis_at(it));
    let target_ms = load
        .p99
        .map(|it| it.as_secs_f64() * 1e3)
        .filter(|it| p99_ms > *it);
    let misses = [
        (!run.is_carried).then(|| "the appends or the subscribers fell behind the load".to_owned()),
        run.lagging_group
            .map(|it| format!("the group {} fell behind", load.groups[it].name)),
        (run.errors > 0).then(|| format!("{} appends failed", run.errors)),
        target_ms.map(|it| format!("the p99 is {p99_ms:.1} ms, and the target is {it} ms")),
    ];
    Ok(Trial {
        cluster: deployment,
        is_shared: deployment.is_shared,
        predicted,
        measured,
        p50_ms,
        p99_ms,
        max_ms,
        misses: misses.into_iter().flatten().collect(),
    })
}
