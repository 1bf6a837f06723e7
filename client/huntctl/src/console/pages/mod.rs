//! The pages. Each reads what it shows, and returns a [`View`].

pub(super) mod cluster;
mod event_list;
mod events;
mod groups;
mod hunt;
mod hunts;
mod player;
mod timeline;
mod what_if;

use huntlog_client::Client;
use maud::{Markup, html};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::commands::Commands;
use super::pasts::Pasts;
use super::problem::Problem;
use super::query::Query;
use super::routes::Page;

pub(super) struct Sources<'a> {
    pub client: Client,
    /// The client for questions about the past. It waits longer for one node, since a fold that is
    /// cut short would only begin again.
    pub fold_client: Client,
    pub commands: &'a Commands,
    pub pasts: &'a Pasts,
    /// The last time that the identity lacked the right to read a parked event.
    pub parked_refused_at: &'a Mutex<Option<Instant>>,
}

pub(super) struct View {
    pub title: String,
    /// The heading and the controls. They stay if the body fails, so that input can be corrected.
    pub head: Markup,
    pub body: Result<Markup, Problem>,
    /// Whether every live update reads the body again.
    pub is_live: bool,
}

impl View {
    /// Creates a live view with the page's own title, and `controls` under it.
    fn titled(query: &Query, controls: Markup, body: Result<Markup, Problem>) -> Self {
        let title = query.page.title();
        Self {
            title: title.to_owned(),
            head: html! { h1 { (title) } (controls) },
            body,
            is_live: true,
        }
    }

    pub(super) fn failed(query: &Query, problem: Problem) -> Self {
        Self::titled(query, html! {}, Err(problem))
    }
}

/// Reads a page that needs calls to the cluster.
pub(super) async fn read(sources: &Sources<'_>, query: &Query) -> View {
    let view = match query.page {
        Page::Hunts => Ok(hunts::view(sources, query).await),
        Page::Hunt => hunt::view(sources, query).await,
        Page::Player => player::view(sources, query).await,
        Page::Players => player::search(sources, query).await,
        Page::WhatIf => Ok(what_if::view(sources, query).await),
        Page::Events => Ok(events::view(sources, query).await),
        Page::Groups => Ok(View::titled(
            query,
            html! {},
            groups::list(sources, query).await,
        )),
        Page::Group => groups::view(sources, query).await,
        Page::Cluster | Page::Unknown => unreachable!("these need no call"),
    };
    view.unwrap_or_else(|problem| View::failed(query, problem))
}
