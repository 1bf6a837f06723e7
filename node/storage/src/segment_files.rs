//! Reading entries from segments. Recently used files stay open; every read verifies its
//! frames.

use crate::entry::LogEntry;
use crate::error::ReadError;
use crate::files::{File, Files, read_up_to};
use crate::index::{IndexError, Location};
use crate::limits::READ_AHEAD_BYTES;
use crate::segment::{
    DIR, FRAME_HEADER_BYTES, Frame, FrameKind, Next, Seed, SegmentReader, decode_frame, file_name,
};
use bytes::Bytes;
use huntlog_ids::{LogId, PartitionId};
use parking_lot::Mutex;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// Largest gap between frames that are still read in one go.
const GAP_BYTES_MAX: u64 = 4096;

/// The reason an entry could not be read at the location that the index has for it.
#[derive(Debug)]
pub(crate) enum EntryError {
    /// The segment is damaged, or could not be read.
    Segment(ReadError),
    /// The segment is not damaged, so the index is wrong.
    Index(IndexError),
}

pub(crate) struct SegmentFiles {
    files: Arc<dyn Files>,
    salt: [u8; 16],
    /// Open files by segment number, the most recently used first.
    open: Mutex<VecDeque<(u64, Arc<dyn File>)>>,
    /// Messages about damaged segments, by number. Each is logged once, however often the
    /// segment is read.
    damaged: Mutex<BTreeMap<u64, String>>,
}

impl SegmentFiles {
    pub(crate) fn new(files: Arc<dyn Files>, salt: [u8; 16]) -> Self {
        Self {
            files,
            salt,
            open: Mutex::new(VecDeque::new()),
            damaged: Mutex::default(),
        }
    }

    fn file(&self, segment: u64) -> std::io::Result<Arc<dyn File>> {
        let mut open = self.open.lock();
        if let Some(at) = open.iter().position(|(number, _)| *number == segment)
            && let Some(found) = open.remove(at)
        {
            open.push_front(found.clone());
            return Ok(found.1);
        }
        let file = self.files.open(&file_name(segment))?;
        open.push_front((segment, file.clone()));
        crossed!(OPEN_SEGMENTS_MAX if open.len() > threshold!(OPEN_SEGMENTS_MAX));
        open.truncate(threshold!(OPEN_SEGMENTS_MAX));
        Ok(file)
    }

    /// Closes and removes the file of a segment that is no longer needed, if it still
    /// exists; the caller syncs the directory.
    pub(crate) fn remove(&self, segment: u64) -> std::io::Result<()> {
        {
            // The lock keeps readers from reopening the file after it is closed and before it
            // is removed.
            let mut open = self.open.lock();
            open.retain(|(number, _)| *number != segment);
            match self.files.remove_gradually(&file_name(segment)) {
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                removed => removed?,
            }
        }
        self.damaged.lock().remove(&segment);
        Ok(())
    }

    pub(crate) fn sync_removed(&self) -> std::io::Result<()> {
        self.files.sync_dir(DIR)
    }

    pub(crate) fn seed(&self, segment: u64) -> Seed {
        Seed::new(&self.salt, segment)
    }

    /// The messages about damaged segments, by number.
    pub(crate) fn damaged(&self) -> BTreeMap<u64, String> {
        self.damaged.lock().clone()
    }

    /// Records damage to a segment. Only the first damage in each segment is logged.
    pub(crate) fn found_damaged(&self, segment: u64, found: String) {
        if let Entry::Vacant(vacant) = self.damaged.lock().entry(segment) {
            tracing::error!(
                error = found,
                "a segment is damaged; its entries can be read only from other nodes"
            );
            vacant.insert(found);
        }
    }

    /// Reads the entries at these places, which are consecutive entries of one partition.
    pub(crate) fn read(
        &self,
        partition: PartitionId,
        places: &[(u64, Location)],
    ) -> Result<Vec<LogEntry>, EntryError> {
        let mut entries = Vec::with_capacity(places.len());
        let mut rest = places;
        while let Some((_, first)) = rest.first() {
            let start = first.position.offset;
            let mut end = end_of(first);
            let mut count = 1;
            for (_, next) in &rest[1..] {
                let near = next.position.segment == first.position.segment
                    && (end..=end + GAP_BYTES_MAX).contains(&next.position.offset);
                if !near || end_of(next) - start > READ_AHEAD_BYTES as u64 {
                    break;
                }
                end = end_of(next);
                count += 1;
            }
            let (group, after) = rest.split_at(count);
            self.read_group(partition, group, start..end, &mut entries)?;
            rest = after;
        }
        Ok(entries)
    }

