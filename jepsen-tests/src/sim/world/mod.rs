//! The world: machines, their disks, the network between them, and time.

mod copies;
mod faults;
mod group;
mod judge;
mod machine;
mod moves;
mod time;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::future::OptionFuture;
use huntlog_machine::LevelRange;
use huntlog_storage::Crash;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::clients::{Operator, Phase, Program, Seen, Shared};
use super::compact::Compactor;
use super::coverage::Coverage;
use super::disk::Disk;
use super::faults::Fault;
use super::host::Process;
use super::interpose;
use super::invariants::{Deletions, Explained, ServedLevel, Steps, TrueStamps, damage_reported};
use super::net::{LinkQuality, Net};
use super::node::{Ending, Route, Setup, config, node_ip, node_process};
use super::random::Random;
use super::request_faults::RequestFaultInjector;
use super::scarcity::Memory;
use super::trace::{Trace, set_place};
use crate::history::{Phase as FaultPhase, Recorder};
use crate::middlebox::Middlebox;
use copies::Copies;
pub(super) use group::Group;
pub(super) use machine::ClockFault;
use machine::{ClientMachine, NodeMachine};
pub(super) use moves::{Moves, Step, StepKind};

/// The step of the world's time. Data takes at least one step to cross the network.
pub(super) const TICK: Duration = Duration::from_millis(1);

/// The number of the first client's machine.
const CLIENTS_FROM: u64 = 100;

pub(super) struct World {
    pub(super) seed: u64,
    pub(super) now: Duration,
    pub(super) net: Net,
    pub(super) nodes: BTreeMap<u64, NodeMachine>,
    pub(super) clients: BTreeMap<u64, ClientMachine>,
    pub(super) phase: watch::Sender<Phase>,
    pub(super) trace: Trace,
    /// The world's partitions, at least one.
    pub(super) groups: Vec<Group>,
    pub(super) operator_numbers: Vec<u64>,
    pub(super) setup: Setup,
    pub(super) moves: Moves,
    copies: Copies,
    clock: Arc<Mutex<Duration>>,
    /// The sum of the partitions' acknowledged log indexes at the last tick, and the time of the
    /// last check of the disks.
    judged: (u64, Duration),
    /// Nodes that were told that they are no longer members.
    reported_removed: BTreeSet<u64>,
    stamps: TrueStamps,
    steps: Steps,
    pub(super) served: ServedLevel,
    pub(super) violations: Vec<String>,
}

impl World {
    pub(super) fn new(
        seed: u64,
        setup: Setup,
        usual: LinkQuality,
        trace: Trace,
        operators: Vec<Arc<Operator>>,
        mut request_faults: Option<RequestFaultInjector>,
    ) -> Self {
        let net = Net::new(Random::new(seed, 1), usual);
        let (phase, phase_seen) = watch::channel(Phase::Chaos);
        let clock = Arc::new(Mutex::new(Duration::ZERO));
        let recorder = Recorder::observed(
            {
                let clock = clock.clone();
                move || u64::try_from(clock.lock().as_nanos()).unwrap_or(u64::MAX)
            },
            {
                let trace = trace.clone();
                move |event| trace.line(&format!("history: {event}"))
            },
        );
        if let Some(injector) = &mut request_faults {
            injector.middlebox.recorder = Some(recorder.clone());
        }
        let shared = Shared {
            partition: 0,
            kind: setup.kind,
            layout: setup.layout.clone(),
            is_open: Arc::new(true.into()),
            way: Route {
                net: net.clone(),
                request_faults,
            },
            recorder,
            phase: phase_seen,
            coverage: Arc::new(Mutex::new(Coverage::new())),
            members: Arc::default(),
            seen: Arc::new(Mutex::new(Seen::default())),
            acknowledged: Arc::default(),
            hit: Arc::default(),
            held: watch::Sender::default(),
            large: Arc::default(),
            never: Arc::default(),
            erased: Arc::default(),
            shortages: Arc::default(),
            opened: Arc::default(),
            gives_up: setup.retention_bytes.is_some(),
            forgotten: setup.expires_sessions().then(Arc::default),
        };
        let groups = operators
            .into_iter()
            .zip(0..)
            .map(|(operator, partition)| Group::new(shared.of_partition(partition), operator));
        let served = ServedLevel::new(setup.founding_level());
        Self {
            seed,
            now: Duration::ZERO,
            net,
            nodes: BTreeMap::new(),
            clients: BTreeMap::new(),
            groups: groups.collect(),
            phase,
            trace,
            operator_numbers: Vec::new(),
            moves: Moves::default(),
            copies: Copies::default(),
            setup,
            clock,
            judged: (0, Duration::ZERO),
            reported_removed: BTreeSet::new(),
            stamps: TrueStamps::default(),
            steps: Steps::default(),
            served,
            violations: Vec::new(),
        }
    }

