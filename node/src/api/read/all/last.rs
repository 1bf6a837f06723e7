//! The newest events of several partitions, in the order of their times.
//!
//! Ten thousand events can have gigabytes. So a first pass keeps only the places of each partition's
//! newest events, and chooses among those. A second pass fetches the chosen events, a page's worth at a
//! time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use futures::{StreamExt as _, stream};
use huntlog_proto::encoded::{Events, Page, PageHead};
use huntlog_proto::v1;
use huntlog_util::time::ns_of;
use itertools::Itertools as _;
use prost::Message as _;
use prost_types::Timestamp;

use super::super::page_sender::Interruption;
use super::outlet::{Outlet, Sender};
use super::read::end_of_read;
use super::selection::Selection;
use crate::errors::ApiError;
use crate::limits;
use crate::wire::cursor::{Cursor, Position};

/// An event that has been found.
#[derive(Debug, Clone, Copy)]
struct Place {
    time: Timestamp,
    partition: u32,
    offset: u64,
    size_bytes: usize,
}

impl Place {
    fn order(&self) -> (i128, u32, u64) {
        (ns_of(self.time), self.partition, self.offset)
    }
}

/// The result of the first pass in one partition.
struct Searched {
    places: Vec<Place>,
    last_head: PageHead,
    skipped: Option<v1::Skipped>,
}

pub(super) struct Merge {
    /// The chosen events that have not been sent, oldest first.
    places: VecDeque<Place>,
    /// The head of each partition's last page in the first pass.
    last_heads: BTreeMap<u32, PageHead>,
    /// The number of events after which the read stops early.
    max_events: usize,
}

impl Merge {
    /// Chooses the events, and moves the cursor to the first of them.
    pub(super) async fn find(
        selection: &Selection,
        outlet: &mut Outlet,
        shared: v1::ReadRequest,
    ) -> Result<Self, ApiError> {
        let count = shared.last as usize;
        let start = outlet.cursor.clone();
        let mut places = Vec::new();
        let mut last_heads = BTreeMap::new();
        let mut cut_short = Vec::new();

        // An interrupted read goes on only where it has events left.
        let unfinished = start.positions.iter().filter(|(_, it)| it.end.is_some());
        let unfinished = BTreeSet::from_iter(unfinished.map(|(id, _)| *id));
        let covered = selection.partitions();
        let is_wanted = |id: &&u32| unfinished.is_empty() || unfinished.contains(id);
        let (partitions, finished): (Vec<u32>, Vec<u32>) = covered.iter().partition(is_wanted);

        // The other offsets have to survive a restore too, which an empty read checks.
        if !selection.foreign_id_of(&start).is_empty() {
            for id in finished {
                let empty = v1::ReadRequest {
                    until_offset: Some(0),
                    ..v1::ReadRequest::default()
                };
                selection.read(id, &start, empty).await?;
            }
        }

        let searches = stream::iter(partitions).map(|id| {
            let request = v1::ReadRequest {
                max_events: 0,
                until_offset: start.positions.get(&id).and_then(|it| it.end),
                ..shared.clone()
            };
            search(selection, id, &start, request)
        });
        let mut searches = searches.buffered(limits::PARTITIONS_SEARCHED_MAX);
        while let Some(searched) = searches.next().await {
            let searched = searched?;
            places.extend(searched.places);
            places.sort_by_key(Place::order);
            places.drain(..places.len().saturating_sub(count));
            cut_short.extend(searched.skipped);
            last_heads.insert(searched.last_head.partition, searched.last_head);
        }
        if selection.partitions() != covered {
            return Err(ApiError::PoolAdded);
        }

        // A partition's deleted events matter only if they can be newer than the oldest chosen one.
        let oldest = places.first().filter(|_| places.len() == count);
        for skipped in cut_short {
            let empty = v1::ReadRequest {
                from_time: oldest.map(|place| place.time),
                until_offset: Some(0),
                ..v1::ReadRequest::default()
            };
            let opened = selection.read(skipped.partition, &start, empty).await?;
            outlet.skip(opened.skipped);
        }

        let merge = Self {
            places: places.into(),
            last_heads,
            max_events: match shared.max_events {
                0 => usize::MAX,
                most => usize::try_from(most).unwrap_or(usize::MAX),
            },
        };
        merge.place_cursor(outlet)?;
        Ok(merge)
    }

    /// Moves each partition's position to its first chosen event, or else to its end.
    fn place_cursor(&self, outlet: &mut Outlet) -> Result<(), ApiError> {
        for (partition, head) in &self.last_heads {
            outlet.pass(head)?;
            if let Some(first) = self.places.iter().find(|it| it.partition == *partition) {
                let position = outlet.cursor.position(*partition);
                *position = Position::passing(first.offset, passed_before(head, first.offset));
                position.end = Some(head.end_offset);
            }
        }
        Ok(())
    }

