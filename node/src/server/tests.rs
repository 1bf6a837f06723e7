//! Tests that need access to a node's internals. They run whole nodes in one process, with real
//! sockets and disks.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::{IpAddr, TcpListener};
use std::time::{Duration, Instant};

use huntlog_machine::{
    CommandResult, EncodedCommand, Event, EventKind, LogId, Machine, encode_batch,
    encode_open_session,
};
use tempfile::TempDir;
use tonic::transport::Endpoint;

use super::*;
use crate::config::Sources;
use crate::partition::{Partition, WriteError};
use huntlog_raft::{NodeId, PartitionId};

mod amendment;
mod clocks;
mod digests;
mod distance;
mod fast_failover;
mod levels;
mod members;
mod partitions;
mod piggybacking;
mod placement;
mod relay;
mod repeats;
mod replacement;
mod retention;
mod room;
mod routing;
mod silence;
mod snapshots;
mod stopping;
mod successors;
mod transfer;
mod visibility;

/// A generous timeout for everything that a test waits for.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Nodes of one cluster, by id from 1.
pub(crate) struct Nodes {
    dir: TempDir,
    running: BTreeMap<NodeId, Node>,
    /// Adjustment of every node's configuration.
    adjust: fn(&mut Config),
    /// The platforms of the nodes that do not run on `OsPlatform`.
    platforms: BTreeMap<NodeId, Arc<dyn Platform>>,
    /// Keeps other tests away from the addresses of `dir`, also while the nodes are stopped.
    _reservation: TcpListener,
}

/// Creates a directory whose addresses no other test uses, and reserves them.
fn reserve_directory() -> (TempDir, TcpListener) {
    loop {
        let dir = tempfile::tempdir().expect("a directory");
        match TcpListener::bind((address(NodeId(0), &dir), 7650)) {
            Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => {}
            reservation => return (dir, reservation.expect("a loopback address")),
        }
    }
}

/// Returns a node's loopback address, which follows from its cluster's directory.
fn address(id: NodeId, of: &TempDir) -> IpAddr {
    use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
    let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(of.path());
    let [b, c, ..] = hash.to_le_bytes();
    // 127.128.0.0/9; the last byte tells the nodes of a cluster apart.
    IpAddr::from([127, 128 | b, c, u8::try_from(id.0).expect("few nodes")])
}

impl Nodes {
    /// Starts a cluster of `count` nodes, and waits until they are ready.
    pub(crate) async fn start(count: u64) -> Self {
        Self::start_with(count, |_| {}).await
    }

    /// Starts a cluster as [`Self::start`] does, with another configuration.
    pub(super) async fn start_with(count: u64, adjust: fn(&mut Config)) -> Self {
        Self::start_all(count, adjust, BTreeMap::new()).await
    }

    /// Starts a cluster as [`Self::start`] does, each node on its own platform.
    pub(super) async fn start_on(platforms: BTreeMap<NodeId, Arc<dyn Platform>>) -> Self {
        Self::start_all(platforms.len() as u64, |_| {}, platforms).await
    }

    async fn start_all(
        count: u64,
        adjust: fn(&mut Config),
        platforms: BTreeMap<NodeId, Arc<dyn Platform>>,
    ) -> Self {
        let (dir, reservation) = reserve_directory();
        let mut nodes = Self {
            dir,
            running: BTreeMap::new(),
            adjust,
            platforms,
            _reservation: reservation,
        };
        for id in 1..=count {
            nodes.start_node(NodeId(id), count).await;
        }
        for id in 1..=count {
            nodes.ready(NodeId(id)).await;
            nodes.founded(NodeId(id)).await;
        }
        nodes
    }

    pub(super) async fn start_node(&mut self, id: NodeId, count: u64) {
        let (config, metrics) = self.configuration(id, count);
        let node = match self.platforms.get(&id) {
            Some(platform) => Node::start_on(platform.clone(), config, metrics).await,
            None => Node::start(config, metrics, Allocator::default()).await,
        };
        self.running.insert(id, node.expect("it starts"));
    }

    /// Returns the configuration and metrics for node `id` in a cluster of `count` nodes.
    fn configuration(&self, id: NodeId, count: u64) -> (Config, Arc<Metrics>) {
        let node_dir = self.dir.path().join(format!("node{id}"));
        std::fs::create_dir_all(&node_dir).expect("a directory");
        let mut text = format!(
            "[node]\nid = {id}\ndata_dir = \"{}\"\n\n[listen]\n",
            node_dir.join("data").display()
        );
        let own = address(id, &self.dir);
        for (port, name) in [(7650, "client"), (7651, "peer"), (7652, "admin")] {
            let _ = writeln!(text, "{name} = \"{own}:{port}\"");
        }
        // The timers are longer than the pauses of a busy host, so that the leader
        // stays the same.
        text.push_str(
            "\n[raft]\nheartbeat_ms = 100\nelection_min_ms = 1000\nelection_max_ms = 1500\n",
        );
        text.push_str("\n[cluster]\nname = \"test\"\n");
        for member in 1..=count {
            let ip = address(NodeId(member), &self.dir);
            let _ = writeln!(
                text,
                "\n[[cluster.initial_members]]\nid = {member}\npeer_address = \"{ip}:7651\"\nclient_address = \"{ip}:7650\""
            );
        }
        let file = node_dir.join("node.toml");
        std::fs::write(&file, text).expect("a file");
        let sources = Sources {
            file,
            environment: Vec::new(),
            flags: Vec::new(),
        };
        let mut config = Config::load(&sources)
            .expect("a sound configuration")
            .config;
        (self.adjust)(&mut config);
        (config, Arc::new(Metrics::new("test", id.0, "test")))
    }

