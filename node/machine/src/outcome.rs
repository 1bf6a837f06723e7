//! The machine's decisions: results of commands, outcomes of events.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use thiserror::Error;

use crate::codec::batch::{Body, Events};
use crate::codec::runs::{Positioned, Run, RunReader};
use crate::effect::{Effects, EventNames};
use crate::groups::{GroupRefusal, Stale};
use crate::reject::Rejection;
use crate::{
    ExpectedRevision, Forked, LogId, PartitionId, PoolRefusal, RejectReason, RejectedEvent,
};

#[derive(Debug, Clone)]
pub struct Applied {
    pub log_id: LogId,
    /// The offset of the entry's first accepted event. If the entry has none, the offset
    /// that the next accepted event in the log gets.
    pub first_offset: u64,
    /// The number of accepted events, including scheduled starts and ends of hunts.
    pub accepted: u64,
    /// The log's time after this entry, milliseconds since 1970.
    pub time_ms: u64,
    /// The result of each command, in order.
    pub results: Vec<CommandResult>,
    /// The encoded decisions, to be stored beside the log.
    /// [`committed::events`](crate::committed::events) makes the committed events from the
    /// entry and this record.
    pub record: Bytes,
    /// Whether the record leaves out clues that the entry unlocked, because it has no
    /// room for their names. This happens only at feature levels 1 and 2.
    pub record_is_cut: bool,
}

#[derive(Debug, Clone)]
pub enum CommandResult {
    Batch(BatchResult),
    SessionOpened {
        /// The epoch to send with every batch; lower ones are refused from now on.
        epoch: u64,
        /// The last sequence applied, 0 when none.
        last_sequence: u64,
        /// Whether the session had no applied batch when this epoch began: the session is new,
        /// was forgotten, or has not been used yet.
        fresh: bool,
        /// For a load, the events of all its batches that were not accepted, if they were counted.
        rejected: Option<u32>,
    },
    /// A session could not be opened; nothing has changed.
    SessionRefused(SessionRefusal),
    /// The feature level in force from now on: the one requested, or a higher one that
    /// was in force already.
    Level(u32),
    /// The number of partitions from now on: the one requested, or one that was set before.
    Partitions(u32),
    /// The number of groups, keys or parked events that a group's command has changed.
    Group(Result<u64, GroupRefusal>),
    /// The pools are as the command says, or it was refused.
    Pool(Result<(), PoolRefusal>),
    /// A fork or the time of a backup is part of the state now.
    Recorded,
}

#[derive(Debug, Clone)]
pub enum BatchResult {
    Applied(BatchOutcome),
    /// The batch had been applied before, with this outcome; nothing was applied now.
    Duplicate(BatchOutcome),
    /// The batch is a duplicate, and the machine no longer keeps its outcome; nothing was
    /// applied now.
    DuplicateDropped {
        /// The index of the entry that applied the batch. With this index,
        /// [`record::batch_outcome`](crate::record::batch_outcome) reads the outcome
        /// from the log. The index is always known for the session's last batch.
        ///
        /// `None` if the index is no longer known. Such a batch was either applied, or
        /// refused because a condition or an acknowledgement did not hold.
        log_index: Option<u64>,
    },
    /// The batch was not applied, and this attempt never will be.
    Refused(Refusal),
}

/// The reason why a session could not be opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum SessionRefusal {
    #[error("all {max_sessions} sessions are in use")]
    TableFull { max_sessions: u32 },
    /// Another opening of the same session was applied at the same log index. The epoch is
    /// the log index of the opening, so both would have the same epoch.
    #[error("the session was opened concurrently by another producer")]
    Contended,
    /// The request tries to resume a fenced epoch: the session has since been reopened with a
    /// newer one.
    #[error("epoch {epoch} of the session was fenced by epoch {current}")]
    Fenced { epoch: u64, current: u64 },
    /// The request is a late copy of an opening that has taken effect before.
    #[error("this opening of the session was superseded by epoch {current}")]
    Superseded { current: u64 },
    #[error("the partition keeps {limit} sessions with a fingerprint, which is its limit")]
    LoadsFull { limit: u32 },
    #[error("the session was opened for other content")]
    OtherFingerprint,
    #[error(transparent)]
    Forked(Forked),
}

