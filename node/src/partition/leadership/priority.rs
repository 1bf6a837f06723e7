//! The order in which the voters of a partition take its leadership.

use std::collections::BTreeSet;

use huntlog_raft::{NodeId, PartitionId};

/// Returns the position of `node` in the order of `partition`, from 0; a node that is not among
/// the `voters` comes last.
///
/// The first place rotates with the partition. Among partitions with the same first node, the
/// remaining places rotate too. So if that node fails, its leaderships spread evenly over the
/// survivors. Partition 0 orders the voters by id, as in releases with one partition.
pub(crate) fn election_priority(
    partition: PartitionId,
    voters: &BTreeSet<NodeId>,
    node: NodeId,
) -> usize {
    let (number, count) = (partition.0 as usize, voters.len());
    let mut order: Vec<_> = voters.iter().collect();
    if count > 1 {
        order.rotate_left(number % count);
        order[1..].rotate_left(number / count % (count - 1));
    }
    order.iter().position(|id| **id == node).unwrap_or(count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_survivor_inherits_as_many_leaderships_as_any_other() {
        for count in [2, 3, 5, 7] {
            let voters: BTreeSet<_> = (1..=count).map(|id| NodeId(u64::from(id) * 3)).collect();
            let at = |partition, turn| {
                let found = voters
                    .iter()
                    .find(|id| election_priority(PartitionId(partition), &voters, **id) == turn);
                *found.expect("each turn is taken")
            };
            let partitions = 0..count * (count - 1);
            let pairs: BTreeSet<_> = partitions
                .clone()
                .map(|it| (at(it, 0), at(it, 1)))
                .collect();
            assert_eq!(pairs.len(), partitions.len());
            assert!((0..voters.len()).map(|turn| at(0, turn)).is_sorted());
        }
    }
}
