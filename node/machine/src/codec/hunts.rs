//! The hunts of a batch: each is named once, and events refer to it by index.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{DecodeError, Reader};

/// Gathers the hunts of a batch, in order of first mention.
#[derive(Default)]
pub(crate) struct HuntNames<'a> {
    pub(crate) names: Vec<&'a str>,
    indexes: BTreeMap<&'a str, usize>,
}

impl<'a> HuntNames<'a> {
    pub(crate) fn index(&mut self, name: &'a str) -> usize {
        if self.names.last() == Some(&name) {
            return self.names.len() - 1;
        }
        // Most batches have one hunt, so the first is not in the map.
        if self.names.is_empty() {
            self.names.push(name);
        }
        if self.names[0] == name {
            return 0;
        }
        *self.indexes.entry(name).or_insert_with(|| {
            self.names.push(name);
            self.names.len() - 1
        })
    }
}

/// The names of a batch's hunts. A single hunt is the common case, and needs no
/// allocation.
#[derive(Debug, Clone)]
pub(crate) enum HuntTable<'a> {
    One(&'a str),
    Many(Arc<[&'a str]>),
}

impl<'a> HuntTable<'a> {
    pub(crate) fn read(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        match reader.count("hunts")? {
            1 => Ok(Self::One(reader.str("hunt")?)),
            count => (0..count)
                .map(|_| reader.str("hunt"))
                .collect::<Result<_, _>>()
                .map(Self::Many),
        }
    }

    pub(crate) fn len(&self) -> usize {
        match self {
            Self::One(_) => 1,
            Self::Many(names) => names.len(),
        }
    }

    /// # Panics
    /// When there is no such hunt: decoding checks every index.
    pub(crate) fn name(&self, index: usize) -> &'a str {
        match self {
            Self::One(name) => name,
            Self::Many(names) => names[index],
        }
    }

    #[inline]
    pub(crate) fn read_index(&self, reader: &mut Reader<'_>) -> Result<usize, DecodeError> {
        let index = reader.varint("hunt index")?;
        usize::try_from(index)
            .ok()
            .filter(|&index| index < self.len())
            .ok_or(DecodeError::OutOfRange { what: "hunt index" })
    }
}

/// Checks that names are distinct. Revisions are counted per table index, so a hunt listed
/// twice would get two counters.
pub(crate) fn check_distinct(names: &[&str]) -> Result<(), DecodeError> {
    let distinct: BTreeSet<_> = names.iter().collect();
    if distinct.len() == names.len() {
        Ok(())
    } else {
        Err(DecodeError::Contradiction { what: "hunts" })
    }
}
