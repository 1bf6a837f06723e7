//! The rewrite of one replica's log, records and snapshots.

use std::io;
use std::ops::Range;

use bytes::Bytes;
use huntlog_machine::record::{digest_after, without_changes};
use huntlog_machine::{BlankedSnapshot, Machine, View};
use huntlog_raft::{LogId, MachineRules, PartitionId};
use huntlog_storage::{LogEntry, PartitionLog, SnapshotInfo, SnapshotReader, Storage};

use super::{CompactError, Compaction};
use crate::partition::{
    RebuildRecordsError, apply_stored, fill_records, replay_stored, verify_snapshot,
};

fn read<T>(result: Result<T, impl Into<RebuildRecordsError>>) -> Result<T, CompactError> {
    result.map_err(|error| CompactError::Read(error.into()))
}

fn end_of(last: Option<LogId>) -> u64 {
    last.map_or(0, |id| id.index + 1)
}

/// Returns the state after the last entry that the node knows to be committed. Like a start, it saves
/// the records of the entries that it applies.
pub(super) fn committed_state(
    storage: &Storage,
    log: &PartitionLog,
    rules: &MachineRules,
) -> Result<View, CompactError> {
    let mut machine = match storage.snapshots().newest(log.id()) {
        None if log.last_purged().is_none() => rules.empty(log.id()),
        Some(info) if log.id_at(info.log_id.index) == Some(info.log_id) => {
            read(rules.restore(&mut read(storage.snapshots().open(&info))?))?
        }
        _ => {
            return Err(CompactError::Refused(format!(
                "the log of partition {} does not continue its newest snapshot; start the node, let it catch up, and try again",
                log.id()
            )));
        }
    };
    let range = end_of(machine.view().last_applied())..end_of(log.committed());
    replay_stored(log, &mut machine, range, |applied| {
        let records = applied.into_iter().map(|(entry, it)| (entry.id.index, it));
        Ok(log.put_records(records.collect())?)
    })?;
    Ok(machine.view().clone())
}

/// A replica that is being rewritten.
pub(super) struct Rewrite<'a> {
    source: &'a Storage,
    old: PartitionLog,
    new: PartitionLog,
    /// The state that decides what is blanked.
    present: View,
    /// The state that the rewritten log leads to. Its digests prove that nothing else has changed.
    machine: Machine,
    snapshots: Vec<SnapshotInfo>,
    purged: Option<LogId>,
    /// The entries that are still to be copied.
    left: Range<u64>,
}

impl<'a> Rewrite<'a> {
    pub(super) fn begin(
        compaction: &Compaction<'_>,
        source: &'a Storage,
        target: &Storage,
        id: PartitionId,
    ) -> Result<Self, CompactError> {
        let (old, new, store) = (
            source.partition(id),
            target.partition(id),
            source.snapshots(),
        );
        let (rules, mut snapshots) = ((compaction.rules)(id), Vec::new());
        let left_out = |what: String| (compaction.left_out)(format!("partition {id}: {what}"));
        for info in store.list(id) {
            match verify_snapshot(&store, &info)? {
                true => snapshots.push(info),
                false => left_out(format!("the damaged {}", info.path.display())),
            }
        }
        let present = committed_state(source, &old, &rules)?;
        let applied = old.history_start()..end_of(present.last_applied());
        for gap in old.missing_records(applied.clone()) {
            fill_records(&old, &store, gap, &rules)?;
        }

        // No read reaches an entry before a gap in the history or in the records.
        let gaps = old.missing_records(applied.clone());
        let start = gaps.last().map_or(applied.start, |gap| gap.end);
        for range in old.history().iter().filter(|it| it.start < start) {
            let (first, last) = (range.start, range.end.min(start) - 1);
            left_out(format!(
                "log indexes {first} to {last}, which cannot be read here"
            ));
        }
        snapshots.retain(|it| it.log_id.index + 1 >= start);
        let machine = match snapshots.first().filter(|_| start > 0) {
            Some(base) => read(rules.restore(&mut open_blanked(source, base, &present)?.1))?,
            None => rules.empty(id),
        };
        let purged = old.last_purged().filter(|it| it.index + 1 >= start);
        let purged = purged.or_else(|| old.id_at(start.checked_sub(1)?));
        if let Some(purged) = purged.filter(|it| it.index < start) {
            new.purge(purged, Box::new(drop));
        }
        let left = start..end_of(old.last());
        Ok(Self {
            source,
            old,
            new,
            present,
            machine,
            snapshots,
            purged,
            left,
        })
    }

