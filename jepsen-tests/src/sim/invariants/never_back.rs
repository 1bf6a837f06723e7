//! I26: a node's vote and committed log in a partition never go back, even while the partition is
//! elsewhere. A replica that returns relies on them like one that restarts (Raft, figure 2:
//! persistent state). A dropped replica leaves its vote and its last log id, and only a node that is
//! no member may drop one.
//!
//! A dormant replica reports nothing, so the check looks at what a power cut would leave.

use std::collections::{BTreeMap, BTreeSet};

use huntlog_ids::LogId;

/// The progress of one partition's replicas, by node.
#[derive(Debug, Default)]
pub(in crate::sim) struct NeverBack {
    /// The term and the candidate of the last vote on the disk.
    votes: BTreeMap<u64, Option<(u64, u64)>>,
    /// The highest log index that was reported as both committed and synced.
    committed: BTreeMap<u64, u64>,
    /// The newest membership entry.
    membership: Option<LogId>,
    /// Its members, each with the entry since which it has been one.
    joined: BTreeMap<u64, LogId>,
}

impl NeverBack {
    /// Records that `node` has synced the committed entry at `index`.
    pub(in crate::sim) fn reported(&mut self, node: u64, index: u64) {
        let highest = self.committed.entry(node).or_default();
        *highest = index.max(*highest);
    }

    pub(in crate::sim) fn note_membership(&mut self, id: LogId, members: &BTreeSet<u64>) {
        self.membership = Some(id);
        self.joined.retain(|node, _| members.contains(node));
        for node in members {
            self.joined.entry(*node).or_insert(id);
        }
    }

    pub(in crate::sim) fn membership(&self) -> Option<LogId> {
        self.membership
    }

    /// Checks that the `leader`, a term and a node, has rightly let `node` drop its replica. `asked`
    /// was the newest membership entry at the question. Another leader's entry may be truncated, so
    /// it proves nothing.
    pub(in crate::sim) fn may_drop(
        &self,
        node: u64,
        asked: Option<LogId>,
        leader: (u64, u64),
    ) -> Result<(), String> {
        let asked = asked.filter(|id| (id.term, id.node_id.0) == leader);
        match self.joined.get(&node) {
            Some(since) if Some(*since) <= asked => Err(format!(
                "I26: node {node} may drop its replica, and has been a member since {since}"
            )),
            _ => Ok(()),
        }
    }

    /// Checks the vote and the last log index on the disk of `node`, which may be that of a dropped
    /// replica.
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

    #[test]
    fn a_drop_by_a_member_is_detected() {
        let id = |index| LogId {
            term: 3,
            node_id: huntlog_ids::NodeId(2),
            index,
        };
        let mut replicas = NeverBack::default();
        replicas.note_membership(id(5), &[1, 2].into());
        let asked = replicas.membership();
        assert!(replicas.may_drop(1, asked, (3, 2)).is_err());
        assert_eq!(replicas.may_drop(1, asked, (4, 2)), Ok(()));
        replicas.note_membership(id(6), &[2].into());
        replicas.note_membership(id(7), &[1, 2].into());
        assert_eq!(replicas.may_drop(1, asked, (3, 2)), Ok(()));
    }
}
