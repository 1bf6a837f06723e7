//! Tests of the admin port's defences against web pages, too many connections and remote callers,
//! and of tokens on addresses other than loopback.

use huntlog_client::proto::GetStatusRequest;
use huntlog_client::proto::admin_service_client::AdminServiceClient;
use huntlog_client::{Client, ClientOptions, ConfigError, Token};
use huntlog_jepsen::{Cluster, Network, channel};
use huntlog_tls::issue::valid_for;
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::connections::{TIMEOUT, any_port_config, cramped_node, reader_with_token, shake_hands};
use crate::support::{get, prepare_on, start_cluster, start_nodes};

/// Sends a request of this method and `target`, with these `headers`. Returns the whole answer.
async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    target: &str,
    headers: &str,
) -> String {
    let request = format!("{target} HTTP/1.1\r\n{headers}");
    let response = huntlog_jepsen::http_exchange(stream, &request).await;
    response.expect("closed in order")
}

#[track_caller]
fn assert_answer(answer: &str, status: u16, words: &str) {
    let fits = answer.starts_with(&format!("HTTP/1.1 {status} ")) && answer.contains(words);
    assert!(fits, "expected {status} with {words:?}: {answer}");
}

#[tokio::test]
async fn foreign_hosts_and_origins_are_refused() {
    let cluster = start_cluster(1, "[admin]\nhosts = ['node.example']\n").await;
    let address = cluster.nodes()[0].spec().admin_address();
    for (target, host, origin, status) in [
        ("GET /livez", "localhost:7652", None, 200),
        ("GET /livez", "[::1]:7652", None, 200),
        ("GET /livez", "Node.Example:7652", None, 200),
        ("GET /livez", "evil.example", None, 421),
        (
            "GET /metrics",
            "evil.example",
            Some("http://evil.example"),
            421,
        ),
        ("GET /metrics", "localhost.evil.example", None, 421),
        ("GET /metrics", "127.0.0.1.evil.example", None, 421),
        ("GET /metrics", "evil.example@localhost", None, 421),
        ("GET http://evil.example/metrics", "localhost", None, 421),
        ("GET /nothing", "evil.example", None, 421),
        ("GET /livez", "localhost:1", Some("http://localhost:1"), 200),
        ("GET /livez", "localhost:1", Some("http://localhost:2"), 403),
        ("GET /metrics", "localhost", Some("null"), 403),
        (
            "POST /metrics",
            "localhost",
            Some("https://evil.example"),
            403,
        ),
    ] {
        let origin = origin.map_or(String::new(), |it| format!("\r\nOrigin: {it}"));
        let stream = TcpStream::connect(&address).await.expect("it listens");
        let answer = exchange(stream, target, &format!("Host: {host}{origin}")).await;
        assert!(
            answer.starts_with(&format!("HTTP/1.1 {status} ")),
            "{target} at {host}{origin}: {answer}"
        );
    }
}

/// Sends a HEAD request for `path`, and returns whether the connection may stay open.
async fn may_stay(stream: &mut TcpStream, path: &str) -> bool {
    let request = format!("HEAD {path} HTTP/1.1\r\nHost: localhost\r\n\r\n");
    stream.write_all(request.as_bytes()).await.expect("sent");
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        let byte = timeout(TIMEOUT, stream.read_u8()).await.expect("a slot");
        head.push(byte.expect("an answer").into());
    }
    !head.contains("connection: close")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn busy_scrapers_and_browsers_leave_a_connection_for_probes() {
    let (cluster, _) = cramped_node().await;
    let address = cluster.nodes()[0].spec().admin_address();
    let (mut busy, mut stayed) = (JoinSet::new(), Vec::new());
    let paths = ["/metrics", "/", "/readyz"];
    // Each kind of visitor asks for more connections than the port has, and keeps one.
    for path in paths.into_iter().flat_map(|path| [path; 8]) {
        let mut stream = TcpStream::connect(&address).await.expect("it listens");
        if may_stay(&mut stream, path).await {
            stayed.push(path);
            busy.spawn(async move { while may_stay(&mut stream, path).await {} });
        }
    }
    assert_eq!(stayed, paths);
    assert_answer(&get(&address, "/livez").await, 200, "live");
    assert!(busy.try_join_next().is_none(), "nobody loses a place");
    busy.shutdown().await;
}

