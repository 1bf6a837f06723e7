//! The coordinators of a node. One task for each partition starts and ends them, as the leadership
//! and the groups change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use huntlog_machine::groups::ConsumerGroup;
use huntlog_raft::{PartitionId, RaftStatus};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};

use super::coordinator::Coordinator;
use crate::limits;
use crate::partition::Partition;
use crate::routing::NodeContext;
use crate::telemetry::Condition;

type CoordinatorId = (PartitionId, Arc<str>);

pub(crate) struct Coordinators {
    running: watch::Sender<BTreeMap<CoordinatorId, Arc<Coordinator>>>,
    /// The number of coordinators that have events in memory. They share the node's budget equally.
    readers: AtomicUsize,
    /// The most that one coordinator keeps in memory.
    look_ahead_bytes: usize,
}

/// A coordinator's entry in [`Coordinators::running`], which is removed however its task ends.
struct Listed<'a> {
    coordinators: &'a Coordinators,
    context: &'a NodeContext,
    id: CoordinatorId,
    coordinator: Arc<Coordinator>,
}

impl Drop for Listed<'_> {
    fn drop(&mut self) {
        self.coordinators.running.send_if_modified(|running| {
            let is_own = running
                .get(&self.id)
                .is_some_and(|coordinator| Arc::ptr_eq(coordinator, &self.coordinator));
            if is_own {
                running.remove(&self.id);
                self.context.metrics().forget_group(self.id.0, &self.id.1);
            }
            is_own
        });
        self.coordinator.ended.cancel();
    }
}

impl Coordinators {
    pub(crate) fn new(look_ahead_bytes: usize) -> Self {
        Self {
            running: watch::Sender::default(),
            readers: AtomicUsize::new(0),
            look_ahead_bytes,
        }
    }

    /// Waits until this node coordinates `group` in `partition`.
    pub(crate) async fn wait_for(&self, partition: PartitionId, group: &str) -> Arc<Coordinator> {
        let id = (partition, Arc::from(group));
        let mut running = self.running.subscribe();
        let running = running.wait_for(|running| running.contains_key(&id)).await;
        running.expect("the sender is part of this")[&id].clone()
    }

    /// Coordinates the groups of `partition` whenever this node leads it. Returns when Raft stops.
    pub(crate) async fn coordinate_groups(
        self: Arc<Self>,
        context: Arc<NodeContext>,
        partition: Arc<Partition>,
    ) {
        let mut group = partition.raft().watch();
        let term_led = |state: &RaftStatus| state.leads().then_some(state.vote.term);
        while let Ok(term) = group.wait_for(term_led).await {
            tokio::select! {
                deposed = group.wait_for(|state| (term_led(state) != Some(term)).then_some(())) => {
                    // The last state of a Raft that has stopped can still say that it leads.
                    if deposed.is_err() {
                        return;
                    }
                }
                () = self.coordinate_in_term(&context, &partition, term) => {}
            }
        }
    }

    async fn coordinate_in_term(
        self: &Arc<Self>,
        context: &Arc<NodeContext>,
        partition: &Arc<Partition>,
        term: u64,
    ) {
        let mut changes = partition.replica().watch_group_versions();
        let mut tasks = JoinSet::new();
        let mut started: BTreeMap<Arc<str>, AbortHandle> = BTreeMap::new();
        loop {
            let view = partition.replica().machine().view().clone();
            started.retain(|_, task| !task.is_finished());
            for group in view.groups() {
                started.entry(group.name.clone()).or_insert_with(|| {
                    tasks.spawn(self.clone().coordinate_group(
                        context.clone(),
                        partition.clone(),
                        group.name.clone(),
                        term,
                    ))
                });
            }
            drop(view);
            let own = |(id, _): &(&CoordinatorId, &Arc<Coordinator>)| id.0 == partition.id();
            self.running
                .borrow()
                .iter()
                .filter(own)
                .for_each(|(_, coordinator)| coordinator.wake_all());
            tokio::select! {
                _ = changes.changed() => {}
                Some(ended) = tasks.join_next() => {
                    if let Err(Ok(panic)) = ended.map_err(|error| error.try_into_panic()) {
                        std::panic::resume_unwind(panic);
                    }
                }
            }
        }
    }

    async fn coordinate_group(
        self: Arc<Self>,
        context: Arc<NodeContext>,
        partition: Arc<Partition>,
        name: Arc<str>,
        term: u64,
    ) {
        let id = (partition.id(), name.clone());
        let Some(coordinator) = Coordinator::start(context.clone(), partition, name, term).await
        else {
            return tokio::time::sleep(limits::RETRY_DELAY_NO_LEADER).await;
        };
        let listed = Listed {
            coordinators: &self,
            context: &context,
            id,
            coordinator: Arc::new(coordinator),
        };
        self.running.send_modify(|running| {
            _ = running.insert(listed.id.clone(), listed.coordinator.clone())
        });
        listed
            .coordinator
            .run(&self.readers, self.look_ahead_bytes)
            .await;
    }
}

/// Returns the partitions in which a group has another policy than in the first one given, or
/// differs from that one in being paused.
fn differing_partitions(states: &[(PartitionId, &Arc<ConsumerGroup>)]) -> Vec<u32> {
    let differs = |(_, first): &(PartitionId, &Arc<ConsumerGroup>), other: &ConsumerGroup| {
        first.policy != other.policy || first.paused.is_some() != other.paused.is_some()
    };
    let others = states
        .iter()
        .filter(|(_, other)| differs(&states[0], other));
    others.map(|(id, _)| id.0).collect()
}

/// Warns of groups that some partitions lack, or that differ between them. A change reaches the
/// partitions at different moments, so only a difference that is seen twice counts.
pub(crate) async fn watch_groups(context: Arc<NodeContext>) {
    const INTERVAL: Duration = Duration::from_secs(3);
    let mut suspected = BTreeSet::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let partitions = context.partitions().serving();
        let views: Vec<_> = partitions
            .values()
            .filter(|it| it.serves())
            .map(|it| it.replica().machine().view().clone())
            .collect();
        let mut states: BTreeMap<&Arc<str>, Vec<_>> = BTreeMap::new();
        for view in &views {
            view.groups().for_each(|group| {
                states
                    .entry(&group.name)
                    .or_default()
                    .push((view.partition(), group))
            });
        }
        states.retain(|_, states| {
            states.len() < views.len() || !differing_partitions(states).is_empty()
        });
        let found: BTreeSet<Arc<str>> = states.into_keys().cloned().collect();
        let lasting: Vec<&str> = found
            .intersection(&suspected)
            .map(|name| &**name)
            .take(8)
            .collect();
        let message = (!lasting.is_empty()).then(|| {
            format!(
                "affected groups (`huntctl group get` lists their partitions): {}",
                lasting.join(", ")
            )
        });
        context
            .health()
            .set_warning(Condition::GroupDiffers, message);
        suspected = found;
    }
}
