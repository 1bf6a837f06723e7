//! The time stamps of entries, which define the cluster's time.
//!
//! Applying an entry does not read a clock: a hunt starts and ends by the stamps in the log. A
//! leader's own clock may be wrong, so a stamp stays within a second of the median of the
//! voters' clocks. Without clock readings from a quorum, a new stamp is the last stamp plus the
//! elapsed monotonic time.
//!
//! The log's time never goes back, so a step too far ahead could not be undone. A step above a
//! limit needs an operator's consent.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use huntlog_raft::{NodeId, PartitionId};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::limits;

#[expect(clippy::cast_possible_truncation, reason = "a second")]
const CLOCK_SKEW_MAX_MS: i64 = limits::CLOCK_SKEW_MAX.as_millis() as i64;

/// Returns this host's wall clock, in milliseconds since 1970.
pub(crate) fn wall_clock_ms() -> i64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |age| i64::try_from(age.as_millis()).unwrap_or(i64::MAX))
}

/// Error when the clocks are so far ahead of the log's time that catching up needs an
/// operator's consent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the nodes' clocks say {}, and the log's time is {}", time_in_words(*.clock_ms), time_in_words(*.log_ms))]
pub struct TimeJump {
    /// The log's time, in milliseconds since 1970; 0 when it has none.
    pub log_ms: u64,
    /// The nodes' wall-clock time, in milliseconds since 1970.
    pub clock_ms: u64,
}

/// Formats a time of the log as in RFC 3339.
pub(crate) fn time_in_words(time_ms: u64) -> String {
    let time = UNIX_EPOCH.checked_add(Duration::from_millis(time_ms));
    time.map_or_else(
        || format!("{time_ms} ms after 1970"),
        |time| prost_types::Timestamp::from(time).to_string(),
    )
}

/// A stamp for an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::partition) struct Stamp {
    /// The time in milliseconds since 1970.
    pub(in crate::partition) time_ms: u64,
    /// The log's time before this stamp. Set only if the jump is large enough for a warning.
    pub(in crate::partition) from_ms: Option<u64>,
}

/// The clock that stamps this node's entries.
pub struct LogClock {
    state: Mutex<State>,
    /// Notified when voters or their clocks become known.
    learnt: Notify,
}

struct State {
    /// The running partitions, with or without a stamp.
    partitions: BTreeSet<PartitionId>,
    voters: BTreeSet<NodeId>,
    own_id: NodeId,
    /// The other voters' clocks: the reading in milliseconds, and when it was taken.
    /// Differences from this node's clock are not stored, because they would become wrong
    /// when that clock jumps.
    clocks_ms: BTreeMap<NodeId, (i64, Instant)>,
    /// The last stamp of each partition's log. The stamps are kept apart because an operator
    /// approves a time jump for one partition at a time.
    last: BTreeMap<PartitionId, LastStamp>,
}

/// A stamp in milliseconds, and the instant at which it was recorded.
type LastStamp = (u64, Instant);

/// A reading of the clocks, for metrics and readiness.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockSkew {
    /// The time by which this node's clock is ahead of the voters' median.
    pub ahead_ms: i64,
    /// Whether the clocks of a quorum are known.
    pub quorum: bool,
}

impl LogClock {
    pub fn new(own_id: NodeId) -> Self {
        Self {
            state: Mutex::new(State {
                partitions: BTreeSet::new(),
                voters: BTreeSet::new(),
                own_id,
                clocks_ms: BTreeMap::new(),
                last: BTreeMap::new(),
            }),
            learnt: Notify::new(),
        }
    }

    /// Sets the cluster's voters. The median of their clocks bounds the stamps of all partitions.
    pub fn set_voters(&self, voters: BTreeSet<NodeId>) {
        let mut state = self.state.lock();
        let state = &mut *state;
        state.voters = voters;
        state
            .clocks_ms
            .retain(|peer, _| state.voters.contains(peer));
        self.learnt.notify_waiters();
    }

