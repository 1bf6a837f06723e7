//! A node of the simulated cluster: huntlog's production node on a simulated machine.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use huntlog_ids::Layout;
use huntlog_machine::{LevelRange, Limits};
use huntlog_node::config::{
    AdminConfig, AuditConfig, ClientProof, ClusterConfig, Config, HttpConfig, ListenConfig,
    LogConfig, LogFormat, Member, NodeConfig, RaftConfig, RetentionConfig, SecurityConfig,
    SnapshotConfig, TlsConfig, TlsMode,
};
use huntlog_node::platform::{
    BindError, ByteStream, Dial, Listen, MemoryUse, NodeId, Platform, PlatformStorageError,
    Port as NodePort,
};
use huntlog_node::server::Node;
use huntlog_node::telemetry::Metrics;
use huntlog_storage::{OpenReport, Options, Storage};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::boot::Boot;
use super::disk::Disk;
use super::kind::WorldKind;
use super::nemesis::{NEW, Upgrade};
use super::net::{Net, Pair, Port, Socket};
use super::request_faults::RequestFaultInjector;
use super::scarcity::Memory;
use crate::liveness::Graph;

pub(super) const CLIENT_PORT: u16 = 7650;
const PEER_PORT: u16 = 7651;
const ADMIN_PORT: u16 = 7652;
/// An interval between snapshots that is longer than any run.
pub(super) const NO_TIMED_SNAPSHOTS: Duration = Duration::from_hours(24);

/// The properties in which the nodes of a placed world can differ. The default is a general node
/// that keeps everything on a large disk.
#[derive(Debug, Clone, Default)]
pub(super) struct Profile {
    pub(super) retention_bytes: Option<u64>,
    /// The free space of a small disk, until the faults are healed.
    pub(super) free_bytes: Option<u64>,
    /// The pool to which the node is dedicated.
    pub(super) pool: Option<String>,
}

#[derive(Debug, Clone)]
pub(super) struct Setup {
    pub(super) kind: WorldKind,
    /// The number of zones that the nodes are in; 0 if they have none.
    pub(super) zones: u64,
    pub(super) snapshot_bytes: u64,
    pub(super) snapshot_every: Duration,
    /// The retention of nodes without a profile. No node has a shorter one.
    pub(super) retention_bytes: Option<u64>,
    pub(super) retention_age: Option<Duration>,
    /// The nodes that differ from the others, including those that are yet to be added.
    pub(super) profiles: BTreeMap<u64, Profile>,
    pub(super) limits: Limits,
    pub(super) raft: RaftConfig,
    /// The upgrade that the world goes through, if any.
    pub(super) upgrade: Option<Upgrade>,
    /// The partitions, with the pool that is added during the run.
    pub(super) layout: Layout,
    pub(super) balance_after_seconds: u64,
    /// The most bytes of events that a group keeps in memory.
    pub(super) look_ahead_bytes: usize,
}

impl Setup {
    /// Returns the level at which the cluster is formed.
    pub(super) fn founding_level(&self) -> u32 {
        self.upgrade.map_or(NEW, Upgrade::release).max
    }

    /// Whether the previous release and this one run side by side.
    pub(super) fn is_mixed(&self) -> bool {
        self.upgrade == Some(Upgrade::Rolling)
    }

    pub(super) fn profile_of(&self, id: u64) -> Profile {
        self.profiles.get(&id).cloned().unwrap_or(Profile {
            retention_bytes: self.retention_bytes,
            ..Profile::default()
        })
    }

    /// Returns whether a needed move can lack a suitable target although enough nodes are live.
    pub(super) fn can_block_moves(&self) -> bool {
        self.retention_bytes.is_some() || self.profiles.values().any(|it| it.pool.is_some())
    }

    /// Returns the zone of the node `id`; empty in a world without zones.
    pub(super) fn zone_of(&self, id: u64) -> String {
        let zone = id.checked_rem(self.zones);
        zone.map_or_else(String::new, |zone| format!("zone-{zone}"))
    }

