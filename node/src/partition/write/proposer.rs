//! From submitted commands to log entries: group commit.
//!
//! The proposer puts all waiting commands into one entry, and never waits for more when it
//! is idle. Only a few entries are in flight at a time, so more commands share an entry as
//! the load grows.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use huntlog_machine::{BatchResult, CommandResult, EncodedCommand, EntryBuilder};
use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot, watch};
use tokio::time::{Instant, sleep, sleep_until};

use super::append_budget::{AppendBudget, AppendRoom, AppendShare};
use super::clock::TimeJump;
use crate::limits;
use crate::partition::activity::Neighbours;
use crate::partition::quorum_contact::QuorumContact;
use crate::partition::read::fill_outcomes_from_log;
use crate::partition::replica::Replica;
use crate::telemetry::{AppendTrace, PartitionMetrics, ProposalResult, Stage};
use huntlog_raft::{Answered, Group, MemberNode, NodeId, Proposal, Unanswered};

/// The number of entries that can be in flight at a time.
#[expect(clippy::cast_possible_truncation, reason = "a small number")]
const ALL_PLACES: u32 = limits::ENTRIES_IN_FLIGHT_MAX as u32;
/// The permits that an entry takes while another partition is active.
#[expect(clippy::cast_possible_truncation, reason = "a small number")]
const PLACES_BESIDE_OTHERS: u32 = ALL_PLACES / limits::ENTRIES_IN_FLIGHT_BESIDE_OTHERS as u32;

/// A command that is committed and applied.
#[derive(Debug)]
pub struct Committed {
    /// The state machine's result.
    pub result: CommandResult,
    /// The log entry that carries it.
    pub log_index: u64,
    /// The log's time once that entry is applied, in milliseconds since 1970.
    pub time_ms: u64,
    /// The trace of a client's batch, which ends once the caller is done with this result.
    trace: Option<Box<AppendTrace>>,
}

/// The reason why a command has no result.
#[derive(Debug, Clone, thiserror::Error)]
pub enum WriteError {
    /// Another node leads.
    #[error("node {leader} leads, not this node")]
    NotLeader {
        /// The leader.
        leader: NodeId,
        /// The leader's addresses, when known.
        node: Option<MemberNode>,
    },
    /// No leader is known.
    #[error("no leader is known")]
    NoLeader,
    /// The node's budget for appends in flight is used up.
    #[error("this node has {in_flight_bytes} bytes of appends in flight, its limit")]
    Overloaded {
        /// The limit that was reached.
        in_flight_bytes: usize,
    },
    /// The partition's share of the node's budget for appends in flight is used up.
    #[error("this partition's appends in flight have used up its share of the node's limit")]
    PartitionOverloaded,
    /// The node is shutting down.
    #[error("this node is stopping")]
    Stopping,
    /// The command needs a feature level that is not in force yet.
    #[error("the request needs feature level {need}, and level {have} is in force")]
    FeatureLevel {
        /// The level in force.
        have: u32,
        /// The level that the command needs.
        need: u32,
    },
    /// The clocks are too far ahead of the log.
    #[error("{0}: more than an entry may bring it forward")]
    TimeJump(TimeJump),
    /// The entry was appended, and its outcome is unknown to this node.
    #[error("this node lost its leadership while the request was in flight")]
    LeadershipLost,
    /// This node's Raft has stopped.
    #[error("this node failed while the request was in flight")]
    NodeFailed,
}

impl WriteError {
    /// Returns whether it is certain that the command has not been applied and never will
    /// be.
    pub fn not_applied(&self) -> bool {
        !matches!(self, Self::LeadershipLost | Self::NodeFailed)
    }
}

/// Answer to a waiting caller.
pub(crate) type WriteResult = Result<Committed, WriteError>;

struct Submission {
    command: EncodedCommand,
    answer: oneshot::Sender<WriteResult>,
    /// Held until the answer is given.
    budget: AppendRoom,
    submitted: Instant,
    trace: Option<Box<AppendTrace>>,
}

impl Submission {
    fn enter_stage(&mut self, stage: Stage, now: Instant) {
        if let Some(trace) = &mut self.trace {
            trace.enter_stage(stage, now);
        }
    }

    fn count_result(
        &mut self,
        result: ProposalResult,
        log_index: Option<u64>,
        metrics: &PartitionMetrics,
    ) {
        metrics.proposal(result).inc();
        if let Some(trace) = &mut self.trace {
            (trace.outcome, trace.log_index) = (result.name(), log_index);
        }
    }

