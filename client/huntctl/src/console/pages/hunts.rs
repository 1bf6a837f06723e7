//! The list of hunts.

use huntlog_client::proto::{self, HuntState};
use huntlog_json::hunt_state;
use maud::{Markup, html};

use super::{Sources, View};
use crate::console::html::{
    Tone, badge, cells, command, field, form, hunt_link, number, table, text, token_pager,
};
use crate::console::limits::PAGE_ROWS;
use crate::console::problem::Problem;
use crate::console::query::Query;
use crate::console::routes::Page;

pub(super) async fn view(sources: &Sources<'_>, query: &Query) -> View {
    let open = form(
        query,
        Page::Hunt,
        &[],
        field(query, "hunt", "Hunt id", ""),
        "Open",
    );
    View::titled(query, open, list(sources, query).await)
}

pub(super) fn state_badge(state: HuntState) -> Markup {
    let tone = match state {
        HuntState::Running => Tone::Good,
        HuntState::Paused | HuntState::Cancelled => Tone::Warning,
        _ => Tone::Plain,
    };
    badge(tone, &hunt_state(state.into()))
}

async fn list(sources: &Sources<'_>, query: &Query) -> Result<Markup, Problem> {
    let request = proto::ListHuntsRequest {
        page_size: PAGE_ROWS,
        page_token: query.text("page"),
        ..Default::default()
    };
    let page = sources.client.hunts(request).await?;
    let rows = page.hunts.iter().map(|it| {
        let title = html! { (text(&it.title)) @if it.title_cut { "…" } };
        let (players, events) = (number(it.players), number(it.revision));
        cells![
            hunt_link(&it.id),
            title,
            state_badge(it.state()),
            players,
            events
        ]
    });
    let empty = html! {
        p { "There is no hunt yet. This command plays a generated one:" }
        (command(&sources.commands.line("play", &[], &[("rate", "200")])))
    };
    let headings = ["Hunt", "~Title", "State", "Players#", "~Events#"];
    Ok(html! {
        section.panel {
            (table("Hunts", &headings, rows, empty))
            (token_pager(query, "page", &page.next_page_token))
        }
    })
}
