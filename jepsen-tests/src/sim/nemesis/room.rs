//! Faults that leave machines short of memory or of disk space.

use std::ops::Range;
use std::time::Duration;

use super::{Hit, Nemesis, Scene, Undo};
use crate::sim::faults::Fault;
use crate::sim::scarcity::{FULL_LEVELS, Resource, Scarcity};
use crate::sim::world::World;

/// The duration of a shortage. A long one outlasts the interval at which a leader offers snapshots.
const LASTS: Range<Duration> = Duration::from_millis(500)..Duration::from_secs(9);

impl Nemesis {
    /// Fills one machine, a majority, or all of them.
    pub(super) fn fill(&mut self, world: &World, fault: Fault, scene: &Scene) -> Option<Hit> {
        let resource = Resource::of(fault)?;
        let mut nodes = scene.ids.clone();
        self.shuffle(&mut nodes);
        match self.random.below(4) {
            0 => {}
            1 => nodes.truncate(scene.ids.len() / 2 + 1),
            _ => nodes = vec![self.leader_or_someone(scene)],
        }
        nodes.retain(|id| !world.common().shortages.lock().is_short(*id, resource));
        nodes.first()?;

        let scarcity = Scarcity::draw(resource, &FULL_LEVELS, &mut self.random);
        for id in &nodes {
            world.take_room(*id, scarcity);
        }
        let until = world.now + self.random.within(&LASTS);
        self.at(until, fault, nodes.clone(), Undo::MakeRoom(resource));
        Some(Hit::Now(nodes))
    }
}
