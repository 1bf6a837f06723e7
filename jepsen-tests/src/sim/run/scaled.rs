//! The settings and the further stages of worlds with placement or a pool.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use huntlog_client::proto::PlacementState;
use huntlog_ids::{Layout, Pool};
use huntlog_machine::Limits;
use huntlog_node::limits::DISK_SPARE_BYTES_MIN;
use huntlog_storage::Crash;
use parking_lot::Mutex;

use super::{RECOVERY, Stages};
use crate::sim::clients::{Filler, Order, Phase, Program as _, Subscriber, SubscriberDisk};
use crate::sim::faults::Fault;
use crate::sim::invariants::{
    Histories, REPLICAS, Standing, converged, no_early_healing, unpinned,
};
use crate::sim::kind::WorldKind;
use crate::sim::nemesis::heal_after;
use crate::sim::node::{NO_TIMED_SNAPSHOTS, Profile, Setup};
use crate::sim::random::Random;
use crate::sim::request_faults::Mischief;
use crate::sim::trace::OFFER_IS_TAKEN;
use crate::sim::world::World;

/// The time limit for all moves. Healing, removals and balancing can follow each other.
const MOVES_END_WITHIN: Duration = Duration::from_secs(90);
/// The time without a change of members after which a placement is at rest.
const REST: Duration = Duration::from_millis(2_500);
const POLL: Duration = Duration::from_millis(100);
/// The time for which a placement is blocked before the operator adds a node.
const BLOCKED_FOR: Duration = Duration::from_secs(8);
/// The time after which the planner knows that a small disk has become large.
const ROOM_KNOWN_WITHIN: Duration = Duration::from_secs(5);
/// The time in which a node that was down starts, and is sent something to write.
const WRITES_WITHIN: Duration = Duration::from_secs(2);
/// The highest node id that gets a profile. Few worlds add more nodes.
const PROFILES: u64 = 12;
/// The median interval of timed snapshots.
const RARE: Duration = Duration::from_secs(12);
/// The free space of small disks: no room at all, and room for ever larger copies.
const FREE_BYTES: [u64; 4] = [
    DISK_SPARE_BYTES_MIN - (1 << 20),
    DISK_SPARE_BYTES_MIN + 1_000,
    DISK_SPARE_BYTES_MIN + 10_000,
    DISK_SPARE_BYTES_MIN + 200_000,
];

/// Turns the settings of a plain world into those of `setup.kind`. Returns the number of nodes.
pub(super) fn draw(setup: &mut Setup, random: &mut Random) -> u64 {
    let (nodes, partitions): (&[u64], &[u32]) = match setup.kind {
        WorldKind::Pooled => (&[3], &[1, 1, 2]),
        WorldKind::Growing => (&[4], &[1, 2]),
        WorldKind::Calm => (&[4, 5, 6], &[2, 3]),
        _ => (&[4, 4, 5], &[2, 3, 4]),
    };
    setup.layout = Layout::new(*random.pick(partitions));
    if setup.kind.has_pool() {
        setup.layout.pools.push(Pool {
            name: "pool".to_owned(),
            first: setup.layout.original,
            count: *random.pick(&[1, 2]),
        });
    }
    if setup.kind.is_placed() {
        setup.zones = *random.pick(&[0, 0, 2, 3]);
    }
    setup.retention_bytes =
        (setup.kind == WorldKind::Retaining).then(|| 40_000 + random.below(80_000));
    // Half of these worlds take snapshots by size alone, so that a disk can hang in them.
    if setup.kind.is_placed() && setup.retention_bytes.is_none() && setup.snapshot_every >= RARE {
        setup.snapshot_every = NO_TIMED_SNAPSHOTS;
    }
    setup.upgrade = None;
    // The clients that span partitions need sessions that last.
    let usual = Limits::default();
    setup.limits.session_idle_ms = usual.session_idle_ms;
    setup.limits.idle_step_ms_max = usual.idle_step_ms_max;
    setup.limits.max_sessions = usual.max_sessions;
    setup.limits.evictable_idle_ms = usual.evictable_idle_ms;
    let nodes = *random.pick(nodes);
    if setup.kind.has_moves() {
        draw_profiles(setup, nodes, random);
    }
    nodes
}

