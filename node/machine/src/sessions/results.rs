//! Results of applied batches, stored for retries.

use imbl::Vector;

use super::Admission;
use crate::Refusal;
use crate::outcome::StoredOutcome;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StoredResult {
    /// A hash of the batch, to distinguish a retry from another batch with the same
    /// sequence.
    pub(crate) payload_hash: u64,
    pub(crate) log_index: u64,
    pub(crate) time_ms: u64,
    pub(crate) kept: StoredOutcome,
}

impl StoredResult {
    /// Decides on a batch that claims to repeat this one. Other content is refused as `mismatch`.
    pub(super) fn for_retry(&self, payload_hash: u64, mismatch: Refusal) -> Admission {
        match self.kept {
            _ if self.payload_hash != payload_hash => Admission::Refused(mismatch),
            StoredOutcome::Dropped => Admission::DuplicateDropped(Some(self.log_index)),
            _ => Admission::Duplicate(self.clone()),
        }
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
/// Results are numbered from 1 without gaps. Each result links by number to the previous result
/// of its session, so a session stores only the head of that chain.
#[derive(Debug, Clone)]
pub(crate) struct ResultQueue {
    queue: Vector<Queued>,
    /// The number of the first result in the queue.
    first: u64,
    bytes: u64,
}

/// The overhead charged to the budget for each result, in bytes, on top of its encoded size. It
/// is fixed by the log version rather than measured in memory, because all replicas must drop
/// the same results.
pub(crate) const RESULT_BYTES: u64 = 72;

impl Default for ResultQueue {
    fn default() -> Self {
        Self {
            queue: Vector::new(),
            first: 1,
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
    pub(crate) fn starting_at(first: u64) -> Self {
        Self {
            first,
            ..Self::default()
        }
    }

    /// Adds a result and returns its number.
    pub(crate) fn push(&mut self, queued: Queued) -> u64 {
        self.bytes += queued.bytes();
        self.queue.push_back(queued);
        self.first + self.queue.len() as u64 - 1
    }

    /// Drops the oldest result if the budget is exceeded, and returns its number and the
    /// result.
    pub(crate) fn pop_beyond(&mut self, budget_bytes: u64) -> Option<(u64, Queued)> {
        if self.bytes <= budget_bytes {
            return None;
        }
        let queued = self.queue.pop_front()?;
        self.bytes -= queued.bytes();
        self.first += 1;
        Some((self.first - 1, queued))
    }

    pub(crate) fn get(&self, number: u64) -> Option<&Queued> {
        self.queue.get(self.position(number)?)
    }

    pub(crate) fn set_slot(&mut self, number: u64, slot: u32) {
        if let Some(position) = self.position(number)
            && let Some(queued) = self.queue.get_mut(position)
        {
            queued.slot = slot;
        }
    }

    fn position(&self, number: u64) -> Option<usize> {
        usize::try_from(number.checked_sub(self.first)?).ok()
    }

    pub(crate) fn first(&self) -> u64 {
        self.first
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = &Queued> {
        self.queue.iter()
    }
}
