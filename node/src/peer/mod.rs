//! The peer port's service. It checks the sender of each message, then hands the message to
//! its partition.

mod heartbeats;
mod intake;

use std::sync::Arc;
use std::time::Instant;

use futures::stream::FuturesUnordered;
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use huntlog_proto::peer;
use huntlog_proto::peer::peer_service_server::PeerService;
use prometheus_client::metrics::counter::Counter;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

use crate::auth::Caller;
use crate::cluster::{
    ClusterState, reserve_pool, respond_to_comparison, respond_to_log_comparison, take_adoption,
};
use crate::compact::respond_to_drop;
use crate::errors::{ApiError, Operation};
use crate::limits;
use crate::partition::{Partition, Partitions, ReadIndexError};

use crate::transport::{ConnectionInfo, handlers};
use huntlog_raft::{NodeId, PROTOCOL_VERSION, PartitionId, PeerRaft, member_to_proto};
use intake::Parts;

#[derive(Clone)]
pub(crate) struct PeerServer {
    state: Arc<ClusterState>,

    messages: Counter,
    stop: CancellationToken,
    started: Instant,
}

impl PeerServer {
    /// Creates the service for `state`. Its streams end once `stop` is cancelled.
    pub(crate) fn new(
        state: Arc<ClusterState>,

        messages: Counter,
        stop: CancellationToken,
    ) -> Self {
        Self {
            state,
            messages,
            stop,
            started: Instant::now(),
        }
    }

    fn counted<S: Stream>(&self, messages: S) -> impl Stream<Item = S::Item> + use<S> {
        let counter = self.messages.clone();
        messages.inspect(move |_| {
            counter.inc();
        })
    }

    /// Returns the partition's Raft for a message of a leader or a candidate.
    async fn raft_for(
        &self,
        caller: &Caller,
        header: &Option<peer::Header>,
        vote: &Option<peer::BallotVote>,
        partition: u32,
    ) -> Result<PeerRaft, Status> {
        check_sender(caller, header, vote)?;
        let raft = self.state.raft(header.as_ref(), PartitionId(partition))?;
        if let Some(node) = caller.certified
            && is_outsider(self.state.partitions(), node).await
        {
            return Err(refuse_outsider(caller, node));
        }
        if let Some(node) = self.unknown_member(header.as_ref().map(|it| it.from_node_id)) {
            caller.warn_of_outsider(node);
        }
        Ok(raft)
    }

    /// Returns the `sender` if this node knows members, and it is none of them.
    fn unknown_member(&self, sender: Option<u64>) -> Option<NodeId> {
        let partitions = self.state.partitions();
        let unknown = sender.map(NodeId).filter(|it| !partitions.has_member(*it));
        unknown.filter(|_| !partitions.members().is_empty())
    }

    /// Checks that a request is from a known member, and meant for this node.
    fn admit_member(&self, caller: &Caller, header: &Option<peer::Header>) -> Result<(), Status> {
        check_sender(caller, header, &None)?;
        let first = self.state.partitions().all().keys().next().copied();
        let first = self.state.partition(first.unwrap_or_default())?;
        let sender = NodeId(self.state.check(header.as_ref(), &first)?.from_node_id);
        match self.state.partitions().has_member(sender) {
            true => Ok(()),
            false => Err(Status::unavailable(format!(
                "node {sender} is not a known member"
            ))),
        }
    }

    /// Checks the sender of a request that changes nothing. Any node may send one, since this node
    /// may not know the newest members.
    fn admit_question(&self, caller: &Caller, sender: Option<u64>) -> Result<(), Status> {
        caller.check_sender(|node| sender.is_none_or(|named| named == node))?;
        if let Some(node) = self.unknown_member(sender) {
            caller.note_outsider(node);
        }
        Ok(())
    }
}

/// Whether `node` is not a known member, even though some partition's membership is up to date on
/// this node. If none is up to date, messages from an unknown node must be accepted: it may have
/// been added while this node was away (Raft dissertation, section 4.1).
async fn is_outsider(partitions: &Partitions, node: NodeId) -> bool {
    if partitions.has_member(node) {
        return false;
    }
    let all = partitions.serving();
    let checks = all.values().map(|it| knows_members(it, node));
    let checks = FuturesUnordered::from_iter(checks);
    checks.any(std::future::ready).await && !partitions.has_member(node)
}

/// Whether this node has all of a partition's membership changes, judged without relying on
/// `sender`. During an election or an overload the result is yes, until the leader has been silent
/// for too long.
async fn knows_members(partition: &Partition, sender: NodeId) -> bool {
    let state = partition.raft().state();
    if state.voters().is_empty() || state.leader == Some(sender) || partition.lead().is_silent() {
        return false;
    }
    let deadline = Instant::now() + limits::HELLO_TIMEOUT;
    !matches!(
        partition.linearizable(deadline).await,
        Err(ReadIndexError::Leader(_) | ReadIndexError::Behind { .. })
    )
}