/// The reason why a whole batch was refused. None of its events was applied.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum Refusal {
    /// An earlier batch is missing. The sequence is not used up.
    #[error("sequence {actual} is out of order: the session's next is {expected}")]
    SequenceGap { expected: u64, actual: u64 },
    #[error("sequence {sequence} was used before with different content")]
    PayloadMismatch { sequence: u64 },
    #[error("an earlier batch with this idempotency key and other contents was applied, {0}")]
    KeyReused(EarlierBatch),
    /// The rules have rejected each event of a batch that is not atomic. Below feature level 14, a
    /// refusal uses its key up too.
    #[error("the idempotency key is used up by an earlier batch, of which no event was accepted")]
    KeyUsedUp,
    #[error("the partition holds {limit} idempotency keys, its limit for one identity or for all")]
    KeysFull { limit: u32 },
    #[error("epoch {actual} is fenced: the session has been opened again with epoch {epoch}")]
    Fenced { epoch: u64, actual: u64 },
    #[error(transparent)]
    Forked(Forked),
    /// The session, or this epoch of it, is not known: it was never opened here, or has
    /// been forgotten.
    #[error("the session is not known")]
    SessionUnknown,
    /// An expected revision does not hold, and a copy of the batch is refused too. The sequence is
    /// used up.
    #[error("hunt {hunt} is at {} {actual}, not at {} as expected", .expected.counter(), .expected.revision())]
    RevisionMismatch {
        hunt: String,
        expected: ExpectedRevision,
        /// The hunt's actual revision, 0 when it has no event.
        actual: u64,
    },
    /// An event or an expected revision names a hunt of another partition. The sequence is
    /// used up: a retry gets the same answer.
    #[error("hunt {hunt} belongs to partition {}",
        partition_among(*partition, *partitions)
    )]
    NotHere {
        /// The first such hunt of the batch.
        hunt: String,
        partition: PartitionId,
        /// The number of partitions that the cluster was formed with.
        partitions: u32,
    },
    /// An acknowledgement is stale. The sequence is used up: a retry gets the same answer.
    #[error("acknowledgement {position} is stale: {why}")]
    AckStale {
        /// The position of the first such acknowledgement in the batch, from 0.
        position: u32,
        why: Stale,
    },
}

/// The place of the batch that was applied under a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EarlierBatch {
    pub log_index: u64,
    /// The log's time at that entry, milliseconds since 1970.
    pub time_ms: u64,
    /// The offset of its first accepted event, if it has one and its outcomes are in memory.
    pub first_offset: Option<u64>,
}

impl fmt::Display for EarlierBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "at log index {}", self.log_index)?;
        match self.first_offset {
            Some(offset) => write!(f, " and offset {offset}"),
            None => Ok(()),
        }
    }
}

/// The outcomes of an applied batch: compact, and cheap to clone.
#[derive(Debug, Clone)]
pub struct BatchOutcome {
    /// The entry that applied the batch.
    pub log_index: u64,
    /// The log's time at that entry, milliseconds since 1970.
    pub time_ms: u64,
    pub(crate) kept: StoredOutcome,
    /// The batch's events, from which outcomes borrow names.
    pub(crate) body: Bytes,
}

