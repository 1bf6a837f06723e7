//! The table of a partition's hunts.

use std::ops::Bound;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet, Vector};

use crate::Hunt;
use crate::erasure::{DeletedHunt, DeletedHunts};
use crate::names::Names;

/// All hunts, by slot and by id.
#[derive(Debug, Clone, Default)]
pub(crate) struct Hunts {
    by_id: OrdMap<Arc<str>, u32>,
    slots: Vector<Arc<Hunt>>,
    /// The hunts with a scheduled start or end, as due time and id, soonest first.
    pub(crate) due: OrdSet<(u64, Arc<str>)>,
    /// The ids of the frozen hunts.
    pub(crate) frozen: OrdSet<Arc<str>>,
    sizes: Sizes,
    /// The deleted hunts. Revisions and groups' keys rely on an id never being used again.
    pub(crate) deleted: DeletedHunts,
}

/// The number of hunts that have each number of players, without the hunts that have none.
#[derive(Debug, Clone, Default)]
struct Sizes(OrdMap<u64, u32>);

impl Sizes {
    fn replace(&mut self, old: u64, new: u64) {
        if old == new {
            return;
        }
        if new > 0 {
            *self.0.entry(new).or_default() += 1;
        }
        match self.0.get_mut(&old) {
            Some(1) => _ = self.0.remove(&old),
            Some(hunts) => *hunts -= 1,
            None => {}
        }
    }
}

/// Returns the first bytes of an id. They sort like the id, and spare most comparisons a cache miss.
fn sort_prefix(id: &str) -> [u8; 16] {
    std::array::from_fn(|place| id.as_bytes().get(place).copied().unwrap_or(0))
}

impl Hunts {
    /// Builds the table from the hunts by slot. Returns `None` if two of them have the same id.
    pub(crate) fn restore(slots: Vec<Arc<Hunt>>, deleted: DeletedHunts) -> Option<Self> {
        let mut hunts = Self {
            deleted,
            ..Self::default()
        };
        let mut ids = Vec::with_capacity(slots.len());
        let mut due = Vec::new();
        for (hunt, slot) in slots.iter().zip(0_u32..) {
            ids.push((sort_prefix(&hunt.id), Arc::clone(&hunt.id), slot));
            if let Some((due_ms, _)) = hunt.due() {
                due.push((due_ms, sort_prefix(&hunt.id), Arc::clone(&hunt.id)));
            }
            hunts.note_game(hunt);
        }

        // Inserting a million keys in their order avoids most cache misses, and fills the maps' nodes.
        ids.sort_unstable();
        due.sort_unstable();
        hunts.by_id = ids.into_iter().map(|(_, id, slot)| (id, slot)).collect();
        hunts.due = due
            .into_iter()
            .map(|(due_ms, _, id)| (due_ms, id))
            .collect();
        hunts.slots = slots.into_iter().collect();
        (hunts.by_id.len() == hunts.slots.len()).then_some(hunts)
    }

    pub(crate) fn len(&self) -> usize {
        self.slots.len()
    }

    /// Returns the number of players of the hunt that has the most.
    pub(crate) fn most_players(&self) -> u64 {
        self.sizes.0.get_max().map_or(0, |(players, _)| *players)
    }

    /// Returns the hunts from the id `from` on, ordered by id.
    pub(crate) fn in_order(&self, from: Bound<&str>) -> impl Iterator<Item = &Hunt> {
        let ids = self.by_id.range::<_, str>((from, Bound::Unbounded));
        ids.map(|(_, slot)| self.at(*slot))
    }

    pub(crate) fn slot(&self, id: &str) -> Option<u32> {
        self.by_id.get(id).copied()
    }

    pub(crate) fn get(&self, id: &str) -> Option<&Hunt> {
        Some(self.at(self.slot(id)?))
    }

    pub(crate) fn at(&self, slot: u32) -> &Hunt {
        &self.slots[slot as usize]
    }

    pub(crate) fn id(&self, slot: u32) -> &str {
        &self.at(slot).id
    }

    /// Builds an index of slots by hunt id, for frequent look-ups.
    pub(crate) fn names(&self) -> Names {
        let count = u32::try_from(self.slots.len()).expect("fewer than 2^32 hunts");
        Names::of(count, |slot| self.id(slot))
    }

    /// Changes a hunt, and updates `due`, `frozen` and `sizes`.
    pub(crate) fn change<T>(&mut self, slot: u32, change: impl FnOnce(&mut Hunt) -> T) -> T {
        let hunt = Arc::make_mut(&mut self.slots[slot as usize]);

        let (due_before, was_frozen) = (hunt.due(), hunt.frozen().is_some());
        let players_before = hunt.player_count();
        let result = change(hunt);
        self.sizes.replace(players_before, hunt.player_count());
        match (was_frozen, hunt.frozen()) {
            (false, Some(_)) => _ = self.frozen.insert(Arc::clone(&hunt.id)),
            (true, None) => _ = self.frozen.remove(&hunt.id),
            _ => {}
        }
        let due = hunt.due();
        if due != due_before {
            let id = Arc::clone(&hunt.id);
            if let Some((due_ms, _)) = due_before {
                self.due.remove(&(due_ms, Arc::clone(&id)));
            }
            if let Some((due_ms, _)) = due {
                self.due.insert((due_ms, id));
            }
        }
        result
    }

    /// Adds a hunt, and returns its slot.
    ///
    /// # Panics
    /// Above 2^32 hunts.
    pub(crate) fn add(&mut self, hunt: Hunt) -> u32 {
        let slot = u32::try_from(self.slots.len()).expect("fewer than 2^32 hunts");
        if let Some((due_ms, _)) = hunt.due() {
            self.due.insert((due_ms, Arc::clone(&hunt.id)));
        }
        self.note_game(&hunt);
        self.by_id.insert(Arc::clone(&hunt.id), slot);
        self.slots.push_back(Arc::new(hunt));
        slot
    }

    /// Enters a new hunt into `frozen` and `sizes`.
    fn note_game(&mut self, hunt: &Hunt) {
        if hunt.frozen().is_some() {
            self.frozen.insert(Arc::clone(&hunt.id));
        }
        self.sizes.replace(0, hunt.player_count());
    }

    /// Removes a hunt, and moves the last one to its slot.
    pub(crate) fn delete(&mut self, slot: u32, deleted: DeletedHunt, names: &mut Names) {
        let last = self.slots.pop_back().expect("there is a hunt to delete");
        let last_slot = self.by_id[&last.id];
        names.remove(&*last.id, last_slot);
        let mut hunt = last;
        if slot != last_slot {
            self.by_id.insert(Arc::clone(&hunt.id), slot);
            hunt = self.slots.set(slot as usize, hunt);
            names.remove(&*hunt.id, slot);
            names.insert(slot, |slot| self.id(slot));
        }
        if let Some((due_ms, _)) = hunt.due() {
            self.due.remove(&(due_ms, Arc::clone(&hunt.id)));
        }
        self.by_id.remove(&hunt.id);
        self.frozen.remove(&hunt.id);
        self.sizes.replace(hunt.player_count(), 0);
        self.deleted.insert(&hunt.id, deleted);
    }

    /// Returns the hunt that is due first, if it is due by `now_ms`.
    pub(crate) fn first_due(&self, now_ms: u64) -> Option<u32> {
        let (due_ms, id) = self.due.get_min()?;
        (*due_ms <= now_ms).then(|| self.by_id[id])
    }

    /// Returns the hunts by slot.
    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = &Arc<Hunt>> {
        self.slots.iter()
    }
}
