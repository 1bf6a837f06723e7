//! The commands that open sessions, raise the feature level and set the number of partitions.

use super::ApplyContext;
use crate::CommandResult;
use crate::level::{RELEASE_0_5, RELEASE_0_6, RELEASE_0_8};
use crate::sessions::{Opened, Opening};

impl<'e> ApplyContext<'_, 'e> {
    pub(super) fn open_session(&mut self, opening: &Opening<'_>) -> CommandResult {
        let log_index = self.log_id.index;
        let opened = self.sessions().open(opening, log_index);
        self.scratch.record.opening(&opened);
        match opened {
            Err(refusal) => CommandResult::SessionRefused(refusal),
            Ok(Opened {
                epoch,
                last_sequence,
                fresh,
            }) => CommandResult::SessionOpened {
                epoch,
                last_sequence,
                fresh,
            },
        }
    }

    /// Raises the feature level. The rest of this entry is applied at the new level.
    pub(super) fn raise_level(&mut self, level: u32) -> CommandResult {
        self.view.level = self.view.level.max(level);
        if self.view.level >= RELEASE_0_5 {
            self.view
                .topics
                .first_index
                .get_or_insert(self.log_id.index + 1);
        }
        if self.view.level >= RELEASE_0_6 {
            self.view.counted_from.get_or_insert(self.log_id.index + 1);
        }
        if self.view.level >= RELEASE_0_8 {
            self.view.level_8_from.get_or_insert(self.log_id.index + 1);
        }
        self.scratch.record.level(self.view.level);
        CommandResult::Level(self.view.level)
    }

    /// Sets the number of partitions, only once: changing it would move hunts between partitions.
    pub(super) fn set_partition_count(&mut self, count: u32) -> CommandResult {
        if self.view.partition_count == 1 {
            self.view.partition_count = count;
        }
        self.scratch.record.partitions(self.view.partition_count);
        CommandResult::Partitions(self.view.partition_count)
    }
}
