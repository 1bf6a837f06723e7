//! Samples: the answers of all nodes at about one moment.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use huntlog_client::{CallError, Client, ClientOptions, Reason, proto};
use huntlog_conditions::Condition;
use huntlog_proto::resolver::LOOKUP_TIMEOUT;
use huntlog_util::time::wall_ns;
use serde_json::Value;
use tokio::time::{Instant, sleep_until};

use super::partitions::about_partitions;
use crate::command::partitions::total;
use crate::exposition::Exposition;
use crate::failure::Failure;
use crate::nodes::{NodeReport, meant_cluster, only, survey_from};

/// A source of samples. It compares each sample with the previous one.
pub(crate) struct Sampler {
    pub(super) endpoints: Vec<String>,
    pub(super) options: ClientOptions,
    /// Uptime and metrics of each node that answered last time, by address.
    last: BTreeMap<String, (f64, Exposition)>,
    /// The addresses that did not answer last time.
    last_silent: Vec<(String, String)>,
    last_taken: Instant,
}

#[derive(Default)]
pub(super) struct Sample {
    /// The nodes that answer, by id, apart from `foreign_nodes`.
    pub nodes: Vec<NodeSample>,
    /// The nodes that belong to a different cluster than [`meant_cluster`].
    pub foreign_nodes: Vec<NodeSample>,
    /// The addresses at which no node answers, each with the cause.
    pub silent: Vec<(String, String)>,
    /// The addresses at which TLS or this caller's identity is refused, each with the cause.
    pub refusing: Vec<(String, String)>,
}

/// The answers of one node. If it gave only its status, its metrics are empty.
#[derive(Default)]
pub(super) struct NodeSample {
    pub address: String,
    pub status: proto::GetStatusResponse,
    pub diagnostics: proto::GetDiagnosticsResponse,
    /// The reason why there are no diagnostics.
    pub missing: Option<String>,
    /// Whether that reason is a role that the caller lacks.
    pub is_forbidden: bool,
    pub config: Value,
    pub metrics: Exposition,
    /// The increase of the metrics in the last five to ten minutes, or since the node's start.
    pub lately: Exposition,
    /// The increase of the metrics since the previous sample; empty without a previous sample.
    pub added: Exposition,
    /// The time that `added` covers.
    pub added_seconds: f64,
    /// The evidence that the node was down at the previous sample, or has been down since.
    pub absence: Option<String>,
    /// The node's wall clock minus this host's.
    pub clock_ahead_seconds: Option<f64>,
}

impl Sampler {
    /// Creates a sampler that gives each node `options.timeout` for each answer.
    pub(crate) fn new(endpoints: Vec<String>, mut options: ClientOptions) -> Self {
        options.answer_timeout = options.answer_timeout.max(options.timeout);
        Self {
            endpoints,
            options,
            last: BTreeMap::new(),
            last_silent: Vec::new(),
            last_taken: Instant::now(),
        }
    }

    pub(super) fn client_of(&self, address: &str) -> Result<Client, Failure> {
        Ok(only(address, &self.options)?)
    }

    /// Does the same as [`Self::sample_after`], but fails if no node answers.
    pub(super) async fn answered_sample_after(
        &mut self,
        interval: Duration,
    ) -> Result<Sample, Failure> {
        self.sample_after(interval).await?.require_answer()
    }

    /// Takes a sample, no sooner than `interval` after the last one.
    pub(super) async fn sample_after(&mut self, interval: Duration) -> Result<Sample, Failure> {
        sleep_until(self.last_taken + interval).await;
        let known = self.endpoints.iter().chain(self.last.keys()).cloned();
        let reports = survey_from(known.collect(), &self.options, LOOKUP_TIMEOUT).await?;
        let meant = meant_cluster(&self.endpoints, &reports);

        let mut sample = Sample::default();
        let mut questions = Vec::new();
        for NodeReport {
            address, status, ..
        } in reports
        {
            match status {
                Ok(status) => questions.push(ask_node(self.client_of(&address)?, address, status)),
                Err(error) if is_locked_out(&error) => {
                    sample.refusing.push((address, error.to_string()))
                }
                Err(error) => sample.silent.push((address, why_silent(&error))),
            }
        }
        self.last_taken = Instant::now();
        let before = std::mem::take(&mut self.last);
        let silent = std::mem::replace(&mut self.last_silent, sample.silent.clone());
        for mut node in join_all(questions).await {
            let was_silent = silent.iter().find(|(address, _)| *address == node.address);
            node.absence =
                was_silent.map(|(_, why)| format!("it responds again, after this error: {why}"));
            if let Some(uptime) = node.uptime_seconds() {
                if let Some((earlier, metrics)) = before.get(&node.address) {
                    node.compare_with(metrics, uptime - earlier);
                }
                self.last
                    .insert(node.address.clone(), (uptime, node.metrics.clone()));
            }
            let cluster = &node.status.cluster_id;
            match cluster.is_empty() || meant.as_ref().is_none_or(|meant| meant == cluster) {
                true => sample.nodes.push(node),
                false => sample.foreign_nodes.push(node),
            }
        }
        Ok(sample)
    }
}

