//! Appends that a follower repeats after it has lost its leader.

use huntlog_proto::v1;
use huntlog_proto::v1::event_service_client::EventServiceClient;
use tokio::task::JoinHandle;
use tonic::{Response, Status};

use super::placement::eventually;
use super::routing::{open_session, reason_of};
use super::*;
use crate::errors::is_not_applied;

type Appending = JoinHandle<Result<Response<v1::AppendResponse>, Status>>;

impl Nodes {
    async fn first_batch(&self) -> v1::AppendRequest {
        let channel = self.client_endpoint(self.leader()).connect_lazy();
        open_session(channel, 0).await(1, "h")
    }

    fn append_through(&self, id: NodeId, batch: &v1::AppendRequest) -> Appending {
        let mut events = EventServiceClient::new(self.client_endpoint(id).connect_lazy());
        let batch = batch.clone();
        tokio::spawn(async move { events.append(batch).await })
    }

    async fn until_append_in_flight(&self, id: NodeId) {
        let budget = self.context(id).budgets().append_budget().clone();
        eventually(async || match budget.used_bytes() {
            0 => Err("no append has arrived"),
            _ => Ok(()),
        })
        .await;
    }
}

/// One of the two followers becomes the leader, and proposes the batch itself.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn appends_wait_for_the_election_within_the_memory_budget_and_apply_once() {
    let (nodes, walls) = Nodes::behind_firewalls(3).await;
    let (leader, followers) = (nodes.leader(), nodes.followers());
    let (batch, mut calls) = (nodes.first_batch().await, Vec::new());
    for id in &followers {
        walls[id].refuse(leader);
        calls.push(nodes.append_through(*id, &batch));
        nodes.until_append_in_flight(*id).await;
    }
    followers.iter().for_each(|id| walls[&leader].refuse(*id));
    let mut duplicates = 0;
    for call in calls {
        let response = call.await.expect("it ran").expect("it is repeated");
        duplicates += u32::from(response.get_ref().duplicate);
    }
    assert_eq!(duplicates, 1);
    nodes.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_repeat_leaves_the_outcome_unknown() {
    plant_named_bug();
    let (nodes, walls) = Nodes::behind_firewalls(3).await;
    let (leader, follower) = (nodes.leader(), nodes.followers()[0]);
    let (batch, partition) = (nodes.first_batch().await, nodes.partition(leader));
    let held = partition.lead().hold_appends().await.expect("it is idle");
    let call = nodes.append_through(follower, &batch);
    nodes.until_append_in_flight(leader).await;
    walls[&follower].refuse(leader);
    let lost = call.await.expect("it ran").expect_err("no connection");

    drop(held);
    let resent = nodes.append_through(leader, &batch).await.expect("it ran");
    assert!(resent.expect("it leads").get_ref().duplicate);
    assert!(!is_not_applied(&lost), "I10: a refused batch was applied");

    // Without an attempt of unknown outcome, the refusal stands.
    let unsent = nodes
        .append_through(follower, &batch)
        .await
        .expect("it ran");
    assert!(unsent.as_ref().is_err_and(is_not_applied), "{unsent:?}");
    nodes.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_in_a_minority_stops_holding_requests() {
    let mut nodes = Nodes::start(3).await;
    let (leader, followers) = (nodes.leader(), nodes.followers());
    let (batch, alone) = (nodes.first_batch().await, nodes.partition(followers[0]));
    let holds = || alone.lead().expects_leader(Duration::ZERO);
    assert!(holds() && !alone.lead().expects_leader(TIMEOUT));
    nodes.stop(followers[1]).await;
    nodes.stop(leader).await;
    eventually(async || (!holds()).then_some(()).ok_or("it holds them")).await;
    let refused = nodes.append_through(followers[0], &batch).await;
    assert_eq!(reason_of(refused.expect("it ran")), "NO_LEADER");
    nodes.stop_all().await;
}