    /// Returns the log index after the replica's entries in each closed segment of the source.
    pub(super) fn segment_ends(&self) -> Vec<u64> {
        let segments = self.old.segments().0.into_iter();
        segments
            .map(|it| it.last_index.map_or(0, |last| last + 1))
            .collect()
    }

    /// Copies the entries below `end`, and blanks those that are applied.
    pub(super) fn copy(&mut self, end: u64, progress: &dyn Fn(u64)) -> Result<(), CompactError> {
        let (end, applied_end) = (end.min(self.left.end), end_of(self.present.last_applied()));
        while self.left.start < end {
            let first = self.left.start;
            let chunk = first..end.min(first + threshold!(COMPACT_ENTRIES_MAX));
            crossed!(COMPACT_ENTRIES_MAX if chunk.end < end);
            let mut entries = read(self.old.read_history(chunk, threshold!(LOG_READ_BYTES_MAX)))?;
            let applied = first..applied_end.min(first + entries.len() as u64);
            let mut records = read(
                self.old
                    .records(applied.clone(), threshold!(RECORDS_READ_BYTES_MAX)),
            )?;
            if !applied.is_empty() {
                entries.truncate(records.len());
            }
            if entries.is_empty() {
                return Err(CompactError::Differs(self.old.id(), first));
            }
            progress(entries.iter().map(|it| it.payload.len() as u64).sum());
            for (entry, (_, record)) in entries.iter_mut().zip(&mut records) {
                *record = self.blank(entry, record)?;
            }
            // The disk writes one chunk while the next is applied.
            (self.new.wait_durable(first.saturating_sub(1))).map_err(io::Error::other)?;
            self.left.start += entries.len() as u64;
            self.new.append(entries, Box::new(drop));
            self.new.put_records(records).map_err(io::Error::other)?;
        }
        Ok(())
    }

    /// Blanks an applied entry, and returns its new record.
    fn blank(&mut self, entry: &mut LogEntry, record: &Bytes) -> Result<Bytes, CompactError> {
        let index = entry.id.index;
        let undecodable = |error| CompactError::Decode(index, error);
        if self.present.may_blank(&entry.payload)
            && let Some(blanked) =
                (self.present.blank_entry(&entry.payload, record)).map_err(undecodable)?
        {
            entry.payload = blanked;
        }
        // No state is left from which to apply an entry before the oldest snapshot.
        if index < end_of(self.machine.view().last_applied()) {
            return Ok(record.slice_ref(without_changes(record).map_err(undecodable)?));
        }
        let new = apply_stored(&mut self.machine, entry)?;
        match digest_after(&new) == digest_after(record) {
            true => Ok(new),
            false => Err(CompactError::Differs(self.old.id(), index)),
        }
    }

    /// Copies the rest, and returns the log index through which the replica's erasures are complete.
    pub(super) fn finish(
        mut self,
        target: &Storage,
        progress: &dyn Fn(u64),
    ) -> Result<u64, CompactError> {
        self.copy(u64::MAX, progress)?;
        let (id, new, applied) = (self.old.id(), &self.new, self.present.last_applied());
        (new.wait_durable(self.left.end.saturating_sub(1))).map_err(io::Error::other)?;
        new.save_committed(applied);
        self.purged.inspect(|it| new.purge(*it, Box::new(drop)));
        let mut previous: Option<SnapshotInfo> = None;
        for info in &self.snapshots {
            let written = match previous.filter(|it| it.log_id == info.log_id) {
                Some(first) => target.snapshots().duplicate(&first),
                None => {
                    let (meta, mut state) = open_blanked(self.source, info, &self.present)?;
                    let file = target.snapshots().create(id, info.log_id, meta);
                    let mut file = file.map_err(io::Error::other)?;
                    io::copy(&mut state, &mut file)?;
                    file.finish()
                }
            };
            previous = Some(written.map_err(io::Error::other)?);
            progress(info.size_bytes);
        }
        let reached = (
            self.machine.view().state_hash(),
            new.last(),
            new.last_purged(),
        );
        match reached == (self.present.state_hash(), self.old.last(), self.purged) {
            true => Ok(applied.map_or(0, |it| it.index)),
            false => Err(CompactError::Differs(id, self.left.end)),
        }
    }
}

/// Returns a snapshot's description, and its state without the names that `present` has erased.
fn open_blanked(
    source: &Storage,
    info: &SnapshotInfo,
    present: &View,
) -> Result<(Bytes, BlankedSnapshot<SnapshotReader>), CompactError> {
    let reader = read(source.snapshots().open(info))?;
    let meta = reader.meta().clone();
    Ok((meta, read(BlankedSnapshot::new(reader, present.clone()))?))
}
