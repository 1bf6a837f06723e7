//! The thresholds that alerts, dashboards and the doctor share.

/// A clock's offset from the median of all clocks. A node's own warning starts at twice this
/// value.
pub const CLOCK_SKEW_SECONDS: f64 = 0.5;
/// Changes of one partition's leader within ten minutes, apart from transfers that balance the
/// leaders. A rolling restart of three nodes causes three at most.
pub const LEADER_CHANGES: f64 = 3.0;
/// Time without an answer from a peer: three rounds of hellos.
pub const PEER_SILENCE_SECONDS: f64 = 3.0;
/// A replica's lag, in log entries. A learner that lags further is not promoted.
pub const REPLICA_LAG_ENTRIES: f64 = 1_000.0;
/// A subscriber's lag, in events.
pub const SUBSCRIBER_LAG_EVENTS: f64 = 100_000.0;
/// The 99th percentile of append latency. The latency thresholds are histogram bucket bounds,
/// because percentiles are interpolated within a bucket: 55 ms could be reported as more than
/// 100 ms.
pub const APPEND_SECONDS: f64 = 0.1024;
/// The duration above which a sync counts as slow, however fast or slow the other nodes are.
pub const SYNC_SECONDS: f64 = 0.1024;
/// The duration below which a sync never counts as slow, even if other nodes are much faster.
pub const SYNC_COMPARED_SECONDS: f64 = 0.0256;
/// A node's sync latency, as a multiple of the median of all nodes.
pub const SYNC_FACTOR: f64 = 4.0;
pub const OVERLOADED_RATIO: f64 = 0.01;
/// The share of a limit that is used.
pub const LIMIT_RATIO: f64 = 0.8;
/// The lowest acceptable limit on client connections.
pub const CLIENT_CONNECTIONS_MIN: f64 = 1_024.0;
/// Time until a disk is full.
pub const DISK_FULL_SECONDS: f64 = 86_400.0;
/// The share of a disk that dormant replicas take up. The doctor reports any amount.
pub const DORMANT_RATIO: f64 = 0.25;
/// Age of a snapshot, as a multiple of `snapshot.every_seconds`.
pub const SNAPSHOT_FACTOR: f64 = 4.0;
/// Time without progress of the scrub, which rests for a day after each pass.
pub const SCRUB_SECONDS: f64 = 3.0 * 86_400.0;
/// The age of the last backup: a day, and two hours for the next one to finish.
pub const BACKUP_AGE_SECONDS: f64 = 26.0 * 3_600.0;
/// The age of an erasure at which a node that is not compacted raises an alert.
pub const ERASURE_SECONDS: f64 = 14.0 * 86_400.0;
/// Remaining validity of a certificate at which a node warns: in seconds, and as a share of its
/// lifetime. The shorter one counts, so that a short-lived certificate has time to be renewed.
pub const CERTIFICATE_WARNING: (f64, f64) = (14.0 * 86_400.0, 1.0 / 6.0);
/// The same for the critical warning.
pub const CERTIFICATE_CRITICAL: (f64, f64) = (2.0 * 86_400.0, 1.0 / 24.0);
/// Refused handshakes, or denied requests, within the doctor's window. A lower count is put down to
/// human error.
pub const REFUSALS: f64 = 20.0;
/// File systems that do not keep synced data, or whose syncs depend on a network.
pub const UNSAFE_FILE_SYSTEMS: &[&str] = &[
    "tmpfs",
    "ramfs",
    "overlay",
    "nfs",
    "nfs4",
    "cifs",
    "smb3",
    "9p",
    "ceph",
    "virtiofs",
    "fuse.sshfs",
    "fuse.s3fs",
    "fuse.glusterfs",
];
/// Keys of the configuration that all nodes should agree on.
pub const SHARED_SETTINGS: &[&str] = &[
    "raft.heartbeat_ms",
    "raft.election_min_ms",
    "raft.election_max_ms",
    "retention.max_age_seconds",
    "retention.max_bytes",
];

/// The age of the oldest event that a group has not settled.
pub const GROUP_LAG_SECONDS: f64 = 60.0;
