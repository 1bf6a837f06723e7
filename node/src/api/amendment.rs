//! An amendment on the leader, while play goes on (D110).
//!
//! The leader replays the hunt once, in the background. For each batch it then catches up with the new
//! events, holds the partition's appends, catches up with the last few, and proposes the batch first.
//! The hold only avoids conflicts. Safety rests on the state revision that each batch expects (I36).

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use huntlog_machine::limits::AMENDMENT_EVENTS_MAX;
use huntlog_machine::past::{self, Bounds, Caveat, Comparison, Past};
use huntlog_machine::{BatchResult, CommandResult, EncodedCommand, EventOutcome, Hunt, Refusal};
use huntlog_proto::v1::{self, expected_revision::Expected};
use huntlog_raft::blocking::{DropAside, spawn_blocking};
use parking_lot::Mutex;
use prost::Message as _;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;
use xxhash_rust::xxh3::xxh3_128;

use super::append::{batch_to_propose, committed};
use super::event_service::open_session_here;
use super::past::{Question, await_records, compare, now, question_of};
use crate::errors::{ApiError, Operation, Resource, after_unknown_attempt};
use crate::limits;
use crate::partition::{Partition, Work};
use crate::routing::{Call, NodeContext};
use crate::wire::{corrections_to_proto, definition_to_proto, find_hunt};

const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// The batches that one call may try, besides twice the number that the what-if predicts.
const EXTRA_BATCHES: u64 = 5;
/// The replays of one call. An erasure, or a new time of the start, outdates a replay.
const REPLAYS_MAX: usize = 3;
/// Appends are held once catching up has read at most so many changes, or has run so many times.
const CAUGHT_UP_CHANGES: u64 = 64;
const CATCH_UPS_MAX: usize = 8;

/// A comparison that blocking threads work on in turn. Freeing one can take long.
type Shared = Arc<Mutex<DropAside<Comparison>>>;

/// The end of the batches that one replay can give.
#[derive(PartialEq)]
enum Ending {
    Complete,
    /// Only a new replay can tell what is left to do.
    Outdated,
}

/// The result of one turn at appending.
enum Appended {
    /// No event is left.
    All,
    /// Events are left, and the next turn follows after a pause.
    GoOn {
        pause: Duration,
    },
    Outdated,
}

pub(super) struct Amendment {
    pub(super) context: Arc<NodeContext>,
    pub(super) partition: Arc<Partition>,
    pub(super) call: Call,
    pub(super) request: v1::AmendRequest,
    pub(super) what_if: v1::WhatIfRequest,
    /// Whether a batch may be in the log.
    pub(super) has_proposed: AtomicBool,
    pub(super) reports: watch::Sender<Result<v1::AmendResponse, Status>>,
}

impl Amendment {
    pub(super) async fn run(self: Arc<Self>) {
        let ended = tokio::select! {
            biased;
            ended = self.preview_and_append() => ended,
            gone = self.context.until_gone(&self.partition) => Err(gone),
        };
        if let Err(error) = ended {
            let _ = self.reports.send(Err(self.status_of(error)));
        }
    }

    /// Converts an error, which concerns one step, to the outcome of the whole amendment (I10).
    fn status_of(&self, error: ApiError) -> Status {
        if self.request.confirmation.is_empty() {
            return error.into_status(Operation::Read);
        }
        let status = error.into_status(Operation::Write);
        if self.has_proposed.load(Relaxed) {
            return after_unknown_attempt(&status).unwrap_or(status);
        }
        status
    }

    fn report(&self, change: impl FnOnce(&mut v1::AmendResponse)) {
        self.reports
            .send_modify(|report| _ = report.as_mut().map(change));
    }

    /// Returns the call with a new deadline: each step has one, and the amendment has none.
    fn step(&self) -> Call {
        Call {
            deadline: Instant::now() + limits::REQUEST_DEADLINE_DEFAULT,
            ..self.call.clone()
        }
    }

    async fn preview_and_append(self: &Arc<Self>) -> Result<(), ApiError> {
        let first = async {
            let turn = self
                .partition
                .folds()
                .wait_to_amend(self.needs_replay())
                .await;
            let turn = turn.ok_or(ApiError::TooMuch {
                resource: Resource::Folds,
            })?;
            Ok::<_, ApiError>((turn, self.preview().await?))
        };
        let (_turn, (mut confirmed, mut what_if)) = tokio::select! {
            biased;
            () = self.reports.closed() => return Ok(()),
            previewed = first => previewed?,
        };
        let mut complete = false;
        for _ in 0..REPLAYS_MAX {
            let Some(comparison) = confirmed else { break };
            complete = self.append_all(comparison, &what_if).await? == Ending::Complete;
            if complete {
                break;
            }
            (confirmed, what_if) = self.preview().await?;
        }
        complete |= what_if.event_count == 0 && what_if.refusals.is_empty();
        self.report(|report| (report.what_if, report.complete) = (Some(what_if), complete));
        Ok(())
    }

