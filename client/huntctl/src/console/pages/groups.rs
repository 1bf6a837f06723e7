//! The consumer groups: their list, and one group with its failing keys and parked events.

use crate::nodes::choose_partitions;
use futures::future::try_join_all;
use huntlog_client::proto;
use maud::{Markup, html};
use serde_json::Value;
use tokio::time::Instant;

use super::{Sources, View};
use crate::console::html::{
    Tone, badge, cells, command, figure, hunt_link, link, number, pager, panel, tab, table, text,
    time, token_pager,
};
use crate::console::limits::{PAGE_ROWS, REFUSAL_PAUSE};
use crate::console::problem::{Kind, Problem};
use crate::console::query::Query;
use crate::console::routes::Page;
use crate::group::show::{differences, fetch, figures, losses, partition_of};
use crate::lookup::first_event;

fn state(group: &proto::GetGroupResponse, figures: &Value) -> Markup {
    let marks = figures["warnings"].as_array().into_iter().flatten();
    let mut marks = Vec::from_iter(marks.filter_map(Value::as_str));
    marks.extend((!differences(group).is_empty()).then_some("partitions differ"));
    html! {
        @for mark in &marks { (badge(Tone::Warning, mark)) " " }
        // An attached worker may hang, so only an empty backlog is evidence of delivery.
        @if marks.is_empty() && figures["lag_events"] == 0 { (badge(Tone::Good, "up to date")) }
        @else if marks.is_empty() { (badge(Tone::Plain, "events pending")) }
    }
}

/// Returns the lag in events, and the age of the oldest one.
fn lag_texts(group: &proto::GetGroupResponse, figures: &Value) -> [String; 2] {
    if !group.unread_partitions.is_empty() {
        return ["unknown"; 2].map(str::to_owned);
    }
    let seconds = figures["lag_seconds"].as_f64().unwrap_or_default();
    [number(&figures["lag_events"]), format!("{seconds:.0} s")]
}

pub(super) async fn list(sources: &Sources<'_>, query: &Query) -> Result<Markup, Problem> {
    let skip: usize = query.parsed("skip")?.unwrap_or(0);
    let request = proto::ListGroupsRequest::default();
    let names = sources.client.list_groups(request).await?.groups;
    let row = async |name: &String| {
        let group = fetch(&sources.client, name).await?;
        let figures = figures(&group);
        let [lag, oldest] = lag_texts(&group, &figures);
        Ok::<_, Problem>(cells![
            link(&Query::to(Page::Group).with("group", name), text(name)),
            state(&group, &figures),
            lag,
            oldest,
            number(&figures["workers"]),
            number(&figures["retrying_keys"]),
            number(&figures["held_keys"]),
            number(&figures["parked_events"]),
        ])
    };
    let rows = try_join_all(names.iter().skip(skip).take(PAGE_ROWS as usize).map(row)).await?;
    let empty = html! {
        @if names.is_empty() {
            p { "There is no group here. A group hands events to your handlers. This one would get every solve:" }
            (command(&sources.commands.line("group create", &["solves"], &[("effect", "clue_solved")])))
        } @else {
            p { "This page is past the last group." }
        }
    };
    let headings = [
        "Group",
        "State",
        "Lag#",
        "~Oldest#",
        "~Workers#",
        "~Retrying#",
        "~Held#",
        "~Parked#",
    ];
    Ok(html! {
        section.panel {
            (table("Groups", &headings, rows, empty))
            (pager(query, "skip", skip as u64, names.len() as u64))
        }
    })
}

