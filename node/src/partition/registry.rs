//! The list of the partitions that run on this node.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::{FutureExt as _, StreamExt as _};
use huntlog_machine::{Cut, Layout, Pool};
use huntlog_raft::{MemberNode, Members, NodeId, PartitionId};
use tokio::sync::watch;
use tokio::task::{JoinError, JoinSet};

use crate::limits;
use crate::partition::{Elsewhere, Partition, PartitionParts, PartitionStartError, PartitionTotal};

/// A snapshot of the running partitions, by number.
pub(crate) type Running = BTreeMap<PartitionId, Arc<Partition>>;

/// The cut of each partition, by a restore.
pub(crate) type Cuts = Vec<(PartitionId, Cut)>;

type Started = Result<Arc<Partition>, PartitionStartError>;

/// The partitions of this node. The original ones appear at once, when the last has started, and so
/// do those of a pool. A partition leaves the list when it is quarantined.
pub(crate) struct Partitions {
    count: u32,
    total: PartitionTotal,
    layout: watch::Sender<Arc<Layout>>,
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
pub(crate) enum Absent {
    /// The node has not started all partitions yet.
    Starting,
    /// The partition is in a pool that the node is about to start.
    Joining,
    Unknown,
    /// The node has stopped the partition, because its state is damaged or differs from other nodes'.
    Quarantined,
}

/// Loads a `partition` that has just started, unless the `cluster` has placed it on other nodes.
/// Stops the partition if that fails.
async fn load_if_kept(partition: Arc<Partition>, cluster: Option<&Members>) -> Started {
    let (id, raft) = (partition.id(), partition.raft());
    if cluster.is_none_or(|it| it.keeps(raft.node_id(), id)) {
        if let Err(source) = raft.loader().load().await.map(drop) {
            partition.stop_at_once().await;
            return Err(PartitionStartError::Load {
                partition: id,
                source,
            });
        }
    } else if !raft.loader().is_loaded() {
        partition.set_elsewhere(Some(Elsewhere::default()));
    }
    Ok(partition)
}

/// Does the same, and starts the partition again from its `parts` if its snapshot does not load.
async fn load_or_repair(
    partition: Arc<Partition>,
    parts: PartitionParts,
    cluster: Option<&Members>,
) -> Started {
    match load_if_kept(partition, cluster).await {
        Err(error) => load_if_kept(Partition::start_again(parts, error).await?, cluster).await,
        loaded => loaded,
    }
}

impl Partitions {
    /// Creates the list of a node that will run `count` partitions.
    pub(crate) fn new(count: u32) -> Self {
        Self {
            count,
            total: PartitionTotal::new(count),
            layout: watch::Sender::new(Layout::new(count).into()),
            list: watch::Sender::default(),
        }
    }

    /// Returns the number of partitions that the cluster was formed with.
    pub(crate) fn count(&self) -> u32 {
        self.count
    }

    /// Returns the number of all partitions, those of pools included.
    pub(crate) fn total(&self) -> u32 {
        self.total.get()
    }

    /// Returns a handle that follows [`Self::total`].
    pub(crate) fn share_total(&self) -> PartitionTotal {
        self.total.clone()
    }

    /// Returns the partitions and pools that this node knows.
    pub(crate) fn layout(&self) -> Arc<Layout> {
        self.layout.borrow().clone()
    }

    pub(crate) fn watch_layout(&self) -> watch::Receiver<Arc<Layout>> {
        self.layout.subscribe()
    }

    /// Adopts a committed list of pools if it is longer than the known one. The list only grows.
    pub(crate) fn note_pools(&self, pools: &[Pool]) {
        self.layout.send_if_modified(|layout| {
            let is_longer = pools.len() > layout.pools.len();
            if is_longer {
                pools.clone_into(&mut Arc::make_mut(layout).pools);
                self.total.set(layout.total());
            }
            is_longer
        });
    }

