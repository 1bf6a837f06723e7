//! The connection slots of one port. When all are taken, the longest idle connection is
//! closed to make room for the next.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

use crate::limits;
use crate::telemetry::Metrics;

/// A port's slots and the connections that hold them.
#[derive(Debug)]
pub(crate) struct ConnectionSlots {
    max: usize,
    taken: Mutex<Taken>,
    released: Notify,
    /// One permit for each connection that may carry subscriptions. Such a connection is
    /// never idle, so without a limit subscribers could lock writers and operators out.
    subscribing: Arc<Semaphore>,
}

#[derive(Debug, Default)]
struct Taken {
    by_number: BTreeMap<u64, Arc<Usage>>,
    next_number: u64,
    /// The connection that was last told to make room, and when.
    closing: Option<(u64, Instant)>,
}

/// The current use of a connection.
#[derive(Debug)]
pub(crate) struct Usage {
    now: Mutex<Used>,
    /// Whether the connection has to close, to free its slot or its memory.
    unwanted: AtomicBool,
    /// The task that serves the connection.
    task: AtomicWaker,
    /// The port's permits for connections with subscriptions.
    subscribing: Arc<Semaphore>,
}

#[derive(Debug)]
struct Used {
    open_requests: usize,
    ever: bool,
    /// The last time a request began, was answered in part, or ended.
    last: Instant,
    /// The time of the first request, if no request has proved an identity. Such requests do not
    /// count as use, so that unauthenticated callers cannot hold all slots.
    unauthenticated_since: Option<Instant>,
    /// The permit that the connection's subscriptions share.
    subscribed: Weak<Subscribed>,
}

/// A connection's slot. Dropping it frees the slot.
#[derive(Debug)]
pub(crate) struct ConnectionSlot {
    slots: Arc<ConnectionSlots>,
    number: u64,
    pub(crate) usage: Arc<Usage>,
}

/// A connection's permit to carry subscriptions.
#[derive(Debug)]
pub(crate) struct Subscribed {
    _permit: OwnedSemaphorePermit,
    metrics: Arc<Metrics>,
}

impl Drop for Subscribed {
    fn drop(&mut self) {
        self.metrics.node.subscribing_connections.dec();
    }
}

/// A request that has not ended yet.
#[derive(Debug)]
pub(crate) struct OpenRequest(Arc<Usage>);

impl ConnectionSlots {
    pub(crate) fn new(max: usize) -> Arc<Self> {
        Arc::new(Self {
            max,
            taken: Mutex::default(),
            released: Notify::new(),
            subscribing: Arc::new(Semaphore::new(limits::subscribing_connections_max(max))),
        })
    }

    /// Waits for a free slot and takes it. While all are taken, idle connections are
    /// closed.
    pub(crate) async fn take_slot(self: &Arc<Self>) -> ConnectionSlot {
        loop {
            let released = self.released.notified();
            if let Some(place) = self.free() {
                return place;
            }
            self.close_longest_idle();
            // On a timeout, the loop tries again: another connection may have become idle.
            let _ = timeout(limits::CONNECTION_IDLE_MIN, released).await;
        }
    }

    fn free(self: &Arc<Self>) -> Option<ConnectionSlot> {
        let mut taken = self.taken.lock();
        if taken.by_number.len() >= self.max {
            return None;
        }
        let number = taken.next_number;
        taken.next_number += 1;
        let usage = Arc::new(Usage {
            now: Mutex::new(Used {
                open_requests: 0,
                ever: false,
                unauthenticated_since: None,
                last: Instant::now(),
                subscribed: Weak::new(),
            }),
            unwanted: AtomicBool::new(false),
            task: AtomicWaker::new(),
            subscribing: self.subscribing.clone(),
        });
        taken.by_number.insert(number, usage.clone());
        Some(ConnectionSlot {
            slots: self.clone(),
            number,
            usage,
        })
    }

    /// Closes the connection that has been idle for longest. Does nothing if none is idle.
    /// Connections that were never used are closed first, so that a flood of them does not
    /// evict real clients. Connections with open requests are closed last, and count as idle
    /// only after a long silence.
    pub(crate) fn close_longest_idle(&self) {
        let mut taken = self.taken.lock();
        // The wait for a slot begins anew whenever a handshake ends, and needs only one slot.
        if let Some((number, since)) = taken.closing
            && taken.by_number.contains_key(&number)
            && since.elapsed() < limits::CONNECTION_IDLE_MIN
        {
            return;
        }
        let longest = taken
            .by_number
            .iter()
            .filter(|(_, usage)| !usage.is_unwanted())
            .filter_map(|(number, usage)| Some((usage.idle_since()?, *number)))
            .min();
        if let Some((_, number)) = longest {
            taken.by_number[&number].close();
            taken.closing = Some((number, Instant::now()));
        }
    }
}

impl Usage {
    /// Returns the sort key of an idle connection, or `None` if the connection is in use.
    /// The one with the lowest key is closed first. The key is whether requests are open,
    /// whether the connection was ever used, and the time of its last use.
    fn idle_since(&self) -> Option<((bool, bool), Instant)> {
        let now = self.now.lock();
        if let Some(since) = now.unauthenticated_since {
            return (since.elapsed() >= idle_min(false)).then_some(((false, false), since));
        }
        let open = now.open_requests > 0;
        let idle = now.last.elapsed() >= idle_min(open);
        idle.then_some(((open, now.ever), now.last))
    }

