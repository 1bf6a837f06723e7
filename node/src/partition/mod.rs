//! One partition: a Raft group, its machine, and the ways in and out of it.
//!
//! | module | content |
//! |---|---|
//! | `registry` | the partitions that run on this node |
//! | `hosting` | whether a replica serves or is dormant |
//! | `gate` | which commands the partition accepts |
//! | `room` | the memory and disk that are left, and what is refused without them |
//! | `time` | the earliest and the latest time that the present can be |
//! | `write` | proposing of commands |
//! | `read` | reading of events, and read indexes |
//! | `leadership` | leadership |
//! | `compaction` | snapshots and retention |

mod activity;
mod budgets;
mod definitions;
mod error;
mod gate;
mod gauges;
mod hosting;
mod leadership;
mod quorum_contact;
mod read;
mod registry;
mod replica;
mod retention;
mod room;
mod snapshot_turns;
mod start;
mod time;
mod write;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

use huntlog_machine::{Digest, DigestCheck, EncodedCommand};
use huntlog_raft::{NodeId, PartitionId, RaftGroup};
use huntlog_storage::Storage;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

pub(crate) use budgets::Budgets;
pub(crate) use definitions::{DefinitionsInFlight, InFlight};
pub(crate) use error::AdminError;
pub(crate) use hosting::{Elsewhere, PartitionTotal};
pub(crate) use leadership::{
    DigestMismatch, LeaderState, QuorumDisagrees, election_priority, test_call,
};
pub(crate) use read::{
    AppliedMark, CountedRange, EventReader, Flow, Folds, HistoryElsewhere, LagCounts, LogArchive,
    LogCopy, LogPart, Matches, Newest, PastMemory, Person, ReadEventsError, ReadIndexError,
    ReadPool, Reservation, Spare, Step, TimeLookup, UntilTimeError, Work, has_whole_history,
    in_fold_arena, last_of_players, offset_of_revision, offset_of_time, on_fold_thread,
    purge_fold_arena,
};
pub(crate) use registry::{Absent, Cuts, Partitions, Running};
pub(crate) use replica::Replica;
#[cfg(test)]
pub(crate) use retention::purge_through;
pub(crate) use retention::{
    RebuildRecordsError, Retention, SnapshotEvery, SnapshotTaken, advance_watermark, apply_stored,
    fill_records, replay_stored, snapshot_fault, verify_snapshot,
};
pub(crate) use room::{
    Expansion, Lack, Offer, Reading, Report, Resource as RoomResource, Room, Shares, Shortages,
    evict_sessions,
};
pub(crate) use start::{PartitionParts, PartitionStartError};
pub(crate) use time::{ClockRecord, LogClock, TimeJump, time_in_words, wall_clock_ms};
pub(crate) use write::{AppendBudget, AppendRoom, Committed, WriteError, WriteResult};

use crate::limits;
use crate::telemetry::{AppendTrace, PartitionMetrics};
use leadership::DigestMismatches;
use read::{PeerHistory, ReadIndex};
use write::Proposer;

pub(crate) struct Partition {
    id: PartitionId,
    count: u32,
    total: PartitionTotal,
    /// The memory that the last command needed which this leader has left to a successor.
    handed_over_bytes: AtomicU64,
    lowest_served_level: u32,
    /// Whether [`Self::is_founded`] has ever been true. Cached so that appends need not take the
    /// machine's lock.
    founded: AtomicBool,
    raft: RaftGroup,
    replica: Arc<Replica>,
    lead: LeaderState,
    proposer: Proposer,
    pub(crate) definitions_in_flight: Mutex<DefinitionsInFlight>,
    /// The last count of each group's lag.
    pub(crate) lag_counts: Mutex<BTreeMap<Arc<str>, Arc<LagCounts>>>,
    read_index: ReadIndex,
    storage: Storage,
    metrics: PartitionMetrics,
    mismatches: DigestMismatches,
    peer_history: Mutex<PeerHistory>,
    tasks: Mutex<JoinSet<()>>,
}

impl Partition {
    pub(crate) fn id(&self) -> PartitionId {
        self.id
    }

    /// Returns the number of partitions that the cluster was formed with.
    pub(crate) fn count(&self) -> u32 {
        self.count
    }

    pub(crate) fn raft(&self) -> &RaftGroup {
        &self.raft
    }

    /// Returns the Raft group's leadership.
    pub(crate) fn lead(&self) -> &LeaderState {
        &self.lead
    }

    pub(crate) fn replica(&self) -> &Arc<Replica> {
        &self.replica
    }

    /// Returns the node's room, which its partitions share.
    pub(crate) fn room(&self) -> &Room {
        &self.replica.budgets.room
    }

    pub(crate) fn metrics(&self) -> &PartitionMetrics {
        &self.metrics
    }

    /// Proposes `command`, if this node leads.
    ///
    /// # Errors
    /// Returned at once if the command was not queued; later errors come through the
    /// receiver.
    pub(crate) fn submit(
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
        self.check_room(&command)?;
        self.proposer.submit(command, trace)
    }

    /// Writes `command` with the next entry that is proposed anyway, or with one of its own once
    /// `delay_max` is over.
    pub(crate) async fn write_piggybacked(
        &self,
        command: EncodedCommand,
        delay_max: Duration,
    ) -> WriteResult {
        self.check_level(command.level())?;
        self.check_room(&command)?;
        self.proposer.write_piggybacked(command, delay_max).await
    }

