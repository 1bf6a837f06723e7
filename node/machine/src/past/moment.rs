//! The search for the point in the log that an offset, a revision or a time names.

use super::{Archive, Past, PastError, damaged};
use crate::committed::{self, CommittedEvent, Filter};
use crate::{EffectType, EventType, Hunt, HuntState, RecordHeader, View};

/// A moment of a hunt, as a caller names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Moment {
    /// After every event below this offset.
    Offset(u64),
    /// After the hunt's event with this revision.
    Revision(u64),
    /// After every entry up to and including this log time, milliseconds since 1970.
    TimeMs(u64),
}

/// A moment, in all its measures.
#[derive(Debug, Clone, Copy, PartialEq, Eq, derive_more::Display)]
#[display("offset {end_offset} and revision {revision}")]
pub struct Point {
    /// Every event below this offset has happened.
    pub end_offset: u64,
    pub revision: u64,
    /// The log's time, milliseconds since 1970.
    pub time_ms: u64,
    /// The entries below this index have happened wholly, and this one may have in part.
    pub(super) next_index: u64,
    /// Whether a part of the entry at `next_index` has happened.
    pub(super) is_within_entry: bool,
}

impl Point {
    /// Returns the point of `view`, for one of its hunts.
    #[must_use]
    pub fn present(view: &View, hunt: &Hunt) -> Self {
        Self {
            end_offset: view.end_offset,
            revision: hunt.revision,
            time_ms: view.time_ms,
            next_index: view.last_applied.map_or(0, |last| last.index + 1),
            is_within_entry: false,
        }
    }

    /// Returns whether the event at `offset` is after this point, within its last entry.
    pub(super) fn is_before(self, offset: u64) -> bool {
        self.is_within_entry && offset >= self.end_offset
    }

    /// Returns the index of the last entry that has happened, wholly or in part.
    pub(super) fn last_index(self) -> u64 {
        self.next_index - u64::from(!self.is_within_entry)
    }
}

type Found<T, A> = Result<T, PastError<<A as Archive>::Error>>;

impl<A: Archive> Past<A> {
    /// Finds the point that `moment` names. A time after the log's names the present.
    ///
    /// # Errors
    /// When the moment is in the future, before the hunt's creation, or before the kept history.
    /// When the archive cannot be read.
    pub fn locate(&mut self, moment: Moment) -> Found<Point, A> {
        let present = self.present;
        let found = match moment {
            Moment::Offset(offset) if offset > present.end_offset => {
                return Err(PastError::Future { present });
            }
            Moment::Revision(revision) if revision > present.revision => {
                return Err(PastError::Future { present });
            }
            Moment::TimeMs(time_ms) if time_ms >= present.time_ms => Some(present),
            Moment::TimeMs(time_ms) => self.locate_time(time_ms)?,
            // The last event may be older than the history.
            Moment::Offset(offset) => self
                .locate_offset(offset)?
                .or((offset == present.end_offset).then_some(present)),
            Moment::Revision(revision) => match self.locate_revision(revision)? {
                None if revision == present.revision => Some(present),
                // The event is given up, but the state after it may be the earliest that is kept.
                None => Some(self.earliest()?).filter(|it| it.revision == revision),
                found => found,
            },
        };
        match found.filter(|point| point.revision > 0) {
            Some(point) => Ok(point),
            None => Err(self.too_early()?),
        }
    }

    /// Returns whether the archive has the hunt's history from its creation on.
    pub fn is_whole(&self) -> bool {
        self.created_index() >= self.archive.first_index()
    }

    /// Returns the error for a moment before [`Self::earliest`].
    pub(super) fn too_early(&mut self) -> Found<PastError<A::Error>, A> {
        let earliest = self.earliest()?;
        Ok(match self.is_whole() {
            true => PastError::BeforeCreation { earliest },
            false => PastError::NotKept { earliest },
        })
    }

    /// Returns the earliest point that can be folded: the hunt's creation, or the first event
    /// after the snapshot on which the kept history rests.
    pub fn earliest(&mut self) -> Found<Point, A> {
        let first = self.archive.first_index();
        let found = if self.is_whole() {
            self.locate_revision(1)?
        } else {
            let is_usable = |next: &u64| (first..self.present.next_index).contains(next);
            match self.archive.snapshots().into_iter().find(is_usable) {
                Some(next) => {
                    let first_offset = self.header(next)?.first_offset;
                    self.locate_offset(first_offset + 1)?
                }
                None => None,
            }
        };
        Ok(found.unwrap_or(self.present))
    }

    /// Returns the point of the hunt's start, or else the earliest.
    pub fn start(&mut self) -> Found<Point, A> {
        let earliest = self.earliest()?;
        match self
            .hunt
            .started_ms()
            .filter(|started_ms| *started_ms > earliest.time_ms)
        {
            Some(started_ms) => self.locate(Moment::TimeMs(started_ms)),
            None => Ok(earliest),
        }
    }

    /// Returns the point after the hunt's last change, or the present if that is not kept.
    pub fn last_change(&mut self) -> Found<Point, A> {
        match self.hunt.changes.last().or(self.hunt.entries.last()) {
            Some(index) if index >= self.archive.first_index() => self.point_in(index, u64::MAX),
            _ => Ok(self.present),
        }
    }

