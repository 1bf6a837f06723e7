//! Whether each of this node's replicas serves, and whether its state stays in memory.

use std::sync::Arc;

use huntlog_raft::{Members, NodeId, PartitionId};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::cluster::liveness::{LeaderReport, announce};
use crate::cluster::roster::committed::CommittedMembership;
use crate::cluster::state::ClusterState;
use crate::limits;
use crate::partition::{Elsewhere, Partition};

impl ClusterState {
    /// Returns whether this node votes in `partition`, by its own log or by a newer report.
    fn votes_in(&self, partition: &Partition) -> bool {
        let own = partition.raft().state();
        let newest = own.members();
        let voters = match self.liveness().report_of(partition.id()) {
            Some(report) if Some(report.position) >= newest.log_id => report.voters,
            // A leader whose demotion is not committed yet still has to serve.
            _ => &newest.voters | &own.committed_members().voters,
        };
        voters.contains(&partition.raft().node_id())
    }

    /// Decides whether the replica of `partition` serves: with placement, only if this node votes
    /// in it, and has loaded it.
    fn update_hosting(&self, partition: &Partition) {
        let id = partition.id();
        let Some(cluster) = self
            .liveness()
            .placed_members()
            .filter(|_| id != PartitionId(0))
        else {
            return;
        };
        let is_dormant = !self.votes_in(partition) || !partition.raft().loader().is_loaded();
        if partition.set_elsewhere(is_dormant.then(|| self.locate(id, &cluster))) {
            self.own().health.set_dormant(id, is_dormant);
            tracing::info!(
                partition = id.0,
                is_dormant,
                "a replica has started or stopped serving"
            );
        }
    }

    fn locate(&self, partition: PartitionId, cluster: &Members) -> Elsewhere {
        let (own, liveness) = (self.identity().local().node_id, self.liveness());
        let find = |id: NodeId| Some((id, cluster.nodes.get(&id).filter(|_| id != own)?.bare()));
        let Some(report) = liveness.report_of(partition) else {
            // No leader has been elected since the start, but a survivor can serve stale reads.
            let mut nodes = cluster.nodes.keys();
            let reader = nodes.find(|id| **id != own && liveness.serves(**id, partition));
            return Elsewhere {
                reader: reader.and_then(|id| find(*id)),
                ..Elsewhere::default()
            };
        };
        let mut voters = [report.leader()]
            .into_iter()
            .chain(report.voters.iter().copied());
        let reader = voters.find(|id| *id != own && liveness.is_responding(*id));
        Elsewhere {
            leader: find(report.leader()),
            reader: find(reader.unwrap_or(report.leader())),
            level: report.level,
        }
    }

    /// Decides for the replicas from `first` on, which have just started, whether they serve.
    pub(crate) fn restore_hosting(&self, first: PartitionId) {
        if let Ok(first) = self.partitions().get(PartitionId(0)) {
            let committed = CommittedMembership::of(first.raft().state().committed_members());
            self.liveness().note_membership(committed);
        }
        for (id, partition) in self.partitions().all().range(first..) {
            self.update_hosting(partition);
            (self.own().health).set_dormant(*id, partition.is_dormant());
        }
    }

    /// Returns whether the table gives this node `partition`. Every member keeps partition 0.
    fn is_host(&self, partition: &Partition) -> bool {
        let members = self.liveness().placed_members();
        members.is_none_or(|it| it.keeps(partition.raft().node_id(), partition.id()))
    }
}

/// With placement, keeps the state of the replica of `partition` up to date, and announces its
/// members while this node leads it. Returns when Raft stops.
pub(crate) async fn follow_hosting(cluster: Arc<ClusterState>, partition: Arc<Partition>) {
    cluster.liveness().until_placed().await;
    let (id, mut raft) = (partition.id(), partition.raft().watch());
    // There is news at least once a second, which also drives the timers here.
    let mut news = cluster.liveness().watch_news();
    let mut marks = partition.replica().tail().watch();
    let (mut sending, mut saving) = (JoinSet::new(), JoinSet::new());
    let (started, mut needed_at) = (Instant::now(), Instant::now());
    loop {
        let report = LeaderReport::of(&partition);
        let is_founding = report.is_some() && !partition.serves();
        if let Some(report) = report.filter(|it| cluster.liveness().note_report(id, it.clone())) {
            // Dropping the set ends the announcements that this one supersedes.
            sending = JoinSet::new();
            announce(&cluster, &report.to_proto(id), &mut sending);
        }
        let loader = partition.raft().loader();
        if !loader.is_loaded() {
            // A replica's own log may end before its demotion, so give the leader time to report.
            let is_informed = cluster.liveness().report_of(id).is_some()
                || started.elapsed() > limits::DORMANT_REPORT_WAIT;
            if is_informed && cluster.votes_in(&partition) && loader.load().await.is_err() {
                // The partition's supervisor reports the failure, and stops the replica.
                return;
            }
            needed_at = Instant::now();
        } else if !partition.is_dormant() || cluster.is_host(&partition) {
            needed_at = Instant::now();
        } else if needed_at.elapsed() > limits::DORMANT_UNLOAD_AFTER && saving.is_empty() {
            // Only this task lets the replica serve, so it cannot while its state is replaced.
            if !partition.unload().await {
                let partition = partition.clone();
                // The snapshot task reports a failure.
                saving.spawn(async move {
                    drop(
                        partition
                            .take_snapshot(limits::DORMANT_SNAPSHOT_TIMEOUT)
                            .await,
                    )
                });
            }
            needed_at = Instant::now();
        }
        cluster.update_hosting(&partition);
        tokio::select! {
            changed = raft.changed() => if changed.is_err() { return },
            _ = news.changed() => {}
            _ = marks.changed(), if is_founding => {}
            Some(_) = sending.join_next() => {}
            Some(_) = saving.join_next() => {}
        }
    }
}
