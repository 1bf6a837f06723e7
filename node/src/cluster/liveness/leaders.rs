//! The leaders' reports of their members, from which a node learns of the partitions that it does
//! not serve. A leader announces each change to all nodes, and hellos repeat the newest reports.

use std::collections::BTreeSet;

use huntlog_proto::peer;
use huntlog_raft::{LogId, NodeId, PartitionId, Purpose};
use tokio::task::JoinSet;

use crate::cluster::state::ClusterState;
use crate::limits;
use crate::partition::Partition;

/// A partition's members, as its leader has reported them. Later reports compare greater.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LeaderReport {
    /// The leader's term and id, and the log index of its newest membership.
    pub position: LogId,
    /// Whether that membership is committed and not joint, and the partition serves.
    pub(in crate::cluster) settled: bool,
    pub(in crate::cluster) level: u32,
    /// The voters of the newest membership, and of the newest committed one.
    pub voters: BTreeSet<NodeId>,
    pub(in crate::cluster) learners: BTreeSet<NodeId>,
}

impl LeaderReport {
    /// Returns this node's report, if it leads.
    pub(in crate::cluster) fn of(partition: &Partition) -> Option<Self> {
        let state = Some(partition.raft().state()).filter(|state| state.leads())?;
        let (newest, committed) = (state.members(), state.committed_members());
        let voters = &newest.voters | &committed.voters;
        Some(Self {
            position: LogId {
                term: state.vote.term,
                node_id: state.vote.node_id,
                index: newest.log_id?.index,
            },
            settled: newest.log_id == committed.log_id && !newest.joint && partition.serves(),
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

/// Sends `report` to every other member once. One that misses it gets it with its next hello.
pub(in crate::cluster) fn announce(
    cluster: &ClusterState,
    report: &peer::LeaderReport,
    sending: &mut JoinSet<()>,
) {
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
