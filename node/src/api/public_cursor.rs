//! The offset from which a public reader continues.
//!
//! A freeze withholds a hunt's events, and the thaw makes them public. The reader's offset therefore
//! waits at the freeze, and the reading goes back there after the thaw. Only a delivery moves the
//! offset past a freeze: that of another hunt's event, or of an erasure. The thaw then ends the stream
//! with an error, because clients drop an event that comes after a higher offset. Each page lists the passed
//! freezes, so that a request which continues it after the thaw gets that error too.

use std::collections::{BTreeMap, BTreeSet};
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
    /// The frozen hunts that have withheld events from this reader.
    withheld: BTreeMap<String, Withheld>,
}

struct Withheld {
    /// The offset after the freeze.
    freeze: u64,
    /// No withheld event is before this offset.
    first: u64,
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

    /// Notes the freezes before the reader's start. An earlier response has reported that the reader has
    /// `passed` some of them.
    ///
    /// # Errors
    /// When one of those has ended.
    pub(super) fn resume(&mut self, view: &View, passed: &[u64]) -> Result<(), ApiError> {
        let before = self.freezes(view).filter(|(_, at)| *at < self.offset);
        let withheld = |freeze| Withheld {
            freeze,
            first: freeze,
        };
        self.withheld = before
            .map(|(hunt, at)| (hunt.to_owned(), withheld(at)))
            .collect();
        let lasting = BTreeSet::from_iter(self.passed_freezes());
        let ended = passed
            .iter()
            .filter(|at| **at < self.offset && !lasting.contains(at));
        ended
            .min()
            .map_or(Ok(()), |offset| Err(thawed(view, *offset)))
    }

    pub(super) fn passed_freezes(&self) -> Vec<u64> {
        let passed = self.withheld.values().filter(|it| it.first < self.offset);
        passed.map(|it| it.freeze).collect()
    }

    pub(super) fn note_delivered(&mut self, committed: &CommittedEvent<'_>) {
        self.offset = committed.offset + 1;
    }

    pub(super) fn note_omitted(&mut self, view: &View, committed: &CommittedEvent<'_>) {
        let (hunt, first) = (committed.event.hunt, committed.offset);
        if let Some(freeze) = freeze_before(view, hunt, first)
            && self.identity.reaches_hunt(hunt)
            && !self.withheld.contains_key(hunt)
        {
            self.withheld
                .insert(hunt.to_owned(), Withheld { freeze, first });
        }
    }

    /// Moves to `offset`, up to which the log has been read, unless a freeze comes first. To wait
    /// only at a withheld event would tell that there is one.
    pub(super) fn advance(&mut self, view: &View, offset: u64) {
        if offset > self.offset {
            let freezes = self.freezes(view).map(|(_, at)| at);
            let stops = freezes.chain(self.withheld.values().map(|it| it.first));
            self.offset = stops.fold(offset, u64::min).max(self.offset);
        }
    }

    /// Returns whether a thaw has made withheld events public, so that the log has to be read
    /// again from [`Self::offset`].
    ///
    /// # Errors
    /// When a delivery has moved the offset past such an event.
    pub(super) fn take_thaw(&mut self, view: &View) -> Result<bool, ApiError> {
        let lasts = |hunt: &str, it: &Withheld| freeze_before(view, hunt, it.first).is_some();
        let revealed =
            (self.withheld.iter()).filter(|(hunt, it)| !lasts(hunt, it) && !view.is_deleted(hunt));
        let first = revealed.map(|(_, it)| it.first).min();
        if let Some(offset) = first.filter(|offset| *offset < self.offset) {
            return Err(thawed(view, offset));
        }
        self.withheld.retain(|hunt, it| lasts(hunt, it));
        Ok(first.is_some())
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

/// Returns the offset of the hunt's freeze, if that withholds the event at `offset`.
fn freeze_before(view: &View, hunt: &str, offset: u64) -> Option<u64> {
    Some(view.hunt(hunt)?.frozen()?.end_offset).filter(|freeze| *freeze <= offset)
}

fn thawed(view: &View, offset: u64) -> ApiError {
    let partition = view.partition();
    ApiError::Thawed { partition, offset }
}
