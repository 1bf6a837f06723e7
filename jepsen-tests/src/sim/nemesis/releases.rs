//! Injected upgrades: running mixed releases, opening old directories, and raising the feature level.

use std::time::Duration;

use huntlog_machine::{FIRST_LEVEL, LEVEL_PARTITIONS, LOWEST_SERVED_LEVEL, LevelRange};
use huntlog_storage::Crash;

use super::{Hit, Nemesis};
use crate::sim::clients::Order;
use crate::sim::random::Random;
use crate::sim::world::World;

/// The feature levels that the current release reads.
pub(in crate::sim) const NEW: LevelRange = LevelRange::SUPPORTED;

const PREVIOUS: LevelRange = release(LOWEST_SERVED_LEVEL);

/// Imitates an earlier release, by limiting the current code to its levels. `scripts/upgrade` and the
/// fixtures test the real releases.
const fn release(max: u32) -> LevelRange {
    LevelRange {
        min: FIRST_LEVEL,
        max,
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::sim) enum Upgrade {
    /// From the previous release, node by node and under faults.
    Rolling,
    /// From a level that this release does not serve. The faults begin with the new nodes' start.
    FromOldDirectory { level: u32 },
}

impl Upgrade {
    pub(in crate::sim) fn draw(partitions: u32, random: &mut Random) -> Option<Self> {
        let oldest = match partitions {
            1 => FIRST_LEVEL,
            _ => LEVEL_PARTITIONS,
        };
        // An imitation of level 2 would also serve the level before, and so never raise its log.
        let levels = (oldest..LOWEST_SERVED_LEVEL).filter(|level| *level != 2);
        let level = *random.pick(&Vec::from_iter(levels));
        let old = Self::FromOldDirectory { level };
        *random.pick(&[None, None, Some(Self::Rolling), Some(old)])
    }

    /// Returns the release that forms the cluster.
    pub(in crate::sim) fn release(self) -> LevelRange {
        match self {
            Self::Rolling => PREVIOUS,
            Self::FromOldDirectory { level } => release(level),
        }
    }
}

/// Lets the old release work for a while, and then restarts every node with this one. An operator who
/// restarts one at a time must not make the remaining nodes exit.
pub(in crate::sim) fn leave_old_release(world: &mut World, random: &mut Random) {
    let one_by_one = random.one_in(2);
    let ids = Vec::from_iter(world.nodes.keys().copied());
    for (position, id) in ids.into_iter().enumerate() {
        if position == 0 || one_by_one {
            world.run_until(Duration::from_millis(500 + random.below(3_000)), |_| false);
        }
        world.crash_node(id, *random.pick(&[Crash::Process, Crash::Power]));
        world.nodes.get_mut(&id).expect("listed").next_levels = Some(NEW);
        world.start_node(id);
    }
    world.common().coverage.lock().old_directories += 1;
}

impl Nemesis {
    /// Draws the feature levels that a new node reads.
    pub(super) fn levels_of_newcomer(&mut self, world: &World) -> LevelRange {
        match world.setup.is_mixed() && !self.finalizing && self.random.one_in(2) {
            true => PREVIOUS,
            false => NEW,
        }
    }

    /// Restarts a node with the other release: an upgrade or a downgrade. No node is downgraded
    /// once a `Finalize` fault has been injected.
    pub(super) fn other_release(&mut self, world: &mut World, id: u64) -> Option<Hit> {
        let other = match world.nodes.get(&id)?.levels == NEW {
            false => NEW,
            true if self.finalizing => return None,
            true => PREVIOUS,
        };
        self.swap(world, id, other)
    }

    /// Upgrades one of the remaining old nodes, or tells the operator to finalize the
    /// upgrade, sometimes before the last node is upgraded.
    pub(super) fn finalize(&mut self, world: &mut World) -> Option<Hit> {
        self.finalizing = true;
        // Cancel pending downgrades.
        for node in world.nodes.values_mut() {
            node.next_levels = node.next_levels.map(|_| NEW);
        }
        let old = |id: &&u64| world.nodes[*id].levels != NEW && !world.nodes[*id].retired;
        let left: Vec<u64> = world.nodes.keys().filter(old).copied().collect();
        if !left.is_empty() && !self.random.one_in(4) {
            let id = *self.random.pick(&left);
            return self.swap(world, id, NEW);
        }
        world.operator().order(Order::Finalize);
        Some(Hit::Later(left))
    }

    fn swap(&mut self, world: &mut World, id: u64, to: LevelRange) -> Option<Hit> {
        world.nodes.get_mut(&id)?.next_levels = Some(to);
        if self.random.one_in(2) {
            let hit = self.crash(world, &[id], Crash::Process);
            let (Hit::Now(nodes) | Hit::Later(nodes)) = hit;
            return Some(Hit::Later(nodes));
        }
        // Otherwise the node shuts down gracefully, unless it is down already.
        if let Some(handle) = &world.nodes.get(&id)?.handle {
            handle.stop();
        }
        Some(Hit::Later(vec![id]))
    }
}

/// Restarts every old node with the new release, and tells the operator to finalize the
/// upgrade.
pub(super) fn upgrade_all(world: &mut World) {
    for node in world.nodes.values_mut() {
        if node.next_levels.unwrap_or(node.levels) == NEW {
            continue;
        }
        node.next_levels = Some(NEW);
        if let Some(handle) = &node.handle {
            handle.stop();
        }
    }
    world.operator().order(Order::Finalize);
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn worlds_are_upgraded_from_the_earlier_levels() {
        let upgrades = (1..=400).filter_map(|seed| Upgrade::draw(1, &mut Random::new(seed, 5)));
        let drawn: BTreeSet<u32> = upgrades.map(|it| it.release().max).collect();
        assert!(
            drawn
                .into_iter()
                .eq([FIRST_LEVEL].into_iter().chain(3..NEW.max))
        );
    }
}
