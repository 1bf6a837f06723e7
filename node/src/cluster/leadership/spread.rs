//! The even spread of leaders over the nodes. This module is pure.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use huntlog_raft::{NodeId, PartitionId};

/// The leadership of one partition.
pub(super) struct Seat {
    pub leader: NodeId,
    /// The nodes that could lead, each with its place in the election order.
    pub options: BTreeMap<NodeId, usize>,
    /// A number that the partitions of one pool share.
    pub pool: u32,
}

type Seats = BTreeMap<PartitionId, Seat>;

/// Returns the new leaders that even out the nodes' counts, and as far as that allows also their
/// counts within each pool.
pub(super) fn spread_leaders(mut seats: Seats) -> BTreeMap<PartitionId, NodeId> {
    let before = Vec::from_iter(seats.values().map(|seat| seat.leader));
    while let Some(transfers) = next_transfers(&seats) {
        for (partition, to) in transfers {
            seats.entry(partition).and_modify(|seat| seat.leader = to);
        }
    }
    let changed = seats.into_iter().zip(before);
    changed
        .filter_map(|((id, seat), old)| (seat.leader != old).then_some((id, seat.leader)))
        .collect()
}

fn next_transfers(seats: &Seats) -> Option<Vec<(PartitionId, NodeId)>> {
    let mut counts = BTreeMap::<(NodeId, Option<u32>), isize>::new();
    for seat in seats.values() {
        for pool in [None, Some(seat.pool)] {
            *counts.entry((seat.leader, pool)).or_default() += 1;
        }
    }
    let count = |node, pool| counts.get(&(node, pool)).copied().unwrap_or(0);
    let gap = |from, to, pool| count(from, pool) - count(to, pool);
    // Every possible transfer, with the gap that it narrows in its pool; the widest first. Among
    // equals, a node gets the partitions for which it is earliest in the election order.
    let edges = seats.iter().flat_map(|(id, seat)| {
        let edge = move |(to, turn): (&NodeId, &usize)| {
            let own_turn = Reverse(seat.options.get(&seat.leader));
            (
                (
                    Reverse(gap(seat.leader, *to, Some(seat.pool))),
                    *turn,
                    own_turn,
                ),
                *id,
                seat.leader,
                *to,
            )
        };
        seat.options.iter().map(edge)
    });
    let edges = BTreeSet::from_iter(edges);

    // The busiest node may share no partition with an idle one, so search for a chain.
    let sources = BTreeSet::from_iter(
        seats
            .values()
            .map(|it| (Reverse(count(it.leader, None)), it.leader)),
    );
    for (_, source) in sources {
        let mut seen = BTreeSet::from([source]);
        let mut queue = VecDeque::from([(source, Vec::new())]);
        while let Some((node, chain)) = queue.pop_front() {
            if gap(source, node, None) > 1 {
                return Some(chain);
            }
            for (_, id, _, to) in edges
                .iter()
                .filter(|(_, _, from, to)| *from == node && seen.insert(*to))
            {
                queue.push_back((*to, [&chain[..], &[(*id, *to)]].concat()));
            }
        }
    }
    let (_, id, _, to) = edges
        .iter()
        .find(|((in_pool, ..), _, from, to)| in_pool.0 > 1 && gap(*from, *to, None) > 0)?;
    Some(vec![(*id, *to)])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Spreads seats that are given as pool, leader, and the other option.
    fn spread(seats: &[(u32, u64, u64)]) -> Vec<u64> {
        let seat = |(id, &(pool, leader, other))| {
            let options = [(NodeId(leader), 0), (NodeId(other), 1)].into();
            (
                PartitionId(id),
                Seat {
                    leader: NodeId(leader),
                    options,
                    pool,
                },
            )
        };
        let moves = spread_leaders((0..).zip(seats).map(seat).collect());
        let leader = |(id, seat): (u32, &(u32, u64, u64))| {
            moves.get(&PartitionId(id)).map_or(seat.1, |to| to.0)
        };
        (0..).zip(seats).map(leader).collect()
    }

    #[test]
    fn the_founder_hands_each_partition_to_the_first_in_its_election_order() {
        let voters = BTreeSet::from([1, 2, 3].map(NodeId));
        let seat = |id| {
            let turn = |node: &NodeId| {
                (
                    *node,
                    crate::partition::election_priority(id, &voters, *node),
                )
            };
            let options = voters.iter().map(turn).collect();
            (
                id,
                Seat {
                    leader: NodeId(1),
                    options,
                    pool: 0,
                },
            )
        };
        let moves = spread_leaders((0..64).map(PartitionId).map(seat).collect());
        assert_eq!(moves.len(), 42);
        assert!(moves.iter().all(|(id, to)| u64::from(id.0 % 3 + 1) == to.0));
    }

    #[test]
    fn a_leadership_passes_along_a_chain_of_nodes() {
        assert_eq!(spread(&[(0, 1, 2), (0, 1, 2), (0, 2, 3)]), [2, 1, 3]);
    }

    #[test]
    fn the_leaders_of_a_pool_spread_if_the_counts_stay_even() {
        assert_eq!(spread(&[(0, 2, 1), (1, 1, 2), (1, 1, 2)]), [2, 2, 1]);
        assert_eq!(spread(&[(0, 2, 1), (1, 1, 2)]), [2, 1]);
    }
}
