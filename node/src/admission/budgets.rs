//! The node-wide budgets that requests draw on.

use std::sync::Arc;

use huntlog_validation::room::Shortage;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout_at};

use super::message_budget::MessageBudget;
use super::unsent_bytes::UnsentBytes;
use crate::errors::{ApiError, Resource};
use crate::limits;
use crate::partition::{AppendBudget, Room, Shares};

/// The budgets for appends, reads, subscriptions and their responses.
pub(crate) struct RequestBudgets {
    room: Arc<Room>,
    append_budget: AppendBudget,
    /// A permit for each byte of the large requests that are arriving, or wait for their conversion from JSON.
    pub(crate) arriving_bytes: Arc<Semaphore>,
    pool_queue: Arc<Semaphore>,
    scans: ReadSlots,
    /// Reads that the index of players' events serves, which scans must not lock out.
    lookups: ReadSlots,
    read_budget: MessageBudget,
    subscribers: Arc<Semaphore>,
    subscriber_budget: MessageBudget,
    relayed_queries: Arc<Semaphore>,
    backup_reads: Arc<Semaphore>,
    long_conversions: Arc<Semaphore>,
    long_searches: Semaphore,
    unsent: UnsentBytes,
}

/// The permits for open `Read` streams of one kind, and for those that wait to open.
struct ReadSlots {
    open: Arc<Semaphore>,
    waiting: Arc<Semaphore>,
}

impl ReadSlots {
    fn new(open_max: usize) -> Self {
        Self {
            open: Arc::new(Semaphore::new(open_max)),
            waiting: Arc::new(Semaphore::new(limits::READS_QUEUED_MAX)),
        }
    }
}

impl RequestBudgets {
    pub(crate) fn new(room: Arc<Room>) -> Self {
        let shares = *room.shares();
        let unsent = UnsentBytes::new(&shares);
        let budget = |bytes_max| MessageBudget::new(bytes_max, unsent.clone());
        Self {
            room,
            append_budget: AppendBudget::new(shares.appends),
            arriving_bytes: Arc::new(Semaphore::new(shares.arriving)),
            pool_queue: Arc::new(Semaphore::new(limits::READS_QUEUED_MAX)),
            scans: ReadSlots::new(limits::SCANS_MAX),
            lookups: ReadSlots::new(limits::LOOKUPS_MAX),
            read_budget: budget(shares.read_messages),
            subscribers: Arc::new(Semaphore::new(limits::SUBSCRIBERS_MAX)),
            subscriber_budget: budget(shares.subscriber_messages),
            relayed_queries: Arc::new(Semaphore::new(limits::RELAYED_QUERIES_MAX)),
            backup_reads: Arc::new(Semaphore::new(limits::BACKUP_READS_MAX)),
            long_conversions: Arc::new(Semaphore::new(shares.long_conversions)),
            long_searches: Semaphore::new(limits::LONG_SEARCHES_MAX),
            unsent,
        }
    }

    pub(crate) fn shares(&self) -> &Shares {
        self.room.shares()
    }

    pub(crate) fn room(&self) -> &Arc<Room> {
        &self.room
    }

