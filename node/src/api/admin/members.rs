//! The calls that form a cluster and change its members.

use std::collections::BTreeMap;
use std::sync::Arc;

use huntlog_proto::v1;
use huntlog_proto::v1::admin_service_client::AdminServiceClient;
use huntlog_raft::{MemberNode, NodeId, PartitionId, RaftStatus};
use tonic::{Response, Status};

use super::AdminApi;
use super::status::members_to_proto;
use crate::cluster::{Change, Initialized, MemberError};
use crate::errors::{ApiError, Operation, refused};
use crate::limits;
use crate::partition::Partition;
use crate::routing::{Call, Hop, RemoteNode, Route};
use crate::wire::{InvalidRequest, members_from_proto, node_from_proto};

pub(super) type RpcResult<T> = Result<Response<T>, Status>;

fn member(partition: &Partition, id: NodeId) -> Option<v1::Member> {
    members_to_proto(partition)
        .into_iter()
        .find(|member| member.node_id == id.0)
}

/// Formats members and their addresses in the syntax of `cluster init`.
fn in_words(members: &BTreeMap<NodeId, MemberNode>) -> String {
    let words = members
        .iter()
        .map(|(id, node)| format!("{id}={},{}", node.peer_address, node.client_address));
    words.collect::<Vec<_>>().join(" ")
}

/// Forwards an admin request to the leader of a partition, as a call of `$method`.
macro_rules! forward {
    ($api:ident.$method:ident($request:ident), $partition:ident, $leader:ident, $call:ident) => {{
        let send = async |channel, request| AdminServiceClient::new(channel).$method(request).await;
        $api.forward(&$partition, &$leader, &$call, $request, send)
            .await
    }};
}
pub(super) use forward;

impl AdminApi {
    /// Returns partition 0, whose members and feature level are the cluster's. The other partitions
    /// follow it, so the change is refused if `named` is any other partition.
    pub(super) fn partition_of_members(&self, named: u32) -> Result<Arc<Partition>, Status> {
        let context = &self.context;
        context
            .check_partition(PartitionId(named))
            .map_err(refused)?;
        if named != 0 {
            let message = "this change applies to the whole cluster, so the partition must be 0";
            return Err(refused(InvalidRequest::of_field("partition", message)));
        }
        let first = context.to_write(PartitionId(0)).map_err(refused)?;
        context.check_serves(&first).map_err(refused)?;
        Ok(first)
    }

    pub(super) async fn init(
        &self,
        request: v1::InitClusterRequest,
        call: Call,
    ) -> Result<v1::InitClusterResponse, ApiError> {
        let listed = members_from_proto(request.members)?;
        let initialized = if listed.is_empty() {
            Initialized::Before
        } else {
            self.changer.state().init(&listed).await?
        };
        let (already_formed, warnings) = match initialized {
            Initialized::Now(warnings) => (false, warnings),
            Initialized::Before => (true, Vec::new()),
        };
        let partition = tokio::time::timeout_at(call.deadline, self.formed())
            .await
            .map_err(|_| match self.changer.state().identity().formed() {
                true => ApiError::Deadline,
                false => ApiError::NotFormed,
            })??;
        let present = partition.raft().state().committed_members().nodes;
        if already_formed && !listed.is_empty() && in_words(&listed) != in_words(&present) {
            return Err(ApiError::MembersDiffer {
                listed: in_words(&listed),
                present: in_words(&present),
            });
        }
        Ok(v1::InitClusterResponse {
            cluster_id: self.context.peers().identity().cluster_id,
            already_formed,
            members: members_to_proto(&partition),
            warnings,
        })
    }

    /// Waits until every Raft group has its first membership and a leader, and takes writes.
    /// Returns partition 0.
    async fn formed(&self) -> Result<Arc<Partition>, ApiError> {
        let partitions = tokio::select! {
            partitions = self.context.partitions().started() => partitions,
            () = self.context.drained() => return Err(ApiError::Starting),
        };
        for partition in partitions.values().filter(|it| !it.is_dormant()) {
            let formed = |state: &RaftStatus| {
                let committed = !state.committed_members().nodes.is_empty();
                (committed && state.leader.is_some()).then_some(())
            };
            let formed = partition.raft().watch().wait_for(formed).await;
            formed.map_err(|_| ApiError::Dropped)?;
            let mut marks = partition.replica().tail().watch();
            while !partition.serves() {
                marks.changed().await.map_err(|_| ApiError::Dropped)?;
            }
        }
        self.context.to_read(PartitionId(0))
    }

