//! The table of routes. Requests are dispatched by it, and the OpenAPI document is made from it.

use std::sync::LazyLock;

use futures::FutureExt as _;
use http::Method;
use percent_encoding::percent_decode_str;

use super::json::line;
use super::query::Parameter;
use super::query::Type::{Flag, List, Number, Text};
use super::route::Route;
use super::{Responded, append, events, hunts, openapi, response, stream};

/// Returns the routes that have `path`, each with the ids in it.
pub(super) fn matching(path: &str) -> impl Iterator<Item = (&'static Route, Vec<String>)> {
    ROUTES.iter().filter_map(move |route| {
        let (mut segments, mut ids) = (path.split('/'), Vec::new());
        for expected in route.path.split('/') {
            match segments.next()? {
                segment if expected.starts_with('{') => {
                    ids.push(percent_decode_str(segment).decode_utf8().ok()?.into_owned());
                }
                segment if segment == expected => {}
                _ => return None,
            }
        }
        segments.next().is_none().then_some((route, ids))
    })
}

const STALE: Parameter = Parameter(
    "stale",
    Flag,
    "Read the node's own copy, without asking the leader.",
);
const AT: Parameter = Parameter(
    "at",
    Text,
    "A past moment: an RFC 3339 time, offset:N or rev:N.",
);
const PUBLIC: Parameter = Parameter(
    "public_view",
    Flag,
    "Respond as to the role `public`. Excludes `at`.",
);
const SIZE: Parameter = Parameter(
    "page_size",
    Number,
    "The most items on a page; 100 by default.",
);
const TOKEN: Parameter = Parameter(
    "page_token",
    Text,
    "The `next_page_token` of the page before.",
);
const SKIP: Parameter = Parameter("skip", Number, "The number of rows to skip at the top.");
const FROM: Parameter = Parameter(
    "from",
    Text,
    "A cursor, `beginning`, `earliest` or `latest`.",
);
const POSITIONS: Parameter = Parameter(
    "positions",
    Flag,
    "Send the heartbeats as messages of the type `position`.",
);
const HUNT: Parameter = Parameter(
    "hunt",
    List,
    "Only events of these hunts. A trailing * matches any rest of an id.",
);
const PLAYER: Parameter = Parameter("player", List, "Only events of these players.");
const TYPE: Parameter = Parameter(
    "type",
    List,
    "Only events of these kinds, such as clue_attempted.",
);
const EFFECT: Parameter = Parameter(
    "effect",
    List,
    "Only events with these effects, or of a `type` or `custom_type`.",
);
const CUSTOM_TYPE: Parameter = Parameter(
    "custom_type",
    List,
    "Only custom events of these types, or events of a `type` or `effect`.",
);
const FROM_TIME: Parameter = Parameter(
    "from_time",
    Text,
    "Only events logged at this RFC 3339 time or later.",
);
const FROM_REVISION: Parameter = Parameter(
    "from_revision",
    Number,
    "Only events from this revision on. Needs exactly one `hunt`.",
);
const UNTIL_TIME: Parameter = Parameter(
    "until_time",
    Text,
    "Only events logged before this RFC 3339 time.",
);
const LAST: Parameter = Parameter(
    "last",
    Number,
    "Only the newest so many events, oldest first. Excludes a cursor and `page_size`.",
);

pub(super) static ROUTES: [Route; 9] = [
    Route {
        method: Method::POST,
        path: "/v1/events",
        name: "appendEvents",
        summary: "Appends an event, or an array of them as one batch",
        rpc: "huntlog.v1.EventService/Append",
        parameters: &[],
        handler: |exchange, body| append::append(exchange, body).boxed(),
    },
    Route {
        method: Method::GET,
        path: "/v1/events",
        name: "readEvents",
        summary: "A page of events, by default from the beginning",
        rpc: "huntlog.v1.EventService/ReadAll",
        parameters: &[
            FROM,
            FROM_TIME,
            FROM_REVISION,
            UNTIL_TIME,
            LAST,
            HUNT,
            PLAYER,
            TYPE,
            EFFECT,
            CUSTOM_TYPE,
            PUBLIC,
            SIZE,
            STALE,
        ],
        handler: |exchange, _| events::read_events(exchange).boxed(),
    },
    Route {
        method: Method::GET,
        path: stream::PATH,
        name: "streamEvents",
        summary: "Events as they are committed, by default from now on",
        rpc: "huntlog.v1.EventService/SubscribeAll",
        parameters: &[
            FROM,
            FROM_TIME,
            HUNT,
            PLAYER,
            TYPE,
            EFFECT,
            CUSTOM_TYPE,
            PUBLIC,
            POSITIONS,
        ],
        handler: |exchange, _| stream::stream_events(exchange).boxed(),
    },
    Route {
        method: Method::GET,
        path: "/v1/hunts",
        name: "listHunts",
        summary: "A page of hunts, ordered by id",
        rpc: "huntlog.v1.HuntService/ListHunts",
        parameters: &[SIZE, TOKEN, STALE],
        handler: |exchange, _| hunts::list_hunts(exchange).boxed(),
    },
    Route {
        method: Method::GET,
        path: "/v1/hunts/{hunt}",
        name: "getHunt",
        summary: "A hunt with its definition",
        rpc: "huntlog.v1.HuntService/GetHunt",
        parameters: &[AT, PUBLIC, STALE],
        handler: |exchange, _| hunts::get_hunt(exchange).boxed(),
    },
    Route {
        method: Method::GET,
        path: "/v1/hunts/{hunt}/players",
        name: "listPlayers",
        summary: "A page of a hunt's players, ordered by id",
        rpc: "huntlog.v1.HuntService/ListPlayers",
        parameters: &[SIZE, TOKEN, AT, STALE],
        handler: |exchange, _| hunts::list_players(exchange).boxed(),
    },
    Route {
        method: Method::GET,
        path: "/v1/hunts/{hunt}/players/{player}",
        name: "getPlayer",
        summary: "A player's progress",
        rpc: "huntlog.v1.HuntService/GetPlayer",
        parameters: &[AT, STALE],
        handler: |exchange, _| hunts::get_player(exchange).boxed(),
    },
    Route {
        method: Method::GET,
        path: "/v1/hunts/{hunt}/scoreboard",
        name: "getScoreboard",
        summary: "A page of a hunt's scoreboard, best first",
        rpc: "huntlog.v1.HuntService/GetScoreboard",
        parameters: &[SIZE, SKIP, AT, PUBLIC, STALE],
        handler: |exchange, _| hunts::get_scoreboard(exchange).boxed(),
    },
    Route {
        method: Method::GET,
        path: "/v1/openapi.json",
        name: "getOpenApi",
        summary: "This document",
        rpc: "grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
        parameters: &[],
        handler: |_, _| get_openapi().boxed(),
    },
];

async fn get_openapi() -> Responded {
    static TEXT: LazyLock<Vec<u8>> = LazyLock::new(|| line(&openapi::document(&ROUTES)));
    Ok(response("application/json", TEXT.as_slice()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reference_resolves_and_every_route_has_a_rule() {
        let document = openapi::document(&ROUTES);
        let text = document.to_string();
        let references = Vec::from_iter(text.split(r##""$ref":"#"##).skip(1));
        assert!(references.len() > 2 * ROUTES.len());
        for rest in references {
            let pointer = rest.split('"').next().expect("a string");
            assert!(document.pointer(pointer).is_some(), "{pointer}");
        }
        for route in &ROUTES {
            assert!(route.rpc().permission().is_some(), "{}", route.rpc);
        }
    }
}