    fn answer(mut self, mut committed: Committed, metrics: &PartitionMetrics) {
        let now = Instant::now();
        metrics
            .proposer
            .append_seconds
            .observe(now - self.submitted);
        self.enter_stage(Stage::Answer, now);
        committed.trace = self.trace;
        // The caller may have gone away.
        let _ = self.answer.send(Ok(committed));
        drop(self.budget);
    }
}

struct Shared {
    queue: Mutex<Queue>,
    wake: Notify,
    /// The commands of entries that are proposed and not answered, oldest first.
    proposed: Mutex<BTreeMap<u64, Proposed>>,
    has_proposed: Notify,
    /// Permits: one for each entry that is proposed but not applied yet.
    in_flight: Arc<Semaphore>,
    /// The shortest time from a proposal to its commit so far.
    fastest_commit: Mutex<Option<Duration>>,
    /// True once the proposer is closed and every command answered.
    drained: watch::Sender<bool>,
    budget: AppendShare,
    metrics: PartitionMetrics,
}

#[derive(Default)]
struct Queue {
    waiting: VecDeque<Submission>,
    closed: bool,
}

struct Proposed {
    since: Instant,
    batch: Vec<Submission>,
}

/// Guard that keeps new commands from being proposed. Nothing is in flight while it exists.
pub(crate) struct HeldAppends {
    _places: OwnedSemaphorePermit,
}

/// Handle for submitting commands. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Proposer {
    shared: Arc<Shared>,
}

/// The parts of its partition that the proposer needs.
pub(in crate::partition) struct ProposerParts {
    pub group: Group,
    pub replica: Arc<Replica>,
    pub quorum: QuorumContact,
}

impl Proposer {
    /// Creates a proposer. Commands are only queued until [`Self::run`] proposes them.
    pub(in crate::partition) fn new(
        budget: AppendBudget,
        partitions: u32,
        metrics: PartitionMetrics,
    ) -> Self {
        Self {
            shared: Arc::new(Shared {
                queue: Mutex::default(),
                wake: Notify::new(),
                proposed: Mutex::default(),
                has_proposed: Notify::new(),
                in_flight: Arc::new(Semaphore::new(limits::ENTRIES_IN_FLIGHT_MAX)),
                fastest_commit: Mutex::default(),
                drained: watch::Sender::new(false),
                budget: AppendShare::new(budget, partitions),
                metrics,
            }),
        }
    }

    /// Reserves room for an append of `bytes`, or counts its refusal.
    pub(crate) fn reserve_append(&self, bytes: usize) -> Result<AppendRoom, WriteError> {
        self.shared.budget.reserve(bytes).inspect_err(|_| {
            self.shared
                .metrics
                .proposal(ProposalResult::Overloaded)
                .inc();
        })
    }

    /// Queues `command`. The receiver gets the answer once the command is applied or has
    /// failed. Commands are proposed in the order of these calls.
    ///
    /// # Errors
    /// When a budget is used up, or the proposer is closed. The command is not queued.
    pub(crate) fn submit(
        &self,
        command: EncodedCommand,
        trace: Option<Box<AppendTrace>>,
    ) -> Result<oneshot::Receiver<WriteResult>, WriteError> {
        self.enqueue(command, trace)
            .inspect(|_| self.shared.wake.notify_one())
    }

    /// Writes `command` with the next entry that is proposed anyway, or with one of its own once
    /// `patience` is over.
    pub(in crate::partition) async fn write_patiently(
        &self,
        command: EncodedCommand,
        patience: Duration,
    ) -> WriteResult {
        let mut answer = self.enqueue(command, None)?;
        if !patience.is_zero()
            && let Ok(answer) = tokio::time::timeout(patience, &mut answer).await
        {
            return answer.unwrap_or(Err(WriteError::NodeFailed));
        }
        self.shared.wake.notify_one();
        answer.await.unwrap_or(Err(WriteError::NodeFailed))
    }

    /// Queues `command` without waking the proposer.
    fn enqueue(
        &self,
        command: EncodedCommand,
        trace: Option<Box<AppendTrace>>,
    ) -> Result<oneshot::Receiver<WriteResult>, WriteError> {
        let budget = self.reserve_append(command.bytes().len())?;
        let (answer, receiver) = oneshot::channel();
        let submitted = Instant::now();
        let mut submission = Submission {
            command,
            answer,
            budget,
            submitted,
            trace,
        };
        submission.enter_stage(Stage::Queue, submitted);
        let mut queue = self.shared.queue.lock();
        if queue.closed {
            return Err(WriteError::Stopping);
        }
        queue.waiting.push_back(submission);
        Ok(receiver)
    }

