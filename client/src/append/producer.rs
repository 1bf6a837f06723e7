//! The producer, which submits the events of one session.

use std::sync::Arc;

use huntlog_proto::v1;
use prost::Message;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::appended::{Appended, Callers, EventAppended, Ticket};
use super::connection::{Command, Commands};
use super::encoding::encode_body;
use super::sequencer::Numbering;
use super::session::{EncodedEvent, Opened, Payload, SessionId, Work};
use crate::error::{AppendError, Cause, InvalidBatch};
use crate::limits;

/// A session opened by this client. Appends are sent in the order submitted, numbered,
/// pipelined, and retried until they are answered or their deadline passes; each is applied
/// at most once.
///
/// After a producer is dropped, its submissions are completed in the background.
#[derive(Debug)]
pub struct Producer {
    name: Arc<str>,
    id: SessionId,
    opened: v1::OpenSessionResponse,
    commands: Commands,
    buffer: Arc<Semaphore>,
}

impl Producer {
    pub(crate) fn new(
        name: Arc<str>,
        (id, opened): Opened,
        commands: Commands,
        buffer: Arc<Semaphore>,
    ) -> Self {
        Self {
            name,
            id,
            opened,
            commands,
            buffer,
        }
    }

    /// Returns the session's name.
    #[must_use]
    pub fn session(&self) -> &str {
        &self.name
    }

    /// Returns the last sequence that the cluster had applied for this session when it was
    /// opened; 0 for a new session. A program that stores its unacknowledged batches on
    /// disk needs this after a crash: batches up to this sequence were applied, and the
    /// program submits the others again with [`Self::append_at`].
    #[must_use]
    pub fn last_sequence(&self) -> u64 {
        self.opened.last_sequence
    }

    /// Returns whether the session was unknown to the cluster when it was opened: it is
    /// new, or has been forgotten.
    #[must_use]
    pub fn is_fresh(&self) -> bool {
        self.opened.fresh
    }

    /// Returns the epoch under which the session was opened.
    #[must_use]
    pub fn epoch(&self) -> u64 {
        self.opened.epoch
    }

    /// Submits one event, which shares a batch with others submitted at about the same
    /// time. Waits only while the client's buffer is full.
    ///
    /// # Errors
    /// NOT_APPLIED when the event is too large or the client is closed.
    pub async fn append(&self, event: v1::Event) -> Result<Ticket<EventAppended>, AppendError> {
        let bytes = event.encoded_len();
        check_event(0, bytes)?;
        let permit = self.room(bytes + limits::EVENT_OVERHEAD_BYTES).await?;
        let (caller, ticket) = Ticket::new();
        let body = encode_body(vec![event], Vec::new());
        self.send(Work::Event(EncodedEvent {
            body,
            caller,
            permit,
        }))?;
        Ok(ticket)
    }

    /// Submits events atomically: they are logged together, in this order, or not at all.
    /// Waits only while the client's buffer is full.
    ///
    /// # Errors
    /// NOT_APPLIED when the batch is empty or too large, or the client is
    /// closed.
    pub async fn append_batch(
        &self,
        events: Vec<v1::Event>,
    ) -> Result<Ticket<Appended>, AppendError> {
        self.submit(Numbering::Next, events, Vec::new()).await
    }

    /// Submits events as [`Self::append_batch`] does, on condition that the hunts in
    /// `expected` have the expected revisions. Otherwise the whole batch is refused,
    /// NOT_APPLIED, with the reason REVISION_MISMATCH and the actual revision.
    ///
    /// # Errors
    /// As [`Self::append_batch`].
    pub async fn append_batch_expecting(
        &self,
        events: Vec<v1::Event>,
        expected: Vec<v1::ExpectedRevision>,
    ) -> Result<Ticket<Appended>, AppendError> {
        self.submit(Numbering::Next, events, expected).await
    }

