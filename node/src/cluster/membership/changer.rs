//! Adding and promoting members, and the steps that all changes of members share.
//!
//! The leader makes one change at a time. A change fails if the membership is no longer the
//! one that it was checked against. Every operation is idempotent: a repeated request
//! reports that the change was already made.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use huntlog_proto::peer;
use huntlog_proto::resolver;
use huntlog_raft::{
    LocalIdentity, MemberNode, Members, MembersChange, NodeId, PROTOCOL_VERSION, PartitionId,
    ProposeError, RaftStatus, Stopped, member_to_proto,
};
use tokio::sync::{Mutex, OwnedMutexGuard};

use super::checks::{
    active_level, check_caught_up, check_member, check_new, check_newcomer, check_quorum,
    lags_little, mark_leaving,
};
use super::error::MemberError;
use crate::cluster::bootstrap::adoption::give_cluster;
use crate::cluster::client_port::{ClientPort, ask_client_port, nobody_at};
use crate::cluster::probe::{Recipient, probe_member, probe_peer, reported_levels, runs_partition};
use crate::cluster::roster::committed::Stage;
use crate::cluster::roster::table::{Table, update};
use crate::cluster::state::ClusterState;
use crate::limits;
use crate::partition::Partition;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    Made,
    AlreadyMade,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Added {
    pub change: Change,
    pub warnings: Vec<String>,
}

/// The executor of membership changes while this node leads partition 0, whose members are the
/// cluster's.
pub(crate) struct MemberChanger {
    state: Arc<ClusterState>,
    /// The permit to change members, held while a change is under way.
    one: Arc<Mutex<()>>,
}

impl MemberChanger {
    pub(crate) fn new(state: Arc<ClusterState>) -> Self {
        Self {
            state,
            one: Arc::default(),
        }
    }

    pub(crate) fn state(&self) -> &Arc<ClusterState> {
        &self.state
    }

    /// Adds node `id` as a learner. The node must be waiting to join, at the addresses in
    /// `node`. With `force`, it is added even if nothing responds at its client address. With
    /// placement, the removal of the member that it `replaces` begins in the same step.
    ///
    /// # Errors
    /// When the node is refused, or the change is not finished within
    /// [`limits::MEMBER_CHANGE_TIMEOUT`].
    pub(crate) async fn add(
        &self,
        partition: &Arc<Partition>,
        id: NodeId,
        node: MemberNode,
        replaces: Option<NodeId>,
        force: bool,
    ) -> Result<Added, MemberError> {
        resolver::prefetch(&node.client_address);
        resolver::refresh(&node.peer_address, limits::NEWCOMER_LOOKUP_TIMEOUT).await;
        let (permit, members) = self.begin(partition).await?;
        let own = self.state.identity().local();
        let removed = replaces.filter(|old| members.has_removed(*old));
        let replaces = replaces.filter(|_| removed.is_none());
        if replaces == Some(id) {
            return Err(MemberError::Unfit(
                "a node cannot replace itself; give the new one an id never used before",
            ));
        }
        replaces.map_or(Ok(()), |old| check_member(&members, old))?;
        let leaving = replaces.filter(|_| members.is_placed());
        if let Some(known) = members.nodes.get(&id) {
            let change = self.added_before(&own, id, known, &node).await?;
            if let Some(old) = leaving {
                let responding = self.state.refresh_reports(&members).await;
                let mut survey = self.state.survey(&members);
                mark_leaving(&mut survey, old, Some(id), &responding)?;
                self.store(permit, partition, &survey.table, &members)
                    .await?;
            } else {
                drop(permit);
            }
            self.state.wait_for_stage(id, Stage::Learner).await?;
            let warnings = Vec::new();
            return Ok(Added { change, warnings });
        }
        check_new(&members, id, &node, replaces)?;
        // Ask the node itself whether it can join.
        let response = probe_peer(
            &own,
            self.state.peers(),
            &node.peer_address,
            Recipient::Node(id),
        )
        .await
        .map_err(|status| match status.code() {
            tonic::Code::Unimplemented => MemberError::WrongNode {
                address: node.peer_address.clone(),
                what:
                    "serves no peers on that port, so its peer and client addresses may be swapped"
                        .to_owned(),
            },
            _ => MemberError::Unreachable {
                address: node.peer_address.clone(),
                cause: status.message().to_owned(),
            },
        })?;
        check_newcomer(&own, &members, id, &node.peer_address, &response)?;
        self.check_newcomer_level(partition, &node.peer_address, &response)
            .await?;
        if members.is_placed() {
            self.prepare_first_copy(partition, &members, &node.peer_address, &response)
                .await?;
        }
        // Check that clients reach the same node.
        let address = &node.client_address;
        let port = ask_client_port(self.state.peers(), address, &response.node_uuid);
        let mut warnings = match port.await {
            ClientPort::Itself => Vec::new(),
            ClientPort::Another(who) => {
                return Err(MemberError::WrongNode {
                    address: address.clone(),
                    what: format!("serves clients as another node, {who}"),
                });
            }
            ClientPort::Silent(why) if force => vec![nobody_at(id, address, &why)],
            ClientPort::Silent(cause) => {
                return Err(MemberError::ClientsFindNobody {
                    id,
                    address: address.clone(),
                    cause,
                });
            }
        };
        let node = MemberNode {
            uuid: response.node_uuid,
            ..node
        };
        self.give_cluster_to(id, &node, &members).await?;
        let mut after = members.clone();
        after.nodes.insert(id, node);
        let mut survey = self.state.survey(&after);
        warnings.extend(survey.single_replica());
        warnings.extend(
            removed.map(|old| format!("node {old} was removed earlier, so no member leaves")),
        );
        // In one step, so that no replica moves to another node first.
        if let Some(old) = leaving {
            mark_leaving(&mut survey, old, Some(id), &[id].into())?;
            survey.table.store(&mut after);
        }
        let change = MembersChange::Update(after.nodes);
        self.propose(permit, partition, change, &members).await?;
        tracing::info!(node = id.0, ?warnings, "a learner was added");
        self.state.wait_for_stage(id, Stage::Learner).await?;
        let change = Change::Made;
        Ok(Added { change, warnings })
    }

