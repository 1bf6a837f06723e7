//! A history's operations: invocations paired with their completions, then grouped by key,
//! treasure and session.

use std::collections::{BTreeMap, HashMap};

use super::invariant::{Invariant, Violation};
use crate::history::{
    Append, Change, Claim, Event, History, Kind, Op, Open, Process, Read, StaleRead, UNFINISHED,
    Who,
};

/// An operation: an invocation paired with its completion, if any. `op` holds the answer if the
/// operation succeeded, and the request otherwise.
#[derive(Debug, Clone, Copy)]
pub(super) struct Operation<'a, T> {
    pub(super) invoked: u64,
    /// The index and kind of the completion event; `None` if the outcome is unknown.
    pub(super) ended: Option<(u64, Kind)>,
    pub(super) op: &'a T,
}

impl<T> Operation<'_, T> {
    /// The index of the ok event.
    pub(super) fn ok(&self) -> Option<u64> {
        match self.ended {
            Some((index, Kind::Ok)) => Some(index),
            _ => None,
        }
    }

    pub(super) fn failed(&self) -> Option<u64> {
        match self.ended {
            Some((index, Kind::Fail)) => Some(index),
            _ => None,
        }
    }

    /// The indexes of the operation's events.
    pub(super) fn events(&self) -> Vec<u64> {
        let end = self.ended.map(|(index, _)| index);
        [self.invoked].into_iter().chain(end).collect()
    }
}

/// Entries of a key that a reader was shown.
#[derive(Debug, Clone, Copy)]
pub(super) struct Seen<'a> {
    /// The index of the event that shows the entries.
    pub(super) event: u64,
    pub(super) entries: &'a [(u64, u64)],
}

/// An acknowledgement, which gives the offset of an appended value. It can be the answer to the
/// original append or to a resend.
#[derive(Debug, Clone, Copy)]
pub(super) struct Acknowledgement<'a> {
    pub(super) invoked: u64,
    pub(super) ok: u64,
    pub(super) op: &'a Append,
    pub(super) offset: u64,
}

/// All operations on one key of the log workloads.
#[derive(Debug, Default)]
pub(super) struct Key<'a> {
    pub(super) appends: Vec<Operation<'a, Append>>,
    pub(super) resends: Vec<Operation<'a, Append>>,
    pub(super) reads: Vec<Operation<'a, Read>>,
    pub(super) stale_reads: Vec<Operation<'a, StaleRead>>,
    /// The entries delivered to each subscription, in order.
    pub(super) subscriptions: BTreeMap<&'a str, Vec<Seen<'a>>>,
    /// The entries shown to all readers together, in order.
    pub(super) seen: Vec<Seen<'a>>,
    /// The position of each value's append in `appends`.
    by_value: HashMap<u64, usize>,
}

impl<'a> Key<'a> {
    /// Every answer that acknowledges a value.
    pub(super) fn acknowledgements(&self) -> impl Iterator<Item = Acknowledgement<'a>> {
        self.appends
            .iter()
            .chain(&self.resends)
            .filter_map(|operation| {
                Some(Acknowledgement {
                    invoked: operation.invoked,
                    ok: operation.ok()?,
                    op: operation.op,
                    offset: operation.op.offset?,
                })
            })
    }

    /// The append of `value`.
    pub(super) fn append_of(&self, value: u64) -> Option<&Operation<'a, Append>> {
        self.by_value
            .get(&value)
            .map(|&position| &self.appends[position])
    }

    /// The first offset that retention has not deleted, as far as the reads show.
    pub(super) fn first_kept(&self) -> u64 {
        let given_up = self.reads.iter().filter(|read| read.op.given_up);
        given_up.map(|read| read.op.from).max().unwrap_or_default()
    }

    /// The last read of the whole key, if it began after the last acknowledgement.
    pub(super) fn final_read(&self) -> Option<&Operation<'a, Read>> {
        let last = self.acknowledgements().map(|answer| answer.ok).max();
        self.reads
            .iter()
            .filter(|read| read.ok().is_some() && (read.op.from == 0 || read.op.given_up))
            .filter(|read| last.is_none_or(|last| read.invoked > last))
            .max_by_key(|read| read.invoked)
    }

    /// Maps each value that was read or acknowledged to its offset, and to an event that shows
    /// this offset.
    pub(super) fn offsets(&self) -> BTreeMap<u64, (u64, u64)> {
        let mut offsets = BTreeMap::new();
        for seen in &self.seen {
            for &(offset, value) in seen.entries {
                offsets.entry(value).or_insert((offset, seen.event));
            }
        }
        for answer in self.acknowledgements() {
            let place = (answer.offset, answer.ok);
            offsets.entry(answer.op.v).or_insert(place);
        }
        offsets
    }
}

/// All operations on one treasure.
#[derive(Debug, Default)]
pub(super) struct Treasure<'a> {
    pub(super) claims: Vec<Operation<'a, Claim>>,
    pub(super) whos: Vec<Operation<'a, Who>>,
}

