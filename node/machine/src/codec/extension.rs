//! Extensions: the fields that commands, definitions, policies and snapshot frames gain from feature
//! level 14 on.
//!
//! ```text
//! extensions = extension...                 in the order of their tags, each at most once
//! extension  = 255 tag:u8 value:bytes
//! ```
//! They stand before a byte that no release accepts as 255: see [`Record`]. So a record without
//! extensions keeps its bytes, and its reader pays one comparison.
//!
//! Suppose that level 15 lets a batch have a priority. That takes a constant, listed in [`KNOWN`]:
//!
//! ```text
//! pub const PRIORITY: Extension = Extension {
//!     tag: 1,
//!     record: Record::Command,
//!     level: 15,
//!     is_valid: |value| matches!(value, [1..=9]),
//! };
//! ```
//! The node calls `command.with_extension(PRIORITY, &[7])`, which puts `255 1 1 7` before the batch.
//! The command now needs level 15, so the leader refuses it until that level is active. Apply finds
//! the value with `extensions.get(PRIORITY)`. The default priority, 0, is not a valid value: it is
//! written by leaving the extension out, so that each batch has one encoding.
//!
//! An unknown tag is an error, and is never skipped: a replica that ignored a field would decide
//! differently from the others. Blanking copies extensions unchanged, so they must hold no text that
//! an erasure has to remove.

use std::collections::BTreeMap;

use super::{DecodeError, Put, Reader};
use crate::FIRST_LEVEL;

const MARK: u8 = 255;

/// Every extension that this release reads. All kinds of record share one range of tags.
const KNOWN: &[Extension] = &[
    #[cfg(test)]
    examples::OF_COMMAND,
    #[cfg(test)]
    examples::OF_DEFINITION,
    #[cfg(test)]
    examples::OF_POLICY,
    #[cfg(test)]
    examples::OF_FRAME,
    #[cfg(test)]
    examples::LATER_OF_COMMAND,
];

/// The kinds of record that can have extensions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Record {
    /// They stand before the command's number.
    Command,
    /// They stand before the answer rule, which can be left out.
    Definition,
    /// They stand before the flag of the order.
    Policy,
    /// They stand before the kind of a snapshot's frame.
    Frame,
}

/// An optional field of one kind of record.
#[derive(Debug, Clone, Copy)]
pub struct Extension {
    tag: u8,
    record: Record,
    /// The feature level that adds it.
    level: u32,
    /// Whether these bytes are the one encoding of a value other than the default.
    is_valid: fn(&[u8]) -> bool,
}

impl Extension {
    fn of_tag(tag: u8) -> Option<&'static Self> {
        KNOWN.iter().find(|extension| extension.tag == tag)
    }
}

/// The extensions of one record, in their encoding. Without any, it allocates nothing.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Extensions(Box<[u8]>);

impl Extensions {
    /// Returns the value of `extension`, if the record has it.
    #[must_use]
    pub fn get(&self, extension: Extension) -> Option<&[u8]> {
        let mut values = self.values();
        values.find_map(|(tag, value)| (tag == extension.tag).then_some(value))
    }

    /// Adds `extension`, or replaces its value.
    ///
    /// # Panics
    /// When the value is not valid, since no replica could read the record.
    pub fn set(&mut self, extension: Extension, value: &[u8]) {
        assert!((extension.is_valid)(value), "invalid value of an extension");
        let mut values = BTreeMap::from_iter(self.values());
        values.insert(extension.tag, value);
        *self = Self::encode(&values);
    }

    /// Returns the lowest feature level at which a record may have these extensions.
    #[inline]
    pub(crate) fn level(&self) -> u32 {
        let known = self.values().filter_map(|(tag, _)| Extension::of_tag(tag));
        known.fold(FIRST_LEVEL, |level, extension| level.max(extension.level))
    }

    #[inline]
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        out.put_raw(&self.0);
    }

    /// Takes the extensions of a `record` from the front of `reader`, if it has any.
    #[inline]
    pub(crate) fn read(reader: &mut Reader<'_>, record: Record) -> Result<Self, DecodeError> {
        match reader.rest().first() {
            Some(&MARK) => Self::read_marked(reader, record),
            _ => Ok(Self::default()),
        }
    }

    #[cold]
    fn read_marked(reader: &mut Reader<'_>, record: Record) -> Result<Self, DecodeError> {
        let what = "extension";
        let start = *reader;
        let mut values = BTreeMap::new();
        while reader.rest().first() == Some(&MARK) {
            let (tag, value) = read_one(reader)?;
            let extension = Extension::of_tag(tag)
                .filter(|extension| extension.record == record)
                .ok_or(DecodeError::UnknownTag { what, tag })?;
            if !(extension.is_valid)(value) {
                return Err(DecodeError::OutOfRange { what });
            }
            values.insert(tag, value);
        }
        // Digests and hashes cover these bytes, so any other spelling of the same values is refused.
        let extensions = Self::encode(&values);
        match *extensions.0 == *reader.taken_since(start) {
            true => Ok(extensions),
            false => Err(DecodeError::Contradiction { what }),
        }
    }

    fn encode(values: &BTreeMap<u8, &[u8]>) -> Self {
        let mut out = Vec::new();
        for (tag, value) in values {
            out.put_u8(MARK);
            out.put_u8(*tag);
            out.put_bytes(value);
        }
        Self(out.into())
    }

    #[inline]
    fn values(&self) -> impl Iterator<Item = (u8, &[u8])> {
        let mut reader = Reader::new(&self.0);
        std::iter::from_fn(move || read_one(&mut reader).ok())
    }
}

