//! A stopping node does not wait for its peers.

use super::*;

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
