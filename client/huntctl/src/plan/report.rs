//! Profiles, plans and trials, for people and as JSON.

use std::time::Duration;

use serde_json::{Value, json};

use crate::bench::args::TrialArguments;
use crate::bench::{Compared, Trial};
use crate::capacity::{Deployment, Limit, Plan, Profile, Resource, Terms, Use};
use crate::failure::Failure;
use crate::output::{self, bytes, counted};

const DAY_SECONDS: f64 = 86_400.0;

fn time(duration: Duration) -> String {
    match duration.as_secs_f64() {
        seconds @ ..7_200.0 => format!("{:.0} min", seconds / 60.0),
        seconds @ ..172_800.0 => format!("{:.0} h", seconds / 3_600.0),
        seconds => format!("{:.0} days", seconds / DAY_SECONDS),
    }
}

/// Formats a number with three significant digits or more.
pub(super) fn figure(value: f64) -> String {
    match value.abs() {
        0.0 => "0".to_owned(),
        ..0.1 => format!("{value:.4}"),
        ..10.0 => format!("{value:.2}"),
        ..100.0 => format!("{value:.1}"),
        size if size.is_finite() => format!("{value:.0}"),
        _ => "-".to_owned(),
    }
}

pub(super) fn describe(cluster: &Deployment) -> String {
    let counts = [
        (cluster.nodes, "node"),
        (cluster.partitions, "partition"),
        (cluster.replicas, "replica"),
    ];
    counts.map(|(count, noun)| counted(count, noun)).join(", ")
}

fn origin(profile: &Profile) -> String {
    let origin = &profile.origin;
    let tls = if origin.has_tls { "with" } else { "without" };
    format!(
        "{}, {tls} TLS; {}; {}",
        origin.machine, origin.build, origin.measured_at
    )
}

pub(super) fn print_profile(profile: &Profile) -> Result<(), Failure> {
    output::line(&origin(profile))?;
    let rows = Terms::NAMES.iter().enumerate().map(|(term, name)| {
        // The first three costs are times.
        let costs = profile.costs.values().into_iter().enumerate();
        let cells = costs
            .map(|(cost, terms)| figure(terms.values()[term] * if cost < 3 { 1e6 } else { 1.0 }));
        [vec![(*name).to_owned()], cells.collect()].concat()
    });
    let errors = profile
        .errors
        .values()
        .map(|it| format!("{:.0} %", it * 100.0));
    let errors = [&["mean error of the fit".to_owned()][..], &errors].concat();
    let columns = [
        "COST OF",
        "LEADER µs#",
        "FOLLOWER µs#",
        "GENERATOR µs#",
        "WRITTEN B#",
        "LOG B#",
        "CLIENT B#",
        "PEER B#",
    ];
    output::table(&columns, rows.chain([errors]))?;
    output::lines(&format!(
        "Memory: {} under load, and {} for each player\nDisk: {} ms for a sync, and up to {}/s\nAn append on an idle cluster: {} ms",
        bytes(profile.memory_bytes),
        bytes(profile.player_bytes),
        figure(profile.sync_seconds * 1e3),
        bytes(profile.disk_bytes_per_second),
        figure(profile.append_seconds * 1e3),
    ))
}

/// The uses of all resources, while some nodes are down.
struct State {
    down: u32,
    average: Vec<Use>,
    peak: Vec<Use>,
    limits: Vec<Limit>,
    bottleneck: Limit,
}

/// Returns the healthy state, and the degraded one if the cluster survives a failure.
fn states(plan: &Plan) -> Vec<State> {
    let downs = std::iter::once(0).chain(Some(plan.down()).filter(|it| *it > 0));
    Vec::from_iter(downs.map(|down| {
        let model = plan.model(down);
        State {
            down,
            average: model.at_average(),
            peak: model.at_peak(1.0),
            limits: model.limits(),
            bottleneck: model.bottleneck(),
        }
    }))
}

