//! The openraft options huntlog runs with, and why.

use std::sync::Arc;
use std::time::Duration;

use openraft::{Config, ConfigError, SnapshotPolicy};

use crate::limits;

/// The timers of the consensus protocol, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RaftTimings {
    pub heartbeat_ms: u64,
    /// The shortest time from the end of the leader's lease until a follower asks for
    /// votes.
    pub election_min_ms: u64,
    /// The longest time from the end of the leader's lease until a follower asks for votes.
    /// Also the length of that lease, as followers see it.
    pub election_max_ms: u64,
}

impl RaftTimings {
    /// Returns the leader's lease: the time after a heartbeat within which a follower grants no
    /// vote.
    pub fn lease(self) -> Duration {
        Duration::from_millis(self.election_max_ms)
    }

    /// Returns the time without a response from a quorum after which a leader no longer holds off
    /// elections. It is long enough for an election to finish between two leases.
    pub fn quorum_timeout(self) -> Duration {
        limits::PEER_RESPONSE_TIMEOUT.max(4 * self.lease())
    }

    /// Returns the time without progress after which replication counts as stalled.
    pub(crate) fn stall_timeout(self) -> Duration {
        limits::STALL_TIMEOUT_MIN.max(2 * self.quorum_timeout())
    }
}

/// Returns openraft's validated options for a Raft group of the cluster `cluster_name`.
///
/// # Errors
/// When the timers do not fit together.
pub(crate) fn raft_options(
    cluster_name: &str,
    timings: RaftTimings,
) -> Result<Arc<Config>, ConfigError> {
    let options = Config {
        cluster_name: cluster_name.to_owned(),
        heartbeat_interval: timings.heartbeat_ms,
        // Never skip a heartbeat, even right after replication. Heartbeats renew the lease on
        // all followers at once, which gives them a common starting point for staggering their
        // candidacies. Followers also watch the connection that carried the last heartbeat: if
        // it closes, the leader has probably died.
        heartbeat_min_interval: Some(0),
        // `RaftGroup::pace_timers` sends the heartbeats of all Raft groups at once, and enables
        // elections.
        enable_tick: false,
        enable_heartbeat: false,
        enable_elect: false,
        // This would silence a leader, and cancel its snapshots, after one lease without a quorum,
        // which a slow link or a busy machine can cause. `Following` does that job instead.
        quorum_loss_probe_interval: None,
        election_timeout_min: timings.election_min_ms,
        election_timeout_max: timings.election_max_ms,
        // A partitioned node must not inflate its term, and then depose a working leader when
        // it rejoins (Raft dissertation, section 9.6).
        enable_pre_vote: Some(true),
        // A restarted leader would campaign at once, even if it is drained or its replica dormant.
        enable_leader_restore: Some(false),
        // The node triggers snapshots itself, by bytes and time, which openraft does not track.
        snapshot_policy: SnapshotPolicy::Never,
        // The node also purges the log itself, according to its retention settings.
        max_in_snapshot_log_to_keep: u64::MAX,
        max_payload_entries: limits::REPLICATION_ENTRIES_MAX,
        max_append_entries: Some(limits::REPLICATION_ENTRIES_MAX),
        backoff: Some(limits::PEER_BACKOFF.to_owned()),
        ..Config::default()
    };
    Ok(Arc::new(options.validate()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// openraft's defaults for these options are unsafe or very costly here, and no other test
    /// would notice if an option reverted to its default.
    #[test]
    fn unsafe_openraft_defaults_are_overridden() {
        let timings = RaftTimings {
            heartbeat_ms: 50,
            election_min_ms: 150,
            election_max_ms: 300,
        };
        let options = raft_options("c", timings).expect("sound");
        assert_eq!(options.enable_pre_vote, Some(true));
        assert_eq!(options.enable_leader_restore, Some(false));
        assert_eq!(options.heartbeat_min_interval, Some(0));
        assert_eq!(options.snapshot_policy, SnapshotPolicy::Never);
        assert_eq!(options.max_in_snapshot_log_to_keep, u64::MAX);
        assert_ne!(options.allow_log_reversion, Some(true));
    }
}
