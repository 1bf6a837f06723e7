//! The time that the voters' clocks show together. It is right while a quorum of them is right (I49).

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use huntlog_proto::peer::HelloResponse;
use huntlog_raft::NodeId;

use crate::limits;

#[expect(clippy::cast_possible_truncation, reason = "a second")]
pub(super) const CLOCK_SKEW_MAX_MS: u64 = limits::CLOCK_SKEW_MAX.as_millis() as u64;

/// Returns this host's wall clock, in milliseconds since 1970.
pub(crate) fn wall_clock_ms() -> i64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, whole_ms)
}

/// Converts to milliseconds, rounded down.
pub(super) fn whole_ms(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

/// A moment by this host's monotonic clock and by its wall clock, less an unconfirmed step.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Moment {
    pub(super) at: Instant,
    pub(super) wall_ms: i64,
    /// The unconfirmed step; `None` while the wall clock is not credible at all.
    pub(super) step_ms: Option<i64>,
}

impl Moment {
    /// Returns the time since `earlier`, or `None` if the two clocks disagree on it. Either a step of
    /// the wall clock was confirmed, or the monotonic clock stood still while the machine was suspended.
    fn since(self, earlier: Self) -> Option<Duration> {
        let elapsed = self.at.duration_since(earlier.at);
        let wall_elapsed_ms = self.wall_ms.saturating_sub(earlier.wall_ms);
        (wall_elapsed_ms.abs_diff(whole_ms(elapsed)) <= CLOCK_SKEW_MAX_MS).then_some(elapsed)
    }
}

/// A time in milliseconds since 1970, and the moment at which it held.
#[derive(Debug, Clone, Copy)]
struct Reading {
    time_ms: i64,
    taken: Moment,
}

impl Reading {
    fn advanced_to(self, now: Moment) -> i64 {
        let age = now.at.duration_since(self.taken.at);
        self.time_ms.saturating_add(whole_ms(age))
    }
}

struct Median {
    time_ms: i64,
    /// False if the clocks disagree, and only a voter that has not responded could tell which is right.
    is_certain: bool,
}

#[derive(Default)]
pub(super) struct VoterClocks {
    own_id: NodeId,
    /// The cluster's voters. Their clocks count for all partitions.
    pub(super) voters: BTreeSet<NodeId>,
    peers: BTreeMap<NodeId, Reading>,
    /// The voters' time, as each peer has last known it.
    known_to_peers: BTreeMap<NodeId, Reading>,
    /// The last certain median. A stamp cannot replace it, because nobody knows a stamp's age.
    agreed: Option<Reading>,
    newest_stamp_ms: i64,
    /// The start of the last finished round of probes.
    pub(super) probed: Option<Moment>,
}

impl VoterClocks {
    pub(super) fn new(own_id: NodeId) -> Self {
        Self {
            own_id,
            ..Self::default()
        }
    }

    /// Records the clock of a peer that was `asked`, and has responded `now`.
    pub(super) fn observe(
        &mut self,
        peer: NodeId,
        response: &HelloResponse,
        asked: Moment,
        now: Moment,
    ) {
        // This process can be paused before it takes the response, which is then of unknown age.
        let round_trip = now.since(asked);
        if let Some(round_trip) = round_trip.filter(|time| *time <= limits::HELLO_TIMEOUT) {
            let reading = |time_ms: i64| Reading {
                time_ms: time_ms.saturating_add(whole_ms(round_trip / 2)),
                taken: now,
            };
            // A clock that its own node doubts counts only if it agrees with this node's.
            let clock = reading(response.clock_unix_ms);
            if !response.is_clock_in_doubt
                || clock.time_ms.abs_diff(now.wall_ms) <= CLOCK_SKEW_MAX_MS
            {
                self.peers.insert(peer, clock);
            }
            (self.known_to_peers).extend(response.agreed_unix_ms.map(|it| (peer, reading(it))));
        }
        self.peers.retain(|_, reading| is_fresh(reading, now));
        (self.known_to_peers).retain(|_, reading| is_fresh(reading, now));
    }

    /// Whether this node's wall clock has stepped to the time of a peer's clock, as in a correction.
    pub(super) fn confirm_step(&self, now: Moment) -> bool {
        let Some(step_ms) = now.step_ms.filter(|step_ms| *step_ms != 0) else {
            return false;
        };
        let mut clocks = self.peers.values().map(|it| it.advanced_to(now));
        clocks.any(|clock_ms| clock_ms.abs_diff(now.wall_ms + step_ms) <= CLOCK_SKEW_MAX_MS)
    }

