//! A cluster spawned for a benchmark: real processes on loopback, with their files in a
//! temporary directory. The processes and the directory are removed at the end.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use huntlog_client::{Client, ClientOptions, Tls};
use huntlog_tls::Holder;
use huntlog_tls::issue::{Authority, valid_for};
use tempfile::TempDir;

use super::args::CommonArguments;
use crate::error::LoadError;
use crate::exposition::Scraper;
use crate::nodes::only;

/// The longest wait until nodes are ready, and until they agree on a leader.
const PATIENCE: Duration = Duration::from_mins(2);

/// The interval at which a node's state is polled, because there is no event to wait for.
const POLL: Duration = Duration::from_millis(5);

/// The validity of the certificates, in days: long enough that no node warns of their expiry.
const CERTIFICATE_DAYS: u16 = 365;

/// The access file of a new cluster, with the one identity `admin`.
pub const FIRST_ACCESS: &str = r#"# The identities that the nodes admit. Keep this file the same on every node, and check it
# with `huntctl access check`.

[[identity]]
name = "admin"
roles = ["producer", "reader", "operator", "admin"]
lifecycle = true
answers = true
"#;

/// The addresses of a cluster, and the credentials for it.
#[derive(Default)]
pub struct Cluster {
    /// The client addresses of some of its nodes.
    pub endpoints: Vec<String>,
    /// The options of every client that the benchmark creates.
    pub options: ClientOptions,
    /// The client of the nodes' admin ports.
    pub scraper: Scraper,
}

/// A cluster that is killed and removed when this value is dropped.
#[derive(Debug)]
pub(super) struct Spawned {
    nodes: Vec<Node>,
    /// The directory of the certificates; `None` without TLS.
    certs: Option<PathBuf>,
    // The nodes' directory. This field is dropped after the nodes, so that the processes are
    // gone before their files are removed.
    _directory: TempDir,
}

#[derive(Debug)]
struct Node {
    id: u64,
    client: String,
    peer: String,
    admin: String,
    directory: PathBuf,
    binary: PathBuf,
    partitions: Option<u32>,
    process: Option<Child>,
}

impl Spawned {
    /// Starts the cluster that the arguments ask for, and waits until it is ready.
    pub(super) async fn start(count: u16, arguments: &CommonArguments) -> Result<Self, LoadError> {
        let binary = node_binary()?;
        let directory = match &arguments.spawn_dir {
            Some(parent) => TempDir::with_prefix_in("huntlog-bench-", parent),
            None => TempDir::with_prefix("huntlog-bench-"),
        };
        let directory = directory.map_err(LoadError::io("making the cluster's directory"))?;
        let addresses: Vec<String> = ports(count * 3, arguments.spawn_port)?
            .into_iter()
            .map(|port| format!("{}:{port}", Ipv4Addr::LOCALHOST))
            .collect();
        let nodes = (1..).zip(addresses.chunks(3)).map(|(id, addresses)| Node {
            id,
            client: addresses[0].clone(),
            peer: addresses[1].clone(),
            admin: addresses[2].clone(),
            directory: directory.path().join(format!("node{id}")),
            binary: binary.clone(),
            partitions: arguments.partitions,
            process: None,
        });
        let mut cluster = Self {
            nodes: nodes.collect(),
            certs: arguments.spawn_tls.then(|| directory.path().join("certs")),
            _directory: directory,
        };
        if let Some(certs) = &cluster.certs {
            write_certificates(certs, &cluster.nodes).map_err(|error| {
                LoadError::io("writing the certificates")(std::io::Error::other(error))
            })?;
        }
        for node in &cluster.nodes {
            let mut text = configuration(node, &cluster.nodes);
            if let Some(certs) = &cluster.certs {
                text += &tls_configuration(certs, node.id);
            }
            fs::create_dir(&node.directory)
                .and_then(|()| fs::write(node.file("node.toml"), text))
                .map_err(LoadError::io("writing a node's configuration"))?;
        }
        for node in &mut cluster.nodes {
            node.start()?;
        }
        cluster.wait_ready().await?;
        Ok(cluster)
    }

    /// Returns the endpoints and the credentials for calling this cluster.
    pub(super) fn cluster(&self, options: ClientOptions) -> Result<Cluster, LoadError> {
        let tls = self.certs.as_ref().map(|dir| {
            Tls::from_files(
                dir.join("ca.pem"),
                Some((dir.join("admin.pem"), dir.join("admin.key"))),
            )
        });
        Ok(Cluster {
            endpoints: self.endpoints(),
            options: ClientOptions {
                tls: tls.transpose()?,
                token: None,
                ..options
            },
            // Admin ports need no credentials on loopback.
            scraper: Scraper::default(),
        })
    }

