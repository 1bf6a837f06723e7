//! A whole node: its storage, its ports, its partitions, from start to stop.

use std::sync::Arc;

use futures::future::BoxFuture;
use huntlog_machine::Limits;
use huntlog_storage::{FatalError, Storage};
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::admin_http::AdminServer;
use crate::admission::Capacity;
use crate::auth::{Audit, AuditLine, Policy, Security};
use crate::cluster::{ClusterState, MemberChanger, OwnNode, load_or_mint};
use crate::config::{Config, TlsMode};
use crate::consumer::Coordinators;
use crate::limits;
use crate::partition::{LogClock, Partitions, ReadPool, Room, Shares};
use crate::platform::{Allocator, OsPlatform, Platform, Runtimes, bind_ports};
use crate::routing::NodeContext;
use crate::telemetry::{Health, Metrics};
use crate::transport::secure_dialer;
use bring_up::BringUp;
use huntlog_raft::{NodeId, Peers};
use listeners::GrpcServers;
use storage::open_storage;
use tasks::Tasks;

mod bring_up;
mod error;
mod former_peers;
mod listeners;
mod scrub;
mod security;
mod storage;
mod supervise;
mod tasks;
#[cfg(test)]
pub(crate) mod tests;
mod watchers;

pub use error::NodeError;

pub struct Node {
    health: Health,
    context: Arc<NodeContext>,
    cluster: Arc<ClusterState>,
    security: Arc<Security>,
    storage: Storage,
    /// The tasks that start the partitions, serve the ports and watch the node.
    tasks: Tasks,
    fatal: watch::Receiver<Option<FatalError>>,
    /// Stops the servers when it is dropped.
    stop: DropGuard,
    servers: GrpcServers,
    _runtimes: Runtimes,
}

impl Node {
    /// Builds the runtime for [`Self::start`]. It has a thread for each core, if the memory allows that.
    ///
    /// # Errors
    /// When a thread cannot be started.
    pub fn runtime(config: &Config) -> std::io::Result<tokio::runtime::Runtime> {
        let memory_bytes = config
            .node
            .memory_within(OsPlatform::default().memory_bytes());
        let threads_max = Shares::of(memory_bytes).threads;
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        // Otherwise tokio chooses, which respects `TOKIO_WORKER_THREADS`.
        if std::thread::available_parallelism().is_ok_and(|cores| cores.get() > threads_max) {
            builder.worker_threads(threads_max);
        }
        builder.enable_all().build()
    }

    /// Binds the ports, opens the data directory and begins to serve. Forming the cluster,
    /// recovering and catching up go on in the background, and readiness shows their
    /// progress.
    ///
    /// # Errors
    /// When a certificate, the access file, a port or the data directory cannot be used.
    pub async fn start(
        config: Config,
        metrics: Arc<Metrics>,
        allocator: Allocator,
    ) -> Result<Self, NodeError> {
        Self::start_on(Arc::new(OsPlatform { allocator }), config, metrics).await
    }

    /// Starts a node like [`Self::start`], but with the ports, the connections and the disk
    /// of `platform`.
    pub async fn start_on(
        platform: Arc<dyn Platform>,
        config: Config,
        metrics: Arc<Metrics>,
    ) -> Result<Self, NodeError> {
        Self::start_boxed(platform, config, metrics).await
    }

