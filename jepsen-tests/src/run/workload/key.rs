//! One key: a hunt whose accepted events are the key's values. Clients read and poll the key,
//! which tracks the latest entry that they have seen.

use std::sync::{Mutex, MutexGuard, PoisonError};

use huntlog_client::proto::{
    CommittedEvent, Consistency, Filter, ReadRequest, Stale, consistency::Level,
};
use huntlog_client::{CallError, Client, Start, Subscription};

use super::super::stage::NodeClient;
use crate::history::{self, Op, Poll, Read, StaleRead};
use crate::values::{EntryPosition, values};

/// The bytes of an event in addition to its value.
pub(super) const PADDING_BYTES: usize = 56;

/// One hunt whose accepted events are the key's values.
#[derive(Debug)]
pub(crate) struct Key {
    pub(crate) name: String,
    /// The partition offset at which a read of the whole key starts.
    first_offset: u64,
    state: Mutex<KeyState>,
}

#[derive(Debug, Default)]
struct KeyState {
    /// The furthest entry known, with its offset in the partition.
    known: Option<EntryPosition>,
    /// The partition offset at which the subscription resumes.
    subscribed: u64,
    /// The number of entries that the subscription has delivered.
    delivered: u64,
}

impl Key {
    pub(super) fn new(name: String, first_offset: u64) -> Self {
        Self {
            name,
            first_offset,
            state: Mutex::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, KeyState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that a client knows of the entry at `place`.
    pub(super) fn note(&self, place: EntryPosition) {
        let mut state = self.state();
        state.known = state.known.max(Some(place));
    }

    /// The furthest known entry. It certainly exists and is near the end.
    pub(super) fn known(&self) -> Option<EntryPosition> {
        self.state().known
    }

    /// The number of entries that the subscription has delivered.
    pub(super) fn delivered(&self) -> u64 {
        self.state().delivered
    }

    fn filter(&self) -> Filter {
        Filter {
            hunts: vec![self.name.clone()],
            ..Filter::default()
        }
    }

    fn read_request(&self, from: Option<EntryPosition>, consistency: Option<Level>) -> ReadRequest {
        ReadRequest {
            from_offset: from.map_or(self.first_offset, |place| place.in_partition),
            filter: Some(self.filter()),
            consistency: Some(Consistency { level: consistency }),
            ..ReadRequest::default()
        }
    }

    /// Makes a linearizable read that starts at `from`, or at the key's beginning if `from` is
    /// `None`. Returns the position of the last entry.
    pub(super) async fn read(
        &self,
        client: &mut history::Client,
        reader: &Client,
        node: Option<u64>,
        from: Option<EntryPosition>,
    ) -> Result<Option<EntryPosition>, CallError> {
        let mut op = Read {
            key: self.name.clone(),
            from: from.map_or(0, |place| place.in_key),
            node,
            ..Read::default()
        };
        let open = client.invoke(Op::Read(op.clone()));
        match collect(reader, self.read_request(from, None)).await {
            Ok(events) => {
                let last = events
                    .last()
                    .and_then(|event| EntryPosition::new(event.revision, event.offset));
                if let Some(last) = last {
                    self.note(last);
                }
                let entries = values(&events);
                op.end = Some(entries.last().map_or(op.from, |(offset, _)| offset + 1));
                op.entries = Some(entries);
                open.ok(Op::Read(op));
                Ok(last)
            }
            Err(error) => {
                open.info(&error);
                Err(error)
            }
        }
    }

    /// Makes a stale read of a node's own copy. It starts at `from`, or at the key's beginning
    /// if `from` is `None`. If `known` is given, the node must have that entry before it
    /// answers.
    pub(super) async fn stale_read(
        &self,
        client: &mut history::Client,
        node: &NodeClient,
        from: Option<EntryPosition>,
        known: Option<EntryPosition>,
    ) -> Result<(), CallError> {
        let mut op = StaleRead {
            key: self.name.clone(),
            from: from.map_or(0, |place| place.in_key),
            min_offset: known.map_or(0, |place| place.in_key + 1),
            node: Some(node.id),
            ..StaleRead::default()
        };
        let open = client.invoke(Op::StaleRead(op.clone()));
        let stale = Level::Stale(Stale {
            min_offset: known.map_or(self.first_offset, |place| place.in_partition + 1),
        });
        match collect(&node.client, self.read_request(from, Some(stale))).await {
            Ok(events) => {
                let entries = values(&events);
                op.end = Some(entries.last().map_or(op.from, |(offset, _)| offset + 1));
                op.entries = Some(entries);
                open.ok(Op::StaleRead(op));
                Ok(())
            }
            Err(error) => {
                open.info(&error);
                Err(error)
            }
        }
    }

    /// Continues the key's subscription on this node.
    pub(super) fn subscription(&self, node: &Client) -> Subscription {
        let start = Start::Offset(self.state().subscribed.max(self.first_offset));
        node.subscribe(start, Some(self.filter()))
    }

    pub(super) async fn poll(
        &self,
        client: &mut history::Client,
        subscription: &mut Subscription,
    ) -> Result<(), CallError> {
        let mut op = Poll {
            key: self.name.clone(),
            sub: format!("sub-{}", self.name),
            entries: None,
        };
        let open = client.invoke(Op::Poll(op.clone()));
        match subscription.next_page().await {
            Ok(events) => {
                let entries = values(&events);
                let mut state = self.state();
                state.subscribed = subscription.next_offset().unwrap_or(state.subscribed);
                state.delivered += entries.len() as u64;
                drop(state);
                op.entries = Some(entries);
                open.ok(Op::Poll(op));
                Ok(())
            }
            Err(error) => {
                open.info(&error);
                Err(error)
            }
        }
    }
}

async fn collect(client: &Client, request: ReadRequest) -> Result<Vec<CommittedEvent>, CallError> {
    let mut reader = client.read(request);
    let mut events = Vec::new();
    while let Some(page) = reader.next_page().await? {
        events.extend(page);
    }
    Ok(events)
}
