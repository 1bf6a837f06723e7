//! A chunk of an [index](super::player_index): copies of the events of consecutive entries. An index
//! frees memory by dropping whole chunks.

use std::collections::HashMap;

use huntlog_machine::committed::CommittedEvent;
use parking_lot::Mutex;
use tokio::time::Instant;

/// About the memory of an empty chunk or bucket, with its place in a map.
const ITEM_BYTES: usize = 96;

/// A group of players, whose events are listed together.
pub(super) type Bucket = u64;

pub(super) struct Chunk {
    /// The log index after the last entry.
    pub(super) end_index: u64,
    pub(super) last_used: Mutex<Instant>,
    copies: Vec<u8>,
    /// The starts of each bucket's events in `copies`, in the order of the log.
    starts: HashMap<Bucket, Vec<u32>>,
    starts_bytes: usize,
}

impl Chunk {
    pub(super) fn new() -> Self {
        Self {
            end_index: 0,
            last_used: Mutex::new(Instant::now()),
            copies: Vec::new(),
            starts: HashMap::new(),
            starts_bytes: 0,
        }
    }

    pub(super) fn size_bytes(&self) -> usize {
        (2 + self.starts.len()) * ITEM_BYTES + self.copies.capacity() + self.starts_bytes
    }

    pub(super) fn push(&mut self, bucket: Bucket, copy: &[u8]) {
        let starts = self.starts.entry(bucket).or_default();
        let capacity = starts.capacity();
        starts.push(self.copies.len().try_into().expect("a chunk has a few MiB"));
        self.starts_bytes += (starts.capacity() - capacity) * size_of::<u32>();
        if self.copies.spare_capacity_mut().len() < copy.len() {
            // Doubling would leave up to half of the budget unused.
            self.copies
                .reserve_exact(copy.len() + self.copies.len() / 8);
        }
        self.copies.extend_from_slice(copy);
    }

    /// Returns the events of `bucket` from an offset on, each with its log index.
    pub(super) fn events(
        &self,
        bucket: Bucket,
        from_offset: u64,
    ) -> impl Iterator<Item = (u64, CommittedEvent<'_>)> {
        let decode = |start: &u32| {
            CommittedEvent::of_copy(&self.copies[*start as usize..]).expect("it was copied here")
        };
        let starts = self.starts.get(&bucket).map_or(&[][..], Vec::as_slice);
        let first = starts.partition_point(|start| decode(start).1.offset < from_offset);
        starts[first..].iter().map(decode)
    }
}
