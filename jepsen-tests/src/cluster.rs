//! A cluster of real processes.

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::time::Duration;

use huntlog_proto::v1::admin_service_client::AdminServiceClient;
use huntlog_proto::v1::{GetStatusRequest, GetStatusResponse, PartitionStatus};
use huntlog_tls::TlsRefused;
use huntlog_tls::issue::valid_for;
use tempfile::TempDir;
use tokio::time::Instant;
use tonic::transport::{Channel, Endpoint};

use crate::config::{NodeSpec, spec, specs, toml};
use crate::disk::{DiskError, LoopDisk};
use crate::node::{NodeProcess, ProcessError};
use crate::secrets::{Secrets, tls_channel, write_access};

/// Raft timeouts that are long enough to avoid spurious elections on a busy host.
pub const LONG_TIMERS: &str =
    "[raft]\nheartbeat_ms = 100\nelection_min_ms = 700\nelection_max_ms = 1000\n";

/// The interval between checks of a node's status. The node is another process, so
/// there is no event to await.
const POLL: Duration = Duration::from_millis(20);

/// The default time limit when waiting for the nodes. It is generous, to allow for slow
/// hosts.
const READY_LIMIT: Duration = Duration::from_secs(30);
/// The number of lines of a node's output that an error shows.
const LAST_LINES: usize = 15;

#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    #[error(transparent)]
    Process(#[from] ProcessError),
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error("node {node} cannot listen on {address}: {source}")]
    Port {
        node: u64,
        address: String,
        source: std::io::Error,
    },
    #[error("node {node} has ended by itself; its last lines:\n{log}")]
    Ended {
        /// The node.
        node: u64,
        /// The last lines of its output.
        log: String,
    },
    #[error("{what} did not come about within {} s; the nodes' last lines:\n{logs}", limit.as_secs())]
    Timeout {
        what: String,
        limit: Duration,
        /// The last lines of each node's output.
        logs: String,
    },
}

/// Real nodes, with their files in a temporary directory.
#[derive(Debug)]
pub struct Cluster {
    nodes: Vec<NodeProcess>,
    /// The loop disks of the nodes that have one, by node id. The disks are unmounted after the
    /// nodes are killed and before the directory is removed.
    disks: BTreeMap<u64, LoopDisk>,
    dir: PathBuf,
    secrets: Option<Secrets>,
    partitions: u32,
    /// Removes the directory when dropped.
    _temporary: Option<TempDir>,
}

impl Cluster {
    /// Writes the configurations of `count` nodes without starting any. `extra` is
    /// appended to each configuration. Unless `extra` sets timers, the nodes get longer
    /// ones than the defaults.
    pub fn prepare(count: u64, extra: &str) -> Result<Self, ClusterError> {
        let dir = TempDir::with_prefix("huntlog-test-")
            .map_err(|source| ProcessError::io("making a temporary directory", source))?;
        let specs = specs(dir.path(), count);
        let mut cluster = Self::prepare_at(dir.path(), specs, &with_timers(extra))?;
        cluster._temporary = Some(dir);
        Ok(cluster)
    }

    /// Prepares the nodes that `specs` describe. Their files are under `dir` and are
    /// not removed. Timers are the defaults unless `extra` sets others.
    pub fn prepare_at(dir: &Path, specs: Vec<NodeSpec>, extra: &str) -> Result<Self, ClusterError> {
        for spec in &specs {
            write_files(spec, &specs, extra)?;
        }
        Ok(Self {
            nodes: specs.into_iter().map(NodeProcess::new).collect(),
            disks: BTreeMap::new(),
            dir: dir.to_owned(),
            secrets: None,
            partitions: 1,
            _temporary: None,
        })
    }

    /// Configures all nodes, including those added later, for this number of partitions. This has
    /// to happen once, before the first start.
    pub fn with_partitions(mut self, partitions: u32) -> Result<Self, ClusterError> {
        self.partitions = partitions;
        for node in &self.nodes {
            write_partitions(node.spec(), partitions)?;
        }
        Ok(self)
    }

    pub fn partitions(&self) -> u32 {
        self.partitions
    }

