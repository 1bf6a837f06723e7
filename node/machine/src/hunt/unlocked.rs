//! The names of clues that events unlock, and their limits.
//!
//! One right answer can unlock thousands of clues, and an entry can hold thousands of such
//! answers. So names beyond the entry's limit are left out, and the event gives only their
//! count. Queries for a player still return all open clues.
//!
//! At feature levels 1 and 2, digests and the results in sessions cover every name. To save
//! memory while an entry is applied at these levels, an event's unlocked clues are held as a
//! bit set. Events that unlock the same clues share one set. A set is expanded into names only
//! where they are needed.

use std::collections::BTreeMap;
use std::sync::Arc;

use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use super::rules::{ClueIndex, Rules};
use crate::codec::runs::copy_outcomes;
use crate::codec::{DecodeError, Put};
use crate::effect::{Effect, Effects, EventNames, put_effect};
use crate::level::{LEVEL_CORRECTION_EFFECTS, LEVEL_RESULT_LIMITS};
use crate::limits::{
    CLUES_MAX, RECORD_RESULTS_BYTES_MAX, UNLOCKED_BYTES_PER_EVENT_MAX,
    UNLOCKED_BYTES_PER_EVENT_MIN, UNLOCKED_FRAMING_BYTES,
};

/// The reason why decoding cannot fail.
pub(crate) const JUST_PUT: &str = "the machine has just encoded it";

/// One entry's byte budget for names of unlocked clues, and the names omitted from its effects.
#[derive(Debug, Default)]
pub(crate) struct UnlockedNames {
    /// The feature level at which events are decided.
    pub(crate) level: u32,
    left_bytes: u64,
    /// At levels 1 and 2: the remaining budget for responses that name every unlocked clue. All
    /// batches of the entry share it.
    whole_left_bytes: usize,
    /// The clues that the current event unlocks.
    unlocked: Vec<ClueIndex>,
    /// At levels 1 and 2: the omitted lists of names, keyed by the count and hash in their
    /// `FurtherUnlocked` placeholder.
    left_out: BTreeMap<(u32, u64), NameList>,
}

/// The clue names omitted from an event's effects. All belong to one hunt.
#[derive(Debug, Clone)]
struct NameList {
    rules: Arc<Rules>,
    places: Places,
    /// The encoded length of the effects that name the clues.
    encoded_len: usize,
}

// An entry can have thousands of lists, so each must be small.
const _: () = assert!(size_of::<NameList>() <= 1024);

/// A set of a hunt's clues, a bit for each.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Places([u8; CLUES_MAX / 8]);

impl Places {
    fn of(clues: &[ClueIndex]) -> Self {
        let mut places = [0; CLUES_MAX / 8];
        for clue in clues {
            places[clue / 8] |= 1 << (clue % 8);
        }
        Self(places)
    }
}

impl NameList {
    fn names(&self) -> impl Iterator<Item = &str> {
        let clues = self.rules.definition.clues.iter().enumerate();
        clues
            .filter(|(place, _)| self.places.0[place / 8] >> (place % 8) & 1 == 1)
            .map(|(_, clue)| clue.id.as_str())
    }

    fn has_names_of(&self, other: &Self) -> bool {
        match Arc::ptr_eq(&self.rules, &other.rules) {
            true => self.places == other.places,
            false => self.names().eq(other.names()),
        }
    }

    /// Appends the effects that were left out.
    fn put(&self, out: &mut impl Put) {
        out.put_made(self.encoded_len, || {
            let mut effects = Vec::with_capacity(self.encoded_len);
            self.names().for_each(|name| put_name(&mut effects, name));
            effects
        });
    }
}

fn put_name(effects: &mut Vec<u8>, clue: &str) {
    put_effect(effects, &Effect::ClueUnlocked { clue });
}

impl UnlockedNames {
    /// Resets the budgets for the next entry.
    pub(crate) fn clear(&mut self, bytes_per_entry: u64) {
        self.left_bytes = bytes_per_entry;
        self.whole_left_bytes = RECORD_RESULTS_BYTES_MAX;
        self.left_out.clear();
    }

