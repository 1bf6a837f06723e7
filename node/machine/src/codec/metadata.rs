//! The encoding of an event's metadata. It stands before the event, so that other events pay nothing.
//!
//! ```text
//! metadata = 0 entries:bytes
//! entries  = (key:str value:str)...
//! ```
//! Blanking leaves metadata without entries, since a replay has to know that there was some.

use std::collections::BTreeMap;

use super::{DecodeError, Put as _, Reader};

/// No event begins with this byte, since kinds are numbered from 1.
const MARK: u8 = 0;

/// An event's metadata, borrowed from an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MetadataRef<'a>(&'a [u8]);

impl<'a> MetadataRef<'a> {
    pub(crate) const BLANKED: Self = Self(&[]);

    /// Takes the metadata from the front of an event, if it has any.
    #[inline]
    pub(crate) fn read(reader: &mut Reader<'a>) -> Result<Option<Self>, DecodeError> {
        match reader.rest().first() {
            Some(&MARK) => Self::read_marked(reader).map(Some),
            _ => Ok(None),
        }
    }

    #[cold]
    fn read_marked(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        let what = "metadata";
        reader.u8(what)?;
        let bytes = reader.bytes(what)?;
        let mut entries = Reader::new(bytes);
        while !entries.is_empty() {
            entries.str(what)?;
            entries.str(what)?;
        }
        Ok(Self(bytes))
    }

    /// Returns the keys with their values.
    pub fn entries(self) -> impl Iterator<Item = (&'a str, &'a str)> {
        let mut reader = Reader::new(self.0);
        std::iter::from_fn(move || reader.str("key").ok().zip(reader.str("value").ok()))
    }

    pub(crate) fn put(self, out: &mut Vec<u8>) {
        out.put_u8(MARK);
        out.put_bytes(self.0);
    }
}

/// Appends `metadata`, unless it is empty.
pub(crate) fn put_metadata(out: &mut Vec<u8>, metadata: &BTreeMap<String, String>) {
    if !metadata.is_empty() {
        let mut entries = Vec::new();
        for (key, value) in metadata {
            entries.put_str(key);
            entries.put_str(value);
        }
        MetadataRef(&entries).put(out);
    }
}

/// Returns the rest of the encoding of an event that has been decoded before.
pub(crate) fn without_metadata(event: &[u8]) -> &[u8] {
    let mut reader = Reader::new(event);
    MetadataRef::read(&mut reader).map_or(event, |_| reader.rest())
}
