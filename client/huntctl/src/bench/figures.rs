//! All figures of the benchmarks, each with its name, unit and meaning.

use std::collections::BTreeMap;

use crate::run::latency::Latencies;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unit {
    PerSecond,
    Millis,
    Seconds,
    Bytes,
    Count,
}

impl Unit {
    /// Returns the suffix of a figure's name in JSON.
    pub(crate) fn suffix(self) -> &'static str {
        match self {
            Self::PerSecond => "_per_second",
            Self::Millis => "_ms",
            Self::Seconds => "_seconds",
            Self::Bytes => "_bytes",
            Self::Count => "",
        }
    }

    pub(crate) fn show(self, value: f64) -> String {
        match self {
            Self::PerSecond => format!("{value:.0} /s"),
            Self::Millis if value < 10.0 => format!("{value:.3} ms"),
            Self::Millis => format!("{value:.1} ms"),
            Self::Seconds => format!("{value:.2} s"),
            Self::Bytes if value >= 1e6 => format!("{:.1} MB", value / 1e6),
            Self::Bytes => format!("{value:.0} B"),
            Self::Count if value.fract() == 0.0 => format!("{value:.0}"),
            Self::Count => format!("{value:.1}"),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Kind {
    /// The name in reports and assertions.
    pub name: &'static str,
    pub unit: Unit,
    /// The meaning; empty for a further percentile of the figure before.
    pub what: &'static str,
}

macro_rules! kinds {
    ($( $name:literal $unit:ident $what:literal; )*) => {
        &[$( Kind { name: $name, unit: Unit::$unit, what: $what }, )*]
    };
}

pub(super) const APPENDS: &[Kind] = kinds! {
    "rate" PerSecond "events acknowledged";
    "mean" Millis "until an append is acknowledged";
    "p50" Millis "the same, median";
    "p90" Millis "";
    "p99" Millis "";
    "p99.9" Millis "";
    "max" Millis "the longest";
    "errors" Count "appends that failed";
    "unsent" Count "scheduled requests that could not be submitted";
    "rejected" Count "events refused by the rules of the hunt";
    "retries" Count "requests sent again";
    "duplicates" Count "requests acknowledged as duplicates";
};

pub(super) const DELIVERIES: &[Kind] = kinds! {
    "delivered" PerSecond "events received by subscribers, all together";
    "delivery_mean" Millis "until a subscriber has an event";
    "delivery_p50" Millis "the same, median";
    "delivery_p90" Millis "";
    "delivery_p99" Millis "";
    "delivery_p99.9" Millis "";
    "delivery_max" Millis "the longest";
    "undelivered" Count "events acknowledged that a subscriber did not receive";
};

pub(super) const GROUPS: &[Kind] = kinds! {
    "settled" PerSecond "events settled in the log, without failing keys";
    "delivery_p50" Millis "from when an append was due until its handler begins";
    "delivery_p99" Millis "";
    "p50" Millis "until an append of the load is acknowledged";
    "p99" Millis "";
    "pause_median" Millis "no handler began, after the leader was killed";
    "pause_max" Millis "the longest";
    "beyond_failover_median" Millis "that pause, less the time until an append was acknowledged";
    "beyond_failover_max" Millis "the longest";
    "redelivered" Count "events that a handler got twice";
};

/// Figures of questions about the past.
pub(super) const PAST: &[Kind] = kinds! {
    "moment_p50" Millis "a scoreboard of any hunt at a random offset, without checkpoints";
    "moment_p99" Millis "";
    "recorded_p50" Millis "the same, of the recorded hunt only";
    "recorded_p99" Millis "";
    "cached_p50" Millis "of the recorded hunt only, with checkpoints";
    "cached_p99" Millis "";
    "cold_p50" Millis "of any hunt, without checkpoints, after a restart with an empty page cache";
    "cold_p99" Millis "";
    "history" Millis "200 frames of the recorded hunt";
    "what_if" Millis "the recorded hunt with one answer more";
    "alone_p50" Millis "until an append is acknowledged, at 20,000 events a second";
    "alone_p99" Millis "";
    "beside_p50" Millis "the same while moments are asked for";
    "beside_p99" Millis "";
};

pub(super) const READS: &[Kind] = kinds! {
    "read" PerSecond "events read, all readers together";
};

/// Figures of the nodes and the generator while they were under load.
pub(super) const NODES: &[Kind] = kinds! {
    "cpu" Seconds "CPU of all nodes for a million events";
    "generator_cpu" Seconds "CPU of this process for a million events";
    "memory" Bytes "resident, on the node that uses most, at the end";
    "memory_before" Bytes "the same at the beginning";
    "memory_peak" Bytes "most ever resident, on the node that uses most";
    "generator_memory" Bytes "resident, of this process";
    "written" Bytes "disk writes per event, all nodes together";
    "kept" Bytes "log size per event, all nodes together";
    "terms" Count "new Raft terms (elections)";
    "entries_per_sync" Count "log writes made durable by one fdatasync";
    "events_per_sync" Count "events made durable by one fdatasync";
    "events_per_entry" Count "events in an entry";
    "cpu_per_entry" Millis "CPU of all nodes for one entry";
    "switches_per_entry" Count "context switches of all nodes for one entry";
    "messages_per_entry" Count "requests and responses between the nodes for one entry";
    "segments_per_entry" Count "TCP segments of this machine for one entry; without those of remote nodes";
    "steal_percent" Count "share of this machine's CPU time that its host gave to others";
    "queue_mean" Millis "an entry's oldest append waited for its proposal";
    "queue_p99" Millis "";
    "sync_mean" Millis "one fdatasync of the log";
    "sync_p99" Millis "";
    "commit_mean" Millis "from an entry's proposal until a quorum has it on disk";
    "commit_p99" Millis "";
    "apply_mean" Millis "an entry is applied";
    "apply_p99" Millis "";
    "append_mean" Millis "from taking an append to its outcome, in the leader";
    "append_p99" Millis "";
};

pub(super) const FAILOVERS: &[Kind] = kinds! {
    "kills" Count "leaders killed";
    "recovery_median" Millis "from the kill to the next acknowledged append";
    "recovery_max" Millis "the longest";
    "others_max" Millis "the longest append meanwhile, in partitions that other nodes led";
    "acknowledged" Count "events acknowledged";
    "errors" Count "appends that failed";
    "retries" Count "requests sent again";
    "duplicates" Count "requests acknowledged as duplicates";
    "lost" Count "events acknowledged that a node does not have";
    "duplicated" Count "events that a node has twice or out of order";
};

pub(super) const RESTARTS: &[Kind] = kinds! {
    "log" Bytes "log of one node";
    "filled" PerSecond "events appended to get there";
    "memory" Bytes "resident before the kill, on the node that uses most";
    "ready_median" Millis "from the start of a killed node until it is ready";
    "ready_max" Millis "the longest";
};

pub(super) const CONNECTIONS: &[Kind] = kinds! {
    "total" Seconds "until the last connection got a response, or failed";
    "connected" Count "connections that got a response";
    "failures" Count "connections that were refused or timed out";
    "memory" Bytes "resident with all of them open, on the node that uses most";
};

pub(super) const SYNCS: &[Kind] = kinds! {
    "rate" PerSecond "writes with an fdatasync, one after the other";
    "mean" Millis "one of them";
    "p50" Millis "the same, median";
    "p90" Millis "";
    "p99" Millis "";
    "p99.9" Millis "";
    "max" Millis "the longest";
    "stalls" Count "those that took 50 ms or more";
};

/// The figures of one run, or the medians of several, by name.
pub(super) type Figures = BTreeMap<&'static str, f64>;

/// Returns the median, minimum and maximum of `values`, of which there is at least one.
pub(super) fn spread(mut values: Vec<f64>) -> [f64; 3] {
    values.sort_by(f64::total_cmp);
    let last = values.len() - 1;
    let median = f64::midpoint(values[last / 2], values[last.div_ceil(2)]);
    [median, values[0], values[last]]
}

/// Adds the statistics of a histogram that `kinds` have a figure for: those named `prefix` and
/// then `mean`, `max` or a percentile. An empty histogram adds nothing.
pub(super) fn add_latencies(
    figures: &mut Figures,
    kinds: &[Kind],
    prefix: &str,
    times_us: &Latencies,
) {
    for kind in kinds.iter().filter(|_| !times_us.is_empty()) {
        let millis = match kind.name.strip_prefix(prefix) {
            Some("mean") => times_us.mean() / 1e3,
            Some("p50") => times_us.millis_at(0.5),
            Some("p90") => times_us.millis_at(0.9),
            Some("p99") => times_us.millis_at(0.99),
            Some("p99.9") => times_us.millis_at(0.999),
            Some("max") => times_us.millis_at(1.0),
            _ => continue,
        };
        figures.insert(kind.name, millis);
    }
}
