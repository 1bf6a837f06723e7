//! The leader's and candidate's side of the peer protocol: openraft's network
//! over tonic.

use std::collections::VecDeque;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::AbortHandle;
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use huntlog_ids::{NodeId, PartitionId};
use huntlog_proto::peer;
use huntlog_proto::peer::peer_service_client::PeerServiceClient;
use huntlog_storage::SnapshotInfo;
use openraft::OptionalSend;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{
    NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable,
};
use openraft::network::{RPCOption, RPCTypes, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendError,
    StreamAppendResult, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::commit_notices::WithoutSupersededNotices;
use super::contacts::{Contacts, Stamp};
use super::peer_wire::{
    PeerWireError, append_to_proto, log_id_from_proto, log_id_to_proto, optional_log_id,
    snapshot_meta_to_proto, vote_from_proto, vote_request_to_proto, vote_response_from_proto,
    vote_to_proto,
};
use super::snapshot::{Snapshot, SnapshotFile, chunks};
use super::snapshot_source::SnapshotSource;
use super::types::{MemberNode, TypeConfig, Vote};
use crate::limits;
use crate::peers::{Peers, Purpose};

/// openraft's network to the peers of one partition.
#[derive(Clone)]
pub(crate) struct PeerNetwork {
    pub(crate) peers: Arc<Peers>,
    pub(crate) partition: PartitionId,
    /// The leader's lease: the time after a heartbeat within which a follower grants no
    /// vote.
    pub(crate) lease: Duration,
    pub(crate) contacts: Arc<Contacts>,
    pub(crate) snapshots: Arc<SnapshotSource>,
}

impl PeerNetwork {
    fn link(&self, target: NodeId, node: &MemberNode, purpose: Purpose) -> PeerLink {
        PeerLink {
            peers: self.peers.clone(),
            partition: self.partition,
            lease: self.lease,
            contacts: self.contacts.clone(),
            snapshots: self.snapshots.clone(),
            target,
            node: node.clone(),
            purpose,
            failures: 0,
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for PeerNetwork {
    type Network = PeerLink;

    async fn new_client(&mut self, target: NodeId, node: &MemberNode) -> PeerLink {
        self.link(target, node, Purpose::Replication)
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, node: &MemberNode) -> PeerLink {
        self.link(target, node, Purpose::Control)
    }

    async fn new_snapshot_client(&mut self, target: NodeId, node: &MemberNode) -> PeerLink {
        self.link(target, node, Purpose::Snapshot)
    }
}

/// The link to one peer, for one purpose.
pub(crate) struct PeerLink {
    peers: Arc<Peers>,
    partition: PartitionId,
    lease: Duration,
    contacts: Arc<Contacts>,
    snapshots: Arc<SnapshotSource>,
    target: NodeId,
    node: MemberNode,
    purpose: Purpose,
    /// Consecutive streams that failed.
    failures: u32,
}

impl PeerLink {
    fn client(
        &self,
        purpose: Purpose,
    ) -> Result<PeerServiceClient<Channel>, Unreachable<TypeConfig>> {
        self.peers
            .client(self.target, &self.node.peer_address, purpose)
            .map_err(|error| Unreachable::new(&error))
    }

    fn header(&self) -> peer::Header {
        self.peers.header(self.target, &self.node)
    }

    fn timed_out(&self, action: RPCTypes, timeout: Duration) -> Timeout<TypeConfig> {
        Timeout {
            action,
            id: self.peers.identity().node_id,
            target: self.target,
            timeout,
        }
    }

    /// Awaits `call` for no longer than `limit`.
    async fn within<T>(
        &self,
        action: RPCTypes,
        limit: Duration,
        call: impl Future<Output = Result<tonic::Response<T>, Status>>,
    ) -> Result<T, RPCError<TypeConfig>> {
        let answer = self.opened_within(action, limit, call).await?;
        self.note_answer(None);
        Ok(answer)
    }

    /// Waits up to `limit` for a stream to open. Unlike [`Self::within`], it does not mark the
    /// peer as reachable on success.
    async fn opened_within<T>(
        &self,
        action: RPCTypes,
        limit: Duration,
        call: impl Future<Output = Result<tonic::Response<T>, Status>>,
    ) -> Result<T, RPCError<TypeConfig>> {
        match tokio::time::timeout(limit, call).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => {
                self.note_answer(Some(&status));
                Err(unreachable(&status).into())
            }
            Err(_) => Err(self.timed_out(action, limit).into()),
        }
    }

    fn note_answer(&self, failed: Option<&Status>) {
        self.peers.note_answer(self.target, &self.node, failed);
    }

    /// Returns the time to wait for a heartbeat's answer. A heartbeat renews the lease on
    /// arrival, but a slow disk on the follower can delay the answer, and the next heartbeat has
    /// to go out before the lease expires.
    fn heartbeat_timeout(&self) -> Duration {
        self.lease / 2
    }

    /// Sends a heartbeat over the stream that all groups share.
    async fn send_beat(
        &self,
        request: AppendEntriesRequest<TypeConfig>,
    ) -> Result<StreamAppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let stream = self
            .peers
            .beat_stream(self.target, &self.node)
            .map_err(|error| Unreachable::new(&error))?;
        let sent = self.contacts.stamp(request.vote.leader_id);
        let request = append_to_proto(&request, None, self.partition);
        let call = async { stream.send_beat(request).await.map(tonic::Response::new) };
        let response = self
            .within(RPCTypes::AppendEntries, self.heartbeat_timeout(), call)
            .await?;
        self.take_response(sent, response)
    }

    /// Parses the response to the request of `sent`, and records the contact. A conflict counts
    /// too: the peer has accepted the leader, though not its entries.
    fn take_response(
        &self,
        sent: Stamp,
        response: peer::AppendEntriesResponse,
    ) -> Result<StreamAppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let result = stream_result_from_proto(response).map_err(|error| malformed(&error))?;
        if !matches!(result, Err(StreamAppendError::HigherVote(_))) {
            self.contacts.acknowledge(self.target, sent);
        }
        Ok(result)
    }

    /// Has a refused snapshot checked for damage on this node.
    async fn check_refused(&self, info: Option<SnapshotInfo>) {
        let snapshots = self.snapshots.clone();
        let check = move || info.map(|info| snapshots.check_refused(&info));
        // If the check panics, the next attempt sends the same snapshot.
        let _ = crate::blocking::spawn_blocking(check).await;
    }

    /// Waits after a failed stream, with exponential backoff. Without this wait, openraft would
    /// retry an unreachable peer thousands of times a second.
    async fn pause(&mut self, doublings_max: u32) {
        let doublings = self.failures.min(doublings_max);
        self.failures += 1;
        tokio::time::sleep(limits::PEER_BACKOFF * 2_u32.pow(doublings)).await;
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

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RPCError<TypeConfig>> {
        let mut client = self.client(self.purpose)?;
        let message = append_to_proto(&request, Some(self.header()), self.partition);
        let response = self
            .within(
                RPCTypes::AppendEntries,
                option.soft_ttl(),
                client.append_entries(message),
            )
            .await?;
        append_response_from_proto(response).map_err(|error| malformed(&error).into())
    }

    /// Opens one bidirectional stream, which is used until it fails. The answers come in
    /// the order of the requests.
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _: RPCOption,
    ) -> BoxFuture<
        's,
        Result<
            BoxStream<'s, Result<StreamAppendResult<TypeConfig>, RPCError<TypeConfig>>>,
            RPCError<TypeConfig>,
        >,
    >
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            let heartbeat = self.purpose == Purpose::Control;
            if heartbeat && self.peers.coalesces_beats() {
                let link = &*self;
                return Ok(Box::pin(input.then(move |request| link.send_beat(request)))
                    as BoxStream<'s, _>);
            }

            // Open a stream. Only its first request has the header.
            let mut client = self.client(self.purpose)?;
            let partition = self.partition;
            let unanswered = Arc::<Mutex<VecDeque<Stamp>>>::default();
            let mut header = Some(self.header());
            let (input, abort) = stream::abortable(WithoutSupersededNotices::new(input));
            let requests = EndRequests(abort.clone());
            let outgoing = input.map({
                let (unanswered, contacts) = (unanswered.clone(), self.contacts.clone());
                let snapshots = self.snapshots.clone();
                move |request| {
                    // If the next entry is purged, openraft would fill this stream with empty
                    // requests for ever. It takes up its next order only when the stream ends.
                    let next = request.prev_log_id.map_or(0, |prev| prev.index + 1);
                    if request.entries.is_empty() && snapshots.is_purged(next) {
                        abort.abort();
                    }
                    let sent = contacts.stamp(request.vote.leader_id);
                    unanswered.lock().push_back(sent);
                    append_to_proto(&request, header.take(), partition)
                }
            });
            let limit = match heartbeat {
                true => self.heartbeat_timeout(),
                false => limits::PEER_ANSWER_TIMEOUT,
            };
            let due = heartbeat.then(|| Instant::now() + limit);
            let opened = self
                .opened_within(
                    RPCTypes::AppendEntries,
                    limit,
                    client.append_stream(outgoing),
                )
                .await;
            let incoming = match opened {
                Ok(incoming) => incoming,
                Err(error) => {
                    drop(requests);
                    // Heartbeats need no backoff: they are sent at a fixed interval.
                    if !heartbeat {
                        self.pause(limits::PEER_BACKOFF_DOUBLINGS_MAX).await;
                    }
                    return Err(error);
                }
            };
            self.failures = 0;

            // Pass the answers on, up to the first failure or conflict.
            let answers = Responses {
                link: self,
                incoming,
                _requests: requests,
                unanswered,
                received: 0,
                silent: false,
                due,
            };
            let answers = stream::unfold(Some(answers), |state| async move {
                let mut answers = state?;
                let answer = answers.next().await?;
                let go_on = matches!(answer, Ok(Ok(_))).then_some(answers);
                Some((answer, go_on))
            });
            Ok(Box::pin(answers) as BoxStream<'s, _>)
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let mut client = self.client(Purpose::Control)?;
        let message = vote_request_to_proto(&request, self.header(), self.partition);
        let (limit, call) = (limits::PEER_ANSWER_TIMEOUT, client.vote(message));
        let response = self.within(RPCTypes::Vote, limit, call).await?;
        vote_response_from_proto(response).map_err(|error| malformed(&error).into())
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let mut client = self.client(Purpose::Control)?;
        let message = vote_request_to_proto(&request, self.header(), self.partition);
        // Time out early: openraft would count a late pre-vote towards the next round.
        let (limit, call) = (self.lease, client.pre_vote(message));
        let response = self.within(RPCTypes::Vote, limit, call).await?;
        vote_response_from_proto(response).map_err(|error| malformed(&error).into())
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let mut client = self.client(Purpose::Snapshot)?;
        let start = peer::SnapshotStart {
            header: Some(self.header()),
            partition: self.partition.0,
            vote: Some(vote_to_proto(&vote)),
            meta: Some(snapshot_meta_to_proto(&snapshot.meta)),
            size_bytes: snapshot.snapshot.size_bytes(),
        };
        let start = peer::InstallSnapshotRequest {
            part: Some(peer::install_snapshot_request::Part::Start(start)),
        };
        let info = snapshot.snapshot.info().cloned();
        let parts = chunks(snapshot.snapshot).map(|chunk| peer::InstallSnapshotRequest {
            part: Some(peer::install_snapshot_request::Part::Chunk(chunk)),
        });
        let call = client.install_snapshot(stream::once(async { start }).chain(parts));
        let limit = option.hard_ttl();
        // Retention waits for a transfer, so the attempts to reach a dead peer must not count.
        let contact = self.contacts.of_node(vote.leader_id, self.target);
        let is_alive = contact.is_some_and(|sent| sent.age() < limits::PEER_KEEPALIVE_TIMEOUT);
        let transfer = is_alive.then(|| self.snapshots.begin_transfer());
        let sent = async {
            let response = tokio::time::timeout(limit, call).await;
            drop(transfer);
            match response {
                Ok(Ok(response)) => Ok(response.into_inner()),
                Ok(Err(status)) => {
                    let reason = status.message();
                    tracing::warn!(
                        partition = self.partition.0,
                        peer = self.target.0,
                        reason,
                        "a peer did not accept a snapshot"
                    );
                    if matches!(status.code(), Code::DataLoss | Code::Internal) {
                        self.check_refused(info).await;
                    }
                    let doublings_max = match status.code() {
                        // The peer's disk is full, or it is receiving another snapshot.
                        Code::ResourceExhausted => limits::PEER_FULL_DOUBLINGS_MAX,
                        _ => {
                            self.note_answer(Some(&status));
                            limits::PEER_BACKOFF_DOUBLINGS_MAX
                        }
                    };
                    // Without the pause, openraft would send the whole snapshot again at
                    // once.
                    self.pause(doublings_max).await;
                    Err(unreachable(&status).into())
                }
                Err(_) => Err(self.timed_out(RPCTypes::InstallSnapshot, limit).into()),
            }
        };
        let response: peer::InstallSnapshotResponse = tokio::select! {
            closed = cancel => return Err(closed.into()),
            sent = sent => sent.map_err(|error: StreamingError<TypeConfig>| error)?,
        };
        self.failures = 0;
        if let Some(last) = snapshot.meta.last_log_id {
            self.snapshots.note_installed(last.index);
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
            partition: self.partition.0,
            from_leader: Some(vote_to_proto(request.from_leader())),
            to_node_id: request.to_node_id().0,
            last_log_id: request.last_log_id().map(log_id_to_proto),
        };
        let response = self
            .within(
                RPCTypes::TransferLeader,
                limits::PEER_ANSWER_TIMEOUT,
                client.transfer_leader(message),
            )
            .await?;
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

/// Ends a stream of requests when it is dropped. The transport polls the requests on a task of its
/// own, also after the call has failed. It would otherwise take requests that are meant for the
/// next stream, and read entries that are no longer protected from a purge.
struct EndRequests(AbortHandle);

impl Drop for EndRequests {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// The answers of an append stream.
struct Responses<'s, S> {
    link: &'s PeerLink,
    incoming: S,
    _requests: EndRequests,
    /// The requests that were handed to the transport and have no answer yet, oldest first.
    unanswered: Arc<Mutex<VecDeque<Stamp>>>,
    /// Answers received so far.
    received: u64,
    /// Whether a whole idle period has passed with answers outstanding.
    silent: bool,
    /// The deadline for a heartbeat's answer; `None` for replication.
    due: Option<Instant>,
}

impl<S> Responses<'_, S>
where
    S: Stream<Item = Result<peer::AppendEntriesResponse, Status>> + Unpin,
{
    /// Whether a request still waits for its answer.
    fn is_owing(&self) -> bool {
        !self.unanswered.lock().is_empty()
    }

    /// Returns the last item of a stream that ends with `status`: an error, unless the peer has
    /// answered every request. Only openraft's current order to replicate is safe from a purge,
    /// and either mistake has it carry out another one.
    ///
    /// - If a request with just the commit index ends without an answer or an error, openraft
    ///   repeats its last order, however old.
    /// - An error after the last answer cancels the next order, which is carried out all the same.
    fn end<T>(&self, status: &Status) -> Option<Result<T, RPCError<TypeConfig>>> {
        (self.received == 0 || self.is_owing()).then(|| Err(unreachable(status).into()))
    }

    /// Returns the next answer; `None` at the end of a stream that has answered every request.
    ///
    /// A replication stream has no deadline. If requests stay unanswered for two idle
    /// periods in a row, the stream is dropped, and replication continues on a new one.
    async fn next(
        &mut self,
    ) -> Option<Result<StreamAppendResult<TypeConfig>, RPCError<TypeConfig>>> {
        let left = |due: Instant| due.saturating_duration_since(Instant::now());
        loop {
            let idle = self.due.map_or(limits::PEER_STREAM_IDLE_TIMEOUT, left);
            match tokio::time::timeout(idle, self.incoming.try_next()).await {
                Ok(Ok(Some(response))) => {
                    if self.received == 0 {
                        self.link.note_answer(None);
                    }
                    self.received += 1;
                    self.silent = false;
                    let Some(sent) = self.unanswered.lock().pop_front() else {
                        let surplus =
                            PeerWireError::Impossible("the response matches no request".to_owned());
                        return Some(Err(malformed(&surplus).into()));
                    };
                    return Some(self.link.take_response(sent, response));
                }
                // A peer that stops, or refuses a request, can end the stream without a status.
                Ok(Ok(None)) => return self.end(&Status::unavailable("the stream has ended")),
                Ok(Err(status)) => {
                    self.link.note_answer(Some(&status));
                    if status.code() == Code::Aborted {
                        tokio::time::sleep(limits::STOPPED_REPLICA_BACKOFF).await;
                    }
                    return self.end(&status);
                }
                Err(_) => {
                    let owing = self.is_owing();
                    if self.due.is_some() || owing && self.silent {
                        let waited = self.due.map_or(2 * idle, |_| self.link.heartbeat_timeout());
                        let timeout = self.link.timed_out(RPCTypes::AppendEntries, waited);
                        return Some(Err(timeout.into()));
                    }
                    self.silent = owing;
                }
            }
        }
    }
}

fn append_response_from_proto(
    response: peer::AppendEntriesResponse,
) -> Result<AppendEntriesResponse<TypeConfig>, PeerWireError> {
    use peer::append_entries_response::Result as Wire;
    Ok(
        match response.result.ok_or(PeerWireError::Missing("result"))? {
            Wire::Matched(_) => AppendEntriesResponse::Success,
            Wire::Partial(log_id) => {
                AppendEntriesResponse::PartialSuccess(Some(log_id_from_proto(log_id)?))
            }
            Wire::Conflict(_) => AppendEntriesResponse::Conflict,
            Wire::HigherVote(vote) => {
                AppendEntriesResponse::HigherVote(vote_from_proto(Some(vote))?)
            }
        },
    )
}

pub(super) fn stream_result_from_proto(
    response: peer::AppendEntriesResponse,
) -> Result<StreamAppendResult<TypeConfig>, PeerWireError> {
    use peer::append_entries_response::Result as Wire;
    Ok(
        match response.result.ok_or(PeerWireError::Missing("result"))? {
            Wire::Matched(matched) => Ok(optional_log_id(matched.log_id)?),
            Wire::Partial(log_id) => Ok(Some(log_id_from_proto(log_id)?)),
            Wire::Conflict(log_id) => Err(StreamAppendError::Conflict(log_id_from_proto(log_id)?)),
            Wire::HigherVote(vote) => {
                Err(StreamAppendError::HigherVote(vote_from_proto(Some(vote))?))
            }
        },
    )
}

#[cfg(test)]
#[path = "network_tests.rs"]
mod tests;