    /// Refuses further commands; those queued are still proposed.
    pub(crate) fn close(&self) {
        self.shared.queue.lock().closed = true;
        self.shared.wake.notify_one();
    }

    /// Waits until everything queued before [`Self::close`] is answered.
    pub(crate) async fn drained(&self) {
        let mut drained = self.shared.drained.subscribe();
        // The sender lives as long as this proposer.
        let _ = drained.wait_for(|drained| *drained).await;
    }

    /// Waits until everything in flight is applied, and holds back new commands until the
    /// returned guard is dropped. Returns `None` when the wait exceeds
    /// [`limits::HELD_APPENDS_WAIT_MAX`].
    pub(in crate::partition) async fn hold_appends(&self) -> Option<HeldAppends> {
        let applied = self.shared.in_flight.clone().acquire_many_owned(ALL_PLACES);
        let held = tokio::time::timeout(limits::HELD_APPENDS_WAIT_MAX, applied).await;
        let places = held.ok()?.expect("this semaphore is never closed");
        Some(HeldAppends { _places: places })
    }

    /// Fails the queued commands as NOT_APPLIED, once they can no longer be proposed. Commands
    /// that were already proposed fail as UNKNOWN instead.
    pub(in crate::partition) fn refuse_queued(&self) {
        let waiting = std::mem::take(&mut self.shared.queue.lock().waiting);
        refuse(waiting, &WriteError::Stopping, &self.shared.metrics);
        self.refuse_older_than(Duration::ZERO);
    }

    /// Proposes until [`Self::close`] is called and the queue is empty.
    pub(in crate::partition) async fn run(self, parts: ProposerParts) {
        tokio::select! {
            () = self.propose_all(&parts) => {}
            () = self.give_up_unanswered(&parts.quorum) => {}
        }
    }

    async fn propose_all(&self, parts: &ProposerParts) {
        for number in 0.. {
            if !self.something_waits().await {
                break;
            }
            // Take an in-flight permit only once there is work: `hold_appends` needs all
            // permits, so an idle proposer must not hold one.
            let (places, target_bytes) = self.entry_share(&parts.replica);
            let place = self.next_place(parts, places).await;
            let batch = self.next_batch(target_bytes);
            if parts.quorum.is_lost() {
                refuse(batch, &WriteError::NoLeader, &self.shared.metrics);
            } else if !batch.is_empty() {
                self.propose(parts, number, batch, place).await;
            }
        }
        let _ = self.shared.in_flight.acquire_many(ALL_PLACES).await;
        self.shared.drained.send_replace(true);
    }

    /// Times out proposed commands while this node has no quorum. After
    /// [`QuorumContact::silence_max`], their callers are told that the outcome is unknown.
    /// openraft itself answers only when it hears of another leader. Until it does, the entries
    /// still count as in flight.
    async fn give_up_unanswered(&self, quorum: &QuorumContact) {
        let mut is_silent = false;
        loop {
            let oldest = self
                .shared
                .proposed
                .lock()
                .values()
                .next()
                .map(|one| one.since);
            let Some(oldest) = oldest else {
                is_silent = false;
                self.shared.has_proposed.notified().await;
                continue;
            };
            sleep_until(oldest + quorum.silence_max()).await;
            // Check twice. If this node itself was stalled, the others only seem silent,
            // and are heard again before the second check.
            let was_silent = std::mem::replace(&mut is_silent, !quorum.holds());
            if was_silent && is_silent {
                self.refuse_older_than(quorum.silence_max());
            }
            sleep(limits::QUORUM_CHECK_INTERVAL).await;
        }
    }

    fn refuse_older_than(&self, age: Duration) {
        let mut proposed = self.shared.proposed.lock();
        let old = proposed.extract_if(.., |_, one| one.since.elapsed() >= age);
        let old: Vec<Proposed> = old.map(|(_, one)| one).collect();
        drop(proposed);
        for one in old {
            refuse(one.batch, &WriteError::LeadershipLost, &self.shared.metrics);
        }
    }

    /// Returns the number of in-flight permits that the next entry takes, and its target size in
    /// bytes. Beside a cold partition, entries are few and small, so that a hot partition's backlog
    /// waits in its own queue, and not in those that all partitions share (I15).
    fn entry_share(&self, replica: &Replica) -> (u32, usize) {
        match replica.budgets.activity.neighbours_of(replica.log().id()) {
            Neighbours::Idle => (1, limits::ENTRY_BYTES_TARGET),
            Neighbours::Active => (PLACES_BESIDE_OTHERS, limits::ENTRY_BYTES_TARGET),
            Neighbours::Cold => {
                let commit = self.shared.fastest_commit.lock().unwrap_or_default();
                (PLACES_BESIDE_OTHERS, target_beside_cold(commit))
            }
        }
    }

