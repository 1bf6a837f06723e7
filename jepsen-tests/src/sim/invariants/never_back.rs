//! I26: a node's vote and committed log in a partition never go back, even while the partition is
//! elsewhere. A replica that returns relies on them like one that restarts (Raft, figure 2:
//! persistent state).
//!
//! A dormant replica reports nothing, so the check looks at what a power cut would leave.

use std::collections::BTreeMap;

/// The progress of one partition's replicas, by node.
#[derive(Debug, Default)]
pub(in crate::sim) struct NeverBack {
    /// The term and the candidate of the last vote on the disk.
    votes: BTreeMap<u64, Option<(u64, u64)>>,
    /// The highest log index that was reported as both committed and synced.
    committed: BTreeMap<u64, u64>,
}

impl NeverBack {
    /// Records that `node` has synced the committed entry at `index`.
    pub(in crate::sim) fn reported(&mut self, node: u64, index: u64) {
        let highest = self.committed.entry(node).or_default();
        *highest = index.max(*highest);
    }

    /// Checks the vote and the last log index on the disk of `node`.
    pub(in crate::sim) fn see(
        &mut self,
        node: u64,
        vote: Option<(u64, u64)>,
        last_index: u64,
    ) -> Result<(), String> {
        let before = self.votes.insert(node, vote).flatten();
        if vote < before {
            return Err(format!(
                "I26: the vote of node {node} went back from {before:?} to {vote:?}"
            ));
        }
        match self.committed.get(&node) {
            Some(committed) if last_index < *committed => Err(format!(
                "I26: the log of node {node} ends at {last_index}, and it had committed {committed}"
            )),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_vote_and_a_lost_committed_entry_are_detected() {
        let sound = |vote, last_index| {
            let mut replicas = NeverBack::default();
            replicas.reported(1, 7);
            replicas.see(1, Some((3, 2)), 9).is_ok() && replicas.see(1, vote, last_index).is_ok()
        };
        assert!(sound(Some((3, 2)), 7));
        assert!(sound(Some((4, 1)), 9));
        assert!(!sound(Some((3, 1)), 9));
        assert!(!sound(None, 9));
        assert!(!sound(Some((3, 2)), 6));
    }
}
