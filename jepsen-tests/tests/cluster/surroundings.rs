//! A node copes with its surroundings: few file descriptors, idle connections, output
//! that nobody reads, signals, and having been frozen.

use std::time::Duration;

use huntlog_client::proto::ReadRequest;
use huntlog_jepsen::Cluster;
use rustix::process::Signal;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::{Code, Request};

use crate::support::{
    bring_up, create_hunt, ended, ends_saying, events_at, from_offset, get, limit_descriptors,
    log_into_unread_pipe, metric, metric_of, no_node_logged_an_error, open_writer, request,
    resident_bytes, send_signal, start_nodes, until, write,
};

/// The time limit for a node's answer to a new client, however many others are
/// connected.
const ANSWER_LIMIT: Duration = Duration::from_secs(10);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_connections_exhaust_neither_descriptors_nor_slots() {
    const DESCRIPTORS: u64 = 256;
    let mut cluster = Cluster::prepare(3, "").expect("files");
    limit_descriptors(&mut cluster, DESCRIPTORS);
    start_nodes(&mut cluster).await;
    let leader = cluster.leader().await.expect("a leader");
    let spec = cluster.node(leader).spec().clone();
    let mut old = events_at(&cluster, leader).await;
    let epoch = open_writer(&mut old).await;

    let mut idle = Vec::new();
    let ports = [
        (spec.client_address(), 400),
        (spec.peer_address(), 300),
        (spec.admin_address(), 100),
    ];
    for (address, count) in &ports {
        for _ in 0..*count {
            idle.push(TcpStream::connect(address).await.expect("it listens"));
        }
    }
    // A new client, a scraper and a restarted member can still connect.
    let new_client = async {
        let mut client = events_at(&cluster, leader).await;
        write(&mut client, epoch, 1, 10).await;
    };
    timeout(ANSWER_LIMIT, new_client)
        .await
        .expect("idle connections lock no client out");
    let metrics = timeout(ANSWER_LIMIT, get(&spec.admin_address(), "/metrics"))
        .await
        .expect("nor a scraper");
    let descriptors = metric(&metrics, "process_open_fds");
    assert!(descriptors < DESCRIPTORS as f64, "{descriptors}");
    let follower = leader % 3 + 1;
    cluster.node(follower).kill().await.expect("killed");
    bring_up(&mut cluster, follower).await;
    assert_eq!(cluster.leader().await.expect("a leader"), leader);
    let log = cluster.node(leader).log();
    assert!(!log.contains("could not be accepted"), "{log}");
}

/// Subscribers must not take all connection slots. They get a progress message every second, so
/// their connections are never closed as idle.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn subscribers_leave_connection_slots_for_writers() {
    let mut cluster = Cluster::prepare(1, "").expect("files");
    limit_descriptors(&mut cluster, 256);
    start_nodes(&mut cluster).await;
    let connect = async || events_at(&cluster, 1).await;

    let mut subscribers = Vec::new();
    let (mut last, refusal) = loop {
        let mut client = connect().await;
        let answer = timeout(ANSWER_LIMIT, client.subscribe(from_offset(0))).await;
        match answer.expect("subscribers lock nobody out") {
            Ok(subscription) => subscribers.push((client, subscription)),
            Err(refusal) => break (client, refusal),
        }
    };
    assert_eq!(refusal.code(), Code::ResourceExhausted, "{refusal}");
    create_hunt(&mut connect().await).await;
    let second = subscribers[0].0.subscribe(from_offset(0)).await;
    second.expect("a connection counts once");

    // Ending a subscription frees its slot, even though its connection stays open.
    let (_client, subscription) = subscribers.pop().expect("there are some");
    drop(subscription);
    let admitted = async || last.subscribe(from_offset(0)).await.ok();
    until(&cluster, "a place", admitted).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn too_few_descriptors_are_reported_with_a_remedy() {
    let mut cluster = Cluster::prepare(1, "").expect("files");
    limit_descriptors(&mut cluster, 64);
    cluster.start_all().expect("started");
    ends_saying(cluster.node(1), 3, &["may open only 64 files", "ulimit"]).await;
}

