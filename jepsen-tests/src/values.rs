//! The values that test clients append and read, in real and simulated runs. Each value is
//! stored as an event, and the event's hunt serves as the key.

use huntlog_client::proto::event::Kind;
use huntlog_client::proto::event_outcome::Outcome;
use huntlog_client::proto::{Clue, CommittedEvent, Event, EventOutcome, HuntDefinition};
use huntlog_client::{event, partition_of};
use huntlog_ids::{Layout, PartitionId};

use crate::history::{Append, Client, Op, OpenOp};

/// The number of events in a hunt before its values: the creation.
const SETUP_EVENTS: u64 = 1;

/// A hunt that accepts custom events from its creation on.
pub(crate) fn definition() -> HuntDefinition {
    HuntDefinition {
        clues: vec![Clue {
            id: "c".to_owned(),
            answers: vec!["a".to_owned()],
            ..Clue::default()
        }],
        // The simulation also creates it at the first feature level, which has no other rule.
        answer_rule: 1,
        ..HuntDefinition::default()
    }
}

/// The ids among `prefix-0`, `prefix-1` and so on that belong to `partition`.
pub(crate) fn hunts_in(
    prefix: String,
    partition: u32,
    partitions: u32,
) -> impl Iterator<Item = String> {
    let ids = (0_u64..).map(move |number| format!("{prefix}-{number}"));
    ids.filter(move |id| partition_of(id, partitions) == partition)
}

/// Does the same as [`hunts_in`] for any partition of `layout`. In a pool, the ids start with its
/// prefix.
pub(crate) fn hunts_by(
    layout: &Layout,
    stem: &str,
    partition: u32,
) -> impl Iterator<Item = String> {
    let pool = layout.pool_of(PartitionId(partition));
    let prefix = pool.map_or_else(String::new, |pool| format!("@{}/", pool.name));
    let ids = (0_u64..).map(move |number| format!("{prefix}{stem}-{number}"));
    ids.filter(move |id| layout.partition_of(id).0 == partition)
}

/// Makes the event that carries the value of `append`, with `padding` more bytes.
pub(crate) fn value_event(append: &Append, padding: usize) -> Event {
    let mut payload = append.v.to_le_bytes().to_vec();
    payload.resize(payload.len() + padding, b'.');
    event::custom(&append.key, "", "value", payload)
}

/// The value that an event carries, if any, as (offset in the key, value).
pub(crate) fn value(event: &CommittedEvent) -> Option<(u64, u64)> {
    let value = match event.event.as_ref()?.kind.as_ref()? {
        Kind::Custom(custom) => u64::from_le_bytes(custom.payload.get(..8)?.try_into().ok()?),
        Kind::Announced(announced) => announced.text.parse().ok()?,
        _ => return None,
    };
    Some((entries(event.revision).checked_sub(1)?, value))
}

/// The values in `events`, with their offsets in the key.
pub(crate) fn values(events: &[CommittedEvent]) -> Vec<(u64, u64)> {
    events.iter().filter_map(value).collect()
}

/// The number of values in a hunt of this revision.
pub(crate) fn entries(revision: u64) -> u64 {
    revision.saturating_sub(SETUP_EVENTS)
}

/// The position of an entry, in its key and in the partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct EntryPosition {
    pub(crate) in_key: u64,
    pub(crate) in_partition: u64,
}

impl EntryPosition {
    /// Returns the position of the event with this revision and offset; `None` if the event is
    /// not a value.
    pub(crate) fn new(revision: u64, offset: u64) -> Option<Self> {
        Some(Self {
            in_key: entries(revision).checked_sub(1)?,
            in_partition: offset,
        })
    }
}

/// The pending appends of one batch, which are answered together.
pub(crate) struct PendingBatch<'a> {
    op: fn(Append) -> Op,
    open: Vec<(OpenOp<'a>, Append)>,
}

impl<'a> PendingBatch<'a> {
    /// Begins an operation for each of `appends`, with one client each. `op` decides whether
    /// the operations are recorded as appends or as resends.
    pub(crate) fn invoke(
        clients: &'a mut [Client],
        appends: Vec<Append>,
        op: fn(Append) -> Op,
    ) -> Self {
        debug_assert!(appends.len() <= clients.len());
        let begin = |(client, append): (&'a mut Client, Append)| {
            (client.invoke(op(append.clone())), append)
        };
        Self {
            op,
            open: clients.iter_mut().zip(appends).map(begin).collect(),
        }
    }

