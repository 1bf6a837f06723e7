//! A leader's evidence of which members make no progress, and for how long.

use std::collections::BTreeMap;

use huntlog_proto::peer;
use huntlog_raft::{NodeId, Obstacle};

use super::freshness::describe;
use super::state::{LeaderState, Stalls};
use crate::limits;

impl LeaderState {
    /// Counts one round of hellos. Rounds count only while the cluster `has_quorum`, and this leader
    /// has its own: a node that is cut off or paused must not take the others for stalled (I30).
    pub(crate) fn count_stalls(&self, has_quorum: bool) {
        let (progress, mut stalls) = (self.raft.progress(), self.stalls.lock());
        let counts = has_quorum && self.quorum.holds();
        let others = progress.members.into_iter().flat_map(BTreeMap::into_keys);
        let rounds = others.filter(|id| *id != self.node_id).filter_map(|id| {
            let before = stalls.rounds.get(&id).filter(|_| counts);
            let rounds = before.map_or(0, |(rounds, _)| rounds.saturating_add(1));
            Some((id, (rounds, self.raft.obstacle_of(id)?)))
        });
        *stalls = Stalls {
            rounds: rounds.collect(),
            last_log_index: progress.last_log_index,
        };
    }

    /// Returns the members that make no progress, if this node leads.
    pub(crate) fn stalls(&self) -> Vec<peer::Stall> {
        let stall = |(id, (rounds, obstacle)): (&NodeId, &(u32, Obstacle))| {
            let lasted = limits::CLOCK_EXCHANGE_INTERVAL * *rounds;
            peer::Stall {
                partition: self.partition.0,
                node_id: id.0,
                duration_ms: u64::try_from(lasted.as_millis()).unwrap_or(u64::MAX),
                cause: match obstacle {
                    Obstacle::Silent => {
                        format!("node {id} does not respond to node {}", self.node_id)
                    }
                    _ => describe(self.node_id, *id, *obstacle),
                },
            }
        };
        self.stalls.lock().rounds.iter().map(stall).collect()
    }

    /// Returns whether `node` lacks few entries, or only those since the last round. Under load, a
    /// distant member always lacks more than a few.
    pub(crate) fn has_caught_up(&self, node: NodeId) -> bool {
        let members = self.raft.progress().members.unwrap_or_default();
        let matched = members.get(&node).and_then(|it| it.matched);
        let mark = self.stalls.lock().last_log_index;
        self.keeps_up(node) || matched.zip(mark).is_some_and(|(it, mark)| it.index >= mark)
    }

    /// Returns whether a learner is catching up, and makes progress.
    pub(crate) fn sends_copy(&self) -> bool {
        let members = self.raft.state().members();
        let mut learners = members
            .nodes
            .keys()
            .filter(|id| !members.voters.contains(id));
        learners.any(|id| !self.has_caught_up(*id) && !self.stalls.lock().rounds.contains_key(id))
    }
}
