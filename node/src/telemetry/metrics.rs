//! Every metric of a node, with its name, unit and help in one place.
//!
//! The registry is a value, not a global, because several nodes live in one process in
//! tests and simulations. Code that records a metric looks up its handle once and keeps it.
//! Recording is then an atomic operation or, for a histogram, a short, uncontended lock.
//!
//! Names are `huntlog_<what>[_<unit>]`, counters end in `_total` (which the encoder adds).
//! All metrics of a partition carry the label `partition`.

use std::{fmt::Debug, hash::Hash, sync::atomic::AtomicU64};

use huntlog_raft::PartitionId;
use prometheus_client::{
    encoding::{EncodeLabelSet, EncodeLabelValue, text},
    metrics::{counter::Counter, family::Family, gauge::Gauge, info::Info},
    registry::{Registry, Unit},
};

use super::{
    attempts::Attempts,
    labels::{ForwardResult, Job, ProposalResult, SnapshotKind},
    measures::{Seconds, Sizes},
    process::ProcessCollector,
    rpc::RpcMetrics,
};

/// A gauge of indexes, offsets and sizes.
type Level = Gauge<u64, AtomicU64>;
/// A gauge of a quantity that can be negative or fractional.
type Real = Gauge<f64, AtomicU64>;

/// Declares a set of metrics: the struct of their handles, and their registration. With `by
/// LABELS`, each metric is a family, and the handles for one value of the labels are looked
/// up together.
macro_rules! metric_set {
    (
        $(#[$doc:meta])*
        $set:ident {
            $( $field:ident: $metric:ty = $name:literal $(in $unit:expr)?, $help:literal; )*
        }
    ) => {
        $(#[$doc])*
        #[derive(Clone, Debug, Default)]
        pub struct $set {
            $( #[doc = concat!($help, ".")] pub $field: $metric, )*
        }

        impl $set {
            fn register(registry: &mut Registry) -> Self {
                let set = Self::default();
                $( register(registry, $name, $help, unit!($($unit)?), set.$field.clone()); )*
                set
            }
        }
    };
    (
        $(#[$doc:meta])*
        $set:ident of $families:ident by $labels:ty {
            $( $field:ident: $metric:ty = $name:literal $(in $unit:expr)?, $help:literal; )*
        }
    ) => {
        $(#[$doc])*
        #[derive(Clone, Debug)]
        #[allow(unreachable_pub, reason = "not every set is used by other crates")]
        pub struct $set {
            $( #[doc = concat!($help, ".")] pub $field: $metric, )*
        }

        #[derive(Debug, Default)]
        struct $families {
            $( $field: Family<$labels, $metric>, )*
        }

        impl $families {
            fn register(registry: &mut Registry) -> Self {
                let families = Self::default();
                $( register(registry, $name, $help, unit!($($unit)?), families.$field.clone()); )*
                families
            }

            fn handles(&self, labels: &$labels) -> $set {
                $set { $( $field: self.$field.get_or_create_owned(labels), )* }
            }
        }
    };
}

macro_rules! unit {
    () => {
        None
    };
    ($unit:expr) => {
        Some($unit)
    };
}

fn register(
    registry: &mut Registry,
    name: &str,
    help: &str,
    unit: Option<Unit>,
    metric: impl prometheus_client::registry::Metric,
) {
    match unit {
        Some(unit) => registry.register_with_unit(name, help, unit, metric),
        None => registry.register(name, help, metric),
    }
}

metric_set! {
    /// Metrics of the node as a whole.
    NodeMetrics {
        in_flight_bytes: Level = "in_flight" in Unit::Bytes,
            "Appends taken and not answered yet, at their cost";
        client_connections: Level = "client_connections",
            "Open connections on the client port";
        reads: Level = "reads",
            "Open Read streams";
        subscribers: Level = "subscribers",
            "Open Subscribe streams";
        subscribers_dropped: Counter = "subscribers_dropped",
            "Subscribers disconnected because they did not keep up";
        clock_skew_seconds: Real = "clock_skew" in Unit::Seconds,
            "This node's clock minus the median of the voters' clocks";
        feature_level_max: Level = "feature_level_max",
            "The highest feature level that this node's release reads";
        ready: Level = "ready",
            "1 while the node is ready to serve, else 0";
        log_warnings: Counter = "log_warnings",
            "Warnings logged";
        log_errors: Counter = "log_errors",
            "Errors logged";
        log_lines_dropped: Counter = "log_lines_dropped",
            "Log lines that standard error did not take in time, and that are lost";
    }
}

metric_set! {
    /// Metrics of the storage engine, which all partitions share.
    StorageMetrics {
        sync_seconds: Seconds = "storage_sync" in Unit::Seconds,
            "One fdatasync of the log";
        sync_bytes: Sizes = "storage_sync_written" in Unit::Bytes,
            "Log bytes made durable by one fdatasync";
        sync_writes: Sizes = "storage_sync_writes",
            "Writes (entries, votes, truncations) made durable by one fdatasync";
        write_age_seconds: Real = "storage_write_age" in Unit::Seconds,
            "How long the oldest write that is not synced yet has been with the disk";
        queue_writes: Level = "storage_queue_writes",
            "Writes waiting for the log writer";
        segments: Level = "storage_segments",
            "Log segments on disk";
        segment_bytes: Level = "storage_segments" in Unit::Bytes,
            "Log segments on disk, by size";
        scrubbed_bytes: Counter = "storage_scrubbed" in Unit::Bytes,
            "Bytes of sealed segments read again to verify them";
        scrub_passes: Counter = "storage_scrub_passes",
            "Times all sealed segments were read again";
        damaged_segments: Level = "storage_damaged_segments",
            "Segments found damaged since the node started, by the scrub or by readers";
    }
}

/// The label of a job's metrics. Prometheus keeps the name `job` for itself.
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

/// The label of all metrics of a partition.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct PartitionLabel {
    partition: u32,
}

metric_set! {
    /// Metrics of the leader's path from a batch to the log.
    ProposerMetrics of ProposerFamilies by PartitionLabel {
        queue_batches: Level = "proposer_queue_batches",
            "Batches waiting to be put into an entry";
        entry_bytes: Sizes = "entry" in Unit::Bytes,
            "Size of the entries proposed here";
        entry_events: Sizes = "entry_events",
            "Events of the entries proposed here";
        entry_batches: Sizes = "entry_batches",
            "Batches of the entries proposed here";
        queue_seconds: Seconds = "proposer_queue" in Unit::Seconds,
            "How long the oldest append of an entry waited to be proposed";
        commit_seconds: Seconds = "commit" in Unit::Seconds,
            "From the proposal of an entry here to its commitment by a quorum";
        append_seconds: Seconds = "append" in Unit::Seconds,
            "From taking an append here, as leader, to its outcome";
    }
}

metric_set! {
    /// Metrics of one replica of a partition.
    ReplicaMetrics of ReplicaFamilies by PartitionLabel {
        term: Level = "term",
            "The Raft term";
        leader_id: Level = "leader_id",
            "The node that leads, 0 when none is known";
        is_leader: Level = "is_leader",
            "1 while this node leads, else 0";
        voters: Level = "voters",
            "Members that vote, in the newest membership here";
        learners: Level = "learners",
            "Members that receive the log and do not vote";
        leader_changes: Counter = "leader_changes",
            "Times this replica saw another leader than before";
        successions_begun: Counter = "successions_begun",
            "Times this replica asked for votes because its leader's connection broke";
        last_log_index: Level = "last_log_index",
            "The last entry of the log here";
        durable_log_index: Level = "durable_log_index",
            "The last entry that is synced to disk here";
        committed_log_index: Level = "committed_log_index",
            "The last entry known here to be committed";
        applied_log_index: Level = "applied_log_index",
            "The last entry applied here";
        snapshot_log_index: Level = "snapshot_log_index",
            "The last entry that the newest snapshot here covers";
        first_log_index: Level = "first_log_index",
            "The first entry of the history kept here";
        end_offset: Level = "end_offset",
            "Accepted events: one past the last offset applied here";
        apply_seconds: Seconds = "apply" in Unit::Seconds,
            "Applying one entry to the state machine";
        feature_level: Level = "feature_level",
            "The feature level in force, as far as the log is applied here";
        events_accepted: Counter = "events_accepted",
            "Events applied and accepted since the node started";
        sessions: Level = "sessions",
            "Sessions the partition knows";
        hunts: Level = "hunts",
            "Hunts the partition knows";
        snapshot_bytes: Level = "snapshot" in Unit::Bytes,
            "Size of the newest snapshot here";
        snapshot_build_seconds: Seconds = "snapshot_build" in Unit::Seconds,
            "Taking a snapshot, from the view of the state to its file on disk";
        snapshot_failures: Counter = "snapshot_failures",
            "Snapshots that could not be written here";
        digests_uncomparable: Counter = "digests_uncomparable",
            "Digests of the leader that are too old, or too new, to be compared here";
    }
}

/// The labels of a metric that counts results by partition.
type ResultLabels<V> = (PartitionLabel, [(&'static str, V); 1]);

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct PeerLabels {
    partition: u32,
    peer: u64,
}

/// The handles of one partition's metrics.
#[derive(Clone, Debug)]
pub struct PartitionMetrics {
    partition: PartitionId,
    /// The leader's path from a batch to the log.
    pub proposer: ProposerMetrics,
    /// The replica itself.
    pub replica: ReplicaMetrics,
    proposals: Vec<Counter>,
    forwards: Vec<Counter>,
    snapshots: Vec<Counter>,
    matched_log_index: Family<PeerLabels, Level>,
}

impl PartitionMetrics {
    /// Returns the counter of batches proposed here with this result.
    pub fn proposal(&self, result: ProposalResult) -> &Counter {
        &self.proposals[result as usize]
    }

    /// Returns the counter of requests forwarded to this partition's leader with this
    /// result.
    pub fn forward(&self, result: ForwardResult) -> &Counter {
        &self.forwards[result as usize]
    }

    /// Returns the counter of snapshots of this kind.
    pub fn snapshot(&self, kind: SnapshotKind) -> &Counter {
        &self.snapshots[kind as usize]
    }

    /// Sets the last entry that `peer` is known to have, while this node leads.
    pub fn set_matched_log_index(&self, peer: u64, index: u64) {
        let partition = self.partition;
        self.matched_log_index
            .get_or_create(&PeerLabels {
                partition: partition.0,
                peer,
            })
            .set(index);
    }

    /// Removes the metric of `peer`: this node no longer leads, or the peer is no longer a
    /// member.
    pub fn clear_matched_log_index(&self, peer: u64) {
        let partition = self.partition;
        self.matched_log_index.remove(&PeerLabels {
            partition: partition.0,
            peer,
        });
    }
}

/// All metrics of a node.
#[derive(Debug)]
pub struct Metrics {
    registry: Registry,
    /// The node as a whole.
    pub node: NodeMetrics,
    /// The storage engine.
    pub storage: StorageMetrics,
    /// Requests, on both ports.
    pub rpc: RpcMetrics,
    jobs: JobFamilies,
    proposers: ProposerFamilies,
    replicas: ReplicaFamilies,
    proposals: Family<ResultLabels<ProposalResult>, Counter>,
    forwards: Family<ResultLabels<ForwardResult>, Counter>,
    snapshots: Family<ResultLabels<SnapshotKind>, Counter>,
    matched_log_index: Family<PeerLabels, Level>,
}

impl Metrics {
    /// Registers every metric. `version`, `node_id` and `cluster_name` become
    /// the labels of `huntlog_build_info`.
    pub fn new(version: &str, node_id: u64, cluster_name: &str) -> Self {
        let mut root = Registry::default();
        root.register_collector(Box::new(ProcessCollector));
        let registry = root.sub_registry_with_prefix("huntlog");
        let build = Info::new(vec![
            ("version", version.to_owned()),
            ("node_id", node_id.to_string()),
            ("cluster", cluster_name.to_owned()),
        ]);
        registry.register("build", "The release that runs, and as which node", build);
        let node = NodeMetrics::register(registry);
        let storage = StorageMetrics::register(registry);
        let rpc = RpcMetrics::register(registry);
        let jobs = JobFamilies::register(registry);
        let proposers = ProposerFamilies::register(registry);
        let replicas = ReplicaFamilies::register(registry);
        let proposals = Family::default();
        registry.register(
            "proposals",
            "Batches proposed here, by what became of them",
            proposals.clone(),
        );
        let forwards = Family::default();
        registry.register(
            "forwarded_requests",
            "Requests forwarded to the leader, by what became of them",
            forwards.clone(),
        );
        let snapshots = Family::default();
        registry.register(
            "snapshots",
            "Snapshots, by how they came to be here",
            snapshots.clone(),
        );
        let matched_log_index = Family::default();
        registry.register(
            "peer_matched_log_index",
            "The last entry a peer is known to have; told by the leader",
            matched_log_index.clone(),
        );
        Self {
            registry: root,
            node,
            storage,
            rpc,
            jobs,
            proposers,
            replicas,
            proposals,
            forwards,
            snapshots,
            matched_log_index,
        }
    }

    /// Returns the handles of one partition's metrics. They are exposed from now on, and
    /// begin at 0.
    pub fn partition(&self, partition: PartitionId) -> PartitionMetrics {
        PartitionMetrics {
            partition,
            proposer: self.proposers.handles(&PartitionLabel {
                partition: partition.0,
            }),
            replica: self.replicas.handles(&PartitionLabel {
                partition: partition.0,
            }),
            proposals: counters(&self.proposals, partition, ProposalResult::ALL),
            forwards: counters(&self.forwards, partition, ForwardResult::ALL),
            snapshots: counters(&self.snapshots, partition, SnapshotKind::ALL),
            matched_log_index: self.matched_log_index.clone(),
        }
    }

    /// Returns a record of attempts for one task that does `job`.
    pub fn attempts(&self, job: Job) -> Attempts {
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

    /// The content type of [`Metrics::encode`].
    pub const CONTENT_TYPE: &'static str =
        "application/openmetrics-text; version=1.0.0; charset=utf-8";
}

/// Returns one counter for each of `values`, in the same order.
fn counters<V>(
    family: &Family<ResultLabels<V>, Counter>,
    partition: PartitionId,
    values: &[V],
) -> Vec<Counter>
where
    V: EncodeLabelValue + Copy + Debug + Hash + Eq + Send + Sync + 'static,
{
    values
        .iter()
        .map(|&value| {
            let labels = (
                PartitionLabel {
                    partition: partition.0,
                },
                [("result", value)],
            );
            family.get_or_create_owned(&labels)
        })
        .collect()
}
