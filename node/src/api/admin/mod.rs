//! `AdminService`: operating a cluster.

mod backup;
mod cluster_watch;
mod members;
mod node;
mod placement;
mod status;
mod upgrade;

use std::fmt::Debug;
use std::sync::Arc;

use huntlog_proto::v1;
use huntlog_proto::v1::admin_service_client::AdminServiceClient;
use huntlog_proto::v1::admin_service_server::AdminService;
use huntlog_raft::PartitionId;
use tonic::{Request, Response, Status};

use super::read::respond;
use crate::cluster::MemberChanger;
use crate::errors::{ApiError, refused};
use crate::routing::{Call, NodeContext};
use crate::transport::{ConnectionInfo, handlers};
use crate::wire::pools_to_proto;
use cluster_watch::ClusterReports;
pub(super) use cluster_watch::ClusterWatch;
use status::partition_status;

pub(crate) struct AdminApi {
    pub(super) context: Arc<NodeContext>,
    pub(super) changer: Arc<MemberChanger>,
    watch: ClusterWatch,
}

impl AdminApi {
    /// Creates the service for `context`; `changer` changes the members.
    pub(crate) fn new(context: Arc<NodeContext>, changer: Arc<MemberChanger>) -> Self {
        Self {
            context,
            changer,
            watch: ClusterWatch::default(),
        }
    }
}

/// Handles a request that changes a node or the cluster, or copies its log. Refuses it if it cannot
/// be audited.
async fn audited<Q: Debug, A, F>(
    request: Request<Q>,
    handle: impl FnOnce(Q, Call) -> F,
) -> Result<A, Status>
where
    F: Future<Output = Result<A, Status>>,
{
    let call = Call::of(&request);
    let arguments = format!("{:?}", request.get_ref());
    let work = handle(request.into_inner(), call.clone());
    call.caller.audit_call(arguments, work).await
}

impl AdminService for AdminApi {
    type WatchClusterStream = ClusterReports;
    type ReadLogStream = backup::LogStream;

    handlers! { AdminApi:
        get_status(v1::GetStatusRequest) -> v1::GetStatusResponse;
        watch_cluster(v1::WatchClusterRequest) -> ClusterReports;
        transfer_leader(v1::TransferLeaderRequest) -> v1::TransferLeaderResponse;
        take_snapshot(v1::TakeSnapshotRequest) -> v1::TakeSnapshotResponse;
        reload_node(v1::ReloadNodeRequest) -> v1::ReloadNodeResponse;
        list_sessions(v1::ListSessionsRequest) -> v1::ListSessionsResponse;
        init_cluster(v1::InitClusterRequest) -> v1::InitClusterResponse;
        list_members(v1::ListMembersRequest) -> v1::ListMembersResponse;
        add_member(v1::AddMemberRequest) -> v1::AddMemberResponse;
        promote_member(v1::PromoteMemberRequest) -> v1::PromoteMemberResponse;
        drain_node(v1::DrainNodeRequest) -> v1::DrainNodeResponse;
        finalize_upgrade(v1::FinalizeUpgradeRequest) -> v1::FinalizeUpgradeResponse;
        accept_time(v1::AcceptTimeRequest) -> v1::AcceptTimeResponse;
        read_log(v1::ReadLogRequest) -> backup::LogStream;
        record_backup(v1::RecordBackupRequest) -> v1::RecordBackupResponse;
        set_placement(v1::SetPlacementRequest) -> v1::SetPlacementResponse;
        get_placement(v1::GetPlacementRequest) -> v1::GetPlacementResponse;
        add_pool(v1::AddPoolRequest) -> v1::AddPoolResponse;
        remove_member(v1::RemoveMemberRequest) -> v1::RemoveMemberResponse;
        cancel_removal(v1::CancelRemovalRequest) -> v1::CancelRemovalResponse;
    }
}

impl AdminApi {
    async fn get_status(
        &self,
        request: Request<v1::GetStatusRequest>,
    ) -> Result<Response<v1::GetStatusResponse>, Status> {
        let identity = self.context.peers().identity();
        let health = self.context.health().state();
        let layout = self.context.partitions().refresh_layout();
        let all = self.context.partitions().serving();
        let mut partitions = Vec::from_iter(all.values().map(|it| partition_status(it, &health)));
        let quarantined = self.context.partitions().quarantined();
        // A partition may have been stopped meanwhile.
        partitions.retain(|it| !quarantined.contains_key(&PartitionId(it.partition)));
        let quarantined = quarantined
            .into_iter()
            .map(|(id, reason)| v1::QuarantinedPartition {
                partition: id.0,
                reason,
            });
        Ok(Response::new(v1::GetStatusResponse {
            caller: Call::of(&request).caller.identity.name.clone(),
            node_id: identity.node_id.0,
            node_uuid: identity.node_uuid,
            cluster_name: identity.cluster_name,
            cluster_id: identity.cluster_id,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            partitions,
            draining: self.context.service().is_draining(),
            feature_level_min: identity.levels.min,
            feature_level_max: identity.levels.max,
            partition_count: self.context.partitions().count(),
            quarantined: quarantined.collect(),
            pools: pools_to_proto(&layout),
            placement_replicas: self.changer.state().liveness().placement_replicas(),
        }))
    }

