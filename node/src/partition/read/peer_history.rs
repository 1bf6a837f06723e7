//! Tracks how far back each other member's history reaches.
//!
//! A node can lack events that other nodes still have: it may have joined through a snapshot,
//! or its retention may have deleted more. So nodes tell each other the earliest offset that
//! they can read.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use huntlog_raft::{MemberNode, NodeId};

use crate::limits;

/// A member's last response.
#[derive(Debug, Clone, Copy)]
struct LastResponse {
    earliest_offset: u64,
    at: Instant,
}

/// The earliest offset of each other node that has responded. An earliest offset only rises,
/// so an old response still shows which events a node lacks.
#[derive(Debug, Default)]
pub(in crate::partition) struct PeerHistory {
    known: BTreeMap<NodeId, LastResponse>,
    /// The members that have missed the last round of hellos.
    pub(in crate::partition) absent: BTreeSet<NodeId>,
}

/// The result of looking for a member that has events which this node lacks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum HistoryElsewhere {
    /// Another member has the events.
    At { id: NodeId, node: MemberNode },
    /// No member has the events.
    Nowhere {
        /// The earliest offset that any other member has; `None` when there are no others.
        earliest: Option<u64>,
    },
    /// Only members that do not respond may have the events.
    Unreachable {
        /// The earliest offset that any other responding member has.
        earliest: Option<u64>,
    },
    /// Not every member has responded yet.
    Unknown,
}

impl PeerHistory {
    /// Records that the events from `earliest_offset` on can be read from `id`.
    pub(in crate::partition) fn note(&mut self, id: NodeId, earliest_offset: u64, at: Instant) {
        let known = LastResponse {
            earliest_offset,
            at,
        };
        self.known.insert(id, known);
        self.absent.remove(&id);
    }

    /// Whether `id` has not responded lately.
    pub(in crate::partition) fn is_silent(&self, id: NodeId, now: Instant) -> bool {
        let is_old = |known: &LastResponse| now - known.at > limits::PLACEMENT_SILENCE_MAX;
        self.known.get(&id).is_none_or(is_old)
    }

    /// Finds a member that has the events from `offset` on. Prefers the member that responded
    /// most recently.
    pub(in crate::partition) fn find_holder(
        &self,
        offset: u64,
        others: &BTreeMap<NodeId, MemberNode>,
    ) -> HistoryElsewhere {
        let responding = others.iter().filter(|(id, _)| !self.absent.contains(id));
        let holder = responding
            .clone()
            .filter_map(|(id, node)| Some((id, node, self.known.get(id)?)))
            .filter(|(_, _, known)| known.earliest_offset <= offset)
            .max_by_key(|(_, _, known)| known.at);
        if let Some((id, node, _)) = holder {
            return HistoryElsewhere::At {
                id: *id,
                node: node.clone(),
            };
        }
        // `None` sorts first, so one member that has never reported makes a minimum unknown.
        let earliest_of = |id| self.known.get(id).map(|known| known.earliest_offset);
        let of_responding = responding.map(|(id, _)| earliest_of(id)).min();
        match others.keys().map(earliest_of).min() {
            _ if of_responding == Some(None) => HistoryElsewhere::Unknown,
            Some(of_all) if of_all <= Some(offset) => HistoryElsewhere::Unreachable {
                earliest: of_responding.flatten(),
            },
            of_all => HistoryElsewhere::Nowhere {
                earliest: of_all.flatten(),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(id: NodeId) -> MemberNode {
        MemberNode {
            client_address: format!("node{id}:7650"),
            ..MemberNode::default()
        }
    }

    fn others(ids: &[NodeId]) -> BTreeMap<NodeId, MemberNode> {
        ids.iter().map(|id| (*id, node(*id))).collect()
    }

    fn at(id: NodeId) -> HistoryElsewhere {
        HistoryElsewhere::At { id, node: node(id) }
    }

    #[test]
    fn find_holder_picks_the_most_recently_seen_peer_with_the_history() {
        let start = Instant::now();
        let later = |seconds| start + std::time::Duration::from_secs(seconds);
        let mut peer_history = PeerHistory::default();
        peer_history.note(NodeId(1), 0, start);
        peer_history.note(NodeId(2), 100, later(8));
        peer_history.note(NodeId(3), 50, later(5));
        let members = others(&[NodeId(1), NodeId(2), NodeId(3)]);
        assert_eq!(peer_history.find_holder(10, &members), at(NodeId(1)));
        assert_eq!(peer_history.find_holder(60, &members), at(NodeId(3)));
        assert_eq!(peer_history.find_holder(100, &members), at(NodeId(2)));
        // A node that is no longer a member is not asked.
        let left = others(&[NodeId(2), NodeId(3)]);
        let nowhere = HistoryElsewhere::Nowhere { earliest: Some(50) };
        assert_eq!(peer_history.find_holder(10, &left), nowhere);
    }

    #[test]
    fn an_absent_member_is_no_holder_but_its_events_are_not_lost() {
        let (mut history, members) = (PeerHistory::default(), others(&[NodeId(2), NodeId(3)]));
        history.absent = [NodeId(3)].into();
        assert_eq!(history.find_holder(0, &members), HistoryElsewhere::Unknown);
        history.note(NodeId(2), 100, Instant::now());
        let unreachable = HistoryElsewhere::Unreachable {
            earliest: Some(100),
        };
        assert_eq!(history.find_holder(0, &members), unreachable);

        history.note(NodeId(3), 50, Instant::now());
        assert_eq!(history.find_holder(50, &members), at(NodeId(3)));
        history.absent = [NodeId(3)].into();
        let nowhere = HistoryElsewhere::Nowhere { earliest: Some(50) };
        assert_eq!(history.find_holder(49, &members), nowhere);
        assert_eq!(history.find_holder(50, &members), unreachable);
        assert_eq!(history.find_holder(100, &members), at(NodeId(2)));
    }

    #[test]
    fn history_is_unknown_until_every_member_has_reported() {
        let mut peer_history = PeerHistory::default();
        peer_history.note(NodeId(2), 100, Instant::now());
        assert_eq!(
            peer_history.find_holder(10, &others(&[NodeId(2), NodeId(3)])),
            HistoryElsewhere::Unknown
        );
        peer_history.note(NodeId(3), 70, Instant::now());
        let nowhere = HistoryElsewhere::Nowhere { earliest: Some(70) };
        assert_eq!(
            peer_history.find_holder(10, &others(&[NodeId(2), NodeId(3)])),
            nowhere
        );
        let alone = HistoryElsewhere::Nowhere { earliest: None };
        assert_eq!(peer_history.find_holder(10, &others(&[])), alone);
    }
}
