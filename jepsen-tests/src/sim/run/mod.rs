//! One run of one seed, in this process.

mod scaled;
mod timed;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use huntlog_ids::{Layout, LogId};
use huntlog_machine::Limits;
use huntlog_node::config::RaftConfig;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use super::clients::{
    self, Archiver, Claimer, Collector, Exporter, Frozen, GroupRole, Grouped, Keyed, Liveness,
    Operator, Phase, Prober, Producer, Program, Reader, RoomCheck, Router, Straggler, Stray,
    Subscriber, Unlocker, Watcher,
};
use super::coverage::Coverage;
use super::faults::Fault;
use super::interpose;
use super::invariants::{REPLICAS, streams_bounded};
use super::kind::WorldKind;
use super::nemesis::{NEW, Nemesis, Upgrade, leave_old_release};
use super::net::LinkQuality;
use super::node::Setup;
use super::random::Random;
use super::request_faults::{Mischief, RequestFaultInjector};
use super::scarcity::Resource;
use super::thresholds;
use super::trace::{Panic, Trace};
use super::world::{Group, World};
use crate::check::{Minimum, Outcomes, judge};
use crate::groups::Scenario;
use crate::history::History;
use crate::recovery::Recovery;

/// The time-out for recovery after the last fault is healed. It allows time for the clients'
/// short time-outs to expire, for a stalled disk to finish its last sync, and for some
/// elections.
const RECOVERY: Duration = Duration::from_secs(40);

/// The time limit for a liveness check, whose own limits are all shorter.
const LIVENESS_LIMIT: Duration = Duration::from_secs(120);
const ELECTION_MAX_MS: u64 = 200;

