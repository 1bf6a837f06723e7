//! The coordinator of one group: the tasks that read for its dispatcher, commit its progress, and
//! count its time.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use huntlog_machine::groups::{GroupChange, GroupCommand, GroupRefusal, Settle};
use huntlog_machine::{CommandResult, Demand, encode_group_command};
use huntlog_proto::encoded::WorkPage;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use super::dispatch::{Dispatcher, StreamHandle};
use super::lag::measure_stats;
use super::source::{Source, SourceError};
use crate::errors::ApiError;
use crate::limits;
use crate::partition::{Partition, WriteError};
use crate::routing::NodeContext;
use crate::telemetry::GroupMetrics;
use crate::wire::{Attach, Outcome, WorkerMessage};

/// One group's coordinator, for one leadership and one incarnation of the group.
pub(crate) struct Coordinator {
    context: Arc<NodeContext>,
    partition: Arc<Partition>,
    name: Arc<str>,
    term: u64,
    incarnation: u64,
    dispatcher: Mutex<Dispatcher>,
    /// Wake the tasks that read, that commit progress, and that count the time.
    wakes: [Notify; 3],
    /// Cancelled when the coordinator has ended. Its workers then attach again.
    pub(crate) ended: CancellationToken,
    metrics: GroupMetrics,
}

const READER: usize = 0;
const COMMITTER: usize = 1;
const TIMER: usize = 2;

/// Proposes a progress commit, and waits for its result. Unless it `is_urgent`, it first waits for
/// an entry that is proposed anyway.
async fn propose_progress(
    partition: &Partition,
    group: &str,
    settle: Settle,
    is_urgent: bool,
) -> Result<Result<u64, GroupRefusal>, WriteError> {
    let command = GroupCommand {
        group: group.to_owned(),
        change: GroupChange::Settle(settle),
    };
    let delay_max = if is_urgent {
        Duration::ZERO
    } else {
        limits::PROGRESS_INTERVAL
    };
    match partition
        .write_piggybacked(encode_group_command(&command), delay_max)
        .await?
        .result
    {
        CommandResult::Group(result) => Ok(result),
        _ => unreachable!("a group's command is answered as such"),
    }
}

impl Coordinator {
    /// Starts a coordinator. An empty commit goes first: once it is applied, so is every commit of
    /// an earlier coordinator, and this node has led in `term`.
    pub(super) async fn start(
        context: Arc<NodeContext>,
        partition: Arc<Partition>,
        name: Arc<str>,
        term: u64,
    ) -> Option<Self> {
        let version = partition.replica().machine().view().group(&name)?.version;
        let empty = Settle {
            term,
            version,
            ..Settle::default()
        };
        propose_progress(&partition, &name, empty, true)
            .await
            .ok()?
            .ok()?;
        let view = partition.replica().machine().view().clone();
        let state = view.group(&name)?;
        Some(Self {
            term,
            incarnation: state.incarnation,
            dispatcher: Mutex::new(Dispatcher::new(state.clone(), view.limits())),
            wakes: Default::default(),
            ended: CancellationToken::new(),
            metrics: context.metrics().group(partition.id(), &name),
            context,
            partition,
            name,
        })
    }

    /// Runs until the group is deleted or reset, or a commit's outcome is unknown. `readers` counts
    /// the node's coordinators that have events in memory.
    pub(super) async fn run(&self, readers: &AtomicUsize, look_ahead_bytes: usize) {
        let ended = tokio::select! {
            ended = self.read_events(readers, look_ahead_bytes) => ended,
            ended = self.commit_progress() => ended,
            ended = self.count_time() => ended,
            ended = self.sample_stats() => ended,
        };
        let Err(cause) = ended;
        tracing::debug!(partition = self.partition.id().0, group = &*self.name, %cause, "a group's coordinator stopped");
    }