/// Makes the nodes of a world unequal. It begins with `nodes` of them.
fn draw_profiles(setup: &mut Setup, nodes: u64, random: &mut Random) {
    // Retention would change the free space, and the size of a copy.
    let has_small_disks = setup.retention_bytes.is_none() && random.one_in(2);
    // With at most two dedicated nodes, one of any three is general.
    let dedicated = Vec::from_iter((0..random.below(3)).map(|_| 1 + random.below(nodes + 1)));
    let pool = setup.layout.pools.first().map(|pool| pool.name.clone());
    let (short, long) = (
        setup.retention_bytes,
        setup.retention_bytes.map(|it| 2 * it),
    );
    for id in 1..=PROFILES {
        let profile = Profile {
            retention_bytes: *random.pick(&[short, short, long, None]),
            free_bytes: (has_small_disks && random.one_in(3)).then(|| *random.pick(&FREE_BYTES)),
            pool: pool.clone().filter(|_| dedicated.contains(&id)),
        };
        setup.profiles.insert(id, profile);
    }
}

fn histories(world: &World) -> Histories {
    if world.setup.retention_bytes.is_some() {
        Histories::Retained
    } else if world.trace.seen(OFFER_IS_TAKEN) > 0 {
        Histories::Skipped
    } else {
        Histories::Whole
    }
}

/// Judges the placement as it is now (I28).
fn judge_placement(world: &World) -> Result<(), String> {
    let standing = |id: u64| {
        let groups = world.groups.iter().map(|group| &group.shared);
        let served = groups.filter(|shared| shared.seen.lock().nodes.contains_key(&id));
        let serves = served.map(|shared| shared.partition).collect();
        let (zone, pool) = (world.setup.zone_of(id), world.setup.profile_of(id).pool);
        (id, Standing { zone, pool, serves })
    };
    let live = world.members().into_iter().map(standing).collect();
    if !world.operator().leaves_members() {
        return Err("a change of the members does not succeed".to_owned());
    }
    let seen = world.common().seen.lock();
    let placement = seen.placement.as_ref().ok_or("no placement is reported")?;
    converged(placement, &world.setup.layout, &live, histories(world))?;
    match world.now >= world.moves.changed_at + REST {
        true => Ok(()),
        false => Err("the members keep changing".to_owned()),
    }
}

impl Stages {
    /// Turns placement on under load, and then runs the faults and the recovery.
    pub(super) fn run_placed(&mut self, chaos: Duration) {
        let kind = self.world.setup.kind;
        let listeners = if kind == WorldKind::Calm {
            self.add_listeners()
        } else {
            Vec::new()
        };
        let heal_after = heal_after(kind);
        self.world.operator().order(Order::Place { heal_after });
        if !self
            .world
            .run_until(RECOVERY, |world| world.operator().leaves_members())
        {
            return self.fault("liveness: placement cannot be turned on".to_owned());
        }
        // In the other worlds, the faults meet the first moves.
        if kind == WorldKind::Calm {
            if !self.converge() {
                return;
            }
            self.judge_listeners(&listeners);
            if let Some(request_faults) = self.world.common().way.request_faults.clone() {
                self.probe_isolation(&request_faults);
            }
        }
        self.chaos(chaos);
        if let Some(request_faults) = &self.world.common().way.request_faults {
            request_faults.set_mischief(Mischief::default());
        }
        let before = self.at_rest.clone();
        self.recover();
        if !self.world.violations.is_empty() {
            return;
        }
        let judged = match kind {
            // A move that history has prevented can become possible as retention deletes.
            WorldKind::Retaining => return self.fill_disks(),
            WorldKind::Calm => no_early_healing("I30", &before, &self.world.moves.entries),
            _ => no_early_healing("I28", &self.at_rest, &self.world.moves.entries),
        };
        self.world.violations.extend(judged.err());
    }

    /// Waits until the placement is at rest. Returns false after reporting that it is not.
    pub(super) fn converge(&mut self) -> bool {
        let had_small_disks = {
            let coverage = self.world.common().coverage.lock();
            coverage.small_disks > 0 || coverage.faults[&Fault::DiskFull] > 0
        };
        if had_small_disks {
            self.world.run_until(ROOM_KNOWN_WITHIN, |_| false);
        }
        if !self.await_moves(judge_placement) {
            return false;
        }
        self.at_rest = self.world.moves.entries.clone();
        let members = self.world.members().into_iter();
        let pools = members.filter_map(|id| self.world.setup.profile_of(id).pool);
        let mut coverage = self.world.common().coverage.lock();
        coverage.placements_converged += 1;
        coverage.dedicated_judged += pools.count() as u64;
        true
    }

