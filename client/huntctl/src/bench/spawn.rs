//! A cluster spawned for a benchmark: real processes on loopback, with their files in a
//! temporary directory. The processes and the directory are removed at the end.

use std::fs::{self, File};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::time::{Duration, Instant};

use huntlog_client::{Client, ClientOptions, Tls};
use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use tempfile::TempDir;
use tokio::net::TcpSocket;

use super::args::CommonArguments;
use super::clean_up::CleanUp;
use crate::exposition::Scraper;
use crate::failure::Failure;
use crate::launch::{LocalNode, node_binary, write_files};
use crate::nodes::only;

/// The longest wait until nodes are ready, and until they agree on a leader.
const TIMEOUT: Duration = Duration::from_mins(2);

/// The interval at which a node's state is polled, because there is no event to wait for.
const POLL: Duration = Duration::from_millis(5);

/// The addresses of a cluster, and the credentials for it.
#[derive(Default)]
pub(crate) struct Cluster {
    /// The client addresses of some of its nodes.
    pub endpoints: Vec<String>,
    pub options: ClientOptions,
    /// The client of the nodes' admin ports.
    pub scraper: Scraper,
    pub clean_up: CleanUp,
}

/// A cluster that is killed and removed when this value is dropped.
#[derive(Debug)]
pub(super) struct Spawned {
    pub nodes: Vec<LocalNode>,
    /// The process of each node, unless it is killed.
    processes: Vec<Option<Child>>,
    binary: PathBuf,
    partitions: Option<u32>,
    /// The directory of the certificates; `None` without TLS.
    certs: Option<PathBuf>,
    _directory: TempDir,
    _reserved_ports: Vec<TcpSocket>,
}

impl Spawned {
    /// Starts the cluster that the arguments ask for, and waits until it is ready.
    pub(super) async fn start(count: u16, arguments: &CommonArguments) -> Result<Self, Failure> {
        let binary = node_binary()?;
        let directory = match &arguments.spawn_dir {
            Some(parent) => TempDir::with_prefix_in("huntlog-bench-", parent),
            None => TempDir::with_prefix("huntlog-bench-"),
        };
        let directory = directory.map_err(Failure::io("making the cluster's directory"))?;
        let (ports, reserved) = reserve_ports(count * 3, arguments.spawn_port)?;
        let ports = (1..).zip(ports.as_chunks().0);
        let nodes = Vec::from_iter(ports.map(|(id, it)| LocalNode::new(directory.path(), id, *it)));
        let certs = arguments.spawn_tls.then(|| directory.path().join("certs"));
        write_files(&nodes, "name = \"bench\"\n", certs.as_deref())?;
        let mut cluster = Self {
            processes: nodes.iter().map(|_| None).collect(),
            nodes,
            binary,
            partitions: arguments.partitions,
            certs,
            _directory: directory,
            _reserved_ports: reserved,
        };
        (0..cluster.nodes.len()).try_for_each(|position| cluster.restart(position))?;
        cluster.wait_ready().await?;
        Ok(cluster)
    }

    /// Returns the endpoints and the credentials for calling this cluster.
    pub(super) fn cluster(&self, options: ClientOptions) -> Result<Cluster, Failure> {
        let tls = self.certs.as_ref().map(|dir| {
            Tls::from_files(
                dir.join("ca.pem"),
                Some((dir.join("admin.pem"), dir.join("admin.key"))),
            )
        });
        Ok(Cluster {
            endpoints: self.nodes.iter().map(|node| node.client.clone()).collect(),
            options: ClientOptions {
                tls: tls.transpose()?,
                token: None,
                ..options
            },
            // Admin ports need no credentials on loopback.
            scraper: Scraper::default(),
            clean_up: CleanUp::default(),
        })
    }

