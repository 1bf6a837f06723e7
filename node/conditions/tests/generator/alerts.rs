//! The alert of each condition. A Prometheus job stands for a cluster.
//!
//! A cause that strikes all partitions at once gives one alert, with the value of the worst
//! partition. Alerts about overload, subscribers and limits keep the label `partition`.

use huntlog_conditions::Condition;
use huntlog_conditions::thresholds::*;

/// Returns the `for` duration and the PromQL expression of a condition's alert.
pub(crate) fn alert(condition: Condition) -> Option<(&'static str, String)> {
    use Condition::*;
    let reported = format!("huntlog_health{{code='{}'}} == 1", condition.row().id);
    let (delay, expression): (_, &str) = match condition {
        Failed | DigestsDiffer => return None,
        Starting | Forming | CatchingUp | SnapshotFailed | JobFailed => ("5m", &reported),
        KeysFull => ("1m", &format!("max by (job) ({reported})")),
        KeysFilling | AmendmentUnfinished => ("10m", &format!("max by (job) ({reported})")),
        // One wait takes an hour. The average outlasts the gaps of restarts.
        RetentionWaits => (
            "2h",
            "avg_over_time(huntlog_health{code='retention_waits'}[1h]) > 0.5",
        ),
        DnsFailing => ("5m", &reported),
        PartitionQuarantined => ("0m", &reported),
        // The delay lets a rolling restart pass.
        UnderReplicated | MoveBlocked => ("5m", &format!("max by (job) ({reported})")),
        // The delay lets the moves after the return of a zone finish.
        ZoneMajority => ("30m", &format!("max by (job) ({reported})")),
        OldConsumers => ("1m", &reported),
        PartitionsBehind => ("5m", &format!("max by (job) ({reported})")),
        // Alert on the trend too, because under load the last GiB fills within seconds.
        DiskNearlyFull => (
            "30s",
            &format!(
                "max by (job, instance) ({reported} \
                 or predict_linear(huntlog_disk_free_bytes[5m], 900) < 0 \
                 and huntlog_disk_free_bytes offset 2m)"
            ),
        ),
        DigestsIgnored => (
            "1h",
            "min by (job, instance) (huntlog_applied_log_index and on (job, instance, partition) \
             count_values by (job, instance) ('partition', \
             huntlog_setting{key='raft.ignore_digests_partition'})) < on (job, instance) \
             huntlog_setting{key='raft.ignore_digests_through'}",
        ),
        TimeJump | DataDirUnusable | SegmentDamaged | DiskHangs => ("30s", &reported),
        CommitStalled => ("30s", &reported),
        // The wait after a boot needs no operator.
        TimeUnknown => ("90s", &reported),
        // An operator has only three minutes to correct the clock.
        ClockStep => ("15s", &reported),
        ReplicaStalled => ("1m", &reported),
        Draining => ("1h", &reported),
        // Without a ready node there is one alert for the cluster; starting nodes export no
        // partition series yet. Otherwise there is one for each leaderless partition. It is
        // suppressed if a ready node knows of a leader for the partition, because then the leader
        // exists and only its scrape fails.
        NoLeader => (
            "30s",
            "(min by (job) (max by (job, partition) (huntlog:leads)) == 0 \
             or max by (job) (huntlog_ready) unless on (job) huntlog_is_leader) \
             unless on (job) huntlog_ready == 1 \
             or max by (job, partition) (huntlog:leads) == 0 and on (job) huntlog_ready == 1 \
             unless on (job, partition) (huntlog_is_leader unless huntlog_leaderless == 1 \
             and on (job, instance) huntlog_ready == 1)",
        ),
        LeaderSilent => (
            "1m",
            "max by (job, instance) \
             (huntlog_health{code=~'leader_silent|no_leader'} or huntlog_leaderless) == 1",
        ),
        ClockSkew => (
            "2m",
            &format!("abs(huntlog_clock_skew_seconds) > {CLOCK_SKEW_SECONDS}"),
        ),
        LogTimeAhead => ("1m", "max by (job) (huntlog_log_time_lead_seconds) > 0"),
        NoQuorum => (
            "1m",
            "min by (job) (huntlog:failure_tolerance) < 0 or max by (job) (huntlog:up) == 0 \
             or huntlog:partitions_unseen > 0 and on (job) huntlog_placement_replicas > 0 \
             or max by (job) (last_over_time(huntlog:up[15m])) unless on (job) huntlog:up",
        ),
        FailureToleranceZero => (
            "5m",
            "min by (job) \
             (huntlog:failure_tolerance == 0 and max by (job, partition) (huntlog_voters) > 1)",
        ),
        NodeDown => ("2m", "huntlog:up == 0 or huntlog:nodes_unseen > 0"),
        NodeRestarts => (
            "0m",
            "changes(process_start_time_seconds[15m]) > 2 and on (job, instance) huntlog:up",
        ),
        PartialAnswer => (
            "1h",
            "huntlog:up == 1 unless on (job, instance) huntlog_health",
        ),
        OtherCluster => (
            "5m",
            "count by (job) (count by (job, cluster_id) (huntlog_cluster_member)) > 1",
        ),
        LeadersDisagree => (
            "1m",
            "count by (job) (max by (job, partition) (huntlog_leader_id) \
             != min by (job, partition) (huntlog_leader_id > 0))",
        ),
        LeaderChanges => (
            "1m",
            &format!("max by (job) (huntlog:leader_changes:increase10m) > {LEADER_CHANGES}"),
        ),
        // With placement, only the voters of a partition can take it from its leader.
        LeadersUneven => (
            "10m",
            "max by (job) (max by (job, partition) \
             ((huntlog:leads == 1) * on (job, instance) group_left huntlog:partitions_led) \
             - min by (job, partition) \
             (0 * huntlog_failure_tolerance + on (job, instance) group_left huntlog:partitions_led)) > 1",
        ),
        PeerUnreachable => (
            "1m",
            &format!(
                "huntlog_peer_last_contact_seconds > {PEER_SILENCE_SECONDS} and on (job, peer) \
                 label_replace(huntlog_build_info, 'peer', '$1', 'node_id', '(.+)')"
            ),
        ),
        PeerSlow => (
            "5m",
            "huntlog:peer_round_trip_seconds:p50 > on (job, instance) group_left \
             huntlog_setting{key='raft.election_max_ms'} / 2000",
        ),
        // A replica that a move is copying lags by design.
        ReplicaLagging => (
            "2m",
            &format!(
                "max by (job, peer) (huntlog:replication_lag_entries unless on (job, partition) \
                 (huntlog_learners{{partition!='0'}} > 0 and on (job) huntlog_placement_moves > 0)) \
                 > {REPLICA_LAG_ENTRIES} \
                 or max by (job, instance) (huntlog:apply_lag_entries) > {REPLICA_LAG_ENTRIES}"
            ),
        ),
        EvenVoters => (
            "1h",
            "min by (job) ((max by (job, partition) (huntlog_voters) > 0) % 2) == 0",
        ),
        LearnerWaiting => (
            "1h",
            "max by (job) (huntlog_learners) > 0 unless on (job) huntlog_placement_replicas > 0",
        ),
        VersionSkew => (
            "24h",
            "count by (job) (count by (job, version) (huntlog_build_info)) > 1",
        ),
        UpgradeNotFinalized => (
            "24h",
            "min by (job) (huntlog_feature_level_max) \
             > min by (job) (max by (job, partition) (huntlog_feature_level))",
        ),
        // With placement, retention is compared only among the voters of a partition.
        SettingsDiffer => (
            "1h",
            &format!(
                "max by (job, key) (huntlog_setting{{key=~'{}'}}) \
                 != min by (job, key) (huntlog_setting) unless on (job, key) \
                 (huntlog_setting{{key=~'retention.*'}} and on (job) huntlog_placement_replicas > 0) \
                 or max by (job, key) (max by (job, key, partition) (huntlog:retention) \
                 != min by (job, key, partition) (huntlog:retention))",
                SHARED_SETTINGS.join("|")
            ),
        ),
        HistoryDiffers => (
            "1h",
            "max by (job, instance) (huntlog_first_log_index > on (job, partition) group_left \
             min by (job, partition) (huntlog_first_log_index)) \
             unless on (job, instance) huntlog_setting{key=~'retention.*'} > 0",
        ),
        AppendSlow => (
            "10m",
            &format!("max by (job) (huntlog:append_seconds:p99) > {APPEND_SECONDS}"),
        ),
        Overloaded => (
            "5m",
            &format!("huntlog:overloaded:ratio > {OVERLOADED_RATIO}"),
        ),
        UnknownOutcomes => ("5m", "max by (job) (huntlog:unknown_outcomes:rate1m) > 0"),
        SubscriberLagging => (
            "10m",
            &format!(
                "huntlog_subscriber_lag_events_max > {SUBSCRIBER_LAG_EVENTS} \
                 and delta(huntlog_subscriber_lag_events_max[5m]) >= 0"
            ),
        ),
        GroupLagging => (
            "5m",
            &format!("max by (job, group) (huntlog_group_lag_seconds) > {GROUP_LAG_SECONDS}"),
        ),
        GroupKeysHeld => ("5m", "sum by (job, group) (huntlog_group_held_keys) > 0"),
        GroupEventsParked => (
            "5m",
            "sum by (job, group) (huntlog_group_parked_events) > 0",
        ),
        GroupStalled => ("5m", "max by (job, group) (huntlog_group_stalled) > 0"),
        GroupGap => ("5m", "sum by (job, group) (huntlog_group_gap_offsets) > 0"),
        GroupDiffers => ("5m", &format!("max by (job) ({reported})")),
        SubscribersDropped => ("0m", "increase(huntlog_subscribers_dropped_total[10m]) > 0"),
        FoldsRefused => ("0m", "increase(huntlog_folds_refused_total[10m]) > 0"),
        NearLimit => (
            "5m",
            &format!(
                "huntlog:limit_used:ratio{{what!~'(in_flight|memory)_bytes'}} > {LIMIT_RATIO}"
            ),
        ),
        Insecure | TlsPermissive => ("1h", &reported),
        // The delay allows for files being replaced one by one, and node by node.
        CertificateReloadFailed | AccessReloadFailed | TokenIgnored | AccessDiffers => {
            ("5m", &reported)
        }
        CertificateExpires | CertificateExpiresSoon | AuditUnavailable => ("1m", &reported),
        // The rate windows are shorter than the `for` durations, so a single burst does not fire.
        HandshakesRefused => (
            "5m",
            "rate(huntlog_tls_handshakes_total{result!='ok'}[2m]) > 0",
        ),
        RequestsDenied => ("5m", "rate(huntlog_requests_denied_total[2m]) > 0"),
        QuotaRefused => ("5m", "rate(huntlog_quota_refusals_total[2m]) > 0"),
        // The 30m window clears the alert soon after a burst of writes. The `offset` suppresses
        // it until the series is 30 minutes old.
        DiskFilling => (
            "1h",
            &format!(
                "predict_linear(huntlog_disk_free_bytes[6h], {DISK_FULL_SECONDS}) < 0 \
                 and predict_linear(huntlog_disk_free_bytes[30m], {DISK_FULL_SECONDS}) < 0 \
                 and huntlog_disk_free_bytes offset 30m"
            ),
        ),
        DormantReplicas => (
            "1h",
            &format!(
                "huntlog_dormant_bytes > on (job, instance) \
                 {DORMANT_RATIO} * huntlog_disk_size_bytes"
            ),
        ),
        SyncSlow => (
            "5m",
            &format!(
                "huntlog:sync_seconds:p99 > {SYNC_SECONDS} \
                 or huntlog:sync_seconds:p99 > {SYNC_COMPARED_SECONDS} > on (job) group_left \
                 {SYNC_FACTOR} * quantile by (job) (0.5, huntlog:sync_seconds:p99 > 0)"
            ),
        ),
        UnsafeFileSystem => (
            "5m",
            &format!(
                "huntlog_disk_size_bytes{{file_system=~'{}'}}",
                UNSAFE_FILE_SYSTEMS.join("|")
            ),
        ),
        SnapshotStale => (
            "5m",
            &format!(
                "max by (job, instance) \
                 (huntlog_snapshot_age_seconds > on (job, instance) group_left \
                 {SNAPSHOT_FACTOR} * huntlog_setting{{key='snapshot.every_seconds'}} \
                 and huntlog_snapshot_pending_bytes > 0)"
            ),
        ),
        ScrubStalled => (
            "5m",
            &format!("huntlog_storage_scrub_idle_seconds > {SCRUB_SECONDS}"),
        ),
        BackupOld => (
            "5m",
            &format!("min by (job) (huntlog_backup_age_seconds > 0) > {BACKUP_AGE_SECONDS}"),
        ),
        ErasurePending => (
            "5m",
            &format!(
                "max without (partition) (huntlog_erasure_pending_seconds) > {ERASURE_SECONDS}"
            ),
        ),
        MemoryNearLimit => ("5m", &reported),
        NodeFull => ("30s", &reported),
        DescriptorsNearLimit => (
            "5m",
            &format!(
                "process_open_fds / process_max_fds > {LIMIT_RATIO} \
                 and on (job, instance) huntlog:up"
            ),
        ),
        DescriptorLimitLow => (
            "5m",
            &format!("huntlog_limit{{what='client_connections'}} < {CLIENT_CONNECTIONS_MIN}"),
        ),
        // `increase` misses errors logged before a node's first scrape, so the second clause
        // covers recently started nodes.
        ErrorsLogged => (
            "0m",
            "increase(huntlog_log_errors_total[10m]) > 0 \
             or huntlog_log_errors_total > 0 and time() - process_start_time_seconds < 600",
        ),
        LogLinesDropped => ("0m", "increase(huntlog_log_lines_dropped_total[10m]) > 0"),
    };
    Some((delay, expression.replace('\'', "\"")))
}

/// Returns the text of `huntlog.alerts.yml`.
pub(crate) fn rule_file() -> String {
    let mut text = "# Generated from node/conditions; do not edit. Needs huntlog.rules.yml.\n\
                    groups:\n  - name: huntlog.alerts\n    rules:\n"
        .to_owned();
    for condition in Condition::ALL {
        let Some((delay, expression)) = alert(*condition) else {
            continue;
        };
        let row = condition.row();
        let description = format!("{} {}", row.impact, row.next_step);
        text += &format!(
            "      - alert: {}
        expr: '{expression}'
        for: {delay}
        labels:
          severity: {}
        annotations:
          summary: {:?}
          description: {description:?}
          value: \"{{{{ $value | humanize }}}}\"
          runbook: {}\n",
            row.alert,
            row.severity.name(),
            row.meaning,
            row.runbook(),
        );
    }
    text
}
