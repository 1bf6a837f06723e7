//! The mapping of hunts to partitions. A client computes it as the nodes do. Only its list of pools
//! can be stale, and that list only grows.

use huntlog_ids::{Layout, Pool};
use huntlog_proto::v1::{self, Filter};

/// Returns the partition of a hunt, existing or not, in a cluster with this many `partitions`.
/// It does not know pools; [`Layout::partition_of`] does.
///
/// For an id that is not ASCII, this uses the program's version of `unicode-normalization`. If the
/// id has characters that only one of that version and the nodes' knows, the result can be wrong.
/// [`Client::locate`](crate::Client::locate) asks a node instead.
#[must_use]
pub fn partition_of(hunt: &str, partitions: u32) -> u32 {
    huntlog_ids::partition_of(hunt, partitions).0
}

/// Returns `filter` without the hunts of other partitions, which `partition` would refuse as
/// NOT_HERE; `None` if it names only such hunts.
#[must_use]
pub fn narrow_filter_in(filter: &Filter, partition: u32, layout: &Layout) -> Option<Filter> {
    let mut narrow = filter.clone();
    narrow
        .hunts
        .retain(|hunt| layout.partition_of(hunt).0 == partition);
    (filter.hunts.is_empty() || !narrow.hunts.is_empty()).then_some(narrow)
}

/// Returns the layout that a node reports in its status.
#[must_use]
pub fn layout_of(status: &v1::GetStatusResponse) -> Layout {
    Layout {
        pools: status.pools.iter().map(pool_of).collect(),
        ..Layout::new(status.partition_count)
    }
}

pub(crate) fn pool_of(pool: &v1::Pool) -> Pool {
    Pool {
        name: pool.name.clone(),
        first: pool.first_partition,
        count: pool.partition_count,
    }
}
