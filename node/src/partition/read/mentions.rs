//! The search for any stored event of a person, which tells an erasure from a misspelt id.
//!
//! No index has the rejected events, or those of refused batches. So this reads the log itself.

use huntlog_machine::{CommandRef, EntryRef};
use huntlog_raft::blocking::spawn_blocking;
use huntlog_raft::entry_data;
use huntlog_storage::{LogEntry, PartitionLog, ReadError};
use tokio::time::Instant;

use super::{HistoryElsewhere, ReadPool};
use crate::limits;
use crate::partition::Partition;

/// The ids to look for. A player's id can be stored as it was sent, or in its composed form.
#[derive(Clone)]
pub(crate) struct Person {
    pub(crate) hunt: String,
    pub(crate) ids: [String; 2],
}

impl Person {
    fn is_in(&self, entry: &LogEntry) -> bool {
        let data = entry_data(&entry.payload).ok().flatten();
        let decoded = data.and_then(|data| EntryRef::decode(data).ok());
        let of_hunt = decoded.filter(|it| it.hunts().contains(&self.hunt.as_str()));
        of_hunt.iter().flat_map(EntryRef::commands).any(|command| {
            let Ok(CommandRef::Batch(batch)) = command.decode() else {
                return false;
            };
            let mut events = batch.events().into_iter().flatten().flatten();
            events.any(|it| it.hunt == self.hunt && self.ids.iter().any(|id| id == it.player))
        })
    }

    /// Searches some entries from `index` on. Returns where to go on, or `None` once the person is found.
    /// Blocks.
    fn search(&self, log: &PartitionLog, index: u64, end: u64) -> Result<Option<u64>, ReadError> {
        let entries = log.read_history(index..end, limits::MENTION_SEARCH_STEP_BYTES)?;
        let next = entries.last().map_or(end, |last| last.id.index + 1);
        Ok((!entries.iter().any(|entry| self.is_in(entry))).then_some(next))
    }
}

impl Partition {
    /// Returns false only if no node has an event of `person`. A wrong refusal would leave the person's
    /// texts on a disk, so a search that cannot be completed by `deadline` counts as a find.
    pub(crate) async fn may_have_events_of(
        &self,
        person: &Person,
        pool: &ReadPool,
        deadline: Instant,
    ) -> bool {
        let Ok(earliest_offset) = self.earliest_offset().await else {
            return true;
        };
        let elsewhere = earliest_offset
            .checked_sub(1)
            .map(|it| self.history_elsewhere(it));
        if !matches!(elsewhere, None | Some(HistoryElsewhere::Nowhere { .. })) {
            return true;
        }

        for range in self.replica.log().history() {
            let mut index = range.start;
            while index < range.end {
                let _turn = pool.take_turn().await;
                let log = self.replica.log().clone();
                let person = person.clone();
                match spawn_blocking(move || person.search(&log, index, range.end)).await {
                    Ok(Ok(Some(next))) if Instant::now() < deadline => index = next,
                    _ => return true,
                }
            }
        }
        false
    }
}