    /// Makes all nodes, including those added later, require TLS from their next start on. Each has
    /// `node.pem`, `node.key`, `ca.pem` and `access.toml` in its own directory. The access files of
    /// the existing nodes list `root` and these `identities`.
    pub fn secure(&mut self, identities: &str) -> Secrets {
        let secrets = Secrets::generate(&self.dir.join("secrets"));
        for node in &mut self.nodes {
            secure_node(node, &secrets, identities);
        }
        self.secrets.insert(secrets).clone()
    }

    /// The CA of a cluster that has been secured.
    pub fn secrets(&self) -> Option<&Secrets> {
        self.secrets.as_ref()
    }

    /// Connects to a node, as `root` if it speaks TLS; `None` when nobody listens there.
    pub async fn channel(&self, address: &str) -> Option<Channel> {
        if let Some(secrets) = &self.secrets {
            match tls_channel(address, secrets.connector(Some("root"))).await {
                Err(error) if TlsRefused::within(&error) == Some(&TlsRefused::NoTls) => {}
                connected => return connected.ok(),
            }
        }
        channel(address).await
    }

    /// Gives the node `id` a disk of its own for its data. This has to happen before
    /// its first start.
    ///
    /// # Errors
    /// When loop disks do not work here: [`LoopDisk::unavailable`] says why.
    pub fn add_disk(&mut self, id: u64, size_bytes: u64) -> Result<(), ClusterError> {
        let data_dir = self.node(id).spec().data_dir();
        let disk = LoopDisk::create(&data_dir, size_bytes)?;
        self.disks.insert(id, disk);
        Ok(())
    }

    /// The disk of the node `id`.
    ///
    /// # Panics
    /// When the node has no disk of its own.
    pub fn disk(&self, id: u64) -> &LoopDisk {
        self.disks.get(&id).expect("a node with a disk of its own")
    }

    pub fn has_disk(&self, id: u64) -> bool {
        self.disks.contains_key(&id)
    }

    /// Cuts the power of all these nodes at the same time, and restores it. Their
    /// unsynced data is lost, and their processes are dead.
    ///
    /// # Panics
    /// When one of the nodes has no disk of its own.
    pub async fn cut_power(&mut self, ids: &[u64]) -> Result<(), ClusterError> {
        for id in ids {
            self.disk(*id).shut_down()?;
        }
        for id in ids {
            self.node(*id).kill().await?;
        }
        for id in ids {
            self.disk(*id).remount()?;
        }
        Ok(())
    }

    /// Prepares `count` nodes that belong to no cluster yet.
    pub fn prepare_waiting(count: u64) -> Result<Self, ClusterError> {
        let mut cluster = Self::prepare(0, "")?;
        for id in 1..=count {
            cluster.prepare_node(id, "")?;
        }
        Ok(cluster)
    }

    /// Writes the configuration of one more node, which belongs to no cluster yet,
    /// without starting it. `extra` is as in [`Self::prepare`].
    pub fn prepare_node(&mut self, id: u64, extra: &str) -> Result<&NodeSpec, ClusterError> {
        self.prepare_spec(spec(&self.dir, id), &with_timers(extra))
    }

    /// Prepares the node that `spec` describes, which belongs to no cluster yet. Timers
    /// are the defaults unless `extra` sets others.
    pub fn prepare_spec(&mut self, spec: NodeSpec, extra: &str) -> Result<&NodeSpec, ClusterError> {
        write_files(&spec, &[], extra)?;
        write_partitions(&spec, self.partitions)?;
        let mut node = NodeProcess::new(spec);
        if let Some(secrets) = &self.secrets {
            secure_node(&mut node, secrets, "");
        }
        self.nodes.push(node);
        Ok(self.nodes.last().expect("one was pushed").spec())
    }

    /// Starts `count` nodes and waits until all are ready.
    ///
    /// # Errors
    /// When a node is not ready within half a minute.
    pub async fn start(count: u64) -> Result<Self, ClusterError> {
        Self::start_partitioned(count, 1).await
    }

