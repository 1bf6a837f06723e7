//! Conditions of the service that clients get, and the log of slow requests.

use huntlog_client::{NotDone, WorkerOptions, event, partition_of};
use huntlog_conditions::Condition::*;
use huntlog_jepsen::Cluster;
use huntlog_jepsen::Injection;
use serde_json::Value;
use tokio::task::JoinSet;
use tokio_util::task::AbortOnDropHandle;

use super::monitored_cluster::MonitoredCluster;
use crate::groups::Stage;
use crate::groups::operating::start_with_gap;
use crate::http::{Curl, append, note, running_hunt};
use crate::support::{
    LONG_TIMERS, append_batch, ask_text, assert_contains, client_of, create_hunt, events_at,
    from_offset, open, open_writer, prepare, request, require, run, run_text, start_cluster, write,
};

const SLOW_SYNC: &str = "fdatasync:delay_enter=600000";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_append_logs_one_line_with_its_latency_breakdown() {
    require(Injection::unavailable());
    let timers = "[raft]\nheartbeat_ms = 100\nelection_min_ms = 1000\nelection_max_ms = 2000\n";
    let cluster = start_cluster(2, timers).await;
    let mut monitored = MonitoredCluster {
        prometheus: None,
        cluster,
    };
    let leader = monitored.leader().await;
    let follower = 3 - leader;
    let mut events = events_at(&monitored.cluster, follower).await;
    let epoch = open_writer(&mut events).await;

    // With two voters, each commit waits for both disks.
    for (sequence, slow) in [(1, leader), (2, follower)] {
        let injection = Injection::attach(monitored.cluster.node(slow), SLOW_SYNC, &[]).await;
        write(&mut events, epoch, sequence, 10).await;
        drop(injection.expect("attached"));
        let mut last_line = async |id| {
            let node = [monitored.cluster.node(id).spec().client_address()];
            let (_, lines) = ask_text(&node, "debug slow -o json").await;
            let line: Value =
                serde_json::from_str(lines.lines().last().expect("one")).expect(&lines);
            assert!(
                line["session"] == "writer" && line["sequence"] == sequence,
                "{line}"
            );
            line
        };
        let (there, here) = (last_line(leader).await, last_line(follower).await);
        let is_long = |ms: &Value| ms.as_f64().expect("a stage") >= 600.0;
        assert!(
            there["outcome"] == "applied" && there["forwarded"] == true,
            "{there}"
        );
        assert!(
            is_long(&there["commit_ms"]) && !is_long(&there["answer_ms"]),
            "{there}"
        );
        assert_eq!(is_long(&there["own_sync_ms"]), slow == leader, "{there}");
        assert!(
            is_long(&here["forward_ms"]) && here["leader"] == leader,
            "{here}"
        );
    }
}

