//! Timed worlds: bursts of writes to otherwise idle partitions, under retention, between outages of the
//! whole cluster, pauses of its machines and brief wrong clocks. The world's own checks judge them (I47,
//! I49, I50, I52), and a player those at a hunt's end (I59).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use huntlog_ids::Layout;
use huntlog_machine::Limits;
use huntlog_node::limits::CLOCK_STEP_DELAY;
use huntlog_storage::Crash;

use super::{Outcome, Plan, RECOVERY, operator, outcome, timers};
use crate::history::{History, Phase as FaultPhase};
use crate::sim::clients::{DeadlinePlayer, MachineChange, Phase, Program as _, Writer};
use crate::sim::disk::SEGMENT_BYTES;
use crate::sim::faults::Fault;
use crate::sim::interpose::{skip_time, true_time_ms};
use crate::sim::invariants::Deletions;
use crate::sim::kind::WorldKind;
use crate::sim::nemesis::NEW;
use crate::sim::net::LinkQuality;
use crate::sim::node::Setup;
use crate::sim::random::Random;
use crate::sim::trace::Trace;
use crate::sim::world::World;

const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);
const CLOCK_ERRORS_MS: [i64; 6] = [
    8_000,
    3_600_000,
    60 * 86_400_000,
    -8_000,
    -3_600_000,
    -60 * 86_400_000,
];
/// The time in which all nodes read a corrected clock, and retention sees their readings.
const CLOCKS_SETTLE: Duration = Duration::from_secs(3);

struct Episodes {
    world: World,
    random: Random,
    writer: Arc<Writer>,
    player: Arc<DeadlinePlayer>,
    ids: Vec<u64>,
}

pub(super) fn run(plan: Plan, trace: &Trace) -> (Outcome, History) {
    let mut random = Random::new(plan.seed, 12);
    let nodes = *random.pick(&[1, 1, 3, 3, 3, 5]);
    let setup = draw_setup(&mut random);
    let partitions = setup.layout.total();
    let operators = (0..partitions).map(|_| operator(&mut random, false, partitions));
    let operators = operators.collect();
    let usual = LinkQuality::default();
    let mut world = World::new(plan.seed, setup, usual, trace.clone(), operators, None);
    let ids: Vec<u64> = (1..=nodes).collect();
    world.common().members.lock().clone_from(&ids);
    for id in &ids {
        world.add_node(*id, &ids, NEW);
    }
    world.add_operators(0..partitions);
    let is_set_up = |world: &mut World| world.groups.iter().all(|group| group.operator.is_set_up());
    world.run_until(RECOVERY, is_set_up);
    let writer = Arc::new(Writer::new(
        world.all_shared(),
        Random::new(random.next(), 0),
    ));
    world.add_client(0, writer.clone());
    let player = Arc::new(DeadlinePlayer::new(Random::new(random.next(), 0)));
    world.add_client(0, player.clone());

    let mut episodes = Episodes {
        world,
        random,
        writer,
        player,
        ids,
    };
    // Most of that time is idle, and so it is cheap.
    let end = episodes.world.now + 4 * plan.chaos;
    while episodes.world.now < end && episodes.world.violations.is_empty() {
        episodes.play_one();
    }
    episodes.let_corrections_last();
    episodes.require_bounded_size();
    episodes.require_expiry();

    let mut world = episodes.world;
    world.keep_all_counts();
    let mut violations = std::mem::take(&mut world.violations);
    if world.common().coverage.lock().stamps_judged == 0 {
        violations.push("no verdict: no stamp was held against the true time (I49)".to_owned());
    }
    let history = world.common().recorder.history();
    (outcome(&world, nodes, violations, BTreeMap::new()), history)
}

fn draw_setup(random: &mut Random) -> Setup {
    let max_bytes = (5 + random.below(6)) * SEGMENT_BYTES;
    // The short age is longer than any wrong clock lasts.
    let short = Duration::from_secs(12 + random.below(8));
    let (retention_bytes, retention_age) = *random.pick(&[
        (Some(max_bytes), None),
        (Some(max_bytes), None),
        (Some(max_bytes), Some(short)),
        (None, Some(short)),
        (None, Some(30 * DAY)),
    ]);
    Setup {
        kind: WorldKind::Timed,
        zones: 0,
        snapshot_bytes: 40_000 << random.below(5),
        snapshot_every: Duration::from_secs(2 + random.below(20)),
        retention_bytes,
        retention_age,
        profiles: BTreeMap::new(),
        limits: Limits::default(),
        raft: timers(random),
        upgrade: None,
        layout: Layout::new(*random.pick(&[1, 2, 2, 3])),
        balance_after_seconds: *random.pick(&[0, 3]),
        look_ahead_bytes: 1 << 20,
    }
}

