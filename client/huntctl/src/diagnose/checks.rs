//! The check of each condition.

use std::cmp::Reverse;

use huntlog_conditions::Condition;
use huntlog_conditions::thresholds::{GROUP_LAG_SECONDS, REFUSALS};

use super::finding::{Evidence, Finding};
use super::partitions::about_partitions;
use super::sample::{NodeSample, Replicas, Sample};
use super::{cluster_checks as cluster, node_checks as node};

/// Returns the conditions that hold, the most severe first.
pub(super) fn examine_sample(sample: &Sample) -> Vec<Finding> {
    let all = Condition::ALL.iter().map(|&condition| Finding {
        condition,
        evidence: find_evidence(condition, sample),
    });
    let mut findings: Vec<_> = all.filter(|finding| !finding.evidence.is_empty()).collect();
    findings.sort_by_key(|finding| Reverse(finding.condition.row().severity));
    findings
}

fn find_evidence(condition: Condition, sample: &Sample) -> Vec<Evidence> {
    use Condition::*;
    // The ways to run a check: on each node, or on each partition.
    let nodes = |check: &dyn Fn(&NodeSample) -> Option<String>| {
        let all = sample.nodes.iter();
        all.filter_map(|node| Some(Evidence::of_node(node, check(node)?)))
            .collect()
    };
    let partitions = |check: fn(&Replicas<'_>) -> Option<String>| {
        let all = sample.partitions().into_iter();
        let found = all.filter_map(|it| Some((it.newest.partition, check(&it)?)));
        Vec::from_iter(about_partitions(found).map(Evidence::of_cluster))
    };
    let groups = |gauge, most, what| nodes(&|it| node::groups_above(it, gauge, most, what));
    let lately = |counter, most, what| nodes(&|it| node::counted_lately(it, counter, most, what));

    // The check of each condition.
    match condition {
        Failed | Forming | CatchingUp | TimeJump | DiskNearlyFull | SegmentDamaged
        | SnapshotFailed | JobFailed | DataDirUnusable | PartitionsBehind | UnderReplicated
        | MoveBlocked | ZoneMajority | CommitStalled | ReplicaStalled | DnsFailing
        | TimeUnknown | ClockStep | LogTimeAhead | KeysFull | KeysFilling | AmendmentUnfinished
        | RetentionWaits | NodeFull | MemoryNearLimit => nodes(&|it| it.report_of(condition)),
        // A node that waits for a cluster has done all that it can.
        Starting => nodes(&|node| {
            node.report_of(Starting)
                .filter(|_| node.report_of(Forming).is_none())
        }),
        PartitionQuarantined => nodes(&node::quarantined),
        LeaderSilent => nodes(&|it| it.report_of_any(node::LEADERLESS)),
        Draining => nodes(&node::draining),
        ClockSkew => nodes(&node::clock_skew),
        DiskHangs => nodes(&node::disk_hangs),
        DigestsIgnored => nodes(&node::digests_ignored),
        NoLeader if sample.partitions().is_empty() => nodes(&|node| {
            node.report_of(Forming)
                .or(Some("it runs 0 partitions".to_owned()))
        }),
        NoLeader => partitions(cluster::no_leader),
        NoQuorum => {
            let vanished = sample.vanished_partitions().into_iter();
            let vanished = about_partitions(vanished.map(|id| (id, "no replica responds".into())));
            let mut found = partitions(cluster::no_quorum);
            found.extend(vanished.map(Evidence::of_cluster));
            found
        }
        OldConsumers => {
            let mut found: Vec<_> = nodes(&|it| it.report_of(condition));
            found.extend(cluster::pools_without_workers(sample));
            found
        }
        // Placement has learners in partition 0, and one more voter at the end of each move.
        EvenVoters | LearnerWaiting if sample.is_placed() => Vec::new(),
        FailureToleranceZero => partitions(cluster::failure_tolerance_zero),
        DigestsDiffer => partitions(cluster::digests_differ),
        NodeDown => cluster::at_addresses(&sample.silent, sample),
        NodeRestarts => nodes(&|it| it.absence.clone()),
        PartialAnswer => cluster::partial_answers(sample),
        OtherCluster => cluster::foreign_nodes(sample),
        LeadersDisagree => partitions(cluster::leaders_disagree),
        LeaderChanges => nodes(&|it| node::leader_changes(it, sample)),
        LeadersUneven => Vec::from_iter(cluster::leaders_uneven(sample).map(Evidence::of_cluster)),
        PeerUnreachable => nodes(&|it| node::peer_unreachable(it, sample)),
        PeerSlow => nodes(&node::peer_slow),
        ReplicaLagging => nodes(&|it| node::replica_lagging(it, sample)),
        EvenVoters => partitions(cluster::even_voters),
        LearnerWaiting => cluster::learners(sample),
        VersionSkew => cluster::version_skew(sample),
        UpgradeNotFinalized => partitions(cluster::upgrade_not_finalized),
        SettingsDiffer => cluster::settings_differ(sample),
        HistoryDiffers => partitions(cluster::history_differs),
        AppendSlow => nodes(&node::append_slow),
        Overloaded => nodes(&node::overloaded),
        UnknownOutcomes => nodes(&node::unknown_outcomes),
        SubscriberLagging => nodes(&node::subscriber_lagging),
        SubscribersDropped => lately("huntlog_subscribers_dropped_total", 0.0, "disconnected"),
        FoldsRefused => lately("huntlog_folds_refused_total", 0.0, "refused"),
        GroupLagging => groups("huntlog_group_lag_seconds", GROUP_LAG_SECONDS, "s behind"),
        GroupKeysHeld => groups("huntlog_group_held_keys", 0.0, "held"),
        GroupEventsParked => groups("huntlog_group_parked_events", 0.0, "parked"),
        GroupStalled => groups("huntlog_group_stalled", 0.0, "stalled"),
        GroupGap => groups("huntlog_group_gap_offsets", 0.0, "deleted"),
        GroupDiffers => nodes(&|it| it.report_of(condition)),
        NearLimit => nodes(&node::near_limit),
        Insecure
        | TlsPermissive
        | CertificateExpires
        | CertificateExpiresSoon
        | CertificateReloadFailed
        | AccessReloadFailed
        | TokenIgnored
        | AccessDiffers
        | AuditUnavailable => nodes(&|it| it.report_of(condition)),
        HandshakesRefused => nodes(&node::handshakes_refused),
        RequestsDenied => lately("huntlog_requests_denied_total", REFUSALS, "denied"),
        QuotaRefused => lately("huntlog_quota_refusals_total", 0.0, "refused"),
        DiskFilling => nodes(&node::disk_filling),
        DormantReplicas => nodes(&node::dormant_replicas),
        SyncSlow => nodes(&|it| node::sync_slow(it, sample)),
        UnsafeFileSystem => nodes(&node::unsafe_file_system),
        SnapshotStale => nodes(&node::snapshot_stale),
        ScrubStalled => nodes(&node::scrub_stalled),
        ErasurePending => nodes(&node::erasure_pending),
        BackupOld => partitions(cluster::backup_old),
        DescriptorsNearLimit => nodes(&node::descriptors_near_limit),
        DescriptorLimitLow => nodes(&node::descriptor_limit_low),
        ErrorsLogged => lately("huntlog_log_errors_total", 0.0, "logged"),
        LogLinesDropped => lately("huntlog_log_lines_dropped_total", 0.0, "dropped"),
    }
}