pub(super) fn plan_json(plan: &Plan, is_built_in: bool) -> Value {
    let states = states(plan).into_iter().map(|state| {
        let resources = state.limits.iter().zip(state.average).zip(state.peak).map(|((limit, average), peak)| {
            let mut row = json!(limit);
            (row["capacity"], row["average_use"], row["peak_use"]) = (json!(peak.capacity), json!(average.share), json!(peak.share));
            row
        });
        json!({"nodes_down": state.down, "resources": Vec::from_iter(resources), "bottleneck": state.bottleneck})
    });
    let workers = plan
        .load
        .groups
        .iter()
        .zip(&plan.workers)
        .map(|(group, count)| (group.name.clone(), json!(count)));
    let (smallest, needs) = plan.smallest();
    // The released fields of `recommended` stay numbers if nothing is recommended.
    let mut recommended = json!(plan.recommended.unwrap_or(plan.deployment));
    recommended["has_headroom"] = json!(plan.recommended.is_some());
    recommended["workers"] = Value::Object(workers.collect());
    recommended["retention_max_seconds"] = json!(plan.retention_max().as_secs());
    json!({
        "profile": {"is_built_in": is_built_in, "origin": plan.profile.origin},
        "average_per_second": plan.load.average(),
        "peak_per_second": plan.load.peak(),
        "machine": plan.load.machine,
        "cluster": plan.deployment,
        "states": Vec::from_iter(states),
        "growth_bytes_per_day": plan.model(0).growth(1.0) * DAY_SECONDS,
        "smallest": {"cluster": smallest, "needs": needs},
        "recommended": recommended,
        "outside_profile": plan.extrapolations(),
        "misses": plan.misses(),
    })
}

fn capacity(it: &Use) -> String {
    match it.resource {
        Resource::Cpu | Resource::PartitionCpu => format!("{:.1} cores", it.capacity),
        Resource::DiskWrites | Resource::Network => format!("{}/s", bytes(it.capacity)),
        Resource::Memory | Resource::DiskSpace => bytes(it.capacity),
        Resource::Handlers(_) => format!("{} events/s", figure(it.capacity)),
    }
}

fn retention(plan: &Plan) -> String {
    let (load, most) = (&plan.load, plan.retention_max());
    match (load.retention, load.duration) {
        (_, Some(duration)) if duration <= most => {
            format!(
                "keep at most {} of this size on these disks",
                counted(most.div_duration_f64(duration).floor(), "hunt")
            )
        }
        (Some(wanted), _) if wanted <= most => format!(
            "{}, as wanted; a disk holds up to {}",
            time(wanted),
            time(most)
        ),
        (None, None) => format!(
            "set one of at most {}, since this load does not end and will fill the disks",
            time(most)
        ),
        _ => format!("at most {}, or larger disks", time(most)),
    }
}

pub(super) fn print_plan(plan: &Plan, is_built_in: bool) -> Result<(), Failure> {
    let (load, states) = (&plan.load, states(plan));
    let label = if is_built_in {
        "built in, not measured on your hardware: "
    } else {
        ""
    };
    output::line(&format!("Profile: {label}{}", origin(&plan.profile)))?;
    output::line(&format!(
        "Load: {} events/s on average, {} at the peak",
        figure(load.average()),
        figure(load.peak())
    ))?;
    let (smallest, needs) = plan.smallest();
    let need = |it: &Use| format!("{} {}", it.resource, capacity(it));
    let needs = match Vec::from_iter(needs.iter().map(need)).join(", ") {
        none if none.is_empty() => "these machines suffice".to_owned(),
        needs => format!("each node needs {needs}\n  Batches or less retention may lower that."),
    };
    output::lines(&format!(
        "Smallest cluster: {}; {needs}\nCluster: {}; {} for each node",
        describe(&smallest),
        describe(&plan.deployment),
        counted(load.machine.cores, "core")
    ))?;
    let down = format!("{} DOWN: AVERAGE#", plan.down());
    let columns = [
        "RESOURCE",
        "CAPACITY#",
        "AVERAGE#",
        "PEAK#",
        "FULL AT#",
        &down,
        "PEAK#",
        "FULL AT#",
    ];
    let rows = states[0].peak.iter().enumerate().map(|(row, it)| {
        let cells = states.iter().flat_map(|state| {
            let percent = |uses: &[Use]| format!("{:.0} %", uses[row].share * 100.0);
            [
                percent(&state.average),
                percent(&state.peak),
                format!("{}x", figure(state.limits[row].multiple)).replace("-x", "-"),
            ]
        });
        [vec![it.resource.to_string(), capacity(it)], cells.collect()].concat()
    });
    output::line("")?;
    output::table(&columns[..2 + 3 * states.len()], rows)?;
    output::line("")?;
    for State {
        down, bottleneck, ..
    } in &states
    {
        let when = if *down > 0 {
            format!(" with {} down", counted(down, "node"))
        } else {
            String::new()
        };
        let (resource, times) = (&bottleneck.resource, figure(bottleneck.multiple));
        let rate = figure(bottleneck.multiple * load.peak());
        output::line(&format!(
            "First bottleneck{when}: {resource}, at {times} times the peak ({rate} events/s)"
        ))?;
    }
    let growth = plan.model(0).growth(1.0);
    let whole = load
        .duration
        .map(|it| format!(", {} for the hunt", bytes(growth * it.as_secs_f64())));
    let rates = format!(
        "{} an hour, {} a day",
        bytes(growth * 3_600.0),
        bytes(growth * DAY_SECONDS)
    );
    output::line(&format!(
        "Growth of the fullest disk: {rates}{}",
        whole.unwrap_or_default()
    ))?;

    let none = "none; no cluster of these machines carries 1.5 times the peak";
    let recommended = plan.recommended.as_ref().map_or(none.to_owned(), describe);
    output::lines(&format!("\nRecommended: {recommended}"))?;
    if (plan.recommended).is_some_and(|it| load.hunts < it.partitions) {
        output::line(
            "  There are fewer hunts than partitions, so put the frequent events on a track.",
        )?;
    }
    for (group, workers) in load.groups.iter().zip(&plan.workers) {
        let workers = match plan.model(0).lacks_keys(group) {
            true => "no number of workers suffices".to_owned(),
            false => counted(workers, "worker"),
        };
        output::line(&format!(
            "  Group {}: {workers}, with a concurrency of {}",
            group.name, group.concurrency
        ))?;
    }
    output::line(&format!("  Retention: {}", retention(plan)))?;
    let outside = plan.extrapolations();
    if !outside.is_empty() {
        output::lines(&format!(
            "\nOutside what the profile measured:\n  {}",
            outside.join("\n  ")
        ))?;
    }
    Ok(())
}