    pub(super) async fn list(
        &self,
        request: v1::ListMembersRequest,
        call: Call,
    ) -> RpcResult<v1::ListMembersResponse> {
        let refused = |error: ApiError| error.into_status(Operation::Read);
        let partition = self
            .context
            .running(PartitionId(request.partition))
            .map_err(refused)?;
        if let Route::Forward(leader) = Route::of(&partition, call.forwarded).map_err(refused)? {
            return forward!(self.list_members(request), partition, leader, call);
        }
        let effective = partition.raft().state().members();
        let committed = partition.raft().state().committed_members();
        let behind = self.changer.state().partitions_behind().into_iter();
        let behind = behind.map(|(id, partitions)| v1::PartitionsBehind {
            node_id: id.0,
            partitions: partitions.iter().map(|id| id.0).collect(),
        });
        Ok(Response::new(v1::ListMembersResponse {
            leader_id: self.context.peers().identity().node_id.0,
            members: members_to_proto(&partition),
            last_log_index: partition.raft().progress().last_log_index.unwrap_or(0),
            change_in_progress: effective.joint || effective.log_id != committed.log_id,
            behind: behind.collect(),
            retired_node_ids: effective
                .retired
                .iter()
                .filter(|id| !effective.nodes.contains_key(id))
                .map(|id| id.0)
                .collect(),
        }))
    }

    pub(super) async fn add(
        &self,
        request: v1::AddMemberRequest,
        call: Call,
    ) -> RpcResult<v1::AddMemberResponse> {
        let partition = self.partition_of_members(request.partition)?;
        let (id, node) = node_from_proto(request.node.clone()).map_err(refused)?;
        if let Route::Forward(leader) = Route::of(&partition, call.forwarded).map_err(refused)? {
            return forward!(self.add_member(request), partition, leader, call);
        }
        let replaces = Some(NodeId(request.replaces_node_id)).filter(|id| id.0 != 0);
        let added = self
            .changer
            .add(&partition, id, node, replaces, request.force);
        let added = within(&call, added).await?;
        Ok(Response::new(v1::AddMemberResponse {
            member: member(&partition, id),
            already_done: added.change == Change::AlreadyMade,
            warnings: added.warnings,
        }))
    }

    pub(super) async fn promote(
        &self,
        request: v1::PromoteMemberRequest,
        call: Call,
    ) -> RpcResult<v1::PromoteMemberResponse> {
        let partition = self.partition_of_members(request.partition)?;
        if let Route::Forward(leader) = Route::of(&partition, call.forwarded).map_err(refused)? {
            return forward!(self.promote_member(request), partition, leader, call);
        }
        let id = request.node_id;
        let promoted = self.changer.promote(&partition, NodeId(id), request.force);
        let change = within(&call, promoted).await?;
        Ok(Response::new(v1::PromoteMemberResponse {
            member: member(&partition, NodeId(id)),
            already_done: change == Change::AlreadyMade,
        }))
    }

    pub(super) async fn remove(
        &self,
        request: v1::RemoveMemberRequest,
        call: Call,
    ) -> RpcResult<v1::RemoveMemberResponse> {
        let partition = self.partition_of_members(request.partition)?;
        if let Route::Forward(leader) = Route::of(&partition, call.forwarded).map_err(refused)? {
            return forward!(self.remove_member(request), partition, leader, call);
        }
        let removed = self
            .changer
            .remove(&partition, NodeId(request.node_id), request.force);
        let removed = tokio::time::timeout_at(call.deadline, removed).await;
        let change = match removed.map_err(|_| refused(ApiError::Deadline))? {
            // Forward the request to the new leader. It is not forwarded again, since the
            // new leader is not the node to be removed.
            Err(MemberError::HandedOver { leader, node }) => {
                let leader = RemoteNode { id: leader, node };
                return forward!(self.remove_member(request), partition, leader, call);
            }
            removed => removed.map_err(refused)?,
        };
        Ok(Response::new(v1::RemoveMemberResponse {
            already_done: change == Change::AlreadyMade,
            members: members_to_proto(&partition),
        }))
    }

    pub(super) async fn forward<Q, A>(
        &self,
        partition: &Arc<Partition>,
        leader: &RemoteNode,
        call: &Call,
        request: Q,
        send: impl AsyncFnOnce(tonic::transport::Channel, tonic::Request<Q>) -> RpcResult<A>,
    ) -> RpcResult<A> {
        let hop = Hop {
            // Keep waiting when the leader changes: a leader that is being removed transfers
            // leadership, and then forwards the request to its successor.
            ends_when_deposed: false,
            ..Hop::to_leader(self.context.peers(), partition, leader.clone())
        };
        hop.forward(call, request, send).await
    }
}

/// Waits for a change until the caller's deadline. A change that has been proposed goes on
/// after the deadline.
pub(super) async fn within<T, E: Into<ApiError>>(
    call: &Call,
    change: impl Future<Output = Result<T, E>>,
) -> Result<T, Status> {
    match tokio::time::timeout_at(call.deadline, change).await {
        Ok(changed) => changed.map_err(refused),
        Err(_) => Err(refused(ApiError::Deadline)),
    }
}

// The timeouts within a change add up to less than the default deadline, so that the caller
// learns why a change failed.
const _: () = assert!(
    limits::HELLO_TIMEOUT.as_millis() * 2
        + limits::LEADER_TRANSFER_TIMEOUT.as_millis()
        + limits::MEMBER_CHANGE_TIMEOUT.as_millis()
        < limits::REQUEST_DEADLINE_DEFAULT.as_millis()
);