/// The stored outcomes of a batch, without the parts that can be derived from its events.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum StoredOutcome {
    /// The outcomes are no longer stored.
    Dropped,
    /// All events concern one hunt and were accepted without effects.
    Plain {
        first_offset: u64,
        /// The hunt's revision before the batch.
        base_revision: u64,
        events: u32,
    },
    /// The encoded outcomes: the first offset, each hunt's revision before the batch, and the
    /// run-length encoded outcomes of the events.
    Outcomes(Arc<[u8]>),
    /// An expected revision did not hold.
    RevisionMismatch {
        /// The position of the failed expectation in the batch's list of expected revisions.
        expectation: u32,
        actual: u64,
    },
    /// A hunt belongs to another partition.
    NotHere {
        /// The position of that hunt among the batch's hunts.
        position: u32,
    },
    /// An acknowledgement was stale.
    AckStale { position: u32, why: Stale },
    /// The batch is atomic, and the rules have rejected this event.
    Rejected(RejectedEvent),
}

impl StoredOutcome {
    /// Returns whether the batch was refused as a whole.
    pub(crate) fn is_refusal(&self) -> bool {
        !matches!(self, Self::Dropped | Self::Plain { .. } | Self::Outcomes(_))
    }

    /// Returns the offset of the first accepted event, if there is one.
    pub(crate) fn first_offset(&self) -> Option<u64> {
        match self {
            Self::Plain { first_offset, .. } => Some(*first_offset),
            Self::Outcomes(encoded) => {
                let outcomes = Positioned::decode(encoded).ok()?;
                (outcomes.accepted > 0).then_some(outcomes.first_offset)
            }
            _ => None,
        }
    }

    /// Returns the outcomes that the events of `body` would have had without its expected revisions.
    ///
    /// Those change the list of a batch's hunts. A batch of events for `a` and `b` has the hunts
    /// `[a, b]`. If it expects revisions of `c` and `b`, it has `[c, b, a]`.
    pub(crate) fn in_event_order(self, body: &Body<'_>) -> Self {
        let Self::Outcomes(encoded) = &self else {
            return self;
        };
        let outcomes = Positioned::decode(encoded).expect(OWN);
        let order = body.hunts_in_event_order().into_iter();
        let bases = Vec::from_iter(order.map(|hunt| outcomes.base_revisions[hunt]));
        Self::Outcomes(outcomes.encode_with(&bases).into())
    }

    /// Reverses [`Self::in_event_order`], for a `body` with any expected revisions. Returns `None` if
    /// its events have another number of hunts.
    pub(crate) fn in_order_of(self, body: &Body<'_>) -> Option<Self> {
        let Self::Outcomes(encoded) = &self else {
            return Some(self);
        };
        let outcomes = Positioned::decode(encoded).ok()?;
        let order = body.hunts_in_event_order();
        if order.len() != outcomes.base_revisions.len() {
            return None;
        }
        let mut bases = vec![0; body.hunts.len()];
        for (hunt, base) in order.into_iter().zip(&outcomes.base_revisions) {
            bases[hunt] = *base;
        }
        Some(Self::Outcomes(outcomes.encode_with(&bases).into()))
    }