    /// Returns the state that the clients of all partitions share. It is reached through the
    /// first group.
    pub(super) fn common(&self) -> &Shared {
        &self.groups[0].shared
    }

    /// Returns the shared state of each partition, for a client of them all.
    pub(super) fn all_shared(&self) -> Vec<Shared> {
        self.groups
            .iter()
            .map(|group| group.shared.clone())
            .collect()
    }

    /// Returns the middlebox, if the world has one and has several partitions to tell apart.
    pub(super) fn cutter(&self) -> Option<&Middlebox> {
        let request_faults = self.common().way.request_faults.as_ref()?;
        (self.groups.len() > 1).then_some(&request_faults.middlebox)
    }

    /// Returns the first partition's operator, which also handles node-wide tasks.
    pub(super) fn operator(&self) -> &Operator {
        &self.groups[0].operator
    }

    /// Adds a machine for the node `id`, with a fresh disk, and starts it with a release
    /// that reads `levels`.
    pub(super) fn add_node(&mut self, id: u64, initial: &[u64], levels: LevelRange) {
        self.add_node_on(self.new_disk(id), id, initial, levels);
    }

    pub(super) fn new_disk(&self, id: u64) -> Disk {
        let disk_seed = Random::new(self.seed, 1_000 + id).next();
        let disk = Disk::new(disk_seed, Random::new(self.seed, 2_000 + id));
        let free_bytes = self.setup.profile_of(id).free_bytes;
        disk.set_free_bytes(free_bytes);
        self.common().coverage.lock().small_disks += u64::from(free_bytes.is_some());
        disk
    }

    /// Does the same as [`Self::add_node`], with a given disk.
    pub(super) fn add_node_on(&mut self, disk: Disk, id: u64, initial: &[u64], levels: LevelRange) {
        let memory = Memory::draw(Random::new(self.seed, 3_000 + id));
        self.nodes
            .insert(id, NodeMachine::new(disk, memory, initial, levels));
        self.start_node(id);
    }

    /// Starts the node's process, unless it is running or retired.
    pub(super) fn start_node(&mut self, id: u64) {
        self.place(0);
        let Some(machine) = self.nodes.get_mut(&id) else {
            return;
        };
        machine.back_at = None;
        if machine.process.is_some() || machine.retired {
            return;
        }
        self.net.light_up(node_ip(id));
        let changed = machine.next_levels.take();
        machine.levels = changed.unwrap_or(machine.levels);
        let config = config(id, &machine.initial, &self.setup);
        *machine.disk.deletions() = Deletions::new(&config.retention, self.stamps.times.clone());
        let (main, handle) = node_process(
            config,
            &self.setup,
            machine.levels,
            self.groups[0].shared.way.clone(),
            machine.disk.clone(),
            machine.boot.clone(),
            machine.memory.clone(),
        );
        machine.boot.power_on();
        let drops = machine.next_compaction.take();
        let drops = drops.filter(|_| !machine.disk.is_hung());
        let compaction = drops.map(|drops| self.compactor(id).run(drops));
        let process = Process::start(async move {
            OptionFuture::from(compaction).await;
            main.await;
        });
        let machine = self.nodes.get_mut(&id).expect("looked up");
        machine.process = Some(process);
        machine.handle = Some(handle);
        machine.life += 1;
        machine.started = self.now;
        machine.syncs_failed_before = machine.disk.syncs_failed();
        machine.set_clock();
        let levels = machine.levels;
        self.trace.line(&format!(
            "world: node {id} starts, and reads level {levels}"
        ));
        if changed.is_some() {
            self.common()
                .fault(Fault::OtherRelease, FaultPhase::Start, &[id]);
        }
    }

