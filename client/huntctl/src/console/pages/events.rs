//! The events page: the newest matching events of all partitions, or those before or after a position.

use std::cmp::Reverse;

use huntlog_client::proto::{CommittedEvent, EventType, ReadAllRequest};
use huntlog_json::{event_type, kind_name};
use huntlog_proto::EARLIEST;
use huntlog_util::text::printable;
use huntlog_util::time::{ns_of, parse_time, parse_time_or_date, wall_ns};
use maud::{Markup, html};
use prost_types::Timestamp;
use serde_json::{Value, json};

use super::event_list::EventList;
use super::{Sources, View};
use crate::append::describe_effect;
use crate::console::html::{
    Tone, badge, cells, command, field, form, hunt_link, link, number, table, text, time,
};
use crate::console::limits::{FIELD_CHARS_MAX, PAGE_ROWS, VIEW_LIFETIME};
use crate::console::problem::Problem;
use crate::console::query::Query;
use crate::console::routes::Page;
use crate::flags::{FilterArguments, parse_filter};

/// The parameters that make the page stand still.
const POSITIONS: [&str; 4] = ["before", "after", "from_time", "until_time"];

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
        (field(query, "from_time", "Logged from", "2027-05-01T14:00Z"))
        (field(query, "until_time", "Logged before", "2027-05-01T14:05Z"))
    };
    let controls = form(query, Page::Events, &[], fields, "Filter");
    View {
        is_live: is_following(query),
        ..View::titled(query, controls, list(sources, query).await)
    }
}

fn is_following(query: &Query) -> bool {
    POSITIONS.iter().all(|name| query.get(name).is_none())
}

/// Parses a time. One without a zone is in UTC, like those that the console shows.
fn time_of(query: &Query, name: &str) -> Result<Option<Timestamp>, Problem> {
    let parse = |text: &str| parse_time(&format!("{text}Z")).or_else(|_| parse_time_or_date(text));
    let parsed = query.get(name).map(|text| parse(text.trim())).transpose();
    parsed.map_err(|error| Problem::usage(error.to_string()))
}

/// Returns the arguments of `event read` that select the page's events.
fn arguments(query: &Query) -> FilterArguments {
    let values = |name| Vec::from_iter(query.get(name).map(|it| it.trim().to_owned()));
    let custom_type = values("custom_type");
    // An event has to match only one of the two, so the kind would select every type.
    let mut kind = values("kind");
    kind.retain(|kind| kind != "custom" || custom_type.is_empty());
    FilterArguments {
        partition: None,
        hunt: values("hunt"),
        player: values("player"),
        kind,
        effect: Vec::new(),
        custom_type,
    }
}

fn request(query: &Query) -> Result<ReadAllRequest, Problem> {
    let from_time = time_of(query, "from_time")?;
    // A read would wait for a time in the future, and a page shows what there is.
    let until_time = time_of(query, "until_time")?.filter(|time| ns_of(*time) < wall_ns().into());
    let before = query.text("before");
    let is_forwards = before.is_empty() && (query.get("after").is_some() || from_time.is_some());
    Ok(ReadAllRequest {
        start: query.get("after").unwrap_or(EARLIEST).to_owned(),
        filter: Some(parse_filter(arguments(query))?),
        from_time,
        until_time,
        last: if is_forwards { 0 } else { PAGE_ROWS },
        max_events: if is_forwards { PAGE_ROWS.into() } else { 0 },
        before,
        ..ReadAllRequest::default()
    })
}

async fn list(sources: &Sources<'_>, query: &Query) -> Result<Markup, Problem> {
    let request = request(query)?;
    let count = sources.client.layout().await?.total();
    let list = EventList::read(&sources.client, request.clone()).await?;
    let mut events = Vec::from_iter(&list.events);
    events.sort_by_key(|it| Reverse((it.committed_at.map(ns_of), it.partition, it.offset)));

    let is_forwards = request.last == 0;
    let has_older = is_forwards || list.is_full;
    let has_newer = if is_forwards {
        list.is_full
    } else {
        !request.before.is_empty()
    };
    let anywhere = query.without("before").without("after");
    let newest = POSITIONS
        .iter()
        .fold(query.clone(), |query, name| query.without(name));
    let is_sampled = has_older && are_within_an_update(&events);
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
                @if !is_following(query) {
                    (badge(Tone::Plain, "paused"))
                    (link(&newest, "Follow the newest"))
                } @else {
                    (badge(Tone::Good, "following"))
                    (link(&query.with("before", &list.end), "Pause"))
                    @if is_sampled {
                        span.muted {
                            "Sampled: events came too fast to show each one. "
                            "Pause to page through all."
                        }
                    }
                }
            }
            (table("Events", &headings, rows, "No event matches."))
            .pager {
                @if has_newer {
                    (link(&anywhere.with("after", &list.end), "Newer"))
                }
                @if has_older {
                    (link(&anywhere.without("from_time").with("before", &list.start), "Older"))
                }
                @if list.skipped.iter().any(|it| it.older_elsewhere) {
                    span { "A node that was not reached may have older events." }
                } @else if !list.skipped.is_empty() {
                    span { "Retention has deleted older events." }
                }
            }
            @if !events.is_empty() {
                p.muted.small { "An ellipsis marks content that is cut. This command prints the events whole:" }
                (command(&read_command(sources, query, &list)))
            }
        }
    })
}

/// Whether these events, the newest first, were logged so fast that updates may skip some.
fn are_within_an_update(events: &[&CommittedEvent]) -> bool {
    let times = events.first().zip(events.last());
    let span = times.and_then(|(a, b)| Some(ns_of(a.committed_at?) - ns_of(b.committed_at?)));
    span.is_some_and(|ns| ns < 2 * VIEW_LIFETIME.as_nanos().cast_signed())
}

/// Returns a command for the events of `list`. It can print others that have the same times too.
fn read_command(sources: &Sources<'_>, query: &Query, list: &EventList) -> String {
    let FilterArguments {
        hunt,
        player,
        kind,
        custom_type,
        ..
    } = arguments(query);
    let newest = list
        .events
        .iter()
        .filter_map(|it| it.committed_at)
        .max_by_key(|it| ns_of(*it));
    let after_newest = newest.map(|time| Timestamp {
        nanos: time.nanos + 1,
        ..time
    });
    let options = [
        ("hunt", hunt.first().cloned()),
        ("player", player.first().cloned()),
        ("type", kind.first().cloned()),
        ("custom-type", custom_type.first().cloned()),
        ("from", Some(list.start.clone())),
        ("until-time", after_newest.map(|time| time.to_string())),
        ("limit", Some("0".to_owned())),
    ];
    let options = options
        .iter()
        .filter_map(|(name, value)| Some((*name, value.as_deref()?)));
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
    // Each value is cut by itself, so that a long one hides no other.
    let fields = fields.chain(document["metadata"].as_object().into_iter().flatten());
    let fields = fields.map(|(name, value)| match value {
        Value::String(content) => (name, cut(content)),
        other => (name, cut(&other.to_string())),
    });
    let effects = Vec::from_iter(committed.effects.iter().map(describe_effect)).join(", ");
    // A custom event can name a player who has no page.
    let player = Query::to(if kind == "custom" {
        Page::Events
    } else {
        Page::Player
    })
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