    pub(super) fn note_stamp(&mut self, stamp_ms: u64) {
        let stamp_ms = i64::try_from(stamp_ms).unwrap_or(i64::MAX);
        self.newest_stamp_ms = self.newest_stamp_ms.max(stamp_ms);
    }

    /// Returns the time of the clocks, or `None` if it is unknown.
    ///
    /// A partition can have a quorum while the cluster's voters do not (I15), so `other_voters` stand in
    /// for those. Without any quorum, the last agreed time goes on by the monotonic clock.
    pub(super) fn read(
        &mut self,
        now: Moment,
        other_voters: impl FnOnce() -> BTreeSet<NodeId>,
    ) -> Option<i64> {
        self.adopt_from_peers(now);
        let is_credible = now.step_ms.is_some();
        let is_certain = |median: &Median| median.is_certain && is_credible;
        let certain = |voters: &_| self.median(voters, now).filter(is_certain);
        let median = certain(&self.voters).or_else(|| certain(&other_voters()));
        if let Some(Median { time_ms, .. }) = median {
            self.agreed = Some(Reading {
                time_ms,
                taken: now,
            });
        }
        let agreed = self.agreed?;
        now.since(agreed.taken).map(|_| agreed.advanced_to(now))
    }

    /// Takes over the earliest time that a peer knows, if this node has lost the time. A peer that was
    /// cut off can be wrong, so all voters first get their chance to respond.
    fn adopt_from_peers(&mut self, now: Moment) {
        let is_known = self.agreed.is_some_and(|it| now.since(it.taken).is_some());
        if !is_known && self.has_probed(now) {
            let known = self.known_to_peers.values().copied();
            let fresh = known.filter(|reading| is_fresh(reading, now));
            self.agreed = (fresh.min_by_key(|it| it.advanced_to(now))).or(self.agreed);
        }
    }

    /// Whether a whole round of probes has passed since this node's start, or the last step of its clock.
    pub(super) fn has_probed(&self, now: Moment) -> bool {
        self.probed.is_some_and(|began| now.since(began).is_some())
    }

    /// Returns the time by which this node's wall clock is ahead of the median; 0 without a quorum's clocks.
    pub(super) fn own_lead_ms(&self, now: Moment) -> i64 {
        let median = self.median(&self.voters, now);
        let wall_ms = now.wall_ms + now.step_ms.unwrap_or(0);
        median.map_or(0, |median| wall_ms.saturating_sub(median.time_ms))
    }

    pub(super) fn are_disputed(&self, now: Moment) -> bool {
        self.median(&self.voters, now)
            .is_some_and(|median| !median.is_certain)
    }

    /// Returns the median of the clocks of `voters`; `None` without fresh clocks of a quorum.
    fn median(&self, voters: &BTreeSet<NodeId>, now: Moment) -> Option<Median> {
        let clock_of = |voter: &NodeId| {
            if *voter == self.own_id {
                return Some(now.wall_ms);
            }
            let reading = self.peers.get(voter)?;
            is_fresh(reading, now).then(|| reading.advanced_to(now))
        };
        let mut clocks: Vec<i64> = voters.iter().filter_map(clock_of).collect();
        if clocks.len() <= voters.len() / 2 {
            return None;
        }
        clocks.sort_unstable();

        // The missing clocks could lie on either side, so several clocks can be the median.
        let minority = (voters.len() - 1) / 2;
        let mirrored = clocks.len() - 1 - minority;
        let candidates = &clocks[minority.min(mirrored)..=minority.max(mirrored)];
        let spread_ms = candidates.last()?.abs_diff(candidates[0]);

        // The one nearest to the expected time counts. Of several near ones it is the lowest, so that
        // time does not run ahead.
        let agreed_ms = self.agreed.map(|agreed| agreed.advanced_to(now));
        let expected_ms = agreed_ms.unwrap_or(self.newest_stamp_ms);
        let distance = |clock_ms: &i64| clock_ms.abs_diff(expected_ms).max(CLOCK_SKEW_MAX_MS);
        // After a step of this node's clock, the agreed time may be the wrong one. So the other voters
        // first get their chance to respond.
        let is_expected = self
            .agreed
            .is_some_and(|agreed| now.since(agreed.taken).is_some() || self.has_probed(now));
        Some(Median {
            time_ms: candidates.iter().copied().min_by_key(distance)?,
            is_certain: spread_ms <= 2 * CLOCK_SKEW_MAX_MS
                || is_expected
                || clocks.len() == voters.len(),
        })
    }
}

fn is_fresh(reading: &Reading, now: Moment) -> bool {
    let age = now.since(reading.taken);
    age.is_some_and(|age| age <= limits::CLOCK_FRESH)
}

#[cfg(test)]
#[path = "voter_clocks_tests.rs"]
mod tests;
