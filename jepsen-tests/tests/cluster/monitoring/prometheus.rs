//! A real Prometheus with the shipped rules.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use huntlog_jepsen::Cluster;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use crate::support::{repository, succeed, until};

/// Finds `prometheus` or `promtool` where `.ci/install` unpacks them, or on the PATH.
pub(super) fn program(name: &str) -> PathBuf {
    let own = std::env::current_exe().expect("a test has a binary");
    let path = std::env::var_os("PATH").unwrap_or_default();
    let unpacked = own.ancestors().map(|dir| dir.join("prometheus/usr/bin"));
    let mut places = unpacked
        .chain(std::env::split_paths(&path))
        .map(|dir| dir.join(name));
    let found = places.find(|place| place.is_file());
    found.expect("this test needs Prometheus")
}

pub(crate) fn shipped(name: &str) -> PathBuf {
    repository().join("cluster-configs").join(name)
}

/// Runs promtool, and expects success.
pub(crate) async fn promtool(arguments: [&str; 2], file: &Path) {
    let mut command = Command::new(program("promtool"));
    command.args(arguments).arg(file);
    // Prefer a RAM disk, because promtool creates and syncs a database for each test case.
    if Path::new("/dev/shm").is_dir() {
        command.env("TMPDIR", "/dev/shm");
    }
    succeed(command).await;
}

pub(super) struct Prometheus {
    address: String,
    _process: Child,
}

impl Prometheus {
    /// Starts a Prometheus that scrapes every node of `cluster` each second, and waits for the
    /// first scrapes. It uses mutual TLS if the cluster is secured.
    pub(super) async fn start(cluster: &Cluster) -> Self {
        let program = program("prometheus");
        let targets: Vec<_> = cluster
            .nodes()
            .iter()
            .map(|it| it.spec().admin_address())
            .collect();
        let mut job = json!({"job_name": "huntlog", "static_configs": [{"targets": targets}]});
        if let Some(secrets) = cluster.secrets() {
            job["scheme"] = "https".into();
            job["tls_config"] = json!({
                "ca_file": secrets.file("ca.pem"),
                "cert_file": secrets.file("root.pem"),
                "key_file": secrets.file("root.key"),
            });
        }
        // JSON is YAML.
        let config = json!({
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": [shipped("prometheus/huntlog.*.yml")],
            "scrape_configs": [job],
        });
        fs::write(cluster.dir().join("prometheus.yml"), config.to_string()).expect("written");
        let address = format!("{}:7653", cluster.nodes()[0].spec().ip);
        let process = Command::new(program)
            .args([
                "--config.file=prometheus.yml",
                "--storage.tsdb.path=prometheus",
            ])
            .args(["--web.listen-address", &address])
            .current_dir(cluster.dir())
            .stderr(File::create(cluster.dir().join("prometheus.log")).expect("made"))
            .kill_on_drop(true)
            .spawn();
        let started = Self {
            address,
            _process: process.expect("it starts"),
        };
        let scraped = async || (started.series("huntlog:up").await == targets.len()).then_some(());
        until(cluster, "the first scrapes", scraped).await;
        started
    }

    /// Calls the HTTP API. Returns `None` while Prometheus is starting.
    pub(super) async fn call_api(&self, path: &str) -> Option<Value> {
        let stream = TcpStream::connect(&self.address).await.ok()?;
        // HTTP/1.0 avoids chunked encoding in the response.
        let request = format!("GET /api/v1/{path} HTTP/1.0");
        let answer = huntlog_jepsen::http_exchange(stream, &request).await.ok()?;
        let mut answer: Value = serde_json::from_str(answer.split_once("\r\n\r\n")?.1).ok()?;
        assert_eq!(answer["status"], "success", "{answer}");
        Some(answer["data"].take())
    }

    pub(super) async fn all_rules(&self) -> Vec<Value> {
        let data = self.call_api("rules").await.expect("it runs");
        let groups = data["groups"].as_array().expect("groups").iter();
        groups
            .flat_map(|group| group["rules"].as_array().expect("rules").clone())
            .collect()
    }

    pub(super) async fn series(&self, expression: &str) -> usize {
        let escaped: String = expression
            .bytes()
            .map(|byte| format!("%{byte:02x}"))
            .collect();
        let data = self.call_api(&format!("query?query={escaped}")).await;
        data.unwrap_or_default()["result"]
            .as_array()
            .map_or(0, Vec::len)
    }
}
