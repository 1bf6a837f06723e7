//! `GET /v1/events`: pages of events.

use huntlog_json::events_response;
use huntlog_proto::{BEGINNING, EARLIEST, v1};
use prost::Message as _;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::Responded;
use super::exchange::Exchange;
use super::filter::filter;
use super::json::line;
use super::problem::Problem;
use super::query::Query;
use crate::errors::{ApiError, number_in};
use crate::limits;
use crate::wire::page_size_within;

#[derive(serde::Serialize)]
struct Page<E> {
    #[serde(flatten)]
    events: E,
    #[serde(flatten)]
    gaps: Gaps,
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<u64>,
}

/// What a reader that starts at `earliest` does not get.
#[derive(serde::Serialize)]
pub(super) struct Gaps {
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    older_elsewhere: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    skipped: Vec<Value>,
}

impl Gaps {
    pub(super) fn of(skipped: &[v1::Skipped]) -> Self {
        let gap = |it: &v1::Skipped| json!({"partition": it.partition, "to_offset": it.to_offset});
        Self {
            older_elsewhere: skipped.iter().any(|it| it.older_elsewhere),
            skipped: skipped.iter().map(gap).collect(),
        }
    }
}

/// Responds with the first events of a `ReadAll`.
pub(super) async fn read_events(exchange: Exchange) -> Responded {
    let query = &exchange.query;
    let size = page_size_within(query.get("page_size")?, limits::PAGE_ITEMS_MAX);
    let size = size.map_err(ApiError::from)?;
    let last = last(query)?;
    let request = v1::ReadAllRequest {
        start: query.get("from")?,
        filter: Some(filter(query)?),
        max_events: if last > 0 { 0 } else { size as u64 },
        consistency: query.consistency()?,
        from_time: query.time("from_time")?,
        until_time: query.time("until_time")?,
        last,
        from_revision: query.get("from_revision")?,
        public_view: query.flag("public_view")?,
        ..v1::ReadAllRequest::default()
    };
    let mut start = request.start.clone();
    let parts = exchange.events().read_all(exchange.request(request)).await;
    let mut parts = parts?.into_inner();

    let deadline = Instant::now() + limits::HTTP_PAGE_TIME_MAX;
    let mut page = v1::ReadAllResponse::default();
    let mut size_bytes = 0;
    loop {
        let mut part = match parts.message().await {
            Ok(Some(part)) => part,
            Ok(None) => break,
            // The error of a thaw leads on from the events so far, and the next page gets it again.
            Err(status)
                if !page.events.is_empty() && number_in(&status, "thawed_from").is_some() =>
            {
                break;
            }
            Err(status) => return Err(status.into()),
        };
        if page.cursor.is_empty() && part.events.is_empty() {
            start.clone_from(&part.cursor);
        }
        size_bytes += part.encoded_len();
        page.events.append(&mut part.events);
        page.skipped.append(&mut part.skipped);
        page.cursor = part.cursor;
        page.at_end = part.at_end;
        page.revision = part.revision;

        // A filter can match nothing for minutes, so time also ends a page. But a freeze holds the
        // public's cursor, and a further page would then only repeat the scan.
        let is_late = Instant::now() > deadline && page.cursor != start && last == 0;
        if is_late || size_bytes >= threshold!(PAGE_BYTES_MAX) {
            break;
        }
    }

    let to_json = move |page: v1::ReadAllResponse| {
        line(&Page {
            events: events_response(&page.events, &page.cursor, page.at_end),
            gaps: Gaps::of(&page.skipped),
            revision: page.revision,
        })
    };
    exchange.json(page, to_json).await
}

/// Returns the number of the newest events that are wanted; 0 for all.
fn last(query: &Query) -> Result<u32, Problem> {
    let last = query.get::<u32>("last")?;
    let max = limits::PAGE_ITEMS_MAX;
    let has_cursor = query
        .text("from")
        .is_some_and(|from| ![BEGINNING, EARLIEST].contains(&from));
    let fault = match query.text("last") {
        None => return Ok(0),
        // A reader who follows a cursor would miss all but the newest events after it.
        _ if has_cursor || query.text("page_size").is_some() => {
            "it excludes a cursor and `page_size`; to follow a cursor, leave it out".to_owned()
        }
        _ if !(1..=max).contains(&(last as usize)) => format!("give 1 to {max}"),
        _ => return Ok(last),
    };
    Err(Problem::invalid("last", fault))
}
