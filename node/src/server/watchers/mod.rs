//! Tasks that watch a running node.

mod clocks;
mod fatal;
mod gauges;
mod keys;
mod readiness;
mod room;
mod warnings;

use std::time::Duration;

pub(super) use clocks::{store_clock, watch_clock};
pub(super) use fatal::{watch_digests, watch_raft, watch_tasks};
pub(super) use gauges::{
    evict_player_indexes, keep_earlier_metrics, measure_directory, measure_log, sample,
};
pub(super) use keys::watch_keys;
pub(super) use readiness::{await_partitions, become_ready, watch_leader};
pub(super) use room::watch_room;
pub(super) use warnings::{watch_jobs, watch_members, watch_names, watch_platform, watch_writes};

/// Interval at which gauges without change notifications are updated.
const METRICS_INTERVAL: Duration = Duration::from_secs(1);
