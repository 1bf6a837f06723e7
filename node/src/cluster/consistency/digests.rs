//! Comparison of the followers' digests with the leader's (I7).
//!
//! Entries carry the leader's digests, so under load a difference shows at the next entry.
//! This comparison finds it in an idle cluster too. It also lets a leader find out that its
//! own state is wrong.

use std::sync::Arc;

use huntlog_machine::{Digest, DigestCheck};
use huntlog_proto::peer;
use huntlog_raft::{Leadership, NodeId, PartitionId, Peers, Purpose};
use tonic::Status;

use super::fork::{Forked, compare_log};
use crate::cluster::probe::response_in_time;
use crate::cluster::state::ClusterState;
use crate::limits;
use crate::partition::{DigestMismatch, Partition};

/// Error of a node that has come to another result than its leader.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Disagreement {
    #[error(transparent)]
    Log(#[from] Forked),
    /// The states differ, and the logs are not known to.
    #[error(
        "this node's state of partition {partition} differs from that of its leader, node {leader}, at or before log index {index} (digest {ours} here, {theirs} there). Keep every data directory: if a node was started on an older copy, this one may hold events that the others lack. Otherwise compare the other nodes' digests at this index: if they have {theirs}, this node's state is wrong, and a new node can take its place; if they have {ours}, the leader is wrong, and stops once a quorum has reported the mismatch", index = .at.log_index, ours = .at.ours, theirs = .at.theirs
    )]
    State {
        partition: PartitionId,
        leader: NodeId,
        /// The log index and both digests.
        at: DigestMismatch,
    },
}

/// Compares this node's digest with the leader's periodically, while another node leads.
/// Returns once they differ.
pub(crate) async fn compare_digests(
    cluster: Arc<ClusterState>,
    partition: Arc<Partition>,
) -> Disagreement {
    let mut told = None;
    let mut rounds = partition
        .replica()
        .rounds(limits::DIGEST_COMPARISON_INTERVAL);
    loop {
        rounds.tick().await;
        if partition.is_dormant() {
            continue;
        }
        // The leader's hello carries the digests of all partitions, so skip the call if the digests
        // agree. Still call each new leader once, so that it forgets any earlier mismatch with this
        // node.
        let leader = partition.raft().state().leader;
        let theirs = leader.and_then(|leader| cluster.liveness().digest_of(leader, partition.id()));
        let ours = |index| partition.replica().machine().view().digest_at(index);
        if told == leader && theirs.is_some_and(|theirs| ours(theirs.index) == Some(theirs.digest))
        {
            continue;
        }
        match compare_with_leader(cluster.peers(), &partition, told != leader).await {
            Ok(None) => told = leader,
            Ok(Some(differs)) => return differs,
            // The next round tries again.
            Err(status) => {
                tracing::debug!(%status, "the digest could not be compared with the leader's");
            }
        }
    }
}

/// Compares this node's digest with the leader's, if another node leads. Returns the mismatch,
/// if there is one. `with_log` compares the logs first: a leader that was told a digest of another
/// log would take its own state for wrong.
///
/// # Errors
/// When the leader does not respond.
pub(crate) async fn compare_with_leader(
    peers: &Peers,
    partition: &Partition,
    with_log: bool,
) -> Result<Option<Disagreement>, Status> {
    let Leadership::Remote { id, node } = partition.raft().leadership() else {
        return Ok(None);
    };
    let Some(DigestCheck { index, digest }) = partition.replica().digest_check() else {
        return Ok(None);
    };
    let compare_logs = || compare_log(peers, (id, &node), partition.replica().log(), index);
    if with_log && let Some(forked) = compare_logs().await? {
        return Ok(Some(forked.into()));
    }
    let mut client = peers
        .client(id, &node.peer_address, Purpose::Control)
        .map_err(|error| Status::unavailable(error.to_string()))?;
    let request = peer::CompareDigestRequest {
        header: Some(peers.header(id, &node)),
        partition: partition.id().0,
        log_index: index,
        digest: digest.0.to_vec().into(),
    };
    let response = response_in_time(client.compare_digest(request)).await?;
    let theirs = response.digest;
    let Ok(theirs) = <[u8; 16]>::try_from(&*theirs) else {
        // The leader has no digest for this index. If it has only not applied it yet, a read index
        // that its quorum confirms covers it.
        let request = peer::ReadIndexRequest {
            awaited_time_ms: 0,
            header: Some(peers.header(id, &node)),
            partition: partition.id().0,
        };
        let response = response_in_time(client.read_index(request)).await?;
        let is_behind = response.read_log_id.is_some_and(|it| it.index < index);
        return Ok(is_behind.then_some(Disagreement::Log(Forked {
            partition: partition.id(),
            peer: id,
            log_index: index,
        })));
    };
    let at = DigestMismatch {
        log_index: index,
        ours: digest,
        theirs: Digest(theirs),
    };
    if at.ours == at.theirs {
        return Ok(None);
    }
    Ok(Some(match compare_logs().await {
        Ok(Some(forked)) => forked.into(),
        _ => Disagreement::State {
            partition: partition.id(),
            leader: id,
            at,
        },
    }))
}

/// Responds to a replica that compares its digest with this node's.
///
/// # Errors
/// INVALID_ARGUMENT for a digest of the wrong length.
pub(crate) fn respond_to_comparison(
    partition: &Partition,
    from: NodeId,
    request: &peer::CompareDigestRequest,
) -> Result<peer::CompareDigestResponse, Status> {
    let digest = <[u8; 16]>::try_from(&*request.digest).map_err(|_| {
        Status::invalid_argument(format!(
            "a digest has 16 bytes, this one {}",
            request.digest.len()
        ))
    })?;
    let theirs = DigestCheck {
        index: request.log_index,
        digest: Digest(digest),
    };
    let ours = partition.compare_digest(from, theirs);
    Ok(peer::CompareDigestResponse {
        digest: ours.map_or_else(Default::default, |digest| digest.0.to_vec().into()),
    })
}
