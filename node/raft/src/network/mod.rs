//! The leader's and candidate's side of the peer protocol: openraft's network
//! over tonic.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt as _, Stream, StreamExt as _, stream};
use huntlog_ids::{NodeId, PartitionId};
use huntlog_proto::peer;
use huntlog_proto::peer::peer_service_client::PeerServiceClient;
use huntlog_storage::SnapshotInfo;
use openraft::OptionalSend;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::contacts::{Contacts, Stamp};
use super::leading::Leading;
use super::options::RaftTimings;
use super::peer_wire::{
    PeerWireError, append_result_from_proto, append_to_proto, log_id_to_proto, optional_log_id,
    snapshot_meta_to_proto, vote_from_proto, vote_request_to_proto, vote_response_from_proto,
    vote_to_proto,
};
use super::slow_transfers::from_sender;
use super::snapshot::{Snapshot, SnapshotFile, chunks};
use super::snapshot_source::SnapshotSource;
use super::state_machine::ApplyObserver;
use super::types::{MemberNode, RaftNode, TypeConfig, Vote};
use crate::limits;
use crate::peers::{Peers, Purpose};

mod replication;

type Appended = Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>;

/// openraft's network to the peers of one partition.
#[derive(Clone)]
pub(crate) struct PeerNetwork {
    pub(crate) peers: Arc<Peers>,
    pub(crate) partition: PartitionId,
    pub(crate) timings: RaftTimings,
    pub(crate) contacts: Arc<Contacts>,
    pub(crate) leading: Arc<Leading>,
    pub(crate) snapshots: Arc<SnapshotSource>,
    pub(crate) observer: Arc<dyn ApplyObserver>,
}

impl PeerNetwork {
    fn link(&self, target: NodeId, node: &RaftNode, purpose: Purpose) -> PeerLink {
        PeerLink {
            network: self.clone(),
            target,
            node: node.0.clone(),
            purpose,
            full_backoff: limits::PEER_FULL_BACKOFF.0,
        }
    }

    /// Sends `snapshot` to `target` once, although Raft has not asked for that.
    pub(crate) async fn offer(
        &self,
        target: NodeId,
        node: &RaftNode,
        vote: Vote,
        snapshot: Snapshot,
    ) -> Result<(), Status> {
        let link = self.link(target, node, Purpose::Snapshot);
        let client = link.client(Purpose::Snapshot);
        let client = client.map_err(|error| Status::unavailable(error.to_string()))?;
        link.send_snapshot(client, &vote, snapshot).await.map(drop)
    }
}

impl RaftNetworkFactory<TypeConfig> for PeerNetwork {
    type Network = PeerLink;

    async fn new_client(&mut self, target: NodeId, node: &RaftNode) -> PeerLink {
        self.link(target, node, Purpose::Replication)
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, node: &RaftNode) -> PeerLink {
        self.link(target, node, Purpose::Control)
    }

    async fn new_snapshot_client(&mut self, target: NodeId, node: &RaftNode) -> PeerLink {
        self.link(target, node, Purpose::Snapshot)
    }
}

pub(crate) struct PeerLink {
    network: PeerNetwork,
    target: NodeId,
    node: MemberNode,
    purpose: Purpose,
    /// The pause after the next snapshot for which the peer has no room.
    full_backoff: Duration,
}

impl PeerLink {
    fn client(
        &self,
        purpose: Purpose,
    ) -> Result<PeerServiceClient<Channel>, Unreachable<TypeConfig>> {
        self.network
            .peers
            .client(self.target, &self.node.peer_address, purpose)
            .map_err(|error| Unreachable::new(&error))
    }

    fn header(&self) -> peer::Header {
        self.network.peers.header(self.target, &self.node)
    }

    /// Awaits `call` for no longer than `limit`.
    async fn within<T>(
        &self,
        limit: Duration,
        call: impl Future<Output = Result<tonic::Response<T>, Status>>,
    ) -> Result<T, RPCError<TypeConfig>> {
        let late = || unreachable(&Status::deadline_exceeded("no response in time"));
        let response = tokio::time::timeout(limit, call).await;
        let response = response.map_err(|_| late())?;
        self.note_response(response.as_ref().err());
        Ok(response.map_err(|it| unreachable(&it))?.into_inner())
    }

    fn note_response(&self, failed: Option<&Status>) {
        self.network
            .peers
            .note_response(self.target, &self.node, failed);
    }

