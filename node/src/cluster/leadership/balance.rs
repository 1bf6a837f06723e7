//! Leader balancing: each node should lead about the same number of partitions.
//!
//! Every node knows all leaders, from its Raft groups or from their reports. Each computes the same
//! plan, and hands over only its own leaderships. A node receives no leadership until it has been
//! ready for a cool-down period, and a new leader keeps its partition for the same period. So a
//! flapping node causes no storm of transfers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use huntlog_raft::{Ballot, NodeId, PartitionId, Peers};
use tokio::time::Instant;

use super::spread::{Seat, spread_leaders};
use crate::cluster::probe::{probe_member, runs_partition};
use crate::cluster::roster::table::Table;
use crate::cluster::state::ClusterState;
use crate::limits;
use crate::partition::{Partition, election_priority, test_call};

/// Hands leaderships to nodes that lead at least two partitions fewer than this node. A node must
/// have been fit to lead for `cool_down`, and a partition must have had its leader for as long. The
/// node that forms a cluster leads all partitions at first, so `is_new` waives both waits until the
/// leaders are first balanced, or until `cool_down` has passed.
pub(crate) async fn balance_leaders(
    cluster: Arc<ClusterState>,
    cool_down: Duration,
    mut is_new: bool,
) {
    let own = cluster.identity().local().node_id;
    let started = Instant::now();
    let mut elected = BTreeMap::<PartitionId, (Ballot, Instant)>::new();
    loop {
        tokio::time::sleep(limits::BALANCE_INTERVAL).await;
        is_new &= started.elapsed() < cool_down;
        let Some(committed) = cluster.liveness().committed() else {
            continue;
        };
        let table = Table::of(&committed.members);
        let can_lead =
            |id: &NodeId| is_new || *id == own || cluster.liveness().is_fit_for(*id, cool_down);
        let all = cluster.partitions().all();
        if all.len() < cluster.partitions().total() as usize {
            // A plan that omits quarantined partitions would undo the other nodes' moves.
            continue;
        }
        let layout = cluster.partitions().layout();
        let seat = |id: PartitionId, partition: &Partition| {
            let voters = match &table {
                Some(table) => &table.hosts(id) & &cluster.liveness().report_of(id)?.voters,
                None => committed.members.voters.clone(),
            };
            let options = voters.iter().copied().filter(can_lead);
            let seat = Seat {
                leader: partition.leader_id().filter(can_lead)?,
                options: options
                    .map(|node| (node, election_priority(id, &voters, node)))
                    .collect(),
                pool: layout.pool_of(id).map_or(0, |it| it.first),
            };
            Some((id, seat))
        };
        let seats = BTreeMap::from_iter(all.iter().filter_map(|(id, it)| seat(*id, it)));
        if is_new && seats.len() < all.len() {
            continue;
        }
        let moves = spread_leaders(seats);
        is_new &= !moves.is_empty();

        let mut transfers = Vec::new();
        for (id, partition) in all.iter() {
            let state = partition.raft().state();
            let (vote, since) = elected.entry(*id).or_insert((state.vote, Instant::now()));
            if *vote != state.vote {
                (*vote, *since) = (state.vote, Instant::now());
            }
            let is_movable = state.leads() && (is_new || since.elapsed() >= cool_down);
            if let Some(to) = moves
                .get(id)
                .filter(|to| is_movable && can_take(partition, **to))
            {
                transfers.push(hand_over(&cluster, partition, *to, is_new));
            }
        }
        transfers.truncate(limits::TRANSFERS_MAX);
        futures::future::join_all(transfers).await;
    }
}

/// Whether the partition can move to `node` now. A copy in progress keeps its leader, which was chosen
/// for its history.
fn can_take(partition: &Partition, node: NodeId) -> bool {
    let lead = partition.lead();
    partition.serves()
        && !partition.raft().state().members().joint
        && lead.quorum().holds()
        && !lead.sends_copy()
        && lead.is_fit_successor(node)
}

/// Asks `node` whether it can lead. The periodic hellos are too old for that: a node that has
/// just given its partitions away, to stop or to drain, looks like the one that leads fewest.
async fn is_willing(
    cluster: &ClusterState,
    partition: &Partition,
    node: NodeId,
    is_new: bool,
) -> bool {
    let Some(member) = partition.raft().state().node(node).cloned() else {
        return false;
    };
    // Otherwise a node that large packets do not reach would get back what it has given up.
    let limit = 3 * limits::HELLO_TIMEOUT;
    let tested = test_call(cluster.peers(), Peers::new_channel, node, &member, limit);
    if tested.await.is_err() {
        return false;
    }
    let own = cluster.identity().local();
    let response = probe_member(&own, cluster.peers(), node, &member).await;
    response.is_ok_and(|response| {
        partition.lead().note_fitness(&response);
        (is_new || response.fit_to_lead)
            && partition.lead().is_fit_successor(node)
            && runs_partition(&response, partition.id())
    })
}

async fn hand_over(cluster: &ClusterState, partition: &Partition, to: NodeId, is_new: bool) {
    if !is_willing(cluster, partition, to, is_new).await {
        return;
    }
    let id = partition.id().0;
    match partition.lead().transfer(&[to].into()).await {
        Ok(_) => {
            partition.metrics().replica.leaders_balanced.inc();
            tracing::info!(
                partition = id,
                leader = to.0,
                "leadership was handed over to balance the leaders"
            );
        }
        Err(error) => tracing::info!(partition = id, %error, "the leaders are not balanced yet"),
    }
}
