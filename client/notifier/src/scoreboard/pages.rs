//! The HTML pages. Their links are relative, so that a proxy can serve them below any path.

use maud::{DOCTYPE, Markup, html};

use crate::delivery::path_of;

pub(super) fn index<'a>(hunts: impl Iterator<Item = &'a String>) -> String {
    let content = html! {
        h1 { "Scoreboards" }
        section.panel { @for hunt in hunts {
            a href={ "." (path_of(hunt)) } { bdi { (hunt) } }
        } }
    };
    document("Scoreboards", ".", &content)
}

/// Returns the frame that the script fills. `root` is the way from the page to the index.
pub(super) fn scoreboard(hunt: &str, root: &str) -> String {
    let content = html! {
        .title {
            h1 { bdi #title { (hunt) } }
            span #state.badge { "waiting" }
            span #frozen.badge.warning hidden { "frozen" }
            span #stale.badge.bad role="alert" hidden { "not live" }
        }
        section.panel {
            table aria-label="Scoreboard" data-events={ (root) (path_of(hunt)) "/events" } {
                thead { tr {
                    th.number { "Rank" }
                    th { "Player" }
                    th.number { "Points" }
                    th.number { "Solved" }
                    th.number.wide { "Last solve" }
                } }
                tbody {}
            }
            p #total.empty { "The scoreboard is not available yet." }
            noscript { p.empty { "This page needs JavaScript." } }
        }
        script type="module" src={ (root) "/scoreboard.js" } {}
    };
    document(hunt, root, &content)
}

fn document(title: &str, root: &str, content: &Markup) -> String {
    let document = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) }
                link rel="icon" href={ (root) "/icon.svg" };
                link rel="stylesheet" href={ (root) "/console.css" };
                link rel="stylesheet" href={ (root) "/scoreboard.css" };
            }
            body { main { (content) } }
        }
    };
    document.into_string()
}
