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

use super::state::ClusterState;
use crate::limits;
use crate::partition::{Contradiction, Partition};

/// Error of a node whose state differs from its leader's.
#[derive(Debug, Clone, thiserror::Error)]
#[error(
    "this node's state of partition {partition} differs from that of its leader, node {leader}, at or before log index {index} (digest {ours} here, {theirs} there); see what the other nodes have at this index: if they have {theirs}, this node is wrong: add it again under a new node id; if they have {ours}, the leader is wrong, and stops once a quorum has told it", index = .at.log_index, ours = .at.ours, theirs = .at.theirs
)]
pub struct DiffersFromLeader {
    /// The partition.
    pub partition: PartitionId,
    /// The leader.
    pub leader: NodeId,
    /// The log index and both digests.
    pub at: Contradiction,
}

/// Compares this node's digest with the leader's periodically, while another node leads.
/// Returns once they differ.
pub async fn compare_digests(
    cluster: Arc<ClusterState>,
    partition: Arc<Partition>,
) -> DiffersFromLeader {
    let mut told = None;
    let mut rounds = tokio::time::interval(limits::DIGEST_COMPARISON_INTERVAL);
    rounds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        rounds.tick().await;
        // The leader's hello carries the digests of all partitions, so skip the call if the digests
        // agree. Still call each new leader once, so that it forgets any earlier mismatch with this
        // node.
        let leader = partition.group().state().leader;
        let theirs = leader.and_then(|leader| cluster.liveness().digest_of(leader, partition.id()));
        let ours = |index| partition.replica().machine().view().digest_at(index);
        if told == leader && theirs.is_some_and(|theirs| ours(theirs.index) == Some(theirs.digest))
        {
            continue;
        }
        match compare_with_leader(cluster.peers(), &partition).await {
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
/// if there is one.
///
/// # Errors
/// When the leader does not answer.
pub async fn compare_with_leader(
    peers: &Peers,
    partition: &Partition,
) -> Result<Option<DiffersFromLeader>, Status> {
    let Leadership::Remote { id, node } = partition.group().leadership() else {
        return Ok(None);
    };
    let Some(DigestCheck { index, digest }) = partition.replica().digest_check() else {
        return Ok(None);
    };
    let mut client = peers
        .client(id, &node.peer_address, Purpose::Control)
        .map_err(|error| Status::unavailable(error.to_string()))?;
    let request = peer::CompareDigestRequest {
        header: Some(peers.header(id, &node)),
        partition: partition.id().0,
        log_index: index,
        digest: digest.0.to_vec().into(),
    };
    let response = tokio::time::timeout(limits::HELLO_TIMEOUT, client.compare_digest(request))
        .await
        .map_err(|_| Status::deadline_exceeded("no answer"))??;
    let theirs = response.into_inner().digest;
    let Ok(theirs) = <[u8; 16]>::try_from(&*theirs) else {
        // The leader has no digest for this index.
        return Ok(None);
    };
    let at = Contradiction {
        log_index: index,
        ours: digest,
        theirs: Digest(theirs),
    };
    Ok((at.ours != at.theirs).then(|| DiffersFromLeader {
        partition: partition.id(),
        leader: id,
        at,
    }))
}

/// Answers a replica that compares its digest with this node's.
///
/// # Errors
/// INVALID_ARGUMENT for a digest of the wrong length.
pub fn answer_comparison(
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
