//! The present by the voters' clocks together. It is right while a quorum of them is right (I49).
//!
//! Each voter reports its own interval. The earliest time is the median of their earliest times, and the
//! latest is that of their latest. So of three clocks, one that is wrong or in doubt changes nothing.
//!
//! A voter that does not respond could be on either side, and so it widens the interval to both of the
//! other clocks. If those differ, the one that continues the last agreed time counts.

use std::collections::{BTreeMap, BTreeSet};

use huntlog_raft::NodeId;

use super::interval::{HostTime, Interval, SKEW_MAX_MS, agree, whole_ms};
use super::own_clock::OwnClock;
use crate::limits;

/// What a node tells its peers. The times are in milliseconds since 1970.
#[derive(Debug, Clone, Copy)]
pub(super) struct ClockReport {
    /// The present by its own clocks.
    pub(super) own: Interval,
    /// The present, if one goes on from the last time that a quorum has agreed on.
    pub(super) agreed_ms: Option<i64>,
}

/// A peer's report, as offsets.
#[derive(Debug, Clone, Copy)]
struct PeerClock {
    offsets: Interval,
    agreed_ms: Option<i64>,
    heard: HostTime,
}

impl PeerClock {
    /// A step of the own clock outdates a reading too, because this machine may have stood still.
    fn is_fresh(&self, now: HostTime) -> bool {
        let age_ms = now.uptime_ms - self.heard.uptime_ms;
        age_ms <= whole_ms(limits::CLOCK_FRESH) && now.continues(self.heard)
    }
}

/// Takes the readings of all clocks, and gives the interval in which the present lies.
#[derive(Debug)]
pub(super) struct Timekeeper {
    own_id: NodeId,
    /// The cluster's voters. Their clocks count for all partitions.
    voters: BTreeSet<NodeId>,
    own: OwnClock,
    peers: BTreeMap<NodeId, PeerClock>,
    /// The last offsets by a quorum, which bridge lost probes.
    last: Option<Interval>,
    /// The last offset on which a quorum has agreed.
    agreed_ms: Option<i64>,
    /// The start of the last finished round of probes.
    probed: Option<HostTime>,
}

impl Timekeeper {
    pub(super) fn new(own_id: NodeId, own: OwnClock) -> Self {
        Self {
            own_id,
            voters: BTreeSet::new(),
            own,
            peers: BTreeMap::new(),
            last: None,
            agreed_ms: None,
            probed: None,
        }
    }

    pub(super) fn set_voters(&mut self, voters: BTreeSet<NodeId>, now: HostTime) {
        self.voters = voters;
        self.observe_host(now);
    }

    /// Takes a reading of this machine's clocks. Waits end only here, so it is needed every second.
    pub(super) fn observe_host(&mut self, now: HostTime) {
        self.own.observe(now);
        self.peers.retain(|_, peer| peer.is_fresh(now));
        // A step to the time of another node is a correction.
        let shows_same = |peer: &PeerClock| agree(peer.offsets.earliest_ms, now.offset_ms());
        if self.peers.values().any(shows_same) {
            self.own = OwnClock::believing(now.offset_ms());
        }
        if let Some(offsets) = self.by_quorum(&self.voters, now) {
            self.last = Some(offsets);
            if offsets.is_point() {
                self.agreed_ms = Some(offsets.earliest_ms);
            }
        }
    }

    /// Takes the report of a peer that was `asked`, and has responded `now`.
    pub(super) fn observe_peer(
        &mut self,
        peer: NodeId,
        report: ClockReport,
        asked: HostTime,
        now: HostTime,
    ) {
        // This process can be paused before it takes the response, which is then of unknown age.
        let round_trip_ms = now.uptime_ms - asked.uptime_ms;
        if round_trip_ms <= whole_ms(limits::HELLO_TIMEOUT) && now.continues(asked) {
            let uptime_ms = now.uptime_ms - round_trip_ms / 2;
            let clock = PeerClock {
                offsets: report.own.shifted(-uptime_ms),
                agreed_ms: report.agreed_ms.map(|it| it.saturating_sub(uptime_ms)),
                heard: now,
            };
            self.peers.insert(peer, clock);
        }
        self.observe_host(now);
    }

    /// Notes that every peer has had its chance to respond since `began`.
    pub(super) fn end_round(&mut self, began: HostTime, now: HostTime) {
        self.probed = Some(began);
        self.observe_host(now);
    }

    /// Believes this machine's wall clock, on an operator's word.
    pub(super) fn accept(&mut self, now: HostTime) {
        self.own = OwnClock::believing(now.offset_ms());
        self.observe_host(now);
    }

