//! The client's list of pools, which grows while it runs.

use std::collections::HashSet;
use std::sync::atomic::Ordering;
use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;

use huntlog_ids::{Layout, PARTITIONS_MAX, pool_named_by};
use huntlog_proto::v1::{self, ErrorReason};
use tonic::Code;

use super::{Cluster, MEMBERS_PARTITION, Repeat};
use crate::error::{CallError, Refusal};
use crate::routing::pool_of;

/// The most names that a client remembers as not being pools.
const PLAIN_NAMES_MAX: usize = 65_536;

impl Cluster {
    /// Returns the layout as far as it is known. [`Self::partitions`] must have succeeded.
    pub(crate) fn layout(&self) -> Layout {
        self.layout.borrow().clone()
    }

    /// Returns the number of known partitions, those of pools included.
    pub(crate) fn total(&self) -> u32 {
        self.total_partitions.load(Ordering::Acquire)
    }

    /// Records that the program covers pools. A loop over the original partitions never gets here.
    pub(crate) fn note_covers_pools(&self) {
        self.covers_pools.store(true, Ordering::Relaxed);
    }

    /// Returns whether a consumer of `partition` misses no pool by mistake.
    pub(crate) fn covers_pools(&self, partition: u32) -> bool {
        self.covers_pools.load(Ordering::Relaxed)
            || self.partitions.get().is_some_and(|it| partition >= *it)
    }

    /// Waits until more than `total` partitions are known. Cancel safe.
    pub(crate) async fn grown_beyond(&self, total: u32) {
        let mut layouts = self.layout.subscribe();
        // The sender lives as long as `self`.
        let _ = layouts.wait_for(|layout| layout.total() > total).await;
    }

    /// Records the number of original partitions, unless it is known. Returns the known one.
    pub(super) fn learn_partitions(&self, count: u32) -> u32 {
        *self.partitions.get_or_init(|| {
            self.layout.send_replace(Layout::new(count));
            self.total_partitions.store(count, Ordering::Release);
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
            self.total_partitions
                .store(layout.total(), Ordering::Release);
            layout.pools.len() > known
        });
    }

    /// Asks a node for the pools: the leader of partition 0 if it is known, which has them first.
    pub(crate) async fn refresh_layout(&self, timeout: Duration) -> Result<Layout, CallError> {
        self.partitions(timeout).await?;
        let call = self.call(
            MEMBERS_PARTITION,
            timeout,
            Repeat::Read,
            |attempt| async move {
                let request = attempt.request(v1::GetStatusRequest {});
                attempt.admin().get_status(request).await
            },
        );
        // The box keeps this rare call out of the futures of all callers.
        self.learn_pools(&Box::pin(call).await?.pools);
        Ok(self.layout())
    }

    /// Returns whether a hunt may be in a pool that this client does not know.
    pub(crate) fn is_undecided(&self, hunt: &str) -> bool {
        pool_named_by(hunt).is_some_and(|name| {
            let is_pool = self.layout.borrow().pool(name).is_some();
            !is_pool && !self.plain_names().contains(name)
        })
    }

    /// Records that a hunt exists in `partition`. If its id looks like that of a pool's hunt and the
    /// partition is an original one, no pool can ever take that name.
    pub(crate) fn note_hunt(&self, hunt: &str, partition: u32) {
        let is_original = self
            .partitions
            .get()
            .is_some_and(|count| partition < *count);
        if let Some(name) = pool_named_by(hunt).filter(|_| is_original) {
            let mut names = self.plain_names();
            if names.len() == PLAIN_NAMES_MAX {
                names.clear();
            }
            names.insert(name.to_owned());
        }
    }

    fn plain_names(&self) -> MutexGuard<'_, HashSet<String>> {
        self.plain_names
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether a request that was routed among `total` partitions should be routed again
    /// after this refusal. Waits for a node to report the pool, within the client's time-out.
    pub(crate) async fn reveals_pool(&self, refusal: &Refusal, total: u32) -> bool {
        let names_pool = refusal
            .metadata
            .get("hunt")
            .and_then(|hunt| pool_named_by(hunt));
        if refusal.reason != ErrorReason::NotHere || names_pool.is_none() {
            return false;
        }
        let (timeout, mut backoff) = (self.options.timeout, self.backoff());
        let ask = async {
            while self.total() <= total
                && let Ok(layout) = self.refresh_layout(timeout).await
                && layout.total() <= total
            {
                // This node lags, or the pool is still being added.
                self.pass_over(MEMBERS_PARTITION, &self.target(MEMBERS_PARTITION));
                tokio::time::sleep(backoff.next(None)).await;
            }
        };
        let _ = tokio::time::timeout(timeout, ask).await;
        self.total() > total
    }

    /// Makes a refusal transient if it only means that the node has yet to learn of a known pool.
    pub(crate) fn retry_if_lagging(&self, refusal: Refusal) -> Refusal {
        let in_pool = |partition: u64| {
            let original = self.partitions.get().copied().unwrap_or(u32::MAX);
            (u64::from(original)..u64::from(self.total())).contains(&partition)
        };
        if refusal.reason != ErrorReason::UnknownPartition
            || !refusal.number("partition").is_some_and(in_pool)
        {
            return refusal;
        }
        Refusal {
            code: Code::Unavailable,
            reason: ErrorReason::PoolPending.into(),
            ..refusal
        }
    }
}