/// Fetches a node's diagnostics and refreshes its status. The given `status` can be stale,
/// because the survey that fetched it may then have waited for an unresponsive node.
async fn ask_node(client: Client, address: String, status: proto::GetStatusResponse) -> NodeSample {
    let (newer, diagnostics) = tokio::join!(client.status(), client.diagnostics());
    let missing = diagnostics.as_ref().err().map(ToString::to_string);
    let is_forbidden = matches!(&diagnostics, Err(CallError::Refused(refusal))
        if refusal.reason == proto::ErrorReason::Forbidden);
    let diagnostics = diagnostics.unwrap_or_default();
    let metrics = Exposition::parse(&diagnostics.metrics);
    NodeSample {
        address,
        status: newer.unwrap_or(status),
        missing,
        is_forbidden,
        clock_ahead_seconds: diagnostics
            .clock
            .map(|it| it.seconds as f64 - wall_ns() as f64 / 1e9),
        config: serde_json::from_str(&diagnostics.config_json).unwrap_or_default(),
        lately: metrics.since(&Exposition::parse(&diagnostics.earlier_metrics)),
        metrics,
        diagnostics,
        ..NodeSample::default()
    }
}

fn is_locked_out(error: &CallError) -> bool {
    let (CallError::Refused(last) | CallError::Unavailable { last, .. }) = error else {
        return false;
    };
    last.reason == Reason::TlsRefused || last.code == tonic::Code::Unauthenticated
}

fn why_silent(error: &CallError) -> String {
    match error {
        CallError::Refused(refusal) if refusal.code == tonic::Code::Unimplemented => {
            "a server responds there, but it is not the client port of a node".to_owned()
        }
        _ => error.to_string(),
    }
}

pub(super) fn in_seconds(duration: prost_types::Duration) -> f64 {
    duration.seconds as f64 + f64::from(duration.nanos) / 1e9
}

impl NodeSample {
    fn compare_with(&mut self, before: &Exposition, seconds: f64) {
        let added = self.metrics.since(before);
        if added.value("process_start_time_seconds") != 0.0 || seconds < 0.0 {
            let uptime = self.uptime_seconds().unwrap_or_default();
            self.absence = Some(format!(
                "it started {uptime:.1} s ago, between the two samples"
            ));
        } else {
            (self.added, self.added_seconds) = (added, seconds);
        }
    }

    pub(super) fn uptime_seconds(&self) -> Option<f64> {
        self.diagnostics.uptime.map(in_seconds)
    }

    pub(super) fn setting(&self, key: &str) -> Option<String> {
        self.config.get(key).map(Value::to_string)
    }

    /// Returns the time that `lately` covers.
    pub(super) fn lately_seconds(&self) -> Option<f64> {
        let told = &self.diagnostics;
        told.earlier_metrics_age.or(told.uptime).map(in_seconds)
    }

    pub(super) fn report_of(&self, condition: Condition) -> Option<String> {
        self.report_of_any(&[condition])
    }

    /// Returns the node's message for the first of `conditions` that it reports. With several
    /// partitions, joins the messages of all affected partitions.
    pub(super) fn report_of_any(&self, conditions: &[Condition]) -> Option<String> {
        let mut reports = self.reports_of(conditions);
        if total(&self.status) <= 1 || reports.contains_key(&None) {
            return reports.pop_first().map(|(_, text)| text);
        }
        about_partitions(
            reports
                .into_iter()
                .filter_map(|(of, text)| Some((of?, text))),
        )
    }

    /// Returns, by partition, the message of the first of `conditions` that is reported for it.
    pub(super) fn reports_of(&self, conditions: &[Condition]) -> BTreeMap<Option<u32>, String> {
        let mut reports = BTreeMap::new();
        for code in conditions.iter().map(|it| it.row().id) {
            for it in self
                .diagnostics
                .conditions
                .iter()
                .filter(|it| it.code == code)
            {
                reports
                    .entry(it.partition)
                    .or_insert_with(|| it.message.replace('\n', "; "));
            }
        }
        reports
    }

    pub(super) fn partitions_led(&self) -> usize {
        let replicas = self.status.partitions.iter();
        replicas
            .filter(|it| it.role() == proto::Role::Leader)
            .count()
    }
}

impl Sample {
    /// Returns the addresses that gave no status, each with the cause.
    pub(super) fn unseen(&self) -> impl Iterator<Item = &(String, String)> {
        self.refusing.iter().chain(&self.silent)
    }

