//! This node's view of who leads its Raft group, and the state behind its leadership decisions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use huntlog_raft::{NodeId, Obstacle, PartitionId, RaftGroup, RaftTimings};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::successor::Fitness;
use crate::partition::quorum_contact::QuorumContact;
use crate::partition::replica::Replica;
use crate::partition::write::{HeldAppends, Proposer};
use crate::partition::{PartitionParts, PartitionTotal};
use crate::telemetry::{Health, PartitionMetrics};

/// This node's part in the leadership of its Raft group.
pub(crate) struct LeaderState {
    pub(super) partition: PartitionId,
    pub(super) node_id: NodeId,
    pub(super) total: PartitionTotal,
    pub(super) raft: RaftGroup,
    pub(super) replica: Arc<Replica>,
    /// The proposer, which holds appends back while leadership moves.
    pub(super) proposer: Proposer,
    pub(super) quorum: QuorumContact,
    pub(super) timings: RaftTimings,
    pub(super) health: Health,
    pub(super) metrics: PartitionMetrics,
    /// Whether an operator has taken this node out of service.
    pub(super) is_drained: AtomicBool,
    /// The fitness that each other node has last reported.
    pub(super) reported: Mutex<BTreeMap<NodeId, Fitness>>,
    pub(super) freshness: Freshness,
    pub(super) stalls: Mutex<Stalls>,
    /// The leader that this node cannot call, and the cause.
    pub(super) uncallable: Mutex<Option<(NodeId, String)>>,
}

/// The result of the last [`LeaderState::review`].
pub(super) struct Freshness {
    pub(super) started: Instant,
    pub(super) is_silent: AtomicBool,
    pub(super) outdated_since: watch::Sender<Option<Instant>>,
}

/// The result of the last [`LeaderState::count_stalls`].
#[derive(Default)]
pub(super) struct Stalls {
    /// The rounds that each stalled member has made no progress for, and the last cause.
    pub(super) rounds: BTreeMap<NodeId, (u32, Obstacle)>,
    /// The end of the log in that round.
    pub(super) last_log_index: Option<u64>,
}

impl LeaderState {
    pub(in crate::partition) fn new(
        parts: &PartitionParts,
        raft: RaftGroup,
        replica: Arc<Replica>,
        proposer: Proposer,
        quorum: QuorumContact,
        metrics: PartitionMetrics,
    ) -> Self {
        Self {
            partition: replica.log().id(),
            node_id: raft.node_id(),
            total: parts.total.clone(),
            raft,
            replica,
            proposer,
            quorum,
            timings: parts.timings,
            health: parts.health.clone(),
            metrics,
            is_drained: AtomicBool::new(false),
            reported: Mutex::default(),
            freshness: Freshness {
                started: Instant::now(),
                is_silent: AtomicBool::new(false),
                outdated_since: watch::Sender::default(),
            },
            stalls: Mutex::default(),
            uncallable: Mutex::default(),
        }
    }

    /// Holds appends back, see [`Proposer::hold_appends`].
    pub(crate) async fn hold_appends(&self) -> Option<HeldAppends> {
        self.proposer.hold_appends().await
    }

    pub(crate) fn quorum(&self) -> &QuorumContact {
        &self.quorum
    }

    pub(crate) fn is_drained(&self) -> bool {
        self.is_drained.load(Ordering::Relaxed)
    }

    /// Whether this node stands for election in its turn.
    pub(super) fn is_candidate(&self) -> bool {
        self.fitness_of(self.node_id).is_candidate()
    }
}
