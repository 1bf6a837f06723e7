//! The pages, with their paths, titles and parameters.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Page {
    Cluster,
    Hunts,
    Hunt,
    Player,
    Players,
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
const ROUTES: [Route; 10] = [
    (Page::Cluster, "/", "Cluster", Page::Cluster, &[]),
    (Page::Hunts, "/hunts", "Hunts", Page::Hunts, &["page"]),
    (Page::Hunt, "/hunt", "Hunt", Page::Hunts, &["hunt", "at", "clock", "skip", "clues"]),
    (Page::Player, "/player", "Player", Page::Hunts, &["hunt", "player", "at", "clock", "clues"]),
    (Page::Players, "/players", "Players", Page::Hunts, &["hunt", "name", "status", "from", "skip"]),
    (Page::WhatIf, "/whatif", "What-if", Page::WhatIf, &["hunt", "clue", "answer", "skip"]),
    (Page::Events, "/events", "Events", Page::Events, &["hunt", "player", "kind", "custom_type", "from_time", "until_time", "before", "after"]),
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
