//! Subscriptions to the log, from any available node.

use std::collections::VecDeque;

use huntlog_proto::v1;
use huntlog_proto::v1::CommittedEvent;
use prost_types::Timestamp;

use super::cursor::Cursor;
use super::pages::{Page, Pages};
use super::reader::is_filter;
use crate::error::CallError;
use crate::limits;

/// The start of a subscription.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// The event at this offset.
    Offset(u64),
    /// The first event committed after a node has accepted the subscription. The node has
    /// accepted it by the time [`Subscription::next_page`] first returns a page.
    End,
    /// The first event committed at this time of the log or later.
    Time(Timestamp),
}

/// A subscription in progress. It never ends by itself.
#[derive(Debug)]
pub struct Subscription {
    pages: Pages<v1::SubscribeResponse>,
    filter: Option<v1::Filter>,
    /// The position in the log. Without [`Start::Offset`], it is `None` until a node has reported
    /// where the subscription begins.
    cursor: Option<Cursor>,
    /// Sent with every request, since the time can still be to come.
    from_time: Option<Timestamp>,
    /// The partition of the pages so far.
    partition: Option<u32>,
    /// From the last page. With them, the next node can tell whether a thaw was missed.
    passed_freezes: Vec<u64>,
    buffer: VecDeque<CommittedEvent>,
}

impl Subscription {
    pub(crate) fn new(
        mut pages: Pages<v1::SubscribeResponse>,
        start: Start,
        filter: Option<v1::Filter>,
    ) -> Self {
        pages.message_interval = limits::PROGRESS_INTERVAL;
        let (cursor, from_time) = match start {
            Start::Offset(offset) => (Some(Cursor::new(offset, is_filter(filter.as_ref()))), None),
            Start::End => (None, None),
            Start::Time(time) => (None, Some(time)),
        };
        Self {
            pages,
            filter,
            cursor,
            from_time,
            partition: None,
            passed_freezes: Vec::new(),
            buffer: VecDeque::new(),
        }
    }

    /// Returns the next event. Cancel safe: no event is lost.
    ///
    /// # Errors
    /// OUT_OF_RANGE if the subscription begins before the retained history or beyond the
    /// end of the log; a response that breaks the contract; no response from any node within
    /// the client's time-out. After a time-out, the next call continues the subscription.
    pub async fn next(&mut self) -> Result<CommittedEvent, CallError> {
        loop {
            if let Some(event) = self.buffer.pop_front() {
                return Ok(event);
            }
            self.buffer = self.next_page().await?.into();
        }
    }

    /// Returns the next page of events. The page is empty when the node only reports
    /// progress, which it does at least every second. Not to be mixed with [`Self::next`],
    /// which buffers the rest of a page.
    ///
    /// # Errors
    /// As [`Self::next`].
    pub async fn next_page(&mut self) -> Result<Vec<CommittedEvent>, CallError> {
        loop {
            match self.fetch_page().await {
                Err(error) if self.pages.reveals_pool(&error).await => {}
                page => return page,
            }
        }
    }

    async fn fetch_page(&mut self) -> Result<Vec<CommittedEvent>, CallError> {
        let partition = self.pages.choose_partition(self.filter.as_ref()).await?;
        if self
            .partition
            .take_if(|before| *before != partition)
            .is_some()
        {
            // The hunts are in a new pool, so none of their events has been seen.
            self.cursor = Some(Cursor::new(0, true));
        }
        let request = self.request(partition);
        self.pages.check(&request).await?;
        let page = loop {
            let page = self
                .pages
                .next(|attempt| {
                    let request = attempt.request_without_deadline(request.clone());
                    async move { attempt.events().subscribe(request).await }
                })
                .await?;
            // When a node ends the subscription, for example because it shuts down, the
            // next node continues it.
            if let Page::Message(page) = page {
                break page;
            }
            self.pages.pause().await;
        };
        (self.partition, self.passed_freezes) = (Some(partition), page.passed_freezes);
        let filtered = is_filter(self.filter.as_ref());
        let cursor = self.cursor.get_or_insert_with(|| {
            let first = page.events.first().map(|event| event.offset);
            Cursor::new(first.unwrap_or(page.next_offset), filtered)
        });
        cursor.note_filter(self.pages.filtered || self.from_time.is_some());
        let mut events = page.events;
        if planted!(SubscriptionBeginsLate) {
            events.retain(|event| event.revision != 2);
        }
        match cursor.take_page(&mut events, page.next_offset) {
            Ok(()) => Ok(events),
            Err(fault) => Err(self.pages.broken(fault)),
        }
    }

    fn request(&self, partition: u32) -> v1::SubscribeRequest {
        use v1::subscribe_request::Start as At;
        let too_far = u64::from(planted!(SubscriptionSkips));
        let start = match &self.cursor {
            Some(cursor) => At::FromOffset(cursor.next_offset() + too_far),
            None if self.from_time.is_some() => At::FromOffset(0),
            None => At::FromEnd(()),
        };
        v1::SubscribeRequest {
            partition,
            start: Some(start),
            filter: self.filter.clone(),
            passed_freezes: self.passed_freezes.clone(),
            from_time: self.from_time,
            ..v1::SubscribeRequest::default()
        }
    }

    /// Returns the offset from which another subscription can continue: every matching
    /// event below it has been received from the cluster. `None` until the first page if
    /// this subscription began at the end of the log or at a time.
    #[must_use]
    pub fn next_offset(&self) -> Option<u64> {
        self.cursor.as_ref().map(Cursor::next_offset)
    }
}
