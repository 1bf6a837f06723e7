//! The mapping of hunts to partitions. A client computes it as the nodes do, so it has no map that
//! could become stale.

use std::collections::BTreeMap;
use std::sync::Arc;

use huntlog_proto::v1::{ErrorReason, Filter};
use tonic::Code;

use crate::cluster::Cluster;
use crate::error::Refusal;
use crate::status::own_refusal;

/// Returns the partition of a hunt, existing or not, in a cluster with this many `partitions`.
///
/// For an id that is not ASCII, this uses the program's version of `unicode-normalization`. If the
/// id has characters that only one of that version and the nodes' knows, the result can be wrong.
/// [`Client::locate`](crate::Client::locate) asks a node instead.
#[must_use]
pub fn partition_of(hunt: &str, partitions: u32) -> u32 {
    huntlog_ids::partition_of(hunt, partitions).0
}

/// Returns `filter` without the hunts of other partitions, which `partition` would refuse as
/// NOT_HERE; `None` if it names only such hunts. It uses [`partition_of`].
#[must_use]
pub fn narrow_filter(filter: &Filter, partition: u32, partitions: u32) -> Option<Filter> {
    let mut narrow = filter.clone();
    narrow
        .hunts
        .retain(|hunt| partition_of(hunt, partitions) == partition);
    (filter.hunts.is_empty() || !narrow.hunts.is_empty()).then_some(narrow)
}

/// Returns the partition that all `hunts` share. If they span several, the refusal names each
/// partition with one of its hunts, and ends with `advice`.
pub(crate) async fn common_partition(
    cluster: &Cluster,
    mut hunts: Vec<&String>,
    partitions: u32,
    advice: &str,
) -> Result<u32, Arc<Refusal>> {
    let mut found = BTreeMap::new();
    // Most batches have one hunt, which is then located once.
    hunts.dedup();
    for hunt in hunts {
        let partition = cluster.locate(hunt, partitions).await;
        found.entry(partition).or_insert(hunt);
    }
    if found.len() <= 1 {
        return Ok(found.into_keys().next().unwrap_or_default());
    }
    let (numbers, places): (Vec<_>, Vec<_>) = found
        .iter()
        .map(|(at, hunt)| {
            (
                at.to_string(),
                format!("hunt {hunt:?} is in partition {at}"),
            )
        })
        .unzip();
    let message = format!("{}; {advice}", places.join(", "));
    Err(Arc::new(Refusal {
        metadata: [("partitions".to_owned(), numbers.join(","))].into(),
        ..own_refusal(Code::InvalidArgument, ErrorReason::SpansPartitions, message)
    }))
}