fn refuse_outsider(caller: &Caller, node: NodeId) -> Status {
    caller
        .refuse(ApiError::NotAMember(node))
        .into_status(Operation::Write)
}

/// Checks that the sender in `header`, and the leader or candidate of `vote`, are the node that the
/// caller's certificate names.
fn check_sender(
    caller: &Caller,
    header: &Option<peer::Header>,
    vote: &Option<peer::BallotVote>,
) -> Result<(), Status> {
    let sender = header.as_ref().map(|header| header.from_node_id);
    let leader = vote.and_then(|vote| Some(vote.leader_id?.node_id));
    caller.check_sender(|node| sender.into_iter().chain(leader).all(|named| named == node))
}

/// Checks that a request's sender is the node in its `$vote`, and calls `$method` on its Raft
/// group.
macro_rules! pass_to_raft {
    ($server:ident, $request:ident.$vote:ident, $method:ident) => {{
        let (caller, it) = (Caller::of(&$request), $request.into_inner());
        let raft = $server.raft_for(&caller, &it.header, &it.$vote, it.partition);
        raft.await?.$method(it).await.map(Response::new)
    }};
}

type Responses<T> = futures::stream::BoxStream<'static, Result<T, Status>>;

impl PeerService for PeerServer {
    type AppendStreamStream = Responses<peer::AppendEntriesResponse>;
    type BeatsStream = Responses<peer::BeatsResponse>;

    handlers! { PeerServer:
        append_stream(Streaming<peer::AppendEntriesRequest>) -> Responses<peer::AppendEntriesResponse>;
        beats(Streaming<peer::BeatsRequest>) -> Responses<peer::BeatsResponse>;
        append_entries(peer::AppendEntriesRequest) -> peer::AppendEntriesResponse;
        vote(peer::VoteRequest) -> peer::VoteResponse;
        pre_vote(peer::VoteRequest) -> peer::VoteResponse;
        install_snapshot(Streaming<peer::InstallSnapshotRequest>) -> peer::InstallSnapshotResponse;
        transfer_leader(peer::TransferLeaderRequest) -> peer::TransferLeaderResponse;
        read_index(peer::ReadIndexRequest) -> peer::ReadIndexResponse;
        compare_digest(peer::CompareDigestRequest) -> peer::CompareDigestResponse;
        compare_log(peer::CompareLogRequest) -> peer::CompareLogResponse;
        confirm_drop(peer::ConfirmDropRequest) -> peer::ConfirmDropResponse;
        compare_access(peer::CompareAccessRequest) -> peer::CompareAccessResponse;
        hello(peer::HelloRequest) -> peer::HelloResponse;
        announce(peer::AnnounceRequest) -> peer::AnnounceResponse;
        reserve_pool(peer::ReservePoolRequest) -> peer::ReservePoolResponse;
        adopt(peer::AdoptRequest) -> peer::AdoptResponse;
    }
}

impl PeerServer {
    async fn append_stream(
        &self,
        request: Request<Streaming<peer::AppendEntriesRequest>>,
    ) -> Result<Response<Responses<peer::AppendEntriesResponse>>, Status> {
        let this = self.clone();
        let connection = ConnectionInfo::end_in(request.extensions());
        // A stopping node ends the stream itself. A leader that has nothing to send would
        // keep the stream open, and the node could not stop.
        let stopped = self.stop.clone().cancelled_owned();
        let caller = Caller::of(&request);
        let (sender, state) = (caller.clone(), self.state.clone());
        let requests = self.counted(request.into_inner()).map(move |request| {
            let request = request?;
            check_sender(&sender, &request.header, &request.vote)?;
            if !request.entries.is_empty() {
                state.check_room_for_copy(PartitionId(request.partition))?;
            }
            Ok(request)
        });
        let mut requests = Box::pin(requests.take_until(stopped));
        // The response headers are sent before the first request arrives: the leader waits
        // for them, and may have nothing to send yet.
        let responses = futures::stream::once(async move {
            let Some(first) = requests.try_next().await? else {
                return Err(Status::cancelled(
                    "the stream ended before its first request",
                ));
            };
            let raft = this
                .raft_for(&caller, &first.header, &first.vote, first.partition)
                .await?;
            let partition = this.state.partition(PartitionId(first.partition))?;
            let requests = futures::stream::iter([Ok(first)]).chain(requests);
            let parts = Parts::default();
            let mut requests = Box::pin(parts.cut(partition.replica().clone(), requests));
            let first = requests.try_next().await?.expect("there is a request");
            Ok(parts.join(raft.append_stream(connection, first, requests)))
        });
        Ok(Response::new(Box::pin(
            self.counted(responses.try_flatten()),
        )))
    }

