//! The bounded queue between the task that reads the log and the transport. The transport
//! takes messages at the client's pace, so a slow client slows down its own reader only.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use futures::Stream;
use huntlog_proto::encoded::Page;
use parking_lot::Mutex;
use tokio::sync::futures::Notified;
use tokio::sync::{Notify, OwnedSemaphorePermit};
use tonic::Status;

use super::quota::SubscriptionPermit;
use super::slots::Subscribed;
use crate::errors::{ApiError, Operation};
use crate::limits;
use crate::telemetry::OldConsumer;

struct Message {
    page: Page,
    size_bytes: usize,
    /// The message's permit from the shared budget. A large message holds the permit until its
    /// bytes are sent. A small message holds it until the transport asks for the next message.
    budget: Option<OwnedSemaphorePermit>,
}

enum End {
    /// The stream ends after the queued messages.
    Finished(Result<(), Status>),
    /// The stream ends at once, without the queued messages.
    Stalled,
}

#[derive(Default)]
struct State {
    queue: VecDeque<Message>,
    queued_bytes: usize,
    /// Whether the transport has taken a message and has not asked for the next one yet.
    is_sending: bool,
    /// The budget permit of the message that the transport took last, unless
    /// [`PageBudget::take_budget`] has removed the permit.
    sending_budget: Option<OwnedSemaphorePermit>,
    end: Option<End>,
    abandoned: bool,
    reader: Option<Waker>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    /// Notified when a message is taken or the stream is abandoned.
    taken: Notify,
    /// Notified when the stream is abandoned.
    abandoned: Notify,
}

pub(crate) fn page_queue(first_offset: u64) -> (PageQueue, PageStream) {
    let shared = Arc::new(Shared::default());
    let stream = PageStream {
        shared: shared.clone(),
        next_offset: first_offset,
        ended: false,
        connection_permit: None,
        quota_permit: None,
        consumer: None,
    };
    (PageQueue { shared }, stream)
}

#[derive(Clone)]
pub(crate) struct PageQueue {
    shared: Arc<Shared>,
}

impl PageQueue {
    /// Queues `page` once there is room. The stream ends with an error if the client reads no
    /// message for [`limits::READER_STALL_MAX`].
    ///
    /// # Errors
    /// When the client went away or has stalled.
    pub(crate) async fn send(
        &self,
        page: Page,
        size_bytes: usize,
        budget: Option<OwnedSemaphorePermit>,
    ) -> Result<(), Stopped> {
        loop {
            // Registered before the state is read, so that no notification is missed.
            let taken = self.shared.taken.notified();
            {
                let mut state = self.shared.state.lock();
                if state.abandoned || state.end.is_some() {
                    return Err(Stopped::Gone);
                }
                if state.has_room_for(size_bytes) || planted!(PageQueueUnbounded) {
                    state.queued_bytes += size_bytes;
                    state.queue.push_back(Message {
                        page,
                        size_bytes,
                        budget,
                    });
                    measured!(PAGES_QUEUED, state.queue.len());
                    state.wake();
                    return Ok(());
                }
                crossed!(READ_MESSAGES_AHEAD_MAX);
            }
            self.or_stalled(taken).await?;
        }
    }

    /// Waits until the transport has emptied the queue and asks for more. The stream ends with
    /// an error if the client reads no message for [`limits::READER_STALL_MAX`].
    ///
    /// # Errors
    /// When the client went away or has stalled.
    pub(crate) async fn emptied(&self) -> Result<(), Stopped> {
        loop {
            let taken = self.shared.taken.notified();
            {
                let state = self.shared.state.lock();
                if state.abandoned || state.end.is_some() {
                    return Err(Stopped::Gone);
                }
                if state.queue.is_empty() && !state.is_sending {
                    return Ok(());
                }
            }
            self.or_stalled(taken).await?;
        }
    }

    /// Waits for `taken`, but ends the stream after [`limits::READER_STALL_MAX`].
    async fn or_stalled(&self, taken: Notified<'_>) -> Result<(), Stopped> {
        tokio::time::timeout(limits::READER_STALL_MAX, taken)
            .await
            .map_err(|_| {
                self.stall();
                Stopped::Stalled
            })
    }

    /// Returns a handle that can observe or end the stream while another task sends on it.
    pub(crate) fn watch(&self) -> PageQueueWatch {
        PageQueueWatch {
            shared: self.shared.clone(),
        }
    }

    fn stall(&self) {
        let mut state = self.shared.state.lock();
        // Only the queued messages are dropped. Bytes already handed to the transport stay in
        // memory until the client reads them or the connection ends.
        state.queue.clear();
        state.queued_bytes = 0;
        state.put_down();
        state.end = Some(End::Stalled);
        state.wake();
    }
}

