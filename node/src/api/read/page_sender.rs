//! Reading of the log for one client: first the history, then events as they are applied,
//! in messages of bounded size.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::FutureExt as _;
use huntlog_access::Identity;
use huntlog_machine::committed::{CommittedEvent, Filter};
use huntlog_machine::{DecodeError, View};
use huntlog_proto::encoded::{Events, Page, PageHead};
use huntlog_raft::PartitionId;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, timeout, timeout_at};

use super::public_cursor::PublicCursor;
use crate::admission::{MessageBudget, PageQueue, PageQueueWatch, Stopped, shrink};
use crate::errors::ApiError;
use crate::limits;
use crate::partition::{AppliedMark, EventReader, Flow, Partition, ReadEventsError, Step};
use crate::wire::Visibility;

/// The reason why a page queue was interrupted.
#[derive(Debug, derive_more::From)]
pub(in crate::api) enum Interruption {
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
    /// The types and effects that the client has asked for. The reader may select others too.
    topics: Filter,
    /// The log's time before which events are left out.
    from_ms: u64,
    /// The end of a read, which can be inside the last entry that the reader passes.
    until_offset: u64,
    events: Events,
    /// The number of events that the client still wants.
    wanted: u64,
    /// The position of a reader of the public view.
    public: Option<PublicCursor>,
    /// Whether the last event has passed a freeze. That ends the page, so that the cursors of the other
    /// events need not list the freeze.
    has_passed_freeze: bool,
    damage: Option<(u64, DecodeError)>,
}

impl PageInProgress {
    fn add(
        &mut self,
        visibility: Visibility<'_>,
        log_index: u64,
        committed: &CommittedEvent<'_>,
    ) -> Flow {
        let is_within = committed.time_ms >= self.from_ms && committed.offset < self.until_offset;
        if !is_within || !self.topics.matches(committed) {
            return Flow::More;
        }
        match visibility.add_committed(self.partition, log_index, committed, &mut self.events) {
            Ok(added) => {
                self.wanted -= added;
                if let Some(cursor) = self.public.as_mut().filter(|_| added > 0) {
                    self.has_passed_freeze = cursor.note_delivered(committed.offset);
                }
            }
            Err(source) => self.damage = Some((log_index, source)),
        }
        if self.is_full() || self.damage.is_some() {
            crossed!(READ_MESSAGE_BYTES_TARGET if self.is_large());
            Flow::Full
        } else {
            Flow::More
        }
    }

    fn is_full(&self) -> bool {
        self.is_large() || self.wanted == 0 || self.has_passed_freeze
    }

    fn is_large(&self) -> bool {
        self.events.size_bytes() >= threshold!(READ_MESSAGE_BYTES_TARGET)
    }
}

/// A sender that reads events and delivers them in pages.
pub(super) struct PageSender {
    identity: Arc<Identity>,
    reader: EventReader,
    page_queue: PageQueue,
    /// The fields that are the same in every page: all but the events and the position. Only the page
    /// that reaches the end gets the revision.
    head: PageHead,
    budget: MessageBudget,
    batch: PageInProgress,
    permit: Option<OwnedSemaphorePermit>,
    /// The time at which the last message was sent; initially, the time at which the stream
    /// started.
    last_sent: Instant,
    pages_sent: u64,
}

impl PageSender {
    /// Creates a sender that passes the events of `reader` that `identity` sees to `page_queue`.
    /// Messages in progress count against `budget`.
    pub(super) fn new(
        identity: Arc<Identity>,
        reader: EventReader,
        wanted: Filter,
        page_queue: PageQueue,
        budget: MessageBudget,
        head: PageHead,
    ) -> Self {
        // The progress of an indexed read would show where a player's hidden events are.
        let is_public = Visibility::of(&identity).is_public();
        let public =
            is_public.then(|| PublicCursor::new(identity.clone(), &wanted, reader.next_offset()));
        Self {
            identity,
            reader: if is_public {
                reader
            } else {
                reader.with_player_index()
            },
            page_queue,
            budget,
            batch: PageInProgress {
                partition: PartitionId(head.partition),
                topics: Filter {
                    types: wanted.types,
                    effects: wanted.effects,
                    custom_types: wanted.custom_types,
                    ..Filter::default()
                },
                from_ms: 0,
                until_offset: u64::MAX,
                events: Events::default(),
                wanted: u64::MAX,
                has_passed_freeze: false,
                public,
                damage: None,
            },
            head,
            permit: None,
            last_sent: Instant::now(),
            pages_sent: 0,
        }
    }