#[derive(Debug, Clone, Copy)]
pub struct Plan {
    pub seed: u64,
    /// Simulated time under faults.
    pub chaos: Duration,
    /// The number of partitions; drawn from the seed if `None`.
    pub partitions: Option<u32>,
    /// The kind of world. If `None`, it is plain with given partitions, and else follows from the seed.
    pub world: Option<WorldKind>,
    /// A kind of fault that makes up half of all faults, in worlds that can have it.
    pub favoured: Option<Fault>,
    pub shown: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Outcome {
    pub seed: u64,
    /// Everything that went wrong; empty when all is well.
    pub violations: Vec<String>,
    /// A hash of the trace, and its number of lines.
    pub trace: (u64, u64),
    pub simulated_ms: u64,
    pub nodes: u64,
    pub partitions: u32,
    pub faults: u64,
    /// The outcomes of operations, by kind; every kind has an entry.
    pub ops: BTreeMap<String, Outcomes>,
    /// All coverage counters, including those that are zero.
    pub coverage: Vec<(String, u64)>,
}

/// Runs `plan`. Afterwards this process stays in simulated time.
pub fn run(plan: Plan) -> (Outcome, History) {
    interpose::begin(plan.seed);
    let trace = Trace::begin(plan.shown);
    thresholds::shrink(Random::new(plan.seed, 20), &trace);
    let mut random = Random::new(plan.seed, 0);
    let plain = plan.partitions.map(|_| WorldKind::Plain);
    let kind = WorldKind::of(plan.seed, plan.world.or(plain));
    if kind == WorldKind::Timed {
        return timed::run(plan, &trace);
    }
    // Most graphs of three nodes are no harder than the other partitions.
    let five = random.one_in(3) || plan.favoured == Some(Fault::PartitionGraph);
    let mut nodes = if five { 5 } else { 3 };
    let partitions = plan.partitions.unwrap_or(*random.pick(&[1, 1, 2, 4]));
    let mut of_groups = Random::new(plan.seed, 6);
    let mut of_upgrade = Random::new(plan.seed, 5);
    let mut setup = Setup {
        kind,
        zones: 0,
        look_ahead_bytes: *of_groups.pick(&[400, 1_500, 1 << 20]),
        snapshot_bytes: 20_000 << random.below(6),
        snapshot_every: Duration::from_secs(2 + random.below(20)),
        retention_bytes: random.one_in(3).then(|| 40_000 + random.below(260_000)),
        retention_age: None,
        profiles: BTreeMap::new(),
        limits: Limits {
            group_keys_max: *of_groups.pick(&[2, 4, 65_536]),
            group_parked_max: *of_groups.pick(&[1, 10_000, 10_000]),
            ..limits(&mut random)
        },
        raft: timers(&mut random),
        upgrade: Upgrade::draw(partitions, &mut of_upgrade),
        layout: Layout::new(partitions),
        balance_after_seconds: *random.pick(&[0, 1, 3, 10]),
    };
    if kind != WorldKind::Plain {
        nodes = scaled::draw(&mut setup, &mut Random::new(plan.seed, 8));
    }
    let mut of_keys = Random::new(plan.seed, 10);
    let has_keys = of_keys.one_in(2);
    if has_keys {
        lower_key_limits(&mut setup, &mut of_keys);
    }
    let (original, partitions) = (setup.layout.original, setup.layout.total());
    let usual = LinkQuality {
        latency: Duration::from_micros(100)..Duration::from_micros(300 + random.below(3_000)),
        ..LinkQuality::default()
    };
    let favoured_check = match plan.favoured {
        Some(Fault::Firewall) => Some(Frozen::Firewall),
        Some(Fault::DiskSlowAll) => Some(Frozen::SlowSyncs),
        Some(Fault::ClockJump) => Some(Frozen::Clocks),
        _ => None,
    };
    let favoured_resource = plan.favoured.and_then(Resource::of);
    // Progress is judged only without the middlebox, which answers pings and buffers whole messages.
    // Other favoured faults may need it.
    let has_request_faults = match (plan.favoured, random.one_in(2)) {
        (Some(Fault::PartitionGraph | Fault::LimitedBandwidth), _) => false,
        _ if favoured_check.is_some() || favoured_resource.is_some() => false,
        (favoured, drawn) => drawn || favoured.is_some(),
    };
    let request_faults =
        has_request_faults.then(|| RequestFaultInjector::new(Random::new(plan.seed, 4)));
    let mischief = Mischief {
        repeat_per_mille: random.below(150),
        delay_per_mille: random.below(100),
        lose_per_mille: random.below(30),
    };
    // Lost hellos would lengthen the outages of a calm world.
    let mischief = if kind == WorldKind::Calm {
        Mischief::default()
    } else {
        mischief
    };
    // In worlds that probe isolation, the middlebox starts tampering only after the probe. In the
    // others it already tampers while the cluster forms.
    let probed = kind == WorldKind::Plain && partitions > 1 && random.one_in(2);
    if let Some(request_faults) = request_faults.as_ref().filter(|_| !probed) {
        request_faults.set_mischief(mischief);
    }
    // Treasures are used only without retention, because their winners are read from the start
    // of the log, which retention would delete.
    let treasures = setup.retention_bytes.is_none();
    // A pool's hunts are set up under faults, which only simple hunts allow.
    let operators =
        (0..partitions).map(|at| operator(&mut random, treasures && at < original, partitions));
    let operators = operators.collect();
    let mut world = World::new(
        plan.seed,
        setup,
        usual,
        trace.clone(),
        operators,
        request_faults.clone(),
    );
    let ids: Vec<u64> = (1..=nodes).collect();
    *world.common().members.lock() = ids.clone();
    let (upgrade, is_mixed) = (world.setup.upgrade, world.setup.is_mixed());
    for id in &ids {
        // Node 1 is always old, so that the cluster is formed at the old release's level.
        let old = upgrade.filter(|_| *id == 1 || !is_mixed || random.one_in(2));
        world.add_node(*id, &ids, old.map_or(NEW, Upgrade::release));
    }
    world.add_operators(0..original);
    let ready = world.run_until(Duration::from_secs(30), |world| {
        let mut groups = world.groups.iter();
        groups.all(|group| group.operator.is_set_up() || group.shared.is_in_pool())
    });
    let mut stages = Stages {
        nemesis: Nemesis::new(&world, plan.favoured),
        world,
        random,
        audiences: Vec::new(),
        scenario: None,
        at_rest: BTreeMap::new(),
    };
    let (mut archiver, mut of_backups) = (None, Random::new(plan.seed, 7));
    if ready {
        stages.add_watcher();
        if let Some(request_faults) = request_faults.filter(|_| probed) {
            stages.probe_isolation(&request_faults);
            request_faults.set_mischief(mischief);
        }
        // The workload would need more than the whole of a slow link.
        let mut of_liveness = Random::new(plan.seed, 9);
        if !has_request_faults
            && (of_liveness.one_in(2) || plan.favoured == Some(Fault::LimitedBandwidth))
        {
            stages.check_liveness(Frozen::Bandwidth, &mut of_liveness);
        }
        let drawn = *of_liveness.pick(&[Frozen::Firewall, Frozen::SlowSyncs, Frozen::Clocks]);
        if !has_request_faults {
            stages.check_liveness(favoured_check.unwrap_or(drawn), &mut of_liveness);
        }
        stages.add_straggler();
        stages.populate_across();
        for group in 0..stages.world.groups.len() {
            stages.populate(group);
        }
        // With few sessions, the check's client may have to wait for room. With retention, the quorum
        // may delete a subscriber's next events before it has left a node that is cut off.
        let setup = &stages.world.setup;
        if !has_request_faults && !setup.has_few_sessions() && setup.retention_bytes.is_none() {
            stages.check_liveness(Frozen::Graph, &mut of_liveness);
        }
        if let Some(Upgrade::FromOldDirectory { .. }) = upgrade {
            leave_old_release(&mut stages.world, &mut of_upgrade);
        }
        for group in 0..stages.world.groups.len() {
            stages.add_historian(group);
        }
        stages.add_group(&mut of_groups);
        archiver = stages.add_archiver(&mut of_backups);
        if has_keys {
            stages.add_keyed(of_keys);
        }
        stages.add_conditional_writers(Random::new(plan.seed, 23));
        stages.add_eraser(Random::new(plan.seed, 11));
        let game = stages.add_game(Random::new(plan.seed, 21));
        if !has_request_faults {
            stages.check_room(favoured_resource, Random::new(plan.seed, 22));
        }
        stages.world.add_operators(original..partitions);
        if kind.is_placed() {
            stages.run_placed(plan.chaos);
        } else {
            stages.chaos(plan.chaos);
            stages.recover();
        }
        if let Some((group, game)) = game.filter(|_| thresholds::ARE_HOOKED) {
            let probe = Arc::new(clients::WorkProbe::new(game));
            stages.run_to_end(group, probe, RECOVERY, |_| {});
        }
    } else {
        stages.fault("no cluster formed, and nothing is broken yet".to_owned());
    }
    let mut world = stages.world;
    if let Some(found) = stages.scenario.map(|scenario| scenario.judge()) {
        world.violations.extend(found.violations);
        world.common().coverage.lock().of_group.extend(found.counts);
    }
    // A node's metrics are checked only while the node is ready. Wait until at least one
    // check was made.
    world.run_until(RECOVERY, |world| {
        world.judge_bounds();
        world.common().coverage.lock().bounds_judged > 0
    });
    world.judge_order_of_deletions();
    world.judge_disks();
    world.judge_removed();
    world.judge_sessions();
    world.keep_all_counts();
    let history = world.common().recorder.history();
    let minimum = Minimum {
        ok_ops: 20,
        faults: 2,
    };
    let judgement = judge(&history, minimum);
    if let Some((number, recovery)) = archiver.filter(|_| world.violations.is_empty()) {
        super::restore::run(&mut world, number, &recovery, of_backups);
    }
    let mut violations = std::mem::take(&mut world.violations);
    for Group { shared, .. } in &world.groups {
        let placed = |what: &String| format!("{what} (partition {})", shared.partition);
        violations.extend(shared.seen.lock().violations.iter().map(placed));
    }
    violations.extend(judgement.violations.iter().map(ToString::to_string));
    if violations.is_empty() {
        let too_little = judgement.insufficient.into_iter();
        let too_little = too_little.chain(not_judged(&world.common().coverage.lock()));
        violations.extend(too_little.map(|why| format!("no verdict: {why}")));
    }
    let outcome = outcome(&world, nodes, violations, judgement.counts.ops);
    (outcome, history)
}

/// Sums up a run that has ended.
fn outcome(
    world: &World,
    nodes: u64,
    mut violations: Vec<String>,
    ops: BTreeMap<String, Outcomes>,
) -> Outcome {
    violations.extend(streams_bounded().err());
    let panics = world.trace.panics().into_iter();
    violations.extend(panics.map(|Panic { host, text }| format!("a panic on {host}: {text}")));
    let coverage = world.common().coverage.lock().clone();
    Outcome {
        seed: world.seed,
        violations,
        trace: world.trace.digest(),
        simulated_ms: u64::try_from(world.now.as_millis()).unwrap_or(u64::MAX),
        nodes,
        partitions: world.setup.layout.total(),
        faults: coverage.faults(),
        ops: outcomes_of_all(ops),
        coverage: coverage.rows(),
    }
}

/// The kinds of the clients' operations, by their names in the history.
const OPS: [&str; 8] = [
    "append", "resend", "read", "stale", "poll", "open", "claim", "who",
];

/// Adds an empty entry for each kind of operation that did not occur.
fn outcomes_of_all(mut ops: BTreeMap<String, Outcomes>) -> BTreeMap<String, Outcomes> {
    for f in OPS {
        ops.entry(f.to_owned()).or_default();
    }
    ops
}

/// Returns a complaint for each mandatory check that this run has not made.
fn not_judged(coverage: &Coverage) -> Vec<String> {
    [
        (
            "no disk was held against what is acknowledged (I1)",
            coverage.disks_judged,
        ),
        (
            "no digest of one node was that of another (I7)",
            coverage.states_compared,
        ),
        (
            "no node was held against its limits (I11)",
            coverage.bounds_judged,
        ),
        (
            "no stamp was held against the true time (I49)",
            coverage.stamps_judged,
        ),
    ]
    .into_iter()
    .filter(|(_, count)| *count == 0)
    .map(|(what, _)| what.to_owned())
    .collect()
}

/// Draws the nodes' timers: the defaults or slower ones.
fn timers(random: &mut Random) -> RaftConfig {
    let [heartbeat_ms, election_min_ms, election_max_ms] = match random.one_in(3) {
        true => [50, 150, 300],
        false => [30, 100, ELECTION_MAX_MS],
    };
    RaftConfig {
        heartbeat_ms,
        election_min_ms,
        election_max_ms,
        ignore_digests_through: 0,
        ignore_digests_partition: 0,
    }
}

/// Draws the state machine's limits. In some worlds they are low enough to be reached in a
/// short run.
fn limits(random: &mut Random) -> Limits {
    let mut limits = Limits::default();
    if random.one_in(3) {
        limits.session_idle_ms = 2_000 + random.below(6_000);
        limits.idle_step_ms_max = 1_000;
        if random.one_in(2) {
            // Fewer sessions than clients, so that idle ones are evicted.
            limits.max_sessions = 3 + u32::try_from(random.below(5)).expect("a few");
            limits.evictable_idle_ms = limits.idle_step_ms_max + 100 + random.below(800);
        }
    }
    if random.one_in(3) {
        limits.result_budget_bytes = 500 + random.below(20_000);
        limits.results_per_session = 1 + u32::try_from(random.below(8)).expect("a few");
    }
    // This limit is low enough for a batch of the simulation to exceed it.
    limits.unlocked_bytes_per_entry = 100_000;
    limits
}

/// Lowers the limits of idempotency keys in some worlds, so that the table fills or keys expire.
fn lower_key_limits(setup: &mut Setup, random: &mut Random) {
    if random.one_in(2) {
        setup.limits.keys_per_identity_max = *random.pick(&[4, 8, 12]);
    }
    if setup.expires_sessions() && random.one_in(2) {
        setup.limits.key_kept_ms = 1_000 + random.below(3_000);
    }
}

/// Returns one partition's share of `count` clients or hunts, so that the cost of a world grows
/// more slowly than its number of partitions.
fn share(count: u64, partitions: u32) -> u64 {
    count.div_ceil(partitions.into())
}

fn operator(random: &mut Random, treasures: bool, partitions: u32) -> Arc<Operator> {
    let count = if treasures && random.one_in(partitions.into()) {
        random.below(4)
    } else {
        0
    };
    let limits = (0..count).map(|_| 1 + random.below(2)).collect();
    Arc::new(Operator {
        keys: share(1 + random.below(3), partitions),
        limits,
        players: 2 + random.below(4),
        state: Mutex::new(clients::OperatorState::new(Random::new(random.next(), 0))),
        ordered: Notify::new(),
    })
}

struct Stages {
    world: World,
    nemesis: Nemesis,
    random: Random,
    audiences: Vec<Audience>,
    /// The durable group, in worlds that have one.
    scenario: Option<Arc<Scenario>>,
    /// The newest membership entry of each partition when the placement last came to rest.
    at_rest: BTreeMap<u32, LogId>,
}

/// The clients that read a whole partition at the end of the run.
struct Audience {
    subscribers: Vec<Arc<Subscriber>>,
    /// The reader's machine number, and the reader.
    reader: (u64, Arc<Reader>),
    /// The members that the reader was told to read from.
    asked: Vec<u64>,
}

impl Stages {
    fn fault(&mut self, what: String) {
        self.world.trace.line(&format!("violation: {what}"));
        self.world.violations.push(what);
    }