    /// Adds to each answer whether the response is marked as a duplicate.
    pub(crate) fn with_duplicate(mut self, duplicate: bool) -> Self {
        for (_, append) in &mut self.open {
            append.duplicate = Some(duplicate);
        }
        self
    }

    /// Completes the operations with the outcomes of their events. Returns the appends with
    /// their offsets, and the position of the last append. Returns `None` unless all were
    /// accepted.
    pub(crate) fn answered(
        self,
        outcomes: Option<&Vec<EventOutcome>>,
    ) -> Option<(Vec<Append>, EntryPosition)> {
        let places = outcomes.and_then(|outcomes| places(outcomes, self.open.len()));
        let Some(places) = places else {
            let why = format!("answered {outcomes:?}");
            self.end(|open| open.info(&why));
            return None;
        };
        let last = *places.last()?;
        let mut appends = Vec::with_capacity(places.len());
        for ((open, mut append), place) in self.open.into_iter().zip(places) {
            append.offset = Some(place.in_key);
            open.ok((self.op)(append.clone()));
            appends.push(append);
        }
        Some((appends, last))
    }

    /// Ends the operations as failed: the batch is not applied, and never will be.
    pub(crate) fn not_applied(self, why: impl std::fmt::Display) {
        self.end(|open| open.fail(&why));
    }

    /// Ends the operations with an unknown outcome.
    pub(crate) fn unknown(self, why: impl std::fmt::Display) {
        self.end(|open| open.info(&why));
    }

    fn end(self, end: impl Fn(OpenOp<'a>)) {
        for (open, _) in self.open {
            end(open);
        }
    }
}

/// The positions of `count` events, if all were accepted.
fn places(outcomes: &[EventOutcome], count: usize) -> Option<Vec<EntryPosition>> {
    let place = |outcome: &EventOutcome| match outcome.outcome.as_ref()? {
        Outcome::Accepted(accepted) => EntryPosition::new(accepted.revision, accepted.offset),
        Outcome::Rejected(_) => None,
    };
    let places: Vec<EntryPosition> = outcomes.iter().filter_map(place).collect();
    (places.len() == count).then_some(places)
}

#[cfg(test)]
mod tests {
    use huntlog_client::proto::Accepted;

    use super::*;
    use crate::history::{Kind, Recorder};

    fn appends() -> Vec<Append> {
        let append = |v| Append {
            key: "h".to_owned(),
            producer: "p".to_owned(),
            seq: 1,
            v,
            batch: Some(3),
            ..Append::default()
        };
        (1..=3).map(append).collect()
    }

    fn accepted(revision: u64) -> EventOutcome {
        EventOutcome {
            outcome: Some(Outcome::Accepted(Accepted {
                revision,
                ..Accepted::default()
            })),
        }
    }

    /// Completes a batch with `end`. Returns the kind of each completion in the history, and
    /// its offset if it succeeded.
    fn recorded(end: impl FnOnce(PendingBatch<'_>)) -> (Vec<Kind>, Vec<Option<u64>>) {
        let recorder = Recorder::new(|| 0);
        let mut clients: Vec<Client> = (0..3).map(|_| recorder.client()).collect();
        end(PendingBatch::invoke(&mut clients, appends(), Op::Append));
        let history = recorder.history();
        let ends = &history.events()[3..];
        let offset = |op: &Op| match op {
            Op::Append(append) => append.offset,
            _ => None,
        };
        (
            ends.iter().map(|event| event.kind).collect(),
            ends.iter().map(|event| offset(&event.op)).collect(),
        )
    }

    #[test]
    fn each_value_is_recorded_as_an_operation_with_its_own_offset() {
        let outcomes = (2..5).map(accepted).collect();
        let (kinds, offsets) = recorded(|batch| {
            let (appends, last) = batch.answered(Some(&outcomes)).expect("accepted");
            assert_eq!((appends.len(), last.in_key), (3, 2));
        });
        assert_eq!(kinds, [Kind::Ok; 3]);
        assert_eq!(offsets, [Some(0), Some(1), Some(2)]);
    }

    #[test]
    fn an_incomplete_response_makes_the_whole_batch_unknown() {
        let too_few = vec![accepted(2)];
        for outcomes in [Some(&too_few), None] {
            let (kinds, _) = recorded(|batch| assert!(batch.answered(outcomes).is_none()));
            assert_eq!(kinds, [Kind::Info; 3]);
        }
    }
}
