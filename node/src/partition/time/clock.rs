//! The node's clock, which feeds the pure parts with the readings of the host and of the peers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use huntlog_proto::peer::HelloResponse;
use huntlog_raft::{NodeId, PartitionId};
use parking_lot::RwLock;
use tokio::sync::Notify;

use super::interval::{HostTime, Interval, SKEW_MAX_MS, agree, whole_ms};
use super::keeper::{ClockReport, Timekeeper};
use super::own_clock::{ClockRecord, OwnClock};
use super::stamp::{LogTime, Stamp, TimeJump, unsigned};
use crate::limits;
use crate::platform::Platform;

/// Returns this host's wall clock, in milliseconds since 1970.
pub(crate) fn wall_clock_ms() -> i64 {
    let time = SystemTime::now().duration_since(UNIX_EPOCH);
    time.map_or(0, whole_ms)
}

fn read_host(platform: &dyn Platform) -> HostTime {
    // A pause between the two readings would look like a step of the wall clock.
    loop {
        let uptime_ms = whole_ms(platform.uptime());
        let wall_ms = wall_clock_ms();
        if whole_ms(platform.uptime()) - uptime_ms <= limits::CLOCK_READING_MAX_MS {
            return HostTime { uptime_ms, wall_ms };
        }
    }
}

/// The clock that stamps this node's entries.
pub(crate) struct LogClock {
    platform: Arc<dyn Platform>,
    boot_id: Option<String>,
    keeper: RwLock<Timekeeper>,
    /// The time of each running partition. An operator accepts a jump for one of them at a time.
    logs: RwLock<BTreeMap<PartitionId, LogTime>>,
    /// Notified when voters or their clocks become known.
    learnt: Notify,
    /// Notified when a stamp waits for them.
    wanted: Notify,
}

/// The interval of the present at one reading of the host's clocks.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Present {
    times: Interval,
    now: HostTime,
}

impl Present {
    /// Whether the time has only passed since `earlier`, and has not jumped.
    pub(crate) fn continues(self, earlier: Self) -> bool {
        let elapsed_ms = self.now.uptime_ms - earlier.now.uptime_ms;
        let expected = earlier.times.shifted(elapsed_ms);
        agree(self.times.earliest_ms, expected.earliest_ms)
            && agree(self.times.latest_ms, expected.latest_ms)
    }

    pub(crate) fn earliest_ms(self) -> u64 {
        unsigned(self.times.earliest_ms)
    }

    pub(crate) fn latest_ms(self) -> u64 {
        unsigned(self.times.latest_ms)
    }

    pub(crate) fn is_in_doubt(self) -> bool {
        !self.times.is_point()
    }

    /// Returns the time by which this node's wall clock is ahead; 0 while the time is in doubt.
    pub(crate) fn own_lead_ms(self) -> i64 {
        match self.is_in_doubt() {
            true => 0,
            false => self.now.wall_ms.saturating_sub(self.times.earliest_ms),
        }
    }
}

/// The methods that take readings.
impl LogClock {
    /// Creates the clock of a node, with the `record` that its last run has stored.
    pub(crate) fn new(
        own_id: NodeId,
        platform: Arc<dyn Platform>,
        record: Option<ClockRecord>,
    ) -> Self {
        let boot_id = platform.boot_id();
        let own = OwnClock::new(record, boot_id.as_deref(), read_host(&*platform));
        Self {
            platform,
            boot_id,
            keeper: RwLock::new(Timekeeper::new(own_id, own)),
            logs: RwLock::default(),
            learnt: Notify::new(),
            wanted: Notify::new(),
        }
    }

    fn learn(&self, change: impl FnOnce(&mut Timekeeper, HostTime)) {
        change(&mut self.keeper.write(), self.host_time());
        self.learnt.notify_waiters();
    }

    /// Sets the cluster's voters, whose clocks give the time of all partitions.
    pub(crate) fn set_voters(&self, voters: BTreeSet<NodeId>) {
        self.learn(|keeper, now| keeper.set_voters(voters, now));
    }

    /// Records a peer's clock: the peer was `asked`, and has just sent `response`.
    pub(crate) fn observe(&self, peer: NodeId, response: &HelloResponse, asked: HostTime) {
        let time_ms = response.clock_unix_ms;
        let own = match response.latest_unix_ms {
            Some(latest_ms) => Interval {
                earliest_ms: time_ms,
                latest_ms: latest_ms.max(time_ms),
            },
            // A node of release 0.15.0 that has just booted sends only the latest time.
            None if response.is_clock_in_doubt => Interval {
                earliest_ms: 0,
                latest_ms: time_ms,
            },
            None => Interval::point(time_ms),
        };
        let agreed_ms = response.agreed_unix_ms;
        let report = ClockReport { own, agreed_ms };
        self.learn(|keeper, now| keeper.observe_peer(peer, report, asked, now));
    }

