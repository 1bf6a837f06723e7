//! `huntctl` on placed clusters, and the rights of callers at nodes without a replica.

use std::time::Duration;

use huntlog_client::{CallError, Start, event, proto};
use huntlog_jepsen::Cluster;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader};

use super::{ZONE, settled, settled_so, start_unplaced};
use crate::security::callers::{Callers, TIMEOUT, running_hunt};
use crate::support::{
    LONG_TIMERS, ask, assert_contains, events_at, from_end, hunt_request, huntctl, run,
    scoreboard_request, start_waiting_with, transcript, until, with_node,
};

/// Creates a hunt, which is one event.
async fn create_hunt(endpoints: &[String], hunt: &str) {
    let clues = json!([{"id": "c", "answers": ["a"]}]);
    let created = json!({"hunt": hunt, "hunt_created": {"definition": {"clues": clues}}});
    ask(endpoints, &format!("event append {created}"))
        .await
        .done();
}

/// Runs a command that prints events, and returns their hunts.
async fn hunts_printed(endpoints: &[String], words: &str) -> Vec<String> {
    let answer = tokio::time::timeout(TIMEOUT, ask(endpoints, words)).await;
    let answer = answer.expect("in time");
    let events = answer.documents();
    answer.done();
    let hunt = |it: &Value| Some(it["event"]["hunt"].as_str()?.to_owned());
    events
        .iter()
        .map(hunt)
        .collect::<Option<_>>()
        .expect("events")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_input_is_refused_with_its_reason() {
    let mut cluster = start_unplaced(3, 1, &[&[(ZONE, "a")], &[(ZONE, "a")], &[(ZONE, "b")]]).await;
    let all = cluster.endpoints();
    let steps = "
        placement set => 2 --replicas
        placement set --replicas 2 => 3 INVALID
        placement set --replicas 3 --heal-after 1s => 3 INVALID
        placement set --replicas 5 => 3 TOO_FEW_NODES
    ";
    transcript(&cluster, steps).await;
    let set = run(&cluster, "placement set --replicas 3 --heal-after off").await;
    assert_eq!(set.done_saying("zone")["heal_after_seconds"], 0);
    run(&cluster, "member remove 3 --force")
        .await
        .refused("TOO_FEW_NODES");

    create_hunt(&all, "@taken/pier").await;
    run(&cluster, "pool add taken --partitions 1")
        .await
        .refused("POOL_EXISTS");
    for words in [
        "default --partitions 1",
        "GPS --partitions 1",
        "gps --partitions 64",
    ] {
        run(&cluster, &format!("pool add {words}"))
            .await
            .refused("INVALID");
    }
    run(&cluster, "track create gps @taken/pier --shards 2")
        .await
        .refused("NOT_FOUND");

    // Generated stubs do not announce that they know pools.
    let leader = cluster.leader().await.expect("a leader");
    let mut events = events_at(&cluster, leader).await;
    let _old = events.subscribe(from_end()).await.expect("subscribed");
    let steps = "
        pool add gps --partitions 2 => 3 OLD_CONSUMERS
        pool add gps --partitions 2 --force
        pool add gps --partitions 3 --force => 3 POOL_EXISTS
    ";
    transcript(&cluster, steps).await;
    let pools = json!([{"name": "gps", "first_partition": 1, "partition_count": 2}]);
    assert_eq!(run(&cluster, "pool list").await.done(), pools);

    for id in [2, 3] {
        cluster.node(id).kill().await.expect("killed");
    }
    let warned = async || {
        let shown = ask(&all[..1], "placement show").await.done();
        shown["warnings"]
            .to_string()
            .contains("quorum")
            .then_some(())
    };
    until(&cluster, "a warning", warned).await;
    for words in [
        "pool add late --partitions 1",
        "placement set --heal-after 1m",
    ] {
        run(&cluster, &format!("{words} --timeout 500ms"))
            .await
            .unavailable("");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tail_and_an_old_cursor_cover_a_pool_that_is_added_later() {
    let cluster = Cluster::start(1).await.expect("a cluster");
    let all = cluster.endpoints();
    create_hunt(&all, "pier").await;
    let mut tail = huntctl(&all);
    tail.args(["event", "tail", "--from", "0"]);
    let mut tail = tail
        .stdout(std::process::Stdio::piped())
        .spawn()
        .expect("started");
    let mut lines = BufReader::new(tail.stdout.take().expect("piped")).lines();
    let mut next_line = async || {
        let line = tokio::time::timeout(TIMEOUT, lines.next_line()).await;
        line.expect("in time").expect("text").expect("an event")
    };
    assert!(next_line().await.contains("pier"));
    ask(&all, "pool add gps --partitions 1").await.done();
    create_hunt(&all, "@gps/cove").await;
    assert!(next_line().await.trim_start().starts_with("1:0 "));
    assert_eq!(
        hunts_printed(&all, "event read --from 0:1").await,
        ["@gps/cove"]
    );
    assert_eq!(
        hunts_printed(&all, "event export").await,
        ["pier", "@gps/cove"]
    );
    assert_eq!(
        ask(&all, "hunt locate @gps/cove").await.done()["pool"],
        "gps"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all placement"]
async fn every_command_covers_all_partitions_from_a_node_that_has_only_some() {
    let mut cluster = super::start_placed(4, 2, &[]).await;
    let all = cluster.endpoints();
    ask(&all, "group create badges --beginning").await.done();
    ask(&all, "pool add gps --partitions 2").await.done();
    create_hunt(&all, "pier").await;
    let track = ask(&all, "track create gps pier --shards 2").await.done();
    assert_eq!(ask(&all, "track show gps pier").await.done(), track);
    let placement = settled_so(&cluster, |it| it.partitions.len() == 4).await;
    let id = (1..=4).find(|id| !placement.partitions[3].voter_ids.contains(id));
    let id = id.expect("three of four");
    let one = &all[usize::try_from(id).expect("small") - 1..][..1];

    ask(one, "cluster health").await.done();
    ask(one, "cluster upgrade-check").await.done();
    let rows = ask(one, "cluster partitions").await.done();
    assert_eq!(
        (&rows[3]["pool"], &rows[3]["faults"]),
        (&json!("gps"), &json!([]))
    );
    assert_eq!(
        ask(one, "hunt list").await.done().as_array().map(Vec::len),
        Some(3)
    );
    assert_eq!(
        ask(one, "group get badges").await.done()["partitions"][3]["partition"],
        3
    );
    assert!(
        ask(one, "session list")
            .await
            .done()
            .to_string()
            .contains(r#""partition":3"#)
    );
    let read = hunts_printed(one, "event read").await;
    assert!(
        read.contains(&"pier".into()) && read.contains(&"@gps/pier#1".into()),
        "{read:?}"
    );
    ask(one, "snapshot").await.done_saying("skipped");
    ask(one, "snapshot --partition 3")
        .await
        .refused("no replica");
    let ignored = "unsafe_file_system,sync_slow,leader_changes,leaders_uneven,dormant_replicas";
    ask(one, &format!("doctor --fast --ignore {ignored}"))
        .await
        .done();
    let cluster_page = crate::console::page(one, "/").await;
    assert_contains!(cluster_page, "On nodes", "gps");
    let events_page = crate::console::page(one, "/events").await;
    assert_contains!(events_page, "2:0", "3:0");
    ask(one, &format!("leader transfer --to {id}"))
        .await
        .done_saying("skipped");

    let new = start_waiting_with(&mut cluster, 5, LONG_TIMERS).await;
    let replaced = with_node(&all, "member replace 2", &new).await;
    assert_eq!(
        replaced.done_saying("does not stop the removal")["already_done"],
        false
    );
    cluster.remove(2).await.expect("ended");
    let shown = ask(&all, "placement show --wait").await.done();
    assert_eq!(shown["nodes"][3]["node_id"], 5);
    assert_eq!(settled(&cluster).await.nodes.len(), 4);
    assert_eq!(
        ask(&all, "member remove 2").await.done()["already_done"],
        true
    );
}

/// Returns what `name` gets at `node` for each request about `hunt`: a response, or a refusal's reason.
async fn sight(callers: &Callers, node: u64, name: &str, hunt: &str) -> Vec<String> {
    fn shown(answer: Result<impl std::fmt::Debug, CallError>) -> String {
        match answer {
            Ok(answer) => format!("{answer:?}"),
            Err(CallError::Refused(refusal)) => format!("refused: {}", refusal.reason.as_str()),
            Err(error) => panic!("{error}"),
        }
    }
    let (client, hunt) = (callers.client(node, name), hunt.to_owned());
    let pinned = client.at(1);
    let filter = Some(proto::Filter {
        hunts: vec![hunt.clone()],
        ..Default::default()
    });
    let read = async |filter| {
        let mut reader = pinned.read(proto::ReadRequest {
            filter,
            ..Default::default()
        });
        let mut events = Vec::new();
        while let Some(event) = reader.next().await? {
            events.push(event);
        }
        Ok(events)
    };
    // The hunt's last event is one that the public sees too.
    let subscribed = async {
        let mut subscription = pinned.subscribe(Start::Offset(0), filter.clone());
        let mut events = Vec::new();
        while !format!("{events:?}").contains("HuntFinished") {
            events.push(subscription.next().await?);
        }
        Ok(events)
    };
    let subscribed = tokio::time::timeout(TIMEOUT, subscribed).await;
    let get = hunt_request(&hunt);
    let board = scoreboard_request(&hunt);
    let group = proto::GetGroupRequest {
        group: hunt.replace("@p/", ""),
        ..Default::default()
    };
    vec![
        shown(read(filter.clone()).await),
        shown(read(None).await),
        shown(subscribed.expect("in time")),
        shown(client.hunt(get).await.map(|it| it.hunt)),
        shown(client.scoreboard(board).await.map(|it| it.rows)),
        shown(
            client
                .get_group(group)
                .await
                .map(|it| (it.policy, it.partitions.len())),
        ),
        shown(
            client
                .list_groups(Default::default())
                .await
                .map(|it| it.groups),
        ),
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all placement"]
async fn a_caller_sees_the_same_at_a_node_without_the_replica() {
    let identities = [
        (
            "scoped",
            "roles = ['reader', 'operator']\nhunts = ['@p/own']",
        ),
        ("public", "roles = ['public']"),
    ];
    let callers = Callers::start(4, &identities).await;
    let root = callers.client(callers.leader, "root");
    root.set_placement(3, Some(Duration::ZERO))
        .await
        .expect("set");
    root.add_pool("p", 1, false).await.expect("added");
    let placement = settled_so(&callers.cluster, |it| it.partitions.len() == 2).await;
    for group in ["own", "foreign"] {
        let hunt = format!("@p/{group}");
        let mut events = running_hunt(&hunt);
        events.push(event::clue_attempted(&hunt, "ann", "c", "windmill"));
        events.push(event::hunt_finished(&hunt));
        callers.append_events(events).await;
        let filter = Some(proto::Filter {
            hunts: vec![hunt],
            ..Default::default()
        });
        let request = proto::CreateGroupRequest {
            group: group.to_owned(),
            policy: Some(proto::GroupPolicy {
                filter,
                ..Default::default()
            }),
            ..Default::default()
        };
        root.create_group(request).await.expect("created");
    }
    let voters = &placement.partitions[1].voter_ids;
    let without = (1..=4)
        .find(|id| !voters.contains(id))
        .expect("three of four");
    for name in ["root", "scoped", "public"] {
        for hunt in ["@p/own", "@p/foreign"] {
            let seen = sight(&callers, without, name, hunt).await;
            assert_eq!(
                seen,
                sight(&callers, voters[0], name, hunt).await,
                "{name}, {hunt}"
            );
            let seen = seen.concat();
            // Only root has the right to see answers.
            assert_eq!(seen.contains("windmill"), name == "root", "{name}: {seen}");
            let sees_foreign = name == "root" || (name == "public" && hunt == "@p/foreign");
            assert_eq!(seen.contains("foreign"), sees_foreign, "{name}: {seen}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn verify_and_bench_are_not_reported_as_clients_that_miss_pools() {
    let cluster = Cluster::start(1).await.expect("a cluster");
    let ledger = cluster.dir().join("ledger").display().to_string();
    for words in [
        "placement set --replicas 1",
        "pool add extra --partitions 1",
        &format!("play --hunt reef --teams 2 --events 20 --ledger {ledger}"),
        &format!("verify --ledger {ledger}"),
        "bench e2e --rate 10 --batch 1 --warm-up 10ms --duration 1s --verify",
    ] {
        run(&cluster, words).await.done();
    }
    let is_reported = async || {
        let doctor = run(&cluster, "doctor --fast").await;
        doctor.text().contains("old_consumers")
    };
    assert!(!is_reported().await);
    let _old = events_at(&cluster, 1).await.subscribe(from_end()).await;
    let reported = async || is_reported().await.then_some(());
    until(&cluster, "the old subscriber", reported).await;
}
