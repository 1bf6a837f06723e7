//! The time stamps of entries, which define the cluster's time.
//!
//! Applying an entry does not read a clock: a hunt starts and ends by the stamps in the log. A
//! leader's own clock may be wrong, so a stamp stays within a second of the median of the
//! voters' clocks. While that median is unknown, nothing is stamped (I49). A clock enters the median
//! without its unconfirmed steps (I52).
//!
//! The log's time never goes back, so a step too far ahead could not be undone. A step above a
//! limit needs an operator's consent. After a smaller one, the log is ahead of the corrected clocks.
//! Its time then advances at half speed until they reach it, so that lockouts still end (I42).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use huntlog_proto::peer::HelloResponse;
use huntlog_raft::{NodeId, PartitionId};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::own_clock::{ClockRecord, HostTime, OwnClock};
use super::voter_clocks::{CLOCK_SKEW_MAX_MS, Moment, VoterClocks, whole_ms};
use crate::limits;
use crate::platform::Platform;

/// Error when the clocks are so far ahead of the log's time that catching up needs an
/// operator's consent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the nodes' clocks say {}, and the log's time is {}", time_in_words(*.clock_ms), time_in_words(*.log_ms))]
pub(crate) struct TimeJump {
    /// The log's time, in milliseconds since 1970; 0 when it has none.
    pub log_ms: u64,
    /// The nodes' wall-clock time, in milliseconds since 1970.
    pub clock_ms: u64,
}

/// The reason why a node cannot tell the time, although it may reach a quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Doubt {
    #[error(
        "this node cannot tell the time: the clocks of the running voters differ; check each of them, or start the other voters"
    )]
    Disputed,
    #[error(
        "this node cannot tell the time until its machine has been up for {} s, since its clock has jumped across the boot; if the clock is right, `huntctl cluster accept-time` ends the wait",
        limits::BOOT_CLOCK_DELAY.as_secs()
    )]
    Booted,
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
pub(crate) struct LogClock {
    state: Mutex<State>,
    boot_id: Option<String>,
    /// Notified when voters or their clocks become known.
    learnt: Notify,
    /// Notified when a stamp waits for them.
    wanted: Notify,
}

struct State {
    platform: Arc<dyn Platform>,
    own: OwnClock,
    /// The running partitions, with or without a stamp.
    partitions: BTreeSet<PartitionId>,
    clocks: VoterClocks,
    /// The last stamp of each partition's log. The stamps are kept apart because an operator
    /// approves a time jump for one partition at a time.
    last: BTreeMap<PartitionId, LastStamp>,
}

/// A stamp in milliseconds, and the instant at which it was recorded.
type LastStamp = (u64, Instant);

/// A moment, with the time that the voters' clocks show at it.
#[derive(Debug, Clone, Copy)]
pub(in crate::partition) struct Present {
    moment: Moment,
    /// `None` if their time is unknown.
    clocks_ms: Option<u64>,
}

impl LogClock {
    /// Creates the clock of a node, with the `record` that its last run has stored.
    pub(crate) fn new(
        own_id: NodeId,
        platform: Arc<dyn Platform>,
        record: Option<ClockRecord>,
    ) -> Self {
        let boot_id = platform.boot_id();
        Self {
            state: Mutex::new(State {
                own: OwnClock::new(record, boot_id.as_deref(), HostTime::now(&*platform)),
                platform,
                partitions: BTreeSet::new(),
                clocks: VoterClocks::new(own_id),
                last: BTreeMap::new(),
            }),
            boot_id,
            learnt: Notify::new(),
            wanted: Notify::new(),
        }
    }

    /// Sets the cluster's voters. The median of their clocks bounds the stamps of all partitions.
    pub(crate) fn set_voters(&self, voters: BTreeSet<NodeId>) {
        self.state.lock().clocks.voters = voters;
        self.learnt.notify_waiters();
    }

    pub(crate) fn moment(&self) -> Moment {
        self.state.lock().moment()
    }

    /// Returns a hello's response that has only the fields about the time.
    pub(crate) fn report(&self) -> HelloResponse {
        let Present { moment, clocks_ms } = self.state.lock().present(BTreeSet::new);
        HelloResponse {
            clock_unix_ms: moment.wall_ms,
            is_clock_in_doubt: moment.step_ms.is_none(),
            agreed_unix_ms: clocks_ms.map(u64::cast_signed),
            ..HelloResponse::default()
        }
    }

    /// Returns the last confirmed reading of this node's clock.
    pub(crate) fn record(&self) -> Option<ClockRecord> {
        Some(ClockRecord {
            boot_id: self.boot_id.clone(),
            time: self.state.lock().own.confirmed()?,
        })
    }

