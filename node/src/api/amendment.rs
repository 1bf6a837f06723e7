//! An amendment on the leader, while play goes on (D110).
//!
//! The leader replays the hunt once, in the background. For each batch it then catches up with the new
//! events, holds the partition's appends, catches up with the last few, and proposes the batch first.
//! The hold only avoids conflicts. Safety rests on the state revision that each batch expects (I36).
//! After the last batch, the leader compares the whole hunt with the replay's target.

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

use super::append::{command_of, committed};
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
    /// Events are left. Other appends have waited so long.
    Part {
        held_for: Duration,
    },
    /// Another event has come first.
    Conflict {
        has_hold_expired: bool,
    },
    Outdated,
}

enum Next {
    Batch(past::Amendment, EncodedCommand),
    /// Play has done what was left.
    Nothing,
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
        if self.has_proposed.load(Relaxed) && !matches!(ended, Ok(Ending::Complete)) {
            tracing::warn!(
                hunt = self.what_if.hunt,
                cause = ended
                    .as_ref()
                    .err()
                    .map_or("the hunt has changed".to_owned(), ToString::to_string),
                "an amendment is abandoned, and may be half applied; unless its caller completes it, run `huntctl hunt amend` for this hunt"
            );
        }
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

    async fn preview_and_append(self: &Arc<Self>) -> Result<Ending, ApiError> {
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
            () = self.reports.closed() => return Ok(Ending::Outdated),
            previewed = first => previewed?,
        };
        let mut ending = Ending::Outdated;
        for _ in 0..REPLAYS_MAX {
            let Some(comparison) = confirmed else { break };
            ending = self.append_all(comparison, &what_if).await?;
            if ending == Ending::Complete {
                break;
            }
            let (next, latest) = self.preview().await?;
            if is_nothing_left(&latest) {
                ending = Ending::Complete;
                break;
            }
            (confirmed, what_if) = (next, latest);
        }
        let complete = ending == Ending::Complete || is_nothing_left(&what_if);
        self.report(|report| (report.what_if, report.complete) = (Some(what_if), complete));
        Ok(ending)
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
            let Some(comparison) = comparison else {
                return Ok((None, what_if));
            };
            if is_nothing_left(&what_if) {
                check_none_differ(&comparison)?;
            }
            if what_if.event_count > 0 && is_confirmed {
                let shared = Arc::new(Mutex::new(DropAside::new(comparison)));
                return Ok((Some(shared), what_if));
            }
            let folds = this.partition.folds();
            folds.keep_what_if(&this.what_if.hunt, comparison, &runtime);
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

    /// Counts a definition that hashes answers in another way as in flight, until the result is dropped.
    fn announce_definition(&self, comparison: &Shared) -> Option<Arc<()>> {
        let wanted = comparison.lock().question().definition.clone();
        let view = self.partition.replica().machine().view().clone();
        let hunt = find_hunt(&view, &self.what_if.hunt)?;
        let is_rehashed = wanted.clues.iter().any(|clue| {
            let hashing = (clue.answer_rule(wanted.answer_rule), &clue.answer_salt[..]);
            hunt.answer_hashing(&clue.id)
                .is_some_and(|old| old != hashing)
        });
        is_rehashed.then(|| self.partition.definitions_in_flight.lock().clone())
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
        // A batch overtakes the queue. The session's opening does not, so it follows all plain answers.
        let _definition = self.announce_definition(&comparison);
        let (mut batch, size) = (self.first_batch().await?, self.batch_size(what_if));
        let batches_max = 2 * what_if.event_count / size as u64 + EXTRA_BATCHES;
        let mut expired_holds = 0;
        for _ in 0..batches_max {
            if !self.catch_up(&comparison, CATCH_UPS_MAX).await? {
                return Ok(Ending::Outdated);
            }
            match self.append_one_batch(&comparison, &mut batch, size).await? {
                Appended::All => {
                    if let Some(ending) = self.check_result(&comparison).await? {
                        return Ok(ending);
                    }
                }
                Appended::Part { held_for } => {
                    expired_holds = 0;
                    // The appends that have waited get as much time as they have lost.
                    sleep(held_for).await;
                }
                Appended::Conflict { has_hold_expired } => {
                    expired_holds += u32::from(has_hold_expired);
                    if expired_holds == limits::AMENDMENT_EXPIRED_HOLDS_MAX {
                        return Err(ApiError::AmendmentTooSlow);
                    }
                }
                Appended::Outdated => return Ok(Ending::Outdated),
            }
        }
        Ok(Ending::Outdated)
    }

