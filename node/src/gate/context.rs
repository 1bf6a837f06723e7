//! The state that the services share, and whether the node serves.

use std::sync::Arc;

use huntlog_raft::{Leadership, PartitionId, Peers};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use super::forward::RemoteNode;
use super::message_budget::MessageBudget;
use super::untaken::Untaken;
use crate::answers::{ApiError, Resource};
use crate::limits;
use crate::partition::{AppendBudget, Partition};
use crate::partitions::{Absent, Partitions};
use crate::telemetry::{Condition, Health, Metrics, Trouble};

/// The service state of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Service {
    /// The partitions have not started yet.
    Starting,
    /// The node serves.
    Serving,
    /// An operator has taken the node out of service.
    Drained,
    /// The node is shutting down and accepts no new requests.
    Stopping,
}

impl Service {
    /// Whether clients should use another node.
    pub(crate) fn is_draining(self) -> bool {
        matches!(self, Self::Drained | Self::Stopping)
    }
}

/// The state that the services of a node share.
pub(crate) struct NodeContext {
    peers: Arc<Peers>,
    partitions: Arc<Partitions>,
    metrics: Arc<Metrics>,
    health: Health,
    service: watch::Sender<Service>,
    /// The lock that serialises draining and undraining.
    changing: tokio::sync::Mutex<()>,
    append_budget: AppendBudget,
    reads: Arc<Semaphore>,
    read_budget: MessageBudget,
    subscribers: Arc<Semaphore>,
    subscriber_budget: MessageBudget,
    forwarded_reads: Arc<Semaphore>,
    untaken: Untaken,
}

/// The destination of a write.
pub(crate) enum Route {
    /// This node, which leads.
    Local,
    /// Another node, which leads.
    Forward(RemoteNode),
}

impl NodeContext {
    /// Creates the context of a starting node, with the `partitions` that it will run.
    pub(crate) fn new(
        peers: Arc<Peers>,
        partitions: Arc<Partitions>,
        metrics: Arc<Metrics>,
        health: Health,
    ) -> Self {
        let untaken = Untaken::default();
        let budget = |bytes_max| MessageBudget::new(bytes_max, untaken.clone());
        Self {
            peers,
            partitions,
            metrics,
            health,
            service: watch::Sender::new(Service::Starting),
            changing: tokio::sync::Mutex::default(),
            append_budget: AppendBudget::default(),
            reads: Arc::new(Semaphore::new(limits::READS_MAX)),
            read_budget: budget(limits::READ_BUFFERS_BYTES_MAX),
            subscribers: Arc::new(Semaphore::new(limits::SUBSCRIBERS_MAX)),
            subscriber_budget: budget(limits::SUBSCRIBER_BUFFERS_BYTES_MAX),
            forwarded_reads: Arc::new(Semaphore::new(limits::FORWARDED_READS_MAX)),
            untaken,
        }
    }

    /// Puts a starting node into service, unless it is already stopping.
    pub(crate) fn serve(&self) {
        self.service.send_if_modified(|service| {
            let starting = *service == Service::Starting;
            if starting {
                *service = Service::Serving;
            }
            starting
        });
        self.health.resolve(Condition::Starting, None);
    }

    /// Stops accepting new work: writes are refused, subscriptions end with the offset to
    /// resume from, and append streams end once the appends they have taken are answered.
    pub(crate) fn stop(&self) {
        self.service.send_replace(Service::Stopping);
        self.health
            .report(Condition::Draining, None, "the node is stopping");
    }

    /// Takes the node out of service until [`Self::return_to_service`]: subscriptions end,
    /// and writes are refused unless the node leads.
    pub(crate) fn leave_service(&self) -> Result<(), ApiError> {
        self.change_service(Service::Drained)?;
        let told = "an operator has drained this node; use another one";
        self.health.report(Condition::Draining, None, told);
        Ok(())
    }

    /// Takes the lock that serialises draining and undraining. Draining takes several steps,
    /// and a concurrent undrain would undo only some of them.
    pub(crate) async fn begin_change(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.changing.lock().await
    }

    /// Puts a drained node back into service, unless it is stopping.
    pub(crate) fn return_to_service(&self) -> Result<(), ApiError> {
        match self.service() {
            Service::Drained => self.change_service(Service::Serving)?,
            Service::Stopping => return Err(ApiError::Stopping),
            Service::Starting | Service::Serving => {}
        }
        self.health.resolve(Condition::Draining, None);
        Ok(())
    }

    /// Changes the service state to `to`. Fails while the node is starting or stopping.
    fn change_service(&self, to: Service) -> Result<(), ApiError> {
        let mut refused = None;
        self.service.send_if_modified(|service| {
            refused = match service {
                Service::Starting => Some(ApiError::Starting),
                Service::Stopping => Some(ApiError::Stopping),
                Service::Serving | Service::Drained => None,
            };
            if refused.is_none() {
                *service = to;
            }
            refused.is_none()
        });
        refused.map_or(Ok(()), Err)
    }

    /// Returns the node's service state.
    pub(crate) fn service(&self) -> Service {
        *self.service.borrow()
    }

    /// Subscribes to the node's service state.
    pub(crate) fn watch_service(&self) -> watch::Receiver<Service> {
        self.service.subscribe()
    }

