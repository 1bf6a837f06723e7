//! Bytes received from leaders and not yet synced.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::limits;

/// A node's budgets for the data that leaders send it. All its Raft groups share them.
#[derive(Debug, Clone)]
pub(crate) struct InboundBudget {
    /// The most bytes of entries that one stream may hold. A stalled stream leaves half of the budget.
    pub(crate) stream_bytes: u32,
    /// Permits for the bytes of entries.
    pub(crate) bytes: Arc<Semaphore>,
    /// Permits for receiving snapshots.
    pub(crate) installs: Arc<Semaphore>,
    /// The last step of the snapshot that has the permit.
    pub(crate) snapshot_step: Arc<Mutex<Option<SnapshotStep>>>,
}

/// A step of an incoming snapshot. Its description is none, because that small message also crosses
/// a link that drops the rest.
#[derive(Debug, Clone, Copy)]
pub(crate) enum SnapshotStep {
    Chunk(Instant),
    Installation,
}

impl InboundBudget {
    pub(crate) fn new(bytes: usize) -> Self {
        Self {
            stream_bytes: u32::try_from(bytes / 2).unwrap_or(u32::MAX),
            bytes: Arc::new(Semaphore::new(bytes)),
            installs: Arc::new(Semaphore::new(limits::SNAPSHOT_INSTALLS_MAX)),
            snapshot_step: Arc::default(),
        }
    }

    /// Whether a snapshot is arriving, or being installed.
    pub(crate) fn snapshot_advances(&self) -> bool {
        self.snapshot_step.lock().is_some_and(|step| match step {
            SnapshotStep::Chunk(at) => at.elapsed() < limits::STALL_TIMEOUT_MIN,
            SnapshotStep::Installation => true,
        })
    }
}

impl Default for InboundBudget {
    fn default() -> Self {
        Self::new(limits::REPLICATION_IN_FLIGHT_BYTES_PER_NODE_MAX)
    }
}

/// The byte budget of one stream's requests in flight.
///
/// openraft limits only the number of requests, and each can be as large as the largest
/// entry. With a disk slower than the network, hundreds of MiB would wait in memory.
#[derive(Debug, Clone)]
pub(super) struct InFlight {
    room_bytes: u32,
    room: Arc<Semaphore>,
    node_room: Arc<Semaphore>,
    /// The permits of each in-flight request, oldest first: one from the stream's budget and one
    /// from the node's.
    taken: Arc<Mutex<VecDeque<[OwnedSemaphorePermit; 2]>>>,
}

impl InFlight {
    /// Creates a budget of `room_bytes`, which also count against `node_room`.
    pub(super) fn new(room_bytes: u32, node_room: Arc<Semaphore>) -> Self {
        Self {
            room_bytes,
            room: Arc::new(Semaphore::new(room_bytes as usize)),
            node_room,
            taken: Arc::default(),
        }
    }

    /// Waits until the budget has `bytes` free, and reserves them. A request larger than the
    /// whole budget waits until no other is in flight. Returns `None` once [`InFlightResponses`]
    /// is dropped.
    pub(super) async fn reserve_bytes(&self, bytes: usize) -> Option<()> {
        let bytes = u32::try_from(bytes)
            .unwrap_or(u32::MAX)
            .min(self.room_bytes);
        let own = self.room.clone().acquire_many_owned(bytes).await.ok()?;
        let shared = self
            .node_room
            .clone()
            .acquire_many_owned(bytes)
            .await
            .ok()?;
        let mut taken = self.taken.lock();
        (!self.room.is_closed()).then(|| taken.push_back([own, shared]))
    }

    /// Returns the handle for the stream's response side. Requests get responses in order, and
    /// each response releases its request's bytes.
    pub(super) fn responses(self) -> InFlightResponses {
        InFlightResponses(self)
    }
}

/// The handle through which a stream's response side releases budget. Once it is dropped, no
/// more requests are admitted.
#[derive(Debug)]
pub(super) struct InFlightResponses(InFlight);

impl InFlightResponses {
    /// Releases the bytes of the oldest request, which has its response.
    pub(super) fn answered(&self) {
        self.0.taken.lock().pop_front();
    }
}

impl Drop for InFlightResponses {
    fn drop(&mut self) {
        self.0.room.close();
        // Release the permits now: the request side can outlive the response side, and other Raft
        // groups need the node's budget.
        self.0.taken.lock().clear();
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn requests_over_the_budget_wait_for_earlier_responses() {
        let requests = InFlight::new(100, InboundBudget::default().bytes);
        let responses = requests.clone().responses();
        let takes = |bytes| requests.reserve_bytes(bytes).now_or_never();
        assert_eq!(takes(60), Some(Some(())));
        assert_eq!(takes(0), Some(Some(())));
        assert_eq!(takes(40), Some(Some(())));
        assert_eq!(takes(1), None);
        responses.answered();
        assert_eq!(takes(61), None);
        assert_eq!(takes(60), Some(Some(())));
        // This is the response to the zero-byte request, so it frees nothing.
        responses.answered();
        assert_eq!(takes(1), None);
    }

    #[test]
    fn a_request_larger_than_the_budget_is_admitted_alone() {
        let requests = InFlight::new(100, InboundBudget::default().bytes);
        let responses = requests.clone().responses();
        assert_eq!(requests.reserve_bytes(1).now_or_never(), Some(Some(())));
        assert_eq!(requests.reserve_bytes(1_000).now_or_never(), None);
        responses.answered();
        assert_eq!(requests.reserve_bytes(1_000).now_or_never(), Some(Some(())));
        assert_eq!(requests.reserve_bytes(1).now_or_never(), None);
    }

    #[test]
    fn waiting_requests_end_when_the_response_side_closes() {
        let requests = InFlight::new(100, InboundBudget::default().bytes);
        let responses = requests.clone().responses();
        assert_eq!(requests.reserve_bytes(100).now_or_never(), Some(Some(())));
        let mut waiting = Box::pin(requests.reserve_bytes(1));
        assert_eq!((&mut waiting).now_or_never(), None);
        drop(responses);
        assert_eq!(waiting.now_or_never(), Some(None));
    }

    #[test]
    fn streams_share_the_node_budget_and_release_it_when_they_end() {
        let node = Arc::new(Semaphore::new(150));
        let [first, second] = [(); 2].map(|()| InFlight::new(100, node.clone()));
        assert_eq!(first.reserve_bytes(100).now_or_never(), Some(Some(())));
        let mut waiting = Box::pin(second.reserve_bytes(100));
        assert_eq!((&mut waiting).now_or_never(), None);
        assert_eq!(
            first.reserve_bytes(0).now_or_never(),
            Some(Some(())),
            "a heartbeat never waits"
        );
        drop(second.clone().responses());
        drop(first.clone().responses());
        assert_eq!(waiting.now_or_never(), Some(None));
        assert_eq!(node.available_permits(), 150);
    }
}
