//! Faults of the network: of the links between nodes, and of those between nodes and the
//! workload's clients.

use std::net::IpAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{Hit, LASTS, Nemesis, Scene, Undo};
use crate::held_links::Schedule;
use crate::liveness::{Graph, Transfer};
use crate::middlebox::Cut;
use crate::sim::clients::HeldLeader;
use crate::sim::faults::Fault;
use crate::sim::net::{Effect, LOW_BANDWIDTHS, Pair, pairs};
use crate::sim::node::{cuts_of, node_ip};
use crate::sim::world::World;

/// The time for which data is held back before its connection is severed.
const HELD: std::ops::Range<Duration> = Duration::from_millis(20)..Duration::from_millis(500);
/// The duration of a leader's isolation: long enough for the others to elect a new one
/// and go on.
const ISOLATED: std::ops::Range<Duration> = Duration::from_secs(1)..Duration::from_secs(5);
/// The delay from severing a connection until its held-back data arrives.
pub(super) const LATE: std::ops::Range<Duration> =
    Duration::from_millis(10)..Duration::from_secs(4);

impl Nemesis {
    pub(super) fn halves(&mut self, world: &World, fault: Fault, scene: &Scene) -> Hit {
        let mut mixed = scene.ids.clone();
        self.shuffle(&mut mixed);
        // The leader is often put into the smaller half. It is then deposed without knowing
        // it, and clients still ask it first.
        if self.random.one_in(2)
            && let Some(at) = mixed.iter().position(|id| Some(*id) == scene.leader)
        {
            mixed.swap(0, at);
        }
        let (a, b) = mixed.split_at(mixed.len() / 2);
        let lasts = self.random.within(&LASTS);
        self.part(world, fault, a, b, lasts);
        Hit::Now(a.to_vec())
    }

    pub(super) fn isolate_leader(
        &mut self,
        world: &World,
        fault: Fault,
        scene: &Scene,
    ) -> Option<Hit> {
        let leader = scene.leader?;
        let lasts = self.random.within(&ISOLATED);
        self.part(world, fault, &[leader], &scene.others(leader), lasts);
        Some(Hit::Now(vec![leader]))
    }

    pub(super) fn hold_links(&mut self, world: &World, fault: Fault, scene: &Scene) -> Option<Hit> {
        let node = scene.leader?;
        let schedule = Schedule::draw(node, &scene.others(node), |it| self.random.within(it));
        for (flow, during) in &schedule.holds {
            let ends = (node_ip(flow.dialer), node_ip(flow.listener));
            world.net.hold(ends, flow.responses, during);
        }
        // Appends that reach the leader meanwhile make its last requests differ from those that the
        // followers have answered. Both cases are of interest.
        if !self.random.one_in(4) {
            for client in world.workload() {
                let during = schedule.isolated.start..schedule.end;
                world.net.hold((client, node_ip(node)), false, &during);
            }
        }
        world.common().held.send_replace(Some(HeldLeader {
            node,
            partition: world.groups[scene.group].shared.partition,
            lasts: schedule.end,
        }));
        self.at(world.now + schedule.end, fault, vec![node], Undo::Nothing);
        Some(Hit::Now(vec![node]))
    }

    /// Drops the peer messages of the scene's partition: those of `node`, or all.
    pub(super) fn cut_partition(
        &mut self,
        world: &World,
        fault: Fault,
        scene: &Scene,
        node: Option<u64>,
    ) -> Option<Hit> {
        let partition = world.groups[scene.group].shared.partition;
        let cut = Cut { partition, node };
        world.cutter()?.cut(cut);
        world.trace.line(&format!("nemesis: {cut:?}"));
        let nodes = node.map_or_else(|| scene.ids.clone(), |node| vec![node]);
        let until = world.now + self.random.within(&ISOLATED);
        self.at(until, fault, nodes.clone(), Undo::Uncut(cut));
        Some(Hit::Now(nodes))
    }

    /// Cuts the links between two parts of the cluster. One node in the middle reaches
    /// both.
    pub(super) fn bridge(&mut self, world: &World, fault: Fault, scene: &Scene) -> Option<Hit> {
        let mut mixed = scene.ids.clone();
        self.shuffle(&mut mixed);
        let (middle, rest) = mixed.split_first()?;
        let (a, b) = rest.split_at(rest.len() / 2);
        let lasts = self.random.within(&LASTS);
        self.part(world, fault, a, b, lasts);
        Some(Hit::Now(vec![*middle]))
    }

    pub(super) fn cut_graph(&mut self, world: &World, fault: Fault, scene: &Scene) -> Option<Hit> {
        let leader = scene.leader.unwrap_or(scene.someone);
        let graph = Graph::draw(&scene.ids, leader, |end| self.random.below(end))?;
        world.trace.line(&format!("nemesis: {graph}"));
        let mut outside = scene.ids.clone();
        outside.retain(|id| !graph.quorum.contains(id));
        self.impair(
            world,
            fault,
            outside.clone(),
            &cuts_of(&graph),
            &Effect::Cut,
        );
        Some(Hit::Now(outside))
    }

    /// Cuts a node off in one direction: it receives nothing, or nothing it sends
    /// arrives.
    pub(super) fn asymmetric(&mut self, world: &World, fault: Fault, scene: &Scene) -> Hit {
        let id = self.leader_or_someone(scene);
        let one = [node_ip(id)];
        let mut others = ips(&scene.others(id));
        if self.random.one_in(2) {
            others.extend(world.workload());
        }
        let pairs = if self.random.one_in(2) {
            pairs(&one, &others)
        } else {
            pairs(&others, &one)
        };
        self.impair(world, fault, vec![id], &pairs, &Effect::Cut);
        Hit::Now(vec![id])
    }

