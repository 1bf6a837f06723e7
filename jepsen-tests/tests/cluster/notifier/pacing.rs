//! An endpoint with Discord's rate limit.

use std::time::{Duration, Instant};

use huntlog_client::event;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::{PORT, Stage};

const EVENTS: usize = 4;

pub(super) async fn read_request(listener: &TcpListener) -> BufReader<TcpStream> {
    let mut stream = BufReader::new(listener.accept().await.expect("accepted").0);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        assert_ne!(stream.read_line(&mut head).await.expect("read"), 0);
    }
    let length = (head.lines()).find_map(|it| it.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.expect("a length")];
    stream.read_exact(&mut body).await.expect("read");
    stream
}

/// Accepts one request in 200 ms, until it has accepted [`EVENTS`]. Returns the number of refusals.
async fn count_refusals(listener: TcpListener) -> usize {
    let (mut accepted, mut refused, mut reset_at) = (0, 0, Instant::now());
    while accepted < EVENTS {
        let mut stream = read_request(&listener).await;
        let status = if Instant::now() < reset_at {
            refused += 1;
            "429 Too Many Requests"
        } else {
            accepted += 1;
            reset_at = Instant::now() + Duration::from_millis(200);
            "200 OK"
        };
        let response = format!(
            "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: 0\r\n\
             x-ratelimit-remaining: 0\r\nx-ratelimit-reset-after: 0.2\r\n\r\n"
        );
        stream.write_all(response.as_bytes()).await.expect("sent");
    }
    refused
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rate_limit_that_successes_announce_causes_no_refusal() {
    let stage = Stage::start(1, 1, false).await;
    let listener = TcpListener::bind((stage.ip.as_str(), 0)).await;
    let listener = listener.expect("a port");
    let table = format!(
        "[[endpoint]]\nname = 'chat'\nformat = 'discord'\nurl = 'http://{}/chat'\n\
         allow_http = true\nallow_private = true\nconcurrency = 1\n",
        listener.local_addr().expect("bound")
    );
    stage.configure(PORT, &table);
    stage.expect("init", 0, "is created").await;
    let events = (0..EVENTS).map(|it| event::announced("pier", "", &it.to_string()));
    stage.append(events).await;
    let _notifier = stage.run(PORT);
    let refusals = tokio::time::timeout(Duration::from_secs(90), count_refusals(listener));
    assert_eq!(refusals.await.expect("all events arrive"), 0);
}