    /// Waits until all nodes are ready. Returns how long that took.
    pub(super) async fn wait_ready(&mut self) -> Result<Duration, Failure> {
        let began = Instant::now();
        for (node, process) in self.nodes.iter().zip(&mut self.processes) {
            while !node.is_ready().await {
                must_run(node, process)?;
                if began.elapsed() > TIMEOUT {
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
    ) -> Result<Vec<usize>, Failure> {
        let clients = self.nodes.iter().map(|node| only(&node.client, options));
        let clients: Vec<Client> = clients.collect::<Result<_, _>>()?;
        let began = Instant::now();
        loop {
            let mut views = Vec::new();
            for client in &clients {
                let status = client.status().await?;
                views.push(Vec::from_iter(
                    status.partitions.iter().map(|p| p.leader_id),
                ));
            }
            let agreed = views.iter().all(|leaders| *leaders == views[0]);
            let position = |id: &u64| self.nodes.iter().position(|node| node.id == *id);
            let leaders: Option<Vec<usize>> = views[0].iter().map(position).collect();
            let share = views[0].len() / clients.len()..=views[0].len().div_ceil(clients.len());
            let led = |node: &LocalNode| views[0].iter().filter(|id| **id == node.id).count();
            let even = self.nodes.iter().all(|node| share.contains(&led(node)));
            if let Some(leaders) = leaders.filter(|_| agreed && even) {
                return Ok(leaders);
            }
            for (node, process) in self.nodes.iter().zip(&mut self.processes) {
                must_run(node, process)?;
            }
            if began.elapsed() > TIMEOUT {
                let words =
                    format!("the nodes do not agree on evenly spread leaders: they name {views:?}");
                return Err(Failure::Unavailable(words));
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Kills the node at this position with SIGKILL.
    pub(super) fn kill(&mut self, position: usize) -> Result<(), Failure> {
        if let Some(mut process) = self.processes[position].take() {
            let killing = Failure::io(format!("killing node {}", self.nodes[position].id));
            let ended = process.kill().and_then(|()| process.wait());
            ended.map_err(killing)?;
        }
        Ok(())
    }

    /// Stops the node at this position with SIGSTOP, and waits until all its threads have stopped.
    pub(super) fn freeze(&self, position: usize) -> Result<(), Failure> {
        let pid = Pid::from_child(self.processes[position].as_ref().expect("it runs"));
        let freezing = Failure::io(format!("freezing node {}", self.nodes[position].id));
        kill_process(pid, Signal::STOP)
            .and_then(|()| waitpid(Some(pid), WaitOptions::UNTRACED).map(drop))
            .map_err(|error| freezing(error.into()))
    }

    /// Kills all nodes, drops their files from the page cache, and starts them again.
    pub(super) async fn restart_cold(&mut self) -> Result<(), Failure> {
        for position in 0..self.nodes.len() {
            self.kill(position)?;
            drop_from_page_cache(&self.nodes[position].directory)
                .map_err(Failure::io("dropping files from the page cache"))?;
        }
        (0..self.nodes.len()).try_for_each(|position| self.restart(position))?;
        self.wait_ready().await.map(drop)
    }

    /// Starts the node at this position, which is not running.
    pub(super) fn restart(&mut self, position: usize) -> Result<(), Failure> {
        let mut command = self.nodes[position].command(&self.binary)?;
        // An inherited variable would take precedence over a line in the file.
        if let Some(count) = self.partitions {
            command.env("HUNTLOG_CLUSTER__PARTITIONS", count.to_string());
        }
        let starting = Failure::io(format!("starting {}", self.binary.display()));
        self.processes[position] = Some(command.spawn().map_err(starting)?);
        Ok(())
    }
}

impl Drop for Spawned {
    fn drop(&mut self) {
        for position in 0..self.nodes.len() {
            // A process that has already ended needs no killing.
            let _ = self.kill(position);
        }
    }
}

fn must_run(node: &LocalNode, process: &mut Option<Child>) -> Result<(), Failure> {
    process.as_mut().map_or(Ok(()), |it| node.must_run(it))
}

fn drop_from_page_cache(path: &Path) -> std::io::Result<()> {
    if path.is_dir() {
        return fs::read_dir(path)?.try_for_each(|entry| drop_from_page_cache(&entry?.path()));
    }
    let file = File::open(path)?;
    // Only clean pages can be dropped.
    file.sync_data()?;
    crate::platform::drop_cached(&file)
}

/// Finds `count` free ports, from `first` on if it is given. The returned sockets keep the kernel
/// from giving a port to another program while its node is starting or killed.
fn reserve_ports(count: u16, first: Option<u16>) -> Result<(Vec<u16>, Vec<TcpSocket>), Failure> {
    let (mut ports, mut sockets) = (Vec::new(), Vec::new());
    for number in 0..count {
        let wanted = first.map_or(0, |first| first + number);
        let (port, socket) = bind(wanted).map_err(|error| {
            Failure::Usage(format!(
                "port {wanted} cannot be bound ({error}); choose another --spawn-port, or leave it out"
            ))
        })?;
        ports.push(port);
        sockets.push(socket);
    }
    if !crate::platform::CAN_LISTEN_ON_BOUND_PORT {
        sockets.clear();
    }
    Ok((ports, sockets))
}

/// Binds a socket that does not listen, so connections to a killed node are still refused.
fn bind(port: u16) -> std::io::Result<(u16, TcpSocket)> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind((Ipv4Addr::LOCALHOST, port).into())?;
    Ok((socket.local_addr()?.port(), socket))
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::io::ErrorKind;
    use std::net::{SocketAddr, TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_port_stays_reserved_while_its_node_is_down() {
        let (ports, _sockets) = reserve_ports(1, None).expect("a free port");
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, ports[0]));
        let other = TcpSocket::new_v4().expect("a socket");
        let error = other.bind(address).expect_err("it is reserved");
        assert_eq!(error.kind(), ErrorKind::AddrInUse);
        let error = TcpStream::connect(address).expect_err("nobody listens");
        assert_eq!(error.kind(), ErrorKind::ConnectionRefused);
        TcpListener::bind(address).expect("the node can listen");
    }
}
