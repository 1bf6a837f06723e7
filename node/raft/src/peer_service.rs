//! The follower's and voter's side of the peer protocol: it handles the peers' Raft
//! messages for one partition. The sender's identity has been checked before.

use std::sync::Arc;

use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use huntlog_ids::{NodeId, PartitionId};
use huntlog_proto::peer;
use openraft::ReadPolicy;
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::{
    AppendEntriesRequest, AppendError, TransferLeaderError, TransferLeaderRequest,
};
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;
use tonic::Status;

use super::election_backoff::ElectionBackoff;
use super::following::{Following, Heartbeat};
use super::in_flight::{InFlight, SnapshotStep};
use super::peer_wire::{
    PeerWireError, append_from_proto, append_result_to_proto, log_id_to_proto, optional_log_id,
    snapshot_from_proto, vote_from_proto, vote_request_from_proto, vote_response_to_proto,
    vote_to_proto,
};
use super::snapshot::{Snapshot, SnapshotReception};
use super::state_machine::Raft;
use super::types::{Ballot, LogId, TypeConfig, Vote, ballot, data_bytes, raft_log_id};
use crate::{Peers, limits};

/// The handler of the peers' requests to one partition's Raft group.
#[derive(Clone)]
pub struct PeerRaft {
    raft: Raft,
    snapshots: huntlog_storage::SnapshotStore,
    pub(crate) log: huntlog_storage::PartitionLog,
    /// The last entry of a replica that this node has dropped.
    dropped: Option<LogId>,
    pub(crate) partition: PartitionId,
    pub(crate) peers: Arc<Peers>,
    pub(crate) following: Arc<Following>,
    pub(crate) backoff: Arc<ElectionBackoff>,
    /// A single permit, which limits this Raft group to one incoming snapshot: queued, in transfer,
    /// or being installed.
    installs: Arc<Semaphore>,
    /// The connection on which the leader was last heard; `None` before the first contact.
    /// Other tasks watch it to learn when it closes.
    leader: watch::Sender<Option<LeaderConnection>>,
}

#[derive(Debug, Clone)]
pub struct LeaderConnection {
    pub vote: Ballot,
    /// A channel whose sender is dropped when the connection ends.
    pub end: watch::Receiver<()>,
}

impl LeaderConnection {
    /// Returns whether to watch this connection instead of `known`. That is the case if this
    /// one comes from a later leader, or if the same leader has reconnected. A deposed leader's
    /// connection says nothing about the current leader.
    fn replaces(&self, known: &Self) -> bool {
        let deposed = self.vote < known.vote;
        let same = self.vote == known.vote && self.end.same_channel(&known.end);
        !deposed && !same
    }
}

impl PeerRaft {
    /// Serves `raft`, whose log and snapshots are in `storage`.
    pub(crate) fn new(
        raft: Raft,
        storage: &huntlog_storage::Storage,
        partition: PartitionId,
        peers: Arc<Peers>,
        following: Following,
        backoff: Arc<ElectionBackoff>,
    ) -> Self {
        Self {
            raft,
            snapshots: storage.snapshots(),
            log: storage.partition(partition),
            dropped: storage.compacted(partition).dropped.map(raft_log_id),
            partition,
            peers,
            following: Arc::new(following),
            backoff,
            installs: Arc::new(Semaphore::new(1)),
            leader: watch::Sender::new(None),
        }
    }

    /// Returns this node's last vote that is on disk.
    fn own_vote(&self) -> Vote {
        self.raft.metrics().borrow_watched().vote
    }

    /// Whether a slow transfer is arriving from `leader`, or this Raft group's snapshot advances or
    /// waits for one that does.
    pub(crate) fn is_receiving(&self, leader: NodeId) -> bool {
        self.installs.available_permits() == 0 && self.peers.inbound.snapshot_advances()
            || self.peers.slow_transfers.is_arriving(leader)
    }

    pub fn leader_connection(&self) -> watch::Receiver<Option<LeaderConnection>> {
        self.leader.subscribe()
    }

    fn heard_on(&self, connection: LeaderConnection) {
        self.leader.send_if_modified(|known| {
            let new = known
                .as_ref()
                .is_none_or(|known| connection.replaces(known));
            if new {
                *known = Some(connection);
            }
            new
        });
    }

