//! The keys of a group. The events of one key are handled in order, one delivery at a time.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64;

use crate::codec::{DecodeError, Put, Reader};
use crate::limits::SHARDS;

/// A hunt, or a player of a hunt. Keys are ordered by their hashes, so that a search in a table
/// compares numbers instead of texts.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    hash: u64,
    /// The ids, separated by NUL, which no id can hold.
    ids: Arc<str>,
}

impl Hash for Key {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.hash);
    }
}

impl Key {
    /// Creates the key of a player, or of the hunt if `player` is empty.
    #[must_use]
    pub fn new(hunt: &str, player: &str) -> Self {
        match player.is_empty() {
            true => Self::of_ids(hunt),
            false => Self::of_ids(&[hunt, "\0", player].concat()),
        }
    }

    pub(super) fn of_ids(ids: &str) -> Self {
        Self {
            hash: xxh3_64(ids.as_bytes()),
            ids: ids.into(),
        }
    }

    /// Returns a bound for ranges, below every key.
    #[must_use]
    pub fn least() -> Self {
        Self {
            hash: 0,
            ids: "".into(),
        }
    }

    /// Returns the hunt's id and the player's, which can be empty.
    #[must_use]
    pub fn ids(&self) -> (&str, &str) {
        self.ids.split_once('\0').unwrap_or((&self.ids, ""))
    }

    /// Returns the ids as one text. In the order of these texts, the keys of a hunt's players directly
    /// follow the hunt's own.
    pub(super) fn joined_ids(&self) -> &Arc<str> {
        &self.ids
    }

    /// Returns the number of the key's shard. It comes from the upper bits of the hash: the lower
    /// ones choose the partition, and would leave most shards empty.
    #[must_use]
    pub fn shard(&self) -> usize {
        (self.hash >> 32) as usize % SHARDS
    }

    pub(super) fn put(&self, out: &mut Vec<u8>) {
        out.put_str(&self.ids);
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        reader.str("key").map(Self::of_ids)
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.ids() {
            (hunt, "") => f.write_str(hunt),
            (hunt, player) => write!(f, "{hunt}/{player}"),
        }
    }
}
