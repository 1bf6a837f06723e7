//! Handlers that are unavailable. A key whose own dependency is down waits alone. If further keys
//! follow without a success between them, the fault is the worker's, and it gets nothing for a while.

use huntlog_machine::RELEASE_0_7;
use huntlog_machine::groups::{Failure, Key};

use super::seats::Link;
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
    pub(super) fn note_available(&mut self, link: &Link, key: &Key) {
        self.touch(key).times_unavailable = 0;
        if let Some(seat) = self.seats.get_mut(&link.worker) {
            (seat.unavailable_keys, seat.rests) = (0, 0);
        }
    }

    /// Makes the key of a delivery that has just ended wait, and perhaps its worker.
    pub(super) fn note_unavailable(
        &mut self,
        link: &Link,
        receipt: &Receipt,
        delay_ms: Option<u64>,
        reason: String,
    ) {
        // The worker only hands the delivery back.
        if delay_ms == Some(0) {
            return;
        }
        let (now_ms, read_to) = (self.now_ms, self.read_to);
        let keys_wait = self.level >= RELEASE_0_7;
        let lane = self.touch(&receipt.key);
        lane.times_unavailable = lane.times_unavailable.saturating_add(1);
        let is_new = lane.times_unavailable == 1;
        let key_wait_ms = delay_ms.unwrap_or(wait_ms(lane.times_unavailable));
        if receipt.replay {
            if let Some(replay) = self.replays.get_mut(&receipt.first_offset) {
                replay.stage = ReplayStage::Waiting(now_ms + key_wait_ms);
            }
        } else if keys_wait && lane.position(read_to) == receipt.first_offset {
            let failure = Failure {
                attempt: Failure::UNCOUNTED,
                park: false,
                delay_ms: Some(key_wait_ms),
                reason: match reason.is_empty() {
                    true => format!("unavailable on {}", link.worker),
                    false => reason,
                },
            };
            lane.failure.get_or_insert((receipt.first_offset, failure));
        }

        // A key that was unavailable before says nothing new about the worker.
        let Some(seat) = self.seats.get_mut(&link.worker) else {
            return;
        };
        seat.unavailable_keys = seat.unavailable_keys.saturating_add(is_new.into());
        if !keys_wait || (is_new && seat.unavailable_keys >= limits::UNAVAILABLE_KEYS_MAX) {
            let is_resting = seat.rests_until_ms > now_ms;
            seat.rests = seat.rests.saturating_add((!is_resting).into());
            let rest_ms = delay_ms.unwrap_or(wait_ms(seat.rests));
            seat.rests_until_ms = seat.rests_until_ms.max(now_ms + rest_ms);
        }
    }
}
