//! The effect of a response, or of the loss of a stream, on the batches in flight.

use std::sync::Arc;

use super::{Advice, Moment, Phase, Sequencer};
use crate::error::{AppendError, Cause, Disposition, Refusal};
use crate::status::{Handling, handling};

impl<P, R> Sequencer<P, R> {
    /// Handles the response to the oldest in-flight batch of the current stream.
    pub(crate) fn answered(
        &mut self,
        epoch: u64,
        sequence: u64,
        response: Result<R, Refusal>,
        now: Moment,
    ) -> Advice {
        if epoch != self.epoch {
            return Advice::Continue;
        }
        if self
            .in_flight
            .front()
            .is_none_or(|first| first.sequence != sequence)
        {
            return Advice::BreakStream;
        }
        self.in_flight.pop_front();
        if let Some(next) = self.in_flight.front_mut() {
            // Responses come in order, so the time-out for the next one starts now.
            next.sent = next.sent.max(now);
        }
        let advice = match response {
            Ok(result) => {
                self.acknowledge(sequence, result);
                Advice::Continue
            }
            Err(refusal) => self.refused(sequence, Arc::new(refusal), now),
        };
        self.settle_if_quiet();
        advice
    }

    fn acknowledge(&mut self, sequence: u64, result: R) {
        self.backoff.reset();
        self.acknowledged = self.acknowledged.max(sequence);
        if let Some(index) = self.find(sequence) {
            self.resolve(index, Ok(result));
        }
    }

    fn refused(&mut self, sequence: u64, refusal: Arc<Refusal>, now: Moment) -> Advice {
        self.last_refusal = Some(Arc::clone(&refusal));
        let Some(index) = self.find(sequence) else {
            return Advice::Continue;
        };
        if refusal.disposition == Disposition::Unknown {
            self.pending[index].unknown = true;
        }
        let handling = handling(&refusal);
        if matches!(self.phase, Phase::Dead(_)) && handling != Handling::Decided {
            let cause = self.dead().cloned().unwrap_or(Cause::Closed);
            let error = AppendError::new(self.pending[index].disposition(), cause);
            self.resolve(index, Err(error));
            return Advice::Continue;
        }
        match handling {
            Handling::Unavailable => {
                self.settling = true;
                return Advice::Unavailable(refusal);
            }
            Handling::Overloaded => {
                self.settling = true;
                self.hold_until = now + self.backoff.next(refusal.retry_after);
            }
            Handling::Quota => {
                self.settling = true;
                self.hold_until = now + refusal.retry_after.unwrap_or_default();
            }
            Handling::Gap => self.gap(sequence, &refusal, now),
            Handling::Fenced => self.die(Cause::Fenced),
            Handling::Forked => self.die(Cause::Refused(refusal)),
            Handling::SessionForgotten => {
                self.settling = true;
                self.reopen = true;
                self.forgotten = true;
            }
            // The state machine has recorded this refusal as the batch's result. So the batch
            // is certainly not applied, even if an earlier attempt's outcome is unknown.
            Handling::Decided => {
                self.acknowledged = self.acknowledged.max(sequence);
                let cause = Cause::Refused(refusal);
                self.resolve(index, Err(AppendError::NotApplied { cause }));
            }
            Handling::Taken => {
                self.acknowledged = self.acknowledged.max(sequence);
                let error =
                    AppendError::new(self.pending[index].disposition(), Cause::Refused(refusal));
                self.resolve(index, Err(error));
            }
            Handling::Invalid | Handling::Full => self.abandon(index, Cause::Refused(refusal)),
            Handling::Unsure => {
                self.abandon(index, Cause::Refused(refusal));
                self.reopen = true;
            }
        }
        Advice::Continue
    }

    /// Handles a gap: the cluster expects a lower sequence than the batch has. Usually the
    /// batch's predecessor was refused and is about to be sent again.
    fn gap(&mut self, sequence: u64, refusal: &Refusal, now: Moment) {
        self.settling = true;
        if self
            .pending
            .front()
            .is_some_and(|first| first.sequence == sequence)
        {
            // No earlier batch is pending, so nothing else delays the next attempt: back
            // off.
            self.hold_until = now + self.backoff.next(refusal.retry_after);
        }
        let Some(expected) = refusal.number("expected") else {
            return;
        };
        if expected <= self.acknowledged {
            self.die(Cause::SequenceRegressed {
                acknowledged: self.acknowledged,
                reported: expected.saturating_sub(1),
            });
        } else if self
            .pending
            .front()
            .is_some_and(|first| expected < first.sequence)
        {
            // No pending batch fills the gap. Opening the session again renumbers the
            // batches.
            self.reopen = true;
        }
    }

    /// Records a node's refusal of a whole stream, to report as the cause for batches that time
    /// out. The caller must call [`Self::stream_lost`] next.
    pub(crate) fn stream_refused(&mut self, refusal: Arc<Refusal>) {
        if refusal.disposition == Disposition::NotApplied {
            // The node has read no batch, so losing the stream leaves no outcome unknown.
            self.in_flight.clear();
        }
        if handling(&refusal) == Handling::Forked {
            self.die(Cause::Refused(Arc::clone(&refusal)));
        }
        self.note_refusal(refusal);
    }

    /// Records a refusal, to report as the cause for batches that time out.
    pub(crate) fn note_refusal(&mut self, refusal: Arc<Refusal>) {
        self.last_refusal = Some(refusal);
    }

    /// Records the loss of the stream: the batches in flight may or may not be applied.
    pub(crate) fn stream_lost(&mut self) {
        for lost in std::mem::take(&mut self.in_flight) {
            if let Some(index) = self.find(lost.sequence) {
                self.pending[index].unknown = true;
            }
        }
        if let Phase::Dead(cause) = &self.phase {
            let cause = cause.clone();
            self.resolve_all(&cause);
        }
        self.settling = true;
        self.settle_if_quiet();
    }
}
