//! The configuration of one node of a test cluster.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

/// The identity, address and files of one node.
#[derive(Debug, Clone)]
pub struct NodeSpec {
    /// The node's id, from 1.
    pub id: u64,
    /// The node's loopback address. It is unique across clusters, so that tests running in
    /// parallel never collide.
    pub ip: String,
    /// The directory with the configuration, the data and the process's output.
    pub dir: PathBuf,
    /// The node's network namespace. `None` stands for the harness's own.
    pub namespace: Option<String>,
}

impl NodeSpec {
    pub fn client_address(&self) -> String {
        format!("{}:7650", self.ip)
    }

    pub fn peer_address(&self) -> String {
        format!("{}:7651", self.ip)
    }

    /// `host:port` for metrics and probes.
    pub fn admin_address(&self) -> String {
        format!("{}:7652", self.ip)
    }

    pub fn config_file(&self) -> PathBuf {
        self.dir.join("node.toml")
    }

    pub fn data_dir(&self) -> PathBuf {
        self.dir.join("data")
    }

    pub fn log_file(&self) -> PathBuf {
        self.dir.join("node.log")
    }
}

/// Describes `count` nodes with files under `dir`.
pub(crate) fn specs(dir: &Path, count: u64) -> Vec<NodeSpec> {
    (1..=count).map(|id| spec(dir, id)).collect()
}

/// Describes the node `id` with files under `dir`.
pub(crate) fn spec(dir: &Path, id: u64) -> NodeSpec {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let pid = std::process::id();
    // 127.64.0.0/10 leaves 22 bits, which are taken from the process id and a counter.
    let serial = (pid.wrapping_mul(64)).wrapping_add(NEXT.fetch_add(1, Ordering::Relaxed));
    let [_, b, c, d] = (serial & 0x3f_ffff).to_be_bytes();
    NodeSpec {
        id,
        ip: format!("127.{}.{c}.{d}", 64 + (b & 0x3f)),
        dir: dir.join(format!("node{id}")),
        namespace: None,
    }
}

/// The configuration of `spec` in a cluster of `all`, with `extra` sections. If `all`
/// is empty, the node belongs to no cluster yet.
pub(crate) fn toml(spec: &NodeSpec, all: &[NodeSpec], extra: &str) -> String {
    let mut text = String::new();
    let _ = write!(
        text,
        "[node]\nid = {}\ndata_dir = \"{}\"\n\n[listen]\nclient = \"{}\"\npeer = \"{}\"\nadmin = \"{}\"\n\n[cluster]\nname = \"test\"\n",
        spec.id,
        spec.data_dir().display(),
        spec.client_address(),
        spec.peer_address(),
        spec.admin_address(),
    );
    for member in all {
        let _ = write!(
            text,
            "\n[[cluster.initial_members]]\nid = {}\npeer_address = \"{}\"\nclient_address = \"{}\"\n",
            member.id,
            member.peer_address(),
            member.client_address(),
        );
    }
    if spec.namespace.is_some() {
        text.push_str("\n[security]\ninsecure = true\n");
    }
    text.push('\n');
    text.push_str(extra);
    text
}
