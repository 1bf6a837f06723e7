//! The metrics of a partition. All carry the label `partition`.

use std::collections::BTreeSet;
use std::time::Duration;

use huntlog_ids::PARTITIONS_MAX;
use huntlog_machine::RejectReason;
use huntlog_raft::PartitionId;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::{counter::Counter, family::Family, gauge::Gauge};
use prometheus_client::registry::{Registry, Unit};

use super::labels::{ForwardResult, ProposalResult, SnapshotKind};
use super::measures::{Seconds, Sizes};
use super::metric_set::{Level, Real, metric_set, register, unit};

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct PartitionLabel {
    partition: u32,
}

metric_set! {
    /// Metrics of the leader's path from a batch to the log.
    pub ProposerMetrics of ProposerFamilies by PartitionLabel {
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
            "Time from proposing an entry here until a quorum commits it";
        append_seconds: Seconds = "append" in Unit::Seconds,
            "Time from accepting an append here, as leader, to its outcome";
    }
}

metric_set! {
    /// Metrics of one replica of a partition.
    pub ReplicaMetrics of ReplicaFamilies by PartitionLabel {
        term: Level = "term",
            "The Raft term";
        leader_id: Level = "leader_id",
            "The node that leads, 0 when none is known";
        is_leader: Level = "is_leader",
            "1 while this node leads, else 0";
        leaderless: Level = "leaderless",
            "1 while /readyz reports no_leader or leader_silent for this partition, else 0";
        voters: Level = "voters",
            "Members that vote, in the newest membership here";
        learners: Level = "learners",
            "Members that receive the log and do not vote";
        leader_changes: Counter = "leader_changes",
            "Leader changes that this replica has seen";
        leaders_balanced: Counter = "leaders_balanced",
            "Times this replica handed leadership over to balance the leaders";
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
            "Time to apply one entry to the state machine";
        feature_level: Level = "feature_level",
            "The active feature level, as far as the log is applied here";
        events_accepted: Counter = "events_accepted",
            "Accepted events that this replica has applied, also while it catches up";
        events_committed: Counter = "events_committed",
            "Events accepted while this node led; the sum over the nodes counts each once";
        sessions: Level = "sessions",
            "Sessions the partition knows";
        idempotency_keys: Level = "idempotency_keys",
            "Idempotency keys the partition remembers for a day, of all identities";
        short_idempotency_keys: Level = "short_idempotency_keys",
            "Idempotency keys the partition remembers for ten minutes, of all identities";
        loads: Level = "loads",
            "Sessions with a fingerprint, which never expire";
        hunts: Level = "hunts",
            "Hunts the partition knows";
        hunt_ids: Level = "hunt_ids",
            "Hunts ever created, deleted ones included";
        hunt_players: Level = "hunt_players",
            "Players of the partition's largest hunt";
        groups: Level = "groups",
            "Consumer groups the partition knows";
        snapshot_bytes: Level = "snapshot" in Unit::Bytes,
            "Size of the newest snapshot here";
        snapshot_build_seconds: Seconds = "snapshot_build" in Unit::Seconds,
            "Time to take a snapshot, until its file is on disk";
        snapshot_age_seconds: Real = "snapshot_age" in Unit::Seconds,
            "Time since the last snapshot here, or since the node started";
        snapshot_pending_bytes: Level = "snapshot_pending" in Unit::Bytes,
            "Size of the log applied since the last snapshot";
        backup_time_seconds: Level = "backup_timestamp" in Unit::Seconds,
            "Time of the last successful backup, which partition 0 records; 0 if there is none";
        backup_age_seconds: Level = "backup_age" in Unit::Seconds,
            "Time since that backup; 0 if there is none";
        erasure_pending_seconds: Level = "erasure_pending" in Unit::Seconds,
            "Age of the oldest erasure since this replica's last compaction; 0 if there is none";
        subscriber_lag_events_max: Level = "subscriber_lag_events_max",
            "Events applied here that the slowest subscriber has not reached yet";
        forward_seconds: Seconds = "forward" in Unit::Seconds,
            "Time from forwarding a request to the leader to its response or failure";
        digests_uncomparable: Counter = "digests_uncomparable",
            "Digests of the leader that are too old, or too new, to be compared here";
        fold_seconds: Seconds = "fold" in Unit::Seconds, "Duration of one step of replaying a hunt's past, excluding queue time";
        changes_folded: Counter = "changes_folded", "Changes of hunts read for queries about the past";
        folds_refused: Counter = "folds_refused", "Queries about the past refused because too many are queued or the hunt is too large";
        amendment_hold_seconds: Seconds = "amendment_hold" in Unit::Seconds,
            "Time for which appends were held while an amendment was computed";
    }
}

type Label = (&'static str, &'static str);
/// Counters by partition and one more label.
type Counters = Family<(PartitionLabel, [Label; 1]), Counter>;

