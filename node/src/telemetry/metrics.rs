//! The registry, and the metrics of the node as a whole, each with its name, unit and help.
//!
//! The registry is a value, not a global, because several nodes live in one process in
//! tests and simulations. Code that records a metric looks up its handle once and keeps it.
//! Recording is then an atomic operation or, for a histogram, a short, uncontended lock.
//!
//! Names are `huntlog_<what>[_<unit>]`, counters end in `_total` (which the encoder adds).
//! Names and labels are a contract: rules and dashboards of operators depend on them.

use std::sync::Arc;

use huntlog_conditions::Condition;
use huntlog_raft::{NodeId, PartitionId};
use prometheus_client::{
    encoding::{EncodeLabelSet, text},
    metrics::{counter::Counter, family::Family},
    registry::{Registry, Unit},
};

use super::{
    attempts::Attempts,
    group_metrics::{GroupFamilies, GroupLabels, GroupMetrics},
    health::{Health, HealthState},
    labels::Job,
    measures::{Seconds, Sizes},
    metric_set::{Level, Real, metric_set, register, unit},
    partition_metrics::{PartitionFamilies, PartitionMetrics},
    process::ProcessCollector,
    recent::Recent,
    rpc::RpcMetrics,
    slow::SlowLog,
};

metric_set! {
    /// Metrics of the work for readers.
    pub(crate) ReaderMetrics {
        queued_reads: Level = "queued_reads",
            "Reads in the longest queue, for the read pool or for a Read stream";
        player_index_bytes: Level = "player_index" in Unit::Bytes,
            "Memory of the indexes of players' events";
    }
}

metric_set! {
    /// Metrics of retention.
    pub(crate) RetentionMetrics {
        excess_bytes: Level = "retention_excess" in Unit::Bytes,
            "Log beyond retention.max_bytes that stays because new events are stored before old ones";
    }
}

metric_set! {
    /// Metrics of the node as a whole.
    pub NodeMetrics {
        in_flight_bytes: Level = "in_flight" in Unit::Bytes,
            "Bytes charged for appends in flight";
        state_bytes: Level = "state" in Unit::Bytes,
            "Memory in use without the caches: mainly hunts, groups, sessions and idempotency keys";
        memory_used_bytes: Level = "memory_used" in Unit::Bytes,
            "Memory in use that counts against the node's limit, by the allocator";
        disk_floor_bytes: Level = "disk_floor" in Unit::Bytes,
            "The free disk space below which the node is full";
        past_bytes: Level = "past" in Unit::Bytes,
            "Memory that is reserved for replays of the past, or holds their results and kept views";
        past_budget_bytes: Level = "past_budget" in Unit::Bytes,
            "The most that huntlog_past_bytes can be";
        client_connections: Level = "client_connections",
            "Open connections on the client port";
        subscribing_connections: Level = "subscribing_connections",
            "Connections on the client port that carry a subscription";
        reads: Level = "reads",
            "Open Read streams";
        subscribers: Level = "subscribers",
            "Open Subscribe streams";
        subscribers_dropped: Counter = "subscribers_dropped",
            "Subscribers and readers disconnected because they stopped reading";
        clock_skew_seconds: Real = "clock_skew" in Unit::Seconds,
            "This node's clock minus the median of the voters' clocks";
        log_time_lead_seconds: Real = "log_time_lead" in Unit::Seconds,
            "The most by which a partition's log time is ahead of the voters' clocks; 0 up to 5 s";
        peer_messages: Counter = "peer_messages",
            "Messages with entries or heartbeats that this node has received, and its responses to them";
        port_bytes: Counters<2> = "port" in Unit::Bytes,
            "Bytes received and sent on the connections that this node has accepted, without TLS framing";
        feature_level_max: Level = "feature_level_max",
            "The highest feature level that this node's release reads";
        ready: Level = "ready",
            "1 while the node is ready to serve, else 0";
        partitions: Level = "partitions",
            "Partitions of the cluster, those of pools included";
        replicas: Level = "replicas",
            "Partitions that this node serves";
        placement_replicas: Level = "placement_replicas",
            "The number of replicas of each partition; 0 without placement";
        placement_moves: Level = "placement_moves",
            "Partitions whose replicas are being moved; 0 unless this node leads partition 0";
        dormant_bytes: Level = "dormant" in Unit::Bytes,
            "Disk space of the entries and newest snapshots of the replicas that this node does not serve";
        placement_decisions: Counters<1> = "placement_decisions",
            "Changes of the placement table that this node has decided, by reason";
        log_warnings: Counter = "log_warnings",
            "Warnings logged";
        log_errors: Counter = "log_errors",
            "Errors logged";
        log_lines_dropped: Counter = "log_lines_dropped",
            "Log lines dropped because standard error was not read in time";
    }
}

