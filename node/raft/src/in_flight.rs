//! Bytes received from the leader and not yet synced.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The byte budget of one stream's unanswered requests.
///
/// openraft limits only the number of requests, and each can be as large as the largest
/// entry. With a disk slower than the network, hundreds of MiB would wait in memory.
#[derive(Debug, Clone)]
pub(super) struct InFlight {
    room_bytes: u32,
    room: Arc<Semaphore>,
    /// One permit for each unanswered request, oldest first.
    taken: Arc<Mutex<VecDeque<OwnedSemaphorePermit>>>,
}

impl InFlight {
    /// Creates a budget of `room_bytes`.
    pub(super) fn new(room_bytes: u32) -> Self {
        Self {
            room_bytes,
            room: Arc::new(Semaphore::new(room_bytes as usize)),
            taken: Arc::default(),
        }
    }

    /// Waits until the budget has `bytes` free, and reserves them. A request larger than the
    /// whole budget waits until no other is in flight. Returns `None` once [`InFlightAnswers`]
    /// is dropped.
    pub(super) async fn take(&self, bytes: usize) -> Option<()> {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        let room = self.room.clone();
        let permit = room.acquire_many_owned(bytes.min(self.room_bytes)).await;
        self.taken.lock().push_back(permit.ok()?);
        Some(())
    }

    /// Returns the handle for the stream's response side. Requests are answered in order, and
    /// each answer releases its request's bytes.
    pub(super) fn answers(self) -> InFlightAnswers {
        InFlightAnswers(self)
    }
}

/// The handle through which a stream's response side releases budget. Once it is dropped, no
/// more requests are admitted.
#[derive(Debug)]
pub(super) struct InFlightAnswers(InFlight);

impl InFlightAnswers {
    /// Releases the bytes of the oldest request, which has been answered.
    pub(super) fn answered(&self) {
        self.0.taken.lock().pop_front();
    }
}

impl Drop for InFlightAnswers {
    fn drop(&mut self) {
        self.0.room.close();
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn requests_wait_until_those_before_them_are_answered() {
        let requests = InFlight::new(100);
        let answers = requests.clone().answers();
        let takes = |bytes| requests.take(bytes).now_or_never();
        assert_eq!(takes(60), Some(Some(())));
        assert_eq!(takes(0), Some(Some(())));
        assert_eq!(takes(40), Some(Some(())));
        assert_eq!(takes(1), None);
        answers.answered();
        assert_eq!(takes(61), None);
        assert_eq!(takes(60), Some(Some(())));
        // This answers the zero-byte request, so it frees nothing.
        answers.answered();
        assert_eq!(takes(1), None);
    }

    #[test]
    fn one_that_is_larger_than_the_room_goes_alone() {
        let requests = InFlight::new(100);
        let answers = requests.clone().answers();
        assert_eq!(requests.take(1).now_or_never(), Some(Some(())));
        assert_eq!(requests.take(1_000).now_or_never(), None);
        answers.answered();
        assert_eq!(requests.take(1_000).now_or_never(), Some(Some(())));
        assert_eq!(requests.take(1).now_or_never(), None);
    }

    #[test]
    fn nobody_waits_for_answers_that_do_not_come() {
        let requests = InFlight::new(100);
        let answers = requests.clone().answers();
        assert_eq!(requests.take(100).now_or_never(), Some(Some(())));
        let mut waiting = Box::pin(requests.take(1));
        assert_eq!((&mut waiting).now_or_never(), None);
        drop(answers);
        assert_eq!(waiting.now_or_never(), Some(None));
    }
}