    /// Returns whether idle sessions are forgotten within a run.
    pub(super) fn expires_sessions(&self) -> bool {
        self.limits.session_idle_ms < Limits::default().session_idle_ms
    }

    /// Returns whether the session limit can be lower than the number of clients, so that idle
    /// sessions are evicted.
    pub(super) fn has_few_sessions(&self) -> bool {
        self.limits.max_sessions < Limits::default().max_sessions
    }

    /// Returns the idle time after which a session can be forgotten, in milliseconds. The time
    /// is shorter if the session table can fill up, because idle sessions are then evicted.
    pub(super) fn forgotten_after_ms(&self) -> u64 {
        if self.has_few_sessions() {
            self.limits.evictable_idle_ms
        } else {
            self.limits.session_idle_ms
        }
    }
}

pub(super) fn node_ip(id: u64) -> IpAddr {
    IpAddr::from([10, 0, 0, u8::try_from(id).expect("few nodes")])
}

pub(super) fn cuts_of(graph: &Graph) -> Vec<Pair> {
    let ips = |(from, to): &(u64, u64)| (node_ip(*from), node_ip(*to));
    graph.cuts.iter().map(ips).collect()
}

pub(super) fn client_address(id: u64) -> String {
    format!("{}:{CLIENT_PORT}", node_ip(id))
}

pub(super) fn peer_address(id: u64) -> String {
    format!("{}:{PEER_PORT}", node_ip(id))
}

/// Returns the configuration of the node `id`, with `initial` as its first members.
pub(super) fn config(id: u64, initial: &[u64], setup: &Setup) -> Config {
    let (ip, profile) = (node_ip(id), setup.profile_of(id));
    let address = |text: String| text.parse().expect("an address of a node");
    Config {
        node: NodeConfig {
            memory_bytes: 0,
            id,
            data_dir: PathBuf::from("/simulated"),
            zone: setup.zone_of(id),
            pools: Vec::from_iter(profile.pool),
        },
        cluster: ClusterConfig {
            name: "simulated".to_owned(),
            initial_members: initial
                .iter()
                .map(|id| Member {
                    id: *id,
                    peer_address: address(peer_address(*id)),
                    client_address: address(client_address(*id)),
                })
                .collect(),
            partitions: setup.layout.original.into(),
            balance_after_seconds: setup.balance_after_seconds,
        },
        listen: ListenConfig {
            client: SocketAddr::new(ip, CLIENT_PORT),
            peer: SocketAddr::new(ip, PEER_PORT),
            admin: SocketAddr::new(ip, ADMIN_PORT),
            metrics_open: false,
        },
        // TLS is off: signatures vary in length, so runs would not be reproducible.
        tls: TlsConfig {
            mode: TlsMode::Off,
            cert: "".into(),
            key: "".into(),
            ca: "".into(),
            peer_cert: "".into(),
            peer_key: "".into(),
            peer_ca: "".into(),
        },
        security: SecurityConfig {
            insecure: true,
            access_file: "".into(),
            clients: ClientProof::CertificateOrToken,
        },
        audit: AuditConfig { path: "".into() },
        http: HttpConfig {
            anonymous: false,
            hosts: Vec::new(),
        },
        admin: AdminConfig { hosts: Vec::new() },
        raft: setup.raft.clone(),
        snapshot: SnapshotConfig {
            every_bytes: setup.snapshot_bytes,
            every_seconds: setup.snapshot_every.as_secs(),
        },
        retention: RetentionConfig {
            max_age_seconds: setup.retention_age.map_or(0, |age| age.as_secs()),
            max_bytes: profile.retention_bytes.unwrap_or(0),
        },
        log: LogConfig {
            level: "info".parse().expect("a level"),
            format: LogFormat::Human,
            slow_request_ms: 500,
        },
    }
}

/// The simulated machine under a node.
struct SimPlatform {
    id: u64,
    way: Route,
    disk: Disk,
    boot: Boot,
    memory: Memory,
    limits: Limits,
    look_ahead_bytes: usize,
    levels: LevelRange,
}

