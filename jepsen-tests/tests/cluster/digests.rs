//! I7: a node stops when its state differs from a digest in the log, and names the log
//! index.

use bytes::Bytes;
use huntlog_jepsen::{Cluster, NodeProcess};
use huntlog_machine::{Digest, DigestCheck, EntryBuilder, LATEST_LEVEL};
use huntlog_storage::{LogEntry, LogId, Options, PartitionId, Storage};

use crate::failover::Load;
use crate::support::ended;

/// Appends an entry with a wrong digest to a stopped node's log, as a leader with a different
/// state would. Returns the entry before it, which the digest is about.
pub(crate) fn append_wrong_digest(node: &NodeProcess, partition: u32) -> LogId {
    append_entry(node, partition, |last| {
        let check = DigestCheck {
            index: last.index,
            digest: Digest([7; 16]),
        };
        EntryBuilder::new(0, Some(check)).finish()
    })
}

/// Appends an entry to a stopped node's log, and returns the id of the preceding entry. `payload`
/// receives the same id.
pub(crate) fn append_entry(
    node: &NodeProcess,
    partition: u32,
    payload: impl Fn(LogId) -> Bytes,
) -> LogId {
    let data_dir = node.spec().data_dir();
    let options = Options {
        data_version_max: LATEST_LEVEL,
        ..Options::default()
    };
    let (storage, _) = Storage::open(&data_dir, options).expect("it is closed");
    let log = storage.partition(PartitionId(partition));
    let last = log.last().expect("it is not empty");
    let entry = LogEntry {
        id: LogId {
            index: last.index + 1,
            ..last
        },
        payload: payload(last),
    };
    log.append(vec![entry], Box::new(|_| {}));
    log.wait_durable(last.index + 1).expect("the disk works");
    drop(log);
    storage.close().expect("the disk works");
    last
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_differs_from_the_leader_s_digest_ends() {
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
    assert!(log.contains(&told), "{log}");
}
