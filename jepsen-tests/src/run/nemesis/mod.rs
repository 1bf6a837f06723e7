//! The nemesis, which injects faults while clients use the cluster. Faults are drawn by
//! the run's seed, one at a time, and healed after a while. With the nemesis `all`, a
//! second fault is sometimes injected as well: a light one, which leaves every node able
//! to work.

mod disks;
mod effects;
mod expected;
mod held_links;
mod injector;
mod liveness;
mod partitions;
mod processes;
mod quorum;
mod stored;
mod victims;

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rand::RngExt as _;
use tokio::time::{Instant, sleep, sleep_until};

pub(crate) use expected::{MEMBER_LEAVES, MEMBERS_CHANGE, STOPPED};
pub(crate) use injector::Injector;

use super::faults::{Fault, Mix, Nemesis};
use super::finding::Finding;
use crate::cluster::ClusterError;
use crate::history::{self, Phase};
use crate::names::name_of;
use injector::{FaultError, Hold, Injected};
use victims::Who;

/// The quiet time before the first fault and between faults, in milliseconds.
const QUIET_MS: std::ops::Range<u64> = 1_500..4_000;
/// The probability that the nemesis `all` injects a light fault together with another.
const BESIDE: f64 = 1.0 / 3.0;
/// The time to wait for the effect of a light fault before the main fault begins.
const LIGHT_LIMIT: Duration = Duration::from_secs(4);

impl Injector {
    /// Injects one fault after another until `end`, and then heals everything. Two faults
    /// overlap only if one of them is light, meaning that it leaves every node able to work.
    pub(crate) async fn run(mut self, end: Instant) -> Vec<Finding> {
        let faults = self.stage.plan.nemesis.faults();
        while !faults.is_empty() {
            let quiet = Duration::from_millis(self.random.random_range(QUIET_MS));
            let fault = faults[self.random.random_range(0..faults.len())];
            let hold = Duration::from_millis(self.random.random_range(fault.hold_ms()));
            let light = self.light(fault);
            let waits = light.map_or(Duration::ZERO, |_| LIGHT_LIMIT);
            if Instant::now() + quiet + waits + hold > end {
                break;
            }
            sleep(quiet).await;
            self.look(&[]).await;
            if !self.act(fault, hold, light).await {
                break;
            }
            self.partition = (self.partition + 1) % self.stage.plan.partitions;
        }
        sleep_until(end).await;
        self.look(&[]).await;
        self.healed().await;
        self.findings
    }

    /// Sometimes picks a light fault to overlap with `fault`. Always returns `None` unless the
    /// nemesis is `all`.
    fn light(&mut self, fault: Fault) -> Option<Fault> {
        if self.stage.plan.nemesis != Nemesis::Mix(Mix::All) || !self.random.random_bool(BESIDE) {
            return None;
        }
        let suited = Fault::LIGHT.into_iter().filter(|one| one.goes_with(fault));
        let suited: Vec<Fault> = suited.collect();
        (!suited.is_empty()).then(|| suited[self.random.random_range(0..suited.len())])
    }

    /// Injects `fault` and heals it. The `light` fault, if any, is active throughout. Returns
    /// false when a fault cannot be healed.
    async fn act(&mut self, fault: Fault, hold: Duration, light: Option<Fault>) -> bool {
        let mut beside = None;
        if let Some(light) = light {
            match self.begin(light, Instant::now() + LIGHT_LIMIT).await {
                Ok(begun) => beside = begun.map(|injected| (light, injected)),
                Err(error) => {
                    if !self.failed(light, error).await {
                        return false;
                    }
                }
            }
        }
        let ended = self.one(fault, hold).await;
        let mut healed = true;
        // End the light fault before handling an error from the main fault, because `failed`
        // heals all faults.
        if let Some((light, injected)) = beside
            && let Err(error) = self.end(light, injected).await
        {
            healed = self.failed(light, error).await;
        }
        if let Err(error) = ended {
            healed &= self.failed(fault, error).await;
        }
        healed
    }

    async fn one(&mut self, fault: Fault, hold: Duration) -> Result<(), FaultError> {
        let until = Instant::now() + hold;
        if let Some(mut injected) = self.begin(fault, until).await? {
            self.hold(&mut injected, until).await?;
            self.end(fault, injected).await?;
        }
        Ok(())
    }

