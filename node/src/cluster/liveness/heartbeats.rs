//! The timer that all Raft groups of a node share.

use std::sync::Arc;
use std::time::Duration;

use huntlog_raft::RaftTimings;

use crate::partition::Partitions;

/// Makes all Raft groups that this node leads send their heartbeats at the same moment, so that
/// they share a message, and drives the groups' other timers.
///
/// Idle groups skip every other round, which halves their cost, if three heartbeats still fit
/// into a lease.
pub(crate) async fn pace_heartbeats(partitions: Arc<Partitions>, timings: RaftTimings) {
    let mut rounds = tokio::time::interval(Duration::from_millis(timings.heartbeat_ms));
    rounds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let may_skip = timings.election_max_ms >= 6 * timings.heartbeat_ms;
    for is_odd in [false, true].into_iter().cycle() {
        rounds.tick().await;
        for partition in partitions.all().values() {
            if !(may_skip && is_odd && partition.is_idle()) {
                partition.raft().pace_timers(partition.is_dormant());
            }
        }
    }
}
