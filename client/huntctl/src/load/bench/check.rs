//! Verification of a benchmark's events: every acknowledged event is in the log, in
//! order, once.

use std::collections::HashMap;

use huntlog_client::{Client, proto};

use super::recorder::{Offsets, raise_offsets};
use crate::load::error::LoadError;
use crate::load::feedback::Feedback;

/// The acknowledged batches of a benchmark.
#[derive(Debug)]
pub(super) struct Acknowledged {
    /// The index of each session, by name. Each name is used in one partition.
    sessions: HashMap<String, usize>,
    /// For each session, the sequences of its acknowledged batches, ascending.
    sequences: Vec<Vec<u64>>,
    /// The number of events in each batch.
    batch: u64,
    /// The offsets at which reading starts in each partition; they precede the first batches.
    from_offsets: Offsets,
    end_offsets: Offsets,
}

/// The result of comparing the log with the acknowledged batches.
#[derive(Debug, Default, PartialEq, Eq, serde::Serialize)]
pub(crate) struct Findings {
    /// The number of events in the log that belong to the benchmark's sessions.
    pub events: u64,
    /// The number of acknowledged events that are missing from the log.
    pub lost: u64,
    /// The number of events that are in the log twice, or out of order within their
    /// session.
    pub duplicated: u64,
}

impl Acknowledged {
    /// Creates an empty record of batches with `batch` events each.
    pub(super) fn new(
        sessions: impl IntoIterator<Item = String>,
        batch: u16,
        from_offsets: Offsets,
    ) -> Self {
        let sessions: HashMap<String, usize> = sessions.into_iter().zip(0..).collect();
        Self {
            sequences: vec![Vec::new(); sessions.len()],
            sessions,
            batch: batch.into(),
            end_offsets: from_offsets.clone(),
            from_offsets,
        }
    }

    /// Adds batches, each as (session, sequence). `end_offsets` are the offsets just after the
    /// batches' last events.
    pub(super) fn add(
        &mut self,
        batches: impl IntoIterator<Item = (usize, u64)>,
        end_offsets: Offsets,
    ) {
        for (session, sequence) in batches {
            self.sequences[session].push(sequence);
        }
        raise_offsets(&mut self.end_offsets, end_offsets);
    }

    /// Compares the batches with the log that `client` reads. The read is stale, so a client
    /// that is pinned to one node checks that node's own copy.
    pub(super) async fn compare(
        &mut self,
        client: &Client,
        feedback: Feedback,
    ) -> Result<Findings, LoadError> {
        self.sequences.iter_mut().for_each(|s| s.sort_unstable());
        let mut comparison = Comparison::new(self);
        for (&partition, &from_offset) in &self.from_offsets {
            let min_offset = self.end_offsets[&partition];
            let stale = proto::Stale { min_offset };
            let mut reader = client.at(partition).read(proto::ReadRequest {
                from_offset,
                consistency: Some(proto::Consistency {
                    level: Some(proto::consistency::Level::Stale(stale)),
                }),
                ..Default::default()
            });
            let bar = (feedback.bar)(min_offset - from_offset, "verify");
            while let Some(page) = reader.next_page().await? {
                bar.inc(page.len() as u64);
                page.iter()
                    .for_each(|event| comparison.compare_event(event));
            }
            bar.finish_and_clear();
        }
        Ok(comparison.finish())
    }
}

/// The position of the reader in a session.
#[derive(Debug, Clone, Default)]
struct ReaderPosition {
    sequence: u64,
    log_index: u64,
    events: u64,
    /// The number of the session's acknowledged batches that the reader has reached or
    /// passed.
    passed: usize,
}

struct Comparison<'a> {
    acknowledged: &'a Acknowledged,
    places: Vec<ReaderPosition>,
    findings: Findings,
}

impl<'a> Comparison<'a> {
    fn new(acknowledged: &'a Acknowledged) -> Self {
        Self {
            places: vec![ReaderPosition::default(); acknowledged.sequences.len()],
            acknowledged,
            findings: Findings::default(),
        }
    }

