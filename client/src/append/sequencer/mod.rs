//! The sequencer of one session: it numbers the batches, tracks their fate, and decides
//! what can be sent when. On the client's side, exactly-once depends on this module alone.
//! It has no IO, clock or outside randomness, so a simulation can drive it just as a
//! connection does.
//!
//! These rules keep the invariants I3 and I10 of `docs/internals/invariants.md`:
//!
//! - A batch keeps its sequence until a response to it arrives (I3). Up to a window of
//!   batches is in flight; they get responses in the order sent.
//! - After a refusal, nothing is sent until everything in flight has a response. Then
//!   everything unresolved is sent again, in order, from the first. So a stream carries at
//!   most one copy of a batch at a time, and each response belongs to one attempt.
//! - If an attempt's response is lost or says UNKNOWN, its batch becomes *unknown*, and later
//!   refusals do not change that (I10). The batch stays unknown until a retry returns its
//!   outcome, possibly as a duplicate, or until reopening the session shows whether it was
//!   applied.
//! - A batch that fails without using up its sequence leaves a hole, and the cluster refuses
//!   everything after a hole. If no batch from the hole on is unknown, the later batches are
//!   renumbered to close it. Otherwise the session is opened again: the new epoch fences every
//!   copy still in the network, and the response reports the last sequence applied. Batches up to
//!   that sequence were applied, and are sent again to get their outcomes. Later batches were
//!   not applied and never will be, so they can safely get new sequences.
//! - If the cluster responds with SESSION_UNKNOWN, or reopens a session as `fresh`, it has
//!   forgotten the session. Unknown batches then fail as UNKNOWN; only batches that were
//!   certainly not applied are renumbered (I3). One case would go unnoticed: the cluster
//!   forgets the session while one of our batches is in flight, and another producer opens
//!   it again. This case cannot happen: the cluster remembers a session for at least an
//!   hour, and no batch is in progress for longer than [`limits::TIMEOUT`].
//! - A batch with a sequence fixed by its caller is never renumbered: it fails instead.

mod hole;
#[cfg(test)]
mod model_tests;
mod responses;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use crate::backoff::Backoff;
use crate::error::{AppendError, Cause, Disposition, Refusal};
use crate::limits;
use crate::status::{Handling, handling};

/// A point in time, as the time passed since the driver's start.
pub(crate) type Moment = Duration;

/// The settings of a sequencer.
#[derive(Debug, Clone)]
pub(crate) struct SequencerConfig {
    /// The maximum number of batches in flight.
    pub window: usize,
    /// The time that a batch may stay in flight before its stream counts as dead.
    pub answer_timeout: Duration,
    /// The seed of the retries' jitter.
    pub seed: u64,
}

/// The sequence that a batch is to have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Numbering {
    /// The next free sequence. The batch may be renumbered later, but only if it has certainly
    /// not been applied.
    Next,
    /// Exactly this sequence.
    At(u64),
}

/// A batch with its final result, which can be that its fate is unknown.
#[derive(Debug)]
pub(crate) struct Resolution<P, R> {
    /// The submitted payload.
    pub payload: P,
    /// The number of times the batch was sent.
    pub attempts: u32,
    /// The time at which the last attempt was sent, if there was any.
    pub last_sent: Option<Moment>,
    /// The result of the batch.
    pub result: Result<R, AppendError>,
}

/// A batch to be sent now.
#[derive(Debug)]
pub(crate) struct Outgoing<'a, P> {
    /// The epoch to send it under.
    pub epoch: u64,
    /// The batch's sequence.
    pub sequence: u64,
    /// The payload to send.
    pub payload: &'a P,
}

/// The driver's next step after a response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Advice {
    /// Go on.
    Continue,
    /// The node cannot reach a leader now: pause the connection, or switch to another node,
    /// before calling [`Sequencer::next_send`] again.
    Unavailable(Arc<Refusal>),
    /// The response matches nothing that was sent: the stream cannot be trusted.
    BreakStream,
}

#[derive(Debug)]
struct Pending<P> {
    sequence: u64,
    /// Whether the caller fixed the sequence.
    pinned: bool,
    /// The payload; `None` if the caller has already been told of a failure. The batch then
    /// stays until its sequence proves to be used up, or the hole is closed.
    payload: Option<P>,
    deadline: Moment,
    attempts: u32,
    last_sent: Option<Moment>,
    /// Whether some attempt may have been applied, or may yet be.
    unknown: bool,
}

