//! Removing members: at once, or with placement after their replicas have moved away.

use std::sync::Arc;

use huntlog_raft::{Members, NodeId};
use tokio::sync::OwnedMutexGuard;

use super::changer::{Change, MemberChanger};
use super::checks::{check_member, check_quorum, mark_leaving};
use super::error::MemberError;
use crate::cluster::roster::committed::{Stage, removal};
use crate::cluster::roster::table::{Table, update};
use crate::limits;
use crate::partition::{AdminError, Partition};

impl MemberChanger {
    /// Removes the member `id` for ever. With `force`, it is removed even if the cluster loses
    /// its quorum.
    ///
    /// # Errors
    /// As [`Self::add`]. [`MemberError::HandedOver`] when `id` is this node: the new leader
    /// must then carry out the removal.
    pub(crate) async fn remove(
        &self,
        partition: &Arc<Partition>,
        id: NodeId,
        force: bool,
    ) -> Result<Change, MemberError> {
        let (permit, members) = match self.begin(partition).await {
            // The steps of a removal under placement are changes too, and must not end the wait for it.
            Err(MemberError::InProgress) => {
                return Err(self
                    .leaving(partition, id)
                    .unwrap_or(MemberError::InProgress));
            }
            begun => begun?,
        };
        if members.has_removed(id) {
            drop(permit);
            self.state().wait_for_stage(id, Stage::Removed).await?;
            return Ok(Change::AlreadyMade);
        }
        if !members.nodes.contains_key(&id) {
            return Err(MemberError::NotAMember(id));
        }
        if members.is_placed() {
            return self.leave(permit, partition, &members, id).await;
        }
        let mut after = members.clone();
        if !self.forget_founders(&mut after) {
            return Err(MemberError::InProgress);
        }
        if let Some(change) = update(&members, after) {
            self.propose(permit, partition, change, &members).await?;
            return Box::pin(self.remove(partition, id, force)).await;
        }
        if members.voters.contains(&id) {
            let mut voters = members.voters.clone();
            voters.remove(&id);
            if voters.is_empty() {
                return Err(MemberError::LastVoter(id));
            }
            if !force {
                let responding = self.responding(&members).await;
                check_quorum(&members, &voters, &responding, || {
                    format!("removing node {id}")
                })?;
            }
        }
        if id == self.state().identity().local().node_id {
            return Err(hand_over(partition).await);
        }
        let change = removal(&members, id);
        self.propose(permit, partition, change, &members).await?;
        tracing::info!(node = id.0, "a member was removed");
        self.state().wait_for_stage(id, Stage::Removed).await?;
        Ok(Change::Made)
    }

    /// Marks the member `id` as leaving, and waits briefly for the driver to remove it.
    async fn leave(
        &self,
        permit: OwnedMutexGuard<()>,
        first: &Arc<Partition>,
        members: &Members,
        id: NodeId,
    ) -> Result<Change, MemberError> {
        if self.state().survey(members).table.rows[&id].leaving {
            drop(permit);
        } else {
            let responding = self.state().refresh_reports(members).await;
            let mut survey = self.state().survey(members);
            mark_leaving(&mut survey, id, None, &responding)?;
            self.store(permit, first, &survey.table, members).await?;
            tracing::info!(
                node = id.0,
                "a member is leaving, and its replicas move away"
            );
        }
        let mut raft = first.raft().watch();
        let removed =
            raft.wait_for(|state| state.committed_members().has_removed(id).then_some(()));
        if let Ok(Ok(())) = tokio::time::timeout(limits::HELLO_TIMEOUT, removed).await {
            return Ok(Change::Made);
        }
        // Without a row, the removal itself is about to be committed.
        Err(self.leaving(first, id).unwrap_or(MemberError::Leaving {
            id,
            replicas: 0,
            obstacle: None,
        }))
    }

    /// Keeps the leaving member `id` in the cluster.
    ///
    /// # Errors
    /// When it is no member any more, or the change is not finished in time.
    pub(crate) async fn cancel_removal(
        &self,
        first: &Arc<Partition>,
        id: NodeId,
    ) -> Result<Change, MemberError> {
        let (permit, members) = self.begin(first).await?;
        if members.has_removed(id) {
            return Err(MemberError::Unfit(
                "the removal has finished, and cannot be cancelled; add the machine again, emptied, under a new id",
            ));
        }
        check_member(&members, id)?;
        let Some(mut table) = Table::of(&members).filter(|it| it.rows[&id].leaving) else {
            return Ok(Change::AlreadyMade);
        };
        let row = table.row_mut(id);
        (row.leaving, row.successor) = (false, None);
        self.store(permit, first, &table, &members).await?;
        tracing::info!(node = id.0, "the removal of a member was cancelled");
        Ok(Change::Made)
    }

    /// Describes how far the removal of `id` is; `None` if it is not marked as leaving.
    fn leaving(&self, first: &Partition, id: NodeId) -> Option<MemberError> {
        let members = first.raft().state().committed_members();
        let survey = members.is_placed().then(|| self.state().survey(&members))?;
        let is_leaving = survey.table.rows.get(&id)?.leaving;
        is_leaving.then(|| MemberError::Leaving {
            id,
            replicas: survey.replicas_of(id),
            obstacle: survey.first_obstacle(),
        })
    }
}

/// Hands leadership to another voter, so that the new leader can remove this node.
///
/// Raft lets a leader commit its own removal, but then there is no leader until an
/// election. Handing over first takes some milliseconds instead.
async fn hand_over(partition: &Partition) -> MemberError {
    match partition.lead().give_up().await {
        Ok(leader) | Err(AdminError::OtherLeads { leader, .. }) => {
            match partition.raft().state().members().nodes.remove(&leader) {
                Some(node) => MemberError::HandedOver { leader, node },
                None => MemberError::NotLeader(partition.id()),
            }
        }
        Err(AdminError::NotLeader(id)) => MemberError::NotLeader(id),
        Err(error) => MemberError::NotHandedOver(error.to_string()),
    }
}
