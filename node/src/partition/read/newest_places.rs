//! The places of each player's newest events, within the parts of a log that have been surveyed. This
//! module is pure.
//!
//! Say that the offsets 0 to 900 and 950 to 1,000 are surveyed, and a reader wants Ada's last 20 events.
//! The second stretch lists two of them. So the answer is the gap from 900 to 950. Once that is surveyed
//! too, the three stretches are one, which has her newest 24 events, or all if she has fewer.

use std::collections::{HashMap, VecDeque};
use std::ops::Range;

use super::matches::Place;
use crate::limits::PLACES_PER_PLAYER;

/// About the memory of a player in a map, without the id and the places.
const PLAYER_BYTES: usize = 112;

/// An event of a player.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sighting {
    pub(super) offset: u64,
    pub(super) place: Place,
}

/// The newest events of each player within a range of offsets.
#[derive(Default)]
pub(super) struct Stretch {
    pub(super) offsets: Range<u64>,
    /// Each list is in the order of offsets. One that is full can lack older events.
    by_player: HashMap<Box<str>, VecDeque<Sighting>>,
    /// Whether an event has no bookmark, so that it is missing here.
    pub(super) is_incomplete: bool,
    size_bytes: usize,
}

impl Stretch {
    pub(super) fn new(offsets: Range<u64>) -> Self {
        Self {
            offsets,
            ..Self::default()
        }
    }

    /// Adds an event that is newer than all others of `player`.
    pub(super) fn push(&mut self, player: &str, sighting: Sighting) {
        self.change(player, |newest| {
            if newest.len() == PLACES_PER_PLAYER {
                newest.pop_front();
            }
            make_room(newest);
            newest.push_back(sighting);
        });
    }

    /// Adds events that are older than all others of `player`.
    fn push_older(&mut self, player: &str, older: VecDeque<Sighting>) {
        self.change(player, |newest| {
            for sighting in older
                .into_iter()
                .rev()
                .take(PLACES_PER_PLAYER - newest.len())
            {
                make_room(newest);
                newest.push_front(sighting);
            }
        });
    }

    fn change(&mut self, player: &str, change: impl FnOnce(&mut VecDeque<Sighting>)) {
        let newest = match self.by_player.get_mut(player) {
            Some(newest) => newest,
            None => {
                self.size_bytes += PLAYER_BYTES + player.len();
                self.by_player.entry(player.into()).or_default()
            }
        };
        let capacity = newest.capacity();
        change(newest);
        self.size_bytes += (newest.capacity() - capacity) * size_of::<Sighting>();
    }

    /// Joins the stretch that begins where this one ends. The work is that of the smaller one.
    fn join(mut self, mut newer: Self) -> Self {
        let offsets = self.offsets.start..newer.offsets.end;
        if self.by_player.len() < newer.by_player.len() {
            for (player, older) in self.by_player {
                newer.push_older(&player, older);
            }
            return Self { offsets, ..newer };
        }
        for (player, sightings) in newer.by_player {
            sightings.into_iter().for_each(|it| self.push(&player, it));
        }
        Self { offsets, ..self }
    }
}

/// Doubles a full list, but not beyond its limit.
fn make_room(newest: &mut VecDeque<Sighting>) {
    if newest.len() == newest.capacity() {
        newest.reserve_exact(newest.len().clamp(1, PLACES_PER_PLAYER - newest.len()));
    }
}

/// The result of a look-up.
#[derive(Debug)]
pub(super) enum Lookup {
    /// The wanted events, newest first. They are fewer than wanted if there are no more.
    Found(Vec<Sighting>),
    /// These offsets have to be surveyed first, beginning at their end.
    Gap(Range<u64>),
    /// Some of the wanted events are older than those that are remembered.
    Unknown,
}

/// Stretches in order, which neither overlap nor touch.
#[derive(Default)]
pub(super) struct Stretches(Vec<Stretch>);

impl Stretches {
    pub(super) fn size_bytes(&self) -> usize {
        let sizes = self.0.iter().map(|it| size_of::<Stretch>() + it.size_bytes);
        sizes.sum()
    }