    /// Returns the sample, or fails if no node has answered.
    pub(super) fn require_answer(self) -> Result<Self, Failure> {
        if !self.nodes.is_empty() {
            return Ok(self);
        }
        let causes: String = self
            .unseen()
            .map(|(address, why)| format!("\n{address}: {why}"))
            .collect();
        if !self.refusing.is_empty() {
            return Err(Failure::Refused(format!(
                "TLS or the identity is refused{causes}"
            )));
        }
        Err(Failure::Unavailable(format!(
            "no node responds; check that the nodes are running, and that --endpoints names their client \
             ports (7650 by default){causes}"
        )))
    }

    pub(super) fn node(&self, id: u64) -> Option<&NodeSample> {
        self.nodes.iter().find(|node| node.status.node_id == id)
    }

    pub(super) fn partitions(&self) -> Vec<Replicas<'_>> {
        let mut all = BTreeMap::<u32, Vec<_>>::new();
        for node in &self.nodes {
            for replica in node
                .status
                .partitions
                .iter()
                .filter(|it| !it.members.is_empty())
            {
                all.entry(replica.partition)
                    .or_default()
                    .push((node, replica));
            }
        }
        let partitions = all.into_values().filter_map(|all| {
            let rank = |it: &&proto::PartitionStatus| {
                (it.term, it.role() == proto::Role::Leader, it.last_log_index)
            };
            let newest = all.iter().map(|(_, replica)| *replica).max_by_key(rank)?;
            Some(Replicas {
                all,
                newest,
                refusing: &self.refusing,
            })
        });
        partitions.collect()
    }

    pub(super) fn is_placed(&self) -> bool {
        self.nodes.iter().any(|it| it.status.placement_replicas > 0)
    }

    /// Returns the longest list of pools that a node knows.
    pub(super) fn pools(&self) -> &[proto::Pool] {
        let lists = self.nodes.iter().map(|node| &node.status.pools[..]);
        lists.max_by_key(|it| it.len()).unwrap_or_default()
    }

    /// Returns the placed partitions of which no replica has answered, unless a node that refuses the
    /// caller may have one.
    pub(super) fn vanished_partitions(&self) -> Vec<u32> {
        let count = self.nodes.iter().map(|it| total(&it.status)).max();
        let count = count.filter(|_| self.is_placed() && self.refusing.is_empty());
        let seen = self.partitions();
        let all = 0..count.unwrap_or(0);
        all.filter(|id| seen.iter().all(|it| it.newest.partition != *id))
            .collect()
    }

    pub(super) fn member_at(&self, address: &str) -> Option<u64> {
        let partitions = self.partitions().into_iter();
        let mut members = partitions.flat_map(|partition| &partition.newest.members);
        members
            .find(|member| member.client_address == address)
            .map(|member| member.node_id)
    }

    /// Returns a node's largest replication lag or apply lag over all partitions, in entries.
    /// Each lag is the difference of two indexes from one status answer, so both indexes are
    /// from the same moment.
    pub(super) fn lag_entries(&self, node: &NodeSample) -> Option<u64> {
        let lags = self
            .partitions()
            .into_iter()
            .filter_map(|Replicas { newest, .. }| {
                let member = newest
                    .members
                    .iter()
                    .find(|it| it.node_id == node.status.node_id)?;
                let own = node
                    .status
                    .partitions
                    .iter()
                    .find(|it| it.partition == newest.partition)?;
                let unreceived = newest
                    .last_log_index
                    .saturating_sub(member.matched_log_index?);
                Some(
                    unreceived.max(
                        own.committed_log_index
                            .saturating_sub(own.applied_log_index),
                    ),
                )
            });
        lags.max()
    }
}

/// The replicas of one partition that have answered.
pub(super) struct Replicas<'a> {
    pub all: Vec<(&'a NodeSample, &'a proto::PartitionStatus)>,
    /// The most up-to-date replica: the leader, if it has answered.
    pub newest: &'a proto::PartitionStatus,
    /// [`Sample::refusing`]: these nodes run, although they are not in `all`.
    pub refusing: &'a [(String, String)],
}

impl<'a> Replicas<'a> {
    pub(super) fn is_placed(&self) -> bool {
        self.all
            .iter()
            .any(|(node, _)| node.status.placement_replicas > 0)
    }

    /// Returns the nodes that have answered, and vote.
    pub(super) fn voting_nodes(&self) -> impl Iterator<Item = &'a NodeSample> {
        let voters = || self.newest.members.iter().filter(|it| it.voter);
        let nodes = self.all.iter().map(|(node, _)| *node);
        nodes.filter(move |node| voters().any(|it| it.node_id == node.status.node_id))
    }
}
