//! The producer, which submits the events of one session.

mod pool_probe;

use std::iter::once;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::try_join_all;
use huntlog_ids::pool_named_by;
use huntlog_proto::v1;
use prost::Message;
use tokio::sync::{RwLock, oneshot, watch};
use tonic::Code;

use super::appended::{Appended, Callers, EventAppended, Ticket};
use super::buffer::{Buffer, BufferPermit};
use super::conditions::Conditions;
use super::connection::{Claim, Command, Commands};
use super::keyed::unsent;
use super::sequencer::Numbering;
use super::session::{EncodedEvent, Owner, Payload, ProducerId, Work};
use crate::cluster::Cluster;
use crate::error::{AppendError, CallError, Cause, InvalidBatch};
use crate::limits;
use crate::options::SessionOptions;
use crate::status::own_refusal;

/// A session opened by this client. Appends are sent in the order submitted, numbered,
/// pipelined, and retried until they get a response or their deadline passes; each is applied
/// at most once.
///
/// Each partition has its own session of a name, with its own order, epoch and sequences. A
/// *routing* producer sends each batch to the partition of its hunts, and opens the session there
/// with the first one. Once it is fenced in one partition, it stops in all of them. A *pinned*
/// producer sends everything to one partition, which refuses other partitions' hunts as NOT_HERE.
/// A routing producer asks a node for the partition of a hunt whose id is not ASCII, so its first
/// append to that hunt can wait for a second. In a cluster that was formed with one partition, it
/// opens the session there at once, and has that session's sequence and epoch as if it were pinned,
/// except in the case that [`Client::session`](crate::Client::session) describes.
///
/// A routing producer finds pools that are added while it runs. A batch for `@name/...` is sent
/// alone while the client knows neither such a pool nor such a hunt: the next append to an id of that
/// form waits for its result, so that nothing overtakes it if it has to be sent to another partition.
///
/// After a producer is dropped, its submissions are completed in the background.
#[derive(Debug)]
pub struct Producer {
    shared: Arc<Shared>,
    pin: Option<u32>,
    /// The partition of `opened` and of fixed sequences: the pinned one, or the only original one.
    home: Option<u32>,
    /// The response to the first opening of the session in `home`.
    opened: v1::OpenSessionResponse,
}

/// The state that a producer shares with the pinned producers derived from it.
#[derive(Debug)]
struct Shared {
    cluster: Arc<Cluster>,
    id: ProducerId,
    name: Arc<str>,
    /// Locked for writing while a batch is in flight whose partition may be wrong.
    probing: Arc<RwLock<()>>,
    commands: Commands,
    buffer: Arc<Buffer>,
}

