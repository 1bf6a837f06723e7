//! The events page: the newest matching events of all partitions, or those before a cursor.

use std::cmp::Reverse;

use futures::future::try_join_all;
use huntlog_client::proto::{CommittedEvent, EventType, ReadRequest};
use huntlog_client::{CallError, Client, VectorCursor};
use huntlog_ids::Layout;
use huntlog_json::{event_type, kind_name};
use huntlog_util::text::printable;
use huntlog_util::time::{ns_of, parse_time};
use maud::{Markup, html};
use prost_types::Timestamp;
use serde_json::{Value, json};

use super::event_search::search_before;
use super::{Sources, View};
use crate::append::describe_effect;
use crate::command::partitions::{end_offsets, extend_to_pools};
use crate::console::html::{
    Tone, badge, cells, command, field, form, hunt_link, link, number, table, text, time,
};
use crate::console::limits::{FIELD_CHARS_MAX, PAGE_ROWS, VIEW_LIFETIME};
use crate::console::problem::Problem;
use crate::console::query::Query;
use crate::console::routes::Page;
use crate::failure::Failure;
use crate::flags::{FilterArguments, parse_filter};

pub(super) async fn view(sources: &Sources<'_>, query: &Query) -> View {
    let kinds = (1..).map_while(|number: i32| EventType::try_from(number).ok());
    let fields = html! {
        (field(query, "hunt", "Hunt id", "any"))
        (field(query, "player", "Player id", "any"))
        label { "Kind" select name="kind" {
            option value="" { "any" }
            @for kind in kinds.map(event_type) {
                option selected[query.get("kind") == Some(&kind)] { (kind) }
            }
        } }
        (field(query, "custom_type", "Custom type", "any"))
        (field(query, "until_time", "Logged before", "2027-05-01T14:05Z"))
    };
    let controls = form(query, Page::Events, &[], fields, "Filter");
    View {
        is_live: query.get("before").or(query.get("until_time")).is_none(),
        ..View::titled(query, controls, list(sources, query).await)
    }
}

/// Returns the offset in each partition below which events are shown.
async fn ends(sources: &Sources<'_>, query: &Query, layout: &Layout) -> Result<Vec<u64>, Problem> {
    let count = layout.total();
    let ends = end_offsets(&sources.client).await?.into_iter();
    let Some(ends) = ends.take(count as usize).collect::<Option<Vec<_>>>() else {
        let why = "the node that responded does not run every partition; see the cluster page";
        return Err(Failure::Unavailable(why.to_owned()).into());
    };
    // A single offset is enough where only one partition is read.
    let is_single = count == 1 || query.get("hunt").is_some();
    let before = match query.parsed::<u64>("before") {
        Ok(Some(offset)) if is_single => vec![offset; ends.len()],
        _ => match query.parsed::<VectorCursor>("before")? {
            None => return Ok(ends),
            Some(cursor) => extend_to_pools(cursor.offsets(), layout),
        },
    };
    if before.len() != ends.len() {
        let why = format!("`before` needs an offset for each of {count} partitions");
        return Err(Problem::usage(why));
    }
    Ok(std::iter::zip(ends, before)
        .map(|(a, b)| a.min(b))
        .collect())
}

