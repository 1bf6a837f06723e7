//! A follower's evidence that its leader can commit, and that this node has what is committed. The
//! mere arrival of a heartbeat proves neither (I31, I33).

use std::time::Duration;

use huntlog_ids::NodeId;
use openraft::raft::AppendEntriesRequest;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::options::RaftTimings;
use crate::slow_transfers::SlowTransfers;
use crate::types::TypeConfig;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Heartbeat {
    leader: NodeId,
    arrived: Instant,
    quorum_age: Duration,
    link_stalled: bool,
    /// The number of committed entries; `None` until the leader has committed one of its own, and so
    /// knows all that its predecessors have committed.
    committed: Option<u64>,
}

impl Heartbeat {
    pub(crate) fn new(
        request: &AppendEntriesRequest<TypeConfig>,
        quorum_age_ms: u32,
        link_stalled: bool,
    ) -> Self {
        let leader = request.vote.leader_id;
        let own_commit = request.leader_commit.filter(|id| id.leader_id == leader);
        Self {
            leader: leader.node_id,
            arrived: Instant::now(),
            quorum_age: Duration::from_millis(quorum_age_ms.into()),
            link_stalled,
            committed: own_commit.map(|id| id.index + 1),
        }
    }
}

/// The number of entries that were committed at a time.
#[derive(Debug, Clone, Copy)]
struct Commit {
    entries: u64,
    at: Instant,
}

/// One replica's record of its leaders.
pub(crate) struct Following {
    timings: RaftTimings,
    slow_transfers: SlowTransfers,
    state: Mutex<State>,
    /// The leader that this node cannot call, and asks to give way.
    pub(crate) uncallable: Mutex<Option<NodeId>>,
}

#[derive(Default)]
struct State {
    /// The last heartbeat that renewed the lease.
    accepted: Option<Heartbeat>,
    /// The last contact with a leader that had a quorum.
    contact: Option<Instant>,
    /// The newest known commit. A busy replica may never reach it, since it keeps moving.
    newest: Option<Commit>,
    /// An earlier commit, which stays until it is applied.
    awaited: Option<Commit>,
    /// The time of the newest commit that is applied.
    current_at: Option<Instant>,
    /// The number of applied entries while committed ones are missing, and since when it stands.
    standstill: Option<(u64, Instant)>,
}

impl State {
    fn note_commit(&mut self, entries: Option<u64>, at: Instant) {
        self.newest = entries
            .map(|entries| Commit { entries, at })
            .or(self.newest);
    }

    fn note_applied(&mut self, applied: u64) {
        let reached = [self.awaited, self.newest].into_iter().flatten();
        let reached = reached.filter(|commit| commit.entries <= applied);
        self.current_at = reached.map(|commit| commit.at).max().max(self.current_at);
        self.awaited = self
            .awaited
            .filter(|it| it.entries > applied)
            .or(self.newest);
    }
}

impl Following {
    pub(crate) fn new(timings: RaftTimings, slow_transfers: SlowTransfers) -> Self {
        Self {
            timings,
            slow_transfers,
            state: Mutex::default(),
            uncallable: Mutex::default(),
        }
    }

    fn has_quorum(&self, beat: &Heartbeat) -> bool {
        beat.quorum_age < self.timings.quorum_timeout()
    }

    /// Whether a heartbeat of `leader` has been accepted within `age`.
    pub(crate) fn accepted_within(&self, leader: NodeId, age: Duration) -> bool {
        let accepted = self.state.lock().accepted;
        accepted.is_some_and(|it| it.leader == leader && it.arrived.elapsed() < age)
    }

    /// Whether `beat` must not renew the lease. A leader that cannot commit would otherwise keep
    /// this node from voting for one that can. One heartbeat in each quorum timeout is still
    /// accepted, so that the leader notices when its quorum is back.
    pub(crate) fn declines(&self, beat: &Heartbeat) -> bool {
        (!self.has_quorum(beat) || beat.link_stalled)
            && self.accepted_within(beat.leader, self.timings.quorum_timeout())
            && !planted!(QuorumlessLeaderBeats)
    }

    pub(crate) fn note_accepted(&self, beat: &Heartbeat) {
        self.state.lock().accepted = Some(*beat);
        if self.has_quorum(beat) || planted!(HeartbeatProvesCurrent) {
            let mut state = self.state.lock();
            state.contact = state.contact.max(Some(beat.arrived));
            if let Some(at) = beat.arrived.checked_sub(beat.quorum_age) {
                state.note_commit(beat.committed, at);
            }
        }
    }

