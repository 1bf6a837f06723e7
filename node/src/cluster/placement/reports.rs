//! The leaders' reports of their members, from which a node learns of the partitions that it does
//! not serve. A leader announces each change to all nodes, and hellos repeat the newest reports.

use std::collections::BTreeSet;
use std::sync::Arc;

use huntlog_proto::peer;
use huntlog_raft::{LogId, Members, NodeId, PartitionId, Purpose};
use tokio::task::JoinSet;

use crate::cluster::membership::committed::CommittedMembership;
use crate::cluster::state::ClusterState;
use crate::limits;
use crate::partition::{Elsewhere, Partition};

/// A partition's members, as its leader has reported them. Later reports compare greater.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LeaderReport {
    /// The leader's term and id, and the log index of its newest membership.
    pub position: LogId,
    /// Whether that membership is committed and not joint, and the partition is founded.
    pub(in crate::cluster) settled: bool,
    level: u32,
    /// The voters of the newest membership, and of the newest committed one.
    pub voters: BTreeSet<NodeId>,
    pub(in crate::cluster) learners: BTreeSet<NodeId>,
}

impl LeaderReport {
    /// Returns this node's report, if it leads.
    fn of(partition: &Partition) -> Option<Self> {
        let state = Some(partition.raft().state()).filter(|state| state.leads())?;
        let (newest, committed) = (state.members(), state.committed_members());
        let voters = &newest.voters | &committed.voters;
        Some(Self {
            position: LogId {
                term: state.vote.term,
                node_id: state.vote.node_id,
                index: newest.log_id?.index,
            },
            settled: newest.log_id == committed.log_id && !newest.joint && partition.is_founded(),
            level: partition.level(),
            learners: newest
                .nodes
                .into_keys()
                .filter(|id| !voters.contains(id))
                .collect(),
            voters,
        })
    }

    pub(in crate::cluster) fn leader(&self) -> NodeId {
        self.position.node_id
    }

    pub(in crate::cluster) fn from_proto(
        report: &peer::LeaderReport,
    ) -> Option<(PartitionId, Self)> {
        let position = report
            .position
            .filter(|_| report.partition < huntlog_ids::PARTITIONS_MAX)?;
        let leader = position.leader_id?;
        let ids = |ids: &[u64]| ids.iter().copied().map(NodeId).collect();
        let plain = Self {
            position: LogId {
                term: leader.term,
                node_id: NodeId(leader.node_id),
                index: position.index,
            },
            settled: report.settled,
            level: report.feature_level,
            voters: ids(&report.voter_ids),
            learners: ids(&report.learner_ids),
        };
        Some((PartitionId(report.partition), plain))
    }

    pub(in crate::cluster) fn to_proto(&self, partition: PartitionId) -> peer::LeaderReport {
        let LogId {
            term,
            node_id,
            index,
        } = self.position;
        let leader_id = Some(peer::LeaderId {
            term,
            node_id: node_id.0,
        });
        peer::LeaderReport {
            partition: partition.0,
            position: Some(peer::LogId { leader_id, index }),
            voter_ids: self.voters.iter().map(|id| id.0).collect(),
            learner_ids: self.learners.iter().map(|id| id.0).collect(),
            feature_level: self.level,
            settled: self.settled,
        }
    }
}

impl ClusterState {
    /// Decides whether the replica of `partition` serves: with placement, only if this node votes
    /// in it, by its own log or by a newer report.
    pub fn update_hosting(&self, partition: &Partition) {
        let id = partition.id();
        let Some(cluster) = self
            .liveness()
            .placed_members()
            .filter(|_| id != PartitionId(0))
        else {
            return;
        };
        let (own, report) = (partition.raft().state(), self.liveness().report_of(id));
        let newest = own.members();
        let voters = match &report {
            Some(report) if Some(report.position) >= newest.log_id => report.voters.clone(),
            // A leader whose demotion is not committed yet still has to serve.
            _ => &newest.voters | &own.committed_members().voters,
        };
        let is_dormant = !voters.contains(&partition.raft().node_id());
        let elsewhere = is_dormant.then(|| {
            report
                .map(|it| self.locate(&it, &cluster))
                .unwrap_or_default()
        });
        if partition.set_elsewhere(elsewhere) {
            self.own().health.set_dormant(id, is_dormant);
            tracing::info!(
                partition = id.0,
                is_dormant,
                "a replica has started or stopped serving"
            );
        }
    }

    fn locate(&self, report: &LeaderReport, cluster: &Members) -> Elsewhere {
        let own = self.identity().local().node_id;
        let find = |id: NodeId| Some((id, cluster.nodes.get(&id).filter(|_| id != own)?.bare()));
        let mut voters = [report.leader()]
            .into_iter()
            .chain(report.voters.iter().copied());
        let reader = voters.find(|id| self.liveness().is_answering(*id));
        Elsewhere {
            leader: find(report.leader()),
            reader: find(reader.unwrap_or(report.leader())),
            level: report.level,
        }
    }

    /// Decides for every replica whether it serves, before the node does.
    pub fn restore_hosting(&self) {
        if let Ok(first) = self.partitions().get(PartitionId(0)) {
            let committed = CommittedMembership::of(first.raft().state().committed_members());
            self.liveness().note_membership(committed);
        }
        self.partitions()
            .all()
            .values()
            .for_each(|it| self.update_hosting(it));
    }
}

/// With placement, keeps the state of the replica of `partition` up to date, and announces its
/// members while this node leads it. Returns when Raft stops.
pub async fn follow_hosting(cluster: Arc<ClusterState>, partition: Arc<Partition>) {
    cluster.liveness().until_placed().await;
    let (id, mut group) = (partition.id(), partition.raft().watch());
    let mut news = cluster.liveness().watch_news();
    let mut marks = partition.replica().tail().watch();
    let mut sending = JoinSet::new();
    loop {
        let report = LeaderReport::of(&partition);
        let is_founding = report.is_some() && !partition.is_founded();
        if let Some(report) = report.filter(|it| cluster.liveness().note_report(id, it.clone())) {
            // Dropping the set ends the announcements that this one supersedes.
            sending = JoinSet::new();
            announce(&cluster, &report.to_proto(id), &mut sending);
        }
        cluster.update_hosting(&partition);
        tokio::select! {
            changed = group.changed() => if changed.is_err() { return },
            _ = news.changed() => {}
            _ = marks.changed(), if is_founding => {}
            Some(_) = sending.join_next() => {}
        }
    }
}

/// Sends `report` to every other member once. One that misses it gets it with its next hello.
fn announce(cluster: &ClusterState, report: &peer::LeaderReport, sending: &mut JoinSet<()>) {
    let (peers, own) = (cluster.peers(), cluster.identity().local().node_id);
    for (id, node) in cluster.partitions().members() {
        if id != own
            && let Ok(mut client) = peers.client(id, &node.peer_address, Purpose::Control)
        {
            let request = peer::AnnounceRequest {
                header: Some(peers.header(id, &node)),
                report: Some(report.clone()),
            };
            sending.spawn(async move {
                drop(tokio::time::timeout(limits::HELLO_TIMEOUT, client.announce(request)).await);
            });
        }
    }
}
