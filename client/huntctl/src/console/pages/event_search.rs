//! The search for the last matching events below an offset. The log is read only forwards, so the
//! search reads windows that move backwards: wider while they are sparse, narrower if one overflows.

use std::ops::Range;

use huntlog_client::proto::{self, CommittedEvent};
use huntlog_client::{CallError, Client, Skipped};
use prost::Message as _;
use tokio::time::Instant;

use crate::console::limits::{PAGE_ROWS, SEARCH_TIME};

/// The size at which an event counts as one more row, which bounds a search's memory.
const ROW_BYTES: usize = 8 << 10;
const WINDOW_ROWS_MAX: usize = 4 * PAGE_ROWS as usize;
/// The most offsets in a window, unless a node can use its index of hunts.
const SCAN_OFFSETS_MAX: u64 = 1 << 17;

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
    let has_index = filter.as_ref().is_some_and(|it| !it.hunts.is_empty());
    let mut width_max = if has_index {
        u64::MAX
    } else {
        SCAN_OFFSETS_MAX
    };
    let (mut width, deadline) = (u64::from(PAGE_ROWS), Instant::now() + SEARCH_TIME);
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
        match read(&client, filter.clone(), start..found.from).await? {
            Window::Whole(events) => {
                found.events.extend(events.into_iter().rev());
                (found.from, width) = (start, width.saturating_mul(8).min(width_max));
            }
            Window::OverflowsAt(offset) => {
                width = (found.from - offset).div_ceil(2);
                width_max = width;
            }
            Window::StartsLater(skipped) => {
                found.earliest = skipped.to_offset;
                found.older_elsewhere |= skipped.older_elsewhere;
            }
        }
    }
    Ok(found)
}

enum Window {
    Whole(Vec<CommittedEvent>),
    /// The offset of the first event that does not fit. It is never the window's first event.
    OverflowsAt(u64),
    StartsLater(Skipped),
}

async fn read(
    client: &Client,
    filter: Option<proto::Filter>,
    offsets: Range<u64>,
) -> Result<Window, CallError> {
    let request = proto::ReadRequest {
        from_offset: offsets.start,
        max_events: (offsets.end - offsets.start).min(WINDOW_ROWS_MAX as u64 + 1),
        filter,
        ..Default::default()
    };
    let mut reader = client.read(request).or_earliest();
    let (mut events, mut size) = (Vec::new(), 0);
    while reader.next_offset() < offsets.end
        && let Some(page) = reader.next_page().await?
    {
        if let Some(skipped) = reader.skipped() {
            return Ok(Window::StartsLater(skipped));
        }
        for event in page.into_iter().filter(|it| it.offset < offsets.end) {
            if size >= WINDOW_ROWS_MAX {
                return Ok(Window::OverflowsAt(event.offset));
            }
            size += rows(&event);
            events.push(event);
        }
    }
    Ok(Window::Whole(events))
}
