//! Forked logs: two nodes that have committed different entries.
//!
//! Raft rules that out, unless a quorum has lost what it had acknowledged, as when its data
//! directories were replaced by older copies. The node that was not set back then has the only copy
//! of some events. Its digests differ too, but the remedy for a wrong state would discard that
//! copy.

use huntlog_machine::EntryRef;
use huntlog_proto::peer;
use huntlog_raft::blocking::spawn_blocking;
use huntlog_raft::{MemberNode, NodeId, PartitionId, Peers, Purpose};
use huntlog_storage::PartitionLog;
use tonic::Status;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::cluster::probe::response_in_time;
use crate::limits;

/// Error of a node that has a committed entry which a peer lacks.
#[derive(Debug, Clone, thiserror::Error)]
#[error(
    "this node holds committed entries of partition {partition} that node {peer} lacks, such as the one at log index {log_index}: the logs have forked, as after data directories were replaced by older copies. This directory may have the only copy of acknowledged events: keep it unchanged. Stop the clients, and find out which nodes were restored from older copies"
)]
pub struct Forked {
    pub partition: PartitionId,
    pub peer: NodeId,
    /// The index of an entry that the other node lacks.
    pub log_index: u64,
}

/// Returns the index of the last entry that `log` has and knows to be committed.
fn committed_index(log: &PartitionLog) -> u64 {
    let committed = log
        .committed()
        .filter(|id| log.id_at(id.index) == Some(*id));
    committed.map_or(0, |id| id.index)
}

/// Hashes those of the entries at `indexes` that are committed and can be read here.
async fn hash_entries(log: &PartitionLog, mut indexes: Vec<u64>) -> Vec<peer::EntryHash> {
    let (log, committed) = (log.clone(), committed_index(log));
    indexes.retain(|index| (1..=committed).contains(index));
    indexes.truncate(limits::COMPARED_ENTRIES.len());
    let hash = move |log_index: u64| {
        let entry = log.read_history(log_index..log_index + 1, 0).ok()?.pop()?;
        let seed = entry.id.term.rotate_left(32) ^ entry.id.node_id.0;
        let hash = xxh3_64_with_seed(&entry.payload, seed);
        let fingerprint = EntryRef::decode(&entry.payload).map_or(0, |it| it.fingerprint() ^ seed);
        Some(peer::EntryHash {
            log_index,
            hash,
            fingerprint,
        })
    };
    let hashed = spawn_blocking(move || indexes.into_iter().filter_map(hash).collect());
    hashed.await.unwrap_or_default()
}

/// Returns this node's own entry in place of which `theirs` has another.
async fn find_other(log: &PartitionLog, theirs: &[peer::EntryHash]) -> Option<peer::EntryHash> {
    let ours = hash_entries(log, theirs.iter().map(|it| it.log_index).collect()).await;
    // A compaction changes an entry's bytes, but not its fingerprint.
    ours.into_iter().rfind(|own| {
        let mut same_index = theirs.iter().filter(|it| it.log_index == own.log_index);
        !same_index.any(|it| {
            it.hash == own.hash || it.fingerprint != 0 && it.fingerprint == own.fingerprint
        })
    })
}

/// Compares the last entries up to index `through` that both this node and `peer` have committed.
/// If they differ, the peer learns that too.
///
/// # Errors
/// When the peer does not respond.
pub(in crate::cluster) async fn compare_log(
    peers: &Peers,
    (peer, node): (NodeId, &MemberNode),
    log: &PartitionLog,
    through: u64,
) -> Result<Option<Forked>, Status> {
    let client = peers.client(peer, &node.peer_address, Purpose::Control);
    let mut client = client.map_err(|error| Status::unavailable(error.to_string()))?;
    let mut ask = async |entries| {
        let request = peer::CompareLogRequest {
            header: Some(peers.header(peer, node)),
            partition: log.id().0,
            committed_log_index: committed_index(log).min(through),
            entries,
        };
        response_in_time(client.compare_log(request)).await
    };
    let theirs = ask(Vec::new()).await?.entries;
    let Some(ours) = find_other(log, &theirs).await else {
        return Ok(None);
    };
    let _ = ask(vec![ours]).await;
    Ok(Some(Forked {
        partition: log.id(),
        peer,
        log_index: ours.log_index,
    }))
}

/// Responds to a node that compares its log with this node's, and logs a fork that its entries
/// prove.
pub(crate) async fn respond_to_log_comparison(
    log: &PartitionLog,
    peer: NodeId,
    request: peer::CompareLogRequest,
) -> peer::CompareLogResponse {
    if let Some(peer::EntryHash { log_index, .. }) = find_other(log, &request.entries).await {
        let partition = log.id();
        tracing::error!(
            "{}",
            Forked {
                partition,
                peer,
                log_index
            }
        );
    }
    let last = committed_index(log).min(request.committed_log_index);
    let indexes = limits::COMPARED_ENTRIES.map(|distance| last.saturating_sub(distance));
    peer::CompareLogResponse {
        entries: hash_entries(log, indexes.into()).await,
    }
}
