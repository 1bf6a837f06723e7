//! One player's progress, now or at a past moment.

use huntlog_client::proto;
use huntlog_json::points;
use maud::{Markup, html};

use super::hunt::{self, clues_of, named, page_of_clues};
use super::timeline::Chosen;
use super::{Sources, View};
use crate::command::player::describe_status;
use crate::console::html::{
    Tone, badge, cells, figure, link, number, pager, panel, table, text, time,
};
use crate::console::problem::Problem;
use crate::console::query::Query;
use crate::console::routes::Page;

pub(super) async fn view(sources: &Sources<'_>, query: &Query) -> Result<View, Problem> {
    let id = query.required("player")?;
    let hunt = hunt::fetch(sources, query).await?;
    let chosen = Chosen::of(sources, query, &hunt).await?;
    let request = proto::GetPlayerRequest {
        hunt: hunt.id.clone(),
        player: id.to_owned(),
        at: chosen.moment,
        ..Default::default()
    };
    let response = sources.fold_client.player(request).await?;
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
    let headings = ["Clue", "State", "Attempts#", "~Attempts left#", "~Hints#"];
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
        progress.hints.len(),
    ]
}
