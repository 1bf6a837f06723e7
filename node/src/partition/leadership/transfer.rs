//! Handing leadership over.

use std::collections::BTreeSet;

use huntlog_raft::{NodeId, ProposeError};

use super::state::LeaderState;
use crate::limits;
use crate::partition::error::AdminError;

impl LeaderState {
    /// Hands leadership to the most suitable of `successors`, and returns once this node sees
    /// the successor lead. A successor can take over only if it has every entry. So appends in
    /// flight are applied first, and new appends are held back. Once another node leads, the
    /// held appends are refused as not appended.
    ///
    /// # Errors
    /// When this node does not lead, or `successors` contains no other voter. Also when the
    /// wrong node takes over, or no node does in time.
    pub(crate) async fn transfer(
        &self,
        successors: &BTreeSet<NodeId>,
    ) -> Result<NodeId, AdminError> {
        let voters = self.raft.state().members().voters_to_be;
        let successors = successors.intersection(&voters).copied().collect();
        let target = self.successor(&successors)?;
        self.hand_to(target).await
    }

    /// Hands leadership to the most suitable voter, even an unfit one if there is no
    /// other. Used when this node cannot remain the leader.
    pub(crate) async fn give_up(&self) -> Result<NodeId, AdminError> {
        let target = self.successor(&self.raft.state().members().voters_to_be)?;
        self.hand_to(target).await
    }

    /// If this node leads, completes a membership change whose first step (joint consensus) is
    /// committed. If the change removes this node, hands leadership over instead, and the next
    /// leader completes the change.
    ///
    /// # Errors
    /// When the change cannot be completed, or leadership cannot be handed over.
    pub(crate) async fn finish_members_change(&self) -> Result<(), ProposeError> {
        let members = self.raft.state().members();
        if !members.joint {
            return Ok(());
        }
        if members.voters_to_be.contains(&self.node_id) {
            return self.raft.finish_members_change(members.log_id).await;
        }
        let handed = match self.successor(&members.voters_to_be) {
            Ok(successor) => self.hand_to(successor).await,
            Err(error) => Err(error),
        };
        match handed {
            Ok(_) | Err(AdminError::OtherLeads { .. }) => Ok(()),
            Err(error) => Err(ProposeError::Unfinished(error.to_string())),
        }
    }

    /// Returns whether a quorum of other voters has durably stored entries that this leader's
    /// disk lacks. Those voters can then go on without this leader.
    pub(crate) fn others_are_ahead(&self) -> bool {
        let own = self.replica.log().durable_index();
        let voters = self.raft.state().voters();
        let members = self.raft.progress().members.unwrap_or_default();
        let ahead = voters.iter().filter(|id| {
            let progress = members.get(id).filter(|_| **id != self.node_id);
            progress.is_some_and(|member| member.matched.map(|id| id.index) > own)
        });
        self.quorum.holds() && 2 * ahead.count() > voters.len()
    }

    async fn hand_to(&self, target: NodeId) -> Result<NodeId, AdminError> {
        let mut raft = self.raft.watch();
        let term = raft.state().vote.term;
        // Hold appends until another node leads: openraft refuses appends during the
        // transfer in any case.
        let held = self.hold_appends().await;
        if held.is_none() {
            tracing::warn!(
                partition = self.partition.0,
                successor = target.0,
                "appends in flight are slow to finish; a node other than the requested one may be elected"
            );
        }
        if !self.raft.transfer_leader(target).await? {
            return Err(AdminError::NoOtherVoter);
        }
        // Also stop waiting if this node itself is re-elected in a later term.
        let changed = raft.wait_for(|state| {
            let leader = state.leader?;
            (leader != self.node_id || state.vote.term > term).then_some(leader)
        });
        // Slow disks get up to twice the time. An idle replica learns of them only by its vote.
        let timeout = async {
            let usual = limits::LEADER_TRANSFER_TIMEOUT;
            tokio::time::sleep(usual).await;
            let limit = (3 * self.raft.election_step_time()).clamp(usual, 2 * usual);
            tokio::time::sleep(limit - usual).await;
            limit
        };
        let leader = tokio::select! {
            leader = changed => leader?,
            limit = timeout => return Err(AdminError::Timeout(limit)),
        };
        match leader == target {
            true => Ok(leader),
            false => Err(AdminError::OtherLeads {
                wanted: target,
                leader,
            }),
        }
    }
}