    /// An unboxed future is compiled in each crate that polls it, with all the tasks that it spawns.
    #[inline(never)]
    fn start_boxed(
        platform: Arc<dyn Platform>,
        config: Config,
        metrics: Arc<Metrics>,
    ) -> BoxFuture<'static, Result<Self, NodeError>> {
        Box::pin(async move {
            let descriptors = platform.descriptors();
            let memory_bytes = config.node.memory_within(platform.memory_bytes());
            let shares = Shares::of(memory_bytes);
            let capacity = Capacity::within(descriptors)?.within_memory(memory_bytes);
            tracing::info!(
                descriptors,
                memory_bytes,
                clients = capacity.clients,
                peers = capacity.peers,
                admin = capacity.admin,
                "connection limits, derived from the limits of open files and of memory"
            );
            expose_limits(
                &metrics,
                &config,
                &platform.machine_limits(),
                capacity,
                &shares,
            );
            metrics.slow.set_threshold_ms(config.log.slow_request_ms);
            // Read the certificates and the access file, before any port is open.
            let health = Health::starting();
            let audit_path = platform.keeps_audit_log().then(|| config.audit_path());
            let (audit, audit_queue) =
                Audit::new(NodeId(config.node.id), audit_path, metrics.security.clone());
            let security = Security::new(
                config.clone(),
                Policy::read(&config)?,
                audit,
                metrics.security.clone(),
                health.clone(),
            );
            // Start the threads for reads and for TLS handshakes.
            let mut runtimes = Runtimes::default();
            let mut start_threads = |name, count| {
                let failed = |error| NodeError::Panicked(format!("cannot start '{name}': {error}"));
                runtimes.start(name, count).map_err(failed)
            };
            let readers = ReadPool::thread_count();
            let read_pool = ReadPool::new(start_threads("read-pool", readers)?, readers);
            let has_tls = config.tls.mode_in_force() != TlsMode::Off;
            let handshakes = has_tls
                .then(|| start_threads("tls-handshakes", 1))
                .transpose()?;
            // Bind all ports. The admin port starts first, to answer probes during startup.
            let [client_port, peer_port, admin_port] =
                bind_ports(&*platform, &config.listen).await?;
            let stop = CancellationToken::new();
            let mut tasks = Tasks::default();
            let admin = AdminServer::new(
                admin_port,
                capacity.admin,
                security.clone(),
                metrics.clone(),
                health.clone(),
            );
            tasks.spawn(admin.serve(stop.clone().cancelled_owned()));

            // Open the data directory.
            let (fatal_seen, fatal) = watch::channel(None);
            let opened = async {
                let storage =
                    open_storage(platform.clone(), &config, &shares, &metrics, fatal_seen).await?;
                let identity = load_or_mint(
                    &storage,
                    &config.cluster.name,
                    NodeId(config.node.id),
                    platform.feature_levels(),
                    u32::try_from(config.cluster.partitions).expect("it is validated"),
                )?;
                Ok((storage, Arc::new(identity)))
            };
            let (storage, identity) = match opened.await {
                Ok(opened) => opened,
                Err(error) => {
                    // If the tasks were only dropped, the admin port would stay bound for a while after
                    // this function returns.
                    tasks.shutdown().await;
                    return Err(error);
                }
            };
            metrics
                .node
                .feature_level_max
                .set(platform.feature_levels().max.into());
            // Serve clients and peers. Partitions start in the background.
            let dialer = secure_dialer(platform.dialer(), security.clone());
            let peers = Peers::new(identity.local(), dialer).with_inbound_bytes(shares.replication);
            let peers = Arc::new(peers);
            let node_id = NodeId(config.node.id);
            let room = Room::new(node_id, platform.clone(), storage.clone(), memory_bytes);
            let room = Arc::new(room);
            let partitions = Arc::new(Partitions::new(identity.local().partitions));
            let context = Arc::new(NodeContext::new(
                peers.clone(),
                partitions.clone(),
                metrics,
                health.clone(),
                read_pool,
                room.clone(),
            ));
            // The ports open before partition 0 tells of its pools.
            let stored = storage.partitions().into_iter().map(|id| id.0 + 1).max();
            let expected = partitions.count().max(stored.unwrap_or(0));
            if expected > 1 {
                peers.note_pools();
            }
            let own = own_node(
                &config,
                &context,
                &storage,
                room,
                security.clone(),
                &platform,
            );
            let cluster = Arc::new(ClusterState::new(identity, peers, partitions, own));
            let changer = Arc::new(MemberChanger::new(cluster.clone()));
            let coordinators = Arc::new(Coordinators::new(platform.look_ahead_bytes()));
            let servers = GrpcServers::start(
                [client_port, peer_port],
                (&security, handshakes),
                (capacity, expected),
                context.clone(),
                (changer.clone(), coordinators.clone()),
                stop.clone(),
                &mut tasks,
            )?;
            security::spawn_tasks(&mut tasks, &security, audit_queue, &context);
            let bring_up = BringUp {
                platform,
                config,
                storage: storage.clone(),
                context: context.clone(),
                changer,
                coordinators,
            };
            tasks.spawn(bring_up.run());
            Ok(Self {
                health,
                context,
                cluster,
                security,
                storage,
                tasks,
                fatal,
                stop: stop.drop_guard(),
                servers,
                _runtimes: runtimes,
            })
        })
    }

    /// Reloads the certificates and the access file in the background.
    pub fn reload_files(&mut self) {
        let security = self.security.clone();
        self.tasks
            .spawn(async move { drop(security.reload_files(true).await) });
    }

    /// Waits until the node fails, and returns the error. Never returns otherwise.
    pub async fn failed(&mut self) -> NodeError {
        let fatal = async { self.fatal.wait_for(Option::is_some).await.ok()?.clone() };
        let error = tokio::select! {
            biased;
            Some(fatal) = fatal => NodeError::Storage(fatal),
            error = self.tasks.failed() => error,
        };
        self.health.fail(error.to_string());
        error
    }

    /// Shuts down gracefully: refuses new requests, hands leadership over, answers requests in
    /// flight, and closes the storage. Gives up after [`limits::STOP_TIMEOUT`].
    pub async fn shutdown(self) {
        if tokio::time::timeout(limits::STOP_TIMEOUT, self.stop_in_order())
            .await
            .is_err()
        {
            tracing::warn!(
                "the node exits before all its tasks have stopped; acknowledged writes are on disk"
            );
        }
    }

    async fn stop_in_order(mut self) {
        self.context.stop();
        self.cluster.partitions().stop().await;
        drop(self.stop);
        self.servers.drained().await;
        self.security.audit.flush_queue().await;
        self.tasks.shutdown().await;
        let storage = self.storage;
        match huntlog_raft::blocking::spawn_blocking(move || storage.close()).await {
            Ok(Ok(())) => tracing::info!("stopped"),
            Ok(Err(error)) => tracing::error!(%error, "the storage did not close cleanly"),
            Err(error) => tracing::error!(%error, "closing the storage panicked"),
        }
    }
}

