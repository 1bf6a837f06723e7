//! I7: replicas whose states differ stop, and report the log index.

use super::*;

/// Starts three nodes, applies some entries, and replaces the state of the nodes in `wrong`
/// by a different one.
async fn with_diverged(wrong: impl FnOnce(&Nodes) -> Vec<NodeId>) -> Nodes {
    let nodes = Nodes::start(3).await;
    let opened = nodes.write(opening("s")).await.expect("it is committed");
    let CommandResult::SessionOpened { epoch, .. } = opened else {
        panic!("{opened:?}");
    };
    nodes
        .write(batch("s", epoch, 1))
        .await
        .expect("it is committed");
    for id in 1..=3 {
        nodes.ready(NodeId(id)).await;
    }
    for id in wrong(&nodes) {
        let partition = nodes.partition(id);
        partition.replica().replace_machine(diverged);
    }
    nodes
}

fn is_mismatch(error: &NodeError) -> bool {
    use huntlog_machine::ApplyError::DigestMismatch;
    matches!(
        error,
        NodeError::Apply {
            source: DigestMismatch { .. },
            ..
        } | NodeError::Differs(_)
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn a_diverged_follower_stops_and_the_others_continue() {
    let mut follower = NodeId(0);
    let mut nodes = with_diverged(|nodes| {
        follower = nodes.followers()[0];
        vec![follower]
    })
    .await;
    nodes.write(opening("t")).await.expect("a quorum is there");
    let error = nodes.failure(follower).await;
    assert!(is_mismatch(&error), "{error}");
    assert!(error.to_string().contains("log index"), "{error}");
    nodes.write(opening("u")).await.expect("a quorum is left");
    nodes.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_diverged_follower_stops_in_an_idle_cluster() {
    let mut follower = NodeId(0);
    let mut nodes = with_diverged(|nodes| {
        follower = nodes.followers()[0];
        vec![follower]
    })
    .await;
    let error = nodes.failure(follower).await;
    assert!(matches!(error, NodeError::Differs(_)), "{error}");
    nodes.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_a_quorum_contradicts_stops() {
    let mut leader = NodeId(0);
    let mut nodes = with_diverged(|nodes| {
        leader = nodes.leader();
        vec![leader]
    })
    .await;
    // The leader's next entry carries its wrong digest. Both followers stop at it, so no
    // entry follows, and the write may succeed or fail.
    let _ = nodes.write(opening("t")).await;
    let followers: Vec<_> = (1..=3).map(NodeId).filter(|id| *id != leader).collect();
    for follower in &followers {
        let error = nodes.failure(*follower).await;
        assert!(is_mismatch(&error), "{error}");
    }
    let error = nodes.failure(leader).await;
    let NodeError::Contradicted(quorum_disagrees) = &error else {
        panic!("{error}");
    };
    assert_eq!(quorum_disagrees.voters, followers);

    // The wrong digest is in the log. Once the operator tells the nodes to ignore it, they
    // go on, and nothing is lost: only memory was damaged.
    for id in 1..=3 {
        nodes.stop(NodeId(id)).await;
    }
    nodes.adjust = |config| config.raft.ignore_digests_through = 1_000;
    for id in 1..=3 {
        nodes.start_node(NodeId(id), 3).await;
    }
    for id in 1..=3 {
        nodes.ready(NodeId(id)).await;
    }
    nodes.write(opening("u")).await.expect("a quorum is there");
    for id in 1..=3 {
        nodes.ready(NodeId(id)).await;
        let partition = nodes.partition(NodeId(id));
        assert!(
            partition.replica().machine().view().session("s").is_some(),
            "I2"
        );
        let digest = |id| nodes.partition(id).replica().digest_check();
        assert_eq!(digest(NodeId(id)), digest(nodes.leader()), "I7");
    }
    nodes.stop_all().await;
}
