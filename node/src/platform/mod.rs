//! The host that a node runs on: its ports, its connections to other hosts, its
//! disk.
//!
//! Production uses [`OsPlatform`]. The simulation has its own [`Platform`], and runs all other
//! code of a node unchanged.

mod boot;
mod data_dir;
mod facts;
mod memory_limit;
mod ports;
mod threads;

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use huntlog_machine::{LevelRange, Limits};
pub use huntlog_raft::{ByteStream, Dial, NodeId};
use huntlog_storage::{OpenError, OpenReport, Options, Storage};
use rustix::process::{Resource, getrlimit};
use tokio::net::{TcpListener, TcpSocket};

use crate::config::{ListenConfig, NodeConfig};
use crate::limits;

pub(crate) use data_dir::{DataDirError, RestoreMarker, UnfinishedRestore};
pub(crate) use facts::describe_host;
pub(crate) use ports::bind_ports;
pub use ports::{BindError, Port};
pub(crate) use threads::{Runtimes, Threads};

pub trait Listen: fmt::Debug + Send + Sync + 'static {
    /// Accepts the next connection. Returns it with its remote address.
    fn accept(&self) -> BoxFuture<'_, io::Result<(Box<dyn ByteStream>, SocketAddr)>>;
    fn local_addr(&self) -> io::Result<SocketAddr>;
}

/// The reason why a data directory could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum PlatformStorageError {
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Restoring(#[from] UnfinishedRestore),
}

/// The memory of a process, as its allocator counts it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MemoryUse {
    /// The memory that is allocated, or cannot be given back.
    pub used_bytes: u64,
    /// The freed memory that the allocator keeps for reuse. The kernel still counts it.
    pub idle_bytes: u64,
}

/// The services that a node needs from its host. The default methods use the host
/// that this process runs on.
pub trait Platform: Send + Sync + 'static {
    fn bind<'a>(
        &'a self,
        listen: &'a ListenConfig,
        port: Port,
    ) -> BoxFuture<'a, Result<Box<dyn Listen>, BindError>> {
        Box::pin(async move {
            let address = port.address(listen);
            match listen_on(address, port) {
                Ok(listener) => Ok(Box::new(listener) as Box<dyn Listen>),
                Err(source) => Err(BindError {
                    port,
                    address,
                    source,
                }),
            }
        })
    }

    /// Returns the dialer for connections to other hosts.
    fn dialer(&self) -> Arc<dyn Dial> {
        Arc::new(huntlog_raft::Tcp)
    }

    /// Returns the number of files and connections that the process may have open.
    fn descriptors(&self) -> usize {
        usize::MAX
    }

    /// Returns the memory that the process may use, if that is known.
    fn memory_bytes(&self) -> Option<u64> {
        None
    }

    /// Returns the memory that the process uses now. Apply calls this, so it must be quick.
    fn memory_use(&self) -> MemoryUse {
        MemoryUse::default()
    }

    /// Gives the memory that the allocator keeps for reuse back to the kernel.
    fn release_memory(&self) {}

    /// Returns the type of the file system that holds a directory, such as `ext4`.
    fn file_system(&self, _dir: &Path) -> Option<String> {
        None
    }

    /// Returns the reason why an open data directory can no longer be used, if there is one.
    fn data_dir_fault(&self, _dir: &Path) -> Option<String> {
        None
    }

    /// Returns a text that differs for each boot of the machine, if the host has one.
    fn boot_id(&self) -> Option<String> {
        boot::id()
    }

    /// Returns the time since the machine's boot, suspensions included. Nobody can set this clock.
    fn uptime(&self) -> Duration {
        boot::uptime()
    }

    /// Returns what [`Self::store_clock`] has last stored in the data directory. Blocks.
    fn load_clock(&self, dir: &Path) -> Option<Vec<u8>> {
        boot::load_clock(dir)
    }

    /// Replaces the reading of the clocks in the data directory. Blocks.
    fn store_clock(&self, dir: &Path, record: &[u8]) -> io::Result<()> {
        boot::store_clock(dir, record)
    }

    /// Whether the node keeps an audit log, which needs real files.
    fn keeps_audit_log(&self) -> bool {
        false
    }

    /// Whether a single new node can skip its wait for former peers, since it is known to have none.
    #[doc(hidden)]
    fn forms_at_once(&self) -> bool {
        false
    }

    /// Returns the most bytes of events that one group keeps in memory before their delivery.
    fn look_ahead_bytes(&self) -> usize {
        limits::LOOK_AHEAD_BYTES_MAX
    }

    /// Returns the limits of this cluster's state machines. They must be the same on all
    /// its nodes, and must never change.
    fn machine_limits(&self) -> Limits {
        Limits::default()
    }

    /// Returns the feature levels that this node's release can read.
    fn feature_levels(&self) -> LevelRange {
        LevelRange::SUPPORTED
    }

    /// Creates the data directory if it is missing, and opens it. Blocks.
    fn open_storage(
        &self,
        node: &NodeConfig,
        options: Options,
    ) -> Result<(Storage, OpenReport), PlatformStorageError> {
        data_dir::prepare(&node.data_dir)?;
        RestoreMarker::check_absent(&node.data_dir)?;
        Ok(Storage::open(&node.data_dir, options)?)
    }
}

