//! This node's view of who leads its group, and the state behind its leadership decisions.

use std::collections::BTreeSet;
use std::sync::Arc;

use huntlog_raft::{NodeId, PartitionId, RaftGroup, RaftTimings};
use parking_lot::Mutex;

use super::currency::Currency;
use super::drained::DrainedNodes;
use super::stalls::Stalls;
use crate::partition::PartitionTotal;
use crate::partition::quorum_contact::QuorumContact;
use crate::partition::replica::Replica;
use crate::partition::write::{HeldAppends, Proposer};
use crate::telemetry::PartitionMetrics;

/// This node's part in the leadership of its group.
pub struct LeaderState {
    pub(super) partition: PartitionId,
    pub(super) node_id: NodeId,
    pub(super) total: PartitionTotal,
    pub(super) group: RaftGroup,
    pub(super) replica: Arc<Replica>,
    /// The proposer, which holds appends back while leadership moves.
    pub(super) proposer: Proposer,
    pub(super) quorum: QuorumContact,
    pub(super) timings: RaftTimings,
    pub(super) metrics: PartitionMetrics,
    pub(super) drained: DrainedNodes,
    pub(super) currency: Currency,
    pub(super) stalls: Mutex<Stalls>,
}

impl LeaderState {
    /// Creates the state, with no drained nodes known yet.
    pub(in crate::partition) fn new(
        total: PartitionTotal,
        group: RaftGroup,
        replica: Arc<Replica>,
        proposer: Proposer,
        quorum: QuorumContact,
        timings: RaftTimings,
        metrics: PartitionMetrics,
    ) -> Self {
        Self {
            partition: replica.log().id(),
            node_id: group.node_id(),
            total,
            group,
            replica,
            proposer,
            quorum,
            timings,
            metrics,
            drained: DrainedNodes::default(),
            currency: Currency::new(),
            stalls: Mutex::default(),
        }
    }

    /// Holds appends back, see [`Proposer::hold_appends`].
    pub(crate) async fn hold_appends(&self) -> Option<HeldAppends> {
        self.proposer.hold_appends().await
    }

    /// Returns the tracker of this leader's contact with its quorum.
    pub fn quorum(&self) -> &QuorumContact {
        &self.quorum
    }

    /// Returns whether this node is drained.
    pub fn is_drained(&self) -> bool {
        self.drained.own_node()
    }

    /// Returns all drained nodes, as far as this node knows.
    pub fn drained_nodes(&self) -> BTreeSet<NodeId> {
        let mut drained = self.drained.others();
        if self.is_drained() {
            drained.insert(self.node_id);
        }
        drained
    }

    /// Records whether another node is drained.
    pub fn note_drained(&self, node: NodeId, drained: bool) {
        self.drained.note(node, drained);
    }
}