    fn own(&mut self) -> Random {
        Random::new(self.random.next(), 0)
    }

    fn add_watcher(&mut self) {
        let watcher = Watcher {
            groups: self.world.all_shared(),
            random: Mutex::new(self.own()),
            questions: 1.into(),
        };
        self.world.add_client(0, Arc::new(watcher));
    }

    /// Adds the client of `held-links`, unless its sessions could evict those of other clients.
    fn add_straggler(&mut self) {
        if !self.world.setup.has_few_sessions() {
            let straggler = Straggler::new(self.world.all_shared(), self.own());
            self.world.add_client(0, Arc::new(straggler));
        }
    }

    fn probe_isolation(&mut self, request_faults: &RequestFaultInjector) {
        let prober = Prober {
            groups: self.world.all_shared(),
            middlebox: request_faults.middlebox.clone(),
            random: self.own(),
            finished: Mutex::new(false),
        };
        self.run_to_end(0, Arc::new(prober), RECOVERY, |_| {});
    }

    /// Requires progress of one original partition, while `frozen` is the only fault.
    fn check_liveness(&mut self, frozen: Frozen, random: &mut Random) {
        let setup = &self.world.setup;
        let group = usize::try_from(random.below(setup.layout.original.into())).expect("a few");
        let check = Arc::new(Liveness {
            frozen,
            slack: setup.raft.election_max_ms as f64 / ELECTION_MAX_MS as f64,
            random: Random::new(random.next(), 0),
            finished: Mutex::new(false),
            changes: Mutex::default(),
        });
        self.run_to_end(group, check.clone(), LIVENESS_LIMIT, |world| {
            for (id, change) in check.changes.lock().drain(..) {
                world.change_machine(id, change);
            }
        });
    }

