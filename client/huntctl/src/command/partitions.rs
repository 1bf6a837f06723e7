//! Selection of the partitions that a command acts on, and their state across all nodes.

use std::collections::BTreeMap;

use crate::nodes::{NodeReport, choose_partitions, statuses};
use huntlog_backup::name_partitions;
use huntlog_client::CallError;
use huntlog_client::{Client, proto};
use serde_json::{Value, json};

use super::pool::pool_of;
use crate::failure::Failure;
use crate::output::{self, Format};

pub(crate) async fn locate_all(client: &Client, hunts: &[String]) -> Result<Vec<u32>, CallError> {
    futures::future::try_join_all(hunts.iter().map(|hunt| client.locate(hunt))).await
}

/// Makes a call in each chosen partition, and prints the JSON object or the line that it returns.
/// The objects of several partitions form an array. A failure in one partition does not stop the
/// calls in the others. The partitions in `absent`, of which the node concerned has no replica, are
/// skipped with a notice.
pub(super) async fn call_each(
    client: &Client,
    format: Format,
    chosen: Option<u32>,
    absent: &[u32],
    call: impl AsyncFn(Client) -> Result<(Value, String), Failure>,
) -> Result<(), Failure> {
    let count = client.layout().await?.total();
    let partitions = choose_partitions(count, chosen)?;
    let several = partitions.len() > 1;
    let (skipped, partitions): (Vec<_>, Vec<_>) = partitions.partition(|it| absent.contains(it));
    if !skipped.is_empty() {
        let why = format!("the node has no replica of {}", name_partitions(&skipped));
        if partitions.is_empty() {
            return Err(Failure::Refused(format!(
                "{why}; see `huntctl placement show`"
            )));
        }
        output::print_message(&format!("skipped: {why}"));
    }
    let (mut objects, mut failure) = (Vec::new(), None);
    for partition in partitions {
        match call(client.at(partition)).await {
            Ok((mut object, _)) if format == Format::Json => {
                object["partition"] = partition.into();
                objects.push(object);
            }
            Ok((_, line)) => output::line(&format!(
                "{}{line}",
                output::partition_label(partition, count)
            ))?,
            Err(error) if several => {
                if let Some(earlier) = failure.replace(error.during(&name_partitions(&[partition])))
                {
                    output::print_message(&earlier.to_string());
                }
            }
            Err(error) => return Err(error),
        }
    }
    match format {
        Format::Json if several => output::json(&Value::Array(objects))?,
        _ => objects.iter().try_for_each(output::json)?,
    }
    failure.map_or(Ok(()), Err)
}

/// Returns the cluster's number of partitions, as the nodes report it.
pub(super) fn count(reports: &[NodeReport]) -> u32 {
    statuses(reports).map(total).fold(1, u32::max)
}

/// Returns the number of partitions that a node knows, those of pools included.
pub(crate) fn total(node: &proto::GetStatusResponse) -> u32 {
    huntlog_client::layout_of(node).total()
}

/// Returns the partitions that placement has put on other nodes only.
pub(crate) fn placed_elsewhere(node: &proto::GetStatusResponse) -> Vec<u32> {
    let is_here = |partition: &u32| {
        node.placement_replicas == 0
            || node.partitions.iter().any(|it| it.partition == *partition)
            || node.quarantined.iter().any(|it| it.partition == *partition)
    };
    (0..total(node)).filter(|it| !is_here(it)).collect()
}

/// Whether the node of `report` should have a replica of a partition. With placement, the newest
/// replica's voters should. If no replica responds, any silent node may have one.
pub(super) fn should_hold(report: &NodeReport, partition: u32, reports: &[NodeReport]) -> bool {
    if partition == 0 || statuses(reports).all(|node| node.placement_replicas == 0) {
        return true;
    }
    let replicas = reports.iter().filter_map(|it| it.partition(partition));
    let newest = replicas.max_by_key(|it| (it.term, it.last_log_index));
    let mut voters = newest
        .iter()
        .flat_map(|it| &it.members)
        .filter(|it| it.voter);
    match &report.status {
        Ok(node) => {
            !placed_elsewhere(node).contains(&partition)
                || voters.any(|it| it.node_id == node.node_id)
        }
        Err(_) => newest.is_none() || voters.any(|it| it.client_address == report.address),
    }
}

