//! The machine: a fold over the log.

use bytes::Bytes;
use thiserror::Error;

use crate::apply::{ApplyContext, Scratch};
use crate::codec::entry::Needs;
use crate::codec::event::KindRef;
use crate::level::LEVEL_VERSIONING;
use crate::names::Names;
use crate::record::{Finished, RecordHeader};
use crate::sessions::{Key, KeyIndex, KeyWindow, Keys, SessionIndex};
use crate::topics::TopicSet;
use crate::{
    Applied, CommandResult, DecodeError, Digest, EntryRef, LevelRange, Limits, LogId, PartitionId,
    View,
};

#[derive(Debug)]
pub struct Machine {
    view: View,
    hunt_names: Names,
    session_index: SessionIndex,
    /// The feature levels that this node's release supports. They are not replicated state:
    /// their only effect is to stop the node at an entry that it cannot read.
    levels: LevelRange,
    digests_uncomparable: u64,
    /// Digest mismatches are ignored up to and including this log index; 0 to ignore none.
    ignore_digests_through: u64,
    scratch: Scratch,
}

/// An error that kept an entry from being applied. The machine is unchanged, and must not
/// be given further entries: the node stops.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ApplyError {
    #[error("log entry {log_id} cannot be read, nothing of it was applied: {source}")]
    Decode { log_id: LogId, source: DecodeError },
    /// The log has a gap, or an entry came twice.
    #[error("log entry {log_id} was not applied: the next one must have index {expected_index}")]
    NotNext { log_id: LogId, expected_index: u64 },
    #[error(
        "the log is at feature level {level} from entry {log_id} on, and this release reads level {supported}; nothing of that was applied, and nothing is lost; run release {release} or a newer one on this node"
    )]
    LevelUnknown {
        log_id: LogId,
        /// The feature level that the entry sets.
        level: u32,
        /// The first release that reads that level.
        release: String,
        supported: LevelRange,
    },
    /// The entry needs a higher feature level than the one in force, so replicas that run
    /// an older release could not read it.
    #[error(
        "log entry {log_id} needs feature level {need}, and level {have} is active; it was not applied; a leader has proposed what it should have refused: report this"
    )]
    AboveLevel { log_id: LogId, need: u32, have: u32 },
    #[error(
        "this node's state differs from the leader's at or before log index {index} (digest {ours} here, {theirs} there); entry {log_id} was not applied. Keep every data directory: if a node was started on an older copy, this one may hold events that the others lack. Otherwise compare the other nodes' digests at this index: if most have {theirs}, this node's state is wrong, and a new node can take its place; if most have {ours}, that leader was wrong, the log is not: start every node with raft.ignore_digests_through = {}, and with this partition as raft.ignore_digests_partition", .log_id.index
    )]
    DigestMismatch {
        /// The entry that carried the leader's digest.
        log_id: LogId,
        index: u64,
        /// This machine's digest.
        ours: Digest,
        /// The leader's digest.
        theirs: Digest,
    },
}

