//! The list of the partitions that run on this node.

use std::collections::BTreeMap;
use std::sync::Arc;

use huntlog_machine::Cut;
use huntlog_raft::{MemberNode, NodeId, PartitionId};
use tokio::sync::watch;
use tokio::task::{JoinError, JoinSet};

use crate::limits;
use crate::partition::{Partition, PartitionParts, PartitionStartError};

/// A snapshot of the running partitions, by number.
pub(crate) type Running = BTreeMap<PartitionId, Arc<Partition>>;

/// The cut of each partition, by a restore.
pub(crate) type Cuts = Vec<(PartitionId, Cut)>;

/// The partitions of this node. All appear at once, when the last has started. A partition
/// leaves the list when it is quarantined.
pub struct Partitions {
    count: u32,
    list: watch::Sender<List>,
}

#[derive(Default)]
struct List {
    /// Empty only while the node starts.
    running: Arc<Running>,
    /// The partitions that this node has stopped, each with the reason.
    quarantined: BTreeMap<PartitionId, String>,
}

/// Reason why a partition is not in this node's list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Absent {
    /// The node has not started all partitions yet.
    Starting,
    /// The node has no partition of that number.
    Unknown,
    /// The node has stopped the partition, because its state differs from other nodes'.
    Quarantined,
}

impl Partitions {
    /// Creates the list of a node that will run `count` partitions.
    pub fn new(count: u32) -> Self {
        Self {
            count,
            list: watch::Sender::default(),
        }
    }

    /// Returns the cluster's number of partitions.
    pub fn count(&self) -> u32 {
        self.count
    }

    /// Starts a partition for each of `parts`. A partition that diverges while applying its log is
    /// quarantined.
    ///
    /// # Errors
    /// When a partition does not start for another reason, or when all partitions diverge.
    pub async fn start(
        &self,
        parts: impl IntoIterator<Item = PartitionParts>,
    ) -> Result<(), PartitionStartError> {
        let mut waiting = parts.into_iter();
        let mut starting = JoinSet::new();
        let mut list = List::default();
        loop {
            for parts in waiting
                .by_ref()
                .take(limits::PARTITIONS_STARTING_MAX - starting.len())
            {
                starting.spawn(async move { (parts.id, Partition::start(parts).await) });
            }
            let Some(joined) = starting.join_next().await else {
                break;
            };
            let is_last = list.quarantined.len() + 1 == self.count as usize;
            match joined.map_err(JoinError::try_into_panic) {
                Ok((id, Ok(partition))) => {
                    Arc::make_mut(&mut list.running).insert(id, partition);
                }
                Ok((id, Err(error))) if error.is_divergence() && !is_last => {
                    list.quarantined.insert(id, error.to_string());
                }
                Ok((_, Err(error))) => return Err(error),
                Err(Ok(panic)) => std::panic::resume_unwind(panic),
                // The runtime is shutting down, and cancels this task next.
                Err(Err(_)) => std::future::pending().await,
            }
        }
        self.list.send_replace(list);
        Ok(())
    }

    /// Takes a partition off the list, unless it is the last one. Returns whether it did.
    pub fn quarantine(&self, id: PartitionId, reason: String) -> bool {
        self.list.send_if_modified(|list| {
            let others_run = list.running.len() > 1;
            if others_run {
                Arc::make_mut(&mut list.running).remove(&id);
                list.quarantined.insert(id, reason);
            }
            others_run
        })
    }

    /// Returns the quarantined partitions, each with the reason.
    pub fn quarantined(&self) -> BTreeMap<PartitionId, String> {
        self.list.borrow().quarantined.clone()
    }

    /// Waits until the partition `id` is quarantined.
    pub async fn until_quarantined(&self, id: PartitionId) {
        let mut lists = self.list.subscribe();
        let list = lists
            .wait_for(|list| list.quarantined.contains_key(&id))
            .await;
        list.expect("the sender is part of this");
    }

    /// Returns the partition of that number.
    ///
    /// # Errors
    /// When this node does not run it.
    pub fn get(&self, id: PartitionId) -> Result<Arc<Partition>, Absent> {
        let list = self.list.borrow();
        match list.running.get(&id) {
            Some(partition) => Ok(partition.clone()),
            None if list.running.is_empty() => Err(Absent::Starting),
            None if list.quarantined.contains_key(&id) => Err(Absent::Quarantined),
            None => Err(Absent::Unknown),
        }
    }

    /// Returns the partitions that run now.
    pub fn all(&self) -> Arc<Running> {
        self.list.borrow().running.clone()
    }

    /// Returns the cuts if this cluster was restored from `cluster_id`, and otherwise an empty list;
    /// `None` while this node cannot tell.
    pub(crate) fn cuts_of(&self, cluster_id: &str) -> Option<Cuts> {
        let (partitions, mut cuts) = (self.all(), Vec::new());
        for (id, partition) in partitions.iter() {
            let membership = partition.raft().state().committed_members().log_id;
            let machine = partition.replica().machine();
            let applied = machine.view().last_applied().map(|id| id.index);
            match machine.view().cut_of(cluster_id) {
                Some(cut) => cuts.push((*id, cut)),
                // Memberships follow the forks in the log.
                None if membership.is_some_and(|id| Some(id.index) <= applied) => {}
                None => return None,
            }
        }
        (!partitions.is_empty()).then_some(cuts)
    }

    /// Waits until all partitions are started.
    pub async fn started(&self) -> Arc<Running> {
        let mut lists = self.list.subscribe();
        let list = lists.wait_for(|list| !list.running.is_empty()).await;
        list.expect("the sender is part of this").running.clone()
    }

    /// Returns the members of all groups.
    pub fn members(&self) -> BTreeMap<NodeId, MemberNode> {
        let all = self.all();
        all.values()
            .flat_map(|partition| partition.raft().state().members().nodes)
            .collect()
    }

    /// Whether `node` is a member of any group.
    pub fn has_member(&self, node: NodeId) -> bool {
        let all = self.all();
        all.values()
            .any(|partition| partition.raft().state().node(node).is_some())
    }

    /// Whether every group is known to have committed the removal of `node`. Until then a group may
    /// need that node's vote.
    pub fn have_removed(&self, node: NodeId) -> bool {
        let all = self.all();
        let members = all
            .values()
            .map(|partition| partition.raft().state().committed_members());
        let removals = members.filter(|members| members.has_removed(node)).count();
        removals == self.count as usize || planted!(GroupRemovalEndsNode) && removals > 0
    }

    /// Shuts all partitions down gracefully.
    pub async fn stop(&self) {
        let all = self.all();
        futures::future::join_all(all.values().map(|partition| partition.shutdown())).await;
    }
}
