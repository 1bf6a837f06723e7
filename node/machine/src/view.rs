//! The replicated state, and queries on it.

use std::ops::Bound;
use std::sync::Arc;

use imbl::Vector;

use crate::erasure::Erasures;
use crate::fork::Forks;
use crate::groups::{ConsumerGroup, Groups};
use crate::hunts::Hunts;
use crate::level::FIRST_LEVEL;
use crate::pools::Pools;
use crate::sessions::{KeyWindow, Keys, SessionInfo, Sessions};
use crate::topics::Topics;
use crate::{Cut, Digest, DigestCheck, Hunt, Layout, Limits, LogId, PartitionId, PlayerRef};

/// The state at one log index. A clone is cheap and shares the parts that do not change,
/// so it can be taken between two entries and read, or written to a snapshot, on another
/// thread.
#[derive(Debug, Clone)]
pub struct View {
    pub(crate) partition: PartitionId,
    pub(crate) pools: Arc<Pools>,
    pub(crate) level: u32,
    pub(crate) last_applied: Option<LogId>,
    pub(crate) time_ms: u64,
    pub(crate) is_time_in_doubt: bool,
    pub(crate) end_offset: u64,
    pub(crate) hunts: Hunts,
    pub(crate) sessions: Sessions,
    /// The idempotency keys of each [`KeyWindow`].
    pub(crate) keys: [Keys; 2],
    pub(crate) groups: Groups,
    pub(crate) topics: Topics,
    /// The first entry of feature level 6, from which hunts count their changes.
    pub(crate) tracked_from: Option<u64>,
    /// The first entry of feature level 8. A fold of the past has to know which rules an entry had.
    pub(crate) ranks_from: Option<u64>,
    /// The first entry of feature level 11.
    pub(crate) amendable_from: Option<u64>,
    /// The log index of the first entry of feature level 13.
    pub(crate) recorded_from: Option<u64>,
    pub(crate) erasures: Erasures,
    pub(crate) forks: Forks,
    pub(crate) backup_time_ms: Option<u64>,
    pub(crate) digests: Digests,
    /// The limits. They are part of the state because they affect the outcomes of later
    /// entries.
    pub(crate) limits: Limits,
}

impl View {
    pub(crate) fn new(partition: PartitionId, limits: Limits) -> Self {
        Self {
            partition,
            pools: Arc::default(),
            level: FIRST_LEVEL,
            last_applied: None,
            time_ms: 0,
            is_time_in_doubt: false,
            end_offset: 0,
            hunts: Hunts::default(),
            sessions: Sessions::default(),
            keys: Default::default(),
            groups: Groups::default(),
            topics: Topics::default(),
            tracked_from: None,
            ranks_from: None,
            amendable_from: None,
            recorded_from: None,
            erasures: Erasures::default(),
            forks: Forks::default(),
            backup_time_ms: None,
            digests: Digests::default(),
            limits,
        }
    }

    #[must_use]
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    #[must_use]
    pub fn partition(&self) -> PartitionId {
        self.partition
    }

    /// Returns the cluster's number of partitions; 1 until a command in the log sets it.
    #[must_use]
    pub fn partition_count(&self) -> u32 {
        self.pools.layout.original
    }

    /// Returns the partitions that this one knows. Only partition 0 knows all pools.
    #[must_use]
    pub fn layout(&self) -> &Layout {
        &self.pools.layout
    }

