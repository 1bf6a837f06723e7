//! I28: once the faults are over, each partition's replicas are those of the table, on live nodes
//! and in as many zones as there can be, and the nodes' shares are even. History and dedicated
//! nodes come before zones and shares.

use std::collections::{BTreeMap, BTreeSet};

use huntlog_client::proto::{GetPlacementResponse, PlacementState};
use huntlog_ids::{Layout, PartitionId};

use super::REPLICAS;

/// A live member, by the simulation's own knowledge and by the node's status.
#[derive(Debug, Clone)]
pub(in crate::sim) struct Standing {
    pub(in crate::sim) zone: String,
    pub(in crate::sim) pool: Option<String>,
    /// The partitions that its status lists.
    pub(in crate::sim) serves: BTreeSet<u32>,
}

/// How the nodes' histories can differ, by the simulation's own knowledge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::sim) enum Histories {
    Whole,
    /// A full follower has caught up by a snapshot, and lacks the earlier events.
    Skipped,
    /// The nodes delete old events, each by its own retention.
    Retained,
}

/// Checks the placement that partition 0's leader reports. The error says what is still missing.
pub(in crate::sim) fn converged(
    placement: &GetPlacementResponse,
    layout: &Layout,
    live: &BTreeMap<u64, Standing>,
    histories: Histories,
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

    for it in &placement.partitions {
        let are_live = it.voter_ids.iter().all(|id| live.contains_key(id));
        if it.voter_ids != it.target_ids || it.voter_ids.len() != REPLICAS || !are_live {
            return Err(format!("a partition is not in place: {it:?}"));
        }
    }
    for (id, node) in live {
        if node.serves != partitions_of(placement, *id).chain([0]).collect() {
            return Err(format!(
                "node {id} serves the partitions {:?} (I29)",
                node.serves
            ));
        }
    }

    let reasons = placement.partitions.iter().map(|it| &it.blocked);
    let reasons = Vec::from_iter(reasons.filter(|it| !it.is_empty()));
    let is_for_history = !reasons.is_empty() && reasons.iter().all(|it| it.contains("history"));
    let has_retention = histories == Histories::Retained;
    // A node that lacks events cannot take the place of one that has them (I34), and the operator is told.
    let is_reported =
        |warning: &String| warning.contains("unevenly") && warning.contains("history");
    let may_be_uneven =
        histories == Histories::Skipped && placement.warnings.iter().any(is_reported);
    match placement.state() {
        // History comes before zones and even shares.
        PlacementState::Done if has_retention => Ok(()),
        PlacementState::Blocked if has_retention && is_for_history => Ok(()),
        PlacementState::Done => {
            dedicated(placement, layout, live)?;
            spread(placement, live)?;
            if may_be_uneven {
                return Ok(());
            }
            even(placement, layout, live)
        }
        state => Err(format!("its state is {state:?}: {reasons:?}")),
    }
}

fn partitions_of(placement: &GetPlacementResponse, id: u64) -> impl Iterator<Item = u32> {
    let partitions = placement.partitions.iter();
    partitions
        .filter(move |it| it.voter_ids.contains(&id))
        .map(|it| it.partition)
}

/// Checks that a dedicated node has all partitions of its pool, and no other one that general nodes
/// could take. No pool has more dedicated nodes than replicas.
fn dedicated(
    placement: &GetPlacementResponse,
    layout: &Layout,
    live: &BTreeMap<u64, Standing>,
) -> Result<(), String> {
    let general = live.values().filter(|node| node.pool.is_none()).count();
    for (id, node) in live.iter().filter(|(_, node)| node.pool.is_some()) {
        for it in &placement.partitions {
            let pool = layout.pool_of(PartitionId(it.partition));
            let is_own = pool.map(|pool| &pool.name) == node.pool.as_ref();
            if it.voter_ids.contains(id) != is_own && (is_own || general >= REPLICAS) {
                return Err(format!("node {id} is dedicated to a pool, but: {it:?}"));
            }
        }
    }
    Ok(())
}

