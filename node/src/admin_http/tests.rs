//! Tests of the admin port as its users see it: over a socket.

use std::{net::SocketAddr, sync::Arc};

use huntlog_raft::PartitionId;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    sync::oneshot,
    task::JoinHandle,
};

use super::*;
use crate::telemetry::Condition;

struct Served {
    address: SocketAddr,
    health: Health,
    metrics: Arc<Metrics>,
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

const PLACES: usize = 4;

async fn serve() -> Served {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("bound");
    let metrics = Arc::new(Metrics::new("0.1.0", 1, "harbour"));
    let health = Health::starting();
    let server = AdminServer::new(
        Box::new(listener),
        PLACES,
        Security::of_sample(),
        Arc::clone(&metrics),
        health.clone(),
    );
    let (stop, stopped) = oneshot::channel();
    Served {
        address,
        health,
        metrics,
        stop,
        task: tokio::spawn(server.serve(async {
            let _ = stopped.await;
        })),
    }
}

struct Answer {
    status: u16,
    head: String,
    body: String,
}

impl Answer {
    fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.body).expect("JSON")
    }
}

async fn get(address: SocketAddr, path: &str) -> Answer {
    let mut connection = TcpStream::connect(address).await.expect("connects");
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    connection
        .write_all(request.as_bytes())
        .await
        .expect("sends");
    let mut answer = String::new();
    connection
        .read_to_string(&mut answer)
        .await
        .expect("answers");
    let (head, body) = answer.split_once("\r\n\r\n").expect("a head and a body");
    let status = head.split(' ').nth(1).and_then(|code| code.parse().ok());
    Answer {
        status: status.expect("a status code"),
        head: head.to_ascii_lowercase(),
        body: body.to_owned(),
    }
}

#[tokio::test]
async fn readyz_lists_every_reason_until_the_node_is_ready() {
    let node = serve().await;
    node.health.report(
        Condition::NoLeader,
        Some(PartitionId(0)),
        "an election is on",
    );
    let answer = get(node.address, "/readyz").await;
    assert_eq!(answer.status, 503);
    assert_eq!(
        answer.json(),
        serde_json::json!({
            "ready": false,
            "reasons": [
                {"code": "starting", "message": "the node is starting"},
                {"code": "no_leader", "partition": 0, "message": "an election is on"},
            ],
            "warnings": [],
        })
    );

    node.health
        .resolve(Condition::NoLeader, Some(PartitionId(0)));
    node.health.resolve(Condition::Starting, None);
    node.health.warn(Condition::ClockSkew, "1.4 s ahead");
    let answer = get(node.address, "/readyz").await;
    assert_eq!(answer.status, 200);
    assert_eq!(
        answer.json(),
        serde_json::json!({
            "ready": true,
            "reasons": [],
            "warnings": [{"code": "clock_skew", "message": "1.4 s ahead"}],
        })
    );
}

#[tokio::test]
async fn livez_fails_only_after_a_node_failure() {
    let node = serve().await;
    let answer = get(node.address, "/livez").await;
    assert_eq!(answer.status, 200, "starting is alive");
    assert_eq!(answer.json(), serde_json::json!({"live": true}));

    node.health.resolve(Condition::Starting, None);
    node.health.fail("fsync failed");
    let answer = get(node.address, "/livez").await;
    assert_eq!(answer.status, 503);
    assert_eq!(
        answer.json(),
        serde_json::json!({"live": false, "failure": "fsync failed"})
    );
    let answer = get(node.address, "/readyz").await;
    assert_eq!(answer.status, 503);
    assert_eq!(answer.json()["reasons"][0]["code"], "failed");
}

#[tokio::test]
async fn metrics_are_open_metrics_text() {
    let node = serve().await;
    node.metrics.partition(PartitionId(0)).replica.term.set(4);
    let answer = get(node.address, "/metrics").await;
    assert_eq!(answer.status, 200);
    let content_type = format!("content-type: {}", Metrics::CONTENT_TYPE);
    assert!(answer.head.contains(&content_type), "{}", answer.head);
    assert!(answer.body.contains("huntlog_term{partition=\"0\"} 4\n"));
    assert!(answer.body.contains("huntlog_ready 0\n"));
    assert!(answer.body.ends_with("# EOF\n"));

    node.health.resolve(Condition::Starting, None);
    let answer = get(node.address, "/metrics").await;
    assert!(answer.body.contains("huntlog_ready 1\n"));
}

#[tokio::test]
async fn other_paths_and_methods_are_refused() {
    let node = serve().await;
    assert_eq!(get(node.address, "/").await.status, 404);
    let mut connection = TcpStream::connect(node.address).await.expect("connects");
    let request = b"POST /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
    connection.write_all(request).await.expect("sends");
    let mut answer = String::new();
    connection
        .read_to_string(&mut answer)
        .await
        .expect("answers");
    assert!(answer.starts_with("HTTP/1.1 405"), "{answer}");
}

#[tokio::test]
async fn the_server_stops_despite_an_open_connection() {
    let node = serve().await;
    let mut idle = TcpStream::connect(node.address).await.expect("connects");
    ask(&mut idle).await;

    node.stop.send(()).expect("still serving");
    let deadline = limits::ADMIN_IDLE_TIMEOUT / 2;
    tokio::time::timeout(deadline, node.task)
        .await
        .expect("stops in time")
        .expect("without a panic");
    TcpStream::connect(node.address)
        .await
        .expect_err("nobody listens any more");
}

/// Sends a request on a connection that stays open, and reads its answer.
async fn ask(connection: &mut TcpStream) {
    let request = b"GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n";
    connection.write_all(request).await.expect("sends");
    let mut answer = Vec::new();
    while !answer.ends_with(b"}") {
        assert_ne!(connection.read_buf(&mut answer).await.expect("answers"), 0);
    }
}

#[tokio::test]
async fn keep_alive_connections_do_not_block_new_clients() {
    let node = serve().await;
    let mut held = Vec::new();
    for _ in 0..PLACES {
        let mut connection = TcpStream::connect(node.address).await.expect("connects");
        ask(&mut connection).await;
        held.push(connection);
    }
    let answer = get(node.address, "/livez").await;
    assert_eq!(answer.status, 200);
    // Probes may keep a quarter of the connections. The rest were closed after one response.
    let (kept, closed) = held.split_at_mut(PLACES / 4);
    for connection in closed {
        assert_eq!(connection.read(&mut [0]).await.expect("closed in order"), 0);
    }
    for connection in kept {
        ask(connection).await;
    }
}
