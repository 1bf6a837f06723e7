//! The settings and the further stages of worlds with placement or a pool.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use huntlog_ids::{Layout, Pool};
use huntlog_machine::Limits;
use parking_lot::Mutex;

use super::{RECOVERY, Stages};
use crate::sim::clients::{Filler, Order, Phase, Program as _, Subscriber, SubscriberDisk};
use crate::sim::invariants::{Standing, calm, converged, unpinned};
use crate::sim::kind::WorldKind;
use crate::sim::meddler::Mischief;
use crate::sim::nemesis::heal_after;
use crate::sim::node::Setup;
use crate::sim::random::Random;
use crate::sim::world::World;

/// The time limit for all moves. Healing, removals and balancing can follow each other.
const MOVES_END_WITHIN: Duration = Duration::from_secs(90);
/// The time without a change of members after which a placement is at rest.
const REST: Duration = Duration::from_millis(2_500);
const POLL: Duration = Duration::from_millis(100);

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
    setup.upgraded_from = None;
    // The clients that span partitions need sessions that last.
    let usual = Limits::default();
    setup.limits.session_idle_ms = usual.session_idle_ms;
    setup.limits.idle_step_ms_max = usual.idle_step_ms_max;
    setup.limits.max_sessions = usual.max_sessions;
    setup.limits.evictable_idle_ms = usual.evictable_idle_ms;
    *random.pick(nodes)
}

/// Judges the placement as it is now (I28).
fn judge_placement(world: &World) -> Result<(), String> {
    let standing = |id: u64| {
        let groups = world.groups.iter().map(|group| &group.shared);
        let served = groups.filter(|shared| shared.seen.lock().nodes.contains_key(&id));
        let serves = served.map(|shared| shared.partition).collect();
        let zone = world.setup.zone_of(id);
        (id, Standing { zone, serves })
    };
    let live = world.members().into_iter().map(standing).collect();
    if !world.operator().leaves_members() {
        return Err("a change of the members does not succeed".to_owned());
    }
    let seen = world.common().seen.lock();
    let placement = seen.placement.as_ref().ok_or("no placement is reported")?;
    converged(placement, &world.setup.layout, &live)?;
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
            if let Some(meddler) = self.world.common().way.meddler.clone() {
                self.probe_isolation(&meddler);
            }
        }
        self.chaos(chaos);
        if let Some(meddler) = &self.world.common().way.meddler {
            meddler.set_mischief(Mischief::default());
        }
        let before = self.at_rest.clone();
        self.recover();
        if !self.world.violations.is_empty() {
            return;
        }
        if kind == WorldKind::Retaining {
            self.fill_disks();
        }
        let judged = match kind {
            WorldKind::Calm => calm("I30", &before, &self.world.moves.entries),
            _ => calm("I28", &self.at_rest, &self.world.moves.entries),
        };
        self.world.violations.extend(judged.err());
    }

    /// Waits until the placement is at rest. Returns false after reporting that it is not.
    pub(super) fn converge(&mut self) -> bool {
        let deadline = self.world.now + MOVES_END_WITHIN;
        while let Err(missing) = judge_placement(&self.world) {
            if self.world.now >= deadline {
                self.fault(format!("I28: the placement does not converge: {missing}"));
                return false;
            }
            self.world.run_until(POLL, |_| false);
        }
        self.at_rest = self.world.moves.entries.clone();
        self.world.common().coverage.lock().placements_converged += 1;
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

    /// Writes until every node has deleted the segments that it has now (I29).
    fn fill_disks(&mut self) {
        let open = |id| (id, self.world.nodes[&id].disk.segments().end);
        let open = BTreeMap::from_iter(self.world.members().into_iter().map(open));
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
