//! Outages and wrong clocks neither misdate an event (I49) nor make retention delete it (I47, I50).

use std::time::{Duration, SystemTime};

use huntlog_client::proto::event_service_client::EventServiceClient;
use huntlog_client::proto::{AppendRequest, Batch};
use huntlog_client::{Appended, event};
use huntlog_jepsen::Cluster;
use prost_types::Timestamp;
use tokio::time::sleep;

use crate::support::{
    Filler, HUNT, append, ask, ask_text, assert_contains, assert_stamp, bring_up, client_of,
    endpoints_of, fake_clocks, forget_clocks, get, hunt_in, hunt_of_each, long_timeout_client,
    open_hunt, open_hunts, prepare, run, set_clocks, spec_of, start_nodes, until, until_within,
};

const HOUR: i64 = 3_600;

async fn write(cluster: &Cluster, hunt: &str) -> Appended {
    let note = event::custom(hunt, "", "note", vec![7]);
    append(&long_timeout_client(cluster), vec![note]).await
}

async fn count_events(cluster: &Cluster, hunt: &str) -> usize {
    let read = run(cluster, &format!("event read --limit 0 --hunt {hunt}")).await;
    read.documents().len()
}

/// Appends through node 1 as soon as there is a leader. The library's backoff would wait longer.
async fn append_when_elected(cluster: &Cluster, number: i64) -> Option<Timestamp> {
    let address = spec_of(cluster, 1).client_address();
    let channel = until(cluster, "a connection", async || {
        cluster.channel(&address).await
    })
    .await;
    let events = EventServiceClient::new(channel);
    let request = AppendRequest {
        partition: 0,
        batch: Some(Batch {
            events: vec![event::custom(HUNT, "", "note", vec![7])],
            idempotency_key: format!("first-{number}"),
            ..Batch::default()
        }),
    };
    let append = async || events.clone().append(request.clone()).await.ok();
    let response = until(cluster, "an append", append).await;
    response.into_inner().committed_at
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_entry_after_a_staggered_restart_has_the_present_time() {
    // With the default timers, an election can be over before the next regular probe.
    let mut cluster = prepare(3, 1, "[raft]\n");
    fake_clocks(&mut cluster);
    start_nodes(&mut cluster).await;
    open_hunt(&client_of(&cluster)).await;
    for hours in 1..=4_i64 {
        // Node 2 misses an entry, so that node 1 wins the next election.
        cluster.node(2).kill().await.expect("killed");
        write(&cluster, HUNT).await;
        for id in [1, 3] {
            cluster.node(id).kill().await.expect("killed");
        }
        set_clocks(&cluster, &[1, 2, 3], hours * HOUR);
        forget_clocks(&cluster);
        cluster.node(1).start().expect("started");
        // Node 1 asks for the other clocks once a second. The rounds meet different parts of that second.
        sleep(Duration::from_millis(1_000 + 250 * hours.unsigned_abs())).await;
        cluster.node(2).start().expect("started");
        let sent = SystemTime::now();
        let first = append_when_elected(&cluster, hours).await;
        assert_stamp(first, sent, hours * HOUR);
        bring_up(&mut cluster, 3).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_restarted_nodes_whose_clocks_differ_go_on_by_the_earlier() {
    let mut cluster = prepare(3, 1, "");
    fake_clocks(&mut cluster);
    start_nodes(&mut cluster).await;
    open_hunt(&client_of(&cluster)).await;
    for node in cluster.nodes_mut() {
        node.kill().await.expect("killed");
    }
    // Two hours have passed, and the clock of node 1 has missed one.
    set_clocks(&cluster, &[1], HOUR);
    set_clocks(&cluster, &[2, 3], 2 * HOUR);
    forget_clocks(&cluster);
    for id in [1, 2] {
        cluster.node(id).start().expect("started");
    }
    let running = endpoints_of(&cluster, &[1, 2]);
    let sent = SystemTime::now();
    assert_stamp(write(&cluster, HUNT).await.committed_at, sent, HOUR);

    // Either node can be the wrong one, so both report it.
    for id in [1, 2] {
        until(&cluster, "a warning beside its readiness", async || {
            let ready = get(&spec_of(&cluster, id).admin_address(), "/readyz").await;
            (ready.starts_with("HTTP/1.1 200") && ready.contains("time_unknown")).then_some(())
        })
        .await;
    }
    assert_contains!(ask_text(&running, "doctor --fast").await.1, "time_unknown");
    ask(&running, &format!("hunt get {HUNT}")).await.done();
    let accept = "cluster accept-time --until 2099-01-01T00:00:00Z";
    ask(&running, accept).await.refused("clocks differ");

    bring_up(&mut cluster, 3).await;
    until(&cluster, "the end of the doubt", async || {
        let leader = cluster.leader().await.ok()?;
        let ready = get(&spec_of(&cluster, leader).admin_address(), "/readyz").await;
        (!ready.contains("time_unknown")).then_some(())
    })
    .await;
    let sent = SystemTime::now();
    assert_stamp(write(&cluster, HUNT).await.committed_at, sent, 2 * HOUR);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_node_learns_the_time_from_the_only_other_although_their_clocks_differ() {
    let mut cluster = prepare(3, 4, "");
    fake_clocks(&mut cluster);
    set_clocks(&cluster, &[2], 5);
    start_nodes(&mut cluster).await;
    let hunts = hunt_of_each(4);
    open_hunts(&long_timeout_client(&cluster), &hunts).await;
    cluster.node(3).kill().await.expect("killed");
    cluster.node(1).stop().await.expect("stopped");
    // The present is now well after the last stamp.
    sleep(Duration::from_secs(4)).await;
    let restarted = Timestamp::from(SystemTime::now() - Duration::from_secs(1));
    bring_up(&mut cluster, 1).await;

    let node_1 = endpoints_of(&cluster, &[1]);
    let scoreboard = format!("hunt scoreboard {} --at {restarted}", hunts[0]);
    ask(&node_1, &scoreboard).await.done();
    until(&cluster, "a leadership for node 1", async || {
        let mut leaders = Vec::new();
        for partition in 0..4 {
            leaders.push(cluster.leader_of(partition).await.ok()?);
        }
        leaders.contains(&1).then_some(())
    })
    .await;
    for hunt in &hunts {
        let sent = SystemTime::now();
        assert_stamp(write(&cluster, hunt).await.committed_at, sent, 0);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clock_that_is_briefly_far_ahead_deletes_nothing() {
    let mut cluster = prepare(1, 1, "[retention]\nmax_age_seconds = 2592000\n");
    fake_clocks(&mut cluster);
    start_nodes(&mut cluster).await;
    open_hunt(&client_of(&cluster)).await;
    write(&cluster, HUNT).await;
    for is_at_start in [false, true] {
        // The restart closes the segment.
        cluster.node(1).stop().await.expect("stopped");
        set_clocks(&cluster, &[1], i64::from(is_at_start) * 60 * 24 * HOUR);
        forget_clocks(&cluster);
        let logged = cluster.node(1).log().len();
        bring_up(&mut cluster, 1).await;
        set_clocks(&cluster, &[1], 60 * 24 * HOUR);
        let accept = "cluster accept-time --until 2099-01-01T00:00:00Z";
        run(&cluster, accept).await.done();
        until(&cluster, "a warning", async || {
            let log = cluster.nodes()[0].log();
            assert!(!log.contains("retention is deleting"), "{log}");
            log[logged..]
                .contains("retention by age waits")
                .then_some(())
        })
        .await;
        sleep(Duration::from_secs(3)).await;
        set_clocks(&cluster, &[1], 0);
        assert_eq!(count_events(&cluster, HUNT).await, 3);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_segment_of_a_stopped_leader_expires_in_an_idle_cluster() {
    let mut cluster = prepare(3, 1, "[retention]\nmax_age_seconds = 2\n");
    start_nodes(&mut cluster).await;
    open_hunt(&client_of(&cluster)).await;
    let last = write(&cluster, HUNT).await.log_index;
    let leader = cluster.leader().await.expect("a leader");
    cluster.node(leader).stop().await.expect("stopped");
    bring_up(&mut cluster, leader).await;
    until(&cluster, "the deletion", async || {
        let replica = cluster.replica(leader, 0).await?;
        (replica.first_log_index > last).then_some(())
    })
    .await;
}

async fn restart_with_clock(cluster: &mut Cluster, ahead_seconds: i64) {
    cluster.node(1).stop().await.expect("stopped");
    set_clocks(cluster, &[1], ahead_seconds);
    forget_clocks(cluster);
    bring_up(cluster, 1).await;
}

async fn write_positions(cluster: &Cluster, hunt: &str, mebibytes: u32) {
    let position = event::custom(hunt, "", "position", vec![7; 256 << 10]);
    let mut filler = Filler::open(&long_timeout_client(cluster), "walker").await;
    for _ in 0..mebibytes {
        filler.append(vec![position.clone(); 4]).await;
    }
    filler.finish().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all slow"]
async fn stamps_in_the_future_neither_displace_a_running_hunt_nor_fill_the_disk() {
    // The high limit keeps the snapshots, so that a deletion need not wait for one.
    let settings = "[retention]\nmax_bytes = 4000000000\n[snapshot]\nevery_bytes = 67108864\n";
    let mut cluster = prepare(1, 2, settings);
    fake_clocks(&mut cluster);
    start_nodes(&mut cluster).await;
    let hunts = [("game", 0), ("walk", 0), ("ahead", 1)];
    let [game, walk, ahead] = hunts.map(|(name, partition)| hunt_in(name, partition, 2));
    let client = long_timeout_client(&cluster);
    open_hunts(&client, std::slice::from_ref(&ahead)).await;
    restart_with_clock(&mut cluster, HOUR).await;
    // A session would also be opened in partition 0, and move its time too.
    let note = vec![event::custom(&ahead, "", "note", vec![7])];
    client.append_keyed("early", note).await.expect("appended");
    restart_with_clock(&mut cluster, 0).await;
    write_positions(&cluster, &ahead, 320).await;
    open_hunts(&client, &[game.clone(), walk.clone()]).await;
    for _ in 0..20 {
        write(&cluster, &game).await;
        write_positions(&cluster, &walk, 22).await;
    }
    let node = cluster.node(1);
    node.stop().await.expect("stopped");
    node.set_env("HUNTLOG_RETENTION__MAX_BYTES", "536870912");
    bring_up(&mut cluster, 1).await;
    // The hunt is within the newest 512 MiB, however many rounds retention gets.
    sleep(Duration::from_secs(10)).await;
    assert_eq!(count_events(&cluster, &game).await, 22);

    // The entries of the future expire at the latest when the limit has been written once more.
    let end = cluster.replica(1, 1).await.expect("it runs").last_log_index;
    write_positions(&cluster, &walk, 704).await;
    until_within(
        &cluster,
        Duration::from_secs(90),
        "the deletion",
        async || (cluster.replica(1, 1).await?.first_log_index >= end).then_some(()),
    )
    .await;
}
