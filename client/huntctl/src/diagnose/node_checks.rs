//! Checks of one node's metrics. Each returns its evidence, if any.
//!
//! Alerts use the 99th percentile over several minutes. The doctor samples only a few seconds,
//! in which a single pause would dominate that percentile, so the checks use
//! [`typical_seconds`] instead.

use huntlog_conditions::Condition;
use huntlog_conditions::thresholds::*;

use super::partitions::about_partitions;
use super::sample::{NodeSample, Sample, in_seconds};
use crate::exposition::Exposition;
use crate::output;

/// The typical latency above which appends count as slow. It is higher than [`APPEND_SECONDS`],
/// which even a healthy cluster exceeds under full load.
const APPEND_TYPICAL_SECONDS: f64 = 4.0 * APPEND_SECONDS;
/// The maximum skew between a node's clock and this host's. This check catches clocks that
/// are all wrong by the same amount.
const OWN_CLOCK_SECONDS: f64 = 60.0;
/// The conditions of a replica that has no working leader.
pub(super) const LEADERLESS: &[Condition] = &[Condition::LeaderSilent, Condition::NoLeader];
const MIB: f64 = (1 << 20) as f64;

/// Returns a histogram's typical latency: max(median, p95 / 4). The p95 term reveals repeated
/// stalls. Returns `None` if there are fewer than 20 observations and they add up to less than
/// a second.
fn typical_seconds(metrics: &Exposition, histogram: &str) -> Option<f64> {
    let [count, sum] = ["count", "sum"].map(|it| metrics.value(&format!("{histogram}_{it}")));
    let typical = metrics
        .quantile(histogram, 0.5)?
        .max(metrics.quantile(histogram, 0.95)? / 4.0);
    (count >= 20.0 || sum >= 1.0).then_some(typical)
}

fn joined(texts: impl Iterator<Item = String>) -> Option<String> {
    texts.reduce(|all, next| format!("{all}; {next}"))
}

/// Checks whether any series of `counter` has grown by more than `most` in the last few
/// minutes.
pub(super) fn counted_lately(
    node: &NodeSample,
    counter: &str,
    most: f64,
    what: &str,
) -> Option<String> {
    let counts = node.lately.by_label(counter, "").into_iter();
    let count = counts.map(|(_, count)| count).reduce(f64::max)?;
    let seconds = node.lately_seconds()?;
    (count > most).then(|| format!("{count} {what} in the last {seconds:.0} s"))
}

pub(super) fn handshakes_refused(node: &NodeSample) -> Option<String> {
    let [ports, results] =
        ["port", "result"].map(|it| node.lately.by_label("huntlog_tls_handshakes_total", it));
    let refused = std::iter::zip(ports, results)
        .filter(|(_, (result, count))| *result != "ok" && *count > REFUSALS)
        .map(|((port, _), (result, count))| format!("{count} as {result} at the {port} port"));
    let (refused, seconds) = (joined(refused)?, node.lately_seconds()?);
    Some(format!("in the last {seconds:.0} s, {refused}"))
}

pub(super) fn quarantined(node: &NodeSample) -> Option<String> {
    let all = node.status.quarantined.iter();
    about_partitions(all.map(|it| (it.partition, it.reason.replace('\n', "; "))))
}

/// Checks how often each partition's leader has changed. Transfers for leader balancing do not
/// count. Only the old leader records such a transfer, so the counts of all nodes are subtracted.
pub(super) fn leader_changes(node: &NodeSample, sample: &Sample) -> Option<String> {
    let mut changes = node.lately.by_partition("huntlog_leader_changes_total");
    for other in &sample.nodes {
        for (partition, count) in other.lately.by_partition("huntlog_leaders_balanced_total") {
            *changes.entry(partition).or_default() -= count;
        }
    }
    let seconds = node.lately_seconds()?;
    let often = changes
        .into_iter()
        .filter(|(_, count)| *count > LEADER_CHANGES);
    about_partitions(
        often.map(|(of, count)| (of, format!("{count} changes in the last {seconds:.0} s"))),
    )
}

pub(super) fn draining(node: &NodeSample) -> Option<String> {
    let by_status = node
        .status
        .draining
        .then(|| "it is out of service".to_owned());
    node.report_of(Condition::Draining).or(by_status)
}

