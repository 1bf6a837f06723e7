//! The client of a liveness check. It puts one fault in force, and requires progress until it lifts
//! the fault (I31 to I33, I41, I42).

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::future::BoxFuture;
use huntlog_client::ClientOptions;
use huntlog_node::limits::{CLOCK_EXCHANGE_INTERVAL, CLOCK_FRESH};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::{Phase, Program, Shared, TIMEOUT};
use crate::liveness::{Graph, Probe, Transfer};
use crate::sim::net::{Effect, LOW_BANDWIDTHS, pairs};
use crate::sim::node::{client_address, cuts_of, node_ip};
use crate::sim::random::Random;
use crate::sim::scarcity::Scarcity;

/// The time for the watcher to see the current leader.
const WATCHED: Duration = Duration::from_millis(250);
/// The least time for which a graph is in force. It exceeds the time that a leader goes on without
/// a quorum.
const GRAPH_LASTS: Duration = Duration::from_secs(3);

/// The fault of a liveness check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::sim) enum Frozen {
    Graph,
    Bandwidth,
    Firewall,
    SlowSyncs,
    Clocks,
}

/// A change of a node's machine, which only the world can make.
#[derive(Debug, Clone, Copy)]
pub(in crate::sim) enum MachineChange {
    Kill,
    Start,
    Fill(Scarcity),
    SyncTime(Duration),
    ClockAheadMs(i64),
    /// The same, for a step that an operator is going to accept.
    AcceptedClockAheadMs(i64),
    /// Undoes the other changes.
    Repair,
}

pub(in crate::sim) struct Liveness {
    pub(in crate::sim) frozen: Frozen,
    /// See [`Probe::slack`].
    pub(in crate::sim) slack: f64,
    pub(in crate::sim) random: Random,
    pub(in crate::sim) finished: Mutex<bool>,
    /// The changes that the world has yet to make, each with its node.
    pub(in crate::sim) changes: Mutex<Vec<(u64, MachineChange)>>,
}

/// A check that is about to put its fault in force.
struct Check<'a> {
    shared: &'a Shared,
    probe: Probe,
    changes: &'a Mutex<Vec<(u64, MachineChange)>>,
    random: Random,
    voters: Vec<u64>,
    leader: u64,
}

impl Liveness {
    async fn check(&self, shared: &Shared, ip: IpAddr) -> Result<(), String> {
        let mut random = self.random.clone();
        let voters = shared.members.lock().clone();
        let nodes = Vec::from_iter(voters.iter().map(|id| (*id, client_address(*id))));
        let hunt = shared.hunt_here(&format!("liveness-{:?}", self.frozen));
        let options = || ClientOptions {
            answer_timeout: ClientOptions::default().answer_timeout,
            ..shared.options(TIMEOUT, ip, true, &mut random)
        };
        let probe = Probe::open(&nodes, hunt, options).await;
        let mut probe = probe.map_err(|why| format!("liveness: without a fault, {why}"))?;
        probe.slack = self.slack;
        sleep(WATCHED).await;
        let leader = shared.seen.lock().leader;
        let check = Check {
            shared,
            probe,
            changes: &self.changes,
            random,
            voters,
            leader: leader.ok_or("liveness: without a fault, no node reports that it leads")?,
        };
        match self.frozen {
            Frozen::Graph => check.under_graph().await,
            Frozen::Bandwidth => check.under_low_bandwidth(ip).await,
            Frozen::Firewall => check.behind_firewall(ip).await,
            Frozen::SlowSyncs => check.under_slow_syncs().await,
            Frozen::Clocks => check.under_wrong_clocks().await,
        }
    }
}

