//! Misbehaving clients cost bounded memory, are told their mistake where that is
//! possible, and harm no other client.

use std::collections::BTreeMap;
use std::time::Duration;

use huntlog_client::proto::event_service_client::EventServiceClient;
use huntlog_client::proto::{
    AppendRequest, AppendStreamResponse, OpenSessionRequest, ReadRequest,
    append_stream_response::Result as Answer, event_outcome::Outcome,
};
use huntlog_jepsen::Cluster;
use prost::Message as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic::Code;
use tonic::transport::{Channel, Endpoint};

use crate::support::{
    LONG_TIMERS, NOT_APPLIED, assert_contains, assert_refusal, check_all_nodes, create_hunt,
    from_offset, get, open, open_writer, request, resident_bytes, spec_of, start_cluster, until,
    write,
};

const MIB: u64 = 1 << 20;
/// The time limit for a node to close a connection whose client never completes the handshake.
/// The node's own timeout is five seconds.
const GIVEN_UP_WITHIN: Duration = Duration::from_secs(15);

/// Opens a connection that no other client shares.
async fn connect(address: &str) -> EventServiceClient<Channel> {
    let channel = Endpoint::from_shared(format!("http://{address}"))
        .expect("an address")
        .connect()
        .await
        .expect("it listens");
    EventServiceClient::new(channel).max_decoding_message_size(16 << 20)
}