#[derive(Debug, Default)]
pub(super) struct Index<'a> {
    pub(super) keys: BTreeMap<&'a str, Key<'a>>,
    pub(super) treasures: BTreeMap<&'a str, Treasure<'a>>,
    pub(super) opens: BTreeMap<&'a str, Vec<Operation<'a, Open>>>,
    pub(super) changes: BTreeMap<&'a str, Vec<Operation<'a, Change>>>,
    pub(super) sightings: Vec<Operation<'a, Change>>,
    /// The reasons why the run could not finish its final reads.
    pub(super) unfinished: Vec<&'a str>,
}

impl<'a> Index<'a> {
    pub(super) fn new(history: &'a History) -> Self {
        let events = history.events();
        let mut index = Self::default();
        for (invocation, end) in pairs(events) {
            index.add(invocation, end);
        }
        for event in events {
            if let Op::Fault(fault) = &event.op
                && fault.name == UNFINISHED
            {
                let reason = fault.detail.as_deref().unwrap_or("the run is unfinished");
                index.unfinished.push(reason);
            }
        }
        for key in index.keys.values_mut() {
            key.seen.sort_by_key(|seen| seen.event);
            for polls in key.subscriptions.values_mut() {
                polls.sort_by_key(|seen| seen.event);
            }
        }
        index
    }

    fn add(&mut self, invocation: &'a Event, end: Option<&'a Event>) {
        let operation = Pair { invocation, end };
        match operation.latest_op() {
            Op::Append(op) => {
                let key = self.keys.entry(&op.key).or_default();
                key.by_value.entry(op.v).or_insert(key.appends.len());
                key.appends.push(operation.of(op));
            }
            Op::Resend(op) => {
                let key = self.keys.entry(&op.key).or_default();
                key.resends.push(operation.of(op));
            }
            Op::Read(op) => {
                let key = self.keys.entry(&op.key).or_default();
                key.seen.extend(operation.seen(op.entries.as_deref()));
                key.reads.push(operation.of(op));
            }
            Op::StaleRead(op) => {
                let key = self.keys.entry(&op.key).or_default();
                key.seen.extend(operation.seen(op.entries.as_deref()));
                key.stale_reads.push(operation.of(op));
            }
            Op::Poll(op) => {
                let key = self.keys.entry(&op.key).or_default();
                let seen = operation.seen(op.entries.as_deref());
                key.seen.extend(seen);
                key.subscriptions.entry(&op.sub).or_default().extend(seen);
            }
            Op::Open(op) => {
                let opens = self.opens.entry(&op.producer).or_default();
                opens.push(operation.of(op));
            }
            Op::Claim(op) => {
                let treasure = self.treasures.entry(&op.key).or_default();
                treasure.claims.push(operation.of(op));
            }
            Op::Who(op) => {
                let treasure = self.treasures.entry(&op.key).or_default();
                treasure.whos.push(operation.of(op));
            }
            Op::Change(op) => {
                let changes = self.changes.entry(&op.key).or_default();
                changes.push(operation.of(op));
            }
            Op::Saw(op) => self.sightings.push(operation.of(op)),
            Op::Fault(_) => {}
        }
    }
}

#[derive(Clone, Copy)]
struct Pair<'a> {
    invocation: &'a Event,
    end: Option<&'a Event>,
}

impl<'a> Pair<'a> {
    fn latest_op(&self) -> &'a Op {
        match self.end {
            Some(end) if end.kind == Kind::Ok => &end.op,
            _ => &self.invocation.op,
        }
    }

    fn of<T>(&self, op: &'a T) -> Operation<'a, T> {
        let end = self.end.filter(|end| end.kind != Kind::Info);
        Operation {
            invoked: self.invocation.index,
            ended: end.map(|end| (end.index, end.kind)),
            op,
        }
    }

    fn seen(&self, entries: Option<&'a [(u64, u64)]>) -> Option<Seen<'a>> {
        Some(Seen {
            event: self.end?.index,
            entries: entries?,
        })
    }
}

/// Pairs each client invocation with its completion, in invocation order.
fn pairs(events: &[Event]) -> Vec<(&Event, Option<&Event>)> {
    let mut pairs: Vec<(&Event, Option<&Event>)> = Vec::new();
    let mut open: HashMap<u64, usize> = HashMap::new();
    for event in events {
        let Process::Client(number) = event.process else {
            continue;
        };
        if event.kind == Kind::Invoke {
            open.insert(number, pairs.len());
            pairs.push((event, None));
        } else if let Some(position) = open.remove(&number) {
            pairs[position].1 = Some(event);
        }
    }
    pairs
}

pub(super) fn violation(
    invariant: Invariant,
    events: impl IntoIterator<Item = u64>,
    what: String,
) -> Violation {
    let mut events: Vec<u64> = events.into_iter().collect();
    events.sort_unstable();
    events.dedup();
    Violation {
        invariant,
        what,
        events,
    }
}
