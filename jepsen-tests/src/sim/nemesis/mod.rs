//! The nemesis injects faults. Their kinds and times follow from the seed.
//!
//! Faults overlap, and each undoes only its own effect when it ends. For some faults, the nemesis
//! merely asks a disk or the simulated operator to trigger them, which may never happen. So a fault
//! is counted and recorded in the history only once it takes effect.

mod machines;
mod network;
mod placement;
mod releases;
mod room;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;

use clap::ValueEnum as _;
use huntlog_storage::Crash;

use super::clients::Order;
use super::faults::Fault;
use super::kind::WorldKind;
use super::net::{Effect, Impairment, Pair, PipeId};
use super::node::node_ip;
use super::random::Random;
use super::scarcity::Resource;
use super::world::World;
use crate::history::Phase as FaultPhase;
use crate::middlebox::Cut;
use crate::names::name_of;
use placement::Moving;
pub(super) use placement::heal_after;
use releases::upgrade_all;
pub(super) use releases::{NEW, Upgrade, leave_old_release};

/// The time between two faults.
const PACE: std::ops::Range<Duration> = Duration::from_millis(200)..Duration::from_millis(2_500);
/// The duration of a fault.
const LASTS: std::ops::Range<Duration> = Duration::from_millis(200)..Duration::from_secs(5);
/// The delay from healing all faults until held-back data arrives.
const LATE_AT_HEALING: std::ops::Range<Duration> =
    Duration::from_millis(1)..Duration::from_millis(50);

/// A fault that ends later.
struct Active {
    until: Duration,
    fault: Fault,
    nodes: Vec<u64>,
    undo: Undo,
}

/// The way to end a fault.
enum Undo {
    /// The fault has ended by itself.
    Nothing,
    Lift(Impairment),
    Uncut(Cut),
    Sever(Vec<PipeId>),
    /// Resumes the process that was paused, not a later one of the same node.
    Resume {
        node: u64,
        life: u64,
    },
    SpeedUp {
        number: u64,
    },
    SetRight {
        node: u64,
        number: u64,
    },
    Undrain(u64),
    MakeRoom(Resource),
    Flap {
        left: u64,
        pairs: Vec<Pair>,
        cut: Option<Impairment>,
    },
}

/// The result of injecting a fault, with the nodes that it concerns.
enum Hit {
    /// The fault has taken effect.
    Now(Vec<u64>),
    /// The fault is only requested so far. It is counted later, when it takes effect.
    Later(Vec<u64>),
}

/// The cluster at the moment a fault is injected.
struct Scene {
    ids: Vec<u64>,
    running: Vec<u64>,
    /// The index of the group that should notice the fault.
    group: usize,
    /// The leader of that group, if it runs.
    leader: Option<u64>,
    someone: u64,
}

impl Scene {
    fn others(&self, than: u64) -> Vec<u64> {
        self.ids.iter().copied().filter(|id| *id != than).collect()
    }
}

pub(super) struct Nemesis {
    random: Random,
    next_at: Duration,
    active: Vec<Active>,
    /// The kinds of faults in this run: only a few, so that each occurs often enough.
    kinds: Vec<Fault>,
    next_id: u64,
    /// The number of machine faults so far. Each fault is identified by its number, so that
    /// its end undoes only its own effect.
    faults: u64,
    /// The most recently added node. While it is set, the next change of members removes a
    /// node.
    spare: Option<u64>,
    /// Whether the fault `Finalize` was ever injected. From then on no node is downgraded.
    finalizing: bool,
    ends_upgraded: bool,
    moving: Moving,
}