    /// Waits until this node has applied everything that was acknowledged before the call.
    ///
    /// # Errors
    /// When no leader confirms a read index, or this node has not applied the log up to it
    /// before `deadline`.
    pub(crate) async fn linearizable(
        &self,
        deadline: Instant,
    ) -> Result<AppliedMark, ReadIndexError> {
        let wanted = self.read_index.get().await?;
        self.replica
            .wait_applied(wanted, deadline)
            .await
            .map_err(|next_index| ReadIndexError::Behind {
                applied: next_index.saturating_sub(1),
                wanted,
            })
    }

    /// Advances the log's time to the nodes' wall-clock time, however large or recent the jump.
    /// `others_accept` makes the other nodes accept their clocks. Returns the log's time, and whether
    /// this call has moved it.
    ///
    /// # Errors
    /// [`AdminError::ClocksPast`], when the clocks are past `until_ms`. Also fails when this
    /// node does not lead, or stops.
    pub(crate) async fn accept_time(
        &self,
        until_ms: u64,
        others_accept: impl Future<Output = ()>,
    ) -> Result<(u64, bool), AdminError> {
        write::accept_time(&self.raft, &self.replica, until_ms, others_accept).await
    }

    /// Returns the log's time as it is now, once this node has heard a quorum's clocks.
    pub(crate) async fn current_time_ms(&self) -> Result<u64, WriteError> {
        Ok(self.replica.await_stamp(&self.raft).await?.time_ms)
    }

    /// Takes a snapshot of the applied state, and returns once it is on disk.
    ///
    /// # Errors
    /// When nothing is applied yet, or the snapshot cannot be written or takes longer than
    /// `limit`.
    pub(crate) async fn take_snapshot(&self, limit: Duration) -> Result<SnapshotTaken, AdminError> {
        let snapshots = self.storage.snapshots();
        retention::take_snapshot(&self.raft, &self.replica, snapshots, limit).await
    }

    /// Compares the digest that `node` reports with this replica's digest at the same log
    /// index. Returns this replica's digest, if it is known.
    pub(crate) fn compare_digest(&self, node: NodeId, theirs: DigestCheck) -> Option<Digest> {
        let ours = self.replica.machine().view().digest_at(theirs.index);
        self.mismatches.compare(node, theirs, ours);
        ours
    }

    /// Returns the first offset whose event can be read on this node.
    pub(crate) async fn earliest_offset(&self) -> Result<u64, ReadEventsError> {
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

    /// Begins to read the retained log for a backup.
    pub(crate) fn copy_log(&self) -> LogCopy {
        LogCopy::new(self.replica.clone(), self.storage.snapshots())
    }

    /// Returns the last log index that the newest snapshot on disk covers. Raft's own figure lags
    /// while a peer's snapshot is installed, when the log before it is gone already.
    pub(crate) fn snapshot_log_index(&self) -> Option<u64> {
        let newest = self.storage.snapshots().newest(self.id);
        newest.map(|info| info.log_id.index)
    }

    /// Checks that there is memory for a peer's state of `memory_bytes` in place of this replica's.
    ///
    /// # Errors
    /// The cause, in words.
    pub(crate) fn check_memory_for_snapshot(&self, memory_bytes: u64) -> Result<(), String> {
        let newest = self.storage.snapshots().newest(self.id);
        let own_bytes = newest.map_or(0, |info| info.size_bytes);
        self.replica.check_memory_for(memory_bytes, own_bytes)
    }

    /// Records how far back the history of another member reaches.
    pub(crate) fn note_history(&self, id: NodeId, earliest_offset: u64) {
        self.peer_history
            .lock()
            .note(id, earliest_offset, Instant::now());
    }

    /// Records the members whose history cannot be read now.
    pub(crate) fn note_absent(&self, ids: impl Iterator<Item = NodeId>) {
        self.peer_history.lock().absent = ids.collect();
    }

    /// Finds another member that keeps the events from `offset` on, when this node does
    /// not.
    pub(crate) fn history_elsewhere(&self, offset: u64) -> HistoryElsewhere {
        let (members, peers) = (self.raft.state().members(), self.peer_history.lock());
        // With placement, a dead node stays a learner of partition 0 after its replicas are rebuilt.
        let is_replaced = |id: &NodeId| {
            members.is_placed()
                && !members.voters.contains(id)
                && peers.is_silent(*id, Instant::now())
        };
        let mut others = members.nodes.clone();
        others.retain(|id, _| *id != self.raft.node_id() && !is_replaced(id));
        peers.find_holder(offset, &others)
    }

    /// Waits until a quorum of voters reports digests that differ from this node's (I7).
    pub(crate) async fn quorum_disagrees(&self) -> QuorumDisagrees {
        self.mismatches
            .by_quorum(self.id, || self.raft.state().voters())
            .await
    }

    /// Waits until one of the partition's own tasks panics, and returns the panic's
    /// message.
    pub(crate) async fn failed(&self) -> String {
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
    pub(crate) async fn shutdown(&self) {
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
    pub(crate) async fn stop_at_once(&self) {
        self.proposer.close();
        self.read_index.close();
        if let Err(error) = self.raft.shutdown().await {
            tracing::error!(partition = self.id.0, %error, "raft did not stop cleanly");
        }
        self.proposer.refuse_queued();
        self.replica.release_budgets();
    }
}
