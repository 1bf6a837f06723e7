//! The partitions of hunts.

use std::collections::HashMap;
use std::time::Duration;

use huntlog_proto::v1::LocateHuntRequest;

use super::{Cluster, MEMBERS_PARTITION, Repeat};
use crate::error::CallError;
use crate::routing::partition_of;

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
    pub(crate) async fn locate(&self, hunt: &str, partitions: u32) -> u32 {
        if partitions > 1
            && !hunt.is_ascii()
            // The box keeps this rare call out of the futures of all callers.
            && let Some(partition) = Box::pin(self.look_up(hunt)).await
        {
            return partition;
        }
        // After a failed lookup this is a guess. The request that follows reports the invalid id
        // or the outage in the usual way, and a wrong partition refuses it as NOT_HERE.
        partition_of(hunt, partitions)
    }

    async fn look_up(&self, hunt: &str) -> Option<u32> {
        let deadline = self.now() + LOOKUP_TIMEOUT.min(self.options.timeout);
        // The lock is fair and held during the call, so concurrent appends keep their order.
        let mut locations = self.locations.lock().await;
        if let Some(partition) = locations.known.get(hunt) {
            return Some(*partition);
        }
        let timeout = deadline.checked_sub(self.now());
        let timeout = timeout.filter(|_| self.now() >= locations.paused_until)?;
        let call = self.call(MEMBERS_PARTITION, timeout, Repeat::Idempotent, |attempt| {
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
        Some(partition)
    }
}
