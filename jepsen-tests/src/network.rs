//! An isolated network for a run. Each node has its own network namespace, and a bridge joins
//! them. The bridge, the harness and the clients share one more namespace. There is no
//! connection to the outside.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

use rustix::process::{Pid, Signal, kill_process};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use serde_json::Value;

use crate::command::{CommandError, run, run_with_input};
use crate::lock::LockFile;

/// The name prefix of our namespaces. It is followed by the owner: the harness's process id and
/// a number. The cleanup of leftovers removes only namespaces with this prefix.
const PREFIX: &str = "huntlog-jepsen-";
/// The directory where `ip netns` keeps namespaces.
const NAMESPACES: &str = "/run/netns";
/// The directory of the networks' lock files, each locked while its network is in use.
const LOCKS: &str = "/run";

/// The nftables table that holds the rules, in the bridge's namespace.
const TABLE: &str = "bridge faults";
/// The nodes' peer port, as in their configurations.
pub(crate) const PEER_PORT: u16 = 7651;
/// The longest time that a frame waits on a link with limited bandwidth. Further frames are dropped.
const QUEUE_MS: u64 = 50;

/// A failure to make or change a network.
#[derive(Debug, thiserror::Error)]
pub enum NetworkError {
    #[error(transparent)]
    Command(#[from] CommandError),
    #[error("locking {path}: {source}")]
    Lock {
        path: PathBuf,
        source: std::io::Error,
    },
    #[error("entering {namespace}: {source}")]
    Enter {
        namespace: String,
        source: std::io::Error,
    },
}

/// A rule by which the bridge drops frames from one node to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rule {
    pub from: u64,
    /// The receiver, which does not get the frames.
    pub to: u64,
    pub lost_percent: u8,
}

impl Rule {
    /// Returns a rule that drops everything from `from` to `to`.
    #[must_use]
    pub fn cut(from: u64, to: u64) -> Self {
        Self {
            from,
            to,
            lost_percent: 100,
        }
    }

    /// Returns the rules that drop everything between the two sides.
    #[must_use]
    pub fn between(one: &[u64], other: &[u64]) -> Vec<Self> {
        let both_ways = |a: u64, b: u64| [Self::cut(a, b), Self::cut(b, a)];
        one.iter()
            .flat_map(|a| other.iter().flat_map(move |b| both_ways(*a, *b)))
            .collect()
    }
}

/// The namespaces and the bridge, removed when dropped.
#[derive(Debug)]
pub struct Network {
    owner: String,
    nodes: BTreeSet<u64>,
    /// The lock that tells other harnesses that this network is in use.
    _lock: LockFile,
    /// The ports at which the harness relays the nodes' connections, keyed by (connecting node,
    /// target node). On the bridge, relayed frames go to or from the harness, so they need
    /// rules of their own.
    relays: BTreeMap<(u64, u64), u16>,
}

/// The file of the namespace `name`.
pub(crate) fn path(name: &str) -> PathBuf {
    Path::new(NAMESPACES).join(name)
}

impl Network {
    /// The harness's own address.
    pub const HARNESS: &str = "10.77.255.254";