    pub(super) fn compactor(&self, id: u64) -> Compactor {
        let disk = self.nodes[&id].disk.clone();
        Compactor::new(id, disk, self.all_shared(), self.setup.limits.clone())
    }

    /// Kills the node's process, and for [`Crash::Power`] cuts its machine's power.
    pub(super) fn crash_node(&mut self, id: u64, crash: Crash) {
        self.place(0);
        let Some(machine) = self.nodes.get_mut(&id) else {
            return;
        };
        let Some(process) = machine.process.take() else {
            return;
        };
        self.trace
            .line(&format!("world: node {id} goes down: {crash:?}"));
        if crash == Crash::Power {
            self.net.darken(node_ip(id));
        }
        self.keep_counts(id);
        // Lines logged while the process is dropped belong to the node.
        set_place(self.now, id);
        drop(process);
        self.place(0);
        let machine = self.nodes.get_mut(&id).expect("looked up");
        machine.handle = None;
        machine.to_tear = None;
        machine.disk.crash(crash);
        if crash == Crash::Power {
            machine.boot.power_off();
        }
    }

    pub(super) fn add_operators(&mut self, partitions: Range<u32>) {
        for group in partitions.map(|partition| partition as usize) {
            let number = self.add_client(group, self.groups[group].operator.clone());
            self.operator_numbers.push(number);
        }
    }

    /// Returns the nodes that have to reach the same state in the end.
    pub(super) fn members(&self) -> Vec<u64> {
        let operator = self.operator().state.lock();
        let stays = |id: &u64| {
            let here = self.nodes.get(id).is_some_and(|node| !node.retired);
            here && !operator.removed.contains(id)
        };
        let members = self.common().seen.lock().members();
        let members = members.unwrap_or_else(|| self.nodes.keys().copied().collect());
        members.into_iter().filter(stays).collect()
    }

    /// Adds a client of a group on a machine of its own, and starts it.
    pub(super) fn add_client(&mut self, group: usize, program: Arc<dyn Program>) -> u64 {
        let number = CLIENTS_FROM + self.clients.len() as u64;
        let [low, high, ..] = (number - CLIENTS_FROM + 1).to_le_bytes();
        let ip = IpAddr::from([10, 1, high, low]);
        self.clients.insert(
            number,
            ClientMachine {
                process: None,
                program,
                group,
                ip,
                back_at: None,
            },
        );
        self.start_client(number);
        number
    }

