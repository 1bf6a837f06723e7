//! Leader balancing: each node should lead about the same number of partitions.
//!
//! Every node knows all leaders, from its groups or from their reports. Each computes the same plan,
//! and hands over only its own leaderships. A node receives no leadership until it has been ready
//! for a cool-down period, and a new leader keeps its partition for the same period. So a flapping
//! node causes no storm of transfers.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use huntlog_raft::{Ballot, NodeId, PartitionId};
use tokio::time::Instant;

use super::spread::{Seat, spread_leaders};
use crate::cluster::placement::table::Table;
use crate::cluster::probe::{probe_member, runs_partition};
use crate::cluster::state::ClusterState;
use crate::limits;
use crate::partition::{Partition, election_priority};

/// Hands leaderships to nodes that lead at least two partitions fewer than this node. A node must
/// have been fit to lead for `cool_down`, and a partition must have had its leader for as long. The
/// node that forms a cluster leads all partitions at first, so `is_new` waives both waits until the
/// leaders are first balanced, or until `cool_down` has passed.
pub async fn balance_leaders(cluster: Arc<ClusterState>, cool_down: Duration, mut is_new: bool) {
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
        let voters = match &table {
            Some(table) => table.rows.keys().copied().collect(),
            None => committed.members.voters,
        };
        let can_lead =
            |id: &&NodeId| is_new || **id == own || cluster.liveness().is_fit_for(**id, cool_down);
        let mut counts: BTreeMap<_, _> =
            voters.iter().filter(can_lead).map(|id| (*id, 0)).collect();

        // Count the leaders, and find the partitions that this node could give away.
        let all = cluster.partitions().all();
        if all.len() < cluster.partitions().total() as usize {
            // A plan that omits quarantined partitions would undo the other nodes' moves.
            continue;
        }
        let mut movable = Vec::new();
        for (id, partition) in all.iter() {
            let state = partition.raft().state();
            if let Some(count) = partition
                .leader_id()
                .and_then(|leader| counts.get_mut(&leader))
            {
                *count += 1;
            }
            let (vote, since) = elected.entry(*id).or_insert((state.vote, Instant::now()));
            if *vote != state.vote {
                (*vote, *since) = (state.vote, Instant::now());
            }
            if state.leads() && (is_new || since.elapsed() >= cool_down) {
                movable.push(partition);
            }
        }
        let all_are_led = counts.values().sum::<usize>() == all.len();
        if is_new && !all_are_led {
            continue;
        }
        let layout = cluster.partitions().layout();
        if table.is_some() || !layout.pools.is_empty() {
            let seats = all.values().filter_map(|partition| {
                let leader = partition.leader_id().filter(|id| counts.contains_key(id))?;
                let mut options = match &table {
                    Some(table) => {
                        &table.hosts(partition.id())
                            & &cluster.liveness().report_of(partition.id())?.voters
                    }
                    None => voters.clone(),
                };
                options.retain(|id| counts.contains_key(id));
                let pool = layout.pool_of(partition.id()).map_or(0, |it| it.first);
                Some((
                    partition.id(),
                    Seat {
                        leader,
                        options,
                        pool,
                    },
                ))
            });
            let wanted = spread_leaders(seats.collect());
            let transfers = movable.iter().filter_map(|partition| {
                let to = *wanted.get(&partition.id())?;
                (to != own && can_take(partition, to))
                    .then(|| hand_over(&cluster, partition, to, is_new))
            });
            futures::future::join_all(Vec::from_iter(transfers.take(limits::TRANSFERS_MAX))).await;
            continue;
        }
        let moves = plan_moves(counts);
        is_new &= !moves.is_empty();

        // Give each node the partitions for which it is earliest in the election order.
        let transfers = moves
            .into_iter()
            .filter(|(from, _)| *from == own)
            .filter_map(|(_, to)| {
                let fitting = movable
                    .iter()
                    .enumerate()
                    .filter(|(_, partition)| can_take(partition, to));
                let (position, _) = fitting.min_by_key(|(_, partition)| {
                    let turn = |node| election_priority(partition.id(), &voters, node);
                    (turn(to), Reverse(turn(own)))
                })?;
                Some(hand_over(&cluster, movable.remove(position), to, is_new))
            });
        let transfers: Vec<_> = transfers.take(limits::TRANSFERS_MAX).collect();
        futures::future::join_all(transfers).await;
    }
}

/// Whether `node` could be elected at once. A transfer deposes the leader even if `node` is not
/// elected.
fn can_take(partition: &Partition, node: NodeId) -> bool {
    let (lead, members) = (partition.lead(), partition.raft().state().members());
    partition.is_founded()
        && !members.joint
        && members.voters.contains(&node)
        && lead.quorum().holds()
        && lead.keeps_up(node)
        && !lead.drained_nodes().contains(&node)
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
    let own = cluster.identity().local();
    let answer = probe_member(&own, cluster.peers(), node, &member).await;
    answer.is_ok_and(|answer| {
        (is_new || answer.fit_to_lead)
            && !answer.draining
            && runs_partition(&answer, partition.id())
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

/// Returns the fewest moves (from, to) after which no two `counts` differ by more than one.
fn plan_moves(mut counts: BTreeMap<NodeId, usize>) -> Vec<(NodeId, NodeId)> {
    let next_move = || {
        let (&from, &most) = counts.iter().max_by_key(|(_, count)| **count)?;
        let (&to, &fewest) = counts.iter().min_by_key(|(_, count)| **count)?;
        (most > fewest + 1).then(|| {
            counts.extend([(from, most - 1), (to, fewest + 1)]);
            (from, to)
        })
    };
    std::iter::from_fn(next_move).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leaders_are_evened_by_the_fewest_moves() {
        let moves = |counts: &[usize]| -> Vec<_> {
            let plan = plan_moves((1..).map(NodeId).zip(counts.iter().copied()).collect());
            plan.into_iter().map(|(from, to)| (from.0, to.0)).collect()
        };
        assert_eq!(moves(&[2, 1, 1]), []);
        assert_eq!(moves(&[4, 0, 0]), [(1, 2), (1, 3)]);
        assert_eq!(moves(&[6, 6, 0]), [(2, 3), (1, 3), (2, 3), (1, 3)]);
        assert_eq!(moves(&[64, 0, 0]).len(), 42);
    }
}
