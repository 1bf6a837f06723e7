//! Verification of a benchmark's events: every acknowledged event is in the log, in
//! order, once.

use std::collections::HashMap;

use huntlog_client::{Client, proto};

use super::recorder::{Offsets, Tally, raise_offsets};
use crate::failure::Failure;
use crate::run::verify::read_back;

/// The acknowledged batches of a benchmark.
#[derive(Debug)]
pub(super) struct Acknowledged {
    /// The index of each session, by name. Each name is used in one partition.
    sessions: HashMap<String, usize>,
    /// The session and the sequence of each batch.
    batches: Vec<(usize, u64)>,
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

/// A batch as the log has it.
#[derive(Debug, Clone)]
struct Logged {
    sequence: u64,
    log_index: u64,
    events: u64,
}

impl Acknowledged {
    /// Creates an empty record of batches with `batch` events each.
    pub(super) fn new(
        sessions: impl IntoIterator<Item = String>,
        batch: u16,
        from_offsets: Offsets,
    ) -> Self {
        Self {
            sessions: sessions.into_iter().zip(0..).collect(),
            batches: Vec::new(),
            batch: batch.into(),
            end_offsets: from_offsets.clone(),
            from_offsets,
        }
    }

    /// Takes the batches of a run.
    pub(super) fn add(&mut self, tally: &mut Tally) {
        self.batches.append(&mut tally.acknowledged);
        raise_offsets(&mut self.end_offsets, tally.end_offsets.clone());
    }

    /// Compares the batches with the log that `client` reads, and adds to `found`. The read is
    /// stale, so a client that is pinned to one node checks that node's own copy.
    pub(super) async fn compare(
        &self,
        client: &Client,
        found: &mut Findings,
    ) -> Result<(), Failure> {
        let mut logged = vec![Vec::new(); self.sessions.len()];
        let mut visit = |event: &proto::CommittedEvent| self.note(event, &mut logged, found);
        for (&partition, &from) in &self.from_offsets {
            let offsets = from..self.end_offsets[&partition];
            read_back(&client.at(partition), offsets, 0, &mut visit).await?;
        }
        found.lost += self.lost(&logged);
        Ok(())
    }

    /// Adds an event to the batches of its session, unless it is out of order.
    fn note(
        &self,
        event: &proto::CommittedEvent,
        logged: &mut [Vec<Logged>],
        found: &mut Findings,
    ) {
        let Some(&session) = self.sessions.get(&event.session) else {
            return;
        };
        found.events += 1;
        let (sequence, log_index) = (event.sequence, event.log_index);
        match logged[session].last_mut() {
            Some(last) if (sequence, log_index) == (last.sequence, last.log_index) => {
                last.events += 1;
                // Events beyond the batch's size are duplicates.
                found.duplicated += u64::from(last.events > self.batch);
            }
            Some(last) if sequence <= last.sequence => found.duplicated += 1,
            _ => logged[session].push(Logged {
                sequence,
                log_index,
                events: 1,
            }),
        }
    }

    /// Counts the events of acknowledged batches that are not `logged`.
    fn lost(&self, logged: &[Vec<Logged>]) -> u64 {
        let missing = self.batches.iter().map(|(session, sequence)| {
            let logged = &logged[*session];
            let place = logged.binary_search_by_key(sequence, |it| it.sequence);
            let there = place.map_or(0, |at| logged[at].events);
            self.batch.saturating_sub(there)
        });
        missing.sum()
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
        all.batches = acknowledged.to_vec();
        let (mut logged, mut found) = (vec![Vec::new(); 2], Findings::default());
        for (session, sequence, log_index) in log {
            let event = proto::CommittedEvent {
                session: (*session).to_owned(),
                sequence: *sequence,
                log_index: *log_index,
                ..Default::default()
            };
            all.note(&event, &mut logged, &mut found);
        }
        found.lost = all.lost(&logged);
        found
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
    fn a_complete_log_passes_despite_other_writers() {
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
    fn missing_events_are_counted_at_any_position() {
        assert_eq!(findings(&TWO, &[]), found(0, 4, 0));
        assert_eq!(findings(&TWO, &[("a", 2, 1), ("a", 2, 1)]), found(2, 2, 0));
        let half = [("a", 1, 1), ("a", 1, 1), ("a", 2, 2)];
        assert_eq!(findings(&TWO, &half), found(3, 1, 0));
        assert_eq!(findings(&[(1, 5)], &half), found(3, 2, 0));
    }

    #[test]
    fn duplicated_events_are_counted() {
        let again = [("a", 1, 1), ("a", 1, 1), ("a", 1, 2), ("a", 1, 2)];
        assert_eq!(findings(&[(0, 1)], &again), found(4, 0, 2));
        let too_many = [("a", 1, 1), ("a", 1, 1), ("a", 1, 1)];
        assert_eq!(findings(&[(0, 1)], &too_many), found(3, 0, 1));
        let disorder = [("a", 2, 1), ("a", 2, 1), ("a", 1, 2), ("a", 1, 2)];
        assert_eq!(findings(&TWO, &disorder), found(4, 2, 2));
    }
}
