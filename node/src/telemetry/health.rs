//! A node's liveness and readiness, with the reasons if it is not live or not ready.
//!
//! The parts of a node report problems to a [`Health`], and withdraw a report once its cause is
//! over. The reports are watched by the admin port, the gRPC health service and the shutdown
//! code.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use huntlog_conditions::{Condition, Readiness};
use huntlog_raft::PartitionId;
use tokio::sync::watch;

use super::OldConsumers;

const LEADERLESS: [Condition; 2] = [Condition::NoLeader, Condition::LeaderSilent];
/// The conditions of a partition that has a leader, and still makes no progress on this node.
pub(super) const STALLED: [Condition; 2] = [Condition::CommitStalled, Condition::ReplicaStalled];

/// A reason not to be ready, for one partition or for the whole node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UnreadyReason {
    pub kind: Condition,
    /// The partition concerned; `None` means the whole node.
    pub partition: Option<PartitionId>,
}

/// All reports that have not been withdrawn, each with a message for people.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HealthState {
    /// The cause of a permanent failure. The node must be stopped.
    pub failure: Option<String>,
    /// The reasons why the node, or one of its partitions, does not serve for now.
    pub unready: BTreeMap<UnreadyReason, String>,
    /// The warnings, which do not keep the node from serving.
    pub warnings: BTreeMap<Condition, String>,
    partitions: usize,
    /// The dormant replicas, each with the reports that would count if it served.
    dormant: BTreeMap<PartitionId, BTreeMap<UnreadyReason, String>>,
}

impl HealthState {
    pub(crate) fn dormant(&self) -> impl Iterator<Item = PartitionId> {
        self.dormant.keys().copied()
    }

    /// Returns whether the disk is nearly full or hangs, or a replica is quarantined, dormant or not.
    pub(crate) fn has_storage_fault(&self) -> bool {
        let faults = [
            Condition::DiskNearlyFull,
            Condition::DiskHangs,
            Condition::PartitionQuarantined,
        ];
        faults.iter().any(|it| self.warnings.contains_key(it))
    }

    /// Returns the reports that `trouble` belongs to, and whether they count.
    fn reports_of(
        &mut self,
        trouble: UnreadyReason,
    ) -> (&mut BTreeMap<UnreadyReason, String>, bool) {
        match trouble.partition.and_then(|id| self.dormant.get_mut(&id)) {
            Some(muted) => (muted, false),
            None => (&mut self.unready, true),
        }
    }

    /// Returns false once the node has failed for good: the process has to be restarted.
    pub(crate) fn is_live(&self) -> bool {
        self.failure.is_none()
    }

    /// Returns every report, with its partition and its message: the failure first, the
    /// warnings last.
    pub(crate) fn reports(
        &self,
    ) -> impl Iterator<Item = (Condition, Option<PartitionId>, &String)> {
        let failure = self
            .failure
            .iter()
            .map(|text| (Condition::Failed, None, text));
        let unready = self
            .unready
            .iter()
            .map(|(it, text)| (it.kind, it.partition, text));
        let warnings = self.warnings.iter().map(|(it, text)| (*it, None, text));
        failure.chain(unready).chain(warnings)
    }

    /// Returns the partitions that have no working leader, as this node sees it.
    pub(crate) fn leaderless(&self) -> BTreeSet<PartitionId> {
        self.partitions_with(&LEADERLESS).collect()
    }

    fn partitions_with(&self, kinds: &[Condition]) -> impl Iterator<Item = PartitionId> {
        let reports = self.unready.keys().filter(|it| kinds.contains(&it.kind));
        reports.filter_map(|it| it.partition)
    }

    /// Returns a predicate that takes a report's partition and decides whether the report affects
    /// the whole node. The troubles of a leaderless or stalled partition do not affect it as long as
    /// another partition is neither. Otherwise one stuck partition would take all nodes out of
    /// service.
    pub(crate) fn concerns_node(&self) -> impl Fn(Option<PartitionId>) -> bool {
        let mut stuck = self.leaderless();
        stuck.extend(self.partitions_with(&STALLED));
        let none_works = stuck.len() + self.dormant.len() >= self.partitions;
        move |partition| none_works || partition.is_none_or(|id| !stuck.contains(&id))
    }

