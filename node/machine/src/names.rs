//! A hash index from a name to its place in a list.
//!
//! A look-up in an ordered map of a million names compares twenty names, each probably a
//! cache miss; a look-up here compares one. The index can be rebuilt from the list, so
//! views and snapshots do not contain it.
//!
//! Each process has a random seed for the hashes, so that clients, who choose the names,
//! cannot make names collide. The seed does not affect any result: a look-up compares
//! whole names.

use std::hash::{BuildHasher as _, Hash, RandomState};

use hashbrown::HashTable;

/// The number of hash tables. Each grows and is rehashed by itself: rehashing a million
/// names at once would stall the log.
const PARTS: usize = 64;

#[derive(Debug)]
pub(crate) struct Names {
    parts: Vec<HashTable<u32>>,
    hasher: RandomState,
}

impl Default for Names {
    fn default() -> Self {
        Self {
            parts: vec![HashTable::new(); PARTS],
            hasher: RandomState::new(),
        }
    }
}

impl Names {
    /// Builds the index of a list of `count` names.
    pub(crate) fn of<'n>(count: u32, name_at: impl Fn(u32) -> &'n str) -> Self {
        let mut names = Self::default();
        for part in &mut names.parts {
            part.reserve(count as usize / PARTS, |_| unreachable!("it is empty"));
        }
        for place in 0..count {
            names.insert(place, &name_at);
        }
        names
    }

    /// Returns the position of `name` in the list.
    pub(crate) fn find<'n, N>(&self, name: &N, name_at: impl Fn(u32) -> &'n N) -> Option<u32>
    where
        N: Hash + Eq + ?Sized + 'n,
    {
        let hash = self.hasher.hash_one(name);
        self.parts[part(hash)]
            .find(hash, |&place| name_at(place) == name)
            .copied()
    }

    /// Indexes the name that is at position `place` in the list. The name must not be in the
    /// index yet.
    pub(crate) fn insert<'n, N>(&mut self, place: u32, name_at: impl Fn(u32) -> &'n N)
    where
        N: Hash + ?Sized + 'n,
    {
        let hash_at = |place: &u32| self.hasher.hash_one(name_at(*place));
        let hash = hash_at(&place);
        self.parts[part(hash)].insert_unique(hash, place, hash_at);
    }

    /// Removes `name`, whose position in the list is `place`, from the index.
    ///
    /// # Panics
    /// When the name is not indexed at that position.
    pub(crate) fn remove(&mut self, name: &(impl Hash + ?Sized), place: u32) {
        let hash = self.hasher.hash_one(name);
        self.parts[part(hash)]
            .find_entry(hash, |&other| other == place)
            .expect("every place is listed under its name")
            .remove();
    }
}

/// Selects the table for `hash`. Avoids the lowest bits and the highest seven, which each table
/// uses internally.
fn part(hash: u64) -> usize {
    usize::try_from(hash >> 48).expect("16 bits fit") % PARTS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn find_returns_the_position_of_each_inserted_name() {
        let list: Vec<String> = (0..10_000).map(|number| format!("name-{number}")).collect();
        let name_at = |place: u32| list[place as usize].as_str();
        let mut names = Names::of(5_000, name_at);
        for place in 5_000..10_000 {
            assert_eq!(names.find(name_at(place), name_at), None);
            names.insert(place, name_at);
        }
        for place in (0..10_000).step_by(3) {
            names.remove(name_at(place), place);
        }
        for place in 0..10_000 {
            let expected = (place % 3 != 0).then_some(place);
            assert_eq!(names.find(name_at(place), name_at), expected);
        }
        assert_eq!(names.find("another", name_at), None);
    }

    #[test]
    fn names_spread_evenly_over_the_parts() {
        let list: Vec<String> = (0..10_000).map(|number| number.to_string()).collect();
        let names = Names::of(10_000, |place| &list[place as usize]);
        for part in &names.parts {
            assert!((50..300).contains(&part.len()), "{}", part.len());
        }
    }
}
