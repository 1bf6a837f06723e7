//! The lag of a group: the events that match its filter and are not settled.
//!
//! It is counted from one state and the log below that state's end. No counter can drift, and no
//! two moments are subtracted from each other. A range of the log is read again only if the group's
//! progress has moved in it.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use huntlog_machine::View;
use huntlog_machine::committed::Filter;
use huntlog_machine::groups::{ConsumerGroup, Gap};
use huntlog_proto::v1;

use super::source::{Source, SourceError, earliest_anywhere};
use crate::errors::ApiError;
use crate::limits;
use crate::partition::{CountedRange, LagCounts, Partition};
use crate::routing::NodeContext;

/// The figures of a group in one partition, at one log index.
#[derive(Debug, Clone, Default)]
pub(crate) struct GroupStats {
    pub(crate) lag_events: u64,
    /// The age of the oldest event that is not settled.
    pub(crate) lag_ms: u64,
    /// Whether `lag_events` is extrapolated.
    pub(crate) estimated: bool,
    pub(crate) retrying_keys: u32,
    pub(crate) held_keys: u32,
    pub(crate) stalled: bool,
    /// The recorded gap, or one that the group has yet to pass.
    pub(crate) gap: Option<Gap>,
    /// The loss, with a gap that the group has yet to pass.
    pub(crate) loss: v1::GroupLoss,
}

/// Measures `group`, which is part of `view` or was derived from a part of it.
pub(crate) async fn measure_stats(
    context: &Arc<NodeContext>,
    partition: &Arc<Partition>,
    view: &View,
    group: &ConsumerGroup,
) -> Result<GroupStats, ApiError> {
    let earliest_here = partition.earliest_offset().await?;
    let last = partition.lag_counts.lock().get(&group.name).cloned();
    let mut count = Count {
        known: last.map_or_else(VecDeque::new, |it| it.unchanged(view, group, earliest_here)),
        counted: Vec::new(),
        source: Source::new(context.clone(), partition.clone(), false),
        group,
        now_ms: partition.replica().log_time_ms(),
        stats: GroupStats {
            stalled: group.key_count() >= view.limits().group_keys_max as usize,
            gap: group.gap,
            ..GroupStats::default()
        },
    };
    let (mut highest, mut hunts_behind) = (group.floor, BTreeSet::new());
    for (key, state) in group.keys(None) {
        count.stats.held_keys += u32::from(state.held);
        count.stats.retrying_keys += u32::from(!state.held && state.is_troubled());
        highest = highest.max(state.next_offset);
        if state.next_offset < group.floor
            && hunts_behind.len() <= threshold!(GROUP_NARROW_KEYS_MAX)
        {
            hunts_behind.insert(key.ids().0);
        }
    }

    // Below the floor, only listed keys have events left. If they are few, the index of their
    // hunts skips the rest.
    let filter = &group.policy.filter;
    let mut narrow = filter.clone();
    if hunts_behind.len() <= threshold!(GROUP_NARROW_KEYS_MAX) {
        let wanted = hunts_behind.into_iter().filter(|id| filter.wants_hunt(id));
        narrow = filter.for_hunts(wanted.map(str::to_owned).collect());
    }
    count
        .add_range(&narrow, group.lowest_offset()..group.floor)
        .await?;

    // Above every key's progress, a group without a filter lacks every offset.
    let mut end = view.end_offset();
    if *filter == Filter::default() && highest < end {
        count.stats.lag_events += end - (highest + 1);
        end = highest + 1;
    }
    count.add_range(filter, group.floor..end).await?;
    let counts = LagCounts {
        group: Arc::new(group.clone()),
        erasure_end_offset: view.erasure_end_offset(),
        ranges: count.counted,
    };
    {
        let mut all = partition.lag_counts.lock();
        all.retain(|name, _| view.group(name).is_some());
        all.insert(group.name.clone(), Arc::new(counts));
    }
    let mut stats = count.stats;
    if let Some(gap) = stats.gap.filter(|gap| gap.to_offset > end) {
        // Deleted events are no lag. The oldest one left is the first after the gap.
        let group = group.rewound(gap.to_offset);
        let rest = Box::pin(measure_stats(context, partition, view, &group)).await?;
        (stats.lag_events, stats.lag_ms) = (rest.lag_events, rest.lag_ms);
    }
    let ahead = stats.gap.filter(|gap| Some(*gap) != group.gap);
    let ahead = ahead.map_or(0, |gap| gap.to_offset.saturating_sub(gap.from_offset));
    let earliest = earliest_for_parked(partition, group).await;
    let deleted = group.parked_from(0).take_while(|(at, _)| *at < earliest);
    stats.loss = v1::GroupLoss {
        offsets: group.lost_offsets() + ahead,
        parked_events: u32::try_from(deleted.count()).unwrap_or(u32::MAX),
    };
    Ok(stats)
}