    /// Returns whether the node could accept writes if it led. Otherwise it leaves elections to the
    /// others, and the balancer gives it no partition.
    pub(crate) fn can_lead(&self) -> bool {
        // A node with a hung disk stays ready: it still forwards requests, and a stall of a shared disk
        // must not take all nodes out of service.
        self.is_live() && !self.warnings.contains_key(&Condition::DiskHangs)
    }

    pub(crate) fn is_ready(&self) -> bool {
        let mut troubled = self.unready.keys().map(|it| it.partition);
        self.is_live() && !troubled.any(self.concerns_node())
    }
}

/// A handle to which a node's parts report their state. Clones share one state.
#[derive(Clone, Debug)]
pub struct Health {
    state: Arc<watch::Sender<HealthState>>,
    old_consumers: OldConsumers,
}

impl Health {
    /// Creates the health of a starting node, which is not ready until
    /// [`Condition::Starting`] is withdrawn.
    pub fn starting() -> Self {
        let health = Self {
            state: Arc::new(watch::Sender::new(HealthState::default())),
            old_consumers: OldConsumers::default(),
        };
        health.set_partitions(1);
        health.report(Condition::Starting, None, "the node is starting");
        health
    }

    /// Sets the number of partitions that run on the node.
    pub(crate) fn set_partitions(&self, running: usize) {
        self.change(|state| std::mem::replace(&mut state.partitions, running) != running);
    }

    /// Withdraws all troubles of a partition that has stopped. The number of running partitions is
    /// unchanged until [`Self::set_partitions`] is called.
    pub(crate) fn forget_partition(&self, id: PartitionId) {
        self.change(|state| {
            state.dormant.remove(&id);
            let before = state.unready.len();
            state.unready.retain(|it, _| it.partition != Some(id));
            state.unready.len() < before
        });
    }

    /// Reports trouble, or changes the message of trouble already reported.
    pub(crate) fn report(
        &self,
        kind: Condition,
        partition: Option<PartitionId>,
        message: impl Into<String>,
    ) {
        debug_assert_eq!(kind.row().readiness, Some(Readiness::Reason));
        let trouble = UnreadyReason { kind, partition };
        let message = message.into();
        self.change(|state| {
            let (reports, count) = state.reports_of(trouble);
            reports.insert(trouble, message.clone()) != Some(message) && count
        });
    }

    /// Withdraws trouble that is over.
    pub(crate) fn resolve(&self, kind: Condition, partition: Option<PartitionId>) {
        let trouble = UnreadyReason { kind, partition };
        self.change(|state| {
            let (reports, count) = state.reports_of(trouble);
            reports.remove(&trouble).is_some() && count
        });
    }

    /// Sets whether a partition's replica is dormant. Its troubles do not count meanwhile.
    pub(crate) fn set_dormant(&self, id: PartitionId, is_dormant: bool) {
        self.change(|state| {
            state
                .unready
                .extend(state.dormant.remove(&id).unwrap_or_default());
            if is_dormant {
                let own = state
                    .unready
                    .extract_if(.., |it, _| it.partition == Some(id));
                state.dormant.insert(id, own.collect());
            }
            true
        });
    }

    /// Returns the node's record of clients that do not know pools.
    pub(crate) fn old_consumers(&self) -> &OldConsumers {
        &self.old_consumers
    }

    /// Reports a warning, or changes its message.
    pub(crate) fn warn(&self, warning: Condition, message: impl Into<String>) {
        debug_assert_eq!(warning.row().readiness, Some(Readiness::Warning));
        let message = message.into();
        self.change(|state| state.warnings.insert(warning, message.clone()) != Some(message));
    }

    pub(crate) fn calm(&self, warning: Condition) {
        self.change(|state| state.warnings.remove(&warning).is_some());
    }

