//! I7 with several partitions: a node stops only the partition whose state differs.

use huntlog_jepsen::Cluster;
use huntlog_machine::EntryBuilder;
use tonic::Code;

use super::{ROUNDS, SESSIONS, check_load, start_three, with_4_and_12};
use crate::support::{
    Load, TRUSTING, append_entry, assert_refusal, each_event, end_offset_of, get,
    make_node_3_differ, until,
};

/// Checks that node 3 refuses partition 0, and serves all others.
async fn expect_quarantine(cluster: &Cluster) {
    let stopped = async || {
        let mut status = cluster.status(3).await?;
        let ready = status.partitions.iter().filter(|it| it.ready).count();
        status
            .quarantined
            .pop()
            .filter(|_| ready + 1 == cluster.partitions() as usize)
    };
    let stopped = until(cluster, "a quarantine", stopped).await;
    assert!(
        stopped.partition == 0 && stopped.reason.contains("differs"),
        "{stopped:?}"
    );
    let admin = cluster.nodes()[2].spec().admin_address();
    let warned = async || {
        let probe = get(&admin, "/readyz").await;
        (probe.starts_with("HTTP/1.1 200") && probe.contains("partition_quarantined")).then_some(())
    };
    until(cluster, "a ready node that warns", warned).await;

    let refused = each_event(cluster, 3, 0, 0..0, drop)
        .await
        .expect_err("it is stopped");
    let metadata = assert_refusal(&refused, Code::Unavailable, "QUARANTINED", &[]);
    assert_eq!(metadata.get("disposition"), None);
    let end = end_offset_of(cluster, 1).await;
    each_event(cluster, 3, 1, 0..end, drop)
        .await
        .expect("it serves");
}

with_4_and_12!(a_node_keeps_serving_without_a_diverged_partition);
async fn a_node_keeps_serving_without_a_diverged_partition(partitions: u32) {
    let mut cluster = start_three(partitions, 0).await;
    // Partition 0 is the hardest to do without, since it holds the cluster's members.
    make_node_3_differ(&mut cluster, 0).await;
    let load = Load::start(&cluster, SESSIONS).await;
    expect_quarantine(&cluster).await;
    load.progress(&cluster, ROUNDS).await;

    let status = cluster.node(3).stop().await.expect("stopped");
    assert!(status.is_some_and(|it| it.success()), "{status:?}");
    cluster.node(3).start().expect("started");
    expect_quarantine(&cluster).await;

    // The repair suggested in the quarantine's reason brings the partition back.
    cluster.node(3).stop().await.expect("stopped");
    cluster.node(3).start_with(&TRUSTING).expect("started");
    cluster.wait_ready().await.expect("ready");
    check_load(&cluster, load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_entry_that_cannot_be_read_stops_only_its_partition() {
    let mut cluster = Cluster::start_partitioned(1, 2).await.expect("a cluster");
    cluster.node(1).stop().await.expect("stopped");
    append_entry(cluster.node(1), 1, |_| {
        let empty = EntryBuilder::new(0, None).finish();
        [&empty[..], &[0xff; 4]].concat().into()
    });
    cluster.node(1).start().expect("started");
    let stopped = async || {
        let mut status = cluster.status(1).await?;
        status
            .quarantined
            .pop()
            .filter(|_| status.partitions[0].ready)
    };
    let stopped = until(&cluster, "a quarantine", stopped).await;
    assert!(
        stopped.partition == 1 && stopped.reason.contains("cannot be read"),
        "{stopped:?}"
    );
}
