//! Derived records: the results of applying entries, kept beside the log and derived again
//! if they are lost.

use super::PartitionLog;
use crate::error::{FatalError, ReadError};
use crate::index::IndexError;
use crate::limits::RECORD_BYTES_MAX;
use bytes::Bytes;
use std::ops::Range;

impl PartitionLog {
    /// Saves one derived record for each applied entry. The log indexes must be consecutive and
    /// ascending. A record may be empty. The record of a released entry is not kept.
    ///
    /// The records are readable at once and durable after [`Self::sync_records`]; they
    /// overwrite existing ones. Blocks only while more than
    /// [`crate::Options::unindexed_bytes`] bytes are queued for the index.
    ///
    /// # Errors
    /// Only when the storage has failed or was closed.
    pub fn put_records(&self, records: Vec<(u64, Bytes)>) -> Result<(), ReadError> {
        self.pipeline().check_open()?;
        debug_assert!(
            records.windows(2).all(|pair| pair[0].0 + 1 == pair[1].0),
            "consecutive indexes"
        );
        assert!(
            records
                .iter()
                .all(|(_, record)| record.len() <= RECORD_BYTES_MAX),
            "whoever derives records keeps them below {RECORD_BYTES_MAX} bytes"
        );
        self.pipeline()
            .indexer
            .queue
            .push_records(self.partition.id, &records);
        let mut live = self.partition.live.write();
        // Retention may have released an entry since the caller read it.
        let kept_start = live.state.kept_start();
        for (index, _) in records.iter().filter(|(index, _)| *index >= kept_start) {
            live.claims.insert(*index..index + 1);
        }
        drop(live);
        self.pipeline().wake();
        Ok(())
    }

    /// The record of one entry; `None` when none is kept.
    pub fn record(&self, index: u64) -> Result<Option<Bytes>, ReadError> {
        let found = self.records(index..index + 1, usize::MAX)?;
        Ok(found.into_iter().next().map(|(_, record)| record))
    }

    /// Reads consecutive records from the start of `range`. Stops at the end of the range, at
    /// the first record that is not kept, or once `max_bytes` is reached. The byte limit never
    /// excludes the first record.
    pub fn records(
        &self,
        range: Range<u64>,
        max_bytes: usize,
    ) -> Result<Vec<(u64, Bytes)>, ReadError> {
        let index = self.pipeline().open_index()?;
        let claims = self.partition.live.read().claims.clone();
        let Some(claimed) = claims.get(&range.start) else {
            return Ok(Vec::new());
        };
        let range = range.start..range.end.min(claimed.end);
        let mut found = Vec::new();
        let mut bytes = 0;
        let mut at = range.start;
        while at < range.end && (bytes < max_bytes || found.is_empty()) {
            let pending = self
                .pipeline()
                .indexer
                .queue
                .pending_records(self.partition.id, at..range.end);
            let disk_end = pending.first().map_or(range.end, |(index, _)| *index);
            if at < disk_end {
                let read = index.records(
                    self.partition.id,
                    at..disk_end,
                    max_bytes.saturating_sub(bytes),
                );
                // Records that were released meanwhile can be half removed, which is no damage.
                if !self.partition.live.read().claims.contains(&at) {
                    return Ok(found);
                }
                let read = read.map_err(|fault| self.pipeline().fail_index(fault))?;
                if read.is_empty() {
                    let fault = format!(
                        "the record of entry {at} of partition {} is missing",
                        self.partition.id
                    );
                    return Err(self.pipeline().fail_index(IndexError::Damage(fault)).into());
                }
                for (index, record) in read {
                    at += 1;
                    bytes += record.len();
                    found.push((index, record));
                }
                continue;
            }
            for (index, record) in pending {
                if index != at || (bytes >= max_bytes && !found.is_empty()) {
                    break;
                }
                at += 1;
                bytes += record.len();
                found.push((index, record));
            }
        }
        Ok(found)
    }

    /// Makes all records from earlier calls of [`Self::put_records`] durable. Blocks.
    pub fn sync_records(&self) -> Result<(), FatalError> {
        self.pipeline().sync_index()
    }

    /// The parts of `range` without records. A replay has to derive these records before
    /// they can be read.
    pub fn missing_records(&self, range: Range<u64>) -> Vec<Range<u64>> {
        self.partition.live.read().claims.gaps(&range).collect()
    }
}
