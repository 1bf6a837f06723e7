//! From submitted commands to log entries: group commit.
//!
//! - An entry takes the waiting commands in order, up to 1 MiB or 4,096 events.
//! - At most 16 entries are in flight, so more commands share an entry as the load grows.
//! - Only 2 are in flight while entries are small and commit fast, or another partition is active.
//! - Beside a *cold* partition, which is active but writes far less, entries shrink to as little as 128 KiB.
//! - A single command waits briefly for a second one, but only in a steady stream on a busy leader.
//! - Only 1 is in flight while the time is in doubt.

mod arrivals;
mod completion;
mod doubt;
mod sizing;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use huntlog_machine::{CommandResult, EncodedCommand, KeyShortage};
use huntlog_raft::RaftGroup;
use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::append_budget::{AppendBudget, AppendRoom, PartitionAppends};
use super::error::WriteError;
use crate::limits;
use crate::partition::PartitionTotal;
use crate::partition::quorum_contact::QuorumContact;
use crate::partition::replica::Replica;
use crate::partition::room::{Room, Spending};
use crate::partition::time::Stamp;
use crate::telemetry::{AppendTrace, PartitionMetrics, ProposalResult, Stage};
use arrivals::Arrivals;
use completion::{ProposedEntry, refuse};
use sizing::{CommitTimes, has_room_for_second};

/// The number of entries that can be in flight at a time.
#[expect(clippy::cast_possible_truncation, reason = "a small number")]
const ALL_PERMITS: u32 = limits::ENTRIES_IN_FLIGHT_MAX as u32;

#[derive(Debug)]
pub(crate) struct Committed {
    /// The state machine's result.
    pub result: CommandResult,
    /// The cause, if the batch was refused because a table of idempotency keys is full.
    pub(crate) key_shortage: Option<KeyShortage>,
    /// The trace of a client's batch, which ends once the caller is done with this result.
    trace: Option<Box<AppendTrace>>,
}

/// The response to a waiting caller.
pub(crate) type WriteResult = Result<Committed, WriteError>;

struct Submission {
    command: EncodedCommand,
    response: oneshot::Sender<WriteResult>,
    /// Held until the response is given.
    budget: AppendRoom,
    _spending: Spending,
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

    fn respond(mut self, mut committed: Committed, metrics: &PartitionMetrics) {
        let now = Instant::now();
        metrics
            .proposer
            .append_seconds
            .observe(now - self.submitted);
        self.enter_stage(Stage::Answer, now);
        committed.trace = self.trace;
        // The caller may have gone away.
        let _ = self.response.send(Ok(committed));
        drop(self.budget);
    }
}

struct Shared {
    queue: Mutex<Queue>,
    wake: Notify,
    /// The commands of entries that are proposed and not resolved, oldest first.
    proposed: Mutex<BTreeMap<u64, Proposed>>,
    has_proposed: Notify,
    /// An entry holds 1 of these 16 permits until it is applied, or 8 while only 2 may be in flight.
    in_flight: Arc<Semaphore>,
    commits: Mutex<CommitTimes>,
    /// True once the proposer is closed and every command resolved.
    drained: watch::Sender<bool>,
    budget: PartitionAppends,
    room: Arc<Room>,
    metrics: PartitionMetrics,
}

#[derive(Default)]
struct Queue {
    waiting: VecDeque<Submission>,
    arrivals: Arrivals,
    closed: bool,
}

struct Proposed {
    since: Instant,
    submissions: Vec<Submission>,
}

/// Guard that keeps new commands from being proposed. Nothing is in flight while it exists.
pub(crate) struct HeldAppends {
    proposer: Proposer,
    _permits: OwnedSemaphorePermit,
}

impl HeldAppends {
    /// Ends the hold, and proposes `command` before the commands that have waited.
    pub(crate) fn submit_first(
        self,
        command: EncodedCommand,
    ) -> Result<oneshot::Receiver<WriteResult>, WriteError> {
        let response = self.proposer.enqueue(command, None, VecDeque::push_front)?;
        self.proposer.shared.wake.notify_one();
        Ok(response)
    }
}

/// Handle for submitting commands. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Proposer {
    shared: Arc<Shared>,
}

pub(in crate::partition) struct ProposerParts {
    pub raft: RaftGroup,
    pub replica: Arc<Replica>,
    pub quorum: QuorumContact,
}

