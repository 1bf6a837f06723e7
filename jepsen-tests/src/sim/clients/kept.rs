//! Reads everything that is retained, from the first offset on, and checks that there is no gap and
//! that every event is in its hunt's partition.

use std::time::Duration;

use huntlog_client::proto::ReadRequest;
use huntlog_client::{CallError, Client};

use super::{Shared, earliest_kept};
use crate::sim::invariants::OneHome;

/// The offsets that a reader finds in a node's log.
#[derive(Debug, Default, PartialEq, Eq)]
struct Found {
    first: u64,
    /// The exclusive end of the contiguous offsets that start at `first`.
    end: u64,
    misplaced: Option<u64>,
}

impl Found {
    fn from(first: u64) -> Self {
        Self {
            first,
            end: first,
            misplaced: None,
        }
    }

    fn note_offset(&mut self, offset: u64) {
        if self.misplaced.is_none() && offset == self.end {
            self.end += 1;
        } else {
            self.misplaced.get_or_insert(offset);
        }
    }

    /// Checks the offsets, given that the log ends at `end`.
    fn judge(&self, end: u64) -> Result<(), String> {
        let Self { first, .. } = self;
        match self.misplaced {
            Some(offset) => Err(format!(
                "I5: read from offset {first} on there is {offset} in the place of {}",
                self.end
            )),
            None if self.end < end => Err(format!(
                "I2: read from the first kept offset {first} on there is nothing from {} to {end}",
                self.end
            )),
            None => Ok(()),
        }
    }
}

/// Reads the log through `client` from its first retained offset to its end, and checks
/// it. Retries until the read succeeds.
pub(super) async fn read_all_kept(shared: &Shared, client: &Client, node: u64) {
    let end = shared.seen.lock().end_offset();
    let mut first = 0;
    loop {
        match found(shared, client, first).await {
            Ok(found) => {
                let judged = found.judge(end);
                let violation = judged.map_err(|what| format!("node {node}: {what}"));
                shared.seen.lock().violations.extend(violation.err());
                shared.coverage.lock().kept_read += 1;
                return;
            }
            Err(error) => match earliest_kept(&error) {
                Some(earliest) => {
                    shared.note_given_up(&error);
                    first = earliest;
                }
                None => tokio::time::sleep(Duration::from_millis(100)).await,
            },
        }
    }
}

async fn found(shared: &Shared, client: &Client, first: u64) -> Result<Found, CallError> {
    let mut reader = client.read(ReadRequest {
        from_offset: first,
        ..ReadRequest::default()
    });
    let mut found = Found::from(first);
    let mut homes = OneHome::new(shared.partition, shared.layout.clone(), first == 0);
    while let Some(page) = reader.next_page().await? {
        for event in page {
            found.note_offset(event.offset);
            shared.judged(homes.see(&event.event.unwrap_or_default().hunt, event.revision));
            shared.coverage.lock().homes_judged += 1;
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judged(first: u64, offsets: &[u64], end: u64) -> bool {
        let mut found = Found::from(first);
        for offset in offsets {
            found.note_offset(*offset);
        }
        found.judge(end).is_ok()
    }

    #[test]
    fn a_read_must_cover_every_retained_offset_once() {
        assert!(judged(3, &[3, 4, 5], 6));
        assert!(judged(3, &[3, 4, 5, 6], 6));
        assert!(judged(6, &[], 6));
        assert!(!judged(3, &[3, 4], 6));
        assert!(!judged(3, &[4, 5], 6));
        assert!(!judged(3, &[3, 5], 6));
        assert!(!judged(3, &[3, 3, 4, 5], 6));
    }
}
