//! `AdminService`: operating a cluster.

use std::fmt::Debug;
use std::sync::Arc;

use bytes::Bytes;
use huntlog_proto::v1;
use huntlog_proto::v1::admin_service_client::AdminServiceClient;
use huntlog_proto::v1::admin_service_server::AdminService;
use huntlog_raft::{MemberNode, NodeId, PartitionId, Role};
use tonic::{Request, Response, Status};

use super::cluster_watch::{ClusterReports, ClusterWatch};
use super::reading::{duration_to_proto, read_mark};
use crate::answers::{ApiError, Operation};
use crate::cluster::{MemberChanger, drain_partitions, transfer_leader};
use crate::gate::{Call, ConnectionInfo, NodeContext, Route, forward_unary};
use crate::partition::Partition;
use crate::telemetry::{HealthState, Trouble};
use crate::wire::{consistency_from_proto, fill_page, page, session_to_proto, timestamp_of_ms};

/// The `AdminService` of a node.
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

    async fn sessions(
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

    async fn transfer(
        &self,
        request: v1::TransferLeaderRequest,
        call: Call,
    ) -> Result<Response<v1::TransferLeaderResponse>, Status> {
        let refused = |error: ApiError| error.into_status(Operation::Write);
        let partition = self
            .context
            .to_write(PartitionId(request.partition))
            .map_err(refused)?;
        match Route::of(&partition, call.forwarded).map_err(refused)? {
            Route::Local => {
                let to = (request.to_node_id != 0).then_some(NodeId(request.to_node_id));
                let transfer = transfer_leader(&partition, self.context.peers(), to);
                let leader_id = tokio::time::timeout_at(call.deadline, transfer)
                    .await
                    .map_err(|_| refused(ApiError::Deadline))?
                    .map_err(|error| refused(error.into()))?;
                Ok(Response::new(v1::TransferLeaderResponse {
                    leader_id: leader_id.0,
                    term: partition.group().progress().term,
                }))
            }
            Route::Forward(leader) => {
                forward_unary(
                    self.context.peers(),
                    partition.metrics(),
                    &leader,
                    // Keep waiting when the leader changes: a change of leader is the purpose
                    // of this call.
                    std::future::pending(),
                    &call,
                    request,
                    async |channel, request| {
                        AdminServiceClient::new(channel)
                            .transfer_leader(request)
                            .await
                    },
                )
                .await
            }
        }
    }

    async fn snapshot(
        &self,
        request: v1::TakeSnapshotRequest,
        call: Call,
    ) -> Result<Response<v1::TakeSnapshotResponse>, Status> {
        let refused = |error: ApiError| error.into_status(Operation::Write);
        let partition = self
            .context
            .to_write(PartitionId(request.partition))
            .map_err(refused)?;
        let taken = partition
            .take_snapshot(call.time_left())
            .await
            .map_err(|error| refused(error.into()))?;
        Ok(Response::new(v1::TakeSnapshotResponse {
            log_index: taken.log_index,
            size_bytes: taken.size_bytes,
        }))
    }

    /// Takes the node out of service, or puts it back.
    async fn drain(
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
        tracing::info!(undo, "an operator has drained this node, or undone it");
        Ok(v1::DrainNodeResponse {
            node_id: context.peers().identity().node_id.0,
            draining: context.service().is_draining(),
        })
    }
}

/// Handles a request that changes a node or the cluster. Refuses it if it cannot be audited.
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

