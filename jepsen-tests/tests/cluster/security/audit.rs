//! The audit log: its lines, its rate limit, and a node that cannot write it.

use std::fs;
use std::time::Instant;

use huntlog_proto::v1;
use serde_json::Value;
use tonic::Code;
use tonic_types::StatusExt as _;

use super::callers::{Callers, SOLUTION, call_method, positions, running_hunt};
use crate::support::{NOT_APPLIED, append_batch, assert_contains, assert_refusal};

/// The administrative methods that can change something, or copy the log.
const CHANGING: [&str; 15] = [
    "SetPlacement",
    "AddPool",
    "ReadLog",
    "RecordBackup",
    "ReloadNode",
    "TakeSnapshot",
    "TransferLeader",
    "InitCluster",
    "AddMember",
    "PromoteMember",
    "RemoveMember",
    "CancelRemoval",
    "FinalizeUpgrade",
    "AcceptTime",
    "DrainNode",
];

fn admin_method(name: &str) -> String {
    format!("huntlog.v1.AdminService/{name}")
}

fn lines_of(mut lines: Vec<Value>, method: &str) -> Vec<Value> {
    lines.retain(|line| {
        line["method"]
            .as_str()
            .is_some_and(|it| it.ends_with(method))
    });
    lines
}

/// Returns the two lines of the only call of `method`.
fn call_and_result(lines: Vec<Value>, method: &str) -> [Value; 2] {
    let [call, result] = lines_of(lines, method).try_into().expect(method);
    assert_eq!([&call["event"], &result["event"]], ["call", "result"]);
    assert_eq!(call["request"], result["request"]);
    for key in ["request", "time", "remote", "arguments"] {
        assert!(call[key].is_string(), "{key}: {call}");
    }
    [call, result]
}

#[tokio::test]
async fn every_mutating_call_is_recorded_with_its_result() {
    let callers = Callers::start(1, &[("olga", "roles = ['operator', 'admin', 'backup']")]).await;
    let channel = callers.channel(1, "root").await;
    let token = [("authorization", "Bearer hlt_olga")];
    for method in CHANGING {
        let outcome = match call_method(&channel, &admin_method(method), &token, ()).await {
            Ok(()) => "OK".to_owned(),
            Err(status) => status.get_details_error_info().expect(method).reason,
        };
        let [call, result] = call_and_result(callers.audit_lines(1).await, method);
        assert_eq!(call["identity"], "olga");
        assert_eq!(result["outcome"], outcome);
        assert!(!format!("{call}{result}").contains("hlt_"));
    }
}

#[tokio::test]
async fn a_forwarded_call_is_recorded_on_both_nodes_with_the_real_caller() {
    let callers = Callers::start(2, &[("olga", "roles = ['admin']")]).await;
    let (leader, follower) = (callers.leader, callers.follower);
    let channel = callers.channel(follower, "olga").await;
    let forged = [("huntlog-identity", "root"), ("huntlog-forwarded-by", "7")];
    let request = v1::PromoteMemberRequest {
        node_id: 42,
        ..Default::default()
    };
    let answer = call_method(&channel, &admin_method("PromoteMember"), &forged, request).await;
    answer.expect_err("no such member");
    for (node, via) in [(follower, None), (leader, Some(follower))] {
        let [call, result] = call_and_result(callers.audit_lines(node).await, "PromoteMember");
        assert_eq!(
            (call["node"].as_u64(), call["via"].as_u64()),
            (Some(node), via)
        );
        assert_eq!(call["identity"], "olga");
        assert!(call["arguments"].to_string().contains("42"), "{call}");
        assert_eq!(result["outcome"], "NOT_FOUND");
    }
}