    /// Makes a new node write the cluster's id to its disk, before it becomes a member.
    async fn give_cluster_to(
        &self,
        id: NodeId,
        node: &MemberNode,
        members: &Members,
    ) -> Result<(), MemberError> {
        let own = self.state.identity().local();
        let everyone = members
            .nodes
            .iter()
            .chain([(&id, node)])
            .map(|(id, node)| member_to_proto(*id, &node.bare()))
            .collect();
        let adoption = peer::AdoptRequest {
            protocol_version: PROTOCOL_VERSION,
            cluster_name: own.cluster_name,
            cluster_id: own.cluster_id,
            members: everyone,
            exists: true,
            partition_count: own.partitions,
            ..peer::AdoptRequest::default()
        };
        give_cluster(self.state.peers(), id, node, &adoption)
            .await
            .map_err(|status| match status.code() {
                tonic::Code::FailedPrecondition => MemberError::WrongNode {
                    address: node.peer_address.clone(),
                    what: format!("refuses to join this cluster: {}", status.message()),
                },
                _ => MemberError::Unreachable {
                    address: node.peer_address.clone(),
                    cause: status.message().to_owned(),
                },
            })
    }

    /// Checks that the responding node reads the feature level in force.
    async fn check_newcomer_level(
        &self,
        partition: &Partition,
        address: &str,
        response: &peer::HelloResponse,
    ) -> Result<(), MemberError> {
        let levels = reported_levels(response);
        let level = active_level(partition, levels.max).await?;
        match levels.contains(level) {
            true => Ok(()),
            false => Err(MemberError::NewcomerLevel {
                address: address.to_owned(),
                levels,
                level,
            }),
        }
    }

    /// Handles a request to add an id that is already a member. The request counts as a repeat
    /// unless the addresses or the data directory differ from those of `known`.
    async fn added_before(
        &self,
        own: &LocalIdentity,
        id: NodeId,
        known: &MemberNode,
        wanted: &MemberNode,
    ) -> Result<Change, MemberError> {
        let at = |node: &MemberNode| (node.peer_address.clone(), node.client_address.clone());
        if at(known) != at(wanted) {
            return Err(MemberError::IdTaken {
                id,
                known: at(known),
                wanted: at(wanted),
            });
        }
        let recipient = Recipient::member(id, known);
        match probe_peer(own, self.state.peers(), &known.peer_address, recipient).await {
            Ok(response) if response.node_uuid != known.uuid => Err(MemberError::Emptied {
                id,
                address: known.peer_address.clone(),
                known: known.uuid.clone(),
                found: response.node_uuid,
            }),
            _ => Ok(Change::AlreadyMade),
        }
    }

