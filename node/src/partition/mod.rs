//! One partition: a Raft group, its machine, and the ways in and out of it.
//!
//! | module | content |
//! |---|---|
//! | `write` | proposing of commands, and the log's time |
//! | `read` | reading of events, and read indexes |
//! | `lead` | leadership |
//! | `keep` | snapshots and retention |

mod activity;
mod budgets;
mod error;
mod gauges;
mod keep;
mod lead;
mod quorum_contact;
mod read;
mod replica;
mod write;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use huntlog_machine::{
    ApplyError, Digest, DigestCheck, EncodedCommand, FIRST_LEVEL, encode_partitions,
    encode_raise_level,
};
use huntlog_raft::{
    Group, GroupParts, GroupStartError, GroupState, MachineRules, NodeId, PartitionId, Peers,
    RaftTimings,
};
use huntlog_storage::Storage;
use parking_lot::{Mutex, RwLock};
use tokio::sync::oneshot;
use tokio::task::JoinSet;

pub(crate) use budgets::Budgets;
pub(crate) use error::AdminError;
pub(crate) use keep::{RederiveError, Retention, SnapshotEvery, SnapshotTaken};
pub(crate) use lead::{Contradiction, Lead, QuorumContradicts, turn_of};
pub(crate) use quorum_contact::QuorumContact;
pub(crate) use read::{
    AppliedMark, EventReader, Flow, Folds, HistoryElsewhere, LogArchive, ReadEventsError,
    ReadIndexError, Work,
};
pub(crate) use replica::Replica;
pub(crate) use write::{
    AppendBudget, AppendRoom, Committed, LogClock, TimeJump, WriteError, WriteResult,
    time_in_words, wall_clock_ms,
};

use crate::limits;
use crate::telemetry::{AppendTrace, Job, Metrics, PartitionMetrics};
use keep::Keeper;
use lead::Contradictions;
use read::{Asker, Histories, ReadIndex};
use write::{Proposer, ProposerParts};

/// The parts that a partition is started with.
pub struct PartitionParts {
    /// The partition's number.
    pub id: PartitionId,
    /// The cluster's number of partitions.
    pub count: u32,
    /// This node's id.
    pub node_id: NodeId,
    /// The cluster's name.
    pub cluster_name: String,
    /// Raft's timers.
    pub timings: RaftTimings,
    /// The schedule of snapshots.
    pub snapshot_every: SnapshotEvery,
    /// The limits of the history that is kept on disk.
    pub retention: Retention,
    /// The rules that the machine is created with.
    pub rules: MachineRules,
    /// The node's storage.
    pub storage: Storage,
    /// The connections to the peers.
    pub peers: Arc<Peers>,
    /// The node's budget for appends.
    pub append_budget: AppendBudget,
    /// The node's other budgets.
    pub budgets: Budgets,
    /// The clock that stamps this partition's entries.
    pub clock: Arc<LogClock>,
    /// The node's metrics.
    pub metrics: Arc<Metrics>,
}

/// Error that keeps a partition from starting.
#[derive(Debug, thiserror::Error)]
pub enum PartitionStartError {
    /// Lost records could not be derived again.
    #[error(transparent)]
    Rederive(#[from] RederiveError),
    /// The log cannot be applied.
    #[error("partition {partition} does not start: {source}")]
    Apply {
        /// The partition.
        partition: PartitionId,
        /// The cause.
        source: ApplyError,
    },
    /// Raft does not start on the stored data.
    #[error("partition {partition} does not start: {source}")]
    Raft {
        /// The partition.
        partition: PartitionId,
        /// The cause.
        source: GroupStartError,
    },
}

impl PartitionStartError {
    /// Returns whether the replica has diverged: applying its log does not lead to the state that
    /// other nodes have (I7).
    pub fn is_divergence(&self) -> bool {
        matches!(self, Self::Apply { source, .. } if source.is_of_entry())
    }