async fn list(sources: &Sources<'_>, query: &Query) -> Result<Markup, Problem> {
    let values = |name| Vec::from_iter(query.get(name).map(str::to_owned));
    let filter = parse_filter(FilterArguments {
        partition: None,
        hunt: values("hunt"),
        player: values("player"),
        kind: values("kind"),
        effect: Vec::new(),
        custom_type: values("custom_type"),
    })?;
    let layout = sources.client.layout().await?;
    let count = layout.total();
    let mut ends = ends(sources, query, &layout).await?;
    if let Some(hunt) = query.get("hunt") {
        let home = sources.client.locate(hunt).await?;
        for (_, end) in (0..).zip(&mut ends).filter(|(it, _)| *it != home) {
            *end = 0;
        }
    }
    if let Some(time) = query.get("until_time") {
        let time = parse_time(time).map_err(|error| Problem::usage(error.to_string()))?;
        for (partition, end) in (0..).zip(&mut ends).filter(|(_, end)| **end > 0) {
            *end = end_at(&sources.client.at(partition), *end, time).await?;
        }
    }
    let searches = (0..count).zip(&ends).map(|(partition, end)| {
        search_before(sources.client.at(partition), Some(filter.clone()), *end)
    });
    let found = try_join_all(searches).await?;

    // Merge the partitions by time. The next page begins after each one's newest event left over.
    let mut events = Vec::from_iter(found.iter().flat_map(|it| &it.events));
    events.sort_by_key(|it| Reverse((it.committed_at.map(ns_of), it.partition, it.offset)));
    let mut older = Vec::from_iter(found.iter().map(|it| it.from));
    for event in events.split_off(events.len().min(PAGE_ROWS as usize)) {
        let offset = &mut older[event.partition as usize];
        *offset = (*offset).max(event.offset + 1);
    }
    let has_older = std::iter::zip(&older, &found).any(|(offset, it)| *offset > it.earliest);

    let before = |offsets: Vec<u64>| query.with("before", VectorCursor::from(offsets));
    let is_sampled =
        has_older && events.len() == PAGE_ROWS as usize && are_within_an_update(&events);
    let empty = match has_older {
        true => "No event matches in the part of the log that was searched. Go on with “Older”.",
        false => "No event matches.",
    };
    let headings = [
        "Offset#",
        "~Logged (UTC)",
        "Hunt",
        "Player",
        "Kind",
        "Content",
    ];
    let rows = events.iter().map(|it| row(it, count));
    Ok(html! {
        section.panel.events {
            p.links {
                @if query.get("before").or(query.get("until_time")).is_some() {
                    (badge(Tone::Plain, "paused"))
                    (link(&query.without("before").without("until_time"), "Follow the newest"))
                } @else {
                    (badge(Tone::Good, "following"))
                    (link(&before(ends), "Pause"))
                    @if is_sampled {
                        span.muted {
                            "Sampled: events came too fast to show each one. "
                            "Pause to page through all."
                        }
                    }
                }
            }
            (table("Events", &headings, rows, empty))
            .pager {
                @if has_older {
                    (link(&before(older), "Older"))
                }
                @if found.iter().any(|partition| partition.older_elsewhere) {
                    span { "A node that was not reached may have older events." }
                } @else if !has_older && found.iter().any(|it| it.earliest > 0) {
                    span { "Retention has deleted older events." }
                }
            }
            p.muted.small { "An ellipsis marks content that is cut. This command prints events whole:" }
            (command(&read_command(sources, query)))
        }
    })
}

/// Returns the offset of the first event that was logged at `time` or later, or else `end`.
async fn end_at(client: &Client, end: u64, time: Timestamp) -> Result<u64, CallError> {
    let mut reader = client
        .read(ReadRequest {
            until_offset: Some(end),
            until_time: Some(time),
            last: 1,
            ..ReadRequest::default()
        })
        .or_earliest();
    reader.next_page().await?;
    Ok(reader.end_offset().unwrap_or(end))
}

/// Whether these events, the newest first, were logged so fast that updates may skip some.
fn are_within_an_update(events: &[&CommittedEvent]) -> bool {
    let times = events.first().zip(events.last());
    let span = times.and_then(|(a, b)| Some(ns_of(a.committed_at?) - ns_of(b.committed_at?)));
    span.is_some_and(|ns| ns < 2 * VIEW_LIFETIME.as_nanos().cast_signed())
}

fn read_command(sources: &Sources<'_>, query: &Query) -> String {
    let options = [
        ("hunt", "hunt"),
        ("player", "player"),
        ("type", "kind"),
        ("custom-type", "custom_type"),
        ("until-time", "until_time"),
    ]
    .into_iter();
    let options = options.filter_map(|(option, name)| Some((option, query.get(name)?)));
    sources
        .commands
        .line("event read", &[], &Vec::from_iter(options))
}

fn cut(content: &str) -> Markup {
    let end = content
        .char_indices()
        .nth(FIELD_CHARS_MAX)
        .map(|(end, _)| end);
    html! { (printable(&content[..end.unwrap_or(content.len())])) @if end.is_some() { "…" } }
}

fn row(committed: &CommittedEvent, partition_count: u32) -> Vec<Markup> {
    let event = committed.event.clone().unwrap_or_default();
    let kind = kind_name(&event);
    let document = json!(huntlog_json::Event::from(&event));
    let fields = document[kind].as_object().into_iter().flatten();
    let fields = fields.chain(
        document
            .as_object()
            .and_then(|it| it.get_key_value("metadata")),
    );
    let fields = fields.map(|(name, value)| match value {
        Value::String(content) => (name, cut(content)),
        other => (name, cut(&other.to_string())),
    });
    let effects = Vec::from_iter(committed.effects.iter().map(describe_effect)).join(", ");
    let player = Query::to(Page::Player)
        .with("hunt", &event.hunt)
        .with("player", &event.player);
    cells![
        match partition_count {
            1 => number(committed.offset),
            _ => format!("{}:{}", committed.partition, committed.offset),
        },
        html! { span.time { (time(committed.committed_at)) } },
        hunt_link(&event.hunt),
        html! { @if !event.player.is_empty() { (link(&player, text(&event.player))) } },
        kind,
        html! {
            @for (name, content) in fields { span.field { span.id { (name) } " " code { bdi { (content) } } } " " }
            @if committed.texts_cut { "…" }
            @if committed.redacted { " " (badge(Tone::Plain, "redacted")) }
            @if committed.erased { " " (badge(Tone::Plain, "erased")) }
            .muted.small { bdi { (cut(&effects)) } }
        },
    ]
}
