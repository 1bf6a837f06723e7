//! The room that is left in a node's memory and on its disk, and what the node does without it (I54).
//!
//! Take three nodes of 256 MiB, on which players keep registering. At 125 MiB in use they warn. At
//! 157 MiB the leader refuses registrations, before it proposes them. Positions and acknowledgements
//! go on. An organiser deletes a hunt, the memory falls, and registrations resume.
//!
//! Now give two of the nodes 4 GiB. The small node hands over its leaderships at 157 MiB, and takes
//! no further entries at 202 MiB, while the others go on. After the deletion it cannot replay the log,
//! since the hunt grows there before it goes. So the leader offers it a snapshot.
//!
//! | module | content |
//! |---|---|
//! | `shares` | the budgets of buffers and caches |
//! | `reading` | this node's measurements, and its levels of shortage |
//! | `replica_room` | the figures that are kept for each replica |
//! | `report` | what a node tells the leaders |
//! | `ledger` | a leader's record of the reports, and its verdicts |
//! | `admission` | the leader's check of a command |
//! | `eviction` | the leader's eviction of idle sessions that have filled the memory |
//! | `expansion` | the memory of requests that are far larger once decoded |
//! | `intake` | the follower's check of entries and snapshots |

mod admission;
mod eviction;
mod expansion;
mod intake;
mod ledger;
mod reading;
mod replica_room;
mod report;
mod shares;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use huntlog_raft::{NodeId, PartitionId};
use huntlog_storage::Storage;
use huntlog_validation::room::{Shortage, heap_bytes};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use tokio::sync::{Notify, Semaphore, watch};

pub(crate) use admission::Spending;
pub(crate) use eviction::evict_sessions;
pub(crate) use expansion::Expansion;
pub(crate) use intake::Offer;
pub(super) use intake::Unapplied;
pub(crate) use ledger::Lack;
pub(crate) use reading::Reading;
pub(super) use replica_room::ReplicaRoom;
pub(crate) use report::{Bytes, Report, Resource, Shortages};
pub(crate) use shares::Shares;

use super::read::{PastMemory, PlayerIndexes, PlayerPlaces};
use crate::limits;
use crate::platform::Platform;
use ledger::Ledger;
use reading::Sample;

/// One node's room, and its knowledge of the other nodes' room.
pub(crate) struct Room {
    node_id: NodeId,
    /// `None` in tests that need no measurements.
    host: Option<Host>,
    shares: Shares,
    pub(crate) past: Arc<PastMemory>,
    pub(crate) player_indexes: PlayerIndexes,
    pub(crate) player_places: PlayerPlaces,
    expansion_turns: Arc<Semaphore>,
    /// The memory that the holders of those turns have reserved.
    expansion_bytes: AtomicU64,
    reading: Mutex<Reading>,
    shortages: watch::Sender<Shortages>,
    /// The bytes of the entries that were applied since the last measurement.
    unmeasured_bytes: AtomicU64,
    /// The value of `unmeasured_bytes` at which apply measures again.
    measure_at_bytes: AtomicU64,
    /// The most that the entries can take which this node has taken as a follower, and not applied.
    unapplied: Mutex<Bytes>,
    replicas: Mutex<BTreeMap<PartitionId, ReplicaRoom>>,
    ledger: Mutex<Ledger>,
    reports_wanted: Notify,
}

/// The sources of a node's measurements.
struct Host {
    platform: Arc<dyn Platform>,
    storage: Storage,
    /// The memory that the node may use, if that is known.
    memory_bytes: Mutex<Option<u64>>,
}

impl Room {
    /// Creates the room of a node that may use `memory_bytes`, and measures it.
    pub(crate) fn new(
        node_id: NodeId,
        platform: Arc<dyn Platform>,
        storage: Storage,
        memory_bytes: Option<u64>,
    ) -> Self {
        let host = Host {
            platform,
            storage,
            memory_bytes: Mutex::new(memory_bytes),
        };
        let room = Self {
            node_id,
            host: Some(host),
            ..Self::unmeasured(Shares::of(memory_bytes))
        };
        room.measure();
        room
    }

