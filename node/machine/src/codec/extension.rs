//! Extensions: the fields that entries, commands, definitions, policies and snapshot frames gain from
//! feature level 14 on.
//!
//! ```text
//! extensions = extension...                 in the order of their tags, each at most once
//! extension  = 255 tag:u8 value:bytes
//! ```
//! They stand before a byte that no release accepts as 255: see [`Record`]. So a record without
//! extensions keeps its bytes, and its reader pays one comparison.
//!
//! For example, [`ATOMIC`] has the tag 2 and the value 1, so `255 2 1 1` stands before an atomic batch.
//! That command needs level 14, and the leader refuses it until that level is active. Apply finds the
//! value with `extensions.get(ATOMIC)`. A default is not a valid value: it is written by leaving the
//! extension out, so that each record has one encoding.
//!
//! An unknown tag is an error, and is never skipped: a replica that ignored a field would decide
//! differently from the others. Blanking copies extensions unchanged, so they must hold no text that
//! an erasure has to remove.

use super::{DecodeError, Put, Reader};
use crate::level::{
    FIRST_LEVEL, LEVEL_AMENDED_FILES, LEVEL_CONDITIONS, LEVEL_DOUBT, LEVEL_LOADS, LEVEL_PREFIXES,
    LEVEL_SUPERSEDED_NONCES,
};

const MARK: u8 = 255;

/// The hash that a keyed batch would have without its expected revisions.
pub(crate) const EVENTS_HASH: Extension = Extension {
    tag: 1,
    record: Record::Command,
    level: LEVEL_CONDITIONS,
    is_valid: |value| value.len() == 8,
};

/// The mark of a batch that is applied only if the rules accept all of its events.
pub(crate) const ATOMIC: Extension = Extension {
    tag: 2,
    record: Record::Command,
    level: LEVEL_CONDITIONS,
    is_valid: |value| value == [1],
};

/// The id of an attempt under a key.
pub(crate) const ATTEMPT: Extension = Extension {
    tag: 3,
    record: Record::Command,
    level: LEVEL_CONDITIONS,
    is_valid: |value| value.len() == 8 && value != [0; 8],
};

/// The id that earlier levels give a key which was sent in quotes.
pub(crate) const QUOTED_KEY: Extension = Extension {
    tag: 4,
    record: Record::Command,
    level: LEVEL_CONDITIONS,
    is_valid: |value| value.len() == 16,
};

/// In a blanked atomic batch that was rejected: the position of the event (4 bytes), and the end of
/// its lockout (8 bytes).
pub(crate) const REJECTED_EVENT: Extension = Extension {
    tag: 5,
    record: Record::Command,
    level: LEVEL_CONDITIONS,
    is_valid: |value| value.len() == 12,
};

/// The mark of a session that is a load. Its value is the number of rejected events (4 bytes), or
/// empty if they were not counted.
pub(crate) const LOAD: Extension = Extension {
    tag: 6,
    record: Record::Frame,
    level: LEVEL_LOADS,
    is_valid: |value| matches!(value.len(), 0 | 4),
};

/// In the head frame: the hashes of the superseded nonces, oldest first, with 8 bytes each.
pub(crate) const SUPERSEDED_NONCES: Extension = Extension {
    tag: 7,
    record: Record::Frame,
    level: LEVEL_SUPERSEDED_NONCES,
    is_valid: |value| !value.is_empty() && value.len() % 8 == 0,
};

/// The latest time at which an entry can have been stamped, if the time was in doubt (8 bytes).
pub(crate) const LATEST_TIME: Extension = Extension {
    tag: 8,
    record: Record::Entry,
    level: LEVEL_DOUBT,
    is_valid: |value| value.len() == 8,
};

/// In the head frame: the mark of a log whose last stamp was in doubt.
pub(crate) const TIME_IN_DOUBT: Extension = Extension {
    tag: 9,
    record: Record::Frame,
    level: LEVEL_DOUBT,
    is_valid: |value| value == [1],
};

/// In the target of `AmendmentBegun`: the mark of an amendment by a whole definition.
pub(crate) const OF_FILE: Extension = Extension {
    tag: 10,
    record: Record::Definition,
    level: LEVEL_AMENDED_FILES,
    is_valid: |value| value == [1],
};

/// The prefixes of hunts in a group's filter, as a list of strings.
pub(crate) const HUNT_PREFIXES: Extension = Extension {
    tag: 11,
    record: Record::Policy,
    level: LEVEL_PREFIXES,
    is_valid: |value| read_prefixes(value).is_ok_and(|prefixes| !prefixes.is_empty()),
};

/// Decodes the value of [`HUNT_PREFIXES`].
pub(crate) fn read_prefixes(value: &[u8]) -> Result<Vec<String>, DecodeError> {
    let what = "prefixes";
    let mut reader = Reader::new(value);
    let prefixes = reader.list(what, |reader| reader.string(what))?;
    reader.finish(what)?;
    Ok(prefixes)
}