    /// Records a peer's clock: the peer has just responded with `clock_ms`, and the question
    /// and response together took `round_trip`.
    pub fn observe(&self, peer: NodeId, clock_ms: i64, round_trip: Duration) {
        let now_ms = clock_ms.saturating_add(whole_ms(round_trip / 2));
        let reading = (now_ms, Instant::now());
        self.state.lock().clocks_ms.insert(peer, reading);
        self.learnt.notify_waiters();
    }

    /// Makes sure that the stamps of `partition` do not fall behind `time_ms`, the time of
    /// its machine.
    pub fn note_applied(&self, partition: PartitionId, time_ms: u64) {
        let mut state = self.state.lock();
        let now = Instant::now();
        let last = state.last.get(&partition).copied();
        state.partitions.insert(partition);
        // At 0 the log has no time yet.
        if time_ms > 0 && extrapolated(last, now).is_none_or(|at| at < time_ms) {
            state.last.insert(partition, (time_ms, now));
        }
    }

    /// Leaves a stopped partition out of [`Self::too_far_ahead`].
    pub(in crate::partition) fn forget_partition(&self, partition: PartitionId) {
        self.state.lock().partitions.remove(&partition);
    }

    /// Waits until the log has a stamp or a quorum's clocks are known. Before that, a stamp
    /// would rest on this node's own clock alone, which may be wrong. Waits for
    /// [`limits::HELLO_TIMEOUT`] at most.
    pub(in crate::partition) async fn known(&self, partition: PartitionId) {
        let known = async {
            loop {
                let learnt = self.learnt.notified();
                let is_known = {
                    let state = self.state.lock();
                    let median_ms = state.median_ms(Instant::now(), wall_clock_ms());
                    state.last.contains_key(&partition) || median_ms.is_some()
                };
                if is_known {
                    return;
                }
                learnt.await;
            }
        };
        // On a timeout, the log's first stamp comes from this node's own clock.
        let _ = tokio::time::timeout(limits::HELLO_TIMEOUT, known).await;
    }

    /// Returns the stamp that an entry of `partition` would get now, in milliseconds since
    /// 1970.
    ///
    /// # Errors
    /// When the clocks are too far ahead for an entry to be proposed.
    pub fn now_ms(&self, partition: PartitionId) -> Result<u64, TimeJump> {
        let state = self.state.lock();
        let last = state.last.get(&partition).copied();
        state.checked(last, Instant::now(), wall_clock_ms())
    }

    /// Returns the first partition whose log time is too far behind the clocks.
    pub fn too_far_ahead(&self) -> Option<(PartitionId, TimeJump)> {
        let state = self.state.lock();
        let (now, wall_ms) = (Instant::now(), wall_clock_ms());
        state.partitions.iter().find_map(|partition| {
            let last = state.last.get(partition).copied();
            let jump = state.checked(last, now, wall_ms).err()?;
            Some((*partition, jump))
        })
    }

    /// Returns the stamp of an entry that is proposed now.
    pub(in crate::partition) fn stamp(&self, partition: PartitionId) -> Result<Stamp, TimeJump> {
        let mut state = self.state.lock();
        let last = state.last.get(&partition).copied();
        let (now, wall_ms) = (Instant::now(), wall_clock_ms());
        let time_ms = state.checked(last, now, wall_ms)?;
        state.last.insert(partition, (time_ms, now));
        Ok(Stamp::new(last, now, time_ms))
    }

    /// Returns a stamp like [`Self::stamp`], but without a limit on the step. The step is
    /// not recorded here, because the entry may never be committed. [`Self::note_applied`]
    /// records it when the entry is applied.
    ///
    /// # Errors
    /// When the clocks are past `until_ms`.
    pub(in crate::partition) fn accept(
        &self,
        partition: PartitionId,
        until_ms: u64,
    ) -> Result<Stamp, TimeJump> {
        let state = self.state.lock();
        let last = state.last.get(&partition).copied();
        let (now, wall_ms) = (Instant::now(), wall_clock_ms());
        let clock_ms = state.reading(last, now, wall_ms);
        if clock_ms > until_ms {
            let log_ms = extrapolated(last, now).unwrap_or(0);
            return Err(TimeJump { log_ms, clock_ms });
        }
        Ok(Stamp::new(last, now, clock_ms))
    }