    fn read_group(
        &self,
        partition: PartitionId,
        group: &[(u64, Location)],
        span: std::ops::Range<u64>,
        entries: &mut Vec<LogEntry>,
    ) -> Result<(), EntryError> {
        let segment = group[0].1.position.segment;
        let file = match self.file(segment) {
            Ok(file) => file,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                let reason = format!("it names segment {segment}, which is not there");
                return Err(EntryError::Index(IndexError::Damage(reason)));
            }
            Err(error) => return Err(self.io(segment, error)),
        };
        let length = usize::try_from(span.end - span.start).unwrap_or(usize::MAX);
        let bytes = Bytes::from(
            read_up_to(&*file, span.start, length).map_err(|error| self.io(segment, error))?,
        );
        let seed = self.seed(segment);
        // A slice keeps the whole buffer alive, so copy the frames if the buffer is mostly
        // other data, such as other partitions' entries.
        let own_bytes = group
            .iter()
            .map(|(_, place)| FRAME_HEADER_BYTES + place.length as usize);
        let is_sparse = 2 * own_bytes.sum::<usize>() < length;
        for (index, location) in group {
            let from = usize::try_from(location.position.offset - span.start).unwrap_or(usize::MAX);
            let to = from + FRAME_HEADER_BYTES + location.length as usize;
            let decoded = match bytes.get(from..to) {
                Some(frame) if is_sparse => decode_frame(&Bytes::copy_from_slice(frame), seed),
                Some(_) => decode_frame(&bytes.slice(from..to), seed),
                None => Err("the file ends before the frame"),
            };
            let id = LogId {
                term: location.term,
                node_id: location.node_id,
                index: *index,
            };
            match decoded {
                Ok((
                    Frame {
                        partition: found,
                        kind:
                            FrameKind::Entry {
                                id: found_id,
                                payload,
                            },
                    },
                    _,
                )) if found == partition && found_id == id => {
                    entries.push(LogEntry { id, payload });
                }
                Ok(_) => {
                    let reason = format!(
                        "{} does not hold entry {id} of partition {partition}",
                        location.position
                    );
                    return Err(EntryError::Index(IndexError::Damage(reason)));
                }
                Err(reason) => return Err(self.blame(partition, id, location, reason)),
            }
        }
        Ok(())
    }

    /// Finds out why the frame at a location is not valid: either the segment is damaged,
    /// or the index has a location where no frame starts.
    fn blame(
        &self,
        partition: PartitionId,
        id: LogId,
        location: &Location,
        reason: &str,
    ) -> EntryError {
        let segment = location.position.segment;
        let wrong_place = || {
            let reason = format!(
                "no frame starts at {}, where it has entry {id}",
                location.position
            );
            EntryError::Index(IndexError::Damage(reason))
        };
        let reader = self
            .file(segment)
            .and_then(|file| SegmentReader::new(file, self.seed(segment), segment));
        let mut reader = match reader {
            Ok(reader) => reader,
            Err(error) => return self.io(segment, error),
        };
        loop {
            match reader.next_batch() {
                Ok(Next::Batch(batch)) => {
                    if batch.fault.is_some() {
                        break;
                    }
                    if batch.header.end().offset > location.position.offset {
                        return wrong_place();
                    }
                }
                Ok(Next::Stop { blank: true, .. }) => return wrong_place(),
                Ok(Next::Stop { .. }) => break,
                Err(error) => return self.io(segment, error),
            }
        }
        let error = ReadError::Damaged {
            file: self.files.path(&file_name(segment)).display().to_string(),
            position: location.position.offset,
            what: format!("{reason}; entry {id} of partition {partition} cannot be read"),
        };
        self.found_damaged(segment, error.to_string());
        EntryError::Segment(error)
    }

    fn io(&self, segment: u64, error: std::io::Error) -> EntryError {
        EntryError::Segment(ReadError::Io {
            file: self.files.path(&file_name(segment)).display().to_string(),
            source: Arc::new(error),
        })
    }
}

fn end_of(location: &Location) -> u64 {
    location.position.offset + FRAME_HEADER_BYTES as u64 + u64::from(location.length)
}