#[tokio::test]
async fn ten_refusals_a_second_are_recorded_and_the_rest_counted() {
    let callers = Callers::start(1, &[("screen", "roles = ['public']")]).await;
    let (channel, began) = (callers.channel(1, "screen").await, Instant::now());
    for token in ["Bearer hlt_screen", "Bearer hlt_mistyped", "hlt_screen"].repeat(20) {
        let headers = [("authorization", token)];
        call_method(&channel, &admin_method("DrainNode"), &headers, ())
            .await
            .expect_err("refused");
    }
    let seconds = began.elapsed().as_secs() + 1;
    // An admitted call is recorded despite the rate limit, and its line counts the dropped lines.
    callers
        .client(1, "root")
        .reload_node()
        .await
        .expect("reloaded");
    let lines = callers.audit_lines(1).await;
    call_and_result(lines.clone(), "ReloadNode");
    let dropped: u64 = lines.iter().filter_map(|it| it["dropped"].as_u64()).sum();
    assert!(!format!("{lines:?}{}", callers.cluster.nodes()[0].log()).contains("hlt_"));

    let refusals = lines_of(lines, "DrainNode");
    let recorded = refusals.len() as u64;
    // Unauthenticated callers have a separate rate limit.
    let known = refusals
        .iter()
        .filter(|it| it["identity"] == "screen")
        .count() as u64;
    for count in [known, recorded - known] {
        assert!(
            (10..=10 * seconds).contains(&count),
            "{count} in {seconds} s"
        );
    }
    assert_eq!(recorded + dropped, 60);
    assert!(
        refusals
            .iter()
            .all(|it| it["event"] == "refused" && it["remote"].is_string())
    );
    assert_eq!(refusals[0]["outcome"], "FORBIDDEN");
    assert_eq!(refusals[0]["identity"], "screen");
    assert_eq!(refusals[1]["outcome"], "UNAUTHENTICATED");
}

#[tokio::test]
async fn an_unwritable_log_stops_administration_and_nothing_else() {
    let callers = Callers::start(1, &[("olga", "roles = ['operator', 'admin', 'backup']")]).await;
    let (root, channel) = (callers.client(1, "root"), callers.channel(1, "olga").await);
    assert_eq!(callers.audit_lines(1).await[0]["event"], "start");
    // Replace the file by a directory, which makes writes fail even for the superuser.
    let file = callers.spec(1).data_dir().join("audit.log");
    fs::remove_file(&file).expect("removed");
    fs::create_dir(&file).expect("made");

    for method in CHANGING {
        let status = call_method(&channel, &admin_method(method), &[], ())
            .await
            .expect_err(method);
        let details = [NOT_APPLIED];
        assert_refusal(
            &status,
            Code::FailedPrecondition,
            "AUDIT_UNAVAILABLE",
            &details,
        );
    }
    let message = callers.await_condition(1, "audit_unavailable", true).await;
    assert_contains!(message, "audit.log");
    callers.append_events(running_hunt("h")).await;
    let partition = &root.status().await.expect("a status").partitions[0];
    assert_eq!((partition.ready, partition.snapshot_log_index), (true, 0));

    fs::remove_dir(&file).expect("removed");
    callers.await_condition(1, "audit_unavailable", false).await;
    let first = &callers.audit_lines(1).await[0];
    assert_eq!(first["event"], "resumed");
    // Two lines for each call, and one for the organiser's events.
    assert_eq!(first["dropped"], 2 * CHANGING.len() + 1);
    root.take_snapshot().await.expect("taken");
}

#[tokio::test]
async fn an_organisers_event_is_recorded_under_its_callers_name_without_any_answer() {
    let callers = Callers::start(2, &[("judge-7", "roles = ['producer']\nlifecycle = true")]).await;
    callers.append_events(running_hunt("h")).await;
    let judge = callers.client(callers.follower, "judge-7");
    let adjusted = v1::event::Kind::PointsAdjusted(v1::PointsAdjusted {
        delta: 500,
        ..Default::default()
    });
    let producer = judge.session("s").await.expect("opened");
    for events in [
        positions("h", 1),
        vec![huntlog_client::event::of_kind("h", "ann", adjusted); 100],
    ] {
        append_batch(&producer, events).await;
    }
    for node in [callers.follower, callers.leader] {
        let mut lines = callers.audit_lines(node).await;
        assert!(!format!("{lines:?}").contains(SOLUTION));
        lines.retain(|line| line["identity"] == "judge-7");
        let [line] = &lines[..] else {
            panic!("{lines:#?}")
        };
        let events = line["arguments"].as_str().expect("a text");
        assert!(
            events.starts_with(
                r#"session="s" sequence=2; hunt="h" player="ann" PointsAdjusted { delta: 500"#
            ),
            "{line}"
        );
        assert!(
            line["event"] == "append" && events.ends_with(" more"),
            "{line}"
        );
    }
}
