//! The pages. Each reads what it shows, and returns a [`View`].

pub(super) mod cluster;
mod event_search;
mod events;
mod groups;
mod hunt;
mod hunts;
mod player;
mod timeline;
mod what_if;

use huntlog_client::Client;
use maud::{Markup, html};

use super::commands::Commands;
use super::pasts::Pasts;
use super::problem::Problem;
use super::query::Query;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Page {
    Cluster,
    Hunts,
    Hunt,
    Player,
    WhatIf,
    Events,
    Groups,
    Group,
    Unknown,
}

/// A page with its path, its title, the section that it belongs to, and its parameters.
type Route = (
    Page,
    &'static str,
    &'static str,
    Page,
    &'static [&'static str],
);

#[rustfmt::skip]
const ROUTES: [Route; 9] = [
    (Page::Cluster, "/", "Cluster", Page::Cluster, &[]),
    (Page::Hunts, "/hunts", "Hunts", Page::Hunts, &["page"]),
    (Page::Hunt, "/hunt", "Hunt", Page::Hunts, &["hunt", "at", "clock", "skip", "clues"]),
    (Page::Player, "/player", "Player", Page::Hunts, &["hunt", "player", "at", "clock", "clues"]),
    (Page::WhatIf, "/whatif", "What-if", Page::WhatIf, &["hunt", "clue", "answer", "skip"]),
    (Page::Events, "/events", "Events", Page::Events, &["hunt", "player", "kind", "before"]),
    (Page::Groups, "/groups", "Groups", Page::Groups, &["skip"]),
    (Page::Group, "/group", "Group", Page::Groups, &["group", "partition", "keys", "parked"]),
    (Page::Unknown, "/", "Unknown page", Page::Unknown, &[]),
];

impl Page {
    pub(super) fn at(path: &str) -> Self {
        let route = ROUTES.iter().find(|route| route.1 == path);
        route.map_or(Self::Unknown, |route| route.0)
    }

    fn route(self) -> &'static Route {
        let route = ROUTES.iter().find(|route| route.0 == self);
        route.expect("every page has a route")
    }

    pub(super) fn path(self) -> &'static str {
        self.route().1
    }

    pub(super) fn title(self) -> &'static str {
        self.route().2
    }

    pub(super) fn section(self) -> Self {
        self.route().3
    }

    pub(super) fn parameters(self) -> &'static [&'static str] {
        self.route().4
    }
}

/// The sources of a page's content.
pub(super) struct Sources<'a> {
    pub client: Client,
    /// The client for questions about the past. It waits longer for one node, since a fold that is
    /// cut short would only begin again.
    pub fold_client: Client,
    pub commands: &'a Commands,
    pub pasts: &'a Pasts,
}

pub(super) struct View {
    pub title: String,
    /// The heading and the controls. They stay if the body fails, so that input can be corrected.
    pub head: Markup,
    pub body: Result<Markup, Problem>,
    /// Whether the body can change, so that live updates read it again.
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
