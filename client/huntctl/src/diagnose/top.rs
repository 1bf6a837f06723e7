//! `huntctl top`.

use std::io::IsTerminal as _;
use std::time::Duration;

use huntlog_client::proto;
use serde_json::{Value, json};

use super::args::TopArguments;
use super::checks::examine_sample;
use super::cluster_checks::partial_answers;
use super::finding::{Evidence, Finding};
use super::sample::{NodeSample, Sample, Sampler};
use crate::command::cluster::{role, typical_replica};
use crate::command::partitions::total;
use crate::failure::Failure;
use crate::output::{self, Format};

/// Moves the cursor home and erases the screen from there (ECMA-48, CUP and ED).
const CLEAR_SCREEN: &str = "\x1b[H\x1b[J";

/// Each column's heading, and its key in JSON.
const COLUMNS: [(&str, &str); 12] = [
    ("NODE#", "node_id"),
    ("ADDRESS", "address"),
    ("ROLE", "role"),
    ("LEADER#", "leader_id"),
    ("EVENTS/S#", "events_per_second"),
    ("P50 MS#", "p50_ms"),
    ("P99 MS#", "p99_ms"),
    ("LAG#", "lag_entries"),
    ("SYNC MS#", "sync_p99_ms"),
    ("DISK FREE#", "disk_free_bytes"),
    ("MEMORY#", "memory_bytes"),
    ("HEALTH", "health"),
];

const GROUP_COLUMNS: [(&str, &str); 8] = [
    ("GROUP", "group"),
    ("LAG#", "lag_events"),
    ("OLDEST S#", "lag_seconds"),
    ("DONE/S#", "done_per_second"),
    ("WORKERS#", "workers"),
    ("HELD#", "held_keys"),
    ("PARKED#", "parked_events"),
    ("LOST#", "lost"),
];

/// Returns the figures of each group, over the partitions whose leaders have answered.
fn groups_of(sample: &Sample) -> Vec<Value> {
    let nodes = || sample.nodes.iter();
    let names = nodes().flat_map(|node| node.metrics.by_label("huntlog_group_workers", "group"));
    let names: std::collections::BTreeSet<_> = names.map(|(name, _)| name).collect();
    let row = |name: &str| {
        let all = |gauge: &'static str| {
            let series = nodes().flat_map(move |node| node.metrics.by_label(gauge, "group"));
            series
                .filter(move |(group, _)| *group == name)
                .map(|(_, value)| value)
        };
        let whole = |value: f64| format!("{value:.0}").parse::<u64>().ok();
        let done = nodes().filter(|node| node.added_seconds > 0.0).map(|node| {
            let added = node.added.with_label("group", name);
            added.value("huntlog_group_deliveries_done_total").max(0.0) / node.added_seconds
        });
        json!({
            "group": name,
            "lag_events": whole(all("huntlog_group_lag_events").sum()),
            "lag_seconds": all("huntlog_group_lag_seconds").fold(0.0, f64::max),
            "done_per_second": done.sum::<f64>(),
            "workers": whole(all("huntlog_group_workers").fold(0.0, f64::max)),
            "held_keys": whole(all("huntlog_group_held_keys").sum()),
            "lost": whole(all("huntlog_group_gap_offsets").sum()),
            "parked_events": whole(all("huntlog_group_parked_events").sum()),
        })
    };
    names.into_iter().map(row).collect()
}

pub(crate) async fn run(
    mut sampler: Sampler,
    format: Format,
    arguments: TopArguments,
) -> Result<(), Failure> {
    sampler.answered_sample_after(Duration::ZERO).await?;
    let redraws = format == Format::Table && std::io::stdout().is_terminal();
    loop {
        let sample = sampler.sample_after(arguments.interval).await?;
        if !redraws {
            return print_sample(&sample.require_answer()?, format);
        }
        output::write(CLEAR_SCREEN)?;
        print_sample(&sample, format)?;
    }
}