impl<P> Pending<P> {
    fn is_abandoned(&self) -> bool {
        self.payload.is_none()
    }

    fn disposition(&self) -> Disposition {
        if self.unknown {
            Disposition::Unknown
        } else {
            Disposition::NotApplied
        }
    }
}

#[derive(Debug)]
struct InFlight {
    sequence: u64,
    sent: Moment,
}

#[derive(Debug)]
enum Phase {
    /// The session needs to be opened, or is being opened. No batches are in flight.
    Opening,
    Open,
    /// Nothing more is sent; batches in flight may still get responses.
    Dead(Cause),
}

/// The sequencer of one session; the module's documentation has the rules. `P` is the
/// payload of a batch, `R` the content of an acknowledgement.
#[derive(Debug)]
pub(crate) struct Sequencer<P, R> {
    config: SequencerConfig,
    phase: Phase,
    epoch: u64,
    /// The last applied sequence, as the cluster reported it at the session's latest opening.
    opened_at: u64,
    /// The highest sequence known to be used up: the cluster has recorded a result for it.
    acknowledged: u64,
    next_sequence: u64,
    /// The unresolved batches, in ascending order of their sequences.
    pending: VecDeque<Pending<P>>,
    /// The in-flight batches on the current stream, in the order sent.
    in_flight: VecDeque<InFlight>,
    /// Sending continues with the first pending batch at or above this sequence.
    cursor: u64,
    /// Whether sending is paused until everything in flight has a response. Then
    /// `settle_if_quiet` decides how to continue.
    settling: bool,
    /// Whether the session has to be opened again once settled.
    reopen: bool,
    /// Whether the cluster has said that it no longer knows the session.
    forgotten: bool,
    hold_until: Moment,
    backoff: Backoff,
    last_refusal: Option<Arc<Refusal>>,
    resolved: Vec<Resolution<P, R>>,
}

impl<P, R> Sequencer<P, R> {
    /// Creates the sequencer of a session that is yet to be opened.
    #[must_use]
    pub(crate) fn new(config: SequencerConfig) -> Self {
        let backoff = Backoff::new(
            limits::BACKOFF_MIN,
            limits::OVERLOAD_BACKOFF_MAX,
            config.seed,
        );
        Self {
            config,
            phase: Phase::Opening,
            epoch: 0,
            opened_at: 0,
            acknowledged: 0,
            next_sequence: 1,
            pending: VecDeque::new(),
            in_flight: VecDeque::new(),
            cursor: 0,
            settling: false,
            reopen: false,
            forgotten: false,
            hold_until: Moment::ZERO,
            backoff,
            last_refusal: None,
            resolved: Vec::new(),
        }
    }

    /// Returns whether the driver has to open the session. Each time this becomes true, the
    /// driver has to choose a new nonce.
    #[must_use]
    pub(crate) fn wants_opening(&self) -> bool {
        matches!(self.phase, Phase::Opening)
    }

    /// Returns the reason why the session can no longer append; `None` if it can.
    #[must_use]
    pub(crate) fn dead(&self) -> Option<&Cause> {
        match &self.phase {
            Phase::Dead(cause) => Some(cause),
            _ => None,
        }
    }

    /// Returns the number of unresolved batches, including those whose callers have already
    /// been told of a failure.
    #[must_use]
    pub(crate) fn pending(&self) -> usize {
        self.pending.len()
    }

    /// Returns the number of batches in flight.
    #[must_use]
    pub(crate) fn in_flight(&self) -> usize {
        self.in_flight.len()
    }

    /// Returns the epoch and the sequence of the response that is due next.
    pub(super) fn awaited(&self) -> Option<(u64, u64)> {
        Some((self.epoch, self.in_flight.front()?.sequence))
    }

    /// Returns the epoch under which batches are sent; 0 before the first opening.
    #[must_use]
    pub(crate) fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Returns the sequence that the next batch will get.
    #[cfg(test)]
    fn next_sequence(&self) -> u64 {
        self.next_sequence
    }

    /// Returns the batches resolved since the last call.
    pub(crate) fn take_resolved(&mut self) -> Vec<Resolution<P, R>> {
        std::mem::take(&mut self.resolved)
    }

