//! I7 with several partitions: a node stops only the partition whose state differs.

use huntlog_client::proto::Role;
use huntlog_jepsen::Cluster;
use huntlog_machine::EntryBuilder;
use tonic::Code;

use super::{ROUNDS, SESSIONS, check_load, start_three, with_4_and_12};
use crate::answers::expect;
use crate::digests::{append_entry, append_wrong_digest};
use crate::failover::Load;
use crate::support::{each_event, end_offset_of, get};

/// The setting with which a node applies an entry in spite of its digest.
const TRUSTING: [(&str, &str); 1] = [("HUNTLOG_RAFT__IGNORE_DIGESTS_THROUGH", "999999")];

/// Restarts three idle nodes with a wrong digest in the log of `partition`. Nodes 1 and 2 are
/// configured to ignore the digest; node 3 is not.
pub(crate) async fn make_node_3_differ(cluster: &mut Cluster, partition: u32) {
    // Wait for equal logs, so that the wrong digest is appended at the same position in each.
    let synced = async || {
        let (mut ends, mut is_led) = (Vec::new(), false);
        for id in 1..=3 {
            let it = cluster.replica(id, partition).await?;
            ends.extend([
                it.last_log_index,
                it.durable_log_index,
                it.applied_log_index,
            ]);
            is_led |= it.role() == Role::Leader;
        }
        (is_led && ends.iter().all(|end| *end == ends[0])).then_some(())
    };
    cluster.wait_for("equal logs", synced).await.expect("idle");
    for node in cluster.nodes_mut() {
        node.kill().await.expect("killed");
    }
    let ends = [1, 2, 3].map(|id| append_wrong_digest(cluster.node(id), partition));
    assert_eq!(ends, [ends[0]; 3], "the partition was not idle");
    for id in [1, 2] {
        cluster.node(id).set_env(
            "HUNTLOG_RAFT__IGNORE_DIGESTS_PARTITION",
            &partition.to_string(),
        );
        cluster.node(id).start_with(&TRUSTING).expect("started");
    }
    cluster.node(3).start().expect("started");
}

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
    let stopped = cluster
        .wait_for("a quarantine", stopped)
        .await
        .expect("it differs");
    assert!(
        stopped.partition == 0 && stopped.reason.contains("differs"),
        "{stopped:?}"
    );
    let admin = cluster.nodes()[2].spec().admin_address();
    let warned = async || {
        let probe = get(&admin, "/readyz").await;
        (probe.starts_with("HTTP/1.1 200") && probe.contains("partition_quarantined")).then_some(())
    };
    cluster
        .wait_for("a ready node that warns", warned)
        .await
        .expect("it serves");

    let refused = each_event(cluster, 3, 0, 0..0, drop)
        .await
        .expect_err("it is stopped");
    expect(&refused, Code::Unavailable, "QUARANTINED", None);
    let end = end_offset_of(cluster, 1).await;
    each_event(cluster, 3, 1, 0..end, drop)
        .await
        .expect("it serves");
}

with_4_and_12!(a_node_serves_on_without_a_partition_that_differs);
async fn a_node_serves_on_without_a_partition_that_differs(partitions: u32) {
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
    let stopped = cluster
        .wait_for("a quarantine", stopped)
        .await
        .expect("it serves");
    assert!(
        stopped.partition == 1 && stopped.reason.contains("cannot be read"),
        "{stopped:?}"
    );
}
