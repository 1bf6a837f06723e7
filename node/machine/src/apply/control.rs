//! The commands that open sessions, and those that concern the whole partition.

use std::sync::Arc;

use super::ApplyContext;
use crate::level::{
    LEVEL_AMENDMENTS, LEVEL_GROUPS, LEVEL_RANKS, LEVEL_REACHABLE_RESULTS,
    LEVEL_RECORDED_AMENDMENTS, LEVEL_RULINGS,
};
use crate::pools::Pools;
use crate::sessions::{Opened, Opening};
use crate::{CommandResult, Fork, Forked, PoolCommand, SessionRefusal};

impl<'e> ApplyContext<'_, 'e> {
    pub(super) fn open_session(&mut self, opening: &Opening<'_>) -> CommandResult {
        let epoch = self.view.token_at(self.log_id.index);
        let level = self.view.level;
        let opened = match self.forked_since(opening.epoch) {
            Some(forked) if opening.epoch != 0 => Err(SessionRefusal::Forked(forked)),
            _ => self.sessions().open(opening, epoch, level),
        };
        self.scratch.record.opening(&opened);
        match opened {
            Err(refusal) => CommandResult::SessionRefused(refusal),
            Ok(Opened {
                epoch,
                last_sequence,
                fresh,
                rejected,
            }) => CommandResult::SessionOpened {
                epoch,
                last_sequence,
                fresh,
                rejected,
            },
        }
    }

    /// Raises the feature level. The rest of this entry is applied at the new level.
    pub(super) fn raise_level(&mut self, level: u32) -> CommandResult {
        self.view.level = self.view.level.max(level);
        let view = &mut *self.view;
        for (level, first_index) in [
            (LEVEL_GROUPS, &mut view.topics.first_index),
            (LEVEL_RULINGS, &mut view.tracked_from),
            (LEVEL_RANKS, &mut view.ranks_from),
            (LEVEL_AMENDMENTS, &mut view.amendable_from),
            (LEVEL_RECORDED_AMENDMENTS, &mut view.recorded_from),
        ] {
            if view.level >= level {
                first_index.get_or_insert(self.log_id.index + 1);
            }
        }
        if self.view.level >= LEVEL_REACHABLE_RESULTS {
            self.sessions().keep_only_reachable_results();
        }
        self.scratch.record.level(self.view.level);
        CommandResult::Level(self.view.level)
    }

    /// Sets the number of partitions, only once: changing it would move hunts between partitions.
    pub(super) fn set_partition_count(&mut self, count: u32) -> CommandResult {
        let layout = &mut Arc::make_mut(&mut self.view.pools).layout;
        if layout.total() == 1 {
            layout.original = count;
        }
        self.scratch.record.partitions(layout.original);
        CommandResult::Partitions(layout.original)
    }

    pub(super) fn change_pools(&mut self, command: &PoolCommand) -> CommandResult {
        let changed = Pools::after(self.view, command).map(|pools| self.view.pools = pools.into());
        let mut state = Vec::new();
        self.view.pools.put(&mut state);
        self.scratch.record.pools(changed, &state);
        self.scratch.controlled_group = true;
        CommandResult::Pool(changed)
    }

    /// Returns the refusal for `epoch`, if it was issued before a restore.
    pub(super) fn forked_since(&self, epoch: u64) -> Option<Forked> {
        Some(Forked {
            partition: self.view.partition,
            cut: self.view.forks.cut_after(epoch)?,
        })
    }

    /// Voids all epochs and fences, and pauses the groups. Sessions keep their last sequences, from
    /// which producers learn what has survived.
    pub(super) fn fork(&mut self, fork: Fork) -> CommandResult {
        let reason = format!(
            "restored from cluster {}; offsets from {} on are new events",
            fork.parent_cluster_id, fork.cut.offset
        );
        let mut changed = Vec::new();
        fork.put(&mut changed);
        self.view.forks.push(fork);
        let (groups, mut decision) = self.decision();
        groups.suspend(&reason, &mut decision);
        changed.append(&mut decision.changed);
        self.scratch.controlled_group = true;
        self.scratch.record.fork(&changed);
        CommandResult::Recorded
    }

    pub(super) fn evict_sessions(&mut self) -> CommandResult {
        let count = self.sessions().evict();
        self.scratch.record.evicted(count);
        CommandResult::Recorded
    }

    pub(super) fn set_backup_time(&mut self, is_forgotten: bool) -> CommandResult {
        self.view.backup_time_ms = (!is_forgotten).then_some(self.view.time_ms);
        self.scratch.record.backup_time(is_forgotten);
        CommandResult::Recorded
    }
}