    /// Reports a warning, or withdraws it if there is no `message`. Logs it when it begins.
    pub(crate) fn set_warning(&self, warning: Condition, message: Option<String>) {
        let Some(message) = message else {
            return self.calm(warning);
        };
        if !self.state.borrow().warnings.contains_key(&warning) {
            tracing::warn!(
                code = warning.row().id,
                details = message,
                "{}",
                warning.row().meaning
            );
        }
        self.warn(warning, message);
    }

    /// Reports that the node has failed for good. The first failure stays, because later
    /// ones are usually its consequences.
    pub(crate) fn fail(&self, message: impl Into<String>) {
        let message = message.into();
        self.change(|state| {
            let first = state.failure.is_none();
            state.failure.get_or_insert(message);
            first
        });
    }

    pub(crate) fn can_lead(&self) -> bool {
        self.state.borrow().can_lead()
    }

    pub fn state(&self) -> HealthState {
        self.state.borrow().clone()
    }

    /// Subscribes to every change.
    pub(crate) fn watch(&self) -> watch::Receiver<HealthState> {
        self.state.subscribe()
    }

    /// Changes the state, and wakes watchers only if it is different now.
    fn change(&self, change: impl FnOnce(&mut HealthState) -> bool) {
        self.state.send_if_modified(change);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn watchers_are_notified_only_of_changes() {
        let health = Health::starting();
        let mut watch = health.watch();
        assert!(!watch.borrow_and_update().is_ready());

        health.report(Condition::Starting, None, "the node is starting");
        health.resolve(Condition::NoLeader, Some(PartitionId(0)));
        assert!(!watch.has_changed().expect("the sender lives"));

        health.report(
            Condition::NoLeader,
            Some(PartitionId(0)),
            "an election is on",
        );
        health.resolve(Condition::Starting, None);
        watch.changed().await.expect("the sender lives");
        assert!(!watch.borrow_and_update().is_ready());

        health.resolve(Condition::NoLeader, Some(PartitionId(0)));
        watch.changed().await.expect("the sender lives");
        assert!(watch.borrow_and_update().is_ready());
    }

    #[test]
    fn the_first_failure_is_kept() {
        let health = Health::starting();
        health.resolve(Condition::Starting, None);
        health.fail("fsync failed");
        health.fail("raft stopped");
        let state = health.state();
        assert_eq!(state.failure.as_deref(), Some("fsync failed"));
        assert!(!state.is_live() && !state.is_ready());
    }

    #[test]
    fn leaderless_or_stalled_partitions_make_the_node_unready_only_if_all_are() {
        let health = Health::starting();
        health.resolve(Condition::Starting, None);
        health.set_partitions(2);
        for (kind, partition, ready) in [
            (Condition::CatchingUp, 0, false),
            (Condition::NoLeader, 0, true),
            (Condition::LeaderSilent, 0, true),
            (Condition::ReplicaStalled, 1, false),
        ] {
            health.report(kind, Some(PartitionId(partition)), "");
            assert_eq!(health.state().is_ready(), ready, "{kind:?} {partition}");
        }
        health.set_partitions(1);
        health.forget_partition(PartitionId(0));
        assert!(!health.state().is_ready());
        health.resolve(Condition::ReplicaStalled, Some(PartitionId(1)));
        assert!(health.state().is_ready());
    }

    #[test]
    fn a_partition_that_catches_up_makes_the_node_unready() {
        let health = Health::starting();
        health.resolve(Condition::Starting, None);
        health.report(
            Condition::CatchingUp,
            Some(PartitionId(0)),
            "applied 5 of 9",
        );
        health.report(
            Condition::CatchingUp,
            Some(PartitionId(1)),
            "applied 1 of 9",
        );
        health.resolve(Condition::CatchingUp, Some(PartitionId(0)));
        assert!(!health.state().is_ready());
        health.resolve(Condition::CatchingUp, Some(PartitionId(1)));
        assert!(health.state().is_ready());
    }
}
