//! `bench profile`: runs loads that differ in each kind of work, and fits the costs to them.

use std::time::Duration;

use huntlog_client::Client;

use super::args::TargetArguments;
use super::mixed::{self, Hunts, Measured, Step};
use super::spawn::Cluster;
use super::target::Target;
use crate::capacity::{
    Costs, EventKind, Group, HuntLoad, Origin, Profile, ProfileRun, fit_profile,
};
use crate::exposition::Exposition;
use crate::failure::Failure;
use crate::output;
use crate::progress;

/// The events in a request, and the bytes of an event, of the loads that saturate the cluster.
const SHAPES: [(u16, u32); 3] = [(1, 128), (128, 128), (16, 4_096)];

/// One load below saturation: its shape; its share of that shape's highest rate; its subscribers; its
/// groups; and whether those read another, idle kind of event, so that they only filter.
type Variant = (usize, f64, u16, usize, bool);

/// The first has to be the lightest. Rates differ widely, since entries do not grow with them.
const VARIANTS: [Variant; 24] = [
    (0, 0.001, 0, 0, false),
    (0, 0.005, 0, 0, false),
    (1, 0.02, 0, 0, false),
    (2, 0.05, 0, 0, false),
    (0, 0.003, 8, 0, false),
    (1, 0.05, 4, 0, false),
    (0, 0.02, 0, 0, false),
    (2, 0.1, 3, 0, false),
    (0, 0.005, 0, 1, false),
    (1, 0.02, 0, 1, false),
    (0, 0.1, 0, 0, false),
    (1, 0.15, 0, 0, false),
    (2, 0.1, 0, 1, false),
    (0, 0.05, 16, 0, false),
    (1, 0.1, 8, 1, true),
    (0, 0.3, 0, 0, false),
    (2, 0.4, 0, 0, false),
    (0, 0.05, 0, 2, false),
    (1, 0.02, 16, 0, false),
    (0, 0.2, 2, 0, false),
    (1, 0.5, 0, 0, false),
    (0, 0.02, 8, 2, true),
    (1, 0.04, 1, 1, false),
    (0, 0.5, 0, 0, false),
];

/// The players that are registered to measure their memory, for each second of the profile.
const PLAYERS_PER_SECOND: u32 = 300;

fn load_of(
    (batch, bytes): (u16, u32),
    peak: f64,
    subscribers: u16,
    groups: usize,
    only_filter: bool,
) -> HuntLoad {
    let mut kinds = vec![EventKind {
        peak,
        bytes,
        batch,
        ..EventKind::default()
    }];
    kinds.extend(only_filter.then(|| EventKind {
        peak: 1.0,
        bytes,
        batch: 1,
        ..EventKind::default()
    }));
    let read = kinds.len() - 1;
    kinds[read].subscribers = subscribers;
    let group = Group {
        kinds: vec![read],
        concurrency: 256,
        ..Group::default()
    };
    HuntLoad {
        players: 10_000,
        kinds,
        groups: vec![group; groups],
        ..HuntLoad::default()
    }
}

/// Returns what a step took in one second, and the number of replicas.
fn run_of(load: &HuntLoad, step: Step, measured: &Measured) -> Result<(ProfileRun, u32), Failure> {
    let entries = |node: &&Exposition| node.value("huntlog_entry_events_count");
    let replicas = Vec::from_iter(
        measured
            .nodes
            .iter()
            .filter(|it| it.value("huntlog_events_accepted_total") > 0.0),
    );
    let leader = replicas
        .iter()
        .copied()
        .max_by(|a, b| entries(a).total_cmp(&entries(b)));
    let Some(leader) = leader.filter(|_| replicas.len() > 1) else {
        let words = "a profile needs the metrics of the leader and of its followers; name their admin ports with --metrics";
        return Err(Failure::Refused(words.to_owned()));
    };
    let (count, seconds) = (replicas.len() as f64, measured.seconds);
    let of_replica =
        |metric| replicas.iter().map(|it| it.value(metric)).sum::<f64>() / count / seconds;
    let of_port = |port| {
        let bytes = measured.nodes.iter().map(|it| {
            it.with_label("port", port)
                .value("huntlog_port_bytes_total")
        });
        bytes.sum::<f64>() / seconds
    };
    let leader_cpu_seconds = leader.value("process_cpu_seconds_total") / seconds;
    let mut work = load.work(&measured.rates, entries(&leader) / seconds);
    work.delivery = measured.groups.iter().map(|(rate, _)| rate).sum();
    let run = ProfileRun {
        is_saturating: step.multiple.is_none(),
        work,
        used: Costs {
            leader_cpu_seconds,
            follower_cpu_seconds: (of_replica("process_cpu_seconds_total") * count
                - leader_cpu_seconds)
                / (count - 1.0),
            generator_cpu_seconds: measured.generator_cpu_seconds / seconds,
            written_bytes: of_replica("process_disk_written_bytes_total"),
            log_bytes: of_replica("huntlog_storage_sync_written_bytes_sum"),
            client_bytes: of_port("client"),
            peer_bytes: of_port("peer") / (count - 1.0),
        },
        syncs: of_replica("huntlog_storage_sync_seconds_count"),
        sync_seconds: of_replica("huntlog_storage_sync_seconds_sum"),
        append_seconds: measured.latencies_us.value_at_quantile(0.5) as f64 / 1e6,
        memory_bytes: measured.memory_bytes,
    };
    if measured.errors > 0 || run.work.event == 0.0 {
        return Err(Failure::Refused(format!(
            "{} appends have failed; is the cluster healthy and idle?",
            measured.errors
        )));
    }
    Ok((run, u32::try_from(replicas.len()).expect("a few")))
}

