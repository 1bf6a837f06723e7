//! The limit on the appends that one client connection has in flight, so that one client
//! cannot take all of a node's budget (I11).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use huntlog_ids::{PARTITIONS_MAX, PartitionId};

use crate::errors::{ApiError, Resource};
use crate::limits;

/// The appends in flight of one connection, and its watchers of the cluster.
#[derive(Debug, Clone, Default)]
pub(crate) struct ConnectionAppends {
    in_flight: Arc<InFlight>,
}

/// A `WatchCluster` stream's place on its connection.
type WatcherPermit = Arc<()>;

#[derive(Debug)]
struct InFlight {
    total_bytes: AtomicUsize,
    bytes_by_partition: [AtomicUsize; PARTITIONS_MAX as usize],
    /// Each watcher holds a clone.
    watchers: WatcherPermit,
}

impl Default for InFlight {
    fn default() -> Self {
        Self {
            total_bytes: AtomicUsize::new(0),
            bytes_by_partition: std::array::from_fn(|_| AtomicUsize::new(0)),
            watchers: Arc::default(),
        }
    }
}

/// An append that counts towards its connection's share until this value is dropped.
#[derive(Debug)]
pub(crate) struct CountedAppend {
    share: ConnectionAppends,
    partition: Option<PartitionId>,
    bytes: usize,
}

impl ConnectionAppends {
    /// Counts a watcher of the cluster until the permit is dropped.
    pub(crate) fn count_watcher(&self) -> Result<WatcherPermit, ApiError> {
        let permit = self.in_flight.watchers.clone();
        match Arc::strong_count(&permit) - 1 > limits::CLUSTER_WATCHERS_PER_CONNECTION_MAX {
            true => Err(ApiError::TooMuch {
                resource: Resource::Watchers,
            }),
            false => Ok(permit),
        }
    }

    /// Counts an append of `bytes`. The append is refused only if the limit is already reached.
    /// One append may thus overshoot the limit, so that even the largest batch is admitted
    /// whenever there is any room.
    ///
    /// `partition` is given if there are several. A stuck partition must not use up the share, so
    /// each may hold no more bytes than remain free. Its first append is exempt from this rule.
    pub(crate) fn count(
        &self,
        partition: Option<PartitionId>,
        bytes: usize,
    ) -> Result<CountedAppend, ApiError> {
        let bytes = bytes.max(limits::IN_FLIGHT_BYTES_PER_APPEND_MIN);
        let counted = |in_flight: usize| {
            (in_flight < limits::IN_FLIGHT_BYTES_PER_CONNECTION_MAX).then_some(in_flight + bytes)
        };
        let total = self
            .in_flight
            .total_bytes
            .try_update(Ordering::Relaxed, Ordering::Relaxed, counted)
            .map_err(|_| ApiError::TooMuch {
                resource: Resource::ConnectionBytes,
            })?;
        let append = CountedAppend {
            share: self.clone(),
            partition,
            bytes,
        };
        let held = append
            .partition_bytes()
            .map(|held| held.fetch_add(bytes, Ordering::Relaxed));
        let free = limits::IN_FLIGHT_BYTES_PER_CONNECTION_MAX.saturating_sub(total + bytes);
        match held.is_some_and(|held| held > 0 && held + bytes > free) {
            true => Err(ApiError::TooMuch {
                resource: Resource::PartitionAppends,
            }),
            false => Ok(append),
        }
    }
}

impl CountedAppend {
    fn partition_bytes(&self) -> Option<&AtomicUsize> {
        self.share
            .in_flight
            .bytes_by_partition
            .get(self.partition?.0 as usize)
    }
}

impl Drop for CountedAppend {
    fn drop(&mut self) {
        self.share
            .in_flight
            .total_bytes
            .fetch_sub(self.bytes, Ordering::Relaxed);
        if let Some(held) = self.partition_bytes() {
            held.fetch_sub(self.bytes, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX: usize = limits::IN_FLIGHT_BYTES_PER_CONNECTION_MAX;

    #[test]
    fn appends_beyond_a_connections_share_are_refused() {
        let share = ConnectionAppends::default();
        let first = share.count(None, MAX - 1).expect("there is room");
        // The largest batch is admissible at any load below the limit.
        let second = share
            .count(None, limits::CLIENT_MESSAGE_BYTES_MAX)
            .expect("room");
        assert!(share.count(None, 1).is_err(), "the share is used up");
        drop(first);
        share.count(None, 1).expect("room again");
        drop(second);
        assert_eq!(share.in_flight.total_bytes.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn one_partition_leaves_room_for_the_others() {
        let share = ConnectionAppends::default();
        for bytes in [1, MAX / 2, limits::CLIENT_MESSAGE_BYTES_MAX] {
            let count = |partition| share.count(Some(PartitionId(partition)), bytes).ok();
            let held: Vec<_> = std::iter::from_fn(|| count(0)).collect();
            assert!(!held.is_empty() && count(1).is_some(), "{bytes}");
        }
    }

    #[test]
    fn each_stuck_partition_takes_half_of_what_is_left() {
        let share = ConnectionAppends::default();
        let count = |partition| share.count(Some(PartitionId(partition)), MAX / 16).ok();
        let held = [0, 1, 2].map(|at| Vec::from_iter(std::iter::from_fn(|| count(at))));
        assert_eq!(held.map(|appends| appends.len()), [8, 4, 2]);
    }

    #[test]
    fn watchers_per_connection_are_limited() {
        let (share, max) = (
            ConnectionAppends::default(),
            limits::CLUSTER_WATCHERS_PER_CONNECTION_MAX,
        );
        let mut held = Vec::from_iter((0..=max).filter_map(|_| share.count_watcher().ok()));
        assert_eq!(held.len(), max);
        held.pop();
        assert!(share.count_watcher().is_ok());
    }

    #[test]
    fn many_small_appends_count_more_than_their_bytes() {
        let share = ConnectionAppends::default();
        let all: Vec<_> = std::iter::from_fn(|| share.count(None, 1).ok()).collect();
        assert_eq!(all.len(), MAX / limits::IN_FLIGHT_BYTES_PER_APPEND_MIN);
    }
}