impl Drop for PageQueueWatch {
    fn drop(&mut self) {
        self.finish(Err(ApiError::Dropped.into_status(Operation::Read)));
    }
}

/// A handle that can end a page queue, and notices when the client has gone. Dropping it ends the
/// stream with an error, unless that has ended before.
pub(crate) struct PageQueueWatch {
    shared: Arc<Shared>,
}

impl PageQueueWatch {
    /// Ends the stream after the queued messages, unless it has ended before.
    pub(crate) fn finish(&self, result: Result<(), Status>) {
        let mut state = self.shared.state.lock();
        if state.end.is_none() {
            state.end = Some(End::Finished(result));
            state.wake();
        }
    }

    /// Waits until nobody reads the stream any more.
    pub(crate) async fn abandoned(&self) {
        loop {
            let abandoned = self.shared.abandoned.notified();
            if self.shared.state.lock().abandoned {
                return;
            }
            abandoned.await;
        }
    }
}

/// The reason why no more messages can be delivered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stopped {
    /// Nobody reads the stream any more.
    Gone,
    /// The client has read no message for [`limits::READER_STALL_MAX`].
    Stalled,
}

impl State {
    /// Whether there is room for a message of `size_bytes`. An empty queue takes a message
    /// of any size.
    fn has_room_for(&self, size_bytes: usize) -> bool {
        self.queue.is_empty()
            || (self.queue.len() < threshold!(READ_MESSAGES_AHEAD_MAX)
                && self.queued_bytes + size_bytes <= limits::READER_BUFFER_BYTES_MAX)
    }

    fn wake(&mut self) {
        if let Some(reader) = self.reader.take() {
            reader.wake();
        }
    }

    /// Records that the transport is done with its current message, and releases
    /// `sending_budget`. Returns whether the transport had a message.
    fn put_down(&mut self) -> bool {
        self.sending_budget = None;
        std::mem::take(&mut self.is_sending)
    }
}

/// A handle to the budget permit of the message that the transport took last. It is used to
/// attach the permit to the encoded bytes, which hold it until they are dropped.
#[derive(Clone)]
pub(crate) struct PageBudget(Arc<Shared>);

impl PageBudget {
    pub(crate) fn take_budget(&self) -> Option<OwnedSemaphorePermit> {
        self.0.state.lock().sending_budget.take()
    }
}

/// The receiving end of the queue: the messages of a reader or subscriber.
pub(crate) struct PageStream {
    shared: Arc<Shared>,
    /// The offset after the last message that the transport has taken.
    next_offset: u64,
    ended: bool,
    /// Counts the connection as one with subscriptions, as long as the stream lives.
    pub(crate) connection_permit: Option<Arc<Subscribed>>,
    /// Counts a subscription against the quota of its identity.
    pub(crate) quota_permit: Option<SubscriptionPermit>,
    /// Keeps a client that does not know pools listed.
    pub(crate) consumer: Option<OldConsumer>,
}

impl PageStream {
    pub(crate) fn in_flight(&self) -> PageBudget {
        PageBudget(self.shared.clone())
    }
}

impl Stream for PageStream {
    type Item = Result<Page, Status>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        if this.ended {
            return Poll::Ready(None);
        }
        let mut state = this.shared.state.lock();
        // The transport polls again only once the client is receiving the previous message.
        if state.put_down() {
            this.shared.taken.notify_waiters();
        }
        if let Some(message) = state.queue.pop_front() {
            state.queued_bytes -= message.size_bytes;
            state.is_sending = true;
            state.sending_budget = message.budget;
            drop(state);
            this.shared.taken.notify_waiters();
            this.next_offset = message.page.head.next_offset;
            return Poll::Ready(Some(Ok(message.page)));
        }
        let item = match state.end.take() {
            None => {
                state.reader = Some(cx.waker().clone());
                return Poll::Pending;
            }
            Some(End::Finished(Ok(()))) => None,
            Some(End::Finished(Err(status))) => Some(Err(status)),
            Some(End::Stalled) => Some(Err(ApiError::Stalled {
                next_offset: this.next_offset,
            }
            .into_status(Operation::Read))),
        };
        drop(state);
        this.ended = true;
        Poll::Ready(item)
    }
}

impl Drop for PageStream {
    fn drop(&mut self) {
        let mut state = self.shared.state.lock();
        state.abandoned = true;
        state.queue.clear();
        state.put_down();
        drop(state);
        self.shared.taken.notify_waiters();
        self.shared.abandoned.notify_waiters();
    }
}

#[cfg(test)]
#[path = "page_queue_tests.rs"]
mod tests;
