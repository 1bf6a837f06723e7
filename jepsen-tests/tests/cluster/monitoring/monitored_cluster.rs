//! A test cluster that is monitored by `huntctl doctor` and by Prometheus.

use std::process::Stdio;
use std::time::{Duration, Instant};

use huntlog_conditions::Condition;
use huntlog_jepsen::Cluster;
use serde_json::Value;
use tokio::process::Child;

use super::prometheus::Prometheus;
use crate::support::{Answer, huntctl_on, run, start_nodes, until_within};

/// The time limit for detecting a condition. The slowest conditions take half a minute.
const TIMEOUT: Duration = Duration::from_secs(90);

pub(super) struct MonitoredCluster {
    /// Declared first, so that Prometheus is stopped before its directory is removed.
    pub prometheus: Option<Prometheus>,
    pub cluster: Cluster,
}

impl MonitoredCluster {
    pub(super) async fn start(count: u64, extra: &str) -> Self {
        Self::admit(Cluster::prepare(count, extra).expect("files")).await
    }

    /// Starts the nodes of a prepared cluster, and Prometheus.
    pub(super) async fn admit(mut cluster: Cluster) -> Self {
        start_nodes(&mut cluster).await;
        Self::watch(cluster).await
    }

    pub(super) async fn watch(cluster: Cluster) -> Self {
        let prometheus = Some(Prometheus::start(&cluster).await);
        Self {
            prometheus,
            cluster,
        }
    }

    pub(super) async fn leader(&self) -> u64 {
        self.cluster.leader().await.expect("a leader")
    }

    /// Runs a command of huntctl that has to succeed.
    pub(super) async fn order(&self, words: &str) -> Value {
        run(&self.cluster, words).await.done()
    }

    /// Waits until the doctor reports `condition` in a finding that contains `evidence`, and
    /// until the condition's alert is pending.
    pub(super) async fn finds(&self, condition: Condition, evidence: &str) {
        let row = condition.row();
        let deadline = Instant::now() + TIMEOUT;
        for pace in ["--fast"]
            .into_iter()
            .chain(std::iter::repeat("--interval=2s"))
        {
            let line = format!("doctor {pace} --timeout=1s");
            let answer = Answer::of(&mut huntctl_on(&self.cluster, &line)).await;
            let output = answer.text();
            let heading = format!("{} {}: ", row.severity.name().to_uppercase(), row.id);
            let finding = output.split("\n\n").find(|it| it.starts_with(&heading));
            let lines = finding.unwrap_or_default().lines();
            let mut particular =
                lines.filter(|it| it.starts_with("  evidence ") || it.starts_with("  run "));
            if particular.any(|line| line.contains(evidence)) {
                assert_eq!(answer.status, 5, "{output}");
                break;
            }
            assert!(
                Instant::now() < deadline,
                "no {} with {evidence:?} in\n{output}",
                row.id
            );
        }
        if let Some(prometheus) = &self.prometheus {
            let alert = format!("last_over_time(ALERTS{{alertname='{}'}}[10s])", row.alert);
            let pending = async || (prometheus.series(&alert).await > 0).then_some(());
            until_within(&self.cluster, TIMEOUT, row.alert, pending).await;
            for rule in prometheus.all_rules().await {
                assert_ne!(rule["health"], "err", "{rule}");
            }
        }
    }
}

/// Starts a load, which ends when it is dropped.
pub(super) fn start_bench(cluster: &Cluster, words: &str) -> Child {
    let mut bench = huntctl_on(cluster, &format!("bench append --duration=10m {words}"));
    bench.stdout(Stdio::null()).spawn().expect("huntctl starts")
}
