//! Results of applied batches, stored for retries.

use std::collections::VecDeque;
use std::sync::Arc;

use imbl::OrdMap;

use super::Admission;
use crate::outcome::StoredOutcome;
use crate::{EarlierBatch, Refusal};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StoredResult {
    /// A hash of the batch, to distinguish a retry from another batch with the same
    /// sequence or key.
    pub(crate) payload_hash: u64,
    pub(crate) log_index: u64,
    pub(crate) time_ms: u64,
    pub(crate) kept: StoredOutcome,
}

impl StoredResult {
    /// Returns the decision on a repeat of this batch.
    pub(crate) fn repeated(&self) -> Admission {
        match self.kept {
            StoredOutcome::Dropped => Admission::DuplicateDropped(Some(self.log_index)),
            _ => Admission::Duplicate(self.clone()),
        }
    }

    /// Returns the refusal of another batch under this one's key.
    pub(crate) fn key_reused(&self) -> Refusal {
        let first_offset = self.kept.first_offset();
        if first_offset.is_none() && !matches!(self.kept, StoredOutcome::Dropped) {
            return Refusal::KeyUsedUp;
        }
        Refusal::KeyReused(EarlierBatch {
            log_index: self.log_index,
            time_ms: self.time_ms,
            first_offset,
        })
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Queued {
    pub(crate) result: StoredResult,
    /// The number of the session's previous result; 0 for none.
    pub(crate) previous: u64,
    /// The session's slot when the result was added.
    pub(crate) slot: u32,
}

/// All sessions' results in log order, under one memory budget.
///
/// Results are numbered from 1. Each result links by number to the previous result
/// of its session, so a session stores only the head of that chain.
#[derive(Debug, Clone)]
pub(crate) struct ResultQueue {
    /// The chunks that are not empty, by their results' numbers divided by 64. A map of single
    /// results would take twice the memory.
    chunks: OrdMap<u64, Arc<Chunk>>,
    /// The number of the next result.
    next: u64,
    bytes: u64,
}

/// The results that are left of 64 consecutive numbers.
#[derive(Debug, Clone, Default)]
struct Chunk {
    /// One bit for each number.
    present: u64,
    results: VecDeque<Queued>,
}

impl Chunk {
    fn position(&self, number: u64) -> Option<usize> {
        let bit = 1 << (number % 64);
        (self.present & bit != 0).then(|| (self.present & (bit - 1)).count_ones() as usize)
    }
}

/// The overhead charged to the budget for each result, in bytes, on top of its encoded size. It
/// is fixed by the log version rather than measured in memory, because all replicas must drop
/// the same results.
pub(crate) const RESULT_BYTES: u64 = 72;

impl Default for ResultQueue {
    fn default() -> Self {
        Self {
            chunks: OrdMap::new(),
            next: 1,
            bytes: 0,
        }
    }
}

impl StoredOutcome {
    /// Returns the length of the encoded outcomes, which are on the heap; 0 if there are
    /// none.
    pub(crate) fn encoded_len(&self) -> usize {
        match self {
            Self::Outcomes(encoded) => encoded.len(),
            Self::Dropped
            | Self::Plain { .. }
            | Self::RevisionMismatch { .. }
            | Self::AckStale { .. }
            | Self::Rejected(_)
            | Self::NotHere { .. } => 0,
        }
    }
}

impl Queued {
    fn bytes(&self) -> u64 {
        RESULT_BYTES + self.result.kept.encoded_len() as u64
    }
}

impl ResultQueue {
    /// Leaves out the numbers below `number`. Returns `false` if that number is used already.
    pub(crate) fn skip_to(&mut self, number: u64) -> bool {
        self.next = self.next.max(number);
        self.next == number
    }

    /// Adds a result, under [`Self::next_number`].
    pub(crate) fn push(&mut self, queued: Queued) {
        let number = self.next;
        self.next += 1;
        self.bytes += queued.bytes();
        let chunk = Arc::make_mut(match self.chunks.get_mut(&(number / 64)) {
            Some(chunk) => chunk,
            None => self.chunks.entry(number / 64).or_default(),
        });
        chunk.present |= 1 << (number % 64);
        chunk.results.push_back(queued);
    }

    pub(crate) fn remove(&mut self, number: u64) -> Option<Queued> {
        let chunk = Arc::make_mut(self.chunks.get_mut(&(number / 64))?);
        let queued = chunk.results.remove(chunk.position(number)?)?;
        chunk.present &= !(1 << (number % 64));
        if chunk.results.is_empty() {
            self.chunks.remove(&(number / 64));
        } else if chunk.results.len() <= chunk.results.capacity() / 4 {
            chunk.results.shrink_to_fit();
        }
        self.bytes -= queued.bytes();
        Some(queued)
    }

    /// Drops the oldest result if the budget is exceeded, and returns its number and the
    /// result.
    pub(crate) fn pop_beyond(&mut self, budget_bytes: u64) -> Option<(u64, Queued)> {
        if self.bytes <= budget_bytes {
            return None;
        }
        let number = self.first();
        Some((number, self.remove(number)?))
    }

    pub(crate) fn get(&self, number: u64) -> Option<&Queued> {
        let chunk = self.chunks.get(&(number / 64))?;
        chunk.results.get(chunk.position(number)?)
    }

    pub(crate) fn get_mut(&mut self, number: u64) -> Option<&mut Queued> {
        let chunk = Arc::make_mut(self.chunks.get_mut(&(number / 64))?);
        chunk.results.get_mut(chunk.position(number)?)
    }

    /// Returns the number of the oldest result, or of the next one if there is none.
    pub(crate) fn first(&self) -> u64 {
        let oldest = self.chunks.get_min();
        oldest.map_or(self.next, |(at, chunk)| {
            at * 64 + u64::from(chunk.present.trailing_zeros())
        })
    }

    pub(crate) fn next_number(&self) -> u64 {
        self.next
    }

    /// Returns the results with their numbers, oldest first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, &Queued)> {
        self.chunks.iter().flat_map(|(at, chunk)| {
            let numbers =
                (at * 64..(at + 1) * 64).filter(|number| chunk.position(*number).is_some());
            numbers.zip(&chunk.results)
        })
    }
}
