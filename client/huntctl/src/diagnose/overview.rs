//! Summaries of samples, for the web console. A roster needs only the nodes' status, so it is cheap
//! and needs no role. A checkup has the doctor's findings and the figures from the metrics.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use huntlog_client::{Client, ClientOptions, proto};
use serde_json::Value;
use tokio::time::Instant;

use super::checks::examine_sample;
use super::cluster_checks::failure_tolerance;
use super::finding::Finding;
use super::sample::{NodeSample, Replicas, Sample, Sampler};
use crate::exposition::Exposition;
use crate::failure::Failure;
use crate::nodes::only;

/// The members and leaders at one moment.
pub(crate) struct Roster {
    pub taken: Instant,
    pub nodes: Vec<NodeState>,
    pub partitions: Vec<PartitionState>,
    /// The replicas and moves, if placement is on and a node tells them.
    pub placement: Option<proto::GetPlacementResponse>,
    /// The number of further failures that every partition survives; negative without a quorum.
    pub spare: Option<f64>,
}

pub(crate) struct NodeState {
    pub id: u64,
    pub address: String,
    /// The node's answer, or the reason why there is none.
    pub status: Result<proto::GetStatusResponse, String>,
    pub lag_entries: Option<u64>,
}

pub(crate) struct PartitionState {
    /// The status of the most up-to-date replica.
    pub newest: proto::PartitionStatus,
    /// The leader, if it has a quorum.
    pub leader: Option<u64>,
}

pub(crate) struct Checkup {
    pub taken: Instant,
    /// The findings, as `doctor -o json` prints them.
    pub findings: Vec<Value>,
    /// The refusal, if every node that answers denies the caller its diagnostics.
    pub forbidden: Option<String>,
    /// As [`Roster::spare`], but as the nodes reach each other.
    pub spare: Option<f64>,
    /// The addresses of the nodes that answer, by id.
    pub addresses: BTreeMap<u64, String>,
    /// The free and the total bytes of each node's disk, by id.
    pub disks: BTreeMap<u64, (f64, f64)>,
    pub events_per_second: Option<f64>,
    /// The median and the 99th percentile of the appends since the previous checkup.
    pub append_ms: [Option<f64>; 2],
}

impl Sampler {
    /// Examines the cluster, and fails if no node answers.
    pub(crate) async fn first_checkup(&mut self) -> Result<Checkup, Failure> {
        Ok(Checkup::of(
            &self.answered_sample_after(Duration::ZERO).await?,
        ))
    }

    /// Examines the cluster, no sooner than `interval` after the last time.
    pub(crate) async fn checkup_after(&mut self, interval: Duration) -> Result<Checkup, Failure> {
        Ok(Checkup::of(&self.sample_after(interval).await?))
    }
}

impl Checkup {
    fn of(sample: &Sample) -> Self {
        let nodes = || sample.nodes.iter();
        let disk = |node: &NodeSample| {
            let free = node.metrics.sum("huntlog_disk_free_bytes")?;
            let size = node.metrics.sum("huntlog_disk_size_bytes")?;
            Some((node.status.node_id, (free, size)))
        };
        let mut added = Exposition::default();
        nodes().for_each(|node| added.add(&node.added));
        let in_ms = |quantile| Some(added.quantile("huntlog_append_seconds", quantile)? * 1e3);
        let forbidden = nodes().next().filter(|_| nodes().all(|it| it.is_forbidden));
        Self {
            taken: Instant::now(),
            findings: Vec::from_iter(examine_sample(sample).iter().map(Finding::to_json)),
            forbidden: forbidden.and_then(|node| node.missing.clone()),
            spare: spare_voters(sample).filter(|_| forbidden.is_none()),
            addresses: nodes()
                .map(|node| (node.status.node_id, node.address.clone()))
                .collect(),
            disks: nodes().filter_map(disk).collect(),
            events_per_second: nodes().filter_map(rate_as_leader).reduce(|a, b| a + b),
            append_ms: [0.5, 0.99].map(in_ms),
        }
    }
}

/// Returns the events per second of the partitions that a node leads. Followers count the same
/// events, and more of them while they catch up.
fn rate_as_leader(node: &NodeSample) -> Option<f64> {
    let events = node.added.by_partition("huntlog_events_accepted_total");
    let replicas = node.status.partitions.iter();
    let led = replicas.filter(|it| it.role() == proto::Role::Leader);
    let events = led.fold(0.0, |sum, it| {
        sum + events.get(&it.partition).unwrap_or(&0.0)
    });
    (node.added_seconds > 0.0).then(|| events / node.added_seconds)
}

