//! The state that the services share, and whether the node serves.

use std::sync::Arc;

use huntlog_ids::pool_named_by;
use huntlog_raft::{PartitionId, Peers};
use tokio::sync::{OwnedSemaphorePermit, watch};

use super::call::Call;
use crate::admission::RequestBudgets;
use crate::errors::ApiError;
use crate::partition::{Partition, Partitions, ReadPool, Room};
use crate::telemetry::{Condition, Health, Metrics, OldConsumer, UnreadyReason};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Service {
    Starting,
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

pub(crate) struct NodeContext {
    peers: Arc<Peers>,
    pub(super) partitions: Arc<Partitions>,
    metrics: Arc<Metrics>,
    health: Health,
    service: watch::Sender<Service>,
    /// The lock that serialises draining and undraining.
    changing: tokio::sync::Mutex<()>,
    budgets: RequestBudgets,
    read_pool: ReadPool,
}

impl NodeContext {
    /// Creates the context of a starting node, with the `partitions` that it will run.
    pub(crate) fn new(
        peers: Arc<Peers>,
        partitions: Arc<Partitions>,
        metrics: Arc<Metrics>,
        health: Health,
        read_pool: ReadPool,
        room: Arc<Room>,
    ) -> Self {
        Self {
            peers,
            partitions,
            metrics,
            health,
            service: watch::Sender::new(Service::Starting),
            changing: tokio::sync::Mutex::default(),
            budgets: RequestBudgets::new(room),
            read_pool,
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
    /// resume from, and append streams end once the appends they have taken have responses.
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

    pub(crate) fn service(&self) -> Service {
        *self.service.borrow()
    }

    pub(crate) fn watch_service(&self) -> watch::Receiver<Service> {
        self.service.subscribe()
    }

    pub(crate) fn health(&self) -> &Health {
        &self.health
    }

    pub(crate) fn budgets(&self) -> &RequestBudgets {
        &self.budgets
    }

    pub(crate) fn read_pool(&self) -> &ReadPool {
        &self.read_pool
    }

    /// Waits in a bounded queue for a turn of the read pool, if a response `is_large`.
    pub(crate) async fn turn_to_respond(
        &self,
        is_large: bool,
    ) -> Result<Option<OwnedSemaphorePermit>, ApiError> {
        if !is_large {
            return Ok(None);
        }
        let _queued = self.budgets.queue_for_turn()?;
        Ok(Some(self.read_pool.take_turn().await))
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

    pub(crate) fn partitions(&self) -> &Partitions {
        &self.partitions
    }

    /// Lists the client of a stream as one that would miss pools, unless it knows them, or reads only
    /// `hunts` that no pool can have. It stays listed until the result is dropped.
    pub(crate) fn note_consumer(
        &self,
        call: &Call,
        what: &str,
        hunts: &[String],
    ) -> Option<OldConsumer> {
        let is_affected = hunts.is_empty() || hunts.iter().any(|it| pool_named_by(it).is_some());
        (is_affected && !call.knows_pools && !call.forwarded).then(|| {
            let name = &call.caller.identity.name;
            let from = call
                .caller
                .remote
                .map(|it| format!(" from {}", it.ip()))
                .unwrap_or_default();
            self.health
                .old_consumers()
                .note_stream(format!("{what} with the identity `{name}`{from}"))
        })
    }

    pub(crate) fn check_started(&self) -> Result<(), ApiError> {
        match self.service() {
            Service::Starting => Err(self.why_unready(Condition::Forming, None)),
            _ => Ok(()),
        }
    }

    /// Returns the refusal of a request that comes too early, with what readiness says of `kind`.
    pub(super) fn why_unready(&self, kind: Condition, partition: Option<PartitionId>) -> ApiError {
        let reason = UnreadyReason { kind, partition };
        match self.health.state().unready.remove(&reason) {
            Some(waiting) => ApiError::Waiting(waiting),
            None => ApiError::Starting,
        }
    }

    /// Whether append streams can stay open. A stopping node refuses every append, and so
    /// does a drained node that leads no partition.
    pub(crate) fn takes_appends(&self) -> bool {
        let leads = |partition: &Arc<Partition>| partition.raft().state().leads();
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
}