    /// Submits a batch under a fixed sequence, for programs that keep their batches on disk
    /// until they are acknowledged. New batches must be numbered consecutively, starting at
    /// [`Self::last_sequence`] + 1.
    ///
    /// To get the outcomes of batches applied before a crash, resubmit them in ascending order
    /// under their original sequences, which are at or below [`Self::last_sequence`]. Such a
    /// batch must have the same events, and is not applied a second time.
    ///
    /// A batch with a fixed sequence is never renumbered. So if an earlier batch fails and
    /// leaves a gap in the sequences, this batch fails as well.
    ///
    /// # Errors
    /// As [`Self::append_batch`]. A wrong sequence is reported through the ticket.
    pub async fn append_at(
        &self,
        sequence: u64,
        events: Vec<v1::Event>,
        expected: Vec<v1::ExpectedRevision>,
    ) -> Result<Ticket<Appended>, AppendError> {
        self.submit(Numbering::At(sequence), events, expected).await
    }

    async fn submit(
        &self,
        numbering: Numbering,
        events: Vec<v1::Event>,
        expected: Vec<v1::ExpectedRevision>,
    ) -> Result<Ticket<Appended>, AppendError> {
        let count = events.len();
        check_count(count)?;
        for (index, event) in events.iter().enumerate() {
            check_event(index, event.encoded_len())?;
        }
        let body = encode_body(events, expected);
        if body.len() > limits::BATCH_BYTES {
            return Err(invalid(InvalidBatch::TooLarge {
                bytes: body.len(),
                max: limits::BATCH_BYTES,
            }));
        }
        let permit = self
            .room(body.len() + count * limits::EVENT_OVERHEAD_BYTES)
            .await?;
        let (caller, ticket) = Ticket::new();
        let payload = Payload {
            body,
            events: count,
            callers: Callers::Batch(caller),
            permit,
        };
        self.send(Work::Batch { payload, numbering })?;
        Ok(ticket)
    }

    /// Waits until all earlier submissions are resolved. Their results are in their tickets.
    ///
    /// # Errors
    /// NOT_APPLIED when the client is closed.
    pub async fn flush(&self) -> Result<(), AppendError> {
        let (done, flushed) = oneshot::channel();
        self.send(Work::Flush(done))?;
        flushed.await.map_err(|_| closed())
    }

    /// Flushes, and releases the session, which this client can then open again.
    ///
    /// # Errors
    /// As [`Self::flush`].
    pub async fn close(self) -> Result<(), AppendError> {
        self.flush().await
    }

    async fn room(&self, bytes: usize) -> Result<OwnedSemaphorePermit, AppendError> {
        let bytes = u32::try_from(bytes).expect("a batch has at most a few MiB");
        Arc::clone(&self.buffer)
            .acquire_many_owned(bytes)
            .await
            .map_err(|_| closed())
    }

    fn send(&self, work: Work) -> Result<(), AppendError> {
        let sent = self.commands.send(Command::Work(self.id, work));
        sent.map_err(|_| closed())
    }
}

impl Drop for Producer {
    fn drop(&mut self) {
        // Sending fails only if the connection is gone, and then there is no session to close.
        let _ = self.send(Work::Close);
    }
}

fn closed() -> AppendError {
    AppendError::NotApplied {
        cause: Cause::Closed,
    }
}

fn invalid(fault: InvalidBatch) -> AppendError {
    AppendError::NotApplied {
        cause: Cause::Invalid(fault),
    }
}

fn check_count(events: usize) -> Result<(), AppendError> {
    match events {
        0 => Err(invalid(InvalidBatch::Empty)),
        1..=limits::BATCH_EVENTS => Ok(()),
        _ => Err(invalid(InvalidBatch::TooManyEvents {
            events,
            max: limits::BATCH_EVENTS,
        })),
    }
}

fn check_event(index: usize, bytes: usize) -> Result<(), AppendError> {
    if bytes > limits::EVENT_BYTES {
        return Err(invalid(InvalidBatch::EventTooLarge {
            index,
            bytes,
            max: limits::EVENT_BYTES,
        }));
    }
    Ok(())
}