    /// Notes that this node itself had a quorum `at` a time, and has `committed` entries.
    pub(crate) fn note_own_quorum(&self, at: Instant, committed: Option<u64>) {
        let mut state = self.state.lock();
        state.contact = state.contact.max(Some(at));
        state.note_commit(committed, at);
    }

    /// Whether a transfer from a working leader is arriving, and may have delayed its heartbeats.
    /// That excuses them for the quorum timeout at most, since the transfer may be another Raft
    /// group's.
    pub(crate) fn is_behind_transfer(&self) -> bool {
        let accepted = self.state.lock().accepted;
        accepted.is_some_and(|beat| {
            beat.arrived.elapsed() + beat.quorum_age < self.timings.quorum_timeout()
                && !beat.link_stalled
                && self.slow_transfers.is_arriving(beat.leader)
        })
    }

    /// Returns the time since the last contact with a leader that had a quorum.
    pub(crate) fn contact_age(&self) -> Option<Duration> {
        let state = self.state.lock();
        let beat = state.accepted.filter(|it| {
            self.has_quorum(it) && it.arrived.elapsed() < self.timings.stall_timeout()
        });
        let bytes = beat.and_then(|it| self.slow_transfers.last_from(it.leader));
        state.contact.max(bytes).map(|at| at.elapsed())
    }

    /// Returns the time since the `applied` entries were last known to be all that is committed.
    pub(crate) fn staleness(&self, applied: u64) -> Option<Duration> {
        let mut state = self.state.lock();
        state.note_applied(applied);
        state.current_at.map(|at| at.elapsed())
    }

    /// Whether committed entries are missing, and `applied` has stood still for the stall timeout.
    /// Only the time counts in which this node `awaits` them, with nothing arriving.
    pub(crate) fn is_stalled(&self, applied: u64, awaits: bool) -> bool {
        let mut state = self.state.lock();
        state.note_applied(applied);
        let lacks = awaits && state.newest.is_some_and(|it| it.entries > applied);
        let standstill = state.standstill.filter(|(then, _)| *then == applied);
        state.standstill = lacks.then(|| standstill.unwrap_or((applied, Instant::now())));
        let since = state.standstill.map(|(_, since)| since.elapsed());
        since > Some(self.timings.stall_timeout()) && !planted!(HeartbeatProvesCurrent)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn following() -> Following {
        let timings = RaftTimings {
            heartbeat_ms: 20,
            election_min_ms: 100,
            election_max_ms: 200,
        };
        Following::new(timings, SlowTransfers::default())
    }

    fn beat(committed: u64, quorum_age: Duration) -> Heartbeat {
        Heartbeat {
            leader: NodeId(2),
            arrived: Instant::now(),
            quorum_age,
            link_stalled: false,
            committed: Some(committed),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_without_a_quorum_is_accepted_once_a_second_and_is_no_contact() {
        let following = following();
        following.note_accepted(&beat(5, Duration::ZERO));
        let mut accepted = 0;
        for _ in 0..100 {
            advance(SECOND / 10).await;
            let beat = beat(5, SECOND);
            if !following.declines(&beat) {
                following.note_accepted(&beat);
                accepted += 1;
            }
        }
        assert_eq!(accepted, 10);
        assert_eq!(following.contact_age(), Some(10 * SECOND));
        assert_eq!(following.staleness(5), Some(10 * SECOND));
    }

    #[tokio::test(start_paused = true)]
    async fn staleness_counts_from_the_newest_commit_that_is_applied() {
        let following = following();
        for committed in [10, 20, 30] {
            following.note_accepted(&beat(committed, Duration::ZERO));
            assert_eq!(following.staleness(9), None);
            advance(SECOND).await;
        }
        assert_eq!(following.staleness(15), Some(3 * SECOND));
        assert_eq!(following.staleness(30), Some(SECOND));
    }

    #[tokio::test(start_paused = true)]
    async fn a_replica_stalls_only_while_it_lacks_commits_and_nothing_moves() {
        let following = following();
        following.note_accepted(&beat(10, Duration::ZERO));
        let cases = [
            (10, true, false),
            (8, false, false),
            (8, true, true),
            (9, true, true),
        ];
        for (applied, awaits, stalls) in cases {
            assert!(!following.is_stalled(applied, awaits));
            advance(4 * SECOND).await;
            assert_eq!(following.is_stalled(applied, awaits), stalls);
        }
    }
}
