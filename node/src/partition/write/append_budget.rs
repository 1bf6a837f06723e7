//! A node's budget for appends in flight.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::error::WriteError;
use crate::limits;
use crate::partition::PartitionTotal;

/// A node's budget for appends in flight. It covers all partitions, and forwarded appends too.
/// Clones share the same budget.
#[derive(Debug, Clone)]
pub(crate) struct AppendBudget {
    /// Units of [`limits::IN_FLIGHT_BYTES_PER_APPEND_MIN`].
    units: Arc<Semaphore>,
    units_max: usize,
}

impl AppendBudget {
    pub(crate) fn new(bytes_max: usize) -> Self {
        let units_max = bytes_max / limits::IN_FLIGHT_BYTES_PER_APPEND_MIN;
        Self {
            units: Arc::new(Semaphore::new(units_max)),
            units_max,
        }
    }

    /// Reserves room for an append of `bytes`, until the permit is dropped. Returns `None`
    /// when there is too little.
    pub(crate) fn reserve(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        reserve_units(&self.units, bytes)
    }

    pub(crate) fn used_bytes(&self) -> usize {
        let used = self.units_max - self.units.available_permits();
        used * limits::IN_FLIGHT_BYTES_PER_APPEND_MIN
    }
}

/// The units of the largest append.
const APPEND_UNITS_MAX: usize =
    limits::CLIENT_MESSAGE_BYTES_MAX / limits::IN_FLIGHT_BYTES_PER_APPEND_MIN + 1;

/// One partition's share of an [`AppendBudget`]. Even a busy or stuck partition may hold only as
/// much of the budget as remains free. A single append is exempt from that rule.
pub(super) struct PartitionAppends {
    node: AppendBudget,
    /// A node's only partition has no share.
    partitions: PartitionTotal,
    units: Arc<Semaphore>,
    units_max: usize,
}

/// The room reserved for one append in the node's budget and in its partition's share.
pub(crate) type AppendRoom = (OwnedSemaphorePermit, Option<OwnedSemaphorePermit>);

impl PartitionAppends {
    /// Creates the share of one out of `partitions` partitions.
    pub(super) fn new(node: AppendBudget, partitions: PartitionTotal) -> Self {
        let units_max = (node.units_max / 2).max(APPEND_UNITS_MAX);
        Self {
            node,
            partitions,
            units: Arc::new(Semaphore::new(units_max)),
            units_max,
        }
    }

    /// Reserves room for an append of `bytes`. The error names the limit that was reached.
    pub(super) fn reserve(&self, bytes: usize) -> Result<AppendRoom, WriteError> {
        let reserve = |units| reserve_units(units, bytes).ok_or(WriteError::PartitionOverloaded);
        let share = self
            .partitions
            .is_several()
            .then(|| reserve(&self.units))
            .transpose()?;
        let node = self.node.reserve(bytes).ok_or(WriteError::Overloaded {
            in_flight_bytes: self.node.units_max * limits::IN_FLIGHT_BYTES_PER_APPEND_MIN,
        })?;
        if let Some(share) = &share {
            let held = self.units_max - share.semaphore().available_permits();
            if held > share.num_permits().max(self.node.units.available_permits()) {
                return Err(WriteError::PartitionOverloaded);
            }
        }
        Ok((node, share))
    }
}

fn reserve_units(units: &Arc<Semaphore>, bytes: usize) -> Option<OwnedSemaphorePermit> {
    // Round up to the next unit, because an append's bookkeeping takes memory too.
    let count = u32::try_from(bytes / limits::IN_FLIGHT_BYTES_PER_APPEND_MIN + 1).ok()?;
    units.clone().try_acquire_many_owned(count).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reservations_are_bounded_in_bytes_and_count() {
        let budget = AppendBudget::new(limits::IN_FLIGHT_BYTES_MAX);
        assert!(budget.reserve(limits::IN_FLIGHT_BYTES_MAX).is_none());
        let small: Vec<_> = std::iter::from_fn(|| budget.reserve(0)).collect();
        assert_eq!(small.len(), limits::IN_FLIGHT_APPENDS_MAX);
        assert_eq!(budget.used_bytes(), limits::IN_FLIGHT_BYTES_MAX);
        drop(small);
        assert_eq!(budget.used_bytes(), 0);
    }

    #[test]
    fn each_stuck_partition_takes_half_of_what_is_left() {
        let (node, bytes) = (
            AppendBudget::new(limits::IN_FLIGHT_BYTES_MAX),
            limits::IN_FLIGHT_BYTES_MAX / 16 - 1,
        );
        let shares = [(); 3].map(|()| PartitionAppends::new(node.clone(), PartitionTotal::new(3)));
        let held = shares.map(|it| Vec::from_iter(std::iter::from_fn(|| it.reserve(bytes).ok())));
        assert_eq!(held.map(|appends| appends.len()), [8, 4, 2]);
    }

    #[test]
    fn one_of_several_partitions_takes_half_at_most() {
        let node = AppendBudget::new(limits::IN_FLIGHT_BYTES_MAX);
        let all = limits::IN_FLIGHT_BYTES_MAX - 1;
        assert!(
            PartitionAppends::new(node.clone(), PartitionTotal::new(1))
                .reserve(all)
                .is_ok()
        );
        let [first, second, third] =
            [(); 3].map(|()| PartitionAppends::new(node.clone(), PartitionTotal::new(3)));
        let _first = first.reserve(all / 2).expect("its half");
        assert!(matches!(
            first.reserve(0),
            Err(WriteError::PartitionOverloaded)
        ));
        let _second = second.reserve(all / 2).expect("the other half");
        assert!(matches!(
            third.reserve(0),
            Err(WriteError::Overloaded { .. })
        ));
    }
}
