//! A memory budget for outgoing messages, shared by many readers or subscribers.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use super::page_queue::{PageQueue, Stopped};
use super::unsent_bytes::UnsentBytes;
use crate::limits;

/// The unit that a budget is counted in.
const UNIT_BYTES: usize = 1024;
/// The units reserved for a message before its size is known: enough for the largest message.
#[expect(clippy::cast_possible_truncation, reason = "a message is a few MiB")]
const MESSAGE_UNITS: u32 = limits::READ_MESSAGE_BYTES_MAX.div_ceil(UNIT_BYTES) as u32;

/// A byte budget shared by many page queues.
///
/// Read-ahead may use half of the budget. The other half is reserved for clients that have read
/// all their messages, so that slow clients do not delay fast ones.
///
/// A page queue waits for the budget only after its client has read everything. The page queue
/// holds none of the budget then, so waiting cannot deadlock: room appears once other clients
/// read their messages or are disconnected.
#[derive(Clone)]
pub(crate) struct MessageBudget {
    units: Arc<Semaphore>,
    /// Messages are prepared ahead only while at least this many units are free.
    free_units_to_read_ahead: usize,
    /// Permits for the scans that hold room while they wait for a turn of the read pool. If all
    /// scans could, they would leave no room for short reads.
    scans: Arc<Semaphore>,
    unsent: UnsentBytes,
}

impl MessageBudget {
    /// Creates a budget of `bytes_max`. `unsent` counts the messages being sent, which
    /// still hold their part of the budget.
    pub(crate) fn new(bytes_max: usize, unsent: UnsentBytes) -> Self {
        let units = bytes_max / UNIT_BYTES;
        Self {
            units: Arc::new(Semaphore::new(units)),
            free_units_to_read_ahead: units / 2,
            scans: Arc::new(Semaphore::new(limits::SCANS_WITH_ROOM_MAX)),
            unsent,
        }
    }

    /// Reserves `bytes` if they are free now. It is for a client that has read all its messages.
    pub(crate) fn try_reserve(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let units = u32::try_from(bytes.div_ceil(UNIT_BYTES)).ok()?;
        self.units.clone().try_acquire_many_owned(units).ok()
    }

    /// Reserves `bytes` from the half of the budget that read-ahead may use.
    pub(crate) fn try_reserve_spare(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let has_spare = self.units.available_permits() >= self.free_units_to_read_ahead;
        crossed!(SUBSCRIBER_BUFFERS_BYTES_MAX if !has_spare);
        has_spare.then(|| self.try_reserve(bytes))?
    }

    /// Reserves room for one more message to `page_queue`, whatever its size.
    ///
    /// # Errors
    /// When the client went away or has stalled.
    pub(crate) async fn reserve(
        &self,
        page_queue: &PageQueue,
    ) -> Result<OwnedSemaphorePermit, Stopped> {
        if let Some(ahead) = self.try_reserve_spare(limits::READ_MESSAGE_BYTES_MAX) {
            return Ok(ahead);
        }
        page_queue.emptied().await?;
        Ok(self.wait_for_room().await)
    }

    /// Like [`Self::reserve`], for one step of a scan. Returns the permit to scan, and the room.
    pub(crate) async fn reserve_for_scan(
        &self,
        page_queue: &PageQueue,
    ) -> Result<(OwnedSemaphorePermit, OwnedSemaphorePermit), Stopped> {
        let scanning = self.wait_to_scan().await;
        if let Some(ahead) = self.try_reserve_spare(limits::READ_MESSAGE_BYTES_MAX) {
            return Ok((scanning, ahead));
        }
        // Other scans must not wait for this client.
        drop(scanning);
        page_queue.emptied().await?;
        Ok((self.wait_to_scan().await, self.wait_for_room().await))
    }

    async fn wait_to_scan(&self) -> OwnedSemaphorePermit {
        let permit = self.scans.clone().acquire_owned().await;
        permit.expect("it is never closed")
    }

    async fn wait_for_room(&self) -> OwnedSemaphorePermit {
        let mut room = std::pin::pin!(self.units.clone().acquire_many_owned(MESSAGE_UNITS));
        loop {
            self.unsent.close_stalled();
            if let Ok(permit) = timeout(limits::STALLED_CHECK_INTERVAL, &mut room).await {
                return permit.expect("it is never closed");
            }
        }
    }
}

/// Reduces `permit` to the units that a message of `bytes` needs, and frees the rest.
pub(crate) fn shrink(mut permit: OwnedSemaphorePermit, bytes: usize) -> OwnedSemaphorePermit {
    let used = (bytes / UNIT_BYTES + 1).min(permit.num_permits());
    permit
        .split(used)
        .expect("no more is split off than there is")
}