/// Returns the offset below which the parked events of `group` are known to be deleted. A node that
/// does not respond may still have them.
pub(crate) async fn earliest_for_parked(partition: &Partition, group: &ConsumerGroup) -> u64 {
    match group.parked_count() {
        0 => 0,
        _ => earliest_anywhere(partition).await.unwrap_or(0),
    }
}

struct Count<'a> {
    source: Source,
    group: &'a ConsumerGroup,
    now_ms: u64,
    /// The ranges of the last count that still hold, and those of this count.
    known: VecDeque<CountedRange>,
    counted: Vec<CountedRange>,
    stats: GroupStats,
}

impl Count<'_> {
    /// Counts the first part of `offsets`.
    async fn next_range(
        &mut self,
        filter: &Filter,
        offsets: Range<u64>,
    ) -> Result<CountedRange, SourceError> {
        let Range { start, end } = offsets;
        while self
            .known
            .pop_front_if(|it| it.offsets.start < start)
            .is_some()
        {}
        if let Some(known) = self.known.pop_front_if(|it| it.offsets.start == start)
            && known.offsets.end <= end
        {
            return Ok(known);
        }
        let end = self
            .known
            .front()
            .map_or(end, |it| it.offsets.start.clamp(start + 1, end));
        let chunk = self
            .source
            .fetch(&self.group.policy, filter, start..end)
            .await?;
        let events = chunk.events.iter();
        let mut unsettled = events.filter(|it| it.offset >= self.group.next_offset(&it.key));
        Ok(CountedRange {
            offsets: start..chunk.end_offset,
            events: unsettled.clone().count() as u64,
            oldest_ms: unsettled.next().map_or(u64::MAX, |it| it.time_ms),
            read_bytes: chunk.read_bytes,
        })
    }

    /// Counts the unsettled events among `offsets`, or extrapolates from their first part.
    async fn add_range(&mut self, filter: &Filter, offsets: Range<u64>) -> Result<(), ApiError> {
        let Range { mut start, end } = offsets;
        let (mut next, mut found, mut read_bytes) = (start, 0_u64, 0);
        while next < end && read_bytes < limits::LAG_READ_BYTES_MAX {
            let range = match self.next_range(filter, next..end).await {
                Ok(range) => range,
                Err(SourceError::Failed(error)) => return Err(error),
                Err(SourceError::Deleted { earliest }) => {
                    let from_offset = self.group.lowest_offset();
                    self.stats.gap = Some(Gap {
                        from_offset,
                        to_offset: earliest,
                        noticed_at_ms: 0,
                    });
                    (start, next) = (earliest, earliest);
                    continue;
                }
            };
            let age_ms = self.now_ms.saturating_sub(range.oldest_ms);
            self.stats.lag_ms = self.stats.lag_ms.max(age_ms);
            (next, found) = (range.offsets.end, found + range.events);
            read_bytes += range.read_bytes;
            // A count of a growing log adds a short range each time.
            match self
                .counted
                .last_mut()
                .filter(|it| it.offsets.start >= start)
            {
                Some(last)
                    if last.read_bytes + range.read_bytes <= threshold!(LAG_RANGE_BYTES_TARGET) =>
                {
                    (last.offsets.end, last.events) = (next, last.events + range.events);
                    last.oldest_ms = last.oldest_ms.min(range.oldest_ms);
                    last.read_bytes += range.read_bytes;
                }
                _ => {
                    crossed!(LAG_RANGE_BYTES_TARGET if range.offsets.start > start);
                    self.counted.push(range);
                }
            }
        }
        if next < end {
            let scaled =
                u128::from(found) * u128::from(end - start) / u128::from((next - start).max(1));
            found = u64::try_from(scaled).unwrap_or(u64::MAX).max(1);
            self.stats.estimated = true;
        }
        self.stats.lag_events += found;
        Ok(())
    }
}
