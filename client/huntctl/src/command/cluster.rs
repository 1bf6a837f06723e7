//! Commands that form, check and upgrade the cluster.

use std::collections::{BTreeMap, BTreeSet};

use crate::nodes::{
    NodeReport, check_admitted, check_advertised, log_time_lead, meant_cluster, statuses, survey,
};
use crate::repeated::response_of;
use huntlog_client::{Client, proto};
use huntlog_json::short_name;
use huntlog_proto::resolver;
use huntlog_util::time::{describe_lead, format_time_if};
use serde_json::{Value, json};

use super::args::ClusterCommand;
use super::member::member_json;
use super::partitions;
use super::pool::pool_json;
use super::upgrade::{self, levels};
use crate::destination::Destination;
use crate::failure::Failure;
use crate::output::{self, Format};

pub(crate) async fn run(
    destination: &Destination,
    format: Format,
    command: ClusterCommand,
) -> Result<(), Failure> {
    let (client, options) = (&destination.client()?, &destination.options);
    match command {
        ClusterCommand::Status => {
            let reports = survey(client, options).await?;
            status(format, &reports)?;
            check_responded(&reports)
        }
        ClusterCommand::Partitions => {
            let reports = survey(client, options).await?;
            check_responded(&reports)?;
            partitions::list(format, &reports)
        }
        ClusterCommand::Health => {
            let given = client.known_nodes();
            let reports = survey(client, options).await?;
            let meant = meant_cluster(&given, &reports);
            let responding = reports
                .iter()
                .filter_map(|report| Some((&report.address, report.status.as_ref().ok()?)));
            check_advertised(responding, options).await;
            health(format, &reports, meant.as_deref())
        }
        ClusterCommand::Init { members } => init(client, format, members).await,
        ClusterCommand::UpgradeCheck => {
            let reports = survey(client, options).await?;
            check_admitted(&reports)?;
            upgrade::check(format, &reports)
        }
        ClusterCommand::AcceptTime { until } => accept_time(client, format, until).await,
        ClusterCommand::Finalize => upgrade::finalize(client, format).await,
    }
}

async fn accept_time(
    client: &Client,
    format: Format,
    until: prost_types::Timestamp,
) -> Result<(), Failure> {
    partitions::call_each(client, format, None, &[], async |client| {
        let written = client.accept_time(until).await?;
        let response = response_of(written, |it| &mut it.already_done);
        let time = format_time_if(response.log_time.as_ref());
        let end = match response.already_done {
            true => "; nothing had to be accepted",
            false => " now",
        };
        Ok((
            json!({"log_time": time, "already_done": response.already_done}),
            format!("the log's time is {}{end}", time.unwrap_or_default()),
        ))
    })
    .await
}

async fn init(
    client: &Client,
    format: Format,
    members: Vec<proto::NodeAddress>,
) -> Result<(), Failure> {
    let written = client.init_cluster(members).await?;
    let response = response_of(written, |it| &mut it.already_formed);
    output::warn(&response.warnings);
    match format {
        Format::Json => output::json(&json!({
            "cluster_id": response.cluster_id,
            "already_formed": response.already_formed,
            "warnings": response.warnings,
            "members": response.members.iter().map(member_json).collect::<Vec<_>>(),
        })),
        Format::Table => output::line(&format!(
            "cluster {} of {} {}",
            response.cluster_id,
            output::counted(response.members.len(), "node"),
            if response.already_formed {
                "was there already"
            } else {
                "is formed"
            }
        )),
    }
}

fn status(format: Format, reports: &[NodeReport]) -> Result<(), Failure> {
    if format == Format::Json {
        return output::json(&Value::Array(reports.iter().map(node_json).collect()));
    }
    if partitions::count(reports) > 1 {
        let columns = [
            ("NODE#", "node_id"),
            ("ADDRESS", "address"),
            ("PARTITIONS", "state"),
            ("LEADS#", "leads"),
            ("DRAINED", "draining"),
            ("EVENTS#", "end_offset"),
            ("SESSIONS#", "sessions"),
            ("READS", "reads"),
            ("VERSION", "version"),
        ];
        output::table_of_json(&columns, &Vec::from_iter(reports.iter().map(totals_row)))?;
    } else {
        let columns = [
            ("NODE#", "node_id"),
            ("ADDRESS", "address"),
            ("ROLE", "state"),
            ("TERM#", "term"),
            ("LEADER#", "leader_id"),
            ("READY", "ready"),
            ("DRAINED", "draining"),
            ("LAST#", "last_log_index"),
            ("COMMITTED#", "committed_log_index"),
            ("APPLIED#", "applied_log_index"),
            ("SNAPSHOT#", "snapshot_log_index"),
            ("EVENTS#", "end_offset"),
            ("SESSIONS#", "sessions"),
            ("LEVEL#", "feature_level"),
            ("READS", "reads"),
            ("VERSION", "version"),
        ];
        output::table_of_json(&columns, &Vec::from_iter(reports.iter().map(status_row)))?;
    }
    if reports.iter().any(|report| report.status.is_ok()) {
        output::line(&levels::Levels::of(reports).line())?;
    }
    Ok(())
}

