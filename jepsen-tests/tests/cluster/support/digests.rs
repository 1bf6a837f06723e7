//! Writes entries into the logs of stopped nodes, to make their states differ.

use bytes::Bytes;
use huntlog_client::proto::Role;
use huntlog_jepsen::{Cluster, NodeProcess};
use huntlog_machine::{Digest, DigestCheck, EntryBuilder, LATEST_LEVEL};
use huntlog_storage::{LogEntry, LogId, Options, PartitionId, Storage};

use super::until;

/// The setting with which a node applies an entry in spite of its digest.
pub(crate) const TRUSTING: [(&str, &str); 1] = [("HUNTLOG_RAFT__IGNORE_DIGESTS_THROUGH", "999999")];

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
    until(cluster, "equal logs", synced).await;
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