    /// Records a peer's clock: the peer was `asked`, and has just sent `response`.
    pub(crate) fn observe(&self, peer: NodeId, response: &HelloResponse, asked: Moment) {
        let mut state = self.state.lock();
        let host_time = HostTime::now(&*state.platform);
        let now = state.moment_at(host_time);
        state.clocks.observe(peer, response, asked, now);
        if state.clocks.confirm_step(now) {
            state.own = OwnClock::Confirmed(host_time);
        }
        state.present(BTreeSet::new);
        self.learnt.notify_waiters();
    }

    /// Believes this node's wall clock from now on, on an operator's word.
    ///
    /// # Errors
    /// The clock's time, if it is in question and past `until_ms`.
    pub(crate) fn accept_step(&self, until_ms: u64) -> Result<(), u64> {
        let mut state = self.state.lock();
        let now = HostTime::now(&*state.platform);
        let wall_ms = now.wall_ms.unsigned_abs();
        if wall_ms > until_ms && state.moment_at(now).step_ms != Some(0) {
            return Err(wall_ms);
        }
        state.own = OwnClock::Confirmed(now);
        Ok(())
    }

    /// Records the end of a round of probes that `began` earlier.
    pub(crate) fn note_round(&self, began: Moment) {
        self.state.lock().clocks.probed = Some(began);
        self.learnt.notify_waiters();
    }

    /// Waits for the next news of the voters or their clocks.
    pub(crate) async fn until_probed(&self) {
        self.learnt.notified().await;
    }

    /// Waits until a stamp needs the peers' clocks, and cannot wait for the next regular probe.
    pub(crate) async fn until_wanted(&self) {
        self.wanted.notified().await;
    }

    /// Makes sure that the stamps of `partition` do not fall behind `time_ms`, the time of
    /// its machine.
    pub(crate) fn note_applied(&self, partition: PartitionId, time_ms: u64) {
        let mut state = self.state.lock();
        state.partitions.insert(partition);
        state.clocks.note_stamp(time_ms);
        state.advance(partition, time_ms, Instant::now());
    }

    /// Returns the time of the voters' clocks in milliseconds since 1970, if it is known.
    pub(in crate::partition) fn clocks_ms(&self) -> Option<u64> {
        self.state.lock().present(BTreeSet::new).clocks_ms
    }

    /// Returns by how much the log of `partition` is ahead of the clocks, if that is more than their
    /// usual differences explain.
    pub(crate) fn lead(&self, partition: PartitionId) -> Option<Duration> {
        let clocks_ms = self.clocks_ms()?;
        let (log_ms, _) = at_half_speed(self.last_of(partition), Instant::now())?;
        let lead = Duration::from_millis(log_ms.checked_sub(clocks_ms)?);
        (lead > limits::LOG_TIME_LEAD_WARNING).then_some(lead)
    }

    /// Leaves a stopped partition out of [`Self::too_far_ahead`].
    pub(in crate::partition) fn forget_partition(&self, partition: PartitionId) {
        self.state.lock().partitions.remove(&partition);
    }

    /// Returns the present for a partition with these `voters`. If the time of the clocks is
    /// unknown, asks for them, and gives up after [`limits::HELLO_TIMEOUT`].
    pub(in crate::partition) async fn present(
        &self,
        voters: impl Fn() -> BTreeSet<NodeId>,
    ) -> Option<Present> {
        let known = || {
            let present = self.state.lock().present(&voters);
            (present.clocks_ms.is_some() || planted!(StampWithoutClocks)).then_some(present)
        };
        if let Some(present) = known() {
            return Some(present);
        }
        self.wanted.notify_one();
        // Waiting would not help, and would hide the cause behind the caller's deadline.
        if self.doubt().is_some() {
            return known();
        }
        let learning = async {
            loop {
                let learnt = self.learnt.notified();
                if let Some(present) = known() {
                    return present;
                }
                learnt.await;
            }
        };
        tokio::time::timeout(limits::HELLO_TIMEOUT, learning)
            .await
            .ok()
    }

    /// Returns the log's time as it is now, in milliseconds since 1970. While the time of the clocks is
    /// unknown, it can be too early.
    ///
    /// # Errors
    /// When the clocks are too far ahead for an entry to be proposed.
    pub(crate) fn now_ms(&self, partition: PartitionId) -> Result<u64, TimeJump> {
        let present = self.state.lock().present(BTreeSet::new);
        present.checked(self.last_of(partition))
    }

    /// Returns the first partition whose log time is too far behind the clocks.
    pub(crate) fn too_far_ahead(&self) -> Option<(PartitionId, TimeJump)> {
        let mut state = self.state.lock();
        let present = state.present(BTreeSet::new);
        state.partitions.iter().find_map(|partition| {
            let jump = present.checked(state.last.get(partition).copied()).err()?;
            Some((*partition, jump))
        })
    }

    /// Returns the stamp of an entry that is proposed now. The entry may never be committed, so
    /// only [`Self::note_applied`] records its time.
    pub(in crate::partition) fn stamp(
        &self,
        partition: PartitionId,
        present: Present,
    ) -> Result<Stamp, TimeJump> {
        let last = self.last_of(partition);
        Ok(Stamp::new(last, present.moment.at, present.checked(last)?))
    }

