//! The follower's and voter's side of the peer protocol: it handles the peers' Raft
//! messages for one partition. The sender's identity has been checked before.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use huntlog_ids::{NodeId, PartitionId};
use huntlog_proto::peer;
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, StreamAppendError, StreamAppendResult,
    TransferLeaderError, TransferLeaderRequest,
};
use openraft::{ReadPolicy, ServerState};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;
use tonic::Status;

use super::contacts::Contacts;
use super::in_flight::{InFlight, InboundBudget};
use super::peer_wire::{
    PeerWireError, append_from_proto, log_id_to_proto, optional_log_id, snapshot_from_proto,
    vote_from_proto, vote_request_from_proto, vote_response_to_proto, vote_to_proto,
};
use super::snapshot::{Snapshot, SnapshotReception};
use super::state_machine::Raft;
use super::types::{Ballot, Entry, LeaderId, LogId, Payload, TypeConfig, Vote, ballot};
use crate::limits;

/// The handler of the peers' requests to one partition's Raft group.
#[derive(Clone)]
pub struct PeerRaft {
    raft: Raft,
    snapshots: huntlog_storage::SnapshotStore,
    partition: PartitionId,
    contacts: Arc<Contacts>,
    inbound: InboundBudget,
    /// A single permit, which limits this group to one incoming snapshot: queued, in transfer, or
    /// being installed.
    installs: Arc<Semaphore>,
    /// The connection on which the leader was last heard; `None` before the first contact.
    /// Other tasks watch it to learn when it closes.
    leader: watch::Sender<Option<LeaderConnection>>,
    /// The arrival time of the last heartbeat that [`Self::take_beat`] accepted.
    last_beat: Arc<Mutex<Option<Instant>>>,
}

/// The connection on which a leader was last heard.
#[derive(Debug, Clone)]
pub struct LeaderConnection {
    /// The vote that elected that leader.
    pub vote: Ballot,
    /// A channel whose sender is dropped when the connection ends.
    pub end: watch::Receiver<()>,
    /// The highest feature level that the leader's release reads; 0 if it reports none.
    pub feature_level_max: u32,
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
    /// Serves `raft`, receiving snapshots into `snapshots`.
    pub(crate) fn new(
        raft: Raft,
        snapshots: huntlog_storage::SnapshotStore,
        partition: PartitionId,
        peers: &crate::Peers,
        contacts: Arc<Contacts>,
    ) -> Self {
        Self {
            raft,
            snapshots,
            partition,
            contacts,
            inbound: peers.inbound.clone(),
            installs: Arc::new(Semaphore::new(1)),
            leader: watch::Sender::new(None),
            last_beat: Arc::default(),
        }
    }

    /// Watches the connection on which the leader was last heard.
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

    /// Answers one AppendEntries request.
    ///
    /// # Errors
    /// INVALID_ARGUMENT for a message that does not parse or breaks Raft's rules, INTERNAL when
    /// Raft has stopped.
    pub async fn append_entries(
        &self,
        request: peer::AppendEntriesRequest,
    ) -> Result<peer::AppendEntriesResponse, Status> {
        let request = append_from_proto(request).map_err(invalid)?;
        self.check_term(&request.vote)?;
        let prev = request.prev_log_id;
        let last = request.entries.last().map(|entry| entry.log_id).or(prev);
        let response = self
            .raft
            .append_entries(request)
            .await
            .map_err(|error| stopped(&error))?;
        Ok(append_response_to_proto(response, prev, last))
    }

    /// Answers one heartbeat from a batch of heartbeats that share `header`. `connection` is as in
    /// [`Self::append_stream`].
    ///
    /// # Errors
    /// As [`Self::append_entries`].
    pub async fn take_beat(
        &self,
        header: &peer::Header,
        connection: Option<watch::Receiver<()>>,
        request: peer::AppendEntriesRequest,
    ) -> Result<peer::AppendEntriesResponse, Status> {
        use peer::append_entries_response::Result::HigherVote;
        let arrived = Instant::now();
        let vote = vote_from_proto(request.vote).map_err(invalid)?;
        self.check_term(&vote)?;
        if let Some(end) = connection {
            self.heard_on(LeaderConnection {
                vote: ballot(&vote),
                end,
                feature_level_max: header.feature_level_max,
            });
        }
        let response = self.append_entries(request).await?;
        if !matches!(response.result, Some(HigherVote(_))) {
            *self.last_beat.lock() = Some(arrived);
        }
        Ok(response)
    }

    /// Whether [`Self::take_beat`] has accepted a heartbeat that is younger than `age`.
    pub fn took_beat_within(&self, age: Duration) -> bool {
        self.last_beat.lock().is_some_and(|at| at.elapsed() < age)
    }

