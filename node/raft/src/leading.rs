//! A leader's evidence that it can commit, which it passes on in its heartbeats.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use huntlog_ids::NodeId;
use huntlog_proto::peer;
use openraft::RaftMetrics;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::contacts::Contacts;
use crate::options::RaftTimings;
use crate::types::{LeaderId, LogId, TypeConfig};

/// The reason why a voter does not get the entries that its leader needs to commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle {
    /// The voter does not respond.
    Silent,
    /// The voter responds to heartbeats, but the entries do not reach it.
    Link,
    /// The voter has entries that its disk has not synced.
    Disk,
}

/// One replica's record of its own leadership.
pub(crate) struct Leading {
    timings: RaftTimings,
    contacts: Arc<Contacts>,
    state: Mutex<Option<State>>,
}

struct State {
    leader: LeaderId,
    /// The last time that a quorum followed this leader; at first, the time of its election.
    quorum_at: Instant,
    committed: Option<LogId>,
    /// The last time that the commit index moved, or had nothing to move over.
    moved_at: Instant,
    obstacles: BTreeMap<NodeId, Obstacle>,
}

impl Leading {
    pub(crate) fn new(timings: RaftTimings, contacts: Arc<Contacts>) -> Self {
        Self {
            timings,
            contacts,
            state: Mutex::default(),
        }
    }

    /// Updates the record from a leader's `metrics`, and returns the last time that it had a quorum.
    pub(crate) fn review(&self, metrics: &RaftMetrics<TypeConfig>) -> Instant {
        let (leader, now) = (metrics.vote.leader_id, Instant::now());
        let mut state = self.state.lock();
        state.take_if(|it| it.leader != leader);
        let state = state.get_or_insert_with(|| State {
            leader,
            quorum_at: now,
            committed: None,
            moved_at: now,
            obstacles: BTreeMap::new(),
        });
        let membership = metrics.membership_config.membership();
        if let Some(sent) = self.contacts.of_quorum(leader, membership) {
            state.quorum_at = sent.at;
        }
        let committed = metrics.local_committed;
        if committed != state.committed || committed.map(|id| id.index) >= metrics.last_log_index {
            (state.committed, state.moved_at) = (committed, now);
        }
        // A leader without a quorum reports that instead: another one may be committing.
        let timeout = self.timings.stall_timeout();
        state.obstacles = match now - state.moved_at > timeout && now - state.quorum_at < timeout {
            true => self.find_obstacles(metrics),
            false => BTreeMap::new(),
        };
        state.quorum_at
    }

    /// Ends the record, since this node does not lead.
    pub(crate) fn end(&self) {
        *self.state.lock() = None;
    }

    /// Returns why the member `id` makes no progress; `None` if it does, or responds and lacks nothing.
    pub(crate) fn obstacle_of(
        &self,
        metrics: &RaftMetrics<TypeConfig>,
        id: NodeId,
    ) -> Option<Obstacle> {
        let (timeout, intake) = (self.timings.stall_timeout(), self.contacts.intake(id));
        let sent = self.contacts.of_node(metrics.vote.leader_id, id);
        if intake.advanced_within(timeout) {
            None
        } else if sent.is_none_or(|sent| sent.age() > timeout) {
            Some(Obstacle::Silent)
        } else if !lacks_entries(metrics, id) {
            None
        } else if id == metrics.id || intake.syncing_within(timeout) {
            Some(Obstacle::Disk)
        } else {
            Some(Obstacle::Link)
        }
    }

    /// Returns the voters that lack entries and make no progress, unless the others are a quorum.
    fn find_obstacles(&self, metrics: &RaftMetrics<TypeConfig>) -> BTreeMap<NodeId, Obstacle> {
        let obstacle = |id| {
            let obstacle = self.obstacle_of(metrics, id)?;
            lacks_entries(metrics, id).then_some((id, obstacle))
        };
        let membership = metrics.membership_config.membership();
        let obstacles = BTreeMap::from_iter(membership.voter_ids().filter_map(obstacle));
        let is_blocked = |voters: &BTreeSet<NodeId>| {
            2 * voters
                .iter()
                .filter(|id| obstacles.contains_key(id))
                .count()
                >= voters.len()
        };
        match membership.get_joint_config().iter().any(is_blocked) {
            true => obstacles,
            false => BTreeMap::new(),
        }
    }

    pub(crate) fn obstacles(&self) -> BTreeMap<NodeId, Obstacle> {
        let state = self.state.lock();
        state
            .as_ref()
            .map(|it| it.obstacles.clone())
            .unwrap_or_default()
    }

    /// Adds to the heartbeat of `leader` what `target` needs to judge it.
    pub(crate) fn describe(
        &self,
        leader: LeaderId,
        target: NodeId,
        beat: &mut peer::AppendEntriesRequest,
    ) {
        if let Some(state) = self.state.lock().as_ref().filter(|it| it.leader == leader) {
            let age_ms = state.quorum_at.elapsed().as_millis();
            beat.quorum_age_ms = u32::try_from(age_ms).unwrap_or(u32::MAX);
            beat.link_stalled = state.obstacles.get(&target) == Some(&Obstacle::Link);
        }
    }
}

pub(crate) fn lacks_entries(metrics: &RaftMetrics<TypeConfig>, id: NodeId) -> bool {
    let matched = metrics.replication.as_ref().and_then(|all| all.get(&id));
    matched.is_some_and(|matched| matched.map(|id| id.index) < metrics.last_log_index)
}