    /// Counts a request of `bytes` that has arrived, and has to wait.
    pub(crate) fn reserve_arriving(&self, bytes: usize) -> Result<SemaphorePermit<'_>, ApiError> {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        let permit = self.arriving_bytes.try_acquire_many(bytes);
        let resource = Resource::ArrivingBytes;
        permit.map_err(|_| ApiError::TooMuch { resource })
    }

    /// Returns the node's budget for appends, forwarded ones included.
    pub(crate) fn append_budget(&self) -> &AppendBudget {
        &self.append_budget
    }

    pub(crate) fn reserve_long_conversion(&self) -> Result<OwnedSemaphorePermit, ApiError> {
        reserve(&self.long_conversions, Resource::LongConversions)
    }

    /// Takes a place in the queue of the read pool.
    pub(crate) fn queue_for_read_pool(&self) -> Result<OwnedSemaphorePermit, ApiError> {
        reserve(&self.pool_queue, Resource::QueuedReads)
    }

    /// Takes a place among the long reads that wait.
    pub(crate) fn queue_for_turn(&self) -> Result<OwnedSemaphorePermit, ApiError> {
        reserve(&self.scans.waiting, Resource::QueuedReads)
    }

    /// Returns the length of the longest queue of reads.
    pub(crate) fn queued_reads(&self) -> usize {
        let queues = [&self.pool_queue, &self.scans.waiting, &self.lookups.waiting];
        let lengths = queues.map(|queue| limits::READS_QUEUED_MAX - queue.available_permits());
        lengths.into_iter().max().unwrap_or(0)
    }

    /// Waits for a permit to open a `Read` stream.
    pub(crate) async fn reserve_read(
        &self,
        is_lookup: bool,
        deadline: Instant,
    ) -> Result<OwnedSemaphorePermit, ApiError> {
        let slots = if is_lookup {
            &self.lookups
        } else {
            &self.scans
        };
        let _waiting = reserve(&slots.waiting, Resource::QueuedReads)?;
        let permit = timeout_at(deadline, slots.open.clone().acquire_owned()).await;
        let resource = Resource::Reads;
        let permit = permit.map_err(|_| ApiError::TooMuch { resource })?;
        Ok(permit.expect("it is never closed"))
    }

    /// Waits for the turn of a long search for the newest events.
    pub(crate) async fn turn_to_search(&self) -> SemaphorePermit<'_> {
        let turn = self.long_searches.acquire().await;
        turn.expect("it is never closed")
    }

    /// Waits for the permit of a scan, for a read that is open already.
    pub(crate) async fn wait_for_scan_permit(&self) -> OwnedSemaphorePermit {
        let permit = self.scans.open.clone().acquire_owned().await;
        permit.expect("it is never closed")
    }

    pub(crate) fn reserve_subscriber(&self) -> Result<OwnedSemaphorePermit, ApiError> {
        // Each subscriber takes memory, so a node that has little left accepts only a few.
        if self.room.shortages().memory >= Some(Shortage::Critical) {
            let memory_bytes = self.room.reading().memory_bytes().unwrap_or(u64::MAX);
            let open = limits::SUBSCRIBERS_MAX - self.subscribers.available_permits();
            if open as u64 >= memory_bytes / limits::MEMORY_PER_LAST_SUBSCRIBER_BYTES {
                let resource = Resource::SubscriberMemory;
                return Err(ApiError::TooMuch { resource });
            }
        }
        reserve(&self.subscribers, Resource::Subscribers)
    }

    /// Waits for a permit to relay a query. One request can need a permit for each partition, so a
    /// few requests would be enough for a refusal.
    pub(crate) async fn reserve_relayed_query(
        &self,
        deadline: Instant,
    ) -> Result<OwnedSemaphorePermit, ApiError> {
        let permit = timeout_at(deadline, self.relayed_queries.clone().acquire_owned()).await;
        Ok(permit
            .map_err(|_| ApiError::Deadline)?
            .expect("it is never closed"))
    }

    pub(crate) fn reserve_backup_read(&self) -> Result<OwnedSemaphorePermit, ApiError> {
        reserve(&self.backup_reads, Resource::BackupReads)
    }

    /// Returns the tracker of large responses that clients have not received yet.
    pub(crate) fn unsent(&self) -> &UnsentBytes {
        &self.unsent
    }

    pub(crate) fn read_budget(&self) -> &MessageBudget {
        &self.read_budget
    }

    pub(crate) fn subscriber_budget(&self) -> &MessageBudget {
        &self.subscriber_budget
    }
}

fn reserve(permits: &Arc<Semaphore>, resource: Resource) -> Result<OwnedSemaphorePermit, ApiError> {
    let permit = permits.clone().try_acquire_owned();
    permit.map_err(|_| ApiError::TooMuch { resource })
}
