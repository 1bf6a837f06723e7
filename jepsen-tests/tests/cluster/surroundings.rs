//! A node copes with its surroundings: few file descriptors, idle connections, output
//! that nobody reads, signals, and having been frozen.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use huntlog_client::proto::event_service_client::EventServiceClient;
use huntlog_client::proto::{ReadRequest, SubscribeRequest, subscribe_request::Start};
use huntlog_jepsen::{Cluster, NodeProcess, binary, channel};
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::{Code, Request};

use crate::hostile::{create_hunt, open, request, resident_bytes};
use crate::support::{ended, get};

/// The time limit for a node's answer to a new client, however many others are
/// connected.
const ANSWER_LIMIT: Duration = Duration::from_secs(10);

/// Writes a script that starts a node by the shell command `how`, which uses `"$node"`
/// and `"$@"`.
pub(crate) fn started_by(dir: &Path, how: &str) -> PathBuf {
    let node = binary("huntlog-node").expect("it is built");
    let script = dir.join("start-node");
    let text = format!("#!/bin/sh\nnode='{}'\n{how}\n", node.display());
    fs::write(&script, text).expect("written");
    fs::set_permissions(&script, fs::Permissions::from_mode(0o700)).expect("its owner's");
    script
}

pub(crate) fn signal(node: &NodeProcess, signal: Signal) {
    let pid = node
        .pid()
        .and_then(|pid| Pid::from_raw(pid.try_into().ok()?));
    kill_process(pid.expect("it runs"), signal).expect("a child of ours");
}

/// The value of a metric without labels.
fn value(metrics: &str, name: &str) -> u64 {
    let line = metrics.lines().find_map(|line| line.strip_prefix(name));
    let value = line.unwrap_or_else(|| panic!("{name} is not in\n{metrics}"));
    value.trim().parse().expect("a whole number")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_connections_take_neither_the_log_s_descriptors_nor_anybody_s_place() {
    const DESCRIPTORS: u64 = 256;
    let mut cluster = Cluster::prepare(3, "").expect("files");
    let limited = format!("ulimit -n {DESCRIPTORS}\nexec \"$node\" \"$@\"");
    let program = started_by(cluster.dir(), &limited);
    for node in cluster.nodes_mut() {
        node.set_program(&program);
    }
    cluster.start_all().expect("started");
    cluster.wait_ready().await.expect("256 are enough");
    let leader = cluster.leader().await.expect("a leader");
    let spec = cluster.node(leader).spec().clone();
    let mut old = EventServiceClient::new(channel(&spec.client_address()).await.expect("a place"));
    create_hunt(&mut old).await;
    let opened = open(&mut old, "writer").await;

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
        let mut client =
            EventServiceClient::new(channel(&spec.client_address()).await.expect("a place"));
        client
            .append(request("writer", opened.epoch, 1, 10))
            .await
            .expect("appended");
    };
    timeout(ANSWER_LIMIT, new_client)
        .await
        .expect("idle connections lock no client out");
    let metrics = timeout(ANSWER_LIMIT, get(&spec.admin_address(), "/metrics"))
        .await
        .expect("nor a scraper");
    let descriptors = value(&metrics, "process_open_fds");
    assert!(descriptors < DESCRIPTORS, "{descriptors}");
    let follower = leader % 3 + 1;
    cluster.node(follower).kill().await.expect("killed");
    cluster.node(follower).start().expect("started");
    cluster.wait_ready().await.expect("nor a member");
    assert_eq!(cluster.leader().await.expect("a leader"), leader);
    let log = cluster.node(leader).log();
    assert!(!log.contains("could not be accepted"), "{log}");
}

/// Subscribers must not take all connection slots. They get a progress message every second, so
/// their connections are never closed as idle.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn subscribers_leave_connections_to_writers() {
    let mut cluster = Cluster::prepare(1, "").expect("files");
    let program = started_by(cluster.dir(), "ulimit -n 256\nexec \"$node\" \"$@\"");
    cluster.node(1).set_program(&program);
    cluster.start_all().expect("started");
    cluster.wait_ready().await.expect("256 are enough");
    let address = cluster.endpoints().remove(0);
    let connect = async || EventServiceClient::new(channel(&address).await.expect("it listens"));
    let from_start = || SubscribeRequest {
        start: Some(Start::FromOffset(0)),
        ..SubscribeRequest::default()
    };

    let mut subscribers = Vec::new();
    let (mut last, refusal) = loop {
        let mut client = connect().await;
        let answer = timeout(ANSWER_LIMIT, client.subscribe(from_start())).await;
        match answer.expect("subscribers lock nobody out") {
            Ok(subscription) => subscribers.push((client, subscription)),
            Err(refusal) => break (client, refusal),
        }
    };
    assert_eq!(refusal.code(), Code::ResourceExhausted, "{refusal}");
    create_hunt(&mut connect().await).await;
    let second = subscribers[0].0.subscribe(from_start()).await;
    second.expect("a connection counts once");

    // Ending a subscription frees its slot, even though its connection stays open.
    let (_client, subscription) = subscribers.pop().expect("there are some");
    drop(subscription);
    let admitted = async || last.subscribe(from_start()).await.ok();
    cluster.wait_for("a place", admitted).await.expect("freed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn too_few_descriptors_are_named_with_what_to_do() {
    let mut cluster = Cluster::prepare(1, "").expect("files");
    let program = started_by(cluster.dir(), "ulimit -n 64\nexec \"$node\" \"$@\"");
    cluster.node(1).set_program(&program);
    cluster.start_all().expect("started");
    assert_eq!(ended(cluster.node(1)).await, 3);
    let log = cluster.node(1).log();
    assert!(
        log.contains("may open only 64 files") && log.contains("ulimit"),
        "{log}"
    );
}