    /// Adopts the pools that partition 0 has applied here, and returns the layout.
    pub(crate) fn refresh_layout(&self) -> Arc<Layout> {
        if let Ok(first) = self.get(PartitionId(0)) {
            let pools = first.replica().machine().view().layout().pools.clone();
            self.note_pools(&pools);
        }
        self.layout()
    }

    /// Returns the number of partitions that have been started, quarantined ones included.
    pub(crate) fn started_count(&self) -> u32 {
        let list = self.list.borrow();
        u32::try_from(list.running.len() + list.quarantined.len()).expect("at most 64")
    }

    /// Waits until more than `count` partitions have been started.
    pub(crate) async fn until_more_than(&self, count: u32) {
        let has_more = |list: &List| list.running.len() + list.quarantined.len() > count as usize;
        // The sender is part of this, so the wait cannot fail.
        let _ = self.list.subscribe().wait_for(has_more).await;
    }

    /// Starts a partition for each of `parts`. A partition that diverges while applying its log, or
    /// whose snapshot is damaged beyond repair, is quarantined.
    ///
    /// # Errors
    /// When a partition does not start for another reason, or when none starts.
    pub(crate) async fn start(
        &self,
        parts: impl IntoIterator<Item = PartitionParts>,
    ) -> Result<(), PartitionStartError> {
        let parts = BTreeMap::from_iter(parts.into_iter().map(|parts| (parts.id, parts)));
        let mut waiting = parts.clone().into_values();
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
            match joined.map_err(JoinError::try_into_panic) {
                Ok((id, started)) => self.add_to(&mut list, id, started)?,
                Err(Ok(panic)) => std::panic::resume_unwind(panic),
                // The runtime is shutting down, and cancels this task next.
                Err(Err(_)) => std::future::pending().await,
            }
        }
        let first = list.running.get(&PartitionId(0)).cloned();
        let first = first.or_else(|| self.get(PartitionId(0)).ok());
        let cluster = first.map(|it| it.raft().state().committed_members());
        let running = Arc::unwrap_or_clone(std::mem::take(&mut list.running));
        let loads = Vec::from_iter(running.into_iter().map(|(id, partition)| {
            load_or_repair(partition, parts[&id].clone(), cluster.as_ref())
                .map(move |loaded| (id, loaded))
        }));
        let mut loads =
            futures::stream::iter(loads).buffer_unordered(limits::PARTITIONS_STARTING_MAX);
        while let Some((id, loaded)) = loads.next().await {
            self.add_to(&mut list, id, loaded)?;
        }
        self.list.send_modify(|known| {
            Arc::make_mut(&mut known.running).append(Arc::make_mut(&mut list.running));
            known.quarantined.append(&mut list.quarantined);
        });
        Ok(())
    }

