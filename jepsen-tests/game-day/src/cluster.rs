//! A local cluster with default settings, in a temporary directory.

use std::net::TcpListener;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::select_ok;
use huntlog_client::{Client, ClientOptions, Tls};
use serde::Deserialize;
use tempfile::TempDir;

use crate::distance::{Distance, Relays};
use crate::process::Process;
use crate::schedule::{TIMEOUT, in_time};

const COMMAND_TIMEOUT: Duration = Duration::from_mins(30);

/// Dropping it kills the nodes and deletes their files.
pub(crate) struct Cluster {
    huntctl: PathBuf,
    home: TempDir,
    tls: Option<Tls>,
    pub nodes: Vec<Node>,
    /// For each node, a client that asks no other.
    pub probes: Vec<Client>,
    _relays: Option<Relays>,
}

#[derive(Deserialize)]
pub(crate) struct Node {
    pub id: u64,
    pub client_address: String,
    #[serde(rename = "pid")]
    pub process: Process,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Leader {
    pub term: u64,
    /// An index into [`Cluster::nodes`].
    pub index: usize,
}

/// The means to make a client on another thread, so that its tasks run there.
#[derive(Clone)]
pub(crate) struct Endpoints {
    pub addresses: Vec<String>,
    tls: Option<Tls>,
}

impl Endpoints {
    pub(crate) fn client(&self) -> Result<Client> {
        let options = ClientOptions {
            timeout: TIMEOUT,
            tls: self.tls.clone(),
            ..Default::default()
        };
        Ok(Client::connect(&self.addresses, options)?)
    }
}

impl Cluster {
    pub(crate) fn start(huntctl: &Path, nodes: u16, tls: bool) -> Result<Self> {
        Self::start_with(huntctl, nodes, 1, tls, Distance::default())
    }

    pub(crate) fn start_apart(huntctl: &Path, partitions: u32, distance: Distance) -> Result<Self> {
        Self::start_with(huntctl, 3, partitions, false, distance)
    }

    /// Blocks, so that a signal cannot abandon a start halfway.
    fn start_with(
        huntctl: &Path,
        nodes: u16,
        partitions: u32,
        tls: bool,
        distance: Distance,
    ) -> Result<Self> {
        #[derive(Deserialize)]
        struct Started {
            nodes: Vec<Node>,
        }
        let home = TempDir::with_prefix("huntlog-game-day-")?;
        let port = free_ports(nodes * 10)?;
        let mut cluster = Self {
            huntctl: distance.wrap(huntctl, home.path())?,
            home,
            _relays: distance.relays((0..nodes).map(|node| port + 10 * node + 1))?,
            tls: None,
            nodes: Vec::new(),
            probes: Vec::new(),
        };
        let mut up = cluster.command(&format!(
            "-o json cluster up --nodes {nodes} --port {port} --partitions {partitions}"
        ));
        let printed = stdout_of(up.args(tls.then_some("--tls")).output())?;
        cluster.nodes = serde_json::from_str::<Started>(&printed)?.nodes;
        if tls {
            let [ca, cert, key] = cluster.tls_files();
            cluster.tls = Some(Tls::from_files(ca, Some((cert, key)))?);
        }
        for node in &cluster.nodes {
            let options = ClientOptions {
                follow_leader: false,
                timeout: Duration::from_secs(2),
                tls: cluster.tls.clone(),
                ..Default::default()
            };
            cluster
                .probes
                .push(Client::connect([&node.client_address], options)?);
        }
        Ok(cluster)
    }

    /// Writes a file into the directory in which huntctl runs.
    pub(crate) fn write(&self, name: &str, text: &str) -> Result<()> {
        Ok(std::fs::write(self.home.path().join(name), text)?)
    }

    pub(crate) fn tls_files(&self) -> [PathBuf; 3] {
        let certs = self.home.path().join("huntlog/clusters/dev/certs");
        ["ca.pem", "admin.pem", "admin.key"].map(|name| certs.join(name))
    }

    pub(crate) fn endpoints(&self) -> Endpoints {
        let addresses = self.nodes.iter().map(|node| node.client_address.clone());
        Endpoints {
            addresses: addresses.collect(),
            tls: self.tls.clone(),
        }
    }

    /// Waits until a node says that it leads.
    pub(crate) async fn leader(&self) -> Result<Leader> {
        let claim = async |index: usize| {
            let status = self.probes[index].status().await?;
            let partition = status.partitions.first().context("no partition")?;
            ensure!(partition.leader_id == status.node_id, "not the leader");
            Ok(Leader {
                term: partition.term,
                index,
            })
        };
        let search = async {
            loop {
                let claims = (0..self.nodes.len()).map(|index| Box::pin(claim(index)));
                if let Ok((leader, _)) = select_ok(claims).await {
                    return Ok(leader);
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        in_time(search).await.context("looking for the leader")
    }

    /// Runs huntctl in the temporary directory, and returns its standard output.
    pub(crate) async fn huntctl(&self, line: &str) -> Result<String> {
        let mut command = tokio::process::Command::from(self.command(line));
        let output = tokio::time::timeout(COMMAND_TIMEOUT, command.kill_on_drop(true).output());
        stdout_of(output.await.context("huntctl did not end")?)
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(&self.huntctl);
        // The user's settings could name another cluster.
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("HUNTLOG_") {
                command.env_remove(name);
            }
        }
        command
            .args(line.split_whitespace())
            .env("XDG_DATA_HOME", self.home.path())
            .env("XDG_CONFIG_HOME", self.home.path())
            .current_dir(self.home.path())
            .stdin(Stdio::null())
            // A second Ctrl-C must not interrupt the clean-up.
            .process_group(0);
        command
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if let Err(error) = stdout_of(self.command("cluster down --purge").output()) {
            eprintln!("huntlog-game-day: nodes may still be running: {error:#}");
        }
    }
}

fn stdout_of(output: std::io::Result<Output>) -> Result<String> {
    let output = output.context("starting huntctl")?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "huntctl failed: {}", stderr.trim());
    Ok(String::from_utf8(output.stdout)?)
}

/// Returns the first of `count` free ports, below those of outgoing connections.
fn free_ports(count: u16) -> Result<u16> {
    let is_free = |port| TcpListener::bind(("127.0.0.1", port)).is_ok();
    (0..100)
        .map(|_| rand::random_range(12_000..16_000))
        .find(|&first| (first..first + count).all(is_free))
        .context("no free ports")
}