    /// Makes a bridge, and a namespace for each of the nodes 1 to `nodes`.
    pub fn create(nodes: u64) -> Result<Self, NetworkError> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let owner = format!("{}-{number}", std::process::id());
        let path = lock_path(&owner);
        let mut network = Self {
            _lock: LockFile::hold(&path).map_err(|source| NetworkError::Lock { path, source })?,
            owner,
            nodes: BTreeSet::new(),
            relays: BTreeMap::new(),
        };
        let bridge = network.bridge();
        ip(&["netns", "add", &bridge])?;
        ip(&["-n", &bridge, "link", "set", "lo", "up"])?;
        ip(&["-n", &bridge, "link", "add", "br0", "type", "bridge"])?;
        let address = format!("{}/16", Self::HARNESS);
        ip(&["-n", &bridge, "address", "add", &address, "dev", "br0"])?;
        ip(&["-n", &bridge, "link", "set", "br0", "up"])?;
        for id in 1..=nodes {
            network.add_node(id)?;
        }
        Ok(network)
    }

    pub fn add_node(&mut self, id: u64) -> Result<(), NetworkError> {
        let (bridge, node, port) = (self.bridge(), self.namespace(id), port(id));
        // Record the node first, so that its namespace is cleaned up even if a step below
        // fails.
        self.nodes.insert(id);
        ip(&["netns", "add", &node])?;
        ip(&["-n", &node, "link", "set", "lo", "up"])?;
        let peer = ["type", "veth", "peer", "name", "eth0", "netns", &node];
        let own = ["link", "add", "name", &port, "netns", &bridge];
        ip(&[&own[..], &peer[..]].concat())?;
        ip(&["-n", &bridge, "link", "set", &port, "master", "br0", "up"])?;
        let address = format!("{}/16", Self::address(id));
        ip(&["-n", &node, "address", "add", &address, "dev", "eth0"])?;
        ip(&["-n", &node, "link", "set", "eth0", "up"])?;
        Ok(())
    }

    pub fn address(id: u64) -> String {
        let [.., high, low] = id.to_be_bytes();
        format!("10.77.{high}.{low}")
    }

    pub fn namespace(&self, id: u64) -> String {
        format!("{PREFIX}{}-n{id}", self.owner)
    }

    fn bridge(&self) -> String {
        format!("{PREFIX}{}-bridge", self.owner)
    }

    /// Moves the calling thread, and the threads that it starts from now on, into the
    /// bridge's namespace. All nodes can be reached from there, whatever the rules
    /// between them.
    pub fn enter(&self) -> Result<(), NetworkError> {
        let namespace = self.bridge();
        let network = Some(LinkNameSpaceType::Network);
        File::open(path(&namespace))
            .and_then(|file| Ok(move_into_link_name_space(file.as_fd(), network)?))
            .map_err(|source| NetworkError::Enter { namespace, source })
    }

    pub fn set_rules(&self, rules: &[Rule]) -> Result<(), NetworkError> {
        // One transaction, so that the rules change all at once.
        let mut script = format!("add table {TABLE}\nflush table {TABLE}\n");
        for hook in ["forward", "input", "output"] {
            script.push_str(&format!(
                "add chain {TABLE} {hook} {{ type filter hook {hook} priority 0; }}\n"
            ));
        }
        for rule in rules {
            self.add_rule(&mut script, *rule);
        }
        run_with_input(self.nft().args(["-f", "-"]), &script)?;
        Ok(())
    }

    /// Adds the nftables rules that implement `rule`. They drop frames sent directly between
    /// the two nodes, and frames of relayed connections, whichever node opened the connection.
    fn add_rule(&self, script: &mut String, rule: Rule) {
        let chance = match rule.lost_percent {
            100.. => String::new(),
            percent => format!("numgen random mod 100 < {percent} "),
        };
        let (from, to) = (port(rule.from), port(rule.to));
        let mut add = |chain: &str, frames: String| {
            script.push_str(&format!(
                "add rule {TABLE} {chain} {frames} {chance}counter drop\n"
            ));
        };
        add("forward", format!("iifname \"{from}\" oifname \"{to}\""));
        if let Some(relay) = self.relays.get(&(rule.from, rule.to)) {
            add("input", format!("iifname \"{from}\" tcp dport {relay}"));
        }
        if let Some(relay) = self.relays.get(&(rule.to, rule.from)) {
            add("output", format!("oifname \"{to}\" tcp sport {relay}"));
        }
    }

    /// Counts the frames dropped since the rules were set.
    pub fn dropped_frames(&self) -> Result<u64, NetworkError> {
        let output = run(self
            .nft()
            .args(["-j", "list", "table"])
            .args(TABLE.split(' ')))?;
        let listed: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let objects = listed["nftables"].as_array().into_iter().flatten();
        let expressions = objects.flat_map(|object| object["rule"]["expr"].as_array());
        let packets = expressions
            .flatten()
            .filter_map(|expression| expression["counter"]["packets"].as_u64());
        Ok(packets.sum())
    }

    /// Drops every frame of more than `bytes` from one node to another, as a path with a wrong MTU
    /// does. The next call of [`Self::set_rules`] ends that.
    pub fn drop_large_frames(&self, from: u64, to: u64, bytes: u32) -> Result<(), NetworkError> {
        let (from, to) = (port(from), port(to));
        let script = format!(
            "add table {TABLE}\n\
             add chain {TABLE} forward {{ type filter hook forward priority 0; }}\n\
             add rule {TABLE} forward iifname \"{from}\" oifname \"{to}\" meta length > {bytes} counter drop\n"
        );
        run_with_input(self.nft().args(["-f", "-"]), &script)?;
        Ok(())
    }

    /// Applies an nftables `action`, such as `drop`, to what arrives at the client and peer ports of the
    /// node `id`. The connections that the node opens are not affected. `accept` ends the fault.
    pub fn set_firewall(&self, id: u64, action: &str) -> Result<(), NetworkError> {
        let script = format!(
            "add table ip firewall\nflush table ip firewall\n\
             add chain ip firewall input {{ type filter hook input priority 0; }}\n\
             add rule ip firewall input tcp dport 7650-{PEER_PORT} {action}\n"
        );
        let nft = ["netns", "exec", &self.namespace(id), "nft", "-f", "-"];
        run_with_input(Command::new("ip").args(nft), &script)?;
        Ok(())
    }

    /// Limits the bandwidth of everything that the node `id` receives from its peers. Clients are not
    /// affected, so they can still observe the node. It must not be limited already.
    pub fn limit_bandwidth(&self, id: u64, bits_per_second: u64) -> Result<(), NetworkError> {
        let (port, queue_bytes) = (port(id), bits_per_second / 8 * QUEUE_MS / 1000);
        // htb only separates the peers' frames from the rest. tbf's burst has to hold a whole frame.
        let peers = format!("filter add dev {port} parent 1: protocol ip u32 match ip");
        let script = format!(
            "qdisc add dev {port} root handle 1: htb\n\
             class add dev {port} parent 1: classid 1:1 htb rate 10gbit burst 1mb cburst 1mb quantum 60000\n\
             qdisc add dev {port} parent 1:1 tbf rate {bits_per_second}bit burst 4kb limit {queue_bytes}\n\
             {peers} dport {PEER_PORT} 0xffff flowid 1:1\n\
             {peers} sport {PEER_PORT} 0xffff flowid 1:1\n"
        );
        run_with_input(self.tc().args(["-batch", "-"]), &script)?;
        Ok(())
    }

    /// Undoes [`Self::limit_bandwidth`]. This does no harm where there is no limit.
    pub fn lift_bandwidth_limit(&self, id: u64) -> Result<(), NetworkError> {
        if self.limited_bytes(id)?.is_some() {
            let delete = ["qdisc", "delete", "dev", &port(id), "root"];
            run(self.tc().args(delete))?;
        }
        Ok(())
    }

    /// Counts the bytes, with their headers, that the node `id` has received from its peers since
    /// its bandwidth was limited; `None` if it is not limited.
    pub fn limited_bytes(&self, id: u64) -> Result<Option<u64>, NetworkError> {
        let show = ["-json", "-statistics", "qdisc", "show", "dev", &port(id)];
        let output = run(self.tc().args(show))?;
        let listed: Vec<Value> = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let tbf = listed.iter().find(|qdisc| qdisc["kind"] == "tbf");
        Ok(tbf.and_then(|tbf| tbf["bytes"].as_u64()))
    }

    /// A tc command in the bridge's namespace.
    fn tc(&self) -> Command {
        let mut tc = Command::new("tc");
        tc.args(["-n", &self.bridge()]);
        tc
    }

    /// Registers the harness's port that relays connections from `from` to `to`. Rules
    /// that are set from now on cover these connections too.
    pub(crate) fn relay(&mut self, from: u64, to: u64, port: u16) {
        self.relays.insert((from, to), port);
    }

    /// An nft command in the bridge's namespace.
    fn nft(&self) -> Command {
        let mut nft = Command::new("ip");
        nft.args(["netns", "exec", &self.bridge(), "nft"]);
        nft
    }

    /// Removes the namespaces that dead harnesses left behind, and kills the nodes that
    /// still run in them. A harness is dead when its network's lock is free.
    pub fn remove_leftovers() {
        let owned = [NAMESPACES, LOCKS].into_iter().flat_map(entries);
        let owners: BTreeSet<String> = owned.filter_map(|name| owner(&name)).collect();
        for dead in owners {
            // The lock is held until everything is removed, so that no other network
            // gets this name meanwhile.
            let path = lock_path(&dead);
            let lock = match LockFile::take_over(&path) {
                // A missing lock file means that the owner is dead. A live owner creates the
                // file before its first namespace and removes it after its last.
                Err(error) if error.kind() == ErrorKind::NotFound => {
                    LockFile::hold(&path).map(Some)
                }
                lock => lock,
            };
            let Ok(Some(_lock)) = lock else {
                continue;
            };
            for name in entries(NAMESPACES) {
                if owner(&name).as_ref() == Some(&dead) {
                    remove(&name);
                }
            }
        }
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for id in &self.nodes {
            remove(&self.namespace(*id));
        }
        remove(&self.bridge());
    }
}