impl Nemesis {
    pub(super) fn new(world: &World, favoured: Option<Fault>) -> Self {
        let mut random = Random::new(world.seed, 3);
        let mixed = world.setup.is_mixed();
        let happens = |fault: &Fault| match fault {
            Fault::OnePartitionQuorum | Fault::OnePartitionLeader => world.cutter().is_some(),
            _ => !fault.upgrades() && !Fault::OF_MOVES.contains(fault),
        };
        let all = Fault::value_variants().iter().copied();
        let possible: Vec<Fault> = all.clone().filter(happens).collect();
        let drawn = possible.iter().copied().filter(|_| random.one_in(3));
        let mut kinds: Vec<Fault> = drawn.collect();
        // Most runs include isolating the leader. Few other faults last long enough to produce
        // a stale leader.
        for deposing in [Fault::PartitionLeader, Fault::HeldLinks] {
            if random.one_in(2) && !kinds.contains(&deposing) {
                kinds.push(deposing);
            }
        }
        while kinds.len() < 3 {
            kinds.push(*random.pick(&possible));
        }
        // A compaction has most to do after erasures and moves, so one is not enough.
        if kinds.contains(&Fault::Compact) {
            kinds.resize(kinds.len() + kinds.len() / 4, Fault::Compact);
        }
        if mixed {
            kinds.extend(all.filter(|fault| fault.upgrades()));
        }
        if world.setup.kind.has_moves() {
            // Half of all faults concern moves.
            let of_moves = [Fault::Member, Fault::KillInMove]
                .into_iter()
                .chain(Fault::OF_MOVES);
            let count = kinds.len().max(2 + Fault::OF_MOVES.len());
            kinds.extend(of_moves.cycle().take(count));
        }
        if let Some(fault) =
            favoured.filter(|fault| possible.contains(fault) || kinds.contains(fault))
        {
            kinds.resize(2 * kinds.len(), fault);
        }
        let ends_upgraded = mixed && random.one_in(2);
        Self {
            random,
            next_at: Duration::from_millis(500),
            active: Vec::new(),
            kinds,
            next_id: world.nodes.len() as u64 + 1,
            faults: 0,
            spare: None,
            finalizing: false,
            ends_upgraded,
            moving: Moving::new(world),
        }
    }

    pub(super) fn compacts(&self) -> bool {
        self.kinds.contains(&Fault::Compact)
    }

    /// Ends the faults that are due, and injects new ones. Must be called at each tick of the
    /// chaos phase.
    pub(super) fn act(&mut self, world: &mut World) {
        let (due, later) = self
            .active
            .drain(..)
            .partition(|fault| fault.until <= world.now);
        self.active = later;
        let due: Vec<Active> = due;
        for fault in due {
            self.end(world, fault);
        }
        self.ask_for_sources(world);
        self.spring_traps(world);
        if world.setup.kind == WorldKind::Calm {
            self.interrupt_briefly(world);
        } else if world.now >= self.next_at {
            self.next_at = world.now + self.random.within(&PACE);
            let fault = *self.random.pick(&self.kinds);
            self.inject(world, fault);
        }
    }

    /// Ends every fault, and starts every process that is down.
    pub(super) fn heal(&mut self, world: &mut World) {
        for mut active in std::mem::take(&mut self.active) {
            if let Undo::Flap { left, .. } = &mut active.undo {
                *left = 0;
            }
            if let Undo::Sever(held) = &active.undo {
                let late = world.net.sever(held, &LATE_AT_HEALING);
                landed_late(world, active.fault, &late);
                continue;
            }
            self.end(world, active);
        }
        let ids: Vec<u64> = world.nodes.keys().copied().collect();
        for id in ids {
            let now = world.now;
            let node = world.nodes.get_mut(&id).expect("a node of the world");
            node.disk.disarm();
            node.disk.set_free_bytes(None);
            // An order to a lost node would only hold up the operator.
            if node.retired && world.setup.kind.is_placed() {
                continue;
            }
            if node.process.is_none() {
                node.back_at = Some(now);
            }
            world.operator().order(Order::Drain {
                node: id,
                undo: true,
            });
        }
        let clients: Vec<u64> = world.clients.keys().copied().collect();
        for number in clients {
            world.start_client(number);
        }
        // If finalizing has begun, the upgrade must be completed: the operator keeps retrying
        // while any node is old.
        if self.ends_upgraded || self.finalizing {
            upgrade_all(world);
        }
        world.common().all_healed();
    }

    fn number(&mut self) -> u64 {
        self.faults += 1;
        self.faults
    }

    fn later(&mut self, world: &World, fault: Fault, nodes: Vec<u64>, undo: Undo) {
        let after = self.random.within(&LASTS);
        self.at(world.now + after, fault, nodes, undo);
    }

    fn at(&mut self, until: Duration, fault: Fault, nodes: Vec<u64>, undo: Undo) {
        self.active.push(Active {
            until,
            fault,
            nodes,
            undo,
        });
    }

