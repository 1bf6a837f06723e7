//! Accounting for the bytes of large responses that clients have not received yet.
//!
//! hyper hands a frame to h2 as soon as one byte of it can be sent, then asks for the next
//! frame or drops the response's body. Neither step shows that the client has the bytes. So a
//! frame counts until h2 drops its bytes, which happens once they are sent or the stream has
//! ended. A response is made, encoded and counted without yielding, so at most one uncounted
//! response exists per thread.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::Usage;
use crate::limits;
use crate::partition::Shares;

/// The large frames on their way to clients.
#[derive(Clone)]
pub(crate) struct UnsentBytes {
    frames: Arc<Mutex<Frames>>,
    node_bytes_max: usize,
    connection_bytes_max: usize,
}

/// The frames, in the order in which they were made.
#[derive(Default)]
struct Frames {
    by_number: BTreeMap<u64, Frame>,
    next_number: u64,
}

struct Frame {
    connection: Arc<Usage>,
    bytes: usize,
    /// Whether the frame is a page of events. Pages have a budget of their own. They count
    /// towards the node's limit, but not towards the connection's.
    is_page: bool,
    since: Instant,
}

/// The bytes of all frames together.
#[derive(Default)]
struct Held {
    on_node: usize,
    on_connection: usize,
}

/// The bytes of a frame. The frame counts until they are dropped.
struct CountedFrame {
    bytes: Bytes,
    unsent: UnsentBytes,
    number: u64,
    /// The part of the message budget that a page of events holds.
    _budget: Option<OwnedSemaphorePermit>,
}

impl UnsentBytes {
    pub(crate) fn new(shares: &Shares) -> Self {
        let least = limits::MESSAGE_BUDGET_BYTES_MIN;
        let most = limits::UNSENT_BYTES_PER_CONNECTION_MAX;
        Self {
            frames: Arc::default(),
            node_bytes_max: shares.responses + shares.read_messages + shares.subscriber_messages,
            connection_bytes_max: (shares.responses / 4).clamp(least, most),
        }
    }

    /// Whether there is room for a response of `bytes` on this connection.
    pub(crate) fn has_room(&self, connection: &Arc<Usage>, bytes: usize) -> bool {
        let held = self.held(connection);
        if held.on_node + bytes > self.node_bytes_max {
            self.close_stalled();
            return false;
        }
        held.on_connection + bytes <= self.connection_bytes_max
    }

    /// Whether a client may append over this connection. The check comes before the append,
    /// because the response to an applied append cannot be refused. A client cannot append if its
    /// unread responses have reached the connection's limit. While the node is at its limit, a
    /// single large unread response is enough to block the client.
    pub(crate) fn may_append(&self, connection: &Arc<Usage>) -> bool {
        let held = self.held(connection);
        if held.on_connection == 0 {
            return true;
        }
        if held.on_node >= self.node_bytes_max {
            self.close_stalled();
            return false;
        }
        held.on_connection < self.connection_bytes_max
    }

    /// Makes room for the response to an append, which cannot be refused any more. If the response
    /// would exceed this connection's limit, closes this connection. Otherwise, if it would
    /// exceed the node's limit, closes the connection with the most unread bytes. Closing is
    /// safe because a client may retry an append without a response.
    pub(crate) fn make_room(&self, connection: &Arc<Usage>, bytes: usize) {
        let held = self.held(connection);
        if held.on_connection + bytes > self.connection_bytes_max {
            connection.close();
        } else if held.on_node + bytes > self.node_bytes_max {
            let frames = self.frames.lock();
            let mut unread = BTreeMap::new();
            let responses = frames.by_number.values().filter(|frame| !frame.is_page);
            for frame in responses.clone() {
                *unread.entry(Arc::as_ptr(&frame.connection)).or_insert(0) += frame.bytes;
            }
            // The frames' order breaks ties, because pointer values would make the simulation
            // non-deterministic.
            let most = responses.max_by_key(|frame| unread[&Arc::as_ptr(&frame.connection)]);
            if let Some(Frame { connection, .. }) = most {
                connection.close();
            }
        }
    }

    fn held(&self, connection: &Arc<Usage>) -> Held {
        let mut held = Held::default();
        for frame in self.frames.lock().by_number.values() {
            held.on_node += frame.bytes;
            if !frame.is_page && Arc::ptr_eq(&frame.connection, connection) {
                held.on_connection += frame.bytes;
            }
        }
        held
    }

    /// Wraps `bytes`. Until the returned buffer is dropped, its size is charged to `connection`
    /// and the `budget` permit is held.
    pub(crate) fn count(
        &self,
        connection: &Arc<Usage>,
        bytes: Bytes,
        budget: Option<OwnedSemaphorePermit>,
    ) -> Bytes {
        let frame = Frame {
            connection: connection.clone(),
            bytes: bytes.len(),
            is_page: budget.is_some(),
            since: Instant::now(),
        };
        let mut frames = self.frames.lock();
        let number = frames.next_number;
        frames.next_number += 1;
        frames.by_number.insert(number, frame);
        drop(frames);
        Bytes::from_owner(CountedFrame {
            bytes,
            unsent: self.clone(),
            number,
            _budget: budget,
        })
    }

    /// Closes the connections whose clients have left a frame unread for too long. Only closing
    /// frees the memory that the transport holds for such a client. Called when other clients
    /// need room.
    pub(crate) fn close_stalled(&self) {
        let frames = self.frames.lock();
        let stalled = |frame: &&Frame| frame.since.elapsed() >= limits::READER_STALL_MAX;
        for frame in frames.by_number.values().take_while(stalled) {
            frame.connection.close();
        }
    }
}

impl AsRef<[u8]> for CountedFrame {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for CountedFrame {
    fn drop(&mut self) {
        self.unsent.frames.lock().by_number.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admission::slots::{ConnectionSlot, ConnectionSlots};

    #[tokio::test]
    async fn unread_responses_block_appends_only_on_their_own_connection() {
        const MAX: usize = limits::UNSENT_BYTES_PER_CONNECTION_MAX;
        let slots = ConnectionSlots::new(64);
        let unsent = UnsentBytes::new(&Shares::default());
        let bystander = slots.take_slot().await;
        // All frames share one buffer.
        let response = Bytes::from(vec![0; MAX]);
        let mut unread = Vec::new();
        while unsent.has_room(&bystander.usage, 1) {
            let greedy = slots.take_slot().await;
            assert!(unsent.may_append(&greedy.usage));
            let frame = unsent.count(&greedy.usage, response.clone(), None);
            assert!(!unsent.may_append(&greedy.usage));
            unread.push((greedy, frame));
        }
        assert!(unsent.may_append(&bystander.usage));
        let own = unsent.count(&bystander.usage, response.slice(..1), None);
        assert!(!unsent.may_append(&bystander.usage), "the node is full");
        // The node is full, but the response to an applied append cannot be refused. To make
        // room, the node closes the connection with the most unread bytes.
        unsent.make_room(&bystander.usage, 1);
        let closed = |slot: &ConnectionSlot| slot.usage.is_unwanted();
        assert!(!closed(&bystander));
        assert_eq!(
            unread.iter().filter(|(greedy, _)| closed(greedy)).count(),
            1
        );
        unsent.make_room(&bystander.usage, MAX);
        assert!(closed(&bystander), "it has more than its share");
        unread.pop();
        assert!(unsent.may_append(&bystander.usage));
        drop(own);
    }
}