/// Prepares a node in a network namespace, which only the calling thread reaches.
fn distant_node() -> (Network, TempDir, Cluster) {
    let network = Network::create(1).expect("this test needs network namespaces");
    network.enter().expect("entered");
    let dir = TempDir::with_prefix("huntlog-test-").expect("a directory");
    let cluster = prepare_on(&network, dir.path(), 1, "");
    (network, dir, cluster)
}

#[tokio::test]
async fn remote_callers_need_tls_and_an_identity() {
    let (_network, _dir, mut cluster) = distant_node();
    let secrets = cluster.secure(&reader_with_token("scraper", "hlt_a"));
    let address = cluster.nodes()[0].spec().admin_address();
    secrets.issue("unknown", "client/unknown", valid_for(1));
    // This certificate expires soon, so the node reports a warning that names its file.
    let (now, day) = (
        std::time::SystemTime::now(),
        std::time::Duration::from_hours(24),
    );
    secrets.certify_node(cluster.nodes()[0].spec(), now - 89 * day..now + day);
    start_nodes(&mut cluster).await;
    let ask = async |path: &str, name: Option<&str>, token: Option<&str>| {
        let stream = shake_hands(&address, any_port_config(&secrets, name)).await;
        let token = token.map_or(String::new(), |it| {
            format!("\r\nAuthorization: Bearer {it}")
        });
        exchange(
            stream,
            &format!("GET {path}"),
            &format!("Host: {address}{token}"),
        )
        .await
    };
    assert_answer(&get(&address, "/metrics").await, 400, "requires TLS");
    for (path, name, token, status, words) in [
        ("/metrics", None, None, 401, "wants an identity"),
        ("/metrics", Some("unknown"), None, 401, "is unknown"),
        ("/metrics", None, Some("hlt_b"), 401, "no identity has"),
        ("/metrics", None, Some("hlt_a"), 200, "huntlog_"),
        ("/metrics", Some("root"), None, 200, "huntlog_"),
        ("/livez", None, None, 200, "live"),
        ("/readyz", Some("root"), None, 200, "node.pem"),
    ] {
        assert_answer(&ask(path, name, token).await, status, words);
    }
    let ready = ask("/readyz", None, None).await;
    assert_answer(&ready, 200, "certificate_expires");
    assert!(!ready.contains("node.pem"), "{ready}");

    cluster.node(1).stop().await.expect("stopped");
    let open = [("HUNTLOG_LISTEN__METRICS_OPEN", "true")];
    cluster.node(1).start_with(&open).expect("started");
    cluster.wait_ready().await.expect("ready");
    assert_answer(&ask("/metrics", None, None).await, 200, "huntlog_");
    assert_answer(&ask("/", None, None).await, 401, "wants an identity");
}

#[tokio::test]
async fn an_insecure_node_warns_and_refuses_a_token_in_the_clear() {
    let (_network, _dir, mut cluster) = distant_node();
    cluster.secure(&reader_with_token("scraper", "hlt_a"));
    let plain = [
        ("HUNTLOG_TLS__MODE", "off"),
        ("HUNTLOG_SECURITY__INSECURE", "true"),
    ];
    cluster.node(1).start_with(&plain).expect("started");
    cluster.wait_ready().await.expect("ready");
    let spec = cluster.nodes()[0].spec();
    assert_answer(
        &get(&spec.admin_address(), "/readyz").await,
        200,
        "\"insecure\"",
    );

    let stream = TcpStream::connect(spec.admin_address())
        .await
        .expect("it listens");
    let headers = "Host: localhost\r\nAuthorization: Bearer hlt_a";
    assert_answer(
        &exchange(stream, "GET /metrics", headers).await,
        401,
        "without TLS",
    );

    let mut request = tonic::Request::new(GetStatusRequest {});
    request
        .metadata_mut()
        .insert("authorization", "Bearer hlt_a".parse().expect("ASCII"));
    let channel = channel(&spec.client_address()).await.expect("it listens");
    let refused = AdminServiceClient::new(channel)
        .get_status(request)
        .await
        .expect_err("in the clear");
    assert_eq!(refused.code(), tonic::Code::Unauthenticated);
    assert!(refused.message().contains("without TLS"), "{refused}");
}

#[tokio::test]
async fn the_library_sends_no_token_in_the_clear_to_another_machine() {
    let options = ClientOptions {
        token: Some(Token::new("hlt_a").expect("a token")),
        ..ClientOptions::default()
    };
    let endpoint = "192.0.2.1:7650".to_owned();
    let refused = Client::connect(["127.0.0.1:7650", &endpoint], options).err();
    assert_eq!(refused, Some(ConfigError::TokenInTheClear { endpoint }));
}
