//! Parsed JSON, before it is converted to a document.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fmt;

use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{self, DeserializeSeed, IntoDeserializer, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, forward_to_deserialize_any};
use serde_json::{Error, Value};

/// A JSON value in which null fields are left out, 5.0 is 5, and the camel case of protobuf's JSON
/// is snake case, except in metadata. Unlike in a [`Value`], a repeated field is an error.
///
/// Lists and objects have no spare capacity. In a [`Value`], an object of five bytes takes over 600.
#[derive(Debug)]
pub(crate) enum Tree {
    Scalar(Value),
    List(Box<[Tree]>),
    Object(Box<[(String, Tree)]>),
}

impl Tree {
    pub(crate) fn field(&self, name: &str) -> Option<&Self> {
        let Self::Object(fields) = self else {
            return None;
        };
        let (_, value) = fields.iter().find(|(key, _)| key == name)?;
        Some(value)
    }

    pub(crate) fn item(&self, index: usize) -> Option<&Self> {
        match self {
            Self::List(items) => items.get(index),
            _ => None,
        }
    }

    pub(crate) fn as_str(&self) -> Option<&str> {
        match self {
            Self::Scalar(value) => value.as_str(),
            _ => None,
        }
    }
}

impl<'de> Deserializer<'de> for &'de Tree {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self {
            Tree::Scalar(value) => value.deserialize_any(visitor),
            Tree::List(items) => {
                let mut rest = SeqDeserializer::new(items.iter());
                let value = visitor.visit_seq(&mut rest)?;
                let too_long =
                    |_| de::Error::invalid_length(items.len(), &"fewer elements in array");
                rest.end().map_err(too_long)?;
                Ok(value)
            }
            Tree::Object(fields) => {
                let fields = fields.iter().map(|(key, value)| (key.as_str(), value));
                visitor.visit_map(MapDeserializer::new(fields))
            }
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self {
            Tree::Scalar(Value::Null) => visitor.visit_none(),
            _ => visitor.visit_some(self),
        }
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        // No variant of a document has fields, so each is written as text.
        match self {
            Tree::Scalar(value) => value.deserialize_enum(name, variants, visitor),
            Tree::List(_) => Err(de::Error::invalid_type(de::Unexpected::Seq, &"a string")),
            Tree::Object(_) => Err(de::Error::invalid_type(de::Unexpected::Map, &"a string")),
        }
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf
        unit unit_struct newtype_struct seq tuple tuple_struct map struct identifier ignored_any
    }
}

impl<'de> IntoDeserializer<'de, Error> for &'de Tree {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserialize<'de> for Tree {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        TreeVisitor { keeps_keys: false }.deserialize(deserializer)
    }
}

struct TreeVisitor {
    keeps_keys: bool,
}

impl<'de> DeserializeSeed<'de> for TreeVisitor {
    type Value = Tree;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Tree, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for TreeVisitor {
    type Value = Tree;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<Tree, E> {
        Ok(Tree::Scalar(Value::Null))
    }

    fn visit_bool<E>(self, flag: bool) -> Result<Tree, E> {
        Ok(Tree::Scalar(flag.into()))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Tree, E> {
        Ok(Tree::Scalar(number.into()))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Tree, E> {
        Ok(Tree::Scalar(number.into()))
    }

    fn visit_f64<E>(self, number: f64) -> Result<Tree, E> {
        // Larger numbers may have been rounded.
        let whole = number.to_string().parse::<i64>().ok();
        let whole = whole.filter(|it| it.unsigned_abs() < 1 << f64::MANTISSA_DIGITS);
        Ok(Tree::Scalar(whole.map_or(number.into(), Value::from)))
    }

    fn visit_str<E>(self, text: &str) -> Result<Tree, E> {
        Ok(Tree::Scalar(text.into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Tree, A::Error> {
        let items = std::iter::from_fn(|| items.next_element().transpose());
        items.collect::<Result<_, _>>().map(Tree::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Tree, A::Error> {
        let mut fields = BTreeMap::new();
        while let Some(key) = entries.next_key::<String>()? {
            let keeps_keys = key == "metadata";
            let value = entries.next_value_seed(Self { keeps_keys })?;
            // JavaScript writes NaN as null, and an adjustment by that must not pass for one by 0.
            let is_absent = matches!(value, Tree::Scalar(Value::Null)) && key != "delta";
            let key = if self.keeps_keys {
                key
            } else {
                snake_case(key)
            };
            match fields.entry(key) {
                _ if is_absent => {}
                Entry::Vacant(field) => _ = field.insert(value),
                Entry::Occupied(field) => {
                    return Err(de::Error::custom(format!(
                        "`{}` is given twice",
                        field.key()
                    )));
                }
            }
        }
        Ok(Tree::Object(fields.into_iter().collect()))
    }
}

fn snake_case(key: String) -> String {
    if !key.starts_with(char::is_lowercase) || !key.contains(|c: char| c.is_ascii_uppercase()) {
        return key;
    }
    let mut snake = String::with_capacity(key.len());
    for c in key.chars() {
        match c.is_ascii_uppercase() {
            true => snake.extend(['_', c.to_ascii_lowercase()]),
            false => snake.push(c),
        }
    }
    snake
}
