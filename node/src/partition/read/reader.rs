//! Reads the events of a partition in order: the newest from the tail in memory, older ones
//! from disk.

use std::ops::ControlFlow;
use std::sync::Arc;

use either::Either;
use huntlog_machine::committed::{self, CommittedEvent, Filter};
use huntlog_machine::{Blanker, DecodeError, RecordHeader, View};
use tokio::sync::OwnedSemaphorePermit;

use super::disk::{ReadEntry, ReadEventsError, known_earliest, read_disk, read_wanted};
use super::fan_out::Subscription;
use super::matches::{Matches, Place};
use super::newest_places::{Sighting, Stretch};
use super::player_index::PlayerIndex;
use super::positions::{has_whole_history, index_of_offset};
use super::tail::{AppliedMark, TailLookup};
use crate::limits;
use crate::partition::replica::Replica;

/// The decision of a reader's sink after each event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Flow {
    /// The sink takes more.
    More,
    /// This event has filled the sink.
    Full,
}

/// The amount of work that a reader does at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    /// About as much as a query. A short step scans nothing on the disk, and may make no progress.
    Short,
    /// At least one entry. A long step waits for a turn of the read pool.
    Long,
}

/// What a reader finds at its position.
enum Fetched {
    /// Entries from the disk come with a permit, which counts them in a memory budget until they are
    /// delivered.
    Entries(Vec<ReadEntry>, Option<OwnedSemaphorePermit>),
    /// The next entry has not been applied yet.
    End,
    /// The next entry costs more than a short step may.
    NotInThisStep,
}

/// A reader of the partition's events: its position, and the filter for the events it
/// delivers.
pub(crate) struct EventReader {
    replica: Arc<Replica>,
    /// The filter without its players, which [`Filter::matches`] would search one by one.
    filter: Filter,
    /// The filter's players, sorted.
    players: Vec<String>,
    /// The log index of the next entry.
    next_index: u64,
    /// The offset below which every matching event has been delivered.
    next_offset: u64,
    /// The next entry, if it is still in memory from the last message, with its permit from
    /// the readers' shared budget.
    kept: Option<(ReadEntry, OwnedSemaphorePermit)>,
    /// The size of the entries that have been passed so far.
    read_bytes: usize,
    /// The matches ahead that the subscription has supplied.
    known: Matches,
    subscription: Option<Subscription>,
    player_index: Option<PlayerIndex>,
    /// The stretch that takes the events in place of a sink, during a survey.
    surveyed: Option<Stretch>,
}

impl EventReader {
    /// Like [`Self::new`], but needs none of the history that cannot match. For example, a hunt
    /// needs none from before its creation.
    pub(crate) async fn for_client(
        replica: Arc<Replica>,
        offset: u64,
        filter: Filter,
    ) -> Result<Self, ReadEventsError> {
        let opened = Self::new(replica.clone(), offset, filter.clone()).await;
        if let Err(ReadEventsError::BeforeHistory { earliest, .. }) = opened
            && has_whole_history(&replica, &filter)
        {
            return Self::new(replica, earliest, filter).await;
        }
        opened
    }

    /// Creates a reader of the events that match `filter`, from `offset` on.
    ///
    /// # Errors
    /// When `offset` is older than the kept history.
    pub(crate) async fn new(
        replica: Arc<Replica>,
        offset: u64,
        mut filter: Filter,
    ) -> Result<Self, ReadEventsError> {
        // A repeated id would find its events twice.
        for ids in [
            &mut filter.hunts,
            &mut filter.hunt_prefixes,
            &mut filter.players,
        ] {
            ids.sort_unstable();
            ids.dedup();
        }
        // Equal filters share a feed and an index.
        filter.types.sort_unstable();
        filter.effects.sort_unstable();
        let mark = replica.tail().mark();
        let next_index = match known_earliest(&replica, mark) {
            // The search on disk would cost more than the rest of an indexed read.
            Some((index, earliest)) if offset == earliest && !filter.players.is_empty() => index,
            _ => index_of_offset(&replica, offset, mark).await?,
        };
        Ok(Self {
            replica,
            players: std::mem::take(&mut filter.players),
            filter,
            next_index,
            next_offset: offset,
            kept: None,
            read_bytes: 0,
            known: Matches::default(),
            subscription: None,
            player_index: None,
            surveyed: None,
        })
    }