    /// Creates a room that is never short.
    pub(crate) fn unmeasured(shares: Shares) -> Self {
        Self {
            node_id: NodeId(0),
            host: None,
            shares,
            past: Arc::default(),
            player_indexes: PlayerIndexes::new(shares.player_indexes),
            player_places: PlayerPlaces::new(shares.player_places),
            expansion_turns: Arc::new(Semaphore::new(shares.long_conversions)),
            expansion_bytes: AtomicU64::new(0),
            reading: Mutex::default(),
            shortages: watch::Sender::default(),
            unmeasured_bytes: AtomicU64::new(0),
            measure_at_bytes: AtomicU64::new(u64::MAX),
            unapplied: Mutex::default(),
            replicas: Mutex::default(),
            ledger: Mutex::default(),
            reports_wanted: Notify::new(),
        }
    }

    pub(crate) fn shares(&self) -> &Shares {
        &self.shares
    }

    /// Returns the memory of the indexes that readers have built.
    fn index_bytes(&self) -> u64 {
        (self.player_indexes.size_bytes() + self.player_places.size_bytes()) as u64
    }

    /// Returns the last measurement.
    pub(crate) fn reading(&self) -> Reading {
        *self.reading.lock()
    }

    pub(crate) fn shortages(&self) -> Shortages {
        *self.shortages.borrow()
    }

    pub(crate) fn watch(&self) -> watch::Receiver<Shortages> {
        self.shortages.subscribe()
    }