    /// Judges I54 in one original partition of some worlds, while a shortage is the only fault. The
    /// check's sessions must last until it needs them.
    fn check_room(&mut self, favoured: Option<Resource>, mut random: Random) {
        let setup = &self.world.setup;
        if setup.expires_sessions() {
            return;
        }
        let resources = match favoured {
            Some(resource) => vec![resource; 2],
            None if random.one_in(3) => vec![*random.pick(&[Resource::Memory, Resource::Disk])],
            None => return,
        };
        let group = usize::try_from(random.below(setup.layout.original.into())).expect("a few");
        let usual_keys_max = Limits::default().keys_per_identity_max;
        let check = Arc::new(RoomCheck {
            resources,
            uses_keys: setup.limits.keys_per_identity_max == usual_keys_max,
            random,
            has_ended: false.into(),
            changes: Mutex::default(),
        });
        self.run_to_end(group, check.clone(), LIVENESS_LIMIT, |world| {
            for (id, change) in check.changes.lock().drain(..) {
                world.change_machine(id, change);
            }
        });
    }

    /// Runs a client to its end, and takes its machine away again.
    fn run_to_end(
        &mut self,
        group: usize,
        program: Arc<dyn Program>,
        limit: Duration,
        at_each_tick: impl Fn(&mut World),
    ) {
        let number = self.world.add_client(group, program.clone());
        let is_done = |world: &mut World| {
            at_each_tick(world);
            program.done(Phase::Chaos)
        };
        if !self.world.run_until(limit, is_done) {
            self.fault(format!("liveness: the {} comes to no end", program.name()));
        }
        self.world.clients.remove(&number);
    }