/// The node's standard error is a pipe that nobody reads, and the node logs a lot.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all slow"]
async fn unread_log_output_does_not_block_a_node() {
    let mut cluster = Cluster::prepare(1, "").expect("files");
    let _reader = log_into_unread_pipe(&mut cluster);
    start_nodes(&mut cluster).await;
    let spec = cluster.node(1).spec().clone();
    until(&cluster, "lines without room", async || {
        // Each request logs many lines, so the queue fills whatever the timers are.
        cluster.status(1).await;
        (metric_of(&spec, "huntlog_log_lines_dropped_total").await > 0.0).then_some(())
    })
    .await;
    let mut client = events_at(&cluster, 1).await;
    create_hunt(&mut client).await;
    cluster.node(1).terminate().expect("told");
    assert_eq!(ended(cluster.node(1)).await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn signals_behave_as_the_help_describes() {
    let mut cluster = Cluster::start(3).await.expect("a cluster");
    let leader = cluster.leader().await.expect("a leader");
    send_signal(cluster.node(leader).pid(), Signal::XFSZ);
    for (harmless, name) in [
        (Signal::HUP, "SIGHUP reloads the certificates"),
        (Signal::USR1, "SIGUSR1 is ignored"),
        (Signal::USR2, "SIGUSR2 is ignored"),
    ] {
        send_signal(cluster.node(leader).pid(), harmless);
        let node = cluster.nodes().iter().find(|node| node.spec().id == leader);
        let node = node.expect("the leader");
        until(&cluster, name, async || {
            node.log().contains(name).then_some(())
        })
        .await;
    }
    assert!(!cluster.node(leader).has_ended());

    // The nodes stop gracefully while streams are open, and log no error.
    let mut client = events_at(&cluster, leader).await;
    let from_start = from_offset(0);
    let _subscription = client.subscribe(from_start).await.expect("opened");
    for id in [leader, leader % 3 + 1] {
        cluster.node(id).terminate().expect("told");
        assert_eq!(ended(cluster.node(id)).await, 0);
    }
    no_node_logged_an_error(&cluster);

    // Both signals arrive before the node can react to the first.
    let last = cluster.node((leader + 1) % 3 + 1);
    last.pause().expect("paused");
    send_signal(last.pid(), Signal::TERM);
    send_signal(last.pid(), Signal::INT);
    last.resume().expect("goes on");
    assert_eq!(ended(last).await, 0);
    let log = last.log();
    assert!(!log.contains("\"stopped\""), "{log}");
}

/// Calls time out while the node is frozen. When it resumes, it sees all their stream resets at
/// once, and must not treat them as a flood.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_cancelled_during_a_node_pause_do_not_close_the_connection() {
    const CALLS: usize = 2_000;
    let cluster = Cluster::start(1).await.expect("a cluster");
    let mut client = events_at(&cluster, 1).await;
    let epoch = open_writer(&mut client).await;
    let from_start = from_offset(1);
    let mut subscription = client
        .subscribe(from_start)
        .await
        .expect("opened")
        .into_inner();

    cluster.nodes()[0].pause().expect("paused");
    let mut calls = JoinSet::new();
    for _ in 0..CALLS {
        let mut client = client.clone();
        calls.spawn(async move {
            let mut request = Request::new(ReadRequest::default());
            request.set_timeout(Duration::from_millis(100));
            client.read(request).await.map(drop)
        });
    }
    for given_up in calls.join_all().await {
        let status = given_up.expect_err("nobody answers");
        assert!(
            matches!(status.code(), Code::Cancelled | Code::DeadlineExceeded),
            "{status:?}"
        );
    }
    cluster.nodes()[0].resume().expect("goes on");
    write(&mut client, epoch, 1, 10).await;
    let delivered = async {
        loop {
            let message = subscription.message().await.expect("the same connection");
            if !message.expect("it goes on").events.is_empty() {
                break;
            }
        }
    };
    timeout(ANSWER_LIMIT, delivered).await.expect("delivered");
}

/// A client sends requests and resets each stream at once, as fast as the node accepts them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flood_of_resets_costs_bounded_memory() {
    const REQUESTS: u32 = 1_000_000;
    let cluster = Cluster::start(1).await.expect("a cluster");
    let address = cluster.nodes()[0].spec().client_address();
    let mut bystander = events_at(&cluster, 1).await;
    let epoch = open_writer(&mut bystander).await;
    let before = resident_bytes(&cluster.nodes()[0]);

    let flood = tokio::spawn(async move {
        let (mut answers, mut stream) = TcpStream::connect(&address)
            .await
            .expect("it listens")
            .into_split();
        let reading = tokio::spawn(async move {
            while matches!(answers.read(&mut [0; 65_536]).await, Ok(1..)) {}
        });
        let mut frames = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0".to_vec();
        for number in 0..REQUESTS {
            let stream_id = (2 * number + 1).to_be_bytes();
            // A POST of `/` over http, encoded with HPACK's static table, and a reset of
            // the stream with CANCEL.
            frames.extend(b"\0\0\x03\x01\x05");
            frames.extend(stream_id);
            frames.extend(b"\x83\x86\x84\0\0\x04\x03\0");
            frames.extend(stream_id);
            frames.extend(b"\0\0\0\x08");
            if frames.len() > 65_536 {
                // The node may close the connection because of the resets, or serve it
                // to the end.
                if stream.write_all(&frames).await.is_err() {
                    break;
                }
                frames.clear();
            }
        }
        drop(stream);
        let _ = reading.await;
    });
    let mut most = before;
    let mut sequence = 0;
    while !flood.is_finished() || sequence < 10 {
        sequence += 1;
        let append = bystander.append(request("writer", epoch, sequence, 10));
        timeout(ANSWER_LIMIT, append)
            .await
            .expect("others are served meanwhile")
            .expect("appended");
        most = most.max(resident_bytes(&cluster.nodes()[0]));
    }
    eprintln!("a flood of resets holds {} MiB", (most - before) >> 20);
    assert!(most - before < 128 << 20, "{} bytes", most - before);
}
