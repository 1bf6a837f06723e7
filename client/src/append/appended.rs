//! The results of appends, and the callers that wait for them.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Instant;

use huntlog_proto::v1;
use prost_types::Timestamp;
use tokio::sync::oneshot;

use crate::error::{AppendError, Cause};

/// An acknowledged batch: on the disks of a quorum, and applied once.
#[derive(Debug, Clone, PartialEq)]
pub struct Appended {
    /// The partition to which the sequence, the log index and offsets belong.
    pub partition: u32,
    /// The batch's sequence in the session; 0 with an idempotency key.
    pub sequence: u64,
    /// Whether an earlier attempt had already applied the batch.
    pub duplicate: bool,
    /// The index of the Raft log entry that carries the batch.
    pub log_index: u64,
    /// The log's time when the batch was applied.
    pub committed_at: Option<Timestamp>,
    /// The outcome of each event, in order. `None` if the batch was applied so long ago
    /// that the cluster no longer stores its outcomes; the log still has them.
    pub outcomes: Option<Vec<v1::EventOutcome>>,
    /// The number of times the batch was sent.
    pub attempts: u32,
    /// The time at which the attempt that got this response was sent.
    pub sent_at: Instant,
}

/// An acknowledged event of a batch.
#[derive(Debug, Clone, PartialEq)]
pub struct EventAppended {
    /// The partition to which the sequence, the log index and offsets belong.
    pub partition: u32,
    /// The sequence of the event's batch in the session.
    pub sequence: u64,
    /// Whether an earlier attempt had already applied the batch.
    pub duplicate: bool,
    /// The index of the Raft log entry that carries the batch.
    pub log_index: u64,
    /// The event's outcome; `None` as in [`Appended::outcomes`].
    pub outcome: Option<v1::EventOutcome>,
    /// The number of times the batch was sent.
    pub attempts: u32,
}

impl EventAppended {
    /// Returns the event's offset in the partition, if it was accepted.
    #[must_use]
    pub fn offset(&self) -> Option<u64> {
        match self.outcome.as_ref()?.outcome.as_ref()? {
            v1::event_outcome::Outcome::Accepted(accepted) => Some(accepted.offset),
            v1::event_outcome::Outcome::Rejected(_) => None,
        }
    }
}

/// A future of the result of a submission. Dropping it does not cancel the submission, whose
/// failure is then logged as a warning.
#[derive(Debug)]
#[must_use = "the submission's result is only known by awaiting this"]
pub struct Ticket<T>(oneshot::Receiver<Result<T, AppendError>>);

impl<T> Ticket<T> {
    pub(super) fn new() -> (Caller<T>, Self) {
        let (caller, result) = oneshot::channel();
        (caller, Self(result))
    }

    pub(super) fn resolved(result: Result<T, AppendError>) -> Self {
        let (caller, ticket) = Self::new();
        drop(caller.send(result));
        ticket
    }
}

impl<T> Future for Ticket<T> {
    type Output = Result<T, AppendError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(cx).map(|result| {
            result.unwrap_or(Err(AppendError::Unknown {
                cause: Cause::Closed,
            }))
        })
    }
}

/// The sending end of a [`Ticket`].
pub(super) type Caller<T> = oneshot::Sender<Result<T, AppendError>>;

/// The callers that wait for a batch.
#[derive(Debug)]
pub(super) enum Callers {
    Batch(Caller<Appended>),
    Events(Vec<Caller<EventAppended>>),
}

impl Callers {
    /// Resolves the callers. A failure is logged if one of them has gone away.
    pub(super) fn respond(self, result: Result<Appended, AppendError>) {
        if let Err(error) = &result
            && match &self {
                Self::Batch(caller) => caller.is_closed(),
                Self::Events(callers) => callers.iter().any(Caller::is_closed),
            }
        {
            tracing::warn!(%error, "an append has failed, and its ticket was dropped");
        }
        match (self, result) {
            (Self::Batch(caller), result) => drop(caller.send(result)),
            (Self::Events(callers), Ok(batch)) => {
                let mut outcomes = batch.outcomes.map(Vec::into_iter);
                for caller in callers {
                    let _ = caller.send(Ok(EventAppended {
                        partition: batch.partition,
                        sequence: batch.sequence,
                        duplicate: batch.duplicate,
                        log_index: batch.log_index,
                        outcome: outcomes.as_mut().and_then(Iterator::next),
                        attempts: batch.attempts,
                    }));
                }
            }
            (Self::Events(callers), Err(error)) => {
                for caller in callers {
                    let _ = caller.send(Err(error.clone()));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    use tracing::{Event, Level, Metadata, Subscriber, span};

    use super::*;

    #[derive(Default)]
    struct Warnings(AtomicUsize);

    impl Subscriber for Warnings {
        fn enabled(&self, metadata: &Metadata<'_>) -> bool {
            *metadata.level() == Level::WARN
        }
        fn event(&self, _: &Event<'_>) {
            self.0.fetch_add(1, Relaxed);
        }
        fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
            span::Id::from_u64(1)
        }
        fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
        fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
        fn enter(&self, _: &span::Id) {}
        fn exit(&self, _: &span::Id) {}
    }

    #[test]
    fn a_failure_is_logged_only_if_its_ticket_was_dropped() {
        let warnings = Arc::new(Warnings::default());
        let _default = tracing::subscriber::set_default(Arc::clone(&warnings));
        let cause = Cause::Fenced;
        let failure = Err(AppendError::NotApplied { cause });
        let (caller, _kept) = Ticket::new();
        Callers::Batch(caller).respond(failure.clone());
        assert_eq!(warnings.0.load(Relaxed), 0);
        let (caller, dropped) = Ticket::new();
        drop(dropped);
        Callers::Events(vec![caller]).respond(failure);
        assert_eq!(warnings.0.load(Relaxed), 1);
    }
}