/// Starts callers that keep resending one batch over one connection, and ignore the answers.
async fn start_callers(
    monitored: &MonitoredCluster,
    id: u64,
    count: usize,
    bytes: usize,
) -> JoinSet<()> {
    let mut events = events_at(&monitored.cluster, id).await;
    create_hunt(&mut events).await;
    let append = request("writer", open(&mut events, "writer").await.epoch, 1, bytes);
    let mut callers = JoinSet::new();
    for _ in 0..count {
        let (mut events, append) = (events.clone(), append.clone());
        callers.spawn(async move {
            let mut pace = tokio::time::interval(std::time::Duration::from_millis(200));
            loop {
                pace.tick().await;
                let _ = events.append(append.clone()).await;
            }
        });
    }
    callers
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all conditions"]
async fn slow_syncs_slow_appends_and_overload_are_detected() {
    require(Injection::unavailable());
    let mut monitored = MonitoredCluster::start(1, LONG_TIMERS).await;
    let _callers = start_callers(&monitored, 1, 12, 1_000_000).await;
    let injection = Injection::attach(monitored.cluster.node(1), SLOW_SYNC, &[]).await;
    let _injection = injection.expect("attached");
    monitored.finds(SyncSlow, "ms a sync").await;
    monitored.finds(AppendSlow, "commit").await;
    monitored.finds(Overloaded, "batches in").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all conditions"]
async fn unknown_outcomes_from_repeated_quorum_loss_are_detected() {
    let monitored = MonitoredCluster::start(2, LONG_TIMERS).await;
    let _callers = start_callers(&monitored, 1, 4, 10).await;
    let other = &monitored.cluster.nodes()[1];
    let pauses = async {
        let mut pace = tokio::time::interval(std::time::Duration::from_secs(3));
        loop {
            pace.tick().await;
            other.pause().expect("paused");
            pace.tick().await;
            other.resume().expect("goes on");
            run(&monitored.cluster, "leader transfer --to 1").await;
        }
    };
    tokio::select! {
        () = monitored.finds(UnknownOutcomes, "node 1 (") => {}
        () = pauses => {}
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all conditions"]
async fn a_stalled_subscriber_is_detected() {
    let monitored = MonitoredCluster::start(1, "").await;
    let mut events = events_at(&monitored.cluster, 1).await;
    let epoch = open_writer(&mut events).await;
    for sequence in 1..=50 {
        let mut append = request("writer", epoch, sequence, 100);
        let batch = append.batch.as_mut().expect("it has one");
        batch.events = vec![batch.events[0].clone(); 4_000];
        events.append(append).await.expect("appended");
    }
    let from_start = from_offset(0);
    let _unread = events.subscribe(from_start).await.expect("opened");
    monitored.finds(SubscriberLagging, "events behind").await;
    monitored.finds(SubscribersDropped, "1 disconnected").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all conditions"]
async fn refused_folds_of_an_oversized_hunt_are_detected() {
    let monitored = MonitoredCluster::start(1, "").await;
    crate::past::ask_about_too_large_a_hunt(&monitored.cluster, &client_of(&monitored.cluster))
        .await;
    monitored.finds(FoldsRefused, "1 refused").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all conditions"]
async fn held_parked_stalled_and_lagging_groups_are_detected() {
    let stage = Stage::of(prepare(1, 2, LONG_TIMERS), "--max-deliveries 1").await;
    stage.append(&["h0", "h1"], "poison").await;
    let mut worker = stage.worker("w");
    worker.next().await.end(Err(NotDone::retry("no")));
    worker
        .next()
        .await
        .end(Err(NotDone::Park("never".to_owned())));
    stage.order("create half --partition 1").await;

    // Each player is a key. The first 10,000 events are parked, and the other keys are held.
    stage.order("create crowd --ordering player").await;
    let producer = stage
        .client
        .at(partition_of("h2", 2))
        .session("crowd")
        .await
        .expect("opened");
    for thousand in 0..76 {
        let events = (0..1_000).map(|n| event::custom("h2", &format!("{thousand}-{n}"), "t", ""));
        append_batch(&producer, events.collect()).await;
    }
    let crowd = stage.client.worker("crowd", WorkerOptions::default());
    let _crowd = AbortOnDropHandle::new(tokio::spawn(
        crowd.run(async |_| Err(NotDone::Park("no".to_owned()))),
    ));

    let monitored = MonitoredCluster::watch(stage.cluster).await;
    monitored.finds(GroupDiffers, "half").await;
    monitored.finds(GroupKeysHeld, " g: ").await;
    monitored.finds(GroupEventsParked, " g: ").await;
    monitored.finds(GroupStalled, "crowd: ").await;
    assert_eq!(
        monitored.order("group keys crowd").await[0]["reason"],
        "PARKED_FULL: no"
    );
    monitored.finds(GroupLagging, " g: ").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all conditions"]
async fn a_group_gap_caused_by_retention_is_detected() {
    let monitored = MonitoredCluster::watch(start_with_gap().await.0.cluster).await;
    monitored.finds(GroupGap, " g: ").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all conditions"]
async fn a_filling_and_a_full_table_of_keys_are_detected_and_the_game_goes_on() {
    let monitored = MonitoredCluster::admit(Cluster::prepare(1, "").expect("files")).await;
    let cluster = &monitored.cluster;
    append(cluster, 1, "setup", &running_hunt("h", &["ann"])).await;
    let load = "bench append --keys grpc --batch 1 --event-bytes 16 --in-flight 32 --sessions 16 --warm-up 0s --duration 10s";
    run(cluster, load).await.done();
    monitored.finds(KeysFilling, "% of its limit").await;
    while !cluster.status(1).await.expect("a status").partitions[0].idempotency_keys_full {
        run(cluster, load).await;
    }
    monitored.finds(KeysFull, "1000000 idempotency keys").await;
    assert_contains!(run_text(cluster, "cluster health").await.1, "a full table");

    let refused = Curl::of(cluster, 1).post("k", &note("h", "a")).await;
    let wait: u32 = refused
        .header("retry-after")
        .expect("a wait")
        .parse()
        .expect("seconds");
    assert!((80_000..87_000).contains(&wait), "{wait}");
    assert_contains!(
        refused.problem(429, "KEYS_FULL").to_string(),
        "Idempotency-Window: short"
    );
    let short = Curl::of(cluster, 1).with_header("Idempotency-Window: short");
    short.post("k", &note("h", "a")).await.ok();
    run_text(cluster, "player erase h ann --yes").await;
}
