//! The client's view of its cluster: the nodes, their leaders, and calls to them.

mod calls;
mod channels;
mod directory;
mod leaders;
mod locations;
mod members;
mod pools;
mod releases;
mod responses;
mod suspects;

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::Duration;

use huntlog_ids::Layout;
use tokio::sync::{OnceCell, watch};
use tokio::time::Instant;

use crate::backoff::Backoff;
use crate::error::ConfigError;
use crate::limits;
use crate::options::ClientOptions;
pub(crate) use calls::Repeat;
pub(crate) use channels::Attempt;
use channels::Channels;
use directory::Directory;
pub(crate) use releases::Needs;
pub(crate) use responses::LEADER_HEADER;
pub(crate) use suspects::LeaderQuery;

/// The partition whose members are the cluster's.
pub(crate) const MEMBERS_PARTITION: u32 = 0;

/// A placeholder partition for requests that rotate through the nodes, so that their failures do
/// not make a real partition abandon its leader.
const NO_PARTITION: u32 = u32::MAX;

#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) options: ClientOptions,
    this: Weak<Self>,
    started: Instant,
    /// The cluster's id, which the client adopts once (see [`Self::introduce`]).
    id: OnceLock<String>,
    /// Set once a node has responded to the client's first request, which asks for the
    /// cluster's id.
    introduced: OnceCell<()>,
    directory: Mutex<Directory>,
    /// Locked before `directory`.
    suspects: Mutex<suspects::Suspects>,
    /// One channel for each node, shared by all calls except the append streams.
    channels: Channels,
    /// The number of original partitions, from the first member that reports it.
    partitions: OnceLock<u32>,
    /// The highest feature level that a node has reported.
    level: AtomicU32,
    /// The longest list of pools that a node has reported.
    layout: watch::Sender<Layout>,
    /// The number of partitions in `layout`, which appends read without a lock.
    total_partitions: AtomicU32,
    /// The names in ids of the form `@name/...` that are known to have hunts outside any pool.
    plain_names: Mutex<HashSet<String>>,
    /// Whether the cluster keeps each partition on only some of its nodes.
    is_placed: AtomicBool,
    /// Whether the program has made a call that covers pools, which its streams then announce.
    covers_pools: AtomicBool,
    /// Whether the nodes are asked for their status at intervals.
    polling: AtomicBool,
    /// The partitions that nodes have reported for hunts whose ids are not ASCII.
    locations: tokio::sync::Mutex<locations::Locations>,
    /// Whether the leaders are watched.
    watching: AtomicBool,
    leaders_reported: watch::Sender<()>,
    /// The last node whose status named a newer leader than the watch had. The watch switches to
    /// it.
    better_informed: watch::Sender<Arc<str>>,
    pub(crate) replay_observer: OnceLock<fn(u64)>,
    producers: AtomicU64,
    seed: AtomicU64,
}

impl Cluster {
    pub(crate) fn new(
        endpoints: impl IntoIterator<Item = impl AsRef<str>>,
        options: ClientOptions,
    ) -> Result<Arc<Self>, ConfigError> {
        let addresses = endpoints
            .into_iter()
            .map(|endpoint| parse_address(endpoint.as_ref()))
            .collect::<Result<Vec<_>, _>>()?;
        if addresses.is_empty() {
            return Err(ConfigError::NoEndpoint);
        }
        options.check()?;
        addresses
            .iter()
            .try_for_each(|address| options.check_address(address))?;
        let seed = options.seed.unwrap_or_else(rand::random);
        Ok(Arc::new_cyclic(|this| Self {
            this: Weak::clone(this),
            suspects: Mutex::default(),
            directory: Mutex::new(Directory::new(addresses, options.follow_leader)),
            channels: Channels::default(),
            partitions: OnceLock::new(),
            layout: watch::Sender::new(Layout::new(1)),
            total_partitions: AtomicU32::new(1),
            level: AtomicU32::new(0),
            plain_names: Mutex::default(),
            is_placed: AtomicBool::new(false),
            covers_pools: AtomicBool::new(false),
            polling: AtomicBool::new(false),
            locations: tokio::sync::Mutex::default(),
            watching: AtomicBool::new(false),
            leaders_reported: watch::Sender::new(()),
            better_informed: watch::Sender::new("".into()),
            replay_observer: OnceLock::new(),
            producers: AtomicU64::new(0),
            id: OnceLock::new(),
            introduced: OnceCell::new(),
            started: Instant::now(),
            seed: AtomicU64::new(seed),
            options,
        }))
    }

    /// Returns the time since the client was made.
    pub(crate) fn now(&self) -> Duration {
        self.started.elapsed()
    }

    /// Converts a time since the client's creation to an `Instant`.
    pub(crate) fn at(&self, moment: Duration) -> Instant {
        self.started + moment
    }

    /// Returns a seed that no other part of this client has.
    pub(crate) fn next_seed(&self) -> u64 {
        // An odd step visits all 2^64 values before any value repeats.
        self.seed
            .fetch_add(0x9E37_79B9_7F4A_7C15, Ordering::Relaxed)
    }

    /// Returns a number that no other producer of this client has.
    pub(crate) fn next_producer(&self) -> u64 {
        self.producers.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns the cluster's id, once a member has responded.
    pub(crate) fn id(&self) -> Option<&str> {
        self.id.get().map(String::as_str)
    }

    /// Returns whether the cluster is known to have several partitions.
    pub(crate) fn is_partitioned(&self) -> bool {
        self.total_partitions.load(Ordering::Relaxed) > 1
    }

    pub(crate) fn leader(&self, partition: u32) -> Option<Arc<str>> {
        self.directory().leader(partition)
    }

    fn directory(&self) -> MutexGuard<'_, Directory> {
        self.directory
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn target(&self, partition: u32) -> Arc<str> {
        let now = self.now();
        self.directory().choose(partition, now)
    }

    pub(crate) fn failed(&self, address: &str) {
        let now = self.now();
        self.directory().failed(address, now);
    }

    pub(crate) fn pass_over(&self, partition: u32, address: &str) {
        self.directory().pass_over(partition, address);
    }

    pub(crate) fn succeeded(&self, address: &str) {
        self.directory().succeeded(address);
    }

    pub(crate) fn generation(&self, address: &str) -> u64 {
        self.directory().generation(address)
    }

    pub(crate) fn addresses(&self) -> Vec<Arc<str>> {
        self.directory().addresses()
    }

    pub(crate) fn note_leader(&self, partition: u32, address: &str) {
        if let Ok(address) = parse_address(address) {
            let now = self.now();
            self.directory().note_leader(partition, &address, now);
        }
    }

    pub(crate) fn report_replay(&self, progress_ppm: u64) {
        if let Some(observer) = self.replay_observer.get() {
            observer(progress_ppm / 10_000);
        }
    }

    pub(crate) fn backoff(&self) -> Backoff {
        Backoff::new(
            limits::BACKOFF_MIN,
            limits::UNAVAILABLE_BACKOFF_MAX,
            self.next_seed(),
        )
    }
}

/// Parses a `host:port`, with or without `http://` before it.
fn parse_address(endpoint: &str) -> Result<Arc<str>, ConfigError> {
    let invalid = || ConfigError::InvalidEndpoint {
        endpoint: endpoint.to_owned(),
    };
    let address = endpoint.trim().trim_start_matches("http://");
    let authority: http::uri::Authority = address.parse().map_err(|_| invalid())?;
    if authority.port_u16().is_none() || authority.host().is_empty() || address.contains('@') {
        return Err(invalid());
    }
    Ok(address.into())
}

#[cfg(test)]
mod tests;
