//! The routes that read events: pages, and a stream of server-sent events.
//!
//! A position is a cursor over all partitions with the cluster's id, so it holds on every node, and
//! a restore cannot make it skip events (I25).

use std::convert::Infallible;

use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt as _};
use http::HeaderValue;
use huntlog_ids::{PartitionId, VectorCursor};
use huntlog_json::{parse_effect_type, parse_event_type};
use huntlog_proto::v1::{self, subscribe_request::Start};
use prost::Message as _;
use serde_json::{Value, json};
use tokio::time::Instant;
use tonic::Status;
use tonic_types::StatusExt as _;

use super::exchange::{Exchange, with_flags};
use super::problem::Problem;
use super::query::Query;
use super::{Responded, response};
use crate::errors::{ApiError, Operation};
use crate::limits;
use crate::wire::{filter_from_proto, page_size_within};

pub(super) const LAST_ID_HEADER: &str = "Last-Event-ID";
const EARLIEST: &str = "earliest";

/// The events that a request asks for.
struct Selection {
    cursor: Cursor,
    /// The partitions that can have such events, each with its part of the filter.
    filters: Vec<(u32, v1::Filter)>,
}

#[derive(Clone)]
struct Cursor {
    offsets: Vec<u64>,
    cluster_id: String,
}

impl Cursor {
    fn text(&self) -> String {
        let cursor = VectorCursor::from(self.offsets.clone());
        cursor.with_cluster_id(&self.cluster_id).to_string()
    }
}

impl Selection {
    /// Resolves the filter, and the cursor `from`. Without one, all offsets are 0.
    fn of(exchange: &Exchange, field: &str, from: Option<&str>) -> Result<Self, Problem> {
        let context = exchange.context();
        context.check_started()?;
        let (filter, layout) = (
            filter(&exchange.query)?,
            context.partitions().refresh_layout(),
        );
        let filters = (0..layout.total()).filter_map(|partition| {
            let mut part = filter.clone();
            part.hunts
                .retain(|hunt| layout.partition_of(hunt).0 == partition);
            (filter.hunts.is_empty() || !part.hunts.is_empty()).then_some((partition, part))
        });
        let filters = Vec::from_iter(filters);
        let mut offsets = vec![0; layout.total() as usize];
        if let Some(from) = from.filter(|it| *it != EARLIEST) {
            let cursor: VectorCursor = from.parse().map_err(|error| {
                Problem::invalid(field, format!("{error}; or give `{EARLIEST}`"))
            })?;
            check_cluster(exchange, &cursor)?;
            let (named, total) = (cursor.offsets().len(), offsets.len());
            if named > total && cursor.cluster_id().is_some() {
                let why = format!("the cursor has {named} partitions, and it knows {total}");
                return Err(ApiError::Waiting(why).into());
            }
            // A pool that was added since is read from its beginning.
            if named != total && layout.pools.iter().all(|it| it.first as usize != named) {
                let why = format!("it has {named} partitions, and the cluster has {total}");
                return Err(Problem::invalid(field, why));
            }
            offsets[..named].copy_from_slice(cursor.offsets());
        }
        let cluster_id = context.peers().identity().cluster_id;
        let cursor = Cursor {
            offsets,
            cluster_id,
        };
        Ok(Self { cursor, filters })
    }
}

fn filter(query: &Query) -> Result<v1::Filter, Problem> {
    let numbers = |name, number_of: fn(&str) -> Option<i32>| {
        let unknown = |value| Problem::invalid(name, format!("there is no {name} {value:?}"));
        let numbers = query
            .list(name)
            .map(|it| number_of(it).ok_or_else(|| unknown(it)));
        numbers.collect::<Result<_, _>>()
    };
    let filter = v1::Filter {
        hunts: query.list("hunt").map(str::to_owned).collect(),
        players: query.list("player").map(str::to_owned).collect(),
        types: numbers("type", |it| parse_event_type(it).map(Into::into))?,
        effects: numbers("effect", |it| parse_effect_type(it).map(Into::into))?,
    };
    // Its size is checked before it is copied for each partition.
    filter_from_proto(Some(filter.clone())).map_err(ApiError::from)?;
    Ok(filter)
}