    /// Adds the clients that use several partitions.
    fn populate_across(&mut self) {
        let groups = self.world.all_shared();
        if groups.len() == 1 {
            return;
        }
        // The router and the stray client rely on their sessions never expiring.
        if !self.world.setup.expires_sessions() {
            let router = Router::new(groups.clone(), self.own());
            self.world.add_client(0, Arc::new(router));
            let stray = Stray::new(groups.clone(), self.own());
            self.world.add_client(0, Arc::new(stray));
        }
        // The collector and the exporter expect every offset.
        if self.world.setup.retention_bytes.is_none() {
            let collector = Collector::new(groups, self.own());
            self.world.add_client(0, Arc::new(collector));
            let exporter = Exporter::new(self.own());
            self.world.add_client(0, Arc::new(exporter));
        }
    }

    /// Adds a durable group with its clients. Its checkers read the log from its start, and its
    /// sessions would evict those of other clients.
    fn add_group(&mut self, random: &mut Random) {
        let setup = &self.world.setup;
        if setup.retention_bytes.is_some() || setup.expires_sessions() {
            return;
        }
        let scenario = Scenario::new(
            self.world.common().recorder.clone(),
            setup.layout.clone(),
            random.next(),
        );
        let workers = (0..2 + random.below(2)).map(|slot| GroupRole::Worker { slot });
        for role in workers.chain([GroupRole::Operator, GroupRole::Feeder]) {
            let random = Mutex::new(Random::new(random.next(), 0));
            self.world.add_client(
                0,
                Arc::new(Grouped {
                    scenario: scenario.clone(),
                    role,
                    random,
                }),
            );
        }
        self.scenario = Some(scenario);
    }