    /// Uses and extends the index of players' events, if the filter names players.
    pub(crate) fn with_player_index(mut self) -> Self {
        if !self.players.is_empty() {
            self.use_index();
        }
        self
    }

    /// Takes all matching events from the reader's position on, so that it need not scan for them.
    pub(crate) fn with_matches(self, known: Matches) -> Self {
        Self { known, ..self }
    }

    fn use_index(&mut self) {
        let indexes = &self.replica.budgets.player_indexes;
        self.player_index = Some(indexes.of(self.replica.log().id(), &self.filter, &self.players));
    }

    /// Has new entries matched for this reader from now on. Without a filter, all events match.
    pub(crate) fn subscribe(&mut self) {
        let filter = Filter {
            players: self.players.clone(),
            ..self.filter.clone()
        };
        if filter == Filter::default() {
            return;
        }
        let subscription = Subscription::new(self.replica.clone(), &filter);
        // With custom events, a scan finds little else than it delivers.
        if self.players.is_empty() && filter.excludes_custom() && subscription.is_shared() {
            self.use_index();
        }
        if let Some(index) = &mut self.player_index {
            index.is_subscribed = true;
        }
        self.subscription = Some(subscription);
    }

    /// Goes back to `offset`. Fails as [`Self::new`] does.
    pub(crate) async fn rewind(&mut self, offset: u64) -> Result<(), ReadEventsError> {
        let index = index_of_offset(&self.replica, offset, self.replica.tail().mark()).await?;
        (self.next_index, self.next_offset) = (index, offset);
        (self.kept, self.known) = (None, Matches::default());
        Ok(())
    }

    /// Returns the end of a read of the offsets below `offset`, which are applied up to `mark`. The read
    /// passes whole entries, so it can deliver later events too.
    pub(crate) async fn end_at(
        &self,
        offset: u64,
        mark: AppliedMark,
    ) -> Result<AppliedMark, ReadEventsError> {
        let next_index = match offset {
            _ if offset >= mark.end_offset => return Ok(mark),
            _ if offset <= self.next_offset => 0,
            _ => index_of_offset(&self.replica, offset - 1, mark).await? + 1,
        };
        Ok(AppliedMark {
            next_index,
            end_offset: offset,
            ..mark
        })
    }

    /// Notes the places of each player's newest events below `until_offset`, which is applied up to `mark`.
    pub(super) async fn survey(
        mut self,
        until_offset: u64,
        mark: AppliedMark,
    ) -> Result<Stretch, ReadEventsError> {
        let end = self.end_at(until_offset, mark).await?;
        self.surveyed = Some(Stretch::new(self.next_offset..until_offset));
        let mut step = Step::Short;
        while !self.next_chunk(end, step, |_, _| Flow::More).await? {
            step = Step::Long;
        }
        Ok(self.surveyed.expect("it was set above"))
    }

    /// Returns the end up to which a subscriber reads next.
    pub(crate) fn subscribed_end(&mut self) -> AppliedMark {
        match &mut self.subscription {
            Some(subscription) => subscription.mark(),
            None => self.replica.tail().mark(),
        }
    }

    /// Waits until there may be a new event for a subscriber that has reached its end.
    pub(crate) async fn wait_for_match(&mut self) {
        match &mut self.subscription {
            Some(subscription) => subscription.matched().await,
            None => {
                self.replica
                    .wait_for_events(&self.filter, self.next_offset)
                    .await
            }
        }
    }

    /// Returns the offset to resume from: every matching event below it has been delivered.
    pub(crate) fn next_offset(&self) -> u64 {
        self.next_offset
    }

    /// Returns the partition's present state.
    pub(crate) fn view(&self) -> View {
        self.replica.machine().view().clone()
    }

    /// Returns the size of the entries that have been passed so far, with a small charge for each gap
    /// that was skipped on disk.
    pub(crate) fn read_bytes(&self) -> usize {
        self.read_bytes
    }