    /// Waits until `id` has joined and caught up.
    pub(super) async fn ready(&self, id: NodeId) {
        let ready = async {
            loop {
                let partition = self.running[&id].cluster.partitions().get(PartitionId(0));
                if let Ok(partition) = partition
                    && partition
                        .linearizable(Instant::now() + TIMEOUT)
                        .await
                        .is_ok()
                {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        let waited = tokio::time::timeout(TIMEOUT, ready).await;
        waited.unwrap_or_else(|_| panic!("node {id} is not ready"));
    }

    /// Waits until every partition serves on `id`. After that, only the test writes to the log.
    pub(super) async fn founded(&self, id: NodeId) {
        let deadline = Instant::now() + TIMEOUT;
        for partition in self.running[&id].cluster.partitions().all().values() {
            let mut applied = partition.replica().tail().watch();
            while !partition.serves() {
                let changed = tokio::time::timeout_at(deadline.into(), applied.changed());
                changed.await.expect("in time").expect("it runs");
            }
        }
    }

    pub(crate) fn context(&self, id: NodeId) -> Arc<NodeContext> {
        self.running[&id].context.clone()
    }

    pub(crate) fn cluster_state(&self, id: NodeId) -> Arc<ClusterState> {
        self.running[&id].cluster.clone()
    }

    pub(crate) fn client_endpoint(&self, id: NodeId) -> Endpoint {
        let address = format!("http://{}:7650", address(id, &self.dir));
        Endpoint::from_shared(address).expect("an address")
    }

    pub(crate) fn partition(&self, id: NodeId) -> Arc<Partition> {
        self.running[&id]
            .cluster
            .partitions()
            .get(PartitionId(0))
            .expect("it runs")
    }

    pub(super) fn leader(&self) -> NodeId {
        let leads = |id: &&NodeId| self.partition(**id).raft().state().leads();
        *self.running.keys().find(leads).expect("one leads")
    }

    pub(super) fn followers(&self) -> Vec<NodeId> {
        let leader = self.leader();
        self.running
            .keys()
            .copied()
            .filter(|id| *id != leader)
            .collect()
    }

    pub(super) async fn stop(&mut self, id: NodeId) {
        let node = self.running.remove(&id).expect("it runs");
        node.shutdown().await;
    }

    /// Returns the report of `huntlog-node inspect` on the stopped node `id`.
    fn inspect(&self, id: NodeId) -> String {
        use clap::Parser as _;
        let dir = format!("{}/node{id}/data", self.dir.path().display());
        let line = crate::cli::Cli::parse_from(["huntlog-node", "inspect", &dir]);
        let crate::cli::Command::Inspect(arguments) = line.command else {
            unreachable!("that is the command");
        };
        let mut report = Vec::new();
        arguments.inspect(&mut report).expect("it can be read");
        String::from_utf8(report).expect("UTF-8")
    }

    /// Waits until `id` fails, which it must, and returns the error.
    pub(super) async fn failure(&mut self, id: NodeId) -> NodeError {
        let node = self.running.get_mut(&id).expect("it runs");
        tokio::time::timeout(TIMEOUT, node.failed())
            .await
            .unwrap_or_else(|_| panic!("node {id} goes on"))
    }

    /// Submits `command` to the leader, and returns its result once it is applied.
    pub(super) async fn write(&self, command: EncodedCommand) -> Result<CommandResult, WriteError> {
        let receiver = self.partition(self.leader()).submit(command)?;
        let written = tokio::time::timeout(TIMEOUT, receiver).await;
        let answer = written.expect("in time").expect("an answer");
        answer.map(|committed| committed.result)
    }

    pub(crate) async fn stop_all(self) {
        futures::future::join_all(self.running.into_values().map(Node::shutdown)).await;
    }
}

/// Plants the bug that `JEPSEN_BUG` names, in a build that has bugs.
pub(crate) fn plant_named_bug() {
    #[cfg(feature = "planted-bugs")]
    if let Ok(name) = std::env::var("JEPSEN_BUG") {
        // A property calls this for each of its cases.
        let bug: huntlog_planted::KnownBug = name.parse().expect("a bug");
        bug.plant().ok();
    }
}

pub(crate) fn opening(name: &str) -> EncodedCommand {
    encode_open_session(name, b"a nonce of ours")
}

/// Encodes a batch of events that no hunt accepts. They are logged and get outcomes all the
/// same.
pub(super) fn batch(session: &str, epoch: u64, sequence: u64) -> EncodedCommand {
    encode_batch(&huntlog_machine::Batch {
        session: session.to_owned(),
        epoch,
        sequence,
        expected: Vec::new(),
        events: vec![Event {
            hunt: "nowhere".to_owned(),
            player: String::new(),
            occurred_at: None,
            kind: EventKind::HuntOpened,
            metadata: Default::default(),
        }],
    })
}

/// Returns a state machine that has applied as many entries as `like`, but has a different state.
pub(super) fn diverged(like: &Machine) -> Machine {
    let last = like.view().last_applied().expect("something is applied");
    let mut other = Machine::new(PartitionId(0), Limits::default());
    for index in 0..=last.index {
        let id = LogId { index, ..last };
        other.apply_blank(id).expect("the next one");
    }
    other
}
