//! The partitions of hunts.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use huntlog_ids::{Pool, pool_named_by};
use huntlog_proto::v1::{ErrorReason, LocateHuntRequest};
use tonic::Code;

use super::{Cluster, MEMBERS_PARTITION, Repeat};
use crate::error::{CallError, Refusal};
use crate::routing::partition_of;
use crate::status::own_refusal;

/// The longest wait for a node to locate a hunt. Any node can, without a leader.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// The most hunts whose partitions a client remembers.
const LOCATIONS_MAX: usize = 65_536;

/// The time without lookups after no node has responded, so that an outage delays few callers.
const LOOKUP_PAUSE: Duration = Duration::from_secs(5);

/// The results of lookups.
#[derive(Debug, Default)]
pub(super) struct Locations {
    known: HashMap<String, u32>,
    paused_until: Duration,
}

impl Cluster {
    /// Returns the partition of a hunt. A node is asked once for an id that is not ASCII, because
    /// this program's Unicode tables may differ from the nodes'.
    ///
    /// It uses the known pools, so [`Self::partitions`] must have succeeded.
    pub(crate) async fn locate(&self, hunt: &str) -> u32 {
        let (candidates, guess) = match pool_named_by(hunt) {
            Some(_) => {
                let layout = self.layout.borrow();
                let guess = layout.partition_of(hunt);
                let pool = layout.pool_of(guess);
                (pool.map_or(0..layout.original, Pool::partitions), guess.0)
            }
            None => {
                let original = self.partitions.get().copied().unwrap_or(1);
                (0..original, partition_of(hunt, original))
            }
        };
        if candidates.len() > 1
            && !hunt.is_ascii()
            // The box keeps this rare call out of the futures of all callers.
            && let Some(partition) = Box::pin(self.look_up(hunt, candidates)).await
        {
            return partition;
        }
        // After a failed lookup this is a guess. The request that follows reports the invalid id
        // or the outage in the usual way, and a wrong partition refuses it as NOT_HERE.
        guess
    }

    /// Returns the partition that all `hunts` share. If they span several, the refusal names each
    /// partition with one of its hunts, and ends with `advice`.
    pub(crate) async fn common_partition(
        &self,
        mut hunts: Vec<&String>,
        advice: &str,
    ) -> Result<u32, Arc<Refusal>> {
        let mut found = BTreeMap::new();
        // Most batches have one hunt, which is then located once.
        hunts.dedup();
        for hunt in hunts {
            let partition = self.locate(hunt).await;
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

    /// A result outside `candidates` is ignored: it and this client differ in the pools they know.
    async fn look_up(&self, hunt: &str, candidates: Range<u32>) -> Option<u32> {
        let deadline = self.now() + LOOKUP_TIMEOUT.min(self.options.timeout);
        // The lock is fair and held during the call, so concurrent appends keep their order.
        let mut locations = self.locations.lock().await;
        if let Some(partition) = locations
            .known
            .get(hunt)
            .filter(|it| candidates.contains(it))
        {
            return Some(*partition);
        }
        let timeout = deadline.checked_sub(self.now());
        let timeout = timeout.filter(|_| self.now() >= locations.paused_until)?;
        let call = self.call(MEMBERS_PARTITION, timeout, Repeat::Read, |attempt| {
            let hunt = hunt.to_owned();
            async move {
                let request = attempt.request(LocateHuntRequest { hunt });
                attempt.hunts().locate_hunt(request).await
            }
        });
        let located = call.await;
        if let Err(CallError::Unavailable { .. }) = located {
            locations.paused_until = self.now() + LOOKUP_PAUSE;
        }
        let partition = located.ok()?.partition;
        if locations.known.len() == LOCATIONS_MAX {
            locations.known.clear();
        }
        locations.known.insert(hunt.to_owned(), partition);
        candidates.contains(&partition).then_some(partition)
    }
}