    /// Starts a client's process, or lets it go on if it stands still.
    pub(super) fn start_client(&mut self, number: u64) {
        self.place(0);
        if let Some(ClientMachine {
            process: Some(process),
            back_at,
            ..
        }) = self.clients.get_mut(&number)
        {
            *back_at = None;
            process.resume(self.now);
        }
        if let Some(client) = self.clients.get_mut(&number)
            && client.process.is_none()
        {
            client.back_at = None;
            let shared = self.groups[client.group].shared.clone();
            // A pool's workload starts once its operator has added it.
            let awaited = client.program.is_workload().then(|| shared.clone());
            let main = client.program.clone().run(shared, client.ip);
            client.process = Some(Process::start(async move {
                while awaited.as_ref().is_some_and(|shared| !shared.is_open()) {
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
                main.await;
            }));
        }
    }

    /// Runs `main` on a client's machine, in place of its program.
    pub(super) fn run_client(
        &mut self,
        number: u64,
        main: impl FnOnce(Shared, IpAddr) -> futures::future::BoxFuture<'static, ()>,
    ) {
        self.place(0);
        if let Some(client) = self.clients.get_mut(&number) {
            client.process = None;
            let shared = self.groups[client.group].shared.clone();
            client.process = Some(Process::start(main(shared, client.ip)));
        }
    }

    pub(super) fn crash_client(&mut self, number: u64) {
        self.place(0);
        if let Some(client) = self.clients.get_mut(&number)
            && let Some(process) = client.process.take()
        {
            self.trace
                .line(&format!("world: {} crashes", client.program.name()));
            drop(process);
        }
    }

    /// Returns the machines of the workload's clients. Network faults hit these clients,
    /// but not watchers and operators.
    pub(super) fn workload(&self) -> Vec<IpAddr> {
        let works = |client: &&ClientMachine| client.program.is_workload();
        let clients = self.clients.values().filter(works);
        clients.map(|client| client.ip).collect()
    }

    /// Returns the nodes whose processes run and are not paused.
    pub(super) fn running(&self) -> Vec<u64> {
        let runs = |machine: &NodeMachine| {
            machine
                .process
                .as_ref()
                .is_some_and(|process| !process.is_paused())
        };
        self.nodes
            .iter()
            .filter(|(_, machine)| runs(machine))
            .map(|(id, _)| *id)
            .collect()
    }

    fn place(&self, host: u64) {
        set_place(self.now, host);
        interpose::set_world_time(self.now);
    }

    /// Advances the world by one tick: the network delivers, then every process runs.
    pub(super) fn tick(&mut self) {
        self.now += TICK;
        *self.clock.lock() = self.now;
        self.place(0);
        self.net.advance(self.now);
        self.note_clocks();
        for (id, machine) in &mut self.nodes {
            set_place(self.now, *id);
            if let Some(process) = &mut machine.process {
                process.run(TICK);
            }
        }
        for (number, client) in &mut self.clients {
            set_place(self.now, *number);
            if let Some(process) = &mut client.process {
                process.run(TICK);
            }
        }
        self.place(0);
        if self.setup.kind.is_placed() {
            self.follow_moves();
        }
        self.judge_acknowledged();
        if self
            .now
            .as_millis()
            .is_multiple_of(judge::JUDGE.as_millis())
        {
            self.judge_bounds();
            self.note_leaders();
        }
        self.judge_errors();
        self.judge_new_entries();
        self.note_deletions();
        self.note_failed_syncs();
        self.note_pauses();
        self.darken_broken();
        self.bury_ended();
        self.bring_back();
    }

    /// Removes ended processes from their machines, and judges why they ended.
    fn bury_ended(&mut self) {
        let ended: Vec<(u64, Ending)> = self
            .nodes
            .iter()
            .filter_map(|(id, machine)| Some((*id, machine.handle.as_ref()?.ending()?)))
            .collect();
        for (id, ending) in ended {
            self.trace
                .line(&format!("world: node {id} has ended: {ending:?}"));
            let judged = match &ending {
                Ending::Stopped => {
                    self.common()
                        .fault(Fault::Restart, FaultPhase::Start, &[id]);
                    None
                }
                Ending::Failed(reason) => Some(damage_reported(reason, &self.known(id))),
            };
            self.crash_node(id, Crash::Process);
            let machine = self.nodes.get_mut(&id).expect("it has just ended");
            match judged {
                None | Some(Ok(Explained::Disk)) => {}
                Some(Ok(Explained::Removed)) => {
                    machine.retired = true;
                    self.reported_removed.insert(id);
                }
                Some(Err(unexplained)) => self
                    .violations
                    .push(format!("I12: node {id} stopped: {unexplained}")),
            }
            // The node is restarted, as a supervisor would do.
            machine
                .back_at
                .get_or_insert(self.now + Duration::from_secs(1));
            if machine.retired {
                self.judge_retirement(id);
            }
        }
    }

    fn bring_back(&mut self) {
        let due = |at: Option<Duration>, now| at.is_some_and(|at| at <= now);
        let nodes: Vec<u64> = self
            .nodes
            .iter()
            .filter(|(_, machine)| due(machine.back_at, self.now))
            .map(|(id, _)| *id)
            .collect();
        nodes.into_iter().for_each(|id| self.start_node(id));
        let clients: Vec<u64> = self
            .clients
            .iter()
            .filter(|(_, client)| due(client.back_at, self.now))
            .map(|(number, _)| *number)
            .collect();
        clients
            .into_iter()
            .for_each(|number| self.start_client(number));
    }

    /// Ticks until `done` holds, for at most `limit`. Returns whether it holds.
    pub(super) fn run_until(
        &mut self,
        limit: Duration,
        mut done: impl FnMut(&mut Self) -> bool,
    ) -> bool {
        let deadline = self.now + limit;
        while self.now < deadline {
            if done(self) {
                return true;
            }
            self.tick();
        }
        done(self)
    }
}