    /// Records the end of a round of probes that `began` earlier.
    pub(crate) fn end_round(&self, began: HostTime) {
        self.learn(|keeper, now| keeper.end_round(began, now));
    }

    /// Believes this node's wall clock from now on, on an operator's word.
    ///
    /// # Errors
    /// The clock's time, if it is in question and past `until_ms`.
    pub(crate) fn accept_step(&self, until_ms: u64) -> Result<(), u64> {
        let mut keeper = self.keeper.write();
        let now = self.host_time();
        let wall_ms = unsigned(now.wall_ms);
        if wall_ms > until_ms && keeper.own().believed(now) != Some(now) {
            return Err(wall_ms);
        }
        keeper.accept(now);
        Ok(())
    }

    /// Makes sure that the stamps of `partition` do not fall behind `time_ms`, the time of its machine.
    pub(crate) fn note_applied(&self, partition: PartitionId, time_ms: u64) {
        let uptime_ms = whole_ms(self.platform.uptime());
        let mut logs = self.logs.write();
        logs.entry(partition)
            .or_default()
            .advance(time_ms, uptime_ms);
    }

    pub(in crate::partition) fn forget_partition(&self, partition: PartitionId) {
        self.logs.write().remove(&partition);
    }
}

/// The methods that wait.
impl LogClock {
    /// Waits for the next news of the voters or their clocks.
    pub(crate) async fn until_probed(&self) {
        self.learnt.notified().await;
    }

    /// Waits until a stamp needs the peers' clocks, and cannot wait for the next regular probe.
    pub(crate) async fn until_wanted(&self) {
        self.wanted.notified().await;
    }

    /// Returns the present for a partition with these `voters`. If a round of probes could tell more,
    /// asks for one, and waits up to [`limits::HELLO_TIMEOUT`].
    pub(in crate::partition) async fn await_present(
        &self,
        voters: impl Fn() -> BTreeSet<NodeId>,
    ) -> Option<Present> {
        if let Some(present) = self.settled_present(&voters) {
            return Some(present);
        }
        if planted!(StampWithoutClocks) {
            let (times, now) = (Interval::point(0), self.host_time());
            return Some(Present { times, now });
        }

        self.wanted.notify_one();
        let learning = async {
            loop {
                let learnt = self.learnt.notified();
                if let Some(present) = self.settled_present(&voters) {
                    return present;
                }
                learnt.await;
            }
        };
        let learnt = tokio::time::timeout(limits::HELLO_TIMEOUT, learning).await;
        learnt.ok().or_else(|| self.present_for(&voters))
    }
}

/// The methods that change nothing.
impl LogClock {
    pub(crate) fn host_time(&self) -> HostTime {
        read_host(&*self.platform)
    }

    /// Returns the present by the cluster's voters, once a quorum of them has been heard.
    pub(crate) fn present(&self) -> Option<Present> {
        self.present_for(BTreeSet::new)
    }

    fn present_for(&self, voters: impl FnOnce() -> BTreeSet<NodeId>) -> Option<Present> {
        let keeper = self.keeper.read();
        let now = self.host_time();
        let times = keeper.present(now, voters)?;
        Some(Present { times, now })
    }

    /// Returns the present, unless it is in doubt and some peers have not been asked yet.
    pub(crate) fn settled_present(
        &self,
        voters: impl FnOnce() -> BTreeSet<NodeId>,
    ) -> Option<Present> {
        let present = self.present_for(voters)?;
        let is_settled = !present.is_in_doubt() || self.keeper.read().has_probed(present.now);
        is_settled.then_some(present)
    }

    /// Returns the stamp of an entry that is proposed now. The entry may never be committed, so
    /// only [`Self::note_applied`] records its time.
    pub(in crate::partition) fn stamp(&self, partition: PartitionId, present: Present) -> Stamp {
        self.log(partition).stamp(present.times, present.now)
    }

    /// Returns a stamp like [`Self::stamp`], however far ahead of the log the clocks are.
    pub(in crate::partition) fn accepted_stamp(
        &self,
        partition: PartitionId,
        present: Present,
    ) -> Stamp {
        self.log(partition)
            .accepted_stamp(present.times, present.now)
    }

    /// Returns whether `stamp` is no earlier than the time that goes on from a quorum's last agreement.
    pub(in crate::partition) fn has_kept_up(&self, stamp: Stamp) -> bool {
        let agreed_ms = self.keeper.read().report(self.host_time()).agreed_ms;
        agreed_ms.is_some_and(|agreed_ms| stamp.time_ms >= unsigned(agreed_ms - 2 * SKEW_MAX_MS))
    }