    /// Takes the places of the next events, up to the usual size of a page.
    fn next_chunk(&mut self) -> Vec<Place> {
        let mut size_bytes = 0;
        let has_room = |place: &&Place| {
            let has_room = size_bytes < threshold!(READ_MESSAGE_BYTES_TARGET);
            size_bytes += place.size_bytes;
            has_room
        };
        let count = self.places.iter().take_while(has_room).count();
        self.places.drain(..count).collect()
    }

    /// Returns the head of a page that ends with the event at `place`.
    fn head_after(&self, place: Place, is_last_of_partition: bool) -> PageHead {
        let last_head = self.last_heads[&place.partition].clone();
        if is_last_of_partition {
            return last_head;
        }
        PageHead {
            next_offset: place.offset + 1,
            passed_freezes: passed_before(&last_head, place.offset + 1),
            ..last_head
        }
    }
}

impl Sender for Merge {
    async fn send_all(
        &mut self,
        selection: &Selection,
        outlet: &mut Outlet,
    ) -> Result<(), Interruption> {
        // The client learns each partition's end and staleness, also if none of its events is chosen.
        for head in self.last_heads.values() {
            let head = PageHead {
                partition: head.partition,
                end_offset: head.end_offset,
                staleness: head.staleness,
                ..PageHead::default()
            };
            outlet.report(head).await?;
        }

        let last_offsets =
            BTreeMap::from_iter(self.places.iter().map(|it| (it.partition, it.offset)));
        let Some(newest) = self.places.back().map(Place::order) else {
            return outlet.report(end_of_read()).await;
        };
        self.places.truncate(self.max_events);
        while !self.places.is_empty() {
            let chunk = self.next_chunk();
            let size_bytes = chunk.iter().map(|place| place.size_bytes).sum();
            let _room = selection.context.budgets().reserve_arriving(size_bytes)?;
            let mut fetched = fetch(selection, &outlet.cursor, &chunk).await?;

            // A page has the events of one partition, so each run of them gets its own.
            for run in chunk.chunk_by(|one, next| one.partition == next.partition) {
                let last = run[run.len() - 1];
                let mut events = Events::default();
                let own = fetched.entry(last.partition).or_default();
                for event in own.drain(..run.len()) {
                    events.add(|out| event.encode_raw(out));
                }
                let is_last_of_partition = last_offsets[&last.partition] == last.offset;
                let head = PageHead {
                    at_end: last.order() == newest,
                    ..self.head_after(last, is_last_of_partition)
                };
                outlet.send((Page { head, events }, None)).await?;
            }
            outlet.emptied().await?;
        }
        Ok(())
    }
}

fn passed_before(head: &PageHead, offset: u64) -> Vec<u64> {
    let passed = head.passed_freezes.iter().copied();
    passed.filter(|freeze| *freeze < offset).collect()
}

/// Finds the newest events of one partition, among those that can be read.
async fn search(
    selection: &Selection,
    partition: u32,
    start: &Cursor,
    request: v1::ReadRequest,
) -> Result<Searched, ApiError> {
    let mut opened = selection
        .read_or_skip(partition, start, request, true)
        .await?;
    let mut searched = Searched {
        places: Vec::new(),
        last_head: PageHead::default(),
        skipped: opened.skipped,
    };
    while let Some((page, _budget)) = opened.next().await? {
        let places = decode(&page)?.into_iter().map(|event| Place {
            time: event.committed_at.unwrap_or_default(),
            partition,
            offset: event.offset,
            size_bytes: event.encoded_len(),
        });
        searched.places.extend(places);
        searched.last_head = PageHead {
            revision: None,
            ..page.head
        };
    }
    Ok(searched)
}

/// Returns the events at the places of `chunk`, by partition.
async fn fetch(
    selection: &Selection,
    cursor: &Cursor,
    chunk: &[Place],
) -> Result<BTreeMap<u32, VecDeque<v1::CommittedEvent>>, ApiError> {
    let mut fetched = BTreeMap::new();
    for partition in BTreeSet::from_iter(chunk.iter().map(|place| place.partition)) {
        let own = chunk.iter().filter(|place| place.partition == partition);
        let offsets = own.map(|place| place.offset).collect_vec();
        // `last` lets the partition use the places that it remembers, instead of a scan.
        let request = v1::ReadRequest {
            until_offset: offsets.last().map(|offset| offset + 1),
            last: u32::try_from(offsets.len() + 1)
                .unwrap_or(u32::MAX)
                .min(limits::READ_LAST_MAX),
            ..v1::ReadRequest::default()
        };
        let mut opened = selection
            .read_or_skip(partition, cursor, request, false)
            .await?;
        let mut events = VecDeque::new();
        while let Some((page, _budget)) = opened.next().await? {
            events.extend(decode(&page)?);
        }
        // A thaw, or a player who is hidden, can have changed the public's events since the first pass.
        if !events.iter().map(|event| event.offset).eq(offsets) {
            return Err(ApiError::EventsChanged);
        }
        fetched.insert(partition, events);
    }
    Ok(fetched)
}

fn decode(page: &Page) -> Result<Vec<v1::CommittedEvent>, ApiError> {
    page.events.decode().map_err(|_| ApiError::Dropped)
}
