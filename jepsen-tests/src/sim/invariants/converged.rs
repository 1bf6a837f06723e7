//! I28: once the faults are over, each partition's replicas are those of the table, on live nodes
//! and in as many zones as there can be, and the nodes' shares are even.

use std::collections::{BTreeMap, BTreeSet};

use huntlog_client::proto::GetPlacementResponse;
use huntlog_ids::{Layout, PartitionId};

use super::REPLICAS;

/// A live member, by the simulation's own knowledge and by the node's status.
#[derive(Debug, Clone)]
pub(in crate::sim) struct Standing {
    pub(in crate::sim) zone: String,
    /// The partitions that its status lists.
    pub(in crate::sim) serves: BTreeSet<u32>,
}

/// Checks the placement that partition 0's leader reports. The error says what is still missing.
pub(in crate::sim) fn converged(
    placement: &GetPlacementResponse,
    layout: &Layout,
    live: &BTreeMap<u64, Standing>,
) -> Result<(), String> {
    if placement.partitions.len() != layout.total() as usize {
        return Err(format!(
            "there are {} partitions",
            placement.partitions.len()
        ));
    }
    for node in &placement.nodes {
        if node.leaving || (node.silent_for.is_some() && live.contains_key(&node.node_id)) {
            return Err(format!("a node is leaving or silent: {node:?}"));
        }
    }

    // Each partition.
    let zones = BTreeSet::from_iter(live.values().map(|node| &node.zone));
    for it in &placement.partitions {
        let hosts = Vec::from_iter(it.voter_ids.iter().filter_map(|id| live.get(id)));
        if it.voter_ids != it.target_ids
            || it.voter_ids.len() != REPLICAS
            || hosts.len() != REPLICAS
        {
            return Err(format!("a partition is not in place: {it:?}"));
        }
        if BTreeSet::from_iter(hosts.iter().map(|node| &node.zone)).len()
            < zones.len().min(REPLICAS)
        {
            return Err(format!("a partition is in too few zones: {it:?}"));
        }
    }

    // Each node. Zones come before even shares, so only nodes of one zone are compared.
    let own = |id: u64| {
        let partitions = placement.partitions.iter();
        partitions
            .filter(move |it| it.voter_ids.contains(&id))
            .map(|it| it.partition)
    };
    for (id, node) in live {
        if node.serves != own(*id).chain([0]).collect() {
            return Err(format!(
                "node {id} serves the partitions {:?} (I29)",
                node.serves
            ));
        }
        for pool in layout.pools.iter().map(Some).chain([None]) {
            let share = |id| {
                own(id)
                    .filter(|it| layout.pool_of(PartitionId(*it)) == pool)
                    .count()
            };
            let mut peers = live.iter().filter(|(_, other)| other.zone == node.zone);
            if let Some((other, _)) = peers.find(|(other, _)| share(**other) + 1 < share(*id)) {
                return Err(format!("node {id} has two replicas more than node {other}"));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use huntlog_client::proto::PartitionPlacement;

    use super::*;

    /// Judges these voters on live nodes from 1 on, each with one letter of `zones`.
    fn judge(zones: &str, voters: &[[u64; 3]]) -> Result<(), String> {
        let partitions = (0..)
            .zip(voters)
            .map(|(partition, ids)| PartitionPlacement {
                partition,
                target_ids: ids.to_vec(),
                voter_ids: ids.to_vec(),
                ..PartitionPlacement::default()
            });
        let placement = GetPlacementResponse {
            partitions: partitions.collect(),
            ..GetPlacementResponse::default()
        };
        let live = (1..).zip(zones.chars()).map(|(id, zone)| {
            let own = (0..)
                .zip(voters)
                .filter(|(at, ids)| *at == 0 || ids.contains(&id));
            let serves = own.map(|(at, _)| at).collect();
            (
                id,
                Standing {
                    zone: zone.into(),
                    serves,
                },
            )
        });
        converged(&placement, &Layout::new(2), &live.collect())
    }

    #[test]
    fn a_dead_voter_an_unused_zone_and_uneven_shares_are_seen() {
        assert_eq!(judge("aaaa", &[[1, 2, 3], [2, 3, 4]]), Ok(()));
        assert_eq!(judge("aabc", &[[1, 3, 4], [2, 3, 4]]), Ok(()));
        let fault = |zones, voters| judge(zones, voters).expect_err("a fault");
        assert!(fault("aaa", &[[1, 2, 3], [2, 3, 4]]).contains("not in place"));
        assert!(fault("aabc", &[[1, 2, 3], [2, 3, 4]]).contains("too few zones"));
        assert!(fault("aaaa", &[[1, 2, 3], [1, 2, 3]]).contains("two replicas more"));
    }
}
