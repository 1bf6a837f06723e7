//! The partition and the node that serve a request.

use std::sync::Arc;

use huntlog_raft::{Leadership, PartitionId};

use super::context::{NodeContext, Service};
use super::remote::RemoteNode;
use crate::errors::ApiError;
use crate::partition::{Absent, Partition, WriteError};
use crate::telemetry::Condition;

pub(crate) enum Route {
    /// This node, which leads.
    Local,
    /// Another node, which leads.
    Forward(RemoteNode),
}

impl NodeContext {
    pub(crate) fn to_read(&self, id: PartitionId) -> Result<Arc<Partition>, ApiError> {
        let partition = self.running(id)?;
        if partition.is_dormant() {
            return Err(not_hosted(&partition));
        }
        self.check_serves(&partition)?;
        Ok(partition)
    }

    /// Checks that this node's replica is founded, and at a level that this release serves.
    pub(crate) fn check_serves(&self, partition: &Partition) -> Result<(), ApiError> {
        match partition.serves() {
            true => Ok(()),
            false => Err(self.why_unready(Condition::CatchingUp, Some(partition.id()))),
        }
    }

    /// Waits until this node no longer serves `partition`, and returns the error for its streams.
    pub(crate) async fn until_gone(&self, partition: &Partition) -> ApiError {
        tokio::select! {
            () = self.partitions().until_quarantined(partition.id()) => ApiError::Quarantined(partition.id()),
            () = partition.until_dormant(), if !planted!(SubscriptionOutlivesReplica) => not_hosted(partition),
        }
    }

    /// Returns a partition, even if its replica here is dormant.
    pub(crate) fn running(&self, id: PartitionId) -> Result<Arc<Partition>, ApiError> {
        self.partitions().get(id).map_err(|absent| match absent {
            Absent::Starting | Absent::Joining => self.why_unready(Condition::Forming, None),
            Absent::Unknown => self.unknown_partition(id),
            Absent::Quarantined => ApiError::Quarantined(id),
        })
    }

    /// Checks that the cluster has the partition, whether it runs on this node or not.
    pub(crate) fn check_partition(&self, id: PartitionId) -> Result<(), ApiError> {
        match id.0 < self.partitions().total() {
            true => Ok(()),
            false => Err(self.unknown_partition(id)),
        }
    }

    fn unknown_partition(&self, partition: PartitionId) -> ApiError {
        let partitions = self.partitions().total();
        ApiError::UnknownPartition {
            partition,
            partitions,
        }
    }

    /// Returns a partition to write to. A drained node still accepts writes while it leads,
    /// because no other node could accept them.
    pub(crate) fn to_write(&self, id: PartitionId) -> Result<Arc<Partition>, ApiError> {
        match self.service() {
            Service::Starting | Service::Serving => self.running(id),
            Service::Stopping => Err(ApiError::Stopping),
            Service::Drained => {
                let partition = self.running(id)?;
                match partition.raft().state().leads() {
                    true => Ok(partition),
                    false => Err(ApiError::Drained),
                }
            }
        }
    }
}

/// Returns the error of a request that the dormant replica of `partition` cannot serve.
pub(crate) fn not_hosted(partition: &Partition) -> ApiError {
    let reader = partition.elsewhere().and_then(|it| it.reader);
    ApiError::NotHosted {
        partition: partition.id(),
        host: reader.map(|(id, node)| (id, node.client_address)),
    }
}

impl Route {
    /// Finds the destination of a write to `partition`. A `forwarded` write is not
    /// forwarded again.
    pub(crate) fn of(partition: &Partition, forwarded: bool) -> Result<Self, ApiError> {
        let route = Self::to_leader(partition, forwarded)?;
        if matches!(route, Self::Forward(_)) {
            // A leader of an earlier release would accept the write at any level.
            partition.check_served_level()?;
        }
        Ok(route)
    }

    fn to_leader(partition: &Partition, forwarded: bool) -> Result<Self, ApiError> {
        if let Some(elsewhere) = partition.elsewhere() {
            return match elsewhere.leader {
                Some((id, node)) if !forwarded => Ok(Self::Forward(RemoteNode { id, node })),
                Some(_) => Err(not_hosted(partition)),
                None => Err(ApiError::NoLeader),
            };
        }
        match partition.raft().leadership() {
            Leadership::Local => Ok(Self::Local),
            Leadership::Remote { .. } if partition.lead().is_silent() => Err(ApiError::NoLeader),
            Leadership::Remote { id, node } if forwarded => {
                let (leader, node) = (id, Some(node));
                Err(WriteError::NotLeader { leader, node }.into())
            }
            Leadership::Remote { id, node } => Ok(Self::Forward(RemoteNode { id, node })),
            Leadership::Unknown => Err(ApiError::NoLeader),
        }
    }
}
