//! Reading entries: the newest from the tail in memory, older ones from the segments.

use super::PartitionLog;
use crate::entry::LogEntry;
use crate::error::ReadError;
use crate::index::IndexError;
use crate::segment::FRAME_HEADER_BYTES;
use crate::segment_files::EntryError;
use crate::state::PartitionState;
use std::ops::Range;

impl PartitionLog {
    /// The live entries of `range`, if all of them are in memory; never waits for the disk.
    pub fn read_cached(&self, range: Range<u64>) -> Option<Vec<LogEntry>> {
        let live = self.partition.live.read();
        let bounds = live.state.live();
        if range.start < bounds.start {
            return None;
        }
        let range = range.start..range.end.min(bounds.end);
        if range.is_empty() {
            return Some(Vec::new());
        }
        live.tail
            .first_key_value()
            .filter(|(first, _)| **first <= range.start)?;
        let entries: Vec<LogEntry> = live
            .tail
            .range(range.clone())
            .map(|(_, tail)| tail.entry.clone())
            .collect();
        (entries.len() as u64 == range.end - range.start).then_some(entries)
    }

    /// Reads live entries from the start of `range`. Stops at the end of the range or of the
    /// log, or at `max_bytes` of payload. The first entry is returned whatever its size. Blocks
    /// on the disk for entries that are not in memory.
    pub fn read(&self, range: Range<u64>, max_bytes: usize) -> Result<Vec<LogEntry>, ReadError> {
        self.read_within(range, max_bytes, |state, _| Some(state.live()))
    }

    /// Reads entries like [`Self::read`], but also purged ones that are kept as history.
    /// Stops at a gap in the history.
    pub fn read_history(
        &self,
        range: Range<u64>,
        max_bytes: usize,
    ) -> Result<Vec<LogEntry>, ReadError> {
        self.read_within(range, max_bytes, |state, start| {
            state
                .history
                .iter()
                .find(|range| range.contains(&start))
                .cloned()
        })
    }

    fn read_within(
        &self,
        range: Range<u64>,
        max_bytes: usize,
        bounds: impl Fn(&PartitionState, u64) -> Option<Range<u64>>,
    ) -> Result<Vec<LogEntry>, ReadError> {
        let mut entries: Vec<LogEntry> = Vec::new();
        let mut bytes = 0;
        let mut at = range.start;
        loop {
            self.pipeline().check_open()?;
            // Read from memory, until the range ends or the next entry is not there.
            let (from_disk, generation) = {
                let live = self.partition.live.read();
                let log_end = live.state.live().end;
                let end = range.end.min(log_end);
                if at >= end || (bytes >= max_bytes && !entries.is_empty()) {
                    return Ok(entries);
                }
                let Some(bounds) = bounds(&live.state, at).filter(|bounds| bounds.contains(&at))
                else {
                    if !entries.is_empty() {
                        return Ok(entries);
                    }
                    return Err(ReadError::NotKept {
                        partition: self.partition.id,
                        index: at,
                        kept: live.state.history.clone(),
                    });
                };
                let end = end.min(bounds.end);
                for (index, tail) in live.tail.range(at..end) {
                    let full = bytes + tail.entry.payload.len() > max_bytes && !entries.is_empty();
                    if *index != at {
                        break;
                    }
                    if full {
                        return Ok(entries);
                    }
                    bytes += tail.entry.payload.len();
                    entries.push(tail.entry.clone());
                    at += 1;
                }
                if at >= end {
                    continue;
                }
                let stop = live
                    .tail
                    .range(at..end)
                    .next()
                    .map_or(end, |(index, _)| *index);
                (at..stop, live.generation)
            };
            // Read from the disk without a lock. If entries are removed from the log
            // meanwhile, the result is discarded.
            match self.read_disk(
                from_disk,
                max_bytes.saturating_sub(bytes),
                entries.is_empty(),
            ) {
                Ok(read) if read.is_empty() => return Ok(entries),
                Ok(read) => {
                    let live = self.partition.live.read();
                    if live.generation != generation {
                        continue;
                    }
                    let wrong = read.iter().find(|entry| {
                        live.state
                            .id_at(entry.id.index)
                            .is_some_and(|id| id != entry.id)
                    });
                    if let Some(wrong) = wrong {
                        let reason =
                            format!("it still has entry {}, which was truncated", wrong.id);
                        drop(live);
                        return Err(self
                            .pipeline()
                            .fail_index(IndexError::Damage(reason))
                            .into());
                    }
                    at += read.len() as u64;
                    bytes += read.iter().map(|entry| entry.payload.len()).sum::<usize>();
                    entries.extend(read);
                }
                // A concurrent truncation or release explains the error, so retry.
                Err(_) if self.partition.live.read().generation != generation => {}
                Err(EntryError::Index(fault)) => {
                    return Err(self.pipeline().fail_index(fault).into());
                }
                Err(EntryError::Segment(error)) => return Err(error),
            }
        }
    }

    /// Returns the number and the size on disk of the first entries of `range`, up to about
    /// `max_bytes`. `None` if the index cannot be read. Blocks.
    pub fn measure(&self, range: Range<u64>, max_bytes: usize) -> Option<(u64, u64)> {
        let index = self.pipeline().open_index().ok()?;
        let places = index
            .locate(self.partition.id, range.clone(), max_bytes)
            .ok()?;
        if places.is_empty() {
            // The newest entries wait in memory until there are enough for a block.
            let live = self.partition.live.read();
            let waiting = range.map_while(|index| live.tail.get(&index));
            let sizes = waiting.map(|tail| (tail.entry.payload.len() + FRAME_HEADER_BYTES) as u64);
            return Some((sizes.clone().count() as u64, sizes.sum()));
        }
        let sizes = places
            .iter()
            .map(|(_, place)| u64::from(place.length) + FRAME_HEADER_BYTES as u64);
        Some((places.len() as u64, sizes.sum()))
    }

    /// Reads entries that are not in the tail, so they must be in the index. Stops at
    /// `max_bytes`. If `first` is set, returns at least one entry, however large it is.
    fn read_disk(
        &self,
        range: Range<u64>,
        max_bytes: usize,
        first: bool,
    ) -> Result<Vec<LogEntry>, EntryError> {
        let index = self.pipeline().open_index().map_err(EntryError::Segment)?;
        let mut places = index
            .locate(self.partition.id, range.clone(), max_bytes)
            .map_err(EntryError::Index)?;
        let Some((_, place)) = places.first() else {
            let reason = format!(
                "entry {} of partition {} is missing",
                range.start, self.partition.id
            );
            return Err(EntryError::Index(IndexError::Damage(reason)));
        };
        if !first && place.length as usize > max_bytes {
            return Ok(Vec::new());
        }
        // If the index lacks an entry, `places` stops before it. The caller's next iteration
        // then starts at that entry, and reports it as missing.
        places.truncate(usize::try_from(range.end - range.start).unwrap_or(usize::MAX));
        let segments = &self.pipeline().writer.segments;
        segments.read(self.partition.id, &places)
    }
}
