//! Reads and subscriptions that cover all partitions. A node joins the partitions and writes the cursor,
//! so these only resend the request with the last cursor when a stream breaks.

use std::collections::VecDeque;

use huntlog_proto::v1::{self, CommittedEvent};
use huntlog_proto::{BEGINNING, EARLIEST, LATEST};
use prost_types::Timestamp;

use super::VectorCursor;
use super::pages::{Page, Pages};
use crate::error::CallError;
use crate::limits;

/// The start of a subscription to all partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StartAll {
    /// The first event of each partition. It is an error if deleted events can match the filter.
    Beginning,
    /// The first event of each partition that can be read.
    Earliest,
    /// The end of each partition's log, at the time of the call.
    End,
    /// The position that a reader has returned.
    Cursor(VectorCursor),
    /// The first event of each partition that was committed at this time of its log or later.
    Time(Timestamp),
}

impl StartAll {
    pub(crate) fn into_request(self) -> v1::SubscribeAllRequest {
        let (start, from_time) = match self {
            Self::Beginning => (BEGINNING.to_owned(), None),
            Self::Earliest => (EARLIEST.to_owned(), None),
            Self::End => (LATEST.to_owned(), None),
            Self::Cursor(cursor) => (cursor.0, None),
            Self::Time(time) => (BEGINNING.to_owned(), Some(time)),
        };
        v1::SubscribeAllRequest {
            start,
            from_time,
            ..v1::SubscribeAllRequest::default()
        }
    }
}

/// The events of the last page that have not been returned.
#[derive(Debug, Default)]
struct Buffer {
    events: VecDeque<CommittedEvent>,
    pattern: v1::CursorPattern,
    /// The offset of the event that was returned last.
    returned_offset: u64,
}

impl Buffer {
    fn pop(&mut self) -> Option<CommittedEvent> {
        let event = self.events.pop_front()?;
        self.returned_offset = event.offset;
        Some(event)
    }

    fn cursor(&self, after_page: &str) -> VectorCursor {
        VectorCursor(match self.events.is_empty() {
            true => after_page.to_owned(),
            false => self.pattern.after(self.returned_offset),
        })
    }
}

/// A read of all partitions in progress.
#[derive(Debug)]
pub struct ReaderAll {
    pages: Pages<v1::ReadAllResponse>,
    /// The request for what follows the last page.
    request: v1::ReadAllRequest,
    is_done: bool,
}

impl ReaderAll {
    pub(crate) fn new(pages: Pages<v1::ReadAllResponse>, request: v1::ReadAllRequest) -> Self {
        Self {
            pages,
            request,
            is_done: false,
        }
    }

    /// Returns the next page, which has the cursor after it; `None` after the last. A page can be empty.
    ///
    /// # Errors
    /// OUT_OF_RANGE if events would be missing; HISTORY_FORKED or WRONG_CLUSTER for a cursor that does not
    /// hold in this cluster; no response from any node within the client's time-out. After a time-out,
    /// the next call continues the read.
    pub async fn next_page(&mut self) -> Result<Option<v1::ReadAllResponse>, CallError> {
        while !self.is_done {
            let request = &self.request;
            self.pages.prefer_home_of(request.filter.as_ref()).await?;
            let page = self.pages.next(|attempt| {
                let request = attempt.request_without_deadline(request.clone());
                async move { attempt.events().read_all(request).await }
            });
            let Page::Message(page) = page.await? else {
                self.pages.pause().await;
                continue;
            };
            let count = page.events.len() as u64;
            self.is_done = page.at_end || (1..=count).contains(&self.request.max_events);
            self.request.max_events = self.request.max_events.saturating_sub(count);
            self.request.start.clone_from(&page.cursor);
            return Ok(Some(page));
        }
        Ok(None)
    }
}

/// A subscription to all partitions. The events of a partition, and so of a hunt, keep their order.
/// Events of different partitions are interleaved in order of arrival.
#[derive(Debug)]
pub struct SubscriptionAll {
    pages: Pages<v1::SubscribeAllResponse>,
    /// The request for what follows the last page.
    request: v1::SubscribeAllRequest,
    buffer: Buffer,
    skipped: Vec<v1::Skipped>,
}

impl SubscriptionAll {
    pub(crate) async fn start(
        mut pages: Pages<v1::SubscribeAllResponse>,
        request: v1::SubscribeAllRequest,
    ) -> Result<Self, CallError> {
        pages.message_interval = limits::PROGRESS_INTERVAL;
        pages.prefer_home_of(request.filter.as_ref()).await?;
        let mut subscription = Self {
            pages,
            request,
            buffer: Buffer::default(),
            skipped: Vec::new(),
        };
        // The first page has no events. It tells where the subscription begins.
        subscription.fetch_page().await?;
        Ok(subscription)
    }

    /// Returns the next event of any partition. Cancel safe: no event is lost.
    ///
    /// # Errors
    /// As [`ReaderAll::next_page`]. While one partition is unavailable, the others go on, and the error
    /// comes once in each time-out.
    pub async fn next(&mut self) -> Result<CommittedEvent, CallError> {
        loop {
            if let Some(event) = self.buffer.pop() {
                return Ok(event);
            }
            self.fetch_page().await?;
        }
    }

    /// Returns the next page of any partition. It is empty if it only moves the cursor, which happens
    /// every second while nothing matches.
    ///
    /// # Errors
    /// As [`Self::next`].
    pub async fn next_page(&mut self) -> Result<Vec<CommittedEvent>, CallError> {
        if self.buffer.events.is_empty() {
            self.fetch_page().await?;
        }
        Ok(std::mem::take(&mut self.buffer.events).into())
    }

    async fn fetch_page(&mut self) -> Result<(), CallError> {
        loop {
            let request = &self.request;
            let page = self.pages.next(|attempt| {
                let request = attempt.request_without_deadline(request.clone());
                async move { attempt.events().subscribe_all(request).await }
            });
            let Page::Message(page) = page.await? else {
                self.pages.pause().await;
                continue;
            };
            self.pages.note_delay(page.delayed);
            self.request.start = page.cursor;
            self.skipped.extend(page.skipped);
            self.buffer.events = page.events.into();
            self.buffer.pattern = page.event_cursor.unwrap_or_default();
            return Ok(());
        }
    }

    /// Returns the position after the events returned so far, from which another reader with the same
    /// filter continues without a gap or a duplicate.
    #[must_use]
    pub fn cursor(&self) -> VectorCursor {
        self.buffer.cursor(&self.request.start)
    }

    /// Returns what [`StartAll::Earliest`] has left out.
    #[must_use]
    pub fn skipped(&self) -> &[v1::Skipped] {
        &self.skipped
    }
}
