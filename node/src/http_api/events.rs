//! `GET /v1/events`: pages of events.

use huntlog_ids::{PartitionId, VectorCursor};
use huntlog_json::events_response;
use huntlog_proto::v1;
use huntlog_util::time::ns_of;
use prost::Message as _;
use tokio::time::Instant;
use tonic::{Status, Streaming};

use super::Responded;
use super::exchange::Exchange;
use super::json::line;
use super::problem::Problem;
use super::query::Query;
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
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<u64>,
}

/// Responds with a page of events, from one partition after the other.
pub(super) async fn read_events(exchange: Exchange) -> Responded {
    let (exchange, query) = (&exchange, &exchange.query);
    let last = last(query)?;
    let size = page_size_within(
        last.unwrap_or(query.get("page_size")?),
        limits::PAGE_ITEMS_MAX,
    );
    let size = size.map_err(ApiError::from)?;
    let is_latest = query.text("from") == Some(LATEST);
    let from = query
        .text("from")
        .filter(|from| ![EARLIEST, LATEST].contains(from));
    let Selection {
        mut cursor,
        filters,
        is_public,
    } = Selection::of(exchange, "from", from).await?;

    let asked = v1::ReadRequest {
        consistency: query.consistency()?,
        from_time: query.time("from_time")?,
        until_time: query.time("until_time")?,
        from_revision: query.get("from_revision")?,
        ..v1::ReadRequest::default()
    };
    // A node sees only its partition's part of the filter.
    let has_one_hunt = query.list("hunt").count() == 1;
    if asked.from_revision > 0 && !has_one_hunt {
        return Err(Problem::invalid(
            "from_revision",
            "it needs exactly one `hunt`",
        ));
    }
    let may_skip = from.is_none() && asked.from_revision == 0;
    let requests = filters
        .into_iter()
        .map(|(partition, filter)| v1::ReadRequest {
            partition,
            filter: Some(filter),
            passed_freezes: cursor.passed_freezes(partition),
            ..asked.clone()
        });
    let (mut requests, reads) = (
        Vec::from_iter(requests),
        Reads {
            exchange,
            is_public,
        },
    );
    let found = match last {
        Some(last) => reads.find_last(last, &mut requests, &mut cursor).await?,
        None => LastEvents::default(),
    };
    let mut older_elsewhere = found.older_elsewhere;

    let start = cursor.clone();
    let failed = |status| Problem::from(status).after(&start);

    // A filter can match nothing for minutes, so time also ends a page.
    let deadline = Instant::now() + limits::HTTP_PAGE_TIME_MAX;
    let (mut page, mut bytes, mut is_full) = (v1::ReadResponse::default(), 0, false);
    for mut request in requests {
        // The first page finds the earliest offset of every partition, for the later ones.
        if is_full && from.is_some() {
            break;
        }
        let partition = request.partition;
        request.max_events = size.saturating_sub(page.events.len()).max(1) as u64;
        let offset = &mut cursor.offsets_mut()[partition as usize];
        // Finding the end must not depend on the node that has the oldest events.
        if is_latest && let Ok(here) = exchange.context().to_read(PartitionId(partition)) {
            *offset = here.replica().tail().mark().end_offset;
        }
        let wanted = *offset;
        let (mut parts, has_skipped) = reads.open(&request, offset, may_skip).await?;
        // A caller who has not got the hunt's first events must not decide on the rest.
        let gives_revision = has_one_hunt && *offset == wanted;
        if is_latest {
            *offset = parts.message().await?.ok_or(ApiError::Dropped)?.end_offset;
            continue;
        }
        older_elsewhere |= has_skipped;
        // The cursor has to be past the time also in the partitions that this page does not reach.
        if is_full && asked.from_time.is_some() {
            let part = parts.message().await?.ok_or(ApiError::Dropped)?;
            *offset = part.events.first().map_or(part.next_offset, |it| it.offset);
        }
        let first = *offset;
        while !is_full && let Some(mut part) = parts.message().await.map_err(failed)? {
            cursor.set_passed_freezes(partition, &part.passed_freezes);
            let offset = &mut cursor.offsets_mut()[partition as usize];
            *offset = part.next_offset.max(*offset);
            bytes += part.encoded_len();
            page.events.append(&mut part.events);
            page.revision = part.revision.filter(|_| gives_revision);
            // A freeze holds the public's offset, so a further page would only repeat the scan.
            let is_late = Instant::now() > deadline
                && part.next_offset < part.end_offset
                && (!is_public || *offset > first);
            // `find_last` has narrowed the reads to a page's count, so they reach their ends.
            let has_count = last.is_none() && page.events.len() >= size;
            is_full = has_count || bytes >= threshold!(PAGE_BYTES_MAX) || is_late;
        }
    }
    if last.is_some() {
        page.events.sort_by_key(order);
        page.revision = found.revision.filter(|_| has_one_hunt && !is_full);
    }
    let to_json = move |page: v1::ReadResponse| {
        line(&Page {
            events: events_response(&page.events, &cursor.to_string(), !is_full),
            older_elsewhere,
            revision: page.revision,
        })
    };
    exchange.json(page, to_json).await
}

