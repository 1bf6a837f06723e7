//! A Raft group's heartbeats and elections.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt as _;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;

use super::RaftGroup;
use crate::proposal::{Stopped, stopped};

/// The state of a Raft group's election timer.
#[derive(Default)]
pub(super) struct Elections {
    /// Whether the node does not stand for election, since it is drained.
    abstains: AtomicBool,
    /// Whether openraft's timer is on.
    is_enabled: AtomicBool,
}

impl RaftGroup {
    /// Drives this Raft group's timers. Call it every heartbeat interval, always from the same
    /// task.
    ///
    /// On a leader, this call sends the heartbeats. A replica that `is_dormant` starts no election,
    /// since its membership may be outdated.
    pub fn pace_timers(&self, is_dormant: bool) {
        let following = &self.peer_raft.following;
        if self.review_leadership() {
            // If the Raft core's queue is full, skip this round rather than delay other Raft
            // groups.
            let _ = tokio::task::unconstrained(self.raft.trigger().heartbeat()).now_or_never();
        }
        let elects = !is_dormant
            && self.may_stand()
            && !self.elections.abstains.load(Ordering::Relaxed)
            && !following.is_behind_transfer();
        // The switch wakes Raft's core.
        if self.elections.is_enabled.swap(elects, Ordering::Relaxed) != elects {
            self.raft.runtime_config().elect(elects);
        }
    }

    /// Updates the evidence that heartbeats carry, and returns whether this node leads.
    pub(super) fn review_leadership(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let leads = metrics.state == ServerState::Leader;
        if leads {
            let committed = metrics.local_committed;
            let own = committed.filter(|id| id.leader_id == metrics.vote.leader_id);
            let (at, entries) = (self.leading.review(&metrics), own.map(|id| id.index + 1));
            self.peer_raft.following.note_own_quorum(at, entries);
        } else {
            self.leading.end();
        }
        leads
    }

    /// Whether this replica may start an election now.
    pub(super) fn may_stand(&self) -> bool {
        self.peer_raft.may_stand() && !self.peer_raft.backoff.is_paused(self.timings)
    }

    /// Returns the time to allow for one step of an election, judged by this node's last sync.
    pub fn election_step_time(&self) -> Duration {
        self.peer_raft.backoff.step_time()
    }

    /// Starts an election now, unless one is in progress.
    pub async fn ask_for_votes(&self) -> Result<(), Stopped> {
        if !self.may_stand() {
            return Ok(());
        }
        self.raft.trigger().elect(true).await.map_err(stopped)
    }

    /// Sets whether this node starts an election when it hears of no leader, from the next
    /// [`Self::pace_timers`] on.
    pub fn set_elects(&self, elects: bool) {
        self.elections.abstains.store(!elects, Ordering::Relaxed);
    }
}