/// Every extension that this release reads. All kinds of record share one range of tags.
const KNOWN: &[Extension] = &[
    EVENTS_HASH,
    ATOMIC,
    ATTEMPT,
    QUOTED_KEY,
    REJECTED_EVENT,
    LOAD,
    SUPERSEDED_NONCES,
    LATEST_TIME,
    TIME_IN_DOUBT,
    OF_FILE,
    HUNT_PREFIXES,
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
    /// They stand before the flag of the digest check.
    Entry,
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
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Encoded<B>(B);

pub type Extensions = Encoded<Box<[u8]>>;

/// Extensions that are borrowed from their record.
pub(crate) type ExtensionsRef<'a> = Encoded<&'a [u8]>;

impl<B: AsRef<[u8]>> Encoded<B> {
    /// Returns the value of `extension`, if the record has it.
    #[must_use]
    pub fn get(&self, extension: Extension) -> Option<&[u8]> {
        let mut values = self.values();
        values.find_map(|(tag, value)| (tag == extension.tag).then_some(value))
    }

    /// Returns the lowest feature level at which a record may have these extensions.
    #[inline]
    pub(crate) fn level(&self) -> u32 {
        let known = self.values().filter_map(|(tag, _)| Extension::of_tag(tag));
        known.fold(FIRST_LEVEL, |level, extension| level.max(extension.level))
    }

    #[inline]
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        out.put_raw(self.0.as_ref());
    }

    #[inline]
    fn values(&self) -> impl Iterator<Item = (u8, &[u8])> {
        let mut reader = Reader::new(self.0.as_ref());
        std::iter::from_fn(move || read_one(&mut reader).ok())
    }
}

impl Extensions {
    /// Adds `extension`, or replaces its value.
    ///
    /// # Panics
    /// When the value is not valid, since no replica could read the record.
    pub fn set(&mut self, extension: Extension, value: &[u8]) {
        assert!((extension.is_valid)(value), "invalid value of an extension");
        self.replace(extension, Some(value));
    }

    /// Removes `extension`, and returns whether the record had it.
    pub(crate) fn remove(&mut self, extension: Extension) -> bool {
        let had_it = self.get(extension).is_some();
        self.replace(extension, None);
        had_it
    }

    fn replace(&mut self, extension: Extension, value: Option<&[u8]>) {
        let own = value.map(|value| (extension.tag, value));
        let before = self.values().filter(|(tag, _)| *tag < extension.tag);
        let after = self.values().filter(|(tag, _)| *tag > extension.tag);
        let mut out = Vec::with_capacity(self.0.len() + value.map_or(0, <[u8]>::len) + 3);
        for (tag, value) in before.chain(own).chain(after) {
            out.put_raw(&[MARK, tag]);
            out.put_bytes(value);
        }
        self.0 = out.into();
    }

    /// Takes the extensions of a `record` from the front of `reader`, if it has any.
    pub(crate) fn read(reader: &mut Reader<'_>, record: Record) -> Result<Self, DecodeError> {
        ExtensionsRef::borrow(reader, record).map(ExtensionsRef::to_owned)
    }
}

impl<'a> ExtensionsRef<'a> {
    /// Like [`Extensions::read`], without a copy.
    #[inline]
    pub(crate) fn borrow(reader: &mut Reader<'a>, record: Record) -> Result<Self, DecodeError> {
        let start = *reader;
        let mut last_tag = None;
        while reader.rest().first() == Some(&MARK) {
            last_tag = Some(check_next(reader, record, last_tag)?);
        }
        Ok(Self(reader.taken_since(start)))
    }

    pub(crate) fn to_owned(self) -> Extensions {
        Encoded(self.0.into())
    }
}

/// Takes the extension that follows the one with `last_tag`, and returns its tag.
fn check_next(
    reader: &mut Reader<'_>,
    record: Record,
    last_tag: Option<u8>,
) -> Result<u8, DecodeError> {
    let what = "extension";
    let start = *reader;
    let (tag, value) = read_one(reader)?;
    let extension = Extension::of_tag(tag)
        .filter(|extension| extension.record == record)
        .ok_or(DecodeError::UnknownTag { what, tag })?;
    if !(extension.is_valid)(value) {
        return Err(DecodeError::OutOfRange { what });
    }

    // Digests and hashes cover these bytes, so any other spelling of the same values is refused.
    // A length that is padded ends with a zero byte.
    let taken = reader.taken_since(start);
    let length = &taken[2..taken.len() - value.len()];
    let is_padded = matches!(length, [_, .., 0]);
    match is_padded || Some(tag) <= last_tag {
        true => Err(DecodeError::Contradiction { what }),
        false => Ok(tag),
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
