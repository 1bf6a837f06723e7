//! The offset from which a public reader continues.
//!
//! A freeze withholds a hunt's events, and the thaw makes them public. The reader's offset therefore
//! waits at the freeze, and the reading goes back there after the thaw. Only a delivery moves the
//! offset past a freeze: that of another hunt's event, or of an erasure. The thaw then ends the stream
//! with an error, because clients drop an event that comes after a higher offset. Each page lists the passed
//! freezes, so that a request which continues it after the thaw gets that error too.
//!
//! None of this depends on whether an event is withheld, since that would show who has played.

use std::collections::BTreeSet;
use std::sync::Arc;

use either::Either;
use huntlog_access::Identity;
use huntlog_machine::View;
use huntlog_machine::committed::Filter;

use crate::errors::ApiError;

pub(super) struct PublicCursor {
    identity: Arc<Identity>,
    /// The hunts and the prefixes of the filter.
    hunts: Filter,
    offset: u64,
    /// The offset after the last event that the reader has got.
    delivered_to: u64,
    /// The offset after each freeze, as of the last [`Self::take_thaw`].
    freezes: BTreeSet<u64>,
}

impl PublicCursor {
    pub(super) fn new(identity: Arc<Identity>, wanted: &Filter, offset: u64) -> Self {
        Self {
            identity,
            hunts: Filter {
                hunts: wanted.hunts.clone(),
                hunt_prefixes: wanted.hunt_prefixes.clone(),
                ..Filter::default()
            },
            offset,
            delivered_to: 0,
            freezes: BTreeSet::new(),
        }
    }

    pub(super) fn offset(&self) -> u64 {
        self.offset
    }

    pub(super) fn has_freezes(&self) -> bool {
        !self.freezes.is_empty()
    }

    pub(super) fn passed_freezes(&self) -> Vec<u64> {
        self.freezes.range(..self.delivered_to).copied().collect()
    }

    /// Continues an earlier stream, whose last page has listed the freezes `passed`.
    pub(super) fn resume(&mut self, passed: &[u64]) {
        self.delivered_to = self.offset;
        self.freezes.extend(passed);
    }

    /// Moves past the event at `offset`. Returns whether that passes a freeze.
    pub(super) fn note_delivered(&mut self, offset: u64) -> bool {
        let next_freeze = self.freezes.range(self.delivered_to..).next();
        let passes_freeze = next_freeze.is_some_and(|freeze| *freeze <= offset);
        self.offset = offset + 1;
        self.delivered_to = offset + 1;
        passes_freeze
    }

    /// Moves to `offset`, up to which the log has been read, unless a freeze comes first.
    pub(super) fn advance(&mut self, view: &View, offset: u64) {
        if offset > self.offset {
            let stops =
                freezes_in(view, &self.hunts, &self.identity).chain(self.freezes.first().copied());
            self.offset = stops.fold(offset, u64::min).max(self.offset);
        }
    }

    /// Returns whether a freeze has ended, so that the log has to be read again from [`Self::offset`].
    ///
    /// # Errors
    /// When the reader has passed that freeze.
    pub(super) fn take_thaw(&mut self, view: &View) -> Result<bool, ApiError> {
        let present = freezes_in(view, &self.hunts, &self.identity).collect();
        let ended = self.freezes.difference(&present).next().copied();
        if let Some(offset) = ended.filter(|offset| *offset < self.delivered_to) {
            let partition = view.partition();
            return Err(ApiError::Thawed { partition, offset });
        }
        self.freezes = present;
        Ok(ended.is_some())
    }
}

/// Returns the offset after each freeze of the hunts that `filter` selects and `identity` sees.
pub(super) fn freezes_in<'a>(
    view: &'a View,
    filter: &'a Filter,
    identity: &'a Identity,
) -> impl Iterator<Item = u64> {
    let hunts = match filter.hunts.is_empty() || !filter.hunt_prefixes.is_empty() {
        true => Either::Left(
            view.frozen_hunts()
                .filter(|hunt| filter.wants_hunt(hunt.id())),
        ),
        false => Either::Right(filter.hunts.iter().filter_map(|id| view.hunt(id))),
    };
    hunts.filter_map(|hunt| {
        let offset = hunt.frozen()?.end_offset;
        identity.reaches_hunt(hunt.id()).then_some(offset)
    })
}