    /// Passes the matching events up to `end` to `sink`, in order and each with its log index.
    /// Stops early when the sink is full. Returns whether `end` was reached.
    ///
    /// Does only one `step`, so that other readers get their turn, and the caller can report
    /// progress even if few events match.
    pub(crate) async fn next_chunk(
        &mut self,
        end: AppliedMark,
        step: Step,
        mut sink: impl FnMut(u64, &CommittedEvent<'_>) -> Flow,
    ) -> Result<bool, ReadEventsError> {
        let (mut budget, _turn) = match step {
            Step::Short => (threshold!(SHORT_STEP_BYTES_MAX), None),
            Step::Long => {
                let turn = self.replica.budgets.read_pool.take_turn().await;
                (threshold!(LONG_STEP_BYTES_TARGET), Some(turn))
            }
        };
        let mut kept = self.kept.take();
        let view = {
            let machine = self.replica.machine();
            (machine.view().erasure_end_offset() > 0).then(|| machine.view().clone())
        };
        let mut blanker = view.as_ref().map(Blanker::new);
        let mut sink = |index, mut event: CommittedEvent<'_>| {
            if let Some(blanker) = &mut blanker {
                blanker.blank(&mut event);
            }
            sink(index, &event)
        };
        let mut chunks_passed = 0;
        while self.skip_to_concerned(end.next_index) {
            let is_scan = !self.known.covers(self.next_index);
            if budget == 0 {
                return Ok(false);
            }
            if is_scan
                && !planted!(PlayerIndexUnused)
                && self.deliver_copies(end.next_index, &mut budget, &mut sink)
            {
                chunks_passed += 1;
                continue;
            }
            // Streams that resume together stay close, or the first would evict what the last need.
            if is_scan
                && self.subscription.is_some()
                && chunks_passed >= limits::PLAYER_INDEX_LEAD_CHUNKS
            {
                return Ok(false);
            }
            let fetching = self.fetch(end.next_index, step, &mut budget, &mut kept);
            let (entries, room) = match fetching.await? {
                Fetched::Entries(entries, room) => (entries, room),
                Fetched::End => break,
                Fetched::NotInThisStep => return Ok(false),
            };
            for entry in entries {
                if entry.index > self.next_index {
                    self.read_bytes += limits::READ_RUN_COST_BYTES;
                    self.skip_to(entry.index);
                }
                let cost = self.cost_of(&entry);
                crossed!(LONG_STEP_BYTES_TARGET if step == Step::Long && (1..=cost).contains(&budget));
                budget = budget.saturating_sub(cost);
                if self.deliver(&entry, &mut sink)? == Flow::Full {
                    if let Some(room) = room {
                        drop(room);
                        self.keep(entry);
                    }
                    return Ok(false);
                }
                self.next_index = entry.index + 1;
                self.read_bytes += entry.data.len();
            }
        }
        self.next_offset = self.next_offset.max(end.end_offset);
        Ok(true)
    }

    /// Returns the next entries: from the tail, from the last message, or from the disk. A scan of the
    /// disk uses up the `budget`.
    async fn fetch(
        &self,
        end_index: u64,
        step: Step,
        budget: &mut usize,
        kept: &mut Option<(ReadEntry, OwnedSemaphorePermit)>,
    ) -> Result<Fetched, ReadEventsError> {
        let is_scan = !self.known.covers(self.next_index);
        let is_short_scan = step == Step::Short && is_scan;
        match self.replica.tail().get(self.next_index) {
            TailLookup::NotYet => return Ok(Fetched::End),
            TailLookup::Entry(entry) if is_short_scan && entry.data.len() > *budget => {
                crossed!(SHORT_STEP_BYTES_MAX);
                return Ok(Fetched::NotInThisStep);
            }
            TailLookup::Entry(entry) => {
                return Ok(Fetched::Entries(vec![ReadEntry::from(&*entry)], None));
            }
            TailLookup::Older if is_short_scan => return Ok(Fetched::NotInThisStep),
            TailLookup::Older => {}
        }
        if let Some((entry, room)) = kept.take().filter(|(it, _)| it.index == self.next_index) {
            return Ok(Fetched::Entries(vec![entry], Some(room)));
        }
        let short = &self.replica.budgets.short_steps_on_disk;
        let waiting = (step == Step::Short).then(|| short.try_acquire());
        if let Some(Err(_)) = waiting {
            return Ok(Fetched::NotInThisStep);
        }
        let (entries, place) = self.read_concerned(end_index).await?;
        if is_scan || entries.is_empty() {
            *budget = 0;
        }
        Ok(Fetched::Entries(entries, Some(place)))
    }