    /// Refuses a term too high to have come from elections. Terms never decrease, so this
    /// node could never get rid of a wrong one.
    fn check_term(&self, vote: &Vote) -> Result<(), Status> {
        let own = self.raft.metrics().borrow_watched().current_term;
        let term = vote.leader_id.term;
        if term > own.saturating_add(limits::TERM_AHEAD_MAX) {
            return Err(invalid(PeerWireError::Impossible(format!(
                "term {term} is too far ahead of this node's term {own}"
            ))));
        }
        Ok(())
    }

    /// Refuses a candidate that a dropped replica would have refused. It may have a membership that
    /// is long over, and must not win with the votes of empty logs (I26).
    fn check_candidate(&self, last: Option<LogId>) -> Result<(), Status> {
        match last < self.dropped && !planted!(DroppedReplicaVotes) {
            true => Err(Status::failed_precondition(
                "the candidate's log is outdated",
            )),
            false => Ok(()),
        }
    }

    /// Returns whether this node may stand for election, as far as a dropped replica is concerned.
    pub(crate) fn may_stand(&self) -> bool {
        self.dropped.is_none()
            || self
                .check_candidate(self.log.last().map(raft_log_id))
                .is_ok()
    }

    /// Responds to a heartbeat. `connection` is as in
    /// [`Self::append_stream`].
    ///
    /// # Errors
    /// INVALID_ARGUMENT for a message that does not parse or breaks Raft's rules, ABORTED if the
    /// leader may not renew its lease, INTERNAL when Raft has stopped.
    pub async fn take_beat(
        &self,
        connection: Option<watch::Receiver<()>>,
        request: peer::AppendEntriesRequest,
    ) -> Result<peer::AppendEntriesResponse, Status> {
        let (quorum_age_ms, link_stalled) = (request.quorum_age_ms, request.link_stalled);
        let request = append_from_proto(request).map_err(invalid)?;
        let vote = request.vote;
        self.check_term(&vote)?;
        let beat = Heartbeat::new(&request, quorum_age_ms, link_stalled);
        // A deposed leader has to learn of that.
        if self.following.declines(&beat) && vote == self.own_vote() {
            return Err(Status::aborted("the leader cannot commit"));
        }
        if let Some(end) = connection {
            self.heard_on(LeaderConnection {
                vote: ballot(&vote),
                end,
            });
        }
        let result = self.raft.append_entries(request).await;
        let result = result.map_err(|error| stopped(&error))?;
        if !matches!(result, Err(AppendError::HigherVote(_))) {
            self.following.note_accepted(&beat);
        }
        Ok(peer::AppendEntriesResponse {
            receiving: self.is_receiving(vote.leader_id.node_id),
            syncing: self.log.durable_index() < self.log.last().map(|id| id.index),
            cannot_call: *self.following.uncallable.lock() == Some(vote.leader_id.node_id),
            ..append_result_to_proto(result)
        })
    }

