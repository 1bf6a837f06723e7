//! A group's listed keys and its parked events.
//!
//! Both tables have failure reasons, which an erasure replaces. So both have an index by hunt, with
//! which an erasure visits nothing of other hunts.

use std::ops::{Deref, RangeBounds};
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use super::{Key, KeyState, Parked};

/// The listed keys. Reads go to the map itself, and changes keep the index up to date.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct ListedKeys {
    states: OrdMap<Key, KeyState>,
    /// The [`Key::joined_ids`] of the keys that have a reason.
    with_reason: OrdSet<Arc<str>>,
}

impl Deref for ListedKeys {
    type Target = OrdMap<Key, KeyState>;

    fn deref(&self) -> &Self::Target {
        &self.states
    }
}

impl ListedKeys {
    pub(super) fn insert(&mut self, key: Key, state: KeyState) -> Option<KeyState> {
        let ids = Arc::clone(key.joined_ids());
        let has_reason = state.reason.is_some();
        let old = self.states.insert(key, state);
        let had_reason = old.as_ref().is_some_and(|it| it.reason.is_some());
        self.reindex(ids, had_reason, has_reason);
        old
    }

    /// Changes a key's state. A key that is not listed is listed at `floor` first.
    pub(super) fn change<T>(
        &mut self,
        key: Key,
        floor: u64,
        change: impl FnOnce(&mut KeyState) -> T,
    ) -> T {
        let ids = Arc::clone(key.joined_ids());
        let state = self.states.entry(key).or_insert_with(|| KeyState {
            next_offset: floor,
            ..KeyState::default()
        });
        let had_reason = state.reason.is_some();
        let result = change(state);
        let has_reason = state.reason.is_some();
        self.reindex(ids, had_reason, has_reason);
        result
    }

    fn reindex(&mut self, ids: Arc<str>, had_reason: bool, has_reason: bool) {
        match (had_reason, has_reason) {
            (false, true) => _ = self.with_reason.insert(ids),
            (true, false) => _ = self.with_reason.remove(&ids),
            _ => {}
        }
    }

    pub(super) fn remove(&mut self, key: &Key) {
        if self
            .states
            .remove(key)
            .is_some_and(|it| it.reason.is_some())
        {
            self.with_reason.remove(key.joined_ids());
        }
    }

    /// Returns the keys of a hunt and of its players that have a reason.
    pub(super) fn with_reason_in(&self, hunt: &Key) -> impl Iterator<Item = Key> {
        let from = self.with_reason.range(Arc::clone(hunt.joined_ids())..);
        from.map(|ids| Key::of_ids(ids))
            .take_while(|key| key.ids().0 == hunt.ids().0)
    }
}

/// The parked events by their offsets. Reads go to the map itself, and changes keep the index up
/// to date.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct ParkedEvents {
    events: OrdMap<u64, Parked>,
    /// The [`Key::joined_ids`] and the offset of each event.
    by_key: OrdSet<(Arc<str>, u64)>,
}

impl Deref for ParkedEvents {
    type Target = OrdMap<u64, Parked>;

    fn deref(&self) -> &Self::Target {
        &self.events
    }
}

impl ParkedEvents {
    pub(super) fn insert(&mut self, offset: u64, parked: Parked) -> Option<Parked> {
        let old = self.remove(offset);
        let ids = Arc::clone(parked.key.joined_ids());
        self.by_key.insert((ids, offset));
        self.events.insert(offset, parked);
        old
    }

    pub(super) fn remove(&mut self, offset: u64) -> Option<Parked> {
        let old = self.events.remove(&offset)?;
        self.by_key
            .remove(&(Arc::clone(old.key.joined_ids()), offset));
        Some(old)
    }

    /// Changes the event at `offset`, but not its key.
    pub(super) fn change(&mut self, offset: u64, change: impl FnOnce(&mut Parked)) {
        change(&mut self.events[&offset]);
    }

    /// Removes the events whose offsets are in `offsets`.
    pub(super) fn remove_range(&mut self, offsets: impl RangeBounds<u64>) {
        for offset in Vec::from_iter(self.events.range(offsets).map(|(offset, _)| *offset)) {
            self.remove(offset);
        }
    }

    /// Returns the events of a hunt and of its players.
    pub(super) fn of_hunt(&self, hunt: &Key) -> impl Iterator<Item = (u64, &Parked)> {
        let from = self.by_key.range((Arc::clone(hunt.joined_ids()), 0)..);
        from.map(|(_, offset)| (*offset, &self.events[offset]))
            .take_while(|(_, parked)| parked.key.ids().0 == hunt.ids().0)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::collection::vec;
    use proptest::option;
    use proptest::prelude::*;

    use super::*;

    /// Some ids begin with others, so that their keys are neighbours in the index.
    const HUNTS: [&str; 4] = ["a", "a!", "ab", "b"];

    fn any_key() -> impl Strategy<Value = Key> {
        let player = prop::sample::select(&["", "b", "p"][..]);
        (prop::sample::select(&HUNTS[..]), player).prop_map(|(hunt, player)| Key::new(hunt, player))
    }

    proptest! {
        #[test]
        fn the_index_of_keys_matches_a_scan(
            changes in vec((any_key(), option::of(any::<[bool; 2]>())), 0..60),
        ) {
            let mut keys = ListedKeys::default();
            for (key, change) in changes {
                match change {
                    Some([has_reason, is_in_place]) => {
                        let reason = has_reason.then(|| "failed".into());
                        match is_in_place {
                            true => keys.change(key, 0, |state| state.reason = reason),
                            false => _ = keys.insert(key, KeyState { reason, ..KeyState::default() }),
                        }
                    }
                    None => keys.remove(&key),
                }
                for hunt in HUNTS {
                    let scan = keys.iter().filter(|(key, it)| key.ids().0 == hunt && it.reason.is_some());
                    let found = BTreeSet::from_iter(keys.with_reason_in(&Key::new(hunt, "")));
                    prop_assert!(found.iter().eq(scan.map(|(key, _)| key)));
                }
            }
        }

        #[test]
        fn the_index_of_parked_events_matches_a_scan(
            changes in vec((0..20_u64, option::weighted(0.8, any_key())), 0..60),
        ) {
            let mut events = ParkedEvents::default();
            for (offset, key) in changes {
                match key {
                    Some(key) => {
                        let reason = "failed".into();
                        let parked = Parked { key, attempts: 1, parked_at_ms: 0, reason, replaying: false };
                        events.insert(offset, parked);
                    }
                    None => events.remove_range(offset..offset + 3),
                }
                for hunt in HUNTS {
                    let scan = events.iter().filter(|(_, it)| it.key.ids().0 == hunt);
                    let key = Key::new(hunt, "");
                    let found = BTreeSet::from_iter(events.of_hunt(&key).map(|(offset, _)| offset));
                    prop_assert!(found.iter().eq(scan.map(|(offset, _)| offset)));
                }
            }
        }
    }
}
