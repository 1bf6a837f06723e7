//! Relayed connections between the nodes. Every connection from one node to another goes through
//! the harness, which delays or holds the bytes, because the kernel of a test machine may be unable to delay
//! packets. Links with a middlebox drop the messages of individual partitions instead of delaying
//! bytes.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rand::RngExt as _;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::relay::relay;
use crate::command::{CommandError, run_with_input};
use crate::held_links::Flow;
use crate::middlebox::Middlebox;
use crate::network::{Network, PEER_PORT};

/// The first of the ports on which the harness relays connections.
const FIRST_PORT: u16 = 20_000;

/// The reason why connections cannot be made slow.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    #[error(transparent)]
    Command(#[from] CommandError),
    #[error("listening for a link: {0}")]
    Listen(#[from] io::Error),
}

#[derive(Debug, Clone, Copy, Default)]
struct Slowness {
    delay: Duration,
    jitter: Duration,
}

/// The state that all connections share.
#[derive(Debug, Default)]
struct Shared {
    slowness: Mutex<Slowness>,
    /// The number of pieces delayed or held since the delay was last set.
    delayed: AtomicU64,
    /// The flows whose bytes wait until they are released.
    held: watch::Sender<BTreeSet<Flow>>,
    middlebox: Option<Middlebox>,
}

impl Shared {
    fn slowness(&self) -> MutexGuard<'_, Slowness> {
        self.slowness.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The relayed connections between the nodes.
#[derive(Debug)]
pub struct Links {
    shared: Arc<Shared>,
    made: Mutex<Made>,
}

#[derive(Debug)]
struct Made {
    next_port: u16,
    /// The relay tasks by node. A node's tasks relay the connections between it and all older
    /// nodes.
    tasks: BTreeMap<u64, JoinSet<()>>,
}

impl Links {
    /// Relays the connections between `nodes`. None of the connections may be open yet.
    pub fn start(network: &mut Network, nodes: &[u64]) -> Result<Self, LinkError> {
        Self::start_with(network, nodes, None)
    }

    pub(crate) fn start_with(
        network: &mut Network,
        nodes: &[u64],
        middlebox: Option<Middlebox>,
    ) -> Result<Self, LinkError> {
        let links = Self {
            shared: Arc::new(Shared {
                middlebox,
                ..Shared::default()
            }),
            made: Mutex::new(Made {
                next_port: FIRST_PORT,
                tasks: BTreeMap::new(),
            }),
        };
        for id in nodes {
            links.add_node(network, *id)?;
        }
        Ok(links)
    }

    /// Relays the connections between the node `new` and the nodes that were added
    /// before it.
    pub(crate) fn add_node(&self, network: &mut Network, new: u64) -> Result<(), LinkError> {
        let mut made = self.made.lock().unwrap_or_else(PoisonError::into_inner);
        let others: Vec<u64> = made.tasks.keys().copied().collect();
        let mut tasks = JoinSet::new();
        add_table(network, new)?;
        for other in others {
            for (from, to) in [(other, new), (new, other)] {
                let port = made.next_port;
                made.next_port += 1;
                // Bind with the standard library, to avoid an await while the lock is held.
                let listener = std::net::TcpListener::bind((Network::HARNESS, port))?;
                listener.set_nonblocking(true)?;
                let listener = TcpListener::from_std(listener)?;
                tasks.spawn(accept(listener, (from, to), Arc::clone(&self.shared)));
                lead_through(network, from, to, port)?;
                network.relay(from, to, port);
            }
        }
        made.tasks.insert(new, tasks);
        Ok(())
    }

    /// Forgets a removed node, so that future nodes get no links to it. An existing link to
    /// a newer node stays until that node is removed too.
    pub(crate) fn remove_node(&self, id: u64) {
        let mut made = self.made.lock().unwrap_or_else(PoisonError::into_inner);
        made.tasks.remove(&id);
    }

    pub(crate) fn middlebox(&self) -> Option<&Middlebox> {
        self.shared.middlebox.as_ref()
    }

    /// Delays every piece by `delay` and up to `jitter` more from now on.
    pub(crate) fn set(&self, delay: Duration, jitter: Duration) {
        self.shared.delayed.store(0, Ordering::Relaxed);
        *self.shared.slowness() = Slowness { delay, jitter };
    }

    /// Holds the bytes of `flow` back, until it is released.
    pub fn hold(&self, flow: Flow) {
        self.shared.held.send_if_modified(|held| held.insert(flow));
    }

    /// Delivers the held bytes of `flow`, in order.
    pub fn release(&self, flow: Flow) {
        self.shared.held.send_if_modified(|held| held.remove(&flow));
    }

    pub fn release_all(&self) {
        self.shared.held.send_replace(BTreeSet::new());
    }

    /// The number of pieces delayed or held since the delay was last set.
    pub(crate) fn delayed(&self) -> u64 {
        self.shared.delayed.load(Ordering::Relaxed)
    }
}

/// Adds an nftables table for redirecting the outgoing connections of the node `id`.
fn add_table(network: &Network, id: u64) -> Result<(), CommandError> {
    nft(
        network,
        id,
        "add table ip links\n\
         add chain ip links output { type nat hook output priority -100; }\n",
    )
}

/// Redirects new connections from the node `from` to the node `to`, so that they go to the
/// harness's port `port`.
fn lead_through(network: &Network, from: u64, to: u64, port: u16) -> Result<(), CommandError> {
    let rule = format!(
        "add rule ip links output ip daddr {} tcp dport {PEER_PORT} dnat to {}:{port}\n",
        Network::address(to),
        Network::HARNESS
    );
    nft(network, from, &rule)
}

fn nft(network: &Network, id: u64, script: &str) -> Result<(), CommandError> {
    let mut nft = Command::new("ip");
    nft.args(["netns", "exec", &network.namespace(id), "nft", "-f", "-"]);
    run_with_input(&mut nft, script).map(drop)
}

async fn accept(listener: TcpListener, nodes: (u64, u64), shared: Arc<Shared>) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                if let Ok((stream, _)) = accepted {
                    connections.spawn(connect(stream, nodes, Arc::clone(&shared)));
                }
            }
            Some(_) = connections.join_next() => {}
        }
    }
}

