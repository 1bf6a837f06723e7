//! A step of the wall clocks moves the log's time only once it is confirmed (I52). Until then, only
//! play that depends on it waits (I59).

use std::fs;
use std::time::{Duration, SystemTime};

use huntlog_client::event;
use huntlog_client::proto::event_outcome::Outcome;
use huntlog_client::proto::{AppendRequest, Batch};
use huntlog_jepsen::Cluster;
use prost_types::Timestamp;
use tokio::time::sleep;
use tonic::{Code, Status};

use crate::support::{
    append, ask_text, assert_contains, assert_stamp, events_at, fake_clocks, get,
    long_timeout_client, prepare, run, set_clocks, spec_of, start_nodes, started_by, until,
};

const HOUR: i64 = 3_600;
const DAY: i64 = 24 * HOUR;

fn in_seconds(seconds: i64) -> Timestamp {
    let seconds = Timestamp::from(SystemTime::now()).seconds + seconds;
    Timestamp { seconds, nanos: 0 }
}

/// Starts a cluster with a hunt that ends in an hour, one that starts in an hour, and one that runs for
/// a week.
async fn start_with_hunts(nodes: u64) -> Cluster {
    let mut cluster = prepare(nodes, 1, "");
    fake_clocks(&mut cluster);
    start_nodes(&mut cluster).await;
    for (hunt, start, end) in [
        ("today", -HOUR, HOUR),
        ("later", HOUR, 2 * DAY),
        ("week", -HOUR, 7 * DAY),
    ] {
        let (start, end) = (in_seconds(start), in_seconds(end));
        let definition =
            format!("starts_at = {start}\nends_at = {end}\n[[clues]]\nid = 'a'\nanswers = ['b']\n");
        fs::write(cluster.dir().join("hunt.toml"), definition).expect("written");
        let create = format!("hunt create {hunt} --file hunt.toml");
        run(&cluster, &create).await.done();
    }
    until(&cluster, "the start of the last hunt", async || {
        let found = run(&cluster, "hunt get week").await.done();
        found["state"]
            .as_str()?
            .eq_ignore_ascii_case("running")
            .then_some(())
    })
    .await;
    let players = ["today", "week"].map(|hunt| event::player_registered(hunt, "ann", ""));
    append(&long_timeout_client(&cluster), players.into()).await;
    cluster
}

/// Sends a wrong guess once, and returns whether it is accepted.
async fn guess(cluster: &Cluster, hunt: &str, key: &str) -> Result<bool, Status> {
    let request = AppendRequest {
        partition: 0,
        batch: Some(Batch {
            events: vec![event::clue_attempted(hunt, "ann", "a", "wrong")],
            idempotency_key: format!("{hunt}-{key}"),
            ..Batch::default()
        }),
    };
    let response = events_at(cluster, 1).await.append(request).await?;
    let outcome = response.into_inner().outcomes.remove(0).outcome;
    Ok(matches!(outcome, Some(Outcome::Accepted(_))))
}

/// Checks that play waits in the hunts that start or end within the next day, and only there.
async fn assert_only_some_play_waits(cluster: &Cluster, key: &str) {
    for hunt in ["today", "later"] {
        let refused = guess(cluster, hunt, key)
            .await
            .expect_err("it depends on the time");
        assert_eq!(refused.code(), Code::Unavailable);
        assert_contains!(refused.message(), "clocks say");
        assert_contains!(refused.message(), "accept-time");
    }
    assert!(guess(cluster, "week", key).await.expect("it is certain"));
    run(cluster, "hunt scoreboard today").await.done();
}

async fn states(cluster: &Cluster) -> [String; 2] {
    let state = async |hunt: &str| {
        let found = run(cluster, &format!("hunt get {hunt}")).await.done();
        found["state"].as_str().expect("a state").to_lowercase()
    };
    [state("today").await, state("later").await]
}

/// Checks that a write gets the true time, and that no hunt has started or finished early.
async fn assert_true_time(cluster: &Cluster) {
    let (sent, note) = (
        SystemTime::now(),
        event::custom("today", "", "note", vec![7]),
    );
    let appended = append(&long_timeout_client(cluster), vec![note]).await;
    assert_stamp(appended.committed_at, sent, 0);
    assert_eq!(states(cluster).await, ["running", "draft"]);
}