    /// Parses the response to the request of `sent`, and records the contact. A conflict counts
    /// too: the peer has accepted the leader, though not its entries.
    fn take_response(&self, sent: Stamp, response: peer::AppendEntriesResponse) -> Appended {
        let result = append_result_from_proto(response).map_err(|error| malformed(&error))?;
        if !matches!(result, Err(AppendError::HigherVote(_))) {
            self.network.contacts.acknowledge(self.target, sent);
        }
        Ok(result)
    }

    /// Sends a request without entries, as a call of its own or on the stream that `is_shared` by all
    /// Raft groups.
    async fn send_beat(
        &self,
        request: &AppendEntriesRequest<TypeConfig>,
        is_shared: bool,
    ) -> Appended {
        let (leader, timings) = (request.vote.leader_id, self.network.timings);
        let sent = Stamp::now(leader);
        let mut beat = append_to_proto(request, None, self.network.partition);
        self.network
            .leading
            .describe(leader, self.target, &mut beat);
        let response = if is_shared {
            let stream = self.network.peers.beat_stream(self.target, &self.node);
            let stream = stream.map_err(|error| Unreachable::new(&error))?;
            let call = stream.send_beat(beat, timings.lease() / 3);
            let call = call.map(|response| response.map(tonic::Response::new));
            self.within(timings.quorum_timeout(), call).await?
        } else {
            beat.header = Some(self.header());
            let mut client = self.client(Purpose::Control)?;
            // The next heartbeat has to go out before the lease expires.
            let limit = timings.lease() / 2;
            self.within(limit, client.append_entries(beat)).await?
        };
        self.network.contacts.note_report(self.target, &response);
        // openraft relies on a response fitting its request.
        match self.take_response(sent, response)? {
            Ok(_) => Ok(Ok(request.prev_log_id)),
            Err(AppendError::Conflict { log_id, .. }) if Some(log_id) != request.prev_log_id => {
                let what = format!("the conflict at {log_id} matches no request");
                Err(malformed(&PeerWireError::Impossible(what)).into())
            }
            refused => Ok(refused),
        }
    }

    /// Sends a snapshot. A transfer has no deadline. The receiver ends one that makes no progress.
    fn send_snapshot(
        &self,
        mut client: PeerServiceClient<Channel>,
        vote: &Vote,
        snapshot: Snapshot,
    ) -> impl Future<Output = Result<tonic::Response<peer::InstallSnapshotResponse>, Status>> + use<>
    {
        let size_bytes = snapshot.snapshot.size_bytes();
        let start = peer::SnapshotStart {
            header: Some(self.header()),
            partition: self.network.partition.0,
            vote: Some(vote_to_proto(vote)),
            meta: Some(snapshot_meta_to_proto(&snapshot.meta)),
            size_bytes,
            memory_bytes: self.network.observer.memory_of_snapshot(size_bytes),
        };
        let start = peer::InstallSnapshotRequest {
            part: Some(peer::install_snapshot_request::Part::Start(start)),
        };
        let parts = chunks(snapshot.snapshot).map(|chunk| peer::InstallSnapshotRequest {
            part: Some(peer::install_snapshot_request::Part::Chunk(chunk)),
        });
        let parts = stream::once(async { start }).chain(parts);
        let parts = from_sender(self.network.peers.identity().node_id, parts);
        async move { client.install_snapshot(parts).await }
    }

    /// Has a refused snapshot checked for damage on this node.
    async fn check_refused(&self, info: Option<SnapshotInfo>) {
        let snapshots = self.network.snapshots.clone();
        let check = move || info.map(|info| snapshots.check_refused(&info));
        // If the check panics, the next attempt sends the same snapshot.
        let _ = crate::blocking::spawn_blocking(check).await;
    }
}

fn unreachable(status: &Status) -> Unreachable<TypeConfig> {
    Unreachable::new(status)
}

fn malformed(error: &PeerWireError) -> NetworkError<TypeConfig> {
    NetworkError::new(error)
}

impl RaftNetworkV2<TypeConfig> for PeerLink {
    type SnapshotData = SnapshotFile;

