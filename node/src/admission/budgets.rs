//! The node-wide budgets that requests draw on.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::message_budget::MessageBudget;
use super::unsent_bytes::UnsentBytes;
use crate::limits;
use crate::partition::AppendBudget;
use crate::status::{ApiError, Resource};

/// The budgets for appends, reads, subscriptions and their responses.
pub(crate) struct RequestBudgets {
    append_budget: AppendBudget,
    reads: Arc<Semaphore>,
    read_budget: MessageBudget,
    subscribers: Arc<Semaphore>,
    subscriber_budget: MessageBudget,
    forwarded_reads: Arc<Semaphore>,
    backup_reads: Arc<Semaphore>,
    unsent: UnsentBytes,
}

impl RequestBudgets {
    pub(crate) fn new() -> Self {
        let unsent = UnsentBytes::default();
        let budget = |bytes_max| MessageBudget::new(bytes_max, unsent.clone());
        Self {
            append_budget: AppendBudget::default(),
            reads: Arc::new(Semaphore::new(limits::READS_MAX)),
            read_budget: budget(limits::READ_BUFFERS_BYTES_MAX),
            subscribers: Arc::new(Semaphore::new(limits::SUBSCRIBERS_MAX)),
            subscriber_budget: budget(limits::SUBSCRIBER_BUFFERS_BYTES_MAX),
            forwarded_reads: Arc::new(Semaphore::new(limits::FORWARDED_READS_MAX)),
            backup_reads: Arc::new(Semaphore::new(limits::BACKUP_READS_MAX)),
            unsent,
        }
    }

    /// Returns the node's budget for appends, forwarded ones included.
    pub(crate) fn append_budget(&self) -> &AppendBudget {
        &self.append_budget
    }

    pub(crate) fn reserve_read(&self) -> Result<OwnedSemaphorePermit, ApiError> {
        reserve(&self.reads, Resource::Reads)
    }

    pub(crate) fn reserve_subscriber(&self) -> Result<OwnedSemaphorePermit, ApiError> {
        reserve(&self.subscribers, Resource::Subscribers)
    }

    /// Takes a permit to relay a read or a subscription from another node.
    pub(crate) fn reserve_forwarded_read(&self) -> Result<OwnedSemaphorePermit, ApiError> {
        reserve(&self.forwarded_reads, Resource::ForwardedReads)
    }

    /// Whether [`Self::reserve_forwarded_read`] has a permit left.
    pub(crate) fn can_relay_read(&self) -> bool {
        self.forwarded_reads.available_permits() > 0
    }

    /// Whether a subscription may take a permit of [`Self::reserve_forwarded_read`].
    pub(crate) fn can_relay_subscription(&self) -> bool {
        self.forwarded_reads.available_permits() > limits::FORWARDED_READS_SPARE
    }

    pub(crate) fn reserve_backup_read(&self) -> Result<OwnedSemaphorePermit, ApiError> {
        reserve(&self.backup_reads, Resource::BackupReads)
    }

    /// Returns the tracker of large responses that clients have not received yet.
    pub(crate) fn unsent(&self) -> &UnsentBytes {
        &self.unsent
    }

    /// Returns the budget for messages prepared for all readers together.
    pub(crate) fn read_budget(&self) -> &MessageBudget {
        &self.read_budget
    }

    /// Returns the budget for messages prepared for all subscribers together.
    pub(crate) fn subscriber_budget(&self) -> &MessageBudget {
        &self.subscriber_budget
    }
}

fn reserve(permits: &Arc<Semaphore>, resource: Resource) -> Result<OwnedSemaphorePermit, ApiError> {
    let permit = permits.clone().try_acquire_owned();
    permit.map_err(|_| ApiError::TooMuch { resource })
}
