//! The HTTP side of the console.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode, header};
use axum::response::{Html, IntoResponse as _, Redirect, Response};
use tokio::sync::Semaphore;

use super::gate::Gate;
use super::layout;
use super::limits::{QUERY_BYTES_MAX, REQUESTS_MAX};
use super::query::Query;
use super::routes::Page;
use super::views::Views;

/// The headers of every response. The policy allows no inline script or style, and no other origin.
const HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
         connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
    ),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "no-referrer"),
    ("cache-control", "no-store"),
];

/// The path, the media type and the content of each file.
#[rustfmt::skip]
const ASSETS: [(&str, &str, &str); 3] = [
    ("/console.css", "text/css; charset=utf-8", include_str!("assets/console.css")),
    ("/console.js", "text/javascript; charset=utf-8", include_str!("assets/console.js")),
    ("/icon.svg", "image/svg+xml", include_str!("assets/icon.svg")),
];

/// The header with which the page's script marks a request that the user has not asked for.
const LIVE_UPDATE: &str = "x-live-update";

struct Server {
    gate: Gate,
    views: Views,
    requests: Semaphore,
}

pub(super) fn router(gate: Gate, views: Views) -> Router {
    let server = Server {
        gate,
        views,
        requests: Semaphore::new(REQUESTS_MAX),
    };
    let handle = async |State(server): State<Arc<Server>>, request: Request| {
        (HEADERS, server.respond(request.into_parts().0).await)
    };
    Router::new().fallback(handle).with_state(Arc::new(server))
}

impl Server {
    async fn respond(&self, request: Parts) -> Response {
        let (path, query) = (request.uri.path(), request.uri.query().unwrap_or_default());
        if query.len() > QUERY_BYTES_MAX {
            let why = format!("The address is longer than {QUERY_BYTES_MAX} bytes.");
            return (StatusCode::URI_TOO_LONG, why).into_response();
        }
        let query = Query::parse(Page::at(path), query);
        match self.gate.admit(&request.headers, query.get("token")) {
            Err(refusal) => return refusal.into_response(),
            // The redirect takes the token out of the address bar, so that the URL can be shared.
            Ok(Some(cookie)) => {
                let to = Redirect::to(&query.without("token").url());
                return ([(header::SET_COOKIE, cookie)], to).into_response();
            }
            Ok(None) => {}
        }
        if ![Method::GET, Method::HEAD].contains(&request.method) {
            let (allow, why) = ([(header::ALLOW, "GET, HEAD")], "The console is read-only.");
            return (StatusCode::METHOD_NOT_ALLOWED, allow, why).into_response();
        }
        if let Some((_, media_type, content)) = ASSETS.iter().find(|it| it.0 == path) {
            return ([(header::CONTENT_TYPE, *media_type)], *content).into_response();
        }

        let Ok(_permit) = self.requests.try_acquire() else {
            let why = "The console has too many requests in progress. Close some tabs.";
            return (StatusCode::SERVICE_UNAVAILABLE, why).into_response();
        };
        let is_update = request.headers.contains_key(LIVE_UPDATE);
        let (shown, roster) = self.views.show(&query, is_update).await;
        let document = layout::document(&query, &shown, &roster);
        (shown.status(), Html(document.into_string())).into_response()
    }
}
