//! Whether this replica is current: it has a leader with a quorum, and gets what that leader
//! commits (I33).

use std::sync::atomic::Ordering;
use std::time::Duration;

use huntlog_raft::{NodeId, Obstacle};
use tokio::time::Instant;

use super::state::LeaderState;
use crate::partition::Shortages;
use crate::telemetry::Condition;

impl LeaderState {
    /// Returns whether no leader with a quorum has been heard for too long. If this node leads, the
    /// quorum's silence counts instead. Raft's own state does not show silence: it names the
    /// old leader until another one is elected, which never happens without a quorum.
    pub(crate) fn is_silent(&self) -> bool {
        self.freshness.is_silent.load(Ordering::Relaxed)
    }

    /// Returns for how long this replica has been known not to be current; `None` if it is.
    pub(crate) fn outdated_for(&self) -> Option<Duration> {
        self.freshness
            .outdated_since
            .borrow()
            .map(|at| at.elapsed())
    }

    /// Whether the leader's lease has run out here, but subscriptions are not about to end.
    pub(crate) fn has_just_lost_contact(&self) -> bool {
        let silence = self.raft.leader_contact_age().unwrap_or_default();
        (self.timings.lease()..crate::limits::SUBSCRIBE_LEADERLESS_MAX).contains(&silence)
    }

    /// Whether no entry of the current term is applied yet. Until then, a leader may refuse writes.
    pub(crate) fn is_term_new(&self) -> bool {
        !self.replica.has_applied_term(self.raft.state().vote.term)
    }

    /// Whether an election may still help a request that has `waited` for one. If not, this node may be
    /// cut off, and the caller should try another. A dormant replica hears no leader in any case.
    pub(crate) fn expects_leader(&self, waited: Duration) -> bool {
        let grace = 2 * self.timings.lease();
        let is_cut_off = self.outdated_for() > Some(grace) || self.describe_uncallable().is_some();
        waited < self.quorum.silence_max() + grace && (!is_cut_off || self.replica.is_dormant())
    }

    /// Waits until this replica is known not to be current.
    pub(crate) async fn until_outdated(&self) {
        let mut since = self.freshness.outdated_since.subscribe();
        // The sender is part of this, so the wait cannot fail.
        let _ = since.wait_for(Option::is_some).await;
    }

    /// Returns the greatest possible age of this replica's state; `None` if it has not been current
    /// since the start.
    pub(crate) fn staleness(&self) -> Option<Duration> {
        self.raft.staleness(self.replica.tail().mark().next_index)
    }

    /// Judges whether this replica is current, and whether it can commit if it leads. Returns what
    /// is wrong. Call it several times a second.
    pub(crate) fn review(&self) -> Option<(Condition, String)> {
        let contact = self.raft.leader_contact_age();
        let silence = contact.unwrap_or_else(|| self.freshness.started.elapsed());
        let is_silent = silence > self.quorum.silence_max();
        let applied = self.replica.tail().mark().next_index;
        let behind = self.raft.stalled_behind(applied);

        self.freshness.is_silent.store(is_silent, Ordering::Relaxed);
        let is_outdated = is_silent || behind.is_some();
        if is_outdated != self.outdated_for().is_some() {
            let since = is_outdated.then(Instant::now);
            self.freshness.outdated_since.send_replace(since);
        }

        let own = self.node_id;
        let obstacles = self.raft.obstacles().into_iter();
        let room = &self.replica.budgets.room;
        let describe = |(id, obstacle)| match room.shortages_of(id).and_then(Shortages::exhausted) {
            Some(resource) => format!("node {id} has too little {resource} left for the entries"),
            None => describe(own, id, obstacle),
        };
        let obstacles = Vec::from_iter(obstacles.map(describe));
        if !obstacles.is_empty() {
            let message = format!("leader {own} cannot commit: {}", obstacles.join(", "));
            return Some((Condition::CommitStalled, message));
        }
        if is_silent {
            return Some((Condition::LeaderSilent, self.describe_silence()));
        }
        let stalled = behind.map(|leader| {
            let message = match room.shortages().exhausted() {
                Some(resource) => format!(
                    "node {own} has too little {resource} left for the entries that leader {leader} has committed"
                ),
                None => format!(
                    "node {own} is not getting the entries that leader {leader} has committed: check the link from node {leader}, and the disk of node {own}"
                ),
            };
            (Condition::ReplicaStalled, message)
        });
        stalled.or_else(|| Some((Condition::LeaderSilent, self.describe_uncallable()?)))
    }

    fn describe_silence(&self) -> String {
        let (progress, voters) = (self.raft.progress(), self.raft.state().voters());
        let Some(members) = progress.members else {
            return "the leader has been silent or without a quorum for a while, and no new one has been elected".to_owned();
        };
        let silent = members.into_iter().filter(|(id, member)| {
            let since = member.since_contact;
            voters.contains(id) && since.is_none_or(|it| it > 2 * self.quorum.silence_max())
        });
        let silent = silent.map(|(id, _)| format!("; {}", describe(id, id, Obstacle::Silent)));
        let silent = String::from_iter(silent);
        format!("this node is the leader, but cannot reach a quorum{silent}")
    }
}

pub(super) fn describe(leader: NodeId, voter: NodeId, obstacle: Obstacle) -> String {
    match obstacle {
        Obstacle::Silent => format!("node {voter} does not respond"),
        Obstacle::Link => {
            format!("entries do not cross the link from node {leader} to node {voter}")
        }
        Obstacle::Disk => format!("the disk of node {voter} has not synced the entries"),
    }
}
