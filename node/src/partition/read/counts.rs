//! The last count of a group's lag, in ranges of the log, so that the next count reads only what differs.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use huntlog_machine::View;
use huntlog_machine::groups::ConsumerGroup;

/// The unsettled events of a group among some offsets.
#[derive(Debug, Clone)]
pub(crate) struct CountedRange {
    pub(crate) offsets: Range<u64>,
    pub(crate) events: u64,
    /// The log's time of the first of them; the greatest if there is none.
    pub(crate) oldest_ms: u64,
    pub(crate) read_bytes: usize,
}

#[derive(Debug, Clone)]
pub(crate) struct LagCounts {
    /// The state of the group that was counted.
    pub(crate) group: Arc<ConsumerGroup>,
    pub(crate) erasure_end_offset: u64,
    /// The ranges, ascending.
    pub(crate) ranges: Vec<CountedRange>,
}

impl LagCounts {
    /// Returns the ranges from `earliest` on whose counts also hold for `group`.
    pub(crate) fn unchanged(
        &self,
        view: &View,
        group: &ConsumerGroup,
        earliest: u64,
    ) -> VecDeque<CountedRange> {
        let old = &self.group;
        if old.policy != group.policy || self.erasure_end_offset != view.erasure_end_offset() {
            return VecDeque::new();
        }
        let keys = old.keys(None).chain(group.keys(None));
        let moves = keys.map(|(key, _)| [old.next_offset(key), group.next_offset(key)]);
        let ends = (moves.chain([[old.floor, group.floor]]))
            .filter(|[from, to]| from != to)
            .flatten();
        let (low, high) = ends.fold((u64::MAX, 0), |(low, high), it| (low.min(it), high.max(it)));
        let is_unchanged = |it: &&CountedRange| {
            it.offsets.start >= earliest && (it.offsets.end <= low || it.offsets.start >= high)
        };
        self.ranges.iter().filter(is_unchanged).cloned().collect()
    }
}