/// The node's standard error is a pipe that nobody reads, and the node logs a lot.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_that_nobody_reads_stops_no_node() {
    let mut cluster = Cluster::prepare(1, "").expect("files");
    let pipe = cluster.dir().join("errors");
    let made = std::process::Command::new("mkfifo").arg(&pipe).status();
    assert!(made.expect("mkfifo starts").success());
    let _reader = OpenOptions::new()
        .read(true)
        .custom_flags(libc::O_NONBLOCK)
        .open(&pipe)
        .expect("opened");
    let into_pipe = format!("exec \"$node\" \"$@\" 2>'{}'", pipe.display());
    let program = started_by(cluster.dir(), &into_pipe);
    cluster.node(1).set_program(&program);
    cluster.node(1).set_env("RUST_LOG", "trace");
    cluster.start_all().expect("started");
    cluster.wait_ready().await.expect("it starts");
    let spec = cluster.node(1).spec().clone();
    cluster
        .wait_for("lines without room", async || {
            let metrics = get(&spec.admin_address(), "/metrics").await;
            (value(&metrics, "huntlog_log_lines_dropped_total") > 0).then_some(())
        })
        .await
        .expect("the queue is bounded");
    let mut client = EventServiceClient::new(channel(&spec.client_address()).await.expect("new"));
    create_hunt(&mut client).await;
    cluster.node(1).terminate().expect("told");
    assert_eq!(ended(cluster.node(1)).await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn signals_do_what_the_help_says() {
    let mut cluster = Cluster::start(3).await.expect("a cluster");
    let leader = cluster.leader().await.expect("a leader");
    signal(cluster.node(leader), Signal::XFSZ);
    for (harmless, name) in [
        (Signal::HUP, "SIGHUP reloads the certificates"),
        (Signal::USR1, "SIGUSR1 is ignored"),
        (Signal::USR2, "SIGUSR2 is ignored"),
    ] {
        signal(cluster.node(leader), harmless);
        let node = cluster.nodes().iter().find(|node| node.spec().id == leader);
        let node = node.expect("the leader");
        let told = cluster.wait_for(name, async || node.log().contains(name).then_some(()));
        told.await.expect("it says so");
    }
    assert!(!cluster.node(leader).has_ended());

    // The nodes stop gracefully while streams are open, and log no error.
    let address = cluster.node(leader).spec().client_address();
    let mut client = EventServiceClient::new(channel(&address).await.expect("it listens"));
    let from_start = SubscribeRequest {
        start: Some(Start::FromOffset(0)),
        ..SubscribeRequest::default()
    };
    let _subscription = client.subscribe(from_start).await.expect("opened");
    for id in [leader, leader % 3 + 1] {
        cluster.node(id).terminate().expect("told");
        assert_eq!(ended(cluster.node(id)).await, 0);
    }
    for node in cluster.nodes() {
        let log = node.log();
        let error = log.lines().find(|line| line.contains("\"ERROR\""));
        assert_eq!(error, None, "node {}", node.spec().id);
    }

    // Both signals arrive before the node can react to the first.
    let last = cluster.node((leader + 1) % 3 + 1);
    last.pause().expect("paused");
    signal(last, Signal::TERM);
    signal(last, Signal::INT);
    last.resume().expect("goes on");
    assert_eq!(ended(last).await, 0);
    let log = last.log();
    assert!(!log.contains("\"stopped\""), "{log}");
}

/// Calls time out while the node is frozen. When it resumes, it sees all their stream resets at
/// once, and must not treat them as a flood.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_given_up_while_a_node_stood_still_cost_no_connection() {
    const CALLS: usize = 2_000;
    let cluster = Cluster::start(1).await.expect("a cluster");
    let address = cluster.nodes()[0].spec().client_address();
    let mut client = EventServiceClient::new(channel(&address).await.expect("it listens"));
    create_hunt(&mut client).await;
    let opened = open(&mut client, "writer").await;
    let from_start = SubscribeRequest {
        start: Some(Start::FromOffset(1)),
        ..SubscribeRequest::default()
    };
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

    client
        .append(request("writer", opened.epoch, 1, 10))
        .await
        .expect("appended");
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
    let mut bystander = EventServiceClient::new(channel(&address).await.expect("it listens"));
    create_hunt(&mut bystander).await;
    let opened = open(&mut bystander, "writer").await;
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
        let append = bystander.append(request("writer", opened.epoch, sequence, 10));
        timeout(ANSWER_LIMIT, append)
            .await
            .expect("others are served meanwhile")
            .expect("appended");
        most = most.max(resident_bytes(&cluster.nodes()[0]));
    }
    eprintln!("a flood of resets holds {} MiB", (most - before) >> 20);
    assert!(most - before < 128 << 20, "{} bytes", most - before);
}