#[tonic::async_trait]
impl AdminService for AdminApi {
    async fn get_status(
        &self,
        request: Request<v1::GetStatusRequest>,
    ) -> Result<Response<v1::GetStatusResponse>, Status> {
        let identity = self.context.peers().identity();
        let health = self.context.health().state();
        let all = self.context.partitions().all();
        let asked = all
            .values()
            .map(|partition| partition_status(partition, &health));
        let mut partitions = futures::future::join_all(asked).await;
        let quarantined = self.context.partitions().quarantined();
        // A partition may have been stopped while the others were asked.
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
        }))
    }

    type WatchClusterStream = ClusterReports;

    async fn watch_cluster(
        &self,
        request: Request<v1::WatchClusterRequest>,
    ) -> Result<Response<ClusterReports>, Status> {
        let connection = request.extensions().get::<ConnectionInfo>();
        self.watch
            .open_stream(
                self.context.clone(),
                connection.and_then(|it| it.share.as_ref()),
            )
            .map(Response::new)
            .map_err(|error| error.into_status(Operation::Read))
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
        self.sessions(request.into_inner(), call)
            .await
            .map(Response::new)
            .map_err(|error| error.into_status(Operation::Read))
    }

    async fn init_cluster(
        &self,
        request: Request<v1::InitClusterRequest>,
    ) -> Result<Response<v1::InitClusterResponse>, Status> {
        audited(request, async |request, call| {
            self.init(request, call)
                .await
                .map(Response::new)
                .map_err(|error| error.into_status(Operation::Write))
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
                .map_err(|error| error.into_status(Operation::Write))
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

    async fn remove_member(
        &self,
        request: Request<v1::RemoveMemberRequest>,
    ) -> Result<Response<v1::RemoveMemberResponse>, Status> {
        audited(request, |request, call| self.remove(request, call)).await
    }
}

async fn partition_status(partition: &Partition, health: &HealthState) -> v1::PartitionStatus {
    let group = partition.group().state();
    let progress = partition.group().progress();
    // A crash can take back a vote that is not on disk yet, so neither its term nor its leader
    // is reported.
    let vote = progress.vote;
    let leader = progress
        .leader
        .filter(|id| (vote.term, vote.node_id) == (progress.term, *id));
    let contact = match group.leads() {
        true => None,
        false => partition.lead().since_contact().await,
    };
    let replica = partition.replica();
    let log = replica.log();
    // Take one view under one lock, so that all values come from the same state.
    let view = replica.machine().view().clone();
    let digest = view.digest();
    v1::PartitionStatus {
        partition: partition.id().0,
        role: role_to_proto(group.role).into(),
        term: vote.term,
        leader_id: leader.map_or(0, |id| id.0),
        ready: is_ready(partition.id(), health) && partition.is_founded(),
        members: members_to_proto(partition),
        last_log_index: progress.last_log_index.unwrap_or(0),
        durable_log_index: log.durable_index().unwrap_or(0),
        committed_log_index: progress.committed.map_or(0, |id| id.index),
        applied_log_index: view.last_applied().map_or(0, |id| id.index),
        snapshot_log_index: partition.snapshot_log_index().unwrap_or(0),
        first_log_index: log.history_start(),
        end_offset: view.end_offset(),
        log_time: Some(timestamp_of_ms(view.time_ms())),
        sessions: view.session_count(),
        hunts: view.hunt_count(),
        digest: digest.map_or_else(Bytes::new, |check| Bytes::copy_from_slice(&check.digest.0)),
        digest_log_index: digest.map_or(0, |check| check.index),
        since_leader_contact: contact.and_then(duration_to_proto),
        feature_level: view.level(),
        bytes_since_snapshot: replica.bytes_since_snapshot(),
    }
}

/// Returns the members of the partition's group, with what this node knows of each.
pub(super) fn members_to_proto(partition: &Partition) -> Vec<v1::Member> {
    let state = partition.group().state();
    let voters = state.voters();
    let progress = partition.group().progress().members.unwrap_or_default();
    let drained = partition.lead().drained_nodes();
    let member = |(node_id, node): (NodeId, MemberNode)| {
        let known = progress.get(&node_id);
        v1::Member {
            node_id: node_id.0,
            node_uuid: node.uuid,
            client_address: node.client_address,
            peer_address: node.peer_address,
            voter: voters.contains(&node_id),
            matched_log_index: known.map(|known| known.matched.map_or(0, |id| id.index)),
            since_contact: known
                .and_then(|known| known.since_contact)
                .and_then(duration_to_proto),
            draining: drained.contains(&node_id),
        }
    };
    state.members().nodes.into_iter().map(member).collect()
}

/// Returns whether the node is ready as in `/readyz`, but ignores the troubles of other
/// partitions.
fn is_ready(partition: PartitionId, health: &HealthState) -> bool {
    let concerns = |trouble: &Trouble| trouble.partition.is_none_or(|of| of == partition);
    health.is_live() && !health.troubles.keys().any(concerns)
}

fn role_to_proto(role: Role) -> v1::Role {
    match role {
        Role::Leader => v1::Role::Leader,
        Role::Follower => v1::Role::Follower,
        Role::Candidate => v1::Role::Candidate,
        Role::Learner => v1::Role::Learner,
        Role::Stopped => v1::Role::Unspecified,
    }
}
