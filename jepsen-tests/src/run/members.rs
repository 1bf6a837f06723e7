//! Workloads `membership` and `placement`: while clients append and nodes fail, members are
//! replaced by new nodes, one after another.

use std::fmt::Display;
use std::sync::{Arc, PoisonError};
use std::time::{Duration, SystemTime};

use huntlog_client::proto::{ErrorReason, GetPlacementResponse, NodeAddress, PlacementState};
use huntlog_client::{CallError, Client};
use rand::RngExt as _;
use rand::rngs::SmallRng;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use super::expected_failures::ExpectedFailures;
use super::final_checks::unexpected_failures;
use super::finding::Finding;
use super::journal::Journal;
use super::links::Links;
use super::minimum::{HEALED, REPLACED};
use super::nemesis::{MEMBER_LEAVES, MEMBERS_CHANGE};
use super::plan::{REPLICAS, Workload};
use super::prepare::{equip, spec};
use super::stage::{NodeClient, Stage};
use crate::cluster::Cluster;
use crate::history::{Fault, Phase};
use crate::network::Network;

/// The pause between two changes, in milliseconds.
const PAUSE_MS: std::ops::Range<u64> = 1_000..4_000;
/// The number of attempts at one step of a replacement. Within each attempt the client
/// library retries until its time-out.
const ATTEMPTS: u32 = 6;
/// The period in which AUDIT_UNAVAILABLE refusals do not count as attempts. A node with a full disk
/// refuses every attempt immediately, so this period is longer than a fault.
const AUDIT_TIMEOUT: Duration = Duration::from_secs(30);
const HEAL_AFTER: Duration = Duration::from_secs(5);
/// The time limit for one step in a placed cluster, once the faults are healed.
const MOVES_LIMIT: Duration = Duration::from_secs(60);
/// The pause between two attempts at such a step.
const POLL: Duration = Duration::from_millis(250);

/// Replaces members until the load stops.
pub(super) struct Replacer {
    pub(super) stage: Arc<Stage>,
    /// The client for membership changes, which need a longer time-out.
    pub(super) client: Client,
    pub(super) cluster: Arc<Mutex<Cluster>>,
    pub(super) network: Option<Arc<std::sync::Mutex<Network>>>,
    /// The links between the nodes, if the nemesis needs them.
    pub(super) links: Option<Arc<Links>>,
    pub(super) expected_failures: Arc<ExpectedFailures>,
    pub(super) journal: Arc<Journal>,
    pub(super) random: SmallRng,
    pub(super) next_id: u64,
}

/// A replaced member's id, and the findings about it.
type Replaced = Result<(u64, Vec<Finding>), String>;

impl Replacer {
    pub(super) async fn run(mut self) -> Vec<Finding> {
        let findings = match self.stage.plan.workload {
            Workload::Placement => self.run_placed().await,
            _ => Ok(self.replace_in_turn(&[REPLACED]).await),
        };
        findings.unwrap_or_else(|why| vec![Finding::NotLive(why)])
    }

    /// Turns placement on, replaces members, and waits until the planner is done.
    async fn run_placed(&mut self) -> Result<Vec<Finding>, String> {
        // Replicas can move at any time, so this period never ends.
        self.expected_failures
            .begin(&self.everybody().await, &MEMBERS_CHANGE, SystemTime::now());
        let set = || self.client.set_placement(REPLICAS, Some(HEAL_AFTER));
        self.persist("turning placement on", set).await?;
        let mut findings = self.replace_in_turn(&[REPLACED, HEALED]).await;
        let is_done = |placement: &GetPlacementResponse| placement.state() == PlacementState::Done;
        let done = self.await_placement("ending all moves", is_done).await;
        findings.extend(done.err().map(Finding::NotLive));
        Ok(findings)
    }

    /// Replaces one member in each of the `ways`, again and again until the load stops.
    async fn replace_in_turn(&mut self, ways: &[&str]) -> Vec<Finding> {
        let is_placed = self.stage.plan.workload == Workload::Placement;
        let mut findings = Vec::new();
        loop {
            let pause = Duration::from_millis(self.random.random_range(PAUSE_MS));
            tokio::select! {
                () = self.stage.until_stopped() => return findings,
                () = sleep(pause) => {}
            }
            for way in ways {
                let new = self.next_id;
                self.next_id += 1;
                let mut everybody = self.everybody().await;
                everybody.push(new);
                let since = SystemTime::now();
                self.expected_failures
                    .begin(&everybody, &MEMBERS_CHANGE, since);
                self.record(way, Phase::Start, vec![new]);
                let replaced = match is_placed {
                    true => self.replace_placed(new, *way == HEALED).await,
                    false => self.replace(new).await,
                };
                match replaced {
                    Ok((old, log_findings)) => {
                        self.journal
                            .note(format!("node {new} has taken the place of {old}"));
                        self.record(way, Phase::Stop, vec![old, new]);
                        findings.extend(log_findings);
                    }
                    Err(why) => {
                        self.journal.note(format!("replacing a member: {why}"));
                        findings.push(Finding::NotLive(format!("replacing a member: {why}")));
                    }
                }
                if !is_placed {
                    self.expected_failures.end(&everybody, &MEMBERS_CHANGE);
                }
            }
        }
    }

    /// Puts the node `new` in the place of the member with the lowest id.
    async fn replace(&self, new: u64) -> Replaced {
        let address = self.start(new).await?;
        let client = self.client.clone();
        repeat(|| client.add_member(address.clone(), false)).await?;
        repeat(|| client.promote_member(new, false)).await?;
        let old = self.choose_leaver().await?;
        repeat(|| client.remove_member(old, false)).await?;
        Ok((old, self.retire(old, &address).await?))
    }

