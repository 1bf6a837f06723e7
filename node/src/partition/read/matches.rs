//! The events that are known to match a reader's filter, so that the reader need not scan for them.

use huntlog_machine::Bookmark;

/// The place of an event in the log.
#[derive(Debug, Clone, Copy)]
pub(super) struct Place {
    pub(super) index: u64,
    pub(super) bookmark: Bookmark,
}

/// All matching events from a reader's next entry up to `end_index`.
#[derive(Debug, Clone, Default)]
pub(crate) struct Matches {
    pub(super) places: Vec<Place>,
    pub(super) end_index: u64,
}

impl Matches {
    pub(super) fn covers(&self, index: u64) -> bool {
        index < self.end_index
    }

    /// Returns the first entry from `index` on that has a match.
    pub(super) fn next_index(&self, index: u64) -> Option<u64> {
        let places = within(&self.places, index, self.end_index);
        places.first().map(|place| place.index)
    }

    pub(super) fn in_entry(&self, index: u64) -> &[Place] {
        within(&self.places, index, index + 1)
    }
}

/// Returns the sorted `places` that are in the entries from `start_index` up to `end_index`.
fn within(places: &[Place], start_index: u64, end_index: u64) -> &[Place] {
    let places = &places[places.partition_point(|place| place.index < start_index)..];
    &places[..places.partition_point(|place| place.index < end_index)]
}
