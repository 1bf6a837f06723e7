//! The metrics of groups. A partition's leader exposes them, with the labels `partition` and
//! `group`.

use huntlog_raft::PartitionId;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::{counter::Counter, family::Family};
use prometheus_client::registry::{Registry, Unit};

use super::metric_set::{Level, Real, metric_set, register, unit};

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub(super) struct GroupLabels {
    partition: u32,
    group: String,
}

impl GroupLabels {
    pub(super) fn new(PartitionId(partition): PartitionId, group: &str) -> Self {
        let group = group.to_owned();
        Self { partition, group }
    }
}

metric_set! {
    /// Metrics of one group in one partition. The gauges are from one log index.
    pub GroupMetrics of pub(super) GroupFamilies by GroupLabels {
        lag_events: Level = "group_lag_events", "Events that match the group's filter and are neither settled nor parked";
        lag_seconds: Real = "group_lag" in Unit::Seconds, "Age of the oldest event that the group has not settled";
        workers: Level = "group_workers", "Workers that have a lease";
        retrying_keys: Level = "group_retrying_keys", "Keys that wait for a retry";
        held_keys: Level = "group_held_keys", "Keys that wait for an operator";
        parked_events: Level = "group_parked_events", "Events that are parked";
        paused: Level = "group_paused", "1 while an operator has paused the group, else 0";
        stalled: Level = "group_stalled", "1 while the group is at its limit of unfinished keys and reads no further, else 0";
        gap_offsets: Level = "group_gap_offsets", "Offsets and parked events that retention deleted before the group had finished with them, until an operator acknowledges the loss";
        effects_rejected: Counter = "group_effects_rejected", "Events of the group's handlers that the rules of their hunts rejected";
        deliveries_done: Counter = "group_deliveries_done", "Deliveries that workers settled as done";
        deliveries_failed: Counter = "group_deliveries_failed", "Deliveries that workers settled as retry, unavailable or park";
        leases_ended: Counter = "group_leases_ended", "Leases that ended because their worker was silent";
    }
}