/// Fails unless a node has responded, and warns of those that refuse the caller.
fn check_responded(reports: &[NodeReport]) -> Result<(), Failure> {
    check_admitted(reports)?;
    output::warn(&Vec::from_iter(
        reports.iter().filter_map(NodeReport::refusal),
    ));
    if reports.iter().all(|report| report.status.is_err()) {
        let explain = |text: String, report: &NodeReport| resolver::explain(&report.address, &text);
        let message = reports.iter().fold("no node responds".to_owned(), explain);
        return Err(Failure::Unavailable(message));
    }
    Ok(())
}

/// Returns a node's row in a cluster with several partitions.
fn totals_row(report: &NodeReport) -> Value {
    let Ok(node) = &report.status else {
        return status_row(report);
    };
    let sum = |of: fn(&proto::PartitionStatus) -> u64| node.partitions.iter().map(of).sum::<u64>();
    let mut state = format!(
        "{} of {} ready",
        sum(|p| p.ready.into()),
        partitions::total(node) as usize - partitions::placed_elsewhere(node).len()
    );
    if !node.quarantined.is_empty() {
        state = format!("{state}, {} quarantined", node.quarantined.len());
    }
    json!({
        "node_id": node.node_id,
        "address": report.address,
        "state": state,
        "leads": sum(|p| (p.role() == proto::Role::Leader).into()),
        "draining": node.draining,
        "end_offset": sum(|p| p.end_offset),
        "sessions": sum(|p| p.sessions),
        "reads": levels::in_words(levels::range(node)),
        "version": node.version,
    })
}

/// Returns a node's cells under the keys that the tables name. `state` fills PARTITIONS or ROLE.
fn status_row(report: &NodeReport) -> Value {
    let address = report.address.as_str();
    let Ok(node) = &report.status else {
        let state = report.refusal().map_or("unreachable", |_| "refused");
        return json!({"address": address, "state": state});
    };
    let Some(p) = report.partition(0) else {
        return json!({"node_id": node.node_id, "address": address, "state": "no partition"});
    };
    let mut row = partition_json(p);
    row["node_id"] = node.node_id.into();
    row["address"] = address.into();
    row["state"] = role(p).into();
    row["draining"] = node.draining.into();
    row["reads"] = levels::in_words(levels::range(node)).into();
    row["version"] = node.version.as_str().into();
    row
}

pub(crate) fn role(partition: &proto::PartitionStatus) -> String {
    short_name(partition.role().as_str_name(), "ROLE_")
}

/// Returns the replica whose role stands for the node. With placement, a node that is a learner in
/// partition 0 votes in others.
pub(crate) fn typical_replica(node: &proto::GetStatusResponse) -> Option<&proto::PartitionStatus> {
    let voting = node
        .partitions
        .iter()
        .find(|it| it.role() != proto::Role::Learner);
    voting.or(node.partitions.first())
}

fn partition_json(p: &proto::PartitionStatus) -> Value {
    let members = p.members.iter().map(member_json);
    json!({
        "partition": p.partition,
        "role": role(p),
        "term": p.term,
        "leader_id": p.leader_id,
        "ready": p.ready,
        "members": members.collect::<Vec<_>>(),
        "first_log_index": p.first_log_index,
        "last_log_index": p.last_log_index,
        "durable_log_index": p.durable_log_index,
        "committed_log_index": p.committed_log_index,
        "applied_log_index": p.applied_log_index,
        "snapshot_log_index": p.snapshot_log_index,
        "bytes_since_snapshot": p.bytes_since_snapshot,
        "end_offset": p.end_offset,
        "log_time": format_time_if(p.log_time.as_ref()),
        "sessions": p.sessions,
        "feature_level": p.feature_level,
        "hunts": p.hunts,
        "digest": hex::encode(&p.digest),
        "digest_log_index": p.digest_log_index,
    })
}

pub(crate) fn node_json(report: &NodeReport) -> Value {
    let node = match &report.status {
        Ok(node) => node,
        Err(error) => return json!({"address": report.address, "error": error.to_string()}),
    };
    let quarantined = node.quarantined.iter();
    let quarantined = quarantined.map(|it| json!({"partition": it.partition, "reason": it.reason}));
    json!({
        "address": report.address,
        "node_id": node.node_id,
        "node_uuid": node.node_uuid,
        "cluster_name": node.cluster_name,
        "cluster_id": node.cluster_id,
        "version": node.version,
        "feature_level_min": node.feature_level_min,
        "feature_level_max": node.feature_level_max,
        "draining": node.draining,
        "partition_count": node.partition_count,
        "pools": node.pools.iter().map(pool_json).collect::<Value>(),
        "placement_replicas": node.placement_replicas,
        "quarantined": quarantined.collect::<Vec<_>>(),
        "partitions": node.partitions.iter().map(partition_json).collect::<Value>(),
    })
}

