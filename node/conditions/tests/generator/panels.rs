//! The table of panels. In an expression, `@` stands for the label matchers set by the
//! dashboard's variables, and `[~]` for Grafana's rate interval.

use huntlog_conditions::Condition::*;
use huntlog_conditions::thresholds::*;

use crate::dashboards::{PanelRow, graph, stat};

pub(crate) const DASHBOARDS: [(&str, &[PanelRow]); 3] =
    [("cluster", CLUSTER), ("node", NODE), ("hunts", HUNTS)];

#[rustfmt::skip]
const CLUSTER: &[PanelRow] = &[
    ("Now", &[
        stat("Nodes up", "percentunit",
            "sum(huntlog:up{@}) / (count(huntlog:up{@}) + sum(huntlog:nodes_unseen{@}))")
            .below(1.0).runbook(NodeDown),
        stat("Failures that it survives", "none",
            "min(huntlog:failure_tolerance{@} or clamp_min(-(huntlog:partitions_unseen{@} > 0), -1))")
            .below(1.0).runbook(FailureToleranceZero),
        stat("Partitions without a leader", "none",
            "sum(1 - max by (partition) (huntlog:leads{@}) or huntlog:partitions_unseen{@})")
            .above(1.0).runbook(NoLeader),
        stat("Conditions that nodes report", "none",
            "sum(huntlog_health{@})")
            .above(1.0),
    ]),
    ("Appends", &[
        graph("Events accepted", "cps", "partition {{partition}}",
            "huntlog:events_accepted:rate1m{@}"),
        graph("Append, median", "s", "partition {{partition}}",
            "huntlog:append_seconds:p50{@}")
            .runbook(AppendSlow),
        graph("Append, p99", "s", "partition {{partition}}",
            "huntlog:append_seconds:p99{@}")
            .above(APPEND_SECONDS).runbook(AppendSlow),
        graph("Batches by result", "cps", "{{result}}",
            "sum by (result) (huntlog:proposals:rate1m{@})")
            .runbook(UnknownOutcomes),
        graph("Refused for lack of room", "percentunit", "partition {{partition}}",
            "huntlog:overloaded:ratio{@}")
            .above(OVERLOADED_RATIO).runbook(Overloaded),
        graph("Forwarded to the leader, p99", "s", "{{instance}}",
            "histogram_quantile(0.99, sum by (instance, le) \
             (rate(huntlog_forward_seconds_bucket{@}[~])))"),
    ]),
    ("Raft", &[
        graph("Leader, as each node sees it", "none", "{{instance}}, partition {{partition}}",
            "huntlog_leader_id{@}")
            .runbook(LeadersDisagree),
        graph("Changes of leader in ten minutes", "none", "partition {{partition}}",
            "huntlog:leader_changes:increase10m{@}")
            .above(LEADER_CHANGES).runbook(LeaderChanges),
        graph("Entries behind the leader", "short", "node {{peer}}, partition {{partition}}",
            "huntlog:replication_lag_entries{@}")
            .above(REPLICA_LAG_ENTRIES).runbook(ReplicaLagging),
        graph("Round trip, median", "s", "{{instance}} to {{peer}}",
            "huntlog:peer_round_trip_seconds:p50{@}")
            .runbook(PeerSlow),
        graph("Silence of peers", "s", "{{instance}} to {{peer}}",
            "huntlog_peer_last_contact_seconds{@}")
            .above(PEER_SILENCE_SECONDS).runbook(PeerUnreachable),
        graph("Clock skew", "s", "{{instance}}",
            "abs(huntlog_clock_skew_seconds{@})")
            .above(CLOCK_SKEW_SECONDS).runbook(ClockSkew),
    ]),
    ("Partitions", &[
        graph("Partitions led", "none", "{{instance}}",
            "huntlog:partitions_led{@}")
            .runbook(LeadersUneven),
        graph("Replicas", "none", "{{instance}}",
            "huntlog_replicas{@}")
            .runbook(UnderReplicated),
        graph("Moves in progress", "none", "moves",
            "max(huntlog_placement_moves{@})")
            .runbook(MoveBlocked),
        graph("Placement decisions in ten minutes", "none", "{{reason}}",
            "sum by (reason) (increase(huntlog_placement_decisions_total{@}[10m]))"),
        graph("Dormant replicas on disk", "bytes", "{{instance}}",
            "huntlog_dormant_bytes{@}")
            .runbook(DormantReplicas),
        graph("Quarantined replicas", "none", "partition {{partition}}",
            "sum by (partition) (huntlog_quarantined{@})")
            .above(1.0).runbook(PartitionQuarantined),
        graph("A change of members is unfinished", "bool_yes_no", "{{instance}}",
            "huntlog_health{@, code='partitions_behind'}")
            .above(1.0).runbook(PartitionsBehind),
    ]),
    ("Nodes", &[
        graph("Sync, p99", "s", "{{instance}}",
            "huntlog:sync_seconds:p99{@}")
            .above(SYNC_SECONDS).runbook(SyncSlow),
        graph("Disk free", "bytes", "{{instance}}",
            "huntlog_disk_free_bytes{@}")
            .runbook(DiskFilling),
        graph("Nodes by release", "none", "{{version}}",
            "count by (version) (huntlog_build_info{@})")
            .runbook(VersionSkew),
    ]),
    ("Certificates and access", &[
        graph("Validity left", "s", "{{instance}} {{which}}",
            "huntlog_tls_certificate_not_after_seconds{@} - time()")
            .runbook(CertificateExpires),
        graph("Handshakes by result", "cps", "{{result}}",
            "sum by (result) (rate(huntlog_tls_handshakes_total{@}[~]))")
            .runbook(HandshakesRefused),
        graph("Connections revoked", "cps", "{{instance}}",
            "rate(huntlog_connections_revoked_total{@}[~])"),
        graph("Nodes by access rules", "none", "{{hash}}",
            "count by (hash) (huntlog_access_rules{@})")
            .runbook(AccessDiffers),
        graph("Requests denied", "reqps", "{{reason}}",
            "sum by (reason) (rate(huntlog_requests_denied_total{@}[~]))")
            .runbook(RequestsDenied),
        graph("Refused by a quota", "reqps", "{{limit}}",
            "sum by (limit) (rate(huntlog_quota_refusals_total{@}[~]))")
            .runbook(QuotaRefused),
        graph("Audit lines written", "cps", "{{instance}}",
            "rate(huntlog_audit_lines_total{@}[~])"),
        graph("Audit lines dropped", "cps", "{{instance}}",
            "rate(huntlog_audit_lines_dropped_total{@}[~])")
            .runbook(AuditUnavailable),
    ]),
];