/// Checks whether the node's diagnostics are missing, or report a condition that this release
/// of huntctl does not know.
pub(super) fn partial_answer(node: &NodeSample) -> Option<String> {
    let reported = node.diagnostics.conditions.iter();
    let unknown = reported
        .filter(|it| !Condition::ALL.iter().any(|known| known.row().id == it.code))
        .map(|it| {
            format!(
                "it reports {}, which this huntctl does not know: {}",
                it.code, it.message
            )
        });
    node.missing.clone().or(joined(unknown))
}

pub(super) fn digests_ignored(node: &NodeSample) -> Option<String> {
    let through = node.config["raft.ignore_digests_through"].as_u64()?;
    let partition = node.config["raft.ignore_digests_partition"]
        .as_u64()
        .unwrap_or(0);
    let mut partitions = node.status.partitions.iter();
    let applied = partitions
        .find(|it| u64::from(it.partition) == partition)?
        .applied_log_index;
    (through > applied).then(|| format!("through log index {through}, and it is at {applied}"))
}

pub(super) fn clock_skew(node: &NodeSample) -> Option<String> {
    let beyond = |skew: f64, most: f64, reference: &str| {
        let side = if skew > 0.0 { "ahead of" } else { "behind" };
        (skew.abs() > most).then(|| format!("{:.1} s {side} {reference}", skew.abs()))
    };
    let skew = node.metrics.value("huntlog_clock_skew_seconds");
    let is_steady = node.report_of(Condition::ClockStep).is_none();
    (beyond(skew, CLOCK_SKEW_SECONDS, "the voters' median").filter(|_| is_steady)).or_else(|| {
        beyond(
            node.clock_ahead_seconds?,
            OWN_CLOCK_SECONDS,
            "the machine that runs huntctl",
        )
    })
}

pub(super) fn disk_hangs(node: &NodeSample) -> Option<String> {
    node.report_of(Condition::DiskHangs)?;
    let seconds = node
        .metrics
        .value("huntlog_storage_oldest_unsynced_seconds");
    Some(format!("a write has waited for {seconds:.1} s"))
}

pub(super) fn peer_unreachable(node: &NodeSample, sample: &Sample) -> Option<String> {
    let peers = node
        .metrics
        .by_label("huntlog_peer_last_contact_seconds", "peer");
    joined(peers.into_iter().filter_map(|(peer, silence)| {
        // Cap the silence at the peer's uptime: a peer that has just started has not been
        // contacted yet.
        let running = sample
            .node(peer.parse().ok()?)?
            .uptime_seconds()
            .unwrap_or(silence);
        (silence.min(running) > PEER_SILENCE_SECONDS)
            .then(|| format!("node {peer} has not responded to it for {silence:.0} s"))
    }))
}

pub(super) fn peer_slow(node: &NodeSample) -> Option<String> {
    let lease_ms = node.config["raft.election_max_ms"].as_f64()?;
    let peers = node
        .added
        .by_label("huntlog_peer_round_trip_seconds_count", "peer");
    joined(peers.into_iter().filter_map(|(peer, _)| {
        let hellos = node.added.with_label("peer", peer);
        let ms = hellos.quantile("huntlog_peer_round_trip_seconds", 0.5)? * 1e3;
        (ms > lease_ms / 2.0)
            .then(|| format!("about {ms:.0} ms to node {peer}, with a lease of {lease_ms} ms"))
    }))
}

pub(super) fn replica_lagging(node: &NodeSample, sample: &Sample) -> Option<String> {
    let entries = sample.lag_entries(node)? as f64;
    (entries > REPLICA_LAG_ENTRIES).then(|| format!("{entries} entries behind"))
}

pub(super) fn append_slow(node: &NodeSample) -> Option<String> {
    let typical = typical_seconds(&node.added, "huntlog_append_seconds")?;
    let stages = [
        "append",
        "proposer_queue",
        "commit",
        "storage_sync",
        "apply",
    ];
    let [all, queue, commit, sync, apply] = stages.map(|it| {
        node.added
            .mean(&format!("huntlog_{it}_seconds"))
            .unwrap_or_default()
            * 1e3
    });
    (typical > APPEND_TYPICAL_SECONDS).then(|| {
        format!(
            "{all:.0} ms on average: queue {queue:.0}, commit {commit:.0} \
             (one local sync {sync:.0}), apply {apply:.0}"
        )
    })
}

const PROPOSALS: &str = "huntlog_proposals_total";
const FORWARDED: &str = "huntlog_forwarded_requests_total";