fn print_sample(sample: &Sample, format: Format) -> Result<(), Failure> {
    let findings = examine_sample(sample);
    let answering = sample.nodes.iter().map(|node| figures_of(node, sample));
    let foreign_nodes = sample
        .foreign_nodes
        .iter()
        .map(|node| json!({"address": node.address}));
    let unseen = sample
        .unseen()
        .map(|(address, _)| json!({"node_id": sample.member_at(address), "address": address}));
    let mut rows: Vec<Value> = answering.chain(unseen).chain(foreign_nodes).collect();
    rows.sort_by_key(|row| row["node_id"].as_u64().unwrap_or(u64::MAX));
    for row in &mut rows {
        row["health"] = health_at(row["address"].as_str(), &findings).into();
    }
    let cluster = health_at(None, &findings);
    if format == Format::Json {
        return output::json(
            &json!({"nodes": rows, "groups": groups_of(sample), "health": cluster}),
        );
    }
    let mut columns = COLUMNS;
    if sample.nodes.iter().any(|node| total(&node.status) > 1) {
        let leader = columns.iter_mut().filter(|(_, key)| *key == "leader_id");
        leader.for_each(|column| *column = ("LEADS#", "partitions_led"));
    }
    output::table_of_json(&columns, &rows)?;
    let groups = groups_of(sample);
    if !groups.is_empty() {
        output::table_of_json(&GROUP_COLUMNS, &groups)?;
    }
    for Evidence { address, text, .. } in partial_answers(sample) {
        output::line(&format!("{}: {text}", address.unwrap_or_default()))?;
    }
    match findings.is_empty() {
        true => Ok(()),
        false => output::line(&format!("cluster: {cluster}; `huntctl doctor` says more")),
    }
}

/// Lists the conditions of the node at `address`, or the cluster-wide conditions if `address`
/// is `None`.
fn health_at(address: Option<&str>, findings: &[Finding]) -> String {
    let concerns = |finding: &&Finding| {
        address.is_none()
            || finding
                .evidence
                .iter()
                .any(|it| it.address.as_deref() == address)
    };
    let ids: Vec<_> = findings
        .iter()
        .filter(concerns)
        .map(|it| it.condition.row().id)
        .collect();
    if ids.is_empty() {
        "ok".to_owned()
    } else {
        ids.join(",")
    }
}

fn figures_of(node: &NodeSample, sample: &Sample) -> Value {
    // A node that leads any partition is shown as a leader.
    let replicas = &node.status.partitions;
    let led = replicas.iter().find(|it| it.role() == proto::Role::Leader);
    let replica = led.or(typical_replica(&node.status));
    let in_ms = |histogram, quantile| Some(node.added.quantile(histogram, quantile)? * 1e3);
    // The append latency that this node's clients see. On a follower it includes forwarding.
    let appends = match replica.map(proto::PartitionStatus::role) {
        Some(proto::Role::Leader) => "huntlog_append_seconds",
        _ => "huntlog_forward_seconds",
    };
    let events = node.added.sum("huntlog_events_accepted_total");
    json!({
        "node_id": node.status.node_id,
        "address": node.address,
        "role": replica.map(role),
        "leader_id": replica.map(|it| it.leader_id).filter(|id| *id != 0 && total(&node.status) <= 1),
        "partitions_led": node.partitions_led(),
        "events_per_second": events.map(|events| events / node.added_seconds),
        "p50_ms": in_ms(appends, 0.5),
        "p99_ms": in_ms(appends, 0.99),
        "lag_entries": sample.lag_entries(node),
        "sync_p99_ms": in_ms("huntlog_storage_sync_seconds", 0.99),
        "disk_free_bytes": node.metrics.sum("huntlog_disk_free_bytes"),
        "memory_bytes": node.metrics.sum("process_resident_memory_bytes"),
    })
}