impl Proposer {
    /// Creates a proposer. Commands are only queued until [`Self::run`] proposes them.
    pub(in crate::partition) fn new(
        budget: AppendBudget,
        room: Arc<Room>,
        partitions: PartitionTotal,
        metrics: PartitionMetrics,
    ) -> Self {
        Self {
            shared: Arc::new(Shared {
                queue: Mutex::default(),
                wake: Notify::new(),
                proposed: Mutex::default(),
                has_proposed: Notify::new(),
                in_flight: Arc::new(Semaphore::new(limits::ENTRIES_IN_FLIGHT_MAX)),
                commits: Mutex::default(),
                drained: watch::Sender::new(false),
                budget: PartitionAppends::new(budget, partitions),
                room,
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

    /// Queues `command`. The receiver gets the response once the command is applied or has
    /// failed. Commands are proposed in the order of these calls.
    ///
    /// # Errors
    /// When a budget is used up, or the proposer is closed. The command is not queued.
    pub(crate) fn submit(
        &self,
        command: EncodedCommand,
        trace: Option<Box<AppendTrace>>,
    ) -> Result<oneshot::Receiver<WriteResult>, WriteError> {
        self.enqueue(command, trace, VecDeque::push_back)
            .inspect(|_| self.shared.wake.notify_one())
    }

    /// Writes `command` with the next entry that is proposed anyway, or with one of its own once
    /// `delay_max` is over.
    pub(in crate::partition) async fn write_piggybacked(
        &self,
        command: EncodedCommand,
        delay_max: Duration,
    ) -> WriteResult {
        let mut response = self.enqueue(command, None, VecDeque::push_back)?;
        if !delay_max.is_zero()
            && let Ok(response) = tokio::time::timeout(delay_max, &mut response).await
        {
            return response.unwrap_or(Err(WriteError::NodeFailed));
        }
        self.shared.wake.notify_one();
        response.await.unwrap_or(Err(WriteError::NodeFailed))
    }

    /// Queues `command` without waking the proposer.
    fn enqueue(
        &self,
        command: EncodedCommand,
        trace: Option<Box<AppendTrace>>,
        push: fn(&mut VecDeque<Submission>, Submission),
    ) -> Result<oneshot::Receiver<WriteResult>, WriteError> {
        let budget = self.reserve_append(command.bytes().len())?;
        let (response, receiver) = oneshot::channel();
        let submitted = Instant::now();
        let mut submission = Submission {
            _spending: Spending::of(&self.shared.room, &command),
            command,
            response,
            budget,
            submitted,
            trace,
        };
        submission.enter_stage(Stage::Queue, submitted);
        let overlaps = !self.shared.proposed.lock().is_empty();
        let mut queue = self.shared.queue.lock();
        if queue.closed {
            return Err(WriteError::Stopping);
        }
        queue.arrivals.note(overlaps);
        push(&mut queue.waiting, submission);
        Ok(receiver)
    }

    /// Refuses further commands; those queued are still proposed.
    pub(crate) fn close(&self) {
        self.shared.queue.lock().closed = true;
        self.shared.wake.notify_one();
    }

    /// Waits until everything queued before [`Self::close`] has a response.
    pub(crate) async fn drained(&self) {
        let mut drained = self.shared.drained.subscribe();
        // The sender lives as long as this proposer.
        let _ = drained.wait_for(|drained| *drained).await;
    }

    /// Waits until everything in flight is applied, and holds back new commands until the
    /// returned guard is dropped. Returns `None` when the wait exceeds
    /// [`limits::HELD_APPENDS_WAIT_MAX`].
    pub(in crate::partition) async fn hold_appends(&self) -> Option<HeldAppends> {
        let applied = self
            .shared
            .in_flight
            .clone()
            .acquire_many_owned(ALL_PERMITS);
        let held = tokio::time::timeout(limits::HELD_APPENDS_WAIT_MAX, applied).await;
        let permits = held.ok()?.expect("this semaphore is never closed");
        Some(HeldAppends {
            proposer: self.clone(),
            _permits: permits,
        })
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
            () = self.give_up_in_flight(&parts.quorum) => {}
        }
    }

    async fn propose_all(&self, parts: &ProposerParts) {
        let mut is_in_doubt = false;
        for number in 0.. {
            if !self.something_waits().await {
                break;
            }
            self.await_second_command().await;
            // Take an in-flight permit only once there is work: `hold_appends` needs all
            // permits, so an idle proposer must not hold one.
            let (permits, target_bytes) = self.entry_limits(&parts.replica);
            let permits = if is_in_doubt { ALL_PERMITS } else { permits };
            let permit = self.acquire_permits(parts, permits).await;
            let mut submissions = self.next_submissions(target_bytes);
            if submissions.is_empty() {
                continue;
            }

            // The entry carries the time, because apply reads no clock.
            let stamp = match stamp_for(parts).await {
                Ok(stamp) => stamp,
                Err(error) => {
                    refuse(submissions, &error, &self.shared.metrics);
                    continue;
                }
            };
            is_in_doubt = stamp.latest_ms.is_some();
            if let Some(doubt) = stamp.doubt() {
                submissions = self.keep_those_that_proceed(parts, submissions, doubt);
            }
            if !submissions.is_empty() {
                self.propose(parts, number, stamp, submissions, permit)
                    .await;
            }
        }
        let _ = self.shared.in_flight.acquire_many(ALL_PERMITS).await;
        self.shared.drained.send_replace(true);
    }

    /// Times out proposed commands while this node has no quorum. After
    /// [`QuorumContact::silence_max`], their callers are told that the outcome is unknown.
    /// openraft itself responds only when it hears of another leader. Until it does, the entries
    /// still count as in flight.
    async fn give_up_in_flight(&self, quorum: &QuorumContact) {
        let mut is_silent = false;
        loop {
            let Some(oldest) = self.oldest_proposal() else {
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

    fn oldest_proposal(&self) -> Option<Instant> {
        Some(self.shared.proposed.lock().values().next()?.since)
    }

    fn refuse_older_than(&self, age: Duration) {
        let mut proposed = self.shared.proposed.lock();
        let old = proposed.extract_if(.., |_, one| one.since.elapsed() >= age);
        let old = Vec::from_iter(old.flat_map(|(_, entry)| entry.submissions));
        drop(proposed);
        refuse(old, &WriteError::LeadershipLost, &self.shared.metrics);
    }

    /// Waits for the permits to put another entry in flight.
    ///
    /// If a leader is cut off while all permits are taken, none is released: openraft responds to
    /// the entries in flight only once it hears of another leader. Meanwhile queued commands
    /// are refused as not appended, so that callers can go elsewhere.
    async fn acquire_permits(&self, parts: &ProposerParts, count: u32) -> OwnedSemaphorePermit {
        loop {
            let permits = self.shared.in_flight.clone().acquire_many_owned(count);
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

    /// Lets a single command wait for the next one, if [`Arrivals`] expects that soon.
    async fn await_second_command(&self) {
        loop {
            let wake = self.shared.wake.notified();
            let until = {
                let queue = self.shared.queue.lock();
                let waits = !queue.closed && has_room_for_second(&queue.waiting);
                queue.arrivals.wait_until().filter(|_| waits)
            };
            let Some(until) = until else { return };
            if timeout_at(until, wake).await.is_err() {
                return self.shared.queue.lock().arrivals.note_wait_in_vain();
            }
        }
    }

    async fn propose(
        &self,
        parts: &ProposerParts,
        number: u64,
        stamp: Stamp,
        mut submissions: Vec<Submission>,
        permit: OwnedSemaphorePermit,
    ) {
        let mut builder = parts.replica.begin_entry(stamp);
        for submission in &submissions {
            builder.push(&submission.command);
        }
        let metrics = &self.shared.metrics.proposer;
        if let Some(oldest) = submissions.first() {
            metrics.queue_seconds.observe(oldest.submitted.elapsed());
        }
        metrics.entry_bytes.observe(builder.len_bytes());
        metrics
            .entry_events
            .observe(usize::try_from(builder.events()).unwrap_or(usize::MAX));
        metrics.entry_batches.observe(submissions.len());
        let since = Instant::now();
        for submission in &mut submissions {
            submission.enter_stage(Stage::Commit, since);
        }
        let proposed = Proposed { since, submissions };
        self.shared.proposed.lock().insert(number, proposed);
        self.shared.has_proposed.notify_one();
        let entry = ProposedEntry {
            number,
            since,
            shared: self.shared.clone(),
            replica: parts.replica.clone(),
            _permit: permit,
        };
        parts.raft.propose(builder.finish(), entry).await;
    }
}

/// Returns the stamp of the next entry, or why this node cannot propose one.
async fn stamp_for(parts: &ProposerParts) -> Result<Stamp, WriteError> {
    if parts.quorum.is_lost() {
        return Err(WriteError::NoLeader);
    }
    let stamp = parts.replica.await_stamp(&parts.raft).await?;
    parts.replica.check_stamp(stamp)?;
    Ok(stamp)
}