    /// Does the same with placement. A member that `is_lost` is killed, and is removed only once
    /// the cluster has rebuilt its replicas by itself.
    async fn replace_placed(&self, new: u64, is_lost: bool) -> Replaced {
        let address = self.start(new).await?;
        let add = || self.client.add_member(address.clone(), false);
        self.persist(&format!("adding node {new}"), add).await?;
        let old = self.choose_leaver().await?;
        let removing = format!("removing node {old}");
        let remove = || self.client.remove_member(old, false);
        if !is_lost {
            self.persist(&removing, remove).await?;
            return Ok((old, self.retire(old, &address).await?));
        }

        let log_findings = self.retire(old, &address).await?;
        self.journal.note(format!("node {old} is lost for good"));
        let is_healed = |placement: &GetPlacementResponse| {
            let mut voters = placement.partitions.iter().map(|it| &it.voter_ids);
            placement.replicas == REPLICAS
                && voters.all(|ids| ids.len() == REPLICAS as usize && !ids.contains(&old))
        };
        self.await_placement(&format!("healing node {old}"), is_healed)
            .await?;
        self.persist(&removing, remove).await?;
        Ok((old, log_findings))
    }

    /// Returns the member with the lowest id, and expects its exit: it may learn of its removal
    /// and exit before `remove_member` returns.
    async fn choose_leaver(&self) -> Result<u64, String> {
        let old = self.everybody().await.into_iter().min();
        let old = old.ok_or("there are no members")?;
        self.expected_failures
            .begin(&[old], &MEMBER_LEAVES, SystemTime::now());
        Ok(old)
    }

    /// Turns the clients from the node `old` to `new`, and ends `old` for good. Returns the
    /// findings about it.
    async fn retire(&self, old: u64, new: &NodeAddress) -> Result<Vec<Finding>, String> {
        let node = NodeClient::new(new.node_id, &new.client_address, &self.stage.target);
        self.stage
            .replace_node(old, node.map_err(|e| e.to_string())?);
        let mut cluster = self.cluster.lock().await;
        let removed = cluster.remove(old).await.map_err(|e| e.to_string())?;
        drop(cluster);
        if let Some(links) = &self.links {
            links.remove_node(old);
        }
        let log_findings =
            removed.map(|mut node| unexpected_failures(&mut node, &self.expected_failures));
        Ok(log_findings.unwrap_or_default())
    }

    async fn await_placement(
        &self,
        what: &str,
        is_wanted: impl Fn(&GetPlacementResponse) -> bool,
    ) -> Result<(), String> {
        let is_wanted = &is_wanted;
        let look = || async move {
            let placement = self.client.placement().await.map_err(|e| e.to_string())?;
            match is_wanted(&placement) {
                true => Ok(()),
                false => Err(format!("{placement:?}")),
            }
        };
        self.persist(what, look).await
    }

    /// Repeats a step until it succeeds. Faults can hold up moves for as long as they go on, so
    /// the time limit begins only when they are healed.
    async fn persist<T, E: Display, F>(
        &self,
        what: &str,
        step: impl Fn() -> F,
    ) -> Result<(), String>
    where
        F: Future<Output = Result<T, E>>,
    {
        let mut deadline = Instant::now() + MOVES_LIMIT;
        while let Err(why) = step().await {
            if !self.stage.stopped() {
                deadline = Instant::now() + MOVES_LIMIT;
            } else if Instant::now() >= deadline {
                return Err(format!("{what}, after healing: {why}"));
            }
            sleep(POLL).await;
        }
        Ok(())
    }

    fn record(&self, name: &str, phase: Phase, nodes: Vec<u64>) {
        self.stage.recorder.fault(Fault {
            name: name.to_owned(),
            phase,
            nodes,
            detail: None,
        });
    }

    /// Starts a node that waits to be added.
    async fn start(&self, id: u64) -> Result<NodeAddress, String> {
        let mut cluster = self.cluster.lock().await;
        let dir = cluster.dir().to_owned();
        let spec = match &self.network {
            None => spec(None, &dir, id),
            Some(network) => {
                let mut network = network.lock().unwrap_or_else(PoisonError::into_inner);
                network.add_node(id).map_err(|e| e.to_string())?;
                if let Some(links) = &self.links {
                    let taken = links.add_node(&mut network, id);
                    taken.map_err(|e| e.to_string())?;
                }
                spec(Some(&network), &dir, id)
            }
        };
        let address = NodeAddress {
            node_id: id,
            peer_address: spec.peer_address(),
            client_address: spec.client_address(),
        };
        cluster.prepare_spec(spec, "").map_err(|e| e.to_string())?;
        equip(&mut cluster, &self.stage.plan, id).map_err(|e| e.to_string())?;
        cluster.node(id).start().map_err(|e| e.to_string())?;
        Ok(address)
    }

    async fn everybody(&self) -> Vec<u64> {
        let cluster = self.cluster.lock().await;
        let ids = cluster.nodes().iter().map(|node| node.spec().id);
        ids.collect()
    }
}

/// Tries a membership change up to [`ATTEMPTS`] times. It can fail because a node is
/// dead or because another change is in progress. Every change is idempotent, so that
/// it can be repeated.
async fn repeat<T, F>(mut change: impl FnMut() -> F) -> Result<T, String>
where
    F: Future<Output = Result<T, CallError>>,
{
    let (mut attempts, began) = (1, Instant::now());
    loop {
        match change().await {
            Ok(done) => return Ok(done),
            Err(CallError::Refused(refusal))
                if refusal.reason == ErrorReason::AuditUnavailable
                    && began.elapsed() < AUDIT_TIMEOUT => {}
            Err(error) if attempts >= ATTEMPTS => return Err(error.to_string()),
            Err(_) => attempts += 1,
        }
        sleep(Duration::from_secs(1)).await;
    }
}