async fn connect(near: TcpStream, (from, to): (u64, u64), shared: Arc<Shared>) {
    let Ok(far) = TcpStream::connect((Network::address(to), PEER_PORT)).await else {
        return;
    };
    // Without this option small frames are held back (Nagle's algorithm). If it cannot
    // be set, the connection is only slower.
    let _ = near.set_nodelay(true);
    let _ = far.set_nodelay(true);
    if let Some(middlebox) = shared.middlebox.clone() {
        // An error means that a node has broken the connection.
        let _ = middlebox.forward(near, far).await;
        return;
    }
    let (near_read, near_write) = near.into_split();
    let (far_read, far_write) = far.into_split();
    let flow = |responses| Flow {
        dialer: from,
        listener: to,
        responses,
    };
    // The connection ends when one direction does.
    tokio::select! {
        () = pass_bytes(near_read, far_write, flow(false), &shared) => {}
        () = pass_bytes(far_read, near_write, flow(true), &shared) => {}
    }
}

/// Passes bytes on until either end is gone.
async fn pass_bytes(read: OwnedReadHalf, write: OwnedWriteHalf, flow: Flow, shared: &Shared) {
    let delay = || {
        let Slowness { delay, jitter } = *shared.slowness();
        if !delay.is_zero() {
            shared.delayed.fetch_add(1, Ordering::Relaxed);
        }
        delay + jitter.mul_f64(rand::rng().random())
    };
    let released = || async move {
        let mut held = shared.held.subscribe();
        if held.borrow().contains(&flow) {
            shared.delayed.fetch_add(1, Ordering::Relaxed);
            // This cannot fail, because `shared` owns the sender.
            let _ = held.wait_for(|held| !held.contains(&flow)).await;
        }
    };
    relay(read, write, delay, released).await;
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::{Read as _, Write as _};
    use std::net::{TcpListener as StdListener, TcpStream as StdStream};
    use std::os::fd::AsFd as _;

    use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

    use super::super::requirements::Requirement;
    use super::*;
    use crate::network::{Rule, path};

    /// Runs `work` in the namespace of a node, on a thread of its own.
    fn within<T: Send + 'static>(
        network: &Network,
        id: u64,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let namespace = File::open(path(&network.namespace(id))).expect("it is there");
        let thread = std::thread::spawn(move || {
            let kind = Some(LinkNameSpaceType::Network);
            move_into_link_name_space(namespace.as_fd(), kind).expect("entered");
            work()
        });
        thread.join().expect("no panic")
    }

    fn connected(network: &Network, from: u64, to: u64) -> (StdStream, StdStream) {
        let address = (Network::address(to), PEER_PORT);
        let bound = address.clone();
        let listener = within(network, to, move || StdListener::bind(bound)).expect("free");
        let near = within(network, from, move || StdStream::connect(address)).expect("listens");
        let (far, _) = listener.accept().expect("connected");
        (near, far)
    }

    fn passes(from: &mut StdStream, to: &mut StdStream) -> bool {
        passes_within(Duration::from_secs(30), from, to)
    }

    fn passes_within(limit: Duration, from: &mut StdStream, to: &mut StdStream) -> bool {
        to.set_read_timeout(Some(limit)).expect("not zero");
        from.write_all(b"x").expect("there is room");
        to.read_exact(&mut [0]).is_ok()
    }

    /// Runs `work` in the network's own namespace, with a runtime whose threads are
    /// there too.
    fn alone(work: impl FnOnce(&mut Network) + Send + 'static) {
        assert_eq!(Requirement::Namespaces.missing(), None);
        // These tests run one at a time.
        static ONE: Mutex<()> = Mutex::new(());
        let _only = ONE.lock().unwrap_or_else(PoisonError::into_inner);
        let thread = std::thread::spawn(move || {
            let mut network = Network::create(2).expect("a network");
            network.enter().expect("entered");
            let runtime = tokio::runtime::Runtime::new().expect("a runtime");
            let _entered = runtime.enter();
            work(&mut network);
        });
        thread.join().expect("no panic");
    }

    fn lost(from: u64, to: u64) -> Rule {
        Rule {
            from,
            to,
            lost_percent: 100,
        }
    }

    #[test]
    #[ignore = "needs root: scripts/test --ci"]
    fn rules_hold_for_connections_that_go_through_the_harness() {
        alone(|network| {
            let links = Links::start(network, &[1, 2]).expect("links");
            let (mut near, mut far) = connected(network, 1, 2);
            assert!(passes(&mut near, &mut far) && passes(&mut far, &mut near));
            let peer = far.peer_addr().expect("connected").ip().to_string();
            assert_eq!(peer, Network::HARNESS, "it goes through");

            for (rule, cut_from_near) in [(lost(1, 2), true), (lost(2, 1), false)] {
                network.set_rules(&[rule]).expect("set");
                let (from, to) = match cut_from_near {
                    true => (&mut near, &mut far),
                    false => (&mut far, &mut near),
                };
                assert!(
                    !passes_within(Duration::from_millis(250), from, to),
                    "{rule:?}"
                );
                assert!(network.dropped_frames().expect("counted") > 0, "{rule:?}");
                network.set_rules(&[]).expect("taken back");
                to.set_read_timeout(Some(Duration::from_secs(10)))
                    .expect("not zero");
                to.read_exact(&mut [0]).expect("it is sent again");
            }
            drop(links);
        });
    }

    #[test]
    #[ignore = "needs root: scripts/test --ci"]
    fn an_added_node_gets_the_same_link_delay() {
        alone(|network| {
            let links = Links::start(network, &[1, 2]).expect("links");
            network.add_node(3).expect("added");
            links.add_node(network, 3).expect("led through");
            for (from, to) in [(3, 1), (2, 3)] {
                links.set(Duration::from_millis(50), Duration::ZERO);
                let (mut near, mut far) = connected(network, from, to);
                assert!(passes(&mut near, &mut far));
                assert_eq!(links.delayed(), 1, "{from} to {to}");
            }
        });
    }
}
