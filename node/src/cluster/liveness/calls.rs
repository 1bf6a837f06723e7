//! A follower's test that it can call its leaders (I31).
//!
//! Heartbeats arrive on connections that the leader opens. They say nothing about the other
//! direction, which forwarded writes and linearizable reads need.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;
use huntlog_raft::{NodeId, Peers, RaftTimings};

use crate::cluster::state::ClusterState;
use crate::limits;
use crate::partition::{Partition, test_call};

/// Tests the calls to each leader that this node hears. After two failures in a row, that leader's
/// partitions are not ready here. If this node could be elected, it also tells the leader.
pub(crate) async fn test_calls_to_leaders(cluster: Arc<ClusterState>, timings: RaftTimings) {
    let (own, peers) = (cluster.identity().local().node_id, cluster.peers());
    let heard_leader = |partition: &Partition| {
        let leader = partition.raft().state().leader.filter(|id| *id != own)?;
        let is_heard = partition.raft().has_heard_from(leader, timings.lease());
        // A response can wait behind a transfer.
        (is_heard && !peers.slow_transfers.is_arriving(leader)).then_some(leader)
    };
    let mut rounds = tokio::time::interval(limits::CALL_TEST_INTERVAL);
    rounds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut suspects: Vec<NodeId> = Vec::new();
    loop {
        rounds.tick().await;
        let partitions = cluster.partitions().all();
        let mut leaders: Vec<_> = partitions
            .values()
            .filter_map(|partition| heard_leader(partition))
            .collect();

        // After a failure all members are tested, since the fault may be at this end.
        let mut members = cluster.partitions().members();
        members.retain(|id, _| *id != own && (leaders.contains(id) || !suspects.is_empty()));
        let tests = members.iter().map(async |(id, node)| {
            let limit = timings.quorum_timeout();
            let tested = test_call(peers, Peers::new_channel, *id, node, limit).await;
            Some((*id, tested.err()?))
        });
        let failures: BTreeMap<_, _> = join_all(tests).await.into_iter().flatten().collect();

        // No other leader would help a node that can connect to nobody. It serves while it can forward.
        let reaches_nobody = failures.len() == members.len();
        for (id, node) in &members {
            let forwarding = test_call(peers, Peers::channel, *id, node, timings.lease());
            if reaches_nobody && suspects.contains(id) && forwarding.await.is_ok() {
                suspects.retain(|suspect| suspect != id);
            }
        }

        for partition in partitions.values() {
            let suspect = heard_leader(partition).filter(|id| suspects.contains(id));
            let failure = suspect.and_then(|id| Some((id, failures.get(&id)?.clone())));
            let voters = partition.raft().state().voters();
            let reached = voters.iter().filter(|id| !failures.contains_key(id));
            let has_quorum = 2 * reached.count() > voters.len();
            partition.lead().set_uncallable(failure, has_quorum);
        }
        leaders.retain(|id| failures.contains_key(id));
        suspects = leaders;
    }
}