    /// Returns the present, unless no quorum's clocks have been heard since the node's start.
    ///
    /// A partition can have a quorum while the cluster's voters do not (I15), so its `own_voters` stand
    /// in for those.
    pub(super) fn present(
        &self,
        now: HostTime,
        own_voters: impl FnOnce() -> BTreeSet<NodeId>,
    ) -> Option<Interval> {
        let own = self.own.offsets(now);
        let of_cluster = self.by_quorum(&self.voters, now);
        let offsets = of_cluster.filter(|it| it.is_point()).or_else(|| {
            let of_partition = self.by_quorum(&own_voters(), now);
            let known = of_cluster.into_iter().chain(of_partition);
            let narrowest = known.min_by_key(|it| it.width_ms());
            narrowest.or_else(|| self.without_quorum(own))
        })?;

        // The own clock is free of the probes' delays, so it gives the point if it can.
        let offsets = match offsets.is_point() {
            true if agree(own.earliest_ms, offsets.earliest_ms) => Interval::point(own.earliest_ms),
            true => Interval::point(offsets.earliest_ms),
            false => offsets,
        };
        Some(offsets.shifted(now.uptime_ms))
    }

    /// Whether a whole round of probes has passed since this node's start, and the last step of its clock.
    pub(super) fn has_probed(&self, now: HostTime) -> bool {
        self.probed.is_some_and(|began| now.continues(began))
    }

    pub(super) fn report(&self, now: HostTime) -> ClockReport {
        ClockReport {
            own: self.own.offsets(now).shifted(now.uptime_ms),
            agreed_ms: self.agreed_ms.map(|it| it.saturating_add(now.uptime_ms)),
        }
    }

    pub(super) fn own(&self) -> &OwnClock {
        &self.own
    }

    /// Continues the last offsets. If the own clock has stepped forward, this machine may have missed
    /// that much time.
    fn without_quorum(&self, own: Interval) -> Option<Interval> {
        let last = self.last?;
        let after_step_ms = last.earliest_ms.saturating_add(own.width_ms());
        Some(Interval {
            latest_ms: last.latest_ms.max(after_step_ms),
            ..last
        })
    }

    /// Returns the offsets by the clocks of `voters`; `None` without fresh readings of a quorum.
    fn by_quorum(&self, voters: &BTreeSet<NodeId>, now: HostTime) -> Option<Interval> {
        let offsets_of = |voter: &NodeId| match *voter == self.own_id {
            true => Some(self.own.offsets(now)),
            false => Some(self.fresh_peer(*voter, now)?.offsets),
        };
        let mut clocks = Vec::from_iter(voters.iter().filter_map(offsets_of));
        if clocks.len() <= voters.len() / 2 {
            return None;
        }

        // The missing clocks could lie on either side, so several positions can be the median's.
        let minority = (voters.len() - 1) / 2;
        let mirrored = clocks.len() - 1 - minority;
        let low = minority.min(mirrored);
        let high = minority.max(mirrored);
        clocks.sort_unstable_by_key(|it| it.latest_ms);
        let latest_ms = clocks[high].latest_ms;
        clocks.sort_unstable_by_key(|it| it.earliest_ms);
        let earliest_ms = clocks[low].earliest_ms;

        let differ = clocks[high].earliest_ms.saturating_sub(earliest_ms) > 2 * SKEW_MAX_MS;
        let continuing = differ.then(|| self.continuing(&clocks[low..=high], now));
        Some(continuing.flatten().unwrap_or(Interval {
            earliest_ms,
            latest_ms,
        }))
    }

    /// Returns the earliest of `clocks` that continues the last agreed time, as every node knows it.
    fn continuing(&self, clocks: &[Interval], now: HostTime) -> Option<Interval> {
        // A node that was cut off can be wrong about that time, so all first get their chance to respond.
        let fresh = self.peers.values().filter(|peer| peer.is_fresh(now));
        let of_peers = fresh.filter_map(|peer| peer.agreed_ms);
        let agreed_ms = Vec::from_iter(of_peers.chain(self.agreed_ms));
        if agreed_ms.is_empty() || !self.has_probed(now) {
            return None;
        }
        let continues = |clock: &Interval| {
            let distances = agreed_ms.iter().map(|it| it.abs_diff(clock.earliest_ms));
            distances.max() <= Some(2 * SKEW_MAX_MS.unsigned_abs())
        };
        clocks.iter().copied().find(continues)
    }

    fn fresh_peer(&self, id: NodeId, now: HostTime) -> Option<&PeerClock> {
        self.peers.get(&id).filter(|peer| peer.is_fresh(now))
    }
}

#[cfg(test)]
#[path = "keeper_tests.rs"]
mod tests;