fn own_node(
    config: &Config,
    context: &NodeContext,
    storage: &Storage,
    room: Arc<Room>,
    security: Arc<Security>,
    platform: &Arc<dyn Platform>,
) -> OwnNode {
    // Without a readable record, the node believes its wall clock, as on its first start.
    let record = platform.load_clock(&config.node.data_dir);
    let record = record.and_then(|bytes| serde_json::from_slice(&bytes).ok());
    let clock = LogClock::new(NodeId(config.node.id), platform.clone(), record);
    OwnNode {
        clock: Arc::new(clock),
        sole_address: match &config.cluster.initial_members[..] {
            [only] => Some(only.peer_address.to_string()),
            _ => None,
        },
        zone: config.node.zone.clone(),
        pools: config.node.pools.clone(),
        retention: huntlog_proto::peer::Retention {
            max_age_seconds: config.retention.max_age_seconds,
            max_bytes: config.retention.max_bytes,
        },
        storage: storage.clone(),
        room,
        disk: parking_lot::Mutex::default(),
        health: context.health().clone(),
        metrics: context.metrics().clone(),
        audit: Box::new(move |decision, reason| {
            security.audit.note_line(&AuditLine {
                event: "placement",
                arguments: Some(decision),
                reason: Some(reason),
                ..AuditLine::default()
            });
        }),
    }
}

/// Exposes the limits and the numeric settings as metrics, so that alert rules need not
/// hard-code them.
fn expose_limits(
    metrics: &Metrics,
    config: &Config,
    machine: &Limits,
    capacity: Capacity,
    shares: &Shares,
) {
    metrics.set_limit("sessions", machine.max_sessions.into());
    metrics.set_limit("idempotency_keys", machine.keys_per_identity_max.into());
    metrics.set_limit("hunt_players", machine.players_per_hunt_max.into());
    metrics.set_limit("groups", machine.groups_max.into());
    metrics.set_limit("subscribers", limits::SUBSCRIBERS_MAX as u64);
    metrics.set_limit("reads", limits::READS_MAX as u64);
    metrics.set_limit("queued_reads", limits::READS_QUEUED_MAX as u64);
    metrics.set_limit("player_index_bytes", shares.player_indexes as u64);
    metrics.set_limit("client_connections", capacity.clients as u64);
    let subscribing = limits::subscribing_connections_max(capacity.clients);
    metrics.set_limit("subscribing_connections", subscribing as u64);
    metrics.set_limit("in_flight_bytes", shares.appends as u64);
    for (key, value) in config.values() {
        if let Some(number) = value.as_u64() {
            metrics.set_setting(key, number);
        }
    }
}
