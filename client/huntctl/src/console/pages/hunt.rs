//! One hunt: its scoreboard and its clues, now or at a past moment.

use huntlog_client::proto;
use huntlog_json::{player_name, points};
use huntlog_util::text::fitted;
use huntlog_util::time::ns_of;
use maud::{Markup, html};
use tokio::time::timeout;

use super::hunts::state_badge;
use super::timeline::{self, Chosen, clock_of};
use super::{Sources, View};
use crate::console::html::{
    Tone, badge, bar, cells, field, form, link, number, pager, panel, table, text, time,
};
use crate::console::limits::{LISTED_WIDTH, PAGE_ROWS, PAST_WAIT};
use crate::console::problem::Problem;
use crate::console::query::Query;
use crate::console::routes::Page;
use crate::lookup;
use crate::output::counted;
use crate::past::moment::Clock;

/// The least delay between a solve and its logging that suggests a replayed hunt.
const REPLAY_DELAY_NS: i128 = 3_600_000_000_000;

/// Returns the present state of the hunt that `query` names.
pub(super) async fn fetch(sources: &Sources<'_>, query: &Query) -> Result<proto::Hunt, Problem> {
    Ok(lookup::hunt(&sources.client, query.required("hunt")?).await?)
}

pub(super) fn clues_of(hunt: &proto::Hunt) -> &[proto::Clue] {
    hunt.definition.as_ref().map_or(&[], |it| &it.clues)
}

/// Returns the number of clues that the parameter `clues` skips, and the clues of that page.
pub(super) fn page_of_clues<'a>(
    query: &Query,
    hunt: &'a proto::Hunt,
) -> Result<(u64, impl Iterator<Item = &'a proto::Clue> + use<'a>), Problem> {
    let skip: usize = query.parsed("clues")?.unwrap_or(0);
    let clues = clues_of(hunt).iter().skip(skip).take(PAGE_ROWS as usize);
    Ok((skip as u64, clues))
}

/// Shows a name, and the id if that is different.
pub(super) fn named(name: &str, id: &str) -> Markup {
    match name.trim() {
        name if name.is_empty() || name == id => text(id),
        name => html! { (text(name)) " " span.id { (text(id)) } },
    }
}

pub(super) async fn view(sources: &Sources<'_>, query: &Query) -> Result<View, Problem> {
    let clock = clock_of(query)?;
    let skip = query.parsed::<u32>("skip")?.map_or(0, u64::from);
    let hunt = fetch(sources, query).await?;
    let read_board = async {
        let chosen = Chosen::of(sources, query, &hunt).await?;
        let request = proto::GetScoreboardRequest {
            hunt: hunt.id.clone(),
            page_size: PAGE_ROWS,
            skip,
            at: chosen.moment,
            ..Default::default()
        };
        let client = chosen
            .moment
            .map_or(&sources.client, |_| &sources.fold_client);
        let board = client.scoreboard(request).await?;
        Ok::<_, Problem>((chosen.time(board.as_of.unwrap_or_default()), board))
    };
    let board = read_board.await;
    let past = sources.pasts.get(&sources.fold_client, &hunt, clock);
    let past = timeout(PAST_WAIT, past).await.ok();

    let shown = board.as_ref().ok().and_then(|(time, _)| *time);
    let rows = board.as_ref().map_or(&[][..], |(_, it)| &it.rows[..]);
    let chart = past
        .iter()
        .flatten()
        .find_map(|it| timeline::ranks(it, &hunt, rows, shown));
    let title = hunt.definition.as_ref().map_or("", |it| &it.title);
    let schedule = hunt.definition.iter().flat_map(|definition| {
        [
            ("Start", definition.starts_at),
            ("Freeze", definition.freeze_at),
            ("End", definition.ends_at),
        ]
    });
    let is_plain = hunt.definition.as_ref().is_some_and(|it| it.no_clues);
    let head = html! {
        .title {
            h1 { (named(title, &hunt.id)) }
            (state_badge(hunt.state()))
        }
        p.muted.links {
            span { (counted(number(hunt.players), "player")) ", " (counted(number(hunt.revision), "event")) }
            @for (label, moment) in schedule {
                @if moment.is_some() { span { (label) " " (time(moment)) } }
            }
            @if !is_plain { (link(&query.carry(Page::Players, &["hunt"]), "Find players")) }
            (link(&query.carry(Page::Events, &["hunt"]), "Events"))
            @if !is_plain { (link(&query.carry(Page::WhatIf, &["hunt"]), "What-if")) }
            @if hunt.titles_cut { span { "Long titles are cut." } }
        }
        (timeline::controls(query, past.as_ref(), shown))
    };
    let body = board.and_then(|(_, board)| {
        Ok(html! {
            div { @if clock == Clock::Log && seems_replayed(&board) {
                p.notice {
                    "These events were logged long after they occurred. "
                    (link(&query.without("at").with("clock", "occurred"), "Use the recorded times"))
                    " to see the hunt as it was played."
                }
            } }
            .columns {
                (panel("Scoreboard", scoreboard(query, &hunt, &board, clock, skip)))
                div {
                    div { @if let Some(chart) = chart { (panel("Ranks over time", chart)) } }
                    (panel("Clues", clues(query, &hunt, &board)?))
                }
            }
        })
    });
    Ok(View {
        title: hunt.id.clone(),
        head,
        body,
        is_live: query.get("at").is_none()
            || past.is_none_or(|past| past.is_ok_and(|it| it.is_behind(&hunt))),
    })
}