metric_set! {
    /// Metrics of the storage engine, which all partitions share.
    pub StorageMetrics {
        sync_seconds: Seconds = "storage_sync" in Unit::Seconds,
            "Duration of one fdatasync of the log";
        sync_bytes: Sizes = "storage_sync_written" in Unit::Bytes,
            "Log bytes made durable by one fdatasync";
        sync_writes: Sizes = "storage_sync_writes",
            "Writes (entries, votes, truncations) made durable by one fdatasync";
        oldest_unsynced_seconds: Real = "storage_oldest_unsynced" in Unit::Seconds,
            "Age of the oldest write that is not synced yet";
        queue_writes: Level = "storage_queue_writes",
            "Writes waiting for the log writer";
        segments: Level = "storage_segments",
            "Log segments on disk";
        segment_bytes: Level = "storage_segments" in Unit::Bytes,
            "Total size of the log segments on disk";
        directory_bytes: Level = "storage_directory" in Unit::Bytes,
            "Disk space of the whole data directory, with the index and the snapshots";
        scrubbed_bytes: Counter = "storage_scrubbed" in Unit::Bytes,
            "Bytes of sealed segments read again to verify them";
        scrub_passes: Counter = "storage_scrub_passes",
            "Completed scrub passes over all sealed segments";
        scrub_idle_seconds: Real = "storage_scrub_idle" in Unit::Seconds,
            "Time since the scrub last made progress; it rests for a day after each pass";
        damaged_segments: Level = "storage_damaged_segments",
            "Segments found damaged since the node started, by the scrub or by readers";
    }
}

/// The label of a job's metrics. Prometheus reserves the label name `job`.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct JobLabel {
    task: Job,
}