    /// Answers a stream of AppendEntries requests, in order, until one does not match the log.
    /// Replication and heartbeats both use such streams. `connection` is a channel that closes
    /// when the underlying network connection ends.
    pub fn append_stream(
        &self,
        mut connection: Option<watch::Receiver<()>>,
        first: peer::AppendEntriesRequest,
        rest: impl Stream<Item = Result<peer::AppendEntriesRequest, Status>> + Send + 'static,
    ) -> BoxStream<'static, Result<peer::AppendEntriesResponse, Status>> {
        let in_flight = InFlight::new(
            limits::REPLICATION_IN_FLIGHT_BYTES_MAX,
            self.inbound.bytes.clone(),
        );
        let header = first.header.as_ref();
        let feature_level_max = header.map_or(0, |header| header.feature_level_max);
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
                        this.heard_on(LeaderConnection {
                            vote,
                            end,
                            feature_level_max,
                        });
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
        let answers = in_flight.answers();
        self.raft
            .stream_append(requests)
            .map(move |result| {
                answers.answered();
                match result {
                    Ok(result) => Ok(stream_result_to_proto(result)),
                    Err(fatal) => Err(stopped(&fatal)),
                }
            })
            .boxed()
    }

    /// Answers a candidate's vote request.
    ///
    /// # Errors
    /// As [`Self::append_entries`].
    pub async fn vote(&self, request: peer::VoteRequest) -> Result<peer::VoteResponse, Status> {
        let request = vote_request_from_proto(request).map_err(invalid)?;
        self.check_term(&request.vote)?;
        let response = self.raft.vote(request).await.map_err(|e| stopped(&e))?;
        Ok(vote_response_to_proto(&response))
    }

    /// Answers a pre-vote request, with which a node asks whether it could win an election.
    ///
    /// # Errors
    /// As [`Self::append_entries`].
    pub async fn pre_vote(&self, request: peer::VoteRequest) -> Result<peer::VoteResponse, Status> {
        let request = vote_request_from_proto(request).map_err(invalid)?;
        self.check_term(&request.vote)?;
        let response = self.raft.pre_vote(request).await.map_err(|e| stopped(&e))?;
        Ok(vote_response_to_proto(&response))
    }

    /// Receives a snapshot into a temporary file, verifies it, and installs it. Only a few
    /// chunks are in memory at a time.
    ///
    /// # Errors
    /// As [`Self::append_entries`]; DATA_LOSS for a snapshot that does not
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
        // Snapshots of different groups wait their turn, and flow control pauses their senders. If
        // they were refused instead, this node would sit idle while the senders back off.
        let turn = self.inbound.installs.clone().acquire_owned().await;
        let mut reception =
            SnapshotReception::start(&self.snapshots, self.partition, start.size_bytes)?;
        loop {
            let message = tokio::time::timeout(limits::SNAPSHOT_IDLE_TIMEOUT, parts.try_next())
                .await
                .map_err(|_| {
                    Status::deadline_exceeded("the snapshot's sender stopped sending")
                })??;
            let Some(message) = message else { break };
            match message.part {
                Some(peer::install_snapshot_request::Part::Chunk(chunk)) => {
                    reception.write(chunk).await?;
                }
                _ => return Err(invalid(PeerWireError::Missing("chunk"))),
            }
        }
        let snapshot = reception.finish(&meta)?;
        // The permits are held until the installation ends, even if the caller goes away: openraft
        // can panic if it gets a snapshot while it installs another.
        let this = self.clone();
        let installed = tokio::spawn(async move {
            let _permits = (place, turn);
            this.install(vote, Snapshot { meta, snapshot }).await
        });
        let vote = installed.await.map_err(|error| stopped(&error))??;
        Ok(peer::InstallSnapshotResponse {
            vote: Some(vote_to_proto(&vote)),
        })
    }

    /// Installs a snapshot, unless the log already has what it covers. Returns this node's vote
    /// once the snapshot or those entries are on disk.
    async fn install(&self, vote: Vote, snapshot: Snapshot) -> Result<Vote, Status> {
        let covered = snapshot.meta.last_log_id;
        let heartbeat = async || {
            let request = AppendEntriesRequest {
                vote,
                prev_log_id: None,
                entries: Vec::new(),
                leader_commit: covered,
            };
            let response = self.raft.append_entries(request).await;
            response.map_err(|error| stopped(&error))
        };
        // Announce that the covered entries are committed. If the log has them, openraft then
        // ignores the snapshot; installing it would stall apply until the next new entry.
        heartbeat().await?;
        let response = self.raft.install_full_snapshot(vote, snapshot).await;
        let response = response.map_err(|error| stopped(&error))?;
        // openraft ignores a snapshot without waiting for the log's sync, but answers a heartbeat
        // only after it.
        Ok(match heartbeat().await? {
            AppendEntriesResponse::HigherVote(higher) => higher,
            _ => response.vote,
        })
    }

    /// Accepts or refuses leadership that the leader hands over.
    ///
    /// # Errors
    /// As [`Self::append_entries`].
    pub async fn transfer_leader(
        &self,
        request: peer::TransferLeaderRequest,
    ) -> Result<peer::TransferLeaderResponse, Status> {
        use peer::transfer_leader_response::Refused;
        let from_leader = vote_from_proto(request.from_leader).map_err(invalid)?;
        self.check_term(&from_leader)?;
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
    /// before it answers a linearizable read. A quorum first confirms that this node still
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
            });
        }
        let arrival = self.contacts.next_sequence();
        let confirmed = async {
            // This sends the heartbeats, and usually returns only after a quorum has answered them.
            let linearizer = self.raft.get_read_linearizer(ReadPolicy::ReadIndex).await;
            let linearizer = linearizer
                .map_err(|error| Status::unavailable(format!("no read index: {error}; retry")))?;
            let read_log_id = linearizer.read_log_id().log_id();
            if !planted!(OldResponseConfirmsRead) {
                self.await_quorum(read_log_id.leader_id, arrival).await?;
            }
            Ok(peer::ReadIndexResponse {
                read_log_id: Some(log_id_to_proto(read_log_id)),
            })
        };
        tokio::time::timeout(limits::READ_INDEX_TIMEOUT, confirmed)
            .await
            .map_err(|_| Status::unavailable("no quorum confirmed this leader in time; retry"))?
    }

    /// Waits until a quorum has acknowledged requests that `leader` sent after `arrival`.
    async fn await_quorum(&self, leader: LeaderId, arrival: u64) -> Result<(), Status> {
        let mut servers = self.raft.server_metrics();
        loop {
            let acknowledged = self.contacts.changed();
            let server = servers.borrow_and_update().clone();
            if server.vote.leader_id > leader {
                return Err(Status::unavailable("this leader was deposed; retry"));
            }
            // A node that no longer leads may already have its successor's membership.
            let leads = server.state == ServerState::Leader && server.vote.leader_id == leader;
            let membership = server.membership_config.membership();
            let quorum = self.contacts.of_quorum(leader, membership);
            if leads && quorum.is_some_and(|sent| sent.is_after(arrival)) {
                return Ok(());
            }
            tokio::select! {
                biased;
                changed = servers.changed() => changed.map_err(|error| stopped(&error))?,
                () = acknowledged => {}
            }
        }
    }
}

