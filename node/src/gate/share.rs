//! The limit on the appends that one client connection has in flight, so that one client
//! cannot take all of a node's budget (I11).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::answers::{ApiError, Resource};
use crate::limits;

/// The unanswered appends of one connection.
#[derive(Debug, Clone, Default)]
pub(crate) struct ConnectionShare {
    in_flight_bytes: Arc<AtomicUsize>,
}

/// An append that counts towards its connection's share until this value is dropped.
#[derive(Debug)]
pub(crate) struct CountedAppend {
    share: ConnectionShare,
    bytes: usize,
}

impl ConnectionShare {
    /// Counts an append of `bytes`. The append is refused only if the limit is already reached.
    /// One append may thus overshoot the limit, so that even the largest batch is admitted
    /// whenever there is any room.
    pub(crate) fn count(&self, bytes: usize) -> Result<CountedAppend, ApiError> {
        let bytes = bytes.max(limits::IN_FLIGHT_BYTES_PER_APPEND_MIN);
        let counted = |in_flight: usize| {
            (in_flight < limits::IN_FLIGHT_BYTES_PER_CONNECTION_MAX).then_some(in_flight + bytes)
        };
        self.in_flight_bytes
            .try_update(Ordering::Relaxed, Ordering::Relaxed, counted)
            .map_err(|_| ApiError::TooMuch {
                resource: Resource::ConnectionBytes,
            })?;
        Ok(CountedAppend {
            share: self.clone(),
            bytes,
        })
    }
}

impl Drop for CountedAppend {
    fn drop(&mut self) {
        self.share
            .in_flight_bytes
            .fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX: usize = limits::IN_FLIGHT_BYTES_PER_CONNECTION_MAX;

    #[test]
    fn a_connection_is_refused_what_is_beyond_its_share() {
        let share = ConnectionShare::default();
        let first = share.count(MAX - 1).expect("there is room");
        // The largest batch is admissible at any load below the limit.
        let second = share.count(limits::CLIENT_MESSAGE_BYTES_MAX).expect("room");
        assert!(share.count(1).is_err(), "the share is used up");
        drop(first);
        share.count(1).expect("room again");
        drop(second);
        assert_eq!(share.in_flight_bytes.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn many_small_appends_count_more_than_their_bytes() {
        let share = ConnectionShare::default();
        let all: Vec<_> = std::iter::from_fn(|| share.count(1).ok()).collect();
        assert_eq!(all.len(), MAX / limits::IN_FLIGHT_BYTES_PER_APPEND_MIN);
    }
}
