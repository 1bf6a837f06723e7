//! Idempotency keys: the results of batches that have no session.
//!
//! A key is remembered for a fixed time of the sessions' idle clock, counted from its first use.
//! A full table refuses new keys, because forgetting one early could apply its batch twice (I3).
//! Each window has a table of its own, with the same limits. `apply/keys.rs` has the rules for repeats.

use std::collections::{BTreeMap, VecDeque};

use imbl::Vector;
use sha2::{Digest as _, Sha256};
use xxhash_rust::xxh3::xxh3_128;

use super::{Admission, Place, StoredResult};
use crate::codec::batch::BatchRef;
use crate::names::Names;
use crate::outcome::StoredOutcome;
use crate::{
    EventRef, EventType, KindRef, LEVEL_CONDITIONS, LEVEL_KEY_WINDOWS, LEVEL_KEYS, Limits, Refusal,
    View,
};

/// The time for which an idempotency key is remembered. The key's first use decides it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyWindow {
    /// At least 24 hours.
    Day,
    /// At least ten minutes.
    Short,
}

impl KeyWindow {
    pub const ALL: [Self; 2] = [Self::Day, Self::Short];

    /// Returns the lowest feature level at which a log may hold such a key.
    #[must_use]
    pub(crate) fn level(self) -> u32 {
        match self {
            Self::Day => LEVEL_KEYS,
            Self::Short => LEVEL_KEY_WINDOWS,
        }
    }

    pub(crate) fn kept_ms(self, limits: &Limits) -> u64 {
        match self {
            Self::Day => limits.key_kept_ms,
            Self::Short => limits.short_key_kept_ms(),
        }
    }
}

/// Returns the number of keys beyond the limits that `batch` may take. Its most important event
/// decides, whether or not the hunt's rules accept that event.
pub(crate) fn reserve_for(batch: &BatchRef<'_>, view: &View) -> u32 {
    if view.level < LEVEL_KEY_WINDOWS {
        return 0;
    }
    let reserve = view.limits.key_reserve();
    let events = batch.events().into_iter().flatten().flatten();
    let of_players = reserve - view.limits.organisers_key_reserve();
    let shares = events.map(|event| match event.kind.event_type() {
        EventType::Custom if !planted!(PositionsTakeReserve) => 0,
        // Any producer may create a plain stream, such as a wallet for each new player.
        EventType::HuntCreated if view.level >= LEVEL_CONDITIONS && creates_stream(&event) => {
            of_players
        }
        EventType::PlayerRegistered
        | EventType::PlayerWithdrawn
        | EventType::ClueAttempted
        | EventType::TreasureClaimed
        | EventType::HintTaken => of_players,
        _ => reserve,
    });
    shares.max().unwrap_or(0)
}

fn creates_stream(event: &EventRef<'_>) -> bool {
    let KindRef::HuntCreated(definition) = event.kind else {
        return false;
    };
    definition.decode().is_ok_and(|it| it.has_no_clues)
}

/// Returns the session name under which the log stores the batch that `identity` has sent with
/// `key`. The hash is cryptographic, so that no identity can reach another's key.
#[must_use]
pub fn key_session(identity: &str, key: &str) -> String {
    // An identity's name has no control characters.
    let hash = Sha256::new()
        .chain_update(identity)
        .chain_update([0])
        .chain_update(key)
        .finalize();
    let (head, _) = hash.split_first_chunk().expect("it has 32 bytes");
    format!("key/{:032x}", u128::from_be_bytes(*head))
}

/// A key, as hashes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Key {
    /// The hash of the key's session name.
    pub(crate) id: [u8; 16],
    /// The hash of the identity's name.
    pub(crate) owner: u64,
}

impl Key {
    pub(crate) fn new(session: &str, owner: u64) -> Self {
        let id = Self::id_of(session);
        Self { id, owner }
    }

    pub(crate) fn id_of(session: &str) -> [u8; 16] {
        xxh3_128(session.as_bytes()).to_le_bytes()
    }
}

#[derive(Debug, Clone)]
pub(crate) struct UsedKey {
    pub(crate) key: Key,
    /// The idle clock at the first use.
    pub(crate) used_ms: u64,
    pub(crate) result: StoredResult,
}

/// The replicated part of the table: the keys in the order of their first use.
pub(crate) type Keys = Vector<UsedKey>;

/// The indexes of keys, which are rebuilt after a snapshot.
#[derive(Debug, Default)]
pub(crate) struct KeyIndex {
    /// Each key's number. Numbers count up from `first`, and wrap around.
    numbers: Names,
    first: u32,
    /// The numbers of each identity's keys, oldest first.
    pub(crate) by_owner: BTreeMap<u64, VecDeque<u32>>,
}

/// The keys, together with the indexes and limits needed to modify them.
#[derive(Debug)]
pub(crate) struct KeyTable<'m> {
    pub(crate) keys: &'m mut Keys,
    pub(crate) index: &'m mut KeyIndex,
    pub(crate) limits: &'m Limits,
}

