//! A stopping node neither waits for its peers nor panics.

use futures::FutureExt as _;

use super::*;
use crate::cluster::follow_members;
use crate::telemetry::Job;

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_does_not_wait_for_its_leader_s_streams() {
    let mut nodes = Nodes::start(3).await;
    nodes.write(opening("s")).await.expect("it is committed");
    let follower = nodes.followers()[0];
    nodes.ready(follower).await;
    let node = nodes.running.remove(&follower).expect("it runs");
    // A node that waits for a peer gives up only after `DRAIN_TIMEOUT`. Stopping sooner shows
    // that it did not wait.
    tokio::time::timeout(limits::DRAIN_TIMEOUT, node.shutdown())
        .await
        .expect("it ends by itself");
    nodes.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn following_the_members_ends_when_the_runtime_shuts_down() {
    let nodes = Nodes::start(1).await;
    nodes.ready(NodeId(1)).await;
    let node = &nodes.running[&NodeId(1)];
    let clock = node.cluster.own().clock.clone();
    let attempts = node.context.metrics().attempts(Job::Members);

    // This runtime cancels the blocking task that would store the members.
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let stopped = runtime.handle().clone();
    runtime.shutdown_background();
    let entered = stopped.enter();
    let ended = follow_members(node.cluster.clone(), clock, attempts).now_or_never();
    drop(entered);

    assert!(matches!(ended, Some(Ok(()))), "{ended:?}");
    nodes.stop_all().await;
}