    /// Waits until a node with a hung disk has lost its replicas, and then takes it away. Returns
    /// false after reporting that it keeps one.
    pub(super) fn replace_hung_disk(&mut self) -> bool {
        let mut nodes = self.world.nodes.iter();
        let hung = nodes.find(|(_, node)| node.disk.is_hung() && !node.retired);
        let Some(id) = hung.map(|(id, _)| *id) else {
            return true;
        };
        self.world.run_until(WRITES_WITHIN, |_| false);
        if self.world.nodes[&id].disk.is_awaited() {
            let is_replaced = |world: &World| match world.moves.partition_of(id) {
                Some(partition) => Err(format!(
                    "node {id}, whose disk hangs, still votes in partition {partition}"
                )),
                None => Ok(()),
            };
            if !self.await_moves(is_replaced) {
                return false;
            }
            self.world.common().coverage.lock().hung_disks_replaced += 1;
        }
        self.world.crash_node(id, Crash::Power);
        self.world.nodes.get_mut(&id).expect("found").retired = true;
        true
    }

    /// Waits until `judge` is content. Where moves can rightly be blocked, adds up to one node for
    /// each replica. Returns false after reporting what is missing.
    fn await_moves(&mut self, judge: impl Fn(&World) -> Result<(), String>) -> bool {
        let mut deadline = self.world.now + MOVES_END_WITHIN;
        let (mut blocked_since, mut added) = (self.world.now, 0);
        while let Err(missing) = judge(&self.world) {
            let now = self.world.now;
            if now >= deadline {
                self.fault(format!("I28: the placement does not converge: {missing}"));
                return false;
            }
            let state = {
                let seen = self.world.common().seen.lock();
                seen.placement.as_ref().map(|it| it.state())
            };
            // A node that lacks events cannot take the place of one that has them (I34).
            let lacks_events = histories(&self.world) == Histories::Skipped;
            let may_add = (self.world.setup.can_block_moves() || lacks_events) && added < REPLICAS;
            if state.is_some_and(|state| state != PlacementState::Blocked) {
                blocked_since = now;
            } else if may_add && state.is_some() && now >= blocked_since + BLOCKED_FOR {
                self.nemesis.add_general_node(&mut self.world);
                self.world.common().coverage.lock().added_for_blocked += 1;
                (deadline, blocked_since) = (now + MOVES_END_WITHIN, now);
                added += 1;
            }
            self.world.run_until(POLL, |_| false);
        }
        true
    }

    /// Subscribes to partition 1 on every node, while every node has it.
    fn add_listeners(&mut self) -> Vec<Arc<Subscriber>> {
        let mut listeners = Vec::new();
        for node in self.world.members() {
            let listener = Arc::new(Subscriber {
                key: 0,
                node: Some(node),
                disk: Mutex::new(SubscriberDisk::new(self.own())),
            });
            self.world.add_client(1, listener.clone());
            self.audiences[1].subscribers.push(listener.clone());
            listeners.push(listener);
        }
        self.world.run_until(5 * POLL, |_| false);
        listeners
    }

    /// Checks that the subscriptions go on after their replicas have left (I29). A later fault could
    /// free one that hangs, by breaking its connection.
    fn judge_listeners(&mut self, listeners: &[Arc<Subscriber>]) {
        let end = self.world.groups[1].shared.seen.lock().end_offset();
        listeners.iter().for_each(|listener| listener.drain_to(end));
        let behind = || listeners.iter().find(|it| !it.done(Phase::Draining))?.node;
        self.world.run_until(RECOVERY, |_| behind().is_none());
        if let Some(node) = behind() {
            self.fault(format!(
                "I29: a subscription on node {node} does not reach offset {end}"
            ));
        }
    }

    /// Writes until every node with a retention has deleted the segments that it has now (I29).
    fn fill_disks(&mut self) {
        self.world.judge_order_of_deletions();
        let open = |id| (id, self.world.nodes[&id].disk.segments().end);
        let deletes = |id: &u64| self.world.setup.profile_of(*id).retention_bytes.is_some();
        let members = self.world.members().into_iter();
        let open = BTreeMap::from_iter(members.filter(deletes).map(open));
        let judge = |world: &World| {
            let oldest = |id| world.nodes[id].disk.segments().start;
            open.iter()
                .try_for_each(|(id, number)| unpinned(*id, *number, oldest(id)))
        };
        let filler = Filler(self.own());
        let number = self.world.add_client(0, Arc::new(filler));
        self.world.run_until(RECOVERY, |world| judge(world).is_ok());
        self.world.clients.remove(&number);
        match judge(&self.world) {
            Ok(()) => self.world.common().coverage.lock().segments_freed += 1,
            Err(pinned) => self.fault(pinned),
        }
    }
}
