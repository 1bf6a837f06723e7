//! Changes of a Raft group's membership.

use std::collections::{BTreeMap, BTreeSet};

use huntlog_ids::NodeId;
use huntlog_machine::LogId;
use openraft::errors::{ClientWriteError, InitializeError, RaftError};
use openraft::raft::Precondition;
use openraft::{ChangeMembers, ServerState};

use super::RaftGroup;
use crate::members::{Members, MembersChange, ProposeError};
use crate::proposal::{Stopped, stopped};
use crate::types::{
    LogId as RaftLogId, MemberNode, Membership, Payload, TypeConfig, raft_log_id, raft_nodes,
};

type Failure = RaftError<TypeConfig, ClientWriteError<TypeConfig>>;

impl RaftGroup {
    /// Returns whether the log has a membership.
    pub async fn is_initialized(&self) -> Result<bool, Stopped> {
        self.raft.is_initialized().await.map_err(stopped)
    }

    /// Writes the first membership into the log, unless there is one.
    ///
    /// # Errors
    /// When Raft refuses the members, or has stopped.
    pub async fn initialize(&self, members: BTreeMap<NodeId, MemberNode>) -> Result<(), Stopped> {
        match self.raft.initialize(raft_nodes(members)).await {
            // A concurrent call may have initialized the Raft group first.
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(error) => Err(Stopped(error.to_string())),
        }
    }

    /// Changes the membership, provided that the log id of the newest membership is still
    /// `based_on`. Returns once the last step is committed.
    ///
    /// # Errors
    /// When the change was not written, or is not known to be committed.
    pub async fn change_members(
        &self,
        change: MembersChange,
        based_on: Option<LogId>,
    ) -> Result<(), ProposeError> {
        let Members {
            mut nodes,
            voters_to_be: before,
            log_id,
            joint,
            ..
        } = self.state().members();
        if log_id != based_on || joint {
            return Err(ProposeError::Superseded);
        }
        let retains = matches!(change, MembersChange::Demote(_));
        let mut after = before.clone();
        match change {
            MembersChange::Add(id, node) => {
                nodes.entry(id).or_insert(node);
            }
            MembersChange::Promote(id) => after.extend([id]),
            MembersChange::Demote(id) => after.retain(|it| *it != id),
            MembersChange::Update(updated) => nodes.extend(updated),
            MembersChange::Remove { id, keeper } => {
                nodes.extend(keeper);
                // A voter stays a member until the second step.
                if !after.remove(&id) {
                    nodes.remove(&id);
                }
            }
        }
        // openraft would change one voter in a single step, and stop sending it the log at once. A
        // joint step lets it learn of the change, as the rest of the node expects.
        let mut configs = vec![before, after];
        configs.dedup();
        let is_joint = configs.len() > 1;
        let first = Membership::new(configs, raft_nodes(nodes));
        let first = first.map_err(|_| ProposeError::Superseded)?;
        let steps = async {
            let preconditions = [still_at(based_on.map(raft_log_id))];
            let written = self
                .raft
                .append_membership(first, Payload::Blank, preconditions);
            let log_id = written.await?.log_id;
            match is_joint {
                true => self.leave_joint(Some(log_id), retains).await,
                false => Ok(()),
            }
        };
        self.change(steps, based_on).await
    }

    /// Takes the second step of a membership change. `based_on` is the log id of the first
    /// step.
    pub async fn finish_members_change(&self, based_on: Option<LogId>) -> Result<(), ProposeError> {
        // With placement, partition 0 only ever demotes a voter, and must not lose that member.
        let retains = self.state().members().is_placed();
        let step = self.leave_joint(based_on.map(raft_log_id), retains);
        self.change(step, based_on).await
    }

    /// Ends the joint membership at `joint`. With `retains`, a node that stops being a voter stays a
    /// learner.
    async fn leave_joint(&self, joint: Option<RaftLogId>, retains: bool) -> Result<(), Failure> {
        let nobody = ChangeMembers::AddVoterIds(BTreeSet::new());
        let written = self
            .raft
            .change_membership_if(nobody, retains, [still_at(joint)]);
        written.await.map(drop)
    }

    /// Runs the `steps` of a change of the membership at `based_on`, and classifies their failure.
    async fn change(
        &self,
        steps: impl Future<Output = Result<(), Failure>>,
        based_on: Option<LogId>,
    ) -> Result<(), ProposeError> {
        // openraft refuses a change until the leader has committed an entry of its own.
        let is_established = self.wait(|it| {
            it.state != ServerState::Leader
                || it.local_committed.map(|id| id.leader_id) == Some(it.vote.leader_id)
        });
        is_established.await.map_err(|_| ProposeError::NotLeader)?;
        let Err(failed) = steps.await else {
            return Ok(());
        };
        // The change has two steps. The first (joint consensus) may be in the log although the
        // second failed.
        let members = self.state().members();
        if members.log_id != based_on {
            return Err(match &failed {
                RaftError::APIError(ClientWriteError::PreconditionFailed(_)) if !members.joint => {
                    ProposeError::Superseded
                }
                _ => ProposeError::Unfinished(in_words(&failed)),
            });
        }
        Err(match failed {
            RaftError::APIError(ClientWriteError::ForwardToLeader(_)) => ProposeError::NotLeader,
            RaftError::APIError(
                ClientWriteError::ChangeMembershipError(_)
                | ClientWriteError::PreconditionFailed(_),
            ) => ProposeError::Superseded,
            other => ProposeError::Unfinished(in_words(&other)),
        })
    }
}

fn still_at(last_membership_log_id: Option<RaftLogId>) -> Precondition<TypeConfig> {
    Precondition::LastMembershipLogId {
        last_membership_log_id,
    }
}

/// Describes why a change is not finished, without Raft's internals.
fn in_words(failed: &Failure) -> String {
    let words = match failed {
        RaftError::APIError(ClientWriteError::ForwardToLeader(_)) => {
            "this node lost its leadership during the change"
        }
        RaftError::APIError(_) => "another membership change interrupted it",
        RaftError::Fatal(_) => "this node's Raft has stopped",
    };
    words.to_owned()
}