    /// Adds `new`, unless another reader has been faster with a part of it.
    pub(super) fn insert(&mut self, mut new: Stretch) {
        let mut at = self
            .0
            .partition_point(|it| it.offsets.end <= new.offsets.start);
        let next_start = self.0.get(at).map(|it| it.offsets.start);
        if next_start.is_some_and(|start| start < new.offsets.end) {
            return;
        }
        if next_start == Some(new.offsets.end) {
            new = new.join(self.0.remove(at));
        }
        if at > 0 && self.0[at - 1].offsets.end == new.offsets.start {
            at -= 1;
            new = self.0.remove(at).join(new);
        }
        self.0.insert(at, new);
    }

    /// Looks for the newest `count` events of `players` within `offsets`.
    pub(super) fn look_up(&self, players: &[String], offsets: Range<u64>, count: usize) -> Lookup {
        let mut found = Vec::new();
        let mut high = offsets.end;
        let mut stretches = self
            .0
            .iter()
            .rev()
            .skip_while(|it| it.offsets.start >= offsets.end);
        while found.len() < count && high > offsets.start {
            let stretch = match stretches.next() {
                Some(stretch) if stretch.offsets.end >= high => stretch,
                Some(older) => return Lookup::Gap(older.offsets.end.max(offsets.start)..high),
                None => return Lookup::Gap(offsets.start..high),
            };

            // Below the oldest event of a full list, events can be missing.
            let lists = players
                .iter()
                .filter_map(|id| stretch.by_player.get(id.as_str()));
            let full = lists.clone().filter(|list| list.len() == PLACES_PER_PLAYER);
            let low = full
                .map(|list| list[0].offset)
                .fold(offsets.start, u64::max);
            let known = lists
                .flatten()
                .filter(|it| (low..high).contains(&it.offset));
            found.extend(known);
            if low > offsets.start && found.len() < count {
                return Lookup::Unknown;
            }
            high = stretch.offsets.start;
        }
        found.sort_unstable_by_key(|it: &Sighting| std::cmp::Reverse(it.offset));
        found.truncate(count);
        Lookup::Found(found)
    }
}

#[cfg(test)]
mod tests {
    use huntlog_machine::Bookmark;
    use proptest::prelude::*;

    use super::*;

    /// Surveys a log that has the player of each offset.
    fn survey(log: &[u8], offsets: Range<u64>) -> Stretch {
        let mut stretch = Stretch::new(offsets.clone());
        for offset in offsets {
            let place = Place {
                index: offset,
                bookmark: Bookmark::default(),
            };
            let player = log[usize::try_from(offset).unwrap()].to_string();
            stretch.push(&player, Sighting { offset, place });
        }
        stretch
    }

    proptest! {
        #[test]
        fn a_lookup_equals_a_plain_filter_or_says_that_it_cannot(
            log in prop::collection::vec(prop_oneof![8 => Just(0_u8), 2 => 1..4_u8], 300),
            asked in prop::collection::vec((0..300_u64, 0..300_u64, 1..30_usize, 0..5_u8, 1..80_u64), 1..8),
        ) {
            let mut stretches = Stretches::default();
            for (one, other, count, player, width) in asked {
                let offsets = one.min(other)..one.max(other);
                let players = [player.to_string(), "3x".to_owned()];
                let is_own = |offset: &u64| log[usize::try_from(*offset).unwrap()] == player;
                let expected = Vec::from_iter(offsets.clone().rev().filter(is_own).take(count));
                loop {
                    match stretches.look_up(&players, offsets.clone(), count) {
                        Lookup::Gap(gap) => {
                            let low = gap.end.saturating_sub(width).max(gap.start);
                            stretches.insert(survey(&log, low..gap.end));
                        }
                        Lookup::Found(found) => {
                            prop_assert_eq!(Vec::from_iter(found.iter().map(|it| it.offset)), expected);
                            break;
                        }
                        Lookup::Unknown => {
                            prop_assert!((0..300).filter(is_own).count() >= PLACES_PER_PLAYER);
                            break;
                        }
                    }
                }
            }
        }
    }

    #[test]
    fn an_idle_player_is_found_without_a_further_survey() {
        let log = [[1; 100], [2; 100]].concat();
        let mut stretches = Stretches::default();
        stretches.insert(survey(&log, 0..90));
        stretches.insert(survey(&log, 90..200));
        let look_up = |player: &str| stretches.look_up(&[player.to_owned()], 0..200, 20);
        assert!(matches!(look_up("1"), Lookup::Found(it) if it[0].offset == 99 && it.len() == 20));
        assert!(matches!(look_up("7"), Lookup::Found(it) if it.is_empty()));
    }
}