    /// Returns the log time at which the hunt was finished or cancelled. It is `None` for a hunt that
    /// is not over, and if that event is not kept or is from before feature level 5.
    pub fn end_ms(&mut self) -> Found<Option<u64>, A> {
        if self.hunt.state < HuntState::Finished {
            return Ok(None);
        }
        let first = self.archive.first_index().max(self.created_index());
        let has_hunt = |index: &u64| self.hunt.changes.iter_from(*index).next() == Some(*index);
        let transitions = self.topics.of_effect(EffectType::HuntStateChanged);
        let indexes: Vec<u64> = transitions.iter_from(first).filter(has_hunt).collect();
        let is_end = |committed: &CommittedEvent<'_>| {
            let kind = committed.event.kind.event_type();
            matches!(kind, EventType::HuntFinished | EventType::HuntCancelled)
        };
        for index in indexes.into_iter().rev() {
            if self.find_event(index, is_end)?.is_some() {
                return Ok(Some(self.header(index)?.time_ms));
            }
        }
        Ok(None)
    }

    pub(super) fn header(&mut self, index: u64) -> Found<RecordHeader, A> {
        let record = self
            .archive
            .record(index, index + 1)
            .map_err(PastError::Archive)?;
        RecordHeader::decode(&record).map_err(damaged(index))
    }

    /// Returns the first kept entry that `is_reached` holds for, or the index after the last.
    fn search(&mut self, is_reached: impl Fn(RecordHeader) -> bool) -> Found<u64, A> {
        let (mut low, mut high) = (self.archive.first_index(), self.present.next_index);
        while low < high {
            let middle = low + (high - low) / 2;
            match is_reached(self.header(middle)?) {
                true => high = middle,
                false => low = middle + 1,
            }
        }
        Ok(low)
    }

    fn locate_time(&mut self, mut time_ms: u64) -> Found<Option<Point>, A> {
        planted!(time_bound_exclusive(&mut time_ms));
        let later = self.search(|header| header.time_ms > time_ms)?;
        let last = later
            .checked_sub(1)
            .filter(|last| *last >= self.archive.first_index());
        last.map(|index| self.point_in(index, u64::MAX)).transpose()
    }

    fn locate_offset(&mut self, end_offset: u64) -> Found<Option<Point>, A> {
        let index = self.search(|header| header.first_offset + header.accepted >= end_offset)?;
        if index >= self.present.next_index || self.header(index)?.first_offset >= end_offset {
            return Ok(None);
        }
        self.point_in(index, end_offset).map(Some)
    }

    fn locate_revision(&mut self, revision: u64) -> Found<Option<Point>, A> {
        let found = self.find_revision(revision)?;
        let point = found.map(|(index, offset)| self.point_in(index, offset + 1));
        point.transpose()
    }

    /// Returns the log index and the offset of the event with `revision`, if the archive has it.
    pub fn find_revision(&mut self, revision: u64) -> Found<Option<(u64, u64)>, A> {
        let (mut low, mut high) = (self.archive.first_index(), self.present.next_index);
        while low < high {
            let middle = low + (high - low) / 2;
            let Some(index) = self
                .hunt
                .entries
                .iter_from(middle)
                .next()
                .filter(|it| *it < high)
            else {
                high = middle;
                continue;
            };
            match self.find_event(index, |event| event.revision >= revision)? {
                Some((offset, found)) if found == revision => return Ok(Some((index, offset))),
                Some(_) => high = middle,
                None => low = index + 1,
            }
        }
        Ok(None)
    }

    /// Returns the point at `end_offset` in the entry at `index`, or at the entry's end.
    fn point_in(&mut self, index: u64, end_offset: u64) -> Found<Point, A> {
        let header = self.header(index)?;
        let entry_end = header.first_offset + header.accepted;
        let end_offset = end_offset.min(entry_end);
        let is_within_entry = end_offset < entry_end;
        let next_index = index + u64::from(!is_within_entry);

        // The revision is that before the hunt's next event, which is in one of two entries.
        let mut revision = self.present.revision;
        for index in Vec::from_iter(self.hunt.entries.iter_from(next_index).take(2)) {
            if let Some((_, next)) = self.find_event(index, |event| event.offset >= end_offset)? {
                revision = next.saturating_sub(1);
                break;
            }
        }
        Ok(Point {
            end_offset,
            revision,
            time_ms: header.time_ms,
            next_index,
            is_within_entry,
        })
    }

    /// Returns the offset and the revision of the hunt's first wanted event in an entry.
    pub(super) fn find_event(
        &mut self,
        index: u64,
        mut is_wanted: impl FnMut(&CommittedEvent<'_>) -> bool,
    ) -> Found<Option<(u64, u64)>, A> {
        let record = self
            .archive
            .record(index, index + 1)
            .map_err(PastError::Archive)?;
        let entry = self
            .archive
            .entry(index, index + 1)
            .map_err(PastError::Archive)?;
        let filter = Filter {
            hunts: vec![self.hunt.id().to_owned()],
            ..Filter::default()
        };
        for event in committed::events_from(&entry, &record, 0, &filter).map_err(damaged(index))? {
            let event = event.map_err(damaged(index))?;
            if is_wanted(&event) {
                return Ok(Some((event.offset, event.revision)));
            }
        }
        Ok(None)
    }
}