    fn compare_event(&mut self, event: &proto::CommittedEvent) {
        let Some(&session) = self.acknowledged.sessions.get(&event.session) else {
            return;
        };
        self.findings.events += 1;
        let place = &mut self.places[session];
        if (event.sequence, event.log_index) == (place.sequence, place.log_index) {
            place.events += 1;
            // Events beyond the batch's size are duplicates.
            self.findings.duplicated += u64::from(place.events > self.acknowledged.batch);
            return;
        }
        if event.sequence <= place.sequence {
            self.findings.duplicated += 1;
            return;
        }
        self.leave(session, event.sequence);
        let place = &mut self.places[session];
        place.sequence = event.sequence;
        place.log_index = event.log_index;
        place.events = 1;
    }

    /// Counts a session's lost events: they belong to acknowledged batches, and are missing
    /// from the log. Only batches with sequences below `next` are checked.
    fn leave(&mut self, session: usize, next: u64) {
        let place = &mut self.places[session];
        let sequences = &self.acknowledged.sequences[session];
        while let Some(&sequence) = sequences.get(place.passed).filter(|s| **s < next) {
            let there = if sequence == place.sequence {
                place.events
            } else {
                0
            };
            self.findings.lost += self.acknowledged.batch.saturating_sub(there);
            place.passed += 1;
        }
    }

    fn finish(mut self) -> Findings {
        for session in 0..self.places.len() {
            self.leave(session, u64::MAX);
        }
        self.findings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares a log with acknowledged batches of two events each. An event in `log` is
    /// (session, sequence, log index); a batch is (session, sequence).
    fn findings(acknowledged: &[(usize, u64)], log: &[(&str, u64, u64)]) -> Findings {
        let names = ["a", "b"].map(str::to_owned);
        let mut all = Acknowledged::new(names, 2, Offsets::new());
        all.add(acknowledged.iter().copied(), Offsets::new());
        let mut comparison = Comparison::new(&all);
        for (session, sequence, log_index) in log {
            comparison.compare_event(&proto::CommittedEvent {
                session: (*session).to_owned(),
                sequence: *sequence,
                log_index: *log_index,
                ..Default::default()
            });
        }
        comparison.finish()
    }

    fn found(events: u64, lost: u64, duplicated: u64) -> Findings {
        Findings {
            events,
            lost,
            duplicated,
        }
    }

    const TWO: [(usize, u64); 2] = [(0, 1), (0, 2)];

    #[test]
    fn all_of_it_once_is_right_whoever_else_writes() {
        let log = [
            ("a", 1, 7),
            ("a", 1, 7),
            ("stranger", 1, 7),
            ("b", 1, 8),
            ("b", 1, 8),
            ("a", 2, 9),
            ("a", 2, 9),
        ];
        assert_eq!(findings(&TWO, &log), found(6, 0, 0));
    }

    #[test]
    fn what_is_missing_is_counted_at_the_front_in_the_middle_and_at_the_end() {
        assert_eq!(findings(&TWO, &[]), found(0, 4, 0));
        assert_eq!(findings(&TWO, &[("a", 2, 1), ("a", 2, 1)]), found(2, 2, 0));
        let half = [("a", 1, 1), ("a", 1, 1), ("a", 2, 2)];
        assert_eq!(findings(&TWO, &half), found(3, 1, 0));
        assert_eq!(findings(&[(1, 5)], &half), found(3, 2, 0));
    }

    #[test]
    fn what_is_there_twice_is_counted() {
        let again = [("a", 1, 1), ("a", 1, 1), ("a", 1, 2), ("a", 1, 2)];
        assert_eq!(findings(&[(0, 1)], &again), found(4, 0, 2));
        let too_many = [("a", 1, 1), ("a", 1, 1), ("a", 1, 1)];
        assert_eq!(findings(&[(0, 1)], &too_many), found(3, 0, 1));
        let disorder = [("a", 2, 1), ("a", 2, 1), ("a", 1, 2), ("a", 1, 2)];
        assert_eq!(findings(&TWO, &disorder), found(4, 2, 2));
    }
}