fn spare_voters(sample: &Sample) -> Option<f64> {
    let partitions = sample.partitions();
    let spare = partitions.iter().map(|it| failure_tolerance(it).0);
    let vanished = sample.vanished_partitions().into_iter().map(|_| -1.0);
    spare.chain(vanished).reduce(f64::min)
}

/// A source of rosters. Unlike a [`Sampler`], it keeps its connections, since it asks often.
pub(crate) struct RosterPoller {
    options: ClientOptions,
    /// The address of each node, and a client of that node alone, by id.
    nodes: BTreeMap<u64, (String, Result<Client, String>)>,
}

impl RosterPoller {
    /// Creates a poller that starts from these nodes, and then follows the membership.
    pub(crate) fn new(addresses: &BTreeMap<u64, String>, options: ClientOptions) -> Self {
        let nodes = BTreeMap::new();
        let mut poller = Self { options, nodes };
        for (id, address) in addresses {
            poller.add(*id, address);
        }
        poller
    }

    fn add(&mut self, id: u64, address: &str) {
        if self
            .nodes
            .get(&id)
            .is_none_or(|(known, _)| known != address)
        {
            let client = only(address, &self.options).map_err(|error| error.to_string());
            self.nodes.insert(id, (address.to_owned(), client));
        }
    }

    async fn ask(&self, id: u64) -> NodeState {
        let (address, client) = &self.nodes[&id];
        let status = match client {
            Ok(client) => client.status().await.map_err(|error| error.to_string()),
            Err(error) => Err(error.clone()),
        };
        NodeState {
            id,
            address: address.clone(),
            status,
            lag_entries: None,
        }
    }

    /// Asks the leader of partition 0, which plans the moves, or else any node that has answered.
    async fn placement(
        &self,
        sample: &Sample,
        leader: Option<u64>,
    ) -> Option<proto::GetPlacementResponse> {
        let node = leader
            .and_then(|id| sample.node(id))
            .or(sample.nodes.first());
        let node = node.filter(|_| sample.is_placed())?;
        let (_, client) = self.nodes.get(&node.status.node_id)?;
        client.as_ref().ok()?.placement().await.ok()
    }

    pub(crate) async fn poll(&mut self) -> Roster {
        let mut nodes = join_all(self.nodes.keys().map(|id| self.ask(*id))).await;
        // The wait for a dead node is long enough for an election, so ask the others again.
        if nodes.iter().any(|node| node.status.is_err()) {
            let answering = nodes.iter_mut().filter(|node| node.status.is_ok());
            join_all(answering.map(async |node| *node = self.ask(node.id).await)).await;
        }

        let as_sample = |node: &NodeState| {
            Some(NodeSample {
                status: node.status.clone().ok()?,
                ..NodeSample::default()
            })
        };
        let sample = Sample {
            nodes: nodes.iter().filter_map(as_sample).collect(),
            ..Sample::default()
        };
        for node in &mut nodes {
            node.lag_entries = sample.node(node.id).and_then(|it| sample.lag_entries(it));
        }
        let mut partitions = Vec::from_iter(sample.partitions().iter().map(partition_state));
        let placement = self
            .placement(&sample, partitions.first().and_then(|it| it.leader))
            .await;

        if let Some(first) = partitions.first() {
            let members = &first.newest.members;
            self.nodes
                .retain(|id, _| members.iter().any(|it| it.node_id == *id));
            for member in members {
                self.add(member.node_id, &member.client_address);
            }
        }
        partitions.extend(sample.vanished_partitions().into_iter().map(|partition| {
            PartitionState {
                newest: proto::PartitionStatus {
                    partition,
                    ..Default::default()
                },
                leader: None,
            }
        }));
        partitions.sort_by_key(|it| it.newest.partition);
        Roster {
            taken: Instant::now(),
            nodes,
            partitions,
            placement,
            spare: spare_voters(&sample),
        }
    }
}

fn partition_state(replicas: &Replicas<'_>) -> PartitionState {
    // A drained node is never ready, but it leads as a last resort.
    let is_led = replicas.all.iter().any(|(node, replica)| {
        replica.ready || (node.status.draining && replica.role() == proto::Role::Leader)
    });
    let has_quorum = failure_tolerance(replicas).0 >= 0.0;
    PartitionState {
        newest: replicas.newest.clone(),
        leader: Some(replicas.newest.leader_id).filter(|id| *id != 0 && is_led && has_quorum),
    }
}

impl Roster {
    pub(crate) fn any_status(&self) -> Option<&proto::GetStatusResponse> {
        self.nodes.iter().find_map(|node| node.status.as_ref().ok())
    }

    /// Whether every partition has a leader with a quorum.
    pub(crate) fn is_led(&self) -> bool {
        !self.partitions.is_empty() && self.partitions.iter().all(|it| it.leader.is_some())
    }
}
