//! Faults of placed worlds: nodes come and go, and go down in the middle of moves.
//!
//! At most one node or its disk is lost for good, and three others always stay, so that every
//! partition keeps a quorum and can be healed.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use huntlog_storage::Crash;

use super::{Hit, NEW, Nemesis, Scene};
use crate::history::Phase as FaultPhase;
use crate::sim::clients::Order;
use crate::sim::faults::Fault;
use crate::sim::invariants::REPLICAS;
use crate::sim::kind::WorldKind;
use crate::sim::node::{NO_TIMED_SNAPSHOTS, Profile};
use crate::sim::world::{Step, StepKind, World};

const NODES_MAX: usize = 6;
/// The time for which a node is down in order to lose its replicas.
const LONG: Range<Duration> = Duration::from_secs(7)..Duration::from_secs(10);
/// The time between two outages in a calm world. The others hear from a node again in that time.
const RESPITE: Duration = Duration::from_millis(2_500);

/// Returns the healing delay. In a calm world, it is longer than any one outage.
pub(in crate::sim) fn heal_after(kind: WorldKind) -> Duration {
    Duration::from_secs(if kind == WorldKind::Calm { 8 } else { 5 })
}

#[derive(Debug, Clone, Copy)]
enum Victim {
    Leader,
    Planner,
    Source,
    Target,
}

/// A fault that waits for a step of a move.
struct Trap {
    fault: Fault,
    step: StepKind,
    victim: Victim,
}

pub(super) struct Moving {
    initial: Vec<u64>,
    /// The nodes whose removal was ordered.
    leaving: BTreeSet<u64>,
    lost: Option<u64>,
    traps: Vec<Trap>,
}

impl Moving {
    pub(super) fn new(world: &World) -> Self {
        Self {
            initial: world.nodes.keys().copied().collect(),
            leaving: BTreeSet::new(),
            lost: None,
            traps: Vec::new(),
        }
    }

    /// Returns the nodes that are certain to be live members in the end.
    fn staying(&self, world: &World) -> Vec<u64> {
        let added = &world.operator().state.lock().added;
        let members = self.initial.iter().chain(added).copied();
        Vec::from_iter(members.filter(|id| !self.leaving.contains(id) && self.lost != Some(*id)))
    }

    /// Counts the node `id` as lost; `None` if the world cannot spare it.
    fn lose(&mut self, world: &World, id: u64) -> Option<()> {
        let staying = self.staying(world);
        if self.lost.is_some() || staying.len() <= REPLICAS || !staying.contains(&id) {
            return None;
        }
        self.lost = Some(id);
        Some(())
    }
}

impl Nemesis {
    /// Adds a node, or removes one, which may be the lost one.
    pub(super) fn resize(&mut self, world: &mut World) -> Option<Hit> {
        let mut spare = self.moving.staying(world);
        if spare.len() <= REPLICAS {
            spare.clear();
        }
        spare.extend(
            self.moving
                .lost
                .filter(|id| !self.moving.leaving.contains(id)),
        );
        let has_room = world.nodes.values().filter(|node| !node.retired).count() < NODES_MAX;
        if has_room && (spare.is_empty() || self.random.one_in(2)) {
            return Some(Hit::Later(vec![self.add_node(world)]));
        }
        spare.first()?;
        let node = *self.random.pick(&spare);
        self.moving.leaving.insert(node);
        world.operator().order(Order::Remove { node });
        Some(Hit::Later(vec![node]))
    }

    fn add_node(&mut self, world: &mut World) -> u64 {
        let node = self.next_id;
        self.next_id += 1;
        world.add_node(node, &[], NEW);
        world.operator().order(Order::Add { node });
        world.common().members.lock().push(node);
        node
    }

    /// Adds a node that can take any replica, as an operator does when a move is blocked.
    pub(in crate::sim) fn add_general_node(&mut self, world: &mut World) {
        let profiles = &mut world.setup.profiles;
        profiles.insert(self.next_id, Profile::default());
        self.add_node(world);
    }

    /// Hangs a disk for good. With retention, it could have the only copy of some history, and its
    /// replicas would rightly stay. A simulated snapshot cannot wait for the disk, and completes the
    /// queued writes itself, so timed snapshots would hide the hang from the node. Those by size
    /// cease once the node has caught up.
    pub(super) fn hang_disk(&mut self, world: &World, scene: &Scene) -> Option<Hit> {
        let is_hidden = world.setup.snapshot_every != NO_TIMED_SNAPSHOTS;
        if world.setup.retention_bytes.is_some() || is_hidden {
            return None;
        }
        let id = self.leader_or_someone(scene);
        self.moving.lose(world, id)?;
        world.nodes.get(&id)?.disk.hang();
        Some(Hit::Now(vec![id]))
    }