impl Check<'_> {
    async fn under_graph(mut self) -> Result<(), String> {
        let (shared, leader) = (self.shared, self.leader);
        let graph = Graph::draw(&self.voters, leader, |end| self.random.below(end));
        let graph = graph.expect("a world has at least three nodes");
        tracing::info!(%graph, leader, "progress is required");
        let impairment = shared.way.net.impair(&cuts_of(&graph), &Effect::Cut);
        let until = Instant::now() + GRAPH_LASTS;
        let judged = self.probe.require_progress(until).await;
        shared.way.net.lift(impairment);
        shared.coverage.lock().graphs_judged += 1;
        judged.map_err(|what| format!("{what}; node {leader} led, {graph}"))
    }

    /// Blocks the calls to the leader: those of this client and all nodes, or those of some nodes.
    async fn behind_firewall(mut self, ip: IpAddr) -> Result<(), String> {
        let net = &self.shared.way.net;
        let mut callers: Vec<_> = self.voters.iter().map(|id| node_ip(*id)).collect();
        if self.random.one_in(4) {
            callers.retain(|_| !self.random.one_in(3));
        } else {
            callers.push(ip);
        }
        let effects = *self
            .random
            .pick(&[&[Effect::Firewall][..], &[Effect::Firewall, Effect::Refuse]]);
        // The fault begins at any moment between two of the followers' tests.
        sleep(Duration::from_millis(self.random.below(1_000))).await;
        tracing::info!(
            ?callers,
            ?effects,
            leader = self.leader,
            "progress is required"
        );
        let blocked = pairs(&callers, &[node_ip(self.leader)]);
        let impairments: Vec<_> = effects
            .iter()
            .map(|effect| net.impair(&blocked, effect))
            .collect();
        let judged = self
            .probe
            .require_progress(Instant::now() + GRAPH_LASTS)
            .await;
        impairments
            .into_iter()
            .for_each(|impairment| net.lift(impairment));
        self.shared.coverage.lock().firewalls_judged += 1;
        self.repair(judged.map_err(|what| format!("{what}; {effects:?} on {blocked:?}")))
            .await
    }

    /// Kills the leader or transfers its leadership, while every sync takes 400 ms.
    async fn under_slow_syncs(mut self) -> Result<(), String> {
        self.change(
            &self.voters,
            MachineChange::SyncTime(Duration::from_millis(400)),
        );
        let (client, kills) = (self.probe.client().clone(), self.random.one_in(2));
        tracing::info!(kills, "an election on slow disks is required");
        let depose = async {
            if kills {
                let leader = self.shared.seen.lock().leader.unwrap_or(self.leader);
                self.changes.lock().push((leader, MachineChange::Kill));
                sleep(WATCHED).await;
            } else {
                // It does not matter which node is elected.
                drop(client.transfer_leader(0).await);
            }
        };
        let judged = self.probe.require_election(depose).await;
        self.shared.coverage.lock().slow_elections_judged += 1;
        self.repair(judged).await
    }

    /// Sets most clocks ahead for a moment, with or without an operator's consent, or one clock back while another node is down.
    async fn under_wrong_clocks(mut self) -> Result<(), String> {
        let mut ids = self.voters.clone();
        ids.sort_by_cached_key(|_| self.random.next());
        let speed = if self.random.one_in(2) {
            let is_accepted = self.random.one_in(2);
            let step = match is_accepted {
                true => MachineChange::AcceptedClockAheadMs(8_000),
                false => MachineChange::ClockAheadMs(8_000),
            };
            self.change(&ids[1..], step);
            sleep(2 * CLOCK_EXCHANGE_INTERVAL).await;
            if is_accepted {
                let until = SystemTime::now() + Duration::from_mins(1);
                let accepted = self.probe.client().accept_time(until.into()).await;
                accepted.map_err(|error| format!("I52: the time is not accepted: {error}"))?;
                sleep(2 * CLOCK_EXCHANGE_INTERVAL).await;
            }
            self.probe.require_progress(Instant::now()).await?;
            self.change(&ids, MachineChange::Repair);
            sleep(2 * CLOCK_EXCHANGE_INTERVAL).await;
            if is_accepted { 0.5 } else { 1.0 }
        } else {
            self.change(&ids[..1], MachineChange::ClockAheadMs(-3_600_000));
            self.change(&ids[1..2], MachineChange::Kill);
            sleep(CLOCK_FRESH + CLOCK_EXCHANGE_INTERVAL).await;
            1.0
        };
        let judged = self.probe.require_time_to_pass(speed).await;
        self.shared.coverage.lock().clocks_judged += 1;
        self.repair(judged).await
    }

    fn change(&self, nodes: &[u64], change: MachineChange) {
        self.changes
            .lock()
            .extend(nodes.iter().map(|id| (*id, change)));
    }

    /// Repairs the machines, and lets the nodes recover before the next check.
    async fn repair(self, judged: Result<(), String>) -> Result<(), String> {
        self.change(&self.voters, MachineChange::Repair);
        sleep(GRAPH_LASTS).await;
        judged
    }

    /// Limits all links between nodes. Some batches cross a slow link on their way to the leader too.
    async fn under_low_bandwidth(mut self, ip: IpAddr) -> Result<(), String> {
        let shared = self.shared;
        let nodes = Vec::from_iter(self.voters.iter().map(|id| node_ip(*id)));
        let mut links = pairs(&nodes, &nodes);
        let bits_per_second = *self.random.pick(&LOW_BANDWIDTHS);
        let mut transfer = Transfer::lasting(3_500 + self.random.below(3_000), bits_per_second);
        match self.random.below(4) {
            0 => {
                transfer.crossings = 2;
                transfer.through = self.voters.iter().copied().find(|id| *id != self.leader);
            }
            1 => {
                transfer.crossings = 2;
                links.extend(pairs(&[ip], &nodes));
            }
            _ => {}
        }
        tracing::info!(?transfer, "progress is required");
        let leaderships = || shared.seen.lock().leaders.leaderships();
        let before = leaderships();
        let effect = Effect::BitsPerSecond(bits_per_second);
        let impairment = shared.way.net.impair(&links, &effect);
        let mut judged = self.probe.require_transfer(transfer).await;
        shared.way.net.lift(impairment);
        shared.coverage.lock().transfers_judged += 1;
        // With several partitions, the nodes may transfer leadership to balance it.
        if judged.is_ok() && shared.layout.total() == 1 && leaderships() != before {
            judged = Err("I32: a large transfer has caused an election".to_owned());
        }
        judged.map_err(|what| format!("{what}; {transfer:?}"))
    }
}

impl Program for Liveness {
    fn run(self: Arc<Self>, shared: Shared, ip: IpAddr) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            shared.judged(self.check(&shared, ip).await);
            *self.finished.lock() = true;
        })
    }

    fn done(&self, _: Phase) -> bool {
        *self.finished.lock()
    }

    fn name(&self) -> String {
        "liveness check".to_owned()
    }
}
