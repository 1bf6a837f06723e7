//! An amendment on a leader that lacks the hunt's history.

use huntlog_proto::v1::amendment_service_client::AmendmentServiceClient;
use huntlog_proto::v1::{self, what_if_request::Change};

use super::snapshots::{purge, read};
use super::visibility::play_hunt;
use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_without_the_history_hands_its_leadership_over() {
    let mut nodes = Nodes::start(3).await;
    let away = nodes.followers()[0];
    nodes.stop(away).await;
    play_hunt(&nodes, "a").await;
    for id in nodes.running.keys() {
        nodes.ready(*id).await;
        purge(&nodes, *id).await;
    }
    nodes.start_node(away, 3).await;
    nodes.ready(away).await;
    read(&nodes, away, 0).await.expect("a holder is known");
    let leader = nodes.partition(nodes.leader());
    let moved = leader.lead().transfer(&[away].into()).await;
    moved.expect("handed over");

    let clue = v1::ClueChange {
        clue: "c".into(),
        points: Some(7),
        ..Default::default()
    };
    let mut request = v1::AmendRequest {
        what_if: Some(v1::WhatIfRequest {
            hunt: "a".into(),
            change: Some(Change::Changes(v1::Changes {
                clues: vec![clue],
                ..Default::default()
            })),
            ..Default::default()
        }),
        session: "organiser".into(),
        ..Default::default()
    };
    let address = format!("http://{}:7650", address(away, &nodes.dir));
    let mut client = AmendmentServiceClient::connect(address)
        .await
        .expect("it listens");
    let mut amend = async |request| {
        let (mut reports, mut last) = (client.amend(request).await?.into_inner(), None);
        while let Some(report) = reports.message().await? {
            last = Some(report);
        }
        Ok::<_, tonic::Status>(last.expect("a report"))
    };
    // The refusal of the first call asks for a retry, as during any change of the leader.
    loop {
        match amend(request.clone()).await {
            Ok(last) if last.complete => break,
            Ok(last) => request.confirmation = last.confirmation,
            Err(status) => assert_eq!(status.code(), tonic::Code::Unavailable, "{status:?}"),
        }
    }
    assert_ne!(nodes.leader(), away);
}
