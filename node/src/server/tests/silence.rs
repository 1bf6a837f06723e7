//! Nodes that have lost contact with their quorum, and a cluster with only one voter.

use huntlog_proto::v1;
use huntlog_proto::v1::event_service_client::EventServiceClient;
use huntlog_proto::v1::hunt_service_client::HuntServiceClient;
use tonic_types::StatusExt as _;

use super::*;
use crate::telemetry::HealthState;

/// I10: when the quorum is lost, appends in flight fail with an unknown outcome. Later appends
/// are refused as not applied.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_without_a_quorum_fails_pending_and_new_appends() {
    let mut nodes = Nodes::start(3).await;
    let leader = nodes.partition(nodes.leader());
    let caller = tokio::spawn({
        let leader = leader.clone();
        async move {
            for number in 0.. {
                let answer = leader.submit(opening(&format!("s{number}")));
                if let Err(error) = answer.expect("queued").await.expect("an answer") {
                    return error;
                }
            }
            unreachable!("the quorum goes before the numbers")
        }
    });
    for id in nodes.followers() {
        nodes.stop(id).await;
    }
    let lost = tokio::time::timeout(TIMEOUT, caller).await;
    let lost = lost.expect("in time").expect("an answer");
    assert!(matches!(lost, WriteError::LeadershipLost), "{lost}");
    let refused = leader.submit(opening("next")).expect("queued").await;
    let refused = refused.expect("an answer").expect_err("nobody answers");
    assert!(matches!(refused, WriteError::NoLeader), "{refused}");
    nodes.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_without_a_leader_ends_its_subscriptions() {
    let mut nodes = Nodes::start(3).await;
    let (leader, followers) = (nodes.leader(), nodes.followers());
    let channel = nodes.client_endpoint(followers[0]).connect().await;
    let request = v1::SubscribeRequest {
        start: Some(v1::subscribe_request::Start::FromOffset(0)),
        ..Default::default()
    };
    let mut client = EventServiceClient::new(channel.expect("connected"));
    let mut pages = client.subscribe(request).await.expect("open").into_inner();
    let mut until_error = async || loop {
        match pages.message().await {
            Ok(page) => assert!(page.is_some(), "it does not end without a reason"),
            Err(status) => break status,
        }
    };
    let idle = limits::SUBSCRIBE_LEADERLESS_MAX + 2 * limits::SUBSCRIBE_PROGRESS_INTERVAL;
    let early = tokio::time::timeout(idle, until_error()).await;
    assert!(early.is_err(), "an idle log ends nothing: {early:?}");

    nodes.stop(followers[1]).await;
    nodes.stop(leader).await;
    let status = tokio::time::timeout(TIMEOUT, until_error()).await;
    let info = status.expect("in time").get_details_error_info();
    assert_eq!(info.expect("a reason").reason, "NO_LEADER");
    nodes.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stale_read_after_a_restart_without_a_leader_has_no_age() {
    let mut nodes = Nodes::start(3).await;
    let follower = nodes.followers()[0];
    for id in [follower, nodes.followers()[1], nodes.leader()] {
        nodes.stop(id).await;
    }
    nodes.start_node(follower, 3).await;
    let request = v1::ListHuntsRequest {
        consistency: Some(v1::Consistency {
            level: Some(v1::consistency::Level::Stale(Default::default())),
        }),
        ..Default::default()
    };
    let listed = async {
        let mut client = HuntServiceClient::new(nodes.client_endpoint(follower).connect_lazy());
        loop {
            match client.list_hunts(request.clone()).await {
                Ok(response) => break response.into_inner(),
                Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
            }
        }
    };
    let listed = tokio::time::timeout(TIMEOUT, listed).await;
    let staleness = listed.expect("in time").as_of.expect("it is set").staleness;
    assert_eq!(staleness.expect("it is stale").since_leader_contact, None);
    nodes.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_voter_stays_ready_and_its_held_appends_are_not_refused() {
    let nodes = Nodes::start(1).await;
    let partition = nodes.partition(NodeId(1));
    let mut health = nodes.running[&NodeId(1)].health.watch();
    let ready = health.wait_for(HealthState::is_ready);
    let ready = tokio::time::timeout(TIMEOUT, ready).await;
    drop(ready.expect("in time").expect("it runs"));
    let silence = 2 * partition.lead().quorum().silence_max();
    let unready = health.wait_for(|state| !state.is_ready());
    let unready = tokio::time::timeout(silence, unready).await;
    assert!(unready.is_err(), "it counts as a quorum");

    // While all in-flight permits are held, queued appends wait and are not refused.
    let held = partition
        .lead()
        .hold_appends()
        .await
        .expect("nothing in flight");
    let mut answer = partition.submit(opening("s")).expect("queued");
    let early = tokio::time::timeout(3 * limits::QUORUM_CHECK_INTERVAL, &mut answer).await;
    assert!(early.is_err(), "it is held");
    drop(held);
    let answer = tokio::time::timeout(TIMEOUT, answer).await;
    answer
        .expect("in time")
        .expect("an answer")
        .expect("applied");
    nodes.stop_all().await;
}