/// Returns a partition's faults, and its leader if the nodes agree on one.
fn examine_partition(
    partition: u32,
    reports: &[NodeReport],
    meant: Option<&str>,
) -> (Vec<String>, Option<u64>) {
    let (mut faults, mut replicas) = (Vec::new(), Vec::new());
    for report in reports {
        match (&report.status, report.partition(partition)) {
            (Err(error), _) => faults.push(format!("{}: {error}", report.address)),
            (Ok(status), _) if report.cluster_id().is_some_and(|id| Some(id) != meant) => {
                faults.push(format!(
                    "{}: node {} belongs to another cluster, {}; this one is {}",
                    report.address,
                    status.node_id,
                    status.cluster_id,
                    meant.unwrap_or_default()
                ));
            }
            (Ok(_), None) if !partitions::should_hold(report, partition, reports) => {}
            (Ok(_), None) => faults.push(report.describe_absence(partition)),
            (Ok(_), Some(p)) => {
                if report.status.as_ref().is_ok_and(|status| status.draining) {
                    faults.push(format!("{}: drained", report.address));
                } else if !p.ready {
                    let mut parts = vec![format!("{}: not ready", report.address)];
                    parts.extend(p.unready_reasons.iter().map(|it| it.replace('\n', "; ")));
                    faults.push(parts.join("; "));
                }
                replicas.push(p);
            }
        }
    }
    if partitions::count(reports) > 1 && partitions::digests_differ(&replicas) {
        faults.push("the nodes' digests differ at the same log index".to_owned());
    }
    let leaders = BTreeSet::from_iter(replicas.iter().map(|replica| replica.leader_id));
    let admitted = check_admitted(reports);
    if leaders.len() > 1 {
        faults.push(format!("the nodes disagree on the leader: {leaders:?}"));
    } else if admitted.is_ok() && leaders.first().is_none_or(|leader| *leader == 0) {
        faults.push("no leader".to_owned());
    }
    let leader = leaders.first().copied().filter(|_| leaders.len() == 1);
    (faults, leader)
}

/// Says which node leads, or how many partitions each node leads.
fn describe_leaders(leaders: &[Option<u64>]) -> String {
    if let [Some(leader)] = leaders {
        return format!("node {leader} leads");
    }
    let mut led = BTreeMap::<u64, u32>::new();
    for leader in leaders.iter().flatten() {
        *led.entry(*leader).or_default() += 1;
    }
    let led = Vec::from_iter(
        led.iter()
            .map(|(id, count)| format!("node {id} leads {count}")),
    );
    format!("{} partitions; {}", leaders.len(), led.join(", "))
}

/// Reports whether all nodes are healthy and belong to the intended cluster. `meant` is that
/// cluster's id.
fn health(format: Format, reports: &[NodeReport], meant: Option<&str>) -> Result<(), Failure> {
    let mut leaders = Vec::new();
    let faults = partitions::merge_faults(partitions::count(reports), |partition| {
        let (faults, leader) = examine_partition(partition, reports, meant);
        leaders.push(leader);
        faults
    });
    // The cluster serves all the same, so this does not fail a script that waits for health.
    let replicas = || statuses(reports).flat_map(|node| &node.partitions);
    let lead = replicas()
        .filter_map(log_time_lead)
        .max()
        .map(describe_lead);
    let full = replicas().find(|replica| replica.idempotency_keys_full);
    let full = full.map(|replica| {
        format!(
            "partition {} has a full table of idempotency keys",
            replica.partition
        )
    });
    let warnings = lead.into_iter().chain(full);
    let warnings: Vec<_> = warnings
        .map(|warning| format!("{warning}; see `huntctl doctor`"))
        .collect();
    output::warn(&warnings);
    match format {
        Format::Json => output::json(&json!({
            "healthy": faults.is_empty(),
            "nodes": reports.len(),
            "leader_id": leaders[0],
            "leader_ids": leaders,
            "faults": faults,
            "warnings": warnings,
        }))?,
        Format::Table if faults.is_empty() => output::line(&format!(
            "healthy: {}, {}",
            output::counted(reports.len(), "node"),
            describe_leaders(&leaders)
        ))?,
        Format::Table => {
            for fault in &faults {
                output::line(fault)?;
            }
        }
    }
    check_admitted(reports)?;
    if faults.is_empty() {
        Ok(())
    } else {
        Err(Failure::Unavailable(output::counted(faults.len(), "fault")))
    }
}
