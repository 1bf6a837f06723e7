//! I7: a node stops when its state differs from a digest in the log, and names the log
//! index.

use huntlog_jepsen::Cluster;

use crate::support::{Load, append_wrong_digest, assert_contains, ended};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_exits_on_a_digest_mismatch_with_the_leader() {
    let mut cluster = Cluster::start(1).await.expect("a cluster");
    let load = Load::start(&cluster, 1).await;
    load.progress(&cluster, 10).await;
    load.finish().await;
    cluster.node(1).stop().await.expect("stopped");

    let last = append_wrong_digest(cluster.node(1), 0);
    cluster.node(1).start().expect("started");
    let code = ended(cluster.node(1)).await;
    assert_ne!(code, 0);
    let log = cluster.node(1).log();
    let told = format!(
        "differs from the leader's at or before log index {}",
        last.index
    );
    assert_contains!(log, &told);
}
