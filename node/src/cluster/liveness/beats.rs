//! The one timer of a node's groups.

use std::sync::Arc;
use std::time::Duration;

use huntlog_raft::RaftTimings;

use crate::partitions::Partitions;

/// Makes all groups that this node leads send their heartbeats at the same moment, so that they
/// share a message. Only for a node with several partitions, whose groups depend on it.
pub async fn pace_beats(partitions: Arc<Partitions>, timings: RaftTimings) {
    let lease = Duration::from_millis(timings.election_max_ms);
    let mut rounds = tokio::time::interval(Duration::from_millis(timings.heartbeat_ms));
    rounds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        rounds.tick().await;
        for partition in partitions.all().values() {
            partition.group().pace_timers(lease);
        }
    }
}
