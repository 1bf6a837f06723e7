//! The batches of a confirmed amendment.
//!
//! For each batch the leader catches up with the new events, holds the partition's appends, catches up
//! with the last few, and proposes the batch first. The hold only avoids conflicts. Safety rests on the
//! state revision that each batch expects (I36). After the last batch, the leader compares the whole
//! hunt with the replay's target.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use huntlog_machine::past::{self, Bounds, Past};
use huntlog_machine::{BatchResult, CommandResult, EncodedCommand, EventOutcome, Refusal};
use huntlog_proto::v1::{self, expected_revision::Expected};
use huntlog_raft::blocking::spawn_blocking;
use prost::Message as _;
use tokio::time::{Instant, sleep, timeout};

use super::{Amendment, Ending, Shared, check_none_differ};
use crate::api::append::{command_of, committed};
use crate::api::event_service::open_session_here;
use crate::api::past::{await_records, now};
use crate::errors::ApiError;
use crate::limits;
use crate::wire::{corrections_to_proto, find_hunt};

/// The batches that one call may try, besides twice the number that the what-if predicts.
const EXTRA_BATCHES: u64 = 5;
/// Appends are held once catching up has read at most so many changes, or has run so many times.
const CAUGHT_UP_CHANGES: u64 = 64;
const CATCH_UPS_MAX: usize = 8;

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

impl Amendment {
    /// A single batch is atomic for readers. But if people are playing, a large one makes them wait too long.
    fn batch_size(&self, what_if: &v1::WhatIfResponse) -> usize {
        let machine = self.partition.replica().machine();
        let hunt = find_hunt(machine.view(), &self.what_if.hunt);
        let is_quiet = hunt.is_some_and(|hunt| hunt.state_revision() == what_if.state_revision);
        if is_quiet && what_if.event_count <= threshold!(AMENDMENT_EVENTS_MAX) as u64 {
            threshold!(AMENDMENT_EVENTS_MAX)
        } else {
            threshold!(AMENDMENT_BATCH_EVENTS)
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

    pub(super) async fn append_all(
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
        let next = match timeout(self.hold_max, &mut computing).await {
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
        let metrics = &self.partition.metrics().replica;
        metrics.amendment_hold_seconds.observe(held_for);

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
                crossed!(AMENDMENT_BATCH_EVENTS);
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