async fn origin_of(target: &Target, client: &Client) -> Result<Origin, Failure> {
    let is_shared = target.is_local();
    let machine = match is_shared {
        true => {
            let cpu =
                <procfs_core::CpuInfo as procfs_core::FromRead>::from_file("/proc/cpuinfo").ok();
            let model = cpu
                .as_ref()
                .and_then(|it| it.model_name(0))
                .unwrap_or("unknown");
            let cores = std::thread::available_parallelism().map_or(0, usize::from);
            format!("{cores} cores ({model}), shared by the nodes and the load")
        }
        // The description is for operators, and a profile is of use without it.
        false => {
            let host = client
                .describe_host()
                .await
                .map(|it| it.text)
                .unwrap_or_default();
            let fact = |heading: &str| {
                let mut lines = host.lines().skip_while(|line| *line != heading);
                lines.nth(1).unwrap_or("unknown").to_owned()
            };
            let (cores, kernel) = (fact("# cores"), fact("# /proc/sys/kernel/osrelease"));
            format!(
                "{cores} cores, Linux {kernel}, at {}",
                target.endpoints.join(", ")
            )
        }
    };
    let kind = if cfg!(debug_assertions) {
        "debug"
    } else {
        "optimised"
    };
    Ok(Origin {
        measured_at: format!("{:.0}", jiff::Timestamp::now()),
        machine,
        build: format!(
            "huntlog-node {}, huntctl {} ({kind})",
            client.status().await?.version,
            env!("CARGO_PKG_VERSION")
        ),
        replicas: 0,
        is_shared,
        has_tls: target.options.tls.is_some(),
    })
}

/// Measures the costs on partition 0 of a cluster, in about `duration`.
///
/// # Errors
/// When the cluster has no follower with readable metrics, or appends fail.
pub(crate) async fn profile(
    arguments: &TargetArguments,
    cluster: Cluster,
    duration: Duration,
) -> Result<Profile, Failure> {
    let mut target = Target::prepare(cluster, &arguments.common(None)).await?;
    target.partitions = vec![0];
    let mut origin = origin_of(&target, &target.client()?).await?;
    let steps = u32::try_from(SHAPES.len() + VARIANTS.len()).expect("a few");

    // First, while the allocator has no freed memory to use again.
    let players =
        u32::try_from(duration.as_secs().clamp(1, 300)).expect("clamped") * PLAYERS_PER_SECOND;
    let before = target.observer.observe().await.largest_memory();
    target.create_hunts(1, players).await?;
    let memories = before.zip(target.observer.observe().await.largest_memory());
    let players_bytes = memories.map_or(0.0, |(before, after)| (after - before).max(0.0));
    target.name += "-load";
    let hunts = Hunts::create(&target, 2, 1).await?;

    // The rest of the time goes to warm-ups.
    let step = Step {
        multiple: Some(1.0),
        duration: duration / steps * 3 / 4,
        kills_leader: false,
    };
    let (bar, mut runs) = (progress::bar(steps.into(), "profile"), Vec::new());
    let mut run = async |load: HuntLoad, step: Step| {
        let measured = mixed::run(&mut target, &hunts, &load, step).await?;
        let (mut run, replicas) = run_of(&load, step, &measured)?;
        run.memory_bytes = (run.memory_bytes - players_bytes).max(0.0);
        origin.replicas = replicas;
        runs.push(run);
        bar.inc(1);
        if bar.is_hidden() {
            output::print_message(&format!(
                "load {} of {steps}: {:.0} events/s",
                runs.len(),
                run.work.event
            ));
        }
        Ok::<_, Failure>(run.work.event)
    };
    let mut highest = Vec::new();
    for shape in SHAPES {
        // These write most of the bytes, so they are shorter.
        let saturating = Step {
            multiple: None,
            duration: step.duration * 2 / 3,
            ..step
        };
        highest.push(run(load_of(shape, 0.0, 0, 0, false), saturating).await?);
    }
    for (shape, share, subscribers, groups, only_filter) in VARIANTS {
        // On a slow cluster, a step still needs some requests.
        let least = 10.0 * f64::from(SHAPES[shape].0) / step.duration.as_secs_f64();
        let peak = (share * highest[shape]).max(least);
        run(
            load_of(SHAPES[shape], peak, subscribers, groups, only_filter),
            step,
        )
        .await?;
    }
    bar.finish_and_clear();
    runs.rotate_left(SHAPES.len());
    fit_profile(origin, players_bytes / f64::from(players), runs)
}
