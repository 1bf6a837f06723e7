//! The budgets that a node's partitions share, so that the node's memory use and work do not grow
//! with the number of partitions.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::{Instant, Interval, MissedTickBehavior};

use super::activity::Activity;
use super::read::{Folds, PlayerIndexes, ReadPool, Tails};
use super::retention::ExpiredEntries;
use super::room::Room;
use super::snapshot_turns::SnapshotTurns;
use crate::limits;

/// The budgets of one node. Clones share them.
#[derive(Clone)]
pub(crate) struct Budgets {
    pub(super) room: Arc<Room>,
    /// The newest applied entries.
    pub(super) tails: Tails,
    /// Permits to read a log from the disk.
    pub(super) disk_reads: Arc<Semaphore>,
    /// The same for appends and peers, which must not wait behind readers (I45).
    pub(super) urgent_disk_reads: Arc<Semaphore>,
    /// Permits for short steps to wait for `disk_reads`. They hold room for a page meanwhile.
    pub(super) short_steps_on_disk: Arc<Semaphore>,
    pub(super) read_pool: ReadPool,
    pub(crate) player_indexes: PlayerIndexes,
    /// The budget, in bytes, for entries that readers keep in memory from one message to
    /// the next.
    pub(super) entries_kept: Arc<Semaphore>,
    /// The active partitions, which limit each other's entries in flight.
    pub(super) activity: Arc<Activity>,
    pub(super) snapshots: Arc<SnapshotTurns>,
    pub(crate) folds: Arc<Folds>,
    /// The entries that do not fit into `retention.max_bytes`.
    pub(super) expired: ExpiredEntries,
    /// The origin of the partitions' periodic timers.
    created: Instant,
}

impl Budgets {
    pub(crate) fn new(read_pool: ReadPool, room: Arc<Room>) -> Self {
        let permits = |count| Arc::new(Semaphore::new(count));
        Self {
            tails: Tails::new(room.shares().tail),
            disk_reads: permits(limits::DISK_READS_MAX),
            urgent_disk_reads: permits(limits::DISK_READS_MAX),
            short_steps_on_disk: permits(limits::SHORT_STEPS_ON_DISK_MAX),
            read_pool,
            player_indexes: room.player_indexes.clone(),
            entries_kept: permits(room.shares().entries_kept),
            activity: Arc::default(),
            snapshots: Arc::default(),
            folds: Arc::new(Folds::new(room.past.clone())),
            expired: Arc::default(),
            created: Instant::now(),
            room,
        }
    }

    /// Rounds `time` down to a multiple of `period`, so that many timers expire together.
    pub(super) fn round_down(&self, time: Instant, period: Duration) -> Instant {
        time - Duration::from_nanos_u128((time - self.created).as_nanos() % period.as_nanos())
    }

    /// Returns a timer that ticks at once, and then together with the other partitions' timers, so
    /// that an idle node wakes up once for all of them.
    pub(super) fn rounds(&self, period: Duration) -> Interval {
        let mut rounds = tokio::time::interval_at(self.created, period);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Skip);
        rounds
    }
}

#[cfg(test)]
impl Default for Budgets {
    fn default() -> Self {
        Self::new(ReadPool::default(), Arc::default())
    }
}