    /// Returns whether there are omitted names to restore.
    pub(crate) fn are_left_out(&self) -> bool {
        !self.left_out.is_empty()
    }

    /// Reserves `bytes` for a batch's response that names every unlocked clue, and returns
    /// whether it fits. The budget exists because the results of all batches of an entry are in
    /// memory at once.
    pub(crate) fn are_told(&mut self, bytes: usize) -> bool {
        let left = self.whole_left_bytes.checked_sub(bytes);
        self.whole_left_bytes = left.unwrap_or(self.whole_left_bytes);
        left.is_some()
    }

    /// Appends the `unlocked` clues to an event's effects, in the order of the hunt's
    /// definition: by name if there is room for the names, otherwise as a count.
    pub(crate) fn put(
        &mut self,
        unlocked: impl Iterator<Item = ClueIndex>,
        rules: &Arc<Rules>,
        effects: &mut Vec<u8>,
    ) {
        self.unlocked.clear();
        self.unlocked.extend(unlocked);
        let clues = &rules.definition.clues;
        let names = self.unlocked.iter().map(|&clue| &clues[clue].id);
        let bytes: usize = names.map(|name| message_bytes(name)).sum();
        let is_small = bytes <= UNLOCKED_BYTES_PER_EVENT_MIN;
        if self.level >= LEVEL_RESULT_LIMITS && !is_small && !self.has_room(bytes) {
            let hash = xxh3_64(&Places::of(&self.unlocked).0);
            let count = self.count();
            put_effect(effects, &Effect::FurtherUnlocked { count, hash });
            return;
        }
        let start = effects.len();
        for &clue in &self.unlocked {
            put_name(effects, &clues[clue].id);
        }
        if self.level < LEVEL_RESULT_LIMITS && !is_small {
            self.leave_out(rules, effects, start);
        }
    }

    /// Appends the clues that a correction has locked and unlocked. Both lists share one allowance.
    pub(super) fn put_changed(
        &mut self,
        locked: &[&str],
        unlocked: &[&str],
        effects: &mut Vec<u8>,
    ) {
        let bytes = locked
            .iter()
            .chain(unlocked)
            .map(|clue| message_bytes(clue))
            .sum();
        if bytes <= UNLOCKED_BYTES_PER_EVENT_MIN || self.has_room(bytes) {
            for clue in locked {
                put_effect(effects, &Effect::ClueLocked { clue });
            }
            for clue in unlocked {
                put_name(effects, clue);
            }
            return;
        }
        if let Ok(count @ 1..) = u32::try_from(locked.len()) {
            put_effect(effects, &Effect::FurtherLocked { count });
        }
        if let Ok(count @ 1..) = u32::try_from(unlocked.len()) {
            let hash = xxh3_64(unlocked.join("\n").as_bytes());
            put_effect(effects, &Effect::FurtherUnlocked { count, hash });
        }
    }

    pub(super) fn has_correction_effects(&self) -> bool {
        self.level >= LEVEL_CORRECTION_EFFECTS
    }

    fn count(&self) -> u32 {
        u32::try_from(self.unlocked.len()).expect("a hunt has at most 4,096 clues")
    }

    /// Reserves `bytes` of the entry's budget for an event, and returns whether they fit. One
    /// event may take at most [`UNLOCKED_BYTES_PER_EVENT_MAX`].
    fn has_room(&mut self, bytes: usize) -> bool {
        let left = self.left_bytes.checked_sub(bytes as u64);
        match left.filter(|_| bytes <= UNLOCKED_BYTES_PER_EVENT_MAX) {
            Some(left) => {
                self.left_bytes = left;
                true
            }
            None => false,
        }
    }

    /// Replaces the names of unlocked clues in an event's effects, from `start` on, by
    /// their count and hash.
    fn leave_out(&mut self, rules: &Arc<Rules>, effects: &mut Vec<u8>, start: usize) {
        let names = &effects[start..];
        let list = NameList {
            rules: Arc::clone(rules),
            places: Places::of(&self.unlocked),
            encoded_len: names.len(),
        };
        // Equal lists must get equal placeholders, because effects are run-length encoded.
        let (count, mut hash) = (self.count(), xxh3_64(names));
        loop {
            let known = self.left_out.entry((count, hash));
            if known.or_insert_with(|| list.clone()).has_names_of(&list) {
                break;
            }
            // A hash collision, which a client can provoke. Probe the next value.
            hash = hash.wrapping_add(1);
        }
        effects.truncate(start);
        put_effect(effects, &Effect::FurtherUnlocked { count, hash });
    }