    /// Sends a heartbeat. Entries go through [`Self::stream_append`].
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        _: RPCOption,
    ) -> Appended {
        let just_responded = || {
            let intake = self.network.contacts.intake(self.target);
            intake.responded_within(Duration::from_millis(10))
        };
        if planted!(OldResponseConfirmsRead) && just_responded() {
            return Ok(Ok(request.prev_log_id));
        }
        self.send_beat(&request, true).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Appended>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        match self.purpose {
            Purpose::Control => openraft::network::stream_append_sequential(self, input, option),
            _ => Box::pin(async move { self.replicate(input).await }),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let mut client = self.client(Purpose::Control)?;
        let message = vote_request_to_proto(&request, self.header(), self.network.partition);
        let (limit, call) = (limits::VOTE_TIMEOUT, client.vote(message));
        let response = self.within(limit, call).await?;
        vote_response_from_proto(response).map_err(|error| malformed(&error).into())
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let mut client = self.client(Purpose::Control)?;
        let message = vote_request_to_proto(&request, self.header(), self.network.partition);
        // Time out early: openraft would count a late pre-vote towards the next round.
        let (limit, call) = (self.network.timings.lease(), client.pre_vote(message));
        let response = self.within(limit, call).await?;
        vote_response_from_proto(response).map_err(|error| malformed(&error).into())
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let client = self.client(Purpose::Snapshot)?;
        let info = snapshot.snapshot.info().cloned();
        let last_log_id = snapshot.meta.last_log_id;
        let call = self.send_snapshot(client, &vote, snapshot);
        // Retention waits for a transfer, so the attempts to reach a dead peer must not count.
        let contact = self.network.contacts.of_node(vote.leader_id, self.target);
        let is_alive = contact.is_some_and(|sent| sent.age() < limits::STALL_TIMEOUT_MIN);
        let transfer = is_alive.then(|| self.network.snapshots.begin_transfer());
        let sent = async {
            let response = call.await;
            drop(transfer);
            let status = match response {
                Ok(response) => return Ok(response.into_inner()),
                Err(status) => status,
            };
            // Raft retries for as long as a peer is down, which `note_response` logs once.
            if is_alive || status.code() != Code::Unavailable {
                tracing::warn!(
                    partition = self.network.partition.0,
                    peer = self.target.0,
                    reason = status.message(),
                    "a peer did not accept a snapshot"
                );
            }
            if matches!(status.code(), Code::DataLoss | Code::Internal) {
                self.check_refused(info).await;
            }
            if status.code() == Code::ResourceExhausted {
                // The peer lacks disk space or memory, or it is receiving another snapshot.
                tokio::time::sleep(self.full_backoff).await;
                self.full_backoff = limits::PEER_FULL_BACKOFF.1.min(2 * self.full_backoff);
            } else {
                self.note_response(Some(&status));
            }
            Err(unreachable(&status))
        };
        let response: peer::InstallSnapshotResponse = tokio::select! {
            closed = cancel => return Err(closed.into()),
            sent = sent => sent?,
        };
        if let Some(last) = last_log_id {
            self.network.snapshots.note_installed(last.index);
        }
        let vote = vote_from_proto(response.vote).map_err(|error| malformed(&error))?;
        Ok(SnapshotResponse::new(vote))
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let mut client = self.client(Purpose::Control)?;
        let message = peer::TransferLeaderRequest {
            header: Some(self.header()),
            partition: self.network.partition.0,
            from_leader: Some(vote_to_proto(request.from_leader())),
            to_node_id: request.to_node_id().0,
            last_log_id: request.last_log_id().map(log_id_to_proto),
        };
        let (limit, call) = (
            limits::PEER_RESPONSE_TIMEOUT,
            client.transfer_leader(message),
        );
        let response = self.within(limit, call).await?;
        match response.refused {
            None => Ok(Ok(())),
            Some(refused) => transfer_refusal(refused)
                .map(Err)
                .map_err(|error| malformed(&error).into()),
        }
    }
}

fn transfer_refusal(
    refused: peer::transfer_leader_response::Refused,
) -> Result<openraft::raft::TransferLeaderError<TypeConfig>, PeerWireError> {
    use openraft::raft::TransferLeaderError;
    use peer::transfer_leader_response::Refused;
    Ok(match refused {
        Refused::VoteChanged(change) => TransferLeaderError::VoteChanged {
            expected: vote_from_proto(change.expected)?,
            actual: vote_from_proto(change.actual)?,
        },
        Refused::LogNotFlushed(state) => TransferLeaderError::LogNotFlushed {
            expected: optional_log_id(state.expected)?,
            actual: optional_log_id(state.actual)?,
        },
    })
}
