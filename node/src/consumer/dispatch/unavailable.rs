//! Handlers that are unavailable. A key whose own dependency is down waits alone. If further keys
//! follow without a success between them, the fault is the worker's, and it gets nothing for a
//! while.

use huntlog_machine::groups::{Failure, Key};

use super::workers::StreamHandle;
use super::{Dispatcher, ReplayStage};
use crate::limits;
use crate::wire::Receipt;

/// Returns the length of wait number `count`, from 1.
fn wait_ms(count: u32) -> u64 {
    let (first_ms, longest_ms) = limits::UNAVAILABLE_WAIT_MS;
    let factor = 2_u64.saturating_pow(count.saturating_sub(1));
    first_ms.saturating_mul(factor).min(longest_ms)
}

impl Dispatcher {
    /// Notes that a handler of `key` has come to a result, good or bad.
    pub(super) fn note_available(&mut self, handle: &StreamHandle, key: &Key) {
        self.mark_dirty(key).times_unavailable = 0;
        if let Some(worker) = self.workers.get_mut(&handle.worker) {
            (worker.unavailable_keys, worker.backoffs) = (0, 0);
        }
    }

    /// Makes the key of a delivery that has just ended wait, and perhaps its worker.
    pub(super) fn note_unavailable(
        &mut self,
        handle: &StreamHandle,
        receipt: &Receipt,
        delay_ms: Option<u64>,
        reason: String,
    ) {
        // The worker only hands the delivery back.
        if delay_ms == Some(0) {
            return;
        }
        let (now_ms, read_to) = (self.now_ms, self.read_to);
        let queue = self.mark_dirty(&receipt.key);
        queue.times_unavailable = queue.times_unavailable.saturating_add(1);
        let is_new = queue.times_unavailable == 1;
        let key_wait_ms = delay_ms.unwrap_or(wait_ms(queue.times_unavailable));
        if receipt.replay {
            if let Some(replay) = self.replays.get_mut(&receipt.first_offset) {
                replay.stage = ReplayStage::Waiting(now_ms + key_wait_ms);
            }
        } else if queue.position(read_to) == receipt.first_offset {
            let failure = Failure {
                attempt: Failure::UNCOUNTED,
                park: false,
                delay_ms: Some(key_wait_ms),
                reason: match reason.is_empty() {
                    true => format!("unavailable on {}", handle.worker),
                    false => reason,
                },
            };
            queue.failure.get_or_insert((receipt.first_offset, failure));
        }

        // A key that was unavailable before says nothing new about the worker.
        let Some(worker) = self.workers.get_mut(&handle.worker) else {
            return;
        };
        worker.unavailable_keys = worker.unavailable_keys.saturating_add(is_new.into());
        if is_new && worker.unavailable_keys >= limits::UNAVAILABLE_KEYS_MAX {
            let is_backing_off = worker.backoff_until_ms > now_ms;
            worker.backoffs = worker.backoffs.saturating_add((!is_backing_off).into());
            let backoff_ms = delay_ms.unwrap_or(wait_ms(worker.backoffs));
            worker.backoff_until_ms = worker.backoff_until_ms.max(now_ms + backoff_ms);
        }
    }
}
