//! The faults during which the cluster has to make progress (I31 to I33). Such a fault is not healed
//! while an operation of its probe is pending, so healing cannot hide a stall.

use std::sync::PoisonError;

use huntlog_client::ClientOptions;
use rand::RngExt as _;
use tokio::time::{Instant, sleep_until};

use super::super::finding::Finding;
use super::injector::{FaultError, Hold, Injected, Injector};
use crate::liveness::{Graph, Probe, Transfer};
use crate::network::{Network, NetworkError, Rule};
use crate::values::hunts_in;

/// The lowest bandwidth, in bits per second.
const BANDWIDTH_MIN: u64 = 2_000_000;
/// The bandwidth for each operation per second, which leaves most of a link to the large batch.
const BANDWIDTH_PER_OP: u64 = 6_000;
/// The time that the large batch needs to cross a link, unless it would then be too large.
const CROSSING_MS: u64 = 4_000;
/// The payloads of nearly the largest legal batch.
const BATCH_BYTES_MAX: usize = 4_000_000;

impl Injector {
    pub(super) async fn cut_graph(&mut self) -> Result<Injected, FaultError> {
        let probe = self.open_probe().await?;
        let (voters, leader) = (self.others(0).await, self.leader().await?);
        let graph = Graph::draw(&voters, leader, |end| self.random.random_range(0..end));
        let graph = graph.ok_or(FaultError::NoTarget("too few nodes".to_owned()))?;
        let cut = |(from, to): &(u64, u64)| Rule::cut(*from, *to);
        self.set_rules(&Vec::from_iter(graph.cuts.iter().map(cut)))?;
        let outside = voters.into_iter().filter(|id| !graph.quorum.contains(id));
        Ok(Injected {
            nodes: outside.collect(),
            detail: Some(format!("node {leader} led, {graph}")),
            hold: Hold::Graph(probe),
        })
    }

    /// Limits the bandwidth to all followers of the fault's partition.
    pub(super) async fn limit_bandwidth(&mut self) -> Result<Injected, FaultError> {
        let probe = self.open_probe().await?;
        let nodes = self.others(self.leader().await?).await;
        let bits_per_second = BANDWIDTH_MIN.max(u64::from(self.stage.plan.rate) * BANDWIDTH_PER_OP);
        let mut transfer = Transfer::lasting(CROSSING_MS, bits_per_second);
        transfer.bytes = transfer.bytes.min(BATCH_BYTES_MAX);
        for id in &nodes {
            self.on_network(|network| network.limit_bandwidth(*id, bits_per_second))?;
        }
        Ok(Injected {
            nodes,
            detail: Some(format!("{bits_per_second} bit/s")),
            hold: Hold::Bandwidth(probe, transfer),
        })
    }

    pub(super) fn lift_bandwidth_limits(&self, nodes: &[u64]) -> Result<(), FaultError> {
        let lift = |id: &u64| self.on_network(|network| network.lift_bandwidth_limit(*id));
        nodes.iter().try_for_each(lift)
    }

    /// Returns whether one of `nodes` has received bytes over a limited link.
    pub(super) fn is_limited(&self, nodes: &[u64]) -> Result<bool, FaultError> {
        let mut most = None;
        for id in nodes {
            most = most.max(self.on_network(|network| network.limited_bytes(*id))?);
        }
        Ok(most > Some(0))
    }

    /// Requires the large batch, if any, to be acknowledged, and then progress until `until`.
    pub(super) async fn require_progress(
        &mut self,
        probe: &mut Probe,
        transfer: Option<Transfer>,
        until: Instant,
    ) {
        let required = async {
            if let Some(transfer) = transfer {
                probe.require_transfer(transfer).await?;
            }
            probe.require_progress(until).await
        };
        match required.await {
            Ok(()) => {}
            // The voters may have changed, so that no quorum of them is connected.
            Err(what) if self.stage.plan.workload.changes_members() => {
                self.journal.note(format!("while members change: {what}"));
            }
            Err(what) => self.find(Finding::NotLive(what)),
        }
        sleep_until(until).await;
    }

    async fn open_probe(&self) -> Result<Box<Probe>, FaultError> {
        let nodes = {
            let cluster = self.cluster.lock().await;
            let specs = cluster.nodes().iter().map(|node| node.spec());
            Vec::from_iter(specs.map(|spec| (spec.id, spec.client_address())))
        };
        let prefix = format!("liveness-{}", self.stage.value());
        let mut hunts = hunts_in(prefix, self.partition, self.stage.plan.partitions);
        let hunt = hunts.next().expect("every partition has slots");
        let options = || ClientOptions {
            partition: self.partition,
            ..self.stage.target.options.clone()
        };
        // The cluster may still be recovering from the previous fault.
        let probe = Probe::open(&nodes, hunt, options).await;
        probe.map(Box::new).map_err(FaultError::NoTarget)
    }

    fn on_network<T>(
        &self,
        act: impl FnOnce(&Network) -> Result<T, NetworkError>,
    ) -> Result<T, FaultError> {
        let network = self.network.as_ref().ok_or(FaultError::Unprepared)?;
        Ok(act(&network
            .lock()
            .unwrap_or_else(PoisonError::into_inner))?)
    }
}
