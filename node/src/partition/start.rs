//! Starting a partition: recovery of its state, its Raft group, and its background tasks.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use huntlog_machine::ApplyError;
use huntlog_raft::{
    MachineRules, NodeId, PartitionId, Peers, RaftGroup, RaftGroupParts, RaftStartError,
    RaftTimings,
};
use huntlog_storage::Storage;
use parking_lot::{Mutex, RwLock};

use super::leadership::{DigestMismatches, LeaderState};
use super::quorum_contact::QuorumContact;
use super::read::{Asker, ReadIndex};
use super::replica::Replica;
use super::retention::{RebuildRecordsError, RetentionTask};
use super::write::{Proposer, ProposerParts};
use super::{
    AppendBudget, Budgets, LogClock, Partition, PartitionTotal, Retention, SnapshotEvery, gauges,
    retention, write,
};
use crate::telemetry::{Health, Job, Metrics};

#[derive(Clone)]
pub(crate) struct PartitionParts {
    pub id: PartitionId,
    /// The number of partitions that the cluster was formed with.
    pub count: u32,
    /// The number of all partitions.
    pub total: PartitionTotal,
    pub node_id: NodeId,
    pub cluster_name: String,
    pub timings: RaftTimings,
    pub snapshot_every: SnapshotEvery,
    /// The limits of the history that is kept on disk.
    pub retention: Retention,
    pub rules: MachineRules,
    pub storage: Storage,
    pub peers: Arc<Peers>,
    pub append_budget: AppendBudget,
    pub budgets: Budgets,
    /// The clock that stamps this partition's entries.
    pub clock: Arc<LogClock>,
    pub health: Health,
    pub metrics: Arc<Metrics>,
}

#[derive(Debug, thiserror::Error)]
pub enum PartitionStartError {
    #[error(transparent)]
    RebuildRecords(#[from] RebuildRecordsError),
    #[error("partition {partition} does not start: {source}")]
    Apply {
        partition: PartitionId,
        source: ApplyError,
    },
    #[error(
        "partition {partition} cannot be loaded: {source}; restart the node, which rebuilds the snapshot from its log"
    )]
    Load {
        partition: PartitionId,
        source: std::io::Error,
    },
    #[error("partition {partition} does not start: {source}")]
    Raft {
        partition: PartitionId,
        source: RaftStartError,
    },
}

impl PartitionStartError {
    /// Returns whether the replica has diverged: applying its log does not lead to the state that
    /// other nodes have (I7).
    pub(crate) fn is_divergence(&self) -> bool {
        matches!(self, Self::Apply { source, .. } if source.is_of_entry())
    }

    /// Returns whether the node's other partitions can run: this replica has diverged, or has no
    /// usable snapshot.
    pub(crate) fn is_of_one_replica(&self) -> bool {
        match self {
            Self::Load { .. } => true,
            Self::RebuildRecords(RebuildRecordsError::OutOfReach(_)) => self.is_lasting(),
            _ => self.is_divergence(),
        }
    }

    /// Returns whether another start would fail in the same way, because the stored data is
    /// damaged or comes from a later release.
    pub(crate) fn is_lasting(&self) -> bool {
        match self {
            Self::Apply { source, .. } => matches!(source, ApplyError::LevelUnknown { .. }),
            Self::RebuildRecords(error) => error.is_lasting(),
            Self::Load { .. } | Self::Raft { .. } => false,
        }
    }
}

impl Partition {
    /// Starts the partition on the stored data: restores the newest snapshot, applies the
    /// committed entries after it again, and joins its Raft group.
    ///
    /// # Errors
    /// When the stored state cannot be restored.
    pub(crate) async fn start(parts: PartitionParts) -> Result<Arc<Self>, PartitionStartError> {
        match Self::start_once(parts.clone()).await {
            Err(error) => Self::start_again(parts, error).await,
            started => started,
        }
    }

    /// Starts the partition without the snapshots that do not load. If there are none, returns the
    /// `error` of the first attempt.
    pub(super) async fn start_again(
        parts: PartitionParts,
        error: PartitionStartError,
    ) -> Result<Arc<Self>, PartitionStartError> {
        let (log, snapshots) = (parts.storage.partition(parts.id), parts.storage.snapshots());
        let rules = parts.rules.clone();
        let search = huntlog_raft::blocking::spawn_blocking(move || {
            retention::set_unloadable_snapshots_aside(&log, &snapshots, &rules)
        });
        match search.await.map_err(RebuildRecordsError::from)?? {
            true => Self::start_once(parts).await,
            false => Err(error),
        }
    }

