//! The HTML pages. Their links are relative, so that a proxy can serve them below any path.

use std::collections::BTreeMap;
use std::sync::Arc;

use maud::{DOCTYPE, Markup, html};

use super::board::Board;
use crate::delivery::path_of;

pub(super) fn index(boards: &BTreeMap<String, Arc<Board>>) -> String {
    let content = html! {
        h1 { "Scoreboards" }
        section.panel { @for (hunt, board) in boards {
            @let head = board.head().unwrap_or_default();
            .title {
                a href={ "." (path_of(hunt)) } { bdi { (head["title"].as_str().unwrap_or(hunt)) } }
                span.badge { (head["state"].as_str().unwrap_or("waiting")) }
            }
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
        p #schedule.links {}
        section.panel {
            form role="search" {
                label { "Find a player" input type="search" name="search"; }
                button { "Search" }
                a #all href="?" hidden { "All players" }
                a #to-history href="#history" hidden { "Ranks over time" }
            }
            table aria-label="Scoreboard" data-path={ (root) (path_of(hunt)) } {
                thead { tr {
                    th.number { "Rank" }
                    th { "Player" }
                    th.number { "Points" }
                    th.number { "Solved" }
                    th.number { "Last solve" }
                } }
                tbody {}
            }
            p #total.empty { "The scoreboard is not available yet." }
            nav.pager aria-label="Pages" {
                a #previous hidden { "Previous" }
                span #page {}
                a #next hidden { "Next" }
            }
            noscript { p.empty { "This page needs JavaScript." } }
        }
        section #history.panel hidden {
            h2 { "Ranks over time" }
            .chart { svg role="img" aria-label="The ranks of the players below over time" {} }
            .legend {}
            p #history-note.small.muted {}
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