async fn until_reported(cluster: &Cluster, code: &str, is_reported: bool) {
    until(cluster, code, async || {
        let ready = get(&spec_of(cluster, 1).admin_address(), "/readyz").await;
        (ready.contains(code) == is_reported).then_some(())
    })
    .await;
}

async fn brief_and_accepted_steps(nodes: u64) {
    let mut cluster = start_with_hunts(nodes).await;
    let ids = Vec::from_iter(1..=nodes);
    assert!(guess(&cluster, "today", "first").await.expect("no doubt"));
    for step in [DAY, -DAY] {
        set_clocks(&cluster, &ids, step);
        // The leader looks for due hunts once a second.
        sleep(Duration::from_secs(3)).await;
        assert_true_time(&cluster).await;
        match step > 0 {
            true => assert_only_some_play_waits(&cluster, "ahead").await,
            false => assert!(guess(&cluster, "today", "behind").await.expect("no doubt")),
        }
        assert!(guess(&cluster, "today", "first").await.expect("a repeat"));
        until_reported(&cluster, "clock_step", true).await;
        set_clocks(&cluster, &ids, 0);
        until_reported(&cluster, "clock_step", false).await;
        let key = format!("after-{step}");
        until(&cluster, "the end of the doubt", async || {
            guess(&cluster, "today", &key).await.ok()
        })
        .await;
    }

    for node in cluster.nodes_mut() {
        node.kill().await.expect("killed");
    }
    set_clocks(&cluster, &ids, 2 * HOUR);
    start_nodes(&mut cluster).await;
    assert_true_time(&cluster).await;
    let (_, findings) = ask_text(&cluster.endpoints(), "doctor --fast").await;
    assert_contains!(findings, "clock_step");
    assert_only_some_play_waits(&cluster, "late").await;

    let accept = async |seconds| {
        let until = in_seconds(seconds);
        run(&cluster, &format!("cluster accept-time --until {until}")).await
    };
    accept(HOUR).await.refused("TIME_JUMP");
    assert_true_time(&cluster).await;
    assert_eq!(accept(3 * HOUR).await.done()["already_done"], false);
    assert_eq!(states(&cluster).await, ["finished", "running"]);
    assert!(!guess(&cluster, "today", "late").await.expect("no doubt"));
    assert_eq!(accept(3 * HOUR).await.done()["already_done"], true);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_step_of_the_leaders_clock_alone_delays_no_guess() {
    let cluster = start_with_hunts(3).await;
    let leader = cluster.leader().await.expect("a leader");
    for step in [DAY, -DAY] {
        set_clocks(&cluster, &[leader], step);
        for number in 0..20 {
            let accepted = guess(&cluster, "today", &format!("{step}-{number}")).await;
            assert!(accepted.expect("a quorum agrees"));
            sleep(Duration::from_millis(60)).await;
        }
        assert_true_time(&cluster).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_step_of_a_single_nodes_clock_moves_nothing_until_it_is_accepted() {
    brief_and_accepted_steps(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_step_of_all_clocks_moves_nothing_until_it_is_accepted() {
    brief_and_accepted_steps(3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all slow"]
async fn a_step_that_lasts_moves_the_logs_time() {
    let cluster = start_with_hunts(3).await;
    set_clocks(&cluster, &[1, 2, 3], 2 * HOUR);
    sleep(huntlog_node::limits::CLOCK_STEP_DELAY).await;
    until(&cluster, "the end of the hunt", async || {
        (states(&cluster).await == ["finished", "running"]).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_clock_at_a_boot_moves_nothing_and_stops_only_some_play() {
    let mut cluster = start_with_hunts(1).await;
    cluster.node(1).stop().await.expect("stopped");
    set_clocks(&cluster, &[1], 2 * HOUR);
    // In a time namespace, the machine seems to have booted just now.
    let booted = r#"exec unshare --time --fork --kill-child \
        --boottime "-$(cut -d. -f1 /proc/uptime)" "$node" "$@""#;
    let script = started_by(cluster.dir(), booted);
    cluster.node(1).set_program(&script);
    cluster.node(1).start().expect("started");
    cluster.wait_ready().await.expect("ready");
    assert_only_some_play_waits(&cluster, "booted").await;
    assert_eq!(states(&cluster).await, ["running", "draft"]);
    until_reported(&cluster, "time_unknown", true).await;

    set_clocks(&cluster, &[1], 0);
    until_reported(&cluster, "time_unknown", false).await;
    assert!(guess(&cluster, "today", "booted").await.expect("no doubt"));
    assert_true_time(&cluster).await;
}