    /// Returns whether another start would fail in the same way, because the stored data is
    /// damaged or comes from a later release.
    pub fn is_lasting(&self) -> bool {
        match self {
            Self::Apply { source, .. } => matches!(source, ApplyError::LevelUnknown { .. }),
            Self::Rederive(error) => error.is_lasting(),
            Self::Raft { .. } => false,
        }
    }
}

/// A running partition.
pub struct Partition {
    id: PartitionId,
    count: u32,
    /// Whether [`Self::is_founded`] has ever been true. Cached so that appends need not take the
    /// machine's lock.
    founded: AtomicBool,
    group: Group,
    replica: Arc<Replica>,
    lead: Lead,
    proposer: Proposer,
    read_index: ReadIndex,
    storage: Storage,
    metrics: PartitionMetrics,
    contradictions: Contradictions,
    histories: Mutex<Histories>,
    tasks: Mutex<JoinSet<()>>,
}

impl Partition {
    /// Starts the partition on the stored data: restores the newest snapshot, applies the
    /// committed entries after it again, and joins its group.
    ///
    /// # Errors
    /// When the stored state cannot be restored.
    pub async fn start(parts: PartitionParts) -> Result<Arc<Self>, PartitionStartError> {
        let metrics = parts.metrics.partition(parts.id);
        let log = parts.storage.partition(parts.id);
        let snapshots = parts.storage.snapshots();

        // Before Raft starts, the newest snapshot must be undamaged, the log must follow it
        // without a gap, and the entries that it covers need their records.
        keep::set_damaged_snapshots_aside(parts.id, snapshots.clone()).await?;
        keep::bring_snapshot_to_log(log.clone(), snapshots.clone(), &parts.rules).await?;
        match keep::fill_missing_records(log.clone(), snapshots.clone(), &parts.rules).await {
            Err(error) if !error.is_lasting() => {
                tracing::warn!(partition = parts.id.0, %error, "outcomes could not be derived again; other nodes answer for them, and the next start tries again");
            }
            filled => filled?,
        }

        let machine = Arc::new(RwLock::new(parts.rules.empty(parts.id)));
        let replica = Replica::new(
            machine.clone(),
            log,
            parts.clock.clone(),
            parts.budgets,
            metrics.clone(),
        );
        let replica = Arc::new(replica);
        let started = Group::start(GroupParts {
            partition: parts.id,
            node_id: parts.node_id,
            cluster_name: parts.cluster_name,
            timings: parts.timings,
            storage: parts.storage.clone(),
            peers: parts.peers.clone(),
            machine,
            rules: parts.rules,
            observer: replica.clone(),
        });
        let started = started.await.inspect_err(|_| replica.release_budgets());
        let group = started.map_err(|source| match replica.failure() {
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

        let proposer = Proposer::new(parts.append_budget, parts.count, metrics.clone());
        let quorum = QuorumContact::new(group.clone(), parts.timings);
        let partition = Arc::new(Self {
            id: parts.id,
            count: parts.count,
            founded: AtomicBool::new(false),
            lead: Lead::new(
                parts.count > 1,
                group.clone(),
                replica.clone(),
                proposer.clone(),
                quorum,
                parts.timings,
                metrics.clone(),
            ),
            group,
            replica,
            proposer,
            read_index: ReadIndex::default(),
            storage: parts.storage,
            metrics,
            contradictions: Contradictions::default(),
            histories: Mutex::default(),
            tasks: Mutex::default(),
        });
        let keeper = Keeper {
            group: partition.group.clone(),
            replica: partition.replica.clone(),
            snapshots,
            retention: parts.retention,
            shares_segments: parts.count > 1,
            snapshot_every_bytes: parts.snapshot_every.bytes,
        };
        partition.spawn_tasks(parts.peers, parts.snapshot_every, keeper, &parts.metrics);
        Ok(partition)
    }

    fn spawn_tasks(
        &self,
        peers: Arc<Peers>,
        snapshot_every: SnapshotEvery,
        keeper: Keeper,
        metrics: &Metrics,
    ) {
        let group = || self.group.clone();
        let replica = || self.replica.clone();
        let mut tasks = self.tasks.lock();
        tasks.spawn(self.proposer.clone().run(ProposerParts {
            group: group(),
            replica: replica(),
            quorum: self.lead.quorum().clone(),
        }));
        let asker = Asker {
            group: group(),
            peers,
            partition: self.id,
        };
        tasks.spawn(self.read_index.clone().run(move || asker.clone().ask()));
        tasks.spawn(write::propose_ticks(group(), replica()));
        tasks.spawn(keep::take_snapshots(
            group(),
            replica(),
            snapshot_every,
            metrics.attempts(Job::Snapshot),
        ));
        tasks.spawn(keeper.run(metrics.attempts(Job::Retention)));
        tasks.spawn(gauges::follow_group(
            group(),
            replica(),
            self.metrics.clone(),
        ));
    }

    /// Returns the partition's number.
    pub fn id(&self) -> PartitionId {
        self.id
    }

    /// Returns the cluster's number of partitions.
    pub fn count(&self) -> u32 {
        self.count
    }

    /// Whether the machine knows the number of partitions. Until it does, it would accept hunts of
    /// any partition, so no client command is proposed (I13).
    pub fn is_founded(&self) -> bool {
        if self.founded.load(Ordering::Relaxed) {
            return true;
        }
        let founded = self.replica.machine().view().partition_count() == self.count;
        self.founded.store(founded, Ordering::Relaxed);
        founded
    }

    /// Founds this partition, in a cluster with several. Whenever this node leads, it raises the
    /// feature level to `level`, then proposes the number of partitions. Returns once that is applied, or when
    /// Raft stops.
    pub async fn found_partition(&self, level: u32) {
        let mut group = self.group.watch();
        while group
            .wait_for(|state| state.leads().then_some(()))
            .await
            .is_ok()
            && !self.is_founded()
        {
            let command = match self.level() < level {
                true => encode_raise_level(level),
                false => encode_partitions(self.count),
            };
            let applied = async { self.proposer.submit(command, None).ok()?.await.ok()?.ok() };
            if applied.await.is_none() {
                tokio::time::sleep(limits::RETRY_DELAY_NO_LEADER).await;
            }
        }
    }

    /// Returns the partition's Raft group.
    pub fn group(&self) -> &Group {
        &self.group
    }

    /// Returns the group's leadership.
    pub fn lead(&self) -> &Lead {
        &self.lead
    }

    /// Returns the partition's state on this node.
    pub fn replica(&self) -> &Arc<Replica> {
        &self.replica
    }

    /// Returns the partition's metrics.
    pub fn metrics(&self) -> &PartitionMetrics {
        &self.metrics
    }

    /// Proposes `command`, if this node leads.
    ///
    /// # Errors
    /// Returned at once if the command was not queued; later errors come through the
    /// receiver.
    pub fn submit(
        &self,
        command: EncodedCommand,
    ) -> Result<oneshot::Receiver<WriteResult>, WriteError> {
        self.submit_traced(command, None)
    }

    /// Whether this partition has applied no entry for [`limits::PARTITION_IDLE`].
    pub(crate) fn is_idle(&self) -> bool {
        self.replica.budgets.activity.is_idle(self.id())
    }

    /// Reserves room for an append of `bytes` that is forwarded to the leader.
    pub(crate) fn reserve_append(&self, bytes: usize) -> Result<AppendRoom, WriteError> {
        self.proposer.reserve_append(bytes)
    }

    /// Proposes `command` as [`Self::submit`] does, and records its stages in `trace`.
    pub(crate) fn submit_traced(
        &self,
        command: EncodedCommand,
        trace: Option<Box<AppendTrace>>,
    ) -> Result<oneshot::Receiver<WriteResult>, WriteError> {
        self.check_level(command.level())?;
        self.proposer.submit(command, trace)
    }

    /// Writes `command` with the next entry that is proposed anyway, or with one of its own once
    /// `patience` is over.
    pub(crate) async fn write_patiently(
        &self,
        command: EncodedCommand,
        patience: Duration,
    ) -> WriteResult {
        self.check_level(command.level())?;
        self.proposer.write_patiently(command, patience).await
    }

    /// Returns the feature level in force, as far as this node has applied the log.
    pub fn level(&self) -> u32 {
        self.replica.level()
    }

    /// Checks that the log may hold commands of the feature level `need`.
    ///
    /// # Errors
    /// [`WriteError::FeatureLevel`], when a lower level is in force. [`WriteError::NoLeader`],
    /// while the level in force is uncertain or the partition is not founded.
    pub fn check_level(&self, need: u32) -> Result<(), WriteError> {
        if !self.is_founded() {
            return Err(WriteError::NoLeader);
        }
        if need == FIRST_LEVEL || planted!(AppliedBelowLevel) {
            return Ok(());
        }
        let have = self.level();
        if need <= have {
            return Ok(());
        }
        // A leader that has applied nothing of its own term may not know a level that an
        // earlier leader has put in force.
        let applied = self.replica.machine().view().last_applied();
        let vote = self.group.state().vote;
        let leadership = (vote.term, vote.node_id);
        match applied.is_some_and(|applied| (applied.term, applied.node_id) >= leadership) {
            true => Err(WriteError::FeatureLevel { have, need }),
            false => Err(WriteError::NoLeader),
        }
    }

    /// Checks that the leader `id` supports the feature level `need`. A leader of an older
    /// release would drop the fields that it does not know, and accept the rest.
    ///
    /// # Errors
    /// [`WriteError::FeatureLevel`], when the leader does not support the level.
    /// [`WriteError::NoLeader`], when this node does not know the leader's levels yet.
    pub fn check_leaders_level(&self, id: NodeId, need: u32) -> Result<(), WriteError> {
        let have = self.level();
        // Every leader supports the level in force.
        if need <= have {
            return Ok(());
        }
        let connection = self.group.peer_raft().leader_connection();
        let connection = connection.borrow();
        // Trust the leader's reported level only while its connection is open. Once the
        // connection closes, the leader may have restarted with another release.
        let heard = connection
            .as_ref()
            .filter(|leader| leader.vote.node_id == id && leader.end.has_changed().is_ok());
        match heard {
            Some(leader) if leader.feature_level_max >= need => Ok(()),
            Some(_) => Err(WriteError::FeatureLevel { have, need }),
            None => Err(WriteError::NoLeader),
        }
    }

    /// Waits until this node has applied everything that was acknowledged before the call.
    ///
    /// # Errors
    /// When no leader confirms a read index, or this node has not applied the log up to it
    /// before `deadline`.
    pub async fn linearizable(&self, deadline: Instant) -> Result<AppliedMark, ReadIndexError> {
        let wanted = self.read_index.get().await?;
        self.replica
            .wait_applied(wanted, deadline)
            .await
            .map_err(|next_index| ReadIndexError::Behind {
                applied: next_index.saturating_sub(1),
                wanted,
            })
    }

    /// Advances the log's time to the nodes' wall-clock time, however large the jump. Returns
    /// the log's time, and whether this call has moved it.
    ///
    /// # Errors
    /// [`AdminError::ClocksPast`], when the clocks are past `until_ms`. Also fails when this
    /// node does not lead, or stops.
    pub async fn accept_time(&self, until_ms: u64) -> Result<(u64, bool), AdminError> {
        write::accept_time(&self.group, &self.replica, until_ms).await
    }

    /// Takes a snapshot of the applied state, and returns once it is on disk.
    ///
    /// # Errors
    /// When nothing is applied yet, or the snapshot cannot be written or takes longer than
    /// `limit`.
    pub async fn take_snapshot(&self, limit: Duration) -> Result<SnapshotTaken, AdminError> {
        let snapshots = self.storage.snapshots();
        keep::take_snapshot(&self.group, &self.replica, snapshots, limit).await
    }

    /// Compares the digest that `node` reports with this replica's digest at the same log
    /// index. Returns this replica's digest, if it is known.
    pub fn compare_digest(&self, node: NodeId, theirs: DigestCheck) -> Option<Digest> {
        let ours = self.replica.machine().view().digest_at(theirs.index);
        self.contradictions.compare(node, theirs, ours);
        ours
    }

    /// Returns the first offset whose event can be read on this node.
    ///
    /// # Errors
    /// When the log cannot be read.
    pub async fn earliest_offset(&self) -> Result<u64, ReadEventsError> {
        read::earliest_offset(&self.replica).await
    }

    /// Returns the node's means for questions about the past.
    pub(crate) fn folds(&self) -> &Folds {
        &self.replica.budgets.folds
    }

    /// Opens the stored log for a question about the past of `hunt`.
    pub(crate) fn archive(&self, hunt: &str, uses_cache: bool) -> LogArchive {
        LogArchive::new(
            self.replica.clone(),
            self.storage.snapshots(),
            hunt,
            uses_cache,
        )
    }

    /// Returns the last log index that the newest snapshot on disk covers. Raft's own figure lags
    /// while a peer's snapshot is installed, when the log before it is gone already.
    pub(crate) fn snapshot_log_index(&self) -> Option<u64> {
        let newest = self.storage.snapshots().newest(self.id);
        newest.map(|info| info.log_id.index)
    }

    /// Records how far back the history of another member reaches.
    pub fn note_history(&self, id: NodeId, earliest_offset: u64) {
        self.histories
            .lock()
            .note(id, earliest_offset, Instant::now());
    }

    /// Finds another member that keeps the events from `offset` on, when this node does
    /// not.
    pub fn history_elsewhere(&self, offset: u64) -> HistoryElsewhere {
        let mut others = self.group.state().members().nodes;
        others.remove(&self.group.node_id());
        self.histories.lock().find_holder(offset, &others)
    }

    /// Waits until a node other than `leader` leads. Then waits another
    /// [`limits::DEPOSED_ANSWER_GRACE`], so that the old leader's last answers can arrive.
    pub fn deposed(&self, leader: NodeId) -> BoxFuture<'static, ()> {
        let mut group = self.group.watch();
        Box::pin(async move {
            let next = |state: &GroupState| state.leader.filter(|next| *next != leader);
            while group.wait_for(next).await.is_ok() {
                tokio::time::sleep(limits::DEPOSED_ANSWER_GRACE).await;
                // The old leader may have been elected again.
                if next(&group.state()).is_some() {
                    return;
                }
            }
            std::future::pending().await
        })
    }

    /// Waits until a quorum of voters reports digests that differ from this node's (I7).
    pub async fn contradicted(&self) -> QuorumContradicts {
        self.contradictions
            .by_quorum(self.id, || self.group.state().voters())
            .await
    }

    /// Waits until one of the partition's own tasks panics, and returns the panic's
    /// message.
    pub async fn failed(&self) -> String {
        let mut tasks = std::mem::take(&mut *self.tasks.lock());
        loop {
            match tasks.join_next().await {
                Some(Err(error)) if error.is_panic() => return error.to_string(),
                // Tasks end when Raft stops. Raft reports the cause itself.
                Some(_) => {}
                None => std::future::pending().await,
            }
        }
    }

    /// Stops the partition: refuses new commands, finishes the queued ones, hands
    /// leadership over, and ends.
    pub async fn shutdown(&self) {
        self.proposer.close();
        let limit = limits::LEADER_TRANSFER_TIMEOUT;
        if tokio::time::timeout(limit, self.proposer.drained())
            .await
            .is_err()
        {
            tracing::warn!(
                partition = self.id.0,
                "some appends were still in flight; their outcome is unknown to their callers"
            );
        }
        match self.lead.give_up().await {
            Ok(leader) | Err(AdminError::OtherLeads { leader, .. }) => {
                tracing::info!(
                    partition = self.id.0,
                    leader = leader.0,
                    "leadership handed over"
                );
            }
            Err(AdminError::NotLeader(_) | AdminError::NoOtherVoter) => {}
            Err(error) => {
                tracing::warn!(partition = self.id.0, %error, "leadership was not handed over");
            }
        }
        self.stop_at_once().await;
    }

    /// Stops the partition without proposing or handing over anything more.
    pub async fn stop_at_once(&self) {
        self.proposer.close();
        self.read_index.close();
        if let Err(error) = self.group.shutdown().await {
            tracing::error!(partition = self.id.0, %error, "raft did not stop cleanly");
        }
        self.proposer.refuse_queued();
        self.replica.release_budgets();
    }
}