    fn end(&mut self, world: &mut World, active: Active) {
        let Active {
            fault, nodes, undo, ..
        } = active;
        match undo {
            Undo::Nothing => {}
            Undo::Lift(impairment) => world.net.lift(impairment),
            Undo::Uncut(cut) => world.cutter().expect("it has made the cut").lift(cut),
            Undo::Sever(held) => {
                let late = world.net.sever(&held, &network::LATE);
                landed_late(world, fault, &late);
                return;
            }
            Undo::Resume { node, life } => world.resume_node(node, life),
            Undo::SpeedUp { number } => {
                for node in world.nodes.values() {
                    node.disk.speed_up(number);
                }
            }
            Undo::SetRight { node, number } => world.set_clock_right(node, number),
            Undo::MakeRoom(resource) => {
                for id in &nodes {
                    world.make_room(*id, resource);
                }
            }
            Undo::Undrain(node) => {
                // The fault ends when the operator has carried out this order.
                world.operator().order(Order::Drain { node, undo: true });
                return;
            }
            Undo::Flap { left, pairs, cut } => {
                if let Some(cut) = cut {
                    world.net.lift(cut);
                }
                if left > 0 {
                    let cut = match cut {
                        Some(_) => None,
                        None => Some(world.net.impair(&pairs, &Effect::Cut)),
                    };
                    let after = self
                        .random
                        .within(&(Duration::from_millis(30)..Duration::from_millis(400)));
                    let left = left - 1;
                    let undo = Undo::Flap { left, pairs, cut };
                    self.at(world.now + after, fault, nodes, undo);
                    return;
                }
            }
        }
        world.common().fault(fault, FaultPhase::Stop, &nodes);
    }

    fn inject(&mut self, world: &mut World, fault: Fault) {
        let Some(scene) = self.scene(world) else {
            return;
        };
        let Some(hit) = self.try_inject(world, fault, &scene) else {
            return;
        };
        let (Hit::Now(nodes) | Hit::Later(nodes)) = &hit;
        if let Some(first) = nodes.first() {
            world.common().hit.store(*first, Ordering::Relaxed);
        }
        match hit {
            Hit::Now(nodes) => world.common().fault(fault, FaultPhase::Start, &nodes),
            Hit::Later(nodes) => {
                let line = format!("nemesis: {} is asked for on {nodes:?}", name_of(&fault));
                world.trace.line(&line);
            }
        }
    }

    /// Returns the cluster as it is, or `None` if no node is running.
    fn scene(&mut self, world: &World) -> Option<Scene> {
        let ids: Vec<u64> = world
            .nodes
            .iter()
            .filter(|(_, node)| !node.retired)
            .map(|(id, _)| *id)
            .collect();
        let running = world.running();
        running.first()?;
        let groups = world.groups.len() as u64;
        let group = usize::try_from(self.random.below(groups)).expect("a few");
        let leader = world.groups[group].leader();
        Some(Scene {
            leader: leader.filter(|leader| running.contains(leader)),
            group,
            someone: *self.random.pick(&running),
            ids,
            running,
        })
    }