    /// Injects the fault. If it has no effect by `until`, it is undone.
    async fn begin(
        &mut self,
        fault: Fault,
        until: Instant,
    ) -> Result<Option<Injected>, FaultError> {
        let since = SystemTime::now();
        let injected = self.inject(fault).await?;
        let nodes = injected.nodes.clone();
        self.expected_failures
            .begin(&nodes, fault.expected(), since);
        if self.has_effect(&injected, until).await? {
            self.record(fault, Phase::Start, &nodes, injected.detail.clone());
            return Ok(Some(injected));
        }
        self.take_back(fault, injected).await?;
        self.did_not_land(fault, &format!("nothing shows it on {nodes:?}"));
        Ok(None)
    }

    async fn end(&mut self, fault: Fault, injected: Injected) -> Result<(), FaultError> {
        let nodes = injected.nodes.clone();
        let told = self.take_back(fault, injected).await?;
        self.record(fault, Phase::Stop, &nodes, told);
        Ok(())
    }

    async fn take_back(
        &mut self,
        fault: Fault,
        injected: Injected,
    ) -> Result<Option<String>, FaultError> {
        let nodes = injected.nodes.clone();
        self.look(&nodes).await;
        let told = self.heal(injected).await;
        self.expected_failures.end(&nodes, fault.expected());
        told
    }

    /// Records why a fault could not be injected or healed, and heals what remains of
    /// it. Returns whether the healing worked.
    async fn failed(&mut self, fault: Fault, error: FaultError) -> bool {
        let name = name_of(&fault);
        match error {
            // For example, there is no leader to hit during an election.
            FaultError::NoTarget(why) => self.did_not_land(fault, &why),
            FaultError::Cluster(late @ ClusterError::Timeout { .. }) => {
                self.find(Finding::NotLive(format!("{name}: {late}")));
            }
            error => self.find(Finding::Harness(format!("{name}: {error}"))),
        }
        self.healed().await
    }

    fn did_not_land(&self, fault: Fault, why: &str) {
        self.journal
            .note(format!("{} did not land: {why}", name_of(&fault)));
    }

    fn find(&mut self, finding: Finding) {
        self.journal.note(finding.to_string());
        self.findings.push(finding);
    }

    /// Records the nodes that have exited since the last call, and restarts those not in
    /// `held`. An exit that no fault explains is a finding.
    async fn look(&mut self, held: &[u64]) {
        let cluster = Arc::clone(&self.cluster);
        let mut cluster = cluster.lock().await;
        for node in cluster.nodes_mut() {
            let id = node.spec().id;
            let Some(status) = node.take_own_end() else {
                continue;
            };
            if self.expected_failures.explain_end(id, status) {
                self.journal.note(format!("node {id} has ended: {status}"));
            } else {
                self.find(Finding::Ended(format!("node {id}: {status}")));
            }
            if !held.contains(&id)
                && node.has_ended()
                && let Err(error) = node.start()
            {
                self.find(Finding::Harness(format!("starting node {id}: {error}")));
            }
        }
    }

    fn record(&self, fault: Fault, phase: Phase, nodes: &[u64], detail: Option<String>) {
        let word = match phase {
            Phase::Start => "injected",
            Phase::Stop => "healed",
        };
        let more = detail.as_deref().unwrap_or_default();
        let name = name_of(&fault);
        self.journal
            .note(format!("{name} {word}: nodes {nodes:?} {more}"));
        self.stage.recorder.fault(history::Fault {
            name,
            phase,
            nodes: nodes.to_vec(),
            detail,
        });
    }

    /// Calls [`Self::heal_everything`], and returns whether it worked. A failure is a
    /// finding.
    async fn healed(&mut self) -> bool {
        let healed = self.heal_everything().await;
        if let Err(error) = &healed {
            self.find(Finding::Harness(format!("healing: {error}")));
        }
        healed.is_ok()
    }

    /// Ends all network faults and pauses, and starts the nodes that have ended. This
    /// does no harm where there is no fault.
    async fn heal_everything(&mut self) -> Result<(), FaultError> {
        self.set_rules(&[])?;
        if self.network.is_some() {
            self.lift_bandwidth_limits(&self.others(0).await)?;
        }
        if let Some(links) = &self.links {
            links.set(Duration::ZERO, Duration::ZERO);
            links.release_all();
        }
        let mut cluster = self.cluster.lock().await;
        for node in cluster.nodes_mut() {
            node.resume()?;
            if node.has_ended() {
                node.start()?;
            }
        }
        Ok(())
    }

