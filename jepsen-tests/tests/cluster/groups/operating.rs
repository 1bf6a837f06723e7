//! Groups under the commands of operators, and under a retention.

use std::time::Duration;

use huntlog_client::proto::{CreateGroupRequest, ReadRequest};
use huntlog_client::{NotDone, WorkerOptions, event, partition_of};
use huntlog_jepsen::Cluster;
use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use super::{HUNTS, Handler, Stage, TIMEOUT};
use crate::support::{assert_contains, run, transcript, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_are_held_released_and_skipped_and_parked_events_replayed() {
    let stage = Stage::start(1, 1, "--max-deliveries 1").await;
    let mut worker = stage.worker("w");
    for word in ["poison", "bad", "worse", "good"] {
        stage.append(&["h0"], word).await;
    }
    for remedy in ["release g h0", "skip g h0"] {
        let handler = worker.next().await;
        assert_eq!(handler.seen(), ("poison", 1));
        handler.end(Err(NotDone::retry("no")));
        stage.reaches(1, |it| it.held_keys.into()).await;
        assert_eq!(stage.order(remedy).await["changed"], 1);
    }
    for word in ["bad", "worse"] {
        let handler = worker.next().await;
        assert_eq!(handler.seen(), (word, 1));
        handler.end(Err(NotDone::Park(format!("it is {word}"))));
    }
    worker.next().await.done();
    stage.lags(0).await;
    let shown = stage.order("parked show g 9").await;
    assert!(
        shown["reason"] == "it is bad" && shown["event"]["offset"] == 9,
        "{shown}"
    );

    // A replay that fails leaves the event parked.
    for (attempt, parked) in [(2, 2), (3, 1)] {
        assert_eq!(
            stage.order("parked replay g --reason-contains bad").await["changed"],
            1
        );
        let handler = worker.next().await;
        assert_eq!(handler.seen(), ("bad", attempt));
        match attempt {
            2 => handler.end(Err(NotDone::retry("still bad"))),
            _ => handler.append_to("h0"),
        }
        let is_over = async || {
            let list = stage.order("parked list g").await;
            (list[0]["replaying"] == false && list[parked].is_null()).then_some(())
        };
        until(&stage.cluster, "the replay's end", is_over).await;
    }
    // An event that is discarded during its replay does not come again.
    stage.order("parked replay g").await;
    let discarded = worker.next().await;
    let watch = stage.order("watch g --until-done --interval 50ms");
    assert!(
        timeout(Duration::from_secs(1), watch).await.is_err(),
        "a replay is left to do"
    );
    assert_eq!(
        stage.order("parked discard g --reason obsolete").await["changed"],
        1
    );

    discarded.append_to("h0");

    stage.order("hold g h1").await;
    stage.order("pause g").await;
    stage.append(&["h1", "h2"], "later").await;
    assert_eq!(stage.order("list").await[0]["state"], json!(["paused"]));
    assert!(worker.handlers.is_empty());
    for (remedy, hunt) in [("resume g", "h2"), ("release g h1", "h1")] {
        stage.order(remedy).await;
        let handler = worker.next().await;
        assert_eq!(handler.delivery.receipt.hunt, hunt);
        handler.done();
    }
    stage.order("watch g --until-done --interval 50ms").await;
    assert_eq!(stage.count_effects().await, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reset_redelivers_and_invalidates_deliveries_in_flight() {
    let stage = Stage::start(1, 1, "").await;
    let mut worker = stage.worker("w");
    stage.append(&HUNTS, "one").await;
    stage.append(&HUNTS, "two").await;
    worker.all().await.into_iter().for_each(Handler::done);
    let old = worker.all().await;
    stage.lags(8).await;
    assert_eq!(
        stage.order("reset g --beginning --dry-run").await["changed"],
        16
    );
    stage.lags(8).await;

    stage.order("reset g --to-time 2020-01-01T00:00:00Z").await;
    let new = worker.all().await;
    assert!(old.iter().all(|it| it.end.is_closed()), "I18");
    assert!(
        new.iter()
            .all(|it| it.seen() == ("one", 1) && it.delivery.fence > old[0].delivery.fence)
    );
    let producer = stage
        .client
        .at(0)
        .session("group/g/w/late")
        .await
        .expect("opened");
    for (receipt, why) in [(&old[0], "fenced"), (&new[0], ""), (&new[0], "done")] {
        let (effects, acks) = (
            vec![event::custom("h0", "", "badge", "")],
            vec![receipt.delivery.receipt.clone()],
        );
        let appended = producer
            .append_acknowledging(effects, Vec::new(), acks)
            .await
            .expect("queued")
            .await;
        let told = appended.map_or_else(|error| format!("{error:?}"), |_| String::new());
        assert!(
            told.is_empty() == why.is_empty() && told.contains(why),
            "I19: {told}"
        );
    }
    assert_eq!(stage.count_effects().await, 1, "I19");
    stage.order("reset g --end").await;
    stage.lags(0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partly_failed_change_names_its_partitions_and_can_be_retried() {
    let stage = Stage::start(1, 3, "").await;
    stage.order("create half --lease 3s --partition 1").await;
    let told = stage
        .ask("get half")
        .await
        .refused("partitions [0, 2] lack the group");
    assert!(!told.contains("differ"), "{told}");

    let request = CreateGroupRequest {
        group: "half".to_owned(),
        ..Default::default()
    };
    let told = stage
        .client
        .create_group(request)
        .await
        .expect_err("partition 1 refuses")
        .to_string();
    assert_contains!(
        told,
        "GROUP_EXISTS",
        "done in partitions [0,2], not in [1]. In"
    );
    stage.ask("get half").await.refused("partitions [1] differ");
    for (words, changed) in [
        ("update half", 1),
        ("update half", 0),
        ("create half", 0),
        ("delete half", 3),
        ("delete half", 0),
    ] {
        assert_eq!(stage.order(words).await["changed"], changed, "{words}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reset_retried_with_its_id_skips_completed_partitions() {
    let stage = Stage::start(1, 2, "").await;
    stage.append(&HUNTS, "one").await;
    stage
        .order("reset g --end --request-id 7 --partition 0")
        .await;
    stage.append(&HUNTS, "two").await;
    assert_eq!(
        stage.order("reset g --end --request-id 7").await["changed"],
        1
    );
    let in_first = HUNTS
        .iter()
        .filter(|hunt| partition_of(hunt, 2) == 0)
        .count();
    stage.lags(in_first as u64).await;

    let is_shown = async || {
        let top = run(&stage.cluster, "top --interval=100ms").await.done();
        (top["groups"][0]["lag_events"] == in_first).then_some(())
    };
    let _worker = stage.worker("w");
    until(&stage.cluster, "the lag in the metrics", is_shown).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_max_in_flight_update_reaches_attached_workers() {
    let stage = Stage::start(1, 1, "--max-in-flight 1").await;
    stage.append(&["h0", "h1"], "one").await;
    let mut worker = stage.worker("w");
    let _first = worker.next().await;
    stage.lags(2).await;
    assert!(worker.handlers.is_empty());
    stage.order("update g --max-in-flight 2").await;
    worker.next().await;
}

/// Starts a node whose retention has deleted events that the group has not settled. Returns it with
/// the first offset that is left.
pub(crate) async fn start_with_gap() -> (Stage, u64) {
    let cluster = Cluster::prepare(1, "[retention]\nmax_age_seconds = 1\n").expect("files");
    let stage = Stage::of(cluster, "").await;
    stage.append(&["h0"], "lost").await;
    delete_history(&stage).await;
    let gap = &stage.order("get g").await["partitions"][0]["gap"];
    let earliest = gap["to_offset"]
        .as_u64()
        .filter(|_| gap["from_offset"] == 8);
    (
        stage,
        earliest.expect("the gap is told before a worker comes"),
    )
}

/// Appends until retention has deleted the first events.
pub(super) async fn delete_history(stage: &Stage) {
    loop {
        stage
            .append_events(vec![
                event::custom("h1", "", "large", vec![0; 1_000_000]);
                8
            ])
            .await;
        let first = ReadRequest {
            max_events: 1,
            ..ReadRequest::default()
        };
        if stage.client.read(first).next().await.is_err() {
            break;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_continues_after_deleted_events_and_reports_the_gap() {
    let (stage, earliest) = start_with_gap().await;
    let mut worker = stage.worker("w");
    stage.append(&["h0"], "kept").await;
    let handler = worker.next().await;
    assert_eq!(handler.seen(), ("kept", 1));
    handler.done();
    stage.lags(0).await;
    stage
        .reaches(1, |it| {
            it.gap
                .is_some_and(|gap| gap.from_offset == 8 && gap.to_offset >= earliest)
                .into()
        })
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeated_requests_report_no_change_and_missing_targets_fail() {
    let stage = Stage::start(1, 2, "--ordering player").await;
    stage.append(&HUNTS, "one").await;
    for words in [
        "create other --beginning",
        "update g --lease 3s",
        "pause g",
        "resume g",
        "hold g h0 p",
        "release g h0 p",
        "delete other",
    ] {
        assert_ne!(
            stage.ask(words).await.done_quietly()["changed"],
            0,
            "{words}"
        );
        assert_eq!(
            stage.ask(words).await.done_saying("nothing changed")["changed"],
            0
        );
    }
    for (words, told) in [
        ("hold g nosuch p", "no hunt `nosuch`"),
        ("hold g h0 nosuch", "no player `nosuch`"),
        ("release g h0 nosuch", "no player `nosuch`"),
        ("release g --hunt nosuch", "no hunt `nosuch`"),
        ("release nosuch --all", "GROUP_UNKNOWN"),
        ("parked replay g --hunt nosuch", "no hunt `nosuch`"),
        (
            "parked replay g --offset 99 --partition 0",
            "beyond the end",
        ),
        ("parked replay g --offset 1", "--partition"),
    ] {
        stage.ask(words).await.refused(told);
    }
    for flag in ["--hunt=", "--reason-contains="] {
        let words = format!("parked discard g --reason r {flag}");
        stage.ask(&words).await.failed(2, "a value is required");
    }

    for (hunt, reason) in HUNTS.iter().zip(["red", "green"].repeat(4)) {
        stage
            .order(&format!("hold g {hunt} p --reason {reason}"))
            .await;
    }
    stage.ask("release g h0").await.done_saying("give --hunt");
    for (words, changed) in [
        ("--hunt h0", 1),
        ("--reason-contains red", 3),
        ("--all", 4),
        ("--all", 0),
    ] {
        assert_eq!(
            stage.order(&format!("release g {words}")).await["changed"],
            changed
        );
    }

    let steps = "
        group create early --hunt nosuch => 0 no hunt `nosuch` yet
        group reset g --to-time 2099-01-01T00:00:00Z => 0 in the future
        group reset g --beginning => 0 about 0 before, and 8 now
    ";
    transcript(&stage.cluster, steps).await;
    assert_eq!(
        stage.order("create one --hunt h1 --from-offset 1").await["changed"],
        2
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_waits_until_its_cancelled_handler_has_ended() {
    struct SlowToEnd(mpsc::UnboundedSender<&'static str>);
    impl Drop for SlowToEnd {
        fn drop(&mut self) {
            tokio::task::block_in_place(|| std::thread::sleep(Duration::from_secs(1)));
            let _ = self.0.send("ended");
        }
    }
    let stage = Stage::start(1, 1, "").await;
    let (log, mut logged) = mpsc::unbounded_channel();
    let worker = stage.client.worker("g", WorkerOptions::default());
    let _run = AbortOnDropHandle::new(tokio::spawn(worker.run(move |_| {
        let _ = log.send("started");
        let resource = SlowToEnd(log.clone());
        async move {
            let _resource = resource;
            std::future::pending().await
        }
    })));
    let mut next = async || timeout(TIMEOUT, logged.recv()).await.expect("in time");
    stage.append(&["h0"], "one").await;
    assert_eq!(next().await, Some("started"));
    stage.order("reset g --beginning").await;
    assert_eq!(next().await, Some("ended"), "I18");
    assert_eq!(next().await, Some("started"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_hunts_parked_events_are_discarded_by_hunt() {
    let stage = Stage::start(1, 1, "").await;
    let mut worker = stage.worker("w");
    stage.append(&["h0"], "bad").await;
    worker.next().await.end(Err(NotDone::Park("no".to_owned())));
    stage.lags(0).await;
    transcript(&stage.cluster, "hunt cancel h0\nhunt delete h0 --yes").await;
    assert_eq!(
        stage
            .order("parked discard g --hunt h0 --reason gone")
            .await["changed"],
        1
    );
}
