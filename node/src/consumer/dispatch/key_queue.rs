//! One key's unsettled events in memory, and its delivery.

use std::collections::VecDeque;
use std::sync::Arc;

use huntlog_machine::groups::{Failure, Key, KeyState};
use huntlog_proto::encoded::Events;

use crate::limits;
use crate::wire::Receipt;

/// The memory that a queued event takes beside its encoding.
const QUEUED_BYTES: usize = 64;

/// An event that waits for delivery.
pub(super) struct Queued {
    pub(super) offset: u64,
    pub(super) event: Events,
    /// The bytes that count towards the look-ahead. A small event that has failed counts as 0 and
    /// always stays, so that thousands of failing keys are retried without reading the log.
    weight: usize,
}

/// A delivery that a worker has not settled yet.
pub(super) struct InFlightDelivery {
    pub(super) worker: Arc<str>,
    pub(super) receipt: Receipt,
    /// The delivery's event, if it is a single small one.
    pub(super) kept: Option<Events>,
    /// Whether its handler has started, or its worker does not tell.
    pub(super) is_started: bool,
}

/// The unsettled events of one key, which are delivered in order.
#[derive(Default)]
pub(super) struct KeyQueue {
    pub(super) shard: usize,
    /// The next events, in order, after those in flight.
    events: VecDeque<Queued>,
    /// The weight of `events`.
    pub(super) bytes: usize,
    /// The most bytes to read again at a time, for a queue that was cut for taking too many.
    cap_bytes: Option<usize>,
    /// The offset from which the queue's events are not in memory, although they have been read.
    pub(super) unread_from: Option<u64>,
    /// Every event below this offset is settled, as far as the coordinator knows.
    done_to: u64,
    /// Events below this offset are delivered one by one, because they failed together.
    pub(super) alone_to: u64,
    pub(super) in_flight: Option<InFlightDelivery>,
    /// The failure of the event at this offset, until it is confirmed.
    pub(super) failure: Option<(u64, Failure)>,
    /// The offset and the attempt of a failure that is in the log, but not yet confirmed.
    pub(super) written_failure: Option<(u64, u32)>,
    /// The offset and the attempts of the last failure in the log, and its retry time by the clock.
    pub(super) retry: ((u64, u32), u64),
    /// The number of times in a row that the key's handler was unavailable.
    pub(super) times_unavailable: u32,
    /// Whether a worker has died with the next event in flight. If the event killed it, the start
    /// may not have been announced in time, so the next worker announces it first.
    pub(super) is_suspect: bool,
    /// Whether the next event has to wait, as of the last rescheduling.
    pub(super) is_blocked: bool,
    /// Whether the key is on its owner's ready list.
    pub(super) is_ready: bool,
    /// Whether the key is in the dispatcher's `dirty` list.
    pub(super) is_dirty: bool,
}

impl KeyQueue {
    pub(super) fn new(key: &Key) -> Self {
        Self {
            shard: key.shard(),
            ..Self::default()
        }
    }

    /// Creates the queue of a listed key, none of whose events is in memory.
    pub(super) fn behind(key: &Key, next_offset: u64, read_to: u64) -> Self {
        Self {
            done_to: next_offset,
            unread_from: (next_offset < read_to).then_some(next_offset),
            ..Self::new(key)
        }
    }

    /// Returns the offset below which every event of the key is settled.
    pub(super) fn position(&self, read_to: u64) -> u64 {
        let in_flight = self
            .in_flight
            .as_ref()
            .filter(|delivery| !delivery.receipt.replay);
        let in_flight = in_flight.filter(|delivery| delivery.receipt.last_offset >= self.done_to);
        let first = in_flight.map(|delivery| delivery.receipt.first_offset);
        let first = first.or(self.events.front().map(|queued| queued.offset));
        first
            .or(self.unread_from)
            .unwrap_or(read_to)
            .max(self.done_to)
    }

    /// Returns the time by the clock at which a listed key is tried again. The log's time stands
    /// still while it is ahead of the clock, so the rest of the wait is then counted from now.
    pub(super) fn retry_at_ms(&mut self, listed: &KeyState, log_ms: u64, now_ms: u64) -> u64 {
        let failure = (listed.next_offset, listed.attempts);
        let mut at_ms = listed
            .retry_at_ms
            .saturating_sub(log_ms.saturating_sub(now_ms));
        if self.retry.0 == failure {
            at_ms = at_ms.min(self.retry.1);
        }
        self.retry = (failure, at_ms);
        at_ms
    }