    async fn beats(
        &self,
        request: Request<Streaming<peer::BeatsRequest>>,
    ) -> Result<Response<Responses<peer::BeatsResponse>>, Status> {
        Ok(Response::new(self.respond_to_beats(request)))
    }

    async fn append_entries(
        &self,
        request: Request<peer::AppendEntriesRequest>,
    ) -> Result<Response<peer::AppendEntriesResponse>, Status> {
        let connection = ConnectionInfo::end_in(request.extensions());
        let (caller, it) = (Caller::of(&request), request.into_inner());
        let raft = self
            .raft_for(&caller, &it.header, &it.vote, it.partition)
            .await?;
        let response = raft.take_beat(connection, it).await?;
        Ok(Response::new(response))
    }

    async fn vote(
        &self,
        request: Request<peer::VoteRequest>,
    ) -> Result<Response<peer::VoteResponse>, Status> {
        pass_to_raft!(self, request.vote, vote)
    }

    async fn pre_vote(
        &self,
        request: Request<peer::VoteRequest>,
    ) -> Result<Response<peer::VoteResponse>, Status> {
        pass_to_raft!(self, request.vote, pre_vote)
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<peer::InstallSnapshotRequest>>,
    ) -> Result<Response<peer::InstallSnapshotResponse>, Status> {
        let (caller, mut parts) = (Caller::of(&request), request.into_inner());
        let start = match parts.message().await?.and_then(|message| message.part) {
            Some(peer::install_snapshot_request::Part::Start(start)) => start,
            _ => {
                return Err(Status::invalid_argument(
                    "a snapshot begins with its description",
                ));
            }
        };
        let raft = self
            .raft_for(&caller, &start.header, &start.vote, start.partition)
            .await?;
        self.state
            .check_room_for_copy(PartitionId(start.partition))?;
        let partition = self.state.partition(PartitionId(start.partition))?;
        let fits = partition.check_memory_for_snapshot(start.memory_bytes);
        fits.map_err(Status::resource_exhausted)?;
        raft.install_snapshot(start, parts).await.map(Response::new)
    }

    async fn transfer_leader(
        &self,
        request: Request<peer::TransferLeaderRequest>,
    ) -> Result<Response<peer::TransferLeaderResponse>, Status> {
        pass_to_raft!(self, request.from_leader, transfer_leader)
    }

    async fn read_index(
        &self,
        request: Request<peer::ReadIndexRequest>,
    ) -> Result<Response<peer::ReadIndexResponse>, Status> {
        let (caller, request) = (Caller::of(&request), request.into_inner());
        self.admit_question(&caller, request.header.as_ref().map(|it| it.from_node_id))?;
        let raft = self
            .state
            .raft(request.header.as_ref(), PartitionId(request.partition))?;
        let will_tick = request.awaited_time_ms > 0;
        if will_tick {
            let partition = self.state.partition(PartitionId(request.partition))?;
            partition
                .replica()
                .note_awaited_time(request.awaited_time_ms);
        }
        Ok(Response::new(peer::ReadIndexResponse {
            will_tick,
            ..raft.read_index().await?
        }))
    }

    async fn compare_digest(
        &self,
        request: Request<peer::CompareDigestRequest>,
    ) -> Result<Response<peer::CompareDigestResponse>, Status> {
        let (caller, request) = (Caller::of(&request), request.into_inner());
        self.admit_question(&caller, request.header.as_ref().map(|it| it.from_node_id))?;
        let partition = self.state.partition(PartitionId(request.partition))?;
        let header = self.state.check(request.header.as_ref(), &partition)?;
        respond_to_comparison(&partition, NodeId(header.from_node_id), &request).map(Response::new)
    }

    async fn compare_log(
        &self,
        request: Request<peer::CompareLogRequest>,
    ) -> Result<Response<peer::CompareLogResponse>, Status> {
        let (caller, request) = (Caller::of(&request), request.into_inner());
        self.admit_question(&caller, request.header.as_ref().map(|it| it.from_node_id))?;
        let partition = self.state.partition(PartitionId(request.partition))?;
        let from = NodeId(
            self.state
                .check(request.header.as_ref(), &partition)?
                .from_node_id,
        );
        Ok(Response::new(
            respond_to_log_comparison(partition.replica().log(), from, request).await,
        ))
    }

    async fn confirm_drop(
        &self,
        request: Request<peer::ConfirmDropRequest>,
    ) -> Result<Response<peer::ConfirmDropResponse>, Status> {
        let (caller, request) = (Caller::of(&request), request.into_inner());
        self.admit_member(&caller, &request.header)?;
        let asker = NodeId(request.header.as_ref().map_or(0, |it| it.from_node_id));
        respond_to_drop(&self.state, asker, &request)
            .await
            .map(Response::new)
    }