    async fn watch_cluster(
        &self,
        request: Request<v1::WatchClusterRequest>,
    ) -> Result<Response<ClusterReports>, Status> {
        let connection = request.extensions().get::<ConnectionInfo>();
        let share = connection.and_then(|it| it.share.as_ref());
        let (context, cluster) = (self.context.clone(), self.changer.state());
        respond(self.watch.open_stream(context, cluster, share))
    }

    async fn transfer_leader(
        &self,
        request: Request<v1::TransferLeaderRequest>,
    ) -> Result<Response<v1::TransferLeaderResponse>, Status> {
        audited(request, |request, call| self.transfer(request, call)).await
    }

    async fn take_snapshot(
        &self,
        request: Request<v1::TakeSnapshotRequest>,
    ) -> Result<Response<v1::TakeSnapshotResponse>, Status> {
        audited(request, |request, call| self.snapshot(request, call)).await
    }

    async fn reload_node(
        &self,
        request: Request<v1::ReloadNodeRequest>,
    ) -> Result<Response<v1::ReloadNodeResponse>, Status> {
        audited(request, async |_, call| {
            let security = &call.caller.security;
            let faults = security.reload_files(true).await;
            let policy = security.policy();
            Ok(Response::new(v1::ReloadNodeResponse {
                node_id: security.config.node.id,
                faults,
                access_hash: policy.access.hash().to_owned(),
                certificate_expires_at: policy.expiry().map(Into::into),
            }))
        })
        .await
    }

    async fn list_sessions(
        &self,
        request: Request<v1::ListSessionsRequest>,
    ) -> Result<Response<v1::ListSessionsResponse>, Status> {
        let call = Call::of(&request);
        let served = self.sessions(request.get_ref().clone(), call.clone()).await;
        let ask = async |channel, request| {
            AdminServiceClient::new(channel)
                .list_sessions(request)
                .await
        };
        let request = request.into_inner();
        respond(self.context.or_relay(served, &call, request, ask).await)
    }

    async fn init_cluster(
        &self,
        request: Request<v1::InitClusterRequest>,
    ) -> Result<Response<v1::InitClusterResponse>, Status> {
        audited(request, async |request, call| {
            self.init(request, call)
                .await
                .map(Response::new)
                .map_err(refused)
        })
        .await
    }

    async fn list_members(
        &self,
        request: Request<v1::ListMembersRequest>,
    ) -> Result<Response<v1::ListMembersResponse>, Status> {
        let call = Call::of(&request);
        self.list(request.into_inner(), call).await
    }

    async fn add_member(
        &self,
        request: Request<v1::AddMemberRequest>,
    ) -> Result<Response<v1::AddMemberResponse>, Status> {
        audited(request, |request, call| self.add(request, call)).await
    }

    async fn promote_member(
        &self,
        request: Request<v1::PromoteMemberRequest>,
    ) -> Result<Response<v1::PromoteMemberResponse>, Status> {
        audited(request, |request, call| self.promote(request, call)).await
    }

    async fn drain_node(
        &self,
        request: Request<v1::DrainNodeRequest>,
    ) -> Result<Response<v1::DrainNodeResponse>, Status> {
        audited(request, async |request, _| {
            // Run in a separate task, so that a cancelled call cannot leave the node half drained.
            tokio::spawn(Self::drain(self.context.clone(), request.undo))
                .await
                .unwrap_or(Err(ApiError::Dropped))
                .map(Response::new)
                .map_err(refused)
        })
        .await
    }

    async fn finalize_upgrade(
        &self,
        request: Request<v1::FinalizeUpgradeRequest>,
    ) -> Result<Response<v1::FinalizeUpgradeResponse>, Status> {
        audited(request, |request, call| self.finalize(request, call)).await
    }

    async fn accept_time(
        &self,
        request: Request<v1::AcceptTimeRequest>,
    ) -> Result<Response<v1::AcceptTimeResponse>, Status> {
        audited(request, |request, call| self.accept(request, call)).await
    }

    async fn read_log(
        &self,
        request: Request<v1::ReadLogRequest>,
    ) -> Result<Response<backup::LogStream>, Status> {
        audited(request, async |request, call| {
            respond(self.stream_log(request, call).await)
        })
        .await
    }

    async fn record_backup(
        &self,
        request: Request<v1::RecordBackupRequest>,
    ) -> Result<Response<v1::RecordBackupResponse>, Status> {
        audited(request, |request, call| self.set_backup_time(request, call)).await
    }

    async fn set_placement(
        &self,
        request: Request<v1::SetPlacementRequest>,
    ) -> Result<Response<v1::SetPlacementResponse>, Status> {
        audited(request, |request, call| self.place(request, call)).await
    }

    async fn get_placement(
        &self,
        request: Request<v1::GetPlacementRequest>,
    ) -> Result<Response<v1::GetPlacementResponse>, Status> {
        respond(self.describe_placement(Call::of(&request)).await)
    }

    async fn add_pool(
        &self,
        request: Request<v1::AddPoolRequest>,
    ) -> Result<Response<v1::AddPoolResponse>, Status> {
        audited(request, |request, call| self.grow(request, call)).await
    }

    async fn remove_member(
        &self,
        request: Request<v1::RemoveMemberRequest>,
    ) -> Result<Response<v1::RemoveMemberResponse>, Status> {
        audited(request, |request, call| self.remove(request, call)).await
    }

    async fn cancel_removal(
        &self,
        request: Request<v1::CancelRemovalRequest>,
    ) -> Result<Response<v1::CancelRemovalResponse>, Status> {
        audited(request, |request, call| self.keep(request, call)).await
    }
}