metric_set! {
    /// Metrics of one kind of background job.
    JobMetrics of JobFamilies by JobLabel {
        failures: Counter = "job_failures",
            "Failed attempts of a background job";
        failing: Level = "jobs_failing",
            "Background jobs whose last attempt failed";
    }
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct PeerLabel {
    peer: u64,
}

metric_set! {
    /// Metrics of the hellos that this node sends to another member every second.
    pub PeerMetrics of PeerFamilies by PeerLabel {
        last_contact_seconds: Real = "peer_last_contact" in Unit::Seconds,
            "Time since a peer last responded to a probe, or since the first probe";
        round_trip_seconds: Seconds = "peer_round_trip" in Unit::Seconds,
            "Round-trip time of a peer probe";
    }
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct DiskLabel {
    file_system: String,
}

metric_set! {
    /// Metrics of the data directory's disk.
    pub DiskMetrics of DiskFamilies by DiskLabel {
        free_bytes: Level = "disk_free" in Unit::Bytes,
            "Space that this node can still use on its data directory's disk";
        size_bytes: Level = "disk_size" in Unit::Bytes,
            "Size of the data directory's disk";
    }
}

/// Gauges with `N` labels, whose names and values are constants.
type Levels<const N: usize> = Family<[(&'static str, &'static str); N], Level>;

metric_set! {
    /// Gauges with one series per item: health conditions, the cluster's id, limits and
    /// settings.
    Listings {
        health: Levels<2> = "health",
            "1 while /readyz reports this condition for the node as a whole, else 0";
        cluster: Family<[(&'static str, String); 1], Level> = "cluster_member",
            "1, with the id of the cluster that this node belongs to";
        limit: Levels<1> = "limit",
            "The limit of the gauge huntlog_<what>; memory_bytes limits the resident memory";
        setting: Levels<1> = "setting",
            "The value of a numeric key of the configuration";
    }
}

/// The byte counters of a port.
#[derive(Debug, Clone, Default)]
pub(crate) struct Traffic {
    pub received: Counter,
    pub sent: Counter,
}

impl NodeMetrics {
    pub(crate) fn traffic(&self, port: &'static str) -> Traffic {
        let [received, sent] = ["received", "sent"].map(|direction| {
            let labels = [("port", port), ("direction", direction)];
            self.port_bytes.get_or_create_owned(&labels)
        });
        Traffic { received, sent }
    }
}

/// Counters with `N` labels, whose names and values are constants.
type Counters<const N: usize> = Family<[(&'static str, &'static str); N], Counter>;

metric_set! {
    /// Metrics of TLS, access and the audit log.
    pub SecurityMetrics {
        handshakes: Counters<2> = "tls_handshakes",
            "TLS handshakes of incoming connections, by port and result";
        certificate_not_after_seconds: Levels<1> = "tls_certificate_not_after" in Unit::Seconds,
            "Expiry time of an active certificate, in seconds since 1970";
        access_hash: Family<[(&'static str, String); 1], Level> = "access_rules",
            "1, with the hash of the active access rules";
        denied: Counters<1> = "requests_denied",
            "Requests and batches refused for lack of an identity or of a permission";
        quota_refusals: Counters<1> = "quota_refusals",
            "Batches and subscriptions refused by a limit of an identity's quota";
        connections_revoked: Counter = "connections_revoked",
            "Connections closed because a certificate or an identity expired, changed or was withdrawn";
        audit_lines: Counter = "audit_lines",
            "Lines written to the audit log";
        audit_lines_dropped: Counter = "audit_lines_dropped",
            "Lines missing from the audit log: refusals beyond its rate, and failed writes";
    }
}

#[derive(Debug)]
pub struct Metrics {
    registry: Registry,
    pub node: NodeMetrics,
    pub(crate) readers: ReaderMetrics,
    pub(crate) retention: RetentionMetrics,
    pub storage: StorageMetrics,
    /// Requests, on both ports.
    pub rpc: RpcMetrics,
    /// TLS, access and the audit log.
    pub security: SecurityMetrics,
    /// The counter and writer of slow requests.
    pub slow: Arc<SlowLog>,
    /// Earlier metrics and the newest log lines.
    pub recent: Arc<Recent>,
    jobs: JobFamilies,
    peers: PeerFamilies,
    disks: DiskFamilies,
    listings: Listings,
    partitions: PartitionFamilies,
    groups: GroupFamilies,
    /// The lock that lets only one scraper encode the metrics at a time.
    scraping: tokio::sync::Mutex<()>,
}

impl Metrics {
    /// Registers every metric. `version`, `node_id` and `cluster_name` become
    /// the labels of `huntlog_build_info`.
    pub fn new(version: &str, node_id: u64, cluster_name: &str) -> Self {
        let mut root = Registry::default();
        root.register_collector(Box::new(ProcessCollector::new()));
        let registry = root.sub_registry_with_prefix("huntlog");
        // A gauge, since promtool and some collectors refuse a scrape that has the type `info`.
        let build = Family::<_, Level>::default();
        let labels = [
            ("version", version.to_owned()),
            ("node_id", node_id.to_string()),
            ("cluster", cluster_name.to_owned()),
        ];
        build.get_or_create(&labels).set(1);
        registry.register(
            "build_info",
            "1, with the running release and the node's id",
            build,
        );
        Self {
            node: NodeMetrics::register(registry),
            readers: ReaderMetrics::register(registry),
            retention: RetentionMetrics::register(registry),
            storage: StorageMetrics::register(registry),
            rpc: RpcMetrics::register(registry),
            security: SecurityMetrics::register(registry),
            slow: Arc::new(SlowLog::register(registry)),
            recent: Arc::default(),
            jobs: JobFamilies::register(registry),
            peers: PeerFamilies::register(registry),
            disks: DiskFamilies::register(registry),
            listings: Listings::register(registry),
            partitions: PartitionFamilies::register(registry),
            groups: GroupFamilies::register(registry),
            scraping: tokio::sync::Mutex::default(),
            registry: root,
        }
    }

    /// Returns the handles of one partition's metrics. They are exposed from now on, and
    /// begin at 0.
    pub fn partition(&self, partition: PartitionId) -> PartitionMetrics {
        self.partitions.handles(partition)
    }

    /// Returns the handles of a hosted group's metrics, which are exposed from now on.
    pub fn group(&self, partition: PartitionId, group: &str) -> GroupMetrics {
        self.groups.handles(&GroupLabels::new(partition, group))
    }

    /// Removes the metrics of a group that this node no longer coordinates.
    pub(crate) fn forget_group(&self, partition: PartitionId, group: &str) {
        self.groups.remove(&GroupLabels::new(partition, group));
    }

    /// Marks a partition as quarantined, and removes the gauges of its stopped replica.
    pub(crate) fn quarantine(&self, partition: PartitionId) {
        self.partitions.quarantine(partition);
    }

    /// Returns the handles of a peer's metrics, which are exposed until [`Self::forget_peer`].
    pub fn peer(&self, id: NodeId) -> PeerMetrics {
        self.peers.handles(&PeerLabel { peer: id.0 })
    }

    /// Removes the metrics of a node that is no longer a member.
    pub(crate) fn forget_peer(&self, id: NodeId) {
        self.peers.remove(&PeerLabel { peer: id.0 });
    }

    /// Returns the handles of the disk's metrics. The metrics are not exposed before the first
    /// call, because their initial zeros would look like a full disk.
    pub fn disk(&self, file_system: &str) -> DiskMetrics {
        let file_system = file_system.to_owned();
        self.disks.handles(&DiskLabel { file_system })
    }

    /// Exposes the id of the node's cluster, which never changes once it is known.
    pub fn set_cluster_id(&self, id: String) {
        self.listings
            .cluster
            .get_or_create(&[("cluster_id", id)])
            .set(1);
    }

    /// Exposes the limit of the gauge `huntlog_<what>`.
    pub fn set_limit(&self, what: &'static str, limit: u64) {
        self.listings
            .limit
            .get_or_create(&[("what", what)])
            .set(limit);
    }

    /// Exposes the value of a key of the configuration.
    pub fn set_setting(&self, key: &'static str, value: u64) {
        self.listings
            .setting
            .get_or_create(&[("key", key)])
            .set(value);
    }

    /// Sets the gauges of readiness and of every condition that a node can report.
    pub fn set_health(&self, state: &HealthState) {
        self.node.ready.set(state.is_ready().into());
        self.partitions.set_leaderless(&state.leaderless());
        let concerns_node = state.concerns_node();
        for condition in Condition::ALL {
            let row = condition.row();
            if let Some(kind) = row.readiness {
                // No other series shows that a single partition has stalled.
                let counts = |of| concerns_node(of) || super::health::STALLED.contains(condition);
                let holds = state
                    .reports()
                    .any(|(it, of, _)| it == *condition && counts(of));
                let labels = [("kind", kind.name()), ("code", row.id)];
                self.listings
                    .health
                    .get_or_create(&labels)
                    .set(holds.into());
            }
        }
    }

    /// Encodes all metrics, with the current `health`. Scrapes run one at a time and yield to
    /// other tasks in between, so that many scrapers cannot delay heartbeats.
    pub(crate) async fn scrape(&self, health: &Health) -> String {
        let _turn = self.scraping.lock().await;
        tokio::task::yield_now().await;
        let state = health.state();
        self.set_health(&state);
        let labels = Vec::from_iter(state.dormant().map(|id| format!("{{partition=\"{id}\"")));
        let text = self.encode();
        if labels.is_empty() {
            return text;
        }
        // A dormant replica's figures stand still, and would look like a fault. It only forwards,
        // and it may still store erased texts.
        let is_dormant = |line: &str| {
            let labelled = line.find('{').map_or("", |at| &line[at..]);
            let stays = line.starts_with("huntlog_forward") || line.starts_with("huntlog_erasure");
            labels.iter().any(|it| labelled.starts_with(it)) && !stays
        };
        text.split_inclusive('\n')
            .filter(|line| !is_dormant(line))
            .collect()
    }

    /// Returns the failure tracker and backoff for one task that runs `job`.
    pub(crate) fn attempts(&self, job: Job) -> Attempts {
        let handles = self.jobs.handles(&JobLabel { task: job });
        Attempts::new(handles.failures, handles.failing)
    }

    /// Whether the last attempt of a task that does `job` has failed.
    pub fn is_failing(&self, job: Job) -> bool {
        self.jobs.handles(&JobLabel { task: job }).failing.get() > 0
    }

    /// Encodes all metrics in the OpenMetrics text format, version 1.0.0.
    pub fn encode(&self) -> String {
        let mut text = String::new();
        text::encode(&mut text, &self.registry).expect("writing to a String does not fail");
        text
    }

    pub(crate) const CONTENT_TYPE: &'static str =
        "application/openmetrics-text; version=1.0.0; charset=utf-8";
}