impl ApplyError {
    /// Whether the fault lies in the entry's content rather than in the node that applies it. Such
    /// a fault says nothing about the node's other partitions.
    #[must_use]
    pub fn is_of_entry(&self) -> bool {
        matches!(
            self,
            Self::Decode { .. } | Self::AboveLevel { .. } | Self::DigestMismatch { .. }
        )
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Counters {
    pub sessions: u64,
    /// The sessions that never expire.
    pub loads: u64,
    pub keys: u64,
    pub hunts: u64,
    /// The number of hunts, deleted ones included.
    pub hunt_ids: u64,
    /// The number of players of the hunt that has the most.
    pub hunt_players: u64,
    pub groups: u64,
    /// The number of digest checks skipped since this process started, because this machine had
    /// no digest for the log index that the leader named.
    pub digests_uncomparable: u64,
}

impl Machine {
    /// Creates an empty machine, before the first log entry.
    #[must_use]
    pub fn new(partition: PartitionId, limits: Limits) -> Self {
        Self::from_parts(View::new(partition, limits), SessionIndex::default())
    }

    pub(crate) fn from_parts(view: View, session_index: SessionIndex) -> Self {
        Self {
            hunt_names: view.hunts.names(),
            view,
            session_index,
            levels: LevelRange::SUPPORTED,
            digests_uncomparable: 0,
            ignore_digests_through: 0,
            scratch: Scratch::default(),
        }
    }

    /// Applies the next log entry: one with commands, or a tick, which has none.
    ///
    /// Deterministic: the decisions follow from this entry and those before it, and from
    /// nothing else. Replaying a log gives the same state, results, records and digests
    /// on every node (I7).
    ///
    /// # Errors
    /// When the entry is damaged or is not the next one. When it needs a feature level that
    /// is not in force, or raises the level above those that this release reads. When its
    /// digest shows that this replica has diverged. The machine is then unchanged.
    pub fn apply(&mut self, log_id: LogId, entry: &Bytes) -> Result<Applied, ApplyError> {
        self.check_next(log_id)?;
        let unreadable = |source| ApplyError::Decode { log_id, source };
        let decoded = EntryRef::decode(entry).map_err(unreadable)?;
        let (mut has_only_custom_events, mut custom_topics) = (true, TopicSet::default());
        let needs = decoded
            .validate_and_inspect(|event| match event.kind {
                KindRef::Custom { type_name, .. } => custom_topics.add_custom_type(type_name),
                _ => has_only_custom_events = false,
            })
            .map_err(unreadable)?;
        self.check_level(log_id, &needs)?;
        self.check_digest(log_id, &decoded)?;
        // Nothing below can fail, so an entry is applied whole or not at all.
        let first_offset = self.view.end_offset;
        self.scratch.clear(&self.view.limits);
        let application = ApplyContext {
            view: &mut self.view,
            hunt_names: &mut self.hunt_names,
            session_index: &mut self.session_index,
            scratch: &mut self.scratch,
            log_id,
            bytes: entry,
            entry: &decoded,
            has_only_custom_events,
            custom_topics,
            hunts: Vec::new(),
            erased: Vec::new(),
        };
        let results = application.run();
        Ok(self.finish(log_id, first_offset, results))
    }

    /// Applies the next log entry, which is one of Raft's own: a leader's blank entry, or a
    /// membership. Such an entry advances the applied log id and the digest, but not the log's
    /// time.
    ///
    /// # Errors
    /// When the entry is not the next one. The machine is then unchanged.
    pub fn apply_blank(&mut self, log_id: LogId) -> Result<Applied, ApplyError> {
        self.check_next(log_id)?;
        self.scratch.clear(&self.view.limits);
        Ok(self.finish(log_id, self.view.end_offset, Vec::new()))
    }

    /// Ignores differing digests in entries up to and including `log_index`. Operators
    /// need this when a faulty leader has written a wrong digest to the log. The setting
    /// is not part of the state.
    pub fn ignore_digests_through(&mut self, log_index: u64) {
        self.ignore_digests_through = log_index;
    }

    /// Sets the supported feature levels, so that the machine behaves like a release that reads
    /// only `levels`. The setting is not part of the state.
    pub fn accept_levels(&mut self, levels: LevelRange) {
        self.levels = levels;
        planted!(level_of_the_release(&mut self.view.level, levels.max));
    }

    /// Returns the current state. A clone of the view is not affected by later entries.
    #[must_use]
    pub fn view(&self) -> &View {
        &self.view
    }

    #[must_use]
    pub fn counters(&self) -> Counters {
        Counters {
            sessions: self.view.session_count(),
            loads: self.view.sessions.loads().into(),
            keys: self.view.key_count(),
            hunts: self.view.hunt_count(),
            hunt_ids: self.view.hunt_id_count(),
            hunt_players: self.view.hunts.most_players(),
            groups: self.view.groups.by_name.len() as u64,
            digests_uncomparable: self.digests_uncomparable,
        }
    }

    /// Returns whether the command that evicts sessions would find one.
    #[must_use]
    pub fn has_evictable_session(&self) -> bool {
        let idle_ms = self.view.limits.evictable_idle_ms;
        let sessions = &self.view.sessions;
        sessions
            .oldest_idle_for(&self.session_index, idle_ms)
            .is_some()
    }

    /// Returns whether the idempotency key with this [`key_session`](crate::key_session) is used, and
    /// will be remembered for a minute yet. A batch that is proposed under it now is not applied.
    #[must_use]
    pub fn holds_key(&self, session: &str) -> bool {
        self.holds_key_id(Key::id_of(session))
    }

    pub(crate) fn holds_key_id(&self, id: [u8; 16]) -> bool {
        let view = &self.view;
        KeyWindow::ALL.into_iter().any(|window| {
            let (keys, index) = self.key_table(window);
            // The margin stays within the time that a key is kept beyond its promise.
            let margin_ms = if window == KeyWindow::Day {
                300_000
            } else {
                60_000
            };
            let soon_ms = view.sessions.idle_clock_ms() + margin_ms;
            let used = index.find(keys, id);
            used.is_some_and(|used| soon_ms - used.used_ms < window.kept_ms(&view.limits))
        })
    }

    pub(crate) fn key_table(&self, window: KeyWindow) -> (&Keys, &KeyIndex) {
        (
            &self.view.keys[window as usize],
            &self.session_index.keys[window as usize],
        )
    }

    /// Returns the reason for each rejected event of the last entry, for metrics.
    #[must_use]
    pub fn last_rejected(&self) -> &[crate::RejectReason] {
        &self.scratch.rejected
    }

    /// Returns whether the last entry had an accepted event that is not `Custom`.
    #[must_use]
    pub fn last_had_topics(&self) -> bool {
        self.scratch.topics != TopicSet::default()
    }

    /// Returns whether the last entry had an operator's change of a group.
    #[must_use]
    pub fn last_controlled_group(&self) -> bool {
        self.scratch.controlled_group
    }

    /// Finishes the entry's record, and marks the entry as applied.
    fn finish(&mut self, log_id: LogId, first_offset: u64, results: Vec<CommandResult>) -> Applied {
        let view = &mut self.view;
        let header = RecordHeader {
            first_offset,
            accepted: view.end_offset - first_offset,
            time_ms: view.time_ms,
        };
        let mut covers_level = view.level >= LEVEL_VERSIONING;
        planted!(digest_covers_too_early(
            &mut covers_level,
            self.levels.max >= LEVEL_VERSIONING
        ));
        let Finished {
            record,
            digest,
            is_cut,
        } = self.scratch.record.finish(
            header,
            log_id,
            view.digests.last(),
            covers_level.then_some(view.level),
            &self.scratch.names,
        );
        // Free the names of unlocked clues now, since they can take a lot of memory.
        self.scratch.names.clear(0);
        view.digests
            .push(log_id.index, digest, view.limits.digests_kept);
        view.last_applied = Some(log_id);
        Applied {
            log_id,
            first_offset,
            accepted: header.accepted,
            time_ms: header.time_ms,
            results,
            record,
            record_is_cut: is_cut,
        }
    }

    fn check_next(&self, log_id: LogId) -> Result<(), ApplyError> {
        let (expected_index, matches) = match self.view.last_applied {
            Some(last) => (last.index + 1, log_id.index == last.index + 1),
            // Logs begin with index 0 or 1.
            None => (0, log_id.index <= 1),
        };
        if matches {
            Ok(())
        } else {
            Err(ApplyError::NotNext {
                log_id,
                expected_index,
            })
        }
    }

    fn check_level(&self, log_id: LogId, needs: &Needs<'_>) -> Result<(), ApplyError> {
        let (need, mut have) = (needs.level, self.view.level);
        let supported = self.levels;
        planted!(applied_below_level(&mut have, supported.max));
        if need > have.min(supported.max) {
            return Err(ApplyError::AboveLevel { log_id, need, have });
        }
        match needs.raises {
            Some((level, release)) if level > supported.max => Err(ApplyError::LevelUnknown {
                log_id,
                level,
                release: release.to_owned(),
                supported,
            }),
            _ => Ok(()),
        }
    }

    fn check_digest(&mut self, log_id: LogId, entry: &EntryRef<'_>) -> Result<(), ApplyError> {
        let Some(check) = entry.check() else {
            return Ok(());
        };
        match self.view.digest_at(check.index) {
            None => self.digests_uncomparable += 1,
            Some(ours) if ours == check.digest => {}
            Some(_) if log_id.index <= self.ignore_digests_through => {}
            Some(ours) => {
                return Err(ApplyError::DigestMismatch {
                    log_id,
                    index: check.index,
                    ours,
                    theirs: check.digest,
                });
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Other threads read views and write them to snapshots, so a view must be `Send` and
    /// `Sync`.
    #[test]
    fn machine_and_view_are_send_and_sync() {
        fn check<T: Send + Sync + 'static>() {}
        check::<Machine>();
        check::<View>();
    }
}