fn seems_replayed(board: &proto::GetScoreboardResponse) -> bool {
    let delay = |row: &proto::ScoreboardRow| {
        Some(ns_of(row.last_solve_at?) - ns_of(row.last_solve_occurred_at?))
    };
    board.rows.first().and_then(delay) > Some(REPLAY_DELAY_NS)
}

fn scoreboard(
    query: &Query,
    hunt: &proto::Hunt,
    board: &proto::GetScoreboardResponse,
    clock: Clock,
    skip: u64,
) -> Markup {
    let kept = ["hunt", "at", "clock"];
    let rows = board.rows.iter().map(|row| {
        let to = query.carry(Page::Player, &kept).with("player", &row.player);
        let last_solve = match clock {
            Clock::Log => row.last_solve_at,
            Clock::Occurred => row.last_solve_occurred_at,
        };
        let name = fitted(player_name(row), LISTED_WIDTH);
        cells![
            number(row.rank),
            html! { a href=(to.url()) title=(row.player) { (text(&name)) @if row.display_name_cut { "…" } } },
            html! { b { (number(points(row.points, row.signed_points))) } },
            html! { (bar("Clues solved", row.solved, board.clues.len())) span.count { (row.solved) } },
            html! { span.time { (time(last_solve)) } },
        ]
    });
    let headings = [
        "Rank#",
        "Player",
        "Points#",
        "Solved#",
        "~Last solve (UTC)#",
    ];
    let as_of = board.as_of.unwrap_or_default();
    html! {
        p.muted.small {
            "After event " (number(as_of.revision)) " of " (number(hunt.revision.max(as_of.revision))) " "
            @if as_of.frozen { (badge(Tone::Warning, "frozen for the public")) }
        }
        (table("Scoreboard", &headings, rows, "No player is on this page of the scoreboard."))
        (pager(query, "skip", skip, board.total))
        (form(query, Page::Player, &kept, field(query, "player", "Player id", ""), "Open"))
    }
}

fn clues(
    query: &Query,
    hunt: &proto::Hunt,
    board: &proto::GetScoreboardResponse,
) -> Result<Markup, Problem> {
    let (skip, clues) = page_of_clues(query, hunt)?;
    // A definition can change, so a past moment may lack some of today's clues.
    let rows = clues.filter_map(|clue| {
        let stats = board.clues.iter().find(|it| it.clue == clue.id)?;
        let solves = html! {
            (bar("Share of the players", stats.solves, board.total.max(1)))
            span.count { (number(stats.solves)) }
        };
        Some(cells![
            named(&clue.title, &clue.id),
            number(stats.attempts),
            solves
        ])
    });
    Ok(html! {
        (table("Clues", &["Clue", "Attempts#", "Solves#"], rows, "No clue is on this page."))
        (pager(query, "clues", skip, clues_of(hunt).len() as u64))
    })
}