    async fn inject(&mut self, fault: Fault) -> Result<Injected, FaultError> {
        match fault {
            Fault::KillLeader => self.kill(Who::Leader).await,
            Fault::KillMinority => self.kill(Who::Minority).await,
            Fault::KillMajority => self.kill(Who::Majority).await,
            Fault::KillAll => self.kill(Who::All).await,
            Fault::PauseLeader => self.pause(Who::Leader).await,
            Fault::PauseMinority => self.pause(Who::Minority).await,
            Fault::PartitionLeader => self.isolate_leader().await,
            Fault::PartitionHalves => self.halve().await,
            Fault::PartitionOneWay => self.one_way().await,
            Fault::PartitionFlapping => self.flap().await,
            Fault::PartitionBridge => self.bridge().await,
            Fault::PartitionGraph => self.cut_graph().await,
            Fault::LimitedBandwidth => self.limit_bandwidth().await,
            Fault::PacketLoss => self.lose_packets().await,
            Fault::Delay => self.delay().await,
            Fault::HeldLinks => self.hold_links().await,
            Fault::ClockJump => self.jump_clock().await,
            Fault::PowerCut => self.cut_power(Who::Some).await,
            Fault::PowerCutAll => self.cut_power(Who::All).await,
            Fault::DiskFull => self.fill_disk().await,
            Fault::DiskSlow => self.slow_disk().await,
            Fault::DiskFailing => self.fail_disk().await,
            Fault::DiskLying => self.lie().await,
            Fault::Damage => self.damage().await,
            Fault::Emptied => self.empty().await,
            Fault::RollingRestart => Ok(self.restart_all().await),
            Fault::Transfer => self.transfer().await,
            Fault::OnePartitionQuorum => self.cut_partition().await,
        }
    }

    /// Keeps the fault going until `until`.
    async fn hold(&mut self, injected: &mut Injected, until: Instant) -> Result<(), FaultError> {
        match injected.hold {
            Hold::HeldLinks(ref schedule, began) => {
                self.follow_schedule(injected.nodes[0], schedule, began)
                    .await
            }
            Hold::Graph(ref mut probe) => {
                self.require_progress(probe, None, until).await;
                Ok(())
            }
            Hold::Bandwidth(ref mut probe, transfer) => {
                self.require_progress(probe, Some(transfer), until).await;
                Ok(())
            }
            Hold::Flapping => self.keep_flapping(injected.nodes[0], until).await,
            Hold::Restarting => self.restart_each(&injected.nodes).await,
            Hold::Cut { cut, .. } => {
                self.check_isolation(cut.partition, until).await;
                Ok(())
            }
            _ => {
                sleep_until(until).await;
                Ok(())
            }
        }
    }

    /// Heals the fault and returns a note on it, if there is one.
    async fn heal(&mut self, injected: Injected) -> Result<Option<String>, FaultError> {
        let Injected { nodes, hold, .. } = injected;
        match hold {
            Hold::Nothing | Hold::Restarting => Ok(None),
            Hold::Flapping | Hold::Rules | Hold::Graph(_) => self.set_rules(&[]).map(|()| None),
            Hold::Bandwidth(..) => self.lift_bandwidth_limits(&nodes).map(|()| None),
            Hold::Ended => self.start(&nodes).await,
            Hold::Paused => self.resume(&nodes).await.map(|()| None),
            Hold::SlowLinks | Hold::HeldLinks(..) => {
                if let Some(links) = &self.links {
                    links.set(Duration::ZERO, Duration::ZERO);
                    links.release_all();
                }
                Ok(None)
            }
            Hold::Cut { cut, .. } => {
                self.middlebox()?.lift(cut);
                Ok(None)
            }
            Hold::Clock(file, _) => self.set_clock_right(nodes[0], &file).map(|()| None),
            Hold::Slow(injection) => {
                drop(injection);
                Ok(None)
            }
            Hold::Failing(injection) => self.end_failing(nodes[0], injection).await,
            Hold::Lie(injections) => {
                self.cluster.lock().await.cut_power(&nodes).await?;
                drop(injections);
                self.start(&nodes).await
            }
            Hold::Ballast(file) => self.make_room(nodes[0], &file).await,
            Hold::Flipped { file, at, .. } => self.undo_damage(nodes[0], &file, at).await,
            Hold::Empty(dir) => self.end_emptied(nodes[0], &dir).await,
        }
    }
}
