//! Replicas whose digests differ from this node's (I7).
//!
//! A replica that differs from its leader stops by itself. If the leader is wrong, every other
//! replica stops, and the leader would go on alone with a state that nobody shares. So replicas
//! report their digests to the leader, which also stops if a quorum disagrees with it.

use std::collections::{BTreeMap, BTreeSet};

use huntlog_machine::{Digest, DigestCheck};
use huntlog_raft::{NodeId, PartitionId};
use tokio::sync::watch;

/// Different digests of this node and another replica, at one log index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DigestMismatch {
    /// The log index. The states have differed since this index or an earlier one.
    pub log_index: u64,
    /// This node's digest.
    pub ours: Digest,
    pub theirs: Digest,
}

#[derive(Debug, Clone, thiserror::Error)]
#[error(
    "a quorum contradicts this node: nodes {voters:?} of partition {partition} have other digests at log index {index} (here {ours}). Keep every data directory: if nodes were started on older copies, this one may hold events that they lack. Otherwise this node's state is wrong, and the log is not: start every node again; if it stops at an entry that carries this node's digest, set raft.ignore_digests_through as its error says", index = .at.log_index, ours = .at.ours
)]
pub struct QuorumDisagrees {
    pub partition: PartitionId,
    /// The voters that differ.
    pub voters: Vec<NodeId>,
    /// The mismatch with the last of these voters.
    pub at: DigestMismatch,
}

/// The replicas that have contradicted this node since it started.
#[derive(Debug, Default)]
pub(in crate::partition) struct DigestMismatches {
    seen: watch::Sender<BTreeMap<NodeId, DigestMismatch>>,
}

impl DigestMismatches {
    /// Compares the digest of `node` with `ours`, this node's digest at the same index if
    /// it is known.
    pub(in crate::partition) fn compare(
        &self,
        node: NodeId,
        theirs: DigestCheck,
        ours: Option<Digest>,
    ) {
        let Some(ours) = ours else { return };
        let agrees = ours == theirs.digest;
        self.seen.send_if_modified(|seen| {
            if agrees {
                // Forget any earlier mismatch: the node was replaced, or has restarted with the
                // right state.
                return seen.remove(&node).is_some();
            }
            let mismatch = DigestMismatch {
                log_index: theirs.index,
                ours,
                theirs: theirs.digest,
            };
            tracing::error!(
                node = node.0,
                log_index = mismatch.log_index,
                // Debug bundles keep these fields by name.
                contradiction.ours = %mismatch.ours,
                contradiction.theirs = %mismatch.theirs,
                "a replica's state differs from this node's"
            );
            seen.insert(node, mismatch);
            true
        });
    }

    /// Waits until a quorum of `voters` contradicts this node.
    pub(in crate::partition) async fn by_quorum(
        &self,
        partition: PartitionId,
        voters: impl Fn() -> BTreeSet<NodeId>,
    ) -> QuorumDisagrees {
        let mut seen = self.seen.subscribe();
        loop {
            if let Some(found) = quorum(partition, &seen.borrow_and_update(), &voters()) {
                return found;
            }
            if seen.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }
}

fn quorum(
    partition: PartitionId,
    seen: &BTreeMap<NodeId, DigestMismatch>,
    voters: &BTreeSet<NodeId>,
) -> Option<QuorumDisagrees> {
    let differ: Vec<NodeId> = seen
        .keys()
        .filter(|id| voters.contains(id))
        .copied()
        .collect();
    let at = *seen.get(differ.last()?)?;
    (differ.len() > voters.len() / 2).then_some(QuorumDisagrees {
        partition,
        voters: differ,
        at,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest(byte: u8) -> Digest {
        Digest([byte; 16])
    }

    fn mismatches(of: &[NodeId]) -> DigestMismatches {
        let mismatches = DigestMismatches::default();
        for node in of {
            let theirs = DigestCheck {
                index: 7,
                digest: digest(2),
            };
            mismatches.compare(*node, theirs, Some(digest(1)));
        }
        mismatches
    }

    fn quorum_of(mismatches: &DigestMismatches, voters: &[u64]) -> Option<Vec<NodeId>> {
        let voters = voters.iter().copied().map(NodeId).collect();
        quorum(PartitionId(0), &mismatches.seen.borrow(), &voters).map(|found| found.voters)
    }

    #[test]
    fn a_mismatching_minority_is_not_a_quorum() {
        let seen = mismatches(&[NodeId(2)]);
        assert_eq!(quorum_of(&seen, &[1, 2, 3]), None);
        assert_eq!(
            quorum_of(&mismatches(&[NodeId(2), NodeId(3)]), &[1, 2, 3, 4, 5]),
            None
        );
    }

    #[test]
    fn a_mismatching_majority_is_a_quorum() {
        let seen = mismatches(&[NodeId(2), NodeId(3)]);
        assert_eq!(
            quorum_of(&seen, &[1, 2, 3]),
            Some(vec![NodeId(2), NodeId(3)])
        );
        assert_eq!(quorum_of(&mismatches(&[]), &[]), None);
    }

    #[test]
    fn learners_do_not_count() {
        let seen = mismatches(&[NodeId(2), NodeId(4), NodeId(5)]);
        assert_eq!(quorum_of(&seen, &[1, 2, 3]), None);
    }

    #[test]
    fn an_incomparable_digest_is_not_a_mismatch() {
        let seen = DigestMismatches::default();
        let theirs = DigestCheck {
            index: 7,
            digest: digest(2),
        };
        seen.compare(NodeId(2), theirs, None);
        seen.compare(NodeId(3), theirs, None);
        assert_eq!(quorum_of(&seen, &[1, 2, 3]), None);
    }

    #[test]
    fn a_matching_digest_clears_an_earlier_mismatch() {
        let seen = mismatches(&[NodeId(2), NodeId(3)]);
        let agrees = DigestCheck {
            index: 9,
            digest: digest(1),
        };
        seen.compare(NodeId(3), agrees, Some(digest(1)));
        assert_eq!(quorum_of(&seen, &[1, 2, 3]), None);
    }

    #[tokio::test]
    async fn a_waiter_wakes_when_a_quorum_mismatches() {
        let seen = mismatches(&[NodeId(2)]);
        let waiting = seen.by_quorum(PartitionId(4), || [1, 2, 3].map(NodeId).into());
        let theirs = DigestCheck {
            index: 8,
            digest: digest(2),
        };
        let speaking = async { seen.compare(NodeId(3), theirs, Some(digest(1))) };
        let (found, ()) = tokio::join!(waiting, speaking);
        assert_eq!(
            (found.partition, found.voters),
            (PartitionId(4), vec![NodeId(2), NodeId(3)])
        );
        assert_eq!(found.at.log_index, 8);
    }
}
