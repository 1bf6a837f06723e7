//! Consumer groups: which events their workers have settled, and which worker owns which keys.
//!
//! Progress is a floor, and the keys that differ from it. An event is settled if its offset is
//! below its key's next offset. A key that is not listed has the floor as its next offset. So
//! the state grows with the keys in work, not with the events settled, and a failing key does
//! not hold the floor back.
//!
//! Handing an event to a worker is not written to the log. The partition's leader keeps that in
//! memory, and reports what has changed in a [`Settle`] command.
//!
//! | module | content |
//! |---|---|
//! | `key`, `policy` | what is kept in order, and a group's settings |
//! | `command` | the commands, and their encoding |
//! | `decide` | applying the commands |
//! | `acks` | applying the acknowledgements in batches |
//! | `shards` | workers, and the ownership of keys |
//! | `tables` | the listed keys and the parked events, with their indexes by hunt |
//! | `frames` | groups in snapshots and digests |

mod acks;
mod command;
mod decide;
mod frames;
mod key;
mod policy;
mod shards;
mod tables;

use std::ops::Bound;
use std::sync::Arc;

use imbl::OrdMap;

pub use acks::Stale;
pub use command::{
    Ack, Control, Failure, GroupChange, GroupCommand, KeyProgress, Replayed, Selection, Settle,
    Stopping,
};
pub(crate) use command::{put_acks, read_acks};
pub(crate) use decide::Decision;
pub use decide::GroupRefusal;
pub use key::Key;
pub use policy::{Backoff, KeyOrder, OnExhausted, OnRejected, Policy};
pub use shards::{Shards, Worker};
use tables::{ListedKeys, ParkedEvents};

#[derive(Debug, Clone, Default)]
pub(crate) struct Groups {
    pub(crate) by_name: OrdMap<Arc<str>, Arc<ConsumerGroup>>,
}

/// One group's state in one partition. Clones share their data, copy-on-write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerGroup {
    pub name: Arc<str>,
    pub policy: Arc<Policy>,
    /// The log index of the group's creation or last reset.
    pub incarnation: u64,
    /// A number that rises with each change by an operator.
    pub version: u64,
    pub paused: Option<Arc<str>>,
    /// The next offset of every key that is not listed.
    pub floor: u64,
    /// The last range of offsets that retention deleted before the group had settled it.
    pub gap: Option<Gap>,
    /// The offsets of earlier gaps that no operator has acknowledged. Counted from feature level 7.
    pub earlier_gap_offsets: u64,
    /// The number of handlers' events that the rules of their hunts have rejected. Counted from
    /// feature level 7.
    pub rejected_effects: u64,
    /// The workers, and what they own.
    pub shards: Arc<Shards>,
    keys: ListedKeys,
    parked: ParkedEvents,
    /// The id of the last control, so that its retry changes nothing.
    last_request: u64,
}

/// The progress of a listed key.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct KeyState {
    /// Every event of the key below this offset is settled. After a failed attempt, it is the
    /// offset of the event that failed.
    pub next_offset: u64,
    /// The failed attempts at that event.
    pub attempts: u32,
    /// The log time before which the event is not delivered again, in milliseconds since 1970.
    pub retry_at_ms: u64,
    /// Whether nothing of the key is delivered until an operator releases it.
    pub held: bool,
    /// The reason for the last failure, or for the hold.
    pub reason: Option<Arc<str>>,
}

impl KeyState {
    /// Whether the key is held, or its next event has failed or found its handler unavailable.
    #[must_use]
    pub fn is_troubled(&self) -> bool {
        self.held || self.attempts > 0 || self.retry_at_ms != 0
    }
}

/// An event that was put aside, so that its key can go on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Parked {
    pub key: Key,
    /// The failed attempts, replays included.
    pub attempts: u32,
    /// The log time of the last failure, in milliseconds since 1970.
    pub parked_at_ms: u64,
    pub reason: Arc<str>,
    /// Whether an operator has asked for one more attempt.
    pub replaying: bool,
}

/// A range of offsets whose events a group will never deliver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Gap {
    pub from_offset: u64,
    /// The offset after the last.
    pub to_offset: u64,
    /// The log time at which the group passed it, in milliseconds since 1970.
    pub noticed_at_ms: u64,
}

impl ConsumerGroup {
    /// Returns the state of a listed key.
    #[must_use]
    pub fn key(&self, key: &Key) -> Option<&KeyState> {
        self.keys.get(key)
    }

    /// Returns the offset below which every event of `key` is settled.
    #[must_use]
    pub fn next_offset(&self, key: &Key) -> u64 {
        self.key(key).map_or(self.floor, |state| state.next_offset)
    }

    /// Returns the listed keys that are greater than `after`, in order.
    pub fn keys(&self, after: Option<Key>) -> impl Iterator<Item = (&Key, &KeyState)> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.keys.range((from, Bound::Unbounded))
    }

    /// Returns the number of listed keys.
    #[must_use]
    pub fn key_count(&self) -> usize {
        self.keys.len()
    }

    /// Returns the offset below which every event of every key is settled.
    #[must_use]
    pub fn lowest_offset(&self) -> u64 {
        let listed = self.keys.values().map(|state| state.next_offset);
        listed.fold(self.floor, u64::min)
    }

    /// Returns the parked event at `offset`.
    #[must_use]
    pub fn parked_at(&self, offset: u64) -> Option<&Parked> {
        self.parked.get(&offset)
    }

    /// Returns the parked events from `offset` on, in order.
    pub fn parked_from(&self, offset: u64) -> impl Iterator<Item = (u64, &Parked)> {
        let parked = self.parked.range(offset..);
        parked.map(|(offset, parked)| (*offset, parked))
    }

    /// Returns the number of parked events.
    #[must_use]
    pub fn parked_count(&self) -> usize {
        self.parked.len()
    }

    /// Returns the number of offsets in all gaps that no operator has acknowledged.
    #[must_use]
    pub fn lost_offsets(&self) -> u64 {
        let last = self.gap.map_or(0, |gap| gap.to_offset - gap.from_offset);
        self.earlier_gap_offsets + last
    }

    /// Returns a copy that would deliver everything from `offset` on, as after a reset.
    #[must_use]
    pub fn rewound(&self, offset: u64) -> Self {
        // A parked event that is delivered again would be settled twice.
        let mut parked = self.parked.clone();
        parked.remove_range(offset..);
        Self {
            floor: offset,
            keys: ListedKeys::default(),
            parked,
            gap: None,
            earlier_gap_offsets: 0,
            ..self.clone()
        }
    }
}