    /// Queues a batch, and returns its sequence. If the previous batch has a later deadline,
    /// `deadline` is extended to match.
    ///
    /// Batches that were already applied when the session was opened can be resubmitted, in
    /// ascending order of their sequences, to get their results.
    ///
    /// # Errors
    /// Returns the payload and the cause when the session is dead, or when the sequence is
    /// neither the next one nor a valid resubmission.
    pub(crate) fn submit(
        &mut self,
        payload: P,
        numbering: Numbering,
        deadline: Moment,
    ) -> Result<u64, (P, AppendError)> {
        if let Phase::Dead(cause) = &self.phase {
            let cause = cause.clone();
            return Err((payload, AppendError::NotApplied { cause }));
        }
        let sequence = match numbering {
            Numbering::Next => self.next_sequence,
            Numbering::At(sequence) => {
                let again = (1..=self.opened_at).contains(&sequence)
                    && self
                        .pending
                        .back()
                        .is_none_or(|last| last.sequence < sequence);
                if sequence != self.next_sequence && !again {
                    let cause = Cause::SequenceNotNext {
                        expected: self.next_sequence,
                        actual: sequence,
                    };
                    return Err((payload, AppendError::NotApplied { cause }));
                }
                sequence
            }
        };
        let deadline = self
            .pending
            .back()
            .map_or(deadline, |last| deadline.max(last.deadline));
        self.next_sequence = self.next_sequence.max(sequence + 1);
        self.cursor = self.cursor.min(sequence);
        self.pending.push_back(Pending {
            sequence,
            pinned: numbering != Numbering::Next,
            payload: Some(payload),
            deadline,
            attempts: 0,
            last_sent: None,
            unknown: false,
        });
        Ok(sequence)
    }

    /// Returns whether a batch submitted now could be sent at once.
    #[must_use]
    pub(crate) fn is_idle(&self) -> bool {
        matches!(self.phase, Phase::Open) && self.pending.is_empty()
    }

    fn cursor_index(&self) -> usize {
        self.pending
            .partition_point(|batch| batch.sequence < self.cursor)
    }

    /// Returns the payload of the next batch to send.
    pub(super) fn next_payload(&self) -> Option<&P> {
        self.pending.get(self.cursor_index())?.payload.as_ref()
    }

