//! The requests and responses about placement and pools.

use std::time::Duration;

use huntlog_ids::{Layout, PARTITIONS_MAX, POOL_NAME_RULE, Pool, is_pool_name};
use huntlog_proto::v1;

use super::faults::{Faults, InvalidRequest};
use crate::limits;

/// The name by which `node.pools` refers to the original partitions.
pub(crate) const DEFAULT_POOL: &str = "default";

pub(crate) fn pool_to_proto(pool: &Pool) -> v1::Pool {
    v1::Pool {
        name: pool.name.clone(),
        first_partition: pool.first,
        partition_count: pool.count,
    }
}

pub(crate) fn pools_to_proto(layout: &Layout) -> Vec<v1::Pool> {
    layout.pools.iter().map(pool_to_proto).collect()
}

pub(crate) fn check_new_pool(request: &v1::AddPoolRequest) -> Result<(), InvalidRequest> {
    let mut faults = Faults::default();
    if !is_pool_name(&request.name) {
        faults.add("name", format!("must be {POOL_NAME_RULE}"));
    } else if request.name == DEFAULT_POOL {
        faults.add("name", "`default` stands for the original partitions");
    }
    if !(1..PARTITIONS_MAX).contains(&request.partitions) {
        faults.add("partitions", format!("must be 1 to {}", PARTITIONS_MAX - 1));
    }
    faults.finish(())
}

/// Returns the number of replicas and the healing delay, each if the request sets it.
pub(crate) fn placement_from_proto(
    request: &v1::SetPlacementRequest,
) -> Result<(Option<u32>, Option<Duration>), InvalidRequest> {
    let mut faults = Faults::default();
    if ![0, 1, 3, 5].contains(&request.replicas) {
        faults.add("replicas", "must be 3 or 5, or 1 on a single node");
    }
    let heal_after = request.heal_after.map(|delay| {
        let delay = Duration::try_from(delay).ok();
        let delay = delay.filter(|it| it.is_zero() || limits::HEAL_AFTER.contains(it));
        if delay.is_none() {
            faults.add("heal_after", "must be 5 s to 30 days, or 0 for never");
        }
        // The table stores whole milliseconds.
        let delay = delay.unwrap_or_default();
        Duration::new(delay.as_secs(), delay.subsec_millis() * 1_000_000)
    });
    faults.finish((Some(request.replicas).filter(|it| *it > 0), heal_after))
}
