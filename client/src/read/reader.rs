//! Reads of history, from any available node.

use std::collections::VecDeque;

use huntlog_proto::v1::CommittedEvent;
use huntlog_proto::{PUBLIC_VIEW_HEADER, v1};
use tonic::metadata::MetadataValue;

use super::cursor::Cursor;
use super::pages::{Page, Pages};
use crate::error::CallError;

/// A read in progress. It stops at the requested limit, or where the committed log ended when
/// the node received the request.
#[derive(Debug)]
pub struct Reader {
    pages: Pages<v1::ReadResponse>,
    request: v1::ReadRequest,
    cursor: Cursor,
    buffer: VecDeque<CommittedEvent>,
    end_offset: Option<u64>,
    revision: Option<u64>,
    staleness: Option<v1::Staleness>,
    skipped: Option<Skipped>,
    is_public: bool,
    done: bool,
}

/// The events that [`Reader::or_earliest`] has left out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Skipped {
    /// The offset at which the read has started instead.
    pub to_offset: u64,
    /// Whether a node that was not reached may have some of them. Otherwise all are deleted.
    pub older_elsewhere: bool,
}

impl Reader {
    pub(crate) fn new(pages: Pages<v1::ReadResponse>, request: v1::ReadRequest) -> Self {
        Self {
            cursor: cursor_of(&request),
            pages,
            request,
            buffer: VecDeque::new(),
            end_offset: None,
            revision: None,
            staleness: None,
            skipped: None,
            is_public: false,
            done: false,
        }
    }

    /// Starts at the earliest offset that a responding node has, if the requested one is older.
    /// Nothing is skipped after the first page.
    #[must_use]
    pub fn or_earliest(mut self) -> Self {
        self.pages.may_skip = self.end_offset.is_none();
        self
    }

    /// Reads only what spectators may see.
    #[must_use]
    pub fn public_view(mut self) -> Self {
        self.is_public = true;
        self
    }

    /// Returns what [`Self::or_earliest`] has left out, once the first page has come.
    #[must_use]
    pub fn skipped(&self) -> Option<Skipped> {
        self.skipped
    }

    /// Returns the next event; `None` after the last.
    ///
    /// # Errors
    /// OUT_OF_RANGE if the read begins before the retained history or beyond the end of the
    /// log; no response from any node within the client's time-out; a response that breaks the
    /// contract. An error ends the read.
    pub async fn next(&mut self) -> Result<Option<CommittedEvent>, CallError> {
        loop {
            if let Some(event) = self.buffer.pop_front() {
                return Ok(Some(event));
            }
            match self.next_page().await? {
                Some(events) => self.buffer = events.into(),
                None => return Ok(None),
            }
        }
    }

    /// Returns the next page of events; `None` after the last. Only a filter can leave a
    /// page empty. Not to be mixed with [`Self::next`], which buffers the rest of a page.
    ///
    /// # Errors
    /// As [`Self::next`].
    pub async fn next_page(&mut self) -> Result<Option<Vec<CommittedEvent>>, CallError> {
        loop {
            let refusal = match self.fetch_page().await {
                Err(CallError::Refused(refusal)) if self.pages.may_skip => refusal,
                page => return page,
            };
            let readable = refusal.number("readable");
            let later = readable.or(refusal.number("earliest"));
            let later = later.filter(|offset| *offset > self.request.from_offset);
            let offset = later.ok_or(CallError::Refused(refusal))?;
            let skipped = self.skipped.get_or_insert_default();
            skipped.to_offset = offset;
            skipped.older_elsewhere |= readable.is_some();
            self.request.from_offset = offset;
            self.cursor = cursor_of(&self.request);
        }
    }

    async fn fetch_page(&mut self) -> Result<Option<Vec<CommittedEvent>>, CallError> {
        if self.done {
            return Ok(None);
        }
        self.request.partition = self
            .pages
            .choose_partition(self.request.filter.as_ref())
            .await?;
        // A read ends where the log ended, so a pool that is added meanwhile has nothing for it.
        self.pages.pin();
        self.pages.check(&self.request).await?;
        let (request, is_public) = (&self.request, self.is_public);
        let page = self
            .pages
            .next(|attempt| {
                let mut request = attempt.request_without_deadline(request.clone());
                if is_public {
                    let yes = MetadataValue::from_static("true");
                    request.metadata_mut().insert(PUBLIC_VIEW_HEADER, yes);
                }
                async move { attempt.events().read(request).await }
            })
            .await?;
        self.pages.may_skip = false;
        let Page::Message(mut page) = page else {
            self.done = true;
            return Ok(None);
        };
        self.cursor.note_filter(self.pages.filtered);
        let taken = self.cursor.take_page(&mut page.events, page.next_offset);
        taken.map_err(|fault| self.pages.broken(fault))?;
        self.request.from_offset = self.cursor.next_offset();
        // The offset is this cluster's from now on.
        self.request.cluster_id.clear();
        self.request.passed_freezes = page.passed_freezes;
        self.end_offset = Some(page.end_offset);
        self.revision = page.revision;
        self.staleness = page.staleness;
        if self.request.last > 0 && !page.events.is_empty() {
            // Another node has to continue with these events, not with those that are the newest by then.
            (self.request.last, self.request.until_offset) = (0, Some(page.end_offset));
        }
        if self.request.max_events > 0 {
            let delivered = page.events.len() as u64;
            self.request.max_events = self.request.max_events.saturating_sub(delivered);
            self.done = self.request.max_events == 0;
        }
        Ok(Some(page.events))
    }

    /// Returns the offset at which another read can continue: every matching event below it
    /// has been received from the cluster.
    #[must_use]
    pub fn next_offset(&self) -> u64 {
        self.cursor.next_offset()
    }

    /// Returns the end of the read, exclusive, as reported with the latest page. That is the end of the
    /// committed log, unless the request ends earlier.
    #[must_use]
    pub fn end_offset(&self) -> Option<u64> {
        self.end_offset
    }

    /// Returns the revision of the filter's only hunt, once every event up to the end of the log has been
    /// returned. A batch that expects it has missed no event of that hunt.
    #[must_use]
    pub fn revision(&self) -> Option<u64> {
        self.revision.filter(|_| self.buffer.is_empty())
    }

    /// Returns how stale the latest page may be; `None` unless the read is a stale one.
    #[must_use]
    pub fn staleness(&self) -> Option<&v1::Staleness> {
        self.staleness.as_ref()
    }
}

fn cursor_of(request: &v1::ReadRequest) -> Cursor {
    let starts_later = request.from_time.is_some() || request.last > 0;
    Cursor::new(
        request.from_offset,
        starts_later || is_filter(request.filter.as_ref()),
    )
}

/// Returns whether the filter leaves anything out.
pub(crate) fn is_filter(filter: Option<&v1::Filter>) -> bool {
    filter.is_some_and(|filter| *filter != v1::Filter::default())
}