    pub(super) fn flapping(&mut self, world: &World, fault: Fault, scene: &Scene) -> Hit {
        let id = self.leader_or_someone(scene);
        let undo = Undo::Flap {
            left: 2 + self.random.below(12),
            pairs: both_ways(&[node_ip(id)], &ips(&scene.others(id))),
            cut: None,
        };
        self.at(world.now, fault, vec![id], undo);
        Hit::Now(vec![id])
    }

    pub(super) fn loss(&mut self, world: &World, fault: Fault, scene: &Scene) -> Hit {
        let loss = Effect::LossPerMille(20 + self.random.below(300));
        self.worsen(world, fault, scene, &loss)
    }

    pub(super) fn delay(&mut self, world: &World, fault: Fault, scene: &Scene) -> Hit {
        let most = Duration::from_millis(5 + self.random.below(200));
        self.worsen(world, fault, scene, &Effect::Latency(most / 10..most))
    }

    pub(super) fn limit_bandwidth(&mut self, world: &World, fault: Fault, scene: &Scene) -> Hit {
        let bits = *self.random.pick(&LOW_BANDWIDTHS);
        let bytes = Transfer::lasting(3_000, bits).bytes;
        world.common().large.store(bytes, Ordering::Relaxed);
        self.worsen(world, fault, scene, &Effect::BitsPerSecond(bits))
    }

    pub(super) fn reset_connections(&mut self, world: &World, scene: &Scene) -> Option<Hit> {
        let nodes = ips(&scene.ids);
        let mut ends = nodes.clone();
        ends.extend(world.workload());
        let resets = pairs(&ends, &nodes).into_iter();
        let reset: u64 = resets.map(|(a, b)| world.net.reset_some(a, b, 300)).sum();
        (reset > 0).then(|| Hit::Now(scene.ids.clone()))
    }

    /// Resets the leader's connections to all nodes, and has it refuse new ones from one or more.
    pub(super) fn refuse(&mut self, world: &World, fault: Fault, scene: &Scene) -> Option<Hit> {
        let leader = scene.leader?;
        let mut others = scene.others(leader);
        for other in ips(&others) {
            world.net.reset_some(node_ip(leader), other, 1_000);
        }
        self.shuffle(&mut others);
        others.truncate(if self.random.one_in(3) { 2 } else { 1 });
        let refused = pairs(&ips(&others), &[node_ip(leader)]);
        self.impair(world, fault, vec![leader], &refused, &Effect::Refuse);
        Some(Hit::Now(vec![leader]))
    }

    pub(super) fn firewall(&mut self, world: &World, fault: Fault, scene: &Scene) -> Hit {
        let id = self.leader_or_someone(scene);
        let mut callers = ips(&scene.ids);
        if self.random.one_in(2) {
            callers.extend(world.workload());
        }
        let blocked = pairs(&callers, &[node_ip(id)]);
        self.impair(world, fault, vec![id], &blocked, &Effect::Firewall);
        Hit::Now(vec![id])
    }

    /// Drops connections on the connecting side, whose last bytes still reach the peer later.
    /// By then the sender may have resent the same data over a new connection.
    pub(super) fn late_bytes(&mut self, world: &World, fault: Fault, scene: &Scene) -> Option<Hit> {
        let nodes = ips(&scene.ids);
        let from = if self.random.one_in(3) {
            nodes.clone()
        } else {
            world.workload()
        };
        let held = world.net.hold_some(&pairs(&from, &nodes), 500);
        if held.is_empty() {
            return None;
        }
        let at = world.now + self.random.within(&HELD);
        self.at(at, fault, Vec::new(), Undo::Sever(held));
        Some(Hit::Later(scene.ids.clone()))
    }

    /// Cuts the links between two groups of nodes. Each client still reaches one group or
    /// both.
    fn part(&mut self, world: &World, fault: Fault, a: &[u64], b: &[u64], lasts: Duration) {
        let (hit, a, b) = (a.to_vec(), ips(a), ips(b));
        let mut cut = both_ways(&a, &b);
        for client in world.workload() {
            match self.random.below(3) {
                0 => cut.extend(both_ways(&[client], &a)),
                1 => cut.extend(both_ways(&[client], &b)),
                _ => {}
            }
        }
        let impairment = world.net.impair(&cut, &Effect::Cut);
        self.at(world.now + lasts, fault, hit, Undo::Lift(impairment));
    }

    /// Applies `effect` to the links between nodes, to those of clients, or to all.
    fn worsen(&mut self, world: &World, fault: Fault, scene: &Scene, effect: &Effect) -> Hit {
        let nodes = ips(&scene.ids);
        let which = self.random.below(4);
        let mut links = Vec::new();
        if which != 0 {
            links.extend(pairs(&nodes, &nodes));
        }
        if which < 2 {
            links.extend(both_ways(&world.workload(), &nodes));
        }
        self.impair(world, fault, scene.ids.clone(), &links, effect);
        Hit::Now(scene.ids.clone())
    }

    fn impair(
        &mut self,
        world: &World,
        fault: Fault,
        nodes: Vec<u64>,
        pairs: &[Pair],
        effect: &Effect,
    ) {
        let impairment = world.net.impair(pairs, effect);
        self.later(world, fault, nodes, Undo::Lift(impairment));
    }
}

fn ips(ids: &[u64]) -> Vec<IpAddr> {
    ids.iter().map(|id| node_ip(*id)).collect()
}

fn both_ways(a: &[IpAddr], b: &[IpAddr]) -> Vec<Pair> {
    let mut both = pairs(a, b);
    both.extend(pairs(b, a));
    both
}
