//! The offsets that a read covers, from its times and its wish for only the newest events.

use std::collections::VecDeque;
use std::sync::Arc;

use huntlog_machine::committed::{CommittedEvent, Filter};
use huntlog_proto::encoded::Events;
use tokio::time::timeout_at;

use crate::consumer::offset_at_time;
use crate::errors::ApiError;
use crate::partition::{AppliedMark, EventReader, Flow, Partition, Step, has_whole_history};
use crate::routing::{Call, NodeContext};
use crate::wire::{Bounds, Visibility};

/// The search for the ends of one read.
pub(super) struct Search<'a> {
    pub(super) context: &'a Arc<NodeContext>,
    pub(super) partition: &'a Arc<Partition>,
    pub(super) call: &'a Call,
    pub(super) wanted: &'a Filter,
}

impl Search<'_> {
    /// Returns `bounds` with offsets that express all of them, as far as this node has the events.
    pub(super) async fn narrow(
        &self,
        mut bounds: Bounds,
        end: AppliedMark,
    ) -> Result<Bounds, ApiError> {
        let search = async {
            bounds.until_offset = bounds.until_offset.min(end.end_offset);
            if let Some(time_ms) = bounds.from_ms {
                bounds.from_offset = self.offset_at(time_ms, bounds.from_offset).await?;
            }
            if let Some(time_ms) = bounds.until_ms {
                let offset = self.offset_at(time_ms, bounds.from_offset).await?;
                bounds.until_offset = bounds.until_offset.min(offset);
            }
            if bounds.last > 0
                && let Some(offset) = self.first_of_last(&bounds, end).await?
            {
                bounds.from_offset = offset;
            }
            Ok(bounds)
        };
        let found = timeout_at(self.call.deadline, search).await;
        found.unwrap_or(Err(ApiError::Deadline))
    }

    /// Returns the first offset from `from_offset` on that was committed at `time_ms` or later.
    async fn offset_at(&self, time_ms: u64, from_offset: u64) -> Result<u64, ApiError> {
        match offset_at_time(self.context, self.partition, time_ms).await {
            // The missing history has none of the wanted events.
            Err(
                ApiError::BeforeEarliestTime {
                    earliest_offset: offset,
                    ..
                }
                | ApiError::OlderElsewhere {
                    readable: offset, ..
                },
            ) if from_offset >= offset
                || has_whole_history(self.partition.replica(), self.wanted) =>
            {
                Ok(offset.max(from_offset))
            }
            found => Ok(found?.max(from_offset)),
        }
    }

    /// Returns the offset of the oldest of the newest events that the caller sees; `None` if the read
    /// has to start where it was asked to. The log is read only forwards, so this reads windows that double as they move back.
    async fn first_of_last(
        &self,
        bounds: &Bounds,
        end: AppliedMark,
    ) -> Result<Option<u64>, ApiError> {
        let replica = self.partition.replica();
        let view = replica.machine().view().clone();
        let visibility = Visibility::of(&self.call.caller.identity).within(Some(&view));
        let filter = visibility.filter_to_read(self.wanted);
        let floor = self
            .partition
            .earliest_offset()
            .await?
            .max(bounds.from_offset);
        let (mut high, mut missing) = (bounds.until_offset, bounds.last as usize);
        let mut oldest = None;
        let mut width: u64 = threshold!(LAST_WINDOW_OFFSETS_MIN);
        while high > floor {
            let low = high.saturating_sub(width).max(floor);
            let first = low + u64::from(planted!(LastWindowOffByOne));
            let mut reader = EventReader::new(replica.clone(), first, filter.clone()).await?;
            let (window_end, mut newest) = (reader.end_at(high, end).await?, VecDeque::new());
            let mut note = |index, event: &CommittedEvent<'_>| {
                // Only the encoding tells what is hidden. The read itself reports any damage.
                let is_seen = || {
                    let added = visibility.add_committed(
                        self.partition.id(),
                        index,
                        event,
                        &mut Events::default(),
                    );
                    self.wanted.matches(event) && added != Ok(0)
                };
                if event.offset < high && (!visibility.hides_events() || is_seen()) {
                    newest.push_front(event.offset);
                    newest.truncate(missing);
                }
                Flow::More
            };
            let mut step = Step::Short;
            while !reader.next_chunk(window_end, step, &mut note).await? {
                step = Step::Long;
            }
            missing -= newest.len();
            oldest = newest.back().copied().or(oldest);
            if missing == 0 {
                return Ok(oldest);
            }
            crossed!(LAST_WINDOW_OFFSETS_MIN if low > floor);
            (high, width) = (low, width.saturating_mul(2));
        }
        // The rest may be in history that this node lacks. The public's cursor has to wait at a freeze.
        let is_whole = floor == bounds.from_offset || has_whole_history(replica, self.wanted);
        let end = (!visibility.is_public()).then_some(bounds.until_offset.max(floor));
        Ok(oldest.or(end).filter(|_| is_whole))
    }
}