    /// Sends everything up to `end`. The last message gives the offset to resume from, even
    /// if it has no events.
    pub(super) async fn read_to(&mut self, end: AppliedMark) -> Result<(), Interruption> {
        self.batch.until_offset = end.end_offset.max(self.reader.next_offset());
        let mut step = Step::Short;
        while !self.chunk(end, step).await? && self.batch.wanted > 0 {
            self.reveal_offset();
            self.end_step(false).await?;
            step = Step::Long;
        }
        self.reveal_offset();
        self.flush().await
    }

    pub(super) fn watch(&self) -> PageQueueWatch {
        self.page_queue.watch()
    }

    /// Sends at most `max_events`; 0 means no limit.
    pub(super) fn limit_to(&mut self, max_events: u64) {
        if max_events > 0 {
            self.batch.wanted = max_events;
        }
    }

    /// Leaves out the events before a time, which may still be to come.
    pub(super) fn skip_before(&mut self, time_ms: u64) {
        self.batch.from_ms = time_ms;
    }

    /// Declares that the stream continues an earlier one, which has `passed` these freezes or more.
    pub(super) fn resume(&mut self, passed: &[u64]) {
        if let Some(cursor) = &mut self.batch.public {
            cursor.resume(passed);
        }
    }

    /// Sends all applied events, then new ones as they are applied, until the client goes
    /// away. Fails once this node has not been current for too long: its progress messages would
    /// otherwise keep the client here while the log grows on the other nodes (I33).
    pub(super) async fn follow(&mut self, partition: &Partition) -> Result<(), Interruption> {
        let replica = partition.replica();
        self.reader.subscribe();
        let position = replica.track_subscriber(self.reader.next_offset());
        let (mut end, mut is_idle) = (replica.tail().mark(), false);
        loop {
            let (mut step, mut reached) = (Step::Short, false);
            let sent_before = self.pages_sent;
            while !reached {
                reached = self.chunk(end, step).await?;
                position.store(self.reader.next_offset(), Ordering::Relaxed);
                // Before the end of the log, the reader's offset can be just after a hidden event.
                if reached && (is_idle || self.pages_sent == 0 || self.is_progress_due()) {
                    self.reveal_offset();
                }
                self.end_step(reached).await?;
                step = Step::Long;
            }
            // Progress is sent before an error too, since a client's timeout for finding another
            // node counts from the last message.
            if self.pages_sent == 0 || is_idle && self.pages_sent == sent_before {
                self.flush().await?;
            }
            if is_idle
                && partition.lead().outdated_for() >= Some(limits::SUBSCRIBE_LEADERLESS_MAX)
                && !planted!(SubscriptionOutlivesReplica)
            {
                return Err(Interruption::Failed(ApiError::NoLeader));
            }
            // A subscriber that sleeps through the events of others does not lag.
            position.store(u64::MAX, Ordering::Relaxed);
            let progress_due = replica.progress_due(self.last_sent);
            is_idle = timeout_at(progress_due, self.reader.wait_for_match())
                .await
                .is_err();
            // A late progress message makes the libraries look for another leader.
            if is_idle && partition.lead().has_just_lost_contact() {
                let delay = limits::SUBSCRIBE_PROGRESS_INTERVAL / 2;
                is_idle = timeout(delay, self.reader.wait_for_match()).await.is_err();
            }
            end = self.reader.subscribed_end();
        }
    }

