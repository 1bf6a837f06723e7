//! Injected upgrades: running mixed releases, and raising the feature level.

use huntlog_machine::{FIRST_LEVEL, LATEST_LEVEL, LevelRange};
use huntlog_storage::Crash;

use super::{Hit, Nemesis};
use crate::sim::clients::Order;
use crate::sim::random::Random;
use crate::sim::world::World;

/// The feature levels that the current release reads.
pub(in crate::sim) const NEW: LevelRange = LevelRange::SUPPORTED;

/// Picks an earlier release at random and returns its feature levels. The simulation
/// imitates it by limiting the current code to those levels. `scripts/upgrade` tests the
/// real releases.
pub(in crate::sim) fn earlier_release(random: &mut Random) -> LevelRange {
    let earlier: Vec<u32> = (FIRST_LEVEL..LATEST_LEVEL).collect();
    LevelRange {
        min: FIRST_LEVEL,
        max: *random.pick(&earlier),
    }
}

impl Nemesis {
    /// Makes healing complete the upgrade, in a world that has one.
    pub(in crate::sim) fn insist_on_upgrade(&mut self, world: &World) {
        self.ends_upgraded = world.setup.upgraded_from.is_some();
    }

    /// Draws the feature levels that a new node reads.
    pub(super) fn levels_of_newcomer(&mut self, world: &World) -> LevelRange {
        let earlier = world.setup.upgraded_from;
        let earlier = earlier.filter(|_| !self.finalizing && self.random.one_in(2));
        earlier.unwrap_or(NEW)
    }

    /// Restarts a node with the other release: an upgrade or a downgrade. No node is downgraded
    /// once a `Finalize` fault has been injected.
    pub(super) fn other_release(&mut self, world: &mut World, id: u64) -> Option<Hit> {
        let other = match world.nodes.get(&id)?.levels == NEW {
            false => NEW,
            true if self.finalizing => return None,
            true => world.setup.upgraded_from?,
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
    fn worlds_are_upgraded_from_every_earlier_level() {
        let highest = |seed| earlier_release(&mut Random::new(seed, 5)).max;
        let drawn: BTreeSet<u32> = (1..=100).map(highest).collect();
        assert!(drawn.into_iter().eq(FIRST_LEVEL..LATEST_LEVEL));
    }
}