    /// Returns the name of the pool that `hunt` belongs to, if this partition has reserved it.
    #[must_use]
    pub fn reservation_of<'a>(&self, hunt: &'a str) -> Option<&'a str> {
        self.pools.reservation_of(hunt)
    }

    #[must_use]
    pub fn has_hunt_starting(&self, prefix: &str) -> bool {
        let live = self.hunts.in_order(Bound::Included(prefix)).map(Hunt::id);
        let deleted = self.hunts.deleted.iter_from(prefix).map(|it| it.0);
        (live.take(1).chain(deleted.take(1))).any(|id| id.starts_with(prefix))
    }

    /// Returns the feature level in force, which decides what the log may hold from here
    /// on.
    #[must_use]
    pub fn level(&self) -> u32 {
        self.level
    }

    #[must_use]
    pub fn last_applied(&self) -> Option<LogId> {
        self.last_applied
    }

    /// Returns the offset after the last accepted event.
    #[must_use]
    pub fn end_offset(&self) -> u64 {
        self.end_offset
    }

    /// Returns the log's time, milliseconds since 1970; 0 before the first entry.
    #[must_use]
    pub fn time_ms(&self) -> u64 {
        self.time_ms
    }

    /// Returns whether the last entry with a stamp may have been written later than the log's time says.
    #[must_use]
    pub fn is_time_in_doubt(&self) -> bool {
        self.is_time_in_doubt
    }

    /// Returns the epoch or fence that the entry at `log_index` issues, if it follows the last fork.
    #[must_use]
    pub fn token_at(&self, log_index: u64) -> u64 {
        self.forks.token_at(log_index)
    }

    /// Returns where this log leaves that of the cluster `cluster_id`, if it was restored from it.
    #[must_use]
    pub fn cut_of(&self, cluster_id: &str) -> Option<Cut> {
        let mut forks = self.forks.0.iter();
        Some(forks.find(|it| *it.parent_cluster_id == *cluster_id)?.cut)
    }

    /// Returns the log time at which the last backup was recorded.
    #[must_use]
    pub fn backup_time_ms(&self) -> Option<u64> {
        self.backup_time_ms
    }

    /// Returns the digest after the last applied entry.
    #[must_use]
    pub fn digest(&self) -> Option<DigestCheck> {
        let index = self.last_applied?.index;
        let digest = self.digest_at(index)?;
        Some(DigestCheck { index, digest })
    }

    /// Returns the digest after the entry at `index`, if it is one of the last 65,536
    /// entries.
    #[must_use]
    pub fn digest_at(&self, index: u64) -> Option<Digest> {
        self.digests.at(index)
    }

    /// Returns the next time at which a hunt starts or ends by itself, in milliseconds
    /// since 1970. The proposer has to write a tick once its clock has passed that time.
    #[must_use]
    pub fn next_due_ms(&self) -> Option<u64> {
        self.hunts.due.get_min().map(|(due_ms, _)| *due_ms)
    }

    /// Returns the hunts that are scheduled to start or end by log time `time_ms`, soonest
    /// first.
    pub fn due_by(&self, time_ms: u64) -> impl Iterator<Item = &str> {
        let due = self.hunts.due.iter();
        due.take_while(move |(due_ms, _)| *due_ms <= time_ms)
            .map(|(_, hunt)| &**hunt)
    }

    #[must_use]
    pub fn session_count(&self) -> u64 {
        self.sessions.len() as u64
    }

    /// Returns the number of idempotency keys.
    #[must_use]
    pub fn key_count(&self) -> u64 {
        self.keys.iter().map(|keys| keys.len() as u64).sum()
    }

    /// Returns the time at which the log needs another entry for its keys to age, if it has any. The
    /// idle clock advances only with entries, so a quiet partition would keep its keys for ever.
    #[must_use]
    pub fn keys_due_ms(&self) -> Option<u64> {
        let waits = KeyWindow::ALL.into_iter().filter_map(|window| {
            let age_ms =
                self.sessions.idle_clock_ms() - self.keys[window as usize].front()?.used_ms;
            // One entry forgets only some keys, so a backlog needs the next entry at once. Otherwise
            // the entry is due early enough that a small delay costs the idle clock nothing.
            let is_overdue = age_ms >= window.kept_ms(&self.limits);
            Some(if is_overdue { 1 } else { self.idle_step_ms() })
        });
        Some(self.time_ms.saturating_add(waits.min()?))
    }

    /// Returns the time at which the log needs another entry for its sessions to age, if it has any.
    #[must_use]
    pub fn sessions_due_ms(&self) -> Option<u64> {
        let due_ms = self.time_ms.saturating_add(self.idle_step_ms());
        let can_expire = self.sessions.len() > self.sessions.loads() as usize;
        can_expire.then_some(due_ms)
    }

    fn idle_step_ms(&self) -> u64 {
        (self.limits.idle_step_ms_max * 9).div_ceil(10)
    }

    #[must_use]
    pub fn hunt_count(&self) -> u64 {
        self.hunts.len() as u64
    }

    /// Returns the number of hunts that have ever been created, deleted ones included.
    #[must_use]
    pub fn hunt_id_count(&self) -> u64 {
        self.hunt_count() + self.hunts.deleted.len() as u64
    }

    /// Returns the revision of a hunt, also of a deleted one. It is 0 if the hunt has never existed.
    #[must_use]
    pub fn revision_of(&self, hunt: &str) -> u64 {
        let deleted = || Some(self.hunts.deleted.get(hunt)?.revision);
        let revision = self.hunt(hunt).map(Hunt::revision);
        revision.or_else(deleted).unwrap_or(0)
    }

    /// Returns whether there is room for one more hunt, once `added` others are created.
    pub(crate) fn has_room_for_hunt(&self, added: u64) -> bool {
        self.hunt_count() + added < self.limits.hunts_max_at(self.level).into()
            && self.hunt_id_count() + added < self.limits.hunt_ids_max_at(self.level)
    }

    #[must_use]
    pub fn hunt(&self, id: &str) -> Option<&Hunt> {
        self.hunts.get(id)
    }

    /// Returns at most `limit` hunts whose ids are greater than `after`, ordered by id.
    pub fn hunts(&self, after: Option<&str>, limit: usize) -> impl Iterator<Item = &Hunt> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.hunts.in_order(from).take(limit)
    }

    /// Returns the frozen hunts, without looking at the others.
    pub fn frozen_hunts(&self) -> impl Iterator<Item = &Hunt> {
        self.hunts.frozen.iter().filter_map(|id| self.hunt(id))
    }

    #[must_use]
    pub fn player(&self, hunt: &str, player: &str) -> Option<PlayerRef<'_>> {
        self.hunt(hunt)?.player(player)
    }

    #[must_use]
    pub fn session(&self, name: &str) -> Option<SessionInfo<'_>> {
        self.sessions.get(name)
    }

    /// Returns at most `limit` sessions whose names are greater than `after`, ordered by name.
    pub fn sessions(
        &self,
        after: Option<&str>,
        limit: usize,
    ) -> impl Iterator<Item = SessionInfo<'_>> {
        self.sessions.after(after).take(limit)
    }

    #[must_use]
    pub fn group(&self, name: &str) -> Option<&Arc<ConsumerGroup>> {
        self.groups.by_name.get(name)
    }

    /// Returns the groups, ordered by name.
    pub fn groups(&self) -> impl Iterator<Item = &Arc<ConsumerGroup>> {
        self.groups.by_name.values()
    }
}

/// The state's digest after each of the most recent entries.
#[derive(Debug, Clone, Default)]
pub(crate) struct Digests {
    /// The log index of the first digest.
    pub(crate) first: u64,
    pub(crate) list: Vector<Digest>,
}

impl Digests {
    pub(crate) fn at(&self, index: u64) -> Option<Digest> {
        let position = usize::try_from(index.checked_sub(self.first)?).ok()?;
        self.list.get(position).copied()
    }

    pub(crate) fn last(&self) -> Digest {
        self.list.last().copied().unwrap_or_default()
    }

    pub(crate) fn push(&mut self, index: u64, digest: Digest, kept: u32) {
        if self.list.is_empty() {
            self.first = index;
        }
        self.list.push_back(digest);
        while self.list.len() > kept.max(1) as usize {
            self.list.pop_front();
            self.first += 1;
        }
    }
}