    /// Prepares the copy of partition 0 that a new node gets: it must fit on the `newcomer`'s disk,
    /// and come from the voter with the longest history.
    async fn prepare_first_copy(
        &self,
        first: &Partition,
        members: &Members,
        address: &str,
        newcomer: &peer::HelloResponse,
    ) -> Result<(), MemberError> {
        let (state, own) = (&self.state, first.raft().node_id());
        state.refresh_reports(members).await;
        let survey = state.survey(members);
        let needed = survey.copy_bytes(first.id(), NodeId(newcomer.node_id));
        if let Some((needed, disk)) = needed.zip(newcomer.disk.as_ref())
            && disk.free_bytes < needed
            && !planted!(CopyIgnoresRoom)
        {
            return Err(MemberError::NoRoom {
                address: address.to_owned(),
                free_bytes: disk.free_bytes,
                needed_bytes: needed,
            });
        }
        let source = survey.source(first.id(), own);
        // A shorter copy loses nothing. It only keeps the node from replacing that voter.
        if source != own && first.lead().is_fit_successor(source) {
            drop(first.lead().transfer(&[source].into()).await);
        }
        match first.raft().state().leads() {
            true => Ok(()),
            false => Err(MemberError::NotLeader(first.id())),
        }
    }

    /// Makes the learner `id` a voter. Unless `force` is set, the learner must respond and
    /// have caught up, and the cluster must keep its quorum.
    ///
    /// # Errors
    /// As [`Self::add`]. After [`MemberError::CatchingUp`], try again.
    pub(crate) async fn promote(
        &self,
        partition: &Arc<Partition>,
        id: NodeId,
        force: bool,
    ) -> Result<Change, MemberError> {
        let (permit, members) = self.begin(partition).await?;
        check_member(&members, id)?;
        // With placement, the table chooses the voters.
        if members.voters.contains(&id) || members.is_placed() {
            drop(permit);
            self.state.wait_for_stage(id, Stage::Voter).await?;
            return Ok(Change::AlreadyMade);
        }
        if members.voters.len() >= limits::VOTERS_MAX {
            return Err(MemberError::TooMany {
                what: "voters",
                limit: limits::VOTERS_MAX,
            });
        }
        let mut voters = members.voters.clone();
        voters.insert(id);
        if !force {
            let responding = self.responding(&members).await;
            if !responding.contains(&id) {
                return Err(MemberError::Silent(id));
            }
            check_caught_up(partition, id)?;
            self.check_replicas(id, &members.nodes[&id]).await?;
            check_quorum(&members, &voters, &responding, || {
                format!("promoting node {id}")
            })?;
        }
        let change = MembersChange::Promote(id);
        self.propose(permit, partition, change, &members).await?;
        tracing::info!(node = id.0, "a learner was made a voter");
        self.state.wait_for_stage(id, Stage::Voter).await?;
        Ok(Change::Made)
    }

    /// Checks that the learner has nearly caught up in each of several partitions. Other nodes
    /// lead most of them, so the learner itself is asked.
    async fn check_replicas(&self, id: NodeId, node: &MemberNode) -> Result<(), MemberError> {
        let own = self.state.identity().local();
        if self.state.partitions().total() == 1 {
            return Ok(());
        }
        let response = probe_member(&own, self.state.peers(), id, node).await;
        let replicas = response.map_err(|_| MemberError::Silent(id))?.replicas;
        for partition in self.state.partitions().all().values() {
            let replica = replicas.iter().find(|it| it.partition == partition.id().0);
            let matched = replica.map_or(0, |replica| replica.applied_log_index);
            let last = partition
                .replica()
                .tail()
                .mark()
                .next_index
                .saturating_sub(1);
            if replica.is_none() || !lags_little(matched, last) {
                return Err(MemberError::CatchingUp { id, matched, last });
            }
        }
        Ok(())
    }

    /// Acquires the permit to change members, and returns the members. Waits briefly for the
    /// previous change to be committed, because a new leader does not know at once what is
    /// committed.
    pub(in crate::cluster) async fn begin(
        &self,
        partition: &Arc<Partition>,
    ) -> Result<(OwnedMutexGuard<()>, Members), MemberError> {
        if !partition.raft().state().leads() {
            return Err(MemberError::NotLeader(partition.id()));
        }
        let settled = |state: &RaftStatus| {
            let [newest, committed] = state.membership_log_ids();
            let members = state.members();
            (newest == committed && !members.joint).then_some(members)
        };
        let mut raft = partition.raft().watch();
        let begun = async {
            loop {
                // Wait without the permit: `finish_changes` needs it to leave joint consensus.
                raft.wait_for(settled).await?;
                let permit = self.one.clone().lock_owned().await;
                if let Some(members) = settled(&raft.state()) {
                    return Ok((permit, members));
                }
            }
        };
        // With placement, the planner's changes come first, which the operator cannot foresee.
        let timeout = match partition.raft().state().members().is_placed() {
            true => limits::MEMBER_CHANGE_TIMEOUT / 2,
            false => limits::HELLO_TIMEOUT,
        };
        match tokio::time::timeout(timeout, begun).await {
            Ok(begun) => begun.map_err(|_: Stopped| MemberError::NotLeader(partition.id())),
            Err(_) => Err(MemberError::InProgress),
        }
    }