pub(super) fn overloaded(node: &NodeSample) -> Option<String> {
    let refused = node
        .added
        .with_label("result", "overloaded")
        .value(PROPOSALS);
    let all = node.added.value(PROPOSALS) + node.added.value(FORWARDED);
    (refused > OVERLOADED_RATIO * all)
        .then(|| format!("{refused} of {all} batches in {:.0} s", node.added_seconds))
}

pub(super) fn unknown_outcomes(node: &NodeSample) -> Option<String> {
    let count = node.added.with_label("result", "unknown").value(PROPOSALS)
        + node.added.with_label("result", "lost").value(FORWARDED);
    (count > 0.0).then(|| format!("{count} batches in {:.0} s", node.added_seconds))
}

pub(super) fn subscriber_lagging(node: &NodeSample) -> Option<String> {
    let gauge = "huntlog_subscriber_lag_events_max";
    let added = node.added.by_partition(gauge);
    let lags = node.metrics.by_partition(gauge).into_iter();
    about_partitions(lags.filter_map(|(partition, lag)| {
        let (grown, seconds) = (*added.get(&partition)?, node.added_seconds);
        let text = format!("{lag} events behind, {grown} more than {seconds:.0} s ago");
        // Require that the lag was already high in the first sample: a subscriber that started
        // after that sample may still catch up.
        (lag - grown > SUBSCRIBER_LAG_EVENTS && grown >= 0.0).then_some((partition, text))
    }))
}

/// Names the groups whose `gauge` is above `most` in a partition that the node leads.
pub(super) fn groups_above(
    node: &NodeSample,
    gauge: &str,
    most: f64,
    what: &str,
) -> Option<String> {
    let mut above = node.metrics.by_label(gauge, "group");
    above.retain(|(_, value)| *value > most);
    above.sort_by(|one, other| one.0.cmp(other.0).then(other.1.total_cmp(&one.1)));
    above.dedup_by_key(|(group, _)| *group);
    let texts = above.iter().map(|(group, value)| {
        let workers = node
            .metrics
            .with_label("group", group)
            .sum("huntlog_group_workers");
        let note = if workers == Some(0.0) {
            ", no workers"
        } else {
            ""
        };
        format!("{group}: {value:.0} {what}{note}")
    });
    texts.reduce(|all, next| format!("{all}; {next}"))
}

fn limit_of(node: &NodeSample, what: &str) -> Option<f64> {
    node.metrics.with_label("what", what).sum("huntlog_limit")
}

fn nearly_used(used: f64, limit: f64, what: &str) -> Option<String> {
    (used > LIMIT_RATIO * limit).then(|| format!("{used:.0} of {limit:.0} {what}"))
}

/// Checks whether any count is near its limit. Limits in bytes have separate conditions.
pub(super) fn near_limit(node: &NodeSample) -> Option<String> {
    let limits = node.metrics.by_label("huntlog_limit", "what").into_iter();
    joined(
        limits
            // The first two have conditions of their own, and a full index drops its oldest events.
            .filter(|(what, _)| {
                !matches!(
                    *what,
                    "in_flight_bytes" | "memory_bytes" | "player_index_bytes"
                )
            })
            .filter_map(|(what, limit)| {
                let gauge = format!("huntlog_{what}");
                let each = node.metrics.by_partition(&gauge);
                if each.is_empty() {
                    return nearly_used(node.metrics.sum(&gauge)?, limit, what);
                }
                let near = |(of, used)| Some((of, nearly_used(used, limit, what)?));
                about_partitions(each.into_iter().filter_map(near))
            }),
    )
}

pub(super) fn descriptors_near_limit(node: &NodeSample) -> Option<String> {
    let open = node.metrics.sum("process_open_fds")?;
    nearly_used(open, node.metrics.sum("process_max_fds")?, "descriptors")
}

pub(super) fn descriptor_limit_low(node: &NodeSample) -> Option<String> {
    let places = limit_of(node, "client_connections")?;
    let limit = node.metrics.value("process_max_fds");
    (places < CLIENT_CONNECTIONS_MIN).then(|| format!("{limit} descriptors, for {places} clients"))
}