    /// Returns the node's health.
    pub(crate) fn health(&self) -> &Health {
        &self.health
    }

    /// Returns the node's budget for appends, forwarded ones included.
    pub(crate) fn append_budget(&self) -> &AppendBudget {
        &self.append_budget
    }

    pub(crate) fn peers(&self) -> &Arc<Peers> {
        &self.peers
    }

    pub(crate) fn metrics(&self) -> &Arc<Metrics> {
        &self.metrics
    }

    /// Waits until the node is drained or stopping.
    pub(crate) async fn drained(&self) {
        let mut service = self.watch_service();
        // The sender lives in the context, so the wait cannot fail.
        let _ = service.wait_for(|service| service.is_draining()).await;
    }

    /// The partitions of this node.
    pub(crate) fn partitions(&self) -> &Partitions {
        &self.partitions
    }

    /// Returns a partition to read from.
    pub(crate) fn to_read(&self, id: PartitionId) -> Result<Arc<Partition>, ApiError> {
        self.partitions.get(id).map_err(|absent| match absent {
            Absent::Starting => self.why_starting(),
            Absent::Unknown => self.unknown_partition(id),
            Absent::Quarantined => ApiError::Quarantined(id),
        })
    }

    /// Checks that the cluster has the partition, whether it runs on this node or not.
    pub(crate) fn check_partition(&self, id: PartitionId) -> Result<(), ApiError> {
        match id.0 < self.partitions.count() {
            true => Ok(()),
            false => Err(self.unknown_partition(id)),
        }
    }

    fn unknown_partition(&self, partition: PartitionId) -> ApiError {
        let partitions = self.partitions.count();
        ApiError::UnknownPartition {
            partition,
            partitions,
        }
    }

    /// Checks that the node has started its partitions.
    pub(crate) fn check_started(&self) -> Result<(), ApiError> {
        match self.service() {
            Service::Starting => Err(self.why_starting()),
            _ => Ok(()),
        }
    }

    /// Returns a partition to write to. A drained node still accepts writes while it leads,
    /// because no other node could accept them.
    pub(crate) fn to_write(&self, id: PartitionId) -> Result<Arc<Partition>, ApiError> {
        match self.service() {
            Service::Starting | Service::Serving => self.to_read(id),
            Service::Stopping => Err(ApiError::Stopping),
            Service::Drained => {
                let partition = self.to_read(id)?;
                match partition.group().state().leads() {
                    true => Ok(partition),
                    false => Err(ApiError::Drained),
                }
            }
        }
    }

    /// Returns the reason why this node serves nothing yet.
    fn why_starting(&self) -> ApiError {
        let forming = Trouble {
            kind: Condition::Forming,
            partition: None,
        };
        match self.health.state().troubles.remove(&forming) {
            Some(waiting) => ApiError::Waiting(waiting),
            None => ApiError::Starting,
        }
    }

    /// Whether append streams can stay open. A stopping node refuses every append, and so
    /// does a drained node that leads no partition.
    pub(crate) fn takes_appends(&self) -> bool {
        let leads = |partition: &Arc<Partition>| partition.group().state().leads();
        match self.service() {
            Service::Starting | Service::Serving => true,
            Service::Drained => self.partitions.all().values().any(leads),
            Service::Stopping => false,
        }
    }

    /// Returns the error with which this draining node refuses new requests.
    pub(crate) fn why_draining(&self) -> ApiError {
        match self.service() {
            Service::Stopping => ApiError::Stopping,
            _ => ApiError::Drained,
        }
    }

    pub(crate) fn reserve_read(&self) -> Result<OwnedSemaphorePermit, ApiError> {
        self.reads
            .clone()
            .try_acquire_owned()
            .map_err(|_| ApiError::TooMuch {
                resource: Resource::Reads,
            })
    }

    pub(crate) fn reserve_subscriber(&self) -> Result<OwnedSemaphorePermit, ApiError> {
        self.subscribers
            .clone()
            .try_acquire_owned()
            .map_err(|_| ApiError::TooMuch {
                resource: Resource::Subscribers,
            })
    }

    /// Takes a permit to relay a read or a subscription from another node.
    pub(crate) fn reserve_forwarded_read(&self) -> Result<OwnedSemaphorePermit, ApiError> {
        self.forwarded_reads
            .clone()
            .try_acquire_owned()
            .map_err(|_| ApiError::TooMuch {
                resource: Resource::ForwardedReads,
            })
    }

    /// Returns the tracker of large answers that clients have not received yet.
    pub(crate) fn untaken(&self) -> &Untaken {
        &self.untaken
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

impl Route {
    /// Finds the destination of a write to `partition`. A `forwarded` write is not
    /// forwarded again.
    pub(crate) fn of(partition: &Partition, forwarded: bool) -> Result<Self, ApiError> {
        match partition.group().leadership() {
            Leadership::Local => Ok(Self::Local),
            Leadership::Remote { .. } if partition.lead().is_silent() => Err(ApiError::NoLeader),
            Leadership::Remote { id, node } if forwarded => Err(ApiError::NotLeader {
                leader: id,
                address: Some(node.client_address),
            }),
            Leadership::Remote { id, node } => Ok(Self::Forward(RemoteNode { id, node })),
            Leadership::Unknown => Err(ApiError::NoLeader),
        }
    }
}