    /// Returns the members that respond now with the expected identity, this node included.
    pub(super) async fn responding(&self, members: &Members) -> BTreeSet<NodeId> {
        let own = self.state.identity().local().node_id;
        let responses = self.state.greet_all(members).await.into_iter();
        let responding = responses.filter_map(|(id, response)| {
            let silent = match response {
                // A node that has just been added is still starting its partitions.
                Ok(response) if response.levels.is_empty() => return Some(id),
                Ok(response) if runs_partition(&response, PartitionId(0)) => return Some(id),
                Ok(_) => "it does not run partition 0".to_owned(),
                Err(silent) => silent,
            };
            let address = &members.nodes[&id].peer_address;
            tracing::warn!(
                node = id.0,
                address,
                silent,
                "a member is treated as unreachable"
            );
            None
        });
        responding.chain([own]).collect()
    }

    /// Proposes `table`, unless `members` have it already.
    pub(super) async fn store(
        &self,
        permit: OwnedMutexGuard<()>,
        first: &Arc<Partition>,
        table: &Table,
        members: &Members,
    ) -> Result<(), MemberError> {
        let mut after = members.clone();
        table.store(&mut after);
        match update(members, after) {
            Some(change) => self.propose(permit, first, change, members).await,
            None => Ok(()),
        }
    }

    /// Proposes `change` on a task of its own, which finishes it even if the caller goes
    /// away. Other changes wait until it is finished.
    pub(in crate::cluster) async fn propose(
        &self,
        permit: OwnedMutexGuard<()>,
        partition: &Arc<Partition>,
        change: MembersChange,
        members: &Members,
    ) -> Result<(), MemberError> {
        let started = Instant::now();
        let based_on = members.log_id;
        let proposing = tokio::spawn({
            let partition = partition.clone();
            async move {
                let proposed = partition.raft().change_members(change, based_on).await;
                drop(permit);
                proposed
            }
        });
        let unfinished = |cause: String| MemberError::Unfinished {
            after: started.elapsed(),
            cause,
        };
        match tokio::time::timeout(limits::MEMBER_CHANGE_TIMEOUT, proposing).await {
            Ok(Ok(Ok(()))) => Ok(()),
            Ok(Ok(Err(ProposeError::NotLeader))) => Err(MemberError::NotLeader(partition.id())),
            Ok(Ok(Err(ProposeError::Superseded))) => Err(MemberError::InProgress),
            Ok(Ok(Err(ProposeError::Unfinished(cause)))) => Err(unfinished(cause)),
            Ok(Err(panic)) => Err(unfinished(panic.to_string())),
            Err(_) => Err(unfinished("too few voters have acknowledged it".to_owned())),
        }
    }

    /// Finishes changes that an earlier leader left half done, while this node leads. A
    /// change has two steps, and its leader can die between them. Returns when Raft stops.
    pub(crate) async fn finish_changes(self: Arc<Self>, partition: Arc<Partition>) {
        while half_changed(&partition).await.is_ok() {
            // If this node began the change itself, wait: its own task finishes the change.
            let _permit = self.one.lock().await;
            if !partition.raft().state().members().joint {
                continue;
            }
            tracing::warn!("finishing a membership change that was interrupted");
            if let Err(error) = partition.lead().finish_members_change().await {
                tracing::warn!(%error, "the membership change is not finished yet");
                tokio::time::sleep(limits::RETRY_DELAY_UNAVAILABLE).await;
            }
        }
    }
}

/// Waits until this node leads and a joint membership is committed, so that the change's second
/// step is due.
async fn half_changed(partition: &Partition) -> Result<(), Stopped> {
    let half_changed = |state: &RaftStatus| {
        let [newest, committed] = state.membership_log_ids();
        let joint = || state.members().joint;
        (state.leads() && newest == committed && joint()).then_some(())
    };
    partition.raft().watch().wait_for(half_changed).await
}
