//! The extensions of a conditional batch: one that has expected revisions, or is atomic.

use xxhash_rust::xxh3::Xxh3;

use super::batch::{BatchRef, EncodedCommand};
use super::extension::{
    ATOMIC, ATTEMPT, EVENTS_HASH, Extension, Extensions, QUOTED_KEY, REJECTED_EVENT,
};
use crate::RejectedEvent;
use crate::sessions::Key;

/// The terms on which a batch is applied, besides its expected revisions. Any but the default need
/// feature level 14.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Conditions<'a> {
    /// Whether no event is applied if the rules reject one.
    pub is_atomic: bool,
    /// The [`events_hash`](crate::events_hash), if the batch has a key and expected revisions.
    pub events_hash: Option<u64>,
    /// The id that tells this attempt from a refused one with the same bytes; 0 for none.
    pub attempt: u64,
    /// If the key was sent in quotes, the [`key_session`](crate::key_session) of that spelling.
    /// Earlier levels took it for another key, and may have applied the batch under it.
    pub quoted_key: Option<&'a str>,
}

impl EncodedCommand {
    /// Returns this batch with `conditions`.
    #[must_use]
    pub fn with_conditions(self, conditions: Conditions<'_>) -> Self {
        if conditions == Conditions::default() {
            return self;
        }
        self.with_extensions(|extensions| {
            if let Some(hash) = conditions.events_hash {
                extensions.set(EVENTS_HASH, &hash.to_le_bytes());
            }
            if conditions.is_atomic {
                extensions.set(ATOMIC, &[1]);
            }
            if conditions.attempt != 0 {
                extensions.set(ATTEMPT, &conditions.attempt.to_le_bytes());
            }
            if let Some(session) = conditions.quoted_key {
                extensions.set(QUOTED_KEY, &Key::id_of(session));
            }
        })
    }
}

impl BatchRef<'_> {
    pub(crate) fn is_atomic(&self) -> bool {
        self.extensions.get(ATOMIC).is_some()
    }

    /// Returns the hash of the events alone, if the batch has a key and expected revisions.
    pub(crate) fn events_hash(&self) -> Option<u64> {
        self.value(EVENTS_HASH).map(u64::from_le_bytes)
    }

    /// Returns the hash that all attempts with these events share.
    pub(crate) fn request_hash(&self) -> u64 {
        self.events_hash().unwrap_or_else(|| self.payload_hash())
    }

    /// Returns the id that earlier levels give the batch's key, if it is another.
    pub(crate) fn quoted_key(&self) -> Option<[u8; 16]> {
        self.value(QUOTED_KEY)
    }

    /// Returns the key under which the refusal of this attempt is stored. Only its copies share it.
    pub(crate) fn attempt_key(&self, key: Key) -> Key {
        let mut hasher = Xxh3::new();
        hasher.update(&key.id);
        hasher.update(&self.payload_hash().to_le_bytes());
        hasher.update(&[self.is_atomic().into()]);
        hasher.update(self.extensions.get(ATTEMPT).unwrap_or_default());
        let id = hasher.digest128().to_le_bytes();
        Key { id, ..key }
    }

    /// Returns the result that a trial of the original events had, if the batch is blanked. A new
    /// trial could end differently: a blanked answer no longer solves its clue.
    pub(crate) fn recorded_trial(&self) -> Option<Result<(), RejectedEvent>> {
        let Err(reason) = self.blanked? else {
            return Some(Ok(()));
        };
        let value: [u8; 12] = self.value(REJECTED_EVENT).unwrap_or_default();
        let (position, until_ms) = value.split_at(4);
        let position = u32::from_le_bytes(position.try_into().expect("it has 4 bytes"));
        let until_ms = u64::from_le_bytes(until_ms.try_into().expect("it has 8 bytes"));
        Some(Err(RejectedEvent {
            position,
            reason,
            until_ms,
        }))
    }

    /// Returns the extensions with which a blanked copy keeps the result of the trial.
    pub(super) fn extensions_once_blanked(&self, rejected: Option<RejectedEvent>) -> Extensions {
        let mut extensions = self.extensions.to_owned();
        if let Some(rejected) = rejected.filter(|_| self.is_atomic()) {
            let position = rejected.position.to_le_bytes();
            let until_ms = rejected.until_ms.to_le_bytes();
            extensions.set(REJECTED_EVENT, &[&position[..], &until_ms].concat());
        }
        extensions
    }

    fn value<const N: usize>(&self, extension: Extension) -> Option<[u8; N]> {
        self.extensions.get(extension)?.try_into().ok()
    }
}
