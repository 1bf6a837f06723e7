//! `GET /v1/events`: pages of events.

use huntlog_ids::PartitionId;
use huntlog_json::events_response;
use huntlog_proto::v1;
use prost::Message as _;
use tokio::time::Instant;

use super::Responded;
use super::exchange::Exchange;
use super::json::line;
use super::problem::Problem;
use super::selection::{EARLIEST, LATEST, Selection, open, read_request};
use crate::errors::ApiError;
use crate::limits;
use crate::wire::page_size_within;

#[derive(serde::Serialize)]
struct Page<E> {
    #[serde(flatten)]
    events: E,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    older_elsewhere: bool,
}

/// Responds with a page of events, from one partition after the other.
pub(super) async fn read_events(exchange: Exchange) -> Responded {
    let (exchange, query) = (&exchange, &exchange.query);
    let size = page_size_within(query.get("page_size")?, limits::PAGE_ITEMS_MAX);
    let (size, consistency) = (size.map_err(ApiError::from)?, query.consistency()?);
    let is_latest = query.text("from") == Some(LATEST);
    let from = query
        .text("from")
        .filter(|from| ![EARLIEST, LATEST].contains(from));
    let Selection {
        mut cursor,
        filters,
        is_public,
    } = Selection::of(exchange, "from", from).await?;

    let start = cursor.clone();
    let failed = |status| Problem::from(status).after(&start);

    // A filter can match nothing for minutes, so time also ends a page.
    let deadline = Instant::now() + limits::HTTP_PAGE_TIME_MAX;
    let (mut page, mut bytes, mut is_full) = (v1::ReadResponse::default(), 0, false);
    let mut older_elsewhere = false;
    for (partition, filter) in filters {
        // The first page finds the earliest offset of every partition, for the later ones.
        if is_full && from.is_some() {
            break;
        }
        let max_events = (size - page.events.len()).max(1) as u64;
        let read = |from_offset| {
            let request = read_request(
                exchange,
                is_public,
                v1::ReadRequest {
                    partition,
                    from_offset,
                    max_events,
                    filter: Some(filter.clone()),
                    consistency,
                    passed_freezes: start.passed_freezes(partition),
                },
            );
            async move { exchange.events().read(request).await }
        };
        let offset = &mut cursor.offsets_mut()[partition as usize];
        // Finding the end must not depend on the node that has the oldest events.
        if is_latest && let Ok(here) = exchange.context().to_read(PartitionId(partition)) {
            *offset = here.replica().tail().mark().end_offset;
        }
        let (mut parts, has_skipped) = open(offset, from.is_none(), read).await?;
        if is_latest {
            *offset = parts.message().await?.ok_or(ApiError::Dropped)?.end_offset;
            continue;
        }
        older_elsewhere |= has_skipped;
        let first = *offset;
        while !is_full && let Some(mut part) = parts.message().await.map_err(failed)? {
            cursor.set_passed_freezes(partition, &part.passed_freezes);
            let offset = &mut cursor.offsets_mut()[partition as usize];
            *offset = part.next_offset.max(*offset);
            bytes += part.encoded_len();
            page.events.append(&mut part.events);
            // A freeze holds the public's offset, so a further page would only repeat the scan.
            let is_late = Instant::now() > deadline
                && part.next_offset < part.end_offset
                && (!is_public || *offset > first);
            is_full = page.events.len() >= size || bytes >= limits::PAGE_BYTES_MAX || is_late;
        }
    }
    let to_json = move |page: v1::ReadResponse| {
        line(&Page {
            events: events_response(&page.events, &cursor.to_string(), !is_full),
            older_elsewhere,
        })
    };
    exchange.json(page, to_json).await
}