/// Checks the zones of each partition, unless dedicated nodes come before them.
fn spread(placement: &GetPlacementResponse, live: &BTreeMap<u64, Standing>) -> Result<(), String> {
    if live.values().any(|node| node.pool.is_some()) {
        return Ok(());
    }
    let zones = BTreeSet::from_iter(live.values().map(|node| &node.zone));
    for it in &placement.partitions {
        let used = BTreeSet::from_iter(it.voter_ids.iter().map(|id| &live[id].zone));
        if used.len() < zones.len().min(REPLICAS) {
            return Err(format!("a partition is in too few zones: {it:?}"));
        }
    }
    Ok(())
}

/// Checks the general nodes' shares. Zones come first, so only nodes of one zone are compared.
fn even(
    placement: &GetPlacementResponse,
    layout: &Layout,
    live: &BTreeMap<u64, Standing>,
) -> Result<(), String> {
    let general = || live.iter().filter(|(_, node)| node.pool.is_none());
    for (id, node) in general() {
        for pool in layout.pools.iter().map(Some).chain([None]) {
            let share = |id| {
                partitions_of(placement, id)
                    .filter(|it| layout.pool_of(PartitionId(*it)) == pool)
                    .count()
            };
            let mut peers = general().filter(|(_, other)| other.zone == node.zone);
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

    /// Judges these voters on live nodes from 1 on, each with one letter of `zones`. The nodes of
    /// zone `p` are dedicated to a pool.
    fn judge(zones: &str, voters: &[[u64; 3]]) -> Result<(), String> {
        judge_warned(zones, voters, Histories::Whole, &[])
    }

    fn judge_warned(
        zones: &str,
        voters: &[[u64; 3]],
        histories: Histories,
        warnings: &[&str],
    ) -> Result<(), String> {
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
            state: PlacementState::Done.into(),
            warnings: warnings.iter().map(|it| (*it).to_owned()).collect(),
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
                    pool: (zone == 'p').then(|| "pool".to_owned()),
                    serves,
                },
            )
        });
        converged(&placement, &Layout::new(2), &live.collect(), histories)
    }

    #[test]
    fn a_dead_voter_an_unused_zone_and_uneven_shares_are_detected() {
        assert_eq!(judge("aaaa", &[[1, 2, 3], [2, 3, 4]]), Ok(()));
        assert_eq!(judge("aabc", &[[1, 3, 4], [2, 3, 4]]), Ok(()));
        let fault = |zones, voters| judge(zones, voters).expect_err("a fault");
        assert!(fault("aaa", &[[1, 2, 3], [2, 3, 4]]).contains("not in place"));
        assert!(fault("aabc", &[[1, 2, 3], [2, 3, 4]]).contains("too few zones"));
        assert!(fault("aaaa", &[[1, 2, 3], [1, 2, 3]]).contains("two replicas more"));
    }

    #[test]
    fn uneven_shares_need_a_skipped_history_and_a_warning() {
        let warning = "the replicas stay unevenly spread, since the history of node 4 begins later";
        let judge = |histories, warnings: &[&str]| {
            judge_warned("aaaa", &[[1, 2, 3], [1, 2, 3]], histories, warnings)
        };
        assert_eq!(judge(Histories::Skipped, &[warning]), Ok(()));
        assert!(judge(Histories::Skipped, &[]).is_err());
        assert!(judge(Histories::Whole, &[warning]).is_err());
    }

    #[test]
    fn converged_rejects_a_foreign_partition_that_general_nodes_could_take() {
        assert_eq!(judge("aaap", &[[1, 2, 3], [1, 2, 3]]), Ok(()));
        assert_eq!(judge("aap", &[[1, 2, 3], [1, 2, 3]]), Ok(()));
        let fault = judge("aaap", &[[1, 2, 3], [2, 3, 4]]).expect_err("a fault");
        assert!(fault.contains("dedicated"), "{fault}");
    }
}
