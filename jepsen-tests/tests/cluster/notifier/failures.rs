//! Endpoints that misbehave, and processes that die.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use huntlog_client::event;
use huntlog_client::proto::{Event, GetGroupRequest, ListParkedRequest};
use rustix::process::Signal;
use serde_json::Value;
use tokio::time::sleep;

use super::sink::Sink;
use super::{PORT, Stage};
use crate::support::assert_contains;

fn custom(player: &str, word: &str) -> Event {
    event::custom("pier", player, word, "")
}

const PLAYERS: usize = 20;
pub(super) const ROUND_EVENTS: usize = 2 * PLAYERS * 3;

impl Stage {
    /// Gives each player of both hunts its next three events, whose types are their numbers.
    pub(super) async fn append_round(&self, round: usize) {
        for hunt in ["pier", "the reef"] {
            let event = |it: usize| {
                let (player, number) = (it % PLAYERS, 3 * round + it / PLAYERS);
                event::custom(hunt, &format!("p{player}"), &number.to_string(), "")
            };
            self.append((0..3 * PLAYERS).map(event)).await;
        }
    }

    /// Waits until the endpoint's group has nothing left to deliver. Returns its parked events.
    pub(super) async fn drain(&self, endpoint: &str) -> u32 {
        let request = GetGroupRequest {
            group: self.group(endpoint).await,
            ..GetGroupRequest::default()
        };
        let done = async || {
            let group = self.client.get_group(request.clone()).await.ok()?;
            let mut lags = group
                .partitions
                .iter()
                .map(|it| it.lag.unwrap_or_default().events);
            let is_done = group.unread_partitions.is_empty() && lags.all(|it| it == 0);
            is_done.then(|| group.partitions.iter().map(|it| it.parked_events).sum())
        };
        self.until(&format!("the end of {endpoint}'s backlog"), done)
            .await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn outages_park_nothing_and_delay_only_their_endpoint() {
    outages(Duration::ZERO).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all notifier"]
async fn outages_of_a_minute_park_nothing() {
    outages(Duration::from_mins(1)).await;
}

/// Each endpoint is named after the way in which the sink answers it at first.
async fn outages(duration: Duration) {
    let stage = Stage::start(1, 1, false).await;
    let sink = Sink::start(&stage).await;
    let broken = ["500", "400", "307", "close", "hang"];
    let table = |name| {
        sink.set_mode(name, name);
        sink.endpoint(name, "ordering = 'player'\nretries = 1\ntimeout = '2s'")
    };
    stage.configure(
        PORT,
        &(broken.map(table).concat() + &sink.endpoint("200", "")),
    );
    stage.expect("init", 0, "is created").await;
    let notifier = stage.run(PORT);
    stage
        .append((0..16).map(|it| custom(&format!("p{}", it % 8), "a")))
        .await;

    sink.receives(&stage, "200", 16).await;
    for name in broken {
        stage
            .shows(
                &notifier,
                "/metrics",
                &format!("circuit_open{{endpoint=\"{name}\"}} 1"),
            )
            .await;
    }
    stage.shows(&notifier, "/readyz", "200 OK").await;
    sleep(duration).await;
    for name in broken {
        sink.set_mode(name, "200");
    }
    for name in broken {
        assert_eq!(stage.drain(name).await, 0, "{name}");
        let ids = BTreeSet::from_iter(sink.accepted(name).iter().map(|it| it["id"].to_string()));
        assert_eq!(ids.len(), 16, "{name}");
        stage
            .shows(
                &notifier,
                "/metrics",
                &format!("circuit_open{{endpoint=\"{name}\"}} 0"),
            )
            .await;
    }
    assert!(sink.requests("redirected").is_empty());

    // An open circuit lets one event and its ping through in each pause, whatever the keys.
    let requests = sink.requests("500");
    let times = Vec::from_iter(
        requests
            .iter()
            .filter(|it| it["mode"] == "500")
            .filter_map(|it| it["time"].as_f64()),
    );
    let pauses = (times[times.len() - 1] - times[0]) / 0.4;
    assert!((times.len() as f64) < 60.0 + 2.0 * pauses, "{times:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backlog_for_a_small_gateway_arrives_with_few_repeats_and_nothing_parked() {
    let stage = Stage::start(1, 1, false).await;
    let sink = Sink::start(&stage).await;
    sink.set_mode("a", "gateway");
    let table = sink.endpoint("a", "ordering = 'player'\nretries = 1");
    stage.configure(PORT, &table);
    stage.expect("init", 0, "is created").await;
    let events = (0..80).map(|it| custom(&format!("p{}", it % 40), "a"));
    stage.append(events).await;
    let _notifier = stage.run(PORT);

    assert_eq!(stage.drain("a").await, 0);
    sink.receives(&stage, "a", 80).await;
    let requests = sink.requests("a").len();
    assert!(requests <= 96, "{requests}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bad_event_is_parked_429_is_obeyed_and_410_pauses() {
    let stage = Stage::start(1, 1, false).await;
    let sink = Sink::start(&stage).await;
    let tables = [
        ("picky", "only poison 500", "retries = 2"),
        (
            "chat",
            "only poison 400",
            "retries = 2\nformat = 'slack'\npublic_view = false",
        ),
        ("busy", "429 2", "retries = 1"),
        ("gone", "410", "retries = 1"),
        ("cut", "cut", ""),
        ("deleted", "404", "format = 'discord'\npublic_view = false"),
        // The unit is milliseconds.
        (
            "limited",
            "429 1950",
            "format = 'discord'\npublic_view = false",
        ),
    ];
    let tables = tables.map(|(name, mode, more)| {
        sink.set_mode(name, mode);
        sink.endpoint(name, more)
    });
    stage.configure(PORT, &tables.concat());
    stage.expect("init", 0, "is created").await;
    let notifier = stage.run(PORT);
    // With a single key, no other event shows that an endpoint works.
    stage
        .append([custom("p", "poison"), custom("p", "good")])
        .await;

    for (name, status) in [("picky", "500"), ("chat", "400")] {
        assert_eq!(stage.drain(name).await, 1);
        sink.receives(&stage, name, 1).await;
        let refused = sink
            .requests(name)
            .into_iter()
            .filter(|it| it["mode"] == status);
        let ids = Vec::from_iter(refused.map(|it| it["id"].clone()));
        assert_eq!(ids, vec![ids[0].clone(); 3]);
        let request = ListParkedRequest {
            group: stage.group(name).await,
            ..Default::default()
        };
        let parked = stage.client.list_parked(request).await.expect("listed");
        assert_eq!(parked.events[0].reason, format!("HTTP {status}"));
        assert_contains!(
            notifier.log(),
            &format!("HTTP {status}: mode {status} /[masked] ...")
        );
    }
    sink.set_mode("picky", "200");
    stage
        .huntctl(&format!(
            "group parked replay {}",
            stage.group("picky").await
        ))
        .await;
    sink.receives(&stage, "picky", 2).await;

    stage
        .until("a retry", async || sink.requests("busy").get(1).map(drop))
        .await;
    sink.set_mode("busy", "200");
    sink.receives(&stage, "busy", 2).await;
    for pair in sink
        .requests("busy")
        .windows(2)
        .filter(|it| it[0]["mode"] == "429")
    {
        let [first, next] = [0, 1].map(|it| pair[it]["time"].as_f64().expect("a time"));
        assert!(next - first >= 2.0, "{pair:?}");
    }

    assert!(!sink.requests("limited").is_empty());
    sink.set_mode("limited", "200");
    sink.receives(&stage, "limited", 2).await;

    // Seconds have passed, which is many backoffs.
    sink.receives(&stage, "cut", 2).await;
    for name in ["gone", "deleted"] {
        let paused = format!("paused{{endpoint=\"{name}\"}} 1");
        stage.shows(&notifier, "/metrics", &paused).await;
        assert_eq!(sink.requests(name).len(), 1);
    }
    sink.set_mode("gone", "200");
    notifier.signal(Signal::HUP);
    sink.receives(&stage, "gone", 2).await;
    stage
        .shows(&notifier, "/metrics", "paused{endpoint=\"gone\"} 0")
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all notifier"]
async fn every_event_arrives_in_order_under_one_id_while_processes_are_killed() {
    let mut stage = Stage::start(3, 2, false).await;
    let sink = Sink::start(&stage).await;
    sink.set_mode("a", "flaky");
    let table = sink.endpoint("a", "ordering = 'player'\ntimeout = '2s'\nretries = 20");
    let ports = [PORT, PORT + 1, PORT + 2];
    ports.iter().for_each(|port| stage.configure(*port, &table));
    stage.expect("init", 0, "is created").await;
    stage
        .huntctl(&format!(
            "group update {} --lease 2s",
            stage.group("a").await
        ))
        .await;
    let mut notifiers = ports.map(|port| stage.run(port));

    const ROUNDS: usize = 15;
    for round in 0..ROUNDS {
        stage.append_round(round).await;
        sleep(Duration::from_millis(rand::random_range(0..200))).await;
        let victim = round % ports.len();
        notifiers[victim].process.kill().await.expect("killed");
        notifiers[victim] = stage.run(ports[victim]);
        if round % 2 == 1 {
            let leader = stage
                .cluster
                .leader_of(rand::random_range(0..2))
                .await
                .expect("a leader");
            stage.cluster.node(leader).kill().await.expect("killed");
            stage.cluster.node(leader).start().expect("started");
        }
        sleep(Duration::from_secs(3)).await;
    }
    assert_eq!(stage.drain("a").await, 0);
    assert_rounds_arrived(&sink.accepted("a"), ROUNDS);
}

/// Expects every event of [`Stage::append_round`], in order for each key, and each under one id.
pub(super) fn assert_rounds_arrived(accepted: &[Value], rounds: usize) {
    let mut keys = BTreeMap::<String, Vec<String>>::new();
    for request in accepted {
        let (event, id) = (&request["body"]["data"]["event"], request["id"].to_string());
        let number = event["custom"]["type"]
            .as_str()
            .and_then(|it| it.parse::<usize>().ok());
        let (number, key) = (
            number.expect("a number"),
            format!("{} {}", event["hunt"], event["player"]),
        );
        let ids = keys.entry(key).or_default();
        assert!(
            number <= ids.len(),
            "an event has overtaken another: {request}"
        );
        match ids.get(number) {
            Some(first) => assert_eq!(*first, id),
            None => ids.push(id),
        }
    }
    let events = ROUND_EVENTS * rounds;
    assert_eq!(BTreeSet::from_iter(keys.values().flatten()).len(), events);
}
