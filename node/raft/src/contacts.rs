//! A leader's record of the newest request that each peer has acknowledged.
//!
//! openraft keeps such a record too, but credits a response with the send time of the newest
//! request that ends at the same log id, even if that request never arrived. A deposed leader
//! could then confirm a read with responses that were sent before its successor was elected. So
//! whatever depends on recent contact uses this record, in which a response counts only for its
//! own request.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use huntlog_ids::NodeId;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use tokio::time::Instant;

use super::types::{LeaderId, Membership};

/// A moment of one leadership, taken before a request is sent or when a read arrives. Later
/// stamps compare greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Stamp {
    leader: LeaderId,
    /// Orders the stamps, since a clock can give two of them the same time.
    sequence: u64,
    at: Instant,
}

impl Stamp {
    pub(crate) fn age(&self) -> Duration {
        self.at.elapsed()
    }

    /// Whether this stamp was taken after [`Contacts::next_sequence`] returned `sequence`.
    pub(crate) fn is_after(&self, sequence: u64) -> bool {
        self.sequence > sequence
    }
}

/// The acknowledged requests of one Raft group.
#[derive(Debug, Default)]
pub(crate) struct Contacts {
    sequence: AtomicU64,
    acknowledged: Mutex<BTreeMap<NodeId, Stamp>>,
    changed: Notify,
}

impl Contacts {
    pub(crate) fn next_sequence(&self) -> u64 {
        self.sequence.fetch_add(1, Ordering::SeqCst)
    }

    pub(crate) fn stamp(&self, leader: LeaderId) -> Stamp {
        Stamp {
            leader,
            sequence: self.next_sequence(),
            at: Instant::now(),
        }
    }

    /// Records that `peer` still followed the sender when it handled the request of `sent`.
    pub(crate) fn acknowledge(&self, peer: NodeId, sent: Stamp) {
        self.acknowledged
            .lock()
            .entry(peer)
            .and_modify(|newest| *newest = sent.max(*newest))
            .or_insert(sent);
        self.changed.notify_waiters();
    }

    /// Completes at the first acknowledgement after this call.
    pub(crate) fn changed(&self) -> Notified<'_> {
        self.changed.notified()
    }

    /// Returns the newest request of `leader` that `node` has acknowledged. The leader itself is
    /// always up to date.
    pub(crate) fn of_node(&self, leader: LeaderId, node: NodeId) -> Option<Stamp> {
        if node == leader.node_id {
            return Some(self.stamp(leader));
        }
        let newest = self.acknowledged.lock().get(&node).copied();
        newest.filter(|sent| sent.leader == leader)
    }

    /// Returns the latest moment at which a quorum is known to have followed `leader`. A joint
    /// membership needs a majority of each of its voter sets.
    pub(crate) fn of_quorum(&self, leader: LeaderId, membership: &Membership) -> Option<Stamp> {
        let majorities = membership.get_joint_config().iter().map(|voters| {
            let mut stamps = Vec::from_iter(voters.iter().map(|id| self.of_node(leader, *id)));
            stamps.sort_unstable();
            *stamps.get(voters.len().checked_sub(1)? / 2)?
        });
        majorities.min()?
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemberNode;

    fn membership(voter_sets: &[&[u64]]) -> Membership {
        let sets = voter_sets.iter();
        let sets = sets.map(|ids| ids.iter().copied().map(NodeId).collect());
        let nodes = (1..=6).map(|id| (NodeId(id), MemberNode::default()));
        Membership::new(sets.collect(), BTreeMap::from_iter(nodes)).expect("voters are nodes")
    }

    fn leader(term: u64) -> LeaderId {
        LeaderId {
            term,
            node_id: NodeId(1),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_quorum_is_a_majority_of_every_voter_set() {
        let contacts = Contacts::default();
        let [old, new] = [(); 2].map(|()| contacts.stamp(leader(2)));
        for (peer, sent) in [(2, new), (2, old), (4, old), (6, new)] {
            contacts.acknowledge(NodeId(peer), sent);
        }
        let quorum = |sets| contacts.of_quorum(leader(2), &membership(sets));
        assert_eq!(quorum(&[&[1, 2, 3]]), Some(new));
        assert_eq!(quorum(&[&[1, 2, 3, 4]]), Some(old));
        assert_eq!(quorum(&[&[1, 2, 3], &[1, 3, 4]]), Some(old));
        assert_eq!(quorum(&[&[1, 2, 3], &[2, 3, 5]]), None);
        assert_eq!(quorum(&[&[1, 3, 5]]), None, "learners do not count");
        assert!(quorum(&[&[1]]) > Some(new));
    }

    #[tokio::test(start_paused = true)]
    async fn an_acknowledgement_counts_only_for_its_own_leadership() {
        let contacts = Contacts::default();
        let voters = membership(&[&[1, 2, 3]]);
        contacts.acknowledge(NodeId(2), contacts.stamp(leader(2)));
        assert_eq!(contacts.of_quorum(leader(3), &voters), None);

        let sent = contacts.stamp(leader(3));
        contacts.acknowledge(NodeId(2), sent);
        contacts.acknowledge(NodeId(2), contacts.stamp(leader(2)));
        assert_eq!(contacts.of_quorum(leader(3), &voters), Some(sent));
    }
}