    /// Tells the connection's task to close it.
    pub(crate) fn close(&self) {
        self.unwanted.store(true, Ordering::Release);
        self.task.wake();
    }

    pub(crate) fn is_unwanted(&self) -> bool {
        self.unwanted.load(Ordering::Relaxed)
    }

    /// Records whether all requests so far have lacked an identity.
    pub(crate) fn set_unauthenticated(&self, is_unauthenticated: bool) {
        let since = &mut self.now.lock().unauthenticated_since;
        *since = is_unauthenticated.then(|| since.unwrap_or_else(Instant::now));
    }

    pub(crate) fn was_used(&self) -> bool {
        self.now.lock().ever
    }

    /// Records that the connection is in use.
    pub(crate) fn touch(&self) {
        let mut now = self.now.lock();
        now.ever = true;
        now.last = Instant::now();
    }

    /// Counts a request as open until the returned value is dropped.
    pub(crate) fn open(self: &Arc<Self>) -> OpenRequest {
        let mut now = self.now.lock();
        now.open_requests += 1;
        now.ever = true;
        now.last = Instant::now();
        OpenRequest(self.clone())
    }

    /// Counts the connection as carrying subscriptions until the returned permit is dropped.
    /// Returns `None` if other such connections already hold their share of the port's slots.
    pub(crate) fn count_subscription(&self, metrics: &Arc<Metrics>) -> Option<Arc<Subscribed>> {
        let mut now = self.now.lock();
        now.subscribed.upgrade().or_else(|| {
            let permit = Arc::new(Subscribed {
                _permit: self.subscribing.clone().try_acquire_owned().ok()?,
                metrics: metrics.clone(),
            });
            metrics.node.subscribing_connections.inc();
            now.subscribed = Arc::downgrade(&permit);
            Some(permit)
        })
    }

    /// Returns `Ready` if the connection has to close. Otherwise the task of `context` is woken
    /// when that changes.
    pub(crate) fn poll_unwanted(&self, context: &Context<'_>) -> Poll<()> {
        self.task.register(context.waker());
        if self.unwanted.load(Ordering::Acquire) {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }
}

fn idle_min(open: bool) -> Duration {
    if open {
        limits::CONNECTION_SILENT_MIN
    } else {
        limits::CONNECTION_IDLE_MIN
    }
}

impl OpenRequest {
    /// Records that a part of the response was sent.
    pub(crate) fn answered(&self) {
        self.0.touch();
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        let mut now = self.0.now.lock();
        now.open_requests -= 1;
        now.last = Instant::now();
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.slots.taken.lock().by_number.remove(&self.number);
        self.slots.released.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    fn is_unwanted(place: &ConnectionSlot) -> bool {
        place.usage.is_unwanted()
    }

    #[tokio::test(start_paused = true)]
    async fn an_interrupted_wait_for_a_slot_closes_only_one_connection() {
        let slots = ConnectionSlots::new(2);
        let idle = [slots.take_slot().await, slots.take_slot().await];
        tokio::time::advance(limits::CONNECTION_IDLE_MIN).await;
        for _ in 0..3 {
            assert!(slots.take_slot().now_or_never().is_none());
        }
        assert_eq!(idle.each_ref().map(is_unwanted), [true, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn an_unused_connection_is_closed_before_a_used_one() {
        let slots = ConnectionSlots::new(2);
        let used = slots.take_slot().await;
        drop(used.usage.open());
        tokio::time::advance(limits::CONNECTION_IDLE_MIN).await;
        let unused = slots.take_slot().await;
        tokio::time::advance(limits::CONNECTION_IDLE_MIN).await;
        slots.close_longest_idle();
        assert!(is_unwanted(&unused) && !is_unwanted(&used));
        drop(unused);
        slots.close_longest_idle();
        assert!(is_unwanted(&used), "it is idle all the same");
    }

    #[tokio::test(start_paused = true)]
    async fn the_longest_idle_connection_is_evicted_and_busy_ones_stay() {
        let slots = ConnectionSlots::new(3);
        let in_use = slots.take_slot().await;
        let request = in_use.usage.open();
        let idle = slots.take_slot().await;
        let fresh = slots.take_slot().await;
        tokio::time::advance(limits::CONNECTION_IDLE_MIN).await;
        fresh.usage.touch();

        let mut next = Box::pin(slots.take_slot());
        assert!(next.as_mut().now_or_never().is_none(), "all are taken");
        assert!(is_unwanted(&idle) && !is_unwanted(&fresh) && !is_unwanted(&in_use));
        drop(idle);
        let next = next.await;

        // Connections with open requests are closed last, and only after a long silence.
        drop(fresh);
        let other = slots.take_slot().await;
        let held = [other.usage.open(), next.usage.open()];
        slots.close_longest_idle();
        assert!(![&in_use, &next, &other].into_iter().any(is_unwanted));
        tokio::time::advance(limits::CONNECTION_SILENT_MIN).await;
        held[0].answered();
        request.answered();
        slots.close_longest_idle();
        assert!(is_unwanted(&next) && !is_unwanted(&in_use) && !is_unwanted(&other));
    }
}
