//! Clocks that are an hour apart: no hunt ends early, and the log's time does not
//! freeze.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use huntlog_client::event;
use huntlog_client::proto::admin_service_client::AdminServiceClient;
use huntlog_client::proto::event_service_client::EventServiceClient;
use huntlog_client::proto::hunt_service_client::HuntServiceClient;
use huntlog_client::proto::{
    AppendRequest, Batch, Clue, Event, GetHuntRequest, HuntDefinition, HuntState,
    OpenSessionRequest, TransferLeaderRequest,
};
use huntlog_jepsen::{Cluster, NodeProcess, channel};
use prost_types::Timestamp;
use serde_json::Value;

use crate::members::ask;
use crate::support::{ended, get};

/// The path of libfaketime, which shifts a process's clock, if it is installed.
pub(crate) fn libfaketime() -> Option<PathBuf> {
    std::fs::read_dir("/usr/lib")
        .ok()?
        .flatten()
        .map(|entry| entry.path().join("faketime/libfaketime.so.1"))
        .find(|library| library.is_file())
}

fn now_seconds() -> i64 {
    let age = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .expect("after 1970");
    i64::try_from(age.as_secs()).expect("some 10^9")
}

fn hunt(id: &str, starts_in: i64, ends_in: i64) -> Event {
    let at = |seconds| {
        Some(Timestamp {
            seconds: now_seconds() + seconds,
            nanos: 0,
        })
    };
    let definition = HuntDefinition {
        clues: vec![Clue {
            id: "a".to_owned(),
            answers: vec!["b".to_owned()],
            ..Clue::default()
        }],
        starts_at: at(starts_in),
        ends_at: at(ends_in),
        ..HuntDefinition::default()
    };
    event::hunt_created(id, definition)
}