    /// Returns the next batch to send, if one may be sent now. The batch counts as sent.
    pub(crate) fn next_send(&mut self, now: Moment) -> Option<Outgoing<'_, P>> {
        if !matches!(self.phase, Phase::Open)
            || self.settling
            || now < self.hold_until
            || self.in_flight.len() >= self.config.window
        {
            return None;
        }
        let index = self.cursor_index();
        let batch = self.pending.get_mut(index)?;
        self.cursor = batch.sequence + 1;
        batch.attempts += 1;
        batch.last_sent = Some(now);
        self.in_flight.push_back(InFlight {
            sequence: batch.sequence,
            sent: now,
        });
        Some(Outgoing {
            epoch: self.epoch,
            sequence: batch.sequence,
            payload: batch
                .payload
                .as_ref()
                .expect("abandoned batches are settled before anything is sent"),
        })
    }

    /// Records that the session was opened. The response must belong to the request with the
    /// latest nonce.
    pub(crate) fn opened(&mut self, epoch: u64, last_sequence: u64, fresh: bool) {
        if !self.wants_opening() {
            return;
        }
        let first_opening = self.epoch == 0;
        let forgotten = (fresh || self.forgotten) && !first_opening;
        if !forgotten && last_sequence < self.acknowledged {
            self.die(Cause::SequenceRegressed {
                acknowledged: self.acknowledged,
                reported: last_sequence,
            });
            return;
        }
        self.epoch = epoch;
        self.opened_at = last_sequence;
        self.acknowledged = last_sequence;
        self.phase = Phase::Open;
        self.settling = false;
        self.reopen = false;
        self.forgotten = false;
        self.renumber_after_fence(last_sequence, forgotten);
        self.cursor = 0;
    }

    /// Records that the cluster refuses to open the session. That ends the session, unless the
    /// cluster is only full.
    pub(crate) fn open_refused(&mut self, refusal: Arc<Refusal>) {
        match handling(&refusal) {
            Handling::Full => {
                // The failed batches leave no hole: nothing is sent before the next opening, which
                // fences their copies and reports the last sequence.
                self.resolve_all(&Cause::Refused(refusal));
                self.next_sequence = self.acknowledged + 1;
            }
            Handling::Fenced => self.die(Cause::Fenced),
            _ => self.die(Cause::Refused(refusal)),
        }
    }

    /// Fails every batch whose deadline has passed. Returns true when the oldest batch in
    /// flight has waited too long for its response, so that the stream has to be abandoned.
    #[must_use]
    pub(crate) fn tick(&mut self, now: Moment) -> bool {
        if self.hold_until <= now {
            self.hold_until = Moment::ZERO;
        }
        let mut index = 0;
        while index < self.pending.len() && self.pending[index].deadline <= now {
            if self.pending[index].is_abandoned() {
                index += 1;
                continue;
            }
            if self.is_in_flight(self.pending[index].sequence) {
                self.pending[index].unknown = true;
            }
            let cause = Cause::DeadlineExceeded {
                last: self.last_refusal.clone(),
            };
            self.abandon(index, cause);
            index += 1;
        }
        if self.epoch == 0 {
            // The first opening renumbers all batches, so a batch that fails before it leaves no
            // hole.
            self.pending.retain(|batch| !batch.is_abandoned());
        }
        self.settle_if_quiet();
        self.in_flight
            .front()
            .is_some_and(|first| first.sent + self.config.answer_timeout <= now)
    }

    /// Restarts the wait for the next response, unless its batch is past its deadline. Returns
    /// whether it did.
    pub(super) fn keep_waiting(&mut self, now: Moment) -> bool {
        let Some(first) = self.in_flight.front() else {
            return false;
        };
        let index = self.find(first.sequence);
        let has_time = index.is_some_and(|index| now < self.pending[index].deadline);
        if has_time {
            self.in_flight[0].sent = now;
        }
        has_time
    }

    /// Returns the time at which [`Self::tick`] or [`Self::next_send`] next has something
    /// to do.
    #[must_use]
    pub(crate) fn next_timer(&self) -> Option<Moment> {
        let deadline = self
            .pending
            .iter()
            .find(|batch| !batch.is_abandoned())
            .map(|batch| batch.deadline);
        let stuck = self
            .in_flight
            .front()
            .map(|first| first.sent + self.config.answer_timeout);
        let resume = (self.hold_until > Moment::ZERO).then_some(self.hold_until);
        [deadline, stuck, resume].into_iter().flatten().min()
    }

    /// Ends the session. Batches that are not in flight fail at once; the others are
    /// resolved when they get a response, or are lost, or late.
    pub(crate) fn die(&mut self, cause: Cause) {
        if matches!(self.phase, Phase::Dead(_)) {
            return;
        }
        let mut index = 0;
        while index < self.pending.len() {
            if self.is_in_flight(self.pending[index].sequence) {
                index += 1;
            } else {
                let error = AppendError::new(self.pending[index].disposition(), cause.clone());
                self.resolve(index, Err(error));
            }
        }
        self.phase = Phase::Dead(cause);
    }

    fn resolve_all(&mut self, cause: &Cause) {
        while !self.pending.is_empty() {
            let error = AppendError::new(self.pending[0].disposition(), cause.clone());
            self.resolve(0, Err(error));
        }
    }

    fn is_in_flight(&self, sequence: u64) -> bool {
        self.in_flight
            .binary_search_by_key(&sequence, |sent| sent.sequence)
            .is_ok()
    }

    fn find(&self, sequence: u64) -> Option<usize> {
        self.pending
            .binary_search_by_key(&sequence, |batch| batch.sequence)
            .ok()
    }

    /// Removes a batch and resolves its caller, unless the caller was resolved before.
    fn resolve(&mut self, index: usize, result: Result<R, AppendError>) {
        let Some(batch) = self.pending.remove(index) else {
            return;
        };
        if let Some(payload) = batch.payload {
            self.resolved.push(Resolution {
                payload,
                attempts: batch.attempts,
                last_sent: batch.last_sent,
                result,
            });
        }
    }

    /// Tells the caller that a batch has failed. The batch's sequence may still be unused, so
    /// the batch stays pending, as a hole to be closed.
    fn abandon(&mut self, index: usize, cause: Cause) {
        let batch = &mut self.pending[index];
        let error = AppendError::new(batch.disposition(), cause);
        if let Some(payload) = batch.payload.take() {
            self.resolved.push(Resolution {
                payload,
                attempts: batch.attempts,
                last_sent: batch.last_sent,
                result: Err(error),
            });
        }
        self.settling = true;
    }
}
