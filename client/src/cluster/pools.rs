//! The client's list of pools, which grows while it runs.

use std::time::Duration;

use huntlog_ids::{Layout, PARTITIONS_MAX};
use huntlog_proto::v1;

use super::{Cluster, MEMBERS_PARTITION, Repeat};
use crate::error::CallError;
use crate::routing::pool_of;

impl Cluster {
    /// Returns the layout as far as it is known. [`Self::partitions`] must have succeeded.
    pub(crate) fn layout(&self) -> Layout {
        self.layout.borrow().clone()
    }

    /// Records the number of original partitions, unless it is known. Returns the known one.
    pub(super) fn learn_partitions(&self, count: u32) -> u32 {
        *self.partitions.get_or_init(|| {
            self.layout.send_replace(Layout::new(count));
            count
        })
    }

    /// Appends those of `pools` that continue the known list. A node that lags reports fewer.
    pub(crate) fn learn_pools(&self, pools: &[v1::Pool]) {
        if pools.is_empty() || self.partitions.get().is_none() {
            return;
        }
        self.layout.send_if_modified(|layout| {
            let known = layout.pools.len();
            for pool in pools.iter().map(pool_of) {
                let end = pool.partitions().end;
                if pool.first == layout.total() && pool.count > 0 && end <= PARTITIONS_MAX {
                    layout.pools.push(pool);
                }
            }
            layout.pools.len() > known
        });
    }

    /// Asks a node for the pools: the leader of partition 0 if it is known, which has them first.
    pub(crate) async fn refresh_layout(&self, timeout: Duration) -> Result<Layout, CallError> {
        self.partitions(timeout).await?;
        let call = self.call(
            MEMBERS_PARTITION,
            timeout,
            Repeat::Idempotent,
            |attempt| async move {
                let request = attempt.request(v1::GetStatusRequest {});
                attempt.admin().get_status(request).await
            },
        );
        // The box keeps this rare call out of the futures of all callers.
        self.learn_pools(&Box::pin(call).await?.pools);
        Ok(self.layout())
    }
}