pub(super) fn print_trial(
    plan: &Plan,
    trial: &Trial,
    options: TrialArguments,
) -> Result<(), Failure> {
    let place = if trial.is_shared {
        ", which share this machine with the load"
    } else {
        ""
    };
    output::lines(&format!("\nTried on {}{place}:", describe(&trial.cluster)))?;
    let row = |name: &str, value: fn(&Compared) -> Option<f64>| {
        let [predicted, measured] = [&trial.predicted, &trial.measured].map(value);
        let error = predicted
            .zip(measured)
            .map(|(predicted, measured)| format!("{:+.0} %", (predicted / measured - 1.0) * 100.0));
        let [predicted, measured] =
            [predicted, measured].map(|it| it.map_or("-".to_owned(), figure));
        vec![
            name.to_owned(),
            predicted,
            measured,
            error.unwrap_or_default(),
        ]
    };
    let named = |it: &Compared| {
        it.bottleneck
            .as_ref()
            .map_or("-".to_owned(), Resource::to_string)
    };
    let rows = [
        row("events/s", |it| Some(it.rate_per_second)),
        row("CPU of all nodes per event, µs", |it| {
            Some(it.cpu_per_event_us)
        }),
        row("log bytes per event", |it| Some(it.log_per_event_bytes)),
        row("written bytes per event", |it| {
            Some(it.written_per_event_bytes)
        }),
        row("network bytes per event", |it| {
            Some(it.network_per_event_bytes)
        }),
        row("most events/s", |it| it.limit_per_second),
        vec![
            "bottleneck".to_owned(),
            named(&trial.predicted),
            named(&trial.measured),
        ],
    ];
    output::table(&["FIGURE", "PREDICTED#", "MEASURED#", "ERROR#"], rows)?;
    if options.find_limit && trial.measured.limit_per_second.is_none() {
        output::line("The highest rate is not within a factor of 4 of the prediction.")?;
    }
    let target = plan
        .load
        .p99
        .map_or("no target".to_owned(), |it| format!("target {it:?}"));
    let killed = if options.kill_leader {
        ", with the leader killed half way"
    } else {
        ""
    };
    let [p50, p99, max] = [trial.p50_ms, trial.p99_ms, trial.max_ms].map(figure);
    output::line(&format!(
        "Appends{killed}: p50 {p50} ms, p99 {p99} ms ({target}), longest {max} ms"
    ))
}
