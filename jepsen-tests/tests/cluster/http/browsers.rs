//! The checks that keep web pages away from a node without access control.

use std::fs;

use super::{Curl, note};
use crate::support::{LONG_TIMERS, bring_up, on_network, spec_of, start_cluster};

const HOSTS: &str = "[http]\nhosts = ['log.test']\n";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_that_a_web_page_could_send_is_refused() {
    let cluster = start_cluster(1, &format!("{LONG_TIMERS}{HOSTS}")).await;
    let node = Curl::of(&cluster, 1);
    let own = format!("Origin: http://{}", spec_of(&cluster, 1).client_address());
    let cases: [(&[&str], u16); 13] = [
        (&[&own, "Sec-Fetch-Site: same-origin"], 200),
        (&["Sec-Fetch-Site: none"], 200),
        (&["Host: localhost:7650"], 200),
        (&["Host: [::1]:7650"], 200),
        (&["Host: LOG.test:7650"], 200),
        (&["Origin: https://page.test"], 403),
        (&["Origin: null"], 403),
        (&["Host: localhost:7650", "Origin: http://localhost"], 403),
        (&["Sec-Fetch-Site: cross-site"], 403),
        (&["Sec-Fetch-Site: same-site"], 403),
        // A page that has pointed its own name at the node has the same origin.
        (&["Host: page.test", "Origin: http://page.test"], 421),
        (&["Host: log.test.page.test"], 421),
        (&["Host: page.test", "Authorization: Bearer any"], 401),
    ];
    for (headers, status) in cases {
        let add = |curl: Curl, header: &&str| curl.with_header(header);
        let curl = headers.iter().fold(node.clone(), add);
        let read = curl.get("/v1/hunts").await;
        for response in [read, curl.post("k", &note("h", "a")).await] {
            assert_eq!(response.status, status, "{headers:?}: {response:?}");
            assert!(!response.head.contains("access-control"), "{response:?}");
        }
    }

    // A preflight request gets no permission.
    let options = node.with(&["--request", "OPTIONS"]);
    let preflight = options
        .with_header("Origin: https://page.test")
        .with_header("Access-Control-Request-Method: POST");
    for (curl, status, reason) in [
        (options, 405, "INVALID"),
        (preflight, 403, "UNAUTHENTICATED"),
    ] {
        let response = curl.get("/v1/events").await;
        assert!(!response.head.contains("access-control"), "{response:?}");
        response.problem(status, reason);
    }

    // gRPC has none of these checks, so it takes only what a page cannot send.
    let file = cluster.dir().join("empty-message");
    fs::write(&file, [0; 5]).expect("written");
    let message: &str = &format!("@{}", file.display());
    for (flags, content_type, status) in [
        (
            ["--http2-prior-knowledge", "--data-binary", message],
            "application/grpc",
            200,
        ),
        (
            ["--http1.1", "--data-binary", message],
            "application/grpc",
            404,
        ),
        // curl can lose a response over HTTP/2 that comes before it has sent the body.
        (
            ["--http2-prior-knowledge", "--request", "POST"],
            "text/plain",
            404,
        ),
    ] {
        let curl = node.with(&flags);
        let curl = curl.with_header(&format!("Content-Type: {content_type}"));
        let response = curl.get("/huntlog.v1.AdminService/GetStatus").await;
        assert_eq!(response.status, status, "{flags:?}: {response:?}");
    }
}

#[test]
#[ignore = "scripts/test --all http"]
fn beyond_loopback_an_anonymous_caller_needs_the_setting() {
    // The harness asks these nodes over gRPC whether they are ready, so gRPC needs no setting.
    on_network(1, LONG_TIMERS, async |_, cluster| {
        let curl = Curl::of(cluster, 1);
        let refused = curl.get("/v1/hunts").await.problem(401, "UNAUTHENTICATED");
        assert!(refused.to_string().contains("http.anonymous"), "{refused}");

        cluster.node(1).stop().await.expect("stopped");
        cluster.node(1).set_env("HUNTLOG_HTTP__ANONYMOUS", "true");
        bring_up(cluster, 1).await;
        curl.get("/v1/hunts").await.ok();
        let named = curl.with_header("Host: page.test").get("/v1/hunts").await;
        named.problem(421, "UNAUTHENTICATED");
    });
}
