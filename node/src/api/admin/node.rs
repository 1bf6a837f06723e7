//! The calls about one node or partition: sessions, leadership, snapshots and draining.

use std::sync::Arc;

use huntlog_proto::v1;
use huntlog_proto::v1::admin_service_client::AdminServiceClient;
use huntlog_raft::{NodeId, PartitionId};
use tonic::{Response, Status};

use super::AdminApi;
use super::members::{forward, within};
use crate::api::read::read_mark;
use crate::cluster::{drain_partitions, transfer_leader};
use crate::errors::{ApiError, refused};
use crate::routing::{Call, NodeContext, Route, not_hosted};
use crate::wire::{consistency_from_proto, fill_page, page, session_to_proto};

impl AdminApi {
    pub(super) async fn sessions(
        &self,
        request: v1::ListSessionsRequest,
        call: Call,
    ) -> Result<v1::ListSessionsResponse, ApiError> {
        let partition = self.context.to_read(PartitionId(request.partition))?;
        let page = page(request.page_size, &request.page_token)?;
        read_mark(
            &partition,
            consistency_from_proto(request.consistency),
            &call,
        )
        .await?;
        let view = partition.replica().machine().view().clone();
        let sessions = call.caller.identity.sessions.select_rows(
            page.after.as_deref(),
            |name| view.session(name),
            |name| view.sessions(Some(name), usize::MAX),
            |session| session.name,
        );
        let sessions = sessions.map(|session| session_to_proto(&session));
        let (sessions, next_page_token) =
            fill_page(sessions, page.size, |session| &session.session);
        Ok(v1::ListSessionsResponse {
            sessions,
            next_page_token,
        })
    }

    pub(super) async fn transfer(
        &self,
        request: v1::TransferLeaderRequest,
        call: Call,
    ) -> Result<Response<v1::TransferLeaderResponse>, Status> {
        let partition = self
            .context
            .to_write(PartitionId(request.partition))
            .map_err(refused)?;
        if let Route::Forward(leader) = Route::of(&partition, call.forwarded).map_err(refused)? {
            return forward!(self.transfer_leader(request), partition, leader, call);
        }
        let to = (request.to_node_id != 0).then_some(NodeId(request.to_node_id));
        let transfer = transfer_leader(&partition, self.context.peers(), to);
        let leader_id = within(&call, transfer).await?;
        Ok(Response::new(v1::TransferLeaderResponse {
            leader_id: leader_id.0,
            term: partition.raft().progress().term,
        }))
    }

    pub(super) async fn snapshot(
        &self,
        request: v1::TakeSnapshotRequest,
        call: Call,
    ) -> Result<Response<v1::TakeSnapshotResponse>, Status> {
        let partition = self
            .context
            .to_write(PartitionId(request.partition))
            .map_err(refused)?;
        if partition.is_dormant() {
            return Err(refused(not_hosted(&partition)));
        }
        let taken = partition
            .take_snapshot(call.time_left())
            .await
            .map_err(refused)?;
        Ok(Response::new(v1::TakeSnapshotResponse {
            log_index: taken.log_index,
            size_bytes: taken.size_bytes,
        }))
    }

    /// Takes the node out of service, or puts it back.
    pub(super) async fn drain(
        context: Arc<NodeContext>,
        undo: bool,
    ) -> Result<v1::DrainNodeResponse, ApiError> {
        let _changing = context.begin_change().await;
        if undo {
            context.return_to_service()?;
            for partition in context.partitions().all().values() {
                partition.lead().undrain();
            }
        } else {
            context.check_started()?;
            // Drain first: leaving service ends the subscriptions, and a failed drain must not end
            // them.
            drain_partitions(context.partitions(), context.peers()).await?;
            context.leave_service()?;
        }
        tracing::info!(undo, "an operator drained or undrained this node");
        Ok(v1::DrainNodeResponse {
            node_id: context.peers().identity().node_id.0,
            draining: context.service().is_draining(),
        })
    }
}