    async fn start_once(parts: PartitionParts) -> Result<Arc<Self>, PartitionStartError> {
        let metrics = parts.metrics.partition(parts.id);
        let log = parts.storage.partition(parts.id);
        let snapshots = parts.storage.snapshots();

        // Before Raft starts, the newest snapshot must be undamaged, the log must follow it
        // without a gap, and the entries that it covers need their records.
        retention::set_damaged_snapshots_aside(parts.id, snapshots.clone()).await?;
        retention::rebuild_snapshot(log.clone(), snapshots.clone(), &parts.rules).await?;
        match retention::fill_missing_records(log.clone(), snapshots.clone(), &parts.rules).await {
            Err(error) if !error.is_lasting() => {
                tracing::warn!(partition = parts.id.0, %error, "apply results could not be rebuilt; other nodes serve those reads, and the next start retries");
            }
            filled => filled?,
        }

        let machine = Arc::new(RwLock::new(parts.rules.empty(parts.id)));
        let replica = Replica::new(
            parts.node_id,
            machine.clone(),
            log,
            parts.clock.clone(),
            parts.budgets.clone(),
            metrics.clone(),
        );
        let replica = Arc::new(replica);
        let started = RaftGroup::start(RaftGroupParts {
            partition: parts.id,
            node_id: parts.node_id,
            cluster_name: parts.cluster_name.clone(),
            timings: parts.timings,
            storage: parts.storage.clone(),
            peers: parts.peers.clone(),
            machine,
            rules: parts.rules.clone(),
            // The registry loads the others, once partition 0 tells which of them this node keeps.
            loads: parts.id == PartitionId(0),
            observer: replica.clone(),
        });
        let started = started.await.inspect_err(|_| replica.release_budgets());
        let raft = started.map_err(|source| match replica.failure() {
            // Raft applies committed entries again when it starts, so applying can fail
            // here.
            Some(failure) => PartitionStartError::Apply {
                partition: parts.id,
                source: failure.clone(),
            },
            None => PartitionStartError::Raft {
                partition: parts.id,
                source,
            },
        })?;
        // The clock learns the log's time from applied entries. Restoring a snapshot applies no
        // entries, so pass the time on here.
        let time_ms = replica.machine().view().time_ms();
        parts.clock.note_applied(parts.id, time_ms);

        let proposer = Proposer::new(
            parts.append_budget.clone(),
            parts.budgets.room.clone(),
            parts.total.clone(),
            metrics.clone(),
        );
        let quorum = QuorumContact::new(raft.clone(), parts.timings);
        let partition = Arc::new(Self {
            id: parts.id,
            count: parts.count,
            total: parts.total.clone(),
            handed_over_bytes: 0.into(),
            lowest_served_level: parts.rules.levels.lowest_served(),
            founded: AtomicBool::new(false),
            definitions_in_flight: Default::default(),
            lag_counts: Default::default(),
            lead: LeaderState::new(
                &parts,
                raft.clone(),
                replica.clone(),
                proposer.clone(),
                quorum,
                metrics.clone(),
            ),
            raft,
            replica,
            proposer,
            read_index: ReadIndex::default(),
            storage: parts.storage,
            metrics,
            mismatches: DigestMismatches::default(),
            peer_history: Mutex::default(),
            tasks: Mutex::default(),
        });
        let snapshot_every = parts.retention.adjust(parts.snapshot_every);
        let retention_task = RetentionTask {
            raft: partition.raft.clone(),
            replica: partition.replica.clone(),
            snapshots,
            retention: parts.retention,
            total: parts.total,
            storage: partition.storage.clone(),
            snapshot_every_bytes: snapshot_every.bytes,
            rules: parts.rules,
            lost_base_reported: 0.into(),
        };
        partition.spawn_tasks(parts.peers, snapshot_every, retention_task, &parts.metrics);
        Ok(partition)
    }

    fn spawn_tasks(
        &self,
        peers: Arc<Peers>,
        snapshot_every: SnapshotEvery,
        retention_task: RetentionTask,
        metrics: &Metrics,
    ) {
        let raft = || self.raft.clone();
        let replica = || self.replica.clone();
        let mut tasks = self.tasks.lock();
        tasks.spawn(self.proposer.clone().run(ProposerParts {
            raft: raft(),
            replica: replica(),
            quorum: self.lead.quorum().clone(),
        }));
        let asker = Asker {
            raft: raft(),
            peers,
            partition: self.id,
        };
        tasks.spawn(self.read_index.clone().run(move || asker.clone().ask()));
        tasks.spawn(write::propose_ticks(
            raft(),
            replica(),
            self.lowest_served_level,
        ));
        tasks.spawn(retention::take_snapshots(
            raft(),
            replica(),
            snapshot_every,
            metrics.attempts(Job::Snapshot),
        ));
        tasks.spawn(retention_task.run(metrics.attempts(Job::Retention)));
        let clean_through = self.storage.compacted(self.id).clean_through;
        tasks.spawn(gauges::follow_raft(
            raft(),
            replica(),
            self.metrics.clone(),
            clean_through,
        ));
    }
}
