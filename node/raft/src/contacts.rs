//! A leader's record of each peer: the newest request that it has acknowledged, and whether it is
//! taking in entries.
//!
//! openraft's metrics have the times of acknowledgements too, but are not updated while its core
//! waits for the disk.

use std::collections::BTreeMap;
use std::time::Duration;

use huntlog_ids::NodeId;
use huntlog_proto::peer;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::types::{LeaderId, LogId, Membership};

/// A moment of one leadership, taken before a request is sent. Later stamps compare greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Stamp {
    leader: LeaderId,
    pub(crate) at: Instant,
}

impl Stamp {
    pub(crate) fn now(leader: LeaderId) -> Self {
        let at = Instant::now();
        Self { leader, at }
    }

    pub(crate) fn age(&self) -> Duration {
        self.at.elapsed()
    }
}

/// The evidence that a peer is taking in entries.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Intake {
    pub(crate) matched: Option<LogId>,
    /// The last time that its log grew, or that it reported arriving bytes.
    advanced: Option<Instant>,
    /// The time of its last response to a heartbeat.
    responded: Option<Instant>,
    /// Whether it was then waiting for its disk.
    is_syncing: bool,
    /// Whether it then reported that it cannot call this node.
    pub(crate) cannot_call: bool,
}

impl Intake {
    pub(crate) fn advanced_within(&self, age: Duration) -> bool {
        self.advanced.is_some_and(|at| at.elapsed() < age)
    }

    pub(crate) fn responded_within(&self, age: Duration) -> bool {
        self.responded.is_some_and(|at| at.elapsed() < age)
    }

    pub(crate) fn syncing_within(&self, age: Duration) -> bool {
        self.is_syncing && self.responded_within(age)
    }
}

/// The responses to one Raft group's requests.
#[derive(Debug, Default)]
pub(crate) struct Contacts {
    acknowledged: Mutex<BTreeMap<NodeId, Stamp>>,
    intakes: Mutex<BTreeMap<NodeId, Intake>>,
}

impl Contacts {
    /// Records that `peer` still followed the sender when it handled the request of `sent`.
    pub(crate) fn acknowledge(&self, peer: NodeId, sent: Stamp) {
        self.acknowledged
            .lock()
            .entry(peer)
            .and_modify(|newest| *newest = sent.max(*newest))
            .or_insert(sent);
    }

    pub(crate) fn note_matched(&self, peer: NodeId, matched: Option<LogId>) {
        let mut intakes = self.intakes.lock();
        let intake = intakes.entry(peer).or_default();
        if intake.matched != matched {
            (intake.matched, intake.advanced) = (matched, Some(Instant::now()));
        }
    }

    /// Records what `peer` reports in its `response` to a heartbeat.
    pub(crate) fn note_report(&self, peer: NodeId, response: &peer::AppendEntriesResponse) {
        let mut intakes = self.intakes.lock();
        let intake = intakes.entry(peer).or_default();
        (intake.responded, intake.is_syncing) = (Some(Instant::now()), response.syncing);
        intake.cannot_call = response.cannot_call;
        if response.receiving {
            intake.advanced = intake.responded;
        }
    }

    pub(crate) fn intake(&self, peer: NodeId) -> Intake {
        self.intakes.lock().get(&peer).copied().unwrap_or_default()
    }

    /// Returns the newest request of `leader` that `node` has acknowledged. The leader itself is
    /// always up to date.
    pub(crate) fn of_node(&self, leader: LeaderId, node: NodeId) -> Option<Stamp> {
        if node == leader.node_id {
            return Some(Stamp::now(leader));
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
    use crate::types::RaftNode;

    fn membership(voter_sets: &[&[u64]]) -> Membership {
        let sets = voter_sets.iter();
        let sets = sets.map(|ids| ids.iter().copied().map(NodeId).collect());
        let nodes = (1..=6).map(|id| (NodeId(id), RaftNode::default()));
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
        let old = Stamp::now(leader(2));
        tokio::time::advance(Duration::from_millis(1)).await;
        let new = Stamp::now(leader(2));
        tokio::time::advance(Duration::from_millis(1)).await;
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
        contacts.acknowledge(NodeId(2), Stamp::now(leader(2)));
        assert_eq!(contacts.of_quorum(leader(3), &voters), None);

        let sent = Stamp::now(leader(3));
        contacts.acknowledge(NodeId(2), sent);
        contacts.acknowledge(NodeId(2), Stamp::now(leader(2)));
        assert_eq!(contacts.of_quorum(leader(3), &voters), Some(sent));
    }
}
