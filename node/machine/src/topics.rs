//! The index of topics: for each kind of event and of effect, the log entries that have one.
//!
//! A reader of a rare kind skips all other entries without reading them. The index is part of the
//! state, so snapshots carry it, and nothing has to be rebuilt after a restart. It begins where
//! feature level 5 does; earlier entries are read one by one.

use imbl::OrdMap;

use crate::committed::Filter;
use crate::{EffectType, EntryIndex, EventType, View};

/// The number of the first effect's topic. The kinds of events have the numbers below it.
const FIRST_EFFECT: u8 = 48;

/// A set of topics, one bit for each.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct TopicSet(u64);

impl TopicSet {
    pub(crate) fn add_kind(&mut self, kind: EventType) {
        self.0 |= 1 << kind.number();
    }

    pub(crate) fn add_effect(&mut self, kind: EffectType) {
        self.0 |= 1 << (FIRST_EFFECT + kind.number());
    }

    fn numbers(self) -> impl Iterator<Item = u8> {
        let mut left = self.0;
        std::iter::from_fn(move || {
            let number = u8::try_from(left.trailing_zeros())
                .ok()
                .filter(|_| left != 0)?;
            left &= left - 1;
            Some(number)
        })
    }

    /// Returns the topics of which a matching event has at least one. `None` if the filter admits
    /// `Custom` events: most entries have one, so they are not indexed.
    fn of_filter(filter: &Filter) -> Option<Self> {
        let mut topics = Self::default();
        filter.types.iter().for_each(|kind| topics.add_kind(*kind));
        filter
            .effects
            .iter()
            .for_each(|kind| topics.add_effect(*kind));
        (topics.0 != 0 && !filter.types.contains(&EventType::Custom)).then_some(topics)
    }
}

/// The entries of each topic.
#[derive(Debug, Clone, Default)]
pub(crate) struct Topics {
    /// The log index of the first entry that is indexed; `None` below feature level 5.
    pub(crate) first_index: Option<u64>,
    pub(crate) entries: OrdMap<u8, EntryIndex>,
}

impl Topics {
    /// Whether the entry at `log_index` is indexed.
    pub(crate) fn covers(&self, log_index: u64) -> bool {
        self.first_index.is_some_and(|first| first <= log_index)
    }

    pub(crate) fn of_kind(&self, kind: EventType) -> Option<&EntryIndex> {
        self.entries.get(&kind.number())
    }

    pub(crate) fn of_effect(&self, kind: EffectType) -> EntryIndex {
        let entries = self.entries.get(&(FIRST_EFFECT + kind.number()));
        entries.cloned().unwrap_or_default()
    }

    pub(crate) fn add_entry(&mut self, log_index: u64, topics: TopicSet) {
        for number in topics.numbers() {
            self.entries.entry(number).or_default().push(log_index);
        }
    }
}

impl Filter {
    /// Whether every matching event has a topic, so that the index can skip all other entries.
    #[must_use]
    pub fn is_of_topics(&self) -> bool {
        TopicSet::of_filter(self).is_some()
    }
}

impl View {
    /// Returns the log index of the first entry from `from_index` on that can have an event which
    /// matches `filter`; `None` if no applied entry can.
    #[must_use]
    pub fn next_concerned(&self, filter: &Filter, mut from_index: u64) -> Option<u64> {
        let topics = TopicSet::of_filter(filter);
        // Each index in turn skips what it rules out, until both agree (a leapfrog join).
        for _ in 0..LEAPS_MAX {
            if !filter.hunts.is_empty() {
                // No topic is `Custom`, so a hunt's changes have all that the filter can match.
                let by_changes = topics.is_some() && self.topics.covers(from_index);
                let hunts = filter.hunts.iter().filter_map(|id| self.hunt(id));
                let hunts = hunts.map(|hunt| {
                    if by_changes {
                        &hunt.changes
                    } else {
                        &hunt.entries
                    }
                });
                let deleted = filter.hunts.iter().filter_map(|id| {
                    let [first, last] = self.hunts.deleted.get(id.as_str())?.entries;
                    (from_index <= last).then_some(from_index.max(first))
                });
                from_index = deleted.chain(first_from(hunts, from_index)).min()?;
            }
            let Some(topics) = topics.filter(|_| self.topics.covers(from_index)) else {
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
}

/// The most leaps of one search, since its caller keeps apply waiting.
const LEAPS_MAX: usize = 64;

fn first_from<'a>(indexes: impl Iterator<Item = &'a EntryIndex>, first: u64) -> Option<u64> {
    indexes
        .filter_map(|index| index.iter_from(first).next())
        .min()
}
