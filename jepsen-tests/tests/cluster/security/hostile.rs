//! Strangers who misuse TLS lose their slots, and keep nobody else out.

use std::net::Ipv4Addr;
use std::time::Duration;

use huntlog_client::proto::event_service_client::EventServiceClient;
use huntlog_jepsen::{Cluster, Secrets};
use huntlog_tls::issue::valid_for;
use huntlog_tls::rustls::ClientConnection;
use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::connections::{TIMEOUT, any_port_config, cramped_node, shake_hands};
use super::secure_cluster;
use crate::support::{create_hunt, get, metric, no_node_panicked, until};

fn client_hello(secrets: &Secrets) -> Vec<u8> {
    let client = ClientConnection::new(any_port_config(secrets, None), Ipv4Addr::LOCALHOST.into());
    let mut hello = Vec::new();
    client
        .expect("a client")
        .write_tls(&mut hello)
        .expect("written to memory");
    hello
}

/// Sends `hello`, and waits until the node has done its half of the handshake.
async fn half_handshake(address: &str, hello: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.expect("it listens");
    stream.write_all(hello).await.expect("sent");
    let first = timeout(TIMEOUT, stream.read_u8()).await.expect("a slot");
    assert_eq!(first.expect("an answer"), 0x16, "a handshake record");
    stream
}

async fn wait_for_close(mut stream: impl AsyncRead + Unpin) {
    // A reset also ends the connection.
    let _ = timeout(TIMEOUT, stream.read_to_end(&mut Vec::new()))
        .await
        .expect("the node gives up");
}

async fn send_a_byte_a_second(address: String, hello: Vec<u8>) {
    let mut stream = TcpStream::connect(address).await.expect("it listens");
    let (reader, mut writer) = stream.split();
    let dripping = async {
        for byte in hello {
            // The reader notices a closed connection.
            let _ = writer.write_u8(byte).await;
            sleep(Duration::from_secs(1)).await;
        }
    };
    tokio::select! {
        () = wait_for_close(reader) => {}
        () = dripping => unreachable!("a hello takes minutes"),
    }
}

/// Appends through a new connection, and closes it.
async fn serve_bystander(cluster: &Cluster) {
    let connected = async || cluster.channel(&cluster.endpoints()[0]).await;
    let channel = until(cluster, "a slot", connected).await;
    create_hunt(&mut EventServiceClient::new(channel)).await;
}

/// Waits until the client port has no connection, and returns the metrics.
async fn wait_for_free_slots(cluster: &Cluster) -> String {
    let free = async || {
        let metrics = get(&cluster.nodes()[0].spec().admin_address(), "/metrics").await;
        metrics
            .contains("huntlog_client_connections 0\n")
            .then_some(metrics)
    };
    let metrics = cluster.wait_for("free slots", free).await;
    no_node_panicked(cluster);
    metrics.expect("the slots come back")
}

fn count_handshakes(metrics: &str, port: &str, result: &str) -> f64 {
    let name = format!("huntlog_tls_handshakes_total{{port=\"{port}\",result=\"{result}\"}}");
    metric(metrics, &name)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_silent_and_garbled_handshakes_are_dropped_on_every_port() {
    let (cluster, secrets) = secure_cluster(1, "").await;
    let (spec, hello) = (cluster.nodes()[0].spec(), client_hello(&secrets));
    // A node's certificate passes the handshake of every port.
    secrets.issue("peer", "node/2", valid_for(1));
    let mut unauthenticated = JoinSet::new();
    for address in [
        spec.client_address(),
        spec.peer_address(),
        spec.admin_address(),
    ] {
        let mut garbled = half_handshake(&address, &hello).await;
        garbled.write_all(&[0xff; 4096]).await.expect("sent");
        unauthenticated.spawn(wait_for_close(garbled));
        let silent = shake_hands(&address, any_port_config(&secrets, Some("peer"))).await;
        unauthenticated.spawn(wait_for_close(silent));
        unauthenticated.spawn(send_a_byte_a_second(address, hello.clone()));
    }
    serve_bystander(&cluster).await;
    unauthenticated.join_all().await;
    let metrics = wait_for_free_slots(&cluster).await;
    for port in ["client", "peer", "admin"] {
        for result in ["protocol", "ok", "timeout"] {
            assert!(
                count_handshakes(&metrics, port, result) > 0.0,
                "{port}: {result}"
            );
        }
    }
}

async fn flood_with_half_handshakes((cluster, secrets): (Cluster, Secrets), count: usize) {
    let mut descriptors = getrlimit(Resource::Nofile);
    descriptors.current = descriptors.maximum;
    setrlimit(Resource::Nofile, descriptors).expect("within the hard limit");
    let (node, hello) = (&cluster.nodes()[0], client_hello(&secrets));
    let before = node.peak_bytes().expect("it runs");
    let mut unauthenticated = JoinSet::new();
    for _ in 0..count {
        let stream = half_handshake(&node.spec().client_address(), &hello).await;
        unauthenticated.spawn(wait_for_close(stream));
    }
    serve_bystander(&cluster).await;
    unauthenticated.join_all().await;
    let metrics = wait_for_free_slots(&cluster).await;
    assert_eq!(
        count_handshakes(&metrics, "client", "timeout"),
        count as f64
    );
    let grown_kib = node.peak_bytes().expect("it runs").saturating_sub(before) / 1024;
    assert!(grown_kib < 32 * 1024 + 64 * count as u64, "{grown_kib} KiB");
    let warnings = node.log().matches("did not finish in time").count();
    assert!(warnings < 10, "{warnings} lines flood the log");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_thousand_half_open_handshakes_do_not_block_a_small_port() {
    flood_with_half_handshakes(cramped_node().await, 1_000).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs release nodes, and 10,000 file descriptors"]
async fn ten_thousand_half_open_handshakes_use_bounded_memory() {
    flood_with_half_handshakes(secure_cluster(1, "").await, 10_000).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn busy_callers_without_an_identity_cannot_hold_all_slots() {
    let (cluster, secrets) = cramped_node().await;
    let address = &cluster.endpoints()[0];
    let request = http::Request::post(format!(
        "https://{address}/huntlog.v1.AdminService/GetStatus"
    ));
    let request = request
        .header("content-type", "application/grpc")
        .body(())
        .expect("a request");
    let mut unauthenticated = JoinSet::new();
    // There are more callers than slots, and none pauses for long enough to count as idle.
    for _ in 0..32 {
        let stream = shake_hands(address, any_port_config(&secrets, None)).await;
        let (sender, connection) = h2::client::handshake(stream).await.expect("HTTP/2");
        unauthenticated.spawn(async { drop(connection.await) });
        let request = request.clone();
        let call = move || {
            let (sender, request) = (sender.clone(), request.clone());
            async { sender.ready().await?.send_request(request, true)?.0.await }
        };
        let refusal = tonic::Status::from_header_map(call().await.expect("answered").headers());
        assert_eq!(
            refusal.map(|it| it.code()),
            Some(tonic::Code::Unauthenticated)
        );
        unauthenticated.spawn(async move {
            while call().await.is_ok() {
                sleep(Duration::from_millis(20)).await;
            }
        });
    }
    serve_bystander(&cluster).await;
    unauthenticated.shutdown().await;
    wait_for_free_slots(&cluster).await;
}
