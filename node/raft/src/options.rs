//! The openraft options huntlog runs with, and why.

use std::sync::Arc;
use std::time::Duration;

use openraft::{Config, ConfigError, SnapshotPolicy};

use crate::limits;

/// The timers of the consensus protocol, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RaftTimings {
    /// The interval of the leader's heartbeats.
    pub heartbeat_ms: u64,
    /// The shortest time from the end of the leader's lease until a follower asks for
    /// votes.
    pub election_min_ms: u64,
    /// The longest time from the end of the leader's lease until a follower asks for votes.
    /// Also the length of that lease, as followers see it.
    pub election_max_ms: u64,
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).expect("a timeout is far below 2^64 ms")
}

/// Returns openraft's validated options for a group of the cluster `cluster_name`.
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
        election_timeout_min: timings.election_min_ms,
        election_timeout_max: timings.election_max_ms,
        // A partitioned node must not inflate its term, and then depose a working leader when
        // it rejoins (Raft dissertation, section 9.6).
        enable_pre_vote: Some(true),
        // `committed` is saved lazily, so a restarted leader that resumed without an
        // election could miss entries that it had committed.
        enable_leader_restore: Some(false),
        // The node triggers snapshots itself, by bytes and time, which openraft does not track.
        snapshot_policy: SnapshotPolicy::Never,
        // The node also purges the log itself, according to its retention settings.
        max_in_snapshot_log_to_keep: u64::MAX,
        max_payload_entries: limits::REPLICATION_ENTRIES_MAX,
        max_append_entries: Some(limits::REPLICATION_ENTRIES_MAX),
        // The timeout of a whole snapshot transfer. A stalled transfer fails much earlier.
        install_snapshot_timeout: millis(limits::SNAPSHOT_TRANSFER_TIMEOUT),
        backoff: format!("{}ms", limits::PEER_BACKOFF.as_millis()),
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
    fn what_openraft_would_do_by_itself_is_turned_off() {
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
