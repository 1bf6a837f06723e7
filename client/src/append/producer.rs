//! The producer, which submits the events of one session.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::try_join_all;
use huntlog_proto::v1;
use prost::Message;
use tokio::sync::{oneshot, watch};
use tonic::Code;

use super::appended::{Appended, Callers, EventAppended, Ticket};
use super::buffer::{Buffer, BufferPermit};
use super::connection::{Claim, Command, Commands};
use super::encoding::encode_body;
use super::sequencer::Numbering;
use super::session::{EncodedEvent, Owner, Payload, ProducerId, Work};
use crate::cluster::Cluster;
use crate::error::{AppendError, CallError, Cause, InvalidBatch};
use crate::limits;
use crate::options::SessionOptions;
use crate::routing::common_partition;
use crate::status::own_refusal;

/// A session opened by this client. Appends are sent in the order submitted, numbered,
/// pipelined, and retried until they are answered or their deadline passes; each is applied
/// at most once.
///
/// Each partition has its own session of a name, with its own order, epoch and sequences. A
/// *routing* producer sends each batch to the partition of its hunts, and opens the session there
/// with the first one. Once it is fenced in one partition, it stops in all of them. A *pinned*
/// producer sends everything to one partition, which refuses other partitions' hunts as NOT_HERE.
/// In a cluster with one partition, every producer is pinned. A routing producer asks a node for the
/// partition of a hunt whose id is not ASCII, so its first append to that hunt can wait for a second.
///
/// After a producer is dropped, its submissions are completed in the background.
#[derive(Debug)]
pub struct Producer {
    shared: Arc<Shared>,
    pin: Option<u32>,
    /// The response to the first opening of the session in the pinned partition.
    opened: v1::OpenSessionResponse,
}

/// The state that a producer shares with the pinned producers derived from it.
#[derive(Debug)]
struct Shared {
    cluster: Arc<Cluster>,
    id: ProducerId,
    name: Arc<str>,
    partitions: u32,
    commands: Commands,
    buffer: Arc<Buffer>,
}

impl Producer {
    /// Claims the session's name, and opens the session if it has a `pin`.
    pub(crate) async fn start(
        cluster: Arc<Cluster>,
        name: Arc<str>,
        options: SessionOptions,
        pin: Option<u32>,
        partitions: u32,
        commands: Commands,
        buffer: Arc<Buffer>,
    ) -> Result<Self, CallError> {
        let opens_all = options.open_all_partitions;
        let owner = Owner {
            name: Arc::clone(&name),
            options,
            fenced: watch::Sender::new(false),
        };
        let producer = Self {
            shared: Arc::new(Shared {
                id: cluster.next_producer(),
                cluster,
                name,
                partitions,
                commands,
                buffer,
            }),
            pin,
            opened: v1::OpenSessionResponse::default(),
        };
        let claim = producer.claim();
        let claimed = producer
            .ask(|reply| Command::Claim {
                claim,
                owner,
                reply,
            })
            .await;
        claimed.ok_or(CallError::Closed)??;
        match pin {
            Some(partition) => producer.at(partition).await,
            None if opens_all => {
                try_join_all((0..partitions).map(|partition| producer.at(partition))).await?;
                Ok(producer)
            }
            None => Ok(producer),
        }
    }

    /// Returns a producer that is pinned to `partition`, and opens the session there unless this
    /// producer has done so. Both share that session, and hold its name until both are dropped.
    ///
    /// # Errors
    /// UNKNOWN_PARTITION; FENCED if the session is yet to be opened there, and is fenced
    /// elsewhere; INVALID if this producer is pinned to another partition; no answer in time.
    pub async fn at(&self, partition: u32) -> Result<Self, CallError> {
        // An unknown partition passes this check, so that the node refuses it with its own error.
        if let Some(pin) = self
            .pin
            .filter(|pin| *pin != partition && partition < self.shared.partitions)
        {
            let message = format!("the producer is pinned to partition {pin}, not to {partition}");
            let refusal = own_refusal(Code::InvalidArgument, v1::ErrorReason::Invalid, message);
            return Err(CallError::Refused(refusal.into()));
        }
        let id = self.claim().session(partition);
        let opened = self.ask(|reply| Command::Work(id, Work::Open(reply))).await;
        Ok(Self {
            shared: Arc::clone(&self.shared),
            pin: Some(partition),
            opened: opened.ok_or(CallError::Closed)??,
        })
    }