    /// Returns whether these outcomes have the right shape for the batch `body`.
    ///
    /// A retry is recognised by a 64-bit hash, so a client can craft a different batch that
    /// passes as a retry. Reading the outcomes against that batch's events could panic.
    ///
    /// A batch that `is_known_by_events` can expect the revisions of other hunts than the first one did.
    pub(crate) fn fits(&self, body: &Body<'_>, is_known_by_events: bool) -> bool {
        let (hunts, sent) = (body.hunts.len(), body.events.remaining());
        match self {
            Self::Dropped | Self::AckStale { .. } => true,
            Self::Plain { events, .. } => *events == sent && (hunts == 1 || is_known_by_events),
            Self::Rejected(event) => event.position < sent,
            Self::Outcomes(encoded) => Positioned::decode(encoded).is_ok_and(|outcomes| {
                outcomes.base_revisions.len() == hunts && outcomes.events == u64::from(sent)
            }),
            Self::RevisionMismatch { expectation, .. } => {
                (*expectation as usize) < body.expected.len()
            }
            Self::NotHere { position } => (*position as usize) < hunts,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EventOutcome<'a> {
    /// The event is part of the hunt.
    Accepted {
        /// Position in the partition, from 0.
        offset: u64,
        /// Position in the hunt, from 1.
        revision: u64,
        effects: Effects<'a>,
    },
    /// A rule of the hunt refuses the event.
    Rejected(RejectReason),
    /// The event is rejected as [`RejectReason::LockedOut`].
    LockedOut {
        /// The log time at which the lockout ends, milliseconds since 1970.
        until_ms: u64,
    },
}

impl BatchOutcome {
    /// Returns the outcome of each event, in order.
    ///
    /// # Panics
    /// Never: the machine made the outcome from the same events.
    #[must_use]
    pub fn iter(&self) -> Outcomes<'_> {
        Outcomes::new(&self.kept, &self.body)
    }

    /// Returns the event that has kept this atomic batch from being applied, and its hunt.
    #[must_use]
    pub fn rejected_event(&self) -> Option<(RejectedEvent, &str)> {
        let StoredOutcome::Rejected(rejected) = self.kept else {
            return None;
        };
        let mut events = Body::decode(&self.body).ok()?.events;
        let event = events.nth(rejected.position as usize)?.ok()?;
        Some((rejected, event.hunt))
    }

    #[must_use]
    pub fn accepted(&self) -> u64 {
        match &self.kept {
            StoredOutcome::Plain { events, .. } => u64::from(*events),
            _ => self
                .iter()
                .filter(|outcome| matches!(outcome, EventOutcome::Accepted { .. }))
                .count() as u64,
        }
    }
}

impl<'a> IntoIterator for &'a BatchOutcome {
    type Item = EventOutcome<'a>;
    type IntoIter = Outcomes<'a>;
    fn into_iter(self) -> Outcomes<'a> {
        self.iter()
    }
}

/// The outcomes of a batch's events, in order.
#[derive(Debug, Clone)]
pub struct Outcomes<'a>(Source<'a>);

#[derive(Debug, Clone)]
enum Source<'a> {
    Plain {
        offset: u64,
        revision: u64,
        remaining: u32,
    },
    Runs {
        offset: u64,
        revisions: Vec<u64>,
        events: Events<'a>,
        runs: RunReader<'a>,
    },
    Rejected {
        event: RejectedEvent,
        positions: Range<u32>,
    },
}

impl From<Rejection> for EventOutcome<'_> {
    fn from(Rejection { reason, until_ms }: Rejection) -> Self {
        match reason {
            RejectReason::LockedOut => Self::LockedOut { until_ms },
            _ => Self::Rejected(reason),
        }
    }
}

const OWN: &str = "the machine made the outcome from these events";

impl<'a> Outcomes<'a> {
    fn new(kept: &'a StoredOutcome, body: &'a [u8]) -> Self {
        match kept {
            StoredOutcome::Plain {
                first_offset,
                base_revision,
                events,
            } => Self(Source::Plain {
                offset: *first_offset,
                revision: *base_revision,
                remaining: *events,
            }),
            StoredOutcome::Outcomes(encoded) => {
                let outcomes = Positioned::decode(encoded).expect(OWN);
                let body = Body::decode(body).expect(OWN);
                Self(Source::Runs {
                    offset: outcomes.first_offset,
                    revisions: outcomes.base_revisions,
                    events: body.events,
                    runs: outcomes.runs,
                })
            }
            StoredOutcome::Rejected(event) => Self(Source::Rejected {
                event: *event,
                positions: 0..Body::decode(body).expect(OWN).events.remaining(),
            }),
            StoredOutcome::Dropped
            | StoredOutcome::RevisionMismatch { .. }
            | StoredOutcome::AckStale { .. }
            | StoredOutcome::NotHere { .. } => Self(Source::Plain {
                offset: 0,
                revision: 0,
                remaining: 0,
            }),
        }
    }
}

impl<'a> Iterator for Outcomes<'a> {
    type Item = EventOutcome<'a>;

