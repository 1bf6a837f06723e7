//! The calls that raise the feature level, and that accept a jump of the log's time.

use huntlog_proto::v1;
use huntlog_proto::v1::admin_service_client::AdminServiceClient;
use huntlog_raft::PartitionId;
use tonic::Response;

use super::AdminApi;
use super::members::{RpcResult, forward, within};
use crate::cluster::Change;
use crate::errors::refused;
use crate::routing::{Call, Route};
use crate::wire::{time_to_accept, timestamp_of_ms};

impl AdminApi {
    pub(super) async fn finalize(
        &self,
        request: v1::FinalizeUpgradeRequest,
        call: Call,
    ) -> RpcResult<v1::FinalizeUpgradeResponse> {
        let partition = self.partition_of_members(request.partition)?;
        if let Route::Forward(leader) = Route::of(&partition, call.forwarded).map_err(refused)? {
            return forward!(self.finalize_upgrade(request), partition, leader, call);
        }
        let raised = within(&call, self.changer.finalize(&partition)).await?;
        Ok(Response::new(v1::FinalizeUpgradeResponse {
            feature_level: raised.level,
            already_done: raised.change == Change::AlreadyMade,
            behind_node_ids: raised.behind.iter().map(|id| id.0).collect(),
        }))
    }

    pub(super) async fn accept(
        &self,
        request: v1::AcceptTimeRequest,
        call: Call,
    ) -> RpcResult<v1::AcceptTimeResponse> {
        let until_ms = time_to_accept(request.until).map_err(refused)?;
        let partition = self
            .context
            .to_write(PartitionId(request.partition))
            .map_err(refused)?;
        if let Route::Forward(leader) = Route::of(&partition, call.forwarded).map_err(refused)? {
            return forward!(self.accept_time(request), partition, leader, call);
        }
        self.context.check_serves(&partition).map_err(refused)?;
        let others_accept = self.changer.state().read_clocks(Some(until_ms));
        let accepting = partition.accept_time(until_ms, others_accept);
        let (time_ms, moved) = within(&call, accepting).await?;
        Ok(Response::new(v1::AcceptTimeResponse {
            log_time: Some(timestamp_of_ms(time_ms)),
            already_done: !moved,
        }))
    }
}
