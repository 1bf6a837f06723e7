//! The list of the partitions that run on this node.

use std::collections::BTreeMap;
use std::sync::Arc;

use huntlog_raft::{MemberNode, NodeId, PartitionId};
use tokio::sync::watch;

use crate::partition::{Partition, PartitionParts, PartitionStartError};

/// A snapshot of the running partitions, by number. Partitions that start later are not
/// added to it.
pub(crate) type Running = BTreeMap<PartitionId, Arc<Partition>>;

/// The partitions of this node. They are added one by one while the node starts.
#[derive(Default)]
pub struct Partitions {
    list: watch::Sender<List>,
}

#[derive(Default)]
struct List {
    running: Arc<Running>,
    complete: bool,
}

/// Reason why a partition is not in this node's list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Absent {
    /// The node has not started all partitions yet.
    Starting,
    /// The node has no partition of that number.
    Unknown,
}

impl Partitions {
    /// Starts a partition for each of `parts`, and adds it to the list once it runs.
    ///
    /// # Errors
    /// The error of the first partition that does not start.
    pub async fn start(
        &self,
        parts: impl IntoIterator<Item = PartitionParts>,
    ) -> Result<(), PartitionStartError> {
        for parts in parts {
            self.add(Partition::start(parts).await?);
        }
        self.list.send_modify(|list| list.complete = true);
        Ok(())
    }

    fn add(&self, partition: Arc<Partition>) {
        self.list.send_modify(|list| {
            Arc::make_mut(&mut list.running).insert(partition.id(), partition);
        });
    }

    /// Returns the partition of that number.
    ///
    /// # Errors
    /// When this node does not run it.
    pub fn get(&self, id: PartitionId) -> Result<Arc<Partition>, Absent> {
        let list = self.list.borrow();
        let absent = match list.complete {
            true => Absent::Unknown,
            false => Absent::Starting,
        };
        list.running.get(&id).cloned().ok_or(absent)
    }

    /// Returns the partitions that run now.
    pub fn all(&self) -> Arc<Running> {
        self.list.borrow().running.clone()
    }

    /// Waits until all partitions are started.
    pub async fn started(&self) -> Arc<Running> {
        let mut lists = self.list.subscribe();
        let list = lists.wait_for(|list| list.complete).await;
        list.expect("the sender is part of this").running.clone()
    }

    /// Returns the members of all groups.
    pub fn members(&self) -> BTreeMap<NodeId, MemberNode> {
        let all = self.all();
        all.values()
            .flat_map(|partition| partition.group().state().members().nodes)
            .collect()
    }

    /// Shuts all partitions down gracefully.
    pub async fn stop(&self) {
        let all = self.all();
        futures::future::join_all(all.values().map(|partition| partition.shutdown())).await;
    }
}
