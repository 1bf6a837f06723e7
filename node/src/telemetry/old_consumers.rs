//! The readers, subscribers and workers that have not announced that they know pools. They would
//! miss a pool's events without any error, so an operator has to be told of them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::limits;

/// A node's record of such clients. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct OldConsumers(Arc<Mutex<BTreeMap<String, Seen>>>);

#[derive(Debug)]
struct Seen {
    /// Cloned by each open stream.
    streams: OldConsumer,
    last_open: Instant,
}

/// The mark of one open stream.
pub(crate) type OldConsumer = Arc<()>;

impl OldConsumers {
    /// Lists a client under `description` until the result is dropped. When the record is full, the
    /// stream counts as one of "further clients".
    pub(crate) fn note_stream(&self, mut description: String) -> OldConsumer {
        let mut known = self.0.lock();
        if known.len() >= limits::OLD_CONSUMERS_LISTED_MAX && !known.contains_key(&description) {
            "further clients".clone_into(&mut description);
        }
        let last_open = Instant::now();
        let streams = OldConsumer::default();
        let seen = known
            .entry(description)
            .or_insert(Seen { streams, last_open });
        seen.last_open = last_open;
        seen.streams.clone()
    }

    /// Returns the clients with an open stream, and those seen with one within `time`.
    pub(crate) fn list(&self, time: Duration) -> Vec<String> {
        let (mut known, mut listed) = (self.0.lock(), Vec::new());
        known.retain(|description, seen| {
            let is_open = Arc::strong_count(&seen.streams) > 1;
            if is_open {
                seen.last_open = Instant::now();
            }
            if is_open || seen.last_open.elapsed() < time {
                listed.push(description.clone());
            }
            seen.last_open.elapsed() < limits::OLD_CONSUMERS_REMEMBERED
        });
        listed
    }
}
