//! Reading of the log for one client: first the history, then events as they are applied,
//! in messages of bounded size.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use huntlog_access::Identity;
use huntlog_machine::DecodeError;
use huntlog_machine::committed::CommittedEvent;
use huntlog_proto::encoded::{Events, Page, PageHead};
use huntlog_raft::PartitionId;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use crate::admission::{MessageBudget, PageQueue, Stopped, shrink};
use crate::errors::ApiError;
use crate::limits;
use crate::partition::{AppliedMark, EventReader, Flow, Partition, ReadEventsError};
use crate::wire::Visibility;

/// The reason why a page queue was interrupted.
#[derive(Debug, derive_more::From)]
pub(super) enum Interruption {
    /// The client went away, or it stalled and has been told so.
    Stopped(Stopped),
    /// The log could not be read, or the stream may not go on.
    Failed(ApiError),
}

impl From<ReadEventsError> for Interruption {
    fn from(error: ReadEventsError) -> Self {
        Self::Failed(error.into())
    }
}

/// The events of a page that is being filled.
struct PageInProgress {
    partition: PartitionId,
    events: Events,
    /// The number of events that the client still wants.
    wanted: u64,
    damage: Option<(u64, DecodeError)>,
}

impl PageInProgress {
    fn add(
        &mut self,
        visibility: Visibility<'_>,
        log_index: u64,
        committed: &CommittedEvent<'_>,
    ) -> Flow {
        match visibility.add_committed(self.partition, log_index, committed, &mut self.events) {
            Ok(added) => self.wanted -= added,
            Err(source) => self.damage = Some((log_index, source)),
        }
        if self.is_full() || self.damage.is_some() {
            Flow::Full
        } else {
            Flow::More
        }
    }

    fn is_full(&self) -> bool {
        self.events.size_bytes() >= limits::READ_MESSAGE_BYTES_TARGET || self.wanted == 0
    }
}

/// A sender that reads events and delivers them in pages.
pub(super) struct PageSender {
    identity: Arc<Identity>,
    reader: EventReader,
    page_queue: PageQueue,
    /// The fields that are the same in every page: all but the events and the next offset.
    head: PageHead,
    budget: MessageBudget,
    batch: PageInProgress,
    permit: Option<OwnedSemaphorePermit>,
    /// The time at which the last message was sent; initially, the time at which the stream
    /// started.
    last_sent: Instant,
    /// Whether a message has told the client the offset to resume from.
    announced: bool,
}

impl PageSender {
    /// Creates a sender that passes the events of `reader` that `identity` sees to `page_queue`.
    /// It sends at most `max_events`; 0 means no limit. Messages in progress count against
    /// `budget`.
    pub(super) fn new(
        identity: Arc<Identity>,
        reader: EventReader,
        page_queue: PageQueue,
        max_events: u64,
        budget: MessageBudget,
        head: PageHead,
    ) -> Self {
        Self {
            identity,
            reader,
            page_queue,
            budget,
            batch: PageInProgress {
                partition: PartitionId(head.partition),
                events: Events::default(),
                wanted: if max_events == 0 {
                    u64::MAX
                } else {
                    max_events
                },
                damage: None,
            },
            head,
            permit: None,
            last_sent: Instant::now(),
            announced: false,
        }
    }

    /// Sends everything up to `end`. The last message gives the offset to resume from, even
    /// if it has no events.
    pub(super) async fn read_to(&mut self, end: AppliedMark) -> Result<(), Interruption> {
        loop {
            let reached = self.chunk(end).await?;
            let done = reached || self.batch.wanted == 0;
            if done || self.batch.is_full() || self.is_progress_due() {
                self.flush().await?;
            }
            if done {
                return Ok(());
            }
        }
    }

    /// Sends all applied events, then new ones as they are applied, until the client goes
    /// away. Fails once this node has not been current for too long: its progress messages would
    /// otherwise keep the client here while the log grows on the other nodes (I33).
    pub(super) async fn follow(&mut self, partition: &Partition) -> Result<(), Interruption> {
        let replica = partition.replica();
        let mut marks = replica.tail().watch();
        let position = replica.track_subscriber(self.reader.next_offset());
        loop {
            let end = *marks.borrow_and_update();
            loop {
                let reached = self.chunk(end).await?;
                let anything = !self.batch.events.is_empty();
                if self.batch.is_full() || (reached && anything) || self.is_progress_due() {
                    self.flush().await?;
                }
                position.store(self.reader.next_offset(), Ordering::Relaxed);
                if reached {
                    break;
                }
            }
            // The current page is empty, so release its memory reservation while waiting.
            self.permit = None;
            if !self.announced {
                self.flush().await?;
            }
            let progress_due = self.last_sent + limits::SUBSCRIBE_PROGRESS_INTERVAL;
            tokio::select! {
                changed = marks.changed() => changed.map_err(|_| Interruption::Failed(ApiError::Stopping))?,
                () = tokio::time::sleep_until(progress_due) => {
                    // Sent before an error too, since a client's timeout for finding another node
                    // counts from the last message.
                    self.flush().await?;
                    if partition.lead().outdated_for() >= Some(limits::SUBSCRIBE_LEADERLESS_MAX)
                        && !planted!(SubscriptionOutlivesReplica)
                    {
                        return Err(Interruption::Failed(ApiError::NoLeader));
                    }
                }
            }
        }
    }

    /// Reads the next events into the current page. Returns whether `end` was reached.
    async fn chunk(&mut self, end: AppliedMark) -> Result<bool, Interruption> {
        if self.permit.is_none() {
            self.permit = Some(self.budget.reserve(&self.page_queue).await?);
        }
        let visibility = Visibility::of(&self.identity);
        // The view is taken after `end`, so it has applied every event that is read.
        let view = visibility.is_public().then(|| self.reader.view());
        let (batch, visibility) = (&mut self.batch, visibility.within(view.as_ref()));
        let reached = self
            .reader
            .next_chunk(end, |index, event| batch.add(visibility, index, event))
            .await?;
        if let Some((index, source)) = self.batch.damage.take() {
            return Err(ReadEventsError::Decode { index, source }.into());
        }
        if !reached {
            // Yield, since a filter that matches few events can keep this loop busy for
            // long.
            tokio::task::yield_now().await;
        }
        Ok(reached)
    }

    /// Sends the current page. Even an empty page carries the offset to resume from.
    async fn flush(&mut self) -> Result<(), Interruption> {
        let bytes = self.batch.events.size_bytes();
        let permit = self.permit.take().map(|permit| shrink(permit, bytes));
        let page = Page {
            head: PageHead {
                next_offset: self.reader.next_offset(),
                ..self.head.clone()
            },
            events: self.batch.events.take(),
        };
        self.page_queue.send(page, bytes, permit).await?;
        self.last_sent = Instant::now();
        self.announced = true;
        Ok(())
    }

    fn is_progress_due(&self) -> bool {
        self.last_sent.elapsed() >= limits::SUBSCRIBE_PROGRESS_INTERVAL
    }
}