impl Platform for SimPlatform {
    fn bind<'a>(
        &'a self,
        listen: &'a ListenConfig,
        port: NodePort,
    ) -> BoxFuture<'a, Result<Box<dyn Listen>, BindError>> {
        let port: Box<dyn Listen> = Box::new(self.way.net.listen(port.address(listen)));
        Box::pin(async { Ok(port) })
    }

    fn dialer(&self) -> Arc<dyn Dial> {
        self.way.dialer(self.id)
    }

    fn boot_id(&self) -> Option<String> {
        Some(self.boot.id())
    }

    fn uptime(&self) -> Duration {
        self.boot.uptime()
    }

    fn load_clock(&self, _: &Path) -> Option<Vec<u8>> {
        self.boot.load()
    }

    fn store_clock(&self, _: &Path, record: &[u8]) -> io::Result<()> {
        self.boot.store(record);
        Ok(())
    }

    fn memory_bytes(&self) -> Option<u64> {
        self.memory.limit_bytes()
    }

    fn memory_use(&self) -> MemoryUse {
        MemoryUse {
            used_bytes: self.memory.used_bytes(),
            idle_bytes: 0,
        }
    }

    fn look_ahead_bytes(&self) -> usize {
        self.look_ahead_bytes
    }

    fn machine_limits(&self) -> Limits {
        self.limits.clone()
    }

    fn feature_levels(&self) -> LevelRange {
        self.levels
    }

    fn open_storage(
        &self,
        node: &NodeConfig,
        options: Options,
    ) -> Result<(Storage, OpenReport), PlatformStorageError> {
        Ok(self.disk.open(NodeId(node.id), options)?)
    }
}

impl Listen for Port {
    fn accept(&self) -> BoxFuture<'_, io::Result<(Box<dyn ByteStream>, SocketAddr)>> {
        Box::pin(async move {
            let (socket, peer) = self.accept().await;
            Ok((Box::new(socket) as Box<dyn ByteStream>, peer))
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.address())
    }
}

struct SimDialer {
    ip: IpAddr,
    way: Route,
}

impl Dial for SimDialer {
    fn dial(
        &self,
        uri: http::Uri,
        _: Option<NodeId>,
    ) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        let dialed = self.way.dial(self.ip, &uri);
        Box::pin(async move {
            Ok(match dialed.await? {
                Dialed::Straight(socket) => Box::new(socket) as Box<dyn ByteStream>,
                Dialed::Through(stream) => Box::new(stream),
            })
        })
    }
}

/// The route between machines: the network, and an optional middlebox.
#[derive(Clone)]
pub(super) struct Route {
    pub(super) net: Net,
    pub(super) request_faults: Option<RequestFaultInjector>,
}

/// An open connection.
pub(super) enum Dialed {
    Straight(Socket),
    Through(tokio::io::DuplexStream),
}

impl Route {
    /// Returns the means by which the node `id` reaches its peers.
    pub(super) fn dialer(&self, id: u64) -> Arc<dyn Dial> {
        Arc::new(SimDialer {
            ip: node_ip(id),
            way: self.clone(),
        })
    }

    /// Connects the machine `from` to the address in `uri`.
    pub(super) fn dial(
        &self,
        from: IpAddr,
        uri: &http::Uri,
    ) -> impl Future<Output = io::Result<Dialed>> + Send + 'static {
        let dialed = target(uri).map(|to| self.net.dial(from, to));
        let request_faults = self.request_faults.clone();
        async move {
            let socket = dialed?.await?;
            Ok(match request_faults {
                None => Dialed::Straight(socket),
                Some(request_faults) => Dialed::Through(request_faults.stand_between(socket)),
            })
        }
    }
}

fn target(uri: &http::Uri) -> io::Result<SocketAddr> {
    uri.authority()
        .and_then(|authority| authority.as_str().parse().ok())
        .ok_or_else(|| io::ErrorKind::InvalidInput.into())
}

