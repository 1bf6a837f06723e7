//! The rewrite of one replica's log, records and snapshots.

use std::io;
use std::ops::Range;

use bytes::Bytes;
use huntlog_machine::record::without_changes;
use huntlog_machine::{BlankedSnapshot, Machine, View};
use huntlog_raft::{MachineRules, PartitionId};
use huntlog_storage::{LogEntry, PartitionLog, SnapshotInfo, Storage};

use super::{CompactError, Compaction};
use crate::limits;
use crate::partition::{RebuildRecordsError, apply_stored, replay_stored, verify_snapshot};

fn read<T>(result: Result<T, impl Into<RebuildRecordsError>>) -> Result<T, CompactError> {
    result.map_err(|error| CompactError::Read(error.into()))
}

fn next_index(view: &View) -> u64 {
    view.last_applied().map_or(0, |id| id.index + 1)
}

/// Returns the state after the last entry that the node knows to be committed.
pub(super) fn committed_state(
    storage: &Storage,
    log: &PartitionLog,
    rules: &MachineRules,
) -> Result<View, CompactError> {
    let newest = storage.snapshots().newest(log.id());
    let is_continued = |it: &SnapshotInfo| log.id_at(it.log_id.index) == Some(it.log_id);
    if !newest
        .as_ref()
        .map_or(log.last_purged().is_none(), is_continued)
    {
        return Err(CompactError::Refused(format!(
            "the log of partition {} does not continue its newest snapshot; start the node, let it catch up, and try again",
            log.id()
        )));
    }
    let mut machine = match newest {
        Some(info) => read(rules.restore(&mut read(storage.snapshots().open(&info))?))?,
        None => rules.empty(log.id()),
    };
    let range = next_index(machine.view())..log.committed().map_or(0, |id| id.index + 1);
    replay_stored(log, &mut machine, range, |_| Ok(()))?;
    Ok(machine.view().clone())
}

impl Compaction<'_> {
    /// Rewrites a replica, and returns the log index through which its erasures are complete.
    pub(super) fn rewrite_replica(
        &self,
        source: &Storage,
        target: &Storage,
        id: PartitionId,
    ) -> Result<u64, CompactError> {
        let (old, new, rules) = (source.partition(id), target.partition(id), (self.rules)(id));
        let left_out = |what: String| (self.left_out)(format!("partition {id}: {what}"));
        let mut snapshots = Vec::new();
        for info in source.snapshots().list(id) {
            if !verify_snapshot(&source.snapshots(), &info)? {
                left_out(format!("the damaged {}", info.path.display()));
            } else if info.log_id.index + 1 >= old.history_start() {
                snapshots.push(info);
            }
        }
        let present = committed_state(source, &old, &rules)?;
        let blanked = |info: &SnapshotInfo| {
            let reader = read(source.snapshots().open(info))?;
            let meta = reader.meta().clone();
            Ok::<_, CompactError>((meta, read(BlankedSnapshot::new(reader, present.clone()))?))
        };

        // The original is applied for its records, and the blanked log as the proof of its equality.
        let mut machines = match snapshots.first().filter(|_| old.history_start() > 0) {
            Some(base) => [
                read(rules.restore(&mut read(source.snapshots().open(base))?))?,
                read(rules.restore(&mut blanked(base)?.1))?,
            ],
            None => [rules.empty(id), rules.empty(id)],
        };
        // Before the base, an entry is of use only with its stored record.
        let base_end = next_index(machines[0].view());
        let gaps = old.missing_records(old.history_start()..base_end);
        let start = gaps.last().map_or(old.history_start(), |gap| gap.end);
        for range in old.history().iter().filter(|it| it.start < start) {
            let (first, last) = (range.start, range.end.min(start) - 1);
            left_out(format!(
                "log indexes {first} to {last}, which cannot be read here"
            ));
        }
        let purged = old.last_purged();
        let purged = purged
            .filter(|it| it.index + 1 >= start)
            .or_else(|| old.id_at(start.checked_sub(1)?));
        if let Some(purged) = purged.filter(|it| it.index < start) {
            new.purge(purged, Box::new(drop));
        }
        let end = old.last().map_or(0, |last| last.index + 1);
        self.copy_entries([&old, &new], start..end, &present, &mut machines)?;
        new.save_committed(present.last_applied());
        purged.inspect(|purged| new.purge(*purged, Box::new(drop)));

        let mut previous: Option<SnapshotInfo> = None;
        for info in &snapshots {
            let written = match previous.filter(|it| it.log_id == info.log_id) {
                Some(first) => target.snapshots().duplicate(&first),
                None => {
                    let (meta, mut state) = blanked(info)?;
                    let file = target.snapshots().create(id, info.log_id, meta);
                    let mut file = file.map_err(io::Error::other)?;
                    io::copy(&mut state, &mut file)?;
                    file.finish()
                }
            };
            previous = Some(written.map_err(io::Error::other)?);
            (self.progress)(info.size_bytes);
        }
        let [original, rewritten] = machines.map(|it| it.view().state_hash());
        match (original, old.last(), purged) == (rewritten, new.last(), new.last_purged()) {
            true => Ok(next_index(&present).saturating_sub(1)),
            false => Err(CompactError::Differs(id, end)),
        }
    }

    /// Copies the entries of `range`, and blanks those that `present` has applied.
    fn copy_entries(
        &self,
        [old, new]: [&PartitionLog; 2],
        mut range: Range<u64>,
        present: &View,
        [original, rewritten]: &mut [Machine; 2],
    ) -> Result<(), CompactError> {
        let (base_end, applied_end) = (next_index(original.view()), next_index(present));
        while !range.is_empty() {
            let chunk = range.start..range.end.min(range.start + limits::COMPACT_ENTRIES_MAX);
            let mut entries = read(old.read_history(chunk, limits::LOG_READ_BYTES_MAX))?;
            (self.progress)(entries.iter().map(|it| it.payload.len() as u64).sum());
            for entry in entries.iter_mut().filter(|it| it.id.index < applied_end) {
                let index = entry.id.index;
                let record = if index < base_end {
                    let stored = read(old.record(index))?.unwrap_or_default();
                    blank(entry, &stored, present)?;
                    let rest =
                        without_changes(&stored).map_err(|it| CompactError::Decode(index, it))?;
                    stored.slice_ref(rest)
                } else {
                    let record = apply_stored(original, entry)?;
                    blank(entry, &record, present)?;
                    let record = apply_stored(rewritten, entry)?;
                    if original.view().digest() != rewritten.view().digest() {
                        return Err(CompactError::Differs(old.id(), index));
                    }
                    record
                };
                (new.put_records(vec![(index, record)])).map_err(io::Error::other)?;
            }
            // The disk writes one chunk while the next is applied.
            (new.wait_durable(range.start.saturating_sub(1))).map_err(io::Error::other)?;
            range.start += entries.len() as u64;
            new.append(entries, Box::new(drop));
        }
        Ok((new.wait_durable(range.end.saturating_sub(1))).map_err(io::Error::other)?)
    }
}

fn blank(entry: &mut LogEntry, record: &Bytes, present: &View) -> Result<(), CompactError> {
    if present.may_blank(&entry.payload) {
        let blanked = present.blank_entry(&entry.payload, record);
        let blanked = blanked.map_err(|error| CompactError::Decode(entry.id.index, error))?;
        entry.payload = blanked.unwrap_or(entry.payload.clone());
    }
    Ok(())
}