async fn clocks_apart(library: &Path, shift: &str) {
    let mut cluster = Cluster::prepare(3, "").expect("files");
    let shifted = cluster.node(2);
    shifted.set_env("LD_PRELOAD", &library.display().to_string());
    shifted.set_env("FAKETIME", shift);
    shifted.set_env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
    cluster.start_all().expect("started");
    cluster.wait_ready().await.expect("ready");

    // The node with the wrong clock has to lead, because the leader stamps the log. On a
    // busy computer a transfer can elect a node other than the one named. Then the call
    // fails and is repeated.
    cluster
        .wait_for("node 2 leading", async || {
            let leader = cluster.leader().await.ok()?;
            if leader == 2 {
                return Some(());
            }
            let mut nodes = cluster.nodes().iter().map(NodeProcess::spec);
            let address = nodes.find(|spec| spec.id == leader)?.client_address();
            let mut admin = AdminServiceClient::new(channel(&address).await?);
            let request = TransferLeaderRequest {
                partition: 0,
                to_node_id: 2,
            };
            admin.transfer_leader(request).await.ok().map(drop)
        })
        .await
        .expect("handed over");
    assert_eq!(cluster.leader().await.expect("a leader"), 2);
    let spec = cluster.node(2).spec().clone();
    let channel = channel(&spec.client_address()).await.expect("it listens");
    let mut events = EventServiceClient::new(channel.clone());
    let session = OpenSessionRequest {
        partition: 0,
        session: "s".to_owned(),
        nonce: vec![1; 16].into(),
        epoch: 0,
    };
    let epoch = events
        .open_session(session)
        .await
        .expect("opened")
        .into_inner()
        .epoch;
    let batch = Batch {
        session: "s".to_owned(),
        epoch,
        sequence: 1,
        // One hunt is running and ends in half an hour. The other starts in two seconds.
        events: vec![hunt("long", -3_600, 1_800), hunt("soon", 2, 1_800)],
        expected_revisions: Vec::new(),
        acks: Vec::new(),
    };
    let appended = events
        .append(AppendRequest {
            partition: 0,
            batch: Some(batch),
        })
        .await
        .expect("appended")
        .into_inner();
    let stamp = appended.committed_at.expect("a stamp").seconds;
    assert!(
        (stamp - now_seconds()).abs() <= 3,
        "stamped {stamp}, {} s from now",
        stamp - now_seconds()
    );

    let hunts = HuntServiceClient::new(channel);
    cluster
        .wait_for("the clock starting both hunts", async || {
            for id in ["long", "soon"] {
                let request = GetHuntRequest {
                    partition: 0,
                    hunt: id.to_owned(),
                    consistency: None,
                    ..Default::default()
                };
                let hunt = hunts.clone().get_hunt(request).await.ok()?.into_inner();
                let state = hunt.hunt?.state();
                assert_ne!(state, HuntState::Finished, "{id} ended early");
                if state != HuntState::Running {
                    return None;
                }
            }
            Some(())
        })
        .await
        .expect("time goes on");
    let late = now_seconds() - stamp;
    assert!(
        late < Duration::from_secs(15).as_secs().cast_signed(),
        "{late} s"
    );

    // The metrics show the skew to an operator.
    cluster
        .wait_for("the skew in the metrics", async || {
            let metrics = get(&spec.admin_address(), "/metrics").await;
            let skew = metrics
                .lines()
                .find_map(|line| line.strip_prefix("huntlog_clock_skew_seconds "))?;
            let skew: f64 = skew.parse().ok()?;
            (skew.abs() > 3_500.0).then_some(())
        })
        .await
        .expect("it is measured");
    cluster
        .wait_for("a warning beside its readiness", async || {
            let ready = get(&spec.admin_address(), "/readyz").await;
            assert!(ready.starts_with("HTTP/1.1 200"), "{ready}");
            ready.contains("clock_skew").then_some(())
        })
        .await
        .expect("it is told");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clock_before_1970_is_named_and_harms_nothing() {
    let Some(library) = libfaketime() else {
        eprintln!("skipped: there is no libfaketime");
        return;
    };
    let mut cluster = Cluster::start(1).await.expect("a cluster");
    let node = cluster.node(1);
    node.stop().await.expect("stopped");
    let library = library.display().to_string();
    let wrong = [
        ("LD_PRELOAD", library.as_str()),
        ("FAKETIME", "1969-06-01 00:00:00"),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
    ];
    node.start_with(&wrong).expect("started");
    assert_eq!(ended(node).await, 3);
    assert!(node.log().contains("before 1970"), "{}", node.log());
    node.start().expect("started");
    cluster.wait_ready().await.expect("it is back");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_logs_time_follows_a_long_jump_once_an_operator_accepts_it() {
    let Some(library) = libfaketime() else {
        eprintln!("skipped: there is no libfaketime");
        return;
    };
    let mut cluster = Cluster::start(1).await.expect("a cluster");
    let endpoints = cluster.endpoints();
    let play = async |hunt: &str| {
        let words = ["--timeout", "2s", "play", "--events", "10", "--hunt", hunt];
        ask(&endpoints, &words).await
    };
    let in_days = |days: i64| Timestamp {
        seconds: now_seconds() + days * 86_400,
        nanos: 0,
    };
    let accept = async |days| {
        let until = in_days(days).to_string();
        ask(&endpoints, &["cluster", "accept-time", "--until", &until]).await
    };
    let log_time = |answer: &Value| -> Timestamp {
        let time = answer["log_time"].as_str().expect("a time");
        time.parse().expect("as in RFC 3339")
    };
    play("before").await.done();
    let nothing = accept(1).await.done();
    assert_eq!(nothing["already_done"], true);

    cluster.node(1).stop().await.expect("stopped");
    let library = library.display().to_string();
    let ahead = [
        ("LD_PRELOAD", library.as_str()),
        ("FAKETIME", "+800d"),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
    ];
    cluster.node(1).start_with(&ahead).expect("started");
    cluster.wait_ready().await.expect("ready");
    play("meanwhile").await.unavailable("TIME_JUMP");
    accept(700).await.refused("TIME_JUMP");
    let accepted = accept(801).await.done();
    assert_eq!(accepted["already_done"], false);
    let accepted = log_time(&accepted);
    assert!(accepted.seconds > in_days(799).seconds, "{accepted}");
    play("after").await.done();

    // The clock is put right, but the log's time does not go back.
    cluster.node(1).stop().await.expect("stopped");
    cluster.node(1).start().expect("started");
    cluster.wait_ready().await.expect("ready");
    let nothing = accept(1).await.done();
    assert_eq!(nothing["already_done"], true);
    assert!(log_time(&nothing).seconds >= accepted.seconds, "{nothing}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_an_hour_ahead_ends_no_hunt_early() {
    match libfaketime() {
        Some(library) => clocks_apart(&library, "+3600s").await,
        None => eprintln!("skipped: there is no libfaketime"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_an_hour_behind_does_not_freeze_time() {
    match libfaketime() {
        Some(library) => clocks_apart(&library, "-3600s").await,
        None => eprintln!("skipped: there is no libfaketime"),
    }
}
