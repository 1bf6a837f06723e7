//! Counts of the nodes' work and memory, which the macro `measured!` reports for the simulation's checks.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// The entries that readers of players' events have scanned, because no index or feed covered them.
/// Readers of custom events do not count, since the eraser's group is one until the world ends.
pub static ENTRIES_SCANNED: Meter = Meter::new();
/// The pages that wait for one stream's client.
pub static PAGES_QUEUED: Meter = Meter::new();
/// The matches that one feed lists.
pub static FEED_PLACES: Meter = Meter::new();
/// The times that a follower near its limit has taken only a part of a leader's message.
pub static MESSAGES_SPLIT: Meter = Meter::new();

/// The sum and the largest of the amounts that this process has recorded.
pub struct Meter {
    total: AtomicUsize,
    peak: AtomicUsize,
}

impl Meter {
    const fn new() -> Self {
        Self {
            total: AtomicUsize::new(0),
            peak: AtomicUsize::new(0),
        }
    }

    pub fn record(&self, amount: usize) {
        self.total.fetch_add(amount, Relaxed);
        self.peak.fetch_max(amount, Relaxed);
    }

    pub fn total(&self) -> usize {
        self.total.load(Relaxed)
    }

    pub fn peak(&self) -> usize {
        self.peak.load(Relaxed)
    }
}