    fn needs_replay(&self) -> bool {
        let view = self.partition.replica().machine().view().clone();
        // A new leader's view can be behind, so errors are left to the what-if.
        let of_hunt = |hunt| {
            let question = question_of(&self.what_if, hunt, &self.partition).ok()?;
            Some(question.needs_replay(hunt, self.partition.replica().log_time_ms()))
        };
        find_hunt(&view, &self.what_if.hunt)
            .and_then(of_hunt)
            .unwrap_or(true)
    }

    /// Returns the what-if, and its comparison if there are confirmed events to append.
    async fn preview(self: &Arc<Self>) -> Result<(Option<Shared>, v1::WhatIfResponse), ApiError> {
        let (id, hunt) = (self.partition.id(), &self.what_if.hunt);
        let (question, past) =
            Question::open(&self.context, id, hunt, &[], None, &self.step()).await?;
        let (this, present, runtime) = (self.clone(), question.as_of, Handle::current());
        let mut replay = pin!(question.run(Work::Amendment, past, move |past| {
            let (comparison, what_if) =
                compare(past, &this.partition, present, &this.what_if, &runtime)?;
            let (given, needed) = (
                &this.request.confirmation,
                confirmation_of(past.hunt(), &what_if),
            );
            // An earlier batch of this amendment may have changed the definition already.
            let is_confirmed =
                *given == needed || !given.is_empty() && what_if.changed_keys.is_empty();
            this.report(|report| report.confirmation = needed);
            if what_if.event_count > 0 && is_confirmed {
                return Ok((
                    Some(Arc::new(Mutex::new(DropAside::new(comparison)))),
                    what_if,
                ));
            }
            this.partition
                .folds()
                .keep_what_if(&this.what_if.hunt, comparison, &runtime);
            Ok((None, what_if))
        }));
        loop {
            match timeout(REPORT_INTERVAL, &mut replay).await {
                Ok(replayed) => return Ok(replayed?.1),
                Err(_) => self.report(|report| report.progress_ppm = question.progress_ppm()),
            }
        }
    }

    /// A single batch is atomic for readers. But if people are playing, a large one makes them wait too long.
    fn batch_size(&self, what_if: &v1::WhatIfResponse) -> usize {
        let machine = self.partition.replica().machine();
        let hunt = find_hunt(machine.view(), &self.what_if.hunt);
        let is_quiet = hunt.is_some_and(|hunt| hunt.state_revision() == what_if.state_revision);
        if is_quiet && what_if.event_count <= AMENDMENT_EVENTS_MAX as u64 {
            AMENDMENT_EVENTS_MAX
        } else {
            limits::AMENDMENT_BATCH_EVENTS
        }
    }

    /// Opens the caller's session, and returns its next batch, which is still empty.
    async fn first_batch(&self) -> Result<v1::Batch, ApiError> {
        // Every opening takes a log entry, so this nonce is new each time.
        let next_index = self.partition.replica().tail().mark().next_index;
        let opening = v1::OpenSessionRequest {
            partition: self.partition.id().0,
            session: self.request.session.clone(),
            nonce: next_index.to_be_bytes().to_vec().into(),
            epoch: 0,
        };
        let session =
            open_session_here(&self.context, &self.partition, &self.step(), &opening).await?;
        Ok(v1::Batch {
            session: opening.session,
            epoch: session.epoch,
            sequence: session.last_sequence + 1,
            ..Default::default()
        })
    }

    async fn append_all(
        self: &Arc<Self>,
        comparison: Shared,
        what_if: &v1::WhatIfResponse,
    ) -> Result<Ending, ApiError> {
        let (mut batch, size) = (self.first_batch().await?, self.batch_size(what_if));
        let end = batch.sequence + 2 * what_if.event_count / size as u64 + EXTRA_BATCHES;
        while batch.sequence < end {
            if !self.catch_up(&comparison, CATCH_UPS_MAX).await? {
                return Ok(Ending::Outdated);
            }
            match self.append_one_batch(&comparison, &mut batch, size).await? {
                Appended::All => return Ok(Ending::Complete),
                Appended::Outdated => return Ok(Ending::Outdated),
                Appended::GoOn { pause } => sleep(pause).await,
            }
        }
        Ok(Ending::Outdated)
    }