    /// Returns the session's name.
    #[must_use]
    pub fn session(&self) -> &str {
        &self.shared.name
    }

    /// Returns the last sequence that the cluster had applied for this session when it was
    /// opened; 0 for a new session. A program that stores its unacknowledged batches on
    /// disk needs this after a crash: batches up to this sequence were applied, and the
    /// program submits the others again with [`Self::append_at`]. Always 0 for a routing producer.
    #[must_use]
    pub fn last_sequence(&self) -> u64 {
        self.opened.last_sequence
    }

    /// Returns whether the session was unknown to the cluster when it was opened: it is
    /// new, or has been forgotten. Always false for a routing producer.
    #[must_use]
    pub fn is_fresh(&self) -> bool {
        self.opened.fresh
    }

    /// Returns the epoch under which the session was opened; 0 for a routing producer.
    #[must_use]
    pub fn epoch(&self) -> u64 {
        self.opened.epoch
    }

    /// Submits one event, which shares a batch with others submitted at about the same
    /// time. Waits only while the client's buffer is full, or to [locate](crate::Client::locate) a
    /// new hunt whose id is not ASCII.
    ///
    /// # Errors
    /// NOT_APPLIED when the event is too large or the client is closed.
    pub async fn append(&self, event: v1::Event) -> Result<Ticket<EventAppended>, AppendError> {
        let bytes = event.encoded_len();
        check_event(0, bytes)?;
        let (cluster, partitions) = (&self.shared.cluster, self.shared.partitions);
        let partition = match self.pin {
            Some(partition) => partition,
            None => cluster.locate(&event.hunt, partitions).await,
        };
        let permit = self
            .room(partition, bytes + limits::EVENT_OVERHEAD_BYTES)
            .await;
        let (caller, ticket) = Ticket::new();
        let body = encode_body(vec![event], Vec::new(), Vec::new());
        self.send(
            partition,
            Work::Event(EncodedEvent {
                body,
                caller,
                permit,
            }),
        )?;
        Ok(ticket)
    }

    /// Submits events atomically: they are logged together, in this order, or not at all.
    /// Waits only as [`Self::append`] does.
    ///
    /// # Errors
    /// NOT_APPLIED when the batch is empty or too large, when a routing producer finds its hunts in
    /// several partitions (SPANS_PARTITIONS), or when the client is closed.
    pub async fn append_batch(
        &self,
        events: Vec<v1::Event>,
    ) -> Result<Ticket<Appended>, AppendError> {
        self.submit(Numbering::Next, events, Vec::new(), Vec::new())
            .await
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
        self.submit(Numbering::Next, events, expected, Vec::new())
            .await
    }