    /// Returns a stamp like [`Self::stamp`], but without a limit on the step.
    ///
    /// # Errors
    /// When the clocks are past `until_ms`.
    pub(in crate::partition) fn accept(
        &self,
        partition: PartitionId,
        present: Present,
        until_ms: u64,
    ) -> Result<Stamp, TimeJump> {
        let (last, now) = (self.last_of(partition), present.moment.at);
        let clock_ms = present.reading(None);
        if clock_ms > until_ms {
            let log_ms = extrapolated(last, now).unwrap_or(0);
            return Err(TimeJump { log_ms, clock_ms });
        }
        Ok(Stamp::new(last, now, present.reading(last)))
    }

    /// Returns the time by which this node's wall clock is ahead of the voters' median.
    pub(crate) fn ahead_ms(&self) -> i64 {
        let mut state = self.state.lock();
        let now = state.moment();
        state.clocks.own_lead_ms(now)
    }

    /// Returns the unconfirmed step of this node's wall clock; positive if it is forward.
    pub(crate) fn step_ms(&self) -> i64 {
        self.moment().step_ms.unwrap_or(0)
    }

    /// Returns why this node cannot tell the time, although it has asked all voters. A missing quorum
    /// is no such reason, because it keeps a node from leading anyway.
    pub(crate) fn doubt(&self) -> Option<Doubt> {
        let mut state = self.state.lock();
        let Present { moment, clocks_ms } = state.present(BTreeSet::new);
        if clocks_ms.is_some() || !state.clocks.has_probed(moment) {
            return None;
        }
        match moment.step_ms {
            None => Some(Doubt::Booted),
            Some(_) => state.clocks.are_disputed(moment).then_some(Doubt::Disputed),
        }
    }

    fn last_of(&self, partition: PartitionId) -> Option<LastStamp> {
        self.state.lock().last.get(&partition).copied()
    }
}

fn exceeds(step: Duration, from_ms: u64, to_ms: u64) -> bool {
    u128::from(to_ms.saturating_sub(from_ms)) > step.as_millis()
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

    fn moment(&mut self) -> Moment {
        self.moment_at(HostTime::now(&*self.platform))
    }

    fn moment_at(&mut self, now: HostTime) -> Moment {
        let steady_ms = self.own.read(now);
        Moment {
            at: Instant::now(),
            wall_ms: steady_ms.unwrap_or(now.wall_ms),
            step_ms: steady_ms.map(|steady_ms| now.wall_ms - steady_ms),
        }
    }

    fn present(&mut self, other_voters: impl FnOnce() -> BTreeSet<NodeId>) -> Present {
        let moment = self.moment();
        let clocks_ms = self.clocks.read(moment, other_voters);
        Present {
            moment,
            clocks_ms: clocks_ms.map(|time_ms| u64::try_from(time_ms).unwrap_or(0)),
        }
    }
}

impl Present {
    /// Whether the clocks' time has only passed since `earlier`, and has not jumped.
    pub(super) fn continues(self, earlier: Self) -> bool {
        let elapsed_ms = whole_ms(self.moment.at - earlier.moment.at).unsigned_abs();
        let times = self.clocks_ms.zip(earlier.clocks_ms);
        times.is_some_and(|(now_ms, then_ms)| {
            now_ms.abs_diff(then_ms + elapsed_ms) <= CLOCK_SKEW_MAX_MS
        })
    }

    /// Returns the time of the clocks, unless that is too far ahead of the log.
    fn checked(self, last: Option<LastStamp>) -> Result<u64, TimeJump> {
        let clock_ms = self.reading(last);
        let before = extrapolated(last, self.moment.at);
        let too_far = before.is_some_and(|log_ms| exceeds(limits::TIME_STEP_MAX, log_ms, clock_ms));
        let log_ms = before.unwrap_or(0);
        let beyond = log_ms <= limits::LOG_TIME_MAX_MS && clock_ms > limits::LOG_TIME_MAX_MS;
        match too_far || beyond {
            true => Err(TimeJump { log_ms, clock_ms }),
            false => Ok(clock_ms),
        }
    }

    fn reading(self, last: Option<LastStamp>) -> u64 {
        let (now, wall_ms) = (
            self.moment.at,
            u64::try_from(self.moment.wall_ms).unwrap_or(0),
        );
        let Some(clocks_ms) = self.clocks_ms else {
            return extrapolated(last, now).unwrap_or(wall_ms);
        };
        let bounded_ms = wall_ms.clamp(
            clocks_ms.saturating_sub(CLOCK_SKEW_MAX_MS),
            clocks_ms.saturating_add(CLOCK_SKEW_MAX_MS),
        );
        let least = at_half_speed(last, now).filter(|_| !planted!(LogTimeStandsStill));
        bounded_ms.max(least.map_or(0, |(least_ms, _)| least_ms))
    }
}

#[cfg(test)]
#[path = "clock_tests.rs"]
mod tests;