    fn next(&mut self) -> Option<EventOutcome<'a>> {
        match &mut self.0 {
            Source::Plain {
                offset,
                revision,
                remaining,
            } => {
                *remaining = remaining.checked_sub(1)?;
                *offset += 1;
                *revision += 1;
                Some(EventOutcome::Accepted {
                    offset: *offset - 1,
                    revision: *revision,
                    effects: Effects::default(),
                })
            }
            Source::Runs {
                offset,
                revisions,
                events,
                runs,
            } => {
                let event = events.next()?.expect(OWN);
                let effects = match runs.next().expect(OWN) {
                    Run::Rejected(rejection) => return Some(rejection.into()),
                    Run::Plain => &[],
                    Run::Effects(bytes) => bytes,
                };
                let revision = &mut revisions[event.hunt_index];
                *revision += 1;
                *offset += 1;
                Some(EventOutcome::Accepted {
                    offset: *offset - 1,
                    revision: *revision,
                    effects: Effects::decode(effects, EventNames::of(&event.kind)).expect(OWN),
                })
            }
            Source::Rejected { event, positions } => {
                Some(match positions.next()? == event.position {
                    true => event.rejection().into(),
                    false => EventOutcome::Rejected(RejectReason::BatchRejected),
                })
            }
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        let remaining = match &self.0 {
            Source::Plain { remaining, .. } => *remaining,
            Source::Runs { events, .. } => events.remaining(),
            Source::Rejected { positions, .. } => positions.end - positions.start,
        };
        (remaining as usize, Some(remaining as usize))
    }
}

/// Names a partition in a message. A pool's partitions come after the `original` ones.
pub fn partition_among(partition: PartitionId, original: u32) -> String {
    match partition.0 < original {
        true => format!("{partition} of {original}"),
        false => format!("{partition}, in a pool"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::runs::RunWriter;
    use crate::codec::{Put as _, batch::CommandRef};
    use crate::{Batch, Event, EventKind, encode_batch};

    fn body_of(events: usize) -> Vec<u8> {
        let event = Event {
            hunt: "h".into(),
            player: String::new(),
            occurred_at: None,
            kind: EventKind::HuntOpened,
            metadata: Default::default(),
        };
        let command = encode_batch(&Batch {
            session: "s".into(),
            epoch: 1,
            sequence: 1,
            expected: Vec::new(),
            events: vec![event; events],
        });
        let CommandRef::Batch(batch) = CommandRef::decode(command.bytes()).unwrap() else {
            panic!("a batch was encoded");
        };
        batch.body.to_vec()
    }

    /// A batch crafted to have the same hash as an earlier batch must not get the earlier
    /// outcomes, which do not match its events.
    #[test]
    fn a_stored_outcome_does_not_fit_a_different_batch() {
        let (two, three) = (body_of(2), body_of(3));
        let (two, three) = (Body::decode(&two).unwrap(), Body::decode(&three).unwrap());
        let plain = StoredOutcome::Plain {
            first_offset: 7,
            base_revision: 1,
            events: 2,
        };
        let mut runs = RunWriter::default();
        runs.plain();
        runs.rejected(RejectReason::HuntOver.into());
        let mut encoded = Vec::new();
        encoded.put_varint(7);
        encoded.put_len(1);
        encoded.put_varint(1);
        runs.put(&mut encoded);
        let outcomes = StoredOutcome::Outcomes(encoded.into());
        for kept in [plain, outcomes] {
            assert!(kept.fits(&two, false));
            assert!(!kept.fits(&three, false));
        }
        let mismatch = StoredOutcome::RevisionMismatch {
            expectation: 0,
            actual: 1,
        };
        assert!(!mismatch.fits(&two, false), "it expects nothing");
        let not_here = StoredOutcome::NotHere { position: 1 };
        assert!(!not_here.fits(&two, false), "it has one hunt");
    }
}