    /// Adds the client that takes backups, in half of the worlds in which its session cannot
    /// expire and no pool is added. Returns its machine's number.
    fn add_archiver(&mut self, random: &mut Random) -> Option<(u64, Arc<Recovery>)> {
        let setup = &self.world.setup;
        if setup.expires_sessions() || setup.kind.has_pool() || random.one_in(2) {
            return None;
        }
        let recovery = Arc::new(Recovery::new(setup.layout.original));
        let archiver = Archiver {
            recovery: recovery.clone(),
            random: Mutex::new(Random::new(random.next(), 0)),
            has_ended: false.into(),
        };
        Some((self.world.add_client(0, Arc::new(archiver)), recovery))
    }

    /// Adds the client that appends with idempotency keys, to one of the partitions.
    fn add_keyed(&mut self, mut random: Random) {
        let group = usize::try_from(random.below(self.world.groups.len() as u64)).expect("a few");
        let keyed = Keyed::new(&self.world.setup.limits, random);
        self.world.add_client(group, Arc::new(keyed));
    }

    /// Adds the bank and the latecomer to an original partition. They need the newest feature level from
    /// the start. The bank also needs all of its history, and of its keys.
    fn add_conditional_writers(&mut self, mut random: Random) {
        let setup = &self.world.setup;
        if setup.upgrade.is_some() {
            return;
        }
        let group = usize::try_from(random.below(setup.layout.original.into())).expect("a few");
        let usual = Limits::default();
        let uses_keys = setup.limits.keys_per_identity_max == usual.keys_per_identity_max
            && setup.limits.key_kept_ms == usual.key_kept_ms;
        let has_bank = uses_keys && setup.retention_bytes.is_none();
        // A load would keep one of the few sessions for ever.
        if !setup.has_few_sessions() {
            let latecomer = clients::Latecomer::new(uses_keys, Random::new(random.next(), 0));
            self.world.add_client(group, Arc::new(latecomer));
        }
        if has_bank {
            let tellers = clients::Tellers::new(&self.world.groups[group].shared, random);
            self.world.add_client(group, Arc::new(tellers));
        }
    }

    /// Adds the client that erases, to an original partition of a world with compactions, unless its
    /// session could evict those of other clients.
    fn add_eraser(&mut self, mut random: Random) {
        let setup = &self.world.setup;
        if self.nemesis.compacts() && !setup.expires_sessions() {
            let group = usize::try_from(random.below(setup.layout.original.into())).expect("a few");
            let eraser = clients::Eraser::new(random);
            self.world.add_client(group, Arc::new(eraser));
        }
    }

