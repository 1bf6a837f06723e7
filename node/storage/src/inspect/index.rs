//! The comparison of the index with the segments. sled changes its files even when it only
//! reads, so a copy is opened.

use super::report::{Finding, IndexInspection, RecordsInspection, Severity};
use crate::error::OpenError;
use crate::index::keys::claims;
use crate::index::{DIR, Index, IndexError, KeyValue, Location, REBUILD, SledStore};
use crate::recovery::{Context, ReplayError, Survey, frames};
use crate::segment::{Frame, FrameKind, Position};
use crate::segment_files::{EntryError, SegmentFiles};
use crate::state::PartitionState;
use huntlog_ids::PartitionId;
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;

/// Bytes of entries or records that are compared at a time.
const STEP_BYTES: usize = 4 << 20;
const CACHE_BYTES: u64 = 16 << 20;
const REBUILT: &str = "nothing: the node rebuilds the index and the apply records from the segments, when it starts or when a lookup hits the damage";

/// Describes the index without opening it.
pub(super) fn look_at(dir: &Path) -> io::Result<IndexInspection> {
    let index = dir.join(DIR);
    Ok(IndexInspection {
        present: index.is_dir(),
        size_bytes: if index.is_dir() { size_of(&index)? } else { 0 },
        rebuild_marked: dir.join(REBUILD).exists(),
        ..IndexInspection::default()
    })
}

fn size_of(dir: &Path) -> io::Result<u64> {
    let mut bytes = 0;
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        bytes += match entry.file_type()?.is_dir() {
            true => size_of(&entry.path())?,
            false => entry.metadata()?.len(),
        };
    }
    Ok(bytes)
}

pub(crate) fn copy(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}

/// Compares a copy of the index in `dir` with the log.
pub(super) fn compare(
    context: &Context<'_>,
    dir: &Path,
    found: &Survey,
    inspection: &mut IndexInspection,
    findings: &mut Vec<Finding>,
    read: &mut dyn FnMut(u64),
) {
    let path = dir.join(DIR);
    let mut say = |severity, what: String, what_to_do: &str| {
        findings.push(Finding {
            severity,
            file: path.display().to_string(),
            position: None,
            what,
            what_to_do: what_to_do.to_owned(),
        });
    };
    let copied = tempfile::Builder::new()
        .prefix("huntlog-inspect-")
        .tempdir()
        .and_then(|scratch| copy(&path, scratch.path()).map(|()| scratch));
    let scratch = match copied {
        Ok(scratch) => scratch,
        Err(error) => {
            return say(
                Severity::Note,
                format!(
                    "the index was not checked, since it could not be copied to a temporary directory: {error}"
                ),
                "make room for a copy in the directory that TMPDIR names, and inspect again",
            );
        }
    };
    let index = match SledStore::open(scratch.path(), CACHE_BYTES) {
        Ok(store) => Index::new(Arc::new(store) as Arc<dyn KeyValue>),
        Err(fault) => return say(Severity::Repaired, fault.reason(), REBUILT),
    };
    let mut comparison = Comparison {
        context,
        segments: SegmentFiles::new(context.files.clone(), context.salt),
        index,
        found,
        read,
    };
    match comparison.compare(inspection) {
        Err(ReplayError::Index(fault)) => say(Severity::Repaired, fault.reason(), REBUILT),
        Ok(true) => say(
            Severity::Note,
            "the index is behind the log, as after a crash".to_owned(),
            "nothing: the next start brings it up to date",
        ),
        // An unreadable log already has a finding.
        Ok(false) | Err(ReplayError::Log(_)) => {}
    }
}

struct Comparison<'a> {
    context: &'a Context<'a>,
    segments: SegmentFiles,
    index: Index,
    found: &'a Survey,
    read: &'a mut dyn FnMut(u64),
}

