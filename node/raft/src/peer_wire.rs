//! Conversions between openraft's messages and `huntlog.peer.v1`.
//!
//! openraft's own types never go onto the wire: their layout changes with its
//! releases, and a cluster is upgraded one node at a time.

use bytes::Bytes;
use huntlog_ids::{NodeId, PartitionId};
use huntlog_proto::peer;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, ConflictHint, VoteRequest, VoteResponse,
};

use super::entry::{EntryFormatError, decode_payload, encode_payload};
use super::membership_wire::{InvalidMembership, membership_from_proto, membership_to_proto};
use super::types::{
    Entry, LeaderId, LogId, Membership, SnapshotMeta, StoredMembership, TypeConfig, Vote,
};
use crate::limits;

/// The error of a peer's message that lacks something or says something impossible.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PeerWireError {
    #[error("the peer's message has no `{0}`; is the peer of another release?")]
    Missing(&'static str),
    #[error(transparent)]
    Membership(#[from] InvalidMembership),
    /// The message breaks the rules of Raft, so no correct node sends it.
    #[error("the peer's message is not valid: {0}")]
    Impossible(String),
    #[error("entry {index}: {source}")]
    Entry {
        index: u64,
        #[source]
        source: Box<EntryFormatError>,
    },
}

pub(super) fn log_id_to_proto(id: &LogId) -> peer::LogId {
    peer::LogId {
        leader_id: Some(peer::LeaderId {
            term: id.leader_id.term,
            node_id: id.leader_id.node_id.0,
        }),
        index: id.index,
    }
}

pub(super) fn log_id_from_proto(id: peer::LogId) -> Result<LogId, PeerWireError> {
    Ok(LogId {
        leader_id: leader_id_from_proto(id.leader_id)?,
        index: possible("log index", id.index)?,
    })
}

pub(super) fn optional_log_id(id: Option<peer::LogId>) -> Result<Option<LogId>, PeerWireError> {
    id.map(log_id_from_proto).transpose()
}

fn leader_id_from_proto(id: Option<peer::LeaderId>) -> Result<LeaderId, PeerWireError> {
    let id = id.ok_or(PeerWireError::Missing("leader_id"))?;
    Ok(LeaderId {
        term: possible("term", id.term)?,
        node_id: NodeId(id.node_id),
    })
}

fn possible(what: &str, number: u64) -> Result<u64, PeerWireError> {
    if number > limits::PEER_NUMBER_MAX {
        return Err(PeerWireError::Impossible(format!(
            "{what} {number} is above {}",
            limits::PEER_NUMBER_MAX
        )));
    }
    Ok(number)
}

pub(super) fn vote_to_proto(vote: &Vote) -> peer::BallotVote {
    peer::BallotVote {
        leader_id: Some(peer::LeaderId {
            term: vote.leader_id.term,
            node_id: vote.leader_id.node_id.0,
        }),
        committed: vote.committed,
    }
}

pub(super) fn vote_from_proto(vote: Option<peer::BallotVote>) -> Result<Vote, PeerWireError> {
    let vote = vote.ok_or(PeerWireError::Missing("vote"))?;
    Ok(Vote {
        leader_id: leader_id_from_proto(vote.leader_id)?,
        committed: vote.committed,
    })
}

fn entry_to_proto(entry: &Entry) -> peer::Entry {
    peer::Entry {
        log_id: Some(log_id_to_proto(&entry.log_id)),
        payload: encode_payload(&entry.payload),
    }
}

fn entry_from_proto(entry: peer::Entry, is_message_large: bool) -> Result<Entry, PeerWireError> {
    let log_id = log_id_from_proto(entry.log_id.ok_or(PeerWireError::Missing("log_id"))?)?;
    // The payload is a slice of the stream's decode buffer, which the cache of recent entries then
    // keeps alive. That wastes little only if the message is large.
    let payload = if is_message_large {
        entry.payload
    } else {
        Bytes::copy_from_slice(&entry.payload)
    };
    let payload = decode_payload(payload).map_err(|source| PeerWireError::Entry {
        index: log_id.index,
        source: Box::new(source),
    })?;
    Ok(Entry { log_id, payload })
}

pub(super) fn append_to_proto(
    request: &AppendEntriesRequest<TypeConfig>,
    header: Option<peer::Header>,
    partition: PartitionId,
) -> peer::AppendEntriesRequest {
    peer::AppendEntriesRequest {
        header,
        partition: partition.0,
        vote: Some(vote_to_proto(&request.vote)),
        prev_log_id: request.prev_log_id.as_ref().map(log_id_to_proto),
        entries: request.entries.iter().map(entry_to_proto).collect(),
        leader_commit: request.leader_commit.as_ref().map(log_id_to_proto),
        ..Default::default()
    }
}

pub(super) fn append_from_proto(
    request: peer::AppendEntriesRequest,
) -> Result<AppendEntriesRequest<TypeConfig>, PeerWireError> {
    let vote = vote_from_proto(request.vote)?;
    let bytes: usize = request
        .entries
        .iter()
        .map(|entry| entry.payload.len())
        .sum();
    let request = AppendEntriesRequest {
        vote,
        prev_log_id: optional_log_id(request.prev_log_id)?,
        entries: request
            .entries
            .into_iter()
            .map(|entry| entry_from_proto(entry, bytes >= limits::SHARED_PAYLOAD_BYTES_MIN))
            .collect::<Result<_, _>>()?,
        leader_commit: own_commit(optional_log_id(request.leader_commit)?, &vote),
    };
    of_a_leader(&request.vote)?;
    let ids = request.entries.iter().map(|entry: &Entry| entry.log_id);
    in_sequence(request.prev_log_id, ids, &request.vote)?;
    Ok(request)
}

/// Drops a commit index of a later leader than `vote`. If a deposed leader sent one, its follower
/// would apply entries that were never committed.
fn own_commit(commit: Option<LogId>, vote: &Vote) -> Option<LogId> {
    commit.filter(|commit| commit.leader_id <= vote.leader_id)
}

/// Checks that `vote` is an elected leader's: only a leader sends entries and snapshots.
fn of_a_leader(vote: &Vote) -> Result<(), PeerWireError> {
    if vote.committed {
        return Ok(());
    }
    Err(PeerWireError::Impossible(format!(
        "the vote {vote} is a candidate's, not a leader's"
    )))
}

/// Checks that the entries follow `prev` and each other without a gap, and that no entry is
/// from a later leader than the sender. openraft relies on this without a check.
fn in_sequence(
    prev: Option<LogId>,
    ids: impl Iterator<Item = LogId>,
    vote: &Vote,
) -> Result<(), PeerWireError> {
    let mut before = prev;
    for id in ids {
        let index = before.map_or(0, |before| before.index + 1);
        let led_before = before.map(|before| before.leader_id);
        if id.index != index || led_before > Some(id.leader_id) {
            let before = before.map_or_else(|| "nothing".to_owned(), |id| id.to_string());
            return Err(PeerWireError::Impossible(format!(
                "entry {id} does not follow {before}"
            )));
        }
        before = Some(id);
    }
    match before {
        Some(last) => not_after(&last, vote),
        None => Ok(()),
    }
}

fn not_after(last: &LogId, vote: &Vote) -> Result<(), PeerWireError> {
    if last.leader_id <= vote.leader_id {
        return Ok(());
    }
    Err(PeerWireError::Impossible(format!(
        "entry {last} is of a later leader than {vote}, who sends it"
    )))
}

pub(super) fn append_result_to_proto(
    result: AppendResult<TypeConfig>,
) -> peer::AppendEntriesResponse {
    use peer::append_entries_response::Result as Wire;
    let mut response = peer::AppendEntriesResponse::default();
    response.result = Some(match result {
        Ok(log_id) => Wire::Matched(peer::Matched {
            log_id: log_id.as_ref().map(log_id_to_proto),
        }),
        Err(AppendError::Conflict { log_id, hint }) => {
            let hint = hint.iter().flat_map(|hint| &hint.log_ids);
            response.conflict_hint = hint.map(log_id_to_proto).collect();
            Wire::Conflict(log_id_to_proto(&log_id))
        }
        Err(AppendError::HigherVote(vote)) => Wire::HigherVote(vote_to_proto(&vote)),
    });
    response
}

pub(super) fn append_result_from_proto(
    response: peer::AppendEntriesResponse,
) -> Result<AppendResult<TypeConfig>, PeerWireError> {
    use peer::append_entries_response::Result as Wire;
    Ok(
        match response.result.ok_or(PeerWireError::Missing("result"))? {
            Wire::Matched(matched) => Ok(optional_log_id(matched.log_id)?),
            Wire::Partial(log_id) => Ok(Some(log_id_from_proto(log_id)?)),
            Wire::Conflict(log_id) => Err(AppendError::Conflict {
                log_id: log_id_from_proto(log_id)?,
                hint: hint_from_proto(response.conflict_hint)?,
            }),
            Wire::HigherVote(vote) => Err(AppendError::HigherVote(vote_from_proto(Some(vote))?)),
        },
    )
}

/// Parses a conflict's hint. No ids are no hint: openraft would take them for an empty log.
fn hint_from_proto(
    ids: Vec<peer::LogId>,
) -> Result<Option<ConflictHint<TypeConfig>>, PeerWireError> {
    let ids = ids.into_iter().map(log_id_from_proto);
    let ids = ids.collect::<Result<Vec<_>, _>>()?;
    if ids.len() > limits::CONFLICT_HINT_IDS_MAX
        || !ids.is_sorted_by(|a, b| a.index < b.index && a.leader_id <= b.leader_id)
    {
        let what = "the conflict's hint is too long or out of order";
        return Err(PeerWireError::Impossible(what.to_owned()));
    }
    Ok((!ids.is_empty()).then(|| ConflictHint::new(ids)))
}

pub(super) fn vote_request_to_proto(
    request: &VoteRequest<TypeConfig>,
    header: peer::Header,
    partition: PartitionId,
) -> peer::VoteRequest {
    peer::VoteRequest {
        header: Some(header),
        partition: partition.0,
        vote: Some(vote_to_proto(&request.vote)),
        last_log_id: request.last_log_id.as_ref().map(log_id_to_proto),
        leadership_transfer: request.leadership_transfer_from.is_some(),
        transfer_from: request.leadership_transfer_from.as_ref().map(vote_to_proto),
        probe_leader: false,
    }
}

pub(super) fn vote_request_from_proto(
    request: peer::VoteRequest,
) -> Result<VoteRequest<TypeConfig>, PeerWireError> {
    let vote = vote_from_proto(request.vote)?;
    let last_log_id = optional_log_id(request.last_log_id)?;
    if let Some(last) = &last_log_id {
        not_after(last, &vote)?;
    }
    let mut parsed = VoteRequest::new(vote, last_log_id);
    let from = request.transfer_from.map(|it| vote_from_proto(Some(it)));
    parsed.leadership_transfer_from = from.transpose()?;
    Ok(parsed)
}

pub(super) fn vote_response_to_proto(response: &VoteResponse<TypeConfig>) -> peer::VoteResponse {
    peer::VoteResponse {
        vote: Some(vote_to_proto(&response.vote)),
        granted: response.vote_granted,
        last_log_id: response.last_log_id.as_ref().map(log_id_to_proto),
        leader_refuses: false,
    }
}

pub(super) fn vote_response_from_proto(
    response: peer::VoteResponse,
) -> Result<VoteResponse<TypeConfig>, PeerWireError> {
    Ok(VoteResponse::new(
        vote_from_proto(response.vote)?,
        optional_log_id(response.last_log_id)?,
        response.granted,
    ))
}

pub(super) fn stored_membership_to_proto(stored: &StoredMembership) -> peer::StoredMembership {
    peer::StoredMembership {
        log_id: stored.log_id().as_ref().map(log_id_to_proto),
        membership: Some(membership_to_proto(stored.membership())),
    }
}

pub(super) fn stored_membership_from_proto(
    stored: peer::StoredMembership,
) -> Result<StoredMembership, PeerWireError> {
    let log_id = optional_log_id(stored.log_id)?;
    let membership = stored
        .membership
        .ok_or(PeerWireError::Missing("membership"))?;
    // Before the first membership is written, a snapshot has an empty one.
    if membership.configs.is_empty() {
        return Ok(StoredMembership::new(log_id, Membership::default()));
    }
    Ok(StoredMembership::new(
        log_id,
        membership_from_proto(membership)?,
    ))
}

pub(super) fn snapshot_meta_to_proto(meta: &SnapshotMeta) -> peer::SnapshotMeta {
    peer::SnapshotMeta {
        last_log_id: meta.last_log_id.as_ref().map(log_id_to_proto),
        last_membership: Some(stored_membership_to_proto(&meta.last_membership)),
        ..peer::SnapshotMeta::default()
    }
}

/// Parses the description of a snapshot, and the `vote` of the leader that sends it.
pub(super) fn snapshot_from_proto(
    meta: Option<peer::SnapshotMeta>,
    vote: Option<peer::BallotVote>,
) -> Result<(SnapshotMeta, Vote), PeerWireError> {
    let vote = vote_from_proto(vote)?;
    let meta = snapshot_meta_from_proto(meta.ok_or(PeerWireError::Missing("meta"))?)?;
    of_a_leader(&vote)?;
    if let Some(last) = &meta.last_log_id {
        not_after(last, &vote)?;
    }
    if *meta.last_membership.log_id() > meta.last_log_id {
        return Err(PeerWireError::Impossible(
            "the snapshot's membership is later than the snapshot".to_owned(),
        ));
    }
    Ok((meta, vote))
}

pub(super) fn snapshot_meta_from_proto(
    meta: peer::SnapshotMeta,
) -> Result<SnapshotMeta, PeerWireError> {
    Ok(SnapshotMeta {
        last_log_id: optional_log_id(meta.last_log_id)?,
        last_membership: stored_membership_from_proto(
            meta.last_membership
                .ok_or(PeerWireError::Missing("last_membership"))?,
        )?,
    })
}
