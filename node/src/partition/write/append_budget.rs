//! A node's budget for appends in flight.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::limits;

/// A node's budget for appends in flight: [`limits::IN_FLIGHT_BYTES_MAX`]. It covers all
/// partitions, and forwarded appends too. Clones share the same budget.
#[derive(Debug, Clone)]
pub struct AppendBudget {
    /// Units of [`limits::IN_FLIGHT_BYTES_PER_APPEND_MIN`].
    units: Arc<Semaphore>,
}

impl Default for AppendBudget {
    fn default() -> Self {
        Self {
            units: Arc::new(Semaphore::new(limits::IN_FLIGHT_APPENDS_MAX)),
        }
    }
}

impl AppendBudget {
    /// Reserves room for an append of `bytes`, until the permit is dropped. Returns `None`
    /// when there is too little.
    pub(crate) fn reserve(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        // Round up to the next unit, because an append's bookkeeping takes memory too.
        let units = u32::try_from(bytes / limits::IN_FLIGHT_BYTES_PER_APPEND_MIN + 1).ok()?;
        self.units.clone().try_acquire_many_owned(units).ok()
    }

    /// Returns the bytes in flight.
    pub(crate) fn used_bytes(&self) -> usize {
        let used = limits::IN_FLIGHT_APPENDS_MAX - self.units.available_permits();
        used * limits::IN_FLIGHT_BYTES_PER_APPEND_MIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_reserved_is_bounded_in_bytes_and_in_number() {
        let budget = AppendBudget::default();
        assert!(budget.reserve(limits::IN_FLIGHT_BYTES_MAX).is_none());
        let small: Vec<_> = std::iter::from_fn(|| budget.reserve(0)).collect();
        assert_eq!(small.len(), limits::IN_FLIGHT_APPENDS_MAX);
        assert_eq!(budget.used_bytes(), limits::IN_FLIGHT_BYTES_MAX);
        drop(small);
        assert_eq!(budget.used_bytes(), 0);
    }
}