/// The bridge's end of a node's link.
fn port(id: u64) -> String {
    format!("n{id}")
}

fn ip(arguments: &[&str]) -> Result<(), CommandError> {
    run(Command::new("ip").args(arguments)).map(drop)
}

fn lock_path(owner: &str) -> PathBuf {
    Path::new(LOCKS).join(format!("{PREFIX}{owner}.lock"))
}

/// The owner of the namespace or the lock file `name`, if it is one of ours.
fn owner(name: &str) -> Option<String> {
    let rest = name.strip_prefix(PREFIX)?;
    let rest = rest.strip_suffix(".lock").unwrap_or(rest);
    let mut parts = rest.split('-');
    let (pid, number) = (parts.next()?, parts.next()?);
    pid.parse::<u32>().ok()?;
    number.parse::<u32>().ok()?;
    Some(format!("{pid}-{number}"))
}

fn entries(directory: &str) -> Vec<String> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .map(|entry| entry.file_name().to_string_lossy().into_owned())
        .collect()
}

/// Removes a namespace and kills the processes in it.
fn remove(name: &str) {
    if let Ok(output) = run(Command::new("ip").args(["netns", "pids", name])) {
        let pids = String::from_utf8_lossy(&output.stdout).into_owned();
        let pids = pids.split_whitespace().filter_map(|pid| pid.parse().ok());
        for pid in pids.filter_map(Pid::from_raw) {
            // The harness itself can be in the bridge's namespace, and must not kill
            // itself.
            if pid != rustix::process::getpid() {
                // The process may have ended meanwhile.
                let _ = kill_process(pid, Signal::KILL);
            }
        }
    }
    let _ = ip(&["netns", "delete", name]);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_in_the_harness_format_have_an_owner() {
        for name in ["huntlog-jepsen-12-3-bridge", "huntlog-jepsen-12-3-n1"] {
            assert_eq!(owner(name).as_deref(), Some("12-3"), "{name}");
        }
        let lock = lock_path("12-3");
        let lock = lock.file_name().expect("a file").to_string_lossy();
        assert_eq!(owner(&lock).as_deref(), Some("12-3"));
        for name in ["huntlog-jepsen-x-3-n1", "huntlog-jepsen-12", "other-12-3"] {
            assert_eq!(owner(name), None, "{name}");
        }
    }

    #[test]
    #[ignore = "needs root: scripts/test --ci"]
    fn leftover_removal_deletes_only_released_networks() {
        let network = Network::create(1).expect("a network");
        let (bridge, node) = (path(&network.bridge()), path(&network.namespace(1)));
        Network::remove_leftovers();
        assert!(bridge.exists() && node.exists(), "it is in use");
        let lock = lock_path(&network.owner);
        let unlocked = network._lock.file().unlock();
        unlocked.expect("unlocked, as when a process ends");
        std::mem::forget(network);
        Network::remove_leftovers();
        assert!(!bridge.exists() && !node.exists() && !lock.exists());
    }
}
