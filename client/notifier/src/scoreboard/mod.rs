//! The public scoreboards, as pages, JSON and server-sent events. No request reaches the cluster.

mod board;
mod error;
mod history;
mod pages;
mod standings;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use bytes::Bytes;
use http_body_util::{BodyExt as _, StreamBody};
use huntlog_client::ConfigError;
use hyper::header::HeaderValue;
use hyper::{StatusCode, Uri};
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use tokio::task::JoinSet;

use board::Board;
use standings::Query;

use crate::config;
use crate::http::{self, Response};

/// The headers of every response. The data is public, so any site may load or embed it.
const HEADERS: [(&str, &str); 5] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
         connect-src 'self'; base-uri 'none'",
    ),
    ("access-control-allow-origin", "*"),
    ("x-content-type-options", "nosniff"),
    ("cache-control", "no-cache"),
    // nginx would hold the events back in its buffer.
    ("x-accel-buffering", "no"),
];

/// The path, the media type and the content of each file. The first two are the web console's.
#[rustfmt::skip]
const ASSETS: [(&str, &str, &str); 4] = [
    ("/console.css", "text/css; charset=utf-8", include_str!("assets/console.css")),
    ("/icon.svg", "image/svg+xml", include_str!("assets/icon.svg")),
    ("/scoreboard.css", "text/css; charset=utf-8", include_str!("assets/scoreboard.css")),
    ("/scoreboard.js", "text/javascript; charset=utf-8", include_str!("assets/scoreboard.js")),
];

const HTML: &str = "text/html; charset=utf-8";

#[derive(Default)]
pub(crate) struct Scoreboards {
    boards: Mutex<BTreeMap<String, Arc<Board>>>,
    readers: Mutex<JoinSet<()>>,
    hides_ids: AtomicBool,
}

impl Scoreboards {
    /// Shows the hunts of `config`. The streams of those that were shown before continue, and the
    /// streams of all others end.
    pub(crate) fn show(&self, config: &config::Scoreboard) -> Result<(), ConfigError> {
        let client = config.cluster.connect()?;
        let (mut boards, mut readers) = (self.boards.lock(), self.readers.lock());
        // Copies with ids must go at once, even if the cluster cannot be read.
        let is_kept = self.hides_ids.swap(config.view.hides_ids, Relaxed) == config.view.hides_ids;
        boards.retain(|hunt, _| is_kept && config.hunts.contains(hunt));
        for hunt in &config.hunts {
            boards.entry(hunt.clone()).or_default();
        }
        *readers = JoinSet::new();
        for (hunt, board) in &*boards {
            readers.spawn(Arc::clone(board).follow(client.clone(), hunt.clone(), config.view));
            readers.spawn(Arc::clone(board).follow_history(client.clone(), hunt.clone()));
        }
        Ok(())
    }

    /// Returns the hunts that cannot be read.
    pub(crate) fn stale(&self) -> Vec<String> {
        let boards = self.boards.lock();
        let stale = boards.iter().filter(|(_, board)| !board.is_current());
        stale.map(|(hunt, _)| hunt.clone()).collect()
    }

    pub(crate) fn route(&self, uri: &Uri) -> Response {
        let unknown = || http::text(StatusCode::NOT_FOUND, "There is no such page.");
        let mut response = match Query::parse(uri.query().unwrap_or_default()) {
            Some(query) => self.find(uri.path(), &query).unwrap_or_else(unknown),
            None => http::text(StatusCode::BAD_REQUEST, "A page is from 1 to 65535."),
        };
        for (name, value) in HEADERS {
            (response.headers_mut()).insert(name, HeaderValue::from_static(value));
        }
        response
    }

    fn find(&self, path: &str, query: &Query) -> Option<Response> {
        if path == "/" {
            return Some(http::content(HTML, pages::index(&self.boards.lock())));
        }
        if let Some((_, media_type, content)) = ASSETS.iter().find(|it| it.0 == path) {
            return Some(http::content(media_type, *content));
        }
        let rest = path.strip_prefix("/hunts/")?;
        let (hunt, part) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let hunt = percent_decode_str(hunt).decode_utf8().ok()?;
        let board = self.boards.lock().get(&*hunt)?.clone();
        let data = |json: Option<Bytes>| match json {
            Some(json) => http::content("application/json", json),
            None => http::text(
                StatusCode::SERVICE_UNAVAILABLE,
                "This hunt is not available yet.",
            ),
        };
        Some(match part {
            "" => http::content(HTML, pages::scoreboard(&hunt, "..")),
            "/" => http::content(HTML, pages::scoreboard(&hunt, "../..")),
            "/scoreboard.json" => data(board.json(query)),
            "/history.json" => data(board.history_json(query)),
            "/events" => http::respond(
                "text/event-stream",
                StreamBody::new(board.events()).boxed_unsync(),
            ),
            _ => return None,
        })
    }
}