    /// Adds a partition to `list` as running or quarantined, unless its error has to stop the node.
    fn add_to(
        &self,
        list: &mut List,
        id: PartitionId,
        started: Started,
    ) -> Result<(), PartitionStartError> {
        let is_last = self.all().is_empty() && list.quarantined.len() + 1 == self.count as usize;
        match started {
            Ok(partition) => {
                Arc::make_mut(&mut list.running).insert(id, partition);
            }
            Err(error) if error.is_of_one_replica() && !is_last => {
                list.quarantined.insert(id, error.to_string());
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Takes a partition off the list, unless it is the last one. Returns whether it did.
    pub(crate) fn quarantine(&self, id: PartitionId, reason: String) -> bool {
        self.list.send_if_modified(|list| {
            let others_run = list.running.len() > 1;
            if others_run {
                Arc::make_mut(&mut list.running).remove(&id);
                list.quarantined.insert(id, reason);
            }
            others_run
        })
    }

    pub(crate) fn quarantined(&self) -> BTreeMap<PartitionId, String> {
        self.list.borrow().quarantined.clone()
    }

    pub(crate) async fn until_quarantined(&self, id: PartitionId) {
        let mut lists = self.list.subscribe();
        let list = lists
            .wait_for(|list| list.quarantined.contains_key(&id))
            .await;
        list.expect("the sender is part of this");
    }

    pub(crate) fn get(&self, id: PartitionId) -> Result<Arc<Partition>, Absent> {
        let list = self.list.borrow();
        match list.running.get(&id) {
            Some(partition) => Ok(partition.clone()),
            None if list.running.is_empty() => Err(Absent::Starting),
            None if list.quarantined.contains_key(&id) => Err(Absent::Quarantined),
            None if id.0 < self.total() => Err(Absent::Joining),
            None => Err(Absent::Unknown),
        }
    }

    pub(crate) fn all(&self) -> Arc<Running> {
        self.list.borrow().running.clone()
    }

    /// Returns the partitions that run now, without the dormant ones.
    pub(crate) fn serving(&self) -> Running {
        let mut serving = Running::clone(&self.all());
        serving.retain(|_, partition| !partition.is_dormant());
        serving
    }

    /// Returns the cuts if this cluster was restored from `cluster_id`, and otherwise an empty list;
    /// `None` while this node cannot tell.
    pub(crate) fn cuts_of(&self, cluster_id: &str) -> Option<Cuts> {
        if self.started_count() < self.refresh_layout().total() {
            return None;
        }
        let (partitions, mut cuts) = (self.all(), Vec::new());
        for (id, partition) in partitions.iter() {
            let membership = partition.raft().state().committed_members().log_id;
            let machine = partition.replica().machine();
            let applied = machine.view().last_applied().map(|id| id.index);
            match machine.view().cut_of(cluster_id) {
                Some(cut) => cuts.push((*id, cut)),
                // Memberships follow the forks in the log.
                None if membership.is_some_and(|id| Some(id.index) <= applied) => {}

                None if partition.is_dormant() => {}
                None => return None,
            }
        }
        (!partitions.is_empty()).then_some(cuts)
    }

    pub(crate) async fn started(&self) -> Arc<Running> {
        let mut lists = self.list.subscribe();
        let list = lists.wait_for(|list| !list.running.is_empty()).await;
        list.expect("the sender is part of this").running.clone()
    }

    /// Returns the members of all Raft groups, without the placement table. A dormant replica's
    /// members are outdated, and do not count.
    pub(crate) fn members(&self) -> BTreeMap<NodeId, MemberNode> {
        let serving = self.serving().into_values();
        serving
            .flat_map(|partition| partition.raft().state().members().nodes)
            .map(|(id, node)| {
                (
                    id,
                    MemberNode {
                        retired_ids: node.retired_ids.clone(),
                        ..node.bare()
                    },
                )
            })
            .collect()
    }

    /// Whether `node` is a member of any Raft group.
    pub(crate) fn has_member(&self, node: NodeId) -> bool {
        let all = self.all();
        all.values()
            .any(|it| !it.is_dormant() && it.raft().state().node(node).is_some())
    }

    /// Whether every Raft group is known to have committed the removal of `node`. Until then a
    /// group may need that node's vote. With placement, partition 0 is the last to remove it.
    pub(crate) fn have_removed(&self, node: NodeId) -> bool {
        let all = self.all();
        let first = all
            .get(&PartitionId(0))
            .map(|it| it.raft().state().committed_members());
        if let Some(members) = first.filter(Members::is_placed) {
            return members.has_removed(node);
        }
        let members = all
            .values()
            .map(|partition| partition.raft().state().committed_members());
        let removals = members.filter(|members| members.has_removed(node)).count();
        removals == self.total() as usize || planted!(GroupRemovalEndsNode) && removals > 0
    }

    /// Shuts all partitions down gracefully.
    pub(crate) async fn stop(&self) {
        let all = self.all();
        futures::future::join_all(all.values().map(|partition| partition.shutdown())).await;
    }
}