    /// Injects a fault. Returns `None` when that is not possible.
    fn try_inject(&mut self, world: &mut World, fault: Fault, scene: &Scene) -> Option<Hit> {
        let Scene {
            leader, someone, ..
        } = *scene;
        Some(match fault {
            Fault::PartitionHalves => self.halves(world, fault, scene),
            Fault::PartitionLeader => self.isolate_leader(world, fault, scene)?,
            Fault::PartitionOneWay => self.asymmetric(world, fault, scene),
            Fault::PartitionBridge => self.bridge(world, fault, scene)?,
            Fault::PartitionGraph => self.cut_graph(world, fault, scene)?,
            Fault::PartitionFlapping => self.flapping(world, fault, scene),
            Fault::OnePartitionQuorum => self.cut_partition(world, fault, scene, None)?,
            Fault::OnePartitionLeader => self.cut_partition(world, fault, scene, Some(leader?))?,
            Fault::PacketLoss => self.loss(world, fault, scene),
            Fault::Delay => self.delay(world, fault, scene),
            Fault::LimitedBandwidth => self.limit_bandwidth(world, fault, scene),
            Fault::HeldLinks => self.hold_links(world, fault, scene)?,
            Fault::RefusingPort => self.refuse(world, fault, scene)?,
            Fault::Firewall => self.firewall(world, fault, scene),
            Fault::ResetConnections => self.reset_connections(world, scene)?,
            Fault::LateBytes => self.late_bytes(world, fault, scene)?,
            Fault::Kill => self.crash_one(world, scene, Crash::Process),
            Fault::PowerCut => self.crash_one(world, scene, Crash::Power),
            Fault::TornWrite => self.torn_write(world, fault, &[leader.unwrap_or(someone)]),
            Fault::TornWriteAll => self.torn_write(world, fault, &scene.running),
            Fault::KillMajority => self.kill_majority(world, scene),
            Fault::PowerCutAll => self.crash(world, &scene.ids, Crash::Power),
            Fault::KillAll => self.crash(world, &scene.ids, Crash::Process),
            Fault::ClusterOutage => {
                let hit = self.crash(world, &scene.ids, Crash::Power);
                world.skip_time(&mut self.random);
                hit
            }
            Fault::Pause => self.pause(world, fault, someone)?,
            Fault::PauseLeader => self.pause(world, fault, leader?)?,
            Fault::DiskSlow => {
                let most = Duration::from_millis(10 + self.random.below(150));
                self.slow_disk(world, fault, someone, most)?
            }
            Fault::DiskStalled => {
                let most = Duration::from_millis(1_000 + self.random.below(9_000));
                self.slow_disk(world, fault, someone, most)?
            }
            Fault::DiskSlowAll => self.slow_all_disks(world, fault, scene),
            Fault::DiskFailing => self.failed_sync(world, someone)?,
            Fault::DiskFull | Fault::MemoryFull => self.fill(world, fault, scene)?,
            Fault::ClockJump => self.clock_jump(world, fault, scene)?,
            Fault::ClockDrift => self.clock_drift(world, fault, scene)?,
            Fault::Restart => {
                world.nodes.get(&someone)?.handle.as_ref()?.stop();
                Hit::Later(vec![someone])
            }
            Fault::Compact => self.compact(world, someone)?,
            Fault::Transfer => {
                world.groups[scene.group]
                    .operator
                    .order(Order::TransferLeader);
                Hit::Later(leader.into_iter().collect())
            }
            Fault::Snapshot => {
                let operator = &world.groups[scene.group].operator;
                operator.order(Order::Snapshot { node: someone });
                Hit::Later(vec![someone])
            }
            Fault::Drain => self.drain(world, fault, someone)?,
            Fault::ClientCrash => self.crash_client(world)?,
            Fault::Member if world.setup.kind.is_placed() => self.resize(world)?,
            Fault::Member => self.change_members(world, &scene.ids)?,
            Fault::OtherRelease => self.other_release(world, someone)?,
            Fault::Finalize => self.finalize(world)?,
            Fault::KillForGood => {
                let id = self.leader_or_someone(scene);
                self.kill_for_good(world, id)?
            }
            Fault::DiskHung => self.hang_disk(world, scene)?,
            Fault::LongOutage => self.long_outage(world, scene)?,
            Fault::KillInMove | Fault::KillTarget => self.set_trap(world, fault),
        })
    }

    fn drain(&mut self, world: &World, fault: Fault, node: u64) -> Option<Hit> {
        let is_out = |active: &Active| matches!(active.undo, Undo::Undrain(out) if out == node);
        if self.active.iter().any(is_out) {
            return None;
        }
        world.operator().order(Order::Drain { node, undo: false });
        self.later(world, fault, vec![node], Undo::Undrain(node));
        Some(Hit::Later(vec![node]))
    }

    /// Alternates between adding a node (and promoting it) and removing a node.
    fn change_members(&mut self, world: &mut World, ids: &[u64]) -> Option<Hit> {
        if world.operator().state.lock().busy {
            return None;
        }
        match self.spare.take() {
            None if ids.len() < 6 => {
                let id = self.next_id;
                self.next_id += 1;
                let levels = self.levels_of_newcomer(world);
                world.add_node(id, &[], levels);
                world.operator().order(Order::Add { node: id });
                world.operator().order(Order::Promote { node: id });
                world.common().members.lock().push(id);
                self.spare = Some(id);
                Some(Hit::Later(vec![id]))
            }
            _ => {
                let id = *self.random.pick(ids);
                if ids.len() <= 3 {
                    return None;
                }
                world.operator().order(Order::Remove { node: id });
                // A partition without a quorum cannot commit the removal, so it needs the node for
                // longer than the other partitions do.
                if self.random.one_in(2) {
                    self.inject(world, Fault::OnePartitionQuorum);
                }
                Some(Hit::Later(vec![id]))
            }
        }
    }

    fn shuffle(&mut self, ids: &mut [u64]) {
        for at in (1..ids.len()).rev() {
            let other = usize::try_from(self.random.below(at as u64 + 1)).expect("an index");
            ids.swap(at, other);
        }
    }
}

/// Records in the history that delayed bytes of severed connections are in flight to `hosts`.
fn landed_late(world: &World, fault: Fault, hosts: &BTreeSet<IpAddr>) {
    if !hosts.is_empty() {
        let at = |id: &u64| hosts.contains(&node_ip(*id));
        let nodes: Vec<u64> = world.nodes.keys().copied().filter(at).collect();
        world.common().fault(fault, FaultPhase::Start, &nodes);
    }
}