/// Counters of a node's process, which are lost when it ends.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Counted {
    pub(super) snapshots_built: u64,
    pub(super) snapshots_installed: u64,
    /// Proposed batches that had been applied before, whether a client or the middlebox
    /// repeated them.
    pub(super) duplicates: u64,
    pub(super) leaders_balanced: u64,
}

impl Counted {
    /// Parses a node's metrics, in Prometheus' text format.
    pub(super) fn of(metrics: &str) -> Self {
        let mut counted = Self::default();
        for line in metrics.lines() {
            let Some((name, value)) = line.rsplit_once(' ') else {
                continue;
            };
            let count = if name.starts_with("huntlog_snapshots_total")
                && !name.contains("\"failed\"")
            {
                if name.contains("\"installed\"") {
                    &mut counted.snapshots_installed
                } else {
                    &mut counted.snapshots_built
                }
            } else if name.starts_with("huntlog_proposals_total") && name.contains("\"duplicate\"")
            {
                &mut counted.duplicates
            } else if name.starts_with("huntlog_leaders_balanced_total") {
                &mut counted.leaders_balanced
            } else {
                continue;
            };
            *count += value.parse::<u64>().unwrap_or(0);
        }
        counted
    }
}

/// The reason why a node's process ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Ending {
    Stopped,
    Failed(String),
}

#[derive(Clone)]
pub(super) struct NodeHandle {
    stop: Arc<Notify>,
    ending: Arc<Mutex<Option<Ending>>>,
    pub(super) metrics: Arc<Metrics>,
}

impl NodeHandle {
    /// Asks the node to shut down gracefully.
    pub(super) fn stop(&self) {
        self.stop.notify_one();
    }

    /// Returns how the process ended, or `None` while it runs.
    pub(super) fn ending(&self) -> Option<Ending> {
        self.ending.lock().clone()
    }
}

pub(super) fn node_process(
    config: Config,
    setup: &Setup,
    levels: LevelRange,
    way: Route,
    disk: Disk,
    boot: Boot,
    memory: Memory,
) -> (impl Future<Output = ()> + Send + use<>, NodeHandle) {
    let handle = NodeHandle {
        stop: Arc::default(),
        ending: Arc::default(),
        metrics: Arc::new(Metrics::new(
            "simulated",
            config.node.id,
            &config.cluster.name,
        )),
    };
    let ours = handle.clone();
    let id = config.node.id;
    let (limits, look_ahead_bytes) = (setup.limits.clone(), setup.look_ahead_bytes);
    let main = async move {
        let host = Arc::new(SimPlatform {
            id,
            way,
            disk,
            boot,
            memory,
            limits,
            look_ahead_bytes,
            levels,
        });
        let ending = match Node::start_on(host, config, ours.metrics.clone()).await {
            Err(error) => Ending::Failed(error.to_string()),
            Ok(mut node) => {
                let failed = tokio::select! {
                    error = node.failed() => Some(error),
                    () = ours.stop.notified() => None,
                };
                match failed {
                    Some(error) => Ending::Failed(error.to_string()),
                    None => {
                        node.shutdown().await;
                        Ending::Stopped
                    }
                }
            }
        };
        *ours.ending.lock() = Some(ending);
    };
    (main, handle)
}

#[cfg(test)]
mod tests {
    use huntlog_node::telemetry::{ProposalResult, SnapshotKind};
    use huntlog_storage::PartitionId;

    use super::*;

    #[test]
    fn counters_are_parsed_from_a_nodes_metrics() {
        let metrics = Metrics::new("simulated", 1, "simulated");
        let partition = metrics.partition(PartitionId(0));
        partition.snapshot(SnapshotKind::Built).inc_by(2);
        partition.snapshot(SnapshotKind::Installed).inc_by(3);
        partition.proposal(ProposalResult::Applied).inc_by(5);
        partition.proposal(ProposalResult::Duplicate).inc_by(7);
        partition.replica.leaders_balanced.inc_by(11);
        let counted = Counted {
            snapshots_built: 2,
            snapshots_installed: 3,
            duplicates: 7,
            leaders_balanced: 11,
        };
        assert_eq!(Counted::of(&metrics.encode()), counted);
    }
}