pub(super) async fn view(sources: &Sources<'_>, query: &Query) -> Result<View, Problem> {
    let name = query.required("group")?;
    let group = fetch(&sources.client, name).await?;
    let figures = figures(&group);
    let [lag, oldest] = lag_texts(&group, &figures);

    // Keys and parked events are listed by partition. Start with one that needs attention.
    let troubles = |it: &proto::GroupPartition| it.held_keys + it.retrying_keys + it.parked_events;
    let troubled = group.partitions.iter().find(|it| troubles(it) > 0);
    let default = troubled.or(group.partitions.first()).map(partition_of);
    let count = sources.client.layout().await?.total();
    let chosen = choose_partitions(count, query.parsed("partition")?.or(default));
    let partition = chosen?.start;
    let query = &query.with("partition", partition);
    let (keys, parked) = tokio::try_join!(
        failing_keys(sources, query, name, partition),
        parked_events(sources, query, name, partition)
    )?;

    let shown = group
        .partitions
        .iter()
        .filter(|it| partition_of(it) == partition);
    let workers = shown.flat_map(|it| &it.workers);
    let workers = workers.map(|it| cells![text(&it.worker), format!("{} of 256", it.shares)]);
    let body = html! {
        div { @for warning in [losses(name, &group), differences(&group)].concat() {
            p.notice.warning { (text(&warning)) }
        } }
        dl.figures {
            (figure("Lag in events", lag))
            (figure("Oldest waiting event", oldest))
            (figure("Retrying keys", number(&figures["retrying_keys"])))
            (figure("Held keys", number(&figures["held_keys"])))
            (figure("Parked events", number(&figures["parked_events"])))
        }
        @if count > 1 { nav.switch aria-label="Partitions" { @for it in &group.partitions {
            @let (number, troubles) = (partition_of(it), troubles(it));
            @let label = match troubles {
                0 => format!("Partition {number}"),
                _ => format!("Partition {number}: {troubles} failing"),
            };
            (tab(&query.carry(Page::Group, &["group"]).with("partition", number), &label, number == partition))
        } } }
        (panel("Held and retrying keys", keys))
        (panel("Parked events", parked))
        (panel("Workers", table("Workers", &["Worker", "Shares of the keys#"], workers, "No worker is attached.")))
    };
    Ok(View {
        title: name.to_owned(),
        head: html! { .title { h1 { (text(name)) } (state(&group, &figures)) } },
        body: Ok(body),
        is_live: true,
    })
}

/// Returns the cells for the event at `offset`: a link to it, its hunt and its player.
fn event_cells(key: Option<&proto::GroupKey>, offset: u64) -> Vec<Markup> {
    let key = key.cloned().unwrap_or_default();
    let event = Query::to(Page::Events)
        .with("hunt", &key.hunt)
        .with("before", offset + 1);
    cells![
        link(&event, number(offset)),
        hunt_link(&key.hunt),
        text(&key.player)
    ]
}

async fn failing_keys(
    sources: &Sources<'_>,
    query: &Query,
    name: &str,
    partition: u32,
) -> Result<Markup, Problem> {
    let request = proto::ListKeysRequest {
        group: name.to_owned(),
        partition,
        page_size: PAGE_ROWS,
        page_token: query.text("keys"),
        ..Default::default()
    };
    let page = sources.client.list_keys(request).await?;
    let rows = page.keys.iter().map(|it| {
        let state = match it.held {
            true => badge(Tone::Warning, "held"),
            false => html! { "retry at " span.time { (time(it.retry_at)) } },
        };
        let rest = cells![it.attempts, state, text(&it.reason)];
        [event_cells(it.key.as_ref(), it.next_offset), rest].concat()
    });
    let headings = ["Offset#", "Hunt", "Player", "~Attempts#", "State", "Reason"];
    Ok(html! {
        (table("Keys", &headings, rows, "No key is held or waits for a retry."))
        (token_pager(query, "keys", &page.next_page_token))
        @if page.keys.iter().any(|it| it.held) {
            p.muted.small { "Once the cause is fixed, release the held keys of all partitions:" }
            (command(&sources.commands.line("group release --all", &[name], &[])))
        }
    })
}

