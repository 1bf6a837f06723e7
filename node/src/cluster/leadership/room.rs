//! A leader's duties when a node is short of memory or disk: it keeps its reports of the others
//! fresh, hands over to a node with more room, and offers snapshots.

use std::sync::Arc;

use futures::future::join_all;
use huntlog_validation::room::Shortage;

use crate::cluster::state::ClusterState;
use crate::limits;
use crate::partition::Partition;

/// Renews the reports whenever admission asks for that, and hands over the leaderships that a quorum
/// of other nodes has more room for.
pub(crate) async fn lead_with_room(cluster: Arc<ClusterState>) {
    let room = cluster.own().room.clone();
    loop {
        let wanted = room.until_reports_wanted();
        let is_wanted = tokio::time::timeout(limits::ROOM_REVIEW_INTERVAL, wanted).await;
        if is_wanted.is_err() && room.shortages().worst() < Some(Shortage::Full) {
            continue;
        }
        let all = cluster.partitions().all();
        let led = Vec::from_iter(all.values().filter(|it| it.raft().state().leads()));
        if is_wanted.is_err() && led.iter().all(|it| it.roomier_successors().is_none()) {
            continue;
        }

        // Equal nodes fill up together, so an old report would call for a needless transfer.
        room.measure();
        cluster.refresh_room_reports().await;
        for some in led.chunks(limits::TRANSFERS_MAX) {
            join_all(some.iter().map(|partition| hand_over(partition))).await;
        }
        tokio::time::sleep(limits::ROOM_REPORT_INTERVAL_MIN).await;
    }
}

async fn hand_over(partition: &Partition) {
    let successors = partition.roomier_successors();
    let Some(successors) = successors.filter(|_| !planted!(FullLeaderStays)) else {
        return;
    };
    let id = partition.id().0;
    match partition.lead().transfer(&successors).await {
        Ok(leader) => tracing::info!(
            partition = id,
            leader = leader.0,
            "leadership was handed to a node with more room"
        ),
        Err(error) => {
            tracing::info!(partition = id, %error, "no node with more room has taken over yet");
        }
    }
}

/// While this node leads, offers its newest snapshot to the members whose memory is exhausted. They
/// cannot reach a deletion by the log, since the deleted hunt first grows there.
pub(crate) async fn offer_snapshots(partition: Arc<Partition>) {
    let mut rounds = partition.replica().rounds(limits::SNAPSHOT_OFFER_INTERVAL);
    let mut last_index_before = None;
    loop {
        rounds.tick().await;
        let progress = partition.raft().progress();
        // A few entries can hold a whole hunt, so a lag counts by its age.
        let due_index = std::mem::replace(&mut last_index_before, progress.last_log_index);
        for (id, member) in progress.members.unwrap_or_default() {
            let memory = partition.room().shortages_of(id).and_then(|it| it.memory);
            let matched = member.matched.map(|last| last.index);
            if memory < Some(Shortage::Exhausted) || matched >= due_index {
                continue;
            }
            if partition.snapshot_log_index() <= matched || partition.replica().may_have_shrunk() {
                // The node reports a failed snapshot itself, and the next round tries again.
                let _ = partition.take_snapshot(limits::SNAPSHOT_TIMEOUT).await;
            }
            if partition.snapshot_log_index() > matched {
                partition.raft().offer_snapshot(id).await;
            }
        }
    }
}
