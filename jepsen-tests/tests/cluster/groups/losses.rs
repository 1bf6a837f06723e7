//! Events and effects that a group would lose: deleted by retention, or rejected by a hunt's rules.

use std::fs;

use huntlog_client::{Done, NotDone, event, proto};
use huntlog_jepsen::Cluster;

use super::commands::work;
use super::operating::{delete_history, start_with_gap};
use super::{HUNTS, Stage};
use crate::support::until;

const LOST: &str = "retention has deleted events";

/// Checks that a worker and every command tell of the group's loss, until it is acknowledged.
async fn is_told_until_acknowledged(stage: &Stage) {
    let _worker = work(stage, "true", "-j 1");
    let output = stage.cluster.dir().join("stderr");
    let has_warned = async || {
        fs::read_to_string(&output)
            .ok()
            .filter(|it| it.contains(LOST))
    };
    until(&stage.cluster, "the worker's warning", has_warned).await;
    // Once the group is at the end of the log, retention can take nothing more from it.
    stage.append(&["h0"], "kept").await;
    stage.lags(0).await;
    stage.order("hold g h2").await;
    for words in ["get g", "list", "keys g", "parked list g"] {
        stage.ask(words).await.done_saying(LOST);
    }
    let watch = "watch g --until-done --interval 50ms";
    stage.ask(watch).await.refused("events were lost");

    let before = stage.order("get g").await;
    let acknowledged = stage.order("acknowledge-loss g").await["changed"].as_u64();
    assert!(
        acknowledged >= before["lost"].as_u64() && before["lost"] != 0,
        "{before}"
    );
    stage
        .ask("acknowledge-loss g")
        .await
        .done_saying("nothing changed");
    stage.ask(watch).await.done_quietly();
    let after = stage.ask("get g").await.done_quietly();
    assert!(after["lost"] == 0 && after["held_keys"] == 1, "{after}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gap_is_reported_until_acknowledged_without_a_reset() {
    let (stage, _) = start_with_gap().await;
    is_told_until_acknowledged(&stage).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_parked_event_deleted_by_retention_counts_as_lost() {
    let cluster = Cluster::prepare(1, "[retention]\nmax_age_seconds = 1\n").expect("files");
    let stage = Stage::of(cluster, "--lease 2s").await;
    let mut worker = stage.worker("w");
    stage.append(&["h0"], "bad").await;
    worker.next().await.end(Err(NotDone::Park("no".into())));
    stage.reaches(1, |it| it.parked_events.into()).await;
    delete_history(&stage).await;
    stage
        .reaches(1, |it| it.loss.unwrap_or_default().parked_events.into())
        .await;
    let shown = stage.order("parked show g 8").await;
    assert!(shown["lost"] == true && shown["event"].is_null(), "{shown}");
    drop(worker);
    is_told_until_acknowledged(&stage).await;
    assert_eq!(stage.order("get g").await["parked_events"], 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rejected_effect_is_retried_or_parked_and_no_other_is_appended_twice() {
    let stage = Stage::start(1, 1, "--on-rejected retry --backoff 10ms").await;
    let effects =
        |hunt: &str| Done::appending(["h0", hunt].map(|it| event::custom(it, "", "badge", "")));
    let mut worker = stage.worker("w");
    stage.append(&HUNTS, "one").await;
    // The deliveries share batches, and only the first one is at fault.
    for (handler, hunt) in worker
        .all()
        .await
        .into_iter()
        .zip(["late"].into_iter().chain(HUNTS))
    {
        handler.end(Ok(effects(hunt)));
    }
    let again = worker.next().await;
    assert!(again.seen() == ("one", 2) && again.delivery.receipt.hunt == "h0");
    stage.lags(1).await;
    assert_eq!(
        stage.order("keys g").await[0]["reason"],
        "an effect was rejected: HUNT_UNKNOWN"
    );
    stage.create_hunts(&["late"]).await;
    again.end(Ok(effects("late")));
    stage.lags(0).await;
    assert_eq!(stage.count_effects().await, 2 * HUNTS.len(), "I19");

    stage.order("update g --on-rejected park").await;
    stage.append(&["h0"], "two").await;
    worker.next().await.end(Ok(effects("never")));
    stage.reaches(1, |it| it.parked_events.into()).await;
    stage.order("parked replay g").await;
    worker.next().await.end(Ok(effects("never")));
    stage.reaches(3, |it| it.rejected_effects).await;
    let parked = &stage.order("parked list g").await[0];
    assert!(
        parked["attempts"] == 2 && parked["replaying"] == false,
        "{parked}"
    );
    assert_eq!(stage.count_effects().await, 2 * HUNTS.len(), "I19");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_that_is_behind_at_the_finish_logs_every_badge() {
    let stage = Stage::start(1, 1, "--type custom").await;
    stage.append_events([event::hunt_started("h0")]).await;
    stage.append(&["h0"; 20], "solve").await;
    stage.append_events([event::hunt_finished("h0")]).await;
    let badge = r#"echo '{"hunt":"h0","custom":{"type":"badge"}}'"#;
    let _worker = work(&stage, badge, "--append");
    stage.lags(0).await;
    assert_eq!(stage.count_effects().await, 20);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_group_parks_an_event_whose_output_is_rejected() {
    let stage = Stage::start(1, 1, "").await;
    stage.append(&["h0"], "solve").await;
    let mut worker = stage.worker("w");
    worker.next().await.append_to("nowhere");
    stage.lags(0).await;
    assert_eq!(stage.order("get g").await["parked_events"], 1);
}

/// Groups of earlier releases have `done` without having asked for it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_without_on_rejected_keeps_that_of_an_existing_group() {
    let stage = Stage::start(1, 1, "--on-rejected done").await;
    assert_eq!(stage.order("create g --player p").await["changed"], 0);
    let policy = proto::GroupPolicy {
        filter: Some(proto::Filter {
            players: vec!["p".to_owned()],
            ..Default::default()
        }),
        key_batch: 2,
        ..Default::default()
    };
    let request = proto::UpdateGroupRequest {
        group: "g".to_owned(),
        policy: Some(policy),
        partitions: Vec::new(),
    };
    stage.client.update_group(request).await.expect("updated");
    let policy = &stage.order("get g").await["policy"];
    assert!(
        policy["on_rejected"] == "done" && policy["key_batch"] == 2,
        "{policy}"
    );
}
