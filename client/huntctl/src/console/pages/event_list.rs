//! The events of one page of the list, and the cursors that lead to its neighbours.

use huntlog_client::proto::{CommittedEvent, ReadAllRequest, Skipped};
use huntlog_client::{CallError, Client};
use prost::Message as _;

/// The size of events from which on a page keeps only some, which bounds its memory.
const PAGE_BYTES_MAX: usize = 2 << 20;

#[derive(Default)]
pub(super) struct EventList {
    /// The events, in the order in which they were read.
    pub events: Vec<CommittedEvent>,
    /// The cursor before the events.
    pub start: String,
    /// The cursor after them.
    pub end: String,
    /// Whether the page is full, so that there can be more in the direction of the read.
    pub is_full: bool,
    pub skipped: Vec<Skipped>,
}

impl EventList {
    /// Reads the events of `request`. Of large events, it keeps the newest if the request has `last`, and
    /// else the oldest.
    pub(super) async fn read(client: &Client, request: ReadAllRequest) -> Result<Self, CallError> {
        let keeps_newest = request.last > 0;
        let count = request.max_events.max(request.last.into());
        let mut reader = client.read_all(request);
        let mut pages = std::collections::VecDeque::new();
        let mut list = Self::default();
        let mut size_bytes = 0;
        while let Some(mut page) = reader.next_page().await? {
            list.skipped.append(&mut page.skipped);
            list.end.clone_from(&page.cursor);
            size_bytes += page.encoded_len();
            pages.push_back(page);
            list.is_full |= size_bytes > PAGE_BYTES_MAX;
            if list.is_full && !keeps_newest {
                break;
            }
            // The cursor after a page that is left out is the one before the next.
            while let Some(first) = pages.pop_front_if(|it| {
                it.events.is_empty() || size_bytes > PAGE_BYTES_MAX + it.encoded_len()
            }) {
                size_bytes -= first.encoded_len();
                list.start = first.cursor;
            }
        }
        list.events
            .extend(pages.into_iter().flat_map(|page| page.events));
        list.is_full |= list.events.len() as u64 >= count;
        Ok(list)
    }
}