    /// Reads the next events into the current page. Returns whether `end` was reached.
    async fn chunk(&mut self, end: AppliedMark, step: Step) -> Result<bool, Interruption> {
        if self
            .batch
            .public
            .as_ref()
            .is_some_and(PublicCursor::has_freezes)
        {
            self.rewind_after_thaw(&self.reader.view()).await?;
        }
        if self.reader.skip_to_end(end) {
            return Ok(true);
        }
        let _scanning = match step {
            _ if self.permit.is_some() => None,
            Step::Short => {
                self.permit = Some(self.budget.reserve(&self.page_queue).await?);
                None
            }
            Step::Long => Some(self.queue_for_scan().await?),
        };
        // The view is taken after `end`, so it has applied every event that is read.
        let view = self.batch.public.is_some().then(|| self.reader.view());
        if let Some(view) = &view {
            self.rewind_after_thaw(view).await?;
        }
        let (batch, visibility) = (&mut self.batch, Visibility::of(&self.identity));
        let reached = self
            .reader
            .next_chunk(end, step, |index, event| {
                batch.add(visibility.within(view.as_ref()), index, event)
            })
            .await?;
        if let Some((index, source)) = self.batch.damage.take() {
            return Err(ReadEventsError::Decode { index, source }.into());
        }
        Ok(reached)
    }

    async fn rewind_after_thaw(&mut self, view: &View) -> Result<(), Interruption> {
        let Some(cursor) = &mut self.batch.public else {
            return Ok(());
        };
        match cursor.take_thaw(view) {
            Ok(false) => Ok(()),
            Ok(true) => Ok(self.reader.rewind(cursor.offset()).await?),
            Err(missed) => {
                // The open page can have events from before the offset that the error names.
                self.flush().await?;
                Err(missed.into())
            }
        }
    }

    /// Waits for a place among the scans, and for room for a page. Reports progress meanwhile, or
    /// the client would give up its place in the queue.
    async fn queue_for_scan(&mut self) -> Result<OwnedSemaphorePermit, Interruption> {
        let (budget, page_queue) = (self.budget.clone(), self.page_queue.clone());
        let mut reserving = pin!(budget.reserve_for_scan(&page_queue));
        loop {
            if let Ok(reserved) = timeout(limits::SUBSCRIBE_PROGRESS_INTERVAL, &mut reserving).await
            {
                let (scanning, room) = reserved?;
                self.permit = Some(room);
                return Ok(scanning);
            }
            if page_queue.emptied().now_or_never().is_some() {
                self.flush().await?;
            }
        }
    }

    /// Ends a step of the read. Sends the page if it has events, and frees its reserved room if not.
    ///
    /// A public reader's page waits until it is full or the end is `reached`, because a page for
    /// each step would show how many hidden events match. Any page is sent when progress is due.
    async fn end_step(&mut self, reached: bool) -> Result<(), Interruption> {
        let may_end = reached || self.batch.is_full() || self.batch.public.is_none();
        if may_end && !self.batch.events.is_empty() || self.is_progress_due() {
            self.flush().await?;
        }
        if self.batch.events.is_empty() {
            self.permit = None;
        }
        Ok(())
    }

    /// Sends the current page. Even an empty page carries the offset to resume from.
    async fn flush(&mut self) -> Result<(), Interruption> {
        self.batch.has_passed_freeze = false;
        let bytes = self.batch.events.size_bytes();
        let permit = self.permit.take().map(|permit| shrink(permit, bytes));
        let public = self.batch.public.as_ref();
        let is_at_end = self.next_offset() == self.head.end_offset;
        let revision = self.head.revision;
        let page = Page {
            head: PageHead {
                revision: revision.filter(|_| is_at_end || planted!(RevisionAheadOfRead)),
                next_offset: public.map_or(self.next_offset(), PublicCursor::offset),
                passed_freezes: public.map(PublicCursor::passed_freezes).unwrap_or_default(),
                ..self.head.clone()
            },
            events: self.batch.events.take(),
        };
        self.page_queue.send(page, bytes, permit).await?;
        self.last_sent = Instant::now();
        self.pages_sent += 1;
        Ok(())
    }

    fn reveal_offset(&mut self) {
        let offset = self.next_offset();
        if let Some(cursor) = &mut self.batch.public {
            cursor.advance(&self.reader.view(), offset);
        }
    }

    fn next_offset(&self) -> u64 {
        self.reader.next_offset().min(self.batch.until_offset)
    }

    fn is_progress_due(&self) -> bool {
        self.last_sent.elapsed() >= limits::SUBSCRIBE_PROGRESS_INTERVAL
    }
}
