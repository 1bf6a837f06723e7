//! The decision on a batch with an idempotency key.
//!
//! A key names a request, and a request can take several attempts (I55). Suppose that a teller sends
//! these under one key, to an account at revision 5:
//!
//! | attempt | result | stored |
//! |---|---|---|
//! | a withdrawal that expects revision 4 | refused | nothing: revisions only rise, so a copy fails too |
//! | a withdrawal that expects revision 6 | refused | the refusal, under a key of this attempt alone |
//! | a withdrawal that expects revision 5 | applied | the outcomes, under the request's key |
//! | the same withdrawal, with any revision | a duplicate | |
//! | a deposit | the key is reused | |
//!
//! Below feature level 14, the first attempt uses the key up whatever its result. Such a key stays used
//! up afterwards: its caller was told to take a new one, and a late copy must not apply beside that.

use super::{ApplyContext, VALIDATED};
use crate::LEVEL_CONDITIONS;
use crate::codec::batch::{BatchRef, Body};
use crate::outcome::StoredOutcome;
use crate::sessions::{Admission, Key, KeyWindow, StoredResult, UsedKey, reserve_for};

impl<'e> ApplyContext<'_, 'e> {
    pub(super) fn admit_key(&mut self, batch: &BatchRef<'e>, key: Key) -> Admission {
        // The request is decided once a batch is applied.
        let mut ids = batch.quoted_key().into_iter().chain([key.id]);
        if let Some(earlier) = ids.find_map(|id| self.stored_under(id, batch)) {
            return decide_repeat(earlier, batch);
        }

        // A copy of a refused attempt gets the same refusal.
        let can_be_refused = batch.is_atomic() || batch.events_hash().is_some();
        if can_be_refused && let Some(refused) = self.stored_under(batch.attempt_key(key).id, batch)
        {
            return refused.repeated();
        }

        let reserve = reserve_for(batch, self.view);
        self.keys(batch.key_window).admit(key, reserve)
    }

    /// Stores the `result` of an admitted batch.
    pub(super) fn use_key(&mut self, batch: &BatchRef<'e>, key: Key, mut result: StoredResult) {
        let body = || Body::decode(batch.body).expect(VALIDATED);
        let has_attempts = self.view.level >= LEVEL_CONDITIONS && !planted!(RefusalUsesKeyUp);
        let key = match result.kept {
            _ if !has_attempts => key,
            StoredOutcome::RevisionMismatch {
                expectation,
                actual,
            } if actual > body().expected[expectation as usize].1.revision() => return,
            _ if result.kept.is_refusal() && planted!(RefusedAttemptForgotten) => return,
            _ if result.kept.is_refusal() => batch.attempt_key(key),
            _ => {
                if let Some(hash) = batch
                    .events_hash()
                    .filter(|_| !planted!(KeyCoversRevisions))
                {
                    result.payload_hash = hash;
                    result.kept = result.kept.in_event_order(&body());
                }
                key
            }
        };
        let used_ms = self.view.sessions.idle_clock_ms();
        self.keys(batch.key_window).add(UsedKey {
            key,
            used_ms,
            result,
        });
    }

    /// Returns the result under the key `id`. A repeat is recognised whichever window it names.
    fn stored_under(&self, id: [u8; 16], batch: &BatchRef<'e>) -> Option<&StoredResult> {
        let is_searched =
            |it: &KeyWindow| *it == batch.key_window || !planted!(KeyKnownInOneWindow);
        let mut windows = KeyWindow::ALL.into_iter().filter(is_searched);
        let used = windows.find_map(|window| {
            let index = &self.session_index.keys[window as usize];
            index.find(&self.view.keys[window as usize], id)
        });
        used.map(|used| &used.result)
    }
}

/// Decides on a `batch` whose key has the result `earlier`.
fn decide_repeat(earlier: &StoredResult, batch: &BatchRef<'_>) -> Admission {
    // The events are the same, whatever revisions the two batches expect.
    if batch.events_hash() == Some(earlier.payload_hash) {
        let body = Body::decode(batch.body).expect(VALIDATED);
        if let Some(kept) = earlier.kept.clone().in_order_of(&body) {
            return StoredResult { kept, ..*earlier }.repeated();
        }
    }

    // This batch expects no revisions, or the hash is from before feature level 14 and covers them.
    match batch.payload_hash() == earlier.payload_hash {
        true => earlier.repeated(),
        false => Admission::Refused(earlier.key_reused()),
    }
}