    /// Locks the dispatcher, and shows it the newest state.
    fn dispatcher(&self) -> Result<MutexGuard<'_, Dispatcher>, ApiError> {
        let replica = self.partition.replica();
        let mut dispatcher = self.dispatcher.lock();
        let machine = replica.machine();
        let (state, end_offset) = (
            machine.view().group(&self.name).cloned(),
            machine.view().end_offset(),
        );
        let log_ms = machine.view().time_ms();
        let erased_end = machine.view().erasure_end_offset();
        drop(machine);
        let state = state.ok_or_else(|| ApiError::unknown_group(&self.name))?;
        if state.incarnation != self.incarnation || self.ended.is_cancelled() {
            return Err(ApiError::WorkerDetached);
        }
        dispatcher.observe(&state, end_offset, log_ms, replica.log_time_ms());
        let lack = self.partition.room().shortages().lack_for(Demand::Upkeep);
        dispatcher.observe_room(lack.is_none());
        if dispatcher.observe_erasures(erased_end) {
            self.wakes[READER].notify_one();
        }
        Ok(dispatcher)
    }

    /// Has every task look at the state again.
    pub(super) fn wake_all(&self) {
        self.wakes.iter().for_each(Notify::notify_one);
    }

    async fn read_events(
        &self,
        readers: &AtomicUsize,
        look_ahead_bytes: usize,
    ) -> Result<Infallible, ApiError> {
        let mut source = Source::new(self.context.clone(), self.partition.clone(), true);
        let mut reading = None;
        let room = self.partition.room();
        loop {
            let budget_bytes = room.shares().look_ahead / readers.load(Ordering::Relaxed).max(1);
            let budget_bytes = budget_bytes.min(look_ahead_bytes);
            let (fetch, policy, caught_up_at) = {
                let mut dispatcher = self.dispatcher()?;
                let fetch = dispatcher.next_fetch(budget_bytes);
                match dispatcher.has_look_ahead() {
                    true => _ = reading.get_or_insert_with(|| Counted::new(readers)),
                    false => reading = None,
                }
                (
                    fetch,
                    dispatcher.state().policy.clone(),
                    dispatcher.caught_up_at(),
                )
            };
            let Some(fetch) = fetch else {
                let replica = self.partition.replica();
                let appended =
                    replica.wait_for_events(&policy.filter, caught_up_at.unwrap_or_default());
                tokio::select! {
                    () = self.wakes[READER].notified() => {}
                    () = appended, if caught_up_at.is_some() => {}
                }
                continue;
            };
            let filter = fetch.narrow.as_ref().unwrap_or(&policy.filter);
            match source.fetch(&policy, filter, fetch.offsets.clone()).await {
                Ok(chunk) => self.dispatcher()?.feed(fetch, chunk),
                Err(SourceError::Deleted { earliest }) => {
                    self.dispatcher()?.note_deleted(&fetch, earliest)
                }
                Err(SourceError::Failed(error)) => {
                    tracing::info!(partition = self.partition.id().0, group = &*self.name, %error, "a group's events cannot be read now");
                    self.dispatcher()?.note_unreadable(&fetch);
                    sleep(limits::RETRY_DELAY_UNAVAILABLE).await;
                }
            }
            self.wakes[COMMITTER].notify_one();
        }
    }

    async fn commit_progress(&self) -> Result<Infallible, ApiError> {
        let mut floor_due = Instant::now() + limits::IDLE_FLOOR_INTERVAL;
        loop {
            // A floor that has only passed events of no interest is written now and then.
            let is_floor_due = Instant::now() >= floor_due;
            let commit = {
                let mut dispatcher = self.dispatcher()?;
                let has_progress =
                    dispatcher.has_progress() || !dispatcher.drained_shards().is_empty();
                (has_progress || is_floor_due)
                    .then(|| (dispatcher.begin_commit(self.term), dispatcher.state().floor))
            };
            let Some((commit, floor)) = commit else {
                let _ = tokio::time::timeout_at(floor_due, self.wakes[COMMITTER].notified()).await;
                continue;
            };
            let next_commit = Instant::now()
                + if commit.is_urgent {
                    Duration::ZERO
                } else {
                    limits::PROGRESS_INTERVAL
                };
            floor_due = Instant::now() + limits::IDLE_FLOOR_INTERVAL;
            let mut is_applied = true;
            if commit.is_needed || is_floor_due && commit.settle.floor > floor {
                is_applied = match propose_progress(
                    &self.partition,
                    &self.name,
                    commit.settle.clone(),
                    commit.is_urgent,
                )
                .await
                {
                    Ok(result) => result.is_ok(),
                    Err(error) if error.not_applied() => false,
                    Err(error) => return Err(error.into()),
                };
            }
            if let Some(earliest) = commit.settle.earliest.filter(|_| is_applied) {
                tracing::warn!(
                    partition = self.partition.id().0,
                    group = &*self.name,
                    earliest,
                    "retention has deleted events that a group had not settled; the group continues after them"
                );
            }
            self.dispatcher()?.end_commit(commit, is_applied);
            self.wakes[READER].notify_one();
            self.wakes[TIMER].notify_one();
            match is_applied {
                true => sleep_until(next_commit).await,
                false => sleep(limits::PROGRESS_INTERVAL).await,
            }
        }
    }

    /// Ends leases and waits. A step counts for little more than a tick, so that a pause of this
    /// node is not taken for the silence of its workers.
    async fn count_time(&self) -> Result<Infallible, ApiError> {
        let mut last = Instant::now();
        loop {
            let step_max = 2 * limits::GROUP_TICK;
            let step_ms = u64::try_from(last.elapsed().as_millis()).unwrap_or(u64::MAX);
            last += Duration::from_millis(step_ms);
            let step_ms = step_ms.min(u64::try_from(step_max.as_millis()).unwrap_or(u64::MAX));
            let (ended, due_ms) = {
                let mut dispatcher = self.dispatcher()?;
                // Without a quorum no lease is renewed, so none runs out either.
                let counts = self.partition.lead().quorum().holds();
                (
                    dispatcher.elapse(if counts { step_ms } else { 0 }),
                    dispatcher.next_due_ms(),
                )
            };
            for worker in ended {
                self.metrics.leases_ended.inc();
                self.wakes[COMMITTER].notify_one();
                tracing::info!(
                    partition = self.partition.id().0,
                    group = &*self.name,
                    worker = &*worker,
                    "a worker's lease has ended"
                );
            }
            let now_ms = self.partition.replica().log_time_ms();
            let due =
                due_ms.map(|due_ms| Duration::from_millis(due_ms.saturating_sub(now_ms).max(1)));
            let wait = due.map_or(limits::GROUP_TICK, |due| due.min(limits::GROUP_TICK));
            if timeout(wait, self.wakes[TIMER].notified()).await.is_err() {
                self.wakes[READER].notify_one();
            }
        }
    }

    async fn sample_stats(&self) -> Result<Infallible, ApiError> {
        // Earlier coordinators have counted these.
        let mut rejected_effects = self.dispatcher()?.state().rejected_effects;
        loop {
            let view = self.partition.replica().machine().view().clone();
            let group = view
                .group(&self.name)
                .ok_or_else(|| ApiError::unknown_group(&self.name))?
                .clone();
            let counted = std::mem::replace(&mut rejected_effects, group.rejected_effects);
            let rejected = &self.metrics.effects_rejected;
            rejected.inc_by(rejected_effects.saturating_sub(counted));
            let began = Instant::now();
            if let Ok(stats) = measure_stats(&self.context, &self.partition, &view, &group).await {
                let metrics = &self.metrics;
                metrics.lag_events.set(stats.lag_events);
                metrics
                    .lag_seconds
                    .set(Duration::from_millis(stats.lag_ms).as_secs_f64());
                metrics.workers.set(group.shards.workers.len() as u64);
                metrics.retrying_keys.set(stats.retrying_keys.into());
                metrics.held_keys.set(stats.held_keys.into());
                metrics.parked_events.set(group.parked_count() as u64);
                metrics.paused.set(group.paused.is_some().into());
                metrics.stalled.set(stats.stalled.into());
                let loss = stats.loss;
                metrics
                    .gap_offsets
                    .set(loss.offsets + u64::from(loss.parked_events));
                self.dispatcher()?.note_loss(&group, loss);
            }
            // An old view keeps the state's memory from being reused.
            drop((view, group));
            sleep(
                limits::LAG_INTERVAL
                    .max(began.elapsed() * 50)
                    .min(10 * limits::LAG_INTERVAL),
            )
            .await;
        }
    }

    pub(crate) fn attach(
        &self,
        attach: Attach,
        first: WorkerMessage,
    ) -> Result<StreamHandle, ApiError> {
        let handle = self.dispatcher()?.attach(attach, first);
        self.wake_all();
        handle
    }

    pub(crate) fn receive(
        &self,
        handle: &StreamHandle,
        message: WorkerMessage,
    ) -> Result<(), ApiError> {
        let settlements = &message.settlements;
        let failed = settlements
            .iter()
            .filter(|(_, outcome)| *outcome != Outcome::Done)
            .count();
        self.metrics
            .deliveries_done
            .inc_by((settlements.len() - failed) as u64);
        self.metrics.deliveries_failed.inc_by(failed as u64);
        self.dispatcher()?.receive(handle, message)?;
        self.wakes[COMMITTER].notify_one();
        if failed > 0 {
            self.wakes[TIMER].notify_one();
        }
        Ok(())
    }

    /// Returns the next message for a worker, if there is one now.
    pub(crate) fn next_page(&self, handle: &StreamHandle) -> Result<Option<WorkPage>, ApiError> {
        let mut dispatcher = self.dispatcher()?;
        let page = dispatcher.next_page(handle);
        if dispatcher.may_fetch() {
            self.wakes[READER].notify_one();
        }
        page
    }

    /// Whether the worker of `handle` is no longer in the group.
    pub(crate) fn has_left(&self, handle: &StreamHandle) -> bool {
        self.dispatcher.lock().has_left(handle)
    }

    /// Forgets a stream that has ended.
    pub(crate) fn detach(&self, handle: &StreamHandle) {
        self.dispatcher.lock().detach(handle);
    }

    /// Confirms that this node has led at some moment after the call. A lease is renewed only then:
    /// any later leader starts later, and grants a whole lease from its start.
    pub(crate) async fn confirm_leadership(&self) -> Result<(), ApiError> {
        let deadline = Instant::now() + limits::REQUEST_DEADLINE_DEFAULT;
        self.partition.linearizable(deadline.into_std()).await?;
        let applied = self.partition.replica().machine().view().last_applied();
        let own = (self.term, self.partition.raft().node_id());
        match applied.is_some_and(|id| (id.term, id.node_id) == own) {
            true => Ok(()),
            false => Err(ApiError::WorkerDetached),
        }
    }
}

/// One of those that a counter counts.
struct Counted<'a>(&'a AtomicUsize);

impl<'a> Counted<'a> {
    fn new(counter: &'a AtomicUsize) -> Self {
        counter.fetch_add(1, Ordering::Relaxed);
        Self(counter)
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
