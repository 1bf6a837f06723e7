//! The measurement of this node's disk, and of each replica's share of it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use huntlog_proto::peer;
use huntlog_raft::PartitionId;
use huntlog_raft::blocking::spawn_blocking;
use huntlog_storage::PartitionLog;
use tonic::Status;

use crate::cluster::state::ClusterState;
use crate::limits;

/// The size of a partition's history. Partitions share the segments, so it comes from the index.
#[derive(Default)]
struct Meter {
    /// The end and the size of each run of measured entries, so that deleted ones can be subtracted.
    chunks: VecDeque<(u64, u64)>,
}

impl Meter {
    /// Measures the new entries, and returns the size of all; `None` while a long log takes more calls.
    fn measure(&mut self, log: &PartitionLog) -> Option<u64> {
        let (start, end) = (log.history_start(), log.last().map_or(0, |id| id.index + 1));
        self.chunks.retain(|(end, _)| *end > start);
        for _ in 0..limits::MEASURE_CHUNKS_MAX {
            let next = self.chunks.back().map_or(start, |(end, _)| *end);
            let (count, bytes) = match next < end {
                true => log.measure(next..end, limits::MEASURE_CHUNK_BYTES)?,
                false => (0, 0),
            };
            if count == 0 {
                return Some(self.chunks.iter().map(|(_, bytes)| bytes).sum());
            }
            let is_small = |last: &mut (u64, u64)| last.1 < limits::MEASURE_CHUNK_BYTES as u64;
            let merged = self.chunks.pop_back_if(is_small).map_or(0, |last| last.1);
            self.chunks.push_back((next + count, merged + bytes));
        }
        None
    }
}

/// With placement, measures the disk for this node's hellos, once for each round of them.
pub(crate) async fn measure_disk(cluster: Arc<ClusterState>) {
    cluster.liveness().until_placed().await;
    let mut meters = BTreeMap::new();
    loop {
        let node = cluster.clone();
        let measured = spawn_blocking(move || {
            let report = node.measure(&mut meters);
            *node.own().disk.lock() = report;
            meters
        });
        meters = measured.await.unwrap_or_default();
        tokio::time::sleep(limits::CLOCK_EXCHANGE_INTERVAL).await;
    }
}

impl ClusterState {
    fn measure(&self, meters: &mut BTreeMap<PartitionId, Meter>) -> Option<peer::DiskReport> {
        let (storage, all) = (&self.own().storage, self.partitions().all());
        let replicas = Vec::from_iter(all.iter().filter_map(|(id, partition)| {
            let (is_dormant, snapshot) = (partition.is_dormant(), storage.snapshots().newest(*id));
            Some(peer::StoredReplica {
                partition: id.0,
                log_bytes: meters
                    .entry(*id)
                    .or_default()
                    .measure(partition.replica().log())?,
                snapshot_bytes: snapshot.map_or(0, |it| it.size_bytes),
                is_dormant,
            })
        }));
        let dormant = replicas.iter().filter(|it| it.is_dormant);
        let dormant = dormant.map(|it| it.log_bytes + it.snapshot_bytes);
        self.own().metrics.node.dormant_bytes.set(dormant.sum());
        Some(peer::DiskReport {
            free_bytes: storage.disk_space().ok()?.free_bytes,
            replicas,
        })
    }

    /// Refuses a part of a copy of `partition` while the disk is nearly full (I35). The planner ends
    /// such a move too, but it may be slower than the copy, or have no quorum.
    pub(crate) fn check_room_for_copy(&self, partition: PartitionId) -> Result<(), Status> {
        let free_bytes = self.own().disk.lock().as_ref().map(|it| it.free_bytes);
        let is_full = free_bytes.is_some_and(|it| it < limits::DISK_SPARE_BYTES_MIN);
        match is_full && self.partition(partition)?.is_dormant() && !planted!(CopyIgnoresRoom) {
            true => Err(Status::aborted("this node's disk has no room for a copy")),
            false => Ok(()),
        }
    }
}