    /// Returns the log's time as it is now, in milliseconds since 1970. It is too early while the time
    /// is in doubt or unknown.
    pub(in crate::partition) fn now_ms(&self, partition: PartitionId) -> u64 {
        match self.present() {
            Some(present) => self.stamp(partition, present).time_ms,
            None => unsigned(
                self.log(partition)
                    .extrapolated_ms(self.host_time().uptime_ms),
            ),
        }
    }

    /// Returns by how much the log of `partition` is ahead of the clocks, if that is worth a warning.
    pub(crate) fn lead(&self, partition: PartitionId) -> Option<Duration> {
        let present = self.present()?;
        self.log(partition).lead(present.times, present.now)
    }

    /// Returns the first partition whose log is too far behind the clocks to follow them by itself.
    pub(crate) fn too_far_ahead(&self) -> Option<(PartitionId, TimeJump)> {
        let Present { times, now } = self.present()?;
        let logs = self.logs.read();
        logs.iter()
            .find_map(|(id, log)| Some((*id, log.excessive_jump(times, now)?)))
    }

    /// Returns the unconfirmed step of this node's wall clock; positive if it is forward.
    pub(crate) fn step_ms(&self) -> i64 {
        let now = self.host_time();
        let believed = self.keeper.read().own().believed(now);
        believed.map_or(0, |believed| now.wall_ms - believed.wall_ms)
    }

    /// Returns a hello's response that has only the fields about the time.
    pub(crate) fn report(&self) -> HelloResponse {
        let ClockReport { own, agreed_ms } = self.keeper.read().report(self.host_time());
        HelloResponse {
            clock_unix_ms: own.earliest_ms,
            latest_unix_ms: Some(own.latest_ms),
            is_clock_in_doubt: !own.is_point(),
            agreed_unix_ms: agreed_ms,
            ..HelloResponse::default()
        }
    }

    /// Returns the reading of this node's clock that its next start goes on from.
    pub(crate) fn record(&self) -> Option<ClockRecord> {
        Some(ClockRecord {
            boot_id: self.boot_id.clone(),
            time: self.keeper.read().own().believed(self.host_time())?,
        })
    }

    fn log(&self, partition: PartitionId) -> LogTime {
        self.logs
            .read()
            .get(&partition)
            .copied()
            .unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::platform::OsPlatform;

    const DAY_MS: i64 = 86_400_000;

    /// Returns the clock of a node of three, whose wall clock has just stepped forward by `step_ms`.
    fn stepped_clock(step_ms: i64) -> LogClock {
        let platform = Arc::new(OsPlatform::default());
        let clock = LogClock::new(NodeId(1), platform, None);
        let own = OwnClock::believing(clock.host_time().offset_ms() - step_ms);
        *clock.keeper.write() = Timekeeper::new(NodeId(1), own);
        clock.set_voters([1, 2, 3].map(NodeId).into());
        clock
    }

    fn hear(clock: &LogClock, peer: u64, ahead_ms: i64, is_clock_in_doubt: bool) {
        let response = HelloResponse {
            clock_unix_ms: wall_clock_ms() + ahead_ms,
            is_clock_in_doubt,
            ..HelloResponse::default()
        };
        clock.observe(NodeId(peer), &response, clock.host_time());
    }

    #[tokio::test(start_paused = true)]
    async fn a_restarted_leader_asks_for_the_clocks_and_has_no_time_without_them() {
        let clock = stepped_clock(0);
        let asked = tokio::time::Instant::now();
        assert!(clock.await_present(BTreeSet::new).await.is_none(), "I49");
        assert_eq!(asked.elapsed(), limits::HELLO_TIMEOUT);

        // The first response leaves a doubt that the second one ends.
        let probe = async {
            clock.until_wanted().await;
            hear(&clock, 2, -DAY_MS, false);
            tokio::task::yield_now().await;
            hear(&clock, 3, 0, false);
        };
        let (present, ()) = tokio::join!(clock.await_present(BTreeSet::new), probe);
        assert_eq!(asked.elapsed(), limits::HELLO_TIMEOUT);
        assert!(!present.expect("known").is_in_doubt());
    }

    #[test]
    fn booted_nodes_of_the_last_release_confirm_no_step() {
        let clock = stepped_clock(DAY_MS);
        hear(&clock, 2, 0, true);
        hear(&clock, 3, 0, true);
        assert!(clock.present().expect("known").is_in_doubt());
        hear(&clock, 3, 0, false);
        assert!(!clock.present().expect("known").is_in_doubt());
    }

    #[test]
    fn an_operator_accepts_a_step_only_up_to_the_named_time() {
        let clock = stepped_clock(DAY_MS);
        let now_ms = unsigned(wall_clock_ms());
        assert!(clock.accept_step(now_ms - 3_600_000).is_err());
        assert_ne!(clock.step_ms(), 0);
        assert_eq!(clock.accept_step(now_ms + 3_600_000), Ok(()));
        assert_eq!(clock.step_ms(), 0);
    }
}