    pub(super) fn of_replica(&self, partition: PartitionId) -> MappedMutexGuard<'_, ReplicaRoom> {
        MutexGuard::map(self.replicas.lock(), |all| {
            all.entry(partition).or_default()
        })
    }

    pub(super) fn forget_replica(&self, partition: PartitionId) {
        self.replicas.lock().remove(&partition);
    }

    /// Follows a change of the memory limit. The shares stay as they are until the next start.
    pub(crate) fn set_memory_bytes(&self, memory_bytes: u64) {
        if let Some(host) = &self.host {
            *host.memory_bytes.lock() = Some(memory_bytes);
        }
    }

    /// Notes an applied entry. A timer alone would measure too late, since apply can add hundreds of
    /// MB in a second.
    pub(super) fn note_applied(&self, entry_bytes: usize) {
        let before = self.unmeasured_bytes.fetch_add(entry_bytes as u64, Relaxed);
        if before + entry_bytes as u64 >= self.measure_at_bytes.load(Relaxed) {
            self.measure();
        }
    }

    /// Measures the memory and the disk. That takes some tens of microseconds.
    pub(crate) fn measure(&self) -> Reading {
        let mut last = self.reading.lock();
        let Some(host) = &self.host else {
            return *last;
        };
        let covered = self.ledger.lock().resolved;
        self.unmeasured_bytes.store(0, Relaxed);
        let memory = host.platform.memory_use();
        let replicas = Vec::from_iter(self.replicas.lock().values().copied());
        let at_snapshots = replicas.iter().map(|it| it.state_at_snapshot);
        let refused = replicas.iter().filter_map(|it| Some(it.refused?.1));
        let reading = last.followed_by(Sample {
            state_at_snapshots: at_snapshots.min().unwrap_or(0),
            refused_bytes: refused.max().unwrap_or(0),
            memory_bytes: *host.memory_bytes.lock(),
            heap_bytes: memory.used_bytes,
            reserved_bytes: self.past.used_bytes() + self.expansion_bytes.load(Relaxed),
            index_bytes: self.index_bytes(),
            tail_bytes: host.storage.tail_bytes() as u64,
            disk: host.storage.disk_space().ok(),
            snapshots_bytes: host.storage.snapshots().newest_bytes(),
        });
        *last = reading;
        // A start replays all partitions at once, so their deleted hunts add up. A still smaller
        // part would call for a snapshot after every erasure.
        let much_bytes = reading.much_bytes() / replicas.len().clamp(1, 4) as u64;
        for replica in self.replicas.lock().values_mut() {
            replica.note_state(reading.state_bytes(), much_bytes);
        }

        // Publish the reading while it is locked, so that an older one cannot overtake it.
        let tolerance = reading.tolerance();
        let step_bytes = tolerance.entry_bytes() / 2;
        self.measure_at_bytes.store(step_bytes, Relaxed);
        let report = reading.report(*self.unapplied.lock());
        self.ledger
            .lock()
            .note_report(self.node_id, report, covered);
        self.past.set_overdrawn(reading.is_overdrawn());
        let shortages = reading.shortages;
        self.shortages
            .send_if_modified(|known| std::mem::replace(known, shortages) != shortages);
        drop(last);

        // The kernel counts freed memory until the allocator returns it, some seconds later.
        let resident_bytes = memory.used_bytes + memory.idle_bytes;
        let line = reading.memory_line(Shortage::Full);
        if line.is_some_and(|line| resident_bytes > line) && memory.idle_bytes > tolerance.memory {
            host.platform.release_memory();
        }
        reading
    }

    /// Frees all that is kept of the past, and returns the allocator's unused memory to the kernel.
    pub(super) fn release_memory(&self) {
        self.past.drop_kept();
        if let Some(host) = &self.host {
            host.platform.release_memory();
        }
    }

    /// Gives the past and the indexes of players' events what `reading` leaves for them. Blocks while
    /// it frees the rest.
    pub(crate) fn lend_spare_memory(&self, reading: &Reading) {
        let Some(memory_bytes) = reading.memory_bytes() else {
            // What is kept still has to expire.
            self.player_places.limit_to(self.shares.player_places);
            return self.past.expire();
        };
        let until_full = reading.room_until(Shortage::Full).memory;
        let index_bytes = usize::try_from(until_full).unwrap_or(usize::MAX);
        let index_bytes = index_bytes.max(limits::PLAYER_INDEXES_BYTES_MIN);
        let places_bytes = (index_bytes / 3).min(self.shares.player_places);
        self.player_places.limit_to(places_bytes);
        let copies_bytes = index_bytes - self.player_places.size_bytes().min(places_bytes);
        self.player_indexes
            .limit_to(copies_bytes.min(self.shares.player_indexes));

        // A replay soon ends, so it may go further than what is kept. Small hunts keep their past
        // even on a full node.
        let index_bytes = self.index_bytes();
        let until_overdrawn = heap_bytes(memory_bytes).saturating_sub(reading.used_bytes);
        let for_replays = until_overdrawn.saturating_sub(reading.tolerance().memory);
        let least_bytes = memory_bytes / 64;
        let beside_indexes = |room: u64| room.saturating_sub(index_bytes).max(least_bytes);
        self.past
            .set_budget(beside_indexes(for_replays), beside_indexes(until_full));
    }

    /// Returns this node's report for a hello.
    pub(crate) fn report(&self) -> Report {
        let unmeasured = Bytes::of_entries(self.unmeasured_bytes.load(Relaxed));
        let pending = unmeasured.plus(*self.unapplied.lock());
        self.reading().report(pending)
    }

    /// Returns the commands that a report covers if it is asked for now. Pass it to [`Self::note_report`].
    pub(crate) fn covered(&self) -> Bytes {
        self.ledger.lock().resolved
    }

    /// Records another member's `report`; `None` if the member has not responded.
    pub(crate) fn note_report(&self, node: NodeId, report: Option<Report>, covered: Bytes) {
        let mut ledger = self.ledger.lock();
        match report {
            Some(report) => ledger.note_report(node, report, covered),
            None => ledger.note_silence(node),
        }
    }

    /// Forgets the reports of the nodes that have left the cluster.
    pub(crate) fn retain_members(&self, is_member: impl Fn(NodeId) -> bool) {
        let mut ledger = self.ledger.lock();
        ledger.retain(|node| node == self.node_id || is_member(node));
    }

    /// Returns the levels that `node` has last reported, if it responds.
    pub(crate) fn shortages_of(&self, node: NodeId) -> Option<Shortages> {
        Some(self.ledger.lock().report_of(node)?.shortages)
    }

    /// Waits until admission needs newer reports than the periodic hellos bring.
    pub(crate) async fn until_reports_wanted(&self) {
        self.reports_wanted.notified().await;
    }
}

impl Default for Room {
    fn default() -> Self {
        Self::unmeasured(Shares::default())
    }
}
