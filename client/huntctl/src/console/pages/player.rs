//! The players of a hunt: the search for them, and one player's progress at any moment.

use huntlog_client::proto;
use huntlog_json::{player_points, points};
use huntlog_util::text::{fitted, searchable};
use maud::{Markup, html};

use super::hunt::{self, clues_of, named, page_of_clues};
use super::timeline::Chosen;
use super::{Sources, View};
use crate::command::player::describe_status;
use crate::console::html::{
    Tone, badge, cells, field, figure, form, hunt_link, link, number, pager, panel, tab, table,
    text, time,
};
use crate::console::limits::{LISTED_WIDTH, PAGE_ROWS, PLAYER_READS_MAX};
use crate::console::problem::Problem;
use crate::console::query::Query;
use crate::console::routes::Page;
use crate::lookup;

const STATUSES: [&str; 4] = ["all", "hidden", "disqualified", "withdrawn"];

pub(super) async fn search(sources: &Sources<'_>, query: &Query) -> Result<View, Problem> {
    let status = query.get("status").unwrap_or("all");
    if !STATUSES.contains(&status) {
        return Err(Problem::usage(format!("`status` is one of {STATUSES:?}")));
    }
    let kept = query.carry(Page::Players, &["hunt", "name"]);
    let controls = html! {
        p.muted { "In " (hunt_link(query.required("hunt")?)) }
        (form(query, Page::Players, &["hunt", "status"], field(query, "name", "Part of a name or id", ""), "Find"))
        nav.switch aria-label="Status" { @for it in STATUSES { (tab(&kept.with("status", it), it, it == status)) } }
    };
    Ok(View {
        is_live: false,
        ..View::titled(query, controls, list(sources, query, status).await)
    })
}

async fn list(sources: &Sources<'_>, query: &Query, status: &str) -> Result<Markup, Problem> {
    let skip: usize = query.parsed("skip")?.unwrap_or(0);
    let part = searchable(query.text("name").trim());
    let mut request = proto::ListPlayersRequest {
        hunt: query.text("hunt"),
        page_size: 1_000,
        page_token: query.text("from"),
        ..Default::default()
    };
    let (mut found, mut total) = (Vec::new(), 0);
    for _ in 0..PLAYER_READS_MAX {
        let page = sources.client.players(request.clone()).await?;
        found.extend(page.players);
        (request.page_token, total) = (page.next_page_token, page.total);
        if request.page_token.is_empty() {
            break;
        }
    }
    let searched = found.len();
    found.retain(|it| status == "all" || describe_status(it).contains(status));
    let has_part = |text: &str| searchable(text).contains(&part);
    found.retain(|it| has_part(&it.display_name) || has_part(&it.id));

    let to = query.carry(Page::Player, &["hunt"]);
    let rows = found.iter().skip(skip).take(PAGE_ROWS as usize).map(|it| {
        let name = named(&fitted(&it.display_name, LISTED_WIDTH), &it.id);
        cells![
            link(&to.with("player", &it.id), name),
            describe_status(it),
            number(player_points(it)),
        ]
    });
    let next = query.without("skip").with("from", &request.page_token);
    Ok(html! { section.panel {
        @if (searched as u64) < total { p.notice.warning {
            "This search covers " (number(searched)) " of " (number(total)) " players, in the order of their ids. "
            @if !request.page_token.is_empty() { (link(&next, "Search the next ones")) }
        } }
        (table("Players", &["Player", "Status", "Points#"], rows, "No player matches."))
        (pager(query, "skip", skip as u64, found.len() as u64))
    } })
}

pub(super) async fn view(sources: &Sources<'_>, query: &Query) -> Result<View, Problem> {
    let id = query.required("player")?;
    let hunt = hunt::fetch(sources, query).await?;
    let chosen = Chosen::of(sources, query, &hunt).await?;
    let response = lookup::player(&sources.fold_client, &hunt.id, id, chosen.moment).await?;
    let shown = chosen.time(response.as_of.unwrap_or_default());
    let player = response.player.unwrap_or_default();

    let head = html! {
        .title {
            h1 { (named(&player.display_name, &player.id)) @if player.display_name_cut { "…" } }
            (badge(Tone::Plain, &describe_status(&player)))
        }
        p.muted.links {
            span { "In " (link(&query.carry(Page::Hunt, &["hunt", "at", "clock"]), text(&hunt.id))) }
            (link(&query.carry(Page::Events, &["hunt", "player"]), "Events"))
            @if shown.is_some() {
                b { "As of " (time(shown)) " UTC" }
                (link(&query.without("at"), "Back to now"))
            }
        }
    };
    let (skip, clues) = page_of_clues(query, &hunt)?;
    let (rows, total) = (
        clues.map(|clue| progress(&player, clue)),
        clues_of(&hunt).len(),
    );
    let headings = ["Clue", "State", "Attempts#", "~Attempts left#", "Hints"];
    let treasures = hunt.definition.iter().flat_map(|it| &it.treasures);
    let won = treasures.filter(|it| player.treasures.contains(&it.id));
    let won = won.map(|it| cells![named(&it.title, &it.id)]);
    let body = html! {
        dl.figures {
            (figure("Rank", player.row.as_ref().map_or("–".to_owned(), |it| number(it.rank))))
            (figure("Points", number(points(player.points, player.signed_points))))
            (figure("Clues solved", format!("{} of {total}", player.solved_clues.len())))
            (figure("Treasures", player.treasures.len()))
        }
        (panel("Progress", html! {
            (table("Progress", &headings, rows, "No clue is on this page."))
            (pager(query, "clues", skip, total as u64))
        }))
        @if !player.treasures.is_empty() {
            (panel("Treasures", table("Treasures", &["Treasure"], won, "The hunt no longer has them.")))
        }
    };
    Ok(View {
        title: player.id.clone(),
        head,
        body: Ok(body),
        is_live: chosen.moment.is_none(),
    })
}

fn progress(player: &proto::Player, clue: &proto::Clue) -> Vec<Markup> {
    let lockout = player.lockouts.iter().find(|it| it.clue == clue.id);
    let state = if player.solved_clues.contains(&clue.id) {
        badge(Tone::Good, "solved")
    } else if let Some(lockout) = lockout {
        badge(
            Tone::Warning,
            &format!("waits until {}", time(lockout.until)),
        )
    } else if player.open_clues.contains(&clue.id) {
        badge(Tone::Plain, "open")
    } else {
        html! { span.muted { "locked" } }
    };
    let progress = player.progress.iter().find(|it| it.clue == clue.id);
    let progress = progress.cloned().unwrap_or_default();
    cells![
        named(&clue.title, &clue.id),
        state,
        number(progress.attempts),
        progress.attempts_left.map_or("–".to_owned(), number),
        text(&progress.hints.join(", ")),
    ]
}
