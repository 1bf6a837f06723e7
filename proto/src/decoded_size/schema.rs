//! What each field of a request allocates when prost decodes it. The build script generates the
//! schemas from the descriptors.

use std::any::TypeId;
use std::collections::BTreeMap;

/// The least capacity of a `String` that is not empty.
pub(super) const TEXT_BYTES_MIN: usize = 8;
/// The least capacity of a `Vec` that is not empty. A full one doubles its capacity.
const VEC_ITEMS_MIN: usize = 4;
/// The least number of entries in a node of a `BTreeMap`, unless it is the root.
const NODE_ENTRIES_MIN: usize = 5;
const NODE_ENTRIES_MAX: usize = 11;
/// A node's header, and its pointers to twelve children.
const NODE_OVERHEAD_BYTES: usize = 14 * size_of::<usize>();
/// The least that a field takes on the wire: its key, and a length or a number.
const FIELD_BYTES_MIN: usize = 2;

pub(super) struct Schema {
    /// The message's fields, indexed by their numbers.
    fields: &'static [Field],
    /// The most memory that one byte of such a message can cause prost to allocate.
    pub(super) expansion_max: usize,
}

pub(super) enum Field {
    /// A value that allocates nothing. That includes `bytes`, which share the request's buffer.
    Inline,
    /// A string, or a message without lists that has so many strings.
    Texts(usize),
    /// A message with lists.
    Message(&'static Schema),
    List(&'static List),
}

/// A repeated field or a map.
pub(super) struct List {
    /// The name of the message and the field, such as `Batch.events`.
    pub(super) name: &'static str,
    /// What an item allocates besides its place in the list.
    pub(super) item: Field,
    /// Whether many items can come in one field, at a byte or more each.
    pub(super) is_packable: bool,
    storage: Storage,
}

enum Storage {
    Vec { item_bytes: usize },
    Tree { node_bytes: usize },
}

impl Schema {
    const fn new(fields: &'static [Field]) -> Self {
        let mut expansion_max = 0;
        let mut number = 0;
        while number < fields.len() {
            expansion_max = max(expansion_max, fields[number].expansion_max());
            number += 1;
        }
        Self {
            fields,
            expansion_max,
        }
    }

    pub(super) fn field(&self, number: u32) -> &'static Field {
        self.fields.get(number as usize).unwrap_or(&Field::Inline)
    }
}

impl Field {
    const fn expansion_max(&self) -> usize {
        match self {
            Self::Inline => 0,
            Self::Texts(_) => TEXT_BYTES_MIN / FIELD_BYTES_MIN,
            Self::Message(schema) => schema.expansion_max,
            // No item costs more than the first.
            Self::List(list) => max(
                list.bytes(1).div_ceil(FIELD_BYTES_MIN),
                list.item.expansion_max(),
            ),
        }
    }
}

impl List {
    const fn items<M, T>(name: &'static str, _field: fn(&M) -> &Vec<T>, item: Field) -> Self {
        let item_bytes = size_of::<T>();
        Self {
            name,
            item,
            is_packable: false,
            storage: Storage::Vec { item_bytes },
        }
    }

    const fn numbers<M, T>(name: &'static str, field: fn(&M) -> &Vec<T>, item: Field) -> Self {
        Self {
            is_packable: true,
            ..Self::items(name, field, item)
        }
    }

    const fn map<M, K, V>(
        name: &'static str,
        _field: fn(&M) -> &BTreeMap<K, V>,
        item: Field,
    ) -> Self {
        let node_bytes = NODE_ENTRIES_MAX * size_of::<(K, V)>() + NODE_OVERHEAD_BYTES;
        Self {
            name,
            item,
            is_packable: false,
            storage: Storage::Tree { node_bytes },
        }
    }

    /// Returns the most memory that the list itself has after `count` items were added one by one.
    pub(super) const fn bytes(&self, count: usize) -> usize {
        match self.storage {
            Storage::Vec { item_bytes } => {
                max(VEC_ITEMS_MIN, count.next_power_of_two()) * item_bytes
            }
            Storage::Tree { node_bytes } => (1 + count / NODE_ENTRIES_MIN) * node_bytes,
        }
    }
}

/// `Ord::max` is not `const`.
const fn max(first: usize, second: usize) -> usize {
    if first > second { first } else { second }
}

include!(concat!(env!("OUT_DIR"), "/schemas.rs"));

macro_rules! requests {
    ($($name:literal, $type:ty, $schema:ident;)*) => {
        /// Returns the schema of `M`, if it is the request of a method.
        pub(super) fn schema_of<M: 'static>() -> Option<&'static Schema> {
            $(if TypeId::of::<M>() == TypeId::of::<$type>() {
                return Some(&$schema);
            })*
            None
        }
    };
}

include!(concat!(env!("OUT_DIR"), "/requests.rs"));
