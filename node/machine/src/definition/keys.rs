//! The keys of a definition: the smallest parts in which two definitions can differ.

use std::collections::{BTreeMap, BTreeSet};

use super::{Clue, HuntDefinition, Treasure};

/// Something about a clue that an option of an amendment can name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Setting {
    /// Whether the answer with this hash is right.
    Answer([u8; 32]),
    /// The points for a solve.
    Points,
    /// The most attempts.
    Attempts,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key {
    /// A field of the hunt, or the order of one of its lists.
    Hunt(&'static str),
    Clue(String, Part),
    Treasure(String, Part),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Part {
    /// Whether the hunt has the clue or the treasure at all.
    Presence,
    Answer([u8; 32]),
    Field(&'static str),
}

struct Field<T> {
    /// The name as users write it.
    name: &'static str,
    differs: fn(&T, &T) -> bool,
    copy: fn(&T, &mut T),
}

/// Lists the fields of a type. It has to name all of them, so that a new one cannot be forgotten.
macro_rules! fields {
    ($type:ident { $($field:ident: $name:literal),* } except $($other:ident),*) => {{
        let _ = |$type { $($field: _,)* $($other: _),* }: &$type| ();
        &[$(Field {
            name: $name,
            differs: |old, new| old.$field != new.$field,
            copy: |from, to| to.$field.clone_from(&from.$field),
        }),*]
    }};
}

const OF_HUNT: &[Field<HuntDefinition>] = fields!(HuntDefinition {
    title: "title",
    starts_at: "starts_at",
    ends_at: "ends_at",
    freeze_at: "freeze_at",
    max_players: "max_players",
    answer_rule: "answer_rule",
    time_per_solve_ms: "time_per_solve",
    allow_negative_points: "allow_negative_points",
    has_no_clues: "no_clues",
    extensions: "extensions"
} except clues, treasures);

const OF_CLUE: &[Field<Clue>] = fields!(Clue {
    title: "title",
    answer_salt: "answer_salt",
    is_exact: "match",
    points: "points",
    max_attempts: "max_attempts",
    lockout: "lockout",
    hints: "hints",
    requires: "requires",
    requires_count: "requires_count",
    unlock_after_ms: "unlock_after"
} except id, answer_hashes);

const OF_TREASURE: &[Field<Treasure>] = fields!(Treasure {
    title: "title",
    limit: "limit",
    points: "points",
    requires: "requires"
} except id);

/// A clue or a treasure.
trait Item: Clone + 'static {
    const FIELDS: &[Field<Self>];
    const ORDER: Key;
    const KEY: fn(String, Part) -> Key;

    fn id(&self) -> &str;

    /// Returns the hashes that only one of the two has.
    fn changed_answers(&self, _new: &Self) -> Vec<[u8; 32]> {
        Vec::new()
    }
}

impl Item for Clue {
    const FIELDS: &[Field<Self>] = OF_CLUE;
    const ORDER: Key = Key::Hunt("clues (order)");
    const KEY: fn(String, Part) -> Key = Key::Clue;

    fn id(&self) -> &str {
        &self.id
    }

    fn changed_answers(&self, new: &Self) -> Vec<[u8; 32]> {
        let [old, new] = [self, new].map(|clue| BTreeSet::from_iter(&clue.answer_hashes));
        old.symmetric_difference(&new).map(|hash| **hash).collect()
    }
}

impl Item for Treasure {
    const FIELDS: &[Field<Self>] = OF_TREASURE;
    const ORDER: Key = Key::Hunt("treasures (order)");
    const KEY: fn(String, Part) -> Key = Key::Treasure;

    fn id(&self) -> &str {
        &self.id
    }
}

impl Key {
    pub(crate) fn of_setting(clue: &str, setting: Setting) -> Self {
        let part = match setting {
            Setting::Answer(hash) => Part::Answer(hash),
            Setting::Points => Part::Field("points"),
            Setting::Attempts => Part::Field("max_attempts"),
        };
        Self::Clue(clue.to_owned(), part)
    }

    /// Returns the clue, if the key is one of its answers.
    pub(crate) fn clue_of_answer(&self) -> Option<&str> {
        match self {
            Self::Clue(clue, Part::Answer(_)) => Some(clue),
            _ => None,
        }
    }

    /// Returns the keys that decide how a clue's answers are hashed.
    pub(crate) fn of_hashing(clue: &str) -> [Self; 3] {
        let field = |name| Self::Clue(clue.to_owned(), Part::Field(name));
        [
            field("match"),
            field("answer_salt"),
            Self::Hunt("answer_rule"),
        ]
    }

    /// Returns whether `changed` has the key. For a whole clue or treasure, any key of it counts.
    pub(crate) fn is_among(&self, changed: &BTreeSet<Self>) -> bool {
        match (self, changed.range(self..).next()) {
            (Self::Clue(id, Part::Presence), Some(Self::Clue(next, _)))
            | (Self::Treasure(id, Part::Presence), Some(Self::Treasure(next, _))) => id == next,
            (_, next) => next == Some(self),
        }
    }

    /// Returns the key as users write it, such as `clues[crane].points`, in a change to `new`.
    pub(crate) fn path(&self, new: &HuntDefinition) -> String {
        let (list, id, part) = match self {
            Self::Hunt(name) => return (*name).to_owned(),
            Self::Clue(id, part) => ("clues", id, part),
            Self::Treasure(id, part) => ("treasures", id, part),
        };
        let is_added = || match self {
            Self::Clue(..) => place(&new.clues, id).is_some(),
            _ => place(&new.treasures, id).is_some(),
        };
        match part {
            Part::Presence if is_added() => format!("{list}[{id}] (added)"),
            Part::Presence => format!("{list}[{id}] (removed)"),
            Part::Answer(_) => format!("{list}[{id}].answers"),
            Part::Field(name) => format!("{list}[{id}].{name}"),
        }
    }

    /// Gives `to` the value that the key has in `from`. It changes no order, and no item that `to` lacks.
    pub(crate) fn copy(&self, from: &HuntDefinition, to: &mut HuntDefinition) {
        match self {
            Self::Hunt(name) => copy_field(OF_HUNT, name, from, to),
            Self::Clue(id, Part::Answer(hash)) => {
                if let (Some(at), Some(to_at)) = (place(&from.clues, id), place(&to.clues, id)) {
                    let hashes = &mut to.clues[to_at].answer_hashes;
                    hashes.retain(|it| it != hash);
                    hashes.extend(from.clues[at].answer_hashes.contains(hash).then_some(hash));
                }
            }
            Self::Clue(id, part) => copy_part(id, *part, &from.clues, &mut to.clues),
            Self::Treasure(id, part) => copy_part(id, *part, &from.treasures, &mut to.treasures),
        }
    }
}

fn place<T: Item>(list: &[T], id: &str) -> Option<usize> {
    list.iter().position(|item| item.id() == id)
}

fn copy_field<T>(fields: &[Field<T>], name: &str, from: &T, to: &mut T) {
    if let Some(field) = fields.iter().find(|field| field.name == name) {
        (field.copy)(from, to);
    }
}

fn copy_part<T: Item>(id: &str, part: Part, from: &[T], to: &mut Vec<T>) {
    let item = place(from, id).map(|at| &from[at]);
    if part == Part::Presence {
        to.retain(|item| item.id() != id);
        to.extend(item.cloned());
    } else if let (Part::Field(name), Some(item), Some(at)) = (part, item, place(to, id)) {
        copy_field(T::FIELDS, name, item, &mut to[at]);
    }
}

impl HuntDefinition {
    /// Returns the keys that `new` changes.
    pub(crate) fn changed_keys(&self, new: &Self) -> Vec<Key> {
        let mut keys = Vec::from_iter(changed_fields(OF_HUNT, self, new).map(Key::Hunt));
        keys.extend(changed_items(&self.clues, &new.clues));
        keys.extend(changed_items(&self.treasures, &new.treasures));
        keys
    }

    /// Returns the [paths](Key::path) of the keys that `new` changes.
    pub(crate) fn differences(&self, new: &Self) -> Vec<String> {
        let mut paths = Vec::from_iter(self.changed_keys(new).iter().map(|key| key.path(new)));
        paths.dedup();
        paths
    }

    /// Sorts the clues and the treasures as in `other`. Those that it lacks come first.
    pub(crate) fn sort_like(&mut self, other: &Self) {
        fn sort<T: Item>(list: &mut [T], other: &[T]) {
            let places = places(other);
            list.sort_by_cached_key(|item| places.get(item.id()).copied());
        }
        sort(&mut self.clues, &other.clues);
        sort(&mut self.treasures, &other.treasures);
    }
}

fn places<T: Item>(list: &[T]) -> BTreeMap<&str, usize> {
    list.iter().map(Item::id).zip(0..).collect()
}

fn changed_fields<T>(fields: &[Field<T>], old: &T, new: &T) -> impl Iterator<Item = &'static str> {
    let changed = fields.iter().filter(|field| (field.differs)(old, new));
    changed.map(|field| field.name)
}

fn changed_items<T: Item>(old: &[T], new: &[T]) -> Vec<Key> {
    let (mut left, mut keys, mut order) = (places(old), Vec::new(), Vec::new());
    for item in new {
        let key = |part| T::KEY(item.id().to_owned(), part);
        let Some(at) = left.remove(item.id()) else {
            keys.push(key(Part::Presence));
            continue;
        };
        order.push(at);
        let answers = old[at].changed_answers(item).into_iter().map(Part::Answer);
        let fields = changed_fields(T::FIELDS, &old[at], item).map(Part::Field);
        keys.extend(answers.chain(fields).map(key));
    }
    let removed = left.into_keys();
    keys.extend(removed.map(|id| T::KEY(id.to_owned(), Part::Presence)));
    keys.extend((!order.is_sorted()).then_some(T::ORDER));
    keys
}