    /// Does the same as [`Self::start`], with this number of partitions.
    pub async fn start_partitioned(count: u64, partitions: u32) -> Result<Self, ClusterError> {
        let mut cluster = Self::prepare(count, "")?.with_partitions(partitions)?;
        cluster.start_all()?;
        cluster.wait_ready().await?;
        Ok(cluster)
    }

    /// Starts every node that does not run.
    ///
    /// # Errors
    /// When a process does not start, or another program listens on its address.
    pub fn start_all(&mut self) -> Result<(), ClusterError> {
        for node in self.nodes.iter().filter(|node| !node.runs()) {
            ports_free(node.spec())?;
        }
        for node in self.nodes.iter_mut().filter(|node| !node.runs()) {
            node.start()?;
        }
        Ok(())
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    pub fn nodes(&self) -> &[NodeProcess] {
        &self.nodes
    }

    pub fn nodes_mut(&mut self) -> &mut [NodeProcess] {
        &mut self.nodes
    }

    /// The node `id`.
    ///
    /// # Panics
    /// When there is no such node.
    pub fn node(&mut self, id: u64) -> &mut NodeProcess {
        self.nodes
            .iter_mut()
            .find(|node| node.spec().id == id)
            .expect("a node of this cluster")
    }

    /// The node `id`, if it still belongs to the cluster.
    pub fn find(&mut self, id: u64) -> Option<&mut NodeProcess> {
        self.nodes.iter_mut().find(|node| node.spec().id == id)
    }

    /// Kills the node `id`, which no longer belongs to the cluster, and returns its
    /// ended process.
    pub async fn remove(&mut self, id: u64) -> Result<Option<NodeProcess>, ClusterError> {
        let position = self.nodes.iter().position(|node| node.spec().id == id);
        let mut removed = position.map(|position| self.nodes.remove(position));
        if let Some(node) = &mut removed {
            node.kill().await?;
        }
        self.disks.remove(&id);
        Ok(removed)
    }

    pub fn endpoints(&self) -> Vec<String> {
        self.nodes
            .iter()
            .map(|node| node.spec().client_address())
            .collect()
    }

    /// Asks the node `id` for its status; `None` when it does not answer.
    pub async fn status(&self, id: u64) -> Option<GetStatusResponse> {
        let node = self.nodes.iter().find(|node| node.spec().id == id)?;
        if !node.runs() {
            return None;
        }
        let channel = self.channel(&node.spec().client_address()).await?;
        let call = AdminServiceClient::new(channel);
        let status = tokio::time::timeout(Duration::from_secs(1), async move {
            let mut call = call;
            call.get_status(GetStatusRequest {}).await
        });
        Some(status.await.ok()?.ok()?.into_inner())
    }

    /// Asks the node `id` for the status of one partition; `None` when it does not answer or
    /// does not run that partition.
    pub async fn replica(&self, id: u64, partition: u32) -> Option<PartitionStatus> {
        let mut replicas = self.status(id).await?.partitions.into_iter();
        replicas.find(|replica| replica.partition == partition)
    }

    /// Whether the node `id` answers, and is ready in every partition.
    pub async fn is_ready(&self, id: u64) -> bool {
        let replicas = self.all_replicas(id).await;
        replicas.is_some_and(|replicas| replicas.iter().all(|replica| replica.ready))
    }

    /// The status of each partition on the node `id`. Without placement, `None` unless it runs all
    /// of them.
    async fn all_replicas(&self, id: u64) -> Option<Vec<PartitionStatus>> {
        let status = self.status(id).await?;
        let pooled: u32 = status.pools.iter().map(|pool| pool.partition_count).sum();
        let all = status.partitions.len() == (status.partition_count.max(1) + pooled) as usize;
        (all || status.placement_replicas > 0).then_some(status.partitions)
    }

    /// Waits until every running node is ready in every partition.
    ///
    /// # Errors
    /// When a node is not ready within half a minute, or as soon as a node exits.
    pub async fn wait_ready(&self) -> Result<(), ClusterError> {
        self.wait_ready_within(READY_LIMIT).await
    }

    /// Waits until every running node is ready, for at most `limit`.
    pub async fn wait_ready_within(&self, limit: Duration) -> Result<(), ClusterError> {
        let ready = async || {
            for node in self.nodes.iter().filter(|node| node.runs()) {
                if node.has_exited() {
                    return Some(Err(ClusterError::Ended {
                        node: node.spec().id,
                        log: last_lines(node),
                    }));
                }
                if !self.is_ready(node.spec().id).await {
                    return None;
                }
            }
            Some(Ok(()))
        };
        self.wait_within(limit, "every running node being ready", ready)
            .await?
    }

    /// Waits until the running nodes agree on a leader of partition 0 among them, and returns
    /// its id.
    ///
    /// # Errors
    /// When they do not agree within half a minute.
    pub async fn leader(&self) -> Result<u64, ClusterError> {
        self.leader_of(0).await
    }

    /// Does the same as [`Self::leader`] for any partition.
    pub async fn leader_of(&self, partition: u32) -> Result<u64, ClusterError> {
        self.wait_for(&format!("a leader of partition {partition}"), async || {
            let mut leader = None;
            for node in self.nodes.iter().filter(|node| node.runs()) {
                let status = self.status(node.spec().id).await?;
                let replica = status
                    .partitions
                    .iter()
                    .find(|it| it.partition == partition);
                if replica.is_none() && status.placement_replicas > 0 {
                    continue;
                }
                let seen = replica?.leader_id;
                if seen == 0 || leader.is_some_and(|leader| leader != seen) {
                    return None;
                }
                leader = Some(seen);
            }
            let leader = leader?;
            self.nodes
                .iter()
                .any(|node| node.spec().id == leader && node.runs())
                .then_some(leader)
        })
        .await
    }

    /// Waits until every running node has applied the same log index, and returns that
    /// index and the digest of each node. With several partitions it waits for all of them, and
    /// returns the sum of their indexes and each node's digests joined. A node without a replica of a
    /// partition is given the digest of the first node that has one.
    ///
    /// # Errors
    /// When this takes longer than half a minute.
    pub async fn settled_digests(&self) -> Result<(u64, Vec<Vec<u8>>), ClusterError> {
        self.settled_digests_within(READY_LIMIT).await
    }

    /// Does the same as [`Self::settled_digests`], for at most `limit`.
    pub async fn settled_digests_within(
        &self,
        limit: Duration,
    ) -> Result<(u64, Vec<Vec<u8>>), ClusterError> {
        self.wait_within(limit, "the same applied index on every node", async || {
            let mut all = Vec::new();
            let mut first = BTreeMap::new();
            for node in self.nodes.iter().filter(|node| node.runs()) {
                let mut digests = BTreeMap::new();
                for one in self.all_replicas(node.spec().id).await? {
                    let (index, _) = first
                        .entry(one.partition)
                        .or_insert((one.digest_log_index, one.digest.clone()));
                    if *index != one.digest_log_index {
                        return None;
                    }
                    digests.insert(one.partition, one.digest);
                }
                all.push(digests);
            }
            all.first()?;
            let joined = all.iter().map(|own| {
                let digests = first
                    .iter()
                    .map(|(at, (_, other))| own.get(at).unwrap_or(other));
                digests.flatten().copied().collect()
            });
            Some((
                first.values().map(|(index, _)| index).sum(),
                joined.collect(),
            ))
        })
        .await
    }

    /// Waits until `condition` is met.
    ///
    /// # Errors
    /// When the condition is not met within half a minute. The error contains the last
    /// lines of the nodes' output.
    pub async fn wait_for<T>(
        &self,
        what: &str,
        condition: impl AsyncFnMut() -> Option<T>,
    ) -> Result<T, ClusterError> {
        self.wait_within(READY_LIMIT, what, condition).await
    }

    /// Waits until `condition` is met, for at most `limit`.
    pub async fn wait_within<T>(
        &self,
        limit: Duration,
        what: &str,
        mut condition: impl AsyncFnMut() -> Option<T>,
    ) -> Result<T, ClusterError> {
        let deadline = Instant::now() + limit;
        while Instant::now() < deadline {
            if let Some(value) = condition().await {
                return Ok(value);
            }
            tokio::time::sleep(POLL).await;
        }
        Err(ClusterError::Timeout {
            what: what.to_owned(),
            limit,
            logs: self.last_lines(),
        })
    }

    pub fn last_lines(&self) -> String {
        let mut text = String::new();
        for node in &self.nodes {
            text.push_str(&format!("--- node {}\n", node.spec().id));
            text.push_str(&last_lines(node));
        }
        text
    }
}

fn secure_node(node: &mut NodeProcess, secrets: &Secrets, identities: &str) {
    let spec = node.spec().clone();
    secrets.certify_node(&spec, valid_for(90));
    write_access(&spec, identities);
    fs::copy(secrets.file("ca.pem"), spec.dir.join("ca.pem")).expect("copied");
    for (variable, file) in [
        ("HUNTLOG_TLS__CERT", "node.pem"),
        ("HUNTLOG_TLS__KEY", "node.key"),
        ("HUNTLOG_TLS__CA", "ca.pem"),
        ("HUNTLOG_SECURITY__ACCESS_FILE", "access.toml"),
    ] {
        node.set_env(variable, &spec.dir.join(file).to_string_lossy());
    }
}

fn last_lines(node: &NodeProcess) -> String {
    let log = node.log();
    let lines: Vec<&str> = log.lines().collect();
    let start = lines.len().saturating_sub(LAST_LINES);
    let lines = lines[start..].iter();
    lines.flat_map(|line| [*line, "\n"]).collect()
}

/// Checks that the node's ports are free. Skips a node that has its own network namespace,
/// because no other program can hold ports there.
fn ports_free(spec: &NodeSpec) -> Result<(), ClusterError> {
    if spec.namespace.is_some() {
        return Ok(());
    }
    for address in [
        spec.client_address(),
        spec.peer_address(),
        spec.admin_address(),
    ] {
        TcpListener::bind(&address).map_err(|source| ClusterError::Port {
            node: spec.id,
            address,
            source,
        })?;
    }
    Ok(())
}

/// Adds longer timers to `extra`, unless it sets its own. In tests, several clusters of
/// unoptimised nodes share the CPU cores. With short timers, a node that gets no CPU time for a
/// while would be taken for dead. `huntlog-jepsen run` and `matrix` use the defaults.
fn with_timers(extra: &str) -> String {
    match extra.contains("[raft]") {
        true => extra.to_owned(),
        false => format!("{extra}\n{LONG_TIMERS}"),
    }
}

fn write_files(spec: &NodeSpec, members: &[NodeSpec], extra: &str) -> Result<(), ClusterError> {
    fs::create_dir_all(&spec.dir)
        .and_then(|()| fs::write(spec.config_file(), toml(spec, members, extra)))
        .map_err(|source| ProcessError::io("writing a configuration", source).into())
}

/// Adds the number of partitions to a configuration. The key is omitted for a single partition,
/// because earlier releases do not know it.
fn write_partitions(spec: &NodeSpec, partitions: u32) -> Result<(), ClusterError> {
    if partitions == 1 {
        return Ok(());
    }
    let section = format!("[cluster]\npartitions = {partitions}\n");
    fs::read_to_string(spec.config_file())
        .and_then(|text| fs::write(spec.config_file(), text.replace("[cluster]\n", &section)))
        .map_err(|source| ProcessError::io("writing a configuration", source).into())
}

/// Connects to `address`; `None` when nobody listens there.
pub async fn channel(address: &str) -> Option<Channel> {
    Endpoint::from_shared(format!("http://{address}"))
        .ok()?
        .connect_timeout(Duration::from_millis(500))
        .connect()
        .await
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_in_use_is_named() {
        let mut cluster = Cluster::prepare(1, "").expect("prepared");
        let address = cluster.nodes()[0].spec().peer_address();
        let _taken = TcpListener::bind(&address).expect("free");
        let error = cluster.start_all().expect_err("it is in use");
        let output = error.to_string();
        assert!(
            output.contains(&address) && output.contains("node 1"),
            "{output}"
        );
        assert!(!cluster.nodes()[0].runs(), "nothing was started");
    }
}
