//! The offsets that a read covers, from its times and its wish for only the newest events.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use huntlog_machine::committed::{CommittedEvent, Filter};
use huntlog_proto::encoded::Events;
use tokio::time::timeout_at;

use super::public_cursor::freezes_in;
use crate::consumer::offset_at_time;
use crate::errors::ApiError;
use crate::limits;
use crate::partition::{
    AppliedMark, EventReader, Flow, Matches, Newest, Partition, ReadEventsError, Step,
    has_whole_history, last_of_players,
};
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
    /// Also returns the matches between them, if the search has found their places.
    pub(super) async fn narrow(
        &self,
        mut bounds: Bounds,
        end: AppliedMark,
    ) -> Result<(Bounds, Option<Matches>), ApiError> {
        let search = async {
            bounds.until_offset = bounds.until_offset.min(end.end_offset);
            if let Some(time_ms) = bounds.from_ms {
                bounds.from_offset = self.offset_at(time_ms, bounds.from_offset).await?;
            }
            if let Some(time_ms) = bounds.until_ms {
                let offset = self.offset_at(time_ms, bounds.from_offset).await?;
                bounds.until_offset = bounds.until_offset.min(offset);
            }
            match bounds.last {
                0 => Ok((bounds, None)),
                _ => self.narrow_to_last(bounds, end).await,
            }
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
                || has_whole_history(self.partition.replica(), &self.filter_to_read()) =>
            {
                Ok(offset.max(from_offset))
            }
            found => Ok(found?.max(from_offset)),
        }
    }

    /// Opens the log at `offset`.
    pub(super) async fn open_reader(&self, offset: u64) -> Result<EventReader, ReadEventsError> {
        let replica = self.partition.replica().clone();
        EventReader::for_client(replica, offset, self.filter_to_read()).await
    }

    /// Returns the start of a reader who asks for the end, and the freezes before that start.
    ///
    /// During a freeze, the public's log ends after the last event that it has been shown. The real
    /// end would tell how much is withheld, and would skip that after the thaw.
    pub(super) async fn visible_end(&self, end_offset: u64) -> Result<(u64, Vec<u64>), ApiError> {
        let replica = self.partition.replica();
        let view = replica.machine().view().clone();
        let identity = &self.call.caller.identity;
        let mut freezes = Vec::new();
        if self.visibility().is_public() {
            freezes.extend(freezes_in(&view, self.wanted, identity));
        }
        let Some(first_freeze) = freezes.iter().copied().min().filter(|it| *it < end_offset) else {
            return Ok((end_offset, freezes));
        };

        let floor = first_freeze.max(self.partition.earliest_offset().await?);
        let search = self.scan_back(floor..end_offset, 1, replica.tail().mark());
        let found = timeout_at(self.call.deadline, search).await;
        let newest = found.map_err(|_| ApiError::Deadline)??;
        Ok((
            newest.first_offset.map_or(floor, |offset| offset + 1),
            freezes,
        ))
    }

    fn visibility(&self) -> Visibility<'_> {
        Visibility::of(&self.call.caller.identity)
    }

    fn filter_to_read(&self) -> Filter {
        self.visibility().filter_to_read(self.wanted)
    }

    /// Moves the start to the oldest of the newest events that the caller sees.
    async fn narrow_to_last(
        &self,
        mut bounds: Bounds,
        end: AppliedMark,
    ) -> Result<(Bounds, Option<Matches>), ApiError> {
        let replica = self.partition.replica();
        let visibility = self.visibility();
        let floor = bounds
            .from_offset
            .max(self.partition.earliest_offset().await?);
        let offsets = floor..bounds.until_offset;
        let count = bounds.last as usize;

        // The hunts that a filter names are all in the caller's scope.
        let sees_all = !visibility.hides_events()
            || !visibility.is_public() && !self.wanted.admits_all_hunts();
        let of_players = match sees_all && !self.wanted.players.is_empty() {
            true => last_of_players(replica, self.wanted, offsets.clone(), count, end).await?,
            false => None,
        };
        let newest = match of_players {
            Some(newest) => newest,
            None => self.scan_back(offsets, count, end).await?,
        };

        // The rest may be in history that this node lacks. The read then starts where it was asked to.
        let is_whole = newest.count == count
            || floor == bounds.from_offset
            || has_whole_history(replica, &self.filter_to_read());
        if !is_whole {
            return Ok((bounds, None));
        }
        // The public's cursor has to wait at a freeze, so it cannot skip to the end.
        let end = (!visibility.is_public()).then_some(bounds.until_offset.max(floor));
        bounds.from_offset = newest.first_offset.or(end).unwrap_or(bounds.from_offset);
        Ok((bounds, newest.matches))
    }

    /// Finds the newest `count` events within `offsets` that the caller sees. The log is read only
    /// forwards, so this reads windows that double as they move back.
    async fn scan_back(
        &self,
        offsets: Range<u64>,
        count: usize,
        end: AppliedMark,
    ) -> Result<Newest, ApiError> {
        let replica = self.partition.replica();
        let view = replica.machine().view().clone();
        let visibility = self.visibility().within(Some(&view));
        let filter = self.filter_to_read();
        let floor = offsets.start;
        let mut high = offsets.end;
        let mut missing = count;
        let mut oldest = None;
        let mut width: u64 = threshold!(LAST_WINDOW_OFFSETS_MIN);
        let mut read_bytes = 0;
        let mut turn = None;
        while high > floor && missing > 0 {
            if turn.is_none() && read_bytes > limits::SHORT_SEARCH_BYTES_MAX {
                turn = Some(self.context.budgets().turn_to_search().await);
            }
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
            read_bytes += reader.read_bytes();
            crossed!(LAST_WINDOW_OFFSETS_MIN if low > floor && missing > 0);
            high = low;
            width = width.saturating_mul(2);
        }
        Ok(Newest {
            count: count - missing,
            first_offset: oldest,
            matches: None,
        })
    }
}