    /// Adds the game to an original partition, unless its sessions could evict those of other clients.
    fn add_game(&mut self, mut random: Random) -> Option<(usize, Arc<clients::Game>)> {
        let setup = &self.world.setup;
        if setup.expires_sessions() {
            return None;
        }
        let group = usize::try_from(random.below(setup.layout.original.into())).expect("a few");
        let game = Arc::new(clients::Game::new(random));
        self.world.add_client(group, game.clone());
        Some((group, game))
    }

    /// Adds the clients of a partition.
    fn populate(&mut self, group: usize) {
        let Group {
            operator, shared, ..
        } = &self.world.groups[group];
        let (operator, forgets) = (operator.clone(), shared.forgotten.is_some());
        let partitions = self.world.setup.layout.total();
        let (keys, claims) = (operator.keys, operator.limits.len() as u64);
        let producers = share(2 + self.random.below(4), partitions);
        let mut sessions = 0;
        for serial in 0..producers {
            // Some producers share a session and fence each other, but not in worlds that
            // forget sessions. The client library silently reopens a forgotten session in which
            // no batch was applied. Other producers sharing it could then not tell whether an
            // answer refers to the old session or the new one.
            if serial == 0 || forgets || !self.random.one_in(4) {
                sessions += 1;
            }
            let producer = Producer {
                session: format!("producer-{sessions}"),
                // Values are unique across partitions.
                serial: 100 * group as u64 + serial,
                keys,
                window: 1 + usize::try_from(self.random.below(8)).expect("a few"),
                timeout: {
                    let drawn = *self.random.pick(&clients::PRODUCER_TIMEOUTS);
                    if self.world.setup.has_few_sessions() {
                        // Use the short time-out. With the long one, pending appends must
                        // succeed after healing, but an evicted producer may still be waiting
                        // for room in the session table.
                        clients::PRODUCER_TIMEOUTS[0]
                    } else {
                        drawn
                    }
                },
                pace: match self.random.below(4) {
                    // Sometimes the pause is so long that the idle session is forgotten.
                    0 => Duration::from_millis(1_000 + self.random.below(6_000)),
                    _ => Duration::from_millis(5 + self.random.below(200)),
                },
                values_max: 900 * keys / producers,
                disk: Mutex::new(clients::ProducerDisk::new(self.own())),
            };
            self.world.add_client(group, Arc::new(producer));
        }
        let mut readers = Vec::new();
        for serial in 0..share(1 + self.random.below(3), partitions) {
            let reader = Arc::new(Reader {
                serial,
                keys,
                claims,
                pace: Duration::from_millis(20 + self.random.below(400)),
                timeout: match self.random.one_in(3) {
                    true => clients::TIMEOUT,
                    false => Duration::from_millis(100 + self.random.below(500)),
                },
                disk: Mutex::new(clients::ReaderDisk::new(self.own())),
            });
            let number = self.world.add_client(group, reader.clone());
            readers.push((number, reader));
        }
        let mut subscribers = Vec::new();
        for key in 0..keys {
            let subscriber = Arc::new(Subscriber {
                key,
                node: None,
                disk: Mutex::new(clients::SubscriberDisk::new(self.own())),
            });
            self.world.add_client(group, subscriber.clone());
            subscribers.push(subscriber);
        }
        self.audiences.push(Audience {
            subscribers,
            reader: readers.swap_remove(0),
            asked: Vec::new(),
        });
        for serial in 0..operator.players.min(if claims > 0 { u64::MAX } else { 0 }) {
            let claimer = Claimer {
                serial,
                limits: operator.limits.clone(),
                disk: Mutex::new(clients::ClaimerDisk::new(self.own())),
            };
            self.world.add_client(group, Arc::new(claimer));
        }
        // Skip this client in worlds that forget sessions: its session could evict another
        // client's.
        let has_room = !forgets && !self.world.setup.has_few_sessions();
        if has_room && self.random.one_in(6 * u64::from(partitions)) {
            let disk = Mutex::new(clients::UnlockerDisk::new(self.own()));
            self.world.add_client(group, Arc::new(Unlocker { disk }));
        }
    }

