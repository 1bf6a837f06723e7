//! Clocks that are an hour apart: no hunt ends early, and the log's time does not
//! freeze.

use std::time::{SystemTime, UNIX_EPOCH};

use huntlog_client::event;
use huntlog_client::proto::admin_service_client::AdminServiceClient;
use huntlog_client::proto::event_service_client::EventServiceClient;
use huntlog_client::proto::hunt_service_client::HuntServiceClient;
use huntlog_client::proto::{Event, HuntDefinition, HuntState, TransferLeaderRequest};
use huntlog_jepsen::{Cluster, channel};
use prost_types::Timestamp;
use serde_json::Value;

use crate::networks::probe;
use crate::support::{
    ask, bring_up, clue, ends_saying, forget_clocks, get, hunt_of, hunt_request, libfaketime, open,
    request, run, spec_of, start_nodes, until,
};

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
        starts_at: at(starts_in),
        ends_at: at(ends_in),
        ..hunt_of([clue("a", "b", 0)])
    };
    event::hunt_created(id, definition)
}

async fn clocks_apart(shift: &str) {
    let library = libfaketime();
    let mut cluster = Cluster::prepare(3, "").expect("files");
    let shifted = cluster.node(2);
    shifted.set_env("LD_PRELOAD", &library);
    shifted.set_env("FAKETIME", shift);
    shifted.set_env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
    start_nodes(&mut cluster).await;

    // The node with the wrong clock has to lead, because the leader stamps the log. On a
    // busy host a transfer can elect a node other than the one named. Then the call
    // fails and is repeated.
    until(&cluster, "node 2 leading", async || {
        let leader = cluster.leader().await.ok()?;
        if leader == 2 {
            return Some(());
        }
        let address = spec_of(&cluster, leader).client_address();
        let mut admin = AdminServiceClient::new(channel(&address).await?);
        let request = TransferLeaderRequest {
            partition: 0,
            to_node_id: 2,
        };
        admin.transfer_leader(request).await.ok().map(drop)
    })
    .await;
    assert_eq!(cluster.leader().await.expect("a leader"), 2);
    let spec = cluster.node(2).spec().clone();
    let channel = channel(&spec.client_address()).await.expect("it listens");
    let mut events = EventServiceClient::new(channel.clone());
    let epoch = open(&mut events, "s").await.epoch;
    let mut creation = request("s", epoch, 1, 0);
    let batch = creation.batch.as_mut().expect("it has one");
    // One hunt is running and ends in half an hour. The other starts in two seconds.
    batch.events = vec![hunt("long", -3_600, 1_800), hunt("soon", 2, 1_800)];
    let sent = now_seconds();
    let appended = events
        .append(creation)
        .await
        .expect("appended")
        .into_inner();
    let stamp = appended.committed_at.expect("a stamp").seconds;
    assert!(
        (sent - 3..=now_seconds() + 3).contains(&stamp),
        "stamped {stamp}, {} s from now",
        stamp - now_seconds()
    );

    let hunts = HuntServiceClient::new(channel);
    until(&cluster, "the clock starting both hunts", async || {
        for id in ["long", "soon"] {
            let request = hunt_request(id);
            let hunt = hunts.clone().get_hunt(request).await.ok()?.into_inner();
            let state = hunt.hunt?.state();
            assert_ne!(state, HuntState::Finished, "{id} ended early");
            if state != HuntState::Running {
                return None;
            }
        }
        Some(())
    })
    .await;

    // The metrics show the skew to an operator.
    until(&cluster, "the skew in the metrics", async || {
        let metrics = get(&spec.admin_address(), "/metrics").await;
        let skew = metrics
            .lines()
            .find_map(|line| line.strip_prefix("huntlog_clock_skew_seconds "))?;
        let skew: f64 = skew.parse().ok()?;
        (skew.abs() > 3_500.0).then_some(())
    })
    .await;
    until(&cluster, "a warning beside its readiness", async || {
        let ready = get(&spec.admin_address(), "/readyz").await;
        assert!(ready.starts_with("HTTP/1.1 200"), "{ready}");
        let side = if shift.starts_with('+') {
            "ms ahead of"
        } else {
            "ms behind"
        };
        (ready.contains("clock_skew") && ready.contains(side)).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clock_before_1970_is_reported_and_does_no_harm() {
    let library = libfaketime();
    let mut cluster = Cluster::start(1).await.expect("a cluster");
    let node = cluster.node(1);
    node.stop().await.expect("stopped");
    let wrong = [
        ("LD_PRELOAD", library.as_str()),
        ("FAKETIME", "1969-06-01 00:00:00"),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
    ];
    node.start_with(&wrong).expect("started");
    ends_saying(node, 3, &["before 1970"]).await;
    node.start().expect("started");
    cluster.wait_ready().await.expect("it is back");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_logs_time_follows_a_long_jump_once_an_operator_accepts_it() {
    let library = libfaketime();
    let mut cluster = Cluster::start(1).await.expect("a cluster");
    let endpoints = cluster.endpoints();
    let play = async |hunt: &str| {
        ask(
            &endpoints,
            &format!("--timeout 2s play --events 10 --hunt {hunt}"),
        )
        .await
    };
    let in_days = |days: i64| Timestamp {
        seconds: now_seconds() + days * 86_400,
        nanos: 0,
    };
    let accept = async |days| {
        let until = in_days(days).to_string();
        ask(&endpoints, &format!("cluster accept-time --until {until}")).await
    };
    let log_time = |answer: &Value| -> Timestamp {
        let time = answer["log_time"].as_str().expect("a time");
        time.parse().expect("as in RFC 3339")
    };
    play("before").await.done();
    let nothing = accept(1).await.done();
    assert_eq!(nothing["already_done"], true);

    cluster.node(1).stop().await.expect("stopped");
    forget_clocks(&cluster);
    let ahead = [
        ("LD_PRELOAD", library.as_str()),
        ("FAKETIME", "+800d"),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
    ];
    cluster.node(1).start_with(&ahead).expect("started");
    cluster.wait_ready().await.expect("ready");
    // A hunt without times has the same outcomes by the log's time.
    play("meanwhile").await.done();
    let ready = get(&spec_of(&cluster, 1).admin_address(), "/readyz").await;
    assert!(ready.contains("time_jump"), "{ready}");
    accept(700).await.refused("TIME_JUMP");
    let accepted = accept(801).await.done();
    assert_eq!(accepted["already_done"], false);
    let accepted = log_time(&accepted);
    assert!(accepted.seconds > in_days(799).seconds, "{accepted}");
    play("after").await.done();

    // The clock is put right, but the log's time does not go back.
    cluster.node(1).stop().await.expect("stopped");
    forget_clocks(&cluster);
    bring_up(&mut cluster, 1).await;
    let nothing = accept(1).await.done();
    assert_eq!(nothing["already_done"], true);
    assert!(log_time(&nothing).seconds >= accepted.seconds, "{nothing}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_an_hour_ahead_ends_no_hunt_early() {
    clocks_apart("+3600s").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_an_hour_behind_does_not_freeze_time() {
    clocks_apart("-3600s").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_that_is_ahead_of_a_corrected_clock_goes_on_and_is_reported() {
    let library = libfaketime();
    let mut cluster = Cluster::prepare(1, "").expect("files");
    let ahead = [
        ("LD_PRELOAD", library.as_str()),
        ("FAKETIME", "+2h"),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
    ];
    cluster.node(1).start_with(&ahead).expect("started");
    cluster.wait_ready().await.expect("ready");
    let mut probe = probe(&cluster).await;
    cluster.node(1).stop().await.expect("stopped");
    forget_clocks(&cluster);
    bring_up(&mut cluster, 1).await;

    probe.require_time_to_pass(0.5).await.expect("time passes");
    run(&cluster, "cluster health")
        .await
        .done_saying("the log's time is 1h 59m");
    for (hunt, starts_in, ends_in) in [
        ("finishes", 600, 3_600),
        ("starts", 600, 9_000),
        ("waits", 8_000, 9_000),
    ] {
        let [start, end] = [starts_in, ends_in].map(|seconds| Timestamp {
            seconds: now_seconds() + seconds,
            nanos: 0,
        });
        let definition =
            format!("starts_at = {start}\nends_at = {end}\n[[clues]]\nid = 'a'\nanswers = ['b']\n");
        std::fs::write(cluster.dir().join("hunt.toml"), definition).expect("written");
        let created = run(&cluster, &format!("hunt create {hunt} --file hunt.toml")).await;
        match hunt {
            "waits" => created.done_quietly(),
            verb => created.done_saying(&format!("so {hunt} {verb} at once")),
        };
    }
}
