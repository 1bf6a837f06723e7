//! A rolling upgrade from the previous release, while its notifier and a group's worker run.

use std::collections::BTreeSet;

use huntlog_client::proto::{ReadRequest, event::Kind};
use huntlog_client::{Delivery, Done, WorkerOptions, event};

use super::failures::{ROUND_EVENTS, assert_rounds_arrived};
use super::sink::Sink;
use super::{PORT, Stage};
use crate::support::{
    ask, no_node_logged_an_error, old_release, prepare_release, previous_release, start_nodes,
    upgrade_node,
};

/// Returns the texts of the announcements in both partitions.
async fn announcements(stage: &Stage) -> Vec<String> {
    let mut texts = Vec::new();
    for partition in 0..2 {
        let mut reader = stage.client.at(partition).read(ReadRequest::default());
        while let Some(committed) = reader.next().await.expect("read") {
            if let Some(Kind::Announced(it)) = committed.event.and_then(|it| it.kind) {
                texts.push(it.text);
            }
        }
    }
    texts
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "scripts/test --all upgrade"]
async fn webhooks_and_a_groups_effects_go_on_through_an_upgrade_with_kills() {
    let release = previous_release();
    let mut stage = Stage::start_on(prepare_release(release, 3, 2), false).await;
    let old = old_release(release);
    let new = std::mem::replace(&mut stage.program, old.with_file_name("huntlog-notifier"));
    let sink = Sink::start(&stage).await;
    sink.set_mode("a", "flaky");
    let settings = "kinds = ['custom']\nordering = 'player'\ntimeout = '2s'\nretries = 20";
    stage.configure(PORT, &sink.endpoint("a", settings));
    stage.expect("init", 0, "is created").await;
    let (group, mut notifier) = (stage.group("a").await, stage.run(PORT));

    stage.huntctl("group create echo --type custom").await;
    let worker = stage.client.worker("echo", WorkerOptions::default());
    let worker = tokio::spawn(worker.run(|delivery: Delivery| async move {
        let echoes = delivery.events.into_iter().filter_map(|it| {
            let hunt = it.event?.hunt;
            Some(event::announced(
                &hunt,
                "",
                &format!("{hunt} {}", it.offset),
            ))
        });
        Ok(Done::appending(echoes))
    }));

    let mut rounds = 0;
    let mut play = async |stage: &Stage| {
        stage.append_round(rounds).await;
        rounds += 1;
    };
    for id in 1..=3 {
        play(&stage).await;
        stage.cluster.node(id).kill().await.expect("killed");
        play(&stage).await;
        upgrade_node(&mut stage.cluster, id).await;
        play(&stage).await;
        let leader = stage.cluster.leader_of(1).await.expect("a leader");
        stage.cluster.node(leader).kill().await.expect("killed");
        start_nodes(&mut stage.cluster).await;
    }
    let finalized = async || {
        let answer = ask(&stage.cluster.endpoints(), "cluster finalize").await;
        (answer.status == 0).then_some(())
    };
    stage.until("finalize", finalized).await;
    play(&stage).await;
    // The old notifier works at the new level.
    assert_eq!(stage.drain("a").await, 0);

    // The new one takes over its file, its group and its backlog, without `init`.
    play(&stage).await;
    notifier.process.kill().await.expect("killed");
    stage.program = new;
    let _notifier = stage.run(PORT);
    play(&stage).await;
    assert_eq!(stage.group("a").await, group);
    assert_eq!(stage.drain("a").await, 0);
    assert_rounds_arrived(&sink.accepted("a"), rounds);

    let echoed = async || {
        let texts = announcements(&stage).await;
        (BTreeSet::from_iter(&texts).len() == rounds * ROUND_EVENTS).then_some(texts.len())
    };
    assert_eq!(stage.until("echoes", echoed).await, rounds * ROUND_EVENTS);
    worker.abort();
    no_node_logged_an_error(&stage.cluster);
}