    /// Returns the nodes' client addresses.
    pub(super) fn endpoints(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.client.clone()).collect()
    }

    /// Returns the nodes' admin addresses, which serve their metrics.
    pub(super) fn admin_addresses(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.admin.clone()).collect()
    }

    pub(super) fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Waits until all nodes are ready. Returns how long that took.
    pub(super) async fn wait_ready(&mut self) -> Result<Duration, LoadError> {
        let began = Instant::now();
        for node in &mut self.nodes {
            while !Scraper::default().is_ready(&node.admin).await {
                node.must_run()?;
                if began.elapsed() > PATIENCE {
                    let id = node.id;
                    return Err(node.failed(&format!("node {id} is not ready after 2 minutes")));
                }
                tokio::time::sleep(POLL).await;
            }
        }
        Ok(began.elapsed())
    }

    /// Waits until the nodes agree on all leaders, and the numbers of partitions that they lead
    /// differ by at most one. Returns the position of each partition's leader.
    pub(super) async fn even_leaders(
        &mut self,
        options: &ClientOptions,
    ) -> Result<Vec<usize>, LoadError> {
        let clients = self.nodes.iter().map(|node| only(&node.client, options));
        let clients: Vec<Client> = clients.collect::<Result<_, _>>()?;
        let began = Instant::now();
        loop {
            let mut said = Vec::new();
            for client in &clients {
                let status = client.status().await?;
                said.push(Vec::from_iter(
                    status.partitions.iter().map(|p| p.leader_id),
                ));
            }
            let agreed = said.iter().all(|leaders| *leaders == said[0]);
            let position = |id: &u64| self.nodes.iter().position(|node| node.id == *id);
            let leaders: Option<Vec<usize>> = said[0].iter().map(position).collect();
            let share = said[0].len() / self.len()..=said[0].len().div_ceil(self.len());
            let led = |node: &Node| said[0].iter().filter(|id| **id == node.id).count();
            let even = self.nodes.iter().all(|node| share.contains(&led(node)));
            if let Some(leaders) = leaders.filter(|_| agreed && even) {
                return Ok(leaders);
            }
            for node in &mut self.nodes {
                node.must_run()?;
            }
            if began.elapsed() > PATIENCE {
                let words =
                    format!("the nodes do not agree on evenly spread leaders: they name {said:?}");
                return Err(LoadError::Unavailable(words));
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Kills the node at this position with SIGKILL.
    pub(super) fn kill(&mut self, position: usize) -> Result<(), LoadError> {
        self.nodes[position].kill()
    }

    /// Kills all nodes, drops their files from the page cache, and starts them again.
    pub(super) async fn restart_cold(&mut self) -> Result<(), LoadError> {
        for node in &mut self.nodes {
            node.kill()?;
            drop_from_page_cache(&node.directory)
                .map_err(LoadError::io("dropping files from the page cache"))?;
        }
        self.nodes.iter_mut().try_for_each(Node::start)?;
        self.wait_ready().await.map(drop)
    }

    /// Starts the node at this position again.
    pub(super) fn restart(&mut self, position: usize) -> Result<(), LoadError> {
        self.nodes[position].start()
    }
}

impl Node {
    fn file(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    fn start(&mut self) -> Result<(), LoadError> {
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.file("node.log"))
            .map_err(LoadError::io("opening a node's log"))?;
        let process = Command::new(&self.binary)
            .arg("run")
            .arg("--config")
            .arg(self.file("node.toml"))
            // An inherited variable would take precedence over a line in the file.
            .envs(
                self.partitions
                    .map(|count| ("HUNTLOG_CLUSTER__PARTITIONS", count.to_string())),
            )
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            // A Ctrl-C at the terminal reaches only this process, which then kills the
            // nodes itself.
            .process_group(0)
            .spawn()
            .map_err(LoadError::io(format!("starting {}", self.binary.display())))?;
        self.process = Some(process);
        Ok(())
    }

    fn kill(&mut self) -> Result<(), LoadError> {
        let Some(mut process) = self.process.take() else {
            return Ok(());
        };
        process
            .kill()
            .and_then(|()| process.wait())
            .map(drop)
            .map_err(LoadError::io(format!("killing node {}", self.id)))
    }

    fn must_run(&mut self) -> Result<(), LoadError> {
        let Some(process) = &mut self.process else {
            return Ok(());
        };
        match process.try_wait() {
            Ok(None) => Ok(()),
            Ok(Some(status)) => Err(self.failed(&format!("node {} ended: {status}", self.id))),
            Err(error) => Err(LoadError::io(format!("watching node {}", self.id))(error)),
        }
    }

    /// Creates a failure with the last lines of the node's output.
    fn failed(&self, words: &str) -> LoadError {
        let log = fs::read_to_string(self.file("node.log")).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        let last = lines[lines.len().saturating_sub(10)..].join("\n");
        LoadError::Unavailable(format!("{words}; its last lines:\n{last}"))
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // A process that has already ended needs no killing.
        let _ = self.kill();
    }
}

fn drop_from_page_cache(path: &Path) -> std::io::Result<()> {
    if path.is_dir() {
        return fs::read_dir(path)?.try_for_each(|entry| drop_from_page_cache(&entry?.path()));
    }
    let file = File::open(path)?;
    // Only clean pages can be dropped.
    file.sync_data()?;
    Ok(rustix::fs::fadvise(
        &file,
        0,
        None,
        rustix::fs::Advice::DontNeed,
    )?)
}

/// Returns the path of `huntlog-node` in the directory of this binary. Both are of the same
/// build.
fn node_binary() -> Result<PathBuf, LoadError> {
    let own = std::env::current_exe().map_err(LoadError::io("locating this executable"))?;
    let directory = own.parent().unwrap_or(Path::new("."));
    let binary = directory.join("huntlog-node");
    if binary.is_file() {
        Ok(binary)
    } else {
        Err(LoadError::Usage(format!(
            "--spawn needs {}, which is not there; build or install it beside huntctl",
            binary.display()
        )))
    }
}

/// Finds `count` free ports, from `first` on if it is given. All stay bound until the last
/// is found, so that no port is returned twice.
fn ports(count: u16, first: Option<u16>) -> Result<Vec<u16>, LoadError> {
    let mut held = Vec::new();
    for number in 0..count {
        let port = first.map_or(0, |first| first + number);
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).map_err(|error| {
            LoadError::Usage(format!(
                "port {port} cannot be bound ({error}); choose another --spawn-port, or leave it out"
            ))
        })?;
        held.push(listener);
    }
    let ports = held
        .iter()
        .map(|listener| Ok(listener.local_addr()?.port()));
    ports
        .collect::<std::io::Result<_>>()
        .map_err(LoadError::io("looking for free ports"))
}

fn configuration(node: &Node, members: &[Node]) -> String {
    let data_dir = toml::Value::from(node.file("data").to_string_lossy().into_owned());
    let mut text = format!(
        "[node]\nid = {}\ndata_dir = {data_dir}\n\n[listen]\nclient = \"{}\"\npeer = \"{}\"\nadmin = \"{}\"\n\n[cluster]\nname = \"bench\"\n",
        node.id, node.client, node.peer, node.admin
    );
    for member in members {
        let _ = write!(
            text,
            "\n[[cluster.initial_members]]\nid = {}\npeer_address = \"{}\"\nclient_address = \"{}\"\n",
            member.id, member.peer, member.client
        );
    }
    text
}

/// Writes a new CA, the certificates of the nodes and of `admin`, and the access file.
fn write_certificates(
    dir: &Path,
    nodes: &[Node],
) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let validity = || valid_for(CERTIFICATE_DAYS);
    let (authority, ca) = Authority::generate(validity())?;
    fs::create_dir(dir)?;
    ca.write(dir, "ca")?;
    let admin = authority.issue(&Holder::Client("admin".to_owned()), &[""; 0], validity())?;
    admin.write(dir, "admin")?;
    for Node { id, .. } in nodes {
        let issued = authority.issue(&Holder::Node(*id), &["127.0.0.1"], validity())?;
        issued.write(dir, &format!("node{id}"))?;
    }
    Ok(fs::write(dir.join("access.toml"), FIRST_ACCESS)?)
}

/// Returns the sections of a node's configuration that name its certificate files in `dir`.
pub fn tls_configuration(dir: &Path, id: u64) -> String {
    let [cert, key] = ["pem", "key"].map(|extension| format!("node{id}.{extension}"));
    let [cert, key, ca, access] = [&cert, &key, "ca.pem", "access.toml"]
        .map(|name| toml::Value::from(dir.join(name).display().to_string()));
    format!("[tls]\ncert = {cert}\nkey = {key}\nca = {ca}\n[security]\naccess_file = {access}\n")
}