    /// Waits for the permits to put another entry in flight.
    ///
    /// If a leader is cut off while all permits are taken, none is released: openraft answers
    /// the entries in flight only once it hears of another leader. Meanwhile queued commands
    /// are refused as not appended, so that callers can go elsewhere.
    async fn next_place(&self, parts: &ProposerParts, places: u32) -> OwnedSemaphorePermit {
        loop {
            let permits = self.shared.in_flight.clone().acquire_many_owned(places);
            match tokio::time::timeout(limits::QUORUM_CHECK_INTERVAL, permits).await {
                Ok(permits) => return permits.expect("this semaphore is never closed"),
                Err(_) if parts.quorum.holds() => {}
                Err(_) => {
                    let waiting = std::mem::take(&mut self.shared.queue.lock().waiting);
                    refuse(waiting, &WriteError::NoLeader, &self.shared.metrics);
                }
            }
        }
    }

    /// Waits for a command. Returns `false` once the proposer is closed and empty.
    async fn something_waits(&self) -> bool {
        loop {
            let wake = self.shared.wake.notified();
            {
                let queue = self.shared.queue.lock();
                if !queue.waiting.is_empty() || queue.closed {
                    return !queue.waiting.is_empty();
                }
            }
            wake.await;
        }
    }

    /// Takes as many queued commands as fit into one entry. The result is empty if the queued
    /// commands have been refused in the meantime.
    fn next_batch(&self, target_bytes: usize) -> Vec<Submission> {
        let mut queue = self.shared.queue.lock();
        let count = entry_fill(&queue.waiting, target_bytes);
        let batch = queue.waiting.drain(..count).collect();
        self.shared
            .metrics
            .proposer
            .queue_batches
            .set(queue.waiting.len() as u64);
        batch
    }

    async fn propose(
        &self,
        parts: &ProposerParts,
        number: u64,
        mut batch: Vec<Submission>,
        place: OwnedSemaphorePermit,
    ) {
        let replica = &parts.replica;
        replica.clock().known(replica.log().id()).await;
        let stamp_ms = match parts.replica.stamp_ms() {
            Ok(stamp_ms) => stamp_ms,
            Err(jump) => return refuse(batch, &WriteError::TimeJump(jump), &self.shared.metrics),
        };
        let mut builder = EntryBuilder::new(stamp_ms, parts.replica.digest_check());
        for submission in &batch {
            builder.push(&submission.command);
        }
        let metrics = &self.shared.metrics.proposer;
        if let Some(oldest) = batch.first() {
            metrics.queue_seconds.observe(oldest.submitted.elapsed());
        }
        metrics.entry_bytes.observe(builder.len_bytes());
        metrics
            .entry_events
            .observe(usize::try_from(builder.events()).unwrap_or(usize::MAX));
        metrics.entry_batches.observe(batch.len());
        let since = Instant::now();
        for submission in &mut batch {
            submission.enter_stage(Stage::Commit, since);
        }
        let proposed = Proposed { since, batch };
        self.shared.proposed.lock().insert(number, proposed);
        self.shared.has_proposed.notify_one();
        let entry = ProposedEntry {
            number,
            since,
            shared: self.shared.clone(),
            replica: parts.replica.clone(),
            _place: place,
        };
        parts.group.propose(builder.finish(), entry).await;
    }
}

/// A proposed entry, which passes Raft's answer on to the callers of its commands.
struct ProposedEntry {
    number: u64,
    since: Instant,
    shared: Arc<Shared>,
    replica: Arc<Replica>,
    _place: OwnedSemaphorePermit,
}

impl Proposal for ProposedEntry {
    fn committed(&mut self) {
        let now = Instant::now();
        self.shared
            .metrics
            .proposer
            .commit_seconds
            .observe(now - self.since);
        let mut fastest = self.shared.fastest_commit.lock();
        *fastest = Some(fastest.unwrap_or(Duration::MAX).min(now - self.since));
        drop(fastest);
        if let Some(proposed) = self.shared.proposed.lock().get_mut(&self.number) {
            for submission in &mut proposed.batch {
                submission.enter_stage(Stage::Apply, now);
            }
        }
    }