    /// Compares every player with the target, outside the hold. Returns `None` if more events can
    /// correct a difference.
    async fn check_result(&self, comparison: &Shared) -> Result<Option<Ending>, ApiError> {
        if !comparison.lock().needs_replay() {
            return Ok(Some(Ending::Complete));
        }
        comparison.lock().compare_all_again();
        if !self.catch_up(comparison, 1).await? {
            return Ok(Some(Ending::Outdated));
        }
        let comparison = comparison.clone();
        let checking = spawn_blocking(move || {
            let comparison = comparison.lock();
            if comparison.next_events(1).event_count > 0 {
                return Ok(None);
            }
            check_none_differ(&comparison).map(|()| Some(Ending::Complete))
        });
        checking.await.map_err(|_| ApiError::Dropped)?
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
        let (amendment, command) = match next? {
            Next::Batch(amendment, command) => (amendment, command),
            Next::Nothing => return Ok(Appended::All),
            Next::Outdated => return Ok(Appended::Outdated),
        };
        let has_hold_expired = held.is_none();
        self.has_proposed.store(true, Relaxed);
        let response = match held {
            Some(held) => held.submit_first(command)?,
            None => self.partition.submit(command)?,
        };
        let held_for = held_since.elapsed();
        let metrics = &self.partition.metrics().amendment;
        metrics.hold_seconds.observe(held_for);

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
                if accepted < amendment.events.len() as u64 {
                    return Ok(Appended::Outdated);
                }
                comparison.lock().note_appended(&amendment.events);
                if accepted == amendment.event_count {
                    return Ok(Appended::All);
                }
                Ok(Appended::Part { held_for })
            }
            // The clock's events pass the hold.
            CommandResult::Batch(BatchResult::Refused(Refusal::RevisionMismatch { .. })) => {
                Ok(Appended::Conflict { has_hold_expired })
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

    /// Fills `batch` with the next events.
    async fn next_batch(
        self: &Arc<Self>,
        comparison: &Shared,
        batch: v1::Batch,
        size: usize,
    ) -> Result<Next, ApiError> {
        if !self.catch_up(comparison, 1).await? {
            return Ok(Next::Outdated);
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
    ) -> Result<Next, ApiError> {
        if amendment.event_count == 0 && amendment.refusals.is_empty() {
            return Ok(Next::Nothing);
        }
        let view = self.partition.replica().machine().view().clone();
        let hunt = find_hunt(&view, &self.what_if.hunt);
        // Nobody could read an erased player's reason, and it would call for another compaction.
        batch.events = corrections_to_proto(&amendment.events, |player| {
            let is_erased = hunt.is_some_and(|hunt| hunt.is_erased(player));
            if is_erased { "" } else { &self.request.reason }
        });
        amendment.events.truncate(batch.events.len());
        if batch.events.is_empty() {
            return Ok(Next::Outdated);
        }
        batch.expected_revisions.push(v1::ExpectedRevision {
            hunt: batch.events[0].hunt.clone(),
            expected: Some(Expected::StateExactly(amendment.state_revision)),
        });
        // The audit log has room for the first events only, and the change itself comes last.
        let (caller, mut audited) = (&self.call.caller, batch.clone());
        audited.events.sort_by_key(|event| !event.player.is_empty());
        caller.admit_batch(&audited)?;
        // Waiting for the quota would keep the hunt half amended, and other organisers from their turn.
        let partitions = self.context.partitions();
        match caller.charge_write(partitions, batch.events.len(), batch.encoded_len()) {
            Ok(()) | Err(ApiError::Quota { .. }) => {}
            Err(error) => return Err(error),
        }
        let command = command_of(&self.partition, caller, batch)?.command;
        self.partition.check_level(command.level())?;
        Ok(Next::Batch(amendment, command))
    }
}

fn is_nothing_left(what_if: &v1::WhatIfResponse) -> bool {
    what_if.event_count == 0 && what_if.refusals.is_empty()
}

fn check_none_differ(comparison: &Comparison) -> Result<(), ApiError> {
    let mut first = comparison.differing_players();
    let count = first.len();
    first.truncate(limits::AMENDMENT_PLAYERS_NAMED_MAX);
    match count {
        0 => Ok(()),
        _ => Err(ApiError::AmendmentDiffers { count, first }),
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