    /// Responds to a stream of AppendEntries requests, in order, until one does not match the log.
    /// `connection` is a channel that closes when the underlying network connection ends.
    pub fn append_stream(
        &self,
        mut connection: Option<watch::Receiver<()>>,
        first: peer::AppendEntriesRequest,
        rest: impl Stream<Item = Result<peer::AppendEntriesRequest, Status>> + Send + 'static,
    ) -> BoxStream<'static, Result<peer::AppendEntriesResponse, Status>> {
        let in_flight = InFlight::new(
            self.peers.inbound.stream_bytes,
            self.peers.inbound.bytes.clone(),
        );
        // A message that does not parse, or a broken connection, ends the
        // stream: the leader opens another.
        let this = self.clone();
        let requests = futures::stream::once(async { Ok(first) })
            .chain(rest)
            .map(move |message| {
                let request = append_from_proto(message.ok()?).map_err(invalid);
                let checked = request.and_then(|request| {
                    this.check_term(&request.vote)?;
                    if let Some(end) = connection.take() {
                        let vote = ballot(&request.vote);
                        this.heard_on(LeaderConnection { vote, end });
                    }
                    Ok(request)
                });
                match checked {
                    Ok(request) => Some(request),
                    Err(status) => {
                        let reason = status.message();
                        tracing::warn!(
                            partition = this.partition.0,
                            reason,
                            "the leader's entries cannot be accepted"
                        );
                        None
                    }
                }
            })
            .then({
                let in_flight = in_flight.clone();
                move |request| take_room(in_flight.clone(), request)
            })
            .take_while(|request| std::future::ready(request.is_some()))
            .filter_map(std::future::ready);
        let responses = in_flight.responses();
        self.raft
            .stream_append(requests)
            .map(move |result| {
                responses.answered();
                match result {
                    Ok(result) => Ok(append_result_to_proto(result)),
                    Err(fatal) => Err(stopped(&fatal)),
                }
            })
            .boxed()
    }

    /// Responds to a candidate's vote request.
    ///
    /// # Errors
    /// As [`Self::take_beat`].
    pub async fn vote(&self, request: peer::VoteRequest) -> Result<peer::VoteResponse, Status> {
        let request = vote_request_from_proto(request).map_err(invalid)?;
        self.check_term(&request.vote)?;
        self.check_candidate(request.last_log_id)?;
        let response = self.raft.vote(request).await.map_err(|e| stopped(&e))?;
        Ok(vote_response_to_proto(&response))
    }

    /// Responds to a pre-vote request, with which a node asks whether it could win an election.
    ///
    /// # Errors
    /// As [`Self::take_beat`].
    pub async fn pre_vote(&self, request: peer::VoteRequest) -> Result<peer::VoteResponse, Status> {
        let probes = request.probe_leader;
        let request = vote_request_from_proto(request).map_err(invalid)?;
        self.check_term(&request.vote)?;
        self.check_candidate(request.last_log_id)?;
        // The probe comes first, so that the response has the vote and the log as they are after it.
        let leader = self.own_vote();
        let refuses = probes && self.leader_refuses(&leader).await;
        let response = self.raft.pre_vote(request).await.map_err(|e| stopped(&e))?;
        Ok(peer::VoteResponse {
            leader_refuses: refuses && response.vote == leader,
            ..vote_response_to_proto(&response)
        })
    }

    /// Returns whether `vote` is that of a leader whose connection to this node has ended, and whose
    /// peer port refuses a new one.
    pub(crate) async fn leader_refuses(&self, vote: &Vote) -> bool {
        let leader = vote.leader_id.node_id;
        let is_lost =
            |it: &LeaderConnection| it.vote == ballot(vote) && it.end.has_changed().is_err();
        let is_lost = self.leader.borrow().as_ref().is_some_and(is_lost);
        let stored = Arc::clone(&self.raft.metrics().borrow_watched().membership_config);
        match stored.get_node(&leader).filter(|_| is_lost) {
            Some(node) => self.peers.refuses(leader, &node.0.peer_address).await,
            None => false,
        }
    }

    /// Receives a snapshot into a temporary file, verifies it, and installs it. Only a few
    /// chunks are in memory at a time.
    ///
    /// # Errors
    /// As [`Self::take_beat`]; DATA_LOSS for a snapshot that does not
    /// verify.
    pub async fn install_snapshot(
        &self,
        start: peer::SnapshotStart,
        mut parts: impl Stream<Item = Result<peer::InstallSnapshotRequest, Status>> + Unpin,
    ) -> Result<peer::InstallSnapshotResponse, Status> {
        let place = self.installs.clone().try_acquire_owned().map_err(|_| {
            Status::resource_exhausted("another snapshot is being received; retry later")
        })?;
        let (meta, vote) = snapshot_from_proto(start.meta, start.vote).map_err(invalid)?;
        self.check_term(&vote)?;
        // Snapshots of different Raft groups wait their turn, and flow control pauses their
        // senders. If they were refused instead, this node would sit idle while the senders back
        // off.
        let turn = self.peers.inbound.installs.clone().acquire_owned().await;
        let mut reception =
            SnapshotReception::start(&self.snapshots, self.partition, start.size_bytes)?;
        let slow_transfers = &self.peers.slow_transfers;
        let step = self.peers.inbound.snapshot_step.clone();
        loop {
            let next = tokio::time::timeout(limits::SNAPSHOT_IDLE_TIMEOUT, parts.try_next());
            let message = match next.await {
                Ok(message) => message?,
                Err(_) if slow_transfers.is_arriving(vote.leader_id.node_id) => continue,
                Err(_) => {
                    let reason = "the snapshot's sender stopped sending";
                    return Err(Status::deadline_exceeded(reason));
                }
            };
            let Some(message) = message else { break };
            match message.part {
                Some(peer::install_snapshot_request::Part::Chunk(chunk)) => {
                    *step.lock() = Some(SnapshotStep::Chunk(Instant::now()));
                    reception.write(chunk).await?;
                }
                _ => return Err(invalid(PeerWireError::Missing("chunk"))),
            }
        }
        let snapshot = reception.finish(&meta)?;
        // The permits are held until the installation ends, even if the caller goes away: they
        // bound the memory that restored states take.
        let (raft, snapshot) = (self.raft.clone(), Snapshot { meta, snapshot });
        let installed = tokio::spawn(async move {
            let _permits = (place, turn);
            *step.lock() = Some(SnapshotStep::Installation);
            let installed = raft.install_full_snapshot(vote, snapshot).await;
            *step.lock() = None;
            installed
        });
        let installed = installed.await.map_err(|error| stopped(&error))?;
        let response = installed.map_err(|error| stopped(&error))?;
        Ok(peer::InstallSnapshotResponse {
            vote: Some(vote_to_proto(&response.vote)),
        })
    }

    /// Accepts or refuses leadership that the leader hands over.
    pub async fn transfer_leader(
        &self,
        request: peer::TransferLeaderRequest,
    ) -> Result<peer::TransferLeaderResponse, Status> {
        use peer::transfer_leader_response::Refused;
        let from_leader = vote_from_proto(request.from_leader).map_err(invalid)?;
        self.check_term(&from_leader)?;
        self.backoff.note_transfer();
        let request = TransferLeaderRequest::new(
            from_leader,
            NodeId(request.to_node_id),
            optional_log_id(request.last_log_id).map_err(invalid)?,
        );
        let outcome = self
            .raft
            .handle_transfer_leader(request)
            .await
            .map_err(|error| stopped(&error))?;
        let refused = outcome.err().map(|refusal| match refusal {
            TransferLeaderError::VoteChanged { expected, actual } => {
                Refused::VoteChanged(peer::VoteChanged {
                    expected: Some(vote_to_proto(&expected)),
                    actual: Some(vote_to_proto(&actual)),
                })
            }
            TransferLeaderError::LogNotFlushed { expected, actual } => {
                Refused::LogNotFlushed(peer::LogNotFlushed {
                    expected: expected.as_ref().map(log_id_to_proto),
                    actual: actual.as_ref().map(log_id_to_proto),
                })
            }
        });
        Ok(peer::TransferLeaderResponse { refused })
    }

    /// Returns the read index, if this node leads: the log id that a replica has to apply
    /// before it responds to a linearizable read. A quorum first confirms that this node still
    /// leads, by acknowledging requests that were sent after this call began.
    ///
    /// # Errors
    /// UNAVAILABLE when this node does not lead or reaches no quorum.
    pub async fn read_index(&self) -> Result<peer::ReadIndexResponse, Status> {
        if planted!(DeposedLeaderReads)
            && let Some(applied) = self.raft.metrics().borrow_watched().last_applied
        {
            return Ok(peer::ReadIndexResponse {
                read_log_id: Some(log_id_to_proto(&applied)),
                will_tick: false,
            });
        }
        let confirmed = self.raft.get_read_linearizer(ReadPolicy::ReadIndex);
        let linearizer = tokio::time::timeout(limits::READ_INDEX_TIMEOUT, confirmed)
            .await
            .map_err(|_| Status::unavailable("no quorum confirmed this leader in time; retry"))?
            .map_err(|error| Status::unavailable(format!("no read index: {error}; retry")))?;
        Ok(peer::ReadIndexResponse {
            read_log_id: Some(log_id_to_proto(linearizer.read_log_id().log_id())),
            will_tick: false,
        })
    }
}

