//! I11: every table and queue has a limit and keeps to it.
//!
//! The check reads the metrics that nodes report. In some worlds the tables of the state
//! machine, or the readers' buffers, are small enough to fill up. A world has too few clients to reach
//! the other limits, so separate tests cover those.

use huntlog_machine::Limits;
use huntlog_node::limits::{
    CLIENT_CONNECTIONS_MAX, IN_FLIGHT_APPENDS_MAX, IN_FLIGHT_BYTES_MAX, READ_MESSAGES_AHEAD_MAX,
    READS_MAX, SUBSCRIBERS_MAX,
};
use huntlog_planted::{meters, thresholds};

use crate::metrics::gauge;

/// The metric that tells whether a node is ready. It exists from the start of the process.
const READY: &str = "huntlog_ready";

/// Checks a node's metrics, in Prometheus' text format. Returns whether there was
/// anything to check.
pub(in crate::sim) fn bounded(node: u64, metrics: &str, limits: &Limits) -> Result<bool, String> {
    let missing = |name| format!("I11: node {node} does not measure {name}");
    let ready = gauge(metrics, READY).ok_or_else(|| missing(READY))?;
    if ready < 1.0 {
        // The node is starting, and does not report every metric yet.
        return Ok(false);
    }
    let keys_max = u64::from(limits.keys_max() + limits.key_reserve());
    let limits = [
        ("huntlog_sessions", u64::from(limits.max_sessions)),
        ("huntlog_idempotency_keys", keys_max),
        ("huntlog_short_idempotency_keys", keys_max),
        ("huntlog_hunts", u64::from(limits.hunts_max)),
        ("huntlog_in_flight_bytes", IN_FLIGHT_BYTES_MAX as u64),
        ("huntlog_client_connections", CLIENT_CONNECTIONS_MAX as u64),
        (
            "huntlog_player_index_bytes",
            thresholds::PLAYER_INDEXES_BYTES_MAX.or(u64::MAX),
        ),
        ("huntlog_reads", READS_MAX as u64),
        ("huntlog_subscribers", SUBSCRIBERS_MAX as u64),
        (
            "huntlog_proposer_queue_batches",
            IN_FLIGHT_APPENDS_MAX as u64,
        ),
    ];
    for (name, limit) in limits {
        let value = gauge(metrics, name).ok_or_else(|| missing(name))?;
        if value > limit as f64 {
            return Err(format!(
                "I11: {name} of node {node} is {value}, above its limit {limit}"
            ));
        }
    }
    Ok(true)
}

/// Checks the most that any stream or feed has held during the run.
pub(in crate::sim) fn streams_bounded() -> Result<(), String> {
    let pages = meters::PAGES_QUEUED.peak();
    if pages > thresholds::READ_MESSAGES_AHEAD_MAX.or(READ_MESSAGES_AHEAD_MAX) {
        return Err(format!("I11: a stream has queued {pages} pages"));
    }
    let places = meters::FEED_PLACES.peak();
    if places > thresholds::FEED_PLACES_MAX.or(usize::MAX) {
        return Err(format!("I11: a feed has listed {places} matches"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const METRICS: &str = "# TYPE huntlog_sessions gauge
huntlog_ready 1
huntlog_sessions{partition=\"0\"} 7
huntlog_sessions_other 9999999
huntlog_idempotency_keys{partition=\"0\"} 10
huntlog_short_idempotency_keys{partition=\"0\"} 0
huntlog_hunts{partition=\"0\"} 1
huntlog_in_flight_bytes 0
huntlog_client_connections 3
huntlog_player_index_bytes 0
huntlog_reads 0
huntlog_subscribers 2
huntlog_proposer_queue_batches{partition=\"0\"} 0
";

    fn limits(max_sessions: u32) -> Limits {
        Limits {
            max_sessions,
            ..Limits::default()
        }
    }

    #[test]
    fn a_table_above_its_limit_is_detected() {
        assert_eq!(bounded(1, METRICS, &limits(7)), Ok(true));
        assert!(bounded(1, METRICS, &limits(6)).is_err());
        let with_keys = |keys_per_identity_max| Limits {
            keys_per_identity_max,
            ..Limits::default()
        };
        assert_eq!(bounded(1, METRICS, &with_keys(6)), Ok(true));
        assert!(bounded(1, METRICS, &with_keys(5)).is_err());
    }

    #[test]
    fn an_unready_node_is_skipped_but_needs_the_ready_metric() {
        let starting = METRICS.replace("huntlog_ready 1\n", "huntlog_ready 0\n");
        assert_eq!(bounded(1, &starting, &limits(6)), Ok(false));
        let renamed = METRICS.replace("huntlog_ready", "huntlog_is_ready");
        assert!(bounded(1, &renamed, &limits(7)).is_err());
    }

    #[test]
    fn a_missing_metric_fails_the_check() {
        let without = METRICS.replace("huntlog_reads 0\n", "");
        assert!(bounded(1, &without, &limits(7)).is_err());
    }
}
