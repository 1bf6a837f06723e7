//! Queries on the tables of idempotency keys, for callers and operators. They decide nothing.

use crate::codec::batch::CommandRef;
use crate::sessions::{KeyWindow, UsedKey, reserve_for};
use crate::{EncodedCommand, Machine};

/// The recent time over which the rate of new keys is measured.
const RATE_MS: u64 = 60_000;

/// The use of one window's table, by the identity that is nearest to its limit or by all together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyUsage {
    /// The keys of all identities.
    pub keys: u64,
    /// Whether a limit is reached, so that only the reserve is left.
    pub is_full: bool,
    /// The keys that a whole window at the last minute's rate would take, in percent of the limit.
    pub forecast_percent: u64,
}

/// The reason why a batch has found no room for its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyShortage {
    pub window: KeyWindow,
    /// The log time until enough keys have expired, if no other batch takes their place.
    pub wait_ms: u64,
}

impl Machine {
    #[must_use]
    pub fn key_usage(&self, window: KeyWindow) -> KeyUsage {
        let (keys, index) = self.key_table(window);
        let (limits, now_ms) = (self.view().limits(), self.view().sessions.idle_clock_ms());
        let kept_ms = window.kept_ms(limits);
        let rate_ms = kept_ms.clamp(1, RATE_MS);
        let percent = |recent: usize, limit: u32| {
            100 * recent as u64 * kept_ms / rate_ms / u64::from(limit.max(1))
        };
        let (mut owned_most, mut recent_most, mut recent_all) = (0, 0, 0);
        for numbers in index.by_owner.values() {
            let is_old = |number: &u32| now_ms - index.get(keys, *number).used_ms >= rate_ms;
            let recent = numbers.len() - numbers.partition_point(is_old);
            owned_most = numbers.len().max(owned_most);
            recent_most = recent.max(recent_most);
            recent_all += recent;
        }
        let (owned_max, all_max) = (limits.keys_per_identity_max, limits.keys_max());
        KeyUsage {
            keys: keys.len() as u64,
            is_full: owned_most >= owned_max as usize || keys.len() >= all_max as usize,
            forecast_percent: percent(recent_most, owned_max).max(percent(recent_all, all_max)),
        }
    }

    /// Explains a [`Refusal::KeysFull`](crate::Refusal::KeysFull). Returns `None` if `command` has no key.
    #[must_use]
    pub fn key_shortage(&self, command: &EncodedCommand) -> Option<KeyShortage> {
        let Ok(CommandRef::Batch(batch)) = CommandRef::decode(command.bytes()) else {
            return None;
        };
        let (view, window) = (self.view(), batch.key_window);
        let (keys, index) = self.key_table(window);
        let reserve = reserve_for(&batch, view);
        // A table can be above the batch's limit, so more than its oldest key may have to expire.
        let last_to_expire =
            |count: usize, limit: u32| count.checked_sub((limit + reserve) as usize);
        let of_owner = index.by_owner.get(&batch.key_owner?).and_then(|numbers| {
            let position = last_to_expire(numbers.len(), view.limits.keys_per_identity_max)?;
            Some(index.get(keys, *numbers.get(position)?))
        });
        let of_all = last_to_expire(keys.len(), view.limits.keys_max())
            .and_then(|position| keys.get(position));
        let left_ms = |used: &UsedKey| {
            (used.used_ms + window.kept_ms(&view.limits))
                .saturating_sub(view.sessions.idle_clock_ms())
        };
        let wait_ms = of_owner
            .into_iter()
            .chain(of_all)
            .map(left_ms)
            .max()
            .unwrap_or(0);
        Some(KeyShortage { window, wait_ms })
    }
}