    fn ended(self, answered: Result<Answered, Unanswered>) {
        let proposed = self.shared.proposed.lock().remove(&self.number);
        // If the entry is no longer listed, its callers have already received an error.
        if let Some(Proposed { batch, .. }) = proposed {
            match answered {
                Ok(answered) => answer(batch, answered, &self.replica, &self.shared.metrics),
                Err(unanswered) => refuse(batch, &unanswered.into(), &self.shared.metrics),
            }
        }
    }
}

/// Returns the number of waiting commands, from the front, that make up the next entry. An
/// over-large command gets an entry of its own.
fn entry_fill(waiting: &VecDeque<Submission>, target_bytes: usize) -> usize {
    let mut bytes = 0;
    let mut events = 0;
    let mut count = 0;
    for submission in waiting {
        bytes += submission.command.bytes().len();
        events += u64::from(submission.command.events());
        if count > 0 && (bytes > target_bytes || events > limits::ENTRY_EVENTS_TARGET as u64) {
            break;
        }
        count += 1;
    }
    count
}

/// Returns an entry's target size beside a cold partition, in bytes.
fn target_beside_cold(fastest_commit: Duration) -> usize {
    let commit_ms = usize::try_from(fastest_commit.as_millis()).unwrap_or(usize::MAX);
    commit_ms
        .saturating_mul(limits::ENTRY_BYTES_TARGET_PER_COMMIT_MS)
        .clamp(
            limits::ENTRY_BYTES_TARGET_BESIDE_COLD,
            limits::ENTRY_BYTES_TARGET,
        )
}

fn answer(
    batch: Vec<Submission>,
    Answered { log_index, applied }: Answered,
    replica: &Arc<Replica>,
    metrics: &PartitionMetrics,
) {
    debug_assert_eq!(batch.len(), applied.results.len());
    let time_ms = applied.time_ms;
    let committed = move |result| Committed {
        result,
        log_index,
        time_ms,
        trace: None,
    };
    let mut to_look_up = Vec::new();
    for (mut submission, result) in batch.into_iter().zip(applied.results) {
        submission.count_result(kind_of(&result), Some(log_index), metrics);
        match result {
            CommandResult::Batch(dropped @ BatchResult::DuplicateDropped { .. }) => {
                to_look_up.push((submission, dropped));
            }
            result => submission.answer(committed(result), metrics),
        }
    }
    if to_look_up.is_empty() {
        return;
    }
    // Read outcomes from disk in a separate task, so that other answers are not delayed.
    let (replica, metrics) = (replica.clone(), metrics.clone());
    tokio::spawn(async move {
        for (submission, mut dropped) in to_look_up {
            fill_outcomes_from_log(&mut dropped, &submission.command, &replica).await;
            submission.answer(committed(CommandResult::Batch(dropped)), &metrics);
        }
    });
}

fn kind_of(result: &CommandResult) -> ProposalResult {
    match result {
        CommandResult::Batch(BatchResult::Applied(_))
        | CommandResult::SessionOpened { .. }
        | CommandResult::Level(_)
        | CommandResult::Group(Ok(_))
        | CommandResult::Partitions(_) => ProposalResult::Applied,
        CommandResult::Batch(BatchResult::Duplicate(_) | BatchResult::DuplicateDropped { .. }) => {
            ProposalResult::Duplicate
        }
        CommandResult::Batch(BatchResult::Refused(_))
        | CommandResult::SessionRefused(_)
        | CommandResult::Group(Err(_)) => ProposalResult::Refused,
    }
}

fn refuse(
    batch: impl IntoIterator<Item = Submission>,
    error: &WriteError,
    metrics: &PartitionMetrics,
) {
    let result = if error.not_applied() {
        ProposalResult::NotLeader
    } else {
        ProposalResult::Unknown
    };
    for mut submission in batch {
        submission.count_result(result, None, metrics);
        let _ = submission.answer.send(Err(error.clone()));
    }
}

impl From<Unanswered> for WriteError {
    fn from(unanswered: Unanswered) -> Self {
        match unanswered {
            Unanswered::NotLeader(Some((leader, node))) => Self::NotLeader { leader, node },
            Unanswered::NotLeader(None) => Self::NoLeader,
            Unanswered::LeadershipLost => Self::LeadershipLost,
            Unanswered::Stopped(_) => Self::NodeFailed,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_beside_a_cold_partition_grow_with_the_time_of_a_commit() {
        let target_kib = |ms| target_beside_cold(Duration::from_millis(ms)) >> 10;
        assert_eq!([0, 4, 10, 500].map(target_kib), [128, 128, 320, 1024]);
    }
}