impl Producer {
    /// Claims the session's name, and opens the session if it has a `home`.
    pub(crate) async fn start(
        cluster: Arc<Cluster>,
        name: Arc<str>,
        options: SessionOptions,
        pin: Option<u32>,
        home: Option<u32>,
        commands: Commands,
        buffer: Arc<Buffer>,
    ) -> Result<Self, CallError> {
        let opens_all = options.open_all_partitions;
        let wait_timeout =
            limits::HOME_OPENING.min(options.timeout.unwrap_or(cluster.options.timeout) / 2);
        let owner = Owner {
            name: Arc::clone(&name),
            options,
            fenced: watch::Sender::new(false),
        };
        let mut producer = Self {
            shared: Arc::new(Shared {
                id: cluster.next_producer(),
                cluster,
                name,
                probing: Arc::default(),
                commands,
                buffer,
            }),
            pin,
            home,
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
        if let Some(home) = home {
            // An outage of `home` must not keep a routing producer from the pools.
            let pools_serve = async {
                tokio::time::sleep(wait_timeout).await;
                producer.shared.cluster.grown_beyond(1).await;
            };
            let opened = tokio::select! {
                biased;
                pinned = producer.at(home) => Some(pinned?.opened),
                () = pools_serve, if pin.is_none() && !opens_all => None,
            };
            match opened {
                Some(opened) => producer.opened = opened,
                // Fixed sequences are refused then, because the last sequence is unknown.
                None => producer.home = None,
            }
        }
        if opens_all && pin.is_none() {
            let partitions = 0..producer.shared.cluster.total();
            try_join_all(partitions.map(|partition| producer.at(partition))).await?;
        }
        Ok(producer)
    }

    /// Returns a producer that is pinned to `partition`, and opens the session there unless this
    /// producer has done so. Both share that session, and hold its name until both are dropped.
    ///
    /// # Errors
    /// UNKNOWN_PARTITION; FENCED if the session is yet to be opened there, and is fenced
    /// elsewhere; INVALID if this producer is pinned to another partition; no response in time.
    pub async fn at(&self, partition: u32) -> Result<Self, CallError> {
        // An unknown partition passes this check, so that the node refuses it with its own error.
        if let Some(pin) = self
            .pin
            .filter(|pin| *pin != partition && partition < self.shared.cluster.total())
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
            home: Some(partition),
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
    /// program submits the others again with [`Self::append_at`].
    ///
    /// Rely on it only with a pinned producer. With several original partitions, a routing producer
    /// returns 0, whatever was applied.
    #[must_use]
    pub fn last_sequence(&self) -> u64 {
        self.opened.last_sequence
    }

    /// Returns whether the session was unknown to the cluster when it was opened: it is
    /// new, or has been forgotten. False for a routing producer with several original partitions.
    #[must_use]
    pub fn is_fresh(&self) -> bool {
        self.opened.fresh
    }

    /// Returns the number of events up to [`Self::last_sequence`] that were not accepted. The cluster
    /// counts them for a session with a [fingerprint](SessionOptions::fingerprint), unless that has
    /// batches from before feature level 14.
    #[must_use]
    pub fn rejected_before(&self) -> Option<u32> {
        self.opened.rejected
    }

    /// Returns the epoch of the session's opening; 0 for a routing producer with several original partitions.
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
        let checked = self.shared.cluster.check_nodes_understand(&event).await;
        checked.map_err(unsent)?;
        let partition = match self.fixed_partition(once(&event.hunt)) {
            Some(partition) => partition,
            None => {
                if let Some(turn) = self.turn_to_probe(once(&event.hunt)).await {
                    let (caller, ticket) = Ticket::new();
                    let callers = Callers::Events(vec![caller]);
                    Box::pin(self.probe(turn, plain_batch(vec![event]), callers)).await?;
                    return Ok(ticket);
                }
                self.shared.cluster.locate(&event.hunt).await
            }
        };
        let permit = self
            .room(partition, bytes + limits::EVENT_OVERHEAD_BYTES)
            .await;
        let (caller, ticket) = Ticket::new();
        let body = plain_batch(vec![event]).encode_to_vec().into();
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

    /// Submits events as one batch: they are logged together, in this order, or not at all. The rules
    /// judge each of them separately. Waits only as [`Self::append`] does.
    ///
    /// # Errors
    /// NOT_APPLIED when the batch is empty or too large, when a routing producer finds its hunts in
    /// several partitions (SPANS_PARTITIONS), or when the client is closed.
    pub async fn append_batch(
        &self,
        events: Vec<v1::Event>,
    ) -> Result<Ticket<Appended>, AppendError> {
        self.submit(Numbering::Next, plain_batch(events)).await
    }

    /// Submits events as [`Self::append_batch`] does, on `conditions` such as expected revisions. If
    /// one does not hold, the ticket has NOT_APPLIED, with REVISION_MISMATCH or BATCH_REJECTED.
    ///
    /// # Errors
    /// As [`Self::append_batch`].
    pub async fn append_batch_expecting(
        &self,
        events: Vec<v1::Event>,
        conditions: impl Into<Conditions>,
    ) -> Result<Ticket<Appended>, AppendError> {
        let batch = conditions.into().into_batch(events);
        self.submit(Numbering::Next, batch).await
    }

    /// Submits events as [`Self::append_batch_expecting`] does, together with the acknowledgements
    /// of a group's deliveries. A [`Worker`](crate::Worker) does this for its handlers. The session's
    /// name must be `group/GROUP/NAME`. If any delivery is stale, the whole batch is refused as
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
        let batch = v1::Batch {
            acks,
            ..Conditions::from(expected).into_batch(events)
        };
        self.submit(Numbering::Next, batch).await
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
        conditions: impl Into<Conditions>,
    ) -> Result<Ticket<Appended>, AppendError> {
        let batch = conditions.into().into_batch(events);
        self.submit(Numbering::At(sequence), batch).await
    }

    /// Submits a `batch` that has no session, epoch and sequence yet.
    async fn submit(
        &self,
        numbering: Numbering,
        batch: v1::Batch,
    ) -> Result<Ticket<Appended>, AppendError> {
        let count = batch.events.len();
        check_events(&batch.events)?;
        let checked = self.shared.cluster.check_nodes_understand(&batch).await;
        checked.map_err(unsent)?;
        let hunts = || hunts_of(&batch);
        let partition = match (self.fixed_partition(hunts()), numbering) {
            (_, Numbering::At(_)) => self.home.ok_or_else(|| invalid(InvalidBatch::NotPinned))?,
            (Some(partition), _) => partition,
            (None, Numbering::Next) => {
                let turn = self.turn_to_probe(hunts()).await;
                if let Some(turn) = turn {
                    let (caller, ticket) = Ticket::new();
                    let callers = Callers::Batch(caller);
                    Box::pin(self.probe(turn, batch, callers)).await?;
                    return Ok(ticket);
                }
                self.route(hunts().collect()).await?
            }
        };
        let body = checked_body(batch)?;
        if planted!(UnknownSentElsewhere) && self.home.is_none() {
            return self.planted_send_elsewhere(partition, body, count).await;
        }
        self.send_batch(partition, body, count, numbering).await
    }

    /// Returns the partition of `hunts`, if they need no routing.
    fn fixed_partition<'a>(&self, mut hunts: impl Iterator<Item = &'a String>) -> Option<u32> {
        let home = self.home?;
        (self.pin.is_some() || hunts.all(|hunt| pool_named_by(hunt).is_none())).then_some(home)
    }