/// Lists each distinct fault once, prefixed with the affected partitions unless it affects all.
pub(super) fn merge_faults(
    count: u32,
    mut faults_of: impl FnMut(u32) -> Vec<String>,
) -> Vec<String> {
    let mut merged: Vec<(String, Vec<u32>)> = Vec::new();
    for partition in 0..count {
        for fault in faults_of(partition) {
            match merged.iter_mut().find(|(known, _)| *known == fault) {
                Some((_, partitions)) => partitions.push(partition),
                None => merged.push((fault, vec![partition])),
            }
        }
    }
    let lines =
        merged.into_iter().map(
            |(fault, partitions)| match partitions.len() < count as usize {
                true => format!("{}: {fault}", name_partitions(&partitions)),
                false => fault,
            },
        );
    lines.collect()
}

/// Whether two replicas of a partition have different digests at the same log index.
pub(super) fn digests_differ(replicas: &[&proto::PartitionStatus]) -> bool {
    let mut first = BTreeMap::new();
    replicas
        .iter()
        .any(|it| *first.entry(it.digest_log_index).or_insert(&it.digest) != &it.digest)
}

/// Prints a row for each partition.
pub(super) fn list(format: Format, reports: &[NodeReport]) -> Result<(), Failure> {
    let pools = statuses(reports)
        .map(|it| &it.pools[..])
        .max_by_key(|it| it.len())
        .unwrap_or_default();
    let rows = Vec::from_iter((0..count(reports)).map(|partition| {
        let mut row = row(partition, reports);
        row["pool"] = pool_of(pools, partition).into();
        row
    }));
    let mut columns = vec![
        ("PARTITION#", "partition"),
        ("LEADER#", "leader_id"),
        ("TERM#", "term"),
        ("APPLIED#", "applied_log_index"),
        ("LAG#", "lag_entries"),
        ("HUNTS#", "hunts"),
        ("EVENTS#", "end_offset"),
        ("BYTES SINCE SNAPSHOT#", "bytes_since_snapshot"),
        ("DIGEST", "digest"),
        ("FAULTS", "faults"),
    ];
    if !pools.is_empty() {
        columns.insert(1, ("POOL", "pool"));
    }
    output::rows(format, &columns, rows)
}

/// Describes a partition by its newest replica. The lag is that of the slowest one that responds.
fn row(partition: u32, reports: &[NodeReport]) -> Value {
    let replicas = Vec::from_iter(reports.iter().filter_map(|it| it.partition(partition)));
    let absent = reports
        .iter()
        .filter(|it| it.partition(partition).is_none() && should_hold(it, partition, reports));
    let mut faults = Vec::from_iter(absent.map(|it| it.describe_absence(partition)));
    if digests_differ(&replicas) {
        faults.push("the digests differ".to_owned());
    }
    let newest = replicas
        .iter()
        .max_by_key(|it| (it.term, it.leader_id != 0, it.applied_log_index));
    let Some(newest) = newest else {
        return json!({"partition": partition, "faults": faults});
    };
    let applied = newest.applied_log_index;
    let lags = replicas
        .iter()
        .map(|it| applied.saturating_sub(it.applied_log_index));
    json!({
        "partition": partition,
        "leader_id": newest.leader_id,
        "term": newest.term,
        "applied_log_index": applied,
        "lag_entries": lags.max(),
        "hunts": newest.hunts,
        "end_offset": newest.end_offset,
        "bytes_since_snapshot": newest.bytes_since_snapshot,
        "digest": hex::encode(&newest.digest),
        "digest_log_index": newest.digest_log_index,
        "faults": faults,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_names_its_partitions_unless_all_have_it() {
        let faults = [["dead", "slow"], ["dead", "lost"], ["slow", "dead"]];
        let merged = merge_faults(3, |at| faults[at as usize].map(str::to_owned).to_vec());
        assert_eq!(
            merged,
            ["dead", "partitions 0, 2: slow", "partition 1: lost"]
        );
    }
}
