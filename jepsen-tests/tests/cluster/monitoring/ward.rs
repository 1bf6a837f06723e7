//! A test cluster that is monitored by `huntctl doctor` and by Prometheus.

use std::process::Stdio;
use std::time::{Duration, Instant};

use huntlog_client::proto::event_service_client::EventServiceClient;
use huntlog_conditions::Condition;
use huntlog_jepsen::Cluster;
use serde_json::Value;
use tokio::process::Child;
use tonic::transport::Channel;

use super::prometheus::Prometheus;
use crate::members::ask;
use crate::support::huntctl;

/// The time limit for detecting a condition. The slowest conditions take half a minute.
const PATIENCE: Duration = Duration::from_secs(90);

/// Raft timeouts that are long enough to avoid spurious elections on a busy computer.
pub(crate) const CALM: &str =
    "[raft]\nheartbeat_ms = 100\nelection_min_ms = 700\nelection_max_ms = 1000\n";

pub(super) struct Ward {
    /// Declared first, so that Prometheus is stopped before its directory is removed.
    pub prometheus: Option<Prometheus>,
    pub cluster: Cluster,
}

impl Ward {
    pub(super) async fn start(count: u64, extra: &str) -> Self {
        Self::admit(Cluster::prepare(count, extra).expect("files")).await
    }

    /// Starts the nodes of a prepared cluster, and Prometheus.
    pub(super) async fn admit(mut cluster: Cluster) -> Self {
        cluster.start_all().expect("started");
        cluster.wait_ready().await.expect("ready");
        Self::watch(cluster).await
    }

    pub(super) async fn watch(cluster: Cluster) -> Self {
        let prometheus = Prometheus::start(&cluster).await;
        Self {
            prometheus,
            cluster,
        }
    }

    pub(super) async fn leader(&self) -> u64 {
        self.cluster.leader().await.expect("a leader")
    }

    pub(super) async fn events_of(&mut self, id: u64) -> EventServiceClient<Channel> {
        let address = self.cluster.node(id).spec().client_address();
        EventServiceClient::new(self.cluster.channel(&address).await.expect("it listens"))
    }

    /// Returns the flags that authenticate huntctl as `root`, if the cluster is secured.
    fn flags(&self) -> Vec<String> {
        let secrets = self.cluster.secrets().into_iter();
        secrets.flat_map(|it| it.flags("root")).collect()
    }

    /// Runs a command of huntctl that has to succeed.
    pub(super) async fn order(&self, words: &str) -> Value {
        let flags = self.flags();
        let words = Vec::from_iter(words.split(' ').chain(flags.iter().map(String::as_str)));
        ask(&self.cluster.endpoints(), &words).await.done()
    }

    /// Waits until the doctor reports `condition` in a finding that contains `evidence`, and
    /// until the condition's alert is pending.
    pub(super) async fn finds(&self, condition: Condition, evidence: &str) {
        let (row, flags) = (condition.row(), self.flags());
        let deadline = Instant::now() + PATIENCE;
        for pace in ["--fast"]
            .into_iter()
            .chain(std::iter::repeat("--interval=2s"))
        {
            let mut words = vec!["doctor", pace, "--timeout=1s"];
            words.extend(flags.iter().map(String::as_str));
            let (status, said) = run_huntctl(&self.cluster.endpoints(), &words).await;
            let heading = format!("{} {}: ", row.severity.name().to_uppercase(), row.id);
            let finding = said.split("\n\n").find(|it| it.starts_with(&heading));
            let lines = finding.unwrap_or_default().lines();
            let mut particular =
                lines.filter(|it| it.starts_with("  evidence ") || it.starts_with("  run "));
            if particular.any(|line| line.contains(evidence)) {
                assert_eq!(status, 5, "{said}");
                break;
            }
            assert!(
                Instant::now() < deadline,
                "no {} with {evidence:?} in\n{said}",
                row.id
            );
        }
        if let Some(prometheus) = &self.prometheus {
            let alert = format!("last_over_time(ALERTS{{alertname='{}'}}[10s])", row.alert);
            let pending = async || (prometheus.series(&alert).await > 0).then_some(());
            self.cluster
                .wait_within(PATIENCE, row.alert, pending)
                .await
                .expect("pending");
            for rule in prometheus.all_rules().await {
                assert_ne!(rule["health"], "err", "{rule}");
            }
        }
    }
}

/// Runs huntctl, and returns its exit status and everything that it has printed.
pub(super) async fn run_huntctl(endpoints: &[String], words: &[&str]) -> (i32, String) {
    let output = huntctl(endpoints)
        .args(words)
        .output()
        .await
        .expect("huntctl starts");
    let said = String::from_utf8([output.stdout, output.stderr].concat());
    (
        output.status.code().expect("no signal"),
        said.expect("text"),
    )
}

/// Starts a load, which ends when it is dropped.
pub(super) fn start_bench(cluster: &Cluster, words: &str) -> Child {
    let mut bench = huntctl(&cluster.endpoints());
    bench
        .args(["bench", "append", "--duration=10m"])
        .args(words.split(' '));
    bench.stdout(Stdio::null()).spawn().expect("huntctl starts")
}