impl Episodes {
    fn play_one(&mut self) {
        match self.random.below(13) {
            0..4 => self.write_burst(),
            4 => self.stop_cluster(),
            5 => self.suspend_cluster(),
            6 => self.write_without_a_node(),
            7 => self.set_minority_wrong(),
            8 | 9 => self.pause_machines(),
            10 => self.step_twice(),
            _ => self.set_all_wrong(),
        }
        self.wait_up_to(3_000);
    }

    fn wait(&mut self, time: Duration) {
        self.world.run_until(time, |_| false);
    }

    fn wait_up_to(&mut self, millis: u64) {
        let time = Duration::from_millis(self.random.below(millis));
        self.wait(time);
    }

    fn draw_partition(&mut self) -> usize {
        usize::try_from(self.random.below(self.world.groups.len() as u64)).expect("a few")
    }

    /// Orders a few events in each of some partitions.
    fn order_some(&mut self) {
        for _ in 0..3 {
            let partition = self.draw_partition();
            self.writer.order(partition);
        }
    }

    fn await_writer(&mut self) {
        let writer = &self.writer;
        if !self
            .world
            .run_until(RECOVERY, |_| writer.done(Phase::Chaos))
        {
            let text = "liveness: nothing is acknowledged to the writer".to_owned();
            self.world.violations.push(text);
        }
    }

    fn write_burst(&mut self) {
        let partition = self.draw_partition();
        for _ in 0..=self.random.below(24) {
            self.writer.order(partition);
        }
        self.await_writer();
    }

    fn note(&self, fault: Fault, nodes: &[u64]) {
        self.world.common().fault(fault, FaultPhase::Start, nodes);
    }

    fn shuffled_ids(&mut self) -> Vec<u64> {
        let mut ids = self.ids.clone();
        ids.sort_by_cached_key(|_| self.random.next());
        ids
    }

    fn cut_power(&mut self) {
        for id in &self.ids {
            self.world.crash_node(*id, Crash::Power);
        }
    }

    /// Starts the nodes one after the other after an outage, while the writer retries.
    fn stop_cluster(&mut self) {
        self.cut_power();
        self.note(Fault::ClusterOutage, &self.ids);
        self.world.skip_time(&mut self.random);
        self.order_some();
        for id in self.shuffled_ids() {
            self.wait_up_to(2_500);
            self.world.start_node(id);
        }
        self.await_writer();
    }

    /// Lets time pass for processes that go on afterwards, as in virtual machines on a host that sleeps.
    fn suspend_cluster(&mut self) {
        self.note(Fault::ClusterOutage, &self.ids);
        self.world.skip_time(&mut self.random);
        self.order_some();
        self.await_writer();
    }

    /// Lets all machines stand still until after the end of a hunt, and then sets their clocks right. To
    /// the nodes, that looks like clocks that have gone wrong.
    fn pause_machines(&mut self) {
        let number = self.world.now.as_millis();
        let ending = format!("ending-{number}");
        let endless = format!("endless-{number}");
        self.player.order_hunt(&ending, Some(HOUR));
        self.await_player();
        self.player.order_hunt(&endless, None);
        self.await_player();

        // No pause is as long as a clock's error, since no node could tell that from a brief wrong clock.
        let least = *self.random.pick(&[2 * HOUR, 31 * DAY]);
        let length = least + Duration::from_secs(self.random.below(4 * 3_600));
        self.note(Fault::ClusterOutage, &self.ids);
        self.world.pause_machines(length);
        self.write_burst();
        self.player.order_guess(&endless, true);
        self.await_player();

        self.player.order_guess(&ending, false);
        self.wait(CLOCKS_SETTLE);
        if self.random.one_in(2) {
            self.set_wrong(&self.ids.clone());
            self.write_burst();
            self.set_right();
        }
        self.let_corrections_last();
        self.await_player();
        // The next episode begins long after every wait of this one has ended.
        skip_time(HOUR);
    }

    fn await_player(&mut self) {
        let player = &self.player;
        let is_done = self
            .world
            .run_until(RECOVERY, |_| player.done(Phase::Chaos));
        if !is_done {
            let text = "I59: play waits, although its outcome is certain".to_owned();
            self.world.violations.push(text);
        }
        self.world.violations.append(&mut player.violations.lock());
    }

