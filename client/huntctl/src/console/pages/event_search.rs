//! The search for the last matching events below an offset. It asks for ever wider windows, so that it
//! can stop when its time is up.

use std::collections::VecDeque;

use huntlog_client::proto::{self, CommittedEvent};
use huntlog_client::{CallError, Client};
use prost::Message as _;
use tokio::time::Instant;

use crate::console::limits::{PAGE_ROWS, SEARCH_TIME};

/// The size at which an event counts as one more row, which bounds a search's memory.
const ROW_BYTES: usize = 8 << 10;
const ROWS_MAX: usize = 4 * PAGE_ROWS as usize;
const FIRST_WINDOW_OFFSETS: u64 = 1 << 17;

pub(super) struct Found {
    /// All matching events from `from` on, the newest first.
    pub events: Vec<CommittedEvent>,
    pub from: u64,
    /// The earliest readable offset if the search has met it, or else 0.
    pub earliest: u64,
    /// Whether a node that was not reached may have events below `earliest`.
    pub older_elsewhere: bool,
}

fn rows(event: &CommittedEvent) -> usize {
    1 + event.encoded_len() / ROW_BYTES
}

/// Searches the client's partition, until it has a page of events or its time is up.
pub(super) async fn search_before(
    client: Client,
    filter: Option<proto::Filter>,
    before: u64,
) -> Result<Found, CallError> {
    let (mut width, deadline) = (FIRST_WINDOW_OFFSETS, Instant::now() + SEARCH_TIME);
    let mut found = Found {
        events: Vec::new(),
        from: before,
        earliest: 0,
        older_elsewhere: false,
    };
    while found.from > found.earliest
        && found.events.iter().map(rows).sum::<usize>() < PAGE_ROWS as usize
        && (found.from == before || Instant::now() < deadline)
    {
        let start = found.from.saturating_sub(width).max(found.earliest);
        let request = proto::ReadRequest {
            from_offset: start,
            until_offset: Some(found.from),
            last: PAGE_ROWS,
            filter: filter.clone(),
            ..Default::default()
        };
        let (mut reader, mut events) = (client.read(request).or_earliest(), VecDeque::new());
        while let Some(event) = reader.next().await? {
            events.push_front(event);
            while events.iter().map(rows).sum::<usize>() > ROWS_MAX && events.len() > 1 {
                events.pop_back();
            }
        }
        if let Some(skipped) = reader.skipped() {
            found.earliest = skipped.to_offset;
            found.older_elsewhere |= skipped.older_elsewhere;
        }
        found.from = events
            .back()
            .map_or(start.max(found.earliest), |oldest| oldest.offset);
        found.events.extend(events);
        width = width.saturating_mul(2);
    }
    Ok(found)
}