    /// Whether the queue holds nothing that the floor does not imply.
    pub(super) fn is_idle(&self, floor: u64) -> bool {
        let is_empty = self.events.is_empty() && self.unread_from.is_none();
        is_empty && self.in_flight.is_none() && self.failure.is_none() && self.done_to <= floor
    }

    pub(super) fn has_next(&self) -> bool {
        !self.is_blocked && !self.events.is_empty()
    }

    /// Returns the offset to read from, if the queue wants dropped events now.
    pub(super) fn reread_from(&self) -> Option<u64> {
        let is_low = self.cap_bytes.is_none_or(|cap| self.bytes <= cap / 2);
        self.unread_from.filter(|_| is_low && !self.is_blocked)
    }

    pub(super) fn is_full(&self) -> bool {
        !self.events.is_empty() && self.cap_bytes.is_some_and(|cap| self.bytes >= cap)
    }

    /// Queues the key's next event, unless it is settled. Returns the bytes that this takes.
    pub(super) fn push(&mut self, offset: u64, event: Events) -> usize {
        let is_known = self.events.back().is_some_and(|last| last.offset >= offset);
        if offset < self.done_to || is_known {
            return 0;
        }
        let weight = event.size_bytes() + QUEUED_BYTES;
        self.events.push_back(Queued {
            offset,
            event,
            weight,
        });
        self.bytes += weight;
        weight
    }

    pub(super) fn pop(&mut self) -> Option<Queued> {
        self.events
            .pop_front()
            .inspect(|queued| self.bytes -= queued.weight)
    }

    /// Notes that nothing of the key is missing below `offset`.
    pub(super) fn caught_up_to(&mut self, offset: u64, read_to: u64) {
        self.unread_from = self
            .unread_from
            .map(|from| from.max(offset))
            .filter(|from| *from < read_to);
        self.cap_bytes.take_if(|_| self.unread_from.is_none());
    }

    /// Notes that every event below `offset` is settled. Returns the bytes that this frees.
    pub(super) fn skip_to(&mut self, offset: u64, read_to: u64) -> usize {
        if offset <= self.done_to {
            return 0;
        }
        let before = self.bytes;
        self.done_to = offset;
        while self
            .events
            .front()
            .is_some_and(|queued| queued.offset < offset)
        {
            self.pop();
        }
        self.caught_up_to(offset, read_to);
        self.failure.take_if(|(failed, _)| *failed < offset);
        before - self.bytes
    }

    /// Takes back a delivery that was not done. Returns the bytes that this frees.
    pub(super) fn take_back(&mut self, delivery: InFlightDelivery, read_to: u64) -> usize {
        let offset = delivery.receipt.first_offset;
        // After a change of coordinators, the delivery's events are read into the queue as well.
        let is_queued = self
            .events
            .front()
            .is_some_and(|first| first.offset <= offset);
        let is_unread = offset >= read_to || self.unread_from.is_some_and(|from| from <= offset);
        if delivery.receipt.last_offset < self.done_to || is_queued || is_unread {
            return 0;
        }
        if let Some(event) = delivery.kept {
            self.events.push_front(Queued {
                offset,
                event,
                weight: 0,
            });
            return 0;
        }
        self.events.clear();
        self.unread_from = Some(offset.max(self.done_to)).filter(|from| *from < read_to);
        std::mem::take(&mut self.bytes)
    }

    /// Drops all events, so that they are read again. Returns the bytes freed.
    pub(super) fn drop_events(&mut self) -> usize {
        self.unread_from = (self.events.front().map(|first| first.offset)).or(self.unread_from);
        self.events.clear();
        self.in_flight.iter_mut().for_each(|it| it.kept = None);
        std::mem::take(&mut self.bytes)
    }

    /// Drops the newest events until at most `bytes_max` are left. Returns the bytes freed.
    pub(super) fn cut_to(&mut self, bytes_max: usize) -> usize {
        let before = self.bytes;
        if let Some(first) = self
            .events
            .front_mut()
            .filter(|it| self.is_blocked && is_small(&it.event))
        {
            self.bytes -= std::mem::take(&mut first.weight);
        }
        while self.bytes > bytes_max
            && let Some(last) = self.events.pop_back()
        {
            self.bytes -= last.weight;
            if !planted!(LookAheadNotReadAgain) {
                self.unread_from = Some(last.offset);
            }
            self.cap_bytes = (!self.is_blocked).then_some(bytes_max);
        }
        self.events.shrink_to(2 * self.events.len());
        before - self.bytes
    }
}

/// Whether an event may stay in memory outside the look-ahead.
pub(super) fn is_small(event: &Events) -> bool {
    event.size_bytes() <= limits::GROUP_KEPT_EVENT_BYTES_MAX
}