    async fn compare_access(
        &self,
        request: Request<peer::CompareAccessRequest>,
    ) -> Result<Response<peer::CompareAccessResponse>, Status> {
        let (caller, request) = (Caller::of(&request), request.into_inner());
        self.admit_question(&caller, request.header.as_ref().map(|it| it.from_node_id))?;
        let first = self.state.partitions().all().keys().next().copied();
        let first = self.state.partition(first.unwrap_or_default())?;
        self.state.check(request.header.as_ref(), &first)?;
        let access = caller.security.policy().access;
        let digests = access
            .digests()
            .iter()
            .take_while(|_| request.hash != access.hash());
        let identities = digests.map(|(name, digest)| peer::IdentityDigest {
            name: name.clone(),
            digest: *digest,
        });
        Ok(Response::new(peer::CompareAccessResponse {
            hash: access.hash().to_owned(),
            identities: identities.collect(),
        }))
    }

    async fn hello(
        &self,
        request: Request<peer::HelloRequest>,
    ) -> Result<Response<peer::HelloResponse>, Status> {
        let (caller, asker) = (Caller::of(&request), request.into_inner());
        self.admit_question(&caller, Some(asker.node_id))?;
        self.state.note_greeting(&asker);
        let own = self.state.identity().local();
        if !asker.padding.is_empty() {
            return Ok(Response::new(peer::HelloResponse {
                node_uuid: own.node_uuid,
                ..peer::HelloResponse::default()
            }));
        }
        let known = match self.state.partitions().members() {
            members if !members.is_empty() => members,
            _ => {
                let written = self.state.identity().members();
                written.map_err(|fault| Status::internal(fault.to_string()))?
            }
        };
        let same_cluster = asker.cluster_id == own.cluster_id;
        let remembered = match same_cluster {
            true => self.state.memory().of_node(NodeId(asker.node_id)),
            false => Vec::new(),
        };
        if let Some(until_ms) = asker.accept_until_ms.filter(|_| same_cluster) {
            // The response shows whether the clock was accepted.
            let _ = self.state.own().clock.accept_step(until_ms);
        }
        let (report, layout) = (self.state.report().await, self.state.partitions().layout());
        Ok(Response::new(peer::HelloResponse {
            release: env!("CARGO_PKG_VERSION").to_owned(),
            asker_removed: same_cluster
                && self.state.partitions().have_removed(NodeId(asker.node_id)),
            partition_count: own.partitions,
            roster: self.state.liveness().membership_to_report(),
            leaders: self.state.liveness().reports_to_pass_on(),
            pools: Vec::from_iter(layout.pools.iter().map(|pool| peer::Pool {
                name: pool.name.clone(),
                first_partition: pool.first,
                partition_count: pool.count,
            })),
            uptime_ms: u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX),
            protocol_version: PROTOCOL_VERSION,
            cluster_name: own.cluster_name,
            cluster_id: own.cluster_id,
            node_uuid: own.node_uuid,
            remembered,
            first_nodes: self.state.first_nodes(),
            members: known
                .iter()
                .map(|(id, node)| member_to_proto(*id, node))
                .collect(),
            ..report
        }))
    }

    async fn announce(
        &self,
        request: Request<peer::AnnounceRequest>,
    ) -> Result<Response<peer::AnnounceResponse>, Status> {
        let (caller, request) = (Caller::of(&request), request.into_inner());
        self.admit_member(&caller, &request.header)?;
        self.state
            .liveness()
            .note_reports(request.report.as_slice());
        Ok(Response::new(peer::AnnounceResponse {}))
    }

    async fn reserve_pool(
        &self,
        request: Request<peer::ReservePoolRequest>,
    ) -> Result<Response<peer::ReservePoolResponse>, Status> {
        let (caller, request) = (Caller::of(&request), request.into_inner());
        self.admit_member(&caller, &request.header)?;
        let partition = self.state.partition(PartitionId(request.partition))?;
        let reserved = reserve_pool(&partition, request).await;
        reserved.map(Response::new).map_err(Status::unavailable)
    }

    async fn adopt(
        &self,
        request: Request<peer::AdoptRequest>,
    ) -> Result<Response<peer::AdoptResponse>, Status> {
        let (caller, members) = (Caller::of(&request), &request.get_ref().members);
        caller.check_sender(|node| members.iter().any(|it| it.node_id == node))?;
        if let Some(node) = caller.certified
            && is_outsider(self.state.partitions(), node).await
        {
            return Err(refuse_outsider(&caller, node));
        }
        take_adoption(
            self.state.identity(),
            self.state.peers(),
            request.into_inner(),
        )?;
        self.state.announce_adoption();
        Ok(Response::new(peer::AdoptResponse {}))
    }
}
