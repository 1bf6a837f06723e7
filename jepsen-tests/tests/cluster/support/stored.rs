//! Reads the events that each node stores, and compares them with the acknowledged ones.

use std::collections::BTreeMap;
use std::ops::Range;

use huntlog_client::proto::{CommittedEvent, Consistency, ReadRequest, Stale, consistency::Level};
use huntlog_jepsen::Cluster;
use huntlog_jepsen::history::producer_name;
use prost::Message as _;
use tonic::Status;

use super::{Acknowledged, events_at};

/// Waits until the node `id` itself stores all events in `offsets`. Then calls `take`
/// with each event from the start of `offsets` to the end of the log.
pub(crate) async fn each_event(
    cluster: &Cluster,
    id: u64,
    partition: u32,
    offsets: Range<u64>,
    mut take: impl FnMut(CommittedEvent),
) -> Result<(), Status> {
    let client = events_at(cluster, id).await;
    let mut client = client.max_decoding_message_size(16 << 20);
    let request = ReadRequest {
        partition,
        from_offset: offsets.start,
        consistency: Some(Consistency {
            level: Some(Level::Stale(Stale {
                min_offset: offsets.end,
            })),
        }),
        ..ReadRequest::default()
    };
    let mut stream = client.read(request).await?.into_inner();
    while let Some(response) = stream.message().await? {
        response.events.into_iter().for_each(&mut take);
    }
    Ok(())
}

/// Asks the leader of partition 0 for the end of its log.
pub(crate) async fn end_offset(cluster: &Cluster) -> u64 {
    end_offset_of(cluster, 0).await
}

/// Asks the leader of `partition` for the end of its log.
pub(crate) async fn end_offset_of(cluster: &Cluster, partition: u32) -> u64 {
    let leader = cluster.leader_of(partition).await.expect("a leader");
    let status = cluster.replica(leader, partition).await;
    status.expect("the leader answers").end_offset
}

/// Checks the events of every node and partition against the acknowledged batches.
/// `acknowledged` maps the [`producer_name`] and the sequence of each batch to the offsets of
/// its events.
///
/// # Panics
/// When an acknowledged event is missing or at another offset (I2), a batch occurs twice
/// (I3), offsets have gaps (I5), or nodes differ (I7).
pub(crate) async fn check_all_nodes(cluster: &Cluster, acknowledged: &Acknowledged) {
    check_all_nodes_from(cluster, 0, acknowledged).await;
}

/// Does the same as [`check_all_nodes`], for nodes that retain events only from `from_offset`
/// on. `acknowledged` must contain only retained events.
pub(crate) async fn check_all_nodes_from(
    cluster: &Cluster,
    from_offset: u64,
    acknowledged: &Acknowledged,
) {
    let starts = vec![from_offset; cluster.partitions() as usize];
    check_all_nodes_from_each(cluster, &starts, acknowledged).await;
}

/// Does the same as [`check_all_nodes_from`], with an offset for each partition. A node without a
/// replica of a partition forwards the read.
pub(crate) async fn check_all_nodes_from_each(
    cluster: &Cluster,
    starts: &[u64],
    acknowledged: &Acknowledged,
) {
    let mut ranges = Vec::new();
    for (partition, start) in (0..).zip(starts) {
        ranges.push(*start..end_offset_of(cluster, partition).await);
    }
    let mut first: Option<Held> = None;
    for node in cluster.nodes().iter().filter(|node| node.runs()) {
        let id = node.spec().id;
        let held = held_by(cluster, id, &ranges).await;
        for (batch, offsets) in acknowledged {
            assert_eq!(
                held.batches.get(batch),
                Some(offsets),
                "I2/I3: {batch:?} on node {id} is not where it was acknowledged"
            );
        }
        let first = first.get_or_insert_with(|| held.clone());
        assert_eq!(first.events, held.events, "I7: node {id} differs");
        assert!(first.hash == held.hash, "I7: node {id} has other events");
    }
    let (index, digests) = cluster.settled_digests().await.expect("nodes settle");
    assert!(
        digests.windows(2).all(|pair| pair[0] == pair[1]),
        "I7: digests differ at log index {index}"
    );
}

/// A summary of a node's events. The events themselves can be gigabytes.
#[derive(Clone, Default)]
struct Held {
    /// The offsets of each batch's events.
    batches: BTreeMap<(String, u64), Vec<u64>>,
    events: u64,
    hash: u32,
}

/// Reads the events of the node `id`. `ranges` has the offsets of each partition.
async fn held_by(cluster: &Cluster, id: u64, ranges: &[Range<u64>]) -> Held {
    let mut held = Held::default();
    for (partition, offsets) in (0..).zip(ranges) {
        let mut expected = offsets.start;
        let read = each_event(cluster, id, partition, offsets.clone(), |event| {
            assert_eq!(event.offset, expected, "I5: a gap on node {id}");
            expected += 1;
            held.hash = crc32c::crc32c_append(held.hash, &event.encode_to_vec());
            held.events += 1;
            if !event.session.is_empty() {
                held.batches
                    .entry((producer_name(&event.session, partition), event.sequence))
                    .or_default()
                    .push(event.offset);
            }
        });
        read.await
            .unwrap_or_else(|status| panic!("node {id} answers {status:?}"));
    }
    held
}
