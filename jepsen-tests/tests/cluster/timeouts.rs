//! The client port closes connections at the times that `docs/reference/limits.md` gives.

use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::sleep;

use crate::support::{spec_of, start_cluster};

const GET: &[u8] = b"GET /v1/hunts HTTP/1.1\r\nhost: localhost\r\n\r\n";
/// The preface of HTTP/2, with an empty SETTINGS frame.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
const PING_HEADER: &[u8] = b"\0\0\x08\x06\0\0\0\0\0";

async fn send(address: &str, bytes: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.expect("connected");
    stream.write_all(bytes).await.expect("written");
    stream
}

/// Reads until `wanted` has arrived. Returns false if the connection closes first.
async fn receive(stream: &mut TcpStream, wanted: &[u8]) -> bool {
    let mut received = Vec::new();
    while !received.windows(wanted.len()).any(|part| part == wanted) {
        if !matches!(stream.read_buf(&mut received).await, Ok(1..)) {
            return false;
        }
    }
    true
}

async fn await_close(mut stream: TcpStream) {
    // A reset closes the connection too.
    let _ = stream.read_to_end(&mut Vec::new()).await;
}

#[tokio::test]
#[ignore = "scripts/test --all slow"]
async fn the_client_port_keeps_its_documented_timeouts() {
    let cluster = start_cluster(1, "").await;
    let address = &spec_of(&cluster, 1).client_address();
    let began = Instant::now();
    let assert_at = |seconds: u64, what: &str| {
        let elapsed = began.elapsed().as_secs();
        assert!(
            (seconds..seconds + 9).contains(&elapsed),
            "{what} after {elapsed} s"
        );
    };
    let silent = async {
        await_close(send(address, b"").await).await;
        assert_at(5, "a connection without a handshake is closed");
    };
    let half_a_request = async {
        await_close(send(address, &GET[..30]).await).await;
        assert_at(5, "a connection with half of its first headers is closed");
    };
    let http2 = async {
        let mut stream = send(address, PREFACE).await;
        assert!(receive(&mut stream, PING_HEADER).await);
        assert_at(20, "a silent client is pinged");
        await_close(stream).await;
        assert_at(30, "a silent client is closed");
    };
    let half_a_body = async {
        let post = "POST /v1/events HTTP/1.1\r\nhost: localhost\r\nidempotency-key: k\r\n\
            content-type: application/json\r\ncontent-length: 99\r\n\r\n{";
        let mut stream = send(address, post.as_bytes()).await;
        assert!(receive(&mut stream, b"did not arrive").await);
        assert_at(60, "half a body is refused");
    };
    let idle = async {
        await_close(send(address, GET).await).await;
        assert_at(120, "an idle connection is closed");
    };
    let half_a_second_request = async {
        await_close(send(address, &[GET, &GET[..30]].concat()).await).await;
        assert_at(120, "a connection with half of its later headers is closed");
    };
    let reused = async {
        let mut stream = send(address, GET).await;
        assert!(receive(&mut stream, b"200 OK").await);
        sleep(Duration::from_secs(110)).await;
        // A request that has begun outlasts the idle time.
        stream.write_all(&GET[..30]).await.expect("written");
        sleep(Duration::from_secs(13)).await;
        stream.write_all(&GET[30..]).await.expect("written");
        assert!(receive(&mut stream, b"200 OK").await, "closed too early");
    };
    tokio::join!(
        silent,
        half_a_request,
        http2,
        half_a_body,
        idle,
        half_a_second_request,
        reused
    );
}
