//! Pools: partitions that were added to a cluster, for the hunts whose ids name them.

use std::ops::Range;

use crate::{PartitionId, composed, partition_of};

/// The rule of [`is_pool_name`], in words.
pub const POOL_NAME_RULE: &str = "1 to 32 lower-case ASCII letters, digits, '-' or '_'";

/// Returns whether a pool can have this name.
#[must_use]
pub fn is_pool_name(name: &str) -> bool {
    let is_allowed = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_');
    (1..=32).contains(&name.len()) && name.bytes().all(is_allowed)
}

/// Returns the name in a hunt id of the form `@name/...`, whether such a pool exists or not.
#[must_use]
pub fn pool_named_by(hunt: &str) -> Option<&str> {
    let (name, _) = hunt.strip_prefix('@')?.split_once('/')?;
    is_pool_name(name).then_some(name)
}

/// Returns the id of a shard of the track that `hunt` has in `pool`.
#[must_use]
pub fn shard_id(pool: &str, hunt: &str, shard: u32) -> String {
    format!("@{pool}/{hunt}#{shard}")
}

/// A named range of partitions.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Pool {
    /// The name, which the ids of its hunts start with: `@name/`.
    pub name: String,
    /// The first partition.
    pub first: u32,
    /// The number of partitions.
    pub count: u32,
}

impl Pool {
    /// Returns the numbers of its partitions.
    #[must_use]
    pub fn partitions(&self) -> Range<u32> {
        self.first..self.first.saturating_add(self.count)
    }

    /// A trailing `#n` is added instead of hashed, so a track's shards get different partitions.
    fn partition_of(&self, hunt: &str) -> PartitionId {
        let hunt = composed(hunt);
        let numbered = hunt.rsplit_once('#').and_then(|(stem, digits)| {
            let is_number = digits.bytes().all(|byte| byte.is_ascii_digit());
            Some((stem, digits.parse::<u16>().ok().filter(|_| is_number)?))
        });
        let (stem, shard) = numbered.unwrap_or((&hunt, 0));
        let turn = partition_of(stem, self.count).0 + u32::from(shard);
        PartitionId(self.first.saturating_add(turn % self.count.max(1)))
    }
}

/// The partitions of a cluster. Nodes use its rule when they apply the log, so it must never change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Layout {
    /// The number of partitions that the cluster was formed with.
    pub original: u32,
    /// The pools, oldest first.
    pub pools: Vec<Pool>,
}

impl Layout {
    /// Returns the layout of a cluster without pools. As on the wire, 0 partitions means 1.
    #[must_use]
    pub fn new(original: u32) -> Self {
        Self {
            original: original.max(1),
            pools: Vec::new(),
        }
    }

    /// Returns the number of all partitions.
    #[must_use]
    pub fn total(&self) -> u32 {
        let last = self.pools.last();
        last.map_or(self.original, |pool| pool.partitions().end)
    }

    /// Returns the pool of that name.
    #[must_use]
    pub fn pool(&self, name: &str) -> Option<&Pool> {
        self.pools.iter().find(|pool| pool.name == name)
    }

    /// Returns the pool that `partition` is in; `None` for an original partition.
    #[must_use]
    pub fn pool_of(&self, partition: PartitionId) -> Option<&Pool> {
        let mut pools = self.pools.iter();
        pools.find(|pool| pool.partitions().contains(&partition.0))
    }

    /// Returns the partition of a hunt. An id that names no pool of this layout is hashed over the
    /// original partitions.
    #[must_use]
    pub fn partition_of(&self, hunt: &str) -> PartitionId {
        match pool_named_by(hunt).and_then(|name| self.pool(name)) {
            Some(pool) => pool.partition_of(hunt),
            None => partition_of(hunt, self.original),
        }
    }

    /// Returns whether `partition` can have a hunt whose id starts with `prefix`.
    #[must_use]
    pub fn may_have_prefix(&self, partition: PartitionId, prefix: &str) -> bool {
        let own = self.pool_of(partition);
        match pool_named_by(prefix).and_then(|name| self.pool(name)) {
            Some(named) => own == Some(named),
            None => own.is_none_or(|pool| format!("@{}/", pool.name).starts_with(prefix)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_prefix_covers_the_partitions_that_its_hunts_can_have() {
        let covered = |prefix| {
            let may_have = |id: &u32| layout().may_have_prefix(PartitionId(*id), prefix);
            Vec::from_iter((0..7).filter(may_have))
        };
        assert_eq!(covered("wallet-"), [0, 1, 2]);
        assert_eq!(covered("@other/"), [0, 1, 2]);
        assert_eq!(covered("@gps/pier"), [3, 4, 5, 6]);
        assert_eq!(covered("@g").len(), 7);
        assert_eq!(covered("").len(), 7);
    }

    fn layout() -> Layout {
        let pool = Pool {
            name: "gps".to_owned(),
            first: 3,
            count: 4,
        };
        Layout {
            original: 3,
            pools: vec![pool],
        }
    }

    #[test]
    fn a_pool_moves_no_hunt_that_does_not_name_it() {
        for hunt in ["pier", "@other/pier", "@GPS/pier", "@gps", "x@gps/a", "a#1"] {
            assert_eq!(layout().partition_of(hunt), partition_of(hunt, 3), "{hunt}");
        }
    }

    #[test]
    fn the_shards_of_a_track_take_the_partitions_of_their_pool_in_turn() {
        let homes = (0..4).map(|shard| layout().partition_of(&shard_id("gps", "pier", shard)).0);
        assert_eq!(BTreeSet::from_iter(homes), [3, 4, 5, 6].into());
        let home = |hunt| layout().partition_of(hunt);
        assert_eq!(home("@gps/pier#5"), home("@gps/pier#1"));
        assert_eq!(home("@gps/caf\u{e9}#1"), home("@gps/cafe\u{301}#1"));
        for hunt in ["@gps/", "@gps/a#", "@gps/a#+1", "@gps/a#99999999999"] {
            assert_eq!(home(hunt).0, 3 + partition_of(hunt, 4).0, "{hunt}");
        }
    }
}