/// Sends `bytes` and returns the answer, up to the end of the connection.
async fn say(address: &str, bytes: &[u8]) -> Vec<u8> {
    let mut stream = TcpStream::connect(address).await.expect("it listens");
    stream.write_all(bytes).await.expect("sent");
    let mut answer = Vec::new();
    // A reset also ends the connection.
    let _ = timeout(GIVEN_UP_WITHIN, stream.read_to_end(&mut answer))
        .await
        .unwrap_or_else(|_| panic!("{address} does not close on {bytes:?}"));
    answer
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn foreign_protocols_and_slow_clients_are_dropped_on_every_port() {
    let cluster = Cluster::start(1).await.expect("a cluster");
    let spec = cluster.nodes()[0].spec().clone();
    let (client, peer) = (spec.client_address(), spec.peer_address());
    let admin = spec.admin_address();
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

    // Slow clients, which stay connected while the others are served.
    let mut slow = Vec::new();
    for address in [&client, &peer, &admin] {
        for beginning in [&b""[..], b"P", b"GET /livez HT", &preface[..20]] {
            let mut stream = TcpStream::connect(address).await.expect("it listens");
            stream.write_all(beginning).await.expect("sent");
            slow.push(stream);
        }
    }

    for (address, status) in [(&client, "HTTP/1.1 404 "), (&peer, "HTTP/1.1 505 ")] {
        let scrape = b"GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
        let http1 = String::from_utf8(say(address, scrape).await).expect("text");
        assert!(
            http1.starts_with(status) && http1.contains("admin port"),
            "{http1}"
        );
        let tls = say(address, b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03").await;
        assert_eq!(tls[..3], [0x15, 0x03, 0x01], "a TLS alert: {tls:?}");
        assert!(say(address, &[0xff; 4096]).await.is_empty());
        // A valid HTTP/2 preface followed by invalid frames gets a GOAWAY.
        let garbage = [&preface[..], b"\0\0\0\x04\0\0\0\0\0", &[0xff; 4096]].concat();
        let answer = say(address, &garbage).await;
        assert!(!answer.is_empty());
    }
    let answer = say(&admin, &[0xff; 4096]).await;
    assert!(answer.starts_with(b"HTTP/1.1 400"), "{answer:?}");
    let tls = say(&admin, b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03").await;
    assert_eq!(tls[..3], [0x15, 0x03, 0x01], "a TLS alert: {tls:?}");

    for mut stream in slow {
        let mut rest = Vec::new();
        let _ = timeout(GIVEN_UP_WITHIN, stream.read_to_end(&mut rest))
            .await
            .expect("who does not begin is given up");
    }
    let log = cluster.nodes()[0].log();
    assert_contains!(log, "began as HTTP/1, which this port does not speak");

    // Headers above their limit are refused, and the connection remains usable.
    let mut events = connect(&client).await;
    let mut large = tonic::Request::new(OpenSessionRequest::default());
    large.metadata_mut().insert(
        "x-large",
        "x".repeat(20_000).parse().expect("a header value"),
    );
    let refused = events.open_session(large).await.expect_err("too large");
    // The transport answers with HTTP status 431.
    assert!(refused.message().contains("431"), "{refused:?}");
    let opened = open(&mut events, "after all").await;
    let answer = events
        .append(request("after all", opened.epoch, 1, 10))
        .await
        .expect("it serves");
    assert_eq!(answer.into_inner().sequence, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_thousand_abandoned_streams_leave_nothing_behind() {
    let cluster = Cluster::start(1).await.expect("a cluster");
    let spec = cluster.nodes()[0].spec().clone();
    let address = spec.client_address();
    let mut warm = connect(&address).await;
    let epoch = open_writer(&mut warm).await;
    write(&mut warm, epoch, 1, 10).await;

    let before = resident_bytes(&cluster.nodes()[0]);
    let mut most = before;
    for _ in 0..5 {
        // Each round opens 2,000 streams on one connection and then cuts it.
        let client = connect(&address).await;
        let mut streams = Vec::new();
        for number in 0..2_000 {
            let mut client = client.clone();
            streams.push(tokio::spawn(async move {
                if number % 2 == 0 {
                    let (sender, receiver) = tokio::sync::mpsc::channel::<AppendRequest>(1);
                    let receiver = tokio_stream::wrappers::ReceiverStream::new(receiver);
                    let answers = client.append_stream(receiver).await.expect("opened");
                    (Some((sender, answers)), None)
                } else {
                    let answers = client.subscribe(from_offset(0)).await.expect("opened");
                    (None, Some(answers))
                }
            }));
        }
        let mut open = Vec::new();
        for stream in streams {
            open.push(stream.await.expect("no panic"));
        }
        let metrics = get(&spec.admin_address(), "/metrics").await;
        assert_contains!(metrics, "huntlog_subscribers 1000");
        most = most.max(resident_bytes(&cluster.nodes()[0]));
    }
    until(&cluster, "every abandoned stream being gone", async || {
        let metrics = get(&spec.admin_address(), "/metrics").await;
        let gone = metrics.contains("huntlog_subscribers 0\n")
            && metrics.contains("huntlog_client_connections 1\n");
        gone.then_some(())
    })
    .await;
    let after = resident_bytes(&cluster.nodes()[0]);
    eprintln!(
        "resident: {} MiB before, {} with 2,000 streams, {} after 10,000",
        before / MIB,
        most / MIB,
        after / MIB
    );
    assert!(
        most - before < 128 * MIB,
        "2,000 streams cost {}",
        most - before
    );
    assert!(after.saturating_sub(before) < 64 * MIB);
    write(&mut warm, epoch, 2, 10).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_that_stop_reading_cost_bounded_memory_and_stall_nobody() {
    let cluster = Cluster::start(1).await.expect("a cluster");
    let address = cluster.nodes()[0].spec().client_address();
    let mut writer = connect(&address).await;
    let epoch = open_writer(&mut writer).await;
    for sequence in 1..=32 {
        write(&mut writer, epoch, sequence, 900_000).await;
    }
    let before = resident_bytes(&cluster.nodes()[0]);
    // Each subscriber has a connection of its own, never reads, and fills its
    // flow-control windows.
    let mut held = Vec::new();
    for number in 0..100 {
        let mut client = connect(&address).await;
        if number % 2 == 0 {
            let answers = client.subscribe(from_offset(0)).await.expect("opened");
            held.push((Some(answers.into_inner()), None));
        } else {
            let answers = client.read(ReadRequest::default()).await.expect("opened");
            held.push((None, Some(answers.into_inner())));
        }
    }
    // Other clients are served meanwhile.
    for sequence in 33..=132 {
        let append = writer.append(request("writer", epoch, sequence, 10_000));
        timeout(Duration::from_secs(30), append)
            .await
            .expect("nobody waits for those who do not read")
            .expect("appended");
    }
    let grown = resident_bytes(&cluster.nodes()[0]).saturating_sub(before);
    eprintln!("100 clients that do not read hold {} MiB", grown / MIB);
    // Each subscriber may cost 2 messages of at most a megabyte, plus the transport's buffers.
    assert!(grown < 100 * 4 * MIB, "{grown} bytes");
    drop(held);
    let acknowledged = (1..=132)
        .map(|sequence| (("writer".to_owned(), sequence), vec![sequence]))
        .collect();
    check_all_nodes(&cluster, &acknowledged).await;
}

/// I3: when a client retries its unanswered batches, each is applied exactly once, whether or
/// not the first attempt arrived.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retries_after_a_mid_stream_disconnect_are_applied_once() {
    // Few enough that the session keeps the result of every batch.
    const BATCHES: u64 = 60;
    let mut cluster = Cluster::start(3).await.expect("a cluster");
    let leader = cluster.leader().await.expect("a leader");
    // The requests go through a follower, whose link to the leader outlives the
    // client's stream.
    let address = cluster.node(leader % 3 + 1).spec().client_address();
    let mut acknowledged: BTreeMap<(String, u64), Vec<u64>> = BTreeMap::new();
    let mut note = |answer: AppendStreamResponse| {
        let Some(Answer::Appended(appended)) = answer.result else {
            panic!("{answer:?}");
        };
        let Some(Outcome::Accepted(accepted)) = appended.outcomes[0].outcome.clone() else {
            panic!("{appended:?}");
        };
        let before =
            acknowledged.insert((appended.session, appended.sequence), vec![accepted.offset]);
        assert!(before.is_none_or(|before| before == [accepted.offset]));
    };
    let mut client = connect(&address).await;
    create_hunt(&mut client).await;
    let epoch = open(&mut client, "torn").await.epoch;
    for heard in [0, 1, 17] {
        let mut client = connect(&address).await;
        let requests: Vec<_> = (1..=BATCHES)
            .map(|sequence| request("torn", epoch, sequence, 100))
            .collect();
        let mut answers = client
            .append_stream(tokio_stream::iter(requests))
            .await
            .expect("opened")
            .into_inner();
        for _ in 0..heard {
            note(answers.message().await.expect("an answer").expect("one"));
        }
        // The stream is cut here, with the rest in flight.
    }
    let requests: Vec<_> = (1..=BATCHES)
        .map(|sequence| request("torn", epoch, sequence, 100))
        .collect();
    let mut answers = client
        .append_stream(tokio_stream::iter(requests))
        .await
        .expect("opened")
        .into_inner();
    while let Some(answer) = answers.message().await.expect("it goes on") {
        note(answer);
    }
    assert_eq!(acknowledged.len() as u64, BATCHES);
    // A refusal keeps its details when a follower passes it on.
    let gap = client.append(request("torn", epoch, BATCHES + 2, 1)).await;
    let gap = gap.expect_err("a batch is missing");
    let details = [("expected", "61"), NOT_APPLIED];
    assert_refusal(&gap, Code::FailedPrecondition, "SEQUENCE_GAP", &details);
    check_all_nodes(&cluster, &acknowledged).await;
}

/// Some proxies follow each message with an empty frame. HTTP/2 libraries take many of those for an
/// attack.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_frame_after_each_request_does_not_end_the_connection() {
    let cluster = Cluster::start(1).await.expect("a cluster");
    let address = &cluster.endpoints()[0];
    let stream = TcpStream::connect(address).await.expect("it listens");
    stream.set_nodelay(true).expect("set");
    let (mut sender, connection) = h2::client::handshake(stream).await.expect("HTTP/2");
    tokio::spawn(connection);
    for _ in 0..200 {
        let request = http::Request::post(format!("http://{address}/grpc.health.v1.Health/Check"));
        let request = request.header("content-type", "application/grpc").body(());
        sender = sender.ready().await.expect("the connection is open");
        let sent = sender.send_request(request.expect("a request"), false);
        let (response, mut body) = sent.expect("sent");
        for (data, is_last) in [(&[0; 5][..], false), (&[], false), (&[], true)] {
            body.send_data(data.into(), is_last).expect("sent");
        }
        response.await.expect("a response");
    }
}

/// The client port removes the peers' marks from the headers, so trailers must not bring them back.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_trailer_does_not_make_an_append_count_as_forwarded() {
    let cluster = start_cluster(3, LONG_TIMERS).await;
    let follower = cluster.leader().await.expect("a leader") % 3 + 1;
    let address = spec_of(&cluster, follower).client_address();
    let epoch = open_writer(&mut connect(&address).await).await;
    let append = request("writer", epoch, 1, 1).encode_to_vec();
    let length = u32::try_from(append.len()).expect("it is small");
    let message = [&[0][..], &length.to_be_bytes(), &append].concat();

    let stream = TcpStream::connect(&address).await.expect("it listens");
    let (mut sender, connection) = h2::client::handshake(stream).await.expect("HTTP/2");
    tokio::spawn(connection);
    let call = http::Request::post(format!("http://{address}/huntlog.v1.EventService/Append"));
    let call = call.header("content-type", "application/grpc").body(());
    let (response, mut body) = sender
        .send_request(call.expect("a request"), false)
        .expect("sent");
    body.send_data(message.into(), false).expect("sent");
    let mut trailers = http::HeaderMap::new();
    trailers.insert("huntlog-forwarded-by", 2.into());
    body.send_trailers(trailers).expect("sent");

    let mut response = response.await.expect("a response");
    assert!(
        response.body_mut().data().await.is_some(),
        "{:?}",
        response.headers()
    );
}
