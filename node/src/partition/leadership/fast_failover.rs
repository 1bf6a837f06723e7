//! Fast failover: a follower whose connection to the leader breaks does not wait for the election
//! timer.
//!
//! When a leader's process ends, its connections break at once, and its port refuses new ones. If a
//! quorum finds it so, the election begins at once. Otherwise a broken connection is only a hint:
//! the follower asks for votes when the lease expires, and a leader that still reaches a quorum
//! keeps leading. When no connection breaks, as in a network partition, the timer works as usual.

use std::convert::Infallible;
use std::time::Duration;

use huntlog_raft::{Ballot, RaftTimings};
use tokio::time::Instant;

use super::state::LeaderState;

/// Timings of a follower's requests for votes after a connection has broken.
#[derive(Debug, Clone, Copy)]
struct SuccessionTimings {
    /// The length of the leader's lease, as its followers count it.
    lease: Duration,
    /// The time between the requests of two candidates, so that they do not split the vote.
    /// One heartbeat interval is enough: if the network is fast enough for heartbeats, an
    /// election takes no longer than that.
    turn: Duration,
}

impl From<RaftTimings> for SuccessionTimings {
    fn from(timings: RaftTimings) -> Self {
        Self {
            lease: timings.lease(),
            turn: Duration::from_millis(timings.heartbeat_ms),
        }
    }
}

impl SuccessionTimings {
    /// Returns how long a candidate waits for its turn, if `others` candidates go first. The extra
    /// quarter of `turn` lets a dying process close its port, and lets the lease also expire on
    /// nodes that received the last heartbeat a little later.
    fn stagger(self, others: usize) -> Duration {
        self.turn / 4 + self.turns(others)
    }

    /// Returns how long after its last contact with the leader that candidate asks for votes.
    fn due(self, others: usize) -> Duration {
        self.lease + self.stagger(others)
    }

    /// Returns the interval between one candidate's requests for votes: one turn for each of
    /// the `candidates`. A lone candidate waits two turns, to leave time for responses.
    fn round(self, candidates: usize) -> Duration {
        self.turns(candidates.max(2))
    }

    fn turns(self, count: usize) -> Duration {
        self.turn
            .saturating_mul(u32::try_from(count).unwrap_or(u32::MAX))
    }
}

impl LeaderState {
    /// Asks for votes whenever the leader's connection breaks, unless the leader reconnects in
    /// time. Returns when Raft stops.
    pub(crate) async fn succeed_leaders(&self) {
        let mut raft = self.raft.watch();
        let raft_ended = async { while raft.changed().await.is_ok() {} };
        tokio::select! {
            () = raft_ended => {}
            never = self.watch_leader_connections() => match never {},
        }
    }

    async fn watch_leader_connections(&self) -> Infallible {
        const OWN_SENDER: &str = "the sender is this partition's own";
        let mut leader = self.raft.peer_raft().leader_connection();
        loop {
            let heard_on = leader.borrow_and_update().clone();
            if let Some(mut connection) = heard_on {
                tokio::select! {
                    // Nothing is sent on `end`. The channel closes when the connection breaks.
                    _ = connection.end.changed() => {
                        let (lost, mut raft) = (connection.vote, self.raft.watch());
                        tokio::select! {
                            () = self.succeed_dead(lost) => {}
                            () = self.succeed(lost) => {}
                            // The next leader can die too, within the old one's lease.
                            _ = raft.wait_for(|it| (it.vote > lost).then_some(())) => {}
                        }
                    }
                    changed = leader.changed() => {
                        changed.expect(OWN_SENDER);
                        continue;
                    }
                }
            }
            // Wait until a new leader connects, or the same leader reconnects.
            leader.changed().await.expect(OWN_SENDER);
        }
    }

    /// Checks once in each round of the lease whether a quorum finds the port of `lost` closed.
    /// Returns only once this node has begun an election for that reason.
    async fn succeed_dead(&self, lost: Ballot) {
        let timings = SuccessionTimings::from(self.timings);
        let (broke, (others, candidates)) = (Instant::now(), self.rank(&lost));
        tokio::time::sleep(timings.stagger(others)).await;
        while broke.elapsed() < timings.lease && self.may_succeed(&lost) {
            let next = Instant::now() + timings.round(candidates);
            if let Ok(true) = self.raft.succeed_dead_leader(&lost).await {
                self.metrics.replica.successions_begun.inc();
                return;
            }
            tokio::time::sleep_until(next).await;
        }
        std::future::pending().await
    }

    /// Asks for votes repeatedly, until this node's vote changes or the old leader is heard
    /// again. `lost` is the ballot that elected the old leader. Without a quorum the rounds go
    /// on for ever, as ordinary elections would. Each round postpones the election timer.
    async fn succeed(&self, lost: Ballot) {
        let timings = SuccessionTimings::from(self.timings);
        let broke = Instant::now();
        let mut begun = false;
        while self.may_succeed(&lost) {
            let (others, candidates) = self.rank(&lost);
            let due = timings.due(others);
            let Some(silence) = self.raft.lease_age() else {
                return;
            };
            if silence < due {
                if broke.elapsed() >= due {
                    return;
                }
                tokio::time::sleep(due - silence).await;
                continue;
            }
            if !std::mem::replace(&mut begun, true) {
                self.metrics.replica.successions_begun.inc();
                tracing::info!(
                    partition = self.partition.0,
                    leader = lost.node_id.0,
                    silent_ms = silence.as_millis(),
                    "the leader's connection broke and its lease has expired: asking for votes"
                );
            }
            if self.raft.ask_for_votes().await.is_err() {
                return;
            }
            tokio::time::sleep(timings.round(candidates)).await;
        }
    }

    /// Returns whether this node is a voter that may lead, and its newest vote is still `leader`.
    fn may_succeed(&self, leader: &Ballot) -> bool {
        let state = self.raft.state();
        let follows = state.vote == *leader && state.voters().contains(&self.node_id);
        follows && self.is_candidate() && !self.replica.is_dormant()
    }

    /// Returns how many candidates ask for votes before this node, and how many there are. `lost`
    /// is the ballot that elected the old leader.
    fn rank(&self, lost: &Ballot) -> (usize, usize) {
        let candidates = self.candidates_after(lost.node_id);
        let before = candidates.iter().take_while(|id| **id != self.node_id);
        (before.count(), candidates.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMINGS: RaftTimings = RaftTimings {
        heartbeat_ms: 40,
        election_min_ms: 150,
        election_max_ms: 300,
    };

    /// Two candidates that ask at once split the vote, and an attempt within the lease is
    /// wasted.
    #[test]
    fn candidates_campaign_in_turn_after_the_lease_expires() {
        let timings = SuccessionTimings::from(TIMINGS);
        let due = |others| timings.due(others).as_millis();
        assert_eq!([due(0), due(1), due(2)], [310, 350, 390]);
    }

    #[test]
    fn a_candidate_retries_only_after_all_others_have_tried() {
        let timings = SuccessionTimings::from(TIMINGS);
        let attempts = |rank| {
            let first = timings.due(rank);
            [first, first + timings.round(4)].map(|at| at.as_millis())
        };
        let of_four: Vec<_> = (0..4).map(attempts).collect();
        assert_eq!(of_four, [[310, 470], [350, 510], [390, 550], [430, 590]]);
        assert_eq!(timings.round(1), timings.round(2));
    }
}
