//! HTTP under access control, and the routes for the matrices of roles and scopes.

use std::collections::BTreeSet;

use serde_json::json;
use tonic::body::Body;
use tonic::transport::Channel;
use tower::ServiceExt as _;

use super::callers::{Callers, Headers, running_hunt};
use crate::http::{Curl, note};

/// Each route, with the RPC whose rights it needs. A request has the hunt in place of `{hunt}`.
#[rustfmt::skip]
pub(super) const ROUTES: &[(&str, &str)] = &[
    ("POST /v1/events", "huntlog.v1.EventService/Append"),
    ("GET /v1/events?hunt={hunt}", "huntlog.v1.EventService/ReadAll"),
    ("GET /v1/events/stream?hunt={hunt}&from=earliest", "huntlog.v1.EventService/SubscribeAll"),
    ("GET /v1/hunts", "huntlog.v1.HuntService/ListHunts"),
    ("GET /v1/hunts/{hunt}", "huntlog.v1.HuntService/GetHunt"),
    ("GET /v1/hunts/{hunt}/players", "huntlog.v1.HuntService/ListPlayers"),
    ("GET /v1/hunts/{hunt}/players/{player}", "huntlog.v1.HuntService/GetPlayer"),
    ("GET /v1/hunts/{hunt}/scoreboard", "huntlog.v1.HuntService/GetScoreboard"),
    ("GET /v1/openapi.json", "grpc.reflection.v1.ServerReflection/ServerReflectionInfo"),
];

/// Returns a client of `node` with the certificate `name`.
pub(super) fn curl_as(callers: &Callers, node: u64, name: &str) -> Curl {
    Curl::of(&callers.cluster, node).with_certificate(&callers.secrets, name)
}

/// Compares [`ROUTES`] with the OpenAPI document that a node serves.
pub(super) async fn assert_every_route_has_a_row(callers: &Callers) {
    let document = curl_as(callers, 1, "root").get("/v1/openapi.json").await;
    let document = document.ok();
    let mut served = BTreeSet::new();
    for (path, operations) in document["paths"].as_object().expect("paths") {
        for (method, operation) in operations.as_object().expect("operations") {
            let rpc = operation["x-grpc-method"].as_str().expect("an RPC");
            served.insert((format!("{} {path}", method.to_uppercase()), rpc));
        }
    }
    let rows = ROUTES.iter().map(|(route, rpc)| {
        let without_query = route.split('?').next().expect("a path");
        (without_query.to_owned(), *rpc)
    });
    assert_eq!(served, BTreeSet::from_iter(rows));
}

/// Sends a valid request about a [`running_hunt`]. Returns the status, or `None` if the connection
/// is refused or gRPC responds. The matrices make too many requests to start curl for each.
pub(super) async fn call_route(
    channel: &Channel,
    route: &str,
    hunt: &str,
    headers: Headers<'_>,
) -> Option<u16> {
    let (method, target) = route.split_once(' ').expect("a method and a target");
    let mut request = http::Request::builder()
        .method(method)
        .uri(target.replace("{hunt}", hunt).replace("{player}", "ann"))
        .header("content-type", "application/json")
        .header("idempotency-key", hunt);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let body = match method {
        "POST" => Body::new(note(hunt, "a").to_string()),
        _ => Body::empty(),
    };
    let request = request.body(body).expect("a request");
    let response = channel.clone().oneshot(request).await.ok()?;
    let is_grpc = response.headers().contains_key("grpc-status");
    (!is_grpc).then_some(response.status().as_u16())
}

const IDENTITIES: &[(&str, &str)] = &[
    ("game", "roles = ['producer']\nsessions = ['game/*']"),
    ("rival", "roles = ['producer']"),
    ("judge", "roles = ['producer']\nlifecycle = true"),
    ("slow", "roles = ['producer']\nquota.events_per_second = 1"),
];

#[tokio::test]
async fn identities_quotas_and_audit_hold_over_http() {
    let callers = Callers::start(2, IDENTITIES).await;
    callers.append_events(running_hunt("h")).await;
    every_protocol_takes_tokens_and_certificates(&callers).await;
    identities_do_not_share_a_key(&callers).await;
    a_quota_gives_its_delay(&callers).await;
    an_organisers_event_is_audited(&callers).await;
}

async fn every_protocol_takes_tokens_and_certificates(callers: &Callers) {
    let event = note("h", "a");
    for (flag, version) in [
        ("--http1.1", "http/1.1 "),
        ("--no-alpn", "http/1.1 "),
        ("--http2", "http/2 "),
    ] {
        // A caller with an identity may use any name for the node.
        let curl = Curl::of(&callers.cluster, callers.follower).with(&[flag]);
        let curl = curl.with_header("Host: log.test");
        let by_token = curl.with_header("Authorization: Bearer hlt_game");
        let by_certificate = curl.with_certificate(&callers.secrets, "game");
        // Both are one identity, whose `sessions` do not limit its keys.
        for (caller, is_duplicate) in [(&by_token, false), (&by_certificate, true)] {
            let response = caller.post(flag, &event).await;
            assert!(response.head.starts_with(version), "{flag}: {response:?}");
            assert_eq!(response.ok()["duplicate"], is_duplicate);
        }
        // A browser presents its certificate for any page.
        let page = by_certificate.with_header("Origin: https://page.test");
        let refused = page.get("/v1/openapi.json").await;
        refused.problem(403, "UNAUTHENTICATED");
    }
    let unauthenticated = Curl::of(&callers.cluster, 1).get("/v1/hunts").await;
    assert_eq!(unauthenticated.header("www-authenticate"), Some("bearer"));
    unauthenticated.problem(401, "UNAUTHENTICATED");
}

async fn identities_do_not_share_a_key(callers: &Callers) {
    // The follower forwards all of them over one connection, under its own certificate.
    for (name, text) in [("game", "same"), ("rival", "same"), ("judge", "other")] {
        let post = async |node| {
            let curl = curl_as(callers, node, name);
            curl.post("shared", &note("h", text)).await.ok()
        };
        let mut first = post(callers.follower).await;
        assert_eq!(first["duplicate"], false, "{name}");
        first["duplicate"] = true.into();
        assert_eq!(post(callers.leader).await, first, "{name}");
    }
}

async fn a_quota_gives_its_delay(callers: &Callers) {
    let curl = curl_as(callers, callers.follower, "slow");
    let on_credit = json!(vec![note("h", "a"); 102]);
    curl.post("first", &on_credit).await.ok();
    let refused = curl.post("second", &note("h", "a")).await;
    let problem = refused.problem(429, "QUOTA");
    assert_eq!(problem["disposition"], "UNKNOWN");
    assert!(
        problem["retry_after_ms"].as_u64() > Some(30_000),
        "{problem}"
    );
}

async fn an_organisers_event_is_audited(callers: &Callers) {
    let event = json!({"hunt": "h", "player": "ann", "points_adjusted": {"delta": 500}});
    let post = async |name| {
        let curl = curl_as(callers, callers.follower, name);
        curl.post("bonus", &event).await
    };
    post("rival").await.problem(403, "FORBIDDEN");
    post("judge").await.ok();
    for node in [callers.follower, callers.leader] {
        let mut lines = callers.audit_lines(node).await;
        lines.retain(|line| line["identity"] == "judge");
        let [line] = &lines[..] else {
            panic!("{lines:#?}")
        };
        assert_eq!(line["event"], "append");
        assert!(line["remote"].is_string(), "{line}");
        assert!(line.to_string().contains("delta: 500"), "{line}");
    }
}