/// Waits until there is room for the entries of `request`.
async fn take_room(
    in_flight: InFlight,
    request: Option<AppendEntriesRequest<TypeConfig>>,
) -> Option<AppendEntriesRequest<TypeConfig>> {
    let request = request?;
    in_flight
        .reserve_bytes(data_bytes(&request.entries))
        .await?;
    Some(request)
}

fn invalid(error: PeerWireError) -> Status {
    Status::invalid_argument(error.to_string())
}

fn stopped(error: &impl std::fmt::Display) -> Status {
    Status::internal(format!("this node's Raft has stopped: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deposed_leader_s_connection_is_not_watched() {
        let vote = |term, node_id| Ballot {
            term,
            node_id: NodeId(node_id),
            committed: true,
        };
        let (_first, end) = watch::channel(());
        let (_second, other) = watch::channel(());
        let heard = |vote, end: &watch::Receiver<()>| LeaderConnection {
            vote,
            end: end.clone(),
        };
        let known = heard(vote(2, 1), &end);
        assert!(!heard(vote(2, 1), &end).replaces(&known), "nothing is new");
        assert!(heard(vote(2, 1), &other).replaces(&known), "it reconnected");
        assert!(heard(vote(3, 2), &other).replaces(&known), "it is later");
        assert!(!heard(vote(1, 3), &other).replaces(&known), "it is deposed");
    }
}