impl Comparison<'_> {
    /// Compares the index with the log; returns whether the index is behind.
    fn compare(&mut self, inspection: &mut IndexInspection) -> Result<bool, ReplayError> {
        let cursor = self.index.cursor()?;
        inspection.cursor = cursor;
        if cursor.is_none() && !self.found.closed.is_empty() {
            return Err(IndexError::Damage("it is empty, and the log is not".to_owned()).into());
        }
        let cursor = cursor.unwrap_or_default();
        for segment in &self.found.closed {
            // The segment at the cursor is only partly indexed, and later segments are not
            // indexed at all.
            if segment.number < cursor.segment {
                let indexed = self.index.segment_entries(segment.number)?;
                let entries = segment.footer.entries();
                if indexed != entries {
                    let reason = format!(
                        "it has {indexed} of the {entries} entries in segment {}",
                        segment.number
                    );
                    return Err(IndexError::Damage(reason).into());
                }
            }
        }
        let touched = self.touched_after(cursor)?;
        let mut entries = 0;
        for (partition, state) in &self.found.full {
            let known = touched.get(partition).copied().unwrap_or(u64::MAX);
            entries += self.entries(*partition, state, known)?;
            inspection.records.push(self.records(*partition, state)?);
        }
        inspection.entries = Some(entries);
        Ok(!touched.is_empty())
    }

    /// Scans the frames that are not indexed yet, and returns the lowest log index that they
    /// change in each partition.
    fn touched_after(&self, cursor: Position) -> Result<BTreeMap<PartitionId, u64>, OpenError> {
        let mut touched = BTreeMap::new();
        let mut touch = |frame: &Frame| {
            let first = match &frame.kind {
                FrameKind::Entry { id, .. } => id.index,
                FrameKind::Truncate { after } => after.map_or(0, |after| after.index + 1),
                FrameKind::Purge { committed_end, .. } => *committed_end,
                _ => return,
            };
            touched
                .entry(frame.partition)
                .and_modify(|lowest: &mut u64| *lowest = first.min(*lowest))
                .or_insert(first);
        };
        for segment in &self.found.closed {
            let end = Position::new(segment.number, segment.end);
            if end > cursor {
                let mut visit = |batch_end: Position, _, frame: &Frame| {
                    if batch_end > cursor {
                        touch(frame);
                    }
                };
                frames(self.context, segment.number, Some(segment.end), &mut visit)?;
            }
        }
        self.found.above.iter().for_each(touch);
        Ok(touched)
    }

    /// Looks up and reads every kept entry below `known`; returns their number.
    fn entries(
        &mut self,
        partition: PartitionId,
        state: &PartitionState,
        known: u64,
    ) -> Result<u64, IndexError> {
        let mut entries = 0;
        for range in &state.history {
            let end = range.end.min(known);
            let mut at = range.start;
            while at < end {
                let places = self.index.locate(partition, at..end, STEP_BYTES)?;
                if places.is_empty() {
                    let reason = format!("entry {at} of partition {partition} is missing");
                    return Err(IndexError::Damage(reason));
                }
                self.follow(partition, state, &places)?;
                at += places.len() as u64;
                entries += places.len() as u64;
            }
        }
        Ok(entries)
    }

    /// Reads the entries at these locations, and verifies that they have the expected ids.
    fn follow(
        &mut self,
        partition: PartitionId,
        state: &PartitionState,
        places: &[(u64, Location)],
    ) -> Result<(), IndexError> {
        let read = match self.segments.read(partition, places) {
            Ok(read) => read,
            Err(EntryError::Index(fault)) => return Err(fault),
            // The damaged frame already has a finding. Halve the range, to check the frames
            // around it.
            Err(EntryError::Segment(_)) if places.len() > 1 => {
                let (left, right) = places.split_at(places.len() / 2);
                self.follow(partition, state, left)?;
                return self.follow(partition, state, right);
            }
            Err(EntryError::Segment(_)) => return Ok(()),
        };
        let bytes = read.iter().map(|entry| entry.payload.len() as u64).sum();
        (self.read)(bytes);
        let stale = read
            .iter()
            .find(|entry| state.id_at(entry.id.index).is_some_and(|id| id != entry.id));
        match stale {
            Some(stale) => Err(IndexError::Damage(format!(
                "it still has entry {} of partition {partition}, which was truncated",
                stale.id
            ))),
            None => Ok(()),
        }
    }

    /// Reads every record that the index claims to have.
    fn records(
        &self,
        partition: PartitionId,
        state: &PartitionState,
    ) -> Result<RecordsInspection, IndexError> {
        let mut claims = self.index.claims(partition)?;
        claims::remove(&mut claims, 0..state.kept_start());
        for range in claims.iter() {
            let mut at = range.start;
            while at < range.end {
                let found = self.index.records(partition, at..range.end, STEP_BYTES)?;
                if found.is_empty() {
                    return Err(IndexError::Damage(format!(
                        "the record of entry {at} of partition {partition} is missing"
                    )));
                }
                at += found.len() as u64;
            }
        }
        Ok(RecordsInspection {
            partition,
            records: claims.into_iter().collect(),
            committed: self.index.committed(partition)?,
        })
    }
}
