//! Wrong requests about groups get clear answers, and lose nothing.

use futures::channel::mpsc::{UnboundedSender, unbounded};
use huntlog_client::proto::group_service_client::GroupServiceClient;
use huntlog_client::proto::{
    Attach, Receipt, Settlement, SettlementOutcome, WorkRequest, WorkResponse,
};
use tonic::{Code, Status, Streaming};

use super::Stage;
use crate::support::{NOT_APPLIED, assert_refusal, channel_to};

async fn attach(
    stage: &Stage,
    group: &str,
    credit: u32,
) -> Result<(UnboundedSender<WorkRequest>, Streaming<WorkResponse>), Status> {
    let channel = channel_to(&stage.cluster, 1).await;
    let attach = Attach {
        group: group.to_owned(),
        worker: "raw".to_owned(),
        nonce: vec![7; 8].into(),
        credit,
        ..Attach::default()
    };
    let (requests, outgoing) = unbounded();
    requests
        .unbounded_send(WorkRequest {
            attach: Some(attach),
            alive: 1,
            ..WorkRequest::default()
        })
        .expect("open");
    Ok((
        requests,
        GroupServiceClient::new(channel)
            .work(outgoing)
            .await?
            .into_inner(),
    ))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_cannot_settle_a_delivery_it_did_not_receive() {
    let stage = Stage::start(1, 1, "").await;
    for (group, credit, code, reason) in [
        ("nobody", 1, Code::NotFound, "GROUP_UNKNOWN"),
        ("g", 0, Code::InvalidArgument, "INVALID"),
        ("g", 1_000_000, Code::InvalidArgument, "INVALID"),
    ] {
        let refused = attach(&stage, group, credit)
            .await
            .map(drop)
            .expect_err(reason);
        assert_refusal(&refused, code, reason, &[NOT_APPLIED]);
    }

    stage.append(&["h0", "h0"], "one").await;
    let (requests, mut responses) = attach(&stage, "g", 1).await.expect("attached");
    let mut next = async || responses.message().await.expect("open").expect("a message");
    let given = loop {
        if let Some(delivery) = next().await.deliveries.pop() {
            break delivery.receipt.expect("a receipt");
        }
    };
    for (receipt, why) in [
        (
            Receipt {
                last_offset: given.last_offset + 1,
                ..given.clone()
            },
            "not_delivered",
        ),
        (
            Receipt {
                hunt: "h1".to_owned(),
                ..given.clone()
            },
            // Once the host has reported, the floor is beyond this offset for the other key.
            "not_delivered done",
        ),
        (
            Receipt {
                fence: given.fence - 1,
                ..given.clone()
            },
            "fenced",
        ),
    ] {
        let done = Settlement {
            receipt: Some(receipt),
            outcome: SettlementOutcome::Done.into(),
            ..Settlement::default()
        };
        requests
            .unbounded_send(WorkRequest {
                settlements: vec![done],
                ..WorkRequest::default()
            })
            .expect("open");
        let refused = loop {
            if let Some(refused) = next().await.refused.pop() {
                break refused;
            }
        };
        assert!(why.split(' ').any(|it| it == refused.why), "{refused:?}");
    }
    stage.lags(2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_exits_when_its_name_is_taken_or_its_group_is_deleted() {
    let stage = Stage::start(1, 2, "--lease 5m --backoff 10ms").await;
    stage.append(&["h0"], "one").await;
    let mut old = stage.worker("w");
    let held = old.next().await;
    let mut new = stage.worker("w");
    let again = new.next().await;
    // The first attempt counts only if its start was announced before the name was taken.
    assert!(matches!(again.seen(), ("one", 1 | 2)) && again.delivery.fence > held.delivery.fence);
    assert!(old.refusal().await.contains("WORKER_FENCED"));

    stage.order("delete g").await;
    assert!(new.refusal().await.contains("GROUP_UNKNOWN"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_fault_of_a_policy_is_named() {
    let stage = Stage::start(1, 1, "").await;
    let words = "create a/b --lease 1ms --backoff 1m --backoff-max 1s --backoff-factor 50 --jitter 101 --key-batch 999999";
    let told = stage.ask(words).await.refused("INVALID");
    for field in [
        "group",
        "lease",
        "backoff_initial",
        "backoff_factor_percent",
        "backoff_jitter_percent",
        "key_batch",
    ] {
        assert!(told.contains(&format!("{field}:")), "{field} in {told}");
    }
    for (words, reason) in [
        ("create g", "GROUP_EXISTS"),
        ("pause nobody", "GROUP_UNKNOWN"),
        ("get nobody", "GROUP_UNKNOWN"),
        ("reset g --to-offset 999", "OUT_OF_RANGE"),
        ("skip g h0 --through 999", "OUT_OF_RANGE"),
        ("hold g h0 p", "the group's keys are hunts"),
    ] {
        stage.ask(words).await.refused(reason);
    }
}