    /// Advances to `end` if that needs no entry to be read. Returns whether it has.
    pub(crate) fn skip_to_end(&mut self, end: AppliedMark) -> bool {
        let reached = !self.skip_to_concerned(end.next_index);
        if reached {
            self.next_offset = self.next_offset.max(end.end_offset);
        }
        reached
    }

    /// Whether the indexes of hunts and of topics can rule entries out.
    fn can_skip(&self) -> bool {
        !self.filter.admits_all_hunts() || self.filter.is_indexed()
    }

    /// Returns the work of passing `entry`, as the bytes of log that take as long to scan.
    fn cost_of(&self, entry: &ReadEntry) -> usize {
        let bytes = entry.data.len();
        if self.known.covers(entry.index) {
            let events = self.known.in_entry(entry.index).len();
            (1 + events) * limits::STEP_ITEM_COST_BYTES + bytes / limits::SCAN_TO_LOAD_RATIO
        } else {
            limits::STEP_ITEM_COST_BYTES + bytes
        }
    }

    /// Reads the next entries that can match from the disk.
    async fn read_concerned(
        &self,
        end_index: u64,
    ) -> Result<(Vec<ReadEntry>, OwnedSemaphorePermit), ReadEventsError> {
        let range = self.next_index..end_index;
        if self.known.covers(range.start) {
            let known = self.known.clone();
            let range = range.start..range.end.min(known.end_index);
            read_wanted(&self.replica, range, move |index| known.next_index(index)).await
        } else if self.can_skip() {
            let (replica, filter) = (self.replica.clone(), self.filter.clone());
            let next = move |index| replica.machine().view().next_concerned(&filter, index);
            read_wanted(&self.replica, range, next).await
        } else {
            read_disk(&self.replica, range, self.replica.place_to_read().await).await
        }
    }

    /// Skips the entries that are known to have no match. Returns false when no entry is left
    /// before `end_index`.
    fn skip_to_concerned(&mut self, end_index: u64) -> bool {
        while self.next_index < end_index {
            let next = self.next_concerned().min(end_index);
            if next == self.next_index {
                return true;
            }
            self.skip_to(next);
        }
        false
    }

    /// Returns the next entry that the known matches do not rule out. Beyond them, asks the indexes
    /// of hunts and of topics.
    fn next_concerned(&mut self) -> u64 {
        let index = self.next_index;
        if !self.known.covers(index) {
            let of_feed = self.subscription.as_ref().and_then(|feed| feed.find(index));
            self.known = of_feed.unwrap_or_default();
        }
        if self.known.covers(index) {
            return self.known.next_index(index).unwrap_or(self.known.end_index);
        }
        if !self.can_skip() {
            return index;
        }
        let machine = self.replica.machine();
        // The state of a replica that has been unloaded rules nothing out.
        let applied_end = machine.view().last_applied().map_or(0, |id| id.index + 1);
        let next = machine.view().next_concerned(&self.filter, index);
        next.unwrap_or(applied_end.max(index))
    }

    fn skip_to(&mut self, index: u64) {
        // Known matches say nothing of other players, but the indexes of hunts and of topics do.
        if !self.known.covers(self.next_index)
            && let Some(players) = &self.player_index
        {
            players.add_gap(self.next_index..index);
        }
        self.next_index = index;
    }

    /// Keeps an entry in memory for the next message, if there is room. Otherwise it is
    /// read again. Called when one of the entry's events has filled the sink.
    fn keep(&mut self, entry: ReadEntry) {
        let bytes = entry.data.len() + entry.record.len();
        // Only large entries are kept. A small one costs little to read again, and can be a
        // slice of a much larger buffer, which would then stay in memory as a whole.
        if bytes >= threshold!(READ_MESSAGE_BYTES_TARGET) {
            let room = self.replica.room_to_keep(bytes);
            crossed!(ENTRIES_KEPT_BYTES_MAX if room.is_none());
            self.kept = room.map(|room| (entry, room));
        }
    }