#[rustfmt::skip]
const NODE: &[PanelRow] = &[
    ("Now", &[
        stat("Ready", "bool_yes_no",
            "max(huntlog_ready{@}) or vector(0)")
            .below(1.0),
        stat("Partitions led", "none",
            "sum(huntlog:leads{@})"),
        stat("Running for", "s",
            "time() - process_start_time_seconds{@}")
            .runbook(NodeRestarts),
        stat("Disk used", "percentunit",
            "1 - huntlog_disk_free_bytes{@} / huntlog_disk_size_bytes{@}")
            .above(LIMIT_RATIO).runbook(DiskNearlyFull),
    ]),
    ("Requests", &[
        graph("Calls by status", "reqps", "{{port}} {{code}}",
            "sum by (port, code) (rate(huntlog_rpc_statuses_total{@}[~]))"),
        graph("Unary calls, p99", "s", "{{port}} {{method}}",
            "histogram_quantile(0.99, sum by (port, method, le) \
             (rate(huntlog_rpc_seconds_bucket{@}[~])))"),
        graph("Open streams", "short", "{{port}} {{method}}",
            "huntlog_streams{@}"),
        graph("Slow requests", "reqps", "{{method}}",
            "rate(huntlog_slow_requests_total{@}[~])")
            .runbook(AppendSlow),
        graph("Limits used", "percentunit", "{{what}}",
            "max by (what) (huntlog:limit_used:ratio{@})")
            .above(LIMIT_RATIO).runbook(NearLimit),
        graph("Conditions", "none", "{{code}}",
            "huntlog_health{@} > 0"),
    ]),
    ("Stages of an append, p99", &[
        graph("Queue", "s", "partition {{partition}}",
            "histogram_quantile(0.99, sum by (partition, le) \
             (rate(huntlog_proposer_queue_seconds_bucket{@}[~])))")
            .runbook(AppendSlow),
        graph("Commit", "s", "partition {{partition}}",
            "histogram_quantile(0.99, sum by (partition, le) \
             (rate(huntlog_commit_seconds_bucket{@}[~])))")
            .runbook(AppendSlow),
        graph("Apply", "s", "partition {{partition}}",
            "histogram_quantile(0.99, sum by (partition, le) \
             (rate(huntlog_apply_seconds_bucket{@}[~])))")
            .runbook(AppendSlow),
    ]),
    ("Storage", &[
        graph("Sync, p99", "s", "{{instance}}",
            "huntlog:sync_seconds:p99{@}")
            .above(SYNC_SECONDS).runbook(SyncSlow),
        graph("Oldest unsynced write", "s", "{{instance}}",
            "huntlog_storage_oldest_unsynced_seconds{@}")
            .runbook(DiskHangs),
        graph("Data directory", "bytes", "{{instance}}",
            "huntlog_storage_directory_bytes{@}")
            .runbook(DiskFilling),
        graph("Log since the last snapshot", "bytes", "partition {{partition}}",
            "huntlog_snapshot_pending_bytes{@}")
            .runbook(SnapshotStale),
        graph("Scrub", "Bps", "{{instance}}",
            "rate(huntlog_storage_scrubbed_bytes_total{@}[~])")
            .runbook(ScrubStalled),
        graph("Age of the last backup, or 0", "s", "partition {{partition}}",
            "huntlog_backup_age_seconds{@}")
            .runbook(BackupOld),
        graph("Age of the oldest erasure that awaits a compaction, or 0", "s", "{{instance}}",
            "max by (instance) (huntlog_erasure_pending_seconds{@})")
            .runbook(ErasurePending),
        graph("Failing background jobs", "none", "{{task}}",
            "huntlog_jobs_failing{@}")
            .runbook(JobFailed),
    ]),
    ("Process", &[
        graph("Cores used", "none", "{{instance}}",
            "rate(process_cpu_seconds_total{@}[~])"),
        graph("Resident memory", "bytes", "{{instance}}",
            "process_resident_memory_bytes{@}"),
        graph("Memory in use", "bytes", "{{instance}}",
            "huntlog_memory_used_bytes{@}")
            .runbook(MemoryNearLimit),
        graph("Descriptors used", "percentunit", "{{instance}}",
            "process_open_fds{@} / process_max_fds{@}")
            .above(LIMIT_RATIO).runbook(DescriptorsNearLimit),
        graph("Warnings logged", "cps", "{{instance}}",
            "rate(huntlog_log_warnings_total{@}[~])"),
        graph("Errors logged", "cps", "{{instance}}",
            "rate(huntlog_log_errors_total{@}[~])")
            .runbook(ErrorsLogged),
        graph("Log lines dropped", "cps", "{{instance}}",
            "rate(huntlog_log_lines_dropped_total{@}[~])")
            .runbook(LogLinesDropped),
    ]),
];

