//! A bounded map of shared entries.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use super::limits::CACHE_ENTRIES_MAX;

/// The most recently used entries, the oldest first.
pub(super) struct Cache<K, V>(Mutex<VecDeque<(K, Arc<V>)>>);

impl<K: PartialEq, V: Default> Cache<K, V> {
    pub(super) fn new() -> Self {
        Self(Mutex::default())
    }

    /// Returns the entry of `key`, which starts as the default.
    pub(super) fn entry(&self, key: K) -> Arc<V> {
        let mut entries = self.0.lock().expect("nothing panics under this lock");
        let found = entries.iter().position(|it| it.0 == key);
        let found = found.and_then(|index| entries.remove(index));
        let entry = found.map(|it| it.1).unwrap_or_default();
        if entries.len() == CACHE_ENTRIES_MAX {
            entries.pop_front();
        }
        entries.push_back((key, Arc::clone(&entry)));
        entry
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_recently_used_entry_is_evicted() {
        let cache = Cache::<usize, u8>::new();
        let entries = Vec::from_iter((0..CACHE_ENTRIES_MAX).map(|key| cache.entry(key)));
        cache.entry(0);
        cache.entry(CACHE_ENTRIES_MAX);
        assert!(Arc::ptr_eq(&cache.entry(0), &entries[0]));
        assert!(!Arc::ptr_eq(&cache.entry(1), &entries[1]));
    }
}
