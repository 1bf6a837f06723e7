//! The index of topics: for each kind of event, kind of effect and custom type, the log entries that have one.
//!
//! A reader of a rare kind skips all other entries without reading them. The index is part of the
//! state, so snapshots carry it, and nothing has to be rebuilt after a restart. It begins where
//! feature level 5 does, and for custom types where level 13 does. Earlier entries are read one by one.

use std::ops::Bound;

use imbl::OrdMap;
use xxhash_rust::xxh3::xxh3_64;

use crate::committed::Filter;
use crate::{EffectType, EntryIndex, EventType, Hunt, View};

/// The number of the first effect's topic. The kinds of events have the numbers below it.
const FIRST_EFFECT: u8 = 48;
/// The number of the first topic of custom types.
const FIRST_CUSTOM: usize = 64;
/// Clients choose the types, so those share this many topics by their hash, which bounds the index.
const CUSTOM_TOPICS: usize = 1024;
/// The most custom types, and the most hunts under prefixes, that a search looks up. With more, the
/// look-ups for each entry would cost more than reading it.
const LOOKUPS_MAX: usize = 64;

/// A set of topics, one bit for each.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct TopicSet([u64; (FIRST_CUSTOM + CUSTOM_TOPICS) / 64]);

impl TopicSet {
    pub(crate) fn add_kind(&mut self, kind: EventType) {
        self.0[0] |= 1 << kind.number();
    }

    pub(crate) fn add_effect(&mut self, kind: EffectType) {
        self.0[0] |= 1 << (FIRST_EFFECT + kind.number());
    }

    #[inline]
    pub(crate) fn add_custom_type(&mut self, name: &str) {
        let [low, high, ..] = xxh3_64(name.as_bytes()).to_le_bytes();
        let number = FIRST_CUSTOM + usize::from(u16::from_le_bytes([low, high])) % CUSTOM_TOPICS;
        self.0[number / 64] |= 1 << (number % 64);
    }

    fn numbers(&self) -> impl Iterator<Item = u32> {
        (0..).step_by(64).zip(self.0).flat_map(|(first, mut left)| {
            std::iter::from_fn(move || {
                let number = (left != 0).then(|| first + left.trailing_zeros())?;
                left &= left - 1;
                Some(number)
            })
        })
    }

    /// Returns the topics of which a matching event has at least one, if the filter is indexed.
    fn of_filter(filter: &Filter) -> Option<Self> {
        let is_useful = filter.is_indexed() && filter.custom_types.len() <= LOOKUPS_MAX;
        let mut topics = is_useful.then(Self::default)?;
        filter.types.iter().for_each(|kind| topics.add_kind(*kind));
        (filter.effects.iter()).for_each(|kind| topics.add_effect(*kind));
        (filter.custom_types.iter()).for_each(|name| topics.add_custom_type(name));
        Some(topics)
    }
}

/// The entries of each topic.
#[derive(Debug, Clone, Default)]
pub(crate) struct Topics {
    /// The log index of the first entry that is indexed; `None` below feature level 5.
    pub(crate) first_index: Option<u64>,
    pub(crate) entries: OrdMap<u32, EntryIndex>,
}

impl Topics {
    /// Whether the entry at `log_index` is indexed.
    pub(crate) fn covers(&self, log_index: u64) -> bool {
        self.first_index.is_some_and(|first| first <= log_index)
    }

    pub(crate) fn of_kind(&self, kind: EventType) -> Option<&EntryIndex> {
        self.entries.get(&u32::from(kind.number()))
    }

    pub(crate) fn of_effect(&self, kind: EffectType) -> EntryIndex {
        let entries = self.entries.get(&u32::from(FIRST_EFFECT + kind.number()));
        entries.cloned().unwrap_or_default()
    }

    pub(crate) fn add_entry(&mut self, log_index: u64, topics: &TopicSet) {
        for number in topics.numbers() {
            self.entries.entry(number).or_default().push(log_index);
        }
    }
}

impl Filter {
    /// Whether every matching event has a topic, so that the index can skip all other entries. The
    /// kind `Custom` is no topic, since most entries have one.
    #[must_use]
    pub fn is_indexed(&self) -> bool {
        !self.admits_all_topics() && !self.types.contains(&EventType::Custom)
    }

    /// Whether no custom event can match.
    #[must_use]
    pub fn excludes_custom(&self) -> bool {
        self.is_indexed() && self.custom_types.is_empty()
    }
}

