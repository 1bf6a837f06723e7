//! The partition and the node that serve a request.

use std::sync::Arc;

use huntlog_raft::{Leadership, PartitionId};

use super::context::{NodeContext, Service};
use super::forward::RemoteNode;
use crate::partition::{Absent, Partition};
use crate::status::ApiError;

/// The destination of a write.
pub(crate) enum Route {
    /// This node, which leads.
    Local,
    /// Another node, which leads.
    Forward(RemoteNode),
}

impl NodeContext {
    /// Returns a partition to read from.
    pub(crate) fn to_read(&self, id: PartitionId) -> Result<Arc<Partition>, ApiError> {
        self.partitions().get(id).map_err(|absent| match absent {
            Absent::Starting => self.why_starting(),
            Absent::Unknown => self.unknown_partition(id),
            Absent::Quarantined => ApiError::Quarantined(id),
        })
    }

    /// Checks that the cluster has the partition, whether it runs on this node or not.
    pub(crate) fn check_partition(&self, id: PartitionId) -> Result<(), ApiError> {
        match id.0 < self.partitions().count() {
            true => Ok(()),
            false => Err(self.unknown_partition(id)),
        }
    }

    fn unknown_partition(&self, partition: PartitionId) -> ApiError {
        let partitions = self.partitions().count();
        ApiError::UnknownPartition {
            partition,
            partitions,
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
                match partition.raft().state().leads() {
                    true => Ok(partition),
                    false => Err(ApiError::Drained),
                }
            }
        }
    }
}

impl Route {
    /// Finds the destination of a write to `partition`. A `forwarded` write is not
    /// forwarded again.
    pub(crate) fn of(partition: &Partition, forwarded: bool) -> Result<Self, ApiError> {
        match partition.raft().leadership() {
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
