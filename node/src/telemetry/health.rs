//! A node's liveness and readiness, with the reasons if it is not live or not ready.
//!
//! The parts of a node report problems to a [`Health`], and withdraw a report once its
//! cause is over. The admin port, the gRPC health service and the shutdown watch it.

use std::{collections::BTreeMap, sync::Arc};

use huntlog_raft::PartitionId;
use tokio::sync::watch;

/// A reason why a node does not serve for now. Each is reported by one part of the node,
/// for the whole node or for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TroubleKind {
    /// The parts are being set up, and storage is being opened and checked.
    Starting,
    /// The node belongs to no cluster yet: it forms one, or waits to be added.
    Forming,
    /// No leader is known, so nothing can be read or written.
    NoLeader,
    /// The known leader has not been heard from for a while. If this node is the leader, no
    /// quorum answers it.
    LeaderSilent,
    /// The entries committed when the node started are not all applied yet.
    CatchingUp,
    /// The node is stopping, or an operator has drained it; use another one.
    Draining,
}

impl TroubleKind {
    /// Returns a stable code, for scripts.
    pub fn code(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Forming => "forming",
            Self::NoLeader => "no_leader",
            Self::LeaderSilent => "leader_silent",
            Self::CatchingUp => "catching_up",
            Self::Draining => "draining",
        }
    }
}

/// A problem that an operator should know of, although the node serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Warning {
    /// The node's clock is further from the voters' median than
    /// [`CLOCK_SKEW_MAX`](crate::limits::CLOCK_SKEW_MAX).
    ClockSkew,
    /// The clocks are too far ahead of the log's time, so nothing is written.
    TimeJump,
    /// The disk is nearly full.
    DiskNearlyFull,
    /// Writes to the disk do not complete.
    DiskHangs,
    /// A segment of the log is damaged; its contents are read from other nodes.
    SegmentDamaged,
    /// The last snapshot could not be written, so more and more log has to be replayed at
    /// the next start.
    SnapshotFailed,
    /// The last attempt of another background job has failed.
    JobFailed,
}

impl Warning {
    /// Returns a stable code, for scripts.
    pub fn code(self) -> &'static str {
        match self {
            Self::ClockSkew => "clock_skew",
            Self::TimeJump => "time_jump",
            Self::DiskNearlyFull => "disk_nearly_full",
            Self::DiskHangs => "disk_hangs",
            Self::SegmentDamaged => "segment_damaged",
            Self::SnapshotFailed => "snapshot_failed",
            Self::JobFailed => "job_failed",
        }
    }
}

/// A reason not to be ready, for one partition or for the whole node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Trouble {
    /// The kind of trouble.
    pub kind: TroubleKind,
    /// The partition concerned; `None` means the whole node.
    pub partition: Option<PartitionId>,
}

/// All reports that have not been withdrawn, each with a message for people.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HealthState {
    /// The cause of a permanent failure. The node must be stopped.
    pub failure: Option<String>,
    /// The reasons why the node does not serve for now.
    pub troubles: BTreeMap<Trouble, String>,
    /// The warnings, which do not keep the node from serving.
    pub warnings: BTreeMap<Warning, String>,
}

impl HealthState {
    /// Returns false once the node has failed for good: the process has to be restarted.
    pub fn is_live(&self) -> bool {
        self.failure.is_none()
    }

    /// Whether the node serves.
    pub fn is_ready(&self) -> bool {
        self.is_live() && self.troubles.is_empty()
    }
}

/// A handle to which a node's parts report their state. Clones share one state.
#[derive(Clone, Debug)]
pub struct Health {
    state: Arc<watch::Sender<HealthState>>,
}

impl Health {
    /// Creates the health of a starting node, which is not ready until
    /// [`TroubleKind::Starting`] is withdrawn.
    pub fn starting() -> Self {
        let health = Self {
            state: Arc::new(watch::Sender::new(HealthState::default())),
        };
        health.report(TroubleKind::Starting, None, "the node is starting");
        health
    }

    /// Reports trouble, or changes the message of trouble already reported.
    pub fn report(
        &self,
        kind: TroubleKind,
        partition: Option<PartitionId>,
        message: impl Into<String>,
    ) {
        let trouble = Trouble { kind, partition };
        let message = message.into();
        self.change(|state| state.troubles.insert(trouble, message.clone()) != Some(message));
    }

    /// Withdraws trouble that is over.
    pub fn resolve(&self, kind: TroubleKind, partition: Option<PartitionId>) {
        let trouble = Trouble { kind, partition };
        self.change(|state| state.troubles.remove(&trouble).is_some());
    }

    /// Reports a warning, or changes its message.
    pub fn warn(&self, warning: Warning, message: impl Into<String>) {
        let message = message.into();
        self.change(|state| state.warnings.insert(warning, message.clone()) != Some(message));
    }

    /// Withdraws a warning.
    pub fn calm(&self, warning: Warning) {
        self.change(|state| state.warnings.remove(&warning).is_some());
    }

    /// Reports that the node has failed for good. The first failure stays, because later
    /// ones are usually its consequences.
    pub fn fail(&self, message: impl Into<String>) {
        let message = message.into();
        self.change(|state| {
            let first = state.failure.is_none();
            state.failure.get_or_insert(message);
            first
        });
    }

    /// Returns the current state.
    pub fn state(&self) -> HealthState {
        self.state.borrow().clone()
    }

    /// Subscribes to every change.
    pub fn watch(&self) -> watch::Receiver<HealthState> {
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
    async fn watchers_hear_of_changes_only() {
        let health = Health::starting();
        let mut watch = health.watch();
        assert!(!watch.borrow_and_update().is_ready());

        health.report(TroubleKind::Starting, None, "the node is starting");
        health.resolve(TroubleKind::NoLeader, Some(PartitionId(0)));
        assert!(!watch.has_changed().expect("the sender lives"));

        health.report(
            TroubleKind::NoLeader,
            Some(PartitionId(0)),
            "an election is on",
        );
        health.resolve(TroubleKind::Starting, None);
        watch.changed().await.expect("the sender lives");
        assert!(!watch.borrow_and_update().is_ready());

        health.resolve(TroubleKind::NoLeader, Some(PartitionId(0)));
        watch.changed().await.expect("the sender lives");
        assert!(watch.borrow_and_update().is_ready());
    }

    #[test]
    fn the_first_failure_stays() {
        let health = Health::starting();
        health.resolve(TroubleKind::Starting, None);
        health.fail("fsync failed");
        health.fail("raft stopped");
        let state = health.state();
        assert_eq!(state.failure.as_deref(), Some("fsync failed"));
        assert!(!state.is_live() && !state.is_ready());
    }

    #[test]
    fn a_partition_in_trouble_makes_the_node_unready() {
        let health = Health::starting();
        health.resolve(TroubleKind::Starting, None);
        health.report(
            TroubleKind::CatchingUp,
            Some(PartitionId(0)),
            "applied 5 of 9",
        );
        health.report(
            TroubleKind::CatchingUp,
            Some(PartitionId(1)),
            "applied 1 of 9",
        );
        health.resolve(TroubleKind::CatchingUp, Some(PartitionId(0)));
        assert!(!health.state().is_ready());
        health.resolve(TroubleKind::CatchingUp, Some(PartitionId(1)));
        assert!(health.state().is_ready());
    }
}