    /// Steps all clocks a little, and far ahead just before the nodes believe the first step.
    fn step_twice(&mut self) {
        let ids = self.ids.clone();
        self.set_ahead(&ids, 4_000);
        self.wait(CLOCKS_SETTLE);
        skip_time(CLOCK_STEP_DELAY - 2 * CLOCKS_SETTLE);
        self.set_ahead(&ids, 86_400_000);
        self.wait(2 * CLOCKS_SETTLE);
        self.write_burst();
        self.set_right();
        self.let_corrections_last();
    }

    /// Makes a node catch up, which writes its log out of order.
    fn write_without_a_node(&mut self) {
        let id = *self.random.pick(&self.ids);
        self.world.crash_node(id, Crash::Process);
        self.note(Fault::Kill, &[id]);
        for _ in 0..self.ids.len().min(3) - 1 {
            self.write_burst();
            self.wait_up_to(4_000);
        }
        self.world.start_node(id);
    }

    fn set_wrong(&mut self, ids: &[u64]) {
        let error_ms = *self.random.pick(&CLOCK_ERRORS_MS);
        self.set_ahead(ids, error_ms);
    }

    fn set_ahead(&mut self, ids: &[u64], error_ms: i64) {
        let change = MachineChange::ClockAheadMs(error_ms);
        for id in ids {
            self.world.change_machine(*id, change);
        }
        self.note(Fault::ClockJump, ids);
    }

    fn set_right(&mut self) {
        for id in &self.ids {
            self.world.change_machine(*id, MachineChange::Repair);
        }
        self.wait(CLOCKS_SETTLE);
    }

    fn set_minority_wrong(&mut self) {
        let ids = self.shuffled_ids();
        self.set_wrong(&ids[..ids.len() / 2]);
        match self.random.below(3) {
            0 => self.stop_cluster(),
            1 => self.suspend_cluster(),
            _ => {}
        }
        self.order_some();
        self.await_writer();
        self.set_right();
    }

    /// Sets all clocks wrong for up to 4 s, with or without a restart, a boot and a write.
    fn set_all_wrong(&mut self) {
        let ids = self.ids.clone();
        let crash = *self
            .random
            .pick(&[None, Some(Crash::Process), Some(Crash::Power)]);
        for (id, crash) in ids.iter().zip(crash.iter().cycle()) {
            self.world.crash_node(*id, *crash);
        }
        self.set_wrong(&ids);
        for id in ids {
            self.world.start_node(id);
        }
        self.wait(Duration::from_millis(1_500));
        if self.random.one_in(2) {
            let partition = self.draw_partition();
            self.writer.order(partition);
        }
        self.wait_up_to(2_500);
        self.set_right();
        self.await_writer();
        if crash == Some(Crash::Power) {
            self.let_corrections_last();
        }
    }

    /// A node that has believed a wrong clock, as after a boot, follows its correction only later.
    fn let_corrections_last(&mut self) {
        skip_time(CLOCK_STEP_DELAY);
        self.wait(CLOCKS_SETTLE);
    }

    /// Writes far more than the size limit to one partition. The stamps of the idle ones may be wrong, but
    /// must not keep all that on the disk (I47).
    fn require_bounded_size(&mut self) {
        let Some(max_bytes) = self.world.setup.retention_bytes else {
            return;
        };
        let partition = self.draw_partition();
        for _ in 0..(3 * max_bytes + 6 * SEGMENT_BYTES) / Writer::EVENT_BYTES as u64 {
            self.writer.order(partition);
            self.wait(Duration::from_millis(100));
        }
        self.await_writer();
        self.world.await_deletions(Deletions::is_bounded);
    }

    /// Restarts each node gracefully, which closes its segment, and requires that the idle log expires.
    fn require_expiry(&mut self) {
        let Some(max_age) = self.world.setup.retention_age.filter(|age| *age < DAY) else {
            return;
        };
        self.order_some();
        self.await_writer();
        let idle_from_ms = true_time_ms();
        for id in self.shuffled_ids() {
            if let Some(handle) = &self.world.nodes[&id].handle {
                handle.stop();
            }
            self.wait(Duration::from_secs(3));
        }
        self.wait(max_age);
        self.world.await_deletions(|log| log.expired(idle_from_ms));
    }
}