    fn wants_player(&self, committed: &CommittedEvent<'_>) -> bool {
        let player = committed.event.player;
        self.players.is_empty()
            || self
                .players
                .binary_search_by_key(&player, String::as_str)
                .is_ok()
    }

    /// Delivers events from the index, if that covers the next entry. A full sink uses up the `budget`.
    fn deliver_copies(
        &mut self,
        end_index: u64,
        budget: &mut usize,
        sink: &mut impl FnMut(u64, CommittedEvent<'_>) -> Flow,
    ) -> bool {
        let Some(index) = &self.player_index else {
            return false;
        };
        let mut next_offset = self.next_offset;
        let visited = index.visit(
            self.next_index..end_index,
            next_offset,
            |log_index, event| {
                next_offset = event.offset + 1;
                *budget = budget.saturating_sub(limits::STEP_ITEM_COST_BYTES);
                crossed!(PLAYER_INDEX_BUCKETS if !self.wants_player(&event));
                if self.wants_player(&event) && sink(log_index, event) == Flow::Full {
                    *budget = 0;
                }
                if *budget == 0 {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            },
        );
        let Some(next_index) = visited else {
            return false;
        };
        *budget = budget.saturating_sub(limits::STEP_ITEM_COST_BYTES * self.players.len().max(1));
        (self.next_index, self.next_offset) = (next_index, next_offset);
        true
    }

    fn deliver(
        &mut self,
        entry: &ReadEntry,
        sink: &mut impl FnMut(u64, CommittedEvent<'_>) -> Flow,
    ) -> Result<Flow, ReadEventsError> {
        let index = entry.index;
        let decode = |source| ReadEventsError::Decode { index, source };
        let is_scan = !self.known.covers(index);
        measured!(
            ENTRIES_SCANNED,
            (is_scan && !self.players.is_empty() && self.filter.excludes_custom()).into()
        );
        if is_scan && let Some(players) = &self.player_index {
            players.add_entry(entry);
        }
        if entry.data.is_empty() {
            return Ok(Flow::More);
        }
        let header = RecordHeader::decode(&entry.record).map_err(decode)?;
        if let Some(stretch) = &mut self.surveyed {
            survey_entry(entry, &self.filter, stretch).map_err(decode)?;
            return Ok(Flow::More);
        }
        let (data, record) = (&entry.data, &entry.record);
        let events = if self.known.covers(index) {
            let places = self.known.in_entry(index).iter();
            Either::Left(places.map(|place| place.bookmark.event(data, record)))
        } else {
            let scan = committed::events_from(data, record, self.next_offset, &self.filter);
            Either::Right(scan.map_err(decode)?)
        };
        for event in events {
            let event = event.map_err(decode)?;
            if event.offset < self.next_offset || !self.wants_player(&event) {
                continue;
            }
            self.next_offset = event.offset + 1;
            if sink(index, event) == Flow::Full {
                self.next_offset += u64::from(planted!(FullMessageOffByOne));
                return Ok(Flow::Full);
            }
        }
        self.next_offset = self.next_offset.max(header.first_offset + header.accepted);
        Ok(Flow::More)
    }
}

/// Adds the events of `entry` that match `filter` to `stretch`, as far as they lie within it.
fn survey_entry(
    entry: &ReadEntry,
    filter: &Filter,
    stretch: &mut Stretch,
) -> Result<(), DecodeError> {
    let offsets = stretch.offsets.clone();
    let mut events = committed::events_from(&entry.data, &entry.record, offsets.start, filter)?;
    while let Some(committed) = events.next().transpose()?
        && committed.offset < offsets.end
    {
        let player = committed.event.player;
        match events.bookmark(&committed) {
            _ if player.is_empty() => {}
            Some(bookmark) => {
                let index = entry.index;
                let place = Place { index, bookmark };
                let offset = committed.offset;
                stretch.push(player, Sighting { offset, place });
            }
            None => stretch.is_incomplete = true,
        }
    }
    Ok(())
}

#[cfg(test)]
#[path = "reader_tests.rs"]
mod tests;