fn numbered(keys: &Keys, first: u32, number: u32) -> &UsedKey {
    &keys[number.wrapping_sub(first) as usize]
}

impl KeyIndex {
    pub(crate) fn find<'k>(&self, keys: &'k Keys, id: [u8; 16]) -> Option<&'k UsedKey> {
        let at = |number| self.get(keys, number);
        self.numbers.find(&id, |it| &at(it).key.id).map(at)
    }

    pub(crate) fn get<'k>(&self, keys: &'k Keys, number: u32) -> &'k UsedKey {
        numbered(keys, self.first, number)
    }
}

impl KeyTable<'_> {
    /// Decides whether there is room for a new key, whose batch may take `reserve` keys beyond the
    /// limits.
    pub(crate) fn admit(&mut self, key: Key, reserve: u32) -> Admission {
        let owned = self.index.by_owner.get(&key.owner).map_or(0, VecDeque::len);
        let owned_max = self.limits.keys_per_identity_max + reserve;
        let all_max = self.limits.keys_max() + reserve;
        let limit = if owned >= owned_max as usize {
            owned_max
        } else if self.keys.len() >= all_max as usize {
            all_max
        } else {
            return Admission::Apply(Place::Key(key));
        };
        if planted!(KeyEvictedWhenFull) {
            self.forget_oldest();
            return Admission::Apply(Place::Key(key));
        }
        Admission::Refused(Refusal::KeysFull { limit })
    }

    /// Stores a new key. Large outcomes are left out, since the log has them (D10).
    pub(crate) fn add(&mut self, mut used: UsedKey) {
        if used.result.kept.encoded_len() > self.limits.last_result_bytes_max {
            used.result.kept = StoredOutcome::Dropped;
        }
        let count = u32::try_from(self.keys.len()).expect("fewer than 2^32 keys");
        let number = self.index.first.wrapping_add(count);
        self.index
            .by_owner
            .entry(used.key.owner)
            .or_default()
            .push_back(number);
        self.keys.push_back(used);
        let first = self.index.first;
        let id_of = |number| &numbered(self.keys, first, number).key.id;
        self.index.numbers.insert(number, id_of);
    }

    /// Forgets the keys whose time is over at `idle_clock_ms`.
    pub(crate) fn expire(&mut self, idle_clock_ms: u64, window: KeyWindow) {
        let kept_ms = window.kept_ms(self.limits);
        let is_over = |used: &UsedKey| idle_clock_ms - used.used_ms >= kept_ms;
        let oldest = self.keys.iter();
        let oldest = oldest.take(self.limits.forgotten_per_entry_max as usize);
        for _ in 0..oldest.take_while(|used| is_over(used)).count() {
            self.forget_oldest();
        }
    }

    fn forget_oldest(&mut self) {
        let Key { id, owner } = self.keys.pop_front().expect("there is a key").key;
        let index = &mut *self.index;
        index.numbers.remove(&id, index.first);
        index.first = index.first.wrapping_add(1);
        match index.by_owner.get_mut(&owner) {
            Some(numbers) if numbers.len() > 1 => drop(numbers.pop_front()),
            _ => drop(index.by_owner.remove(&owner)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// I11: the largest outcomes in memory have reference counts of 16 bytes. An item of `Names`
    /// takes 5 bytes, in hash tables that are at least 7/16 full. A number in `by_owner` takes up to 8.
    #[test]
    fn a_key_takes_at_most_200_bytes() {
        let outcomes = Limits::DEFAULT.last_result_bytes_max + 16;
        let bytes = size_of::<UsedKey>() + outcomes + (5 * 16_usize).div_ceil(7) + 8;
        assert!(bytes <= 200, "{bytes}");
    }

    #[test]
    fn keys_are_found_after_their_numbers_wrap_around() {
        let limits = Limits {
            key_kept_ms: 5,
            ..Limits::DEFAULT
        };
        let mut table = KeyTable {
            keys: &mut Keys::new(),
            index: &mut KeyIndex {
                first: u32::MAX - 7,
                ..KeyIndex::default()
            },
            limits: &limits,
        };
        let key = |now_ms: u64| Key::new(&now_ms.to_string(), now_ms % 2);
        for now_ms in 0..20 {
            table.expire(now_ms, KeyWindow::Day);
            let result = StoredResult {
                payload_hash: 0,
                log_index: now_ms,
                time_ms: 0,
                kept: StoredOutcome::Dropped,
            };
            table.add(UsedKey {
                key: key(now_ms),
                used_ms: now_ms,
                result,
            });
            for then_ms in 0..20 {
                let found = table
                    .index
                    .find(table.keys, key(then_ms).id)
                    .map(|it| it.result.log_index);
                let is_kept = (then_ms..then_ms + 5).contains(&now_ms);
                assert_eq!(found, is_kept.then_some(then_ms));
            }
        }
        table.expire(100, KeyWindow::Day);
        assert!(table.index.by_owner.is_empty());
    }
}
