//! The time stamps of entries, which define the cluster's time.
//!
//! Applying an entry does not read a clock: a hunt starts and ends by the stamps in the log. A
//! leader's own clock may be wrong, so a stamp stays within a second of the median of the
//! voters' clocks. Without clock readings from a quorum, a new stamp is the last stamp plus the
//! elapsed monotonic time.
//!
//! The log's time never goes back, so a step too far ahead could not be undone. A step above a
//! limit needs an operator's consent. After a smaller one, the log is ahead of the corrected clocks.
//! Its time then advances at half speed until they reach it, so that lockouts still end (I42).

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
        state.partitions.insert(partition);
        state.advance(partition, time_ms, Instant::now());
    }

    /// Returns by how much the log of `partition` is ahead of the clocks, if that is more than their
    /// usual differences explain. Call it regularly: it also records the time that a log has lost.
    pub fn lead(&self, partition: PartitionId) -> Option<Duration> {
        let mut state = self.state.lock();
        let lead_ms = state.review_lead(partition, Instant::now(), wall_clock_ms())?;
        Some(Duration::from_millis(lead_ms)).filter(|lead| *lead > limits::LOG_TIME_LEAD_WARNING)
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
                    let median_ms = state.median_ms(None, Instant::now(), wall_clock_ms());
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

    /// Returns the stamp of an entry that is proposed now. The entry may never be committed, so
    /// only [`Self::note_applied`] records its time.
    pub(in crate::partition) fn stamp(&self, partition: PartitionId) -> Result<Stamp, TimeJump> {
        let state = self.state.lock();
        let last = state.last.get(&partition).copied();
        let (now, wall_ms) = (Instant::now(), wall_clock_ms());
        let time_ms = state.checked(last, now, wall_ms)?;
        Ok(Stamp::new(last, now, time_ms))
    }

    /// Returns a stamp like [`Self::stamp`], but without a limit on the step.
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
        let (state, wall_ms) = (self.state.lock(), wall_clock_ms());
        let newest = state.last.values().max().copied();
        let median = state.median_ms(newest, Instant::now(), wall_ms);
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

/// Returns the least time of the log at `now`: the last stamp plus half of the time elapsed since.
fn at_half_speed(last: Option<LastStamp>, now: Instant) -> Option<LastStamp> {
    let (stamp, at) = last?;
    let gained_ms = (extrapolated(last, now)? - stamp) / 2;
    // The instant is rounded like the stamp, so that frequent calls lose no time.
    Some((stamp + gained_ms, at + Duration::from_millis(2 * gained_ms)))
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
    fn advance(&mut self, partition: PartitionId, time_ms: u64, now: Instant) {
        let least = at_half_speed(self.last.get(&partition).copied(), now);
        // At 0 the log has no time yet.
        if time_ms > least.map_or(0, |(least_ms, _)| least_ms) {
            self.last.insert(partition, (time_ms, now));
        }
    }

    fn review_lead(&mut self, partition: PartitionId, now: Instant, wall_ms: i64) -> Option<u64> {
        let last = self.last.get(&partition).copied();
        let clock_ms = u64::try_from(self.median_ms(last, now, wall_ms)?).unwrap_or(0);
        let (log_ms, at) = at_half_speed(last, now)?;
        let lead_ms = log_ms.checked_sub(clock_ms)?;
        // Without the others' clocks, time would be extrapolated at full speed from the old stamp.
        self.last.insert(partition, (log_ms, at));
        Some(lead_ms)
    }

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
        let bounded = self.median_ms(last, now, wall_ms).map(|median| {
            wall_ms.clamp(
                median.saturating_sub(CLOCK_SKEW_MAX_MS),
                median.saturating_add(CLOCK_SKEW_MAX_MS),
            )
        });
        let least = at_half_speed(last, now).filter(|_| !planted!(LogTimeStandsStill));
        let least_ms = least.map_or(0, |(least_ms, _)| least_ms);
        match bounded {
            Some(bounded) => u64::try_from(bounded).unwrap_or(0).max(least_ms),
            None => extrapolated(last, now).unwrap_or_else(|| u64::try_from(wall_ms).unwrap_or(0)),
        }
    }

    /// Returns the voters' median clock; `None` without fresh clocks of a quorum.
    fn median_ms(&self, last: Option<LastStamp>, now: Instant, wall_ms: i64) -> Option<i64> {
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
        // Of two middle clocks the lower one counts, so that time does not run ahead. But a clock that
        // is well behind the log, and further from it than the other, has probably been set back.
        let (lower, upper) = (clocks[(clocks.len() - 1) / 2], clocks[clocks.len() / 2]);
        let log_ms = i64::try_from(extrapolated(last, now).unwrap_or(0)).unwrap_or(i64::MAX);
        let is_set_back = log_ms.saturating_sub(lower) > 2 * CLOCK_SKEW_MAX_MS
            && log_ms.abs_diff(upper) < log_ms.abs_diff(lower);
        Some(if is_set_back { upper } else { lower })
    }
}

#[cfg(test)]
#[path = "clock_tests.rs"]
mod tests;