    /// Holds the partition's appends, computes the next events, and proposes them first.
    async fn append_one_batch(
        self: &Arc<Self>,
        comparison: &Shared,
        batch: &mut v1::Batch,
        size: usize,
    ) -> Result<Appended, ApiError> {
        // Without the hold, the batch still applies if nobody plays meanwhile.
        let held_since = Instant::now();
        let mut held = self.partition.lead().hold_appends().await;
        let mut computing = pin!(self.next_batch(comparison, batch.clone(), size));
        let next = match timeout(limits::AMENDMENT_HOLD_MAX, &mut computing).await {
            Ok(next) => next,
            Err(_) => {
                held = None;
                tracing::warn!(
                    hunt = self.what_if.hunt,
                    "a batch of an amendment takes too long to hold appends for it"
                );
                computing.await
            }
        };
        if let Err(ApiError::Quota { retry_after, .. }) = next {
            return Ok(Appended::GoOn { pause: retry_after });
        }
        let Some((amendment, command)) = next? else {
            return Ok(Appended::Outdated);
        };
        self.has_proposed.store(true, Relaxed);
        let response = match held {
            Some(held) => held.submit_first(command)?,
            None => self.partition.submit(command)?,
        };
        // The appends that have waited get as much time as they have lost.
        let pause = held_since.elapsed();
        let metrics = &self.partition.metrics().amendment;
        metrics.hold_seconds.observe(pause);

        batch.sequence += 1;
        match committed(response, &self.step()).await?.result {
            CommandResult::Batch(BatchResult::Applied(outcomes)) => {
                // A new end is rejected if it has passed meanwhile.
                let is_accepted =
                    |outcome: &EventOutcome<'_>| matches!(outcome, EventOutcome::Accepted { .. });
                let accepted = outcomes.iter().filter(is_accepted).count() as u64;
                self.report(|report| {
                    (report.progress_ppm, report.appended) = (1_000_000, report.appended + accepted)
                });
                if accepted == amendment.event_count {
                    return Ok(Appended::All);
                }
                comparison.lock().note_appended(&amendment.events);
                Ok(Appended::GoOn { pause })
            }
            // The clock's events pass the hold.
            CommandResult::Batch(BatchResult::Refused(Refusal::RevisionMismatch { .. })) => {
                Ok(Appended::GoOn { pause })
            }
            CommandResult::Batch(BatchResult::Refused(refusal)) => Err(refusal.into()),
            _ => Ok(Appended::Outdated),
        }
    }

    /// Takes `comparison` to the present, up to `times` times. Returns `false` if it is outdated.
    async fn catch_up(&self, comparison: &Shared, times: usize) -> Result<bool, ApiError> {
        for _ in 0..times {
            let (id, view) = (
                &self.what_if.hunt,
                self.partition.replica().machine().view().clone(),
            );
            await_records(&self.partition, &view, &self.step()).await?;
            let hunt = find_hunt(&view, id).ok_or_else(|| ApiError::HuntUnknown(id.clone()))?;
            let mut archive = self.partition.archive(hunt.id(), false);
            archive.is_urgent = true;
            let mut past = Past::new(&view, hunt, archive, Bounds::default());
            let (comparison, end, hunt) = (
                comparison.clone(),
                now(&past, &self.partition),
                hunt.clone(),
            );
            let advancing = spawn_blocking(move || {
                (
                    past.advance_comparison(&mut comparison.lock(), end, &hunt),
                    past.changes_read(),
                )
            });
            let (is_current, changes) = advancing.await.map_err(|_| ApiError::Dropped)?;
            self.partition
                .metrics()
                .replica
                .changes_folded
                .inc_by(changes);
            if !is_current? {
                return Ok(false);
            }
            if changes <= CAUGHT_UP_CHANGES {
                break;
            }
        }
        Ok(true)
    }

    /// Fills `batch` with the next events. Returns `None` if the caller has to ask for a new what-if.
    async fn next_batch(
        self: &Arc<Self>,
        comparison: &Shared,
        batch: v1::Batch,
        size: usize,
    ) -> Result<Option<(past::Amendment, EncodedCommand)>, ApiError> {
        if !self.catch_up(comparison, 1).await? {
            return Ok(None);
        }
        let (this, comparison) = (self.clone(), comparison.clone());
        let computing =
            spawn_blocking(move || this.encode(comparison.lock().next_events(size), batch));
        computing.await.map_err(|_| ApiError::Dropped)?
    }

    /// Checks the batch as if the caller had sent it. Leaves out the events that do not fit.
    fn encode(
        &self,
        mut amendment: past::Amendment,
        mut batch: v1::Batch,
    ) -> Result<Option<(past::Amendment, EncodedCommand)>, ApiError> {
        batch.events = corrections_to_proto(&amendment.events, &self.request.reason);
        amendment.events.truncate(batch.events.len());
        if batch.events.is_empty() {
            return Ok(None);
        }
        batch.expected_revisions.push(v1::ExpectedRevision {
            hunt: batch.events[0].hunt.clone(),
            expected: Some(Expected::StateExactly(amendment.state_revision)),
        });
        let (caller, bytes) = (&self.call.caller, batch.encoded_len());
        caller.admit_batch(&batch)?;
        let named = batch_to_propose(&self.context, &self.partition, caller, batch, bytes)?;
        self.partition.check_level(named.command.level())?;
        Ok(Some((amendment, named.command)))
    }
}

/// Returns a hash of what a caller agrees to. The corrections are no part of it, since play adds to them.
fn confirmation_of(hunt: &Hunt, what_if: &v1::WhatIfResponse) -> Bytes {
    let mut agreed = definition_to_proto(&hunt.definition()).encode_to_vec();
    for caveat in [Caveat::StartsHunt, Caveat::FinishesHunt] {
        agreed.push(what_if.caveats.contains(&caveat.to_string()).into());
    }
    xxh3_128(&agreed).to_be_bytes().to_vec().into()
}