metric_set! {
    /// Metrics that have a label besides `partition`, or whose lifetime differs from the replica's.
    Labelled {
        proposals: Counters = "proposals",
            "Batches proposed here or refused because of overload, by outcome";
        forwards: Counters = "forwarded_requests",
            "Requests forwarded to the leader, by outcome";
        snapshots: Counters = "snapshots",
            "Snapshots built, installed, or not written here";
        rejected: Counters = "events_rejected",
            "Events that the rules of their hunt refused while this node led";
        matched_log_index: Family<PeerLabels, Level> = "peer_matched_log_index",
            "The last entry a peer is known to have, as reported by the leader";
        quarantined: Family<PartitionLabel, Level> = "quarantined",
            "1 once this node has stopped its replica because its state is damaged or differs, else 0";
        failure_tolerance: Family<PartitionLabel, Gauge> = "failure_tolerance",
            "Voters beyond a majority that this voter reaches, itself included; negative without a majority";
    }
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct PeerLabels {
    partition: u32,
    peer: u64,
}

#[derive(Clone, Debug)]
pub struct PartitionMetrics {
    label: PartitionLabel,
    /// The leader's path from a batch to the log.
    pub proposer: ProposerMetrics,
    pub replica: ReplicaMetrics,
    proposals: Vec<Counter>,
    forwards: Vec<Counter>,
    snapshots: Vec<Counter>,
    rejected: Vec<Counter>,
    labelled: Labelled,
}

impl PartitionMetrics {
    pub fn proposal(&self, result: ProposalResult) -> &Counter {
        &self.proposals[result as usize]
    }

    /// Counts a request that was forwarded to this partition's leader.
    pub(crate) fn count_forward(&self, result: ForwardResult, took: Duration) {
        self.forwards[result as usize].inc();
        self.replica.forward_seconds.observe(took);
    }

    pub fn snapshot(&self, kind: SnapshotKind) -> &Counter {
        &self.snapshots[kind as usize]
    }

    pub(crate) fn rejected(&self, reason: RejectReason) -> &Counter {
        &self.rejected[usize::from(reason.number()) - 1]
    }

    pub fn set_voters_reached(&self, reached: usize, voters: usize) {
        let majority = voters / 2 + 1;
        let tolerance = self.labelled.failure_tolerance.get_or_create(&self.label);
        tolerance.set(reached as i64 - majority as i64);
    }

    /// Removes the metric of [`Self::set_voters_reached`], on a node that does not vote.
    pub(crate) fn clear_voters_reached(&self) {
        self.labelled.failure_tolerance.remove(&self.label);
    }

    /// Sets the last entry that `peer` is known to have, while this node leads.
    pub fn set_matched_log_index(&self, peer: u64, index: u64) {
        let partition = self.label.partition;
        self.labelled
            .matched_log_index
            .get_or_create(&PeerLabels { partition, peer })
            .set(index);
    }

    /// Removes the metric of `peer`: this node no longer leads, or the peer is no longer a
    /// member.
    pub(crate) fn clear_matched_log_index(&self, peer: u64) {
        let partition = self.label.partition;
        self.labelled
            .matched_log_index
            .remove(&PeerLabels { partition, peer });
    }
}

#[derive(Debug)]
pub(super) struct PartitionFamilies {
    proposers: ProposerFamilies,
    replicas: ReplicaFamilies,
    labelled: Labelled,
}

impl PartitionFamilies {
    pub(super) fn register(registry: &mut Registry) -> Self {
        Self {
            proposers: ProposerFamilies::register(registry),
            replicas: ReplicaFamilies::register(registry),
            labelled: Labelled::register(registry),
        }
    }

    pub(super) fn set_leaderless(&self, leaderless: &BTreeSet<PartitionId>) {
        for partition in 0..PARTITIONS_MAX {
            if let Some(gauge) = self.replicas.leaderless.get(&PartitionLabel { partition }) {
                gauge.set(leaderless.contains(&PartitionId(partition)).into());
            }
        }
    }

    pub(super) fn quarantine(&self, PartitionId(partition): PartitionId) {
        let of = PartitionLabel { partition };
        self.proposers.remove(&of);
        self.replicas.remove(&of);
        self.labelled.failure_tolerance.remove(&of);
        // Clear the whole family, since its series cannot be selected by one label. The other
        // partitions set their series again every second.
        self.labelled.matched_log_index.clear();
        self.labelled.quarantined.get_or_create(&of).set(1);
    }

    pub(super) fn handles(&self, PartitionId(partition): PartitionId) -> PartitionMetrics {
        let of = PartitionLabel { partition };
        let all = &self.labelled;
        drop(all.quarantined.get_or_create(&of));
        PartitionMetrics {
            label: of.clone(),
            proposer: self.proposers.handles(&of),
            replica: self.replicas.handles(&of),
            proposals: of.counters(&all.proposals, ProposalResult::ALL, |it| {
                ("result", it.name())
            }),
            forwards: of.counters(&all.forwards, ForwardResult::ALL, |it| {
                ("result", it.name())
            }),
            snapshots: of.counters(&all.snapshots, SnapshotKind::ALL, |it| {
                ("result", it.name())
            }),
            rejected: of.counters(&all.rejected, &RejectReason::ALL, |it| {
                ("reason", it.name())
            }),
            labelled: all.clone(),
        }
    }
}

impl PartitionLabel {
    /// Returns one counter for each of `values`, in the same order.
    fn counters<V>(&self, family: &Counters, values: &[V], label: fn(&V) -> Label) -> Vec<Counter> {
        let counter = |value| family.get_or_create_owned(&(self.clone(), [label(value)]));
        values.iter().map(counter).collect()
    }
}