    pub(super) fn kill_for_good(&mut self, world: &mut World, id: u64) -> Option<Hit> {
        self.moving.lose(world, id)?;
        world.crash_node(id, self.any_crash());
        world.nodes.get_mut(&id)?.retired = true;
        Some(Hit::Now(vec![id]))
    }

    /// Takes a node down until its replicas are elsewhere, so that some move back to it.
    pub(super) fn long_outage(&mut self, world: &mut World, scene: &Scene) -> Option<Hit> {
        let id = self.leader_or_someone(scene);
        world.crash_node(id, self.any_crash());
        world.nodes.get_mut(&id)?.back_at = Some(world.now + self.random.within(&LONG));
        Some(Hit::Now(vec![id]))
    }

    /// Chooses a step and its victim, and causes moves unless members are changing already.
    pub(super) fn set_trap(&mut self, world: &mut World, fault: Fault) -> Hit {
        use StepKind::{Added, Demoted, Dropped, Promoted};
        use Victim::{Leader, Planner, Source, Target};
        let (step, victim) = match fault {
            Fault::KillTarget => (Added, Target),
            _ => (
                *self.random.pick(&[Added, Promoted, Demoted, Dropped]),
                *self.random.pick(&[Leader, Planner, Source, Target]),
            ),
        };
        self.moving.traps.push(Trap {
            fault,
            step,
            victim,
        });
        if world.operator().leaves_members() {
            self.resize(world);
        }
        Hit::Later(Vec::new())
    }

    /// Lets the source of each move that has just begun ask to drop its replica, which is too early.
    pub(super) fn ask_for_sources(&self, world: &World) {
        for step in &world.moves.steps {
            if self.compacts()
                && step.kind == StepKind::Added
                && let Some(id) = step.source
                && let Some(process) = world.nodes.get(&id).and_then(|it| it.process.as_ref())
            {
                process.spawn(world.compactor(id).only_ask());
            }
        }
    }

    /// Lets each step of the last tick spring a trap that waits for it.
    pub(super) fn spring_traps(&mut self, world: &mut World) {
        for step in world.moves.steps.clone() {
            let mut traps = self.moving.traps.iter();
            let Some(at) = traps.position(|trap| trap.step == step.kind) else {
                continue;
            };
            // A trap that lets a step pass can meet the second half of a joint change.
            let trap = self.moving.traps.remove(at);
            if (trap.step != StepKind::Added && self.random.one_in(2))
                || self.spring(world, &trap, step).is_none()
            {
                self.moving.traps.push(trap);
            }
        }
    }

    fn spring(&mut self, world: &mut World, trap: &Trap, step: Step) -> Option<()> {
        let id = match trap.victim {
            Victim::Leader => step.leader,
            Victim::Planner => world.groups[0].leader()?,
            Victim::Source => step.source?,
            Victim::Target => step.target?,
        };
        world.nodes.get(&id)?.process.as_ref()?;
        if trap.fault == Fault::KillTarget {
            self.kill_for_good(world, id)?;
        } else {
            let crash = self.any_crash();
            self.crash(world, &[id], crash);
        }
        let Trap { victim, .. } = trap;
        world
            .trace
            .line(&format!("nemesis: the {victim:?} goes down at {step:?}"));
        world.common().fault(trap.fault, FaultPhase::Start, &[id]);
        Some(())
    }

    /// Takes one node at a time out, for less than the healing delay.
    pub(super) fn interrupt_briefly(&mut self, world: &mut World) {
        const OUTAGES: [Fault; 6] = [
            Fault::Kill,
            Fault::PowerCut,
            Fault::Restart,
            Fault::Pause,
            Fault::PauseLeader,
            Fault::PartitionLeader,
        ];
        if !self.active.is_empty() || world.running().len() < world.nodes.len() {
            self.next_at = world.now + RESPITE;
        } else if world.now >= self.next_at {
            self.next_at = world.now + RESPITE;
            let fault = *self.random.pick(&OUTAGES);
            self.inject(world, fault);
        }
    }

    pub(super) fn any_crash(&mut self) -> Crash {
        match self.random.one_in(2) {
            true => Crash::Process,
            false => Crash::Power,
        }
    }
}