    /// Submits events as [`Self::append_batch_expecting`] does, together with the acknowledgements
    /// of a group's deliveries. A [`Worker`](crate::Worker) does this for its handlers. The session's
    /// name must be `group/GROUP/NAME`. If any delivery is void, the whole batch is refused as
    /// ACK_STALE.
    ///
    /// # Errors
    /// As [`Self::append_batch`].
    pub async fn append_acknowledging(
        &self,
        events: Vec<v1::Event>,
        expected: Vec<v1::ExpectedRevision>,
        acks: Vec<v1::Receipt>,
    ) -> Result<Ticket<Appended>, AppendError> {
        self.submit(Numbering::Next, events, expected, acks).await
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
    /// As [`Self::append_batch`], and when the producer is not pinned. A wrong sequence is
    /// reported through the ticket.
    pub async fn append_at(
        &self,
        sequence: u64,
        events: Vec<v1::Event>,
        expected: Vec<v1::ExpectedRevision>,
    ) -> Result<Ticket<Appended>, AppendError> {
        self.submit(Numbering::At(sequence), events, expected, Vec::new())
            .await
    }

    async fn submit(
        &self,
        numbering: Numbering,
        events: Vec<v1::Event>,
        expected: Vec<v1::ExpectedRevision>,
        acks: Vec<v1::Receipt>,
    ) -> Result<Ticket<Appended>, AppendError> {
        let count = events.len();
        check_count(count)?;
        for (index, event) in events.iter().enumerate() {
            check_event(index, event.encoded_len())?;
        }
        let partition = match (self.pin, numbering) {
            (Some(partition), _) => partition,
            (None, Numbering::At(_)) => return Err(invalid(InvalidBatch::NotPinned)),
            (None, Numbering::Next) => {
                let mut hunts = Vec::from_iter(events.iter().map(|event| &event.hunt));
                hunts.extend(expected.iter().map(|expected| &expected.hunt));
                let advice = "nothing was sent: send one batch for each partition";
                common_partition(&self.shared.cluster, hunts, self.shared.partitions, advice)
                    .await
                    .map_err(|refusal| AppendError::NotApplied {
                        cause: Cause::Refused(refusal),
                    })?
            }
        };
        let body = encode_body(events, expected, acks);
        if body.len() > limits::BATCH_BYTES {
            return Err(invalid(InvalidBatch::TooLarge {
                bytes: body.len(),
                max: limits::BATCH_BYTES,
            }));
        }
        if planted!(UnknownSentElsewhere) && self.pin.is_none() {
            let ticket = self.send_batch(partition, body.clone(), count, numbering);
            let (answer, next) = (
                ticket.await?.await,
                (partition + 1) % self.shared.partitions,
            );
            return match answer {
                Err(AppendError::Unknown { .. }) => {
                    self.send_batch(next, body, count, numbering).await
                }
                answer => Ok(Ticket::resolved(answer)),
            };
        }
        self.send_batch(partition, body, count, numbering).await
    }

    async fn send_batch(
        &self,
        partition: u32,
        body: Bytes,
        events: usize,
        numbering: Numbering,
    ) -> Result<Ticket<Appended>, AppendError> {
        let permit = self
            .room(
                partition,
                body.len() + events * limits::EVENT_OVERHEAD_BYTES,
            )
            .await;
        let (caller, ticket) = Ticket::new();
        let payload = Payload {
            body,
            events,
            callers: Callers::Batch(caller),
            permit,
        };
        self.send(partition, Work::Batch { payload, numbering })?;
        Ok(ticket)
    }

    /// Waits until all earlier submissions are resolved. Their results are in their tickets.
    ///
    /// # Errors
    /// NOT_APPLIED when the client is closed.
    pub async fn flush(&self) -> Result<(), AppendError> {
        let flushes = self.ask(|reply| Command::Flush(self.claim(), reply)).await;
        for flushed in flushes.ok_or_else(closed)? {
            flushed.await.map_err(|_| closed())?;
        }
        Ok(())
    }

    /// Flushes, and releases the session, which this client can then open again.
    ///
    /// # Errors
    /// As [`Self::flush`].
    pub async fn close(self) -> Result<(), AppendError> {
        self.flush().await
    }

    async fn room(&self, partition: u32, bytes: usize) -> BufferPermit {
        let partition = (self.shared.partitions > 1).then_some(partition);
        self.shared.buffer.reserve(partition, bytes).await
    }

    fn claim(&self) -> Claim {
        Claim {
            producer: self.shared.id,
            pin: self.pin,
        }
    }

    /// Sends a command, and returns its reply; `None` if the client is closed.
    async fn ask<T>(&self, command: impl FnOnce(oneshot::Sender<T>) -> Command) -> Option<T> {
        let (reply, replied) = oneshot::channel();
        self.shared.commands.send(command(reply)).ok()?;
        replied.await.ok()
    }

    fn send(&self, partition: u32, work: Work) -> Result<(), AppendError> {
        let sent = self
            .shared
            .commands
            .send(Command::Work(self.claim().session(partition), work));
        sent.map_err(|_| closed())
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        // Sending fails only if the connection is gone, and then there is no session to close.
        let _ = self.commands.send(Command::Close(self.id));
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