impl View {
    /// Returns the log index of the first entry from `from_index` on that can have an event which
    /// matches `filter`; `None` if no applied entry can.
    #[must_use]
    pub fn next_concerned(&self, filter: &Filter, mut from_index: u64) -> Option<u64> {
        let topics = TopicSet::of_filter(filter);
        let indexed_from = match filter.custom_types.is_empty() {
            true => self.topics.first_index,
            false => self.recorded_from,
        };
        let prefixed = Vec::from_iter(self.prefixed_ids(filter).take(LOOKUPS_MAX + 1));
        let names_hunts = !filter.admits_all_hunts() && prefixed.len() <= LOOKUPS_MAX;
        let ids = filter.hunts.iter().map(String::as_str);
        let ids = ids.chain(prefixed.iter().copied());

        // Each index in turn skips what it rules out, until both agree (a leapfrog join).
        for _ in 0..LEAPS_MAX {
            if names_hunts {
                // A hunt's changes are all of its events but the custom ones.
                let by_changes = filter.excludes_custom() && self.topics.covers(from_index);
                let hunts = ids.clone().filter_map(|id| self.hunt(id));
                let hunts = hunts.map(|hunt| {
                    if by_changes {
                        &hunt.changes
                    } else {
                        &hunt.entries
                    }
                });
                let deleted = ids.clone().filter_map(|id| {
                    let [first, last] = self.hunts.deleted.get(id)?.entries;
                    (from_index <= last).then_some(from_index.max(first))
                });
                from_index = deleted.chain(first_from(hunts, from_index)).min()?;
            }
            let is_covered = indexed_from.is_some_and(|first| first <= from_index);
            let Some(topics) = topics.as_ref().filter(|_| is_covered) else {
                break;
            };
            let indexes = topics
                .numbers()
                .filter_map(|it| self.topics.entries.get(&it));
            let next = first_from(indexes, from_index)?;
            if next == std::mem::replace(&mut from_index, next) {
                break;
            }
        }
        Some(from_index)
    }

    /// Returns whether an entry below `end_index` can have an event that matches `filter`. Unlike
    /// [`Self::next_concerned`], it visits any number of hunts, so apply must not wait for it.
    #[must_use]
    pub fn may_match_before(&self, filter: &Filter, end_index: u64) -> bool {
        let matches_early = |filter: &Filter| {
            let first = self.next_concerned(filter, 0);
            first.is_some_and(|index| index < end_index)
        };
        if filter.hunt_prefixes.is_empty() {
            return matches_early(filter);
        }
        let named = filter.hunts.iter().map(String::as_str);
        let mut ids = named.chain(self.prefixed_ids(filter));
        matches_early(filter) && ids.any(|id| self.first_index_of(id) < end_index)
    }

    /// Returns whether an entry whose custom types are indexed can have an event that matches `filter`.
    #[must_use]
    pub fn has_indexed_match(&self, filter: &Filter) -> bool {
        let first = self
            .recorded_from
            .and_then(|first| self.next_concerned(filter, first));
        first.is_some()
    }

    /// Returns the ids of the hunts under the filter's prefixes, deleted hunts included.
    fn prefixed_ids<'a>(&'a self, filter: &'a Filter) -> impl Iterator<Item = &'a str> {
        filter.hunt_prefixes.iter().flat_map(|prefix| {
            let is_under = move |id: &&str| id.starts_with(prefix);
            let live = self.hunts.in_order(Bound::Included(prefix)).map(Hunt::id);
            let deleted = self.hunts.deleted.iter_from(prefix).map(|(id, _)| id);
            live.take_while(is_under)
                .chain(deleted.take_while(is_under))
        })
    }

    /// Returns the log index of a hunt's first event; `u64::MAX` if it has none.
    fn first_index_of(&self, id: &str) -> u64 {
        let first = match self.hunt(id) {
            Some(hunt) => hunt.entries.iter_from(0).next(),
            None => self.hunts.deleted.get(id).map(|it| it.entries[0]),
        };
        first.unwrap_or(u64::MAX)
    }
}

/// The most leaps of one search, since its caller keeps apply waiting.
const LEAPS_MAX: usize = 64;

fn first_from<'a>(indexes: impl Iterator<Item = &'a EntryIndex>, first: u64) -> Option<u64> {
    indexes
        .filter_map(|index| index.iter_from(first).next())
        .min()
}