/// Checks whether the disk will soon be full at the rate of the last few minutes. Writes come in
/// bursts, so the seconds between two samples say nothing. Reports nothing if the data directory
/// still fits once the log has reached its retention limit.
pub(super) fn disk_filling(node: &NodeSample) -> Option<String> {
    let gauge = "huntlog_disk_free_bytes";
    let seconds = in_seconds(node.diagnostics.earlier_metrics_age?);
    let (free, taken) = (
        node.metrics.sum(gauge)? / MIB,
        -node.lately.sum(gauge)? / MIB,
    );
    let left_seconds = free / taken * seconds;
    let limit = node.config["retention.max_bytes"]
        .as_f64()
        .filter(|bytes| *bytes > 0.0);
    let fits = limit.is_some_and(|bytes| growth_until(node, bytes) / MIB < free);
    (taken > 0.0 && !fits && left_seconds < DISK_FULL_SECONDS).then(|| {
        let hours = left_seconds / 3_600.0;
        format!(
            "{taken:.0} MiB used in {seconds:.0} s; the free {free:.0} MiB last {hours:.1} hours"
        )
    })
}

/// Estimates the bytes by which the data directory grows until retention holds the log at `max_bytes`.
fn growth_until(node: &NodeSample, max_bytes: f64) -> f64 {
    const SEGMENT_BYTES: f64 = 64.0 * MIB;
    let log = node.metrics.value("huntlog_storage_segments_bytes");
    let directory = node.metrics.value("huntlog_storage_directory_bytes");
    // The index and the snapshots are taken to keep their ratio to the log. The open segment is
    // allocated in full from its start.
    let ratio = (directory / (log + SEGMENT_BYTES)).max(1.0);
    (1.1 * max_bytes + 2.0 * SEGMENT_BYTES - log) * ratio
}

pub(super) fn dormant_replicas(node: &NodeSample) -> Option<String> {
    let bytes = node.metrics.sum("huntlog_dormant_bytes")?;
    (bytes > 0.0).then(|| format!("{} on disk", output::bytes(bytes)))
}

pub(super) fn sync_slow(node: &NodeSample, sample: &Sample) -> Option<String> {
    let histogram = "huntlog_storage_sync_seconds";
    let typical_of = |node: &NodeSample| {
        typical_seconds(&node.added, histogram).or(typical_seconds(&node.lately, histogram))
    };
    let own = typical_of(node)?;
    let mut all: Vec<f64> = sample.nodes.iter().filter_map(typical_of).collect();
    all.sort_by(f64::total_cmp);
    let usual = all[(all.len() - 1) / 2];
    (own > (SYNC_FACTOR * usual).clamp(SYNC_COMPARED_SECONDS, SYNC_SECONDS)).then(|| {
        format!(
            "about {:.0} ms a sync; the median node takes {:.1} ms",
            own * 1e3,
            usual * 1e3
        )
    })
}

pub(super) fn unsafe_file_system(node: &NodeSample) -> Option<String> {
    let (name, bytes) = node
        .metrics
        .by_label("huntlog_disk_size_bytes", "file_system")
        .pop()?;
    UNSAFE_FILE_SYSTEMS
        .contains(&name)
        .then(|| format!("{name}, {:.0} MiB", bytes / MIB))
}

/// Checks for an overdue snapshot. Both samples must show entries that no snapshot covers: an
/// idle node's snapshot is old by design, and stays old for up to a second after the next entry
/// arrives.
pub(super) fn snapshot_stale(node: &NodeSample) -> Option<String> {
    let every = node.config["snapshot.every_seconds"].as_f64()?;
    let gauge = "huntlog_snapshot_pending_bytes";
    let (pending, added) = (
        node.metrics.by_partition(gauge),
        node.added.by_partition(gauge),
    );
    let ages = node.metrics.by_partition("huntlog_snapshot_age_seconds");
    about_partitions(ages.into_iter().filter_map(|(partition, age)| {
        let (bytes, new_bytes) = (*pending.get(&partition)?, added.get(&partition)?);
        let text = format!("none for {age:.0} s, with {bytes} bytes of new log");
        (age > SNAPSHOT_FACTOR * every && bytes > new_bytes.max(0.0)).then_some((partition, text))
    }))
}

pub(super) fn erasure_pending(node: &NodeSample) -> Option<String> {
    let ages = node.metrics.by_partition("huntlog_erasure_pending_seconds");
    let seconds = ages.into_values().fold(0.0, f64::max);
    (seconds > 0.0).then(|| format!("for {:.1} days", seconds / 86_400.0))
}

pub(super) fn scrub_stalled(node: &NodeSample) -> Option<String> {
    let seconds = node.metrics.value("huntlog_storage_scrub_idle_seconds");
    (seconds > SCRUB_SECONDS).then(|| format!("idle for {:.0} hours", seconds / 3_600.0))
}