/// Refuses the cursor of another cluster, unless this one was restored from it and has kept every
/// event before the cursor.
fn check_cluster(exchange: &Exchange, cursor: &VectorCursor) -> Result<(), ApiError> {
    let context = exchange.context();
    let own = context.peers().identity();
    let Some(wanted) = cursor.cluster_id().filter(|it| *it != own.cluster_id) else {
        return Ok(());
    };
    let cuts = context
        .partitions()
        .cuts_of(wanted)
        .ok_or(ApiError::Starting)?;
    let is_kept = |(partition, offset): (u32, &u64)| {
        let cut = cuts.iter().find(|(id, _)| *id == PartitionId(partition));
        *offset <= cut.map_or(0, |(_, cut)| cut.offset)
    };
    let (wanted, node, own) = (wanted.to_owned(), own.node_id, own.cluster_id);
    if cuts.is_empty() {
        return Err(ApiError::WrongCluster { wanted, node, own });
    }
    match (0..).zip(cursor.offsets()).all(is_kept) {
        true => Ok(()),
        false => Err(ApiError::Restored { wanted, own, cuts }),
    }
}

/// Opens a stream at `offset`. With `may_skip`, first moves `offset` past deleted events.
async fn open<T, F: Future<Output = Result<tonic::Response<T>, Status>>>(
    offset: &mut u64,
    may_skip: bool,
    open_at: impl Fn(u64) -> F,
) -> Result<T, Status> {
    loop {
        let status = match open_at(*offset).await {
            Ok(opened) => return Ok(opened.into_inner()),
            Err(status) => status,
        };
        let info = status.get_details_error_info().filter(|_| may_skip);
        let earliest = info.and_then(|it| it.metadata.get("earliest")?.parse().ok());
        *offset = earliest.filter(|it| *it > *offset).ok_or(status)?;
    }
}

fn to_json(event: &v1::CommittedEvent) -> Value {
    let flags = [("redacted", event.redacted), ("texts_cut", event.texts_cut)];
    with_flags(huntlog_json::committed(event), &flags)
}

/// Responds with a page of events, from one partition after the other.
pub(super) async fn read_events(exchange: Exchange) -> Responded {
    let (exchange, query) = (&exchange, &exchange.query);
    let size = page_size_within(query.get("page_size")?, limits::PAGE_ITEMS_MAX);
    let (size, consistency) = (size.map_err(ApiError::from)?, query.consistency()?);
    let from = query.text("from").filter(|it| *it != EARLIEST);
    let Selection {
        mut cursor,
        filters,
    } = Selection::of(exchange, "from", from)?;

    // A filter can match nothing for minutes, so time also ends a page.
    let deadline = Instant::now() + limits::HTTP_PAGE_TIME_MAX;
    let (mut page, mut bytes, mut is_full) = (v1::ReadResponse::default(), 0, false);
    for (partition, filter) in filters {
        // The first page finds the earliest offset of every partition, for the later ones.
        if is_full && from.is_some() {
            break;
        }
        let max_events = (size - page.events.len()).max(1) as u64;
        let read = |from_offset| {
            let request = exchange.request(v1::ReadRequest {
                partition,
                from_offset,
                max_events,
                filter: Some(filter.clone()),
                consistency,
            });
            async move { exchange.events().read(request).await }
        };
        let offset = &mut cursor.offsets[partition as usize];
        let mut parts = open(offset, from.is_none(), read).await?;
        while !is_full && let Some(mut part) = parts.message().await? {
            *offset = part.next_offset.max(*offset);
            bytes += part.encoded_len();
            page.events.append(&mut part.events);
            let is_late = Instant::now() > deadline && part.next_offset < part.end_offset;
            is_full = page.events.len() >= size || bytes >= limits::PAGE_BYTES_MAX || is_late;
        }
    }
    let to_json = move |page: v1::ReadResponse| {
        let events = Vec::from_iter(page.events.iter().map(to_json));
        json!({"events": events, "next": cursor.text(), "at_end": !is_full})
    };
    exchange.json(page, to_json).await
}

type Pages = BoxStream<'static, Result<v1::SubscribeResponse, Status>>;