#[rustfmt::skip]
const HUNTS: &[PanelRow] = &[
    ("Now", &[
        stat("Hunts", "short",
            "sum(huntlog:hunts{@})")
            .runbook(NearLimit),
        stat("Events", "short",
            "sum(huntlog:events{@})"),
        stat("Sessions", "short",
            "sum(huntlog:sessions{@})")
            .runbook(NearLimit),
        stat("Subscribers", "short",
            "sum(huntlog_subscribers{@})")
            .runbook(NearLimit),
    ]),
    ("Play", &[
        graph("Events accepted", "cps", "accepted",
            "sum(huntlog:events_accepted:rate1m{@})"),
        graph("Events rejected by the rules", "cps", "{{reason}}",
            "sum by (reason) (huntlog:events_rejected:rate1m{@}) > 0"),
        graph("Queries of hunts, players and scoreboards", "reqps", "{{method}}",
            "sum by (method) (rate(huntlog_rpc_total{@, port='client', \
             method=~'.*HuntService.*'}[~]))"),
    ]),
    ("The past", &[
        graph("Time of a fold, p99", "s", "{{instance}}",
            "histogram_quantile(0.99, sum by (instance, le) (rate(huntlog_fold_seconds_bucket{@}[~])))"),
        graph("Changes folded", "cps", "{{instance}}",
            "sum by (instance) (rate(huntlog_changes_folded_total{@}[~]))"),
        graph("Questions refused", "cps", "{{instance}}",
            "sum by (instance) (rate(huntlog_folds_refused_total{@}[~]))")
            .runbook(FoldsRefused),
    ]),
    ("Handlers", &[
        graph("Events that the slowest subscriber lacks", "short", "{{instance}}",
            "max by (instance) (huntlog_subscriber_lag_events_max{@})")
            .above(SUBSCRIBER_LAG_EVENTS).runbook(SubscriberLagging),
        graph("Subscribers disconnected", "cps", "{{instance}}",
            "rate(huntlog_subscribers_dropped_total{@}[~])")
            .runbook(SubscribersDropped),
        graph("Queued reads", "short", "{{instance}}",
            "huntlog_queued_reads{@}")
            .runbook(NearLimit),
        graph("Open reads", "short", "{{instance}}",
            "huntlog_reads{@}")
            .runbook(NearLimit),
    ]),
    ("Groups", &[
        graph("Lag in events", "short", "{{group}}, partition {{partition}}",
            "max by (group, partition) (huntlog_group_lag_events{@})")
            .runbook(GroupLagging),
        graph("Oldest event not settled", "s", "{{group}}, partition {{partition}}",
            "max by (group, partition) (huntlog_group_lag_seconds{@})")
            .above(GROUP_LAG_SECONDS).runbook(GroupLagging),
        graph("Deliveries done", "cps", "{{group}}",
            "sum by (group) (rate(huntlog_group_deliveries_done_total{@}[~]))"),
        graph("Deliveries failed", "cps", "{{group}}",
            "sum by (group) (rate(huntlog_group_deliveries_failed_total{@}[~]))"),
        graph("Effects rejected", "cps", "{{group}}",
            "sum by (group) (rate(huntlog_group_effects_rejected_total{@}[~]))"),
        graph("Offsets lost", "short", "{{group}}", "sum by (group) (huntlog_group_gap_offsets{@})")
            .above(1.0).runbook(GroupGap),
        graph("Workers", "short", "{{group}}", "max by (group) (huntlog_group_workers{@})"),
        graph("Leases ended", "cps", "{{group}}",
            "sum by (group) (rate(huntlog_group_leases_ended_total{@}[~]))"),
        graph("Keys that wait for a retry", "short", "{{group}}",
            "sum by (group) (huntlog_group_retrying_keys{@})")
            .runbook(GroupStalled),
        graph("Keys held", "short", "{{group}}", "sum by (group) (huntlog_group_held_keys{@})")
            .above(1.0).runbook(GroupKeysHeld),
        graph("Events parked", "short", "{{group}}",
            "sum by (group) (huntlog_group_parked_events{@})")
            .above(1.0).runbook(GroupEventsParked),
    ]),
];