    /// Returns the difference between this node's clock and the voters' median.
    pub fn skew(&self) -> ClockSkew {
        let wall_ms = wall_clock_ms();
        let median = self.state.lock().median_ms(Instant::now(), wall_ms);
        ClockSkew {
            ahead_ms: median.map_or(0, |median| wall_ms.saturating_sub(median)),
            quorum: median.is_some(),
        }
    }
}

fn exceeds(step: Duration, from_ms: u64, to_ms: u64) -> bool {
    u128::from(to_ms.saturating_sub(from_ms)) > step.as_millis()
}

/// Converts to milliseconds, rounded down.
fn whole_ms(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

/// Returns the log's time at `now`: the last stamp plus the time elapsed since. `None` if there
/// is no stamp yet.
fn extrapolated(last: Option<LastStamp>, now: Instant) -> Option<u64> {
    let (stamp, at) = last?;
    let elapsed = u64::try_from(now.duration_since(at).as_millis()).unwrap_or(u64::MAX);
    Some(stamp.saturating_add(elapsed))
}

impl Stamp {
    fn new(last: Option<LastStamp>, now: Instant, time_ms: u64) -> Self {
        let told = |log_ms: &u64| exceeds(limits::TIME_STEP_TOLD, *log_ms, time_ms);
        Self {
            time_ms,
            from_ms: extrapolated(last, now).filter(told),
        }
    }
}

impl State {
    /// Returns the time of the clocks, unless that is too far ahead of the log.
    fn checked(
        &self,
        last: Option<LastStamp>,
        now: Instant,
        wall_ms: i64,
    ) -> Result<u64, TimeJump> {
        let clock_ms = self.reading(last, now, wall_ms);
        let before = extrapolated(last, now);
        let too_far = before.is_some_and(|log_ms| exceeds(limits::TIME_STEP_MAX, log_ms, clock_ms));
        let log_ms = before.unwrap_or(0);
        let beyond = log_ms <= limits::LOG_TIME_MAX_MS && clock_ms > limits::LOG_TIME_MAX_MS;
        match too_far || beyond {
            true => Err(TimeJump { log_ms, clock_ms }),
            false => Ok(clock_ms),
        }
    }

    fn reading(&self, last: Option<LastStamp>, now: Instant, wall_ms: i64) -> u64 {
        let bounded = self.median_ms(now, wall_ms).map(|median| {
            wall_ms.clamp(
                median.saturating_sub(CLOCK_SKEW_MAX_MS),
                median.saturating_add(CLOCK_SKEW_MAX_MS),
            )
        });
        match bounded {
            Some(bounded) => u64::try_from(bounded).unwrap_or(0),
            None => extrapolated(last, now).unwrap_or_else(|| u64::try_from(wall_ms).unwrap_or(0)),
        }
    }

    /// Returns the voters' median clock; `None` without fresh clocks of a quorum.
    fn median_ms(&self, now: Instant, wall_ms: i64) -> Option<i64> {
        let fresh = limits::CLOCK_FRESH;
        let mut clocks: Vec<i64> = self
            .voters
            .iter()
            .filter_map(|voter| {
                if *voter == self.own_id {
                    return Some(wall_ms);
                }
                let (clock_ms, at) = self.clocks_ms.get(voter)?;
                let age = now.duration_since(*at);
                (age <= fresh).then(|| clock_ms.saturating_add(whole_ms(age)))
            })
            .collect();
        if clocks.len() <= self.voters.len() / 2 {
            return None;
        }
        clocks.sort_unstable();
        // With an even number of clocks, take the lower median, so that time does not run
        // ahead.
        Some(clocks[(clocks.len() - 1) / 2])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: i64 = 3_600_000;

    const WALL_MS: i64 = 10 * HOUR_MS;

    /// Creates a state in which each peer's clock is the given number of milliseconds ahead of
    /// [`WALL_MS`].
    fn state(own_id: NodeId, ahead: &[(NodeId, i64)]) -> (State, Instant) {
        let now = Instant::now();
        let clock = |(id, ahead): &(NodeId, i64)| (*id, (WALL_MS + ahead, now));
        let state = State {
            partitions: BTreeSet::new(),
            voters: [1, 2, 3].map(NodeId).into(),
            own_id,
            clocks_ms: ahead.iter().map(clock).collect(),
            last: BTreeMap::new(),
        };
        (state, now)
    }

    #[test]
    fn a_leader_an_hour_ahead_stamps_within_a_second_of_the_median() {
        let (state, now) = state(NodeId(1), &[(NodeId(2), -HOUR_MS), (NodeId(3), -HOUR_MS)]);
        let stamp = state.reading(None, now, WALL_MS);
        assert_eq!(stamp, 9 * HOUR_MS as u64 + 1_000);
    }

    #[test]
    fn a_leader_an_hour_behind_does_not_freeze_time() {
        let (state, now) = state(NodeId(1), &[(NodeId(2), HOUR_MS), (NodeId(3), HOUR_MS)]);
        let stamp = state.reading(None, now, WALL_MS);
        assert_eq!(stamp, 11 * HOUR_MS as u64 - 1_000);
    }

    #[test]
    fn one_skewed_peer_clock_has_no_effect() {
        let (state, now) = state(NodeId(1), &[(NodeId(2), HOUR_MS), (NodeId(3), 5)]);
        assert_eq!(state.reading(None, now, WALL_MS), 10 * HOUR_MS as u64);
    }

    #[test]
    fn a_local_clock_jump_moves_a_stamp_by_at_most_a_second() {
        let (state, now) = state(NodeId(1), &[(NodeId(2), 0), (NodeId(3), 0)]);
        let later = now + Duration::from_millis(250);
        for jump in [HOUR_MS, -HOUR_MS] {
            let stamp = state.reading(None, later, WALL_MS + 250 + jump);
            let expected = WALL_MS + 250 + jump.clamp(-1_000, 1_000);
            assert_eq!(stamp, expected as u64);
        }
    }

    #[test]
    fn without_a_clock_quorum_time_advances_by_the_elapsed_time() {
        let (state, now) = state(NodeId(1), &[]);
        let later = now + Duration::from_millis(250);
        assert_eq!(state.reading(Some((5_000, now)), later, WALL_MS), 5_250);
    }

    #[test]
    fn stale_clock_readings_are_ignored() {
        let (state, now) = state(NodeId(1), &[(NodeId(2), -HOUR_MS), (NodeId(3), -HOUR_MS)]);
        let later = now + limits::CLOCK_FRESH + Duration::from_millis(1);
        assert_eq!(state.reading(Some((7, later)), later, WALL_MS), 7);
    }

    const DAY_MS: i64 = 24 * HOUR_MS;

    /// Returns the stamp of an entry `days` after the last one, when all clocks are right.
    fn after(days: i64) -> Result<Stamp, TimeJump> {
        let (state, now) = state(
            NodeId(1),
            &[(NodeId(2), days * DAY_MS), (NodeId(3), days * DAY_MS)],
        );
        let last = Some((WALL_MS as u64, now));
        let time_ms = state.checked(last, now, WALL_MS + days * DAY_MS)?;
        Ok(Stamp::new(last, now, time_ms))
    }

    #[test]
    fn a_large_time_step_is_reported_and_an_excessive_one_refused() {
        let stamp = |days, from_ms| Stamp {
            time_ms: (WALL_MS + days * DAY_MS) as u64,
            from_ms,
        };
        let last = Some(WALL_MS as u64);
        assert_eq!(after(1), Ok(stamp(1, None)));
        assert_eq!(after(31), Ok(stamp(31, last)));
        assert_eq!(after(400), Ok(stamp(400, last)));
        let refused = after(401).expect_err("too far");
        assert_eq!(
            refused.to_string(),
            "the nodes' clocks say 1971-02-06T10:00:00Z, and the log's time is 1970-01-01T10:00:00Z"
        );
        // Before the log's first stamp, any time up to `LOG_TIME_MAX_MS` is accepted.
        let (mut state, now) = state(NodeId(1), &[(NodeId(2), 0), (NodeId(3), 0)]);
        assert_eq!(state.checked(None, now, WALL_MS), Ok(WALL_MS as u64));
        let late_ms = limits::LOG_TIME_MAX_MS + 1;
        state.voters = [NodeId(1)].into();
        let refused = state.checked(None, now, late_ms as i64);
        assert_eq!(
            refused,
            Err(TimeJump {
                log_ms: 0,
                clock_ms: late_ms
            })
        );
        let before = Some((late_ms - 1, now));
        assert!(state.checked(before, now, late_ms as i64).is_err());
        let beyond = Some((late_ms, now));
        assert_eq!(
            state.checked(beyond, now, late_ms as i64 + 1),
            Ok(late_ms + 1)
        );
    }

    #[test]
    fn an_accepted_time_takes_effect_once_its_entry_is_applied() {
        const LOG: PartitionId = PartitionId(0);
        const OTHER: PartitionId = PartitionId(1);
        let clock = LogClock::new(NodeId(1));
        let log_ms = wall_clock_ms();
        clock.note_applied(LOG, log_ms as u64);
        clock.note_applied(OTHER, log_ms as u64);
        clock.set_voters([NodeId(7)].into());
        clock.observe(NodeId(7), log_ms + 800 * DAY_MS, Duration::ZERO);
        let until_ms = |days: i64| (log_ms + days * DAY_MS) as u64;
        assert!(clock.accept(LOG, until_ms(700)).is_err());
        let accepted = clock
            .accept(LOG, until_ms(801))
            .expect("the clocks are before it");
        assert!(
            clock.now_ms(LOG).is_err(),
            "its entry may never be committed"
        );
        clock.note_applied(LOG, accepted.time_ms);
        assert!(clock.now_ms(LOG).expect("no step") >= accepted.time_ms);
        assert!(clock.now_ms(OTHER).is_err(), "it was accepted for one log");
        assert_eq!(clock.too_far_ahead().map(|(id, _)| id), Some(OTHER));
        clock.forget_partition(OTHER);
        assert_eq!(clock.too_far_ahead(), None);
    }

    /// Time that passes without writes on a running node is not a jump.
    #[test]
    fn a_long_idle_period_is_not_a_time_jump() {
        let (mut state, now) = state(NodeId(1), &[]);
        state.voters = [NodeId(1)].into();
        let last = Some((WALL_MS as u64, now));
        let silence = limits::TIME_STEP_MAX * 2;
        let wall_ms = WALL_MS + whole_ms(silence);
        let stamp = state.checked(last, now + silence, wall_ms);
        assert_eq!(stamp, Ok(wall_ms as u64));
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_log_waits_for_the_clocks_of_others() {
        let clock = LogClock::new(NodeId(1));
        clock.set_voters([1, 2, 3].map(NodeId).into());
        let others = async {
            tokio::task::yield_now().await;
            clock.observe(NodeId(2), 5 * HOUR_MS, Duration::ZERO);
        };
        let asked = tokio::time::Instant::now();
        tokio::join!(clock.known(PartitionId(0)), others);
        assert_eq!(asked.elapsed(), Duration::ZERO);
        let first_ms = clock.now_ms(PartitionId(0)).expect("the first");
        assert!(
            first_ms < 6 * HOUR_MS as u64,
            "by the earlier of two clocks"
        );
        LogClock::new(NodeId(1)).known(PartitionId(0)).await;
        assert_eq!(asked.elapsed(), limits::HELLO_TIMEOUT);
    }
}
