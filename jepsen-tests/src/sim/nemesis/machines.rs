//! Faults of machines: of their power, processes, disks and clocks.

use std::time::Duration;

use huntlog_storage::Crash;

use super::{Hit, Nemesis, Scene, Undo};
use crate::sim::faults::Fault;
use crate::sim::world::{ClockFault, World};

impl Nemesis {
    pub(super) fn crash_one(&mut self, world: &mut World, scene: &Scene, crash: Crash) -> Hit {
        let id = self.leader_or_someone(scene);
        self.crash(world, &[id], crash)
    }

    pub(super) fn kill_majority(&mut self, world: &mut World, scene: &Scene) -> Hit {
        let mut mixed = scene.running.clone();
        self.shuffle(&mut mixed);
        mixed.truncate(scene.ids.len() / 2 + 1);
        let crash = self.any_crash();
        self.crash(world, &mixed, crash)
    }

    /// Crashes those of `ids` that are up, and schedules their restart.
    pub(super) fn crash(&mut self, world: &mut World, ids: &[u64], crash: Crash) -> Hit {
        let up = |id: &u64| {
            world
                .nodes
                .get(id)
                .is_some_and(|node| node.process.is_some())
        };
        let hit: Vec<u64> = ids.iter().copied().filter(up).collect();
        for id in &hit {
            world.crash_node(*id, crash);
            let down = self
                .random
                .within(&(Duration::from_millis(50)..Duration::from_secs(4)));
            let back_at = world.now + down;
            if let Some(node) = world.nodes.get_mut(id) {
                node.back_at = Some(back_at);
            }
        }
        Hit::Now(hit)
    }

    /// Stops or crashes a node, and has its disk compacted before it starts again.
    pub(super) fn compact(&mut self, world: &mut World, id: u64) -> Option<Hit> {
        let drops = world.setup.kind.is_placed() && !self.random.one_in(3);
        let node = world.nodes.get_mut(&id)?;
        node.next_compaction = Some(drops);
        if self.random.one_in(2) {
            node.handle.as_ref()?.stop();
        } else {
            let crash = self.any_crash();
            self.crash(world, &[id], crash);
        }
        Some(Hit::Later(vec![id]))
    }

    pub(super) fn torn_write(&mut self, world: &mut World, fault: Fault, ids: &[u64]) -> Hit {
        for id in ids {
            let after = 1 + self.random.below(12);
            world.tear_a_write(*id, fault, after);
        }
        Hit::Later(ids.to_vec())
    }

    pub(super) fn pause(&mut self, world: &mut World, fault: Fault, id: u64) -> Option<Hit> {
        let now = world.now;
        let node = world.nodes.get_mut(&id)?;
        node.process.as_mut()?.pause(now);
        let life = node.life;
        self.later(world, fault, vec![id], Undo::Resume { node: id, life });
        Some(Hit::Now(vec![id]))
    }

    pub(super) fn slow_disk(
        &mut self,
        world: &World,
        fault: Fault,
        id: u64,
        most: Duration,
    ) -> Option<Hit> {
        let number = self.number();
        let disk = &world.nodes.get(&id)?.disk;
        disk.slow_down(number, most / 2..most);
        self.later(world, fault, vec![id], Undo::SpeedUp { number });
        Some(Hit::Now(vec![id]))
    }

    pub(super) fn slow_all_disks(&mut self, world: &World, fault: Fault, scene: &Scene) -> Hit {
        let most = Duration::from_millis(100 + self.random.below(400));
        let (number, nodes) = (self.number(), scene.ids.clone());
        for id in &nodes {
            world.nodes[id].disk.slow_down(number, most / 2..most);
        }
        self.later(world, fault, nodes.clone(), Undo::SpeedUp { number });
        Hit::Now(nodes)
    }

    pub(super) fn failed_sync(&mut self, world: &World, id: u64) -> Option<Hit> {
        let after = self.random.below(20);
        world.nodes.get(&id)?.disk.fail_a_sync(after);
        Some(Hit::Later(vec![id]))
    }

    pub(super) fn clock_jump(
        &mut self,
        world: &mut World,
        fault: Fault,
        scene: &Scene,
    ) -> Option<Hit> {
        let wall_ahead_ms = match self.random.below(3) {
            0 => 3_600_000,
            1 => -3_600_000,
            _ => i64::try_from(self.random.below(20_000)).ok()? - 10_000,
        };
        let id = scene.leader.unwrap_or(scene.someone);
        let wrong = ClockFault {
            wall_ahead_ms,
            drift_ppm: 0,
        };
        self.clock(world, fault, id, wrong)
    }

    pub(super) fn clock_drift(
        &mut self,
        world: &mut World,
        fault: Fault,
        scene: &Scene,
    ) -> Option<Hit> {
        let drift_ppm = i64::try_from(self.random.below(200_000)).ok()? - 100_000;
        // The leader is a good target, because its clock stamps the log.
        let id = self.leader_or_someone(scene);
        let wrong = ClockFault {
            wall_ahead_ms: 0,
            drift_ppm,
        };
        self.clock(world, fault, id, wrong)
    }

    fn clock(
        &mut self,
        world: &mut World,
        fault: Fault,
        id: u64,
        wrong: ClockFault,
    ) -> Option<Hit> {
        let number = self.number();
        world.set_clock_wrong(id, number, wrong);
        self.later(world, fault, vec![id], Undo::SetRight { node: id, number });
        Some(Hit::Now(vec![id]))
    }

    /// Crashes a client's process. It is started again later. A worker may only stand still.
    pub(super) fn crash_client(&mut self, world: &mut World) -> Option<Hit> {
        let crashable: Vec<u64> = world
            .clients
            .iter()
            .filter(|(number, client)| {
                client.process.is_some() && !world.operator_numbers.contains(number)
            })
            .map(|(number, _)| *number)
            .collect();
        if crashable.is_empty() {
            return None;
        }
        let number = *self.random.pick(&crashable);
        if self.random.one_in(2) && world.clients[&number].program.agrees_to_stand_still() {
            let (now, client) = (world.now, world.clients.get_mut(&number)?);
            client.process.as_mut()?.pause(now);
            client.back_at = Some(
                now + self
                    .random
                    .within(&(Duration::from_secs(1)..Duration::from_secs(6))),
            );
            return Some(Hit::Now(Vec::new()));
        }
        world.crash_client(number);
        let back = self
            .random
            .within(&(Duration::from_millis(1)..Duration::from_secs(3)));
        let back_at = world.now + back;
        world.clients.get_mut(&number)?.back_at = Some(back_at);
        Some(Hit::Now(Vec::new()))
    }

    pub(super) fn leader_or_someone(&mut self, scene: &Scene) -> u64 {
        if self.random.one_in(2) {
            scene.leader.unwrap_or(scene.someone)
        } else {
            scene.someone
        }
    }
}
