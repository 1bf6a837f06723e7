//! The calls about placement and pools.

use huntlog_proto::v1;
use huntlog_proto::v1::admin_service_client::AdminServiceClient;
use huntlog_raft::{NodeId, PartitionId};
use tonic::Response;

use super::AdminApi;
use super::members::{RpcResult, forward, within};
use crate::cluster::Change;
use crate::errors::{ApiError, refused};
use crate::limits;
use crate::routing::{Call, Route};
use crate::wire::{check_new_pool, placement_from_proto, pool_to_proto};

impl AdminApi {
    pub(super) async fn place(
        &self,
        request: v1::SetPlacementRequest,
        call: Call,
    ) -> RpcResult<v1::SetPlacementResponse> {
        let (replicas, heal_after) = placement_from_proto(&request).map_err(refused)?;
        let first = self.partition_of_members(0)?;
        if let Route::Forward(leader) = Route::of(&first, call.forwarded).map_err(refused)? {
            return forward!(self.set_placement(request), first, leader, call);
        }
        let placed = within(
            &call,
            self.changer.set_placement(&first, replicas, heal_after),
        )
        .await?;
        Ok(Response::new(v1::SetPlacementResponse {
            replicas: placed.replicas,
            heal_after: placed.heal_after.try_into().ok(),
            already_done: placed.change == Change::AlreadyMade,
            warnings: placed.warnings,
        }))
    }

    pub(super) async fn keep(
        &self,
        request: v1::CancelRemovalRequest,
        call: Call,
    ) -> RpcResult<v1::CancelRemovalResponse> {
        let first = self.partition_of_members(0)?;
        if let Route::Forward(leader) = Route::of(&first, call.forwarded).map_err(refused)? {
            return forward!(self.cancel_removal(request), first, leader, call);
        }
        let cancelled = self.changer.cancel_removal(&first, NodeId(request.node_id));
        Ok(Response::new(v1::CancelRemovalResponse {
            already_done: within(&call, cancelled).await? == Change::AlreadyMade,
        }))
    }

    pub(super) async fn describe_placement(
        &self,
        call: Call,
    ) -> Result<v1::GetPlacementResponse, ApiError> {
        self.context.check_started()?;
        let cluster = self.changer.state();
        let deadline = (call.deadline).min(tokio::time::Instant::now() + limits::HELLO_TIMEOUT);
        // With a quorum, the response includes every change that was acknowledged.
        let first = self.context.to_read(PartitionId(0));
        if first.is_ok_and(|it| !it.lead().is_silent()) {
            drop(tokio::time::timeout_at(deadline, cluster.confirmed_members()).await);
        }
        Ok(cluster.describe_placement(deadline).await)
    }

    pub(super) async fn grow(
        &self,
        request: v1::AddPoolRequest,
        call: Call,
    ) -> RpcResult<v1::AddPoolResponse> {
        check_new_pool(&request).map_err(refused)?;
        let first = self.partition_of_members(0)?;
        if let Route::Forward(leader) = Route::of(&first, call.forwarded).map_err(refused)? {
            return forward!(self.add_pool(request), first, leader, call);
        }
        // On a task of its own, so that a cancelled call cannot end it between two steps.
        let adding =
            self.changer
                .clone()
                .add_pool(first, request.name, request.partitions, request.force);
        let added = tokio::time::timeout_at(call.deadline, tokio::spawn(adding)).await;
        let added = added.map_err(|_| refused(ApiError::Deadline))?;
        let added = added
            .map_err(|_| refused(ApiError::Dropped))?
            .map_err(refused)?;
        Ok(Response::new(v1::AddPoolResponse {
            pool: Some(pool_to_proto(&added.pool)),
            already_done: added.change == Change::AlreadyMade,
            warnings: added.warnings,
        }))
    }
}