#[inline]
fn read_one<'a>(reader: &mut Reader<'a>) -> Result<(u8, &'a [u8]), DecodeError> {
    let what = "extension";
    let [_mark, tag] = reader.array(what)?;
    Ok((tag, reader.bytes(what)?))
}

/// Extensions that only this crate's unit tests know.
#[cfg(test)]
pub(crate) mod examples {
    use super::{Extension, Extensions, Record};

    pub(crate) const LEVEL: u32 = 14;

    pub(crate) const OF_COMMAND: Extension = example(250, Record::Command);
    pub(crate) const OF_DEFINITION: Extension = example(251, Record::Definition);
    pub(crate) const OF_POLICY: Extension = example(252, Record::Policy);
    pub(crate) const OF_FRAME: Extension = example(253, Record::Frame);
    pub(crate) const LATER_OF_COMMAND: Extension = Extension {
        level: LEVEL + 1,
        ..example(254, Record::Command)
    };

    const fn example(tag: u8, record: Record) -> Extension {
        Extension {
            tag,
            record,
            level: LEVEL,
            is_valid: |value| !value.is_empty(),
        }
    }

    /// Returns `extension` alone, with the value `x`.
    pub(crate) fn only(extension: Extension) -> Extensions {
        let mut extensions = Extensions::default();
        extensions.set(extension, b"x");
        extensions
    }
}

#[cfg(test)]
mod tests {
    use super::examples::{LATER_OF_COMMAND, LEVEL, OF_COMMAND, only};
    use super::*;

    fn read(bytes: &[u8]) -> Result<Extensions, DecodeError> {
        Extensions::read(&mut Reader::new(bytes), Record::Command)
    }

    #[test]
    fn known_extensions_have_distinct_tags_and_need_level_14() {
        assert!(KNOWN.is_sorted_by(|one, next| one.tag < next.tag));
        assert!(KNOWN.iter().all(|extension| extension.level >= 14));
    }

    #[test]
    fn the_encoding_does_not_depend_on_the_order_of_setting() {
        let mut extensions = only(LATER_OF_COMMAND);
        extensions.set(OF_COMMAND, b"old");
        extensions.set(OF_COMMAND, b"y");
        let mut bytes = Vec::new();
        extensions.put(&mut bytes);
        assert_eq!(bytes, [255, 250, 1, b'y', 255, 254, 1, b'x']);
        assert_eq!(read(&bytes).as_ref(), Ok(&extensions));
        assert_eq!(extensions.get(OF_COMMAND), Some(&b"y"[..]));
        assert_eq!(extensions.get(LATER_OF_COMMAND), Some(&b"x"[..]));
        assert_eq!(only(OF_COMMAND).get(LATER_OF_COMMAND), None);
    }

    #[test]
    fn the_newest_extension_decides_the_level() {
        let mut extensions = Extensions::default();
        assert_eq!(extensions.level(), FIRST_LEVEL);
        extensions.set(OF_COMMAND, b"x");
        assert_eq!(extensions.level(), LEVEL);
        extensions.set(LATER_OF_COMMAND, b"x");
        assert_eq!(extensions.level(), LEVEL + 1);
    }

    #[test]
    fn unknown_tags_and_other_spellings_are_refused() {
        let what = "extension";
        let unknown = |tag| Err(DecodeError::UnknownTag { what, tag });
        assert_eq!(read(&[255, 249, 1, 7]), unknown(249));
        let of_a_definition = [255, 251, 1, 7];
        assert_eq!(read(&of_a_definition), unknown(251));
        assert_eq!(read(&[255, 250, 0]), Err(DecodeError::OutOfRange { what }));
        let cut_short = [255, 250, 2, 7];
        assert_eq!(read(&cut_short), Err(DecodeError::Truncated { what }));

        let twice = [255, 250, 1, 7, 255, 250, 1, 7];
        let out_of_order = [255, 254, 1, 7, 255, 250, 1, 7];
        let padded_length = [255, 250, 0x81, 0, 7];
        for bytes in [&twice[..], &out_of_order, &padded_length] {
            assert_eq!(read(bytes), Err(DecodeError::Contradiction { what }));
        }
    }
}