/// Responds with a stream of server-sent events. The id of each is the cursor after it.
pub(super) async fn stream_events(exchange: Exchange) -> Responded {
    let (field, from) = match exchange.header(LAST_ID_HEADER)? {
        Some(id) => (LAST_ID_HEADER, Some(id)),
        None => ("from", exchange.query.text("from")),
    };
    let Selection {
        mut cursor,
        filters,
    } = Selection::of(&exchange, field, from)?;
    let mut subscriptions = Vec::<Pages>::new();
    for (partition, filter) in &filters {
        let subscribe = |offset| {
            let request = exchange.request(v1::SubscribeRequest {
                partition: *partition,
                start: Some(from.map_or(Start::FromEnd(()), |_| Start::FromOffset(offset))),
                filter: Some(filter.clone()),
            });
            let mut events = exchange.events();
            async move { events.subscribe(request).await }
        };
        let offset = &mut cursor.offsets[*partition as usize];
        let mut pages = open(offset, from == Some(EARLIEST), subscribe).await?;
        let mut first = None;
        if from.is_none() {
            // Only the first page tells where the end was.
            let page = pages.message().await?.ok_or(ApiError::Dropped)?;
            *offset = page.events.first().map_or(page.next_offset, |it| it.offset);
            first = Some(Ok(page));
        }
        // Going on without one partition would hide its events.
        let ended = Err(ApiError::Dropped.into_status(Operation::Read));
        subscriptions.push(
            stream::iter(first)
                .chain(pages)
                .chain(stream::iter([ended]))
                .boxed(),
        );
    }

    // The client reconnects when a pool is added, and so covers its partitions.
    let (mut layouts, total) = (
        exchange.context().partitions().watch_layout(),
        cursor.offsets.len(),
    );
    let grown = async move { drop(layouts.wait_for(|it| it.total() as usize > total).await) };
    let retry_ms = limits::RETRY_DELAY_UNAVAILABLE.as_millis();
    let head = Bytes::from(format!("retry: {retry_ms}\nid: {}\n\n", cursor.text()));
    let live = Live {
        pages: stream::select_all(subscriptions).take_until(grown).boxed(),
        reporter: filters[0].0,
        exchange,
        cursor,
    };
    let chunks = stream::unfold(Some(live), async |live| {
        let mut live = live?;
        match live.next_chunk().await.transpose()? {
            Ok(chunk) => Some((chunk, Some(live))),
            Err(problem) => {
                let (_, problem) = problem.into_json(Operation::Read);
                Some((format!("event: problem\ndata: {problem}\n\n").into(), None))
            }
        }
    });
    let chunks = stream::iter([head]).chain(chunks).map(Ok::<_, Infallible>);
    let mut response = response("text/event-stream", axum::body::Body::from_stream(chunks));
    // nginx would otherwise hold events back until its buffer is full.
    response
        .headers_mut()
        .insert("x-accel-buffering", HeaderValue::from_static("no"));
    Ok(response)
}

/// An open stream of server-sent events.
struct Live {
    exchange: Exchange,
    pages: Pages,
    cursor: Cursor,
    /// The partition whose empty pages are reported, so that an idle stream has one id a second.
    reporter: u32,
}

impl Live {
    async fn next_chunk(&mut self) -> Result<Option<Bytes>, Problem> {
        while let Some(page) = self.pages.next().await.transpose()? {
            let (partition, mut cursor) = (page.partition as usize, self.cursor.clone());
            self.cursor.offsets[partition] = page.next_offset.max(cursor.offsets[partition]);
            if page.events.is_empty() && page.partition != self.reporter {
                continue;
            }
            let last = self.cursor.text();
            let chunk = self.exchange.convert(page.encoded_len(), move || {
                let mut chunk = String::new();
                for event in &page.events {
                    cursor.offsets[partition] = event.offset + 1;
                    chunk += &format!("id: {}\ndata: {}\n\n", cursor.text(), to_json(event));
                }
                match chunk.is_empty() {
                    true => format!("id: {last}\n\n"),
                    false => chunk,
                }
            });
            let chunk = chunk.await?.into_bytes();
            return self.exchange.count(chunk, false).map(Some);
        }
        Ok(None)
    }
}