/// Waits until there is room for the entries of `request`.
async fn take_room(
    in_flight: InFlight,
    request: Option<AppendEntriesRequest<TypeConfig>>,
) -> Option<AppendEntriesRequest<TypeConfig>> {
    let request = request?;
    let payload_bytes = |entry: &Entry| match &entry.payload {
        Payload::Normal(data) => data.0.len(),
        // Raft's own entries are small and rare, so they are not counted.
        Payload::Blank | Payload::Membership(_) => 0,
    };
    let bytes = request.entries.iter().map(payload_bytes).sum();
    in_flight.reserve_bytes(bytes).await?;
    Some(request)
}

fn invalid(error: PeerWireError) -> Status {
    Status::invalid_argument(error.to_string())
}

fn stopped(error: &impl std::fmt::Display) -> Status {
    Status::internal(format!("this node's Raft has stopped: {error}"))
}

fn append_response_to_proto(
    response: AppendEntriesResponse<TypeConfig>,
    prev: Option<LogId>,
    last: Option<LogId>,
) -> peer::AppendEntriesResponse {
    use peer::append_entries_response::Result as Wire;
    let result = match response {
        AppendEntriesResponse::PartialSuccess(Some(log_id)) => {
            Wire::Partial(log_id_to_proto(&log_id))
        }
        // The leader sent a probe that starts before the first entry.
        AppendEntriesResponse::PartialSuccess(None) => {
            Wire::Matched(peer::Matched { log_id: None })
        }
        other => return stream_result_to_proto(other.into_stream_result(prev, last)),
    };
    peer::AppendEntriesResponse {
        result: Some(result),
    }
}

fn stream_result_to_proto(result: StreamAppendResult<TypeConfig>) -> peer::AppendEntriesResponse {
    use peer::append_entries_response::Result as Wire;
    let result = match result {
        Ok(log_id) => Wire::Matched(peer::Matched {
            log_id: log_id.as_ref().map(log_id_to_proto),
        }),
        Err(StreamAppendError::Conflict(log_id)) => Wire::Conflict(log_id_to_proto(&log_id)),
        Err(StreamAppendError::HigherVote(vote)) => Wire::HigherVote(vote_to_proto(&vote)),
    };
    peer::AppendEntriesResponse {
        result: Some(result),
    }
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
            feature_level_max: 0,
        };
        let known = heard(vote(2, 1), &end);
        assert!(!heard(vote(2, 1), &end).replaces(&known), "nothing is new");
        assert!(heard(vote(2, 1), &other).replaces(&known), "it reconnected");
        assert!(heard(vote(3, 2), &other).replaces(&known), "it is later");
        assert!(!heard(vote(1, 3), &other).replaces(&known), "it is deposed");
    }
}