/// What the search for the last events learns, besides their places.
#[derive(Default)]
struct LastEvents {
    /// Whether another node has older events than this one.
    older_elsewhere: bool,
    /// The revision of a read's only hunt, where the search has ended.
    revision: Option<u64>,
}

fn last(query: &Query) -> Result<Option<u32>, Problem> {
    let (last, max) = (query.get::<u32>("last")?, limits::PAGE_ITEMS_MAX);
    let fault = match query.text("last") {
        None => return Ok(None),
        // A reader who follows a cursor would miss all but the newest events after it.
        _ if query.text("from").or(query.text("page_size")).is_some() => {
            "it excludes `from` and `page_size`; to follow a cursor, leave it out".to_owned()
        }
        _ if !(1..=max).contains(&(last as usize)) => format!("give 1 to {max}"),
        _ => return Ok(Some(last)),
    };
    Err(Problem::invalid("last", fault))
}

/// Returns an event's place among those of all partitions.
fn order(event: &v1::CommittedEvent) -> (Option<i128>, u32, u64) {
    (event.committed_at.map(ns_of), event.partition, event.offset)
}

/// The gRPC reads that one request makes.
struct Reads<'a> {
    exchange: &'a Exchange,
    is_public: bool,
}

impl Reads<'_> {
    /// Sends `request` from `offset` on, as [`open`] does.
    async fn open(
        &self,
        request: &v1::ReadRequest,
        offset: &mut u64,
        may_skip: bool,
    ) -> Result<(Streaming<v1::ReadResponse>, bool), Status> {
        let read = |from_offset| {
            let request = v1::ReadRequest {
                from_offset,
                ..request.clone()
            };
            let request = read_request(self.exchange, self.is_public, request);
            async move { self.exchange.events().read(request).await }
        };
        open(offset, may_skip, read).await
    }

    /// Narrows `cursor` and `requests` to the newest `last` events of all partitions. Only their places
    /// are kept meanwhile, since the events can exceed a page.
    async fn find_last(
        &self,
        last: u32,
        requests: &mut [v1::ReadRequest],
        cursor: &mut VectorCursor,
    ) -> Result<LastEvents, Status> {
        let mut places = Vec::new();
        let mut found = LastEvents::default();
        for request in requests {
            let offset = &mut cursor.offsets_mut()[request.partition as usize];
            let newest = v1::ReadRequest {
                last,
                ..request.clone()
            };
            let (mut parts, has_skipped) = self.open(&newest, offset, true).await?;
            found.older_elsewhere |= has_skipped;
            while let Some(part) = parts.message().await? {
                found.revision = part.revision;
                places.extend(part.events.iter().map(order));
                (*offset, request.until_offset) = (part.next_offset, Some(part.end_offset));
                request.passed_freezes = part.passed_freezes;
            }
            cursor.set_passed_freezes(request.partition, &request.passed_freezes);
        }
        places.sort_unstable();
        for (_, partition, offset) in places.into_iter().rev().take(last as usize) {
            cursor.offsets_mut()[partition as usize] = offset;
        }
        Ok(found)
    }
}