    /// Appends an event's effects, and puts back the names that were left out.
    pub(crate) fn put_whole(&self, effects: &[u8], out: &mut impl Put) {
        let (effects, names) = self.find_left_out(effects);
        out.put_len(effects.len() + names.map_or(0, |names| names.encoded_len));
        out.put_raw(effects);
        if let Some(names) = names {
            names.put(out);
        }
    }

    /// Finds the place in an event's effects where names were left out. Returns the effects up to
    /// that place, and the names. If no names were left out, returns all effects and `None`.
    fn find_left_out<'a>(&'a self, effects: &'a [u8]) -> (&'a [u8], Option<&'a NameList>) {
        let mut rest = Effects::just_put(effects);
        loop {
            let at = effects.len() - rest.encoded_len();
            match rest.next() {
                Some(Effect::FurtherUnlocked { count, hash }) => {
                    return match self.left_out.get(&(count, hash)) {
                        Some(names) => (&effects[..at], Some(names)),
                        None => (effects, None),
                    };
                }
                Some(_) => {}
                None => return (effects, None),
            }
        }
    }

    /// Returns a batch's outcomes with the omitted names restored, or `None` if they would
    /// exceed `bytes_max`.
    pub(crate) fn put_back_outcomes(&self, encoded: &[u8], bytes_max: u64) -> Option<Vec<u8>> {
        let mut length = Length(0);
        self.put_outcomes_whole(encoded, &mut length);
        if length.0 as u64 > bytes_max {
            return None;
        }
        let mut whole = Vec::with_capacity(length.0);
        self.put_outcomes_whole(encoded, &mut whole);
        Some(whole)
    }

    fn put_outcomes_whole<P: Put>(&self, encoded: &[u8], out: &mut P) {
        let put_effects = |effects: &[u8], out: &mut P| {
            self.put_whole(effects, out);
            Ok(())
        };
        copy_outcomes(encoded, &put_effects, out).expect(JUST_PUT);
    }
}

/// Returns the bytes that the name of an unlocked clue takes in a message.
fn message_bytes(clue: &str) -> usize {
    clue.len() + UNLOCKED_FRAMING_BYTES
}

/// Returns an event's effects. The unlocked clues are stripped if their names take more than
/// [`UNLOCKED_BYTES_PER_EVENT_MIN`].
pub(crate) fn without_names(effects: &[u8]) -> Result<&[u8], DecodeError> {
    let mut rest = Effects::decode(effects, EventNames::default())?;
    let (mut end, mut bytes) = (effects.len(), 0);
    loop {
        let at = effects.len() - rest.encoded_len();
        bytes += match rest.next() {
            Some(Effect::ClueUnlocked { clue }) => message_bytes(clue),
            Some(Effect::FurtherUnlocked { .. }) => UNLOCKED_BYTES_PER_EVENT_MIN + 1,
            Some(_) => continue,
            None => break,
        };
        // Unlocked clues are an event's last effects.
        end = end.min(at);
    }
    let is_small = bytes <= UNLOCKED_BYTES_PER_EVENT_MIN;
    Ok(if is_small { effects } else { &effects[..end] })
}

/// The length of an encoding, counted without storing the bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Length(pub(crate) usize);

impl Put for Length {
    fn put_u8(&mut self, _: u8) {
        self.0 += 1;
    }
    fn put_raw(&mut self, bytes: &[u8]) {
        self.0 += bytes.len();
    }
    fn put_made(&mut self, len: usize, _: impl FnOnce() -> Vec<u8>) {
        self.0 += len;
    }
}

/// Hashes an encoding piece by piece, without storing it.
impl Put for Xxh3 {
    fn put_u8(&mut self, value: u8) {
        self.update(&[value]);
    }
    fn put_raw(&mut self, bytes: &[u8]) {
        self.update(bytes);
    }
}