fn listen_on(address: SocketAddr, port: Port) -> io::Result<TcpListener> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    // All clients reconnect at once after a failover, and a dropped SYN costs them a second.
    let backlog = match port {
        Port::Client => limits::CLIENT_CONNECTIONS_MAX,
        Port::Peer => limits::PEER_CONNECTIONS_MAX,
        Port::Admin => limits::ADMIN_CONNECTIONS_MAX,
    };
    socket.listen(backlog.try_into().expect("a few thousand"))
}

/// The program's allocator, which only the program itself knows. See the methods of [`Platform`].
#[derive(Debug, Clone, Copy)]
pub struct Allocator {
    pub memory_use: fn() -> MemoryUse,
    pub release_memory: fn(),
}

/// An allocator that counts nothing. It suits offline commands, and tests whose nodes share a process.
impl Default for Allocator {
    fn default() -> Self {
        Self {
            memory_use: MemoryUse::default,
            release_memory: || (),
        }
    }
}

/// The host that this process runs on.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct OsPlatform {
    pub(crate) allocator: Allocator,
}

impl Platform for OsPlatform {
    fn forms_at_once(&self) -> bool {
        // The tests start hundreds of single nodes. A release build always waits.
        let is_asked = std::env::var_os("JEPSEN_FORM_AT_ONCE").is_some_and(|value| value == "1");
        cfg!(test) || cfg!(debug_assertions) && is_asked
    }

    fn keeps_audit_log(&self) -> bool {
        true
    }

    fn data_dir_fault(&self, dir: &Path) -> Option<String> {
        facts::data_dir_fault(dir)
    }

    fn memory_bytes(&self) -> Option<u64> {
        memory_limit::find()
    }

    fn memory_use(&self) -> MemoryUse {
        (self.allocator.memory_use)()
    }

    fn release_memory(&self) {
        (self.allocator.release_memory)();
    }

    fn file_system(&self, dir: &Path) -> Option<String> {
        facts::mount_of(dir).map(|mount| mount.fs_type)
    }

    /// Raises the process's limit on open files as far as allowed, and returns it.
    fn descriptors(&self) -> usize {
        if let Err(error) = rlimit::increase_nofile_limit(u64::MAX) {
            tracing::warn!(%error, "the limit of open files could not be raised");
        }
        let current = getrlimit(Resource::Nofile).current;
        current.map_or(usize::MAX, |descriptors| {
            usize::try_from(descriptors).unwrap_or(usize::MAX)
        })
    }
}

/// Returns the address of a socket in the abstract namespace, which only Linux has.
pub(crate) fn abstract_socket(name: &[u8]) -> io::Result<std::os::unix::net::SocketAddr> {
    cfg_select! {
        target_os = "linux" => {
            use std::os::linux::net::SocketAddrExt as _;
            std::os::unix::net::SocketAddr::from_abstract_name(name)
        }
        _ => Err(io::Error::other(format!("@{} needs Linux", name.escape_ascii()))),
    }
}

impl Listen for TcpListener {
    fn accept(&self) -> BoxFuture<'_, io::Result<(Box<dyn ByteStream>, SocketAddr)>> {
        Box::pin(async move {
            loop {
                let (stream, address) = TcpListener::accept(self).await?;
                match stream.set_nodelay(true) {
                    Ok(()) => return Ok((Box::new(stream) as Box<dyn ByteStream>, address)),
                    Err(error) => {
                        tracing::debug!(%error, "a connection closed before it was accepted");
                    }
                }
            }
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        TcpListener::local_addr(self)
    }
}