    async fn route(&self, hunts: Vec<&String>) -> Result<u32, AppendError> {
        let advice = "nothing was sent: send one batch for each partition";
        let common = self.shared.cluster.common_partition(hunts, advice).await;
        common.map_err(CallError::Refused).map_err(unsent)
    }

    async fn send_batch(
        &self,
        partition: u32,
        body: Bytes,
        events: usize,
        numbering: Numbering,
    ) -> Result<Ticket<Appended>, AppendError> {
        let bytes = body.len() + events * limits::EVENT_OVERHEAD_BYTES;
        let permit = self.room(partition, bytes).await;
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
        drop(self.shared.probing.read().await);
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
        let partition = self.shared.cluster.is_partitioned().then_some(partition);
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
        let command = Command::Work(self.claim().session(partition), work);
        self.shared.commands.send(command).map_err(|_| closed())
    }

    async fn planted_send_elsewhere(
        &self,
        partition: u32,
        body: Bytes,
        count: usize,
    ) -> Result<Ticket<Appended>, AppendError> {
        let send = |partition| self.send_batch(partition, body.clone(), count, Numbering::Next);
        match send(partition).await?.await {
            Err(AppendError::Unknown { .. }) => {
                send((partition + 1) % self.shared.cluster.total()).await
            }
            response => Ok(Ticket::resolved(response)),
        }
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        // Sending fails only if the connection is gone, and then there is no session to close.
        let _ = self.commands.send(Command::Close(self.id));
    }
}

fn plain_batch(events: Vec<v1::Event>) -> v1::Batch {
    Conditions::default().into_batch(events)
}

/// Returns the hunts of a batch, those of its events first.
fn hunts_of(batch: &v1::Batch) -> impl Iterator<Item = &String> + Clone {
    let expected = batch.expected_revisions.iter().map(|it| &it.hunt);
    batch.events.iter().map(|event| &event.hunt).chain(expected)
}

/// Encodes the part of a batch that does not depend on its sequence.
fn checked_body(batch: v1::Batch) -> Result<Bytes, AppendError> {
    let body = Bytes::from(batch.encode_to_vec());
    check_batch_bytes(body.len()).map(|()| body)
}

pub(super) fn check_batch_bytes(bytes: usize) -> Result<(), AppendError> {
    let max = limits::BATCH_BYTES;
    if bytes > max {
        return Err(invalid(InvalidBatch::TooLarge { bytes, max }));
    }
    Ok(())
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

pub(super) fn check_events(events: &[v1::Event]) -> Result<(), AppendError> {
    let mut sizes = events.iter().map(Message::encoded_len).enumerate();
    match events.len() {
        0 => Err(invalid(InvalidBatch::Empty)),
        1..=limits::BATCH_EVENTS => sizes.try_for_each(|(index, bytes)| check_event(index, bytes)),
        events => Err(invalid(InvalidBatch::TooManyEvents {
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
