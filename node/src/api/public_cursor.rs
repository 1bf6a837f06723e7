//! The offset from which a public reader continues.
//!
//! A freeze withholds a hunt's events, and the thaw makes them public. The reader's offset therefore
//! waits at the freeze, and the reading goes back there after the thaw. Only a delivery moves the
//! offset past a freeze: that of another hunt's event, or of an erasure. The thaw then ends the stream
//! with an error, because clients drop an event that comes after a higher offset.

use std::collections::BTreeMap;
use std::sync::Arc;

use either::Either;
use huntlog_access::Identity;
use huntlog_machine::View;
use huntlog_machine::committed::CommittedEvent;

use crate::errors::ApiError;

pub(super) struct PublicCursor {
    identity: Arc<Identity>,
    /// The hunts of the filter; empty for all.
    hunts: Vec<String>,
    offset: u64,
    /// The offset of the first event that each frozen hunt has withheld from this reader.
    withheld: BTreeMap<String, u64>,
}

impl PublicCursor {
    pub(super) fn new(identity: Arc<Identity>, hunts: Vec<String>, offset: u64) -> Self {
        Self {
            identity,
            hunts,
            offset,
            withheld: BTreeMap::new(),
        }
    }

    pub(super) fn offset(&self) -> u64 {
        self.offset
    }

    pub(super) fn has_withheld(&self) -> bool {
        !self.withheld.is_empty()
    }

    /// Notes the freezes that an earlier stream has passed, if this one continues it.
    pub(super) fn resume(&mut self, view: &View) {
        let passed = self.freezes(view).filter(|(_, at)| *at < self.offset);
        self.withheld = passed.map(|(hunt, at)| (hunt.to_owned(), at)).collect();
    }

    pub(super) fn note_delivered(&mut self, committed: &CommittedEvent<'_>) {
        self.offset = committed.offset + 1;
    }

    pub(super) fn note_omitted(&mut self, view: &View, committed: &CommittedEvent<'_>) {
        let (hunt, offset) = (committed.event.hunt, committed.offset);
        if is_frozen_at(view, hunt, offset)
            && self.identity.reaches_hunt(hunt)
            && !self.withheld.contains_key(hunt)
        {
            self.withheld.insert(hunt.to_owned(), offset);
        }
    }

    /// Moves to `offset`, up to which the log has been read, unless a freeze comes first. To wait
    /// only at a withheld event would tell that there is one.
    pub(super) fn advance(&mut self, view: &View, offset: u64) {
        if offset > self.offset {
            let freezes = self.freezes(view).map(|(_, at)| at);
            let stops = freezes.chain(self.withheld.values().copied());
            self.offset = stops.fold(offset, u64::min).max(self.offset);
        }
    }

    /// Returns whether a thaw has made withheld events public, so that the log has to be read
    /// again from [`Self::offset`].
    ///
    /// # Errors
    /// When a delivery has moved the offset past such an event.
    pub(super) fn take_thaw(&mut self, view: &View) -> Result<bool, ApiError> {
        let ended = (self.withheld).extract_if(.., |hunt, at| !is_frozen_at(view, hunt, *at));
        let thawed = ended.filter(|(hunt, _)| !view.is_deleted(hunt));
        match thawed.map(|(_, at)| at).min() {
            Some(offset) if offset < self.offset => Err(ApiError::Thawed {
                partition: view.partition(),
                offset,
            }),
            first => Ok(first.is_some()),
        }
    }

    /// Returns the reader's frozen hunts, each with the offset after its freeze.
    fn freezes<'a>(&'a self, view: &'a View) -> impl Iterator<Item = (&'a str, u64)> {
        let hunts = match self.hunts.is_empty() {
            true => Either::Left(view.hunts(None, usize::MAX)),
            false => Either::Right(self.hunts.iter().filter_map(|id| view.hunt(id))),
        };
        let frozen = hunts.filter_map(|hunt| Some((hunt.id(), hunt.frozen()?.end_offset)));
        frozen.filter(|(hunt, _)| self.identity.reaches_hunt(hunt))
    }
}

fn is_frozen_at(view: &View, hunt: &str, offset: u64) -> bool {
    let frozen = view.hunt(hunt).and_then(|it| it.frozen());
    frozen.is_some_and(|it| it.end_offset <= offset)
}