    /// Adds the client that asks about the past, unless its session could evict another client's.
    fn add_historian(&mut self, group: usize) {
        let setup = &self.world.setup;
        let forgets = self.world.groups[group].shared.forgotten.is_some();
        let has_room = !forgets && !setup.has_few_sessions();
        if has_room && self.random.one_in(2 * u64::from(setup.layout.total())) {
            let historian = clients::Historian::new(self.own());
            self.world.add_client(group, Arc::new(historian));
        }
    }

    fn chaos(&mut self, time: Duration) {
        let end = self.world.now + time;
        while self.world.now < end {
            self.nemesis.act(&mut self.world);
            self.world.tick();
        }
    }

    /// Heals every fault, and checks that the cluster recovers.
    fn recover(&mut self) {
        self.nemesis.heal(&mut self.world);
        if !self.replace_hung_disk() {
            return;
        }
        let is_placed = self.world.setup.kind.is_placed();
        self.world.phase.send_replace(Phase::Healed);
        self.scenario.iter().for_each(|scenario| scenario.heal());
        let answered = |world: &mut World| {
            world
                .clients
                .values()
                .all(|client| client.program.done(Phase::Healed))
        };
        if !self.world.run_until(RECOVERY, answered) {
            let waiting = self.waiting(Phase::Healed);
            self.fault(format!(
                "liveness: {} s after everything was healed nothing is acknowledged to {waiting}",
                RECOVERY.as_secs()
            ));
            return;
        }
        if is_placed && !self.converge() {
            return;
        }
        self.world.phase.send_replace(Phase::Draining);
        let settled = |world: &mut World| {
            let members = world.members();
            let roster = world.common().seen.lock().roster();
            let come_to_the_same = |group: &Group| {
                let acknowledged = group.acknowledged();
                let seen = group.shared.seen.lock();
                match (is_placed, group.shared.partition) {
                    (true, 1..) => {
                        // A move ends without a learner left behind.
                        let hosts = seen.members().unwrap_or_default();
                        hosts.len() == REPLICAS && seen.settled(&hosts, acknowledged)
                    }
                    _ => seen.settled(&members, acknowledged) && seen.roster() == roster,
                }
            };
            world.operator().leaves_members()
                && world.operator().is_finalized()
                && world.groups.iter().all(come_to_the_same)
                && world
                    .clients
                    .values()
                    .all(|client| client.process.is_some() && client.program.quiet())
        };
        if !self.world.run_until(RECOVERY, settled) {
            let waiting = self.waiting(Phase::Draining);
            let groups = self.world.groups.iter();
            let nodes: Vec<_> = groups
                .map(|group| group.shared.seen.lock().brief())
                .collect();
            self.fault(format!(
                "liveness: nodes do not come to the same: {nodes:?}; waiting: {waiting}"
            ));
            return;
        }
        self.drain();
    }

    /// Reads every partition to its end.
    fn drain(&mut self) {
        let mut audiences = std::mem::take(&mut self.audiences);
        for (audience, group) in audiences.iter().zip(&self.world.groups) {
            let end = group.shared.seen.lock().end_offset();
            for subscriber in &audience.subscribers {
                subscriber.drain_to(end);
            }
        }
        let drained = |world: &mut World| {
            // Look up the members again: a removal requested during the faults can still take
            // effect, and a removed node no longer answers.
            let members = world.members();
            for audience in &mut audiences {
                if audience.asked != members {
                    audience.asked.clone_from(&members);
                    let (number, reader) = audience.reader.clone();
                    let members = members.clone();
                    world.run_client(number, move |shared, ip| {
                        reader.finish(shared, ip, members).boxed()
                    });
                }
            }
            audiences
                .iter()
                .all(|audience| audience.reader.1.finished())
                && world
                    .clients
                    .values()
                    .all(|client| client.program.done(Phase::Draining))
        };
        if !self.world.run_until(RECOVERY, drained) {
            let waiting = self.waiting(Phase::Draining);
            self.fault(format!(
                "liveness: not everything is read to its end by {waiting}"
            ));
        }
    }

    fn waiting(&self, phase: Phase) -> String {
        let waiting: Vec<String> = self
            .world
            .clients
            .values()
            .filter(|client| !client.program.done(phase) || !client.program.quiet())
            .map(|client| client.program.name())
            .collect();
        waiting.join(", ")
    }
}