/// Adds each event's player to its key, which has none in a group that is ordered by hunt. The page
/// needs only the role `operator`, so it does without the players if the events cannot be read.
async fn add_players(sources: &Sources<'_>, partition: u32, events: &mut [proto::ParkedEvent]) {
    let refused_at = *sources.parked_refused_at.lock().await;
    if refused_at.is_some_and(|it| it.elapsed() < REFUSAL_PAUSE) {
        return;
    }
    let client = sources.client.at(partition);
    for parked in events {
        let key = parked.key.get_or_insert_default();
        if parked.lost || !key.player.is_empty() {
            continue;
        }
        let found = match first_event(&client, parked.offset, None).await {
            Ok(found) => found.filter(|it| it.offset == parked.offset),
            Err(error) => {
                if Problem::from(error).kind == Kind::Forbidden {
                    *sources.parked_refused_at.lock().await = Some(Instant::now());
                }
                return;
            }
        };
        if let Some(event) = found.and_then(|it| it.event) {
            key.player = event.player;
        }
    }
}

async fn parked_events(
    sources: &Sources<'_>,
    query: &Query,
    name: &str,
    partition: u32,
) -> Result<Markup, Problem> {
    let request = proto::ListParkedRequest {
        group: name.to_owned(),
        partition,
        page_size: PAGE_ROWS,
        page_token: query.text("parked"),
        consistency: None,
    };
    let mut page = sources.client.list_parked(request).await?;
    add_players(sources, partition, &mut page.events).await;
    let rows = page.events.iter().map(|it| {
        let reason = html! {
            (text(&it.reason)) " "
            @if it.replaying { (badge(Tone::Plain, "replaying")) }
            @if it.lost { (badge(Tone::Bad, "deleted by retention")) }
        };
        let rest = cells![
            it.attempts,
            html! { span.time { (time(it.parked_at)) } },
            reason
        ];
        [event_cells(it.key.as_ref(), it.offset), rest].concat()
    });
    let headings = [
        "Offset#",
        "Hunt",
        "Player",
        "~Attempts#",
        "~Parked (UTC)",
        "Reason",
    ];
    Ok(html! {
        (table("Parked events", &headings, rows, "No event is parked."))
        (token_pager(query, "parked", &page.next_page_token))
        @if !page.events.is_empty() {
            p.muted.small { "Once the cause is fixed, give them one more attempt:" }
            (command(&sources.commands.line("group parked replay", &[name], &[("partition", &partition.to_string())])))
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lag(seconds: i64) -> proto::GroupLag {
        proto::GroupLag {
            events: 1,
            age: Some(prost_types::Duration { seconds, nanos: 0 }),
            estimated: false,
        }
    }

    #[test]
    fn the_lag_is_unknown_if_a_partition_was_not_read() {
        let group = proto::GetGroupResponse {
            unread_partitions: [(0, "no leader".to_owned())].into(),
            ..Default::default()
        };
        assert_eq!(lag_texts(&group, &figures(&group)), ["unknown"; 2]);
    }

    #[test]
    fn a_group_is_green_only_if_no_partition_has_anything_left() {
        let check = |change: fn(&mut proto::GroupPartition), tone, words| {
            let idle = proto::GroupPartition {
                workers: vec![proto::GroupWorker::default()],
                ..Default::default()
            };
            let mut group = proto::GetGroupResponse {
                partitions: vec![idle; 2],
                ..Default::default()
            };
            change(&mut group.partitions[1]);
            let shown = state(&group, &figures(&group));
            assert_eq!(shown.0.trim(), badge(tone, words).0);
        };
        check(|_| (), Tone::Good, "up to date");
        check(|it| it.lag = Some(lag(1)), Tone::Plain, "events pending");
        check(|it| it.lag = Some(lag(61)), Tone::Warning, "lagging");
        check(|it| it.retrying_keys = 1, Tone::Warning, "retrying");
        check(|it| it.held_keys = 1, Tone::Warning, "held keys");
        check(|it| it.parked_events = 1, Tone::Warning, "parked events");
        check(|it| it.workers.clear(), Tone::Warning, "no worker");
        check(|it| it.stalled = true, Tone::Warning, "stalled");
    }
}
