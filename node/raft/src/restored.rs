//! The Raft state of a log that a restore has written.
//!
//! Such a log has no membership: the old ones are blank entries, which leaves the digests as they
//! were and frees every node id. It ends with entries of node 0, which no member can be, and has a
//! vote for that node. The node that forms the new cluster appends the first membership,
//! unless the restore has planned the members and written it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use huntlog_ids::{LogId, NodeId};
use huntlog_storage::{LogEntry, PartitionLog, Vote, WriteError};
use tokio::sync::oneshot;

use super::entry::{encode_payload, entry_data};
use super::types::{MemberNode, Membership, Payload, raft_nodes};

const RESTORER: NodeId = NodeId(0);

/// Returns an old entry as the restored log has it.
pub fn without_members(mut entry: LogEntry) -> LogEntry {
    if matches!(entry_data(&entry.payload), Ok(None)) && !planted!(OldMembershipsKept) {
        entry.payload = Bytes::new();
    }
    entry
}

/// Returns the id of the entry that a restore adds after `last`, in a log that it has cut at `cut`.
pub fn next_id(cut: LogId, last: LogId) -> LogId {
    LogId {
        term: cut.term + 1,
        node_id: RESTORER,
        index: last.index + 1,
    }
}

/// Returns the vote of a restored log that ends at `last`. It is above the first membership's id.
pub fn vote_after(last: LogId) -> Vote {
    Vote {
        term: last.term + 1,
        node_id: RESTORER,
        committed: false,
    }
}

/// Returns whether a restore has written `log`, and it has no membership yet. A follower's copy can
/// end at the same entry, but has another vote.
pub fn awaits_members(log: &PartitionLog) -> bool {
    let last = log.last().filter(|last| last.node_id == RESTORER);
    last.is_some_and(|last| log.vote() == Some(vote_after(last)))
}

/// Returns the first membership of a restored log that ends at `last`, as an entry of `founder`.
pub fn members_after(
    last: LogId,
    founder: NodeId,
    voters: BTreeSet<NodeId>,
    members: BTreeMap<NodeId, MemberNode>,
) -> LogEntry {
    let membership = Membership::new(vec![voters], raft_nodes(members));
    LogEntry {
        id: LogId {
            node_id: founder,
            index: last.index + 1,
            ..last
        },
        payload: encode_payload(&Payload::Membership(
            membership.expect("every voter is a node"),
        )),
    }
}

/// Appends the first membership, if the log awaits it.
pub async fn append_members(
    log: &PartitionLog,
    own_id: NodeId,
    members: &BTreeMap<NodeId, MemberNode>,
) -> Result<(), WriteError> {
    let Some(last) = log.last().filter(|_| awaits_members(log)) else {
        return Ok(());
    };
    let voters = members.keys().copied().collect();
    let entry = members_after(last, own_id, voters, members.clone());
    let (done, written) = oneshot::channel();
    log.append(vec![entry], Box::new(|result| drop(done.send(result))));
    written.await.unwrap_or(Err(WriteError::Closed))
}
