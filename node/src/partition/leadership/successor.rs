//! The one rule for who leads next, in a transfer of any kind and in the order of an election.
//!
//! The best successor is the voter that responds, then can lead, then has room, then is in service,
//! and then keeps up. A leader that has to go takes the best there is, so an unfit node is the last
//! resort. A transfer that is only an improvement needs a node with all of these.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use huntlog_proto::peer::HelloResponse;
use huntlog_raft::{MemberProgress, NodeId};
use huntlog_validation::room::Shortage;

use super::priority::election_priority;
use super::state::LeaderState;
use crate::limits;
use crate::partition::Report;
use crate::partition::error::AdminError;

/// A node's own account of how well it could lead. The fields are in the order of their importance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Fitness {
    /// False if the node has failed, or its disk hangs.
    pub(crate) can_lead: bool,
    pub(crate) has_room: bool,
    /// False while the node is drained.
    pub(crate) is_in_service: bool,
}

impl Fitness {
    const BEST: Self = Self {
        can_lead: true,
        has_room: true,
        is_in_service: true,
    };

    fn of(response: &HelloResponse) -> Self {
        let room = Report::from_proto(response.room.as_ref());
        Self {
            can_lead: !response.cannot_lead,
            has_room: room.shortages.worst() < Some(Shortage::Full),
            is_in_service: !response.draining,
        }
    }

    /// Whether the node stands for election in its turn. One without room does, since all may lack it.
    pub(crate) fn is_candidate(self) -> bool {
        self.can_lead && self.is_in_service
    }
}

fn responds(member: &MemberProgress) -> bool {
    let silence = member.since_contact;
    silence.is_some_and(|silence| silence < limits::PEER_CONNECT_TIMEOUT)
}

impl LeaderState {
    /// Records the fitness that another node has reported.
    pub(crate) fn note_fitness(&self, response: &HelloResponse) {
        let node = NodeId(response.node_id);
        self.reported.lock().insert(node, Fitness::of(response));
    }

    /// Returns the fitness of `node`. A node that has not reported yet counts as fit.
    pub(crate) fn fitness_of(&self, node: NodeId) -> Fitness {
        if node != self.node_id {
            let reported = self.reported.lock().get(&node).copied();
            return reported.unwrap_or(Fitness::BEST);
        }
        let shortages = self.replica.budgets.room.shortages();
        Fitness {
            can_lead: self.health.can_lead(),
            has_room: shortages.worst() < Some(Shortage::Full),
            is_in_service: !self.is_drained(),
        }
    }

    /// Whether nothing speaks against `node` as this leader's successor. A transfer deposes the leader
    /// even if `node` is not elected.
    pub(crate) fn is_fit_successor(&self, node: NodeId) -> bool {
        let is_voter = self.raft.state().members().voters_to_be.contains(&node);
        is_voter && self.fitness_of(node) == Fitness::BEST && self.keeps_up(node)
    }

    /// Returns the voters that respond to this leader, and are fitter than it.
    pub(super) fn fitter_voters(&self) -> BTreeSet<NodeId> {
        let own = self.fitness_of(self.node_id);
        let members = self.raft.progress().members.unwrap_or_default();
        let mut voters = self.raft.state().voters();
        voters.retain(|id| members.get(id).is_some_and(responds) && self.fitness_of(*id) > own);
        voters
    }

    /// Chooses the best of `candidates` to lead instead of this node.
    pub(super) fn successor(&self, candidates: &BTreeSet<NodeId>) -> Result<NodeId, AdminError> {
        let members = self.raft.progress().members;
        let members = members.ok_or(AdminError::NotLeader(self.partition))?;
        let voters = self.raft.state().voters();
        // Several partitions take their successors in different orders, which spreads them.
        let turn = |id| {
            (self.total.is_several() && self.keeps_up(id))
                .then(|| Reverse(election_priority(self.partition, &voters, id)))
        };
        let merit = |id: NodeId, member: &MemberProgress| {
            let fitness = self.fitness_of(id);
            (responds(member), fitness, turn(id), member.matched)
        };
        members
            .iter()
            .filter(|(id, _)| **id != self.node_id && candidates.contains(id))
            .max_by_key(|(id, member)| merit(**id, member))
            .map(|(id, _)| *id)
            .ok_or(AdminError::NoOtherVoter)
    }

    /// Returns the voters that ask for votes once the leader `lost` is gone, in the order of their turns.
    pub(super) fn candidates_after(&self, lost: NodeId) -> Vec<NodeId> {
        let voters = self.raft.state().voters();
        let mut candidates = Vec::from_iter(voters.iter().copied());
        candidates.retain(|id| *id != lost && self.fitness_of(*id).is_candidate());
        candidates.sort_by_cached_key(|id| {
            let turn = election_priority(self.partition, &voters, *id);
            (Reverse(self.fitness_of(*id)), turn)
        });
        candidates
    }

    /// Whether `node` has responded to this leader within its lease, and lacks few entries.
    pub(crate) fn keeps_up(&self, node: NodeId) -> bool {
        let progress = self.raft.progress();
        let lease = self.timings.lease();
        let members = progress.members.as_ref();
        let member = members.and_then(|members| members.get(&node));
        member.is_some_and(|member| {
            let reach = member
                .matched
                .map(|id| id.index + limits::SUCCESSOR_LAG_ENTRIES_MAX);
            reach >= progress.last_log_index
                && member.since_contact.is_some_and(|since| since < lease)
        })
    }
}
